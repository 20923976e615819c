//! One gateway's estimates for the tables of a database, in memory.
//!
//! Entries are keyed by storage id, so TRUNCATE and table rewrites start without estimates. A lookup only raises a
//! flag; the background sampler collects the flags with [`StatisticsCache::take_requests`].

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant, SystemTime};

use futures::task::AtomicWaker;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::TableStatistics;
use crate::value::timestamp_from_system;

/// The memory for common values and histograms. Above it, the least recently used tables keep only their numbers.
pub const VALUE_BYTES_MAX: usize = 32 << 20;
/// For this long, a sample that included uncommitted rows is not replaced by an automatic one that misses them.
const UNCOMMITTED_HOLD: Duration = Duration::from_secs(60);
/// Plans are replanned when a row count, or a distinct count, has changed by these factors.
const ROWS_FACTOR: f64 = 2.0;
const DISTINCT_FACTOR: f64 = 10.0;
/// Added to both row counts before they are compared, so that the first few rows of a table cause no replanning.
const ROWS_SLACK: f64 = 8.0;

/// The reason for a lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Planning a statement. The estimates are kept fresh for a while.
    Planning,
    /// Showing them in a system table. They are refreshed once, at low priority.
    Display,
    /// A bulk write was committed. As for planning, but the next sample is due within a second.
    BulkWrite,
}

/// The origin of a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// ANALYZE.
    Manual {
        /// Its transaction had written rows, which other sessions do not see yet.
        uncommitted: bool,
    },
    /// Any other sample.
    Automatic {
        /// When it began.
        started: Instant,
    },
}

/// The effect of storing a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stored {
    /// The estimates have a new generation.
    Changed,
    /// The estimates were replaced by similar ones.
    Similar,
    /// The sample was discarded in favour of a better one.
    Discarded,
}

/// The estimates of a gateway.
#[derive(Default)]
pub struct StatisticsCache {
    entries: RwLock<HashMap<u32, Entry>>,
    last_generation: AtomicU64,
    has_requests: AtomicBool,
    sampler: AtomicWaker,
    is_automatic: AtomicBool,
}

#[derive(Default)]
struct Entry {
    statistics: Option<Arc<TableStatistics>>,
    /// The numbers with which the current generation began.
    baseline: TableStatistics,
    value_bytes: usize,
    /// By [`Purpose`].
    requested: [AtomicBool; 3],
    used_at: Option<Instant>,
    stored_at: Option<Instant>,
    has_uncommitted: bool,
}

impl StatisticsCache {
    fn read(&self) -> RwLockReadGuard<'_, HashMap<u32, Entry>> {
        self.entries.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, HashMap<u32, Entry>> {
        self.entries.write()
    }

    /// The estimates for a storage id. After the first call for an id, this takes a read lock and allocates nothing.
    pub fn get(&self, storage_id: u32, purpose: Purpose) -> Option<Arc<TableStatistics>> {
        let request = |entry: &Entry| {
            let flag = &entry.requested[purpose as usize];
            if !flag.load(Ordering::Relaxed) {
                flag.store(true, Ordering::SeqCst);
                self.has_requests.store(true, Ordering::SeqCst);
                self.sampler.wake();
            }
            entry.statistics.clone()
        };
        if let Some(entry) = self.read().get(&storage_id) {
            return request(entry);
        }
        request(self.write().entry(storage_id).or_default())
    }

    /// The estimated rows, for a caller that is reading the whole table and has seen `rows_seen` of them. Requests a
    /// sample only if there is no estimate, or if that number shows it to be far too low.
    pub fn rows_for_scan(&self, storage_id: u32, rows_seen: u64) -> Option<f64> {
        let known = self.read().get(&storage_id).and_then(|entry| entry.statistics.clone());
        let plausible = known.filter(|statistics| rows_seen as f64 <= 2.0 * statistics.rows);
        plausible.or_else(|| self.get(storage_id, Purpose::Display)).map(|statistics| statistics.rows)
    }

    /// The average size of a stored row, if a sample has found rows. Otherwise requests a sample if it `is_needed`.
    pub fn row_width(&self, storage_id: u32, is_needed: bool) -> Option<f64> {
        let width = |statistics: &TableStatistics| (statistics.rows > 0.0).then_some(statistics.row_width);
        let known = self.read().get(&storage_id).and_then(|entry| width(entry.statistics.as_ref()?));
        known.or_else(|| width(&*is_needed.then(|| self.get(storage_id, Purpose::Display))??))
    }

    /// Stores the estimates from a new sample, and sets their generation and history.
    pub fn store(&self, storage_id: u32, mut new: TableStatistics, origin: Origin) -> Stored {
        let mut entries = self.write();
        let entry = entries.entry(storage_id).or_default();
        if let (Origin::Automatic { started }, Some(old), Some(stored_at)) =
            (origin, &entry.statistics, entry.stored_at)
        {
            let is_held = entry.has_uncommitted && stored_at.elapsed() < UNCOMMITTED_HOLD;
            if stored_at > started || (is_held && new.rows < old.rows) {
                return Stored::Discarded;
            }
        }
        let is_manual = matches!(origin, Origin::Manual { .. });
        // A sample of uncommitted rows may have no values, or may have been rolled back.
        let is_provisional = entry.statistics.is_none() || entry.has_uncommitted;
        let changed = is_manual || is_provisional || differ_materially(&entry.baseline, &new);
        if changed {
            let generation = self.last_generation.fetch_add(1, Ordering::Relaxed) + 1;
            entry.baseline = TableStatistics { generation, ..new.without_values() };
        }
        new.generation = entry.baseline.generation;
        if let Some(old) = &entry.statistics {
            (new.manual, new.automatic) = (old.manual, old.automatic);
        }
        let history = if is_manual { &mut new.manual } else { &mut new.automatic };
        history.count += 1;
        history.last = Some(timestamp_from_system(SystemTime::now()));
        entry.value_bytes = new.value_bytes();
        entry.statistics = Some(Arc::new(new));
        entry.has_uncommitted = origin == Origin::Manual { uncommitted: true };
        (entry.stored_at, entry.used_at) = (Some(Instant::now()), Some(Instant::now()));
        limit_memory(&mut entries);
        if changed { Stored::Changed } else { Stored::Similar }
    }

    /// Whether a table's estimates describe rows that may have been rolled back since.
    pub fn is_provisional(&self, storage_id: u32) -> bool {
        self.read().get(&storage_id).is_some_and(|entry| entry.has_uncommitted)
    }

    /// Declares that a background sampler maintains this cache.
    pub fn set_automatic(&self) {
        self.is_automatic.store(true, Ordering::Relaxed);
    }

    /// Whether a background sampler maintains this cache. Otherwise only ANALYZE fills it.
    pub fn is_automatic(&self) -> bool {
        self.is_automatic.load(Ordering::Relaxed)
    }

    /// Completes when there has been a lookup since [`Self::take_requests`]. Only one task may wait.
    pub async fn requested(&self) {
        std::future::poll_fn(|context| {
            self.sampler.register(context.waker());
            if self.has_requests.load(Ordering::SeqCst) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// The storage ids that were looked up since the last call.
    pub fn take_requests(&self) -> Vec<(u32, Purpose)> {
        let mut requests = Vec::new();
        if self.has_requests.swap(false, Ordering::SeqCst) {
            let now = Instant::now();
            for (storage_id, entry) in self.write().iter_mut() {
                for purpose in [Purpose::Planning, Purpose::Display, Purpose::BulkWrite] {
                    if std::mem::take(entry.requested[purpose as usize].get_mut()) {
                        requests.push((*storage_id, purpose));
                        entry.used_at = (purpose == Purpose::Planning).then_some(now).or(entry.used_at);
                    }
                }
            }
        }
        requests
    }

    /// Forgets the storage ids that do not exist. One that an open transaction may have created and analyzed stays.
    pub fn retain(&self, exists: impl Fn(u32) -> bool) {
        let may_be_new = |entry: &Entry| {
            entry.has_uncommitted && entry.used_at.is_some_and(|used_at| used_at.elapsed() < UNCOMMITTED_HOLD)
        };
        self.write().retain(|storage_id, entry| exists(*storage_id) || may_be_new(entry));
    }
}

fn differ_materially(old: &TableStatistics, new: &TableStatistics) -> bool {
    let differ = |a: f64, b: f64, slack: f64, factor: f64| a.max(b) + slack >= (a.min(b) + slack) * factor;
    differ(old.rows, new.rows, ROWS_SLACK, ROWS_FACTOR)
        || new.columns.iter().any(|(id, new)| {
            old.columns.get(id).is_none_or(|old| differ(old.distinct, new.distinct, 1.0, DISTINCT_FACTOR))
        })
}

fn limit_memory(entries: &mut HashMap<u32, Entry>) {
    let mut total: usize = entries.values().map(|entry| entry.value_bytes).sum();
    if total <= VALUE_BYTES_MAX {
        return;
    }
    let mut by_use: Vec<&mut Entry> = entries.values_mut().filter(|entry| entry.value_bytes > 0).collect();
    by_use.sort_unstable_by_key(|entry| entry.used_at);
    for entry in by_use {
        // Frees a little more than needed, so that the next sample does not sort again.
        if total <= VALUE_BYTES_MAX - VALUE_BYTES_MAX / 16 {
            break;
        }
        total -= std::mem::take(&mut entry.value_bytes);
        entry.statistics = entry.statistics.as_ref().map(|statistics| Arc::new(statistics.without_values()));
    }
}
