//! Makes a leader that has lost its quorum pause its messages periodically. Otherwise the followers that it still
//! reaches would never vote for another candidate.
//!
//! openraft has such pauses too, but it would mistake a [quiescent](super::quiescence) group for one without a quorum,
//! and delay the next write.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{Instant as _, RaftMetrics};
use tokio::time::Instant;

use crate::liveness_state::Quiescence;
use crate::types::Types;

/// The length of a pause, and of the time between pauses, as a multiple of the leader lease (the time for which a
/// follower refuses to vote after a message from its leader). A pause must cover that lease plus the follower's longest
/// election timeout.
const PAUSE_LEASES: u32 = 2;

/// Decides when the leader of one group must not send.
pub(crate) struct QuorumLoss {
    /// The group's metrics. Set as soon as openraft runs.
    pub(crate) metrics: OnceLock<WatchReceiverOf<Types, RaftMetrics<Types>>>,
    pub(crate) quiescence: Arc<Quiescence>,
    pub(crate) leader_lease: Duration,
}

impl QuorumLoss {
    /// Whether a leader that began to replicate at `since` must pause now.
    pub(crate) fn is_pausing(&self, since: Instant) -> bool {
        let Some(metrics) = self.metrics.get() else { return false };
        let confirmed = self.quiescence.time_since_quorum();
        let metrics = metrics.borrow_watched();
        let acknowledged = metrics.last_quorum_acked.map(|at| at.elapsed());
        let without_quorum = acknowledged.into_iter().chain(confirmed).fold(since.elapsed(), Duration::min);
        is_in_pause(without_quorum, self.leader_lease) && !is_sole_voter(&metrics)
    }
}

fn is_in_pause(without_quorum: Duration, leader_lease: Duration) -> bool {
    let period = (leader_lease * PAUSE_LEASES).as_nanos();
    without_quorum.checked_sub(leader_lease).is_some_and(|lost| (lost.as_nanos() / period).is_multiple_of(2))
}

/// Whether the element that `metrics` belongs to is a quorum by itself.
pub(crate) fn is_sole_voter(metrics: &RaftMetrics<Types>) -> bool {
    metrics.membership_config.membership().get_joint_config().iter().flatten().all(|voter| *voter == metrics.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_pause_begins_when_the_lease_ends() {
        let pauses = |ms| is_in_pause(Duration::from_millis(ms), Duration::from_millis(600));
        assert_eq!([0, 599, 600, 1799, 1800, 2999, 3000].map(pauses), [false, false, true, true, false, false, true]);
    }
}
