//! The elements of this instance: reconciles each with its desired state, step by step, and reports its status.
//!
//! Reconciliation is level-triggered. One task per element compares the desired state with the actual one, takes the
//! next step and waits for a change. A failed step is retried only when the desired state's attempt number rises or the
//! process restarts. The same task runs the element's periodic maintenance.

mod lifecycle;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use quorate_files::bytes_of;
use quorate_management::model::durability::RecoveryState;
use quorate_management::model::moves::Outcome;
use quorate_management::planning::desired_state::{DesiredElement, Goal};
use quorate_management::planning::repair::LOST_FILES;
use quorate_management::service::messages::{SurvivingCopy, TransactionLocks};
use quorate_management::{ElementNumber, ElementReport, Status};
use quorate_platform::{OnPanic, Tasks};
use quorate_proto::admin::ElementDetails;
use quorate_raft::GroupId;
use quorate_txn::protocol::SetId;
use quorate_txn::traits::SetRouter;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::context::ElementContext;
use super::survivor_bootstrap;
use crate::store::disk::Disk;
use crate::store::element::{self, Element};

/// Returns the router to the replica sets of a database.
pub type RouterLookup = Box<dyn Fn(u32) -> Arc<dyn SetRouter> + Send + Sync>;

/// The elements of one instance.
pub struct Elements {
    context: ElementContext,
    sets: std::sync::OnceLock<RouterLookup>,
    entries: Mutex<BTreeMap<ElementNumber, Arc<Entry>>>,
    serving: RwLock<BTreeMap<(u32, SetId), Arc<Element>>>,
    /// When management last confirmed that the desired state here is current.
    confirmed: Mutex<Option<Instant>>,
    changed: watch::Sender<u64>,
    repairs: AtomicU64,
    stop: CancellationToken,
    tasks: Tasks,
}

struct Entry {
    desired: Mutex<DesiredElement>,
    state: Mutex<State>,
    changed: Notify,
    /// The desired state no longer lists the element: its management generation has ended, or its instance was deleted.
    /// Written and acted on only under the lock of the entries.
    is_unlisted: AtomicBool,
    /// The outcome of a move in its set, to be reported.
    move_outcome: Mutex<Option<Outcome>>,
    /// The copies that it cannot bring up to date, if it is a witness.
    lagging_replicas: Mutex<Vec<ElementNumber>>,
}

#[derive(Clone)]
struct State {
    status: Status,
    message: String,
    /// The attempt at which the last step failed.
    failed_at: Option<u32>,
    element: Option<Arc<Element>>,
    /// When its group was started.
    started: Option<Instant>,
    /// This process created its files, so it had nothing to catch up with unless it received a snapshot.
    is_newly_created: bool,
    /// Its contents when it last began to wait for seed.
    contents_for_seed: Option<Arc<(RecoveryState, SurvivingCopy)>>,
}

impl State {
    /// Its contents, if it is waiting for seed.
    fn seed_contents(&self) -> Option<&(RecoveryState, SurvivingCopy)> {
        self.contents_for_seed.as_deref().filter(|_| self.status == Status::WaitingForSeed)
    }

    /// Damage outranks the message of the last step.
    fn message(&self) -> String {
        self.element.as_ref().and_then(|element| element.damage.message()).unwrap_or_else(|| self.message.clone())
    }

    fn loading_for(&self) -> Duration {
        self.started.map_or(Duration::ZERO, |started| started.elapsed())
    }
}

impl Elements {
    /// No element runs until the first desired state arrives.
    pub fn new(context: ElementContext) -> Arc<Self> {
        Arc::new(Self {
            context,
            sets: std::sync::OnceLock::new(),
            entries: Mutex::default(),
            serving: RwLock::default(),
            confirmed: Mutex::default(),
            changed: watch::channel(0).0,
            repairs: AtomicU64::new(0),
            stop: CancellationToken::new(),
            tasks: Tasks::default(),
        })
    }

    /// Sets how elements reach the other sets of their database. Must be called once, before
    /// [`Self::apply_desired_state`].
    pub fn connect(&self, sets: RouterLookup) {
        let first = self.sets.set(sets).is_ok();
        assert!(first, "elements are connected once");
    }

    /// The element of a set that runs here, unless it is a witness or damaged.
    pub fn serving(&self, database: u32, set: SetId) -> Option<Arc<Element>> {
        self.serving.read().get(&(database, set)).filter(|element| !element.is_damaged()).cloned()
    }

    /// The description of the damage, if the element of a set here has any.
    pub fn damage(&self, database: u32, set: SetId) -> Option<String> {
        self.entries.lock().values().find_map(|entry| {
            let is_of_set = {
                let desired = entry.desired.lock();
                (desired.database, desired.set) == (database, set)
            };
            let state = is_of_set.then(|| entry.state.lock())?;
            let is_lost = state.status == Status::LoadFailed && state.message.starts_with(LOST_FILES);
            is_lost.then(|| state.message.clone()).or_else(|| state.element.as_ref()?.damage.message())
        })
    }

    /// The number of damaged stores that this process has replaced by a sound copy.
    pub fn repairs(&self) -> u64 {
        self.repairs.load(Ordering::Relaxed)
    }

    /// The limit on the scrubs of this instance.
    pub fn scrub_pace(&self) -> &quorate_txn::store::Pace {
        self.context.memory.scrub_pace()
    }

    /// The file system that holds the elements.
    pub fn disk(&self) -> &Arc<Disk> {
        &self.context.disk
    }

    /// See [`quorate_txn::store::StoreMemory::overhead_bytes`].
    pub fn store_overhead_bytes(&self) -> usize {
        self.context.memory.overhead_bytes()
    }

    /// See [`quorate_txn::store::StoreMemory::resident_bytes`].
    pub fn resident_bytes(&self) -> usize {
        self.context.memory.resident_bytes()
    }

    /// A counter that rises whenever a status changes.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Disables fsync for the logs of relaxed elements, and makes all other logs durable. Blocks if that is a change.
    fn apply_durability(&self, desired_elements: &[DesiredElement]) {
        let relaxed = desired_elements.iter().filter(|desired| desired.is_relaxed && !self.stop.is_cancelled());
        let groups = relaxed.map(|desired| GroupId { database: desired.database, set: desired.set }).collect();
        if let Err(error) = self.context.raft.log().relax(groups) {
            quorate_raft::fatal(&format!("change the durability of the log: {error}"));
        }
    }

    /// Adopts a new desired state. Durability changes at once; all other steps run in the background. Starts nothing
    /// after shutdown has begun.
    pub fn apply_desired_state(self: &Arc<Self>, desired_elements: &[DesiredElement]) {
        self.apply_durability(desired_elements);
        let mut entries = self.entries.lock();
        if self.stop.is_cancelled() {
            return;
        }
        for desired in desired_elements {
            // A new management generation may not know that an element was destroyed. It is told that the files are
            // lost.
            let goes_on =
                |entry: &&Arc<Entry>| desired.goal == Goal::Destroyed || entry.state.lock().status != Status::Destroyed;
            if let Some(entry) = entries.get(&desired.element).filter(goes_on) {
                entry.is_unlisted.store(false, Ordering::Relaxed);
                *entry.desired.lock() = desired.clone();
                entry.changed.notify_one();
                continue;
            }
            let made = element::is_created(&self.context.directory.element(desired.element));
            let status = if made || desired.created { Status::Unloaded } else { Status::Uncreated };
            let state = State {
                status,
                message: String::new(),
                failed_at: None,
                element: None,
                started: None,
                is_newly_created: false,
                contents_for_seed: None,
            };
            let entry = Arc::new(Entry {
                desired: Mutex::new(desired.clone()),
                state: Mutex::new(state),
                changed: Notify::new(),
                is_unlisted: AtomicBool::new(false),
                move_outcome: Mutex::default(),
                lagging_replicas: Mutex::default(),
            });
            entries.insert(desired.element, entry.clone());
            let on_panic = OnPanic::EndProcess(quorate_raft::fatal);
            self.tasks.spawn_graceful("element", on_panic, lifecycle::run(self.clone(), entry));
        }
        // An element that management does not know any more was destroyed long ago.
        let listed: BTreeSet<_> = desired_elements.iter().map(|desired| desired.element).collect();
        entries.retain(|number, entry| listed.contains(number) || entry.state.lock().status != Status::Destroyed);
        for (_, entry) in entries.iter().filter(|(number, _)| !listed.contains(number)) {
            let mut desired = entry.desired.lock();
            if desired.goal != Goal::Destroyed {
                desired.goal = Goal::Unloaded;
                entry.is_unlisted.store(true, Ordering::Relaxed);
                entry.changed.notify_one();
            }
        }
    }

    /// Removes an unloaded element that management no longer lists. Its files stay, since their deletion was not
    /// requested.
    fn remove_if_unlisted(&self, entry: &Entry, desired: &DesiredElement) -> bool {
        let mut entries = self.entries.lock();
        let forgotten = entry.is_unlisted.load(Ordering::Relaxed);
        if forgotten {
            entries.remove(&desired.element);
            let files = self.context.directory.element(desired.element);
            tracing::warn!(database = desired.database_name, files = %files.display(), "the grid does not know this \
                 element; keeping its files");
        }
        forgotten
    }

    /// The current status of every element.
    pub fn reports(&self) -> Vec<ElementReport> {
        let entries = self.entries.lock();
        entries
            .iter()
            .map(|(element, entry)| {
                let state = entry.state.lock();
                let (message, failed_at) = (state.message(), state.failed_at);
                let recovery_state = state.seed_contents().map(|(recovery_state, _)| recovery_state.clone());
                ElementReport { element: *element, status: state.status, message, failed_at, recovery_state }
            })
            .collect()
    }

    /// Records that the desired state here included all of management's decisions at this time.
    pub fn confirm_desired_state(&self, at: Instant) {
        *self.confirmed.lock() = Some(at);
    }

    /// The outcomes of the moves that the desired state still lists.
    pub fn move_outcomes(&self) -> Vec<Outcome> {
        let awaited = |entry: &Arc<Entry>| {
            let id = entry.desired.lock().moving()?.id;
            entry.move_outcome.lock().filter(|outcome| outcome.id == id)
        };
        self.entries.lock().values().filter_map(awaited).collect()
    }

    /// Copies that lack entries which their witnesses here have not kept.
    pub fn lagging_replicas(&self) -> Vec<ElementNumber> {
        self.entries.lock().values().flat_map(|entry| entry.lagging_replicas.lock().clone()).collect()
    }

    /// Details of this instance's elements of a database. Reads sizes from the file system.
    pub fn details(&self, database: u32) -> Vec<ElementDetails> {
        let states: Vec<(ElementNumber, State)> = {
            let entries = self.entries.lock();
            let of_database = entries.iter().filter(|(_, entry)| entry.desired.lock().database == database);
            of_database.map(|(number, entry)| (*number, entry.state.lock().clone())).collect()
        };
        states.into_iter().map(|(number, state)| self.details_of(number, &state)).collect()
    }

    fn details_of(&self, number: ElementNumber, state: &State) -> ElementDetails {
        let mut details = ElementDetails {
            number,
            reported: state.status.as_str().to_owned(),
            message: state.message(),
            bytes: bytes_of(&self.context.directory.element(number)),
            ..ElementDetails::default()
        };
        let Some((element, group)) = state.element.as_ref().and_then(|element| Some((element, element.group()?)))
        else {
            return details;
        };
        let replica = element.replica().status();
        let role = match (group.term(), group.is_voter()) {
            _ if element.is_damaged() => "damaged",
            (_, true) if group.is_witness() => "witness",
            (Some(_), _) => "leader",
            (None, true) => "follower",
            (None, false) => "learner",
        };
        role.clone_into(&mut details.role);
        details.term = group.current_term();
        details.applied = replica.applied;
        details.dead_bytes = element.replica().dead_bytes();
        details.last = group.last_index();
        details.prepared = u32::try_from(replica.prepared).unwrap_or(u32::MAX);
        details.prepared_ms = u64::try_from(replica.prepared_for.as_millis()).unwrap_or(u64::MAX);
        details.staged = u32::try_from(replica.staged).unwrap_or(u32::MAX);
        details
    }

    /// The sets that elements of this instance lead: database, set, element.
    pub fn leading(&self) -> Vec<(u32, SetId, ElementNumber)> {
        let serving = self.serving.read();
        serving
            .iter()
            .filter_map(|((database, set), element)| {
                let group = element.group().filter(|_| !element.is_damaged())?;
                group.term().map(|_| (*database, *set, group.element()))
            })
            .collect()
    }

    /// The locks and prepared writes in the sets of a database that this instance leads.
    pub fn held_locks(&self, database: u32) -> Vec<TransactionLocks> {
        let serving: Vec<(SetId, Arc<Element>)> = {
            let serving = self.serving.read();
            let of_database = serving.iter().filter(|((of, _), _)| *of == database);
            of_database.map(|((_, set), element)| (*set, element.clone())).collect()
        };
        let reported = serving.into_iter().filter_map(|(set, element)| Some((set, element.replica().held_locks()?)));
        reported
            .flat_map(|(set, holdings)| {
                holdings.into_iter().map(move |(txn, holding)| TransactionLocks {
                    replica_set: set,
                    transaction: txn.0,
                    gateway: txn.gateway().instance(),
                    holds: holding.holds_locks,
                    prepared_ms: holding.prepared_for.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
                    waits_for: holding.waits_for.iter().map(|txn| txn.0).collect(),
                })
            })
            .collect()
    }

    /// The contents of this instance's replicas of a database that are running or waiting for seed. For the `lost`
    /// sets, unapplied log entries are included. Reads files.
    pub fn surviving_copies(&self, database: u32, lost: &[SetId]) -> Result<Vec<SurvivingCopy>, String> {
        let serving = self.serving.read().clone();
        let copies = serving.iter().filter(|((of, _), element)| *of == database && !element.is_damaged());
        let reported = copies
            .map(|((_, set), element)| survivor_bootstrap::surviving_copy(&self.context, element, lost.contains(set)));
        let entries = Vec::from_iter(self.entries.lock().values().cloned());
        let waiting = entries.iter().filter(|entry| entry.desired.lock().database == database);
        let waiting = waiting.filter_map(|entry| {
            entry.state.lock().seed_contents().map(|(_, surviving_copy)| Ok(surviving_copy.clone()))
        });
        reported.chain(waiting).collect::<anyhow::Result<_>>().map_err(|error| format!("{error:#}"))
    }

    /// Whether an element has been evicted and is out of memory.
    fn has_evicted(&self, element: ElementNumber) -> bool {
        self.entries.lock().get(&element).is_some_and(|entry| entry.state.lock().status == Status::Evicted)
    }

    /// Stops all elements and closes their stores. No other ones are opened afterwards.
    pub async fn shut_down(&self) {
        {
            // Excludes a concurrent `apply_desired_state`: its tasks are either awaited below or never started.
            let _entries = self.entries.lock();
            self.stop.cancel();
        }
        self.tasks.wait().await;
        // The machine may be switched off next.
        quorate_budget::run_blocking(|| self.apply_durability(&[]));
    }

    /// Whether another local element of the same set, a predecessor or successor, satisfies `is`.
    fn any_other_element(&self, desired: &DesiredElement, is: impl Fn(ElementNumber, Status) -> bool) -> bool {
        self.entries.lock().values().any(|entry| {
            let (element, database, set) = {
                let other = entry.desired.lock();
                (other.element, other.database, other.set)
            };
            let same_set = (database, set) == (desired.database, desired.set);
            same_set && element != desired.element && is(element, entry.state.lock().status)
        })
    }

    fn set_status(&self, entry: &Entry, status: Status, message: impl Into<String>) {
        let desired = entry.desired.lock().clone();
        let message = message.into();
        {
            let mut state = entry.state.lock();
            if state.status == status && state.message == message {
                return;
            }
            state.status = status;
            state.message.clone_from(&message);
            state.failed_at = status.is_failed().then_some(desired.attempt);
        }
        let (database, element, set) = (&desired.database_name, desired.element, desired.set);
        if status.is_failed() {
            tracing::error!(
                database,
                set,
                element,
                status = status.as_str(),
                detail = message,
                "element status changed"
            );
        } else {
            tracing::info!(
                database,
                set,
                element,
                status = status.as_str(),
                detail = message,
                "element status changed"
            );
        }
        self.changed.send_modify(|version| *version += 1);
    }
}
