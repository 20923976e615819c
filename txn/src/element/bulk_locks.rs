//! Shortcuts for lock requests with many keys. Each gives the same result as the key-by-key path in `locking`, and
//! leaves to that path whatever involves another transaction.

use bytes::Bytes;

use super::ReplicaSet;
use super::locking::check_may_lock;
use super::read::leader;
use crate::apply::next_key;
use crate::clock::Timestamp;
use crate::protocol::{ANSWER_BYTES, Failure, LockMode, LockRequest, LockedRow, TxnId};
use crate::store::kv::Family;
use crate::store::record::VersionHead;

/// Fewer keys are not worth an iterator.
const KEYS_MIN: usize = 32;
/// A pass cannot stop when the response is full, so it covers only so many rows, which may be wide.
const KEYS_PER_PASS: usize = 64;

impl ReplicaSet {
    /// Locks the leading free keys with one acquisition of the mutex. Returns their number.
    pub(super) fn lock_leading_keys(
        &self,
        txn: TxnId,
        request: &LockRequest,
        keys: &[Bytes],
    ) -> Result<usize, Failure> {
        if keys.len() < KEYS_MIN || request.mode != LockMode::Exclusive {
            return Ok(0);
        }
        let (now, mut state) = (self.now(), self.leading_state()?);
        check_may_lock(&mut state, txn, now)?;
        // A key without a lock may still be held by a staged write.
        let (first, last) = (&keys[0], &keys[keys.len() - 1]);
        if state.staged.iter().any(|(by, staged)| *by != txn && staged.first <= *last && *first <= staged.last) {
            return Ok(0);
        }
        let locks = &mut leader(&mut state).locks;
        for (taken, key) in keys.iter().enumerate() {
            if locks.in_the_way(txn, key, false).is_some() {
                return Ok(taken);
            }
            locks.lock(now, txn, &request.patience, key);
        }
        Ok(keys.len())
    }

    /// Reads the rows of a request with iterators, as many as fit. `None` if they must be read one by one.
    pub(super) fn read_locked_rows(&self, request: &LockRequest) -> Result<Option<Vec<Option<LockedRow>>>, Failure> {
        if request.keys.len() < KEYS_MIN || request.skip || !request.keys.is_sorted_by(|a, b| a < b) {
            return Ok(None);
        }
        let keys: Vec<&[u8]> = request.keys.iter().map(|key| &key[..]).collect();
        if self.may_be_staged(request.patience.txn, &keys)? {
            return Ok(None);
        }
        let absent = LockedRow { value: None, changed: Timestamp::ZERO, committed: Timestamp::ZERO, by: None };
        let (kv, mut rows, mut bytes, mut is_malformed) = (self.store.kv(), vec![Some(absent); keys.len()], 0, false);
        for (first, keys) in (0usize..).step_by(KEYS_PER_PASS).zip(keys.chunks(KEYS_PER_PASS)) {
            let mut found = |at: usize, version: &[u8]| match VersionHead::split(version) {
                None => is_malformed = true,
                Some(_) if bytes >= ANSWER_BYTES => {}
                Some((head, value)) => {
                    let value = (!head.deleted).then(|| Bytes::copy_from_slice(value));
                    bytes += value.as_ref().map_or(0, Bytes::len);
                    rows[first + at] =
                        Some(LockedRow { value, changed: head.changed(), committed: head.commit, by: Some(head.txn) });
                    if bytes >= ANSWER_BYTES {
                        rows.truncate(first + at + 1);
                    }
                }
            };
            kv.get_many(Family::Rows, keys, &mut found).map_err(|error| self.fatal(error))?;
            if bytes >= ANSWER_BYTES {
                break;
            }
        }
        if is_malformed { Err(self.fatal(self.store.malformed(Family::Rows))) } else { Ok(Some(rows)) }
    }

    /// Whether one of the ascending keys may have a write of `txn`, or a committed one, in `staged`. To be called
    /// before `rows` is read (rule 24, staged write visibility).
    fn may_be_staged(&self, txn: Option<TxnId>, keys: &[&[u8]]) -> Result<bool, Failure> {
        let (first, end) = (keys[0], next_key(keys[keys.len() - 1]));
        if self.store.backlog().is_some_and(|backlog| backlog.values().any(|left| left.overlaps(first, &end))) {
            return Ok(true);
        }
        let Some(own) = txn.and_then(|txn| self.state.lock().staged.get(&txn).cloned()) else { return Ok(false) };
        // No iterator: it would pass all staged writes of an earlier rollback, however far behind the keys they lie.
        for key in keys.iter().filter(|key| own.first[..] <= ***key && ***key <= own.last[..]) {
            if self.store.staged(key).map_err(|error| self.fatal(error))?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
