//! Serves the key locks of an insert and the checks of its foreign keys in one request.
//!
//! The steps run as if they were separate requests, in the same order. A check runs only if the gateway would send it
//! at once: no key has a row, and no step has waited. The checks themselves never wait. The gateway requests those that
//! are missing from the response in the usual way.

use futures::FutureExt;

use super::ReplicaSet;
use super::read_index::QuorumCheck;
use crate::protocol::{CheckedInsert, Failure, LockMode, LockOptions, LockRequest, Reply, WaitPolicy};

impl ReplicaSet {
    /// See [`crate::protocol::Operation::LockAndCheck`].
    pub(super) async fn lock_and_check(&self, CheckedInsert { lock, checks }: CheckedInsert) -> Result<Reply, Failure> {
        let locked = match self.lock_at_once(&lock, None) {
            Some((_, reply)) => reply,
            None => {
                let mut locking = Box::pin(self.lock_rows(&lock));
                let Some(locked) = locking.as_mut().now_or_never() else {
                    return Ok(Reply::Steps(vec![locking.await?]));
                };
                locked?
            }
        };
        let mut replies = vec![locked];
        let are_free = matches!(&replies[0], Reply::LockedRows { rows, .. }
            if rows.len() == lock.keys.len() && rows.iter().flatten().all(|row| row.value.is_none()));
        let wait_policy = WaitPolicy { holds_locks: true, limit_ms: 0, ..lock.wait_policy };
        // A check without reads would need a quorum check.
        for (keys, reads) in checks.into_iter().take_while(|(_, reads)| are_free && !reads.is_empty()) {
            let request = LockRequest { wait_policy, keys, mode: LockMode::KeyShare, skip_locked: false, at: lock.at };
            let options = LockOptions { reads, ..LockOptions::default() };
            match self.lock_with_options(&request, &options, QuorumCheck::Skip).await {
                Ok(reply) => replies.push(reply),
                // The gateway's own request waits, or reports the failure.
                Err(_) => break,
            }
        }
        Ok(Reply::Steps(replies))
    }
}
