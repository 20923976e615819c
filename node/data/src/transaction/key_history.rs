//! Tells whether a key still belongs to the row that a cursor saw, at READ COMMITTED and from feature level 5 on.
//!
//! Rows have no stored identity, but every way in which a key loses its row leaves a deletion in the key's replica set:
//!
//! | The row was | Deleted key |
//! |---|---|
//! | Deleted | Its own |
//! | Deleted by a transaction that used the key again | Its reuse tombstone |
//! | Given another key | Its move tombstone |

use std::sync::Arc;

use bytes::Bytes;
use quorate_levels::Feature;
use quorate_sql::error::Error;
use quorate_sql::key::{move_tombstone, reuse_tombstone, storage_id};
use quorate_sql::storage::{LockStrength, Placement, ReadMode, RowFate, RowLock, SeenAt, SeenIn, Transaction as _};
use quorate_txn::coordinator::ReadView;

use super::isolation::StatementView;
use super::{CatalogSnapshot, SessionTransaction};

/// The content of a [`SeenAt`].
struct RetainedHistory {
    view: ReadView,
    /// For its map. Rows that move to another replica set leave their history behind.
    catalog_snapshot: Arc<CatalogSnapshot>,
}

impl SessionTransaction {
    fn has_key_history(&self) -> bool {
        self.database.feature_level() >= Feature::KeyHistory.level()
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
        let keys = [move_tombstone(key), key.clone(), reuse_tombstone(key)];
        Ok(match self.txn.find_deletions(set, &keys, since).await.map_err(self.fail())?.as_deref() {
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
