//! INHERITS, INHERIT and NO INHERIT: the columns and checks that a table takes from its parents.
//!
//! A child always has every column and every inheritable check of each parent, under the same names. Indexes, keys,
//! triggers, policies and privileges are not inherited.

mod changes;

use std::collections::BTreeSet;

use quorate_levels::Feature;

use super::Editor;
use super::partitions::require_parent_columns;
use crate::catalog::{Catalog, Table};
use crate::error::{Error, SqlState};
use crate::parse::TableName;
use crate::parse::ddl::{ColumnDefinition, ConstraintDefinition, CreateTable, Rule, ValueSource};

fn wrong_type(message: impl Into<String>) -> Error {
    Error::new(SqlState::WRONG_OBJECT_TYPE, message.into())
}

fn inherited_twice(parent: &Table) -> Error {
    let message = format!("relation \"{}\" would be inherited from more than once", parent.name);
    Error::new(SqlState::DUPLICATE_TABLE, message)
}

fn default_text(value_source: &ValueSource) -> Option<&str> {
    if let ValueSource::Default(text) | ValueSource::Stored(text) = value_source { Some(text) } else { None }
}

impl Editor<'_> {
    /// Finds a table, and checks that the user may inherit from it.
    fn find_inheritable(&self, name: &TableName) -> Result<Table, Error> {
        self.require_level(Feature::Inheritance.level(), "table inheritance")?;
        let parent = self.table(self.find_table(name)?);
        self.refuse_internal(parent.id, &parent.name)?;
        self.rights.require_owner(&parent.acl, "table", &parent.name)?;
        if parent.is_partitioned() || parent.parent.is_some() {
            let kind = if parent.is_partitioned() { "partitioned table" } else { "partition" };
            return Err(wrong_type(format!("cannot inherit from {kind} \"{}\"", parent.name)));
        }
        Ok(parent)
    }

    pub(super) fn find_parents(&self, create: &CreateTable) -> Result<Vec<Table>, Error> {
        if create.partition_by.is_some() && !create.inherits.is_empty() {
            let message = "cannot create partitioned table as inheritance child";
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        let mut parents: Vec<Table> = Vec::new();
        for name in &create.inherits {
            let parent = self.find_inheritable(name)?;
            if parents.iter().any(|known| known.id == parent.id) {
                return Err(inherited_twice(&parent));
            }
            parents.push(parent);
        }
        Ok(parents)
    }

    /// Fails with 42804 or 42P21 unless two definitions of a column can be merged. `kind` begins the message.
    fn require_same_type(&self, kind: &str, columns: [&ColumnDefinition; 2]) -> Result<(), Error> {
        let mut scratch = [Table::new(0, ""), Table::new(0, "")];
        scratch.iter_mut().zip(columns).try_for_each(|(table, column)| self.append_column(table, column))?;
        let [first, second] = scratch.each_ref().map(|table| &table.columns[0]);
        if (&first.ty, first.domain) != (&second.ty, second.domain) {
            return Err(Error::new(
                SqlState::DATATYPE_MISMATCH,
                format!("{kind} \"{}\" has a type conflict", first.name),
            )
            .with_detail(format!("{} versus {}", first.ty, second.ty)));
        }
        if first.collation != second.collation {
            let message = format!("{kind} \"{}\" has a collation conflict", first.name);
            return Err(Error::new(SqlState::new("42P21"), message));
        }
        Ok(())
    }

    /// The columns of a new child table: its parents' columns, then the `own` columns that have other names.
    pub(super) fn merge_columns(
        &mut self,
        parents: &[Table],
        own: Vec<ColumnDefinition>,
    ) -> Result<Vec<ColumnDefinition>, Error> {
        let (mut merged, mut conflicts) = (Vec::<ColumnDefinition>::new(), BTreeSet::new());
        let is_generated = |column: &ColumnDefinition| matches!(column.value_source, Some(ValueSource::Stored(_)));
        for column in parents.iter().flat_map(|parent| &parent.columns) {
            let (new, name) = (self.inherited_column(column), &column.name);
            let Some(existing) = merged.iter_mut().find(|existing| existing.name == *name) else {
                merged.push(new);
                continue;
            };
            self.notice("00000", format!("merging multiple inherited definitions of column \"{name}\""));
            self.require_same_type("inherited column", [existing, &new])?;
            if is_generated(existing) != is_generated(&new) {
                let message = format!("inherited column \"{name}\" has a generation conflict");
                return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
            }
            existing.not_null |= new.not_null;
            match (&existing.value_source, new.value_source) {
                (Some(old), Some(new)) if default_text(old) != default_text(&new) => drop(conflicts.insert(name)),
                (None, value_source) => existing.value_source = value_source,
                _ => {}
            }
        }
        let (inherited, mut seen) = (merged.len(), BTreeSet::new());
        for (own_position, new) in own.into_iter().enumerate() {
            let position = merged[..inherited].iter().position(|existing| existing.name == new.name);
            // A column that the statement lists twice is not merged again, so that creating the table reports the
            // duplicate.
            let Some(position) = position.filter(|_| seen.insert(new.name.clone())) else {
                merged.push(new);
                continue;
            };
            let (existing, verb) =
                (&mut merged[position], if position == own_position { "merging" } else { "moving and merging" });
            self.notice("00000", format!("{verb} column \"{}\" with inherited definition", new.name));
            self.require_same_type("column", [existing, &new])?;
            existing.not_null |= new.not_null;
            if new.value_source.is_some() {
                if is_generated(existing) && !is_generated(&new) {
                    let message =
                        format!("column \"{}\" inherits from generated column but specifies default", new.name);
                    return Err(Error::new(SqlState::new("42611"), message));
                }
                conflicts.remove(&new.name);
                existing.value_source = new.value_source;
            }
        }
        conflicts.first().map_or(Ok(merged), |name| {
            Err(Error::new(SqlState::new("42611"), format!("column \"{name}\" inherits conflicting default values"))
                .with_hint("To resolve the conflict, specify a default explicitly."))
        })
    }

    /// Links a new table to its parents. The table already has the merged columns and its own constraints.
    pub(super) async fn inherit_at_creation(
        &mut self,
        id: u32,
        parents: &[Table],
        local_columns: &[String],
    ) -> Result<(), Error> {
        self.edit(id, |table| {
            let nonlocal = table.columns.iter().filter(|column| !local_columns.contains(&column.name));
            table.inheritance.nonlocal_columns = nonlocal.map(|column| column.id as u32).collect();
        })?;
        // Enforced checks come first, because an enforced check also satisfies an equal NOT ENFORCED check.
        let mut checks = Vec::from_iter(parents.iter().flat_map(|parent| parent.inheritable_checks()));
        checks.sort_by_key(|check| check.is_unenforced);
        for check in checks {
            self.propagate_check(id, &crate::catalog::Check { valid: !check.is_unenforced, ..check.clone() }).await?;
        }
        parents.iter().try_for_each(|parent| self.link_to_parent(id, parent))
    }

    /// Adds a parent's check to a child, unless the child has an equal one. Returns whether it was added.
    async fn propagate_check(&mut self, id: u32, check: &crate::catalog::Check) -> Result<bool, Error> {
        let child = self.table(id);
        if let Some(own) = self.matching_check(&child, check) {
            if child.inheritance.private_checks.contains(&own) {
                let message = format!(
                    "constraint \"{}\" conflicts with non-inherited constraint on relation \"{}\"",
                    check.name, child.name
                );
                return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
            }
            return Ok(false);
        }
        let own = Box::pin(self.inherit_check(&child, check)).await?;
        self.edit(id, |child| child.inheritance.nonlocal_checks.push(own)).map(|()| true)
    }

    /// If a new check equals an inherited one, marks the inherited check as local too, and returns true.
    pub(super) fn merge_with_inherited_check(
        &mut self,
        table: &Table,
        name: &str,
        definition: &ConstraintDefinition,
    ) -> Result<bool, Error> {
        let nonlocal = &table.inheritance.nonlocal_checks;
        let is_new_copy = |id| self.created == Some(table.id) && table.inherited_from(id).is_some();
        let known = table.checks.iter().find(|it| it.name == name && (nonlocal.contains(&it.id) || is_new_copy(it.id)));
        let (Some(known), Rule::Check(text), false) = (known, &definition.rule, definition.is_no_inherit) else {
            return Ok(false);
        };
        let text = self.context.binder().to_store(table, crate::bind::name_scope::Clause::Check, text)?;
        if known.is_unenforced != definition.is_unenforced
            || !self.context.binder().is_same_condition(table, [&known.expression, &text])
        {
            return Ok(false);
        }
        self.notice("00000", format!("merging constraint \"{name}\" with inherited definition"));
        self.edit(table.id, |table| table.inheritance.nonlocal_checks.retain(|id| *id != known.id)).map(|()| true)
    }

    fn link_to_parent(&mut self, id: u32, parent: &Table) -> Result<(), Error> {
        match (parent.is_temporary(), self.table(id).is_temporary()) {
            (true, false) => {
                return Err(wrong_type(format!("cannot inherit from temporary relation \"{}\"", parent.name)));
            }
            (false, true) => {
                return Err(Error::unsupported("a temporary child of a permanent table", "Use LIKE instead."));
            }
            _ => {}
        }
        self.edit(id, |child| child.inheritance.parents.push(parent.id))?;
        self.edit(parent.id, |parent| parent.inheritance.children.push(id))
    }

    /// ALTER TABLE ... INHERIT.
    pub(super) fn add_parent(&mut self, id: u32, name: &TableName) -> Result<(), Error> {
        let (child, parent) = (self.table(id), self.find_inheritable(name)?);
        if child.is_partitioned() || child.parent.is_some() {
            let kind = if child.is_partitioned() { "partitioned table" } else { "a partition" };
            return Err(wrong_type(format!("cannot change inheritance of {kind}")));
        }
        if parent.id == id
            || self.catalog().child_tables_of(&child).iter().any(|child_table| child_table.id == parent.id)
        {
            return Err(Error::new(SqlState::DUPLICATE_TABLE, "circular inheritance not allowed")
                .with_detail(format!("\"{}\" is already a child of \"{}\".", parent.name, child.name)));
        }
        if child.inheritance.parents.contains(&parent.id) {
            return Err(inherited_twice(&parent));
        }
        require_parent_columns(&parent, &child)?;
        self.require_parent_checks(&parent, &child)?;
        let is_private = |own: u32| child.inheritance.private_checks.contains(&own);
        if let Some(check) =
            parent.inheritable_checks().find(|it| self.matching_check(&child, it).is_some_and(is_private))
        {
            let message = format!(
                "constraint \"{}\" conflicts with non-inherited constraint on child table \"{}\"",
                check.name, child.name
            );
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        self.link_to_parent(id, &parent)
    }

    /// ALTER TABLE ... NO INHERIT.
    pub(super) fn remove_parent(&mut self, id: u32, name: &TableName) -> Result<(), Error> {
        let (child, parent) = (self.table(id), self.table(self.find_table(name)?));
        if !child.inheritance.parents.contains(&parent.id) {
            let message = format!("relation \"{}\" is not a parent of relation \"{}\"", parent.name, child.name);
            return Err(Error::new(SqlState::UNDEFINED_TABLE, message));
        }
        self.edit(parent.id, |parent| parent.inheritance.children.retain(|child| *child != id))?;
        self.edit(id, |child| child.inheritance.parents.retain(|known| *known != parent.id))?;
        self.mark_orphans_local(id)
    }

    /// Marks inherited columns and checks as local to the table if none of its parents has them any longer.
    fn mark_orphans_local(&mut self, id: u32) -> Result<(), Error> {
        let (catalog, old) = (self.catalog(), self.table(id));
        self.edit(id, |table| {
            table.inheritance.nonlocal_columns.retain(|id| {
                old.columns.iter().any(|it| it.id == *id as usize && catalog.column_sources(&old, &it.name) > 0)
            });
            table
                .inheritance
                .nonlocal_checks
                .retain(|id| old.checks.iter().any(|it| it.id == *id && catalog.check_sources(&old, &it.name) > 0));
        })
    }

    /// Removes the tables that were dropped since `before` from their parents' lists of children.
    pub(super) fn forget_dropped_children(&mut self, before: &Catalog) -> Result<(), Error> {
        let catalog = self.catalog();
        let changed = BTreeSet::from_iter(catalog.changed_since(before));
        for old in
            changed.into_iter().filter(|id| catalog.object(*id).is_none()).filter_map(|id| before.table_by_id(id))
        {
            for parent in catalog.parents_of(old) {
                self.edit(parent.id, |parent| parent.inheritance.children.retain(|child| *child != old.id))?;
            }
        }
        Ok(())
    }
}
