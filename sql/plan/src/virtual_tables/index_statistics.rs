//! `pg_stat_user_indexes` and the `pg_statio` views. Tools read them to list relations.
//!
//! Only scans are counted, by queries on all gateways. The other counters are 0.

use std::borrow::Cow;

use super::activity::count;
use super::indexes::indexes;
use super::{Definition, TableContext, system_table};
use crate::catalog::{Index, Table};
use crate::error::Error;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] =
    &[&USER_INDEXES, &ALL_INDEXES, &USER_INDEX_IO, &ALL_INDEX_IO, &USER_TABLE_IO, &ALL_TABLE_IO];

/// Each index with the number of its scans.
fn scan_counts<'a>(
    sources: &TableContext<'a>,
) -> Result<impl Iterator<Item = (&'a Table, Cow<'a, Index>, u64)> + use<'a>, Error> {
    let used = sources.gateways.tables()?;
    Ok(indexes(sources).map(move |(table, index)| {
        let of = |id: u32| used.get(&id).copied().unwrap_or_default();
        let scans = match index.is_row_index() {
            // Reads by primary key are the most frequent ones, and are counted only with their table.
            true => of(table.id).lookups.saturating_sub(table.indexes.iter().map(|it| of(it.id).scans).sum()),
            false => of(index.id).scans,
        };
        (table, index, scans)
    }))
}

system_table! {
    USER_INDEXES = "pg_catalog"."pg_stat_user_indexes"(12192, PerObject(2)),
    |sources| scan_counts(sources)?, |(table, index, scans)| {
        "relid" "oid" by OwnerOid = Value::Oid(table.id);
        "indexrelid" "oid" by Oid = Value::Oid(index.id);
        "schemaname" "name" by SchemaName = &*table.schema.name;
        "relname" "name" by OwnerName = table.name.as_str();
        "indexrelname" "name" by Name = index.name.as_str();
        "idx_scan" "int8" = count(scans);
        "idx_tup_read" "int8" = 0i64;
        "idx_tup_fetch" "int8" = 0i64;
        "last_idx_scan" "timestamptz" = Value::Null;
    }
}

system_table! {
    USER_INDEX_IO = "pg_catalog"."pg_statio_user_indexes"(12205, PerObject(2)),
    |sources| indexes(sources), |(table, index)| {
        "relid" "oid" by OwnerOid = Value::Oid(table.id);
        "indexrelid" "oid" by Oid = Value::Oid(index.id);
        "schemaname" "name" by SchemaName = &*table.schema.name;
        "relname" "name" by OwnerName = table.name.as_str();
        "indexrelname" "name" by Name = index.name.as_str();
        "idx_blks_read" "int8" = 0i64;
        "idx_blks_hit" "int8" = 0i64;
    }
}

system_table! {
    USER_TABLE_IO = "pg_catalog"."pg_statio_user_tables"(12179, PerObject(1)),
    |sources| sources.tables().filter(|table| table.has_storage()), |table| {
        "relid" "oid" by Oid = Value::Oid(table.id);
        "schemaname" "name" by SchemaName = &*table.schema.name;
        "relname" "name" by Name = table.name.as_str();
        "heap_blks_read" "int8" = 0i64;
        "heap_blks_hit" "int8" = 0i64;
        "idx_blks_read" "int8" = 0i64;
        "idx_blks_hit" "int8" = 0i64;
        "toast_blks_read" "int8" = Value::Null;
        "toast_blks_hit" "int8" = Value::Null;
        "tidx_blks_read" "int8" = Value::Null;
        "tidx_blks_hit" "int8" = Value::Null;
    }
}

// System tables have neither indexes nor blocks.
static ALL_INDEXES: Definition = Definition { name: "pg_stat_all_indexes", oid: 12183, ..USER_INDEXES };
static ALL_INDEX_IO: Definition = Definition { name: "pg_statio_all_indexes", oid: 12196, ..USER_INDEX_IO };
static ALL_TABLE_IO: Definition = Definition { name: "pg_statio_all_tables", oid: 12170, ..USER_TABLE_IO };
