//! How the members of a set change: new elements are made, the set's leader changes the voters in one step, and those that lost their vote are destroyed.
//!
//! The set's own log decides. The model only asks for a move, or for giving it up, and keeps all elements until the leader has said which of them
//! vote ([`Outcome`]). Once the voters have begun to change, a move is finished whatever is wished: who goes may be dead, and could never get its vote back.
//!
//! A leader acts only on orders that management has confirmed since it leads. Older ones could undo what the leader before it has reported.

use serde::{Deserialize, Serialize};

use crate::model::{Element, ElementNumber, Instance, InstanceNumber, Millis, Model, ReplicaSet};
use crate::orders::{ElementOrder, MemberPlace};

/// Tells a move from all others of its grid: the sequence of the model at its beginning.
pub type MoveId = u64;

/// The move that is under way in a replica set. As many come as go, unless k changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// Which.
    pub id: MoveId,
    /// The members that go.
    pub from: Vec<ElementNumber>,
    /// The elements that come; not in the map until they vote.
    pub to: Vec<MemberPlace>,
    /// It is to be given up.
    pub abandoned: bool,
}

/// Where a member is, or is to be made, and of which kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Post {
    /// Its instance.
    pub instance: InstanceNumber,
    /// It keeps no rows.
    pub witness: bool,
}

impl Element {
    pub(crate) fn post(&self) -> Post {
        Post { instance: self.instance, witness: self.witness }
    }
}

/// A move that is to begin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The members of the set, as the planner saw them.
    pub members: Vec<ElementNumber>,
    /// Those of them that go.
    pub from: Vec<ElementNumber>,
    /// What comes.
    pub to: Vec<Post>,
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
    /// The elements of the set that keep no rows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub witnesses: Vec<ElementNumber>,
    /// The preferred leader is to lead wherever the load comes from.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_pinned: bool,
}

/// What became of a move, by a committed membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The move.
    pub id: MoveId,
    /// Those that were to come vote, and those that were to go are no members; else the other way round.
    pub arrived: bool,
}

impl ElementOrder {
    /// The move under way in its set.
    #[must_use]
    pub fn moving(&self) -> Option<&Move> {
        self.steering.as_ref()?.moving.as_ref()
    }

    /// The elements of its set that keep no rows.
    #[must_use]
    pub fn witnesses(&self) -> &[ElementNumber] {
        self.steering.as_ref().map_or(&[], |steering| &steering.witnesses)
    }

    /// Whether the lead of its set may go where the load comes from. Not at feature level 1, whose programs would hand it back.
    #[must_use]
    pub fn may_follow_load(&self) -> bool {
        self.steering.as_ref().is_some_and(|steering| !steering.is_pinned)
    }

    /// Whether an element of its set could serve the rows in its place.
    #[must_use]
    pub fn is_another_copy(&self, element: ElementNumber) -> bool {
        element != self.element && !self.witnesses().contains(&element)
    }

    /// The voters that a leader is to bring about, and what it reports when it has. During a joint change, `votes` speaks of where that leads.
    pub fn aim(&self, votes: impl Fn(ElementNumber) -> bool) -> (Vec<MemberPlace>, Option<Outcome>) {
        let mut members = self.members.clone();
        let Some(Steering { moving: Some(Move { id, ref from, ref to, abandoned }), paused, .. }) = self.steering
        else {
            return (members, None);
        };
        let begun = to.first().map_or_else(|| !from.iter().any(|old| votes(*old)), |new| votes(new.element));
        let arrived = begun || !(abandoned || paused);
        if arrived {
            members.retain(|member| !from.contains(&member.element));
            members.extend(to);
        }
        (members, (arrived || abandoned).then_some(Outcome { id, arrived }))
    }
}

impl Model {
    /// The moves under way, with their sets.
    pub fn moves(&self) -> impl Iterator<Item = (&ReplicaSet, &Move)> {
        self.databases.values().flat_map(|database| &database.sets).filter_map(|set| Some((set, set.moving.as_ref()?)))
    }

    /// Whether an element is being moved away.
    pub(crate) fn is_moving(&self, element: &Element) -> bool {
        self.set_of(element)
            .and_then(|set| set.moving.as_ref())
            .is_some_and(|moving| moving.from.contains(&element.number))
    }

    /// The members of a set but those that go.
    pub(super) fn posts(&self, set: &ReplicaSet, going: &[ElementNumber]) -> Vec<Post> {
        self.members(set).filter(|member| !going.contains(&member.number)).map(Element::post).collect()
    }

    /// Whether a member may be there beside the others. Data space groups are for copies: with two of them, a witness has none of its own.
    pub(crate) fn suits(&self, post: Post, others: &[Post]) -> bool {
        let target = &self.instances[&post.instance];
        let apart = |other: &Post| match (&self.instances[&other.instance], post.witness || other.witness) {
            (other, true) => other.number != target.number && !other.spec.shares_machine(&target.spec),
            (other, false) => other.is_apart_from(target),
        };
        (post.witness || target.spec.data) && others.iter().all(apart)
    }

    /// Whether the members of a set would be far enough apart with `element` on `target`.
    pub(crate) fn fits(&self, set: &ReplicaSet, element: &Element, target: &Instance) -> bool {
        target.number != element.instance
            && self.suits(Post { instance: target.number, ..element.post() }, &self.posts(set, &[element.number]))
    }

    /// Whether an instance has anything of an element's set: there is one log for a set on an instance.
    pub(super) fn has_any_of(&self, instance: InstanceNumber, element: &Element) -> bool {
        self.elements_of(element.database).any(|other| other.set == element.set && other.instance == instance)
    }

    fn sets_mut(&mut self) -> impl Iterator<Item = &mut ReplicaSet> {
        self.databases.values_mut().flat_map(|database| &mut database.sets)
    }

    /// Whether a step puts one member in the place of another of its kind.
    fn keeps_shape(&self, step: &Step) -> bool {
        matches!((&step.from[..], &step.to[..]), ([from], [to]) if self.elements[from].witness == to.witness)
    }

    /// A step for people.
    pub(super) fn describe_step(&self, step: &Step) -> String {
        let (set, name) =
            (self.set_name(&self.elements[&step.members[0]]), |post: Post| self.instances[&post.instance].full_name());
        let from: Vec<Post> = step.from.iter().map(|old| self.elements[old].post()).collect();
        if self.keeps_shape(step) {
            let kind = if from[0].witness { "the witness of " } else { "" };
            return format!("move {kind}{set} from {} to {}", name(from[0]), name(step.to[0]));
        }
        let part =
            |verb, post: &Post| format!("{verb} {} on {}", if post.witness { "witness" } else { "copy" }, name(*post));
        let parts: Vec<_> = step
            .to
            .iter()
            .map(|post| part("add a", post))
            .chain(from.iter().map(|post| part("drop the", post)))
            .collect();
        format!("change {set}: {}", parts.join(", "))
    }

    /// Does nothing if what the planner saw has changed since.
    pub(super) fn begin_move(&mut self, step: &Step, at: Millis) -> Option<String> {
        let any = self.elements.get(step.members.first()?)?;
        let set = self.set_of(any).filter(|set| set.moving.is_none() && set.members == step.members)?;
        let mut posts = self.posts(set, &step.from);
        for post in &step.to {
            self.staying().find(|known| known.number == post.instance)?;
            if !self.suits(*post, &posts) || self.has_any_of(post.instance, any) {
                return None;
            }
            posts.push(*post);
        }
        let wanted = match self.keeps_shape(step) {
            true => {
                let source = &self.elements[&step.from[0]];
                let makes_way = source.witness && self.next_shape(set).is_some();
                let is_replaced = self.replacements(&self.databases[&source.database]).any(|(_, old, _)| old == source);
                self.topology.balancing || self.is_leaving(source.instance) || makes_way || is_replaced
            }
            false => self.next_shape(set) == Some(posts.iter().filter(|post| !post.witness).count()),
        };
        if !wanted {
            return None;
        }
        let (text, database, set) = (self.describe_step(step), any.database, any.set);
        let to = step
            .to
            .iter()
            .map(|post| MemberPlace {
                element: self.new_element(database, set, *post, false, at),
                instance: post.instance,
            })
            .collect();
        let moving = Move { id: self.sequence, from: step.from.clone(), to, abandoned: false };
        self.sets_mut().find(|set| set.members == step.members)?.moving = Some(moving);
        Some(format!("move {} started: {text}", self.sequence))
    }

    /// Gives up the moves that are chosen; whether there were any.
    pub(super) fn abandon_moves(&mut self, chosen: impl Fn(MoveId) -> bool) -> bool {
        let mut any = false;
        for moving in self.sets_mut().filter_map(|set| set.moving.as_mut()).filter(|moving| chosen(moving.id)) {
            any |= !std::mem::replace(&mut moving.abandoned, true);
        }
        any
    }

    pub(super) fn end_move(&mut self, Outcome { id, arrived }: Outcome) -> Option<String> {
        let mut sets = self.databases.values_mut().flat_map(|database| &mut database.sets);
        let set = sets.find(|set| set.moving.as_ref().is_some_and(|moving| moving.id == id))?;
        let Move { from, to, .. } = set.moving.take()?;
        let to: Vec<ElementNumber> = to.iter().map(|place| place.element).collect();
        if arrived {
            from.iter().zip(&to).for_each(|(old, new)| set.substitute(*old, *new));
            set.members.retain(|member| !from.contains(member));
            set.members.extend(to.iter().skip(from.len()));
            let copies = set.members.iter().filter(|member| !self.elements[member].witness);
            set.preferred_leader = *copies.min_by_key(|copy| **copy != set.preferred_leader)?;
            // What is left of the founders must not found the set again among themselves.
            for member in &set.members {
                self.elements.get_mut(member)?.founder = false;
            }
        }
        let (go, stay) = if arrived { (from, to) } else { (to, from) };
        for element in &go {
            self.elements.get_mut(element)?.replaced_by = Some(*stay.first().unwrap_or(&set.preferred_leader));
        }
        Some(format!("move {id} finished: elements {:?} are voters, {go:?} are to be destroyed", set.members))
    }
}
