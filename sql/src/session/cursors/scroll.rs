//! The position of a declared cursor, and the rows that it has passed.
//!
//! A query only runs forward, so going back needs a copy of the rows. A SCROLL cursor keeps all of them. A cursor with
//! neither SCROLL nor NO SCROLL keeps them only while they are few, because most cursors read much in one pass.

use crate::error::{Error, SqlState};
use crate::exec::spill::Spool;
use crate::value::Row;

/// The most that a cursor without SCROLL keeps.
const OPTIONAL_HISTORY_BYTES: usize = 1 << 20;

/// The most rows that are copied from the history at a time.
const BATCH_ROWS: usize = 1024;

pub(super) struct Scroll {
    /// All rows that the query has given; `None` if the cursor cannot go back.
    history: Option<Spool>,
    is_required: bool,
    /// The number of rows that the query has given.
    read: usize,
    /// The current row, counted from 1. Zero is before the first, and `read + 1` is after the last.
    position: usize,
    is_backward: bool,
}

impl Scroll {
    /// `scroll` is `Some(true)` for SCROLL, and `Some(false)` for NO SCROLL.
    pub(super) fn new(scroll: Option<bool>, spool: Spool) -> Scroll {
        let history = (scroll != Some(false)).then_some(spool);
        Scroll { history, is_required: scroll == Some(true), read: 0, position: 0, is_backward: false }
    }

    pub(super) fn position(&self) -> u64 {
        self.position as u64
    }

    pub(super) fn is_on_row(&self) -> bool {
        (1..=self.read).contains(&self.position)
    }

    /// Fails with 55000 if the cursor cannot go back.
    pub(super) fn require_history(&self) -> Result<&Spool, Error> {
        self.history.as_ref().ok_or_else(|| {
            Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "cursor can only scan forward")
                .with_hint("Declare it with SCROLL option to enable backward scan.")
        })
    }

    pub(super) fn set_backward(&mut self, is_backward: bool) -> Result<(), Error> {
        if is_backward {
            self.require_history()?;
        }
        self.is_backward = is_backward;
        Ok(())
    }

    /// Faces forward, and goes as near to a position as the known rows allow. Returns the number of missing rows.
    pub(super) fn seek(&mut self, position: u64) -> Result<u64, Error> {
        let known = usize::try_from(position).unwrap_or(usize::MAX).min(self.read.max(self.position));
        if known < self.position {
            self.require_history()?;
        }
        (self.position, self.is_backward) = (known, false);
        Ok(position - self.position())
    }

    /// Moves over known rows, and returns them in the order of the movement. There are none at either end of the
    /// result. `None` if the query has to give the next rows.
    pub(super) fn revisit(&mut self, max_rows: usize) -> Result<Option<Vec<Row>>, Error> {
        let max_rows = max_rows.min(BATCH_ROWS);
        if self.is_backward {
            let end = self.position.saturating_sub(1);
            let start = end.saturating_sub(max_rows);
            let mut rows = self.rows(start, end)?;
            rows.reverse();
            self.position = if rows.is_empty() { 0 } else { start + 1 };
            return Ok(Some(rows));
        }
        if self.position >= self.read {
            return Ok((self.position > self.read).then(Vec::new));
        }
        let rows = self.rows(self.position, self.read.min(self.position + max_rows))?;
        self.position += rows.len();
        Ok(Some(rows))
    }

    fn rows(&self, start: usize, end: usize) -> Result<Vec<Row>, Error> {
        let (history, mut rows) = (self.require_history()?, Vec::with_capacity(end - start));
        assert!(end <= history.len(), "the history has every row that was read");
        while let missing @ 1.. = end - start - rows.len() {
            rows.extend(history.read(start + rows.len())?.iter().take(missing).cloned());
        }
        Ok(rows)
    }

    /// Moves over the next rows of the query, or after the last row if there are none. Errors: 53100.
    pub(super) fn advance(&mut self, rows: &[Row]) -> Result<(), Error> {
        self.read += rows.len();
        self.position = self.read + usize::from(rows.is_empty());
        let Some(history) = &mut self.history else { return Ok(()) };
        if self.is_required {
            return history.extend(rows.iter().cloned());
        }
        let bytes = history.bytes() + rows.iter().map(|row| crate::value::row_memory(row)).sum::<usize>();
        if bytes > OPTIONAL_HISTORY_BYTES || history.extend(rows.iter().cloned()).is_err() {
            self.history = None;
        }
        Ok(())
    }

    /// Undoes the movement over the last `count` rows. Returns false if the query has to give them again.
    pub(super) fn undo(&mut self, count: usize) -> bool {
        self.position = if self.is_backward { self.position + count } else { self.position.saturating_sub(count) };
        if self.history.is_none() {
            self.read = self.position;
        }
        self.history.is_some()
    }
}
