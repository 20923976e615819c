//! Replication slots as functions and system tables see them.

use quorate_sql_types::extended::lsn::Lsn;
use serde::{Deserialize, Serialize};

/// A function's request about logical replication.
#[derive(Clone, Debug, PartialEq)]
pub enum ReplicationCall {
    /// `pg_current_wal_lsn`.
    CurrentPosition,
    /// `pg_create_logical_replication_slot`.
    CreateSlot { name: String, plugin: String, is_temporary: bool },
    /// `pg_drop_replication_slot`.
    DropSlot(String),
    /// `pg_replication_slot_advance`.
    Advance(String, Lsn),
    /// `pg_logical_slot_get_changes` and its relatives.
    Changes(ChangesRequest),
    /// `pg_logical_emit_message`.
    Emit { is_transactional: bool, prefix: String, content: bytes::Bytes },
}

#[derive(Clone, Debug, PartialEq)]
pub struct ChangesRequest {
    pub slot: String,
    /// Only transactions that commit before this position.
    pub until: Option<Lsn>,
    /// No further transaction is decoded once there are this many rows.
    pub rows_max: Option<usize>,
    pub options: Vec<(String, Option<String>)>,
    /// The slot moves past the changes.
    pub consumes: bool,
    pub is_binary: bool,
}

/// The reason why a slot cannot continue. Stored with the slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SlotLoss {
    SizeLimit,
    FullDisk,
    /// The database has lost or replaced rows without logging that.
    OtherHistory,
}

impl SlotLoss {
    /// The cause, as the end of a sentence about the slot.
    pub fn cause(self) -> &'static str {
        match self {
            SlotLoss::SizeLimit => "it exceeded max_slot_wal_keep_size",
            SlotLoss::FullDisk => "a disk was nearly full",
            SlotLoss::OtherHistory => "the database was restored, or a replica set was evicted or revived",
        }
    }
}

/// The last report of a streaming consumer. Stored with the slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerProgress {
    /// The sent, written, flushed and applied positions.
    pub positions: [u64; 4],
    /// As a `timestamptz`.
    pub replied: Option<i64>,
    pub is_caught_up: bool,
}

/// A row of `pg_replication_slots`.
#[derive(Clone, Debug)]
pub struct SlotStatus {
    pub name: String,
    pub plugin: String,
    pub is_temporary: bool,
    /// The process id of the session that uses it.
    pub active: Option<i32>,
    pub restart: Lsn,
    pub confirmed: Lsn,
    pub loss: Option<SlotLoss>,
    /// The size of the change records that it retains, as of a few seconds ago.
    pub retained_bytes: u64,
    /// `max_slot_wal_keep_size`, unless that is unlimited.
    pub bytes_max: Option<u64>,
    pub progress: Option<ConsumerProgress>,
}
