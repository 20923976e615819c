//! The background tasks that keep a bound of every sequence in every replica set.
//!
//! Sessions request bounds as they draw values. The leader of the first set also does so for sequences that no session
//! uses: new ones, those of earlier releases, and all after the map has changed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_levels::Feature;
use quorate_platform::OnPanic;
use quorate_sql::error::Error;
use quorate_sql::sequences::renew_bound;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::database::state::DatabaseState;
use crate::sql::database::Database;
use crate::store::catalog::CatalogSnapshot;

pub(super) const WRITER_TASK: &str = "sequence_bounds";
const RETRY_AFTER: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A gateway that stops loses the bounds that it held for a set that was down, so all are checked this often.
const RECHECK_AFTER: Duration = Duration::from_secs(300);

/// Writes the requested bounds, with one transaction at a time in each set. Never returns.
pub(crate) async fn run_writer(database: Arc<DatabaseState>) {
    let database = &*database;
    let (mut busy, mut writes) = (BTreeSet::new(), FuturesUnordered::new());
    loop {
        for set in database.sets_with_pending_bounds().into_iter().filter(|set| busy.insert(*set)) {
            writes.push(async move {
                let written = database.write_bounds(set).await;
                database.tasks.record(WRITER_TASK, written.is_ok());
                if let Err(error) = written {
                    tracing::debug!(database = database.name, set, %error, "cannot write sequence bounds; will retry");
                    tokio::time::sleep(RETRY_AFTER).await;
                }
                set
            });
        }
        tokio::select! {
            biased;
            Some(set) = writes.next() => drop(busy.remove(&set)),
            () = database.sequence_bounds.requested.notified() => {}
        }
    }
}

/// The counters whose bounds were requested since the map last changed.
struct Review {
    routing: u64,
    began: Instant,
    /// The number of writes to this instance's elements when it began.
    writes: u64,
    /// The last catalog version for which it is complete.
    version: Option<u64>,
    counters: BTreeSet<u128>,
}

impl Review {
    /// Requests the bounds that it has not requested yet.
    async fn advance(
        &mut self,
        catalog_snapshot: &CatalogSnapshot,
        database: &Arc<DatabaseState>,
    ) -> Result<(), Error> {
        if self.version == Some(catalog_snapshot.version.version) {
            return Ok(());
        }
        let handle = Database::with_tasks(database.clone(), Vec::new());
        // A counter in a set that is down must not keep the others from getting their bounds.
        let mut result = Ok(());
        for sequence in catalog_snapshot.catalog.sequences() {
            if !self.counters.contains(&sequence.counter) {
                match renew_bound(&handle, sequence).await {
                    Ok(()) => drop(self.counters.insert(sequence.counter)),
                    Err(error) => result = Err(error),
                }
            }
        }
        result?;
        self.version = Some(catalog_snapshot.version.version);
        Ok(())
    }
}

/// Starts the task that requests the bounds of all sequences while this instance leads the first set.
pub(super) fn spawn_review(database: &Arc<DatabaseState>) -> JoinHandle<()> {
    let tick = |_: &_| quorate_raft::aligned_tick(POLL_INTERVAL);
    database.tasks.every("sequence_review", OnPanic::EndTask, (database.clone(), None), tick, |(database, last)| {
        Box::pin(review(database, last))
    })
}

async fn review(database: &Arc<DatabaseState>, last: &mut Option<Review>) -> Result<(), Error> {
    let leads = database.catalog_snapshot().sets_from(0).next().is_some_and(|first| database.router.leads(first))
        && !database.is_standby();
    if !leads || !database.is_loaded_at_level_2() || database.feature_level() < Feature::SequenceBounds.level() {
        return Ok(());
    }
    let catalog_snapshot = database.catalog_for_new_transaction().await;
    let (routing, writes) = (catalog_snapshot.map.routing_version, database.router.transactions_ended());
    // Reads would keep an idle database busy.
    last.take_if(|last| last.routing != routing || (last.writes != writes && last.began.elapsed() > RECHECK_AFTER));
    let new = || Review { routing, began: Instant::now(), writes, version: None, counters: BTreeSet::new() };
    last.get_or_insert_with(new).advance(&catalog_snapshot, database).await.inspect_err(|error| {
        tracing::debug!(database = database.name, %error, "cannot review sequence bounds yet; will retry");
    })
}
