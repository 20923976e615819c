//! Hashes an element's rows at a `Checkpoint` command, so that `dbVerify` and scrubs can compare the replicas.
//!
//! The hash depends only on the log up to that command, and not on how a replica has flushed or compacted its store. A
//! job that is no longer listed stops at its next report, and has no result.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;

use super::{FatalError, ReplicaSet};
use crate::clock::Timestamp;
use crate::protocol::LogIndex;
use crate::store::StoreError;
use crate::store::kv::Family;
use crate::store::record::VersionHead;

/// A job reports its progress after this many keys. Even of the largest rows, that takes only seconds.
const KEYS_PER_REPORT: u64 = 16;

/// The number of `Checkpoint` commands whose row hashes are kept. Such a command makes each replica hash its rows.
const HASHES_MAX: usize = 16;

/// A `Checkpoint` command whose nonce has all these bits belongs to a scrub. Its hash is computed at
/// [`super::Options::scrub_pace`], and is given up when the next scrub begins.
pub const SCRUB_NONCE_BITS: u64 = 0xffff_ffff << 32;

/// The hashing of an element's rows for one `Checkpoint` command.
#[derive(Default)]
pub(super) struct HashJob {
    keys_read: u64,
    /// A key that was read a moment ago.
    position: Vec<u8>,
    result: Option<RowsHash>,
}

/// The logical hash of all rows of an element at one position of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowsHash {
    /// The last log entry before the checkpoint command.
    pub index: LogIndex,
    /// Number of rows.
    pub rows: u64,
    /// Hash over keys, values and commit timestamps in key order.
    pub hash: u64,
}

impl ReplicaSet {
    /// The row hash for the `Checkpoint` command with this nonce. `None` until it is computed here, and also if the
    /// command is old or was applied by an earlier process.
    pub fn checkpoint_rows_hash(&self, nonce: u64) -> Option<RowsHash> {
        self.hashes.lock().get(&nonce)?.result
    }

    /// The number of keys that have been read so far for [`Self::checkpoint_rows_hash`].
    pub fn checkpoint_progress(&self, nonce: u64) -> u64 {
        self.hashes.lock().get(&nonce).map_or(0, |job| job.keys_read)
    }

    /// The estimated fraction of the rows that have been read so far for [`Self::checkpoint_rows_hash`].
    pub fn checkpoint_fraction(&self, nonce: u64) -> f64 {
        let position = match self.hashes.lock().get(&nonce) {
            None => return 0.0,
            Some(HashJob { result: Some(_), .. }) => return 1.0,
            Some(job) => job.position.clone(),
        };
        let (done, all) = (self.bytes_in(&[], &position), self.bytes_in(&[], &[0xff; 8]));
        (done as f64 / all.max(1) as f64).min(1.0)
    }

    /// Cancels the hash of a `Checkpoint` command, even if the command is not applied here yet.
    pub fn cancel_checkpoint_hash(&self, nonce: u64) {
        let mut hashes = self.hashes.lock();
        if hashes.remove(&nonce).is_none() {
            let mut cancelled = self.hashes_cancelled_early.lock();
            cancelled.truncate(HASHES_MAX - 1);
            cancelled.push_front(nonce);
        }
    }

    /// Starts to hash the current rows in the background.
    pub(super) fn hash_rows(&self, nonce: u64, index: LogIndex, max_timestamp: Timestamp) {
        let is_scrub = |nonce: u64| nonce & SCRUB_NONCE_BITS == SCRUB_NONCE_BITS;
        {
            let mut hashes = self.hashes.lock();
            if self.hashes_cancelled_early.lock().contains(&nonce) {
                return;
            }
            hashes.retain(|other, _| !(is_scrub(nonce) && is_scrub(*other)));
            hashes.insert(nonce, HashJob::default());
            if hashes.len() > HASHES_MAX {
                let other = hashes.keys().copied().find(|key| *key != nonce);
                hashes.remove(&other.expect("there are several"));
            }
        }
        let progress = Arc::new(Mutex::new((xxhash_rust::xxh3::Xxh3::new(), 0u64, false)));
        let (visit_progress, closed) = (progress.clone(), self.closed.clone());
        let (hashes, is_closed) = (self.hashes.clone(), self.closed.clone());
        let is_obsolete = move || is_closed.load(Ordering::Acquire) || !hashes.lock().contains_key(&nonce);
        let mut step = is_scrub(nonce).then(|| self.options.scrub_pace.stepper(is_obsolete));
        let (hashes, mut keys_read) = (self.hashes.clone(), 0u64);
        let visit = move |key: &[u8], version: &[u8]| {
            if closed.load(Ordering::Acquire) || step.as_mut().is_some_and(|step| step().is_break()) {
                return ControlFlow::Break(());
            }
            keys_read += 1;
            if keys_read.is_multiple_of(KEYS_PER_REPORT) {
                let mut hashes = hashes.lock();
                let Some(job) = hashes.get_mut(&nonce) else { return ControlFlow::Break(()) };
                job.keys_read = keys_read;
                key.clone_into(&mut job.position);
            }
            let (hash, rows, damaged) = &mut *visit_progress.lock();
            match VersionHead::split(version) {
                None => *damaged = true,
                // Skip deletions, because each replica compacts them at a different time.
                Some((head, _)) if head.deleted => {}
                // A load that has committed since the checkpoint.
                Some((head, _)) if head.changed_at() > max_timestamp => {}
                Some((head, value)) => {
                    hash.update(&(key.len() as u64).to_be_bytes());
                    hash.update(key);
                    hash.update(&head.commit.0.to_be_bytes());
                    hash.update(&(value.len() as u64).to_be_bytes());
                    hash.update(value);
                    *rows += 1;
                }
            }
            ControlFlow::Continue(())
        };
        let (hashes, on_fatal) = (self.hashes.clone(), self.options.on_fatal.clone());
        let on_suspicion = self.options.on_suspicion.clone();
        let (malformed, closed) = (self.store.malformed(Family::Rows), self.closed.clone());
        let done = move |result: Result<(), StoreError>| {
            if closed.load(Ordering::Acquire) {
                return;
            }
            let (hash, rows, damaged) = &*progress.lock();
            match result {
                Ok(()) if !damaged => {
                    let hash = RowsHash { index, rows: *rows, hash: hash.digest() };
                    if let Some(entry) = hashes.lock().get_mut(&nonce) {
                        entry.result = Some(hash);
                    }
                }
                Ok(()) => on_suspicion(&malformed),
                Err(error) if error.is_corruption() => on_suspicion(&error),
                Err(error) => on_fatal(&FatalError::Store(error)),
            }
        };
        self.store.kv().clone().visit_snapshot(Family::Rows, Box::new(visit), Box::new(done));
    }
}
