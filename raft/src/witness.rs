//! Witnesses: voters that keep the log and apply none of it.
//!
//! To Raft a witness is a voter like any other. It has to be electable, since it may be the only one left with a committed entry; as leader it
//! replicates, and its owner has it hand over. It is handed the leadership only as a last resort.
//! In place of a copy it takes the position alone, and it never gives one: a member that needs what the witness has
//! purged waits for another, so purging can cost time but no correctness.

use std::time::Duration;

use futures::future::join_all;
use openraft::RaftMetrics;

use crate::codec;
use crate::group::{Group, was_heard};
use crate::network::{address, service};
use crate::peers::Class;
use crate::types::{ElementId, Types};

/// How long a member may take to say what it holds.
const ANSWER_MAX: Duration = Duration::from_millis(500);

impl Group {
    /// Whether this element is one.
    pub fn is_witness(&self) -> bool {
        self.inner.machine.is_witness()
    }

    /// Says which members are witnesses. Only the choice of leaders rests on it, and how much log a witness keeps.
    pub fn set_witnesses(&self, witnesses: &[ElementId]) {
        witnesses.clone_into(&mut self.inner.witnesses.lock());
    }

    pub(crate) fn knows_as_witness(&self, element: ElementId) -> bool {
        self.inner.witnesses.lock().contains(&element)
    }

    /// Whether this leader is giving up its leaderships and reaches no other replica. A witness may reach one, bring it
    /// up to date and hand over to it.
    pub(crate) fn needs_witness_to_lead(&self, metrics: &RaftMetrics<Types>) -> bool {
        let is_other_replica = |voter: &ElementId| *voter != self.element() && !self.knows_as_witness(*voter);
        self.inner.host.is_giving_up_leaderships()
            && !metrics.membership_config.voter_ids().filter(is_other_replica).any(|voter| was_heard(metrics, voter))
    }

    /// Index of the last entry that this element's log has let go of.
    pub fn purged_index(&self) -> Option<u64> {
        self.inner.log.purged_index()
    }

    /// Up to where entries are committed and on this element's disk: it will never ask for them again.
    pub(crate) fn held(&self) -> Option<u64> {
        let applied = *self.watch_applied().borrow();
        self.inner.log.flushed_index().min(Some(applied))
    }

    /// Asks each member that is no witness up to where it needs no entries any more; `None` for one that does not say.
    pub async fn ask_holdings(&self) -> Vec<(ElementId, Option<u64>)> {
        let copies = self.members().into_iter().filter(|(element, _)| !self.knows_as_witness(*element));
        let answers = copies.map(|(element, member)| async move {
            let call = self.inner.host.peers().call(
                member.instance,
                Class::Consensus,
                service::HELD,
                address(self.id(), element, &[]),
            );
            let answer = tokio::time::timeout(ANSWER_MAX, call).await.ok().and_then(Result::ok);
            (element, answer.and_then(|bytes| codec::from_bytes(&bytes, "what a member holds").ok()?))
        });
        join_all(answers).await
    }
}
