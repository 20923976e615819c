//! Commits a transaction again under a new id, after a leader change has aborted its commit (rule 31, guards).
//!
//! The attempt under the old id has certainly aborted, so at most one attempt commits. The new id holds no locks, as if
//! every set had failed over. The new attempt validates the same reads from the same snapshot.
//!
//! A transaction that has locked rows, other than for foreign key checks, does not commit again. The abort lets another
//! transaction take such a lock, and validation does not cover what the two clients have read under it.

use std::time::Duration;

use futures::future::join_all;

use super::Transaction;
use crate::clock::Timestamp;
use crate::coordinator::error::{RetryCause, TxnError};
use crate::coordinator::link::Notification;

const RECOMMITS_MAX: usize = 2;
/// How long to wait for the sets to drop the old id's locks and intents, which would conflict with the new id.
const CLEANUP_MAX: Duration = Duration::from_secs(2);

impl Transaction {
    /// Lets the commit retry under a new transaction id. The caller must not use the current id to look up the outcome.
    pub fn allow_new_id(&mut self) {
        self.abort_deliveries = Some(Vec::new());
    }

    /// Retries the commit as long as that is safe. `result` is that of the first attempt.
    pub(super) async fn commit_again(
        &mut self,
        mut result: Result<Option<Timestamp>, TxnError>,
    ) -> Result<Option<Timestamp>, TxnError> {
        for _ in 0..RECOMMITS_MAX {
            let is_self_contained =
                !self.has_locked_rows && self.parts.iter().all(|part| part.staged == 0 && !part.read_set.needs_locks());
            if !is_self_contained || !matches!(result, Err(TxnError::Retry { cause: RetryCause::LeaderChanged, .. })) {
                break;
            }
            self.abandon_id().await;
            result = self.try_commit().await;
        }
        result
    }

    async fn abandon_id(&mut self) {
        let (Some(id), Some(sent)) = (self.id.take(), &mut self.abort_deliveries) else { return };
        let held = self.parts.iter_mut().filter_map(|part| part.lock_registration.take().map(|_| &part.link));
        sent.extend(held.map(|link| link.notify_watched(Notification::Unlock, &id)));
        drop(tokio::time::timeout(CLEANUP_MAX, join_all(sent.drain(..))).await);
    }
}
