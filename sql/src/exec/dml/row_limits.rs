//! The limits on a stored row: its size, and values that an instance of an earlier release could not decode.

use quorate_levels::Feature;

use crate::catalog::{Column, Table};
use crate::corrections::Semantics;
use crate::error::{Error, SqlState};
use crate::value::Value;

/// The longest encoded row, its key included. Storage rejects longer rows.
pub const ROW_BYTES_MAX: usize = 16 << 20;
/// The same limit below [`Feature::LargeRows`].
const EARLIER_ROW_BYTES_MAX: usize = 1 << 20;

const FINALIZE: &str = "Finalize the upgrade with quorate-admin gridUpgrade -finalize.";

/// Checks a row that takes `bytes` with its key, in a grid at feature level `level`. Errors: 54000, 0A000.
pub(crate) fn check(table: &Table, row: &[Value], bytes: usize, level: u32) -> Result<(), Error> {
    if bytes > ROW_BYTES_MAX {
        return Err(too_large(table, bytes, ROW_BYTES_MAX).with_hint("Spread large values over several rows."));
    }
    if level >= Feature::JsonPathConversions.level() {
        return Ok(());
    }
    if bytes > EARLIER_ROW_BYTES_MAX && level < Feature::LargeRows.level() {
        return Err(too_large(table, bytes, EARLIER_ROW_BYTES_MAX).with_hint(FINALIZE));
    }
    table.columns.iter().zip(row).try_for_each(|(column, value)| check_value(column, value, level))
}

/// Refuses to store a value that some binaries of a grid at feature level `level` could not decode. Errors: 0A000.
pub(crate) fn check_value(column: &Column, value: &Value, level: u32) -> Result<(), Error> {
    if value.feature_level() <= level {
        return Ok(());
    }
    let message = format!("this value for column \"{}\" needs feature level {}", column.name, value.feature_level());
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
        .with_detail("Earlier releases cannot read it, such as a number of over 38 digits or an array with bounds.")
        .with_hint(FINALIZE))
}

/// Below feature level 3, rounds numbers with too many digits, so that the result of a multiplication can be stored as
/// in the earlier release.
pub(crate) fn round_wide_numbers(row: &mut [Value], grid: Semantics) {
    if grid >= Semantics::of_level(Feature::LargeRows.level()) {
        return;
    }
    for value in row {
        if let Value::Numeric(number) = value
            && number.feature_level() >= Feature::LargeRows.level()
            && let Some(rounded) = number.rounded_for_level_2()
        {
            *value = rounded.into();
        }
    }
}

fn too_large(table: &Table, bytes: usize, limit: usize) -> Error {
    let message =
        format!("a row of \"{}\" takes {bytes} bytes with its key, more than the {limit} allowed", table.name);
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
}
