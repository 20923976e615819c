//! Queries on placement: the members of replica sets, their moves, and the instances that may host them.

use crate::model::database::{Database, Element, ReplicaSet};
use crate::model::ids::{DatabaseNumber, ElementNumber, InstanceNumber};
use crate::model::instance::{Instance, InstanceSpec};
use crate::model::moves::{MemberSpec, Move, Step};
use crate::model::state::Model;

impl Model {
    /// The instances that are not leaving.
    pub(crate) fn staying(&self) -> impl Iterator<Item = &Instance> {
        self.instances.values().filter(|instance| !self.is_leaving(instance.number))
    }

    pub(crate) fn is_leaving(&self, instance: InstanceNumber) -> bool {
        self.topology.wanted.leaving.contains(&instance)
    }

    /// Whether an element's instance is down, and nothing forbids rebuilding it elsewhere once its time has passed.
    pub(crate) fn may_rebuild(&self, element: &Element) -> bool {
        let (topology, instance) = (&self.topology, &self.instances[&element.instance]);
        let distribution = &self.databases[&element.database].distribution;
        let is_replacing = distribution.goal.as_ref().is_some_and(|goal| !goal.replace.is_empty());
        let was_stopped = topology.stopped.get(&instance.number).is_some_and(|start| *start >= instance.incarnation);
        // An operator's change in progress may have its own plan for the instance.
        let is_held = topology.paused || topology.wanted != Default::default() || distribution.paused || is_replacing;
        !instance.up && self.options.rebuild_after > 0 && !was_stopped && !is_held
    }

    /// Whether an instance has taken the name of one that has not departed yet. Until then it may lack copies or a vote
    /// in management, although all its elements are up to date.
    #[must_use]
    pub fn is_being_rebuilt(&self, instance: InstanceNumber) -> bool {
        let Some(own) = self.instances.get(&instance) else { return false };
        let mut leaving = self.topology.wanted.leaving.iter().filter_map(|number| self.instances.get(number));
        leaving.any(|old| old.full_name() == format!("{}~{}", own.full_name(), old.number))
    }

    /// The data space group for an instance that leaves the choice to the grid.
    pub(crate) fn group_for(&self, spec: &InstanceSpec, k: u32) -> u32 {
        let data = || self.instances.values().filter(|instance| instance.spec.data);
        if !spec.single_host
            && let Some(neighbour) = data().find(|instance| instance.spec.host == spec.host)
        {
            return neighbour.group;
        }
        (1..=k).min_by_key(|group| data().filter(|instance| instance.group == *group).count()).expect("k is at least 1")
    }

    /// The moves in progress, with their sets.
    pub fn moves(&self) -> impl Iterator<Item = (&ReplicaSet, &Move)> {
        self.databases.values().flat_map(|database| &database.sets).filter_map(|set| Some((set, set.moving.as_ref()?)))
    }

    /// Whether an element is being moved away.
    pub(crate) fn is_moving(&self, element: &Element) -> bool {
        self.set_of(element)
            .and_then(|set| set.moving.as_ref())
            .is_some_and(|moving| moving.from.contains(&element.number))
    }

    /// The members of a set, except those in `leaving`.
    pub(crate) fn member_specs(&self, set: &ReplicaSet, leaving: &[ElementNumber]) -> Vec<MemberSpec> {
        self.members(set).filter(|member| !leaving.contains(&member.number)).map(Element::member_spec).collect()
    }

    /// Whether a member may be placed together with `others`. Data space groups apply only to copies: with two groups,
    /// a witness has none of its own.
    pub(crate) fn can_place(&self, member_spec: MemberSpec, others: &[MemberSpec]) -> bool {
        let target = &self.instances[&member_spec.instance];
        let apart = |other: &MemberSpec| match (&self.instances[&other.instance], member_spec.witness || other.witness)
        {
            (other, true) => other.number != target.number && !other.spec.shares_machine(&target.spec),
            (other, false) => other.is_apart_from(target),
        };
        (member_spec.witness || target.spec.data) && others.iter().all(apart)
    }

    /// Whether the members of a set would be in distinct failure domains with `element` on `target`.
    pub(crate) fn can_move_to(&self, set: &ReplicaSet, element: &Element, target: &Instance) -> bool {
        target.number != element.instance
            && self.can_place(
                MemberSpec { instance: target.number, ..element.member_spec() },
                &self.member_specs(set, &[element.number]),
            )
    }

    /// Whether an instance has any element of this element's set. An instance has only one log per set.
    pub(crate) fn hosts_set_of(&self, instance: InstanceNumber, element: &Element) -> bool {
        self.elements_of(element.database).any(|other| other.set == element.set && other.instance == instance)
    }

    /// Whether a step replaces one member with another of the same kind.
    pub(crate) fn keeps_shape(&self, step: &Step) -> bool {
        matches!((&step.from[..], &step.to[..]), ([from], [to]) if self.elements[from].witness == to.witness)
    }

    /// Describes a step for operators.
    pub(crate) fn describe_step(&self, step: &Step) -> String {
        let (set, name) = (self.set_name(&self.elements[&step.members[0]]), |member_spec: MemberSpec| {
            self.instances[&member_spec.instance].full_name()
        });
        let from: Vec<MemberSpec> = step.from.iter().map(|old| self.elements[old].member_spec()).collect();
        if self.keeps_shape(step) {
            let kind = if from[0].witness { "the witness of " } else { "" };
            return format!("move {kind}{set} from {} to {}", name(from[0]), name(step.to[0]));
        }
        let part = |verb, member_spec: &MemberSpec| {
            format!("{verb} {} on {}", if member_spec.witness { "witness" } else { "copy" }, name(*member_spec))
        };
        let parts: Vec<_> = step
            .to
            .iter()
            .map(|member_spec| part("add a", member_spec))
            .chain(from.iter().map(|member_spec| part("drop the", member_spec)))
            .collect();
        format!("change {set}: {}", parts.join(", "))
    }

    /// Whether a majority of a set is loaded.
    pub(crate) fn is_available(&self, set: &ReplicaSet) -> bool {
        self.members(set).filter(|member| member.status.is_loaded()).count() * 2 > set.members.len()
    }

    /// The elements that a database's goal moves, each with its destination.
    pub fn replacements<'m>(
        &'m self,
        database: &'m Database,
    ) -> impl Iterator<Item = (&'m ReplicaSet, &'m Element, &'m Instance)> {
        let replace = database.distribution.goal.iter().flat_map(|goal| &goal.replace);
        // An instance that is being deleted receives no new elements.
        let replace = replace.filter_map(|(old, new)| Some((*old, self.staying().find(|host| host.number == *new)?)));
        replace.flat_map(move |(old, new)| {
            let members = database.sets.iter().flat_map(|set| self.members(set).map(move |member| (set, member)));
            members.filter(move |(_, member)| member.instance == old).map(move |(set, member)| (set, member, new))
        })
    }

    /// Whether an instance has a copy of any set of a database.
    pub(crate) fn is_in_map(&self, database: DatabaseNumber, instance: InstanceNumber) -> bool {
        self.databases[&database].sets.iter().any(|set| self.copies(set).any(|copy| copy.instance == instance))
    }

    /// Whether the running instances cannot form a majority of a set.
    pub(crate) fn has_lost_majority(&self, set: &ReplicaSet) -> bool {
        let left = self.members(set).filter(|member| self.instances[&member.instance].up && member.can_vote());
        left.count() * 2 <= set.members.len()
    }
}
