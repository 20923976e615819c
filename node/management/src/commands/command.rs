//! The entries of the management group's Raft log, and their replies.
//!
//! A command carries all its inputs, including times and identities, so that every replica applies it identically.

use quorate_levels::{FIRST_LEVEL, Feature, FeatureLevel};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::topology::Change;
use super::{backup, databases, distribution, durability, keys, roles};
use crate::model::disconnect::DisconnectMode;
use crate::model::encoding::{DecodeError, decode, encode};
use crate::model::level::{first_level, is_first_level};
use crate::model::lifecycle::Status;
use crate::model::managers::Memberships;
use crate::model::{DatabaseNumber, ElementNumber, InstanceNumber, InstanceSpec, Location, Millis, Model};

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
        /// The feature level that it begins with: one that the binaries of all of them know.
        #[serde(default = "first_level", skip_serializing_if = "is_first_level")]
        level: FeatureLevel,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// An instance wants to be one of the grid's, or returns with other addresses.
    RegisterInstance {
        /// Its declared properties.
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
    #[serde(rename = "instance_room")]
    InstanceDiskSpace {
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
        /// See [`Options::has_auto_placement`](crate::model::options::Options::has_auto_placement).
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        auto_placement: bool,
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
    /// An instance has no session left that such a request concerns.
    Disconnected {
        /// Which.
        instance: InstanceNumber,
        /// Which of its starts.
        incarnation: u64,
        /// The database.
        database: DatabaseNumber,
        /// Number of the request.
        #[serde(rename = "wish")]
        request: u64,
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
    /// Destroys an unloaded database permanently.
    DestroyDatabase {
        /// Name.
        name: String,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// An instance reports the status of its elements.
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
    /// The grid works at this feature level from now on. Binaries that do not know it cannot take part any more.
    FinalizeUpgrade {
        /// Above the one of before.
        level: FeatureLevel,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// Sets [`Model::has_auto_placement`](crate::model::Model::has_auto_placement).
    DefaultPlacement {
        /// Whether it is `auto`.
        is_auto: bool,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// Instances come or go, or an element moves.
    Topology {
        /// The requested operation.
        change: Change,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// A database is to have other replica sets.
    Distribute {
        /// Its name.
        name: String,
        /// The requested operation.
        change: distribution::Change,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// A database is to be backed up, or made from a backup.
    Backup {
        /// Its name.
        name: String,
        /// The requested operation.
        change: backup::Change,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// Starts or ends the continuous backup of the databases that are created from now on.
    GridBackup {
        /// The backup location.
        location: String,
        /// The job that each gets; `None` ends it.
        request: Option<crate::model::backup::BackupRequest>,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// The durability of a database changes, or its phase.
    Durability {
        /// Its name.
        name: String,
        /// The requested operation.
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
    #[serde(rename = "seats_taken")]
    ConfirmMemberships {
        /// The desired memberships. If that has changed since, nothing happens.
        #[serde(rename = "seats")]
        memberships: Memberships,
        /// Proposer's time.
        at_ms: Millis,
    },
    /// The first command in the log of a new era.
    #[serde(rename = "begin_era")]
    BeginGeneration {
        /// The initial model: see [`Model::with_next_generation`].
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
            | Self::InstanceDiskSpace { at_ms, .. }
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
            | Self::GridBackup { at_ms, .. }
            | Self::Durability { at_ms, .. }
            | Self::Databases { at_ms, .. }
            | Self::Roles { at_ms, .. }
            | Self::Keys { at_ms, .. }
            | Self::AddManager { at_ms, .. }
            | Self::RemoveManager { at_ms, .. }
            | Self::ConfirmMemberships { at_ms, .. }
            | Self::BeginGeneration { at_ms, .. }
            | Self::DefaultPlacement { at_ms, .. }
            | Self::FinalizeUpgrade { at_ms, .. } => *at_ms,
        }
    }

    /// The lowest feature level whose binaries understand it.
    #[must_use]
    pub fn level(&self) -> FeatureLevel {
        match self {
            Self::FinalizeUpgrade { level, .. } | Self::CreateGrid { level, .. } => *level,
            Self::InstanceUp { start: Some(_), .. } => 2,
            Self::GridBackup { .. } => Feature::ContinuousGridBackups.level(),
            Self::CreateDatabase { auto_placement: true, .. } | Self::DefaultPlacement { .. } => {
                Feature::HomePlacement.level()
            }
            Self::Databases { .. } => Feature::SqlDatabases.level(),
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
            | Self::ConfirmMemberships { .. } => Feature::ManagementGenerations.level(),
            Self::BeginGeneration { model, .. } => model.level,
            _ => FIRST_LEVEL,
        }
    }

    /// For the log.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode(self.level(), self)
    }

    /// A command from [`Command::encode`].
    ///
    /// # Errors
    /// When the bytes are damaged or of another version; the replica must stop then, since it cannot apply the entry.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode("command", bytes)
    }
}

/// Status of one element, as its instance sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElementReport {
    /// Which.
    pub element: ElementNumber,
    /// The current status; statuses that passed in between may be left out.
    pub status: Status,
    /// Reason of a failure, or progress; may be empty.
    pub message: String,
    /// At which attempt it failed, if the status is a failure.
    #[serde(default)]
    pub failed_at: Option<u32>,
    /// Its log position and epochs, if it waits for seed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "recollection")]
    pub recovery_state: Option<crate::model::durability::RecoveryState>,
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
