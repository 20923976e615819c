//! Indexes: `pg_index` and `pg_indexes`.

use std::borrow::Cow;

use super::relations::number;
use super::{Definition, TableContext, operator_classes, system_table, vector};
use crate::catalog::definition::index_definition;
use crate::catalog::{Index, IndexKey, Role, Table};
use crate::parse::ddl::Timing;
use crate::types::Extended;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&INDEX, &PG_INDEXES];

pub(super) fn indexes<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = (&'a Table, Cow<'a, Index>)> + use<'a> {
    sources.tables().flat_map(|table| table.visible_indexes().map(move |index| (&**table, Index::as_written(index))))
}

/// 0 for an expression.
fn column_numbers(index: &Index) -> Value {
    let ids = index.keys.iter().map(IndexKey::column).chain(index.include.iter().copied().map(Some));
    vector(Extended::Int2Vector, ids.map(|id| number(id.map_or(0, |id| id + 1))))
}

fn expressions(sources: &TableContext<'_>, table: &Table, index: &Index) -> Option<String> {
    let all: Vec<_> =
        index.keys.iter().filter_map(IndexKey::expression).map(|text| sources.show(table, text)).collect();
    (!all.is_empty()).then(|| all.join(", "))
}

fn options(part: &IndexKey) -> Value {
    Value::Int16(i16::from(part.descending) | i16::from(part.nulls_first) << 1)
}

system_table! {
    INDEX = "pg_catalog"."pg_index"(2610, PerObject(2)),
    |sources| indexes(sources),
    |(table, index)| {
        "indexrelid" "oid" by Oid = Value::Oid(index.id);
        "indrelid" "oid" by OwnerOid = Value::Oid(table.id);
        "indnatts" "int2" = number(index.keys.len() + index.include.len());
        "indnkeyatts" "int2" = number(index.keys.len());
        "indisunique" "bool" = index.is_declared_unique();
        "indnullsnotdistinct" "bool" = index.nulls_not_distinct;
        "indisprimary" "bool" = index.declared_role() == Role::Primary;
        "indisexclusion" "bool" = index.role == Role::Exclusion;
        "indimmediate" "bool" = index.timing == Timing::NotDeferrable;
        "indisclustered" "bool" = false;
        "indisvalid" "bool" = !index.building && sources.catalog.is_index_complete(table, index.id);
        "indcheckxmin" "bool" = false;
        "indisready" "bool" = true;
        "indislive" "bool" = true;
        "indisreplident" "bool" = table.replica_identity == crate::parse::ddl::ReplicaIdentity::Index(index.id);
        "indkey" "int2vector" = column_numbers(&index);
        "indcollation" "oidvector" =
            vector(Extended::OidVector, index.keys.iter()
                .map(|part| super::collations::of_key(sources.catalog, table, part)));
        "indclass" "oidvector" =
            vector(Extended::OidVector, index.keys.iter().map(|part| operator_classes::oid(index.method.kind, part)));
        "indoption" "int2vector" = vector(Extended::Int2Vector, index.keys.iter().map(options));
        "indexprs" "text" = expressions(sources, table, &index);
        "indpred" "text" = index.predicate.as_ref().map(|text| sources.show(table, text));
    }
}

system_table! {
    PG_INDEXES = "pg_catalog"."pg_indexes"(12043, PerObject(2)),
    |sources| indexes(sources),
    |(table, index)| {
        "schemaname" "name" by SchemaName = &*table.schema.name;
        "tablename" "name" by OwnerName = table.name.as_str();
        "indexname" "name" by Name = index.name.as_str();
        "tablespace" "name" = Value::Null;
        "indexdef" "text" = index_definition(table, &sources.catalog.with_visible_classes(&index, &sources.context.search_path()?), false, &|text| sources.show(table, text));
    }
}
