//! EXPLAIN and its options.

use std::sync::Arc;

use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::statement::Statement;
use super::{ParseError, Reader, is_word};
use crate::error::{Error, SqlState};

/// EXPLAIN.
#[derive(Clone, Debug)]
pub struct Explain {
    /// The options that affect the output.
    pub options: ExplainOptions,
    /// A query, INSERT, UPDATE, DELETE or EXECUTE.
    pub statement: Arc<Statement>,
}

/// The options of EXPLAIN, with their defaults applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExplainOptions {
    /// Execute the statement and measure it.
    pub analyze: bool,
    /// Show the output columns of nodes.
    pub verbose: bool,
    /// Show estimates.
    pub costs: bool,
    /// Show the time of each node.
    pub timing: bool,
    /// Show the planning time and the execution time.
    pub summary: bool,
    /// The output format.
    pub format: ExplainFormat,
}

/// The output format of EXPLAIN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExplainFormat {
    /// One row per line.
    Text,
    /// One row with a JSON document.
    Json,
}

impl Reader<'_> {
    /// EXPLAIN, its first word already read.
    pub(super) fn explain(&mut self, tokens: &[TokenWithSpan]) -> Result<Statement, ParseError> {
        let options = self.explain_options()?;
        let may_hold_query = ["CREATE", "DECLARE", "REFRESH", "SELECT"].iter().any(|word| self.peek_word(word));
        let statement = self.inner_statement(tokens)?;
        if may_hold_query && !statement.is_query_or_dml() {
            return Err(Error::unsupported("EXPLAIN of this statement", "Explain the query that it contains.").into());
        }
        if !statement.is_query_or_dml() && !matches!(statement, Statement::Execute { into: None, .. }) {
            return Err(Error::syntax("EXPLAIN takes a query, INSERT, UPDATE, DELETE or EXECUTE").into());
        }
        Ok(Statement::Explain(Explain { options, statement: Arc::new(statement) }))
    }

    fn explain_options(&mut self) -> Result<ExplainOptions, ParseError> {
        let (mut analyze, mut verbose, mut costs, mut format) = (false, false, true, ExplainFormat::Text);
        let (mut timing, mut summary) = (true, None);
        let second = self.parser.peek_nth_token_ref(1);
        let is_query = second.token == Token::LParen
            || ["SELECT", "WITH", "VALUES", "TABLE"].iter().any(|word| is_word(second, word));
        if !is_query && self.parser.consume_token(&Token::LParen) {
            loop {
                match self.identifier()?.as_str() {
                    "analyze" | "analyse" => analyze = self.boolean()?,
                    "verbose" => verbose = self.boolean()?,
                    "costs" => costs = self.boolean()?,
                    "timing" => timing = self.boolean()?,
                    "summary" => summary = Some(self.boolean()?),
                    "settings" | "buffers" | "wal" | "generic_plan" => _ = self.boolean()?,
                    "format" => format = explain_format(&self.text()?.to_lowercase())?,
                    option => return Err(Error::syntax(format!("unrecognized EXPLAIN option \"{option}\"")).into()),
                }
                if !self.parser.consume_token(&Token::Comma) {
                    break;
                }
            }
            self.parser.expect_token(&Token::RParen)?;
        } else {
            analyze = self.word("ANALYZE") || self.word("ANALYSE");
            verbose = self.word("VERBOSE");
        }
        Ok(ExplainOptions { analyze, verbose, costs, timing, summary: summary.unwrap_or(analyze), format })
    }
}

fn explain_format(name: &str) -> Result<ExplainFormat, Error> {
    const HINT: &str = "Use FORMAT TEXT or FORMAT JSON.";
    match name {
        "text" => Ok(ExplainFormat::Text),
        "json" => Ok(ExplainFormat::Json),
        "yaml" | "xml" => Err(Error::unsupported(format_args!("EXPLAIN (FORMAT {})", name.to_uppercase()), HINT)),
        _ => {
            let message = format!("unrecognized value for EXPLAIN option \"format\": \"{name}\"");
            Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(HINT))
        }
    }
}
