//! Conditions that follow from those of a scan, in forms that access paths and partition pruning understand.
//!
//! An implied condition is true wherever the original one is, and may be true elsewhere too. It only narrows what is
//! read: the original stays in the filter, and the implied one is never added to it.

use super::instants::implied_comparison;
use crate::context::EvalContext;
use crate::error::Error;
use crate::extended::ltree::LabelPath;
use crate::functions::{BinaryOp, Body, FunctionSig, resolve_binary};
use crate::logical::conditions::{conjuncts, is_row_independent, same};
use crate::logical::expression::{Expr, Quantified};
use crate::types::Extended;
use crate::value::{Array, Value};

/// The conditions that follow from `conditions`, and are not among them.
pub(super) fn implied_conditions(conditions: &[Expr]) -> Vec<Expr> {
    let mut implied = Vec::from_iter(conditions.iter().flat_map(implied_by));
    implied.retain(|new| !conditions.iter().any(|known| same(known, new)));
    implied
}

fn implied_by(condition: &Expr) -> Vec<Expr> {
    match condition {
        Expr::And(parts) => parts.iter().flat_map(implied_by).collect(),
        Expr::Or(branches) => {
            let implied = Vec::from_iter(branches.iter().map(|branch| super::grow_stack(|| implied_by(branch))));
            if implied.iter().all(Vec::is_empty) {
                return Vec::new();
            }
            let extended = |(branch, mut parts): (&Expr, Vec<Expr>)| {
                if parts.is_empty() {
                    return branch.clone();
                }
                // A nested OR that implies another one is left out, or each level would double the size.
                let is_replaced = |part: &Expr| matches!(part, Expr::Or(_));
                parts.extend(conjuncts(Some(branch.clone())).into_iter().filter(|part| !is_replaced(part)));
                if parts.len() == 1 { parts.remove(0) } else { Expr::And(parts) }
            };
            vec![Expr::Or(branches.iter().zip(implied).map(extended).collect())]
        }
        Expr::Not(operand) => {
            let Some(opposite) = opposite(operand) else { return Vec::new() };
            implied_comparison(&opposite).into_iter().chain([opposite]).collect()
        }
        _ => implied_comparison(condition).or_else(|| among_ancestors(condition)).into_iter().collect(),
    }
}

/// The comparison that is true where this one is false.
fn opposite(comparison: &Expr) -> Option<Expr> {
    let Expr::Binary(binary) = comparison else { return None };
    let (function, left, right) = &**binary;
    let op = match function.op {
        BinaryOp::NotEqual => BinaryOp::Equal,
        BinaryOp::Less => BinaryOp::GreaterEqual,
        BinaryOp::LessEqual => BinaryOp::Greater,
        BinaryOp::Greater => BinaryOp::LessEqual,
        BinaryOp::GreaterEqual => BinaryOp::Less,
        _ => return None,
    };
    let function = resolve_binary(op, &function.left, &function.right).ok()?;
    Some(Expr::Binary(Box::new((function, left.clone(), right.clone()))))
}

/// `key @> path` as `key = ANY (ancestors(path))`.
fn among_ancestors(condition: &Expr) -> Option<Expr> {
    let Expr::Binary(binary) = condition else { return None };
    let ((function, left, right), ltree) = (&**binary, Extended::Ltree.ty());
    let (key, path) = match function.op.symbol() {
        "@>" => (left, right),
        "<@" => (right, left),
        _ => return None,
    };
    if function.left != ltree || function.right != ltree || !key.uses_columns() || !is_row_independent(path) {
        return None;
    }
    let op = resolve_binary(BinaryOp::Equal, &ltree, &ltree).ok()?;
    let function = FunctionSig::new("ancestors", vec![ltree.clone()], ltree.array(), Body::Code(ancestors));
    let array = Expr::Function(Box::new(function), vec![path.clone()]);
    Some(Expr::Quantified(Box::new(Quantified { op, operand: key.clone(), array, all: false, negated: false })))
}

/// All prefixes of a path, from the empty one to the path itself.
fn ancestors(_: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let labels = Vec::from_iter(arguments[0].datum::<LabelPath>()?.labels());
    let prefix = |length: usize| {
        quorate_budget::check()?;
        LabelPath::of_labels(&labels[..length]).map(Value::of)
    };
    Ok(Array::new(Extended::Ltree.ty(), (0..=labels.len()).map(prefix).collect::<Result<_, Error>>()?).into())
}
