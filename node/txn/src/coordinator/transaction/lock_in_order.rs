//! Locks keys in an order that the client has chosen, which is how applications avoid deadlocks.
//!
//! A leader takes the keys of a request in key order, and the keys may be in several sets. So all keys are first tried
//! without waiting, which is all that it takes if they are free. Otherwise the attempt is undone, the keys before the
//! first held one are locked in the same way, and that one is awaited alone. No new lock on a later key is held during
//! that wait.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{LockParams, LockResult, Transaction};
use crate::coordinator::error::TxnError;
use crate::protocol::SetId;

/// The savepoint of an attempt. It is later than any of the caller's.
const ATTEMPT: u64 = u64::MAX;

impl Transaction {
    /// Locks the keys in their order, and returns their newest values. Ignores `skip_locked`. Needs feature level 4 and
    /// [`Transaction::scope_reads_to_savepoints`].
    pub async fn lock_in_order(
        &mut self,
        keys: &[(SetId, Bytes)],
        params: LockParams<'_>,
    ) -> Result<Vec<Option<Bytes>>, TxnError> {
        self.check_writable()?;
        let (mut values, mut end) = (Vec::with_capacity(keys.len()), keys.len());
        while values.len() < keys.len() {
            let locked = match &keys[values.len()..end] {
                [(set, key)] => {
                    self.lock(*set, std::slice::from_ref(key), LockParams { skip_locked: false, ..params }).await?
                }
                several => {
                    self.savepoint(ATTEMPT);
                    let locked = Box::pin(self.lock_all_or_none(several, params)).await;
                    self.release(ATTEMPT);
                    locked?
                }
            };
            match locked.iter().position(|result| *result == LockResult::Skipped) {
                Some(held) => end = values.len() + held.max(1),
                None => {
                    let has_held_successor = end < keys.len() && locked.len() > 1;
                    values.extend(locked.into_iter().map(LockResult::into_value).collect::<Result<Vec<_>, _>>()?);
                    end = if has_held_successor { end + 1 } else { keys.len() };
                }
            }
        }
        Ok(values)
    }

    /// Tries all keys without waiting. If any is skipped, releases the locks that were taken since [`ATTEMPT`].
    async fn lock_all_or_none(
        &mut self,
        keys: &[(SetId, Bytes)],
        params: LockParams<'_>,
    ) -> Result<Vec<LockResult>, TxnError> {
        let shared_lock_count = self.shared_lock_count;
        let mut by_set: BTreeMap<SetId, Vec<usize>> = BTreeMap::new();
        keys.iter().enumerate().for_each(|(position, (set, _))| by_set.entry(*set).or_default().push(position));
        let keys_at = |positions: &[usize]| Vec::from_iter(positions.iter().map(|position| keys[*position].1.clone()));
        let batch = Vec::from_iter(by_set.iter().map(|(set, positions)| (*set, keys_at(positions))));
        let mut results = vec![LockResult::Skipped; keys.len()];
        for (positions, of_set) in by_set.into_values().zip(self.try_lock_sets(&batch, params).await?) {
            positions.into_iter().zip(of_set).for_each(|(position, result)| results[position] = result);
        }
        if results.contains(&LockResult::Skipped) {
            self.roll_back_to(ATTEMPT)?;
            self.unlock_since_savepoint().await?;
            self.shared_lock_count = shared_lock_count;
        }
        Ok(results)
    }

    /// [`Transaction::lock`] with `skip_locked` for each set, in parallel if possible.
    pub async fn try_lock_sets(
        &mut self,
        batch: &[(SetId, Vec<Bytes>)],
        params: LockParams<'_>,
    ) -> Result<Vec<Vec<LockResult>>, TxnError> {
        self.check_writable()?;
        let (params, mut results) = (LockParams { skip_locked: true, ..params }, vec![Vec::new(); batch.len()]);
        if batch.len() > 1 && params.mode.is_exclusive() && self.options.batches && self.may_try_locks() {
            let requests = Vec::from_iter(batch.iter().map(|(set, keys)| (self.part(*set), &keys[..])));
            let responses = self.try_locks(&requests, params).await?.into_iter().enumerate();
            let mut responses = Vec::from_iter(responses.filter_map(|(number, response)| Some((response?, number))));
            // Recording a response can advance the transaction's snapshot. Record the oldest first, so that the
            // snapshot never passes that of a response which is still to be recorded.
            responses.sort_unstable_by_key(|(response, number)| (response.snapshot, *number));
            for (response, number) in responses {
                let (part_id, keys) = requests[number];
                self.record_locked(part_id, keys, params, response, &mut results[number]).await?;
            }
        }
        for ((set, keys), results) in batch.iter().zip(&mut results) {
            let rest = self.lock(*set, &keys[results.len()..], params).await?;
            results.extend(rest);
        }
        Ok(results)
    }
}
