//! An instance that is about to stop hands over what it leads, and is handed nothing more.
//!
//! A handover cannot be taken back, and one that is not taken up costs an election. So the leader asks first. A retiring instance still votes, and still
//! stands for election when nobody leads: a group never lacks a leader for its sake.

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

/// Asks whether an instance is retiring; the answer is one byte.
pub(crate) const SERVICE: u8 = 49;

/// How long that answer is waited for, and how long a successor.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
const NEXT_LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// An impaired host may well have a stalled bulk connection, and its groups stand still meanwhile.
const IMPAIRED_RESPONSE_TIMEOUT: Duration = Duration::from_millis(200);

/// How often, and at which interval, a witness looks whether the copy that it prefers has caught up.
const CATCH_UP_POLLS: u32 = 10;
const CATCH_UP_POLL: Duration = Duration::from_millis(50);

/// Whether this instance should be handed anything.
#[derive(Default)]
pub(crate) struct ReadinessFlags {
    pub(crate) is_draining: AtomicBool,
    pub(crate) is_unhealthy: AtomicBool,
    /// It is [giving up its leaderships](crate::impairment).
    pub(crate) is_impaired: AtomicBool,
    /// The reason is only that it is slow for most peers.
    pub(crate) is_only_slow: AtomicBool,
}

/// The answer. Older programs take all but 1 for the first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Readiness {
    Ready = 0,
    Draining = 1,
    Unhealthy = 2,
    /// No worse than a leader that is slow too, as all are in a grid that spans continents.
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

/// What an instance says; `None` if it says nothing in time.
pub(crate) async fn query_readiness(peers: &Peers, instance: InstanceId) -> Option<Readiness> {
    let response =
        tokio::time::timeout(RESPONSE_TIMEOUT, peers.call(instance, Class::Consensus, SERVICE, Bytes::new())).await;
    match response.ok()? {
        Ok(said) if said[..] == [Readiness::Draining as u8] => Some(Readiness::Draining),
        Ok(said) if said[..] == [Readiness::Unhealthy as u8] => Some(Readiness::Unhealthy),
        Ok(said) if said[..] == [Readiness::Slow as u8] => Some(Readiness::Slow),
        // Older programs do not know the question, and never retire.
        Ok(_) | Err(CallError::Refused { .. }) => Some(Readiness::Ready),
        Err(CallError::NotSent { .. } | CallError::Lost { .. }) => None,
    }
}

/// Whether a transfer still has to ask for the successor's [`Readiness`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Precheck {
    Needed,
    Done,
}

/// What came of offering leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransferOutcome {
    Accepted,
    /// One may take it that is only behind, or slow to answer.
    NotYet,
    Declined,
}

impl Group {
    /// Sends the state machine's unreplicated state to the successor. If that fails, the transfer goes on without it.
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

    /// Hands leadership to any voter that takes it, and waits a moment for that. `false` if it is worth trying again, because one is only behind or slow.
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

    /// The one other voter that is ready, if another responds and is not. A witness cannot serve, so it must hand over
    /// even to an impaired copy, but only after the sound one has had time to catch up.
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

    /// The same among the voters that are `is_eligible`.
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
        // So that not all groups go to the same instance.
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
