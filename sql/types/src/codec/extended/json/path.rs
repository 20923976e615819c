//! `jsonpath`: the syntax tree of a SQL/JSON path, and its canonical text.
//!
//! The canonical text is also the on-disk format, so it must parse back to the same tree. The parser limits the height
//! of the tree to [`MAX_HEIGHT`], so code may recurse over it.

mod lexer;
mod parser;
mod print;

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};

use bytes::{BufMut, BytesMut};

use super::{Encoding, Jsonb, WIRE_VERSION, versioned_text};
use crate::error::Error;
use crate::format::FormatSettings;
use crate::types::{Extended, Type};
use crate::value::Datum;

/// The most operators and accessors that can be nested or chained.
pub const MAX_HEIGHT: usize = 100;

/// The level `last` in `.**{…}`.
pub const LAST_LEVEL: u32 = u32::MAX;

/// A `jsonpath` value.
pub struct JsonPath {
    /// Whether the mode is `strict`, and not `lax`.
    pub is_strict: bool,
    /// The expression or predicate.
    pub expr: Expr,
    text: String,
}

/// An expression, which gives a sequence of items.
pub enum Expr {
    /// `$`
    Root,
    /// `@`
    Current,
    /// `last`
    Last,
    /// `$name`
    Variable(String),
    /// A scalar
    Literal(Jsonb),
    /// An expression that is not itself a chain, and the accessors after it
    Chain(Box<Expr>, Vec<Step>),
    /// Unary `+`
    Plus(Box<Expr>),
    /// Unary `-`
    Minus(Box<Expr>),
    /// A binary operator
    Arithmetic(Arithmetic, Box<[Expr; 2]>),
    /// A predicate as `true`, `false` or `null`
    Predicate(Box<Predicate>),
}

/// A condition, which is true, false or unknown.
pub enum Predicate {
    /// `&&`
    And(Box<[Predicate; 2]>),
    /// `||`
    Or(Box<[Predicate; 2]>),
    /// `!`
    Not(Box<Predicate>),
    /// `is unknown`
    IsUnknown(Box<Predicate>),
    /// `exists`
    Exists(Expr),
    /// A comparison
    Compare(Comparison, [Expr; 2]),
    /// `starts with`
    StartsWith([Expr; 2]),
    /// `like_regex`, with its pattern, and its flags as a subsequence of `ismxq`
    LikeRegex(Expr, String, String),
}

/// An accessor, filter or method.
pub enum Step {
    /// `.key`
    Key(String),
    /// `.*`
    AnyKey,
    /// `[*]`
    AnyElement,
    /// `[a, b to c]`
    Subscripts(Vec<(Expr, Option<Expr>)>),
    /// `.**{first to last}`
    Descendants(u32, u32),
    /// `? (…)`
    Filter(Predicate),
    /// A method without arguments
    Method(Method),
    /// `.decimal(precision)` or `.decimal(precision, scale)`
    Decimal(i32, Option<i32>),
    /// `.datetime()`, with its template
    DateTime(Option<String>),
}

macro_rules! symbols {
    ($(#[$doc:meta] $name:ident { $($variant:ident $text:literal),* })*) => {$(
        #[$doc]
        #[derive(Clone, Copy, PartialEq, Eq)]
        pub enum $name {
            $(#[doc = concat!("`", $text, "`")] $variant,)*
        }

        impl $name {
            /// Its text in a path.
            pub fn symbol(self) -> &'static str {
                match self {
                    $($name::$variant => $text,)*
                }
            }

            fn from_symbol(symbol: &str) -> Option<$name> {
                [$($name::$variant),*].into_iter().find(|found| found.symbol().eq_ignore_ascii_case(symbol))
            }
        }
    )*};
}

symbols! {
    /// An arithmetic operator.
    Arithmetic { Add "+", Subtract "-", Multiply "*", Divide "/", Modulo "%" }
    /// A comparison operator.
    Comparison { Equal "==", NotEqual "!=", Less "<", LessEqual "<=", Greater ">", GreaterEqual ">=" }
    /// An item method.
    Method {
        Type "type", Size "size", Double "double", Abs "abs", Floor "floor", Ceiling "ceiling", KeyValue "keyvalue",
        Boolean "boolean", String "string", Integer "integer", Bigint "bigint", Number "number", Decimal "decimal"
    }
}

/// The precedence of operators, lowest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Precedence {
    None,
    Or,
    And,
    Comparison,
    Sum,
    Product,
    Sign,
    Primary,
}

impl Arithmetic {
    fn precedence(self) -> Precedence {
        if matches!(self, Arithmetic::Add | Arithmetic::Subtract) { Precedence::Sum } else { Precedence::Product }
    }
}

impl fmt::Debug for JsonPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JsonPath({})", self.text)
    }
}

impl PartialEq for JsonPath {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for JsonPath {}

impl PartialOrd for JsonPath {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for JsonPath {
    fn cmp(&self, other: &Self) -> Ordering {
        self.text.cmp(&other.text)
    }
}

impl Hash for JsonPath {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.text.hash(state);
    }
}

impl Datum for JsonPath {
    fn ty(&self) -> Type {
        Extended::JsonPath.ty()
    }

    fn feature_level(&self) -> u32 {
        // The canonical text has one spelling of each call. A string that contains one errs on the safe side.
        let newer = [".boolean(", ".string(", ".integer(", ".bigint(", ".number(", ".decimal("];
        if newer.iter().any(|call| self.text.contains(call)) { 4 } else { self.ty().feature_level() }
    }

    fn memory(&self) -> usize {
        // An estimate: the tree has a node for every few characters.
        size_of::<JsonPath>() + 16 * self.text.len()
    }
}

impl Encoding for JsonPath {
    fn parse(text: &str, _: &Type, _: &FormatSettings) -> Result<Self, Error> {
        let (is_strict, expr) = parser::parse(text)?;
        Ok(JsonPath { text: print::path(is_strict, &expr), is_strict, expr })
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        out.put_slice(self.text.as_bytes());
    }

    fn receive(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Self::parse(versioned_text(bytes, ty)?, ty, &FormatSettings::default())
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.put_u8(WIRE_VERSION);
        out.put_slice(self.text.as_bytes());
        Ok(())
    }

    fn read_key(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Self::receive(bytes, ty)
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        self.store(out)
    }
}
