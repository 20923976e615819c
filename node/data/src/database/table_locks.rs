//! Table locks, which make DDL wait for the open writers below SERIALIZABLE on all gateways, and new writers for DDL.
//! READ COMMITTED readers take part too, but only the strongest DDL lock excludes them.
//!
//! A writer records its [`Usage`] of a table at its own gateway alone, which costs no message. DDL and LOCK TABLE place
//! a [`DdlLock`] at every gateway. Correctness does not depend on these locks: if one is lost, or a gateway does not
//! respond, catalog validation (rule 14) fails the writer. LOCK TABLE also holds locks at the leaders, and
//! [`revocation`] covers the one mode that those do not enforce completely.
//!
//! This file has one gateway's lock table. [`holder`] acquires locks for a transaction, and [`waits`] queries all
//! gateways to find deadlocks and abandoned DDL locks.

mod holder;
mod revocation;
#[cfg(test)]
mod simulation;
mod waits;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_txn::failpoint;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

pub(crate) use self::holder::{HolderMark, TableHolder, WaitPolicy};
use crate::store::catalog::MAP;

/// A DDL lock under this id applies to every table.
pub(crate) const ALL_TABLES: u32 = MAP;

/// How long a gateway delays its response while the awaited users remain.
const POLL_MAX: Duration = Duration::from_millis(100);

/// A transaction's id.
type Txn = u64;

/// The way in which a transaction depends on a table or sequence. Usages do not conflict with each other.
///
/// Their order is only for sorting. [`Usage::covers`] compares their strength.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Usage {
    /// The transaction has only read the table, and its next statement should find it unchanged.
    Read,
    /// The transaction only locks rows, and accepts the DDL that affects only writes.
    SharedRows,
    /// The same, with exclusive row locks. From feature level 5 on, [`Usage::RowShare`] takes its place.
    ExclusiveRows,
    /// Its commit relies on the definition.
    Definition,
    /// The transaction also changes rows. Below feature level 5, locking them exclusively counts too.
    Write,
    /// PostgreSQL's ROW SHARE, for a locking clause or a foreign key check. It comes with one of the other usages, and
    /// only from feature level 5 on.
    RowShare,
}

impl Usage {
    /// Whether every DDL lock that excludes `other` also excludes this usage.
    fn covers(self, other: Usage) -> bool {
        match other {
            Usage::Read => true,
            Usage::SharedRows => self != Usage::Read,
            Usage::RowShare => matches!(self, Usage::RowShare | Usage::ExclusiveRows | Usage::Write),
            _ => self == other || self == Usage::Write,
        }
    }
}

/// The usages that a transaction keeps out. DDL locks do not conflict with each other: the locks on catalog objects at
/// the leaders order their owners.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DdlLock {
    /// For LOCK TABLE, which then locks all rows in shared mode.
    Writes,
    /// For DDL that affects only writes.
    AllButLockers,
    /// For any other DDL. Readers pass it.
    All,
    /// For a transaction that needs both [`DdlLock::Writes`] and [`DdlLock::AllButLockers`].
    AllButSharers,
    /// For the statements that take PostgreSQL's ACCESS EXCLUSIVE lock.
    AllAndReaders,
    /// For LOCK TABLE in EXCLUSIVE mode: [`DdlLock::Writes`], and shared row locks too. From feature level 5 on.
    Rows,
}

impl DdlLock {
    fn excludes(self, usage: Usage) -> bool {
        match self {
            DdlLock::Writes => matches!(usage, Usage::ExclusiveRows | Usage::Write),
            DdlLock::Rows => matches!(usage, Usage::RowShare | Usage::ExclusiveRows | Usage::Write),
            DdlLock::AllButLockers => matches!(usage, Usage::Definition | Usage::Write),
            DdlLock::AllButSharers => !matches!(usage, Usage::Read | Usage::SharedRows | Usage::RowShare),
            DdlLock::All => usage != Usage::Read,
            DdlLock::AllAndReaders => true,
        }
    }

    /// The weakest DDL lock that excludes the usages that either of the two excludes.
    fn union(self, other: DdlLock) -> DdlLock {
        match (self, other) {
            _ if self == other => self,
            (DdlLock::AllAndReaders, _) | (_, DdlLock::AllAndReaders) => DdlLock::AllAndReaders,
            (DdlLock::All, _) | (_, DdlLock::All) => DdlLock::All,
            (DdlLock::Rows, DdlLock::Writes) | (DdlLock::Writes, DdlLock::Rows) => DdlLock::Rows,
            (DdlLock::Rows, _) | (_, DdlLock::Rows) => DdlLock::All,
            _ => DdlLock::AllButSharers,
        }
    }
}

/// DDL locks by the id of their table.
pub(crate) type DdlLocks = BTreeMap<u32, DdlLock>;

/// The DDL locks that must replace `granted` ones, or join them, to exclude all that the `wanted` ones do.
fn missing_ddl_locks(granted: &DdlLocks, mut wanted: DdlLocks) -> DdlLocks {
    wanted.retain(|table, ddl_lock| {
        let Some(held) = granted.get(table) else { return true };
        *ddl_lock = ddl_lock.union(*held);
        ddl_lock != held
    });
    wanted
}

/// The strongest usage of each table, in which [`Usage::RowShare`] counts as [`Usage::SharedRows`].
pub(crate) fn strongest_usages(usages: impl IntoIterator<Item = (u32, Usage)>) -> BTreeMap<u32, Usage> {
    let mut strongest = BTreeMap::new();
    for (table, usage) in usages {
        let usage = if usage == Usage::RowShare { Usage::SharedRows } else { usage };
        strongest.entry(table).and_modify(|known| *known = usage.max(*known)).or_insert(usage);
    }
    strongest
}

/// Whether the `held` usages make the `wanted` one of a table unnecessary.
fn covers(held: &BTreeSet<(u32, Usage)>, table: u32, wanted: Usage) -> bool {
    held.range((table, Usage::Read)..=(table, Usage::RowShare)).any(|(_, usage)| usage.covers(wanted))
}

fn exclude(ddl_locks: &DdlLocks, usages: &[(u32, Usage)]) -> bool {
    usages.iter().any(|(table, usage)| {
        let mut matching = [table, &ALL_TABLES].into_iter().filter_map(|id| ddl_locks.get(id));
        matching.any(|ddl_lock| ddl_lock.excludes(*usage))
    })
}

/// The effect of requested DDL locks on new users.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Stage {
    /// None: the owner has postponed itself.
    Postponed,
    /// They wait, unless the owner is waiting for them.
    Queued,
    /// They wait. A gateway that has users demotes this to [`Stage::Queued`].
    Claimed,
}

/// All DDL locks of one transaction. Each message replaces the previous one.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct OwnerState {
    /// Rises with each message, so that a late one has no effect.
    number: u64,
    granted: DdlLocks,
    requested: DdlLocks,
    stage: Stage,
}

#[derive(Serialize, Deserialize)]
enum Request {
    /// The response lists the users that conflict with the requested locks. It is delayed while an awaited one remains.
    DdlLock {
        owner: Txn,
        state: OwnerState,
        awaited: Vec<Txn>,
    },
    Release {
        owner: Txn,
    },
    /// The response is a [`LockTableState`].
    Report {
        with_usages: bool,
    },
}

/// A transaction that another waits for.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Blocker {
    txn: Txn,
    /// The blocker is only ahead in the queue, and may be passed to resolve a deadlock.
    is_queued: bool,
}

/// A waiting transaction.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Wait {
    age: u64,
    /// The usages that it wants. Empty if it waits to place DDL locks.
    usages: Vec<(u32, Usage)>,
    blockers: Vec<Blocker>,
    /// The owners of queued DDL locks that it may pass.
    passes: Vec<Txn>,
}

/// The state of one gateway.
#[derive(Clone, Default, Serialize, Deserialize)]
struct LockTableState {
    /// The usages of this gateway's transactions.
    usages: HashMap<Txn, Vec<(u32, Usage)>>,
    /// The DDL locks of the transactions of all gateways.
    owners: BTreeMap<Txn, OwnerState>,
    /// The waits of this gateway's transactions.
    waits: BTreeMap<Txn, Wait>,
}

impl LockTableState {
    fn users(&self, owner: Txn, ddl_locks: &DdlLocks) -> Vec<Txn> {
        let conflicting = self.usages.iter().filter(|(txn, usages)| **txn != owner && exclude(ddl_locks, usages));
        conflicting.map(|(txn, _)| *txn).collect()
    }

    fn blockers(&self, txn: Txn, wanted: &[(u32, Usage)]) -> Vec<Blocker> {
        let held = self.usages.get(&txn).map_or(&[][..], Vec::as_slice);
        let passes = |owner| self.waits.get(&txn).is_some_and(|wait| wait.passes.contains(owner));
        let blockers = self.owners.iter().filter(|(owner, _)| **owner != txn).filter_map(|(owner, state)| {
            let is_requested = |stage| state.stage == stage && exclude(&state.requested, wanted);
            let is_blocked = exclude(&state.granted, wanted) || is_requested(Stage::Claimed);
            let is_behind = || is_requested(Stage::Queued) && !exclude(&state.requested, held) && !passes(owner);
            (is_blocked || is_behind()).then_some(Blocker { txn: *owner, is_queued: !is_blocked })
        });
        blockers.collect()
    }

    /// Panics if a user conflicts with a claim. Granted locks may have users here, if their claim did not arrive.
    fn check(&self) {
        for (owner, state) in self.owners.iter().filter(|(_, state)| state.stage == Stage::Claimed) {
            assert_eq!(self.users(*owner, &state.requested), [0; 0], "users conflict with the claim of {owner}");
        }
    }
}

/// The table locks of one database at this gateway.
pub(crate) struct TableLocks {
    state: Mutex<LockTableState>,
    /// Whether `state` has owners.
    has_ddl_locks: AtomicBool,
    /// Notified after every change that may end a wait.
    changed: Notify,
    deadlock_timeout: Duration,
}

impl TableLocks {
    pub(crate) fn new(deadlock_timeout: Duration) -> TableLocks {
        TableLocks { state: Mutex::default(), has_ddl_locks: false.into(), changed: Notify::new(), deadlock_timeout }
    }

    /// Whether any transaction has or wants a DDL lock.
    pub(crate) fn has_ddl_locks(&self) -> bool {
        self.has_ddl_locks.load(Ordering::Relaxed)
    }

    /// Changes the state, and wakes those who wait.
    fn change<T>(&self, change: impl FnOnce(&mut LockTableState) -> T) -> T {
        let mut state = self.state.lock();
        // Before the change, so that the check also covers the usages that were granted since the last one.
        if failpoint::should_check_invariants() {
            state.check();
        }
        let result = change(&mut state);
        let had_ddl_locks = self.has_ddl_locks.swap(!state.owners.is_empty(), Ordering::Relaxed);
        drop(state);
        // Without DDL locks, no transaction waits.
        if had_ddl_locks {
            self.changed.notify_waiters();
        }
        result
    }

    /// Grants all of the usages or none. Otherwise it updates the transaction's wait, if it has one.
    fn try_use(&self, txn: Txn, wanted: &[(u32, Usage)]) -> bool {
        self.try_use_keeping(txn, wanted, wanted)
    }

    /// As [`TableLocks::try_use`], but grants only the `kept` usages.
    fn try_use_keeping(&self, txn: Txn, wanted: &[(u32, Usage)], kept: &[(u32, Usage)]) -> bool {
        let mut state = self.state.lock();
        let blockers = state.blockers(txn, wanted);
        let is_free = blockers.is_empty();
        if is_free {
            state.usages.entry(txn).or_default().extend_from_slice(kept);
        }
        if let Some(wait) = state.waits.get_mut(&txn) {
            wait.blockers = blockers;
        }
        is_free
    }

    /// Stores an owner's DDL locks, and returns the users that conflict with the requested ones.
    fn place(&self, owner: Txn, mut new: OwnerState) -> Vec<Txn> {
        self.change(|state| {
            let users = state.users(owner, &new.requested);
            if !users.is_empty() {
                new.stage = new.stage.min(Stage::Queued);
            }
            if state.owners.get(&owner).is_none_or(|old| old.number < new.number) {
                state.owners.insert(owner, new);
            }
            users
        })
    }

    /// As [`TableLocks::place`], but returns only when the `awaited` users have ended or [`POLL_MAX`] has passed.
    async fn place_and_poll(&self, owner: Txn, new: OwnerState, awaited: &[Txn]) -> Vec<Txn> {
        let requested = new.requested.clone();
        let mut users = self.place(owner, new);
        let ended = async {
            while users.iter().any(|user| awaited.contains(user)) {
                let mut changed = pin!(self.changed.notified());
                changed.as_mut().enable();
                users = self.state.lock().users(owner, &requested);
                if users.iter().any(|user| awaited.contains(user)) {
                    changed.await;
                }
            }
        };
        let _ = tokio::time::timeout(POLL_MAX, ended).await;
        users
    }

    /// Leaves a transaction with only these of its usages.
    fn keep_usages(&self, txn: Txn, kept: Vec<(u32, Usage)>) {
        self.change(|state| state.usages.insert(txn, kept));
    }

    /// Removes everything that a transaction holds here.
    fn release(&self, txn: Txn) {
        self.change(|state| {
            state.usages.remove(&txn);
            state.owners.remove(&txn);
        });
    }

    /// Panics if an invariant is broken. Assumes that no claim was lost on its way to this gateway, and that no owner
    /// is in [`TableHolder::await_current_users`], whose request may repeat a granted lock.
    #[cfg(test)]
    fn check(&self) {
        let state = self.state.lock();
        assert_eq!(self.has_ddl_locks(), !state.owners.is_empty(), "the flag must match the owners");
        state.check();
        for (owner, OwnerState { granted, requested, .. }) in &state.owners {
            assert_eq!(state.users(*owner, granted), [0; 0], "users conflict with the granted locks of {owner}");
            let missing = missing_ddl_locks(granted, requested.clone());
            assert_eq!(missing, *requested, "a request of {owner} must be stronger than the lock that it replaces");
        }
    }

    /// Serves an encoded request of any gateway.
    pub(super) async fn handle_request(&self, request: &[u8]) -> Option<Bytes> {
        let response = match postcard::from_bytes(request).ok()? {
            Request::DdlLock { owner, state, awaited } => {
                postcard::to_vec(&self.place_and_poll(owner, state, &awaited).await)
            }
            Request::Release { owner } => {
                self.release(owner);
                Ok(Vec::new())
            }
            Request::Report { with_usages } => {
                let state = self.state.lock();
                let usages = if with_usages { state.usages.clone() } else { HashMap::new() };
                postcard::to_vec(&LockTableState { usages, owners: state.owners.clone(), waits: state.waits.clone() })
            }
        };
        response.ok().map(Bytes::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(number: u64, table: u32, ddl_lock: DdlLock, stage: Stage) -> OwnerState {
        OwnerState { number, granted: DdlLocks::new(), requested: [(table, ddl_lock)].into(), stage }
    }

    #[test]
    fn a_queued_ddl_lock_stops_new_users_but_not_those_that_it_waits_for() {
        let locks = TableLocks::new(Duration::ZERO);
        assert!(locks.try_use(1, &[(7, Usage::Definition)]));
        assert_eq!(locks.place(9, request(1, 7, DdlLock::All, Stage::Claimed)), [1]);
        assert!(locks.try_use(1, &[(7, Usage::Write)]) && !locks.try_use(2, &[(7, Usage::Definition)]));
        assert!(locks.try_use(2, &[(8, Usage::Write)]));
        locks.place(9, request(3, 7, DdlLock::All, Stage::Postponed));
        locks.place(9, request(2, 7, DdlLock::All, Stage::Claimed));
        assert!(locks.try_use(2, &[(7, Usage::Definition)]), "a late message has no effect");
    }

    #[test]
    fn a_ddl_lock_on_writes_admits_other_usages_and_one_on_all_tables_admits_none() {
        let locks = TableLocks::new(Duration::ZERO);
        assert!(locks.place(9, request(1, 7, DdlLock::Writes, Stage::Claimed)).is_empty());
        assert!(locks.try_use(1, &[(7, Usage::Definition)]) && !locks.try_use(1, &[(7, Usage::Write)]));
        assert_eq!(locks.place(10, request(1, ALL_TABLES, DdlLock::All, Stage::Claimed)), [1]);
        assert!(!locks.try_use(2, &[(8, Usage::Definition)]));
    }
}
