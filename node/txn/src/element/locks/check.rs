//! Checks the invariants of the lock table, for tests and simulations.

use super::{LockTable, holders_in};

impl LockTable {
    /// Panics if two transactions hold conflicting locks, or if the indexes by key and by owner disagree.
    pub(crate) fn check(&self) {
        let queued = self.keys.iter().filter(|(_, lock)| !lock.queue.is_empty()).map(|(key, _)| key);
        assert!(queued.eq(&self.queued), "`queued` lists exactly the keys with waiters");
        for (key, lock) in &self.keys {
            assert!(!lock.is_unused(), "the unused entry of {key:?} was not removed");
            assert_eq!(self.bulk_locks.holder(key, None), None, "{key:?} has an entry and is in a bulk lock");
            if let Some((holder, _)) = lock.holder {
                assert!(self.owners[&holder].keys.contains(key), "{holder:?} does not list its lock on {key:?}");
                let has_other_sharers = lock.sharers.iter().any(|sharer| *sharer != holder);
                assert!(!(lock.excludes_key_shares && has_other_sharers), "{key:?} is shared and locked for removal");
            }
            for sharer in &lock.sharers {
                assert!(self.owners[sharer].key_shares.contains(key), "{sharer:?} does not list its share of {key:?}");
            }
        }
        for (key, txn) in &self.guards {
            assert!(self.owners[txn].guards.contains(key), "{txn:?} does not list its guard on {key:?}");
        }
        for (txn, owner) in &self.owners {
            let is_held = owner.keys.iter().all(|key| self.keys[key].is_held_by(*txn))
                && owner.key_shares.iter().all(|key| self.keys[key].sharers.contains(txn))
                && owner.guards.iter().all(|key| self.holds_guard(*txn, key));
            assert!(is_held, "{txn:?} lists a lock that it does not hold");
        }
        for lock in &self.spans {
            assert!(self.owners.contains_key(&lock.txn), "{:?} has a span lock and is not an owner", lock.txn);
            let is_free = holders_in(&self.keys, &self.bulk_locks, &lock.span).all(|(holder, _)| holder == lock.txn);
            let may_have_holders = lock.waiting.is_some() || lock.is_table_share;
            assert!(is_free || may_have_holders, "{:?} is shared, and contains an exclusive lock", lock.span);
        }
        self.bulk_locks.check(|txn| self.owners.contains_key(&txn));
    }
}
