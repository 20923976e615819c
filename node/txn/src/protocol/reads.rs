//! Point reads and scans, and their results. The same types serve reads at the leader and at a local element.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Span;
#[cfg(doc)]
use super::{Operation, Response};
use crate::clock::Timestamp;

/// A response ends once it has this many bytes. The caller must request the remaining reads again.
pub const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// One read of an [`Operation::Read`].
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
        /// The page's row limit, at least 1.
        rows_max: u32,
        /// The page ends once it has this many bytes.
        bytes_max: u32,
        /// A [pushdown plan](crate::traits::PushdownEngine) to run over the rows, which returns [`ReadResult::Output`]
        /// instead of them. The limits then apply to the plan's input.
        pushdown: Option<Bytes>,
    },
    /// A forward scan whose pushdown plan also reads other ranges of the set. Needs feature level 5.
    Join(Box<JoinRead>),
}

/// A page of a join. It is read without the transaction's own writes, and returns [`ReadResult::Output`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRead {
    /// The first key of the rows that drive the join.
    pub start: Bytes,
    /// The first key after them.
    pub end: Bytes,
    /// The page's limit of driving rows, at least 1.
    pub rows_max: u32,
    /// The page ends after this many bytes of driving rows.
    pub bytes_max: u32,
    /// The [pushdown plan](crate::traits::PushdownEngine).
    pub plan: Bytes,
    /// The start and end of each range in which the plan may [look up rows](crate::traits::JoinedRows).
    pub joined: Vec<(Bytes, Bytes)>,
}

impl ReadOp {
    /// The key or the range that is read in order.
    pub(crate) fn span(&self) -> Span {
        match self {
            ReadOp::Get { key } => Span::key(key.clone()),
            ReadOp::Scan { start, end, .. } => Span::range(start.clone(), end.clone()),
            ReadOp::Join(join) => Span::range(join.start.clone(), join.end.clone()),
        }
    }

    /// The ranges in which a join may look up any row.
    pub(crate) fn joined_spans(&self) -> impl Iterator<Item = Span> {
        let joined = if let ReadOp::Join(join) = self { &join.joined[..] } else { &[] };
        joined.iter().map(|(start, end)| Span::range(start.clone(), end.clone()))
    }

    /// Everything that the read may touch.
    pub(crate) fn spans(&self) -> impl Iterator<Item = Span> {
        std::iter::once(self.span()).chain(self.joined_spans())
    }

    pub(crate) fn is_reverse(&self) -> bool {
        matches!(self, ReadOp::Scan { reverse: true, .. })
    }

    pub(crate) fn pushdown(&self) -> Option<&Bytes> {
        match self {
            ReadOp::Get { .. } => None,
            ReadOp::Scan { pushdown, .. } => pushdown.as_ref(),
            ReadOp::Join(join) => Some(&join.plan),
        }
    }

    /// The same read from a page's resume key on. `None` for a key.
    pub(crate) fn resumed_at(&self, resume: Bytes) -> Option<ReadOp> {
        let mut read = self.clone();
        match &mut read {
            ReadOp::Get { .. } => return None,
            ReadOp::Scan { start, end, reverse, .. } => *(if *reverse { end } else { start }) = resume,
            ReadOp::Join(join) => join.start = resume,
        }
        Some(read)
    }
}

/// The result of one [`ReadOp`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadResult {
    /// The result of a `Get`: the value, if there is a row.
    Value(Option<Bytes>),
    /// The result of a `Scan`.
    Page {
        /// Keys and values in scan order.
        rows: Vec<(Bytes, Bytes)>,
        /// The next page's `start`, or its `end` in a descending scan. The page covers the range up to this key. `None`
        /// if the range is complete.
        resume: Option<Bytes>,
    },
    /// The result of a `Scan` with a pushdown plan.
    Output {
        /// The plan's output for the page, or its error for the page's first row.
        result: Result<Bytes, Bytes>,
        /// As in [`ReadResult::Page`]. After an error, the scan resumes after the failing row.
        resume: Option<Bytes>,
        /// The number of rows read, or 0 from a binary that does not report it. It is sent after the encoded
        /// [`Response`], where older binaries ignore it.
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
    /// One result for each read, up to [`RESPONSE_BYTES_MAX`], and at least one.
    Rows(Vec<ReadResult>),
    /// A version is uncertain at the snapshot (rule 3, uncertainty interval). The reader must validate its earlier
    /// reads, advance to this timestamp, have the leader promise that no later entry gets a timestamp at or below it
    /// ([`Operation::Snapshot`]), and read again.
    Uncertain(Timestamp),
}
