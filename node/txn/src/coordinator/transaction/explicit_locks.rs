//! Locks that a client has asked for by a locking clause or LOCK TABLE (rule 33, explicit locks).
//!
//! The client may use such a lock as a mutex for anything, so no validation of the locked row can stand in for it. The
//! transaction commits only if, in every set, the tenure in which it got its first explicit lock has lasted. A commit
//! or prepare names that tenure. A transaction that has written nothing asks the leaders for it.

use bytes::Bytes;
use futures::future::try_join_all;

use super::{Locking, Part, Transaction};
use crate::coordinator::error::{RetryCause, TxnError};
use crate::coordinator::shared::unexpected;
use crate::protocol::{LockMode, Reply, SetId, Tenure};

impl Transaction {
    /// [`Transaction::lock_range`] as an explicit lock.
    pub async fn lock_range_explicitly(&mut self, set: SetId, start: Bytes, end: Bytes) -> Result<(), TxnError> {
        let at = self.part(set);
        if self.options.tenures && self.parts[at].spans.explicit_tenure().is_none() {
            // The response for a range names no tenure, so the weakest lock on a key begins one first.
            let how = Locking { mode: LockMode::KeyShare, is_explicit: true, ..Locking::default() };
            self.lock(set, std::slice::from_ref(&start), how).await?;
        }
        self.lock_range(set, start, end).await
    }

    /// Makes the commit rely on the explicit locks that a response has granted.
    pub(super) fn rely_on_explicit_locks(&mut self, at: usize, tenure: Option<Tenure>) -> Result<(), TxnError> {
        if !self.shared.config.breaks.explicit_locks {
            // A leader of release 0.4 names no tenure if it has dropped the locks while it served the request.
            let tenure = tenure.ok_or_else(|| TxnError::retry(RetryCause::LockLost))?;
            self.parts[at].spans.locked_explicitly(tenure);
        }
        Ok(())
    }

    /// For a commit without writes: checks that every explicit lock was still held when this call began.
    pub(super) fn confirm_explicit_locks(&mut self) -> impl Future<Output = Result<(), TxnError>> + use<> {
        let tenure_of = |part: &Part| Some((part.link.clone(), part.spans.explicit_tenure()?));
        let tenures = Vec::from_iter(self.parts.iter().filter_map(tenure_of));
        let (shared, txn) = (self.shared.clone(), self.txn());
        let patience = self.patience(shared.config.lock_timeout);
        // A probe of no keys locks nothing. Its response names the tenure, after a leadership check.
        let probe = Locking { mode: LockMode::Probe, ..Locking::default() }.request(patience, &[], None);
        async move {
            let confirmations = tenures.iter().map(|(link, tenure)| async {
                match shared.ask(link, txn, probe.clone()).await? {
                    Reply::LockedKeys(locked) if locked.tenure == Some(*tenure) => Ok(()),
                    Reply::LockedKeys(_) => Err(TxnError::retry(RetryCause::LockLost)),
                    other => Err(unexpected("LockedKeys", &other)),
                }
            });
            try_join_all(confirmations).await.map(drop)
        }
    }

    /// Whether the commit relies on an explicit lock.
    pub(super) fn has_explicit_locks(&self) -> bool {
        self.parts.iter().any(|part| part.spans.explicit_tenure().is_some())
    }
}
