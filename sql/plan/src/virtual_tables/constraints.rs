//! Constraints: `pg_constraint`, and their views in `information_schema`.

use std::collections::BTreeSet;

use super::information_schema::yes;
use super::partitions::constraint_origin;
use super::partitions::parent_constraint;
use super::relations::number;
use super::{Definition, TableContext, array, system_table};
use crate::catalog::{Catalog, Check, Constraint, Index, Link, Role, Table, oids};
use crate::functions::{BinaryOp, operator_oid};
use crate::parse::ddl::{Action, Timing};
use crate::types::Type;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] =
    &[&CONSTRAINT, &TABLE_CONSTRAINTS, &KEY_COLUMNS, &CONSTRAINT_COLUMNS, &CONSTRAINT_TABLES, &REFERENTIAL, &CHECKS];

fn link_of<'c>(catalog: &'c Catalog, table: &Table, constraint: &Constraint<'_>) -> Option<Link<'c>> {
    if let Constraint::Foreign(key) = constraint { catalog.link(table.id, key.id).ok() } else { None }
}

fn check_of<'c>(constraint: &Constraint<'c>) -> Option<&'c Check> {
    if let Constraint::Check(check) = constraint { Some(check) } else { None }
}

fn constraints<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = (&'a Table, Constraint<'a>)> + use<'a> {
    with_triggers(sources).filter(|(_, it)| !matches!(it, Constraint::Trigger(_)) && it.kind() != "EXCLUDE")
}

fn exclusion_of<'c>(constraint: &'c Constraint<'_>) -> Option<&'c Index> {
    if let Constraint::Key(index) = constraint { (index.role == Role::Exclusion).then_some(&**index) } else { None }
}

/// `contype`. For version 15, pg_dump would write a key WITHOUT OVERLAPS as a plain key. It copies the definition of an
/// exclusion constraint instead.
fn kind_letter(sources: &TableContext<'_>, constraint: &Constraint<'_>) -> String {
    match exclusion_of(constraint) {
        Some(index) if index.temporal_role.is_none() || !sources.settings.reports_18() => "x".to_owned(),
        _ => constraint.kind()[..1].to_lowercase(),
    }
}

fn exclusion_operators(index: &Index) -> Value {
    let operator = |at: usize| {
        let (symbol, ty) = (BinaryOp::from_symbol(&index.exclusion[at].symbol)?, &index.keys[at].ty);
        operator_oid(symbol, ty, ty)
    };
    array(Type::Oid, index.written_order().into_iter().map(|at| Value::Oid(operator(at).unwrap_or(0))))
}

/// Only `pg_constraint` lists constraint triggers and exclusion constraints.
fn with_triggers<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = (&'a Table, Constraint<'a>)> + use<'a> {
    // The key of a materialized view is only an index in PostgreSQL's terms.
    let tables = sources.tables().filter(|table| !table.view.as_ref().is_some_and(|view| view.is_materialized));
    tables.flat_map(|table| table.constraints().map(move |constraint| (&**table, constraint)))
}

fn all<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (Option<Link<'a>>, &'a Table, Constraint<'a>)> {
    constraints(sources).map(|(table, constraint)| (link_of(sources.catalog, table, &constraint), table, constraint))
}

/// The constraints of tables and the checks of domains.
fn with_domains<'a>(
    sources: &'a TableContext<'_>,
) -> impl Iterator<Item = (Option<Link<'a>>, &'a Table, Constraint<'a>)> {
    let shapes = sources.type_definitions().map(|definition| &definition.shape);
    let of_tables = with_triggers(sources).map(|(table, it)| (link_of(sources.catalog, table, &it), table, it));
    of_tables.chain(shapes.flat_map(|shape| shape.constraints().map(move |check| (None, shape, check))))
}

/// From version 18 on, `pg_constraint` has a row for each NOT NULL column.
fn not_null<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (Option<Link<'a>>, &'a Table, Constraint<'a>)> {
    let tables = sources.tables().filter(|_| sources.settings.reports_18());
    tables.flat_map(|table| table.not_null_constraints().map(move |constraint| (None, &**table, constraint)))
}

fn is_not_inherited(table: &Table, constraint: &Constraint<'_>) -> bool {
    match constraint {
        Constraint::Check(check) => table.inheritance.private_checks.contains(&check.id),
        Constraint::NotNull { .. } => false,
        Constraint::Key(index) => table.inherited_from(index.id).is_none(),
        _ => true,
    }
}

fn is_domain(sources: &TableContext<'_>, owner: &Table) -> bool {
    sources.catalog.type_definition(owner.id).is_some()
}

fn keys<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (Option<Link<'a>>, &'a Table, Constraint<'a>)> {
    all(sources).filter(|(.., constraint)| check_of(constraint).is_none())
}

/// Before version 18 a NOT NULL constraint has no name, so `information_schema` makes one of OIDs.
pub(super) fn numbered_not_null(table: &Table, column: usize) -> String {
    format!("{}_{}_{}_not_null", table.schema.oid(), table.id, column + 1)
}

/// The constraints of a table as the standard sees them, which counts NOT NULL as a check.
fn standard_constraints<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (&'a Table, Constraint<'a>)> {
    let not_null = sources.tables().flat_map(|table| table.not_null_constraints().map(move |it| (&**table, it)));
    constraints(sources).chain(not_null.map(|(table, constraint)| match constraint {
        Constraint::NotNull { id, column, .. } if !sources.settings.reports_18() => {
            (table, Constraint::NotNull { id, column, name: numbered_not_null(table, column) })
        }
        named => (table, named),
    }))
}

/// The schema, name and clause of each check. Those that partitions and children repeat are listed once.
fn check_clauses<'a>(sources: &'a TableContext<'_>) -> BTreeSet<(&'a str, String, String)> {
    let shapes = sources.type_definitions().map(|definition| &definition.shape);
    let all = standard_constraints(sources).chain(shapes.flat_map(|it| it.constraints().map(move |check| (it, check))));
    let clause = |table: &Table, constraint: &Constraint<'_>| match constraint {
        Constraint::Check(check) if sources.settings.reports_18() => Some(sources.show(table, &check.expression)),
        Constraint::Check(check) => {
            Some(format!("({}){}", sources.show(table, &check.expression), if check.valid { "" } else { " NOT VALID" }))
        }
        Constraint::NotNull { column, .. } => Some(format!("{} IS NOT NULL", table.column_by_id(*column).name)),
        _ => None,
    };
    let owned = all.filter(|(table, _)| sources.rights.owns(&table.acl));
    owned.filter_map(|(table, it)| Some((&*table.schema.name, it.name().to_owned(), clause(table, &it)?))).collect()
}

/// The `=` operators of a foreign key, each between the two types that `operands` picks from the parent's and the
/// child's.
fn equality_operators(link: Link<'_>, operands: fn([&Type; 2]) -> [&Type; 2]) -> Value {
    let operator = |(parent, child): (&usize, &usize)| {
        let [left, right] = operands([&link.parent.layout[*parent], &link.child.layout[*child]]);
        Value::Oid(operator_oid(BinaryOp::Equal, left, right).unwrap_or(0))
    };
    array(Type::Oid, link.key.referenced.iter().zip(&link.key.columns).map(operator))
}

/// NULL for none.
fn column_numbers(ids: &[usize]) -> Value {
    (!ids.is_empty()).then(|| array(Type::Int16, ids.iter().map(|id| number(id + 1)))).into()
}

fn letter(action: Action) -> &'static str {
    match action {
        Action::NoAction => "a",
        Action::Restrict => "r",
        Action::Cascade => "c",
        Action::SetNull => "n",
        Action::SetDefault => "d",
    }
}

system_table! {
    CONSTRAINT = "pg_catalog"."pg_constraint"(2606, PerObject(2)),
    |sources| with_domains(sources).chain(not_null(sources)), |(link, table, constraint)| {
        "oid" "oid" by Oid = Value::Oid(oids::constraint(constraint.id()));
        "conname" "name" by ConstraintName = constraint.name();
        "connamespace" "oid" by SchemaOid = Value::Oid(table.schema.oid());
        "contype" "char" = kind_letter(sources, &constraint);
        "condeferrable" "bool" = constraint.timing() != Timing::NotDeferrable;
        "condeferred" "bool" = constraint.timing() == Timing::InitiallyDeferred;
        "convalidated" "bool" = constraint.is_valid();
        "conrelid" "oid" by OwnerOid = Value::Oid(if is_domain(sources, table) { 0 } else { table.id });
        "contypid" "oid" by OwnerOid = Value::Oid(if is_domain(sources, table) { table.id } else { 0 });
        "conindid" "oid" by ReferencedOid = Value::Oid(match &constraint {
            Constraint::Key(index) => index.id,
            _ => link.map_or(0, |link| link.visible_index().0),
        });
        "conparentid" "oid" = Value::Oid(
            parent_constraint(sources, table, &constraint).filter(|_| check_of(&constraint).is_none()).unwrap_or(0)
        );
        "confrelid" "oid" by ReferencedOid = Value::Oid(link.map_or(0, |link| link.parent.id));
        "confupdtype" "char" = link.map_or(" ", |link| letter(link.key.on_update));
        "confdeltype" "char" = link.map_or(" ", |link| letter(link.key.on_delete));
        "confmatchtype" "char" = link.map_or(" ", |link| if link.key.match_full { "f" } else { "s" });
        "conislocal" "bool" = constraint_origin(sources, table, &constraint).0;
        "coninhcount" "int4" = constraint_origin(sources, table, &constraint).1;
        "connoinherit" "bool" =
            is_not_inherited(table, &constraint);
        "conkey" "int2[]" = (!is_domain(sources, table)).then(|| column_numbers(&constraint.columns(table)));
        "confkey" "int2[]" = link.map(|link| column_numbers(&link.key.referenced));
        "conpfeqop" "oid[]" = link.map(|link| equality_operators(link, |both| both));
        "conppeqop" "oid[]" = link.map(|link| equality_operators(link, |[parent, _]| [parent, parent]));
        "conffeqop" "oid[]" = link.map(|link| equality_operators(link, |[_, child]| [child, child]));
        "confdelsetcols" "int2[]" = link.map(|link| column_numbers(&link.key.set_on_delete));
        "conexclop" "oid[]" = exclusion_of(&constraint).map(exclusion_operators);
        "conbin" "text" = check_of(&constraint).map(|check| sources.show(table, &check.expression));
        "conenforced" "bool" = constraint.is_enforced();
        "conperiod" "bool" = exclusion_of(&constraint).is_some_and(|index| index.temporal_role.is_some());
    }
}

system_table! {
    TABLE_CONSTRAINTS = "information_schema"."table_constraints"(13104, PerObject(2)),
    |sources| standard_constraints(sources).filter(|(table, _)| sources.shows_constraints(table)),
    |(table, constraint)| {
        "constraint_catalog" "name" = sources.database;
        "constraint_schema" "name" by SchemaName = &*table.schema.name;
        "constraint_name" "name" by ConstraintName = constraint.name();
        "table_catalog" "name" = sources.database;
        "table_schema" "name" by SchemaName = &*table.schema.name;
        "table_name" "name" by OwnerName = table.name.as_str();
        "constraint_type" "varchar" =
            if let Constraint::NotNull { .. } = constraint { "CHECK" } else { constraint.kind() };
        "is_deferrable" "varchar" = yes(constraint.timing() != Timing::NotDeferrable);
        "initially_deferred" "varchar" = yes(constraint.timing() == Timing::InitiallyDeferred);
        "enforced" "varchar" = yes(constraint.is_enforced());
        "nulls_distinct" "varchar" = match &constraint {
            Constraint::Key(index) if index.declared_role() == Role::Unique => Some(yes(!index.nulls_not_distinct)),
            _ => None,
        };
    }
}

system_table! {
    KEY_COLUMNS = "information_schema"."key_column_usage"(13105, PerObject(2)),
    |sources| keys(sources).flat_map(|(link, table, key)| {
        key.columns(table).into_iter().enumerate().map(move |column| (link, table, key.name().to_owned(), column))
    }).filter(|(_, table, _, (_, id))| sources.shows_column(table, *id)),
    |(link, table, name, (at, id))| {
        "constraint_catalog" "name" = sources.database;
        "constraint_schema" "name" by SchemaName = &*table.schema.name;
        "constraint_name" "name" by ConstraintName = name;
        "table_catalog" "name" = sources.database;
        "table_schema" "name" by SchemaName = &*table.schema.name;
        "table_name" "name" by OwnerName = table.name.as_str();
        "column_name" "name" = table.column_by_id(id).name.as_str();
        "ordinal_position" "int4" = at as i32 + 1;
        "position_in_unique_constraint" "int4" =
            link.and_then(|link| Some(link.index.key_position(link.key.referenced[at])? as i32 + 1));
    }
}

system_table! {
    CONSTRAINT_COLUMNS = "information_schema"."constraint_column_usage"(13106, PerObject(2)),
    |sources| all(sources).flat_map(|(link, table, constraint)| {
        let schema = &*table.schema.name;
        let (table, ids) = link.map_or((table, constraint.columns(table)), |link| (link.parent, link.key.referenced.clone()));
        ids.into_iter().map(move |id| (table, id, schema, constraint.name().to_owned()))
    }).filter(|(table, ..)| sources.rights.owns(&table.acl)),
    |(table, id, schema, name)| {
        "table_catalog" "name" = sources.database;
        "table_schema" "name" = &*table.schema.name;
        "table_name" "name" by ReferencedName = table.name.as_str();
        "column_name" "name" = table.column_by_id(id).name.as_str();
        "constraint_catalog" "name" = sources.database;
        "constraint_schema" "name" by SchemaName = schema;
        "constraint_name" "name" by ConstraintName = name;
    }
}

system_table! {
    CONSTRAINT_TABLES = "information_schema"."constraint_table_usage"(13011, PerObject(2)),
    |sources| keys(sources).filter(|(link, table, _)| sources.rights.owns(&link.map_or(*table, |it| it.parent).acl)),
    |(link, table, key)| {
        "table_catalog" "name" = sources.database;
        "table_schema" "name" = &*link.map_or(table, |link| link.parent).schema.name;
        "table_name" "name" by ReferencedName = link.map_or(table, |link| link.parent).name.as_str();
        "constraint_catalog" "name" = sources.database;
        "constraint_schema" "name" by SchemaName = &*table.schema.name;
        "constraint_name" "name" by ConstraintName = key.name();
    }
}

system_table! {
    REFERENTIAL = "information_schema"."referential_constraints"(13014, PerObject(1)),
    |sources| all(sources)
        .filter_map(|(link, ..)| link.filter(|link| sources.shows_constraints(link.child)))
        .map(|link| (link, link.index.role != Role::Plain)),
    |(link, to_constraint)| {
        "constraint_catalog" "name" = sources.database;
        "constraint_schema" "name" by SchemaName = &*link.child.schema.name;
        "constraint_name" "name" by ConstraintName = link.key.name.as_str();
        "unique_constraint_catalog" "name" = to_constraint.then_some(sources.database);
        "unique_constraint_schema" "name" = to_constraint.then_some(&*link.parent.schema.name);
        "unique_constraint_name" "name" by ReferencedName = to_constraint.then_some(link.visible_index().1);
        "match_option" "varchar" = if link.key.match_full { "FULL" } else { "NONE" };
        "update_rule" "varchar" = link.key.on_update.words();
        "delete_rule" "varchar" = link.key.on_delete.words();
    }
}

system_table! {
    CHECKS = "information_schema"."check_constraints"(13010, PerObject(1)),
    |sources| check_clauses(sources),
    |(schema, name, clause)| {
        "constraint_catalog" "name" = sources.database;
        "constraint_schema" "name" by SchemaName = schema;
        "constraint_name" "name" by ConstraintName = name;
        "check_clause" "varchar" = clause;
    }
}
