//! A sample of committed transactions, each with the rows that it has read and written. The placement advisor replays
//! them.
//!
//! A trace holds no values, only the slots that key columns hash to. Whether a transaction is sampled is decided by
//! chance before it begins, so that long and short ones are equally likely. All others pay one atomic load per access.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Further columns of a key are not recorded.
pub const KEY_COLUMNS_MAX: usize = 6;
/// A trace ends after this many accesses.
const TRACE_ACCESSES_MAX: usize = 512;
/// The accesses that a gateway keeps for one database, and that the advisor replays.
pub const ACCESSES_MAX: usize = 32_768;
const AGE_MAX: Duration = Duration::from_secs(3600);
/// The sampling interval doubles if this many traces come in less than [`ROUND_MIN`], and halves if they take longer
/// than [`ROUND_MAX`].
const ROUND_TRACES: u32 = 128;
const ROUND_MIN: Duration = Duration::from_secs(4);
const ROUND_MAX: Duration = Duration::from_secs(16);
/// At least one transaction in 2 to this power is sampled.
const DOUBLINGS_MAX: u32 = 10;

/// For each column of a table's row key, the slot of its value if that is known.
pub type KeySlots = [Option<u16>; KEY_COLUMNS_MAX];

/// The kinds of access that cost differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AccessKind {
    /// A read by key, by a range of keys, or through a local index.
    Read,
    /// A read of all rows.
    Scan,
    /// A read by all columns of an index whose entries can lie apart from their rows.
    EntryLookup,
    /// A change of a row, which is assumed to keep its index entries.
    Update,
    /// An insert or a delete.
    InsertOrDelete,
}

/// The entries that a read through an index asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IndexRead {
    pub id: u32,
    /// The slot of the value that the read gives for the index's first column.
    pub leading: Option<u16>,
    /// The entries have all columns that are wanted.
    pub is_covering: bool,
    /// A LIMIT ends the read.
    pub is_limited: bool,
}

/// One access to a table. The order puts those of one statement and table together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TracedAccess {
    /// The ordinal of its statement in the transaction.
    pub statement: u16,
    pub table: u32,
    pub kind: AccessKind,
    /// The commit relies on the read, so its replica set takes part in that.
    pub is_validated: bool,
    pub key: KeySlots,
    pub index: Option<IndexRead>,
}

/// A committed transaction.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Trace {
    /// The number of transactions that it stands for.
    pub weight: u32,
    /// Sorted and distinct.
    pub accesses: Vec<TracedAccess>,
}

/// Records the running transaction of a session, if that is sampled.
#[derive(Default)]
pub struct Tracer {
    is_sampled: AtomicBool,
    /// Whether the transaction is sampled, and its trace is not full.
    is_on: AtomicBool,
    /// With the ordinal of the running statement.
    open: Mutex<(Trace, u16)>,
}

impl Tracer {
    /// Decides whether a new transaction is sampled.
    pub fn begin(&self, traces: &Traces) {
        let weight = 1 << traces.doublings.load(Relaxed);
        let is_on = rand::random_ratio(1, weight);
        self.is_sampled.store(is_on, Relaxed);
        self.is_on.store(is_on, Relaxed);
        if is_on {
            *self.open.lock() = (Trace { weight, accesses: Vec::new() }, 0);
        }
    }

    /// Whether accesses are wanted.
    pub fn is_on(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    pub fn begin_statement(&self) {
        if self.is_on() {
            let statement = &mut self.open.lock().1;
            *statement = statement.saturating_add(1);
        }
    }

    pub fn record(&self, table: u32, kind: AccessKind, is_validated: bool, key: KeySlots, index: Option<IndexRead>) {
        let (trace, statement) = &mut *self.open.lock();
        trace.accesses.push(TracedAccess { statement: *statement, table, kind, is_validated, key, index });
        if trace.accesses.len() >= TRACE_ACCESSES_MAX {
            self.is_on.store(false, Relaxed);
        }
    }

    /// Ends the transaction, and adds it to `traces` if it was sampled and has committed.
    pub fn end(&self, has_committed: bool, traces: &Traces) {
        if !self.is_sampled.swap(false, Relaxed) {
            return;
        }
        self.is_on.store(false, Relaxed);
        let mut trace = std::mem::take(&mut self.open.lock().0);
        if has_committed && !trace.accesses.is_empty() {
            trace.accesses.sort_unstable();
            trace.accesses.dedup();
            trace.accesses.shrink_to_fit();
            traces.add(trace, Instant::now());
        }
    }
}

/// The newest traces of one gateway in one database.
#[derive(Default)]
pub struct Traces {
    /// One transaction in 2 to this power is sampled.
    doublings: AtomicU32,
    buffer: Mutex<TraceBuffer>,
}

#[derive(Default)]
struct TraceBuffer {
    /// The oldest first.
    traces: VecDeque<(Instant, Trace)>,
    accesses: usize,
    /// When the present sampling interval began, and the traces since then.
    round: Option<(Instant, u32)>,
}

impl Traces {
    fn add(&self, trace: Trace, now: Instant) {
        let buffer = &mut *self.buffer.lock();
        buffer.accesses += trace.accesses.len();
        buffer.traces.push_back((now, trace));
        while buffer.accesses > ACCESSES_MAX
            && let Some((_, oldest)) = buffer.traces.pop_front()
        {
            buffer.accesses -= oldest.accesses.len();
        }
        let (began, count) = buffer.round.get_or_insert((now, 0));
        *count += 1;
        let (took, doublings) = (now.saturating_duration_since(*began), self.doublings.load(Relaxed));
        let doublings = match took {
            _ if took > ROUND_MAX => doublings.saturating_sub(1),
            _ if *count < ROUND_TRACES => return,
            _ if took < ROUND_MIN => (doublings + 1).min(DOUBLINGS_MAX),
            _ => doublings,
        };
        self.doublings.store(doublings, Relaxed);
        buffer.round = Some((now, 0));
    }

    /// The traces of the last hour.
    pub fn recent(&self) -> Vec<Trace> {
        let buffer = self.buffer.lock();
        buffer.traces.iter().filter(|(at, _)| at.elapsed() < AGE_MAX).map(|(_, trace)| trace.clone()).collect()
    }

    pub fn reset(&self) {
        *self.buffer.lock() = TraceBuffer::default();
        self.doublings.store(0, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_bounded_and_the_interval_follows_the_load() {
        let (traces, start) = (Traces::default(), Instant::now());
        let (kind, key) = (AccessKind::Read, KeySlots::default());
        let access = TracedAccess { statement: 0, table: 1, kind, is_validated: false, key, index: None };
        let add = |at| traces.add(Trace { weight: 1, accesses: vec![access; 64] }, at);
        (0..20 * ROUND_TRACES).for_each(|_| add(start));
        assert_eq!((traces.recent().len(), traces.doublings.load(Relaxed)), (ACCESSES_MAX / 64, DOUBLINGS_MAX));
        (1..=DOUBLINGS_MAX).for_each(|round| add(start + 2 * round * ROUND_MAX));
        assert_eq!(traces.doublings.load(Relaxed), 0);
    }
}
