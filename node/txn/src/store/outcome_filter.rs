//! A filter that avoids lookups of transaction outcomes that are not stored. When a replica applies a commit, it checks
//! whether the transaction already has an outcome, and nearly always finds none.
//!
//! A gateway's transaction ids ascend, and its transactions end in roughly that order. The filter hashes ids into
//! buckets, and keeps each bucket's highest id that has an outcome. A higher id has none. An outcome is added to the
//! filter before it is written to the store, and is never removed from the filter, so the filter has no false
//! negatives.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use parking_lot::RwLock;

use super::kv::{Batch, Family, KeyRange};
use super::{Store, StoreError, record};
use crate::protocol::{GatewayId, TxnId};

/// The number of buckets per gateway. A transaction without an outcome needs a lookup only if another one, at least
/// this many ids later, has ended first.
const BUCKETS: usize = 256;

/// The filter of one store. It must see all writes to that store.
#[derive(Default)]
pub(super) struct OutcomeFilter(RwLock<BTreeMap<GatewayId, Box<[TxnId; BUCKETS]>>>);

impl OutcomeFilter {
    pub(super) fn may_contain(&self, txn: TxnId) -> bool {
        self.0.read().get(&txn.gateway()).is_some_and(|highest| txn <= highest[bucket(txn)])
    }

    /// Adds the batch's outcomes to the filter. Must be called before the batch is written.
    pub(super) fn record(&self, batch: &Batch) {
        let outcomes = batch.changes().filter(|(_, family, ..)| *family == Family::Outcomes);
        let mut gateways = self.0.write();
        for txn in outcomes.filter_map(|(_, _, key, _)| record::decode_txn(key)) {
            let highest = gateways.entry(txn.gateway()).or_insert_with(|| Box::new([TxnId(0); BUCKETS]));
            highest[bucket(txn)] = highest[bucket(txn)].max(txn);
        }
    }
}

fn bucket(txn: TxnId) -> usize {
    txn.0 as usize % BUCKETS
}

impl Store {
    /// Fills the filter of a store that was just opened, with one seek for each gateway.
    pub(super) fn load_outcome_filter(&self) -> Result<(), StoreError> {
        let mut below = None;
        while let Some(last) = self.last_txn_with_outcome(below)? {
            self.outcome_filter.0.write().insert(last.gateway(), Box::new([last; BUCKETS]));
            below = Some(TxnId::new(last.gateway(), 0));
        }
        Ok(())
    }

    fn last_txn_with_outcome(&self, below: Option<TxnId>) -> Result<Option<TxnId>, StoreError> {
        let (end, mut last) = (below.map(record::txn_key), None);
        let range = KeyRange { start: None, end: end.as_ref().map(|key| &key[..]), reverse: true };
        self.kv.scan(Family::Outcomes, range, &mut |key, _| {
            last = Some(record::decode_txn(key).ok_or_else(|| self.malformed(Family::Outcomes))?);
            Ok(ControlFlow::Break(()))
        })?;
        Ok(last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::Outcome;
    use crate::store::record::OutcomeKind;
    use crate::store::{StoreLocation, StoreMemory};

    #[test]
    fn filter_has_no_false_negatives_and_skips_new_transactions() {
        let folder = tempfile::tempdir().unwrap();
        let location = StoreLocation::Directory {
            path: folder.path().join("store"),
            memory: StoreMemory::default(),
            create: true,
        };
        let id = |instance, counter| TxnId::new(GatewayId::new(instance, 1), counter);
        // Out of order, with several ids in each bucket.
        let ended: Vec<TxnId> =
            (1..=3).flat_map(|instance| (0..900).map(move |n| id(instance, n * 37 % 1000))).collect();
        let check = |store: &Store| {
            for txn in (1..=4).flat_map(|instance| (0..1300).map(move |counter| id(instance, counter))) {
                assert_eq!(store.outcome(txn).unwrap().is_some(), ended.contains(&txn), "{txn:?}");
                assert!(txn.counter() < 1000 || !store.outcome_filter.may_contain(txn), "{txn:?}");
            }
        };
        let (opened, mut batch) = (Store::open(&location).unwrap(), Batch::default());
        for txn in &ended {
            batch.put(
                Family::Outcomes,
                record::txn_key(*txn),
                record::encode_stored_outcome(Outcome::Aborted, OutcomeKind::Local),
            );
        }
        opened.store.write(batch).unwrap();
        check(&opened.store);
        opened.store.flush(&opened.replicated).unwrap();
        drop(opened);
        check(&Store::open(&location).unwrap().store);
    }
}
