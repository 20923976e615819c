//! Tells whether a key still belongs to the row that a cursor saw, at READ COMMITTED and from feature level 5 on.
//!
//! Rows have no stored identity, but every way in which a key loses its row leaves a deletion in the key's replica set:
//!
//! | The row was | Deleted key |
//! |---|---|
//! | Deleted | Its own |
//! | Deleted by a transaction that used the key again | Its reuse tombstone |
//! | Given another key | Its move tombstone |

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_levels::Feature;
use quorate_sql::error::Error;
use quorate_sql::key::{move_tombstone, reuse_tombstone, storage_id};
use quorate_sql::storage::{LockStrength, Placement, ReadMode, RowFate, RowLock, SeenAt, SeenIn, Transaction as _};
use quorate_txn::clock::Timestamp;
use quorate_txn::coordinator::ReadView;
use quorate_txn::protocol::SetId;

use super::isolation::StatementView;
use super::{CatalogSnapshot, SessionTransaction};

/// The content of a [`SeenAt`].
struct RetainedHistory {
    view: ReadView,
    /// For its map. Rows that move to another replica set leave their history behind.
    catalog_snapshot: Arc<CatalogSnapshot>,
}

const HISTORY_KEYS: usize = 3;

/// The keys whose deletion shows that `key` has lost its row, the move tombstone first.
fn history_keys(key: &Bytes) -> [Bytes; HISTORY_KEYS] {
    [move_tombstone(key), key.clone(), reuse_tombstone(key)]
}

impl SessionTransaction {
    fn has_key_history(&self) -> bool {
        self.database.feature_level() >= Feature::KeyHistory.level()
    }

    /// Whether this is the lock of a locking clause in a query whose view is fixed, such as a cursor's. No retry gives
    /// that query a newer view, so it must not take a new row for one that it saw.
    pub(super) fn locks_in_fixed_view(&self, how: RowLock) -> bool {
        how.is_explicit
            && self.weak.as_ref().is_some_and(|weak| weak.read_view.was_detached())
            && self.has_key_history()
    }

    /// The locked keys that have lost their row after `since`. Takes one round trip for each set.
    pub(super) async fn find_reused_keys(
        &mut self,
        locked: &BTreeMap<SetId, Vec<Bytes>>,
        since: Timestamp,
    ) -> Result<HashSet<Bytes>, Error> {
        let mut reused = HashSet::new();
        for (set, keys) in locked {
            let asked = Vec::from_iter(keys.iter().flat_map(history_keys));
            let Some(deletions) = self.txn.find_deletions(*set, &asked, since).await.map_err(self.fail())? else {
                return Err(Error::serialization_failure("could not serialize access due to concurrent update"));
            };
            let by_key = keys.iter().zip(deletions.as_chunks::<HISTORY_KEYS>().0);
            reused.extend(by_key.filter(|(_, deletions)| deletions.contains(&true)).map(|(key, _)| key.clone()));
        }
        Ok(reused)
    }

    /// See [`quorate_sql::storage::RowLocks::seen_at`].
    pub(super) fn retain_history(&mut self, seen_in: SeenIn<'_>) -> Option<SeenAt> {
        let weak = self.weak.as_ref().filter(|_| self.is_read_committed() && self.has_key_history())?;
        let at = match seen_in {
            SeenIn::ReadView(Some(detached)) => detached.downcast_ref::<StatementView>()?.view.snapshot()?,
            SeenIn::ReadView(None) => weak.read_view.view.snapshot()?,
            SeenIn::Locks => self.txn.now(),
        };
        let catalog_snapshot = self.catalog_snapshot.clone();
        let catalog = catalog_snapshot.catalog.clone();
        Some(SeenAt {
            catalog,
            history: Arc::new(RetainedHistory { view: self.txn.retain_history(at), catalog_snapshot }),
        })
    }

    /// See [`quorate_sql::storage::RowLocks::lock_seen_row`].
    pub(super) async fn lock_and_find_fate(
        &mut self,
        row @ (placement, key): &(Placement, Bytes),
        strength: LockStrength,
        seen_at: &SeenAt,
    ) -> Result<RowFate, Error> {
        let seen = seen_at.history.downcast_ref::<RetainedHistory>();
        let seen = seen.and_then(|it| Some((it.view.snapshot()?, &it.catalog_snapshot.map)));
        let (since, map) = seen.ok_or_else(|| Error::internal("a cursor's time comes from other storage"))?;
        let lock = RowLock { follows_moves: false, ..RowLock::of_rows(strength) };
        self.get(std::slice::from_ref(row), ReadMode::Lock(lock)).await?;
        let is_routed_alike = match placement {
            Placement::Slot(slot) => map.owner(*slot) == self.catalog_snapshot.map.owner(*slot),
            _ => map.routing_version == self.catalog_snapshot.map.routing_version,
        };
        let Some(set) = self.sets(*placement).await?.first().copied().filter(|_| is_routed_alike) else {
            return Ok(RowFate::Lost);
        };
        Ok(match self.txn.find_deletions(set, &history_keys(key), since).await.map_err(self.fail())?.as_deref() {
            Some([false, false, false]) => RowFate::Kept,
            // A row that the transaction has written may be its own insert, which the cursor saw at an older snapshot.
            Some([false, ..]) if !self.txn.has_buffered_write(set, key) => RowFate::Deleted,
            _ => RowFate::Lost,
        })
    }

    /// See [`quorate_sql::storage::RowLocks::may_reuse_key`].
    pub(super) fn may_replace_deleted_row(&self, placement: Placement, key: &Bytes) -> bool {
        if !storage_id(key).is_some_and(|id| self.locks.deleted_from.contains(id)) || !self.has_key_history() {
            return false;
        }
        let set = match placement {
            Placement::Slot(slot) => self.catalog_snapshot.map.owner(slot),
            Placement::Duplicate | Placement::AllSlots => self.reading_set(),
        };
        self.txn.may_have_deleted(set, key) && !self.txn.has_buffered_write(set, &move_tombstone(key))
    }
}
