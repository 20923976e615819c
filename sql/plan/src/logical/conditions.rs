//! Splits conditions into conjuncts, and recognizes those that compare a key with values.
//!
//! A value may serve as a key only if it is encoded as the key's own values are: both have the same type, or both are
//! integers, floats or text.

use super::expression::{Comparison, Expr, Scope};
use super::spilled_list::SpilledList;
use crate::cast::Cast;
use crate::collation::KeyOrder;
use crate::error::Error;
use crate::functions::{BinaryOp, COLLATION_KEY, value_of_collation_key};
use crate::types::{Extended, Type};
use crate::value::Value;

/// Values for one column of the primary key.
#[derive(Clone, Debug)]
pub enum KeyValues {
    /// `column = value`
    One(Expr),
    /// `column IN (values)`
    List(Vec<Expr>),
    /// `column = ANY (array)`
    Array(Expr),
}

impl KeyValues {
    pub(crate) fn expressions(&self) -> &[Expr] {
        match self {
            KeyValues::One(value) | KeyValues::Array(value) => std::slice::from_ref(value),
            KeyValues::List(values) => values,
        }
    }

    /// The values but NULL, which is equal to nothing. `None` for a [`SpilledList`].
    pub fn eval(&self, scope: &Scope<'_>) -> Result<Option<Vec<Value>>, Error> {
        let mut values =
            self.expressions().iter().map(|value| value.eval(scope, &[])).collect::<Result<Vec<_>, _>>()?;
        match (self, &values[..]) {
            (KeyValues::Array(_), [Value::Array(array)]) => values = array.values().to_vec(),
            (KeyValues::Array(_), [list]) if SpilledList::of(list).is_some() => return Ok(None),
            _ => {}
        }
        values.retain(|value| !value.is_null());
        Ok(Some(values))
    }
}

/// The parts of an AND, to any depth.
pub fn conjuncts(filter: Option<Expr>) -> Vec<Expr> {
    let mut parts = Vec::new();
    let mut pending: Vec<Expr> = filter.into_iter().collect();
    while let Some(expr) = pending.pop() {
        match expr {
            Expr::And(operands) => pending.extend(operands.into_iter().rev()),
            other => parts.push(other),
        }
    }
    parts
}

/// Whether a value of type `other` is encoded in a key as the column's values are.
pub fn has_same_key_encoding(column: &Type, other: &Type) -> bool {
    let text = |ty: &Type| matches!(ty, Type::Text | Type::Varchar(_) | Type::Name);
    let float = |ty: &Type| matches!(ty, Type::Float4 | Type::Float8);
    column.same_base(other)
        || (column.is_integer() && other.is_integer())
        || (text(column) && text(other))
        || (float(column) && float(other))
}

/// Whether a cast of a key of type `ty` keeps its encoding. A `cidr` is compared as an `inet`.
pub(crate) fn keeps_encoding(cast: &Cast, ty: &Type) -> bool {
    *ty == Extended::Cidr.ty() && cast.to == Extended::Inet.ty()
}

/// Whether `operand` is `key`, whose type is `ty`, or a cast of it that keeps its encoding.
pub(crate) fn is_key_operand(operand: &Expr, key: &Expr, ty: &Type) -> bool {
    same(operand, key) || matches!(operand, Expr::Cast(cast) if keeps_encoding(&cast.0, ty) && same(&cast.1, key))
}

/// Whether comparing `operand` with a value of type `other` is a comparison of `key`, whose type is `ty`, in key order.
fn compares_key(operand: &Expr, key: &Expr, ty: &Type, other: &Type) -> bool {
    match operand {
        Expr::Cast(cast) if keeps_encoding(&cast.0, ty) => same(&cast.1, key),
        _ => same(operand, key) && has_same_key_encoding(ty, other),
    }
}

/// Whether a value is the same for all rows of a statement.
pub(crate) fn is_row_independent(value: &Expr) -> bool {
    !value.uses_columns() && !value.is_volatile() && !value.must_await()
}

/// The comparison `column op value` in `part`, whichever side the column is on.
pub(crate) fn key_bound(part: &Expr, key: &Expr, ty: &Type) -> Option<(BinaryOp, Expr)> {
    let Expr::Binary(binary) = part else { return None };
    let (function, left, right) = &**binary;
    if compares_key(left, key, ty, &function.right) && is_row_independent(right) {
        return function.op.is_comparison().then(|| (function.op, right.clone()));
    }
    if compares_key(right, key, ty, &function.left) && is_row_independent(left) {
        return Some((function.op.commuted()?, left.clone()));
    }
    None
}

/// The operand of `expr` if that is its sort key in the named collation, or else `expr` itself for byte order.
pub(crate) fn ordered_operand<'e>(expr: &'e Expr, order: &KeyOrder) -> Option<&'e Expr> {
    match (expr, order.name()) {
        (_, None) => Some(expr),
        (Expr::Function(function, arguments), Some(name)) if function.name == COLLATION_KEY => match &arguments[..] {
            [operand, Expr::Constant(Value::Text(collation))] if **collation == *name => Some(operand),
            _ => None,
        },
        _ => None,
    }
}

/// As [`key_bound`], for a key that is stored in `order`. Only equality is the same in all collations.
pub(crate) fn ordered_bound(part: &Expr, key: &Expr, ty: &Type, order: &KeyOrder) -> Option<(BinaryOp, Expr)> {
    if order.collation.is_none() {
        return key_bound(part, key, ty);
    }
    let Expr::Binary(binary) = part else { return None };
    let is_key = |side: &&Expr| ordered_operand(side, order).is_some_and(|operand| same(operand, key));
    let Some(sort_key) = [&binary.1, &binary.2].into_iter().find(is_key) else {
        return Some((BinaryOp::Equal, equal_to(part, key, ty)?));
    };
    let (op, other) = key_bound(part, sort_key, ty)?;
    let value = ordered_operand(&other, order).cloned();
    Some((op, value.unwrap_or_else(|| Expr::Function(Box::new(value_of_collation_key(ty)), vec![other]))))
}

pub(crate) fn equal_to(part: &Expr, key: &Expr, ty: &Type) -> Option<Expr> {
    match key_bound(part, key, ty)? {
        (BinaryOp::Equal, value) => Some(value),
        _ => None,
    }
}

/// `column IN (values)` or `column = ANY (array)`.
pub(crate) fn one_of(part: &Expr, key: &Expr, ty: &Type) -> Option<KeyValues> {
    match part {
        Expr::In { operand, list, negated: false } if same(operand, key) => {
            let usable = |comparison: &Comparison| {
                let is_in_key_order = match &comparison.cast {
                    Some(cast) => keeps_encoding(cast, ty),
                    None => has_same_key_encoding(ty, &comparison.op.right),
                };
                is_in_key_order && is_row_independent(&comparison.value) && comparison.op.op == BinaryOp::Equal
            };
            list.iter()
                .all(usable)
                .then(|| KeyValues::List(list.iter().map(|comparison| comparison.value.clone()).collect()))
        }
        Expr::Quantified(any) if !any.all && !any.negated && any.op.op == BinaryOp::Equal => {
            let usable = compares_key(&any.operand, key, ty, &any.op.right) && is_row_independent(&any.array);
            usable.then(|| KeyValues::Array(any.array.clone()))
        }
        _ => None,
    }
}

/// AND of what is left.
pub(crate) fn conjunction(mut parts: Vec<Expr>) -> Option<Expr> {
    match parts.len() {
        0 => None,
        1 => parts.pop(),
        _ => Some(Expr::And(parts)),
    }
}

/// Whether two expressions are the same, to the last constant.
pub(crate) fn same(a: &Expr, b: &Expr) -> bool {
    // Only used while planning; the debug form names everything that matters.
    match (a, b) {
        (Expr::Column(a), Expr::Column(b)) => a == b,
        _ => std::mem::discriminant(a) == std::mem::discriminant(b) && format!("{a:?}") == format!("{b:?}"),
    }
}

/// An untyped NULL.
pub(crate) fn null() -> Expr {
    Expr::Constant(Value::Null)
}
