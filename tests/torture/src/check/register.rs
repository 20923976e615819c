//! Strict serializability of single rows: each key is a register that is read, written, and compared-and-set. A history
//! is valid if its operations have a total order that respects real time, and in which every read sees the last write.
//!
//! The search is that of Wing and Gong, with Lowe's cache of tried configurations, as in Porcupine: take any operation
//! that began before the earliest end among the remaining ones, apply it to the state, and continue; backtrack when
//! stuck. Keys are independent, so each is checked alone. Operations with an unknown outcome never end, and may be left
//! out.

use std::collections::{BTreeMap, HashSet};

use super::Anomalies;
use crate::history::{Operation, Outcome};

/// Configurations tried for one key, which bounds the memory.
const TRIED_MAX: usize = 5_000_000;
/// Operations shown before the one that has no place.
const SHOWN: usize = 8;

/// An operation on one key. A key that was never written reads as `None`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Register {
    /// A read, with the value that it saw.
    Read(Option<i64>),
    /// Written.
    Write(i64),
    /// Set to the second value if the first was there; whether it was.
    CompareAndSet(i64, i64, bool),
}

impl Register {
    /// The state after this operation, if it can happen in `state`. `known` is false when no answer was seen.
    fn apply(self, state: Option<i64>, known: bool) -> Option<Option<i64>> {
        match self {
            Register::Read(seen) => (!known || seen == state).then_some(state),
            Register::Write(value) => Some(Some(value)),
            Register::CompareAndSet(old, new, done) => match (state == Some(old), known) {
                (fits, true) if fits != done => None,
                (true, _) => Some(Some(new)),
                (false, _) => Some(state),
            },
        }
    }
}

/// Judges all keys of a history.
pub fn check(history: &[Operation<(i64, Register)>], found: &mut Anomalies) {
    let mut keys: BTreeMap<i64, Vec<usize>> = BTreeMap::new();
    for (at, operation) in history.iter().enumerate() {
        // A read without a result constrains nothing.
        if !matches!(
            (operation.outcome, operation.what.1),
            (Outcome::Refused, _) | (Outcome::Unknown, Register::Read(_))
        ) {
            keys.entry(operation.what.0).or_default().push(at);
        }
    }
    let end = |at: usize| if history[at].outcome == Outcome::Unknown { u64::MAX } else { history[at].end };
    for (key, mut places) in keys {
        places.sort_by_key(|at| history[*at].begin);
        let operations: Vec<_> =
            places.iter().map(|at| Operation { end: end(*at), ..history[*at].with(history[*at].what.1) }).collect();
        match search(&operations) {
            Search::Ordered => {}
            Search::GivenUp => found.record(
                "undecided",
                format!("Too many operations of key {key} overlap to judge them: use fewer clients."),
                [],
            ),
            Search::StuckAt(time) => {
                let blamed = places.iter().copied().find(|at| end(*at) == time);
                places.retain(|at| history[*at].begin <= time && Some(*at) != blamed);
                let text = format!("No order of the operations of key {key} explains the last of these.");
                found.record(
                    "non-linearizable",
                    text,
                    places.split_off(places.len().saturating_sub(SHOWN)).into_iter().chain(blamed),
                );
            }
        }
    }
}

enum Search {
    Ordered,
    /// No order has a place for the operation that ends at this time.
    StuckAt(u64),
    GivenUp,
}

/// Operations already placed, as a set of bits.
type LinearizedSet = Vec<u64>;

/// Whether operations of one key, sorted by their begin, have a valid order.
fn search(operations: &[Operation<Register>]) -> Search {
    let mut placed: LinearizedSet = vec![0; operations.len().div_ceil(64)];
    let mut state: Option<i64> = None;
    let mut tried: HashSet<(LinearizedSet, Option<i64>)> = HashSet::new();
    // For backtracking: the operation placed, the state before it, and where the search resumes.
    let mut stack: Vec<(usize, Option<i64>)> = Vec::new();
    let mut from = 0;
    let mut first = 0;
    let mut furthest = 0;
    while tried.len() < TRIED_MAX {
        let is_placed = |placed: &LinearizedSet, index: usize| placed[index / 64] >> (index % 64) & 1 == 1;
        while first < operations.len() && is_placed(&placed, first) {
            first += 1;
        }
        let open = || (first..operations.len()).filter(|&index| !is_placed(&placed, index));
        if open().all(|index| operations[index].outcome == Outcome::Unknown) {
            return Search::Ordered;
        }
        // Nothing that begins after an open operation has ended may come before it.
        let horizon = open().map(|index| operations[index].end).min().expect("an operation is open");
        furthest = horizon.max(furthest);
        let due = || open().take_while(|&index| operations[index].begin <= horizon);
        // An operation that fits and changes nothing gains nothing from a later position, so no alternative is tried.
        let harmless = due().find(|&index| {
            let Operation { what, outcome, .. } = operations[index];
            matches!(what, Register::Read(_) | Register::CompareAndSet(.., false))
                && outcome == Outcome::Ok
                && what.apply(state, true).is_some()
        });
        let next = due().filter(|&index| index >= from && harmless.is_none_or(|harmless| harmless == index)).find_map(
            |index| {
                let operation = &operations[index];
                let after = operation.what.apply(state, operation.outcome == Outcome::Ok)?;
                let mut then = placed.clone();
                then[index / 64] |= 1 << (index % 64);
                tried.insert((then.clone(), after)).then_some((index, then, after))
            },
        );
        match next {
            Some((index, then, after)) => {
                stack.push((index, state));
                (placed, state, from) = (then, after, 0);
            }
            None => {
                let Some((index, before)) = stack.pop() else {
                    return Search::StuckAt(furthest);
                };
                placed[index / 64] &= !(1 << (index % 64));
                (state, from, first) = (before, index + 1, 0);
            }
        }
    }
    Search::GivenUp
}

#[cfg(test)]
mod tests {
    use super::*;
    use Register::{CompareAndSet, Read, Write};

    /// The operation that is blamed, if any.
    fn check(history: &[Operation<(i64, Register)>]) -> Result<(), usize> {
        let mut found = Anomalies::default();
        super::check(history, &mut found);
        found.0.first().map_or(Ok(()), |anomaly| Err(*anomaly.operations.last().unwrap()))
    }

    fn history(operations: &[(u64, u64, Register, Outcome)]) -> Vec<Operation<(i64, Register)>> {
        operations
            .iter()
            .map(|&(begin, end, what, outcome)| Operation { what: (1, what), begin, end, outcome })
            .collect()
    }

    #[test]
    fn overlapping_operations_may_take_effect_in_either_order() {
        for seen in [1, 2] {
            check(&history(&[
                (0, 10, Write(1), Outcome::Ok),
                (5, 15, Write(2), Outcome::Ok),
                (20, 30, Read(Some(seen)), Outcome::Ok),
            ]))
            .unwrap();
        }
    }

    #[test]
    fn many_reads_at_once_cost_no_search() {
        let mut operations = vec![(0, 10, Read(None), Outcome::Ok); 100];
        operations.push((20, 30, Read(Some(1)), Outcome::Ok));
        assert_eq!(check(&history(&operations)), Err(100));
    }

    #[test]
    fn a_stale_read_is_found() {
        check(&history(&[
            (0, 10, Write(1), Outcome::Ok),
            (20, 30, Write(2), Outcome::Ok),
            (40, 50, Read(Some(1)), Outcome::Ok),
        ]))
        .unwrap_err();
    }

    #[test]
    fn a_lost_acknowledged_write_is_found() {
        check(&history(&[(0, 10, Write(1), Outcome::Ok), (20, 30, Read(None), Outcome::Ok)])).unwrap_err();
    }

    #[test]
    fn reads_may_not_go_back_and_forth() {
        check(&history(&[
            (0, 100, Write(1), Outcome::Ok),
            (10, 20, Read(Some(1)), Outcome::Ok),
            (30, 40, Read(None), Outcome::Ok),
        ]))
        .unwrap_err();
    }

    #[test]
    fn a_refused_write_must_never_be_seen() {
        check(&history(&[(0, 10, Write(1), Outcome::Refused), (20, 30, Read(Some(1)), Outcome::Ok)])).unwrap_err();
    }

    #[test]
    fn an_unknown_write_may_be_seen_late_or_never_but_not_undone() {
        let unknown = (0, 10, Write(1), Outcome::Unknown);
        check(&history(&[unknown, (20, 30, Read(None), Outcome::Ok), (40, 50, Read(Some(1)), Outcome::Ok)])).unwrap();
        check(&history(&[unknown, (20, 30, Read(None), Outcome::Ok)])).unwrap();
        check(&history(&[unknown, (20, 30, Read(Some(1)), Outcome::Ok), (40, 50, Read(None), Outcome::Ok)]))
            .unwrap_err();
    }

    #[test]
    fn two_successes_of_one_compare_and_set_are_found() {
        check(&history(&[
            (0, 10, Write(1), Outcome::Ok),
            (20, 40, CompareAndSet(1, 2, true), Outcome::Ok),
            (20, 40, CompareAndSet(1, 3, true), Outcome::Ok),
        ]))
        .unwrap_err();
    }

    #[test]
    fn a_long_history_of_overlapping_clients_is_checked_quickly() {
        // Eight clients, each begins before the previous ones end; every read sees the latest write.
        let mut operations = Vec::new();
        for round in 0..400_u64 {
            let at = round * 100;
            operations.push((at, at + 90, Write(round as i64), Outcome::Ok));
            for client in 0..6 {
                operations.push((at + 91 + client, at + 99, Read(Some(round as i64)), Outcome::Ok));
            }
        }
        check(&history(&operations)).unwrap();
        operations.push((50_000, 50_010, Read(Some(3)), Outcome::Ok));
        assert_eq!(check(&history(&operations)), Err(operations.len() - 1));
    }
}
