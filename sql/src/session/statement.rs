//! The life of one statement: plan, run, commit, and again if it lost a race that nobody has seen yet.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;

use super::losses::partial_notice;
use super::parameters::decoded;
use super::pipeline::{PipelinedStatement, lock_ahead};
use super::prepared::Compiled;
use super::repeat::repeatably;
use super::savepoints::ends_transaction;
use super::streams::{CopyIn, CopyOut, Execution, Live, RowStream};
use super::transaction::{Block, Open};
use super::{Session, epochs};
use crate::answer::{CommandTag, Notice};
use crate::cancel::{CancelHandle, Deadline, Interrupt, interruptible};
use crate::catalog::Catalog;
use crate::context::EvalContext as _;
use crate::error::{Error, SqlState};
use crate::exec::context::{Identity, Remembered};
use crate::exec::routines::TransactionChain;
use crate::exec::routines::{Nesting, TopLevel};
use crate::exec::statement::{
    Mode, Outcome, Start, authorize, catalog_holds, check_writable, outlives_retries, perform, rely_on, valid,
};
use crate::exec::{Run, StatementContext};
use crate::parse::Statement;
use crate::parse::TableLock;
use crate::parse::ddl::Change;
use crate::plan::Plan;
use crate::settings::{Mark, View};
use crate::storage::{Database, DetachedView, Isolation, ReadExtent, StatementOptions, Transaction};
use crate::value::Value;

/// Result rows held back until their transaction is committed, in bytes. Larger results stream, and a lost race is an error at their end.
pub const HELD_BACK_BYTES_MAX: usize = 4 << 20;
/// How often a statement is repeated before its 40001 is reported.
const ATTEMPTS_MAX: u32 = 20;
/// Repetitions wait from the third on, twice as long each time, up to the last of these.
const BACKOFF_FIRST: Duration = Duration::from_millis(2);
const BACKOFF_LAST: Duration = Duration::from_millis(200);

/// What becomes of the transaction after a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// It stays open.
    Stay,
    /// It commits, unless the session is in a block.
    Commit,
}

/// What a statement's context is made of.
#[derive(Clone)]
pub(super) struct Surroundings {
    pub(super) statement_timestamp: i64,
    pub(super) settings: View,
    /// The same, as the starting point of the statement's changes.
    settings_mark: Mark,
    pub(super) identity: Arc<Identity>,
    pub(super) database: Arc<dyn Database>,
    pub(super) cancel: CancelHandle,
    pub(super) read_only: bool,
    /// The whole block reads the past.
    in_past: bool,
    has_savepoint: bool,
    /// Whether the transaction commits with the statement.
    pub(super) commits: bool,
    /// And has done nothing before it.
    pub(super) alone: bool,
    /// It is the query of a cursor, which locks rows and calls VOLATILE routines only as rows are fetched.
    is_cursor: bool,
    /// The statement has lost a race before.
    pub(super) repeated: bool,
    /// The number of the savepoint that it may make for itself.
    pub(super) savepoint: u64,
    pub(super) remembered: Arc<Remembered>,
    /// The statements that are pipelined behind it.
    following: Option<Arc<[PipelinedStatement]>>,
    /// Set for a CALL or DO that may end its transaction.
    chain: Option<Arc<TransactionChain>>,
}

impl Surroundings {
    /// The mode in which to run `plan`, holding back `hold` bytes of a query's rows.
    pub(super) fn mode(&self, plan: &Plan, hold: usize) -> Mode {
        let is_lazy = self.is_cursor && plan.effects.has_effects_per_row();
        let start = if is_lazy { Start::Lazily(Some(1)) } else { Start::Holding(hold) };
        Mode { alone: self.alone, repeated: self.repeated, start }
    }

    /// Whether a routine has committed a part of the statement, which then cannot be retried.
    pub(super) fn has_committed(&self) -> bool {
        self.chain.as_ref().is_some_and(|chain| chain.has_committed())
    }

    pub(super) fn statement_options(&self) -> StatementOptions {
        StatementOptions {
            isolation: self.settings.isolation(),
            lock_timeout: self.settings.lock_timeout(),
            alone: self.alone,
            repeated: self.repeated,
            locks_tables: false,
            strict_locks: self.settings.strict_locks(),
            readers_lock: self.settings.readers_lock(),
        }
    }

    pub(super) fn context(&self, catalog: &Arc<Catalog>, began: i64) -> StatementContext {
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
                reads_past: self.in_past,
                below_savepoint: self.has_savepoint,
                chain: self.chain.clone(),
                ..Nesting::default()
            },
            identity: self.identity.clone(),
            catalog: catalog.clone(),
            read_only: self.read_only,
            cancel: self.cancel.clone(),
            remembered: self.remembered.clone(),
            database: self.database.clone(),
        }
    }
}

/// An attempt that has succeeded. What is large is boxed: it is copied at every level on its way up.
pub(super) struct Attempted {
    pub(super) run: Box<Run>,
    pub(super) outcome: Outcome,
    pub(super) notices: Vec<Notice>,
    pub(super) view: Option<DetachedView>,
}

impl Session {
    pub(super) fn surroundings(&self) -> Surroundings {
        Surroundings {
            statement_timestamp: self.now(),
            settings: self.settings.view(),
            settings_mark: self.settings.mark(),
            identity: self.identity.clone(),
            database: self.database.clone(),
            cancel: self.cancel.clone(),
            read_only: self.settings.read_only() || self.past.is_some(),
            in_past: self.past.is_some(),
            has_savepoint: !self.savepoints.is_empty(),
            commits: false,
            alone: false,
            is_cursor: false,
            repeated: false,
            savepoint: self.savepoints_made(),
            following: self.following.clone(),
            chain: None,
            remembered: self.remembered.clone(),
        }
    }

    /// The deadline of a statement that begins now.
    pub(super) fn deadline(&self) -> Option<Deadline> {
        self.settings.statement_timeout().map(|timeout| Deadline::new(&*self.environment.timer, timeout))
    }

    /// Runs one statement. An error has failed or ended the transaction when it comes out.
    ///
    /// Boxed, like most entry points of a session, because an `async fn` is compiled again in each crate that awaits it.
    pub(super) fn run<'a>(
        &'a mut self,
        compiled: &'a Arc<Compiled>,
        parameters: Vec<Value>,
        end: End,
    ) -> BoxFuture<'a, Result<Execution, Error>> {
        Box::pin(async move {
            self.begin_statement(compiled, false);
            let result = match self.run_or_fail(compiled, parameters, end).await {
                Ok(execution) => {
                    self.release_locks().await;
                    Ok(execution)
                }
                Err(error) => {
                    self.fail(&error).await;
                    Err(error)
                }
            };
            self.remembered.coordination.wait_in_place(false);
            self.return_sequence_values().await;
            result
        })
    }

    async fn run_or_fail(
        &mut self,
        compiled: &Arc<Compiled>,
        parameters: Vec<Value>,
        end: End,
    ) -> Result<Execution, Error> {
        let statement = compiled.parsed.statement.clone();
        self.refuse_in_failed_block(&statement)?;
        if let Some(result) = self.control(&statement).await {
            let tag = result?;
            if !compiled.parsed.positions.as_of().is_empty() {
                Box::pin(self.enter_past(compiled, &parameters)).await?;
            }
            return Ok(Execution::Done(tag));
        }
        match &*statement {
            Statement::SetSnapshot(identifier) => return Box::pin(self.import_snapshot(identifier)).await,
            Statement::Query(_) if compiled.parsed.source.exports_snapshot => Box::pin(self.export_snapshot()).await?,
            // Nothing can change the tables of a historical snapshot.
            Statement::Lock(lock) if self.past.is_some() && lock.mode == TableLock::AccessShare => {
                return Ok(Execution::Done(CommandTag::plain("LOCK TABLE")));
            }
            _ => {}
        }
        if let Statement::CreateEpoch = &*statement {
            return Box::pin(self.call_epoch_create(end)).await;
        }
        if let Statement::Execute { name, arguments } = &*statement {
            let (prepared, values) =
                Box::pin(self.execute_arguments(name, arguments, &compiled.parsed.positions)).await?;
            let Some(inner) = prepared.compiled.clone() else { return Ok(Execution::Empty) };
            return Box::pin(self.run_planned(&inner, values, end)).await;
        }
        if let Some(explain) = super::explain::of_execute(&statement) {
            return Box::pin(self.explain_execute(explain, compiled, end)).await;
        }
        if let Statement::Declare(declare) = &*statement {
            return Box::pin(self.declare(declare, compiled, parameters, end)).await;
        }
        if let Statement::Fetch(fetch) = &*statement {
            return Box::pin(self.fetch(fetch)).await;
        }
        if let Some(result) = self.utility(&statement, &compiled.parsed.positions).await {
            let execution = result?;
            if end == End::Commit && self.block == Block::None {
                self.commit().await?;
            }
            return Ok(execution);
        }
        let end = self.end_after(&statement, end)?;
        if let Statement::Ddl(ddl) = &*statement
            && let Change::Analyze(targets) = &ddl.change
        {
            Box::pin(self.await_locked_tables(targets)).await?;
        }
        if let Statement::Ddl(ddl) = &*statement
            && let Some(parent) = ddl.change.detaches_concurrently()
        {
            return Box::pin(self.detach_concurrently(parent, compiled, end)).await;
        }
        self.run_planned(compiled, parameters, end).await
    }

    /// For statements that care whether they stand in a block.
    fn end_after(&mut self, statement: &Statement, end: End) -> Result<End, Error> {
        match statement {
            Statement::Ddl(ddl) if ddl.concurrently => {
                if self.block == Block::None
                    && !self.several
                    && self.open.as_ref().is_none_or(|open| open.answered == 0)
                {
                    return Ok(End::Commit);
                }
                let message = format!("{} CONCURRENTLY cannot run inside a transaction block", ddl.tag);
                return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
            }
            Statement::Ddl(ddl) if ddl.tag == "VACUUM" => self.refuse_in_block(ddl.tag)?,
            Statement::Lock(_) => self.admit_table_lock()?,
            Statement::SetConstraints { .. } if self.block == Block::None && !self.several => {
                self.warn("25P01", "SET CONSTRAINTS can only be used in transaction blocks");
            }
            _ => {}
        }
        Ok(end)
    }

    /// Everything but the end of the block, and the way back to a savepoint, is refused in a failed one.
    pub(super) fn refuse_in_failed_block(&self, statement: &Statement) -> Result<(), Error> {
        let ends =
            matches!(statement, Statement::Commit { .. } | Statement::Rollback { .. } | Statement::RollbackTo(_));
        if self.block == Block::Failed && !ends {
            return Err(Error::in_failed_transaction());
        }
        Ok(())
    }

    pub(super) fn run_planned<'a>(
        &'a mut self,
        compiled: &'a Arc<Compiled>,
        parameters: Vec<Value>,
        end: End,
    ) -> impl Future<Output = Result<Execution, Error>> + 'a {
        self.run_holding(compiled, parameters, end, HELD_BACK_BYTES_MAX)
    }

    /// Runs a planned statement. If it commits by itself, results up to `hold` bytes are held back until it has. A
    /// cursor holds back nothing.
    pub(super) async fn run_holding(
        &mut self,
        compiled: &Arc<Compiled>,
        parameters: Vec<Value>,
        end: End,
        hold: usize,
    ) -> Result<Execution, Error> {
        if !self.cursors.is_empty() || !self.remembered.routines.suspended_cursors().is_empty() {
            Box::pin(self.settle_cursors(&compiled.parsed.statement)).await?;
        }
        let commits = end == End::Commit && self.block == Block::None;
        let alone = commits && self.open.as_ref().is_none_or(|open| open.answered == 0 && !open.is_enlisted);
        self.remembered.routines.next_savepoint();
        let checkpoint = self.remembered.routines.checkpoint();
        let mut surroundings = Surroundings { commits, alone, is_cursor: hold == 0, ..self.surroundings() };
        if alone && !self.several && matches!(*compiled.parsed.statement, Statement::Call(_) | Statement::Do(_)) {
            let chain =
                TransactionChain::new(self.transaction_id.clone(), surroundings.savepoint, self.settings.mark());
            surroundings.chain = Some(Arc::new(chain));
        }
        let mut deadline = self.deadline();
        let hold = if commits { hold } else { 0 };
        let mut attempt = 1;
        loop {
            self.open_at(surroundings.statement_timestamp)?;
            match self.attempt(compiled, &parameters, &surroundings, &mut deadline, hold, commits).await {
                Ok(Attempted { run, outcome, notices, view }) => {
                    self.notices.extend(notices);
                    if let Outcome::Building(_, build) = &outcome {
                        Box::pin(self.build_index(build.clone(), deadline.as_mut())).await?;
                    }
                    return Ok(self.execution(run, outcome, view, deadline, commits));
                }
                Err((error, repeat)) => {
                    let has_lost =
                        error.is_retryable() || (error.code == SqlState::DEADLOCK_DETECTED && !error.is_raised);
                    // What it waits for is held by the session, not by the transaction.
                    let has_lost =
                        has_lost && self.remembered.coordination.wanted().is_none() && !surroundings.has_committed();
                    let Some((age, began)) = repeat.filter(|_| has_lost && attempt < ATTEMPTS_MAX) else {
                        return Err(error);
                    };
                    attempt += 1;
                    surroundings.repeated = true;
                    self.open = Some(self.begin(Some(age), began)?);
                    self.remembered.coordination.undo_statement();
                    self.remembered.routines.rewind(&checkpoint);
                    if let Some(wait) = backoff(attempt) {
                        let sleep = pin!(self.environment.timer.sleep(wait));
                        interruptible(&self.cancel, deadline.as_mut(), None, sleep).await.map_err(interrupted)?;
                    }
                }
            }
        }
    }

    /// One attempt, the commit included. With the error come age and beginning of the transaction, if nothing of it has been seen and it may be
    /// repeated; the transaction is rolled back then.
    async fn attempt(
        &mut self,
        compiled: &Compiled,
        parameters: &[Value],
        surroundings: &Surroundings,
        deadline: &mut Option<Deadline>,
        hold: usize,
        commits: bool,
    ) -> Result<Attempted, (Error, Option<(u64, i64)>)> {
        let Some(mut open) = self.open.take() else {
            return Err((Error::internal("a statement ran without a transaction"), None));
        };
        let repeat = (open.answered == 0 && !open.is_enlisted).then(|| (open.transaction.age(), open.began));
        let mut transaction_deadline = open.deadline.take();
        let result = {
            // Boxed, or every enclosing future would contain it and be copied with it.
            let mut work = Box::pin(work(compiled, parameters, surroundings, &mut open, hold));
            interruptible(&self.cancel, deadline.as_mut(), transaction_deadline.as_mut(), work.as_mut()).await
        };
        open.deadline = transaction_deadline;
        let done = match result {
            Err(interrupt) => {
                // How far it came is unknown; a savepoint takes all of it back, else only the end of the transaction is left.
                self.keep_or_end(open, interrupt != Interrupt::TransactionTimedOut).await;
                return Err((interrupted(interrupt), None));
            }
            Ok(Err(error)) => {
                self.keep_or_end(open, !ends_transaction(&error)).await;
                return Err((error, repeat));
            }
            Ok(Ok(done)) => done,
        };
        open.answered += 1;
        self.open = Some(open);
        self.take_over(&done.run.context.top_level);
        if commits && done.outcome.is_complete() {
            self.commit().await.map_err(|error| (error, repeat))?;
        }
        Ok(done)
    }

    fn execution(
        &mut self,
        mut run: Box<Run>,
        outcome: Outcome,
        view: Option<DetachedView>,
        deadline: Option<Deadline>,
        commits: bool,
    ) -> Execution {
        let serial = self.open.as_ref().map_or(0, |open| open.serial);
        let partial = may_be_partial(&run.plan, &run.context.settings);
        if let Some(open) = self.open.as_mut().filter(|_| matches!(outcome, Outcome::Rows(_, Some(_)))) {
            // A routine that a later statement calls may write before the rest is fetched.
            run.ensure_read_point(&mut *open.transaction);
        }
        let live = |run: &Run| {
            let (top_level, point) = (run.context.top_level.clone(), run.context.nesting.point.clone());
            Live { serial, deadline, commits, partial, view, top_level, point }
        };
        match outcome {
            Outcome::Rows(rows, None) => {
                Execution::Rows(RowStream::held(run.plan.columns.clone(), rows, CommandTag::counted("SELECT", 0)))
            }
            Outcome::Rows(rows, Some(stream)) => {
                let live = live(&run);
                Execution::Rows(RowStream::live(*run, rows, *stream, live))
            }
            Outcome::Written(rows, tag) if run.plan.columns.is_some() => {
                Execution::Rows(RowStream::held(run.plan.columns.clone(), rows, tag))
            }
            Outcome::Written(_, tag) | Outcome::Done(tag) | Outcome::Building(tag, _) => Execution::Done(tag),
            Outcome::CopyIn(state) => {
                let live = live(&run);
                Execution::CopyIn(CopyIn::new(run, state, live))
            }
            Outcome::CopyOut(state) => {
                let live = live(&run);
                Execution::CopyOut(CopyOut::new(run, state, live))
            }
        }
    }
}

/// Plans and runs a statement up to its first rows: as many as `hold` bytes take, or the first batch.
async fn work(
    compiled: &Compiled,
    parameters: &[Value],
    surroundings: &Surroundings,
    open: &mut Open,
    hold: usize,
) -> Result<Attempted, Error> {
    let mut notices = Vec::new();
    let mut run = plan(compiled, parameters, surroundings, open).await?;
    if let Some(following) = surroundings.following.as_ref().filter(|_| !surroundings.repeated) {
        Box::pin(lock_ahead(&run, following, &mut *open.transaction)).await?;
    }
    if run.plan.effects.may_wait || surroundings.settings.isolation() == Isolation::ReadCommitted {
        return Box::pin(repeatably(run, compiled, parameters, surroundings, open, hold)).await;
    }
    let mode = surroundings.mode(&run.plan, hold);
    match perform(&mut run, mode, &mut *open.transaction, &mut notices).await {
        Ok(outcome) => {
            finish(&outcome, surroundings, &mut *open.transaction, &mut notices).await?;
            Ok(Attempted { run, outcome, notices, view: None })
        }
        Err(error) => Err(valid(error, &mut *open.transaction).await),
    }
}

/// What is left to do before a statement is answered.
pub(super) async fn finish(
    outcome: &Outcome,
    surroundings: &Surroundings,
    transaction: &mut dyn Transaction,
    notices: &mut Vec<Notice>,
) -> Result<(), Error> {
    if outcome.is_complete() {
        if surroundings.settings.isolation() != Isolation::Serializable {
            transaction.end_statement().await?;
        }
        if !surroundings.commits {
            transaction.confirm_tables().await?;
        }
    }
    notices.extend(partial_notice(transaction));
    Ok(())
}

/// The pause before an attempt, counted from 1.
pub(super) fn backoff(attempt: u32) -> Option<Duration> {
    attempt.checked_sub(3).map(|doubled| BACKOFF_FIRST.saturating_mul(1 << doubled.min(16)).min(BACKOFF_LAST))
}

pub(super) async fn plan(
    compiled: &Compiled,
    parameters: &[Value],
    surroundings: &Surroundings,
    open: &mut Open,
) -> Result<Box<Run>, Error> {
    let Surroundings { settings, alone, repeated, .. } = surroundings;
    let (alone, repeated, locks_tables) = (*alone, *repeated, matches!(*compiled.parsed.statement, Statement::Lock(_)));
    let isolation = settings.isolation();
    open.transaction.begin_statement(StatementOptions { locks_tables, ..surroundings.statement_options() });
    open.is_alone = alone;
    surroundings.remembered.routines.drop_unused_marks(&mut *open.transaction);
    open.has_queried |= !locks_tables && !matches!(*compiled.parsed.statement, Statement::SetConstraints { .. });
    if surroundings.read_only && !surroundings.commits {
        open.transaction.only_reads(ReadExtent::Block);
    }
    let pasts = match compiled.parsed.positions.as_of() {
        [] => Vec::new(),
        _ => Box::pin(epochs::pasts(compiled, parameters, surroundings, open.began)).await?,
    };
    loop {
        let catalog = open.transaction.catalog().await?;
        let context = surroundings.context(&catalog, open.began);
        let (mut planned, rights) = (compiled.plan(&catalog, &context, &pasts), context.rights()?);
        if let Ok(plan) = &planned
            && (!rights.is_superuser || plan.uses_views())
            && let reads_past = (surroundings.in_past || !pasts.is_empty())
            && let Err(refusal) = Box::pin(authorize(plan, &rights, reads_past, &context)).await
        {
            planned = Err(refusal);
        }
        let values = planned.as_ref().map_or(Ok(Vec::new()), |it| decoded(parameters, &it.parameters, &context.format));
        if let Err(error) = &values {
            planned = Err(error.clone());
        }
        if planned.as_deref().is_ok_and(outlives_retries) {
            open.transaction.uses_unplanned_tables();
        }
        if catalog_holds(&planned, &mut *open.transaction).await? {
            let plan = planned?;
            compiled.check_result(&plan)?;
            check(&plan, parameters, &context)?;
            rely_on(&plan, &mut *open.transaction);
            if plan.effects.locks || locks_tables || (!alone && open.transaction.has_written()) {
                surroundings.remembered.holds_tables.store(true, Ordering::Relaxed);
            }
            if plan.effects.calls_routines {
                // A routine may create temporary objects.
                open.wrap(&surroundings.remembered.temporary);
            }
            open.catalog = Some(catalog);
            open.transaction.allow_partial(may_be_partial(&plan, settings));
            if !plan.effects.nests_statements() && !plan.effects.is_utility {
                open.transaction.only_planned_tables();
            }
            if surroundings.commits && plan.effects.only_reads() {
                open.transaction.only_reads(ReadExtent::Statement);
            } else if plan.effects.is_plain_change() {
                open.transaction.only_changes();
            }
            // A routine must not meet, or catch, a duplicate key that its caller has left for the commit.
            let commits = surroundings.commits && !repeated && !plan.effects.nests_statements();
            return Ok(Box::new(Run {
                plan,
                context,
                parameters: values?,
                slots: Vec::new(),
                work_memory: surroundings.remembered.work_memory,
                materialized: Default::default(),
                profile: None,
                commits: commits && (alone || isolation == Isolation::Serializable),
            }));
        }
    }
}

fn may_be_partial(plan: &Plan, settings: &View) -> bool {
    settings.partial_results() && plan.effects.only_reads() && !plan.effects.nests_statements()
}

fn check(plan: &Plan, parameters: &[Value], context: &StatementContext) -> Result<(), Error> {
    if plan.parameters.len() > parameters.len() {
        return Err(Error::new(
            SqlState::UNDEFINED_PARAMETER,
            format!("there is no parameter ${}", parameters.len() + 1),
        ));
    }
    check_writable(plan, context)
}

/// The error of an interrupted statement.
pub(super) fn interrupted(interrupt: Interrupt) -> Error {
    let message = match interrupt {
        Interrupt::Cancelled => "canceling statement due to user request",
        Interrupt::StatementTimedOut => "canceling statement due to statement timeout",
        Interrupt::TransactionTimedOut => "canceling statement due to transaction timeout",
        Interrupt::Exhausted(exhausted) => return exhausted.into(),
    };
    Error::new(SqlState::QUERY_CANCELED, message)
}
