//! The functions and operators of the extension `ltree`.

use super::registry::definition::{Definition, function, of_extension, operator};
use super::strings::{int, text};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::ltree::{LabelPath, PathPattern, WordPattern};
use crate::value::Value;

/// A test of a path against another value.
type Test = fn(&Value, &Value) -> Result<bool, Error>;

pub(super) const DEFINITIONS: &[Definition] = &of_extension(
    "ltree",
    [
        operator("=(ltree, ltree) -> bool", |_, a, b| Ok(Value::Bool(a == b))),
        operator("@>(ltree, ltree) -> bool", |_, a, b| any(is_ancestor, a, b)),
        operator("<@(ltree, ltree) -> bool", |_, a, b| any(is_descendant, a, b)),
        operator("@>(ltree[], ltree) -> bool", |_, a, b| any(is_ancestor, a, b)),
        operator("<@(ltree[], ltree) -> bool", |_, a, b| any(is_descendant, a, b)),
        operator("@>(ltree, ltree[]) -> bool", |_, a, b| any(is_ancestor, a, b)),
        operator("<@(ltree, ltree[]) -> bool", |_, a, b| any(is_descendant, a, b)),
        operator("~(ltree, lquery) -> bool", |_, a, b| any(matches_path, a, b)),
        operator("~(lquery, ltree) -> bool", |_, a, b| any(matches_path, b, a)),
        operator("~(ltree[], lquery) -> bool", |_, a, b| any(matches_path, a, b)),
        operator("~(lquery, ltree[]) -> bool", |_, a, b| any(matches_path, b, a)),
        operator("?(ltree, lquery[]) -> bool", |_, a, b| any(matches_path, a, b)),
        operator("?(lquery[], ltree) -> bool", |_, a, b| any(matches_path, b, a)),
        operator("?(ltree[], lquery[]) -> bool", |_, a, b| any(matches_path, a, b)),
        operator("?(lquery[], ltree[]) -> bool", |_, a, b| any(matches_path, b, a)),
        operator("@(ltree, ltxtquery) -> bool", |_, a, b| any(matches_words, a, b)),
        operator("@(ltxtquery, ltree) -> bool", |_, a, b| any(matches_words, b, a)),
        operator("@(ltree[], ltxtquery) -> bool", |_, a, b| any(matches_words, a, b)),
        operator("@(ltxtquery, ltree[]) -> bool", |_, a, b| any(matches_words, b, a)),
        operator("?@>(ltree[], ltree) -> ltree", |_, a, b| first(is_ancestor, a, b)),
        operator("?<@(ltree[], ltree) -> ltree", |_, a, b| first(is_descendant, a, b)),
        operator("?~(ltree[], lquery) -> ltree", |_, a, b| first(matches_path, a, b)),
        operator("?@(ltree[], ltxtquery) -> ltree", |_, a, b| first(matches_words, a, b)),
        operator("||(ltree, ltree) -> ltree", |_, a, b| concatenate(a, b)),
        operator("||(ltree, text) -> ltree", |_, a, b| concatenate(a, &from_text(b)?)),
        operator("||(text, ltree) -> ltree", |_, a, b| concatenate(&from_text(a)?, b)),
        function("text2ltree(text) -> ltree", |_, a| from_text(&a[0])),
        function("ltree2text(ltree) -> text", |_, a| Ok(Value::text(path(&a[0])?.as_str()))),
        function("nlevel(ltree) -> int4", |_, a| Ok(Value::Int32(path(&a[0])?.labels().count() as i32))),
        function("subltree(ltree, int4, int4) -> ltree", |_, a| slice(&labels(&a[0])?, int(&a[1])?, int(&a[2])?)),
        function("subpath(ltree, int4) -> ltree", subpath),
        function("subpath(ltree, int4, int4) -> ltree", subpath),
        function("index(ltree, ltree) -> int4", index),
        function("index(ltree, ltree, int4) -> int4", index),
        function("lca(ltree[]) -> ltree", |_, a| common_ancestor(items(&a[0])?)),
        function("lca(ltree, variadic ltree[]) -> ltree", |_, a| common_ancestor(a)),
    ],
);

fn path(value: &Value) -> Result<&LabelPath, Error> {
    value.datum()
}

fn labels(value: &Value) -> Result<Vec<&str>, Error> {
    Ok(path(value)?.labels().collect())
}

fn from_text(value: &Value) -> Result<Value, Error> {
    LabelPath::new(text(value)?).map(Value::of)
}

/// The elements of an array, or the value itself.
fn items(value: &Value) -> Result<&[Value], Error> {
    let Value::Array(array) = value else { return Ok(std::slice::from_ref(value)) };
    if array.dimensions().len() > 1 {
        return Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "array must be one-dimensional"));
    }
    if array.values().iter().any(Value::is_null) {
        return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "array must not contain nulls"));
    }
    Ok(array.values())
}

fn is_ancestor(a: &Value, b: &Value) -> Result<bool, Error> {
    Ok(path(a)?.contains(path(b)?))
}

fn is_descendant(a: &Value, b: &Value) -> Result<bool, Error> {
    is_ancestor(b, a)
}

fn matches_path(value: &Value, pattern: &Value) -> Result<bool, Error> {
    pattern.datum::<PathPattern>()?.matches(path(value)?)
}

fn matches_words(value: &Value, pattern: &Value) -> Result<bool, Error> {
    Ok(pattern.datum::<WordPattern>()?.matches(path(value)?))
}

/// The first of the paths that passes the test against any of the others, or NULL.
fn first(test: Test, paths: &Value, others: &Value) -> Result<Value, Error> {
    let others = items(others)?;
    for path in items(paths)? {
        for other in others {
            if test(path, other)? {
                return Ok(path.clone());
            }
        }
    }
    Ok(Value::Null)
}

fn any(test: Test, paths: &Value, others: &Value) -> Result<Value, Error> {
    Ok(Value::Bool(!first(test, paths, others)?.is_null()))
}

fn concatenate(a: &Value, b: &Value) -> Result<Value, Error> {
    LabelPath::of_labels(&[labels(a)?, labels(b)?].concat()).map(Value::of)
}

fn slice(labels: &[&str], start: i64, end: i64) -> Result<Value, Error> {
    let count = labels.len() as i64;
    if !(0..count).contains(&start) || end < start {
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "invalid positions"));
    }
    LabelPath::of_labels(&labels[start as usize..end.min(count) as usize]).map(Value::of)
}

fn subpath(_: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let labels = labels(&a[0])?;
    let count = labels.len() as i64;
    let from_end = |position: i64| if position < 0 { position + count } else { position };
    // PostgreSQL wraps the start around twice.
    let start = from_end(from_end(int(&a[1])?));
    let end = match a.get(2).map(int).transpose()? {
        None => count,
        Some(length @ ..0) => count + length,
        Some(length) => start + length,
    };
    slice(&labels, start, end)
}

fn index(_: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let (all, wanted) = (labels(&a[0])?, labels(&a[1])?);
    let start = match a.get(2).map_or(Ok(0), int)? {
        from_end @ ..0 => (all.len() as i64 + from_end).max(0),
        start => start,
    };
    let found = (start as usize..all.len()).find(|at| !wanted.is_empty() && all[*at..].starts_with(&wanted));
    Ok(Value::Int32(found.map_or(-1, |at| at as i32)))
}

/// The longest path that is a proper ancestor of all.
fn common_ancestor(paths: &[Value]) -> Result<Value, Error> {
    let mut common: Option<Vec<&str>> = None;
    for value in paths {
        let mut parent = labels(value)?;
        if parent.pop().is_none() {
            return Ok(Value::Null);
        }
        if let Some(earlier) = common {
            parent.truncate(parent.iter().zip(earlier).take_while(|(own, other)| **own == *other).count());
        }
        common = Some(parent);
    }
    common.map_or(Ok(Value::Null), |labels| LabelPath::of_labels(&labels).map(Value::of))
}
