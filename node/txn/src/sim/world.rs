//! One simulated world: replica sets with simulated logs, gateways with real coordinators, clients, and drivers that
//! inject faults. It runs on one thread, and the seed determines everything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_levels::NEWEST_LEVEL;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::history::{ClientResult, Key, Record, Value, strictly_serializable, timestamp_order_is_serial};
use super::log::SimSet;
use super::network::{Network, NetworkFaults, SimRouter};
use super::{epochs, guards, workload};
use crate::clock::{Clock, TimeSource};
use crate::command::{ApplyResult, Command, LoggedCommand};
use crate::coordinator::{self, Coordinator};
use crate::element::{self, ReplicaSet};
use crate::protocol::{GatewayId, Operation, Outcome, Reply, Request, Sender, SetId, TxnId};
use crate::rng::Rng;
use crate::store::StoreLocation;
use crate::store::kv::MemoryDisk;

pub(crate) const KEYS_PER_SET: usize = 2;

/// A fault or workload that a world may have. The seed selects them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Feature {
    /// Messages take up to half a second.
    Slow,
    /// Requests and responses are lost.
    Lossy,
    /// Commit messages arrive twice.
    Duplicates,
    /// Gateways read at local replicas, and attach those replicas' Raft votes to their requests (`SenderVote`).
    Follower,
    /// Leaders change, and deposed ones do not notice at once.
    Deposed,
    /// Gateways die and restart.
    Crash,
    /// Garbage is collected at once, and rows are deleted.
    Gc,
    /// Single-set readers run among multi-set blind writers, and one set's clock is far ahead.
    CrossSetSkew,
    /// Writes are staged before the commit.
    Staged,
    /// Rows are locked before they are written.
    Locks,
    /// Messages carry clocks, as in production.
    Clocks,
    /// A set loses its majority for some seconds.
    Stall,
    /// Replicas die and restart from their flushed state.
    Restart,
    /// Long read-only transactions read all sets at global snapshots, and must not conflict with writers.
    GlobalSnapshots,
    /// Epochs are made, held, and read later.
    Epochs,
    /// Transactions queue for their locks, and some use read views.
    IsolationLevels,
    /// Scans have a predicate, which matches the rows that odd-numbered transactions have written.
    PredicateReads,
    /// Transactions begin at a local replica, with or without a lease.
    Local,
    /// Keys and ranges of several sets are read or locked in one batch.
    Batches,
    /// All clients rely on the locks of foreign keys: guards and key-share locks (rule 31, guards).
    Guards,
    /// Leadership is transferred together with the locks.
    Transfers,
    /// Transactions commit again under a new id after a leader change.
    NewIds,
    /// Some global snapshots are partial. Enabled for odd seeds.
    PartialSnapshots,
    /// All clients use an explicit lock as a mutex. Enabled for every eighth seed.
    Mutexes,
    /// Leaders drop a gateway's locks between its heartbeats, as if it had stalled. Enabled for every 16th seed.
    SilentGateways,
    /// Gateways call a leader on their own instance directly, and inserts carry their foreign key checks. Enabled for
    /// every fifth seed.
    FastPaths,
}

impl Feature {
    pub(crate) const ALL: [Feature; 22] = [
        Feature::Slow,
        Feature::Lossy,
        Feature::Duplicates,
        Feature::Follower,
        Feature::Deposed,
        Feature::Crash,
        Feature::Gc,
        Feature::CrossSetSkew,
        Feature::Staged,
        Feature::Locks,
        Feature::Clocks,
        Feature::Stall,
        Feature::Restart,
        Feature::GlobalSnapshots,
        Feature::Epochs,
        Feature::IsolationLevels,
        Feature::PredicateReads,
        Feature::Local,
        Feature::Batches,
        Feature::Guards,
        Feature::Transfers,
        Feature::NewIds,
    ];
}

/// Protocol rules to disable, to prove that the simulation detects the anomaly that each rule prevents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SimFaults {
    pub(crate) element: element::InjectedFaults,
    pub(crate) coordinator: coordinator::InjectedFaults,
    /// A deposed leader's quorum checks succeed.
    pub(crate) false_quorum_checks: bool,
    /// A follower serves reads before it has applied the leader's log index.
    pub(crate) skip_index_wait: bool,
    /// A request carries a vote that was read before the request began.
    pub(crate) stale_votes: bool,
    /// A replica considers itself current, although commits do not wait for it.
    pub(crate) false_leases: bool,
    pub(crate) mover: crate::distribution::InjectedFaults,
    /// Writers leave out the set that a slot moves to.
    pub(crate) skip_target_writes: bool,
    /// Scans return the rows of slots that a set does not own.
    pub(crate) return_moved_rows: bool,
    /// Global snapshots leave out the sets that are being filled.
    pub(crate) snapshots_skip_filling_sets: bool,
    /// At durability 0, even epoch marks are acknowledged without an fsync, like all other commands.
    pub(crate) unsynced_marks: bool,
    /// After a power cut, sets do not roll back to an epoch.
    pub(crate) skip_epoch_rollback: bool,
}

impl SimFaults {
    /// The default options with these faults. Invariants are checked only without any fault, because a disabled rule
    /// must be detected by the anomaly that it prevents, and not by an assertion.
    pub(crate) fn element_options(&self) -> element::Options {
        let checks_invariants = *self == SimFaults::default();
        element::Options { faults: self.element.clone(), checks_invariants, ..element::Options::default() }
    }
}

/// The probabilities of events in each step of a set's driver, per mille.
#[derive(Clone, Debug)]
pub(crate) struct Rates {
    commit: usize,
    catch_up: usize,
    change_leader: usize,
    step_down: usize,
}

pub(crate) struct World {
    pub(crate) rng: Arc<Rng>,
    pub(crate) features: BTreeSet<Feature>,
    pub(crate) sets: Vec<Arc<SimSet>>,
    /// Sets that start only when they are bootstrapped.
    pub(crate) spares: Vec<Arc<SimSet>>,
    pub(crate) network: Arc<Network>,
    pub(crate) gateways: Vec<Mutex<Arc<Coordinator>>>,
    disks: Vec<Vec<Disk>>,
    options: element::Options,
    incarnations: Vec<AtomicU64>,
    pub(crate) faults: SimFaults,
    time: Arc<SimTime>,
    events: AtomicU64,
    pub(crate) history: Mutex<Vec<Record>>,
    pub(crate) ids: Mutex<BTreeMap<TxnId, u32>>,
    /// The newest id of each transaction, by its number.
    pub(crate) last_ids: Mutex<BTreeMap<u32, Arc<AtomicU64>>>,
    /// The number of read views that have ended.
    pub(crate) views: AtomicU64,
    pub(crate) epoch_history: Mutex<epochs::EpochHistory>,
    /// The anomalies that were detected during the run.
    pub(crate) failures: Mutex<Vec<String>>,
    /// Whether the faults were ended early, because they kept a transaction in doubt.
    pub(crate) healed_early: AtomicBool,
}

/// The time of a world. Every clock has its own offset from it.
pub(crate) struct SimTime {
    begin: Instant,
}

impl SimTime {
    pub(crate) fn now() -> Arc<Self> {
        Arc::new(SimTime { begin: Instant::now() })
    }
}

/// The clock of one instance.
#[derive(Clone)]
pub(crate) struct SimClock {
    time: Arc<SimTime>,
    offset_ms: Arc<AtomicU64>,
}

impl SimClock {
    pub(crate) fn new(time: &Arc<SimTime>, offset_ms: u64) -> Self {
        SimClock { time: Arc::clone(time), offset_ms: Arc::new(AtomicU64::new(offset_ms)) }
    }

    pub(crate) fn set_offset(&self, offset_ms: u64) {
        self.offset_ms.store(offset_ms, Ordering::Relaxed);
    }
}

impl TimeSource for SimClock {
    fn physical_ms(&self) -> u64 {
        crate::clock::PHYSICAL_MS_MIN + self.offset_ms.load(Ordering::Relaxed) + self.monotonic().as_millis() as u64
    }

    fn monotonic(&self) -> Duration {
        self.time.begin.elapsed()
    }
}

/// The parts of a replica that outlive its process.
pub(crate) struct Disk {
    pub(crate) clock: SimClock,
    disk: MemoryDisk,
}

impl Disk {
    pub(crate) fn new(clock: SimClock) -> Disk {
        Disk { clock, disk: MemoryDisk::new() }
    }

    pub(crate) fn start(&self, set: &Arc<SimSet>, replica: usize, network: &Arc<Network>, options: &element::Options) {
        set.start(replica, |log| {
            let clock = Arc::new(Clock::new(Arc::new(self.clock.clone())));
            let location = StoreLocation::Memory(self.disk.clone());
            let element =
                ReplicaSet::open(set.set, &location, clock, options.clone()).expect("a store in memory opens");
            element.attach(log, Arc::new(SimRouter::new(network)));
            element
        });
    }
}

impl World {
    /// Builds a world. To be called within a runtime whose time is paused.
    pub(crate) fn new(seed: u64, faults: SimFaults, features: Option<&[Feature]>) -> Arc<World> {
        World::with_spares(seed, faults, features, 0)
    }

    /// Like [`World::new`], with this many spare sets.
    pub(crate) fn with_spares(seed: u64, faults: SimFaults, features: Option<&[Feature]>, spares: usize) -> Arc<World> {
        let rng = Arc::new(Rng::new(seed));
        // `Feature::Guards` is enabled rarely, because its workload replaces all other workloads.
        let chance = |feature| if feature == Feature::Guards { 15 } else { 40 };
        let periodic = [
            (Feature::PartialSnapshots, 2, 1),
            (Feature::Mutexes, 8, 4),
            (Feature::SilentGateways, 16, 4),
            (Feature::FastPaths, 5, 1),
        ];
        let periodic = periodic.into_iter().filter_map(|(feature, every, n)| (seed % every == n).then_some(feature));
        let drawn = |rng: &Rng| {
            Feature::ALL.into_iter().filter(|feature| rng.chance(chance(*feature))).chain(periodic).collect()
        };
        let enabled: BTreeSet<Feature> = features.map_or_else(|| drawn(&rng), |f| f.iter().copied().collect());
        let has = |feature| enabled.contains(&feature);
        let time = SimTime::now();
        let has_skew = has(Feature::CrossSetSkew);
        let set_count = if has_skew || rng.chance(60) { 2 } else { 3 };
        let replicas = rng.within(2, 3);
        let mut sets: Vec<_> = (1..=(set_count + spares) as SetId)
            .map(|set| SimSet::new(set, replicas, Arc::clone(&rng), faults.false_quorum_checks))
            .collect();
        let network_faults = NetworkFaults {
            slow: if has(Feature::Slow) { *rng.pick(&[10, 40]) } else { 0 },
            slow_ms: *rng.pick(&[20, 100, 600]),
            not_sent: if has(Feature::Lossy) { 3 } else { 0 },
            request_lost: if has(Feature::Lossy) { 4 } else { 0 },
            response_lost: if has(Feature::Lossy) { 4 } else { 0 },
            duplicated: if has(Feature::Duplicates) { 30 } else { 0 },
            to_deposed: if has(Feature::Deposed) { 50 } else { 10 },
            clocks: has(Feature::Clocks),
        };
        let network = Network::new(Arc::clone(&rng), network_faults, &sets);
        let mut options = faults.element_options();
        options.serves_at_once = !seed.is_multiple_of(3);
        options.horizon_ahead = Duration::from_millis(*rng.pick(&[5, 50, 2000]));
        options.in_doubt_timeout = Duration::from_millis(*rng.pick(&[5, 50, 500]));
        // Far below the default, so that slow messages are enough to lose locks.
        options.lock_silence_max = Duration::from_millis(if has(Feature::SilentGateways) { 40 } else { 500 });
        options.watermark_interval = Duration::from_millis(*rng.pick(&[5, 100, 1000]));
        if has(Feature::Gc) {
            options.gc_age = Duration::from_millis(*rng.pick(&[0, 5, 100]));
            options.gc_interval = Duration::from_millis(*rng.pick(&[5, 50]));
        }
        if has(Feature::Epochs) {
            let (ms, bytes) = *rng.pick(&[(0, u64::MAX), (0, u64::MAX), (10_000, u64::MAX), (u64::MAX, 20)]);
            options.retention = element::Retention { time: Duration::from_millis(ms), bytes };
        }
        options.freeze_max = Duration::from_millis(*rng.pick(&[5, 150, 3000]));
        options.recent_commits_max = *rng.pick(&[1, 4, 65_536]);
        options.pushdown = Arc::new(workload::OddWriterPredicate);
        options.install_writes = (seed % 3) as u32;
        // Well below the shortest response timeout, or no staged write would succeed while nothing is installed.
        options.backlog_wait_max = Duration::from_millis(100);
        options.file_bytes_min = if seed % 6 >= 3 { 0 } else { usize::MAX };
        options.install_delay = Duration::from_millis(seed % 2 * 20);
        let mut replica_disks = Vec::new();
        for (number, set) in sets.iter().enumerate() {
            let ahead = if has_skew && number == 0 && rng.chance(70) { 100_000 } else { 0 };
            let replica = |_| Disk::new(SimClock::new(&time, ahead + rng.below(*rng.pick(&[1, 50, 20_000])) as u64));
            replica_disks.push((0..replicas).map(replica).collect::<Vec<_>>());
            if number >= set_count {
                continue;
            }
            for (replica, disk) in replica_disks[number].iter().enumerate() {
                disk.start(set, replica, &network, &options);
            }
            set.change_leader(rng.below(replicas), 0);
        }
        let world = Arc::new(World {
            gateways: Vec::new(),
            spares: sets.split_off(set_count),
            disks: replica_disks,
            options,
            incarnations: (0..4).map(|_| AtomicU64::new(0)).collect(),
            rng,
            features: enabled,
            sets,
            network,
            faults,
            time,
            events: AtomicU64::new(0),
            history: Mutex::new(Vec::new()),
            ids: Mutex::new(BTreeMap::new()),
            last_ids: Mutex::default(),
            views: AtomicU64::new(0),
            epoch_history: Mutex::default(),
            failures: Mutex::new(Vec::new()),
            healed_early: AtomicBool::new(false),
        });
        let gateways = (0..2).map(|index| Mutex::new(world.new_coordinator(index))).collect();
        let mut world = world;
        Arc::get_mut(&mut world).expect("nobody else has it yet").gateways = gateways;
        world
    }

    /// Starts a spare set with an initial log.
    pub(crate) fn bootstrap_set(&self, set: &Arc<SimSet>, log: Vec<crate::AppliedEntry>) {
        set.inherit(log);
        for (replica, disk) in self.disks[set.set as usize - 1].iter().enumerate() {
            disk.start(set, replica, &self.network, &self.options);
        }
        set.change_leader(0, 0);
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// Event numbers give the real-time order of the clients' requests and responses.
    pub(crate) fn next_event(&self) -> u64 {
        self.events.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn report_failure(&self, what: String) {
        self.failures.lock().push(what);
    }

    pub(crate) fn keys(&self) -> Vec<Key> {
        (0..self.sets.len() * KEYS_PER_SET).collect()
    }

    pub(crate) fn coordinator_of(&self, gateway: usize) -> Arc<Coordinator> {
        Arc::clone(&self.gateways[gateway].lock())
    }

    /// Starts a new process of a gateway, with the next incarnation.
    pub(crate) fn new_coordinator(&self, index: usize) -> Arc<Coordinator> {
        let incarnation = self.incarnations[index].fetch_add(1, Ordering::Relaxed) as u32 + 1;
        let local_replica = (self.has(Feature::Follower) || self.has(Feature::Local)).then_some(index);
        let router = SimRouter {
            local_replica,
            delays_outcomes: index < 2 && self.has(Feature::Lossy) && !self.spares.is_empty(),
            skip_index_wait: self.faults.skip_index_wait,
            false_leases: self.faults.false_leases,
            calls_local_leader: self.has(Feature::FastPaths),
            stale_votes: self.faults.stale_votes.then(Mutex::default),
            ..SimRouter::new(&self.network)
        };
        let ms = self.rng.below(20_000) as u64;
        let clock = Arc::new(Clock::new(Arc::new(SimClock::new(&self.time, ms))));
        let mut config = coordinator::Config {
            follower_lag: Duration::from_millis(*self.rng.pick(&[0, 10, 1000])),
            lock_timeout: Duration::from_secs(2),
            freeze_timeout: Duration::from_millis(*self.rng.pick(&[10, 100, 2000])),
            replica_set_timeout: Duration::from_millis(*self.rng.pick(&[300, 5000])),
            response_timeout: Duration::from_millis(*self.rng.pick(&[300, 3000])),
            batch_sets_min: 2,
            faults: self.faults.coordinator.clone(),
            ..coordinator::Config::default()
        };
        if self.has(Feature::Staged) {
            config.transaction_memory = *self.rng.pick(&[0, 400]);
            config.staged_batch = 1;
        }
        let gateway = GatewayId::new(index as u32 + 1, incarnation);
        let coordinator = Coordinator::new(gateway, 1, Arc::new(router), clock, config);
        coordinator.register_sets(&self.sets.iter().map(|set| set.set).collect::<Vec<_>>());
        Arc::new(coordinator)
    }

    /// Kills a gateway's process with all its sessions, and starts a new one.
    pub(crate) fn crash(&self, index: usize, clients: &mut Vec<(usize, tokio::task::JoinHandle<()>)>) {
        clients.retain(|(gateway, client)| {
            if *gateway == index {
                client.abort();
            }
            *gateway != index
        });
        let fresh = self.new_coordinator(index);
        let old = std::mem::replace(&mut *self.gateways[index].lock(), fresh);
        self.check_violations(&old);
        old.crash();
    }

    fn check_violations(&self, coordinator: &Coordinator) {
        if coordinator.violations() > 0 {
            self.report_failure("an outcome was told to a set that has another".into());
        }
    }

    pub(crate) fn rates(&self) -> Rates {
        let rng = &self.rng;
        Rates {
            commit: *rng.pick(&[150, 400, 900]),
            catch_up: *rng.pick(&[50, 300, 900]),
            change_leader: if self.has(Feature::Deposed) { *rng.pick(&[5, 20, 60]) } else { *rng.pick(&[0, 0, 5]) },
            step_down: *rng.pick(&[5, 50]),
        }
    }

    /// Runs the clients under faults, then turns the faults off and checks the result.
    pub(crate) async fn run(self: &Arc<Self>) -> Result<(), String> {
        let (mut drivers, rates) = (JoinSet::new(), self.rates());
        for set in &self.sets {
            drivers.spawn(Arc::clone(self).drive(Arc::clone(set), rates.clone()));
        }
        tokio::select! {
            biased;
            // A driver ends only if it panics on a broken invariant.
            Some(_) = drivers.join_next() => Err("a replica broke an invariant".into()),
            ended = self.work_and_heal() => ended.and_then(|()| self.check_history()),
        }
    }

    async fn work_and_heal(self: &Arc<Self>) -> Result<(), String> {
        let rng = &self.rng;
        let mut clients = Vec::new();
        let spawn = |gateway: usize| {
            let client = workload::client(Arc::clone(self), gateway, rng.within(1, 3));
            (gateway, tokio::spawn(client))
        };
        for _ in 0..rng.within(2, 4) {
            clients.push(spawn(rng.below(2)));
        }
        let mut transfers = JoinSet::new();
        for set in self.sets.iter().filter(|_| self.has(Feature::Transfers)) {
            transfers.spawn(guards::transfer(Arc::clone(self), Arc::clone(set)));
        }
        let epoch_clients = if self.has(Feature::Epochs) { rng.within(1, 2) } else { 0 };
        for gateway in 0..epoch_clients {
            clients.push((gateway, tokio::spawn(epochs::epoch_client(Arc::clone(self), gateway))));
        }
        if self.has(Feature::Crash) {
            for _ in 0..rng.within(1, 2) {
                tokio::time::sleep(rng.ms(1, 80)).await;
                let index = rng.below(2);
                self.crash(index, &mut clients);
                if rng.chance(50) {
                    clients.push(spawn(index));
                }
            }
        }
        if self.has(Feature::Stall) {
            tokio::time::sleep(rng.ms(1, 40)).await;
            let set = rng.pick(&self.sets);
            set.stall(true);
            tokio::time::sleep(rng.ms(1, 1000)).await;
            set.reject_proposals();
            tokio::time::sleep(rng.ms(10, 6000)).await;
            set.stall(false);
        }
        for (_, mut client) in clients {
            // This is far longer than all of a client's timeouts together.
            let timeout = Duration::from_secs(600);
            let mut ended = tokio::time::timeout(timeout, &mut client).await;
            // A transaction in doubt keeps its locks until a leader lasts for `in_doubt_timeout`. If constant elections
            // prevent that, turn the faults off. Any other wait must end even while the faults continue.
            if ended.is_err() {
                if self.elections_keep_a_transaction_in_doubt().await {
                    self.healed_early.store(true, Ordering::Relaxed);
                    self.heal();
                }
                ended = tokio::time::timeout(timeout, client).await;
            }
            match ended {
                Err(_) => return Err("a client waits for ever".into()),
                Ok(Err(error)) if error.is_panic() => self.report_failure("a client panicked".into()),
                Ok(_) => {}
            }
        }
        self.heal();
        transfers.join_all().await;
        let end = workload::read_everything(Arc::clone(self));
        if tokio::time::timeout(Duration::from_secs(60), end).await.is_err() {
            return Err("what is there in the end cannot be read".into());
        }
        if self.has(Feature::Epochs) {
            let kept = tokio::time::timeout(Duration::from_secs(60), epochs::read_retained_epochs(self)).await;
            kept.map_err(|_| "the last epochs cannot be read in the end")??;
        }
        let delivered = async {
            while self.gateways.iter().any(|gateway| gateway.lock().unfinished() > 0) {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        if tokio::time::timeout(Duration::from_secs(60), delivered).await.is_err() {
            return Err("outcomes are not told in the end".into());
        }
        let same = tokio::time::timeout(Duration::from_secs(60), self.compare_replicas()).await;
        same.map_err(|_| "no checkpoint is reached in the end")?
    }

    /// Whether some set keeps changing its leader, and has a prepared transaction throughout the next minute. This
    /// function polls the replicas, since a replica forgets the age of a prepared transaction when it restarts.
    async fn elections_keep_a_transaction_in_doubt(&self) -> bool {
        let mut sets: Vec<_> = self.sets.iter().map(|set| (set, set.term())).collect();
        for _ in 0..600 {
            sets.retain(|(set, _)| (0..set.replicas()).any(|replica| set.element(replica).status().prepared > 0));
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        sets.iter().any(|(set, term)| set.term() >= term + 60)
    }

    /// Turns all random faults off.
    pub(crate) fn heal(&self) {
        self.network.healed.store(true, Ordering::Relaxed);
        for set in self.sets.iter().chain(&self.spares) {
            set.stall(false);
            for replica in set.deposed() {
                set.step_down(replica);
            }
        }
    }

    /// Drives a set: commits proposals, updates followers, changes leaders, and restarts replicas.
    pub(crate) async fn drive(self: Arc<Self>, set: Arc<SimSet>, rates: Rates) {
        let rng = &self.rng;
        let per_mille = |n: usize| rng.below(1000) < n;
        loop {
            tokio::time::sleep(rng.ms(1, 3)).await;
            let healed = self.network.healed.load(Ordering::Relaxed);
            if set.in_flight() > 0 && (healed || per_mille(rates.commit)) {
                set.commit(rng.within(1, 3), !healed && self.has(Feature::Lossy) && rng.chance(3));
            }
            for replica in 0..set.replicas() {
                let follows = replica != set.leader() && !set.deposed().contains(&replica);
                if follows && (healed || per_mille(rates.catch_up)) {
                    set.catch_up(replica, rng.within(1, 4));
                }
                // Raise the feature level during the run. Request it at every step, since a replica may have restarted.
                let wants_backlog = self.has(Feature::Staged) && self.options.install_writes < 2;
                let needs_new_level = wants_backlog
                    || self.has(Feature::Transfers)
                    || (self.has(Feature::Locks) && self.has(Feature::Follower));
                if healed || self.sets[0].in_flight() > 2 || !self.spares.is_empty() || needs_new_level {
                    set.element(replica).raise_level(NEWEST_LEVEL);
                }
                set.element(replica).tick();
            }
            if healed {
                continue;
            }
            if !set.stalled() && per_mille(rates.change_leader) {
                set.change_leader(rng.below(set.replicas()), rng.below(set.in_flight() + 1));
            }
            for replica in set.deposed() {
                if per_mille(rates.step_down) {
                    set.step_down(replica);
                }
            }
            if self.has(Feature::Gc) && per_mille(100) {
                // Flush, because old versions are dropped only once the GC threshold is on disk.
                set.flush(rng.below(set.replicas()));
            }
            if self.has(Feature::Restart) && !set.stalled() && per_mille(10) {
                let replica = rng.below(set.replicas());
                if rng.chance(50) {
                    set.flush(replica);
                } else {
                    if set.leader() == replica {
                        set.change_leader((replica + 1) % set.replicas(), rng.below(set.in_flight() + 1));
                    }
                    self.disks[set.set as usize - 1][replica].start(&set, replica, &self.network, &self.options);
                }
            }
        }
    }

    /// Checks that all replicas of each set hold the same rows.
    async fn compare_replicas(&self) -> Result<(), String> {
        for set in &self.sets {
            let nonce = self.next_event();
            let clock = crate::clock::Timestamp::ZERO;
            let operation = Operation::Checkpoint { nonce };
            let request = Request::new(Sender::Set(set.set), clock, operation);
            let response = set.element(set.leader()).serve(request).await;
            if response.result != Ok(Reply::Checkpoint) {
                return Err(format!("no checkpoint: {:?}", response.result));
            }
            let hashes = (0..set.replicas()).map(|replica| {
                set.catch_up(replica, usize::MAX);
                set.element(replica).checkpoint_rows_hash(nonce)
            });
            let hashes: Vec<_> = hashes.collect();
            if hashes[0].is_none() || hashes.iter().any(|hash| *hash != hashes[0]) {
                return Err(format!("replicas of set {} differ: {hashes:?}", set.set));
            }
        }
        Ok(())
    }

    fn check_history(&self) -> Result<(), String> {
        for gateway in &self.gateways {
            self.check_violations(&gateway.lock());
        }
        if self.sets.iter().any(|set| set.violations() > 0) {
            self.report_failure("a set was told another outcome than it has".into());
        }
        if let Some(failure) = self.failures.lock().first() {
            return Err(failure.clone());
        }
        let history = self.history.lock();
        let keys = self.keys().len();
        if !strictly_serializable(&history, keys) {
            return Err("the history is not strictly serializable".into());
        }
        if !timestamp_order_is_serial(&history, &self.committed(), keys) {
            return Err("the order of timestamps is no serial order".into());
        }
        self.epoch_history.lock().check(&history, &self.committed())
    }

    /// The commit timestamps of each transaction, according to the logs.
    fn committed(&self) -> BTreeMap<u32, BTreeSet<u64>> {
        let mut committed: BTreeMap<u32, BTreeSet<u64>> = BTreeMap::new();
        let mut ids = self.ids.lock().clone();
        ids.extend(self.last_ids.lock().iter().map(|(number, id)| (TxnId(id.load(Ordering::Relaxed)), *number)));
        for set in &self.sets {
            for (command, applied) in set.applied() {
                let logged = LoggedCommand::decode(command).expect("the log holds commands");
                let applied = ApplyResult::decode(applied).expect("apply answers");
                let (txn, at) = match (logged.command, applied) {
                    (
                        Command::Commit { txn, .. } | Command::Ingest { txn, .. },
                        ApplyResult::Ended(Outcome::Committed(at)),
                    ) => (txn, at),
                    (Command::Resolve { txn, .. }, ApplyResult::Ended(Outcome::Committed(at))) => (txn, at),
                    _ => continue,
                };
                if let Some(number) = ids.get(&txn) {
                    committed.entry(*number).or_default().insert(at.0);
                }
            }
        }
        committed
    }

    /// How many transactions were committed, refused, unknown.
    pub(crate) fn tally(&self) -> [usize; 3] {
        let history = self.history.lock();
        [ClientResult::Committed, ClientResult::Refused, ClientResult::Unknown]
            .map(|result| history.iter().filter(|r| r.result == result).count())
    }

    pub(crate) fn failure_report(&self) -> String {
        let mut lines: Vec<String> = self.history.lock().iter().map(|record| format!("{record:?}")).collect();
        lines.insert(0, format!("features {:?}", self.features));
        lines.join("\n")
    }
}

/// Decodes a stored value, which is the number of its writer.
pub(crate) fn writer_of(value: Option<&bytes::Bytes>) -> Value {
    value.map(|v| u32::from_be_bytes(v.as_ref().try_into().expect("values are transaction numbers")))
}

pub(crate) fn new_record(txn: u32, invoke: u64) -> Record {
    Record {
        txn,
        invoke,
        respond: u64::MAX,
        result: ClientResult::Unknown,
        reads: BTreeMap::new(),
        exists: BTreeSet::new(),
        non_matching: BTreeSet::new(),
        writes: BTreeMap::new(),
    }
}
