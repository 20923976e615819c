//! Cursors: DECLARE, FETCH, MOVE and CLOSE.
//!
//! A cursor is a named query in progress. It shows the data as of its declaration, so its remaining rows
//! are spooled before its own transaction changes anything. The rows of a WITH HOLD cursor are spooled before the
//! commit. If the disk is full (53100), the cursor stays as it was. After an error in its query, a cursor can only be
//! closed.
//!
//! A VOLATILE routine in a cursor's query has to see all changes made before the FETCH that calls the routine. Such a
//! query is therefore spooled only before DDL, and otherwise stays suspended. The query itself reads as of a *write
//! mark*, a point in the transaction's writes, so it does not see the later ones.
//!
//! A locking query stays suspended during small writes and those to other tables, because spooling would lock rows that
//! the client may never fetch. It is spooled before other writes, and once its mark takes much memory, so that any
//! amount can be written.
//!
//! For WHERE CURRENT OF, each row carries its storage keys after the visible columns until it is fetched. A FOR UPDATE
//! or FOR SHARE cursor skips a row that the transaction has changed by then.

mod scroll;

use std::sync::Arc;

use self::scroll::Scroll;
use super::Session;
use super::prepared::CompiledStatement;
use super::statement::CommitMode;
use super::streams::{Execution, RowStream};
use super::transaction::Block;
use crate::context::OpenCursor;
use crate::error::{Error, SqlState};
use crate::exec::context::cursors::{DeclaredCursor, Position};
use crate::exec::context::read_points::written_tables;
use crate::exec::spill::Spool;
use crate::parse::{CursorMove, Declare, Fetch, Statement};
use crate::physical::statement::Body;
use crate::response::{Column, CommandTag};
use crate::storage::{SeenAt, SeenIn};
use crate::value::{Row, Value};

/// The maximum number of cursors in a session.
const CURSORS_MAX: usize = 1000;

pub(super) struct Cursor {
    rows: RowStream,
    scroll: Scroll,
    /// The session's savepoint count when the cursor was declared.
    savepoints: u64,
    /// WITH HOLD.
    hold: bool,
    /// The declaring transaction has committed.
    is_persisted: bool,
    /// The cursor's query has failed.
    failed: bool,
    /// The cursor's query has a locking clause, such as FOR UPDATE.
    locks: bool,
    /// The time of its snapshot, if it does not lock its rows and storage needs it for WHERE CURRENT OF.
    seen_at: Option<SeenAt>,
    /// Keeps routines from opening a cursor with the same name, and holds the position that WHERE CURRENT OF reads.
    shared: Arc<DeclaredCursor>,
}

impl Session {
    /// DECLARE.
    pub(super) async fn declare(
        &mut self,
        declare: &Declare,
        compiled: &CompiledStatement,
        parameters: Vec<Value>,
        commit_mode: CommitMode,
    ) -> Result<Execution, Error> {
        if self.block == Block::None && !self.in_implicit_block && !declare.hold {
            let message = "DECLARE CURSOR can only be used in transaction blocks";
            return Err(Error::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, message)
                .with_hint("Begin a transaction, or declare the cursor WITH HOLD."));
        }
        if self.cursor_columns(&declare.name).is_ok() {
            let message = format!("cursor \"{}\" already exists", declare.name);
            return Err(Error::new(SqlState::DUPLICATE_CURSOR, message));
        }
        if self.cursors.len() >= CURSORS_MAX {
            let message = format!("a session may have at most {CURSORS_MAX} cursors");
            return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message));
        }
        let mut query = compiled.for_inner(declare.query.clone());
        query.with_row_keys = true;
        let query = Arc::new(query);
        let ends = commit_mode == CommitMode::Commit && self.block == Block::None;
        // As the only statement of its transaction, the query reads one snapshot and is retried like any other.
        let single_statement = declare.hold && ends && self.open.is_none();
        let execution = if single_statement {
            self.run_buffered(&query, parameters, CommitMode::Commit, self.environment.work_memory).await?
        } else {
            self.run_buffered(&query, parameters, CommitMode::KeepOpen, 0).await?
        };
        let Execution::Rows(mut rows) = execution else {
            return Err(Error::internal("a query gave no rows, not even none"));
        };
        if single_statement {
            rows.spool_all(self).await?;
        }
        let (savepoints, hold, locks) = (self.savepoint_count(), declare.hold, declare.query.has_locking_clause());
        let unlocked = self.open.as_mut().filter(|_| !locks);
        let seen_at =
            unlocked.and_then(|open| open.transaction.row_locks().seen_at(SeenIn::ReadView(rows.read_view())));
        let shown = OpenCursor {
            statement: compiled.parsed.source.text().into(),
            is_holdable: hold,
            is_scrollable: declare.scroll.unwrap_or(!locks),
            time: self.now(),
        };
        let shared = self.state.routines.reserve_cursor_name(&declare.name, shown, rows.storage_ids());
        let scroll = Scroll::new(declare.scroll.or(locks.then_some(false)), self.state.cursor_spool());
        let is_persisted = single_statement;
        let cursor = Cursor { rows, scroll, savepoints, hold, is_persisted, failed: false, locks, seen_at, shared };
        self.cursors.insert(declare.name.clone(), cursor);
        if ends && !single_statement {
            self.commit().await?;
        }
        Ok(Execution::Done(CommandTag::plain("DECLARE CURSOR")))
    }

    /// FETCH and MOVE.
    pub(super) async fn fetch(&mut self, fetch: &Fetch) -> Result<Execution, Error> {
        if let Some(columns) = self.state.routines.cursor_columns(&fetch.cursor) {
            Box::pin(self.compute_cursor_rows(&fetch.cursor, fetch.movement)).await?;
            let rows = self.state.routines.fetch(&fetch.cursor, fetch.movement)?;
            return Ok(if fetch.moves {
                Execution::Done(CommandTag::counted("MOVE", rows.len() as u64))
            } else {
                Execution::Rows(RowStream::from_rows(Some(columns), rows, CommandTag::plain("FETCH")))
            });
        }
        let deadline = self.deadline();
        let cursor = self.cursors.get_mut(&fetch.cursor).ok_or_else(|| undefined_cursor(&fetch.cursor))?;
        if let (false, Some(error)) = (cursor.is_persisted, &self.abort_error) {
            return Err(error.clone());
        }
        if cursor.failed {
            let message = format!("portal \"{}\" cannot be run", fetch.cursor);
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("The cursor's query failed earlier. Close the cursor and declare it again."));
        }
        cursor.rows.set_deadline(deadline);
        let columns = cursor.rows.columns().into();
        if fetch.moves
            && matches!(fetch.movement, CursorMove::Forward(0) | CursorMove::Backward(0) | CursorMove::Relative(0))
        {
            return Ok(Execution::Done(CommandTag::counted("MOVE", u64::from(cursor.scroll.is_on_row()))));
        }
        let count = self.start_movement(&fetch.cursor, fetch.movement).await?;
        let mut rows = RowStream::of_cursor(columns, fetch.cursor.clone(), count);
        if !fetch.moves {
            return Ok(Execution::Rows(rows));
        }
        let mut passed = 0;
        while let Some(batch) = rows.next(self, usize::MAX).await? {
            passed += batch.len() as u64;
        }
        Ok(Execution::Done(CommandTag::counted("MOVE", passed)))
    }

    fn cursor(&mut self, name: &str) -> Result<&mut Cursor, Error> {
        self.cursors.get_mut(name).ok_or_else(|| undefined_cursor(name))
    }

    /// Positions a cursor before the rows that a movement returns, and gives their number.
    async fn start_movement(&mut self, name: &str, movement: CursorMove) -> Result<u64, Error> {
        let scroll = &mut self.cursor(name)?.scroll;
        let position = i128::from(scroll.position());
        let target = match movement {
            CursorMove::Forward(count @ 1..) => return scroll.set_backward(false).map(|()| count),
            CursorMove::Backward(count @ 1..) => return scroll.set_backward(true).map(|()| count),
            CursorMove::Forward(0) | CursorMove::Backward(0) | CursorMove::Relative(0) if !scroll.is_on_row() => {
                return Ok(0);
            }
            CursorMove::Forward(0) | CursorMove::Backward(0) => position,
            CursorMove::Relative(offset) => position + i128::from(offset),
            CursorMove::Absolute(row @ 0..) => i128::from(row),
            CursorMove::Absolute(from_end) => {
                scroll.require_history()?;
                self.seek(name, u64::MAX).await?;
                i128::from(self.cursor(name)?.scroll.position()) + i128::from(from_end)
            }
        };
        self.seek(name, u64::try_from(target - 1).unwrap_or(0)).await?;
        if target <= 0 {
            self.cursor(name)?.shared.move_to(Position::NoRow);
        }
        Ok(u64::from(target > 0))
    }

    /// Moves a cursor to a position, or else after its last row. It then faces forward.
    async fn seek(&mut self, name: &str, position: u64) -> Result<(), Error> {
        loop {
            let missing = self.cursor(name)?.scroll.seek(position)?;
            if missing == 0 || self.cursor_rows(name, usize::try_from(missing).unwrap_or(usize::MAX)).await?.is_none() {
                return Ok(());
            }
        }
    }

    /// Moves a cursor over the next rows in its direction, and returns them.
    pub(super) async fn cursor_rows(&mut self, name: &str, max_rows: usize) -> Result<Option<Vec<Row>>, Error> {
        let rows = match self.cursor(name)?.scroll.revisit(max_rows) {
            Ok(Some(rows)) => Ok(rows),
            Ok(None) => {
                let rows = self.new_rows(name, max_rows).await?;
                self.cursor(name)?.scroll.advance(&rows).map(|()| rows)
            }
            Err(error) => Err(error),
        };
        let mut rows = match rows {
            Ok(rows) => rows,
            Err(error) => {
                self.cursor(name)?.failed = true;
                Box::pin(self.fail(&error)).await;
                return Err(error);
            }
        };
        let cursor = self.cursor(name)?;
        let visible = cursor.rows.columns().len();
        cursor.shared.move_to(match rows.last() {
            None => Position::NoRow,
            Some(_) if cursor.is_persisted => Position::Held,
            Some(last) => Position::Row(last[visible..].to_vec(), cursor.seen_at.clone()),
        });
        rows.iter_mut().for_each(|row| row.truncate(visible));
        Ok((!rows.is_empty()).then_some(rows))
    }

    /// The next rows of a cursor's query that are not skipped. There are none only at its end.
    async fn new_rows(&mut self, name: &str, max_rows: usize) -> Result<Vec<Row>, Error> {
        while let Some(mut rows) = self.rows_with_keys(name, max_rows).await? {
            let cursor = self.cursors.get(name).ok_or_else(|| undefined_cursor(name))?;
            let (visible, changes) = (cursor.rows.columns().len(), &self.state.cursor_rows);
            rows.retain(|row| {
                !cursor.locks || !row_keys(row, visible).any(|key| changes.is_changed_after(cursor.savepoints, key))
            });
            if !rows.is_empty() {
                return Ok(rows);
            }
        }
        Ok(Vec::new())
    }

    async fn rows_with_keys(&mut self, name: &str, max_rows: usize) -> Result<Option<Vec<Row>>, Error> {
        let (name, mut cursor) = self.cursors.remove_entry(name).ok_or_else(|| undefined_cursor(name))?;
        let rows = cursor.rows.next_from_query(self, max_rows).await;
        if rows.is_err() {
            cursor.rows = RowStream::from_rows(Some(cursor.rows.columns().into()), Vec::new(), cursor.rows.tag());
            cursor.failed = true;
        }
        // Without a savepoint, the error has ended the transaction and closed all its cursors.
        if rows.is_ok() || !self.savepoints.is_empty() {
            self.cursors.insert(name, cursor);
        }
        rows
    }

    /// The columns of a cursor. Clients may describe a cursor as a portal, as in PostgreSQL.
    ///
    /// # Errors
    /// 34000.
    pub fn cursor_columns(&self, name: &str) -> Result<Arc<[Column]>, Error> {
        let own = self.cursors.get(name).map(|cursor| cursor.rows.columns().into());
        own.or_else(|| self.state.routines.cursor_columns(name)).ok_or_else(|| undefined_cursor(name))
    }

    /// The columns that a FETCH would return now; `None` if it returns no rows.
    pub(super) fn fetched_columns(&self, fetch: &Fetch) -> Option<Arc<[Column]>> {
        if fetch.moves { None } else { self.cursor_columns(&fetch.cursor).ok() }
    }

    /// CLOSE.
    pub(super) fn close_cursor(&mut self, name: &str) -> Result<(), Error> {
        self.cursors.remove(name).map_or_else(|| self.state.routines.close_cursor(name), |_| Ok(()))
    }

    /// Keeps open cursors from seeing the changes of a statement that is about to run.
    pub(super) async fn protect_cursors(&mut self, compiled: &CompiledStatement) -> Result<(), Error> {
        let read = if compiled.parsed.statement.may_write() { self.isolate_cursors(compiled).await } else { Ok(()) };
        self.state.cursor_rows.begin_statement(self.savepoint_count() + 1);
        read
    }

    /// The ids of the tables in which a statement may change many rows; `None` if they are unknown. There are none if
    /// it changes only the current row of a cursor, given rows, or few that it finds by equalities.
    fn large_writes(&self, compiled: &CompiledStatement) -> Option<Vec<u32>> {
        let context = self.internal_context();
        let catalog = self.open.as_ref().and_then(|open| open.catalog.as_ref()).unwrap_or(&context.catalog);
        let plan = compiled.plan(catalog, &context, &[]).ok()?;
        let is_positioned = matches!(&plan.body, Body::Change(change) if change.cursor.is_some());
        if is_positioned || (plan.is_short() && plan.effects.writers <= 1 && !plan.effects.calls_volatile) {
            return Some(Vec::new());
        }
        (!plan.effects.is_utility && !plan.effects.calls_volatile).then(|| written_tables(&plan, catalog))
    }

    async fn isolate_cursors(&mut self, compiled: &CompiledStatement) -> Result<(), Error> {
        let is_ddl = matches!(*compiled.parsed.statement, Statement::Ddl(_));
        let may_mark = self.open.as_mut().is_some_and(|open| !open.transaction.marks().are_costly())
            && self.cursors.values().any(|cursor| cursor.locks)
            && !is_ddl;
        let large_writes = may_mark.then(|| self.large_writes(compiled)).flatten();
        let stays_suspended = |Cursor { rows, locks, .. }: &Cursor| {
            let hides_little = large_writes.as_ref().is_some_and(|tables| tables.is_empty() || !rows.may_read(tables));
            rows.calls_volatile() || (*locks && hides_little && rows.may_lock_later())
        };
        self.spool_cursors(|cursor| is_ddl || !stays_suspended(cursor)).await?;
        if is_ddl {
            for name in self.state.routines.suspended_cursors() {
                if self.compute_cursor_rows(&name, CursorMove::Forward(u64::MAX)).await? {
                    self.note_locks_ahead(0);
                }
            }
        } else if let Some(open) = &mut self.open {
            self.state.routines.mark_suspended(&mut *open.transaction);
        }
        Ok(())
    }

    /// Spools the WITH HOLD cursors before a commit, so that they no longer need the transaction.
    pub(super) async fn spool_holdable_cursors(&mut self) -> Result<(), Error> {
        if self.cursors.values().any(|cursor| cursor.hold && !cursor.is_persisted) {
            self.spool_cursors(|cursor| cursor.hold).await?;
        }
        Ok(())
    }

    /// Marks the WITH HOLD cursors as outliving their transaction, which has committed.
    pub(super) fn persist_holdable_cursors(&mut self) {
        self.cursors.values_mut().filter(|cursor| cursor.hold).for_each(|cursor| {
            (cursor.is_persisted, cursor.seen_at) = (true, None);
            cursor.shared.move_to(Position::Held);
        });
    }

    /// Runs the queries of cursors to their ends, and spools the rows.
    async fn spool_cursors(&mut self, which: impl Fn(&Cursor) -> bool) -> Result<(), Error> {
        let mut names: Vec<String> =
            self.cursors.iter().filter(|(_, cursor)| which(cursor)).map(|(name, _)| name.clone()).collect();
        names.sort_unstable();
        for name in names {
            let deadline = self.deadline();
            let Some(cursor) = self.cursors.get_mut(&name).filter(|cursor| !cursor.rows.is_query_finished()) else {
                continue;
            };
            cursor.rows.set_deadline(deadline);
            let (visible, is_watched) = (cursor.rows.columns().len(), cursor.locks && !cursor.hold);
            let (locks_since, mut spool) = (cursor.rows.locks_since(), self.state.cursor_spool());
            while let Some(batch) = self.rows_with_keys(&name, usize::MAX).await? {
                if let Some(opened) = locks_since {
                    self.note_locks_ahead(opened);
                }
                let keys = batch.iter().filter(|_| is_watched).flat_map(|row| row_keys(row, visible));
                keys.for_each(|key| self.state.cursor_rows.watch(key));
                if let Err(error) = spool.extend(batch) {
                    self.put_back(&name, spool);
                    return Err(error.with_hint(format!(
                        "The remaining rows of cursor \"{name}\" must be spooled before its transaction changes \
                         anything or commits. Fetch them first, close the cursor, or raise spill_limit."
                    )));
                }
            }
            self.put_back(&name, spool);
        }
        Ok(())
    }

    /// Moves a cursor back over the rows of a FETCH that has failed.
    pub(super) fn undo_fetch(&mut self, name: &str, rows: Spool) {
        if self.cursor(name).is_ok_and(|cursor| !cursor.scroll.undo(rows.len())) {
            self.put_back(name, rows);
        }
    }

    /// Returns rows to a cursor's query, so that it gives them again.
    fn put_back(&mut self, name: &str, rows: Spool) {
        if let Some(cursor) = self.cursors.get_mut(name) {
            cursor.rows.put_back(rows);
        }
    }

    /// Must precede a release of row locks, which may include those of the rows that cursors are on.
    pub(super) fn note_cursors_unlocked(&mut self) {
        let Some(open) = &mut self.open else { return };
        for cursor in self.cursors.values() {
            cursor.shared.note_unlock(|| open.transaction.row_locks().seen_at(SeenIn::Locks));
        }
        self.state.routines.note_cursors_unlocked(|| open.transaction.row_locks().seen_at(SeenIn::Locks));
    }

    /// Closes the cursors that do not outlive the transaction, which has ended.
    pub(super) fn end_cursors(&mut self) {
        self.cursors.retain(|_, cursor| cursor.is_persisted);
        self.state.cursor_rows.clear();
    }

    /// Closes the cursors that were declared after the savepoint of a ROLLBACK TO.
    pub(super) fn end_cursors_since(&mut self, savepoint: u64) {
        self.cursors.retain(|_, cursor| cursor.is_persisted || cursor.savepoints < savepoint);
        self.state.cursor_rows.roll_back_to(savepoint);
    }
}

pub(super) fn row_keys(row: &[Value], visible: usize) -> impl Iterator<Item = &[u8]> {
    row.iter().skip(visible).filter_map(|value| if let Value::Bytes(key) = value { Some(&key[..]) } else { None })
}

#[cold]
fn undefined_cursor(name: &str) -> Error {
    Error::new(SqlState::INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist"))
}
