//! Estimates of a table's contents, from a sample of its rows.
//!
//! They guide the planner's choices and never decide a result, so they may be missing or stale.

mod cache;

pub use cache::{Origin, Purpose, StatisticsCache, Stored, VALUE_BYTES_MAX};

use crate::catalog::Index;
use crate::value::Value;

/// Sizes are reported in whole pages of PostgreSQL's size.
pub const PAGE_BYTES: i64 = 8192;
/// The assumed width of an index expression, and of a column without estimates.
const DEFAULT_WIDTH: f64 = 16.0;

/// The estimates for one table.
#[derive(Clone, Debug, Default)]
pub struct TableStatistics {
    /// Changes when the estimates have changed enough to make cached plans worth replanning. Never 0.
    pub generation: u64,
    /// The number of rows.
    pub rows: f64,
    /// By column id. Columns that were added after the sample are missing.
    pub columns: std::collections::BTreeMap<usize, ColumnStatistics>,
    /// The average size of a row's key in bytes.
    pub key_width: f64,
    /// The average size of a stored row in bytes, without its key.
    pub row_width: f64,
    /// The samples that ANALYZE took on this gateway.
    pub manual: SampleHistory,
    /// The samples that this gateway took by itself.
    pub automatic: SampleHistory,
}

/// How often a table was sampled.
#[derive(Clone, Copy, Debug, Default)]
pub struct SampleHistory {
    /// The number of samples.
    pub count: u64,
    /// The time of the last one, as a `timestamptz`.
    pub last: Option<i64>,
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

impl TableStatistics {
    /// A copy without common values and histograms.
    #[must_use]
    pub fn without_values(&self) -> TableStatistics {
        let numbers =
            |column: &ColumnStatistics| ColumnStatistics { most_common: Vec::new(), histogram: Vec::new(), ..*column };
        TableStatistics { columns: self.columns.iter().map(|(id, column)| (*id, numbers(column))).collect(), ..*self }
    }

    /// The memory that the common values and histograms take, in bytes.
    pub fn value_bytes(&self) -> usize {
        let of_column = |column: &ColumnStatistics| {
            let common = column.most_common.iter().map(|(value, _)| value.memory() + size_of::<f64>());
            common.chain(column.histogram.iter().map(Value::memory)).sum::<usize>()
        };
        self.columns.values().map(of_column).sum()
    }

    /// The size of one uncompressed copy of the rows.
    pub fn table_bytes(&self) -> i64 {
        in_whole_pages(self.rows * (self.key_width + self.row_width))
    }

    /// The number of entries of one of the table's indexes. Only ANALYZE counts those of a partial index.
    pub fn index_entries(&self, index: &Index) -> f64 {
        let counted = index.statistics.as_ref().filter(|_| index.predicate.is_some());
        counted.map_or(self.rows, |counted| self.rows.min(counted.entries as f64))
    }

    /// The size of one uncompressed copy of an index. A primary key that is the key of the rows takes no space.
    pub fn index_bytes(&self, index: &Index) -> i64 {
        if index.is_row_index() || index.stores_nothing() {
            return 0;
        }
        let width = |id: Option<usize>| {
            let column = id.and_then(|id| self.columns.get(&id));
            1.0 + column.map_or(DEFAULT_WIDTH, |column| column.width * (1.0 - column.null_fraction))
        };
        let columns = index.keys.iter().map(|part| part.column()).chain(index.include.iter().copied().map(Some));
        // The row's key is in the entry's value, and in its key too unless the index is unique.
        let row_keys = if index.unique { 1.0 } else { 2.0 } * self.key_width;
        in_whole_pages(self.index_entries(index) * (columns.map(width).sum::<f64>() + row_keys))
    }
}

fn in_whole_pages(bytes: f64) -> i64 {
    ((bytes / PAGE_BYTES as f64).ceil() as i64).saturating_mul(PAGE_BYTES)
}
