//! Chooses the replica sets that a read snapshot freezes (rule 17, global read snapshots).
//!
//! A statement with a snapshot of its own needs the sets of its plan. A block needs every set that holds any table. A
//! choice that proves too narrow is no error: the reads are then validated, and may conflict with writers.

use std::sync::atomic::Ordering;

use quorate_levels::Feature;
use quorate_sql::error::Error;
use quorate_txn::coordinator::ReadView;

use super::SessionTransaction;
use crate::database::state::Access;
use crate::store::catalog::VersionRow;

impl SessionTransaction {
    /// Gives the read view, or else the transaction, a read snapshot. Without one, reads are validated.
    /// `is_wide` means that the next read scans several sets.
    pub(super) async fn take_read_snapshot(&mut self, in_view: bool, is_wide: bool) -> Result<(), Error> {
        if !in_view && !self.txn.may_take_global_snapshot() {
            return Ok(());
        }
        let mut holder = self.txn.read_view();
        if is_wide || self.take_partial_snapshot(&mut holder).await?.is_none() {
            holder = self.txn.read_view();
            holder.take_global_snapshot(&self.catalog_snapshot.map.participants()).await.map_err(self.fail())?;
        }
        let view = self.weak.as_mut().filter(|_| in_view).map(|weak| &mut weak.read_view.view);
        self.txn.share_global_snapshot(view, &holder);
        Ok(())
    }

    /// Whether `holder` got a snapshot of only some sets. `None` if a global read snapshot is needed.
    async fn take_partial_snapshot(&mut self, holder: &mut ReadView) -> Result<Option<bool>, Error> {
        let catalog_snapshot = self.catalog_snapshot.clone();
        let is_settled = catalog_snapshot.map.closed.is_empty()
            && catalog_snapshot.map.members.values().all(|set| !set.has_moved_rows && !set.filling);
        if self.database.feature_level() < Feature::PartialSnapshots.level()
            || catalog_snapshot.map.members.len() == 1
            || !is_settled
            || self.access != Access::Open
            || self.altered.is_some()
        {
            return Ok(None);
        }
        // The statement compares the catalog rows of its tables at the snapshot anyway.
        if let Some(set) = self.statement.scope.only_set() {
            return holder.take_partial_snapshot(&[set]).await.map(Some).map_err(self.fail());
        }
        // Otherwise the block's own new tables would be hashed.
        let has_homes = self.database.has_auto_placement.load(Ordering::Relaxed);
        let Some(sets) = has_homes.then(|| catalog_snapshot.occupied_sets()).flatten() else { return Ok(None) };
        if !holder.take_partial_snapshot(sets).await.map_err(self.fail())? {
            return Ok(Some(false));
        }
        // A newer catalog may have tables in other sets.
        let mut rows = self.txn.get_in(holder, sets[0], &[VersionRow::key()]).await.map_err(self.fail())?;
        Ok((VersionRow::decode(rows.pop().flatten())? == catalog_snapshot.version).then_some(true))
    }
}
