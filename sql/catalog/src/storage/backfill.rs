//! The part of a transaction that only index builds use.

use quorate_async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::{Placement, StoredRow};
use crate::catalog::Table;
use crate::error::Error;

/// The replica sets of a database under one distribution map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetLayout {
    /// Changes whenever rows may have gone to other sets.
    pub routing: u64,
    /// One slot of each set. A scan with that placement reads all rows of the set.
    pub slots: Vec<u16>,
}

/// Writes the entries of a new index in bulk.
#[async_trait]
pub trait Backfill: Send {
    /// Whether a replica set was lost, and the repairs are not complete.
    fn needs_repair(&mut self) -> bool;
    /// Whether [`Self::backfill`] can write entries of this table's indexes.
    fn can_backfill(&mut self, table: &Table) -> bool;
    /// The replica sets, if each can [build its part](super::Gateways::request_index_step) of an index by itself.
    fn set_layout(&mut self) -> Option<SetLayout>;
    /// The slots of each readable replica set. A scan of one of them reads all rows of that set.
    fn slots_by_set(&mut self) -> Vec<Vec<u16>>;
    /// Refuses a build that this instance's disk clearly cannot hold (53100). Its entries follow the placement of
    /// `destination`, and are derived from the rows of `source`.
    fn require_space(&mut self, source: &Table, destination: &Table, size: BuildSize) -> Result<(), Error>;
    /// The timestamp of the transaction's snapshot, once it has read.
    fn snapshot_timestamp(&mut self) -> Option<u64>;
    /// Declares that [`Self::backfill`] will get entries from another transaction, which has read at this timestamp.
    fn add_source_snapshot(&mut self, timestamp: u64);
    /// Commits entries of an index that is being built, in transactions of their own and without locks. They are
    /// derived from rows at this transaction's snapshot, and their keys ascend strictly. Returns the entries that were
    /// left out because others have used their keys (rule 29, bulk backfill). After an error, some may be committed.
    async fn backfill(&mut self, table: &Table, entries: Vec<(Placement, StoredRow)>) -> Result<Vec<StoredRow>, Error>;
}

/// For storage without replica sets. It leaves all entries to ordinary transactions.
#[derive(Default)]
pub struct NoBackfill;

#[async_trait]
impl Backfill for NoBackfill {
    fn needs_repair(&mut self) -> bool {
        false
    }

    fn can_backfill(&mut self, _: &Table) -> bool {
        false
    }

    fn set_layout(&mut self) -> Option<SetLayout> {
        None
    }

    fn slots_by_set(&mut self) -> Vec<Vec<u16>> {
        Vec::new()
    }

    fn require_space(&mut self, _: &Table, _: &Table, _: BuildSize) -> Result<(), Error> {
        Ok(())
    }

    fn snapshot_timestamp(&mut self) -> Option<u64> {
        None
    }

    fn add_source_snapshot(&mut self, _: u64) {}

    async fn backfill(&mut self, _: &Table, entries: Vec<(Placement, StoredRow)>) -> Result<Vec<StoredRow>, Error> {
        Ok(entries.into_iter().map(|(_, entry)| entry).collect())
    }
}

/// Two estimates of the space that the entries of a build take. The table's files may be mostly garbage, and a sample
/// may count too many rows, so the lower estimate counts.
#[derive(Clone, Copy, Debug)]
pub struct BuildSize {
    /// As a multiple of the space of the table's rows.
    pub ratio: f64,
    /// In compressed bytes of one copy, by the estimated number of rows.
    pub bytes: f64,
}
