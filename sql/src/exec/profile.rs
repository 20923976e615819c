//! Measures each plan of a statement for EXPLAIN ANALYZE.
//!
//! A statement that is not analyzed has no [`Profile`], and pays one check per batch for it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

use crate::physical::measurements::{Measurements, PlanActuals, Stage, Timing};
use crate::storage::{ReadCounters, Transaction};

/// The measurements of one execution so far.
#[derive(Clone, Default)]
pub struct Profile(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    plans: HashMap<usize, PlanState>,
    reads: ReadCounters,
}

#[derive(Default)]
struct PlanState {
    actuals: PlanActuals,
    /// One clock for each [`Part`].
    clocks: [Clock; 2],
}

#[derive(Clone, Copy)]
pub(crate) enum Part {
    Source,
    Whole,
}

/// A clock that runs while any loop (execution) of a plan is active. Loops whose reads are batched wait for storage
/// together, and that time must count only once.
#[derive(Default)]
struct Clock {
    timing: Timing,
    active_loops: usize,
    since: Option<Instant>,
}

impl Clock {
    fn elapsed(&self) -> Duration {
        self.timing.total + self.since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

impl Profile {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Counts one loop of the plan with this id.
    pub(super) fn start(&self, id: usize) -> Meter {
        let meter = Meter { profile: self.clone(), id };
        meter.update(|plan| plan.actuals.loops += 1);
        meter
    }

    /// The measurements of a statement that returned `rows` and wrote `spilled` bytes of temporary files.
    pub(super) fn finish(
        &self,
        transaction: &mut dyn Transaction,
        rows: u64,
        spilled: u64,
        time: Duration,
    ) -> Measurements {
        self.collect_reads(transaction);
        let State { plans, reads } = std::mem::take(&mut *self.state());
        let actuals = |(id, PlanState { actuals, clocks: [source, whole] })| {
            (id, PlanActuals { source: source.timing, whole: whole.timing, ..actuals })
        };
        Measurements { plans: plans.into_iter().map(actuals).collect(), reads, rows, spilled, time }
    }

    /// Adds the reads of `transaction` since the last call to the totals, and returns the number of rows read.
    fn collect_reads(&self, transaction: &mut dyn Transaction) -> u64 {
        let (new, reads) = (transaction.take_read_counters(), &mut self.state().reads);
        reads.rows += new.rows;
        reads.round_trips += new.round_trips;
        reads.replica_sets.extend(new.replica_sets);
        new.rows
    }
}

/// Records the measurements of one plan.
#[derive(Clone)]
pub struct Meter {
    profile: Profile,
    id: usize,
}

impl Meter {
    fn update(&self, change: impl FnOnce(&mut PlanState)) {
        change(self.profile.state().plans.entry(self.id).or_default());
    }

    /// Times a part of the plan until the returned stopwatch is dropped.
    pub(super) fn time(&self, part: Part) -> Stopwatch {
        self.update(|plan| {
            let clock = &mut plan.clocks[part as usize];
            clock.active_loops += 1;
            clock.since.get_or_insert_with(Instant::now);
        });
        Stopwatch(self.clone(), part)
    }

    /// Counts rows that a stage returns.
    pub(super) fn returned(&self, stage: Stage, rows: usize) {
        self.update(|plan| {
            plan.actuals.rows[stage as usize] += rows as u64;
            let clock = &mut plan.clocks[if stage == Stage::Source { Part::Source } else { Part::Whole } as usize];
            if rows > 0 && clock.timing.first_row.is_none() {
                clock.timing.first_row = Some(clock.elapsed());
            }
        });
    }

    pub(super) fn note_join_at_replicas(&self) {
        self.update(|plan| plan.actuals.is_joined_at_replicas = true);
    }

    /// Counts rows or index entries that were read from storage.
    pub(super) fn read(&self, rows: u64) {
        self.update(|plan| plan.actuals.rows_read += rows);
    }

    /// Adds the reads of `transaction` since the last call to the statement's totals. Returns the number of rows read.
    pub(super) fn collect_reads(&self, transaction: &mut dyn Transaction) -> u64 {
        self.profile.collect_reads(transaction)
    }
}

pub(crate) struct Stopwatch(Meter, Part);

impl Drop for Stopwatch {
    fn drop(&mut self) {
        self.0.update(|plan| {
            let clock = &mut plan.clocks[self.1 as usize];
            clock.active_loops -= 1;
            if clock.active_loops == 0 {
                (clock.timing.total, clock.since) = (clock.elapsed(), None);
            }
        });
    }
}
