//! The size of a batch of rows, and helpers that measure and compare rows.

use crate::value::{Row, Value, row_memory};

pub(crate) const BATCH_ROWS: usize = 1024;

/// The size limit of a batch, in bytes. The row that reaches the limit is the batch's last.
pub(crate) const BATCH_BYTES: usize = 4 << 20;

/// Whether rows that take `held` bytes should spill before they have filled their work memory, because the session
/// could not hold as much again. A statement may collect rows in many places at once.
pub(crate) fn must_spill_early(held: usize) -> bool {
    held > quorate_budget::SMALL && quorate_budget::admit(held).is_err()
}

pub(crate) fn memory(rows: &[Row]) -> usize {
    rows.iter().map(|row| row_memory(row)).sum()
}

/// Whether two values are indistinguishable. Equal values may still differ, as 1.0 and 1.00 do, or two `citext` values
/// that differ only in letter case.
pub(crate) fn is_identical(a: &Value, b: &Value) -> bool {
    use Value::{Bool, Bytes, Int16, Int32, Int64, Null, Text, Uuid};
    let is_exact = matches!(a, Null | Bool(_) | Int16(_) | Int32(_) | Int64(_) | Text(_) | Bytes(_) | Uuid(_));
    a == b && (is_exact || postcard::to_vec(a).ok() == postcard::to_vec(b).ok())
}
