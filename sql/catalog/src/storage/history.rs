//! The epochs of a database, and snapshots of it as of an epoch.

use std::sync::Arc;

use quorate_async_trait::async_trait;

use super::Transaction;
use crate::catalog::Catalog;
use crate::error::{Error, SqlState};

/// A point in time at which all replica sets are consistent with each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Epoch {
    /// Epochs are numbered in ascending order, from 1.
    pub number: u64,
    /// The time of its creation, as a `timestamptz`.
    pub time: i64,
}

/// The guarantee that a commit gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// A commit is durable once it is acknowledged.
    Synced,
    /// A commit is durable once an epoch includes it. Until then, the database may roll back to an earlier epoch.
    Relaxed,
    /// Commits are refused, since the database may have to roll back.
    ReadOnly,
}

impl Durability {
    /// 25006 for an operation that [`Durability::ReadOnly`] forbids.
    #[must_use]
    pub fn read_only_error(what: &str) -> Error {
        Error::new(
            SqlState::READ_ONLY_SQL_TRANSACTION,
            format!("cannot execute {what} while the database is read-only"),
        )
        .with_detail("The database has durability 0, and cannot create an epoch while a replica set is down.")
        .with_hint("Roll back the transaction. Run quorate-admin dbStatus for the recovery options.")
    }
}

/// The argument of AS OF SYSTEM TIME.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AsOfTarget {
    /// The epoch with this number.
    Epoch(u64),
    /// The last epoch at or before this `timestamptz`.
    Time(i64),
}

impl AsOfTarget {
    /// 72000: no retained epoch matches the target.
    #[must_use]
    pub fn not_retained_error(self) -> Error {
        let message = match self {
            AsOfTarget::Epoch(number) => format!("epoch {number} does not exist, or is no longer kept"),
            AsOfTarget::Time(_) => "no retained epoch exists at or before that time".to_owned(),
        };
        Error::new(SqlState::SNAPSHOT_TOO_OLD, message)
            .with_hint("Query quorate_epochs for the readable epochs. To read older data, restore a backup.")
    }
}

/// A database as of an epoch. The epoch stays readable while this value exists.
pub trait HistoricalSnapshot: Send + Sync + std::fmt::Debug {
    /// The number of its epoch.
    fn epoch(&self) -> u64;
    /// The catalog as of the epoch.
    fn catalog(&self) -> Arc<Catalog>;
    /// Begins a transaction that reads the snapshot and conflicts with no writer. It must not write.
    fn begin(&self) -> Box<dyn Transaction>;
}

/// The epochs of a database, and its historical snapshots.
#[async_trait]
pub trait History: Send + Sync {
    /// Creates an epoch that includes every commit before the call, and returns its number.
    async fn create_epoch(&self) -> Result<u64, Error>;
    /// Waits until this gateway's commits so far are durable, without creating an epoch.
    async fn await_epoch(&self) -> Result<(), Error>;
    /// The epochs that can be read, the oldest first.
    async fn epochs(&self) -> Result<Vec<Epoch>, Error>;
    /// The database as of an epoch or time; [`AsOfTarget::not_retained_error`] if that is no longer retained.
    async fn historical_snapshot(&self, target: AsOfTarget) -> Result<Arc<dyn HistoricalSnapshot>, Error>;
    /// The database at a recent epoch with a number above `after`. `None` if nothing was written since that epoch.
    async fn historical_snapshot_after(&self, after: u64) -> Result<Option<Arc<dyn HistoricalSnapshot>>, Error>;
    /// Differs between two catalogs if rows were lost or replaced between them without change records.
    ///
    /// # Errors
    /// 40001 if this gateway does not know yet what has happened to a replica set.
    fn history_id(&self, catalog: &Catalog) -> Result<u64, Error>;
}
