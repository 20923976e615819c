//! The root of the replicated state. [`Model::check`] asserts its invariants.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_levels::{FIRST_LEVEL, FeatureLevel};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::backup::BackupRequest;
use super::backup_schedule::BackupSchedule;
use super::database::{Database, Element, K_WITH_WITNESS, ReplicaSet};
use super::generation::{Generation, Position};
use super::grid_options::GridOptions;
use super::ids::{DatabaseNumber, ElementNumber, InstanceNumber, Millis, SLOTS, SetId};
use super::instance::Instance;
use super::level::{first_level, is_first_level};
use super::lifecycle::Target;
use super::managers::{Membership, Memberships};
use super::options::Failures;
use super::topology::Topology;

/// Events that are kept.
pub const EVENTS_MAX: usize = 1000;

impl Model {
    /// The members of the management group.
    #[must_use]
    pub fn memberships(&self) -> Memberships {
        let initial_instances =
            || self.management().map(|instance| (instance.number, Membership::initial(instance.number))).collect();
        self.memberships.clone().unwrap_or_else(initial_instances)
    }

    pub(crate) fn manages(&self, instance: &Instance) -> bool {
        self.memberships
            .as_ref()
            .map_or(instance.spec.management, |memberships| memberships.contains_key(&instance.number))
    }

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

    /// The members of a set that hold its rows, without the witness.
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
    pub fn has_allocated(&self, instance: InstanceNumber) -> bool {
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

    /// Asserts the invariants.
    ///
    /// # Panics
    /// If one is violated: the state is damaged or `apply` is wrong, and no replica may continue with it.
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
        assert!(self.memberships().keys().all(|number| self.instances.contains_key(number)), "managers are instances");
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
        assert_eq!(
            set.members.len(),
            copies + usize::from(copies == K_WITH_WITNESS),
            "{what}: two copies have a witness"
        );
        assert!(
            self.copies(set).any(|copy| copy.number == set.preferred_leader),
            "{what}: its preferred leader is a copy"
        );
    }

    /// The model's generation and sequence.
    #[must_use]
    pub fn position(&self) -> Position {
        Position { generation: self.generation, sequence: self.sequence }
    }

    /// Copies of every row; 0 without a grid.
    pub(crate) fn k(&self) -> u32 {
        self.grid.as_ref().map_or(0, |grid| grid.k)
    }
}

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

/// An entry in the event history that operators see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Sequence of the change that made it.
    pub sequence: u64,
    /// When.
    pub at_ms: Millis,
    /// One line.
    pub text: String,
}

/// The next numbers to allocate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextNumbers {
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
    /// Whether new databases get `PLACEMENT auto`, unless their command names a placement or a number of replica sets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_auto_placement: bool,
    /// The grid's options.
    #[serde(default, skip_serializing_if = "GridOptions::is_default")]
    pub options: GridOptions,
    /// Which management group this is the state of.
    #[serde(default, skip_serializing_if = "Generation::is_first")]
    #[serde(rename = "era")]
    pub generation: Generation,
    /// The members of the management group; `None` while they follow from the instances' roles.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "seats")]
    pub(crate) memberships: Option<Memberships>,
    /// The desired topology and the changes in progress.
    #[serde(default, skip_serializing_if = "Topology::is_untouched")]
    pub topology: Topology,
    /// The SQL roles.
    #[serde(default, skip_serializing_if = "crate::model::roles::Roles::is_untouched")]
    pub roles: crate::model::roles::Roles,
    /// The used and revoked certificate keys.
    #[serde(default, skip_serializing_if = "crate::model::keys::Keys::is_empty")]
    pub keys: crate::model::keys::Keys,
    /// Increases with every accepted change, and jumps with a new generation.
    pub sequence: u64,
    /// Increases when instances, databases, sets or elements are added, removed or moved.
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
    /// The continuous grid backups by location: the job that each new database gets, without its folder.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) grid_backups: BTreeMap<String, BackupRequest>,
    /// The schedules of grid backups, by location.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) backup_schedules: BTreeMap<String, BackupSchedule>,
    /// Element records by number.
    pub elements: BTreeMap<ElementNumber, Element>,
    /// The newest events, oldest first; at most [`EVENTS_MAX`].
    pub events: VecDeque<Event>,
    /// The next numbers to allocate.
    pub next: NextNumbers,
}

impl Default for Model {
    fn default() -> Self {
        Self {
            grid: None,
            level: FIRST_LEVEL,
            has_auto_placement: false,
            options: GridOptions::default(),
            generation: Generation::default(),
            memberships: None,
            topology: Topology::default(),
            roles: Default::default(),
            keys: Default::default(),
            sequence: 0,
            version: 0,
            changed_ms: 0,
            instances: BTreeMap::new(),
            databases: BTreeMap::new(),
            failed_creations: Failures::new(),
            grid_backups: BTreeMap::new(),
            backup_schedules: BTreeMap::new(),
            elements: BTreeMap::new(),
            events: VecDeque::new(),
            next: NextNumbers { instance: 1, database: 1, element: 1 },
        }
    }
}
