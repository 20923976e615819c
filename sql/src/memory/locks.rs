//! The locks of the database in memory: on ranges of keys, shared or not, without queues. The youngest of a deadlock gives up at once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;

use crate::error::{Error, SqlState};
use crate::storage::{IfLocked, RowLock};

/// What a transaction asks for.
pub(super) struct LockRequest {
    pub owner: u64,
    pub age: u64,
    pub range: Range<Bytes>,
    pub mode: RowLock,
    /// Its level is below serializable.
    pub is_below_serializable: bool,
    pub waits: bool,
}

#[derive(Default)]
pub(super) struct Locks {
    /// By their keys.
    exclusive: BTreeMap<Bytes, u64>,
    shared: Vec<(Range<Bytes>, u64)>,
    /// Who waits: its age, and for whom.
    waiting: BTreeMap<u64, (u64, BTreeSet<u64>)>,
    wakers: Vec<Waker>,
}

impl Locks {
    /// Ready with whether it is locked, and not passed over.
    pub(super) fn poll(&mut self, wanted: &LockRequest, context: &Context<'_>) -> Poll<Result<bool, Error>> {
        let LockRequest { owner, age, range, mode: how, .. } = wanted;
        let sharers = self.shared.iter().filter(|(held, _)| !how.is_shared() && held.contains(&range.start));
        let holders = self.exclusive.range(range.clone()).map(|(_, holder)| holder).chain(sharers.map(|(_, by)| by));
        let holders: BTreeSet<u64> = holders.copied().filter(|holder| holder != owner).collect();
        let before = self.waiting.remove(owner);
        if holders.is_empty() {
            match how.is_shared() {
                true => self.shared.push((range.clone(), *owner)),
                false => drop(self.exclusive.insert(range.start.clone(), *owner)),
            }
            return Poll::Ready(Ok(true));
        }
        let unavailable = |message| Poll::Ready(Err(Error::new(SqlState::LOCK_NOT_AVAILABLE, message)));
        match how.if_locked {
            IfLocked::Skip => return Poll::Ready(Ok(false)),
            IfLocked::Fail => return unavailable("could not obtain lock on row"),
            IfLocked::Wait if !wanted.waits => return unavailable("canceling statement due to lock timeout"),
            IfLocked::Wait => {}
        }
        if self.waits_for(&holders, (*age, *owner)) {
            let mut error = Error::serialization_failure("deadlock detected");
            if wanted.is_below_serializable {
                error.code = SqlState::DEADLOCK_DETECTED;
            }
            return Poll::Ready(Err(error));
        }
        if before.is_none_or(|(_, before)| before != holders) {
            // One of them may be the youngest of a circle that is closed now.
            self.wakers.drain(..).for_each(Waker::wake);
        }
        self.waiting.insert(*owner, (*age, holders));
        self.wakers.push(context.waker().clone());
        Poll::Pending
    }

    /// Whether one of `holders` waits for a transaction, by way of older ones only.
    fn waits_for(&self, holders: &BTreeSet<u64>, (age, owner): (u64, u64)) -> bool {
        let (mut seen, mut next) = (BTreeSet::new(), Vec::from_iter(holders.iter().copied()));
        while let Some(holder) = next.pop() {
            let older = self.waiting.get(&holder).filter(|(its, _)| (*its, holder) < (age, owner));
            next.extend(older.into_iter().flat_map(|(_, holders)| holders).filter(|further| seen.insert(**further)));
        }
        seen.contains(&owner)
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
