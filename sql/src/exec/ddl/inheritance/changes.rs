//! ALTER TABLE in an inheritance tree: refuses some actions, and propagates others to the child tables.

use std::collections::BTreeSet;

use crate::catalog::{Check, Column, Table};
use crate::error::{Error, SqlState};
use crate::exec::ddl::Editor;
use crate::exec::ddl::partitions::require_parent_columns;
use crate::parse::ddl::{AlterOperation, ColumnChange, ColumnDefinition, Rule, ValueSource};

fn invalid_table(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_TABLE_DEFINITION, message.into())
}

fn inheritable_check<'t>(table: &'t Table, name: &str) -> Option<&'t Check> {
    table.inheritable_checks().find(|check| check.name == name)
}

/// The column that an action must change in the whole tree at once, and the action's verb in messages.
fn tree_wide_column(operation: &AlterOperation) -> Option<(&str, &'static str)> {
    match operation {
        AlterOperation::AlterType(change) => Some((&change.column, "alter")),
        AlterOperation::AlterColumn(name, ColumnChange::DropExpression { .. } | ColumnChange::SetExpression(_)) => {
            Some((name, "alter"))
        }
        AlterOperation::AlterColumn(name, ColumnChange::Rename(_)) => Some((name, "rename")),
        _ => None,
    }
}

/// The changes of a table that its children cannot derive from its new definition.
struct Changes<'a> {
    dropped_checks: Vec<&'a str>,
    /// The columns that this statement made NOT NULL. A child may allow NULL in the parent's other NOT NULL columns.
    not_null: Vec<&'a str>,
}

impl Editor<'_> {
    /// Refuses an action that would leave a child without a column or check of a parent.
    pub(in crate::exec::ddl) fn check_allowed_with_children(
        &self,
        table: &Table,
        operation: &AlterOperation,
        only: bool,
    ) -> Result<(), Error> {
        if !table.is_in_inheritance_tree() {
            return Ok(());
        }
        let (catalog, leaves_children) = (self.catalog(), only && table.has_children());
        let child_tables = catalog.child_tables_of(table);
        let in_subtree = |id: u32| id == table.id || child_tables.iter().any(|child_table| child_table.id == id);
        // Whether the column or check is also inherited from a parent outside the subtree, which this change would not
        // reach.
        let has_other_source = |has: &dyn Fn(&Table) -> bool| {
            let parents = child_tables
                .iter()
                .map(|child_table| &***child_table)
                .chain([table])
                .flat_map(|it| catalog.parents_of(it));
            parents.filter(|parent| !in_subtree(parent.id)).any(|parent| has(parent))
        };
        let message = match (operation, tree_wide_column(operation)) {
            (_, Some((name, verb))) if table.column(name).is_some() => {
                if has_other_source(&|parent| parent.column(name).is_some()) {
                    format!("cannot {verb} inherited column \"{name}\"")
                } else if leaves_children {
                    format!("inherited column \"{name}\" must be changed in child tables too")
                } else {
                    return Ok(());
                }
            }
            (AlterOperation::DropColumn { name, .. }, _) if catalog.column_sources(table, name) > 0 => {
                format!("cannot drop inherited column \"{name}\"")
            }
            (AlterOperation::AddColumn { .. }, _) if leaves_children => {
                "column must be added to child tables too".into()
            }
            (AlterOperation::AddColumn { column, .. }, _)
                if table.has_children() && matches!(column.value_source, Some(ValueSource::Identity(..))) =>
            {
                "cannot recursively add identity column to table that has child tables".into()
            }
            (AlterOperation::AddConstraint(new), _)
                if leaves_children && !new.is_no_inherit && matches!(new.rule, Rule::Check(_)) =>
            {
                "constraint must be added to child tables too".into()
            }
            (AlterOperation::ValidateConstraint(name), _)
                if leaves_children && inheritable_check(table, name).is_some() =>
            {
                "constraint must be validated on child tables too".into()
            }
            (AlterOperation::DropConstraint { name, .. }, _) if catalog.check_sources(table, name) > 0 => {
                format!("cannot drop inherited constraint \"{name}\" of relation \"{}\"", table.name)
            }
            (AlterOperation::RenameConstraint { from, .. }, _) if inheritable_check(table, from).is_some() => {
                if has_other_source(&|parent| inheritable_check(parent, from).is_some()) {
                    format!("cannot rename inherited constraint \"{from}\"")
                } else if leaves_children {
                    format!("inherited constraint \"{from}\" must be renamed in child tables too")
                } else {
                    return Ok(());
                }
            }
            _ => return Ok(()),
        };
        Err(invalid_table(message))
    }

    pub(in crate::exec::ddl) async fn alter_with_children(
        &mut self,
        id: u32,
        operations: Vec<&AlterOperation>,
        only: bool,
    ) -> Result<(), Error> {
        if operations.is_empty() {
            return Ok(());
        }
        let (catalog, old) = (self.catalog(), self.table(id));
        let child_tables = if only { Vec::new() } else { catalog.child_tables_of(&old) };
        // The children drop their columns first, because their defaults may use a sequence that is dropped with the
        // parent's column.
        for operation in operations.iter().filter(|_| !only) {
            if let AlterOperation::DropColumn { name, cascade, .. } = operation {
                self.drop_from_child_tables(&old, name, *cascade).await?;
            }
        }
        self.alter_in_one_pass(id, operations.clone()).await?;
        let is_repeated = |operation: &&&AlterOperation| match operation {
            AlterOperation::AlterColumn(name, ColumnChange::Default(_) | ColumnChange::NotNull(_)) => {
                old.column(name).is_some()
            }
            AlterOperation::RenameConstraint { from: name, .. } | AlterOperation::ValidateConstraint(name) => {
                inheritable_check(&old, name).is_some()
            }
            other => tree_wide_column(other).is_some_and(|(name, _)| old.column(name).is_some()),
        };
        let repeated = Vec::from_iter(operations.iter().filter(is_repeated).copied());
        for child_table in child_tables.iter().filter(|_| !repeated.is_empty()) {
            self.rights.require_owner(&child_table.acl, "table", &child_table.name)?;
            self.alter_in_one_pass(child_table.id, repeated.clone()).await?;
        }
        let dropped = operations.iter().filter_map(|operation| match operation {
            AlterOperation::DropConstraint { name, .. } if !only => inheritable_check(&old, name).map(|_| &name[..]),
            _ => None,
        });
        let new = self.table(id);
        let is_new = |column: &&Column| !old.columns.iter().any(|was| was.id == column.id && was.not_null);
        let not_null = new.columns.iter().filter(|column| column.not_null && !only).filter(is_new);
        let changes =
            Changes { dropped_checks: dropped.collect(), not_null: not_null.map(|it| &it.name[..]).collect() };
        self.update_children(id, &changes).await
    }

    /// Drops a column from the child tables that inherit it only through `table`.
    async fn drop_from_child_tables(&mut self, table: &Table, name: &str, cascade: bool) -> Result<(), Error> {
        let catalog = self.catalog();
        let (child_tables, mut losing) = (catalog.child_tables_of(table), BTreeSet::from([table.id]));
        loop {
            let loses = |child_table: &Table| {
                let parents = catalog.parents_of(child_table);
                child_table.column(name).is_some_and(|i| !child_table.is_local_column(child_table.columns[i].id))
                    && parents.iter().all(|parent| parent.column(name).is_none() || losing.contains(&parent.id))
            };
            let Some(next) =
                child_tables.iter().find(|child_table| !losing.contains(&child_table.id) && loses(child_table))
            else {
                break;
            };
            losing.insert(next.id);
        }
        for child_table in child_tables.iter().rev().filter(|child_table| losing.contains(&child_table.id)) {
            self.rights.require_owner(&child_table.acl, "table", &child_table.name)?;
            self.drop_column(child_table.id, name, cascade).await?;
        }
        Ok(())
    }

    /// Gives the descendants of a changed table the columns, NOT NULL constraints and checks that they lack, and
    /// removes a dropped check from each descendant that neither defines it locally nor inherits it from another
    /// parent.
    async fn update_children(&mut self, id: u32, changes: &Changes<'_>) -> Result<(), Error> {
        let mut pending = vec![id];
        while let Some(id) = pending.pop() {
            crate::cancel::check_interrupt()?;
            let parent = self.table(id);
            for child in &parent.inheritance.children {
                let before = self.table(*child);
                self.update_child(&parent, &before, changes).await?;
                let after = self.table(*child);
                if (&before.columns, &before.checks) != (&after.columns, &after.checks) {
                    self.rights.require_owner(&before.acl, "table", &before.name)?;
                    pending.push(*child);
                }
            }
        }
        Ok(())
    }

    async fn update_child(&mut self, parent: &Table, child: &Table, changes: &Changes<'_>) -> Result<(), Error> {
        for column in &parent.columns {
            let Some(own) = child.column(&column.name).map(|i| &child.columns[i]) else {
                self.propagate_column(child.id, &self.inherited_column(column)).await?;
                continue;
            };
            if !own.not_null && changes.not_null.contains(&&column.name[..]) {
                self.alter_column(child.id, &column.name, &ColumnChange::NotNull(true)).await?;
            }
        }
        let catalog = self.catalog();
        for name in changes.dropped_checks.iter().filter(|name| catalog.check_sources(child, name) == 0) {
            if child.checks.iter().any(|it| it.name == *name && child.inheritance.nonlocal_checks.contains(&it.id)) {
                self.drop_constraint(child.id, name, true, false).await?;
            }
        }
        for check in parent.inheritable_checks() {
            self.propagate_check(child.id, check).await?;
        }

        let mut required = parent.clone();
        required.columns.iter_mut().for_each(|column| column.not_null = false);
        require_parent_columns(&required, &self.table(child.id))?;
        if child.inheritance.nonlocal_columns.is_empty() && child.inheritance.nonlocal_checks.is_empty() {
            return Ok(());
        }
        self.mark_orphans_local(child.id)
    }

    async fn propagate_column(&mut self, id: u32, column: &ColumnDefinition) -> Result<(), Error> {
        self.add_column(id, column, false).await?;
        self.edit(id, |table| table.inheritance.nonlocal_columns.extend(table.columns.last().map(|it| it.id as u32)))
    }
}
