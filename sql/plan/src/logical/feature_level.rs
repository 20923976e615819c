//! The feature level that an expression needs: binaries below it could not bind or evaluate the expression.

use super::expression::{Comparison, Expr};
use crate::cast::Cast;

fn of_cast(cast: &Cast) -> u32 {
    cast.from.feature_level().max(cast.to.feature_level())
}

fn of_comparison(comparison: &Comparison) -> u32 {
    comparison.cast.iter().map(of_cast).fold(comparison.op.feature_level, u32::max)
}

impl Expr {
    /// The first feature level whose binaries have all of its types, operators and functions.
    pub(crate) fn feature_level(&self) -> u32 {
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
