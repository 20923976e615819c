//! Locks keys of several replica sets in one round trip, and remembers locked rows so that locking them again needs no
//! round trip.
//!
//! To avoid deadlocks, a call waits for locks only in the order in which the caller lists the keys. While it waits for
//! a key, it holds no new lock on a later key. The first round, which goes to all sets in parallel, therefore takes
//! only free keys. If a key is not free, the new locks in its set and in all later sets are released again, and then
//! awaited in order.
//!
//! A remembered row is in the read set, so it is validated whenever the snapshot moves, and at the commit.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::try_join_all;

use super::lock::LockResponse;
use super::{LockParams, LockResult, LockWaitLimit, Transaction, TxnPart};
use crate::coordinator::Options;
use crate::coordinator::error::{RetryCause, TxnError};
use crate::protocol::{LockMode, LockRelease, LockSessionId, Operation, SetId, Term, WaitPolicy, is_system_key};

/// The number of locked rows that a transaction remembers in each set.
pub const HELD_ROWS_MAX: usize = 64;
const HELD_VALUE_BYTES_MAX: usize = 4096;

/// The values of the keys of one set; `None` for a key without a row.
type Values = Vec<Option<Bytes>>;

/// The action when another transaction holds one of the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfHeld {
    /// Wait for it.
    Wait,
    /// End this transaction with [`RetryCause::Lock`]. Such a call cannot cause a deadlock, in any order of locks.
    Abort,
}

/// The result of [`Transaction::lock_sets`].
#[derive(Debug)]
pub struct LockedSets {
    /// The newest values for each set of the batch, own writes included.
    pub values: Vec<Values>,
    /// The last set that needed a request. `None` if all keys were locked already.
    pub last_requested: Option<SetId>,
}

/// The stored values of the keys that a transaction has most recently locked exclusively in one set.
#[derive(Default)]
pub(super) struct HeldRows {
    /// The term in which the rows were locked. The locks count as lost in any later term.
    term: Option<Term>,
    rows: Vec<HeldRow>,
}

struct HeldRow {
    key: Bytes,
    value: Option<Bytes>,
    mode: LockMode,
    lock_session: Option<LockSessionId>,
}

impl TxnPart {
    /// Remembers a locked row. System keys are left out, because callers lock them again to check that they still hold
    /// them.
    pub(super) fn remember_locked(
        &mut self,
        key: &Bytes,
        value: Option<&Bytes>,
        mode: LockMode,
        lock_session: Option<LockSessionId>,
    ) {
        if is_system_key(key) || value.is_some_and(|value| value.len() > HELD_VALUE_BYTES_MAX) {
            return;
        }
        if self.held_rows.term != self.link.term() || self.held_rows.rows.len() == HELD_ROWS_MAX {
            self.held_rows.term = self.link.term();
            self.held_rows.rows.clear();
        }
        self.held_rows.rows.push(HeldRow { key: key.clone(), value: value.cloned(), mode, lock_session });
    }

    /// Makes space to remember `rows` more rows, by forgetting all rows now if necessary. Otherwise the list could be
    /// cleared when only some of the new rows have been added.
    pub(super) fn reserve_held_rows(&mut self, rows: usize) {
        if self.held_rows.rows.len() + rows > HELD_ROWS_MAX {
            self.held_rows.rows.clear();
        }
    }

    /// The stored value of a key that is known to be locked exclusively.
    pub(super) fn held_value(&self, key: &Bytes) -> Option<&Option<Bytes>> {
        self.value_held_in(key, LockParams::default())
    }

    /// The stored value of a key whose known lock is at least as strong as `wanted`. `None` once writes are staged,
    /// since staging hides the value and releases the lock.
    fn value_held_in(&self, key: &Bytes, wanted: LockParams<'_>) -> Option<&Option<Bytes>> {
        let is_current = self.staged == 0 && self.held_rows.term == self.link.term();
        let suffices = |mode: LockMode| match wanted.mode {
            LockMode::Move => mode == LockMode::Move,
            LockMode::Removal => mode.excludes_key_shares(),
            _ => true,
        };
        let is_relied_on =
            |row: &&HeldRow| row.lock_session.is_some() && row.lock_session == self.read_set.explicit_lock_session();
        let row = self.held_rows.rows.iter().rfind(|row| row.key == key && suffices(row.mode));
        row.filter(|row| is_current && (!wanted.is_explicit || is_relied_on(row))).map(|row| &row.value)
    }

    /// Whether it is known for each key if this transaction has locked it. A remembered key is locked. A key outside
    /// the read set is not, because every locked key is in the read set.
    fn is_lock_state_known(&self, keys: &[Bytes]) -> bool {
        self.lock_registration.is_none()
            || !self.read_set.may_contain_any(keys.iter().filter(|key| self.held_value(key).is_none()))
    }
}

impl Transaction {
    /// Locks keys and reads their newest values, like [`Transaction::lock`] for each entry of the batch. Waits
    /// happen in the order of the entries, so all callers must use the same order. No key may be in two entries.
    pub async fn lock_sets(
        &mut self,
        batch: &[(SetId, Vec<Bytes>)],
        mode: LockMode,
        if_held: IfHeld,
    ) -> Result<LockedSets, TxnError> {
        self.lock_sets_with(batch, LockParams { mode, ..LockParams::default() }, if_held).await
    }

    /// [`Transaction::lock_sets`] with options. Ignores `skip_locked` and `read_view`.
    pub async fn lock_sets_with(
        &mut self,
        batch: &[(SetId, Vec<Bytes>)],
        LockParams { mode, existing_only, is_explicit, found_at, .. }: LockParams<'_>,
        if_held: IfHeld,
    ) -> Result<LockedSets, TxnError> {
        self.check_writable()?;
        let params = LockParams { mode, existing_only, is_explicit, found_at, ..LockParams::default() };
        let mut values: Vec<Values> = batch.iter().map(|(set, keys)| self.read_held(*set, keys, params)).collect();
        let pending: Vec<usize> =
            (0..batch.len()).filter(|position| values[*position].len() < batch[*position].1.len()).collect();
        let is_parallel = match if_held {
            IfHeld::Abort => !pending.is_empty(),
            IfHeld::Wait => pending.len() > 1 && self.may_lock_in_parallel(batch, mode),
        };
        if is_parallel {
            Box::pin(self.lock_free_keys(batch, &pending, params, if_held, &mut values)).await?;
        }
        for ((set, keys), values) in batch.iter().zip(&mut values) {
            if values.len() < keys.len() {
                let locked = self.lock(*set, &keys[values.len()..], params).await?;
                values.extend(locked.into_iter().map(LockResult::into_value).collect::<Result<Values, _>>()?);
            }
        }
        Ok(LockedSets { values, last_requested: pending.last().map(|position| batch[*position].0) })
    }

    /// Locks the same keys exclusively in each of the sets, and reads their newest values. Without contention, that
    /// takes two round trips. All callers must list the same set first. Competing callers then wait in that set, so the
    /// other sets can be locked in any order.
    pub async fn lock_in_all_sets(&mut self, sets: &[SetId], keys: &[Bytes]) -> Result<Vec<Values>, TxnError> {
        let mut values = vec![Values::new(); sets.len()];
        let Some((first, others)) = sets.split_first().filter(|_| !keys.is_empty()) else { return Ok(values) };
        values[0] = self.lock_get(*first, keys).await?;
        let Options { detects_deadlocks, batches, .. } = self.options;
        if detects_deadlocks && batches && others.len() > 1 && self.parts.iter().all(|part| part.staged == 0) {
            let requests = Vec::from_iter(others.iter().map(|set| (self.part(*set), keys)));
            let responses = self.try_locks(&requests, LockParams::default()).await?;
            let responses = responses.into_iter().zip(1..).filter_map(|(response, position)| {
                response.filter(|it| it.rows.iter().flatten().count() == keys.len()).map(|it| (it, position))
            });
            let mut responses: Vec<(LockResponse, usize)> = responses.collect();
            // Recording a response can advance the transaction's snapshot. Record the oldest first, so that the
            // snapshot never passes that of a response which is still to be recorded.
            responses.sort_unstable_by_key(|(response, position)| (response.snapshot, *position));
            for (response, position) in responses {
                let (part_id, mut locked) = (self.part(sets[position]), Vec::new());
                self.record_locked(part_id, keys, LockParams::default(), response, &mut locked).await?;
                values[position] = locked.into_iter().map(LockResult::into_value).collect::<Result<_, _>>()?;
            }
        }
        for (set, values) in sets.iter().zip(&mut values).filter(|(_, values)| values.is_empty()) {
            *values = self.lock_get(*set, keys).await?;
        }
        Ok(values)
    }

    /// Whether the key is known to be locked as `params` asks, so that [`Transaction::lock_sets`] would send nothing.
    pub fn holds_lock(&self, set: SetId, key: &Bytes, params: LockParams<'_>) -> bool {
        self.parts.iter().any(|part| part.link.set == set && part.value_held_in(key, params).is_some())
    }

    /// The values of the keys if all of them are known to be locked. Otherwise an empty list.
    fn read_held(&mut self, set: SetId, keys: &[Bytes], params: LockParams<'_>) -> Values {
        let part_id = self.part(set);
        let part = &mut self.parts[part_id];
        let value = |key| part.value_held_in(key, params).map(|stored| part.writes.get(key).unwrap_or(stored).clone());
        let Some(values) = keys.iter().map(value).collect::<Option<Values>>() else { return Vec::new() };
        if !values.is_empty() {
            part.was_read = true;
            self.validated = false;
            self.rows_read += values.iter().flatten().count() as u64;
        }
        values
    }

    fn may_lock_in_parallel(&self, batch: &[(SetId, Vec<Bytes>)], mode: LockMode) -> bool {
        let can_release = |(set, keys): &(SetId, Vec<Bytes>)| {
            !keys.iter().any(|key| is_system_key(key))
                && self
                    .parts
                    .iter()
                    .find(|part| part.link.set == *set)
                    .is_none_or(|part| part.is_lock_state_known(keys))
        };
        let is_possible = mode == LockMode::Unlocked
            || (mode.is_exclusive() && self.options.batches && batch.iter().all(can_release));
        is_possible && self.may_try_locks()
    }

    /// Whether [`Self::try_locks`] may run before the lock requests that wait. False if the transaction has a fixed
    /// wait limit, which `try_locks` would ignore.
    pub(super) fn may_try_locks(&self) -> bool {
        self.options.detects_deadlocks
            && !matches!(self.lock_wait_limit, LockWaitLimit::Fixed(_))
            && self.parts.iter().all(|part| part.staged == 0)
    }

    /// Requests the free keys from the leaders of these parts in parallel. A set's response is `None` if the wait for a
    /// write intent timed out. Any of its keys may then be locked.
    pub(super) async fn try_locks(
        &mut self,
        requests: &[(usize, &[Bytes])],
        params: LockParams<'_>,
    ) -> Result<Vec<Option<LockResponse>>, TxnError> {
        self.await_staging().await?;
        let (txn, params) = (self.id(), LockParams { skip_locked: params.mode != LockMode::Unlocked, ..params });
        // With `holds_locks`, a request waits only briefly for write intents, so this round needs no deadlock
        // detection.
        let wait_policy = WaitPolicy { holds_locks: true, ..self.wait_policy(self.shared.config.lock_timeout) };
        for (part_id, keys) in requests {
            self.register_locks(*part_id);
            self.parts[*part_id].read_set.record_request(keys, params.mode);
        }
        self.round_trips += 1;
        let (this, mut responses) = (&*self, Vec::with_capacity(requests.len()));
        for &(part_id, keys) in requests {
            let request = params.request(wait_policy, keys, this.snapshot);
            responses.push(async move {
                match this.shared.request_with_retry(&this.parts[part_id].link, Some(txn), request).await {
                    Err(TxnError::Retry { cause: RetryCause::Lock, .. }) => Ok(None),
                    reply => LockResponse::from_reply(reply?, keys.len()).map(Some),
                }
            });
        }
        try_join_all(responses).await
    }

    /// Releases keys of these parts that [`Self::try_locks`] has locked out of order.
    pub(super) async fn unlock_surplus(&mut self, surplus: Vec<(usize, Vec<Bytes>)>) -> Result<(), TxnError> {
        self.last_release += 1;
        self.round_trips += u64::from(!surplus.is_empty());
        let (txn, number) = (self.id(), self.last_release);
        // Give the release a sequence number if the leaders support that. Without one, a late duplicate of the request
        // could release a lock that was taken again, and the unchanged lock session id would hide the loss.
        let release = |keys| match self.options.lock_sessions {
            true => Operation::ReleaseLocks(txn, Box::new(LockRelease { number, keys, ..LockRelease::default() })),
            false => Operation::UnlockKeys { txn, keys },
        };
        // Merge the entries of each part into one request, because its leader ignores a second release with the same
        // number.
        let mut by_part: BTreeMap<usize, Vec<Bytes>> = BTreeMap::new();
        surplus.into_iter().for_each(|(part_id, keys)| by_part.entry(part_id).or_default().extend(keys));
        let calls =
            Vec::from_iter(by_part.into_iter().map(|(part_id, keys)| (&*self.parts[part_id].link, release(keys))));
        self.shared.request_all(Some(txn), &calls, false).await.map(drop)
    }

    /// Tries to lock the `pending` entries of `batch` in parallel. Keeps the locks and fills in the values up to the
    /// first entry that is not fully locked.
    async fn lock_free_keys(
        &mut self,
        batch: &[(SetId, Vec<Bytes>)],
        pending: &[usize],
        params: LockParams<'_>,
        if_held: IfHeld,
        values: &mut [Values],
    ) -> Result<(), TxnError> {
        let takes_locks = params.mode != LockMode::Unlocked;
        let (mut parts, mut new_keys) = (Vec::with_capacity(pending.len()), Vec::with_capacity(pending.len()));
        for (set, keys) in pending.iter().map(|position| &batch[*position]) {
            let part_id = self.part(*set);
            parts.push(part_id);
            new_keys
                .push(Vec::from_iter(keys.iter().filter(|key| self.parts[part_id].held_value(key).is_none()).cloned()));
        }
        let requests: Vec<_> =
            parts.iter().zip(pending).map(|(part_id, position)| (*part_id, &batch[*position].1[..])).collect();
        let responses = self.try_locks(&requests, params).await?;

        let is_complete = |(response, position): &(&Option<LockResponse>, &usize)| {
            response
                .as_ref()
                .is_some_and(|response| response.rows.iter().flatten().count() == batch[**position].1.len())
        };
        let kept = responses.iter().zip(pending).take_while(is_complete).count();
        if kept < pending.len() && if_held == IfHeld::Abort {
            self.must_roll_back = true;
            return Err(TxnError::retry(RetryCause::Lock));
        }
        if takes_locks && !self.shared.config.faults.ignore_lock_order {
            let took_nothing = |response: &LockResponse, requested: usize| {
                response.rows.iter().filter(|row| row.is_none()).count() == requested
            };
            let mut releases = Vec::new();
            for (number, keys) in new_keys.into_iter().enumerate().skip(kept) {
                if !responses[number].as_ref().is_some_and(|it| took_nothing(it, batch[pending[number]].1.len())) {
                    releases.push((parts[number], keys));
                }
            }
            self.unlock_surplus(releases).await?;
        }

        // Recording a response can advance the transaction's snapshot. Record the oldest first, so that the snapshot
        // never passes that of a response which is still to be recorded.
        let mut responses: Vec<(LockResponse, usize)> = responses.into_iter().take(kept).flatten().zip(0..).collect();
        responses.sort_unstable_by_key(|(response, number)| (response.snapshot, *number));
        for (response, number) in responses {
            let (position, mut locked) = (pending[number], Vec::new());
            self.record_locked(parts[number], &batch[position].1, params, response, &mut locked).await?;
            values[position] = locked.into_iter().map(LockResult::into_value).collect::<Result<_, _>>()?;
        }
        Ok(())
    }
}
