//! How many rows a batch may have. The engine counts rows, not bytes, and a join makes a whole batch of one wide value in a single step.
//!
//! So a query that meets such a value begins anew with smaller batches, as long as nobody has seen a row of it.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use quorate_sql::error::{Error, SqlState};
use quorate_sql::value::Value;

use crate::BATCH_ROWS;

/// Bytes that a column of a batch may come to, and those for which batches are made anew. With less, one wide row would make a sort crawl.
const COLUMN_BYTES_MAX: usize = 64 << 20;
const COLUMN_BYTES: usize = 32 << 20;

/// Whether a full batch of such values would be too large.
pub fn is_wide(value: &Value) -> bool {
    value.memory() > COLUMN_BYTES_MAX / BATCH_ROWS
}

/// Of one query.
#[derive(Debug)]
pub struct Width {
    rows: AtomicUsize,
    /// Rows have come out.
    is_settled: AtomicBool,
    /// What it does, such as drawing from a sequence, must not be done twice.
    is_volatile: bool,
}

impl Width {
    /// At the beginning of a query.
    pub fn new(is_volatile: bool) -> Width {
        Width { rows: AtomicUsize::new(BATCH_ROWS), is_settled: AtomicBool::new(false), is_volatile }
    }

    /// Of one batch; at least one.
    pub fn rows(&self) -> usize {
        self.rows.load(Relaxed)
    }

    /// The query cannot begin anew any more.
    pub fn settle(&self) {
        self.is_settled.store(true, Relaxed);
    }

    /// Whether that is so.
    pub fn is_settled(&self) -> bool {
        self.is_settled.load(Relaxed)
    }

    /// Before a value goes into a batch.
    ///
    /// # Errors
    /// 53200 if there is no memory for it, or if batches have to be smaller: [`Width::rows`] says so then.
    pub fn admit(&self, value: &Value) -> Result<(), Error> {
        if !is_wide(value) {
            return Ok(());
        }
        let bytes = value.memory();
        if self.rows() == 1
            || bytes.saturating_mul(self.rows()) <= COLUMN_BYTES_MAX
            || self.is_settled()
            || self.is_volatile
        {
            return value.admit_copy();
        }
        self.rows.fetch_min((COLUMN_BYTES / bytes).max(1), Relaxed);
        Err(Error::new(SqlState::OUT_OF_MEMORY, "out of memory")
            .with_hint("Produce fewer or shorter values in one query."))
    }
}
