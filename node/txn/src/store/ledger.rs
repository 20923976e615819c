//! The epochs of a replica set, and which of them are *pinned*: readable even below the GC threshold (rule 20, epochs).
//!
//! These epochs are pinned:
//!
//! - the last two complete ones, and all that were marked after the earlier of the two;
//! - the newest complete one at or below the threshold, which serves historical reads up to the next epoch;
//! - the epochs of a *hold*, which keeps them readable until it expires.
//!
//! An epoch is first *marked* in each set's log, and is *complete* once all sets have marked it. Only a readable epoch
//! can become pinned, so no row version of a pinned epoch has been dropped. Each complete epoch above the threshold has
//! its own entry in `meta`. Everything else is in one record, the [`EpochLedger`].

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};

use super::kv::{Batch, Family, KeyRange};
use super::{Store, StoreError, prefixed};
use crate::clock::Timestamp;
use crate::protocol::{Epoch, Hold};

const KEY_LEDGER: &[u8] = b"ledger";
const PREFIX_EPOCH: u8 = b'E';

/// How many of the newest complete epochs are always kept.
const KEPT_EPOCHS: usize = 2;

/// The pinned epochs of a set, and its holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EpochLedger {
    /// The last [`KEPT_EPOCHS`] complete epochs, and all that were marked after the earliest of those; ascending.
    recent: Vec<MarkedEpoch>,
    /// The newest complete epoch at or below the GC threshold.
    floor: Option<Epoch>,
    holds: BTreeMap<u64, Hold>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct MarkedEpoch {
    epoch: Epoch,
    complete: bool,
}

/// A complete epoch above the GC threshold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EpochRecord {
    pub(crate) epoch: Epoch,
    /// The value of [`superseded_bytes`](super::ReplicatedState::superseded_bytes) when the epoch was completed.
    pub(crate) superseded_bytes: u64,
}

impl EpochLedger {
    /// The highest epoch number that was marked; 0 if none was.
    pub(crate) fn last_marked(&self) -> u64 {
        self.recent.last().map_or(0, |marked| marked.epoch.number)
    }

    /// The last two complete epochs, and all that were marked after the earlier of them; ascending.
    pub(crate) fn recent(&self) -> impl Iterator<Item = &Epoch> {
        self.recent.iter().map(|marked| &marked.epoch)
    }

    /// The complete epochs that are pinned even without a hold, ascending.
    pub(crate) fn complete(&self) -> impl DoubleEndedIterator<Item = &Epoch> {
        let recent = self.recent.iter().filter(|marked| marked.complete).map(|marked| &marked.epoch);
        self.floor.iter().filter(|floor| self.recent.iter().all(|marked| marked.epoch.at > floor.at)).chain(recent)
    }

    /// The timestamps of all pinned epochs, ascending.
    pub(crate) fn pinned(&self) -> Vec<Timestamp> {
        let epochs = self.recent.iter().map(|marked| &marked.epoch).chain(&self.floor).map(|epoch| epoch.at);
        let mut pinned: Vec<_> = epochs.chain(self.holds.values().flat_map(|hold| &hold.epochs).copied()).collect();
        pinned.sort_unstable();
        pinned.dedup();
        pinned
    }

    /// Whether a global snapshot can be read, given this GC threshold.
    pub(crate) fn is_readable(&self, at: Timestamp, gc_threshold: Timestamp) -> bool {
        at >= gc_threshold || self.pinned().contains(&at)
    }

    /// The oldest readable timestamp, given this GC threshold.
    pub(crate) fn readable_from(&self, gc_threshold: Timestamp) -> Timestamp {
        self.pinned().into_iter().fold(gc_threshold, Timestamp::min)
    }

    /// Whether the last [`KEPT_EPOCHS`] complete epochs are all at or above `since`.
    pub(crate) fn has_kept_epochs_since(&self, since: Timestamp) -> bool {
        self.complete().filter(|epoch| epoch.at >= since).count() >= KEPT_EPOCHS
    }

    pub(crate) fn oldest_held(&self) -> Option<Timestamp> {
        self.holds.values().flat_map(|hold| &hold.epochs).min().copied()
    }

    /// The GC threshold that would unpin as many epochs as possible at `now`. It is at or above the last complete
    /// epoch, which becomes the new `floor`, and above the expiry time of every expired hold.
    pub(crate) fn unpin_threshold(&self, now: Timestamp) -> Timestamp {
        let expired = self.holds.values().filter(|hold| hold.until < now).map(|hold| hold.until.next());
        expired.chain(self.complete().next_back().map(|epoch| epoch.at)).max().unwrap_or(Timestamp::ZERO)
    }

    /// Marks an epoch, and returns whether it is marked now. Numbers and timestamps must increase together, so that
    /// sorting complete epochs by either gives the same order.
    pub(crate) fn mark(&mut self, epoch: Epoch, gc_threshold: Timestamp) -> bool {
        if self.recent.iter().any(|marked| marked.epoch == epoch) {
            return true;
        }
        let follows = |last: &MarkedEpoch| epoch.number > last.epoch.number && epoch.at > last.epoch.at;
        let accepted = epoch.at >= gc_threshold && self.recent.last().is_none_or(follows);
        if accepted {
            self.recent.push(MarkedEpoch { epoch, complete: false });
        }
        accepted
    }

    /// Records that an epoch is complete. Newer epochs may have been completed before it.
    pub(crate) fn record_complete(&mut self, epoch: &Epoch, gc_threshold: Timestamp) {
        if epoch.at <= gc_threshold && self.is_readable(epoch.at, gc_threshold) {
            self.raise_floor(epoch.clone());
        }
        self.recent.iter_mut().for_each(|marked| marked.complete |= marked.epoch == *epoch);
        let complete = self.recent.iter().enumerate().filter(|(_, marked)| marked.complete);
        if let Some((first, _)) = complete.rev().nth(KEPT_EPOCHS - 1) {
            self.recent.drain(..first);
        }
    }

    /// Sets or removes a hold. Returns `false` if one of its epochs is no longer readable.
    pub(crate) fn hold(&mut self, name: u64, hold: Hold, gc_threshold: Timestamp) -> bool {
        let accepted = hold.epochs.iter().all(|at| self.is_readable(*at, gc_threshold));
        if hold.epochs.is_empty() {
            self.holds.remove(&name);
        } else if accepted {
            self.holds.insert(name, hold);
        }
        accepted
    }

    /// Updates `floor` and removes expired holds after the GC threshold has risen. `passed` is the newest complete
    /// epoch that the threshold has passed.
    pub(crate) fn advance_gc_threshold(&mut self, gc_threshold: Timestamp, passed: Option<Epoch>) {
        passed.into_iter().for_each(|epoch| self.raise_floor(epoch));
        self.holds.retain(|_, hold| hold.until >= gc_threshold);
    }

    fn raise_floor(&mut self, epoch: Epoch) {
        if self.floor.as_ref().is_none_or(|floor| floor.at < epoch.at) {
            self.floor = Some(epoch);
        }
    }
}

fn epoch_key(at: Timestamp) -> Vec<u8> {
    prefixed(PREFIX_EPOCH, &at.0.to_be_bytes())
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("it has no unserialisable parts")
}

impl Store {
    pub(crate) fn ledger(&self) -> Result<EpochLedger, StoreError> {
        let stored = self.get(Family::Meta, KEY_LEDGER)?.map(|value| postcard::from_bytes(&value));
        Ok(stored.transpose().map_err(|_| self.malformed(Family::Meta))?.unwrap_or_default())
    }

    /// Visits the epoch records up to a timestamp, until `visit` breaks.
    pub(crate) fn scan_epoch_records(
        &self,
        up_to: Timestamp,
        newest_first: bool,
        mut visit: impl FnMut(EpochRecord) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let end = crate::protocol::next_key(&epoch_key(up_to));
        let range = KeyRange { start: Some(&[PREFIX_EPOCH]), end: Some(&end), reverse: newest_first };
        self.kv.scan(Family::Meta, range, &mut |_, value| {
            Ok(visit(postcard::from_bytes(value).map_err(|_| self.malformed(Family::Meta))?))
        })
    }
}

impl Batch {
    pub(crate) fn put_ledger(&mut self, ledger: &EpochLedger) {
        self.put(Family::Meta, KEY_LEDGER, encode(ledger));
    }

    pub(crate) fn put_epoch_record(&mut self, record: &EpochRecord) {
        self.put(Family::Meta, epoch_key(record.epoch.at), encode(record));
    }

    pub(crate) fn delete_epoch_records(&mut self, up_to: Timestamp) {
        self.delete_range(Family::Meta, [PREFIX_EPOCH], crate::protocol::next_key(&epoch_key(up_to)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epoch(number: u64) -> Epoch {
        Epoch { number, at: Timestamp(number * 10), time_ms: number, sets: vec![1] }
    }

    fn pinned(ledger: &EpochLedger) -> Vec<u64> {
        ledger.pinned().iter().map(|at| at.0 / 10).collect()
    }

    #[test]
    fn marks_after_the_second_last_complete_epoch_stay_pinned() {
        let mut ledger = EpochLedger::default();
        assert!((1..=5).all(|number| ledger.mark(epoch(number), Timestamp::ZERO)));
        for (complete, left) in [(2, &[1, 2, 3, 4, 5][..]), (5, &[2, 3, 4, 5]), (1, &[2, 3, 4, 5]), (4, &[4, 5])] {
            ledger.record_complete(&epoch(complete), Timestamp::ZERO);
            assert_eq!(pinned(&ledger), left, "after {complete}");
        }
    }

    #[test]
    fn mark_is_rejected_if_out_of_order_or_below_the_gc_threshold() {
        let mut ledger = EpochLedger::default();
        assert!(ledger.mark(epoch(2), Timestamp::ZERO) && ledger.mark(epoch(2), Timestamp(99)));
        assert!(!ledger.mark(Epoch { number: 2, ..epoch(3) }, Timestamp::ZERO));
        assert!(!ledger.mark(Epoch { number: 3, ..epoch(2) }, Timestamp::ZERO));
        assert!(!ledger.mark(epoch(3), Timestamp(31)));
        assert_eq!(ledger.last_marked(), 2);
    }

    #[test]
    fn hold_accepts_only_readable_epochs_and_expires() {
        let mut ledger = EpochLedger::default();
        let hold = |epochs: &[u64]| Hold {
            epochs: epochs.iter().map(|number| epoch(*number).at).collect(),
            until: Timestamp(100),
            tracks_changes: false,
        };
        assert!(ledger.hold(7, hold(&[2]), Timestamp(15)) && ledger.hold(7, hold(&[2, 6]), Timestamp(50)));
        assert!(!ledger.hold(7, hold(&[3, 6]), Timestamp(50)));
        ledger.advance_gc_threshold(Timestamp(100), Some(epoch(9)));
        assert_eq!(pinned(&ledger), [2, 6, 9]);
        ledger.advance_gc_threshold(Timestamp(101), None);
        assert_eq!(pinned(&ledger), [9]);
    }
}
