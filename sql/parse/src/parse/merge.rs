//! MERGE. The library's grammar lacks DEFAULT VALUES, OVERRIDING and joins as the source, so its tree is used only in
//! WITH and COPY, where the library reads the statement.

use sqlparser::ast::{self, InsertOverriding};
use sqlparser::parser::Parser;

use super::{ParseError, Reader, Statement};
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
    /// RETURNING.
    pub returning: Option<Vec<ast::SelectItem>>,
}

/// The rows of the join that a WHEN clause is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeMatch {
    /// MATCHED.
    Both,
    /// NOT MATCHED, or NOT MATCHED BY TARGET.
    SourceOnly,
    /// NOT MATCHED BY SOURCE.
    TargetOnly,
}

impl MergeMatch {
    /// The relations that such a clause sees, if the target is the first of `count`.
    pub fn visible(self, count: usize) -> std::ops::Range<usize> {
        match self {
            MergeMatch::Both => 0..count,
            MergeMatch::SourceOnly => 1..count,
            MergeMatch::TargetOnly => 0..1,
        }
    }

    /// As SQL writes it.
    pub fn words(self) -> &'static str {
        match self {
            MergeMatch::Both => "MATCHED",
            MergeMatch::SourceOnly => "NOT MATCHED",
            MergeMatch::TargetOnly => "NOT MATCHED BY SOURCE",
        }
    }
}

/// A WHEN clause.
#[derive(Clone, Debug)]
pub struct MergeClause {
    /// The rows that it is for.
    pub rows: MergeMatch,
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

fn add_clause(clauses: &mut Vec<MergeClause>, clause: MergeClause) -> Result<(), Error> {
    if clauses.iter().any(|earlier| earlier.rows == clause.rows && earlier.condition.is_none()) {
        return Err(Error::syntax("unreachable WHEN clause specified after unconditional WHEN clause"));
    }
    if let MergeAction::Insert { values: Some(values), .. } = &clause.action
        && super::long_list::rows(values).nth(1).is_some()
    {
        return Err(Error::syntax("syntax error at or near \",\""));
    }
    clauses.push(clause);
    Ok(())
}

impl Merge {
    /// Converts the library's tree. Errors: 42601 for the forms of other dialects.
    pub(super) fn of_syntax(syntax: ast::Merge) -> Result<Merge, Error> {
        let invalid = || Error::syntax("this form of MERGE is not valid PostgreSQL syntax");
        let mut clauses = Vec::new();
        for clause in syntax.clauses {
            let rows = match clause.clause_kind {
                ast::MergeClauseKind::Matched => MergeMatch::Both,
                ast::MergeClauseKind::NotMatchedBySource => MergeMatch::TargetOnly,
                ast::MergeClauseKind::NotMatched | ast::MergeClauseKind::NotMatchedByTarget => MergeMatch::SourceOnly,
            };
            let action = match clause.action {
                ast::MergeAction::DoNothing { .. } => MergeAction::Nothing,
                ast::MergeAction::Delete { .. } => MergeAction::Delete,
                ast::MergeAction::Update(ast::MergeUpdateExpr {
                    kind: ast::MergeUpdateKind::Set(assignments),
                    update_predicate: None,
                    delete_predicate: None,
                    ..
                }) => MergeAction::Update(assignments),
                ast::MergeAction::Insert(ast::MergeInsertExpr {
                    columns,
                    kind: ast::MergeInsertKind::Values(values),
                    insert_predicate: None,
                    ..
                }) => MergeAction::Insert { columns, overriding: None, values: Some(values) },
                _ => return Err(invalid()),
            };
            add_clause(&mut clauses, MergeClause { rows, condition: clause.predicate, action })?;
        }
        let returning = match syntax.output {
            _ if clauses.is_empty() || !syntax.into => return Err(invalid()),
            Some(ast::OutputClause::Output { .. }) => return Err(invalid()),
            Some(ast::OutputClause::Returning { select_items, .. }) => Some(select_items),
            None => None,
        };
        let [target, source] =
            [syntax.table, syntax.source].map(|relation| ast::TableWithJoins { relation, joins: Vec::new() });
        Ok(Merge { target, source, on: *syntax.on, clauses, returning })
    }
}

impl Reader<'_> {
    /// MERGE, nothing read yet.
    pub(super) fn merge(&mut self) -> Result<Statement, ParseError> {
        self.expect_word("MERGE")?;
        self.expect_word("INTO")?;
        let target = ast::TableWithJoins { relation: self.parser.parse_table_factor()?, joins: Vec::new() };
        self.expect_word("USING")?;
        let source = self.parser.parse_table_and_joins()?;
        self.expect_word("ON")?;
        let on = self.parser.parse_expr()?;
        let mut clauses: Vec<MergeClause> = Vec::new();
        while clauses.is_empty() || self.peek_word("WHEN") {
            add_clause(&mut clauses, self.merge_clause()?)?;
        }
        let returning =
            self.word("RETURNING").then(|| self.parser.parse_comma_separated(Parser::parse_select_item)).transpose()?;
        Ok(Statement::Merge(Box::new(Merge { target, source, on, clauses, returning })))
    }

    fn merge_clause(&mut self) -> Result<MergeClause, ParseError> {
        self.expect_word("WHEN")?;
        let is_negated = self.word("NOT");
        self.expect_word("MATCHED")?;
        let rows = if !is_negated {
            MergeMatch::Both
        } else if self.words(&["BY", "SOURCE"]) {
            MergeMatch::TargetOnly
        } else {
            self.words(&["BY", "TARGET"]);
            MergeMatch::SourceOnly
        };
        let has_target = rows != MergeMatch::SourceOnly;
        let condition = if self.word("AND") { Some(self.parser.parse_expr()?) } else { None };
        self.expect_word("THEN")?;
        let action = if self.words(&["DO", "NOTHING"]) {
            MergeAction::Nothing
        } else if has_target && self.word("DELETE") {
            MergeAction::Delete
        } else if has_target && self.words(&["UPDATE", "SET"]) {
            MergeAction::Update(self.parser.parse_comma_separated(Parser::parse_assignment)?)
        } else if !has_target && self.word("INSERT") {
            self.merge_insert()?
        } else {
            return self.unexpected();
        };
        Ok(MergeClause { rows, condition, action })
    }

    fn merge_insert(&mut self) -> Result<MergeAction, ParseError> {
        if self.words(&["DEFAULT", "VALUES"]) {
            return Ok(MergeAction::Insert { columns: Vec::new(), overriding: None, values: None });
        }
        let mut columns = Vec::new();
        if self.peek_parenthesis() {
            columns = self.in_parentheses(|reader| reader.list(|it| Ok(it.parser.parse_object_name(false)?)))?;
        }
        let overriding = if self.words(&["OVERRIDING", "SYSTEM", "VALUE"]) {
            Some(InsertOverriding::System)
        } else {
            self.words(&["OVERRIDING", "USER", "VALUE"]).then_some(InsertOverriding::User)
        };
        self.expect_word("VALUES")?;
        let values = self.parser.parse_values(false, false)?;
        Ok(MergeAction::Insert { columns, overriding, values: Some(values) })
    }
}
