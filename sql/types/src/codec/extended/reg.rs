//! The OID alias types that carry a name, and the vector types of the catalog.

use std::cmp::Ordering;
use std::fmt::Write as _;
use std::hash::{Hash, Hasher};

use bytes::{BufMut, BytesMut};

use super::{Codec, Codecs, Encoding};
use crate::error::{Error, SqlState};
use crate::format::input::exactly;
use crate::format::{FormatSettings, decode_binary, encode_binary, encode_text, parse_value, utf8};
use crate::types::{Extended, Type};
use crate::value::{Array, Datum, Dimension, Value};

pub(super) const CODECS: Codecs = &[
    (&[Extended::Regproc, Extended::Regprocedure, Extended::Regnamespace, Extended::Regrole], Codec::of::<NamedOid>()),
    (&[Extended::Regoper, Extended::Regoperator, Extended::Regdictionary], Codec::of::<NamedOid>()),
    (&[Extended::Int2Vector, Extended::OidVector], Codec::of::<Vector>()),
];

fn kind_of(ty: &Type) -> Result<Extended, Error> {
    ty.extended().ok_or_else(|| Error::internal(format!("{ty} is not an extended type")))
}

/// A `regproc`, `regprocedure`, `regnamespace` or `regrole`.
///
/// The cast that makes the value looks up the name, so printing needs no catalog. No table can store these types,
/// because the name could become stale.
#[derive(Clone, Debug)]
pub struct NamedOid {
    /// The type.
    pub kind: Extended,
    /// The OID. Only this is compared.
    pub oid: u32,
    /// The object's name, or an empty string if it is not known.
    pub name: String,
}

impl PartialEq for NamedOid {
    fn eq(&self, other: &Self) -> bool {
        self.oid == other.oid
    }
}

impl Eq for NamedOid {}

impl PartialOrd for NamedOid {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for NamedOid {
    fn cmp(&self, other: &Self) -> Ordering {
        self.oid.cmp(&other.oid)
    }
}

impl Hash for NamedOid {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.oid.hash(state);
    }
}

impl Datum for NamedOid {
    fn ty(&self) -> Type {
        self.kind.ty()
    }
}

impl Encoding for NamedOid {
    fn parse(text: &str, ty: &Type, _: &FormatSettings) -> Result<Self, Error> {
        let oid = text.trim().parse().map_err(|_| {
            Error::unsupported(format_args!("a name as input for type {ty} here"), "Pass it as text, and cast it.")
        })?;
        Ok(NamedOid { kind: kind_of(ty)?, oid, name: String::new() })
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        match (&self.name[..], self.oid) {
            ("", 0) if !matches!(self.kind, Extended::Regoper | Extended::Regoperator) => out.put_u8(b'-'),
            ("", oid) => write!(out, "{oid}").expect("a growing buffer takes any text"),
            (name, _) => out.put_slice(name.as_bytes()),
        }
    }

    fn receive(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Ok(NamedOid { kind: kind_of(ty)?, oid: u32::from_be_bytes(exactly(bytes, ty)?), name: String::new() })
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.put_u32(self.oid);
        Ok(())
    }

    fn load(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        let (oid, name) = bytes.split_at(bytes.len().min(4));
        Ok(NamedOid { name: utf8(name)?.to_owned(), ..Self::receive(oid, ty)? })
    }

    fn store(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        out.put_u32(self.oid);
        out.put_slice(self.name.as_bytes());
        Ok(())
    }

    fn read_key(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Self::receive(bytes, ty)
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        out.put_u32(self.oid);
        Ok(())
    }
}

/// An `int2vector` or `oidvector`: an array without NULLs that starts at subscript 0, and prints as `1 2 3`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Vector {
    kind: Extended,
    values: Vec<Value>,
}

impl Vector {
    /// A vector of values of [`Extended::vector_element`].
    pub fn new(kind: Extended, values: impl IntoIterator<Item = Value>) -> Vector {
        Vector { kind, values: values.into_iter().collect() }
    }

    /// The array with the same elements and subscripts.
    ///
    /// # Errors
    /// 54000 for more elements than an array can have.
    pub fn to_array(&self) -> Result<Value, Error> {
        let dimension = Dimension { lower: 0, length: self.values.len() as u32 };
        Ok(Array::with_dimensions(element_of(self.kind), self.values.clone(), vec![dimension])?.into())
    }
}

fn element_of(kind: Extended) -> Type {
    kind.vector_element().unwrap_or(Type::Oid)
}

impl Datum for Vector {
    fn ty(&self) -> Type {
        self.kind.ty()
    }

    fn memory(&self) -> usize {
        size_of_val(&self.values[..])
    }
}

impl Encoding for Vector {
    fn parse(text: &str, ty: &Type, settings: &FormatSettings) -> Result<Self, Error> {
        let kind = kind_of(ty)?;
        let values = text.split_ascii_whitespace().map(|item| parse_value(item, &element_of(kind), settings));
        Ok(Vector { kind, values: values.collect::<Result<_, _>>()? })
    }

    fn write_text(&self, settings: &FormatSettings, out: &mut BytesMut) {
        for (n, value) in self.values.iter().enumerate() {
            out.put_bytes(b' ', usize::from(n > 0));
            encode_text(value, &Type::Unknown, settings, out);
        }
    }

    fn receive(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        let kind = kind_of(ty)?;
        let array = decode_binary(bytes, &element_of(kind).array())?;
        let array = array.as_array()?;
        if array.dimensions().len() > 1 || array.values().iter().any(Value::is_null) {
            return Err(Error::new(SqlState::INVALID_BINARY_REPRESENTATION, format!("invalid {ty} data")));
        }
        Ok(Vector { kind, values: array.values().to_vec() })
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        encode_binary(&self.to_array()?, &element_of(self.kind).array(), out)
    }

    fn read_key(mut bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        let mut vector = Vector::new(kind_of(ty)?, []);
        while !bytes.is_empty() {
            vector.values.push(crate::key::decode_value(&mut bytes, &element_of(vector.kind))?);
        }
        Ok(vector)
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        self.values.iter().try_for_each(|value| crate::key::encode_value(value, out))
    }
}
