//! The description of the grid that is stored with each database's backups: roles, revocations and settings.
//!
//! Every description covers the whole grid, so the latest one at a location is enough for `gridRestore`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_levels::Feature;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::backup_identity::DatabaseIdentity;
use super::backup_schedule::ScheduleDefinition;
use super::database::Database;
use super::encoding::{self, DecodeError};
use super::grid_options::GridOptions;
use super::ids::{DatabaseNumber, Millis, SetId};
use super::lifecycle::Target;
use super::options::{Isolation, Options};
use super::roles::Role;
use super::state::Model;

/// A stored description.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GridDescriptor {
    /// When it was made. Orders the descriptions of different grids.
    pub saved_ms: Millis,
    /// The sequence of the model. Orders the descriptions of one grid.
    pub sequence: u64,
    /// The database whose backups it is stored with.
    pub database: DatabaseNumber,
    /// The content.
    pub grid: GridState,
    /// The retention of the job that has stored it, which a promoted standby continues. From feature level 5 on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<u32>,
    /// See `keep`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_seconds: Option<u64>,
}

/// The state of a grid, apart from its rows and its instances.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GridState {
    /// Identifies the grid.
    pub uuid: Uuid,
    /// Copies of every row.
    pub k: u32,
    /// Sessions had to authenticate.
    pub is_secured: bool,
    /// The roles have their password verifiers.
    pub has_passwords: bool,
    /// By name.
    pub roles: BTreeMap<String, Role>,
    /// Fingerprints of the certificate keys that the grid refused.
    pub revoked: BTreeSet<String>,
    /// All databases, also those without backups.
    pub databases: BTreeMap<DatabaseNumber, DatabaseSettings>,
    /// `None` below the feature level of grid options.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub options: Option<GridOptions>,
    /// The backup schedules, by location.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub schedules: BTreeMap<String, ScheduleDefinition>,
}

/// The settings of a database that its catalog does not contain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DatabaseSettings {
    /// Its current name, which may differ from the folder of its backups.
    pub name: String,
    /// The default isolation level.
    pub isolation: Option<Isolation>,
    /// The options of `CREATE DATABASE`.
    pub options: Options,
    /// The database had durability 0.
    pub is_relaxed: bool,
    /// The database was not open.
    pub is_closed: bool,
    /// The [`first_slots`](super::distribution::Distribution::first_slots) for a restore. Only the description in the
    /// database's own folder has them, because they are large.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slots: Option<Vec<SetId>>,
    /// See [`Backups::identity`](super::backup::Backups::identity).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<String>,
}

impl GridState {
    /// Whether the backups of the database with this number have this identity.
    pub(crate) fn has_identity(&self, number: DatabaseNumber, identity: DatabaseIdentity) -> bool {
        match self.databases.get(&number).and_then(|settings| settings.identity.as_deref()) {
            Some(inherited) => DatabaseIdentity::parse(inherited) == Some(identity),
            None => (self.uuid, number) == (identity.grid, identity.number),
        }
    }
}

impl DatabaseSettings {
    fn of(database: &Database, with_slots: bool) -> Self {
        Self {
            name: database.name.clone(),
            isolation: database.isolation,
            options: database.options.clone(),
            is_relaxed: database.durability.is_zero,
            is_closed: database.target != Target::Open,
            slots: with_slots.then(|| database.map.renumbered()).flatten(),
            identity: database.backups.identity.clone(),
        }
    }
}

impl GridDescriptor {
    /// Describes the grid for the backups of `database`. `None` below the feature level of descriptions.
    #[must_use]
    pub fn of(model: &Model, database: DatabaseNumber, has_passwords: bool, now: Millis) -> Option<Self> {
        let grid = model.grid.as_ref().filter(|_| model.level >= Feature::GridBackups.level())?;
        let mut roles = model.roles.all.clone();
        if !has_passwords {
            roles.values_mut().for_each(|role| role.verifier = None);
        }
        let has_slots = model.level >= Feature::RestoredSlots.level();
        let visible = model.databases.values().filter(|database| !database.is_hidden());
        let grid = GridState {
            uuid: grid.uuid,
            k: grid.k,
            is_secured: model.roles.seed.is_some(),
            has_passwords,
            roles,
            revoked: model.refused_keys(),
            databases: visible
                .map(|it| (it.number, DatabaseSettings::of(it, has_slots && it.number == database)))
                .collect(),
            options: (model.level >= Feature::GridOptions.level()).then_some(model.options),
            schedules: model.backup_schedules.iter().map(|(to, it)| (to.clone(), it.definition.clone())).collect(),
        };
        Some(Self { saved_ms: now, sequence: model.sequence, database, grid, keep: None, keep_seconds: None })
    }

    /// The settings of the database whose backups it is stored with, if those have this identity.
    pub(crate) fn settings_of(&self, identity: DatabaseIdentity) -> Option<&DatabaseSettings> {
        self.grid.databases.get(&self.database).filter(|_| self.grid.has_identity(self.database, identity))
    }

    /// The grouping of slots for a restore from the folder of this description.
    pub(crate) fn slots(&self) -> Option<Vec<SetId>> {
        self.grid.databases.get(&self.database)?.slots.clone()
    }

    /// The on-disk format.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encoding::encode(Feature::GridBackups.level(), self)
    }

    /// Reads the result of [`GridDescriptor::encode`].
    ///
    /// # Errors
    /// If the bytes are damaged or of a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        encoding::decode("state in the backup", bytes)
    }
}
