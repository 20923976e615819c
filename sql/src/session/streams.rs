//! The results of a statement that has started: rows to fetch, a COPY in either direction, or a command tag.
//!
//! None of these types borrows the session, which is passed to each call instead. A stream whose transaction has ended
//! meanwhile fails with 34000.

use std::pin::pin;
use std::sync::Arc;

use futures::future::BoxFuture;

use super::Session;
use super::api::CopyFormat;
use super::cursors::row_keys;
use super::prepared::CompiledStatement;
use super::set_loss::partial_notice;
use super::statement::{CommitMode, interrupt_error};
use super::transaction::{Block, OpenTransaction};
use crate::cancel::{Deadline, Interrupt, interruptible};
use crate::error::{Error, SqlState};
use crate::exec::context::TopLevel;
use crate::exec::context::cursors::CursorMove;
use crate::exec::context::read_points::{ReadPoint, may_read};
use crate::exec::dml::copy::{CopyInState, CopyLines, CopyOutState};
use crate::exec::dml::returned_rows::ReturnedRows;
use crate::exec::routines::Suspended;
use crate::exec::spill::{Spool, SpoolReader};
use crate::exec::statement::validate_error;
use crate::exec::{Frame, Reader, Run, SelectStream};
use crate::key;
use crate::physical::select::Source;
use crate::physical::statement::Body;
use crate::response::{Column, CommandTag};
use crate::storage::{Declarations, DetachedReadView};
use crate::value::Row;

/// The result of starting a statement.
pub enum Execution {
    /// The statement returns rows.
    Rows(RowStream),
    /// The statement is complete.
    Done(CommandTag),
    /// COPY FROM STDIN is waiting for data.
    CopyIn(CopyIn),
    /// COPY TO STDOUT returns data.
    CopyOut(CopyOut),
    /// The query text contained no statement.
    Empty,
}

/// The state that an unfinished statement keeps between calls.
pub(super) struct SuspendedStatement {
    /// The serial number of the statement's transaction.
    pub(super) serial: u64,
    /// When `statement_timeout` expires.
    pub(super) deadline: Option<Deadline>,
    /// Whether the transaction commits at the statement's end.
    pub(super) commits: bool,
    /// Whether the result may omit replica sets that are down.
    pub(super) partial: bool,
    /// The statement's own read view, if it has one.
    pub(super) read_view: Option<DetachedReadView>,
    pub(super) top_level: Arc<TopLevel>,
    pub(super) read_point: Option<Arc<ReadPoint>>,
}

async fn next_batch(
    run: &Run,
    stream: &mut SelectStream,
    open: &mut OpenTransaction,
    demand: usize,
) -> Result<Option<Vec<Row>>, Error> {
    let Body::Select(select) = &run.plan.body else { return Err(Error::internal("a row stream has no query")) };
    match stream.pull(select, &Frame::new(run), &mut Reader::Direct(&mut *open.transaction), demand).await {
        Ok(None) => open.transaction.statement().end().await.map(|()| None),
        Ok(batch) => Ok(batch),
        Err(error) => Err(validate_error(error, &mut *open.transaction).await),
    }
}

/// A statement's result rows, which may be buffered, spooled or not computed yet.
pub struct RowStream {
    columns: Arc<[Column]>,
    ready: std::vec::IntoIter<Row>,
    /// Spooled rows, which are returned after `ready` and before `remaining`. The last spool is read first.
    spooled: Vec<SpoolReader>,
    remaining: Option<Box<(Run, SelectStream, SuspendedStatement)>>,
    /// If the query in `remaining` locks rows, the session's savepoint count when it began.
    locks_since: Option<u64>,
    returned: u64,
    /// For FETCH, the cursor's name and the number of rows that remain to be returned.
    cursor: Option<(String, u64)>,
    /// The tag of a statement that completed before its rows were returned. For `SELECT` and `FETCH`, the tag's row
    /// count comes from `returned` instead.
    tag: CommandTag,
}

impl RowStream {
    pub(super) fn from_rows(columns: Option<Arc<[Column]>>, rows: Vec<Row>, tag: CommandTag) -> RowStream {
        RowStream {
            columns: columns.unwrap_or_else(|| Arc::from([])),
            ready: rows.into_iter(),
            spooled: Vec::new(),
            remaining: None,
            locks_since: None,
            returned: 0,
            cursor: None,
            tag,
        }
    }

    pub(super) fn from_spilled(columns: Option<Arc<[Column]>>, rows: ReturnedRows, tag: CommandTag) -> RowStream {
        let spooled = Vec::from_iter(rows.spilled.map(|spool| spool.into_reader()));
        RowStream { spooled, ..RowStream::from_rows(columns, rows.first, tag) }
    }

    /// The next `count` rows of a cursor.
    pub(super) fn of_cursor(columns: Arc<[Column]>, name: String, count: u64) -> RowStream {
        let mut rows = RowStream::from_rows(Some(columns), Vec::new(), CommandTag::plain("FETCH"));
        rows.cursor = Some((name, count));
        rows
    }

    pub(super) fn from_stream(
        run: Run,
        rows: Vec<Row>,
        stream: SelectStream,
        suspended: SuspendedStatement,
    ) -> RowStream {
        let mut result = RowStream::from_rows(run.plan.columns.clone(), rows, CommandTag::counted("SELECT", 0));
        result.locks_since = run.plan.effects.locks.then(|| run.context.session_state.routines.savepoint_count());
        result.remaining = Some(Box::new((run, stream, suspended)));
        result
    }

    /// The columns of the rows.
    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// The next rows, `max_rows` at most and at least one; `None` when the statement is complete.
    ///
    /// # Errors
    /// The statement's errors. Its transaction has then failed or ended.
    pub async fn next(&mut self, session: &mut Session, max_rows: usize) -> Result<Option<Vec<Row>>, Error> {
        let Some((name, left)) = &mut self.cursor else { return self.next_from_query(session, max_rows).await };
        let limit = usize::try_from(*left).unwrap_or(usize::MAX).min(max_rows);
        if limit == 0 {
            return Ok(None);
        }
        // Boxed, since few results come from cursors.
        let Some(rows) = Box::pin(session.cursor_rows(name, limit)).await? else { return Ok(None) };
        *left -= rows.len() as u64;
        self.returned += rows.len() as u64;
        Ok(Some(rows))
    }

    /// Whether all remaining rows are in memory, so that [`RowStream::next_buffered`] can replace [`RowStream::next`].
    pub fn is_fully_buffered(&self) -> bool {
        self.is_query_finished() && self.spooled.is_empty() && self.cursor.is_none()
    }

    /// The next rows that are in memory, `max_rows` at most; `None` if there are none.
    pub fn next_buffered(&mut self, max_rows: usize) -> Option<Vec<Row>> {
        let rows: Vec<Row> = if max_rows >= self.ready.len() {
            std::mem::take(&mut self.ready).collect()
        } else {
            self.ready.by_ref().take(max_rows).collect()
        };
        self.returned += rows.len() as u64;
        (!rows.is_empty()).then_some(rows)
    }

    /// [`RowStream::next`] for a stream that is not a FETCH.
    pub(super) async fn next_from_query(
        &mut self,
        session: &mut Session,
        max_rows: usize,
    ) -> Result<Option<Vec<Row>>, Error> {
        loop {
            if let Some(rows) = self.next_buffered(max_rows) {
                return Ok(Some(rows));
            }
            if let Some(spool) = self.spooled.last_mut() {
                match spool.next_batch() {
                    Ok(rows) => self.ready = rows.unwrap_or_default().into_iter(),
                    Err(error) => {
                        Box::pin(session.fail(&error)).await;
                        return Err(error);
                    }
                }
                self.spooled.pop_if(|spool| spool.is_done());
                continue;
            }
            let Some(mut query) = self.remaining.take() else { return Ok(None) };
            let (run, stream, suspended) = &mut *query;
            let batch = session.resume_suspended(suspended, async |open: &mut OpenTransaction| {
                let demand = if run.plan.effects.has_effects_per_row() { max_rows } else { usize::MAX };
                next_batch(run, stream, open, demand).await
            });
            // Boxed, since most results are complete and never get here.
            let batch = Box::pin(batch).await?;
            match batch {
                Some(batch) => {
                    if let Some(opened) = self.locks_since.filter(|_| batch.len() > max_rows) {
                        session.note_locks_ahead(opened);
                    }
                    self.ready = batch.into_iter();
                    self.remaining = Some(query);
                }
                None => {
                    Box::pin(session.finish_suspended(suspended)).await?;
                    return Ok(None);
                }
            }
        }
    }

    /// Spools all rows of a FETCH whose result is not sent at once. The cursor is then positioned after them, and may
    /// be closed.
    ///
    /// # Errors
    /// 53100 if the rows cannot be spooled, and as [`RowStream::next`].
    pub fn fetch_all<'a>(&'a mut self, session: &'a mut Session) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Some((name, _)) = self.cursor.clone() else { return Ok(()) };
            let mut spool = session.state.cursor_spool();
            while let Some(batch) = self.next(session, usize::MAX).await? {
                if let Err(error) = spool.extend(batch) {
                    session.undo_fetch(&name, spool);
                    session.fail(&error).await;
                    return Err(error);
                }
            }
            *self = RowStream::from_rows(Some(self.columns.clone()), Vec::new(), CommandTag::plain("FETCH"));
            self.put_back(spool);
            Ok(())
        })
    }

    /// Puts back the rows that were returned last, so that they are returned again.
    pub(super) fn put_back(&mut self, rows: Spool) {
        self.returned = self.returned.saturating_sub(rows.len() as u64);
        if self.ready.len() > 0 {
            self.spooled.push(rows.sibling(std::mem::take(&mut self.ready)).into_reader());
        }
        self.spooled.extend((!rows.is_empty()).then(|| rows.into_reader()));
    }

    /// Starts the next Execute of a suspended portal, with a row count and a statement timeout of its own.
    pub fn resume(&mut self, session: &Session) {
        self.returned = 0;
        session.cancel.clear();
        self.set_deadline(session.deadline());
    }

    /// Spools the remaining rows, so that they show none of the transaction's later changes.
    ///
    /// # Errors
    /// 53100 if they cannot be spooled, and as [`RowStream::next`]. The stream cannot be continued then.
    pub fn spool_remaining<'a>(&'a mut self, session: &'a mut Session) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Some(query) = &self.remaining else { return Ok(()) };
            if session.open.as_ref().is_none_or(|open| open.serial != query.2.serial) {
                // The stream's transaction has ended, so no more rows can be fetched from the query.
                return Ok(());
            }
            self.set_deadline(session.deadline());
            self.spool_all(session).await
        })
    }

    /// Runs the query to its end, and moves all remaining rows into one of the session's spools.
    pub(super) async fn spool_all(&mut self, session: &mut Session) -> Result<(), Error> {
        let mut spool = session.state.cursor_spool();
        while let Some(batch) = self.next_from_query(session, usize::MAX).await? {
            if let Some(opened) = self.locks_since {
                session.note_locks_ahead(opened);
            }
            if let Err(error) = spool.extend(batch) {
                session.fail(&error).await;
                return Err(error);
            }
        }
        self.put_back(spool);
        Ok(())
    }

    /// Whether the query has ended, so that all remaining rows are in memory or spooled.
    pub(super) fn is_query_finished(&self) -> bool {
        self.remaining.is_none()
    }

    /// Whether the query can lock its remaining rows later: it has computed none of them, and does not fail for a row
    /// that has changed meanwhile.
    pub(super) fn may_lock_later(&self) -> bool {
        let rechecks = |source: &Source| match source {
            Source::Locked(locked) => locked.recheck.as_ref().is_some_and(|recheck| recheck.fixed.is_empty()),
            other => matches!(other, Source::Table(_)),
        };
        let rechecks_rows = |body: &Body| matches!(body, Body::Select(query) if rechecks(&query.source));
        (self.ready.len() == 0 && self.spooled.is_empty())
            && self.remaining.as_ref().is_some_and(|query| rechecks_rows(&query.0.plan.body))
    }

    /// Whether the query is in progress, and may read one of the tables with these ids.
    pub(super) fn may_read(&self, tables: &[u32]) -> bool {
        self.remaining.as_ref().is_some_and(|query| may_read(&query.0.plan, tables))
    }

    /// For a cursor that has returned no row yet: the storage ids that its rows' keys may have.
    pub(super) fn storage_ids(&self) -> Vec<u32> {
        if let Some(query) = &self.remaining {
            return query.0.plan.tables.iter().map(|table| table.storage_id).collect();
        }
        let keys = self.ready.as_slice().iter().flat_map(|row| row_keys(row, self.columns.len()));
        keys.filter_map(key::storage_id).collect()
    }

    /// The read view of a query that is in progress, if it has its own.
    pub(super) fn read_view(&self) -> Option<&DetachedReadView> {
        self.remaining.as_ref()?.2.read_view.as_ref()
    }

    /// If the query locks rows as they are fetched, the session's savepoint count when it began.
    pub(super) fn locks_since(&self) -> Option<u64> {
        self.locks_since
    }

    /// Whether the query is in progress and calls a VOLATILE routine.
    pub(super) fn calls_volatile(&self) -> bool {
        self.remaining.as_ref().is_some_and(|query| query.0.plan.effects.calls_volatile)
    }

    /// Sets the deadline of the statement that fetches the next rows.
    pub(super) fn set_deadline(&mut self, deadline: Option<Deadline>) {
        if let Some(query) = &mut self.remaining {
            query.2.deadline = deadline;
        }
    }

    /// The command tag. A query or FETCH counts the rows returned since its start or the last [`RowStream::resume`].
    pub fn tag(&self) -> CommandTag {
        match self.tag.command {
            command @ ("SELECT" | "FETCH") => CommandTag::counted(command, self.returned),
            _ => self.tag.clone(),
        }
    }
}

/// A COPY FROM STDIN in progress.
pub struct CopyIn {
    run: Box<Run>,
    state: Box<CopyInState>,
    suspended: SuspendedStatement,
}

impl CopyIn {
    pub(super) fn new(run: Box<Run>, state: Box<CopyInState>, suspended: SuspendedStatement) -> CopyIn {
        CopyIn { run, state, suspended }
    }

    /// The layout of the data.
    pub fn format(&self) -> CopyFormat {
        match &self.run.plan.body {
            Body::CopyIn(plan) if plan.options.binary => CopyFormat::Binary,
            Body::CopyIn(plan) if plan.options.csv => CopyFormat::Csv,
            _ => CopyFormat::Text,
        }
    }

    /// How many columns a line has.
    pub fn columns(&self) -> usize {
        match &self.run.plan.body {
            Body::CopyIn(plan) => plan.columns.len(),
            _ => 0,
        }
    }

    /// Consumes a chunk of the data, which may end anywhere.
    ///
    /// # Errors
    /// Errors in the data. The transaction has then failed or ended.
    pub fn data<'a>(&'a mut self, session: &'a mut Session, bytes: &'a [u8]) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let (run, state) = (&self.run, &mut self.state);
            let work = async |open: &mut OpenTransaction| {
                let Body::CopyIn(plan) = &run.plan.body else {
                    return Err(Error::internal("data for what is no COPY"));
                };
                match state.data(plan, run, &mut *open.transaction, bytes).await {
                    Ok(()) => Ok(()),
                    Err(error) => Err(validate_error(error, &mut *open.transaction).await),
                }
            };
            session.resume_suspended(&mut self.suspended, work).await
        })
    }

    /// Handles the client's CopyDone, and completes the COPY.
    ///
    /// # Errors
    /// As [`CopyIn::data`]; outside a block, also the commit's errors.
    pub fn finish(self, session: &mut Session) -> BoxFuture<'_, Result<CommandTag, Error>> {
        Box::pin(async move {
            let CopyIn { run, state, mut suspended } = self;
            let commits = suspended.commits;
            let work = async |open: &mut OpenTransaction| {
                let Body::CopyIn(plan) = &run.plan.body else {
                    return Err(Error::internal("data for what is no COPY"));
                };
                match state.finish(plan, &run, &mut *open.transaction).await {
                    Ok(rows) if commits => Ok(rows),
                    Ok(rows) => open.transaction.catalog().validate_tables().await.map(|()| rows),
                    Err(error) => Err(validate_error(error, &mut *open.transaction).await),
                }
            };
            let rows = session.resume_suspended(&mut suspended, work).await?;
            session.finish_suspended(&suspended).await?;
            Ok(CommandTag::counted("COPY", rows))
        })
    }

    /// Handles the client's CopyFail, and returns the error to report.
    pub async fn fail(self, session: &mut Session, message: &str) -> Error {
        let error = Error::new(SqlState::QUERY_CANCELED, format!("COPY from stdin failed: {message}"));
        session.fail(&error).await;
        error
    }
}

/// A COPY TO STDOUT in progress.
pub struct CopyOut {
    run: Box<Run>,
    state: Box<CopyOutState>,
    suspended: SuspendedStatement,
    done: bool,
}

impl CopyOut {
    pub(super) fn new(run: Box<Run>, state: Box<CopyOutState>, suspended: SuspendedStatement) -> CopyOut {
        CopyOut { run, state, suspended, done: false }
    }

    /// The layout of the data.
    pub fn format(&self) -> CopyFormat {
        match &self.run.plan.body {
            Body::CopyOut(_, options, _) if options.binary => CopyFormat::Binary,
            Body::CopyOut(_, options, _) if options.csv => CopyFormat::Csv,
            _ => CopyFormat::Text,
        }
    }

    /// How many columns a line has.
    pub fn columns(&self) -> usize {
        match &self.run.plan.body {
            Body::CopyOut(plan, ..) => plan.columns.len(),
            _ => 0,
        }
    }

    /// The next lines. `None` at the end.
    ///
    /// # Errors
    /// The query's errors. Its transaction has then failed or ended.
    pub fn next<'a>(&'a mut self, session: &'a mut Session) -> BoxFuture<'a, Result<Option<CopyLines>, Error>> {
        Box::pin(async move {
            if self.done {
                return Ok(None);
            }
            let (run, state) = (&self.run, &mut self.state);
            let work = async |open: &mut OpenTransaction| {
                let Body::CopyOut(plan, options, _) = &run.plan.body else {
                    return Err(Error::internal("data of what is no COPY"));
                };
                match state.next(plan, options, run, &mut *open.transaction).await {
                    Ok(None) => open.transaction.statement().end().await.map(|()| None),
                    Ok(data) => Ok(data),
                    Err(error) => Err(validate_error(error, &mut *open.transaction).await),
                }
            };
            let data = session.resume_suspended(&mut self.suspended, work).await?;
            if data.is_none() {
                self.done = true;
                session.finish_suspended(&self.suspended).await?;
            }
            Ok(data)
        })
    }

    /// The command tag, with the number of rows returned so far.
    pub fn tag(&self) -> CommandTag {
        CommandTag::counted("COPY", self.state.rows())
    }
}

/// The statements of a simple query, one after another.
///
/// Outside a block they are one implicit transaction, which commits with the last of them. An error skips the rest.
pub struct Script {
    statements: Arc<[Arc<CompiledStatement>]>,
    next: usize,
    /// All statements have run, or one has failed.
    is_done: bool,
}

impl Script {
    pub(super) fn new(statements: Arc<[Arc<CompiledStatement>]>) -> Script {
        Script { statements, next: 0, is_done: false }
    }

    /// Whether the next statement may change rows that suspended queries have yet to read.
    pub fn next_may_change(&self) -> bool {
        !self.is_done && self.statements.get(self.next).is_some_and(|statement| statement.parsed.statement.may_write())
    }

    /// Whether the next statement is a read-only query or a FETCH.
    pub fn next_is_query(&self) -> bool {
        !self.is_done && self.statements.get(self.next).is_some_and(|statement| statement.is_query())
    }

    /// Runs the next statement; `None` when all have run. The previous statement's result must have been consumed.
    ///
    /// # Errors
    /// The errors of the statement, or of the implicit transaction's commit.
    pub async fn next(&mut self, session: &mut Session) -> Result<Option<Execution>, Error> {
        if std::mem::replace(&mut self.is_done, true) {
            return Ok(None);
        }
        let Some(statement) = self.statements.get(self.next).cloned() else {
            if self.statements.is_empty() && self.next == 0 {
                return Ok(Some(Execution::Empty));
            }
            // A streamed result has left the transaction open.
            session.sync().await?;
            return Ok(None);
        };
        self.next += 1;
        session.in_implicit_block = self.statements.len() > 1;
        let last = self.next == self.statements.len();
        let execution =
            session.run(&statement, Vec::new(), if last { CommitMode::Commit } else { CommitMode::KeepOpen }).await?;
        self.is_done = false;
        Ok(Some(execution))
    }
}

impl Session {
    /// Computes the next `count` rows of a cursor that a routine has opened, if it does not have them yet.
    /// Returns whether that may have locked rows.
    pub(super) async fn compute_cursor_rows(&mut self, name: &str, movement: CursorMove) -> Result<bool, Error> {
        let mut has_locked = false;
        while let Some((mut query, missing)) = self.state.routines.take_cursor_query::<Suspended>(name, movement)? {
            let Suspended { run, stream, read_view: view } = &mut *query;
            has_locked |= run.plan.effects.locks;
            run.context.top_level = Arc::new(TopLevel::new(self.settings.mark()));
            let mut suspended = SuspendedStatement {
                serial: self.open.as_ref().map_or(0, |open| open.serial),
                deadline: self.deadline(),
                commits: false,
                partial: false,
                read_view: view.take(),
                top_level: run.context.top_level.clone(),
                read_point: run.context.nesting.read_point.clone(),
            };
            let batch = self.resume_suspended(&mut suspended, async |open: &mut OpenTransaction| {
                next_batch(run, stream, open, missing).await
            });
            let rows = Box::pin(batch).await?;
            *view = suspended.read_view;
            self.state.routines.add_cursor_rows(name, query, rows)?;
        }
        Ok(has_locked)
    }

    /// Continues a suspended statement in its transaction.
    async fn resume_suspended<T>(
        &mut self,
        suspended: &mut SuspendedStatement,
        work: impl AsyncFnOnce(&mut OpenTransaction) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let Some(mut open) = self.open.take_if(|open| open.serial == suspended.serial) else {
            return Err(Error::new(
                SqlState::INVALID_CURSOR_NAME,
                "cannot fetch more rows: the query's transaction has ended",
            ));
        };
        open.transaction
            .statement()
            .declare(Declarations { allows_partial: Some(suspended.partial), ..Default::default() });
        open.transaction.marks().read_as_of(suspended.read_point.as_ref().and_then(|point| point.mark()));
        suspended.top_level.settings.rebase(self.settings.mark());
        suspended.top_level.set_retries_nested_statements(true);
        if let Some(view) = &mut suspended.read_view {
            open.transaction.statement().swap_read_view(&mut **view);
        }
        let mut transaction_deadline = open.deadline.take();
        let result = {
            let work = pin!(work(&mut open));
            interruptible(&self.cancel, suspended.deadline.as_mut(), transaction_deadline.as_mut(), work).await
        };
        open.deadline = transaction_deadline;
        if let Some(view) = &mut suspended.read_view {
            open.transaction.statement().swap_read_view(&mut **view);
        }
        let result = match result {
            Err(interrupt @ Interrupt::TransactionTimedOut) => {
                open.transaction.rollback().await;
                Err(interrupt_error(interrupt))
            }
            other => {
                self.notices.extend(partial_notice(&mut *open.transaction));
                self.open = Some(open);
                other.unwrap_or_else(|interrupt| Err(interrupt_error(interrupt)))
            }
        };
        match &result {
            Ok(_) => self.apply_statement_changes(&suspended.top_level),
            Err(error) => self.fail(error).await,
        }
        result
    }

    /// Ends a suspended statement, and commits if it is an autocommit statement.
    async fn finish_suspended(&mut self, suspended: &SuspendedStatement) -> Result<(), Error> {
        let ended = if suspended.commits && self.block == Block::None { self.commit().await } else { Ok(()) };
        self.release_locks().await;
        ended
    }
}
