//! The leader's side of ingestion (rule 34, ingested files): decides whether a batch becomes a sorted file, and builds
//! that file for all replicas.
//!
//! The store is read and the file is built without the state's mutex. The file is proposed only if, under the mutex,
//! none of its keys is known to have been committed since that read. A batch that cannot be a file takes the ordinary
//! path, with the same result.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use quorate_levels::Feature;

use super::ReplicaSet;
use super::commit::bytes_of;
use super::state::State;
use crate::clock::Timestamp;
use crate::command::Command;
use crate::protocol::{Failure, Span, TxnId, Write, next_key};
use crate::store::loads::SortedFile;

static INGESTED_ROWS: AtomicU64 = AtomicU64::new(0);

/// The number of rows and index entries that the leaders in this process have proposed in sorted files.
pub fn ingested_rows() -> u64 {
    INGESTED_ROWS.load(Ordering::Relaxed)
}

/// A file that may be proposed.
pub(super) struct BuiltFile {
    file: SortedFile,
    pub(super) writes: Arc<Vec<Write>>,
    /// No commit up to this timestamp has left a version under one of its keys.
    unused_until: Timestamp,
}

impl BuiltFile {
    /// The command that the caller is about to propose.
    pub(super) fn command(&self, txn: TxnId, batch: Option<u32>) -> Command {
        INGESTED_ROWS.fetch_add(self.writes.len() as u64, Ordering::Relaxed);
        Command::Ingest { txn, batch, file: self.file.clone() }
    }

    /// Whether its keys still have no version. The caller validates them against intents and staged writes.
    pub(super) fn is_still_unused(&self, state: &State) -> bool {
        let span = Span::range(self.file.first.clone(), next_key(&self.file.last));
        let is_own = |key: &Bytes| self.writes.binary_search_by(|write| write.key.cmp(key)).is_ok();
        state.recent_commits.keys_since(&span, self.unused_until).is_some_and(|keys| !keys.iter().any(is_own))
    }
}

impl ReplicaSet {
    /// The file for ascending writes, or `None` if they are to take the ordinary path. `earlier` is the transaction's
    /// file from an earlier attempt, which is used again if it has the same writes.
    pub(super) fn build_file(
        &self,
        txn: TxnId,
        writes: &Arc<Vec<Write>>,
        earlier: Option<BuiltFile>,
    ) -> Result<Option<BuiltFile>, Failure> {
        let (level, unused_until) = self.lock_leader_state().map(|state| (state.level, state.max_timestamp))?;
        if level < Feature::Ingestion.level() || bytes_of(writes) < self.options.file_bytes_min {
            return Ok(None);
        }
        quorate_budget::run_blocking(|| {
            let accepts = self.store.accepts_file(writes).map_err(|error| self.fatal(error))?;
            if !(accepts || self.options.faults.ingest_over_versions && writes.iter().all(|it| it.value.is_some())) {
                return Ok(None);
            }
            let file = match earlier.filter(|earlier| earlier.writes == *writes) {
                Some(earlier) => Ok(earlier.file),
                None => self.store.build_file(txn, writes),
            };
            let file = file.inspect_err(|error| tracing::warn!(%error, "cannot build a sorted file"));
            Ok(file.ok().map(|file| BuiltFile { file, writes: writes.clone(), unused_until }))
        })
    }
}
