//! Changes the stored distribution map, one step at a time, until it matches a *goal*: the desired assignment of slots.
//!
//! Each step is chosen from the stored state, and each of its transactions validates the map that it was chosen from. A
//! mover may therefore stop at any moment, and several may run at once. The goal with the highest version wins.
//!
//! | The stored map | The step |
//! |---|---|
//! | names a removed or lost set | Close its slots, and give them to its replacement or to no set |
//! | has targets that the goal does not want | Drop them, and the sets that were added for them |
//! | has no targets, and a set with rows of moved slots | Delete these rows |
//! | has slots without an owner | Give them to the goal's sets, empty |
//! | has closed slots | Copy duplicated rows to the filling sets, repair, and open the slots |
//! | lacks targets | Add the targets |
//! | has the goal's targets, and a backup follows the move | Copy the rows, and record that in the map |
//! | has the goal's targets | Copy the rows unless that is recorded, make the targets owners, remove empty sets |
//! | has a set without slots | Remove the set |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::try_join_all;
use tokio::time::Instant;

use super::map::NO_OWNER;
use super::rows::{background_options, with_retries};
use super::scan::scan_range;
use super::{CatalogRows, InjectedFaults, Map, Member, MoveObserver, Phase, Schema, Slot, VersionBump};
use crate::coordinator::{Coordinator, Options, Transaction, TxnError};
use crate::protocol::{SetId, SetReplacement, any_ended, surviving_set};

/// The interval between checks for the outcomes of prepared transactions.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The most attempts to change the map while writers are paused. If pausing them took less than [`POLL_INTERVAL`],
/// concurrent DDL is unlikely, and there is only one attempt.
const ATTEMPTS_IN_PAUSE: usize = 4;
/// The most sets whose moved rows are deleted at once.
const CONCURRENT_PURGES: usize = 8;

/// The desired assignment of slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Goal {
    /// Higher than the versions of all earlier goals.
    pub version: u64,
    /// The set of each slot.
    pub slots: Vec<SetId>,
    /// The sets where the search for the current map starts: those of the last reached goal, or all sets after a loss.
    /// Among sets that were bootstrapped from a survivor, the one with the newest data comes last.
    pub from: Vec<SetId>,
}

/// Moves slots between replica sets.
pub struct Mover<'a> {
    /// Runs the mover's transactions.
    pub coordinator: &'a Coordinator,
    /// Describes the stored data.
    pub schema: &'a dyn Schema,
    /// Receives the progress.
    pub observer: &'a dyn MoveObserver,
    #[doc(hidden)]
    pub faults: InjectedFaults,
}

/// The newest catalog that any set has.
pub(super) struct StoredCatalog {
    pub(super) map: Map,
    pub(super) catalog: CatalogRows,
    /// The set with the most complete copy of the duplicated rows.
    pub(super) source: SetId,
}

impl Mover<'_> {
    /// Runs until the map equals the goal, and no transaction needs a removed set. Returns notes for the operator, or
    /// `None` if a newer goal has superseded this one.
    ///
    /// # Errors
    /// Any transaction error. The stored state stays consistent, and the caller should call this again.
    pub async fn run_to_goal(&self, goal: &Goal) -> Result<Option<Vec<String>>, TxnError> {
        // Whether no copy to the targets has begun, so they have only the rows that writers have sent them. This is
        // only an optimization.
        let mut targets_are_new = false;
        loop {
            let ended = self.coordinator.set_replacements();
            if any_ended(&ended, &goal.slots) {
                return Ok(None);
            }
            let stored = self.load_newest_catalog(goal, &ended).await?;
            if stored.map.goal_version > goal.version {
                return Ok(None);
            }
            let Some((mut next, bump)) = self.step(goal, &ended, &stored, &mut targets_are_new).await? else {
                // Wait for the outcomes of prepared transactions. Once a removed set is gone, the other sets would have
                // to abort the unresolved transactions that it took part in.
                if !self.faults.skip_outcome_wait {
                    try_join_all(stored.map.members.keys().map(|set| self.wait_for_outcomes(*set))).await?;
                }
                return Ok(Some(stored.map.notes));
            };
            next.goal_version = goal.version;
            next.routing_version += u64::from(bump != VersionBump::Quiet);
            // Load the catalog again, because DDL may have changed it during a long step.
            with_retries(self.schema, || async {
                let current = self.load_newest_catalog(goal, &ended).await?;
                if current.map == stored.map { self.change_map(&current, &next, bump, &ended).await } else { Ok(()) }
            })
            .await?;
        }
    }

    /// Does the work that must precede the next change of the map, and returns that change. `None` at the goal.
    async fn step(
        &self,
        goal: &Goal,
        ended: &[SetReplacement],
        stored: &StoredCatalog,
        targets_are_new: &mut bool,
    ) -> Result<Option<(Map, VersionBump)>, TxnError> {
        let (map, mut next) = (&stored.map, stored.map.clone());
        let goal_owner = |slot: Slot| goal.slots[usize::from(slot)];
        let moving = map.slots().filter(|(slot, owner)| goal_owner(*slot) != *owner);
        let targets: BTreeMap<Slot, SetId> = moving.map(|(slot, _)| (slot, goal_owner(slot))).collect();
        let members = map.participants();
        if map.goal_version < goal.version {
            next.notes.clear();
        }
        if any_ended(ended, &members) {
            apply_set_replacements(&mut next, ended, stored.source);
            return Ok(Some((next, VersionBump::AfterLoss(ended.len()))));
        }
        if !map.targets.is_empty() && map.targets != targets {
            clear_targets(&mut next);
            return Ok(Some((next, VersionBump::Announced)));
        }
        let mut bump = VersionBump::Announced;
        if map.targets.is_empty() && map.members.values().any(|member| member.has_moved_rows) {
            let sets = Vec::from_iter(members.into_iter().filter(|set| map.has_moved_rows(*set)));
            for sets in sets.chunks(CONCURRENT_PURGES) {
                try_join_all(sets.iter().map(|set| self.purge(stored, *set))).await?;
            }
            next.members.values_mut().for_each(|member| member.has_moved_rows = false);
            bump = VersionBump::Quiet;
        } else if map.owners.contains(&NO_OWNER) {
            let vacant: Vec<Slot> = map.slots().filter(|(_, owner)| *owner == NO_OWNER).map(|(slot, _)| slot).collect();
            vacant.iter().for_each(|slot| next.owners[usize::from(*slot)] = goal_owner(*slot));
            let replacements = vacant.into_iter().map(goal_owner).collect();
            self.add_members(stored, &mut next, replacements).await?;
        } else if !map.closed.is_empty() && map.members.values().any(|member| member.filling) {
            self.fill(stored).await?;
            next.members.values_mut().for_each(|member| member.filling = false);
        } else if !map.closed.is_empty() {
            self.observer.enter_phase(Phase::Repairing);
            next.notes.extend(self.schema.repair(&map.closed).await?);
            next.closed.clear();
        } else if map.targets != targets {
            self.add_members(stored, &mut next, targets.values().copied().collect()).await?;
            next.members
                .iter_mut()
                .for_each(|(set, member)| member.has_moved_rows |= targets.values().any(|to| to == set));
            (next.targets, *targets_are_new) = (targets, true);
        } else if !targets.is_empty() {
            if map.is_copied {
                self.observer.await_backups().await;
            } else {
                self.fill(stored).await?;
                self.copy(stored, std::mem::take(targets_are_new)).await?;
                if self.observer.has_backups() {
                    next.is_copied = true;
                    return Ok(Some((next, VersionBump::Quiet)));
                }
            }
            let sources = map.sources();
            (next.owners, next.targets, next.is_copied) = (goal.slots.clone(), BTreeMap::new(), false);
            next.members = goal
                .slots
                .iter()
                .map(|set| (*set, Member { filling: false, has_moved_rows: sources.contains(set) }))
                .collect();
        } else if members.iter().any(|set| !goal.slots.contains(set)) {
            // Remove a set without slots. Such a set was still being filled when all slot owners were lost, and stayed
            // in the map because it had the catalog. The management plane then records the set as removed.
            next.members.retain(|set, _| goal.slots.contains(set));
        } else if map.goal_version < goal.version {
            // Store the goal's version, so that movers with older goals stop.
            bump = VersionBump::Quiet;
        } else {
            return Ok(None);
        }
        Ok(Some((next, bump)))
    }

    /// Adds the sets that are not members yet. Purges them first, because a former member may still have rows.
    async fn add_members(
        &self,
        stored: &StoredCatalog,
        next: &mut Map,
        mut sets: BTreeSet<SetId>,
    ) -> Result<(), TxnError> {
        sets.retain(|set| !stored.map.members.contains_key(set));
        next.members.extend(sets.iter().map(|set| (*set, Member { filling: true, has_moved_rows: false })));
        for set in sets {
            self.check_available(set).await?;
            if !self.faults.keep_former_map {
                with_retries(self.schema, || self.replace_former_map(stored, set)).await?;
            }
            self.purge(stored, set).await?;
        }
        Ok(())
    }

    /// Gives the stored catalog to a set that has an older map. A filling set is dropped without being told, so its map
    /// would still admit an outdated mover's backfill after the purge.
    async fn replace_former_map(&self, stored: &StoredCatalog, set: SetId) -> Result<(), TxnError> {
        let mut txn = self.coordinator.begin(background_options());
        let found = self.read_catalog(&mut txn, set).await?;
        if found.contains_key(&self.schema.map_key())
            && self.schema.version(&found)? < self.schema.version(&stored.catalog)?
        {
            write_differences(&mut txn, set, &found, &stored.catalog).await?;
        }
        txn.commit().await.map(drop)
    }

    /// Fails unless a set has a leader that knows of all losses.
    async fn check_available(&self, set: SetId) -> Result<(), TxnError> {
        self.coordinator
            .oldest_prepared(set)
            .await
            .map(drop)
            .inspect_err(|_| self.observer.enter_phase(Phase::Waiting(set)))
    }

    /// Finds the newest catalog by following the maps from set to set. One set is not enough: a removed set's map only
    /// leads to the remaining sets, and a replacement set may have an outdated catalog.
    async fn load_newest_catalog(&self, goal: &Goal, ended: &[SetReplacement]) -> Result<StoredCatalog, TxnError> {
        let mut catalogs: BTreeMap<SetId, (u64, CatalogRows)> = BTreeMap::new();
        let mut unread: BTreeSet<SetId> = goal.from.iter().filter_map(|set| surviving_set(ended, *set)).collect();
        if unread.is_empty() {
            // Another mover has reached the goal.
            unread.extend(&goal.slots);
        }
        loop {
            for set in std::mem::take(&mut unread) {
                self.check_available(set).await?;
                // Shared locks queue this read behind running DDL. Waiting for that DDL later, with all writers paused,
                // would stall the database.
                let mut reader = self.coordinator.begin(Options { shared_locks: true, ..Options::default() });
                let catalog = self.read_catalog(&mut reader, set).await?;
                reader.commit().await?;
                catalogs.insert(set, (self.schema.version(&catalog)?, catalog));
            }
            let newest = catalogs.iter().max_by_key(|(_, (version, _))| version);
            let (newest, (_, catalog)) = newest.ok_or_else(|| TxnError::Fatal("a goal without sets".into()))?;
            let map = catalog
                .get(&self.schema.map_key())
                .map_or_else(|| Ok(self.schema.initial_map()), |row| Map::decode(row))?;
            let replacements = || map.complete_sets().filter_map(|set| surviving_set(ended, set));
            unread.extend(replacements().filter(|set| !catalogs.contains_key(set)));
            if !unread.is_empty() {
                continue;
            }
            // Prefer a set that has lost nothing, and otherwise the one that has lost least.
            let position = |set: &SetId| goal.from.iter().position(|other| other == set);
            let rank = |set: &SetId| (map.members.contains_key(set), catalogs[set].0, position(set));
            let source = replacements().max_by_key(rank).unwrap_or(*newest);
            return Ok(StoredCatalog { catalog: catalog.clone(), source, map });
        }
    }

    async fn read_catalog(&self, txn: &mut Transaction, set: SetId) -> Result<CatalogRows, TxnError> {
        let (mut rows, mut range) = (CatalogRows::new(), scan_range(self.schema.catalog()));
        loop {
            let page = txn.scan(set, &range).await?;
            rows.extend(page.rows);
            let Some(resume) = page.resume else { return Ok(rows) };
            range.start = resume;
        }
    }

    /// Writes the catalog with a new map to all members of that map, and to all sets where a transaction may validate
    /// the old map.
    async fn change_map(
        &self,
        stored: &StoredCatalog,
        map: &Map,
        bump: VersionBump,
        ended: &[SetReplacement],
    ) -> Result<(), TxnError> {
        let mut sets: BTreeSet<SetId> = stored.map.complete_sets().filter(|set| !any_ended(ended, &[*set])).collect();
        sets.extend(map.members.keys().chain([&stored.source]));
        // Wait for outcomes before pausing the writers. A transaction in doubt would otherwise block the change while
        // all writers are paused.
        try_join_all(sets.iter().map(|set| self.wait_for_outcomes(*set))).await?;
        self.observer.enter_phase(Phase::Switching);
        // The repair after a loss must not wait for clients.
        let is_planned = bump == VersionBump::Announced && stored.map.closed.is_empty();
        let began = Instant::now();
        let _pause = if is_planned { Some(self.schema.pause_writers().await) } else { None };
        // DDL may have committed during a long wait, or may have waited for the same writers and be committing now.
        // Retry within the pause, because starting over each time would never get past a stream of DDL.
        let has_waited = began.elapsed() >= POLL_INTERVAL;
        let mut attempts_left = if has_waited { ATTEMPTS_IN_PAUSE } else { 1 };
        let version = loop {
            let newer = if has_waited { self.newer_catalog(stored).await? } else { None };
            attempts_left -= 1;
            match self.write_map(newer.as_ref().unwrap_or(&stored.catalog), stored.source, &sets, map, bump).await {
                Err(TxnError::Retry { .. }) if attempts_left > 0 => tokio::time::sleep(POLL_INTERVAL).await,
                written => break written?,
            }
        };
        if is_planned {
            self.schema.announce(version).await;
        }
        Ok(())
    }

    /// Commits `catalog` with the new map in `sets`, unless one of them has a newer catalog. Returns the new version.
    async fn write_map(
        &self,
        catalog: &CatalogRows,
        source: SetId,
        sets: &BTreeSet<SetId>,
        map: &Map,
        bump: VersionBump,
    ) -> Result<u64, TxnError> {
        let mut next = catalog.clone();
        self.schema.bump_version(&mut next, if self.faults.skip_version_bump { VersionBump::Quiet } else { bump })?;
        next.insert(self.schema.map_key(), map.encode());
        let mut changed: Vec<_> =
            next.iter().filter(|(key, row)| catalog.get(*key) != Some(row)).map(|(key, _)| key.clone()).collect();
        let markers = Vec::from_iter(
            changed.iter().filter(|_| bump != VersionBump::Quiet).flat_map(|key| self.schema.markers_of(key)),
        );
        changed.extend_from_slice(&markers);
        let mut txn = self.coordinator.begin(background_options());
        // Lock a single key first, because a transaction stops waiting for an older transaction only if it already
        // holds a lock. The mover then gives up in favor of writers, instead of blocking them while it waits.
        txn.lock_get(source, &[self.schema.map_key()]).await?;
        for set in sets {
            txn.lock_get(*set, &changed).await?;
            txn.advance_to_latest(*set).await?;
        }
        let version = self.schema.version(catalog)?;
        for &set in sets {
            let found = self.read_catalog(&mut txn, set).await?;
            if self.schema.version(&found)? > version {
                return Err(TxnError::conflict());
            }
            write_differences(&mut txn, set, &found, &next).await?;
            for marker in &markers {
                txn.put(set, marker.clone(), None, false).await?;
            }
        }
        txn.commit().await?;
        self.schema.version(&next)
    }

    /// The source set's catalog, if DDL has changed it and the map is the same. Does not wait for uncommitted DDL.
    async fn newer_catalog(&self, stored: &StoredCatalog) -> Result<Option<CatalogRows>, TxnError> {
        let (mut reader, map_key) = (self.coordinator.begin(Options::default()), self.schema.map_key());
        let catalog = self.read_catalog(&mut reader, stored.source).await?;
        let is_newer = self.schema.version(&catalog)? > self.schema.version(&stored.catalog)?;
        Ok((is_newer && catalog.get(&map_key) == stored.catalog.get(&map_key)).then_some(catalog))
    }

    /// Waits until a set has the outcomes of all transactions that are prepared in it now.
    async fn wait_for_outcomes(&self, set: SetId) -> Result<(), TxnError> {
        let report_waiting = || self.observer.enter_phase(Phase::Waiting(set));
        let (mut oldest, now) = self.coordinator.oldest_prepared(set).await.inspect_err(|_| report_waiting())?;
        while oldest.is_some_and(|oldest| oldest <= now) {
            self.observer.enter_phase(Phase::InDoubt(set));
            tokio::time::sleep(POLL_INTERVAL).await;
            oldest = self.coordinator.oldest_prepared(set).await?.0;
        }
        Ok(())
    }
}

/// Changes a set's catalog from `found` to `wanted`.
async fn write_differences(
    txn: &mut Transaction,
    set: SetId,
    found: &CatalogRows,
    wanted: &CatalogRows,
) -> Result<(), TxnError> {
    for key in found.keys().chain(wanted.keys()) {
        if found.get(key) != wanted.get(key) {
            txn.put(set, key.clone(), wanted.get(key).cloned(), false).await?;
        }
    }
    Ok(())
}

/// Cancels all moves, and removes the sets that were added only for them.
fn clear_targets(map: &mut Map) {
    map.targets.clear();
    map.is_copied = false;
    map.members.retain(|set, member| !member.filling || map.owners.contains(set));
}

/// Drops removed and lost sets from the map. A replacement's contents are unknown, so it counts as filling unless it is
/// the `source`.
fn apply_set_replacements(map: &mut Map, ended: &[SetReplacement], source: SetId) {
    for (slot, owner) in (0..).zip(&mut map.owners).filter(|(_, owner)| any_ended(ended, &[**owner])) {
        *owner = surviving_set(ended, *owner).unwrap_or(NO_OWNER);
        map.closed.insert(slot);
    }
    map.lost.extend(&map.closed);
    map.losses += 1;
    let follow = |(set, member): (&SetId, &Member)| match surviving_set(ended, *set)? {
        same if same == *set => Some((same, *member)),
        replacement => Some((replacement, Member { filling: true, has_moved_rows: true })),
    };
    map.members = map.members.iter().filter_map(follow).collect();
    map.members.entry(source).or_insert(Member { filling: false, has_moved_rows: true }).filling = false;
    clear_targets(map);
}
