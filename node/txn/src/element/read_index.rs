//! Confirms leadership before a response that depends on data (rule 7, ReadIndex).
//!
//! A failed check returns [`Failure::NotLeader`], so the sender looks for another leader.

use super::ReplicaSet;
use crate::protocol::{Failure, LeaderCheck, SenderVote, Term};

/// Whether a request needs a quorum check.
#[derive(Clone, Copy, Debug)]
pub(super) enum QuorumCheck {
    /// No check, because the transaction validates later.
    Skip,
    /// The element must have led at some moment after the request was sent.
    Required(Option<SenderVote>),
    /// The same, unless the element has its short lease.
    UnlessLeased(Option<SenderVote>),
}

impl QuorumCheck {
    pub(super) fn of(check: LeaderCheck, sender_vote: Option<SenderVote>) -> QuorumCheck {
        match check {
            LeaderCheck::Skip => QuorumCheck::Skip,
            LeaderCheck::Quorum => QuorumCheck::Required(sender_vote),
            LeaderCheck::Lease => QuorumCheck::UnlessLeased(sender_vote),
        }
    }
}

impl ReplicaSet {
    /// Confirms that this element led in `term` at some moment after the call began.
    pub(super) async fn check_quorum(&self, term: Term) -> Result<(), Failure> {
        if self.options.faults.skip_quorum_check || self.log()?.check_quorum(term).await {
            Ok(())
        } else {
            Err(Failure::NotLeader { hint: None })
        }
    }

    /// Confirms leadership if the request needs it. Contacts the other voters only if the leader has no lease, and the
    /// Raft vote that came with the request does not form a quorum with the leader's own.
    pub(super) async fn check_quorum_if_required(&self, quorum_check: QuorumCheck, term: Term) -> Result<(), Failure> {
        if self.is_satisfied_without_messages(quorum_check, term) { Ok(()) } else { self.check_quorum(term).await }
    }

    pub(super) fn is_satisfied_without_messages(&self, quorum_check: QuorumCheck, term: Term) -> bool {
        let (QuorumCheck::Required(sender_vote) | QuorumCheck::UnlessLeased(sender_vote)) = quorum_check else {
            return true;
        };
        self.log().is_ok_and(|log| {
            sender_vote.is_some_and(|vote| log.is_confirmed_by(term, vote))
                || log.leads_by_lease(term)
                || (matches!(quorum_check, QuorumCheck::UnlessLeased(_)) && log.leads_by_short_lease(term))
        })
    }
}
