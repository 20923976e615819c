//! A follower whose disk is slow still answers heartbeats in time.
//!
//! openraft answers one only when all that the follower took before is on its disk; where that takes as long as the lease, a healthy leader refuses
//! proposals. But a heartbeat asks no more than the follower has acknowledged already, to the same leader: that answer may be given again at once, as
//! long as its vote is the same. Behind a disk that hangs it is not, so that the leader finds out.

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;

use crate::types::{ElementId, Types};

/// A write that has waited for so long hangs.
const HUNG_WRITE: Duration = Duration::from_secs(2);

/// For so long openraft's own answer is waited for.
pub(crate) const APPEND_WAIT: Duration = Duration::from_millis(30);

/// Whether a disk hangs whose current write has taken so long.
pub(crate) fn is_hung(writing: Option<Duration>) -> bool {
    writing >= Some(HUNG_WRITE)
}

/// A leader and its term.
type Leader = (ElementId, u64);

/// Up to where a follower has told a leader that it has its log.
#[derive(Default)]
pub(crate) struct Acknowledged(Mutex<Option<(Leader, u64)>>);

/// Whose request it is, and up to where success acknowledges the log.
pub(crate) fn acknowledged_position(request: &AppendEntriesRequest<Types>) -> Option<(Leader, u64)> {
    let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)?;
    Some(((request.vote.leader_id.voted_for, request.vote.leader_id.term), last.index))
}

impl Acknowledged {
    pub(crate) fn note(&self, (leader, index): (Leader, u64)) {
        let mut known = self.0.lock();
        if known.is_none_or(|((_, term), up_to)| (term, up_to) < (leader.1, index)) {
            *known = Some((leader, index));
        }
    }

    /// Whether success may be said without asking openraft, by a follower with this `vote` whose disk has been `writing` for so long.
    pub(crate) fn covers(
        &self,
        (leader, index): (Leader, u64),
        vote: Option<Leader>,
        writing: Option<Duration>,
    ) -> bool {
        vote == Some(leader)
            && !is_hung(writing)
            && self.0.lock().is_some_and(|(known, up_to)| known == leader && index <= up_to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_acknowledged_position_is_acknowledged_again() {
        let (acknowledged, leader, slow) = (Acknowledged::default(), (3, 7), Some(Duration::from_secs(1)));
        [(leader, 20), (leader, 10), ((2, 6), 99)].into_iter().for_each(|ack| acknowledged.note(ack));
        assert!(acknowledged.covers((leader, 20), Some(leader), slow));
        assert!(!acknowledged.covers((leader, 21), Some(leader), slow));
        assert!(!acknowledged.covers((leader, 20), Some((1, 8)), slow));
        assert!(!acknowledged.covers(((1, 8), 20), Some((1, 8)), slow));
        assert!(!acknowledged.covers((leader, 20), Some(leader), Some(HUNG_WRITE)));
    }
}
