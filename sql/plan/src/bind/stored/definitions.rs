//! Binds the expressions in the definitions of routines and triggers, and reports which objects they use.

use std::collections::BTreeSet;

use crate::bind::binder::Binder;
use crate::bind::name_scope::Clause;
use crate::bind::writes::triggers::trigger_level;
use crate::cast::CastContext;
use crate::catalog::temporary::IDS;
use crate::catalog::{Address, IndexKey, Object, Part, Table};
use crate::error::{Error, SqlState};
use crate::logical::expression::Expr;
use crate::parse::ddl::{CreateTrigger, TriggerEvent, TriggerTime};
use crate::parse::stored;
use crate::types::Type;

impl Binder<'_> {
    /// The relations, columns, sequences, types and routines that everything bound so far uses.
    pub fn uses(&self) -> Vec<Address> {
        let is_provider = |id: &u32| {
            matches!(
                self.catalog.object(*id),
                Some(Object::Type(_) | Object::Extension(_) | Object::Routine(_) | Object::Table(_))
            )
        };
        let tables = self
            .dependencies
            .tables
            .iter()
            .map(|table| table.id)
            .filter(|id| !self.dependencies.implicit_child_tables.contains(id));
        let ids = tables.chain(self.sequences.iter().map(|sequence| sequence.id));
        // Views become temporary with what they use, and routines are refused. Others would outlive the object.
        let may_be_temporary = self.mode.records_names || self.mode.variables.is_some();
        let named = self.dependencies.named_objects.iter().filter(|it| may_be_temporary || !IDS.contains(&it.object));
        let wholes = ids.chain(self.dependencies.names.rows().filter(is_provider)).map(Address::whole);
        let wholes = wholes.chain(named.copied());
        BTreeSet::from_iter(
            wholes.chain(self.dependencies.required_privileges.iter().flat_map(|privilege| privilege.columns())),
        )
        .into_iter()
        .collect()
    }

    /// As [`Binder::uses`], with the columns of `table` that the current level names.
    fn uses_with_columns(&self, table: &Table) -> Vec<Address> {
        let columns = self.level.used.iter().filter_map(|used| table.columns.get(used.column));
        columns.map(|column| Address { object: table.id, part: Part::Column(column.id) }).chain(self.uses()).collect()
    }

    /// Records in `table` the routines that its defaults, checks and indexes call, and the objects that their literals
    /// name. A part keeps its edges if it cannot be bound, as happens while names are being changed.
    pub fn record_uses(&self, table: &mut Table) {
        let defaults = table
            .columns
            .iter()
            .map(|column| (Part::Default(column.id), Vec::from_iter(column.default.as_deref()), Some(&column.ty)));
        let checks =
            table.checks.iter().map(|check| (Part::Constraint(check.id), vec![check.expression.as_str()], None));
        let indexes = table.indexes.iter().map(|index| {
            (
                Part::Index(index.id),
                index.keys.iter().filter_map(IndexKey::expression).chain(index.predicate.as_deref()).collect(),
                None,
            )
        });
        let uses = |(part, texts, ty): (Part, Vec<&str>, Option<&Type>)| {
            let mut used = Vec::new();
            for text in texts.into_iter().filter(|text| {
                self.catalog.has_routines()
                    || self.catalog.has_casts()
                    || text.contains('\'')
                    || text.contains("COLLATE")
            }) {
                let mut binder = self.for_table(table, Clause::Check);
                let typed = binder.stored(text).ok()?;
                used.extend(binder.uses().into_iter().filter(|used| self.catalog.routine(used.object).is_some()));
                if let Some(ty) = ty {
                    binder.coerce(typed, ty, CastContext::Assignment).ok()?;
                }
                let named = binder.dependencies.named_objects.into_iter().filter(|it| it.object != table.id);
                used.extend(named.filter(|it| table.is_temporary() || !IDS.contains(&it.object)));
            }
            Some((part, used))
        };
        for (part, used) in Vec::from_iter(defaults.chain(checks).chain(indexes).filter_map(uses)) {
            table.set_uses(part, used);
        }
    }

    /// The default of a parameter as it is stored, and the objects that it uses. `ty` is `None` for a polymorphic type.
    ///
    /// # Errors
    /// 42804, and the errors of binding.
    pub fn parameter_default_to_store(&self, text: &str, ty: Option<&Type>) -> Result<(String, Vec<Address>), Error> {
        let mut uses = Vec::new();
        let stored = self.with_resolved_time_literals(text, |binder| {
            let typed = binder.in_scope(Clause::Default.with_relations(0..0), |binder| binder.stored(text))?;
            if let Some(ty) = ty {
                let message =
                    format!("argument of DEFAULT must be type {}, not type {}", ty.plain_name(), typed.ty.plain_name());
                binder.coerce(typed, ty, CastContext::Assignment).map_err(|error| {
                    if error.code == SqlState::CANNOT_COERCE {
                        Error::new(SqlState::DATATYPE_MISMATCH, message)
                    } else {
                        error
                    }
                })?;
            }
            uses = binder.uses();
            Ok(())
        })?;
        Ok((stored, uses))
    }

    /// Binds WHEN over the relations OLD (0) and NEW (1). `level.used` then lists the columns of the row that it needs.
    ///
    /// # Errors
    /// The errors of binding.
    pub fn trigger_condition(&mut self, table: &Table, text: &str) -> Result<Expr, Error> {
        if stored::has_subquery(text) {
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot use subquery in trigger WHEN condition"));
        }
        self.level = trigger_level(table);
        let typed = self.stored(text)?;
        self.condition(typed, "WHEN")
    }

    /// WHEN as it is stored, and the objects that it uses.
    ///
    /// # Errors
    /// 42P17 for a row that the trigger does not have, and the errors of binding.
    pub fn trigger_condition_to_store(
        &self,
        table: &Table,
        trigger: &CreateTrigger,
        text: &str,
    ) -> Result<(String, Vec<Address>), Error> {
        let mut uses = Vec::new();
        let stored = self.with_resolved_time_literals(text, |binder| {
            binder.trigger_condition(table, text)?;
            for used in &binder.level.used {
                let is_generated = table.columns.get(used.column).is_some_and(|column| column.generation().is_some());
                let message = match used.relation {
                    _ if !trigger.for_each_row => "statement trigger's WHEN condition cannot reference column values",
                    0 if trigger.events.contains(&TriggerEvent::Insert) => {
                        "INSERT trigger's WHEN condition cannot reference OLD values"
                    }
                    1 if trigger.events.contains(&TriggerEvent::Delete) => {
                        "DELETE trigger's WHEN condition cannot reference NEW values"
                    }
                    1 if is_generated && trigger.time == TriggerTime::Before => {
                        "BEFORE trigger's WHEN condition cannot reference NEW generated columns"
                    }
                    _ => continue,
                };
                return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
            }
            uses = binder.uses_with_columns(table);
            // A whole row adapts to the columns that the table has.
            let named = stored::row_fields(text);
            uses.retain(|used| match used.part {
                Part::Column(id) => named.contains(&table.column_by_id(id).name),
                _ => true,
            });
            Ok(())
        })?;
        Ok((stored, uses))
    }
}
