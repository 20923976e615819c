//! Table inheritance. A child has the columns and checks of its parents, and a scan of a parent includes its children.
//!
//! Parents and children list each other, so a change of the tree changes the catalog row of the parent. Columns and
//! checks correspond by name. No table is both in such a tree and in a partition tree.

use std::sync::Arc;

use super::Column;
use super::{Catalog, Check, Distribution, Partition, Partitioning, Table};
use crate::parse::ddl::{PartitionBound, PartitionStrategy};

impl Table {
    /// Whether it has a parent or a child by INHERITS.
    pub fn is_in_inheritance_tree(&self) -> bool {
        !self.inheritance.parents.is_empty() || self.has_children()
    }

    /// Whether a table inherits from it.
    pub fn has_children(&self) -> bool {
        !self.inheritance.children.is_empty()
    }

    /// Whether it was made by [`Catalog::with_children`].
    pub fn is_union_of_children(&self) -> bool {
        self.partitioning.as_ref().is_some_and(|partitioning| partitioning.keys.is_empty())
    }

    /// The checks that its children must have too.
    pub fn inheritable_checks(&self) -> impl Iterator<Item = &Check> {
        self.checks.iter().filter(|check| !self.inheritance.private_checks.contains(&check.id))
    }

    /// Whether the table itself has declared the column with this id.
    pub fn is_local_column(&self, id: usize) -> bool {
        !self.inheritance.nonlocal_columns.contains(&(id as u32))
    }
}

impl Catalog {
    /// The tables that `table` directly inherits from.
    pub fn parents_of(&self, table: &Table) -> Vec<&Arc<Table>> {
        table.inheritance.parents.iter().filter_map(|id| self.table_by_id(*id)).collect()
    }

    /// The number of direct parents that have a column of this name.
    pub fn column_sources(&self, table: &Table, name: &str) -> usize {
        self.parents_of(table).into_iter().filter(|parent| parent.column(name).is_some()).count()
    }

    /// The number of direct parents that pass on a check of this name.
    pub fn check_sources(&self, table: &Table, name: &str) -> usize {
        let has_it = |parent: &&Arc<Table>| parent.inheritable_checks().any(|check| check.name == name);
        self.parents_of(table).into_iter().filter(has_it).count()
    }

    /// The tables that inherit from `table` at any level, each once, breadth first.
    pub fn child_tables_of(&self, table: &Table) -> Vec<&Arc<Table>> {
        let (mut ids, mut done) = (table.inheritance.children.clone(), 0);
        let mut seen = std::collections::HashSet::<u32>::from_iter(ids.iter().copied());
        let mut child_tables = Vec::new();
        while let Some(id) = ids.get(done).copied() {
            if let Some(child_table) = self.table_by_id(id) {
                ids.extend(child_table.inheritance.children.iter().filter(|child| seen.insert(**child)));
                child_tables.push(child_table);
            }
            done += 1;
        }
        child_tables
    }

    /// The partitions or child tables of a table, at all levels.
    pub fn tables_below(&self, table: &Table) -> Vec<&Arc<Table>> {
        if table.has_children() { self.child_tables_of(table) } else { self.descendants_of(table) }
    }

    /// A table as a statement without ONLY sees it. With children, that is a partitioned table without a key, whose
    /// partitions are the table itself and all its descendants. Unique keys and NOT NULL need not hold in those.
    pub fn with_children(&self, table: Arc<Table>) -> Arc<Table> {
        if !table.has_children() || table.is_union_of_children() {
            return table;
        }
        let ids =
            [table.id].into_iter().chain(self.child_tables_of(&table).into_iter().map(|child_table| child_table.id));
        let partitions = ids.map(|table| Partition { table, bound: PartitionBound::Default }).collect();
        Arc::new(Table {
            partitioning: Some(Arc::new(Partitioning {
                strategy: PartitionStrategy::List,
                keys: Vec::new(),
                partitions,
            })),
            primary_key: None,
            distribution: Distribution::RowId,
            indexes: Vec::new(),
            shadow_table: None,
            columns: table.columns.iter().map(|column| Column { not_null: false, ..column.clone() }).collect(),
            ..Table::clone(&table)
        })
    }
}
