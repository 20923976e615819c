//! Finds out whether a row got another key between the read that found it and its lock.
//!
//! The row's own versions cannot tell: a move looks like a deletion, or like an update if the key is used again. So the
//! writer also deletes a second key in the same set, which never has a value. That *move tombstone* commits with the
//! move, and is kept as long as a snapshot from before the move can be read. It is looked up only for locked rows that
//! are newer than the view that found them.
//!
//! A list of keys is locked without a view. A row can move within that list, to a key that was found absent a moment
//! ago. The request for that key has advanced its leader's clock, so such a move commits above the time of the request.
//!
//! A cursor must also tell its row from a later one with the same key. It asks the leader for the key's deletions since
//! the cursor's snapshot.
//!
//! At feature level 4 writers leave no tombstones, and a lock response names the moves that its leader remembers.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{LockParams, ReadView, Transaction};
use crate::clock::Timestamp;
use crate::coordinator::error::TxnError;
use crate::coordinator::shared::unexpected;
use crate::protocol::{LockMode, LockedRow, Operation, Reply, SetId};

/// The locked rows that have changed since they were found.
#[derive(Debug, Default)]
pub struct MoveSuspects {
    keys: BTreeMap<SetId, Vec<Bytes>>,
    /// The deletions that a leader has reported as moves.
    reported: Vec<LockedRow>,
}

impl MoveSuspects {
    /// Whether no locked row has changed.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The keys of the changed rows, by set.
    pub fn keys(&self) -> &BTreeMap<SetId, Vec<Bytes>> {
        &self.keys
    }

    /// `moved` has positions in `rows`.
    pub(super) fn record(
        &mut self,
        set: SetId,
        keys: &[Bytes],
        rows: &[Option<LockedRow>],
        moved: &[u32],
        found_at: Timestamp,
    ) {
        self.reported.extend(moved.iter().filter_map(|position| rows.get(*position as usize)?.clone()));
        for (key, row) in keys.iter().zip(rows) {
            if row.as_ref().is_some_and(|row| row.changed_at > found_at) {
                self.keys.entry(set).or_default().push(key.clone());
            }
        }
    }
}

impl Transaction {
    /// A timestamp below that of every write which a leader prepares after this transaction's next request to it.
    pub fn now(&self) -> Timestamp {
        self.shared.clock.now()
    }

    /// A view that only keeps the versions after `at` from being dropped, for [`Transaction::find_deletions`].
    pub fn retain_history(&mut self, at: Timestamp) -> ReadView {
        let mut view = self.read_view();
        view.0.set_snapshot(at);
        view
    }

    /// Whether each key has been deleted after `since`; `None` if that is no longer known. Needs feature level 5.
    ///
    /// The response needs no validation and no quorum check if the transaction has just locked the row that the keys
    /// stand for, for the same reason as in [`Transaction::has_moved_row`].
    pub async fn find_deletions(
        &mut self,
        set: SetId,
        keys: &[Bytes],
        since: Timestamp,
    ) -> Result<Option<Vec<bool>>, TxnError> {
        let part_id = self.part(set);
        let request = |wait_policy| Operation::FindDeletions { wait_policy, keys: keys.to_vec(), since };
        match self.wait_for_lock(part_id, request).await? {
            Reply::Deletions(deletions) => Ok(deletions),
            other => Err(unexpected("Deletions", &other)),
        }
    }

    /// Whether the transaction's last write of a key is a deletion, or may be one that has been staged.
    pub fn may_have_deleted(&self, set: SetId, key: &Bytes) -> bool {
        self.parts.iter().filter(|part| part.link.set == set).any(|part| match part.writes.get(key) {
            Some(value) => value.is_none(),
            None => part.staged_deletions.contains(key),
        })
    }

    /// The rows that were newer than [`LockParams::found_at`] when they were locked, since the last call.
    pub fn take_move_suspects(&mut self) -> MoveSuspects {
        std::mem::take(&mut self.move_suspects)
    }

    /// Whether one of these keys has lost its row to another key after the view's snapshot, or after `found_at` if the
    /// view has none. `tombstone_of` gives the key of a row's move tombstone, if writers leave any. Reading those takes
    /// one round trip for each set.
    pub async fn has_moved_row(
        &mut self,
        MoveSuspects { keys, reported }: MoveSuspects,
        view: &ReadView,
        found_at: Timestamp,
        tombstone_of: Option<fn(&[u8]) -> Bytes>,
    ) -> Result<bool, TxnError> {
        let is_later =
            |row: &LockedRow| if view.has_begun() { view.is_older_than(row) } else { row.committed_at > found_at };
        if reported.iter().any(is_later) {
            return Ok(true);
        }
        let Some(tombstone_of) = tombstone_of else { return Ok(false) };
        // The tombstones need no validation and no quorum check. The move that matters is at or before the locked
        // version, which has those, and no leader has that version without the earlier ones.
        let params = LockParams { mode: LockMode::Unlocked, ..LockParams::default() };
        for (set, keys) in keys {
            let (part_id, tombstones) = (self.part(set), Vec::from_iter(keys.iter().map(|key| tombstone_of(key))));
            let mut rest = &tombstones[..];
            while !rest.is_empty() {
                let rows = Box::pin(self.request_keys(part_id, rest, params)).await?.rows;
                if rows.iter().flatten().any(is_later) {
                    return Ok(true);
                }
                rest = &rest[rows.len()..];
            }
        }
        Ok(false)
    }
}
