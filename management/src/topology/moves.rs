//! How an element gets to another instance: a new one is made there, the set's leader gives it the old one's vote, and the old one is destroyed.
//!
//! The set's own log decides. The model only asks for a move, or for giving it up, and keeps both elements until the leader has said which of them
//! votes ([`Outcome`]). A move whose new element has a vote is finished whatever is wished: the old one may be dead, and could never get its vote back.
//!
//! A leader acts only on orders that management has confirmed since it leads. Older ones could undo what the leader before it has reported.

use serde::{Deserialize, Serialize};

use crate::model::{Element, ElementNumber, Instance, InstanceNumber, Millis, Model, ReplicaSet};
use crate::orders::{ElementOrder, MemberPlace};

/// The move that is under way in a replica set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The member that goes.
    pub from: ElementNumber,
    /// The element that takes its place; not in the map until then.
    pub to: MemberPlace,
    /// It is to be given up.
    pub abandoned: bool,
}

/// What a leader is told about the members of its set, from feature level 2 on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Steering {
    /// The move under way.
    pub moving: Option<Move>,
    /// It is to wait.
    pub paused: bool,
    /// The most bytes a second of its copy; 0: any.
    pub bandwidth: u64,
    /// Instances whose transactions have ended for ever.
    pub departed: Vec<InstanceNumber>,
}

/// What became of a move, by a committed membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The new element.
    pub element: ElementNumber,
    /// It votes and the old one is no member; else the other way round.
    pub arrived: bool,
}

impl ElementOrder {
    /// The move under way in its set.
    #[must_use]
    pub fn moving(&self) -> Option<Move> {
        self.steering.as_ref()?.moving
    }

    /// The voters that a leader is to bring about, and what it reports when it has.
    pub fn aim(&self, votes: impl Fn(ElementNumber) -> bool) -> (Vec<MemberPlace>, Option<Outcome>) {
        let mut members = self.members.clone();
        let Some(Steering { moving: Some(Move { from, to, abandoned }), paused, .. }) = self.steering else {
            return (members, None);
        };
        let arrived = votes(to.element) || !(abandoned || paused);
        if arrived {
            members.retain(|member| member.element != from);
            members.push(to);
        }
        (members, (arrived || abandoned).then_some(Outcome { element: to.element, arrived }))
    }
}

impl Model {
    /// The moves under way, with their sets.
    pub fn moves(&self) -> impl Iterator<Item = (&ReplicaSet, Move)> {
        self.databases.values().flat_map(|database| &database.sets).filter_map(|set| Some((set, set.moving?)))
    }

    /// Whether an element is being moved away.
    pub(crate) fn is_moving(&self, element: &Element) -> bool {
        self.set_of(element).and_then(|set| set.moving).is_some_and(|moving| moving.from == element.number)
    }

    /// Whether the copies of a set would be far enough apart with `element` on `target`.
    pub(super) fn fits(&self, set: &ReplicaSet, element: &Element, target: &Instance) -> bool {
        let mut others = set.members.iter().filter(|member| **member != element.number);
        target.spec.data
            && target.number != element.instance
            && others.all(|other| self.instances[&self.elements[other].instance].is_apart_from(target))
    }

    /// Whether an instance has anything of an element's set: there is one log for a set on an instance.
    pub(super) fn has_any_of(&self, instance: InstanceNumber, element: &Element) -> bool {
        self.elements_of(element.database).any(|other| other.set == element.set && other.instance == instance)
    }

    fn sets_mut(&mut self) -> impl Iterator<Item = &mut ReplicaSet> {
        self.databases.values_mut().flat_map(|database| &mut database.sets)
    }

    /// Does nothing if what the planner saw has changed since.
    pub(super) fn begin_move(&mut self, from: ElementNumber, instance: InstanceNumber, at: Millis) -> Option<String> {
        let (old, target) = (self.elements.get(&from)?, self.staying().find(|known| known.number == instance)?);
        let set = self.set_of(old).filter(|set| set.moving.is_none())?;
        let wanted = self.topology.balancing || self.is_leaving(old.instance);
        if !wanted || !self.fits(set, old, target) || self.has_any_of(instance, old) {
            return None;
        }
        let name = target.full_name();
        let element = self.new_element(old.database, old.set, instance, false, at);
        self.sets_mut().find(|set| set.members.contains(&from))?.moving =
            Some(Move { from, to: MemberPlace { element, instance }, abandoned: false });
        Some(format!("element {from} moves to {name}, as element {element}"))
    }

    /// Gives up the moves to the elements that are chosen; whether there were any.
    pub(super) fn abandon_moves(&mut self, chosen: impl Fn(ElementNumber) -> bool) -> bool {
        let mut any = false;
        for moving in self.sets_mut().filter_map(|set| set.moving.as_mut()).filter(|moving| chosen(moving.to.element)) {
            any |= !std::mem::replace(&mut moving.abandoned, true);
        }
        any
    }

    pub(super) fn end_move(&mut self, Outcome { element, arrived }: Outcome) -> Option<String> {
        let set = self.sets_mut().find(|set| set.moving.is_some_and(|moving| moving.to.element == element))?;
        let from = set.moving.take()?.from;
        let (goes, stays) = if arrived { (from, element) } else { (element, from) };
        set.substitute(goes, stays);
        self.elements.get_mut(&goes)?.replaced_by = Some(stays);
        Some(format!("element {stays} has the vote; element {goes} is to be destroyed"))
    }
}
