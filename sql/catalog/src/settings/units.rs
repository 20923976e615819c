//! Reads and prints the values of settings that have units, as PostgreSQL does.

use super::definitions;

/// `64kB`, `100`, `1.5MB` in kilobytes, rounded.
pub(super) fn kilobytes(text: &str) -> Option<i64> {
    let text = text.trim();
    let (number, unit) = text.split_at(text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len()));
    let power = match unit {
        "B" => -1,
        "" | "kB" => 0,
        "MB" => 1,
        "GB" => 2,
        "TB" => 3,
        _ => return None,
    };
    Some((number.trim().parse::<f64>().ok()? * 1024_f64.powi(power)).round_ties_even() as i64)
}

/// `10GB`, `100`, `-1` in megabytes, rounded.
pub(super) fn megabytes(text: &str) -> Option<i64> {
    let with_unit = || kilobytes(text).map(|size| (size as f64 / 1024.0).round_ties_even() as i64);
    text.trim().parse().ok().or_else(with_unit).filter(|size| (-1..=i32::MAX.into()).contains(size))
}

/// As PostgreSQL prints sizes: in the largest unit that fits.
pub(super) fn print_megabytes(value: i64) -> String {
    let mut units = [(1 << 20, "TB"), (1 << 10, "GB"), (1, "MB")].into_iter();
    let fitting = units.find(|(size, _)| value > 0 && value % size == 0);
    fitting.map_or(value.to_string(), |(size, unit)| format!("{}{unit}", value / size))
}

/// `5s`, `100`, `1min`, `1.5h` in milliseconds.
pub(super) fn milliseconds(text: &str) -> Option<u64> {
    let text = text.trim();
    let unit_at = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
    let (number, unit) = text.split_at(unit_at);
    let factor = match unit {
        "us" => 0.001,
        "" | "ms" => 1.0,
        "s" => 1_000.0,
        "min" => 60_000.0,
        "h" => 3_600_000.0,
        "d" => 86_400_000.0,
        _ => return None,
    };
    let value = number.trim().parse::<f64>().ok()? * factor;
    (0.0..=2_147_483_647.0).contains(&value).then(|| value.round() as u64)
}

/// Parses a time that is in seconds unless it has a unit, and rounds it as PostgreSQL does.
pub(super) fn seconds(text: &str) -> Option<u32> {
    let factor = if text.contains(|c: char| c.is_ascii_alphabetic()) { 1.0 } else { 1000.0 };
    let seconds = (milliseconds(text)? as f64 * factor / 1000.0).round_ties_even();
    (seconds <= definitions::SECONDS_MAX.into()).then_some(seconds as u32)
}

/// As PostgreSQL prints times: in the largest unit that fits.
pub(super) fn print_milliseconds(value: u64) -> String {
    for (size, unit) in [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s")] {
        if value > 0 && value.is_multiple_of(size) {
            return format!("{}{unit}", value / size);
        }
    }
    if value == 0 { "0".to_owned() } else { format!("{value}ms") }
}

/// The size of a unit of memory in bytes, or of a unit of time in microseconds.
fn unit_size(unit: &str) -> Option<f64> {
    const SIZES: [(&str, u64); 12] = [
        ("B", 1),
        ("kB", 1 << 10),
        ("8kB", 1 << 13),
        ("MB", 1 << 20),
        ("GB", 1 << 30),
        ("TB", 1 << 40),
        ("us", 1),
        ("ms", 1_000),
        ("s", 1_000_000),
        ("min", 60_000_000),
        ("h", 3_600_000_000),
        ("d", 86_400_000_000),
    ];
    SIZES.into_iter().find(|(name, _)| *name == unit).map(|(_, size)| size as f64)
}

/// A value that is written with a unit, as a whole number of another one: `1s` is `1000` in `ms`.
pub(super) fn in_unit(text: &str, unit: &str) -> Option<String> {
    let (number, written) = text.split_at(text.find(|c: char| c.is_ascii_alphabetic())?);
    let amount = number.trim().parse::<f64>().ok()? * unit_size(written.trim())? / unit_size(unit)?;
    Some((amount.round_ties_even() as i64).to_string())
}
