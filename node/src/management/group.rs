//! A member of the management group: proposals, linearizable reads, and the active manager's periodic work.

mod poll_timer;
mod voters;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_levels::{FeatureLevel, NEWEST_LEVEL};
use quorate_management::commands::topology::Change;
use quorate_management::model::generation::Generation;
use quorate_management::planning::desired_state::{DesiredState, desired_state_for};
use quorate_management::planning::repair;
use quorate_management::service::PortError;
use quorate_management::service::{LiveView, SILENT, Unreachable};
use quorate_management::{Command, InstanceNumber, Millis, Model, Refused, Reply};
use quorate_raft::peers::Peers;
use quorate_raft::{Group, NOT_PROPOSED, QUORUM_WAIT};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::agent::Report;
use super::desired_state_store::DesiredStateStore;
use super::live_view::{REPORT_TIMEOUT, ReceivedReport, live_view};
use super::machine::{ManagementMachine, decode_reply};
use crate::instance::directory::GridMembership;
use poll_timer::PollTimer;

/// How often the active member checks for unreachable instances and due repairs, after recent activity.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a majority must be missing before a warning is logged, so that restarts cause none.
const NO_MAJORITY_WARN_AFTER: Duration = Duration::from_secs(5);

/// The log is purged after this many changes.
const PURGE_EVERY: u64 = 64;

/// This instance's member of the management group.
pub struct ManagementGroup {
    group: Group,
    machine: Arc<ManagementMachine>,
    peers: Peers,
    membership: GridMembership,
    generation: Generation,
    desired_state: Arc<DesiredStateStore>,
    /// Whether this member leads, and when that last changed.
    role: Mutex<(bool, Millis)>,
    reports: Mutex<HashMap<InstanceNumber, ReceivedReport>>,
    /// The time at which this member found each instance unreachable.
    unreachable_since: Mutex<BTreeMap<InstanceNumber, Millis>>,
    active_since: Mutex<Option<Instant>>,
}

impl ManagementGroup {
    /// Wraps a running Raft group.
    pub fn new(
        group: Group,
        machine: Arc<ManagementMachine>,
        peers: Peers,
        membership: GridMembership,
        generation: Generation,
        desired_state: Arc<DesiredStateStore>,
    ) -> Arc<Self> {
        Arc::new(Self {
            group,
            machine,
            peers,
            membership,
            generation,
            desired_state,
            role: Mutex::new((false, now_ms())),
            reports: Mutex::default(),
            unreachable_since: Mutex::default(),
            active_since: Mutex::default(),
        })
    }

    /// The management generation of the group.
    pub fn generation(&self) -> Generation {
        self.generation
    }

    /// Whether an instance has reported here recently.
    pub fn has_recent_report(&self, instance: InstanceNumber) -> bool {
        self.reports.lock().get(&instance).is_some_and(|received| received.at.elapsed() < REPORT_TIMEOUT)
    }

    /// The term in which this member is active. A new generation is inactive until its first command is applied,
    /// because its model would show no grid.
    fn active_term(&self) -> Option<u64> {
        self.group.term().filter(|_| self.last_known().generation == self.generation)
    }

    /// The running group.
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// Watches the model as it is applied here.
    pub fn watch(&self) -> watch::Receiver<Arc<Model>> {
        self.machine.watch()
    }

    /// The model as applied here.
    pub fn last_known(&self) -> Arc<Model> {
        self.machine.watch().borrow().clone()
    }

    /// The active member, as far as this member knows.
    pub fn active(&self) -> Option<InstanceNumber> {
        // Without a majority, no election replaces a leader whose process has ended.
        let has_ended =
            |instance| self.peers.has_exited(instance) && !self.peers.incoming().borrow().contains_key(&instance);
        self.group.leader_hint().map(|(_, instance)| instance).filter(|instance| !has_ended(*instance))
    }

    fn not_active(&self) -> PortError {
        match self.active().filter(|active| *active != self.membership.instance) {
            Some(active) => PortError::NotActive { active: self.peers.addresses().get(&active).cloned() },
            None => self.no_majority(),
        }
    }

    /// The error that names the management instances known to be unreachable.
    fn no_majority(&self) -> PortError {
        let model = self.last_known();
        let unreachable = self.unreachable(&model);
        let missing = model.management().filter(|instance| !instance.up || unreachable.contains_key(&instance.number));
        let names: Vec<String> = missing.map(quorate_management::model::Instance::full_name).collect();
        PortError::NoMajority(match names.as_slice() {
            [] => String::new(),
            [name] => format!("{name} is down"),
            names => format!("{} are down", names.join(", ")),
        })
    }

    /// The newest model, after a quorum check has confirmed that this member is active.
    pub async fn read(&self) -> Result<Arc<Model>, PortError> {
        let term = self.active_term().ok_or_else(|| self.not_active())?;
        if !self.group.confirm_leadership(term).await {
            return Err(self.no_majority());
        }
        Ok(self.last_known())
    }

    /// Proposes an operator's command after a quorum check. Without a majority nothing is proposed, so the outcome is
    /// known.
    pub async fn propose_if_active(&self, command: Command) -> Result<Result<Reply, Refused>, PortError> {
        let term = self.active_term().ok_or_else(|| self.not_active())?;
        if !self.group.confirm_leadership(term).await {
            return Err(self.no_majority());
        }
        self.propose_in(term, command).await
    }

    /// Proposes a command and waits until it is applied here.
    pub async fn propose(&self, command: Command) -> Result<Result<Reply, Refused>, PortError> {
        let term = self.group.term().ok_or_else(|| self.not_active())?;
        self.propose_in(term, command).await
    }

    async fn propose_in(&self, term: u64, command: Command) -> Result<Result<Reply, Refused>, PortError> {
        let (reply, replied) = oneshot::channel();
        self.group.propose_to(term, Bytes::from(command.encode()), reply);
        let outcome = match tokio::time::timeout(QUORUM_WAIT, replied).await {
            // This happens during a leadership transfer. The command is in no log, so it may be retried.
            Ok(Ok(bytes)) if bytes == NOT_PROPOSED => Err(self.not_active()),
            Ok(Ok(bytes)) => decode_reply(&bytes).map_err(PortError::Failed),
            Ok(Err(_)) if self.active().is_some_and(|active| active != self.membership.instance) => {
                Err(PortError::Unknown("the active management instance changed during the request".into()))
            }
            Ok(Err(_)) => {
                Err(PortError::Unknown("the management instances lost their majority during the request".into()))
            }
            Err(_) => Err(PortError::Unknown("a majority of the management instances does not answer".into())),
        };
        if let (Ok(Ok(Reply::Changed { .. })), Command::InstanceDown { instance, message, .. }) = (&outcome, &command) {
            tracing::warn!(instance = self.name_of(*instance), reason = message, "instance recorded as down");
        }
        outcome
    }

    /// Handles an instance's report. Returns its desired state if that is newer than the instance's. If this member is
    /// not active, the error names the one that is.
    pub async fn handle_report(&self, report: Report) -> Result<Option<DesiredState>, Option<InstanceNumber>> {
        let Some(term) = self.active_term() else {
            return Err(self.active().filter(|active| *active != self.membership.instance));
        };
        let (acknowledged, instance) = (report.known_sequence, report.elements.instance);
        let model = self.last_known();
        if report.generation != self.generation {
            // A report about another generation's desired state is meaningless in this one.
            let is_ours = report.generation < self.generation && self.group.confirm_leadership(term).await;
            return if is_ours { Ok(desired_state_for(&model, instance)) } else { Err(None) };
        }
        let mut commands = model.commands_for_report(&report.elements, now_ms());
        // This goes first, because any other change would send all peers back to the old address.
        if let Some(to) = report.moved_to.clone().filter(|to| model.would_relocate(instance, to) != Ok(false)) {
            commands.insert(0, Command::Relocate { instance, to, at_ms: now_ms() });
        }
        commands.extend(model.command_for_supervisor(instance, report.supervisor.as_ref(), now_ms()));
        let key = report.key.as_ref().and_then(|key| model.change_for_key(instance, key));
        commands.extend(key.map(|change| Command::Keys { change, at_ms: now_ms() }));
        let awaited = report.moves.iter().filter(|outcome| model.moves().any(|(_, moving)| moving.id == outcome.id));
        commands.extend(awaited.map(|outcome| Command::Topology { change: Change::Moved(*outcome), at_ms: now_ms() }));
        commands.extend(report.disconnected.iter().filter_map(|(database, request, sessions)| {
            let pending = model.databases.get(database)?.disconnect.as_ref()?;
            (pending.number == *request && pending.is_pending(instance)).then(|| Command::Disconnected {
                instance,
                incarnation: report.elements.incarnation,
                database: *database,
                request: *request,
                sessions: *sessions,
                at_ms: now_ms(),
            })
        }));
        let attempts = report.epoch_attempts.clone();
        let previous = self.reports.lock().insert(instance, ReceivedReport { at: Instant::now(), report });
        let previous = previous.map(|received| received.report.elements.elements).unwrap_or_default();
        for (database, attempt) in attempts {
            let received = self.reports.lock();
            let up = model.instances.values().filter(|instance| instance.up);
            let acknowledged =
                up.map(|up| received.get(&up.number).map_or(0, |received| received.report.known_sequence)).min();
            commands.extend(model.command_for_epoch(database, attempt, acknowledged.unwrap_or(0), now_ms()));
        }
        // A deposed member's proposal would fail. Without a proposal, only a quorum check detects that.
        if commands.is_empty() && !self.group.confirm_leadership(term).await {
            return Err(None);
        }
        for command in commands {
            let start = match &command {
                Command::InstanceUp { incarnation, .. } => Some(*incarnation),
                _ => None,
            };
            match self.propose(command).await {
                Ok(Ok(Reply::Changed { .. })) if start.is_some() => {
                    tracing::info!(instance = self.name_of(instance), incarnation = start, "instance recorded as up");
                }
                Ok(Ok(Reply::Reported { refused })) => {
                    for (element, recorded, reported) in refused {
                        // A report on a stalled connection can arrive after a later one. A real mismatch is repeated.
                        if !previous.iter().any(|before| before.element == element && before.status == reported) {
                            continue;
                        }
                        tracing::error!(
                            instance,
                            element,
                            recorded = recorded.as_str(),
                            reported = reported.as_str(),
                            "an element's report does not match the recorded state"
                        );
                    }
                }
                Ok(Ok(_)) => {}
                Ok(Err(refused)) => tracing::warn!(instance, %refused, "report refused"),
                Err(error) => {
                    tracing::debug!(instance, %error, "report not recorded");
                    return Err(None);
                }
            }
        }
        let model = self.last_known();
        Ok((model.sequence > acknowledged).then(|| desired_state_for(&model, instance)).flatten())
    }

    /// The number of sessions of a database on all instances that are up, as last reported. A newly active member waits
    /// until each of them has reported or is unreachable.
    pub async fn sessions(&self, database: &str) -> Result<u32, PortError> {
        let until = Instant::now() + 2 * REPORT_TIMEOUT;
        loop {
            self.group.term().ok_or_else(|| self.not_active())?;
            let silent = match self.reported_sessions(database) {
                Ok(sessions) => return Ok(sessions),
                Err(instance) => self.name_of(instance),
            };
            if Instant::now() >= until {
                let text = format!("instance {silent} has not reported its number of sessions; repeat the command");
                return Err(PortError::Failed(text));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The number of sessions of a database. The error is an instance that is up but has not reported recently.
    fn reported_sessions(&self, database: &str) -> Result<u32, InstanceNumber> {
        let model = self.last_known();
        let unreachable = self.unreachable(&model);
        let received = self.reports.lock();
        let mut sessions = 0;
        for instance in model.instances.values().filter(|instance| instance.up) {
            if unreachable.contains_key(&instance.number) {
                continue;
            }
            let recent = received.get(&instance.number).filter(|received| received.at.elapsed() < REPORT_TIMEOUT);
            let report = &recent.ok_or(instance.number)?.report;
            sessions += report.sessions.iter().filter(|(of, _)| of == database).map(|(_, count)| count).sum::<u32>();
        }
        Ok(sessions)
    }

    /// This member's current view of the grid.
    pub fn live(&self) -> LiveView {
        let model = self.last_known();
        let unreachable = self.unreachable(&model);
        let received = self.reports.lock();
        LiveView { active: self.active(), levels: self.levels(), ..live_view(&model, &received, unreachable) }
    }

    /// The newest feature level that each instance's binary supports, as far as it is known.
    fn levels(&self) -> BTreeMap<InstanceNumber, FeatureLevel> {
        let own = (self.membership.instance, NEWEST_LEVEL);
        self.peers.levels().into_iter().chain([own]).collect()
    }

    fn name_of(&self, instance: InstanceNumber) -> String {
        self.last_known().instances.get(&instance).map_or_else(|| instance.to_string(), |recorded| recorded.full_name())
    }

    /// The unreachable instances, each with the time at which this member noticed that.
    fn unreachable(&self, model: &Model) -> BTreeMap<InstanceNumber, Unreachable> {
        let reasons = self.down_reasons(model);
        let mut missed = self.unreachable_since.lock();
        missed.retain(|instance, _| reasons.contains_key(instance));
        let unreachable = reasons.into_iter().map(|(instance, reason)| {
            let since_ms = *missed.entry(instance).or_insert_with(now_ms);
            (instance, Unreachable { reason, since_ms })
        });
        unreachable.collect()
    }

    /// The instances that count as down, each with the reason.
    fn down_reasons(&self, model: &Model) -> BTreeMap<InstanceNumber, String> {
        let incoming = self.peers.incoming().borrow().clone();
        let settled = self.active_since.lock().is_some_and(|since| since.elapsed() >= REPORT_TIMEOUT);
        let received = self.reports.lock();
        let reason = |instance: InstanceNumber| {
            if instance == self.membership.instance {
                return None;
            }
            let connected = incoming.contains_key(&instance);
            let refused = self.peers.unreachable(instance) == Some(true);
            if !connected && (refused || settled) {
                return Some("no connection to the instance".to_owned());
            }
            let silent = received.get(&instance).is_none_or(|received| received.at.elapsed() >= REPORT_TIMEOUT);
            (settled && silent).then(|| SILENT.to_owned())
        };
        model.instances.keys().filter_map(|instance| Some((*instance, reason(*instance)?))).collect()
    }

    /// Stops the member, and writes its state to its file.
    pub async fn shut_down(&self) {
        self.group.shut_down().await;
        quorate_budget::run_blocking(|| {
            self.flush();
            self.machine.close();
        });
    }

    /// Writes the state to its file.
    fn flush(&self) {
        if let Err(error) = quorate_raft::StateMachine::flush(self.machine.as_ref()) {
            tracing::warn!(%error, "cannot flush the management state");
        }
    }

    /// The member's periodic work. Runs until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        let (mut written, mut purged) = (0, 0);
        let mut majority = MajorityMonitor::default();
        let mut timer = PollTimer::new(&self.group, &self.peers);
        loop {
            timer.tick().await;
            let model = self.last_known();
            // Write at once: if all instances stop together, the first one to return can show only its own file.
            if model.sequence != written {
                written = model.sequence;
                let member = self.clone();
                drop(quorate_platform::spawn_blocking(move || member.flush()).await);
            }
            if model.sequence >= purged + PURGE_EVERY {
                purged = model.sequence;
                if let Err(error) = self.group.flush_and_purge(4 * PURGE_EVERY).await {
                    tracing::warn!(%error, "cannot flush the management state");
                }
            }
            // Standbys do this too, because it records the times that are shown when there is no majority.
            let unreachable = self.unreachable(&model);
            self.reports.lock().retain(|instance, _| !model.topology.departed.contains_key(instance));
            majority.check(&model, &unreachable);
            if self.group.term().is_none() {
                *self.active_since.lock() = None;
                continue;
            }
            self.active_since.lock().get_or_insert_with(Instant::now);
            for command in self.due_commands(&model, unreachable) {
                // An earlier command may have waited for a majority, while instances had no manager to report to.
                if let Command::InstanceDown { instance, .. } = &command
                    && !self.unreachable(&self.last_known()).contains_key(instance)
                {
                    continue;
                }
                match self.propose(command).await {
                    Ok(Ok(_)) => {}
                    Ok(Err(refused)) => tracing::warn!(%refused, "a repair was refused"),
                    Err(error) => tracing::debug!(%error, "a repair must wait"),
                }
            }
        }
    }

    fn due_commands(&self, model: &Model, unreachable: BTreeMap<InstanceNumber, Unreachable>) -> Vec<Command> {
        if model.generation != self.generation {
            let first = self
                .desired_state
                .newest()
                .and_then(|desired_state| desired_state.model.clone())
                .filter(|first| first.generation == self.generation);
            return first.map(|model| Command::BeginGeneration { model, at_ms: now_ms() }).into_iter().collect();
        }
        if model.grid.is_none() {
            let GridMembership { uuid, name, k, initial_instances, level, .. } = self.membership.clone();
            return vec![Command::CreateGrid { uuid, name, k, instances: initial_instances, level, at_ms: now_ms() }];
        }
        let has_acknowledged = |received: &ReceivedReport| received.report.known_sequence >= model.sequence;
        let mut commands =
            repair::due(model, now_ms(), |instance| self.reports.lock().get(&instance).is_some_and(has_acknowledged));
        for (instance, Unreachable { reason, .. }) in unreachable {
            let recorded = &model.instances[&instance];
            if recorded.up {
                let incarnation = recorded.incarnation;
                commands.push(Command::InstanceDown { instance, incarnation, message: reason, at_ms: now_ms() });
            }
        }
        commands
    }
}

/// Logs when a majority of the management instances has been missing for a while, and when it returns. Without a
/// majority no instance is recorded as down, so the log would otherwise omit the most serious failure.
#[derive(Default)]
struct MajorityMonitor {
    missing_since: Option<Instant>,
    has_warned: bool,
}

impl MajorityMonitor {
    fn check(&mut self, model: &Model, unreachable: &BTreeMap<InstanceNumber, Unreachable>) {
        let missing: Vec<String> = model
            .management()
            .filter(|instance| unreachable.contains_key(&instance.number))
            .map(quorate_management::model::Instance::full_name)
            .collect();
        if missing.is_empty() || missing.len() * 2 < model.management().count() {
            if self.has_warned {
                tracing::info!("a majority of the management instances answers again");
            }
            *self = Self::default();
        } else if !self.has_warned
            && self.missing_since.get_or_insert_with(Instant::now).elapsed() >= NO_MAJORITY_WARN_AFTER
        {
            self.has_warned = true;
            tracing::warn!(
                missing = missing.join(", "),
                "no majority of the management instances answers: start those that are down, or check the network"
            );
        }
    }
}

/// Milliseconds since 1970-01-01 UTC. The value is only displayed, never compared.
pub fn now_ms() -> Millis {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Millis::try_from(since.as_millis()).unwrap_or(Millis::MAX)
}

#[cfg(test)]
mod tests {
    use quorate_data::ElementPaths as _;
    use quorate_raft::log::{LogOptions, LogStore};
    use quorate_raft::peers::Identity;
    use quorate_raft::{GroupId, GroupOptions, RaftHost, RaftTimeouts};
    use uuid::Uuid;

    use super::*;
    use crate::instance::directory::DataDirectory;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_command_that_raft_did_not_accept_has_a_known_outcome() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let directory = Arc::new(DataDirectory::open(folder.path()).expect("opened").0);
        let (uuid, name) = (Uuid::from_u128(7), "shop".to_owned());
        let peers = Peers::new(Identity { grid: uuid, instance: 1, incarnation: 1 });
        let log = LogStore::open(&folder.path().join("log"), LogOptions::default()).expect("a log");
        let host = RaftHost::new(log, peers.clone(), &RaftTimeouts::default()).expect("a host");
        let machine =
            Arc::new(ManagementMachine::open(&directory.management(), directory.audit().clone()).expect("a machine"));
        let options = GroupOptions {
            id: GroupId::MANAGEMENT,
            element: 1,
            scratch: directory.scratch(0),
            machine: machine.clone(),
        };
        let group = host.start_group(options).await.expect("started");
        let membership = GridMembership {
            uuid,
            name,
            k: 1,
            instance: 1,
            initial_instances: Vec::new(),
            level: 1,
            later_managers: Vec::new(),
            replaces_lost_grid: false,
        };
        let desired_state = DesiredStateStore::load(1, directory).expect("there are none");
        let member =
            ManagementGroup::new(group, machine, peers.clone(), membership, Generation::default(), desired_state);
        let outcome = member.propose_in(1, Command::Topology { change: Change::Cancel, at_ms: 0 }).await;
        assert!(matches!(outcome, Err(PortError::NoMajority(_))), "{outcome:?}");
        member.shut_down().await;
        peers.shut_down().await;
    }
}
