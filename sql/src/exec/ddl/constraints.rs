//! Adds constraints, and validates the existing rows against them.

use std::sync::Arc;

use quorate_levels::Feature;

use super::Editor;
use super::names::require_unused_constraint_name;
use crate::bind::name_scope::Clause;
use crate::catalog::{Check, Constraint, ForeignKey, Index, IndexKey, Reference, Role, Table};
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::dml::integrity::{missing_parent_error, needs_parent, without_parent};
use crate::exec::maintenance::old_rows::violated_by_some_row;
use crate::exec::query::evaluate::StoredEvaluator;
use crate::exec::query::source::TableRows;
use crate::parse::TableName;
use crate::parse::ddl::{
    Action, AlterOperation, ColumnChange, ConstraintDefinition, ForeignKeyDefinition, IndexDefinition, Indexed, Names,
    ReplicaIdentity, Rule, Timing,
};
use crate::physical::access::Access;
use crate::storage::{Transaction, current_catalog};
use crate::value::Value;

fn column_ids(table: &Table, names: &Names) -> Result<Vec<usize>, Error> {
    let id = |(name, _): &(String, _)| {
        let message = format!("column \"{name}\" referenced in foreign key constraint does not exist");
        table
            .column(name)
            .map(|position| table.columns[position].id)
            .ok_or_else(|| Error::new(SqlState::UNDEFINED_COLUMN, message))
    };
    names.iter().map(id).collect()
}

fn wrong_constraint_kind(what: &str, table: &Table, name: &str) -> Error {
    Error::new(
        SqlState::WRONG_OBJECT_TYPE,
        format!("constraint \"{name}\" of relation \"{}\" is not a {what} constraint", table.name),
    )
}

/// The position of the index that USING INDEX names. Errors: 42704, 42809.
fn adoptable_index(table: &Table, name: &str) -> Result<usize, Error> {
    let is_named = |index: &Index| index.name == name && index.role == Role::Plain && !index.building;
    let Some(position) = table.indexes.iter().position(is_named) else {
        let message =
            format!("table \"{}\" has no valid index \"{name}\" that is not already used by a constraint", table.name);
        return Err(Error::new(SqlState::UNDEFINED_OBJECT, message));
    };
    let index = &table.indexes[position];
    if !index.unique
        || index.predicate.is_some()
        || index.keys.iter().any(|part| part.column().is_none() || part.descending || part.nulls_first)
    {
        return Err(Error::new(
            SqlState::WRONG_OBJECT_TYPE,
            format!("\"{name}\" must be a unique, non-partial index on plain columns with the default sort order"),
        ));
    }
    Ok(position)
}

impl Editor<'_> {
    /// The id of the column whose NOT NULL constraint is called `name`. Such constraints are found by name only if
    /// `quorate.postgres_version` is 18.
    pub(super) fn not_null_column(&self, table: &Table, name: &str) -> Option<usize> {
        let is_eligible = self.context.settings.reports_18() && table.constraint(name).is_none();
        let found = table.not_null_constraints().find(|constraint| is_eligible && constraint.name() == name)?;
        found.columns(table).pop()
    }

    /// Rewrites `operations` so that adding or dropping a NOT NULL constraint runs SET or DROP NOT NULL on its column,
    /// which is propagated to partitions and child tables. `None` if no operation adds or drops such a constraint.
    pub(super) fn not_null_constraints_as_columns(
        &self,
        name: &TableName,
        operations: &[AlterOperation],
    ) -> Option<Vec<AlterOperation>> {
        let table = self.context.catalog.table_by_id(self.find(name).ok()?.1)?;
        let change =
            |column: &str, not_null| AlterOperation::AlterColumn(column.to_owned(), ColumnChange::NotNull(not_null));
        let replacement = |operation: &AlterOperation| match operation {
            AlterOperation::AddConstraint(ConstraintDefinition { rule: Rule::NotNull(column), .. }) => {
                Some(vec![change(column, true), operation.clone()])
            }
            AlterOperation::DropConstraint { name, .. } => {
                Some(vec![change(&table.column_by_id(self.not_null_column(table, name)?).name, false)])
            }
            _ => None,
        };
        let all = operations.iter().flat_map(|it| replacement(it).unwrap_or_else(|| vec![it.clone()]));
        operations.iter().any(|it| replacement(it).is_some()).then(|| all.collect())
    }

    pub(super) async fn add_constraint(&mut self, id: u32, definition: &ConstraintDefinition) -> Result<(), Error> {
        let (mut table, name) = (self.table(id), definition.name.as_deref());
        let is_unenforced = definition.is_unenforced;
        let valid = (definition.valid || self.created == Some(id)) && !is_unenforced;
        if is_unenforced {
            self.require_level(Feature::UnenforcedConstraints.level(), "NOT ENFORCED")?;
        }
        // In PostgreSQL 15 the name of a NOT NULL constraint need not be unique.
        if let Some(name) = name.filter(|_| !matches!(definition.rule, Rule::NotNull(_))) {
            // The name of a constraint's index must be unused in the schema. Primary keys are exempt: they may share a
            // name, as they could before Quorate had other indexes.
            if let Rule::Unique(_) | Rule::Exclude(..) | Rule::TemporalKey { .. } = definition.rule {
                self.is_name_available(&table.schema, name, false)?;
            }
            if self.merge_with_inherited_check(&table, name, definition)? {
                return Ok(());
            }
            require_unused_constraint_name(&table, name)?;
        }
        let named = |editor: &Self, table: &Table, columns: &[String], label| {
            name.map_or_else(|| editor.choose_name(table, columns, label), str::to_owned)
        };
        match &definition.rule {
            Rule::PrimaryKey { columns, include } => {
                include.iter().try_for_each(|(name, _)| table.find_column(name).map(drop))?;
                if !include.is_empty() {
                    self.notice_ignored("INCLUDE for a primary key");
                }
                let name = named(self, &table, &[], "pkey");
                self.add_primary_key(table, name, columns).await
            }
            Rule::PrimaryKeyUsingIndex(index) => Box::pin(self.replace_index_by_key(table, index, name)).await,
            Rule::Exclude(index, operators) => {
                let index = Box::pin(self.exclusion_index(&table, name, index, operators)).await?;
                self.add_index(table, Index { timing: definition.timing, ..index }).await
            }
            Rule::TemporalKey { is_primary, index } => {
                refuse_duplicate_column(index)?;
                Box::pin(self.add_temporal_key(id, definition, index, *is_primary)).await
            }
            Rule::Unique(unique) => {
                refuse_duplicate_column(unique)?;
                let index =
                    Index { timing: definition.timing, ..self.new_index(&table, name, Role::Unique, unique).await? };
                let signature =
                    |index: &Index| (index.keys.clone(), index.include.clone(), index.timing, index.nulls_not_distinct);
                // CREATE TABLE merges duplicate constraints.
                if self.created == Some(id)
                    && name.is_none()
                    && table.visible_indexes().any(|other| signature(&other) == signature(&index))
                {
                    return Ok(());
                }
                self.add_index(table, index).await
            }
            Rule::NotNull(column) => {
                Box::pin(self.alter_column(id, column, &ColumnChange::NotNull(true))).await?;
                let column = table.columns[table.find_column(column)?].id as u32;
                match name.filter(|_| self.allows(Feature::NotNullNames)) {
                    Some(name) => self.edit(id, |table| drop(table.not_null_names.insert(column, name.to_owned()))),
                    None => Ok(()),
                }
            }
            Rule::UniqueUsingIndex(index) => self.adopt_index(table, index, name),
            Rule::Check(text) => {
                let expression = self.context.binder().to_store(&table, Clause::Check, text)?;
                self.context.binder().for_table(&table, Clause::Check).stored_condition(&expression)?;
                let columns =
                    Some(table.columns_in(&expression)).filter(|columns| columns.len() == 1).unwrap_or_default();
                let name = named(self, &table, &columns, "check");
                let check = Check {
                    id: self.transaction.catalog().new_storage_id().await?,
                    name,
                    expression,
                    valid,
                    semantics: self.semantics,
                    is_unenforced,
                };
                table.checks.push(check.clone());
                if definition.is_no_inherit && !table.is_partitioned() && self.allows(Feature::Inheritance) {
                    table.inheritance.private_checks.push(check.id);
                }
                // If a row violates several checks, the error names the one that sorts first.
                table.checks.sort_by(|a, b| a.name.cmp(&b.name));
                self.save(table.clone())?;
                self.check_rows(&table, &Constraint::Check(&check)).await
            }
            Rule::ForeignKey(key) => {
                let columns: Vec<String> = key.columns.iter().map(|(name, _)| name.clone()).collect();
                let name = named(self, &table, &columns, "fkey");
                self.add_foreign_key(&table, name, key, definition, valid).await
            }
        }
    }

    async fn add_primary_key(&mut self, mut table: Table, name: String, columns: &Names) -> Result<(), Error> {
        table.set_primary_key(name, columns)?;
        self.collate_primary_key(&mut table).await?;
        self.apply_hash_marker(&mut table).await?;
        self.rewrite(table, &[]).await
    }

    /// PRIMARY KEY USING INDEX. Rows are stored by their key, so the index is no longer needed.
    async fn replace_index_by_key(&mut self, table: Table, name: &str, constraint: Option<&str>) -> Result<(), Error> {
        let index = &table.indexes[adoptable_index(&table, name)?];
        if self.catalog().links_to(&table)?.iter().any(|link| link.index.id == index.id) {
            let feature = "PRIMARY KEY USING INDEX with an index that a foreign key references";
            return Err(Error::unsupported(feature, "Drop the foreign key, and add it again afterwards."));
        }
        let ids = index.keys.iter().filter_map(IndexKey::column);
        let columns = ids.map(|id| (table.column_by_id(id).name.clone(), None)).collect();
        self.drop_index(table.id, index.id, &format!("index {name}"), false)?;
        let key = constraint.unwrap_or(name).to_owned();
        self.add_primary_key(self.table(table.id), key.clone(), &columns).await?;
        if table.replica_identity == ReplicaIdentity::Index(index.id) {
            self.set_replica_identity(table.id, &ReplicaIdentity::Index(key))?;
        }
        Ok(())
    }

    fn adopt_index(&mut self, mut table: Table, name: &str, constraint: Option<&str>) -> Result<(), Error> {
        let position = adoptable_index(&table, name)?;
        table.indexes[position].role = Role::Unique;
        let id = table.indexes[position].id;
        require_unused_constraint_name(&self.table(table.id), constraint.unwrap_or(name))?;
        self.save(table)?;
        constraint
            .filter(|constraint| *constraint != name)
            .map_or(Ok(()), |constraint| self.rename_index(id, constraint))
    }

    async fn add_foreign_key(
        &mut self,
        child: &Table,
        name: String,
        definition: &ForeignKeyDefinition,
        &ConstraintDefinition { timing, is_unenforced, .. }: &ConstraintDefinition,
        valid: bool,
    ) -> Result<(), Error> {
        let ForeignKeyDefinition { match_full, on_update, on_delete, .. } = *definition;
        let parent = self.table(self.find_table(&definition.parent)?);
        let (columns, set_on_delete) =
            (column_ids(child, &definition.columns)?, column_ids(child, &definition.set_on_delete)?);
        let mut referenced = column_ids(&parent, &definition.referenced)?;
        if referenced.is_empty() {
            referenced = parent.declared_key().iter().map(|column| parent.columns[*column].id).collect();
        }
        self.require_references(&parent, &referenced)?;
        let (index, anchor) = self.referenced_index(&parent, &referenced).await?;
        if columns.len() != referenced.len() {
            return Err(Error::new(
                SqlState::INVALID_FOREIGN_KEY,
                "number of referencing and referenced columns for foreign key disagree",
            ));
        }
        if let Some(other) = set_on_delete.iter().find(|id| !columns.contains(id)) {
            let other = &child.column_by_id(*other).name;
            let message = format!("column \"{other}\" referenced in ON DELETE SET action must be part of foreign key");
            return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
        }
        let sets_columns = on_update == Action::Cascade
            || [on_update, on_delete].iter().any(|action| matches!(action, Action::SetNull | Action::SetDefault));
        if sets_columns && columns.iter().any(|id| child.column_by_id(*id).generation().is_some()) {
            return Err(Error::syntax("invalid action for foreign key constraint containing generated column"));
        }
        let id = self.transaction.catalog().new_storage_id().await?;
        self.edit(parent.id, |parent| {
            parent.references.push(Reference {
                child: child.id,
                foreign_key: id,
                referenced: referenced.clone(),
                is_unenforced,
            })
        })?;
        let key = ForeignKey {
            id,
            name,
            columns,
            parent: parent.id,
            referenced,
            index,
            match_full,
            on_update,
            on_delete,
            set_on_delete,
            timing,
            valid,
            is_unenforced,
        };
        self.edit(child.id, |child| child.foreign_keys.push(key))?;
        // Add the anchor index (see `referenced_index`) only after both tables have been edited, so that both are
        // locked at once. Locking the parent first could block a transaction that is writing the child table and needs
        // the parent next.
        if let Some(anchor) = anchor {
            self.add_index(self.table(parent.id), anchor).await?;
        }
        Box::pin(self.propagate_references(parent.id)).await?;
        self.check_foreign_key(child.id, id).await
    }

    /// The id of the unique index on the referenced columns. The first foreign key that references the key by which the
    /// rows are stored needs a hidden [anchor](Role::Anchor) index. That index is returned too, and the caller must add
    /// it.
    pub(super) async fn referenced_index(
        &mut self,
        parent: &Table,
        columns: &[usize],
    ) -> Result<(u32, Option<Index>), Error> {
        let fits = |index: &Index| {
            let same = index.keys.len() == columns.len()
                && index.keys.iter().all(|part| part.column().is_some_and(|id| columns.contains(&id)));
            same && columns.iter().all(|id| index.key_position(*id).is_some())
                && index.unique
                && index.predicate.is_none()
                && !index.building
        };
        let refusal = |code, what| Err(Error::new(code, format!("{what} for referenced table \"{}\"", parent.name)));
        let found = parent
            .visible_indexes()
            .filter(|index| fits(index))
            .min_by_key(|index| index.timing != Timing::NotDeferrable);
        let row_index = match found {
            None if columns.is_empty() => return refusal(SqlState::UNDEFINED_OBJECT, "there is no primary key"),
            None => return refusal(SqlState::INVALID_FOREIGN_KEY, "there is no unique constraint matching given keys"),
            Some(index) if index.timing != Timing::NotDeferrable => {
                return refusal(
                    SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                    "cannot use a deferrable unique constraint",
                );
            }
            Some(index) if index.is_row_index() => index.into_owned(),
            Some(index) => return Ok((index.id, None)),
        };
        if let Some(anchor) = parent.indexes.iter().find(|index| index.role == Role::Anchor) {
            return Ok((anchor.id, None));
        }
        // The foreign key needs the anchor at once, so it cannot be built online.
        self.single_statement = false;
        let id = self.transaction.catalog().new_storage_id().await?;
        Ok((id, Some(Index { id, storage_id: id, role: Role::Anchor, ..row_index })))
    }

    /// Checks that the column types of a foreign key are compatible, and that the existing rows satisfy it.
    pub(super) async fn check_foreign_key(&mut self, child: u32, id: u32) -> Result<(), Error> {
        let catalog = self.catalog();
        let link = catalog.link(child, id)?;
        for (own, other) in link.key.columns.iter().zip(&link.key.referenced) {
            let (own, other) = (link.child.column_by_id(*own), link.parent.column_by_id(*other));
            let (a, b) = (&own.ty, &other.ty);
            if !(a.same_base(b) || (a.is_integer() && b.is_integer()) || (a.is_string() && b.is_string())) {
                let message = format!("foreign key constraint \"{}\" cannot be implemented", link.key.name);
                let detail = format!(
                    "Key columns \"{}\" and \"{}\" are of incompatible types: {a} and {b}.",
                    own.name, other.name
                );
                return Err(Error::new(SqlState::DATATYPE_MISMATCH, message).with_detail(detail));
            }
        }
        self.check_rows(link.child, &Constraint::Foreign(link.key)).await
    }

    /// Checks the existing rows against a constraint, unless it is NOT VALID.
    pub(super) async fn check_rows(&mut self, table: &Table, constraint: &Constraint<'_>) -> Result<(), Error> {
        if !constraint.is_valid() || self.created == Some(table.id) {
            return Ok(());
        }
        if let Constraint::Foreign(key) = constraint {
            let parent = self.table(key.parent);
            // Take the DDL locks first. Blocking the writers locks the parent table's catalog row, and another
            // transaction that holds a DDL lock needs that row in order to commit. The opposite order could deadlock.
            self.publish().await?;
            self.transaction.table_locks().block_writers(&parent).await?;
            for partition in self.catalog().descendants_of(&parent) {
                self.transaction.table_locks().block_writers(partition).await?;
            }
        }
        let rows = self.rows_with_writers_blocked(table).await?;
        Box::pin(refuse_violations(table, constraint, rows, &self.context, self.transaction)).await
    }

    pub(super) async fn validate_constraint(&mut self, id: u32, name: &str) -> Result<(), Error> {
        let mut table = self.table(id);
        if self.not_null_column(&table, name).is_some() {
            return Ok(());
        }
        match table.find_constraint(name)? {
            Constraint::Key(_) | Constraint::Trigger(_) => {
                return Err(wrong_constraint_kind("foreign key or check", &table, name));
            }
            constraint if constraint.is_valid() => return Ok(()),
            constraint if !constraint.is_enforced() => {
                let message = "cannot validate NOT ENFORCED constraint";
                return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
            _ => {}
        }
        table.checks.iter_mut().for_each(|check| check.valid |= check.name == name);
        table.foreign_keys.iter_mut().for_each(|key| key.valid |= key.name == name);
        let constraint = table.find_constraint(name)?;
        // Writers enforce the constraint already, so if it holds at any snapshot, it holds from then on.
        if let Some(mut snapshot) = self.snapshot_of(id).await? {
            current_catalog(&mut *snapshot).await?;
            let rows = TableRows::new(Access::whole_rows(Arc::new(table.clone())));
            let found = Box::pin(refuse_violations(&table, &constraint, rows, &self.context, &mut *snapshot)).await;
            snapshot.commit().await.and(found)?;
        } else {
            self.check_rows(&table, &constraint).await?;
        }
        self.save(table)
    }

    /// ALTER CONSTRAINT. Validates a foreign key that becomes enforced.
    pub(super) async fn alter_foreign_key(
        &mut self,
        id: u32,
        name: &str,
        timing: Option<Timing>,
        is_enforced: Option<bool>,
    ) -> Result<(), Error> {
        let mut table = self.table(id);
        table.find_constraint(name)?;
        let Some(key) = table.foreign_keys.iter_mut().find(|key| key.name == name) else {
            return Err(wrong_constraint_kind("foreign key", &table, name));
        };
        key.timing = timing.unwrap_or(key.timing);
        let Some(is_enforced) = is_enforced.filter(|wanted| *wanted == key.is_unenforced) else {
            return self.save(table);
        };
        self.require_level(Feature::UnenforcedConstraints.level(), "NOT ENFORCED")?;
        (key.is_unenforced, key.valid) = (!is_enforced, is_enforced);
        let (parent, own) = (key.parent, key.id);
        self.save(table)?;
        self.edit(parent, |parent| {
            let references = parent.references.iter_mut().filter(|reference| reference.foreign_key == own);
            references.for_each(|reference| reference.is_unenforced = !is_enforced);
        })?;
        Box::pin(self.propagate_references(parent)).await?;
        self.check_foreign_key(id, own).await
    }
}

async fn refuse_violations(
    table: &Table,
    constraint: &Constraint<'_>,
    mut rows: TableRows,
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    if let Constraint::Check(check) = constraint {
        let condition = context.binder().for_table(table, Clause::Check).stored_condition(&check.expression)?;
        let mut evaluator = StoredEvaluator::default();
        while let Some(page) = rows.next(transaction).await? {
            for found in page {
                if evaluator.value(&condition, &found.row, context, transaction).await? == Value::Bool(false) {
                    return Err(violated_by_some_row(table, &check.name));
                }
            }
        }
        return Ok(());
    }
    let link = context.catalog.link(table.id, constraint.id())?;
    while let Some(page) = rows.next(transaction).await? {
        let mut referring = Vec::new();
        for found in page {
            let values = table.column_values(&link.key.columns, &found.row);
            referring.extend(needs_parent(table, link.key, &values)?.then_some(values));
        }
        if let Some(values) = without_parent(&context.catalog, link, referring, transaction).await?.first() {
            return Err(missing_parent_error(link, values));
        }
    }
    Ok(())
}

/// An index may name a column twice; a constraint may not.
fn refuse_duplicate_column(unique: &IndexDefinition) -> Result<(), Error> {
    for (position, part) in unique.keys.iter().enumerate() {
        if let Indexed::Column(name) = &part.indexed
            && unique.keys[..position].iter().any(|earlier| earlier.indexed == part.indexed)
        {
            let message = format!("column \"{name}\" appears twice in unique constraint");
            return Err(Error::new(SqlState::DUPLICATE_COLUMN, message));
        }
    }
    Ok(())
}
