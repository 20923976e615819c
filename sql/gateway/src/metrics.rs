//! What a gateway counts, for whoever watches it. Counters only rise.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use quorate_sql::error::SqlState;
use quorate_sql::statistics::SlowStatement;

/// Upper bounds of the times that are told apart, in microseconds.
pub const BOUNDS: [u64; 12] =
    [100, 250, 500, 1000, 2500, 5000, 10_000, 25_000, 100_000, 500_000, 2_500_000, 10_000_000];

/// So many slow statements are remembered.
const SLOW_HISTORY_MAX: usize = 50;

/// A slow statement, and whose it was.
#[derive(Clone, Debug)]
pub struct SlowStatementRecord {
    /// When it ended.
    pub at: SystemTime,
    /// Of its session.
    pub user: String,
    /// Of its session.
    pub database: String,
    /// Of its session.
    pub process_id: i32,
    /// It ended with an error.
    pub has_failed: bool,
    /// What it was, and what it took.
    pub statement: SlowStatement,
}

/// The counters.
#[derive(Debug, Default)]
pub struct Metrics {
    by_time: [AtomicU64; BOUNDS.len() + 1],
    micros: AtomicU64,
    errors: Mutex<BTreeMap<String, u64>>,
    refusals: Mutex<BTreeMap<String, u64>>,
    /// From this time on a statement is slow.
    pub(crate) slow_threshold: Duration,
    /// How many there were, and the last ones.
    slow_history: Mutex<(u64, VecDeque<SlowStatementRecord>)>,
}

impl Metrics {
    pub(crate) fn new(slow: Duration) -> Metrics {
        Metrics { slow_threshold: slow, ..Metrics::default() }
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
        let (count, last) = &mut *self.slow_history.lock();
        *count += 1;
        last.truncate(SLOW_HISTORY_MAX - 1);
        last.push_front(slow);
    }

    /// How many statements were slow, and the last of them, the newest first.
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
