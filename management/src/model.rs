//! The replicated state of the management group: the grid, its instances, its databases and their elements.
//!
//! Plain data. It changes only through [`Model::apply`](crate::Model::apply), the same way on every management instance,
//! and therefore knows no clock, no network and no randomness. [`Model::check`] states what always holds.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::backup::Backups;
use crate::databases::{Creation, Failures, Options, RequestId};
use crate::disconnect::Disconnect;
use crate::distribution::Distribution;
use crate::durability::{Durability, Recollection};
use crate::era::Era;
use crate::lifecycle::{Status, Target};
use crate::managers::Seats;
use crate::topology::Topology;
use crate::topology::moves::Move;
use crate::topology::shape::WITNESSED;
use crate::upgrade::{FIRST_LEVEL, FeatureLevel, first_level, is_first_level};

/// Number of an instance in its grid, from 1. Never reused.
pub type InstanceNumber = u32;
/// Number of a database in its grid, from 1. Never reused.
pub type DatabaseNumber = u32;
/// Names a replica set in its database, and with the database's number a Raft group: its id, from 1 and never reused, and above [`ID_BITS`] its
/// generation, which rises when it is founded anew.
pub type SetId = u32;
/// Number of an element: a Raft node id, from 1. Never reused in its grid.
pub type ElementNumber = u64;
/// Milliseconds since 1970-01-01 UTC, as the proposer's clock showed them. For people only: nothing is decided by it.
pub type Millis = i64;

/// Bits of a [`SetId`] that stay when a set is founded anew.
pub const ID_BITS: u32 = 20;

/// The id of a set without its generation.
#[must_use]
pub fn id_of(set: SetId) -> SetId {
    set & ((1 << ID_BITS) - 1)
}

/// Hash buckets of distribution keys in every database.
pub const SLOTS: usize = 4096;
/// Events that are kept.
pub const EVENTS_MAX: usize = 1000;

/// The grid itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grid {
    /// In every store and handshake.
    pub uuid: Uuid,
    /// As given to `gridCreate`.
    pub name: String,
    /// Copies of every row.
    pub k: u32,
    /// When it was made.
    pub created_ms: Millis,
}

/// What an instance says of itself when it asks to be one of the grid's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceSpec {
    /// Name of the machine; copies of one replica set are placed on different ones.
    pub host: String,
    /// Name of the instance on its host.
    pub name: String,
    /// Made with the data directory: tells an instance that returns from another one that took its name.
    pub identity: Uuid,
    /// Where SQL clients reach it, `host:port`.
    pub sql_address: String,
    /// Where operators and the other instances reach it, `host:port`.
    pub peer_address: String,
    /// Placement class that its configuration asks for, from 1; `None` lets the grid choose.
    pub data_space_group: Option<u32>,
    /// Holds elements.
    pub data: bool,
    /// Is meant to manage. Founders of a grid do from the start; [`Model::seats`] says who does now.
    pub management: bool,
    /// Counts as a machine of its own although others share its host.
    pub single_host: bool,
}

/// One server process, known to the grid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// Number.
    pub number: InstanceNumber,
    /// What it said of itself.
    #[serde(flatten)]
    pub spec: InstanceSpec,
    /// Placement class, from 1; above k only if it was told one for another k; 0 when it holds no data.
    pub group: u32,
    /// Newest start that is known; 0 when none is yet.
    pub incarnation: u64,
    /// The random number of that start, which tells it from one on a copy of the data directory; recorded from feature level 2 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<u64>,
    /// Whether it runs, as the management group knows it.
    pub up: bool,
    /// When `up` changed.
    pub since_ms: Millis,
    /// Why it is down; empty when it is up.
    pub message: String,
    /// It is up, and its disk is down to the reserve; recorded from feature level 2 on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_short_of_room: bool,
    /// Where its supervisor is reached, `host:port`; recorded from feature level 2 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub supervisor: Option<String>,
}

impl Instance {
    /// Whether both may hold copies of the same rows: on different machines and, where both were told one, in different data space groups.
    pub(crate) fn is_apart_from(&self, other: &Self) -> bool {
        let grouped = self.spec.data_space_group.is_some() && self.spec.data_space_group == other.spec.data_space_group;
        self.number != other.number && !self.spec.shares_machine(&other.spec) && !grouped
    }

    /// `host.instance`, as operators name it.
    #[must_use]
    pub fn full_name(&self) -> String {
        format!("{}.{}", self.spec.host, self.spec.name)
    }
}

/// Which replica set holds which slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DistributionMap {
    /// Rises with every change; 1 for the first map.
    pub version: u64,
    /// The set of each slot.
    pub slots: Vec<SetId>,
}

impl DistributionMap {
    /// The first map: slots dealt out in turn, so that all sets hold equally many (±1).
    #[must_use]
    pub fn first(sets: &[SetId]) -> Self {
        assert!(!sets.is_empty(), "a map needs a replica set");
        let slots = sets.iter().copied().cycle().take(SLOTS).collect();
        Self { version: 1, slots }
    }
}

/// Elements that hold the same rows: one Raft group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaSet {
    /// For as long as its group lives, unlike its position in [`Database::sets`], by which operators number it.
    pub id: SetId,
    /// Its elements.
    pub members: Vec<ElementNumber>,
    /// Which of them should lead while nothing is wrong.
    pub preferred_leader: ElementNumber,
    /// They are changing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<Move>,
}

impl ReplicaSet {
    /// Gives a member's place to another element.
    pub(crate) fn substitute(&mut self, old: ElementNumber, new: ElementNumber) {
        for place in self.members.iter_mut().chain([&mut self.preferred_leader]).filter(|place| **place == old) {
            *place = new;
        }
    }
}

/// The isolation level that the sessions of a database begin with, where that is not serializable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Isolation {
    /// READ COMMITTED.
    ReadCommitted,
    /// REPEATABLE READ.
    RepeatableRead,
}

impl Isolation {
    /// As SQL says it.
    #[must_use]
    pub fn words(self) -> &'static str {
        match self {
            Isolation::ReadCommitted => "read committed",
            Isolation::RepeatableRead => "repeatable read",
        }
    }
}

/// One database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Database {
    /// Number.
    pub number: DatabaseNumber,
    /// Name, unique while it exists.
    pub name: String,
    /// What the operator wants.
    pub target: Target,
    /// Whether unloading may go through elements that are still closing.
    pub force: bool,
    /// The replica sets of the map; operators number them by position, from 1.
    pub sets: Vec<ReplicaSet>,
    /// Slots to sets, as they were when the last goal was reached.
    pub map: DistributionMap,
    /// What is to become of that.
    #[serde(default, skip_serializing_if = "Distribution::is_untouched")]
    pub distribution: Distribution,
    /// Its backups, and the restore that it comes from.
    #[serde(default, skip_serializing_if = "Backups::is_untouched")]
    pub backups: Backups,
    /// When its commits are synced.
    #[serde(default, skip_serializing_if = "Durability::is_untouched")]
    pub durability: Durability,
    /// As it was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub isolation: Option<Isolation>,
    /// The options of `CREATE DATABASE`.
    #[serde(default, skip_serializing_if = "Options::is_default")]
    pub options: Options,
    /// The `CREATE DATABASE` statement that defined it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<RequestId>,
    /// Set until that statement has succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub creation: Option<Creation>,
    /// When it was defined.
    pub created_ms: Millis,
    /// The newest wish to disconnect its sessions.
    #[serde(default)]
    pub disconnect: Option<Disconnect>,
}

/// One replica of one partition, or the record of one that was.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Element {
    /// Number.
    pub number: ElementNumber,
    /// Database.
    pub database: DatabaseNumber,
    /// Set whose rows it holds or held.
    pub set: SetId,
    /// Instance that hosts it.
    pub instance: InstanceNumber,
    /// Placement class of the instance; 0 for a witness.
    pub group: u32,
    /// Status.
    pub status: Status,
    /// When the status was reached.
    pub since_ms: Millis,
    /// Reason or progress; may be empty.
    pub message: String,
    /// Rises when an operator asks to repeat what failed; an instance tries once per value.
    pub attempt: u32,
    /// The attempt at which it failed, if the status is a failure.
    #[serde(default)]
    pub failed_at: Option<u32>,
    /// Its files were made. Where they are missing afterwards, they are lost: the element must not be made again.
    pub created: bool,
    /// One of those that found its Raft group together; others join it.
    pub founder: bool,
    /// It votes and keeps the log, but no rows; for life.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    /// The element that took its place, or one that goes on without it; its own files are to be destroyed.
    pub replaced_by: Option<ElementNumber>,
    /// It has taken the place of another, and has never been loaded: no majority can count on it. Recorded from feature level 2 on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_joining: bool,
    /// It founds its set alone, from what this element of the generation before has on the same instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seed: Option<ElementNumber>,
    /// With the rows as they were at the epoch with this timestamp.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub back_to: Option<u64>,
    /// What it had when it last waited for seed, unless it has run since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recollection: Option<Recollection>,
}

impl Element {
    /// Whether it can be one of a majority, if its instance runs.
    pub(crate) fn can_vote(&self) -> bool {
        !(self.status.is_failed() || self.is_joining || self.is_forgetful())
    }

    /// Whether it has left its replica set, or never will be in it.
    pub(crate) fn is_out(&self) -> bool {
        self.replaced_by.is_some() || self.status.is_evicted() || self.status.is_gone()
    }

    /// Whether only this record is left of an element that a database once had.
    pub(crate) fn is_cleared_from(&self, database: DatabaseNumber) -> bool {
        self.database == database && self.status == Status::Destroyed
    }
}

/// Something that happened, for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Sequence of the change that made it.
    pub sequence: u64,
    /// When.
    pub at_ms: Millis,
    /// One line.
    pub text: String,
}

/// Next numbers to give out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Next {
    pub(crate) instance: InstanceNumber,
    pub(crate) database: DatabaseNumber,
    pub(crate) element: ElementNumber,
}

/// State of the management group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Model {
    /// `None` until `gridCreate`.
    pub grid: Option<Grid>,
    /// The feature level at which the grid works; never falls.
    #[serde(default = "first_level", skip_serializing_if = "is_first_level")]
    pub level: FeatureLevel,
    /// Which management group this is the state of.
    #[serde(default, skip_serializing_if = "Era::is_first")]
    pub era: Era,
    /// Who manages; `None` as long as the roles of the instances tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) seats: Option<Seats>,
    /// Instances that come and go.
    #[serde(default, skip_serializing_if = "Topology::is_untouched")]
    pub topology: Topology,
    /// Those of SQL.
    #[serde(default, skip_serializing_if = "crate::roles::Roles::is_untouched")]
    pub roles: crate::roles::Roles,
    /// Those of certificates.
    #[serde(default, skip_serializing_if = "crate::keys::Keys::is_empty")]
    pub keys: crate::keys::Keys,
    /// Rises with every accepted change, and leaps with a new era.
    pub sequence: u64,
    /// Rises when instances, databases, sets or elements come, go or change their places.
    pub version: u64,
    /// Time of the newest change.
    pub changed_ms: Millis,
    /// Instances by number.
    pub instances: BTreeMap<InstanceNumber, Instance>,
    /// Databases by number.
    pub databases: BTreeMap<DatabaseNumber, Database>,
    /// Why the latest `CREATE DATABASE` statements failed.
    #[serde(default, skip_serializing_if = "Failures::is_empty")]
    pub(crate) failed_creations: Failures,
    /// Element records by number.
    pub elements: BTreeMap<ElementNumber, Element>,
    /// The newest events, oldest first; at most [`EVENTS_MAX`].
    pub events: VecDeque<Event>,
    /// Numbers to give out.
    pub next: Next,
}

impl Default for Model {
    fn default() -> Self {
        Self {
            grid: None,
            level: FIRST_LEVEL,
            era: Era::default(),
            seats: None,
            topology: Topology::default(),
            roles: Default::default(),
            keys: Default::default(),
            sequence: 0,
            version: 0,
            changed_ms: 0,
            instances: BTreeMap::new(),
            databases: BTreeMap::new(),
            failed_creations: Failures::new(),
            elements: BTreeMap::new(),
            events: VecDeque::new(),
            next: Next { instance: 1, database: 1, element: 1 },
        }
    }
}

impl Model {
    /// A database by name.
    #[must_use]
    pub fn database(&self, name: &str) -> Option<&Database> {
        self.databases.values().find(|database| database.name == name)
    }

    /// Element records of a database, by number.
    pub fn elements_of(&self, database: DatabaseNumber) -> impl Iterator<Item = &Element> {
        self.elements.values().filter(move |element| element.database == database)
    }

    /// The element's set while it is in the distribution map.
    #[must_use]
    pub fn set_of(&self, element: &Element) -> Option<&ReplicaSet> {
        let database = self.databases.get(&element.database)?;
        database.sets.iter().find(|set| set.id == element.set && set.members.contains(&element.number))
    }

    /// The elements of a set.
    pub(crate) fn members<'m>(&'m self, set: &'m ReplicaSet) -> impl Iterator<Item = &'m Element> {
        set.members.iter().map(|member| &self.elements[member])
    }

    /// Those of them that hold its rows.
    pub fn copies<'m>(&'m self, set: &'m ReplicaSet) -> impl Iterator<Item = &'m Element> {
        self.members(set).filter(|member| !member.witness)
    }

    /// An element's set as operators name it.
    pub(crate) fn set_name(&self, element: &Element) -> String {
        let database = &self.databases[&element.database];
        let number = database.sets.iter().take_while(|set| set.id != element.set).count() + 1;
        format!("replica set {number} of database {}", database.name)
    }

    /// The members of the management group, with those that are joining or leaving.
    pub fn management(&self) -> impl Iterator<Item = &Instance> {
        self.instances.values().filter(|instance| self.manages(instance))
    }

    /// Whether no instance that joins from now on gets this number.
    #[must_use]
    pub fn has_given_out(&self, instance: InstanceNumber) -> bool {
        instance < self.next.instance
    }

    /// Instances that `host[.instance]` may mean.
    #[must_use]
    pub fn instances_named(&self, name: &str) -> Vec<&Instance> {
        let exact: Vec<&Instance> = self.instances.values().filter(|instance| instance.full_name() == name).collect();
        if exact.is_empty() {
            return self.instances.values().filter(|instance| instance.spec.host == name).collect();
        }
        exact
    }

    /// What always holds.
    ///
    /// # Panics
    /// When it does not: the state is damaged or `apply` is wrong, and no replica may go on with it.
    pub fn check(&self) {
        let mut members = BTreeSet::new();
        for (number, database) in &self.databases {
            assert!(
                *number == database.number && *number < self.next.database,
                "database {number} is numbered wrongly"
            );
            assert_eq!(database.map.slots.len(), SLOTS, "database {number}: every slot has a set");
            let ids: BTreeSet<SetId> = database.sets.iter().map(|set| set.id).collect();
            assert_eq!(ids.len(), database.sets.len(), "database {number}: set ids are unique");
            assert!(
                database.map.slots.iter().all(|set| ids.contains(set)),
                "database {number}: every slot's set exists"
            );
            for set in &database.sets {
                self.check_set(database, set, &mut members);
            }
        }
        for (number, element) in &self.elements {
            assert!(*number == element.number && *number < self.next.element, "element {number} is numbered wrongly");
            assert!(self.databases.contains_key(&element.database), "element {number} belongs to a database");
            assert!(self.instances.contains_key(&element.instance), "element {number} has an instance");
            assert!(element.created || !element.status.is_loaded(), "element {number} is loaded, so it was created");
            assert!(
                element.replaced_by.is_none() || !members.contains(number),
                "element {number} was replaced, so it is in no set"
            );
        }
        let names: BTreeSet<String> = self.instances.values().map(Instance::full_name).collect();
        assert_eq!(names.len(), self.instances.len(), "instances have names of their own");
        for (number, instance) in &self.instances {
            assert!(
                *number == instance.number && *number < self.next.instance,
                "instance {number} is numbered wrongly"
            );
        }
        assert!(self.grid.is_some() || self.instances.is_empty(), "nothing exists before the grid");
        assert!(self.seats().keys().all(|number| self.instances.contains_key(number)), "managers are instances");
        assert!(self.events.len() <= EVENTS_MAX, "events are bounded");
    }

    fn check_set(&self, database: &Database, set: &ReplicaSet, members: &mut BTreeSet<ElementNumber>) {
        let what = format!("database {} set {}", database.number, set.id);
        let mut instances = BTreeSet::new();
        for number in &set.members {
            let element = self.elements.get(number).unwrap_or_else(|| panic!("{what}: element {number} exists"));
            assert_eq!(
                (element.database, element.set),
                (database.number, set.id),
                "{what}: element {number} is its own"
            );
            assert!(instances.insert(element.instance), "{what}: copies are on different instances");
            assert!(members.insert(*number), "{what}: element {number} is in one set only");
            assert!(element.replaced_by.is_none(), "{what}: element {number} was not replaced");
        }
        let copies = self.copies(set).count();
        let changing = self.topology.wanted.k.is_some() || database.target == Target::Destroyed;
        assert!(changing || copies == self.k() as usize, "{what} has k copies");
        assert_eq!(set.members.len(), copies + usize::from(copies == WITNESSED), "{what}: two copies have a witness");
        assert!(
            self.copies(set).any(|copy| copy.number == set.preferred_leader),
            "{what}: its preferred leader is a copy"
        );
    }
}
