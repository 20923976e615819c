//! Exclusive locks on many ascending keys, packed into one entry of the lock table.
//!
//! A run holds only its keys, not the gaps between them. The key ranges of runs never overlap. A key in a run has no
//! waiters and no entry of its own: it is taken out of the run before anyone queues for it.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;

use crate::protocol::{Span, TxnId};

/// A transaction and its age.
type Holder = (TxnId, u64);

/// The keys that one request has locked.
#[derive(Debug)]
pub(super) struct LockRun {
    holder: Holder,
    excludes_key_shares: bool,
    /// The keys, concatenated. They are copied, since the keys of a request may be slices of much larger buffers.
    bytes: Vec<u8>,
    /// Where each key starts in `bytes`, and where the last one ends.
    offsets: Vec<usize>,
    is_held: Vec<bool>,
    /// The number of keys that are still held; never 0 in [`LockRuns`].
    held: usize,
}

impl LockRun {
    fn new(holder: Holder, keys: &[Bytes], excludes_key_shares: bool) -> LockRun {
        let mut bytes = Vec::with_capacity(keys.iter().map(Bytes::len).sum());
        let mut offsets = Vec::with_capacity(keys.len() + 1);
        offsets.push(0);
        for key in keys {
            bytes.extend_from_slice(key);
            offsets.push(bytes.len());
        }
        LockRun { holder, excludes_key_shares, bytes, offsets, is_held: vec![true; keys.len()], held: keys.len() }
    }

    fn len(&self) -> usize {
        self.is_held.len()
    }

    fn key(&self, at: usize) -> &[u8] {
        &self.bytes[self.offsets[at]..self.offsets[at + 1]]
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
        let is_at = |at: usize| at < self.len() && self.key(at) == key;
        let at = if is_at(guess) { guess } else { Some(self.position(key)).filter(|at| is_at(*at))? };
        self.is_held[at].then_some(at)
    }

    fn release(&mut self, at: usize) {
        self.is_held[at] = false;
        self.held -= 1;
    }

    /// An upper bound for the bytes of its keys.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The age of the run's holder, the keys that are still held, and whether they keep key shares out.
    pub(super) fn export(&self) -> (u64, Vec<Bytes>, bool) {
        let held = (0..self.len()).filter(|at| self.is_held[*at]);
        (self.holder.1, held.map(|at| Bytes::copy_from_slice(self.key(at))).collect(), self.excludes_key_shares)
    }

    /// Whether the run holds a key of the span.
    pub(super) fn holds_any(&self, span: &Span) -> bool {
        let from = self.position(&span.start);
        (from..self.len()).take_while(|at| span.contains(self.key(*at))).any(|at| self.is_held[at])
    }
}

/// All runs, by their first keys.
#[derive(Debug, Default)]
pub(super) struct LockRuns {
    by_first_key: BTreeMap<Bytes, LockRun>,
    /// The number of runs of each transaction that has any, so that releasing a transaction without runs needs no
    /// search.
    counts: BTreeMap<TxnId, usize>,
}

impl LockRuns {
    /// The last run that starts at or before the key.
    fn before(&self, key: &[u8]) -> Option<(&Bytes, &LockRun)> {
        self.by_first_key.range::<[u8], _>((Unbounded, Included(key))).next_back()
    }

    /// Adds a run of ascending keys, unless its range overlaps that of another. Returns whether it did.
    pub(super) fn add(&mut self, holder: Holder, keys: &[Bytes], excludes_key_shares: bool) -> bool {
        debug_assert!(keys.is_sorted_by(|a, b| a < b), "the keys of a run ascend");
        let (Some(first), Some(last)) = (keys.first(), keys.last()) else { return false };
        if self.before(last).is_some_and(|(_, run)| &first[..] <= run.last()) {
            return false;
        }
        self.by_first_key.insert(Bytes::copy_from_slice(first), LockRun::new(holder, keys, excludes_key_shares));
        *self.counts.entry(holder.0).or_default() += 1;
        true
    }

    /// The runs of a transaction.
    pub(super) fn of(&self, txn: TxnId) -> impl Iterator<Item = &LockRun> {
        let all = self.counts.contains_key(&txn).then(|| self.by_first_key.values());
        all.into_iter().flatten().filter(move |run| run.holder.0 == txn)
    }

    /// The holder of a key, unless it is `except`.
    pub(super) fn holder(&self, key: &[u8], except: Option<TxnId>) -> Option<Holder> {
        if self.counts.keys().all(|txn| Some(*txn) == except) {
            return None;
        }
        let (_, run) = self.before(key).filter(|(_, run)| Some(run.holder.0) != except)?;
        run.find(key, 0).map(|_| run.holder)
    }

    /// Whether the run that holds a key keeps key shares out.
    pub(super) fn excludes_key_shares(&self, key: &[u8]) -> bool {
        self.before(key).is_some_and(|(_, run)| run.excludes_key_shares)
    }

    /// The holders of the keys of a span, once for each run.
    pub(super) fn holders_in(&self, span: &Span) -> impl Iterator<Item = Holder> + use<'_> {
        let end = span.end.as_ref().filter(|end| span.start < **end);
        let within = end.map(|end| self.by_first_key.range::<Bytes, _>((Excluded(&span.start), Excluded(end))));
        let (runs, span) = (self.before(&span.start).into_iter().chain(within.into_iter().flatten()), span.clone());
        runs.filter(move |(_, run)| run.holds_any(&span)).map(|(_, run)| run.holder)
    }

    /// Releases those of the keys that `txn` holds in runs, and returns their number. Fastest if the keys ascend.
    pub(super) fn release_keys<'k>(&mut self, txn: TxnId, keys: impl Iterator<Item = &'k Bytes>) -> usize {
        if !self.counts.contains_key(&txn) {
            return 0;
        }
        let (mut keys, mut released) = (keys.peekable(), 0);
        while let Some(key) = keys.next() {
            let mut before = self.by_first_key.range_mut::<Bytes, _>(..=key);
            let Some((first, run)) = before.next_back().filter(|(_, run)| run.holder.0 == txn) else { continue };
            let (mut next, mut guess) = (Some(key), 0);
            while let Some(key) = next {
                if let Some(at) = run.find(key, guess) {
                    run.release(at);
                    (guess, released) = (at + 1, released + 1);
                }
                next = keys.next_if(|next| key < *next && &next[..] <= run.last());
            }
            if run.held == 0 {
                let first = first.clone();
                self.by_first_key.remove(&first);
                self.counts.entry(txn).and_modify(|count| *count -= 1);
                self.counts.retain(|_, count| *count > 0);
            }
        }
        released
    }

    /// Removes and returns the runs of a transaction.
    pub(super) fn release(&mut self, txn: TxnId) -> Vec<LockRun> {
        if self.counts.remove(&txn).is_none() {
            return Vec::new();
        }
        self.by_first_key.extract_if(.., |_, run| run.holder.0 == txn).map(|(_, run)| run).collect()
    }

    /// Panics if runs overlap, if a counter is wrong, or if a run's holder is not an owner in the lock table.
    pub(super) fn check(&self, is_owner: impl Fn(TxnId) -> bool) {
        assert!(self.by_first_key.values().is_sorted_by(|a, b| a.last() < b.key(0)), "runs overlap");
        let mut counts = BTreeMap::new();
        for run in self.by_first_key.values() {
            let held = run.is_held.iter().filter(|is_held| **is_held).count();
            assert!(held > 0 && held == run.held, "a run holds {held} keys and counts {}", run.held);
            assert!(is_owner(run.holder.0), "{:?} has a run and is not an owner", run.holder.0);
            *counts.entry(run.holder.0).or_default() += 1;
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

    /// One table uses runs where it can, and the other takes the same locks one by one. Both must behave the same.
    #[test]
    fn a_run_behaves_like_locks_on_its_keys() {
        let mut runs_made = 0;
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
                        if mode.is_exclusive() && tables[0].lock_run(txn, txn.0, &keys, mode) {
                            runs_made += 1;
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
            assert!(tables[0].runs.by_first_key.is_empty() && tables[0].runs.counts.is_empty(), "seed {seed}");
        }
        assert!(runs_made > 1000, "{runs_made}");
    }
}
