//! Locks that a client has requested with a locking clause or LOCK TABLE (rule 33, explicit locks).
//!
//! The client may use such a lock as a mutex for anything, so validating the locked row cannot make up for a lost lock.
//! A lock session is an unbroken period in which a transaction holds its locks in one set. The transaction commits only
//! if, in every set, the session in which it took its first explicit lock is still current. A commit or prepare names
//! that session. A transaction without writes instead asks each leader for the current session's id.

use futures::future::try_join_all;

use super::{LockParams, Transaction, TxnPart};
use crate::coordinator::error::{RetryCause, TxnError};
use crate::coordinator::shared::unexpected;
use crate::protocol::{LockMode, LockSessionId, Reply, SetId, Span};

impl Transaction {
    /// [`Transaction::lock_range`] as an explicit lock. `mode` is [`LockMode::Shared`], or [`LockMode::TableShare`]
    /// with a [`Span::prefix`].
    pub async fn lock_range_explicitly(&mut self, set: SetId, span: Span, mode: LockMode) -> Result<(), TxnError> {
        let part_id = self.part(set);
        if self.options.lock_sessions && self.parts[part_id].read_set.explicit_lock_session().is_none() {
            // The response for a range names no lock session, so first start one with the weakest lock on a key.
            let params = LockParams { mode: LockMode::KeyShare, is_explicit: true, ..LockParams::default() };
            self.lock(set, std::slice::from_ref(&span.start), params).await?;
        }
        self.lock_span(set, span, mode).await
    }

    /// Makes the commit rely on the explicit locks that a response has granted.
    pub(super) fn rely_on_explicit_locks(
        &mut self,
        part_id: usize,
        lock_session: Option<LockSessionId>,
    ) -> Result<(), TxnError> {
        if !self.shared.config.faults.ignore_explicit_locks {
            // A leader of release 0.4 names no lock session if it has dropped the locks while it served the request.
            let lock_session = lock_session.ok_or_else(|| TxnError::retry(RetryCause::LockLost))?;
            self.parts[part_id].read_set.add_explicit_lock(lock_session);
        }
        Ok(())
    }

    /// For a commit without writes: checks that every explicit lock was still held when this call began.
    pub(super) fn confirm_explicit_locks(&mut self) -> impl Future<Output = Result<(), TxnError>> + use<> {
        let session_of = |part: &TxnPart| Some((part.link.clone(), part.read_set.explicit_lock_session()?));
        let lock_sessions = Vec::from_iter(self.parts.iter().filter_map(session_of));
        let (shared, txn) = (self.shared.clone(), self.txn());
        let wait_policy = self.wait_policy(shared.config.lock_timeout);
        // A probe of no keys locks nothing. Its response names the lock session, after a leadership check.
        let probe = LockParams { mode: LockMode::Probe, ..LockParams::default() }.request(wait_policy, &[], None);
        async move {
            let confirmations = lock_sessions.iter().map(|(link, lock_session)| async {
                match shared.request_with_retry(link, txn, probe.clone()).await? {
                    Reply::LockedKeys(locked) if locked.lock_session == Some(*lock_session) => Ok(()),
                    Reply::LockedKeys(_) => Err(TxnError::retry(RetryCause::LockLost)),
                    other => Err(unexpected("LockedKeys", &other)),
                }
            });
            try_join_all(confirmations).await.map(drop)
        }
    }

    pub(super) fn has_explicit_locks(&self) -> bool {
        self.parts.iter().any(|part| part.read_set.explicit_lock_session().is_some())
    }
}
