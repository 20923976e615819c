//! The life of one statement: plan, run, commit, and again if it lost a race that nobody has seen yet.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use super::losses::partial_notice;
use super::others::set_default;
use super::parameters::decoded;
use super::prepared::Compiled;
use super::repeat::repeatably;
use super::roles::authorize;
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
use crate::exec::copy::{CopyInState, CopyOutState};
use crate::exec::deferred::set_constraints;
use crate::exec::locking::lock_tables;
use crate::exec::{Build, Frame, Reader, Run, SelectStream, StatementContext, change, ddl_scope, insert, memory};
use crate::parse::Statement;
use crate::parse::ddl::Change;
use crate::plan::{Body, Plan};
use crate::settings::{View, Wishes};
use crate::storage::{Database, DetachedView, Durability, Isolation, ReadExtent, StatementOptions, Transaction};
use crate::value::{Row, Value};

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
    pub(super) identity: Arc<Identity>,
    pub(super) database: Arc<dyn Database>,
    pub(super) cancel: CancelHandle,
    pub(super) work_memory: usize,
    pub(super) engine: Arc<dyn crate::exec::relational::Engine>,
    pub(super) read_only: bool,
    /// The whole block reads the past.
    in_past: bool,
    /// Whether the transaction commits with the statement.
    pub(super) commits: bool,
    /// And has done nothing before it.
    pub(super) alone: bool,
    /// It is the query of a cursor, which locks rows only as they are fetched.
    is_cursor: bool,
    /// The statement has lost a race before.
    pub(super) repeated: bool,
    /// The number of the savepoint that it may make for itself.
    pub(super) savepoint: u64,
    pub(super) remembered: Arc<Remembered>,
}

impl Surroundings {
    pub(super) fn context(&self, catalog: &Arc<Catalog>, began: i64) -> StatementContext {
        let mut format = self.settings.format().clone();
        format.now = Some(began);
        StatementContext {
            transaction_timestamp: began,
            statement_timestamp: self.statement_timestamp,
            format,
            settings: self.settings.clone(),
            wishes: Wishes::default(),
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

/// What an attempt came to.
pub(super) enum Outcome {
    /// Rows so far, and the stream if there are more.
    Rows(Vec<Row>, Option<Box<SelectStream>>),
    /// All rows of a row change, with its tag.
    Written(Vec<Row>, CommandTag),
    Done(CommandTag),
    /// Complete but for an index, which is built after the commit.
    Building(CommandTag, Build),
    CopyIn(Box<CopyInState>),
    CopyOut(Box<CopyOutState>),
}

impl Outcome {
    /// Whether nothing of the statement is left to do.
    fn is_complete(&self) -> bool {
        matches!(self, Outcome::Rows(_, None) | Outcome::Written(..) | Outcome::Done(_) | Outcome::Building(..))
    }
}

impl Session {
    pub(super) fn surroundings(&self) -> Surroundings {
        Surroundings {
            statement_timestamp: self.now(),
            settings: self.settings.view(),
            identity: self.identity.clone(),
            database: self.database.clone(),
            cancel: self.cancel.clone(),
            work_memory: self.environment.work_memory,
            engine: self.environment.engine.clone(),
            read_only: self.settings.read_only() || self.past.is_some(),
            in_past: self.past.is_some(),
            commits: false,
            alone: false,
            is_cursor: false,
            repeated: false,
            savepoint: self.savepoints_made,
            remembered: self.remembered.clone(),
        }
    }

    /// The deadline of a statement that begins now.
    pub(super) fn deadline(&self) -> Option<Deadline> {
        self.settings.statement_timeout().map(|timeout| Deadline::new(&*self.environment.timer, timeout))
    }

    /// Runs one statement. An error has failed or ended the transaction when it comes out.
    pub(super) async fn run(
        &mut self,
        compiled: &Arc<Compiled>,
        parameters: Vec<Value>,
        end: End,
    ) -> Result<Execution, Error> {
        self.begin_statement(compiled, false);
        match self.run_or_fail(compiled, parameters, end).await {
            Ok(execution) => {
                self.release_locks().await;
                Ok(execution)
            }
            Err(error) => {
                self.fail(&error).await;
                Err(error)
            }
        }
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
        if let Statement::CreateEpoch = &*statement {
            return Box::pin(self.call_epoch_create(end)).await;
        }
        if let Statement::Execute { name, arguments } = &*statement {
            let (prepared, values) = self.execute_arguments(name, arguments, &compiled.parsed.positions)?;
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
        if !self.cursors.is_empty() {
            Box::pin(self.settle_cursors(&compiled.parsed.statement)).await?;
        }
        let commits = end == End::Commit && self.block == Block::None;
        let alone = commits && self.open.as_ref().is_none_or(|open| open.answered == 0 && !open.is_enlisted);
        self.savepoints_made += 1;
        let mut surroundings = Surroundings { commits, alone, is_cursor: hold == 0, ..self.surroundings() };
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
                    let has_lost = error.is_retryable() || error.code == SqlState::DEADLOCK_DETECTED;
                    // What it waits for is held by the session, not by the transaction.
                    let has_lost = has_lost && self.remembered.coordination.wanted().is_none();
                    let Some((age, began)) = repeat.filter(|_| has_lost && attempt < ATTEMPTS_MAX) else {
                        return Err(error);
                    };
                    attempt += 1;
                    surroundings.repeated = true;
                    self.open = Some(self.begin(Some(age), began)?);
                    self.remembered.coordination.undo_statement();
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
        self.fulfil(&done.run.context.wishes).map_err(|error| (error, None))?;
        if commits && done.outcome.is_complete() {
            self.commit().await.map_err(|error| (error, repeat))?;
        }
        Ok(done)
    }

    fn execution(
        &mut self,
        run: Box<Run>,
        outcome: Outcome,
        view: Option<DetachedView>,
        deadline: Option<Deadline>,
        commits: bool,
    ) -> Execution {
        let serial = self.open.as_ref().map_or(0, |open| open.serial);
        let partial = run.context.settings.partial_results() && only_reads(&run.plan);
        let live = Live { serial, deadline, commits, partial, view };
        match outcome {
            Outcome::Rows(rows, None) => {
                Execution::Rows(RowStream::held(run.plan.columns.clone(), rows, CommandTag::counted("SELECT", 0)))
            }
            Outcome::Rows(rows, Some(stream)) => Execution::Rows(RowStream::live(*run, rows, *stream, live)),
            Outcome::Written(rows, tag) if run.plan.columns.is_some() => {
                Execution::Rows(RowStream::held(run.plan.columns.clone(), rows, tag))
            }
            Outcome::Written(_, tag) | Outcome::Done(tag) | Outcome::Building(tag, _) => Execution::Done(tag),
            Outcome::CopyIn(state) => Execution::CopyIn(CopyIn::new(run, state, live)),
            Outcome::CopyOut(state) => Execution::CopyOut(CopyOut::new(run, state, live)),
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
    if run.plan.may_wait || surroundings.settings.isolation() == Isolation::ReadCommitted {
        return Box::pin(repeatably(run, compiled, parameters, surroundings, open, hold)).await;
    }
    match perform(&mut run, surroundings, &mut *open.transaction, hold, &mut notices).await {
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

/// An error that depends on data is an answer: if what was read does not hold any more, that is the error.
pub(super) async fn valid(error: Error, transaction: &mut dyn Transaction) -> Error {
    // Errors of the transaction itself, of the system and of limits say nothing about data. But a row that is newer than the plan's
    // table looks damaged.
    if matches!(error.code.class(), "53" | "57")
        || error.code == SqlState::LOCK_NOT_AVAILABLE
        || (ends_transaction(&error) && error.code != SqlState::DATA_CORRUPTED)
    {
        return error;
    }
    match transaction.validate().await {
        Ok(()) => error,
        Err(stale) => stale,
    }
}

pub(super) async fn plan(
    compiled: &Compiled,
    parameters: &[Value],
    surroundings: &Surroundings,
    open: &mut Open,
) -> Result<Box<Run>, Error> {
    let Surroundings { settings, alone, repeated, .. } = surroundings;
    let (isolation, lock_timeout) = (settings.isolation(), settings.lock_timeout());
    let (alone, repeated, locks_tables) = (*alone, *repeated, matches!(*compiled.parsed.statement, Statement::Lock(_)));
    open.transaction.begin_statement(StatementOptions { isolation, lock_timeout, alone, repeated, locks_tables });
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
            && !rights.is_superuser
            && let reads_past = (surroundings.in_past || !pasts.is_empty())
            && let Err(refusal) = Box::pin(authorize(plan, &rights, &catalog, reads_past, surroundings)).await
        {
            planned = Err(refusal);
        }
        let values = planned.as_ref().map_or(Ok(Vec::new()), |it| decoded(parameters, &it.parameters, &context.format));
        if let Err(error) = &values {
            planned = Err(error.clone());
        }
        if let Ok(plan) = &planned
            && open.transaction.meets_ddl()
            && open.transaction.await_tables(&plan.tables, !only_reads(plan)).await?
        {
            continue;
        }
        let holds = match &planned {
            // Its data come once, so it cannot be repeated with another catalog.
            Ok(plan) if matches!(plan.body, Body::CopyIn(_)) => open.transaction.catalog_is_newest().await?,
            Ok(plan) if !plan.shows_catalog => true,
            // Errors, and answers about tables, must not come from an outdated catalog.
            _ => open.transaction.catalog_is_current().await?,
        };
        if holds {
            let plan = planned?;
            compiled.check_result(&plan)?;
            check(&plan, parameters, surroundings)?;
            for table in &plan.tables {
                open.transaction.uses_table(table);
            }
            for row in plan.names.rows() {
                open.transaction.uses_catalog_row(row);
            }
            open.catalog = Some(catalog);
            open.transaction.allow_partial(surroundings.settings.partial_results() && only_reads(&plan));
            if surroundings.commits && only_reads(&plan) {
                open.transaction.only_reads(ReadExtent::Statement);
            } else if is_plain_change(&plan) {
                open.transaction.only_changes();
            }
            return Ok(Box::new(Run {
                plan,
                context,
                parameters: values?,
                slots: Vec::new(),
                work_memory: surroundings.work_memory,
                engine: surroundings.engine.clone(),
                materialized: Default::default(),
                profile: None,
                commits: surroundings.commits && !repeated && (alone || isolation == Isolation::Serializable),
            }));
        }
    }
}

/// Whether a statement does nothing but read. What its functions may do besides is up to the transaction.
fn only_reads(plan: &Plan) -> bool {
    match plan.body {
        Body::Select(_) | Body::CopyOut(..) => !plan.locks,
        Body::Insert(_) | Body::Change(_) | Body::CopyIn(_) | Body::Explain(_) | Body::Utility(_) => false,
    }
}

/// Whether a statement locks rows only to change them, and leaves no trace when it is repeated.
fn is_plain_change(plan: &Plan) -> bool {
    let has_effects = plan.locks || plan.may_wait || plan.signals || !plan.sequences.is_empty();
    matches!(plan.body, Body::Insert(_) | Body::Change(_)) && !has_effects
}

fn check(plan: &Plan, parameters: &[Value], surroundings: &Surroundings) -> Result<(), Error> {
    if plan.parameters.len() > parameters.len() {
        return Err(Error::new(
            SqlState::UNDEFINED_PARAMETER,
            format!("there is no parameter ${}", parameters.len() + 1),
        ));
    }
    if !surroundings.read_only && surroundings.database.durability() != Durability::ReadOnly {
        return Ok(());
    }
    let command = match &plan.body {
        _ if plan.writes_only_temporary() => return Ok(()),
        Body::Insert(_) => "INSERT",
        Body::Change(change) if change.is_update() => "UPDATE",
        Body::Change(_) => "DELETE",
        Body::CopyIn(_) => "COPY FROM",
        Body::Select(_) | Body::CopyOut(..) if plan.locks => "SELECT FOR UPDATE",
        Body::Utility(statement) => match &**statement {
            Statement::Ddl(ddl) if !matches!(ddl.change, Change::Analyze(_)) => ddl.tag,
            Statement::SetDefault(statement) => statement.tag,
            _ => return Ok(()),
        },
        Body::Select(_) | Body::CopyOut(..) | Body::Explain(_) => return Ok(()),
    };
    Err(if surroundings.read_only { Error::read_only(command) } else { Durability::refusal(command) })
}

/// Before a statement that may draw from sequences.
async fn prepare_numbers(
    plan: &Plan,
    surroundings: &Surroundings,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    let (numbers, database) = (&surroundings.remembered.numbers, &*surroundings.database);
    let only_inserts = matches!(plan.body, Body::Insert(_)) && !plan.shows_catalog;
    numbers.forget_epochs();
    for sequence in &plan.sequences {
        transaction.uses_sequence(sequence);
        if only_inserts && surroundings.alone && !surroundings.repeated {
            numbers.presume_epoch(database, sequence, transaction);
        }
        // That it has run out is for a row to say that needs a number.
        if !surroundings.read_only
            && let Err(error) = numbers.prepare(database, sequence).await
            && error.code != SqlState::SEQUENCE_GENERATOR_LIMIT_EXCEEDED
        {
            return Err(error);
        }
    }
    Ok(())
}

pub(super) async fn perform(
    run: &mut Run,
    surroundings: &Surroundings,
    transaction: &mut dyn Transaction,
    hold: usize,
    notices: &mut Vec<Notice>,
) -> Result<Outcome, Error> {
    if !run.plan.sequences.is_empty() || run.plan.shows_catalog {
        Box::pin(prepare_numbers(&run.plan, surroundings, transaction)).await?;
    }
    if let Some(explanation) = run.plan.analyze {
        let rows =
            Box::pin(crate::exec::explain_analyze(explanation, run, &*surroundings.database, transaction)).await?;
        return Ok(Outcome::Written(rows, CommandTag::plain("EXPLAIN")));
    }
    if !run.plan.prerequisites.is_empty() {
        Box::pin(run.prepare(&*surroundings.database, transaction)).await?;
    }
    let plan = run.plan.clone();
    match &plan.body {
        Body::Select(select) if surroundings.is_cursor && plan.locks => {
            Ok(Outcome::Rows(Vec::new(), Some(Box::new(SelectStream::start(select, &Frame::new(run), Some(1))?))))
        }
        Body::Select(select) => {
            let (frame, mut reader) = (Frame::new(run), Reader::Direct(transaction));
            let mut stream = SelectStream::start(select, &frame, None)?;
            let mut rows = Vec::new();
            let mut held = 0;
            loop {
                let Some(batch) = stream.pull(select, &frame, &mut reader, usize::MAX).await? else {
                    return Ok(Outcome::Rows(rows, None));
                };
                held += memory(&batch);
                if rows.is_empty() {
                    rows = batch;
                } else {
                    rows.extend(batch);
                }
                if stream.is_done() {
                    return Ok(Outcome::Rows(rows, None));
                }
                if held > hold {
                    return Ok(Outcome::Rows(rows, Some(Box::new(stream))));
                }
            }
        }
        Body::Insert(plan) => {
            let written = Box::pin(insert(plan, run, transaction)).await?;
            Ok(Outcome::Written(written.rows, CommandTag::counted("INSERT", written.count)))
        }
        Body::Change(plan) => {
            let written = Box::pin(change(plan, run, transaction)).await?;
            let command = if plan.is_update() { "UPDATE" } else { "DELETE" };
            Ok(Outcome::Written(written.rows, CommandTag::counted(command, written.count)))
        }
        Body::CopyIn(plan) => Ok(Outcome::CopyIn(Box::new(CopyInState::new(plan, run)?))),
        Body::CopyOut(plan, options) => Ok(Outcome::CopyOut(Box::new(CopyOutState::new(plan, options, run)?))),
        Body::Explain(lines) => Ok(Outcome::Written(run.plan.explain_result(lines)?, CommandTag::plain("EXPLAIN"))),
        Body::Utility(statement) => match &**statement {
            Statement::Ddl(statement) => {
                Ok(match Box::pin(ddl_scope::run(statement, surroundings.alone, run, transaction, notices)).await? {
                    (tag, Some(build)) => Outcome::Building(tag, build),
                    (tag, None) => Outcome::Done(tag),
                })
            }
            Statement::SetConstraints { names, deferred } => {
                Box::pin(set_constraints(names, *deferred, &run.context, transaction)).await?;
                Ok(Outcome::Done(CommandTag::plain("SET CONSTRAINTS")))
            }
            Statement::Lock(statement) => {
                Box::pin(lock_tables(statement, run, transaction)).await?;
                Ok(Outcome::Done(CommandTag::plain("LOCK TABLE")))
            }
            Statement::SetDefault(statement) => {
                Box::pin(set_default(statement, &run.context, transaction)).await?;
                Ok(Outcome::Done(CommandTag::plain(statement.tag)))
            }
            _ => Err(Error::internal("a statement of the session was planned")),
        },
    }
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
