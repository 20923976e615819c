//! Routes the entries of a bulk backfill to their replica sets (rule 29, bulk backfill).

use std::collections::BTreeMap;

use quorate_sql::catalog::{DESCRIPTOR_LEVEL, Table};
use quorate_sql::error::Error;
use quorate_sql::storage::{Placement, StoredRow};
use quorate_txn::protocol::{SetId, Write};

use super::SessionTransaction;
use crate::database::errors::require_disk_space;
use crate::store::catalog::table_key;

impl SessionTransaction {
    /// Whether each entry has exactly one set. Entries of duplicated tables and moving slots need a two-phase commit.
    pub(super) fn has_plain_routing(&self, table: &Table) -> bool {
        let map = &self.known.map;
        self.database.feature_level() >= DESCRIPTOR_LEVEL
            && Placement::of_all(table) == Placement::AllSlots
            && map.closed.is_empty()
            && map.slots().all(|(slot, _)| map.target(slot).is_none())
    }

    /// See [`quorate_sql::storage::Transaction::backfill`].
    pub(super) async fn load_entries(
        &mut self,
        table: &Table,
        entries: Vec<(Placement, StoredRow)>,
    ) -> Result<Vec<StoredRow>, Error> {
        self.uses(table.id);
        self.compare_pending().await?;
        // The table's row changes with its indexes and with the map, so it guards both.
        let descriptor = self.known.rows.get(&table.id).filter(|_| self.has_plain_routing(table)).cloned();
        let descriptor = descriptor.ok_or_else(super::changed_catalog)?;
        let mut by_set = BTreeMap::<SetId, Vec<Write>>::new();
        for (placement, StoredRow { key, value }) in entries {
            let Placement::Slot(slot) = placement else { return Err(Error::internal("an index entry has no slot")) };
            by_set.entry(self.known.map.owner(slot)).or_default().push(Write { key, value: Some(value), insert: true });
        }
        by_set.keys().try_for_each(|set| require_disk_space(*set, &self.database.router))?;
        let left_out = self.txn.backfill((table_key(table.id), descriptor), by_set).await.map_err(self.fail())?;
        let entry = |write: Write| StoredRow { key: write.key, value: write.value.unwrap_or_default() };
        Ok(left_out.into_iter().map(entry).collect())
    }
}
