//! Routes the entries of a bulk backfill to their replica sets (rule 29, bulk backfill).

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_sql::catalog::{DESCRIPTOR_LEVEL, Table};
use quorate_sql::error::Error;
use quorate_sql::key::storage_id;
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

    /// The table's newest known catalog row, unless slots have moved since this transaction's snapshot or the index
    /// with this storage id is no longer being built. The row changes in either case, so it guards against both.
    fn backfill_guard(&self, table: &Table, storage_id: u32) -> Option<Bytes> {
        let newest = self.database.known();
        let indexes = &newest.catalog.table_by_id(table.id)?.indexes;
        let is_building = indexes.iter().any(|index| index.building && index.storage_id == storage_id);
        let has_same_routing = newest.map.routing == self.known.map.routing && self.has_plain_routing(table);
        newest.rows.get(&table.id).filter(|_| is_building && has_same_routing).cloned()
    }

    /// See [`quorate_sql::storage::Transaction::backfill`].
    pub(super) async fn load_entries(
        &mut self,
        table: &Table,
        entries: Vec<(Placement, StoredRow)>,
    ) -> Result<Vec<StoredRow>, Error> {
        self.uses(table.id);
        self.compare_pending().await?;
        let Some(storage) = entries.first().and_then(|(_, entry)| storage_id(&entry.key)) else {
            return Ok(Vec::new());
        };
        let mut guard = self.backfill_guard(table, storage).ok_or_else(super::changed_catalog)?;
        let mut by_set = BTreeMap::<SetId, Vec<Write>>::new();
        for (placement, StoredRow { key, value }) in entries {
            let Placement::Slot(slot) = placement else { return Err(Error::internal("an index entry has no slot")) };
            by_set.entry(self.known.map.owner(slot)).or_default().push(Write { key, value: Some(value), insert: true });
        }
        by_set.keys().try_for_each(|set| require_disk_space(*set, &self.database.router))?;
        let left_out = loop {
            let error = match self.txn.backfill((table_key(table.id), guard.clone()), by_set.clone()).await {
                Ok(left_out) => break left_out,
                Err(error) => self.fail()(error),
            };
            if !error.is_retryable() {
                return Err(error);
            }
            // Other DDL on the table, such as a second index build, must not cost the whole pass.
            self.database.refresh_anywhere().await?;
            guard = self.backfill_guard(table, storage).filter(|newer| *newer != guard).ok_or(error)?;
        };
        let entry = |write: Write| StoredRow { key: write.key, value: write.value.unwrap_or_default() };
        Ok(left_out.into_iter().map(entry).collect())
    }
}
