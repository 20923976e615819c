//! The views of `information_schema` that say which object uses which. Each shows only used objects that the current
//! role owns.

use super::{TypeColumns, specific_name, standard_tables};
use crate::catalog::{Address, Column, Part, Routine, Sequence, Table};
use crate::parse::ddl::{RelationKind, RoutineKind};
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::types::Type;
use crate::virtual_tables::routines::routines;
use crate::virtual_tables::{Definition, TableContext, system_table};

pub(in crate::virtual_tables) const TABLES: &[&Definition] = &[
    &CHECK_ROUTINES,
    &GENERATED_COLUMNS,
    &COLUMN_DOMAINS,
    &COLUMN_TYPES,
    &DOMAIN_TYPES,
    &ROUTINE_COLUMNS,
    &ROUTINE_ROUTINES,
    &ROUTINE_SEQUENCES,
    &ROUTINE_TABLES,
    &TRIGGER_COLUMNS,
    &VIEW_ROUTINES,
];

impl<'a> TableContext<'a> {
    fn owned_routine(&self, used: &Address) -> Option<&'a Routine> {
        let routine = self.catalog.routine(used.object).filter(|it| it.kind != RoutineKind::Operator)?;
        self.rights.owns(&routine.acl).then_some(routine)
    }

    fn owned_table(&self, used: &Address) -> Option<&'a Table> {
        let table = self.catalog.table_by_id(used.object).filter(|it| it.kind() != RelationKind::MaterializedView)?;
        self.rights.owns(&table.acl).then_some(table)
    }

    fn owned_sequence(&self, used: &Address) -> Option<&'a Sequence> {
        self.catalog.sequence_by_id(used.object).filter(|it| self.rights.owns(&it.acl)).map(|it| &**it)
    }

    /// Superusers own the built-in types.
    fn owns_type(&self, ty: &Type) -> bool {
        self.catalog.type_by_oid(ty.oid()).map_or(self.rights.is_superuser, |it| self.rights.owns(it.object.acl()))
    }
}

fn columns<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = (&'a Table, &'a Column)> + use<'a> {
    standard_tables(sources).flat_map(|table| table.columns.iter().map(move |column| (&**table, column)))
}

fn routine_uses<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = (&'a Routine, &'a Address)> + use<'a> {
    let with_bodies = routines(sources).filter(|routine| routine.kind != crate::parse::ddl::RoutineKind::Aggregate);
    with_bodies.flat_map(|routine| routine.uses.iter().map(move |used| (routine, used)))
}

/// The table or domain and the name of each check, with a routine that it calls.
fn check_routines<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (&'a Table, &'a str, &'a Routine)> {
    let shapes = sources.objects().filter_map(|object| object.shape());
    shapes.flat_map(|shape| shape.uses.iter().map(move |it| (shape, it))).filter_map(|(shape, (part, used))| {
        let check = shape.checks.iter().find(|check| *part == Part::Constraint(check.id))?;
        Some((shape, check.name.as_str(), sources.owned_routine(used)?))
    })
}

/// Each generated column with the name of a column that it is computed from.
fn generated_columns<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (&'a Table, &'a Column, String)> {
    columns(sources).filter(|(table, _)| sources.rights.owns(&table.acl)).flat_map(|(table, column)| {
        let used = column.generation().map(|text| table.columns_in(text));
        used.into_iter().flatten().map(move |name| (table, column, name))
    })
}

fn column_domains<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (&'a Table, &'a Column, &'a Table)> {
    columns(sources).filter_map(|(table, column)| {
        let domain = &sources.catalog.type_definition(column.domain?)?.shape;
        sources.rights.owns(&domain.acl).then_some((table, column, domain))
    })
}

fn domain_types<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (&'a Table, &'a Type)> {
    let all = sources.type_definitions().filter_map(|it| Some((&it.shape, &it.domain_value()?.ty)));
    all.filter(|(_, base)| sources.owns_type(base))
}

fn routine_columns<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (&'a Routine, &'a Table, &'a Column)> {
    routine_uses(sources).filter_map(|(routine, used)| {
        let table = sources.owned_table(used)?;
        Some((routine, table, table.columns.iter().find(|column| used.part == Part::Column(column.id))?))
    })
}

fn routine_tables<'a>(sources: &'a TableContext<'_>) -> Vec<(&'a Routine, &'a Table)> {
    let mut all = Vec::from_iter(routine_uses(sources).filter_map(|(it, used)| Some((it, sources.owned_table(used)?))));
    all.sort_by_key(|(routine, table)| (routine.id, table.id));
    all.dedup_by_key(|(routine, table)| (routine.id, table.id));
    all
}

/// The table and the name of each trigger, with a column after its UPDATE OF.
fn trigger_columns<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (&'a Table, &'a str, &'a Column)> {
    let changes = ObjectKind::Column.privileges().without(Privileges::SELECT);
    let triggers = sources.tables().flat_map(|table| table.triggers.iter().map(move |trigger| (&**table, trigger)));
    let all =
        triggers.flat_map(|(table, it)| it.columns.iter().map(move |id| (table, &*it.name, table.column_by_id(*id))));
    all.filter(move |(table, _, column)| {
        sources.rights.owns(&table.acl) || sources.rights.has(&table.acl, changes, |id| id == column.id)
    })
}

fn view_routines<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (&'a Table, &'a Routine)> {
    let uses = standard_tables(sources).flat_map(|view| view.uses.iter().map(move |used| (&**view, used)));
    let of_queries = uses.filter(|(_, (part, _))| *part == Part::Query);
    of_queries.filter_map(|(view, (_, used))| Some((view, sources.owned_routine(used)?)))
}

system_table! {
    CHECK_ROUTINES = "information_schema"."check_constraint_routine_usage"(13255),
    |sources| check_routines(sources),
    |(table, check, routine)| {
        "constraint_catalog" "name" = sources.database;
        "constraint_schema" "name" = &*table.schema.name;
        "constraint_name" "name" = check;
        "specific_catalog" "name" = sources.database;
        "specific_schema" "name" = &*routine.schema.name;
        "specific_name" "name" = specific_name(routine);
    }
}

system_table! {
    GENERATED_COLUMNS = "information_schema"."column_column_usage"(13275),
    |sources| generated_columns(sources),
    |(table, column, used)| {
        "table_catalog" "name" = sources.database;
        "table_schema" "name" = &*table.schema.name;
        "table_name" "name" = table.name.as_str();
        "column_name" "name" = used;
        "dependent_column" "name" = column.name.as_str();
    }
}

system_table! {
    COLUMN_DOMAINS = "information_schema"."column_domain_usage"(13280),
    |sources| column_domains(sources),
    |(table, column, domain)| {
        "domain_catalog" "name" = sources.database;
        "domain_schema" "name" = &*domain.schema.name;
        "domain_name" "name" = domain.name.as_str();
        "table_catalog" "name" = sources.database;
        "table_schema" "name" = &*table.schema.name;
        "table_name" "name" = table.name.as_str();
        "column_name" "name" = column.name.as_str();
    }
}

system_table! {
    COLUMN_TYPES = "information_schema"."column_udt_usage"(13290, PerObject(6)),
    |sources| columns(sources).filter(|(_, column)| sources.owns_type(&column.ty)),
    |(table, column)| {
        "udt_catalog" "name" = sources.database;
        "udt_schema" "name" = TypeColumns::of(sources, &column.ty).udt_schema;
        "udt_name" "name" = column.ty.internal_name();
        "table_catalog" "name" = sources.database;
        "table_schema" "name" by SchemaName = &*table.schema.name;
        "table_name" "name" by OwnerName = table.name.as_str();
        "column_name" "name" = column.name.as_str();
    }
}

system_table! {
    DOMAIN_TYPES = "information_schema"."domain_udt_usage"(13315),
    |sources| domain_types(sources),
    |(domain, base)| {
        "udt_catalog" "name" = sources.database;
        "udt_schema" "name" = TypeColumns::of(sources, base).udt_schema;
        "udt_name" "name" = base.internal_name();
        "domain_catalog" "name" = sources.database;
        "domain_schema" "name" = &*domain.schema.name;
        "domain_name" "name" = domain.name.as_str();
    }
}

system_table! {
    ROUTINE_COLUMNS = "information_schema"."routine_column_usage"(13348),
    |sources| routine_columns(sources),
    |(routine, table, column)| {
        "specific_catalog" "name" = sources.database;
        "specific_schema" "name" = &*routine.schema.name;
        "specific_name" "name" = specific_name(routine);
        "routine_catalog" "name" = sources.database;
        "routine_schema" "name" = &*routine.schema.name;
        "routine_name" "name" = routine.name.as_str();
        "table_catalog" "name" = sources.database;
        "table_schema" "name" = &*table.schema.name;
        "table_name" "name" = table.name.as_str();
        "column_name" "name" = column.name.as_str();
    }
}

system_table! {
    ROUTINE_ROUTINES = "information_schema"."routine_routine_usage"(13362),
    |sources| routine_uses(sources).filter_map(|(routine, used)| Some((routine, sources.owned_routine(used)?))),
    |(routine, used)| {
        "specific_catalog" "name" = sources.database;
        "specific_schema" "name" = &*routine.schema.name;
        "specific_name" "name" = specific_name(routine);
        "routine_catalog" "name" = sources.database;
        "routine_schema" "name" = &*used.schema.name;
        "routine_name" "name" = specific_name(used);
    }
}

system_table! {
    ROUTINE_SEQUENCES = "information_schema"."routine_sequence_usage"(13367),
    |sources| routine_uses(sources).filter_map(|(routine, used)| Some((routine, sources.owned_sequence(used)?))),
    |(routine, sequence)| {
        "specific_catalog" "name" = sources.database;
        "specific_schema" "name" = &*routine.schema.name;
        "specific_name" "name" = specific_name(routine);
        "routine_catalog" "name" = sources.database;
        "routine_schema" "name" = &*routine.schema.name;
        "routine_name" "name" = routine.name.as_str();
        "sequence_catalog" "name" = sources.database;
        "sequence_schema" "name" = &*sequence.schema.name;
        "sequence_name" "name" = sequence.name.as_str();
    }
}

system_table! {
    ROUTINE_TABLES = "information_schema"."routine_table_usage"(13372),
    |sources| routine_tables(sources),
    |(routine, table)| {
        "specific_catalog" "name" = sources.database;
        "specific_schema" "name" = &*routine.schema.name;
        "specific_name" "name" = specific_name(routine);
        "routine_catalog" "name" = sources.database;
        "routine_schema" "name" = &*routine.schema.name;
        "routine_name" "name" = routine.name.as_str();
        "table_catalog" "name" = sources.database;
        "table_schema" "name" = &*table.schema.name;
        "table_name" "name" = table.name.as_str();
    }
}

system_table! {
    TRIGGER_COLUMNS = "information_schema"."triggered_update_columns"(13435),
    |sources| trigger_columns(sources),
    |(table, trigger, column)| {
        "trigger_catalog" "name" = sources.database;
        "trigger_schema" "name" = &*table.schema.name;
        "trigger_name" "name" = trigger;
        "event_object_catalog" "name" = sources.database;
        "event_object_schema" "name" = &*table.schema.name;
        "event_object_table" "name" = table.name.as_str();
        "event_object_column" "name" = column.name.as_str();
    }
}

system_table! {
    VIEW_ROUTINES = "information_schema"."view_routine_usage"(13473),
    |sources| view_routines(sources),
    |(view, routine)| {
        "table_catalog" "name" = sources.database;
        "table_schema" "name" = &*view.schema.name;
        "table_name" "name" = view.name.as_str();
        "specific_catalog" "name" = sources.database;
        "specific_schema" "name" = &*routine.schema.name;
        "specific_name" "name" = specific_name(routine);
    }
}
