//! Index work without a client: resumes builds whose sessions have ended, and verifies indexes against their tables.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_platform::OnPanic;
use quorate_sql::audit::AuditOutcome;
use quorate_sql::error::Error;
use quorate_sql::exec::{Build, IndexReport};
use quorate_txn::clock::Timestamp;
use quorate_txn::protocol::SetId;
use tokio::task::JoinHandle;

use super::outdated_objects::OutdatedObjects;
use super::placement_advisor::leads_home;
use crate::database::state::{Access, DatabaseState};
use crate::sql::database::{Database, internal_session};

/// A build that made no progress between two checks is resumed. If its session was only slow, that takes over again.
const POLL_INTERVAL: Duration = Duration::from_millis(4800);
/// How long the sets may take to report their last writes.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
const VERIFY_ATTEMPTS: usize = 3;

impl Database {
    /// Compares all indexes with their tables, and reports the estimated fraction that is done.
    pub fn verify_indexes<'a>(
        &'a self,
        report: &'a (dyn Fn(f64) + Sync),
    ) -> BoxFuture<'a, Result<Vec<IndexReport>, Error>> {
        Box::pin(async move { verify(&self.inner, report).await })
    }
}

async fn verify(database: &Arc<DatabaseState>, report: &(dyn Fn(f64) + Sync)) -> Result<Vec<IndexReport>, Error> {
    // After rows have moved, the first attempt may only find out that this gateway's map is outdated.
    for _ in 1..VERIFY_ATTEMPTS {
        match internal_session(database, Access::Open)?.verify_indexes(report).await {
            Err(error) if error.is_retryable() => database.refresh_from_any_set().await?,
            result => return result,
        }
    }
    internal_session(database, Access::Open)?.verify_indexes(report).await
}

/// The findings of the last check for stalled builds.
#[derive(Default)]
struct LastCheck {
    builds: Vec<Build>,
    writes: Option<Vec<(SetId, Timestamp)>>,
    outdated: OutdatedObjects,
}

/// Starts the task that resumes stalled index builds.
pub(super) fn spawn(database: &Arc<DatabaseState>) -> JoinHandle<()> {
    let tick = |_: &_| async {
        // With jitter, usually one instance resumes a build and the others see its progress.
        tokio::time::sleep(POLL_INTERVAL.mul_f64(1.0 + rand::random::<f64>() / 2.0)).await;
        quorate_raft::aligned_tick(quorate_raft::IDLE_TICK).await;
    };
    database.tasks.every(
        "index_builds",
        OnPanic::EndTask,
        (database.clone(), LastCheck::default()),
        tick,
        |(database, last)| Box::pin(check_if_due(database, last)),
    )
}

async fn check_if_due(database: &Arc<DatabaseState>, last: &mut LastCheck) -> Result<(), Error> {
    if !database.is_loaded_at_level_2() {
        return Ok(());
    }
    if database.is_standby() {
        // The builds are the primary's, until a promotion.
        *last = LastCheck::default();
        return Ok(());
    }
    // Reads make a leader advance its horizon through the log, so polling would keep an idle database busy.
    let writes = last_writes(database).await;
    if writes.is_none() || writes != last.writes || !last.builds.is_empty() || last.outdated.is_due(database) {
        check_builds(database, &mut last.builds, &mut last.outdated).await.inspect_err(|error| {
            tracing::debug!(database = database.name, %error, "cannot check for stalled index builds yet; will retry");
        })?;
        last.writes = writes;
    }
    Ok(())
}

/// When each set was last written; `None` unless all respond in time.
async fn last_writes(database: &DatabaseState) -> Option<Vec<(SetId, Timestamp)>> {
    let sets: Vec<SetId> = database.catalog_for_new_transaction().await.sets_from(0).collect();
    let statuses =
        tokio::time::timeout(RESPONSE_TIMEOUT, database.coordinator.epoch_statuses(&sets)).await.ok()?.ok()?;
    Some(sets.into_iter().zip(statuses.iter().map(|status| status.last_write)).collect())
}

async fn check_builds(
    database: &Arc<DatabaseState>,
    seen: &mut Vec<Build>,
    outdated: &mut OutdatedObjects,
) -> Result<(), Error> {
    // No transaction validates statistics or unannounced map changes, so a gateway learns of them here.
    database.refresh_from_any_set().await?;
    let mut session = internal_session(database, Access::Open)?;
    let before = std::mem::replace(seen, session.index_builds().await?);
    // Each attempt to end an automatic move holds up writers, so only the instance that starts such moves makes one.
    let (catalog_snapshot, is_in_charge) = (database.catalog_snapshot(), leads_home(database));
    let is_due =
        |build: &Build| seen.contains(build) && (is_in_charge || !build.is_automatic(&catalog_snapshot.catalog));
    for build in before.into_iter().filter(is_due) {
        match session.resume_build(build).await {
            Ok(false) => {}
            Ok(true) => {
                database.audit(AuditOutcome::Accepted, None, "completed a stalled index build or table move");
                tracing::info!(database = database.name, "completed a stalled index build");
            }
            Err(error) => {
                tracing::info!(database = database.name, error = ?error.message, "could not complete a stalled index build")
            }
        }
    }
    outdated.review(database, &mut session).await
}
