//! Point reads and scans, and their results. The same types serve reads at the leader and at a local element.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[cfg(doc)]
use super::{Operation, Response};
use crate::clock::Timestamp;

/// Once so many bytes are in an answer, it ends: what was asked for behind that is to be asked for again.
pub const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// One read of a [`Operation::Read`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadOp {
    /// One key.
    Get {
        /// The key.
        key: Bytes,
    },
    /// The rows of `[start, end)`, in key order, or descending.
    Scan {
        /// First key.
        start: Bytes,
        /// First key after the range.
        end: Bytes,
        /// Descending order.
        reverse: bool,
        /// The most rows of the page; at least 1.
        rows_max: u32,
        /// Ends the page once so many bytes are in it.
        bytes_max: u32,
        /// Run over the rows instead of sending them ([`PushdownEngine`](crate::traits::Programs)); answered by [`ReadResult::Output`]. The bounds are
        /// then about the rows that it is run over.
        pushdown: Option<Bytes>,
    },
}

/// The answer to one [`ReadOp`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadResult {
    /// To a `Get`: the value, if there is a row.
    Value(Option<Bytes>),
    /// To a `Scan`.
    Page {
        /// Keys and values in the order asked for.
        rows: Vec<(Bytes, Bytes)>,
        /// Where the next page goes on: the next `start` (ascending) or the next `end` (descending). `None`: the range is
        /// complete. The span read is what lies before (after) it.
        resume: Option<Bytes>,
    },
    /// To a `Scan` with a program.
    Output {
        /// What the program gave for the rows of the page; or what it says is wrong with the first of them.
        result: Result<Bytes, Bytes>,
        /// As in a page; behind the row that is wrong.
        resume: Option<Bytes>,
        /// The number of rows that the program was run over; 0 from a binary that does not report it. It is sent after
        /// the [`Response`], where those binaries do not look.
        #[serde(skip)]
        examined: u32,
    },
}

impl ReadResult {
    /// Bytes of its keys and values.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            ReadResult::Value(value) => value.as_ref().map_or(0, Bytes::len),
            ReadResult::Page { rows, .. } => rows.iter().map(|(key, value)| key.len() + value.len()).sum(),
            ReadResult::Output { result: Ok(bytes) | Err(bytes), .. } => bytes.len(),
        }
    }
}

/// Rows read at a snapshot by one replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadResponse {
    /// One result for each read, all at the snapshot, up to [`RESPONSE_BYTES_MAX`]; at least one.
    Rows(Vec<ReadResult>),
    /// A version is uncertain at the snapshot (rule 3): move the snapshot to this timestamp, with everything read before
    /// validated, have the leader make it safe ([`Operation::Snapshot`]), and read again.
    Uncertain(Timestamp),
}
