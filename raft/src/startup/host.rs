//! Creates a [`RaftHost`]: configures openraft, registers the services and starts the instance's background tasks.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use openraft::{Config, SnapshotPolicy};
use tokio::sync::broadcast;

use crate::group::host::{Groups, RaftHost, RaftTimeouts, Shared};
use crate::group::{Group, GroupOptions};
use crate::liveness::quiescence::{self, SharedHeartbeatService};
use crate::liveness::{fast_failover, host_health, leadership_drain};
use crate::liveness_state::{ElectionBackoff, ReadinessFlags};
use crate::log::LogStore;
use crate::messages::service;
use crate::peers::{Peers, log_marks};
use crate::read_index::QuorumChecker;
use crate::services::{RaftService, VoteQueryService};
use crate::types::{GroupId, InstanceId};

/// How many failover reports are buffered for a subscriber.
const FAILOVER_QUEUE_MAX: usize = 1024;

impl RaftHost {
    /// Registers Raft's services with `peers`, and starts its background tasks. Call it on the consensus runtime.
    pub fn new(log: Arc<LogStore>, peers: Peers, timeouts: &RaftTimeouts) -> Result<Self, io::Error> {
        let config = Config {
            cluster_name: "quorate".into(),
            heartbeat_interval: timeouts.heartbeat.as_millis() as u64,
            election_timeout_min: timeouts.election_min.as_millis() as u64,
            election_timeout_max: timeouts.election_max.as_millis() as u64,
            max_payload_entries: 256,
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            install_snapshot_timeout: 600_000,
            // `quiescence::send_heartbeats` sends the heartbeats instead.
            enable_heartbeat: false,
            enable_pre_vote: Some(true),
            // `liveness::quorum_loss` pauses a leader that has lost its quorum, so openraft need not.
            quorum_loss_probe_interval: None,
            // A restarted leader has lost its in-memory transaction state, such as locks, so it must win a new term.
            enable_leader_restore: Some(false),
            ..Config::default()
        };
        let config = Arc::new(config.validate().map_err(|e| io::Error::other(e.to_string()))?);
        peers.set_runtime(tokio::runtime::Handle::current());
        let groups = Arc::new(Groups::default());
        peers.register(service::QUORUM_CHECK, Arc::new(VoteQueryService { groups: groups.clone() }));
        let quorum_checker = QuorumChecker::start(&peers);
        for kind in [
            service::APPEND,
            service::VOTE,
            service::PRE_VOTE,
            service::TRANSFER,
            service::SNAPSHOT,
            service::DURABLE_INDEX,
            service::LEASE,
            service::SHORT_LEASE,
            service::LEADER_STATE,
            service::REPAIR,
        ] {
            peers.register(kind, Arc::new(RaftService { kind, groups: groups.clone() }));
        }
        peers.register(service::SHARED_HEARTBEAT, Arc::new(SharedHeartbeatService(groups.clone())));
        peers.spawn_until_shutdown(quiescence::run_shared_heartbeats(
            peers.clone(),
            groups.clone(),
            timeouts.heartbeat,
            timeouts.election_max,
        ));
        peers.set_heartbeat(timeouts.heartbeat);
        let readiness = Arc::<ReadinessFlags>::default();
        peers.register(leadership_drain::SERVICE, readiness.clone());
        peers.register(log_marks::SERVICE, peers.log_marks().clone());
        let running = groups.clone();
        peers.spawn_until_shutdown(log_marks::broadcast(peers.clone(), move || voter_instances(&running)));
        peers.spawn_until_shutdown(fast_failover::replace_exited_leaders(peers.clone(), groups.clone()));
        peers.spawn_until_shutdown(fast_failover::step_down_if_unreachable(peers.clone(), groups.clone()));
        peers.spawn_until_shutdown(host_health::watch(groups.clone(), readiness.clone()));
        peers.spawn_until_shutdown(peers.clone().run_mtu_probes());
        let backoff = Arc::new(ElectionBackoff::new(timeouts.election_max));
        peers.spawn_until_shutdown(backoff.clone().watch());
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
}

/// The instances that vote in any of the groups.
fn voter_instances(groups: &Groups) -> BTreeSet<InstanceId> {
    let mut voter_instances = BTreeSet::new();
    for group in groups.read().values() {
        voter_instances.extend(group.voters().iter().map(|(_, instance)| instance));
    }
    voter_instances
}
