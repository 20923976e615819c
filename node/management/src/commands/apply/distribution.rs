//! Adds, removes and replaces the replica sets of a database.
//!
//! Applying pending changes makes a [`Goal`], which assigns each slot to a replica set. The map that transactions use
//! is stored in the database. The active manager moves it to the goal and then proposes [`Change::Reached`]. Only then
//! do replica sets without slots leave the model. A later request is a new goal with a higher version, so nothing has
//! to be undone.
//!
//! `resize` and `slots` make the goals that keep all rows, and `loss` those that give up rows.

mod loss;
mod resize;
mod slots;

use std::collections::{BTreeMap, BTreeSet};

use quorate_levels::Feature;

use crate::commands::command::Reply;
use crate::commands::distribution::{Change, DistributionError, check_count};
use crate::commands::durability;
use crate::commands::refusal::Refused;
use crate::commands::validation::require_level;
use crate::model::distribution::{Goal, GoalOutcome, PendingChanges, Purpose, SetRemoval, SetReplacement};
use crate::model::durability::Phase;
use crate::model::history::Orphans;
use crate::model::lifecycle::{Status, Target};
use crate::model::{Database, DatabaseNumber, ElementNumber, InstanceNumber, Millis, Model, ReplicaSet, SetId};

impl Database {
    fn record_removal(&mut self, pending_changes: &PendingChanges) {
        let only = pending_changes.only.iter().filter_map(|set| self.number_of(*set)).collect();
        let removal = SetRemoval { remove: pending_changes.remove.clone(), evict: pending_changes.evict.clone(), only };
        self.distribution.removals.extend(Some(removal).filter(SetRemoval::is_ambiguous));
    }

    fn set_goal(&mut self, slots: Vec<SetId>, purpose: Purpose, replace: BTreeMap<InstanceNumber, InstanceNumber>) {
        let version = self.distribution.goal.as_ref().map_or(self.map.version, |goal| goal.version) + 1;
        self.distribution.goal = Some(Goal { version, slots, replace, purpose });
        (self.distribution.paused, self.distribution.applied) = (false, None);
    }

    /// Abandons the goal for another. If it was to remove selected sets, repeating its command is allowed again.
    fn abandon_goal(&mut self) {
        if self.distribution.goal.as_ref().is_some_and(|goal| goal.purpose == Purpose::Remove)
            && self.distribution.applied.as_ref().is_some_and(|pending_changes| !pending_changes.only.is_empty())
        {
            let removals = &mut self.distribution.removals;
            removals.iter().rposition(|removal| removal.evict.is_empty()).map(|last| removals.remove(last));
        }
    }
}

impl Model {
    pub(crate) fn distribute(&mut self, name: &str, change: &Change, at: Millis) -> Result<Reply, Refused> {
        require_level("Changing the replica sets of a database", Feature::Redistribution.level(), self.level)?;
        let number = self.existing_database(name)?.number;
        // Work on a copy, so that a refusal halfway changes nothing.
        let mut next = self.clone();
        next.sequence += 1;
        let text = next.change_distribution(number, change, at)?;
        next.sequence -= 1;
        if next == *self {
            return Ok(self.unchanged());
        }
        *self = next;
        self.version += 1;
        Ok(self.changed(at, format!("database {name}: {text}")))
    }

    fn change_distribution(&mut self, number: DatabaseNumber, change: &Change, at: Millis) -> Result<String, Refused> {
        let database = self.database_mut(number);
        let (name, running) = (database.name.clone(), database.distribution.goal.is_some());
        let applies = matches!(change, Change::Apply(pending_changes) if *pending_changes != PendingChanges::default());
        if applies || matches!(change, Change::Revive(_)) {
            if database.target < Target::Loaded {
                return Err(Refused::NotLoaded(name));
            }
            database.check_complete()?;
            let sets = u32::try_from(database.sets.len()).unwrap_or(u32::MAX);
            database.distribution.first_sets.get_or_insert(sets);
        }
        Ok(match change {
            Change::Mark(pending_changes)
                if *pending_changes == PendingChanges::default()
                    && (!running || database.distribution.is_recovering()) =>
            {
                (database.distribution.pending, database.distribution.removals) = Default::default();
                "pending changes to its distribution map are discarded".to_owned()
            }
            Change::Mark(pending_changes) | Change::Apply(pending_changes)
                if running && pending_changes.evict.is_empty() =>
            {
                return Err(DistributionError::Running(name).into());
            }
            Change::Mark(pending_changes) => {
                self.evicted_by(number, pending_changes)?;
                pending_changes.add.iter().try_for_each(|instance| self.check_addition(number, *instance))?;
                pending_changes.sets.map_or(Ok(()), check_count)?;
                if !pending_changes.slots.is_empty() {
                    self.owners_after(number, pending_changes)?;
                }
                self.database_mut(number).distribution.pending = pending_changes.clone();
                "pending changes to its distribution map are updated".to_owned()
            }
            Change::Apply(pending_changes) => {
                if pending_changes.evict.is_empty() && database.durability.phase != Phase::Synced {
                    return Err(durability::DurabilityError::Relaxed(name).into());
                }
                database.distribution.pending = PendingChanges::default();
                database.record_removal(pending_changes);
                let text = if !pending_changes.evict.is_empty() {
                    self.evict(number, pending_changes, at)?
                } else if pending_changes.slots.is_empty() {
                    self.resize(number, pending_changes, at)?
                } else {
                    self.move_slots(number, pending_changes)?
                };
                let distribution = &mut self.database_mut(number).distribution;
                distribution.applied = distribution.goal.as_ref().map(|_| pending_changes.clone());
                text
            }
            Change::Revive(seeds) => self.revive(number, seeds, at)?,
            Change::Pause(_) | Change::Cancel if database.distribution.is_recovering() => {
                return Err(DistributionError::Final(name).into());
            }
            Change::Pause(paused) => {
                database.distribution.paused = *paused && running;
                if *paused { "its distribution is paused" } else { "its distribution is resumed" }.to_owned()
            }
            Change::Limit(bandwidth) => {
                database.distribution.bandwidth = *bandwidth;
                format!("the bandwidth of its distributions is set to {} MiB/s", bandwidth >> 20)
            }
            Change::Cancel => {
                if database.distribution.goal.as_ref().is_some_and(|goal| goal.purpose != Purpose::RollBack) {
                    database.abandon_goal();
                    database.set_goal(database.map.slots.clone(), Purpose::RollBack, BTreeMap::new());
                }
                "its distribution is rolled back".to_owned()
            }
            Change::Orphans(rows) => {
                let orphans = &mut database.distribution.history.orphans;
                *orphans = orphans.and((*rows > 0).then_some(Orphans::Found(*rows)));
                format!("its foreign keys were checked; child rows without a parent: {rows}")
            }
            Change::Reached { version, notes } => self.complete_goal(number, *version, notes, at),
        })
    }

    fn complete_goal(&mut self, number: DatabaseNumber, version: u64, notes: &[String], at: Millis) -> String {
        let is_replacing = self.replacements(&self.databases[&number]).next().is_some();
        let has_history = self.level >= Feature::DistributionHistory.level();
        let database = self.database_mut(number);
        let Some(goal) = database.distribution.goal.take_if(|goal| goal.version == version && !is_replacing) else {
            return String::new();
        };
        // The notes describe inconsistencies after a loss, which an epoch rollback does not leave.
        let notes = if goal.purpose == Purpose::EpochRollback { &[] } else { notes };
        (database.map.version, database.map.slots) = (version, goal.slots);
        database.distribution.last_outcome = Some(GoalOutcome { purpose: goal.purpose, notes: notes.to_vec() });
        (database.distribution.paused, database.distribution.applied) = (false, None);
        database.distribution.survivors.clear();
        let holders = database.slot_owners();
        let (staying, empty): (Vec<_>, Vec<_>) =
            std::mem::take(&mut database.sets).into_iter().partition(|set| holders.contains(&set.id));
        database.sets = staying;
        if has_history {
            let history = &mut database.distribution.history;
            history.drained.extend(empty.iter().map(|set| set.id));
            if goal.purpose == Purpose::Recover {
                history.orphans = Some(Orphans::Unchecked);
            }
        }
        let replacement = database.sets[0].preferred_leader;
        for set in &empty {
            let elements = self.end_set(number, set, None);
            if goal.purpose == Purpose::Remove {
                self.evict_elements(&elements, at);
            } else {
                let out = self.elements.values_mut().filter(|element| elements.contains(&element.number));
                out.for_each(|element| element.replaced_by = Some(replacement));
            }
        }
        for note in notes {
            self.record_event(at, note);
        }
        format!("its distribution map has version {version}, with replica sets 1 to {}", holders.len())
    }

    /// A goal needs every replica set that has slots.
    fn require_available(&self, database: &Database) -> Result<(), DistributionError> {
        let mut holders = database.sets.iter().zip(1..).take(database.slot_owners().len());
        match holders.find(|(set, _)| !self.is_available(set)) {
            Some((_, down)) => Err(DistributionError::Unavailable(database.name.clone(), down)),
            None => Ok(()),
        }
    }

    /// Records that a set that has left the database will never respond again. Returns its elements.
    fn end_set(&mut self, number: DatabaseNumber, set: &ReplicaSet, replacement: Option<SetId>) -> Vec<ElementNumber> {
        self.database_mut(number).distribution.set_replacements.push(SetReplacement { set: set.id, replacement });
        let coming = set.moving.iter().flat_map(|moving| &moving.to).map(|to| to.element);
        set.members.iter().copied().chain(coming).collect()
    }

    fn evict_elements(&mut self, elements: &[ElementNumber], at: Millis) {
        for element in elements {
            let status = self.elements[element].status;
            let to =
                if status.is_loaded() || status == Status::Loading { Status::EvictedLoaded } else { Status::Evicted };
            self.set_status(*element, to, at, "").expect("whatever is in a replica set may be evicted");
        }
    }

    /// The sets, among the `only` ones, whose copies are all on `leaving` instances. Each of those instances must host
    /// one.
    fn sets_on(
        &self,
        database: &Database,
        leaving: &BTreeSet<InstanceNumber>,
        only: &BTreeSet<SetId>,
    ) -> Result<Vec<SetId>, Refused> {
        let chosen = || database.sets.iter().filter(|set| only.is_empty() || only.contains(&set.id));
        let whole = |set: &&ReplicaSet| self.copies(set).all(|copy| leaving.contains(&copy.instance));
        for number in leaving {
            let name = self.instances.get(number).ok_or(Refused::NoInstanceNumber(*number))?.full_name();
            let mut own = chosen().filter(|set| self.copies(set).any(|copy| copy.instance == *number));
            let Some(first) = own.clone().next() else {
                return Err(Refused::NoElement { name: database.name.clone(), instance: name });
            };
            if !own.any(|set| whole(&set)) {
                let others = self.copies(first).filter(|copy| !leaving.contains(&copy.instance));
                let others: Vec<_> = others.map(|copy| self.instances[&copy.instance].full_name()).collect();
                return Err(DistributionError::PartOfSet(name, others.join(", ")).into());
            }
        }
        Ok(chosen().filter(whole).map(|set| set.id).collect())
    }
}

/// Gives each of `sets` the same number of slots (±1), moving as few slots as possible.
///
/// A set keeps its lowest slots. Slot 0, the home of whole tables, therefore moves only if its set leaves.
fn assign_slots(slots: &[SetId], sets: &[SetId]) -> Vec<SetId> {
    let mut held: BTreeMap<SetId, usize> = sets.iter().map(|set| (*set, 0)).collect();
    slots.iter().for_each(|set| held.get_mut(set).into_iter().for_each(|count| *count += 1));
    let mut fullest_first = sets.to_vec();
    fullest_first.sort_by_key(|set| std::cmp::Reverse(held[set]));
    let (share, extra) = (slots.len() / sets.len(), slots.len() % sets.len());
    let mut capacity: BTreeMap<SetId, usize> =
        fullest_first.into_iter().enumerate().map(|(place, set)| (set, share + usize::from(place < extra))).collect();
    let mut stays = |set: &SetId| {
        capacity.get_mut(set).filter(|capacity| **capacity > 0).map(|capacity| *capacity -= 1).map(|()| *set)
    };
    let kept: Vec<Option<SetId>> = slots.iter().map(&mut stays).collect();
    let mut free = capacity.into_iter().flat_map(|(set, capacity)| std::iter::repeat_n(set, capacity));
    kept.into_iter().map(|set| set.or_else(|| free.next()).expect("there is as much room as there are slots")).collect()
}

/// As [`assign_slots`], but no slot leaves one of `sets`, even if an operator has made their shares uneven.
fn assign_vacant_slots(slots: &[SetId], sets: &[SetId]) -> Vec<SetId> {
    let kept = BTreeSet::from_iter(sets);
    slots.iter().zip(assign_slots(slots, sets)).map(|(old, new)| if kept.contains(old) { *old } else { new }).collect()
}

#[cfg(test)]
mod tests;
