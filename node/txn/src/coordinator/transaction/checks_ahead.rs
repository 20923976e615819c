//! Sends the foreign key checks of an insert with the request that locks its keys, which saves their round trips.
//!
//! The responses are kept until [`Transaction::check_keys`] needs them, like responses that were slow to arrive. They
//! belong to one statement, and a rollback to a savepoint drops them, since it may release their locks.

use bytes::Bytes;

use super::lock::LockResponse;
use super::{KeyCheck, Transaction};
use crate::coordinator::error::TxnError;
use crate::coordinator::shared::unexpected;
use crate::protocol::{CheckedInsert, LockMode, LockRelease, LockRequest, Operation, Reply, SetId};

#[derive(Default)]
pub(super) struct ChecksAhead {
    /// The checks for the next lock request.
    announced: Vec<KeyCheck>,
    /// The checks that were sent. One without a response may still have locked some of its rows.
    sent: Vec<(KeyCheck, Option<LockResponse>)>,
}

impl ChecksAhead {
    /// Whether a request for exclusive locks in this set should carry checks.
    pub(super) fn is_announced(&self, set: SetId) -> bool {
        self.announced.first().is_some_and(|check| check.set == set)
    }

    /// The response to exactly this check, if it was sent ahead.
    pub(super) fn take_response(&mut self, check: &KeyCheck) -> Option<LockResponse> {
        let position = self.sent.iter().position(|(sent, _)| sent == check)?;
        self.sent.remove(position).1
    }
}

impl Transaction {
    /// Announces that the caller will lock new keys exclusively, and, unless one has a row, run these checks next, in
    /// their order. The keys and checks must all be in one set. Replaces earlier checks and their responses, so an
    /// empty list ends a statement. Needs feature level 5.
    pub fn announce_checks(&mut self, checks: Vec<KeyCheck>) {
        assert!(checks.iter().all(|check| check.set == checks[0].set), "checks travel with one request");
        self.checks_ahead = ChecksAhead { announced: checks, sent: Vec::new() };
    }

    /// Keeps later lock requests from carrying the announced checks.
    pub fn withdraw_unsent_checks(&mut self) {
        self.checks_ahead.announced.clear();
    }

    /// Releases the locks of the checks that were sent ahead. The caller must do so before it waits for anything else,
    /// because the transaction would not hold them yet if it had sent one request after the other.
    pub async fn release_checks_ahead(&mut self) -> Result<(), TxnError> {
        let sent = std::mem::take(&mut self.checks_ahead).sent;
        if sent.is_empty() {
            return Ok(());
        }
        self.send_releases(|part| {
            let rows = sent.iter().filter(|(check, _)| check.set == part.link.set).flat_map(|(check, _)| &check.rows);
            let key_shares = rows.filter(|row| !part.read_set.has_key_share(row)).cloned().collect();
            LockRelease { key_shares, ..LockRelease::default() }
        })
        .await
    }

    /// [`Transaction::request_keys`] for exclusive locks, together with the announced checks.
    pub(super) async fn request_keys_with_checks(
        &mut self,
        part_id: usize,
        keys: &[Bytes],
    ) -> Result<LockResponse, TxnError> {
        let (checks, at) = (std::mem::take(&mut self.checks_ahead.announced), self.snapshot);
        let read_set = &mut self.parts[part_id].read_set;
        checks.iter().for_each(|check| read_set.record_request(&check.rows, LockMode::KeyShare));
        read_set.record_request(keys, LockMode::Exclusive);
        let request = |wait_policy| {
            let lock =
                LockRequest { wait_policy, keys: keys.to_vec(), mode: LockMode::Exclusive, skip_locked: false, at };
            let checks = checks.iter().map(|check| (check.rows.clone(), check.reads.clone())).collect();
            Operation::LockAndCheck(Box::new(CheckedInsert { lock, checks }))
        };
        let mut replies = match self.wait_for_lock(part_id, request).await? {
            Reply::Steps(replies) => replies.into_iter(),
            other => return Err(unexpected("Steps", &other)),
        };
        let locked = LockResponse::from_reply(replies.next().unwrap_or(Reply::Done), keys.len())?;
        for check in checks {
            let rows = check.rows.len().max(check.reads.len());
            let response = replies.next().map(|reply| LockResponse::from_reply(reply, rows)).transpose()?;
            self.checks_ahead.sent.push((check, response));
        }
        Ok(locked)
    }
}
