//! Sends heartbeats. Idle groups share one heartbeat for each pair of instances, so that they cost almost no CPU time.
//!
//! A leader becomes *quiescent* when its log has not grown for [`IDLE_AFTER`] and all members have the whole log. It
//! stops its own heartbeats, and its instance lists it in the shared heartbeat instead. A follower that confirms its
//! item in the shared heartbeat stops openraft's election timer. [`run_shared_heartbeats`] then runs that follower's
//! election timer, with the same timeouts. A quiescent element frees its cached log entries, which no member needs.
//!
//! A proposal, a change of membership or leader, or a missing confirmation wakes the leader. Its next heartbeat wakes
//! the followers.
//!
//! Safety does not depend on this module, because quorum checks and read leases rely on votes and not on heartbeats.
//! For liveness, a follower's election timer is off only while [`run_shared_heartbeats`] watches that follower's
//! leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::AsyncRuntimeOf;
use openraft::{Instant as _, RaftMetrics, ServerState};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::quorum_loss::is_sole_voter;
use super::slow_disk;
use crate::codec;
use crate::group::host::Groups;
use crate::group::{Group, Inner, matched, responded_recently};
use crate::liveness_state::{Quiescence, QuiescenceMode};
use crate::messages::service;
use crate::peers::{Class, Identity, Peers, Service};
use crate::tick::aligned_tick;
use crate::types::{ElementId, GroupId, InstanceId, Types};

/// How long a group must be idle to become quiescent. This is well above `group::RECENT_CONTACT`, the time for which a
/// response counts as recent. So a leader that has stopped its heartbeats for a leadership transfer has no recent
/// responses by then, and does not become quiescent.
const IDLE_AFTER: Duration = Duration::from_secs(3);

impl Group {
    /// Allows this element to become quiescent when it leads. All instances must support shared heartbeats.
    pub fn allow_quiescence(&self) {
        self.inner.quiescence.is_allowed.store(true, Ordering::Relaxed);
    }

    /// Whether this element relies on shared heartbeats, because its group is idle.
    pub fn is_quiescent(&self) -> bool {
        self.inner.quiescence.mode() != QuiescenceMode::Awake
    }

    /// Completes when this element is not quiescent.
    pub async fn awake(&self) {
        self.inner.quiescence.awake().await;
    }
}

impl Inner {
    /// Makes an idle leader quiescent if all members have its whole log. Returns whether it did.
    fn try_quiesce(&self) -> bool {
        let Some(term) = self.leadership.term().filter(|_| self.quiescence.is_allowed.load(Ordering::Relaxed)) else {
            return false;
        };
        if self.quiescence.transfer_term.load(Ordering::Relaxed) == term {
            return false;
        }
        let (applied, metrics) = (self.leadership.last_applied(), self.raft.metrics());
        let is_replicated = self.log.last_index() <= Some(applied) && {
            let metrics = metrics.borrow_watched();
            followers(&metrics)
                .all(|member| matched(&metrics, member) >= Some(applied) && responded_recently(&metrics, member))
        };
        is_replicated
            && self.quiescence.state.send_if_modified(|state| {
                let is_awake = state.mode == QuiescenceMode::Awake;
                if is_awake {
                    state.mode = QuiescenceMode::Leading { term, applied };
                    self.log.release_cache();
                }
                is_awake
            })
    }

    /// Wakes a quiescent leader, and waits until openraft accepts writes again, for at most one leader lease.
    pub(crate) async fn wake_for_writes(&self) {
        let recent = self.leader_lease() / 2;
        self.wake_until(|metrics| {
            is_sole_voter(metrics) || metrics.last_quorum_acked.is_some_and(|at| at.elapsed() < recent)
        })
        .await;
    }

    /// Like [`Inner::wake_for_writes`], but also waits for all members to respond. Call it before a decision that
    /// depends on which members are responsive.
    pub(crate) async fn wake_members(&self) {
        self.wake_until(|metrics| followers(metrics).all(|member| responded_recently(metrics, member))).await;
        self.wake_for_writes().await;
    }

    async fn wake_until(&self, is_ready: impl Fn(&RaftMetrics<Types>) -> bool + Send) {
        let Some(remaining) = self.quiescence.time_since_quorum().and_then(|ago| self.leader_lease().checked_sub(ago))
        else {
            return;
        };
        self.quiescence.wake_leader(Instant::now());
        let is_done = move |metrics: &RaftMetrics<Types>| metrics.replication.is_none() || is_ready(metrics);
        // After a timeout the caller proceeds, and fails as it would on any leader without a quorum.
        drop(self.raft.wait(Some(remaining)).metrics(is_done, "the group is awake").await);
    }

    /// Restarts openraft's election timer on a quiescent follower. The timer expires at once, unless the follower has
    /// just received a heartbeat or voted.
    pub(crate) fn wake_follower(&self) {
        self.quiescence.state.send_if_modified(|state| {
            let is_quiescent = matches!(state.mode, QuiescenceMode::Following { .. });
            if is_quiescent {
                state.mode = QuiescenceMode::Awake;
                self.raft.runtime_config().elect(true);
            }
            is_quiescent
        });
    }

    /// Whether to refuse a pre-vote because shared heartbeats show that the leader is alive. openraft would grant the
    /// pre-vote, because shared heartbeats do not renew its leader lease.
    pub(crate) fn refuses_pre_vote(&self) -> bool {
        match self.quiescence.mode() {
            QuiescenceMode::Awake => false,
            QuiescenceMode::Following { .. } => self.leader_silence() < self.leader_lease(),
            QuiescenceMode::Leading { .. } => {
                self.quiescence.wake_leader(Instant::now());
                true
            }
        }
    }

    fn leader_silence(&self) -> Duration {
        self.failover_tracker.silence().map_or(Duration::MAX, |(_, silence)| silence)
    }

    /// Returns whether this follower's vote and applied index match the leader's item. If so, it becomes quiescent.
    fn confirm(&self, item: &HeartbeatItem, now: Instant) -> bool {
        let is_current = self.leadership.votes_for(item.leader, item.term)
            && self.leadership.last_applied() == item.applied
            && self.is_following(item.leader);
        if !is_current {
            return false;
        }
        self.failover_tracker.record_contact(item.term, now);
        self.quiescence.state.send_if_modified(|state| {
            let is_awake = state.mode == QuiescenceMode::Awake;
            if is_awake {
                let random = self.raft.config().new_rand_election_timeout::<AsyncRuntimeOf<Types>>();
                state.mode = QuiescenceMode::Following { timeout: self.leader_lease() + Duration::from_millis(random) };
                self.raft.runtime_config().elect(false);
                self.log.release_cache();
            }
            is_awake
        });
        true
    }
}

/// Sends an element's heartbeats while it leads and is not quiescent.
pub(crate) async fn send_heartbeats(inner: Arc<Inner>, heartbeat: Duration) {
    let mut server = inner.raft.server_metrics();
    // The last log index, and when it was first seen.
    let mut last = None;
    loop {
        aligned_tick(heartbeat).await;
        if server.borrow_watched().state != ServerState::Leader {
            last = None;
            if server.changed().await.is_err() {
                return;
            }
            continue;
        }
        let index = inner.log.last_index();
        last.take_if(|(known, _)| *known != index);
        if last.get_or_insert_with(|| (index, Instant::now())).1.elapsed() >= IDLE_AFTER && inner.try_quiesce() {
            inner.quiescence.awake().await;
            last = None;
        }
        if inner.raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}

/// All members except the element that `metrics` belongs to.
fn followers(metrics: &RaftMetrics<Types>) -> impl Iterator<Item = ElementId> {
    metrics.membership_config.nodes().map(|(member, _)| *member).filter(|member| *member != metrics.id)
}

/// One follower's item in a shared heartbeat.
#[derive(Serialize, Deserialize)]
struct HeartbeatItem {
    group: GroupId,
    follower: ElementId,
    leader: ElementId,
    term: u64,
    applied: u64,
}

/// The shared heartbeat for one peer. `leaders[i]` is the leader that `items[i]` comes from.
#[derive(Default)]
struct SharedHeartbeat {
    items: Vec<HeartbeatItem>,
    leaders: Vec<Arc<Quiescence>>,
}

impl SharedHeartbeat {
    /// Sends the heartbeat, and wakes the leaders whose items are not confirmed within `limit`.
    async fn send(self, peers: &Peers, to: InstanceId, limit: Duration) {
        let sent = Instant::now();
        let call = peers.send(to, Class::Consensus, service::SHARED_HEARTBEAT, codec::to_bytes(&self.items));
        let response = tokio::time::timeout(limit, call).await.ok().and_then(Result::ok);
        let confirmed: Vec<bool> =
            response.and_then(|bytes| codec::from_bytes(&bytes, "confirmations").ok()).unwrap_or_default();
        for (_, leader) in self.leaders.iter().enumerate().filter(|(index, _)| confirmed.get(*index) != Some(&true)) {
            leader.wake_leader(sent);
        }
    }
}

/// Sends an instance's shared heartbeats, and runs the election timers of its quiescent followers. Never returns.
pub(crate) async fn run_shared_heartbeats(
    peers: Peers,
    groups: Arc<Groups>,
    heartbeat: Duration,
    leader_lease: Duration,
) {
    let (mut calls, mut timers) = (FuturesUnordered::new(), FuturesUnordered::new());
    let mut tick = std::pin::pin!(aligned_tick(heartbeat));
    loop {
        tokio::select! {
            biased;
            Some(()) = calls.next() => continue,
            Some(()) = timers.next() => continue,
            () = &mut tick => tick.set(aligned_tick(heartbeat)),
        }
        let mut heartbeats = BTreeMap::<InstanceId, SharedHeartbeat>::new();
        for group in groups.read().values() {
            let (inner, leader) = (&group.inner, group.element());
            match inner.quiescence.mode() {
                QuiescenceMode::Awake => {}
                // A proposal arrived just as the leader became quiescent, and so did not wake it.
                QuiescenceMode::Leading { applied, .. } if group.last_index() > applied => {
                    inner.quiescence.wake_leader(Instant::now());
                }
                QuiescenceMode::Leading { term, applied } => {
                    for (&follower, instance) in group.voters().instances.iter().filter(|(id, _)| **id != leader) {
                        let shared = heartbeats.entry(*instance).or_default();
                        shared.items.push(HeartbeatItem { group: group.id(), follower, leader, term, applied });
                        shared.leaders.push(inner.quiescence.clone());
                    }
                }
                // Each follower needs its own timer. Elections that all began on the common tick would split the vote.
                QuiescenceMode::Following { timeout } => {
                    let remaining = timeout.saturating_sub(inner.leader_silence());
                    timers.extend(
                        (remaining <= heartbeat).then(|| run_election_timer(group.clone(), remaining, timeout)),
                    );
                }
            }
        }
        // Wait at most half a leader lease for the confirmations. That leaves the other half for the leader's own
        // heartbeats, which another follower may answer.
        calls.extend(heartbeats.into_iter().map(|(to, shared)| shared.send(&peers, to, leader_lease / 2)));
    }
}

async fn run_election_timer(group: Group, after: Duration, timeout: Duration) {
    tokio::time::sleep(after).await;
    if group.inner.leader_silence() >= timeout {
        group.inner.wake_follower();
    }
}

/// Answers the shared heartbeats of other instances.
pub(crate) struct SharedHeartbeatService(pub(crate) Arc<Groups>);

impl Service for SharedHeartbeatService {
    fn call(&self, _from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let response = codec::from_bytes::<Vec<HeartbeatItem>>(&message, "shared heartbeat").map(|items| {
            let (groups, now) = (self.0.read(), Instant::now());
            // Confirm nothing while the disk hangs, so that the leader notices, as it does with its own heartbeats.
            let is_disk_hung = groups
                .values()
                .next()
                .is_some_and(|any| slow_disk::is_hung(any.inner.host.log().current_write_duration()));
            let confirms = |item: &HeartbeatItem| {
                let group = groups.get(&item.group).filter(|group| !is_disk_hung && group.element() == item.follower);
                group.is_some_and(|group| group.inner.confirm(item, now))
            };
            codec::to_bytes(&Vec::from_iter(items.iter().map(confirms)))
        });
        Box::pin(std::future::ready(response.map_err(|error| error.to_string())))
    }
}
