//! PARTITION OF, ATTACH PARTITION and DETACH PARTITION.
//!
//! A change of bounds rewrites the catalog row of the parent, and of every table whose partition constraint changes:
//! the partition, the default partition, and all below them. A writer that planned with the old bounds therefore fails
//! catalog validation, whichever table of the tree it names. Rows are checked while the writers of their table are
//! blocked.

mod bounds;
mod columns;
mod inheritance;
mod references;

use std::sync::Arc;

pub(super) use columns::require_parent_columns;

use self::inheritance::Propagation;
use super::Editor;
use crate::catalog::{Partition, PartitionParent, Partitioning, Table};
use crate::error::{Error, SqlState};
use crate::logical::expression::Scope;
use crate::parse::TableName;
use crate::parse::ddl::{PartitionAction, PartitionBound, RelationKind};

/// The deepest nesting of partitions. Plans and DDL recurse through the levels.
const LEVELS_MAX: usize = 16;

fn wrong_type(message: impl Into<String>) -> Error {
    Error::new(SqlState::WRONG_OBJECT_TYPE, message.into())
}

fn invalid_definition(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_OBJECT_DEFINITION, message.into())
}

fn invalid_table(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_TABLE_DEFINITION, message.into())
}

fn partitioning_of(table: &Table) -> Result<&Partitioning, Error> {
    table
        .partitioning
        .as_deref()
        .ok_or_else(|| invalid_definition(format!("table \"{}\" is not partitioned", table.name)))
}

impl Editor<'_> {
    pub(super) fn find_parent(&self, name: &TableName) -> Result<Table, Error> {
        let parent = self.table(self.find_table(name)?);
        self.rights.require_owner(&parent.acl, "table", &parent.name)?;
        if !parent.is_partitioned() {
            return Err(invalid_definition(format!("\"{}\" is not partitioned", parent.name)));
        }
        Ok(parent)
    }

    /// ATTACH or DETACH PARTITION, on the table or index `name`.
    pub(super) async fn partition_action(&mut self, name: &TableName, action: &PartitionAction) -> Result<(), Error> {
        self.single_statement = false;
        match action {
            PartitionAction::Only => Ok(()),
            PartitionAction::AttachIndex(index) => self.attach_index(name, index),
            PartitionAction::Attach(partition, bound) => {
                let (parent, child) = (self.table(self.find_table(name)?), self.table(self.find_table(partition)?));
                partitioning_of(&parent)?;
                self.refuse_internal(child.id, &child.name)?;
                self.rights.require_owner(&child.acl, "table", &child.name)?;
                if child.parent.is_some() {
                    return Err(wrong_type(format!("\"{}\" is already a partition", child.name)));
                }
                if child.of_type().is_some() {
                    return Err(wrong_type("cannot attach a typed table as partition"));
                }
                if child.is_in_inheritance_tree() {
                    let role = if child.inheritance.parents.is_empty() { "parent" } else { "child" };
                    return Err(wrong_type(format!("cannot attach inheritance {role} as partition")));
                }
                if child.id == parent.id || self.catalog().ancestors_of(&parent).any(|it| it.id == child.id) {
                    return Err(Error::new(SqlState::DUPLICATE_TABLE, "circular inheritance not allowed")
                        .with_detail(format!("\"{}\" is already a child of \"{}\".", parent.name, child.name)));
                }
                columns::require_same_columns(&parent, &child)?;
                self.require_parent_checks(&parent, &child)?;
                self.attach(parent.id, child.id, bound).await
            }
            PartitionAction::Detach(partition, _) => {
                let (parent, child) = (self.table(self.find_table(name)?), self.table(self.find_table(partition)?));
                partitioning_of(&parent)?;
                let references = self.references_through(&parent);
                let detached = child.id;
                self.detach(&parent, child)?;

                if !references.is_empty() {
                    self.propagate_references(detached).await?;
                }
                self.recheck_foreign_keys(&references).await
            }
        }
    }

    /// Makes a table with matching columns a partition, and gives it the parent's indexes, constraints and triggers.
    pub(super) async fn attach(
        &mut self,
        parent: u32,
        child: u32,
        bound: &PartitionBound<String>,
    ) -> Result<(), Error> {
        let (old, table) = (self.table(parent), self.table(child));
        if table.is_temporary() != old.is_temporary() {
            let verb = if self.created == Some(child) { "create" } else { "attach" };
            let [own, other] = [&table, &old].map(|it| if it.is_temporary() { "temporary" } else { "permanent" });
            let message = format!("cannot {verb} a {own} relation as partition of {other} relation \"{}\"", old.name);
            return Err(wrong_type(message));
        }
        let bound = self.evaluate_bound(&old, &table.name, bound).await?;
        self.edit_partitions(parent, |partitioning| partitioning.insert(Partition { table: child, bound }))?;
        self.edit(child, |table| table.parent = Some(PartitionParent { table: parent, inherited: Vec::new() }))?;
        let catalog = self.catalog();
        if catalog.descendants_of(&self.table(parent)).iter().any(|it| catalog.ancestors_of(it).count() > LEVELS_MAX) {
            let message = format!("partitions can be nested at most {LEVELS_MAX} levels deep");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        self.invalidate_descendants(child)?;
        self.check_partition_rows(child, false).await?;
        if let Some(default) = partitioning_of(&old)?.default_partition() {
            self.check_partition_rows(default, true).await?;
        }
        self.inherit(None, &self.table(parent), child, Propagation::default()).await
    }

    fn detach(&mut self, parent: &Table, mut child: Table) -> Result<(), Error> {
        let Some(link) = child.parent.take().filter(|link| link.table == parent.id) else {
            let message = format!("relation \"{}\" is not a partition of relation \"{}\"", child.name, parent.name);
            return Err(Error::new(SqlState::UNDEFINED_TABLE, message));
        };
        // Indexes and constraints stay with the table, but triggers do not.
        child.triggers.retain(|trigger| link.inherited.iter().all(|(own, _)| *own != trigger.id));
        let id = child.id;
        self.save(child)?;
        self.invalidate_descendants(id)?;
        self.remove_partition(parent.id, id)
    }

    fn remove_partition(&mut self, parent: u32, child: u32) -> Result<(), Error> {
        self.edit_partitions(parent, |partitioning| partitioning.partitions.retain(|it| it.table != child))
    }

    /// Changes the partitions of a table, which also changes the constraint of its default partition.
    fn edit_partitions(&mut self, id: u32, change: impl FnOnce(&mut Partitioning)) -> Result<(), Error> {
        let mut partitioning = partitioning_of(&self.table(id))?.clone();
        change(&mut partitioning);
        if let Some(default) = partitioning.default_partition().filter(|id| self.catalog().table_by_id(*id).is_some()) {
            self.edit(default, |_| {})?;
            self.invalidate_descendants(default)?;
        }
        self.edit(id, |table| table.partitioning = Some(Arc::new(partitioning)))
    }

    /// Invalidates the plans that use the partitions below a table.
    fn invalidate_descendants(&mut self, id: u32) -> Result<(), Error> {
        self.catalog().descendants_of(&self.table(id)).iter().try_for_each(|table| self.edit(table.id, |_| {}))
    }

    /// Fails with 23514 if a row in or below a partition violates its partition constraint.
    async fn check_partition_rows(&mut self, id: u32, is_default: bool) -> Result<(), Error> {
        let (catalog, top) = (self.catalog(), Arc::new(self.table(id)));
        for table in [&top].into_iter().chain(catalog.descendants_of(&top)) {
            if table.is_partitioned() || self.created == Some(table.id) {
                continue;
            }
            let constraint = self.context.binder().partition_constraint(table)?;
            let mut rows = self.rows_with_writers_blocked(table).await?;
            while let Some(page) = rows.next(self.transaction).await? {
                for found in page {
                    if constraint.contains(&Scope::of(&self.context), &found.row)? {
                        continue;
                    }
                    let name = &table.name;
                    let message = if is_default {
                        format!(
                            "updated partition constraint for default partition \"{name}\" would be violated by \
                             some row"
                        )
                    } else {
                        format!("partition constraint of relation \"{name}\" is violated by some row")
                    };
                    return Err(Error::new(SqlState::CHECK_VIOLATION, message).with_table(&*table.schema.name, name));
                }
            }
        }
        Ok(())
    }

    fn attach_index(&mut self, name: &TableName, partition: &TableName) -> Result<(), Error> {
        let catalog = self.catalog();
        let find = |name: &TableName| {
            let oid = super::names::of_kind(RelationKind::Index, name, self.find(name)?)?;
            catalog.index(oid).ok_or_else(|| wrong_type(format!("\"{}\" is not an index", name.name)))
        };
        let ((parent, source), (child, index)) = (find(name)?, find(partition)?);
        if !parent.is_partitioned() {
            return Err(wrong_type(format!(
                "ALTER action ATTACH PARTITION cannot be performed on relation \"{}\"",
                source.name
            ))
            .with_detail("This operation is not supported for indexes."));
        }
        self.rights.require_owner(&child.acl, "index", &index.name)?;
        let (bad_state, invalid) = (SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, SqlState::INVALID_OBJECT_DEFINITION);
        let (code, detail) = if child.inherited_from(index.id) == Some(source.id) {
            return Ok(());
        } else if child.parent.as_ref().is_none_or(|link| link.table != parent.id) {
            (
                bad_state,
                format!("Index \"{}\" is not an index on any partition of table \"{}\".", index.name, parent.name),
            )
        } else if child.inherited_part_of(source.id).is_some() {
            (bad_state, format!("Another index is already attached for partition \"{}\".", child.name))
        } else if child.inherited_from(index.id).is_some() {
            (bad_state, format!("Index \"{}\" is already attached to another index.", index.name))
        } else if !self.is_same_index((parent, &source), (child, &index))? {
            (invalid, "The index definitions do not match.".to_owned())
        } else {
            return self.link_part(child.id, index.id, source.id).and_then(|()| self.edit(parent.id, |_| {}));
        };
        let message = format!("cannot attach index \"{}\" as a partition of index \"{}\"", index.name, source.name);
        Err(Error::new(code, message).with_detail(detail))
    }
}
