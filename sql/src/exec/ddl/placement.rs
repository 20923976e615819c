//! Chooses and changes the placement of a table's rows and of an index's entries.
//!
//! A storage id never changes its placement. Rows move by being written again under new storage ids, so backups,
//! historical reads and the slot mover need not know of a change.

use quorate_levels::Feature;

use super::Editor;
use super::names::of_kind;
use crate::catalog::{
    Distribution, HOME_SLOT, Index, IndexPlacement, ObjectDescriptor, SLOTS, Sequence, ShadowTable, Table,
};
use crate::error::{Error, SqlState};
use crate::exec::maintenance::index_build::replacement;
use crate::parse::TableName;
use crate::parse::ddl::{DistributeBy, RelationKind};
use crate::storage::system_rows::SystemRow;
use crate::storage::{Declarations, ExcludedReaders, Placement};

/// The distribution of a table without a DISTRIBUTE clause.
fn default_distribution(table: &Table) -> Distribution {
    if table.primary_key.is_some() { Distribution::Hash(table.declared_key()) } else { Distribution::RowId }
}

fn home_slot(slot: u32) -> Result<u16, Error> {
    u16::try_from(slot).ok().filter(|slot| *slot < SLOTS).ok_or_else(|| {
        Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("the slot of a home must be below {SLOTS}"))
    })
}

impl Editor<'_> {
    /// The home slot of a table that has no DISTRIBUTE clause. Temporary tables are in no replica set.
    pub(super) fn default_home(&self, table: &Table) -> Option<u16> {
        (self.context.database.has_auto_placement() && !table.is_temporary()).then_some(HOME_SLOT)
    }

    /// Whether the placement advisor issued the statement. The advisor's session has no process id, and no other
    /// session without one changes a distribution.
    fn is_from_advisor(&self) -> bool {
        self.context.identity.process_id == 0
    }

    /// Whether the placement advisor is moving the table, and this statement cancels that move instead of failing with
    /// 55006.
    pub(super) fn cancels_move(&self, table: &Table) -> bool {
        table.shadow_table.as_ref().is_some_and(ShadowTable::is_automatic) && !self.is_from_advisor()
    }

    /// Cancels the placement advisor's moves of these tables. This happens before a statement can write their shadow
    /// rows, which are the copies at the new placement.
    pub(super) fn cancel_moves(&mut self, ids: &[u32]) -> Result<(), Error> {
        let catalog = self.catalog();
        let tables = ids.iter().filter_map(|id| catalog.table_by_id(*id));
        let moving = Vec::from_iter(tables.filter(|table| self.cancels_move(table)));
        moving.into_iter().try_for_each(|table| self.edit(table.id, |table| table.shadow_table = None))
    }

    pub(super) fn explicit_home(&self, table: &Table, slot: u32) -> Result<Option<u16>, Error> {
        self.require_level(Feature::HomePlacement.level(), "DISTRIBUTE BY HOME")?;
        let slot = home_slot(slot)?;
        Ok((!table.is_temporary()).then_some(slot))
    }

    /// Sets a distribution that a user has chosen. The table is pinned, so the placement advisor does not move it.
    pub(super) fn pin_to(&self, table: &mut Table, distribution: Distribution) {
        (table.distribution, table.home, table.is_pinned) = (distribution, None, self.default_home(table).is_some());
    }

    /// Puts a sequence's new counter row into the home slot, so that inserts into tables of that slot depend on no
    /// other replica set. The row's slot is a hash of the counter's random id, so this tries successive ids. One in
    /// 4,096 hashes to the home slot.
    pub(super) fn place_counter(&self, sequence: &mut Sequence) {
        let is_new = self.context.catalog.sequence_by_id(sequence.id).is_none_or(|old| old.counter != sequence.counter);
        if is_new && self.context.database.has_auto_placement() && !sequence.is_temporary() {
            while SystemRow::counter(sequence.counter).placement != Placement::Slot(HOME_SLOT) {
                sequence.counter = sequence.counter.wrapping_add(1);
            }
        }
    }

    /// ALTER TABLE … DISTRIBUTE BY. A partitioned table has no rows, and passes its placement to partitions that are
    /// created later.
    pub(super) async fn distribute(&mut self, id: u32, by: Option<&DistributeBy>) -> Result<(), Error> {
        self.require_level(Feature::HomePlacement.level(), "changing the distribution of a table")?;
        let (old, mut new) = (self.table(id), self.table(id));
        match by {
            None => {
                (new.distribution, new.home, new.is_pinned) =
                    (default_distribution(&old), self.default_home(&old), false)
            }
            Some(DistributeBy::Home(slot)) => {
                self.pin_to(&mut new, default_distribution(&old));
                new.home = self.explicit_home(&old, *slot)?;
            }
            Some(DistributeBy::Duplicate) => self.pin_to(&mut new, Distribution::Duplicate),
            Some(DistributeBy::Hash(names)) if names.is_empty() => self.pin_to(&mut new, default_distribution(&old)),
            Some(DistributeBy::Hash(names)) => {
                self.pin_to(&mut new, Distribution::Hash(old.distribution_columns(names)?))
            }
            Some(DistributeBy::Reference(_)) if old.is_partitioned() || old.parent.is_some() => {
                let hint = "Use DISTRIBUTE BY HASH with the columns of the foreign key.";
                return Err(Error::unsupported("DISTRIBUTE BY REFERENCE for a partitioned table or a partition", hint));
            }
            Some(DistributeBy::Reference(key)) => {
                let (columns, home) = self.distribute_by_reference(&mut new, key.as_deref()).await?;
                self.pin_to(&mut new, Distribution::Hash(columns));
                new.home = home;
                // An online move needs each shadow row to have the same key as its original, so a new key needs a
                // rewrite.
                if new.key_columns() != old.key_columns() {
                    return self.rewrite(new, &[]).await;
                }
            }
        }
        let allows_shadow_rows = old.indexes.iter().all(|index| !index.building && !index.is_checked_by_scan());
        if self.is_from_advisor() {
            // Since the advisor chose the table, a user may have pinned it, or added an index that prevents an online
            // move.
            if old.is_pinned || !allows_shadow_rows {
                return Ok(());
            }
            new.is_pinned = false;
            self.transaction
                .statement()
                .declare(Declarations { excluded_readers: Some(ExcludedReaders::Unplanned), ..Default::default() });
        }
        let rows_stay = new.home == old.home && (new.home.is_some() || new.distribution == old.distribution);
        // A move that an instance has resumed has no session to cancel. Asking for the old placement ends it.
        if rows_stay && !self.is_from_advisor() && new.shadow_table.take_if(|it| it.placement.is_some()).is_some() {
            self.store(ObjectDescriptor::Table(Table { shadow_table: None, ..old.clone() }));
        }
        if rows_stay || old.is_partitioned() {
            return self.save(new);
        }
        if !allows_shadow_rows || !self.should_build_online(&old).await? {
            return self.rewrite(new, &[]).await;
        }
        self.renew_storage(&mut new).await?;
        new.indexes.iter_mut().for_each(|index| index.building = true);
        let (storage_id, shadow_table) =
            (new.storage_id, ShadowTable::moving_to(new, self.semantics, self.is_from_advisor()));
        self.edit(id, |table| table.shadow_table = Some(shadow_table))?;
        self.begin_build(id, storage_id).await
    }

    fn index_placement(table: &Table, index: &Index, by: &DistributeBy) -> Result<IndexPlacement, Error> {
        match by {
            DistributeBy::Home(slot) => home_slot(*slot).map(IndexPlacement::Home),
            DistributeBy::Hash(names) => {
                let parts = Vec::from_iter(index.attributes(table).into_iter().map(|it| it.0).take(index.keys.len()));
                if parts.iter().take(names.len()).eq(names.iter().map(|(name, _)| name)) {
                    return Ok(IndexPlacement::Hash(names.len()));
                }
                let message = format!("index \"{}\" can be hashed only by its leading columns", index.name);
                Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message)
                    .with_detail(format!("Its key columns are ({}).", parts.join(", "))))
            }
            DistributeBy::Reference(_) | DistributeBy::Duplicate => Err(Error::unsupported(
                "this distribution of an index",
                "Use DISTRIBUTE BY HASH (columns), HOME (slot) or DEFAULT.",
            )),
        }
    }

    /// ALTER INDEX … DISTRIBUTE BY. An online change builds a replacement index. The original index then takes over the
    /// replacement's entries.
    pub(super) async fn distribute_index(&mut self, name: &TableName, by: Option<&DistributeBy>) -> Result<(), Error> {
        self.require_level(Feature::IndexPlacement.level(), "changing the distribution of an index")?;
        let (oid, catalog) = (of_kind(RelationKind::Index, name, self.find(name)?)?, self.catalog());
        let (table, old) = catalog.index(oid).ok_or_else(|| Error::internal("an index was found without its table"))?;
        if table.is_partitioned() {
            let hint = "Change the index of each partition.";
            return Err(Error::unsupported("DISTRIBUTE BY for a partitioned index", hint));
        }
        if !old.is_placeable() {
            let hint = "Only B-tree indexes other than those of primary keys and exclusion constraints can be placed.";
            return Err(Error::unsupported(format!("DISTRIBUTE BY for index \"{}\"", old.name), hint));
        }
        if old.building || table.indexes.iter().any(|other| other.replaces == Some(oid)) {
            return Err(Error::new(SqlState::OBJECT_IN_USE, format!("index \"{}\" is being built", old.name))
                .with_hint("Retry when the build no longer appears in pg_stat_progress_create_index."));
        }
        let placement = by.map(|by| Self::index_placement(table, &old, by)).transpose()?;
        // Temporary tables are in no replica set.
        let new = Index { placement: placement.filter(|_| !table.is_temporary()), global: false, ..Index::clone(&old) };
        let entries_stay = (new.placement, new.is_global(table)) == (old.placement, old.is_global(table))
            || Placement::of_all(table) != Placement::AllSlots;
        if entries_stay || new.is_checked_by_scan() || !self.should_build_online(table).await? {
            self.edit(table.id, |table| {
                table.indexes.iter_mut().filter(|it| it.id == oid).for_each(|it| *it = new.clone())
            })?;
            return if entries_stay { Ok(()) } else { self.reindex(name).await };
        }
        let id = self.transaction.catalog().new_storage_id().await?;
        let replacement = replacement(new, id, self.semantics, table, &catalog);
        self.edit(table.id, |table| table.indexes.push(replacement))?;
        self.begin_build(table.id, id).await
    }
}
