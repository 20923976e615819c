//! Hashes an element's rows at a `Checkpoint` command, so that `dbVerify` and scrubs can compare the replicas.
//!
//! The hash depends only on the log up to that command, and not on how a replica has flushed or compacted its store. A
//! job that is no longer listed stops at its next report, and has no result.
//!
//! A job also records the hashes of growing prefixes of the rows, at points that depend only on those rows. A
//! verification that is interrupted can then continue after the last prefix that all replicas agree on.

use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use super::{FatalError, ReplicaSet};
use crate::clock::Timestamp;
use crate::failpoint;
use crate::protocol::{LogIndex, next_key};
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

/// Each prefix is longer than the previous one by this many bytes, and by at least a [`PREFIX_GROWTH_DIVISOR`]th. A
/// terabyte thus has some thousands of prefixes.
const PREFIX_STEP_BYTES: u64 = 256 << 10;
const PREFIX_GROWTH_DIVISOR: u64 = 256;

/// The hash of the first rows that a job has read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HashPrefix {
    /// The first key after those rows.
    pub end: Bytes,
    /// Their number.
    pub rows: u64,
    hash: u64,
}

/// An element's early hash requests and saved position for `dbVerify`. Both are kept in memory only.
#[derive(Default)]
pub(super) struct HashRequests {
    /// The nonces of `Checkpoint` commands that have not been applied yet, each with the key at which its hash is to
    /// start, or `None` if it is cancelled.
    early: VecDeque<(u64, Option<Bytes>)>,
    saved_position: Bytes,
}

impl HashRequests {
    fn add_early(&mut self, nonce: u64, start: Option<Bytes>) {
        self.early.truncate(HASHES_MAX - 1);
        self.early.push_front((nonce, start));
    }
}

/// The hash of the rows so far.
#[derive(Default)]
struct RowHasher {
    hash: Xxh3,
    rows: u64,
    bytes: u64,
    prefix_bytes: u64,
    is_damaged: bool,
}

impl RowHasher {
    /// Returns the prefix that this row completes, if any.
    fn add(&mut self, key: &[u8], commit: Timestamp, value: &[u8]) -> Option<HashPrefix> {
        self.hash.update(&(key.len() as u64).to_be_bytes());
        self.hash.update(key);
        self.hash.update(&commit.0.to_be_bytes());
        self.hash.update(&(value.len() as u64).to_be_bytes());
        self.hash.update(value);
        (self.rows, self.bytes) = (self.rows + 1, self.bytes + (key.len() + value.len()) as u64);
        let step = PREFIX_STEP_BYTES.max(self.prefix_bytes / PREFIX_GROWTH_DIVISOR);
        if self.bytes < self.prefix_bytes + step || self.is_damaged {
            return None;
        }
        self.prefix_bytes = self.bytes;
        Some(HashPrefix { end: next_key(key), rows: self.rows, hash: self.hash.digest() })
    }
}

/// The hashing of an element's rows for one `Checkpoint` command.
#[derive(Default)]
pub(super) struct HashJob {
    start: Bytes,
    prefixes: Vec<HashPrefix>,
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
            self.hash_requests.lock().add_early(nonce, None);
        }
    }

    /// Makes the hash of a coming `Checkpoint` command leave out the keys before `start`. The request may be lost, so
    /// the caller must check with [`Self::checkpoint_prefixes`].
    pub fn start_checkpoint_hash_at(&self, nonce: u64, start: Bytes) {
        self.hash_requests.lock().add_early(nonce, Some(start));
    }

    /// The key at which the hash of a `Checkpoint` command has started, and those of its prefixes so far whose numbers
    /// are in `numbers`.
    pub fn checkpoint_prefixes(&self, nonce: u64, numbers: Range<usize>) -> Option<(Bytes, Vec<HashPrefix>)> {
        let hashes = self.hashes.lock();
        let job = hashes.get(&nonce)?;
        Some((job.start.clone(), job.prefixes.iter().take(numbers.end).skip(numbers.start).cloned().collect()))
    }

    /// Keeps a verification's position in memory, so that it outlives the instance that runs the verification.
    pub fn save_verify_position(&self, position: Bytes) {
        self.hash_requests.lock().saved_position = position;
    }

    /// The last argument of [`Self::save_verify_position`]; empty if there is none.
    pub fn saved_verify_position(&self) -> Bytes {
        self.hash_requests.lock().saved_position.clone()
    }

    /// Starts to hash the current rows in the background.
    pub(super) fn hash_rows(&self, nonce: u64, index: LogIndex, max_timestamp: Timestamp) {
        let is_scrub = |nonce: u64| nonce & SCRUB_NONCE_BITS == SCRUB_NONCE_BITS;
        let start = {
            let mut hashes = self.hashes.lock();
            let requested = self.hash_requests.lock().early.iter().find(|(other, _)| *other == nonce).cloned();
            let Some(start) = requested.map_or(Some(Bytes::new()), |(_, start)| start) else { return };
            hashes.retain(|other, _| !(is_scrub(nonce) && is_scrub(*other)));
            hashes.insert(nonce, HashJob { start: start.clone(), ..HashJob::default() });
            if hashes.len() > HASHES_MAX {
                let other = hashes.keys().copied().find(|key| *key != nonce);
                hashes.remove(&other.expect("there are several"));
            }
            start
        };
        let progress = Arc::new(Mutex::new(RowHasher::default()));
        let (visit_progress, closed) = (progress.clone(), self.closed.clone());
        let (hashes, is_closed) = (self.hashes.clone(), self.closed.clone());
        let is_obsolete = move || is_closed.load(Ordering::Acquire) || !hashes.lock().contains_key(&nonce);
        let mut step = is_scrub(nonce).then(|| self.options.scrub_pace.stepper(is_obsolete.clone()));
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
            let hasher = &mut *visit_progress.lock();
            match VersionHead::split(version) {
                None => hasher.is_damaged = true,
                // Skip deletions, because each replica compacts them at a different time.
                Some((head, _)) if head.deleted => {}
                // A load that has committed since the checkpoint.
                Some((head, _)) if head.changed_at() > max_timestamp => {}
                Some((head, value)) => {
                    let value = if failpoint::should_misread(value) { &[] } else { value };
                    if let Some(prefix) = hasher.add(key, head.commit, value) {
                        hashes.lock().entry(nonce).and_modify(|job| job.prefixes.push(prefix));
                        while hasher.bytes >= 1 << 20 && failpoint::should_pause("element.hashing") && !is_obsolete() {
                            quorate_platform::block_for(Duration::from_millis(10));
                        }
                    }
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
            let hasher = progress.lock();
            match result {
                Ok(()) if !hasher.is_damaged => {
                    let hash = RowsHash { index, rows: hasher.rows, hash: hasher.hash.digest() };
                    if let Some(entry) = hashes.lock().get_mut(&nonce) {
                        entry.result = Some(hash);
                    }
                }
                Ok(()) => on_suspicion(&malformed),
                Err(error) if error.is_corruption() => on_suspicion(&error),
                Err(error) => on_fatal(&FatalError::Store(error)),
            }
        };
        self.store.kv().clone().visit_snapshot(Family::Rows, start, Box::new(visit), Box::new(done));
    }
}
