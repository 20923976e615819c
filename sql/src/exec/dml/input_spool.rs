//! Spools the input of a DML statement before its first write, so that the statement cannot read its own changes (the
//! Halloween problem).
//!
//! The rows are kept in parts of up to `work_memory` bytes each. The parts are locked and changed one at a time. All
//! parts but the last are on disk.

use crate::error::Error;
use crate::exec::query::Run;
use crate::exec::rows::must_spill_early;
use crate::exec::spill::Spool;
use crate::value::{Row, row_memory};

#[derive(Default)]
pub(crate) struct InputSpool {
    parts: Vec<Part>,
    rows: Vec<Row>,
    rows_bytes: usize,
}

pub(crate) enum Part {
    Memory(Vec<Row>),
    Disk(Box<Spool>),
}

impl InputSpool {
    pub(crate) fn push(&mut self, row: Row, run: &Run) -> Result<(), Error> {
        self.rows_bytes += size_of::<Row>() + row_memory(&row);
        self.rows.push(row);
        if self.rows_bytes > run.spill_threshold() || must_spill_early(self.rows_bytes) {
            let mut spool = Spool::on_disk(run.spool_space());
            spool.extend(std::mem::take(&mut self.rows))?;
            self.parts.push(Part::Disk(Box::new(spool.seal()?)));
            self.rows_bytes = 0;
        }
        Ok(())
    }

    /// All rows, in their order.
    pub(crate) fn into_parts(mut self) -> Result<Vec<Part>, Error> {
        if !self.rows.is_empty() {
            self.parts.push(Part::Memory(self.rows));
        }
        Ok(self.parts)
    }

    /// Converts the spool for reading its rows once, in their order.
    pub(super) fn into_batches(self) -> Batches {
        Batches { parts: self.parts.into_iter(), last: Some(self.rows) }
    }
}

impl Part {
    pub(crate) fn rows(&self) -> Result<Vec<Row>, Error> {
        let spool = match self {
            Part::Memory(rows) => return Ok(rows.clone()),
            Part::Disk(spool) => spool,
        };
        let mut rows = Vec::with_capacity(spool.len());
        while rows.len() < spool.len() {
            rows.extend(spool.read(rows.len())?.into_owned());
        }
        Ok(rows)
    }
}

/// Reads the rows of a spool, one part at a time.
pub(crate) struct Batches {
    parts: std::vec::IntoIter<Part>,
    last: Option<Vec<Row>>,
}

impl Batches {
    pub(crate) fn next_batch(&mut self) -> Result<Option<Vec<Row>>, Error> {
        match self.parts.next() {
            Some(part) => part.rows().map(Some),
            None => Ok(self.last.take()),
        }
    }

    /// Passes the remaining batches to `visit` without consuming them.
    pub(crate) fn inspect(&self, mut visit: impl FnMut(&[Row]) -> Result<(), Error>) -> Result<(), Error> {
        self.parts.as_slice().iter().try_for_each(|part| visit(&part.rows()?))?;
        visit(self.last.as_deref().unwrap_or_default())
    }
}
