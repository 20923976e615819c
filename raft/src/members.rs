//! Changes a group's membership to a desired one, one step at a time.
//!
//! Each step is derived from the current membership. So a new leader continues where the old one stopped, and the
//! desired membership may change between steps.
//!
//! The voters change only after every new member has caught up, so a member that never starts cannot cost the group its
//! quorum. They change in a single joint-consensus step, with no intermediate set of voters.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use openraft::async_runtime::WatchReceiver;
use openraft::{ChangeMembers, RaftMetrics};

use crate::group::{Group, matched, responded_recently};
use crate::liveness::transfer::TransferOutcome;
use crate::types::{ElementId, InstanceId, Member, Types, UP_TO_DATE_LAG_MAX};

/// How long an up-to-date member may take to store an entry.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

impl Group {
    /// Replaces the member `remove` with the new element `add`, which first joins as a learner and catches up. There is
    /// no time limit. Call it on the leader. It may be cancelled and called again, also with a different new element.
    pub async fn replace_member(
        &self,
        remove: ElementId,
        add: ElementId,
        member: Member,
    ) -> Result<(), std::io::Error> {
        let fail =
            |e: &dyn std::fmt::Display| std::io::Error::other(format!("change members of {}: {e}", self.inner.id));
        let raft = &self.inner.raft;
        self.inner.wake_for_writes().await;
        let join_index = raft.add_learner(add, member, false).await.map_err(|e| fail(&e))?.log_id.index;
        let caught_up = |metrics: &RaftMetrics<Types>| {
            let matched_index =
                metrics.replication.as_ref().map(|all| all.get(&add).and_then(|id| id.as_ref()).map(|id| id.index));
            // Missing replication metrics mean that this element no longer leads. The change below is then refused.
            matched_index.is_none_or(|index| index >= Some(join_index))
        };
        raft.wait(None).metrics(caught_up, "the new element has caught up").await.map_err(|e| fail(&e))?;
        let change = ChangeMembers::ReplaceAllVoters(
            raft.voter_ids().filter(|id| *id != remove).chain([add]).collect::<BTreeSet<_>>(),
        );
        let changed = raft.change_membership(change, false).await.map_err(|e| fail(&e))?;
        // Replacing the voters does not remove a learner, such as one whose own join was cancelled.
        if changed.membership.is_some_and(|members| members.get_node(&remove).is_some()) {
            let change = ChangeMembers::RemoveNodes(BTreeSet::from([remove]));
            raft.change_membership(change, false).await.map_err(|e| fail(&e))?;
        }
        Ok(())
    }

    /// Takes one step towards a membership of exactly the `wanted` voters. Returns `true` once that membership is
    /// committed.
    ///
    /// Call it on the leader. A leader that is not in `wanted` transfers its leadership: before the voters change if
    /// possible, otherwise afterwards. Without a quorum the call waits. It may be cancelled at any time.
    ///
    /// Set `needs_all` if members are removed without replacement. The voters then change only once the remaining ones
    /// have caught up too.
    pub fn step_membership<'a>(
        &'a self,
        wanted: &'a BTreeMap<ElementId, Member>,
        needs_all: bool,
    ) -> BoxFuture<'a, Result<bool, io::Error>> {
        Box::pin(async move {
            self.inner.wake_members().await;
            let metrics = self.inner.raft.metrics().borrow_watched().clone();
            let members = metrics.membership_config.membership();
            let membership_index = metrics.membership_config.log_id().as_ref().map_or(0, |id| id.index);
            if membership_index > *self.watch_applied().borrow() {
                return Ok(false);
            }
            let min_matched = membership_index.max(self.last_index().saturating_sub(UP_TO_DATE_LAG_MAX));
            let may_vote = |id: &ElementId| {
                members.voter_ids().any(|voter| voter == *id) || matched(&metrics, *id) >= Some(min_matched)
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
                // A joint configuration that the new voters cannot commit would block the group.
                if responsive * 2 <= wanted.len()
                    || (needs_all && members.get_joint_config().len() == 1 && !self.await_caught_up(&voters).await)
                    || (!stays && !self.has_any_store(&voters).await)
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
            // A leader that removes itself stays as a learner, or it would never learn who the next leader is.
            let changed = self.inner.raft.change_membership(change, !stays).await;
            changed
                .map(|_| false)
                .map_err(|error| io::Error::other(format!("change members of {}: {error}", self.id())))
        })
    }

    /// Whether one of `members` has a store in use. Without one, they could never serve or be repaired.
    async fn has_any_store(&self, members: &BTreeSet<ElementId>) -> bool {
        join_all(members.iter().map(|member| self.query_has_store(*member))).await.contains(&Some(true))
    }

    /// Waits briefly until `members` have stored everything that is committed now, and returns whether they have. A
    /// recent response is not enough, because a member with a hung disk still responds.
    async fn await_caught_up(&self, members: &BTreeSet<ElementId>) -> bool {
        let committed = Some(*self.watch_applied().borrow());
        let have_committed = |metrics: &RaftMetrics<Types>| members.iter().all(|id| matched(metrics, *id) >= committed);
        self.inner
            .raft
            .wait(Some(CATCH_UP_TIMEOUT))
            .metrics(have_committed, "the remaining voters are up to date")
            .await
            .is_ok()
    }

    /// Whether `element` is a voter in the newest membership. During joint consensus, only the new set of voters
    /// counts.
    pub fn is_target_voter(&self, element: ElementId) -> bool {
        self.voters().configs.last().is_some_and(|voters| voters.contains(&element))
    }

    /// Limits the snapshots sent to `new_members` to `bandwidth` bytes per second in total. 0 means unlimited.
    pub fn limit_snapshot_bandwidth(&self, new_members: Vec<ElementId>, bandwidth: u64) {
        self.inner.outgoing_snapshots.limit(new_members, bandwidth);
    }

    /// Whether this element would seed a new member with a snapshot, instead of sending its whole log.
    pub fn seeds_by_snapshot(&self) -> bool {
        self.inner.log.purged_index().is_some()
    }

    /// Ensures that this element seeds new members with a snapshot.
    pub async fn force_seeding_by_snapshot(&self) -> Result<(), io::Error> {
        if self.seeds_by_snapshot() {
            return Ok(());
        }
        // Purging the first entry is enough, and leaves the entries that lagging members need.
        let applied = *self.watch_applied().borrow();
        self.flush_and_purge(applied.saturating_sub(1)).await
    }

    /// The instances of the voters: one set, or two during joint consensus. A leader needs a majority of each set.
    pub fn voter_instance_sets(&self) -> Vec<BTreeSet<InstanceId>> {
        let voters = self.voters();
        let instances =
            |ids: &BTreeSet<ElementId>| ids.iter().filter_map(|id| voters.instances.get(id)).copied().collect();
        voters.configs.iter().map(instances).collect()
    }
}
