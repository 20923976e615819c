//! Change records: the on-disk format, and the buffer in which a transaction builds its own.
//!
//! A record is a sequence of [`Entry`]s in statement order. It is written by its transaction, as ordinary rows:
//!
//! | Storage id | Rest of the key | Value |
//! |---|---|---|
//! | [`RECORDS`] | commit timestamp, record id | format, commit time, number of chunks, the bytes after them |
//! | [`CHUNKS`] | record id, number | [`CHUNK_BYTES`] of a long record |
//! | [`HISTORY`] | catalog version, object id | the object's descriptor before that version; empty if there was none |
//!
//! The storage fills in the commit timestamp. A record id is a hidden row id, and so begins with its slot.

mod log;

use std::ops::Range;

use bytes::{Buf as _, Bytes};
pub use log::{ChangeLog, append, append_ddl, history_rows};
use serde::{Deserialize, Serialize};

use super::Placement;
use crate::error::Error;
use crate::key;

pub const RECORDS: u32 = 256;
pub const CHUNKS: u32 = 257;
pub const HISTORY: u32 = 258;
/// All storage ids of the change feed. They are no part of a backup.
pub const STORAGE_IDS: Range<u32> = RECORDS..HISTORY + 1;
pub const HISTORY_PLACEMENT: Placement = Placement::Slot(0);
pub const CHUNK_BYTES: usize = 64 << 10;
const FORMAT: u8 = 1;

pub type RecordId = [u8; 16];

/// One step of a transaction. Rows are in their on-disk format; an old row may lack all but its replica identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Entry {
    Insert {
        table: u32,
        new: Bytes,
    },
    /// With `old` if the replica identity has changed, or is the whole row.
    Update {
        table: u32,
        old: Option<Bytes>,
        new: Bytes,
    },
    /// Without `old` if the table has no replica identity.
    Delete {
        table: u32,
        old: Option<Bytes>,
    },
    Truncate {
        tables: Vec<u32>,
        cascade: bool,
        restart_identity: bool,
    },
    Message {
        is_transactional: bool,
        prefix: String,
        content: Bytes,
    },
    /// The new descriptors of objects by id; `None` for a dropped one. The last such entry has the committed version.
    Catalog {
        version: Option<u64>,
        objects: Vec<(u32, Option<Bytes>)>,
    },
}

/// The position of a record in the order of commits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RecordKey {
    /// Zero until the storage fills it in.
    pub commit: u64,
    pub id: RecordId,
}

fn damaged() -> Error {
    Error::corrupted("a change record is damaged")
}

impl RecordKey {
    pub fn encode(self) -> Bytes {
        [&key::storage_prefix(RECORDS)[..], &self.commit.to_be_bytes(), &self.id].concat().into()
    }

    /// Errors: XX001.
    pub fn decode(key: &[u8]) -> Result<RecordKey, Error> {
        let rest = key.strip_prefix(&key::storage_prefix(RECORDS)[..]).ok_or_else(damaged)?;
        let (commit, id) = rest.split_first_chunk().ok_or_else(damaged)?;
        Ok(RecordKey { commit: u64::from_be_bytes(*commit), id: id.try_into().map_err(|_| damaged())? })
    }

    /// The keys of all later records.
    pub fn keys_after(self) -> Range<Bytes> {
        [&self.encode()[..], &[0]].concat().into()..Bytes::copy_from_slice(&key::storage_prefix(RECORDS + 1))
    }
}

/// The row of a committed record.
#[derive(Clone, Debug)]
pub struct Record {
    pub key: RecordKey,
    /// As a `timestamptz`.
    pub time: i64,
    pub chunks: u32,
    pub tail: Bytes,
}

impl Record {
    /// Errors: XX001.
    pub fn decode(key: &[u8], mut value: Bytes) -> Result<Record, Error> {
        match (value.try_get_u8(), value.try_get_i64(), value.try_get_u32()) {
            (Ok(FORMAT), Ok(time), Ok(chunks)) => {
                Ok(Record { key: RecordKey::decode(key)?, time, chunks, tail: value })
            }
            _ => Err(damaged()),
        }
    }

    /// The size of all its entries.
    pub fn size(&self) -> u64 {
        u64::from(self.chunks) * CHUNK_BYTES as u64 + self.tail.len() as u64
    }
}

impl Entry {
    /// Splits the first entry off some bytes of a record, with its size. `None` if they end within it.
    ///
    /// # Errors
    /// XX001.
    pub fn take(input: &mut bytes::BytesMut) -> Result<Option<(Entry, usize)>, Error> {
        let Some((length, rest)) = input.split_first_chunk() else { return Ok(None) };
        let Some(body) = rest.get(..u32::from_le_bytes(*length) as usize) else { return Ok(None) };
        let (entry, size) = (postcard::from_bytes(body).map_err(|_| damaged())?, length.len() + body.len());
        input.advance(size);
        Ok(Some((entry, size)))
    }
}

pub fn placement_of(id: RecordId) -> Placement {
    Placement::Slot(u16::from_be_bytes([id[0], id[1]]))
}

pub fn chunk_key(id: RecordId, number: u32) -> Bytes {
    [&key::storage_prefix(CHUNKS)[..], &id, &number.to_be_bytes()].concat().into()
}

pub fn history_key(version: u64, object: u32) -> Bytes {
    [&key::storage_prefix(HISTORY)[..], &version.to_be_bytes(), &object.to_be_bytes()].concat().into()
}

/// The placement of a record or a chunk. Errors: XX001.
pub(super) fn placement(key: &[u8]) -> Result<Placement, Error> {
    match key.strip_prefix(&key::storage_prefix(CHUNKS)[..]) {
        Some(rest) => rest.first_chunk().copied().map(placement_of).ok_or_else(damaged),
        None => RecordKey::decode(key).map(|key| placement_of(key.id)),
    }
}
