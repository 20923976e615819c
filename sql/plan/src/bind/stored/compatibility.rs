//! Checks stored expressions against the feature level and the semantics of the grid.

use crate::bind::binder::Binder;
use crate::bind::name_scope::Clause;
use crate::catalog::{OutdatedKind, OutdatedObject};
use crate::corrections::{Correction, Semantics};
use crate::error::{Error, SqlState};
use crate::logical::corrections::Analysis;
use crate::logical::corrections::routines::routine_correction;
use crate::logical::expression::Expr;

impl Binder<'_> {
    /// The outdated indexes, check constraints and generated columns of the catalog.
    pub fn outdated_objects(&self) -> Vec<OutdatedObject> {
        let mut objects = Vec::new();
        for table in self.catalog.tables() {
            let mut note = |kind, name: &str, correction: Option<Correction>| {
                let object = |correction| OutdatedObject {
                    table: table.display_name(),
                    kind,
                    name: name.to_owned(),
                    correction,
                };
                objects.extend(correction.map(object));
            };
            // An expression that cannot be bound is reported by every write to its table.
            let of = |old: Semantics, clause, bind: &dyn Fn(&mut Binder<'_>) -> Result<Expr, Error>| {
                let mut binder = self.for_table(table, clause);
                // A correction that the binder applies shows only in an expression that is bound without it.
                let expr = old.max(Semantics::before(Correction::SubstrPositions)).apply(|| bind(&mut binder)).ok()?;
                Analysis::of_table(table, old).correction(&expr).or_else(|| binder.correction_since(old, &expr))
            };
            for index in table.indexes.iter().filter(|index| index.semantics < Semantics::CURRENT) {
                let correction = self.bound_index(table, index).ok().and_then(|bound| bound.outdated_by(table));
                note(OutdatedKind::Index(index.id), &index.name, correction);
            }
            for check in table.checks.iter().filter(|check| check.semantics < Semantics::CURRENT) {
                let bind = |binder: &mut Binder<'_>| binder.stored_condition(&check.expression);
                note(OutdatedKind::Check, &check.name, of(check.semantics, Clause::Check, &bind));
            }
            for column in table.columns.iter().filter(|column| column.semantics < Semantics::CURRENT) {
                let Some(text) = column.generation() else { continue };
                let bind = |binder: &mut Binder<'_>| binder.stored_value(text, column);
                note(OutdatedKind::GeneratedColumn, &column.name, of(column.semantics, Clause::Generation, &bind));
            }
        }
        objects
    }

    /// Whether the binder must apply a correction now.
    pub(crate) fn is_corrected(&mut self, correction: Correction) -> bool {
        if self.mode.variables.is_some() {
            self.dependencies.names.semantics = Some(Semantics::active());
        }
        correction.is_active()
    }

    /// A correction since `old` that concerns `expr`, which this binder has bound, and that the expression does not
    /// show: one that the binder has left out, or one in the body of a routine.
    pub(crate) fn correction_since(&self, old: Semantics, expr: &Expr) -> Option<Correction> {
        let left_out = self.dependencies.correction.filter(|correction| !old.includes(*correction));
        left_out.or_else(|| routine_correction(self.catalog, self.context.has_icu_provider(), old, expr))
    }

    /// Whether the text is about to be stored as an expression or a query. The body of a routine is bound by the rules
    /// for statements, even while its literals are collected.
    pub(crate) fn binds_new_expression(&self) -> bool {
        self.mode.records_literals && self.mode.variables.is_none()
    }

    /// As [`Binder::require_level_to_store`], for a function, an operator or a type. Those of released levels have been
    /// allowed in views at every level.
    pub(crate) fn require_open_level_to_store(&self, level: u32, written: impl std::fmt::Display) -> Result<(), Error> {
        if level > 4 { self.require_level_to_store(level, written) } else { Ok(()) }
    }

    /// Refuses a text that is about to be stored, if other gateways of the grid may be unable to parse it.
    pub(crate) fn require_known_syntax(&self, text: &str) -> Result<(), Error> {
        let clause = crate::parse::query_clauses::expanded_clause(text);
        clause.map_or(Ok(()), |clause| self.require_level_to_store(crate::logical::feature_level::MORE_CLAUSES, clause))
    }

    /// Refuses a part of an expression that is about to be stored in the catalog, if it needs a higher feature level
    /// than the grid has. Every gateway must be able to bind a stored expression.
    pub(crate) fn require_level_to_store(&self, level: u32, written: impl std::fmt::Display) -> Result<(), Error> {
        if !self.binds_new_expression() || self.context.grid_semantics() >= Semantics::of_level(level) {
            return Ok(());
        }
        let message = format!("{written} in a table definition needs feature level {level}");
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_hint("Finalize the upgrade with quorate-admin gridUpgrade -finalize."))
    }
}
