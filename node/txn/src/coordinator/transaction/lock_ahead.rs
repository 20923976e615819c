//! Locks the rows of several pipelined statements in one round trip, before these statements run.
//!
//! The requests lock only free keys, and never wait. If another transaction holds a key, the locks on all later keys
//! are released again. The transaction then has the same locks as if it had requested them one by one, so no new
//! deadlock can arise. Each statement then finds its row in the [cache of locked rows](super::lock_sets).

use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::lock::LockResponse;
use super::{HELD_ROWS_MAX, LockParams, Transaction};
use crate::coordinator::error::TxnError;
use crate::protocol::{LockMode, SetId, is_system_key};

/// The largest read set that is searched for each key. A longer search would cost more than the round trips it saves.
const SPANS_SEARCHED_MAX: usize = 4096;

struct SetKeys {
    part_id: usize,
    keys: Vec<Bytes>,
    /// The position of each key in the caller's order, ascending.
    positions: Vec<usize>,
}

impl SetKeys {
    /// The position of the first key that was not locked.
    fn first_miss(&self, response: Option<&LockResponse>) -> Option<usize> {
        let locked = response.map_or(0, |response| response.rows.iter().take_while(|row| row.is_some()).count());
        self.positions.get(locked).copied()
    }

    fn count_before(&self, end: usize) -> usize {
        self.positions.partition_point(|position| *position < end)
    }
}

impl Transaction {
    /// Locks the keys in an exclusive mode, up to the first that another transaction holds, and returns the number
    /// locked. The caller must then request these locks in the same order, and must wait for no other lock meanwhile.
    pub async fn lock_ahead(&mut self, keys: &[(SetId, Bytes)], mode: LockMode) -> Result<usize, TxnError> {
        self.check_writable()?;
        if self.is_lock_ahead_disabled || !(self.options.batches && self.may_try_locks()) {
            return Ok(0);
        }
        let (sets, end) = self.keys_to_try(&keys[..keys.len().min(HELD_ROWS_MAX)]);
        if sets.is_empty() {
            return Ok(end);
        }
        let requests: Vec<(usize, &[Bytes])> = sets.iter().map(|set| (set.part_id, &set.keys[..])).collect();
        let params = LockParams { mode, ..LockParams::default() };
        let responses = self.try_locks(&requests, params).await?;
        let misses = sets.iter().zip(&responses).filter_map(|(set, response)| set.first_miss(response.as_ref()));
        let miss = misses.min();
        self.is_lock_ahead_disabled = miss.is_some();
        let end = miss.unwrap_or(end);
        self.release_from(end, &sets, &responses).await?;

        let mut kept: Vec<(&SetKeys, LockResponse)> = sets
            .iter()
            .zip(responses)
            .filter_map(|(set, response)| Some((set, response.filter(|_| set.count_before(end) > 0)?)))
            .collect();
        // Sort by snapshot, so that recording one response never advances the transaction's snapshot past that of the
        // next response.
        kept.sort_unstable_by_key(|(set, response)| (response.snapshot, set.part_id));
        let rows_read = self.rows_read;
        for (set, mut response) in kept {
            let count = set.count_before(end);
            response.rows.truncate(count);
            self.parts[set.part_id].reserve_held_rows(count);
            self.record_locked(set.part_id, &set.keys[..count], params, response, &mut Vec::new()).await?;
        }
        // The statements count their own rows.
        self.rows_read = rows_read;
        Ok(end)
    }

    /// Groups the keys that are not locked yet by set. Also returns the position at which the grouping stopped. It
    /// stops before a key that this transaction may have locked already, since that lock must not be released if
    /// another transaction holds an earlier key. It also stops before a key in a set that is down, so that the
    /// statement which needs that key reports the error.
    fn keys_to_try(&mut self, keys: &[(SetId, Bytes)]) -> (Vec<SetKeys>, usize) {
        let mut sets: Vec<SetKeys> = Vec::new();
        for (position, (set, key)) in keys.iter().enumerate() {
            let part_id = self.part(*set);
            let part = &self.parts[part_id];
            if part.held_value(key).is_some() {
                continue;
            }
            let may_be_locked = part.lock_registration.is_some() && part.read_set.may_contain(key, SPANS_SEARCHED_MAX);
            if may_be_locked || is_system_key(key) || part.link.down.load(Ordering::Relaxed) {
                return (sets, position);
            }
            match sets.iter_mut().find(|set| set.part_id == part_id) {
                Some(set) if set.keys.contains(key) => {}
                Some(set) => {
                    set.keys.push(key.clone());
                    set.positions.push(position);
                }
                None => sets.push(SetKeys { part_id, keys: vec![key.clone()], positions: vec![position] }),
            }
        }
        (sets, keys.len())
    }

    /// Releases the keys from position `end` on, except those that the leader has reported as skipped.
    async fn release_from(
        &mut self,
        end: usize,
        sets: &[SetKeys],
        responses: &[Option<LockResponse>],
    ) -> Result<(), TxnError> {
        let mut releases = Vec::new();
        for (set, response) in sets.iter().zip(responses) {
            let was_skipped = |number: &usize| response.as_ref().is_some_and(|it| it.rows.get(*number) == Some(&None));
            let surplus = (set.count_before(end)..set.keys.len()).filter(|number| !was_skipped(number));
            let keys: Vec<Bytes> = surplus.map(|number| set.keys[number].clone()).collect();
            if !keys.is_empty() {
                releases.push((set.part_id, keys));
            }
        }
        self.unlock_surplus(releases).await
    }
}
