//! A session's transaction: its start, commit and rollback, and the transaction control statements.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Session;
use super::api::TransactionStatus;
use super::retry::check_deferred;
use super::statement::interrupt_error;
use crate::cancel::{Deadline, interruptible};
use crate::catalog::Catalog;
use crate::error::{Error, SqlState};
use crate::exec::context::TopLevel;
use crate::exec::ddl::roles;
use crate::parse::{Statement, TransactionModes};
use crate::response::{CommandTag, Notice};
use crate::settings::Settings;
use crate::storage::{Transaction, TransactionOptions};
use crate::value::timestamp_from_system;

/// The state of the session's transaction block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Block {
    /// No block. An open transaction is an implicit one.
    None,
    Open,
    /// In a failed block. Its transaction is already rolled back, unless it has a savepoint.
    Failed,
}

pub(super) struct OpenTransaction {
    pub(super) transaction: Box<dyn Transaction>,
    /// Distinguishes the transactions of one session.
    pub(super) serial: u64,
    /// The transaction's start time, which `now()` returns.
    pub(super) began: i64,
    /// The number of statements whose result or error the client has seen.
    pub(super) statement_count: u64,
    /// The transaction consists of one statement, which is retried together with the commit.
    pub(super) single_statement: bool,
    /// The transaction has started a statement for which PostgreSQL would take a snapshot.
    pub(super) has_queried: bool,
    /// A statement may have read stored rows, as opposed to system tables and constants.
    pub(super) may_have_read_rows: bool,
    /// A READ COMMITTED statement has returned before it was complete, and may still be running.
    pub(super) has_streamed: bool,
    /// The session holds changes that take effect at the commit. See [`Session::open_for_session_change`].
    pub(super) has_session_changes: bool,
    /// `transaction` has the wrapper that keeps the session's temporary objects (see `temporary::transaction`).
    pub(super) is_wrapped: bool,
    /// The catalog that the last statement saw. Cached prepared statements are checked against it.
    pub(super) catalog: Option<Arc<Catalog>>,
    /// `transaction_timeout`.
    pub(super) deadline: Option<Deadline>,
}

impl Session {
    /// The status for ReadyForQuery.
    pub fn status(&self) -> TransactionStatus {
        match self.block {
            Block::None => TransactionStatus::Idle,
            Block::Open => TransactionStatus::InBlock,
            Block::Failed => TransactionStatus::Failed,
        }
    }

    pub(super) fn now(&self) -> i64 {
        timestamp_from_system(self.environment.timer.now().into())
    }

    /// Makes sure that a transaction is open.
    ///
    /// # Errors
    /// If an error aborted the whole transaction and the block then continued with ROLLBACK TO, returns that error.
    pub(super) fn open(&mut self) -> Result<(), Error> {
        self.open_at(self.now())
    }

    /// [`Session::open`] for a statement that started at `now`. Outside a block, its transaction starts then too.
    pub(super) fn open_at(&mut self, now: i64) -> Result<(), Error> {
        if let Some(error) = &self.abort_error {
            return Err(error.clone());
        }
        if self.open.is_none() {
            let began = self.block_began.unwrap_or(now);
            self.open = Some(self.begin(None, began)?);
        }
        Ok(())
    }

    /// Begins a transaction. A retry passes the failed attempt's age as `retry_age`, to keep its priority in deadlocks.
    pub(super) fn begin(&mut self, retry_age: Option<u64>, began: i64) -> Result<OpenTransaction, Error> {
        self.serial += 1;
        self.begin_trace();
        self.state.reset_transaction_state();
        self.transaction_id.store(0, Ordering::Relaxed);
        let id = Some(self.transaction_id.clone());
        let options = TransactionOptions { read_only: self.settings.read_only(), retry_age, id };
        let mut transaction = match &self.historical_snapshot {
            Some(snapshot) => snapshot.begin(),
            None => self.database.begin(&options)?,
        };
        let is_wrapped = self.state.has_temporary();
        if is_wrapped {
            transaction = self.wrap_transaction(transaction);
        }
        for savepoint in &self.savepoints {
            transaction.savepoint(savepoint.number);
        }
        Ok(OpenTransaction {
            transaction,
            serial: self.serial,
            began,
            statement_count: 0,
            single_statement: false,
            has_queried: false,
            may_have_read_rows: false,
            has_streamed: false,
            has_session_changes: false,
            is_wrapped,
            catalog: None,
            deadline: self
                .settings
                .transaction_timeout()
                .map(|timeout| Deadline::new(&*self.environment.timer, timeout)),
        })
    }

    /// Commits the open transaction, if any, and leaves the block.
    ///
    /// # Errors
    /// The errors of deferred checks and of the storage. The transaction ends in any case.
    pub(super) async fn commit(&mut self) -> Result<(), Error> {
        if !self.cursors.is_empty()
            && let Err(error) = Box::pin(self.spool_holdable_cursors()).await
        {
            self.roll_back().await;
            return Err(error);
        }
        if self.state.has_deferred_work()
            && let Err(error) = Box::pin(self.check_deferred()).await
        {
            self.roll_back().await;
            return Err(error);
        }
        let staged = self.settings.snapshot().staged_roles().cloned();
        let has_written = self.open.as_ref().is_some_and(|open| open.transaction.has_written());
        if self.state.audit.needs_sync() && (has_written || staged.is_some()) {
            Box::pin(self.state.audit.sync()).await;
        }
        if let Some(staged) = &staged
            && let Err(error) = Box::pin(roles::store(staged, &*self.database, &self.identity.user)).await
        {
            self.roll_back().await;
            return Err(error);
        }
        let wants_epoch = self.wants_epoch || (has_written && self.settings.create_epoch_at_commit());
        let must_be_durable = wants_epoch || (has_written && self.settings.durable_commit());
        let was_open = self.open.is_some();
        let result = match self.open.take() {
            Some(open) if self.state.coordination.is_used() => {
                Box::pin(self.state.coordination.commit(open.transaction)).await
            }
            Some(open) => open.transaction.commit().await,
            None => Ok(()),
        };
        if let (Some(staged), Err(error)) = (&staged, &result)
            && error.code.as_str() != "40003"
        {
            Box::pin(self.undo_roles(staged)).await;
        }
        self.state.audit.end_transaction(true, result.as_ref().err());
        if was_open {
            self.count_transaction(result.is_ok());
        }
        if result.is_ok() {
            self.persist_holdable_cursors();
        }
        self.leave_block();
        self.end_settings(result.is_ok());
        self.return_sequence_values().await;
        if must_be_durable && result.is_ok() {
            return Box::pin(self.epoch_for_commit(wants_epoch)).await;
        }
        result
    }

    /// Runs the deferred constraint checks and triggers.
    async fn check_deferred(&mut self) -> Result<(), Error> {
        self.state.routines.next_savepoint();
        let session_context = self.session_context();
        let mut deadline = self.deadline();
        let Some(open) = &mut self.open else { return Ok(()) };
        let mut transaction_deadline = open.deadline.take();
        let checked = {
            let mut work = Box::pin(check_deferred(session_context, open));
            // This can be interrupted: a trigger may never return, a check may wait for a lock, and the commit has not
            // been sent yet.
            interruptible(&self.cancel, deadline.as_mut(), transaction_deadline.as_mut(), work.as_mut()).await
        };
        open.deadline = transaction_deadline;
        let top_level = checked.map_err(interrupt_error)??;
        self.apply_statement_changes(&top_level);
        Ok(())
    }

    /// Rolls back the open transaction, if any, and leaves the block.
    pub(super) async fn roll_back(&mut self) {
        if let Some(open) = self.open.take() {
            open.transaction.rollback().await;
        }
        self.state.audit.end_transaction(false, None);
        self.count_transaction(false);
        self.leave_block();
        self.end_settings(false);
    }

    /// Ends the transaction's settings. Those that a procedure has committed stay in any case.
    fn end_settings(&mut self, has_committed: bool) {
        let kept = self.state.committed_settings.lock().take().filter(|_| !has_committed);
        if let Some(settings) = &kept {
            self.settings.restore(settings);
        }
        self.settings.end_transaction(has_committed || kept.is_some());
    }

    fn leave_block(&mut self) {
        self.block = Block::None;
        self.block_began = None;
        (self.historical_snapshot, self.wants_epoch) = (None, false);
        self.release_exported_snapshots();
        self.savepoints.clear();
        self.state.reset_transaction_state();
        self.end_cursors();
        self.abort_error = None;
        self.transaction_id.store(0, Ordering::Relaxed);
    }

    pub(super) fn warn(&mut self, code: &'static str, message: &'static str) {
        self.notices.push(Notice { severity: "WARNING", code, message: message.into(), hint: None });
    }

    /// Runs a transaction control statement; `None` for all others.
    pub(super) async fn run_transaction_control(&mut self, statement: &Statement) -> Option<Result<CommandTag, Error>> {
        Some(match statement {
            Statement::Begin(modes, tag) => self.begin_block(*modes, tag),
            Statement::Commit { chain } => self.end_block(true, *chain).await,
            Statement::Rollback { chain } => self.end_block(false, *chain).await,
            Statement::PrepareTransaction => self.refuse_to_prepare().await,
            Statement::Savepoint(name) => self.savepoint(name),
            Statement::Release(name) => self.release(name),
            Statement::RollbackTo(name) => self.roll_back_to(name).await,
            Statement::SetTransaction { modes, defaults: Some(scope) } => {
                let changed = self.change_settings(|settings| settings.set_default_modes(*scope, *modes));
                changed.map(|()| CommandTag::plain("SET"))
            }
            Statement::SetTransaction { modes, defaults: None } => {
                if self.block == Block::None && !self.in_implicit_block {
                    self.warn("25P01", "SET TRANSACTION can only be used in transaction blocks");
                }
                self.set_modes(*modes).map(|()| CommandTag::plain("SET"))
            }
            _ => return None,
        })
    }

    fn begin_block(&mut self, modes: TransactionModes, tag: &'static str) -> Result<CommandTag, Error> {
        if self.block == Block::Open {
            self.warn("25001", "there is already a transaction in progress");
        }
        self.set_modes(modes)?;
        if self.block != Block::Open {
            // An open implicit transaction becomes the block's transaction.
            self.block = Block::Open;
            self.block_began = Some(self.open.as_ref().map_or_else(|| self.now(), |open| open.began));
        }
        Ok(CommandTag::plain(tag))
    }

    fn set_modes(&mut self, modes: TransactionModes) -> Result<(), Error> {
        if modes.read_only == Some(false) && self.settings.in_recovery() {
            return Err(crate::settings::read_write_in_recovery());
        }
        if modes != TransactionModes::default() {
            self.refuse_late_modes(self.settings.modes(), modes)?;
            self.settings.set_modes(modes);
        }
        Ok(())
    }

    /// Fails with 25001 if it is too late to change the transaction's characteristics from `old` to `new`. After a
    /// query or a savepoint, the only change allowed is to READ ONLY.
    fn refuse_late_modes(&self, old: TransactionModes, new: TransactionModes) -> Result<(), Error> {
        let has_begun = self.open.as_ref().is_some_and(|open| open.statement_count > 0);
        let has_queried = self.open.as_ref().is_some_and(|open| open.has_queried);
        let has_savepoint = !self.savepoints.is_empty();
        let changes_level = new.isolation.is_some() && new.isolation != old.isolation;
        let allows_writes = new.read_only == Some(false) && old.read_only == Some(true);
        let message = if changes_level && has_begun {
            "SET TRANSACTION ISOLATION LEVEL must be called before any query"
        } else if changes_level && has_savepoint {
            "SET TRANSACTION ISOLATION LEVEL must not be called in a subtransaction"
        } else if allows_writes && has_savepoint {
            "cannot set transaction read-write mode inside a read-only transaction"
        } else if allows_writes && (has_begun || self.historical_snapshot.is_some()) {
            "transaction read-write mode must be set before any query"
        } else if new.deferrable.is_some() && has_savepoint {
            "SET TRANSACTION [NOT] DEFERRABLE cannot be called within a subtransaction"
        } else if new.deferrable.is_some() && has_queried {
            "SET TRANSACTION [NOT] DEFERRABLE must be called before any query"
        } else {
            return Ok(());
        };
        Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message))
    }

    /// Changes settings. The transaction's characteristics follow the rules of SET TRANSACTION, and a new role must be
    /// one that the user may assume.
    pub(super) fn change_settings(
        &mut self,
        change: impl FnOnce(&mut Settings) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (before, role) = (self.settings.mark(), self.settings.snapshot());
        self.change_and_check_modes(change).inspect_err(|_| self.settings.restore(&before))?;
        let now = self.settings.snapshot();
        let changes_role =
            now.role().is_some_and(|new| role.role() != Some(new)) || now.authorization() != role.authorization();
        if changes_role {
            self.rights().map(drop).inspect_err(|_| self.settings.restore(&before))?;
        }
        if [&role, &now].iter().any(|view| view.role().or(view.authorization()).is_some()) {
            let (identity, database) = (&self.identity, &*self.database);
            self.settings.update_is_superuser(|view| Some(identity.current_rights(database, view).ok()?.is_superuser));
        }
        Ok(())
    }

    fn change_and_check_modes(&mut self, change: impl FnOnce(&mut Settings) -> Result<(), Error>) -> Result<(), Error> {
        let old = self.settings.modes();
        // New defaults apply from the next transaction on.
        self.settings.set_modes(old);
        change(&mut self.settings)?;
        let new = self.settings.modes();
        let deferrable = new.deferrable.filter(|_| new.deferrable != old.deferrable);
        self.refuse_late_modes(old, TransactionModes { deferrable, ..new })
    }

    /// Applies the changes that a statement's functions have made to the settings and the catalog.
    pub(super) fn apply_statement_changes(&mut self, statement: &TopLevel) {
        if let Some(settings) = statement.settings.take_unsaved() {
            self.settings.restore(&settings);
        }
        if let (Some(catalog), Some(open)) = (statement.changed_catalog(), &mut self.open) {
            open.catalog = Some(catalog);
        }
    }

    /// A transaction manager sends no ROLLBACK after a failed PREPARE TRANSACTION, because PostgreSQL ends the block.
    async fn refuse_to_prepare(&mut self) -> Result<CommandTag, Error> {
        if self.block != Block::None {
            self.end_block(false, false).await?;
        }
        Err(Error::unsupported("PREPARE TRANSACTION", "Use COMMIT, which is already atomic across replica sets."))
    }

    async fn end_block(&mut self, commit: bool, chain: bool) -> Result<CommandTag, Error> {
        let block = self.block;
        if block == Block::None {
            if chain {
                let message = format!(
                    "{} AND CHAIN can only be used in transaction blocks",
                    if commit { "COMMIT" } else { "ROLLBACK" }
                );
                return Err(Error::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, message));
            }
            self.warn("25P01", "there is no transaction in progress");
        }
        let commits = commit && block != Block::Failed;
        let modes = chain.then(|| self.modes_to_chain(commits));
        self.chained_modes = TransactionModes::default();
        let tag = if commits {
            if let Some(error) = self.abort_error.take() {
                self.roll_back().await;
                return Err(error);
            }
            self.commit().await?;
            "COMMIT"
        } else {
            self.roll_back().await;
            "ROLLBACK"
        };
        // All portals are closed, also with AND CHAIN.
        self.portal_cutoff = Some(0);
        if let Some(modes) = modes {
            self.begin_block(modes, tag)?;
            self.chained_modes = modes;
        }
        Ok(CommandTag::plain(tag))
    }

    /// The characteristics that AND CHAIN passes on. As in PostgreSQL, a rollback first undoes modes set after a
    /// savepoint. A failed block without a savepoint has already lost the modes from BEGIN and SET TRANSACTION.
    fn modes_to_chain(&self, commits: bool) -> TransactionModes {
        match self.savepoints.first() {
            None if self.block == Block::Failed => self.chained_modes,
            Some(oldest) if !commits => TransactionModes { read_only: Some(oldest.read_only), ..self.settings.modes() },
            _ => self.settings.modes(),
        }
    }
}
