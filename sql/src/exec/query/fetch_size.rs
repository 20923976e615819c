//! How many rows of a table are read by key at once.
//!
//! Storage returns the whole rows of all keys in a request, so only the number of keys limits its memory. That number
//! follows from the average size of the table's rows in its statistics.

use super::reader::KEYS_AT_ONCE;
use crate::catalog::Table;
use crate::exec::context::StatementContext;
use crate::exec::rows::BATCH_BYTES;

/// This many rows are read together whatever their size, so that short statements need no statistics.
const ROWS_MIN: usize = 8;
/// The limit until the table has been sampled.
const UNSAMPLED_ROWS_MAX: usize = 128;
/// The limit on the expected size of the rows.
const BYTES_MAX: usize = 2 * BATCH_BYTES;

/// The most rows of `table` to read with one request, of `wanted` in all. At least 1, and at most [`KEYS_AT_ONCE`].
pub(crate) fn rows_at_once(table: &Table, wanted: usize, context: &StatementContext) -> usize {
    let has_fixed_size = || table.layout.iter().all(|ty| ty.length() > 0);
    if wanted <= ROWS_MIN || !table.has_storage() || table.is_temporary() || has_fixed_size() {
        return KEYS_AT_ONCE;
    }
    let statistics = &context.database.gateways().session_registry().table_statistics;
    match statistics.row_width(table.storage_id, wanted > UNSAMPLED_ROWS_MAX) {
        Some(width) => ((BYTES_MAX as f64 / width.max(1.0)) as usize).clamp(ROWS_MIN, KEYS_AT_ONCE),
        None if statistics.is_automatic() => UNSAMPLED_ROWS_MAX,
        None => KEYS_AT_ONCE,
    }
}
