//! MERGE, in the grammar of PostgreSQL 15. The library's lacks DEFAULT VALUES, OVERRIDING and joins as the source.

use sqlparser::ast::{self, InsertOverriding};
use sqlparser::parser::Parser;

use super::{Reader, Statement, Stop};
use crate::error::Error;

/// MERGE.
#[derive(Clone, Debug)]
pub struct Merge {
    /// The table that is changed.
    pub target: ast::TableWithJoins,
    /// USING.
    pub source: ast::TableWithJoins,
    /// The join condition.
    pub on: ast::Expr,
    /// At least one.
    pub clauses: Vec<MergeClause>,
}

/// A WHEN clause.
#[derive(Clone, Debug)]
pub struct MergeClause {
    /// WHEN MATCHED, as opposed to WHEN NOT MATCHED.
    pub matched: bool,
    /// The condition after AND.
    pub condition: Option<ast::Expr>,
    /// The action after THEN.
    pub action: MergeAction,
}

/// The action of a WHEN clause.
#[derive(Clone, Debug)]
pub enum MergeAction {
    /// INSERT.
    Insert {
        /// Empty if none are named.
        columns: Vec<ast::ObjectName>,
        /// OVERRIDING.
        overriding: Option<InsertOverriding>,
        /// One row; `None` for DEFAULT VALUES.
        values: Option<ast::Values>,
    },
    /// UPDATE SET.
    Update(Vec<ast::Assignment>),
    /// DELETE.
    Delete,
    /// DO NOTHING.
    Nothing,
}

impl Reader<'_> {
    /// MERGE, nothing read yet.
    pub(super) fn merge(&mut self) -> Result<Statement, Stop> {
        self.expect_word("MERGE")?;
        self.expect_word("INTO")?;
        let target = ast::TableWithJoins { relation: self.parser.parse_table_factor()?, joins: Vec::new() };
        self.expect_word("USING")?;
        let source = self.parser.parse_table_and_joins()?;
        self.expect_word("ON")?;
        let on = self.parser.parse_expr()?;
        let mut clauses: Vec<MergeClause> = Vec::new();
        while clauses.is_empty() || self.sees("WHEN") {
            let clause = self.merge_clause()?;
            if clauses.iter().any(|earlier| earlier.matched == clause.matched && earlier.condition.is_none()) {
                return Err(Error::syntax("unreachable WHEN clause specified after unconditional WHEN clause").into());
            }
            clauses.push(clause);
        }
        if self.sees("RETURNING") {
            return Err(Error::unsupported("RETURNING in MERGE", "Use INSERT ... ON CONFLICT, or UPDATE.").into());
        }
        Ok(Statement::Merge(Box::new(Merge { target, source, on, clauses })))
    }

    fn merge_clause(&mut self) -> Result<MergeClause, Stop> {
        self.expect_word("WHEN")?;
        let matched = !self.word("NOT");
        self.expect_word("MATCHED")?;
        let condition = if self.word("AND") { Some(self.parser.parse_expr()?) } else { None };
        self.expect_word("THEN")?;
        let action = if self.words(&["DO", "NOTHING"]) {
            MergeAction::Nothing
        } else if matched && self.word("DELETE") {
            MergeAction::Delete
        } else if matched && self.words(&["UPDATE", "SET"]) {
            MergeAction::Update(self.parser.parse_comma_separated(Parser::parse_assignment)?)
        } else if !matched && self.word("INSERT") {
            self.merge_insert()?
        } else {
            return self.unexpected();
        };
        Ok(MergeClause { matched, condition, action })
    }

    fn merge_insert(&mut self) -> Result<MergeAction, Stop> {
        if self.words(&["DEFAULT", "VALUES"]) {
            return Ok(MergeAction::Insert { columns: Vec::new(), overriding: None, values: None });
        }
        let mut columns = Vec::new();
        if self.sees_parenthesis() {
            columns = self.in_parentheses(|reader| reader.list(|it| Ok(it.parser.parse_object_name(false)?)))?;
        }
        let overriding = if self.words(&["OVERRIDING", "SYSTEM", "VALUE"]) {
            Some(InsertOverriding::System)
        } else {
            self.words(&["OVERRIDING", "USER", "VALUE"]).then_some(InsertOverriding::User)
        };
        self.expect_word("VALUES")?;
        let values = self.parser.parse_values(false, false)?;
        if super::long_list::rows(&values).nth(1).is_some() {
            return Err(Error::syntax("syntax error at or near \",\"").into());
        }
        Ok(MergeAction::Insert { columns, overriding, values: Some(values) })
    }
}
