//! The functions and operators of the extension `intarray`. Its `&&`, `@>` and `<@` are those of all arrays.

use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::functions::registry::definition::{Definition, function, of_extension, operator};
use crate::functions::strings::{int, text};
use crate::types::Type;
use crate::value::{Array, Value};

type Result<T> = std::result::Result<T, Error>;

pub(in crate::functions) const DEFINITIONS: &[Definition] = &of_extension(
    "intarray",
    [
        function("icount(int4[]) -> int4", |_, a| Ok(Value::Int32(a[0].as_array()?.values().len() as i32))),
        function("sort(int4[]) -> int4[]", |_, a| sorted(&a[0], false)),
        function("sort(int4[], text) -> int4[]", sort_in_direction),
        function("sort_asc(int4[]) -> int4[]", |_, a| sorted(&a[0], false)),
        function("sort_desc(int4[]) -> int4[]", |_, a| sorted(&a[0], true)),
        function("uniq(int4[]) -> int4[]", |_, a| changed(&a[0], Vec::dedup)),
        function("idx(int4[], int4) -> int4", |_, a| position(&a[0], &a[1])),
        function("subarray(int4[], int4) -> int4[]", subarray),
        function("subarray(int4[], int4, int4) -> int4[]", subarray),
        function("intset(int4) -> int4[]", |_, a| changed(&a[0], |_| ())),
        operator("#(int4[], int4) -> int4", |_, a, b| position(a, b)),
        operator("+(int4[], int4) -> int4[]", |_, a, b| append(a, b)),
        operator("+(int4[], int4[]) -> int4[]", |_, a, b| append(a, b)),
        operator("-(int4[], int4) -> int4[]", |_, a, b| changed(a, |all| all.retain(|it| it != b))),
        operator("-(int4[], int4[]) -> int4[]", |_, a, b| filtered_set(a, b, false)),
        operator("&(int4[], int4[]) -> int4[]", |_, a, b| filtered_set(a, b, true)),
        operator("|(int4[], int4) -> int4[]", |_, a, b| changed(&append(a, b)?, make_set)),
        operator("|(int4[], int4[]) -> int4[]", |_, a, b| changed(&append(a, b)?, make_set)),
    ],
);

/// The elements of an array, or an integer alone.
fn elements(value: &Value) -> Result<&[Value]> {
    let all = if let Value::Array(array) = value { array.values() } else { std::slice::from_ref(value) };
    if all.iter().any(Value::is_null) {
        return Err(Error::new(SqlState::new("22004"), "array must not contain nulls"));
    }
    Ok(all)
}

fn changed(value: &Value, change: impl FnOnce(&mut Vec<Value>)) -> Result<Value> {
    let mut all = elements(value)?.to_vec();
    change(&mut all);
    Ok(Value::Array(Array::new(Type::Int32, all).into()))
}

fn make_set(all: &mut Vec<Value>) {
    all.sort_unstable();
    all.dedup();
}

fn sorted(value: &Value, is_descending: bool) -> Result<Value> {
    changed(value, |all| all.sort_unstable_by(|a, b| if is_descending { b.cmp(a) } else { a.cmp(b) }))
}

fn sort_in_direction(_: &dyn EvalContext, a: &[Value]) -> Result<Value> {
    match &text(&a[1])?.to_ascii_lowercase()[..] {
        "asc" => sorted(&a[0], false),
        "desc" => sorted(&a[0], true),
        _ => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "second parameter must be \"ASC\" or \"DESC\"")),
    }
}

/// From 1; 0 if the array lacks the element.
fn position(array: &Value, element: &Value) -> Result<Value> {
    Ok(Value::Int32(elements(array)?.iter().position(|it| it == element).map_or(0, |at| at as i32 + 1)))
}

fn append(a: &Value, b: &Value) -> Result<Value> {
    let more = elements(b)?;
    Array::admit(elements(a)?.len() + more.len())?;
    changed(a, |all| all.extend_from_slice(more))
}

/// The distinct elements of `a` that are in `b`, or those that are not, in order.
fn filtered_set(a: &Value, b: &Value, is_in_both: bool) -> Result<Value> {
    let mut others = elements(b)?.to_vec();
    make_set(&mut others);
    changed(a, |all| {
        make_set(all);
        all.retain(|it| others.binary_search(it).is_ok() == is_in_both);
    })
}

/// A negative start counts from the end, and a negative length leaves out as many elements at the end.
fn subarray(_: &dyn EvalContext, a: &[Value]) -> Result<Value> {
    let count = elements(&a[0])?.len() as i64;
    let start = match int(&a[1])? {
        start @ 1.. => start - 1,
        0 => 0,
        from_end => count + from_end,
    };
    let end = match a.get(2).map_or(Ok(0), int)? {
        length @ 1.. => start + length,
        omitted => count + omitted,
    };
    changed(&a[0], |all| {
        all.truncate(end.clamp(0, count) as usize);
        all.drain(..(start.max(0) as usize).min(all.len()));
    })
}
