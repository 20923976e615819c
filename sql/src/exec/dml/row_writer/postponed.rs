//! Rows and index entries whose writes are postponed, and the check that their unique keys are free.

use std::collections::HashSet;

use bytes::Bytes;

use crate::cancel::yield_now;
use crate::catalog::Table;
use crate::error::Error;
use crate::exec::context::StatementContext;
use crate::exec::dml::parent_keys::spill_space;
use crate::exec::query::reader::KEYS_AT_ONCE;
use crate::exec::spill::{SpillContext as _, Spool};
use crate::key;
use crate::logical::target::Record;
use crate::storage::{Placement, ReadMode, Transaction};
use crate::value::{Row, Value};

#[derive(Default)]
pub(super) struct PostponedWrites {
    /// The oldest records, if they have outgrown the work memory.
    spilled: Option<Box<Spool>>,
    records: Vec<Record>,
    /// The memory that all records would take.
    pub(super) bytes: usize,
}

impl PostponedWrites {
    pub(super) fn push(&mut self, record: Record) {
        self.bytes += size_of::<Record>() + record.key.len() + record.value.len();
        self.records.push(record);
    }

    /// Whether [`PostponedWrites::write`] will look up keys, all of them in memory.
    pub(super) fn has_unique_keys(&self) -> bool {
        self.spilled.is_none() && self.records.len() <= KEYS_AT_ONCE && self.records.iter().any(|it| it.exclusive)
    }

    pub(super) fn spill_if_large(&mut self, context: &StatementContext) -> Result<(), Error> {
        if self.records.is_empty() || self.bytes <= context.spill_threshold() {
            return Ok(());
        }
        let spool = self.spilled.get_or_insert_with(|| Box::new(Spool::on_disk(spill_space(context).spool_space())));
        spool.extend(std::mem::take(&mut self.records).into_iter().map(row_of))
    }

    /// Writes all records in their order, after checking that their unique keys are free. Errors: 23505.
    pub(super) async fn write(&mut self, table: &Table, transaction: &mut dyn Transaction) -> Result<(), Error> {
        let PostponedWrites { mut records, spilled, .. } = std::mem::take(self);
        let mut spilled = spilled.map(|spool| (Box::new(spool.into_reader()), std::mem::take(&mut records)));
        loop {
            if let Some((reader, newest)) = &mut spilled {
                yield_now().await;
                match reader.next_batch()? {
                    Some(rows) => records = rows.iter().map(record_of).collect::<Result<_, _>>()?,
                    None => (records, spilled) = (std::mem::take(newest), None),
                }
            }
            for records in records.chunks(KEYS_AT_ONCE) {
                write_chunk(records, table, transaction).await?;
            }
            if spilled.is_none() {
                return Ok(());
            }
        }
    }
}

fn row_of(Record { placement, key, value, exclusive }: Record) -> Row {
    let slot = if let Placement::Slot(slot) = placement { Value::Int64(slot.into()) } else { Value::Null };
    vec![slot, Value::Bytes(key[..].into()), Value::Bytes(value[..].into()), Value::Bool(exclusive)]
}

fn record_of(row: &Row) -> Result<Record, Error> {
    let [slot, Value::Bytes(key), Value::Bytes(value), Value::Bool(exclusive)] = &row[..] else {
        return Err(Error::internal("a spooled record is damaged"));
    };
    // A record without a slot belongs to a duplicated table.
    let placement = slot.as_i64().map_or(Placement::Duplicate, |slot| Placement::Slot(slot as u16));
    Ok(Record {
        placement,
        key: Bytes::copy_from_slice(key),
        value: Bytes::copy_from_slice(value),
        exclusive: *exclusive,
    })
}

async fn write_chunk(records: &[Record], table: &Table, transaction: &mut dyn Transaction) -> Result<(), Error> {
    let keys: Vec<_> =
        records.iter().filter(|record| record.exclusive).map(|record| (record.placement, record.key.clone())).collect();
    if !keys.is_empty() {
        let stored = transaction.get(&keys, ReadMode::UniqueCheck).await?;
        let mut seen = HashSet::with_capacity(keys.len());
        if let Some(((_, key), _)) =
            keys.iter().zip(stored).find(|((_, key), stored)| stored.is_some() || !seen.insert(&key[..]))
        {
            return Err(table.duplicate_key(key));
        }
    }
    for record in records {
        write_reuse_tombstone(table, record, transaction).await?;
        transaction.put(record.placement, record.key.clone(), Some(record.value.clone()), false).await?;
    }
    Ok(())
}

/// Before a record is written: if it is a new row in place of one that the transaction has deleted, records that
/// deletion for the cursors of other transactions.
pub(super) async fn write_reuse_tombstone(
    table: &Table,
    record: &Record,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    if record.exclusive
        && key::storage_id(&record.key) == Some(table.storage_id)
        && transaction.row_locks().may_reuse_key(record.placement, &record.key)
    {
        transaction.put(record.placement, key::reuse_tombstone(&record.key), None, false).await?;
    }
    Ok(())
}
