//! The entries that sessions and logins add to an instance's audit log.
//!
//! No entry holds a password or a row's value: statements are recorded without their constants.

use std::net::SocketAddr;

use futures::future::BoxFuture;
use serde::Serialize;

/// The subject of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AuditEvent {
    Login,
    /// A change of a definition, of a database or of its default settings.
    Ddl,
    /// A change of privileges.
    Grant,
    /// A change of a role or of its members.
    Role,
    /// Any other statement, which is recorded only if it lacks a privilege.
    #[default]
    Statement,
    /// The end of a transaction that has recorded statements, or a rollback to one of its savepoints.
    Transaction,
    /// An action that the grid took by itself, or a change of its state.
    Grid,
}

/// The stage or result of an action.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AuditOutcome {
    /// It is about to run.
    Asked,
    #[default]
    Accepted,
    Denied,
    Failed,
    /// It may or may not have taken effect.
    Unknown,
}

/// One line of the audit log. Absent fields are omitted.
#[derive(Clone, Debug, Default, Serialize)]
pub struct AuditEntry<'a> {
    pub event: AuditEvent,
    pub outcome: AuditOutcome,
    /// The statement has succeeded, but its transaction may still be rolled back.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub pending: bool,
    /// How many of the latest pending statements a `ROLLBACK TO` has undone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undone: Option<usize>,
    /// The role that logged in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<&'a str>,
    /// The role that acts, if it is another one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<SocketAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub database: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pid: Option<i32>,
    /// The statement's tag, such as `DROP TABLE`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub statement: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sqlstate: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<&'a str>,
}

/// An instance's audit log.
pub trait AuditLog: Send + Sync + std::fmt::Debug {
    /// Adds an entry with the current time. Never blocks; the entry reaches the disk soon.
    fn record(&self, entry: &AuditEntry<'_>);

    /// Completes when all entries so far are on disk, or the disk has failed to store them in time.
    fn sync(&self) -> BoxFuture<'_, ()>;
}
