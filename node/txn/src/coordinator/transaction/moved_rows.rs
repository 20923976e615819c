//! Finds out whether a row got another key between the read that found it and its lock.
//!
//! The row's own versions cannot tell: a move looks like a deletion, or like an update if the key is used again. So the
//! writer also deletes a second key in the same set, which never has a value. That *move tombstone* commits with the
//! move, and is kept as long as a snapshot from before the move can be read. It is looked up only for locked rows that
//! are newer than the view that found them.
//!
//! At feature level 4 writers leave no tombstones, and a lock response names the moves that its leader remembers.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{LockParams, ReadView, Transaction};
use crate::clock::Timestamp;
use crate::coordinator::error::TxnError;
use crate::protocol::{LockMode, LockedRow, SetId};

/// The locked rows that have changed since they were found.
#[derive(Default)]
pub(super) struct MoveSuspects {
    keys: BTreeMap<SetId, Vec<Bytes>>,
    /// The deletions that a leader has reported as moves.
    reported: Vec<LockedRow>,
}

impl MoveSuspects {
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
    /// Whether a key that was locked with [`LockParams::found_at`] since the last call has lost its row to another key
    /// after the view's snapshot. `tombstone_of` gives the key of a row's move tombstone. Takes one round trip for each
    /// set in which a locked row is newer than the view.
    pub async fn has_locked_moved_row(
        &mut self,
        view: &ReadView,
        tombstone_of: fn(&[u8]) -> Bytes,
    ) -> Result<bool, TxnError> {
        let MoveSuspects { keys, reported } = std::mem::take(&mut self.move_suspects);
        if reported.iter().any(|row| view.is_older_than(row)) {
            return Ok(true);
        }
        // The tombstones need no validation and no quorum check. The move that matters is at or before the locked
        // version, which has those, and no leader has that version without the earlier ones.
        let params = LockParams { mode: LockMode::Unlocked, ..LockParams::default() };
        for (set, keys) in keys {
            let (part_id, tombstones) = (self.part(set), Vec::from_iter(keys.iter().map(|key| tombstone_of(key))));
            let mut rest = &tombstones[..];
            while !rest.is_empty() {
                let rows = Box::pin(self.request_keys(part_id, rest, params)).await?.rows;
                if rows.iter().flatten().any(|row| view.is_older_than(row)) {
                    return Ok(true);
                }
                rest = &rest[rows.len()..];
            }
        }
        Ok(false)
    }
}
