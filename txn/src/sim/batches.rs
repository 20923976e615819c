//! Clients that read several replica sets in one batch: keys, or overlapping ranges that are merged across all sets.
//!
//! A key that a range covers without returning it counts as read and absent, so the history checks catch phantoms.

use bytes::Bytes;

use super::history::{Key, Value};
use super::workload::place;
use super::world::{World, writer_of};
use crate::apply::next_key;
use crate::coordinator::{RangeMerge, SetReads, Transaction, TxnError, View};
use crate::protocol::SetId;

/// Reads a random batch and returns everything that it has seen.
pub(super) async fn read(
    world: &World,
    txn: &mut Transaction,
    view: Option<&mut View>,
) -> Result<Vec<(Key, Value)>, TxnError> {
    if world.rng.chance(50) { read_keys(world, txn, view).await } else { read_ranges(world, txn, view).await }
}

fn shuffled_sets(world: &World) -> Vec<SetId> {
    let sets: Vec<SetId> = world.sets.iter().map(|set| set.set).collect();
    world.rng.sample(&sets, sets.len())
}

async fn read_keys(
    world: &World,
    txn: &mut Transaction,
    view: Option<&mut View>,
) -> Result<Vec<(Key, Value)>, TxnError> {
    let keys = world.rng.sample(&world.keys(), world.rng.within(2, 4));
    let (mut batch, mut asked) = (Vec::new(), Vec::new());
    for set in shuffled_sets(world) {
        let own: Vec<Key> = keys.iter().copied().filter(|key| place(*key).0 == set).collect();
        batch.push(SetReads { set, keys: own.iter().map(|key| place(*key).1).collect(), ranges: Vec::new() });
        asked.extend(own);
    }
    let values = txn.read_batch(view, &batch).await?.into_iter().flat_map(|results| results.values);
    Ok(asked.into_iter().zip(values.map(|value| writer_of(value.as_ref()))).collect())
}

async fn read_ranges(
    world: &World,
    txn: &mut Transaction,
    mut view: Option<&mut View>,
) -> Result<Vec<(Key, Value)>, TxnError> {
    let rng = &world.rng;
    let range = |_| {
        let mut ends = [(); 2].map(|()| place(*rng.pick(&world.keys())).1);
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
            world.complain(format!("{wanted} rows of {keys:?} were wanted in order, {found:?} came"));
        }
        for key in world.keys() {
            let bytes = place(key).1;
            let is_reached = found.complete || found.rows.last().is_some_and(|(last, _)| !precedes(last, &bytes));
            if keys.contains(&bytes) && is_reached {
                seen.push((key, writer_of(found.rows.iter().find(|row| row.0 == bytes).map(|row| &row.1))));
            }
        }
    }
    Ok(seen)
}
