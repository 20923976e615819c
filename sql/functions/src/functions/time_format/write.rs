//! `to_char` of timestamps and intervals.

use super::{DAYS, Field, Item, JULIAN_2000, MONTHS, ROMAN_MONTHS, parse};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::functions::date_parts::{day_of_week, iso_week};
use crate::functions::numeric_format::ordinal;
use crate::value::{
    Civil, TimeOfDay, USECS_PER_SEC, Value, civil_from_days, days_from_civil, is_infinite, mismatch, split_timestamp,
};

/// The parts of a timestamp or an interval. Those of an interval may be zero or negative.
struct Parts {
    civil: Civil,
    /// Days since 2000-01-01; `None` for an interval.
    days: Option<i32>,
    /// Microseconds since midnight.
    micros: i64,
    /// Empty without a time zone.
    zone: String,
    /// Seconds east.
    offset: i32,
}

/// `to_char(timestamp, pattern)`
pub(in crate::functions) fn to_char_timestamp(context: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let pattern = a[1].as_str().ok_or_else(|| mismatch("text", &a[1]))?;
    let parts = match &a[0] {
        Value::Timestamp(micros) | Value::TimestampTz(micros) if is_infinite(*micros) => return Ok(Value::Null),
        Value::Interval(interval) if interval.is_infinite() => return Ok(Value::Null),
        Value::Timestamp(local) => Parts::of_local(*local),
        Value::TimestampTz(utc) => {
            let zone = &context.format().time_zone;
            let local = Parts::of_local(zone.to_local(*utc));
            Parts { zone: zone.abbreviation_at(*utc), offset: zone.offset_at(*utc), ..local }
        }
        Value::Interval(interval) => Parts {
            civil: Civil { year: interval.months / 12, month: interval.months % 12, day: interval.days },
            days: None,
            micros: interval.micros,
            zone: String::new(),
            offset: 0,
        },
        other => return Err(mismatch("timestamp", other)),
    };
    if pattern.is_empty() {
        return Ok(Value::Null);
    }
    let mut out = String::new();
    for item in parse(pattern) {
        match item {
            Item::Separator(character) | Item::Literal(character) => out.push(character),
            Item::Field(field) => {
                crate::cancel::check_interrupt()?;
                match parts.number(&field)? {
                    Some(number) => {
                        out.push_str(&number);
                        out.extend(field.ordinal.map(|case| case.apply(ordinal(&number))));
                    }
                    None => out.push_str(&parts.text(&field)?),
                }
            }
        }
    }
    Ok(Value::text(out))
}

impl Parts {
    fn of_local(local: i64) -> Parts {
        let (days, micros) = split_timestamp(local);
        Parts { civil: civil_from_days(days), days: Some(days), micros, zone: String::new(), offset: 0 }
    }

    /// Days since 2000-01-01, for fields that need a calendar date.
    fn calendar_days(&self) -> Result<i32, Error> {
        self.days.ok_or_else(|| {
            Error::new(SqlState::INVALID_DATETIME_FORMAT, "invalid format specification for an interval value")
                .with_hint("Intervals are not tied to specific calendar dates.")
        })
    }

    /// The year as written: there is no year 0.
    fn shown_year(&self, year: i64) -> i64 {
        if self.days.is_none() || year > 0 { year } else { 1 - year }
    }

    /// A field that is a number and may take an ordinal suffix; `None` for other fields.
    fn number(&self, field: &Field<'_>) -> Result<Option<String>, Error> {
        let [year, month, day] = [self.civil.year, self.civil.month, self.civil.day].map(i64::from);
        let TimeOfDay { hour, minute, second, micro } = TimeOfDay::new(self.micros);
        let padded =
            |value: i64, width: usize| format!("{value:0width$}", width = if field.fill_mode { 0 } else { width });
        // The minus sign takes no digit's place if `whole`, of which the value is a part, is negative.
        let signed = |value: i64, width: usize, whole: i64| padded(value, width + usize::from(whole < 0));
        let last_digits = |year: i64, count: usize| match count {
            4 => signed(year, 4, year),
            1 => (year % 10).to_string(),
            _ => signed(year % 10i64.pow(count as u32), count, year),
        };
        let fraction = |digits: usize| format!("{:0digits$}", micro / 10i64.pow(6 - digits as u32));
        let day_of_year = match self.days {
            Some(days) => i64::from(days) - days_from_civil(year, 1, 1) + 1,
            None => (year * 12 + month) * 30 + day,
        };
        let iso_weekday = |days: i32| (day_of_week(days) + 6) % 7 + 1;
        Ok(Some(match field.keyword {
            "YYYY" | "YYY" | "YY" | "Y" => last_digits(self.shown_year(year), field.keyword.len()),
            "IYYY" | "IYY" | "IY" | "I" => {
                last_digits(self.shown_year(iso_week(self.calendar_days()?).0), field.keyword.len())
            }
            "Y,YYY" => format!("{},{:03}", self.shown_year(year) / 1000, self.shown_year(year) % 1000),
            "CC" => {
                let century = match self.days {
                    None => year / 100,
                    Some(_) if year > 0 => (year - 1) / 100 + 1,
                    Some(_) => year / 100 - 1,
                };
                signed(century, 2, century)
            }
            "Q" if month != 0 => ((month - 1) / 3 + 1).to_string(),
            "MM" => signed(month, 2, month),
            "WW" => padded((day_of_year - 1) / 7 + 1, 2),
            "IW" => padded(iso_week(self.calendar_days()?).1, 2),
            "W" => ((day - 1) / 7 + 1).to_string(),
            "DDD" => padded(day_of_year, 3),
            "IDDD" => {
                let days = self.calendar_days()?;
                padded((iso_week(days).1 - 1) * 7 + iso_weekday(days), 3)
            }
            "DD" => padded(day, 2),
            "D" => (day_of_week(self.calendar_days()?) + 1).to_string(),
            "ID" => iso_weekday(self.calendar_days()?).to_string(),
            "J" => (days_from_civil(year, month, day) + JULIAN_2000).to_string(),
            "HH24" => signed(hour, 2, hour),
            "HH" | "HH12" => signed(if hour % 12 == 0 { 12 } else { hour % 12 }, 2, hour),
            "MI" => signed(minute, 2, minute),
            "SS" => signed(second, 2, second),
            "SSSS" | "SSSSS" => (self.micros / USECS_PER_SEC).to_string(),
            "FF1" => fraction(1),
            "FF2" => fraction(2),
            "FF3" | "MS" => fraction(3),
            "FF4" => fraction(4),
            "FF5" => fraction(5),
            "FF6" | "US" => fraction(6),
            _ => return Ok(None),
        }))
    }

    /// Any field that is not a [number](Self::number).
    fn text(&self, field: &Field<'_>) -> Result<String, Error> {
        let Civil { year, month, .. } = self.civil;
        let name = |name: &str, width: usize| {
            format!("{:width$}", field.case.apply(name), width = if field.fill_mode { 0 } else { width })
        };
        let is_afternoon = TimeOfDay::new(self.micros).hour % 24 >= 12;
        match field.keyword {
            "AM" | "PM" => return Ok(name(if is_afternoon { "PM" } else { "AM" }, 0)),
            "A.M." | "P.M." => return Ok(name(if is_afternoon { "P.M." } else { "A.M." }, 0)),
            "RM" if month != 0 || year != 0 => {
                // The months of a negative interval count backwards from December.
                let index = if month < 0 || (month == 0 && year < 0) { month } else { month - 1 };
                return Ok(name(ROMAN_MONTHS[index.rem_euclid(12) as usize], 4));
            }
            "RM" | "Q" | "FX" => return Ok(String::new()),
            _ => {}
        }
        let weekday = DAYS[day_of_week(self.calendar_days()?) as usize];
        let month = MONTHS[month as usize - 1];
        let width = if field.translated { 0 } else { 9 };
        let sign = if self.offset < 0 { '-' } else { '+' };
        let (hours, minutes) = (self.offset.abs() / 3600, self.offset.abs() / 60 % 60);
        Ok(match field.keyword {
            "MONTH" => name(month, width),
            "MON" => name(&month[..3], 0),
            "DAY" => name(weekday, width),
            "DY" => name(&weekday[..3], 0),
            "AD" | "BC" => name(if year > 0 { "AD" } else { "BC" }, 0),
            "A.D." | "B.C." => name(if year > 0 { "A.D." } else { "B.C." }, 0),
            "TZ" => name(&self.zone, 0),
            "TZH" => format!("{sign}{hours:02}"),
            "TZM" => format!("{minutes:02}"),
            "OF" => {
                let hours = if field.fill_mode { format!("{sign}{hours}") } else { format!("{sign}{hours:02}") };
                if self.offset % 3600 == 0 { hours } else { format!("{hours}:{minutes:02}") }
            }
            other => return Err(Error::internal(format!("the pattern {other} has no output"))),
        })
    }
}
