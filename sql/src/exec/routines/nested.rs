//! Plans and runs the SQL statements inside routines.
//!
//! A statement of a VOLATILE routine sees all earlier writes of the transaction, and has a read view of its own at
//! READ COMMITTED. A statement of any other routine only reads, and sees what the calling statement sees.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use quorate_budget::RetainedMemory;

use super::Invocation;
use crate::bind::variables::{NestedPlan, RoutineScope, Variables};
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::dml::returned_rows::ReturnedRows;
use crate::exec::no_tables::table_access;
use crate::exec::query::{Frame, Reader, Run, SelectStream, evaluate};
use crate::exec::rows::memory;
use crate::exec::spill::{Spool, SpoolReader};
use crate::exec::statement::{
    Mode, Outcome, Start, authorize, check_writable, confirm_catalog, declare_dependencies, perform, validate_error,
};
use crate::logical::expression::{RelationRows as _, Scope};
use crate::parse::{Parsed, Statement};
use crate::physical::statement::Body;
use crate::plan::{Plan, PlanFor};
use crate::planner::PlanInputs;
use crate::response::{Column, CommandTag};
use crate::storage::{DetachedReadView, SeenAt, SeenIn, TableAccess};
use crate::types::Type;
use crate::value::{Row, Value};

/// A loop prefetches this many bytes of its query's rows. If that is the whole result, the query is finished: the
/// loop's writes need not be hidden from the query, and the query's tables no longer count as in use.
const PREFETCH_BYTES: usize = 4 << 20;
/// The row counts of a loop's first and later fetches if its query locks rows or has side effects, as in PostgreSQL.
const FIRST_FETCH_ROWS: usize = 10;
const LATER_FETCH_ROWS: usize = 50;

/// A statement inside a routine, with its newest generic plan. It must always be used with the same result type.
#[derive(Debug)]
pub(crate) struct NestedStatement {
    pub parsed: Parsed,
    plan: Mutex<Option<(Arc<Plan>, RetainedMemory)>>,
    /// Whether the statement is the query of a cursor. If so, each result row carries the storage keys of the table
    /// rows that it came from.
    is_of_cursor: AtomicBool,
    /// The statement is the text of EXECUTE. As in PostgreSQL, a procedure that it calls cannot end the transaction.
    is_dynamic: bool,
}

/// The result of a completed statement.
pub(crate) struct Executed {
    /// The result rows. If the caller gave a result type, each row is a single value, converted to that type.
    pub rows: Vec<Row>,
    /// The further rows of a loop's statement, which did not fit into the work memory.
    spilled: Option<Box<Spool>>,
    /// The columns before that conversion; `None` if the statement returns no rows.
    pub columns: Option<Arc<[Column]>>,
    /// The number of rows changed by DML, or returned by a query.
    pub count: u64,
    /// The command name, as in the command tag.
    pub command: &'static str,
    pub plan: Arc<Plan>,
    /// For the query of a cursor that does not lock its rows: the time at which it saw them.
    pub seen_at: Option<SeenAt>,
}

/// The rows of a statement, read one at a time. Other statements may run between two reads.
pub(crate) struct NestedRows {
    columns: Arc<[Column]>,
    ready: std::vec::IntoIter<Row>,
    spilled: Option<Box<SpoolReader>>,
    rest: Option<Box<Suspended>>,
}

/// A query that has more rows to return.
pub(crate) struct Suspended {
    pub run: Run,
    pub stream: Box<SelectStream>,
    /// The query's own read view; `None` if it shares the caller's.
    pub read_view: Option<DetachedReadView>,
}

/// How much of a query's result is read when the query starts.
#[derive(Clone, Copy)]
pub(super) enum FetchMode {
    All,
    First(usize),
    /// All rows are counted, and none is kept.
    Count,
    /// The first rows are read, and a loop fetches the rest.
    Prefetch,
    /// All rows are read for a loop, because its query cannot outlast the transaction.
    Spooled,
    /// No row is read. A cursor fetches them later.
    Nothing,
}

impl FetchMode {
    /// The most rows that are kept of a statement that has run to its end.
    fn rows_kept(self) -> usize {
        match self {
            FetchMode::First(limit) => limit,
            FetchMode::Count => 0,
            FetchMode::All | FetchMode::Prefetch | FetchMode::Spooled | FetchMode::Nothing => usize::MAX,
        }
    }
}

impl NestedStatement {
    pub(crate) fn new(parsed: Parsed) -> NestedStatement {
        NestedStatement { parsed, plan: Mutex::new(None), is_of_cursor: AtomicBool::new(false), is_dynamic: false }
    }

    /// A statement of EXECUTE.
    pub(crate) fn dynamic(parsed: Parsed) -> NestedStatement {
        NestedStatement { is_dynamic: true, ..NestedStatement::new(parsed) }
    }

    /// Marks the statement as the query of a cursor. It must not be used in any other way afterwards.
    pub(super) fn use_for_cursor(&self) {
        let mut plan = self.plan.lock();
        if !self.is_of_cursor.swap(true, Ordering::Relaxed) {
            *plan = None;
        }
    }

    fn cached(&self, context: &StatementContext, variables: &dyn Variables) -> Option<Arc<Plan>> {
        let plan = self.plan.lock().as_ref()?.0.clone();
        is_current(&plan, context, variables).then_some(plan)
    }

    /// The plan for the current values of the variables.
    fn planned(&self, context: &StatementContext, scope: RoutineScope<'_>) -> Result<Arc<Plan>, Error> {
        let (generic, mode) = (self.generic_plan(context, scope)?, context.settings.plan_cache_mode());
        let nested = nested_plan(&generic)?;
        if nested.is_simple || !generic.depends_on_values(mode) {
            return Ok(generic);
        }
        let values = nested.parameters(scope.variables);
        let make = |values: PlanFor<'_>| self.new_plan(context, scope, values);
        generic.for_values(&values, mode, context, &|plan| is_current(plan, context, scope.variables), &make)
    }

    fn generic_plan(&self, context: &StatementContext, scope: RoutineScope<'_>) -> Result<Arc<Plan>, Error> {
        if let Some(plan) = self.cached(context, scope.variables) {
            return Ok(plan);
        }
        let (plan, memory) = RetainedMemory::of(|| self.new_plan(context, scope, PlanFor::AnyValues).map(Arc::new));
        let plan = plan?;
        *self.plan.lock() = Some((plan.clone(), memory));
        Ok(plan)
    }

    fn new_plan(
        &self,
        context: &StatementContext,
        scope: RoutineScope<'_>,
        values: PlanFor<'_>,
    ) -> Result<Plan, Error> {
        let inputs = PlanInputs { scope: Some(scope), values, ..PlanInputs::default() };
        let mut plan = Plan::new(&self.parsed, &context.catalog, context, inputs)?;
        if let (true, Body::Select(select)) = (self.is_of_cursor.load(Ordering::Relaxed), &mut plan.body) {
            select.add_row_keys();
        }
        Ok(plan)
    }
}

fn is_current(plan: &Plan, context: &StatementContext, variables: &dyn Variables) -> bool {
    context.search_path().is_ok_and(|path| plan.is_valid_for(&context.catalog, &path))
        && plan.nested.as_ref().is_some_and(|nested| nested.is_valid_for(variables))
        && plan.has_current_statistics(context)
}

impl NestedRows {
    /// The columns, before any conversion to a result type.
    pub(crate) fn columns(&self) -> &Arc<[Column]> {
        &self.columns
    }
}

fn nested_plan(plan: &Plan) -> Result<&NestedPlan, Error> {
    plan.nested.as_deref().ok_or_else(|| Error::internal("a routine ran a top-level plan"))
}

impl Invocation<'_> {
    /// Plans and authorizes a statement. Plans again until the transaction confirms that the plan used the current
    /// catalog.
    pub(crate) async fn plan(
        &mut self,
        statement: &NestedStatement,
        scope: RoutineScope<'_>,
    ) -> Result<Arc<Plan>, Error> {
        self.refresh();
        self.check_allowed_in_routine(&statement.parsed)?;
        if self.context.nesting.has_no_tables {
            let plan = statement.planned(&self.context, scope)?;
            let uses_storage = !plan.tables.is_empty() || !plan.sequences.is_empty() || plan.effects.is_utility;
            return if uses_storage { Err(table_access()) } else { Ok(plan) };
        }
        loop {
            let catalog = self.transaction.catalog().read().await?;
            self.adopt_catalog(catalog)?;
            let mut planned = statement.planned(&self.context, scope);
            let (rights, is_historical) = (self.context.rights()?, self.context.nesting.is_historical);
            if let Ok(plan) = &planned
                && (!rights.is_superuser || plan.uses_views())
                && let Err(refusal) = Box::pin(authorize(plan, &rights, is_historical, &self.context)).await
            {
                planned = Err(refusal);
            }
            // Lock the partitions now instead of when a row reaches them: after a COMMIT in a procedure, the statement
            // cannot be retried if it conflicts with DDL on a partition.
            if let Ok(plan) = &planned
                && self.transaction.table_locks().involves_ddl()
                && let Some(partitions) = plan.deferred_partitions()
                && self.transaction.table_locks().acquire_tables(partitions, TableAccess::Write).await?
            {
                continue;
            }
            if confirm_catalog(&planned, self.transaction).await? {
                return planned;
            }
        }
    }

    /// Runs a statement. A query stops after `limit` rows, and DML returns at most that many. With a limit of zero a
    /// query runs to completion, and its rows are only counted.
    pub(crate) async fn execute(
        &mut self,
        statement: &NestedStatement,
        scope: RoutineScope<'_>,
        limit: Option<usize>,
    ) -> Result<Executed, Error> {
        let wanted =
            limit.map_or(FetchMode::All, |limit| if limit == 0 { FetchMode::Count } else { FetchMode::First(limit) });
        Ok(Box::pin(self.run(statement, scope, wanted)).await?.0)
    }

    /// The value and the type of `SELECT expression`. It is NULL if there is no row.
    pub(crate) async fn evaluate(
        &mut self,
        statement: &NestedStatement,
        scope: RoutineScope<'_>,
    ) -> Result<(Value, Type), Error> {
        let simple = statement.cached(&self.context, scope.variables);
        if let Some(plan) = &simple
            && let (Some(nested), Body::Select(select)) = (&plan.nested, &plan.body)
            && let (true, [expr], [column]) = (nested.is_simple, &select.output[..], &select.columns[..])
        {
            let parameters = nested.parameters(scope.variables);
            let inputs =
                Scope { context: &self.context, parameters: &parameters, init_plan_results: &[], arguments: &[] };
            let mut value = expr.eval(&inputs, &[])?;
            if let Some(conversion) = &nested.result {
                value = conversion.eval(&inputs, &[value])?;
            }
            self.refresh();
            return Ok((value, scope.result.map_or(&column.ty, |result| &result.ty).clone()));
        }
        let Executed { mut rows, columns, .. } = self.execute(statement, scope, Some(2)).await?;
        let ty = match (scope.result, columns.as_deref().unwrap_or_default()) {
            (Some(result), _) => result.ty.clone(),
            (None, [column]) => column.ty.clone(),
            (None, columns) => return Err(Error::syntax(format!("query returned {} columns", columns.len()))),
        };
        if rows.len() > 1 {
            return Err(Error::new(SqlState::CARDINALITY_VIOLATION, "query returned more than one row"));
        }
        Ok((rows.pop().and_then(|mut row| row.pop()).unwrap_or(Value::Null), ty))
    }

    /// The result columns of a statement that a cursor or loop opens. Fails with 42P11 if it does not return rows.
    pub(super) async fn columns_to_open(
        &mut self,
        statement: &NestedStatement,
        scope: RoutineScope<'_>,
    ) -> Result<Arc<[Column]>, Error> {
        let plan = self.plan(statement, scope).await?;
        plan.columns.clone().ok_or_else(|| {
            let message = format!("cannot open {} query as cursor", super::session_statements::command(&plan));
            Error::new(SqlState::new("42P11"), message)
        })
    }

    /// Starts a statement whose rows [`Invocation::next_row`] returns. Later statements do not affect those rows.
    pub(crate) async fn open(
        &mut self,
        statement: &NestedStatement,
        scope: RoutineScope<'_>,
    ) -> Result<NestedRows, Error> {
        debug_assert!(scope.result.is_none(), "spilled rows are not converted");
        let columns = self.columns_to_open(statement, scope).await?;
        let wanted = if self.materializes_loops { FetchMode::Spooled } else { FetchMode::Prefetch };
        let (executed, rest) = Box::pin(self.run(statement, scope, wanted)).await?;
        let (ready, spilled) = (executed.rows.into_iter(), executed.spilled.map(|it| Box::new(it.into_reader())));
        Ok(NestedRows { columns: executed.columns.unwrap_or(columns), ready, spilled, rest })
    }

    /// Starts the query of a cursor, and returns all its rows. If the query calls a VOLATILE routine, returns the
    /// suspended query instead, because the routine must see the changes that are made before each row is fetched.
    pub(super) async fn start_cursor(
        &mut self,
        statement: &NestedStatement,
        scope: RoutineScope<'_>,
    ) -> Result<(Executed, Option<Box<Suspended>>), Error> {
        let (plan, nesting) = (self.plan(statement, scope).await?, &self.context.nesting);
        let may_suspend = !(nesting.shares_snapshot || nesting.has_no_tables);
        let wanted = if may_suspend && plan.effects.calls_volatile { FetchMode::Nothing } else { FetchMode::All };
        Box::pin(self.run(statement, scope, wanted)).await
    }

    /// The next row of an open statement; `None` after the last one.
    pub(crate) async fn next_row(&mut self, rows: &mut NestedRows) -> Result<Option<Row>, Error> {
        loop {
            if let Some(row) = rows.ready.next() {
                return Ok(Some(row));
            }
            if let Some(spilled) = &mut rows.spilled
                && let Some(batch) = spilled.next_batch()?
            {
                rows.ready = batch.into_iter();
                continue;
            }
            let Some(mut rest) = rows.rest.take() else { return Ok(None) };
            let demand = if is_fetched_lazily(&rest.run.plan) { LATER_FETCH_ROWS } else { usize::MAX };
            if let Some(batch) = Box::pin(self.resume(&mut rest, demand)).await? {
                (rows.ready, rows.rest) = (batch.into_iter(), Some(rest));
            }
        }
    }

    pub(super) async fn resume(&mut self, rest: &mut Suspended, demand: usize) -> Result<Option<Vec<Row>>, Error> {
        let Suspended { run, stream, read_view: view } = rest;
        let nesting = &mut run.context.nesting;
        nesting.in_subtransaction = self.context.nesting.in_subtransaction;
        let own_mark = nesting.read_point.as_ref().and_then(|point| point.mark());
        let mark = if nesting.shares_snapshot { self.caller_mark() } else { own_mark };
        self.transaction.marks().read_as_of(mark);
        view.iter_mut().for_each(|view| self.transaction.statement().swap_read_view(&mut **view));
        let result = match self.pull(run, stream, demand).await {
            Ok(Some(batch)) => self.converted(batch, run).await.map(Some),
            Ok(None) if view.is_some() => self.transaction.statement().end().await.map(|()| None),
            other => other,
        };
        let result = self.validated(result, view.is_some()).await;
        view.iter_mut().for_each(|view| self.transaction.statement().swap_read_view(&mut **view));
        self.refresh();
        result
    }

    async fn run(
        &mut self,
        statement: &NestedStatement,
        scope: RoutineScope<'_>,
        wanted: FetchMode,
    ) -> Result<(Executed, Option<Box<Suspended>>), Error> {
        let role = || self.context.rights().ok().map(|rights| rights.user.clone());
        let audited = match self.context.nesting.is_internal {
            true => None,
            false => self.context.session_state.audit.begin(&statement.parsed, role),
        };
        let result = if self.is_retried_alone(statement) {
            Box::pin(self.run_with_retries(statement, scope, wanted)).await
        } else {
            self.attempt(statement, scope, wanted, false).await
        };
        if let Some(audited) = audited {
            self.context.session_state.audit.end(&audited, result.as_ref().err(), true);
        }
        result
    }

    pub(super) async fn attempt(
        &mut self,
        statement: &NestedStatement,
        scope: RoutineScope<'_>,
        wanted: FetchMode,
        is_retry: bool,
    ) -> Result<(Executed, Option<Box<Suspended>>), Error> {
        self.check_limits()?;
        let plan = self.plan(statement, scope).await?;
        self.check_allowed(&plan)?;
        check_writable(&plan, &self.context)?;
        let mut run = self.execution_of(&plan, scope.variables)?;
        if statement.is_dynamic {
            run.context.nesting.chain = None;
        }
        let shares_snapshot = self.context.nesting.shares_snapshot;
        let mark = if shares_snapshot { self.caller_mark() } else { None };
        self.transaction.marks().read_as_of(mark);
        let reads = !plan.tables.is_empty() || plan.effects.calls_routines || plan.effects.is_utility;
        let outer_view = if reads && !shares_snapshot { self.transaction.statement().renew_read_view() } else { None };
        declare_dependencies(&plan, self.transaction);
        if plan.effects.writers > 0 {
            self.context.session_state.routines.before_write(&plan, &self.context.catalog, self.transaction);
        }
        let chain = self.context.nesting.chain.clone();
        let transactions_ended = || chain.as_ref().map(|chain| chain.ended());
        let ended_before = transactions_ended();
        let pinned = if is_retry && outer_view.is_some() { Box::pin(self.pin_read_view()).await } else { Ok(()) };
        let result = match pinned {
            Ok(()) => self.run_in_read_view(run, wanted, outer_view.is_some()).await,
            Err(error) => Err(error),
        };
        let mut result = self.validated(result, outer_view.is_some()).await;
        if let Ok((executed, rest)) = &mut result
            && statement.is_of_cursor.load(Ordering::Relaxed)
            && !plan.effects.locks
        {
            let detached = rest.as_ref().and_then(|rest| rest.read_view.as_ref());
            executed.seen_at = self.transaction.row_locks().seen_at(SeenIn::ReadView(detached));
        }
        // A procedure may have ended the transaction that the view belongs to.
        if let Some(mut view) = outer_view.filter(|_| transactions_ended() == ended_before) {
            self.transaction.statement().swap_read_view(&mut *view);
        }
        self.refresh();
        result
    }

    fn execution_of(&self, plan: &Arc<Plan>, variables: &dyn Variables) -> Result<Run, Error> {
        let (nested, mut context) = (nested_plan(plan)?, self.context.clone());
        context.nesting.relations = nested.relations(variables);
        if !context.nesting.shares_snapshot {
            context.nesting.read_point = None;
        }
        Ok(Run::within(plan.clone(), context, nested.parameters(variables)))
    }

    /// If `result` is an error, validates the reads that led to it, unless the top-level statement will do so.
    async fn validated<T>(&mut self, result: Result<T, Error>, has_own_view: bool) -> Result<T, Error> {
        let is_due = (has_own_view || self.context.nesting.in_subtransaction)
            && self.context.session_state.coordination.awaited_lock().is_none();
        match result {
            Err(error) if is_due => Err(validate_error(error, self.transaction).await),
            result => result,
        }
    }

    async fn run_in_read_view(
        &mut self,
        mut run: Run,
        wanted: FetchMode,
        has_own_view: bool,
    ) -> Result<(Executed, Option<Box<Suspended>>), Error> {
        let (plan, mut spilled) = (run.plan.clone(), None);
        let (rows, tag, stream) = match self.start(&mut run, wanted).await? {
            Outcome::Rows(_, Some(mut stream)) if matches!(wanted, FetchMode::Spooled) => {
                let mut rows = ReturnedRows::default();
                while let Some(batch) = self.pull(&run, &mut stream, usize::MAX).await? {
                    batch.into_iter().try_for_each(|row| rows.push(row, &run))?;
                }
                let tag = CommandTag::counted("SELECT", rows.count() as u64);
                spilled = rows.spilled;
                (rows.first, tag, None)
            }
            Outcome::Rows(_, Some(mut stream)) => {
                let (rows, count, is_done) = self.collect(&run, &mut stream, wanted).await?;
                (rows, CommandTag::counted("SELECT", count), (!is_done).then_some(stream))
            }
            Outcome::Written(mut rows, tag) => {
                let count = tag.rows.unwrap_or(rows.len() as u64);
                rows.truncate(wanted.rows_kept());
                (rows, CommandTag::counted(tag.command, count), None)
            }
            Outcome::Spilled(rows, tag) if matches!(wanted, FetchMode::Prefetch | FetchMode::Spooled) => {
                spilled = rows.spilled;
                (rows.first, tag, None)
            }
            Outcome::Spilled(rows, tag) => (rows.into_first(wanted.rows_kept())?, tag, None),
            Outcome::Done(tag) => (Vec::new(), tag, None),
            _ => return Err(Error::internal("a statement inside a routine was left incomplete")),
        };
        let (rows, columns) = (self.converted(rows, &run).await?, plan.columns.clone());
        let executed = Executed {
            rows,
            spilled,
            columns,
            count: tag.rows.unwrap_or(0),
            command: tag.command,
            plan,
            seen_at: None,
        };
        let Some(stream) = stream else {
            if has_own_view {
                self.transaction.statement().end().await?;
            }
            return Ok((executed, None));
        };
        run.ensure_read_point(self.transaction);
        let view = if has_own_view { self.transaction.statement().detach_read_view().await? } else { None };
        Ok((executed, Some(Box::new(Suspended { run, stream, read_view: view }))))
    }

    /// Runs a statement to completion, unless it is a query. A query is only started, and its stream is returned.
    async fn start(&mut self, run: &mut Run, wanted: FetchMode) -> Result<Outcome, Error> {
        let plan = run.plan.clone();
        let utility = if let Body::Utility(statement) = &plan.body { Some(&**statement) } else { None };
        if let Some(outcome) = utility.map(|statement| self.run_for_session(statement)).transpose()?.flatten() {
            return Ok(outcome);
        }
        if let Some(Statement::Role(statement)) = utility {
            return Box::pin(self.change_roles(statement)).await;
        }
        if let Some(Statement::SetDefault(set)) = utility
            && let Some(change) = crate::exec::ddl::roles::as_role_change(set, &*self.context.rights()?)
        {
            return Box::pin(self.change_roles(&change)).await;
        }
        let rows = match wanted {
            FetchMode::First(limit) => Some(limit as u64),
            FetchMode::Prefetch if is_fetched_lazily(&plan) => Some(FIRST_FETCH_ROWS as u64),
            FetchMode::Nothing => Some(1),
            _ => None,
        };
        let (mode, mut notices) =
            (Mode { single_statement: false, is_retry: false, start: Start::Lazy(rows) }, Vec::new());
        let outcome = Box::pin(perform(run, mode, self.transaction, &mut notices)).await;
        if matches!(utility, Some(Statement::Lock(_))) {
            // NOWAIT has changed the transaction's lock timeout, which only a top-level statement resets.
            self.transaction.statement().set_lock_timeout(self.context.settings.lock_timeout());
        }
        notices.into_iter().try_for_each(|notice| self.notice(notice.into()))?;
        let outcome = outcome?;
        if let Some(Statement::Ddl(ddl)) = utility {
            // Drop the read point, so that the check below does not count this statement as a user of its tables.
            run.context.nesting.read_point = None;
            let catalog = self.transaction.catalog().read().await?;
            if let Some(name) = self.routines().changed_table_in_use(&self.context.catalog, &catalog, None) {
                let message =
                    format!("cannot {} \"{name}\" because it is being used by active queries in this session", ddl.tag);
                return Err(Error::new(SqlState::OBJECT_IN_USE, message));
            }
            self.context.top_level.set_catalog(catalog);
        }
        Ok(outcome)
    }

    /// Returns the rows that are kept, the number of rows read, and whether the query is finished.
    async fn collect(
        &mut self,
        run: &Run,
        stream: &mut SelectStream,
        wanted: FetchMode,
    ) -> Result<(Vec<Row>, u64, bool), Error> {
        let limit = match wanted {
            FetchMode::Nothing => return Ok((Vec::new(), 0, false)),
            FetchMode::First(limit) => limit,
            FetchMode::Prefetch if is_fetched_lazily(&run.plan) => FIRST_FETCH_ROWS,
            _ => usize::MAX,
        };
        let (mut rows, mut count, mut bytes) = (Vec::new(), 0, 0);
        while let Some(batch) = self.pull(run, stream, limit - rows.len()).await? {
            count += batch.len() as u64;
            if !matches!(wanted, FetchMode::Count) {
                bytes += memory(&batch);
                rows.extend(batch);
            }
            match wanted {
                FetchMode::First(_) if rows.len() >= limit => {
                    rows.truncate(limit);
                    return Ok((rows, limit as u64, true));
                }
                FetchMode::Prefetch if rows.len() >= limit || bytes > PREFETCH_BYTES => {
                    return Ok((rows, count, stream.is_done()));
                }
                // The pages of a large object become one value, which only the session's memory limits.
                FetchMode::All if !self.context.nesting.is_internal => run.check_memory(bytes)?,
                _ => {}
            }
        }
        Ok((rows, count, true))
    }

    async fn pull(&mut self, run: &Run, stream: &mut SelectStream, demand: usize) -> Result<Option<Vec<Row>>, Error> {
        let Body::Select(select) = &run.plan.body else { return Err(Error::internal("a row stream has no query")) };
        self.check_limits()?;
        stream.pull(select, &Frame::new(run), &mut Reader::Direct(self.transaction), demand).await
    }

    /// Converts each row to the result type, if there is one.
    async fn converted(&mut self, mut rows: Vec<Row>, run: &Run) -> Result<Vec<Row>, Error> {
        let Some(conversion) = &nested_plan(&run.plan)?.result else { return Ok(rows) };
        let must_await = conversion.must_await();
        for row in &mut rows {
            *row = if must_await {
                Box::pin(evaluate::values(std::slice::from_ref(conversion), row, run, self.transaction)).await?
            } else {
                vec![conversion.eval(&run.scope(), row)?]
            };
        }
        Ok(rows)
    }
}

/// Whether reading ahead would have visible effects.
fn is_fetched_lazily(plan: &Plan) -> bool {
    plan.effects.has_effects_per_row() || plan.effects.uses_sequences || plan.effects.may_wait
}
