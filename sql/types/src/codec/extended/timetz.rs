//! Values of `time with time zone`.
//!
//! They are ordered by their time in UTC, which does not wrap at midnight, and then from east to west. Two values are
//! therefore equal only if they have the same offset.

use std::cmp::Ordering;

use bytes::{Buf, BufMut, BytesMut};

use super::{Codec, Codecs, Encoding};
use crate::error::{Error, SqlState};
use crate::format::FormatSettings;
use crate::format::date_input::parse_timetz;
use crate::format::date_output::{write_offset, write_time};
use crate::format::input::exactly;
use crate::types::{Extended, Type};
use crate::value::{Datum, USECS_PER_DAY, USECS_PER_SEC, Value};

pub(super) const CODECS: Codecs = &[(&[Extended::TimeTz], Codec::of::<TimeTz>())];

/// Offsets in input must be below 16 hours.
const OFFSET_LIMIT: u32 = 16 * 3600;

/// A time of day with an offset from UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TimeTz {
    /// Microseconds since local midnight, up to and including 24:00.
    pub time: i64,
    /// Seconds east of Greenwich. Never `i32::MIN`.
    pub offset: i32,
}

impl TimeTz {
    /// Microseconds since midnight in UTC. May be negative or exceed a day.
    pub fn utc(&self) -> i64 {
        self.time - i64::from(self.offset) * USECS_PER_SEC
    }

    /// The time of day that an instant has at this offset.
    pub fn at_offset(utc: i64, offset: i32) -> TimeTz {
        let time = (utc % USECS_PER_DAY + i64::from(offset) * USECS_PER_SEC).rem_euclid(USECS_PER_DAY);
        TimeTz { time, offset }
    }
}

impl PartialOrd for TimeTz {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for TimeTz {
    fn cmp(&self, other: &Self) -> Ordering {
        self.utc().cmp(&other.utc()).then(other.offset.cmp(&self.offset))
    }
}

impl Datum for TimeTz {
    fn ty(&self) -> Type {
        Extended::TimeTz.ty()
    }

    fn fit(&self, digits: u32, _: bool) -> Result<Option<Value>, Error> {
        let unit = 10i64.pow(6 - digits.min(6));
        let time = (self.time + unit / 2) / unit * unit;
        Ok((time != self.time).then(|| Value::of(TimeTz { time, ..*self })))
    }
}

impl Encoding for TimeTz {
    fn parse(text: &str, _: &Type, settings: &FormatSettings) -> Result<Self, Error> {
        parse_timetz(text, settings).map(|(time, offset)| TimeTz { time, offset })
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        write_time(self.time, out).and_then(|()| write_offset(self.offset, out)).expect("the buffer grows");
    }

    fn receive(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        let value = Self::load(bytes, ty)?;
        if value.offset.unsigned_abs() >= OFFSET_LIMIT {
            return Err(Error::new(SqlState::INVALID_TIME_ZONE_DISPLACEMENT, "time zone displacement out of range"));
        }
        Ok(value)
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.put_i64(self.time);
        out.put_i32(-self.offset);
        Ok(())
    }

    /// `AT TIME ZONE` can produce offsets that input refuses.
    fn load(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        let mut bytes = &exactly::<12>(bytes, ty)?[..];
        let (time, west) = (bytes.get_i64(), bytes.get_i32());
        if !(0..=USECS_PER_DAY).contains(&time) {
            return Err(Error::new(SqlState::DATETIME_FIELD_OVERFLOW, "time out of range"));
        }
        Ok(TimeTz { time, offset: west.saturating_neg() })
    }

    fn read_key(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        let mut bytes = &exactly::<12>(bytes, ty)?[..];
        let (utc, offset) = (bytes.get_i64() ^ i64::MIN, (bytes.get_i32() ^ i32::MIN).saturating_neg());
        Ok(TimeTz { time: utc.saturating_add(i64::from(offset) * USECS_PER_SEC), offset })
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        out.put_i64(self.utc() ^ i64::MIN);
        out.put_i32(-self.offset ^ i32::MIN);
        Ok(())
    }
}
