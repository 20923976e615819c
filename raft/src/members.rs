//! Bringing a group to the members that are wanted, one step at a time.
//!
//! Each step is chosen from the membership as it is, so whoever leads next goes on where another stopped, and what is wanted may change between
//! two steps. The voters change only once every newcomer has caught up: one that never comes costs no majority. They change by one joint
//! step from those that are to those that are wanted, with no other majority in between.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::{ChangeMembers, RaftMetrics};

use crate::group::{Group, UP_TO_DATE_LAG_MAX, responded_recently};
use crate::leadership_drain::TransferOutcome;
use crate::types::{ElementId, InstanceId, Member, Types};

/// How long a member that keeps up may take for an entry.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// The last entry that a leader knows to be on a member's disk.
pub(crate) fn matched(metrics: &RaftMetrics<Types>, member: ElementId) -> Option<u64> {
    Some(metrics.replication.as_ref()?.get(&member)?.as_ref()?.index)
}

impl Group {
    /// Takes a step towards these voters and no other members; `true` if they are committed and none is needed. Only on the leader; one that is not among
    /// them hands over before the voters change if it can, else afterwards. Without a majority it waits; it may be given up at any moment.
    ///
    /// `needs_all`: no newcomer makes up for what those that go hold, so the voters that stay have to be up to date too.
    pub fn step_membership<'a>(
        &'a self,
        wanted: &'a BTreeMap<ElementId, Member>,
        needs_all: bool,
    ) -> BoxFuture<'a, Result<bool, io::Error>> {
        Box::pin(async move {
            self.inner.wake_members().await;
            let metrics = self.inner.raft.metrics().borrow_watched().clone();
            let members = metrics.membership_config.membership();
            let changed_at = metrics.membership_config.log_id().as_ref().map_or(0, |id| id.index);
            if changed_at > *self.watch_applied().borrow() {
                return Ok(false);
            }
            let needed = changed_at.max(self.last_index().saturating_sub(UP_TO_DATE_LAG_MAX));
            let may_vote = |id: &ElementId| {
                members.voter_ids().any(|voter| voter == *id) || matched(&metrics, *id) >= Some(needed)
            };
            let own = self.element();
            let responsive = wanted.keys().filter(|id| **id == own || responded_recently(&metrics, **id)).count();
            let (ready, stays) = (wanted.keys().all(may_vote), wanted.contains_key(&own));
            let voters: BTreeSet<ElementId> = wanted.keys().copied().collect();
            let unwanted: BTreeSet<ElementId> =
                members.non_write_voter_ids().filter(|id| *id != own && !wanted.contains_key(id)).collect();
            let mut missing = wanted.clone();
            missing.retain(|id, _| members.get_node(id).is_none());
            let change = if ready && members.get_joint_config().iter().ne([&voters]) {
                // A joint step that the new voters cannot commit would stop the group.
                if responsive * 2 <= wanted.len()
                    || (needs_all && members.get_joint_config().len() == 1 && !self.await_caught_up(&voters).await)
                    || (!stays && self.offer_leadership(|id| voters.contains(&id)).await != TransferOutcome::Declined)
                {
                    return Ok(false);
                }
                ChangeMembers::ReplaceAllVoters(voters)
            } else if !unwanted.is_empty() {
                ChangeMembers::RemoveNodes(unwanted)
            } else if !missing.is_empty() {
                ChangeMembers::AddNodes(missing)
            } else {
                if ready && !stays {
                    self.step_down().await;
                }
                return Ok(ready && stays);
            };
            // A leader that goes stays as a learner, or it would never hear of its successor.
            let changed = self.inner.raft.change_membership(change, !stays).await;
            changed
                .map(|_| false)
                .map_err(|error| io::Error::other(format!("change members of {}: {error}", self.id())))
        })
    }

    /// Whether all that is committed now is soon on the disks of these members. One whose disk hangs still answers.
    async fn await_caught_up(&self, members: &BTreeSet<ElementId>) -> bool {
        let committed = Some(*self.watch_applied().borrow());
        let have_it = |metrics: &RaftMetrics<Types>| members.iter().all(|id| matched(metrics, *id) >= committed);
        self.inner.raft.wait(Some(CATCH_UP_TIMEOUT)).metrics(have_it, "those that stay are up to date").await.is_ok()
    }

    /// Whether an element votes in the newest membership, or in the one that it leads to if it is a step between two.
    pub fn is_target_voter(&self, element: ElementId) -> bool {
        self.voters().configs.last().is_some_and(|voters| voters.contains(&element))
    }

    /// Limits the copies that this element sends to newcomers to so many bytes a second together; 0: any.
    pub fn limit_snapshot_bandwidth(&self, new_members: Vec<ElementId>, bandwidth: u64) {
        self.inner.outgoing_snapshots.limit(new_members, bandwidth);
    }

    /// Whether this element would fill a newcomer by a copy, rather than by all of its log.
    pub fn seeds_by_snapshot(&self) -> bool {
        self.inner.log.purged_index().is_some()
    }

    /// Sees to it that it would.
    pub async fn force_seeding_by_snapshot(&self) -> Result<(), io::Error> {
        if self.seeds_by_snapshot() {
            return Ok(());
        }
        // The first entry is enough to be missed, and members that are behind still find theirs.
        let applied = *self.watch_applied().borrow();
        self.flush_and_purge(applied.saturating_sub(1)).await
    }

    /// The instances of the voters as this element knows them: one set, or two during a change. A leader needs a majority of each.
    pub fn voter_instance_sets(&self) -> Vec<BTreeSet<InstanceId>> {
        let voters = self.voters();
        let instances =
            |ids: &BTreeSet<ElementId>| ids.iter().filter_map(|id| voters.instances.get(id)).copied().collect();
        voters.configs.iter().map(instances).collect()
    }
}
