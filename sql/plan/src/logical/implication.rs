//! Whether a predicate follows from conditions: for partial indexes, in plans and as arbiters of upserts.
//!
//! A yes is certain, since rows would be missed otherwise. A no means only that it is not plain to see.

use std::cmp::Ordering;
use std::mem::discriminant;

use super::assumptions::{self, Assumption};
use super::conditions::{conjuncts, same};
use super::expression::Expr;
use crate::functions::BinaryOp;
use crate::types::Type;
use crate::value::Value;

/// A condition as "an operand has one of these values", in any form: `a IN (1, 2)`, `a = ANY (ARRAY[1, 2])`,
/// `a = true`, `NOT a`.
fn as_value_list(condition: &Expr) -> (&Expr, Vec<Value>) {
    fn constants(expr: &Expr) -> Option<Vec<Value>> {
        let is_text = |ty: &Type| matches!(ty.element(), Some(Type::Text | Type::Varchar(None)));
        match expr {
            Expr::Constant(Value::Array(array)) => Some(array.values().to_vec()),
            Expr::Array(_, elements) => elements.iter().map(constant).collect(),
            Expr::Cast(cast) if is_text(&cast.0.from) && is_text(&cast.0.to) => constants(&cast.1),
            _ => None,
        }
    }
    fn constant(expr: &Expr) -> Option<Value> {
        if let Expr::Constant(value) = expr { Some(value.clone()) } else { None }
    }
    let (operand, values) = match condition {
        Expr::Not(operand) => (&**operand, Some(vec![false.into()])),
        Expr::IsTruth { operand, truth, negated: false } => (&**operand, Some(vec![(*truth).into()])),
        Expr::Binary(binary) if binary.0.op == BinaryOp::Equal => {
            (&binary.1, constant(&binary.2).map(|value| vec![value]))
        }
        Expr::In { operand, list, negated: false } => {
            (&**operand, list.iter().map(|item| constant(&item.value).filter(|_| item.cast.is_none())).collect())
        }
        Expr::Quantified(any) if any.op.op == BinaryOp::Equal && !any.all && !any.negated => {
            (&any.operand, constants(&any.array))
        }
        _ => (condition, None),
    };
    values.map_or((condition, vec![true.into()]), |values| (operand, values))
}

/// A condition as a comparison of an operand with a constant, which may be on either side.
fn as_comparison(condition: &Expr) -> Option<(&Expr, BinaryOp, &Value)> {
    let Expr::Binary(binary) = condition else { return None };
    match &**binary {
        (function, operand, Expr::Constant(value)) if function.op.is_comparison() => {
            Some((operand, function.op, value))
        }
        (function, Expr::Constant(value), operand) => Some((operand, function.op.commuted()?, value)),
        _ => None,
    }
}

/// Whether `x wanted limit` holds for every `x given value`.
fn is_within((given, value): (BinaryOp, &Value), (wanted, limit): (BinaryOp, &Value)) -> bool {
    use BinaryOp::{Equal, Greater, GreaterEqual, Less, LessEqual, NotEqual};
    let are_alike = discriminant(value) == discriminant(limit) || value.as_i64().and(limit.as_i64()).is_some();
    if !are_alike || value.is_null() {
        return false;
    }
    match (value.cmp(limit), given) {
        (Ordering::Less, Equal | Less | LessEqual) | (Ordering::Equal, Less) => {
            matches!(wanted, Less | LessEqual | NotEqual)
        }
        (Ordering::Greater, Equal | Greater | GreaterEqual) | (Ordering::Equal, Greater) => {
            matches!(wanted, Greater | GreaterEqual | NotEqual)
        }
        (Ordering::Equal, Equal) => matches!(wanted, Equal | LessEqual | GreaterEqual),
        (Ordering::Equal, _) => wanted == given,
        _ => false,
    }
}

/// The operand of a condition that only tests it for NOT NULL.
fn not_null(condition: &Expr) -> Option<&Expr> {
    match condition {
        Expr::IsNull { operand, negated: true } => Some(operand),
        Expr::Not(inner) => match &**inner {
            Expr::IsNull { operand, negated: false } => Some(operand),
            _ => None,
        },
        _ => None,
    }
}

fn follows_from(wanted: &Expr, given: &Expr) -> bool {
    let ((of_wanted, allowed), (of_given, possible)) = (as_value_list(wanted), as_value_list(given));
    if same(of_wanted, of_given) && possible.iter().all(|value| allowed.contains(value)) {
        return true;
    }
    if let Some((operand, op, limit)) = as_comparison(wanted) {
        return match as_comparison(given) {
            Some((other, how, value)) => same(operand, other) && is_within((how, value), (op, limit)),
            None => {
                same(operand, of_given) && possible.iter().all(|value| is_within((BinaryOp::Equal, value), (op, limit)))
            }
        };
    }
    match (wanted, not_null(wanted), given) {
        (Expr::Or(any), ..) => any.iter().any(|wanted| follows_from(wanted, given)),
        (_, Some(operand), Expr::Binary(binary)) => {
            binary.0.op.is_comparison() && (same(operand, &binary.1) || same(operand, &binary.2))
        }
        (_, Some(operand), Expr::In { operand: compared, .. }) => same(operand, compared),
        (_, Some(operand), _) => not_null(given).is_some_and(|other| same(operand, other)),
        _ => false,
    }
}

/// As [`follows_from`], with the parameter values that the statement is being optimized for.
fn follows_for_values(wanted: &Expr, given: &Expr) -> bool {
    // A comparison excludes NULL whatever its value is.
    if !given.has_parameters() || not_null(wanted).is_some() || given.columns() != wanted.columns() {
        return false;
    }
    fn outcome(wanted: &Expr, given: &Expr, values: &[Value]) -> Option<Value> {
        let mut given = given.clone();
        given.substitute(values);
        follows_from(wanted, &given).then_some(Value::Bool(true))
    }
    let assumed = assumptions::values().and_then(|values| outcome(wanted, given, &values));
    let follows = assumed.is_some();
    assumptions::record(format!("{given:?} implies {wanted:?}"), || {
        let (wanted, given) = (wanted.clone(), given.clone());
        Assumption::Fact { assumed, measure: Box::new(move |scope| outcome(&wanted, &given, scope.parameters)) }
    });
    follows
}

/// Whether `predicate` holds wherever all `conditions` do, as far as simple rules can prove. In the optimizer, the
/// proof may use the values of parameters, and then becomes an assumption of the plan.
pub(crate) fn implies(conditions: &[Expr], predicate: &Option<Expr>) -> bool {
    let mut unproved = conjuncts(predicate.clone());
    unproved.retain(|wanted| !conditions.iter().any(|given| follows_from(wanted, given)));
    unproved.iter().all(|wanted| conditions.iter().any(|given| follows_for_values(wanted, given)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comparison_implication_matches_brute_force() {
        use BinaryOp::{Equal, Greater, GreaterEqual, Less, LessEqual, NotEqual};
        let truths = [
            (Equal, Ordering::is_eq as fn(Ordering) -> bool),
            (NotEqual, Ordering::is_ne),
            (Less, Ordering::is_lt),
            (LessEqual, Ordering::is_le),
            (Greater, Ordering::is_gt),
            (GreaterEqual, Ordering::is_ge),
        ];
        for ((given, is_given), (wanted, is_wanted)) in truths.iter().flat_map(|a| truths.iter().map(move |b| (*a, *b)))
        {
            for value in [-2, 0, 2] {
                let holds = (-4..=4).all(|x: i32| !is_given(x.cmp(&value)) || is_wanted(x.cmp(&0)));
                let found = is_within((given, &Value::Int32(value)), (wanted, &Value::Int64(0)));
                assert_eq!(found, holds, "x {given:?} {value}, x {wanted:?} 0");
            }
            for other in [Value::Null, Value::text("0")] {
                assert!(!is_within((given, &Value::Int32(0)), (wanted, &other)));
            }
        }
    }
}
