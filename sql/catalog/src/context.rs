//! What casts, operators and functions may ask of the session in which they are evaluated. Those who evaluate them implement it.

mod routine_call;
pub mod testing;

pub use routine_call::RoutineCall;

use std::net::SocketAddr;
use std::sync::Arc;

use crate::catalog::{Catalog, OutdatedObject, Rights, SearchPath, Table};
use crate::corrections::Semantics;
use crate::databases::{Ctype, DatabaseInfo, Stemmers};
use crate::error::Error;
use crate::format::FormatSettings;
use crate::replication::ReplicationCall;
use crate::session_registry::{AdvisoryLock, Signal};
use crate::settings::DEFAULT_SEARCH_PATH;
use crate::types::Type;
use crate::value::Value;
use quorate_sql_types::extended::xid::Xid;

/// What is asked of a sequence, which is named by its OID.
#[derive(Clone, Copy, Debug)]
pub enum SequenceCall {
    /// `nextval`.
    Next(u32),
    /// `currval`.
    Current(u32),
    /// `lastval`.
    Last,
    /// `setval`, with the value and `is_called`.
    Set(u32, i64, bool),
    /// Where it stands; NULL if that number was not given out, unless `true` asks for it all the same.
    Position(u32, bool),
}

/// A function's change to its session, which other sessions learn of later.
#[derive(Clone, Copy, Debug)]
pub enum SessionCall<'a> {
    /// `pg_advisory_unlock`.
    Unlock(AdvisoryLock),
    /// `pg_advisory_unlock_all`.
    UnlockAll,
    /// `pg_notify`, with channel and payload.
    Notify(&'a str, &'a str),
}

/// A function's request that other instances have to answer.
#[derive(Clone, Copy, Debug)]
pub enum GridCall {
    /// `pg_advisory_lock` and its kin.
    Lock {
        /// Which, and how.
        lock: AdvisoryLock,
        /// It is given up when the transaction ends.
        for_transaction: bool,
        /// It is waited for, and not tried.
        waits: bool,
    },
    /// `pg_cancel_backend` and `pg_terminate_backend`.
    Signal(i32, Signal),
    /// `pg_blocking_pids`.
    Blockers(i32),
    /// `pg_stat_statements_reset`.
    ResetStatements,
}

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

/// What evaluation may ask of the session. Times are microseconds since 2000-01-01 UTC, as in `Value::TimestampTz`.
pub trait EvalContext: Send + Sync {
    /// When the transaction began: `now()`.
    fn transaction_timestamp(&self) -> i64;
    /// When the statement arrived.
    fn statement_timestamp(&self) -> i64;
    /// The time now.
    fn clock_timestamp(&self) -> i64 {
        crate::value::timestamp_from_system(std::time::SystemTime::now())
    }
    /// Time zone, date style and the other settings on which text depends.
    fn format(&self) -> &FormatSettings;
    /// The value of a setting, as SHOW prints it; `None` if there is none of that name.
    fn setting(&self, name: &str) -> Option<String>;
    /// Asks for a setting to be changed once the statement has ended well; its value then, as SHOW prints it.
    ///
    /// # Errors
    /// 42704 for an unknown name, 22023 for a value that makes no sense, 55P02 for what cannot be changed.
    fn change_setting(&self, name: &str, value: &str, local: bool) -> Result<String, Error>;
    /// The database connected to.
    fn database(&self) -> &str;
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
    /// What the current user may do.
    ///
    /// # Errors
    /// 28000 or 42501 if it is nobody any more.
    fn rights(&self) -> Result<std::sync::Arc<Rights>, Error> {
        Rights::of_session(Default::default(), self.user(), None, None).map(Into::into)
    }
    /// The OID of the database connected to.
    fn database_oid(&self) -> u32 {
        crate::catalog::oids::DATABASE
    }
    /// The ICU collation of strings that have none of their own; `None` for byte order.
    fn default_collation(&self) -> Option<Arc<str>> {
        None
    }

    /// The `LC_CTYPE` of the database connected to.
    fn ctype(&self) -> Ctype {
        Ctype::Unicode
    }
    /// The option STEMMERS of the database connected to.
    fn stemmers(&self) -> Stemmers {
        Stemmers::default()
    }
    /// All databases, each with the role that owns it.
    ///
    /// # Errors
    /// 0A000 unless the caller is awaited.
    fn databases(&self) -> Result<Vec<(DatabaseInfo, Option<String>)>, Error> {
        Ok(vec![(DatabaseInfo::new(self.database_oid(), self.database()), None)])
    }
    /// The session's search path.
    ///
    /// # Errors
    /// As [`EvalContext::rights`].
    fn search_path(&self) -> Result<SearchPath<'_>, Error> {
        Ok(SearchPath { setting: DEFAULT_SEARCH_PATH, rights: self.rights()? })
    }
    /// The version of the rows that the transaction writes; `None` outside a session.
    fn written_xmin(&self) -> Option<Xid> {
        None
    }
    /// The key of the row of this table that a cursor is positioned on.
    ///
    /// # Errors
    /// 34000 if there is no such cursor, 24000 if it is on no such row.
    fn cursor_key(&self, cursor: &str, table: &crate::catalog::Table) -> Result<Arc<[u8]>, Error> {
        let _ = (cursor, table);
        Err(Error::unsupported("WHERE CURRENT OF in this place", ""))
    }
    /// The transaction's values of `ctid`; `None` outside a session.
    fn row_identifiers(&self) -> Option<&std::sync::Mutex<crate::row_identifiers::RowIdentifiers>> {
        None
    }
    /// The identifier of the snapshot that the session has exported for this transaction.
    fn exported_snapshot(&self) -> Option<String> {
        None
    }
    /// The process id that was reported to the client.
    fn backend_pid(&self) -> i32;
    /// `None` for a session without a network connection.
    fn endpoints(&self) -> Option<Endpoints> {
        None
    }
    /// The number of full scans of the table with this OID, by all gateways.
    ///
    /// # Errors
    /// 0A000 unless the caller is awaited.
    fn table_scans(&self, _oid: u32) -> Result<u64, Error> {
        Ok(0)
    }
    /// Whether the system catalog of this name has a row with this OID.
    ///
    /// # Errors
    /// As [`EvalContext::rights`].
    fn has_system_row(&self, _catalog: &str, _oid: u32) -> Result<bool, Error> {
        Ok(false)
    }
    /// All rows of the system catalog of this name.
    ///
    /// # Errors
    /// As [`EvalContext::rights`].
    fn system_rows(&self, _catalog: &str) -> Result<Vec<crate::value::Row>, Error> {
        Ok(Vec::new())
    }
    /// The text of the statement that the client sent.
    fn current_query(&self) -> Option<String> {
        None
    }
    /// `pg_trigger_depth()`.
    fn trigger_depth(&self) -> u32 {
        0
    }
    /// What `version()` says.
    fn version(&self) -> String {
        format!("PostgreSQL 15.0 (Quorate {})", env!("CARGO_PKG_VERSION"))
    }
    /// A random number in [0, 1).
    fn random(&self) -> f64 {
        rand::random()
    }
    /// Calls on a sequence.
    ///
    /// # Errors
    /// 42809 for another relation, 25006, 2200H, 22003, 55000, and those of transactions.
    fn sequence(&self, call: SequenceCall) -> Result<Value, Error> {
        Err(Error::internal(format!("{call:?} outside a session")))
    }
    /// Runs a user-defined routine without access to tables. Returns its value, or the rows of a set.
    ///
    /// # Errors
    /// 0A000 if it reads or writes a table, and the errors of the routine.
    fn call_routine(&self, call: &RoutineCall, _arguments: Vec<Value>) -> Result<Vec<Value>, Error> {
        Err(Error::unsupported(format_args!("calling {}() outside a session", call.routine.name), ""))
    }
    /// Calls that concern other sessions and need no wait.
    ///
    /// # Errors
    /// 22023 and 54000.
    fn call_session(&self, call: SessionCall<'_>) -> Result<Value, Error> {
        Err(Error::internal(format!("{call:?} outside a session")))
    }
    /// Calls that wait for other instances.
    ///
    /// # Errors
    /// 55P03, those of transactions, and 0A000 unless the caller is awaited.
    fn call_grid(&self, call: GridCall) -> Result<Value, Error> {
        Err(Error::internal(format!("{call:?} outside a session")))
    }
    /// Calls about logical replication. The rows are those of the function; there are none while it is waiting.
    ///
    /// # Errors
    /// 42501, 42704, 55000, 55006, those of transactions, and 0A000 unless the caller is awaited.
    fn call_replication(&self, call: ReplicationCall) -> Result<Vec<crate::value::Row>, Error> {
        Err(Error::internal(format!("{call:?} outside a session")))
    }
    /// A stored expression over a table as PostgreSQL prints it; `ty` is that of the column which it fills.
    fn deparse(&self, table: &Table, text: &str, ty: Option<&Type>, pretty: bool) -> String {
        let _ = (table, ty, pretty);
        text.to_owned()
    }
    /// The query of a view as `pg_get_viewdef` prints it; lists are wrapped at `width`.
    fn view_definition(&self, _view: &Table, _pretty: bool, _width: Option<usize>) -> Option<String> {
        None
    }
    /// The body of a routine with the present names of the objects that it uses.
    ///
    /// # Errors
    /// 0A000 if no text would mean the same.
    fn routine_body(&self, routine: &crate::catalog::Routine) -> Result<crate::parse::ddl::RoutineBody, Error> {
        Ok(routine.body.clone())
    }
    /// A condition of a policy as `pg_policies` prints it.
    fn policy_definition(&self, _table: &Table, _condition: &crate::catalog::PolicyCondition) -> Option<String> {
        None
    }
    /// As [`EvalContext::deparse`], for WHEN of a trigger.
    fn deparse_trigger_condition(&self, table: &Table, text: &str, pretty: bool) -> String {
        let _ = (table, pretty);
        text.to_owned()
    }
    /// The newest semantics that every binary in the grid implements.
    fn grid_semantics(&self) -> Semantics {
        Semantics::CURRENT
    }
    /// The objects of the catalog that predate a correction of their results.
    fn outdated_objects(&self) -> Vec<OutdatedObject> {
        Vec::new()
    }
    /// As [`crate::storage::Database::table_statistics`].
    fn table_statistics(&self, table: &Table) -> Option<std::sync::Arc<crate::table_statistics::TableStatistics>> {
        let _ = table;
        None
    }
    /// The same for showing them in a system table, which does not count as a use of the table.
    fn displayed_statistics(&self, table: &Table) -> Option<std::sync::Arc<crate::table_statistics::TableStatistics>> {
        self.table_statistics(table)
    }
    /// The same, but a table without recent estimates is sampled during the call.
    ///
    /// # Errors
    /// The errors of reading the table.
    fn sampled_statistics(
        &self,
        table: &Table,
    ) -> Result<std::sync::Arc<crate::table_statistics::TableStatistics>, Error> {
        self.table_statistics(table).ok_or_else(|| Error::internal("sampling a table outside a session"))
    }
    /// Whether the open transaction added this label to the enum with this OID.
    fn is_uncommitted_label(&self, _oid: u32, _label: &crate::types::EnumLabel) -> bool {
        false
    }

    /// The tables; `None` where there are none to tell of.
    fn catalog(&self) -> Option<&Catalog> {
        None
    }
    /// The OID of a relation by its name as written (perhaps quoted, perhaps with a schema): `'t'::regclass`.
    ///
    /// # Errors
    /// 0A000 for a name in another database, 42601 for one with too many parts, 42501 without USAGE on its schema.
    fn relation_oid(&self, name: &str) -> Result<Option<u32>, Error> {
        let _ = name;
        Ok(None)
    }
    /// Whether a relation's name alone means it, as the search path is; `None` if there is none of this OID.
    fn relation_is_visible(&self, oid: u32) -> Option<bool> {
        let _ = oid;
        None
    }
    /// The name of a relation, quoted where needed: `regclass` as text.
    fn relation_name(&self, oid: u32) -> Option<String> {
        let _ = oid;
        None
    }
}
