//! Replaces a leader without waiting for an election timeout, in two cases: its process has exited, or no other
//! instance can connect to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;

use crate::failover::Trigger;
use crate::group::host::Groups;
use crate::group::{Group, Inner};
use crate::peers::Peers;
use crate::tick::{IDLE_TICK, aligned_tick};
use crate::types::{ElementId, GroupId, InstanceId};

/// The time limit of one fast failover. After that, the election timeout will soon expire anyway.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause between queries to a voter that still has a connection from the leader.
const RECHECK_PAUSE: Duration = Duration::from_millis(20);

/// How often an instance without inbound connections asks its peers whether they can reach it.
const REACHABILITY_INTERVAL: Duration = IDLE_TICK.saturating_mul(3);

/// The instance transfers its leaderships after this many failed checks in a row. A connection that merely broke
/// reconnects much sooner.
const UNREACHABLE_CHECKS_MAX: u32 = 3;

/// In a fast failover, how long each voter waits for the previous one to win. A few times the duration of an election.
const FAILOVER_TURN: Duration = Duration::from_millis(120);

/// Starts elections in the groups whose leader's process has exited.
pub(crate) async fn replace_exited_leaders(peers: Peers, groups: Arc<Groups>) {
    let (mut refusing, mut incoming) = (peers.watch_exited(), peers.incoming());
    let (mut connected, mut exited) = (BTreeSet::new(), Arc::<BTreeSet<InstanceId>>::default());
    // Failovers run concurrently, so that a group without a quorum delays no other group.
    let mut failovers = FuturesUnordered::new();
    // For each group with a failover in progress: whether connections have changed since the failover began.
    let mut running = BTreeMap::<GroupId, bool>::new();
    let attempt = |group: Group, exited: Arc<BTreeSet<InstanceId>>| async move {
        drop(tokio::time::timeout(FAILOVER_TIMEOUT, group.campaign_after_leader_exit(&exited)).await);
        group
    };
    let has_dead_leader = |group: &Group, exited: &BTreeSet<_>| {
        group.leader_hint().is_some_and(|(_, instance)| exited.contains(&instance))
    };
    loop {
        tokio::select! {
            changed = refusing.changed() => if changed.is_err() { return },
            changed = incoming.changed() => if changed.is_err() { return },
            Some(group) = failovers.next() => {
                let group: Group = group;
                if running.remove(&group.id()) == Some(true) && has_dead_leader(&group, &exited) {
                    running.insert(group.id(), false);
                    failovers.push(attempt(group, exited.clone()));
                }
                continue;
            }
        }
        // A follower need not have a connection to its leader. Dial a lost peer to find out whether it still listens.
        let now_connected: BTreeSet<InstanceId> = incoming.borrow_and_update().keys().copied().collect();
        connected.difference(&now_connected).for_each(|lost| peers.dial(*lost));
        connected = now_connected;
        // A peer that has a connection to us is alive, even if its address refuses connections.
        exited = Arc::new(refusing.borrow_and_update().difference(&connected).copied().collect());
        for group in groups.read().values().filter(|group| has_dead_leader(group, &exited)) {
            let is_running = running.contains_key(&group.id());
            running.insert(group.id(), is_running);
            failovers.extend((!is_running).then(|| attempt(group.clone(), exited.clone())));
        }
    }
}

impl Group {
    /// Starts an election because the leader's instance is in `exited`. The election is run as a leadership transfer to
    /// this element, so voters do not refuse because they have recently heard from the leader.
    ///
    /// To avoid a split vote, the remaining voters take turns in an order that each computes for itself. The next voter
    /// tries if the previous one lost, for example because it lacked entries.
    async fn campaign_after_leader_exit(&self, exited: &BTreeSet<InstanceId>) {
        let Inner { id, element, raft, .. } = &*self.inner;
        let is_alive = |voter: &ElementId| {
            let instance = self.inner.voters().instances.get(voter).copied();
            instance.is_some_and(|instance| !exited.contains(&instance))
        };
        let metrics = raft.metrics().borrow_watched().clone();
        let mut survivors: Vec<ElementId> = metrics.membership_config.voter_ids().filter(is_alive).collect();
        if survivors.is_empty() {
            return;
        }
        self.inner.failover_tracker.record_trigger(Trigger::ProcessEnded);
        if let Some((_, leader)) = self.leader_hint().filter(|(_, leader)| exited.contains(leader)) {
            await_quorum_disconnected(self.inner.host.peers(), self, leader).await;
        }
        let first = id.set as usize % survivors.len();
        survivors.rotate_left(first);
        survivors.sort_by_key(|voter| self.is_known_witness(*voter));
        let Some(turn) = survivors.iter().position(|voter| voter == element) else { return };
        // A voter cannot campaign while it has promised its vote for a read lease, so the turns begin after that.
        let promise_remaining =
            self.inner.log.vote_promised_until().map_or(Duration::ZERO, |until| until - tokio::time::Instant::now());
        tokio::time::sleep(promise_remaining + FAILOVER_TURN * turn as u32).await;
        let metrics = raft.metrics().borrow_watched().clone();
        if metrics.current_leader.is_some_and(|leader| is_alive(&leader)) {
            return;
        }
        tracing::debug!(group = %id, "the leader's process has ended");
        let request = TransferLeaderRequest::new(metrics.vote, *element, None);
        match raft.handle_transfer_leader(request).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(group = %id, %error, "cannot start a fast failover now"),
            Err(error) => tracing::warn!(group = %id, %error, "could not start an election after the leader stopped"),
        }
    }
}

/// Waits until a quorum of voters has no connection from the instance `leader`. This may never happen.
///
/// A firewall can refuse connections exactly as a host does after the process has exited. A fast failover skips the
/// pre-vote, so without this check one voter behind such a firewall would depose a healthy leader.
async fn await_quorum_disconnected(peers: &Peers, group: &Group, leader: InstanceId) {
    let (voters, own) = (group.voters(), group.element());
    let await_disconnect = async |(voter, instance): (ElementId, InstanceId)| {
        while voter != own && peers.has_connection_from(instance, leader).await != Some(false) {
            tokio::time::sleep(RECHECK_PAUSE).await;
        }
        voter
    };
    let mut responses = FuturesUnordered::new();
    for (voter, instance) in voters.iter() {
        responses.extend((instance != leader).then(|| await_disconnect((voter, instance))));
    }
    let mut agreed = BTreeSet::new();
    while let Some(voter) = responses.next().await {
        agreed.insert(voter);
        if voters.is_quorum(&agreed) {
            return;
        }
    }
    std::future::pending().await
}

/// Transfers this instance's leaderships away when the instance can connect to its peers but none of them can connect
/// to it. The cause is a firewall or a wrong address. The followers would keep receiving heartbeats and never start an
/// election, yet no other instance could send requests to the leader.
pub(crate) async fn step_down_if_unreachable(peers: Peers, groups: Arc<Groups>) {
    let incoming = peers.incoming();
    let own = peers.identity().instance;
    let mut unreachable_checks = 0;
    loop {
        aligned_tick(REACHABILITY_INTERVAL).await;
        let led: Vec<Group> = match incoming.borrow().is_empty() {
            true => groups.read().values().filter(|group| group.term().is_some()).cloned().collect(),
            false => Vec::new(),
        };
        let others: BTreeSet<InstanceId> =
            led.iter().flat_map(|group| group.voters().instances.values().copied().collect::<Vec<_>>()).collect();
        let responses =
            join_all(others.iter().filter(|other| **other != own).map(|other| peers.reaches(*other, own))).await;
        let is_unreachable = responses.contains(&Some(false)) && !responses.contains(&Some(true));
        unreachable_checks = if is_unreachable { unreachable_checks + 1 } else { 0 };
        if unreachable_checks < UNREACHABLE_CHECKS_MAX {
            continue;
        }
        for group in led {
            for target in electable_voters(&peers, &group).await {
                match group.transfer_leader(target).await {
                    Ok(()) => {
                        tracing::warn!(group = %group.id(), to = target, "transferring leadership because no other instance can connect to this one: check peer_address and firewalls");
                        break;
                    }
                    Err(error) => tracing::debug!(group = %group.id(), %error, "cannot hand over leadership"),
                }
            }
        }
    }
}

/// The voters that can win an election without this element's vote. They cannot reach this element to request that
/// vote.
async fn electable_voters(peers: &Peers, group: &Group) -> Vec<ElementId> {
    let (voters, mut electable) = (group.voters(), Vec::new());
    for candidate in voters.iter().filter(|(voter, _)| *voter != group.element()) {
        electable.extend(has_quorum_without_self(peers, group, candidate).await.then_some(candidate.0));
    }
    electable
}

/// Whether a candidate can reach a quorum that does not include this element.
pub(crate) async fn has_quorum_without_self(
    peers: &Peers,
    group: &Group,
    (candidate, from): (ElementId, InstanceId),
) -> bool {
    let (voters, mut reached) = (group.voters(), BTreeSet::from([candidate]));
    for (voter, instance) in voters.iter().filter(|(voter, _)| ![candidate, group.element()].contains(voter)) {
        reached.extend((peers.reaches(from, instance).await == Some(true)).then_some(voter));
    }
    voters.is_quorum(&reached)
}
