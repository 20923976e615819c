//! A simulated client that creates epochs and reads them later, and the checker for them (rule 20, epochs).
//!
//! Every read of an epoch must show exactly the commits at or below the epoch's timestamp. These include all commits
//! that were acknowledged before the epoch was requested. The last two epochs must stay readable, and so must those
//! that the client *holds*, as a backup would. Each writer also inserts a stamped row, whose key contains its commit
//! timestamp. A scan at any consistent snapshot must find exactly the stamped rows committed by then (rule 32, stamped
//! writes).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::history::{ClientResult, Key, Record, Value};
use super::workload::locate;
use super::world::{Feature, KEYS_PER_SET, World, writer_of};
use crate::clock::Timestamp;
use crate::coordinator::{Coordinator, Options, ScanRange, Transaction, TxnError};
use crate::protocol::stamped::STAMPED_PREFIX;
use crate::protocol::{Epoch, EpochSelector, SetId};

/// The epochs that were created, and the results of reading them.
#[derive(Debug, Default)]
pub(crate) struct EpochHistory {
    /// Each epoch, with the event numbers of its request and its response.
    created: Vec<(Epoch, u64, u64)>,
    held: Vec<Epoch>,
    rows: Vec<(Timestamp, Key, Value)>,
    /// Comparisons of two epochs: their timestamps, a key, and its value at the later epoch if a change was reported.
    changes: Vec<(Option<Timestamp>, Timestamp, Key, Option<Value>)>,
    /// For a snapshot, the stamps and writers of the stamped rows that were found.
    stamped: Vec<(Timestamp, BTreeSet<(u64, u32)>)>,
}

fn sets_of(world: &World) -> Vec<SetId> {
    world.sets.iter().map(|set| set.set).collect()
}

/// Creates a few epochs, holds some, and reads earlier ones. Failed operations are not retried.
pub(crate) async fn epoch_client(world: Arc<World>, gateway: usize) {
    let (rng, coordinator) = (&world.rng, world.coordinator_of(gateway));
    for _ in 0..rng.within(2, 4) {
        tokio::time::sleep(rng.ms(0, 40)).await;
        let mut reader = coordinator.begin(Options::default());
        if let (Ok(true), Some(at)) = (reader.take_global_snapshot(&sets_of(&world)).await, reader.snapshot()) {
            let _ = scan_stamped(&world, &mut reader, at).await;
        }
        drop(reader);
        let power_cut = async {
            tokio::time::sleep(rng.ms(0, 40)).await;
            cut_power(&world);
        };
        let (Ok(Some(epoch)), ()) = tokio::join!(biased; create_epoch(&world, &coordinator), power_cut) else {
            continue;
        };
        cut_power(&world);
        if rng.chance(25) {
            let hold = (Duration::from_secs(24 * 3600), rng.chance(70));
            if coordinator.hold_epochs(&epoch.sets, epoch.number, vec![epoch.at], hold).await == Ok(true) {
                world.epoch_history.lock().held.push(epoch.clone());
            }
        }
        let (earlier, is_held) = {
            let epoch_history = world.epoch_history.lock();
            let earlier = rng.pick(&epoch_history.created).0.clone();
            (earlier.clone(), epoch_history.held.contains(&earlier))
        };
        let since = (earlier.at < epoch.at).then_some(earlier.at);
        let _ = compare(&world, &coordinator, since, &epoch).await;
        if read(&world, &coordinator, &earlier).await == Err(TxnError::EpochGone) && is_held {
            world.report_failure(format!("{earlier:?} is held, and gone"));
        }
    }
}

/// Records the rows that would survive a power cut now. The running world is not affected.
fn cut_power(world: &World) {
    let (rolled_back, mut epoch_history) = (super::power_cuts::roll_back_to_epoch(world), world.epoch_history.lock());
    let last_returned = epoch_history.created.iter().map(|(epoch, ..)| epoch.number).max();
    if rolled_back.as_ref().map(|(epoch, _)| epoch.number) < last_returned {
        world.report_failure(format!("a power cut loses epoch {last_returned:?}"));
    }
    if let Some((epoch, rows)) = rolled_back {
        epoch_history.rows.extend(rows.into_iter().map(|(key, value)| (epoch.at, key, value)));
    }
}

async fn create_epoch(world: &World, coordinator: &Coordinator) -> Result<Option<Epoch>, TxnError> {
    let (sets, requested) = (sets_of(world), world.next_event());
    let marked = coordinator.epoch_statuses(&sets).await?.iter().map(|status| status.last_marked).max().unwrap_or(0);
    let mut reader = coordinator.begin(Options::default());
    if !reader.take_global_snapshot(&sets).await? {
        return Ok(None);
    }
    let created = coordinator.make_epoch(&reader, &sets, marked).await?;
    super::trace(|| format!("created: {created:?}"));
    world.epoch_history.lock().created.extend(created.clone().map(|epoch| (epoch, requested, world.next_event())));
    Ok(created)
}

async fn read(world: &World, coordinator: &Coordinator, epoch: &Epoch) -> Result<(), TxnError> {
    let mut reader = coordinator.begin_at(epoch);
    if world.has(Feature::Batches) {
        let seen = super::batches::read(world, &mut reader, None).await?;
        world.epoch_history.lock().rows.extend(seen.into_iter().map(|(key, value)| (epoch.at, key, value)));
    }
    for key in world.keys() {
        let (set, bytes) = locate(key);
        let value = writer_of(reader.get(set, &[bytes]).await?[0].as_ref());
        world.epoch_history.lock().rows.push((epoch.at, key, value));
    }
    scan_stamped(world, &mut reader, epoch.at).await
}

async fn scan_stamped(world: &World, reader: &mut Transaction, at: Timestamp) -> Result<(), TxnError> {
    let mut found = BTreeSet::new();
    for set in sets_of(world) {
        // Start after the keys whose commit timestamp is not filled in yet (still 0), like a reader that has already
        // passed them.
        let mut next = Some(Bytes::from([&STAMPED_PREFIX[..], &1u64.to_be_bytes()].concat()));
        while let Some(start) = next {
            let end = Bytes::from_static(b"k");
            let range = ScanRange {
                start,
                end,
                reverse: false,
                rows_max: 4,
                bytes_max: 1 << 20,
                pushdown: None,
                predicate: None,
            };
            let page = reader.scan(set, &range).await?;
            let stamp = |key: &Bytes| key[STAMPED_PREFIX.len()..].first_chunk().map_or(0, |it| u64::from_be_bytes(*it));
            found.extend(page.rows.iter().map(|(key, value)| (stamp(key), writer_of(Some(value)).unwrap_or(0))));
            next = page.resume;
        }
    }
    world.epoch_history.lock().stamped.push((at, found));
    Ok(())
}

async fn compare(
    world: &World,
    coordinator: &Coordinator,
    since: Option<Timestamp>,
    epoch: &Epoch,
) -> Result<(), TxnError> {
    for keys in world.keys().chunks(KEYS_PER_SET) {
        let (set, first) = locate(keys[0]);
        let (mut start, end, mut changes) = (Some(first), Bytes::from(vec![b'k', set as u8]), Vec::new());
        while let Some(from) = start {
            let page = coordinator.changes(set, since, epoch.at, (from, end.clone())).await?;
            changes.extend(page.changes);
            start = page.resume;
        }
        for key in keys {
            let change = changes.iter().find(|change| change.key == locate(*key).1);
            let reported = change.map(|change| writer_of((!change.deleted).then_some(&change.value)));
            world.epoch_history.lock().changes.push((since, epoch.at, *key, reported));
        }
    }
    Ok(())
}

/// Runs after the faults have ended. Waits for garbage collection, and then reads the epochs that must have been kept.
pub(crate) async fn read_retained_epochs(world: &World) -> Result<(), String> {
    let coordinator = world.coordinator_of(0);
    let mut kept = BTreeMap::new();
    tokio::time::sleep(Duration::from_millis(*world.rng.pick(&[200, 2000]))).await;
    for set in &world.sets {
        (0..set.replicas()).for_each(|replica| set.flush(replica));
        let found = retry_until_ok(async || coordinator.find_epochs(set.set, EpochSelector::Newest(2)).await).await?;
        kept.extend(found.into_iter().map(|epoch| (epoch.number, epoch)));
    }
    let (mut kept, created) =
        (Vec::from_iter(kept.into_values().rev().take(2)), world.epoch_history.lock().created.clone());
    if created.iter().any(|(epoch, ..)| kept.first().is_none_or(|newest| newest.number < epoch.number)) {
        return Err("an epoch that was given out is not found".into());
    }
    kept.extend(world.epoch_history.lock().held.iter().cloned());
    for epoch in &kept {
        let since = Some(world.rng.pick(&kept).at).filter(|since| *since < epoch.at);
        retry_until_ok(async || read(world, &coordinator, epoch).await).await?;
        retry_until_ok(async || compare(world, &coordinator, since, epoch).await).await?;
    }
    Ok(())
}

async fn retry_until_ok<T>(attempt: impl AsyncFn() -> Result<T, TxnError>) -> Result<T, String> {
    loop {
        match attempt().await {
            Ok(result) => return Ok(result),
            Err(TxnError::EpochGone) => return Err("an epoch that must be kept is gone".into()),
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}

impl EpochHistory {
    /// Checks the epochs against the history. `committed` has each transaction's commit timestamp from the logs.
    pub(crate) fn check(&self, history: &[Record], committed: &BTreeMap<u32, BTreeSet<u64>>) -> Result<(), String> {
        let stamp = |record: &Record| committed.get(&record.txn).and_then(BTreeSet::first).copied();
        let value_at = |at: Timestamp, key: Key| {
            let writes = history.iter().filter_map(|record| Some((stamp(record)?, *record.writes.get(&key)?)));
            writes.filter(|(stamp, _)| *stamp <= at.0).max().and_then(|(_, value)| value)
        };
        for (epoch, requested, responded) in &self.created {
            let mut others = self.created.iter().map(|(other, ..)| other);
            if let Some(other) = others.find(|other| other.number.cmp(&epoch.number) != other.at.cmp(&epoch.at)) {
                return Err(format!("{epoch:?} and {other:?} disagree about their order"));
            }
            for (record, stamp) in history.iter().filter_map(|record| Some((record, stamp(record)?))) {
                let is_before = record.result == ClientResult::Committed && record.respond < *requested;
                if (is_before && stamp > epoch.at.0) || (record.invoke > *responded && stamp <= epoch.at.0) {
                    return Err(format!("transaction {} lies on the wrong side of {epoch:?}", record.txn));
                }
            }
        }
        if let Some(row) = self.rows.iter().find(|(at, key, value)| *value != value_at(*at, *key)) {
            return Err(format!("an epoch has another row than was committed: {row:?}"));
        }
        for (at, found) in &self.stamped {
            let writers = history.iter().filter(|record| !record.writes.is_empty());
            let stamps = writers.filter_map(|record| Some((stamp(record).filter(|stamp| *stamp <= at.0)?, record.txn)));
            if !stamps.collect::<BTreeSet<_>>().eq(found) {
                return Err(format!("the stamped rows at {at:?} are not those of the commits until then: {found:?}"));
            }
        }
        for (since, at, key, reported) in &self.changes {
            let (before, after) = (since.and_then(|since| value_at(since, *key)), value_at(*at, *key));
            if *reported != (before != after).then_some(after) {
                return Err(format!("{key} went from {before:?} to {after:?} until {at:?}, but {reported:?} was said"));
            }
        }
        Ok(())
    }
}
