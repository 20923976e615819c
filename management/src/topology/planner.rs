//! What is to be done next about the topology, and all that will be: pure functions of the model.
//!
//! No plan is stored. [`next`] looks at what is, so a new active manager goes on by itself and a failure merely changes the answer; [`foresee`] asks it
//! again and again on a copy. One element moves at a time in the whole grid, which leaves the machines to the clients.
//!
//! Balancing ends: each move makes a database more even, or leaves it as even and makes the whole grid more so.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::Change;
use super::moves::Outcome;
use crate::command::{Command, Refused};
use crate::lifecycle::{Status, Target};
use crate::managers::{MANAGERS_MAX, Stage};
use crate::model::{
    Database, Element, ElementNumber, Instance, InstanceNumber, InstanceSpec, Millis, Model, ReplicaSet,
};

/// What the active manager does about the topology.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// It proposes this.
    Do(Command),
    /// Nothing, for this reason.
    Wait(String),
    /// All is as wanted.
    Done,
}

/// The next step.
#[must_use]
pub fn next(model: &Model, now: Millis) -> Next {
    let (planner, topology) = (Planner { model, now }, &model.topology);
    if !topology.balancing && topology.wanted == Default::default() && model.moves().next().is_none() {
        return Next::Done;
    }
    if let Some(step) = planner.abandon() {
        return step;
    }
    if topology.paused {
        return Next::Wait("moves are paused until: quorate-admin gridBalance -start".to_owned());
    }
    // So that nothing is moved twice.
    if let Some(name) = topology.wanted.expected.keys().next() {
        return Next::Wait(format!("instance {name} is expected: start it, with an empty data directory"));
    }
    let instances = planner.reseat().or_else(|| planner.release());
    let elements = planner
        .moving(true)
        .or_else(|| planner.evacuate())
        .or_else(|| planner.moving(false))
        .or_else(|| planner.balance());
    first_possible(elements.into_iter().chain(instances)).unwrap_or(Next::Done)
}

/// The first step that can be taken, or else the first reason to wait.
fn first_possible(steps: impl Iterator<Item = Next>) -> Option<Next> {
    let mut waiting = None;
    for step in steps {
        if matches!(step, Next::Do(_)) {
            return Some(step);
        }
        waiting.get_or_insert(step);
    }
    waiting
}

/// Elements by instance.
struct Load(BTreeMap<InstanceNumber, usize>);

impl Load {
    fn of<'a>(elements: impl Iterator<Item = &'a Element>) -> Self {
        let mut counts = BTreeMap::new();
        elements
            .filter(|element| element.replaced_by.is_none())
            .for_each(|element| *counts.entry(element.instance).or_default() += 1);
        Self(counts)
    }

    fn on(&self, instance: InstanceNumber) -> usize {
        self.0.get(&instance).copied().unwrap_or(0)
    }

    /// How many more one has than the other.
    fn slope(&self, from: InstanceNumber, to: InstanceNumber) -> usize {
        self.on(from).saturating_sub(self.on(to))
    }
}

struct Planner<'a> {
    model: &'a Model,
    now: Millis,
}

impl Planner<'_> {
    fn change(&self, change: Change) -> Next {
        Next::Do(Command::Topology { change, at_ms: self.now })
    }

    fn members<'s>(&'s self, database: &'s Database) -> impl Iterator<Item = (&'s ReplicaSet, &'s Element)> {
        database
            .sets
            .iter()
            .flat_map(move |set| set.members.iter().map(move |member| (set, &self.model.elements[member])))
    }

    fn loaded(&self, set: &ReplicaSet) -> usize {
        set.members.iter().filter(|member| self.model.elements[member].status.is_loaded()).count()
    }

    /// Why a set cannot change its members.
    fn hindrance(&self, set: &ReplicaSet) -> Option<Next> {
        let element = &self.model.elements[&set.preferred_leader];
        let Database { name, target, .. } = &self.model.databases[&element.database];
        Some(Next::Wait(match target {
            Target::Destroyed => format!("database {name} is still being destroyed"),
            Target::Unloaded => format!("database {name} is not loaded"),
            _ if self.loaded(set) * 2 <= set.members.len() => {
                format!("{} has no majority", self.model.set_name(element))
            }
            _ => return None,
        }))
    }

    /// Gives up a move that cannot arrive.
    fn abandon(&self) -> Option<Next> {
        let model = self.model;
        let mut targets = model
            .moves()
            .filter(|(_, moving)| !moving.abandoned)
            .map(|(_, moving)| &model.elements[&moving.to.element]);
        let lost = targets
            .find(|to| !model.instances[&to.instance].up || model.is_leaving(to.instance) || to.has_lost_files())?;
        Some(self.change(Change::Abandon(lost.number)))
    }

    /// A move under way that can go on, or one that cannot; that is in the way of no other set's repair.
    fn moving(&self, going_on: bool) -> Option<Next> {
        let (set, moving) = self.model.moves().find(|(set, _)| self.hindrance(set).is_none() == going_on)?;
        let (name, to) = (
            self.model.set_name(&self.model.elements[&moving.from]),
            self.model.instances[&moving.to.instance].full_name(),
        );
        let verb = if moving.abandoned { "is giving up its move" } else { "is moving a copy" };
        self.hindrance(set).or_else(|| Some(Next::Wait(format!("{name} {verb} to {to}"))))
    }

    fn begin(&self, element: &Element, target: &Instance) -> Next {
        if self.model.has_any_of(target.number, element) {
            return Next::Wait(format!(
                "{} still removes files of {}",
                target.full_name(),
                self.model.set_name(element)
            ));
        }
        self.change(Change::Move(element.number, target.number))
    }

    /// Moves an element off a leaving instance: first those that are missed.
    fn evacuate(&self) -> Option<Next> {
        let model = self.model;
        let all = model.databases.values().flat_map(|database| self.members(database));
        let mut leaving: Vec<_> = all.filter(|(_, element)| model.is_leaving(element.instance)).collect();
        leaving.sort_by_key(|(_, element)| element.status.is_loaded());
        first_possible(
            leaving.into_iter().map(|(set, element)| self.hindrance(set).unwrap_or_else(|| self.place(set, element))),
        )
    }

    fn place(&self, set: &ReplicaSet, element: &Element) -> Next {
        let model = self.model;
        let (own, all) = (Load::of(model.elements_of(element.database)), Load::of(model.elements.values()));
        let targets = model.staying().filter(|target| target.up && model.fits(set, element, target));
        match targets.min_by_key(|target| (own.on(target.number), all.on(target.number))) {
            Some(target) => self.begin(element, target),
            None => Next::Wait(format!(
                "{} needs one more running data instance, in another host and data space group than its other copies",
                model.set_name(element)
            )),
        }
    }

    fn balance(&self) -> Option<Next> {
        let databases = || self.model.databases.values().filter(|database| database.target >= Target::Loaded);
        self.model.topology.balancing.then(|| {
            first_possible(databases().filter_map(|database| self.spread_elements(database)))
                .or_else(|| databases().find_map(|database| self.spread_leaders(database)))
                .unwrap_or_else(|| self.change(Change::Balanced))
        })
    }

    fn spread_elements(&self, database: &Database) -> Option<Next> {
        let model = self.model;
        let (own, all) = (Load::of(model.elements_of(database.number)), Load::of(model.elements.values()));
        let gain = |from, to| (own.slope(from, to), all.slope(from, to));
        let mut pairs: Vec<_> = own.0.keys().flat_map(|from| model.staying().map(move |to| (*from, to))).collect();
        pairs.retain(|(from, to)| gain(*from, to.number) >= (1, 2));
        pairs.sort_by_key(|(from, to)| std::cmp::Reverse(gain(*from, to.number)));
        let moves = pairs.into_iter().flat_map(|(from, to)| {
            let fitting = self
                .members(database)
                .filter(move |(set, element)| element.instance == from && model.fits(set, element, to));
            fitting.map(move |(set, element)| match (to.up, self.loaded(set) == set.members.len()) {
                (true, true) => self.begin(element, to),
                (false, _) => Next::Wait(format!("instance {} is down", to.full_name())),
                (_, false) => Next::Wait(format!("not all elements of {} are loaded", model.set_name(element))),
            })
        });
        first_possible(moves)
    }

    fn spread_leaders(&self, database: &Database) -> Option<Next> {
        let leader = |set: &ReplicaSet| &self.model.elements[&set.preferred_leader];
        let led = Load::of(database.sets.iter().map(leader));
        let (_, better) =
            self.members(database).find(|(set, element)| led.slope(leader(set).instance, element.instance) >= 2)?;
        Some(Next::Do(Command::PreferLeader { element: better.number, at_ms: self.now }))
    }

    /// Gives the seats of leaving managers to others. One that is down goes first, one that is up last: so the majority is never thinner than before.
    fn reseat(&self) -> Option<Next> {
        let (model, seats, at_ms) = (self.model, self.model.seats(), self.now);
        if model.topology.managers == 0 {
            return None;
        }
        let stuck = model.management().find(|manager| !manager.up && seats[&manager.number].stage == Stage::Joining);
        let leaving = stuck.or_else(|| {
            model.management().filter(|manager| model.is_leaving(manager.number)).min_by_key(|manager| manager.up)
        });
        if stuck.is_none() && seats.values().any(|seat| seat.stage != Stage::Voting) {
            return Some(Next::Wait("the management instances are changing".to_owned()));
        }
        let (staying, free): (Vec<&Instance>, Vec<_>) = model.staying().partition(|instance| model.manages(instance));
        let alone = |heir: &Instance| !staying.iter().any(|manager| manager.spec.shares_machine(&heir.spec));
        let heir = free.into_iter().filter(|heir| heir.up).max_by_key(|heir| (alone(heir), heir.spec.management));
        let lacking = staying.len() < model.topology.managers && seats.len() < MANAGERS_MAX;
        let command = match heir.filter(|_| lacking && leaving.is_none_or(|manager| manager.up)) {
            Some(heir) => Command::AddManager { instance: heir.number, at_ms },
            None => Command::RemoveManager { instance: leaving?.number, at_ms },
        };
        Some(
            model.clone().apply(&command).map_or_else(|refused| Next::Wait(refused.to_string()), |_| Next::Do(command)),
        )
    }

    fn release(&self) -> Option<Next> {
        let model = self.model;
        first_possible(model.topology.wanted.leaving.iter().map(|number| {
            let instance = &model.instances[number];
            if !instance.up && model.remains(*number).next().is_some() {
                self.change(Change::WriteOff(*number))
            } else if !model.is_empty(instance) {
                Next::Wait(format!("instance {} still has elements", instance.full_name()))
            } else if instance.up && model.topology.released.contains(number) {
                Next::Wait(format!("instance {} is draining", instance.full_name()))
            } else {
                self.change(Change::Release(*number))
            }
        }))
    }
}

/// What will be done if the expected instances come and nothing fails.
#[derive(Debug, Default)]
pub struct Plan {
    /// For people, in order.
    pub steps: Vec<String>,
    /// The copies that will be sent: an element of today that has the same rows, and where to.
    pub copies: Vec<(ElementNumber, InstanceNumber)>,
    /// Why a leaving instance will not get rid of what it has.
    pub obstacle: Option<String>,
}

/// Carries out on a copy of the model all that is wanted.
///
/// # Errors
/// When an expected instance could not join.
pub fn foresee(today: &Model) -> Result<Plan, Refused> {
    let (mut model, mut plan) = (today.clone(), Plan::default());
    model.topology.paused = false;
    for (index, (name, spec)) in (0..).zip(&today.topology.wanted.expected) {
        plan.steps.push(format!("wait for instance {name}"));
        let joined = model.staying().find(|known| known.full_name() == *name).map(|known| known.number);
        let instance = joined.unwrap_or(model.next.instance);
        if joined.is_none() {
            let spec = InstanceSpec {
                identity: Uuid::from_u128(u128::MAX - index),
                peer_address: name.clone(),
                ..spec.clone()
            };
            model.apply(&Command::RegisterInstance { spec, at_ms: 0 })?;
        }
        model.instance_up(instance, 1, None, 0)?;
    }
    loop {
        assume_success(&mut model)?;
        let command = match next(&model, 0) {
            Next::Do(command) => command,
            Next::Wait(why) if !model.topology.wanted.leaving.is_empty() => {
                return Ok(Plan { obstacle: Some(why), ..plan });
            }
            Next::Wait(_) | Next::Done => return Ok(plan),
        };
        let name = |instance| model.instances[instance].full_name();
        plan.steps.extend(match &command {
            Command::Topology { change: Change::Move(element, to), .. } => {
                let element = &model.elements[element];
                let same = today.elements_of(element.database).filter(|same| same.set == element.set);
                plan.copies.extend(same.min_by_key(|same| !same.status.is_loaded()).map(|same| (same.number, *to)));
                Some(format!("move {} from {} to {}", model.set_name(element), name(&element.instance), name(to)))
            }
            Command::Topology { change: Change::Release(instance), .. } if !model.instances[instance].up => {
                Some(format!("delete instance {}", name(instance)))
            }
            Command::AddManager { instance, .. } => Some(format!("make {} a management instance", name(instance))),
            Command::RemoveManager { instance, .. } => {
                Some(format!("take {} out of the management instances", name(instance)))
            }
            _ => None,
        });
        model.apply(&command)?;
    }
}

/// Ends what is under way as instances would.
fn assume_success(model: &mut Model) -> Result<(), Refused> {
    for moving in model.moves().map(|(_, moving)| moving).collect::<Vec<_>>() {
        model.end_move(Outcome { element: moving.to.element, arrived: !moving.abandoned });
    }
    model.elements.retain(|_, element| element.replaced_by.is_none());
    for element in model.elements.values_mut().filter(|element| model.instances[&element.instance].up) {
        if model.databases[&element.database].target == Target::Destroyed {
            element.status = Status::Destroyed;
        } else if !element.founder && !element.status.is_failed() {
            (element.status, element.created) = (Status::Loaded, true);
        }
    }
    model.forget_destroyed(0);
    model.seats_taken(&model.seats(), 0);
    model
        .topology
        .released
        .clone()
        .into_iter()
        .try_for_each(|instance| model.instance_down(instance, u64::MAX, "", 0).map(drop))
}
