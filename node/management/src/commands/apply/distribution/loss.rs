//! Goals that give up rows: a replica set without a majority is evicted, or bootstrapped again from a surviving copy.
//!
//! The old replica set leaves the model at once and permanently. Its successor has the same id in the next generation.
//! That is another Raft group, so returning elements cannot rejoin it. A distribution in progress is rolled back.

use std::collections::{BTreeMap, BTreeSet};

use quorate_levels::Feature;

use super::assign_vacant_slots;
use crate::commands::distribution::DistributionError;
use crate::commands::refusal::Refused;
use crate::model::distribution::{PendingChanges, Purpose};
use crate::model::durability::{Epoch, Phase};
use crate::model::{DatabaseNumber, ElementNumber, ID_BITS, Millis, Model, ReplicaSet, SetId};

fn next_generation(set: SetId) -> Result<SetId, DistributionError> {
    let why = || {
        DistributionError::NoPlace(
            "the replica set has been rebuilt too many times; evict it without a replacement".into(),
        )
    };
    set.checked_add(1 << ID_BITS).ok_or_else(why)
}

impl Model {
    /// The sets that these pending changes evict.
    pub(crate) fn evicted_by(
        &self,
        number: DatabaseNumber,
        pending_changes: &PendingChanges,
    ) -> Result<Vec<SetId>, Refused> {
        let database = &self.databases[&number];
        if pending_changes.evict.is_empty() {
            return Ok(Vec::new());
        }
        if !pending_changes.add.is_empty()
            || !pending_changes.remove.is_empty()
            || pending_changes.sets.is_some()
            || !pending_changes.slots.is_empty()
        {
            return Err(DistributionError::Pending(database.name.clone()).into());
        }
        let evicted =
            self.sets_on(database, &pending_changes.evict.keys().copied().collect(), &pending_changes.only)?;
        if database.slot_owners().iter().all(|set| evicted.contains(set)) {
            return Err(DistributionError::LastSet(database.name.clone()).into());
        }
        Ok(evicted)
    }

    pub(super) fn evict(
        &mut self,
        number: DatabaseNumber,
        pending_changes: &PendingChanges,
        at: Millis,
    ) -> Result<String, Refused> {
        let evicted = self.evicted_by(number, pending_changes)?;
        let text = format!("replica set {} is evicted", self.set_numbers(number, &evicted));
        for id in evicted {
            let set = self.databases[&number].sets.iter().find(|set| set.id == id).expect("it was found above");
            let places: Vec<_> = self.copies(set).map(|copy| pending_changes.evict[&copy.instance]).collect();
            let new = match places.iter().copied().collect::<Option<Vec<_>>>() {
                Some(copies) => {
                    copies.iter().try_for_each(|copy| self.target_instance(*copy).map(drop))?;
                    Some(self.bootstrap_set(number, next_generation(id)?, &copies, at)?)
                }
                None if places.iter().all(Option::is_none) => None,
                None => {
                    let why = "specify a replacement for every copy of an evicted replica set, or for none";
                    return Err(DistributionError::NoPlace(why.to_owned()).into());
                }
            };
            self.replace_set(number, id, new, None, at);
        }
        self.recover(number);
        Ok(text)
    }

    pub(super) fn revive(
        &mut self,
        number: DatabaseNumber,
        seeds: &[(ElementNumber, Millis)],
        at: Millis,
    ) -> Result<String, Refused> {
        let mut revived = Vec::new();
        for (seed, until) in seeds {
            let copy = self.elements.get(seed).filter(|copy| copy.database == number && !copy.witness);
            let (copy, set) =
                copy.and_then(|copy| Some((copy, self.set_of(copy)?))).ok_or(Refused::NoElementNumber(*seed))?;
            if !self.has_lost_majority(set) {
                return Err(DistributionError::NothingLost(self.databases[&number].name.clone()).into());
            }
            let id = self.bootstrap_from(copy.number, None, at)?;
            self.database_mut(number).distribution.survivors.insert(id, *until);
            revived.push(id);
        }
        self.recover(number);
        Ok(format!("replica set {} is rebuilt from a surviving copy", self.set_numbers(number, &revived)))
    }

    /// Bootstraps the sets of these copies again from them, as of an epoch if one is given.
    pub(crate) fn rebootstrap_sets(
        &mut self,
        number: DatabaseNumber,
        seeds: &[ElementNumber],
        epoch: Option<&Epoch>,
        at: Millis,
    ) -> Result<(), Refused> {
        let database = self.database_mut(number);
        let is_whole = epoch.is_some() && !database.distribution.is_recovering();
        let sets = u32::try_from(database.sets.len()).unwrap_or(u32::MAX);
        database.distribution.first_sets.get_or_insert(sets);
        for seed in seeds {
            if is_whole && self.level >= Feature::LogicalReplication.level() {
                let set = self.elements[seed].set;
                self.database_mut(number).distribution.history.rolled_back.push(set);
            }
            self.bootstrap_from(*seed, epoch.map(|epoch| epoch.at), at)?;
        }
        self.recover(number);
        if let Some(goal) = self.database_mut(number).distribution.goal.as_mut().filter(|_| is_whole) {
            goal.purpose = Purpose::EpochRollback;
        }
        Ok(())
    }

    /// Replaces a copy's set with its next generation.
    fn bootstrap_from(
        &mut self,
        seed: ElementNumber,
        back_to: Option<u64>,
        at: Millis,
    ) -> Result<SetId, DistributionError> {
        let copy = &self.elements[&seed];
        let (number, old, id, member_spec) = (copy.database, copy.set, next_generation(copy.set)?, copy.member_spec());
        let first = self.new_element(number, id, member_spec, false, at);
        let element = self.elements.get_mut(&first).expect("it was just made");
        (element.seed, element.rollback_to) = (Some(seed), back_to);
        let new = ReplicaSet { id, members: vec![first], preferred_leader: first, moving: None };
        self.replace_set(number, old, Some(new), Some(id), at);
        Ok(id)
    }

    fn set_numbers(&self, database: DatabaseNumber, sets: &[SetId]) -> String {
        let numbers: BTreeSet<u32> = sets.iter().filter_map(|set| self.databases[&database].number_of(*set)).collect();
        numbers.iter().map(u32::to_string).collect::<Vec<_>>().join(", ")
    }

    /// Removes a set. A `new` one inherits its number and its slots.
    fn replace_set(
        &mut self,
        number: DatabaseNumber,
        id: SetId,
        new: Option<ReplicaSet>,
        replacement: Option<SetId>,
        at: Millis,
    ) {
        let database = self.database_mut(number);
        let place = database.sets.iter().position(|set| set.id == id).expect("the caller found it");
        let old = database.sets.remove(place);
        if let Some(new) = new {
            database.map.slots.iter_mut().filter(|set| **set == id).for_each(|set| *set = new.id);
            database.sets.insert(place, new);
        }
        if self.level >= Feature::DistributionHistory.level() {
            let times = &mut self.database_mut(number).distribution.history.loss_times;
            times.extend((times.last() != Some(&at)).then_some(at));
        }
        let elements = self.end_set(number, &old, replacement);
        self.evict_elements(&elements, at);
    }

    /// Assigns unowned slots to the remaining sets, and requests new copies for sets that have too few, as far as
    /// instances allow.
    fn recover(&mut self, number: DatabaseNumber) {
        let database = self.database_mut(number);
        database.map.slots = assign_vacant_slots(&database.map.slots, &database.slot_owners());
        database.abandon_goal();
        database.set_goal(database.map.slots.clone(), Purpose::Recover, BTreeMap::new());
        // No epoch exists yet for the new sets. The sequence has already been incremented for this change.
        let (since, durability) = (self.sequence, &mut self.database_mut(number).durability);
        if !matches!(durability.phase, Phase::Synced | Phase::RollingBack) {
            (durability.phase, durability.since) = (Phase::ReadOnly, since);
        }
        let k = self.k();
        if self.databases[&number].sets.iter().any(|set| self.copies(set).count() != k as usize) {
            self.topology.wanted.k.get_or_insert(k);
        }
    }
}
