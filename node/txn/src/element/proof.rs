//! Proof that this element leads, without which nothing that depends on data is answered (rule 7).
//!
//! It fails as [`Failure::NotLeader`], after which the asker looks for another leader.

use super::ReplicaSet;
use crate::protocol::{Failure, Term, Voucher};

/// What a reader asks of the leader's standing.
#[derive(Clone, Copy, Debug)]
pub(super) enum Proof {
    /// Its transaction validates later.
    Unwanted,
    /// That it led at some moment after the request was sent.
    Wanted(Option<Voucher>),
}

impl ReplicaSet {
    /// Proof that this element led in the term at some moment after the call began.
    pub(super) async fn prove(&self, term: Term) -> Result<(), Failure> {
        if self.options.breaks.proof || self.log()?.prove(term).await {
            Ok(())
        } else {
            Err(Failure::NotLeader { hint: None })
        }
    }

    /// The proof that a reader has asked for. Other voters are asked only if its voucher does not make a quorum, and
    /// the leader has no lease.
    pub(super) async fn give(&self, proof: Proof, term: Term) -> Result<(), Failure> {
        match proof {
            Proof::Unwanted => Ok(()),
            Proof::Wanted(Some(voucher)) if self.log()?.is_proved_by(term, voucher) => Ok(()),
            Proof::Wanted(_) if self.log()?.leads_by_lease(term) => Ok(()),
            Proof::Wanted(_) => self.prove(term).await,
        }
    }
}
