//! Binds the expressions that the catalog stores, and prepares new ones for storing.

pub(crate) mod references;

mod compatibility;
mod definitions;
mod named_objects;

use super::binder::{Binder, TypedExpr};
use super::expressions::text_results::or_with_text_results;
use super::level::{Level, Relation};
use super::name_scope::Clause;
use crate::catalog::{Column, Table};
use crate::error::{Error, SqlState};
use crate::format::{FormatSettings, to_text};
use crate::logical::expression::Expr;
use crate::parse::{Positions, parse_expression, stored};

impl<'a> Binder<'a> {
    /// A binder of its own for the stored expressions of a table, which see its whole rows and nothing of the current
    /// statement.
    pub fn for_table(&self, table: &Table, clause: Clause) -> Binder<'a> {
        let mut binder = Binder::new(self.catalog, self.context, Positions::NONE, &[]);
        binder.level = Level::new(Some(Relation::of_table(table, None)), clause);
        binder.level.use_all();
        binder.mode.binds_stored_text = true;
        binder
    }

    /// An expression over a table as it is to be stored: without the table's name, and with its times as this session
    /// reads them.
    pub fn to_store(&self, table: &Table, clause: Clause, text: &str) -> Result<String, Error> {
        let level = self.for_table(table, clause).level;
        let fixed = self.with_resolved_time_literals(text, |binder| {
            binder.level = level;
            binder.stored(text).map(drop)
        })?;
        Ok(stored::unqualified(&fixed, table.row_name()))
    }

    /// The same for the default of a column. Errors as of [`Binder::default_expression`].
    pub fn default_to_store(&self, text: &str, column: &Column) -> Result<String, Error> {
        self.with_resolved_time_literals(text, |binder| {
            binder.default_expression(text, &column.name, &column.ty).map(drop)
        })
    }

    /// The text with those literals written out that `bind` reads by the session's settings, or by the clock.
    pub(crate) fn with_resolved_time_literals(
        &self,
        text: &str,
        bind: impl FnOnce(&mut Binder<'_>) -> Result<(), Error>,
    ) -> Result<String, Error> {
        let positions = Positions::new(text);
        let mut binder = Binder::new(self.catalog, self.context, &positions, &[]);
        binder.mode.records_literals = true;
        if let Err(mut error) = bind(&mut binder) {
            error.position = None;
            return Err(error);
        }
        let replacement = |position| {
            let found = binder.recorded.literals.iter().find(|(at, _)| *at == position);
            found.map(|(_, value)| to_text(value, &FormatSettings::default()))
        };
        Ok(self.with_stored_names(&stored::with_replacements(text, &replacement)))
    }

    /// Binds stored text, in a binder from [`Binder::for_table`].
    pub fn stored(&mut self, text: &str) -> Result<TypedExpr, Error> {
        let mut parsed = parse_expression(text)?;
        self.pin_relations(&mut parsed);
        let typed = or_with_text_results(|| self.expression(&parsed))?;
        if self.mode.records_literals {
            self.require_level_to_store(
                typed.expr.feature_level().max(typed.ty.feature_level()),
                format_args!("the expression {text}"),
            )?;
        }
        if typed.expr.is_relational() || !self.init_plans.is_empty() || !self.parameters.is_empty() {
            let message = format!("cannot use subquery or parameter in {}", self.level.scope.clause.name());
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        Ok(typed)
    }

    pub fn stored_condition(&mut self, text: &str) -> Result<Expr, Error> {
        let typed = self.stored(text)?;
        self.condition(typed, if self.level.scope.clause == Clause::Check { "CHECK" } else { "WHERE" })
    }

    /// Stored text as the value of a column.
    pub fn stored_value(&mut self, text: &str, column: &Column) -> Result<Expr, Error> {
        let typed = self.stored(text)?;
        self.assign(typed, &column.name, &column.ty)
    }
}
