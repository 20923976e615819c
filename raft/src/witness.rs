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
use crate::group::{Group, responded_recently};
use crate::network::{message_to, service};
use crate::peers::Class;
use crate::types::{ElementId, Types};

/// How long a member may take to say what it holds.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

impl Group {
    /// Whether this element is one.
    pub fn is_witness(&self) -> bool {
        self.inner.machine.is_witness()
    }

    /// Says which members are witnesses. Only the choice of leaders rests on it, and how much log a witness keeps.
    pub fn set_witnesses(&self, witnesses: &[ElementId]) {
        witnesses.clone_into(&mut self.inner.witnesses.lock());
    }

    pub(crate) fn is_known_witness(&self, element: ElementId) -> bool {
        self.inner.witnesses.lock().contains(&element)
    }

    /// Whether this leader is giving up its leaderships and reaches no other replica. A witness may reach one, bring it
    /// up to date and hand over to it.
    pub(crate) fn needs_witness_to_lead(&self, metrics: &RaftMetrics<Types>) -> bool {
        let is_other_replica = |voter: &ElementId| *voter != self.element() && !self.is_known_witness(*voter);
        self.inner.host.is_giving_up_leaderships()
            && !metrics
                .membership_config
                .voter_ids()
                .filter(is_other_replica)
                .any(|voter| responded_recently(metrics, voter))
    }

    /// Index of the last entry that this element's log has let go of.
    pub fn purged_index(&self) -> Option<u64> {
        self.inner.log.purged_index()
    }

    /// Up to where entries are committed and on this element's disk: it will never ask for them again.
    pub(crate) fn durable_index(&self) -> Option<u64> {
        let applied = *self.watch_applied().borrow();
        self.inner.log.flushed_index().min(Some(applied))
    }

    /// Asks each member that is no witness up to where it needs no entries any more; `None` for one that does not say.
    pub async fn query_durable_indexes(&self) -> Vec<(ElementId, Option<u64>)> {
        let copies = self.members().into_iter().filter(|(element, _)| !self.is_known_witness(*element));
        let responses = copies.map(|(element, member)| async move {
            let call = self.inner.host.peers().call(
                member.instance,
                Class::Consensus,
                service::DURABLE_INDEX,
                message_to(self.id(), element, &[]),
            );
            let response = tokio::time::timeout(RESPONSE_TIMEOUT, call).await.ok().and_then(Result::ok);
            (element, response.and_then(|bytes| codec::from_bytes(&bytes, "what a member holds").ok()?))
        });
        join_all(responses).await
    }
}
