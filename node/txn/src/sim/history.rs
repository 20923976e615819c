//! The history that simulated clients have observed, and the two checkers for it.
//!
//! [`strictly_serializable`] searches by brute force for an order of all committed transactions and some with an
//! unknown outcome. The order must respect real time and explain every read. [`timestamp_order_is_serial`] replays the
//! writers by commit timestamp. If that explains their reads, a snapshot at any timestamp is consistent.

use std::collections::{BTreeMap, BTreeSet, HashSet};

/// A key of the simulated database, by number.
pub(crate) type Key = usize;
/// A value is the number of the transaction that wrote it. `None` means no row.
pub(crate) type Value = Option<u32>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientResult {
    Committed,
    Refused,
    /// The outcome is unknown, or the client never got a response.
    Unknown,
}

/// One transaction as its client saw it. `invoke` and `respond` are numbers that increase with real time.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub(crate) txn: u32,
    pub(crate) invoke: u64,
    pub(crate) respond: u64,
    pub(crate) result: ClientResult,
    /// The first value read for each key, excluding own writes. A scan reads every key of its range.
    pub(crate) reads: BTreeMap<Key, Value>,
    /// Keys that were reported as duplicates (23505).
    pub(crate) exists: BTreeSet<Key>,
    /// Keys that a predicate read has filtered out. Their values are unknown, but do not [match](matches_predicate).
    pub(crate) non_matching: BTreeSet<Key>,
    pub(crate) writes: BTreeMap<Key, Value>,
}

/// The predicate of all predicate reads.
pub(crate) fn matches_predicate(value: Value) -> bool {
    value.is_some_and(|writer| writer % 2 == 1)
}

impl Record {
    /// Whether a database state explains all that the transaction has observed.
    fn is_explained_by(&self, state: &[Value]) -> bool {
        self.result != ClientResult::Committed
            || (self.reads.iter().all(|(&k, v)| state[k] == *v)
                && self.exists.iter().all(|&k| state[k].is_some())
                && !self.non_matching.iter().any(|&k| matches_predicate(state[k])))
    }

    /// Whether a write of `other` would explain something that this transaction has observed.
    fn may_observe(&self, other: &Record) -> bool {
        other.writes.iter().any(|(key, value)| {
            self.reads.get(key) == Some(value)
                || (self.exists.contains(key) && value.is_some())
                || (self.non_matching.contains(key) && !matches_predicate(*value))
        })
    }
}

pub(crate) fn strictly_serializable(history: &[Record], keys: usize) -> bool {
    let is_relevant = |t: &&Record| {
        t.result == ClientResult::Committed || (t.result == ClientResult::Unknown && !t.writes.is_empty())
    };
    let txns: Vec<&Record> = history.iter().filter(is_relevant).collect();
    assert!(txns.len() <= 128, "the search is exponential");
    let required =
        (0..txns.len()).filter(|&i| txns[i].result == ClientResult::Committed).fold(0u128, |m, i| m | 1 << i);
    let end: Vec<u64> =
        txns.iter().map(|t| if t.result == ClientResult::Committed { t.respond } else { u64::MAX }).collect();
    // A transaction with an unknown outcome is worth ordering only while a committed one that may observe its writes is
    // still unordered. Otherwise the search would try all subsets of the unknown ones, and losing a replica set leaves
    // dozens of them.
    let observers = |t: &Record| (0..txns.len()).filter(|&i| txns[i].may_observe(t)).fold(0u128, |m, i| m | 1 << i);
    let needed_by: Vec<u128> = (0..txns.len()).map(|i| required & (1 << i | observers(txns[i]))).collect();
    let mut seen = HashSet::new();
    // Depth first with an explicit stack: (done, state).
    let mut stack = vec![(0u128, vec![None; keys])];
    while let Some((done, state)) = stack.pop() {
        if required & !done == 0 {
            return true;
        }
        if !seen.insert((done, state.clone())) {
            continue;
        }
        let remaining = (0..txns.len()).filter(|i| done & (1 << i) == 0);
        let earliest_end = remaining.clone().map(|i| end[i]).min().unwrap_or(u64::MAX);
        for i in remaining {
            let t = txns[i];
            // Another remaining transaction had ended before this one began, and so must go first.
            let too_early = t.invoke > earliest_end;
            if too_early || needed_by[i] & !done == 0 || !t.is_explained_by(&state) {
                continue;
            }
            let mut next = state.clone();
            for (&k, v) in &t.writes {
                next[k] = *v;
            }
            stack.push((done | 1 << i, next));
        }
    }
    false
}

/// Whether the commit timestamps give a serial order. `committed` maps each transaction to the commit timestamps that
/// the sets have stored for it.
pub(crate) fn timestamp_order_is_serial(
    history: &[Record],
    committed: &BTreeMap<u32, BTreeSet<u64>>,
    keys: usize,
) -> bool {
    let mut order = Vec::new();
    for record in history {
        if let Some(stamps) = committed.get(&record.txn) {
            if stamps.len() != 1 {
                return false;
            }
            order.push((*stamps.first().expect("just counted"), record));
        }
    }
    order.sort_by_key(|(ts, record)| (*ts, record.txn));
    let mut state: Vec<Value> = vec![None; keys];
    for group in order.chunk_by(|a, b| a.0 == b.0) {
        for (_, t) in group {
            if !t.is_explained_by(&state) {
                return false;
            }
        }
        for (_, t) in group {
            for (&k, v) in &t.writes {
                state[k] = *v;
            }
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(
        txn: u32,
        at: (u64, u64),
        result: ClientResult,
        reads: &[(Key, Value)],
        writes: &[(Key, Value)],
    ) -> Record {
        Record {
            txn,
            invoke: at.0,
            respond: at.1,
            result,
            reads: reads.iter().copied().collect(),
            exists: BTreeSet::new(),
            non_matching: BTreeSet::new(),
            writes: writes.iter().copied().collect(),
        }
    }

    #[test]
    fn write_skew_is_found() {
        let history = [
            record(1, (0, 10), ClientResult::Committed, &[(0, None), (1, None)], &[(0, Some(1))]),
            record(2, (0, 10), ClientResult::Committed, &[(0, None), (1, None)], &[(1, Some(2))]),
        ];
        assert!(!strictly_serializable(&history, 2));
        assert!(strictly_serializable(&history[..1], 2));
    }

    #[test]
    fn a_stale_read_is_found_by_real_time_alone() {
        let late = |at| {
            [
                record(1, (0, 5), ClientResult::Committed, &[], &[(0, Some(1))]),
                record(2, at, ClientResult::Committed, &[(0, None)], &[]),
            ]
        };
        assert!(strictly_serializable(&late((4, 8)), 1));
        assert!(!strictly_serializable(&late((6, 8)), 1));
    }

    #[test]
    fn an_unknown_outcome_must_be_the_same_for_all_readers() {
        let unknown = record(1, (0, 5), ClientResult::Unknown, &[], &[(0, Some(1))]);
        let read = |txn, at, v| record(txn, at, ClientResult::Committed, &[(0, v)], &[]);
        assert!(strictly_serializable(&[unknown.clone(), read(2, (6, 7), None)], 1));
        assert!(strictly_serializable(&[unknown.clone(), read(2, (6, 7), None), read(3, (8, 9), Some(1))], 1));
        assert!(!strictly_serializable(&[unknown, read(2, (6, 7), Some(1)), read(3, (8, 9), None)], 1));
    }

    #[test]
    fn unobserved_unknown_transactions_cost_no_search() {
        let mut history =
            Vec::from_iter((1..=60).map(|txn| record(txn, (0, 5), ClientResult::Unknown, &[], &[(0, Some(txn))])));
        history.push(record(61, (6, 7), ClientResult::Committed, &[(0, Some(30))], &[]));
        assert!(strictly_serializable(&history, 1));
        history.push(record(62, (8, 9), ClientResult::Committed, &[(0, None)], &[]));
        assert!(!strictly_serializable(&history, 1));
    }

    #[test]
    fn refused_transactions_left_no_trace() {
        let refused = record(1, (0, 5), ClientResult::Refused, &[], &[(0, Some(1))]);
        let read = record(2, (6, 7), ClientResult::Committed, &[(0, Some(1))], &[]);
        assert!(!strictly_serializable(&[refused, read], 1));
    }
}
