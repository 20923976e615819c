//! CREATE VIEW, CREATE and REFRESH MATERIALIZED VIEW, and the options of views. ALTER and DROP are those of relations.

use sqlparser::tokenizer::Token;

use super::{AlterOperation, Change, CheckOption, CreateView, ViewOption};
use crate::error::{Error, SqlState};
use crate::keywords::quote_ident;
use crate::parse::syntax::DeepCopy;
use crate::parse::{ParseError, Reader, Statement, is_word, parse};

fn invalid(message: String) -> ParseError {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message).into()
}

impl Reader<'_> {
    /// Whether the words after `CREATE [OR REPLACE]` lead to VIEW.
    pub(in crate::parse) fn peek_view(&self) -> bool {
        const PREFIXES: [&str; 7] = ["LOCAL", "GLOBAL", "TEMP", "TEMPORARY", "UNLOGGED", "RECURSIVE", "MATERIALIZED"];
        let mut ahead = (0..4).map(|n| self.parser.peek_nth_token_ref(n));
        ahead
            .find(|token| !PREFIXES.iter().any(|word| is_word(token, word)))
            .is_some_and(|token| is_word(token, "VIEW"))
    }

    /// The rest of a statement for which [`Reader::peek_view`] is true, with its command tag.
    pub(in crate::parse) fn create_view(&mut self, or_replace: bool) -> Result<(&'static str, Change), ParseError> {
        if self.peek_word("UNLOGGED") {
            return Err(match is_word(self.parser.peek_nth_token_ref(1), "MATERIALIZED") {
                true => Error::new(SqlState::FEATURE_NOT_SUPPORTED, "materialized views cannot be unlogged"),
                false => Error::syntax("views cannot be unlogged because they do not have storage"),
            }
            .into());
        }
        let is_materialized = !or_replace && self.word("MATERIALIZED");
        let persistence = (!is_materialized).then(|| self.persistence());
        let is_recursive = !is_materialized && self.word("RECURSIVE");
        self.expect_word("VIEW")?;
        let (if_not_exists, mut name) = (is_materialized && self.words(&["IF", "NOT", "EXISTS"]), self.table_name()?);
        if let Some(persistence) = persistence {
            name = persistence.qualify(name)?;
        }
        let column_names =
            if is_recursive || self.peek_parenthesis() { self.names_in_parentheses()? } else { Vec::new() };
        let (mut options, mut distribute_by) = (Vec::new(), None);
        if is_materialized {
            self.access_method(&["USING"])?;
            self.storage_parameters()?;
            self.tablespace(&["TABLESPACE"])?;
            distribute_by = self.distribution()?;
        } else if self.word("WITH") {
            options = self.view_options(true)?;
        }
        self.expect_word("AS")?;
        let start = self.position();
        let endings: &[&[&str]] = if is_materialized {
            &[&["WITH", "DATA"], &["WITH", "NO", "DATA"]]
        } else {
            &[
                &["WITH", "LOCAL", "CHECK", "OPTION"],
                &["WITH", "CASCADED", "CHECK", "OPTION"],
                &["WITH", "CHECK", "OPTION"],
            ]
        };
        // The library would read the ending as a part of the query's last table or column.
        let read = self.parser.index();
        let mut tokens = self.replace_tokens(Vec::new()).split_off(read);
        let ending = endings.iter().position(|words| {
            tokens.len() > words.len()
                && tokens.iter().rev().zip(words.iter().rev()).all(|(token, word)| is_word(token, word))
        });
        let rest = tokens.split_off(tokens.len() - ending.map_or(0, |at| endings[at].len()));
        self.replace_tokens(tokens);
        let mut query = self.parser.parse_query()?;
        let mut text =
            self.positions.written(start, rest.first().and_then(|token| self.positions.at(token.span.start)));
        if let Some(at) = ending.filter(|_| !is_materialized) {
            if is_recursive {
                return Err(Error::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "WITH CHECK OPTION not supported on recursive views",
                )
                .into());
            }
            options.push(ViewOption::Check(Some(if at == 0 { CheckOption::Local } else { CheckOption::Cascaded })));
        }
        if is_recursive && self.at_end() {
            let (own, columns) = (
                quote_ident(&name.name),
                Vec::from_iter(column_names.iter().map(|(name, _)| quote_ident(name))).join(", "),
            );
            text = format!("WITH RECURSIVE {own} ({columns}) AS ({text}\n) SELECT {columns} FROM {own}");
            let parsed = parse(&text)?;
            let Some(Statement::Query(whole)) = parsed.first().map(|it| &*it.statement) else {
                return self.unexpected();
            };
            *query = whole.deep_copy();
        }
        let with_data = !is_materialized || ending != Some(1);
        let create = CreateView {
            name,
            is_materialized,
            or_replace,
            if_not_exists,
            column_names,
            options,
            query: query.into(),
            text,
            text_position: start.filter(|_| !is_recursive),
            with_data,
            distribute_by,
        };
        Ok((
            if is_materialized { "CREATE MATERIALIZED VIEW" } else { "CREATE VIEW" },
            Change::CreateView(Box::new(create)),
        ))
    }

    /// `(name [= value], …)`, or the list of names after RESET.
    fn view_options(&mut self, sets: bool) -> Result<Vec<ViewOption>, ParseError> {
        let option = |reader: &mut Self| {
            let name = reader.identifier()?;
            let value = if sets && reader.parser.consume_token(&Token::Eq) {
                reader.setting_value()?.to_lowercase()
            } else {
                "true".to_owned()
            };
            let flag = || match &value[..] {
                "true" | "on" | "yes" | "1" | "t" => Ok(sets.then_some(true)),
                "false" | "off" | "no" | "0" | "f" => Ok(Some(false)),
                _ => Err(invalid(format!("invalid value for boolean option \"{name}\": {value}"))),
            };
            Ok(match (&name[..], &value[..]) {
                ("security_barrier", _) => ViewOption::SecurityBarrier(flag()?),
                ("security_invoker", _) => ViewOption::SecurityInvoker(flag()?),
                ("check_option", _) if !sets => ViewOption::Check(None),
                ("check_option", "local") => ViewOption::Check(Some(CheckOption::Local)),
                ("check_option", "cascaded") => ViewOption::Check(Some(CheckOption::Cascaded)),
                ("check_option", _) => {
                    return Err(invalid(format!("invalid value for enum option \"{name}\": {value}")));
                }
                _ => return Err(invalid(format!("unrecognized parameter \"{name}\""))),
            })
        };
        self.in_parentheses(|reader| reader.list(option))
    }

    /// `SET (…)` or `RESET (…)` with the options of a view, if it comes next.
    pub(in crate::parse) fn view_operation(&mut self) -> Result<Option<AlterOperation>, ParseError> {
        let names_option = self.parser.peek_nth_token_ref(1).token == Token::LParen
            && ["check_option", "security_barrier", "security_invoker"]
                .iter()
                .any(|word| is_word(self.parser.peek_nth_token_ref(2), word));
        let sets = self.peek_word("SET");
        if !names_option || !(self.word("SET") || self.word("RESET")) {
            return Ok(None);
        }
        Ok(Some(AlterOperation::SetViewOptions(self.view_options(sets)?)))
    }

    /// The rest of a statement that begins with REFRESH.
    pub(in crate::parse) fn refresh(&mut self) -> Result<Change, ParseError> {
        ["MATERIALIZED", "VIEW"].iter().try_for_each(|word| self.expect_word(word))?;
        let (concurrently, name) = (self.word("CONCURRENTLY"), self.table_name()?);
        let with_data = self.words(&["WITH", "DATA"]) || !self.words(&["WITH", "NO", "DATA"]);
        if concurrently && !with_data {
            return Err(Error::syntax("CONCURRENTLY and WITH NO DATA options cannot be used together").into());
        }
        Ok(Change::Refresh { name, concurrently, with_data })
    }
}
