//! Fences: key ranges in which a leader briefly refuses the commits of other transactions (rule 25, predicate reads).
//!
//! A fence only improves its owner's chance to commit. Correctness does not depend on it.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::protocol::{Span, TxnId};

#[derive(Debug, Default)]
pub(crate) struct Fences(BTreeMap<TxnId, Fence>);

#[derive(Debug)]
struct Fence {
    spans: Vec<Span>,
    age: u64,
    until: Duration,
}

impl Fences {
    /// The owner of a fence that keeps `txn` from writing a key. If `txn` has a fence too, only an older transaction's
    /// fence blocks it. Otherwise neither could commit.
    pub(super) fn write_blocker(&self, key: &[u8], txn: TxnId) -> Option<TxnId> {
        let is_older =
            |other: TxnId, fence: &Fence| self.0.get(&txn).is_none_or(|own| (fence.age, other) < (own.age, txn));
        let mut fences = self.0.iter().filter(|(other, fence)| is_older(**other, fence));
        fences.find(|(_, fence)| fence.spans.iter().any(|span| span.contains(key))).map(|(other, _)| *other)
    }

    pub(super) fn insert(&mut self, txn: TxnId, spans: Vec<Span>, age: u64, until: Duration) {
        self.0.insert(txn, Fence { spans, age, until });
    }

    pub(super) fn remove(&mut self, txn: TxnId) {
        self.0.remove(&txn);
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.0.retain(|_, fence| now < fence.until);
    }
}
