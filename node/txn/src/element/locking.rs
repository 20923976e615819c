//! Requests for locks at the leader: they are taken one by one, then whoever is about to write the keys is waited for, and then they are read.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::ReplicaSet;
use super::bulk_locks::BULK_KEYS_MIN;
use super::locks::{Acquired, Fate, OUTCOME_PATIENCE};
use super::proof::Proof;
use super::read::{Safe, leader};
use super::state::{State, Wait, Woken};
use crate::clock::Timestamp;
use crate::command::Applied;
use crate::protocol::{
    ANSWER_BYTES, Failure, LockMode, LockOptions, LockRelease, LockRequest, LockedKeys, LockedRow, NewestRow, Patience,
    Refusal, Reply, Span, Tenure, TxnId,
};

/// The keys of a request that were not locked because they have no row, each with its last version.
type AbsentRows = BTreeMap<Bytes, LockedRow>;

impl ReplicaSet {
    /// See [`crate::protocol::Operation::Lock`].
    pub(super) async fn lock_keys(&self, patience: Patience, keys: Vec<Bytes>) -> Result<Reply, Failure> {
        let request = LockRequest { patience, keys, mode: LockMode::Exclusive, skip: false, at: None };
        let (safe, rows) = self.lock_and_read(&request, true, &AbsentRows::new()).await?;
        let rows = rows.into_iter().flatten().map(|row| NewestRow { value: row.value, changed: row.changed });
        Ok(Reply::Locked { snapshot: safe.snapshot, index: safe.index, rows: rows.collect() })
    }

    /// See [`crate::protocol::Operation::LockRows`].
    pub(super) async fn lock_rows(&self, request: &LockRequest) -> Result<Reply, Failure> {
        let (safe, rows) = self.lock_and_read(request, false, &AbsentRows::new()).await?;
        let system_index = self.system_index(&self.state.lock());
        Ok(Reply::LockedRows { snapshot: safe.snapshot, index: safe.index, rows, system_index })
    }

    /// It only rises, so what it is by now is enough for an earlier snapshot too.
    fn system_index(&self, state: &State) -> u64 {
        if self.options.breaks.system_index { 0 } else { state.system_index }
    }

    /// See [`crate::protocol::Operation::LockKeys`].
    pub(super) async fn lock_with_options(
        &self,
        request: &LockRequest,
        options: &LockOptions,
        proof: Proof,
    ) -> Result<Reply, Failure> {
        let (txn, mode) = (owner(&request.patience)?, request.mode);
        // Before the locks are taken: those of earlier requests stay, also on absent keys.
        let (held, absent) = if options.only_rows { self.survey(txn, request)? } else { Default::default() };
        let tenure_before = self.tenure(txn)?;
        let (safe, rows) = match options.reads.is_empty() {
            true => self.lock_and_read(request, false, &absent).await?,
            false => Box::pin(self.lock_and_read_others(txn, request, &options.reads)).await?,
        };
        let is_absent = |row: &Option<LockedRow>| row.as_ref().is_some_and(|row| row.value.is_none());
        let gone =
            || request.keys.iter().zip(&rows).enumerate().filter(|(_, (_, row))| options.only_rows && is_absent(row));
        let (mut moved, mut surplus) = (Vec::new(), Vec::new());
        let system_index = {
            let mut state = self.leading_state()?;
            let locks = &mut leader(&mut state).locks;
            for (at, (key, row)) in gone() {
                let by = row.as_ref().and_then(|row| row.by);
                moved.extend(by.is_some_and(|by| locks.has_moved(key, by)).then_some(at as u32));
                surplus.extend((!held[at]).then(|| key.clone()));
            }
            if !surplus.is_empty() {
                let (keys, key_shares) =
                    if mode == LockMode::KeyShare { (Vec::new(), surplus) } else { (surplus, Vec::new()) };
                locks.release_some(self.now(), txn, &LockRelease { keys, key_shares, ..LockRelease::default() });
            }
            self.system_index(&state)
        };
        let is_unvalidated = options.reads.is_empty() && matches!(mode, LockMode::KeyShare | LockMode::Probe);
        if is_unvalidated || gone().next().is_some() {
            self.give(proof, safe.term).await?;
        }
        // Locks that were dropped during this request must not count for the tenure that began afterwards.
        let tenure = {
            let mut leader = self.leading()?;
            let term = leader.term;
            let tenure = leader.locks.tenure(txn, term);
            let is_locked = |(at, _): &(usize, &Bytes)| {
                !options.reads.is_empty()
                    || rows.get(*at).is_some_and(|row| row.is_some() && !(options.only_rows && is_absent(row)))
            };
            let is_held = |key| match mode {
                LockMode::Unlocked | LockMode::Probe => true,
                LockMode::Guard => leader.locks.guards(txn, key),
                _ => leader.locks.holds(txn, key, mode),
            };
            if term != safe.term
                || tenure_before.is_some_and(|before| Some(before) != tenure)
                || !request.keys.iter().enumerate().filter(is_locked).all(|(_, key)| is_held(key))
            {
                return Err(Failure::NotLeader { hint: None });
            }
            tenure
        };
        let Safe { snapshot, index, .. } = safe;
        Ok(Reply::LockedKeys(Box::new(LockedKeys { snapshot, index, system_index, rows, moved, tenure })))
    }

    fn tenure(&self, txn: TxnId) -> Result<Option<Tenure>, Failure> {
        let mut leader = self.leading()?;
        let term = leader.term;
        Ok(leader.locks.tenure(txn, term))
    }

    /// Says of each key of a request whether the transaction holds it already, and finds those without a row if the
    /// request would otherwise wait or miss. Without contention no row is read here, so that none is read twice.
    fn survey(&self, txn: TxnId, request: &LockRequest) -> Result<(Vec<bool>, AbsentRows), Failure> {
        let (held, candidates): (Vec<bool>, Vec<&Bytes>) = {
            let state = self.leading_state()?;
            let leader = state.leader.as_ref().expect("checked by leading_state");
            let is_contended = |key: &Bytes| {
                leader.locks.in_the_way(txn, key, request.mode).is_some()
                    || state.staged.iter().any(|(by, staged)| *by != txn && staged.first <= *key && *key <= staged.last)
            };
            // While it waits for one key, a request must not hold another that has no row.
            let waits = !request.skip && request.keys.iter().any(is_contended);
            // A prepared insert may have been acknowledged. It leaves the intents only after its row is stored.
            let may_come = |key: &Bytes| {
                state.intents.writer_of(key, txn).or_else(|| leader.flight_claims.writer_of(key, txn)).is_some()
                    || state.prepared.values().any(|it| it.staged.as_ref().is_some_and(|span| span.contains(key)))
            };
            let candidates =
                request.keys.iter().filter(|key| (waits || (request.skip && is_contended(key))) && !may_come(key));
            (request.keys.iter().map(|key| leader.locks.holds(txn, key, request.mode)).collect(), candidates.collect())
        };
        let (stager, mut absent) = (self.state.lock().staged.contains_key(&txn).then_some(txn), AbsentRows::new());
        for key in candidates {
            let row = self.locked_row(stager, key)?;
            absent.extend(row.value.is_none().then(|| (key.clone(), row)));
        }
        Ok((held, absent))
    }

    /// Takes the locks of a request, and reads other keys. Only their writers are waited for.
    async fn lock_and_read_others(
        &self,
        txn: TxnId,
        request: &LockRequest,
        reads: &[Bytes],
    ) -> Result<(Safe, Vec<Option<LockedRow>>), Failure> {
        let (patience, since) = (&request.patience, self.now());
        self.wait_for_stagers(txn, &Vec::from_iter(reads.iter().cloned().map(Span::key)), patience).await?;
        let left = || Patience { limit_ms: self.left_of(patience, since), ..*patience };
        for key in &request.keys {
            let acquired = {
                let mut state = self.leading_state()?;
                check_may_lock(&mut state, txn, self.now())?;
                leader(&mut state).locks.lock_key(self.now(), txn, &left(), key, request.mode)
            };
            self.acquired(acquired, key, &left()).await?;
        }
        self.wait_for_lockless(txn, &Vec::from_iter(request.keys.iter().cloned().map(Span::key)), &left()).await?;
        let read = LockRequest {
            patience: left(),
            keys: reads.to_vec(),
            mode: LockMode::Unlocked,
            skip: false,
            at: request.at,
        };
        self.lock_and_read(&read, false, &AbsentRows::new()).await
    }

    /// See [`crate::protocol::Operation::ReleaseLocks`].
    pub(super) fn release_locks(&self, txn: TxnId, release: &LockRelease) -> Result<Reply, Failure> {
        let mut state = self.leading_state()?;
        let has_ended = state.is_late(txn).is_some() || leader(&mut state).seen.contains(txn);
        if !has_ended && !state.prepared.contains_key(&txn) && !leader(&mut state).flight_claims.claims(txn) {
            leader(&mut state).locks.release_once(self.now(), txn, release);
        }
        Ok(Reply::Done)
    }

    /// See [`crate::protocol::Operation::UnlockKeys`]. A late copy may release a lock that was taken again. The
    /// commit validates the row, and transactions with explicit locks send numbered releases instead.
    pub(super) fn unlock_keys(&self, txn: TxnId, keys: &[Bytes]) -> Result<Reply, Failure> {
        let mut state = self.leading_state()?;
        // From the commit on, locks go with the outcome.
        if !state.prepared.contains_key(&txn) && !leader(&mut state).flight_claims.claims(txn) {
            leader(&mut state).locks.release_keys(self.now(), txn, keys);
        }
        Ok(Reply::Done)
    }

    /// `gives_way`: with its first key the transaction becomes one that holds locks, and gives way to older ones. Such an asker needs an index that is settled.
    async fn lock_and_read(
        &self,
        request: &LockRequest,
        gives_way: bool,
        absent: &AbsentRows,
    ) -> Result<(Safe, Vec<Option<LockedRow>>), Failure> {
        let (patience, since) = (&request.patience, self.now());
        let txn = owner(patience)?;
        let mut locked = request.keys.clone();
        locked.sort_unstable();
        locked.dedup();
        locked.retain(|key| !absent.contains_key(key));
        if request.skip {
            locked = Box::pin(self.take_free(txn, request, locked)).await?;
        } else if request.mode != LockMode::Unlocked {
            self.take_in_turn(txn, request, &locked, gives_way).await?;
        }
        if !gives_way
            && !locked.is_empty()
            && let Some((safe, row)) = self.read_decided(txn, request, since)?
        {
            return Ok((safe, vec![Some(row)]));
        }
        let spans: Vec<Span> = locked.iter().cloned().map(Span::key).collect();
        let left = || Patience { limit_ms: self.left_of(patience, since), ..*patience };
        if !matches!(request.mode, LockMode::Unlocked | LockMode::Probe) {
            self.wait_for_lockless(txn, &spans, &left()).await?;
        }
        self.wait_for_writers(txn, &spans, &left()).await?;
        // From here on the locks keep everybody else's commits away from these keys.
        let mut safe = self.safe_snapshot(None).await?;
        if request.at.is_some_and(|at| at > safe.snapshot) {
            safe = self.safe_within(request.at, Some(&spans)).await?;
        }
        let staged = self.state.lock().staged.get(&txn).map(|staged| staged.first.clone()..=staged.last.clone());
        let (mut rows, one_by_one) =
            match absent.is_empty().then(|| self.read_locked_rows(request)).transpose()?.flatten() {
                Some(rows) => (rows, &[][..]),
                None => (Vec::with_capacity(request.keys.len()), &request.keys[..]),
            };
        let mut bytes = 0;
        for key in one_by_one {
            if bytes >= ANSWER_BYTES {
                break;
            }
            let is_locked = !request.skip || locked.binary_search(key).is_ok();
            let stager = staged.as_ref().filter(|staged| staged.contains(key)).map(|_| txn);
            let row = match absent.get(key) {
                Some(row) => Some(row.clone()),
                None => is_locked.then(|| self.locked_row(stager, key)).transpose()?,
            };
            bytes += row.as_ref().and_then(|row| row.value.as_ref()).map_or(0, Bytes::len);
            rows.push(row);
        }
        // A large transaction whose rows are being installed: its end is waited for, since a snapshot below it would find them changed.
        // Keys that are not locked may have changed since they were read: their asker sees that the snapshot is behind, and reads again.
        let newest = rows.iter().flatten().map(|row| row.changed).max().unwrap_or(Timestamp::ZERO);
        if newest > safe.snapshot && request.mode != LockMode::Unlocked {
            safe = self.safe_snapshot(Some(newest)).await?;
        }
        Ok((safe, rows))
    }

    async fn take_in_turn(
        &self,
        txn: TxnId,
        request: &LockRequest,
        keys: &[Bytes],
        gives_way: bool,
    ) -> Result<(), Failure> {
        let (patience, since) = (&request.patience, self.now());
        let is_bulk = keys.len() >= BULK_KEYS_MIN && request.mode.is_exclusive();
        let taken = if is_bulk { self.lock_leading_keys(txn, patience.age, keys, request.mode)? } else { 0 };
        let (keys, holds_locks) = (&keys[taken..], patience.holds_locks || (gives_way && taken > 0));
        // Whoever has locked a key as well as staged it is waited for in the key's queue.
        let (unlocked, staged): (Vec<Span>, _) = {
            let mut state = self.leading_state()?;
            let locks = &leader(&mut state).locks;
            (
                keys.iter().filter(|key| locks.forbids(key, txn).is_none()).cloned().map(Span::key).collect(),
                locks.staged,
            )
        };
        self.wait_for_stagers(txn, &unlocked, patience).await?;
        let mut waiting = Patience { holds_locks, ..*patience };
        for key in keys {
            let mut looked_at = staged;
            let acquired = loop {
                waiting.limit_ms = self.left_of(patience, since);
                {
                    let mut state = self.leading_state()?;
                    check_may_lock(&mut state, txn, self.now())?;
                    let locks = &mut leader(&mut state).locks;
                    // Else it may be free only because its holder has staged it meanwhile.
                    if std::mem::replace(&mut looked_at, locks.staged) == locks.staged || locks.holder(key).is_some() {
                        break locks.lock_key(self.now(), txn, &waiting, key, request.mode);
                    }
                }
                Box::pin(self.wait_for_stagers(txn, &[Span::key(key.clone())], &waiting)).await?;
            };
            self.acquired(acquired, key, &waiting).await?;
            waiting.holds_locks |= gives_way;
        }
        Ok(())
    }

    /// Locks those of the keys that nobody else holds, and gives them. A holder that is prepared may have been acknowledged, so it is waited for.
    async fn take_free(&self, txn: TxnId, request: &LockRequest, keys: Vec<Bytes>) -> Result<Vec<Bytes>, Failure> {
        let until = self.now() + OUTCOME_PATIENCE;
        let mut taken = Vec::with_capacity(keys.len());
        for key in keys {
            loop {
                let looked_at = self.leading()?.locks.staged;
                let stager = self.staged_by_others(txn, &[Span::key(key.clone())])?.map(|staged| staged.txn);
                let prepared = {
                    let mut state = self.leading_state()?;
                    check_may_lock(&mut state, txn, self.now())?;
                    // A prepared writer holds its row also without the lock: handed on, lost with a leader, or never taken.
                    let writer = state.intents.writer_of(&key, txn).map(|owned| owned.txn);
                    let writer = writer.or_else(|| state.lockless_holder(txn, &Span::key(key.clone())));
                    let locks = &mut leader(&mut state).locks;
                    let writer = writer.filter(|_| locks.holder(&key) != Some(txn) && !locks.shares(txn, &key));
                    let locker = locks.in_the_way(txn, &key, request.mode);
                    let Some(holder) = stager.or(locker).or(writer) else {
                        // Else it may be free only because its holder has staged it meanwhile.
                        if locks.staged != looked_at {
                            continue;
                        }
                        locks.lock_key(self.now(), txn, &request.patience, &key, request.mode);
                        taken.push(key);
                        break;
                    };
                    Some(holder).filter(|holder| state.prepared.contains_key(holder) && self.now() < until)
                };
                match prepared {
                    Some(holder) if self.wait(Wait::Ended(holder), until).await? == Woken::Ready => {}
                    _ if self.outwait_backfill(txn, request, &key, until).await? => {}
                    _ => break,
                }
            }
        }
        Ok(taken)
    }

    /// Queues for a key that only a backfill holds, since NOWAIT and SKIP LOCKED must notice only other clients.
    /// Returns whether its turn has come.
    async fn outwait_backfill(
        &self,
        txn: TxnId,
        request: &LockRequest,
        key: &Bytes,
        until: Duration,
    ) -> Result<bool, Failure> {
        let limit_ms = u32::try_from(until.saturating_sub(self.now()).as_millis()).unwrap_or(u32::MAX);
        let patience = Patience { limit_ms, holds_locks: false, ..request.patience };
        let acquired = {
            let mut state = self.leading_state()?;
            if limit_ms == 0 || !leader(&mut state).locks.is_only_backfilled(key) {
                return Ok(false);
            }
            check_may_lock(&mut state, txn, self.now())?;
            leader(&mut state).locks.lock_key(self.now(), txn, &patience, key, request.mode)
        };
        match Box::pin(self.acquired(acquired, key, &patience)).await {
            Err(Failure::Refused(Refusal::LockTimeout { .. })) => Ok(false),
            ended => ended.map(|()| true),
        }
    }

    /// The newest version of a key, or what `stager` has staged there.
    fn locked_row(&self, stager: Option<TxnId>, key: &Bytes) -> Result<LockedRow, Failure> {
        let row = self.store.newest(key).map_err(|error| self.fatal(error))?;
        if stager.is_some()
            && let Some((by, value)) = self.store.staged(key).map_err(|error| self.fatal(error))?
            && Some(by) == stager
        {
            return Ok(LockedRow { value, committed: Timestamp::ZERO, ..row });
        }
        Ok(row)
    }

    /// See [`crate::protocol::Operation::LockShared`].
    pub(super) async fn lock_spans(&self, patience: &Patience, spans: &[Span]) -> Result<Reply, Failure> {
        let (txn, since) = (owner(patience)?, self.now());
        let mut sorted: Vec<&Span> = spans.iter().collect();
        sorted.sort_unstable();
        sorted.dedup();
        self.wait_for_stagers(txn, spans, patience).await?;
        let mut waiting = *patience;
        for span in sorted {
            waiting.limit_ms = self.left_of(patience, since);
            let acquired = {
                let mut state = self.leading_state()?;
                check_may_lock(&mut state, txn, self.now())?;
                leader(&mut state).locks.lock_shared(self.now(), txn, &waiting, span)
            };
            self.acquired(acquired, &span.start, &waiting).await?;
            waiting.holds_locks = true;
        }
        let left = || Patience { limit_ms: self.left_of(patience, since), ..*patience };
        self.wait_for_lockless(txn, spans, &left()).await?;
        self.wait_for_writers(txn, spans, &left()).await?;
        Ok(Reply::Done)
    }

    /// What is left of a request's patience, in milliseconds: it is one for all that it waits for, since its gateway waits no longer.
    fn left_of(&self, patience: &Patience, since: Duration) -> u32 {
        let waited = u32::try_from(self.now().saturating_sub(since).as_millis()).unwrap_or(u32::MAX);
        patience.limit_ms.saturating_sub(waited)
    }

    async fn acquired(&self, acquired: Acquired, key: &Bytes, patience: &Patience) -> Result<(), Failure> {
        let Acquired::Later(mut receiver) = acquired else { return Ok(()) };
        let limit = Duration::from_millis(u64::from(patience.limit_ms));
        // The next tick would overshoot a short limit many times over.
        let received = match Box::pin(tokio::time::timeout(limit, &mut receiver)).await {
            Ok(received) => received,
            Err(_) => {
                self.expire_waits(&mut *self.leading_state()?, key..=key, self.now());
                receiver.await
            }
        };
        // Closed: the leader's memory is gone, or the transaction has ended meanwhile.
        let fate: Fate = received.map_err(|_| Failure::NotLeader { hint: None })?;
        // A late request can lock for a transaction that has ended. The next watermark of its gateway would release
        // that lock, but the waiter may be what holds the watermark back.
        if let Err(Some(holder)) = fate
            && let Some(Applied::Ended(_) | Applied::Forgotten) = self.recorded(holder)?
        {
            self.leading()?.locks.release(self.now(), holder);
        }
        fate.map_err(|holder| Failure::Refused(Refusal::LockTimeout { key: key.clone(), holder }))
    }
}

pub(super) fn owner(patience: &Patience) -> Result<TxnId, Failure> {
    patience.txn.ok_or_else(|| Failure::Refused(Refusal::Limit("a lock needs a transaction id".to_owned())))
}

/// A transaction that has ended here gets no more locks: the message that ended it may have overtaken this one.
pub(super) fn check_may_lock(state: &mut State, txn: TxnId, now: Duration) -> Result<(), Failure> {
    if let Some(refusal) = state.is_late(txn) {
        return Err(Failure::Refused(refusal));
    }
    let prepared = state.prepared.contains_key(&txn);
    if prepared || leader(state).seen.contains(txn) {
        return Err(Failure::Refused(Refusal::Aborted));
    }
    if leader(state).admission.admits(txn, now) { Ok(()) } else { Err(Failure::NotLeader { hint: None }) }
}
