//! The one way by which rows change. INSERT, UPDATE, DELETE, COPY and rewrites hand the old and the new row to [`RowWriter::change`], both whole, so
//! that whatever has to hold for a table's rows is seen to here. Where a row goes follows from its key alone ([`Placement::of_key`]).
//!
//! Uniqueness: in a block, the first rows of an INSERT are looked up before they are written, so that a duplicate is reported by the
//! statement that makes it. A statement with many rows then writes without looking, as does one that commits by itself; the leaders refuse
//! an existing key when the writes reach them, at the latest on commit ([`Transaction::put`]).
//!
//! After an error some of the statement's rows may be written: the transaction is rolled back, at least to a savepoint.

use std::collections::HashSet;

use bytes::Bytes;

use super::source::Found;
use crate::catalog::Table;
use crate::error::{Error, SqlState};
use crate::format::{FormatSettings, to_text};
use crate::key;
use crate::plan::write::Target;
use crate::storage::{Placement, ReadMode, Transaction};
use crate::value::Value;

/// Rows that are looked up and written in one go.
const CHUNK_ROWS: usize = 500;
/// Rows of a statement that are looked up before they are written.
const CHECKED_ROWS: u64 = 1000;
/// The longest encoded row, its key included. The storage takes no longer ones.
pub const ROW_BYTES_MAX: usize = 1 << 20;
/// The longest key, the storage id included.
pub const KEY_BYTES_MAX: usize = 8 << 10;

/// Who finds out that the key of an inserted row is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyCheck {
    /// The statement for its first rows, the storage for the others.
    Statement,
    /// The storage, which costs no read.
    Storage,
}

/// A row under a key that must be free.
struct NewRow {
    placement: Placement,
    key: Bytes,
    value: Bytes,
}

/// Changes the rows of one table for one statement, which is complete only after [`RowWriter::finish`].
pub(super) struct RowWriter {
    target: Target,
    /// How many more inserted rows are looked up.
    to_check: u64,
    /// Inserted rows that wait to be looked up together.
    inserted: Vec<NewRow>,
    /// Rows whose key changes. They come when all old ones have gone, so that `SET id = id + 1` neither meets them again nor finds duplicates of its
    /// own making.
    moved: Vec<NewRow>,
    moved_bytes: usize,
}

impl RowWriter {
    pub(super) fn new(target: Target, check: KeyCheck) -> RowWriter {
        let to_check = if check == KeyCheck::Statement { CHECKED_ROWS } else { 0 };
        RowWriter { target, to_check, inserted: Vec::new(), moved: Vec::new(), moved_bytes: 0 }
    }

    /// Replaces `old` by `new`: without an old row it inserts, without a new one it deletes. Rows have all columns of the table, in its order and of
    /// their types.
    ///
    /// # Errors
    /// 23502, 54000; 23505, perhaps for an earlier row.
    pub(super) async fn change(
        &mut self,
        old: Option<&Found>,
        new: Option<&[Value]>,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let table = &self.target.table;
        let is_whole = |row: &[Value]| row.len() == table.columns.len();
        assert!(old.is_none_or(|old| is_whole(&old.row)) && new.is_none_or(is_whole), "rows that change are whole");
        if let Some(new) = new {
            refuse_nulls(table, new)?;
        }
        let (old, value) = match (old, new) {
            (None, None) => return Ok(()),
            (None, Some(new)) => return self.insert(new, transaction).await,
            (Some(old), None) => (old, None),
            (Some(old), Some(new)) if table.key_columns().iter().all(|column| old.row[*column] == new[*column]) => {
                (old, Some(encode(&self.target, &old.key, new)?))
            }
            (Some(old), Some(new)) => {
                let moved = self.new_row(new, transaction)?;
                self.moved_bytes += size_of::<NewRow>() + moved.key.len() + moved.value.len();
                self.moved.push(moved);
                (old, None)
            }
        };
        transaction.put(old.placement, old.key.clone(), value, false).await
    }

    /// Bytes that are held until the end of the statement.
    pub(super) fn held(&self) -> usize {
        self.moved_bytes
    }

    /// Writes what was held back.
    ///
    /// # Errors
    /// 23505.
    pub(super) async fn finish(self, transaction: &mut dyn Transaction) -> Result<(), Error> {
        for rows in self.inserted.chunks(CHUNK_ROWS).chain(self.moved.chunks(CHUNK_ROWS)) {
            put_checked(&self.target.table, rows, transaction).await?;
        }
        Ok(())
    }

    async fn insert(&mut self, row: &[Value], transaction: &mut dyn Transaction) -> Result<(), Error> {
        let new = self.new_row(row, transaction)?;
        // A hidden row id is new by its making.
        let may_be_taken = self.target.table.primary_key.is_some();
        if !may_be_taken || self.to_check == 0 {
            return transaction.put(new.placement, new.key, Some(new.value), may_be_taken).await;
        }
        self.to_check -= 1;
        self.inserted.push(new);
        if self.inserted.len() == CHUNK_ROWS {
            put_checked(&self.target.table, &std::mem::take(&mut self.inserted), transaction).await?;
        }
        Ok(())
    }

    fn new_row(&self, row: &[Value], transaction: &mut dyn Transaction) -> Result<NewRow, Error> {
        let table = &self.target.table;
        let key = match table.primary_key {
            Some(_) => table.key_of(row)?,
            None => [&key::storage_prefix(table.storage_id)[..], &transaction.new_row_id()].concat().into(),
        };
        if key.len() > KEY_BYTES_MAX {
            let message = format!(
                "the primary key of a row of \"{}\" takes {} bytes, more than the {KEY_BYTES_MAX} allowed",
                table.name,
                key.len()
            );
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        Ok(NewRow { placement: Placement::of_key(table, &key)?, value: encode(&self.target, &key, row)?, key })
    }
}

/// Looks the keys of rows up, and writes the rows if all are free.
async fn put_checked(table: &Table, rows: &[NewRow], transaction: &mut dyn Transaction) -> Result<(), Error> {
    let keys: Vec<(Placement, Bytes)> = rows.iter().map(|row| (row.placement, row.key.clone())).collect();
    let there = transaction.get(&keys, ReadMode::Snapshot).await?;
    let mut seen = HashSet::with_capacity(rows.len());
    if let Some((row, _)) = rows.iter().zip(there).find(|(row, there)| there.is_some() || !seen.insert(&row.key[..])) {
        return Err(table.duplicate_key(&row.key));
    }
    for ((placement, key), row) in keys.into_iter().zip(rows) {
        transaction.put(placement, key, Some(row.value.clone()), false).await?;
    }
    Ok(())
}

fn refuse_nulls(table: &Table, row: &[Value]) -> Result<(), Error> {
    match table.columns.iter().zip(row).find(|(column, value)| column.not_null && value.is_null()) {
        Some((column, _)) => Err(null_violation(table, &column.name, row)),
        None => Ok(()),
    }
}

/// What is stored under `key`.
fn encode(target: &Target, key: &[u8], row: &[Value]) -> Result<Bytes, Error> {
    let Target { table, codec } = target;
    let encoded = if table.layout.len() == table.columns.len() {
        codec.encode(row)?
    } else {
        // Dropped columns keep their places in stored rows.
        let mut whole = vec![Value::Null; table.layout.len()];
        for (column, value) in table.columns.iter().zip(row) {
            whole[column.id] = value.clone();
        }
        codec.encode(&whole)?
    };
    let bytes = key.len() + encoded.len();
    if bytes > ROW_BYTES_MAX {
        let message = format!(
            "a row of \"{}\" takes {bytes} bytes with its key, more than the {ROW_BYTES_MAX} allowed",
            table.name
        );
        return Err(
            Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Spread large values over several rows.")
        );
    }
    Ok(encoded)
}

fn null_violation(table: &Table, column: &str, row: &[Value]) -> Error {
    let settings = FormatSettings::default();
    let shown: Vec<String> =
        row.iter().map(|value| if value.is_null() { "null".to_owned() } else { to_text(value, &settings) }).collect();
    let message =
        format!("null value in column \"{column}\" of relation \"{}\" violates not-null constraint", table.name);
    Error::new(SqlState::NOT_NULL_VIOLATION, message)
        .with_detail(format!("Failing row contains ({}).", shown.join(", ")))
        .with_table(crate::catalog::PUBLIC, &table.name)
        .with_column(column)
}
