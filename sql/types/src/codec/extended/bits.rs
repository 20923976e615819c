//! Values of `bit` and `bit varying`.
//!
//! Both compare bit by bit, and a string sorts before its extensions. The sort key holds seven bits in each byte, under
//! a set top bit, and ends with the number of padding bits in the last of them, subtracted from 7.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use bytes::{Buf, BufMut, BytesMut};

use super::{Codec, Codecs, Encoding};
use crate::error::{Error, SqlState};
use crate::format::FormatSettings;
use crate::format::input::invalid;
use crate::types::{Extended, MAX_BITS, Type};
use crate::value::{Datum, Value};

pub(super) const CODECS: Codecs = &[(&[Extended::Bit, Extended::VarBit], Codec::of::<BitString>())];

/// `string_data_length_mismatch`
pub const LENGTH_MISMATCH: SqlState = SqlState::new("22026");

const KEY_GROUP: usize = 7;

/// A string of at most [`MAX_BITS`] bits.
#[derive(Clone, Debug)]
pub struct BitString {
    /// The first bit is the top bit of the first byte. Unused bits are zero.
    bytes: Vec<u8>,
    length: usize,
    is_varying: bool,
}

impl BitString {
    /// A `bit` of this length from the first of these bits, padded with zeros if there are too few.
    ///
    /// # Errors
    /// 54000 if it is too long, 53200.
    pub fn new(length: usize, bits: impl IntoIterator<Item = bool>) -> Result<BitString, Error> {
        if length > MAX_BITS as usize {
            let message = format!("bit string length exceeds the maximum allowed ({MAX_BITS})");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        // Its text takes a byte for each bit.
        if length > 1 << 16 {
            quorate_budget::admit(length)?;
            crate::cancel::check_interrupt()?;
        }
        let mut bytes = vec![0; length.div_ceil(8)];
        for (at, bit) in bits.into_iter().take(length).enumerate() {
            bytes[at / 8] |= u8::from(bit) << (7 - at % 8);
        }
        Ok(BitString { bytes, length, is_varying: false })
    }

    /// Its bits, eight to a byte and padded with zeros.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The same bits as a value of `ty`, whatever its length.
    pub fn typed(self, ty: &Type) -> BitString {
        BitString { is_varying: ty.extended() == Some(Extended::VarBit), ..self }
    }

    /// The number of bits.
    pub fn length(&self) -> usize {
        self.length
    }

    /// The bits from this position on, counted from 0.
    pub fn bits_from(&self, start: usize) -> impl Iterator<Item = bool> {
        (start..self.length).map(|at| self.bytes[at / 8] & (0x80 >> (at % 8)) != 0)
    }

    /// All bits.
    pub fn bits(&self) -> impl Iterator<Item = bool> {
        self.bits_from(0)
    }

    fn order(&self) -> (&[u8], usize) {
        (&self.bytes, self.length)
    }
}

/// The low `width` bits of each byte, the highest first.
fn unpack(bytes: impl Iterator<Item = u8>, width: usize) -> impl Iterator<Item = bool> {
    bytes.flat_map(move |byte| (0..width).rev().map(move |shift| byte >> shift & 1 == 1))
}

impl PartialEq for BitString {
    fn eq(&self, other: &Self) -> bool {
        self.order() == other.order()
    }
}

impl Eq for BitString {}

impl PartialOrd for BitString {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for BitString {
    fn cmp(&self, other: &Self) -> Ordering {
        self.order().cmp(&other.order())
    }
}

impl Hash for BitString {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.order().hash(state);
    }
}

impl Datum for BitString {
    fn ty(&self) -> Type {
        if self.is_varying { Extended::VarBit.ty() } else { Extended::Bit.ty() }
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + self.bytes.len()
    }

    fn fit(&self, modifier: u32, explicit: bool) -> Result<Option<Value>, Error> {
        let (length, wanted) = (self.length, modifier as usize);
        if length == wanted || (self.is_varying && length < wanted) {
            Ok(None)
        } else if explicit {
            Ok(Some(Value::of(BitString::new(wanted, self.bits())?.typed(&self.ty()))))
        } else if self.is_varying {
            let message = format!("bit string too long for type bit varying({wanted})");
            Err(Error::new(SqlState::STRING_DATA_RIGHT_TRUNCATION, message))
        } else {
            Err(Error::new(LENGTH_MISMATCH, format!("bit string length {length} does not match type bit({wanted})")))
        }
    }
}

impl Encoding for BitString {
    fn parse(text: &str, ty: &Type, _: &FormatSettings) -> Result<Self, Error> {
        let (digits, width, base) = match text.strip_prefix(['x', 'X']) {
            Some(digits) => (digits, 4, "hexadecimal"),
            None => (text.strip_prefix(['b', 'B']).unwrap_or(text), 1, "binary"),
        };
        if let Some(bad) = digits.chars().find(|digit| !digit.is_digit(1 << width)) {
            let message = format!("\"{bad}\" is not a valid {base} digit");
            return Err(Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message));
        }
        let values = digits.chars().filter_map(|digit| digit.to_digit(16)).map(|value| value as u8);
        Ok(BitString::new(digits.len() * width, unpack(values, width))?.typed(ty))
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        out.extend(self.bits().map(|bit| b'0' + u8::from(bit)));
    }

    fn receive(mut bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        let length = bytes.try_get_u32().ok().filter(|length| *length <= MAX_BITS).map(|length| length as usize);
        let length = length.filter(|length| length.div_ceil(8) == bytes.len());
        let length = length.ok_or_else(|| invalid("invalid length in external bit string"))?;
        let mut bytes = bytes.to_vec();
        if let Some(last) = bytes.last_mut() {
            *last &= u8::MAX << (length.next_multiple_of(8) - length);
        }
        Ok(BitString { bytes, length, is_varying: false }.typed(ty))
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.put_u32(self.length as u32);
        out.put_slice(&self.bytes);
        Ok(())
    }

    fn read_key(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        let corrupt = || Error::corrupted(format!("a key of type {ty} is corrupt"));
        let (end, groups) = bytes.split_last().ok_or_else(corrupt)?;
        let length = (groups.len() * KEY_GROUP + usize::from(*end)).checked_sub(KEY_GROUP).ok_or_else(corrupt)?;
        Ok(BitString::new(length, unpack(groups.iter().copied(), KEY_GROUP))?.typed(ty))
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        let (mut bits, groups) = (self.bits(), self.length.div_ceil(KEY_GROUP));
        for _ in 0..groups {
            out.push((0..KEY_GROUP).fold(1, |group, _| group << 1 | u8::from(bits.next() == Some(true))));
        }
        out.push((KEY_GROUP + self.length - groups * KEY_GROUP) as u8);
        Ok(())
    }
}
