//! Locks: asking for them, waiting, and moving the snapshot up to what was read under them.
//!
//! Locks die with their leader, so all that is locked is noted as read: it is validated whenever the snapshot moves, and at the commit.
//! The locks that must also have lasted are in [`super::key_shares`] and [`super::explicit_locks`].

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
    LockMode, LockOptions, LockRequest, LockedKeys, LockedRow, LogIndex, Operation, Patience, ReadOp, Reply, SetId,
    Span, Tenure, TxnId, UNSETTLED, is_system_key,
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
    /// Keys without a row are neither waited for, locked nor validated. Needs feature level 4.
    pub only_rows: bool,
    /// The commit fails if the lock is lost. Must be false without [`Options::tenures`](super::Options::tenures).
    pub is_explicit: bool,
}

impl Locking<'_> {
    /// The request that locks keys in this way.
    pub(super) fn request(&self, patience: Patience, keys: &[Bytes], at: Option<Timestamp>) -> Operation {
        let Locking { mode, skip, only_rows, is_explicit, .. } = *self;
        let request = LockRequest { patience, keys: keys.to_vec(), mode, skip, at };
        if only_rows || is_explicit || matches!(mode, LockMode::KeyShare | LockMode::Probe | LockMode::Guard) {
            Operation::LockKeys(Box::new((request, LockOptions { only_rows, ..LockOptions::default() })))
        } else {
            Operation::LockRows(Box::new(request))
        }
    }

    /// Whether the response's row has been locked or read in a way that the commit relies on.
    fn binds(&self, row: &LockedRow) -> bool {
        self.mode != LockMode::Probe && (row.value.is_some() || !self.only_rows)
    }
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
    /// See [`LockedKeys::moved`].
    moved: Vec<u32>,
    pub(super) tenure: Option<Tenure>,
}

impl LockResponse {
    pub(super) fn of(reply: Reply, keys: usize) -> Result<LockResponse, TxnError> {
        let fits = |rows: usize| (1..=keys).contains(&rows);
        match reply {
            Reply::LockedRows { snapshot, index, rows, system_index } if fits(rows.len()) => {
                let system_index = Some(system_index);
                Ok(LockResponse { snapshot, index, system_index, rows, moved: Vec::new(), tenure: None })
            }
            Reply::LockedKeys(locked) if fits(locked.rows.len()) => {
                let LockedKeys { snapshot, index, system_index, rows, moved, tenure } = *locked;
                Ok(LockResponse { snapshot, index, system_index: Some(system_index), rows, moved, tenure })
            }
            Reply::Locked { snapshot, index, rows } if fits(rows.len()) => {
                let rows = rows.into_iter().map(|row| {
                    Some(LockedRow { value: row.value, changed: row.changed, committed: row.changed, by: None })
                });
                let (rows, moved) = (rows.collect(), Vec::new());
                Ok(LockResponse { snapshot, index, system_index: None, rows, moved, tenure: None })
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
        let at = self.part(set);
        if how.mode == LockMode::KeyShare && !self.parts[at].spans.can_claim_key_shares(keys) {
            how.mode = LockMode::Shared;
        }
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
        let response = self.request_keys(at, keys, how).await;
        if response.is_err() {
            // A refused batch ends the transaction at its leader, and is the error to report.
            Box::pin(self.await_staging()).await?;
        }
        self.record_locked(at, keys, how, response?, values).await
    }

    /// Whether a row that was found absent since the last call had got another key after the view's moment.
    pub fn take_move_after(&mut self, view: &View) -> bool {
        self.newest_move.take().is_some_and(|row| view.is_before(&row))
    }

    /// Moves the snapshot up to the rows of a response, adds their keys to the read set, and appends their values.
    pub(super) async fn record_locked(
        &mut self,
        at: usize,
        keys: &[Bytes],
        how: Locking<'_>,
        LockResponse { snapshot: safe, index, system_index, mut rows, moved, tenure }: LockResponse,
        values: &mut Vec<Locked>,
    ) -> Result<(), TxnError> {
        let set = self.parts[at].link.set;
        if let Some(system_index) = system_index {
            self.parts[at].system_index = Some((safe, system_index));
        }
        let moved = moved.iter().filter_map(|at| rows.get(*at as usize)?.clone());
        self.newest_move = moved.chain(self.newest_move.take()).max_by_key(|row| row.changed);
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
        let changed =
            locked().filter(|(_, row)| how.binds(row)).map(|(_, row)| row.changed).max().unwrap_or(Timestamp::ZERO);
        if self.snapshot.is_none() {
            self.set_snapshot(safe);
            self.origin = Some(set);
            self.parts[at].index = Some(index).filter(|index| *index != UNSETTLED);
        }
        if self.snapshot.is_some_and(|snapshot| changed > snapshot) {
            Box::pin(self.raise(safe.max(changed))).await?;
        }
        let is_read = |row: &LockedRow| how.binds(row) && !matches!(how.mode, LockMode::KeyShare | LockMode::Guard);
        let read = locked().filter(|(_, row)| is_read(row));
        let reads: Vec<ReadOp> = read.map(|(key, _)| ReadOp::Get { key: key.clone() }).collect();
        let mut are_bound = Vec::from_iter(rows.iter().flatten().map(|row| how.binds(row))).into_iter();
        // Commit validates from the snapshot on. A leader that knows less than all there is up to it (its clock is behind, and
        // it may be deposed) has not told what the rows are at the snapshot.
        let behind = self.snapshot.is_some_and(|snapshot| safe < snapshot);
        if behind || self.parts[at].has_staged(&reads) {
            self.parts[at].index = None;
            let results = Box::pin(self.read(at, &reads)).await?;
            for (row, read) in rows.iter_mut().flatten().filter(|row| is_read(row)).zip(results) {
                row.value = value_of(read)?;
            }
        }
        if how.is_explicit && rows.iter().flatten().any(|row| how.binds(row)) {
            self.rely_on_explicit_locks(at, tenure)?;
        }
        let part = &mut self.parts[at];
        part.spans.record_response();
        for (key, row) in keys.iter().zip(rows) {
            let Some(row) = row else {
                values.push(Locked::Skipped);
                continue;
            };
            match how.mode {
                _ if are_bound.next() != Some(true) => {}
                LockMode::KeyShare => part.spans.key_share(key),
                LockMode::Guard => part.spans.guard(key),
                _ if self.shared.config.breaks.locked => {}
                LockMode::Unlocked => part.spans.point(self.markers.of(key).unwrap_or_else(|| key.clone())),
                _ => {
                    self.has_locked_rows |= row.value.is_some() && !is_system_key(key);
                    part.spans.locked(key.clone());
                }
            }
            if how.mode.is_exclusive() && keys.len() <= HELD_ROWS_MAX && (row.value.is_some() || !how.only_rows) {
                part.remember_locked(key, row.value.as_ref(), how.mode, tenure);
            }
            values.push(Locked::Value(part.writes.get(key).cloned().unwrap_or(row.value)));
        }
        Ok(())
    }

    async fn request_keys(&mut self, at: usize, keys: &[Bytes], how: Locking<'_>) -> Result<LockResponse, TxnError> {
        let (queues, snapshot) = (self.options.queues, self.snapshot);
        if !queues && (how.mode != LockMode::Exclusive || how.skip || how.seen_in.is_some() || how.only_rows) {
            return Err(TxnError::Fatal("a transaction that does not queue locks in one way only".into()));
        }
        let request = |patience| match queues {
            true => how.request(patience, keys, snapshot),
            false => Operation::Lock { patience, keys: keys.to_vec() },
        };
        self.parts[at].spans.record_request(keys, how.mode);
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

    /// Sends a request for locks, and waits for its response.
    pub(super) async fn wait_for_lock(
        &mut self,
        at: usize,
        request: impl Fn(Patience) -> Operation,
    ) -> Result<Reply, TxnError> {
        let (txn, patience) = (self.id(), self.patience(self.shared.config.lock_timeout));
        // Before the message leaves: also a lost one may have locked.
        self.hold(at);
        self.round_trips += 1;
        self.await_lock(at, txn, patience, request).await
    }

    /// Sends a request for locks, and again as long as the limit lasts.
    pub(super) async fn await_lock(
        &self,
        at: usize,
        txn: TxnId,
        mut patience: Patience,
        request: impl Fn(Patience) -> Operation,
    ) -> Result<Reply, TxnError> {
        let (usual, began) = (self.shared.config.lock_timeout, Instant::now());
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
