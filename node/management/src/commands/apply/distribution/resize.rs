//! Goals that keep all rows: more replica sets, fewer, and copies on other instances.
//!
//! New sets are created empty, immediately and on their final instances. They own slots only once the goal is reached.

use std::collections::{BTreeMap, BTreeSet};

use super::assign_slots;
use crate::commands::distribution::{DistributionError, check_count};
use crate::commands::refusal::Refused;
use crate::model::distribution::{PendingChanges, Purpose};
use crate::model::layout::SETS_MAX;
use crate::model::moves::MemberSpec;
use crate::model::{
    Database, DatabaseNumber, Element, ID_BITS, Instance, InstanceNumber, Millis, Model, ReplicaSet, SetId, id_of,
};

impl Model {
    pub(super) fn resize(
        &mut self,
        number: DatabaseNumber,
        pending_changes: &PendingChanges,
        at: Millis,
    ) -> Result<String, Refused> {
        let database = &self.databases[&number];
        let before = database.slot_owners();
        let replace: BTreeMap<_, _> =
            pending_changes.remove.iter().filter_map(|(old, new)| Some((*old, (*new)?))).collect();
        if !replace.is_empty() && !pending_changes.only.is_empty() {
            return Err(DistributionError::NoPlace(
                "-remove with -replaceWith moves all elements, and cannot be combined with -only".into(),
            )
            .into());
        }
        let leaving = pending_changes.remove.keys().copied().filter(|old| !replace.contains_key(old)).collect();
        let removed = self.sets_on(database, &leaving, &pending_changes.only)?;
        self.check_replacements(database, &replace)?;
        let mut sets: Vec<SetId> = before.iter().copied().filter(|set| !removed.contains(set)).collect();
        sets.extend(self.add_sets(number, &pending_changes.add, at)?);
        if let Some(wanted) = pending_changes.sets {
            check_count(wanted)?;
            sets.truncate(wanted as usize);
            while sets.len() < wanted as usize {
                let hosts = self.staying().filter(|host| !pending_changes.remove.contains_key(&host.number));
                let copies =
                    self.least_loaded_hosts(number, hosts.filter(|host| host.up && host.spec.data).collect())?;
                sets.push(self.add_set(number, &copies, at)?);
            }
        }
        let database = &self.databases[&number];
        if sets.is_empty() {
            return Err(DistributionError::LastSet(database.name.clone()).into());
        }
        if sets == before && replace.is_empty() {
            return Ok("its distribution map stays as it is".to_owned());
        }
        self.require_available(database)?;
        let purpose = if removed.is_empty() { Purpose::Resize } else { Purpose::Remove };
        let slots = if sets == before { database.map.slots.clone() } else { assign_slots(&database.map.slots, &sets) };
        self.database_mut(number).set_goal(slots, purpose, replace);
        Ok(format!("its rows are distributed over {} replica sets instead of {}", sets.len(), before.len()))
    }

    fn check_replacements(
        &self,
        database: &Database,
        replace: &BTreeMap<InstanceNumber, InstanceNumber>,
    ) -> Result<(), Refused> {
        for (old, new) in replace {
            let instance = self.instances.get(old).ok_or(Refused::NoInstanceNumber(*old))?.full_name();
            let mut sets = database.sets.iter().filter(|set| self.members(set).any(|member| member.instance == *old));
            if sets.clone().next().is_none() {
                return Err(Refused::NoElement { name: database.name.clone(), instance });
            }
            let target = self.target_instance(*new)?;
            if sets.clone().any(|set| self.members(set).any(|member| member.instance == *new)) {
                return Err(DistributionError::InMap(database.name.clone(), target.full_name()).into());
            }
            // Elements move one at a time, so each must also be compatible with the members that have not moved yet.
            let fits =
                |set| self.members(set).all(|member| member.instance != *old || self.can_move_to(set, member, target));
            sets.try_for_each(|set| {
                let moved = |member: &Element| replace.get(&member.instance).copied().unwrap_or(member.instance);
                let member_specs: Vec<_> = self
                    .members(set)
                    .map(|member| MemberSpec { instance: moved(member), ..member.member_spec() })
                    .collect();
                if fits(set) { self.check_apart(&member_specs) } else { Err(colocation_error(target)) }
            })?;
        }
        Ok(())
    }

    /// An instance that is to get elements.
    pub(super) fn target_instance(&self, number: InstanceNumber) -> Result<&Instance, Refused> {
        let instance = self.instances.get(&number).ok_or(Refused::NoInstanceNumber(number))?;
        let why = match instance {
            Instance { up: false, .. } => "is down",
            _ if !instance.spec.data => "is not a data instance",
            _ if self.is_leaving(number) => "is being deleted",
            _ => return Ok(instance),
        };
        Err(DistributionError::NoPlace(format!("{} {why}", instance.full_name())).into())
    }

    fn check_apart(&self, member_specs: &[MemberSpec]) -> Result<(), DistributionError> {
        let unfit = (0..member_specs.len()).find(|at| !self.can_place(member_specs[*at], &member_specs[..*at]));
        unfit.map_or(Ok(()), |at| Err(colocation_error(&self.instances[&member_specs[at].instance])))
    }

    pub(super) fn check_addition(&self, database: DatabaseNumber, instance: InstanceNumber) -> Result<(), Refused> {
        let name = self.target_instance(instance)?.full_name();
        if self.is_in_map(database, instance) {
            return Err(DistributionError::InMap(self.databases[&database].name.clone(), name).into());
        }
        Ok(())
    }

    /// Makes sets of k instances each.
    fn add_sets(
        &mut self,
        number: DatabaseNumber,
        instances: &BTreeSet<InstanceNumber>,
        at: Millis,
    ) -> Result<Vec<SetId>, Refused> {
        instances.iter().try_for_each(|instance| self.check_addition(number, *instance))?;
        let (mut left, mut sets) = (instances.clone(), Vec::new());
        while !left.is_empty() {
            let copies = self.least_loaded_hosts(number, left.iter().map(|host| &self.instances[host]).collect())?;
            left.retain(|host| !copies.contains(host));
            sets.push(self.add_set(number, &copies, at)?);
        }
        Ok(sets)
    }

    /// The k of `hosts` in distinct failure domains that have the fewest copies of a database.
    fn least_loaded_hosts(
        &self,
        database: DatabaseNumber,
        mut hosts: Vec<&Instance>,
    ) -> Result<Vec<InstanceNumber>, DistributionError> {
        let copies = || self.databases[&database].sets.iter().flat_map(|set| self.copies(set));
        hosts.sort_by_cached_key(|host| copies().filter(|copy| copy.instance == host.number).count());
        let (k, mut chosen) = (self.k() as usize, Vec::<&Instance>::new());
        for host in &hosts {
            if chosen.len() < k && chosen.iter().all(|other| other.is_apart_from(host)) {
                chosen.push(host);
            }
        }
        if chosen.len() < k {
            let names: Vec<String> = hosts.iter().map(|host| host.full_name()).collect();
            return Err(DistributionError::NoPlace(format!(
                "a replica set needs {k} running data instances on different hosts and in different data space groups; \
                 available: {}",
                if names.is_empty() { "none".to_owned() } else { format!("only {}", names.join(", ")) }
            )));
        }
        chosen.sort_by_key(|host| (host.group, host.number));
        Ok(chosen.iter().map(|host| host.number).collect())
    }

    fn add_set(
        &mut self,
        number: DatabaseNumber,
        copies: &[InstanceNumber],
        at: Millis,
    ) -> Result<SetId, DistributionError> {
        let Database { sets, distribution, .. } = &self.databases[&number];
        let used = sets.iter().map(|set| set.id).chain(distribution.set_replacements.iter().map(|ended| ended.set));
        let id = used.map(id_of).max().unwrap_or(0) + 1;
        if id >> ID_BITS != 0 || sets.len() >= SETS_MAX as usize {
            return Err(DistributionError::NoPlace(format!("a database has at most {SETS_MAX} replica sets")));
        }
        let set = self.bootstrap_set(number, id, copies, at)?;
        self.database_mut(number).sets.push(set);
        Ok(id)
    }

    /// An empty set with its elements, led by the instance that leads the fewest of the database.
    pub(super) fn bootstrap_set(
        &mut self,
        number: DatabaseNumber,
        id: SetId,
        copies: &[InstanceNumber],
        at: Millis,
    ) -> Result<ReplicaSet, DistributionError> {
        let member_specs = self
            .initial_members(copies, id_of(id) as usize)
            .map_err(|missing| DistributionError::NoPlace(missing.why))?;
        self.check_apart(&member_specs)?;
        let leaders = || self.databases[&number].sets.iter().map(|set| self.elements[&set.preferred_leader].instance);
        let led = |place: &usize| leaders().filter(|leader| *leader == copies[*place]).count();
        let preferred = (0..copies.len()).min_by_key(led).unwrap_or(0);
        // Drop the records of elements that were evicted and destroyed on these instances.
        self.elements.retain(|_, old| !(old.is_cleared_from(number) && copies.contains(&old.instance)));
        let members: Vec<_> =
            member_specs.into_iter().map(|member_spec| self.new_element(number, id, member_spec, true, at)).collect();
        Ok(ReplicaSet { id, preferred_leader: members[preferred], members, moving: None })
    }
}

fn colocation_error(instance: &Instance) -> DistributionError {
    DistributionError::NoPlace(format!(
        "{} shares a host or a data space group with another element of the replica set",
        instance.full_name()
    ))
}
