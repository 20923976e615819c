//! Requests locks, waits for them, and advances the snapshot to the rows that were read under them.
//!
//! Locks can be lost with their leader, so locked keys join the read set. These keys are validated whenever the
//! snapshot advances, and at the commit. Locks that must also be held without interruption until the commit are in
//! [`super::key_shares`] and [`super::explicit_locks`].

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use tokio::time::Instant;

use super::read::value_of;
use super::{HELD_ROWS_MAX, ReadView, Transaction};
use crate::clock::Timestamp;
use crate::coordinator::error::{RetryCause, TxnError};
use crate::coordinator::link::Notification;
use crate::coordinator::shared::unexpected;
use crate::protocol::{
    LockMode, LockOptions, LockRequest, LockSessionId, LockedKeys, LockedRow, LogIndex, NO_INDEX, Operation, ReadOp,
    Reply, SetId, Span, TxnId, WaitPolicy, is_system_key,
};

/// The most keys that a transaction locks in shared mode. Further keys are locked exclusively instead, because a leader
/// scans all shared locks for every lock that it grants.
const KEYS_SHARED_MAX: usize = 1024;
/// How long the end of a transaction waits for the release of its locks.
const UNLOCK_TIMEOUT: Duration = Duration::from_millis(250);

/// The options of a lock request.
#[derive(Clone, Copy, Debug, Default)]
pub struct LockParams<'a> {
    /// The lock mode.
    pub mode: LockMode,
    /// Skip the keys that other transactions hold.
    pub skip_locked: bool,
    /// A row that is newer than this read view fails the transaction with [`RetryCause::Newer`].
    pub read_view: Option<&'a ReadView>,
    /// Keys without a row are neither waited for, locked nor validated. Needs feature level 4.
    pub existing_only: bool,
    /// The commit fails if the lock is lost. Must be false without [`super::Options::lock_sessions`].
    pub is_explicit: bool,
    /// The snapshot of the view that found the rows, or else [`Transaction::now`]. Newer rows become
    /// [suspects](Transaction::take_move_suspects).
    pub found_at: Option<Timestamp>,
}

impl LockParams<'_> {
    pub(super) fn request(&self, wait_policy: WaitPolicy, keys: &[Bytes], at: Option<Timestamp>) -> Operation {
        let LockParams { mode, skip_locked, existing_only, is_explicit, .. } = *self;
        let request = LockRequest { wait_policy, keys: keys.to_vec(), mode, skip_locked, at };
        if existing_only || is_explicit || matches!(mode, LockMode::KeyShare | LockMode::Probe | LockMode::Guard) {
            Operation::LockKeys(Box::new((request, LockOptions { existing_only, ..LockOptions::default() })))
        } else {
            Operation::LockRows(Box::new(request))
        }
    }

    /// Whether the commit depends on this row's lock or value. False for `LockMode::Probe`, which takes no lock, and
    /// for an absent row with `existing_only`.
    fn is_relied_on(&self, row: &LockedRow) -> bool {
        self.mode != LockMode::Probe && (row.value.is_some() || !self.existing_only)
    }
}

/// The result of locking one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockResult {
    /// The key's newest value, including the transaction's own writes.
    Value(Option<Bytes>),
    /// Another transaction holds a lock on the key.
    Skipped,
}

impl LockResult {
    /// The value. Only for requests without `skip_locked`.
    pub(super) fn into_value(self) -> Result<Option<Bytes>, TxnError> {
        match self {
            LockResult::Value(value) => Ok(value),
            LockResult::Skipped => Err(TxnError::Fatal("a key was passed over unasked".into())),
        }
    }
}

pub(super) struct LockResponse {
    /// A safe snapshot, at which the rows are current.
    pub(super) snapshot: Timestamp,
    index: LogIndex,
    system_index: Option<LogIndex>,
    /// The rows of the first keys; `None` for a key that was skipped.
    pub(super) rows: Vec<Option<LockedRow>>,
    moved: Vec<u32>,
    pub(super) lock_session: Option<LockSessionId>,
}

impl LockResponse {
    pub(super) fn from_reply(reply: Reply, keys: usize) -> Result<LockResponse, TxnError> {
        let fits = |rows: usize| (1..=keys).contains(&rows);
        match reply {
            Reply::LockedRows { snapshot, index, rows, system_index } if fits(rows.len()) => {
                let system_index = Some(system_index);
                Ok(LockResponse { snapshot, index, system_index, rows, moved: Vec::new(), lock_session: None })
            }
            Reply::LockedKeys(locked) if fits(locked.rows.len()) => {
                let LockedKeys { snapshot, index, system_index, rows, moved, lock_session } = *locked;
                Ok(LockResponse { snapshot, index, system_index: Some(system_index), rows, moved, lock_session })
            }
            Reply::Locked { snapshot, index, rows } if fits(rows.len()) => {
                let rows = rows.into_iter().map(|row| {
                    Some(LockedRow {
                        value: row.value,
                        changed_at: row.changed_at,
                        committed_at: row.changed_at,
                        writer: None,
                    })
                });
                let (rows, moved) = (rows.collect(), Vec::new());
                Ok(LockResponse { snapshot, index, system_index: None, rows, moved, lock_session: None })
            }
            other => Err(unexpected("Locked", &other)),
        }
    }
}

/// The limit on a wait for a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockWaitLimit {
    /// For [`Config::lock_timeout`](crate::coordinator::Config::lock_timeout). The transaction must then be retried.
    Configured,
    /// For this long. The request then fails with [`TxnError::Busy`].
    Fixed(Duration),
    /// Until it is granted, or a deadlock is found.
    Unbounded,
}

impl Transaction {
    /// Sets the limit for later lock requests.
    pub fn set_lock_wait_limit(&mut self, limit: LockWaitLimit) {
        self.lock_wait_limit = limit;
    }

    /// Locks keys of one set exclusively, and returns the newest value of each, including own writes. The snapshot
    /// advances to these values if all earlier reads are unchanged.
    pub async fn lock_get(&mut self, set: SetId, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, TxnError> {
        self.lock(set, keys, LockParams::default()).await?.into_iter().map(LockResult::into_value).collect()
    }

    /// [`Transaction::lock_get`] with options.
    pub async fn lock(
        &mut self,
        set: SetId,
        keys: &[Bytes],
        mut params: LockParams<'_>,
    ) -> Result<Vec<LockResult>, TxnError> {
        let part_id = self.part(set);
        if params.mode == LockMode::KeyShare && !self.parts[part_id].read_set.can_claim_key_shares(keys) {
            params.mode = LockMode::Shared;
        }
        if params.mode == LockMode::Shared {
            self.shared_lock_count += keys.len();
            if self.shared_lock_count > KEYS_SHARED_MAX {
                params.mode = LockMode::Exclusive;
            }
        }
        let mut values = Vec::with_capacity(keys.len());
        while values.len() < keys.len() {
            self.lock_leading_keys(set, &keys[values.len()..], params, &mut values).await?;
        }
        Ok(values)
    }

    /// Locks the keys, and appends as many values as fit into one response, at least one.
    async fn lock_leading_keys(
        &mut self,
        set: SetId,
        keys: &[Bytes],
        params: LockParams<'_>,
        values: &mut Vec<LockResult>,
    ) -> Result<(), TxnError> {
        self.check_writable()?;
        let part_id = self.part(set);
        let staged = self.parts[part_id].staged_keys.as_ref().filter(|_| self.staging.is_some());
        if staged.is_some_and(|staged| keys.iter().any(|key| staged.contains(key))) {
            Box::pin(self.await_staging()).await?;
        }
        let response = self.request_keys(part_id, keys, params).await;
        if response.is_err() {
            // A refused staged batch ends the transaction at its leader, and is the real cause of the error.
            Box::pin(self.await_staging()).await?;
        }
        self.record_locked(part_id, keys, params, response?, values).await
    }

    /// Advances the snapshot to the rows of a response, adds their keys to the read set, and appends their values.
    pub(super) async fn record_locked(
        &mut self,
        part_id: usize,
        keys: &[Bytes],
        params: LockParams<'_>,
        LockResponse { snapshot: safe_snapshot, index, system_index, mut rows, moved, lock_session }: LockResponse,
        values: &mut Vec<LockResult>,
    ) -> Result<(), TxnError> {
        let set = self.parts[part_id].link.set;
        if let Some(system_index) = system_index {
            self.parts[part_id].system_index = Some((safe_snapshot, system_index));
        }
        if let Some(found_at) = params.found_at {
            self.move_suspects.record(set, keys, &rows, &moved, found_at);
        }
        self.validated = false;
        self.has_unconfirmed_reads = true;
        let locked = || keys.iter().zip(&rows).filter_map(|(key, row)| Some((key, row.as_ref()?)));
        self.rows_read += locked().filter(|(key, row)| row.value.is_some() && !is_system_key(key)).count() as u64;
        self.parts[part_id].was_read = true;
        if let Some(view) = params.read_view
            && let Some((key, row)) =
                locked().find(|(key, row)| view.is_older_than(row) && !self.has_buffered_write(set, key))
        {
            return Err(TxnError::Retry { cause: RetryCause::Newer, key: Some(key.clone()), with: row.writer });
        }
        if let Some(view) = params.read_view {
            Box::pin(view.validate_for_locks_in(set)).await?;
        }
        let changed = locked()
            .filter(|(_, row)| params.is_relied_on(row))
            .map(|(_, row)| row.changed_at)
            .max()
            .unwrap_or(Timestamp::ZERO);
        if self.snapshot.is_none() {
            self.set_snapshot(safe_snapshot);
            self.snapshot_origin = Some(set);
            self.parts[part_id].index = Some(index).filter(|index| *index != NO_INDEX);
        }
        if self.snapshot.is_some_and(|snapshot| changed > snapshot) {
            Box::pin(self.advance_snapshot(safe_snapshot.max(changed))).await?;
        }
        let is_read =
            |row: &LockedRow| params.is_relied_on(row) && !matches!(params.mode, LockMode::KeyShare | LockMode::Guard);
        let read = locked().filter(|(_, row)| is_read(row));
        let reads: Vec<ReadOp> = read.map(|(key, _)| ReadOp::Get { key: key.clone() }).collect();
        let mut relied_on = Vec::from_iter(rows.iter().flatten().map(|row| params.is_relied_on(row))).into_iter();
        // The commit validates only from the snapshot on. A leader whose safe snapshot is lower (its clock is behind,
        // and it may be deposed) has not returned the rows as of the snapshot, so they are read again.
        let is_leader_behind = self.snapshot.is_some_and(|snapshot| safe_snapshot < snapshot);
        if is_leader_behind || self.parts[part_id].has_staged(&reads) {
            self.parts[part_id].index = None;
            let results = Box::pin(self.read(part_id, &reads)).await?;
            for (row, read) in rows.iter_mut().flatten().filter(|row| is_read(row)).zip(results) {
                row.value = value_of(read)?;
            }
        }
        if params.is_explicit && rows.iter().flatten().any(|row| params.is_relied_on(row)) {
            self.rely_on_explicit_locks(part_id, lock_session)?;
        }
        let part = &mut self.parts[part_id];
        part.read_set.record_response();
        for (key, row) in keys.iter().zip(rows) {
            let Some(row) = row else {
                values.push(LockResult::Skipped);
                continue;
            };
            match params.mode {
                _ if relied_on.next() != Some(true) => {}
                LockMode::KeyShare => part.read_set.add_key_share(key),
                LockMode::Guard => part.read_set.add_guard(key),
                _ if self.shared.config.faults.skip_locked_validation => {}
                LockMode::Unlocked => part.read_set.add_key(self.markers.of(key).unwrap_or_else(|| key.clone())),
                _ => {
                    self.has_locked_rows |= row.value.is_some() && !is_system_key(key);
                    part.read_set.add_locked_key(key.clone());
                }
            }
            if params.mode.is_exclusive()
                && keys.len() <= HELD_ROWS_MAX
                && (row.value.is_some() || !params.existing_only)
            {
                part.remember_locked(key, row.value.as_ref(), params.mode, lock_session);
            }
            values.push(LockResult::Value(part.writes.get(key).cloned().unwrap_or(row.value)));
        }
        Ok(())
    }

    pub(super) async fn request_keys(
        &mut self,
        part_id: usize,
        keys: &[Bytes],
        params: LockParams<'_>,
    ) -> Result<LockResponse, TxnError> {
        let (detects_deadlocks, snapshot) = (self.options.detects_deadlocks, self.snapshot);
        if !detects_deadlocks
            && (params.mode != LockMode::Exclusive
                || params.skip_locked
                || params.read_view.is_some()
                || params.existing_only)
        {
            return Err(TxnError::Fatal("a transaction that does not queue locks in one way only".into()));
        }
        if self.checks_ahead.is_announced(self.parts[part_id].link.set)
            && let LockParams { mode: LockMode::Exclusive, skip_locked: false, .. } = params
            && !(params.existing_only || params.is_explicit)
        {
            return Box::pin(self.request_keys_with_checks(part_id, keys)).await;
        }
        let request = |wait_policy| match detects_deadlocks {
            true => params.request(wait_policy, keys, snapshot),
            false => Operation::Lock { wait_policy, keys: keys.to_vec() },
        };
        self.parts[part_id].read_set.record_request(keys, params.mode);
        LockResponse::from_reply(self.wait_for_lock(part_id, request).await?, keys.len())
    }

    /// Locks all keys of `[start, end)` against writers, and advances the snapshot to the present.
    pub async fn lock_range(&mut self, set: SetId, start: Bytes, end: Bytes) -> Result<(), TxnError> {
        self.lock_span(set, Span::range(start, end), LockMode::Shared).await
    }

    pub(super) async fn lock_span(&mut self, set: SetId, span: Span, mode: LockMode) -> Result<(), TxnError> {
        self.check_writable()?;
        let (part_id, params) = (self.part(set), LockParams { mode, ..LockParams::default() });
        let request = |wait_policy| match mode {
            LockMode::TableShare => params.request(wait_policy, std::slice::from_ref(&span.start), None),
            _ => Operation::LockShared { wait_policy, spans: vec![span.clone()] },
        };
        self.await_span_locks(part_id, request).await?;
        self.parts[part_id].read_set.add_span(span);
        self.validated = false;
        Ok(())
    }

    /// Locks the spans of `reads` against writers, and advances the snapshot to the present. The advance cannot
    /// conflict, because earlier reads are locked too.
    pub(super) async fn lock_shared(&mut self, part_id: usize, reads: &[ReadOp]) -> Result<(), TxnError> {
        let spans = Vec::from_iter(reads.iter().flat_map(ReadOp::spans));
        self.await_span_locks(part_id, |wait_policy| Operation::LockShared { wait_policy, spans: spans.clone() }).await
    }

    async fn await_span_locks(
        &mut self,
        part_id: usize,
        request: impl Fn(WaitPolicy) -> Operation,
    ) -> Result<(), TxnError> {
        match self.wait_for_lock(part_id, request).await? {
            Reply::Done => self.advance_to_latest(self.parts[part_id].link.set).await,
            other => Err(unexpected("Done", &other)),
        }
    }

    /// Registers the transaction as a lock holder in the set, and then calls `request_lock_with_retry`.
    pub(super) async fn wait_for_lock(
        &mut self,
        part_id: usize,
        request: impl Fn(WaitPolicy) -> Operation,
    ) -> Result<Reply, TxnError> {
        let (txn, wait_policy) = (self.id(), self.wait_policy(self.shared.config.lock_timeout));
        // Register before sending, since a request whose response is lost may take locks too.
        self.register_locks(part_id);
        self.round_trips += 1;
        self.request_lock_with_retry(part_id, txn, wait_policy, request).await
    }

    /// Sends a lock request, and resends it until the wait limit is reached.
    pub(super) async fn request_lock_with_retry(
        &self,
        part_id: usize,
        txn: TxnId,
        mut wait_policy: WaitPolicy,
        request: impl Fn(WaitPolicy) -> Operation,
    ) -> Result<Reply, TxnError> {
        let (lock_timeout, began) = (self.shared.config.lock_timeout, Instant::now());
        // A transaction can stay in doubt for as long as a set is down. A transaction that holds locks aborts instead
        // of waiting for one in doubt. Otherwise its own locks would block others for that long too.
        let aborts_on_doubt = wait_policy.holds_locks && self.lock_wait_limit == LockWaitLimit::Configured;
        wait_policy.holds_locks &= !self.options.detects_deadlocks;
        loop {
            if let LockWaitLimit::Fixed(limit) = self.lock_wait_limit {
                let left = limit.saturating_sub(began.elapsed()).min(lock_timeout);
                wait_policy.limit_ms = u32::try_from(left.as_micros().div_ceil(1000)).unwrap_or(u32::MAX);
            }
            let response = tokio::select! {
                biased;
                response = self.shared.request_with_retry(&self.parts[part_id].link, Some(txn), request(wait_policy)) => response,
                error = async { Box::pin(self.shared.detect_deadlock(txn, aborts_on_doubt)).await }, if self.options.detects_deadlocks => return Err(error),
            };
            match (response, self.lock_wait_limit) {
                (Err(TxnError::Retry { cause: RetryCause::Lock, key, with }), LockWaitLimit::Fixed(limit))
                    if began.elapsed() >= limit =>
                {
                    return Err(TxnError::Busy { key, with });
                }
                (
                    Err(TxnError::Retry { cause: RetryCause::Lock, .. }),
                    LockWaitLimit::Fixed(_) | LockWaitLimit::Unbounded,
                ) if self.options.detects_deadlocks => {}
                (response, _) => return response,
            }
        }
    }

    /// Rolls back, and waits briefly until the locks are released, so that the client's next transaction does not find
    /// them.
    pub async fn roll_back_and_wait(mut self) {
        self.staging = None;
        self.release_all_locks().await;
    }

    pub(super) async fn release_all_locks(&mut self) {
        let Some(id) = self.id.as_ref().filter(|_| self.options.detects_deadlocks && !self.committing) else { return };
        let held = self.parts.iter_mut().filter_map(|part| part.lock_registration.take().map(|_| &part.link));
        let sent = held.map(|link| (link.notify_watched(Notification::Unlock, id), link.down.load(Ordering::Relaxed)));
        let delivered: Vec<_> = sent.filter_map(|(delivered, is_down)| (!is_down).then_some(delivered)).collect();
        // A set that does not respond is unlocked in the background.
        let _ = Box::pin(tokio::time::timeout(UNLOCK_TIMEOUT, join_all(delivered))).await;
    }
}
