//! What runs a tree of relational operators: an engine that the host provides, and the stream of its rows.
//!
//! The engine works out everything above the leaves; it reads a leaf by running its compiled plan with [`super::SelectStream`] whenever its stream is
//! pulled, for only then is the transaction at hand.

use async_trait::async_trait;

use super::{Frame, Reader};
use crate::error::Error;
use crate::plan::relational::Node;
use crate::value::Row;

/// Runs trees of relational operators.
pub trait Engine: Send + Sync {
    /// A query at its beginning.
    ///
    /// # Errors
    /// 0A000 for what the engine cannot do; what evaluating constants reports.
    fn start(&self, node: &Node, run: &Frame<'_>) -> Result<Box<dyn RowSource>, Error>;

    /// A new temporary file within the engine's disk budget.
    ///
    /// # Errors
    /// 0A000 if the engine has no disk. Also fails if the file cannot be created.
    fn spill_file(&self, _: SpillPurpose) -> Result<Box<dyn SpillFile>, Error> {
        Err(Error::unsupported("spilling to disk", "This host has no temporary files."))
    }
}

/// The use of a temporary file, which decides its share of the disk budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpillPurpose {
    /// A query, which fails if it cannot spill. It may use the whole budget.
    Query,
    /// A sort of records that will be stored. It leaves half the budget to those records and to queries.
    BulkLoad,
}

/// A temporary file, which is deleted when dropped. Its methods block.
pub trait SpillFile: Send {
    /// Writes at the end. After an error, nothing more may be appended, but earlier bytes can still be read.
    ///
    /// # Errors
    /// 53100 if the disk budget is used up, and 58030 if the write fails.
    fn append(&mut self, bytes: &[u8]) -> Result<(), Error>;

    /// Fills `buffer` with the bytes at `offset`.
    ///
    /// # Errors
    /// 58030 if the file cannot be read.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), Error>;
}

/// The rows of a query.
#[async_trait]
pub trait RowSource: Send + Sync {
    /// The next rows; `None` at the end. Perhaps none although there are more.
    ///
    /// # Errors
    /// What evaluation and reading report; 53200.
    async fn next(&mut self, run: &Frame<'_>, reader: &mut Reader<'_>) -> Result<Option<Vec<Row>>, Error>;
}

/// For hosts without an engine: refuses everything.
#[derive(Clone, Copy, Debug)]
pub struct NoEngine;

impl Engine for NoEngine {
    fn start(&self, _: &Node, _: &Frame<'_>) -> Result<Box<dyn RowSource>, Error> {
        Err(Error::unsupported("a query over several relations", "This host runs queries over one table at a time."))
    }
}
