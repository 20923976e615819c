//! The keys of recent commits, which validation checks before it reads the store. The *floor* is the timestamp up to
//! which commits may be missing here. Validation reads the store only for a snapshot below the floor.
//!
//! Most transactions are so short that few commits follow their snapshot, and a linear search is enough. An index by
//! key is built only when a validation has to cover many commits or many spans.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;

use crate::clock::Timestamp;
use crate::protocol::{Span, TxnId};

/// Up to this many newer commits are searched linearly. Beyond that, the index by key is used.
const LINEAR_COMMITS_MAX: usize = 256;

/// After this many lookups in a row with the same snapshot, the index pays off even for few commits.
const LINEAR_LOOKUPS_MAX: usize = 128;

#[derive(Debug)]
pub(crate) struct RecentCommits {
    /// Commits at or below this timestamp may be missing.
    floor: Timestamp,
    /// In log order, and therefore by timestamp.
    order: VecDeque<(Timestamp, TxnId, Bytes)>,
    /// The newest commit of each key in `order[indexed]`.
    keys: BTreeMap<Bytes, (Timestamp, TxnId)>,
    indexed: Range<usize>,
    len_max: usize,
    /// The snapshot of the latest lookups, and how many in a row have used it.
    repeated_lookups: (Timestamp, usize),
}

impl RecentCommits {
    pub(crate) fn new(floor: Timestamp, len_max: usize) -> Self {
        RecentCommits {
            floor,
            order: VecDeque::new(),
            keys: BTreeMap::new(),
            indexed: 0..0,
            len_max,
            repeated_lookups: (floor, 0),
        }
    }

    pub(crate) fn floor(&self) -> Timestamp {
        self.floor
    }

    /// Adds a committed key. Timestamps must not decrease.
    pub(crate) fn insert(&mut self, at: Timestamp, key: Bytes, txn: TxnId) {
        debug_assert!(self.order.back().is_none_or(|(last, ..)| *last <= at), "commits come in the order of the log");
        self.order.push_back((at, txn, key));
        while self.order.len() > self.len_max {
            let (at, _, key) = self.order.pop_front().expect("it is longer than its bound");
            if self.indexed.contains(&0) && self.keys.get(&key).is_some_and(|(newest, _)| *newest == at) {
                self.keys.remove(&key);
            }
            self.indexed = self.indexed.start.saturating_sub(1)..self.indexed.end.saturating_sub(1);
            self.floor = self.floor.max(at);
        }
    }

    /// Removes all commits. `floor` must be at least the timestamp of the last one.
    pub(crate) fn reset(&mut self, floor: Timestamp) {
        self.floor = self.floor.max(floor);
        self.order.clear();
        self.keys.clear();
        self.indexed = 0..0;
    }

    /// A key in the span that was committed after the snapshot, and its writer. The snapshot must not be below the
    /// floor.
    pub(crate) fn changed_since(&mut self, span: &Span, snapshot: Timestamp) -> Option<(Bytes, TxnId)> {
        assert!(snapshot >= self.floor, "below the floor only the store knows");
        let is_few = self.order.iter().nth_back(LINEAR_COMMITS_MAX).is_none_or(|(at, ..)| *at <= snapshot);
        self.repeated_lookups =
            (snapshot, if self.repeated_lookups.0 == snapshot { self.repeated_lookups.1 + 1 } else { 1 });
        if is_few && self.repeated_lookups.1 <= LINEAR_LOOKUPS_MAX {
            let mut newer = self.order.iter().rev().take_while(|(at, ..)| *at > snapshot);
            return newer.find(|(.., key)| span.contains(key)).map(|(_, txn, key)| (key.clone(), *txn));
        }
        self.index_from(self.order.partition_point(|(at, ..)| *at <= snapshot));
        let newer = |(key, (at, txn)): (&Bytes, &(Timestamp, TxnId))| (*at > snapshot).then(|| (key.clone(), *txn));
        match &span.end {
            None => self.keys.get_key_value(&span.start).and_then(newer),
            Some(end) if *end <= span.start => None,
            Some(end) => self.keys.range::<Bytes, _>(&span.start..end).find_map(newer),
        }
    }

    /// The keys in the span that were committed after the snapshot, once for each commit. `None` below the floor.
    pub(crate) fn keys_since(&self, span: &Span, snapshot: Timestamp) -> Option<Vec<Bytes>> {
        let newer = self.order.iter().rev().take_while(|(at, ..)| *at > snapshot).map(|(.., key)| key);
        (snapshot >= self.floor).then(|| newer.filter(|key| span.contains(key)).cloned().collect())
    }

    /// Extends the index `keys` to all of `order[first..]`.
    fn index_from(&mut self, first: usize) {
        if first > self.indexed.end {
            self.keys.clear();
            self.indexed = first..first;
        }
        let first = first.min(self.indexed.start);
        for (at, txn, key) in self.order.range(first..self.indexed.start).rev() {
            self.keys.entry(key.clone()).or_insert((*at, *txn));
        }
        for (at, txn, key) in self.order.range(self.indexed.end..) {
            self.keys.insert(key.clone(), (*at, *txn));
        }
        self.indexed = first..self.order.len();
    }

    /// Panics if commits are out of order or below the floor, or if the index by key exceeds its range.
    pub(crate) fn check(&self) {
        let timestamps = self.order.iter().map(|(at, ..)| *at);
        assert!(std::iter::once(self.floor).chain(timestamps).is_sorted(), "commits are out of order");
        assert!(self.order.len() <= self.len_max && self.indexed.end <= self.order.len());
        assert!(self.keys.len() <= self.indexed.len(), "a key has outlived its commit");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    fn key(n: u64) -> Bytes {
        Bytes::copy_from_slice(&n.to_be_bytes())
    }

    #[test]
    fn lookups_agree_with_a_plain_list() {
        const KEPT: u64 = 4 * LINEAR_COMMITS_MAX as u64;
        let random = Rng::new(1);
        let below = |bound: u64| random.below(bound as usize) as u64;
        let (mut recent, mut all) = (RecentCommits::new(Timestamp(0), KEPT as usize), Vec::new());
        for _ in 0..2000 {
            let limit = *random.pick(&[3, KEPT / 2, KEPT + 9]);
            for _ in 0..=below(limit) {
                all.push(key(below(2 * KEPT)));
                let number = all.len() as u64;
                recent.insert(Timestamp(number), all[all.len() - 1].clone(), TxnId(number));
            }
            let floor = recent.floor().0;
            let (snapshot, start) = (floor + below(all.len() as u64 - floor + 1), below(2 * KEPT));
            for span in [Span::key(key(start)), Span::range(key(start), key(start + below(4)))] {
                let newer = &all[snapshot as usize..];
                match recent.changed_since(&span, Timestamp(snapshot)) {
                    None => assert!(!newer.iter().any(|key| span.contains(key))),
                    Some((key, by)) => {
                        let newest = newer.iter().rposition(|other| *other == key).expect("it is newer");
                        assert!(span.contains(&key) && by.0 == snapshot + newest as u64 + 1);
                    }
                }
            }
            recent.check();
        }
    }

    #[test]
    fn eviction_raises_the_floor() {
        let mut recent = RecentCommits::new(Timestamp(0), 2);
        recent.insert(Timestamp(1), key(1), TxnId(1));
        recent.insert(Timestamp(2), key(1), TxnId(2));
        recent.insert(Timestamp(3), key(2), TxnId(3));
        assert_eq!(recent.floor(), Timestamp(1));
        assert_eq!(recent.changed_since(&Span::key(key(1)), Timestamp(1)), Some((key(1), TxnId(2))));
        recent.reset(Timestamp(9));
        assert_eq!(recent.floor(), Timestamp(9));
        assert_eq!(recent.changed_since(&Span::key(key(2)), Timestamp(9)), None);
    }
}
