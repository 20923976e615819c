//! Creates and lists the epochs of a database.
//!
//! An epoch spans the sets that are readable in the map at its global read snapshot. It can be read while all of them
//! retain it, so not after one has left or was lost. The leader of the first set creates the periodic epochs; any
//! instance creates those that its sessions request.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::{join_all, try_join_all};
use quorate_management::model::durability::Phase;
use quorate_management::model::id_of;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::storage;
use quorate_sql::value::timestamp_from_system;
use quorate_txn::coordinator::{Options, TxnError};
use quorate_txn::protocol::{Epoch, EpochSelector, EpochStatus, SetId};
use quorate_txn::traits::SetRouter as _;

use super::errors::recovering_error;
use super::state::DatabaseState;
use crate::store::catalog::{CatalogSnapshot, MAP, table_key};

/// The name of the task that creates periodic epochs.
pub(crate) const TASK: &str = "epochs";
/// The number of attempts at an epoch while the sets respond, and the longest pause between two.
const ATTEMPTS: (u32, Duration) = (50, Duration::from_millis(20));
/// The default epoch interval at durability 0.
const RELAXED_INTERVAL: Duration = Duration::from_secs(1);
/// The retry interval for an epoch that a durability change, or the end of read-only mode, is waiting for.
const AWAITED_EPOCH_RETRY: Duration = Duration::from_millis(250);
/// The maximum number of epochs listed; the newest are chosen.
const LISTED_MAX: u32 = 100_000;
/// How long a listing waits for a set to report which epochs it retains.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a set is polled for its newest epoch while commits wait.
const AWAIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Creates periodic epochs. Never returns. With a zero `interval`, none are created at durability 1.
pub(crate) async fn create_epochs_periodically(database: Arc<DatabaseState>, interval: Duration) {
    let durability = &database.durability;
    let period = if interval.is_zero() { RELAXED_INTERVAL } else { interval };
    loop {
        let is_periodic = tokio::select! {
            () = quorate_raft::aligned_tick(period) => !interval.is_zero() || durability.desired().phase != Phase::Synced,
            () = durability.changed.notified() => false,
            () = tokio::time::sleep(AWAITED_EPOCH_RETRY), if durability.awaits_epoch() => false,
        };
        let (desired, is_awaited) = (durability.desired(), durability.awaits_epoch());
        if !database.is_loaded_at_level_2() || !(is_periodic || is_awaited) {
            continue;
        }
        // The failure must be detected even if the first set has no leader.
        let is_failing = desired.has_lost_set && matches!(desired.phase, Phase::Changing | Phase::Relaxed);
        if is_failing || database.router.leads(database.catalog_for_new_transaction().await.sets[0].0) {
            let created = database.create_epoch_now(!is_awaited).await;
            database.tasks.record(TASK, created.is_ok());
            if let Err(error) = created {
                tracing::debug!(database = database.name, %error, "cannot create an epoch yet; will retry");
            }
        }
    }
}

/// An epoch's time as a `timestamptz`.
pub(crate) fn time_of(time_ms: u64) -> i64 {
    timestamp_from_system(UNIX_EPOCH + Duration::from_millis(time_ms))
}

impl DatabaseState {
    /// See [`storage::History::await_epoch`].
    pub(crate) async fn await_epoch(&self) -> Result<(), Error> {
        let durability = &self.durability;
        let (committed, losses) = (durability.committed.load(Ordering::Relaxed), self.router.set_replacements().len());
        loop {
            let mut complete = durability.complete.lock().await;
            // An epoch over different sets may lack the commit, whatever its timestamp.
            if self.router.set_replacements().len() != losses
                || durability.commit_durability() == storage::Durability::ReadOnly
            {
                return Err(Error::new(SqlState::SYSTEM_ERROR, "a replica set is down"));
            }
            if complete.0 >= committed || durability.commit_durability() == storage::Durability::Synced {
                return Ok(());
            }
            tokio::time::sleep(AWAIT_POLL_INTERVAL).await;
            // An epoch that one set knows to be complete has been marked by all.
            let statuses = self.coordinator.epoch_statuses(&[self.catalog_snapshot().sets[0].0]).await;
            let newest = statuses.map_err(|error| self.error(error))?.pop().and_then(|status| status.last_complete);
            *complete = newest.map_or(*complete, |epoch| epoch.at);
        }
    }

    /// An epoch that includes every commit before the call.
    pub(crate) async fn create_epoch(&self) -> Result<Epoch, Error> {
        self.require_level_2("an epoch")?;
        let asked = self.epoch_requests.begun.load(Ordering::SeqCst);
        let mut last = self.epoch_requests.last.lock().await;
        if let Some((_, made)) = last.as_ref().filter(|(number, _)| *number > asked) {
            return made.clone();
        }
        let number = self.epoch_requests.begun.fetch_add(1, Ordering::SeqCst) + 1;
        last.insert((number, self.create_epoch_now(false).await)).1.clone()
    }

    /// A recent epoch with a number above `after`; `None` if nothing was written since that one.
    pub(crate) async fn epoch_after(&self, after: u64) -> Result<Option<Epoch>, Error> {
        // Creating an epoch briefly blocks writers, so an existing one is preferred.
        let newest = match self.find_epochs(EpochSelector::Newest(1)).await?.pop() {
            Some(newest) if newest.number > after => newest,
            _ => self.create_epoch_now(true).await?,
        };
        Ok(Some(newest).filter(|newest| newest.number > after))
    }

    /// Creates an epoch. With `unless_unchanged`, returns the newest one instead if nothing was written since.
    pub(crate) async fn create_epoch_now(&self, unless_unchanged: bool) -> Result<Epoch, Error> {
        let desired = self.durability.desired();
        let mut made = self.snapshot_and_mark(unless_unchanged).await;
        // A set has left the map meanwhile. Sessions retry only transactions, so the retry happens here.
        if made.as_ref().is_err_and(Error::is_retryable) && self.refresh_from_any_set().await.is_ok() {
            made = self.snapshot_and_mark(unless_unchanged).await;
        }
        self.durability.note_attempt(desired, made.is_ok());
        made
    }

    async fn snapshot_and_mark(&self, unless_unchanged: bool) -> Result<Epoch, Error> {
        let fail = |error| self.error(error);
        for _ in 0..ATTEMPTS.0 {
            let catalog_snapshot = self.catalog_without_closed_slots().await?;
            // A set that is being filled is frozen for the snapshot, but holds nothing that the epoch needs.
            let (sets, participants) =
                (catalog_snapshot.map.complete_sets().collect::<Vec<_>>(), catalog_snapshot.map.participants());
            // This also avoids freezing any set while another is down.
            let statuses = self.coordinator.epoch_statuses(&participants).await.map_err(fail)?;
            let statuses: Vec<EpochStatus> = participants
                .iter()
                .zip(statuses)
                .filter_map(|(set, status)| sets.contains(set).then_some(status))
                .collect();
            let is_current =
                |status: &EpochStatus| status.is_unchanged() && status.last_complete == statuses[0].last_complete;
            if let Some(newest) =
                statuses[0].last_complete.as_ref().filter(|_| unless_unchanged && statuses.iter().all(is_current))
            {
                return Ok(newest.clone());
            }
            if self.epoch_requests.had_no_snapshot.load(Ordering::Relaxed) {
                // A leader without a quorum responds too, unless the request needs a quorum check.
                let quorum_checks =
                    participants.iter().map(|set| self.coordinator.find_epochs(*set, EpochSelector::Newest(1)));
                try_join_all(quorum_checks).await.map_err(fail)?;
            }
            let mut reader = self.coordinator.begin(Options::default());
            let has_snapshot = reader.take_global_snapshot(&participants).await;
            self.epoch_requests.had_no_snapshot.store(has_snapshot != Ok(true), Ordering::Relaxed);
            if has_snapshot.map_err(fail)? {
                if reader.get(sets[0], &[table_key(MAP)]).await.map_err(fail)?[0].as_ref()
                    != catalog_snapshot.rows.get(&MAP)
                {
                    self.refresh_catalog(sets[0]).await?;
                    continue;
                }
                let marked = statuses.iter().map(|status| status.last_marked).max().unwrap_or(0);
                if let Some(epoch) = self.coordinator.make_epoch(&reader, &sets, marked).await.map_err(fail)? {
                    return Ok(epoch);
                }
            }
            tokio::time::sleep(ATTEMPTS.1.mul_f64(rand::random())).await;
        }
        Err(Error::new(SqlState::SYSTEM_ERROR, "could not create an epoch across all replica sets")
            .with_hint("Try again. `quorate-admin dbStatus` shows whether a replica set has a problem."))
    }

    /// The catalog, unless slots are closed after a loss: such a state must not become an epoch.
    async fn catalog_without_closed_slots(&self) -> Result<Arc<CatalogSnapshot>, Error> {
        if !self.catalog_for_new_transaction().await.map.closed.is_empty() {
            self.refresh_from_any_set().await?;
        }
        Some(self.catalog_snapshot())
            .filter(|catalog_snapshot| catalog_snapshot.map.closed.is_empty())
            .ok_or_else(recovering_error)
    }

    /// Finds epochs, newest first. The oldest set is asked first, since it has taken part in the most.
    pub(crate) async fn find_epochs(&self, selection: EpochSelector) -> Result<Vec<Epoch>, Error> {
        if !self.is_loaded_at_level_2() {
            return Ok(Vec::new());
        }
        let mut sets: Vec<SetId> = self.catalog_for_new_transaction().await.sets_from(0).collect();
        sets.sort_by_key(|set| id_of(*set));
        let mut found = Ok(Vec::new());
        for set in sets {
            found = self.coordinator.find_epochs(set, selection).await;
            if !matches!(found, Err(TxnError::Unavailable { .. })) {
                break;
            }
        }
        let mut found = found.map_err(|error| self.error(error))?;
        found.retain(|epoch| !self.router.any_ended(&epoch.sets));
        Ok(found)
    }

    /// The readable epochs, oldest first, and the status of each set that responded.
    pub(crate) async fn list_epochs(&self) -> Result<(Vec<Epoch>, Vec<(SetId, Option<EpochStatus>)>), Error> {
        let mut epochs = self.find_epochs(EpochSelector::Newest(LISTED_MAX)).await?;
        let catalog_snapshot = self.catalog_snapshot();
        let statuses =
            join_all(catalog_snapshot.sets_from(0).filter(|_| self.is_loaded_at_level_2()).map(async |set| {
                let response = tokio::time::timeout(LOOKUP_TIMEOUT, self.coordinator.epoch_statuses(&[set])).await;
                (set, response.ok().and_then(Result::ok).and_then(|mut statuses| statuses.pop()))
            }));
        let statuses = statuses.await;
        epochs.retain(|epoch| {
            let mut own = statuses.iter().filter(|(set, _)| epoch.sets.contains(set));
            own.all(|(_, status)| status.as_ref().is_none_or(|status| status.is_readable(epoch)))
        });
        epochs.reverse();
        Ok((epochs, statuses))
    }

    /// For `quorate_epochs`.
    pub(crate) async fn epochs(&self) -> Result<Vec<storage::Epoch>, Error> {
        let convert = |epoch: &Epoch| storage::Epoch { number: epoch.number, time: time_of(epoch.time_ms) };
        Ok(self.list_epochs().await?.0.iter().map(convert).collect())
    }

    /// The catalog as it was at an epoch.
    pub(crate) async fn catalog_snapshot_at(&self, epoch: &Epoch) -> Result<Arc<CatalogSnapshot>, Error> {
        let mut catalog_snapshot = Err(self.error(TxnError::EpochGone));
        for set in epoch.sets.iter().filter(|_| !self.router.any_ended(&epoch.sets)) {
            catalog_snapshot = self.read_catalog(&mut self.coordinator.begin_at(epoch), *set).await;
            if !catalog_snapshot.as_ref().is_err_and(|error| error.code == SqlState::SYSTEM_ERROR) {
                break;
            }
        }
        catalog_snapshot
    }
}
