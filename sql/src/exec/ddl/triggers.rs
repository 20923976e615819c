//! CREATE, ALTER and DROP TRIGGER, and enabling triggers. A table keeps its triggers in firing order: by name.

use super::Editor;
use super::names::require_unused_constraint_name;
use super::routines::written_name;
use crate::catalog::{BuiltInTrigger, Catalog, Part, Table, Trigger, permission_denied};
use crate::error::{Error, SqlState};
use crate::parse::ddl::{
    Change, CreateTrigger, RelationKind, RoutineKind, RoutineName, TriggerAction, TriggerEvent, TriggerSelection,
    TriggerState, TriggerTime,
};
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::parse::{Ddl, TableName};

fn duplicate(table: &Table, name: &str) -> Error {
    Error::new(SqlState::DUPLICATE_OBJECT, format!("trigger \"{name}\" for relation \"{}\" already exists", table.name))
}

fn check_trigger_kind(table: &Table, create: &CreateTrigger) -> Result<(), Error> {
    let (is_instead, truncates) =
        (create.time == TriggerTime::InsteadOf, create.events.contains(&TriggerEvent::Truncate));
    let wrong_kind = |detail: &str| {
        Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is a {}", table.name, table.kind().word()))
            .with_detail(detail))
    };
    let has_transitions = create.old_table.is_some() || create.new_table.is_some();
    let message = match table.kind() {
        RelationKind::MaterializedView => {
            return Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("relation \"{}\" cannot have triggers", table.name),
            )
            .with_detail("This operation is not supported for materialized views."));
        }
        RelationKind::Table if is_instead => return wrong_kind("Tables cannot have INSTEAD OF triggers."),
        RelationKind::View if !is_instead && create.for_each_row => {
            return wrong_kind("Views cannot have row-level BEFORE or AFTER triggers.");
        }
        RelationKind::View if truncates => return wrong_kind("Views cannot have TRUNCATE triggers."),
        _ if truncates && create.for_each_row => "TRUNCATE FOR EACH ROW triggers are not supported",
        _ if is_instead && !create.for_each_row => "INSTEAD OF triggers must be FOR EACH ROW",
        _ if is_instead && create.condition.is_some() => "INSTEAD OF triggers cannot have WHEN conditions",
        _ if is_instead && !create.columns.is_empty() => "INSTEAD OF triggers cannot have column lists",
        RelationKind::View if has_transitions => return wrong_kind("Triggers on views cannot have transition tables."),
        _ if has_transitions => return check_transition_tables(create),
        _ => return Ok(()),
    };
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
}

fn check_transition_tables(create: &CreateTrigger) -> Result<(), Error> {
    let (invalid, unsupported) = (SqlState::INVALID_OBJECT_DEFINITION, SqlState::FEATURE_NOT_SUPPORTED);
    let (code, message) = match create.events[..] {
        _ if create.time != TriggerTime::After => {
            (invalid, "transition table name can only be specified for an AFTER trigger")
        }
        [.., TriggerEvent::Truncate] => (unsupported, "TRUNCATE triggers with transition tables are not supported"),
        [_, _, ..] => (unsupported, "transition tables cannot be specified for triggers with more than one event"),
        _ if !create.columns.is_empty() => {
            (unsupported, "transition tables cannot be specified for triggers with column lists")
        }
        [TriggerEvent::Delete] if create.new_table.is_some() => {
            (invalid, "NEW TABLE can only be specified for an INSERT or UPDATE trigger")
        }
        [TriggerEvent::Insert] if create.old_table.is_some() => {
            (invalid, "OLD TABLE can only be specified for a DELETE or UPDATE trigger")
        }
        _ if create.old_table == create.new_table => (invalid, "OLD TABLE name and NEW TABLE name cannot be the same"),
        _ => return Ok(()),
    };
    Err(Error::new(code, message))
}

impl Editor<'_> {
    pub(super) async fn trigger_statement(
        &mut self,
        table: &TableName,
        name: &str,
        action: &TriggerAction,
    ) -> Result<(), Error> {
        let if_exists = matches!(action, TriggerAction::Drop { if_exists: true });
        let Some(id) = self.if_exists(if_exists, self.find_table_or_view(table))? else { return Ok(()) };
        let mut table = self.table(id);
        match action {
            TriggerAction::Create(create) => self.create_trigger(&mut table, name, create).await?,
            TriggerAction::Rename(to) => {
                table.find_trigger(name)?;
                if to != name && table.find_trigger(to).is_ok() {
                    return Err(duplicate(&table, to));
                }
                if to != name && table.find_trigger(name)?.constraint.is_some() {
                    require_unused_constraint_name(&table, to)?;
                }
                table
                    .triggers
                    .iter_mut()
                    .filter(|trigger| trigger.name == name)
                    .for_each(|trigger| trigger.name.clone_from(to));
            }
            TriggerAction::Drop { .. } if if_exists && table.find_trigger(name).is_err() => {
                self.notice(
                    "00000",
                    format!("trigger \"{name}\" for relation \"{}\" does not exist, skipping", table.name),
                );
                return Ok(());
            }
            TriggerAction::Drop { .. } => {
                table.find_trigger(name)?;
                table.triggers.retain(|trigger| trigger.name != name);
            }
        }
        table.triggers.sort_by(|a, b| a.name.cmp(&b.name));
        self.save(table)
    }

    async fn create_trigger(&mut self, table: &mut Table, name: &str, create: &CreateTrigger) -> Result<(), Error> {
        self.rights.require(&table.acl, Privileges::TRIGGER, ObjectKind::Table, &table.name)?;
        self.require_descriptors("CREATE TRIGGER")?;
        check_trigger_kind(table, create)?;
        let referenced = create.referenced.as_ref().map(|name| self.find_table(name)).transpose()?;
        if let Some(other) = referenced.map(|id| self.table(id)) {
            self.require_on_table(&other, Privileges::TRIGGER)?;
        }
        let condition =
            create.condition.as_ref().map(|text| self.context.binder().trigger_condition_to_store(table, create, text));
        let (condition, uses) = condition.transpose()?.unzip();
        let function = self.trigger_function(&create.function)?;
        let mut columns = Vec::new();
        for name in &create.columns {
            let id = table.columns[table.find_column(name)?].id;
            if columns.contains(&id) {
                return Err(Error::new(
                    SqlState::DUPLICATE_COLUMN,
                    format!("column \"{name}\" specified more than once"),
                ));
            }
            columns.push(id);
        }
        let id = match table.find_trigger(name) {
            Err(_) => self.transaction.catalog().new_storage_id().await?,
            Ok(_) if !create.or_replace => return Err(duplicate(table, name)),
            Ok(old) if old.constraint.is_some() => {
                return Err(Error::new(
                    SqlState::DUPLICATE_OBJECT,
                    format!("trigger \"{name}\" for relation \"{}\" is a constraint trigger", table.name),
                ));
            }
            Ok(old) => old.id,
        };
        if create.constraint.is_some() {
            require_unused_constraint_name(table, name)?;
        }
        let CreateTrigger { time, events, for_each_row, constraint, old_table, new_table, arguments, .. } =
            create.clone();
        table.triggers.retain(|trigger| trigger.id != id);
        table.triggers.push(Trigger {
            id,
            name: name.to_owned(),
            time,
            events,
            columns,
            for_each_row,
            constraint,
            referenced,
            old_table,
            new_table,
            condition,
            function,
            arguments,
            state: TriggerState::Origin,
        });
        table.set_uses(Part::Trigger(id), uses.unwrap_or_default());
        Ok(())
    }

    fn trigger_function(&self, name: &TableName) -> Result<u32, Error> {
        let built_in = BuiltInTrigger::ALL.into_iter().find(|function| function.name() == name.name);
        let built_in = built_in.filter(|_| name.schema.as_deref().is_none_or(|schema| schema == "pg_catalog"));
        match (built_in, self.defined_trigger_function(name)) {
            (Some(function @ BuiltInTrigger::SuppressRedundantUpdates), _) => Ok(function as u32),
            // A user-defined function of this name takes precedence, because it may predate the built-in one.
            (Some(function), Err(_)) => {
                self.require_level(quorate_levels::Feature::TextSearchTriggers.level(), function.name())?;
                Ok(function as u32)
            }
            (_, defined) => defined,
        }
    }

    fn defined_trigger_function(&self, name: &TableName) -> Result<u32, Error> {
        let function = self.find_routine(&RoutineName {
            name: name.clone(),
            kind: Some(RoutineKind::Function),
            parameters: Some(Vec::new()),
        })?;
        self.rights.require(&function.acl, Privileges::EXECUTE, ObjectKind::Function, &function.name)?;
        if !function.returns_trigger() {
            let message = format!("function {} must return type trigger", written_name(name));
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        Ok(function.id)
    }

    /// Fails with 55006 if the statement has dropped, emptied or altered a table with pending trigger events.
    pub(super) fn refuse_pending_events(&self, ddl: &Ddl, before: &Catalog) -> Result<(), Error> {
        let alters =
            matches!(ddl.change, Change::AlterTable { .. } | Change::Truncate { .. } | Change::CreateIndex { .. });
        let pending = self.context.deferred().tables_with_events();
        for old in pending.into_iter().filter_map(|id| before.table_by_id(id)) {
            let new = self.context.catalog.table_by_id(old.id);
            if new.is_none_or(|new| new.columns.len() != old.columns.len() || (alters && new != old)) {
                let message = format!("cannot {} \"{}\" because it has pending trigger events", ddl.tag, old.name);
                return Err(
                    Error::new(SqlState::OBJECT_IN_USE, message).with_hint("Run SET CONSTRAINTS ALL IMMEDIATE first.")
                );
            }
        }
        Ok(())
    }

    /// ENABLE or DISABLE TRIGGER. ALL also covers the foreign key checks and actions that writes to this table cause.
    pub(super) fn set_trigger_state(
        &mut self,
        id: u32,
        selection: &TriggerSelection,
        state: TriggerState,
    ) -> Result<(), Error> {
        let (old, mut table) = (self.table(id), self.table(id));
        let named = if let TriggerSelection::Named(name) = selection { Some(old.find_trigger(name)?.id) } else { None };
        if matches!(selection, TriggerSelection::All) && !(old.foreign_keys.is_empty() && old.references.is_empty()) {
            if !self.rights.is_superuser {
                return Err(permission_denied(format!(
                    "permission denied: table \"{}\" has system triggers",
                    old.name
                ))
                .with_hint("Use TRIGGER USER."));
            }
            let keys = old.foreign_keys.iter().map(|key| key.id).chain(old.references.iter().map(|it| it.foreign_key));
            if state == TriggerState::Origin {
                table.disabled_foreign_keys.clear();
            } else if state == TriggerState::Disabled && self.allows_descriptors() {
                table.disabled_foreign_keys = keys.collect();
            } else {
                self.notice("00000", format!("the foreign keys of table \"{}\" are still enforced", old.name));
            }
        }
        table
            .triggers
            .iter_mut()
            .filter(|trigger| named.is_none_or(|id| trigger.id == id))
            .for_each(|trigger| trigger.state = state);
        if table == old { Ok(()) } else { self.save(table) }
    }
}
