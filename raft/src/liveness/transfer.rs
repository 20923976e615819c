//! Leadership transfers: the mechanism behind every policy that moves a leader.
//!
//! A transfer cannot be undone, and a failed one costs an election. So the leader first checks the target, waits for
//! read leases to expire, and sends the target the leader's unreplicated state, such as locks.

use std::io::{self, ErrorKind};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;

use super::leadership_drain::{RESPONSE_TIMEOUT, Readiness, query_readiness};
use crate::failover::Trigger;
use crate::group::{Group, Inner, responded_recently};
use crate::messages::{message_to, service};
use crate::peers::Class;
use crate::types::{ElementId, UP_TO_DATE_LAG_MAX};

/// How long to wait for the next leader to take over.
const NEXT_LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// Replaces [`RESPONSE_TIMEOUT`] while `host_health` has found a problem on this host. The timeout is shorter because
/// the bulk connection may then have stalled, and the host's groups are blocked during the wait.
const IMPAIRED_RESPONSE_TIMEOUT: Duration = Duration::from_millis(200);

/// Whether a transfer still has to query the target's [`Readiness`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadinessCheck {
    Needed,
    Done,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransferOutcome {
    Accepted,
    /// A voter may accept later: it is only lagging, or slow to respond.
    NotYet,
    Declined,
}

impl Group {
    /// Transfers leadership to the voter `to`.
    ///
    /// Once the transfer begins, this element accepts no more proposals in this term, even if the target never takes
    /// over. So the transfer is refused unless this element leads and the target is responsive, ready and up to date.
    ///
    /// The error kind is [`ErrorKind::WouldBlock`] if retrying soon may succeed, and [`ErrorKind::ResourceBusy`] if the
    /// target is draining or unhealthy.
    pub async fn transfer_leader(&self, to: ElementId) -> Result<(), std::io::Error> {
        self.transfer_leader_if(to, std::future::ready(true).boxed()).await
    }

    /// Like [`Group::transfer_leader`], but awaits `is_approved` after all other checks have passed. If that returns
    /// `false`, the error kind is [`ErrorKind::Interrupted`].
    pub async fn transfer_leader_if(
        &self,
        to: ElementId,
        is_approved: BoxFuture<'_, bool>,
    ) -> Result<(), std::io::Error> {
        self.transfer(to, ReadinessCheck::Needed, is_approved).await
    }

    async fn transfer(
        &self,
        to: ElementId,
        check: ReadinessCheck,
        is_approved: BoxFuture<'_, bool>,
    ) -> Result<(), std::io::Error> {
        if to == self.inner.element {
            return Ok(());
        }
        self.check_transfer_target(to, check).await?;
        if tokio::join!(self.await_lease_expiry(), self.await_short_lease_expiry()) != (false, false) {
            self.check_transfer_target(to, check).await?;
        }
        if !is_approved.await {
            return Err(ErrorKind::Interrupted.into());
        }
        self.send_leader_state(to).await;
        self.inner.failover_tracker.record_trigger(Trigger::LeadershipTransfer);
        self.inner.quiescence.transfer_term.store(self.term().unwrap_or(0), std::sync::atomic::Ordering::Relaxed);
        self.inner.wake_members().await;
        self.inner.raft.trigger().transfer_leader(to).await.map_err(|e| std::io::Error::other(e.to_string()))
    }

    async fn check_transfer_target(&self, to: ElementId, check: ReadinessCheck) -> Result<(), std::io::Error> {
        self.inner.wake_members().await;
        let Inner { id, raft, .. } = &*self.inner;
        let refuse = |why: &str| Err(std::io::Error::other(format!("element {to} cannot take over {id}: {why}")));
        let metrics = raft.metrics().borrow_watched().clone();
        let (Some(replication), true) = (&metrics.replication, self.term().is_some()) else {
            return refuse("this element does not lead");
        };
        if !metrics.membership_config.voter_ids().any(|voter| voter == to) {
            return refuse("it is not a voter");
        }
        if self.is_known_witness(to) && !self.needs_witness_to_lead(&metrics) {
            return refuse("it is a witness");
        }
        let instance = self.inner.voters().instances.get(&to).copied();
        let unreachable = instance.is_none_or(|instance| self.inner.host.peers().unreachable(instance) == Some(true));
        if unreachable || !responded_recently(&metrics, to) {
            return refuse("it does not answer");
        }
        let refuse_as = |kind, why| refuse(why).map_err(|error| std::io::Error::new(kind, error));
        let readiness = async {
            let instance = instance.filter(|_| !self.is_witness() && check == ReadinessCheck::Needed)?;
            Some(query_readiness(self.inner.host.peers(), instance).await)
        };
        let (readiness, has_store) = tokio::join!(readiness, self.query_has_store(to));
        if has_store == Some(false) && !self.is_known_witness(to) {
            return refuse("its store is damaged");
        }
        if let Some(readiness) = readiness {
            match readiness {
                Some(Readiness::Draining) => return refuse_as(ErrorKind::ResourceBusy, "its instance is stopping"),
                Some(Readiness::Unhealthy) if self.inner.host.is_healthy() => {
                    return refuse_as(
                        ErrorKind::ResourceBusy,
                        "its disk is full, slow or not responding, or its network is impaired",
                    );
                }
                Some(Readiness::Slow)
                    if self.inner.host.is_healthy() && !self.inner.host.is_giving_up_leaderships() =>
                {
                    return refuse_as(
                        ErrorKind::ResourceBusy,
                        "its round trips take longer than the heartbeat interval",
                    );
                }
                Some(Readiness::Ready | Readiness::Unhealthy | Readiness::Slow) => {}
                None => return refuse_as(ErrorKind::WouldBlock, "it does not answer in time"),
            }
        }
        let stored = replication.get(&to).and_then(|id| id.as_ref().map(|id| id.index + 1)).unwrap_or(0);
        // A witness cannot send a snapshot, so it transfers only to a target that has the whole log.
        let slack = if self.is_witness() { 0 } else { UP_TO_DATE_LAG_MAX };
        if stored + slack < metrics.last_log_index.map_or(0, |index| index + 1) {
            return refuse_as(ErrorKind::WouldBlock, "it has not caught up with the leader");
        }
        Ok(())
    }

    /// Sends the state machine's unreplicated state to the next leader. A failure does not stop the transfer.
    async fn send_leader_state(&self, target: ElementId) {
        let instance = self.voters().instances.get(&target).copied();
        let (Some(instance), Some(state)) = (instance, self.inner.machine.export_leader_state().await) else { return };
        let message = message_to(self.id(), target, &state);
        let call = self.inner.host.peers().call(instance, Class::Bulk, service::LEADER_STATE, message);
        let limit =
            if self.inner.host.is_giving_up_leaderships() { IMPAIRED_RESPONSE_TIMEOUT } else { RESPONSE_TIMEOUT };
        if !matches!(tokio::time::timeout(limit, call).await, Ok(Ok(_))) {
            tracing::info!(group = %self.id(), to = target, "the next leader did not confirm that it has the locks");
        }
    }

    /// Offers leadership to each voter that satisfies `is_eligible`, until one accepts.
    pub(crate) async fn offer_leadership(&self, is_eligible: impl Fn(ElementId) -> bool) -> TransferOutcome {
        self.offer_leadership_with(is_eligible, ReadinessCheck::Needed).await
    }

    pub(crate) async fn offer_leadership_with(
        &self,
        is_eligible: impl Fn(ElementId) -> bool,
        check: ReadinessCheck,
    ) -> TransferOutcome {
        let own = self.element();
        let mut others: Vec<_> =
            self.voters().iter().map(|(voter, _)| voter).filter(|voter| *voter != own && is_eligible(*voter)).collect();
        // Vary the order by group, so that the groups do not all move to the same instance.
        let first = self.id().set as usize % others.len().max(1);
        others.rotate_left(first);
        let (mut leader, mut may_accept_later) = (self.watch_leader(), false);
        for target in others {
            match self.transfer(target, check, Box::pin(std::future::ready(true))).await {
                Ok(()) => {
                    tracing::info!(group = %self.id(), to = target, "handing over leadership");
                    let took_over = leader.wait_for(|leader| leader.is_some_and(|leader| leader != own));
                    drop(tokio::time::timeout(NEXT_LEADER_TIMEOUT, took_over).await);
                    return TransferOutcome::Accepted;
                }
                Err(error) => {
                    tracing::debug!(group = %self.id(), %error, "cannot hand over leadership yet");
                    may_accept_later |= error.kind() == io::ErrorKind::WouldBlock;
                }
            }
        }
        if may_accept_later { TransferOutcome::NotYet } else { TransferOutcome::Declined }
    }
}
