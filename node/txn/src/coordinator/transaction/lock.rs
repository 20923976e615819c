//! Locks: asking for them, waiting, and moving the snapshot up to what was read under them.
//!
//! Locks die with their leader, so all that is locked is noted as read: it is validated whenever the snapshot moves, and at the commit.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use tokio::time::Instant;

use super::read::value_of;
use super::{HELD_ROWS_MAX, Transaction, View};
use crate::clock::Timestamp;
use crate::coordinator::error::{RetryCause, TxnError};
use crate::coordinator::link::News;
use crate::coordinator::shared::unexpected;
use crate::protocol::{
    LockMode, LockRequest, LockedRow, LogIndex, Operation, Patience, ReadOp, Reply, SetId, Span, UNSETTLED,
    is_system_key,
};

/// Further keys are locked exclusively: a leader goes through all shared locks for every lock that it grants.
const KEYS_SHARED_MAX: usize = 1024;
/// How long the end of a transaction waits to hear that its locks are gone.
const UNLOCK_PATIENCE: Duration = Duration::from_millis(250);

/// How keys are locked.
#[derive(Clone, Copy, Debug, Default)]
pub struct Locking<'a> {
    /// How they are held.
    pub mode: LockMode,
    /// Keys that others hold are passed over.
    pub skip: bool,
    /// A row that is newer than this view ends the transaction ([`RetryCause::Newer`]).
    pub seen_in: Option<&'a View>,
}

/// What came of locking one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Locked {
    /// Its newest value, own writes included.
    Value(Option<Bytes>),
    /// Another transaction holds it.
    Skipped,
}

impl Locked {
    /// The value, for a caller that has not asked to skip keys.
    pub(super) fn into_value(self) -> Result<Option<Bytes>, TxnError> {
        match self {
            Locked::Value(value) => Ok(value),
            Locked::Skipped => Err(TxnError::Fatal("a key was passed over unasked".into())),
        }
    }
}

/// A leader's response to a request for locks.
pub(super) struct LockResponse {
    /// A safe snapshot, at which the rows are current.
    pub(super) snapshot: Timestamp,
    index: LogIndex,
    /// See [`Part::system_index`](super::Part::system_index).
    system_index: Option<LogIndex>,
    /// The rows of the first keys; `None` for a key that was skipped.
    pub(super) rows: Vec<Option<LockedRow>>,
}

impl LockResponse {
    pub(super) fn of(reply: Reply, keys: usize) -> Result<LockResponse, TxnError> {
        let fits = |rows: usize| (1..=keys).contains(&rows);
        match reply {
            Reply::LockedRows { snapshot, index, rows, system_index } if fits(rows.len()) => {
                Ok(LockResponse { snapshot, index, system_index: Some(system_index), rows })
            }
            Reply::Locked { snapshot, index, rows } if fits(rows.len()) => {
                let rows = rows.into_iter().map(|row| {
                    Some(LockedRow { value: row.value, changed: row.changed, committed: row.changed, by: None })
                });
                Ok(LockResponse { snapshot, index, system_index: None, rows: rows.collect() })
            }
            other => Err(unexpected("Locked", &other)),
        }
    }
}

/// How long a lock is waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockLimit {
    /// For [`Config::lock_timeout`](crate::coordinator::Config::lock_timeout); then the transaction has to be repeated.
    Usual,
    /// For so long; then [`TxnError::Busy`].
    Given(Duration),
    /// Until it comes, or a deadlock is found.
    Unbounded,
}

impl Transaction {
    /// For the locks that are asked for from now on.
    pub fn set_lock_limit(&mut self, limit: LockLimit) {
        self.lock_limit = limit;
    }

    /// Locks keys of one set at its leader and reads their newest values, own writes included; one answer a key. The snapshot
    /// moves up to them if everything read so far is unchanged.
    pub async fn lock_get(&mut self, set: SetId, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, TxnError> {
        self.lock(set, keys, Locking::default()).await?.into_iter().map(Locked::into_value).collect()
    }

    /// [`Transaction::lock_get`] in any way.
    pub async fn lock(&mut self, set: SetId, keys: &[Bytes], mut how: Locking<'_>) -> Result<Vec<Locked>, TxnError> {
        if how.mode == LockMode::Shared {
            self.keys_shared += keys.len();
            if self.keys_shared > KEYS_SHARED_MAX {
                how.mode = LockMode::Exclusive;
            }
        }
        let mut values = Vec::with_capacity(keys.len());
        while values.len() < keys.len() {
            self.lock_first(set, &keys[values.len()..], how, &mut values).await?;
        }
        Ok(values)
    }

    /// Locks at least one key: as many as one answer holds.
    async fn lock_first(
        &mut self,
        set: SetId,
        keys: &[Bytes],
        how: Locking<'_>,
        values: &mut Vec<Locked>,
    ) -> Result<(), TxnError> {
        self.writable()?;
        let at = self.part(set);
        let staged = self.parts[at].staged_keys.as_ref().filter(|_| self.staging.is_some());
        if staged.is_some_and(|staged| keys.iter().any(|key| staged.contains(key))) {
            Box::pin(self.await_staging()).await?;
        }
        let response = self.ask_for_keys(at, keys, how).await;
        if response.is_err() {
            // A refused batch ends the transaction at its leader, and is the error to report.
            Box::pin(self.await_staging()).await?;
        }
        self.record_locked(at, keys, how, response?, values).await
    }

    /// Moves the snapshot up to the rows of a response, adds their keys to the read set, and appends their values.
    pub(super) async fn record_locked(
        &mut self,
        at: usize,
        keys: &[Bytes],
        how: Locking<'_>,
        LockResponse { snapshot: safe, index, system_index, mut rows }: LockResponse,
        values: &mut Vec<Locked>,
    ) -> Result<(), TxnError> {
        let set = self.parts[at].link.set;
        if let Some(system_index) = system_index {
            self.parts[at].system_index = Some((safe, system_index));
        }
        self.validated = false;
        self.unproven = true;
        let locked = || keys.iter().zip(&rows).filter_map(|(key, row)| Some((key, row.as_ref()?)));
        self.rows_read += locked().filter(|(key, row)| row.value.is_some() && !is_system_key(key)).count() as u64;
        self.parts[at].was_read = true;
        if let Some(view) = how.seen_in
            && let Some((key, row)) = locked().find(|(key, row)| view.is_before(row) && !self.writes(set, key))
        {
            return Err(TxnError::Retry { cause: RetryCause::Newer, key: Some(key.clone()), with: row.by });
        }
        if let Some(view) = how.seen_in {
            Box::pin(view.admit(set)).await?;
        }
        let changed = locked().map(|(_, row)| row.changed).max().unwrap_or(Timestamp::ZERO);
        if self.snapshot.is_none() {
            self.set_snapshot(safe);
            self.origin = Some(set);
            self.parts[at].index = Some(index).filter(|index| *index != UNSETTLED);
        }
        if self.snapshot.is_some_and(|snapshot| changed > snapshot) {
            Box::pin(self.raise(safe.max(changed))).await?;
        }
        let reads: Vec<ReadOp> = locked().map(|(key, _)| ReadOp::Get { key: key.clone() }).collect();
        // Commit validates from the snapshot on. A leader that knows less than all there is up to it (its clock is behind, and
        // it may be deposed) has not told what the rows are at the snapshot.
        let behind = self.snapshot.is_some_and(|snapshot| safe < snapshot);
        if behind || self.parts[at].has_staged(&reads) {
            self.parts[at].index = None;
            for (row, read) in rows.iter_mut().flatten().zip(Box::pin(self.read(at, &reads)).await?) {
                row.value = value_of(read)?;
            }
        }
        let part = &mut self.parts[at];
        for (key, row) in keys.iter().zip(rows) {
            let Some(row) = row else {
                values.push(Locked::Skipped);
                continue;
            };
            if !self.shared.config.breaks.locked {
                part.spans.locked(key.clone());
            }
            if how.mode == LockMode::Exclusive && keys.len() <= HELD_ROWS_MAX {
                part.remember_locked(key, row.value.as_ref());
            }
            values.push(Locked::Value(part.writes.get(key).cloned().unwrap_or(row.value)));
        }
        Ok(())
    }

    async fn ask_for_keys(
        &mut self,
        at: usize,
        keys: &[Bytes],
        Locking { mode, skip, seen_in }: Locking<'_>,
    ) -> Result<LockResponse, TxnError> {
        let (queues, snapshot) = (self.options.queues, self.snapshot);
        if !queues && (mode != LockMode::Exclusive || skip || seen_in.is_some()) {
            return Err(TxnError::Fatal("a transaction that does not queue locks in one way only".into()));
        }
        let request = |patience| match queues {
            true => {
                Operation::LockRows(Box::new(LockRequest { patience, keys: keys.to_vec(), mode, skip, at: snapshot }))
            }
            false => Operation::Lock { patience, keys: keys.to_vec() },
        };
        LockResponse::of(self.wait_for_lock(at, request).await?, keys.len())
    }

    /// Locks all keys of `[start, end)` against writers, and moves the snapshot up to now.
    pub async fn lock_range(&mut self, set: SetId, start: Bytes, end: Bytes) -> Result<(), TxnError> {
        self.writable()?;
        let at = self.part(set);
        self.share(at, vec![Span::range(start.clone(), end.clone())]).await?;
        self.parts[at].spans.range(start, end);
        self.validated = false;
        Ok(())
    }

    /// Locks what is about to be read against writers and moves the snapshot up to now: what was read before is locked too, so
    /// it is unchanged.
    pub(super) async fn lock_shared(&mut self, at: usize, reads: &[ReadOp]) -> Result<(), TxnError> {
        let span = |read: &ReadOp| match read {
            ReadOp::Get { key } => Span::key(key.clone()),
            ReadOp::Scan { start, end, .. } => Span::range(start.clone(), end.clone()),
        };
        self.share(at, reads.iter().map(span).collect()).await
    }

    async fn share(&mut self, at: usize, spans: Vec<Span>) -> Result<(), TxnError> {
        match self.wait_for_lock(at, |patience| Operation::LockShared { patience, spans: spans.clone() }).await? {
            Reply::Done => self.catch_up(self.parts[at].link.set).await,
            other => Err(unexpected("Done", &other)),
        }
    }

    /// Sends a request for locks, and again as long as the limit lasts.
    async fn wait_for_lock(&mut self, at: usize, request: impl Fn(Patience) -> Operation) -> Result<Reply, TxnError> {
        let (txn, usual, began) = (self.id(), self.shared.config.lock_timeout, Instant::now());
        let mut patience = self.patience(usual);
        // Before the message leaves: also a lost one may have locked.
        self.hold(at);
        self.round_trips += 1;
        // Its locks shall not keep others waiting for as long as a set is down.
        let leaves_doubt = patience.holds_locks && self.lock_limit == LockLimit::Usual;
        patience.holds_locks &= !self.options.queues;
        loop {
            if let LockLimit::Given(limit) = self.lock_limit {
                let left = limit.saturating_sub(began.elapsed()).min(usual);
                patience.limit_ms = u32::try_from(left.as_micros().div_ceil(1000)).unwrap_or(u32::MAX);
            }
            let answer = tokio::select! {
                biased;
                answer = self.shared.ask(&self.parts[at].link, Some(txn), request(patience)) => answer,
                error = async { Box::pin(self.shared.watch_waiting(txn, leaves_doubt)).await }, if self.options.queues => return Err(error),
            };
            match (answer, self.lock_limit) {
                (Err(TxnError::Retry { cause: RetryCause::Lock, key, with }), LockLimit::Given(limit))
                    if began.elapsed() >= limit =>
                {
                    return Err(TxnError::Busy { key, with });
                }
                (Err(TxnError::Retry { cause: RetryCause::Lock, .. }), LockLimit::Given(_) | LockLimit::Unbounded)
                    if self.options.queues => {}
                (answer, _) => return answer,
            }
        }
    }

    /// Rolls back, and waits a moment until the locks are gone: who is told of the end next must not find them.
    pub async fn end(mut self) {
        self.staging = None;
        self.give_up_locks().await;
    }

    pub(super) async fn give_up_locks(&mut self) {
        let Some(id) = self.id.as_ref().filter(|_| self.options.queues && !self.committing) else { return };
        let held = self.parts.iter_mut().filter_map(|part| part.hold.take().map(|_| &part.link));
        let told = held.map(|link| (link.tell_watched(News::Unlock, id), link.down.load(Ordering::Relaxed)));
        let heard: Vec<_> = told.filter_map(|(heard, is_down)| (!is_down).then_some(heard)).collect();
        // A set that does not answer is told in the background.
        let _ = Box::pin(tokio::time::timeout(UNLOCK_PATIENCE, join_all(heard))).await;
    }
}
