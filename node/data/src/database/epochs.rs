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
use quorate_txn::protocol::{Epoch, Selection, SetId, Standing};
use quorate_txn::traits::Sets as _;

use super::errors::recovering;
use super::state::DatabaseState;
use crate::store::catalog::{CatalogSnapshot, MAP, table_key};

/// The number of attempts at an epoch while the sets respond, and the longest pause between two.
const ATTEMPTS: (u32, Duration) = (50, Duration::from_millis(20));
/// The default epoch interval at durability 0.
const RELAXED_INTERVAL: Duration = Duration::from_secs(1);
/// The retry interval for an epoch that a durability change, or the end of read-only mode, is waiting for.
const AWAITED: Duration = Duration::from_millis(250);
/// The maximum number of epochs listed; the newest are chosen.
const LISTED_MAX: u32 = 100_000;
/// How long a listing waits for a set to report which epochs it retains.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a set is polled for its newest epoch while commits wait.
const AWAIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Creates periodic epochs. Never returns. With a zero `interval`, none are created at durability 1.
pub(crate) async fn keep_creating(database: Arc<DatabaseState>, interval: Duration) {
    let durability = &database.durability;
    let period = if interval.is_zero() { RELAXED_INTERVAL } else { interval };
    loop {
        let is_periodic = tokio::select! {
            () = quorate_raft::beat(period) => !interval.is_zero() || durability.order().phase != Phase::Synced,
            () = durability.news.notified() => false,
            () = tokio::time::sleep(AWAITED), if durability.awaits_epoch() => false,
        };
        let (order, is_awaited) = (durability.order(), durability.awaits_epoch());
        if !database.works_at_level_2() || !(is_periodic || is_awaited) {
            continue;
        }
        // The failure must be detected even if the first set has no leader.
        let is_failing = order.has_lost_set && matches!(order.phase, Phase::Changing | Phase::Relaxed);
        if (is_failing || database.router.leads(database.starting_point().await.sets[0].0))
            && let Err(error) = database.make_epoch(!is_awaited).await
        {
            tracing::debug!(database = database.name, %error, "cannot create an epoch yet; will retry");
        }
    }
}

/// An epoch's time as a `timestamptz`.
pub(crate) fn time_of(time_ms: u64) -> i64 {
    timestamp_from_system(UNIX_EPOCH + Duration::from_millis(time_ms))
}

impl DatabaseState {
    /// See [`storage::Database::await_epoch`].
    pub(crate) async fn await_epoch(&self) -> Result<(), Error> {
        let durability = &self.durability;
        let (committed, losses) = (durability.committed.load(Ordering::Relaxed), self.router.successions().len());
        loop {
            let mut complete = durability.complete.lock().await;
            // An epoch over different sets may lack the commit, whatever its timestamp.
            if self.router.successions().len() != losses || durability.of_commits() == storage::Durability::ReadOnly {
                return Err(Error::new(SqlState::SYSTEM_ERROR, "a replica set is down"));
            }
            if complete.0 >= committed || durability.of_commits() == storage::Durability::Synced {
                return Ok(());
            }
            tokio::time::sleep(AWAIT_POLL_INTERVAL).await;
            // An epoch that one set knows to be complete has been marked by all.
            let standings = self.coordinator.standings(&[self.known().sets[0].0]).await;
            let newest = standings.map_err(|error| self.error(error))?.pop().and_then(|standing| standing.complete);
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
        last.insert((number, self.make_epoch(false).await)).1.clone()
    }

    /// A recent epoch with a number above `after`; `None` if nothing was written since that one.
    pub(crate) async fn epoch_after(&self, after: u64) -> Result<Option<Epoch>, Error> {
        // Creating an epoch briefly blocks writers, so an existing one is preferred.
        let newest = match self.find_epochs(Selection::Newest(1)).await?.pop() {
            Some(newest) if newest.number > after => newest,
            _ => self.make_epoch(true).await?,
        };
        Ok(Some(newest).filter(|newest| newest.number > after))
    }

    /// Creates an epoch. With `unless_unchanged`, returns the newest one instead if nothing was written since.
    pub(crate) async fn make_epoch(&self, unless_unchanged: bool) -> Result<Epoch, Error> {
        let order = self.durability.order();
        let mut made = self.cut_and_mark(unless_unchanged).await;
        // A set has left the map meanwhile. Sessions retry only transactions, so the retry happens here.
        if made.as_ref().is_err_and(Error::is_retryable) && self.refresh_anywhere().await.is_ok() {
            made = self.cut_and_mark(unless_unchanged).await;
        }
        self.durability.note_attempt(order, made.is_ok());
        made
    }

    async fn cut_and_mark(&self, unless_unchanged: bool) -> Result<Epoch, Error> {
        let fail = |error| self.error(error);
        for _ in 0..ATTEMPTS.0 {
            let known = self.whole_map().await?;
            // A set that is being filled is frozen for the snapshot, but holds nothing that the epoch needs.
            let (sets, participants) = (known.map.complete().collect::<Vec<_>>(), known.map.participants());
            // This also avoids freezing any set while another is down.
            let standings = self.coordinator.standings(&participants).await.map_err(fail)?;
            let standings: Vec<Standing> = participants
                .iter()
                .zip(standings)
                .filter_map(|(set, standing)| sets.contains(set).then_some(standing))
                .collect();
            let is_current =
                |standing: &Standing| standing.is_unchanged() && standing.complete == standings[0].complete;
            if let Some(newest) =
                standings[0].complete.as_ref().filter(|_| unless_unchanged && standings.iter().all(is_current))
            {
                return Ok(newest.clone());
            }
            if self.epoch_requests.had_no_cut.load(Ordering::Relaxed) {
                // A leader without a quorum responds too, unless the request needs a quorum check.
                let proven = participants.iter().map(|set| self.coordinator.find_epochs(*set, Selection::Newest(1)));
                try_join_all(proven).await.map_err(fail)?;
            }
            let mut reader = self.coordinator.begin(Options::default());
            let is_cut = reader.take_cut(&participants).await;
            self.epoch_requests.had_no_cut.store(is_cut != Ok(true), Ordering::Relaxed);
            if is_cut.map_err(fail)? {
                if reader.get(sets[0], &[table_key(MAP)]).await.map_err(fail)?[0].as_ref() != known.rows.get(&MAP) {
                    self.refresh_catalog(sets[0]).await?;
                    continue;
                }
                let marked = standings.iter().map(|standing| standing.marked).max().unwrap_or(0);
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
    async fn whole_map(&self) -> Result<Arc<CatalogSnapshot>, Error> {
        if !self.starting_point().await.map.closed.is_empty() {
            self.refresh_anywhere().await?;
        }
        Some(self.known()).filter(|known| known.map.closed.is_empty()).ok_or_else(recovering)
    }

    /// Finds epochs, newest first. The oldest set is asked first, since it has taken part in the most.
    pub(crate) async fn find_epochs(&self, selection: Selection) -> Result<Vec<Epoch>, Error> {
        if !self.works_at_level_2() {
            return Ok(Vec::new());
        }
        let mut sets: Vec<SetId> = self.starting_point().await.sets_from(0).collect();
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
    pub(crate) async fn list_epochs(&self) -> Result<(Vec<Epoch>, Vec<(SetId, Option<Standing>)>), Error> {
        let mut epochs = self.find_epochs(Selection::Newest(LISTED_MAX)).await?;
        let known = self.known();
        let standings = join_all(known.sets_from(0).filter(|_| self.works_at_level_2()).map(async |set| {
            let answer = tokio::time::timeout(LOOKUP_TIMEOUT, self.coordinator.standings(&[set])).await;
            (set, answer.ok().and_then(Result::ok).and_then(|mut standings| standings.pop()))
        }));
        let standings = standings.await;
        epochs.retain(|epoch| {
            let mut own = standings.iter().filter(|(set, _)| epoch.sets.contains(set));
            own.all(|(_, standing)| standing.as_ref().is_none_or(|standing| standing.keeps(epoch)))
        });
        epochs.reverse();
        Ok((epochs, standings))
    }

    /// For `quorate_epochs`.
    pub(crate) async fn epochs(&self) -> Result<Vec<storage::Epoch>, Error> {
        let told = |epoch: &Epoch| storage::Epoch { number: epoch.number, time: time_of(epoch.time_ms) };
        Ok(self.list_epochs().await?.0.iter().map(told).collect())
    }

    /// The catalog as it was at an epoch.
    pub(crate) async fn known_at(&self, epoch: &Epoch) -> Result<Arc<CatalogSnapshot>, Error> {
        let mut known = Err(self.error(TxnError::EpochGone));
        for set in epoch.sets.iter().filter(|_| !self.router.any_ended(&epoch.sets)) {
            known = self.read_catalog(&mut self.coordinator.begin_at(epoch), *set).await;
            if !known.as_ref().is_err_and(|error| error.code == SqlState::SYSTEM_ERROR) {
                break;
            }
        }
        known
    }
}
