//! Measures how much of this instance's replicas would move with each slot, for the disk check of `dbDistribute`.
//!
//! Keys do not begin with their slot, so the sizes follow from the placement of each table and index. Duplicated tables
//! and dropped rows are left out.

use quorate_management::service::messages::SlotSizes;
use quorate_sql::catalog::{Catalog, IndexPlacement};
use quorate_sql::error::Error;
use quorate_sql::storage::Placement;
use quorate_txn::protocol::SetId;

use super::database::Database;
use crate::store::catalog::range_of;

impl Database {
    /// The sizes in each set of which this instance has a replica.
    pub async fn slot_sizes(&self) -> Result<Vec<(SetId, SlotSizes)>, Error> {
        self.inner.refresh_from_any_set().await?;
        let snapshot = self.inner.catalog_snapshot();
        let measure = |set: SetId| {
            let mut sizes = SlotSizes::default();
            for (storage_id, placement) in placements(&snapshot.catalog) {
                let (bytes, _) = self.inner.router.local_size(set, std::iter::once(range_of(storage_id)))?;
                match placement {
                    Placement::AllSlots => sizes.hashed += bytes,
                    Placement::Slot(slot) if bytes > 0 => *sizes.homes.entry(slot).or_default() += bytes,
                    Placement::Slot(_) | Placement::Duplicate => {}
                }
            }
            Some((set, sizes))
        };
        Ok(quorate_budget::run_blocking(|| snapshot.sets.iter().filter_map(|(set, _)| measure(*set)).collect()))
    }
}

/// The storage id of each table and index, with its placement.
fn placements(catalog: &Catalog) -> impl Iterator<Item = (u32, Placement)> {
    catalog.tables().filter(|table| table.has_storage()).flat_map(|table| {
        let rows = Placement::of_all(table);
        let indexes = table.indexes.iter().map(move |index| match index.placement {
            Some(IndexPlacement::Home(slot)) if index.is_global(table) => (index.storage_id, Placement::Slot(slot)),
            _ => (index.storage_id, rows),
        });
        indexes.chain([(table.storage_id, rows)])
    })
}
