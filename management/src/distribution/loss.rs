//! Goals that give rows up: a replica set whose majority is lost for good is evicted, or founded anew from a copy that is left.
//!
//! Either way it leaves the model at once, and for ever. What takes its place has the same id in the next *generation*: another Raft group with other
//! elements, so that those which come back find nobody to talk to. A distribution that was under way is taken back.

use std::collections::{BTreeMap, BTreeSet};

use super::{Marks, Objection, Purpose, deal};
use crate::command::Refused;
use crate::model::{DatabaseNumber, ElementNumber, ID_BITS, Millis, Model, ReplicaSet, SetId};

fn next_generation(set: SetId) -> Result<SetId, Objection> {
    let why =
        || Objection::NoPlace("the replica set was founded anew too often; evict it without a replacement".into());
    set.checked_add(1 << ID_BITS).ok_or_else(why)
}

impl Model {
    /// The sets that these marks evict.
    pub(crate) fn evicted_by(&self, number: DatabaseNumber, marks: &Marks) -> Result<Vec<SetId>, Refused> {
        let database = &self.databases[&number];
        if marks.evict.is_empty() {
            return Ok(Vec::new());
        }
        if !marks.add.is_empty() || !marks.remove.is_empty() || marks.sets.is_some() {
            return Err(Objection::Pending(database.name.clone()).into());
        }
        let evicted = self.sets_on(database, &marks.evict.keys().copied().collect(), &marks.only)?;
        if database.holders().iter().all(|set| evicted.contains(set)) {
            return Err(Objection::LastSet(database.name.clone()).into());
        }
        Ok(evicted)
    }

    pub(super) fn evict(&mut self, number: DatabaseNumber, marks: &Marks, at: Millis) -> Result<String, Refused> {
        let evicted = self.evicted_by(number, marks)?;
        let text = format!("replica set {} is evicted", self.numbers(number, &evicted));
        for id in evicted {
            let set = self.databases[&number].sets.iter().find(|set| set.id == id).expect("it was found above");
            let places: Vec<_> = self.copies(set).map(|copy| marks.evict[&copy.instance]).collect();
            let new = match places.iter().copied().collect::<Option<Vec<_>>>() {
                Some(copies) => {
                    copies.iter().try_for_each(|copy| self.newcomer(*copy).map(drop))?;
                    Some(self.found_set(number, next_generation(id)?, &copies, at)?)
                }
                None if places.iter().all(Option::is_none) => None,
                None => {
                    let why = "either all copies of an evicted replica set have a replacement, or none";
                    return Err(Objection::NoPlace(why.to_owned()).into());
                }
            };
            self.supplant(number, id, new, None, at);
        }
        self.recover(number);
        Ok(text)
    }

    pub(super) fn revive(
        &mut self,
        number: DatabaseNumber,
        seeds: &[ElementNumber],
        at: Millis,
    ) -> Result<String, Refused> {
        let mut revived = Vec::new();
        for seed in seeds {
            let copy = self.elements.get(seed).filter(|copy| copy.database == number && !copy.witness);
            let (copy, set) =
                copy.and_then(|copy| Some((copy, self.set_of(copy)?))).ok_or(Refused::NoElementNumber(*seed))?;
            if !self.has_lost_majority(set) {
                return Err(Objection::NothingLost(self.databases[&number].name.clone()).into());
            }
            let (old, id, post) = (set.id, next_generation(set.id)?, copy.post());
            let first = self.new_element(number, id, post, false, at);
            self.elements.get_mut(&first).expect("it was just made").seed = Some(*seed);
            let new = ReplicaSet { id, members: vec![first], preferred_leader: first, moving: None };
            self.supplant(number, old, Some(new), Some(id), at);
            revived.push(id);
        }
        self.recover(number);
        Ok(format!("replica set {} is founded anew from a surviving copy", self.numbers(number, &revived)))
    }

    /// Whether no majority of a set can come together with the instances that run.
    pub(crate) fn has_lost_majority(&self, set: &ReplicaSet) -> bool {
        let left = self.members(set).filter(|member| self.instances[&member.instance].up && !member.status.is_failed());
        left.count() * 2 <= set.members.len()
    }

    fn numbers(&self, database: DatabaseNumber, sets: &[SetId]) -> String {
        let numbers: BTreeSet<u32> = sets.iter().filter_map(|set| self.databases[&database].number_of(*set)).collect();
        numbers.iter().map(u32::to_string).collect::<Vec<_>>().join(", ")
    }

    /// Takes a set out. A `new` one gets its number and its slots.
    fn supplant(
        &mut self,
        number: DatabaseNumber,
        id: SetId,
        new: Option<ReplicaSet>,
        successor: Option<SetId>,
        at: Millis,
    ) {
        let database = self.database_mut(number);
        let place = database.sets.iter().position(|set| set.id == id).expect("the caller found it");
        let old = database.sets.remove(place);
        if let Some(new) = new {
            database.map.slots.iter_mut().filter(|set| **set == id).for_each(|set| *set = new.id);
            database.sets.insert(place, new);
        }
        let elements = self.end_set(number, &old, successor);
        self.evict_elements(&elements, at);
    }

    /// Gives the slots without a set to the others, and has sets that are short of copies get them as instances allow.
    fn recover(&mut self, number: DatabaseNumber) {
        let database = self.database_mut(number);
        database.map.slots = deal(&database.map.slots, &database.holders());
        if database.distribution.goal.as_ref().is_some_and(|goal| goal.purpose == Purpose::Remove) {
            // It is taken back, so its repetition is meant.
            database.distribution.dismissals.retain(|dismissal| !dismissal.evict.is_empty());
        }
        database.aim_at(database.map.slots.clone(), Purpose::Recover, BTreeMap::new());
        let k = self.k();
        if self.databases[&number].sets.iter().any(|set| self.copies(set).count() != k as usize) {
            self.topology.wanted.k.get_or_insert(k);
        }
    }
}
