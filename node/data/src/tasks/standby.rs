//! A database as a standby: applying increments, and the changes of its role.
//!
//! A batch of increments is one transaction, with its catalog rows and the new position, so sessions always read a
//! state that the primary had. No DDL is replayed. The standby has its own distribution map and catalog version.
//!
//! The map's read-only flag stops writers at the replica sets: it changes together with every table's row, and each
//! commit validates one of those (rule 14, catalog validation).
//!
//! Every step checks the *standby row* in its own transaction, so it may be repeated, and a former active manager can
//! do no harm.

mod change;
mod rejoin;

use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use quorate_backup::{Batch, Error, Position, Promotion};
use quorate_levels::Feature;
use quorate_management::model::standby::StandbyReport;
use quorate_sql::catalog::Sequence;
use quorate_sql::sequences::skip_headroom;
use quorate_txn::clock::Timestamp;

use self::change::{StandbyChange, StandbyRow};
use super::backup::failed;
use super::distribution::VERSION_GAP_AFTER_LOSS;
use crate::sql::database::Database;

/// The sequences that one transaction advances.
const SEQUENCES_AT_ONCE: usize = 256;

impl Database {
    /// The progress of a standby, if this instance works on it.
    pub fn standby_report(&self) -> Option<StandbyReport> {
        self.inner.standby_report.read().clone()
    }

    /// Replaces the [`Database::standby_report`].
    pub fn set_standby_report(&self, report: Option<StandbyReport>) {
        *self.inner.standby_report.write() = report;
    }

    /// The backup that the database equals; `None` unless it follows a primary.
    pub fn standby_position(&self) -> BoxFuture<'_, Result<Option<Position>, Error>> {
        Box::pin(async { Ok(StandbyRow::read(&self.inner).await?.position) })
    }

    /// The promotion with which the database last became the primary, unless it follows another since.
    pub fn last_promotion(&self) -> BoxFuture<'_, Result<Option<Promotion>, Error>> {
        Box::pin(async {
            match self.inner.feature_level() >= Feature::Standbys.level() {
                true => Ok(StandbyRow::read(&self.inner).await?.promotion),
                false => Ok(None),
            }
        })
    }

    /// Makes every later commit of a session fail, or lets sessions write again after an unfinished demotion.
    pub fn set_read_only(&self, serial: u64, is_read_only: bool) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let mut change = StandbyChange::begin(&self.inner, Some(serial)).await?;
            change.row.position.take_if(|_| !is_read_only);
            change.set_read_only(is_read_only, 0)?;
            change.commit_durably().await
        })
    }

    /// Records that the database equals this backup, unless it has a position.
    pub fn begin_following(&self, serial: u64, position: Position) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let mut change = StandbyChange::begin(&self.inner, Some(serial)).await?;
            if change.row.position.is_some() {
                return Ok(());
            }
            change.begin_following(position);
            change.set_read_only(true, 0)?;
            change.commit_durably().await
        })
    }

    /// Applies a batch, or fails if the standby is no longer at its start.
    pub fn apply_batch<'a>(&'a self, batch: &'a Batch) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let catalog = batch.catalog().await?;
            // Rows keep timestamps of the primary, which later commits here must exceed.
            self.inner.coordinator.advance_clock(Timestamp(batch.epoch.at));
            let mut change = StandbyChange::begin(&self.inner, None).await?;
            change.check_position(&batch.start)?;
            if let Some(catalog) = catalog {
                self.inner.check_catalog_level(&catalog.rows)?;
                change.replace_catalog(catalog.rows, &catalog.unchanged, 0)?;
            }
            let mut chunks = batch.records();
            while let Some(records) = chunks.try_next().await? {
                change.write(records).await?;
            }
            change.row.position = Some(batch.end.clone());
            change.commit().await
        })
    }

    /// Fails unless the standby still has all rows of its position.
    pub fn check_standby<'a>(&'a self, position: &'a Position) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { StandbyChange::begin(&self.inner, None).await?.check_position(position) })
    }

    /// Ends the following. A forced promotion skips the ids that the lost primary may have given to new objects.
    pub fn promote(&self, serial: u64, promotion: Promotion, is_forced: bool) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let mut change = StandbyChange::begin(&self.inner, Some(serial)).await?;
            change.check_position(&promotion.position)?;
            // Unfinished index builds have cursors into the primary's sets. An unused routing version restarts them.
            change.set_read_only(false, promotion.position.layout)?;
            change.next_storage_id += if is_forced { VERSION_GAP_AFTER_LOSS } else { 0 };
            (change.row.position, change.row.promotion) = (None, Some(promotion));
            change.commit_durably().await
        })
    }

    /// After a forced promotion, advances all sequences past the values that the lost primary may have drawn.
    pub fn skip_sequence_values(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.inner.refresh_from_any_set().await.map_err(failed)?;
            let (handle, snapshot) = (self.for_repair(), self.inner.catalog_snapshot());
            let sequences = Vec::from_iter(snapshot.catalog.sequences().map(|it| Sequence::clone(it)));
            for sequences in sequences.chunks(SEQUENCES_AT_ONCE) {
                skip_headroom(&handle, sequences).await.map_err(failed)?;
            }
            self.inner.create_epoch().await.map(drop).map_err(failed)
        })
    }
}
