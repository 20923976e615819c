//! A gateway's part of durability 0: it tells management whether epochs can be made, and lets commits wait for the one that has them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use quorate_management::durability::{Attempt, Phase};
use quorate_management::orders::DurabilityOrder;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::storage;
use quorate_txn::clock::Timestamp;
use quorate_txn::traits::Sets as _;
use tokio::sync::Notify;

use super::database::{Database, Inner};

/// How often a set is asked for its newest epoch while commits wait.
const LOOK: Duration = Duration::from_millis(10);

/// See the module's text.
#[derive(Default)]
pub(super) struct Durability {
    order: RwLock<DurabilityOrder>,
    /// There is another order.
    pub(super) news: Notify,
    attempt: Mutex<Option<Attempt>>,
    /// The timestamp of the newest commit.
    committed: AtomicU64,
    /// That of the newest epoch that was seen to be complete; held by who looks.
    complete: tokio::sync::Mutex<Timestamp>,
}

impl Durability {
    pub(super) fn take_order(&self, order: Option<DurabilityOrder>) {
        let order = order.unwrap_or_default();
        if std::mem::replace(&mut *self.order.write(), order) != order {
            self.news.notify_one();
        }
    }

    pub(super) fn order(&self) -> DurabilityOrder {
        *self.order.read()
    }

    pub(super) fn of_commits(&self) -> storage::Durability {
        match self.order().phase {
            Phase::Synced => storage::Durability::Synced,
            Phase::Changing | Phase::Relaxed => storage::Durability::Relaxed,
            Phase::ReadOnly | Phase::GoingBack => storage::Durability::ReadOnly,
        }
    }

    /// Whether the phase ends with an epoch that this gateway has not made yet.
    pub(super) fn awaits_epoch(&self) -> bool {
        let DurabilityOrder { phase, since, .. } = self.order();
        matches!(phase, Phase::Changing | Phase::ReadOnly)
            && *self.attempt.lock() != Some(Attempt { since, is_made: true })
    }

    /// Of an attempt that began under `order`.
    pub(super) fn note_attempt(&self, order: DurabilityOrder, is_made: bool) {
        *self.attempt.lock() = (order.phase != Phase::Synced).then_some(Attempt { since: order.since, is_made });
    }

    pub(super) fn note_commit(&self, at: Timestamp) {
        self.committed.fetch_max(at.0, Ordering::Relaxed);
    }
}

impl Database {
    /// What came of the last epoch that was tried here, unless the durability was 1.
    pub fn last_attempt(&self) -> Option<Attempt> {
        *self.inner.durability.attempt.lock()
    }
}

impl Inner {
    /// See [`storage::Database::await_epoch`].
    pub(super) async fn await_epoch(&self) -> Result<(), Error> {
        let durability = &self.durability;
        let (committed, losses) = (durability.committed.load(Ordering::Relaxed), self.router.successions().len());
        loop {
            let mut complete = durability.complete.lock().await;
            // An epoch of other sets may lack the commit, however late it is.
            if self.router.successions().len() != losses || durability.of_commits() == storage::Durability::ReadOnly {
                return Err(Error::new(SqlState::SYSTEM_ERROR, "a replica set is down"));
            }
            if complete.0 >= committed || durability.of_commits() == storage::Durability::Synced {
                return Ok(());
            }
            tokio::time::sleep(LOOK).await;
            // Whatever one set knows to be complete, all have marked.
            let standings = self.coordinator.standings(&[self.known().sets[0].0]).await;
            let newest = standings.map_err(|error| self.error(error))?.pop().and_then(|standing| standing.complete);
            *complete = newest.map_or(*complete, |epoch| epoch.at);
        }
    }
}
