//! Transfers leaderships away from a host with a failing disk or network. Such a host still sends heartbeats, so no
//! election would replace it.
//!
//! Leadership moves only to healthier hosts, and the pause between transfers grows if the leadership keeps returning to
//! this host. A false alarm costs one transfer, which restarts large transactions. Safety does not depend on this
//! module.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use super::fast_failover::has_quorum_without_self;
use super::leadership_drain::{Readiness, query_readiness};
use super::transfer::{ReadinessCheck, TransferOutcome};
use crate::group::Group;
use crate::group::host::{Groups, RaftHost};
use crate::liveness_state::ReadinessFlags;
use crate::tick::{IDLE_TICK, aligned_tick};
use crate::types::{ElementId, GroupId, InstanceId};

/// The host gives up its leaderships once a log write has waited this long. Reads of the stores will soon block too.
const HUNG_DISK: Duration = Duration::from_secs(3);

/// One write that takes this long marks the disk as slow. `LogStore::is_disk_slow` alone could take seconds to notice,
/// because it needs several slow writes.
const SLOW_WRITE: Duration = Duration::from_millis(500);

/// The pause between two transfers of one group doubles up to this limit.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Why an instance should not lead.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum HealthProblem {
    HungDisk,
    LargePacketLoss,
    Flapping,
    Slow,
    /// The disk is slow or full. This matters only in a group whose followers cannot commit without this element.
    DegradedDisk,
}

impl HealthProblem {
    fn detect(host: &RaftHost) -> Option<HealthProblem> {
        let (peers, write_duration) = (host.peers(), host.log().current_write_duration());
        let is_degraded = write_duration >= Some(SLOW_WRITE) || host.log().is_disk_slow() || host.is_unhealthy();
        if write_duration >= Some(HUNG_DISK) {
            Some(HealthProblem::HungDisk)
        } else if peers.is_impaired() {
            Some(HealthProblem::LargePacketLoss)
        } else if peers.is_flapping() {
            Some(HealthProblem::Flapping)
        } else if host.is_slow() {
            Some(HealthProblem::Slow)
        } else {
            let has_unreachable_peer = || peers.addresses().keys().any(|peer| peers.unreachable(*peer) == Some(true));
            (is_degraded && has_unreachable_peer()).then_some(HealthProblem::DegradedDisk)
        }
    }

    fn reason(self) -> &'static str {
        match self {
            HealthProblem::HungDisk => "its disk does not respond",
            HealthProblem::LargePacketLoss => "its host loses large packets",
            HealthProblem::Flapping => "its connections to several instances keep stalling",
            HealthProblem::Slow => "round trips to most instances take longer than the heartbeat interval",
            HealthProblem::DegradedDisk => "its disk is slow or nearly full, and another instance is unreachable",
        }
    }

    fn affects(self, group: &Group) -> bool {
        let is_unreachable = |(_, instance)| group.inner.host.peers().unreachable(instance) == Some(true);
        // A replica set may grow only while a majority of its members is running and has free disk space. A member on
        // this host may have a full disk. If this host also leads the management group, it records every instance that
        // it cannot reach as down, and the set may lose that majority. So an unhealthy host gives up the management
        // group even if all voters of that group are reachable.
        let is_unhealthy_manager = group.id() == GroupId::MANAGEMENT && group.inner.host.is_unhealthy();
        self != HealthProblem::DegradedDisk || is_unhealthy_manager || group.voters().iter().any(is_unreachable)
    }

    /// The voters' instances that are healthier than this one. Queries each once, and wakes no idle group.
    async fn healthier_instances(self, groups: &[Group]) -> BTreeSet<InstanceId> {
        let Some(peers) = groups.first().map(|any| any.inner.host.peers()) else { return BTreeSet::new() };
        let mut instances = BTreeSet::new();
        groups.iter().for_each(|group| instances.extend(group.voters().iter().map(|(_, instance)| instance)));
        instances.remove(&peers.identity().instance);
        let if_healthier = async |instance| match query_readiness(peers, instance).await? {
            Readiness::Ready => Some(instance),
            Readiness::Slow => (self != HealthProblem::Slow).then_some(instance),
            Readiness::Draining | Readiness::Unhealthy => None,
        };
        join_all(instances.into_iter().map(if_healthier)).await.into_iter().flatten().collect()
    }

    async fn transfer_leadership(self, group: &Group, healthier: &BTreeSet<InstanceId>) -> TransferOutcome {
        let (peers, voters) = (group.inner.host.peers(), group.voters());
        // A slow leader can still serve requests, but a witness cannot.
        let is_candidate = |(voter, instance): &(ElementId, InstanceId)| {
            healthier.contains(instance) && (self != HealthProblem::Slow || !group.is_known_witness(*voter))
        };
        let if_suitable = async |(voter, instance): (ElementId, InstanceId)| {
            // The new leader must have a quorum without this element. Otherwise its commits would still wait for this
            // host's disk. A witness without such a quorum would transfer the leadership back.
            let needs_others =
                matches!(self, HealthProblem::HungDisk | HealthProblem::DegradedDisk) || group.is_known_witness(voter);
            (!needs_others || has_quorum_without_self(peers, group, (voter, instance)).await).then_some(voter)
        };
        let targets = join_all(voters.iter().filter(is_candidate).map(if_suitable)).await;
        group.offer_leadership_with(|voter| targets.contains(&Some(voter)), ReadinessCheck::Done).await
    }
}

/// Monitors this host, and transfers its leaderships while it has a problem. Never returns.
pub(crate) async fn watch(groups: Arc<Groups>, readiness: Arc<ReadinessFlags>) {
    // For each group and problem: the time of the last transfer, and the pause before the next.
    let mut transfers = HashMap::<(GroupId, HealthProblem), (Instant, Duration)>::new();
    let (mut last_problem, mut is_reported) = (None, false);
    loop {
        aligned_tick(IDLE_TICK).await;
        let problem = groups.read().values().next().and_then(|any| HealthProblem::detect(&any.inner.host));
        readiness.is_only_slow.store(problem == Some(HealthProblem::Slow), Ordering::Relaxed);
        readiness.is_impaired.store(problem.is_some(), Ordering::Relaxed);
        transfers.retain(|_, (last, pause)| last.elapsed() < *pause + PAUSE_MAX);
        if std::mem::replace(&mut last_problem, problem) != problem {
            tracing::debug!(reason = problem.map(HealthProblem::reason), "the health of this host has changed");
            is_reported = false;
        }
        let Some(problem) = problem else { continue };
        let is_due = |group: &&Group| {
            group.term().is_some()
                && problem.affects(group)
                && transfers.get(&(group.id(), problem)).is_none_or(|(last, pause)| last.elapsed() >= *pause)
        };
        let due: Vec<Group> = groups.read().values().filter(is_due).cloned().collect();
        let healthier = problem.healthier_instances(&due).await;
        let offers = join_all(due.iter().map(|group| problem.transfer_leadership(group, &healthier))).await;
        for (group, _) in due.iter().zip(offers).filter(|(_, offer)| *offer == TransferOutcome::Accepted) {
            let key = (group.id(), problem);
            let pause = transfers.get(&key).map_or(IDLE_TICK, |(_, pause)| (*pause * 2).min(PAUSE_MAX));
            transfers.insert(key, (Instant::now(), pause));
            if !std::mem::replace(&mut is_reported, true) {
                tracing::warn!("this instance gives up its leaderships because {}", problem.reason());
            }
        }
    }
}
