//! Confirms leadership before a response that depends on data (rule 7, ReadIndex).
//!
//! A failed check returns [`Failure::NotLeader`], so the sender looks for another leader.

use super::ReplicaSet;
use crate::protocol::{Failure, SenderVote, Term};

/// Whether a request needs a quorum check.
#[derive(Clone, Copy, Debug)]
pub(super) enum QuorumCheck {
    /// No check, because the transaction validates later.
    Skip,
    /// The element must have led at some moment after the request was sent.
    Required(Option<SenderVote>),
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
        match quorum_check {
            QuorumCheck::Skip => Ok(()),
            QuorumCheck::Required(Some(sender_vote)) if self.log()?.is_confirmed_by(term, sender_vote) => Ok(()),
            QuorumCheck::Required(_) if self.log()?.leads_by_lease(term) => Ok(()),
            QuorumCheck::Required(_) => self.check_quorum(term).await,
        }
    }
}
