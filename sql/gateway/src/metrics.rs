//! The gateway's counters for monitoring. They never decrease.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use quorate_sql::error::SqlState;
use quorate_sql::statistics::SlowStatement;

/// The upper bounds of the latency histogram's buckets, in microseconds.
pub const BOUNDS: [u64; 12] =
    [100, 250, 500, 1000, 2500, 5000, 10_000, 25_000, 100_000, 500_000, 2_500_000, 10_000_000];

/// The number of slow statements that are kept.
const SLOW_HISTORY_MAX: usize = 50;

/// A slow statement and its session.
#[derive(Clone, Debug)]
pub struct SlowStatementRecord {
    /// When it ended.
    pub at: SystemTime,
    /// The session's user.
    pub user: String,
    /// The session's database.
    pub database: String,
    /// The session's process id.
    pub process_id: i32,
    /// Whether the statement ended with an error.
    pub has_failed: bool,
    /// The statement's text and resource usage.
    pub statement: SlowStatement,
}

/// The counters.
#[derive(Debug, Default)]
pub struct Metrics {
    by_time: [AtomicU64; BOUNDS.len() + 1],
    micros: AtomicU64,
    errors: Mutex<BTreeMap<String, u64>>,
    refusals: Mutex<BTreeMap<String, u64>>,
    /// The duration from which a statement counts as slow, in microseconds.
    slow_micros: AtomicU64,
    /// The total number of slow statements, and the most recent ones.
    slow_history: Mutex<(u64, VecDeque<SlowStatementRecord>)>,
}

impl Metrics {
    pub(crate) fn new(slow: Duration) -> Metrics {
        let metrics = Metrics::default();
        metrics.set_slow_threshold(slow);
        metrics
    }

    pub(crate) fn set_slow_threshold(&self, slow: Duration) {
        self.slow_micros.store(u64::try_from(slow.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(crate) fn slow_threshold(&self) -> Duration {
        Duration::from_micros(self.slow_micros.load(Ordering::Relaxed))
    }

    pub(crate) fn note_slow(&self, slow: SlowStatementRecord) {
        let SlowStatement { text, duration, rows, usage } = &slow.statement;
        tracing::info!(
            database = slow.database,
            user = slow.user,
            pid = slow.process_id,
            ms = duration.as_millis(),
            cpu_ms = usage.cpu_time.as_millis(),
            memory_bytes = usage.memory,
            temp_bytes = usage.spilled,
            rows,
            failed = slow.has_failed,
            statement = text,
            "slow statement"
        );
        // A session's `log_min_duration_statement` affects only the log.
        if *duration < self.slow_threshold() {
            return;
        }
        let (count, last) = &mut *self.slow_history.lock();
        *count += 1;
        last.truncate(SLOW_HISTORY_MAX - 1);
        last.push_front(slow);
    }

    /// The total number of slow statements, and the most recent ones, newest first.
    pub fn slow_statements(&self) -> (u64, Vec<SlowStatementRecord>) {
        let (count, last) = &*self.slow_history.lock();
        (*count, last.iter().cloned().collect())
    }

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

    /// The latency histogram of Query and Execute messages, and their total time. There is one non-cumulative count per
    /// bucket of [`BOUNDS`], and a last one for slower messages.
    pub fn requests(&self) -> (Vec<u64>, Duration) {
        let counts = self.by_time.iter().map(|count| count.load(Ordering::Relaxed)).collect();
        (counts, Duration::from_micros(self.micros.load(Ordering::Relaxed)))
    }

    /// Failed statements by SQLSTATE.
    pub fn errors(&self) -> BTreeMap<String, u64> {
        self.errors.lock().clone()
    }

    /// Refused connections by SQLSTATE.
    pub fn refusals(&self) -> BTreeMap<String, u64> {
        self.refusals.lock().clone()
    }
}
