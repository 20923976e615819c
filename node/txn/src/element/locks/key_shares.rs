//! Key shares (FOR KEY SHARE) and guards. While a key is guarded, the leader refuses other transactions' commits that
//! have read it. Validating the holder's read set cannot make up for the loss of either kind of lock. This module also
//! releases locks at a rollback to a savepoint.
//!
//! A commit that relies on such a lock names the *lock session* in which the lock was granted: an unbroken period in
//! which the leader has kept the transaction's locks. The commit is refused if that session has ended. Within a lock
//! session, only a [`LockRelease`] removes such a lock.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use super::LockTable;
use crate::protocol::{LockMode, LockRelease, LockSessionId, Span, Term, TxnId};

const MOVES_MAX: usize = 4096;

/// The keys that were last locked in [`LockMode::Move`], each with the transaction that did so. Only a grid at feature
/// level 4 has any.
#[derive(Debug, Default)]
pub(super) struct MovedKeys {
    by_key: BTreeMap<Bytes, TxnId>,
    in_order: VecDeque<Bytes>,
}

impl MovedKeys {
    pub(super) fn record(&mut self, key: &[u8], txn: TxnId) {
        // Copy the key, because it is a slice of the request's buffer and outlives the request.
        let key = Bytes::copy_from_slice(key);
        if self.by_key.insert(key.clone(), txn).is_none() {
            self.in_order.push_back(key);
        }
        if self.in_order.len() > MOVES_MAX
            && let Some(oldest) = self.in_order.pop_front()
        {
            self.by_key.remove(&oldest);
        }
    }
}

impl LockTable {
    /// Whether `txn` is known to have changed this row's key.
    pub(crate) fn has_moved(&self, key: &Bytes, txn: TxnId) -> bool {
        self.moves.by_key.get(key) == Some(&txn)
    }

    /// The current lock session of a transaction that holds locks. Its id is assigned at the first call, with `term`.
    pub(crate) fn lock_session(&mut self, txn: TxnId, term: Term) -> Option<LockSessionId> {
        let owner = self.owners.get_mut(&txn)?;
        self.arrivals += 1;
        Some(*owner.lock_session.get_or_insert(LockSessionId { term, number: self.arrivals }))
    }

    /// Whether the transaction holds the key in this mode, or in a mode that shares its list in a `LockRelease`.
    pub(crate) fn holds(&self, txn: TxnId, key: &Bytes, mode: LockMode) -> bool {
        match mode {
            LockMode::KeyShare => self.keys.get(key).is_some_and(|lock| lock.sharers.contains(&txn)),
            _ => self.holder(key) == Some(txn) || self.holds_span_containing(txn, key),
        }
    }

    /// Grants a key share without queueing, because a committing transaction cannot wait for locks.
    pub(crate) fn grant_key_share(&mut self, txn: TxnId, key: &Bytes) {
        self.split_from_bulk_lock(key);
        self.grant(key, (txn, 0), LockMode::KeyShare);
    }

    /// Another transaction whose key share forbids deleting a key.
    pub(crate) fn removal_blocker(&self, key: &Bytes, txn: TxnId) -> Option<TxnId> {
        self.keys.get(key)?.sharers.iter().copied().find(|sharer| *sharer != txn)
    }

    pub(super) fn guard(&mut self, txn: TxnId, key: &Bytes) {
        self.guards.insert((key.clone(), txn));
        self.owners.entry(txn).or_default().guards.insert(key.clone());
    }

    pub(crate) fn holds_guard(&self, txn: TxnId, key: &Bytes) -> bool {
        !self.guards.is_empty() && self.guards.contains(&(key.clone(), txn))
    }

    /// A key of the span that another transaction guards, and that transaction.
    pub(crate) fn guard_in(&self, span: &Span, txn: TxnId) -> Option<(Bytes, TxnId)> {
        if self.guards.is_empty() {
            return None;
        }
        let within = self.guards.range((span.start.clone(), TxnId(0))..).take_while(|(key, _)| span.contains(key));
        within.into_iter().find(|(_, holder)| *holder != txn).cloned()
    }

    /// Removes these locks from their keys. The caller must update the owner's lists, and grant what has become free.
    pub(super) fn drop_key_shares_and_guards<'k>(
        &mut self,
        txn: TxnId,
        key_shares: impl Iterator<Item = &'k Bytes>,
        guards: impl Iterator<Item = &'k Bytes>,
    ) {
        for key in key_shares {
            if let Some(lock) = self.keys.get_mut(key) {
                lock.sharers.remove(&txn);
            }
        }
        for key in guards {
            self.guards.remove(&(key.clone(), txn));
        }
    }

    /// Executes a release, unless it or a later one was executed before.
    pub(crate) fn release_once(&mut self, now: Duration, txn: TxnId, release: &LockRelease) {
        // Create the owner even without locks, so that a duplicate of this release cannot drop locks that the
        // transaction takes later.
        let owner = self.owners.entry(txn).or_default();
        if release.number > owner.last_release {
            owner.last_release = release.number;
            self.release_listed(now, txn, release);
        }
    }

    /// Drops some locks and waiting requests of a transaction, and grants what becomes free.
    pub(crate) fn release_listed(&mut self, now: Duration, txn: TxnId, release: &LockRelease) {
        let LockRelease { keys, key_shares, guards, ranges, .. } = release;
        if let Some(owner) = self.owners.get_mut(&txn) {
            key_shares.iter().for_each(|key| _ = owner.key_shares.remove(key));
            guards.iter().for_each(|key| _ = owner.guards.remove(key));
        }
        self.drop_key_shares_and_guards(txn, key_shares.iter(), guards.iter());
        let released = BTreeSet::from_iter(keys);
        let is_released = |span: &Span| (span.end.is_none() && released.contains(&span.start)) || ranges.contains(span);
        self.spans.retain(|lock| !(lock.txn == txn && is_released(&lock.span)));
        for key in keys.iter().chain(key_shares) {
            if let Some(lock) = self.keys.get_mut(key) {
                lock.queue.retain(|waiter| waiter.txn != txn);
            }
        }
        self.release_keys(now, txn, keys);
        for key in keys.iter().chain(key_shares) {
            self.grant_key(now, key);
        }
        self.grant_in_spans(now, ranges);
    }
}
