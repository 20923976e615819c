//! Buffers writes, and stages them at their sets when the buffer grows too large.
//!
//! Staging runs in the background while the session continues. Meanwhile the writes are in neither the buffer nor the
//! set. An operation that may need them first calls [`Transaction::await_staging`], which also reports a failure.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use quorate_budget::Charge;
use tokio::task::JoinSet;

use super::batching::{RunPrefix, ordinary_batches, take_file_batches};
use super::validate::Validation;
use super::{LockParams, Transaction, TxnPart};
use crate::coordinator::RetryCause;
use crate::coordinator::error::TxnError;
use crate::coordinator::link::{LockRegistration, SetLink};
use crate::coordinator::shared::{CoordinatorState, DeliveryResult};
use crate::failpoint;
use crate::protocol::stamped::is_unstamped;
use crate::protocol::{LeaderCheck, LockMode, Operation, SetId, Span, TxnId, WRITE_BYTES_MAX, Write, is_system_key};

/// Staging starts when the stageable writes fill this many batches for each set.
const BATCHES_BUFFERED: usize = 4;
/// After this many rounds of staging files, a transaction buffers this many times as much, if the instance has memory
/// to spare. Larger files leave the stores fewer to open and merge.
const LARGE_LOAD_ROUNDS: u32 = 16;
const LARGE_LOAD_FACTOR: usize = 4;
/// A buffer of up to the memory limit divided by this is not staged early, even if memory is short.
const TIGHT_MEMORY_DIVISOR: usize = 16;
/// A client's savepoints are given up once the session could not allocate the buffer's size divided by this. Retries
/// are given up sooner, because only a conflict shows their loss.
const SAVEPOINT_MARGIN_DIVISOR: usize = 4;
/// The most keys in one request of [`Transaction::check_inserts`].
const CHECKED_KEYS_MAX: usize = 4096;

impl Transaction {
    /// Buffers a write to one set. `None` deletes. With `insert`, the key must be absent. A violation gives
    /// [`TxnError::Duplicate`]: at once if this transaction has written the key, and otherwise at the commit. A large
    /// buffer is staged, and a later call reports if that has failed.
    pub async fn put(&mut self, set: SetId, key: Bytes, value: Option<Bytes>, insert: bool) -> Result<(), TxnError> {
        self.check_writable()?;
        let size = key.len() + value.as_ref().map_or(0, Bytes::len);
        if size > WRITE_BYTES_MAX {
            return Err(TxnError::Limit(format!("row is too big: size {size}, maximum size {WRITE_BYTES_MAX}")));
        }
        let (part_id, savepoint) = (self.part(set), self.active_savepoint());
        if !(self.marks.is_empty() || insert && matches!(self.parts[part_id].writes.get(&key), Some(Some(_)))) {
            self.save_images(set, &key);
        }
        if self.parts[part_id].writes.put(key.clone(), value, insert, savepoint).is_err() {
            return Err(Box::pin(self.validate_before_error(TxnError::Duplicate { key })).await);
        }
        if insert && self.tracks_inserts && !is_system_key(&key) {
            self.parts[part_id].unchecked_inserts.push(key);
        }
        self.stage_if_needed().await
    }

    /// Tells that the buffered keys with this prefix are new, and have no stored keys between them. They may then be
    /// staged as a sorted file, although the transaction has staged keys of their table on both sides.
    pub fn note_run(&mut self, set: SetId, prefix: RunPrefix) {
        let part_id = self.part(set);
        self.parts[part_id].runs.insert(prefix);
    }

    /// Sets whether [`Transaction::check_inserts`] covers later inserts.
    pub fn track_inserts(&mut self, tracks: bool) {
        self.tracks_inserts = tracks && self.options.detects_deadlocks;
    }

    /// Fails with [`TxnError::Duplicate`] if a key that was inserted since the last call exists. The commit checks the
    /// keys again, so they join the read set only together with a duplicate.
    pub async fn check_inserts(&mut self) -> Result<(), TxnError> {
        self.await_staging().await?;
        let params = LockParams { mode: LockMode::Unlocked, ..LockParams::default() };
        for part_id in 0..self.parts.len() {
            let mut keys = std::mem::take(&mut self.parts[part_id].unchecked_inserts);
            keys.retain(|key| self.parts[part_id].writes.is_insert(key));
            for keys in keys.chunks(CHECKED_KEYS_MAX) {
                let response = Box::pin(self.request_keys(part_id, keys, params)).await?;
                let found = response.rows.iter().position(|row| row.as_ref().is_some_and(|row| row.value.is_some()));
                let Some(key) = found.map(|position| keys[position].clone()) else { continue };
                Box::pin(self.record_locked(part_id, keys, params, response, &mut Vec::new())).await?;
                return Err(Box::pin(self.validate_before_error(TxnError::Duplicate { key })).await);
            }
        }
        Ok(())
    }

    /// Validates the reads before a duplicate key error is returned. That error reveals data that may be newer than the
    /// snapshot, so the reads must still be valid now (rule 11, validation before results).
    async fn validate_before_error(&mut self, error: TxnError) -> TxnError {
        if !matches!(error, TxnError::Duplicate { .. }) {
            return error;
        }
        self.has_unconfirmed_reads = true;
        self.validated = false;
        self.validate().await.err().unwrap_or(error)
    }

    /// Stages writes if the buffer is too large, first those that no savepoint can roll back. If that is not enough,
    /// stages the rest too, which makes the current savepoints irreversible.
    async fn stage_if_needed(&mut self) -> Result<(), TxnError> {
        if self.must_free_memory() {
            Box::pin(self.free_memory()).await?;
        }
        let limit = self.shared.config.transaction_memory;
        if self.image_bytes() > 0 {
            return if self.fits_with_images() { Ok(()) } else { Box::pin(self.stage_beside_marks()).await };
        }
        // The commit would stage writes beyond this limit anyway, so start now, in parallel with the session's work.
        let stageable_limit = limit.min(self.batches_buffered() * self.shared.config.staged_batch * self.parts.len());
        let stageable = self.stageable_bytes();
        if stageable > stageable_limit || (stageable > 0 && self.buffered_bytes() > limit) {
            Box::pin(self.stage(0)).await?;
        }
        if self.buffered_bytes() > limit {
            self.make_savepoints_irreversible();
            Box::pin(self.stage(0)).await?;
        }
        Ok(())
    }

    /// Whether the buffer and the images of marks fit into `transaction_memory`. The images should not make savepoints
    /// irreversible any earlier, so with a savepoint they may take half as much again.
    fn fits_with_images(&self) -> bool {
        let (limit, images) = (self.shared.config.transaction_memory, self.image_bytes());
        let extra = if self.active_savepoint().is_some() { images.min(limit / 2) } else { 0 };
        self.buffered_bytes() + images <= limit + extra
    }

    /// Stages the keys without an image, and only if that frees too little, the others too (see `marks.rs`).
    async fn stage_beside_marks(&mut self) -> Result<(), TxnError> {
        let limit = self.shared.config.transaction_memory;
        self.stage(0).await?;
        if self.buffered_bytes() + self.image_bytes() <= limit - limit / super::marks::FREE_FRACTION {
            return Ok(());
        }
        self.spill_images().await?;
        self.stage(0).await?;
        if !self.fits_with_images() {
            self.make_savepoints_irreversible();
            self.spill_images().await?;
            self.stage(0).await?;
        }
        Ok(())
    }

    /// The bytes of the writes that the client cannot roll back, or of all writes if memory is nearly exhausted.
    fn freeable_bytes(&self) -> usize {
        let may_stage_all = self.has_only_retry_savepoints() || self.is_memory_nearly_exhausted();
        if may_stage_all { self.buffered_bytes() } else { self.stageable_bytes() }
    }

    fn is_memory_nearly_exhausted(&self) -> bool {
        let buffered = self.buffered_bytes();
        is_worth_freeing(buffered) && quorate_budget::admit(buffered / SAVEPOINT_MARGIN_DIVISOR).is_err()
    }

    /// Whether the buffer, although within `transaction_memory`, is about to fail its statement for `memory_limit`.
    /// Without lock sessions, spilling images could lose their mark.
    fn must_free_memory(&self) -> bool {
        let freeable = self.freeable_bytes();
        is_worth_freeing(freeable)
            && quorate_budget::admit(freeable).is_err()
            && (self.options.lock_sessions || self.marks.is_empty())
    }

    /// Stages at least half of the freeable writes. Only as far as that is needed, it gives up the retries of
    /// statements, then spills images, and then gives up the client's savepoints. Waits for the writes, because they
    /// take memory while in flight.
    async fn free_memory(&mut self) -> Result<(), TxnError> {
        let target = self.freeable_bytes() / 2;
        self.stage(0).await?;
        if self.freeable_bytes() > target && self.has_only_retry_savepoints() {
            self.make_savepoints_irreversible();
            self.stage(0).await?;
        }
        if self.freeable_bytes() > target {
            self.spill_images().await?;
            self.stage(0).await?;
        }
        self.await_staging().await?;
        if self.buffered_bytes() > target && self.is_memory_nearly_exhausted() {
            self.make_savepoints_irreversible();
            self.spill_images().await?;
            self.stage(0).await?;
        }
        self.await_staging().await
    }

    fn stageable_bytes(&self) -> usize {
        self.parts.iter().map(|part| part.writes.stageable_bytes()).sum()
    }

    fn batches_buffered(&self) -> usize {
        if self.file_rounds >= LARGE_LOAD_ROUNDS { BATCHES_BUFFERED * LARGE_LOAD_FACTOR } else { BATCHES_BUFFERED }
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        self.parts.iter().map(|part| part.writes.bytes()).sum()
    }

    /// Waits for earlier batches, then starts staging in every set with more than `threshold_bytes` of stageable
    /// writes.
    pub(super) async fn stage(&mut self, threshold_bytes: usize) -> Result<(), TxnError> {
        self.await_staging().await?;
        let (txn, shared, snapshot) = (self.id_guard().txn(), Arc::clone(&self.shared), self.snapshot);
        let due = self.parts.iter_mut().enumerate().filter(|(_, part)| part.writes.stageable_bytes() > threshold_bytes);
        let is_marked = |part_id, key: &[u8]| self.marks.iter().any(|mark| mark.has_image(part_id, key));
        let tasks: Vec<StagingTask> = due
            .map(|(part_id, part)| {
                let keep_buffered = |key: &[u8]| is_unstamped(key) || is_marked(part_id, key);
                part.take_for_staging(shared.config.staged_batch, self.options.sends_files, keep_buffered)
            })
            .collect();
        let may_grow =
            tasks.iter().any(|task| task.has_files) && quorate_budget::in_use() < quorate_budget::limit() / 2;
        self.file_rounds = if may_grow { self.file_rounds + 1 } else { 0 };
        let delivery = async move {
            let shared = &*shared;
            let (advance_to, leader_check) = (None, LeaderCheck::Quorum);
            let validation =
                snapshot.map(|snapshot| Validation { shared, txn: Some(txn), snapshot, advance_to, leader_check });
            try_join_all(tasks.into_iter().map(|task| task.deliver(shared, txn, validation))).await.map(drop)
        };
        // Run under the session's memory charge, because memory is credited to the task that frees it.
        self.staging.insert(JoinSet::new()).spawn(Charge::current().drive(delivery));
        Ok(())
    }

    /// Waits until all batches in flight are staged. After an error, the transaction can only be rolled back.
    pub async fn await_staging(&mut self) -> Result<(), TxnError> {
        let Some(staging) = &mut self.staging else { return Ok(()) };
        let staged = staging.join_next().await;
        self.staging = None;
        let error = match staged {
            None | Some(Ok(Ok(()))) => return Ok(()),
            Some(Ok(Err(error))) => error,
            Some(Err(ended)) => TxnError::Fatal(format!("staging has ended: {ended}")),
        };
        self.must_roll_back = true;
        Err(Box::pin(self.validate_before_error(error)).await)
    }
}

fn is_worth_freeing(bytes: usize) -> bool {
    bytes > quorate_budget::limit() / TIGHT_MEMORY_DIVISOR
}

struct StagingTask {
    link: Arc<SetLink>,
    /// The number of the first batch.
    first: u32,
    batches: Vec<Vec<Write>>,
    /// Whether some batches are meant for sorted files.
    has_files: bool,
    /// The staged keys that were read. They are validated once, right after staging, since no other transaction can
    /// write them afterwards (rule 26, validation of staged keys).
    reads: Vec<Span>,
}

impl TxnPart {
    /// Takes the stageable writes out of the buffer. From now on, reads and the commit treat them as staged.
    fn take_for_staging(
        &mut self,
        batch_bytes: usize,
        sends_files: bool,
        keep_buffered: impl Fn(&[u8]) -> bool,
    ) -> StagingTask {
        if self.lock_registration.is_none() {
            self.lock_registration = Some(LockRegistration::new(&self.link));
        }
        let (first, mut writes) = (self.staged, self.writes.take(keep_buffered));
        let reads = self.read_set.take_points(writes.iter().map(|write| &write.key));
        let runs = std::mem::take(&mut self.runs);
        let mut batches =
            if sends_files { take_file_batches(&mut writes, self.staged_keys.as_ref(), &runs) } else { Vec::new() };
        let has_files = !batches.is_empty();
        batches.extend(ordinary_batches(writes, batch_bytes, &runs));
        self.staged += batches.len() as u32;
        for batch in &batches {
            self.staged_keys.get_or_insert_default().add(batch);
            self.staged_deletions.add(batch.iter().filter(|write| write.value.is_none()));
        }
        self.unchecked_inserts.retain(|key| self.writes.is_insert(key));
        self.staged_reads.add_keys(&reads);
        StagingTask { link: Arc::clone(&self.link), first, batches, has_files, reads }
    }
}

impl StagingTask {
    /// Sends the batches in order, and then validates their reads.
    async fn deliver(
        self,
        shared: &CoordinatorState,
        txn: TxnId,
        validation: Option<Validation<'_>>,
    ) -> Result<(), TxnError> {
        for (batch, writes) in (self.first..).zip(self.batches) {
            let writes = Arc::new(writes);
            let stage = |term| Operation::Stage { term, txn, batch, writes: Arc::clone(&writes) };
            match shared.deliver_once(&self.link, shared.clock.now(), stage).await? {
                DeliveryResult::Staged => failpoint::hit("gateway.after_stage"),
                DeliveryResult::Refused(refusal) => return Err(TxnError::refused(refusal, Some(txn))),
                DeliveryResult::NotExecuted => return Err(TxnError::Unavailable { set: self.link.set }),
                // Nothing is committed before its prepare, so this is a plain failure.
                DeliveryResult::Unknown => return Err(TxnError::retry(RetryCause::LeaderChanged)),
                DeliveryResult::Accepted(at) => return Err(TxnError::Fatal(format!("a batch was committed at {at}"))),
            }
        }
        match validation.filter(|_| !shared.config.faults.skip_staged_validation) {
            Some(validation) => validation.validate_spans(&self.link, &self.reads).await.map(drop),
            None => Ok(()),
        }
    }
}
