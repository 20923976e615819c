//! Applies changes of the topology.
//!
//! Operators edit a draft and then apply it. An instance is then *expected* or *leaving*. A leaving instance without
//! elements is *released*: it drains and stops. Once it is down, it has *departed*. Both steps are final, and its
//! number is never reused.

use quorate_levels::Feature;

use crate::commands::command::Reply;
use crate::commands::refusal::Refused;
use crate::commands::topology::Change;
use crate::commands::validation::{check_hosts, check_k, check_name, require_level};
use crate::model::declared_topology::{DeclaredTopology, Version};
use crate::model::lifecycle::Status;
use crate::model::topology::DesiredTopology;
use crate::model::{Instance, InstanceNumber, InstanceSpec, Millis, Model};

/// Versions that are kept beside the current one.
const VERSIONS_KEPT: usize = 10;

impl Model {
    pub(crate) fn change_topology(&mut self, change: &Change, at: Millis) -> Result<Reply, Refused> {
        require_level("Adding, removing and balancing instances", Feature::TopologyChanges.level(), self.level)?;
        let text = match change {
            Change::Draft(desired) => {
                self.check_topology(desired)?;
                self.topology.draft = desired.clone();
                Some(format!("the draft of the model is: {}", self.describe_topology_change(desired)))
            }
            Change::Apply(desired) => Some(self.apply_topology(desired, at)?),
            Change::Pause(paused) => {
                self.topology.paused = *paused;
                self.topology.balancing |= !paused;
                Some(if *paused { "moves are paused" } else { "rebalancing is requested" }.to_owned())
            }
            Change::Limit(bandwidth) => {
                self.topology.bandwidth = *bandwidth;
                Some(format!("the bandwidth of moves is set to {} MiB/s", bandwidth >> 20))
            }
            Change::Cancel => {
                self.abandon_moves(|_| true);
                // A grid has a single k, so sets that already have the new one revert.
                let k = self.topology.wanted.k.map(|_| self.k());
                let topology = &mut self.topology;
                topology.wanted =
                    DesiredTopology { k, leaving: topology.released.clone(), ..DesiredTopology::default() };
                (topology.balancing, topology.managers) = (false, 0);
                Some("moves and pending additions and removals of instances are cancelled".to_owned())
            }
            Change::Move(step) => self.begin_move(step, false, at),
            Change::Rebuild(step) => self.begin_move(step, true, at),
            Change::Stopping { instance, incarnation } => self.record_stop(*instance, *incarnation),
            Change::Reshaped => self.finish_k_change(),
            Change::Abandon(id) => self.abandon_moves(|known| known == *id).then(|| format!("move {id} is abandoned")),
            Change::Moved(outcome) => self.end_move(*outcome),
            Change::WriteOff(instance) => self.write_off(*instance, at),
            Change::Release(instance) => self.release(*instance, at),
            Change::Balanced => std::mem::take(&mut self.topology.balancing).then(|| {
                self.topology.pinned.clear();
                "the grid is balanced".to_owned()
            }),
        };
        let Some(text) = text else { return Ok(self.unchanged()) };
        self.version += 1;
        Ok(self.changed(at, text))
    }

    fn check_topology(&self, desired: &DesiredTopology) -> Result<(), Refused> {
        desired.k.map_or(Ok(()), check_k)?;
        desired.hosts.as_ref().map_or(Ok(()), check_hosts)?;
        for spec in desired.expected.values() {
            check_name("Host", &spec.host)?;
            check_name("Instance", &spec.name)?;
        }
        let unknown = desired.leaving.iter().find(|number| !self.instances.contains_key(number));
        unknown.map_or(Ok(()), |number| Err(Refused::NoInstanceNumber(*number)))
    }

    fn apply_topology(&mut self, desired: &DesiredTopology, at: Millis) -> Result<String, Refused> {
        self.check_topology(desired)?;
        let text = format!("the model is applied: {}", self.describe_topology_change(desired));
        if *desired != DesiredTopology::default() {
            self.archive_version(self.declared_topology(&DesiredTopology::default()), at);
        }
        desired.hosts.iter().for_each(|hosts| self.topology.hosts.clone_from(hosts));
        let memberships = self.memberships();
        if self.topology.managers == 0 && desired.leaving.iter().any(|number| memberships.contains_key(number)) {
            self.topology.managers = memberships.len();
        }
        self.topology.wanted.leaving.extend(&desired.leaving);
        self.topology.wanted.k = desired.k.or(self.topology.wanted.k);
        let mut expected = desired.expected.clone();
        expected.retain(|name, _| {
            !self.staying().any(|instance| instance.full_name() == *name && instance.incarnation > 0)
        });
        self.topology.wanted.expected.extend(expected);
        (self.topology.draft, self.topology.balancing) = (DesiredTopology::default(), true);
        Ok(text)
    }

    /// Lets a new instance take the name and address of another, but only if that one is leaving and down.
    pub(crate) fn release_name_and_address(&mut self, spec: &InstanceSpec) -> Result<(), Refused> {
        for old in self.instances.values_mut().filter(|old| old.spec.identity != spec.identity) {
            let named = (&old.spec.host, &old.spec.name) == (&spec.host, &spec.name);
            let gives_way = !old.up && self.topology.wanted.leaving.contains(&old.number);
            if !gives_way && (named || old.spec.peer_address == spec.peer_address) {
                return Err(Refused::ForeignInstance(old.full_name()));
            }
            if named {
                old.spec.name = format!("{}~{}", spec.name, old.number);
            }
        }
        Ok(())
    }

    /// An instance is up for the first time.
    pub(crate) fn record_first_start(&mut self, number: InstanceNumber) {
        let instance = &self.instances[&number];
        self.topology.wanted.expected.remove(&instance.full_name());
        self.topology.balancing |=
            self.level >= Feature::TopologyChanges.level() && instance.spec.data && !self.databases.is_empty();
    }

    fn record_stop(&mut self, instance: InstanceNumber, incarnation: u64) -> Option<String> {
        let name = self.instances.get(&instance).filter(|known| known.incarnation <= incarnation)?.full_name();
        let is_new = self.topology.stopped.insert(instance, incarnation) != Some(incarnation);
        is_new.then(|| format!("instance {name} is being stopped, and its elements will wait for it"))
    }

    fn write_off(&mut self, instance: InstanceNumber, at: Millis) -> Option<String> {
        let name = self.instances.get(&instance)?.full_name();
        for number in self.leftover_elements(instance).map(|element| element.number).collect::<Vec<_>>() {
            self.elements.get_mut(&number)?.status = Status::Destroyed;
        }
        self.purge_destroyed(at);
        Some(format!("destroyed databases no longer wait for {name}"))
    }

    pub(crate) fn release(&mut self, number: InstanceNumber, at: Millis) -> Option<String> {
        let instance =
            self.instances.get(&number).filter(|instance| self.is_leaving(number) && self.is_empty(instance))?;
        let (name, topology) = (instance.full_name(), &mut self.topology);
        if instance.up {
            return topology
                .released
                .insert(number)
                .then(|| format!("instance {name} has no elements left and is to stop"));
        }
        for set in [&mut topology.released, &mut topology.wanted.leaving, &mut topology.draft.leaving] {
            set.remove(&number);
        }
        if topology.wanted.leaving.is_empty() {
            topology.managers = 0;
        }
        topology.stopped.remove(&number);
        topology.departed.insert(number, name.clone());
        self.instances.remove(&number);
        self.elements.retain(|_, element| element.instance != number);
        self.purge_destroyed(at);
        Some(format!("instance {name} is deleted"))
    }

    /// Adopts the desired k once all sets have it, and reassigns the data space groups that the grid chose itself.
    pub(super) fn finish_k_change(&mut self) -> Option<String> {
        let mut sets = self.databases.values().flat_map(|database| &database.sets);
        if sets.any(|set| set.moving.is_some() || self.next_shape(set).is_some()) {
            return None;
        }
        let k = self.topology.wanted.k.take()?;
        self.grid.as_mut()?.k = k;
        let (free, told) = std::mem::take(&mut self.instances)
            .into_iter()
            .partition(|(_, instance)| instance.spec.data && instance.spec.data_space_group.is_none());
        self.instances = told;
        for (number, instance) in free {
            let group = self.group_for(&instance.spec, k);
            self.instances.insert(number, Instance { group, ..instance });
        }
        for copy in self.elements.values_mut().filter(|element| !element.witness) {
            copy.group = self.instances[&copy.instance].group;
        }
        Some(format!("all replica sets have k = {k}"))
    }

    /// Archives `declared` as the version that was current until now.
    pub(crate) fn archive_version(&mut self, declared: DeclaredTopology, at: Millis) {
        let version = Version { number: self.current_version(), until_ms: at, topology: declared };
        self.topology.versions.push_back(version);
        if self.topology.versions.len() > VERSIONS_KEPT {
            self.topology.versions.pop_front();
        }
    }
}

#[cfg(test)]
mod tests;
