//! Proof that this element leads, without which nothing that depends on data is answered (rule 7).
//!
//! It fails as [`Failure::NotLeader`], after which the asker looks for another leader.

use super::ReplicaSet;
use crate::protocol::{Failure, Term, Voucher};

/// What a reader asks of the leader's standing.
#[derive(Clone, Copy, Debug)]
pub(super) enum QuorumCheck {
    /// Its transaction validates later.
    Skip,
    /// That it led at some moment after the request was sent.
    Required(Option<Voucher>),
}

impl ReplicaSet {
    /// Proof that this element led in the term at some moment after the call began.
    pub(super) async fn check_quorum(&self, term: Term) -> Result<(), Failure> {
        if self.options.faults.skip_quorum_check || self.log()?.check_quorum(term).await {
            Ok(())
        } else {
            Err(Failure::NotLeader { hint: None })
        }
    }

    /// The proof that a reader has asked for. Other voters are asked only if its voucher does not make a quorum, and
    /// the leader has no lease.
    pub(super) async fn check_quorum_if_required(&self, quorum_check: QuorumCheck, term: Term) -> Result<(), Failure> {
        match quorum_check {
            QuorumCheck::Skip => Ok(()),
            QuorumCheck::Required(Some(voucher)) if self.log()?.is_confirmed_by(term, voucher) => Ok(()),
            QuorumCheck::Required(_) if self.log()?.leads_by_lease(term) => Ok(()),
            QuorumCheck::Required(_) => self.check_quorum(term).await,
        }
    }
}
