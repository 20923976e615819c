//! Read leases: for a moment an element knows by itself whether it has all that is committed (rule 27 in
//! `docs/internals/transactions.md`).
//!
//! A *holder* asks the leader, and other voters if that is no quorum. Each promises not to change its vote for [`PROMISE_DURATION`], so no other leader can come; the leader also promises to
//! commit nothing that the holder lacks ([`CommitGate`]), and names the end of its log. With promises of a quorum, the leader among them, the holder has a lease
//! until [`LEASE_DURATION`] after it *asked*, or until it changes its own vote. This is the one place where clocks are trusted: to run, and at rates that differ by
//! less than a tenth.
//!
//! The leader can be a holder too. Its lease then stands in for the quorum check of a read, under writes as well.
//!
//! Leases are asked for only while somebody could use one. Whatever goes wrong, there is none, and readers ask the leader.

mod gate;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::codec;
use crate::group::Group;
use crate::network::{message_to, service};
use crate::peers::Class;
use crate::types::ElementId;
pub(crate) use gate::CommitGate;

/// How long a holder relies on promises, and how long they are kept.
const LEASE_DURATION: Duration = Duration::from_millis(360);
pub(crate) const PROMISE_DURATION: Duration = Duration::from_millis(400);

/// Between two requests for one.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(120);

/// What an element of an instance with leases has for them.
#[derive(Default)]
pub(crate) struct Leases {
    held: Mutex<Option<Lease>>,
    wanted: Notify,
    pub(crate) gate: CommitGate,
}

#[derive(Clone, Copy)]
struct Lease {
    /// The leader and its term.
    vote: (ElementId, u64),
    /// Later entries are committed only when this element has them.
    floor: u64,
    requested_at: Instant,
}

#[derive(Serialize, Deserialize)]
struct Request {
    holder: ElementId,
    vote: (ElementId, u64),
    /// Among whom the holder looks for a quorum.
    voters: BTreeSet<ElementId>,
}

impl Group {
    /// Whether this element has applied all that was committed when the call began. Asks nobody: without a lease it does not know, and says no.
    pub fn is_current(&self) -> bool {
        let Some(leases) = &self.inner.leases else { return false };
        let (lease, last) = (*leases.held.lock(), self.last_index());
        let applied = self.inner.leadership.last_applied();
        // In this order: the lease must still have held when the log was looked at.
        applied >= last && self.use_lease(leases, lease).is_some_and(|lease| applied >= lease.floor)
    }

    /// Whether this element leads in `term` now, by the promises of a quorum. Asks nobody, and says no without a lease.
    pub fn leads_by_lease(&self, term: u64) -> bool {
        let Some(leases) = &self.inner.leases else { return false };
        let lease = *leases.held.lock();
        self.use_lease(leases, lease).is_some_and(|lease| lease.vote == (self.element(), term))
    }

    /// Returns a lease if it holds now, and has it renewed if that is due.
    fn use_lease(&self, leases: &Leases, lease: Option<Lease>) -> Option<Lease> {
        let age = lease.filter(|lease| self.vote() == Some(lease.vote)).map(|lease| lease.requested_at.elapsed());
        if age.is_none_or(|age| age >= RENEWAL_INTERVAL) {
            leases.wanted.notify_one();
        }
        lease.filter(|_| age.is_some_and(|age| age < LEASE_DURATION))
    }

    /// What a leader has to wait for before it answers anything: a holder may have shown its readers what is committed and not applied here yet.
    pub fn await_announced_commits(&self) -> Option<BoxFuture<'static, ()>> {
        let announced_commit = self.inner.leases.as_ref()?.gate.announced_commit();
        (self.inner.leadership.last_applied() < announced_commit).then(|| {
            let (mut applied, stop) = (self.watch_applied(), self.inner.stop.clone());
            let is_applied = async move { applied.wait_for(|applied| *applied >= announced_commit).await.is_ok() };
            // One that has stopped leads no more, and answers so.
            stop.run_until_cancelled_owned(is_applied).map(drop).boxed()
        })
    }

    /// Asks for a lease whenever one is wanted.
    pub(crate) async fn renew_leases(self, leases: Arc<Leases>) {
        loop {
            leases.wanted.notified().await;
            let asked = Instant::now();
            if let Ok(Some(lease)) = tokio::time::timeout(LEASE_DURATION, self.request_lease(asked)).await {
                *leases.held.lock() = Some(lease);
            }
            tokio::time::sleep_until(asked + RENEWAL_INTERVAL).await;
        }
    }

    async fn request_lease(&self, asked: Instant) -> Option<Lease> {
        let (holder, vote, voters) = (self.element(), self.vote()?, self.voters());
        let [all] = &voters.configs[..] else { return None };
        let request = Request { holder, vote, voters: all.contains(&holder).then(|| all.clone())? };
        let (body, mut promised) = (codec::to_bytes(&request), BTreeSet::from([holder, vote.0]));
        let request_promise = |voter: ElementId, instance| {
            let message = message_to(self.id(), voter, &body);
            let response = self.inner.host.peers().send(instance, Class::Consensus, service::LEASE, message);
            async move { Some((voter, codec::from_bytes::<Option<u64>>(&response.await.ok()?, "promise").ok()??)) }
        };
        // The leader first: promises to keep the vote for one that is gone would only delay its successor.
        let floor = match vote.0 {
            leader if leader == holder => self.grant(&request)?,
            leader => request_promise(leader, *voters.instances.get(&leader)?).await?.1,
        };
        let others = voters.iter().filter(|(voter, _)| !promised.contains(voter) && !voters.is_quorum(&promised));
        let mut responses: FuturesUnordered<_> =
            others.map(|(voter, instance)| request_promise(voter, instance)).collect();
        while !voters.is_quorum(&promised) {
            promised.extend(responses.next().await?.map(|(voter, _)| voter));
        }
        Some(Lease { vote, floor, requested_at: asked })
    }

    /// Answers a holder: with the end of this element's log if it promises.
    pub(crate) fn handle_lease_request(&self, message: &Bytes) -> Result<Bytes, String> {
        let request: Request = codec::from_bytes(message, "request for a lease").map_err(|e| e.to_string())?;
        let end = match request.vote.0 {
            leader if leader == self.element() => self.grant(&request),
            _ => self.inner.leases.as_ref().map(|_| self.last_index()),
        };
        Ok(codec::to_bytes(
            &end.filter(|_| self.inner.log.promise_vote(request.vote, Instant::now() + PROMISE_DURATION)),
        ))
    }

    /// Before a handover: lets all leases run out, while commits still go on, so that the election waits for no promise. Whether there may have been any.
    pub(crate) async fn await_lease_expiry(&self) -> bool {
        let Some(end) = self.inner.leases.as_ref().and_then(|leases| leases.gate.close()) else { return false };
        tokio::time::sleep_until(end).await;
        true
    }

    /// The leader's part of a promise.
    fn grant(&self, Request { holder, vote: (_, term), voters }: &Request) -> Option<u64> {
        let (gate, membership) = (&self.inner.leases.as_ref()?.gate, self.inner.membership());
        let agrees = self.term() == Some(*term) && membership.membership().get_joint_config()[..] == [voters.clone()];
        let since = membership.log_id().as_ref().filter(|_| agrees)?.index;
        gate.grant_lease(*holder, *holder == self.element(), *term, since, || self.last_index())
    }
}
