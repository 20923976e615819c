//! Witnesses: voters that store the log but do not apply its commands.
//!
//! To Raft, a witness is an ordinary voter. It must be electable, because it may be the only surviving member that has
//! some committed entry. As leader it replicates its log, and the user of this crate then makes it step down.
//! Leadership is transferred to a witness only as a last resort.
//!
//! A witness receives only the log position of a snapshot, and never sends a snapshot. A member that needs entries that
//! the witness has purged must wait for another leader. So purging on a witness can cost time, but not correctness.
//!
//! An element whose store is damaged acts as a witness until it is repaired (see `repair`). The other members are not
//! told, and ask when it matters.

use std::time::Duration;

use futures::future::join_all;
use openraft::RaftMetrics;

use crate::codec;
use crate::group::{Group, responded_recently};
use crate::messages::{message_to, service};
use crate::peers::Class;
use crate::snapshot::{Request, Response};
use crate::types::{ElementId, Types};

/// The timeout for a member to respond to a query.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

impl Group {
    /// Whether this element is a witness.
    pub fn is_witness(&self) -> bool {
        self.inner.machine.is_witness()
    }

    /// Sets which members are witnesses. This affects only the choice of leaders, and how much log a witness keeps.
    pub fn set_witnesses(&self, witnesses: &[ElementId]) {
        witnesses.clone_into(&mut self.inner.witnesses.lock());
    }

    pub(crate) fn is_known_witness(&self, element: ElementId) -> bool {
        self.inner.witnesses.lock().contains(&element)
    }

    /// Whether this leader's host is giving up its leaderships and reaches no other full replica. A witness may still
    /// reach one. As leader, the witness can then bring that replica up to date and make it the leader.
    pub(crate) fn needs_witness_to_lead(&self, metrics: &RaftMetrics<Types>) -> bool {
        let is_other_replica = |voter: &ElementId| *voter != self.element() && !self.is_known_witness(*voter);
        self.inner.host.is_giving_up_leaderships()
            && !metrics
                .membership_config
                .voter_ids()
                .filter(is_other_replica)
                .any(|voter| responded_recently(metrics, voter))
    }

    /// Asks a member whether it applies commands, which neither a witness nor a damaged element does. `None` if it does
    /// not respond.
    pub async fn query_has_store(&self, member: ElementId) -> Option<bool> {
        let instance = *self.voters().instances.get(&member)?;
        let message = message_to(self.id(), member, &codec::to_bytes(&Request::Ready));
        let call = self.inner.host.peers().call(instance, Class::Consensus, service::SNAPSHOT, message);
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, call).await.ok()?.ok()?;
        Some(matches!(codec::from_bytes(&response, "snapshot answer").ok()?, Response::Ready))
    }

    /// Whether another voter has a store that this element's log can bring up to date. One that needs a snapshot could
    /// not get it once this element's store is out of use.
    pub async fn has_successor(&self) -> bool {
        for (member, index) in self.query_durable_indexes().await {
            if member != self.element()
                && self.voters().iter().any(|(voter, _)| voter == member)
                && index.is_some()
                && index >= self.purged_index()
                && self.query_has_store(member).await == Some(true)
            {
                return true;
            }
        }
        false
    }

    /// The index of the last entry purged from this element's log.
    pub fn purged_index(&self) -> Option<u64> {
        self.inner.log.purged_index()
    }

    /// The index up to which entries are committed and on this element's disk. No peer will have to send them again.
    pub(crate) fn durable_index(&self) -> Option<u64> {
        let applied = *self.watch_applied().borrow();
        self.inner.log.flushed_index().min(Some(applied))
    }

    /// Queries the durable index of each member that is not a witness. The index is `None` if the member does not
    /// report one.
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
            (element, response.and_then(|bytes| codec::from_bytes(&bytes, "durable index").ok()?))
        });
        join_all(responses).await
    }
}
