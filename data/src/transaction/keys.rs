//! Reads by key: which sets they go to, and which of them lock.

use std::collections::HashSet;

use bytes::Bytes;
use quorate_sql::error::Error;
use quorate_sql::storage::{IfLocked, Isolation, Placement, ReadMode, RowLock};
use quorate_txn::coordinator::{Locked, Locking, SetReads, TxnError};
use quorate_txn::protocol::{LockMode, SetId, is_system_key};

use super::SessionTransaction;
use crate::database::errors::lock_not_available;

/// How a single-statement transaction may start at this instance's own element (rule 27, local snapshots).
#[derive(Clone, Copy, Debug)]
pub(super) enum Shortcut {
    /// A read that needs no message if the element has a lease.
    Lease,
    /// It changes a row without locking it first, so that its commit is its only message.
    Optimism,
}

impl SessionTransaction {
    /// See [`quorate_sql::storage::Transaction::get`].
    pub(super) async fn get_keys(
        &mut self,
        keys: &[(Placement, Bytes)],
        mut mode: ReadMode,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let in_view = mode == ReadMode::Client && self.weak.is_some();
        if in_view {
            self.take_view_cut(false).await?;
        } else {
            self.relies_on_map().await;
        }
        if let Some(shortcut) = self.shortcut.take()
            && self.take_shortcut(shortcut, keys, mode)
        {
            mode = ReadMode::Snapshot;
        }
        match mode {
            ReadMode::Lock(how) => return Box::pin(self.lock_keys(keys, how, true)).await,
            ReadMode::Claim if self.weak.is_some() || (self.repeats && self.queues) => {
                return Box::pin(self.lock_keys(keys, RowLock::EXCLUSIVE, false)).await;
            }
            _ => self.take_cut(false).await?,
        }
        // The most common read needs no grouping by set.
        if let [(Placement::Slot(slot), key)] = keys
            && !(in_view || self.partial.allowed || self.is_closed(*slot))
        {
            return self.get_in(self.known.map.owner(*slot), std::slice::from_ref(key)).await;
        }
        let mut values = vec![None; keys.len()];
        let by_set = self.by_set(keys, false).await?;
        let keys_at = |places: &[usize]| -> Vec<Bytes> { places.iter().map(|at| keys[*at].1.clone()).collect() };
        // Below serializable, keys that the commit relies on are read through the lock table, one set at a time.
        if (by_set.len() > 1 || self.partial.allowed) && (in_view || self.weak.is_none()) {
            let reads =
                |(set, places): &(SetId, Vec<usize>)| SetReads { set: *set, keys: keys_at(places), ranges: Vec::new() };
            let batch = by_set.iter().map(reads).collect();
            let results = Box::pin(self.read_batch(batch, in_view)).await?;
            for ((_, places), results) in by_set.into_iter().zip(results) {
                places.into_iter().zip(results.values).for_each(|(at, value)| values[at] = value);
            }
            return Ok(values);
        }
        for (set, places) in by_set {
            let wanted = keys_at(&places);
            let found = if in_view {
                Box::pin(self.get_in_view(set, &wanted)).await?
            } else {
                self.get_in(set, &wanted).await?
            };
            for (at, value) in places.into_iter().zip(found) {
                values[at] = value;
            }
        }
        Ok(values)
    }

    /// Tries to start the transaction at the local element of the set that owns all keys. Returns whether it did.
    fn take_shortcut(&mut self, shortcut: Shortcut, keys: &[(Placement, Bytes)], mode: ReadMode) -> bool {
        let mut owners = keys.iter().map(|(placement, _)| match placement {
            Placement::Slot(slot) if !self.known.map.closed.contains(slot) => Some(self.known.map.owner(*slot)),
            _ => None,
        });
        let Some(set) = owners.next().flatten().filter(|first| owners.all(|owner| owner == Some(*first))) else {
            return false;
        };
        match (shortcut, mode) {
            (Shortcut::Lease, ReadMode::Client) => !self.partial.allowed && self.txn.begin_by_lease(set),
            (Shortcut::Optimism, ReadMode::EXCLUSIVE) => {
                keys.len() == 1 && self.database.optimism.allows() && self.txn.begin_optimistically(set)
            }
            _ => false,
        }
    }

    /// Groups the positions of the keys by the set to ask.
    async fn by_set(&mut self, keys: &[(Placement, Bytes)], locks: bool) -> Result<Vec<(SetId, Vec<usize>)>, Error> {
        let mut by_set: Vec<(SetId, Vec<usize>)> = Vec::new();
        for (at, (placement, _)) in keys.iter().enumerate() {
            // Changing a duplicated row locks it in every set.
            let sets = if locks && *placement == Placement::Duplicate {
                self.complete()
            } else {
                self.sets(*placement).await?
            };
            for set in sets {
                match by_set.iter_mut().find(|(known, _)| *known == set) {
                    Some((_, places)) => places.push(at),
                    None => by_set.push((set, vec![at])),
                }
            }
        }
        Ok(by_set)
    }

    /// Locks keys. `is_seen` means that the client sees the rows, so at REPEATABLE READ they must not be newer than its
    /// view.
    async fn lock_keys(
        &mut self,
        keys: &[(Placement, Bytes)],
        how: RowLock,
        is_seen: bool,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let skip = how.if_locked != IfLocked::Wait;
        if skip && !self.queues {
            self.database.require_level_2("NOWAIT or SKIP LOCKED")?;
            return Err(Error::retry("the grid was upgraded during the transaction"));
        }
        let mode = if how.shared && self.queues { LockMode::Shared } else { LockMode::Exclusive };
        let is_seen = is_seen && !keys.iter().any(|(_, key)| is_system_key(key));
        if is_seen {
            self.validate_before_locking().await?;
        }
        let mut by_set = self.by_set(keys, true).await?;
        // A consistent lock order avoids deadlocks.
        by_set.sort_unstable_by_key(|(set, _)| *set);
        let (mut values, mut skipped) = (vec![None; keys.len()], HashSet::new());
        for (set, mut places) in by_set {
            places.retain(|at| !skipped.contains(at));
            let wanted: Vec<Bytes> = places.iter().map(|at| keys[*at].1.clone()).collect();
            let repeatable = self.weak.as_ref().filter(|weak| is_seen && weak.isolation == Isolation::RepeatableRead);
            let locking = Locking { mode, skip, seen_in: repeatable.map(|weak| &weak.read_view.view) };
            let found = self.txn.lock(set, &wanted, locking).await.map_err(self.fail())?;
            self.writes_in(set);
            if let Some(weak) = self.weak.as_mut().filter(|_| !wanted.is_empty()) {
                weak.locked_in = Some(set);
            }
            for (at, locked) in places.into_iter().zip(found) {
                values[at] = match locked {
                    Locked::Value(value) => value,
                    Locked::Skipped if how.if_locked == IfLocked::Fail => {
                        return Err(lock_not_available(&keys[at].1, &self.own_catalog()));
                    }
                    Locked::Skipped => {
                        skipped.insert(at);
                        None
                    }
                };
            }
        }
        self.weak.iter_mut().for_each(|weak| weak.caught_up.clear());
        // The row may have moved, and a client that is told it does not exist may never commit.
        if is_seen && values.contains(&None) {
            Box::pin(self.compare_pending()).await?;
        }
        Ok(values)
    }

    /// Reads keys that the commit relies on. Below serializable they are the newest, however long ago the snapshot was
    /// taken.
    pub(super) async fn get_relied_on(&mut self, set: SetId, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, TxnError> {
        if self.weak.is_none() {
            return self.txn.get(set, keys).await;
        }
        let newest =
            Box::pin(self.txn.lock(set, keys, Locking { mode: LockMode::Unlocked, ..Locking::default() })).await?;
        Ok(newest.into_iter().map(|locked| if let Locked::Value(value) = locked { value } else { None }).collect())
    }
}
