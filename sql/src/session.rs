//! A client session: its settings, prepared statements and transaction block, and the execution of its statements.
//!
//! The gateway turns protocol messages into calls of [`Session`], and never parses SQL itself.
//!
//! - Simple queries: [`Session::script`], then [`Script::next`] until it returns `None`.
//! - Extended queries: [`Session::prepare`], [`Session::execute`] and [`Session::sync`]. Outside a block, everything
//!   between two Syncs is one implicit transaction. If a Sync directly follows an Execute, the gateway passes
//!   `then_sync = true`. The transaction then commits before the response is sent, so a serialization conflict (40001)
//!   can be retried instead of reported.
//! - When an async method returns `Err`, the session has already failed or ended its transaction; `status` says which.
//!   For all other errors, including protocol errors, the gateway calls [`Session::fail`].
//!
//! After a serialization conflict, a statement is retried automatically if the client has seen no result of its
//! transaction, that is, if it is the transaction's first statement. An autocommit statement holds back up to 4 MiB of
//! results until its commit has succeeded. At READ COMMITTED, later statements are retried too (see `retry`).

mod activity;
mod api;
mod audit;
mod cursors;
mod databases;
mod detach;
mod epochs;
mod explain;
mod function_call;
mod indexes;
mod lifecycle;
mod maintenance;
mod parameters;
mod pipeline;
mod placement;
mod prepared;
mod reindex;
mod replication;
mod retry;
mod roles;
mod savepoints;
mod set_loss;
mod snapshots;
mod statement;
mod streams;
mod temporary;
mod transaction;
mod utility;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

pub use crate::cancel::{CancelHandle, Timer};
pub use crate::coordination::{Notification, advisory_waits};
pub use crate::response::{Column, CommandTag, Notice, NoticeMessage};
pub use crate::session_registry::Termination;
pub use crate::value::Row;
pub use activity::ActivityHandle;
pub use api::{CopyFormat, Environment, TransactionStatus};
pub use indexes::IndexWorker;
pub use pipeline::PipelinedStatement;
pub use placement::PlacementReviews;
pub use prepared::Prepared;
pub use replication::ReplicationResult;
pub use statement::HELD_BACK_BYTES_MAX;
pub use streams::{CopyIn, CopyOut, Execution, RowStream, Script};

use cursors::Cursor;
use futures::future::BoxFuture;
pub use parameters::{encoded_parameter, parameter_type};
use prepared::{Cache, parse_single};
use savepoints::Savepoint;
use statement::CommitMode;
use transaction::{Block, OpenTransaction};

use crate::catalog::SearchPath;
use crate::coordination::Coordination;
use crate::error::{Error, SqlState};
use crate::exec::context::audit::AuditedStatement;
use crate::exec::context::{Identity, SessionState};
use crate::exec::routines::Interpreters;
use crate::format::FormatSettings;
use crate::parse::TransactionModes;
use crate::settings::Settings;
use crate::storage::{Database, HistoricalSnapshot};
use crate::types::Type;
use crate::value::Value;

/// The maximum number of named statements in a session.
const STATEMENTS_MAX: usize = 10_000;

/// One client's session. Its methods are called one at a time; [`Session::cancel_handle`] is for other threads.
pub struct Session {
    database: Arc<dyn Database>,
    environment: Environment,
    identity: Arc<Identity>,
    state: Arc<SessionState>,
    settings: Settings,
    cancel: CancelHandle,
    /// The id of the open transaction, shared with other threads; 0 until the transaction has one.
    transaction_id: Arc<AtomicU64>,
    block: Block,
    /// The block's start time, which `now()` returns. Kept here because the storage transaction begins later.
    block_began: Option<i64>,
    /// The characteristics that AND CHAIN passed to the block; none for a block that began otherwise.
    chained_modes: TransactionModes,
    open: Option<OpenTransaction>,
    /// The snapshot that the block reads, after AS OF SYSTEM TIME or with an exported snapshot.
    historical_snapshot: Option<Arc<dyn HistoricalSnapshot>>,
    /// The snapshots that the transaction has exported. They stay readable until it ends.
    exported_snapshots: Vec<Arc<dyn HistoricalSnapshot>>,
    /// An epoch must be created after the commit.
    wants_epoch: bool,
    serial: u64,
    /// The block's savepoints, oldest first.
    savepoints: Vec<Savepoint>,
    /// The error that aborted the storage transaction of a block with savepoints. Any later use of the transaction,
    /// including the commit, fails with it again.
    abort_error: Option<Error>,
    /// See [`Session::take_portal_cutoff`].
    portal_cutoff: Option<u64>,
    statements: HashMap<String, Arc<Prepared>>,
    cursors: HashMap<String, Cursor>,
    /// The running statement is one of several in a simple query, which form an implicit block.
    in_implicit_block: bool,
    /// The statements that are pipelined behind the running one.
    pipelined: Option<Arc<[PipelinedStatement]>>,
    cache: Cache,
    notices: Vec<Notice>,
    /// The running statement, if the audit log awaits its outcome.
    audited: Option<Box<AuditedStatement>>,
    /// See [`Session::log_statements_with`].
    statement_log: Option<fn(&Session, &str)>,
}

impl Session {
    /// Creates a session of `user` in the database.
    ///
    /// # Errors
    /// 22023 or 42704 for an invalid setting in the startup message.
    pub fn new(
        database: Arc<dyn Database>,
        user: String,
        database_name: String,
        environment: Environment,
    ) -> Result<Session, Error> {
        let settings = Settings::new(&user, &environment.startup_parameters)?;
        let identity = Arc::new(Identity::new(user, database_name, environment.process_id));
        let coordination =
            Coordination::new(database.clone(), environment.timer.clone(), environment.process_id, &identity.user);
        let (scratch, work_memory) = (environment.scratch.for_session(), environment.work_memory);
        Ok(Session {
            database,
            environment,
            identity,
            settings,
            cancel: coordination.registry_entry.cancel.clone(),
            transaction_id: coordination.registry_entry.transaction.clone(),
            state: Arc::new(SessionState::new(coordination, scratch, work_memory, &Interpreters)),
            block: Block::None,
            block_began: None,
            chained_modes: TransactionModes::default(),
            open: None,
            historical_snapshot: None,
            exported_snapshots: Vec::new(),
            wants_epoch: false,
            serial: 0,
            savepoints: Vec::new(),
            abort_error: None,
            portal_cutoff: None,
            statements: HashMap::new(),
            cursors: HashMap::new(),
            in_implicit_block: false,
            pipelined: None,
            cache: Cache::default(),
            notices: Vec::new(),
            audited: None,
            statement_log: None,
        })
    }

    /// Parses and plans a text with at most one statement. `parameter_types` come from the client; a type that is
    /// `None` is inferred.
    ///
    /// # Errors
    /// Syntax and planning errors, with a position (1-based character). They fail the transaction.
    pub fn prepare<'a>(
        &'a mut self,
        sql: &'a str,
        parameter_types: &'a [Option<Type>],
    ) -> BoxFuture<'a, Result<Arc<Prepared>, Error>> {
        Box::pin(async move {
            match self.prepare_inner(sql, parameter_types).await {
                Ok(prepared) => Ok(prepared),
                Err(error) => {
                    self.fail(&error).await;
                    Err(error)
                }
            }
        })
    }

    async fn prepare_inner(&mut self, sql: &str, parameter_types: &[Option<Type>]) -> Result<Arc<Prepared>, Error> {
        if self.block != Block::Failed
            && let Some(prepared) = self.cache.prepared(sql, parameter_types)
        {
            // The cached statement's columns may have changed since it was prepared.
            let catalog =
                self.open.as_ref().and_then(|open| open.catalog.clone()).unwrap_or_else(|| self.cached_catalog());
            let settings = self.settings.snapshot();
            let path = SearchPath { setting: settings.search_path(), rights: self.rights()? };
            if prepared.is_valid_for(&catalog, &path) && prepared.has_format(settings.format()) {
                return Ok(prepared);
            }
        }
        let Some(parsed) = parse_single(sql, &self.identity.database)? else {
            return Ok(Arc::new(Prepared { compiled: None, parameters: Vec::new(), columns: None }));
        };
        self.refuse_in_failed_block(&parsed.statement)?;
        self.cancel.clear();
        let cached = parsed.statement.is_query_or_dml();
        let prepared = Arc::new(self.prepare_parsed(parsed, parameter_types).await?);
        if cached {
            self.cache.insert_prepared(sql, parameter_types, &prepared);
        }
        Ok(prepared)
    }

    /// Runs a prepared statement with values of its parameter types. With `then_sync`, an implicit transaction commits
    /// with the statement.
    ///
    /// # Errors
    /// The statement's errors; 0A000 if a schema change has altered the result columns since they were described.
    pub async fn execute(
        &mut self,
        statement: &Arc<Prepared>,
        parameters: Vec<Value>,
        then_sync: bool,
    ) -> Result<Execution, Error> {
        let Some(compiled) = &statement.compiled else { return Ok(Execution::Empty) };
        self.cancel.clear();
        self.in_implicit_block = false;
        let execution =
            self.run(compiled, parameters, if then_sync { CommitMode::Commit } else { CommitMode::KeepOpen }).await?;
        if let Execution::Rows(rows) = &execution
            && !statement.matches_columns(rows.columns())
        {
            let error = Error::changed_result();
            self.fail(&error).await;
            return Err(error);
        }
        Ok(execution)
    }

    /// Sync: commits an implicit transaction that is still open.
    ///
    /// # Errors
    /// The commit's errors.
    pub async fn sync(&mut self) -> Result<(), Error> {
        if !self.sync_commits() {
            return Ok(());
        }
        let committed = self.commit().await;
        self.release_locks().await;
        committed
    }

    /// Whether there is anything for Sync to commit.
    pub fn sync_commits(&self) -> bool {
        self.block == Block::None && (self.open.is_some() || self.settings.is_changed())
    }

    /// Parses a simple query into statements, which the caller runs one by one.
    ///
    /// # Errors
    /// 42601 or 0A000 if any of the statements cannot be parsed. None has run then.
    pub fn script(&mut self, sql: &str) -> Result<Script, Error> {
        // A cancel request for an earlier query must not cancel this one.
        self.cancel.clear();
        match self.cache.script(sql, &self.identity.database) {
            Ok(statements) => Ok(Script::new(statements)),
            Err(error) => {
                if !self.fail_at_savepoint(&error) {
                    // This function cannot await a rollback, but dropping the transaction rolls it back too.
                    self.open = None;
                    if self.block == Block::Open {
                        self.block = Block::Failed;
                    }
                    self.settings.end_transaction(false);
                }
                Err(error)
            }
        }
    }

    /// The settings that ParameterStatus reports at startup.
    pub fn parameter_status(&self) -> Vec<(&'static str, String)> {
        self.settings.parameter_status()
    }

    /// The settings for ParameterStatus that have changed since the last call.
    pub fn parameter_changes(&mut self) -> Vec<(String, String)> {
        self.settings.changes()
    }

    /// The notices since the last call, which must be sent before the end of the response.
    pub fn notices(&mut self) -> Vec<NoticeMessage> {
        let mut notices = std::mem::take(&mut self.notices);
        notices.append(&mut self.state.coordination.warnings());
        let routine_notices = self.state.routines.take_notices();
        if notices.is_empty() {
            return routine_notices;
        }
        notices.retain(|notice| self.settings.snapshot().shows_notice(notice.severity));
        notices.into_iter().map(NoticeMessage::from).chain(routine_notices).collect()
    }

    /// Discards a cancel request that was meant for an earlier statement.
    pub fn clear_cancel(&self) {
        self.cancel.clear();
    }

    /// A handle with which other threads cancel the running statement.
    pub fn cancel_handle(&self) -> CancelHandle {
        self.cancel.clone()
    }

    /// The id of the open transaction, readable from other threads; 0 until the transaction has one.
    pub fn transaction_id(&self) -> Arc<AtomicU64> {
        self.transaction_id.clone()
    }

    /// The current settings for parsing and printing values.
    pub fn format_settings(&self) -> &FormatSettings {
        self.settings.format()
    }

    /// Replaces each `regclass` and `regtype` by its name, in values that are sent as text.
    pub fn resolve_object_names<'v>(&self, ty: &Type, values: impl Iterator<Item = &'v mut Value>) {
        let catalog = self.open.as_ref().and_then(|open| open.catalog.clone()).unwrap_or_else(|| self.cached_catalog());
        let context = self.session_context().for_statement(&catalog, self.now());
        values.for_each(|value| *value = crate::cast::with_object_names(&context, value, ty));
    }

    /// How long the client may stay idle in the current transaction status; `None` without a limit.
    pub fn idle_timeout(&self) -> Option<std::time::Duration> {
        self.settings.idle_timeout(self.status() != TransactionStatus::Idle)
    }

    /// `tcp_keepalives_idle` and the related settings.
    pub fn keep_alive(&self) -> crate::settings::KeepAlive {
        self.settings.keep_alive()
    }

    /// `application_name`, for logs and status.
    pub fn application_name(&self) -> String {
        self.settings.get("application_name").unwrap_or_default()
    }

    /// Stores a statement under a name. The unnamed statement (`""`) may be replaced.
    ///
    /// # Errors
    /// 42P05 if the name is taken, 53400 if there are too many statements, 53200 if memory is short.
    pub fn store_statement(&mut self, name: &str, statement: Arc<Prepared>) -> Result<(), Error> {
        self.store_prepared(name, statement, None)
    }

    /// `prepare` is the text of PREPARE, if the statement comes from one.
    fn store_prepared(
        &mut self,
        name: &str,
        statement: Arc<Prepared>,
        prepare: Option<&Arc<crate::parse::Source>>,
    ) -> Result<(), Error> {
        if self.statements.len() >= STATEMENTS_MAX && !self.statements.contains_key(name) {
            let message = format!("a session may keep at most {STATEMENTS_MAX} prepared statements");
            return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message));
        }
        if !name.is_empty() {
            quorate_budget::admit(0)?;
        }
        let shown = statement.compiled.as_ref().filter(|_| !name.is_empty()).map(|compiled| {
            crate::context::PreparedStatement {
                parsed: compiled.parsed.clone(),
                source: prepare.unwrap_or(&compiled.parsed.source).clone(),
                parameters: statement.parameters.clone(),
                domains: compiled.last_plan().map(|plan| plan.domains_of_parameters()).unwrap_or_default(),
                literal_format: compiled.literal_format.clone(),
                time: self.now(),
                is_from_sql: prepare.is_some(),
            }
        });
        match self.statements.entry(name.to_owned()) {
            Entry::Occupied(_) if !name.is_empty() => Err(Error::new(
                SqlState::DUPLICATE_PREPARED_STATEMENT,
                format!("prepared statement \"{name}\" already exists"),
            )),
            Entry::Occupied(mut entry) => {
                entry.insert(statement);
                Ok(())
            }
            Entry::Vacant(entry) => {
                entry.insert(statement);
                self.state.prepared.lock().extend(shown.map(|shown| (name.to_owned(), shown)));
                Ok(())
            }
        }
    }

    /// The statement stored under a name.
    ///
    /// # Errors
    /// 26000.
    pub fn statement(&self, name: &str) -> Result<Arc<Prepared>, Error> {
        self.statements.get(name).cloned().ok_or_else(|| {
            let message = if name.is_empty() {
                "unnamed prepared statement does not exist".to_owned()
            } else {
                format!("prepared statement \"{name}\" does not exist")
            };
            Error::new(SqlState::INVALID_SQL_STATEMENT_NAME, message)
        })
    }

    /// [`Session::statement`] for Bind. For a FETCH, the result columns are looked up again from its cursor.
    ///
    /// # Errors
    /// 26000.
    pub fn statement_to_bind(&self, name: &str) -> Result<Arc<Prepared>, Error> {
        let statement = self.statement(name)?;
        let Some(compiled) = &statement.compiled else { return Ok(statement) };
        let crate::parse::Statement::Fetch(fetch) = &*compiled.parsed.statement else { return Ok(statement) };
        let compiled = Some(compiled.clone());
        Ok(Arc::new(Prepared { compiled, parameters: Vec::new(), columns: self.fetched_columns(fetch) }))
    }

    /// Removes a stored statement, if it exists.
    pub fn close_statement(&mut self, name: &str) {
        self.statements.remove(name);
        self.state.prepared.lock().remove(name);
    }

    fn close_statements(&mut self) {
        self.statements.clear();
        self.state.prepared.lock().clear();
    }

    /// Ends the session, and rolls back its open transaction.
    pub fn close(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.roll_back().await;
            self.state.coordination.unlock_all();
            self.release_locks().await;
            if self.state.coordination.is_used() {
                self.state.coordination.clean_up_slots(true).await;
            }
        })
    }
}
