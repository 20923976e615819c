//! `CREATE`, `DROP` and `ALTER DATABASE`: the changes that SQL sessions ask for. The session checks privileges.
//!
//! ```text
//! Create ─▶ hidden, loaded ─▶ [Claim, copy the template] ─▶ set the owner ─▶ Complete ─▶ open
//!                 └────────────────────── Abort ──────────────────────▶ destroyed
//! ```
//!
//! The active manager drives a creation, so it does not depend on the client's gateway. Sessions see a database only
//! between `Complete` and `Drop`, each of which is one log entry: a crash leaves it whole or gone. Every change is
//! idempotent, because a gateway retries when it does not learn the outcome.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::apply::check_name;
use crate::backup::grid_restore::GridRestore;
use crate::command::{Refused, Reply};
use crate::lifecycle::{Status, Target};
use crate::model::{Database, DatabaseNumber, Isolation, Millis, Model};
use crate::upgrade::{FeatureLevel, require};

/// The feature level of these changes, of [`Options`] and of the CREATEDB attribute.
pub const DATABASES_LEVEL: FeatureLevel = 3;
/// Failed creations whose reasons are kept for their clients.
const FAILURES_MAX: usize = 32;

/// Identifies one `CREATE DATABASE` statement. Chosen at random by its gateway.
pub type RequestId = u64;

/// The locale names of a database; `None` is the default. Never changes, since indexes depend on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Locale {
    /// `LC_COLLATE`.
    pub collate: Option<String>,
    /// `LC_CTYPE`.
    pub ctype: Option<String>,
}

impl Locale {
    /// Whether both names are the defaults.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The options of `CREATE DATABASE` that gateways need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Options {
    /// Its locale.
    pub locale: Locale,
    /// `CONNECTION LIMIT`.
    pub connection_limit: Option<u32>,
    /// `IS_TEMPLATE`.
    pub is_template: bool,
    /// `ALLOW_CONNECTIONS false`.
    pub refuses_connections: bool,
}

impl Options {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The work that remains before a new database is opened.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Creation {
    /// The role to own it; `None` for the superusers.
    pub owner: Option<String>,
    /// The database to copy.
    pub template: Option<DatabaseNumber>,
    /// The task that has begun to copy. No other may continue, because it would read another snapshot.
    pub worker: Option<u64>,
}

/// The reasons of the latest failed creations, oldest first.
pub type Failures = VecDeque<(RequestId, String)>;

/// A database to create.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// Its name.
    pub name: String,
    /// See [`Creation::owner`].
    pub owner: Option<String>,
    /// See [`Creation::template`]. The copy takes its isolation level and its number of replica sets.
    pub template: Option<DatabaseNumber>,
    /// The default isolation level, unless there is a template.
    pub isolation: Option<Isolation>,
    /// The other options.
    pub options: Options,
}

/// A change of a database. `Claim` and `Complete` come from the active manager.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Begins a creation.
    Create {
        /// The statement.
        request: RequestId,
        /// The new database.
        definition: Definition,
        /// The user, for the events.
        by: String,
    },
    /// Reserves the copying for one task. Aborts the creation if another has begun.
    Claim {
        /// The statement.
        request: RequestId,
        /// The task.
        worker: u64,
    },
    /// Opens the database, unless its creation has ended.
    Complete {
        /// The statement.
        request: RequestId,
    },
    /// Destroys the database, unless its creation has ended.
    Abort {
        /// The statement.
        request: RequestId,
        /// For the client.
        reason: String,
    },
    /// Destroys a database in any state, and frees its name at once.
    Drop {
        /// Its number.
        database: DatabaseNumber,
        /// The user, for the events.
        by: String,
    },
    /// Renames a database.
    Rename {
        /// Its number.
        database: DatabaseNumber,
        /// The new name.
        name: String,
        /// The user, for the events.
        by: String,
    },
    /// Sets the options that are given.
    Alter {
        /// Its number.
        database: DatabaseNumber,
        /// `CONNECTION LIMIT`; -1 for none.
        connection_limit: Option<i32>,
        /// `IS_TEMPLATE`.
        is_template: Option<bool>,
        /// `ALLOW_CONNECTIONS`.
        allows_connections: Option<bool>,
        /// The user, for the events.
        by: String,
    },
    /// Creates the databases and roles of a lost grid, for `gridRestore`.
    RestoreGrid(Box<GridRestore>),
}

/// The state of a creation that the model has accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome<'a> {
    /// In progress.
    Pending,
    /// The database was opened.
    Created,
    /// It was aborted for this reason.
    Failed(&'a str),
}

impl Model {
    /// The database of a creation that is in progress.
    #[must_use]
    pub fn being_created(&self, request: RequestId) -> Option<&Database> {
        let database = self.created_by(request)?;
        (database.creation.is_some() && database.target != Target::Destroyed).then_some(database)
    }

    fn created_by(&self, request: RequestId) -> Option<&Database> {
        self.databases.values().find(|database| database.request == Some(request))
    }

    fn failure_of(&self, request: RequestId) -> Option<&str> {
        self.failed_creations.iter().find(|(failed, _)| *failed == request).map(|(_, reason)| reason.as_str())
    }

    /// How far a creation is. Meaningful only in a model that includes its `Create`.
    #[must_use]
    pub fn creation_outcome(&self, request: RequestId) -> Outcome<'_> {
        match self.created_by(request) {
            Some(database) if database.creation.is_none() => Outcome::Created,
            Some(database) if database.target != Target::Destroyed => Outcome::Pending,
            _ => Outcome::Failed(self.failure_of(request).unwrap_or("it was destroyed concurrently")),
        }
    }

    /// Whether each replica set of a new database has a loaded majority.
    ///
    /// # Errors
    /// The reason why the creation cannot succeed.
    pub fn is_ready_to_fill(&self, database: &Database) -> Result<bool, String> {
        if database.target != Target::Loaded {
            return Err("an operator unloaded it".to_owned());
        }
        if let Some(failed) = self.elements_of(database.number).find(|element| element.status == Status::CreateFailed) {
            let instance = self.instances[&failed.instance].full_name();
            return Err(format!("instance {instance} could not create its element: {}", failed.message));
        }
        let loaded = |set| self.members(set).filter(|member| member.status.is_loaded()).count();
        Ok(database.sets.iter().all(|set| loaded(set) * 2 > set.members.len()))
    }

    pub(crate) fn change_databases(&mut self, change: &Change, at: Millis) -> Result<Reply, Refused> {
        require("Managing databases with SQL", DATABASES_LEVEL, self.level)?;
        match change {
            Change::Create { request, definition, by } => self.begin_creation(*request, definition, by, at),
            Change::Claim { request, worker } => Ok(self.claim_creation(*request, *worker, at)),
            Change::Complete { request } => Ok(self.complete_creation(*request, at)),
            Change::Abort { request, reason } => Ok(self.abort_creation(*request, reason, at)),
            Change::Drop { database, by } => {
                let Ok(name) = self.visible(*database).map(|found| found.name.clone()) else {
                    return Ok(self.already());
                };
                self.discard(*database);
                Ok(self.changed(at, format!("database {name} dropped by {by:?}")))
            }
            Change::RestoreGrid(restore) => self.restore_grid(restore, at),
            Change::Rename { database, name, by } => self.rename(*database, name, by, at),
            Change::Alter { database, connection_limit, is_template, allows_connections, by } => {
                let name = self.visible(*database)?.name.clone();
                let options = &mut self.database_mut(*database).options;
                options.connection_limit = connection_limit.map_or(options.connection_limit, |n| n.try_into().ok());
                options.is_template = is_template.unwrap_or(options.is_template);
                options.refuses_connections = allows_connections.map_or(options.refuses_connections, |allows| !allows);
                Ok(self.changed(at, format!("options of database {name} changed by {by:?}")))
            }
        }
    }

    /// A database that sessions can see.
    fn visible(&self, number: DatabaseNumber) -> Result<&Database, Refused> {
        let database = self.databases.get(&number).filter(|database| !database.is_hidden());
        database.ok_or_else(|| Refused::NoDatabase(format!("number {number}")))
    }

    fn begin_creation(
        &mut self,
        request: RequestId,
        definition: &Definition,
        by: &str,
        at: Millis,
    ) -> Result<Reply, Refused> {
        if self.created_by(request).is_some() || self.failure_of(request).is_some() {
            return Ok(self.already());
        }
        let Definition { name, owner, template, options, .. } = definition.clone();
        let (mut replica_sets, mut isolation, mut lineage) = (None, definition.isolation, 0);
        if let Some(template) = template {
            let template = self.visible(template)?;
            template.check_complete()?;
            if template.target < Target::Loaded {
                return Err(Refused::NotLoaded(template.name.clone()));
            }
            (replica_sets, isolation) = (template.sets.len().try_into().ok(), template.isolation);
            // As after a restore: new hidden row ids must differ from the copied ones.
            lineage = template.backups.lineage.wrapping_add(1);
        }
        let number = self.next.database;
        self.create_database(&name, replica_sets, at)?;
        let database = self.database_mut(number);
        (database.isolation, database.backups.lineage, database.options) = (isolation, lineage, options);
        (database.request, database.creation) = (Some(request), Some(Creation { owner, template, worker: None }));
        Ok(self.changed(at, format!("database {name} is being created by {by:?}")))
    }

    fn claim_creation(&mut self, request: RequestId, worker: u64, at: Millis) -> Reply {
        let Some(number) = self.being_created(request).map(|database| database.number) else { return self.already() };
        let database = self.database_mut(number);
        let text = format!("database {} is being copied from its template", database.name);
        match database.creation.as_mut().map(|creation| *creation.worker.get_or_insert(worker)) {
            Some(first) if first == worker => self.changed(at, text),
            _ => self.abort_creation(request, "the active management instance changed during the copy", at),
        }
    }

    fn complete_creation(&mut self, request: RequestId, at: Millis) -> Reply {
        let database = self.being_created(request).filter(|database| database.target == Target::Loaded);
        let Some(number) = database.map(|database| database.number) else { return self.already() };
        let database = self.database_mut(number);
        (database.creation, database.target) = (None, Target::Open);
        let text = format!("database {} is complete, and is to be opened", database.name);
        self.changed(at, text)
    }

    fn abort_creation(&mut self, request: RequestId, reason: &str, at: Millis) -> Reply {
        let Some(database) = self.being_created(request) else { return self.already() };
        let text = format!("database {} was not created: {reason}", database.name);
        self.discard(database.number);
        if self.failed_creations.len() == FAILURES_MAX {
            self.failed_creations.pop_front();
        }
        self.failed_creations.push_back((request, reason.to_owned()));
        self.changed(at, text)
    }

    fn discard(&mut self, number: DatabaseNumber) {
        let database = self.database_mut(number);
        database.target = Target::Destroyed;
        database.give_up_name();
        self.version += 1;
    }

    fn rename(&mut self, number: DatabaseNumber, name: &str, by: &str, at: Millis) -> Result<Reply, Refused> {
        let old = self.visible(number)?.name.clone();
        if old == name {
            return Ok(self.already());
        }
        check_name("Database", name)?;
        if let Some(other) = self.databases.values_mut().find(|other| other.name == name) {
            if other.target != Target::Destroyed {
                return Err(Refused::DatabaseExists(name.to_owned()));
            }
            other.give_up_name();
        }
        name.clone_into(&mut self.database_mut(number).name);
        self.version += 1;
        Ok(self.changed(at, format!("database {old} renamed to {name} by {by:?}")))
    }
}

impl Database {
    /// Whether SQL treats it as nonexistent, because it is being created or destroyed.
    #[must_use]
    pub fn is_hidden(&self) -> bool {
        self.creation.is_some() || self.target == Target::Destroyed
    }

    /// Takes a name that no user can give, for the time until its files are destroyed.
    pub(crate) fn give_up_name(&mut self) {
        self.name = format!("{}~{}", self.name, self.number);
    }
}

#[cfg(test)]
mod tests;
