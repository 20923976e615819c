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

pub use backfill::{Backfill, NoBackfill};
pub use catalog_access::{CatalogAccess, current_catalog, locked_catalog};
pub use database::Database;
pub use extents::{Extent, Extents};
pub use gateways::{Gateways, LockWait, TableLockInfo};
pub use history::{AsOfTarget, Durability, Epoch, HistoricalSnapshot, History};
pub use isolation::{IfLocked, LockStrength, ReadMode, RowLock};
pub use marks::{WriteMark, WriteMarks};
pub use pages::Pages;
pub use ranges::{RangeRows, RangeScan, ReadCounters};
pub use row_locks::RowLocks;
pub use sequence_ranges::{BoundRequest, SequenceRange, SequenceRanges, SequenceStore};
pub use statement::{Declarations, DetachedReadView, ReadOnlyScope, StatementControl, StatementOptions};
pub use table_locks::{ExcludedReaders, NoTableLocks, TableAccess, TableLocks};
pub use transaction::{Transaction, TransactionOptions, with_retries};

pub use crate::settings::Isolation;

/// Where rows live.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// In the replica set that owns this slot of the distribution map (hash-distributed tables by key, and homes).
    Slot(u16),
    /// In every replica set: for scans of hash-distributed tables.
    AllSlots,
    /// A full copy in each replica set: `DUPLICATE` tables. Read from any one, written to all.
    Duplicate,
}

impl Placement {
    /// Where a table's rows and entries are when nothing more is known.
    pub fn of_all(table: &Table) -> Placement {
        match table.home {
            Some(slot) => Placement::Slot(slot),
            None if table.distribution == Distribution::Duplicate => Placement::Duplicate,
            None => Placement::AllSlots,
        }
    }

    /// Where the entries are whose first parts have these values. [`Placement::AllSlots`] if they lie beside rows that may be anywhere; the key of such
    /// an entry ends with that of its row. Those with NULL do so in a global index too, lest they all meet in one slot.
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

    /// Where the row of a key is. The key and the description of its table have to be enough for this, so that rows can be moved without being decoded.
    ///
    /// # Errors
    /// XX001 for bytes that are no key of the table.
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

/// A piece of a scan, perhaps an empty one. Rows of one page are in key order (descending for reverse scans) if the scan asked for `ordered`.
#[derive(Clone, Debug, Default)]
pub struct ScanPage {
    /// The rows, at most as many as the implementation finds handy (about 1 MiB).
    pub rows: Vec<StoredRow>,
    /// What the scan's program gave, if it was run; then there are no rows.
    pub output: Option<Bytes>,
    /// Hand this back to go on; `None` when the scan is complete.
    pub next: Option<ScanCursor>,
}

/// Opaque position of a scan.
#[derive(Clone, Debug)]
pub struct ScanCursor(pub Bytes);

/// What to scan.
#[derive(Clone, Debug)]
pub struct Scan {
    /// Where.
    pub placement: Placement,
    /// Whole keys, start inclusive, end exclusive.
    pub range: Range<Bytes>,
    /// Merge replica sets so that pages come in key order.
    pub ordered: bool,
    /// Descending order; implies `ordered`.
    pub reverse: bool,
    /// A hint how many rows are wanted in all.
    pub limit: Option<u64>,
    /// The pushdown plan (`quorate_sql_plan::pushdown`). Each page says whether the implementation applied it.
    pub pushdown: Option<Bytes>,
    /// A program whose filter a row has to pass to matter to the statement. Changes of other rows need not be conflicts.
    pub condition: Option<Bytes>,
    /// Few rows are expected: it is validated like a read by key, and worth no snapshot of all replica sets.
    pub short: bool,
    /// As [`ReadMode::Client`].
    pub client: bool,
}
