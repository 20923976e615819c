//! The types of the extension `vector`, with pgvector's text and binary formats: `vector`, `halfvec` and `sparsevec`.
//!
//! Every element is finite, and a value has at least one dimension. The on-disk format is the binary format. Values
//! compare element by element, and then by their number of dimensions.

mod sparse;

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use bytes::{Buf as _, BufMut as _, BytesMut};
use half::f16;

pub use sparse::SparseVector;

use super::{Codec, Codecs, Encoding};
use crate::error::{Error, SqlState};
use crate::format::input::invalid;
use crate::format::{FormatSettings, write_float4};
use crate::types::{Extended, Type};
use crate::value::{Datum, Value};

pub(super) const CODECS: Codecs = &[
    (&[Extended::Vector, Extended::HalfVec], Codec::of::<DenseVector>()),
    (&[Extended::SparseVec], Codec::of::<SparseVector>()),
];

fn data_error(message: String) -> Error {
    Error::new(SqlState::DATA_EXCEPTION, message)
}

fn out_of_range(text: impl std::fmt::Display, kind: Extended) -> Error {
    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, format!("\"{text}\" is out of range for type {}", kind.name()))
}

fn malformed(text: &str, kind: Extended) -> Error {
    let message = format!("invalid input syntax for type {}: \"{text}\"", kind.name());
    let hint = if kind == Extended::SparseVec { "Write {1:1.5,3:2}/5." } else { "Write [1.5,0,2]." };
    Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message).with_hint(hint)
}

fn check_dimensions(count: usize, kind: Extended) -> Result<(), Error> {
    let (name, max) = (kind.name(), kind.max_dimensions().unwrap_or(0));
    if count == 0 {
        return Err(data_error(format!("{name} must have at least 1 dimension")));
    }
    if count > max as usize {
        let message = format!("{name} cannot have more than {max} dimensions");
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(())
}

fn check_finite(elements: &[f32], kind: Extended) -> Result<(), Error> {
    // Without an early exit, the loop is vectorized.
    if elements.iter().fold(true, |all, element| all & element.is_finite()) {
        return Ok(());
    }
    let problem = if elements.iter().any(|element| element.is_nan()) { "NaN" } else { "infinite value" };
    Err(data_error(format!("{problem} not allowed in {}", kind.name())))
}

fn check_modifier(dimensions: usize, expected: u32) -> Result<Option<Value>, Error> {
    match dimensions == expected as usize {
        true => Ok(None),
        false => Err(data_error(format!("expected {expected} dimensions, not {dimensions}"))),
    }
}

/// One element of the literal `whole`.
fn parse_element(text: &str, whole: &str, kind: Extended) -> Result<f32, Error> {
    let text = text.trim_ascii();
    let element: f32 = text.parse().map_err(|_| malformed(whole, kind))?;
    if element.is_infinite() && text.contains(|character: char| character.is_ascii_digit()) {
        return Err(out_of_range(text, kind));
    }
    Ok(element)
}

fn write_element(element: f32, out: &mut BytesMut) {
    write_float4(element, 1, out).expect("a buffer grows");
}

/// A number that orders as the element does, and is the same for both zeros.
fn key_of(element: f32) -> u32 {
    let bits = (element + 0.0).to_bits();
    if element < 0.0 { !bits } else { bits | 1 << 31 }
}

fn element_of_key(key: u32) -> f32 {
    f32::from_bits(if key >> 31 == 0 { !key } else { key & !(1 << 31) })
}

/// A `vector` or a `halfvec`.
#[derive(Clone, Debug)]
pub struct DenseVector {
    kind: Extended,
    /// The elements of a `halfvec` are exact in 16 bits.
    elements: Vec<f32>,
}

impl DenseVector {
    /// A value of type `kind`. A `halfvec` rounds its elements.
    ///
    /// # Errors
    /// 22000 without elements or for one that is not finite, 54000 for too many, 22003 for too large a one.
    pub fn new(kind: Extended, mut elements: Vec<f32>) -> Result<DenseVector, Error> {
        check_dimensions(elements.len(), kind)?;
        check_finite(&elements, kind)?;
        if kind == Extended::HalfVec {
            for element in &mut elements {
                let rounded = Some(f16::from_f32(*element)).filter(|rounded| rounded.is_finite());
                *element = rounded.ok_or_else(|| out_of_range(*element, kind))?.to_f32();
            }
        }
        Ok(DenseVector { kind, elements })
    }

    /// `Vector` or `HalfVec`.
    pub fn kind(&self) -> Extended {
        self.kind
    }

    /// Its elements.
    pub fn elements(&self) -> &[f32] {
        &self.elements
    }

    fn keys(&self) -> impl Iterator<Item = u32> {
        self.elements.iter().copied().map(key_of)
    }
}

fn kind_of(ty: &Type) -> Extended {
    ty.extended().unwrap_or(Extended::Vector)
}

impl PartialEq for DenseVector {
    fn eq(&self, other: &Self) -> bool {
        self.elements == other.elements
    }
}

impl Eq for DenseVector {}

impl PartialOrd for DenseVector {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for DenseVector {
    fn cmp(&self, other: &Self) -> Ordering {
        self.keys().cmp(other.keys())
    }
}

impl Hash for DenseVector {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.keys().for_each(|key| state.write_u32(key));
    }
}

impl Datum for DenseVector {
    fn ty(&self) -> Type {
        self.kind.ty()
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + size_of_val(&self.elements[..])
    }

    fn fit(&self, modifier: u32, _: bool) -> Result<Option<Value>, Error> {
        check_modifier(self.elements.len(), modifier)
    }
}

impl Encoding for DenseVector {
    fn parse(text: &str, ty: &Type, _: &FormatSettings) -> Result<Self, Error> {
        let kind = kind_of(ty);
        let list = text.trim_ascii().strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let list = list.ok_or_else(|| malformed(text, kind))?.trim_ascii();
        check_dimensions(if list.is_empty() { 0 } else { list.split(',').count() }, kind)?;
        DenseVector::new(kind, list.split(',').map(|part| parse_element(part, text, kind)).collect::<Result<_, _>>()?)
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        for (at, element) in self.elements.iter().enumerate() {
            out.put_u8(if at == 0 { b'[' } else { b',' });
            write_element(*element, out);
        }
        out.put_u8(b']');
    }

    fn receive(mut bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        let kind = kind_of(ty);
        let width = if kind == Extended::HalfVec { 2 } else { 4 };
        match (bytes.try_get_u16(), bytes.try_get_u16()) {
            (Ok(count), Ok(0)) if bytes.len() == usize::from(count) * width => check_dimensions(count.into(), kind)?,
            _ => return Err(invalid(format!("incorrect binary data format for type {}", kind.name()))),
        }
        let elements: Vec<f32> = match kind {
            Extended::HalfVec => bytes.as_chunks().0.iter().map(|it| f16::from_be_bytes(*it).to_f32()).collect(),
            _ => bytes.as_chunks().0.iter().map(|it| f32::from_be_bytes(*it)).collect(),
        };
        check_finite(&elements, kind).map(|()| DenseVector { kind, elements })
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.reserve(4 + size_of_val(&self.elements[..]));
        out.put_u16(self.elements.len() as u16);
        out.put_u16(0);
        if self.kind == Extended::HalfVec {
            self.elements.iter().for_each(|element| out.put_u16(f16::from_f32(*element).to_bits()));
        } else {
            out.put_slice(Vec::from_iter(self.elements.iter().map(|element| element.to_be_bytes())).as_flattened());
        }
        Ok(())
    }

    fn read_key(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        let elements = bytes.as_chunks().0.iter().map(|key| element_of_key(u32::from_be_bytes(*key)));
        DenseVector::new(kind_of(ty), elements.collect())
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        out.extend(self.keys().flat_map(u32::to_be_bytes));
        Ok(())
    }
}
