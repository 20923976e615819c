//! Inspects a surviving replica of a lost set, and bootstraps the set's next generation from it, optionally rolled back
//! to an epoch.
//!
//! The replica's whole log counts, although its tail may be uncommitted, because it may hold acknowledged commits. The
//! replica's files are only read, and the new element exists once its `CURRENT` is written, so a crash at any point is
//! safe.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_management::model::durability::{self, RecoveryState};
use quorate_management::planning::desired_state::DesiredElement;
use quorate_management::service::messages::{StoredTable, SurvivingCopy, TablePlacement};
use quorate_management::{ElementNumber, Millis};
use quorate_raft::log::GroupLog;
use quorate_raft::{CommittedEntry, GroupId, UnappliedEntries, bootstrap_raft_state};
use quorate_sql::catalog::{Distribution, ObjectDescriptor, Table};
use quorate_sql::replication::{slot_rows, valid_slot_names};
use quorate_txn::AppliedEntry;
use quorate_txn::clock::Timestamp;
use quorate_txn::distribution::Map;
use quorate_txn::element::ReplicaSet;
use quorate_txn::protocol::{Epoch, SetId};

use super::context::ElementContext;
use crate::store::catalog::{MAP, table_key, table_range};
use crate::store::element::Element;

/// Passes the log entries that a store has not applied to `take`, in batches.
fn for_unapplied(
    log: GroupLog,
    replica: &ReplicaSet,
    mut take: impl FnMut(&[AppliedEntry]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut unapplied = UnappliedEntries::after(log, replica.raft_state())?;
    loop {
        let entry = |CommittedEntry { index, term, commands }| AppliedEntry { index, term, commands };
        let chunk: Vec<AppliedEntry> = unapplied.next_chunk()?.into_iter().map(entry).collect();
        if chunk.is_empty() {
            return Ok(());
        }
        take(&chunk)?;
    }
}

/// The contents of a running replica, including its unapplied log if its set `is_lost`. Reads files.
pub(crate) fn surviving_copy(
    context: &ElementContext,
    element: &Element,
    is_lost: bool,
) -> anyhow::Result<SurvivingCopy> {
    let group = element.group().ok_or_else(|| anyhow::anyhow!("it is being unloaded"))?;
    surviving_copy_of(context.raft.log().group(group.id())?, (group.element(), &element.replica()), is_lost)
}

fn stored_table(table: &Table) -> StoredTable {
    let placement = match table.home {
        _ if !table.has_storage() || table.is_partitioned() => TablePlacement::NoRows,
        _ if table.distribution == Distribution::Duplicate => TablePlacement::Duplicate,
        Some(slot) => TablePlacement::Home(slot),
        None => TablePlacement::Hashed,
    };
    StoredTable {
        name: table.display_name(),
        version: table.version,
        storage_id: table.storage_id,
        placement: Some(placement),
        shadow_storage_id: table.shadow_table.as_ref().map(|shadow| shadow.storage_id),
    }
}

fn surviving_copy_of(
    log: GroupLog,
    (element, replica): (ElementNumber, &ReplicaSet),
    is_lost: bool,
) -> anyhow::Result<SurvivingCopy> {
    let (start, end) = table_range();
    let (last, mut contents) = (log.last_id().unwrap_or_default(), replica.survivor_state(start..end)?);
    let mut feed = replica.survivor_state(slot_rows())?;
    if is_lost {
        for_unapplied(log, replica, |chunk| {
            chunk.iter().for_each(|entry| contents.add(entry));
            chunk.iter().for_each(|entry| feed.add(entry));
            Ok(())
        })?;
    }
    let millis = |at: Timestamp| Millis::try_from(at.ms()).unwrap_or(Millis::MAX);
    let map = contents.rows.remove(&table_key(MAP)).map(|row| Map::decode(&row)).transpose()?;
    let (mut tables, mut sequences) = (BTreeMap::new(), Vec::new());
    for row in contents.rows.values() {
        match ObjectDescriptor::decode(row)? {
            ObjectDescriptor::Table(table) => drop(tables.insert(table.id, stored_table(&table))),
            ObjectDescriptor::Sequence(sequence) => sequences.push(sequence.qualified_name()),
            _ => {}
        }
    }
    Ok(SurvivingCopy {
        tables,
        sequences,
        replication_slots: valid_slot_names(feed.rows)?,
        has_moving_slots: map.as_ref().is_some_and(|map| map.slots().any(|(slot, _)| map.target(slot).is_some())),
        map: map.map(|map| (map.routing_version, map.slots().map(|(_, owner)| owner).collect())),
        element,
        last,
        until_ms: millis(contents.max_timestamp),
        undecided_ms: contents.oldest_prepared().map(millis),
        forgotten_ms: millis(contents.outcomes_released),
    })
}

/// The epochs that an unloaded replica can roll back to, and its contents if it is revived as it is. Reads files.
pub(crate) fn recovery_state(
    context: &ElementContext,
    desired: &DesiredElement,
    element: &Element,
    may_have_lost_writes: bool,
) -> anyhow::Result<(RecoveryState, SurvivingCopy)> {
    let log = context.raft.log().group(GroupId { database: desired.database, set: desired.set })?;
    let (last, replica) = (log.last_id().unwrap_or_default(), element.replica());
    let (mut marked, surviving_copy) =
        (replica.rollback_targets(), surviving_copy_of(log.clone(), (desired.element, &replica), true)?);
    for_unapplied(log, &replica, |chunk| {
        chunk.iter().for_each(|entry| marked.add(entry));
        Ok(())
    })?;
    let convert = |Epoch { number, at, time_ms, sets }| {
        let time_ms = Millis::try_from(time_ms).unwrap_or(Millis::MAX);
        durability::Epoch { number, at: at.0, time_ms, sets }
    };
    Ok((
        RecoveryState { may_have_lost_writes, last, epochs: marked.epochs().into_iter().map(convert).collect() },
        surviving_copy,
    ))
}

/// Creates the desired element's files from those of `seed`, an unloaded replica of the set `of`.
pub(crate) fn bootstrap(
    context: &ElementContext,
    desired: &DesiredElement,
    (seed, of): (ElementNumber, SetId),
) -> anyhow::Result<()> {
    let open = |directory: &Path| {
        let ElementContext { clock, memory, transaction_settings, .. } = context;
        Element::open(directory, of, clock.clone(), memory.clone(), *transaction_settings, true, false)
    };
    let old = open(&context.directory.element(seed))?;
    let log = context.raft.log().group(GroupId { database: desired.database, set: of })?;
    old.fork(&context.directory.element(desired.element), |replica| {
        // This state is never read: an interrupted bootstrap starts over.
        let before = replica.raft_state().unwrap_or_default();
        for_unapplied(log, replica, |chunk| Ok(replica.apply(chunk, before.clone()).map(drop)?))?;
        desired.rollback_to.map_or(Ok(()), |epoch| replica.roll_back_to_epoch(Timestamp(epoch)))?;
        replica.apply(
            &[],
            bootstrap_raft_state(replica.applied(), desired.element, context.raft.peers().identity().instance),
        )?;
        Ok(())
    })
}
