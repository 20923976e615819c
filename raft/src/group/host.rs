//! [`RaftHost`], the Raft state that all groups of one instance share: the log, the peer connections, the host's health
//! and the table of running groups. `startup` creates it.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::Config;
use parking_lot::{Mutex, RwLock};
use tokio::sync::broadcast;

use super::Group;
use crate::failover::{Failover, Trigger};
use crate::liveness_state::{ElectionBackoff, ReadinessFlags};
use crate::log::LogStore;
use crate::peers::Peers;
use crate::read_index::QuorumChecker;
use crate::types::GroupId;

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
    pub(crate) shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub(crate) log: Arc<LogStore>,
    pub(crate) peers: Peers,
    pub(crate) quorum_checker: QuorumChecker,
    pub(crate) config: Arc<Config>,
    pub(crate) groups: Arc<Groups>,
    pub(crate) readiness: Arc<ReadinessFlags>,
    pub(crate) backoff: Arc<ElectionBackoff>,
    /// One lock for each group that is starting. A start replays the group's log, and must not block other groups.
    pub(crate) starting: Mutex<HashMap<GroupId, Weak<tokio::sync::Mutex<()>>>>,
    pub(crate) failovers: broadcast::Sender<Failover>,
}

pub(crate) type Groups = RwLock<HashMap<GroupId, Group>>;

impl RaftHost {
    /// The group's element on this instance, if it is running.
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

    /// Marks this instance as unhealthy, for example because its disk is nearly full. A leader then transfers its
    /// leadership here only if its own instance is draining or unhealthy too.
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

    /// Whether the connections to most instances are slow, or the connections to several instances keep stalling.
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
