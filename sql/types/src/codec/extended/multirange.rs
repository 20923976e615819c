//! Values of the multirange types.
//!
//! A [`Multirange`] is always canonical: its ranges are in order, and none is empty, or overlaps or touches another.

use bytes::{Buf, BufMut, BytesMut};

use super::range::{Bound, Kind, Range};
use super::{Codec, Codecs, Encoding};
use crate::error::{Error, SqlState};
use crate::format::FormatSettings;
use crate::format::input::invalid;
use crate::types::Extended::{
    DateMultirange, Int4Multirange, Int8Multirange, NumMultirange, TsMultirange, TsTzMultirange,
};
use crate::types::Type;
use crate::value::Datum;

pub(super) const CODECS: Codecs = &[(
    &[Int4Multirange, Int8Multirange, NumMultirange, TsMultirange, TsTzMultirange, DateMultirange],
    Codec::of::<Multirange>(),
)];

/// A value of a multirange type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Multirange {
    kind: Kind,
    ranges: Vec<Range>,
}

/// The kind of a multirange type, and the type of its ranges.
fn kind_of(ty: &Type) -> Result<(Kind, Type), Error> {
    let found = ty.member_range().map(|range| (Kind(ty.base()), range));
    found.ok_or_else(|| Error::internal(format!("{ty} is not a multirange type")))
}

impl Multirange {
    /// The union of any ranges.
    ///
    /// # Errors
    /// XX000 if `ty` is not a multirange type.
    pub fn new(ty: &Type, mut given: Vec<Range>) -> Result<Multirange, Error> {
        let (kind, range_type) = kind_of(ty)?;
        given.sort();
        let mut merged: Vec<(&Bound, &Bound)> = Vec::new();
        for (lower, upper) in given.iter().filter_map(Range::bounds) {
            match merged.last_mut() {
                Some((_, end)) if lower <= *end || end.meets(lower) => *end = upper.max(*end),
                _ => merged.push((lower, upper)),
            }
        }
        let ranges = merged.into_iter().map(|(lower, upper)| Range::new(&range_type, lower.clone(), upper.clone()));
        Ok(Multirange { kind, ranges: ranges.collect::<Result<_, _>>()? })
    }

    /// Its ranges, in order.
    pub fn ranges(&self) -> &[Range] {
        &self.ranges
    }
}

impl Datum for Multirange {
    fn ty(&self) -> Type {
        self.kind.0.clone()
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + self.ranges.iter().map(Range::memory).sum::<usize>()
    }
}

/// The length of the range literal that begins `text`.
fn range_length(text: &str) -> Option<usize> {
    if text.get(..5).is_some_and(|word| word.eq_ignore_ascii_case("empty")) {
        return Some(5);
    }
    let (mut bytes, mut is_quoted) = (text.bytes().enumerate(), false);
    bytes.next().filter(|(_, first)| b"[(".contains(first))?;
    loop {
        match bytes.next()? {
            (_, b'\\') => _ = bytes.next(),
            (_, b'"') => is_quoted = !is_quoted,
            (at, b']' | b')') if !is_quoted => return Some(at + 1),
            _ => {}
        }
    }
}

impl Encoding for Multirange {
    fn parse(text: &str, ty: &Type, settings: &FormatSettings) -> Result<Self, Error> {
        let malformed = |detail: &str| {
            Error::new(SqlState::INVALID_TEXT_REPRESENTATION, format!("malformed multirange literal: \"{text}\""))
                .with_detail(detail)
        };
        let inner = text.trim_ascii().strip_prefix('{').ok_or_else(|| malformed("Missing left brace."))?;
        let mut rest = inner.strip_suffix('}').ok_or_else(|| malformed("Missing right brace."))?.trim_ascii();
        let (range_type, mut ranges) = (kind_of(ty)?.1, Vec::new());
        while !rest.is_empty() {
            if !ranges.is_empty() {
                rest = rest.strip_prefix(',').ok_or_else(|| malformed("Expected comma or end of multirange."))?;
            }
            rest = rest.trim_ascii_start();
            let (literal, after) = rest.split_at(range_length(rest).ok_or_else(|| malformed("Expected a range."))?);
            ranges.push(Range::parse(literal, &range_type, settings)?);
            rest = after.trim_ascii_start();
        }
        Multirange::new(ty, ranges)
    }

    fn write_text(&self, settings: &FormatSettings, out: &mut BytesMut) {
        out.put_u8(b'{');
        for (at, range) in self.ranges.iter().enumerate() {
            out.put_bytes(b',', usize::from(at > 0));
            range.write_text(settings, out);
        }
        out.put_u8(b'}');
    }

    fn receive(mut bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        let malformed = || invalid(format!("incorrect binary data format for type {ty}"));
        let (range_type, mut ranges) = (kind_of(ty)?.1, Vec::new());
        for _ in 0..bytes.try_get_u32().map_err(|_| malformed())? {
            let length = bytes.try_get_u32().map_err(|_| malformed())?;
            ranges.push(Range::receive(bytes.split_off(..length as usize).ok_or_else(malformed)?, &range_type)?);
        }
        if bytes.is_empty() { Multirange::new(ty, ranges) } else { Err(malformed()) }
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.put_u32(self.ranges.len() as u32);
        for range in &self.ranges {
            let mut item = BytesMut::new();
            range.send(&mut item)?;
            out.put_u32(item.len() as u32);
            out.put_slice(&item);
        }
        Ok(())
    }

    fn read_key(mut bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        let ((kind, range_type), mut ranges) = (kind_of(ty)?, Vec::new());
        while !bytes.is_empty() {
            ranges.push(Range::take_key(&mut bytes, &range_type)?);
        }
        Ok(Multirange { kind, ranges })
    }

    /// The key of a range that is not empty delimits itself.
    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        self.ranges.iter().try_for_each(|range| range.write_key(out))
    }
}
