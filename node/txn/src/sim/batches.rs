//! Clients that read or lock in several replica sets in one batch: keys, or overlapping ranges that are merged
//! across all sets.
//!
//! A key that a range covers without returning it counts as read and absent, so the history checks catch phantoms.

use bytes::Bytes;

use super::history::{Key, Value};
use super::workload::{Session, locate};
use super::world::{Feature, World, writer_of};
use crate::coordinator::{IfHeld, RangeMerge, ReadView, SetReads, Transaction, TxnError};
use crate::protocol::{LockMode, SetId, next_key};

/// Reads a random batch, and returns each key that it covered with its value.
pub(super) async fn read(
    world: &World,
    txn: &mut Transaction,
    view: Option<&mut ReadView>,
) -> Result<Vec<(Key, Value)>, TxnError> {
    if world.rng.chance(50) { read_keys(world, txn, view).await } else { read_ranges(world, txn, view).await }
}

/// Locks some keys, possibly ones that the transaction already holds, and returns the keys that are now locked
/// exclusively.
pub(super) async fn lock(session: &mut Session) -> Result<Vec<Key>, TxnError> {
    let world = std::sync::Arc::clone(&session.world);
    let (rng, mut keys) = (&world.rng, world.keys());
    if rng.chance(30) {
        let mut view = rng.chance(70).then(|| session.txn.read_view()).filter(|_| world.has(Feature::IsolationLevels));
        if let Some(view) = view.as_mut().filter(|_| rng.chance(50)) {
            view.take_global_snapshot(&Vec::from_iter(world.sets.iter().map(|set| set.set))).await?;
        }
        return lock_scanned(session, view).await;
    }
    // Usually leave out system keys, because a batch with them is locked one set after the other.
    if rng.chance(80) {
        keys.retain(|key| !crate::protocol::is_system_key(&locate(*key).1));
    }
    let mut keys = rng.sample(&keys, rng.within(1, keys.len().min(3)));
    keys.sort_unstable();
    let of_set = |keys: &[Key]| (locate(keys[0]).0, keys.iter().map(|key| locate(*key).1).collect());
    let batch: Vec<_> = keys.chunk_by(|a, b| locate(*a).0 == locate(*b).0).map(of_set).collect();
    let mode = if rng.chance(80) { LockMode::Exclusive } else { LockMode::Unlocked };
    let if_held = if rng.chance(80) { IfHeld::Wait } else { IfHeld::Abort };
    if mode == LockMode::Exclusive && if_held == IfHeld::Wait && keys.len() > 1 && rng.chance(40) {
        return lock_pipelined(session, keys).await;
    }
    let values = session.txn.lock_sets(&batch, mode, if_held).await?.values;
    for (key, value) in keys.iter().zip(values.into_iter().flatten()) {
        session.record_read(*key, writer_of(value.as_ref()));
    }
    Ok(if mode == LockMode::Exclusive { keys } else { Vec::new() })
}

/// Locks the keys one by one, like pipelined statements, after `lock_ahead` has taken the uncontended locks.
async fn lock_pipelined(session: &mut Session, keys: Vec<Key>) -> Result<Vec<Key>, TxnError> {
    session.txn.lock_ahead(&Vec::from_iter(keys.iter().map(|key| locate(*key))), LockMode::Exclusive).await?;
    for key in &keys {
        let (set, bytes) = locate(*key);
        let locked = session.txn.lock_sets(&[(set, vec![bytes])], LockMode::Exclusive, IfHeld::Wait).await?;
        session.record_read(*key, writer_of(locked.values[0][0].as_ref()));
    }
    Ok(keys)
}

/// Reads some keys of one set, with or without a read view, and locks them as a bulk update does. Returns the keys that
/// are then locked and known to be unchanged.
async fn lock_scanned(session: &mut Session, mut view: Option<ReadView>) -> Result<Vec<Key>, TxnError> {
    let world = std::sync::Arc::clone(&session.world);
    let (rng, mut keys) = (&world.rng, world.keys());
    let set = locate(*rng.pick(&keys)).0;
    keys.retain(|key| locate(*key).0 == set && !crate::protocol::is_system_key(&locate(*key).1) && rng.chance(70));
    if keys.is_empty() {
        return Ok(keys);
    }
    let bytes: Vec<Bytes> = keys.iter().map(|key| locate(*key).1).collect();
    let batch = [SetReads { set, keys: bytes.clone(), ranges: Vec::new() }];
    let values = session.txn.read_batch(view.as_mut(), &batch).await?.remove(0).values;
    tokio::time::sleep(rng.ms(0, 20)).await;
    if view.is_some() && rng.chance(50) {
        // The transaction's snapshot may be above or below the view's.
        session.txn.advance_to_latest(set).await?;
    }
    if !session.txn.lock_scanned(view.as_ref(), set, &bytes, LockMode::Exclusive).await? {
        return Ok(Vec::new());
    }
    keys.iter().zip(values).for_each(|(key, value)| session.record_read(*key, writer_of(value.as_ref())));
    Ok(keys)
}

fn shuffled_sets(world: &World) -> Vec<SetId> {
    let sets: Vec<SetId> = world.sets.iter().map(|set| set.set).collect();
    world.rng.sample(&sets, sets.len())
}

async fn read_keys(
    world: &World,
    txn: &mut Transaction,
    view: Option<&mut ReadView>,
) -> Result<Vec<(Key, Value)>, TxnError> {
    let keys = world.rng.sample(&world.keys(), world.rng.within(2, 4));
    let (mut batch, mut requested) = (Vec::new(), Vec::new());
    for set in shuffled_sets(world) {
        let set_keys: Vec<Key> = keys.iter().copied().filter(|key| locate(*key).0 == set).collect();
        batch.push(SetReads { set, keys: set_keys.iter().map(|key| locate(*key).1).collect(), ranges: Vec::new() });
        requested.extend(set_keys);
    }
    let values = txn.read_batch(view, &batch).await?.into_iter().flat_map(|results| results.values);
    Ok(requested.into_iter().zip(values.map(|value| writer_of(value.as_ref()))).collect())
}

async fn read_ranges(
    world: &World,
    txn: &mut Transaction,
    mut view: Option<&mut ReadView>,
) -> Result<Vec<(Key, Value)>, TxnError> {
    let rng = &world.rng;
    let range = |_| {
        let mut ends = [(); 2].map(|()| locate(*rng.pick(&world.keys())).1);
        ends.sort();
        (shuffled_sets(world), ends[0].clone()..next_key(&ends[1]))
    };
    let ranges: Vec<_> = (0..rng.within(1, 3)).map(range).collect();
    let (reverse, wanted) = (rng.chance(50), rng.within(1, 3));
    let mut merge = RangeMerge::new(ranges.clone(), reverse, wanted as u32);
    while let Some(batch) = merge.next_batch() {
        merge.add(txn.read_batch(view.as_deref_mut(), &batch).await?);
    }
    let mut seen = Vec::new();
    for ((_, keys), found) in ranges.into_iter().zip(merge.finish()) {
        let precedes = |a: &Bytes, b: &Bytes| if reverse { a > b } else { a < b };
        if !found.rows.is_sorted_by(|a, b| precedes(&a.0, &b.0)) || !(found.complete || found.rows.len() >= wanted) {
            world.report_failure(format!("{wanted} rows of {keys:?} were wanted in order, {found:?} came"));
        }
        for key in world.keys() {
            let bytes = locate(key).1;
            let is_reached = found.complete || found.rows.last().is_some_and(|(last, _)| !precedes(last, &bytes));
            if keys.contains(&bytes) && is_reached {
                seen.push((key, writer_of(found.rows.iter().find(|row| row.0 == bytes).map(|row| &row.1))));
            }
        }
    }
    Ok(seen)
}
