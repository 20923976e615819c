//! Begins a transaction without any message, at the local element's newest snapshot (rule 27, local snapshots).
//!
//! No later log entry can commit below that snapshot, since timestamps increase along the log. Only a read lease can
//! show that the snapshot also includes the set's latest commit. Without a lease, the reads may be stale, like those
//! from a deposed leader, and are validated at the end.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::join;

use super::Transaction;
use super::read::SetRequest;
use super::validate::Validation;
use crate::clock::Timestamp;
use crate::coordinator::error::TxnError;
use crate::protocol::SetId;

/// A transaction begins optimistically only if the leader has responded within this many milliseconds. A commit sent to
/// a leader that is gone would have an unknown outcome.
const RECENT_RESPONSE_MS: u64 = 100;

impl Transaction {
    /// Takes the snapshot from the local element of a set, if a lease shows that it is current. Returns whether it took
    /// the snapshot. Always returns `false` after a read or write.
    pub fn begin_by_lease(&mut self, set: SetId) -> bool {
        self.begin_locally(set, true)
    }

    /// Like [`Self::begin_by_lease`], without a lease. The transaction fails if it reads a row whose latest change the
    /// element has not applied, so the caller should be able to retry it automatically.
    pub fn begin_optimistically(&mut self, set: SetId) -> bool {
        let last_response = self.shared.link(set).last_response_ms.load(Ordering::Relaxed);
        self.shared.milliseconds() <= last_response + RECENT_RESPONSE_MS && self.begin_locally(set, false)
    }

    fn begin_locally(&mut self, set: SetId, by_lease: bool) -> bool {
        if self.snapshot.is_some() || self.has_writes_or_locks() || self.options.shared_locks {
            return false;
        }
        let Some(local) = self.shared.router.local_element(set).filter(|local| !by_lease || local.is_current()) else {
            return false;
        };
        let (snapshot, index) = local.newest_snapshot();
        // Check again, because the lease may have just ended. A leader that grants no leases may then have sent this
        // element entries that are not yet visible to readers at that leader. The snapshot could include them.
        if by_lease && !local.is_current() {
            return false;
        }
        let part_id = self.part(set);
        self.set_snapshot(snapshot);
        (self.snapshot_origin, self.parts[part_id].index) = (Some(set), Some(index));
        (self.has_local_snapshot, self.has_unconfirmed_reads) = (true, !by_lease);
        true
    }

    /// Reads in sets other than the one that issued the local snapshot. That snapshot is as old as its set's last log
    /// entry, so it is advanced first. The earlier reads are validated in the same round trip, and the new reads count
    /// only if that validation succeeds.
    pub(super) async fn read_beyond_local_snapshot(&mut self, requests: &mut [SetRequest<'_>]) -> Result<(), TxnError> {
        let to = self.above_snapshot(self.shared.clock.now());
        let mut read = (0..self.parts.len()).filter(|part_id| !self.parts[*part_id].read_set.is_empty());
        let only_part = read.next().filter(|part_id| read.next().is_none() && self.parts[*part_id].read_set.is_small());
        let Some(part_id) =
            only_part.filter(|_| self.staging.is_none() && !self.shared.config.faults.advance_unvalidated)
        else {
            self.advance_snapshot(to).await?;
            return self.read_at_snapshot(requests).await;
        };
        let (from, shared) = (self.snapshot_below(to)?, Arc::clone(&self.shared));
        let (link, spans) = (Arc::clone(&self.parts[part_id].link), self.parts[part_id].read_set.plain_spans());
        let validation = Validation {
            shared: &shared,
            txn: self.txn(),
            snapshot: from,
            advance_to: Some(to),
            leader_check: self.leader_check,
        };
        // If this future is dropped, the advance is never validated, so the transaction must fail.
        let previous_must_roll_back = std::mem::replace(&mut self.must_roll_back, true);
        self.set_snapshot_unvalidated(to);
        let (index, read) = join(validation.validate_spans(&link, &spans), self.read_at_snapshot(requests)).await;
        let index = index.inspect_err(|_| self.set_snapshot_unvalidated(from))?;
        self.must_roll_back = previous_must_roll_back;
        if self.snapshot == Some(to) {
            self.parts[part_id].index = self.parts[part_id].index.or(index);
        }
        read
    }

    fn set_snapshot_unvalidated(&mut self, to: Timestamp) {
        self.parts.iter_mut().for_each(|part| part.index = None);
        self.set_snapshot(to);
        (self.has_unconfirmed_reads, self.validated) = (true, false);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;
    use std::time::Duration;

    use quorate_async_trait::async_trait;

    use super::*;
    use crate::clock::{Clock, SystemTimeSource};
    use crate::coordinator::{Config, Coordinator, Options};
    use crate::protocol::{GatewayId, LogIndex, ReadOp, ReadResponse, Request, Response};
    use crate::traits::{CallError, LocalReads, SetRouter};

    /// An element that gains or loses its lease just as its snapshot is taken.
    struct LeaseHolder {
        leased: AtomicBool,
        after: bool,
    }

    #[async_trait]
    impl LocalReads for LeaseHolder {
        fn applied(&self) -> LogIndex {
            1
        }

        fn newest_snapshot(&self) -> (Timestamp, LogIndex) {
            self.leased.store(self.after, Ordering::Relaxed);
            (Timestamp(1), 1)
        }

        fn is_current(&self) -> bool {
            self.leased.load(Ordering::Relaxed)
        }

        async fn wait_applied(&self, _: LogIndex, _: Duration) -> bool {
            true
        }

        fn read(&self, _: Timestamp, _: bool, _: &[ReadOp]) -> Option<ReadResponse> {
            None
        }
    }

    struct UnreachableRouter(Arc<dyn LocalReads>);

    #[async_trait]
    impl SetRouter for UnreachableRouter {
        async fn call(&self, set: SetId, _: Request) -> Result<Response, CallError> {
            Err(CallError::Unavailable(set))
        }

        fn local_element(&self, _: SetId) -> Option<Arc<dyn LocalReads>> {
            Some(Arc::clone(&self.0))
        }
    }

    #[tokio::test]
    async fn a_lease_must_hold_both_before_and_after_the_snapshot_is_taken() {
        for (before, after) in [(true, true), (true, false), (false, true)] {
            let sets = Arc::new(UnreachableRouter(Arc::new(LeaseHolder { leased: before.into(), after })));
            let clock = Arc::new(Clock::new(Arc::new(SystemTimeSource::new())));
            let coordinator = Coordinator::new(GatewayId::new(1, 1), 1, sets, clock, Config::default());
            assert_eq!(coordinator.begin(Options::default()).begin_by_lease(1), before && after, "{before}, {after}");
        }
    }
}
