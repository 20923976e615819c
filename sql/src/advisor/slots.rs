//! Proposes slots to move from busy replica sets to idle ones.
//!
//! Hashing gives every set the same number of slots, but not the same work if a key has few values, such as tenants. A
//! slot's work can be estimated only if the slot occurs in many traces (sampled transactions), so only such slots move.
//! A slot that stores whole tables (their home) stays, because it may hold most of the database.

use std::collections::{BTreeMap, BTreeSet};

use super::cost::{self, ReplicaSets};
use super::groups::Group;
use crate::cancel::yield_now;
use crate::statistics::advice::SlotAdvice;

/// A slot moves only if it occurs in at least this many traces. With fewer, its measured work is mostly sampling noise.
const TRACES_MIN: u32 = 10;
/// A move must lower the work of the slot's set by at least this fraction of the mean work per set.
const RELIEF_MIN: f64 = 0.05;
/// All moves together must lower the busiest set's work to this fraction of its current work.
const COST_RATIO_MAX: f64 = 0.9;
/// The moves must also lower that work by this many standard errors of the sample.
const STANDARD_ERRORS_MIN: f64 = 3.0;
const MOVES_MAX: usize = 256;
const TRACES_PER_YIELD: usize = 256;

/// The sampled work of a database.
struct Work {
    by_set: Vec<f64>,
    /// The variance of each set's sum.
    variances: Vec<f64>,
    /// Each slot's work and number of traces.
    by_slot: BTreeMap<u16, (f64, u32)>,
}

impl Work {
    fn new(sets: usize) -> Work {
        Work { by_set: vec![0.0; sets], variances: vec![0.0; sets], by_slot: BTreeMap::new() }
    }

    /// Adds one trace. `slots` are the slots that it accesses. Its work in each replica set is divided evenly among
    /// the accessed slots that the set owns.
    fn add(&mut self, by_set: &[f64], slots: &BTreeSet<u16>, sets: &ReplicaSets) {
        for (set, work) in by_set.iter().enumerate().filter(|(_, work)| **work > 0.0) {
            self.by_set[set] += work;
            self.variances[set] += work * work;
            let own = Vec::from_iter(slots.iter().filter(|slot| sets.owner(**slot) == set));
            for slot in &own {
                let (sum, traces) = self.by_slot.entry(**slot).or_default();
                (*sum, *traces) = (*sum + work / own.len() as f64, *traces + 1);
            }
        }
    }
}

fn busiest(work: &[f64]) -> usize {
    (0..work.len()).fold(0, |best, set| if work[set] > work[best] { set } else { best })
}

/// Moves one slot at a time from the busiest set to the least busy one.
fn balance(work: &Work, homes: &BTreeSet<u16>, sets: &ReplicaSets) -> Option<SlotAdvice> {
    let (mut after, total) = (work.by_set.clone(), work.by_set.iter().sum::<f64>());
    let movable = work.by_slot.iter().filter(|(slot, (_, traces))| *traces >= TRACES_MIN && !homes.contains(slot));
    let mut movable = BTreeMap::from_iter(movable.map(|(slot, (work, _))| (*slot, *work)));
    let mut moves = BTreeMap::new();
    while moves.len() < MOVES_MAX {
        let from = busiest(&after);
        let to = (0..sets.count).fold(from, |best, set| if after[set] < after[best] { set } else { best });
        let relief = |work: f64| work.min(after[from] - after[to] - work);
        let own = movable.iter().filter(|(slot, _)| sets.owner(**slot) == from);
        let best = own.max_by(|a, b| relief(*a.1).total_cmp(&relief(*b.1)));
        let best = best.filter(|(_, work)| relief(**work) >= RELIEF_MIN * total / sets.count as f64);
        let Some((&slot, &moved)) = best else { break };
        after[from] -= moved;
        after[to] += moved;
        movable.remove(&slot);
        moves.insert(slot, to);
    }
    let busiest_now = busiest(&work.by_set);
    let (now, after) = (work.by_set[busiest_now], after[busiest(&after)]);
    let is_significant =
        after < COST_RATIO_MAX * now && now - after > STANDARD_ERRORS_MIN * work.variances[busiest_now].sqrt();
    is_significant.then(|| SlotAdvice { moves, busiest_set_now: now / total, busiest_set_after: after / total })
}

/// The slot moves for the tables as they are placed now. The slots in `homes` stay.
pub(super) async fn propose(groups: &[Group], homes: &BTreeSet<u16>, sets: &ReplicaSets) -> Option<SlotAdvice> {
    let mut work = Work::new(sets.count);
    for group in groups {
        let layouts = group.current();
        for (ordinal, trace) in group.traces.iter().enumerate() {
            let slots = trace.accesses.iter().filter_map(|it| cost::slot_of(it, &layouts.tables[it.table as usize]));
            work.add(&cost::of_trace(group, ordinal, &layouts, sets).work, &slots.collect(), sets);
            if ordinal % TRACES_PER_YIELD == 0 {
                yield_now().await;
            }
        }
    }
    balance(&work, homes, sets)
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::catalog::SLOTS;

    const SETS: usize = 4;

    /// The advice for transactions of equal work, each in one slot. Slot n is in set n modulo 4.
    fn advice(slots: impl Iterator<Item = u16>, homes: &[u16]) -> Option<SlotAdvice> {
        let sets = ReplicaSets::new((0..usize::from(SLOTS)).map(|slot| slot % SETS).collect());
        let mut work = Work::new(SETS);
        for slot in slots {
            let mut by_set = [0.0; SETS];
            by_set[sets.owner(slot)] = 1.0;
            work.add(&by_set, &[slot].into(), &sets);
        }
        balance(&work, &homes.iter().copied().collect(), &sets)
    }

    fn tenants(slots: &[u16]) -> impl Iterator<Item = u16> {
        slots.iter().copied().cycle().take(200 * slots.len())
    }

    #[test]
    fn tenants_leave_a_crowded_set_but_a_home_stays() {
        let slots = [0, 4, 8, 12, 16, 1, 5, 2];
        let SlotAdvice { moves, busiest_set_now, busiest_set_after } = advice(tenants(&slots), &[12, 16]).unwrap();
        assert_eq!((busiest_set_now, busiest_set_after), (5.0 / 8.0, 2.0 / 8.0));
        assert_eq!(Vec::from_iter(moves.into_keys()), [0, 4, 8]);
    }

    #[test]
    fn nothing_moves_if_that_cannot_relieve_the_busiest_set() {
        assert_eq!(advice(tenants(&[0, 1, 2, 3, 4]), &[]), None);
        assert_eq!(advice(tenants(&[0, 0, 0, 0, 1]), &[]), None, "one tenant cannot be split");
    }

    #[test]
    fn sampling_noise_under_an_even_load_moves_nothing() {
        for seed in 0..200 {
            let mut rng = StdRng::seed_from_u64(seed);
            let (values, samples) = (4 << rng.random_range(0..8), rng.random_range(100..3000));
            assert_eq!(advice((0..samples).map(|_| rng.random_range(0..values)), &[]), None, "seed {seed}");
        }
    }
}
