//! The modifier of `interval`: its fields and its precision.

use std::fmt;

/// The fields of `INTERVAL DAY TO SECOND` and the like.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs)]
pub enum IntervalFields {
    Year,
    Month,
    Day,
    Hour,
    Minute,
    Second,
    YearToMonth,
    DayToHour,
    DayToMinute,
    DayToSecond,
    HourToMinute,
    HourToSecond,
    MinuteToSecond,
}

const MONTH: i32 = 1 << 1;
const YEAR: i32 = 1 << 2;
const DAY: i32 = 1 << 3;
const HOUR: i32 = 1 << 10;
const MINUTE: i32 = 1 << 11;
const SECOND: i32 = 1 << 12;
const ALL_FIELDS: i32 = 0x7FFF;
const ALL_DIGITS: i32 = 0xFFFF;

/// Each field list with its mask in PostgreSQL's type modifier and its spelling.
const FIELDS: &[(IntervalFields, i32, &str)] = &[
    (IntervalFields::Year, YEAR, "year"),
    (IntervalFields::Month, MONTH, "month"),
    (IntervalFields::Day, DAY, "day"),
    (IntervalFields::Hour, HOUR, "hour"),
    (IntervalFields::Minute, MINUTE, "minute"),
    (IntervalFields::Second, SECOND, "second"),
    (IntervalFields::YearToMonth, YEAR | MONTH, "year to month"),
    (IntervalFields::DayToHour, DAY | HOUR, "day to hour"),
    (IntervalFields::DayToMinute, DAY | HOUR | MINUTE, "day to minute"),
    (IntervalFields::DayToSecond, DAY | HOUR | MINUTE | SECOND, "day to second"),
    (IntervalFields::HourToMinute, HOUR | MINUTE, "hour to minute"),
    (IntervalFields::HourToSecond, HOUR | MINUTE | SECOND, "hour to second"),
    (IntervalFields::MinuteToSecond, MINUTE | SECOND, "minute to second"),
];

impl IntervalFields {
    /// The fields with this spelling in lower case, such as `day to second`.
    pub fn from_name(name: &str) -> Option<IntervalFields> {
        FIELDS.iter().find(|entry| entry.2 == name).map(|entry| entry.0)
    }

    fn entry(self) -> &'static (IntervalFields, i32, &'static str) {
        &FIELDS[self as usize]
    }
}

/// The modifier of an `interval`. The default restricts nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct IntervalModifier {
    /// Values are truncated to the last of these fields.
    pub fields: Option<IntervalFields>,
    /// Digits of a second, 0 to 6.
    pub digits: Option<u8>,
}

impl IntervalModifier {
    /// No fields and no precision.
    pub const NONE: IntervalModifier = IntervalModifier { fields: None, digits: None };

    /// `atttypmod`
    pub(super) fn pack(self) -> i32 {
        if self == IntervalModifier::NONE {
            return -1;
        }
        self.fields.map_or(ALL_FIELDS, |fields| fields.entry().1) << 16 | self.digits.map_or(ALL_DIGITS, i32::from)
    }

    pub(super) fn unpack(modifier: i32) -> IntervalModifier {
        IntervalModifier {
            fields: FIELDS.iter().find(|entry| entry.1 == modifier >> 16).map(|entry| entry.0),
            digits: u8::try_from(modifier & ALL_DIGITS).ok(),
        }
    }
}

/// The text after `interval`.
impl fmt::Display for IntervalModifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.fields.iter().try_for_each(|fields| write!(f, " {}", fields.entry().2))?;
        self.digits.iter().try_for_each(|digits| write!(f, "({digits})"))
    }
}
