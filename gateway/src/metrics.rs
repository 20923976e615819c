//! What a gateway counts, for whoever watches it. Counters only rise.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_sql::error::SqlState;

/// Upper bounds of the times that are told apart, in microseconds.
pub const BOUNDS: [u64; 12] =
    [100, 250, 500, 1000, 2500, 5000, 10_000, 25_000, 100_000, 500_000, 2_500_000, 10_000_000];

/// The counters.
#[derive(Debug, Default)]
pub struct Metrics {
    by_time: [AtomicU64; BOUNDS.len() + 1],
    micros: AtomicU64,
    errors: Mutex<BTreeMap<String, u64>>,
    refusals: Mutex<BTreeMap<String, u64>>,
}

impl Metrics {
    pub(crate) fn note_request(&self, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.by_time[BOUNDS.partition_point(|bound| *bound < micros)].fetch_add(1, Ordering::Relaxed);
        self.micros.fetch_add(micros, Ordering::Relaxed);
    }

    pub(crate) fn note_error(&self, code: SqlState) {
        *self.errors.lock().entry(code.to_string()).or_default() += 1;
    }

    pub(crate) fn note_refusal(&self, code: SqlState) {
        *self.refusals.lock().entry(code.to_string()).or_default() += 1;
    }

    /// How many Query and Execute messages took at most each of [`BOUNDS`] and more than the one before, and how many longer; and all their time.
    pub fn requests(&self) -> (Vec<u64>, Duration) {
        let counts = self.by_time.iter().map(|count| count.load(Ordering::Relaxed)).collect();
        (counts, Duration::from_micros(self.micros.load(Ordering::Relaxed)))
    }

    /// Failed statements by SQLSTATE.
    pub fn errors(&self) -> BTreeMap<String, u64> {
        self.errors.lock().clone()
    }

    /// Connections that got no session, by SQLSTATE.
    pub fn refusals(&self) -> BTreeMap<String, u64> {
        self.refusals.lock().clone()
    }
}
