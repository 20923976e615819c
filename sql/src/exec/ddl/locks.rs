//! Locks the objects that a DDL statement names, before it reads their definitions.
//!
//! The statement therefore waits for earlier DDL on these objects and sees its result. This holds even if the old
//! definitions would make the statement fail or do nothing. Any other object is locked when the statement publishes its
//! change to that object.

use super::Editor;
use crate::error::Error;
use crate::exec::table_locks::wait_for_exclusive_lock;
use crate::parse::ddl::{
    AlterOperation, CastStatement, Change, CollationStatement, CommentTarget, PartitionAction, PublicationStatement,
    RoutineName, RoutineStatement, Rule, TextSearchStatement, TriggerAction, TypeAction, TypeName, TypeStatement,
};
use crate::parse::privileges::{Grant, Objects, OwnerTarget};
use crate::parse::{Ddl, TableName};
use crate::storage::{Declarations, ExcludedReaders, locked_catalog};

/// Whether a statement takes PostgreSQL's ACCESS EXCLUSIVE lock on every table that it changes. Besides its targets, a
/// drop changes the tables of dependent objects, and the parents of foreign keys and partitions.
fn excludes_all_readers(ddl: &Ddl) -> bool {
    let may_drop = |operation: &AlterOperation| {
        matches!(
            operation,
            AlterOperation::DropColumn { .. } | AlterOperation::DropConstraint { .. } | AlterOperation::AlterType(_)
        )
    };
    match &ddl.change {
        Change::AlterTable { operations, .. } => operations.iter().any(may_drop),
        Change::Drop { .. } => !ddl.concurrently,
        Change::DropSchemas { .. }
        | Change::DropOwned { .. }
        | Change::Type(TypeStatement::Drop { .. } | TypeStatement::DropExtensions { .. })
        | Change::Type(TypeStatement::Alter(_, TypeAction::Attributes(_, true)))
        | Change::Routine(RoutineStatement::Drop { .. }) => true,
        _ => false,
    }
}

/// Whether a statement takes PostgreSQL's ACCESS EXCLUSIVE lock on its targets. Such a statement must block readers
/// from the start, even if it changes no query's result. Otherwise a transaction could read the table and then wait to
/// write it, while later DDL in this statement's block waits for that reader: a deadlock.
fn excludes_readers(ddl: &Ddl, single_statement: bool) -> bool {
    let concerns_readers = |operation: &AlterOperation| match operation {
        AlterOperation::AddConstraint(constraint) => !matches!(constraint.rule, Rule::ForeignKey(_)),
        AlterOperation::Partition(PartitionAction::Detach(_, concurrently)) => !(*concurrently && single_statement),
        AlterOperation::Partition(PartitionAction::Attach(..)) | AlterOperation::Inherit(_) => true,
        AlterOperation::Partition(_)
        | AlterOperation::ValidateConstraint(_)
        | AlterOperation::SetTriggerState(..)
        | AlterOperation::Distribute(_)
        | AlterOperation::DistributeIndex(_) => false,
        _ => true,
    };
    match &ddl.change {
        Change::AlterTable { operations, .. } => operations.iter().any(concerns_readers),
        Change::CreateTable(create) => create.partition_of.is_some(),
        Change::Refresh { with_data, .. } => !with_data,
        Change::Trigger { action, .. } => !matches!(action, TriggerAction::Create(_)),
        Change::Truncate { .. }
        | Change::Rename { .. }
        | Change::SetSchema { .. }
        | Change::Policy { .. }
        | Change::CreateView(_) => true,
        _ => false,
    }
}

impl Editor<'_> {
    /// Checks the user's privileges, and locks the statement's targets.
    pub(super) async fn lock_targets(&mut self, ddl: &Ddl) -> Result<(), Error> {
        let (change, mut locked) = (&ddl.change, Vec::new());
        // After a wait, a name may refer to a different object, so resolve the names again.
        loop {
            self.authorize(change)?;
            // Before the catalog's locks, which the holder of a table lock may need for its own DDL.
            self.wait_for_locked_parents(change).await?;
            let targets = self.targets(change);
            if targets == locked || targets.is_empty() {
                let affected = self.affected_tables(change, targets);
                let readers = self.excluded_readers(ddl, &affected);
                self.transaction
                    .statement()
                    .declare(Declarations { excluded_readers: Some(readers), ..Default::default() });
                let keeps_moves = matches!(change, Change::Grant(_) | Change::Comment(..));
                return if keeps_moves { Ok(()) } else { self.cancel_moves(&affected) };
            }
            self.context.catalog = locked_catalog(self.transaction, &targets).await?;
            (self.published_stamp, locked) = (self.context.catalog.stamp(), targets);
        }
    }

    /// A new partition or child table is no conflict for the parent's writers. But it adds rows to the parent, so it
    /// must wait for LOCK TABLE.
    async fn wait_for_locked_parents(&mut self, change: &Change) -> Result<(), Error> {
        let parents = match change {
            Change::CreateTable(create) if create.if_not_exists && self.is_name_taken(&create.name) => Vec::new(),
            Change::CreateTable(create) => {
                create.partition_of.iter().map(|it| &it.parent).chain(&create.inherits).collect()
            }
            Change::AlterTable { name, operations, .. } => match &operations[..] {
                [AlterOperation::Partition(PartitionAction::Attach(..))] => vec![name],
                [AlterOperation::Inherit(parent)] => vec![parent],
                _ => Vec::new(),
            },
            _ => Vec::new(),
        };
        let parents = Vec::from_iter(parents.into_iter().filter_map(|name| self.find_table(name).ok()));
        for id in parents {
            let parent = self.table(id);
            if !parent.is_temporary() && self.rights.owns(&parent.acl) {
                wait_for_exclusive_lock(&parent, self.transaction).await?;
            }
        }
        Ok(())
    }

    /// Whether a relation of this name exists in the schema in which it would be created.
    fn is_name_taken(&self, name: &TableName) -> bool {
        let schema = self.creation_schema(name.schema.as_deref());
        schema.is_ok_and(|schema| self.context.catalog.relation(schema.id, &name.name).is_some())
    }

    fn excluded_readers(&self, ddl: &Ddl, affected: &[u32]) -> ExcludedReaders {
        if excludes_all_readers(ddl) {
            return ExcludedReaders::OfAll;
        }
        if !excludes_readers(ddl, self.single_statement) {
            return ExcludedReaders::None;
        }
        // Gaining a partition or child table does not block the parent's readers.
        let parent = match &ddl.change {
            Change::AlterTable { name, operations, .. } => match &operations[..] {
                [AlterOperation::Partition(PartitionAction::Attach(..))] => self.find_table(name).ok(),
                [AlterOperation::Inherit(parent)] => self.find_table(parent).ok(),
                _ => None,
            },
            _ => None,
        };
        ExcludedReaders::Of(affected.iter().copied().filter(|id| Some(*id) != parent).collect())
    }

    /// The statement's `targets` and the tables that it truncates, with all their partitions and child tables.
    fn affected_tables(&self, change: &Change, mut targets: Vec<u32>) -> Vec<u32> {
        let catalog = &self.context.catalog;
        if let Change::Truncate { names, cascade, .. } = change {
            targets.extend(names.iter().filter_map(|name| self.find_table(name).ok()));
            let mut visited = 0;
            while let Some(id) = targets.get(visited).filter(|_| *cascade) {
                let references = catalog.table_by_id(*id).into_iter().flat_map(|table| &table.references);
                let children = Vec::from_iter(references.map(|it| it.child).filter(|it| !targets.contains(it)));
                targets.extend(children);
                visited += 1;
            }
        }
        let tables = targets.iter().filter_map(|id| catalog.table_by_id(*id));
        let below = Vec::from_iter(tables.flat_map(|table| catalog.tables_below(table)).map(|table| table.id));
        [targets, below].concat()
    }

    /// The ids of the existing objects that a statement names as its targets.
    fn targets(&self, change: &Change) -> Vec<u32> {
        let catalog = &self.context.catalog;
        let relation = |name: &TableName| Some(catalog.relation_address(self.find(name).ok()?.1)?.object);
        let schema = |name: &String| self.owned_schema(name).ok().map(|schema| schema.id);
        let owned_type = |name: &TypeName| self.owned_type(name).ok().map(|found| found.shape.id);
        let routine = |name: &RoutineName| self.owned_routine(name).ok().map(|found| found.id);
        let publication = |name: &String| self.owned_publication(name).ok().map(|found| found.id);
        let collation = |name: &TableName| self.owned_collation(name).ok().map(|found| found.id);
        let text_search = |kind, name: &TableName| self.owned_text_search(kind, name).ok().map(|found| found.id);
        match change {
            Change::Cast(CastStatement::Drop { types, .. }) | Change::Comment(CommentTarget::Cast(types), _) => {
                Vec::from_iter(self.owned_cast(types).ok().map(|cast| cast.id))
            }
            Change::TextSearch(TextSearchStatement::Alter(kind, name, _))
            | Change::Comment(CommentTarget::TextSearch(kind, name), _) => Vec::from_iter(text_search(*kind, name)),
            Change::TextSearch(TextSearchStatement::Drop { kind, names, .. }) => {
                names.iter().filter_map(|name| text_search(*kind, name)).collect()
            }
            Change::Collation(CollationStatement::Alter(name, _))
            | Change::Comment(CommentTarget::Collation(name), _) => Vec::from_iter(collation(name)),
            Change::Collation(CollationStatement::Drop { names, .. }) => names.iter().filter_map(collation).collect(),
            Change::Publication(PublicationStatement::Alter(name, _))
            | Change::Comment(CommentTarget::Publication(name), _) => Vec::from_iter(publication(name)),
            Change::Publication(PublicationStatement::Drop { names, .. }) => {
                names.iter().filter_map(publication).collect()
            }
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
                    [AlterOperation::Partition(PartitionAction::Attach(it, _) | PartitionAction::Detach(it, _))] => {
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
            | Change::Owner(OwnerTarget::Relation { name, .. }, _)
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
            | Change::Reindex { name, .. } => Vec::from_iter(relation(name)),
            Change::Drop { names, .. } | Change::Grant(Grant { on: Objects::Relations(names), .. }) => {
                names.iter().filter_map(relation).collect()
            }
            Change::Comment(CommentTarget::LargeObject(oid), _) => {
                Vec::from_iter(catalog.large_object_address(*oid).map(|address| address.object))
            }
            Change::CreateView(create) => Vec::from_iter(self.replaced_view(create).map(|view| view.id)),
            Change::RenameSchema { name, .. } => Vec::from_iter(schema(name)),
            Change::DropSchemas { names, .. } => names.iter().filter_map(schema).collect(),
            Change::Type(TypeStatement::Alter(name, TypeAction::Attributes(_, true))) => {
                let is_owned = |id: &u32| self.rights.owns(&self.table(*id).acl);
                let tables = owned_type(name).into_iter().flat_map(|id| self.typed_tables(id)).filter(is_owned);
                owned_type(name).into_iter().chain(tables).collect()
            }
            Change::Type(TypeStatement::Alter(name, _))
            | Change::Comment(CommentTarget::Type(name) | CommentTarget::DomainConstraint(name, _), _) => {
                Vec::from_iter(owned_type(name))
            }
            Change::Type(TypeStatement::Drop { names, .. })
            | Change::Grant(Grant { on: Objects::Types(names), .. }) => names.iter().filter_map(owned_type).collect(),
            // The other statements create objects, or check privileges only when they reach each object.
            _ => Vec::new(),
        }
    }
}
