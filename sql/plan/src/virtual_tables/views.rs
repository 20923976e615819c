//! Views: `pg_views`, `pg_matviews`, `information_schema.views`, and their rules in `pg_rewrite`.

use super::information_schema::yes;
use super::relations::has_indexes;
use super::{Definition, Sources, system_table};
use crate::catalog::{Table, View, oids};
use crate::parse::ddl::{TriggerEvent, TriggerTime};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&VIEWS, &MATERIALIZED, &REWRITE, &STANDARD];

fn views<'a>(sources: &Sources<'a>) -> impl Iterator<Item = (&'a Table, &'a View)> + use<'a> {
    sources.tables().filter_map(|table| Some((&**table, table.view.as_deref()?)))
}

fn definition(view: &View) -> String {
    format!(" {};", view.query)
}

fn has_instead_trigger(table: &Table, event: TriggerEvent) -> &'static str {
    yes(table.triggers.iter().any(|trigger| trigger.time == TriggerTime::InsteadOf && trigger.events.contains(&event)))
}

system_table! {
    VIEWS = "pg_catalog"."pg_views"(12028, PerObject(1)),
    |sources| views(sources).filter(|(_, view)| !view.is_materialized),
    |(table, view)| {
        "schemaname" "name" by SchemaName = &*table.schema.name;
        "viewname" "name" by Name = table.name.as_str();
        "viewowner" "name" = sources.owner(Some(&table.acl)).1;
        "definition" "text" = definition(view);
    }
}

system_table! {
    MATERIALIZED = "pg_catalog"."pg_matviews"(12038, PerObject(1)),
    |sources| views(sources).filter(|(_, view)| view.is_materialized),
    |(table, view)| {
        "schemaname" "name" by SchemaName = &*table.schema.name;
        "matviewname" "name" by Name = table.name.as_str();
        "matviewowner" "name" = sources.owner(Some(&table.acl)).1;
        "tablespace" "name" = Value::Null;
        "hasindexes" "bool" = has_indexes(table);
        "ispopulated" "bool" = view.is_populated;
        "definition" "text" = definition(view);
    }
}

system_table! {
    REWRITE = "pg_catalog"."pg_rewrite"(2618, PerObject(1)),
    |sources| views(sources),
    |(table, view)| {
        "oid" "oid" by Oid = Value::Oid(oids::view_rule(table.id));
        "rulename" "name" = "_RETURN";
        "ev_class" "oid" by OwnerOid = Value::Oid(table.id);
        "ev_type" "char" = "1";
        "ev_enabled" "char" = "O";
        "is_instead" "bool" = true;
        "ev_qual" "text" = "<>";
        "ev_action" "text" = view.query.as_str();
    }
}

system_table! {
    STANDARD = "information_schema"."views"(13019, PerObject(1)),
    |sources| views(sources).filter(|(_, view)| !view.is_materialized),
    |(table, view)| {
        "table_catalog" "name" = sources.database;
        "table_schema" "name" by SchemaName = &*table.schema.name;
        "table_name" "name" by Name = table.name.as_str();
        "view_definition" "varchar" = sources.rights.owns(&table.acl).then(|| definition(view));
        "check_option" "varchar" = view.check_option.map_or("NONE", |option| ["LOCAL", "CASCADED"][option as usize]);
        "is_updatable" "varchar" = yes(false);
        "is_insertable_into" "varchar" = yes(false);
        "is_trigger_updatable" "varchar" = has_instead_trigger(table, TriggerEvent::Update);
        "is_trigger_deletable" "varchar" = has_instead_trigger(table, TriggerEvent::Delete);
        "is_trigger_insertable_into" "varchar" = has_instead_trigger(table, TriggerEvent::Insert);
    }
}
