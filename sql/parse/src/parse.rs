//! Parses SQL text into statements, or returns an error with a position.
//!
//! The text is tokenized once and split at semicolons. `sqlparser` parses queries, INSERT, UPDATE and DELETE, through
//! the `adapter` module. Commands whose PostgreSQL syntax it does not fully know (DDL, COPY, SET, VACUUM, transaction
//! control, ...) are parsed here with its token reader. Unsupported statements are recognized by their first words
//! before they are parsed, so that the error names them whether or not `sqlparser` could parse them.
//!
//! Positions are 1-based characters in the whole text, as PostgreSQL reports them.

mod adapter;
mod aggregate_and_operator;
mod alter;
mod clause;
mod collation;
mod column_name;
mod command;
mod constraint;
mod coordination;
mod copy;
mod create_table;
mod cursor;
mod data_type;
pub mod database;
pub mod ddl;
mod explain;
mod grant;
mod identifiers;
mod index;
mod insert;
mod merge;
mod modifying;
mod names;
pub mod plpgsql;
mod positions;
pub mod privileges;
pub mod qualified;
pub mod qualify;
mod reader;
mod reindex;
pub mod roles;
mod routine;
mod sequence;
mod set;
mod source;
mod statement;
mod storage_options;
pub mod stored;
mod table;
pub mod type_references;
mod unsupported;

use std::sync::Arc;

use quorate_budget::RetainedMemory;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub use adapter::as_of::AsOf;
pub use adapter::compat::split_lock_clause;
pub use adapter::current_of::current_of;
pub use adapter::marker::Marker;
pub use adapter::nested_clauses::FrameExclusion;
pub use adapter::returning::split_returning;
pub use adapter::target_subscripts::target_subscript;
pub use adapter::{cte_clauses, depth, long_list, parse_expression, query_clauses, sql_json, syntax, unicode_escapes};
pub use clause::{SortOrder, refuse_clauses, sort_order};
pub use collation::{
    UNICODE_BYTE_ORDER, ascii_collation, collation_name, is_ascii_collation, is_built_in_collation, is_byte_order,
    shown_collation, underlying_collation, with_collations,
};
pub use column_name::column_name;
pub use coordination::{LockTables, Role, SetDefault, TableLock};
pub use copy::{Copy, CopyRelation};
pub use create_table::TableOfPrepared;
pub use data_type::data_type;
pub use ddl::{Ddl, Maintenance};
pub use explain::{Explain, ExplainFormat, ExplainOptions};
pub use identifiers::{MAX_NAME_BYTES, fold};
pub use insert::Insert;
pub use merge::{Merge, MergeAction, MergeClause, MergeMatch};
pub use modifying::modifying_statement;
pub use names::TableName;
pub use positions::Positions;
pub use reindex::ReindexScope;
pub use roles::{RoleStatement, Verifier};
pub use set::{SetScope, SetValue};
pub use source::Source;
pub use statement::{CursorMove, Declare, Fetch, Statement, TransactionModes, has_modifying_cte, is_modifying};

use self::adapter::dialect::QuorateDialect;
use self::adapter::words::{first_word, is_word};
use self::adapter::{Stage, as_of, compat, grammar_error, run_passes, strings, token_checks};
use self::positions::{END_OF_INPUT, START, at, unexpected};
use self::reader::{ParseError, Reader};
use crate::error::Error;

/// One statement of a text.
#[derive(Clone, Debug)]
pub struct Parsed {
    /// The statement.
    pub statement: Arc<Statement>,
    /// For the positions of errors found later.
    pub positions: Arc<Positions>,
    /// The statement's text and fingerprint, for monitoring.
    pub source: Arc<Source>,
}

impl Parsed {
    /// A statement that is nested in another.
    pub fn inner(statement: Arc<Statement>, positions: Arc<Positions>) -> Parsed {
        Parsed { statement, positions, source: Arc::default() }
    }
}

/// Parses all statements of `text`; empty ones are skipped.
///
/// # Errors
/// 42601 with a position, 0A000 for what is refused by name, 54001 for too deep a nesting, 53200.
pub fn parse(text: &str) -> Result<Vec<Parsed>, Error> {
    parse_in(text, None)
}

/// As [`parse`], for a session in `database`: names may be qualified with that database.
///
/// # Errors
/// As [`parse`].
pub fn parse_in(text: &str, database: Option<&str>) -> Result<Vec<Parsed>, Error> {
    let text = strings::join_lines(text)?;
    let mut slicer = source::TextSlicer::new(&text);
    let positions = Arc::new(Positions::new(&text));
    let mut tokens = long_list::tokens(&text, &positions, database)?;
    if let Some(database) = database {
        qualified::remove_database(&mut tokens, database);
    }
    let mut statements = Vec::new();
    let mut piece = Vec::with_capacity(tokens.iter().take_while(|token| token.token != Token::SemiColon).count());
    let mut body = routine::AtomicBody::default();
    for token in tokens {
        quorate_budget::check()?;
        match token.token {
            Token::SemiColon if !body.contains_end_of(&piece) => {
                statements.push((std::mem::take(&mut piece), Some(token)))
            }
            _ => compat::append(&mut piece, token),
        }
    }
    statements.push((piece, None));
    statements
        .into_iter()
        .filter(|(piece, _)| !piece.is_empty())
        .map(|(piece, semicolon)| {
            slicer.up_to(positions.at(piece[0].span.start));
            let written = slicer.up_to(semicolon.as_ref().and_then(|end| positions.at(end.span.start)));
            let mut source = Source::new(written.trim_end(), &piece);
            let with_text = is_word(&piece[0], "CREATE").then(|| Positions {
                line_starts: positions.line_starts.clone(),
                length: positions.length,
                as_of: Vec::new(),
                definition: positions.at(piece[0].span.start).map(|start| (start, written.into())),
            });
            let (parsed, kept) = RetainedMemory::of(|| {
                parse_statement(piece, with_text.as_ref().unwrap_or(&positions))
                    .map(|(tree, as_of)| (Arc::new(tree), as_of))
            });
            let (statement, as_of) = parsed.map_err(|error| locate_end_of_input(error, semicolon, &positions))?;
            source.memory_charge = kept;
            quorate_budget::check()?;
            let positions = match as_of.is_empty() {
                true => positions.clone(),
                false => Arc::new(Positions {
                    line_starts: positions.line_starts.clone(),
                    as_of,
                    definition: None,
                    ..*positions
                }),
            };
            Ok(Parsed { statement, positions, source: Arc::new(source) })
        })
        .collect()
}

/// Gives an error at the end of a statement its position: at the semicolon, or else after the last character.
fn locate_end_of_input(error: Error, semicolon: Option<TokenWithSpan>, positions: &Positions) -> Error {
    if error.message != END_OF_INPUT {
        return error;
    }
    match semicolon {
        None => error.at(positions.length + 1),
        Some(semicolon) => {
            let mut error = at(error, Some(&semicolon), positions);
            error.message = "syntax error at or near \";\"".to_owned();
            error
        }
    }
}

/// Reads one statement's tokens. Used by the grammar's own files through [`statement`].
fn parse_statement(mut tokens: Vec<TokenWithSpan>, positions: &Positions) -> Result<(Statement, Vec<AsOf>), Error> {
    if let Some(refusal) = unsupported::by_first_words(&tokens) {
        return Err(at(refusal, tokens.first(), positions));
    }
    run_passes(&mut tokens, Stage::Statement)?;
    let as_of = as_of::take(&mut tokens, positions)?;
    if let Some(word) = token_checks::misplaced_word(&tokens) {
        return Err(unexpected(word, positions));
    }
    // Only statements that contain another one are split, and so need a copy of their tokens.
    let kept =
        if matches!(first_word(&tokens), Keyword::EXPLAIN | Keyword::PREPARE) { tokens.clone() } else { Vec::new() };
    let dialect = QuorateDialect::new(tokens.len());
    let parser = dialect.parser(tokens);
    let mut reader = Reader { parser, dialect: &dialect, positions };
    let result = reader.statement(&kept).and_then(|statement| match reader.parser.peek_token_ref().token {
        Token::EOF => Ok((statement, as_of)),
        _ => {
            let found = reader.parser.peek_token();
            Err(ParseError::Rejected(unexpected(&found, positions)))
        }
    });
    if let Some(exhausted) = dialect.exhausted.get() {
        return Err(exhausted.into());
    }
    result.map_err(|stop| {
        let tokens = reader.parser.into_tokens();
        let error = match stop {
            ParseError::Rejected(error) => error,
            ParseError::Grammar(error) => grammar_error(&error, &tokens, positions),
        };
        unsupported::name_feature(error, &tokens, positions)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(text: &str) -> (String, String, Option<u32>) {
        let error = parse(text).map(|_| ()).expect_err("refused");
        (error.code.as_str().to_owned(), error.message.clone(), error.position)
    }

    #[test]
    fn syntax_errors_point_at_the_token() {
        assert_eq!(
            error("select 1 +\n from where"),
            ("42601".into(), "syntax error at or near \"from\"".into(), Some(13))
        );
        assert_eq!(error("selec 1"), ("42601".into(), "syntax error at or near \"selec\"".into(), Some(1)));
        assert_eq!(error("select 1; select (ä"), ("42601".into(), END_OF_INPUT.into(), Some(20)));
        assert_eq!(error("select (2 ; select 1"), ("42601".into(), "syntax error at or near \";\"".into(), Some(11)));
        assert_eq!(error("select 1; insert foo"), ("42601".into(), "syntax error at or near \"foo\"".into(), Some(18)));
        assert_eq!(error("select a, from t").2, Some(11));
        assert!(parse("select * from t where a = - 1").is_ok());
    }

    #[test]
    fn unsupported_features_are_named_in_the_error() {
        for (text, name) in
            [("create foreign table t (a int)", "CREATE FOREIGN TABLE"), ("create or replace rule r", "CREATE RULE")]
        {
            let (code, message, position) = error(text);
            assert_eq!(code, "0A000", "{text}");
            assert!(message.starts_with(name), "{message}");
            assert_eq!(position, Some(1));
        }
    }

    #[test]
    fn nesting_depth_is_limited_but_list_length_is_not() {
        let nested = |depth: usize| format!("select {}1{}", "(".repeat(depth), ")".repeat(depth));
        assert!(parse(&nested(100)).is_ok());
        assert_eq!(error(&nested(200)).0, "54001");
        assert_eq!(error(&nested(100_000)).0, "54001");
        let chain = |length: usize| format!("select 1{}", " + 1".repeat(length));
        assert!(parse(&chain(token_checks::MAX_OPERATORS)).is_ok());
        assert_eq!(error(&chain(token_checks::MAX_OPERATORS + 1)).0, "54001");
        assert_eq!(error(&chain(1_000_000)).0, "54001");
        // Forms that the library parses several times at each level. Some end in an error, which makes it backtrack.
        for level in [
            "((select * from _) s cross join t)",
            "(((select * from _)) s cross join t)",
            "(((select * from _) union (select 1)) s cross join t)",
            "(((select * from _) a join b on true) join c on true)",
            "t cross apply ((select * from _) s cross join t)",
        ] {
            let nested = |depth| (0..depth).fold("t".to_owned(), |inner, _| level.replace('_', &inner));
            assert!(parse(&format!("select * from {}", nested(4))).is_ok(), "{level}");
            assert_eq!(error(&format!("select * from {}", nested(30))).0, "54001", "{level}");
        }
        assert_eq!(error(&format!("select * from {}t t t", "((select * from ".repeat(30))).0, "54001");
        for level in [
            "1 in (((select 1 where _)) + 1)",
            "1 in (((select 1 where _) + 1))",
            "1 in ((select 1 where _",
            "position((select 1 where _), 'a')",
            "cast((select 1 where _) as",
        ] {
            let nested = |depth| (0..depth).fold("true".to_owned(), |inner, _| level.replace('_', &inner));
            let (code, ..) = error(&format!("select 1 where {} (", nested(40)));
            assert!(["54001", "42601"].contains(&code.as_str()), "{level}: {code}");
        }
        let joins = |depth| (0..depth).fold("(select 1) s".to_owned(), |inner, _| format!("({inner} join t on true)"));
        assert!(parse(&format!("select * from {}", joins(60))).is_ok(), "each is read once");
        let sum = (0..60).fold("(select 1)".to_owned(), |sum, _| format!("({sum} + 1)"));
        assert!(parse(&format!("select 1 where 1 = {sum}")).is_ok());
        let comparisons = format!("select true{}", " and 1 = 1".repeat(900));
        assert!(parse(&comparisons).is_ok());
        assert_eq!(error(&format!("select 1{}", " = 1".repeat(10_000))).0, "54001");
        assert!(parse(&format!("select 1 in (1{})", ", 1 + 1".repeat(20_000))).is_ok());
    }

    #[test]
    fn empty_statements_are_skipped() {
        assert!(parse("; -- nothing\n ;").expect("parses").is_empty());
        assert_eq!(parse("select 1;; select 2;").expect("parses").len(), 2);
    }

    #[test]
    fn long_names_are_truncated_at_a_character_boundary() {
        let ident = sqlparser::ast::Ident::new("ä".repeat(40));
        assert_eq!(fold(&ident).len(), 62);
    }
}
