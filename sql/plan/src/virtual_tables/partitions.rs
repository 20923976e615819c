//! Partitioned tables and indexes: `pg_inherits`, `pg_partitioned_table`, and the columns about them in other tables.

use super::relations::number;
use super::{Definition, TableContext, operator_classes, system_table, vector};
use crate::catalog::Column;
use crate::catalog::{Constraint, IndexKey, PartitionKey, Partitioning, Table, oids};
use crate::parse::ddl::{AccessMethod, Indexed};
use crate::types::Extended;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&INHERITS, &PARTITIONED_TABLE];

/// Whether the table or index with this OID is a partition.
pub(super) fn is_partition(sources: &TableContext<'_>, oid: u32) -> bool {
    match sources.catalog.table_by_id(oid) {
        Some(table) => table.parent.is_some(),
        None => sources.catalog.index(oid).is_some_and(|(table, _)| table.inherited_from(oid).is_some()),
    }
}

/// Whether the table or index with this OID has partitions.
pub(super) fn has_partitions(sources: &TableContext<'_>, oid: u32) -> bool {
    match sources.catalog.table_by_id(oid) {
        Some(table) => !table.partitions().is_empty() || table.has_children(),
        None => sources.catalog.index(oid).is_some_and(|(it, _)| !sources.catalog.index_partitions(it, oid).is_empty()),
    }
}

/// The OID of the parent's constraint that a constraint of a partition is inherited from.
pub(super) fn parent_constraint(sources: &TableContext<'_>, table: &Table, constraint: &Constraint<'_>) -> Option<u32> {
    let source =
        table.inherited_from(if let Constraint::Key(index) = constraint { index.id } else { constraint.id() })?;
    let oid = oids::constraint(oids::table_of_index(source).unwrap_or(source));
    sources.catalog.constraint(oid).map(|_| oid)
}

/// `attislocal` and `attinhcount` of a column of the relation with this OID.
pub(super) fn column_origin(sources: &TableContext<'_>, oid: u32, column: Option<&Column>) -> (bool, i32) {
    match (column, sources.catalog.table_by_id(oid)) {
        (None, _) => (true, 0),
        _ if is_partition(sources, oid) => (false, 1),
        (Some(column), Some(table)) => {
            (table.is_local_column(column.id), sources.catalog.column_sources(table, &column.name) as i32)
        }
        (_, None) => (true, 0),
    }
}

/// `conislocal` and `coninhcount`.
pub(super) fn constraint_origin(sources: &TableContext<'_>, table: &Table, constraint: &Constraint<'_>) -> (bool, i32) {
    match constraint {
        _ if parent_constraint(sources, table, constraint).is_some() => (false, 1),
        Constraint::NotNull { column, .. } => {
            let column = table.column_by_id(*column);
            let parents = sources.catalog.parents_of(table).into_iter().chain(sources.catalog.parent_of(table));
            let count = parents.filter(|it| it.column(&column.name).is_some_and(|at| it.columns[at].not_null)).count();
            (count == 0 || (table.parent.is_none() && table.is_local_column(column.id)), count as i32)
        }
        Constraint::Check(check) => (
            !table.inheritance.nonlocal_checks.contains(&check.id),
            sources.catalog.check_sources(table, &check.name) as i32,
        ),
        _ => (true, 0),
    }
}

/// Each partition or child with a parent, and that parent's ordinal.
fn links<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = ((u32, u32), i32)> + use<'a> {
    sources.tables().flat_map(|table| {
        let indexes = table.visible_indexes().filter_map(|index| Some((index.id, table.inherited_from(index.id)?)));
        let of_partition = table.parent.iter().map(|parent| (table.id, parent.table)).chain(indexes);
        let of_child = table.inheritance.parents.iter().map(|parent| (table.id, *parent)).zip(1..);
        of_partition.map(|link| (link, 1)).chain(of_child)
    })
}

system_table! {
    INHERITS = "pg_catalog"."pg_inherits"(2611, PerObject(1)), |sources| links(sources), |((child, parent), ordinal)| {
        "inhrelid" "oid" by Oid = Value::Oid(child);
        "inhparent" "oid" = Value::Oid(parent);
        "inhseqno" "int4" = ordinal;
        "inhdetachpending" "bool" = false;
    }
}

fn partitioned<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = (&'a Table, &'a Partitioning)> + use<'a> {
    sources.tables().filter_map(|table| Some((&**table, table.partitioning.as_deref()?)))
}

/// Each part of a partition key as that of a btree index.
fn as_index_keys(partitioning: &Partitioning) -> impl Iterator<Item = IndexKey> {
    partitioning.keys.iter().cloned().map(|PartitionKey { source, ty, order }| IndexKey {
        order,
        indexed: source,
        ty,
        descending: false,
        nulls_first: false,
        class: None,
    })
}

/// 0 for an expression.
fn column_number(key: IndexKey) -> Value {
    number(key.column().map_or(0, |id| id + 1))
}

fn expressions(sources: &TableContext<'_>, table: &Table, partitioning: &Partitioning) -> Option<String> {
    let texts = partitioning.keys.iter().filter_map(|key| match &key.source {
        Indexed::Expression(text) => Some(sources.show(table, text)),
        Indexed::Column(_) => None,
    });
    Some(Vec::from_iter(texts).join(", ")).filter(|all| !all.is_empty())
}

system_table! {
    PARTITIONED_TABLE = "pg_catalog"."pg_partitioned_table"(3350, PerObject(1)),
    |sources| partitioned(sources),
    |(table, partitioning)| {
        "partrelid" "oid" by Oid = Value::Oid(table.id);
        "partstrat" "char" = &partitioning.strategy.word()[..1];
        "partnatts" "int2" = number(partitioning.keys.len());
        "partdefid" "oid" = Value::Oid(partitioning.default_partition().unwrap_or(0));
        "partattrs" "int2vector" = vector(Extended::Int2Vector, as_index_keys(partitioning).map(column_number));
        "partclass" "oidvector" =
            vector(Extended::OidVector, as_index_keys(partitioning)
                .map(|it| operator_classes::oid(AccessMethod::Btree, &it)));
        "partcollation" "oidvector" =
            vector(Extended::OidVector, as_index_keys(partitioning)
                .map(|key| super::collations::of_key(sources.catalog, table, &key)));
        "partexprs" "text" = expressions(sources, table, partitioning);
    }
}
