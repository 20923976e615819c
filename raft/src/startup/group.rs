//! Starts an element: connects its log, state machine and network to openraft, and starts its background tasks.
//!
//! Each task is tracked and ends with the element, so that [`Group::shut_down`] can wait for it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::Raft;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::commit_updates::CommitUpdateRequests;
use crate::failover::FailoverTracker;
use crate::group::host::RaftHost;
use crate::group::{Group, GroupOptions, Inner, Leases, ShortLeases};
use crate::leadership::Leadership;
use crate::liveness::quiescence::send_heartbeats;
use crate::liveness::quorum_loss::QuorumLoss;
use crate::liveness_state::{LastAcknowledgement, Quiescence};
use crate::machine::{self, Adapter};
use crate::network::Network;
use crate::proposals::batch_proposals;
use crate::snapshot::{IncomingSnapshots, OutgoingSnapshots};

impl Group {
    pub(super) async fn start(host: &RaftHost, options: GroupOptions) -> Result<Self, std::io::Error> {
        let GroupOptions { id, element, scratch, machine } = options;
        drop(std::fs::remove_dir_all(&scratch));
        let log = host.log().group(id)?;
        let applied = machine::decode(machine.raft_state().map_err(|e| std::io::Error::other(e.0))?)?.0;
        let applied = applied.map(|id| id.index);
        if log.purged_index() > applied {
            // The entries between the applied index and the start of the log are gone: the store was lost, or replaced
            // by an older one.
            return Err(std::io::Error::new(
                std::io::ErrorKind::InvalidData,
                format!(
                    "the store of {id} ends at entry {}, but the log begins after entry {}",
                    applied.map_or("none".into(), |index| index.to_string()),
                    log.purged_index().unwrap_or(0)
                ),
            ));
        }
        let leadership = Arc::new(Leadership::new(element, log.clone(), applied.unwrap_or(0)));
        let tasks = TaskTracker::new();
        let outgoing = Arc::new(OutgoingSnapshots::default());
        let adapter = Adapter::open(machine.clone(), leadership.clone(), outgoing.clone(), tasks.token())?;
        let durable = adapter.durable.clone();
        let commit_requests = Arc::<CommitUpdateRequests>::default();
        let leases = host.log().has_leases().then(Arc::<Leases>::default);
        let failover_tracker = Arc::<FailoverTracker>::default();
        let quiescence = Arc::<Quiescence>::default();
        let leader_lease = Duration::from_millis(host.raft_config().election_timeout_max);
        let quorum_loss =
            Arc::new(QuorumLoss { metrics: OnceLock::new(), quiescence: quiescence.clone(), leader_lease });
        let network = Network {
            peers: host.peers().clone(),
            group: id,
            machine: Arc::downgrade(&machine),
            outgoing: outgoing.clone(),
            commit_requests: commit_requests.clone(),
            leases: leases.clone(),
            scratch: scratch.join("outgoing"),
            tasks: tasks.clone(),
            backoff: host.backoff().clone(),
            failover_tracker: failover_tracker.clone(),
            quorum_loss: quorum_loss.clone(),
            leader_lease,
        };
        let raft = Raft::new(element, host.raft_config(), network, log.clone(), adapter)
            .await
            .map_err(|e| std::io::Error::other(format!("start Raft of {id}: {e}")))?;
        quorum_loss.metrics.get_or_init(|| raft.metrics());
        let (proposals, queue) = mpsc::unbounded_channel();
        let inner = Arc::new(Inner {
            id,
            element,
            raft,
            machine,
            leadership,
            log,
            host: host.clone(),
            witnesses: Mutex::default(),
            incoming_snapshots: IncomingSnapshots::new(scratch.join("incoming")),
            outgoing_snapshots: outgoing,
            outgoing_directory: scratch.join("outgoing"),
            last_repair: tokio::sync::Mutex::default(),
            failover_tracker,
            acknowledged: LastAcknowledgement::default(),
            quiescence,
            leases: leases.clone(),
            short_leases: ShortLeases::default(),
            commit_requests,
            durable,
            purging: tokio::sync::Mutex::default(),
            proposals,
            voters: Mutex::default(),
            leader: watch::channel(None).0,
            first_leader_contact: OnceLock::new(),
            stop: CancellationToken::new(),
            tasks,
        });
        inner.tasks.spawn(batch_proposals(inner.clone(), queue));
        inner.tasks.spawn(watch_raft_metrics(inner.clone()));
        let heartbeat = Duration::from_millis(inner.raft.config().heartbeat_interval);
        inner.tasks.spawn(inner.stop.clone().run_until_cancelled_owned(send_heartbeats(inner.clone(), heartbeat)));
        let group = Self { inner };
        group.inner.tasks.spawn(group.inner.stop.clone().run_until_cancelled_owned(group.clone().renew_short_leases()));
        if let Some(leases) = leases {
            group
                .inner
                .tasks
                .spawn(group.inner.stop.clone().run_until_cancelled_owned(group.clone().renew_leases(leases)));
        }
        Ok(group)
    }
}

/// On each of openraft's state changes, updates the cached leader, leadership, quiescence and failover tracker.
async fn watch_raft_metrics(inner: Arc<Inner>) {
    let (mut metrics, mut applied) = (inner.raft.server_metrics(), inner.leadership.watch_applied());
    let own = (inner.id, inner.host.peers().identity().instance);
    loop {
        {
            let (current_leader, term) = {
                let now = metrics.borrow_watched();
                (now.current_leader, now.vote.leader_id.term)
            };
            inner.leader.send_if_modified(|leader| {
                let changed = *leader != current_leader;
                *leader = current_leader;
                changed
            });
            inner.leadership.refresh(inner.machine.as_ref());
            inner.quiescence.wake_leader(tokio::time::Instant::now());
            inner.wake_follower();
            let leader = current_leader.and_then(|leader| Some((*inner.voters().instances.get(&leader)?, term)));
            inner
                .failover_tracker
                .observe_leader(own, leader, inner.leadership.term())
                .into_iter()
                .for_each(|failover| inner.host.report_failover(failover));
        }
        tokio::select! {
            Ok(()) = applied.changed(), if inner.failover_tracker.is_taking_over() => {}
            changed = metrics.changed() => if changed.is_err() {
                if !inner.stop.is_cancelled() {
                    crate::fatal(&format!("the Raft task of {} stopped unexpectedly", inner.id));
                }
                return;
            },
            () = inner.stop.cancelled() => return,
        }
    }
}
