//! Containment and existence in `jsonb`.

use std::collections::HashSet;

use super::{root, text};
use crate::cancel::check_interrupt;
use crate::context::EvalContext;
use crate::error::Error;
use crate::extended::json::{Kind, Node};
use crate::value::Value;

type Result<T> = std::result::Result<T, Error>;
type Context<'a> = &'a dyn EvalContext;

/// For more lookups than this, an array's elements are hashed instead of scanned.
const MAX_SCANS: usize = 16;

/// `@>`
pub(super) fn contains(_: Context<'_>, outer: &Value, inner: &Value) -> Result<Value> {
    let (outer, inner) = (root(outer)?, root(inner)?);
    // Only at the top level does an array contain a bare scalar.
    if outer.kind() == Kind::Array && inner.kind().is_scalar() {
        return Ok(outer.elements().any(|element| element == inner).into());
    }
    includes(outer, inner).map(Value::Bool)
}

/// `<@`
pub(super) fn contained(context: Context<'_>, inner: &Value, outer: &Value) -> Result<Value> {
    contains(context, outer, inner)
}

fn includes(outer: Node<'_>, inner: Node<'_>) -> Result<bool> {
    match (outer.kind(), inner.kind()) {
        (Kind::Object, Kind::Object) => includes_members(outer, inner),
        (Kind::Array, Kind::Array) => includes_elements(outer, inner),
        _ => Ok(outer == inner),
    }
}

fn includes_members(outer: Node<'_>, inner: Node<'_>) -> Result<bool> {
    for (key, wanted) in inner.members() {
        let Some(found) = outer.field(key) else { return Ok(false) };
        if !includes(found, wanted)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn includes_elements(outer: Node<'_>, inner: Node<'_>) -> Result<bool> {
    let scalars = hashed(inner.count(), outer, |element| element.kind().is_scalar().then_some(element))?;
    'wanted: for wanted in inner.elements() {
        if let Some(scalars) = &scalars
            && wanted.kind().is_scalar()
        {
            if scalars.contains(&wanted) {
                continue;
            }
            return Ok(false);
        }
        check_interrupt()?;
        for found in outer.elements() {
            if includes(found, wanted)? {
                continue 'wanted;
            }
        }
        return Ok(false);
    }
    Ok(true)
}

/// The set of the selected elements of an array, if there are enough lookups to pay for it.
fn hashed<'a, T: Eq + std::hash::Hash>(
    lookups: usize,
    array: Node<'a>,
    select: impl FnMut(Node<'a>) -> Option<T>,
) -> Result<Option<HashSet<T>>> {
    if lookups <= MAX_SCANS || array.kind() != Kind::Array {
        return Ok(None);
    }
    quorate_budget::admit(3 * size_of::<T>() * array.count())?;
    Ok(Some(array.elements().filter_map(select).collect()))
}

fn has_key(node: Node<'_>, key: &str) -> bool {
    match node.kind() {
        Kind::Object => node.field(key).is_some(),
        Kind::Array => node.elements().any(|element| element.as_str() == Some(key)),
        _ => node.as_str() == Some(key),
    }
}

/// `?`
pub(super) fn exists(_: Context<'_>, document: &Value, key: &Value) -> Result<Value> {
    Ok(has_key(root(document)?, text(key)?).into())
}

/// Whether each key exists. NULLs are skipped.
fn lookups<'a>(document: &'a Value, keys: &'a Value) -> Result<impl Iterator<Item = bool>> {
    let (node, keys) = (root(document)?, keys.as_array()?.values());
    let strings = hashed(keys.len(), node, Node::as_str)?;
    let exists = move |key: &str| strings.as_ref().map_or_else(|| has_key(node, key), |strings| strings.contains(key));
    Ok(keys.iter().filter_map(Value::as_str).map(exists))
}

/// `?|`
pub(super) fn exists_any(_: Context<'_>, document: &Value, keys: &Value) -> Result<Value> {
    Ok(lookups(document, keys)?.any(|exists| exists).into())
}

/// `?&`
pub(super) fn exists_all(_: Context<'_>, document: &Value, keys: &Value) -> Result<Value> {
    Ok(lookups(document, keys)?.all(|exists| exists).into())
}
