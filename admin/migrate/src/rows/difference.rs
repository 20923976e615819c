//! Names a row, and a column of it, in which the copy of a table differs from the source.
//!
//! Both tables are read again. Only the hashes of one bucket of the digest are held in memory.

use std::collections::HashMap;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

use super::{Digest, fields, key_of, shortened};
use crate::error::Error;
use crate::session::Session;
use crate::source::Table;
use crate::terminal::pluralize;

/// Reads a whole table, and returns the first row that `is_wanted` accepts.
async fn find(
    session: &mut Session,
    table: &Table,
    mut is_wanted: impl FnMut(&[u8]) -> bool,
) -> Result<Option<Bytes>, Error> {
    let mut found = None;
    session.send(&table.copy_out("")).await?;
    while let Some(row) = session.next_copy_row().await? {
        if found.is_none() && is_wanted(&row) {
            found = Some(row);
        }
    }
    Ok(found)
}

/// The fields that identify a row on both servers: its key, or else all that are copied.
fn identity<'a>(table: &Table, row: &'a [u8]) -> Vec<&'a [u8]> {
    let is_included = |at: usize| if table.key.is_empty() { at < table.columns.len() } else { table.is_key(at) };
    fields(row).enumerate().filter(|(at, _)| is_included(*at)).map(|(_, field)| field).collect()
}

/// Describes how the copy of `row` differs.
fn compare(table: &Table, row: &[u8], copy: Option<&[u8]>) -> String {
    let name =
        key_of(table, row).unwrap_or_else(|| format!("({})", shortened(row.trim_ascii_end()).replace('\t', ", ")));
    let pairs = copy.into_iter().flat_map(|copy| fields(row).zip(fields(copy)));
    let Some((column, (old, new))) = table.compared_columns().zip(pairs).find(|(_, (old, new))| old != new) else {
        return format!("the row {name} is missing in the target, or has another text there");
    };
    // A long value is shown from shortly before the difference.
    let start = old.iter().zip(new).take_while(|(old, new)| old == new).count().saturating_sub(super::SHOWN_BYTES / 2);
    let [old, new] =
        [old, new].map(|value| format!("{}{}", if start > 0 { "…" } else { "" }, shortened(&value[start..])));
    let remedy = if table.generated_columns.contains(column) {
        "the grid computes this generated column itself; pass --accept-recomputed to keep the grid's values"
    } else {
        "change the value or the column's type in the source"
    };
    format!("in the row {name}, the column {column} is {old} in the source, but {new} in the target; {remedy}")
}

/// Explains why the digests `expected`, of the source, and `found` differ.
pub(super) async fn explain(
    table: &Table,
    (source, expected): (&mut Session, &Digest),
    (target, found): (&mut Session, &Digest),
) -> Result<String, Error> {
    let counts = format!("the source has {}, and the target {}", pluralize(expected.rows(), "row"), found.rows());
    let Some(bucket) = expected.bucket_with_row_missing_in(found) else { return Ok(counts) };
    let hash_in_bucket = |row: &[u8]| Some(xxh3_128(row)).filter(|hash| Digest::bucket(*hash) == bucket);
    let mut copies = HashMap::<u128, u64>::new();
    let count = |row: &[u8]| {
        if let Some(hash) = hash_in_bucket(row) {
            *copies.entry(hash).or_default() += 1;
        }
        false
    };
    find(target, table, count).await?;
    let lacks_copy = |row: &[u8]| {
        hash_in_bucket(row).is_some_and(|hash| {
            let left = copies.entry(hash).or_default();
            std::mem::replace(left, left.saturating_sub(1)) == 0
        })
    };
    let Some(row) = find(source, table, lacks_copy).await? else { return Ok(counts) };
    let wanted = identity(table, &row);
    let copy = find(target, table, |copy| identity(table, copy) == wanted).await?;
    Ok(compare(table, &row, copy.as_deref()))
}
