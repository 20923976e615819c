//! The named cursors that routines open. The session can fetch from them too, until their transaction ends.
//!
//! A cursor reads all its rows when it is opened, so it keeps no snapshot, can scroll, and is cheap to rewind for a
//! retry. The exception is a query that calls a VOLATILE routine. It is suspended, and computes each row when the
//! cursor first reaches that row.

use std::any::Any;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::RoutineState;
use super::new_keys::NewKeys;
use crate::catalog::{Catalog, Table};
use crate::context::OpenCursor;
use crate::error::{Error, SqlState};
use crate::key;
pub(crate) use crate::parse::CursorMove;
use crate::response::Column;
use crate::storage::SeenAt;
use crate::value::{Row, Value};

/// The limit on the open cursors of one transaction's routines.
const CURSORS_MAX: usize = 10_000;

/// A cursor's columns, the last row that a movement reached, and the number of rows that it passed.
pub(crate) type Moved = (Arc<[Column]>, Option<Row>, u64);

/// The position of a cursor, for WHERE CURRENT OF.
#[derive(Clone, Default)]
pub(crate) enum Position {
    /// Before the first row or after the last.
    #[default]
    NoRow,
    /// The keys of the stored rows that the current row was made of. Unless they are still locked, also the time at
    /// which the cursor saw them, if storage needs it.
    Row(Vec<Value>, Option<SeenAt>),
    /// The cursor has outlived its transaction.
    Held,
}

/// The name and position of a cursor that DECLARE created. Other statements need them for WHERE CURRENT OF and to
/// detect duplicate names.
pub(crate) struct DeclaredCursor {
    name: String,
    shown: OpenCursor,
    position: Mutex<Position>,
    /// The session's savepoint count when the cursor was declared.
    savepoints: u64,
}

impl DeclaredCursor {
    pub(crate) fn move_to(&self, position: Position) {
        *self.position.lock() = position;
    }

    /// Must precede a release of locks that may include those of the current row. `now` gives the present time.
    pub(crate) fn note_unlock(&self, now: impl FnOnce() -> Option<SeenAt>) {
        if let Position::Row(_, seen_at @ None) = &mut *self.position.lock() {
            *seen_at = now();
        }
    }
}

#[derive(Clone, Default)]
pub(crate) struct Cursors {
    open: HashMap<String, Cursor>,
    /// The cursors that DECLARE created. They share one namespace with those in `open`.
    declared: Vec<Weak<DeclaredCursor>>,
    names_generated: u64,
}

#[derive(Clone)]
struct Cursor {
    columns: Arc<[Column]>,
    /// Each row has its columns, followed by the keys of the stored rows that it was made of.
    rows: Arc<Vec<Row>>,
    /// Set if the cursor's rows are computed on demand. The copies of the cursor that are saved for a retry share this
    /// state, because a query cannot be rewound.
    lazy: Option<Arc<Mutex<LazyRows>>>,
    /// The current row, counted from 1. Zero is before the first, and `rows.len() + 1` is after the last.
    position: usize,
    shown: OpenCursor,
    /// The session's savepoint count when the cursor was opened.
    savepoints: u64,
    /// As in [`Position::Row`].
    seen_at: Option<SeenAt>,
}

/// The query of a cursor that computes its rows on demand.
#[derive(Default)]
struct LazyRows {
    /// The suspended query. `None` after its last row, while it runs, and after an error. Its type is erased because it
    /// belongs to a higher layer.
    query: Option<Box<dyn Any + Send>>,
    is_complete: bool,
    /// All rows so far, including those of attempts that were retried.
    rows: Vec<Row>,
    /// The value of `State::writes` when the query last resumed.
    writes_at_resume: u64,
    /// The length of `rows` after the last batch during which the query's functions wrote data. A retry undoes such
    /// writes.
    rows_at_last_write: usize,
}

impl Cursor {
    /// The number of rows that have yet to be computed before the cursor can make this movement.
    fn rows_missing(&self, movement: CursorMove) -> usize {
        let from = self.position as i128;
        let target = match movement {
            CursorMove::Forward(count) => from + i128::from(count),
            CursorMove::Backward(_) => 0,
            CursorMove::Absolute(..0) => return usize::MAX,
            CursorMove::Absolute(row) => i128::from(row),
            CursorMove::Relative(offset) => from + i128::from(offset),
        };
        usize::try_from((target - self.rows.len() as i128).max(0)).unwrap_or(usize::MAX)
    }

    /// Moves the cursor, and returns the indexes of the rows that it passes. A jump passes only the row that it lands
    /// on.
    fn advance(&mut self, movement: CursorMove) -> Result<Range<usize>, Error> {
        let (from, after_last) = (self.position as i128, self.rows.len() as i128 + 1);
        let target = match movement {
            CursorMove::Forward(count) => from + i128::from(count),
            CursorMove::Backward(count) => from - i128::from(count),
            CursorMove::Absolute(row) if row < 0 => after_last + i128::from(row),
            CursorMove::Absolute(row) => i128::from(row),
            CursorMove::Relative(offset) => from + i128::from(offset),
        };
        if !self.shown.is_scrollable && target <= from && (from > 0 || target < 0) {
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "cursor can only scan forward")
                .with_hint("Declare it with SCROLL option to enable backward scan."));
        }
        let (first, last) = match movement {
            CursorMove::Forward(1..) => (from + 1, target),
            CursorMove::Backward(1..) => (target, from - 1),
            _ => (target, target),
        };
        self.position = target.clamp(0, after_last) as usize;
        let start = (first - 1).clamp(0, after_last - 1);
        Ok(start as usize..last.clamp(start, after_last - 1) as usize)
    }
}

impl Cursors {
    /// Closes the cursors that were opened after a savepoint.
    pub(super) fn close_since(&mut self, savepoint: u64) {
        self.open.retain(|_, cursor| cursor.savepoints < savepoint);
    }

    pub(super) fn has_declared(&self) -> bool {
        self.declared.iter().any(|name| name.strong_count() > 0)
    }

    fn declared(&self, name: &str) -> Option<Arc<DeclaredCursor>> {
        self.declared.iter().filter_map(Weak::upgrade).find(|declared| declared.name == name)
    }

    fn is_declared(&self, name: &str) -> bool {
        self.declared(name).is_some()
    }

    /// A cursor's position, and the savepoint count when it was opened.
    fn position(&mut self, name: &str) -> Result<(Position, u64), Error> {
        if let Some(declared) = self.declared(name) {
            return Ok((declared.position.lock().clone(), declared.savepoints));
        }
        let Cursor { columns, rows, position, savepoints, seen_at, .. } = self.find(name)?;
        let current = position.checked_sub(1).and_then(|index| rows.get(index));
        let on_row = |row: &Row| Position::Row(row[columns.len()..].to_vec(), seen_at.clone());
        Ok((current.map_or(Position::NoRow, on_row), *savepoints))
    }

    fn refuse_duplicate(&self, name: &str) -> Result<(), Error> {
        if self.open.contains_key(name) || self.is_declared(name) {
            return Err(Error::new(SqlState::DUPLICATE_CURSOR, format!("cursor \"{name}\" already in use")));
        }
        Ok(())
    }

    fn find(&mut self, name: &str) -> Result<&mut Cursor, Error> {
        if self.is_declared(name) {
            let feature = format!("using cursor \"{name}\", which DECLARE created, inside a routine");
            return Err(Error::unsupported(feature, "Open the cursor in a function."));
        }
        let missing = || Error::new(SqlState::INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist"));
        self.open.get_mut(name).ok_or_else(missing)
    }
}

/// The error of WHERE CURRENT OF for a row that its key no longer identifies.
pub(crate) fn lost_row_error(cursor: &str) -> Error {
    let message = format!("cursor \"{cursor}\" is on a row that its primary key no longer identifies");
    Error::new(SqlState::new("24000"), message)
        .with_hint("Declare the cursor with FOR UPDATE, and change the row's key last.")
}

impl RoutineState {
    /// Reserves the name of a cursor that DECLARE creates, until the returned value is dropped. `storage_ids` are
    /// those of the tables that it reads.
    pub(crate) fn reserve_cursor_name(
        &self,
        name: &str,
        shown: OpenCursor,
        storage_ids: Vec<u32>,
    ) -> Arc<DeclaredCursor> {
        let savepoints = self.watch_new_keys(storage_ids);
        let cursor = Arc::new(DeclaredCursor { name: name.to_owned(), shown, position: Mutex::default(), savepoints });
        let declared = &mut self.state().cursors.declared;
        declared.retain(|cursor| cursor.strong_count() > 0);
        declared.push(Arc::downgrade(&cursor));
        cursor
    }

    /// The key of the row of `table`, or of one of its partitions or child tables, that a cursor is on. Errors: 34000,
    /// 24000, 54000.
    pub(crate) fn cursor_key(&self, name: &str, table: &Table, catalog: &Catalog) -> Result<Arc<[u8]>, Error> {
        match self.cursor_row(name, table, catalog)? {
            (key, false) => Ok(key),
            (_, true) => Err(lost_row_error(name)),
        }
    }

    /// As [`Self::cursor_key`], but also accepts a key that the transaction has given to another row without moving
    /// the cursor's row away. Returns whether that is so.
    pub(crate) fn cursor_row(&self, name: &str, table: &Table, catalog: &Catalog) -> Result<(Arc<[u8]>, bool), Error> {
        let invalid = |state: &str| Error::new(SqlState::new("24000"), format!("cursor \"{name}\" {state}"));
        let (position, opened) = self.state().cursors.position(name)?;
        let keys = match position {
            Position::Row(keys, _) => keys,
            Position::NoRow => return Err(invalid("is not positioned on a row")),
            Position::Held => return Err(invalid("is held from a previous transaction")),
        };
        let descendants = catalog.tables_below(table);
        let is_of_table = |id| table.storage_id == id || descendants.iter().any(|child| child.storage_id == id);
        let mut keys = keys.into_iter().filter_map(|key| match key {
            Value::Bytes(key) if key::storage_id(&key).is_some_and(is_of_table) => Some(key),
            _ => None,
        });
        let is_new = |key: &[u8]| self.state().new_keys.is_assigned_after(opened, key);
        match (keys.next(), keys.next()) {
            (Some(key), None) if is_new(&key::move_tombstone(&key))? => Err(lost_row_error(name)),
            (Some(key), None) => is_new(&key).map(|is_reused| (key, is_reused)),
            (Some(_), Some(_)) => {
                Err(invalid(&format!("has multiple FOR UPDATE/SHARE references to table \"{}\"", table.name)))
            }
            (None, _) => Err(invalid(&format!("is not a simply updatable scan of table \"{}\"", table.name))
                .with_hint("Declare the cursor with FOR UPDATE.")),
        }
    }

    /// Errors: 34000.
    pub(crate) fn cursor_position(&self, name: &str) -> Result<Position, Error> {
        Ok(self.state().cursors.position(name)?.0)
    }

    /// Replaces one of the keys of a cursor's current row by its key in the table's new storage. Errors: 34000.
    pub(crate) fn replace_cursor_key(&self, name: &str, index: usize, key: &[u8]) -> Result<(), Error> {
        let (state, value) = (&mut *self.state(), Value::Bytes(key.into()));
        state.new_keys.watch(key::storage_id(key));
        match state.cursors.declared(name) {
            Some(declared) => {
                if let Position::Row(keys, _) = &mut *declared.position.lock() {
                    keys[index] = value;
                }
            }
            None => {
                let Cursor { columns, rows, position, .. } = state.cursors.find(name)?;
                Arc::make_mut(rows)[*position - 1][columns.len() + index] = value;
            }
        }
        Ok(())
    }

    /// Must precede a release of row locks that the routines' cursors outlive. `now` gives the present time.
    pub(crate) fn note_cursors_unlocked(&self, mut now: impl FnMut() -> Option<SeenAt>) {
        let Some(mut state) = self.state_if_used() else { return };
        for cursor in state.cursors.open.values_mut().filter(|cursor| cursor.seen_at.is_none()) {
            cursor.seen_at = now();
        }
    }

    /// Records that the transaction is giving `key` to a row, or that a row leaves the key whose move tombstone it is.
    /// Either way the key no longer identifies the row that a cursor saw.
    pub(crate) fn note_new_key(&self, key: &[u8]) {
        if let Some(mut state) = self.state_if_used()
            && (!state.cursors.open.is_empty() || state.cursors.has_declared())
        {
            state.new_keys.add(key, self.savepoint_count());
        }
    }

    /// Takes the new keys, if routines have open cursors that need them in the next transaction.
    pub(crate) fn take_new_keys(&self) -> Option<NewKeys> {
        let mut state = self.state_if_used().filter(|state| !state.cursors.open.is_empty())?;
        Some(std::mem::take(&mut state.new_keys))
    }

    /// Records the new keys under these storage ids from now on. Returns the savepoint count, and raises it to tell
    /// later keys from earlier ones.
    fn watch_new_keys(&self, storage_ids: impl IntoIterator<Item = u32>) -> u64 {
        {
            let mut state = self.state();
            if state.cursors.open.is_empty() && !state.cursors.has_declared() {
                state.new_keys = NewKeys::default();
            }
            state.new_keys.watch(storage_ids);
        }
        self.next_savepoint() - 1
    }

    /// All cursors of the session, by name.
    pub(crate) fn open_cursors(&self) -> Vec<(String, OpenCursor)> {
        let Some(state) = self.state_if_used() else { return Vec::new() };
        let declared = state.cursors.declared.iter().filter_map(Weak::upgrade);
        let opened = state.cursors.open.iter().map(|(name, cursor)| (name.clone(), cursor.shown.clone()));
        let mut all = Vec::from_iter(declared.map(|it| (it.name.clone(), it.shown.clone())).chain(opened));
        all.sort_by(|a, b| a.0.cmp(&b.0));
        all
    }

    /// The columns of a cursor that a routine has opened.
    pub(crate) fn cursor_columns(&self, name: &str) -> Option<Arc<[Column]>> {
        self.state_if_used()?.cursors.open.get(name).map(|cursor| cursor.columns.clone())
    }

    /// The names of the cursors whose queries can still run.
    pub(crate) fn suspended_cursors(&self) -> Vec<String> {
        let Some(state) = self.state_if_used() else { return Vec::new() };
        let can_run = |cursor: &Cursor| cursor.lazy.as_ref().is_some_and(|lazy| lazy.lock().query.is_some());
        state.cursors.open.iter().filter(|(_, cursor)| can_run(cursor)).map(|(name, _)| name.clone()).collect()
    }

    /// Takes a cursor's query if the movement needs more rows, and returns it with the number of those rows. The caller
    /// runs it, and passes the result to [`Self::add_cursor_rows`]. Errors: 34000, 55000.
    pub(crate) fn take_cursor_query<Q: Any>(
        &self,
        name: &str,
        movement: CursorMove,
    ) -> Result<Option<(Box<Q>, usize)>, Error> {
        let state = &mut *self.state();
        let cursor = state.cursors.find(name)?;
        let Some(lazy) = cursor.lazy.clone() else { return Ok(None) };
        let mut lazy = lazy.lock();
        let cannot_run = |reason: &str| {
            Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("portal \"{name}\" cannot be run"))
                .with_hint(format!("{reason} Close the cursor and open it again."))
        };
        if lazy.rows_at_last_write > cursor.rows.len() {
            return Err(cannot_run("The statement was retried, which undid the writes of the cursor's functions."));
        }
        if let Some(computed @ [_, ..]) = lazy.rows.get(cursor.rows.len()..) {
            Arc::make_mut(&mut cursor.rows).extend_from_slice(computed);
        }
        let (false, missing @ 1..) = (lazy.is_complete, cursor.rows_missing(movement)) else { return Ok(None) };
        lazy.writes_at_resume = state.writes;
        let query = lazy.query.take().ok_or_else(|| cannot_run("The cursor's query failed earlier, or is running."))?;
        let query = query.downcast().map_err(|_| Error::internal("the query of a cursor has another type"))?;
        Ok(Some((query, missing)))
    }

    /// Puts a query back into its cursor, and appends the `rows` that it has produced. `rows` is `None` if the query
    /// has ended. Errors: 34000, 53200.
    pub(crate) fn add_cursor_rows(
        &self,
        name: &str,
        query: Box<dyn Any + Send>,
        rows: Option<Vec<Row>>,
    ) -> Result<(), Error> {
        let state = &mut *self.state();
        let cursor = state.cursors.find(name)?;
        let lazy = cursor.lazy.clone().ok_or_else(|| Error::internal("a cursor was replaced while its query ran"))?;
        let mut lazy = lazy.lock();
        (lazy.is_complete, lazy.query) = (rows.is_none(), rows.is_some().then_some(query));
        lazy.rows.extend(rows.iter().flatten().cloned());
        Arc::make_mut(&mut cursor.rows).extend(rows.into_iter().flatten());
        if state.writes != lazy.writes_at_resume {
            lazy.rows_at_last_write = lazy.rows.len();
        }
        Ok(quorate_budget::check()?)
    }

    /// Fails with 42P03 if a cursor has this name.
    pub(crate) fn require_unused_cursor_name(&self, name: &str) -> Result<(), Error> {
        self.state().cursors.refuse_duplicate(name)
    }

    /// Registers a cursor over `tables` with its first `rows` and the query for the `rest`. Returns its name, which is
    /// generated if none is given.
    pub(crate) fn add_cursor(
        &self,
        name: Option<&str>,
        shown: OpenCursor,
        columns: Arc<[Column]>,
        tables: &[Arc<Table>],
        (rows, seen_at): (Vec<Row>, Option<SeenAt>),
        rest: Option<Box<dyn Any + Send>>,
    ) -> Result<String, Error> {
        let lazy = rest.map(|query| Arc::new(Mutex::new(LazyRows { query: Some(query), ..LazyRows::default() })));
        let rows = Arc::new(rows);
        let savepoints = self.watch_new_keys(tables.iter().map(|table| table.storage_id));
        let cursors = &mut self.state().cursors;
        if cursors.open.len() >= CURSORS_MAX {
            let message = format!("routines may have at most {CURSORS_MAX} open cursors");
            return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message).with_hint("Close unused cursors."));
        }
        let name = name.map_or_else(
            || {
                cursors.names_generated += 1;
                format!("<unnamed portal {}>", cursors.names_generated)
            },
            str::to_owned,
        );
        cursors.refuse_duplicate(&name)?;
        let cursor = Cursor { columns, rows, lazy, position: 0, shown, savepoints, seen_at };
        cursors.open.insert(name.clone(), cursor);
        Ok(name)
    }

    /// Moves a cursor whose rows have been computed.
    pub(crate) fn move_cursor(&self, name: &str, movement: CursorMove) -> Result<Moved, Error> {
        let cursors = &mut self.state().cursors;
        let cursor = cursors.find(name)?;
        let passed = cursor.advance(movement)?;
        let rows = &cursor.rows[passed];
        let reached = if matches!(movement, CursorMove::Backward(_)) { rows.first() } else { rows.last() };
        Ok((cursor.columns.clone(), reached.map(|row| row[..cursor.columns.len()].to_vec()), rows.len() as u64))
    }

    /// Runs the client's FETCH on rows that are already computed. Errors: 34000.
    pub(crate) fn fetch(&self, name: &str, movement: CursorMove) -> Result<Vec<Row>, Error> {
        let cursors = &mut self.state().cursors;
        let cursor = cursors.find(name)?;
        let passed = cursor.advance(movement)?;
        let mut rows = Vec::from_iter(cursor.rows[passed].iter().map(|row| row[..cursor.columns.len()].to_vec()));
        if matches!(movement, CursorMove::Backward(_)) {
            rows.reverse();
        }
        Ok(rows)
    }

    /// Errors: 34000.
    pub(crate) fn close_cursor(&self, name: &str) -> Result<(), Error> {
        let cursors = &mut self.state().cursors;
        cursors.find(name)?;
        cursors.open.remove(name);
        Ok(())
    }

    pub(crate) fn close_cursors(&self) {
        self.state().cursors.close_since(0);
    }
}

#[cfg(test)]
mod tests {
    use super::CursorMove::{Absolute, Backward, Forward, Relative};
    use super::*;

    fn cursor(is_scrollable: bool) -> Cursor {
        Cursor {
            columns: Arc::from([]),
            rows: Arc::new(vec![Row::new(); 3]),
            lazy: None,
            position: 0,
            shown: OpenCursor { statement: "".into(), is_holdable: false, is_scrollable, time: 0 },
            savepoints: 0,
            seen_at: None,
        }
    }

    #[test]
    fn moves_stop_one_beyond_either_end() {
        let mut cursor = cursor(true);
        let steps = [
            (Relative(0), vec![]),
            (Forward(2), vec![0, 1]),
            (Forward(0), vec![1]),
            (Forward(u64::MAX), vec![2]),
            (Forward(1), vec![]),
            (Backward(1), vec![2]),
            (Backward(u64::MAX), vec![0, 1]),
            (Absolute(-1), vec![2]),
            (Relative(-2), vec![0]),
            (Absolute(9), vec![]),
            (Relative(-1), vec![2]),
            (Absolute(-9), vec![]),
            (Forward(1), vec![0]),
        ];
        for (movement, rows) in steps {
            assert_eq!(Vec::from_iter(cursor.advance(movement).unwrap()), rows, "{movement:?}");
        }
    }

    #[test]
    fn no_scroll_refuses_to_go_back() {
        let mut cursor = cursor(false);
        assert_eq!(cursor.advance(Absolute(2)).unwrap(), 1..2);
        assert_eq!(cursor.advance(Backward(1)).unwrap_err().code, SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE);
    }
}
