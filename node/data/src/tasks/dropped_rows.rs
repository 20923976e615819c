//! Removes the rows and entries of what was dropped, truncated or rewritten, in the replica sets that this instance
//! leads (rule 23). In an idle database, it also creates the epochs after which these and deleted rows can go.
//!
//! A storage id is *dead* if a store has committed rows under it, and a catalog that is read afterwards has nothing
//! under it. Rows are committed with or after the catalog that names their id, and ids are never reused, so it stays
//! dead. The order matters: ids are not committed in the order of their allocation.
//!
//! Dead ids are not stored. A new leader finds the same ids, and assumes that they died at the last catalog change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_levels::Feature;
use quorate_platform::OnPanic;
use quorate_sql::error::Error;
use quorate_txn::clock::Timestamp;
use quorate_txn::coordinator::Options;
use quorate_txn::protocol::SetId;
use quorate_txn::{ReplicaSet, StoreError};
use tokio::task::JoinHandle;

use crate::database::state::DatabaseState;
use crate::store::catalog::{CatalogSnapshot, FIRST_STORAGE_ID, VersionRow, range_of, release_key};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Commits from before feature level 3 and recoveries write no release row, so other changes trigger a scan this often.
const RESCAN_AFTER: Duration = Duration::from_secs(300);

/// The most storage ids in one command.
const BATCH_IDS_MAX: usize = 256;

/// For fewer bytes of old row versions, an idle database gets no further epoch. No sweep would remove them.
const SUPERSEDED_BYTES_MIN: u64 = 256 << 10;

/// The cleanup state of one set.
#[derive(Default)]
struct CleanupState {
    /// The commit timestamp of the catalog that the last scan used.
    scanned_at: Timestamp,
    /// The time of the last scan, and the release row's commit timestamp then.
    last_scan: Option<(Instant, Option<Timestamp>)>,
    /// The dead ids that still have rows, each with a timestamp at which it was dead.
    dead: BTreeMap<u32, Timestamp>,
    /// [`ReplicaSet::superseded_bytes`] when the last two epochs were last known to need no old version.
    unpinned_bytes: u64,
}

/// Starts the task. Unless `makes_epochs` is set, rows remain until two epochs have been created otherwise.
pub(super) fn spawn(database: &Arc<DatabaseState>, makes_epochs: bool) -> JoinHandle<()> {
    let tick = |_: &_| quorate_raft::aligned_tick(POLL_INTERVAL);
    database.tasks.every(
        "dropped_rows",
        OnPanic::EndTask,
        (database.clone(), BTreeMap::new()),
        tick,
        move |(database, sets)| Box::pin(clean_up_sets(database, sets, makes_epochs)),
    )
}

async fn clean_up_sets(
    database: &DatabaseState,
    sets: &mut BTreeMap<SetId, CleanupState>,
    makes_epochs: bool,
) -> Result<(), Error> {
    let (snapshot, mut result) = (database.catalog_snapshot(), Ok(()));
    sets.retain(|set, _| has_complete_catalog(&snapshot, *set));
    for set in
        snapshot.sets_from(0).filter(|set| has_complete_catalog(&snapshot, *set) && database.is_loaded_at_level_2())
    {
        if let Err(error) = sets.entry(set).or_default().clean_up(database, set, makes_epochs).await {
            tracing::debug!(database = database.name, set, %error, "cannot remove dropped rows yet; will retry");
            result = Err(error);
        }
    }
    result
}

/// This instance's replica, if it leads. Must not be held across remote calls, which would delay unloading.
fn leader(database: &DatabaseState, set: SetId) -> Option<Arc<ReplicaSet>> {
    database.router.led_element(set).map(|element| element.replica())
}

/// Whether a set has the complete catalog. One that is being filled or repaired receives it in parts.
fn has_complete_catalog(catalog_snapshot: &CatalogSnapshot, set: SetId) -> bool {
    catalog_snapshot.map.complete_sets().any(|complete| complete == set) && catalog_snapshot.map.closed.is_empty()
}

/// The ids under which a store has committed rows.
fn stored_ids(replica: &ReplicaSet) -> Result<Vec<u32>, StoreError> {
    let (mut ids, mut from) = (Vec::new(), FIRST_STORAGE_ID);
    while let Some(key) = replica.first_committed_key(&from.to_be_bytes())? {
        let id = key.first_chunk().map_or(u32::MAX, |id| u32::from_be_bytes(*id));
        let Some(next) = id.checked_add(1) else { break };
        ids.push(id);
        from = next;
    }
    Ok(ids)
}

/// Whether an id that had rows before the catalog was read is dead.
fn is_dead(catalog_snapshot: &CatalogSnapshot, id: u32) -> bool {
    id < catalog_snapshot.version.next_storage_id && !catalog_snapshot.extents().0.contains_key(&id)
}

impl CleanupState {
    async fn clean_up(&mut self, database: &DatabaseState, set: SetId, makes_epochs: bool) -> Result<(), Error> {
        self.find_dead_ids(database, set).await?;
        let Some(replica) = leader(database, set) else { return Ok(()) };
        let status = replica.epoch_status();
        let readable_from = status.readable_from();
        // A standby that rejoins brings back the tables that it dropped while it was superseded.
        let catalog_snapshot = database.catalog_snapshot();
        let due: Vec<u32> = self
            .dead
            .iter()
            .filter(|(id, since)| **since <= readable_from && is_dead(&catalog_snapshot, **id))
            .map(|(id, _)| *id)
            .take(BATCH_IDS_MAX)
            .collect();
        let ranges = due.iter().map(|id| range_of(*id)).map(|(start, end)| start..end).collect();
        if !due.is_empty() && replica.discard(readable_from, ranges).await == Ok(true) {
            tracing::info!(database = database.name, set, storage_ids = ?due, "dropped rows were removed");
            self.dead.retain(|id, _| !due.contains(id));
        }
        // The last two epochs are always retained, so an idle database would keep dropped and deleted rows forever.
        let superseded = replica.superseded_bytes();
        let is_worth_an_epoch =
            superseded.abs_diff(self.unpinned_bytes) >= SUPERSEDED_BYTES_MIN || database.router.has_full_disk(set);
        let written = is_worth_an_epoch.then_some(status.last_write);
        let passed = self.dead.values().copied().chain(written).filter(|since| *since <= status.gc_threshold).max();
        let lacks_epochs = passed.is_some_and(|passed| replica.needs_newer_epochs(passed));
        if !lacks_epochs && passed.is_some() && passed == written {
            self.unpinned_bytes = superseded;
        }
        drop(replica);
        if makes_epochs && lacks_epochs {
            database.create_epoch().await?;
        }
        Ok(())
    }

    /// Scans the store for dead ids, if a catalog change may have left rows behind.
    async fn find_dead_ids(&mut self, database: &DatabaseState, set: SetId) -> Result<(), Error> {
        let failed = |error: StoreError| Error::internal(error.to_string());
        let newest = |key: &[u8]| leader(database, set).map_or(Ok(None), |replica| replica.newest(key)).map_err(failed);
        let Some((changed, _)) = newest(&VersionRow::key())?.filter(|(changed, _)| *changed != self.scanned_at) else {
            return Ok(());
        };
        let released = newest(&release_key())?.map(|(released, _)| released);
        let is_scanned = self.last_scan.is_some_and(|(at, seen)| seen == released && at.elapsed() < RESCAN_AFTER);
        if is_scanned && database.feature_level() >= Feature::Descriptors.level() {
            return Ok(());
        }
        let stored = leader(database, set).map(|replica| quorate_budget::run_blocking(|| stored_ids(&replica)));
        let Some(mut dead) = stored.transpose().map_err(failed)? else { return Ok(()) };
        let mut catalog_snapshot = database.refresh_catalog(set).await?;
        dead.retain(|id| is_dead(&catalog_snapshot, *id));
        if dead.iter().any(|id| !self.dead.contains_key(id)) {
            // Bypasses the cache, because rows are destroyed based on this catalog.
            let mut reader = database.coordinator.begin(Options::default());
            let version = database.read_version(&mut reader, set).await?;
            catalog_snapshot = Arc::new(database.read_tables(&mut reader, set, version).await?);
            reader.commit().await.map_err(|error| database.error(error))?;
            dead.retain(|id| is_dead(&catalog_snapshot, *id));
        }
        // A commit that is not older than the catalog, so the ids were dead at its timestamp.
        let Some((committed, row)) = newest(&VersionRow::key())? else { return Ok(()) };
        if VersionRow::decode(Some(row))?.version >= catalog_snapshot.version.version
            && has_complete_catalog(&catalog_snapshot, set)
        {
            self.dead = dead.into_iter().map(|id| (id, self.dead.get(&id).copied().unwrap_or(committed))).collect();
            (self.scanned_at, self.last_scan) = (changed, Some((Instant::now(), released)));
        }
        Ok(())
    }
}
