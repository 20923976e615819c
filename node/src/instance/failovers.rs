//! Records the leader changes that this instance has seen: in its log, and the latest ones as JSON lines in the file
//! `failovers`.
//!
//! The file is only informational. It is not synced, and unreadable lines are skipped.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use quorate_management::planning::desired_state::DesiredState;
use quorate_proto::admin as pb;
use quorate_raft::{Failover, GroupId, RaftHost, Trigger};
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

use super::instance_query::millis;
use crate::management::desired_state_store::DesiredStateStore;

const RECORDS_MAX: usize = 1000;

/// The recorded leader changes.
pub(crate) struct Failovers {
    path: PathBuf,
    desired_state: Arc<DesiredStateStore>,
    /// A leader that is silent for this long is reported as missing.
    pub leader_timeout: Duration,
    records: Mutex<VecDeque<pb::Failover>>,
    /// The number of leader changes since the start that were not leadership transfers.
    unplanned: AtomicU64,
}

fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn instance_name(desired_state: Option<&DesiredState>, number: u32) -> String {
    let instance = desired_state
        .into_iter()
        .flat_map(|desired_state| &desired_state.instances)
        .find(|instance| instance.number == number);
    instance.map_or_else(|| format!("instance {number}"), |instance| instance.name.clone())
}

/// The fields that all records of a group share. The previous leader was on the instance `old`.
fn record(desired_state: Option<&DesiredState>, group: GroupId, old: u32) -> pb::Failover {
    let database = desired_state
        .into_iter()
        .flat_map(|desired_state| &desired_state.databases)
        .find(|database| database.number == group.database);
    let named = database
        .and_then(|database| Some((&database.name, database.sets.iter().find(|set| set.id == group.set)?.number)));
    pb::Failover {
        group: group.as_u64(),
        group_name: named.map_or_else(|| group.to_string(), |(database, number)| format!("{database}/{number}")),
        old_leader: instance_name(desired_state, old),
        ..Default::default()
    }
}

impl Failovers {
    pub(super) fn load(
        path: PathBuf,
        desired_state: Arc<DesiredStateStore>,
        leader_timeout: Duration,
    ) -> Arc<Failovers> {
        let lines = std::fs::read_to_string(&path).unwrap_or_default();
        let records = Mutex::new(lines.lines().filter_map(|line| serde_json::from_str(line).ok()).collect());
        Arc::new(Failovers { path, desired_state, leader_timeout, records, unplanned: AtomicU64::new(0) })
    }

    /// Records leader changes until the future is dropped.
    pub(super) async fn run(self: Arc<Self>, mut seen: Receiver<Failover>) {
        loop {
            match seen.recv().await {
                Ok(failover) => self.append(&failover),
                Err(RecvError::Lagged(missed)) => tracing::warn!(missed, "some leader changes were not recorded"),
                Err(RecvError::Closed) => return,
            }
            if seen.is_empty() {
                let own = self.clone();
                if let Ok(Err(error)) = quorate_platform::spawn_blocking(move || own.write()).await {
                    tracing::warn!(%error, path = %self.path.display(), "cannot write the log of failovers");
                }
            }
        }
    }

    fn append(&self, failover: &Failover) {
        let desired_state = self.desired_state.newest();
        let trigger = match failover.trigger {
            Trigger::LeadershipTransfer => "handover",
            Trigger::ProcessEnded => "process ended",
            Trigger::Silence => "silence",
        };
        let entry = pb::Failover {
            at_ms: millis(failover.began),
            trigger: trigger.to_owned(),
            new_leader: instance_name(desired_state.as_deref(), failover.new),
            term: failover.term,
            detection_ms: Some(ms(failover.detection)),
            election_ms: Some(ms(failover.election)),
            takeover_ms: failover.takeover.map(ms),
            result: if failover.takeover.is_some() { "serving" } else { "elected" }.to_owned(),
            ..record(desired_state.as_deref(), failover.group, failover.old)
        };
        if let Some(takeover) = failover.takeover {
            let (group, old, took) =
                (&entry.group_name, &entry.old_leader, failover.detection + failover.election + takeover);
            tracing::info!(group, trigger, old, term = entry.term, ms = ms(took), "this instance has taken over");
            self.unplanned.fetch_add((failover.trigger != Trigger::LeadershipTransfer).into(), Ordering::Relaxed);
        }
        let mut records = self.records.lock();
        let surplus = records.len().saturating_sub(RECORDS_MAX - 1);
        records.drain(..surplus);
        records.push_back(entry);
    }

    fn write(&self) -> std::io::Result<()> {
        let records = self.records.lock().clone();
        let lines: Result<String, _> =
            records.iter().map(|entry| serde_json::to_string(entry).map(|line| line + "\n")).collect();
        let fresh = self.path.with_extension("new");
        std::fs::write(&fresh, lines?)?;
        std::fs::rename(fresh, &self.path)
    }

    /// How often an element here has become leader without a leadership transfer.
    pub(super) fn unplanned(&self) -> u64 {
        self.unplanned.load(Ordering::Relaxed)
    }

    /// All stored records, and one for each leader that is missing now.
    pub(super) fn all(&self, raft: &RaftHost) -> Vec<pb::Failover> {
        let (desired_state, mut all) = (self.desired_state.newest(), Vec::from(self.records.lock().clone()));
        for group in raft.groups().into_iter().filter(quorate_raft::Group::is_voter) {
            let Some((old, silence)) = group.leader_silence().filter(|(_, silence)| *silence > self.leader_timeout)
            else {
                continue;
            };
            all.push(pb::Failover {
                at_ms: millis(SystemTime::now() - silence),
                trigger: "silence".to_owned(),
                term: group.current_term(),
                result: "no leader".to_owned(),
                ..record(desired_state.as_deref(), group.id(), old)
            });
        }
        all
    }
}
