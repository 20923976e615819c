//! COPY with PostgreSQL's current and older option syntax.

use sqlparser::ast;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::Token;

use super::adapter::strings::text_of;
use super::names::TableName;
use super::statement::Statement;
use super::{ParseError, Reader};
use crate::error::{Error, SqlState};
use crate::format::Charset;
use crate::format::copy::{CopyOptions, CopyVerbosity};

/// The source or target of COPY.
#[derive(Clone, Debug)]
pub enum CopyRelation {
    /// A table, with the columns that were named (none: all).
    Table {
        /// The table.
        name: TableName,
        /// Columns with their positions in the text.
        columns: Vec<(String, Option<u32>)>,
    },
    /// The result of a query.
    Query(Box<ast::Query>),
}

/// COPY.
#[derive(Clone, Debug)]
pub struct Copy {
    /// The table or query to copy.
    pub relation: CopyRelation,
    /// FROM STDIN (`true`) or TO STDOUT.
    pub from: bool,
    /// The format of the data.
    pub options: CopyOptions,
    /// WHERE, with FROM only.
    pub filter: Option<ast::Expr>,
}

#[derive(Default)]
struct RawCopyOptions {
    format: Option<String>,
    delimiter: Option<String>,
    null: Option<String>,
    quote: Option<String>,
    escape: Option<String>,
    /// The options whose defaults do not depend on the format.
    others: CopyOptions,
}

impl Reader<'_> {
    /// COPY, its first word already read.
    pub(super) fn copy(&mut self) -> Result<Statement, ParseError> {
        let mut written =
            RawCopyOptions { format: self.word("BINARY").then(|| "binary".to_owned()), ..RawCopyOptions::default() };
        let relation = if self.parser.consume_token(&Token::LParen) {
            let query = self.parser.parse_query()?;
            self.parser.expect_token(&Token::RParen)?;
            CopyRelation::Query(query)
        } else {
            let name = self.table_name()?;
            let columns = if self.parser.peek_token_ref().token == Token::LParen {
                self.names_in_parentheses()?
            } else {
                Vec::new()
            };
            CopyRelation::Table { name, columns }
        };
        let from = if self.word("FROM") {
            true
        } else {
            self.expect_word("TO")?;
            false
        };
        if from && matches!(relation, CopyRelation::Query(_)) {
            return self.unexpected();
        }
        if !self.word("STDIN") && !self.word("STDOUT") {
            let hint = "Use COPY ... FROM STDIN or TO STDOUT. For a file on the client, use psql's \\copy or \
                quorate sql -c \"COPY ... FROM STDIN\" < FILE.";
            return Err(Error::unsupported("COPY from or to a server-side file", hint).into());
        }
        if self.words(&["USING", "DELIMITERS"]) || self.word("DELIMITERS") {
            written.delimiter = Some(self.text()?);
        }
        self.word("WITH");
        if self.parser.consume_token(&Token::LParen) {
            loop {
                self.option(&mut written)?;
                if !self.parser.consume_token(&Token::Comma) {
                    break;
                }
            }
            self.parser.expect_token(&Token::RParen)?;
        } else {
            while !self.at_end() && !self.parser.peek_keyword(Keyword::WHERE) {
                self.old_option(&mut written)?;
            }
        }
        let position = self.position();
        let filter = if self.word("WHERE") { Some(self.parser.parse_expr()?) } else { None };
        if filter.is_some() && !from {
            return Err(located(Error::syntax("WHERE clause not allowed with COPY TO"), position));
        }
        Ok(Statement::Copy(Box::new(Copy { relation, from, options: written.complete(from)?, filter })))
    }

    /// `FORMAT csv` and its kind.
    fn option(&mut self, written: &mut RawCopyOptions) -> Result<(), ParseError> {
        let position = self.position();
        let name = self.identifier()?;
        match name.as_str() {
            "format" => written.format = Some(self.text()?.to_lowercase()),
            // Frozen or not, rows are only seen once they are committed.
            "freeze" => drop(self.boolean()?),
            "delimiter" => written.delimiter = Some(self.text()?),
            "null" => written.null = Some(self.text()?),
            "header" => {
                let is_match = |text: &str| text.eq_ignore_ascii_case("match");
                written.others.match_header = self.word("MATCH")
                    || text_of(&self.parser.peek_token_ref().token).is_some_and(is_match) && self.text().is_ok();
                let invalid = |_| Error::syntax("header requires a Boolean value or \"match\"");
                written.others.header = written.others.match_header || self.boolean().map_err(invalid)?;
            }
            "default" => written.others.default = Some(self.text()?),
            "on_error" => {
                written.others.skips_invalid_rows = self.option_choice(&name, &[("stop", false), ("ignore", true)])?
            }
            "log_verbosity" => {
                use CopyVerbosity::{Default, Silent, Verbose};
                written.others.verbosity =
                    self.option_choice(&name, &[("silent", Silent), ("default", Default), ("verbose", Verbose)])?;
            }
            "reject_limit" => {
                let limit = self.parser.parse_literal_uint()?;
                if limit == 0 {
                    let error =
                        Error::new(SqlState::INVALID_PARAMETER_VALUE, "REJECT_LIMIT (0) must be greater than zero");
                    return Err(error.into());
                }
                written.others.reject_limit = Some(limit);
            }
            "quote" => written.quote = Some(self.text()?),
            "escape" => written.escape = Some(self.text()?),
            "encoding" => written.others.encoding = Some(self.encoding(position)?),
            "force_quote" if self.parser.consume_token(&Token::Mul) => written.others.force_quote_all = true,
            "force_not_null" if self.parser.consume_token(&Token::Mul) => written.others.force_not_null_all = true,
            "force_null" if self.parser.consume_token(&Token::Mul) => written.others.force_null_all = true,
            "force_quote" | "force_not_null" | "force_null" if !self.peek_parenthesis() => {
                let message = format!("argument to option \"{name}\" must be a list of column names");
                return Err(located(Error::new(SqlState::INVALID_PARAMETER_VALUE, message), position));
            }
            "force_quote" => written.others.force_quote = self.option_columns()?,
            "force_not_null" => written.others.force_not_null = self.option_columns()?,
            "force_null" => written.others.force_null = self.option_columns()?,
            _ => return Err(located(Error::syntax(format!("option \"{name}\" not recognized")), position)),
        }
        Ok(())
    }

    fn option_choice<T: std::marker::Copy>(&mut self, option: &str, choices: &[(&str, T)]) -> Result<T, ParseError> {
        let text = self.text()?;
        let found = choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(&text)).map(|(_, choice)| *choice);
        let message = || format!("COPY {} \"{text}\" not recognized", option.to_uppercase());
        found.ok_or_else(|| Error::new(SqlState::INVALID_PARAMETER_VALUE, message()).into())
    }

    /// `(a, 'b')`: a column may also be written as a string.
    fn option_columns(&mut self) -> Result<Vec<String>, ParseError> {
        let column = |reader: &mut Self| match reader.parser.peek_token_ref().token {
            Token::Word(_) => reader.identifier(),
            _ => reader.text(),
        };
        self.in_parentheses(|reader| reader.list(column))
    }

    fn encoding(&mut self, position: Option<u32>) -> Result<Charset, ParseError> {
        Charset::named(&self.text()?)?.ok_or_else(|| {
            let message = "argument to option \"encoding\" must be a valid encoding name";
            located(Error::new(SqlState::INVALID_PARAMETER_VALUE, message), position)
        })
    }

    /// `CSV HEADER DELIMITER ';'` and its kind, as PostgreSQL took them before 9.0.
    fn old_option(&mut self, written: &mut RawCopyOptions) -> Result<(), ParseError> {
        let position = self.position();
        if self.word("BINARY") {
            written.format = Some("binary".to_owned());
        } else if self.word("FREEZE") {
        } else if self.word("CSV") {
            written.format = Some("csv".to_owned());
        } else if self.word("HEADER") {
            written.others.header = true;
        } else if self.word("DELIMITER") || self.word("DELIMITERS") {
            self.word("AS");
            written.delimiter = Some(self.text()?);
        } else if self.word("NULL") {
            self.word("AS");
            written.null = Some(self.text()?);
        } else if self.word("QUOTE") {
            self.word("AS");
            written.quote = Some(self.text()?);
        } else if self.word("ESCAPE") {
            self.word("AS");
            written.escape = Some(self.text()?);
        } else if self.word("ENCODING") {
            written.others.encoding = Some(self.encoding(position)?);
        } else if self.words(&["FORCE", "QUOTE"]) {
            if self.parser.consume_token(&Token::Mul) {
                written.others.force_quote_all = true;
            } else {
                written.others.force_quote = self.list(Self::identifier)?;
            }
        } else if self.words(&["FORCE", "NOT", "NULL"]) {
            written.others.force_not_null = self.list(Self::identifier)?;
        } else if self.words(&["FORCE", "NULL"]) {
            written.others.force_null = self.list(Self::identifier)?;
        } else {
            return self.unexpected();
        }
        Ok(())
    }
}

fn located(error: Error, position: Option<u32>) -> ParseError {
    match position {
        Some(position) => error.at(position).into(),
        None => error.into(),
    }
}

impl RawCopyOptions {
    /// Refuses options that do not apply to the format or the direction.
    fn check(&self, csv: bool, binary: bool, from: bool) -> Result<(), Error> {
        let unsupported = |message: &str| Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        let others = &self.others;
        if others.match_header && !from {
            return unsupported("cannot use \"match\" with HEADER in COPY TO");
        }
        for (value, option) in [(&self.delimiter, "DELIMITER"), (&self.null, "NULL"), (&others.default, "DEFAULT")] {
            if binary && value.is_some() {
                return Err(Error::syntax(format!("cannot specify {option} in BINARY mode")));
            }
        }
        if binary && others.skips_invalid_rows {
            return Err(Error::syntax("only ON_ERROR STOP is allowed in BINARY mode"));
        }
        if !from && others.default.is_some() {
            return unsupported("COPY DEFAULT cannot be used with COPY TO");
        }
        let invalid = |message: &str| Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        if !from && others.skips_invalid_rows {
            return invalid("COPY ON_ERROR cannot be used with COPY TO");
        }
        if others.reject_limit.is_some() && !others.skips_invalid_rows {
            return invalid("COPY REJECT_LIMIT requires ON_ERROR to be set to IGNORE");
        }
        if binary && others.header {
            return unsupported("cannot specify HEADER in BINARY mode");
        }
        for (is_given, option, fits_direction) in [
            (self.quote.is_some(), "quote", true),
            (self.escape.is_some(), "escape", true),
            (others.force_quote_all || !others.force_quote.is_empty(), "force quote", !from),
            (others.force_not_null_all || !others.force_not_null.is_empty(), "force not null", from),
            (others.force_null_all || !others.force_null.is_empty(), "force null", from),
        ] {
            if is_given && !csv {
                return unsupported(&format!("COPY {option} available only in CSV mode"));
            }
            if is_given && !fits_direction {
                let other = if from { "TO" } else { "FROM" };
                return unsupported(&format!("COPY {option} only available using COPY {other}"));
            }
        }
        Ok(())
    }

    fn complete(self, from: bool) -> Result<CopyOptions, ParseError> {
        let (csv, binary) = match self.format.as_deref() {
            None | Some("text") => (false, false),
            Some("csv") => (true, false),
            Some("binary") => (false, true),
            Some(other) => {
                return Err(Error::new(
                    SqlState::INVALID_PARAMETER_VALUE,
                    format!("COPY format \"{other}\" not recognized"),
                )
                .into());
            }
        };
        self.check(csv, binary, from)?;
        let defaults = if csv { CopyOptions::csv() } else { CopyOptions::text() };
        let quote = one_byte(self.quote, defaults.quote, "quote")?;
        let options = CopyOptions {
            csv,
            delimiter: one_byte(self.delimiter, defaults.delimiter, "delimiter")?,
            null: self.null.unwrap_or(defaults.null),
            binary,
            quote,
            escape: one_byte(self.escape, quote, "escape")?,
            ..self.others
        };
        options.check()?;
        Ok(options)
    }
}

fn one_byte(written: Option<String>, default: u8, option: &str) -> Result<u8, ParseError> {
    match written.as_deref().map(str::as_bytes) {
        None => Ok(default),
        Some([byte]) => Ok(*byte),
        Some(_) => {
            let message = format!("COPY {option} must be a single one-byte character");
            Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).into())
        }
    }
}
