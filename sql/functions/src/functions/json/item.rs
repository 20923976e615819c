//! One view of the values in `json` and `jsonb` documents.

use std::borrow::Cow;

use crate::cancel::check_interrupt;
use crate::error::Error;
use crate::extended::json::{Fragment, Json, Jsonb, Kind, Node};
use crate::value::Value;

/// A value within a document of either type.
#[derive(Clone, Copy)]
pub(super) enum Item<'a> {
    Text(Fragment<'a>),
    Binary(Node<'a>),
}

/// The array index that a path element stands for.
pub(super) fn parse_index(text: &str) -> Option<i64> {
    text.trim_ascii_start().parse::<i32>().ok().map(i64::from)
}

/// The position of an index, which counts from the end if it is negative.
pub(super) fn position(index: i64, count: usize) -> Option<usize> {
    usize::try_from(if index < 0 { index + count as i64 } else { index }).ok()
}

impl<'a> Item<'a> {
    /// The outermost value, for functions that decode no strings.
    pub fn unchecked(value: &'a Value) -> Result<Item<'a>, Error> {
        match value {
            Value::Datum(datum) if datum.ty() == crate::types::Type::JSON => {
                Ok(Item::Text(value.datum::<Json>()?.root()))
            }
            _ => Ok(Item::Binary(value.datum::<Jsonb>()?.root())),
        }
    }

    /// The outermost value. As in PostgreSQL, an escape that cannot be decoded is an error wherever it is.
    pub fn of(value: &'a Value) -> Result<Item<'a>, Error> {
        let item = Item::unchecked(value)?;
        if let Item::Text(fragment) = item {
            fragment.check_escapes()?;
        }
        Ok(item)
    }

    pub fn kind(self) -> Kind {
        match self {
            Item::Text(fragment) => fragment.kind(),
            Item::Binary(node) => node.kind(),
        }
    }

    /// Visits the members of an object, or the elements of an array with empty keys.
    pub fn for_each(self, mut visit: impl FnMut(&str, Item<'a>) -> Result<(), Error>) -> Result<(), Error> {
        match self {
            Item::Text(fragment) => fragment.for_each(|key, value| visit(&key, Item::Text(value))),
            Item::Binary(node) => {
                let mut entries = node.members().chain(node.elements().map(|element| ("", element))).enumerate();
                entries.try_for_each(|(n, (key, value))| {
                    if n % 1024 == 1023 {
                        check_interrupt()?;
                    }
                    visit(key, Item::Binary(value))
                })
            }
        }
    }

    /// Visits the members with this key. Only `json` can have several.
    pub fn for_each_field(self, key: &str, mut visit: impl FnMut(Item<'a>)) -> Result<(), Error> {
        match self {
            Item::Binary(node) => node.field(key).map(Item::Binary).into_iter().for_each(visit),
            Item::Text(_) if self.kind() != Kind::Object => {}
            Item::Text(_) => self.for_each(|found, value| {
                if found == key {
                    visit(value);
                }
                Ok(())
            })?,
        }
        Ok(())
    }

    /// The number of elements or members.
    pub fn count(self) -> Result<usize, Error> {
        if let Item::Binary(node) = self {
            return Ok(node.count());
        }
        let mut count = 0;
        self.for_each(|_, _| {
            count += 1;
            Ok(())
        })?;
        Ok(count)
    }

    /// An element of an array.
    pub fn element(self, index: i64) -> Result<Option<Item<'a>>, Error> {
        if self.kind() != Kind::Array {
            return Ok(None);
        }
        let Some(wanted) = position(index, if index < 0 { self.count()? } else { 0 }) else { return Ok(None) };
        if let Item::Binary(node) = self {
            return Ok(node.element(wanted).map(Item::Binary));
        }
        let (mut found, mut seen) = (None, 0);
        self.for_each(|_, element| {
            found = found.or((seen == wanted).then_some(element));
            seen += 1;
            Ok(())
        })?;
        Ok(found)
    }

    /// A value of the document's type.
    pub fn to_value(self) -> Value {
        match self {
            Item::Text(fragment) => fragment.into(),
            Item::Binary(node) => node.into(),
        }
    }

    /// The characters of a string, or the JSON text of any other value.
    pub fn unquoted(self) -> Result<Cow<'a, str>, Error> {
        match self {
            Item::Text(fragment) => fragment.unquoted(),
            Item::Binary(node) => Ok(node.as_str().or(node.as_number()).map_or_else(|| self.json_text(), Cow::from)),
        }
    }

    pub fn json_text(self) -> Cow<'a, str> {
        match self {
            Item::Text(fragment) => fragment.as_str().into(),
            Item::Binary(node) => node.to_string().into(),
        }
    }

    /// A value of type `text`, where JSON's null is NULL.
    pub fn to_text(self) -> Result<Value, Error> {
        Ok(if self.kind() == Kind::Null { Value::Null } else { Value::text(self.unquoted()?) })
    }
}
