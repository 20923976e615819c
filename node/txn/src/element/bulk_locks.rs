//! Fast paths for lock requests with many keys. Each has the same result as the key-by-key path in `locking`, and falls
//! back to that path if another transaction is involved.

use bytes::Bytes;

use super::ReplicaSet;
use super::locking::check_may_lock;
use super::read::leader;
use super::read_index::QuorumCheck;
use super::state::State;
use crate::clock::Timestamp;
use crate::protocol::{
    Failure, LockMode, LockRequest, LockScanned, LockedRow, RESPONSE_BYTES_MAX, Refusal, Span, TxnId, WaitPolicy,
    next_key,
};
use crate::store::kv::Family;
use crate::store::record::VersionHead;

/// The fewest keys that are read with an iterator. For fewer, point lookups are cheaper.
pub(super) const BULK_KEYS_MIN: usize = 32;
/// The most keys in one `get_many` call. The call cannot stop when the response is full, and rows may be wide.
const KEYS_PER_PASS: usize = 64;

impl ReplicaSet {
    /// See [`crate::protocol::Operation::LockScanned`] and rule 30 (locks on scanned rows). Returns whether all keys
    /// are now locked and unchanged. The check covers the range from the first key to the last, so a change to any
    /// other key in that range also gives `false`.
    pub(super) async fn lock_scanned(&self, request: &LockScanned, mode: LockMode) -> Result<bool, Failure> {
        let LockScanned { txn, age, ref keys, since, snapshot } = *request;
        let Some(range) = Span::covering(keys).filter(|_| keys.is_sorted_by(|a, b| a < b)) else { return Ok(false) };
        // Lock first, then check for pending writers, then validate. The locks keep new writers out, and an earlier
        // writer is either still pending or found by validation.
        if self.lock_leading_keys(txn, age, keys, mode)? < keys.len()
            || has_writers(&mut *self.lock_leader_state()?, txn, &range)
        {
            return Ok(false);
        }
        match self.validate(Some(txn), since, &[range], Some(snapshot), QuorumCheck::Skip).await {
            Ok(_) => Ok(true),
            Err(Failure::Refused(Refusal::Conflict { .. } | Refusal::SnapshotTooOld)) => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    /// Locks ascending keys up to the first one that is not free, under one acquisition of the mutex. Returns how many
    /// keys it has locked.
    pub(super) fn lock_leading_keys(
        &self,
        txn: TxnId,
        age: u64,
        keys: &[Bytes],
        mode: LockMode,
    ) -> Result<usize, Failure> {
        let (now, mut state) = (self.now(), self.lock_leader_state()?);
        check_may_lock(&mut state, txn, now)?;
        // A key without a lock may still be held by a staged write.
        if Span::covering(keys).is_none_or(|range| has_staged_writers(&state, txn, &range)) {
            return Ok(0);
        }
        let locks = &mut leader(&mut state).locks;
        if locks.lock_in_bulk(txn, age, keys, mode) {
            return Ok(keys.len());
        }
        let wait_policy = WaitPolicy { txn: Some(txn), age, holds_locks: false, limit_ms: 0 };
        for (taken, key) in keys.iter().enumerate() {
            if locks.first_blocker(txn, key, mode).is_some() {
                return Ok(taken);
            }
            locks.lock_key(now, txn, &wait_policy, key, mode);
        }
        Ok(keys.len())
    }

    /// Reads the rows of a request with iterators, as many as fit. `None` if they must be read one by one.
    pub(super) fn read_locked_rows(&self, request: &LockRequest) -> Result<Option<Vec<Option<LockedRow>>>, Failure> {
        if request.keys.len() < BULK_KEYS_MIN || request.skip_locked || !request.keys.is_sorted_by(|a, b| a < b) {
            return Ok(None);
        }
        let keys: Vec<&[u8]> = request.keys.iter().map(|key| &key[..]).collect();
        if self.may_be_staged(request.wait_policy.txn, &keys)? {
            return Ok(None);
        }
        let absent =
            LockedRow { value: None, changed_at: Timestamp::ZERO, committed_at: Timestamp::ZERO, writer: None };
        let (kv, mut rows, mut bytes, mut is_malformed) = (self.store.kv(), vec![Some(absent); keys.len()], 0, false);
        for (first, keys) in (0usize..).step_by(KEYS_PER_PASS).zip(keys.chunks(KEYS_PER_PASS)) {
            let mut visit = |index: usize, version: &[u8]| match VersionHead::split(version) {
                None => is_malformed = true,
                Some(_) if bytes >= RESPONSE_BYTES_MAX => {}
                Some((head, value)) => {
                    let value = (!head.deleted).then(|| Bytes::copy_from_slice(value));
                    bytes += value.as_ref().map_or(0, Bytes::len);
                    rows[first + index] = Some(LockedRow {
                        value,
                        changed_at: head.changed_at(),
                        committed_at: head.commit,
                        writer: Some(head.txn),
                    });
                    if bytes >= RESPONSE_BYTES_MAX {
                        rows.truncate(first + index + 1);
                    }
                }
            };
            kv.get_many(Family::Rows, keys, &mut visit).map_err(|error| self.fatal(error))?;
            if bytes >= RESPONSE_BYTES_MAX {
                break;
            }
        }
        if is_malformed { Err(self.fatal(self.store.malformed(Family::Rows))) } else { Ok(Some(rows)) }
    }

    /// Whether the `staged` column family may hold a write to one of the ascending keys, either by `txn` or by a
    /// committed transaction. Must be called before the `rows` column family is read (rule 24, staged write
    /// visibility).
    fn may_be_staged(&self, txn: Option<TxnId>, keys: &[&[u8]]) -> Result<bool, Failure> {
        let (first, end) = (keys[0], next_key(keys[keys.len() - 1]));
        if self.store.backlog().is_some_and(|backlog| backlog.values().any(|entry| entry.overlaps(first, &end))) {
            return Ok(true);
        }
        let Some(own) = txn.and_then(|txn| self.state.lock().staged.get(&txn).cloned()) else { return Ok(false) };
        // Use point lookups. An iterator would scan all tombstones of an earlier rollback, however far beyond the keys
        // they lie.
        for key in keys.iter().filter(|key| own.first[..] <= ***key && ***key <= own.last[..]) {
            if self.store.staged(key).map_err(|error| self.fatal(error))?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Whether another transaction may have staged a write in the range.
fn has_staged_writers(state: &State, txn: TxnId, range: &Span) -> bool {
    state.staged.iter().any(|(writer, staged)| {
        *writer != txn && range.overlaps(&Span::range(staged.first.clone(), next_key(&staged.last)))
    })
}

/// Whether another transaction may be about to write in the range (staged, prepared, or in flight), or is prepared and
/// may have lost a lock there.
fn has_writers(state: &mut State, txn: TxnId, range: &Span) -> bool {
    if has_staged_writers(state, txn, range)
        || state.intents.writer_in(range, Some(txn)).is_some()
        || state.lost_lock_holder(txn, range).is_some()
    {
        return true;
    }
    let leader = leader(state);
    let mut batches = leader.in_flight_batches.iter().filter(|(writer, _)| **writer != txn);
    leader.in_flight_intents.writer_in(range, Some(txn)).is_some()
        || batches.any(|(_, batch)| batch.iter().any(|write| range.contains(&write.key)))
}
