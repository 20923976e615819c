//! Lets a follower with a slow disk still acknowledge heartbeats in time.
//!
//! openraft acknowledges a heartbeat only after all earlier appends are on disk. If that takes as long as the leader
//! lease, a healthy leader starts to reject proposals. But a heartbeat covers only entries that the follower has
//! already acknowledged to the same leader. So the follower may repeat that acknowledgement at once, as long as its
//! vote is unchanged. It stops doing so when its disk hangs, so that the leader notices.

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;

use crate::liveness_state::{LastAcknowledgement, LeaderAndTerm};
use crate::types::Types;

/// A follower considers its disk hung once a write has waited this long.
const HUNG_WRITE: Duration = Duration::from_secs(2);

/// How long to wait for openraft's own response before repeating an acknowledgement.
pub(crate) const APPEND_WAIT: Duration = Duration::from_millis(30);

pub(crate) fn is_hung(write_duration: Option<Duration>) -> bool {
    write_duration >= Some(HUNG_WRITE)
}

/// The request's leader, and the index that a successful response acknowledges.
pub(crate) fn acknowledged_position(request: &AppendEntriesRequest<Types>) -> Option<(LeaderAndTerm, u64)> {
    let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)?;
    Some(((request.vote.leader_id.voted_for, request.vote.leader_id.term), last.index))
}

impl LastAcknowledgement {
    pub(crate) fn note(&self, (leader, index): (LeaderAndTerm, u64)) {
        let mut known = self.0.lock();
        if known.is_none_or(|((_, term), up_to)| (term, up_to) < (leader.1, index)) {
            *known = Some((leader, index));
        }
    }

    /// Whether the follower may acknowledge `index` to `leader` without waiting for openraft. `vote` is its current
    /// vote, and `write_duration` is the duration of its current disk write.
    pub(crate) fn covers(
        &self,
        (leader, index): (LeaderAndTerm, u64),
        vote: Option<LeaderAndTerm>,
        write_duration: Option<Duration>,
    ) -> bool {
        vote == Some(leader)
            && !is_hung(write_duration)
            && self.0.lock().is_some_and(|(known, up_to)| known == leader && index <= up_to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_acknowledged_position_is_acknowledged_again() {
        let (acknowledged, leader, slow) = (LastAcknowledgement::default(), (3, 7), Some(Duration::from_secs(1)));
        [(leader, 20), (leader, 10), ((2, 6), 99)].into_iter().for_each(|ack| acknowledged.note(ack));
        assert!(acknowledged.covers((leader, 20), Some(leader), slow));
        assert!(!acknowledged.covers((leader, 21), Some(leader), slow));
        assert!(!acknowledged.covers((leader, 20), Some((1, 8)), slow));
        assert!(!acknowledged.covers(((1, 8), 20), Some((1, 8)), slow));
        assert!(!acknowledged.covers((leader, 20), Some(leader), Some(HUNG_WRITE)));
    }
}
