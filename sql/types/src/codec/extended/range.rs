//! Values of range types.
//!
//! A [`Range`] is always canonical: a range without elements is `empty`, and the built-in ranges of integers and
//! dates include their lower bound and exclude their upper bound. The empty range sorts first; the others sort by their
//! bounds.

mod text;

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use bytes::{Buf, BufMut, BytesMut};

use super::{Codec, Codecs, Encoding};
use crate::error::{Error, SqlState};
use crate::format::input::invalid;
use crate::format::{FormatSettings, decode_binary, encode_binary};
use crate::key;
use crate::types::Extended::{DateRange, Int4Range, Int8Range, NumRange, TsRange, TsTzRange};
use crate::types::Type;
use crate::value::{DATE_INFINITY, DATE_NEG_INFINITY, Datum, Value, check_date};

pub(super) const CODECS: Codecs =
    &[(&[Int4Range, Int8Range, NumRange, TsRange, TsTzRange, DateRange], Codec::of::<Range>())];

/// The flags of PostgreSQL's binary format.
const EMPTY: u8 = 1;
const LOWER_INCLUSIVE: u8 = 2;
const UPPER_INCLUSIVE: u8 = 4;
const LOWER_INFINITE: u8 = 8;
const UPPER_INFINITE: u8 = 16;

/// The position of a bound relative to its value. The numbers are part of the sort key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Side {
    /// An exclusive upper bound.
    Below = 1,
    /// An inclusive bound.
    At = 2,
    /// An exclusive lower bound.
    Above = 3,
}

/// One end of a range. Lower and upper bounds share one order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Bound {
    /// No lower bound.
    Min,
    /// A value that is not NULL.
    Finite(Value, Side),
    /// No upper bound.
    Max,
}

impl Bound {
    /// A lower bound. NULL means none.
    pub fn lower(value: Value, is_inclusive: bool) -> Bound {
        if value.is_null() {
            Bound::Min
        } else {
            Bound::Finite(value, if is_inclusive { Side::At } else { Side::Above })
        }
    }

    /// An upper bound. NULL means none.
    pub fn upper(value: Value, is_inclusive: bool) -> Bound {
        if value.is_null() {
            Bound::Max
        } else {
            Bound::Finite(value, if is_inclusive { Side::At } else { Side::Below })
        }
    }

    /// Its value, if it is finite.
    pub fn value(&self) -> Option<&Value> {
        if let Bound::Finite(value, _) = self { Some(value) } else { None }
    }

    /// Whether its value belongs to the range.
    pub fn is_inclusive(&self) -> bool {
        matches!(self, Bound::Finite(_, Side::At))
    }

    /// Whether this upper bound and a lower bound leave no value between them, and share none.
    pub fn meets(&self, lower: &Bound) -> bool {
        self.value() == lower.value() && self.is_inclusive() != lower.is_inclusive()
    }

    /// Moves a bound on side `from` of a discrete value to side `to` of the next value.
    fn canonical(self, from: Side, to: Side) -> Result<Bound, Error> {
        let next = match &self {
            Bound::Finite(value, side) if *side == from => successor(value)?,
            _ => None,
        };
        Ok(next.map_or(self, |next| Bound::Finite(next, to)))
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        match self {
            Bound::Min => out.push(0),
            Bound::Finite(value, side) => {
                out.push(1);
                key::encode_value(value, out)?;
                out.push(*side as u8);
            }
            Bound::Max => out.push(2),
        }
        Ok(())
    }

    fn read_key(bytes: &mut &[u8], subtype: &Type) -> Result<Bound, Error> {
        let corrupt = || Error::corrupted("the key of a range is corrupt");
        match bytes.try_get_u8() {
            Ok(0) => Ok(Bound::Min),
            Ok(1) => {
                let (value, code) = (key::decode_value(bytes, subtype)?, bytes.try_get_u8().ok());
                let side = [Side::Below, Side::At, Side::Above].into_iter().find(|side| Some(*side as u8) == code);
                Ok(Bound::Finite(value, side.ok_or_else(corrupt)?))
            }
            Ok(2) => Ok(Bound::Max),
            _ => Err(corrupt()),
        }
    }
}

/// The next integer or finite date; `None` for other values.
fn successor(value: &Value) -> Result<Option<Value>, Error> {
    Ok(Some(match value {
        Value::Int32(n) => Value::Int32(n.checked_add(1).ok_or_else(|| Error::out_of_range("integer"))?),
        Value::Int64(n) => Value::Int64(n.checked_add(1).ok_or_else(|| Error::out_of_range("bigint"))?),
        Value::Date(DATE_INFINITY | DATE_NEG_INFINITY) => return Ok(None),
        Value::Date(days) => Value::Date(check_date(i64::from(*days) + 1)?),
        _ => return Ok(None),
    }))
}

/// The type of a range or multirange value. User-defined types compare as equal, so that two versions of one do.
#[derive(Clone, Debug)]
pub(super) struct Kind(pub Type);

impl PartialEq for Kind {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Kind {}

impl PartialOrd for Kind {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Kind {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.extended().cmp(&other.0.extended())
    }
}

impl Hash for Kind {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.extended().iter().for_each(|kind| kind.hash(state));
    }
}

/// A value of a range type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Range {
    kind: Kind,
    bounds: Option<(Bound, Bound)>,
}

/// The kind of a range type, and the type of its bounds.
fn kind_of(ty: &Type) -> Result<(Kind, Type), Error> {
    let found = ty.range_subtype().map(|subtype| (Kind(ty.base()), subtype));
    found.ok_or_else(|| Error::internal(format!("{ty} is not a range type")))
}

impl Range {
    /// The canonical range of type `ty` between two bounds.
    ///
    /// # Errors
    /// 22000 if the lower value exceeds the upper one; 22003 or 22008 if the canonical form overflows.
    pub fn new(ty: &Type, lower: Bound, upper: Bound) -> Result<Range, Error> {
        if lower.value().zip(upper.value()).is_some_and(|(lower, upper)| lower > upper) {
            let message = "range lower bound must be less than or equal to range upper bound";
            return Err(Error::new(SqlState::DATA_EXCEPTION, message));
        }
        let mut range = Range::empty(ty)?;
        if lower <= upper {
            let bounds = match ty {
                Type::User(_) => (lower, upper),
                _ => (lower.canonical(Side::Above, Side::At)?, upper.canonical(Side::At, Side::Below)?),
            };
            range.bounds = Some(bounds).filter(|(lower, upper)| lower <= upper);
        }
        Ok(range)
    }

    /// The empty range of a type.
    ///
    /// # Errors
    /// XX000 if that is not a range type.
    pub fn empty(ty: &Type) -> Result<Range, Error> {
        Ok(Range { kind: kind_of(ty)?.0, bounds: None })
    }

    /// The lower and the upper bound; `None` if it is empty.
    pub fn bounds(&self) -> Option<(&Bound, &Bound)> {
        self.bounds.as_ref().map(|(lower, upper)| (lower, upper))
    }

    /// Takes the key of a range that is not empty from the front of `bytes`.
    pub(super) fn take_key(bytes: &mut &[u8], ty: &Type) -> Result<Range, Error> {
        let (kind, subtype) = kind_of(ty)?;
        Ok(Range { kind, bounds: Some((Bound::read_key(bytes, &subtype)?, Bound::read_key(bytes, &subtype)?)) })
    }

    fn values(&self) -> impl Iterator<Item = &Value> {
        self.bounds.iter().flat_map(|(lower, upper)| [lower, upper]).filter_map(Bound::value)
    }

    fn flags(&self) -> u8 {
        let flag = |bound: &Bound, inclusive, infinite| match bound {
            Bound::Finite(_, Side::At) => inclusive,
            Bound::Finite(..) => 0,
            Bound::Min | Bound::Max => infinite,
        };
        self.bounds().map_or(EMPTY, |(lower, upper)| {
            flag(lower, LOWER_INCLUSIVE, LOWER_INFINITE) | flag(upper, UPPER_INCLUSIVE, UPPER_INFINITE)
        })
    }
}

impl Datum for Range {
    fn ty(&self) -> Type {
        self.kind.0.clone()
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + self.values().map(|value| value.memory() - size_of::<Value>()).sum::<usize>()
    }
}

impl Encoding for Range {
    fn parse(text: &str, ty: &Type, settings: &FormatSettings) -> Result<Self, Error> {
        match text::parse(text, &kind_of(ty)?.1, settings)? {
            Some((lower, upper)) => Range::new(ty, lower, upper),
            None => Range::empty(ty),
        }
    }

    fn write_text(&self, settings: &FormatSettings, out: &mut BytesMut) {
        text::write(self.bounds(), settings, out);
    }

    fn receive(mut bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        let malformed = || invalid(format!("incorrect binary data format for type {ty}"));
        let (flags, subtype) = (bytes.try_get_u8().map_err(|_| malformed())?, kind_of(ty)?.1);
        let mut value = |infinite: u8| {
            if flags & (EMPTY | infinite) != 0 {
                return Ok(Value::Null);
            }
            let length = bytes.try_get_u32().map_err(|_| malformed())?;
            decode_binary(bytes.split_off(..length as usize).ok_or_else(malformed)?, &subtype)
        };
        let lower = Bound::lower(value(LOWER_INFINITE)?, flags & LOWER_INCLUSIVE != 0);
        let upper = Bound::upper(value(UPPER_INFINITE)?, flags & UPPER_INCLUSIVE != 0);
        if !bytes.is_empty() {
            return Err(malformed());
        }
        if flags & EMPTY != 0 { Range::empty(ty) } else { Range::new(ty, lower, upper) }
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        let (_, subtype) = kind_of(&self.ty())?;
        out.put_u8(self.flags());
        for value in self.values() {
            let mut item = BytesMut::new();
            encode_binary(value, &subtype, &mut item)?;
            out.put_u32(item.len() as u32);
            out.put_slice(&item);
        }
        Ok(())
    }

    fn read_key(mut bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        if bytes.is_empty() { Range::empty(ty) } else { Range::take_key(&mut bytes, ty) }
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        self.bounds().map_or(Ok(()), |(lower, upper)| lower.write_key(out).and_then(|()| upper.write_key(out)))
    }
}
