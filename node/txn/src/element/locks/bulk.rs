//! Bulk locks: exclusive locks on a run of ascending keys, packed into one entry of the lock table.
//!
//! A bulk lock holds only its keys, not the gaps between them. The key ranges of bulk locks never overlap. Their keys
//! have no waiters and no entries of their own: a key is split off before a request queues for it.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;

use crate::protocol::{Span, TxnId};

/// A transaction and its age.
type Holder = (TxnId, u64);

/// The keys that one request has locked.
#[derive(Debug)]
pub(super) struct BulkLock {
    holder: Holder,
    excludes_key_shares: bool,
    /// The keys, concatenated. They are copied, since the keys of a request may be slices of much larger buffers.
    bytes: Vec<u8>,
    /// Where each key starts in `bytes`, and where the last one ends.
    offsets: Vec<usize>,
    is_held: Vec<bool>,
    /// The number of keys that are still held; never 0 in [`BulkLocks`].
    held: usize,
}

impl BulkLock {
    fn new(holder: Holder, keys: &[Bytes], excludes_key_shares: bool) -> BulkLock {
        let mut bytes = Vec::with_capacity(keys.iter().map(Bytes::len).sum());
        let mut offsets = Vec::with_capacity(keys.len() + 1);
        offsets.push(0);
        for key in keys {
            bytes.extend_from_slice(key);
            offsets.push(bytes.len());
        }
        BulkLock { holder, excludes_key_shares, bytes, offsets, is_held: vec![true; keys.len()], held: keys.len() }
    }

    fn len(&self) -> usize {
        self.is_held.len()
    }

    fn key(&self, index: usize) -> &[u8] {
        &self.bytes[self.offsets[index]..self.offsets[index + 1]]
    }

    fn last(&self) -> &[u8] {
        self.key(self.len() - 1)
    }

    /// The position of the first key that is not below `key`.
    fn position(&self, key: &[u8]) -> usize {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.key(middle) < key { low = middle + 1 } else { high = middle }
        }
        low
    }

    /// The position of a key that is held. `guess` is tried first.
    fn find(&self, key: &[u8], guess: usize) -> Option<usize> {
        let is_at = |index: usize| index < self.len() && self.key(index) == key;
        let index = if is_at(guess) { guess } else { Some(self.position(key)).filter(|index| is_at(*index))? };
        self.is_held[index].then_some(index)
    }

    fn release(&mut self, index: usize) {
        self.is_held[index] = false;
        self.held -= 1;
    }

    /// An upper bound for the size of the held keys.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The holder's age, the keys that are still held, and whether they keep key shares out.
    pub(super) fn export(&self) -> (u64, Vec<Bytes>, bool) {
        let held = (0..self.len()).filter(|index| self.is_held[*index]);
        (self.holder.1, held.map(|index| Bytes::copy_from_slice(self.key(index))).collect(), self.excludes_key_shares)
    }

    pub(super) fn holds_any(&self, span: &Span) -> bool {
        let from = self.position(&span.start);
        (from..self.len()).take_while(|index| span.contains(self.key(*index))).any(|index| self.is_held[index])
    }
}

#[derive(Debug, Default)]
pub(super) struct BulkLocks {
    by_first_key: BTreeMap<Bytes, BulkLock>,
    /// The number of bulk locks per holder, so that releasing a transaction without bulk locks needs no search.
    counts: BTreeMap<TxnId, usize>,
}

impl BulkLocks {
    /// The last bulk lock that starts at or before the key.
    fn preceding(&self, key: &[u8]) -> Option<(&Bytes, &BulkLock)> {
        self.by_first_key.range::<[u8], _>((Unbounded, Included(key))).next_back()
    }

    /// Adds a bulk lock on ascending keys. Returns false if its range overlaps that of another.
    pub(super) fn add(&mut self, holder: Holder, keys: &[Bytes], excludes_key_shares: bool) -> bool {
        debug_assert!(keys.is_sorted_by(|a, b| a < b), "the keys of a bulk lock ascend");
        let (Some(first), Some(last)) = (keys.first(), keys.last()) else { return false };
        if self.preceding(last).is_some_and(|(_, bulk)| &first[..] <= bulk.last()) {
            return false;
        }
        self.by_first_key.insert(Bytes::copy_from_slice(first), BulkLock::new(holder, keys, excludes_key_shares));
        *self.counts.entry(holder.0).or_default() += 1;
        true
    }

    pub(super) fn held_by(&self, txn: TxnId) -> impl Iterator<Item = &BulkLock> {
        let all = self.counts.contains_key(&txn).then(|| self.by_first_key.values());
        all.into_iter().flatten().filter(move |bulk| bulk.holder.0 == txn)
    }

    /// The holder of a key, unless it is `except`.
    pub(super) fn holder(&self, key: &[u8], except: Option<TxnId>) -> Option<Holder> {
        if self.counts.keys().all(|txn| Some(*txn) == except) {
            return None;
        }
        let (_, bulk) = self.preceding(key).filter(|(_, bulk)| Some(bulk.holder.0) != except)?;
        bulk.find(key, 0).map(|_| bulk.holder)
    }

    /// Whether the bulk lock on a key conflicts with key shares.
    pub(super) fn excludes_key_shares(&self, key: &[u8]) -> bool {
        self.preceding(key).is_some_and(|(_, bulk)| bulk.excludes_key_shares)
    }

    /// The holders of the keys of a span, once for each bulk lock.
    pub(super) fn holders_in(&self, span: &Span) -> impl Iterator<Item = Holder> + use<'_> {
        let end = span.end.as_ref().filter(|end| span.start < **end);
        let within = end.map(|end| self.by_first_key.range::<Bytes, _>((Excluded(&span.start), Excluded(end))));
        let (bulk_locks, span) =
            (self.preceding(&span.start).into_iter().chain(within.into_iter().flatten()), span.clone());
        bulk_locks.filter(move |(_, bulk)| bulk.holds_any(&span)).map(|(_, bulk)| bulk.holder)
    }

    /// Releases the keys from the bulk locks of `txn`, and returns how many it held. Fastest if the keys ascend.
    pub(super) fn release_keys<'k>(&mut self, txn: TxnId, keys: impl Iterator<Item = &'k Bytes>) -> usize {
        if !self.counts.contains_key(&txn) {
            return 0;
        }
        let (mut keys, mut released) = (keys.peekable(), 0);
        while let Some(key) = keys.next() {
            let mut before = self.by_first_key.range_mut::<Bytes, _>(..=key);
            let Some((first, bulk)) = before.next_back().filter(|(_, bulk)| bulk.holder.0 == txn) else {
                continue;
            };
            let (mut next, mut guess) = (Some(key), 0);
            while let Some(key) = next {
                if let Some(index) = bulk.find(key, guess) {
                    bulk.release(index);
                    (guess, released) = (index + 1, released + 1);
                }
                next = keys.next_if(|next| key < *next && &next[..] <= bulk.last());
            }
            if bulk.held == 0 {
                let first = first.clone();
                self.by_first_key.remove(&first);
                self.counts.entry(txn).and_modify(|count| *count -= 1);
                self.counts.retain(|_, count| *count > 0);
            }
        }
        released
    }

    pub(super) fn release(&mut self, txn: TxnId) -> Vec<BulkLock> {
        if self.counts.remove(&txn).is_none() {
            return Vec::new();
        }
        self.by_first_key.extract_if(.., |_, bulk| bulk.holder.0 == txn).map(|(_, bulk)| bulk).collect()
    }

    /// Panics if bulk locks overlap, if a counter is wrong, or if a holder is not an owner in the lock table.
    pub(super) fn check(&self, is_owner: impl Fn(TxnId) -> bool) {
        assert!(self.by_first_key.values().is_sorted_by(|a, b| a.last() < b.key(0)), "runs overlap");
        let mut counts = BTreeMap::new();
        for bulk in self.by_first_key.values() {
            let held = bulk.is_held.iter().filter(|is_held| **is_held).count();
            assert!(held > 0 && held == bulk.held, "a bulk lock holds {held} keys and counts {}", bulk.held);
            assert!(is_owner(bulk.holder.0), "{:?} has a bulk lock and is not an owner", bulk.holder.0);
            *counts.entry(bulk.holder.0).or_default() += 1;
        }
        assert_eq!(self.counts, counts, "runs per transaction");
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::{Acquisition, LockTable};
    use super::*;
    use crate::protocol::{LockMode, WaitPolicy};
    use crate::rng::Rng;

    const KEYS: usize = 40;

    fn key(number: usize) -> Bytes {
        format!("k{number:02}").into()
    }

    fn some_keys(random: &Rng) -> Vec<Bytes> {
        let first = random.below(KEYS);
        (first..KEYS.min(first + 1 + random.below(12)))
            .filter(|n| *n == first || random.below(3) > 0)
            .map(key)
            .collect()
    }

    /// One table uses bulk locks where it can, and the other takes the same locks one by one.
    #[test]
    fn a_bulk_lock_behaves_like_locks_on_its_keys() {
        let mut bulk_count = 0;
        for seed in 0..300 {
            let (random, mut tables) = (Rng::new(seed), [LockTable::default(), LockTable::default()]);
            let mut waiting: Vec<[Acquisition; 2]> = Vec::new();
            for step in 0..60 {
                let (now, txn) = (Duration::from_millis(step * 20), TxnId(1 + random.below(3) as u64));
                let wait_policy = WaitPolicy { txn: Some(txn), age: txn.0, holds_locks: true, limit_ms: 500 };
                let keys = some_keys(&random);
                let mode = *random.pick(&[LockMode::Exclusive, LockMode::Removal, LockMode::KeyShare]);
                match random.below(10) {
                    0..=3 => {
                        if mode.is_exclusive() && tables[0].lock_in_bulk(txn, txn.0, &keys, mode) {
                            bulk_count += 1;
                            let mut locks =
                                keys.iter().map(|key| tables[1].lock_key(now, txn, &wait_policy, key, mode));
                            assert!(locks.all(|lock| matches!(lock, Acquisition::Granted)), "seed {seed}");
                        }
                    }
                    4 => waiting
                        .push(tables.each_mut().map(|table| table.lock_key(now, txn, &wait_policy, &keys[0], mode))),
                    5 => {
                        let span = Span { start: keys[0].clone(), end: keys.get(2).cloned() };
                        waiting.push(tables.each_mut().map(|table| table.lock_shared(now, txn, &wait_policy, &span)));
                    }
                    6 => tables.iter_mut().for_each(|table| table.release_keys(now, txn, &keys)),
                    7 => tables
                        .iter_mut()
                        .for_each(|table| table.release_staged(txn, keys.iter().map(|key| (key, step % 2 == 0)))),
                    8 => tables.iter_mut().for_each(|table| table.release(now, txn)),
                    _ => tables.iter_mut().for_each(|table| table.expire(now, Duration::from_millis(100), &|_| false)),
                }
                tables.iter().for_each(LockTable::check);
                let seen = tables.each_ref().map(|table| {
                    let of_key = |key: Bytes| {
                        let modes = [LockMode::Exclusive, LockMode::Shared, LockMode::Removal, LockMode::KeyShare];
                        let blocker = modes.map(|mode| table.first_blocker(txn, &key, mode));
                        (table.holder(&key), table.write_blocker(&key, txn), blocker)
                    };
                    (Vec::from_iter((0..KEYS).map(key).map(of_key)), table.wait_graph(), table.released_by_staging)
                });
                assert_eq!(seen[0], seen[1], "seed {seed}, step {step}");
                waiting.retain_mut(|pair| {
                    let granted = pair.each_mut().map(|acquired| match acquired {
                        Acquisition::Granted => Ok(true),
                        Acquisition::Queued(grant) => grant.try_recv().map(|grant| grant.is_ok()),
                    });
                    assert_eq!(granted[0], granted[1], "seed {seed}, step {step}");
                    granted[0] == Err(tokio::sync::oneshot::error::TryRecvError::Empty)
                });
            }
            (1..=3).for_each(|txn| tables[0].release(Duration::MAX / 2, TxnId(txn)));
            assert!(
                tables[0].bulk_locks.by_first_key.is_empty() && tables[0].bulk_locks.counts.is_empty(),
                "seed {seed}"
            );
        }
        assert!(bulk_count > 1000, "{bulk_count}");
    }
}
