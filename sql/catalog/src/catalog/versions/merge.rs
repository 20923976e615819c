//! Merges the DDL of one transaction with DDL that others have committed meanwhile.
//!
//! A transaction's edits lead from a committed *base* catalog to its own. They can be moved to a newer catalog if
//! nothing in their [`Footprint`] differs there. Every commit makes this check against its predecessor, so the catalog
//! stays consistent without locks. Locks on the footprint only make a transaction wait instead of fail.

use std::collections::BTreeSet;

use crate::catalog::{Catalog, DatabaseAcl, Edit, Object, ObjectDescriptor, Schema, Table, oids};

/// The catalog rows that some edits change or rely on, by their ids. A table's id covers its statistics.
#[derive(Debug, Default)]
pub struct Footprint {
    /// Changed rows: objects, names, and the database's privileges.
    pub changed: BTreeSet<u32>,
    /// Other rows that must stay as they are.
    pub read: BTreeSet<u32>,
}

impl Footprint {
    /// Whether the rows are the same in both catalogs, and the changed objects have the same dependents.
    pub fn is_intact(&self, base: &Catalog, newer: &Catalog) -> bool {
        let same_row = |id: &u32| base.descriptor(*id) == newer.descriptor(*id);
        let same_dependents = |id: &u32| {
            // That row holds the privileges of the initial schema.
            let id = if *id == DatabaseAcl::ID && base.has_implicit_schema { Schema::INITIAL } else { *id };
            base.dependent_objects(id).map(Object::id).eq(newer.dependent_objects(id).map(Object::id))
        };
        base.stamp == newer.stamp
            || (self.changed.iter().chain(&self.read).all(same_row) && self.changed.iter().all(same_dependents))
    }
}

/// Whether a change keeps everything that related objects were checked against. Adding columns, indexes or checks and
/// TRUNCATE do.
fn is_local_change(old: &Table, new: &Table) -> bool {
    (&old.name, &old.schema, &old.primary_key) == (&new.name, &new.schema, &new.primary_key)
        && (&old.foreign_keys, &old.shadow_table, &old.acl.owner)
            == (&new.foreign_keys, &new.shadow_table, &new.acl.owner)
        && new.layout.starts_with(&old.layout)
        && old.columns.iter().map(|column| column.id).eq(new.columns.iter().take(old.columns.len()).map(|new| new.id))
        && old.indexes.iter().all(|index| new.index(index.id).is_some())
}

fn storage_ids(table: &Table) -> impl Iterator<Item = u32> + '_ {
    let indexes = table.indexes.iter().chain(table.shadow_table.iter().flat_map(|shadow_table| &shadow_table.indexes));
    let rows = table.shadow_table.iter().map(|shadow_table| shadow_table.storage_id).chain([table.storage_id]);
    rows.chain(indexes.map(|index| index.storage_id))
}

impl Catalog {
    /// The footprint of the edits since `base`.
    pub fn footprint(&self, base: &Catalog) -> Footprint {
        let changed: BTreeSet<u32> =
            self.changed_since(base).map(|id| oids::table_of_index(id).unwrap_or(id)).collect();
        let mut read = BTreeSet::new();
        for new in changed.iter().filter_map(|id| self.object(*id)) {
            let old = base.object(new.id());
            let referenced = |catalog: &Catalog, object: &Object| -> BTreeSet<u32> {
                catalog.references_of(object).into_iter().map(|edge| edge.referenced.object).collect()
            };
            let (before, after) = (old.map(|old| referenced(base, old)).unwrap_or_default(), referenced(self, new));
            read.extend(after.difference(&before));
            if old.is_none_or(|old| old.schema() != new.schema()) {
                // It has the default privileges, and perhaps those of the schema.
                read.insert(DatabaseAcl::ID);
            }
            if matches!((old, new), (Some(Object::Table(old)), Object::Table(new)) if old.is_unlogged != new.is_unlogged)
            {
                // Whether its changes are captured now depends on the database's flag.
                read.insert(DatabaseAcl::ID);
            }
            if let (Some(Object::Table(old)), Object::Table(table)) = (old, new)
                && !is_local_change(old, table)
            {
                let related = after.into_iter().filter(|id| *id != table.schema.id);
                read.extend(related.chain(self.dependent_objects(table.id).map(Object::id)));
            }
        }
        read.retain(|id| !changed.contains(id));
        Footprint { changed, read }
    }

    /// The edits since `base`, applied to `newer`. `None` if they conflict with the changes between the two.
    pub fn rebased(&self, base: &Catalog, newer: &Catalog) -> Option<Catalog> {
        self.footprint(base).is_intact(base, newer).then(|| self.rebased_unchecked(base, newer))
    }

    /// As [`Catalog::rebased`], without the check for conflicts.
    pub fn rebased_unchecked(&self, base: &Catalog, newer: &Catalog) -> Catalog {
        let with_companion = |id| ObjectDescriptor::companion(id).into_iter().chain([id]);
        let rows = Vec::from_iter(BTreeSet::from_iter(self.changed_since(base).flat_map(with_companion)));
        let mut merged = newer.refreshed(newer.version + 1, &rows, rows.iter().filter_map(|id| self.descriptor(*id)));
        merged.edits.push_front_mut(Edit { base: newer.stamp, rows });
        merged
    }

    /// Whether the edits since `base` have left rows or index entries behind that nothing refers to.
    pub fn releases_storage(&self, base: &Catalog) -> bool {
        self.edited_since(base).into_iter().filter_map(|id| base.table_by_id(id)).any(|old| {
            let kept: BTreeSet<u32> = self.table_by_id(old.id).into_iter().flat_map(|new| storage_ids(new)).collect();
            storage_ids(old).any(|id| !kept.contains(&id))
        })
    }
}
