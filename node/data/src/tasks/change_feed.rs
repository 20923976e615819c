//! The background work on a database's change feed. The leader of the first replica set maintains the slots, and the
//! leader of each set removes the records that no slot needs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_levels::Feature;
use quorate_management::service::SlotReport;
use quorate_platform::OnPanic;
use quorate_sql::error::Error;
use quorate_sql::key::storage_prefix;
use quorate_sql::replication::{Feed, Maintenance, SlotStatus, expired_ranges};
use quorate_sql::storage::Placement;
use quorate_sql::storage::changes::{CHUNKS, RECORDS, STORAGE_IDS};
use quorate_sql::storage::system_rows::SystemRow;
use quorate_txn::clock::Timestamp;
use quorate_txn::protocol::SetId;
use tokio::task::JoinHandle;

use crate::database::state::DatabaseState;
use crate::sql::database::Database;

const INTERVAL: Duration = Duration::from_secs(3);
/// Each removal leaves a range tombstone, so a set waits this long between two unless its disk is full.
const REMOVAL_INTERVAL: Duration = Duration::from_secs(15);

fn report(slot: SlotStatus) -> SlotReport {
    SlotReport {
        name: slot.name,
        is_active: slot.active.is_some(),
        retained_bytes: if slot.loss.is_some() { 0 } else { slot.retained_bytes },
        bytes_max: slot.bytes_max,
        loss: slot.loss.map(|loss| loss.cause().to_owned()),
    }
}

/// The storage id of the first key from this id on, in a set that this instance leads.
fn first_id(database: &DatabaseState, set: SetId, from: u32) -> Option<u32> {
    let key = database.router.led_element(set)?.replica().first_key(&storage_prefix(from)).ok()??;
    quorate_sql::key::storage_id(&key)
}

/// Whether this instance leads a set, and the database has ever had a slot. Costs no request.
fn leads_feed(database: &DatabaseState, set: SetId) -> bool {
    let head = database.router.led_element(set).map(|element| element.replica().newest(&SystemRow::feed_head().key));
    matches!(head, Some(Ok(Some(_))))
}

struct FeedTask {
    feed: Feed,
    maintenance: Maintenance,
    /// For each set, the time of the last removal and the LSN up to which records are removed.
    removed: BTreeMap<SetId, (Instant, u64)>,
}

/// Starts the task.
pub(super) fn spawn(database: &Arc<DatabaseState>) -> JoinHandle<()> {
    let feed =
        Feed::new(Arc::new(Database::with_tasks(database.clone(), Vec::new())), Arc::new(quorate_platform::sleep));
    let task = FeedTask { feed, maintenance: Maintenance::default(), removed: BTreeMap::new() };
    let tick = |_: &_| quorate_raft::aligned_tick(INTERVAL);
    database.tasks.every("change_feed", OnPanic::EndTask, (database.clone(), task), tick, |(database, task)| {
        Box::pin(maintain(database, task))
    })
}

async fn maintain(database: &Arc<DatabaseState>, task: &mut FeedTask) -> Result<(), Error> {
    let (snapshot, mut result) = (database.catalog_snapshot(), Ok(()));
    let is_ready = database.is_loaded_at_level_2()
        && database.feature_level() >= Feature::LogicalReplication.level()
        && !database.is_standby();
    if is_ready && leads_feed(database, snapshot.sets[0].0) {
        let has_full_disk = snapshot.sets_from(0).any(|set| database.router.has_full_disk(set));
        match task.maintenance.run(&task.feed, has_full_disk).await {
            Ok(slots) => note_slots(database, slots.into_iter().map(report).collect()),
            Err(error) => {
                tracing::debug!(database = database.name, %error, "cannot maintain slots yet; will retry");
                result = Err(error);
            }
        }
    } else {
        database.slots.write().clear();
    }
    for set in snapshot.sets_from(0).filter(|set| is_ready && leads_feed(database, *set)) {
        let (at, floor) = task.removed.entry(set).or_insert((Instant::now(), 0));
        if at.elapsed() >= REMOVAL_INTERVAL || database.router.has_full_disk(set) {
            *at = Instant::now();
            if let Err(error) = remove_expired(database, set, floor).await {
                tracing::debug!(database = database.name, set, %error, "cannot remove change records yet; will retry");
                result = Err(error);
            }
        }
    }
    result
}

fn note_slots(database: &DatabaseState, slots: Vec<SlotReport>) {
    let mut reported = database.slots.write();
    for slot in &slots {
        if let Some(cause) = &slot.loss
            && reported.iter().any(|old| old.name == slot.name && old.loss.is_none())
        {
            tracing::warn!(database = database.name, slot = slot.name, cause, "a replication slot was invalidated");
        }
    }
    *reported = slots;
}

/// `floor` is the LSN up to which this instance has already done so in the set.
async fn remove_expired(database: &Arc<DatabaseState>, set: SetId, floor: &mut u64) -> Result<(), Error> {
    if !first_id(database, set, RECORDS).is_some_and(|id| STORAGE_IDS.contains(&id)) {
        return Ok(());
    }
    let snapshot = database.refresh_catalog(set).await?;
    // A move could copy the chunks of a record that is removed meanwhile, and nothing would find them again.
    let is_moving = snapshot.map.slots().any(|(slot, _)| snapshot.map.target(slot).is_some());
    let slots = snapshot.sets.iter().find(|(own, _)| *own == set && !is_moving);
    let Some(slot) = slots.and_then(|(_, slots)| slots.first()) else { return Ok(()) };
    let Some(historical) = database.historical_snapshot_after(0).await? else { return Ok(()) };
    let has_chunks = first_id(database, set, CHUNKS) == Some(CHUNKS);
    let (ranges, lsn) = expired_ranges(&*historical, Placement::Slot(*slot), has_chunks).await?;
    if lsn != *floor
        && let Some(replica) = database.router.led_element(set).map(|element| element.replica())
        && replica.discard(Timestamp::ZERO, ranges).await == Ok(true)
    {
        *floor = lsn;
    }
    Ok(())
}
