//! Shortcuts for lock requests with many keys. Each gives the same result as the key-by-key path in `locking`, and
//! leaves to that path whatever involves another transaction.

use bytes::Bytes;

use super::ReplicaSet;
use super::locking::check_may_lock;
use super::read::leader;
use crate::clock::Timestamp;
use crate::protocol::{ANSWER_BYTES, Failure, LockMode, LockRequest, LockedRow, TxnId};
use crate::store::kv::Family;
use crate::store::record::VersionHead;

/// Fewer keys are not worth an iterator.
const KEYS_MIN: usize = 32;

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

    /// Reads the rows of a request in one pass, as many as a response holds. `None` if they must be read one by one.
    pub(super) fn read_locked_rows(&self, request: &LockRequest) -> Result<Option<Vec<Option<LockedRow>>>, Failure> {
        if request.keys.len() < KEYS_MIN || request.skip || !request.keys.is_sorted_by(|a, b| a < b) {
            return Ok(None);
        }
        let keys: Vec<&[u8]> = request.keys.iter().map(|key| &key[..]).collect();
        // `staged` comes first, since versions move from there to `rows` (rule 24, staged write visibility).
        let (kv, mut has_staged) = (self.store.kv(), false);
        kv.get_many(Family::Staged, &keys, &mut |_, _| has_staged = true).map_err(|error| self.fatal(error))?;
        if has_staged {
            return Ok(None);
        }
        let absent = LockedRow { value: None, changed: Timestamp::ZERO, committed: Timestamp::ZERO, by: None };
        let (mut rows, mut bytes, mut is_malformed) = (vec![Some(absent); keys.len()], 0, false);
        let mut found = |at: usize, version: &[u8]| match VersionHead::split(version) {
            None => is_malformed = true,
            Some(_) if bytes >= ANSWER_BYTES => {}
            Some((head, value)) => {
                let value = (!head.deleted).then(|| Bytes::copy_from_slice(value));
                bytes += value.as_ref().map_or(0, Bytes::len);
                rows[at] =
                    Some(LockedRow { value, changed: head.changed(), committed: head.commit, by: Some(head.txn) });
                if bytes >= ANSWER_BYTES {
                    rows.truncate(at + 1);
                }
            }
        };
        kv.get_many(Family::Rows, &keys, &mut found).map_err(|error| self.fatal(error))?;
        if is_malformed { Err(self.fatal(self.store.malformed(Family::Rows))) } else { Ok(Some(rows)) }
    }
}
