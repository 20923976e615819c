//! Leadership drain: an instance that is about to stop transfers its leaderships, and receives no new ones.
//!
//! A transfer cannot be undone, and a failed one costs an election. So a leader first queries the target's
//! [`Readiness`]. A draining instance still votes, and still campaigns when there is no leader, so draining never
//! leaves a group without one.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver as _;

use crate::group::{Group, responded_recently};
use crate::network::{message_to, service};
use crate::peers::{CallError, Class, Identity, Peers, Service};
use crate::types::{ElementId, InstanceId};

/// The service that reports an instance's [`Readiness`], as one byte.
pub(crate) const SERVICE: u8 = 49;

/// How long to wait for the target's response, and for the next leader to take over.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
const NEXT_LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// A shorter timeout for an impaired host. Its bulk connection may have stalled, and its groups are blocked meanwhile.
const IMPAIRED_RESPONSE_TIMEOUT: Duration = Duration::from_millis(200);

/// How often, and at what interval, a witness checks whether its preferred target has caught up.
const CATCH_UP_POLLS: u32 = 10;
const CATCH_UP_POLL: Duration = Duration::from_millis(50);

/// The conditions that determine whether this instance should receive leaderships.
#[derive(Default)]
pub(crate) struct ReadinessFlags {
    pub(crate) is_draining: AtomicBool,
    pub(crate) is_unhealthy: AtomicBool,
    /// Whether `liveness::host_health` has found a problem, and is transferring this instance's leaderships.
    pub(crate) is_impaired: AtomicBool,
    /// Whether that problem is only slow round trips to most peers.
    pub(crate) is_only_slow: AtomicBool,
}

/// Whether an instance can take over a leadership. Older binaries treat every value except 1 as `Ready`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Readiness {
    Ready = 0,
    Draining = 1,
    Unhealthy = 2,
    /// Round trips to most peers are slow. A leader that is slow too may still transfer here, since all instances are
    /// slow in a grid that spans continents.
    Slow = 3,
}

impl Service for ReadinessFlags {
    fn call(&self, _from: Identity, _message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let readiness =
            match [&self.is_draining, &self.is_unhealthy, &self.is_impaired].map(|flag| flag.load(Ordering::Relaxed)) {
                [true, ..] => Readiness::Draining,
                [false, false, false] => Readiness::Ready,
                [false, false, true] if self.is_only_slow.load(Ordering::Relaxed) => Readiness::Slow,
                [false, ..] => Readiness::Unhealthy,
            };
        Box::pin(std::future::ready(Ok(vec![readiness as u8].into())))
    }
}

/// Queries an instance's readiness. `None` if it does not respond in time.
pub(crate) async fn query_readiness(peers: &Peers, instance: InstanceId) -> Option<Readiness> {
    let response =
        tokio::time::timeout(RESPONSE_TIMEOUT, peers.call(instance, Class::Consensus, SERVICE, Bytes::new())).await;
    match response.ok()? {
        Ok(said) if said[..] == [Readiness::Draining as u8] => Some(Readiness::Draining),
        Ok(said) if said[..] == [Readiness::Unhealthy as u8] => Some(Readiness::Unhealthy),
        Ok(said) if said[..] == [Readiness::Slow as u8] => Some(Readiness::Slow),
        // Older binaries refuse the request because they lack the service. They never drain.
        Ok(_) | Err(CallError::Refused { .. }) => Some(Readiness::Ready),
        Err(CallError::NotSent { .. } | CallError::Lost { .. }) => None,
    }
}

/// Whether a transfer still has to query the target's [`Readiness`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Precheck {
    Needed,
    Done,
}

/// The result of offering leadership to other voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransferOutcome {
    Accepted,
    /// A voter may accept later: it is only lagging, or slow to respond.
    NotYet,
    Declined,
}

impl Group {
    /// Sends the state machine's unreplicated state to the next leader. If that fails, the transfer continues without
    /// it.
    pub(crate) async fn send_leader_state(&self, successor: ElementId) {
        let instance = self.voters().instances.get(&successor).copied();
        let (Some(instance), Some(state)) = (instance, self.inner.machine.export_leader_state().await) else { return };
        let message = message_to(self.id(), successor, &state);
        let call = self.inner.host.peers().call(instance, Class::Bulk, service::LEADER_STATE, message);
        let limit =
            if self.inner.host.is_giving_up_leaderships() { IMPAIRED_RESPONSE_TIMEOUT } else { RESPONSE_TIMEOUT };
        if !matches!(tokio::time::timeout(limit, call).await, Ok(Ok(_))) {
            tracing::info!(group = %self.id(), to = successor, "the next leader did not confirm that it has the locks");
        }
    }

    /// Transfers leadership to any suitable voter, and waits briefly for it to take over. Returns `false` if a retry
    /// may succeed, because a voter is only lagging or slow.
    pub async fn step_down(&self) -> bool {
        if self.is_witness()
            && let Some(ready) = self.only_ready_voter().await
        {
            for _ in 0..CATCH_UP_POLLS {
                match self.offer_leadership(|voter| voter == ready).await {
                    TransferOutcome::Accepted => return true,
                    TransferOutcome::NotYet => tokio::time::sleep(CATCH_UP_POLL).await,
                    TransferOutcome::Declined => break,
                }
            }
        }
        self.offer_leadership(|_| true).await != TransferOutcome::NotYet
    }

    /// If two other voters respond and exactly one of them is ready, returns that one. A witness cannot serve, so it
    /// must transfer even to an impaired replica, but it first gives the healthy one time to catch up.
    async fn only_ready_voter(&self) -> Option<ElementId> {
        let metrics = self.inner.raft.metrics().borrow_watched().clone();
        let responds =
            |(voter, _): &(ElementId, InstanceId)| *voter != self.element() && responded_recently(&metrics, *voter);
        let others: Vec<_> = self.voters().iter().filter(responds).collect();
        let [(one, one_at), (other, other_at)] = others[..] else { return None };
        let is_ready =
            async |instance| query_readiness(self.inner.host.peers(), instance).await == Some(Readiness::Ready);
        match tokio::join!(is_ready(one_at), is_ready(other_at)) {
            (true, false) => Some(one),
            (false, true) => Some(other),
            _ => None,
        }
    }

    /// Offers leadership to each voter that satisfies `is_eligible`, until one accepts.
    pub(crate) async fn offer_leadership(&self, is_eligible: impl Fn(ElementId) -> bool) -> TransferOutcome {
        self.offer_leadership_with(is_eligible, Precheck::Needed).await
    }

    pub(crate) async fn offer_leadership_with(
        &self,
        is_eligible: impl Fn(ElementId) -> bool,
        precheck: Precheck,
    ) -> TransferOutcome {
        let own = self.element();
        let mut others: Vec<_> =
            self.voters().iter().map(|(voter, _)| voter).filter(|voter| *voter != own && is_eligible(*voter)).collect();
        // Vary the order by group, so that the groups do not all move to the same instance.
        let first = self.id().set as usize % others.len().max(1);
        others.rotate_left(first);
        let (mut leader, mut behind) = (self.watch_leader(), false);
        for successor in others {
            match self.transfer(successor, precheck, Box::pin(std::future::ready(true))).await {
                Ok(()) => {
                    tracing::info!(group = %self.id(), to = successor, "handing over leadership");
                    let succeeded = leader.wait_for(|leader| leader.is_some_and(|leader| leader != own));
                    drop(tokio::time::timeout(NEXT_LEADER_TIMEOUT, succeeded).await);
                    return TransferOutcome::Accepted;
                }
                Err(error) => {
                    tracing::debug!(group = %self.id(), %error, "cannot hand over leadership yet");
                    behind |= error.kind() == io::ErrorKind::WouldBlock;
                }
            }
        }
        if behind { TransferOutcome::NotYet } else { TransferOutcome::Declined }
    }
}
