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
