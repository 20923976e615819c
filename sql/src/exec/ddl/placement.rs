//! Chooses where the rows of a table lie, and changes that.
//!
//! A storage id never changes its placement. Rows move by being written again under new storage ids, so backups, reads
//! of the past and the slot mover need not know of a change.

use quorate_levels::Feature;

use super::Editor;
use crate::catalog::{Distribution, HOME_SLOT, Sequence, Successor, Table};
use crate::error::Error;
use crate::parse::ddl::DistributeBy;
use crate::storage::Placement;
use crate::storage::system_rows::SystemRow;

/// The distribution of a table without a DISTRIBUTE clause.
fn by_key(table: &Table) -> Distribution {
    if table.primary_key.is_some() { Distribution::Hash(table.declared_key()) } else { Distribution::RowId }
}

impl Editor<'_> {
    /// The home of a table that has no DISTRIBUTE clause. Temporary tables are in no replica set.
    pub(super) fn default_home(&self, table: &Table) -> Option<u16> {
        (self.context.database.has_auto_placement() && !table.is_temporary()).then_some(HOME_SLOT)
    }

    /// Gives a table the distribution that a user has chosen.
    pub(super) fn pin(&self, table: &mut Table, distribution: Distribution) {
        (table.distribution, table.home, table.is_pinned) = (distribution, None, self.default_home(table).is_some());
    }

    /// Puts a new counter into the home slot, so that inserts there depend on no other replica set. A counter's slot is
    /// the hash of its random name, and one name in 4,096 fits.
    pub(super) fn place_counter(&self, sequence: &mut Sequence) {
        let is_new = self.context.catalog.sequence_by_id(sequence.id).is_none_or(|old| old.counter != sequence.counter);
        if is_new && self.context.database.has_auto_placement() && !sequence.is_temporary() {
            while SystemRow::counter(sequence.counter).placement != Placement::Slot(HOME_SLOT) {
                sequence.counter = sequence.counter.wrapping_add(1);
            }
        }
    }

    /// ALTER TABLE … DISTRIBUTE BY. A partitioned table has no rows, and passes its placement to later partitions.
    pub(super) async fn distribute(&mut self, id: u32, by: Option<&DistributeBy>) -> Result<(), Error> {
        self.require_level(Feature::HomePlacement.level(), "changing the distribution of a table")?;
        let (old, mut new) = (self.table(id), self.table(id));
        match by {
            None => (new.distribution, new.home, new.is_pinned) = (by_key(&old), self.default_home(&old), false),
            Some(DistributeBy::Duplicate) => self.pin(&mut new, Distribution::Duplicate),
            Some(DistributeBy::Hash(names)) if names.is_empty() => self.pin(&mut new, by_key(&old)),
            Some(DistributeBy::Hash(names)) => self.pin(&mut new, Distribution::Hash(old.distribution_columns(names)?)),
            Some(DistributeBy::Reference(_)) => {
                let hint =
                    "Use DISTRIBUTE BY HASH with the columns of the foreign key, if the key of the rows has them.";
                return Err(Error::unsupported("ALTER TABLE with DISTRIBUTE BY REFERENCE", hint));
            }
        }
        let rows_stay = new.home == old.home && (new.home.is_some() || new.distribution == old.distribution);
        if rows_stay || old.is_partitioned() {
            return self.save(new);
        }
        let may_have_twins = old.indexes.iter().all(|index| !index.building && !index.is_checked_by_scan());
        if !may_have_twins || !self.goes_online(&old).await? {
            return self.rewrite(new, &[]).await;
        }
        self.renew_storage(&mut new).await?;
        new.indexes.iter_mut().for_each(|index| index.building = true);
        let (storage_id, successor) = (new.storage_id, Successor::moving_to(new, self.semantics));
        self.edit(id, |table| table.successor = Some(successor))?;
        self.begin_build(id, storage_id).await
    }
}
