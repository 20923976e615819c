//! `to_timestamp` and `to_date`: text is matched against a pattern, and the fields found are combined.
//!
//! As in PostgreSQL, a field with the value 0 counts as absent, and fields beyond the end of the input are left out.

use super::{DAYS, Field, Item, JULIAN_2000, MONTHS, ROMAN_MONTHS, parse};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::functions::date_parts::day_of_week;
use crate::types::Type;
use crate::value::{
    USECS_PER_SEC, Value, check_date, check_timestamp, civil_from_days, days_from_civil, days_in_month, fit,
    timestamp_from_parts,
};

type Result<T> = std::result::Result<T, Error>;

/// Keywords that read no digits first. A number before one of them may have any length.
const TEXT_KEYWORDS: &[&str] = &[
    "A.D.", "A.M.", "AD", "AM", "B.C.", "BC", "DAY", "DY", "FX", "MONTH", "MON", "OF", "P.M.", "PM", "RM", "TZH", "TZ",
];

#[derive(Clone, Copy, PartialEq)]
enum Calendar {
    Gregorian,
    IsoWeek,
}

/// The fields that were read. Each fits 32 bits, times 1000 at most, so that arithmetic on them cannot overflow.
#[derive(Default)]
struct Fields {
    calendar: Option<Calendar>,
    before_christ: i64,
    century: i64,
    year: i64,
    /// The length of the keyword that read the year.
    year_digits: usize,
    month: i64,
    week_of_year: i64,
    week_of_month: i64,
    day_of_year: i64,
    day: i64,
    /// Sunday is 1.
    weekday: i64,
    julian_day: i64,
    twelve_hour_clock: bool,
    afternoon: i64,
    hour: i64,
    minute: i64,
    second: i64,
    second_of_day: i64,
    millis: i64,
    micros: i64,
    /// The n of `FFn`.
    precision: Option<u8>,
    /// 0 without a zone.
    zone_sign: i64,
    zone_hours: i64,
    zone_minutes: i64,
}

/// `to_timestamp(text, pattern)`
pub(in crate::functions) fn to_timestamp(context: &dyn EvalContext, a: &[Value]) -> Result<Value> {
    let (input, pattern) = (a[0].as_str().unwrap_or(""), a[1].as_str().unwrap_or(""));
    let fields = read(input, pattern)?;
    let (micros, days) = (fields.time(input)?, fields.days(input)?);
    let local = check_timestamp(timestamp_from_parts(days, micros))?;
    let utc = match fields.offset(input)? {
        Some(seconds) => local - seconds * USECS_PER_SEC,
        None => context.format().time_zone.to_utc(local),
    };
    fit(Value::TimestampTz(check_timestamp(Some(utc))?), &Type::TimestampTz(fields.precision))
}

/// `to_date(text, pattern)`
pub(in crate::functions) fn to_date(_: &dyn EvalContext, a: &[Value]) -> Result<Value> {
    let (input, pattern) = (a[0].as_str().unwrap_or(""), a[1].as_str().unwrap_or(""));
    let fields = read(input, pattern)?;
    fields.time(input)?;
    fields.offset(input)?;
    check_date(fields.days(input)?)
        .map(Value::Date)
        .map_err(|_| Error::new(SqlState::DATETIME_FIELD_OVERFLOW, format!("date out of range: \"{input}\"")))
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_DATETIME_FORMAT, message.into())
}

fn out_of_range(input: &str) -> Error {
    Error::new(SqlState::DATETIME_FIELD_OVERFLOW, format!("date/time field value out of range: \"{input}\""))
}

fn is_space(character: char) -> bool {
    character.is_ascii_whitespace()
}

fn read(input: &str, pattern: &str) -> Result<Fields> {
    let (items, mut fields) = (parse(pattern), Fields::default());
    let mut scanner = Scanner { input, rest: input, surplus: 0 };
    // After `FX`, each character of the pattern stands for exactly one of the input.
    let mut is_exact = false;
    for (at, item) in items.iter().enumerate() {
        if scanner.rest.is_empty() {
            break;
        }
        crate::cancel::check_interrupt()?;
        is_exact |= matches!(item, Item::Field(Field { keyword: "FX", .. }));
        if !is_exact && (at == 0 || matches!(item, Item::Field(_))) {
            scanner.skip_spaces();
        }
        match item {
            Item::Separator(_) if !is_exact => {
                if scanner.rest.starts_with(|next: char| is_space(next) || next.is_ascii_punctuation()) {
                    scanner.skip_character();
                } else {
                    scanner.surplus -= 1;
                }
            }
            Item::Literal(_) if !is_exact && scanner.surplus > 0 => scanner.surplus -= 1,
            Item::Separator(_) | Item::Literal(_) => scanner.skip_character(),
            Item::Field(field) => {
                let digits_follow = match items.get(at + 1) {
                    Some(Item::Field(next)) => !TEXT_KEYWORDS.contains(&next.keyword),
                    Some(Item::Literal(next)) => next.is_ascii_digit(),
                    Some(Item::Separator(_)) | None => false,
                };
                let has_fixed_width = digits_follow && !field.fill_mode && field.ordinal.is_none();
                fields.read(&mut FieldReader { scanner: &mut scanner, field, has_fixed_width })?;
                if !is_exact {
                    scanner.surplus = 0;
                    scanner.skip_spaces();
                }
            }
        }
    }
    Ok(fields)
}

struct Scanner<'a> {
    input: &'a str,
    rest: &'a str,
    /// Characters skipped since the last field, less those that the pattern has there.
    surplus: isize,
}

impl Scanner<'_> {
    fn skip_spaces(&mut self) {
        let rest = self.rest.trim_start_matches(is_space);
        self.surplus += (self.rest.len() - rest.len()) as isize;
        self.rest = rest;
    }

    fn skip_character(&mut self) {
        self.rest = self.rest.strip_prefix(|_: char| true).unwrap_or("");
    }

    /// The sign of a zone's hours. A minus that was skipped as a separator is the sign if the input had more separators
    /// than the pattern.
    fn zone_sign(&mut self) -> i64 {
        let is_negative = if self.rest.starts_with(['+', '-', ' ']) {
            let is_minus = self.rest.starts_with('-');
            self.skip_character();
            is_minus
        } else {
            self.surplus > 0 && self.input[..self.input.len() - self.rest.len()].ends_with('-')
        };
        if is_negative { -1 } else { 1 }
    }
}

/// The length of the integer, with any sign, at the start of `text`; 0 if there is none.
fn integer_length(text: &str) -> usize {
    let sign = usize::from(text.starts_with(['+', '-']));
    match text[sign..].bytes().take_while(u8::is_ascii_digit).count() {
        0 => 0,
        digits => sign + digits,
    }
}

/// Reads the value of one field.
struct FieldReader<'r, 'a> {
    scanner: &'r mut Scanner<'a>,
    field: &'r Field<'r>,
    /// More digits follow at once, so a number must have exactly the field's width.
    has_fixed_width: bool,
}

impl FieldReader<'_, '_> {
    fn invalid_value(&self, value: &str) -> Error {
        invalid(format!("invalid value \"{value}\" for \"{}\"", self.field.written))
    }

    /// An integer, and the number of characters it took.
    fn integer(&mut self, width: usize) -> Result<(i64, usize)> {
        const HINT: &str = "If your source string is not fixed-width, try using the \"FM\" modifier.";
        let (start, name) = (self.scanner.rest, self.field.written);
        let text = start.trim_start_matches(is_space);
        let head = text.char_indices().nth(width).map_or(text, |(end, _)| &text[..end]);
        let length = integer_length(if self.has_fixed_width { head } else { text });
        if self.has_fixed_width && head.len() < width {
            return Err(invalid(format!("source string too short for \"{name}\" formatting field"))
                .with_detail(format!("Field requires {width} characters, but only {} remain.", head.len()))
                .with_hint(HINT));
        }
        if length == 0 {
            return Err(self.invalid_value(head).with_detail("Value must be an integer."));
        }
        if self.has_fixed_width && length < width {
            let detail = format!("Field requires {width} characters, but only {length} could be parsed.");
            return Err(self.invalid_value(head).with_detail(detail).with_hint(HINT));
        }
        let value: i32 = text[..length].parse().map_err(|_| {
            let message = format!("value for \"{name}\" in source string is out of range");
            Error::new(SqlState::DATETIME_FIELD_OVERFLOW, message).with_detail(format!(
                "Value must be in the range {} to {}.",
                i32::MIN,
                i32::MAX
            ))
        })?;
        self.scanner.rest = &text[length..];
        let taken = start.len() - self.scanner.rest.len();
        self.skip_ordinal();
        Ok((value.into(), taken))
    }

    fn skip_ordinal(&mut self) {
        if self.field.ordinal.is_some() {
            self.scanner.skip_character();
            self.scanner.skip_character();
        }
    }

    /// The digits of a decimal fraction, in units of 10^-`scale`.
    fn fraction(&mut self, width: usize, scale: usize) -> Result<i64> {
        let (value, taken) = self.integer(width)?;
        Ok(value * 10i64.pow(scale.saturating_sub(taken) as u32))
    }

    /// A year; with fewer than four digits, the one nearest to 2020.
    fn short_year(&mut self) -> Result<i64> {
        Ok(match self.integer(self.field.keyword.len())? {
            (year, 4..) => year,
            (year @ (..70 | 100..520), _) => year + 2000,
            (year @ 70..100, _) => year + 1900,
            (year, _) => year + 1000,
        })
    }

    /// `2,024`
    fn year_with_comma(&mut self) -> Result<i64> {
        let text = self.scanner.rest.trim_start_matches(is_space);
        let (thousands, rest) = text.split_at(integer_length(text));
        let rest = rest.strip_prefix(',').unwrap_or("");
        let (years, rest) = rest.split_at(integer_length(rest).min(3));
        let (Ok(thousands), Ok(years)) = (thousands.parse::<i32>(), years.parse::<i32>()) else {
            return Err(invalid("invalid input string for \"Y,YYY\""));
        };
        self.scanner.rest = rest;
        self.skip_ordinal();
        Ok(i64::from(thousands) * 1000 + i64::from(years))
    }

    /// The position, from 0, of the longest name that comes next, in any case.
    fn name(&mut self, names: &[&str]) -> Result<i64> {
        let rest = self.scanner.rest;
        let comes_next = |name: &str| rest.get(..name.len()).is_some_and(|head| head.eq_ignore_ascii_case(name));
        let found = (0..).zip(names).filter(|(_, name)| comes_next(name)).max_by_key(|(_, name)| name.len());
        let Some((position, name)) = found else {
            return Err(self
                .invalid_value(rest.split(is_space).next().unwrap_or(""))
                .with_detail("The given value did not match any of the allowed values for this field."));
        };
        self.scanner.rest = &rest[name.len()..];
        Ok(position)
    }
}

impl Fields {
    fn read(&mut self, reader: &mut FieldReader<'_, '_>) -> Result<()> {
        let (keyword, written) = (reader.field.keyword, reader.field.written);
        self.use_calendar_of(keyword)?;
        self.twelve_hour_clock |= matches!(keyword, "HH" | "HH12" | "AM" | "PM" | "A.M." | "P.M.");
        let width = keyword.len();
        let (slot, value) = match keyword {
            "AD" | "BC" => (&mut self.before_christ, reader.name(&["AD", "BC"])?),
            "A.D." | "B.C." => (&mut self.before_christ, reader.name(&["A.D.", "B.C."])?),
            "CC" => (&mut self.century, reader.integer(width)?.0),
            "Y,YYY" | "YYYY" | "IYYY" | "YYY" | "IYY" | "YY" | "IY" | "Y" | "I" => {
                self.year_digits = width;
                let year = match width {
                    5 => reader.year_with_comma()?,
                    4 => reader.integer(width)?.0,
                    _ => reader.short_year()?,
                };
                (&mut self.year, year)
            }
            "MM" => (&mut self.month, reader.integer(width)?.0),
            "MONTH" => (&mut self.month, reader.name(&MONTHS)? + 1),
            "MON" => (&mut self.month, reader.name(&MONTHS.map(|name| &name[..3]))? + 1),
            "RM" => (&mut self.month, reader.name(&ROMAN_MONTHS)? + 1),
            "WW" | "IW" => (&mut self.week_of_year, reader.integer(width)?.0),
            "W" => (&mut self.week_of_month, reader.integer(width)?.0),
            "DDD" | "IDDD" => (&mut self.day_of_year, reader.integer(3)?.0),
            "DD" => (&mut self.day, reader.integer(width)?.0),
            "DAY" => (&mut self.weekday, reader.name(&DAYS)? + 1),
            "DY" => (&mut self.weekday, reader.name(&DAYS.map(|name| &name[..3]))? + 1),
            "D" => (&mut self.weekday, reader.integer(1)?.0),
            "ID" => (&mut self.weekday, Some(reader.integer(1)?.0 + 1).filter(|day| *day <= 7).unwrap_or(1)),
            "J" => (&mut self.julian_day, reader.integer(width)?.0),
            "AM" | "PM" => (&mut self.afternoon, reader.name(&["AM", "PM"])?),
            "A.M." | "P.M." => (&mut self.afternoon, reader.name(&["A.M.", "P.M."])?),
            "HH" | "HH12" | "HH24" => (&mut self.hour, reader.integer(2)?.0),
            "MI" => (&mut self.minute, reader.integer(width)?.0),
            "SS" => (&mut self.second, reader.integer(width)?.0),
            "SSSS" | "SSSSS" => (&mut self.second_of_day, reader.integer(width)?.0),
            "MS" => (&mut self.millis, reader.fraction(3, 3)?),
            "US" => (&mut self.micros, reader.fraction(6, 6)?),
            "FF1" | "FF2" | "FF3" | "FF4" | "FF5" | "FF6" => {
                let digits = keyword.as_bytes()[2] - b'0';
                self.precision = Some(digits);
                (&mut self.micros, reader.fraction(digits.into(), 6)?)
            }
            "TZH" => {
                self.zone_sign = reader.scanner.zone_sign();
                (&mut self.zone_hours, reader.integer(2)?.0)
            }
            "TZM" => {
                self.zone_sign = if self.zone_sign < 0 { -1 } else { 1 };
                (&mut self.zone_minutes, reader.integer(2)?.0)
            }
            // A quarter names no day, and may contradict the month.
            "Q" => return reader.integer(width).map(drop),
            "FX" => return Ok(()),
            _ => {
                let message = format!("formatting field \"{written}\" is only supported in to_char");
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
        };
        if *slot != 0 && *slot != value {
            return Err(invalid(format!("conflicting values for \"{written}\" field in formatting string"))
                .with_detail("This value contradicts a previous setting for the same field type."));
        }
        *slot = value;
        Ok(())
    }

    fn use_calendar_of(&mut self, keyword: &str) -> Result<()> {
        let calendar = match keyword {
            "DDD" | "DD" | "D" | "MM" | "MONTH" | "MON" | "RM" | "WW" | "W" => Calendar::Gregorian,
            _ if keyword.starts_with('Y') => Calendar::Gregorian,
            _ if keyword.starts_with('I') => Calendar::IsoWeek,
            _ => return Ok(()),
        };
        if *self.calendar.get_or_insert(calendar) == calendar {
            return Ok(());
        }
        Err(invalid("invalid combination of date conventions")
            .with_hint("Do not mix Gregorian and ISO week date conventions in a formatting template."))
    }

    /// The year, where 0 is 1 BC; `None` if the input has none.
    fn astronomical_year(&self) -> Option<i64> {
        let era = if self.before_christ == 0 { 1 } else { -1 };
        let century = self.century * era;
        if century == 0 || (self.year != 0 && self.year_digits > 2) {
            let year = self.year * era;
            return (year != 0).then_some(year + i64::from(year < 0));
        }
        Some(match (self.year, self.year % 100) {
            (0, _) if century > 0 => (century - 1) * 100 + 1,
            (_, 0) => century * 100 + i64::from(century < 0),
            (_, within) if century > 0 => (century - 1) * 100 + within,
            (_, within) => (century + 1) * 100 - within + 1,
        })
    }

    /// Days since 2000-01-01.
    fn days(&self, input: &str) -> Result<i64> {
        let civil = |days: i64| -> Result<(Option<i64>, i64, i64)> {
            let date = civil_from_days(check_date(days).map_err(|_| out_of_range(input))?);
            Ok((Some(date.year.into()), date.month.into(), date.day.into()))
        };
        let first_monday = |year: Option<i64>| -> Result<i64> {
            let fourth = days_from_civil(year.unwrap_or(0), 1, 4);
            let weekday = day_of_week(i32::try_from(fourth).map_err(|_| out_of_range(input))?);
            Ok(fourth - (weekday + 6) % 7)
        };
        let is_iso = self.calendar == Some(Calendar::IsoWeek);
        let (mut year, mut month, mut day) = match self.julian_day {
            0 => (self.astronomical_year(), 1, 1),
            julian_day => civil(julian_day - JULIAN_2000)?,
        };
        let mut day_of_year = self.day_of_year;
        if self.week_of_year != 0 && is_iso {
            let since_monday = match self.weekday {
                0 => 0,
                ..=1 => 6,
                weekday => weekday - 2,
            };
            (year, month, day) = civil(first_monday(year)? + (self.week_of_year - 1) * 7 + since_monday)?;
        } else if self.week_of_year != 0 {
            day_of_year = (self.week_of_year - 1) * 7 + 1;
        }
        if self.week_of_month != 0 {
            day = (self.week_of_month - 1) * 7 + 1;
        } else if self.day != 0 {
            day = self.day;
        }
        if self.month != 0 {
            month = self.month;
        }
        if day_of_year != 0 && (month <= 1 || day <= 1) {
            if year.is_none() && self.before_christ == 0 {
                return Err(invalid("cannot calculate day of year without year information"));
            }
            if is_iso {
                (year, month, day) = civil(first_monday(year)? + day_of_year - 1)?;
            } else {
                let known = year.unwrap_or(0);
                let found = civil(days_from_civil(known, 1, 1) + day_of_year - 1)?;
                if found.0 != Some(known) {
                    return Err(out_of_range(input));
                }
                (month, day) = (if month <= 1 { found.1 } else { month }, if day <= 1 { found.2 } else { day });
            }
        }
        if !(1..=12).contains(&month) || !(1..=year.map_or(31, |year| days_in_month(year, month))).contains(&day) {
            return Err(out_of_range(input));
        }
        Ok(days_from_civil(year.unwrap_or(0), month, day))
    }

    /// Microseconds since midnight.
    fn time(&self, input: &str) -> Result<i64> {
        let or_else = |value: i64, other: i64| if value == 0 { other } else { value };
        let mut hour = or_else(self.hour, self.second_of_day / 3600);
        let minute = or_else(self.minute, self.second_of_day / 60 % 60);
        let second = or_else(self.second, self.second_of_day % 60);
        let micros = self.millis * 1000 + self.micros;
        if self.twelve_hour_clock {
            if !(1..=12).contains(&hour) {
                return Err(invalid(format!("hour \"{hour}\" is invalid for the 12-hour clock"))
                    .with_hint("Use the 24-hour clock, or give an hour between 1 and 12."));
            }
            hour = hour % 12 + 12 * self.afternoon;
        }
        let limits = [(hour, 24), (minute, 60), (second, 60), (micros, USECS_PER_SEC)];
        if limits.iter().any(|(value, end)| !(0..*end).contains(value)) {
            return Err(out_of_range(input));
        }
        Ok((hour * 3600 + minute * 60 + second) * USECS_PER_SEC + micros)
    }

    /// Seconds east; `None` if the input has no zone.
    fn offset(&self, input: &str) -> Result<Option<i64>> {
        if !(0..=15).contains(&self.zone_hours) || !(0..60).contains(&self.zone_minutes) {
            let message = format!("time zone displacement out of range: \"{input}\"");
            return Err(Error::new(SqlState::INVALID_TIME_ZONE_DISPLACEMENT, message));
        }
        Ok((self.zone_sign != 0).then_some(self.zone_sign * (self.zone_hours * 3600 + self.zone_minutes * 60)))
    }
}
