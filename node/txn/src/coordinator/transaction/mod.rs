//! A session's transaction, which keeps its reads, buffered writes and locks per replica set ([`TxnPart`]).
//!
//! The modules `read`, `batch` and `fetch` read rows, and `validate` checks them. `read_view` has the reads that the
//! commit does not validate, and `local` starts a transaction without messages.
//!
//! The transaction can roll back to a savepoint after [`TxnError::Limit`], [`TxnError::Busy`], a
//! [`TxnError::Duplicate`] of its own write, any error of a read view, or a cancelled operation. After any other error
//! it can only be rolled back.

mod backfill;
mod batch;
mod batching;
mod checks_ahead;
mod commit;
mod explicit_locks;
mod fetch;
mod key_shares;
mod local;
mod lock;
mod lock_ahead;
mod lock_in_order;
mod lock_scanned;
mod lock_sets;
mod marks;
mod moved_rows;
mod partial_read;
mod read;
mod read_ahead;
mod read_view;
mod recommit;
mod remote_scan;
mod savepoint;
mod staged_ranges;
mod validate;
mod write;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

pub use batch::{SetReads, SetResults};
pub use batching::RunPrefix;
pub use key_shares::KeyCheck;
pub use lock::{LockParams, LockResult, LockWaitLimit};
pub use lock_sets::{HELD_ROWS_MAX, IfHeld, LockedSets};
pub use moved_rows::MoveSuspects;
pub use partial_read::{Omissions, PartialRead};
pub use read::{JoinedRange, Page, ScanPushdown, ScanRange};
pub use read_ahead::{ReadAhead, ReadAheadExtent};
pub use read_view::ReadView;

use super::error::TxnError;
use super::global_snapshot::GlobalSnapshot;
use super::ids::TxnIdGuard;
use super::link::{LockRegistration, Notification, SetLink};
use super::read_set::ReadSet;
use super::shared::CoordinatorState;
use super::spans::SpanSet;
use super::writes::WriteBuffer;
use crate::clock::Timestamp;
use crate::protocol::{LeaderCheck, LogIndex, SetId, TxnId, WaitPolicy};

/// Options of a new transaction.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The [`Transaction::age`] of the attempt that this one retries, so that it keeps its priority in lock waits.
    pub inherited_age: Option<u64>,
    /// Read under shared locks. This blocks writers, but lets a multi-set transaction finish after its validation has
    /// failed repeatedly.
    pub shared_locks: bool,
    /// Wait for locks regardless of the holder's age, and check for deadlocks meanwhile. Needs feature level 2. Any
    /// non-default [`LockParams`] requires this option.
    pub detects_deadlocks: bool,
    /// Combine the requests to many sets into one message per instance, and lock in several sets in parallel. Needs
    /// feature level 3.
    pub batches: bool,
    /// Leaders return the ids of [lock sessions](crate::protocol::LockSessionId), which [`LockParams::is_explicit`]
    /// needs. Lock releases also carry sequence numbers. Needs feature level 4 and `detects_deadlocks`.
    pub lock_sessions: bool,
    /// Send new rows in batches that are large enough for sorted files. Needs feature level 5.
    pub sends_files: bool,
    /// The transaction stores its id here as soon as it has one, for monitoring.
    pub id: Option<Arc<AtomicU64>>,
}

/// Read statistics of a transaction or a read view.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadCounters {
    /// Rows found in storage, including those that a pushdown plan dropped. System rows do not count.
    pub rows: u64,
    /// Round trips to leaders, including those on this instance. Parallel requests count once.
    pub round_trips: u64,
    /// The sets that were read.
    pub sets: Vec<SetId>,
}

/// Returns the *marker* of a key, if it has one: the key that is validated in its place. See
/// [`Transaction::validate_markers`].
pub type MarkerOf = fn(&[u8]) -> Option<Bytes>;

/// Maps a key to its marker. See `MarkerOf`.
struct Markers {
    default_marker: MarkerOf,
    /// Keys, each with the marker that replaces its usual one.
    overrides: Vec<(Bytes, Bytes)>,
}

impl Markers {
    fn of(&self, key: &[u8]) -> Option<Bytes> {
        let overridden = self.overrides.iter().find(|(marked, _)| marked == key);
        overridden.map(|(_, marker)| marker.clone()).or_else(|| (self.default_marker)(key))
    }
}

/// One transaction. Dropping it without [`Transaction::commit`] rolls it back, and releases its locks in the
/// background.
pub struct Transaction {
    shared: Arc<CoordinatorState>,
    options: Options,
    age: Option<u64>,
    /// Assigned at the first lock, staged batch or commit. A transaction that only reads has none.
    id: Option<Arc<TxnIdGuard>>,
    snapshot: Option<Timestamp>,
    /// See [`Transaction::add_source_snapshot`].
    source_snapshot: Option<Timestamp>,
    /// All commits that the gateway had acknowledged when the transaction began are at or below this.
    last_acknowledged: Timestamp,
    /// The set that issued the snapshot.
    snapshot_origin: Option<SetId>,
    /// Set if the snapshot is a global one, whose reads need no validation.
    global_snapshot: Option<Arc<GlobalSnapshot>>,
    /// The snapshot comes from this instance's own element, and may be old.
    has_local_snapshot: bool,
    /// The snapshot is an epoch. Like a global snapshot, it is consistent across all sets, but each set's log index for
    /// it is requested on demand.
    is_historical: bool,
    /// The reads need validation: one had no quorum check or was in a set other than `snapshot_origin`, or the snapshot
    /// has advanced.
    has_unconfirmed_reads: bool,
    /// All reads so far have been validated with a quorum check.
    validated: bool,
    /// How leaders confirm their leadership for these reads. Only a read view may accept a lease.
    leader_check: LeaderCheck,
    /// The same for the client's new read views.
    view_leader_check: LeaderCheck,
    /// The task that delivers the batches being staged.
    staging: Option<JoinSet<Result<(), TxnError>>>,
    /// How many rounds of staging in a row have sent files, with memory to spare.
    file_rounds: u32,
    /// The transaction can only be rolled back, for example because a staged batch may be lost.
    must_roll_back: bool,
    /// Savepoint numbers, oldest first.
    savepoints: Vec<u64>,
    /// Writes after this savepoint were staged, so neither it nor an earlier one can be rolled back to.
    irreversible_savepoint: Option<u64>,
    /// Up to this many of the oldest savepoints serve only to retry statements.
    retry_savepoints: usize,
    /// See [`Transaction::scope_reads_to_savepoints`].
    logs_reads: bool,
    markers: Markers,
    /// The sequence number of the last [`crate::protocol::LockRelease`].
    last_release: u64,
    move_suspects: MoveSuspects,
    marks: Vec<marks::Mark>,
    /// The mark as of which reads see the transaction's writes.
    read_mark: Option<u64>,
    /// Commit or prepare requests were sent, so only the outcome may release the locks.
    committing: bool,
    /// Set by [`Transaction::allow_new_id`]. Holds a channel for each participant of an aborted commit, which closes
    /// once that participant has received the outcome.
    abort_deliveries: Option<Vec<oneshot::Receiver<()>>>,
    /// Whether an existing row was locked in a mode other than key share. The client may use that row as a mutex.
    has_locked_rows: bool,
    lock_wait_limit: LockWaitLimit,
    /// The number of keys requested in shared mode.
    shared_lock_count: usize,
    /// [`Transaction::lock_ahead`] has found a row that another transaction holds, so later calls lock nothing.
    is_lock_ahead_disabled: bool,
    checks_ahead: checks_ahead::ChecksAhead,
    /// See [`Transaction::track_inserts`].
    tracks_inserts: bool,
    rows_read: u64,
    round_trips: u64,
    parts: Vec<TxnPart>,
}

/// A transaction's state in one replica set.
struct TxnPart {
    link: Arc<SetLink>,
    read_set: ReadSet,
    /// Keys that were read, and validated when they were staged (rule 26, validation of staged keys).
    staged_reads: SpanSet,
    writes: WriteBuffer,
    /// The log index that a replica must have applied to serve reads at the snapshot.
    index: Option<LogIndex>,
    /// A timestamp, and the log index that a replica must have applied to read system rows (such as the catalog's) at
    /// snapshots up to that timestamp.
    system_index: Option<(Timestamp, LogIndex)>,
    /// Set if the transaction may hold locks or staged writes in the set.
    lock_registration: Option<LockRegistration>,
    held_rows: lock_sets::HeldRows,
    /// The number of batches staged in the set.
    staged: u32,
    staged_keys: Option<staged_ranges::StagedRanges>,
    /// The ranges of those staged writes that are deletions.
    staged_deletions: staged_ranges::StagedRanges,
    /// The keys for [`Transaction::check_inserts`]. Some may have been rolled back.
    unchecked_inserts: Vec<Bytes>,
    /// The runs that have been written since the last staging. See [`Transaction::note_run`].
    runs: std::collections::BTreeSet<RunPrefix>,
    was_read: bool,
    /// A page that was read ahead, for the next read to use.
    prefetched: Option<Box<read_ahead::PrefetchedPage>>,
}

impl TxnPart {
    fn is_participant(&self) -> bool {
        self.has_writes()
            || !self.read_set.is_empty()
            || self.read_set.has_key_shares_or_guards()
            || self.read_set.needs_locks()
    }

    fn has_writes(&self) -> bool {
        self.staged > 0 || !self.writes.is_empty()
    }
}

impl Transaction {
    pub(super) fn new(shared: Arc<CoordinatorState>, options: Options) -> Self {
        Transaction {
            last_acknowledged: Timestamp(shared.last_acknowledged.load(Ordering::Relaxed)),
            shared,
            age: options.inherited_age,
            options,
            id: None,
            snapshot: None,
            source_snapshot: None,
            snapshot_origin: None,
            global_snapshot: None,
            has_local_snapshot: false,
            is_historical: false,
            has_unconfirmed_reads: false,
            validated: true,
            leader_check: LeaderCheck::Quorum,
            view_leader_check: LeaderCheck::Quorum,
            staging: None,
            file_rounds: 0,
            must_roll_back: false,
            savepoints: Vec::new(),
            irreversible_savepoint: None,
            retry_savepoints: 0,
            logs_reads: false,
            markers: Markers { default_marker: |_| None, overrides: Vec::new() },
            last_release: 0,
            move_suspects: MoveSuspects::default(),
            marks: Vec::new(),
            read_mark: None,
            committing: false,
            abort_deliveries: None,
            has_locked_rows: false,
            lock_wait_limit: LockWaitLimit::Configured,
            shared_lock_count: 0,
            is_lock_ahead_disabled: false,
            checks_ahead: Default::default(),
            tracks_inserts: false,
            rows_read: 0,
            round_trips: 0,
            parts: Vec::new(),
        }
    }

    pub(super) fn at_epoch(shared: Arc<CoordinatorState>, snapshot: Timestamp) -> Self {
        let mut transaction = Transaction::new(shared, Options::default());
        transaction.set_snapshot(snapshot);
        transaction.is_historical = true;
        transaction
    }

    /// From now on, an unlocked read of a key that has a marker validates the marker instead of the key. Every writer
    /// whose change must conflict with such a read has to write the marker too (rule 14, catalog validation).
    pub fn validate_markers(&mut self, marker_of: MarkerOf) {
        self.markers.default_marker = marker_of;
    }

    /// Overrides one key's marker for later reads. `None` restores the default marker.
    pub fn set_marker(&mut self, key: Bytes, marker: Option<Bytes>) {
        self.markers.overrides.retain(|(marked, _)| *marked != key);
        self.markers.overrides.extend(marker.map(|marker| (key, marker)));
    }

    /// See [`Options::lock_sessions`].
    pub fn has_lock_sessions(&self) -> bool {
        self.options.lock_sessions
    }

    /// Whether the transaction reads at an epoch.
    pub fn is_historical(&self) -> bool {
        self.is_historical
    }

    /// Whether the transaction has writes to commit.
    pub fn has_written(&self) -> bool {
        self.parts.iter().any(TxnPart::has_writes)
    }

    /// Whether the transaction has read or written in more than one set, so that its commit would be a two-phase
    /// commit.
    pub fn involves_several_sets(&self) -> bool {
        self.parts.iter().filter(|part| part.is_participant()).nth(1).is_some()
    }

    pub(super) fn global_snapshot_at(&self) -> Option<Timestamp> {
        self.global_snapshot.as_ref().map(|global_snapshot| global_snapshot.at)
    }

    pub(super) fn global_snapshot_time_ms(&self) -> Option<u64> {
        self.global_snapshot.as_ref().map(|global_snapshot| global_snapshot.time_ms)
    }

    /// The transaction's id, for `txid_current()`. Assigns one if it has none yet.
    pub fn id(&mut self) -> TxnId {
        self.id_guard().txn()
    }

    /// The age to pass as [`Options::inherited_age`] when this transaction is retried.
    pub fn age(&mut self) -> u64 {
        // Ages are only compared, so a wrong clock costs only fairness. The low bits break ties within a millisecond.
        let (shared, ids) = (&self.shared, &self.shared.ids);
        *self.age.get_or_insert_with(|| {
            (shared.clock.time().physical_ms().min(1 << 47)) << 16 | (ids.watermark().0 & 0xffff)
        })
    }

    /// The snapshot that the transaction reads at, once it has one.
    pub fn snapshot(&self) -> Option<Timestamp> {
        self.snapshot
    }

    /// Returns and resets the read counters. They exclude the reads of the transaction's read views.
    pub fn take_read_counters(&mut self) -> ReadCounters {
        let was_read = |part: &mut TxnPart| std::mem::take(&mut part.was_read).then_some(part.link.set);
        ReadCounters {
            rows: std::mem::take(&mut self.rows_read),
            round_trips: std::mem::take(&mut self.round_trips),
            sets: self.parts.iter_mut().filter_map(was_read).collect(),
        }
    }

    fn id_guard(&mut self) -> &Arc<TxnIdGuard> {
        let (ids, monitor) = (&self.shared.ids, &self.options.id);
        self.id.get_or_insert_with(|| {
            let id = ids.begin();
            if let Some(monitor) = monitor {
                monitor.store(id.txn().0, Ordering::Relaxed);
            }
            id
        })
    }

    fn txn(&self) -> Option<TxnId> {
        self.id.as_ref().map(|id| id.txn())
    }

    /// A set's *part id*: the position of its part in `parts`. Creates the part if necessary.
    fn part(&mut self, set: SetId) -> usize {
        if let Some(part_id) = self.parts.iter().position(|part| part.link.set == set) {
            return part_id;
        }
        self.parts.push(TxnPart {
            link: self.shared.link(set),
            read_set: ReadSet::with_savepoint(self.active_savepoint().filter(|_| self.logs_reads)),
            staged_reads: SpanSet::default(),
            writes: WriteBuffer::default(),
            index: None,
            system_index: None,
            lock_registration: None,
            held_rows: lock_sets::HeldRows::default(),
            staged: 0,
            staged_keys: None,
            staged_deletions: staged_ranges::StagedRanges::default(),
            unchecked_inserts: Vec::new(),
            runs: Default::default(),
            was_read: false,
            prefetched: None,
        });
        self.parts.len() - 1
    }

    fn check_usable(&self) -> Result<(), TxnError> {
        #[cfg(test)]
        for part in &self.parts {
            part.read_set.check();
            part.writes.check();
        }
        if self.must_roll_back {
            return Err(TxnError::retry(super::RetryCause::StagingFailed));
        }
        Ok(())
    }

    /// To be called before anything is written or locked.
    fn check_writable(&self) -> Result<(), TxnError> {
        if self.is_historical {
            return Err(TxnError::Fatal("the past cannot be changed".into()));
        }
        self.check_usable()
    }

    /// Whether the transaction has written or locked anything, so that its commit validates its reads.
    fn has_writes_or_locks(&self) -> bool {
        self.parts.iter().any(|part| part.lock_registration.is_some() || part.has_writes())
    }

    fn wait_policy(&mut self, limit: std::time::Duration) -> WaitPolicy {
        WaitPolicy {
            txn: self.txn(),
            age: self.age(),
            holds_locks: self.parts.iter().any(|part| part.lock_registration.is_some()),
            limit_ms: u32::try_from(limit.as_millis()).unwrap_or(u32::MAX),
        }
    }

    fn set_snapshot(&mut self, snapshot: Timestamp) {
        (self.global_snapshot, self.has_local_snapshot) = (None, false);
        self.shared.open_snapshots.open(snapshot);
        if let Some(before) = self.snapshot.replace(snapshot) {
            self.shared.open_snapshots.close(before);
        }
    }

    /// Records that the transaction may hold locks in the set.
    fn register_locks(&mut self, part_id: usize) {
        let part = &mut self.parts[part_id];
        if part.lock_registration.is_none() {
            part.lock_registration = Some(LockRegistration::new(&part.link));
        }
    }

    /// Releases the locks and staged writes in the selected sets. The transaction must not be committed or prepared
    /// there.
    fn unlock(&mut self, which: impl Fn(&TxnPart) -> bool) {
        let Some(id) = &self.id else { return };
        for part in &mut self.parts {
            if part.lock_registration.is_some() && which(part) {
                part.link.notify(Notification::Unlock, id);
                part.lock_registration = None;
            }
        }
    }

    /// Rolls back. Never waits.
    pub fn rollback(self) {
        drop(self);
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        if !self.committing {
            self.unlock(|_| true);
        }
        for snapshot in [self.snapshot, self.source_snapshot].into_iter().flatten() {
            self.shared.open_snapshots.close(snapshot);
        }
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").field("id", &self.txn()).field("snapshot", &self.snapshot).finish_non_exhaustive()
    }
}
