//! The keys that a transaction has given to rows, or moved rows away from, while it had open cursors.
//!
//! WHERE CURRENT OF finds a row by its key. A key that was assigned after the cursor was opened belongs to another row
//! than the one that the cursor shows, whether or not the cursor had reached that row by then.
//!
//! A key that a row has left is recorded as its [move tombstone](key::move_tombstone). Time is the session's savepoint
//! count. Only hashes are kept, so a collision never makes a statement change a row.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use crate::error::{Error, SqlState};
use crate::key;

/// The most keys that are kept: the old and the new one of a million rows. Each takes about 50 bytes.
const KEYS_MAX: usize = 2 << 20;

#[derive(Default)]
pub(crate) struct NewKeys {
    /// The storage ids of the tables that cursors read.
    watched: BTreeSet<u32>,
    /// The hash of each key and the time of its assignment, the oldest first.
    log: Vec<(u64, u64)>,
    /// The entries of `log`.
    by_hash: BTreeSet<(u64, u64)>,
    /// The number of entries of `log` that a procedure has committed.
    committed: usize,
    /// When the keys were last dropped because there were too many.
    dropped_at: u64,
}

fn hash(key: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key)
}

impl NewKeys {
    pub(super) fn watch(&mut self, storage_ids: impl IntoIterator<Item = u32>) {
        self.watched.extend(storage_ids);
    }

    pub(super) fn add(&mut self, key: &[u8], now: u64) {
        if !key::storage_id(key).is_some_and(|id| self.watched.contains(&id)) {
            return;
        }
        let entry = (hash(key), now);
        if self.log.len() == KEYS_MAX {
            *self = NewKeys { dropped_at: now, ..NewKeys::default() };
        } else if self.by_hash.insert(entry) {
            self.log.push(entry);
        }
    }

    /// Whether a key was assigned later than `time`. Fails with 54000 if that is no longer known.
    pub(super) fn is_assigned_after(&self, time: u64, key: &[u8]) -> Result<bool, Error> {
        if self.dropped_at > time {
            let message = format!(
                "WHERE CURRENT OF cannot be used after more than {KEYS_MAX} keys were added to or removed from the \
                 tables of open cursors"
            );
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                .with_hint("Find the row by its primary key instead."));
        }
        let hash = hash(key);
        Ok(self.by_hash.range((hash, time + 1)..=(hash, u64::MAX)).next().is_some())
    }

    /// Keeps or forgets the keys of a procedure's transaction.
    pub(crate) fn end_transaction(&mut self, commits: bool) {
        while let Some(entry) = (!commits && self.log.len() > self.committed).then(|| self.log.pop()).flatten() {
            self.by_hash.remove(&entry);
        }
        self.committed = self.log.len();
    }

    /// Forgets the keys that were assigned after a savepoint.
    pub(super) fn roll_back_to(&mut self, savepoint: u64) {
        while let Some(entry) = self.log.pop_if(|(_, time)| *time >= savepoint) {
            self.by_hash.remove(&entry);
        }
    }
}
