//! REINDEX. Its forms for one relation are DDL. Those for a schema or a database run as several transactions.

use sqlparser::tokenizer::Token;

use super::ddl::{Change, Ddl};
use super::{ParseError, Reader, Statement};
use crate::error::Error;

/// The tables of [`Statement::ReindexAll`].
#[derive(Clone, Debug)]
pub enum ReindexScope {
    /// The tables of a schema.
    Schema(String),
    /// The tables of the session's database, whose name is optional.
    Database(Option<String>),
}

impl Reader<'_> {
    /// REINDEX; the word is already read.
    pub(super) fn reindex(&mut self) -> Result<Statement, ParseError> {
        let mut concurrently = false;
        if self.parser.consume_token(&Token::LParen) {
            concurrently = self.list(Self::reindex_option)?.into_iter().flatten().next_back().unwrap_or(false);
            self.parser.expect_token(&Token::RParen)?;
        }
        if self.peek_word("SYSTEM") {
            return Err(Error::unsupported("REINDEX SYSTEM", "System tables have no indexes to rebuild.").into());
        }
        let Some(kind) = ["INDEX", "TABLE", "SCHEMA", "DATABASE"].into_iter().find(|kind| self.word(kind)) else {
            return self.unexpected();
        };
        concurrently |= self.word("CONCURRENTLY");
        let scope = match kind {
            "SCHEMA" => ReindexScope::Schema(self.identifier()?),
            "DATABASE" => ReindexScope::Database(if self.at_end() { None } else { Some(self.identifier()?) }),
            _ => {
                let change = Change::Reindex { name: self.table_name()?, is_table: kind == "TABLE" };
                return Ok(Statement::Ddl(Box::new(Ddl { tag: "REINDEX", concurrently, change })));
            }
        };
        Ok(Statement::ReindexAll { scope, concurrently })
    }

    /// An option in parentheses. Returns its value if it is CONCURRENTLY. VERBOSE has no effect.
    fn reindex_option(&mut self) -> Result<Option<bool>, ParseError> {
        if self.peek_word("TABLESPACE") {
            return Err(Error::unsupported("REINDEX with TABLESPACE", "Leave out the option.").into());
        }
        let Some(name) = ["CONCURRENTLY", "VERBOSE"].into_iter().find(|name| self.word(name)) else {
            return self.unexpected();
        };
        let value = ["TRUE", "ON", "FALSE", "OFF"].into_iter().find(|value| self.word(value));
        Ok((name == "CONCURRENTLY").then_some(!matches!(value, Some("FALSE" | "OFF"))))
    }
}
