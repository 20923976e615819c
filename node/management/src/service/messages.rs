//! Requests to a single instance for its local state, and the responses. These are wire formats.

use std::collections::BTreeMap;

use quorate_proto::admin as pb;
use serde::{Deserialize, Serialize};

use crate::model::{DatabaseNumber, ElementNumber, InstanceNumber, Millis, SetId};

/// A request to one instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InstanceRequest {
    /// The sessions of a database.
    Sessions {
        /// Name of the database.
        database: String,
    },
    /// The sessions of a role in all databases. From feature level 5 on.
    SessionsOfRole {
        /// Name of the role.
        role: String,
    },
    /// A request of a SQL session to the session registries of all its databases. From feature level 5 on.
    Registries {
        /// As the SQL layer has encoded it.
        request: Vec<u8>,
    },
    /// Its elements of a database.
    Elements {
        /// Number of the database.
        database: DatabaseNumber,
    },
    /// The locks of transactions in the sets of a database that its elements lead.
    #[serde(rename = "holdings")]
    Locks {
        /// Number of the database.
        database: DatabaseNumber,
    },
    /// The state of its copies of a database, for a revival.
    #[serde(rename = "remains")]
    SurvivingCopies {
        /// Number of the database.
        database: DatabaseNumber,
        /// The sets whose logs are scanned.
        lost: Vec<SetId>,
    },
    /// The sizes of the slots in its copies of a database. From feature level 5 on.
    SlotSizes {
        /// Number of the database.
        database: DatabaseNumber,
    },
    /// The changes of leaders that it has seen.
    Failovers,
    /// Its configuration as it would be read now.
    Configuration,
    /// Stop the process.
    Stop {
        /// Transfer its leaderships and drain its sessions first.
        drain: bool,
    },
    /// End a session if it is in this transaction.
    EndTransaction {
        /// Name of the database.
        database: String,
        /// The instance's incarnation.
        incarnation: u32,
        /// The session.
        process_id: i32,
        /// The transaction's number within the session.
        transaction: u64,
    },
}

/// The response of an instance. Host and instance are left empty, because the caller knows them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InstanceResponse {
    /// The number and name of each registry's database, and its response.
    Registries(Vec<(DatabaseNumber, String, Vec<u8>)>),
    /// Its sessions.
    Sessions(Vec<pb::Connection>),
    /// Its elements.
    Elements(Vec<pb::ElementDetails>),
    /// The locks of transactions where its elements lead.
    #[serde(rename = "holdings")]
    Locks(Vec<TransactionLocks>),
    /// Its copies.
    #[serde(rename = "remains")]
    SurvivingCopies(Vec<SurvivingCopy>),
    /// The sizes in each set of which it has a copy.
    SlotSizes(Vec<(SetId, SlotSizes)>),
    /// The changes of leader that it has seen.
    Failovers(Vec<pb::Failover>),
    /// Its keys as TOML, or why they cannot be read.
    Configuration(Result<String, String>),
    /// Whether there was such a transaction.
    Ended(bool),
    /// The instance is about to stop.
    Stopping,
}

/// The stored bytes in one copy of a set that leave it if slots move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotSizes {
    /// The tables and indexes that are spread over all slots.
    pub hashed: u64,
    /// Those that lie whole in one slot, by that slot.
    pub homes: BTreeMap<u16, u64>,
}

/// The state of a copy, including its whole log. Times are those of its set's timestamps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurvivingCopy {
    /// The copy.
    pub element: ElementNumber,
    /// Term and index of its last entry.
    pub last: (u64, u64),
    /// The time of its last known change; 0 if there was none.
    pub until_ms: Millis,
    /// When the oldest transaction was prepared whose outcome it lacks.
    pub undecided_ms: Option<Millis>,
    /// Its set may have discarded the outcomes of transactions committed up to this time.
    pub forgotten_ms: Millis,
    /// Its tables, by their ids.
    pub tables: BTreeMap<u32, StoredTable>,
    /// The names of its sequences, with their schemas. Release 0.4 sends none.
    #[serde(default)]
    pub sequences: Vec<String>,
    /// The names of its valid replication slots. Release 0.4 sends none.
    #[serde(default)]
    pub replication_slots: Vec<String>,
    /// Its distribution map has slots that are being moved.
    #[serde(default)]
    pub has_moving_slots: bool,
    /// Its distribution map, unless that is the first: a number that rises with every change, and the set of each slot.
    pub map: Option<(u64, Vec<SetId>)>,
}

/// A table as one copy knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredTable {
    /// Its name.
    pub name: String,
    /// Rises with every change.
    pub version: u32,
    /// The id under which its rows are stored. It changes when the table is rewritten.
    pub storage_id: u32,
    /// Where its rows are. Release 0.4 sends none.
    #[serde(default)]
    pub placement: Option<TablePlacement>,
    /// The storage id that a rewrite in progress will give it.
    #[serde(default)]
    pub shadow_storage_id: Option<u32>,
}

/// The slots of a table's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TablePlacement {
    /// Any slot.
    Hashed,
    /// Only this slot.
    Home(u16),
    /// Every replica set has all rows.
    Duplicate,
    /// A view, or a partitioned table.
    NoRows,
}

/// The locks and waits of one transaction in one replica set, as the set's leader knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionLocks {
    /// The set.
    pub replica_set: u32,
    /// As `txid_current()` gives it.
    pub transaction: u64,
    /// The instance whose session it is, or was.
    pub gateway: InstanceNumber,
    /// The transaction has locks or rows.
    pub holds: bool,
    /// For how many milliseconds it has been prepared. Only its outcome can end a prepared transaction.
    pub prepared_ms: Option<u64>,
    /// Transactions whose locks or writes it waits for.
    pub waits_for: Vec<u64>,
}
