//! Estimates from a weighted sample of row blocks.
//!
//! Neighboring rows often share a value, as the lines of one order do, so a duplicate within a block says little about
//! the table. The unit of evidence is therefore the *run*: consecutive sampled rows with one value. A sample that holds
//! every row gives exact results.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::walk::Sample;
use crate::cancel::yield_now;
use crate::catalog::{Index, Statistics, Table};
use crate::error::Error;
use crate::key::STORAGE_ID_LENGTH;
use crate::logical::target::codec;
use crate::storage::StoredRow;
use crate::table_statistics::{ColumnStatistics, TableStatistics};
use crate::value::Value;

/// The maximum number of common values, and of histogram buckets: for one column, and for all of a table's columns.
const COLUMN_TARGET: usize = 64;
const TABLE_TARGET: usize = 2048;
const COLUMN_TARGET_MIN: usize = 4;
/// A wider value is never listed as common, and is shortened or left out in a histogram.
const VALUE_BYTES_MAX: usize = 128;
/// A value with more runs than this is certain to be sampled, and says nothing about unseen values.
const RARE_RUNS_MAX: usize = 10;
/// A common value needs this many runs, or this fraction of all rows.
const COMMON_RUNS_MIN: usize = 4;
const COMMON_FRACTION: f64 = 0.02;
/// The maximum number of quantiles of an index. An index keeps at least half this many.
const QUANTILES_MAX: f64 = 32.0;

/// One sampled row's value; `None` is NULL.
struct Cell<T> {
    value: Option<T>,
    weight: f64,
    /// The previous cell is from the preceding row of the table.
    is_adjacent: bool,
}

/// All occurrences of one value in the sample.
struct Group<'a, T> {
    value: &'a T,
    rows: usize,
    runs: usize,
    weight: f64,
}

fn cells<'a, T>(
    sample: &'a Sample,
    mut value_of: impl FnMut(&'a StoredRow) -> Result<Option<T>, Error>,
) -> Result<Vec<Cell<T>>, Error> {
    let mut cells = Vec::new();
    for block in &sample.blocks {
        for (position, row) in block.rows.iter().enumerate() {
            cells.push(Cell { value: value_of(row)?, weight: block.weight, is_adjacent: position > 0 });
        }
    }
    Ok(cells)
}

/// The non-NULL values, ascending.
fn groups<T: Ord>(cells: &[Cell<T>]) -> Vec<Group<'_, T>> {
    let mut groups = Vec::with_capacity(cells.len());
    for run in cells.chunk_by(|a, b| a.value == b.value) {
        let weight = run.iter().map(|cell| cell.weight).sum();
        groups.extend(run[0].value.as_ref().map(|value| Group { value, rows: run.len(), runs: 1, weight }));
    }
    groups.sort_by(|a, b| a.value.cmp(b.value));
    groups.dedup_by(|next, kept| {
        let is_same = next.value == kept.value;
        if is_same {
            (kept.rows, kept.runs) = (kept.rows + next.rows, kept.runs + next.runs);
            kept.weight += next.weight;
        }
        is_same
    });
    groups
}

/// The fraction of the table's rows whose value is not NULL and differs from the preceding row's.
fn run_start_fraction<T: Ord>(cells: &[Cell<T>]) -> f64 {
    let (mut pairs, mut starts, mut heaviest) = (0.0, 0.0, 0.0f64);
    for (before, cell) in cells.iter().zip(cells.iter().skip(1)).filter(|(_, cell)| cell.is_adjacent) {
        pairs += cell.weight;
        if cell.value.is_some() && cell.value != before.value {
            starts += cell.weight;
            heaviest = heaviest.max(cell.weight);
        }
    }
    // Ignore the run start with the largest weight: the sample may have hit the boundary between two very long runs by
    // chance.
    if starts < pairs { (starts - heaviest) / pairs } else { 1.0 }
}

/// The number of distinct non-NULL values among `rows` rows: the Haas-Stokes estimator, applied to runs.
fn distinct<T: Ord>(cells: &[Cell<T>], groups: &[Group<'_, T>], rows: f64) -> f64 {
    let seen = groups.len() as f64;
    if groups.is_empty() || cells.len() as f64 >= rows {
        return seen;
    }
    let total: f64 = cells.iter().map(|cell| cell.weight).sum();
    let non_null = groups.iter().map(|group| group.weight).sum::<f64>() / total;
    let table_runs = rows * run_start_fraction(cells).min(non_null);
    let sampled_runs = groups.iter().map(|group| group.runs).sum::<usize>() as f64;
    let unsampled_share = 1.0 - sampled_runs / table_runs.max(sampled_runs);
    let rare = || groups.iter().map(|group| group.runs).filter(|runs| *runs <= RARE_RUNS_MAX);
    let (rare_values, rare_runs) = (rare().count() as f64, rare().sum::<usize>() as f64);
    let singles = rare().filter(|runs| *runs == 1).count() as f64;
    let unseen = rare_values / (1.0 - unsampled_share * singles / rare_runs.max(1.0)) - rare_values;
    (seen + unseen).min(rows * non_null).round().max(seen)
}

/// The size of a value's data in bytes.
fn width(value: &Value) -> usize {
    match value {
        Value::Null => 0,
        Value::Bool(_) => 1,
        Value::Int16(_) => 2,
        Value::Int32(_) | Value::Float4(_) | Value::Date(_) | Value::Oid(_) => 4,
        Value::Text(text) | Value::Char(text) => text.len() + 1,
        Value::Bytes(bytes) => bytes.len() + 1,
        Value::Interval(_) | Value::Uuid(_) => 16,
        Value::Array(array) => array.values().iter().map(|element| width(element).max(1)).sum::<usize>() + 4,
        _ => 8,
    }
}

/// A histogram bound for a value. A wide string is truncated; `None` for any other wide value.
fn bound(value: &Value) -> Option<Value> {
    let prefix = |text: &str| {
        let end = (0..=VALUE_BYTES_MAX).rfind(|end| text.is_char_boundary(*end)).unwrap_or(0);
        Arc::from(&text[..end])
    };
    match value {
        _ if width(value) <= VALUE_BYTES_MAX => Some(value.clone()),
        Value::Text(text) => Some(Value::Text(prefix(text))),
        Value::Char(text) => Some(Value::Char(prefix(text))),
        Value::Bytes(bytes) => Some(Value::bytes(&bytes[..VALUE_BYTES_MAX])),
        _ => None,
    }
}

/// Bounds of up to `buckets` buckets of equal weight.
fn histogram(groups: &[Group<'_, Value>], edges: &[&Value], buckets: usize) -> Vec<Value> {
    let [first, .., last] = groups else { return Vec::new() };
    let buckets = buckets.min(groups.len() - 1);
    let step = groups.iter().map(|group| group.weight).sum::<f64>() / buckets as f64;
    let mut bounds = vec![edges.iter().copied().fold(first.value, Ord::min)];
    let mut below = 0.0;
    for group in groups {
        below += group.weight;
        while bounds.len() < buckets && below > step * bounds.len() as f64 {
            bounds.push(group.value);
        }
    }
    bounds.push(edges.iter().copied().fold(last.value, Ord::max));
    let mut bounds: Vec<Value> = bounds.into_iter().map(bound).collect::<Option<_>>().unwrap_or_default();
    // Shortening can reorder `character(n)` values, whose trailing blanks do not count.
    bounds.sort();
    bounds
}

fn of_column(cells: &[Cell<Value>], edges: &[Value], rows: f64, target: usize) -> ColumnStatistics {
    let mut groups = groups(cells);
    let total: f64 = cells.iter().map(|cell| cell.weight).sum();
    if groups.is_empty() {
        return ColumnStatistics { null_fraction: if cells.is_empty() { 0.0 } else { 1.0 }, ..Default::default() };
    }
    let nulls = cells.iter().filter(|cell| cell.value.is_none()).fold(0.0, |sum, cell| sum + cell.weight);
    let bytes: f64 = groups.iter().map(|group| group.weight * width(group.value) as f64).sum();
    let distinct = distinct(cells, &groups, rows);

    let average = groups.iter().map(|group| group.rows).sum::<usize>() as f64 / distinct;
    let is_exact = cells.len() as f64 >= rows;
    let lists_all = distinct <= target as f64 && average > 1.0;
    let is_common = |group: &Group<'_, Value>| {
        let count = group.rows as f64;
        if is_exact {
            return count > 1.25 * average;
        }
        let is_reliable = group.runs >= COMMON_RUNS_MIN || group.weight >= COMMON_FRACTION * total;
        // Three standard deviations above the count of an average value.
        is_reliable && count > average + 3.0 * average.sqrt() + 1.0
    };
    let mut common: Vec<&Group<'_, Value>> = groups
        .iter()
        .filter(|group| width(group.value) <= VALUE_BYTES_MAX && (lists_all || is_common(group)))
        .collect();
    common.sort_by(|a, b| b.weight.total_cmp(&a.weight));
    let most_common: Vec<(Value, f64)> =
        common.into_iter().take(target).map(|group| (group.value.clone(), group.weight / total)).collect();

    let is_other = |value: &Value| !value.is_null() && most_common.iter().all(|(common, _)| common != value);
    groups.retain(|group| is_other(group.value));
    let edges: Vec<&Value> = edges.iter().filter(|value| is_other(value)).collect();
    ColumnStatistics {
        null_fraction: nulls / total,
        distinct,
        width: bytes / (total - nulls),
        histogram: histogram(&groups, &edges, target),
        most_common,
    }
}

pub(super) async fn of_table(table: &Table, sample: &Sample) -> Result<TableStatistics, Error> {
    let (codec, rows) = (codec(table), sample.rows.round());
    let target = (TABLE_TARGET / table.columns.len().max(1)).clamp(COLUMN_TARGET_MIN, COLUMN_TARGET);
    let mut columns = BTreeMap::new();
    for column in &table.columns {
        let decode = |row: &StoredRow| codec.decode_column(&row.value, column.id);
        let cells = cells(sample, |row| Ok(Some(decode(row)?).filter(|value| !value.is_null())))?;
        let edges = sample.edges.iter().map(decode).collect::<Result<Vec<_>, _>>()?;
        columns.insert(column.id, of_column(&cells, &edges, rows, target));
        yield_now().await;
    }
    let (key_width, row_width) = (sample.key_bytes / rows.max(1.0), sample.value_bytes / rows.max(1.0));
    Ok(TableStatistics { rows, columns, key_width, row_width, ..TableStatistics::default() })
}

/// The sample must come from a single partition, so that its entries are in index order.
pub(super) fn of_index(index: &Index, sample: &Sample) -> Result<Option<Statistics>, Error> {
    let entries = sample.rows.round();
    if entries <= QUANTILES_MAX {
        return Ok(None);
    }
    let distinct_prefixes = |parts: usize| {
        let cells = cells(sample, |entry| Ok(Some(index.values(&entry.key)?[..parts].to_vec())))?;
        Ok(distinct(&cells, &groups(&cells), entries) as u64)
    };
    let distinct = (1..=index.keys.len()).map(distinct_prefixes).collect::<Result<_, Error>>()?;
    let keys = cells(sample, |entry| Ok(entry.key.get(STORAGE_ID_LENGTH..)))?;
    let total: f64 = keys.iter().map(|cell| cell.weight).sum();
    let step = ((total / QUANTILES_MAX).ceil() as u64).next_power_of_two() as f64;
    let (mut quantiles, mut below) = (Vec::new(), 0.0);
    for Cell { value, weight, .. } in keys {
        below += weight;
        while below > step * quantiles.len() as f64 {
            quantiles.push(value.unwrap_or_default().iter().copied().take(Statistics::QUANTILE_BYTES).collect());
        }
    }
    Ok(Some(Statistics { entries: entries as u64, distinct, quantiles }))
}
