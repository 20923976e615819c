//! A session: settings, prepared statements, the transaction block, and the life of one statement in it.
//!
//! The gateway turns protocol messages into calls of [`Session`]; it never looks into SQL text itself.
//!
//! - Simple queries: [`Session::script`], then [`Script::next`] until it gives `None`.
//! - Extended queries: [`Session::prepare`], [`Session::execute`] and [`Session::sync`]. Outside a block everything between two Syncs is one implicit
//!   transaction. A gateway that sees a Sync right behind an Execute says `then_sync = true`: the transaction then commits before the
//!   answer is given out, and a lost race (40001) is repeated instead of reported.
//! - After any `Err` of what is awaited the session has already failed or ended its transaction; `status` says which. For all other errors, those of
//!   the protocol among them, the gateway calls [`Session::fail`].
//!
//! Repeating: a statement that lost a race is run again as long as nothing of its transaction has been given out; that is, for the
//! first statement of a transaction. For one that commits by itself, results up to 4 MiB are held back until the commit succeeded. At READ
//! COMMITTED later statements are run again too (`repeat`).

mod activity;
mod api;
mod cursors;
mod databases;
mod detach;
mod epochs;
mod explain;
mod indexes;
mod lifecycle;
mod maintenance;
mod parameters;
mod pipeline;
mod placement;
mod prepared;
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
use crate::exec::context::{Identity, SessionState};
use crate::exec::routines::Interpreters;
use crate::format::FormatSettings;
use crate::parse::TransactionModes;
use crate::settings::Settings;
use crate::storage::{Database, HistoricalSnapshot};
use crate::types::Type;
use crate::value::Value;

/// Named statements a session may keep.
const STATEMENTS_MAX: usize = 10_000;

/// One client's session. Its methods are called one at a time; [`Session::cancel_handle`] is for other threads.
pub struct Session {
    database: Arc<dyn Database>,
    environment: Environment,
    identity: Arc<Identity>,
    state: Arc<SessionState>,
    settings: Settings,
    cancel: CancelHandle,
    /// Of the transaction that is open or was last; 0 as long as it has none.
    transaction_id: Arc<AtomicU64>,
    block: Block,
    /// `now()` of a block whose storage transaction has not begun.
    block_began: Option<i64>,
    /// The characteristics that AND CHAIN passed to the block; none for a block that began otherwise.
    chained_modes: TransactionModes,
    open: Option<OpenTransaction>,
    /// What the block reads, if not the present.
    historical_snapshot: Option<Arc<dyn HistoricalSnapshot>>,
    /// The snapshots that the transaction has exported. They stay readable until it ends.
    exported_snapshots: Vec<Arc<dyn HistoricalSnapshot>>,
    /// An epoch is to be made behind the commit.
    wants_epoch: bool,
    serial: u64,
    /// Of the block, the oldest first.
    savepoints: Vec<Savepoint>,
    /// What ended the transaction of a block with savepoints: there is nothing left to go on with, or to commit.
    abort_error: Option<Error>,
    /// Portals bound after so many savepoints were made are gone.
    portal_cutoff: Option<u64>,
    statements: HashMap<String, Arc<Prepared>>,
    cursors: HashMap<String, Cursor>,
    /// What runs is one of several statements of a simple query, which are a block of their own.
    in_implicit_block: bool,
    /// The statements that are pipelined behind the running one.
    pipelined: Option<Arc<[PipelinedStatement]>>,
    cache: Cache,
    notices: Vec<Notice>,
}

impl Session {
    /// A session of `user` in the database.
    ///
    /// # Errors
    /// 22023 or 42704 for a setting of the startup message that makes no sense.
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
        let (scratch, work_memory) = (environment.scratch.clone(), environment.work_memory);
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
        })
    }

    /// Parses and plans a text with one statement, or none. `parameter_types` are those that the client gave; `None` where it left the
    /// type to the context.
    ///
    /// # Errors
    /// 42601 and others with a position (1-based character); the transaction has failed then.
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
            // Its columns may have changed since.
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

    /// Runs a prepared statement with values of its parameter types. With `then_sync` an implicit transaction commits with it.
    ///
    /// # Errors
    /// What the statement reports; 0A000 if tables have changed so that its result has other columns than were described.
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
    /// What the commit reports.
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

    /// The statements of a simple query, to be run one by one.
    ///
    /// # Errors
    /// 42601 and 0A000 for any of them, before the first is run.
    pub fn script(&mut self, sql: &str) -> Result<Script, Error> {
        // A request that came for what ran before means nothing for this.
        self.cancel.clear();
        match self.cache.script(sql, &self.identity.database) {
            Ok(statements) => Ok(Script::new(statements)),
            Err(error) => {
                if !self.fail_at_savepoint(&error) {
                    // Nothing can be awaited here; dropping the transaction rolls it back as well.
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

    /// All that ParameterStatus reports at the start.
    pub fn parameter_status(&self) -> Vec<(&'static str, String)> {
        self.settings.parameter_status()
    }

    /// What ParameterStatus has to report since the last call.
    pub fn parameter_changes(&mut self) -> Vec<(String, String)> {
        self.settings.changes()
    }

    /// Notices since the last call, to be sent before the end of the answer.
    pub fn notices(&mut self) -> Vec<NoticeMessage> {
        let mut notices = std::mem::take(&mut self.notices);
        notices.append(&mut self.state.coordination.warnings());
        let of_routines = self.state.routines.take_notices();
        if notices.is_empty() {
            return of_routines;
        }
        notices.retain(|notice| self.settings.snapshot().shows_notice(notice.severity));
        notices.into_iter().map(NoticeMessage::from).chain(of_routines).collect()
    }

    /// Forgets a cancel request that came for what ran before.
    pub fn clear_cancel(&self) {
        self.cancel.clear();
    }

    /// For cancel requests.
    pub fn cancel_handle(&self) -> CancelHandle {
        self.cancel.clone()
    }

    /// Where the id of the open transaction can be read from other threads; 0 as long as it has none.
    pub fn transaction_id(&self) -> Arc<AtomicU64> {
        self.transaction_id.clone()
    }

    /// How values are read and printed, by the settings in force.
    pub fn format_settings(&self) -> &FormatSettings {
        self.settings.format()
    }

    /// Replaces each `regclass` and `regtype` in values that go out as text by its name.
    pub fn resolve_object_names<'v>(&self, ty: &Type, values: impl Iterator<Item = &'v mut Value>) {
        let catalog = self.open.as_ref().and_then(|open| open.catalog.clone()).unwrap_or_else(|| self.cached_catalog());
        let context = self.session_context().for_statement(&catalog, self.now());
        values.for_each(|value| *value = crate::cast::with_object_names(&context, value, ty));
    }

    /// How long the client may send nothing, as things stand now; `None` without a limit.
    pub fn idle_timeout(&self) -> Option<std::time::Duration> {
        self.settings.idle_timeout(self.status() != TransactionStatus::Idle)
    }

    /// `tcp_keepalives_idle` and its kin.
    pub fn keep_alive(&self) -> crate::settings::KeepAlive {
        self.settings.keep_alive()
    }

    /// `application_name`, for logs and status.
    pub fn application_name(&self) -> String {
        self.settings.get("application_name").unwrap_or_default()
    }

    /// Keeps a statement under a name; `""` is the unnamed one, which may be replaced.
    ///
    /// # Errors
    /// 42P05 if the name is taken, 53400 if there are too many, 53200.
    pub fn store_statement(&mut self, name: &str, statement: Arc<Prepared>) -> Result<(), Error> {
        if self.statements.len() >= STATEMENTS_MAX && !self.statements.contains_key(name) {
            let message = format!("a session may keep at most {STATEMENTS_MAX} prepared statements");
            return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message));
        }
        if !name.is_empty() {
            quorate_budget::admit(0)?;
        }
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
                Ok(())
            }
        }
    }

    /// The statement kept under a name.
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

    /// The same, to make a portal of: FETCH gives the columns of the cursor that there is now.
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

    /// Forgets a statement; one that does not exist is no error.
    pub fn close_statement(&mut self, name: &str) {
        self.statements.remove(name);
    }

    /// Ends the session; what is open is rolled back.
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
