//! Reading dates and times as PostgreSQL does: ISO 8601, names of months, numbers in the order of `DateStyle`, time
//! zones, and the words `now`, `today`, `tomorrow`, `yesterday`, `epoch`, `infinity`.
//!
//! The input is split into fields as by PostgreSQL's `ParseDateTime`. Each field is then interpreted according to the
//! fields before it.

use crate::corrections::Correction;
use crate::error::{Error, SqlState};
use crate::format::date_fields::{Field, InputError, is_day_of_week, month, split};
use crate::format::{DateOrder, FormatSettings};
use crate::value::{
    DATE_INFINITY, DATE_NEG_INFINITY, TIMESTAMP_INFINITY, TIMESTAMP_NEG_INFINITY, TimeZone, UNIX_EPOCH_DAYS,
    USECS_PER_DAY, USECS_PER_SEC, check_timestamp, days_from_civil, days_in_month, split_timestamp,
    timestamp_from_parts,
};

const YEAR: u8 = 1;
const MONTH: u8 = 2;
const DAY: u8 = 4;
const WHOLE_DATE: u8 = YEAR | MONTH | DAY;

/// The point in time that the input denotes.
enum Moment {
    /// A word that stands for a whole timestamp.
    Infinity,
    NegInfinity,
    Epoch,
    Now,
    /// Days from today.
    Today(i64),
    /// The time given by the fields.
    Fields,
}

#[derive(Clone, PartialEq)]
enum Zone {
    /// Seconds east.
    Offset(i32),
    Named(TimeZone),
}

/// The fields read so far.
struct Reader {
    order: DateOrder,
    moment: Moment,
    seen: u8,
    year: i64,
    month: i64,
    day: i64,
    short_year: bool,
    month_by_name: bool,
    day_of_year: Option<i64>,
    before_christ: bool,
    time: Option<i64>,
    /// The hour as written, before a 60th second carries into it.
    hour: Option<i64>,
    afternoon: Option<bool>,
    zone: Option<Zone>,
    /// The zone was given by a name whose offset depends on the date.
    zone_needs_date: bool,
    /// A `T` has announced the time.
    time_next: bool,
}

impl Reader {
    fn read(input: &str, order: DateOrder) -> Result<Reader, InputError> {
        let mut reader = Reader {
            order,
            moment: Moment::Fields,
            seen: 0,
            year: 0,
            month: 0,
            day: 0,
            short_year: false,
            month_by_name: false,
            day_of_year: None,
            before_christ: false,
            time: None,
            hour: None,
            afternoon: None,
            zone: None,
            zone_needs_date: false,
            time_next: false,
        };
        let fields = split(input)?;
        if fields.is_empty() {
            return Err(InputError::Format);
        }
        for field in fields {
            reader.field(field)?;
        }
        reader.finish()
    }

    fn field(&mut self, field: Field<'_>) -> Result<(), InputError> {
        match field {
            Field::Time(text) => self.clock(text),
            Field::Date(text) => self.date(text),
            Field::Number(text) => self.number(text),
            Field::Word(word) => self.word(word),
            Field::ZoneName(name) => {
                let zone = TimeZone::parse(name).ok_or_else(|| InputError::Zone(name.to_owned()))?;
                self.set_named_zone(zone)
            }
            Field::Offset(text) => {
                if self.time.is_none() && self.seen != WHOLE_DATE {
                    return Err(InputError::Format);
                }
                let offset = offset(text)?;
                // UTC+2 and the like: a name before the number takes its sign along.
                self.set_zone(Zone::Offset(offset))
            }
        }
    }

    fn set_zone(&mut self, zone: Zone) -> Result<(), InputError> {
        if self.zone.replace(zone).is_some() { Err(InputError::Format) } else { Ok(()) }
    }

    fn set_named_zone(&mut self, zone: TimeZone) -> Result<(), InputError> {
        self.zone_needs_date = self.seen != WHOLE_DATE && !zone.has_one_offset();
        self.set_zone(Zone::Named(zone))
    }

    fn set(&mut self, part: u8, value: i64) -> Result<(), InputError> {
        if self.seen & part != 0 {
            return Err(InputError::Format);
        }
        self.seen |= part;
        match part {
            YEAR => self.year = value,
            MONTH => self.month = value,
            _ => self.day = value,
        }
        Ok(())
    }

    fn set_year(&mut self, value: i64, digits: usize) -> Result<(), InputError> {
        self.short_year = digits <= 2;
        self.set(YEAR, value)
    }

    fn clock(&mut self, text: &str) -> Result<(), InputError> {
        let time = clock(text)?;
        if Correction::DateTimeInput.is_active() {
            if time > USECS_PER_DAY {
                return Err(InputError::Range);
            }
            // `mm:ss.fff` has no hour.
            let has_hour = !text.contains('.') || text.matches(':').count() == 2;
            self.hour = text.split(':').next().filter(|_| has_hour).map(digits).transpose()?;
        }
        if self.time.replace(time).is_some() { Err(InputError::Format) } else { Ok(()) }
    }

    /// `1999-01-08`, `1/8/1999`, `08-Jan-1999`
    fn date(&mut self, text: &str) -> Result<(), InputError> {
        // `040506-08` where a time is expected: a packed time and a zone.
        if (self.time_next || self.seen == WHOLE_DATE)
            && self.time.is_none()
            && Correction::DateTimeInput.is_active()
            && let Some(sign) = text.find('-').filter(|sign| text.rfind('-') == Some(*sign))
        {
            self.number(&text[..sign])?;
            return self.set_zone(Zone::Offset(offset(&text[sign..])?));
        }
        let parts: Vec<&str> = text.split(['-', '/', '.']).filter(|part| !part.is_empty()).collect();
        if parts.len() > 3 {
            return Err(InputError::Format);
        }
        // Look for a month name first, because it determines the meaning of the numbers around it.
        for part in &parts {
            if part.starts_with(|c: char| c.is_ascii_alphabetic()) {
                let number = month(part).ok_or(InputError::Format)?;
                self.month_by_name = true;
                self.set(MONTH, number)?;
            }
        }
        for part in parts {
            if part.starts_with(|c: char| c.is_ascii_digit()) {
                self.date_number(part)?;
            }
        }
        if self.seen == WHOLE_DATE { Ok(()) } else { Err(InputError::Format) }
    }

    fn number(&mut self, text: &str) -> Result<(), InputError> {
        let (whole, fraction) = text.split_once('.').map_or((text, None), |(whole, fraction)| (whole, Some(fraction)));
        // 1999.008: year and day of the year
        if self.seen == 0 && fraction.is_some_and(|fraction| fraction.len() == 3) && !self.time_next {
            return self.date(text);
        }
        let packed_date =
            self.seen == 0 && fraction.is_none() && (whole.len() == 8 || whole.len() == 6) && !self.time_next;
        if packed_date {
            let (year, rest) = whole.split_at(whole.len() - 4);
            self.set_year(digits(year)?, year.len())?;
            self.set(MONTH, digits(&rest[..2])?)?;
            return self.set(DAY, digits(&rest[2..])?);
        }
        let whole_date = self.seen == WHOLE_DATE;
        if self.time.is_none() && (self.time_next || whole_date) {
            let hour_only = self.time_next && whole.len() == 2;
            if !(matches!(whole.len(), 4 | 6) || hour_only) {
                return Err(InputError::Format);
            }
            let pair = |i: usize| whole.get(2 * i..2 * i + 2).map_or(Ok(0), digits);
            let time = time_of(pair(0)?, pair(1)?, pair(2)?, fraction.unwrap_or(""))?;
            self.time = Some(time);
            return Ok(());
        }
        if fraction.is_some() { Err(InputError::Format) } else { self.date_number(whole) }
    }

    /// PostgreSQL's `DecodeNumber`: a bare number fills the next missing field, in the order of `DateStyle`.
    fn date_number(&mut self, text: &str) -> Result<(), InputError> {
        let value = digits(text)?;
        let long = text.len() >= 3;
        match self.seen {
            0 if long || self.order == DateOrder::Ymd => self.set_year(value, text.len()),
            0 if self.order == DateOrder::Dmy => self.set(DAY, value),
            0 => self.set(MONTH, value),
            YEAR if text.len() == 3 && (1..=366).contains(&value) => {
                self.day_of_year = Some(value);
                self.seen = WHOLE_DATE;
                Ok(())
            }
            YEAR => self.set(MONTH, value),
            MONTH if self.month_by_name && (long || self.order == DateOrder::Ymd) => self.set_year(value, text.len()),
            MONTH => self.set(DAY, value),
            seen if seen == YEAR | MONTH => {
                if self.month_by_name && long && self.short_year {
                    // The first number was the day after all.
                    self.day = self.year;
                    self.seen |= DAY;
                    self.year = value;
                    self.short_year = false;
                    return Ok(());
                }
                self.set(DAY, value)
            }
            DAY => self.set(MONTH, value),
            seen if seen == MONTH | DAY => self.set_year(value, text.len()),
            _ => Err(InputError::Format),
        }
    }

    fn word(&mut self, word: &str) -> Result<(), InputError> {
        let lower = word.to_ascii_lowercase();
        match lower.as_str() {
            "infinity" | "+infinity" | "inf" | "+inf" => self.moment = Moment::Infinity,
            "-infinity" | "-inf" => self.moment = Moment::NegInfinity,
            "epoch" => self.moment = Moment::Epoch,
            "now" => self.moment = Moment::Now,
            "today" => self.moment = Moment::Today(0),
            "tomorrow" => self.moment = Moment::Today(1),
            "yesterday" => self.moment = Moment::Today(-1),
            "allballs" => {
                self.time = Some(0);
                self.zone = Some(Zone::Offset(0));
            }
            "am" | "pm" if self.time.is_some() && self.afternoon.is_none() => self.afternoon = Some(lower == "pm"),
            "bc" | "ad" => self.before_christ = lower == "bc",
            "t" if !self.time_next && (self.seen == WHOLE_DATE || self.time.is_none()) => self.time_next = true,
            "at" | "on" => {}
            _ => {
                if let Some(days) =
                    lower.strip_prefix('j').filter(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
                {
                    let civil = crate::value::civil_from_days(
                        i32::try_from(digits(days)? - 2_451_545).map_err(|_| InputError::Range)?,
                    );
                    (self.year, self.month, self.day) = (civil.year.into(), civil.month.into(), civil.day.into());
                    if civil.year <= 0 {
                        self.before_christ = true;
                        self.year = 1 - self.year;
                    }
                    self.seen = WHOLE_DATE;
                } else if let Some(number) = month(&lower) {
                    // "8 Jan": the previous number was the day.
                    if self.seen & MONTH != 0
                        && !self.month_by_name
                        && self.seen & DAY == 0
                        && (1..=31).contains(&self.month)
                    {
                        self.day = self.month;
                        self.seen = (self.seen & !MONTH) | DAY;
                    }
                    self.month_by_name = true;
                    self.set(MONTH, number)?;
                } else if is_day_of_week(&lower) {
                } else if let Some(zone) = TimeZone::of_abbreviation(&lower) {
                    self.set_zone(Zone::Named(zone))?;
                } else if let Some(zone) =
                    TimeZone::parse(&lower).filter(|_| self.time.is_some() || self.seen == WHOLE_DATE)
                {
                    self.set_named_zone(zone)?;
                } else {
                    return Err(InputError::Format);
                }
            }
        }
        Ok(())
    }

    fn finish(mut self) -> Result<Reader, InputError> {
        if let (Some(afternoon), Some(time)) = (self.afternoon, self.time) {
            let hour = self.hour.unwrap_or(time / (3600 * USECS_PER_SEC));
            if hour > 12 || (hour == 0 && !Correction::DateTimeInput.is_active()) {
                return Err(InputError::Range);
            }
            let noon = 12 * 3600 * USECS_PER_SEC;
            let morning = if hour == 12 { time - noon } else { time };
            self.time = Some(if afternoon { morning + noon } else { morning });
        }
        if self.seen == WHOLE_DATE {
            if self.before_christ {
                if self.year <= 0 {
                    return Err(InputError::Range);
                }
                self.year = 1 - self.year;
            } else if self.short_year {
                self.year += if self.year < 70 { 2000 } else { 1900 };
            } else if self.year <= 0 {
                return Err(InputError::Range);
            }
            if let Some(day) = self.day_of_year {
                let first = days_from_civil(self.year, 1, 1);
                if first + day > days_from_civil(self.year + 1, 1, 1) {
                    return Err(InputError::Range);
                }
                let civil = crate::value::civil_from_days((first + day - 1) as i32);
                (self.month, self.day) = (civil.month.into(), civil.day.into());
            }
            if !(1..=12).contains(&self.month) {
                return Err(if self.month_by_name { InputError::Range } else { InputError::Order });
            }
            if self.day < 1 || self.day > 31 {
                return Err(InputError::Order);
            }
            if self.day > days_in_month(self.year, self.month) {
                return Err(InputError::Range);
            }
        } else if self.seen != 0 {
            return Err(InputError::Format);
        }
        Ok(self)
    }

    /// Days since 2000-01-01 of the date read.
    fn days(&self) -> Result<i64, InputError> {
        if self.seen == WHOLE_DATE {
            Ok(days_from_civil(self.year, self.month, self.day))
        } else {
            Err(InputError::Format)
        }
    }
}

fn digits(text: &str) -> Result<i64, InputError> {
    if text.len() > 9 {
        return Err(InputError::Range);
    }
    text.parse().map_err(|_| InputError::Format)
}

/// `04:05`, `04:05:06.789`
fn clock(text: &str) -> Result<i64, InputError> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let parts: Vec<&str> = whole.split(':').collect();
    match parts.as_slice() {
        [hour, minute] if fraction.is_empty() => time_of(digits(hour)?, digits(minute)?, 0, ""),
        // mm:ss.fff
        [minute, second] => time_of(0, digits(minute)?, digits(second)?, fraction),
        [hour, minute, second] => time_of(digits(hour)?, digits(minute)?, digits(second)?, fraction),
        _ => Err(InputError::Format),
    }
}

fn time_of(hour: i64, minute: i64, second: i64, fraction: &str) -> Result<i64, InputError> {
    let micros = if fraction.is_empty() { 0 } else { fraction_micros(fraction)? };
    // 24:00:00 is the end of the day; 60 seconds carry.
    let end = hour == 24 && minute == 0 && second == 0 && micros == 0;
    if (!(0..=23).contains(&hour) && !end) || !(0..=59).contains(&minute) || !(0..=60).contains(&second) {
        return Err(InputError::Range);
    }
    Ok((hour * 3600 + minute * 60 + second) * USECS_PER_SEC + micros)
}

/// Microseconds in a decimal fraction of a second, rounded.
fn fraction_micros(fraction: &str) -> Result<i64, InputError> {
    if !fraction.bytes().all(|b| b.is_ascii_digit()) {
        return Err(InputError::Format);
    }
    let value: f64 = format!("0.{fraction}").parse().map_err(|_| InputError::Format)?;
    Ok((value * 1e6).round_ties_even() as i64)
}

/// `+02`, `-0530`, `+05:30:15`: seconds east
fn offset(text: &str) -> Result<i32, InputError> {
    let negative = text.starts_with('-');
    let body = text[1..].trim_start();
    let parts: Vec<&str> = body.split(':').collect();
    let number = |part: &str| digits(part).and_then(|n| i32::try_from(n).map_err(|_| InputError::Displacement));
    let (hours, minutes, seconds) = match parts.as_slice() {
        [packed] if packed.len() > 4 => (
            number(&packed[..packed.len() - 4])?,
            number(&packed[packed.len() - 4..packed.len() - 2])?,
            number(&packed[packed.len() - 2..])?,
        ),
        [packed] if packed.len() > 2 => (number(&packed[..packed.len() - 2])?, number(&packed[packed.len() - 2..])?, 0),
        [hours] => (number(hours)?, 0, 0),
        [hours, minutes] => (number(hours)?, number(minutes)?, 0),
        [hours, minutes, seconds] => (number(hours)?, number(minutes)?, number(seconds)?),
        _ => return Err(InputError::Format),
    };
    if hours > 15 || minutes > 59 || seconds > 59 {
        return Err(InputError::Displacement);
    }
    let total = hours * 3600 + minutes * 60 + seconds;
    Ok(if negative { -total } else { total })
}

/// Reads an offset from Greenwich such as `+02` or `-05:30`: seconds east. `None` if the text is not a signed number.
///
/// # Errors
/// 22023 if it is out of range.
pub fn parse_zone_offset(text: &str) -> Result<Option<i32>, Error> {
    if !text.starts_with(['+', '-']) {
        return Ok(None);
    }
    match offset(text) {
        Ok(seconds) => Ok(Some(seconds)),
        Err(InputError::Format) => Ok(None),
        Err(_) => {
            Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("numeric time zone \"{text}\" out of range")))
        }
    }
}

/// Reads a date: days since 2000-01-01.
///
/// # Errors
/// 22007, 22008.
pub fn parse_date(input: &str, settings: &FormatSettings) -> Result<i32, Error> {
    let fault = |fault: InputError| fault.error("date", input);
    let reader = Reader::read(input, settings.date_order).map_err(fault)?;
    let days = match reader.moment {
        Moment::Infinity => return Ok(DATE_INFINITY),
        Moment::NegInfinity => return Ok(DATE_NEG_INFINITY),
        Moment::Epoch => i64::from(UNIX_EPOCH_DAYS),
        Moment::Now => i64::from(today(settings)),
        Moment::Today(days) => i64::from(today(settings)) + days,
        Moment::Fields => reader.days().map_err(fault)?,
    };
    crate::value::check_date(days)
        .map_err(|_| Error::new(SqlState::DATETIME_FIELD_OVERFLOW, format!("date out of range: \"{input}\"")))
}

/// Reads a time of day: microseconds since midnight. A date before it is ignored.
///
/// # Errors
/// 22007, 22008.
pub fn parse_time(input: &str, settings: &FormatSettings) -> Result<i64, Error> {
    let fault = |fault: InputError| fault.error("time", input);
    // "040506" is a time here, not a date.
    let packed = input.trim();
    if matches!(packed.len(), 4 | 6) && packed.bytes().all(|b| b.is_ascii_digit()) {
        let part = |i: usize| packed.get(2 * i..2 * i + 2).map_or(Ok(0), digits);
        return part(0).and_then(|h| time_of(h, part(1)?, part(2)?, "")).map_err(fault);
    }
    let reader = read_time(input, settings.date_order).map_err(fault)?;
    Ok(reader.time.filter(|_| !matches!(reader.moment, Moment::Now)).unwrap_or_else(|| time_now(settings)))
}

/// Reads a time of day and its offset in seconds east. A zone, the session's by default, gets the offset that it has
/// on the given date, or else today.
pub(crate) fn parse_timetz(input: &str, settings: &FormatSettings) -> Result<(i64, i32), Error> {
    let fault = |fault: InputError| fault.error("time with time zone", input);
    let reader = read_time(input, settings.date_order).map_err(fault)?;
    let Some(time) = reader.time.filter(|_| !matches!(reader.moment, Moment::Now)) else {
        return Ok((time_now(settings), settings.time_zone.offset_at(settings.now())));
    };
    let zone = match &reader.zone {
        Some(Zone::Offset(offset)) => return Ok((time, *offset)),
        Some(Zone::Named(zone)) => zone,
        None => &settings.time_zone,
    };
    let days = reader.days().unwrap_or_else(|_| today(settings).into());
    let local = check_timestamp(timestamp_from_parts(days, time)).map_err(|_| fault(InputError::Range))?;
    Ok((time, ((local - zone.to_utc(local)) / USECS_PER_SEC) as i32))
}

/// Reads input that is `now` or has a time of day.
fn read_time(input: &str, order: DateOrder) -> Result<Reader, InputError> {
    let is_corrected = Correction::DateTimeInput.is_active();
    let read = Reader::read(input, order);
    let has_time = read.as_ref().is_ok_and(|reader| reader.time.is_some());
    // "040506.789" and "040506-08" are times here.
    let reader = if !has_time && is_corrected && !input.contains(':') {
        Reader::read(&format!("T {input}"), order).or(read)?
    } else {
        read?
    };
    if is_corrected && reader.zone_needs_date && reader.seen != WHOLE_DATE {
        return Err(InputError::Format);
    }
    match (&reader.moment, reader.time) {
        (Moment::Fields, Some(time)) if is_corrected && time > USECS_PER_DAY => Err(InputError::Range),
        (Moment::Now, _) | (Moment::Fields, Some(_)) => Ok(reader),
        _ => Err(InputError::Format),
    }
}

fn time_now(settings: &FormatSettings) -> i64 {
    split_timestamp(settings.time_zone.to_local(settings.now())).1
}

/// Reads a timestamp without time zone; a zone in the input is ignored, as in PostgreSQL.
///
/// # Errors
/// 22007, 22008.
pub fn parse_timestamp(input: &str, settings: &FormatSettings) -> Result<i64, Error> {
    read_timestamp(input, "timestamp", settings).map(|(local, _)| local)
}

/// Reads a timestamp with time zone; without a zone in the input it is that of the session.
///
/// # Errors
/// 22007, 22008, 22009, 22023 for an unknown zone.
pub fn parse_timestamptz(input: &str, settings: &FormatSettings) -> Result<i64, Error> {
    let (local, zone) = read_timestamp(input, "timestamp with time zone", settings)?;
    if local == TIMESTAMP_INFINITY || local == TIMESTAMP_NEG_INFINITY {
        return Ok(local);
    }
    let utc = match zone {
        Some(Zone::Offset(offset)) => local.saturating_sub(i64::from(offset) * USECS_PER_SEC),
        Some(Zone::Named(zone)) => zone.to_utc(local),
        None => settings.time_zone.to_utc(local),
    };
    check_timestamp(Some(utc)).map_err(|_| timestamp_range(input))
}

fn timestamp_range(input: &str) -> Error {
    Error::new(SqlState::DATETIME_FIELD_OVERFLOW, format!("timestamp out of range: \"{input}\""))
}

/// The local time in the input, and its zone if one is named.
fn read_timestamp(input: &str, ty: &str, settings: &FormatSettings) -> Result<(i64, Option<Zone>), Error> {
    let fault = |fault: InputError| fault.error(ty, input);
    let reader = Reader::read(input, settings.date_order).map_err(fault)?;
    let time = reader.time.unwrap_or(0);
    let days = match reader.moment {
        Moment::Infinity => return Ok((TIMESTAMP_INFINITY, None)),
        Moment::NegInfinity => return Ok((TIMESTAMP_NEG_INFINITY, None)),
        Moment::Epoch => return Ok((i64::from(UNIX_EPOCH_DAYS) * USECS_PER_DAY, Some(Zone::Offset(0)))),
        Moment::Now => return Ok((settings.time_zone.to_local(settings.now()), None)),
        Moment::Today(days) => i64::from(today(settings)) + days,
        Moment::Fields => reader.days().map_err(fault)?,
    };
    let local = check_timestamp(timestamp_from_parts(days, time)).map_err(|_| timestamp_range(input))?;
    Ok((local, reader.zone))
}

fn today(settings: &FormatSettings) -> i32 {
    split_timestamp(settings.time_zone.to_local(settings.now())).0
}
