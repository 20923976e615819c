//! The part of a transaction that only index builds use.

use quorate_async_trait::async_trait;

use super::{Placement, StoredRow};
use crate::catalog::Table;
use crate::error::Error;

/// Writes the entries of a new index in bulk.
#[async_trait]
pub trait Backfill: Send {
    /// Whether a replica set was lost, and the repairs are not complete.
    fn needs_repair(&mut self) -> bool;
    /// Whether [`Self::backfill`] can write entries of this table's indexes.
    fn can_backfill(&mut self, table: &Table) -> bool;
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

    async fn backfill(&mut self, _: &Table, entries: Vec<(Placement, StoredRow)>) -> Result<Vec<StoredRow>, Error> {
        Ok(entries.into_iter().map(|(_, entry)| entry).collect())
    }
}
