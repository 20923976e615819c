//! Functions that return a changed copy of a document. Unchanged parts of `jsonb` are copied without decoding.

use std::collections::HashSet;

use super::item::{parse_index, position};
use super::{invalid, root, wrong_dimensions};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::json::{Builder, Json, Kind, Node};
use crate::value::Value;

type Result<T> = std::result::Result<T, Error>;
type Context<'a> = &'a dyn EvalContext;

/// A container with the entries that `write` produces.
fn container(kind: Kind, write: impl FnOnce(&mut Builder) -> Result<()>) -> Result<Value> {
    let document = Builder::build(|out| {
        out.open(kind)?;
        write(out)?;
        out.close()
    });
    document.map(Value::of)
}

/// The elements of an array that may have only one dimension.
pub(super) fn list(array: &Value) -> Result<&[Value]> {
    let array = array.as_array()?;
    if array.dimensions().len() > 1 { Err(wrong_dimensions()) } else { Ok(array.values()) }
}

/// `||`
pub(super) fn concat(_: Context<'_>, left: &Value, right: &Value) -> Result<Value> {
    let operands = [root(left)?, root(right)?];
    if operands.iter().all(|node| node.kind() == Kind::Object) {
        return container(Kind::Object, |out| {
            operands.into_iter().flat_map(Node::members).try_for_each(|(key, value)| out.member(key, value))
        });
    }
    container(Kind::Array, |out| {
        operands.into_iter().try_for_each(|node| match node.kind() {
            Kind::Array => node.elements().try_for_each(|element| out.node(element)),
            _ => out.node(node),
        })
    })
}

/// The outermost value of a document that must be an array or an object.
fn container_root<'a>(document: &'a Value, problem: &str) -> Result<Node<'a>> {
    Some(root(document)?).filter(|node| !node.kind().is_scalar()).ok_or_else(|| invalid(problem))
}

/// `-` with keys: removes members, or string elements.
pub(super) fn delete_keys(document: &Value, keys: &[Value]) -> Result<Value> {
    let node = container_root(document, "cannot delete from scalar")?;
    let keys: HashSet<&str> = keys.iter().filter_map(Value::as_str).collect();
    container(node.kind(), |out| {
        node.members().filter(|(key, _)| !keys.contains(key)).try_for_each(|(key, value)| out.member(key, value))?;
        let mut kept = node.elements().filter(|element| element.as_str().is_none_or(|text| !keys.contains(text)));
        kept.try_for_each(|element| out.node(element))
    })
}

/// `-` with an index.
pub(super) fn delete_element(_: Context<'_>, document: &Value, index: &Value) -> Result<Value> {
    let node = container_root(document, "cannot delete from scalar")?;
    if node.kind() == Kind::Object {
        return Err(invalid("cannot delete from object using integer index"));
    }
    let deleted = index.as_i64().and_then(|index| position(index, node.count()));
    container(Kind::Array, |out| {
        node.elements().enumerate().filter(|(n, _)| Some(*n) != deleted).try_for_each(|(_, element)| out.node(element))
    })
}

pub(super) fn strip_json_nulls(_: Context<'_>, a: &[Value]) -> Result<Value> {
    a[0].admit_copy()?;
    Json::generated(a[0].datum::<Json>()?.root().without_nulls()?).map(Value::of)
}

pub(super) fn strip_jsonb_nulls(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Builder::build(|out| write_without_nulls(root(&a[0])?, out)).map(Value::of)
}

fn write_without_nulls(node: Node<'_>, out: &mut Builder) -> Result<()> {
    if node.kind().is_scalar() {
        return out.node(node);
    }
    out.open(node.kind())?;
    for element in node.elements() {
        write_without_nulls(element, out)?;
    }
    for (key, value) in node.members().filter(|(_, value)| value.kind() != Kind::Null) {
        out.key(key)?;
        write_without_nulls(value, out)?;
    }
    out.close()
}

/// The change at the end of a path.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Delete,
    /// Changes only a value that exists.
    Replace,
    /// Also adds the last element of the path.
    Set,
    InsertBefore,
    InsertAfter,
    /// Also creates missing containers, and pads arrays with nulls.
    Assign,
}

struct Edit<'a> {
    action: Action,
    path: &'a [Value],
    value: Node<'a>,
}

impl Edit<'_> {
    fn apply(&self, document: &Value) -> Result<Value> {
        let node = match self.action {
            Action::Assign => root(document)?,
            Action::Delete => container_root(document, "cannot delete path in scalar")?,
            _ => container_root(document, "cannot set path in scalar")?,
        };
        if self.path.is_empty() || (node.count() == 0 && matches!(self.action, Action::Delete | Action::Replace)) {
            return Ok(document.clone());
        }
        Builder::build(|out| self.write(node, 0, out)).map(Value::of)
    }

    fn step(&self, level: usize) -> Result<&str> {
        self.path[level].as_str().ok_or_else(|| {
            Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, format!("path element at position {} is null", level + 1))
        })
    }

    fn is_last(&self, level: usize) -> bool {
        level + 1 == self.path.len()
    }

    /// Whether a missing entry at this level is added.
    fn creates(&self, level: usize) -> bool {
        match self.action {
            Action::Delete | Action::Replace => false,
            Action::Set | Action::InsertBefore | Action::InsertAfter => self.is_last(level),
            Action::Assign => true,
        }
    }

    /// Writes `node` with the path applied from `level` on.
    fn write(&self, node: Node<'_>, level: usize, out: &mut Builder) -> Result<()> {
        let step = self.step(level)?;
        match node.kind() {
            Kind::Object => self.write_object(node, step, level, out),
            Kind::Array => self.write_array(node, step, level, out),
            _ if self.action == Action::Assign => Err(existing_key(self.action)),
            _ => out.node(node),
        }
    }

    fn write_object(&self, node: Node<'_>, step: &str, level: usize, out: &mut Builder) -> Result<()> {
        out.open(Kind::Object)?;
        for (key, value) in node.members() {
            match self.action {
                _ if key != step => out.member(key, value),
                _ if !self.is_last(level) => out.key(key).and_then(|()| self.write(value, level + 1, out)),
                Action::Delete => Ok(()),
                Action::InsertBefore | Action::InsertAfter => Err(existing_key(self.action)),
                Action::Replace | Action::Set | Action::Assign => out.member(key, self.value),
            }?;
        }
        if self.creates(level) && node.field(step).is_none() {
            out.key(step)?;
            self.write_new(level + 1, out)?;
        }
        out.close()
    }

    /// The position that a path element selects in an array; `None` if it is before the first.
    fn target(&self, step: &str, level: usize, count: usize) -> Result<Option<usize>> {
        let element = || format!("path element at position {}", level + 1);
        let Some(index) = parse_index(step) else {
            let message = format!("{} is not an integer: \"{step}\"", element());
            return Err(Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message));
        };
        match position(index, count) {
            None if self.action == Action::Assign => Err(invalid(format!("{} is out of range: {index}", element()))),
            target => Ok(target),
        }
    }

    fn write_array(&self, node: Node<'_>, step: &str, level: usize, out: &mut Builder) -> Result<()> {
        let target = self.target(step, level, node.count())?;
        out.open(Kind::Array)?;
        if target.is_none() && self.creates(level) {
            out.node(self.value)?;
        }
        for (n, element) in node.elements().enumerate() {
            match self.action {
                _ if Some(n) != target => out.node(element),
                _ if !self.is_last(level) => self.write(element, level + 1, out),
                Action::Delete => Ok(()),
                Action::InsertBefore => out.node(self.value).and_then(|()| out.node(element)),
                Action::InsertAfter => out.node(element).and_then(|()| out.node(self.value)),
                Action::Replace | Action::Set | Action::Assign => out.node(self.value),
            }?;
        }
        if let Some(gap) = target.and_then(|target| target.checked_sub(node.count()))
            && self.creates(level)
        {
            out.nulls(if self.action == Action::Assign { gap } else { 0 })?;
            self.write_new(level + 1, out)?;
        }
        out.close()
    }

    /// Writes the value inside new containers for the path from `level` on.
    fn write_new(&self, level: usize, out: &mut Builder) -> Result<()> {
        for level in level..self.path.len() {
            let step = self.step(level)?;
            match parse_index(step) {
                Some(index) => out.open(Kind::Array).and_then(|()| out.nulls(index.max(0) as usize)),
                None => out.open(Kind::Object).and_then(|()| out.key(step)),
            }?;
        }
        out.node(self.value)?;
        (level..self.path.len()).try_for_each(|_| out.close())
    }
}

#[cold]
fn existing_key(action: Action) -> Error {
    let error = invalid("cannot replace existing key");
    match action {
        Action::Assign => error.with_detail("The path assumes key is a composite object, but it is a scalar value."),
        _ => error.with_hint("Try using the function jsonb_set to replace key value."),
    }
}

/// `#-`
pub(super) fn delete_path(_: Context<'_>, document: &Value, path: &Value) -> Result<Value> {
    Edit { action: Action::Delete, path: list(path)?, value: Node::NULL }.apply(document)
}

pub(super) fn set(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let action = if a[3].is_true()? { Action::Set } else { Action::Replace };
    let value = if a[2].is_null() { Node::NULL } else { root(&a[2])? };
    Edit { action, path: list(&a[1])?, value }.apply(&a[0])
}

pub(super) fn set_lax(context: Context<'_>, a: &[Value]) -> Result<Value> {
    if a[0].is_null() || a[1].is_null() || a[3].is_null() {
        return Ok(Value::Null);
    }
    match a[4].as_str() {
        Some(treatment) if treatment == "use_json_null" || !a[2].is_null() => set(context, a),
        Some("delete_key") => delete_path(context, &a[0], &a[1]),
        Some("return_target") => Ok(a[0].clone()),
        Some("raise_exception") => Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "JSON value must not be null")
            .with_detail("Exception was raised because null_value_treatment is \"raise_exception\".")
            .with_hint("Choose another null_value_treatment, or do not pass NULL.")),
        _ => Err(invalid(
            r#"null_value_treatment must be "delete_key", "return_target", "use_json_null", or "raise_exception""#,
        )),
    }
}

pub(super) fn insert(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let action = if a[3].is_true()? { Action::InsertAfter } else { Action::InsertBefore };
    Edit { action, path: list(&a[1])?, value: root(&a[2])? }.apply(&a[0])
}

/// `SET document[path] = value`. The caller replaces a NULL document or value.
pub(super) fn assign(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let path = list(&a[1])?;
    if path.iter().any(Value::is_null) {
        return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "jsonb subscript in assignment must not be null"));
    }
    Edit { action: Action::Assign, path, value: root(&a[2])? }.apply(&a[0])
}
