//! Rows that a change has to know all of before it makes the first, lest its query see what it causes.
//!
//! They are kept in parts of `work_memory`, each packed into a fraction of that. What bounds them is the session's share of the instance's memory (53200).

use super::Run;
use crate::error::Error;
use crate::value::{Row, row_memory};

/// While they come.
#[derive(Default)]
pub(super) struct Collected {
    parts: Vec<Part>,
    rows: Vec<Row>,
    /// Bytes of `rows`.
    held: usize,
}

/// Some of them.
pub(super) struct Part(Box<[u8]>);

fn damaged(error: postcard::Error) -> Error {
    Error::internal(format!("rows that were collected: {error}"))
}

impl Collected {
    pub(super) fn push(&mut self, row: Row, run: &Run) -> Result<(), Error> {
        self.held += size_of::<Row>() + row_memory(&row);
        self.rows.push(row);
        if self.held > run.work_memory { self.pack() } else { Ok(()) }
    }

    /// All, in the order in which they came.
    pub(super) fn into_parts(mut self) -> Result<Vec<Part>, Error> {
        if !self.rows.is_empty() {
            self.pack()?;
        }
        Ok(self.parts)
    }

    /// For reading them in order. The last rows are not packed.
    pub(super) fn into_batches(self) -> Batches {
        Batches { parts: self.parts.into_iter(), last: Some(self.rows) }
    }

    fn pack(&mut self) -> Result<(), Error> {
        // Rows may share one large value, which is packed for each.
        quorate_budget::admit(2 * std::mem::take(&mut self.held))?;
        let packed = postcard::to_allocvec(&std::mem::take(&mut self.rows)).map_err(damaged)?;
        self.parts.push(Part(packed.into()));
        Ok(())
    }
}

impl Part {
    pub(super) fn rows(&self) -> Result<Vec<Row>, Error> {
        postcard::from_bytes(&self.0).map_err(damaged)
    }
}

/// Collected rows that are being read.
pub(super) struct Batches {
    parts: std::vec::IntoIter<Part>,
    last: Option<Vec<Row>>,
}

impl Batches {
    pub(super) fn next_batch(&mut self) -> Result<Option<Vec<Row>>, Error> {
        match self.parts.next() {
            Some(part) => part.rows().map(Some),
            None => Ok(self.last.take()),
        }
    }

    /// Shows the remaining batches without consuming them.
    pub(super) fn inspect(&self, mut visit: impl FnMut(&[Row]) -> Result<(), Error>) -> Result<(), Error> {
        self.parts.as_slice().iter().try_for_each(|part| visit(&part.rows()?))?;
        visit(self.last.as_deref().unwrap_or_default())
    }
}
