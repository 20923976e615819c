//! Runs the golden scripts in `scripts/`, which test fixed interleavings. There are two sets, A and B, with three
//! replicas each, and gateways 1 and 2. Nothing is random, so a script determines the order of all events.
//!
//! In the commands, `T` is any transaction's name, keys are `A1`, `B2` and so on, and SEAT is a replica's number.
//!
//! ```text
//! T: begin [gateway=2] [locks|queues|weak]
//! T: get KEY…           T: lock KEY…         T: scan A [reverse] [rows=N]
//! T: put KEY=VALUE…     T: insert KEY=VALUE  T: delete KEY…
//! T: savepoint N        T: release N         T: back N
//! T: validate           T: commit            T: rollback
//! T: guard KEY          T: wait [ms=N]
//! T: ranges PREFIX… [reverse] [rows=N]        one multi-range scan; `all` is all keys of A and B
//! T: for-update|for-share|for-key-share KEY…  explicit locks of a `weak` transaction, on existing rows
//! T: lock-sets KEY… [abort]     lock in all sets with one call; `abort` fails instead of waiting
//! T: lock-table A               take an explicit lock on all keys of a set
//! T: check ROW ENTRY            lock ROW so that it cannot be removed, and read ENTRY
//! T: lock-and-check KEY ROW ENTRY   lock KEY, and unless it has a row, check ROW and ENTRY in the same request
//! T: lock-and-release KEY ROW ENTRY the same, but release ROW again
//! T: back-and-unlock N          roll a `weak` transaction back to a savepoint, and release its later locks
//! T: counters                   print its read counters since the last such command
//! T: view-then-lock KEY KEY     read one key in a view and lock the other a second later (REPEATABLE READ)
//! T: snapshot [A]               take a global snapshot of A and B, or a partial one
//! T: abandon                    disconnect its client in the middle of a step
//! T: id                         assign its id, for `ask`
//! ask A T                       print the status of T in A
//! order T…                      print committed transactions in timestamp order
//! ahead A [seat=SEAT]           set the clocks of A 100 s ahead
//! hold A prepare / release A    keep messages of a kind in transit, or deliver them
//! lose A commit request|answer  lose the next request of a kind, or its response
//! repeat                        deliver the last commit or prepare again
//! log A stop|go                 stop or resume committing entries
//! majority A lost|back          like `log`, and quorum checks fail meanwhile
//! leader A to=SEAT keep=N       change the leader, keeping N uncommitted proposals; the old one is not told
//! transfer A to=SEAT            transfer leadership; after `upgrade`, the new leader keeps the locks
//! deposed A on|off              send the messages for A to its deposed leader
//! step-down A                   make the deposed leader step down
//! flush A seat=SEAT             flush a replica's store
//! restart A seat=SEAT           restart a follower, which loses its unflushed state
//! upgrade A                     raise the feature level at the leader's next tick
//! beside SEAT                   gateways that start later read at this replica of each set
//! crash N                       kill and restart gateway N
//! pass ms=N                     advance time
//! prepared                      print the numbers of prepared, staging and locking transactions
//! rows                          print all rows
//! ```
//!
//! `begin` takes a mode. With `locks`, reads take shared locks. `queues` turns on deadlock detection and batched
//! requests. `weak` models an isolation level below SERIALIZABLE. It is `queues` plus lock session ids, with which a
//! transaction detects that it has lost its locks.
//!
//! A transaction's command that takes longer than 50 ms prints `waits`. `wait` then waits up to 60 s for its result.

mod marks;

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use goldenscript::{Command, Context, Runner};
use quorate_levels::NEWEST_LEVEL;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use super::log::SimSet;
use super::network::{Network, NetworkFaults, Rule, SimRouter};
use super::step::{Step, StepResult, parse_set};
use super::world::{Disk, SimClock, SimFaults, SimTime};
use crate::clock::{Clock, Timestamp};
use crate::coordinator::{Config, Coordinator, Options, Transaction};
use crate::element;
use crate::protocol::{GatewayId, Outcome, SetId, TxnId, TxnStatus};
use crate::rng::Rng;

pub(super) const REPLICAS: usize = 3;

type RunningStep = JoinHandle<StepResult>;

struct Session {
    gateway: usize,
    state: SessionState,
}

enum SessionState {
    Idle(Box<Transaction>),
    Step(RunningStep),
}

/// The sets and gateways that a script controls.
pub(super) struct Script {
    /// The replica at which gateways that start from now on read.
    local_replica: Option<usize>,
    runtime: Runtime,
    sets: Vec<Arc<SimSet>>,
    /// For each set, whether its log commits proposals.
    is_committing: Vec<Arc<AtomicBool>>,
    network: Arc<Network>,
    disks: Vec<Vec<Disk>>,
    time: Arc<SimTime>,
    gateways: Vec<(u32, Coordinator)>,
    sessions: BTreeMap<String, Session>,
    ids: BTreeMap<String, TxnId>,
    committed: BTreeMap<String, Timestamp>,
    options: element::Options,
    config: Config,
}

impl Script {
    /// Starts the sets and gateways, with the protocol rules that `faults` names disabled.
    fn new(faults: &SimFaults) -> Script {
        let runtime = super::runtime();
        let guard = runtime.enter();
        let rng = Arc::new(Rng::new(1));
        let time = SimTime::now();
        let sets: Vec<_> =
            (1..=2).map(|set| SimSet::new(set, REPLICAS, Arc::clone(&rng), faults.false_quorum_checks)).collect();
        let network = Network::new(rng, NetworkFaults::default(), &sets);
        network.disable_random_delays();
        let options = element::Options { freeze_max: Duration::from_secs(2), ..faults.element_options() };
        let mut replica_disks = Vec::new();
        for set in &sets {
            let disks: Vec<Disk> = (0..REPLICAS).map(|_| Disk::new(SimClock::new(&time, 0))).collect();
            for (replica, disk) in disks.iter().enumerate() {
                disk.start(set, replica, &network, &options);
            }
            replica_disks.push(disks);
            set.change_leader(0, 0);
        }
        let is_committing: Vec<_> = sets.iter().map(|_| Arc::new(AtomicBool::new(true))).collect();
        for (set, is_committing) in sets.iter().zip(&is_committing) {
            runtime.spawn(drive(Arc::clone(set), Arc::clone(is_committing)));
        }
        drop(guard);
        let coordinator_faults = faults.coordinator.clone();
        let freeze_timeout = Duration::from_secs(1);
        let config = Config {
            transaction_memory: 4096,
            staged_batch: 1024,
            freeze_timeout,
            faults: coordinator_faults,
            ..Config::default()
        };
        let mut script = Script {
            runtime,
            sets,
            is_committing,
            network,
            disks: replica_disks,
            time,
            gateways: Vec::new(),
            sessions: BTreeMap::new(),
            ids: BTreeMap::new(),
            local_replica: None,
            committed: BTreeMap::new(),
            options,
            config,
        };
        for number in 1..=2 {
            let coordinator = script.coordinator(number, 1);
            script.gateways.push((1, coordinator));
        }
        script
    }

    fn coordinator(&self, number: u32, incarnation: u32) -> Coordinator {
        let _guard = self.runtime.enter();
        let mut router = SimRouter::new(&self.network);
        router.local_replica = self.local_replica;
        let clock = Arc::new(Clock::new(Arc::new(SimClock::new(&self.time, 0))));
        let gateway = GatewayId::new(number, incarnation);
        let coordinator = Coordinator::new(gateway, 1, Arc::new(router), clock, self.config.clone());
        coordinator.register_sets(&[1, 2]);
        coordinator
    }

    fn set(&self, name: &str) -> Result<&Arc<SimSet>, Box<dyn Error>> {
        self.sets.get(parse_set(name)? as usize - 1).ok_or_else(|| format!("no set {name}").into())
    }

    fn transaction(&mut self, name: &str, command: &Command) -> Result<String, Box<dyn Error>> {
        let mut args = command.consume_args();
        if command.name == "wait" {
            let ms: u64 = args.take_key("ms").map(str::parse).transpose()?.unwrap_or(60_000);
            args.reject_next()?;
            return match self.sessions.remove(name) {
                Some(Session { gateway, state: SessionState::Step(running) }) => {
                    self.await_response(name, gateway, running, ms)
                }
                _ => Err("it does not wait".into()),
            };
        }
        if command.name == "abandon" {
            match self.sessions.remove(name) {
                Some(Session { state: SessionState::Step(running), .. }) => running.abort(),
                _ => return Err("it does nothing".into()),
            }
            self.advance_time(1);
            return Ok(String::new());
        }
        if command.name == "id" {
            let Some(Session { state: SessionState::Idle(txn), .. }) = self.sessions.get_mut(name) else {
                return Err("it is not idle".into());
            };
            self.ids.insert(name.to_owned(), txn.id());
            return Ok(String::new());
        }
        if command.name == "begin" {
            let gateway: usize = args.take_key("gateway").map(str::parse).transpose()?.unwrap_or(1);
            let mode = args.next_pos();
            args.reject_next()?;
            let options = Options {
                shared_locks: mode == Some("locks"),
                detects_deadlocks: matches!(mode, Some("queues" | "weak")),
                batches: matches!(mode, Some("queues" | "weak")),
                lock_sessions: mode == Some("weak"),
                ..Options::default()
            };
            let _guard = self.runtime.enter();
            let mut txn = self.gateways[gateway - 1].1.begin(options);
            if mode == Some("weak") {
                txn.scope_reads_to_savepoints();
            }
            self.sessions.insert(name.to_owned(), Session { gateway, state: SessionState::Idle(Box::new(txn)) });
            return Ok(String::new());
        }
        let Some(Session { gateway, state: SessionState::Idle(txn) }) = self.sessions.remove(name) else {
            return Err("it is not idle".into());
        };
        let step = Step::parse(command)?;
        let running = self.runtime.spawn(step.run(*txn));
        self.await_response(name, gateway, running, 50)
    }

    /// The result of a step, or `waits` if it takes longer than `ms`.
    fn await_response(
        &mut self,
        name: &str,
        gateway: usize,
        mut running: RunningStep,
        ms: u64,
    ) -> Result<String, Box<dyn Error>> {
        let response =
            self.runtime.block_on(async { tokio::time::timeout(Duration::from_millis(ms), &mut running).await });
        let (state, text) = match response {
            Ok(response) => {
                let StepResult { txn, text, committed } = response?;
                if let Some(at) = committed {
                    self.committed.insert(name.to_owned(), at);
                }
                (txn.map(Box::new).map(SessionState::Idle), text)
            }
            Err(_) => (Some(SessionState::Step(running)), "waits".into()),
        };
        if let Some(state) = state {
            self.sessions.insert(name.to_owned(), Session { gateway, state });
        }
        Ok(text)
    }

    fn advance_time(&self, ms: u64) {
        self.runtime.block_on(async { tokio::time::sleep(Duration::from_millis(ms)).await });
    }

    fn grid_command(&mut self, command: &Command) -> Result<String, Box<dyn Error>> {
        let mut args = command.consume_args();
        let mut next = || args.next_pos().map(str::to_owned).ok_or("an argument is missing");
        match command.name.as_str() {
            "ahead" => {
                let set = parse_set(&next()?)? as usize - 1;
                let only: Option<usize> = args.take_key("seat").map(str::parse).transpose()?;
                let disks = self.disks[set].iter().enumerate();
                let chosen = disks.filter(|(replica, _)| only.is_none_or(|only| only == *replica));
                chosen.for_each(|(_, disk)| disk.clock.set_offset(100_000));
            }
            "hold" => self.network.add_rule(Rule::hold(parse_set(&next()?)?, &next()?)),
            "release" => self.network.release(parse_set(&next()?)?),
            "lose" => {
                let (set, kind, what) = (parse_set(&next()?)?, next()?, next()?);
                self.network.add_rule(Rule::lose(set, &kind, what == "answer"));
            }
            "repeat" => {
                let network = Arc::clone(&self.network);
                self.runtime.block_on(async { network.redeliver_last().await });
            }
            "log" => {
                let set = parse_set(&next()?)? as usize - 1;
                self.is_committing[set].store(next()? == "go", Ordering::Relaxed);
            }
            "leader" => {
                let set = Arc::clone(self.set(&next()?)?);
                let to = args.take_key("to").map(str::parse).transpose()?.ok_or("to= is missing")?;
                let keep = args.take_key("keep").map(str::parse).transpose()?.unwrap_or(usize::MAX);
                let _guard = self.runtime.enter();
                set.change_leader(to, keep);
            }
            "transfer" => {
                let set = Arc::clone(self.set(&next()?)?);
                let (from, to) =
                    (set.leader(), args.take_key("to").map(str::parse).transpose()?.ok_or("to= is missing")?);
                if let Some(export) = self.runtime.block_on(set.element(from).export_locks()) {
                    set.element(to).receive_locks(&export);
                }
                let _guard = self.runtime.enter();
                set.change_leader(to, usize::MAX);
                set.step_down(from);
            }
            "deposed" => {
                let set = parse_set(&next()?)?;
                self.network.route_to_deposed(set, next()? == "on");
            }
            "step-down" => {
                let set = Arc::clone(self.set(&next()?)?);
                let _guard = self.runtime.enter();
                set.deposed().into_iter().for_each(|replica| set.step_down(replica));
            }
            "crash" => {
                let number: usize = next()?.parse()?;
                let incarnation = self.gateways[number - 1].0 + 1;
                let fresh = (incarnation, self.coordinator(number as u32, incarnation));
                let (_, old) = std::mem::replace(&mut self.gateways[number - 1], fresh);
                old.crash();
                self.sessions.retain(|_, session| {
                    if let (true, SessionState::Step(running)) = (session.gateway == number, &session.state) {
                        running.abort();
                    }
                    session.gateway != number
                });
            }
            "beside" => self.local_replica = Some(next()?.parse()?),
            "upgrade" => {
                let set = self.set(&next()?)?;
                set.element(set.leader()).raise_level(NEWEST_LEVEL);
            }
            "flush" => {
                let set = Arc::clone(self.set(&next()?)?);
                set.flush(args.take_key("seat").map(str::parse).transpose()?.ok_or("seat= is missing")?);
            }
            "restart" => {
                let set = Arc::clone(self.set(&next()?)?);
                let replica: usize = args.take_key("seat").map(str::parse).transpose()?.ok_or("seat= is missing")?;
                let _guard = self.runtime.enter();
                let disk = &self.disks[set.set as usize - 1][replica];
                disk.start(&set, replica, &self.network, &self.options);
            }
            "pass" => {
                let ms = args.take_key("ms").map(str::parse).transpose()?.ok_or("ms= is missing")?;
                self.advance_time(ms);
            }
            "ask" => {
                let (set, name) = (parse_set(&next()?)?, next()?);
                let txn = *self.ids.get(&name).ok_or("its id is not known")?;
                let gateway = &self.gateways[1].1;
                let status = self.runtime.block_on(gateway.inquire(set, txn, false))?;
                return Ok(match status {
                    TxnStatus::Ended(Outcome::Committed(_)) => "committed".into(),
                    TxnStatus::Ended(Outcome::Aborted) => "aborted".into(),
                    TxnStatus::Prepared(_) => "prepared".into(),
                    TxnStatus::Forgotten => "forgotten".into(),
                    TxnStatus::Absent => "absent".into(),
                });
            }
            "order" => {
                let mut order = Vec::new();
                while let Ok(name) = next() {
                    order.push((*self.committed.get(&name).ok_or("it has not committed")?, name));
                }
                order.sort();
                return Ok(order.into_iter().map(|(_, name)| name).collect::<Vec<_>>().join(" < "));
            }
            "majority" => {
                let set = Arc::clone(self.set(&next()?)?);
                set.stall(next()? == "lost");
            }
            "prepared" => return Ok(self.prepared()),
            "rows" => return self.rows(),
            other => return Err(format!("unknown command {other}").into()),
        }
        // Let the command take effect before the next one.
        self.advance_time(20);
        Ok(String::new())
    }

    fn prepared(&self) -> String {
        let mut text = Vec::new();
        for (set, name) in self.sets.iter().zip(["A", "B"]) {
            let status = set.element(set.leader()).status();
            let counts = [(status.prepared, "prepared"), (status.staged, "staged"), (status.locking, "locking")];
            text.extend(counts.iter().filter(|(n, _)| *n > 0).map(|(n, what)| format!("{name}: {n} {what}")));
        }
        if text.is_empty() { "(none)".into() } else { text.join(", ") }
    }

    /// Reads all rows in one transaction.
    fn rows(&mut self) -> Result<String, Box<dyn Error>> {
        let range = |set: SetId| Step::Scan { set, reverse: false, rows: 100 };
        let mut text = String::new();
        // The sets' clocks are unrelated, so a snapshot of A may keep missing B's commits. The second attempt takes
        // shared locks, which prevent that.
        for shared_locks in [false, true] {
            let _guard = self.runtime.enter();
            let txn = self.gateways[0].1.begin(Options { shared_locks, ..Options::default() });
            let running = async move {
                let a = range(1).run(txn).await;
                let Some(txn) = a.txn else { return (false, a.text) };
                let b = range(2).run(txn).await;
                let Some(txn) = b.txn else { return (false, b.text) };
                let end = Step::Commit.run(txn).await;
                if end.text == "ended" { (true, format!("{} {}", a.text, b.text)) } else { (false, end.text) }
            };
            let limit = Duration::from_secs(60);
            let (ended, response) = self.runtime.block_on(async { tokio::time::timeout(limit, running).await })?;
            text = response;
            if ended {
                break;
            }
        }
        self.advance_time(20);
        Ok(text)
    }
}

impl Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, context: &Context) -> Result<String, Box<dyn Error>> {
        match &context.prefix {
            Some(name) => self.transaction(name, command),
            None => self.grid_command(command),
        }
    }

    fn end_script(&mut self) -> Result<(), Box<dyn Error>> {
        let gateways = self.gateways.iter().map(|(_, gateway)| gateway.violations());
        let violations: u64 = gateways.chain(self.sets.iter().map(|set| set.violations())).sum();
        if violations > 0 {
            return Err("a transaction has two outcomes".into());
        }
        Ok(())
    }
}

/// Commits proposals, updates the followers and ticks all elements, every millisecond.
pub(super) async fn drive(set: Arc<SimSet>, is_committing: Arc<AtomicBool>) {
    loop {
        tokio::time::sleep(Duration::from_millis(1)).await;
        if is_committing.load(Ordering::Relaxed) {
            set.commit(usize::MAX, false);
        }
        for replica in 0..REPLICAS {
            if replica != set.leader() && !set.deposed().contains(&replica) {
                set.catch_up(replica, usize::MAX);
            }
            set.element(replica).tick();
        }
    }
}

fn path(script: &str) -> std::path::PathBuf {
    std::path::Path::new("src/sim/scripts").join(script)
}

#[test]
fn scripts_match_their_expected_output() {
    let mut paths: Vec<_> = std::fs::read_dir(path(""))
        .expect("scripts are part of the source")
        .map(|entry| entry.expect("a readable directory").path())
        .collect();
    paths.sort();
    assert!(paths.len() > 5, "scripts are missing");
    if let Ok(only) = std::env::var("QUORATE_SCRIPT") {
        paths.retain(|path| path.ends_with(&only));
        super::TRACE.store(true, Ordering::Relaxed);
    }
    for path in paths {
        println!("{}", path.display());
        goldenscript::run(&mut Script::new(&SimFaults::default()), &path).expect("a readable script");
    }
}

/// A script demonstrates its rule only if its output changes without the rule.
#[test]
fn script_output_changes_when_its_rule_is_disabled() {
    let element = |set: fn(&mut element::InjectedFaults)| {
        let mut faults = SimFaults::default();
        set(&mut faults.element);
        faults
    };
    let coordinator = |set: fn(&mut crate::coordinator::InjectedFaults)| {
        let mut faults = SimFaults::default();
        set(&mut faults.coordinator);
        faults
    };
    let cases = [
        ("rule01_safe_time", element(|f| f.unsafe_snapshots = true)),
        ("rule02_outcome_clock", element(|f| f.skip_outcome_clock = true)),
        ("rule03_uncertain", element(|f| f.ignore_uncertainty = true)),
        ("rule03_uncertain", coordinator(|f| f.advance_unvalidated = true)),
        ("rule04_horizon", element(|f| f.ignore_horizon = true)),
        ("rule05_foreign_snapshot", element(|f| f.ignore_foreign_snapshots = true)),
        ("rule05_unsettled", element(|f| f.ignore_in_flight_writes = true)),
        ("unavailable", coordinator(|f| f.unknown_as_failed = true)),
        ("rule07_proof", SimFaults { false_quorum_checks: true, ..SimFaults::default() }),
        ("rule07_proof", element(|f| f.skip_quorum_check = true)),
        ("rule22_view_without_snapshot", coordinator(|f| f.skip_view_validation = true)),
        ("rule08_duplicates", element(|f| f.execute_duplicates = true)),
        ("rule09_terms", element(|f| f.skip_term_fencing = true)),
        ("rule10_forgetting", coordinator(|f| f.early_watermark = true)),
        ("rule11_errors_are_answers", coordinator(|f| f.skip_validation = true)),
        ("rule11_two_duplicates", coordinator(|f| f.skip_validation = true)),
        ("rule12_garbage", element(|f| f.ignore_gc_threshold = true)),
        ("rule13_waiting", element(|f| f.skip_intent_wait = true)),
        ("rule13_lock_order", coordinator(|f| f.ignore_lock_order = true)),
        ("rule17_freeze", element(|f| f.ignore_freeze = true)),
        ("rule17_freeze", coordinator(|f| f.skip_freeze = true)),
        ("rule17_in_flight", element(|f| f.skip_freeze_drain = true)),
        ("rule17_leader", element(|f| f.ignore_lost_freeze = true)),
        ("rule17_leader", element(|f| f.ignore_horizon = true)),
        ("rule17_leader", SimFaults { false_quorum_checks: true, ..SimFaults::default() }),
        ("rule17_late", element(|f| f.ignore_lost_freeze = true)),
        ("rule17_partial", coordinator(|f| f.skip_participant_freeze = true)),
        ("rule17_partial_late", element(|f| f.ignore_late_outcomes = true)),
        ("rule17_prepared", element(|f| f.skip_intent_wait = true)),
        ("rule31_guards", element(|f| f.ignore_lock_session = true)),
        ("rule33_explicit_locks", coordinator(|f| f.ignore_explicit_locks = true)),
        ("rule33_explicit_locks", element(|f| f.ignore_lock_session = true)),
        ("rule33_prepared", element(|f| f.ignore_lost_locks = true)),
        ("doubt_gateway", element(|f| f.unlogged_refusal = true)),
        ("doubt_gateway", coordinator(|f| f.early_ack = true)),
    ];
    let mut unchanged = Vec::new();
    for (script, faults) in cases {
        let text = std::fs::read_to_string(path(script)).expect("a readable script");
        let run = || goldenscript::generate(&mut Script::new(&faults), &text);
        // An assertion in the product may fail, or a command may become invalid. Both count as a change.
        let same = std::panic::catch_unwind(run).is_ok_and(|output| output.is_ok_and(|output| output == text));
        if same {
            unchanged.push((script, faults));
        }
    }
    assert!(unchanged.is_empty(), "the same without the rule: {unchanged:#?}");
}
