//! The errors of commands, with the numbers and hints that operators see.
//!
//! A refusal is deterministic and leaves the model unchanged.

use quorate_levels::FeatureLevel;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::managers::ManagerError;
use super::{backup, distribution, durability, roles};
use crate::model::{ElementNumber, InstanceNumber};

/// Why a command was refused. The texts are the operators' messages.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Refused {
    /// Nothing can be done before `gridCreate`.
    #[error("No grid exists yet")]
    NoGrid,
    /// The instance is in no grid either, but there are signs that it was in one.
    #[error("This instance has belonged to a grid, but its data directory is empty")]
    EmptyDirectory,
    /// There is no database of this name.
    #[error("Database {0} does not exist")]
    NoDatabase(String),
    /// `gridCreate` has already run.
    #[error("Grid {0} already exists")]
    GridExists(String),
    /// This k is not supported.
    #[error("k must be 1, 2, 3 or 5, not {0}")]
    WrongK(u32),
    /// An invalid name.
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
    /// The instances do not allow the requested layout.
    #[error("Database {name} cannot be placed: {why}")]
    NoPlace {
        /// Database.
        name: String,
        /// The unmet requirement.
        why: String,
        /// The remedy.
        hint: String,
    },
    /// `host[.instance]` names no instance.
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
    /// The element to create already exists.
    #[error("Database {name} has no failed creation to retry on {instance}: element {element} there is {status}")]
    NothingToCreate {
        /// Database.
        name: String,
        /// Element.
        element: ElementNumber,
        /// `host.instance`.
        instance: String,
        /// The element's status.
        status: String,
    },
    /// Elements that hold rows of the database cannot be destroyed individually.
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
    /// The database is already open.
    #[error("Database {0} is already open")]
    AlreadyOpen(String),
    /// The database must be loaded before it is opened.
    #[error("Database {0} is not loaded")]
    NotLoaded(String),
    /// The database is already closed.
    #[error("Database {0} is already closed")]
    AlreadyClosed(String),
    /// The database must be closed before it is unloaded.
    #[error("Database {0} is open")]
    StillOpen(String),
    /// The database cannot be unloaded while elements are closing.
    #[error("Database {name} is closing: {elements} of its elements are not closed yet")]
    StillClosing {
        /// Database.
        name: String,
        /// How many.
        elements: usize,
    },
    /// The database must be unloaded before it is destroyed.
    #[error("Database {0} is loaded")]
    StillLoaded(String),
    /// The database is being destroyed.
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
    /// The sender has restarted since, or is recorded as down.
    #[error("Instance number {instance} {}", describe_stale_incarnation(*.known, *.given))]
    OldIncarnation {
        /// The instance.
        instance: InstanceNumber,
        /// The newest known incarnation.
        known: u64,
        /// The sender's incarnation.
        given: u64,
    },
    /// No element has this number.
    #[error("Element {0} does not exist")]
    NoElementNumber(ElementNumber),
    /// The database cannot be unloaded while it has sessions.
    #[error("Database {name} has {sessions} session{}", plural(.sessions))]
    HasSessions {
        /// Database.
        name: String,
        /// How many.
        sessions: u32,
    },
    /// The transaction to roll back has ended or never existed.
    #[error("Database {name} has no open transaction {id}")]
    NoTransaction {
        /// Database.
        name: String,
        /// As given.
        id: String,
    },
    /// An unknown disconnect mode.
    #[error("Disconnect mode must be transactional, immediate or abort, not {0}")]
    WrongMode(String),
    /// A status transition that is not allowed.
    #[error("Element {element} cannot go from {from} to {to}")]
    Forbidden {
        /// The element.
        element: ElementNumber,
        /// The old status.
        from: String,
        /// The new status.
        to: String,
    },
    /// The upgrade cannot be finalized because it has not reached every instance.
    #[error("The upgrade to feature level {level} cannot be finalized: {instances}")]
    NotUpgraded {
        /// The level that some binaries support.
        level: FeatureLevel,
        /// The instances that do not, and their versions.
        instances: String,
    },
    /// Two processes claim to be the same incarnation of an instance.
    #[error("Instance number {0} was started on an outdated copy of its data directory")]
    CopiedDirectory(InstanceNumber),
    /// The database cannot be destroyed while elements are unloading.
    #[error("Database {name} is being unloaded: {elements} of its elements are not unloaded yet")]
    StillUnloading {
        /// Database.
        name: String,
        /// How many.
        elements: usize,
    },
    /// The command needs a higher feature level. Older binaries, which may still take over, would not understand it.
    #[error("{what} needs feature level {needed}, and this grid works at level {level} until its upgrade is finalized")]
    NeedsLevel {
        /// The command.
        what: String,
        /// The required level.
        needed: FeatureLevel,
        /// The grid's level.
        level: FeatureLevel,
    },
    /// The instance cannot be stopped, because a majority depends on it.
    #[error("Without instance {instance}, {group} would have no majority")]
    Indispensable {
        /// `host.instance`.
        instance: String,
        /// A replica set, or management.
        group: String,
    },
    /// There are too few hosts, disks or copies for the requested topology.
    #[error("Cannot make this change to the instances: {0}")]
    Impossible(String),
    /// The change is inconsistent with the rest of the model.
    #[error("Cannot make this change to the model: {0}")]
    Model(String),
    /// The version never existed or is no longer kept.
    #[error("The model has no version {version}: versions {oldest} to {latest} are kept")]
    NoVersion {
        /// The requested value.
        version: u64,
        /// The oldest version that is kept.
        oldest: u64,
        /// The version of the draft.
        latest: u64,
    },
    /// An instance is unfit to lead.
    #[error("Instance {instance} cannot lead now: {why}")]
    CannotLead {
        /// `host.instance`.
        instance: String,
        /// The reason.
        why: String,
    },
    /// A change of the management group was refused.
    #[error(transparent)]
    Managers(#[from] ManagerError),
    /// A change of replica sets was refused.
    #[error(transparent)]
    Distribution(#[from] distribution::DistributionError),
    /// A backup or restore was refused.
    #[error(transparent)]
    Backup(#[from] backup::BackupError),
    /// The durability of a database forbids it.
    #[error(transparent)]
    Durability(#[from] durability::DurabilityError),
    /// A change of roles or keys was refused.
    #[error(transparent)]
    Roles(#[from] roles::AccessError),
}

/// Explains why this incarnation of an instance is refused.
fn describe_stale_incarnation(known: u64, given: u64) -> String {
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
            // Both share one number, which makes clients of all releases try their next address.
            Self::NoGrid | Self::EmptyDirectory => 1,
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
            Self::Managers(error) => error.number(),
            Self::Distribution(error) => error.number(),
            Self::Backup(error) => error.number(),
            Self::Durability(error) => error.number(),
            Self::Roles(error) => error.number(),
        }
    }

    /// The next step; empty when there is nothing to advise.
    #[must_use]
    pub fn hint(&self) -> String {
        match self {
            Self::NoGrid => {
                "Instances with bootstrap_k form one as soon as all their management_peers run. Otherwise create one: \
                 quorate-admin gridCreate NAME -k 3"
                    .to_owned()
            }
            Self::EmptyDirectory => {
                "If its disk is not mounted, mount it and restart the instance. If other instances \
                 still run the grid, replace this one there with quorate-admin instanceReplace, and list them in its \
                 management_peers. If the whole grid is lost or was wiped on purpose, create it again with \
                 quorate-admin gridCreate NAME -k K, and continue with gridRestore or dbCreate"
                    .to_owned()
            }
            Self::NoDatabase(_) => "Database names are case-sensitive. List them: quorate-admin dbList".to_owned(),
            Self::NoPlace { hint, .. } => hint.clone(),
            Self::NeedsLevel { .. } => "quorate-admin gridUpgrade".to_owned(),
            Self::Managers(error) => error.hint(),
            Self::Distribution(error) => error.hint(),
            Self::Backup(error) => error.hint(),
            Self::Durability(error) => error.hint(),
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
