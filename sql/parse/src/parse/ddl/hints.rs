//! Statements that tune PostgreSQL and change no result: CLUSTER and those on extended statistics.
//!
//! Schema dumps contain them, so they pass with a notice. Nothing of them is kept.

use super::{Change, Ddl};
use crate::parse::{ParseError, Reader, Statement, TableName};

const STATISTICS: &str = "an extended statistics object";

fn hint(tag: &'static str, feature: &'static str, table: Option<TableName>) -> Statement {
    Statement::Ddl(Box::new(Ddl { tag, concurrently: false, change: Change::Hint { feature, table } }))
}

impl Reader<'_> {
    /// The rest of a statement that begins with CLUSTER.
    pub(in crate::parse) fn cluster(&mut self) -> Result<Statement, ParseError> {
        if self.peek_parenthesis() {
            self.in_parentheses(|reader| reader.expect_word("VERBOSE").and_then(|()| reader.boolean()))?;
        }
        self.word("VERBOSE");
        let table = (!self.at_end()).then(|| self.table_name()).transpose()?;
        if self.word("USING") {
            self.identifier()?;
        }
        Ok(hint("CLUSTER", "CLUSTER", table))
    }

    /// The rest of CREATE STATISTICS.
    pub(in crate::parse) fn create_statistics(&mut self) -> Result<Statement, ParseError> {
        if self.words(&["IF", "NOT", "EXISTS"]) || !(self.peek_word("ON") || self.peek_parenthesis()) {
            self.table_name()?;
        }
        if self.peek_parenthesis() {
            self.names_in_parentheses()?;
        }
        self.expect_word("ON")?;
        self.list(Self::stored_expression)?;
        self.expect_word("FROM")?;
        Ok(hint("CREATE STATISTICS", STATISTICS, Some(self.table_name()?)))
    }

    /// The rest of ALTER STATISTICS.
    pub(in crate::parse) fn alter_statistics(&mut self) -> Result<Statement, ParseError> {
        self.words(&["IF", "EXISTS"]);
        self.table_name()?;
        if self.words(&["SET", "STATISTICS"]) {
            self.setting_value()?;
        } else if [["OWNER", "TO"], ["RENAME", "TO"], ["SET", "SCHEMA"]].iter().any(|action| self.words(action)) {
            self.identifier()?;
        } else {
            return self.unexpected();
        }
        Ok(hint("ALTER STATISTICS", STATISTICS, None))
    }

    /// The rest of DROP STATISTICS.
    pub(in crate::parse) fn drop_statistics(&mut self) -> Result<Statement, ParseError> {
        self.words(&["IF", "EXISTS"]);
        self.list(Self::table_name)?;
        self.cascade();
        Ok(hint("DROP STATISTICS", STATISTICS, None))
    }

    /// The rest of COMMENT ON STATISTICS.
    pub(in crate::parse) fn comment_on_statistics(&mut self) -> Result<Statement, ParseError> {
        self.table_name()?;
        self.expect_word("IS")?;
        self.text()?;
        Ok(hint("COMMENT", STATISTICS, None))
    }
}
