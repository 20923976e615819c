//! Views in statements. A view that is read becomes a subquery, which the optimizer merges into the statement.
//!
//! A view's query is bound in a scope of its own. It sees its [pinned names](pinned), and none of the relations or CTEs
//! of the statement. The view's own row is among the plan's tables, so replacing the view invalidates the plan.

pub mod definition;

pub(crate) mod pinned;
pub(crate) mod updatable;

use sqlparser::ast;

use super::binder::Binder;
use super::level::Level;
use super::name_scope::Clause;
use super::privileges::CheckedAs;
use super::queries::locking::own_columns;
use crate::catalog::{Table, View};
use crate::error::{Error, SqlState};
use crate::logical::limits::check_limits;
use crate::logical::query::{BoundQuery, TableToLock};
use crate::storage::RowLock;

/// The deepest nesting of views.
const MAX_DEPTH: usize = 100;
/// The most expansions in one statement. Views that name another twice double their number at each level.
const MAX_EXPANSIONS: usize = 10_000;

impl Binder<'_> {
    /// 54001 if one more view, or policy with a subquery, is too many.
    pub(crate) fn count_expansion(&mut self) -> Result<(), Error> {
        check_limits()?;
        self.views.expansions += 1;
        if self.views.open.len() < MAX_DEPTH && self.views.expansions <= MAX_EXPANSIONS {
            return Ok(());
        }
        let message = format!(
            "a statement can nest views and policies at most {MAX_DEPTH} deep, and use them at most {MAX_EXPANSIONS} times"
        );
        Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, message)
            .with_hint("Replace an inner view by a materialized view."))
    }

    /// Binds the parsed query of a view in the view's scope.
    fn in_view<T>(
        &mut self,
        table: &Table,
        view: &View,
        bind: impl FnOnce(&mut Self, &ast::Query) -> Result<T, Error>,
    ) -> Result<T, Error> {
        if self.views.open.contains(&table.id) {
            let message = format!("infinite recursion detected in rules for relation \"{}\"", table.name);
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        self.count_expansion()?;
        let query = pinned::stored_query(&view.query, &view.names)?;
        let role = match view.security_invoker {
            Some(true) => self.mode.invoker.clone().unwrap_or(CheckedAs::Invoker),
            _ => CheckedAs::Owner(table.acl.owner.clone()),
        };
        self.views.open.push(table.id);
        let level = Level::new(None, Clause::From);
        let bound =
            self.in_stored_query(level, &view.names, role, |binder| binder.recurse(|binder| bind(binder, &query)));
        self.views.open.pop();
        bound
    }

    /// The rows that the query of a view or materialized view returns.
    pub(crate) fn view_rows(&mut self, table: &Table, view: &View) -> Result<BoundQuery, Error> {
        Ok(self.view_rows_under_lock(table, view, None)?.0)
    }

    /// As [`Binder::query_under_lock`], for the query of a view.
    pub(crate) fn view_rows_under_lock(
        &mut self,
        table: &Table,
        view: &View,
        lock: Option<RowLock>,
    ) -> Result<(BoundQuery, Option<Vec<TableToLock>>), Error> {
        let (plan, tables) = self.in_view(table, view, |binder, query| binder.query_under_lock(query, lock))?;
        let is_alike = own_columns(&plan, tables.as_deref()).len() == table.columns.len()
            && plan.columns.iter().zip(&table.columns).all(|(found, stored)| found.ty.oid() == stored.ty.oid());
        if !is_alike {
            let message = format!("the query of view \"{}\" no longer returns the view's columns", table.name);
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message)
                .with_hint("An object that it uses has changed. Drop the view, and create it again."));
        }
        Ok((if view.security_barrier == Some(true) { plan.behind_barrier() } else { plan }, tables))
    }
}
