//! The transactions and tables that the SQL engine works on, as traits which the server implements.
//!
//! The engine knows nothing of networking, Raft or replica sets: it names rows by a [`Placement`] and a key, and the
//! implementation finds the replica set. Keys are order-preserving and begin with the table's storage id (see `key`).

mod backfill;
mod catalog_access;
pub mod changes;
mod database;
pub mod databases;
mod extents;
mod gateways;
mod history;
mod isolation;
mod marks;
mod pages;
mod ranges;
mod row_locks;
mod sequence_ranges;
mod slot_mask;
mod statement;
pub mod system_rows;
mod table_locks;
mod transaction;

use std::ops::Range;

use bytes::Bytes;

use crate::catalog::{Distribution, Index, IndexPlacement, Table};
use crate::error::Error;
use crate::key;
use crate::value::Value;

pub use backfill::{Backfill, BuildSize, NoBackfill, SetLayout};
pub use catalog_access::{CatalogAccess, current_catalog, locked_catalog};
pub use database::{Database, LocalSize};
pub use extents::{Extent, Extents};
pub use gateways::{Gateways, LockWait, ReplicaInfo, TableLockInfo};
pub use history::{AsOfTarget, Durability, Epoch, HistoricalSnapshot, History};
pub use isolation::{IfLocked, LockStrength, ReadMode, RowLock};
pub use marks::{WriteMark, WriteMarks};
pub use pages::Pages;
pub use ranges::{RangeRows, RangeScan, ReadCounters};
pub use row_locks::{ParentCheck, RowFate, RowLocks, SeenAt, SeenIn};
pub use sequence_ranges::{BoundRequest, SequenceRange, SequenceRanges, SequenceStore};
pub use slot_mask::SlotMask;
pub use statement::{Declarations, DetachedReadView, ReadOnlyScope, StatementControl, StatementOptions};
pub use table_locks::{ExcludedReaders, NoTableLocks, TableAccess, TableLocks};
pub use transaction::{RowKind, Transaction, TransactionOptions, with_retries};

pub use crate::settings::Isolation;

/// Where rows live.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// In the replica set that owns this slot of the distribution map (a key of a hash-distributed table, or a table
    /// with a home slot).
    Slot(u16),
    /// In every replica set: for scans of hash-distributed tables.
    AllSlots,
    /// A full copy in each replica set: `DUPLICATE` tables. Read from any one, written to all.
    Duplicate,
}

impl Placement {
    /// The placement that covers all rows and index entries of a table.
    pub fn of_all(table: &Table) -> Placement {
        match table.home {
            Some(slot) => Placement::Slot(slot),
            None if table.distribution == Distribution::Duplicate => Placement::Duplicate,
            None => Placement::AllSlots,
        }
    }

    /// The placement of the index entries whose leading parts have these values. It is [`Placement::AllSlots`] if the
    /// entries are stored with rows that may be anywhere; such an entry's key ends with its row's key. Entries with
    /// NULL are stored that way in a global index too, so that they do not all land in one slot.
    pub fn of_entries(table: &Table, index: &Index, values: &[Value]) -> Result<Placement, Error> {
        let hashed: Option<Vec<&Value>> = match &table.distribution {
            _ if table.home.is_some() => None,
            _ if index.is_global(table) => match index.placement {
                Some(IndexPlacement::Home(slot)) => return Ok(Placement::Slot(slot)),
                _ => index.hashed_values(values).map(Vec::from_iter),
            },
            Distribution::Hash(hash) => {
                hash.iter().map(|column| values.get(index.key_position(table.columns[*column].id)?)).collect()
            }
            Distribution::RowId | Distribution::Duplicate => None,
        };
        hashed.map_or(Ok(Placement::of_all(table)), |values| key::slot(values).map(Placement::Slot))
    }

    /// The placement of the row with this key. It must follow from the key and the table's descriptor alone, so that
    /// rows can be moved without being decoded.
    ///
    /// # Errors
    /// XX001 if the bytes are not a key of the table.
    pub fn of_key(table: &Table, key: &[u8]) -> Result<Placement, Error> {
        let damaged = || Error::corrupted(format!("a key of table \"{}\" is damaged", table.name));
        let columns = key.get(key::STORAGE_ID_LENGTH..).ok_or_else(damaged)?;
        match &table.distribution {
            _ if table.home.is_some() => Ok(Placement::of_all(table)),
            Distribution::Duplicate => Ok(Placement::Duplicate),
            Distribution::RowId => Ok(Placement::Slot(u16::from_be_bytes(*columns.first_chunk().ok_or_else(damaged)?))),
            Distribution::Hash(hash) if hash == table.key_columns() => Ok(Placement::Slot(key::slot_of_bytes(columns))),
            Distribution::Hash(hash) => {
                let values = table.key_values(key)?;
                let value_of = |column: &usize| {
                    table.key_columns().iter().position(|key| key == column).map(|place| &values[place])
                };
                let values: Option<Vec<&Value>> = hash.iter().map(value_of).collect();
                Ok(Placement::Slot(key::slot(values.ok_or_else(damaged)?)?))
            }
        }
    }
}

/// One row as stored.
#[derive(Clone, Debug)]
pub struct StoredRow {
    /// The whole key, storage id included.
    pub key: Bytes,
    /// The encoded row.
    pub value: Bytes,
}

/// One page of a scan, possibly empty. If the scan is `ordered`, the rows are in key order, descending for a reverse
/// scan.
#[derive(Clone, Debug, Default)]
pub struct ScanPage {
    /// The rows. The implementation chooses the page size, about 1 MiB.
    pub rows: Vec<StoredRow>,
    /// The output of the pushdown plan, if it was run. `rows` is then empty.
    pub output: Option<Bytes>,
    /// The cursor for the next page; `None` when the scan is complete.
    pub next: Option<ScanCursor>,
}

/// Opaque position of a scan.
#[derive(Clone, Debug)]
pub struct ScanCursor(pub Bytes);

/// A request to scan a range of keys.
#[derive(Clone, Debug)]
pub struct Scan {
    /// The replica sets to read.
    pub placement: Placement,
    /// Whole keys, start inclusive, end exclusive.
    pub range: Range<Bytes>,
    /// Merge replica sets so that pages come in key order.
    pub ordered: bool,
    /// Descending order; implies `ordered`.
    pub reverse: bool,
    /// A hint: the total number of rows that the caller wants.
    pub limit: Option<u64>,
    /// The pushdown plan (`quorate_sql_plan::pushdown`). Each page says whether the implementation applied it.
    pub pushdown: Option<Bytes>,
    /// A pushdown plan whose filter selects the rows that matter to the statement. Changes of other rows need not be
    /// conflicts.
    pub condition: Option<Bytes>,
    /// Set if the pushdown plan is a join, with the ranges in which it looks up rows beside each scanned row. Such a
    /// scan is neither ordered nor short, always applies its plan, and needs [`Transaction::can_join`].
    pub joined: Option<Vec<JoinedRange>>,
    /// Few rows are expected, so the scan is validated like a read by key, and takes no global read snapshot.
    pub short: bool,
    /// As [`ReadMode::Client`].
    pub client: bool,
}

/// A range of keys in which a join looks up rows.
#[derive(Clone, Debug)]
pub struct JoinedRange {
    /// Whole keys, start inclusive, end exclusive.
    pub range: Range<Bytes>,
    /// As [`Scan::condition`].
    pub condition: Option<Bytes>,
}
