//! Reading fields, elements and paths of JSON documents.

use super::item::{Item, parse_index};
use super::{admit_text, invalid, root, text};
use crate::cancel::check_interrupt;
use crate::context::EvalContext;
use crate::error::Error;
use crate::extended::json::{Kind, Node, Quoted};
use crate::format::parse_value;
use crate::functions::FunctionSig;
use crate::functions::scalar_casts::cast_scalar;
use crate::types::Type;
use crate::value::Value;

type Result<T> = std::result::Result<T, Error>;
type Context<'a> = &'a dyn EvalContext;

fn find_child<'a>(document: &'a Value, selector: &Value) -> Result<Option<Item<'a>>> {
    let item = Item::of(document)?;
    match (item, selector.as_i64()) {
        // PostgreSQL stores a scalar as an array of one element, and this operator shows it.
        (Item::Binary(node), Some(0 | -1)) if node.kind().is_scalar() => Ok(Some(item)),
        (_, Some(index)) => item.element(index),
        (_, None) => {
            let mut last = None;
            item.for_each_field(text(selector)?, |found| last = Some(found))?;
            Ok(last)
        }
    }
}

/// `->`
pub(super) fn child(_: Context<'_>, document: &Value, selector: &Value) -> Result<Value> {
    Ok(find_child(document, selector)?.map_or(Value::Null, Item::to_value))
}

/// `->>`
pub(super) fn child_text(_: Context<'_>, document: &Value, selector: &Value) -> Result<Value> {
    find_child(document, selector)?.map_or(Ok(Value::Null), Item::to_text)
}

/// The last value at a path. Duplicate keys in `json` can lead to several.
fn find_path<'a>(document: &'a Value, path: &[Value]) -> Result<Option<Item<'a>>> {
    let (mut items, mut next) = (vec![Item::of(document)?], Vec::new());
    for step in path {
        let Some(step) = step.as_str() else { return Ok(None) };
        check_interrupt()?;
        for item in items.drain(..) {
            match parse_index(step) {
                Some(index) if item.kind() == Kind::Array => next.extend(item.element(index)?),
                _ => item.for_each_field(step, |found| next.push(found))?,
            }
        }
        std::mem::swap(&mut items, &mut next);
    }
    Ok(items.pop())
}

/// `#>`
pub(super) fn path(document: &Value, path: &[Value]) -> Result<Value> {
    Ok(find_path(document, path)?.map_or(Value::Null, Item::to_value))
}

/// `#>>`
pub(super) fn path_text(document: &Value, path: &[Value]) -> Result<Value> {
    find_path(document, path)?.map_or(Ok(Value::Null), Item::to_text)
}

pub(super) fn extract(_: Context<'_>, a: &[Value]) -> Result<Value> {
    path(&a[0], &a[1..])
}

pub(super) fn extract_text(_: Context<'_>, a: &[Value]) -> Result<Value> {
    path_text(&a[0], &a[1..])
}

pub(super) fn type_name(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(Item::unchecked(&a[0])?.kind().name().into())
}

pub(super) fn array_length(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let item = Item::unchecked(&a[0])?;
    match item.kind() {
        Kind::Array => Ok(Value::Int32(item.count()? as i32)),
        Kind::Object => Err(invalid("cannot get array length of a non-array")),
        _ => Err(invalid("cannot get array length of a scalar")),
    }
}

/// The error for a function that got the wrong kind of value.
#[cold]
pub(super) fn wrong_kind(function: &str, found: Kind) -> Error {
    let found = match found {
        Kind::Array => "an array",
        Kind::Object => "an object",
        _ => "a scalar",
    };
    invalid(format!("cannot call {function} on {found}"))
}

/// A set with one row for each entry of a container of the `wanted` kind.
pub(super) fn expand<'a>(
    function: &FunctionSig,
    document: &'a Value,
    wanted: Kind,
    mut row: impl FnMut(&str, Item<'a>) -> Result<Value>,
) -> Result<Value> {
    let item = Item::of(document)?;
    if item.kind() != wanted {
        return Err(wrong_kind(&function.name, item.kind()));
    }
    let mut rows = Vec::new();
    item.for_each(|key, value| {
        if rows.len() == rows.capacity() {
            quorate_budget::admit(2 * size_of_val(&rows[..]))?;
        }
        quorate_budget::check()?;
        rows.push(row(key, value)?);
        Ok(())
    })?;
    Ok(function.set(rows))
}

fn column(item: Item<'_>, ty: Option<&Type>) -> Result<Value> {
    if ty == Some(&Type::Text) { item.to_text() } else { Ok(item.to_value()) }
}

pub(super) fn keys(_: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    expand(function, &a[0], Kind::Object, |key, _| Ok(key.into()))
}

pub(super) fn each(_: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    let row = function.result.element().unwrap_or(&function.result);
    let ty = row.fields().and_then(|fields| fields.last()).map(|field| &field.ty);
    expand(function, &a[0], Kind::Object, |key, value| {
        Ok(Value::record(row.clone(), vec![key.into(), column(value, ty)?]))
    })
}

pub(super) fn elements(_: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    expand(function, &a[0], Kind::Array, |_, element| column(element, function.result.element()))
}

/// The casts from `jsonb` to booleans and numbers.
pub(super) fn to_scalar(context: Context<'_>, value: &Value, to: &Type) -> Result<Value> {
    const NUMERIC: Type = Type::Numeric(None);
    let node = root(value)?;
    match (to, node.as_bool(), node.as_number()) {
        (Type::Bool, Some(truth), _) => Ok(truth.into()),
        (_, _, Some(number)) if to.is_integer() => parse_value(number, to, context.format())
            .or_else(|_| cast_scalar(context, parse_value(number, &NUMERIC, context.format())?, &NUMERIC, to)),
        (_, _, Some(number)) if *to != Type::Bool => parse_value(number, to, context.format()),
        _ => {
            let found = if node.kind() == Kind::Number { "numeric" } else { node.kind().name() };
            Err(invalid(format!("cannot cast jsonb {found} to type {}", to.plain_name())))
        }
    }
}

pub(super) fn pretty(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let mut out = String::new();
    write_indented(root(&a[0])?, 0, &mut out)?;
    Ok(out.into())
}

fn write_indented(node: Node<'_>, level: usize, out: &mut String) -> Result<()> {
    let (open, close) = match node.kind() {
        Kind::Array => ('[', ']'),
        Kind::Object => ('{', '}'),
        _ => return node.write(out).map_err(|_| Error::internal("a jsonb value cannot be printed")),
    };
    out.push(open);
    for element in node.elements() {
        begin_line(level + 1, out)?;
        write_indented(element, level + 1, out)?;
        out.push(',');
    }
    for (key, value) in node.members() {
        begin_line(level + 1, out)?;
        Quoted(key).append_to(out);
        out.push_str(": ");
        write_indented(value, level + 1, out)?;
        out.push(',');
    }
    out.truncate(out.len() - usize::from(node.count() > 0));
    begin_line(level, out)?;
    out.push(close);
    Ok(())
}

fn begin_line(level: usize, out: &mut String) -> Result<()> {
    admit_text(out.len())?;
    out.push('\n');
    out.extend(std::iter::repeat_n("    ", level));
    Ok(())
}
