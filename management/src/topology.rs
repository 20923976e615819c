//! Instances come and go while the grid works: what operators want of that, and the changes that bring it about.
//!
//! Wishes are written into a draft and then applied. From there on they are levels: an instance is *expected*, or *leaving*. [`planner`] says what is to
//! be done next, [`moves`] how an element gets elsewhere. An instance that has nothing left is *released*, at which it drains and ends, and once it is
//! down it has *departed*. Neither is taken back, and its number is never given again.

pub mod blueprint;
pub(crate) mod editing;
pub mod moves;
pub mod planner;
pub(crate) mod shape;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::apply::{check_k, check_name};
use crate::command::{Refused, Reply};
use crate::era::ERAS_LEVEL;
use crate::lifecycle::{Status, Target};
use crate::model::{Element, ElementNumber, Instance, InstanceNumber, InstanceSpec, Millis, Model};
use crate::upgrade::require;

/// Instances that are to come and to go, and another k.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wishes {
    /// By `host.instance`, with what is assumed of them until they say it themselves.
    pub expected: BTreeMap<String, InstanceSpec>,
    /// Their elements and seats go to others.
    pub leaving: BTreeSet<InstanceNumber>,
    /// Copies of every row.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub k: Option<u32>,
    /// All that is to be declared of hosts, if that changes. Only in the draft.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hosts: Option<blueprint::Hosts>,
}

/// The part of the model that is about this.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Topology {
    /// Not applied yet.
    pub draft: Wishes,
    /// Being carried out.
    pub wanted: Wishes,
    /// Leaving instances that are to end.
    pub released: BTreeSet<InstanceNumber>,
    /// Those that were instances, with their names.
    pub departed: BTreeMap<InstanceNumber, String>,
    /// How many managers there were before some began to leave; 0 when none did.
    pub managers: usize,
    /// Elements and leaders are being spread evenly.
    pub balancing: bool,
    /// Elements that were told to lead since that was last done: as preferred leaders they do not follow the load.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub pinned: BTreeSet<ElementNumber>,
    /// Nothing is begun, and no copy is sent.
    pub paused: bool,
    /// The most bytes a second of a copy that moves an element; 0: any.
    pub bandwidth: u64,
    /// What operators have said of hosts.
    pub hosts: blueprint::Hosts,
    /// The last ones before the current one, the oldest first.
    pub versions: VecDeque<blueprint::Version>,
}

impl Topology {
    pub(crate) fn is_untouched(&self) -> bool {
        *self == Self::default()
    }

    /// Whether an instance must not run any more.
    #[must_use]
    pub fn is_over(&self, instance: InstanceNumber) -> bool {
        self.released.contains(&instance) || self.departed.contains_key(&instance)
    }
}

/// A change of the topology: the first five are an operator's, the others the active manager's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// This is the draft now.
    Draft(Wishes),
    /// These wishes are carried out, beside those under way; the draft is empty.
    Apply(Wishes),
    /// Holds all moves, or lets them go on and spreads the work.
    Pause(bool),
    /// Bytes a second.
    Limit(u64),
    /// Takes back all that can still be.
    Cancel,
    /// A move begins.
    Move(moves::Step),
    /// It is given up.
    Abandon(moves::MoveId),
    /// What the leader of a set says has become of its move.
    Moved(moves::Outcome),
    /// Nobody waits any more for a leaving instance to remove the files of destroyed databases.
    WriteOff(InstanceNumber),
    /// A leaving instance that holds nothing is released, and has departed if it is down.
    Release(InstanceNumber),
    /// The work is spread evenly.
    Balanced,
    /// All sets have the wanted k.
    Reshaped,
}

impl Model {
    pub(crate) fn change_topology(&mut self, change: &Change, at: Millis) -> Result<Reply, Refused> {
        require("Adding, removing and balancing instances", ERAS_LEVEL, self.level)?;
        let text = match change {
            Change::Draft(wishes) => {
                self.check_wishes(wishes)?;
                self.topology.draft = wishes.clone();
                Some(format!("the draft of the model is: {}", self.describe(wishes)))
            }
            Change::Apply(wishes) => Some(self.apply_wishes(wishes, at)?),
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
                // A grid has one k: sets that have the new one go back.
                let k = self.topology.wanted.k.map(|_| self.k());
                let topology = &mut self.topology;
                topology.wanted = Wishes { k, leaving: topology.released.clone(), ..Wishes::default() };
                (topology.balancing, topology.managers) = (false, 0);
                Some("moves and pending additions and removals of instances are cancelled".to_owned())
            }
            Change::Move(step) => self.begin_move(step, at),
            Change::Reshaped => self.settle_k(),
            Change::Abandon(id) => self.abandon_moves(|known| known == *id).then(|| format!("move {id} is abandoned")),
            Change::Moved(outcome) => self.end_move(*outcome),
            Change::WriteOff(instance) => self.write_off(*instance, at),
            Change::Release(instance) => self.release(*instance, at),
            Change::Balanced => std::mem::take(&mut self.topology.balancing).then(|| {
                self.topology.pinned.clear();
                "the grid is balanced".to_owned()
            }),
        };
        let Some(text) = text else { return Ok(self.already()) };
        self.version += 1;
        Ok(self.changed(at, text))
    }

    fn check_wishes(&self, wishes: &Wishes) -> Result<(), Refused> {
        wishes.k.map_or(Ok(()), check_k)?;
        wishes.hosts.as_ref().map_or(Ok(()), blueprint::check_hosts)?;
        for spec in wishes.expected.values() {
            check_name("Host", &spec.host)?;
            check_name("Instance", &spec.name)?;
        }
        let unknown = wishes.leaving.iter().find(|number| !self.instances.contains_key(number));
        unknown.map_or(Ok(()), |number| Err(Refused::NoInstanceNumber(*number)))
    }

    /// Wishes in a line.
    pub(crate) fn describe(&self, wishes: &Wishes) -> String {
        let leaving = wishes.leaving.iter().map(|number| format!("delete {}", self.instances[number].full_name()));
        let (was, is) = (&self.topology.hosts, wishes.hosts.as_ref().unwrap_or(&self.topology.hosts));
        let changed: BTreeSet<_> = was.keys().chain(is.keys()).filter(|host| was.get(*host) != is.get(*host)).collect();
        let hosts = changed
            .into_iter()
            .map(|host| format!("{} host {host}", if is.contains_key(host) { "describe" } else { "delete" }));
        let parts: Vec<String> = hosts
            .chain(leaving)
            .chain(wishes.expected.keys().map(|name| format!("create {name}")))
            .chain(wishes.k.map(|k| format!("set k to {k}")))
            .collect();
        if parts.is_empty() { "no change".to_owned() } else { parts.join(", ") }
    }

    fn apply_wishes(&mut self, wishes: &Wishes, at: Millis) -> Result<String, Refused> {
        self.check_wishes(wishes)?;
        let text = format!("the model is applied: {}", self.describe(wishes));
        if *wishes != Wishes::default() {
            self.supersede(self.blueprint(&Wishes::default()), at);
        }
        wishes.hosts.iter().for_each(|hosts| self.topology.hosts.clone_from(hosts));
        let seats = self.seats();
        if self.topology.managers == 0 && wishes.leaving.iter().any(|number| seats.contains_key(number)) {
            self.topology.managers = seats.len();
        }
        self.topology.wanted.leaving.extend(&wishes.leaving);
        self.topology.wanted.k = wishes.k.or(self.topology.wanted.k);
        let mut expected = wishes.expected.clone();
        expected.retain(|name, _| {
            !self.staying().any(|instance| instance.full_name() == *name && instance.incarnation > 0)
        });
        self.topology.wanted.expected.extend(expected);
        (self.topology.draft, self.topology.balancing) = (Wishes::default(), true);
        Ok(text)
    }

    /// The instances that are not leaving.
    pub(crate) fn staying(&self) -> impl Iterator<Item = &Instance> {
        self.instances.values().filter(|instance| !self.is_leaving(instance.number))
    }

    pub(crate) fn is_leaving(&self, instance: InstanceNumber) -> bool {
        self.topology.wanted.leaving.contains(&instance)
    }

    /// Lets a newcomer have name and address of an instance that is leaving and down, and of no other.
    pub(crate) fn make_room(&mut self, spec: &InstanceSpec) -> Result<(), Refused> {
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
    pub(crate) fn welcome(&mut self, number: InstanceNumber) {
        let instance = &self.instances[&number];
        self.topology.wanted.expected.remove(&instance.full_name());
        self.topology.balancing |= self.level >= ERAS_LEVEL && instance.spec.data && !self.databases.is_empty();
    }

    /// What an instance has not removed yet of destroyed databases.
    fn remains(&self, instance: InstanceNumber) -> impl Iterator<Item = &Element> {
        let left = self
            .elements
            .values()
            .filter(move |element| element.instance == instance && element.status != Status::Destroyed);
        left.filter(|element| self.databases[&element.database].target == Target::Destroyed)
    }

    fn write_off(&mut self, instance: InstanceNumber, at: Millis) -> Option<String> {
        let name = self.instances.get(&instance)?.full_name();
        for number in self.remains(instance).map(|element| element.number).collect::<Vec<_>>() {
            self.elements.get_mut(&number)?.status = Status::Destroyed;
        }
        self.forget_destroyed(at);
        Some(format!("destroyed databases no longer wait for {name}"))
    }

    /// Whether nothing counts on an instance. One that runs removes its files first.
    fn is_empty(&self, instance: &Instance) -> bool {
        let mut hosted = self.elements.values().filter(|element| element.instance == instance.number);
        let is_done_with = |element: &Element| {
            let is_settled = matches!(element.status, Status::Evicted | Status::Destroyed);
            element.is_out() && self.set_of(element).is_none() && (is_settled || !instance.up)
        };
        !self.manages(instance) && hosted.all(is_done_with)
    }

    fn release(&mut self, number: InstanceNumber, at: Millis) -> Option<String> {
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
        topology.departed.insert(number, name.clone());
        self.instances.remove(&number);
        self.elements.retain(|_, element| element.instance != number);
        self.forget_destroyed(at);
        Some(format!("instance {name} is deleted"))
    }
}

#[cfg(test)]
mod tests;
