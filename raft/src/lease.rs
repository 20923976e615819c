//! Read leases, which let an element know without messages that it has every committed entry. See rule 27
//! (local snapshots and read leases) in `docs/internals/transactions.md`.
//!
//! The *holder*, the element that wants the lease, requests a promise from the leader. If holder and leader are not a
//! quorum, it also asks other voters. Each voter promises not to change its vote for [`PROMISE_DURATION`], so no other
//! leader can be elected. The leader also returns its last log index, and promises to commit nothing that the holder
//! lacks (see `commit_gate`).
//!
//! With the promises of a quorum that includes the leader, the holder has a lease. The lease ends [`LEASE_DURATION`]
//! after the holder sent the request, or when the holder's own vote changes. Only leases depend on clocks for safety:
//! the clocks must keep running, at rates that differ by less than 10 %.
//!
//! The leader can be a holder too. Its lease then replaces the quorum check of a read, even while writes are in
//! progress.
//!
//! Leases are requested only while readers want them. After any failure there is no lease, and readers ask the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::codec;
use crate::group::{Group, Lease, Leases};
use crate::messages::{message_to, service};
use crate::peers::Class;
use crate::types::{ElementId, PROMISE_DURATION};

/// How long a holder relies on promises. This is 10 % shorter than [`PROMISE_DURATION`], to allow for clock drift.
const LEASE_DURATION: Duration = Duration::from_millis(360);

/// The minimum time between two lease requests.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(120);

#[derive(Serialize, Deserialize)]
struct Request {
    holder: ElementId,
    vote: (ElementId, u64),
    /// The voters among which the holder collects a quorum of promises.
    voters: BTreeSet<ElementId>,
}

impl Group {
    /// Whether this element has applied everything that was committed when the call began. Sends no messages, and
    /// returns `false` without a lease.
    pub fn is_current(&self) -> bool {
        let Some(leases) = &self.inner.leases else { return false };
        let (lease, last) = (*leases.held.lock(), self.last_index());
        let applied = self.inner.leadership.last_applied();
        // Check the lease last, to prove that it was still valid when the log was read.
        applied >= last && self.use_lease(leases, lease).is_some_and(|lease| applied >= lease.grant_index)
    }

    /// Whether a lease proves that this element leads in `term` now. Sends no messages, and returns `false` without a
    /// lease.
    pub fn leads_by_lease(&self, term: u64) -> bool {
        let Some(leases) = &self.inner.leases else { return false };
        let lease = *leases.held.lock();
        self.use_lease(leases, lease).is_some_and(|lease| lease.vote == (self.element(), term))
    }

    /// Returns `lease` if it is still valid, and triggers a renewal if one is due.
    fn use_lease(&self, leases: &Leases, lease: Option<Lease>) -> Option<Lease> {
        let age = lease.filter(|lease| self.vote() == Some(lease.vote)).map(|lease| lease.requested_at.elapsed());
        if age.is_none_or(|age| age >= RENEWAL_INTERVAL) {
            leases.renewal_requested.notify_one();
        }
        lease.filter(|_| age.is_some_and(|age| age < LEASE_DURATION))
    }

    /// Returns a future that waits until this leader has applied every commit that it has announced to followers, or
    /// `None` if it already has. A leader must await this future before it responds to any request, because a lease
    /// holder may already have shown those commits to its readers.
    pub fn await_announced_commits(&self) -> Option<BoxFuture<'static, ()>> {
        let announced_commit = self.inner.leases.as_ref()?.gate.announced_commit();
        (self.inner.leadership.last_applied() < announced_commit).then(|| {
            let (mut applied, stop) = (self.watch_applied(), self.inner.stop.clone());
            let is_applied = async move { applied.wait_for(|applied| *applied >= announced_commit).await.is_ok() };
            // A stopped element no longer leads, and its response will report that.
            stop.run_until_cancelled_owned(is_applied).map(drop).boxed()
        })
    }

    /// Requests a lease whenever a reader wants one.
    pub(crate) async fn renew_leases(self, leases: Arc<Leases>) {
        loop {
            leases.renewal_requested.notified().await;
            let requested_at = Instant::now();
            if let Ok(Some(lease)) = tokio::time::timeout(LEASE_DURATION, self.request_lease(requested_at)).await {
                *leases.held.lock() = Some(lease);
            }
            tokio::time::sleep_until(requested_at + RENEWAL_INTERVAL).await;
        }
    }

    async fn request_lease(&self, requested_at: Instant) -> Option<Lease> {
        let (holder, vote, voters) = (self.element(), self.vote()?, self.voters());
        let [voter_ids] = &voters.configs[..] else { return None };
        let request = Request { holder, vote, voters: voter_ids.contains(&holder).then(|| voter_ids.clone())? };
        let (body, mut promised) = (codec::to_bytes(&request), BTreeSet::from([holder, vote.0]));
        let request_promise = |voter: ElementId, instance| {
            let message = message_to(self.id(), voter, &body);
            let response = self.inner.host.peers().send(instance, Class::Consensus, service::LEASE, message);
            async move { Some((voter, codec::from_bytes::<Option<u64>>(&response.await.ok()?, "promise").ok()??)) }
        };
        // Ask the leader first. If it is gone, promises from the other voters would only delay the next election.
        let grant_index = match vote.0 {
            leader if leader == holder => self.grant(&request)?,
            leader => request_promise(leader, *voters.instances.get(&leader)?).await?.1,
        };
        let others = voters.iter().filter(|(voter, _)| !promised.contains(voter) && !voters.is_quorum(&promised));
        let mut responses: FuturesUnordered<_> =
            others.map(|(voter, instance)| request_promise(voter, instance)).collect();
        while !voters.is_quorum(&promised) {
            promised.extend(responses.next().await?.map(|(voter, _)| voter));
        }
        Some(Lease { vote, grant_index, requested_at })
    }

    /// Handles a holder's request. Responds with this element's last log index if the element gives its promise, and
    /// with `None` otherwise.
    pub(crate) fn handle_lease_request(&self, message: &Bytes) -> Result<Bytes, String> {
        let request: Request = codec::from_bytes(message, "request for a lease").map_err(|e| e.to_string())?;
        let promised_index = match request.vote.0 {
            leader if leader == self.element() => self.grant(&request),
            _ => self.inner.leases.as_ref().map(|_| self.last_index()),
        };
        Ok(codec::to_bytes(
            &promised_index.filter(|_| self.inner.log.promise_vote(request.vote, Instant::now() + PROMISE_DURATION)),
        ))
    }

    /// Waits until all leases have expired, so that promises do not block the election that follows a leadership
    /// transfer. Commits continue meanwhile. Returns whether any lease had been granted.
    pub(crate) async fn await_lease_expiry(&self) -> bool {
        let Some(expiry) = self.inner.leases.as_ref().and_then(|leases| leases.gate.close()) else { return false };
        tokio::time::sleep_until(expiry).await;
        true
    }

    /// The leader's part of a promise. Returns its last log index if it grants the lease.
    fn grant(&self, Request { holder, vote: (_, term), voters }: &Request) -> Option<u64> {
        let (gate, membership) = (&self.inner.leases.as_ref()?.gate, self.inner.membership());
        let agrees = self.term() == Some(*term) && membership.membership().get_joint_config()[..] == [voters.clone()];
        let membership_index = membership.log_id().as_ref().filter(|_| agrees)?.index;
        gate.grant_lease(*holder, *holder == self.element(), *term, membership_index, || self.last_index())
    }
}
