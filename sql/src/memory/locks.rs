//! The locks of the in-memory database: shared or exclusive, on key ranges, and without queues. The youngest
//! transaction in a deadlock fails at once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use quorate_async_trait::async_trait;

use super::MemoryTransaction;
use crate::error::{Error, SqlState};
use crate::parse::TableLock;
use crate::storage::{IfLocked, Isolation, LockStrength, Placement, ReadMode, RowLock, RowLocks, Transaction as _};

pub(super) struct LockRequest {
    pub owner: u64,
    pub age: u64,
    pub range: Range<Bytes>,
    pub mode: RowLock,
    /// The transaction's isolation level is below SERIALIZABLE.
    pub is_below_serializable: bool,
    pub waits: bool,
}

#[derive(Default)]
pub(super) struct Locks {
    /// The holder of each exclusively locked key.
    exclusive: BTreeMap<Bytes, u64>,
    shared: Vec<(Range<Bytes>, u64)>,
    /// For each waiting transaction, its age and the holders that it waits for.
    waiting: BTreeMap<u64, (u64, BTreeSet<u64>)>,
    wakers: Vec<Waker>,
}

impl Locks {
    /// Ready with `true` once the lock is granted, or with `false` if SKIP LOCKED skips it.
    pub(super) fn poll(&mut self, request: &LockRequest, context: &Context<'_>) -> Poll<Result<bool, Error>> {
        let LockRequest { owner, age, range, mode, .. } = request;
        let sharers = self.shared.iter().filter(|(held, _)| !mode.is_shared() && held.contains(&range.start));
        let holders = self.exclusive.range(range.clone()).map(|(_, holder)| holder).chain(sharers.map(|(_, by)| by));
        let holders: BTreeSet<u64> = holders.copied().filter(|holder| holder != owner).collect();
        let before = self.waiting.remove(owner);
        if holders.is_empty() {
            match mode.is_shared() {
                true => self.shared.push((range.clone(), *owner)),
                false => drop(self.exclusive.insert(range.start.clone(), *owner)),
            }
            return Poll::Ready(Ok(true));
        }
        let unavailable = |message| Poll::Ready(Err(Error::new(SqlState::LOCK_NOT_AVAILABLE, message)));
        match mode.if_locked {
            IfLocked::Skip => return Poll::Ready(Ok(false)),
            IfLocked::Fail => return unavailable("could not obtain lock on row"),
            IfLocked::Wait if !request.waits => return unavailable("canceling statement due to lock timeout"),
            IfLocked::Wait => {}
        }
        if self.waits_for(&holders, (*age, *owner)) {
            let mut error = Error::serialization_failure("deadlock detected");
            if request.is_below_serializable {
                error.code = SqlState::DEADLOCK_DETECTED;
            }
            return Poll::Ready(Err(error));
        }
        if before.is_none_or(|(_, before)| before != holders) {
            // This wait may close a cycle whose youngest member is another waiter.
            self.wakers.drain(..).for_each(Waker::wake);
        }
        self.waiting.insert(*owner, (*age, holders));
        self.wakers.push(context.waker().clone());
        Poll::Pending
    }

    /// Whether one of `holders` waits for the transaction `owner`, through older transactions only.
    fn waits_for(&self, holders: &BTreeSet<u64>, (age, owner): (u64, u64)) -> bool {
        let blockers_of = |waiter: u64| {
            let older = self.waiting.get(&waiter).filter(|(waiter_age, _)| (*waiter_age, waiter) < (age, owner));
            older.into_iter().flat_map(|(_, holders)| holders).copied()
        };
        quorate_platform::find_cycle(owner, holders.iter().copied(), blockers_of).is_some()
    }

    pub(super) fn release(&mut self, owner: u64) {
        self.exclusive.retain(|_, holder| *holder != owner);
        self.shared.retain(|(_, holder)| *holder != owner);
        self.waiting.remove(&owner);
        self.wakers.drain(..).for_each(Waker::wake);
    }

    pub(super) fn waits(&self) -> Vec<(u64, u64)> {
        self.waiting.iter().flat_map(|(waiter, (_, holders))| holders.iter().map(|holder| (*waiter, *holder))).collect()
    }
}

impl MemoryTransaction {
    /// Locks a key, and advances the snapshot to its newest version. Returns `false` if SKIP LOCKED skips the key.
    pub(super) async fn lock_key(
        &mut self,
        set: usize,
        key: &Bytes,
        mode: RowLock,
        is_client_row: bool,
    ) -> Result<bool, Error> {
        if !self.lock(key.clone()..[key, &[0][..]].concat().into(), mode).await? {
            return Ok(false);
        }
        let database = self.database.clone();
        let state = database.state.lock();
        let changed = state.newest(set, key).map_or(0, |(timestamp, _)| *timestamp);
        let is_newer = is_client_row
            && self.isolation == Some(Isolation::RepeatableRead)
            && self.own_write(set, key).is_none()
            && self.read_view.is_some_and(|view| changed > view);
        if is_newer || (changed > self.snapshot(&state) && !self.refresh_snapshot(&state)) {
            return Err(Error::serialization_failure("could not serialize access due to concurrent update"));
        }
        Ok(true)
    }

    pub(super) async fn lock(&mut self, range: Range<Bytes>, mode: RowLock) -> Result<bool, Error> {
        let (owner, age, state) = (self.owner, self.age, self.database.state.clone());
        if let Some(shared_id) = &self.shared_id {
            shared_id.store(owner, Ordering::Relaxed);
        }
        let request = LockRequest {
            owner,
            age,
            range,
            mode,
            is_below_serializable: self.read_view.is_some(),
            waits: self.lock_timeout.is_none(),
        };
        std::future::poll_fn(|context| state.lock().locks.poll(&request, context)).await
    }
}

#[async_trait]
impl RowLocks for MemoryTransaction {
    async fn lock_before(&mut self, keys: &[(Placement, Bytes)], _: &[(Placement, Bytes)]) -> Result<(), Error> {
        self.get(keys, ReadMode::EXCLUSIVE).await.map(drop)
    }

    async fn lock_ahead(&mut self, _: &[(Placement, Bytes)], _: LockStrength) -> Result<(), Error> {
        Ok(())
    }

    async fn lock_scanned(&mut self, _: &[(Placement, Bytes)], _: LockStrength) -> Result<usize, Error> {
        Ok(0)
    }

    async fn lock_parents(
        &mut self,
        _: &[(Placement, Bytes)],
        entries: &[(Placement, Bytes)],
    ) -> Result<Vec<Option<Bytes>>, Error> {
        self.get(entries, ReadMode::Validated).await
    }

    async fn guard_entries(&mut self, _: &[(Placement, Bytes)]) -> Result<bool, Error> {
        Ok(false)
    }

    async fn wait_for_deletes(&mut self, _: &[(Placement, Bytes)]) -> Result<Option<Vec<Option<Bytes>>>, Error> {
        Ok(None)
    }

    async fn lock_all_rows(&mut self, _: Placement, prefix: Bytes, _: TableLock, wait: bool) -> Result<(), Error> {
        let range = crate::key::prefix_range(prefix);
        let if_locked = if wait { IfLocked::Wait } else { IfLocked::Fail };
        self.lock(range, RowLock { if_locked, ..RowLock::of_rows(LockStrength::Share) }).await.map(drop)
    }

    async fn release_row_locks(&mut self) -> Result<bool, Error> {
        Ok(false)
    }
}
