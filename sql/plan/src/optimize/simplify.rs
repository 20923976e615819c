//! Simplifies the conditions of filters and joins, for which NULL counts as false.
//!
//! A simplified condition holds for the same rows. It may evaluate less, but never fails where the original does not.

use super::{Optimizer, grow_stack, instants};
use crate::logical::conditions::{conjuncts, is_row_independent};
use crate::logical::expression::{Expr, Scope};
use crate::value::Value;

/// Whether it has one value for the life of a plan.
fn is_constant(expr: &Expr) -> bool {
    is_row_independent(expr) && !expr.needs_execution() && expr.is_immutable()
}

/// Whether its value may depend on the session, but is never NULL.
fn is_never_null(expr: &Expr) -> bool {
    match expr {
        Expr::Cast(cast) => matches!(cast.1, Expr::Constant(Value::Text(_))) && !cast.0.to.is_record(),
        Expr::Coalesce(operands) => operands.first().is_some_and(is_never_null),
        _ => false,
    }
}

impl Optimizer<'_, '_> {
    /// The conjuncts of `conditions`, without the branches of an OR that constants decide. An optional filter such as
    /// `5 IS NULL OR id = 5` thus becomes `id = 5`.
    pub(super) fn simplify(&self, conditions: Vec<Expr>) -> Vec<Expr> {
        if conditions.iter().all(|it| matches!(it, Expr::Binary(binary) if binary.0.left == binary.0.right)) {
            return conditions;
        }
        let mut simplified = conjuncts(Some(Expr::And(conditions.into_iter().map(|it| self.simplified(it)).collect())));
        simplified.retain(|condition| self.truth(condition) != Some(true));
        simplified
    }

    fn simplified(&self, condition: Expr) -> Expr {
        let all = |parts: Vec<Expr>| Vec::from_iter(parts.into_iter().map(|it| grow_stack(|| self.simplified(it))));
        match condition {
            Expr::And(parts) => self.connected(all(parts), false, Expr::And),
            Expr::Or(parts) => self.connected(all(parts), true, Expr::Or),
            other => instants::with_converted_constant(&other).unwrap_or(other),
        }
    }

    /// The AND or OR of `parts`. One part whose value is `deciding` determines the result.
    fn connected(&self, mut parts: Vec<Expr>, deciding: bool, connect: fn(Vec<Expr>) -> Expr) -> Expr {
        if parts.iter().any(|part| self.truth(part) == Some(deciding)) {
            return Expr::boolean(deciding);
        }
        parts.retain(|part| self.truth(part).is_none());
        match parts.len() {
            0 => Expr::boolean(!deciding),
            1 => parts.remove(0),
            _ => connect(parts),
        }
    }

    /// Whether a condition holds, if that is known before execution.
    fn truth(&self, condition: &Expr) -> Option<bool> {
        if let Expr::IsNull { operand, negated } = condition
            && is_never_null(operand)
        {
            return Some(*negated);
        }
        is_constant(condition).then(|| condition.holds(&Scope::of(self.binder.context), &[]).ok())?
    }
}
