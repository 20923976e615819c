//! The plain data in a session's transaction and its running statement. The sibling modules implement the behavior.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_sql::catalog::Table;
use quorate_sql::storage::{ParentCheck, Placement};
use quorate_txn::coordinator::Omissions;
use quorate_txn::protocol::{LockMode, SetId};

use super::id_set::IdSet;
use crate::store::catalog::{CatalogSnapshot, object_lock_key};

/// The catalog rows that the transaction relies on.
#[derive(Default)]
pub(super) struct CatalogChecks {
    /// Tables whose catalog rows were compared.
    pub(super) compared: IdSet,
    /// Tables whose catalog rows must be compared with the next read, or before the commit. They remain here until
    /// then, since the transaction may continue after a cancelled statement.
    pub(super) pending: IdSet,
    /// Other rows to compare along with the pending ones, and their expected values.
    pub(super) expected: Vec<(Bytes, Option<Bytes>)>,
    /// A row that changes with the map has been compared, or is pending.
    pub(super) compares_map: bool,
    /// A serializable READ ONLY block has yet to check that its catalog is not older than its snapshot.
    pub(super) may_predate_snapshot: bool,
}

/// The state of a transaction's DDL that savepoints do not restore.
#[derive(Default)]
pub(super) struct DdlState {
    /// Its changes are merged at the commit.
    pub(super) merges: bool,
    /// DDL has begun to work on its catalog, which must not be replaced unnoticed.
    pub(super) has_begun: bool,
    pub(super) exclusive: BTreeSet<u32>,
    pub(super) shared: BTreeSet<u32>,
    /// Some change has left rows behind for the cleanup.
    pub(super) releases_storage: bool,
    /// Above every id that it was given.
    pub(super) next_storage_id: u32,
}

impl DdlState {
    /// Notes that the DDL locks on these keys have been released.
    pub(super) fn forget_locks(&mut self, released: &BTreeSet<Bytes>) {
        for locked in [&mut self.exclusive, &mut self.shared] {
            locked.retain(|id| !released.contains(&object_lock_key(*id)));
        }
    }
}

/// The state of a transaction's row locks. The locks themselves are in the coordinator.
#[derive(Default)]
pub(super) struct RowLockState {
    /// See [`quorate_txn::coordinator::Options::detects_deadlocks`].
    pub(super) queues: bool,
    /// All leaders know the four row lock modes.
    pub(super) has_lock_modes: bool,
    /// See [`quorate_sql::storage::StatementOptions::strict_locks`].
    pub(super) strict_locks: bool,
    /// The sets and storage ids of the parent tables that foreign key checks have locked as a whole.
    pub(super) locked_parents: Vec<(SetId, u32)>,
    /// The storage ids under which the transaction has deleted keys.
    pub(super) deleted_from: IdSet,
}

/// The state of the running statement.
#[derive(Default)]
pub(super) struct StatementState {
    /// A statement has begun.
    pub(super) has_begun: bool,
    /// The statement is the whole transaction, and is not a retry.
    pub(super) is_first_attempt: bool,
    /// The statement uses a table.
    pub(super) has_table: bool,
    /// How its first read by key may bypass the leader.
    pub(super) fast_path: Option<FastPath>,
    pub(super) optimistic: Option<Optimistic>,
    pub(super) lock_timeout: Option<Duration>,
    /// See [`quorate_sql::storage::RowLocks::expect_parents`].
    pub(super) expected_parents: Vec<ParentCheck>,
    pub(super) scope: StatementScope,
    pub(super) partial: PartialResults,
}

/// How a single-statement transaction may start at this instance's own element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FastPath {
    /// A read that needs no message if the element has a lease.
    Lease,
    /// The statement changes a row without locking it first, so that its commit is its only message.
    Optimistic,
}

/// The state of a statement that runs optimistically.
#[derive(Default)]
pub(super) struct Optimistic {
    /// The number of keys that it has locked.
    pub(super) keys: usize,
    /// At READ COMMITTED, the key that was read without its lock, and the mode of that lock.
    pub(super) skipped_lock: Option<(SetId, Bytes, LockMode)>,
}

/// The state of a transaction that may return partial results.
#[derive(Default)]
pub(super) struct PartialResults {
    /// The running statement may omit sets.
    pub(super) allowed: bool,
    /// Whether a set has answered when it was first needed. One that fails later fails the statement.
    pub(super) responded: BTreeMap<SetId, bool>,
    /// Omitted sets that have not been reported to the client.
    pub(super) omitted_sets: Vec<SetId>,
    /// In-doubt transactions whose rows are left out.
    pub(super) omissions: Omissions,
    /// The set numbers reported to the client in this statement.
    pub(super) reported: IdSet,
}

/// The replica sets that the running statement can read.
#[derive(Default)]
pub(super) struct StatementScope {
    /// Its snapshot serves no later statement.
    has_own_snapshot: bool,
    /// See [`quorate_sql::storage::Declarations::planned_tables_only`].
    pub(super) is_complete: bool,
    sets: Sets,
    /// The set in which it reads duplicated rows, if it reads no others.
    pub(super) duplicates_set: Option<SetId>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Sets {
    /// Only duplicated rows, if any.
    #[default]
    Any,
    One(SetId),
    Several,
}

impl StatementScope {
    pub(super) fn new(has_own_snapshot: bool) -> StatementScope {
        StatementScope { has_own_snapshot, ..StatementScope::default() }
    }

    pub(super) fn add(&mut self, table: &Table, catalog_snapshot: &CatalogSnapshot) {
        self.sets = match (Placement::of_all(table), self.sets) {
            // Partitions and children are opened while the statement runs.
            _ if table.is_partitioned() || table.has_children() => Sets::Several,
            (placement, sets) if placement == Placement::Duplicate || !table.has_storage() => sets,
            (Placement::Slot(slot), Sets::Any) => Sets::One(catalog_snapshot.map.owner(slot)),
            (Placement::Slot(slot), Sets::One(set)) if catalog_snapshot.map.owner(slot) == set => Sets::One(set),
            _ => Sets::Several,
        };
    }

    /// Notes a table whose rows it may lock. Duplicated rows are locked in every set.
    pub(super) fn add_locked(&mut self, table: &Table) {
        if Placement::of_all(table) == Placement::Duplicate {
            self.sets = Sets::Several;
        }
    }

    /// Whether its snapshot serves only reads of duplicated rows, which any set has.
    pub(super) fn reads_only_duplicates(&self) -> bool {
        self.sets == Sets::Any && self.has_own_snapshot && self.is_complete
    }

    pub(super) fn only_set(&self) -> Option<SetId> {
        if let Sets::One(set) = self.sets { (self.has_own_snapshot && self.is_complete).then_some(set) } else { None }
    }
}
