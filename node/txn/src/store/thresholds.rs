//! The thresholds that decide what compaction may drop.
//!
//! Only *durable* thresholds count. If a crash undid a threshold that compaction had followed, the log would be
//! replayed over a store that lacks data which the older threshold protects. The missing data could be a transaction's
//! outcome, without which a duplicated request would prepare the transaction again. Or it could be a row version that
//! the replica must serve while it catches up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;

use super::kv::Family;
use super::record::{self, OutcomeKind, VersionHead};
use crate::clock::Timestamp;
use crate::protocol::{GatewayId, Outcome, TxnId};

/// A consistent copy of the thresholds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Thresholds {
    /// Reads and validations below this timestamp are refused.
    pub(crate) gc_threshold: Timestamp,
    /// Epochs that stay readable even below the threshold, ascending (rule 20, epochs).
    pub(crate) pinned: Vec<Timestamp>,
    /// Each gateway's watermark: the outcomes of its transactions with lower ids may be forgotten.
    pub(crate) watermarks: BTreeMap<GatewayId, TxnId>,
    /// The outcomes of multi-set commits above this timestamp are kept despite the watermark.
    pub(crate) outcomes_released: Timestamp,
    /// The transactions whose indirect versions will never be visible.
    pub(crate) aborted_loads: BTreeSet<TxnId>,
    /// The store's feature level, which decides the forms that compaction may write.
    pub(crate) level: u32,
}

impl Thresholds {
    /// Whether compaction may drop an entry.
    pub(crate) fn is_garbage(&self, family: Family, key: &[u8], value: &[u8]) -> bool {
        match family {
            Family::Rows if record::split_indirect(value).is_some_and(|(txn, _)| self.aborted_loads.contains(&txn)) => {
                true
            }
            // Reads at or above the threshold find no row, whether or not an old deletion is kept. But a pinned epoch
            // may need older versions, which are found only through the deletion's entry.
            Family::Rows => VersionHead::decode(value).is_some_and(|version| {
                version.deleted
                    && version.changed_at() <= self.gc_threshold
                    && self.pinned.first().is_none_or(|oldest| version.commit <= *oldest)
            }),
            // A version is obsolete once the next one is committed at or below the threshold. Reads at or above the
            // threshold then see the newer version, or find it in their uncertainty interval.
            Family::History => record::superseded_at(value).is_some_and(|superseded| {
                let version = record::history_version(value).and_then(VersionHead::decode);
                let is_seen_at = |epoch| version.is_none_or(|version| (version.commit..superseded).contains(epoch));
                superseded <= self.gc_threshold && !self.pinned.iter().any(is_seen_at)
            }),
            Family::Outcomes => match record::decode_stored_outcome(value) {
                Ok((Outcome::Committed(at), OutcomeKind::Distributed | OutcomeKind::Orphan))
                    if at > self.outcomes_released =>
                {
                    false
                }
                _ => record::decode_txn(key)
                    .is_some_and(|txn| self.watermarks.get(&txn.gateway()).is_some_and(|below| txn < *below)),
            },
            Family::Prepared | Family::Staged | Family::Meta => false,
        }
    }
}

/// The thresholds that are on disk, shared with the compaction filters.
#[derive(Debug, Default)]
pub(crate) struct DurableThresholds(Mutex<Arc<Thresholds>>);

impl DurableThresholds {
    pub(crate) fn get(&self) -> Arc<Thresholds> {
        self.0.lock().clone()
    }

    pub(crate) fn set(&self, thresholds: Thresholds) {
        *self.0.lock() = Arc::new(thresholds);
    }
}
