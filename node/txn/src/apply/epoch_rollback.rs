//! Rolls a store back to an epoch (rule 21, recovery at durability 0). This is not a log command. It runs once, on the
//! private copy from which a set is bootstrapped.
//!
//! Later commits are overwritten instead of removed, so the store looks as if one transaction had restored the rows. A
//! store whose rollback was interrupted must not be used.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::staged::CHUNK_WRITES;
use super::{Applier, FatalError, Publish};
use crate::clock::Timestamp;
use crate::protocol::{Outcome, TxnId, next_key};
use crate::store::kv::{Family, KeyRange};
use crate::store::record::{self, OutcomeKind, VersionHead};
use crate::store::versions::{ReadAt, RowAt};

impl Applier<'_> {
    /// Rolls the store back to `epoch`, whose `MarkEpoch` command the store must have applied.
    pub(crate) fn roll_back_to_epoch(mut self, epoch: Timestamp, publish: Publish<'_>) -> Result<(), FatalError> {
        if !self.replicated.ledger.pinned().contains(&epoch) {
            return Err(self.invariant_violation(format!("the epoch at {epoch} is not marked")));
        }
        let at = self.replicated.max_timestamp.max(self.replicated.horizon).next();
        let unfinished = Vec::from_iter(self.replicated.prepared.keys().chain(self.replicated.staged.keys()).copied());
        for txn in unfinished {
            self.drop_staged(txn, publish)?;
            self.batch.delete(Family::Prepared, record::txn_key(txn));
            self.replicated.prepared.remove(&txn);
            self.record_outcome(txn, (Outcome::Aborted, OutcomeKind::Local), at, Vec::new(), None);
        }
        self.drain_backlog_to(0, publish)?;
        self.replicated.max_timestamp = at;
        let is_newer = |version: &[u8]| VersionHead::decode(version).map(|head| head.commit > epoch);
        self.rewrite(Family::Rows, is_newer, publish, |this, key| {
            let value = match this.store.row_at(ReadAt { snapshot: epoch, own_txn: None, is_global: true }, key)? {
                RowAt::Value(value) => Some(value),
                RowAt::Absent | RowAt::Uncertain(_) => None,
            };
            this.install(key, value.as_deref(), VersionHead::single(at, TxnId(0), value.is_none()))
        })?;
        let is_newer = |stored_outcome: &[u8]| {
            let (outcome, _) = record::decode_stored_outcome(stored_outcome).ok()?;
            Some(matches!(outcome, Outcome::Committed(commit) if commit > epoch))
        };
        self.rewrite(Family::Outcomes, is_newer, publish, |this, key| {
            this.batch.put(Family::Outcomes, key, record::encode_stored_outcome(Outcome::Aborted, OutcomeKind::Local));
            Ok(())
        })
    }

    /// Calls `change` for each entry of a column family that `needs_change` selects. That predicate returns `None` for
    /// a damaged value.
    fn rewrite(
        &mut self,
        family: Family,
        needs_change: impl Fn(&[u8]) -> Option<bool>,
        publish: Publish<'_>,
        change: impl Fn(&mut Self, &Bytes) -> Result<(), FatalError>,
    ) -> Result<(), FatalError> {
        let mut start = Bytes::new();
        loop {
            self.write_batch(publish)?;
            let (range, mut keys) = (KeyRange { start: Some(&start), end: None, reverse: false }, Vec::new());
            self.store.kv().scan(family, range, &mut |key, value| {
                if needs_change(value).ok_or_else(|| self.store.malformed(family))? {
                    keys.push(Bytes::copy_from_slice(key));
                }
                Ok(if keys.len() < CHUNK_WRITES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
            })?;
            keys.iter().try_for_each(|key| change(self, key))?;
            match keys.get(CHUNK_WRITES - 1) {
                Some(last) => start = next_key(last),
                None => return self.write_batch(publish),
            }
        }
    }
}
