//! Tells the DDL that affects a table's open writers from the DDL that does not.
//!
//! A change is *compatible* if rows that were written under the old definition are as valid under the new one. Only the
//! properties that are listed here may differ, so a new property counts as incompatible until it is added. The relation
//! is transitive, and needs only the two catalogs: DDL and a writer that meets its result reach the same result.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::catalog::{Catalog, Object, Partition, Table, TypeKind};
use crate::types::{Type, UserKind};

/// Enum labels are stored by sort keys, which never change.
fn erase_labels(ty: &mut Type) {
    match ty {
        Type::Array(element) => erase_labels(element),
        Type::User(user) => match &mut Arc::make_mut(user).kind {
            UserKind::Enum(labels) => labels.clear(),
            UserKind::Composite(fields) => fields.iter_mut().for_each(|field| erase_labels(&mut field.ty)),
            UserKind::Range { .. } | UserKind::Multirange(_) => {}
        },
        _ => {}
    }
}

/// A table without its partition list, and without the properties on which no written row depends.
fn write_relevant_definition(table: &Table) -> Table {
    let mut table = table.clone();
    (table.version, table.is_unlogged, table.acl) = Default::default();
    table.comments.clear();
    table.options.clear();
    table.uses.clear();
    table.not_null_names.clear();
    table.memberships.clear();
    table.layout.iter_mut().for_each(erase_labels);
    for column in &mut table.columns {
        column.options.clear();
        erase_labels(&mut column.ty);
    }
    // Writers maintain an index and enforce a constraint from its creation on, before it is complete or validated.
    for index in &mut table.indexes {
        (index.name, index.building, index.statistics) = Default::default();
        index.keys.iter_mut().for_each(|key| erase_labels(&mut key.ty));
    }
    table.checks.iter_mut().for_each(|check| check.valid = false);
    table.foreign_keys.iter_mut().for_each(|key| key.valid = false);
    if let Some(partitioning) = table.partitioning.as_mut().map(Arc::make_mut) {
        partitioning.partitions.clear();
        partitioning.keys.iter_mut().for_each(|key| erase_labels(&mut key.ty));
    }
    table
}

/// Whether a table has at most changed its triggers, and gained indexes and foreign keys from or to it.
fn changes_only_writes(old: &Table, new: &Table) -> bool {
    let (old, mut new) = (write_relevant_definition(old), write_relevant_definition(new));
    new.triggers.clone_from(&old.triggers);
    new.disabled_foreign_keys.clone_from(&old.disabled_foreign_keys);
    new.indexes.retain(|index| old.indexes.iter().any(|kept| kept.id == index.id));
    new.foreign_keys.retain(|key| old.foreign_keys.iter().any(|kept| kept.id == key.id));
    new.references.retain(|reference| old.references.contains(reference));
    old == new
}

/// Whether every row that had a partition still belongs to the same one.
fn keeps_routing(old: &Table, new: &Table) -> bool {
    let (Some(old), Some(new)) = (&old.partitioning, &new.partitioning) else { return true };
    // Both lists are in the order of their bounds.
    let mut remaining = new.partitions.iter();
    old.partitions.iter().all(|kept| remaining.any(|partition| partition == kept))
        && (old.default_partition().is_none() || old.partitions.len() == new.partitions.len())
}

impl Table {
    /// Whether it is in no tree of partitions or of inheritance.
    pub fn is_outside_partitioning(&self) -> bool {
        self.partitioning.is_none() && self.parent.is_none() && !self.is_in_inheritance_tree()
    }
}

impl Catalog {
    /// Whether the change of an object since `older` is incompatible with transactions that have written under `older`.
    pub fn affects_writers(&self, older: &Catalog, id: u32) -> bool {
        match (older.object(id), self.object(id)) {
            (Some(object @ Object::Table(old)), Some(Object::Table(new))) => {
                write_relevant_definition(old) != write_relevant_definition(new)
                    || !keeps_routing(old, new)
                    || older.bounds_above(old) != self.bounds_above(new)
                    || self.changes_types_of(older, object)
            }
            (Some(Object::Sequence(old)), Some(Object::Sequence(new))) => {
                (old.counter, old.params) != (new.counter, new.params)
            }
            (Some(Object::Table(_) | Object::Sequence(_)), _) => true,
            // The others matter only while a statement runs, or through the tables that depend on them.
            _ => false,
        }
    }

    /// As [`Catalog::affects_writers`], for transactions that have locked rows of the table and written none.
    pub fn affects_lockers(&self, older: &Catalog, id: u32) -> bool {
        match (older.object(id), self.object(id)) {
            (Some(object @ Object::Table(old)), Some(Object::Table(new))) if old.is_outside_partitioning() => {
                !changes_only_writes(old, new) || self.changes_types_of(older, object)
            }
            _ => self.affects_writers(older, id),
        }
    }

    /// The bounds that make up the partition constraint of a table.
    fn bounds_above(&self, table: &Table) -> Vec<Partition> {
        let (mut child, mut bounds) = (table.id, Vec::new());
        for parent in self.ancestors_of(table) {
            if let Some(partitioning) = &parent.partitioning {
                let is_default = partitioning.default_partition() == Some(child);
                bounds.extend(partitioning.partitions.iter().filter(|it| is_default || it.table == child).cloned());
            }
            child = parent.id;
        }
        bounds
    }

    /// Whether a domain or composite type that an object of `older` uses, however indirectly, has changed.
    fn changes_types_of(&self, older: &Catalog, object: &Object) -> bool {
        let (mut unvisited, mut seen) = (vec![object], BTreeSet::new());
        while let Some(object) = unvisited.pop() {
            for id in older.references_of(object).into_iter().map(|edge| edge.referenced.object) {
                let Some(used @ Object::Type(old)) = older.object(id).filter(|_| seen.insert(id)) else { continue };
                let is_same = self.type_definition(id).is_some_and(|new| {
                    matches!(old.kind, TypeKind::Enum(_))
                        || write_relevant_definition(&old.shape) == write_relevant_definition(&new.shape)
                });
                if !is_same {
                    return true;
                }
                unvisited.push(used);
            }
        }
        false
    }
}
