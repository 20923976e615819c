//! The desired state of one instance: its elements, and the routing information for its gateway.
//!
//! An instance compares the desired state with its actual state, takes one step, and reports. So messages may be lost,
//! repeated or delayed. An instance stores the newest [`DesiredState`], and can start and serve without management.

use std::collections::VecDeque;

use quorate_levels::{Feature, FeatureLevel};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::model::disconnect::DisconnectMode;
use crate::model::distribution::SetReplacement;
use crate::model::durability::Phase;
use crate::model::generation::{Generation, Position};
use crate::model::level::first_level;
use crate::model::lifecycle::{Status, Target};
use crate::model::moves::{MemberPlace, Move, Outcome};
use crate::model::options::Options;
use crate::model::{
    DatabaseNumber, DistributionMap, ElementNumber, ID_BITS, Instance, InstanceNumber, Model, ReplicaSet, SetId,
};

/// The complete state that management sends to one instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DesiredState {
    /// The grid that it comes from.
    pub grid: Uuid,
    /// The sequence of the model that it was derived from. See [`DesiredState::position`].
    pub sequence: u64,
    /// Version of the model's shape.
    pub version: u64,
    /// The feature level at which the grid works: what may be written and sent.
    #[serde(default = "first_level")]
    pub level: FeatureLevel,
    /// Every instance of the grid.
    pub instances: Vec<PeerInstance>,
    /// Every database, for gateways.
    pub databases: Vec<DatabaseDirectory>,
    /// The elements of the receiving instance.
    pub elements: Vec<DesiredElement>,
    /// From feature level 2 on, the model itself without its events, so that any instance can forward desired state and
    /// begin a new generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<Box<Model>>,
}

impl DesiredState {
    /// A desired state with a lower position than the current one is delayed or comes from a superseded generation, and
    /// must be ignored.
    #[must_use]
    pub fn position(&self) -> Position {
        Position {
            generation: self.model.as_ref().map_or_else(Generation::default, |model| model.generation),
            sequence: self.sequence,
        }
    }
}

/// An instance, as the others know it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerInstance {
    /// Number.
    pub number: InstanceNumber,
    /// `host.instance`.
    pub name: String,
    /// Where SQL clients reach it.
    pub sql_address: String,
    /// Where the others reach it.
    pub peer_address: String,
    /// Holds elements.
    pub data: bool,
    /// Is a member of the management group.
    pub management: bool,
    /// The newest incarnation that management knows. Older ones have ended.
    pub incarnation: u64,
    /// The random number of that start, if it is recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<u64>,
}

/// The routing information and options of a database, for gateways.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseDirectory {
    /// Number.
    pub number: DatabaseNumber,
    /// Name.
    pub name: String,
    /// Whether it should accept sessions.
    pub open: bool,
    /// Whether it should be in memory. If not, its remaining sessions are ended.
    pub loaded: bool,
    /// The number and mode of a disconnect request on which the receiving instance has not acted yet.
    #[serde(default)]
    pub disconnect: Option<(u64, DisconnectMode)>,
    /// Its replica sets, in the operators' order.
    pub sets: Vec<SetDirectory>,
    /// The slot map as management has recorded it. Transactions use the map stored in the database, whose version is at
    /// least this one's.
    pub map: DistributionMap,
    /// Its initial number of sets, if those differ from `sets`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_sets: Option<u32>,
    /// See [`first_slots`](crate::model::distribution::Distribution::first_slots).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_slots: Option<Vec<SetId>>,
    /// The sets that have ended permanently.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "successions")]
    pub set_replacements: Vec<SetReplacement>,
    /// The sets in `set_replacements` that lost no commit of a complete epoch: drained, or rolled back with all others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub intact_sets: Vec<SetId>,
    /// Some slots of ended sets are not available again yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recovering: bool,
    /// How many restores lie between it and a database that was created empty.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub lineage: u16,
    /// Sessions only read, because the database is not the primary.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_standby: bool,
    /// `None` if the durability has always been 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub durability: Option<DesiredDurability>,
    /// The default isolation level.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub isolation: Option<crate::model::Isolation>,
    /// The options of `CREATE DATABASE`.
    #[serde(default, skip_serializing_if = "Options::is_default")]
    pub options: Options,
    /// Sessions must treat it as nonexistent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_hidden: bool,
}

/// The durability of a database, as its gateways need it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DesiredDurability {
    /// How commits are acknowledged.
    pub phase: Phase,
    /// See [`Durability::since`](crate::model::durability::Durability::since).
    pub since: u64,
    /// A set has no majority, perhaps the one whose leader makes the epochs.
    pub has_lost_set: bool,
}

fn is_zero(number: &u16) -> bool {
    *number == 0
}

/// One replica set: the Raft group of its database's number and its id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetDirectory {
    /// Id.
    pub id: SetId,
    /// Number that operators see.
    pub number: u32,
    /// Its members, including those that are joining.
    pub members: Vec<MemberPlace>,
    /// Which of them should lead.
    pub preferred_leader: ElementNumber,
    /// The members that store no rows. An older management instance names none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub witnesses: Vec<ElementNumber>,
    /// The name of a member's instance whose free disk space is down to its reserve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "short_of_room")]
    pub low_on_disk: Option<String>,
    /// All such instances, if the set keeps accepting writes without them; otherwise empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tolerated_full_disks: Vec<InstanceNumber>,
}

/// The target of an element.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Goal {
    /// In memory, taking sessions.
    Open,
    /// In memory, no sessions.
    Loaded,
    /// Files on disk, not in memory.
    Unloaded,
    /// No files.
    Destroyed,
}

/// The desired state of one element.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DesiredElement {
    /// The element.
    pub element: ElementNumber,
    /// Its database.
    pub database: DatabaseNumber,
    /// Name of the database.
    pub database_name: String,
    /// Its replica set.
    pub set: SetId,
    /// The target.
    pub goal: Goal,
    /// A failed step is retried only when this rises, or after a start of the instance.
    pub attempt: u32,
    /// Its files were created once. If they are missing, they are lost, and it reports `load failed` instead of
    /// creating them.
    pub created: bool,
    /// The element bootstraps the group together with the other members when it is created. Otherwise it is created
    /// empty and the leader adds it.
    #[serde(rename = "founder")]
    pub is_initial_member: bool,
    /// The members that the group should have. The leader changes the membership towards them.
    pub members: Vec<MemberPlace>,
    /// The member that should lead. Any other leader transfers leadership once this member has caught up.
    pub preferred_leader: ElementNumber,
    /// The recorded status, from which an instance learns which of its reports arrived.
    pub recorded: Status,
    /// The feature level at which the log of its replica set should be applied.
    #[serde(default = "first_level")]
    pub level: FeatureLevel,
    /// The membership changes for the leader to make.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "steering")]
    pub membership_plan: Option<MembershipPlan>,
    /// The number and set of a local element of the previous generation, whose data this element starts with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seed: Option<(ElementNumber, SetId)>,
    /// The seed's data is rolled back to the epoch with this timestamp.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "back_to")]
    pub rollback_to: Option<u64>,
    /// The element may acknowledge commits that it has not synced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_relaxed: bool,
    /// The element must not run, but wait for a seed and report its log position and epochs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_halted: bool,
    /// The disk of some member of its set is down to its reserve.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "is_short_of_room")]
    pub is_low_on_disk: bool,
}

/// The desired elements of a data instance.
#[must_use]
pub fn reconcile(model: &Model, instance: InstanceNumber) -> Vec<DesiredElement> {
    let hosted = model.elements.values().filter(|element| element.instance == instance);
    hosted
        .filter(|element| element.status != Status::Destroyed)
        .map(|element| {
            let database = &model.databases[&element.database];
            let set = database.sets.iter().find(|set| set.id == element.set);
            let goal = match database.target {
                _ if element.replaced_by.is_some() || element.status.is_gone() => Goal::Destroyed,
                Target::Destroyed => Goal::Destroyed,
                _ if element.status.is_evicted() => Goal::Unloaded,
                Target::Unloaded => Goal::Unloaded,
                Target::Loaded => Goal::Loaded,
                Target::Open => Goal::Open,
            };
            DesiredElement {
                element: element.number,
                database: database.number,
                database_name: database.name.clone(),
                set: element.set,
                goal,
                attempt: element.attempt,
                created: element.created,
                // If an initial member was replaced, the group was bootstrapped long ago, with a different membership
                // than this one.
                is_initial_member: element.is_initial_member
                    && set.is_some_and(|set| set.members.iter().all(|member| model.elements[member].is_initial_member)),
                members: set.map_or_else(Vec::new, |set| places(model, &set.members)),
                preferred_leader: set.map_or(0, |set| set.preferred_leader),
                recorded: element.status,
                membership_plan: (model.level >= Feature::TopologyChanges.level()).then(|| MembershipPlan {
                    moving: set.and_then(|set| set.moving.clone()),
                    paused: model.topology.paused,
                    bandwidth: match &database.distribution {
                        own if own.goal.is_some() && own.bandwidth > 0 => own.bandwidth,
                        _ => model.topology.bandwidth,
                    },
                    witnesses: set
                        .iter()
                        .flat_map(|set| all_places(model, set))
                        .map(|place| place.element)
                        .filter(|element| model.elements[element].witness)
                        .collect(),
                    departed: model.topology.departed.keys().copied().collect(),
                    is_pinned: set.is_some_and(|set| model.topology.pinned.contains(&set.preferred_leader)),
                }),
                level: model.level,
                rollback_to: element.rollback_to,
                is_relaxed: !element.witness
                    && model.set_of(element).is_some_and(|set| model.is_relaxed(database, set)),
                is_halted: !element.witness && database.durability.phase == Phase::RollingBack,
                is_low_on_disk: set.is_some_and(|set| low_on_disk(model, set).is_some()),
                seed: element.seed.map(|seed| (seed, element.set - (1 << ID_BITS))),
            }
        })
        .collect()
}

/// The desired state of an instance; `None` before the grid exists.
#[must_use]
pub fn desired_state_for(model: &Model, instance: InstanceNumber) -> Option<DesiredState> {
    let grid = model.grid.as_ref()?;
    Some(DesiredState {
        grid: grid.uuid,
        sequence: model.sequence,
        version: model.version,
        level: model.level,
        instances: model.instances.values().map(|instance| peer(model, instance)).collect(),
        databases: directory(model, instance),
        elements: reconcile(model, instance),
        model: (model.level >= Feature::ManagementGenerations.level())
            .then(|| Box::new(Model { events: VecDeque::new(), ..model.clone() })),
    })
}

fn peer(model: &Model, instance: &Instance) -> PeerInstance {
    PeerInstance {
        number: instance.number,
        name: instance.full_name(),
        sql_address: instance.spec.sql_address.clone(),
        peer_address: instance.spec.peer_address.clone(),
        data: instance.spec.data,
        management: model.manages(instance),
        incarnation: instance.incarnation,
        start: instance.start,
    }
}

/// The databases, as the gateway of an instance needs them.
#[must_use]
pub fn directory(model: &Model, instance: InstanceNumber) -> Vec<DatabaseDirectory> {
    model
        .databases
        .values()
        .map(|database| DatabaseDirectory {
            number: database.number,
            name: database.name.clone(),
            open: database.target == Target::Open,
            loaded: matches!(database.target, Target::Open | Target::Loaded),
            disconnect: database
                .disconnect
                .as_ref()
                .filter(|request| request.is_pending(instance))
                .map(|request| (request.number, request.mode)),
            sets: database
                .sets
                .iter()
                .zip(1..)
                .map(|(set, number)| SetDirectory {
                    id: set.id,
                    number,
                    members: all_places(model, set),
                    preferred_leader: set.preferred_leader,
                    witnesses: set.members.iter().copied().filter(|member| model.elements[member].witness).collect(),
                    low_on_disk: low_on_disk(model, set).map(Instance::full_name),
                    tolerated_full_disks: tolerated_full_disks(model, set),
                })
                .collect(),
            map: database.map.clone(),
            first_sets: database.distribution.first_sets,
            first_slots: database.distribution.first_slots.clone(),
            lineage: database.backups.lineage,
            is_standby: database.backups.standby.is_some(),
            isolation: database.isolation,
            options: database.options.clone(),
            is_hidden: model.level >= Feature::SqlDatabases.level() && database.is_hidden(),
            durability: (!database.durability.is_untouched()).then(|| DesiredDurability {
                phase: database.durability.phase,
                since: database.durability.since,
                has_lost_set: model.has_lost_set(database),
            }),
            set_replacements: database.distribution.set_replacements.clone(),
            intact_sets: [&database.distribution.history.drained[..], &database.distribution.history.rolled_back]
                .concat(),
            recovering: database.distribution.is_recovering(),
        })
        .collect()
}

/// The members of a set, including those that are joining.
fn all_places(model: &Model, set: &ReplicaSet) -> Vec<MemberPlace> {
    let mut all = places(model, &set.members);
    all.extend(set.moving.iter().flat_map(|moving| &moving.to));
    all
}

/// An instance that must store a set's writes and is low on disk space.
pub(crate) fn low_on_disk<'a>(model: &'a Model, set: &ReplicaSet) -> Option<&'a Instance> {
    let mut instances = all_places(model, set).into_iter().filter_map(|place| model.instances.get(&place.instance));
    instances.find(|instance| instance.is_low_on_disk)
}

/// The set's instances whose disks are nearly full, if the running copies with free space are a majority. A move needs
/// its new members too, so it tolerates none.
pub(crate) fn tolerated_full_disks(model: &Model, set: &ReplicaSet) -> Vec<InstanceNumber> {
    let members = places(model, &set.members);
    let instance = |place: &MemberPlace| model.instances.get(&place.instance);
    let copies = members.iter().filter(|place| !model.elements[&place.element].witness).filter_map(instance);
    let with_disk_space = copies.filter(|instance| instance.up && !instance.is_low_on_disk).count();
    if model.level < Feature::ToleratedFullDisks.level() || set.moving.is_some() || with_disk_space * 2 <= members.len()
    {
        return Vec::new();
    }
    members.iter().filter_map(instance).filter(|it| it.is_low_on_disk).map(|it| it.number).collect()
}

fn places(model: &Model, members: &[ElementNumber]) -> Vec<MemberPlace> {
    members
        .iter()
        .map(|element| MemberPlace { element: *element, instance: model.elements[element].instance })
        .collect()
}

/// The desired membership of a replica set, for its leader, from feature level 2 on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipPlan {
    /// The move in progress.
    pub moving: Option<Move>,
    /// The move is paused.
    pub paused: bool,
    /// The limit on the move's copying, in bytes per second; 0 is unlimited.
    pub bandwidth: u64,
    /// Instances whose transactions have ended permanently.
    pub departed: Vec<InstanceNumber>,
    /// The elements of the set that keep no rows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub witnesses: Vec<ElementNumber>,
    /// The preferred leader must lead regardless of where the load comes from.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_pinned: bool,
}

impl DesiredElement {
    /// The move in progress in its set.
    #[must_use]
    pub fn moving(&self) -> Option<&Move> {
        self.membership_plan.as_ref()?.moving.as_ref()
    }

    /// The elements of its set that keep no rows.
    #[must_use]
    pub fn witnesses(&self) -> &[ElementNumber] {
        self.membership_plan.as_ref().map_or(&[], |plan| &plan.witnesses)
    }

    /// Whether the set's leadership may follow the load. Not at feature level 1, whose binaries would transfer it back.
    #[must_use]
    pub fn may_follow_load(&self) -> bool {
        self.membership_plan.as_ref().is_some_and(|plan| !plan.is_pinned)
    }

    /// Whether an element of its set could serve the rows in its place.
    #[must_use]
    pub fn is_another_copy(&self, element: ElementNumber) -> bool {
        element != self.element && !self.witnesses().contains(&element)
    }

    /// The voters that a leader must establish, and the outcome that it then reports. During a joint consensus change,
    /// `votes` refers to the new configuration.
    pub fn target_voters(&self, votes: impl Fn(ElementNumber) -> bool) -> (Vec<MemberPlace>, Option<Outcome>) {
        let mut members = self.members.clone();
        let Some(MembershipPlan { moving: Some(Move { id, ref from, ref to, abandoned }), paused, .. }) =
            self.membership_plan
        else {
            return (members, None);
        };
        let begun = to.first().map_or_else(|| !from.iter().any(|old| votes(*old)), |new| votes(new.element));
        let arrived = begun || !(abandoned || paused);
        if arrived {
            members.retain(|member| !from.contains(&member.element));
            members.extend(to);
        }
        (members, (arrived || abandoned).then_some(Outcome { id, completed: arrived }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    fn goals(model: &Model, instance: InstanceNumber) -> Vec<(ElementNumber, Goal, bool)> {
        reconcile(model, instance)
            .iter()
            .map(|desired| (desired.element, desired.goal, desired.is_initial_member))
            .collect()
    }

    #[test]
    fn the_desired_state_lists_only_the_elements_of_its_instance() {
        let model = testing::a1_open();
        assert_eq!(goals(&model, 2), [(2, Goal::Open, true), (5, Goal::Open, true), (8, Goal::Open, true)]);
        let desired = &reconcile(&model, 2)[1];
        let members: Vec<_> = desired.members.iter().map(|member| (member.element, member.instance)).collect();
        assert_eq!((desired.set, desired.preferred_leader, members), (2, 5, vec![(4, 1), (5, 2), (6, 3)]));
        assert!(desired.created);
    }

    #[test]
    fn a_replaced_element_is_destroyed_and_its_replacement_joins() {
        let mut model = testing::a1_open();
        testing::report(&mut model, 2, &[(5, Status::LoadFailed, "files are missing")]);
        testing::replace(&mut model, 5);
        assert_eq!(
            goals(&model, 2),
            [(2, Goal::Open, true), (5, Goal::Destroyed, false), (8, Goal::Open, true), (10, Goal::Open, false)]
        );
        assert_eq!(
            goals(&model, 1),
            [(1, Goal::Open, true), (4, Goal::Open, false), (7, Goal::Open, true)],
            "nobody founds a set anew whose members are not the first ones"
        );
        let desired = &reconcile(&model, 2)[3];
        assert!(!desired.created, "its files are still to be made");
        assert_eq!(desired.members.iter().map(|member| member.element).collect::<Vec<_>>(), [4, 10, 6]);
        assert_eq!(desired.preferred_leader, 10);
    }

    #[test]
    fn every_slot_has_a_set() {
        let model = testing::a1_open();
        let map = &directory(&model, 1)[0].map;
        for set in 1..=3 {
            let slots = map.slots.iter().filter(|slot| **slot == set).count();
            assert!((1365..=1366).contains(&slots), "set {set} holds {slots} slots");
        }
    }
}
