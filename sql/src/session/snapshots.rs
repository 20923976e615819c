//! Exported snapshots: `pg_export_snapshot()` and SET TRANSACTION SNAPSHOT.
//!
//! A snapshot is an epoch, so any gateway can import it. Each transaction that uses it keeps that epoch readable,
//! independently of the exporter. Above READ COMMITTED the exporter has to see the same rows as the importers, so it
//! reads at that epoch too.

use std::pin::pin;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::Session;
use super::statement::interrupt_error;
use super::streams::Execution;
use super::transaction::Block;
use crate::cancel::interruptible;
use crate::error::{Error, SqlState};
use crate::response::CommandTag;
use crate::settings::Isolation;
use crate::storage::{AsOfTarget, HistoricalSnapshot};

/// The database's tag and the epoch, from an identifier such as `5A0C11F2-0000002A-1`.
fn parse_identifier(identifier: &str) -> Option<(u64, u64)> {
    let (tag, epoch) = identifier.strip_suffix("-1")?.split_once('-')?;
    Some((u64::from_str_radix(tag, 16).ok()?, u64::from_str_radix(epoch, 16).ok()?))
}

impl Session {
    /// A hash of the database's name. Snapshot identifiers include it, because epoch numbers repeat across databases.
    pub(super) fn database_tag(&self) -> u64 {
        xxh3_64(self.identity.database.as_bytes()) >> 32
    }

    pub(super) fn has_run_query(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.has_queried || open.transaction.has_written())
    }

    /// Whether the transaction has done more than read system tables, and so cannot continue at a later snapshot.
    fn is_tied_to_snapshot(&self) -> bool {
        self.open.as_ref().is_some_and(|open| {
            let has_state = open.has_session_changes || self.state.coordination.is_used() || !self.cursors.is_empty();
            open.may_have_read_rows || open.transaction.has_written() || (open.has_queried && has_state)
        })
    }

    /// Opens a snapshot that keeps epoch `number` readable. Without a number, creates a new epoch.
    async fn hold_epoch(&mut self, number: Option<u64>) -> Result<Arc<dyn HistoricalSnapshot>, Error> {
        let (database, mut deadline) = (self.database.clone(), self.deadline());
        let holding = pin!(async {
            let number = if let Some(number) = number { number } else { database.history().create_epoch().await? };
            database.history().historical_snapshot(AsOfTarget::Epoch(number)).await
        });
        interruptible(&self.cancel, deadline.as_mut(), None, holding).await.map_err(interrupt_error)?
    }

    /// Exports a snapshot, before a query that calls `pg_export_snapshot()` runs.
    pub(super) async fn export_snapshot(&mut self) -> Result<(), Error> {
        if !self.savepoints.is_empty() {
            let message = "cannot export a snapshot from a subtransaction";
            return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        }
        let keeps_snapshot =
            self.block == Block::Open && self.settings.snapshot().isolation() != Isolation::ReadCommitted;
        let snapshot = match self.historical_snapshot.clone() {
            Some(snapshot) => snapshot,
            None if keeps_snapshot && self.is_tied_to_snapshot() => {
                let hint = "Call pg_export_snapshot() before the transaction uses a table.";
                return Err(Error::unsupported("exporting the snapshot of a transaction that has used a table", hint));
            }
            None => self.hold_epoch(None).await?,
        };
        if keeps_snapshot && self.historical_snapshot.is_none() {
            let seen = self.open.as_ref().and_then(|open| open.catalog.as_ref().filter(|_| open.has_queried));
            if seen.is_some_and(|seen| seen.version() != snapshot.catalog().version()) {
                let message = "could not export the snapshot, because the schema has changed since the first query";
                return Err(Error::new(SqlState::SERIALIZATION_FAILURE, message).with_hint("Retry the transaction."));
            }
            self.use_historical_snapshot(snapshot.clone(), self.block_began.unwrap_or_else(|| self.now()))?;
        }
        *self.state.exported_snapshot.lock() = Some(self.export(snapshot));
        Ok(())
    }

    /// Keeps the snapshot's epoch readable for importers, and returns the snapshot's identifier.
    pub(super) fn export(&mut self, snapshot: Arc<dyn HistoricalSnapshot>) -> String {
        let identifier = format!("{:08X}-{:08X}-1", self.database_tag(), snapshot.epoch());
        self.exported_snapshots.push(snapshot);
        identifier
    }

    /// SET TRANSACTION SNAPSHOT.
    pub(super) async fn import_snapshot(&mut self, identifier: &str) -> Result<Execution, Error> {
        let refuse = |code, message: &str| Err(Error::new(code, message.to_owned()));
        let invalid = || format!("invalid snapshot identifier: \"{identifier}\"");
        if self.block == Block::None {
            return refuse(SqlState::NO_ACTIVE_SQL_TRANSACTION, "SET TRANSACTION SNAPSHOT needs a transaction block");
        }
        if self.has_run_query() || self.historical_snapshot.is_some() || !self.savepoints.is_empty() {
            return refuse(
                SqlState::ACTIVE_SQL_TRANSACTION,
                "SET TRANSACTION SNAPSHOT must be called before any query",
            );
        }
        if self.settings.snapshot().isolation() == Isolation::ReadCommitted {
            let message = "a snapshot-importing transaction must have isolation level SERIALIZABLE or REPEATABLE READ";
            return refuse(SqlState::FEATURE_NOT_SUPPORTED, message);
        }
        let Some((tag, epoch)) = parse_identifier(identifier) else {
            return refuse(SqlState::INVALID_PARAMETER_VALUE, &invalid());
        };
        if tag != self.database_tag() {
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, invalid())
                .with_hint("A snapshot can be imported only in the database that exported it."));
        }
        let snapshot = self.hold_epoch(Some(epoch)).await?;
        self.use_historical_snapshot(snapshot, self.block_began.unwrap_or_else(|| self.now()))?;
        Ok(Execution::Done(CommandTag::plain("SET")))
    }

    /// Called at the end of a transaction.
    pub(super) fn release_exported_snapshots(&mut self) {
        if !self.exported_snapshots.is_empty() {
            self.exported_snapshots.clear();
            *self.state.exported_snapshot.lock() = None;
        }
    }
}
