//! The request that loads index entries without locks (rule 29, bulk backfill).

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{TxnId, Write};
use crate::clock::Timestamp;

/// The most writes that a backfill commits one by one, which delays the set's other commits by a few milliseconds. A
/// larger backfill is refused unless it can be ingested as a sorted file.
pub const BACKFILL_WRITES_MAX: usize = 4096;

/// Commits the writes whose keys no other transaction has written or is about to write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backfill {
    /// The id of a transaction that consists of only this request.
    pub txn: TxnId,
    /// The snapshot that the writes were derived from. The request is refused if garbage collection may have dropped a
    /// deletion that is newer than this snapshot.
    pub snapshot: Timestamp,
    /// A key, and the value that it must have for anything to be written.
    pub guard: (Bytes, Bytes),
    /// The writes, in strictly ascending order of their keys.
    pub writes: Arc<Vec<Write>>,
}
