//! Lock requests at the leader. A request takes its locks one by one, waits for the pending writes to its keys, and
//! then reads the rows.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::ReplicaSet;
use super::bulk_locks::BULK_KEYS_MIN;
use super::locks::{Acquisition, GrantResult, OUTCOME_TIMEOUT};
use super::read::{SafeSnapshot, leader};
use super::read_index::QuorumCheck;
use super::state::{State, Wait, WaitResult};
use crate::clock::Timestamp;
use crate::command::ApplyResult;
use crate::protocol::{
    Failure, LockMode, LockOptions, LockRelease, LockRequest, LockSessionId, LockedKeys, LockedRow, NewestRow,
    RESPONSE_BYTES_MAX, Refusal, Reply, Span, TxnId, WaitPolicy,
};

/// The keys of a request that were not locked because they have no row, each with its last version.
type AbsentRows = BTreeMap<Bytes, LockedRow>;

impl ReplicaSet {
    /// See [`crate::protocol::Operation::Lock`].
    pub(super) async fn lock_keys(&self, wait_policy: WaitPolicy, keys: Vec<Bytes>) -> Result<Reply, Failure> {
        let request = LockRequest { wait_policy, keys, mode: LockMode::Exclusive, skip_locked: false, at: None };
        let (safe, rows) = self.lock_and_read(&request, true, &AbsentRows::new()).await?;
        let rows = rows.into_iter().flatten().map(|row| NewestRow { value: row.value, changed_at: row.changed_at });
        Ok(Reply::Locked { snapshot: safe.snapshot, index: safe.index, rows: rows.collect() })
    }

    /// See [`crate::protocol::Operation::LockRows`].
    pub(super) async fn lock_rows(&self, request: &LockRequest) -> Result<Reply, Failure> {
        if request.mode == LockMode::TableShare {
            let spans = Vec::from_iter(request.keys.iter().cloned().map(Span::prefix));
            return Box::pin(self.lock_spans(&request.wait_policy, &spans, request.mode)).await;
        }
        let (safe, rows) = self.lock_and_read(request, false, &AbsentRows::new()).await?;
        let system_index = self.system_index(&self.state.lock());
        Ok(Reply::LockedRows { snapshot: safe.snapshot, index: safe.index, rows, system_index })
    }

    /// The log index that a replica must have applied to read system keys, for a lock response. The index only
    /// increases, so its current value is also enough for an earlier snapshot.
    pub(super) fn system_index(&self, state: &State) -> u64 {
        if self.options.faults.zero_system_index { 0 } else { state.system_index }
    }

    /// See [`crate::protocol::Operation::LockKeys`].
    pub(super) async fn lock_with_options(
        &self,
        request: &LockRequest,
        options: &LockOptions,
        quorum_check: QuorumCheck,
    ) -> Result<Reply, Failure> {
        let (txn, mode) = (owner(&request.wait_policy)?, request.mode);
        // Check before locking, because locks from earlier requests must be kept even on absent keys.
        let (held, absent) = if options.existing_only { self.precheck_keys(txn, request)? } else { Default::default() };
        let session_before = self.lock_session(txn)?;
        if options.existing_only && mode == LockMode::Shared {
            self.share_before_waiters(txn, request, &absent)?;
        }
        let (safe, rows) = match options.reads.is_empty() {
            true => self.lock_and_read(request, false, &absent).await?,
            false => Box::pin(self.lock_and_read_other_keys(txn, request, &options.reads)).await?,
        };
        let is_absent = |row: &Option<LockedRow>| row.as_ref().is_some_and(|row| row.value.is_none());
        let absent_rows = || {
            request.keys.iter().zip(&rows).enumerate().filter(|(_, (_, row))| options.existing_only && is_absent(row))
        };
        let (mut moved, mut to_release) = (Vec::new(), Vec::new());
        let system_index = {
            let mut state = self.lock_leader_state()?;
            let is_committing = state.is_committing(txn);
            let locks = &mut leader(&mut state).locks;
            for (index, (key, row)) in absent_rows() {
                let by = row.as_ref().and_then(|row| row.writer);
                moved.extend(by.is_some_and(|by| locks.has_moved(key, by)).then_some(index as u32));
                // This request has not locked the keys in `absent`. If it is a late duplicate, the transaction may have
                // locked one of them since.
                to_release.extend((!held[index] && !absent.contains_key(key)).then(|| key.clone()));
            }
            if !to_release.is_empty() && !is_committing {
                let (keys, key_shares) =
                    if mode == LockMode::KeyShare { (Vec::new(), to_release) } else { (to_release, Vec::new()) };
                locks.release_listed(self.now(), txn, &LockRelease { keys, key_shares, ..LockRelease::default() });
            }
            self.system_index(&state)
        };
        let is_unvalidated = options.reads.is_empty() && matches!(mode, LockMode::KeyShare | LockMode::Probe);
        if is_unvalidated || absent_rows().next().is_some() {
            self.check_quorum_if_required(quorum_check, safe.term).await?;
        }
        // If locks were dropped during this request, the response must not name the lock session that began afterwards.
        let lock_session = {
            let mut leader = self.lock_leader()?;
            let term = leader.term;
            let lock_session = leader.locks.lock_session(txn, term);
            let is_locked = |(index, _): &(usize, &Bytes)| {
                !options.reads.is_empty()
                    || rows.get(*index).is_some_and(|row| row.is_some() && !(options.existing_only && is_absent(row)))
            };
            let is_held = |key| match mode {
                LockMode::Unlocked | LockMode::Probe => true,
                LockMode::Guard => leader.locks.holds_guard(txn, key),
                _ => leader.locks.holds(txn, key, mode),
            };
            if term != safe.term
                || session_before.is_some_and(|before| Some(before) != lock_session)
                || !request.keys.iter().enumerate().filter(is_locked).all(|(_, key)| is_held(key))
            {
                return Err(Failure::NotLeader { hint: None });
            }
            lock_session
        };
        let SafeSnapshot { snapshot, index, .. } = safe;
        Ok(Reply::LockedKeys(Box::new(LockedKeys { snapshot, index, system_index, rows, moved, lock_session })))
    }

    /// Lets FOR SHARE on rows pass the writers that wait for other shared locks. Queueing behind them would skip rows
    /// and cause deadlocks where PostgreSQL does not.
    fn share_before_waiters(&self, txn: TxnId, request: &LockRequest, absent: &AbsentRows) -> Result<(), Failure> {
        let mut keys = Vec::from_iter(request.keys.iter().filter(|key| !absent.contains_key(*key)));
        keys.sort_unstable();
        let mut state = self.lock_leader_state()?;
        check_may_lock(&mut state, txn, self.now())?;
        for key in keys {
            let is_staged = state.staged.iter().any(|(by, it)| *by != txn && it.first <= *key && *key <= it.last);
            let is_free =
                !is_staged && leader(&mut state).locks.share_before_waiters(txn, request.wait_policy.age, key);
            // The request waits for this key, and must hold no later one meanwhile.
            if !is_free && !request.skip_locked {
                break;
            }
        }
        Ok(())
    }

    fn lock_session(&self, txn: TxnId) -> Result<Option<LockSessionId>, Failure> {
        let mut leader = self.lock_leader()?;
        let term = leader.term;
        Ok(leader.locks.lock_session(txn, term))
    }

    /// Returns whether the transaction already holds each key. If the request would wait or skip a key, also returns
    /// the keys without a row. Without contention no row is read here, so that none is read twice.
    fn precheck_keys(&self, txn: TxnId, request: &LockRequest) -> Result<(Vec<bool>, AbsentRows), Failure> {
        let (held, candidates): (Vec<bool>, Vec<&Bytes>) = {
            let mut state = self.lock_leader_state()?;
            check_may_lock(&mut state, txn, self.now())?;
            leader(&mut state).locks.pass_table_shares(txn);
            let leader = state.leader.as_ref().expect("checked by lock_leader_state");
            let is_contended = |key: &Bytes| {
                leader.locks.first_blocker(txn, key, request.mode).is_some()
                    || state.staged.iter().any(|(by, staged)| *by != txn && staged.first <= *key && *key <= staged.last)
            };
            // A request must not hold the lock on an absent key while it waits for another key.
            let waits = !request.skip_locked && request.keys.iter().any(is_contended);
            // Never report a pending insert as absent, since it may have been acknowledged. Its intent stays until its
            // row is stored.
            let has_pending_write = |key: &Bytes| {
                state.intents.writer_of(key, txn).or_else(|| leader.in_flight_intents.writer_of(key, txn)).is_some()
                    || state.prepared.values().any(|it| it.staged.as_ref().is_some_and(|span| span.contains(key)))
            };
            let candidates = request
                .keys
                .iter()
                .filter(|key| (waits || (request.skip_locked && is_contended(key))) && !has_pending_write(key));
            (request.keys.iter().map(|key| leader.locks.holds(txn, key, request.mode)).collect(), candidates.collect())
        };
        let (staged_writer, mut absent) =
            (self.state.lock().staged.contains_key(&txn).then_some(txn), AbsentRows::new());
        for key in candidates {
            let row = self.locked_row(staged_writer, key)?;
            absent.extend(row.value.is_none().then(|| (key.clone(), row)));
        }
        Ok((held, absent))
    }

    /// Takes the locks of a request, and reads the keys `reads` instead of the locked ones. Waits only for the writers
    /// of `reads`.
    async fn lock_and_read_other_keys(
        &self,
        txn: TxnId,
        request: &LockRequest,
        reads: &[Bytes],
    ) -> Result<(SafeSnapshot, Vec<Option<LockedRow>>), Failure> {
        let (wait_policy, since) = (&request.wait_policy, self.now());
        self.wait_for_staged_writers(txn, &Vec::from_iter(reads.iter().cloned().map(Span::key)), wait_policy).await?;
        let remaining = || WaitPolicy { limit_ms: self.remaining_ms(wait_policy, since), ..*wait_policy };
        for key in &request.keys {
            let acquired = {
                let mut state = self.lock_leader_state()?;
                check_may_lock(&mut state, txn, self.now())?;
                leader(&mut state).locks.lock_key(self.now(), txn, &remaining(), key, request.mode)
            };
            self.await_grant(acquired, key, &remaining()).await?;
        }
        self.wait_for_lost_locks(txn, &Vec::from_iter(request.keys.iter().cloned().map(Span::key)), &remaining())
            .await?;
        let read = LockRequest {
            wait_policy: remaining(),
            keys: reads.to_vec(),
            mode: LockMode::Unlocked,
            skip_locked: false,
            at: request.at,
        };
        self.lock_and_read(&read, false, &AbsentRows::new()).await
    }

    /// See [`crate::protocol::Operation::FindDeletions`].
    pub(super) async fn find_deletions(
        &self,
        wait_policy: &WaitPolicy,
        keys: &[Bytes],
        since: Timestamp,
    ) -> Result<Reply, Failure> {
        // The caller may hold a lock that was released early, before its holder's writes were applied (rule 28).
        let spans = Vec::from_iter(keys.iter().cloned().map(Span::key));
        self.wait_for_writers(owner(wait_policy)?, &spans, wait_policy).await?;
        let deletions = keys.iter().map(|key| self.store.is_deleted_since(key, since));
        let deletions = deletions.collect::<Result<Vec<_>, _>>().map_err(|error| self.fatal(error))?;
        // Checked last, because compaction may drop versions while they are read.
        Ok(Reply::Deletions(self.lock_leader_state()?.is_readable(since, false).then_some(deletions)))
    }

    /// See [`crate::protocol::Operation::ReleaseLocks`].
    pub(super) fn release_locks(&self, txn: TxnId, release: &LockRelease) -> Result<Reply, Failure> {
        let mut state = self.lock_leader_state()?;
        let has_ended = state.refusal_if_stale(txn).is_some() || leader(&mut state).seen.contains(txn);
        if !has_ended && !state.is_committing(txn) {
            leader(&mut state).locks.release_once(self.now(), txn, release);
        }
        Ok(Reply::Done)
    }

    /// See [`crate::protocol::Operation::UnlockKeys`]. A late duplicate may release a lock that was taken again. That
    /// is safe because the commit validates the row, and transactions with explicit locks send numbered releases
    /// instead.
    pub(super) fn unlock_keys(&self, txn: TxnId, keys: &[Bytes]) -> Result<Reply, Failure> {
        let mut state = self.lock_leader_state()?;
        if !state.is_committing(txn) {
            leader(&mut state).locks.release_keys(self.now(), txn, keys);
        }
        Ok(Reply::Done)
    }

    /// Takes the locks of a request, and reads its rows.
    ///
    /// With `yields_to_older`, the request sets `holds_locks` once it has locked its first key, so it gives up if it
    /// may be deadlocked with an older transaction. Such a request also needs a real log index in its response. It
    /// therefore never reads an intent whose lock was released early, which would give `NO_INDEX` (rule 28, early lock
    /// release).
    async fn lock_and_read(
        &self,
        request: &LockRequest,
        yields_to_older: bool,
        absent: &AbsentRows,
    ) -> Result<(SafeSnapshot, Vec<Option<LockedRow>>), Failure> {
        let (wait_policy, since) = (&request.wait_policy, self.now());
        let txn = owner(wait_policy)?;
        let mut locked = request.keys.clone();
        locked.sort_unstable();
        locked.dedup();
        locked.retain(|key| !absent.contains_key(key));
        if request.skip_locked {
            locked = Box::pin(self.acquire_free_keys(txn, request, locked)).await?;
        } else if request.mode != LockMode::Unlocked {
            self.acquire_in_order(txn, request, &locked, yields_to_older).await?;
        }
        if !yields_to_older
            && !locked.is_empty()
            && let Some((safe, row)) = self.read_early_released(txn, request, since)?
        {
            return Ok((safe, vec![Some(row)]));
        }
        let spans: Vec<Span> = locked.iter().cloned().map(Span::key).collect();
        let remaining = || WaitPolicy { limit_ms: self.remaining_ms(wait_policy, since), ..*wait_policy };
        if !matches!(request.mode, LockMode::Unlocked | LockMode::Probe) {
            self.wait_for_lost_locks(txn, &spans, &remaining()).await?;
        }
        self.wait_for_writers(txn, &spans, &remaining()).await?;
        // From here on, the locks keep other commits away from these keys.
        let mut safe = self.safe_snapshot(None).await?;
        if request.at.is_some_and(|at| at > safe.snapshot) {
            safe = self.safe_snapshot_for_spans(request.at, Some(&spans)).await?;
        }
        let staged = self.state.lock().staged.get(&txn).map(|staged| staged.first.clone()..=staged.last.clone());
        let (mut rows, one_by_one) =
            match absent.is_empty().then(|| self.read_locked_rows(request)).transpose()?.flatten() {
                Some(rows) => (rows, &[][..]),
                None => (Vec::with_capacity(request.keys.len()), &request.keys[..]),
            };
        let mut bytes = 0;
        for key in one_by_one {
            if bytes >= RESPONSE_BYTES_MAX {
                break;
            }
            let is_locked = !request.skip_locked || locked.binary_search(key).is_ok();
            let staged_writer = staged.as_ref().filter(|staged| staged.contains(key)).map(|_| txn);
            let row = match absent.get(key) {
                Some(row) => Some(row.clone()),
                None => is_locked.then(|| self.locked_row(staged_writer, key)).transpose()?,
            };
            bytes += row.as_ref().and_then(|row| row.value.as_ref()).map_or(0, Bytes::len);
            rows.push(row);
        }
        // The rows of a large transaction may be newer than the snapshot while they are installed. Wait for a snapshot
        // that includes them, or validation would find them changed. Unlocked keys may change at any time. Their reader
        // notices a row newer than the snapshot, and reads again.
        let newest = rows.iter().flatten().map(|row| row.changed_at).max().unwrap_or(Timestamp::ZERO);
        if newest > safe.snapshot && request.mode != LockMode::Unlocked {
            safe = self.safe_snapshot(Some(newest)).await?;
        }
        Ok((safe, rows))
    }

    async fn acquire_in_order(
        &self,
        txn: TxnId,
        request: &LockRequest,
        keys: &[Bytes],
        yields_to_older: bool,
    ) -> Result<(), Failure> {
        let (wait_policy, since) = (&request.wait_policy, self.now());
        let is_bulk = keys.len() >= BULK_KEYS_MIN && request.mode.is_exclusive();
        let taken = if is_bulk { self.lock_leading_keys(txn, wait_policy.age, keys, request.mode)? } else { 0 };
        let (keys, holds_locks) = (&keys[taken..], wait_policy.holds_locks || (yields_to_older && taken > 0));
        // Wait for staged writers only on keys that no other transaction has locked. For a locked key, this request
        // waits in the key's lock queue, even if the holder has also staged it.
        let (unlocked, initial_releases): (Vec<Span>, _) = {
            let mut state = self.lock_leader_state()?;
            let locks = &leader(&mut state).locks;
            (
                keys.iter().filter(|key| locks.write_blocker(key, txn).is_none()).cloned().map(Span::key).collect(),
                locks.released_by_staging,
            )
        };
        self.wait_for_staged_writers(txn, &unlocked, wait_policy).await?;
        let mut key_policy = WaitPolicy { holds_locks, ..*wait_policy };
        for key in keys {
            let mut seen_releases = initial_releases;
            let acquired = loop {
                key_policy.limit_ms = self.remaining_ms(wait_policy, since);
                {
                    let mut state = self.lock_leader_state()?;
                    check_may_lock(&mut state, txn, self.now())?;
                    let locks = &mut leader(&mut state).locks;
                    // If staging has released locks since the last check, the key may only seem free because its holder
                    // has staged it.
                    if std::mem::replace(&mut seen_releases, locks.released_by_staging) == locks.released_by_staging
                        || locks.holder(key).is_some()
                    {
                        break locks.lock_key(self.now(), txn, &key_policy, key, request.mode);
                    }
                }
                Box::pin(self.wait_for_staged_writers(txn, &[Span::key(key.clone())], &key_policy)).await?;
            };
            self.await_grant(acquired, key, &key_policy).await?;
            key_policy.holds_locks |= yields_to_older;
        }
        Ok(())
    }

    /// Locks the keys that no other transaction holds, and returns them. Waits for a prepared holder, whose commit may
    /// have been acknowledged.
    async fn acquire_free_keys(
        &self,
        txn: TxnId,
        request: &LockRequest,
        keys: Vec<Bytes>,
    ) -> Result<Vec<Bytes>, Failure> {
        let until = self.now() + OUTCOME_TIMEOUT;
        let mut taken = Vec::with_capacity(keys.len());
        for key in keys {
            loop {
                let seen_releases = self.lock_leader()?.locks.released_by_staging;
                let staged_writer = self.staged_by_others(txn, &[Span::key(key.clone())])?.map(|staged| staged.txn);
                let prepared = {
                    let mut state = self.lock_leader_state()?;
                    check_may_lock(&mut state, txn, self.now())?;
                    // A prepared writer holds its row even without the lock, which may be released early, lost with a
                    // leader, or never taken.
                    let writer = state.intents.writer_of(&key, txn).map(|key_intent| key_intent.txn);
                    let writer = writer.or_else(|| state.lost_lock_holder(txn, &Span::key(key.clone())));
                    let locks = &mut leader(&mut state).locks;
                    let writer =
                        writer.filter(|_| locks.holder(&key) != Some(txn) && !locks.holds_span_containing(txn, &key));
                    let locker = locks.first_blocker(txn, &key, request.mode);
                    let Some(holder) = staged_writer.or(locker).or(writer) else {
                        // The key may only seem free because its holder has staged it meanwhile.
                        if locks.released_by_staging != seen_releases {
                            continue;
                        }
                        locks.lock_key(self.now(), txn, &request.wait_policy, &key, request.mode);
                        taken.push(key);
                        break;
                    };
                    Some(holder).filter(|holder| state.prepared.contains_key(holder) && self.now() < until)
                };
                match prepared {
                    Some(holder) if self.wait(Wait::Ended(holder), until).await? == WaitResult::Ready => {}
                    _ if self.wait_for_backfill_lock(txn, request, &key, until).await? => {}
                    _ => break,
                }
            }
        }
        Ok(taken)
    }

    /// Waits for the lock on a key that only a backfill holds. NOWAIT must not fail and SKIP LOCKED must not skip a row
    /// unless another client holds it. Returns whether the lock was granted.
    async fn wait_for_backfill_lock(
        &self,
        txn: TxnId,
        request: &LockRequest,
        key: &Bytes,
        until: Duration,
    ) -> Result<bool, Failure> {
        let limit_ms = u32::try_from(until.saturating_sub(self.now()).as_millis()).unwrap_or(u32::MAX);
        let wait_policy = WaitPolicy { limit_ms, holds_locks: false, ..request.wait_policy };
        let acquired = {
            let mut state = self.lock_leader_state()?;
            if limit_ms == 0 || !leader(&mut state).locks.is_held_only_by_backfill(key) {
                return Ok(false);
            }
            check_may_lock(&mut state, txn, self.now())?;
            leader(&mut state).locks.lock_key(self.now(), txn, &wait_policy, key, request.mode)
        };
        match Box::pin(self.await_grant(acquired, key, &wait_policy)).await {
            Err(Failure::Refused(Refusal::LockTimeout { .. })) => Ok(false),
            ended => ended.map(|()| true),
        }
    }

    /// The newest version of a key, or the value that `staged_writer` has staged for it.
    fn locked_row(&self, staged_writer: Option<TxnId>, key: &Bytes) -> Result<LockedRow, Failure> {
        let row = self.store.newest(key).map_err(|error| self.fatal(error))?;
        if staged_writer.is_some()
            && let Some((by, value)) = self.store.staged(key).map_err(|error| self.fatal(error))?
            && Some(by) == staged_writer
        {
            return Ok(LockedRow { value, committed_at: Timestamp::ZERO, ..row });
        }
        Ok(row)
    }

    /// See [`crate::protocol::Operation::LockShared`] and [`LockMode::TableShare`].
    pub(super) async fn lock_spans(
        &self,
        wait_policy: &WaitPolicy,
        spans: &[Span],
        mode: LockMode,
    ) -> Result<Reply, Failure> {
        let (txn, since) = (owner(wait_policy)?, self.now());
        let mut sorted: Vec<&Span> = spans.iter().collect();
        sorted.sort_unstable();
        sorted.dedup();
        self.wait_for_staged_writers(txn, spans, wait_policy).await?;
        let mut span_policy = *wait_policy;
        for span in sorted {
            span_policy.limit_ms = self.remaining_ms(wait_policy, since);
            let acquired = {
                let mut state = self.lock_leader_state()?;
                check_may_lock(&mut state, txn, self.now())?;
                let locks = &mut leader(&mut state).locks;
                match mode {
                    LockMode::TableShare => locks.lock_key(self.now(), txn, &span_policy, &span.start, mode),
                    _ => locks.lock_shared(self.now(), txn, &span_policy, span),
                }
            };
            self.await_grant(acquired, &span.start, &span_policy).await?;
            span_policy.holds_locks = true;
        }
        let remaining = || WaitPolicy { limit_ms: self.remaining_ms(wait_policy, since), ..*wait_policy };
        self.wait_for_lost_locks(txn, spans, &remaining()).await?;
        self.wait_for_writers(txn, spans, &remaining()).await?;
        Ok(Reply::Done)
    }

    /// The rest of a request's time limit, in milliseconds. All its waits share the limit, because the gateway waits no
    /// longer.
    fn remaining_ms(&self, wait_policy: &WaitPolicy, since: Duration) -> u32 {
        let waited = u32::try_from(self.now().saturating_sub(since).as_millis()).unwrap_or(u32::MAX);
        wait_policy.limit_ms.saturating_sub(waited)
    }

    async fn await_grant(&self, acquired: Acquisition, key: &Bytes, wait_policy: &WaitPolicy) -> Result<(), Failure> {
        let Acquisition::Queued(mut receiver) = acquired else { return Ok(()) };
        let limit = Duration::from_millis(u64::from(wait_policy.limit_ms));
        // Use a timer, because the periodic tick that expires waits may come long after a short limit has passed.
        let received = match Box::pin(tokio::time::timeout(limit, &mut receiver)).await {
            Ok(received) => received,
            Err(_) => {
                self.expire_waits(&mut *self.lock_leader_state()?, key..=key, self.now());
                receiver.await
            }
        };
        // The channel closes if leadership is lost, or the transaction has ended meanwhile.
        let grant: GrantResult = received.map_err(|_| Failure::NotLeader { hint: None })?;
        // A late request can take a lock for a transaction that has ended. Release that lock here. The gateway's next
        // watermark would release it too, but the watermark cannot advance if this waiter is an older transaction of
        // the same gateway.
        if let Err(Some(holder)) = grant
            && let Some(ApplyResult::Ended(_) | ApplyResult::Forgotten) = self.recorded_result(holder)?
        {
            self.lock_leader()?.locks.release(self.now(), holder);
        }
        grant.map_err(|holder| Failure::Refused(Refusal::LockTimeout { key: key.clone(), holder }))
    }
}

pub(super) fn owner(wait_policy: &WaitPolicy) -> Result<TxnId, Failure> {
    wait_policy.txn.ok_or_else(|| Failure::Refused(Refusal::Limit("a lock needs a transaction id".to_owned())))
}

/// Refuses locks for a transaction that has ended here, since the message that ended it may have overtaken this
/// request. Also redirects new transactions while the lock table is drained for a leadership transfer.
pub(super) fn check_may_lock(state: &mut State, txn: TxnId, now: Duration) -> Result<(), Failure> {
    if let Some(refusal) = state.refusal_if_stale(txn) {
        return Err(Failure::Refused(refusal));
    }
    let prepared = state.prepared.contains_key(&txn);
    if prepared || leader(state).seen.contains(txn) {
        return Err(Failure::Refused(Refusal::Aborted));
    }
    if leader(state).admission.admits(txn, now) { Ok(()) } else { Err(Failure::NotLeader { hint: None }) }
}
