//! Triggers: `pg_trigger` and `information_schema.triggers`.

use super::relations::number;
use super::{Definition, TableContext, system_table, vector};
use crate::catalog::{Table, Trigger, oids};
use crate::functions::trigger_action;
use crate::parse::ddl::{Timing, TriggerEvent};
use crate::types::Extended;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&TRIGGER, &STANDARD];

fn triggers<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = (&'a Table, &'a Trigger)> + use<'a> {
    sources.tables().flat_map(|table| table.triggers.iter().map(move |trigger| (&**table, trigger)))
}

/// `tgtype`.
fn flags(trigger: &Trigger) -> i16 {
    let events: i16 = trigger.events.iter().map(|event| 4 << *event as u8).sum();
    events + i16::from(trigger.for_each_row) + [2, 0, 64][trigger.time as usize]
}

/// `tgargs`: each argument ends with a zero byte.
fn arguments(trigger: &Trigger) -> Value {
    Value::Bytes(Vec::from_iter(trigger.arguments.iter().flat_map(|text| text.bytes().chain([0]))).into())
}

fn condition(sources: &TableContext<'_>, table: &Table, trigger: &Trigger) -> Option<String> {
    let shown = trigger.condition.as_ref().filter(|_| sources.rights.owns(&table.acl));
    shown.map(|text| sources.context.deparse_trigger_condition(table, text, false))
}

/// A row for each event that the standard knows.
fn events<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = (&'a Table, &'a Trigger, TriggerEvent)> + use<'a> {
    let all =
        triggers(sources).flat_map(|(table, trigger)| trigger.events.iter().map(move |event| (table, trigger, *event)));
    all.filter(|(.., event)| *event != TriggerEvent::Truncate)
}

/// The position of a trigger among those that fire on the same occasion, from 1.
fn order(table: &Table, trigger: &Trigger, event: TriggerEvent) -> i32 {
    let alike = table.triggers.iter().filter(|other| {
        (other.time, other.for_each_row) == (trigger.time, trigger.for_each_row) && other.events.contains(&event)
    });
    alike.filter(|other| other.name <= trigger.name).count() as i32
}

system_table! {
    TRIGGER = "pg_catalog"."pg_trigger"(2620, PerObject(1)),
    |sources| triggers(sources),
    |(table, trigger)| {
        "oid" "oid" by Oid = Value::Oid(trigger.id);
        "tgrelid" "oid" by OwnerOid = Value::Oid(table.id);
        "tgparentid" "oid" = Value::Oid(table.inherited_from(trigger.id).unwrap_or(0));
        "tgname" "name" = trigger.name.as_str();
        "tgfoid" "oid" = Value::Oid(trigger.function);
        "tgtype" "int2" = flags(trigger);
        "tgenabled" "char" = ["O", "R", "A", "D"][trigger.state as usize];
        "tgisinternal" "bool" = false;
        "tgconstrrelid" "oid" = Value::Oid(trigger.referenced.unwrap_or(0));
        "tgconstrindid" "oid" = Value::Oid(0);
        "tgconstraint" "oid" = Value::Oid(trigger.constraint.map_or(0, |_| oids::constraint(trigger.id)));
        "tgdeferrable" "bool" = trigger.constraint.is_some_and(|timing| timing != Timing::NotDeferrable);
        "tginitdeferred" "bool" = trigger.constraint == Some(Timing::InitiallyDeferred);
        "tgnargs" "int2" = number(trigger.arguments.len());
        "tgattr" "int2vector" = vector(Extended::Int2Vector, trigger.columns.iter().map(|id| number(id + 1)));
        "tgargs" "bytea" = arguments(trigger);
        "tgqual" "text" = trigger.condition.as_deref();
        "tgoldtable" "name" = trigger.old_table.as_deref();
        "tgnewtable" "name" = trigger.new_table.as_deref();
    }
}

system_table! {
    STANDARD = "information_schema"."triggers"(13016, PerObject(1)),
    |sources| events(sources).filter(|(table, ..)| sources.shows_constraints(table)),
    |(table, trigger, event)| {
        "trigger_catalog" "name" = sources.database;
        "trigger_schema" "name" by SchemaName = &*table.schema.name;
        "trigger_name" "name" = trigger.name.as_str();
        "event_manipulation" "varchar" = event.word();
        "event_object_catalog" "name" = sources.database;
        "event_object_schema" "name" by SchemaName = &*table.schema.name;
        "event_object_table" "name" by OwnerName = table.name.as_str();
        "action_order" "int4" = order(table, trigger, event);
        "action_condition" "varchar" = condition(sources, table, trigger);
        "action_statement" "varchar" = trigger_action(sources.context, trigger)?;
        "action_orientation" "varchar" = if trigger.for_each_row { "ROW" } else { "STATEMENT" };
        "action_timing" "varchar" = trigger.time.words();
        "action_reference_old_table" "name" = trigger.old_table.as_deref();
        "action_reference_new_table" "name" = trigger.new_table.as_deref();
        "action_reference_old_row" "name" = Value::Null;
        "action_reference_new_row" "name" = Value::Null;
        "created" "timestamptz" = Value::Null;
    }
}
