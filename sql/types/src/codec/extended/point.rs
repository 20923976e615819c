//! Values of `point`. SQL can neither sort nor index them.

use bytes::{Buf, BufMut, BytesMut};

use super::{Codec, Codecs, Encoding};
use crate::error::{Error, SqlState};
use crate::format::input::exactly;
use crate::format::{FormatSettings, parse_value, to_text};
use crate::types::{Extended, Type};
use crate::value::{Datum, Value};

pub(super) const CODECS: Codecs = &[(&[Extended::Point], Codec::of::<Point>())];

/// A point in the plane. It holds the bits of its coordinates, so that points which print differently are unequal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Point([u64; 2]);

impl Point {
    /// The point with these coordinates.
    pub fn new(x: f64, y: f64) -> Point {
        Point([x, y].map(f64::to_bits))
    }

    /// `x` and `y`.
    pub fn coordinates(self) -> [f64; 2] {
        self.0.map(f64::from_bits)
    }
}

impl Datum for Point {
    fn ty(&self) -> Type {
        Extended::Point.ty()
    }
}

impl Encoding for Point {
    fn parse(text: &str, _: &Type, settings: &FormatSettings) -> Result<Self, Error> {
        let invalid = || {
            Error::new(
                SqlState::INVALID_TEXT_REPRESENTATION,
                format!("invalid input syntax for type point: \"{text}\""),
            )
        };
        let coordinate = |text| match parse_value(text, &Type::Float8, settings) {
            Ok(Value::Float8(number)) => Ok(number),
            Err(error) if error.code != SqlState::INVALID_TEXT_REPRESENTATION => Err(error),
            _ => Err(invalid()),
        };
        let trimmed = text.trim_ascii();
        let pair = trimmed.strip_prefix('(').map_or(Some(trimmed), |rest| rest.strip_suffix(')'));
        let (x, y) = pair.and_then(|pair| pair.split_once(',')).ok_or_else(invalid)?;
        Ok(Point::new(coordinate(x)?, coordinate(y)?))
    }

    fn write_text(&self, settings: &FormatSettings, out: &mut BytesMut) {
        let [x, y] = self.coordinates().map(|number| to_text(&Value::Float8(number), settings));
        out.put_slice(format!("({x},{y})").as_bytes());
    }

    fn receive(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        let mut bytes = &exactly::<16>(bytes, ty)?[..];
        Ok(Point([bytes.get_u64(), bytes.get_u64()]))
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        self.0.iter().for_each(|bits| out.put_u64(*bits));
        Ok(())
    }

    fn read_key(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Self::receive(bytes, ty)
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        self.store(out)
    }
}
