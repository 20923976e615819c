//! [`RaftHost`], the Raft state that all groups of one instance share: the log, the peer connections, the host's health
//! and the table of running groups. `startup` creates it.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use openraft::raft::{AppendEntriesRequest, AppendError, TransferLeaderRequest};
use openraft::{Config, SnapshotPolicy};
use parking_lot::{Mutex, RwLock};
use tokio::sync::broadcast;
use tokio::time::Instant;

use crate::backoff::ElectionBackoff;
use crate::codec::{self, WireAppendResponse, WireVoteRequest, WireVoteResponse};
use crate::failover::{Failover, Trigger};
use crate::fast_failover;
use crate::group::{Group, GroupOptions};
use crate::leadership_drain::{self, ReadinessFlags};
use crate::log::LogStore;
use crate::network::{WireTransferRequest, service};
use crate::peers::{Identity, Peers, Service, log_marks};
use crate::quiescence;
use crate::read_index::QuorumChecker;
use crate::slow_disk;
use crate::snapshot;
use crate::types::{GroupId, InstanceId, Types};

/// How many failover reports are buffered for a subscriber.
const FAILOVER_QUEUE_MAX: usize = 1024;

/// Raft's timeouts.
#[derive(Clone, Debug)]
pub struct RaftTimeouts {
    /// The interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// A follower starts an election when its leader has been silent for `election_max` plus a random time between
    /// `election_min` and `election_max`.
    pub election_min: Duration,
    /// See `election_min`.
    pub election_max: Duration,
}

impl Default for RaftTimeouts {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(150),
            election_min: Duration::from_millis(400),
            election_max: Duration::from_millis(800),
        }
    }
}

/// A handle to the Raft groups of one instance. Clones share the same state.
#[derive(Clone)]
pub struct RaftHost {
    shared: Arc<Shared>,
}

struct Shared {
    log: Arc<LogStore>,
    peers: Peers,
    quorum_checker: QuorumChecker,
    config: Arc<Config>,
    groups: Arc<Groups>,
    readiness: Arc<ReadinessFlags>,
    backoff: Arc<ElectionBackoff>,
    /// One lock for each group that is starting. A start replays the group's log, and must not block other groups.
    starting: Mutex<HashMap<GroupId, Weak<tokio::sync::Mutex<()>>>>,
    failovers: broadcast::Sender<Failover>,
}

pub(crate) type Groups = RwLock<HashMap<GroupId, Group>>;

impl RaftHost {
    /// Registers Raft's services with `peers`, and starts its background tasks. Call it on the runtime that is to run
    /// consensus.
    pub fn new(log: Arc<LogStore>, peers: Peers, times: &RaftTimeouts) -> Result<Self, io::Error> {
        let config = Config {
            cluster_name: "quorate".into(),
            heartbeat_interval: times.heartbeat.as_millis() as u64,
            election_timeout_min: times.election_min.as_millis() as u64,
            election_timeout_max: times.election_max.as_millis() as u64,
            max_payload_entries: 256,
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            install_snapshot_timeout: 600_000,
            // `quiescence::send_heartbeats` sends them instead.
            enable_heartbeat: false,
            enable_pre_vote: Some(true),
            // `liveness::quorum_loss` implements these pauses instead.
            quorum_loss_probe_interval: None,
            // A restarted leader has lost its in-memory transaction state, such as locks, so it must win a new term.
            enable_leader_restore: Some(false),
            ..Config::default()
        };
        let config = Arc::new(config.validate().map_err(|e| io::Error::other(e.to_string()))?);
        peers.set_runtime(tokio::runtime::Handle::current());
        let groups = Arc::new(Groups::default());
        let quorum_checker = QuorumChecker::start(&peers, groups.clone());
        for kind in [
            service::APPEND,
            service::VOTE,
            service::PRE_VOTE,
            service::TRANSFER,
            service::SNAPSHOT,
            service::DURABLE_INDEX,
            service::LEASE,
            service::LEADER_STATE,
        ] {
            peers.register(kind, Arc::new(Receiver { kind, groups: groups.clone() }));
        }
        peers.register(service::SHARED_HEARTBEAT, Arc::new(quiescence::Receiver(groups.clone())));
        peers.run(quiescence::run_shared_heartbeats(
            peers.clone(),
            groups.clone(),
            times.heartbeat,
            times.election_max,
        ));
        peers.set_heartbeat(times.heartbeat);
        let readiness = Arc::<ReadinessFlags>::default();
        peers.register(leadership_drain::SERVICE, readiness.clone());
        peers.register(log_marks::SERVICE, peers.marks().clone());
        let running = groups.clone();
        peers.run(log_marks::broadcast(peers.clone(), move || voter_instances(&running)));
        peers.run(fast_failover::replace_exited_leaders(peers.clone(), groups.clone()));
        peers.run(fast_failover::step_down_if_unreachable(peers.clone(), groups.clone()));
        peers.run(crate::host_health::watch(groups.clone(), readiness.clone()));
        peers.run(peers.clone().run_mtu_probes());
        let backoff = Arc::new(ElectionBackoff::new(times.election_max));
        peers.run(backoff.clone().watch());
        let (starting, failovers) = (Default::default(), broadcast::Sender::new(FAILOVER_QUEUE_MAX));
        Ok(Self {
            shared: Arc::new(Shared {
                log,
                peers,
                quorum_checker,
                config,
                groups,
                readiness,
                backoff,
                starting,
                failovers,
            }),
        })
    }

    /// Starts an element. Fails if the group is already running here.
    ///
    /// The future is boxed, because otherwise every crate that starts groups would compile openraft again.
    pub fn start_group(&self, options: GroupOptions) -> BoxFuture<'_, Result<Group, io::Error>> {
        Box::pin(async move {
            let id = options.id;
            let _starting = self.start_lock(id).lock_owned().await;
            if self.shared.groups.read().contains_key(&id) {
                return Err(io::Error::other(format!("{id} runs here already")));
            }
            let group = Group::start(self, options).await?;
            self.shared.groups.write().insert(id, group.clone());
            Ok(group)
        })
    }

    fn start_lock(&self, id: GroupId) -> Arc<tokio::sync::Mutex<()>> {
        let mut starting = self.shared.starting.lock();
        starting.retain(|_, lock| lock.strong_count() > 0);
        let lock = starting.get(&id).and_then(Weak::upgrade).unwrap_or_default();
        starting.insert(id, Arc::downgrade(&lock));
        lock
    }

    /// The running element of a group, if there is one here.
    pub fn group(&self, id: GroupId) -> Option<Group> {
        self.shared.groups.read().get(&id).cloned()
    }

    /// Marks this instance as draining: from now on, no leader transfers its leadership here.
    pub fn begin_drain(&self) {
        self.shared.readiness.is_draining.store(true, Ordering::Relaxed);
    }

    /// Whether [`RaftHost::begin_drain`] has been called.
    pub fn is_draining(&self) -> bool {
        self.shared.readiness.is_draining.load(Ordering::Relaxed)
    }

    /// While this instance is unhealthy, a leader transfers its leadership here only if it is draining or unhealthy
    /// itself.
    pub fn set_unhealthy(&self, is_unhealthy: bool) {
        self.shared.readiness.is_unhealthy.store(is_unhealthy, Ordering::Relaxed);
    }

    pub(crate) fn is_healthy(&self) -> bool {
        !self.is_draining() && !self.is_unhealthy()
    }

    pub(crate) fn is_giving_up_leaderships(&self) -> bool {
        self.shared.readiness.is_impaired.load(Ordering::Relaxed)
    }

    pub(crate) fn is_unhealthy(&self) -> bool {
        self.shared.readiness.is_unhealthy.load(Ordering::Relaxed)
    }

    /// Whether leaders keep being replaced after election timeouts. Optional leadership transfers should then be
    /// postponed.
    pub fn has_leader_churn(&self) -> bool {
        self.shared.backoff.has_leader_churn()
    }

    /// Whether this instance has recently stalled several times for longer than the election timeout.
    pub fn is_starved(&self) -> bool {
        self.shared.backoff.is_starved()
    }

    /// Whether the connections to most instances are slow, or those to several keep stalling.
    pub fn has_poor_links(&self) -> bool {
        self.is_slow() || self.peers().is_flapping()
    }

    /// Whether round trips to most instances keep taking longer than the heartbeat interval, for lack of CPU time or
    /// because of the network.
    pub(crate) fn is_slow(&self) -> bool {
        self.peers().is_slow()
    }

    pub(crate) fn backoff(&self) -> &Arc<ElectionBackoff> {
        &self.shared.backoff
    }

    /// Subscribes to the leader changes that the elements on this instance observe.
    pub fn watch_failovers(&self) -> broadcast::Receiver<Failover> {
        self.shared.failovers.subscribe()
    }

    pub(crate) fn report_failover(&self, failover: Failover) {
        if failover.trigger == Trigger::Silence {
            self.shared.backoff.note_election();
        }
        // There may be no subscriber.
        drop(self.shared.failovers.send(failover));
    }

    /// All groups that run here.
    pub fn groups(&self) -> Vec<Group> {
        self.shared.groups.read().values().cloned().collect()
    }

    /// The groups whose leader is on this instance.
    pub fn led_groups(&self) -> Vec<Group> {
        self.shared.groups.read().values().filter(|group| group.term().is_some()).cloned().collect()
    }

    /// The shared log.
    pub fn log(&self) -> &Arc<LogStore> {
        &self.shared.log
    }

    /// The connections to other instances.
    pub fn peers(&self) -> &Peers {
        &self.shared.peers
    }

    pub(crate) fn quorum_checker(&self) -> &QuorumChecker {
        &self.shared.quorum_checker
    }

    pub(crate) fn raft_config(&self) -> Arc<Config> {
        self.shared.config.clone()
    }

    pub(crate) fn unregister_group(&self, id: GroupId) {
        self.shared.groups.write().remove(&id);
    }
}

/// The instances that vote in any of the groups.
fn voter_instances(groups: &Groups) -> BTreeSet<InstanceId> {
    let mut voter_instances = BTreeSet::new();
    for group in groups.read().values() {
        voter_instances.extend(group.voters().iter().map(|(_, instance)| instance));
    }
    voter_instances
}

/// Routes one kind of Raft message from peers to the element that it addresses.
struct Receiver {
    kind: u8,
    groups: Arc<Groups>,
}

impl Service for Receiver {
    fn call(&self, from: Identity, mut message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        if message.remaining() < 16 {
            return refuse("message is cut short".into());
        }
        let number = message.get_u64();
        let id = GroupId { database: (number >> 32) as u32, set: number as u32 };
        let element = message.get_u64();
        let Some(group) = self.groups.read().get(&id).cloned() else {
            return refuse(format!("{id} does not run here"));
        };
        if group.element() != element {
            return refuse(format!("{id} has element {} here, not {element}", group.element()));
        }
        match self.kind {
            service::APPEND => Box::pin(append(group, from.instance, message)),
            service::VOTE => Box::pin(vote(group, message, false)),
            service::PRE_VOTE => Box::pin(vote(group, message, true)),
            service::TRANSFER => Box::pin(transfer(group, message)),
            service::DURABLE_INDEX => Box::pin(std::future::ready(Ok(codec::to_bytes(&group.durable_index())))),
            service::LEASE => Box::pin(std::future::ready(group.handle_lease_request(&message))),
            service::LEADER_STATE => {
                group.inner.machine.import_leader_state(&message);
                Box::pin(std::future::ready(Ok(Bytes::new())))
            }
            _ => Box::pin(install(group, message)),
        }
    }
}

fn refuse(text: String) -> BoxFuture<'static, Result<Bytes, String>> {
    Box::pin(futures::future::ready(Err(text)))
}

async fn append(group: Group, from: InstanceId, message: Bytes) -> Result<Bytes, String> {
    let (request, mark) = codec::decode_append(message).map_err(|e| e.to_string())?;
    let marks = group.inner.host.peers().marks();
    marks.note(from, mark);
    if let Some(committed) = committed_by(&request) {
        group.inner.record_leader_commit(committed);
    }
    let arrived = Instant::now();
    let (ack, term) = (slow_disk::acknowledged_position(&request), request.vote.leader_id.term);
    let last = request.last_log_id();
    let writing = || group.inner.host.log().current_write_duration();
    // Set the timer only when it can help, because it costs a system call.
    let may_wait = request.entries.is_empty() && writing().is_some();
    let can_repeat_ack = async {
        tokio::time::sleep(slow_disk::APPEND_WAIT).await;
        ack.is_some_and(|ack| group.inner.acknowledged.covers(ack, group.vote(), writing()))
    };
    let response = tokio::select! {
        biased;
        response = group.inner.raft.append_entries(request) => response.map_err(|e| e.to_string())?,
        true = can_repeat_ack, if may_wait => Ok(last),
    };
    if let Some(ack) = ack.filter(|_| response == Ok(last)) {
        group.inner.acknowledged.note(ack);
    }
    if !matches!(response, Err(AppendError::HigherVote(_))) {
        group.inner.failover_tracker.record_contact(term, arrived);
        group.inner.wake_follower();
    }
    Ok(codec::encode_with_mark(marks.own(), &WireAppendResponse::new(response, last)))
}

/// The leader's commit index, if it covers everything that was committed before the leader's election. That holds once
/// the leader has committed an entry of its own term. Until then it sends the index that it knew as a follower, or
/// none.
fn committed_by(request: &AppendEntriesRequest<Types>) -> Option<u64> {
    let last = request.leader_commit.as_ref()?;
    (last.committed_leader_id().term == request.vote.leader_id.term).then_some(last.index)
}

async fn vote(group: Group, message: Bytes, pre: bool) -> Result<Bytes, String> {
    let request = WireVoteRequest::decode(&message, group.inner.log.issued_vote()).map_err(|e| e.to_string())?;
    let response = match pre {
        true if group.inner.refuses_pre_vote() => return Err("the group has a leader".to_owned()),
        true => group.inner.raft.pre_vote(request).await,
        false => group.inner.raft.vote(request).await,
    };
    Ok(codec::encode_with_mark(
        group.inner.host.peers().marks().own(),
        &WireVoteResponse::from(&response.map_err(|e| e.to_string())?),
    ))
}

async fn transfer(group: Group, message: Bytes) -> Result<Bytes, String> {
    let wire_request: WireTransferRequest =
        codec::from_bytes(&message, "transfer request").map_err(|e| e.to_string())?;
    let request =
        TransferLeaderRequest::new(wire_request.from.into(), wire_request.to, wire_request.last.map(Into::into));
    group.inner.failover_tracker.record_trigger(Trigger::LeadershipTransfer);
    let response = group.inner.raft.handle_transfer_leader(request).await.map_err(|e| e.to_string())?;
    Ok(codec::to_bytes(&response.is_ok()))
}

async fn install(group: Group, message: Bytes) -> Result<Bytes, String> {
    let inner = group.inner.clone();
    inner
        .incoming_snapshots
        .handle(message, group.is_witness(), async |vote, directory, state| {
            tracing::info!(group = %group.id(), element = group.element(), "installing a copy");
            let snapshot = snapshot::received(&vote, directory, state).map_err(|e| e.to_string())?;
            let response = group.inner.raft.install_full_snapshot(vote.into(), snapshot).await;
            Ok((&response.map_err(|e| e.to_string())?.vote).into())
        })
        .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::RaftVote;

    #[test]
    fn a_leaders_commit_index_counts_once_it_has_committed_in_its_own_term() {
        let committed = |leader_commit| {
            let vote = RaftVote::new_committed(7, 3);
            committed_by(&AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit })
        };
        assert_eq!(committed(None), None, "it was just elected");
        assert_eq!(
            committed(Some(codec::log_id(5, 90))),
            None,
            "what it knew as a follower, or from an earlier time as leader"
        );
        assert_eq!(committed(Some(codec::log_id(7, 120))), Some(120));
    }
}
