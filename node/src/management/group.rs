//! A member of the management group: proposals, proven reads, and while it is the active one what the group does by itself.

mod pace;
mod seating;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_levels::{FeatureLevel, NEWEST_LEVEL};
use quorate_management::commands::topology::Change;
use quorate_management::model::generation::Generation;
use quorate_management::planning::desired_state::{DesiredState, orders};
use quorate_management::planning::repair;
use quorate_management::service::PortError;
use quorate_management::service::{LiveView, SILENT, Unreachable};
use quorate_management::{Command, InstanceNumber, Millis, Model, Refused, Reply};
use quorate_raft::peers::Peers;
use quorate_raft::{Group, NOT_TAKEN, QUORUM_WAIT};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::agent::Report;
use super::kept::KeptOrders;
use super::machine::{ManagementMachine, decode_reply};
use super::view::{Heard, SILENCE_MAX, view};
use crate::instance::directory::Membership;
use pace::Pace;

/// How often the active member looks for instances that are gone and for repairs that are due, while things happen.
const LOOK: Duration = Duration::from_millis(100);

/// A majority is missing for so long before the log says so: instances that restart are no news.
const MISSING_MAX: Duration = Duration::from_secs(5);

/// The log is let go of when so many changes have come since.
const PURGE_EVERY: u64 = 64;

/// This instance's member of the management group.
pub struct ManagementGroup {
    group: Group,
    machine: Arc<ManagementMachine>,
    peers: Peers,
    membership: Membership,
    era: Generation,
    orders: Arc<KeptOrders>,
    /// Whether it leads, and since when that is so.
    role: Mutex<(bool, Millis)>,
    heard: Mutex<HashMap<InstanceNumber, Heard>>,
    /// Since when instances do not answer, as it was noticed here.
    missed: Mutex<BTreeMap<InstanceNumber, Millis>>,
    active_since: Mutex<Option<Instant>>,
}

impl ManagementGroup {
    /// A member over its running group.
    pub fn new(
        group: Group,
        machine: Arc<ManagementMachine>,
        peers: Peers,
        membership: Membership,
        era: Generation,
        orders: Arc<KeptOrders>,
    ) -> Arc<Self> {
        Arc::new(Self {
            group,
            machine,
            peers,
            membership,
            era,
            orders,
            role: Mutex::new((false, now_ms())),
            heard: Mutex::default(),
            missed: Mutex::default(),
            active_since: Mutex::default(),
        })
    }

    /// The era of its group.
    pub fn era(&self) -> Generation {
        self.era
    }

    /// Whether an instance has reported here lately.
    pub fn hears(&self, instance: InstanceNumber) -> bool {
        self.heard.lock().get(&instance).is_some_and(|heard| heard.at.elapsed() < SILENCE_MAX)
    }

    /// The term in which this member is active. A new era is not before its first command: it would say that there is no grid.
    fn active_term(&self) -> Option<u64> {
        self.group.term().filter(|_| self.last_known().era == self.era)
    }

    /// The running group.
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// The model as applied here, with changes.
    pub fn watch(&self) -> watch::Receiver<Arc<Model>> {
        self.machine.watch()
    }

    /// The model as applied here.
    pub fn last_known(&self) -> Arc<Model> {
        self.machine.watch().borrow().clone()
    }

    /// The active member as far as this one knows.
    pub fn active(&self) -> Option<InstanceNumber> {
        // Without a majority, no election replaces a leader whose process has ended.
        let has_ended =
            |instance| self.peers.has_ended(instance) && !self.peers.incoming().borrow().contains_key(&instance);
        self.group.leader_hint().map(|(_, instance)| instance).filter(|instance| !has_ended(*instance))
    }

    fn not_active(&self) -> PortError {
        match self.active().filter(|active| *active != self.membership.instance) {
            Some(active) => PortError::NotActive { active: self.peers.addresses().get(&active).cloned() },
            None => self.no_majority(),
        }
    }

    /// Names the management instances that do not answer, as far as they are known.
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

    /// The newest state, after proof that this member is the active one.
    pub async fn read(&self) -> Result<Arc<Model>, PortError> {
        let term = self.active_term().ok_or_else(|| self.not_active())?;
        if !self.group.prove(term).await {
            return Err(self.no_majority());
        }
        Ok(self.last_known())
    }

    /// Proposes an operator's command after proof that this member is the active one, so that without a majority nothing is proposed and
    /// the outcome is known.
    pub async fn decide(&self, command: Command) -> Result<Result<Reply, Refused>, PortError> {
        let term = self.active_term().ok_or_else(|| self.not_active())?;
        if !self.group.prove(term).await {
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
            // As while the active role is handed over: the command is in no log, so it may be given again.
            Ok(Ok(bytes)) if bytes == NOT_TAKEN => Err(self.not_active()),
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

    /// Takes an instance's report; answers what it should do, if it does not know that already, or who is active.
    pub async fn take_report(&self, report: Report) -> Result<Option<DesiredState>, Option<InstanceNumber>> {
        let Some(term) = self.active_term() else {
            return Err(self.active().filter(|active| *active != self.membership.instance));
        };
        let (known, instance) = (report.known_sequence, report.elements.instance);
        let model = self.last_known();
        if report.era != self.era {
            // What it did on other orders says nothing about these.
            let is_ours = report.era < self.era && self.group.prove(term).await;
            return if is_ours { Ok(orders(&model, instance)) } else { Err(None) };
        }
        let mut news = model.news(&report.elements, now_ms());
        // First: any other change would send everybody back to the old address.
        if let Some(to) = report.moved_to.clone().filter(|to| model.would_relocate(instance, to) != Ok(false)) {
            news.insert(0, Command::Relocate { instance, to, at_ms: now_ms() });
        }
        news.extend(model.news_of_supervisor(instance, report.supervisor.as_ref(), now_ms()));
        let key = report.key.as_ref().and_then(|key| model.news_of_key(instance, key));
        news.extend(key.map(|change| Command::Keys { change, at_ms: now_ms() }));
        let awaited = report.moves.iter().filter(|outcome| model.moves().any(|(_, moving)| moving.id == outcome.id));
        news.extend(awaited.map(|outcome| Command::Topology { change: Change::Moved(*outcome), at_ms: now_ms() }));
        news.extend(report.disconnected.iter().filter_map(|(database, wish, sessions)| {
            let pending = model.databases.get(database)?.disconnect.as_ref()?;
            (pending.number == *wish && pending.is_pending(instance)).then(|| Command::Disconnected {
                instance,
                incarnation: report.elements.incarnation,
                database: *database,
                wish: *wish,
                sessions: *sessions,
                at_ms: now_ms(),
            })
        }));
        let attempts = report.attempts.clone();
        let previous = self.heard.lock().insert(instance, Heard { at: Instant::now(), report });
        let previous = previous.map(|heard| heard.report.elements.elements).unwrap_or_default();
        for (database, attempt) in attempts {
            let heard = self.heard.lock();
            let up = model.instances.values().filter(|instance| instance.up);
            let known = up.map(|up| heard.get(&up.number).map_or(0, |heard| heard.report.known_sequence)).min();
            news.extend(model.news_of_epoch(database, attempt, known.unwrap_or(0), now_ms()));
        }
        // A proposal would fail; without one nothing else tells that another member has become the active one.
        if news.is_empty() && !self.group.prove(term).await {
            return Err(None);
        }
        for command in news {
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
                            recorded = recorded.word(),
                            reported = reported.word(),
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
        Ok((model.sequence > known).then(|| orders(&model, instance)).flatten())
    }

    /// Sessions of a database on all instances that are up, as they were reported last. A member that has just become the active one waits until it
    /// has heard from each of them, or knows that it is gone.
    pub async fn sessions(&self, database: &str) -> Result<u32, PortError> {
        let until = Instant::now() + 2 * SILENCE_MAX;
        loop {
            self.group.term().ok_or_else(|| self.not_active())?;
            let silent = match self.sessions_heard(database) {
                Ok(sessions) => return Ok(sessions),
                Err(instance) => self.name_of(instance),
            };
            if Instant::now() >= until {
                let text = format!("instance {silent} has not reported its number of sessions; repeat the command");
                return Err(PortError::Failed(text));
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Sessions of a database, or an instance that is up and has said nothing lately.
    fn sessions_heard(&self, database: &str) -> Result<u32, InstanceNumber> {
        let model = self.last_known();
        let unreachable = self.unreachable(&model);
        let heard = self.heard.lock();
        let mut sessions = 0;
        for instance in model.instances.values().filter(|instance| instance.up) {
            if unreachable.contains_key(&instance.number) {
                continue;
            }
            let recent = heard.get(&instance.number).filter(|heard| heard.at.elapsed() < SILENCE_MAX);
            let report = &recent.ok_or(instance.number)?.report;
            sessions += report.sessions.iter().filter(|(of, _)| of == database).map(|(_, count)| count).sum::<u32>();
        }
        Ok(sessions)
    }

    /// What this member sees at this moment.
    pub fn live(&self) -> LiveView {
        let model = self.last_known();
        let unreachable = self.unreachable(&model);
        let heard = self.heard.lock();
        LiveView { active: self.active(), levels: self.levels(), ..view(&model, &heard, unreachable) }
    }

    /// The newest feature level that each instance's program knows, as far as it has said.
    fn levels(&self) -> BTreeMap<InstanceNumber, FeatureLevel> {
        let own = (self.membership.instance, NEWEST_LEVEL);
        self.peers.levels().into_iter().chain([own]).collect()
    }

    fn name_of(&self, instance: InstanceNumber) -> String {
        self.last_known().instances.get(&instance).map_or_else(|| instance.to_string(), |known| known.full_name())
    }

    /// Instances that do not answer, and since when that is known here.
    fn unreachable(&self, model: &Model) -> BTreeMap<InstanceNumber, Unreachable> {
        let reasons = self.reasons(model);
        let mut missed = self.missed.lock();
        missed.retain(|instance, _| reasons.contains_key(instance));
        let unreachable = reasons.into_iter().map(|(instance, reason)| {
            let since_ms = *missed.entry(instance).or_insert_with(now_ms);
            (instance, Unreachable { reason, since_ms })
        });
        unreachable.collect()
    }

    /// Why instances count as gone.
    fn reasons(&self, model: &Model) -> BTreeMap<InstanceNumber, String> {
        let incoming = self.peers.incoming().borrow().clone();
        let settled = self.active_since.lock().is_some_and(|since| since.elapsed() >= SILENCE_MAX);
        let heard = self.heard.lock();
        let reason = |instance: InstanceNumber| {
            if instance == self.membership.instance {
                return None;
            }
            let connected = incoming.contains_key(&instance);
            let refused = self.peers.unreachable(instance) == Some(true);
            if !connected && (refused || settled) {
                return Some("no connection to the instance".to_owned());
            }
            let silent = heard.get(&instance).is_none_or(|heard| heard.at.elapsed() >= SILENCE_MAX);
            (settled && silent).then(|| SILENT.to_owned())
        };
        model.instances.keys().filter_map(|instance| Some((*instance, reason(*instance)?))).collect()
    }

    /// Stops the member, with its state in its file.
    pub async fn shut_down(&self) {
        self.group.shut_down().await;
        quorate_budget::aside(|| {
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

    /// The active member's regular work; runs until it is dropped.
    pub async fn run(self: Arc<Self>) {
        let (mut written, mut purged) = (0, 0);
        let mut majority = Majority::default();
        let mut pace = Pace::new(&self.group, &self.peers);
        loop {
            pace.next_look().await;
            let model = self.last_known();
            // At once: if all instances end together, the first one that is back has nobody to ask, and shows what its file says.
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
            // Also where nothing is decided: it fixes the times that are shown if there is no majority.
            let unreachable = self.unreachable(&model);
            self.heard.lock().retain(|instance, _| !model.topology.departed.contains_key(instance));
            majority.look(&model, &unreachable);
            if self.group.term().is_none() {
                *self.active_since.lock() = None;
                continue;
            }
            self.active_since.lock().get_or_insert_with(Instant::now);
            for command in self.due(&model, unreachable) {
                // What came before may have waited for a majority while instances had nobody to report to.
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

    fn due(&self, model: &Model, unreachable: BTreeMap<InstanceNumber, Unreachable>) -> Vec<Command> {
        if model.era != self.era {
            let first =
                self.orders.newest().and_then(|orders| orders.model.clone()).filter(|first| first.era == self.era);
            return first.map(|model| Command::BeginEra { model, at_ms: now_ms() }).into_iter().collect();
        }
        if model.grid.is_none() {
            let Membership { uuid, name, k, founders, level, .. } = self.membership.clone();
            return vec![Command::CreateGrid { uuid, name, k, instances: founders, level, at_ms: now_ms() }];
        }
        let has_heard = |heard: &Heard| heard.report.known_sequence >= model.sequence;
        let mut commands =
            repair::due(model, now_ms(), |instance| self.heard.lock().get(&instance).is_some_and(has_heard));
        for (instance, Unreachable { reason, .. }) in unreachable {
            let known = &model.instances[&instance];
            if known.up {
                let incarnation = known.incarnation;
                commands.push(Command::InstanceDown { instance, incarnation, message: reason, at_ms: now_ms() });
            }
        }
        commands
    }
}

/// Says in the log when a majority of the management instances has been missing for a while, and when it is back. Without one nobody is recorded as
/// down, so that a log would tell nothing of the failure that matters most.
#[derive(Default)]
struct Majority {
    missing_since: Option<Instant>,
    said: bool,
}

impl Majority {
    fn look(&mut self, model: &Model, unreachable: &BTreeMap<InstanceNumber, Unreachable>) {
        let missing: Vec<String> = model
            .management()
            .filter(|instance| unreachable.contains_key(&instance.number))
            .map(quorate_management::model::Instance::full_name)
            .collect();
        if missing.is_empty() || missing.len() * 2 < model.management().count() {
            if self.said {
                tracing::info!("a majority of the management instances answers again");
            }
            *self = Self::default();
        } else if !self.said && self.missing_since.get_or_insert_with(Instant::now).elapsed() >= MISSING_MAX {
            self.said = true;
            tracing::warn!(
                missing = missing.join(", "),
                "no majority of the management instances answers: start those that are down, or check the network"
            );
        }
    }
}

/// Milliseconds since 1970-01-01 UTC; only shown to people, never compared.
pub fn now_ms() -> Millis {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Millis::try_from(since.as_millis()).unwrap_or(Millis::MAX)
}

#[cfg(test)]
mod tests {
    use quorate_data::ElementPaths as _;
    use quorate_raft::log::{LogOptions, LogStore};
    use quorate_raft::peers::Identity;
    use quorate_raft::{GroupId, GroupOptions, RaftHost, RaftTimes};
    use uuid::Uuid;

    use super::*;
    use crate::instance::directory::DataDirectory;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_outcome_of_a_command_that_consensus_did_not_take_is_not_unknown() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let directory = Arc::new(DataDirectory::open(folder.path()).expect("opened").0);
        let (uuid, name) = (Uuid::from_u128(7), "shop".to_owned());
        let peers = Peers::new(Identity { grid: uuid, instance: 1, incarnation: 1 });
        let log = LogStore::open(&folder.path().join("log"), LogOptions::default()).expect("a log");
        let host = RaftHost::new(log, peers.clone(), &RaftTimes::default()).expect("a host");
        let machine = Arc::new(ManagementMachine::open(&directory.management()).expect("a machine"));
        let options = GroupOptions {
            id: GroupId::MANAGEMENT,
            element: 1,
            scratch: directory.scratch(0),
            machine: machine.clone(),
        };
        let group = host.start_group(options).await.expect("started");
        let membership = Membership {
            uuid,
            name,
            k: 1,
            instance: 1,
            founders: Vec::new(),
            level: 1,
            later_managers: Vec::new(),
            replaces_lost_grid: false,
        };
        let orders = KeptOrders::recall(1, directory).expect("there are none");
        let member = ManagementGroup::new(group, machine, peers.clone(), membership, Generation::default(), orders);
        let outcome = member.propose_in(1, Command::Topology { change: Change::Cancel, at_ms: 0 }).await;
        assert!(matches!(outcome, Err(PortError::NoMajority(_))), "{outcome:?}");
        member.shut_down().await;
        peers.shut_down().await;
    }
}
