//! The databases of the grid, as a session lists, creates, alters and drops them. The session checks privileges.
//!
//! No change is part of a transaction. When a change returns, every running gateway knows of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_async_trait::async_trait;

use super::{Database, Isolation};
use crate::databases::DatabaseInfo;
use crate::error::Error;
use crate::parse::database::DatabaseOptions;

/// A database to create.
#[derive(Clone, Debug)]
pub struct NewDatabase {
    /// Its name and options; the OID is ignored.
    pub info: DatabaseInfo,
    /// `None` for the superusers.
    pub owner: Option<String>,
    /// The OID of the database to copy.
    pub template: Option<u32>,
    /// Its default isolation level. A copy takes that of its template instead.
    pub isolation: Isolation,
    /// Whether SEQUENCES is `ordered`; `None` for the template's option, or else the grid's default.
    pub has_ordered_sequences: Option<bool>,
    /// Whether PLACEMENT is `auto`; `None` for the template's option, or else `hash`.
    pub has_auto_placement: Option<bool>,
}

/// A change of an existing database.
#[derive(Clone, Debug)]
pub enum DatabaseChange {
    /// Destroys it, and ends its sessions.
    Drop,
    /// Gives it this name, and ends its sessions.
    Rename(String),
    Options(DatabaseOptions),
}

/// The sessions of one database on all gateways.
#[derive(Clone, Debug, Default)]
pub struct DatabaseSessions {
    /// The process id and user of each session.
    pub sessions: Vec<(i32, String)>,
    /// The name of an instance that is recorded as up and did not answer.
    pub unreachable: Option<String>,
}

/// The response of one session registry, after the OID and the name of its database.
pub type DatabaseResponse = (u32, String, Vec<u8>);

/// The databases of the grid, as one gateway knows them.
#[async_trait]
pub trait Databases: Send + Sync {
    /// All databases, ordered by name.
    fn list(&self) -> Vec<DatabaseInfo>;

    /// The owners, by database OID. Omits a database that the superusers own, and may be out of date for one that
    /// is unavailable: not for privilege checks.
    async fn owners(&self) -> BTreeMap<u32, String>;

    /// A database for a session. Errors: 3D000, 57P03 unless it is open.
    fn open(&self, name: &str) -> Result<Arc<dyn Database>, Error>;

    /// The sessions of a database. Sends one request to every gateway.
    async fn sessions(&self, name: &str) -> DatabaseSessions;

    /// The process ids of a role's sessions in all databases, at the gateways that respond. Needs feature level 5.
    async fn sessions_of_role(&self, role: &str) -> Vec<i32>;

    /// Sends a request to the session registries of all databases, built-in ones included. Returns the responses of
    /// each instance, or `None` for one that does not respond. Needs feature level 5.
    async fn request_all_registries(&self, request: &[u8]) -> Vec<Option<Vec<DatabaseResponse>>>;

    /// Creates and opens a database on behalf of the user `by`. If `interrupt` completes first, the creation is
    /// aborted with its error. After an error other than 40003 the database does not exist.
    async fn create(&self, new: NewDatabase, by: &str, interrupt: BoxFuture<'_, Error>) -> Result<(), Error>;

    /// Changes a database on behalf of the user `by`.
    async fn change(&self, database: &DatabaseInfo, change: DatabaseChange, by: &str) -> Result<(), Error>;
}
