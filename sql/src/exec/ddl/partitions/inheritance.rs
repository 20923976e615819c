//! Passes the indexes, checks, foreign keys and row triggers of a partitioned table on to its partitions.
//!
//! These objects are called *parts*. Each partition has its own copy of every part, linked to the parent's. After every
//! DDL statement, each changed table's parts are compared with those it had before the statement, so no statement needs
//! its own code for partitions.

use std::collections::BTreeSet;

use quorate_levels::{Feature, FeatureLevel};

use super::columns::require_same_columns;
use super::{invalid_table, wrong_type};
use crate::catalog::{
    Address, Catalog, Check, ForeignKey, Index, IndexKey, Part, Reference, Role, Table, Trigger, oids,
};
use crate::error::{Error, SqlState};
use crate::exec::ddl::Editor;
use crate::parse::Ddl;
use crate::parse::ddl::{
    Action, AlterOperation, Change, ConstraintDefinition, Indexed, PartitionAction, Rule, TriggerEvent,
};
use crate::parse::privileges::{ObjectKind, Privileges};

#[derive(Clone, Copy, Default)]
pub(super) struct Propagation {
    only: bool,
    cascade: bool,
    /// The statement names the table, rather than changing it through another object.
    is_direct: bool,
}

impl Propagation {
    fn of(change: &Change) -> Propagation {
        match change {
            Change::CreateIndex { only, .. } => Propagation { only: *only, ..Propagation::default() },
            Change::Drop { cascade, .. } => Propagation { cascade: *cascade, ..Propagation::default() },
            Change::Trigger { .. } => Propagation { is_direct: true, ..Propagation::default() },
            Change::AlterTable { operations, .. } => Propagation {
                is_direct: true,
                only: matches!(operations[..], [AlterOperation::Partition(PartitionAction::Only), ..]),
                cascade: operations.iter().any(|it| matches!(it, AlterOperation::DropConstraint { cascade: true, .. })),
            },
            _ => Propagation::default(),
        }
    }
}

#[derive(Clone, PartialEq)]
enum Inheritable {
    Index(Index),
    Check(Check),
    ForeignKey(ForeignKey),
    Trigger(Trigger),
}

impl Inheritable {
    fn all_of(table: &Table) -> Vec<Inheritable> {
        let indexes = table.visible_indexes().map(|index| Inheritable::Index(index.into_owned()));
        indexes
            .chain(table.checks.iter().cloned().map(Inheritable::Check))
            .chain(table.foreign_keys.iter().cloned().map(Inheritable::ForeignKey))
            .chain(table.triggers.iter().filter(|it| it.for_each_row).cloned().map(Inheritable::Trigger))
            .collect()
    }

    fn find(table: &Table, id: u32) -> Option<Inheritable> {
        Inheritable::all_of(table).into_iter().find(|part| part.id() == id)
    }

    fn id(&self) -> u32 {
        match self {
            Inheritable::Index(index) => index.id,
            Inheritable::Check(check) => check.id,
            Inheritable::ForeignKey(key) => key.id,
            Inheritable::Trigger(trigger) => trigger.id,
        }
    }

    fn name(&self) -> &str {
        match self {
            Inheritable::Index(index) => &index.name,
            Inheritable::Check(check) => &check.name,
            Inheritable::ForeignKey(key) => &key.name,
            Inheritable::Trigger(trigger) => &trigger.name,
        }
    }
}

/// Copies an index of `parent`, and maps its column ids to those of `child`.
fn index_for(parent: &Table, child: &Table, index: &Index) -> Result<Index, Error> {
    let mut copy = Index { include: child.column_ids_of(parent, &index.include)?, statistics: None, ..index.clone() };
    for key in &mut copy.keys {
        if let Indexed::Column(id) = &mut key.indexed {
            *id = child.column_ids_of(parent, &[*id])?[0];
        }
    }
    Ok(copy)
}

fn foreign_key_for(parent: &Table, child: &Table, key: &ForeignKey) -> Result<ForeignKey, Error> {
    let (columns, set_on_delete) =
        (child.column_ids_of(parent, &key.columns)?, child.column_ids_of(parent, &key.set_on_delete)?);
    Ok(ForeignKey { columns, set_on_delete, ..key.clone() })
}

fn key_names<'t>(table: &'t Table, index: &Index) -> Vec<&'t str> {
    index.keys.iter().filter_map(IndexKey::column).map(|id| table.column_by_id(id).name.as_str()).collect()
}

fn check_partitioned_parts(table: &Table, level: FeatureLevel) -> Result<(), Error> {
    let Some(partitioning) = &table.partitioning else { return Ok(()) };
    let unsupported = |message: &str| Error::new(SqlState::FEATURE_NOT_SUPPORTED, message);
    for index in table.visible_indexes().filter(|index| index.unique || index.role != Role::Plain) {
        if !index.unique {
            return Err(unsupported("exclusion constraints are not supported on partitioned tables"));
        }
        let kind = if index.role == Role::Primary { "PRIMARY KEY" } else { "UNIQUE" };
        for key in &partitioning.keys {
            let Indexed::Column(id) = key.source else {
                return Err(unsupported(&format!("unsupported {kind} constraint with partition key definition"))
                    .with_detail(format!(
                        "{kind} constraints cannot be used when partition keys include expressions."
                    )));
            };
            if index.key_position(id).is_none() {
                return Err(unsupported(
                    "unique constraint on partitioned table must include all partitioning columns",
                )
                .with_detail(format!(
                    "{kind} constraint on table \"{}\" lacks column \"{}\" which is part of the partition key.",
                    table.name,
                    table.column_by_id(id).name
                )));
            }
        }
    }
    if table.triggers.iter().any(|it| it.for_each_row && (it.old_table.is_some() || it.new_table.is_some())) {
        return Err(unsupported(&format!("\"{}\" is a partitioned table", table.name))
            .with_detail("ROW triggers with transition tables are not supported on partitioned tables."));
    }
    let has_action = |action| !matches!(action, Action::NoAction | Action::Restrict);
    let captures_changes =
        |it: &Trigger| (it.old_table.is_some() || it.new_table.is_some()) && it.events != [TriggerEvent::Insert];
    if level < Feature::CascadeTransitionTables.level()
        && table.triggers.iter().any(captures_changes)
        && table.foreign_keys.iter().any(|it| has_action(it.on_update) || has_action(it.on_delete))
    {
        let feature = "a foreign key action together with UPDATE or DELETE transition tables on a partitioned table";
        return Err(Error::unsupported(
            feature,
            "Finalize the upgrade (quorate-admin gridUpgrade), or use a row trigger.",
        ));
    }
    if table.foreign_keys.iter().any(|key| !key.valid && !key.is_unenforced) {
        return Err(wrong_type(format!("cannot add NOT VALID foreign key on partitioned table \"{}\"", table.name))
            .with_detail("This feature is not yet supported on partitioned tables."));
    }
    Ok(())
}

impl Editor<'_> {
    /// Propagates the changes of a statement since `before` through the partition trees, or refuses them.
    pub(in crate::exec::ddl) async fn maintain_partitions(&mut self, ddl: &Ddl, before: &Catalog) -> Result<(), Error> {
        let changed = BTreeSet::from_iter(self.catalog().changed_since(before));
        for old in changed.iter().filter_map(|id| before.table_by_id(*id)) {
            let catalog = self.catalog();
            if let (None, Some(parent)) = (catalog.table_by_id(old.id), catalog.parent_of(old)) {
                self.drop_references_to(parent.id, old, ddl)?;
                self.remove_partition(parent.id, old.id)?;
            }
        }
        let catalog = self.catalog();
        let tables = Vec::from_iter(changed.iter().filter_map(|id| catalog.table_by_id(*id)));
        for table in tables.iter().filter(|table| table.is_partitioned()) {
            if ddl.concurrently {
                let verb = if matches!(ddl.change, Change::Drop { .. }) { "drop" } else { "create" };
                let message = format!("cannot {verb} index on partitioned table \"{}\" concurrently", table.name);
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            self.single_statement = false;
            self.propagate_to_partitions(
                before.table_by_id(table.id).map(|old| &**old),
                table.id,
                Propagation::of(&ddl.change),
            )
            .await?;
        }
        for table in tables {
            if let Some(parent) = catalog.parent_of(table) {
                self.check_inherited(before, &self.table(parent.id), &self.table(table.id))?;
            }
        }
        let catalog = self.catalog();
        let changed = BTreeSet::from_iter(catalog.changed_since(before));
        let is_referenced = |table: &Table| table.is_partitioned() && !table.references.is_empty();
        for table in changed
            .iter()
            .filter_map(|id| catalog.table_by_id(*id))
            .filter(|it| is_referenced(it) || before.table_by_id(it.id).is_some_and(|old| is_referenced(old)))
        {
            Box::pin(self.propagate_references(table.id)).await?;
        }
        Ok(())
    }

    async fn propagate_to_partitions(&mut self, old: Option<&Table>, id: u32, opts: Propagation) -> Result<(), Error> {
        let table = self.table(id);
        check_partitioned_parts(&table, self.context.database.feature_level())?;
        if old.is_some_and(|old| {
            (&old.columns, &old.disabled_foreign_keys) == (&table.columns, &table.disabled_foreign_keys)
                && Inheritable::all_of(old) == Inheritable::all_of(&table)
        }) {
            return Ok(());
        }
        for partition in table.partitions() {
            Box::pin(self.inherit(old, &table, partition.table, opts)).await?;
            require_same_columns(&table, &self.table(partition.table))?;
        }
        Ok(())
    }

    /// Applies to one partition the changes of `parent` since `old`. Without `old`, all the parent's parts count as
    /// new.
    pub(super) async fn inherit(
        &mut self,
        old: Option<&Table>,
        parent: &Table,
        id: u32,
        opts: Propagation,
    ) -> Result<(), Error> {
        let (before, parts) = (self.table(id), Inheritable::all_of(parent));
        // A primary key keeps its id when it is dropped and added again, so compare the key columns too.
        let earlier = |part: &Inheritable| match (Inheritable::find(old?, part.id())?, part) {
            (Inheritable::Index(was), Inheritable::Index(new_index))
                if !was.keys.iter().map(IndexKey::column).eq(new_index.keys.iter().map(IndexKey::column)) =>
            {
                None
            }
            (was, _) => Some(was),
        };
        for (own, source) in before.parent.iter().flat_map(|link| link.inherited.clone()) {
            let stays = match (parts.iter().find(|part| part.id() == source), Inheritable::find(&before, own)) {
                (Some(Inheritable::Index(new_index)), Some(Inheritable::Index(copy))) => {
                    key_names(parent, new_index) == key_names(&before, &copy)
                }
                (Some(part), None) => earlier(part).is_some(),
                (part, _) => part.is_some(),
            };
            if !stays {
                if opts.is_direct {
                    self.rights.require_owner(&before.acl, "table", &before.name)?;
                }
                self.drop_inherited(id, own, opts).await?;
            }
        }
        for part in &parts {
            match (self.table(id).inherited_part_of(part.id()), earlier(part)) {
                (Some(own), Some(was)) if was != *part => {
                    if opts.is_direct && !matches!(part, Inheritable::Index(_)) {
                        self.require_right_to_change(&before, part)?;
                    }
                    self.update_inherited(parent, id, own, [&was, part], opts).await?
                }
                (None, None) => self.add_inherited(parent, id, part, opts).await?,
                _ => {}
            }
        }
        if !opts.only && old.is_some_and(|old| old.disabled_foreign_keys != parent.disabled_foreign_keys) {
            let mut child = self.table(id);
            child.disabled_foreign_keys.retain(|key| before.inherited_from(*key).is_none());
            child
                .disabled_foreign_keys
                .extend(parent.disabled_foreign_keys.iter().filter_map(|it| before.inherited_part_of(*it)));
            self.save(child)?;
        }
        self.propagate_to_partitions(Some(&before), id, opts).await
    }

    /// Checks that the user may change this part of a partition, which may have a different owner than its parent.
    fn require_right_to_change(&self, child: &Table, part: &Inheritable) -> Result<(), Error> {
        match part {
            Inheritable::Trigger(_) => {
                self.rights.require(&child.acl, Privileges::TRIGGER, ObjectKind::Table, &child.name)
            }
            _ => self.rights.require_owner(&child.acl, "table", &child.name),
        }
    }

    pub(super) fn link_part(&mut self, table: u32, own: u32, source: u32) -> Result<(), Error> {
        self.edit(table, |table| table.parent.iter_mut().for_each(|link| link.inherited.push((own, source))))
    }

    async fn drop_inherited(&mut self, id: u32, own: u32, opts: Propagation) -> Result<(), Error> {
        self.edit(id, |table| {
            table.parent.iter_mut().for_each(|link| link.inherited.retain(|(known, _)| *known != own))
        })?;
        match Inheritable::find(&self.table(id), own) {
            None => Ok(()),
            Some(Inheritable::Trigger(_)) => self.edit(id, |table| table.triggers.retain(|trigger| trigger.id != own)),
            Some(Inheritable::Index(index)) if !index.is_constraint() => {
                let dropped = self.describe(Address { object: id, part: Part::Index(own) });
                self.drop_index(id, own, &dropped, opts.cascade)
            }
            Some(constraint) => self.drop_constraint(id, constraint.name(), false, opts.cascade).await,
        }
    }

    async fn update_inherited(
        &mut self,
        parent: &Table,
        id: u32,
        own: u32,
        versions: [&Inheritable; 2],
        opts: Propagation,
    ) -> Result<(), Error> {
        match (versions, Inheritable::find(&self.table(id), own)) {
            ([_, Inheritable::Check(check)], Some(Inheritable::Check(copy))) => {
                if copy.name != check.name {
                    self.rename_constraint(id, &copy.name, &check.name)?;
                }
                if check.valid { self.validate_constraint(id, &check.name).await } else { Ok(()) }
            }
            ([_, Inheritable::ForeignKey(key)], Some(copy)) => {
                Box::pin(self.alter_foreign_key(id, copy.name(), Some(key.timing), Some(!key.is_unenforced))).await
            }
            ([Inheritable::Trigger(was), Inheritable::Trigger(trigger)], Some(Inheritable::Trigger(copy))) => {
                let state = if opts.only || was.state == trigger.state { copy.state } else { trigger.state };
                self.copy_trigger(parent, id, own, &Trigger { state, ..trigger.clone() })
            }
            _ => Ok(()),
        }
    }

    /// Links `part` of the parent to an equal part of the partition, which is created if there is none.
    async fn add_inherited(
        &mut self,
        parent: &Table,
        id: u32,
        part: &Inheritable,
        opts: Propagation,
    ) -> Result<(), Error> {
        let child = self.table(id);
        if !opts.only {
            self.require_right_to_change(&child, part)?;
        }
        let own = match part {
            Inheritable::Index(_) if opts.only => return Ok(()),
            Inheritable::Check(_) if opts.only => {
                return Err(invalid_table("constraint must be added to child tables too"));
            }
            Inheritable::ForeignKey(_) if opts.only => {
                return Err(wrong_type(format!(
                    "cannot use ONLY for foreign key on partitioned table \"{}\"",
                    parent.name
                )));
            }
            Inheritable::Index(index) => Box::pin(self.inherit_index(parent, child, index)).await?,
            Inheritable::Check(check) => Box::pin(self.inherit_check(&child, check)).await?,
            Inheritable::ForeignKey(key) => Box::pin(self.inherit_foreign_key(parent, &child, key)).await?,
            Inheritable::Trigger(trigger) => {
                let own = self.transaction.catalog().new_storage_id().await?;
                self.copy_trigger(parent, id, own, trigger).map(|()| own)?
            }
        };
        self.link_part(id, own, part.id())
    }

    /// Whether a partition's index can be attached to an index of its parent.
    pub(super) fn is_same_index(
        &self,
        (parent, source): (&Table, &Index),
        (child, own): (&Table, &Index),
    ) -> Result<bool, Error> {
        let same_predicate = match (&source.predicate, &own.predicate) {
            (Some(first), Some(second)) => self.context.binder().is_same_condition(child, [first, second]),
            (first, second) => first == second,
        };
        let Index { id, storage_id, name, role, global, predicate, statistics, semantics, .. } = own.clone();
        let expected = Index {
            id,
            storage_id,
            name,
            role,
            global,
            predicate,
            statistics,
            semantics,
            has_interval_keys: own.has_interval_keys,
            ..index_for(parent, child, source)?
        };
        Ok(same_predicate && expected == *own && (!source.is_constraint() || source.role == own.role))
    }

    async fn inherit_index(&mut self, parent: &Table, mut child: Table, index: &Index) -> Result<u32, Error> {
        for own in child.visible_indexes().filter(|own| child.inherited_from(own.id).is_none()) {
            if self.is_same_index((parent, index), (&child, &own))? {
                return Ok(own.id);
            }
        }
        if index.role == Role::Primary {
            let names = key_names(parent, index).into_iter().map(|name| (name.to_owned(), None)).collect();
            child.set_primary_key(self.choose_name(&child, &[], "pkey"), &names)?;
            if !index.is_row_index() {
                self.collate_primary_key(&mut child).await?;
            }
            let id =
                child.indexes.iter().find(|own| own.role == Role::Primary).map_or(oids::index(child.id), |own| own.id);
            return self.rewrite(child, &[]).await.map(|()| id);
        }
        let id = self.transaction.catalog().new_storage_id().await?;
        let columns: Vec<String> = index.attributes(parent).into_iter().map(|(name, _)| name).collect();
        let name = self.choose_name(&child, &columns, if index.role == Role::Unique { "key" } else { "idx" });
        let mut copy = self.with_current_keys(Index { id, name, ..index_for(parent, &child, index)? });
        copy.renew_storage(id, self.semantics);
        self.add_index(child, copy).await.map(|()| id)
    }

    pub(in crate::exec::ddl) fn matching_check(&self, child: &Table, check: &Check) -> Option<u32> {
        let is_as_strict = |own: &Check| (own.valid || !check.valid) && (check.is_unenforced || !own.is_unenforced);
        let own = child.checks.iter().find(|own| own.name == check.name && is_as_strict(own))?;
        self.context.binder().is_same_condition(child, [&own.expression, &check.expression]).then_some(own.id)
    }

    /// Fails with 42804 unless `child` has all inheritable checks of `parent`.
    pub(in crate::exec::ddl) fn require_parent_checks(&self, parent: &Table, child: &Table) -> Result<(), Error> {
        let Some(check) = parent.inheritable_checks().find(|check| self.matching_check(child, check).is_none()) else {
            return Ok(());
        };
        let message = match child.constraint(&check.name) {
            None => format!("child table is missing constraint \"{}\"", check.name),
            Some(_) => format!(
                "child table \"{}\" has different definition for check constraint \"{}\"",
                child.name, check.name
            ),
        };
        Err(Error::new(SqlState::DATATYPE_MISMATCH, message))
    }

    pub(in crate::exec::ddl) async fn inherit_check(&mut self, child: &Table, check: &Check) -> Result<u32, Error> {
        if let Some(own) = self.matching_check(child, check) {
            return Ok(own);
        }
        let (name, rule) =
            (Some(check.name.clone()), Rule::Check(self.context.binder().with_visible_names(&check.expression)));
        let (valid, is_unenforced) = (check.valid, check.is_unenforced);
        let definition = ConstraintDefinition { valid, is_unenforced, ..ConstraintDefinition::plain(name, rule) };
        self.add_constraint(child.id, &definition).await?;
        Ok(self.table(child.id).find_constraint(&check.name)?.id())
    }

    async fn inherit_foreign_key(&mut self, parent: &Table, child: &Table, key: &ForeignKey) -> Result<u32, Error> {
        let mut copy = foreign_key_for(parent, child, key)?;
        let is_same = |own: &&ForeignKey| {
            child.inherited_from(own.id).is_none()
                && **own == ForeignKey { id: own.id, name: own.name.clone(), ..copy.clone() }
        };
        if let Some(own) = child.foreign_keys.iter().find(is_same) {
            return Ok(own.id);
        }
        if child.constraint(&key.name).is_some() {
            let columns = Vec::from_iter(copy.columns.iter().map(|id| child.column_by_id(*id).name.clone()));
            copy.name = self.choose_name(child, &columns, "fkey");
        }
        let id = self.transaction.catalog().new_storage_id().await?;
        let (referenced, is_unenforced) = (key.referenced.clone(), key.is_unenforced);
        let reference = Reference { child: child.id, foreign_key: id, referenced, is_unenforced };
        self.edit(key.parent, |referenced| referenced.references.push(reference))?;
        self.edit(child.id, |child| child.foreign_keys.push(ForeignKey { id, ..copy }))?;
        self.check_foreign_key(child.id, id).await.map(|()| id)
    }

    /// Creates or replaces the partition's copy of a trigger, which has the id `own`.
    fn copy_trigger(&mut self, parent: &Table, id: u32, own: u32, trigger: &Trigger) -> Result<(), Error> {
        let mut child = self.table(id);
        child.triggers.retain(|known| known.id != own);
        if child.find_trigger(&trigger.name).is_ok() {
            let message = format!("trigger \"{}\" for relation \"{}\" already exists", trigger.name, child.name);
            return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
        }
        child.triggers.push(Trigger {
            id: own,
            columns: child.column_ids_of(parent, &trigger.columns)?,
            ..trigger.clone()
        });
        child.triggers.sort_by(|a, b| a.name.cmp(&b.name));
        let mut uses = Vec::new();
        for (_, used) in parent.uses.iter().filter(|(part, _)| *part == Part::Trigger(trigger.id)) {
            uses.push(match used.part {
                Part::Column(column) if used.object == parent.id => {
                    Address { object: id, part: Part::Column(child.column_ids_of(parent, &[column])?[0]) }
                }
                _ => *used,
            });
        }
        child.set_uses(Part::Trigger(own), uses);
        self.save(child)
    }

    /// Refuses a statement that has dropped or replaced an inherited part in the partition alone.
    fn check_inherited(&self, before: &Catalog, parent: &Table, child: &Table) -> Result<(), Error> {
        for (own, source) in child.parent.iter().flat_map(|link| &link.inherited) {
            let Some(source) = Inheritable::find(parent, *source) else { continue };
            let verb = match (&source, Inheritable::find(child, *own)) {
                (Inheritable::Index(original), Some(Inheritable::Index(copy)))
                    if key_names(parent, original) != key_names(child, &copy) =>
                {
                    "drop"
                }
                (Inheritable::Check(_) | Inheritable::Trigger(_), Some(copy)) if copy.name() != source.name() => {
                    "rename"
                }
                (_, Some(_)) => continue,
                (_, None) => "drop",
            };
            let old = before.table_by_id(child.id).and_then(|old| Inheritable::find(old, *own));
            let (name, table) = (old.as_ref().unwrap_or(&source).name(), &child.name);
            let (dropped, owner) = match &source {
                Inheritable::Index(index) if !index.is_constraint() => {
                    (format!("index {name}"), format!("index {}", index.name))
                }
                Inheritable::Trigger(_) if verb == "drop" => {
                    (format!("trigger {name} on table {table}"), format!("trigger {name} on table {}", parent.name))
                }
                Inheritable::Trigger(_) => {
                    let message = format!("cannot rename trigger \"{name}\" on table \"{table}\"");
                    return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(format!(
                        "Rename the trigger on the partitioned table \"{}\" instead.",
                        parent.name
                    )));
                }
                _ => {
                    return Err(invalid_table(format!(
                        "cannot {verb} inherited constraint \"{name}\" of relation \"{table}\""
                    )));
                }
            };
            return Err(crate::exec::ddl::drop::required_by_error(&dropped, &owner));
        }
        require_same_columns(parent, child)
    }
}
