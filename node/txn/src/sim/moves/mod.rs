//! Simulates changing replica sets. An operator adds, removes, evicts and revives sets, and cancels changes, at any
//! moment. Meanwhile clients run, and the production code that moves slots ([`Mover`]) is killed and restarted. A set
//! that is declared lost may keep running, and each router learns of the loss at a different time.
//!
//! `client` has the sessions, `checks` the checker, `feed` a change feed, `backfill` an index build, and `slot_copy`
//! directed tests. `QUORATE_MOVES_SEED` runs one seed. `QUORATE_RUNS` and `QUORATE_FIRST` apply here too.

mod backfill;
mod checks;
mod client;
mod feed;
mod slot_copy;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_async_trait::async_trait;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::history::Value;
use super::log::SimSet;
use super::world::{Feature, SimFaults, World};
use super::{env_number, runtime, trace};
use crate::coordinator::{Coordinator, TxnError};
use crate::distribution::{
    CatalogRows, Extent, Goal, Map, MoveObserver, MoveStep, Mover, Phase, Schema, Slot, StepResult, VersionBump,
};
use crate::protocol::{SetId, SetReplacement};
use client::{AccessTrace, CatalogSnapshot, Session};

/// Keys 0 to 3 have one slot each. Key 4 is duplicated in every set.
const SLOTS: usize = 4;
const DUPLICATED_KEY: usize = SLOTS;

/// The catalog: its version, the row of the only table, the map.
const VERSION: Bytes = Bytes::from_static(&[0, 0, 0, 1]);
const TABLE: Bytes = Bytes::from_static(&[0, 0, 0, 2]);
const MAP: Bytes = Bytes::from_static(&[0, 0, 0, 3]);
const CATALOG_END: Bytes = Bytes::from_static(&[0, 0, 0, 4]);

fn key_of(key: usize) -> Bytes {
    vec![if key == DUPLICATED_KEY { b'd' } else { b'k' }, key as u8].into()
}

fn number_in(row: Option<&Bytes>) -> u64 {
    row.map_or(0, |row| u64::from_be_bytes(row[..].try_into().expect("a number")))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OperatorAction {
    Resize,
    Evict,
    Revive,
}

/// The state of management, and the facts that the checker needs.
#[derive(Default)]
struct Model {
    slots: Vec<SetId>,
    version: u64,
    goal: Option<Goal>,
    live_sets: Vec<SetId>,
    spares_used: usize,
    /// The lost sets, each with the event number of its failure.
    lost: BTreeMap<SetId, u64>,
    /// The replacement sets, each with the number of commands that it inherited.
    inherited: BTreeMap<SetId, usize>,
    /// Every assignment of a slot to a set, in the initial map or in any goal so far.
    assigned: BTreeSet<(Slot, SetId)>,
    /// The initial sets that are in every goal and not lost.
    stable_sets: BTreeSet<SetId>,
    /// The repaired slots, each with the catalog generation and the value of its last repair.
    repaired: BTreeMap<Slot, (u64, Value)>,
    event_log: Vec<String>,
}

struct Grid {
    world: Arc<World>,
    initial_map: Map,
    model: Mutex<Model>,
    catalogs: [Mutex<Arc<CatalogSnapshot>>; 2],
    traces: Mutex<BTreeMap<u32, AccessTrace>>,
    /// How far a replica may lag and still revive its set.
    retention: Duration,
    /// If false, all rows are copied under locks, as below feature level 5.
    can_backfill: bool,
    steps_served: AtomicUsize,
    drivers: Mutex<JoinSet<()>>,
    feed: Mutex<feed::Feed>,
}

/// The process that runs a mover. Dropping it kills the process.
struct Manager(Arc<Grid>, Arc<Coordinator>);

impl Drop for Manager {
    fn drop(&mut self) {
        self.1.crash();
    }
}

#[async_trait]
impl Schema for Manager {
    fn catalog(&self) -> (Bytes, Bytes) {
        (VERSION, CATALOG_END)
    }

    fn map_key(&self) -> Bytes {
        MAP
    }

    fn markers_of(&self, _: &[u8]) -> Vec<Bytes> {
        Vec::new()
    }

    async fn pause_writers(&self) -> Box<dyn Send> {
        Box::new(())
    }

    fn initial_map(&self) -> Map {
        self.0.initial_map.clone()
    }

    fn version(&self, catalog: &CatalogRows) -> Result<u64, TxnError> {
        Ok(number_in(catalog.get(&VERSION)))
    }

    fn bump_version(&self, catalog: &mut CatalogRows, bump: VersionBump) -> Result<(), TxnError> {
        let least = if let VersionBump::AfterLoss(losses) = bump { (losses as u64) << 32 } else { 0 };
        let version = Bytes::copy_from_slice(&least.max(self.version(catalog)? + 1).to_be_bytes());
        catalog.extend((bump != VersionBump::Quiet).then(|| (TABLE, version.clone())));
        catalog.insert(VERSION, version);
        Ok(())
    }

    fn can_backfill(&self) -> bool {
        self.0.can_backfill
    }

    fn extents(&self, _: &CatalogRows) -> Result<Vec<Extent>, TxnError> {
        let extent = |first: u8, slot_of| Extent { start: vec![first].into(), end: vec![first + 1].into(), slot_of };
        let rows = [extent(b'd', None), extent(b'k', Some(Box::new(|key, _| Ok(key[1].into()))))];
        Ok(rows.into_iter().chain(self.0.world.has(Feature::Epochs).then(feed::extent)).collect())
    }

    fn cached_extent(&self, key: &[u8]) -> Option<Extent> {
        self.extents(&CatalogRows::new()).ok()?.into_iter().find(|extent| extent.start <= key && extent.end > key)
    }

    async fn repair(&self, lost: &BTreeSet<Slot>) -> Result<Vec<String>, TxnError> {
        self.0.record_lost_slots(&self.1, lost).await.map(|()| Vec::new())
    }

    fn worker_for(&self, set: SetId) -> Option<u32> {
        Some(set)
    }

    async fn request_step(&self, _: u32, step: &MoveStep) -> Option<StepResult> {
        let step = postcard::from_bytes(&postcard::to_vec(step).unwrap()).unwrap();
        let result = Mover::serve(&self.0.world.coordinator_of(0), self, step).await.ok()??;
        // Every third response is lost.
        (self.0.steps_served.fetch_add(1, Ordering::Relaxed) % 3 != 1).then_some(result)
    }
}

#[async_trait]
impl MoveObserver for Manager {
    fn enter_phase(&self, phase: Phase) {
        trace(|| format!("mover: {phase:?}"));
    }

    async fn throttle(&self, _: u64, _: u64) {
        sleep(self.0.world.rng.ms(0, 20)).await;
    }
}

impl Grid {
    fn new(seed: u64, faults: &SimFaults, features: Option<&[Feature]>) -> Arc<Grid> {
        let world = World::with_spares(seed, faults.clone(), features, 6);
        let live_sets: Vec<SetId> = world.sets.iter().map(|set| set.set).collect();
        let slots: Vec<SetId> = live_sets.iter().copied().cycle().take(SLOTS).collect();
        let initial_map = Map::initial(slots.clone());
        let (assigned, stable_sets) = (initial_map.slots().collect(), live_sets.iter().copied().collect());
        let catalog = Arc::new(CatalogSnapshot { version: 0, table: None, map: initial_map.clone() });
        Arc::new(Grid {
            retention: Duration::from_secs(*world.rng.pick(&[0, 3600, 3600])),
            can_backfill: !seed.is_multiple_of(5),
            model: Mutex::new(Model { slots, version: 1, live_sets, assigned, stable_sets, ..Model::default() }),
            catalogs: [Mutex::new(catalog.clone()), Mutex::new(catalog)],
            traces: Mutex::default(),
            steps_served: AtomicUsize::new(0),
            drivers: Mutex::default(),
            feed: Mutex::default(),
            initial_map,
            world,
        })
    }

    fn set(&self, set: SetId) -> &Arc<SimSet> {
        self.world.sets.iter().chain(&self.world.spares).nth(set as usize - 1).expect("it was bootstrapped")
    }

    fn drive(&self, set: SetId) {
        self.drivers.lock().spawn(self.world.clone().drive(self.set(set).clone(), self.world.rates()));
    }

    fn bootstrap_set(&self, model: &mut Model, log: Vec<crate::AppliedEntry>) -> SetId {
        let set = &self.world.spares[model.spares_used];
        model.spares_used += 1;
        model.live_sets.push(set.set);
        self.world.bootstrap_set(set, log);
        self.drive(set.set);
        set.set
    }

    fn end_set(&self, model: &mut Model, set: SetId, replacement: Option<SetId>) {
        model.live_sets.retain(|other| *other != set);
        model.stable_sets.remove(&set);
        self.world.network.set_replacements.lock().push((Instant::now(), SetReplacement { set, replacement }));
    }

    fn set_goal(&self, model: &mut Model, slots: Vec<SetId>, why: String) {
        model.version += 1;
        model.assigned.extend((0..).zip(slots.iter().copied()));
        model.stable_sets.retain(|set| slots.contains(set));
        let from = if why.starts_with("lose") { model.live_sets.clone() } else { model.slots.clone() };
        model.event_log.push(format!("event {}: {why}: {slots:?}", self.world.next_event()));
        trace(|| format!("operator: {why}: {slots:?}"));
        model.goal = Some(Goal { version: model.version, slots, from });
    }

    fn resize(&self) {
        let (rng, model) = (&self.world.rng, &mut *self.model.lock());
        if model.goal.is_some() {
            // A recovery cannot be cancelled.
            if model.lost.is_empty() && rng.chance(50) {
                self.set_goal(model, model.slots.clone(), "cancel".into());
            }
            return;
        }
        let mut sets = rng.sample(&model.live_sets, rng.within(0, model.live_sets.len()));
        if sets.is_empty() || rng.chance(50) {
            sets.push(self.bootstrap_set(model, Vec::new()));
        }
        let slots = (0..SLOTS).map(|_| *rng.pick(&sets)).collect();
        self.set_goal(model, slots, "resize".into());
    }

    async fn lose_set(&self, revives: bool) {
        let rng = &self.world.rng;
        let set = *rng.pick(&self.model.lock().live_sets);
        self.set(set).stall(true);
        let failed_at = self.world.next_event();
        sleep(*rng.pick(&[rng.ms(0, 10), rng.ms(0, 1500)])).await;
        let model = &mut *self.model.lock();
        let others: Vec<SetId> = model.slots.iter().copied().filter(|other| *other != set).collect();
        if !model.live_sets.contains(&set) || (others.is_empty() && !revives) {
            return self.set(set).stall(false);
        }
        model.lost.insert(set, failed_at);
        let replacement = revives.then(|| self.world.spares[model.spares_used].set);
        self.end_set(model, set, replacement);
        let new_owner = if revives {
            let behind = if self.retention.is_zero() { 0 } else { *rng.pick(&[0, 1, 2, 3, rng.below(30)]) };
            let log = self.set(set).log_copy(behind, rng.below(3));
            model.inherited.extend(replacement.map(|set| (set, log.iter().map(|entry| entry.commands.len()).sum())));
            Some(self.bootstrap_set(model, log))
        } else {
            rng.chance(40).then(|| self.bootstrap_set(model, Vec::new()))
        };
        for owner in model.slots.iter_mut().filter(|owner| **owner == set) {
            *owner = new_owner.unwrap_or_else(|| *rng.pick(&others));
        }
        self.set_goal(model, model.slots.clone(), format!("lose {set} to {new_owner:?}, revived: {revives}"));
        // The lost set may come back. Its responses to a manager that has not learned of the loss are harmless only
        // while the sets retain transaction outcomes. So without retention it always stays stalled.
        self.set(set).stall(rng.chance(50) || self.retention.is_zero());
    }

    /// Runs one manager process after the other. Each works on the newest goal until it is killed.
    async fn manage(self: Arc<Self>, instance: usize) {
        let world = &self.world;
        loop {
            sleep(world.rng.ms(1, 30)).await;
            let healed = world.network.healed.load(Ordering::Relaxed);
            if healed && instance > 2 {
                return;
            }
            let Some(goal) = self.model.lock().goal.clone() else { continue };
            let manager = Manager(self.clone(), world.new_coordinator(instance));
            let mover = Mover {
                coordinator: &manager.1,
                schema: &manager,
                observer: &manager,
                faults: world.faults.mover.clone(),
            };
            let lifetime = if healed || world.rng.chance(60) { Duration::from_secs(20) } else { world.rng.ms(1, 800) };
            let reached = timeout(lifetime, mover.run_to_goal(&goal)).await;
            trace(|| format!("mover for {goal:?}: {reached:?}"));
            match reached {
                Ok(Ok(Some(_))) => self.finish_goal(&goal),
                Ok(Err(TxnError::Fatal(why))) => world.report_failure(why),
                _ => {}
            }
        }
    }

    fn finish_goal(&self, goal: &Goal) {
        let model = &mut *self.model.lock();
        if model.goal.take_if(|newest| newest == goal).is_some() {
            model.event_log.push(format!("event {}: reached", self.world.next_event()));
            model.slots.clone_from(&goal.slots);
            for set in model.live_sets.clone().into_iter().filter(|set| !goal.slots.contains(set)) {
                self.end_set(model, set, None);
                self.set(set).stall(true);
            }
        }
    }

    /// Repeatedly lets the sets forget old transaction outcomes, and flushes the leaders' stores, which drops those
    /// outcomes.
    async fn release_outcomes(self: Arc<Self>) {
        loop {
            sleep(self.world.rng.ms(10, 100)).await;
            let (sets, coordinator) = (self.model.lock().live_sets.clone(), self.world.coordinator_of(0));
            sets.iter().for_each(|set| self.set(*set).flush(self.set(*set).leader()));
            drop(timeout(Duration::from_millis(200), coordinator.release_outcomes(&sets, self.retention)).await);
        }
    }

    async fn run(self: &Arc<Self>, actions: &[OperatorAction]) -> Result<(), String> {
        let (world, rng) = (&self.world, &self.world.rng);
        for set in &world.sets {
            self.drive(set.set);
            // Wait until the set has raised its feature level. Before that, no set can be removed or replaced.
            while world.coordinator_of(0).oldest_prepared(set.set).await.is_err() {}
        }
        let mut others = JoinSet::new();
        (2..rng.within(3, 4)).for_each(|instance| drop(others.spawn(self.clone().manage(instance))));
        others.spawn(self.clone().release_outcomes());
        let consumer = tokio::spawn(self.clone().consume());
        let spawn = |gateway| (gateway, tokio::spawn(client::work(self.clone(), gateway)));
        let mut clients: Vec<_> = [0, 1, rng.below(2)].map(spawn).into();
        for _ in 0..rng.within(1, 3) {
            sleep(*rng.pick(&[rng.ms(0, 300), rng.ms(0, 1200)])).await;
            if world.has(Feature::Crash) && rng.chance(50) {
                world.crash(1, &mut clients);
                clients.push(spawn(1));
            }
            match rng.pick(actions) {
                OperatorAction::Resize => self.resize(),
                action => self.lose_set(*action == OperatorAction::Revive).await,
            }
        }
        for (_, client) in clients {
            timeout(Duration::from_secs(600), client)
                .await
                .map_err(|_| "a client waits for ever")?
                .map_err(|_| "a client panicked")?;
        }
        consumer.abort();
        world.heal();
        let end = async {
            while self.model.lock().goal.is_some() {
                sleep(Duration::from_millis(50)).await;
            }
            while !Session::read_everything(self).await || !self.advance_feed(0, false).await {
                sleep(Duration::from_millis(50)).await;
            }
            while world.gateways.iter().any(|gateway| gateway.lock().unfinished() > 0) {
                sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(Duration::from_secs(200), end)
            .await
            .map_err(|_| "the goal is not reached, or transactions do not end")?;
        while let Some(ended) = self.drivers.lock().try_join_next().or_else(|| others.try_join_next()) {
            ended.map_err(|_| "an invariant is broken")?;
        }
        self.check_history().and_then(|()| self.check_feed())
    }
}

/// Runs one seed. Returns the number of committed transactions, or the failure.
fn run(
    seed: u64,
    faults: &SimFaults,
    features: Option<&[Feature]>,
    actions: &[OperatorAction],
) -> Result<usize, String> {
    runtime().block_on(async {
        let grid = Grid::new(seed, faults, features);
        let result = grid.run(actions).await.map(|()| grid.world.tally()[0]);
        grid.drivers.lock().abort_all();
        result.map_err(|why| {
            format!("{why}\n{}\n{}", grid.model.lock().event_log.join("\n"), grid.world.failure_report())
        })
    })
}

#[test]
fn nothing_but_lost_data_shows_an_anomaly_while_replica_sets_change() {
    use OperatorAction::*;
    let actions = |seed: u64| [&[Resize][..], &[Resize, Resize, Evict, Revive], &[Evict, Revive]][seed as usize % 3];
    let only = env_number("QUORATE_MOVES_SEED");
    super::TRACE.store(only.is_some(), Ordering::Relaxed);
    let (first, runs) =
        (env_number("QUORATE_FIRST").unwrap_or(1), env_number("QUORATE_RUNS").map_or(150, |runs| runs.div_ceil(4)));
    let (first, runs) = only.map_or((first, runs), |seed| (seed, 1));
    let run_seed = |seed| {
        run(seed, &SimFaults::default(), None, actions(seed))
            .unwrap_or_else(|why| panic!("QUORATE_MOVES_SEED={seed}: {why}"))
    };
    let committed: usize = (first..first + runs).map(run_seed).sum();
    println!("committed {committed} in {runs} runs");
    assert!(committed as u64 > 5 * runs, "a simulation in which little happens proves little");
}

/// In this run both sets that own slots are lost while a third set is being filled, and other sets replace them.
#[test]
fn a_filling_set_without_slots_is_removed_after_all_owners_are_lost() {
    use OperatorAction::*;
    runtime().block_on(async {
        // The seed reaches this case only if a new leader grants locks without waiting for the transactions that were
        // prepared under earlier leaders. That wait matters only to explicit locks.
        let mut faults = SimFaults::default();
        faults.element.ignore_lost_locks = true;
        let grid = Grid::new(254, &faults, None);
        let result = grid.run(&[Resize, Resize, Evict, Revive]).await;
        grid.drivers.lock().abort_all();
        let event_log = grid.model.lock().event_log.clone();
        assert_eq!(result, Ok(()), "{event_log:#?}\n{}", grid.world.failure_report());

        let steps: Vec<_> = event_log.iter().filter_map(|line| line.split(": ").nth(1)).collect();
        let expected = ["resize", "lose 2 to Some(4), revived", "lose 1 to Some(5), revived", "reached"];
        assert_eq!(steps, expected, "this seed no longer shows the case: find another");
    });
}

/// Each canary disables one rule. The test tries a seed that is known to expose it, and then up to 3,000 others.
#[test]
fn every_disabled_resharding_and_loss_rule_is_detected() {
    use {Feature::*, OperatorAction::*};
    type Canary = (&'static str, u64, &'static [Feature], &'static [OperatorAction], fn(&mut SimFaults));
    let canaries: [Canary; 12] = [
        ("16: writes go to the target too", 7, &[], &[Resize], |f| f.skip_target_writes = true),
        ("16: scans skip moved rows", 12, &[], &[Resize], |f| f.return_moved_rows = true),
        ("16: every transaction notices a change", 1, &[], &[Resize], |f| f.mover.skip_version_bump = true),
        ("16: copied rows are read again", 14, &[], &[Resize], |f| f.mover.copy_without_rereading = true),
        ("16: old rows are purged before slots arrive", 4, &[], &[Resize, Evict], |f| f.mover.skip_purge = true),
        ("16: a mover reads the map too", 196, &[Slow], &[Resize], |f| f.mover.skip_map_check = true),
        ("16: a set stays until its outcomes are known", 988, &[Lossy], &[Resize], |f| {
            f.mover.skip_outcome_wait = true
        }),
        ("17: a snapshot covers the filling sets", 107, &[GlobalSnapshots, Slow], &[Resize], |f| {
            f.snapshots_skip_filling_sets = true
        }),
        ("18: an orphan's state is fixed", 1571, &[Lossy], &[Evict, Revive], |f| f.element.ignore_orphans = true),
        ("18: all survivors respond", 366, &[Lossy], &[Evict], |f| f.element.resolve_orphans_early = true),
        ("19: commits are kept for copies that lag", 6, &[], &[Revive], |f| f.element.forget_outcomes_early = true),
        ("32: a consumer waits for prepared records", 1, &[Epochs, Slow], &[Resize], |f| {
            f.element.skip_stamped_wait = true
        }),
    ];
    let mut missed = Vec::new();
    for (rule, seed, features, actions, disable_rule) in canaries {
        let mut faults = SimFaults::default();
        disable_rule(&mut faults);
        let detects = |seed| {
            std::panic::catch_unwind(|| run(seed, &faults, Some(features), actions).err())
                .unwrap_or(Some("a panic".into()))
        };
        match std::iter::once(seed).chain(1..=3000).find_map(|seed| Some((seed, detects(seed)?))) {
            Some((seed, why)) => println!("{rule}: seed {seed}: {}", why.lines().next().unwrap_or_default()),
            None => missed.push(rule),
        }
    }
    assert!(missed.is_empty(), "not noticed: {missed:?}");
}
