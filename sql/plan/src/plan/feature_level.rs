//! The feature level that an expression needs: binaries below it could not bind or evaluate the expression.

use super::binder::Binder;
use super::expression::{Comparison, Expr};
use crate::cast::Cast;
use crate::corrections::Semantics;
use crate::error::{Error, SqlState};

fn of_cast(cast: &Cast) -> u32 {
    cast.from.feature_level().max(cast.to.feature_level())
}

fn of_comparison(comparison: &Comparison) -> u32 {
    comparison.cast.iter().map(of_cast).fold(comparison.op.feature_level, u32::max)
}

impl Expr {
    /// The first feature level whose binaries have all of its types, operators and functions.
    pub(super) fn feature_level(&self) -> u32 {
        let mut level = 1;
        self.walk(&mut |part| {
            level = level.max(match part {
                Expr::Constant(value) => value.feature_level(),
                Expr::Unary(unary) => unary.0.argument.feature_level(),
                Expr::Binary(binary) => binary.0.feature_level,
                Expr::Function(function, _) => function.feature_level.max(function.result.feature_level()),
                Expr::Cast(cast) => of_cast(&cast.0),
                Expr::Quantified(quantified) => quantified.op.feature_level,
                Expr::In { list, .. } => list.iter().map(of_comparison).max().unwrap_or(1),
                Expr::CaseOf { branches, .. } => {
                    branches.iter().map(|(when, _)| of_comparison(when)).max().unwrap_or(1)
                }
                Expr::NullIf(both) => of_comparison(&both.1),
                Expr::Array(element, _) => element.clone().array().feature_level(),
                _ => 1,
            });
        });
        level
    }
}

impl Binder<'_> {
    /// Whether the text is about to be stored as an expression or a query. The body of a routine is bound by the rules
    /// for statements, even while its literals are collected.
    pub(super) fn binds_new_expression(&self) -> bool {
        self.readings.is_some() && self.variables.is_none()
    }

    /// Refuses a part of an expression that is about to be stored in the catalog, if it needs a higher feature level
    /// than the grid has. Every gateway must be able to bind a stored expression.
    pub(super) fn require_level_to_store(&self, level: u32, written: impl std::fmt::Display) -> Result<(), Error> {
        if !self.binds_new_expression() || self.context.grid_semantics() >= Semantics::of_level(level) {
            return Ok(());
        }
        let message = format!("{written} in a table definition needs feature level {level}");
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_hint("Finalize the upgrade with quorate-admin gridUpgrade -finalize."))
    }
}
