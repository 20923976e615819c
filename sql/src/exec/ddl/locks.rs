//! Locks the objects that a statement names, before it looks at their definitions.
//!
//! The statement then acts on the result of earlier DDL on them, even where it would fail or do nothing without that.
//! Everything else that it changes is locked when it publishes the change.

use super::Editor;
use crate::error::Error;
use crate::parse::TableName;
use crate::parse::ddl::{
    AlterOperation, Change, CommentTarget, PartitionAction, RoutineName, RoutineStatement, TypeName, TypeStatement,
};
use crate::parse::privileges::{Grant, Objects, Owned};
use crate::storage::locked_catalog;

impl Editor<'_> {
    /// Checks the user's privileges, and locks the statement's targets.
    pub(super) async fn lock_targets(&mut self, change: &Change) -> Result<(), Error> {
        let mut locked = Vec::new();
        // After a wait, a name may mean another object.
        loop {
            self.authorize(change)?;
            let targets = self.targets(change);
            if targets == locked || targets.is_empty() {
                return Ok(());
            }
            self.context.catalog = locked_catalog(self.transaction, &targets).await?;
            (self.published, locked) = (self.context.catalog.stamp(), targets);
        }
    }

    /// The ids of the existing objects that a statement names as its targets.
    fn targets(&self, change: &Change) -> Vec<u32> {
        let catalog = &self.context.catalog;
        let relation = |name: &TableName| Some(catalog.relation_address(self.find(name).ok()?.1)?.object);
        let schema = |name: &String| self.own_schema(name).ok().map(|schema| schema.id);
        let own_type = |name: &TypeName| self.own_type(name).ok().map(|found| found.shape.id);
        let routine = |name: &RoutineName| self.own_routine(name).ok().map(|found| found.id);
        match change {
            Change::Routine(RoutineStatement::Alter(name, _)) | Change::Comment(CommentTarget::Routine(name), _) => {
                Vec::from_iter(routine(name))
            }
            Change::Routine(RoutineStatement::Drop { names, .. })
            | Change::Grant(Grant { on: Objects::Routines(names), .. }) => names.iter().filter_map(routine).collect(),
            Change::CreateTable(create) => {
                create.partition_of.iter().map(|it| &it.parent).chain(&create.inherits).filter_map(relation).collect()
            }
            Change::AlterTable { name, operations, .. } => {
                let partition = match &operations[..] {
                    [AlterOperation::Partition(PartitionAction::Attach(it, _) | PartitionAction::Detach(it))] => {
                        Some(it)
                    }
                    [AlterOperation::Inherit(it) | AlterOperation::NoInherit(it)] => Some(it),
                    _ => None,
                };
                [name].into_iter().chain(partition).filter_map(relation).collect()
            }
            Change::CreateIndex { table: name, .. }
            | Change::AlterSequence { name, .. }
            | Change::Rename { name, .. }
            | Change::SetSchema { name, .. }
            | Change::Owner(Owned::Relation { name, .. }, _)
            | Change::Comment(
                CommentTarget::Relation(_, name)
                | CommentTarget::Column(name, _)
                | CommentTarget::Constraint(name, _)
                | CommentTarget::Trigger(name, _)
                | CommentTarget::Policy(name, _),
                _,
            )
            | Change::Policy { table: name, .. }
            | Change::Trigger { table: name, .. }
            | Change::Refresh { name, .. }
            | Change::Reindex(name) => Vec::from_iter(relation(name)),
            Change::Drop { names, .. } | Change::Grant(Grant { on: Objects::Relations(names), .. }) => {
                names.iter().filter_map(relation).collect()
            }
            Change::CreateView(create) => Vec::from_iter(self.replaced_view(create).map(|view| view.id)),
            Change::RenameSchema { name, .. } => Vec::from_iter(schema(name)),
            Change::DropSchemas { names, .. } => names.iter().filter_map(schema).collect(),
            Change::Type(TypeStatement::Alter(name, _)) | Change::Comment(CommentTarget::Type(name), _) => {
                Vec::from_iter(own_type(name))
            }
            Change::Type(TypeStatement::Drop { names, .. })
            | Change::Grant(Grant { on: Objects::Types(names), .. }) => names.iter().filter_map(own_type).collect(),
            // The others create objects, or check privileges only as they go.
            _ => Vec::new(),
        }
    }
}
