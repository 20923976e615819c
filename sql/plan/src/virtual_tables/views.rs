//! Views: `pg_views`, `pg_matviews`, `information_schema.views`, and their rules in `pg_rewrite`.

use super::information_schema::yes;
use super::relations::has_indexes;
use super::{Definition, TableContext, system_table};
use crate::catalog::{Part, Table, View, oids};
use crate::parse::ddl::{RelationKind, TriggerEvent};
use crate::parse::privileges::ObjectKind;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&VIEWS, &MATERIALIZED, &REWRITE, &STANDARD, &TABLE_USAGE, &COLUMN_USAGE];

fn views<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = (&'a Table, &'a View)> + use<'a> {
    sources.tables().filter_map(|table| Some((&**table, table.view.as_deref()?)))
}

fn definition(sources: &TableContext<'_>, view: &Table) -> Option<String> {
    sources.context.view_definition(view, false, Some(0))
}

/// Each plain view with the tables and views that it uses and the user owns, and the part that it uses.
fn usages<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (&'a Table, &'a Table, Part)> {
    views(sources).filter(|(_, view)| !view.is_materialized).flat_map(move |(view, _)| {
        view.uses.iter().filter(|(part, _)| *part == Part::Query).filter_map(move |(_, used)| {
            let table = sources.catalog.table_by_id(used.object).filter(|table| sources.rights.owns(&table.acl))?;
            (table.kind() != RelationKind::MaterializedView).then_some((view, &**table, used.part))
        })
    })
}

system_table! {
    VIEWS = "pg_catalog"."pg_views"(12028, PerObject(1)),
    |sources| views(sources).filter(|(_, view)| !view.is_materialized),
    |(table, _)| {
        "schemaname" "name" by SchemaName = &*table.schema.name;
        "viewname" "name" by Name = table.name.as_str();
        "viewowner" "name" = sources.owner(Some(&table.acl)).1;
        "definition" "text" = definition(sources, table);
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
        "definition" "text" = definition(sources, table);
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
    |sources| views(sources).filter(|(it, view)| !view.is_materialized && sources.shows(&it.acl, ObjectKind::Table)),
    |(table, view)| {
        "table_catalog" "name" = sources.database;
        "table_schema" "name" by SchemaName = &*table.schema.name;
        "table_name" "name" by Name = table.name.as_str();
        "view_definition" "varchar" = sources.rights.owns(&table.acl).then(|| definition(sources, table)).flatten();
        "check_option" "varchar" = view.check_option.map_or("NONE", |option| ["LOCAL", "CASCADED"][option as usize]);
        "is_updatable" "varchar" = yes(sources.catalog.writable_events(table.id, None, false).update);
        "is_insertable_into" "varchar" = yes(sources.catalog.writable_events(table.id, None, false).insert);
        "is_trigger_updatable" "varchar" = yes(table.has_instead_trigger(TriggerEvent::Update));
        "is_trigger_deletable" "varchar" = yes(table.has_instead_trigger(TriggerEvent::Delete));
        "is_trigger_insertable_into" "varchar" = yes(table.has_instead_trigger(TriggerEvent::Insert));
    }
}

system_table! {
    TABLE_USAGE = "information_schema"."view_table_usage"(13018, PerObject(1)),
    |sources| usages(sources).filter(|(.., part)| *part == Part::Whole),
    |(view, table, _)| {
        "view_catalog" "name" = sources.database;
        "view_schema" "name" by SchemaName = &*view.schema.name;
        "view_name" "name" by Name = view.name.as_str();
        "table_catalog" "name" = sources.database;
        "table_schema" "name" = &*table.schema.name;
        "table_name" "name" = table.name.as_str();
    }
}

system_table! {
    COLUMN_USAGE = "information_schema"."view_column_usage"(13197, PerObject(1)),
    |sources| usages(sources).filter_map(|(view, table, part)| match part {
        Part::Column(id) => Some((view, table, table.columns.iter().find(|column| column.id == id)?)),
        _ => None,
    }),
    |(view, table, column)| {
        "view_catalog" "name" = sources.database;
        "view_schema" "name" by SchemaName = &*view.schema.name;
        "view_name" "name" by Name = view.name.as_str();
        "table_catalog" "name" = sources.database;
        "table_schema" "name" = &*table.schema.name;
        "table_name" "name" = table.name.as_str();
        "column_name" "name" = column.name.as_str();
    }
}
