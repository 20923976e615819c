//! Leadership drain: an instance that is about to stop transfers its leaderships, and receives no new ones.
//!
//! Before a transfer, the leader queries the target's [`Readiness`], and avoids a draining target. A draining instance
//! still votes, and still campaigns when there is no leader, so draining never leaves a group without a leader.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;

use super::transfer::TransferOutcome;
use crate::group::{Group, responded_recently};
use crate::liveness_state::ReadinessFlags;
use crate::peers::{CallError, Class, Identity, Peers, Service};
use crate::types::{ElementId, InstanceId};

/// The service that reports an instance's [`Readiness`], as one byte.
pub(crate) const SERVICE: u8 = 49;

/// How long to wait for the response of a transfer's target.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How often, and at what interval, a witness checks whether its preferred target has caught up.
const CATCH_UP_POLLS: u32 = 10;
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Whether an instance can take over a leadership. Older binaries treat every value except 1 as `Ready`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Readiness {
    Ready = 0,
    Draining = 1,
    Unhealthy = 2,
    /// Round trips to most peers are slow. A leader that is slow too may still transfer its leadership to this
    /// instance, since all instances are slow in a grid that spans continents.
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
        Ok(bytes) if bytes[..] == [Readiness::Draining as u8] => Some(Readiness::Draining),
        Ok(bytes) if bytes[..] == [Readiness::Unhealthy as u8] => Some(Readiness::Unhealthy),
        Ok(bytes) if bytes[..] == [Readiness::Slow as u8] => Some(Readiness::Slow),
        // Older binaries refuse the request because they lack the service. They never drain.
        Ok(_) | Err(CallError::Refused { .. }) => Some(Readiness::Ready),
        Err(CallError::NotSent { .. } | CallError::Lost { .. }) => None,
    }
}

impl Group {
    /// Transfers leadership to any suitable voter, and waits briefly for it to take over. Returns `false` if a retry
    /// may succeed, because a voter is only lagging or slow.
    pub async fn step_down(&self) -> bool {
        if self.is_witness()
            && let Some(ready) = self.only_ready_voter().await
        {
            for _ in 0..CATCH_UP_POLLS {
                match self.offer_leadership(|voter| voter == ready).await {
                    TransferOutcome::Accepted => return true,
                    TransferOutcome::NotYet => tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await,
                    TransferOutcome::Declined => break,
                }
            }
        }
        self.offer_leadership(|_| true).await != TransferOutcome::NotYet
    }

    /// If two other voters respond and exactly one of them is `Ready`, returns that voter. A witness that leads waits
    /// briefly for this voter to catch up. After that it transfers leadership even to a voter that is not ready,
    /// because a witness cannot serve requests.
    async fn only_ready_voter(&self) -> Option<ElementId> {
        let metrics = self.inner.raft.metrics().borrow_watched().clone();
        let responds =
            |(voter, _): &(ElementId, InstanceId)| *voter != self.element() && responded_recently(&metrics, *voter);
        let others: Vec<_> = self.voters().iter().filter(responds).collect();
        let [(one, one_instance), (other, other_instance)] = others[..] else { return None };
        let is_ready =
            async |instance| query_readiness(self.inner.host.peers(), instance).await == Some(Readiness::Ready);
        match tokio::join!(is_ready(one_instance), is_ready(other_instance)) {
            (true, false) => Some(one),
            (false, true) => Some(other),
            _ => None,
        }
    }
}
