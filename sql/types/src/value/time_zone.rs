//! Time zones: those of the IANA database, and fixed offsets.
//!
//! There are two sign conventions. In timestamps and `SET TIME ZONE 2`, a positive number is east of Greenwich. In
//! POSIX names such as `UTC+2` it is west. [`TimeZone::parse`] reads names, and [`TimeZone::parse_setting`] also reads
//! plain numbers.

use crate::corrections::Correction;
use crate::value::datetime::{USECS_PER_DAY, USECS_PER_SEC, days_from_civil};
use crate::value::zone_abbreviations::{changing_zone, common_offset, rare_offset};
use crate::value::zone_rules::NamedZone;

/// A time zone.
#[derive(Clone, Debug, PartialEq)]
pub enum TimeZone {
    /// A zone of the IANA database.
    Named(NamedZone),
    /// A fixed offset from UTC.
    Fixed {
        /// Seconds east.
        offset: i32,
        /// As shown.
        name: String,
    },
    /// `MSK`: the standard time of Moscow, whose offset has changed. It is never the zone of a session.
    MoscowStandard(NamedZone),
}

/// Moscow time outside the periods for which the IANA database gives the abbreviation `MSK` an offset.
const MSK_OFFSET: i32 = 3 * 3600;

impl TimeZone {
    /// Coordinated universal time
    pub const UTC: TimeZone = TimeZone::Named(NamedZone::UTC);

    /// A fixed offset, seconds east, shown as PostgreSQL shows a numeric `TIME ZONE`: `<+02>-02`.
    pub fn fixed(offset: i32) -> TimeZone {
        let west = if offset == 0 { "-00".to_owned() } else { signed_hours(-offset) };
        let name = format!("<{}>{west}", signed_hours(offset));
        TimeZone::Fixed { offset, name }
    }

    /// A zone by name (in any case), abbreviation, or POSIX notation. `None` if there is none.
    pub fn parse(name: &str) -> Option<TimeZone> {
        if let Some(zone) = NamedZone::find(name) {
            return Some(TimeZone::Named(zone));
        }
        if let Some(offset) = common_offset(name) {
            return Some(TimeZone::Fixed { offset, name: name.to_ascii_uppercase() });
        }
        let offset = posix_offset(name)?;
        Some(TimeZone::Fixed { offset, name: name.to_ascii_uppercase() })
    }

    /// The zone that an abbreviation such as `CEST` stands for, in any case.
    pub fn of_abbreviation(name: &str) -> Option<TimeZone> {
        let fixed = |offset| TimeZone::Fixed { offset, name: name.to_ascii_uppercase() };
        if !Correction::ZoneAbbreviations.is_active() {
            return common_offset(name).map(fixed);
        }
        match changing_zone(name).and_then(NamedZone::find) {
            // Of these abbreviations only `MSK` occurs in the IANA database. The others follow their zones all year.
            Some(zone) if zone.name() == "Europe/Moscow" => Some(TimeZone::MoscowStandard(zone)),
            Some(zone) => Some(TimeZone::Named(zone)),
            None => common_offset(name).or_else(|| rare_offset(name)).map(fixed),
        }
    }

    /// The zone argument of a function. An abbreviation takes precedence over a zone of the same name, so `CET` has no
    /// daylight saving time here.
    pub fn parse_argument(name: &str) -> Option<TimeZone> {
        let is_utc = ["utc", "uct", "gmt", "zulu"].iter().any(|utc| utc.eq_ignore_ascii_case(name));
        if is_utc || !Correction::ZoneAbbreviations.is_active() {
            return TimeZone::parse(name);
        }
        TimeZone::of_abbreviation(name).or_else(|| TimeZone::parse(name))
    }

    /// Whether the offset is the same at all dates.
    pub fn has_one_offset(&self) -> bool {
        // Every geographical zone begins with local mean time.
        let offset_in = |year, month| self.offset_at(days_from_civil(year, month, 1) * USECS_PER_DAY);
        offset_in(1800, 1) == offset_in(2000, 1) && offset_in(2000, 1) == offset_in(2000, 7)
    }

    /// The value of the setting `TimeZone`: a name, or hours east, perhaps with a fraction.
    pub fn parse_setting(text: &str) -> Option<TimeZone> {
        if let Ok(hours) = text.trim().parse::<f64>() {
            return (hours.abs() <= 167.0).then(|| TimeZone::fixed((hours * 3600.0).round() as i32));
        }
        if text.eq_ignore_ascii_case("default") || text.eq_ignore_ascii_case("local") {
            return Some(TimeZone::UTC);
        }
        TimeZone::parse(text)
    }

    /// The zone's name as SHOW prints it.
    pub fn name(&self) -> &str {
        match self {
            TimeZone::Named(zone) => zone.name(),
            TimeZone::Fixed { name, .. } => name,
            TimeZone::MoscowStandard(_) => "MSK",
        }
    }

    /// The zone whose calendar `date_trunc` uses, which for `MSK` includes Moscow's daylight saving time.
    pub fn into_calendar_zone(self) -> TimeZone {
        if let TimeZone::MoscowStandard(moscow) = self { TimeZone::Named(moscow) } else { self }
    }

    /// Seconds east of Greenwich at an instant (microseconds since 2000-01-01 UTC).
    pub fn offset_at(&self, utc: i64) -> i32 {
        match self {
            TimeZone::Named(zone) => zone.offset_at(utc),
            TimeZone::Fixed { offset, .. } => *offset,
            TimeZone::MoscowStandard(moscow) => {
                let moscow = TimeZone::Named(*moscow);
                if moscow.abbreviation_at(utc) == self.name() { moscow.offset_at(utc) } else { MSK_OFFSET }
            }
        }
    }

    /// The zone's abbreviation at an instant: `CEST`.
    pub fn abbreviation_at(&self, utc: i64) -> String {
        match self {
            TimeZone::Named(zone) => zone.abbreviation_at(utc).unwrap_or_else(|| signed_hours(zone.offset_at(utc))),
            TimeZone::Fixed { name, .. } => match name.strip_prefix('<').and_then(|rest| rest.split_once('>')) {
                Some((quoted, _)) => quoted.to_owned(),
                None => name.trim_end_matches(|c: char| !c.is_ascii_alphabetic()).to_owned(),
            },
            TimeZone::MoscowStandard(_) => self.name().to_owned(),
        }
    }

    /// The local time at an instant.
    pub fn to_local(&self, utc: i64) -> i64 {
        utc.saturating_add(i64::from(self.offset_at(utc)) * USECS_PER_SEC)
    }

    /// The instant of a local time. A time skipped by a clock change uses the offset before the change. A time that
    /// occurs twice means the second occurrence.
    pub fn to_utc(&self, local: i64) -> i64 {
        local.saturating_sub(i64::from(self.offset_of_local(local)) * USECS_PER_SEC)
    }

    fn offset_of_local(&self, local: i64) -> i32 {
        match self {
            TimeZone::Fixed { offset, .. } => *offset,
            TimeZone::MoscowStandard(moscow) => self.offset_at(TimeZone::Named(*moscow).to_utc(local)),
            TimeZone::Named(zone) => zone.offset_of_local(local),
        }
    }
}

/// `UTC+2`, `<+02>-02`, `-05:30`: an optional name, then hours WEST, as POSIX has it.
fn posix_offset(text: &str) -> Option<i32> {
    let digits = match text.strip_prefix('<') {
        Some(rest) => rest.split_once('>')?.1,
        None => text.trim_start_matches(|c: char| c.is_ascii_alphabetic()),
    };
    let (sign, digits) = match digits.as_bytes().first()? {
        b'-' => (1, &digits[1..]),
        b'+' => (-1, &digits[1..]),
        _ => (-1, digits),
    };
    let mut seconds = 0;
    let mut unit = 3600;
    for part in digits.split(':') {
        if part.is_empty() || part.len() > 3 || unit == 0 || !part.bytes().all(|b| b.is_ascii_digit()) {
            return None;
        }
        seconds += part.parse::<i32>().ok()? * unit;
        unit /= 60;
    }
    (seconds <= 167 * 3600).then_some(sign * seconds)
}

/// `+02`, `-05:30`
fn signed_hours(offset: i32) -> String {
    let (sign, seconds) = (if offset < 0 { '-' } else { '+' }, offset.abs());
    match (seconds / 60 % 60, seconds % 60) {
        (0, 0) => format!("{sign}{:02}", seconds / 3600),
        (minutes, 0) => format!("{sign}{:02}:{minutes:02}", seconds / 3600),
        (minutes, rest) => format!("{sign}{:02}:{minutes:02}:{rest:02}", seconds / 3600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(year: i64, month: i64, day: i64, hour: i64, minute: i64) -> i64 {
        days_from_civil(year, month, day) * USECS_PER_DAY + (hour * 60 + minute) * 60 * USECS_PER_SEC
    }

    #[test]
    fn names_are_found_in_any_case() {
        assert_eq!(
            TimeZone::parse("europe/berlin").map(|zone| zone.name().to_owned()).as_deref(),
            Some("Europe/Berlin")
        );
        assert_eq!(TimeZone::parse("Mars/Olympus"), None);
        assert_eq!(TimeZone::parse("CEST").map(|zone| zone.offset_at(0)), Some(7200));
    }

    #[test]
    fn signs_are_east_for_settings_and_west_for_posix() {
        let offset = |zone: Option<TimeZone>| zone.map(|zone| zone.offset_at(0));
        assert_eq!(offset(TimeZone::parse_setting("2")), Some(7200));
        assert_eq!(offset(TimeZone::parse_setting("-5.5")), Some(-19_800));
        assert_eq!(offset(TimeZone::parse("UTC+2")), Some(-7200));
        assert_eq!(offset(TimeZone::parse("<+02>-02")), Some(7200));
        assert_eq!(TimeZone::parse_setting("2").map(|zone| zone.name().to_owned()).as_deref(), Some("<+02>-02"));
    }

    #[test]
    fn skipped_and_doubled_hours_follow_postgres() {
        let new_york = TimeZone::parse("America/New_York").expect("known");
        assert_eq!(new_york.to_utc(at(2024, 7, 1, 12, 0)), at(2024, 7, 1, 16, 0));
        // 02:30 does not exist on 2024-03-10: read as standard time.
        assert_eq!(new_york.to_utc(at(2024, 3, 10, 2, 30)), at(2024, 3, 10, 7, 30));
        // 01:30 comes twice on 2024-11-03: standard time.
        assert_eq!(new_york.to_utc(at(2024, 11, 3, 1, 30)), at(2024, 11, 3, 6, 30));
        assert_eq!(new_york.abbreviation_at(at(2024, 7, 1, 12, 0)), "EDT");
    }

    #[test]
    fn the_far_future_does_not_panic() {
        let berlin = TimeZone::parse("Europe/Berlin").expect("known");
        let _ = berlin.to_utc(i64::MAX - 1);
        let _ = berlin.to_local(i64::MIN + 1);
        assert_eq!(berlin.offset_at(at(2709, 7, 1, 0, 0)), 7200);
        assert_eq!(berlin.offset_at(at(294_000, 1, 1, 0, 0)), 3600);
    }
}
