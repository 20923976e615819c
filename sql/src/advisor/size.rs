//! Chooses the distribution of a table that is too large for its home.
//!
//! A child is hashed like its parent if its key allows that, so that their joins and foreign key checks stay in one
//! replica set. Any other table is hashed by its whole key, which always spreads evenly.

use super::clause;
use super::groups::Layout;
use crate::catalog::definition::qualified_name;
use crate::catalog::{Catalog, ForeignKey, Table};
use crate::statistics::advice::PlacementAdvice;
use crate::table_statistics::TableStatistics;

/// Some key columns spread a table evenly if one of them has this many distinct values per replica set, and no value
/// with more than [`COMMON_SHARE_MAX`] of a set's rows.
const VALUES_PER_SET: f64 = 100.0;
const COMMON_SHARE_MAX: f64 = 0.25;

/// The positions in the child's key of the columns that refer to those by which the parent is or would be hashed.
fn parts_like_parent(child: &Table, key: &ForeignKey, catalog: &Catalog) -> Option<Vec<usize>> {
    let parent = catalog.table_by_id(key.parent).filter(|parent| parent.id != child.id)?;
    let part = |position: &usize| {
        let column = key.columns[key.referenced.iter().position(|id| *id == parent.columns[*position].id)?];
        child.key_columns().iter().position(|position| child.columns[*position].id == column)
    };
    parent.hash_columns().iter().map(part).collect()
}

fn spreads_evenly(table: &Table, parts: &[usize], estimates: &TableStatistics, sets: f64) -> bool {
    parts.iter().filter_map(|part| estimates.columns.get(&table.columns[table.key_columns()[*part]].id)).any(|column| {
        column.distinct >= VALUES_PER_SET * sets
            && column.most_common.first().is_none_or(|(_, share)| share * sets <= COMMON_SHARE_MAX)
    })
}

/// The change that spreads a table over `sets` replica sets.
pub(crate) fn advice(table: &Table, estimates: &TableStatistics, catalog: &Catalog, sets: usize) -> PlacementAdvice {
    let mut like_parents = table.foreign_keys.iter().filter_map(|key| parts_like_parent(table, key, catalog));
    let clause = match like_parents.find(|parts| spreads_evenly(table, parts, estimates, sets as f64)) {
        Some(parts) => clause(table, &Layout::Hash(parts)),
        // Without columns, the clause takes the primary key or the hidden row id.
        None => clause(table, &Layout::RowId),
    };
    PlacementAdvice {
        group: table.id,
        table: table.id,
        schema: (*table.schema.name).to_owned(),
        name: table.name.clone(),
        statement: format!("ALTER TABLE {} {clause}", qualified_name(&table.schema.name, &table.name)),
        reason: format!("It has {} MiB in one replica set", estimates.table_bytes() >> 20),
        ..PlacementAdvice::default()
    }
}
