//! What can be asked of the management group, and what it answers. Commands are entries of its Raft log.
//!
//! A command carries everything that its effect depends on, times and identities included, so that every replica
//! applies it alike. A refusal is an answer: it is as deterministic as an acceptance, and changes nothing.

use serde::{Deserialize, Serialize};
use thiserror::Error;
use uuid::Uuid;

use crate::disconnect::DisconnectMode;
use crate::era::ERAS_LEVEL;
use crate::lifecycle::Status;
use crate::managers::{Objection, Seats};
use crate::model::{DatabaseNumber, ElementNumber, InstanceNumber, InstanceSpec, Millis, Model};
use crate::relocation::Location;
use crate::topology::Change;
use crate::upgrade::{FIRST_LEVEL, FeatureLevel, first_level, is_first_level};
use crate::{backup, databases, distribution, durability, keys, roles};

/// A change of the model.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Makes the grid. Once.
    CreateGrid {
        /// Drawn by the instance that was asked.
        uuid: Uuid,
        /// Name of the grid.
        name: String,
        /// Copies of every row.
        k: u32,
        /// Its first instances, numbered from 1 in this order; the management instances among them found the group.
        instances: Vec<InstanceSpec>,
        /// The feature level that it begins with: one that the programs of all of them know.
        #[serde(default = "first_level", skip_serializing_if = "is_first_level")]
        level: FeatureLevel,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// An instance wants to be one of the grid's, or returns with other addresses.
    RegisterInstance {
        /// What it says of itself.
        spec: InstanceSpec,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// An instance runs and is reached.
    InstanceUp {
        /// Which.
        instance: InstanceNumber,
        /// Which of its starts.
        incarnation: u64,
        /// The random number of that start; recorded from feature level 2 on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        start: Option<u64>,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// An instance is not reached any more.
    InstanceDown {
        /// Which.
        instance: InstanceNumber,
        /// The start that ended. A newer one that is known already wins, and nothing happens.
        incarnation: u64,
        /// How it showed, for people.
        message: String,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// An instance has another supervisor.
    InstanceSupervisor {
        /// Which.
        instance: InstanceNumber,
        /// Where that is reached, if there is one.
        address: Option<String>,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// The disk of an instance is down to its reserve, or no longer.
    InstanceRoom {
        /// Which.
        instance: InstanceNumber,
        /// Whether it is.
        is_short: bool,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// Defines a database; its elements are created and loaded.
    CreateDatabase {
        /// Name.
        name: String,
        /// Number of replica sets; `None`: data instances / k.
        replica_sets: Option<u32>,
        /// The level that its sessions begin with.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        isolation: Option<crate::model::Isolation>,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// Repeats the creation of a database's elements that failed on one instance.
    CreateElements {
        /// Database.
        name: String,
        /// `host[.instance]`.
        instance: String,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// Wants a database in memory; repeats what failed.
    LoadDatabase {
        /// Name.
        name: String,
        /// `host[.instance]`: repeat only what failed there.
        instance: Option<String>,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// Wants a database open; repeats what failed.
    OpenDatabase {
        /// Name.
        name: String,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// Wants a database closed, and still in memory.
    CloseDatabase {
        /// Name.
        name: String,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// Wants a database out of memory.
    UnloadDatabase {
        /// Name.
        name: String,
        /// Although it is open or elements are still closing.
        force: bool,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// Wants the sessions of a database ended.
    DisconnectDatabase {
        /// Name.
        name: String,
        /// How.
        mode: DisconnectMode,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// An instance has no session left that such a wish concerns.
    Disconnected {
        /// Which.
        instance: InstanceNumber,
        /// Which of its starts.
        incarnation: u64,
        /// Whose sessions.
        database: DatabaseNumber,
        /// Number of the wish.
        wish: u64,
        /// How many sessions were ended.
        sessions: u32,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// Destroys what a database has left on one instance, outside the distribution map.
    DestroyElements {
        /// Database.
        name: String,
        /// `host[.instance]`.
        instance: String,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// Destroys an unloaded database for ever.
    DestroyDatabase {
        /// Name.
        name: String,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// What an instance says of its elements.
    ReportElements {
        /// Which.
        instance: InstanceNumber,
        /// Which of its starts; an older one is refused.
        incarnation: u64,
        /// Elements whose status changed.
        elements: Vec<ElementReport>,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// Gives up an element whose files are lost or damaged: a new one with a new number takes its place.
    ReplaceElement {
        /// Which; it must be `load failed`.
        element: ElementNumber,
        /// Why, for people.
        message: String,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// Another element should lead a replica set.
    PreferLeader {
        /// Which.
        element: ElementNumber,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// The grid works at this feature level from now on. Programs that do not know it cannot take part any more.
    FinalizeUpgrade {
        /// Above the one of before.
        level: FeatureLevel,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// Instances come or go, or an element moves.
    Topology {
        /// What.
        change: Change,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// A database is to have other replica sets.
    Distribute {
        /// Its name.
        name: String,
        /// What.
        change: distribution::Change,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// A database is to be backed up, or made from a backup.
    Backup {
        /// Its name.
        name: String,
        /// What.
        change: backup::Change,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// The durability of a database changes, or its phase.
    Durability {
        /// Its name.
        name: String,
        /// What.
        change: durability::Change,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// A session creates, alters or drops a database.
    Databases {
        /// How.
        change: databases::Change,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// The roles of SQL change.
    Roles {
        /// How.
        change: roles::Change,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// The keys of certificates change.
    Keys {
        /// How.
        change: keys::Change,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// An instance runs elsewhere now.
    Relocate {
        /// Which.
        instance: InstanceNumber,
        /// Where.
        to: Location,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// Wants an instance in the management group.
    AddManager {
        /// Which.
        instance: InstanceNumber,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// Wants an instance out of the management group.
    RemoveManager {
        /// Which.
        instance: InstanceNumber,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// The voters of the management group are those that were wanted.
    SeatsTaken {
        /// What was wanted. If that has changed since, nothing happens.
        seats: Seats,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// The first command in the log of a new era.
    BeginEra {
        /// What it begins with: see [`Model::succession`].
        model: Box<Model>,
        /// Proposer's time.
        at_ms: Millis,
    },
}

impl Command {
    /// The proposer's time.
    #[must_use]
    pub fn at_ms(&self) -> Millis {
        match self {
            Self::CreateGrid { at_ms, .. }
            | Self::RegisterInstance { at_ms, .. }
            | Self::InstanceUp { at_ms, .. }
            | Self::InstanceDown { at_ms, .. }
            | Self::InstanceRoom { at_ms, .. }
            | Self::InstanceSupervisor { at_ms, .. }
            | Self::CreateDatabase { at_ms, .. }
            | Self::CreateElements { at_ms, .. }
            | Self::LoadDatabase { at_ms, .. }
            | Self::OpenDatabase { at_ms, .. }
            | Self::CloseDatabase { at_ms, .. }
            | Self::UnloadDatabase { at_ms, .. }
            | Self::DisconnectDatabase { at_ms, .. }
            | Self::Disconnected { at_ms, .. }
            | Self::DestroyElements { at_ms, .. }
            | Self::DestroyDatabase { at_ms, .. }
            | Self::ReportElements { at_ms, .. }
            | Self::ReplaceElement { at_ms, .. }
            | Self::PreferLeader { at_ms, .. }
            | Self::Relocate { at_ms, .. }
            | Self::Topology { at_ms, .. }
            | Self::Distribute { at_ms, .. }
            | Self::Backup { at_ms, .. }
            | Self::Durability { at_ms, .. }
            | Self::Databases { at_ms, .. }
            | Self::Roles { at_ms, .. }
            | Self::Keys { at_ms, .. }
            | Self::AddManager { at_ms, .. }
            | Self::RemoveManager { at_ms, .. }
            | Self::SeatsTaken { at_ms, .. }
            | Self::BeginEra { at_ms, .. }
            | Self::FinalizeUpgrade { at_ms, .. } => *at_ms,
        }
    }

    /// The lowest feature level whose programs understand it.
    #[must_use]
    pub fn level(&self) -> FeatureLevel {
        match self {
            Self::FinalizeUpgrade { level, .. } | Self::CreateGrid { level, .. } => *level,
            Self::InstanceUp { start: Some(_), .. } => 2,
            Self::Databases { .. } => databases::DATABASES_LEVEL,
            Self::Topology { .. }
            | Self::Distribute { .. }
            | Self::Backup { .. }
            | Self::Durability { .. }
            | Self::Roles { .. }
            | Self::Keys { .. }
            | Self::InstanceSupervisor { .. }
            | Self::Relocate { .. }
            | Self::AddManager { .. }
            | Self::RemoveManager { .. }
            | Self::SeatsTaken { .. } => ERAS_LEVEL,
            Self::BeginEra { model, .. } => model.level,
            _ => FIRST_LEVEL,
        }
    }
}

/// Status of one element, as its instance sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElementReport {
    /// Which.
    pub element: ElementNumber,
    /// What it is now; statuses that passed in between may be left out.
    pub status: Status,
    /// Reason of a failure, or progress; may be empty.
    pub message: String,
    /// At which attempt it failed, if the status is a failure.
    #[serde(default)]
    pub failed_at: Option<u32>,
    /// What it has, if it waits for seed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recollection: Option<durability::Recollection>,
}

/// Answer to an accepted command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// The change was made; the model's sequence is now this.
    Changed {
        /// Sequence of the change.
        sequence: u64,
    },
    /// Nothing had to be changed.
    Already {
        /// The model's sequence.
        sequence: u64,
    },
    /// An instance is the grid's.
    Registered {
        /// Its number.
        instance: InstanceNumber,
        /// Its placement class; 0 when it holds no data.
        data_space_group: u32,
    },
    /// Reports were taken, save for these that no allowed change explains: element, recorded status, reported status.
    /// One that is not empty is an error of the instance's, to be logged as such.
    Reported {
        /// Refused reports.
        refused: Vec<(ElementNumber, Status, Status)>,
    },
}

/// Why a command was refused. The texts are the operators' messages.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Refused {
    /// Nothing can be done before `gridCreate`.
    #[error("No grid exists yet")]
    NoGrid,
    /// There is no database of this name.
    #[error("Database {0} does not exist")]
    NoDatabase(String),
    /// `gridCreate` was done.
    #[error("Grid {0} already exists")]
    GridExists(String),
    /// k is not one that can be kept.
    #[error("k must be 1, 2, 3 or 5, not {0}")]
    WrongK(u32),
    /// Not a name.
    #[error("{what} name \"{name}\" is not allowed: {why}")]
    WrongName {
        /// `Grid`, `Database` …
        what: String,
        /// As given.
        name: String,
        /// The rule that it breaks.
        why: String,
    },
    /// There is a database of this name.
    #[error("Database {0} already exists")]
    DatabaseExists(String),
    /// The instances do not allow the wanted layout.
    #[error("Database {name} cannot be placed: {why}")]
    NoPlace {
        /// Database.
        name: String,
        /// What is missing.
        why: String,
        /// What to do.
        hint: String,
    },
    /// `host[.instance]` is nobody.
    #[error("Instance {0} does not exist")]
    NoInstance(String),
    /// `host` has several instances.
    #[error("Host {name} has several instances: {instances}")]
    AmbiguousInstance {
        /// As given.
        name: String,
        /// `host.instance`, comma separated.
        instances: String,
    },
    /// Elements that exist are not created.
    #[error("Database {name} has no failed creation to retry on {instance}: element {element} there is {status}")]
    NothingToCreate {
        /// Database.
        name: String,
        /// Element.
        element: ElementNumber,
        /// `host.instance`.
        instance: String,
        /// Word.
        status: String,
    },
    /// Elements that hold rows of the database are not destroyed one by one.
    #[error("Database {name} needs element {element} on {instance}: it is in the distribution map")]
    InMap {
        /// Database.
        name: String,
        /// Element.
        element: ElementNumber,
        /// `host.instance`.
        instance: String,
    },
    /// The database has nothing on that instance.
    #[error("Database {name} has no element on {instance}")]
    NoElement {
        /// Database.
        name: String,
        /// `host.instance`.
        instance: String,
    },
    /// Opening what is open.
    #[error("Database {0} is already open")]
    AlreadyOpen(String),
    /// Opening what is not in memory.
    #[error("Database {0} is not loaded")]
    NotLoaded(String),
    /// Closing what is closed.
    #[error("Database {0} is already closed")]
    AlreadyClosed(String),
    /// Unloading what is open.
    #[error("Database {0} is open")]
    StillOpen(String),
    /// Unloading while elements close.
    #[error("Database {name} is closing: {elements} of its elements are not closed yet")]
    StillClosing {
        /// Database.
        name: String,
        /// How many.
        elements: usize,
    },
    /// Destroying what is loaded.
    #[error("Database {0} is loaded")]
    StillLoaded(String),
    /// Anything for a database that is being destroyed.
    #[error("Database {0} is being destroyed")]
    BeingDestroyed(String),
    /// Another instance has this name.
    #[error("Instance {0} already belongs to the grid, with a different data directory")]
    ForeignInstance(String),
    /// The grid cannot use this instance as it is configured.
    #[error("Instance {name} cannot join: {why}")]
    UnfitInstance {
        /// `host.instance`.
        name: String,
        /// The rule that it breaks.
        why: String,
    },
    /// No instance has this number.
    #[error("Instance number {0} does not exist")]
    NoInstanceNumber(InstanceNumber),
    /// The sender was started anew since, or is recorded as down.
    #[error("Instance number {instance} {}", stranger(*.known, *.given))]
    OldIncarnation {
        /// Which.
        instance: InstanceNumber,
        /// Newest start.
        known: u64,
        /// The sender's.
        given: u64,
    },
    /// No element has this number.
    #[error("Element {0} does not exist")]
    NoElementNumber(ElementNumber),
    /// Unloading what is in use.
    #[error("Database {name} has {sessions} session{}", plural(.sessions))]
    HasSessions {
        /// Database.
        name: String,
        /// How many.
        sessions: u32,
    },
    /// Rolling back what is over, or never was.
    #[error("Database {name} has no open transaction {id}")]
    NoTransaction {
        /// Database.
        name: String,
        /// As given.
        id: String,
    },
    /// Not a way to disconnect.
    #[error("Disconnect mode must be transactional, immediate or abort, not {0}")]
    WrongMode(String),
    /// A change that the table of statuses does not have.
    #[error("Element {element} cannot go from {from} to {to}")]
    Forbidden {
        /// Which.
        element: ElementNumber,
        /// Word.
        from: String,
        /// Word.
        to: String,
    },
    /// Finalising an upgrade that has not reached every instance.
    #[error("The upgrade to feature level {level} cannot be finalized: {instances}")]
    NotUpgraded {
        /// The level that some programs know.
        level: FeatureLevel,
        /// Who does not, and what it runs.
        instances: String,
    },
    /// Two processes claim to be the same start of an instance.
    #[error("Instance number {0} was started on an outdated copy of its data directory")]
    CopiedDirectory(InstanceNumber),
    /// Destroying while elements unload.
    #[error("Database {name} is being unloaded: {elements} of its elements are not unloaded yet")]
    StillUnloading {
        /// Database.
        name: String,
        /// How many.
        elements: usize,
    },
    /// Older programs, which may still take over, would not understand it.
    #[error("{what} needs feature level {needed}, and this grid works at level {level} until its upgrade is finalized")]
    NeedsLevel {
        /// The command.
        what: String,
        /// The level that has it.
        needed: FeatureLevel,
        /// The grid's.
        level: FeatureLevel,
    },
    /// Stopping an instance that cannot be done without.
    #[error("Without instance {instance}, {group} would have no majority")]
    Indispensable {
        /// `host.instance`.
        instance: String,
        /// A replica set, or management.
        group: String,
    },
    /// Hosts, disks or copies do not suffice for what is wanted of the instances.
    #[error("Cannot make this change to the instances: {0}")]
    Impossible(String),
    /// What is to be written into the model does not fit the rest of it.
    #[error("Cannot make this change to the model: {0}")]
    Model(String),
    /// It never was, or is not kept.
    #[error("The model has no version {version}: versions {oldest} to {latest} are kept")]
    NoVersion {
        /// What was asked for.
        version: u64,
        /// The first that is kept.
        oldest: u64,
        /// The draft.
        latest: u64,
    },
    /// An instance is unfit to lead.
    #[error("Instance {instance} cannot lead now: {why}")]
    CannotLead {
        /// `host.instance`.
        instance: String,
        /// What is wrong with it.
        why: String,
    },
    /// The management group cannot be changed so.
    #[error(transparent)]
    Managers(#[from] Objection),
    /// The replica sets of a database cannot be changed so.
    #[error(transparent)]
    Distribution(#[from] distribution::Objection),
    /// A backup cannot be taken or restored so.
    #[error(transparent)]
    Backup(#[from] backup::Objection),
    /// The durability of a database forbids it.
    #[error(transparent)]
    Durability(#[from] durability::Objection),
    /// About roles.
    #[error(transparent)]
    Roles(#[from] roles::Objection),
}

/// Why nothing is taken from this start of an instance.
fn stranger(known: u64, given: u64) -> String {
    if known == given {
        format!("is recorded as down; it is asked to report again (incarnation {given})")
    } else {
        format!("has been restarted: incarnation {known} has replaced {given}")
    }
}

impl Refused {
    /// The number operators see. Numbers are never given to another refusal.
    #[must_use]
    pub fn number(&self) -> u32 {
        match self {
            Self::NoGrid => 1,
            Self::NoDatabase(_) => 2,
            Self::GridExists(_) => 3,
            Self::WrongK(_) => 4,
            Self::WrongName { .. } => 5,
            Self::DatabaseExists(_) => 6,
            Self::NoPlace { .. } => 7,
            Self::NoInstance(_) => 8,
            Self::AmbiguousInstance { .. } => 9,
            Self::NothingToCreate { .. } => 10,
            Self::NoElement { .. } => 11,
            Self::AlreadyOpen(_) => 12,
            Self::NotLoaded(_) => 13,
            Self::AlreadyClosed(_) => 14,
            Self::StillOpen(_) => 15,
            Self::StillClosing { .. } => 16,
            Self::StillLoaded(_) => 17,
            Self::BeingDestroyed(_) => 18,
            Self::ForeignInstance(_) => 19,
            Self::UnfitInstance { .. } => 20,
            Self::NoInstanceNumber(_) => 21,
            Self::OldIncarnation { .. } => 22,
            Self::NoElementNumber(_) => 23,
            Self::Forbidden { .. } => 24,
            Self::HasSessions { .. } => 25,
            Self::InMap { .. } => 26,
            Self::NoTransaction { .. } => 27,
            Self::WrongMode(_) => 28,
            Self::StillUnloading { .. } => 29,
            Self::NotUpgraded { .. } => 30,
            Self::CopiedDirectory(_) => 31,
            Self::NeedsLevel { .. } => 32,
            Self::Indispensable { .. } => 42,
            Self::Impossible(_) => 43,
            Self::Model(_) => 80,
            Self::NoVersion { .. } => 81,
            Self::CannotLead { .. } => 82,
            Self::Managers(objection) => objection.number(),
            Self::Distribution(objection) => objection.number(),
            Self::Backup(objection) => objection.number(),
            Self::Durability(objection) => objection.number(),
            Self::Roles(objection) => objection.number(),
        }
    }

    /// What to do next; empty when there is nothing to advise.
    #[must_use]
    pub fn hint(&self) -> String {
        match self {
            Self::NoGrid => "Create one: quorate-admin gridCreate NAME -k 3".to_owned(),
            Self::NoDatabase(_) => "Database names are case-sensitive. List them: quorate-admin dbList".to_owned(),
            Self::NoPlace { hint, .. } => hint.clone(),
            Self::NeedsLevel { .. } => "quorate-admin gridUpgrade".to_owned(),
            Self::Managers(objection) => objection.hint(),
            Self::Distribution(objection) => objection.hint(),
            Self::Backup(objection) => objection.hint(),
            Self::Durability(objection) => objection.hint(),
            Self::Roles(_) => String::new(),
            Self::Model(_) => "Nothing was changed. Show the model: quorate-admin modelExport".to_owned(),
            Self::NoVersion { .. } => "List the versions: quorate-admin modelList".to_owned(),
            Self::CannotLead { .. } => "The current leaders are unchanged. See what to repair: quorate-admin \
                 dbStatus"
                .to_owned(),
            Self::Impossible(_) => "Fix that or add instances, then repeat the command. Show the pending changes: \
                 quorate-admin gridBalance"
                .to_owned(),
            Self::Indispensable { .. } => "Wait until the other instances are up and loaded, or stop it anyway with \
                 -force"
                .to_owned(),
            Self::NoInstance(_) | Self::AmbiguousInstance { .. } => {
                "List the instances: quorate-admin gridDisplay".to_owned()
            }
            Self::DatabaseExists(name) | Self::NothingToCreate { name, .. } | Self::BeingDestroyed(name) => {
                format!("Check its status: quorate-admin dbStatus {name} -all")
            }
            Self::InMap { name, .. } => {
                format!(
                    "To destroy the whole database: quorate-admin dbUnload {name}, then quorate-admin dbDestroy {name}"
                )
            }
            Self::NoElement { name, .. } => {
                format!("List its elements: quorate-admin dbStatus {name} -element")
            }
            Self::NotLoaded(name) => format!("Load it first: quorate-admin dbLoad {name}"),
            Self::StillOpen(name) => format!("Close it first: quorate-admin dbClose {name}"),
            Self::StillClosing { name, .. } => {
                format!("Wait until it is closed, or unload it anyway: quorate-admin dbUnload {name} -force")
            }
            Self::HasSessions { name, .. } => {
                format!(
                    "Wait for the sessions to end, or terminate them: quorate-admin dbDisconnect {name} -immediate \
                     -wait"
                )
            }
            Self::StillLoaded(name) => format!("Unload it first: quorate-admin dbUnload {name}"),
            Self::StillUnloading { name, .. } => {
                format!("Wait until it is unloaded: quorate-admin dbUnload {name} -wait")
            }
            Self::NotUpgraded { .. } => {
                "Upgrade those instances one at a time, then repeat: quorate-admin gridUpgrade -finalize".to_owned()
            }
            Self::CopiedDirectory(_) => "Start it with the newest copy of its data directory".to_owned(),
            Self::ForeignInstance(name) => format!(
                "Start it with its original data directory, or give the new instance a different name and address. If \
                 the original directory is lost, first run: quorate-admin instanceReplace {name} -apply"
            ),
            Self::NoTransaction { name, .. } => {
                format!("List the open transactions: quorate-admin xactList {name}")
            }
            Self::WrongMode(_)
            | Self::WrongK(_)
            | Self::GridExists(_)
            | Self::WrongName { .. }
            | Self::AlreadyOpen(_)
            | Self::AlreadyClosed(_)
            | Self::UnfitInstance { .. }
            | Self::NoInstanceNumber(_)
            | Self::OldIncarnation { .. }
            | Self::NoElementNumber(_)
            | Self::Forbidden { .. } => String::new(),
        }
    }
}

fn plural(count: &u32) -> &'static str {
    if *count == 1 { "" } else { "s" }
}
