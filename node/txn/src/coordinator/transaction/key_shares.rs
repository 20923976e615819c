//! The locks of foreign keys (rule 31, guards): key shares, taken when a referencing row is written; guards, taken when
//! a referenced row is removed; and probes, which wait but lock nothing. All need feature level 4 and
//! `Options::detects_deadlocks`.
//!
//! None of these keys joins the read set. Instead, a commit *claims* its key shares by listing them. For guards, and
//! for key shares that do not fit into the list, the commit names its *lock session*: the unbroken period in which the
//! leader has kept the transaction's locks. The commit fails if that session has ended. Each method sends its requests
//! to all sets in parallel, so it waits for locks in no fixed order.

use bytes::Bytes;
use futures::future::try_join_all;

use super::lock::LockResponse;
use super::{LockParams, LockResult, Transaction};
use crate::coordinator::error::{RetryCause, TxnError};
use crate::protocol::{LockMode, LockOptions, LockRequest, LockSessionId, Operation, SetId};

/// The values of some keys of one set; `None` for a key without a row.
type Values = Vec<Option<Bytes>>;

/// The part of a foreign key check in one set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyCheck {
    /// The set.
    pub set: SetId,
    /// The rows to hold in [`LockMode::KeyShare`]; not empty.
    pub rows: Vec<Bytes>,
    /// The keys to read once `rows` are locked. The commit validates them.
    pub reads: Vec<Bytes>,
}

impl Transaction {
    /// Makes the commit take these keys in [`LockMode::KeyShare`], if they fit into its request. Sends nothing.
    pub fn claim_key_shares(&mut self, set: SetId, keys: &[Bytes]) {
        let part_id = self.part(set);
        let read_set = &mut self.parts[part_id].read_set;
        if read_set.can_claim_key_shares(keys) {
            keys.iter().for_each(|key| read_set.add_key_share(key));
        }
    }

    /// Whether the commit can claim key shares on the rows of these checks too.
    pub fn can_claim_checked_rows(&mut self, checks: &[KeyCheck]) -> bool {
        checks.iter().all(|check| {
            let part_id = self.part(check.set);
            self.parts[part_id].read_set.can_claim_key_shares(&check.rows)
        })
    }

    /// Whether the transaction holds so many key shares in a set that it should lock a range instead of further keys.
    pub fn has_too_many_key_shares(&self, set: SetId) -> bool {
        self.parts.iter().any(|part| part.link.set == set && part.read_set.has_too_many_key_shares())
    }

    /// Locks each check's `rows` against removal, and returns the newest values of its `reads`. For a check without
    /// `reads`, the snapshot advances to include the newest versions of `rows`. The call then fails with a conflict if
    /// the last writers of these rows have also changed something that this transaction read earlier.
    pub async fn check_keys(&mut self, checks: &[KeyCheck]) -> Result<Vec<Values>, TxnError> {
        let (mut values, mut responses) = (vec![Values::new(); checks.len()], Vec::new());
        let ahead = if let [check] = checks { self.checks_ahead.take_response(check) } else { None };
        let locked = match ahead {
            Some(response) => vec![(0, response)],
            None => self.request_locks(checks, LockMode::KeyShare).await?,
        };
        for (number, response) in locked {
            let part_id = self.part(checks[number].set);
            checks[number].rows.iter().for_each(|key| self.parts[part_id].read_set.add_key_share(key));
            if self.parts[part_id].read_set.has_unclaimed_key_shares() {
                self.require_lock_session(part_id, response.lock_session)?;
            }
            responses.push((number, response));
        }
        for (number, response) in responses {
            let KeyCheck { set, rows, reads } = &checks[number];
            values[number] = match reads.is_empty() {
                true => {
                    self.finish_lock_request(*set, rows, LockMode::KeyShare, response).await.map(|_| Values::new())?
                }
                false => self.finish_lock_request(*set, reads, LockMode::Unlocked, response).await?,
            };
        }
        Ok(values)
    }

    /// Waits until no other transaction holds these keys for removal, and returns their newest values. Nothing is
    /// locked or validated.
    pub async fn probe(&mut self, batch: &[(SetId, Vec<Bytes>)]) -> Result<Vec<Values>, TxnError> {
        let mut values = vec![Values::new(); batch.len()];
        for (number, response) in self.request_locks(&checks_of(batch), LockMode::Probe).await? {
            values[number] =
                self.finish_lock_request(batch[number].0, &batch[number].1, LockMode::Probe, response).await?;
        }
        Ok(values)
    }

    /// Keeps transactions that have read these keys from committing, until this one ends. Readers that were already
    /// committing have ended when this returns. The commit fails if a guard is lost.
    pub async fn guard(&mut self, batch: &[(SetId, Vec<Bytes>)]) -> Result<(), TxnError> {
        for (number, response) in self.request_locks(&checks_of(batch), LockMode::Guard).await? {
            let (set, keys) = &batch[number];
            let part_id = self.part(*set);
            self.require_lock_session(part_id, response.lock_session)?;
            self.parts[part_id].read_set.record_response();
            keys.iter().for_each(|key| self.parts[part_id].read_set.add_guard(key));
        }
        Ok(())
    }

    /// Makes the commit rely on a response's lock session. Fails if earlier locks belong to another session.
    fn require_lock_session(&mut self, part_id: usize, lock_session: Option<LockSessionId>) -> Result<(), TxnError> {
        let claimed = &mut self.parts[part_id].read_set.lock_session;
        if claimed.is_some() && *claimed != lock_session {
            self.must_roll_back = true;
            return Err(TxnError::retry(RetryCause::LeaderChanged));
        }
        *claimed = lock_session;
        Ok(())
    }

    /// Records a response, and requests the keys that did not fit into it.
    async fn finish_lock_request(
        &mut self,
        set: SetId,
        keys: &[Bytes],
        mode: LockMode,
        response: LockResponse,
    ) -> Result<Values, TxnError> {
        let (part_id, params, mut locked) = (self.part(set), LockParams { mode, ..LockParams::default() }, Vec::new());
        self.record_locked(part_id, keys, params, response, &mut locked).await?;
        locked.extend(self.lock(set, &keys[locked.len()..], params).await?);
        locked.into_iter().map(LockResult::into_value).collect()
    }

    /// Returns each response with the position of its check. The responses are sorted by snapshot, so that recording
    /// one never advances the transaction's snapshot past that of the next.
    async fn request_locks(
        &mut self,
        checks: &[KeyCheck],
        mode: LockMode,
    ) -> Result<Vec<(usize, LockResponse)>, TxnError> {
        self.check_writable()?;
        self.await_staging().await?;
        let (txn, wait_policy) = (self.id(), self.wait_policy(self.shared.config.lock_timeout));
        let parts = Vec::from_iter(checks.iter().map(|check| self.part(check.set)));
        for (part_id, check) in parts.iter().zip(checks).filter(|_| mode != LockMode::Probe) {
            self.register_locks(*part_id);
            self.parts[*part_id].read_set.record_request(&check.rows, mode);
        }
        self.round_trips += u64::from(!checks.is_empty());
        let (this, mut pending) = (&*self, Vec::with_capacity(checks.len()));
        for (number, (part_id, check)) in parts.into_iter().zip(checks).enumerate() {
            let request = move |wait_policy| {
                let request =
                    LockRequest { wait_policy, keys: check.rows.clone(), mode, skip_locked: false, at: this.snapshot };
                let options = LockOptions { reads: check.reads.clone(), ..LockOptions::default() };
                Operation::LockKeys(Box::new((request, options)))
            };
            pending.push(async move {
                let reply = this.request_lock_with_retry(part_id, txn, wait_policy, request).await?;
                LockResponse::from_reply(reply, check.rows.len().max(check.reads.len()))
                    .map(|response| (number, response))
            });
        }
        let mut responses = try_join_all(pending).await?;
        responses.sort_unstable_by_key(|(number, response)| (response.snapshot, *number));
        Ok(responses)
    }
}

fn checks_of(batch: &[(SetId, Vec<Bytes>)]) -> Vec<KeyCheck> {
    batch.iter().map(|(set, keys)| KeyCheck { set: *set, rows: keys.clone(), reads: Vec::new() }).collect()
}
