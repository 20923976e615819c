//! The session as functions see it. The defaults are for evaluation outside a session.

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_sql_types::extended::xid::Xid;

use crate::catalog::{Rights, SearchPath, Table, oids};
use crate::databases::DatabaseInfo;
use crate::error::Error;
use crate::row_identifiers::RowIdentifiers;
use crate::settings::DEFAULT_SEARCH_PATH;

/// The two ends of a client's connection.
#[derive(Clone, Copy, Debug)]
pub struct Endpoints {
    /// The address from which the client connected.
    pub client: SocketAddr,
    /// The address at which the gateway accepted it.
    pub server: SocketAddr,
    /// When the gateway started, as a `timestamptz`.
    pub server_started: i64,
}

/// A named prepared statement.
#[derive(Clone)]
pub struct PreparedStatement {
    /// The statement that it runs.
    pub parsed: crate::parse::Parsed,
    /// The text that the client sent.
    pub source: Arc<crate::parse::Source>,
    /// The types of its parameters.
    pub parameters: Vec<crate::types::Type>,
    /// The domain of each parameter that has one.
    pub domains: Vec<Option<u32>>,
    /// The settings under which its literals were written.
    pub literal_format: Option<crate::format::FormatSettings>,
    /// When it was prepared, as a `timestamptz`.
    pub time: i64,
    /// It comes from PREPARE, and not from a protocol message.
    pub is_from_sql: bool,
}

/// The properties of a cursor that `pg_cursors` shows.
#[derive(Clone)]
pub struct OpenCursor {
    /// The DECLARE statement, or the query of a routine's cursor.
    pub statement: Arc<str>,
    pub is_holdable: bool,
    pub is_scrollable: bool,
    /// When the statement that opened it arrived, as a `timestamptz`.
    pub time: i64,
}

/// The identity and the state of the session.
pub trait SessionInfo {
    /// The database connected to.
    fn database(&self) -> &str;
    /// The OID of the database connected to.
    fn database_oid(&self) -> u32 {
        oids::DATABASE
    }
    /// All databases, each with the role that owns it.
    ///
    /// # Errors
    /// 0A000 unless the caller is awaited.
    fn databases(&self) -> Result<Vec<(DatabaseInfo, Option<String>)>, Error> {
        Ok(vec![(DatabaseInfo::new(self.database_oid(), self.database()), None)])
    }
    /// The current user.
    fn user(&self) -> &str;
    /// The method and the identity of the authentication; `None` if the client was trusted.
    fn system_user(&self) -> Option<&str> {
        None
    }
    /// The user who connected.
    fn session_user(&self) -> &str {
        self.user()
    }
    /// The privileges of the current user.
    ///
    /// # Errors
    /// 28000 or 42501 if that role no longer exists.
    fn rights(&self) -> Result<Arc<Rights>, Error>;
    /// The session's search path.
    ///
    /// # Errors
    /// As [`Self::rights`].
    fn search_path(&self) -> Result<SearchPath<'_>, Error> {
        Ok(SearchPath { setting: DEFAULT_SEARCH_PATH, rights: self.rights()? })
    }
    /// The process id that was reported to the client.
    fn backend_pid(&self) -> i32;
    /// `None` for a session without a network connection.
    fn endpoints(&self) -> Option<Endpoints> {
        None
    }
    /// The result of `version()`.
    fn version(&self) -> String {
        format!("PostgreSQL 15.0 (Quorate {})", env!("CARGO_PKG_VERSION"))
    }
    /// The text of the statement that the client sent.
    fn current_query(&self) -> Option<String> {
        None
    }
    /// `pg_trigger_depth()`.
    fn trigger_depth(&self) -> u32 {
        0
    }
    /// The version of the rows that the transaction writes; `None` outside a session.
    fn written_xmin(&self) -> Option<Xid> {
        None
    }
    /// The key of the row of this table that a cursor is positioned on.
    ///
    /// # Errors
    /// 34000 if there is no such cursor, 24000 if it is on no such row.
    fn cursor_key(&self, cursor: &str, table: &Table) -> Result<Arc<[u8]>, Error> {
        let _ = (cursor, table);
        Err(Error::unsupported("WHERE CURRENT OF in this place", ""))
    }
    /// The prepared statements of the session, by name.
    fn prepared_statements(&self) -> Vec<(String, PreparedStatement)> {
        Vec::new()
    }
    /// The open cursors of the session, by name.
    fn cursors(&self) -> Vec<(String, OpenCursor)> {
        Vec::new()
    }
    /// The transaction's values of `ctid`; `None` outside a session.
    fn row_identifiers(&self) -> Option<&Mutex<RowIdentifiers>> {
        None
    }
    /// The identifier of the snapshot that the session has exported for this transaction.
    fn exported_snapshot(&self) -> Option<String> {
        None
    }
}
