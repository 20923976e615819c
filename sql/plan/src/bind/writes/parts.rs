//! Statements of several parts: INSERT, UPDATE, DELETE and MERGE in WITH.
//!
//! Each such CTE is a [`StatementPart`] among the plan's InitPlans, and its result is the rows of RETURNING.

use std::sync::Arc;

use sqlparser::ast;

use crate::bind::binder::Binder;
use crate::bind::level::Level;
use crate::bind::name_scope::Clause;
use crate::error::{Error, SqlState};
use crate::logical::init_plan::{BoundInitPlan, StatementPart};
use crate::logical::query::BoundQuery;
use crate::logical::statement::BoundStatement;
use crate::parse::{Statement, is_modifying, modifying_statement};
use crate::response::Column;

/// The columns of RETURNING, if there is one.
type ReturnedColumns = Option<Arc<[Column]>>;

impl Binder<'_> {
    /// Binds INSERT, UPDATE, DELETE or MERGE; `None` for another statement.
    pub(crate) fn row_change(&mut self, statement: &Statement) -> Result<Option<BoundStatement>, Error> {
        Ok(Some(match statement {
            Statement::Insert(insert) => {
                let expanded = self.with_expanded_records(insert)?;
                BoundStatement::Insert(Box::new(self.insert(expanded.as_ref().unwrap_or(insert))?))
            }
            Statement::Update(update) => BoundStatement::Change(Box::new(self.update(update)?)),
            Statement::Delete(delete) => BoundStatement::Change(Box::new(self.delete(delete)?)),
            Statement::Merge(merge) => BoundStatement::Merge(Box::new(self.merge_statement(merge)?)),
            _ => return Ok(None),
        }))
    }

    /// Binds the query of COPY or CREATE TABLE AS. If it modifies data, it is complete before its first row is used.
    pub(crate) fn utility_query(&mut self, query: &ast::Query) -> Result<BoundQuery, Error> {
        let (init_plan_id, columns) = if is_modifying(query) {
            let (init_plan_id, columns) = self.modifying_part(query, true)?;
            let message = "COPY query must have a RETURNING clause";
            (init_plan_id, columns.ok_or_else(|| Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))?)
        } else {
            let plan = self.top_query(query)?;
            if !self.has_parts() {
                return Ok(plan);
            }
            let columns = plan.columns.clone();
            (self.add_part(BoundStatement::Select(plan)), columns)
        };
        self.read_part(init_plan_id);
        Ok(BoundQuery::of_init_plan(init_plan_id, columns))
    }

    /// Binds a query that is a data-modifying statement. Returns its InitPlan and the columns of its RETURNING.
    pub(crate) fn modifying_part(
        &mut self,
        query: &ast::Query,
        is_top_level: bool,
    ) -> Result<(usize, ReturnedColumns), Error> {
        let (statement, visible) = (modifying_statement(query)?, self.visible_ctes.len());
        self.bind_ctes_of(query, is_top_level)?;
        let body = self.row_change(&statement)?.ok_or_else(|| Error::internal("a part changes no rows"))?;
        self.visible_ctes.truncate(visible);
        self.level = Level::new(None, Clause::From);
        let columns = body.columns();
        Ok((self.add_part(body), columns))
    }

    fn add_part(&mut self, body: BoundStatement) -> usize {
        let part = StatementPart { body, is_read: false, locking_ctes: self.locking_ctes() };
        self.init_plans.push(BoundInitPlan::Part(Box::new(part)));
        self.init_plans.len() - 1
    }

    pub(crate) fn read_part(&mut self, init_plan_id: usize) {
        if let BoundInitPlan::Part(part) = &mut self.init_plans[init_plan_id] {
            part.is_read = true;
        }
    }

    pub(crate) fn has_parts(&self) -> bool {
        self.init_plans.iter().any(|it| matches!(it, BoundInitPlan::Part(_)))
    }

    /// The storage ids under which one part of the statement could meet the writes of another: those of the tables
    /// that it names more than once.
    pub(crate) fn shared_storage(&self) -> Vec<u32> {
        let shared =
            self.dependencies.tables.iter().filter(|table| self.dependencies.duplicate_tables.contains(&table.id));
        shared.flat_map(|table| table.indexes.iter().map(|index| index.storage_id).chain([table.storage_id])).collect()
    }
}
