//! The temporary objects and rows of a session at one moment. Cloning takes constant time.

use std::collections::BTreeSet;
use std::ops::{Bound, Range};
use std::sync::Arc;

use bytes::Bytes;
use rpds::RedBlackTreeMapSync;

use crate::catalog::temporary::Overlay;
use crate::catalog::{Object, Part, Table, oids};
use crate::key;
use crate::parse::ddl::OnCommit;
use crate::storage::{RangeRows, StoredRow};

/// A read ends after this many bytes.
const PAGE_BYTES: usize = 1 << 20;

#[derive(Clone, Default)]
pub(super) struct Snapshot {
    pub objects: Overlay,
    /// The ON COMMIT action of each table, by table id.
    pub on_commit: RedBlackTreeMapSync<u32, OnCommit>,
    /// Rows and index entries, by storage id and whole key.
    rows: RedBlackTreeMapSync<u32, RedBlackTreeMapSync<Bytes, Bytes>>,
}

fn storage_ids_of(table: &Table) -> impl Iterator<Item = u32> {
    table.indexes.iter().map(|index| index.storage_id).chain([table.storage_id])
}

impl Snapshot {
    pub(super) fn get(&self, key: &Bytes) -> Option<&Bytes> {
        self.rows.get(&key::storage_id(key)?)?.get(key)
    }

    /// Whether anything was written under the key's storage id, and not freed since.
    pub(super) fn has_storage(&self, key: &[u8]) -> bool {
        key::storage_id(key).is_some_and(|id| self.rows.contains_key(&id))
    }

    /// Stores `value` under `key`, or deletes the key if `value` is `None`.
    pub(super) fn put(&mut self, storage_id: u32, key: &Bytes, value: Option<&[u8]>) {
        if !self.rows.contains_key(&storage_id) {
            self.rows.insert_mut(storage_id, Default::default());
        }
        let Some(rows) = self.rows.get_mut(&storage_id) else { return };
        match value {
            // Copied, because a slice would keep its whole buffer alive.
            Some(value) => rows.insert_mut(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)),
            None => drop(rows.remove_mut(key)),
        }
    }

    /// The first rows of a range within one storage id, starting after the key `after` if it is given. Returns at least
    /// one row if any remains.
    pub(super) fn read_range(
        &self,
        range: &Range<Bytes>,
        after: Option<&Bytes>,
        reverse: bool,
        rows_max: u64,
    ) -> RangeRows {
        let (start, end) = match after {
            Some(after) if reverse => (Bound::Included(&range.start), after),
            Some(after) => (Bound::Excluded(after), &range.end),
            None => (Bound::Included(&range.start), &range.end),
        };
        let stored = key::storage_id(&range.start).and_then(|id| self.rows.get(&id));
        let mut found = RangeRows { rows: Vec::new(), complete: true };
        let Some(stored) = stored.filter(|_| range.start < *end) else { return found };
        let mut entries = stored.range::<Bytes, _>((start, Bound::Excluded(end)));
        let mut bytes = 0;
        while let Some((key, value)) = if reverse { entries.next_back() } else { entries.next() } {
            if found.rows.len() as u64 >= rows_max.max(1) || bytes >= PAGE_BYTES {
                found.complete = false;
                break;
            }
            bytes += key.len() + value.len();
            found.rows.push(StoredRow { key: key.clone(), value: value.clone() });
        }
        found
    }

    pub(super) fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.objects.values().filter_map(|object| if let Object::Table(table) = object { Some(table) } else { None })
    }

    /// The storage ids of all tables and indexes.
    pub(super) fn storage_ids(&self) -> BTreeSet<u32> {
        self.tables().flat_map(|table| storage_ids_of(table)).collect()
    }

    /// Removes the rows and commit actions that belong to no object.
    pub(super) fn collect_garbage(&mut self) {
        let live = self.storage_ids();
        for id in self.rows.clone().keys().filter(|id| !live.contains(id)) {
            self.rows.remove_mut(id);
        }
        for id in self.on_commit.clone().keys().filter(|id| !self.objects.contains_key(*id)) {
            self.on_commit.remove_mut(id);
        }
    }

    pub(super) fn run_commit_actions(&mut self) {
        for (id, action) in &self.on_commit.clone() {
            let Some(Object::Table(table)) = self.objects.get(id).cloned() else { continue };
            match action {
                OnCommit::PreserveRows => {}
                OnCommit::DeleteRows => {
                    for id in storage_ids_of(&table) {
                        self.rows.remove_mut(&id);
                    }
                }
                OnCommit::Drop => self.drop_table(*id),
            }
        }
    }

    /// As DROP TABLE … CASCADE: also drops the table's partitions, children and sequences, and the foreign keys and
    /// defaults that refer to the table or those sequences.
    fn drop_table(&mut self, id: u32) {
        let parent = self.tables().find(|table| table.id == id).and_then(|table| Some(table.parent.as_ref()?.table));
        self.objects.remove_mut(&id);
        for object in self.objects.clone().values() {
            let is_dependent = match object {
                Object::Table(table) => {
                    table.parent.as_ref().is_some_and(|link| link.table == id)
                        || table.inheritance.parents.contains(&id)
                        || table.uses.iter().any(|(part, used)| *part == Part::Query && used.object == id)
                }
                Object::Routine(routine) => {
                    let mut types = routine.parameters.iter().map(|parameter| &parameter.ty).chain([&routine.result]);
                    routine.uses.iter().any(|used| used.object == id)
                        || types.any(|ty| oids::owner_of_type(ty.oid()) == id)
                }
                _ => false,
            };
            if is_dependent && self.objects.contains_key(&object.id()) {
                self.drop_table(object.id());
            }
        }
        let mut sequences = Vec::new();
        for object in self.objects.clone().values() {
            if let Object::Sequence(sequence) = object
                && sequence.owner.is_some_and(|(table, _)| table == id)
            {
                self.objects.remove_mut(&sequence.id);
                sequences.push(sequence.clone());
            }
        }
        for old in self.clone().tables() {
            let mut table = Table::clone(old);
            table.foreign_keys.retain(|key| key.parent != id);
            table.references.retain(|reference| reference.child != id);
            table.inheritance.children.retain(|child| *child != id);
            if let Some(partitioning) = table.partitioning.as_mut().filter(|_| parent == Some(old.id)) {
                Arc::make_mut(partitioning).partitions.retain(|partition| partition.table != id);
            }
            let uses_it = |part: Part| old.uses.iter().any(|(own, used)| *own == part && used.object == id);
            table.policies.retain(|policy| !uses_it(Part::Policy(policy.id)));
            table.triggers.retain(|trigger| trigger.referenced != Some(id) && !uses_it(Part::Trigger(trigger.id)));
            for column in &mut table.columns {
                if sequences.iter().any(|sequence| column.uses_sequence(sequence)) {
                    column.default = None;
                }
            }
            // The constraint of a default partition depends on the bounds of the other partitions.
            if table != **old || (parent.is_some() && table.parent.is_some()) {
                table.version += 1;
                table.prune_comments();
                self.objects.insert_mut(table.id, Object::Table(Arc::new(table)));
            }
        }
    }
}
