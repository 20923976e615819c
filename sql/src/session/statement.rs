//! The execution of one statement: plan, run and commit. After a serialization conflict, the whole transaction is
//! retried if the client has seen none of its results. [`super::retry`] has the rules.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;

use super::parameters::decoded;
use super::pipeline::{PipelinedStatement, lock_ahead};
use super::prepared::CompiledStatement;
use super::retry::{Retries, run_with_retries};
use super::set_loss::partial_notice;
use super::streams::{CopyIn, CopyOut, Execution, RowStream, SuspendedStatement};
use super::transaction::{Block, OpenTransaction};
use super::{Session, epochs};
use crate::cancel::{CancelHandle, Deadline, Interrupt, interruptible};
use crate::catalog::Catalog;
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::exec::context::{Identity, Nesting, SessionState, TopLevel, TransactionChain};
use crate::exec::statement::{
    Mode, Outcome, Start, authorize, check_writable, confirm_catalog, declare_dependencies, outlives_retries, perform,
    validate_error,
};
use crate::exec::{Run, StatementContext};
use crate::parse::ddl::Change;
use crate::parse::{Explain, Statement, TableLock};
use crate::plan::Plan;
use crate::response::{CommandTag, Notice};
use crate::settings::{Mark, SettingsSnapshot};
use crate::storage::{
    Database, Declarations, DetachedReadView, Isolation, ReadOnlyScope, StatementOptions, Transaction,
};
use crate::value::Value;

/// The bytes of result rows that are held back until their transaction has committed. Larger results are streamed, and
/// a serialization conflict is then reported at their end.
pub const HELD_BACK_BYTES_MAX: usize = 4 << 20;

/// Whether the transaction ends with a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommitMode {
    /// The transaction stays open.
    KeepOpen,
    /// The transaction commits, unless the session is in a block.
    Commit,
}

/// The session's state from which a [`StatementContext`] is built for each attempt.
#[derive(Clone)]
pub(super) struct SessionContext {
    pub(super) statement_timestamp: i64,
    pub(super) settings: SettingsSnapshot,
    /// The same settings, as the starting point of the statement's changes.
    settings_mark: Mark,
    pub(super) identity: Arc<Identity>,
    pub(super) database: Arc<dyn Database>,
    pub(super) cancel: CancelHandle,
    pub(super) read_only: bool,
    /// The whole block reads a historical snapshot.
    is_historical: bool,
    has_savepoint: bool,
    /// Whether the transaction commits with the statement.
    pub(super) commits: bool,
    /// Whether the statement is its whole transaction: `commits` is set, and nothing has run before it.
    pub(super) single_statement: bool,
    /// The statement is the query of a cursor, which locks rows and calls VOLATILE routines only as rows are fetched.
    is_cursor: bool,
    /// An earlier attempt at the statement has hit a serialization conflict.
    pub(super) is_retry: bool,
    /// The number for the statement's internal savepoint, if it needs one.
    pub(super) savepoint: u64,
    pub(super) session_state: Arc<SessionState>,
    /// The statements that are pipelined after this one.
    pipelined: Option<Arc<[PipelinedStatement]>>,
    /// Set for a CALL or DO that may end its transaction.
    chain: Option<Arc<TransactionChain>>,
}

impl SessionContext {
    /// The mode in which to run `plan`, holding back `buffer_bytes` bytes of a query's rows.
    pub(super) fn mode(&self, plan: &Plan, buffer_bytes: usize) -> Mode {
        let is_lazy = self.is_cursor && plan.effects.has_effects_per_row();
        let start = if is_lazy { Start::Lazy(Some(1)) } else { Start::Buffered(buffer_bytes) };
        Mode { single_statement: self.single_statement, is_retry: self.is_retry, start }
    }

    /// Whether a routine has committed a part of the statement, which then cannot be retried.
    pub(super) fn has_committed(&self) -> bool {
        self.chain.as_ref().is_some_and(|chain| chain.has_committed())
    }

    pub(super) fn statement_options(&self) -> StatementOptions {
        StatementOptions {
            isolation: self.settings.isolation(),
            lock_timeout: self.settings.lock_timeout(),
            single_statement: self.single_statement,
            is_retry: self.is_retry,
            locks_tables: false,
            strict_locks: self.settings.strict_locks(),
            readers_lock: self.settings.readers_lock(),
            accepts_leases: self.settings.accepts_leases(),
        }
    }

    pub(super) fn for_statement(&self, catalog: &Arc<Catalog>, began: i64) -> StatementContext {
        let mut format = self.settings.format().clone();
        format.now = Some(began);
        StatementContext {
            waits: None,
            transaction_timestamp: began,
            statement_timestamp: self.statement_timestamp,
            format,
            settings: self.settings.clone(),
            top_level: Arc::new(TopLevel::new(self.settings_mark.clone())),
            nesting: Nesting {
                is_historical: self.is_historical,
                has_client_savepoint: self.has_savepoint,
                chain: self.chain.clone(),
                ..Nesting::default()
            },
            identity: self.identity.clone(),
            catalog: catalog.clone(),
            read_only: self.read_only,
            cancel: self.cancel.clone(),
            session_state: self.session_state.clone(),
            database: self.database.clone(),
        }
    }
}

/// The result of a successful attempt. Large fields are boxed, because each enclosing future copies the result.
pub(super) struct AttemptResult {
    pub(super) run: Box<Run>,
    pub(super) outcome: Outcome,
    pub(super) notices: Vec<Notice>,
    pub(super) read_view: Option<DetachedReadView>,
}

impl Session {
    pub(super) fn session_context(&self) -> SessionContext {
        SessionContext {
            statement_timestamp: self.now(),
            settings: self.settings.snapshot(),
            settings_mark: self.settings.mark(),
            identity: self.identity.clone(),
            database: self.database.clone(),
            cancel: self.cancel.clone(),
            read_only: self.settings.read_only() || self.historical_snapshot.is_some(),
            is_historical: self.historical_snapshot.is_some(),
            has_savepoint: !self.savepoints.is_empty(),
            commits: false,
            single_statement: false,
            is_cursor: false,
            is_retry: false,
            savepoint: self.savepoint_count(),
            pipelined: self.pipelined.clone(),
            chain: None,
            session_state: self.state.clone(),
        }
    }

    /// The deadline of a statement that begins now.
    pub(super) fn deadline(&self) -> Option<Deadline> {
        self.settings.statement_timeout().map(|timeout| Deadline::new(&*self.environment.timer, timeout))
    }

    /// Runs one statement. When an error is returned, the transaction has already failed or ended.
    ///
    /// The future is boxed, like those of most entry points, because an `async fn` is compiled again in each crate that
    /// awaits it.
    pub(super) fn run<'a>(
        &'a mut self,
        compiled: &'a Arc<CompiledStatement>,
        parameters: Vec<Value>,
        commit_mode: CommitMode,
    ) -> BoxFuture<'a, Result<Execution, Error>> {
        Box::pin(async move {
            self.follow_standby_state();
            self.begin_statement(compiled, false);
            if self.begin_audit(&compiled.parsed) {
                Box::pin(self.state.audit.sync()).await;
            }
            let result = match self.run_inner(compiled, parameters, commit_mode).await {
                Ok(execution) => {
                    self.release_locks().await;
                    Ok(execution)
                }
                Err(error) => {
                    self.fail(&error).await;
                    Err(error)
                }
            };
            self.state.coordination.set_waits_inline(false);
            self.return_sequence_values().await;
            result
        })
    }

    async fn run_inner(
        &mut self,
        compiled: &Arc<CompiledStatement>,
        parameters: Vec<Value>,
        commit_mode: CommitMode,
    ) -> Result<Execution, Error> {
        let statement = compiled.parsed.statement.clone();
        self.refuse_in_failed_block(&statement)?;
        if let Some(result) = self.run_transaction_control(&statement).await {
            let tag = result?;
            if !compiled.parsed.positions.as_of().is_empty() {
                Box::pin(self.begin_as_of(compiled, &parameters)).await?;
            }
            return Ok(Execution::Done(tag));
        }
        match &*statement {
            Statement::SetSnapshot(identifier) => return Box::pin(self.import_snapshot(identifier)).await,
            Statement::Query(_) if compiled.parsed.source.exports_snapshot => Box::pin(self.export_snapshot()).await?,
            // Nothing can change the tables of a historical snapshot.
            Statement::Lock(lock) if self.historical_snapshot.is_some() && lock.mode == TableLock::AccessShare => {
                return Ok(Execution::Done(CommandTag::plain("LOCK TABLE")));
            }
            _ => {}
        }
        if let Statement::CreateEpoch = &*statement {
            return Box::pin(self.call_epoch_create(commit_mode)).await;
        }
        if let Statement::Execute { into, .. } = &*statement {
            let (prepared, values) = Box::pin(self.execute_arguments(&statement, &compiled.parsed.positions)).await?;
            let Some(inner) = prepared.compiled.clone() else { return Ok(Execution::Empty) };
            if let Some(table) = into {
                let create = inner.for_inner(Arc::new(table.with_query(&inner.parsed.statement)?));
                return Box::pin(self.run_inner(&Arc::new(create), values, commit_mode)).await;
            }
            return Box::pin(self.run_planned(&inner, values, commit_mode)).await;
        }
        if let Some(explain) = as_explain_execute(&statement) {
            return Box::pin(self.explain_execute(explain, compiled, commit_mode)).await;
        }
        if let Statement::Declare(declare) = &*statement {
            return Box::pin(self.declare(declare, compiled, parameters, commit_mode)).await;
        }
        if let Statement::Fetch(fetch) = &*statement {
            return Box::pin(self.fetch(fetch)).await;
        }
        if let Statement::ReindexAll { scope, concurrently } = &*statement {
            return Box::pin(self.reindex_all(scope, *concurrently)).await;
        }
        if let Some(result) = self.run_utility(&compiled.parsed).await {
            let execution = result?;
            if commit_mode == CommitMode::Commit && self.block == Block::None {
                self.commit().await?;
            }
            return Ok(execution);
        }
        let commit_mode = self.commit_mode_for(&statement, commit_mode)?;
        if let Statement::Ddl(ddl) = &*statement
            && let Change::Analyze(targets) = &ddl.change
        {
            return Box::pin(self.analyze(ddl.tag, targets, compiled, commit_mode)).await;
        }
        if let Statement::Ddl(ddl) = &*statement
            && let Some(parent) = ddl.change.detaches_concurrently()
        {
            return Box::pin(self.detach_concurrently(parent, compiled, commit_mode)).await;
        }
        if let Statement::Ddl(ddl) = &*statement
            && let (Change::Reindex { name, is_table: true }, true) = (&ddl.change, ddl.concurrently)
        {
            return Box::pin(self.reindex_table_concurrently(name, compiled, commit_mode)).await;
        }
        self.run_planned(compiled, parameters, commit_mode).await
    }

    /// Applies the rules of the statements that must, or must not, run in a block.
    fn commit_mode_for(&mut self, statement: &Statement, commit_mode: CommitMode) -> Result<CommitMode, Error> {
        match statement {
            Statement::Ddl(ddl) if ddl.concurrently => {
                if self.block == Block::None
                    && !self.in_implicit_block
                    && self.open.as_ref().is_none_or(|open| open.statement_count == 0)
                {
                    return Ok(CommitMode::Commit);
                }
                let message = format!("{} CONCURRENTLY cannot run inside a transaction block", ddl.tag);
                return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
            }
            Statement::Ddl(ddl) if ddl.tag == "VACUUM" => self.refuse_in_block(ddl.tag)?,
            Statement::Lock(_) => self.check_lock_table_allowed()?,
            Statement::SetConstraints { .. } if self.block == Block::None && !self.in_implicit_block => {
                self.warn("25P01", "SET CONSTRAINTS can only be used in transaction blocks");
            }
            _ => {}
        }
        Ok(commit_mode)
    }

    /// A failed block refuses every statement but those that end it, and ROLLBACK TO.
    pub(super) fn refuse_in_failed_block(&self, statement: &Statement) -> Result<(), Error> {
        let ends = matches!(
            statement,
            Statement::Commit { .. }
                | Statement::Rollback { .. }
                | Statement::RollbackTo(_)
                | Statement::PrepareTransaction
        );
        if self.block == Block::Failed && !ends {
            return Err(Error::in_failed_transaction());
        }
        Ok(())
    }

    pub(super) fn run_planned<'a>(
        &'a mut self,
        compiled: &'a Arc<CompiledStatement>,
        parameters: Vec<Value>,
        commit_mode: CommitMode,
    ) -> impl Future<Output = Result<Execution, Error>> + 'a {
        self.run_buffered(compiled, parameters, commit_mode, HELD_BACK_BYTES_MAX)
    }

    /// Plans and runs a statement, with retries. An autocommit statement holds back up to `buffer_bytes` bytes of
    /// results until it has committed. A cursor passes 0.
    pub(super) async fn run_buffered(
        &mut self,
        compiled: &Arc<CompiledStatement>,
        parameters: Vec<Value>,
        commit_mode: CommitMode,
        buffer_bytes: usize,
    ) -> Result<Execution, Error> {
        if !self.cursors.is_empty() || !self.state.routines.suspended_cursors().is_empty() {
            Box::pin(self.protect_cursors(compiled)).await?;
        }
        let commits = commit_mode == CommitMode::Commit && self.block == Block::None;
        let single_statement =
            commits && self.open.as_ref().is_none_or(|open| open.statement_count == 0 && !open.has_session_changes);
        self.state.routines.next_savepoint();
        let checkpoint = self.state.routines.checkpoint();
        let mut session_context =
            SessionContext { commits, single_statement, is_cursor: buffer_bytes == 0, ..self.session_context() };
        if single_statement
            && !self.in_implicit_block
            && matches!(*compiled.parsed.statement, Statement::Call(_) | Statement::Do(_))
        {
            let chain =
                TransactionChain::new(self.transaction_id.clone(), session_context.savepoint, self.settings.mark());
            session_context.chain = Some(Arc::new(chain));
        }
        let mut deadline = self.deadline();
        let buffer_bytes = if commits { buffer_bytes } else { 0 };
        let mut retries = Retries::default();
        loop {
            self.open_at(session_context.statement_timestamp)?;
            match self.attempt(compiled, &parameters, &session_context, &mut deadline, buffer_bytes, commits).await {
                Ok(AttemptResult { run, outcome, notices, read_view }) => {
                    self.notices.extend(notices);
                    if let Outcome::Building(_, build) = &outcome {
                        Box::pin(self.build_index(build.clone(), deadline.as_mut())).await?;
                    }
                    return Ok(self.execution(run, outcome, read_view, deadline, commits));
                }
                Err((error, retry)) => {
                    let has_conflict =
                        error.is_retryable() || (error.code == SqlState::DEADLOCK_DETECTED && !error.is_raised);
                    // Do not retry after a failed wait for an advisory lock. Another session holds the lock, so a new
                    // transaction would wait for it again.
                    let has_conflict = has_conflict
                        && self.state.coordination.awaited_lock().is_none()
                        && !session_context.has_committed();
                    let Some((age, began)) = retry.filter(|_| has_conflict && retries.are_left()) else {
                        return Err(error);
                    };
                    self.open = Some(self.begin(Some(age), began)?);
                    self.state.coordination.undo_statement();
                    self.state.routines.rewind(&checkpoint);
                    let pause = pin!(retries.back_off(&mut session_context));
                    interruptible(&self.cancel, deadline.as_mut(), None, pause).await.map_err(interrupt_error)?;
                }
            }
        }
    }

    /// One attempt, including the commit. If the client has seen no result of the transaction, an error is returned
    /// together with the transaction's age and start time, which a retry inherits.
    async fn attempt(
        &mut self,
        compiled: &CompiledStatement,
        parameters: &[Value],
        session_context: &SessionContext,
        deadline: &mut Option<Deadline>,
        buffer_bytes: usize,
        commits: bool,
    ) -> Result<AttemptResult, (Error, Option<(u64, i64)>)> {
        let Some(mut open) = self.open.take() else {
            return Err((Error::internal("a statement ran without a transaction"), None));
        };
        let retry =
            (open.statement_count == 0 && !open.has_session_changes).then(|| (open.transaction.age(), open.began));
        let mut transaction_deadline = open.deadline.take();
        let result = {
            // Boxed, or every enclosing future would contain it and be copied with it.
            let mut work = Box::pin(plan_and_run(compiled, parameters, session_context, &mut open, buffer_bytes));
            interruptible(&self.cancel, deadline.as_mut(), transaction_deadline.as_mut(), work.as_mut()).await
        };
        open.deadline = transaction_deadline;
        let done = match result {
            Err(interrupt) => {
                // The statement's progress is unknown, so only a rollback to a savepoint can save the transaction.
                self.keep_or_roll_back(open, interrupt != Interrupt::TransactionTimedOut).await;
                return Err((interrupt_error(interrupt), None));
            }
            Ok(Err(error)) => {
                // A retry replaces the transaction.
                let is_retried = retry.is_some() && error.is_retryable();
                self.keep_or_roll_back(open, error.is_recoverable() && !is_retried).await;
                return Err((error, retry));
            }
            Ok(Ok(done)) => done,
        };
        open.statement_count += 1;
        self.open = Some(open);
        self.apply_statement_changes(&done.run.context.top_level);
        if commits && done.outcome.is_complete() {
            self.commit().await.map_err(|error| (error, retry))?;
        }
        Ok(done)
    }

    fn execution(
        &mut self,
        mut run: Box<Run>,
        outcome: Outcome,
        read_view: Option<DetachedReadView>,
        deadline: Option<Deadline>,
        commits: bool,
    ) -> Execution {
        let serial = self.open.as_ref().map_or(0, |open| open.serial);
        let partial = may_be_partial(&run.plan, &run.context.settings);
        if let Some(open) = self.open.as_mut().filter(|_| matches!(outcome, Outcome::Rows(_, Some(_)))) {
            // A routine that a later statement calls may write before this query's remaining rows are fetched. The read
            // point hides those writes from the query.
            run.ensure_read_point(&mut *open.transaction);
        }
        let suspended = |run: &Run| {
            let (top_level, read_point) = (run.context.top_level.clone(), run.context.nesting.read_point.clone());
            SuspendedStatement { serial, deadline, commits, partial, read_view, top_level, read_point }
        };
        match outcome {
            Outcome::Rows(rows, None) => {
                Execution::Rows(RowStream::from_rows(run.plan.columns.clone(), rows, CommandTag::counted("SELECT", 0)))
            }
            Outcome::Rows(rows, Some(stream)) => {
                let suspended = suspended(&run);
                Execution::Rows(RowStream::from_stream(*run, rows, *stream, suspended))
            }
            Outcome::Written(rows, tag) if run.plan.columns.is_some() => {
                Execution::Rows(RowStream::from_rows(run.plan.columns.clone(), rows, tag))
            }
            Outcome::Spilled(rows, tag) => {
                Execution::Rows(RowStream::from_spilled(run.plan.columns.clone(), *rows, tag))
            }
            Outcome::Written(_, tag) | Outcome::Done(tag) | Outcome::Building(tag, _) => Execution::Done(tag),
            Outcome::CopyIn(state) => {
                let suspended = suspended(&run);
                Execution::CopyIn(CopyIn::new(run, state, suspended))
            }
            Outcome::CopyOut(state) => {
                let suspended = suspended(&run);
                Execution::CopyOut(CopyOut::new(run, state, suspended))
            }
        }
    }
}

/// Plans and runs a statement up to its first rows: as many as fit into `buffer_bytes`, or the first batch.
async fn plan_and_run(
    compiled: &CompiledStatement,
    parameters: &[Value],
    session_context: &SessionContext,
    open: &mut OpenTransaction,
    buffer_bytes: usize,
) -> Result<AttemptResult, Error> {
    let mut notices = Vec::new();
    let mut run = plan(compiled, parameters, session_context, open).await?;
    if let Some(following) = session_context.pipelined.as_ref().filter(|_| !session_context.is_retry) {
        Box::pin(lock_ahead(&run, following, &mut *open.transaction)).await?;
    }
    if run.plan.effects.may_wait || session_context.settings.isolation() == Isolation::ReadCommitted {
        return Box::pin(run_with_retries(run, compiled, parameters, session_context, open, buffer_bytes)).await;
    }
    let mode = session_context.mode(&run.plan, buffer_bytes);
    match perform(&mut run, mode, &mut *open.transaction, &mut notices).await {
        Ok(outcome) => {
            finish(&outcome, session_context, &mut *open.transaction, &mut notices).await?;
            Ok(AttemptResult { run, outcome, notices, read_view: None })
        }
        Err(error) => Err(validate_error(error, &mut *open.transaction).await),
    }
}

/// The last steps of a statement before its result is returned.
pub(super) async fn finish(
    outcome: &Outcome,
    session_context: &SessionContext,
    transaction: &mut dyn Transaction,
    notices: &mut Vec<Notice>,
) -> Result<(), Error> {
    if outcome.is_complete() {
        if session_context.settings.isolation() != Isolation::Serializable {
            transaction.statement().end().await?;
        }
        if !session_context.commits {
            transaction.catalog().validate_tables().await?;
        }
    }
    notices.extend(partial_notice(transaction));
    Ok(())
}

/// Begins the statement in the transaction, and plans it until the plan's catalog is confirmed as current.
pub(super) async fn plan(
    compiled: &CompiledStatement,
    parameters: &[Value],
    session_context: &SessionContext,
    open: &mut OpenTransaction,
) -> Result<Box<Run>, Error> {
    let SessionContext { settings, single_statement, is_retry, .. } = session_context;
    let (single_statement, is_retry, locks_tables) =
        (*single_statement, *is_retry, matches!(*compiled.parsed.statement, Statement::Lock(_)));
    let isolation = settings.isolation();
    open.transaction.begin_statement(StatementOptions { locks_tables, ..session_context.statement_options() });
    open.single_statement = single_statement;
    session_context.session_state.routines.drop_unused_marks(&mut *open.transaction);
    open.has_queried |= !locks_tables && !matches!(*compiled.parsed.statement, Statement::SetConstraints { .. });
    if session_context.read_only && !session_context.commits {
        open.transaction.statement().declare(Declarations::read_only_block());
    }
    let snapshots = match compiled.parsed.positions.as_of() {
        [] => Vec::new(),
        _ => Box::pin(epochs::resolve_as_of(compiled, parameters, session_context, open.began)).await?,
    };
    loop {
        let catalog = open.transaction.catalog().read().await?;
        let context = session_context.for_statement(&catalog, open.began);
        let (shared, constants) = compiled.shared_plan(&context).unzip();
        let (mut planned, rights) =
            (shared.map_or_else(|| compiled.plan(&catalog, &context, &snapshots), Ok), context.rights()?);
        if let Ok(plan) = &planned
            && (!rights.is_superuser || plan.uses_views())
            && let is_historical = (session_context.is_historical || !snapshots.is_empty())
            && let Err(error) = Box::pin(authorize(plan, &rights, is_historical, &context)).await
        {
            planned = Err(error);
        }
        let mut values = Vec::new();
        let planned = planned.and_then(|plan| match constants {
            Some(constants) => {
                values = constants;
                Ok(plan)
            }
            None => {
                values = decoded(parameters, &plan.parameters, &context.format)?;
                compiled.plan_for_values(plan, &values, &context, &snapshots)
            }
        });
        if planned.as_deref().is_ok_and(outlives_retries) {
            open.transaction.table_locks().uses_unplanned_tables();
        }
        if confirm_catalog(&planned, &mut *open.transaction).await? {
            let plan = planned?;
            compiled.check_result(&plan)?;
            check_plan(&plan, &values, &context)?;
            declare_dependencies(&plan, &mut *open.transaction);
            if plan.effects.locks || locks_tables || (!single_statement && open.transaction.has_written()) {
                session_context.session_state.holds_tables.store(true, Ordering::Relaxed);
            }
            let may_precede_export = match &*compiled.parsed.statement {
                Statement::Lock(lock) => lock.mode == TableLock::AccessShare,
                Statement::SetConstraints { .. } => true,
                _ => plan.tables.is_empty() && plan.effects.is_read_only() && !plan.effects.nests_statements(),
            };
            open.may_have_read_rows |= !may_precede_export;
            if plan.effects.calls_routines {
                // A routine may create temporary objects.
                open.wrap(&session_context.session_state.temporary);
            }
            open.catalog = Some(catalog);
            let is_read_only = session_context.commits && plan.effects.is_read_only();
            open.transaction.statement().declare(Declarations {
                read_only: is_read_only.then_some(ReadOnlyScope::Statement),
                is_plain_change: !is_read_only && plan.effects.is_plain_change(),
                planned_tables_only: !plan.effects.nests_statements() && !plan.effects.is_utility,
                allows_partial: Some(may_be_partial(&plan, settings)),
                ..Declarations::default()
            });
            // `Run::commits` lets a statement leave its duplicate key checks to the commit. A statement that runs
            // nested statements must check at once, because its routines must not see a duplicate row, or catch the
            // delayed error.
            let commits = session_context.commits && !is_retry && !plan.effects.nests_statements();
            return Ok(Box::new(Run {
                plan,
                context,
                parameters: values,
                init_plan_results: Vec::new(),
                work_memory: session_context.session_state.work_memory,
                materialized: Default::default(),
                profile: None,
                commits: commits && (single_statement || isolation == Isolation::Serializable),
            }));
        }
    }
}

/// The statement, if it is EXPLAIN EXECUTE.
pub(super) fn as_explain_execute(statement: &Statement) -> Option<&Explain> {
    match statement {
        Statement::Explain(explain) if matches!(*explain.statement, Statement::Execute { .. }) => Some(explain),
        _ => None,
    }
}

pub(super) fn may_be_partial(plan: &Plan, settings: &SettingsSnapshot) -> bool {
    settings.partial_results() && plan.effects.is_read_only() && !plan.effects.nests_statements()
}

fn check_plan(plan: &Plan, parameters: &[Value], context: &StatementContext) -> Result<(), Error> {
    if plan.parameters.len() > parameters.len() {
        return Err(Error::new(
            SqlState::UNDEFINED_PARAMETER,
            format!("there is no parameter ${}", parameters.len() + 1),
        ));
    }
    check_writable(plan, context)
}

/// The error of an interrupted statement.
pub(super) fn interrupt_error(interrupt: Interrupt) -> Error {
    let message = match interrupt {
        Interrupt::Cancelled => "canceling statement due to user request",
        Interrupt::StatementTimedOut => "canceling statement due to statement timeout",
        Interrupt::TransactionTimedOut => "canceling statement due to transaction timeout",
        Interrupt::OutOfMemory(exhausted) => return exhausted.into(),
    };
    Error::new(SqlState::QUERY_CANCELED, message)
}
