//! An instance on a half-broken host hands over its leaderships. Its heartbeats still pass, so no election would
//! replace it.
//!
//! Leadership goes only to hosts that are sound themselves, and ever more rarely if it keeps coming back. A wrong
//! finding costs a transfer, which restarts large transactions. Safety does not depend on any of this.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use crate::group::Group;
use crate::host::{Groups, RaftHost};
use crate::retirement::{Offer, Precheck, Readiness, Retiring, readiness};
use crate::succession::has_quorum_without_us;
use crate::types::{ElementId, GroupId, InstanceId};
use crate::{CALM, beat};

/// After a write of the log has waited for so long, reads of the stores will soon wait too.
const HUNG_DISK: Duration = Duration::from_secs(3);

/// One write that takes so long shows a slow disk. The log's own verdict needs several, which can take seconds.
const SLOW_WRITE: Duration = Duration::from_millis(500);

/// The pause between two transfers of one group doubles up to this.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Why an instance should not lead.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Impairment {
    HungDisk,
    LargeLoss,
    Flapping,
    Slow,
    /// The disk is slow or full, which matters only where the followers cannot commit without it.
    WeakDisk,
}

impl Impairment {
    fn of(host: &RaftHost) -> Option<Impairment> {
        let (peers, writing) = (host.peers(), host.log().writing_for());
        let is_weak = writing >= Some(SLOW_WRITE) || host.log().is_disk_slow() || host.is_unfit();
        if writing >= Some(HUNG_DISK) {
            Some(Impairment::HungDisk)
        } else if peers.is_impaired() {
            Some(Impairment::LargeLoss)
        } else if peers.is_flapping() {
            Some(Impairment::Flapping)
        } else if host.is_slow() {
            Some(Impairment::Slow)
        } else {
            let misses_peer = || peers.addresses().keys().any(|peer| peers.unreachable(*peer) == Some(true));
            (is_weak && misses_peer()).then_some(Impairment::WeakDisk)
        }
    }

    fn reason(self) -> &'static str {
        match self {
            Impairment::HungDisk => "its disk does not respond",
            Impairment::LargeLoss => "its host loses large packets",
            Impairment::Flapping => "its connections to several instances keep stalling",
            Impairment::Slow => "round trips to most instances take longer than the heartbeat interval",
            Impairment::WeakDisk => "its disk is slow or nearly full, and another instance is unreachable",
        }
    }

    fn concerns(self, group: &Group) -> bool {
        let is_missed = |(_, instance)| group.inner.host.peers().unreachable(instance) == Some(true);
        // The active manager records those that it misses as down, and then tolerates no full disk in their sets.
        let misjudges = group.id() == GroupId::MANAGEMENT && group.inner.host.is_unfit();
        self != Impairment::WeakDisk || misjudges || group.voters().electorate().any(is_missed)
    }

    /// The instances of the groups' voters that would do better. Each is asked once, and no idle group is woken.
    async fn better_instances(self, groups: &[Group]) -> BTreeSet<InstanceId> {
        let Some(peers) = groups.first().map(|any| any.inner.host.peers()) else { return BTreeSet::new() };
        let mut instances = BTreeSet::new();
        groups.iter().for_each(|group| instances.extend(group.voters().electorate().map(|(_, instance)| instance)));
        instances.remove(&peers.identity().instance);
        let if_better = async |instance| match readiness(peers, instance).await? {
            Readiness::Ready => Some(instance),
            Readiness::Slow => (self != Impairment::Slow).then_some(instance),
            Readiness::Retiring | Readiness::Unfit => None,
        };
        join_all(instances.into_iter().map(if_better)).await.into_iter().flatten().collect()
    }

    /// Offers the leadership to the voters on the `better` instances.
    async fn hand_over(self, group: &Group, better: &BTreeSet<InstanceId>) -> Offer {
        let (peers, voters) = (group.inner.host.peers(), group.voters());
        // A slow leader still serves, which a witness does not.
        let is_candidate = |(voter, instance): &(ElementId, InstanceId)| {
            better.contains(instance) && (self != Impairment::Slow || !group.knows_as_witness(*voter))
        };
        let if_helpful = async |(voter, instance): (ElementId, InstanceId)| {
            // A successor that needs this disk for its quorum would be no better off, and a witness would hand back.
            let needs_others =
                matches!(self, Impairment::HungDisk | Impairment::WeakDisk) || group.knows_as_witness(voter);
            (!needs_others || has_quorum_without_us(peers, group, (voter, instance)).await).then_some(voter)
        };
        let helpful = join_all(voters.electorate().filter(is_candidate).map(if_helpful)).await;
        group.offer_lead_with(|voter| helpful.contains(&Some(voter)), Precheck::Done).await
    }
}

/// Watches this instance, and hands over what it leads while it is impaired. Never returns.
pub(crate) async fn watch(groups: Arc<Groups>, retiring: Arc<Retiring>) {
    // When each group was last handed over for a reason, and the pause before the next such transfer.
    let mut transfers = HashMap::<(GroupId, Impairment), (Instant, Duration)>::new();
    let (mut last, mut is_reported) = (None, false);
    loop {
        beat(CALM).await;
        let impairment = groups.read().values().next().and_then(|any| Impairment::of(&any.inner.host));
        retiring.is_only_slow.store(impairment == Some(Impairment::Slow), Ordering::Relaxed);
        retiring.is_impaired.store(impairment.is_some(), Ordering::Relaxed);
        transfers.retain(|_, (at, pause)| at.elapsed() < *pause + PAUSE_MAX);
        if std::mem::replace(&mut last, impairment) != impairment {
            tracing::debug!(reason = impairment.map(Impairment::reason), "the impairment of this host has changed");
            is_reported = false;
        }
        let Some(impairment) = impairment else { continue };
        let is_due = |group: &&Group| {
            group.term().is_some()
                && impairment.concerns(group)
                && transfers.get(&(group.id(), impairment)).is_none_or(|(at, pause)| at.elapsed() >= *pause)
        };
        let due: Vec<Group> = groups.read().values().filter(is_due).cloned().collect();
        let better = impairment.better_instances(&due).await;
        let offers = join_all(due.iter().map(|group| impairment.hand_over(group, &better))).await;
        for (group, _) in due.iter().zip(offers).filter(|(_, offer)| *offer == Offer::Taken) {
            let key = (group.id(), impairment);
            let pause = transfers.get(&key).map_or(CALM, |(_, pause)| (*pause * 2).min(PAUSE_MAX));
            transfers.insert(key, (Instant::now(), pause));
            if !std::mem::replace(&mut is_reported, true) {
                tracing::warn!("this instance gives up its leaderships because {}", impairment.reason());
            }
        }
    }
}
