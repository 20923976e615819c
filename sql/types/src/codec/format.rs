//! How values are written and read: PostgreSQL's text and binary wire formats, and the lines of COPY.
//!
//! Input is strict: whatever PostgreSQL rejects is rejected with the same SQLSTATE (22P02, 22P03, 22007, 22008).

pub mod copy;
pub mod copy_binary;

mod array_binary;
mod array_text;
mod binary;
mod binary_charset;
mod charset;
pub(crate) mod date_fields;
pub(crate) mod date_input;
pub(crate) mod date_output;
mod float;
pub(crate) mod input;
mod interval_input;
mod record;
mod text;
mod type_name;

pub use binary::{decode_binary, encode_binary};
pub use charset::Charset;
pub use date_input::{parse_date, parse_time, parse_timestamp, parse_timestamptz, parse_zone_offset};
pub use float::{write_float4, write_float8};
pub use input::utf8;
pub use interval_input::{parse_interval, parse_interval_fields};
pub use text::{decode_text, encode_text, parse_escaped, parse_hex, parse_value, to_text, undefined_relation};
pub use type_name::parse_type_name;

#[cfg(test)]
pub(crate) use date_output::write_interval;

use crate::error::{Error, SqlState};
use crate::value::TimeZone;

/// How dates and timestamps are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum DateStyle {
    /// `1997-12-17 07:37:16-08`
    #[default]
    Iso,
    /// `12/17/1997 07:37:16 PST`
    Sql,
    /// `Wed Dec 17 07:37:16 1997 PST`
    Postgres,
    /// `17.12.1997 07:37:16 PST`
    German,
}

/// The order of day and month in text such as `01/02/2003`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum DateOrder {
    /// Month first
    #[default]
    Mdy,
    /// Day first
    Dmy,
    /// Year first
    Ymd,
}

/// How intervals are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum IntervalStyle {
    /// `1 year 2 mons 3 days 04:05:06`
    #[default]
    Postgres,
    /// `@ 1 year 2 mons 3 days 4 hours 5 mins 6 secs`
    PostgresVerbose,
    /// `+1-2 +3 +4:05:06`
    SqlStandard,
    /// `P1Y2M3DT4H5M6S`
    Iso8601,
}

/// How byte strings are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ByteaOutput {
    /// `\x0102`
    #[default]
    Hex,
    /// `\001\002`
    Escape,
}

/// The settings on which text depends.
#[derive(Clone, Debug, PartialEq)]
pub struct FormatSettings {
    /// `TimeZone`
    pub time_zone: TimeZone,
    /// The first half of `DateStyle`
    pub date_output: DateStyle,
    /// The second half of `DateStyle`
    pub date_order: DateOrder,
    /// `IntervalStyle`
    pub interval_style: IntervalStyle,
    /// `client_encoding`. Only COPY and the gateway convert; all text in between is UTF-8.
    pub client_encoding: Charset,
    /// `bytea_output`
    pub bytea_output: ByteaOutput,
    /// `extra_float_digits`, from -15 to 3. Above 0, floats print as the shortest text that round-trips; otherwise with
    /// 15 (or 6) plus this many digits.
    pub extra_float_digits: i32,
    /// The time for `now` and `today` in date input: the start of the transaction, in microseconds since 2000-01-01
    /// UTC. `None` uses the system clock.
    pub now: Option<i64>,
}

impl Default for FormatSettings {
    fn default() -> Self {
        Self {
            time_zone: TimeZone::UTC,
            date_output: DateStyle::default(),
            date_order: DateOrder::default(),
            client_encoding: Charset::UTF8,
            interval_style: IntervalStyle::default(),
            bytea_output: ByteaOutput::default(),
            extra_float_digits: 1,
            now: None,
        }
    }
}

impl FormatSettings {
    /// Sets `DateStyle` from its text (`ISO, DMY`, `iso`, `European`); parts not named stay.
    ///
    /// # Errors
    /// 22023 for unknown words, and for two different styles or orders.
    pub fn set_date_style(&mut self, text: &str) -> Result<(), Error> {
        fn conflicts<T: PartialEq + Copy>(chosen: &mut Option<T>, new: T) -> bool {
            chosen.replace(new).is_some_and(|old| old != new)
        }
        let invalid = |detail: &str| invalid_setting("DateStyle", text).with_detail(detail);
        let (mut style, mut order) = (None, None);
        let mut unnamed = (self.date_output, self.date_order);
        for word in text.split(',').filter(|_| !text.trim().is_empty()) {
            let word = word.trim().trim_matches('"').to_ascii_lowercase();
            let is_conflict = match word.as_str() {
                "iso" => conflicts(&mut style, DateStyle::Iso),
                "sql" => conflicts(&mut style, DateStyle::Sql),
                "german" => {
                    unnamed.1 = DateOrder::Dmy;
                    conflicts(&mut style, DateStyle::German)
                }
                "default" => {
                    unnamed = Default::default();
                    false
                }
                "ymd" => conflicts(&mut order, DateOrder::Ymd),
                "" => return Err(invalid("List syntax is invalid.")),
                word if word.starts_with("postgres") => conflicts(&mut style, DateStyle::Postgres),
                word if word == "dmy" || word.starts_with("euro") => conflicts(&mut order, DateOrder::Dmy),
                word if word == "mdy" || word == "us" || word.starts_with("noneuro") => {
                    conflicts(&mut order, DateOrder::Mdy)
                }
                word => return Err(invalid(&format!("Unrecognized key word: \"{word}\"."))),
            };
            if is_conflict {
                return Err(invalid("Conflicting \"datestyle\" specifications."));
            }
        }
        (self.date_output, self.date_order) = (style.unwrap_or(unnamed.0), order.unwrap_or(unnamed.1));
        Ok(())
    }

    /// `DateStyle` as SHOW prints it.
    pub fn date_style(&self) -> &'static str {
        const NAMES: [[&str; 3]; 4] = [
            ["ISO, MDY", "ISO, DMY", "ISO, YMD"],
            ["SQL, MDY", "SQL, DMY", "SQL, YMD"],
            ["Postgres, MDY", "Postgres, DMY", "Postgres, YMD"],
            ["German, MDY", "German, DMY", "German, YMD"],
        ];
        NAMES[self.date_output as usize][self.date_order as usize]
    }

    /// The same settings with dates in ISO style, for text that must not depend on `DateStyle`.
    pub fn with_iso_dates(&self) -> FormatSettings {
        FormatSettings { date_output: DateStyle::Iso, ..self.clone() }
    }

    /// Sets `IntervalStyle` from its text.
    ///
    /// # Errors
    /// 22023 for unknown words.
    pub fn set_interval_style(&mut self, style: &str) -> Result<(), Error> {
        self.interval_style = match style.to_ascii_lowercase().as_str() {
            "postgres" => IntervalStyle::Postgres,
            "postgres_verbose" => IntervalStyle::PostgresVerbose,
            "sql_standard" => IntervalStyle::SqlStandard,
            "iso_8601" => IntervalStyle::Iso8601,
            _ => return Err(invalid_setting("IntervalStyle", style)),
        };
        Ok(())
    }

    /// `IntervalStyle` as SHOW prints it.
    pub fn interval_style_name(&self) -> &'static str {
        match self.interval_style {
            IntervalStyle::Postgres => "postgres",
            IntervalStyle::PostgresVerbose => "postgres_verbose",
            IntervalStyle::SqlStandard => "sql_standard",
            IntervalStyle::Iso8601 => "iso_8601",
        }
    }

    /// Sets `bytea_output` from its text.
    ///
    /// # Errors
    /// 22023 for unknown words.
    pub fn set_bytea_output(&mut self, output: &str) -> Result<(), Error> {
        self.bytea_output = match output.to_ascii_lowercase().as_str() {
            "hex" => ByteaOutput::Hex,
            "escape" => ByteaOutput::Escape,
            _ => return Err(invalid_setting("bytea_output", output)),
        };
        Ok(())
    }

    /// Sets `TimeZone` from its text: a name in the IANA database, hours east of Greenwich, or POSIX notation.
    ///
    /// # Errors
    /// 22023 for a zone that is not known.
    pub fn set_time_zone(&mut self, zone: &str) -> Result<(), Error> {
        self.time_zone = TimeZone::parse_setting(zone).ok_or_else(|| invalid_setting("TimeZone", zone))?;
        Ok(())
    }

    /// The time that `now` stands for in date input.
    pub fn now(&self) -> i64 {
        self.now.unwrap_or_else(|| crate::value::timestamp_from_system(std::time::SystemTime::now()))
    }
}

fn invalid_setting(name: &str, value: &str) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid value for parameter \"{name}\": \"{value}\""))
}
