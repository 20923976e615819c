//! `json`, `jsonb` and `jsonpath`.
//!
//! A [`Json`] is validated text, kept as written. A [`Jsonb`] is a binary document that a [`Node`] reads in place.
//! No value of either type is nested deeper than [`MAX_DEPTH`], so code may recurse over one.

mod builder;
mod node;
mod number;
mod order;
pub mod path;
mod scanner;
mod text;

use std::fmt;

use bytes::{BufMut, BytesMut};

pub use builder::Builder;
pub use node::Node;
pub use text::{Fragment, Quoted};

use super::{Codec, Codecs, Encoding};
use crate::error::{Error, SqlState};
use crate::format::{FormatSettings, utf8};
use crate::types::{Extended, Type};
use crate::value::{Datum, Value};

pub(super) const CODECS: Codecs = &[
    (&[Extended::Json], Codec::of::<Json>()),
    (&[Extended::Jsonb], Codec::of::<Jsonb>()),
    (&[Extended::JsonPath], Codec::of::<path::JsonPath>()),
];

/// The most levels of arrays and objects in a document.
pub const MAX_DEPTH: usize = 1000;

/// The first byte of `jsonb` and `jsonpath` in PostgreSQL's binary format.
const WIRE_VERSION: u8 = 1;

/// The first byte of a stored `jsonb`.
const STORAGE_VERSION: u8 = 1;

/// The error for a document that exceeds [`MAX_DEPTH`].
#[cold]
pub fn too_deep() -> Error {
    Error::new(SqlState::STATEMENT_TOO_COMPLEX, "JSON value is nested too deeply")
        .with_detail(format!("Arrays and objects can be nested up to {MAX_DEPTH} levels."))
        .with_hint("Flatten the document, or store it as text.")
}

/// The text after the version byte of the binary format.
fn versioned_text<'a>(bytes: &'a [u8], ty: &Type) -> Result<&'a str, Error> {
    match bytes {
        [WIRE_VERSION, text @ ..] => utf8(text),
        _ => Err(Error::new(SqlState::INVALID_BINARY_REPRESENTATION, format!("unsupported {ty} version number"))),
    }
}

/// The type of a JSON value, in the order in which `jsonb` sorts them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// `null`
    Null,
    /// A string
    String,
    /// A number
    Number,
    /// `true` or `false`
    Bool,
    /// An array
    Array,
    /// An object
    Object,
}

impl Kind {
    /// The name that `json_typeof` returns.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Null => "null",
            Kind::String => "string",
            Kind::Number => "number",
            Kind::Bool => "boolean",
            Kind::Array => "array",
            Kind::Object => "object",
        }
    }

    /// Whether it is neither an array nor an object.
    pub fn is_scalar(self) -> bool {
        self < Kind::Array
    }
}

/// A `json` value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Json(Box<str>);

impl Json {
    /// Validates a text.
    ///
    /// # Errors
    /// 22P02 for invalid syntax, 54001 beyond [`MAX_DEPTH`].
    pub fn new(text: &str) -> Result<Json, Error> {
        scanner::scan(text, |_, _| Ok(()))?;
        Ok(Json(text.into()))
    }

    /// Takes a text whose syntax is known to be valid.
    ///
    /// # Errors
    /// 54001 beyond [`MAX_DEPTH`].
    pub fn generated(text: String) -> Result<Json, Error> {
        if text.bytes().filter(|byte| matches!(byte, b'[' | b'{')).count() > MAX_DEPTH {
            scanner::scan(&text, |_, _| Ok(()))?;
        }
        Ok(Json(text.into()))
    }

    /// The text as it was written.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The outermost value.
    pub fn root(&self) -> Fragment<'_> {
        Fragment(self.0.trim_ascii())
    }
}

impl From<Fragment<'_>> for Value {
    fn from(fragment: Fragment<'_>) -> Value {
        Value::of(Json(fragment.0.into()))
    }
}

impl Datum for Json {
    fn ty(&self) -> Type {
        Type::JSON
    }

    fn memory(&self) -> usize {
        size_of::<Json>() + self.0.len()
    }
}

impl Encoding for Json {
    fn parse(text: &str, _: &Type, _: &FormatSettings) -> Result<Self, Error> {
        Json::new(text)
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        out.put_slice(self.0.as_bytes());
    }

    fn receive(bytes: &[u8], _: &Type) -> Result<Self, Error> {
        Json::new(utf8(bytes)?)
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.put_slice(self.0.as_bytes());
        Ok(())
    }

    fn load(bytes: &[u8], _: &Type) -> Result<Self, Error> {
        Ok(Json(utf8(bytes)?.into()))
    }

    fn store(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        out.put_slice(self.0.as_bytes());
        Ok(())
    }

    fn read_key(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Self::load(bytes, ty)
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        self.store(out)
    }
}

/// A `jsonb` value. See [`node`] for the format, and [`order`] for comparisons.
#[derive(Clone)]
pub struct Jsonb(Box<[u8]>);

impl Jsonb {
    /// Parses JSON text.
    ///
    /// # Errors
    /// 22P02 for invalid syntax, 22P05 for `\u0000`, 22003 for a number outside the range of `numeric`, and the errors
    /// of [`Builder`].
    pub fn new(text: &str) -> Result<Jsonb, Error> {
        Builder::build(|builder| builder.text(text))
    }

    /// The outermost value.
    pub fn root(&self) -> Node<'_> {
        Node(&self.0)
    }
}

impl From<Node<'_>> for Jsonb {
    fn from(node: Node<'_>) -> Jsonb {
        Jsonb(node.0.into())
    }
}

impl From<Node<'_>> for Value {
    fn from(node: Node<'_>) -> Value {
        Value::of(Jsonb::from(node))
    }
}

impl fmt::Debug for Jsonb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Jsonb({})", self.root())
    }
}

impl Datum for Jsonb {
    fn ty(&self) -> Type {
        Type::JSONB
    }

    fn memory(&self) -> usize {
        size_of::<Jsonb>() + self.0.len()
    }
}

impl Encoding for Jsonb {
    fn parse(text: &str, _: &Type, _: &FormatSettings) -> Result<Self, Error> {
        Jsonb::new(text)
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        self.root().write(out).expect("a growing buffer takes any text");
    }

    fn receive(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Jsonb::new(versioned_text(bytes, ty)?)
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.put_u8(WIRE_VERSION);
        self.write_text(&FormatSettings::default(), out);
        Ok(())
    }

    fn load(bytes: &[u8], _: &Type) -> Result<Self, Error> {
        match bytes {
            [STORAGE_VERSION, document @ ..] if Node(document).has_valid_trailer() => Ok(Jsonb(document.into())),
            _ => Err(Error::corrupted("a stored jsonb value is damaged")),
        }
    }

    fn store(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        out.put_u8(STORAGE_VERSION);
        out.put_slice(&self.0);
        Ok(())
    }

    fn read_key(bytes: &[u8], _: &Type) -> Result<Self, Error> {
        order::read_key(bytes)
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        order::write_key(self.root(), out);
        Ok(())
    }
}
