//! Routes the entries of a bulk backfill to their replica sets (rule 29, bulk backfill).

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_async_trait::async_trait;
use quorate_levels::Feature;
use quorate_sql::catalog::Table;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::key::{SLOTS, storage_id};
use quorate_sql::storage::{Backfill, BuildSize, Placement, SetLayout, StoredRow};
use quorate_txn::clock::Timestamp;
use quorate_txn::protocol::{SetId, Write};

use super::SessionTransaction;
use crate::database::errors::require_disk_space;
use crate::store::catalog::{CatalogSnapshot, range_of, table_key};

/// A build is refused only if this share of its estimated size does not fit, since the estimate is rough.
const CERTAIN_SHARE: f64 = 0.5;

/// The table's catalog row in `newest`, unless slots have moved since `routing` or the index or shadow table with
/// this storage id is no longer being built. The row changes in either case, so it guards against both.
fn guard_in(newest: &CatalogSnapshot, routing: u64, table: u32, storage_id: u32) -> Option<Bytes> {
    let Table { indexes, shadow_table, .. } = &**newest.catalog.table_by_id(table)?;
    let mut indexes = indexes.iter().chain(shadow_table.iter().flat_map(|shadow| &shadow.indexes));
    let is_building = indexes.any(|index| index.building && index.storage_id == storage_id)
        || shadow_table.as_ref().is_some_and(|shadow| shadow.storage_id == storage_id);
    newest.rows.get(&table).filter(|_| is_building && newest.map.routing_version == routing).cloned()
}

impl SessionTransaction {
    /// Whether each entry has exactly one set. Entries of duplicated tables and moving slots need a two-phase commit.
    pub(super) fn has_plain_routing(&self, table: &Table) -> bool {
        let map = &self.catalog_snapshot.map;
        self.database.feature_level() >= Feature::Descriptors.level()
            && Placement::of_all(table) != Placement::Duplicate
            && map.closed.is_empty()
            && map.slots().all(|(slot, _)| map.target(slot).is_none())
    }
}

#[async_trait]
impl Backfill for SessionTransaction {
    fn needs_repair(&mut self) -> bool {
        !self.catalog_snapshot.map.closed.is_empty()
    }

    fn can_backfill(&mut self, table: &Table) -> bool {
        self.has_plain_routing(table)
    }

    fn set_layout(&mut self) -> Option<SetLayout> {
        let (map, sets) = (&self.catalog_snapshot.map, &self.catalog_snapshot.sets);
        let is_settled = map.closed.is_empty() && map.slots().all(|(slot, _)| map.target(slot).is_none());
        let slots = sets.iter().filter_map(|(_, slots)| slots.first().copied()).collect();
        (is_settled && self.database.feature_level() >= Feature::SharedBulkWork.level())
            .then_some(SetLayout { routing: map.routing_version, slots })
    }

    fn slots_by_set(&mut self) -> Vec<Vec<u16>> {
        self.catalog_snapshot.sets.iter().map(|(_, slots)| slots.clone()).collect()
    }

    fn require_space(&mut self, source: &Table, destination: &Table, size: BuildSize) -> Result<(), Error> {
        let stored = |set| self.database.router.local_size(set, [range_of(source.storage_id)].into_iter());
        let local =
            Vec::from_iter(self.catalog_snapshot.sets.iter().filter_map(|(set, slots)| Some((slots, stored(*set)?))));
        // How many times this instance holds the whole table.
        let share = |table: &Table| match Placement::of_all(table) {
            Placement::Slot(slot) => f64::from(local.iter().any(|(slots, _)| slots.contains(&slot))),
            Placement::AllSlots => local.iter().map(|(slots, _)| slots.len() as f64).sum::<f64>() / f64::from(SLOTS),
            Placement::Duplicate => local.len() as f64,
        };
        let stored = local.iter().map(|(_, (stored, _))| *stored as f64).sum::<f64>();
        // No free space means a full disk, whose writes are refused anyway, or one that has not been measured yet.
        let Some((_, (_, free))) = local.first().filter(|(_, (_, free))| *free > 0 && share(source) > 0.0) else {
            return Ok(());
        };
        let needed = (stored * size.ratio / share(source)).min(size.bytes) * share(destination);
        if needed * CERTAIN_SHARE <= *free as f64 {
            return Ok(());
        }
        let message = format!("there is not enough disk space to index or rewrite table \"{}\"", source.name);
        let (instance, needed, free) =
            (self.database.gateway.instance(), (needed as u64).div_ceil(1 << 20), free >> 20);
        Err(Error::new(SqlState::DISK_FULL, message)
            .with_detail(format!(
                "Instance {instance} would need about {needed} MiB, and has {free} MiB beyond disk_reserve."
            ))
            .with_hint("Free disk space there, or add hosts and replica sets."))
    }

    fn snapshot_timestamp(&mut self) -> Option<u64> {
        self.txn.snapshot().map(|snapshot| snapshot.0)
    }

    fn add_source_snapshot(&mut self, timestamp: u64) {
        self.txn.add_source_snapshot(Timestamp(timestamp));
    }

    async fn backfill(&mut self, table: &Table, entries: Vec<(Placement, StoredRow)>) -> Result<Vec<StoredRow>, Error> {
        self.rely_on_catalog_row(table.id);
        self.compare_pending().await?;
        let Some(storage) = entries.first().and_then(|(_, entry)| storage_id(&entry.key)) else {
            return Ok(Vec::new());
        };
        let routing = self.catalog_snapshot.map.routing_version;
        let guard = guard_in(&self.database.catalog_snapshot(), routing, table.id, storage);
        let mut guard = guard.filter(|_| self.has_plain_routing(table)).ok_or_else(super::catalog_changed_error)?;
        let mut by_set = BTreeMap::<SetId, Vec<Write>>::new();
        for (placement, StoredRow { key, value }) in entries {
            let Placement::Slot(slot) = placement else { return Err(Error::internal("an index entry has no slot")) };
            by_set.entry(self.catalog_snapshot.map.owner(slot)).or_default().push(Write {
                key,
                value: Some(value),
                insert: true,
            });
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
            self.database.refresh_from_any_set().await?;
            guard = guard_in(&self.database.catalog_snapshot(), routing, table.id, storage)
                .filter(|newer| *newer != guard)
                .ok_or(error)?;
        };
        let entry = |write: Write| StoredRow { key: write.key, value: write.value.unwrap_or_default() };
        Ok(left_out.into_iter().map(entry).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_sql::catalog::{Catalog, Index, ObjectDescriptor, PrimaryKey};
    use quorate_txn::distribution::Map;

    use super::*;
    use crate::store::catalog::VersionRow;

    const TABLE: u32 = 20_000;
    const STORAGE: u32 = 20_001;

    fn index(id: u32, storage_id: u32, building: bool) -> Index {
        let primary_key = Some(PrimaryKey { name: format!("i{id}"), columns: Vec::new() });
        let any = Table { primary_key, ..Table::new(TABLE, "t") }.row_index().expect("it has a primary key");
        Index { id, storage_id, building, ..any }
    }

    /// The guard for a pass that began at routing 0. Without `indexes`, the table was dropped.
    fn guard_after(routing: u64, indexes: Option<Vec<Index>>) -> Option<Bytes> {
        let mut newest = CatalogSnapshot::new(VersionRow::FIRST, [], &Map::initial(vec![1])).expect("it is empty");
        newest.map.routing_version = routing;
        if let Some(indexes) = indexes {
            let table = ObjectDescriptor::Table(Table { indexes, ..Table::new(TABLE, "t") });
            newest.catalog = Arc::new(Catalog::new(2, [table]));
            newest.rows.insert_mut(TABLE, Bytes::from_static(b"newest"));
        }
        guard_in(&newest, 0, TABLE, STORAGE)
    }

    #[test]
    fn a_backfill_pass_survives_other_ddl_but_not_a_slot_move_or_the_end_of_its_build() {
        let (own, other) = (index(STORAGE, STORAGE, true), index(20_002, 20_002, true));
        assert_eq!(guard_after(0, Some(vec![other.clone(), own.clone()])), Some(Bytes::from_static(b"newest")));
        assert_eq!(guard_after(1, Some(vec![own])), None, "slots have moved");
        assert_eq!(guard_after(0, Some(vec![index(STORAGE, 20_003, true)])), None, "TRUNCATE or REINDEX");
        assert_eq!(guard_after(0, Some(vec![index(STORAGE, STORAGE, false)])), None, "another builder has finished");
        assert_eq!(guard_after(0, Some(vec![other])), None, "DROP INDEX");
        assert_eq!(guard_after(0, None), None, "DROP TABLE");
    }
}
