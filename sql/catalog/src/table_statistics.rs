//! Estimates of a table's contents, from a sample of its rows.
//!
//! They guide the planner's choices and never decide a result, so they may be missing or stale.

use crate::value::Value;

/// The estimates for one table.
#[derive(Clone, Debug, Default)]
pub struct TableStatistics {
    /// Changes when the estimates have changed enough to make cached plans worth replanning. Never 0.
    pub generation: u64,
    /// The number of rows.
    pub rows: f64,
    /// By column id. Columns that were added after the sample are missing.
    pub columns: std::collections::BTreeMap<usize, ColumnStatistics>,
}

/// The estimates for one column, as in `pg_stats`.
#[derive(Clone, Debug, Default)]
pub struct ColumnStatistics {
    /// The fraction of rows that are NULL.
    pub null_fraction: f64,
    /// The number of distinct non-NULL values in the table.
    pub distinct: f64,
    /// The average size of a non-NULL value in bytes.
    pub width: f64,
    /// The most common values, each with the fraction of all rows that hold it, most frequent first.
    pub most_common: Vec<(Value, f64)>,
    /// Ascending bounds that divide the other non-NULL values into buckets of equal size.
    pub histogram: Vec<Value>,
}
