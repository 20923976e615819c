//! Removes the rows and entries of what was dropped, truncated or rewritten, in the replica sets that this instance leads (rule 23).
//!
//! A storage id is *dead* if the catalog has given it out and has nothing under it. It stays so: a transaction that commits has got its ids from that catalog
//! or a later one. What is being built is in the catalog from its beginning, or in a transaction whose ids are not given out yet.
//!
//! Nothing is stored about this. A new leader finds the same ids, and takes the last change of the catalog for the moment at which they died.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_sql::error::Error;
use quorate_txn::clock::Timestamp;
use quorate_txn::coordinator::Options;
use quorate_txn::protocol::SetId;
use quorate_txn::{ReplicaSet, StoreError};

use super::catalog::{FIRST_STORAGE_ID, Known, VersionRow, range_of};
use super::database::Inner;

const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The most storage ids in one command.
const AT_ONCE: usize = 256;

/// What is known of one set.
#[derive(Default)]
struct Dropped {
    /// When the catalog was committed by which its store was last gone through.
    looked_at: Timestamp,
    /// The dead ids that it has rows of, each with a moment at which it was dead.
    dead: BTreeMap<u32, Timestamp>,
}

/// Never ends. Unless it `makes_epochs`, rows stay until others have made two.
pub(super) async fn keep_discarding(database: Arc<Inner>, makes_epochs: bool) {
    let mut sets: BTreeMap<SetId, Dropped> = BTreeMap::new();
    loop {
        quorate_raft::beat(LOOK_EVERY).await;
        let known = database.known();
        sets.retain(|set, _| is_whole(&known, *set));
        for set in known.sets_from(0).filter(|set| is_whole(&known, *set) && database.works_at_level_2()) {
            if let Err(error) = sets.entry(set).or_default().tend(&database, set, makes_epochs).await {
                tracing::debug!(database = database.name, set, %error, "cannot remove dropped rows yet; will retry");
            }
        }
    }
}

/// This instance's element, if it leads. Nobody may hold it while they wait for others: that would keep it from being unloaded.
fn leader(database: &Inner, set: SetId) -> Option<Arc<ReplicaSet>> {
    database.router.led(set).map(|element| element.replica())
}

/// Whether a set has the whole catalog: one that is being filled or mended gets it piece by piece.
fn is_whole(known: &Known, set: SetId) -> bool {
    known.map.complete().any(|complete| complete == set) && known.map.closed.is_empty()
}

/// The dead ids under which a store has anything.
fn dead_ids(known: &Known, replica: &ReplicaSet) -> Result<Vec<u32>, StoreError> {
    let (mut dead, mut from) = (Vec::new(), FIRST_STORAGE_ID);
    while let Some(key) = replica.first_key(&range_of(from).0)? {
        let id = key.first_chunk().map_or(u32::MAX, |id| u32::from_be_bytes(*id));
        if id >= known.version.next_storage_id {
            break;
        }
        dead.extend(Some(id).filter(|id| !known.extents().0.contains_key(id)));
        from = id + 1;
    }
    Ok(dead)
}

impl Dropped {
    async fn tend(&mut self, database: &Inner, set: SetId, makes_epochs: bool) -> Result<(), Error> {
        self.find(database, set).await?;
        let Some(replica) = leader(database, set) else { return Ok(()) };
        let standing = replica.standing();
        let readable_from = standing.readable_from();
        let due: Vec<u32> =
            self.dead.iter().filter(|(_, since)| **since <= readable_from).map(|(id, _)| *id).take(AT_ONCE).collect();
        let ranges = due.iter().map(|id| range_of(*id)).map(|(start, end)| start..end).collect();
        if !due.is_empty() && replica.discard(readable_from, ranges).await == Ok(true) {
            tracing::info!(database = database.name, set, storage_ids = ?due, "dropped rows were removed");
            self.dead.retain(|id, _| !due.contains(id));
        }
        // The last two epochs are always kept, so in a database that rests the one before the last change would be for ever.
        let written = database.router.short_of_room(set).map(|_| standing.written);
        let passed = self.dead.values().copied().chain(written).filter(|since| *since <= standing.garbage).max();
        let lacks_epochs = passed.is_some_and(|passed| replica.lacks_epochs(passed));
        drop(replica);
        if makes_epochs && lacks_epochs {
            database.create_epoch().await?;
        }
        Ok(())
    }

    /// Goes through the store, if the catalog has changed.
    async fn find(&mut self, database: &Inner, set: SetId) -> Result<(), Error> {
        let failed = |error: StoreError| Error::internal(error.to_string());
        let newest =
            leader(database, set).map_or(Ok(None), |replica| replica.newest(&VersionRow::key())).map_err(failed)?;
        let Some((committed, row)) = newest.filter(|(committed, _)| *committed != self.looked_at) else {
            return Ok(());
        };
        // From the set itself, and not what is cached: rows are destroyed on its word.
        let mut reader = database.coordinator.begin(Options::default());
        let version = database.read_version(&mut reader, set).await?;
        let known = database.read_tables(&mut reader, set, version).await?;
        reader.commit().await.map_err(|error| database.error(error))?;
        let is_current = version == VersionRow::decode(Some(row))? && is_whole(&known, set);
        if let Some(replica) = leader(database, set).filter(|_| is_current) {
            let dead = tokio::task::block_in_place(|| dead_ids(&known, &replica)).map_err(failed)?;
            self.dead = dead.into_iter().map(|id| (id, self.dead.get(&id).copied().unwrap_or(committed))).collect();
            self.looked_at = committed;
        }
        Ok(())
    }
}
