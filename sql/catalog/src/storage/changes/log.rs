//! The change record of an open transaction.
//!
//! Full chunks are written at once, so that they are staged and rolled back like other writes. Between calls, the
//! buffer holds less than one chunk.

use bytes::{BufMut as _, Bytes, BytesMut};
use quorate_levels::Feature;

use super::{CHUNK_BYTES, Entry, FORMAT, RecordId, RecordKey, chunk_key, history_key, placement_of};
use crate::catalog::{Catalog, oids};
use crate::error::{Error, SqlState};
use crate::storage::{Placement, RowKind, Transaction};

/// The state of the log at a savepoint.
struct Mark {
    savepoint: u64,
    chunks: u32,
    length: usize,
    /// The buffer's content at the savepoint, saved when it is written out in a chunk.
    content: Option<Bytes>,
}

/// The part of a transaction's change record that is not written yet.
#[derive(Default)]
pub struct ChangeLog {
    id: Option<RecordId>,
    chunks: u32,
    tail: BytesMut,
    /// The oldest first. A savepoint at which the log was empty has none.
    marks: Vec<Mark>,
}

impl ChangeLog {
    pub fn is_empty(&self) -> bool {
        self.chunks == 0 && self.tail.is_empty()
    }

    /// Adds an entry without writing chunks. Errors: 54000.
    pub fn push(&mut self, entry: &Entry) -> Result<(), Error> {
        let body = postcard::to_vec(entry).map_err(|error| Error::internal(error.to_string()))?;
        let too_long = |_| Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "a change is too large for replication");
        self.tail.put_u32_le(body.len().try_into().map_err(too_long)?);
        self.tail.put_slice(&body);
        Ok(())
    }

    /// Adds the committed form of the transaction's DDL.
    pub fn push_committed_ddl(&mut self, old: &Catalog, new: &Catalog, version: u64) -> Result<(), Error> {
        catalog_entry(old, new, Some(version)).map_or(Ok(()), |entry| self.push(&entry))
    }

    /// The row of the next full chunk. `id` becomes the record's unless it has one.
    fn take_chunk(&mut self, id: RecordId) -> Option<(Placement, Bytes, Bytes)> {
        let chunk = (self.tail.len() >= CHUNK_BYTES).then(|| self.tail.split_to(CHUNK_BYTES).freeze())?;
        for mark in self.marks.iter_mut().rev().take_while(|mark| mark.chunks == self.chunks) {
            mark.content = Some(chunk.slice(..mark.length));
        }
        let id = *self.id.get_or_insert(id);
        self.chunks += 1;
        Some((placement_of(id), chunk_key(id, self.chunks - 1), chunk))
    }

    /// The rows that remain to be written at the commit, whose time is `now`. `id` is an unused hidden row id.
    pub fn into_rows(mut self, id: RecordId, now: i64) -> Vec<(Placement, Bytes, Bytes)> {
        let mut rows = Vec::from_iter(std::iter::from_fn(|| self.take_chunk(id)));
        let value = [&[FORMAT][..], &now.to_be_bytes(), &self.chunks.to_be_bytes(), &self.tail].concat();
        let key = RecordKey { commit: 0, id: self.id.unwrap_or(id) };
        rows.push((placement_of(key.id), key.encode(), value.into()));
        rows
    }

    /// As [`Transaction::savepoint`].
    pub fn savepoint(&mut self, savepoint: u64) {
        if !self.is_empty() {
            // After a cancelled call the buffer may be longer, but then a rollback comes first.
            let length = self.tail.len().min(CHUNK_BYTES);
            self.marks.push(Mark { savepoint, chunks: self.chunks, length, content: None });
        }
    }

    /// As [`Transaction::release`].
    pub fn release(&mut self, savepoint: u64) {
        self.marks.truncate(self.marks.partition_point(|mark| mark.savepoint < savepoint));
    }

    /// As [`Transaction::rollback_to`].
    pub fn roll_back_to(&mut self, savepoint: u64) {
        self.marks.truncate(self.marks.partition_point(|mark| mark.savepoint <= savepoint));
        match self.marks.last() {
            Some(Mark { chunks, content: Some(content), .. }) => {
                (self.chunks, self.tail) = (*chunks, content[..].into())
            }
            Some(mark) => self.tail.truncate(mark.length),
            None => *self = ChangeLog::default(),
        }
    }
}

/// Adds an entry to a transaction's change record.
pub async fn append(transaction: &mut dyn Transaction, entry: &Entry) -> Result<(), Error> {
    transaction.change_log().push(entry)?;
    while transaction.change_log().tail.len() >= CHUNK_BYTES {
        let id = transaction.change_log().id.unwrap_or_else(|| transaction.new_row_id(RowKind::ChangeRecord));
        if let Some((placement, key, chunk)) = transaction.change_log().take_chunk(id) {
            transaction.put(placement, key, Some(chunk), false).await?;
        }
    }
    Ok(())
}

/// Logs a step of DDL, so that the transaction's later row changes can be decoded.
pub async fn append_ddl(transaction: &mut dyn Transaction, old: &Catalog, new: &Catalog) -> Result<(), Error> {
    let Some(entry) = catalog_entry(old, new, None) else { return Ok(()) };
    append(transaction, &entry).await
}

/// The ids of the objects that differ, if changes are captured before and after.
fn changed_objects<'a>(old: &'a Catalog, new: &'a Catalog) -> impl Iterator<Item = u32> + 'a {
    let changed = (old.captures_changes() && new.captures_changes()).then(|| new.changed_since(old));
    changed.into_iter().flatten().filter(|id| !oids::is_name_row(*id) && oids::table_of_index(*id).is_none())
}

/// The initial schema gets a descriptor even if it has no row.
fn descriptor(catalog: &Catalog, id: u32) -> Option<Bytes> {
    let descriptor = catalog.descriptor(id).or_else(|| Some(catalog.object(id)?.to_descriptor()))?;
    // Every version that has logical replication may have to read it.
    Some(descriptor.encode(Feature::LogicalReplication.level()).into())
}

fn catalog_entry(old: &Catalog, new: &Catalog, version: Option<u64>) -> Option<Entry> {
    let objects = Vec::from_iter(changed_objects(old, new).map(|id| (id, descriptor(new, id))));
    (!objects.is_empty()).then_some(Entry::Catalog { version, objects })
}

/// The keys and values from which a reader rebuilds the catalog `old`, once `new` is committed as this version.
pub fn history_rows(old: &Catalog, new: &Catalog, version: u64) -> Vec<(Bytes, Bytes)> {
    changed_objects(old, new).map(|id| (history_key(version, id), descriptor(old, id).unwrap_or_default())).collect()
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::super::Record;
    use super::*;

    #[test]
    fn a_record_has_exactly_the_entries_that_were_not_rolled_back() {
        let mut random = StdRng::seed_from_u64(65);
        for _ in 0..200 {
            let (mut log, mut entries, mut chunks) = (ChangeLog::default(), Vec::new(), Vec::new());
            let mut savepoints: Vec<(u64, usize, usize)> = Vec::new();
            for step in 0..40 {
                let chosen = random.random_range(0..savepoints.len().max(1));
                match (random.random_range(0..8), savepoints.get(chosen).copied()) {
                    (0 | 1, _) => {
                        log.savepoint(step);
                        savepoints.push((step, entries.len(), chunks.len()));
                    }
                    (2, Some((number, ..))) => {
                        log.release(number);
                        savepoints.truncate(chosen);
                    }
                    (3, Some((number, entry_count, chunk_count))) => {
                        log.roll_back_to(number);
                        savepoints.truncate(chosen + 1);
                        entries.truncate(entry_count);
                        chunks.truncate(chunk_count);
                    }
                    _ => {
                        let length = [9, CHUNK_BYTES / 3, 2 * CHUNK_BYTES][random.random_range(0..3)];
                        entries.push(Entry::Insert { table: 1, new: vec![step as u8; length].into() });
                        log.push(&entries[entries.len() - 1]).unwrap();
                        chunks.extend(std::iter::from_fn(|| log.take_chunk([7; 16])));
                    }
                }
            }
            let [(_, key, value)] = &log.into_rows([7; 16], 0)[..] else { panic!("all chunks were taken") };
            let record = Record::decode(key, value.clone()).unwrap();
            assert!(chunks.iter().map(|it| it.1.clone()).eq((0..record.chunks).map(|n| chunk_key([7; 16], n))));
            let mut bytes = BytesMut::new();
            chunks.iter().map(|it| &it.2).chain([&record.tail]).for_each(|part| bytes.put_slice(part));
            assert!(std::iter::from_fn(|| Entry::take(&mut bytes).unwrap()).map(|(entry, _)| entry).eq(entries));
            assert!(bytes.is_empty());
        }
    }
}
