//! This gateway's table estimates in the system tables: `pg_stats`, `pg_statistic`, and the sizes in `pg_class`.
//!
//! Reading them never waits for a sample. Missing and stale estimates are refreshed in the background.

use std::sync::Arc;

use super::{Definition, TableContext, array, system_table};
use crate::catalog::{Column, Index, Table};
use crate::format::to_text;
use crate::functions::listed_operators;
use crate::parse::privileges::Privileges;
use crate::table_statistics::{ColumnStatistics, PAGE_BYTES};
use crate::types::Type;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&STATS, &STATISTIC];

/// Above this share of the rows, `n_distinct` is a negative fraction, as in PostgreSQL.
const DISTINCT_SCALES_FROM: f64 = 0.1;

/// `pg_class.relpages` and `reltuples`.
#[derive(Clone, Copy)]
pub(super) struct RelationSize {
    pub(super) pages: i32,
    pub(super) tuples: f32,
}

impl RelationSize {
    /// PostgreSQL's values for a relation that was never analyzed.
    pub(super) const UNKNOWN: RelationSize = RelationSize { pages: 0, tuples: -1.0 };

    /// The size of a table, or of one of its indexes.
    pub(super) fn of(sources: &TableContext<'_>, table: &Table, index: Option<&Index>) -> RelationSize {
        let Some(estimates) = sources.context.displayed_statistics(table) else { return RelationSize::UNKNOWN };
        let (tuples, bytes) = match index {
            Some(index) => (estimates.index_entries(index), estimates.index_bytes(index)),
            None => (estimates.rows, estimates.table_bytes()),
        };
        RelationSize { pages: i32::try_from(bytes / PAGE_BYTES).unwrap_or(i32::MAX), tuples: tuples as f32 }
    }
}

/// The columns that have estimates and that the role may read, each with its table's row count.
fn readable<'a>(sources: &TableContext<'a>) -> Vec<(&'a Arc<Table>, &'a Column, ColumnStatistics, f64)> {
    let mut found = Vec::new();
    for table in sources.tables().filter(|table| table.has_storage() && !table.enforces_policies(sources.rights)) {
        let may_read = |column: &&Column| sources.rights.has(&table.acl, Privileges::SELECT, |id| id == column.id);
        let mut columns = table.columns.iter().filter(may_read).peekable();
        let estimates = columns.peek().and_then(|_| sources.context.displayed_statistics(table));
        if let Some(estimates) = estimates.filter(|estimates| estimates.rows > 0.0) {
            let row =
                |column: &'a Column| Some((table, column, estimates.columns.get(&column.id)?.clone(), estimates.rows));
            found.extend(columns.filter_map(row));
        }
    }
    found
}

/// An array, or NULL if it would be empty.
fn list(element: Type, values: Vec<Value>) -> Value {
    if values.is_empty() { Value::Null } else { array(element, values) }
}

fn texts<'a>(sources: &TableContext<'_>, values: impl Iterator<Item = &'a Value>) -> Value {
    list(Type::Text, values.map(|value| to_text(value, sources.context.format()).into()).collect())
}

fn frequencies(estimates: &ColumnStatistics) -> Value {
    list(Type::Float4, estimates.most_common.iter().map(|(_, share)| Value::Float4(*share as f32)).collect())
}

/// The OID of the operator that a slot of `pg_statistic` was computed with; 0 for an unused slot.
fn operator(name: &str, column: &Column, is_unused: bool) -> Value {
    let ty = column.ty.oid();
    let found = listed_operators().iter().find(|it| !is_unused && (it.name, it.left, it.right) == (name, ty, ty));
    Value::Oid(found.map_or(0, |it| it.oid()))
}

fn n_distinct(distinct: f64, rows: f64) -> f32 {
    (if distinct > DISTINCT_SCALES_FROM * rows { -distinct / rows } else { distinct }) as f32
}

system_table! {
    STATS = "pg_catalog"."pg_stats"(12053, PerObject(6)),
    |sources| readable(sources), |(table, column, estimates, rows)| {
        "schemaname" "name" by SchemaName = &*table.schema.name;
        "tablename" "name" by OwnerName = table.name.as_str();
        "attname" "name" = column.name.as_str();
        "inherited" "bool" = false;
        "null_frac" "float4" = estimates.null_fraction as f32;
        "avg_width" "int4" = estimates.width.round() as i32;
        "n_distinct" "float4" = n_distinct(estimates.distinct, rows);
        "most_common_vals" "text[]" = texts(sources, estimates.most_common.iter().map(|(value, _)| value));
        "most_common_freqs" "float4[]" = frequencies(&estimates);
        "histogram_bounds" "text[]" = texts(sources, estimates.histogram.iter());
        "correlation" "float4" = Value::Null;
        "most_common_elems" "text[]" = Value::Null;
        "most_common_elem_freqs" "float4[]" = Value::Null;
        "elem_count_histogram" "float4[]" = Value::Null;
        "range_length_histogram" "text[]" = Value::Null;
        "range_empty_frac" "float4" = Value::Null;
        "range_bounds_histogram" "text[]" = Value::Null;
    }
}

// The first slot has the most common values, and the second the histogram.
system_table! {
    STATISTIC = "pg_catalog"."pg_statistic"(2619, PerObject(6)),
    |sources| readable(sources), |(table, column, estimates, rows)| {
        "starelid" "oid" by OwnerOid = Value::Oid(table.id);
        "staattnum" "int2" = column.number();
        "stainherit" "bool" = false;
        "stanullfrac" "float4" = estimates.null_fraction as f32;
        "stawidth" "int4" = estimates.width.round() as i32;
        "stadistinct" "float4" = n_distinct(estimates.distinct, rows);
        "stakind1" "int2" = if estimates.most_common.is_empty() { 0i16 } else { 1 };
        "stakind2" "int2" = if estimates.histogram.is_empty() { 0i16 } else { 2 };
        "stakind3" "int2" = 0i16;
        "stakind4" "int2" = 0i16;
        "stakind5" "int2" = 0i16;
        "staop1" "oid" = operator("=", column, estimates.most_common.is_empty());
        "staop2" "oid" = operator("<", column, estimates.histogram.is_empty());
        "staop3" "oid" = Value::Oid(0);
        "staop4" "oid" = Value::Oid(0);
        "staop5" "oid" = Value::Oid(0);
        "stacoll1" "oid" = Value::Oid(0);
        "stacoll2" "oid" = Value::Oid(0);
        "stacoll3" "oid" = Value::Oid(0);
        "stacoll4" "oid" = Value::Oid(0);
        "stacoll5" "oid" = Value::Oid(0);
        "stanumbers1" "float4[]" = frequencies(&estimates);
        "stanumbers2" "float4[]" = Value::Null;
        "stanumbers3" "float4[]" = Value::Null;
        "stanumbers4" "float4[]" = Value::Null;
        "stanumbers5" "float4[]" = Value::Null;
        "stavalues1" "text[]" = texts(sources, estimates.most_common.iter().map(|(value, _)| value));
        "stavalues2" "text[]" = texts(sources, estimates.histogram.iter());
        "stavalues3" "text[]" = Value::Null;
        "stavalues4" "text[]" = Value::Null;
        "stavalues5" "text[]" = Value::Null;
    }
}
