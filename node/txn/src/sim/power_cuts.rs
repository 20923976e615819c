//! Simulates a power cut at durability 0, and the rollback to an epoch that follows it (rule 21, recovery at
//! durability 0).
//!
//! One replica of each set survives. Its log ends anywhere between the last entry that a majority had to sync and the
//! last proposal. Its store was last flushed and compacted at a random entry of that log.

use std::sync::Arc;

use bytes::Bytes;

use super::history::{Key, Value};
use super::workload::locate;
use super::world::{KEYS_PER_SET, SimClock, SimTime, World, writer_of};
use crate::apply::AppliedEntry;
use crate::clock::Clock;
use crate::element::{Options, ReplicaSet};
use crate::protocol::Epoch;
use crate::store::StoreLocation;
use crate::store::kv::MemoryDisk;

fn surviving_replica(world: &World, index: usize) -> (Arc<ReplicaSet>, Vec<AppliedEntry>) {
    let (rng, set) = (&world.rng, &world.sets[index]);
    let is_synced = |entry: &AppliedEntry| {
        entry.commands.is_empty() || !(entry.commands.iter().all(crate::may_skip_fsync) || world.faults.unsynced_marks)
    };
    let synced = set.log_copy(0, 0).iter().rposition(is_synced).map_or(0, |last| last + 1);
    let mut log = set.log_copy(0, usize::MAX);
    log.truncate(if rng.chance(50) { synced } else { rng.within(synced, log.len()) });
    let unapplied = log.split_off(rng.within(0, log.len()));
    let clock = Arc::new(Clock::new(Arc::new(SimClock::new(&SimTime::now(), 0))));
    let options = Options { faults: world.faults.element.clone(), ..Options::default() };
    let store = ReplicaSet::open(set.set, &StoreLocation::Memory(MemoryDisk::new()), clock, options).expect("opened");
    store.apply(&log, Bytes::new()).expect("the log breaks no invariant");
    store.flush().expect("flushed");
    (store, unapplied)
}

/// The newest epoch that all survivors have, and the rows after their rollback to it.
pub(crate) fn roll_back_to_epoch(world: &World) -> Option<(Epoch, Vec<(Key, Value)>)> {
    let survivors = Vec::from_iter((0..world.sets.len()).map(|index| surviving_replica(world, index)));
    let marked = Vec::from_iter(survivors.iter().map(|(store, unapplied)| {
        let mut marked = store.rollback_targets();
        unapplied.iter().for_each(|entry| marked.add(entry));
        marked.epochs()
    }));
    let epoch = marked[0].iter().rfind(|epoch| marked.iter().all(|others| others.contains(epoch)))?.clone();
    let mut rows = Vec::new();
    for ((store, unapplied), keys) in survivors.iter().zip(world.keys().chunks(KEYS_PER_SET)) {
        store.apply(unapplied, Bytes::new()).expect("the log breaks no invariant");
        store.flush().expect("flushed");
        if !world.faults.skip_epoch_rollback {
            store.roll_back_to_epoch(epoch.at).expect("it has said that it can");
        }
        store.flush().expect("flushed");
        // `survivor_state` includes prepared writes. The rollback must have left none.
        let stored = store.survivor_state(Bytes::new()..Bytes::from_static(b"l")).expect("read").rows;
        rows.extend(keys.iter().map(|key| (*key, writer_of(stored.get(&locate(*key).1)))));
    }
    Some((epoch, rows))
}
