//! Plans the next change of the topology.
//!
//! [`next`] depends only on the model, so a failure merely changes its result. `simulation` calls it repeatedly on a
//! copy to predict all steps. Only one replica set in the grid changes at a time, which limits the load.
//!
//! Balancing terminates: each move makes a database more even, or keeps it as even and makes the grid more even.

pub mod rebuild;
mod reshaping;
pub mod simulation;

use std::collections::BTreeMap;

use crate::commands::Command;
use crate::commands::topology::Change;
use crate::model::lifecycle::Target;
use crate::model::managers::{MANAGERS_MAX, Stage};
use crate::model::moves::{MemberSpec, Move, Step};
use crate::model::{Database, Element, ElementNumber, Instance, InstanceNumber, Millis, Model, ReplicaSet};

/// The next step of the active manager.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "one exists at a time, and it is matched by its command")]
pub enum NextStep {
    /// Propose this command.
    Do(Command),
    /// Wait, for this reason.
    Wait(String),
    /// The topology matches the desired one.
    Done,
}

/// The next step.
#[must_use]
pub fn next(model: &Model, now: Millis) -> NextStep {
    let (planner, topology) = (Planner { model, now }, &model.topology);
    let is_requested = topology.balancing || topology.wanted != Default::default() || planner.replace().is_some();
    if !is_requested && model.moves().next().is_none() {
        return NextStep::Done;
    }
    if let Some(step) = planner.abandon() {
        return step;
    }
    if topology.paused {
        return NextStep::Wait("moves are paused; to resume: quorate-admin gridBalance -start".to_owned());
    }
    // Wait for expected instances, so that nothing is moved twice.
    if let Some(name) = topology.wanted.expected.keys().next() {
        return NextStep::Wait(format!("instance {name} is expected: start it, with an empty data directory"));
    }
    let instances = planner.replace_leaving_managers().or_else(|| planner.release());
    let elements = planner
        .moving(true)
        .or_else(|| {
            first_possible(
                [Planner::reshape, Planner::evacuate, Planner::replace, Planner::move_witness_off_data_instance]
                    .iter()
                    .filter_map(|step| step(&planner)),
            )
        })
        .or_else(|| planner.moving(false))
        .or_else(|| planner.balance());
    first_possible(elements.into_iter().chain(instances)).unwrap_or(NextStep::Done)
}

/// Whether all applied changes are complete, and the load is as balanced as down or failed instances allow.
#[must_use]
pub fn is_applied(model: &Model) -> bool {
    let planner = Planner { model, now: 0 };
    let is_away = |member: &Element| !model.instances[&member.instance].up || member.status.is_failed();
    let mut left = planner.loaded_databases().flat_map(|database| planner.balancing_moves(database));
    match next(model, 0) {
        NextStep::Done => true,
        NextStep::Do(_) => false,
        NextStep::Wait(_) => {
            model.topology.wanted == Default::default()
                && model.moves().next().is_none()
                && left.all(|(set, _, to)| !to.up || model.members(set).any(is_away))
        }
    }
}

/// The first step that can be taken, or else the first reason to wait.
fn first_possible(steps: impl Iterator<Item = NextStep>) -> Option<NextStep> {
    let mut waiting = None;
    for step in steps {
        if matches!(step, NextStep::Do(_)) {
            return Some(step);
        }
        waiting.get_or_insert(step);
    }
    waiting
}

/// Copies by instance.
struct Load(BTreeMap<InstanceNumber, usize>);

impl Load {
    fn of<'a>(elements: impl Iterator<Item = &'a Element>) -> Self {
        let mut counts = BTreeMap::new();
        elements
            .filter(|element| !element.is_removed() && !element.witness)
            .for_each(|element| *counts.entry(element.instance).or_default() += 1);
        Self(counts)
    }

    fn on(&self, instance: InstanceNumber) -> usize {
        self.0.get(&instance).copied().unwrap_or(0)
    }

    /// How many more copies `from` has than `to`.
    fn difference(&self, from: InstanceNumber, to: InstanceNumber) -> usize {
        self.on(from).saturating_sub(self.on(to))
    }
}

struct Planner<'a> {
    model: &'a Model,
    now: Millis,
}

impl Planner<'_> {
    fn change(&self, change: Change) -> NextStep {
        NextStep::Do(Command::Topology { change, at_ms: self.now })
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
    fn blocker(&self, set: &ReplicaSet) -> Option<NextStep> {
        let element = &self.model.elements[&set.preferred_leader];
        let Database { name, target, .. } = &self.model.databases[&element.database];
        Some(NextStep::Wait(match target {
            Target::Destroyed => format!("database {name} is still being destroyed"),
            Target::Unloaded => format!("database {name} is not loaded"),
            _ if self.loaded(set) * 2 <= set.members.len() => {
                format!("{} has no majority", self.model.set_name(element))
            }
            _ if !self.model.copies(set).any(Element::is_sound) => {
                format!("{} has no sound copy running", self.model.set_name(element))
            }
            _ => return None,
        }))
    }

    /// Abandons a move that cannot complete, or that adds no copy while a remaining copy has failed.
    fn abandon(&self) -> Option<NextStep> {
        let model = self.model;
        let lost =
            |to: &Element| !model.instances[&to.instance].up || model.is_leaving(to.instance) || to.has_lost_files();
        // No operator watches a rebuild, and it would block all others.
        let is_failed_rebuild = |moving: &Move| {
            moving.from.iter().any(|from| model.may_rebuild(&model.elements[from]))
                && moving.to.iter().any(|to| model.elements[&to.element].status.is_failed())
        };
        let stuck = |set, moving: &Move| {
            moving.to.iter().any(|to| lost(&model.elements[&to.element]))
                || is_failed_rebuild(moving)
                || (moving.to.iter().all(|to| model.elements[&to.element].witness)
                    && !self.others_are_loaded(set, &moving.from))
        };
        let (_, moving) = model.moves().find(|(set, moving)| !moving.abandoned && stuck(*set, moving))?;
        Some(self.change(Change::Abandon(moving.id)))
    }

    fn others_are_loaded(&self, set: &ReplicaSet, leaving: &[ElementNumber]) -> bool {
        self.model.members(set).all(|member| leaving.contains(&member.number) || member.is_sound())
    }

    fn name(&self, set: &ReplicaSet) -> String {
        self.model.set_name(&self.model.elements[&set.preferred_leader])
    }

    /// A move in progress that can continue or, without `going_on`, one that is blocked. A blocked move does not delay
    /// the repair of other sets.
    fn moving(&self, going_on: bool) -> Option<NextStep> {
        let (set, moving) = self.model.moves().find(|(set, _)| self.blocker(set).is_none() == going_on)?;
        let to: Vec<_> = moving.to.iter().map(|to| self.model.instances[&to.instance].full_name()).collect();
        let what = match (moving.abandoned, &to[..]) {
            (true, _) => "is abandoning its move".to_owned(),
            (false, []) => "is dropping elements".to_owned(),
            (false, [to]) => format!("is moving an element to {to}"),
            (false, _) => format!("is adding elements on {}", to.join(" and ")),
        };
        self.blocker(set).or_else(|| Some(NextStep::Wait(format!("{} {what}", self.name(set)))))
    }

    fn begin(&self, set: &ReplicaSet, from: Vec<ElementNumber>, to: Vec<MemberSpec>) -> NextStep {
        let (model, name) = (self.model, self.name(set));
        if let Some(busy) = to.iter().find(|to| model.hosts_set_of(to.instance, &model.elements[&set.preferred_leader]))
        {
            return NextStep::Wait(format!(
                "{} is still removing files of {name}",
                model.instances[&busy.instance].full_name()
            ));
        }
        // Leaving members may hold entries that an absent copy lacks, and a new witness begins at the end of the log.
        if to.iter().all(|to| to.witness) && !self.others_are_loaded(set, &from) {
            return NextStep::Wait(format!("not all elements of {name} are loaded"));
        }
        self.change(Change::Move(Step { members: set.members.clone(), from, to }))
    }

    fn move_element(&self, set: &ReplicaSet, element: &Element, target: &Instance) -> NextStep {
        self.begin(set, vec![element.number], vec![MemberSpec { instance: target.number, ..element.member_spec() }])
    }

    /// The best instance for another member in addition to `others`, or the reason to wait.
    fn target(&self, set: &ReplicaSet, others: &[MemberSpec], witness: bool) -> Result<&Instance, String> {
        let model = self.model;
        let database = model.elements[&set.preferred_leader].database;
        let (own, all) = (Load::of(model.elements_of(database)), Load::of(model.elements.values()));
        let free = model
            .staying()
            .filter(|target| target.up && model.members(set).all(|member| member.instance != target.number));
        let targets = free.filter(|target| model.can_place(MemberSpec { instance: target.number, witness }, others));
        targets.min_by_key(|target| (target.spec.data, own.on(target.number), all.on(target.number))).ok_or_else(|| {
            let what = match witness {
                true => "instance for its witness, on a different host than its remaining copies",
                false => "data instance, on a different host and in a different data space group than its other copies",
            };
            format!("{} needs one more running {what}", self.name(set))
        })
    }

    /// Moves an element off a leaving instance, unavailable elements first.
    fn evacuate(&self) -> Option<NextStep> {
        let model = self.model;
        let all = model.databases.values().flat_map(|database| self.members(database));
        let mut leaving: Vec<_> = all.filter(|(_, element)| model.is_leaving(element.instance)).collect();
        leaving.sort_by_key(|(_, element)| element.is_sound());
        first_possible(
            leaving.into_iter().map(|(set, element)| self.blocker(set).unwrap_or_else(|| self.place(set, element))),
        )
    }

    /// Moves an element to the instance that an operator has named for its database.
    fn replace(&self) -> Option<NextStep> {
        let going_on = self.loaded_databases().filter(|database| !database.distribution.paused);
        first_possible(going_on.flat_map(|database| self.model.replacements(database)).map(|(set, element, target)| {
            self.blocker(set).unwrap_or_else(|| match (target.up, self.model.can_move_to(set, element, target)) {
                (true, true) => self.move_element(set, element, target),
                (false, _) => NextStep::Wait(format!("instance {} is down", target.full_name())),
                (_, false) => NextStep::Wait(format!(
                    "{} already has an element in the same host or data space group as {}",
                    self.name(set),
                    target.full_name()
                )),
            })
        }))
    }

    fn place(&self, set: &ReplicaSet, element: &Element) -> NextStep {
        let others = self.model.member_specs(set, &[element.number]);
        match self.target(set, &others, element.witness) {
            Ok(target) => self.move_element(set, element, target),
            Err(why) if element.witness => NextStep::Wait(why),
            Err(why) => self.move_blocking_witness(set, &others, why),
        }
    }

    fn loaded_databases(&self) -> impl Iterator<Item = &Database> {
        self.model.databases.values().filter(|database| database.target >= Target::Loaded)
    }

    fn balance(&self) -> Option<NextStep> {
        self.model.topology.balancing.then(|| {
            first_possible(self.loaded_databases().filter_map(|database| self.spread_elements(database)))
                .or_else(|| self.loaded_databases().find_map(|database| self.spread_leaders(database)))
                .unwrap_or_else(|| self.change(Change::Balanced))
        })
    }

    /// The moves of copies that would balance a database better, the best first.
    fn balancing_moves<'s>(
        &'s self,
        database: &'s Database,
    ) -> impl Iterator<Item = (&'s ReplicaSet, &'s Element, &'s Instance)> {
        let model = self.model;
        let (own, all) = (Load::of(model.elements_of(database.number)), Load::of(model.elements.values()));
        let gain = |from, to| (own.difference(from, to), all.difference(from, to));
        let mut pairs: Vec<_> = own.0.keys().flat_map(|from| model.staying().map(move |to| (*from, to))).collect();
        pairs.retain(|(from, to)| gain(*from, to.number) >= (1, 2));
        pairs.sort_by_key(|(from, to)| std::cmp::Reverse(gain(*from, to.number)));
        pairs.into_iter().flat_map(move |(from, to)| {
            let fitting = self.members(database).filter(move |(set, element)| {
                element.instance == from && !element.witness && model.can_move_to(set, element, to)
            });
            fitting.map(move |(set, element)| (set, element, to))
        })
    }

    fn spread_elements(&self, database: &Database) -> Option<NextStep> {
        first_possible(self.balancing_moves(database).map(|(set, element, to)| {
            match (to.up, self.loaded(set) == set.members.len()) {
                (true, true) => self.move_element(set, element, to),
                (false, _) => NextStep::Wait(format!("instance {} is down", to.full_name())),
                (_, false) => {
                    NextStep::Wait(format!("not all elements of {} are loaded", self.model.set_name(element)))
                }
            }
        }))
    }

    fn spread_leaders(&self, database: &Database) -> Option<NextStep> {
        let leader = |set: &ReplicaSet| &self.model.elements[&set.preferred_leader];
        let led = Load::of(database.sets.iter().map(leader));
        let (_, better) = self
            .members(database)
            .find(|(set, element)| !element.witness && led.difference(leader(set).instance, element.instance) >= 2)?;
        Some(NextStep::Do(Command::PreferLeader { element: better.number, at_ms: self.now }))
    }

    /// Moves the memberships of leaving managers to other instances. A manager that is down is removed before its
    /// replacement is added, and one that is up afterwards, so the majority never has a smaller margin than before.
    fn replace_leaving_managers(&self) -> Option<NextStep> {
        let (model, memberships, at_ms) = (self.model, self.model.memberships(), self.now);
        if model.topology.managers == 0 {
            return None;
        }
        let stuck =
            model.management().find(|manager| !manager.up && memberships[&manager.number].stage == Stage::Joining);
        let leaving = stuck.or_else(|| {
            model.management().filter(|manager| model.is_leaving(manager.number)).min_by_key(|manager| manager.up)
        });
        if stuck.is_none() && memberships.values().any(|membership| membership.stage != Stage::Voting) {
            return Some(NextStep::Wait("the management instances are changing".to_owned()));
        }
        let (staying, free): (Vec<&Instance>, Vec<_>) = model.staying().partition(|instance| model.manages(instance));
        let alone =
            |replacement: &Instance| !staying.iter().any(|manager| manager.spec.shares_machine(&replacement.spec));
        let replacement = free
            .into_iter()
            .filter(|replacement| replacement.up)
            .max_by_key(|replacement| (alone(replacement), replacement.spec.management));
        let lacking = staying.len() < model.topology.managers && memberships.len() < MANAGERS_MAX;
        let command = match replacement.filter(|_| lacking && leaving.is_none_or(|manager| manager.up)) {
            Some(replacement) => Command::AddManager { instance: replacement.number, at_ms },
            None => Command::RemoveManager { instance: leaving?.number, at_ms },
        };
        Some(
            model
                .clone()
                .apply(&command)
                .map_or_else(|refused| NextStep::Wait(refused.to_string()), |_| NextStep::Do(command)),
        )
    }

    fn release(&self) -> Option<NextStep> {
        let model = self.model;
        first_possible(model.topology.wanted.leaving.iter().map(|number| {
            let instance = &model.instances[number];
            if !instance.up && model.leftover_elements(*number).next().is_some() {
                self.change(Change::WriteOff(*number))
            } else if !model.is_empty(instance) {
                NextStep::Wait(format!("instance {} still has elements", instance.full_name()))
            } else if instance.up && model.topology.released.contains(number) {
                NextStep::Wait(format!("instance {} is draining", instance.full_name()))
            } else {
                self.change(Change::Release(*number))
            }
        }))
    }
}
