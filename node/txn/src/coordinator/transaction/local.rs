//! A beginning without any message: the snapshot is all that this instance's own element has applied (rule 27).
//!
//! That is a safe time, since timestamps rise along the log. Whether it is the newest only a lease can tell; without one, what is read is unproven like
//! what a deposed leader has given, and the end of the transaction validates it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::join;

use super::Transaction;
use super::read::SetRequest;
use super::validate::Validation;
use crate::clock::Timestamp;
use crate::coordinator::error::TxnError;
use crate::protocol::SetId;

/// A leader that has been silent for longer is asked something before a commit is sent to it, whose outcome would be unknown if it is gone.
const RECENT_RESPONSE_MS: u64 = 100;

impl Transaction {
    /// Takes the snapshot from this instance's element of a set if that has a lease, and is current by it. Whether it did; never once anything was read or written.
    pub fn begin_by_lease(&mut self, set: SetId) -> bool {
        self.begin_locally(set, true)
    }

    /// The same without a lease. The transaction loses if the element lacks a change of what it reads, so it should be one that can be repeated unseen.
    pub fn begin_optimistically(&mut self, set: SetId) -> bool {
        let answered = self.shared.link(set).last_response_ms.load(Ordering::Relaxed);
        self.shared.milliseconds() <= answered + RECENT_RESPONSE_MS && self.begin_locally(set, false)
    }

    fn begin_locally(&mut self, set: SetId, by_lease: bool) -> bool {
        if self.snapshot.is_some() || self.has_writes_or_locks() || self.options.shared_locks {
            return false;
        }
        let Some(local) = self.shared.router.local_element(set).filter(|local| !by_lease || local.is_current()) else {
            return false;
        };
        let (snapshot, index) = local.newest_snapshot();
        // Once the lease has ended, the element may apply what a leader that knows of no leases does not show yet.
        if by_lease && !local.is_current() {
            return false;
        }
        let at = self.part(set);
        self.set_snapshot(snapshot);
        (self.snapshot_origin, self.parts[at].index) = (Some(set), Some(index));
        (self.is_local, self.has_unconfirmed_reads) = (true, !by_lease);
        true
    }

    /// Reads other sets than the one that gave a local snapshot. Such a snapshot is as old as its set's last entry, so
    /// it moves up. The earlier reads are validated in the same round trip. The new ones count only if that succeeds.
    pub(super) async fn read_beyond_local_snapshot(&mut self, requests: &mut [SetRequest<'_>]) -> Result<(), TxnError> {
        let to = self.above_snapshot(self.shared.clock.now());
        let mut read = (0..self.parts.len()).filter(|at| !self.parts[*at].read_set.is_empty());
        let only = read.next().filter(|at| read.next().is_none() && self.parts[*at].read_set.is_small());
        let Some(at) = only.filter(|_| self.staging.is_none() && !self.shared.config.faults.advance_unvalidated) else {
            self.advance_snapshot(to).await?;
            return self.read_at_snapshot(requests).await;
        };
        let (from, shared) = (self.snapshot_below(to)?, Arc::clone(&self.shared));
        let (link, spans) = (Arc::clone(&self.parts[at].link), self.parts[at].read_set.plain_spans());
        let validation = Validation { shared: &shared, txn: self.txn(), snapshot: from, advance_to: Some(to) };
        // If the caller stops waiting, the move is never validated.
        let was_doomed = std::mem::replace(&mut self.doomed, true);
        self.set_snapshot_unvalidated(to);
        let (index, read) = join(validation.validate_spans(&link, &spans), self.read_at_snapshot(requests)).await;
        let index = index.inspect_err(|_| self.set_snapshot_unvalidated(from))?;
        self.doomed = was_doomed;
        if self.snapshot == Some(to) {
            self.parts[at].index = self.parts[at].index.or(index);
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
