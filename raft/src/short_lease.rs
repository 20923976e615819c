//! The leader's short lease, which replaces the quorum check of a read that accepts it. See rule 27 (local snapshots
//! and read leases) in `docs/internals/transactions.md`.
//!
//! A quorum of voters promises not to change its votes for [`SHORT_PROMISE`], so no other leader can be elected. Unlike
//! the leases of `lease`, this needs no configuration and delays no commit. The lease ends at once if the leader's vote
//! or its voters change. Any later leader is then elected under at most one newer membership, as for a quorum check.
//!
//! It is renewed in the background, and only while readers want it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::Instant;

use crate::codec;
use crate::group::{Group, ShortLease};
use crate::messages::{message_to, service};
use crate::peers::Class;
use crate::types::{ElementId, SHORT_PROMISE};

/// How long the leader relies on promises. This is 10 % shorter than [`SHORT_PROMISE`], to allow for clock drift.
const DURATION: Duration = Duration::from_millis(90);
/// The minimum time between two requests.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(30);
/// No lease is requested for this long once a leadership transfer has begun.
const TRANSFER_PAUSE: Duration = Duration::from_secs(1);

impl ShortLease {
    /// Only the wall clock counts the time for which a machine was suspended, and only the monotonic one never goes
    /// back.
    fn age(&self) -> Duration {
        self.requested_at.0.elapsed().max(self.requested_at.1.elapsed().unwrap_or_default())
    }
}

impl Group {
    /// Whether the short lease shows that this element leads in `term` now. Sends no messages, but triggers a renewal
    /// if one is due.
    pub fn leads_by_short_lease(&self, term: u64) -> bool {
        let (leases, voters) = (&self.inner.short_leases, self.inner.voters());
        let is_leader = self.inner.leadership.votes_for_itself(term);
        let is_current = |lease: &&ShortLease| is_leader && lease.term == term && Arc::ptr_eq(&lease.voters, &voters);
        let age = leases.held.lock().as_ref().filter(is_current).map(ShortLease::age);
        if age.is_none_or(|age| age >= RENEWAL_INTERVAL) {
            leases.renewal_requested.notify_one();
        }
        age.is_some_and(|age| age < DURATION)
    }

    /// Requests the lease whenever a reader wants it.
    pub(crate) async fn renew_short_leases(self) {
        let leases = &self.inner.short_leases;
        loop {
            leases.renewal_requested.notified().await;
            let requested_at = (Instant::now(), SystemTime::now());
            if leases.may_request(requested_at.0)
                && let Ok(Some(lease)) = tokio::time::timeout(DURATION, self.request_short_lease(requested_at)).await
            {
                *leases.held.lock() = Some(lease);
            }
            tokio::time::sleep_until(requested_at.0 + RENEWAL_INTERVAL).await;
        }
    }

    async fn request_short_lease(&self, requested_at: (Instant, SystemTime)) -> Option<ShortLease> {
        let (leader, term, voters) = (self.element(), self.term()?, self.inner.voters());
        let (body, mut promised) = (codec::to_bytes(&(leader, term)), BTreeSet::from([leader]));
        let request_promise = |(voter, instance)| {
            let message = message_to(self.id(), voter, &body);
            let response = self.inner.host.peers().send(instance, Class::Consensus, service::SHORT_LEASE, message);
            async move { codec::from_bytes::<bool>(&response.await.ok()?, "promise").ok()?.then_some(voter) }
        };
        let others = voters.iter().filter(|(voter, _)| *voter != leader);
        let mut responses: FuturesUnordered<_> = others.map(request_promise).collect();
        while !voters.is_quorum(&promised) {
            promised.extend(responses.next().await?);
        }
        Some(ShortLease { term, voters, requested_at })
    }

    /// Handles a leader's request. Responds whether this element gives its promise.
    pub(crate) fn handle_short_lease_request(&self, message: &Bytes) -> Result<Bytes, String> {
        let vote: (ElementId, u64) = codec::from_bytes(message, "request for a lease").map_err(|e| e.to_string())?;
        Ok(codec::to_bytes(&self.inner.log.promise_vote(vote, Instant::now() + SHORT_PROMISE)))
    }

    /// Stops renewing the lease, and waits until the voters are free to elect the target of a leadership transfer.
    /// Commits continue meanwhile. Returns whether it had to wait.
    pub(crate) async fn await_short_lease_expiry(&self) -> bool {
        let last_request = self.inner.short_leases.pause_until(Instant::now() + TRANSFER_PAUSE);
        let Some(expiry) = last_request.map(|at| at + SHORT_PROMISE).filter(|expiry| Instant::now() < *expiry) else {
            return false;
        };
        tokio::time::sleep_until(expiry).await;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read_index::Voters;

    #[tokio::test(start_paused = true)]
    async fn a_lease_ages_while_the_machine_is_suspended_and_when_the_date_is_set_back() {
        let (now, date, hour) = (Instant::now(), SystemTime::now(), Duration::from_secs(3600));
        let voters = Arc::new(Voters { configs: Vec::new(), instances: Default::default() });
        let lease = |date| ShortLease { term: 1, voters: Arc::clone(&voters), requested_at: (now, date) };
        assert!(lease(date - hour).age() >= hour);
        assert_eq!(lease(date + hour).age(), Duration::ZERO);
        tokio::time::advance(DURATION).await;
        assert_eq!(lease(date + hour).age(), DURATION);
    }
}
