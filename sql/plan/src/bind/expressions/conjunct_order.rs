//! Orders the conjuncts of WHERE.
//!
//! SQL promises no order, but PostgreSQL tests cheap conditions first, and queries come to rely on that:
//! `value::int > 1 AND kind = 'number'` never casts the values of other kinds. Only conditions that cannot fail move
//! here, so a query that works in its written order still does.

use crate::functions::BinaryOp;
use crate::logical::expression::Expr;
use crate::types::Type;
use crate::value::Value;

/// Whether it is a constant or a parameter. A parameter that stands for a literal in a shared plan keeps the cast that
/// the literal would have lost, and must get the same place.
fn is_known(value: &Expr) -> bool {
    match value {
        Expr::Constant(_) | Expr::Parameter(_) => true,
        Expr::Cast(cast) if matches!(cast.1, Expr::Parameter(_)) => {
            let is_number = cast.0.from.is_integer() || matches!(cast.0.from, Type::Numeric(_));
            is_number && matches!(cast.0.to, Type::Numeric(None) | Type::Float8)
        }
        _ => false,
    }
}

/// Whether it only compares columns, constants and parameters, or matches a column against a valid LIKE pattern.
fn is_safe(condition: &Expr) -> bool {
    if let Expr::Binary(binary) = condition
        && let (function, Expr::Column(_), Expr::Constant(Value::Text(pattern))) = &**binary
        && matches!(function.op, BinaryOp::Like | BinaryOp::NotLike | BinaryOp::ILike | BinaryOp::NotILike)
    {
        return !pattern.ends_with('\\');
    }
    let mut is_safe = condition.uses_columns() && condition.is_leakproof();
    // A part without columns is leakproof even if it can fail.
    condition.walk(&mut |part| {
        is_safe &= is_known(part) || (!matches!(part, Expr::Outer { .. }) && part.uses_columns());
    });
    is_safe
}

/// Moves the safe conjuncts before the others, but not past one that may have side effects.
pub(crate) fn move_safe_first(condition: &mut Expr) {
    let Expr::And(conjuncts) = condition else { return };
    for run in conjuncts.split_mut(Expr::is_volatile) {
        run.sort_by_cached_key(|conjunct| !is_safe(conjunct));
    }
}
