//! Schedules a gateway's background sampling of tables. The caller supplies the time.
//!
//! A table is sampled again when it is in use, the database has been written, and its interval has passed. Larger
//! tables have longer intervals, because they take longer to double in size. Each sample that finds no change also
//! lengthens the interval. A bulk write shortens the interval.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::table_statistics::{Purpose, Stored};

/// A table stays in use for this long after a statement was planned with it, or after a bulk write to it.
const IN_USE_PERIOD: Duration = Duration::from_secs(60);
/// The interval is the minimum plus one second for each `ROWS_PER_SECOND` rows.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(600);
const ROWS_PER_SECOND: f64 = 50_000.0;
/// Each sample that finds no material change doubles the interval, up to this many times.
const DOUBLINGS_MAX: u32 = 5;
/// Sampling time is multiplied by these factors when it is charged to the budget. Samples that change plans thus get
/// 10% of one thread's time, and all others 2%.
const USEFUL_COST: u32 = 10;
const ROUTINE_COST: u32 = 50;
/// Unused budget accumulates for this long.
const BURST: Duration = Duration::from_secs(60);

/// The two kinds of samples have separate budgets, so that refreshes never delay a first sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SampleKind {
    /// The first sample of a table that the planner has asked for.
    First,
    /// Any other sample.
    Refresh,
}

/// Limits the share of time spent on sampling: a token bucket for each [`SampleKind`].
#[derive(Debug, Default)]
pub struct Budget {
    /// When each bucket is full again.
    full_at: [Option<Instant>; 2],
}

impl Budget {
    /// Whether a sample may begin.
    pub fn allows(&self, kind: SampleKind, now: Instant) -> bool {
        self.full_at[kind as usize].is_none_or(|full_at| full_at <= now + BURST)
    }

    /// Accounts for a sample that took `time`.
    pub fn charge(&mut self, kind: SampleKind, stored: Stored, time: Duration, now: Instant) {
        let cost = time * if stored == Stored::Changed { USEFUL_COST } else { ROUTINE_COST };
        let full_at = &mut self.full_at[kind as usize];
        *full_at = Some(full_at.map_or(now, |full_at| full_at.max(now)) + cost);
    }
}

/// The sampling state of a database's tables, by storage id.
///
/// A *write mark* is any number that changes when a row of the database is written; `None` if it is not known.
#[derive(Debug, Default)]
pub struct Schedule {
    tables: BTreeMap<u32, TableState>,
}

#[derive(Debug, Default)]
struct TableState {
    planned_at: Option<Instant>,
    is_displayed: bool,
    /// `None` before the first attempt.
    due_at: Option<Instant>,
    /// The write mark from before the last sample.
    write_mark: Option<u64>,
    doublings: u32,
}

impl TableState {
    fn is_in_use(&self, now: Instant) -> bool {
        self.planned_at.is_some_and(|planned_at| now < planned_at + IN_USE_PERIOD)
    }

    fn is_wanted(&self, now: Instant) -> bool {
        self.is_displayed || self.is_in_use(now)
    }
}

impl Schedule {
    /// Records a lookup of a table's statistics.
    pub fn request(&mut self, storage_id: u32, purpose: Purpose, now: Instant) {
        let table = self.tables.entry(storage_id).or_default();
        match purpose {
            Purpose::Planning => table.planned_at = Some(now),
            Purpose::Display => table.is_displayed = true,
            Purpose::BulkWrite => {
                table.planned_at = Some(now);
                table.due_at = table.due_at.map(|due_at| due_at.min(now + INTERVAL_MIN));
            }
        }
    }

    /// Forgets the tables that no longer exist.
    pub fn retain(&mut self, exists: impl Fn(u32) -> bool) {
        self.tables.retain(|storage_id, _| exists(*storage_id));
    }

    /// Whether nothing will be due until the next lookup.
    pub fn is_idle(&self, now: Instant) -> bool {
        !self.tables.values().any(|table| table.is_wanted(now))
    }

    /// The tables whose interval has passed: first those in use, then those whose statistics were only displayed.
    /// Within each group, tables that were never sampled come first, and then those that have waited longest.
    pub fn due(&self, now: Instant) -> Vec<(u32, SampleKind)> {
        let is_due = |table: &TableState| table.is_wanted(now) && table.due_at.is_none_or(|due_at| due_at <= now);
        let mut due: Vec<_> = self.tables.iter().filter(|(_, table)| is_due(table)).collect();
        due.sort_by_key(|(_, table)| (!table.is_in_use(now), table.due_at));
        let kind = |table: &TableState| {
            if table.due_at.is_none() && table.is_in_use(now) { SampleKind::First } else { SampleKind::Refresh }
        };
        due.into_iter().map(|(storage_id, table)| (*storage_id, kind(table))).collect()
    }

    /// Postpones a due table if nothing was written since its last sample. Returns whether it did.
    pub fn skip_if_unchanged(&mut self, storage_id: u32, write_mark: Option<u64>, now: Instant) -> bool {
        let table = self.tables.entry(storage_id).or_default();
        let is_unchanged = write_mark.is_some() && table.write_mark == write_mark;
        if is_unchanged {
            (table.due_at, table.is_displayed) = (Some(now + INTERVAL_MIN), false);
        }
        is_unchanged
    }

    /// Records a sample that counted `rows` rows. A failed one counts as [`Stored::Discarded`].
    pub fn sampled(&mut self, storage_id: u32, stored: Stored, rows: f64, write_mark: Option<u64>, now: Instant) {
        let table = self.tables.entry(storage_id).or_default();
        table.doublings = if stored == Stored::Changed { 0 } else { DOUBLINGS_MAX.min(table.doublings + 1) };
        table.write_mark = write_mark.filter(|_| stored != Stored::Discarded);
        table.is_displayed = false;
        let for_size = Duration::from_secs_f64((rows / ROWS_PER_SECOND).min(INTERVAL_MAX.as_secs_f64()));
        table.due_at = Some(now + INTERVAL_MAX.min((INTERVAL_MIN + for_size) * (1 << table.doublings)));
    }
}
