//! Dates, times and intervals as text.

use crate::format::{DateOrder, DateStyle, FormatSettings, IntervalStyle};
use crate::value::{
    Civil, DATE_INFINITY, DATE_NEG_INFINITY, Interval, TIMESTAMP_INFINITY, TIMESTAMP_NEG_INFINITY, TimeOfDay, TimeZone,
    civil_from_days, split_timestamp,
};

const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// From the weekday of 2000-01-01.
const WEEKDAYS: [&str; 7] = ["Sat", "Sun", "Mon", "Tue", "Wed", "Thu", "Fri"];

/// A date in the session's `DateStyle`.
pub(super) fn write_date(days: i32, settings: &FormatSettings, out: &mut impl std::fmt::Write) -> std::fmt::Result {
    match days {
        DATE_INFINITY => return out.write_str("infinity"),
        DATE_NEG_INFINITY => return out.write_str("-infinity"),
        _ => {}
    }
    let civil = civil_from_days(days);
    write_numeric_date(&civil, settings, out)?;
    if civil.year > 0 { Ok(()) } else { out.write_str(" BC") }
}

/// The year as it is written: there is no year 0 between 1 BC and 1 AD.
fn year_of_era(civil: &Civil) -> i64 {
    let year = i64::from(civil.year);
    if year > 0 { year } else { 1 - year }
}

fn write_numeric_date(civil: &Civil, settings: &FormatSettings, out: &mut impl std::fmt::Write) -> std::fmt::Result {
    let (year, month, day) = (year_of_era(civil), civil.month, civil.day);
    let (first, second) = if settings.date_order == DateOrder::Dmy { (day, month) } else { (month, day) };
    match settings.date_output {
        DateStyle::Iso => write!(out, "{year:04}-{month:02}-{day:02}"),
        DateStyle::Sql => write!(out, "{first:02}/{second:02}/{year:04}"),
        DateStyle::Postgres => write!(out, "{first:02}-{second:02}-{year:04}"),
        DateStyle::German => write!(out, "{day:02}.{month:02}.{year:04}"),
    }
}

pub(crate) fn write_time(micros: i64, out: &mut impl std::fmt::Write) -> std::fmt::Result {
    let TimeOfDay { hour, minute, second, micro } = TimeOfDay::new(micros);
    write!(out, "{hour:02}:{minute:02}:")?;
    write_seconds(second, micro, true, out)
}

/// Seconds with as many digits after the point as needed.
fn write_seconds(second: i64, micro: i64, padded: bool, out: &mut impl std::fmt::Write) -> std::fmt::Result {
    if padded {
        write!(out, "{second:02}")?;
    } else {
        write!(out, "{second}")?;
    }
    if micro == 0 {
        return Ok(());
    }
    let fraction = format!("{micro:06}");
    write!(out, ".{}", fraction.trim_end_matches('0'))
}

/// A timestamp in the session's `DateStyle`. With a `zone`, `micros` is in UTC and is written as local time.
pub(super) fn write_timestamp(
    micros: i64,
    zone: Option<&TimeZone>,
    settings: &FormatSettings,
    out: &mut impl std::fmt::Write,
) -> std::fmt::Result {
    match micros {
        TIMESTAMP_INFINITY => return out.write_str("infinity"),
        TIMESTAMP_NEG_INFINITY => return out.write_str("-infinity"),
        _ => {}
    }
    let offset = zone.map_or(0, |zone| zone.offset_at(micros));
    let (days, time) = split_timestamp(micros.saturating_add(i64::from(offset) * 1_000_000));
    let civil = civil_from_days(days);
    if settings.date_output == DateStyle::Postgres {
        let (weekday, month) = (WEEKDAYS[days.rem_euclid(7) as usize], MONTHS[civil.month as usize - 1]);
        if settings.date_order == DateOrder::Dmy {
            write!(out, "{weekday} {:02} {month} ", civil.day)?;
        } else {
            write!(out, "{weekday} {month} {:02} ", civil.day)?;
        }
        write_time(time, out)?;
        write!(out, " {:04}", year_of_era(&civil))?;
    } else {
        write_numeric_date(&civil, settings, out)?;
        out.write_char(' ')?;
        write_time(time, out)?;
    }
    match zone {
        Some(_) if settings.date_output == DateStyle::Iso => write_offset(offset, out)?,
        Some(zone) => write!(out, " {:.10}", zone.abbreviation_at(micros))?,
        None => {}
    }
    if civil.year > 0 { Ok(()) } else { out.write_str(" BC") }
}

/// `+02`, `-05:30`
pub(crate) fn write_offset(offset: i32, out: &mut impl std::fmt::Write) -> std::fmt::Result {
    let seconds = offset.abs();
    write!(out, "{}{:02}", if offset < 0 { '-' } else { '+' }, seconds / 3600)?;
    if seconds % 3600 != 0 {
        write!(out, ":{:02}", seconds / 60 % 60)?;
    }
    if seconds % 60 != 0 {
        write!(out, ":{:02}", seconds % 60)?;
    }
    Ok(())
}

/// The parts of an interval as they are printed. Years and months share a sign, and so do the parts of the time.
struct IntervalParts {
    year: i64,
    month: i64,
    day: i64,
    hour: i64,
    minute: i64,
    second: i64,
    micro: i64,
}

impl IntervalParts {
    fn new(interval: &Interval) -> IntervalParts {
        let time = interval.micros;
        IntervalParts {
            year: i64::from(interval.months / 12),
            month: i64::from(interval.months % 12),
            day: i64::from(interval.days),
            hour: time / 3_600_000_000,
            minute: time / 60_000_000 % 60,
            second: time / 1_000_000 % 60,
            micro: time % 1_000_000,
        }
    }

    fn has_time(&self) -> bool {
        self.hour != 0 || self.minute != 0 || self.second != 0 || self.micro != 0
    }

    fn time_is_negative(&self) -> bool {
        self.hour < 0 || self.minute < 0 || self.second < 0 || self.micro < 0
    }
}

pub(crate) fn write_interval(
    interval: &Interval,
    style: IntervalStyle,
    out: &mut impl std::fmt::Write,
) -> std::fmt::Result {
    if interval.is_infinite() {
        return out.write_str(if interval.months > 0 { "infinity" } else { "-infinity" });
    }
    let shown = IntervalParts::new(interval);
    match style {
        IntervalStyle::Postgres => write_interval_postgres(&shown, out),
        IntervalStyle::PostgresVerbose => write_interval_verbose(&shown, out),
        IntervalStyle::SqlStandard => write_interval_standard(&shown, out),
        IntervalStyle::Iso8601 => write_interval_iso(&shown, out),
    }
}

fn write_interval_postgres(shown: &IntervalParts, out: &mut impl std::fmt::Write) -> std::fmt::Result {
    let (mut empty, mut before) = (true, false);
    for (value, unit) in [(shown.year, "year"), (shown.month, "mon"), (shown.day, "day")] {
        if value == 0 {
            continue;
        }
        let space = if empty { "" } else { " " };
        let sign = if before && value > 0 { "+" } else { "" };
        write!(out, "{space}{sign}{value} {unit}{}", if value == 1 { "" } else { "s" })?;
        before = value < 0;
        empty = false;
    }
    if empty || shown.has_time() {
        let space = if empty { "" } else { " " };
        let sign = match (shown.time_is_negative(), before) {
            (true, _) => "-",
            (false, true) => "+",
            (false, false) => "",
        };
        write!(out, "{space}{sign}{:02}:{:02}:", shown.hour.abs(), shown.minute.abs())?;
        write_seconds(shown.second.abs(), shown.micro.abs(), true, out)?;
    }
    Ok(())
}

fn write_interval_verbose(shown: &IntervalParts, out: &mut impl std::fmt::Write) -> std::fmt::Result {
    let (mut empty, mut before) = (true, false);
    out.write_str("@")?;
    for (value, unit) in
        [(shown.year, "year"), (shown.month, "mon"), (shown.day, "day"), (shown.hour, "hour"), (shown.minute, "min")]
    {
        if value == 0 {
            continue;
        }
        if empty {
            before = value < 0;
        }
        let value = if before { -value } else { value };
        write!(out, " {value} {unit}{}", if value == 1 { "" } else { "s" })?;
        empty = false;
    }
    if shown.second != 0 || shown.micro != 0 {
        out.write_str(" ")?;
        let negative = shown.second < 0 || shown.micro < 0;
        if empty {
            before = negative;
        } else if negative != before {
            out.write_str("-")?;
        }
        write_seconds(shown.second.abs(), shown.micro.abs(), false, out)?;
        let one = shown.second.abs() == 1 && shown.micro == 0;
        out.write_str(if one { " sec" } else { " secs" })?;
        empty = false;
    }
    if empty {
        out.write_str(" 0")?;
    }
    if before { out.write_str(" ago") } else { Ok(()) }
}

fn write_interval_iso(shown: &IntervalParts, out: &mut impl std::fmt::Write) -> std::fmt::Result {
    if shown.year == 0 && shown.month == 0 && shown.day == 0 && !shown.has_time() {
        return out.write_str("PT0S");
    }
    let part = |out: &mut dyn std::fmt::Write, value: i64, unit: char| {
        if value == 0 { Ok(()) } else { write!(out, "{value}{unit}") }
    };
    out.write_str("P")?;
    part(out, shown.year, 'Y')?;
    part(out, shown.month, 'M')?;
    part(out, shown.day, 'D')?;
    if shown.has_time() {
        out.write_str("T")?;
    }
    part(out, shown.hour, 'H')?;
    part(out, shown.minute, 'M')?;
    if shown.second != 0 || shown.micro != 0 {
        if shown.second < 0 || shown.micro < 0 {
            out.write_str("-")?;
        }
        write_seconds(shown.second.abs(), shown.micro.abs(), false, out)?;
        out.write_str("S")?;
    }
    Ok(())
}

fn write_interval_standard(shown: &IntervalParts, out: &mut impl std::fmt::Write) -> std::fmt::Result {
    let months_negative = shown.year < 0 || shown.month < 0;
    let months_positive = shown.year > 0 || shown.month > 0;
    let time_negative = shown.time_is_negative();
    let time_positive = shown.has_time() && !time_negative;
    let negative = months_negative || shown.day < 0 || time_negative;
    let positive = months_positive || shown.day > 0 || time_positive;
    let has_months = months_negative || months_positive;
    let has_days_or_time = shown.day != 0 || shown.has_time();
    if !negative && !positive {
        return out.write_str("0");
    }
    let (year, month, day) = (shown.year.abs(), shown.month.abs(), shown.day.abs());
    let (hour, minute) = (shown.hour.abs(), shown.minute.abs());
    if (negative && positive) || (has_months && has_days_or_time) {
        let sign = |negative: bool| if negative { '-' } else { '+' };
        write!(out, "{}{year}-{month} {}{day} ", sign(months_negative), sign(shown.day < 0))?;
        write!(out, "{}{hour}:{minute:02}:", sign(time_negative))?;
        return write_seconds(shown.second.abs(), shown.micro.abs(), true, out);
    }
    if negative {
        out.write_str("-")?;
    }
    if has_months {
        return write!(out, "{year}-{month}");
    }
    if day != 0 {
        write!(out, "{day} ")?;
    }
    write!(out, "{hour}:{minute:02}:")?;
    write_seconds(shown.second.abs(), shown.micro.abs(), true, out)
}
