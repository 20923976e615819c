//! Three-valued logic and the other forms that the binder evaluates itself. `None` is NULL.

use std::cmp::Ordering;

use crate::context::EvalContext;
use crate::error::Error;
use crate::functions::{BinaryFn, BinaryOp};
use crate::value::{Array, Value};

/// An array with at least this many elements is searched through a hash set.
const HASH_LOOKUP_MIN: usize = 16;

/// `a AND b`
#[inline]
pub fn and(a: Option<bool>, b: Option<bool>) -> Option<bool> {
    match (a, b) {
        (Some(false), _) | (_, Some(false)) => Some(false),
        (Some(true), Some(true)) => Some(true),
        _ => None,
    }
}

/// `a OR b`
#[inline]
pub fn or(a: Option<bool>, b: Option<bool>) -> Option<bool> {
    match (a, b) {
        (Some(true), _) | (_, Some(true)) => Some(true),
        (Some(false), Some(false)) => Some(false),
        _ => None,
    }
}

/// `NOT a`
#[inline]
pub fn not(a: Option<bool>) -> Option<bool> {
    a.map(|a| !a)
}

/// `a IS NOT DISTINCT FROM b`; both of one type.
pub fn not_distinct(a: &Value, b: &Value) -> bool {
    a == b
}

/// GREATEST of values of one type. NULLs are ignored, and the result is NULL if no other value remains.
pub fn greatest<'a>(values: impl IntoIterator<Item = &'a Value>) -> Value {
    min_max(values, Ordering::Greater)
}

/// LEAST of values of one type. NULLs are ignored, and the result is NULL if no other value remains.
pub fn least<'a>(values: impl IntoIterator<Item = &'a Value>) -> Value {
    min_max(values, Ordering::Less)
}

fn min_max<'a>(values: impl IntoIterator<Item = &'a Value>, wanted: Ordering) -> Value {
    let mut best: Option<&Value> = None;
    for value in values.into_iter().filter(|value| !value.is_null()) {
        if best.is_none_or(|best| value.cmp(best) == wanted) {
            best = Some(value);
        }
    }
    best.cloned().unwrap_or(Value::Null)
}

/// The result of `IN (SELECT ...)`, or a list in a parameter, may be long, and is searched once for each row.
fn is_searched_by_hash(op: &BinaryFn, array: &Array) -> bool {
    let hashes_alike = op.left.same_base(&op.right) || (op.left.is_integer() && op.right.is_integer());
    hashes_alike && array.values().len() >= HASH_LOOKUP_MIN
}

/// `left op ANY (array)`: true if the comparison is true for some element, otherwise NULL if it is unknown for some.
///
/// # Errors
/// The operator's own errors.
pub fn any(context: &dyn EvalContext, op: &BinaryFn, left: &Value, array: &Array) -> Result<Option<bool>, Error> {
    if op.op == BinaryOp::Equal && is_searched_by_hash(op, array) {
        return Ok(array.has(left));
    }
    let mut result = Some(false);
    for element in array.values() {
        result = or(result, op.call(context, left, element)?.as_bool()?);
        if result == Some(true) {
            break;
        }
    }
    Ok(result)
}

/// `left op ALL (array)`: false if the comparison is false for some element, otherwise NULL if it is unknown for some.
///
/// # Errors
/// The operator's own errors.
pub fn all(context: &dyn EvalContext, op: &BinaryFn, left: &Value, array: &Array) -> Result<Option<bool>, Error> {
    if op.op == BinaryOp::NotEqual && is_searched_by_hash(op, array) {
        return Ok(not(array.has(left)));
    }
    let mut result = Some(true);
    for element in array.values() {
        result = and(result, op.call(context, left, element)?.as_bool()?);
        if result == Some(false) {
            break;
        }
    }
    Ok(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_valued_tables() {
        let (t, f, n) = (Some(true), Some(false), None);
        let table = [(t, t, t, t), (t, f, f, t), (t, n, n, t), (f, f, f, f), (f, n, f, n), (n, n, n, n)];
        for (a, b, conjunction, disjunction) in table {
            assert_eq!((and(a, b), and(b, a)), (conjunction, conjunction), "{a:?} {b:?}");
            assert_eq!((or(a, b), or(b, a)), (disjunction, disjunction), "{a:?} {b:?}");
        }
        assert_eq!((not(t), not(f), not(n)), (f, t, n));
    }

    #[test]
    fn a_long_list_of_other_integers_is_searched_by_hash() {
        use crate::types::Type;
        let equal = super::super::resolve_binary(BinaryOp::Equal, &Type::Int64, &Type::Int32).unwrap();
        let op = BinaryFn { eval: |_, _, _| Err(Error::internal("the elements were compared one by one")), ..equal };
        let list = Array::new(Type::Int32, (0..1000).map(Value::Int32).collect());
        let found = |value| any(&crate::context::testing::test_context(), &op, &Value::Int64(value), &list);
        assert_eq!([found(999), found(1 << 32)], [Ok(Some(true)), Ok(Some(false))]);
        let op = BinaryFn { op: BinaryOp::NotEqual, ..op };
        let differs = |value: Value| all(&crate::context::testing::test_context(), &op, &value, &list);
        let results = [Value::Int64(999), Value::Int64(-1), Value::Null].map(differs);
        assert_eq!(results, [Ok(Some(false)), Ok(Some(true)), Ok(None)]);
    }

    #[test]
    fn greatest_and_least_ignore_nulls() {
        let values = [Value::Null, Value::Int32(3), Value::Int32(-1), Value::Null];
        assert_eq!(greatest(&values), Value::Int32(3));
        assert_eq!(least(&values), Value::Int32(-1));
        assert_eq!(least(&[Value::Null]), Value::Null);
    }
}
