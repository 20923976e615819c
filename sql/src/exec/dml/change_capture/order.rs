//! An order for a statement's changes in which no row takes a unique key before another has freed it.
//!
//! Changes keep their order unless one must come earlier. Only where they form a cycle, as when two rows exchange their
//! keys, is one update split into a delete and a later insert. Keys are known by their hashes: a collision can only
//! cause a needless reordering.

use std::collections::HashMap;

use xxhash_rust::xxh3::xxh3_64;

/// The part of a change that is logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Whole,
    Delete,
    Insert,
}

/// The unique keys that a statement's row changes take and free. Numbering starts at the first buffered change.
#[derive(Default)]
pub(crate) struct KeyMoves {
    /// Whether inserted keys are tracked too, because the statement may insert a key before another row frees it.
    pub watches_inserts: bool,
    count: usize,
    /// The number of the change and the hash of the key for each key taken, in the order of the changes.
    taken: Vec<(usize, u64)>,
    freed_by: HashMap<u64, usize>,
    /// The changes that alter a row's entry in an exclusion constraint. Comparing keys cannot reveal their conflicts.
    excluded: Vec<usize>,
    /// The keys that the running change frees.
    freeing: Vec<u64>,
}

#[derive(Clone, Copy, PartialEq)]
enum Visit {
    Pending,
    /// The change waits for those that free its keys.
    Open,
    Done,
}

impl KeyMoves {
    /// Notes that the row which is being changed gets a unique key.
    pub(crate) fn note_taken(&mut self, key: &[u8], is_insert: bool) {
        if !is_insert || self.watches_inserts {
            self.taken.push((self.count, xxh3_64(key)));
        }
    }

    /// Notes that the row which is being changed frees a unique key.
    pub(crate) fn note_freed(&mut self, key: &[u8]) {
        self.freeing.push(xxh3_64(key));
    }

    /// Notes that the row's entry in an exclusion constraint changes.
    pub(crate) fn note_excluded(&mut self, is_insert: bool, is_delete: bool) {
        let matters = if is_insert { self.watches_inserts } else { !is_delete || self.must_hold() };
        if matters && self.excluded.last() != Some(&self.count) {
            self.excluded.push(self.count);
        }
    }

    /// Whether further changes must be buffered, because they may have to be reordered.
    pub(super) fn must_hold(&self) -> bool {
        !self.taken.is_empty() || !self.excluded.is_empty()
    }

    /// Ends the running change, and returns whether it may have to be split.
    pub(super) fn end_change(&mut self) -> bool {
        if !self.must_hold() {
            self.freeing.clear();
            return false;
        }
        let (number, frees) = (self.count, !self.freeing.is_empty());
        self.freed_by.extend(self.freeing.drain(..).map(|key| (key, number)));
        self.count += 1;
        frees || self.excluded.last() == Some(&number)
    }

    /// The steps in which to log the buffered changes, each with the number of its change. Resets the state.
    pub(super) fn take_order(&mut self) -> Vec<(usize, Step)> {
        let moves = std::mem::replace(self, KeyMoves { watches_inserts: self.watches_inserts, ..KeyMoves::default() });
        let (mut visits, mut is_split) = (vec![Visit::Pending; moves.count], vec![false; moves.count]);
        let mut steps = Vec::with_capacity(moves.count);
        for &change in moves.excluded.iter().filter(|_| moves.excluded.len() > 1) {
            is_split[change] = true;
            steps.push((change, Step::Delete));
        }
        // Each open change with the index of its next key in `taken`.
        let opened = |change| (change, moves.taken.partition_point(|(taker, _)| *taker < change));
        let mut stack = Vec::new();
        for first in 0..moves.count {
            stack.extend((visits[first] == Visit::Pending).then(|| opened(first)));
            while let Some((change, next)) = stack.pop() {
                visits[change] = Visit::Open;
                let Some((_, key)) = moves.taken.get(next).filter(|(taker, _)| *taker == change) else {
                    visits[change] = Visit::Done;
                    steps.push((change, if is_split[change] { Step::Insert } else { Step::Whole }));
                    continue;
                };
                stack.push((change, next + 1));
                match moves.freed_by.get(key).copied().filter(|other| *other != change && !is_split[*other]) {
                    Some(other) if visits[other] == Visit::Pending => stack.push(opened(other)),
                    Some(other) if visits[other] == Visit::Open => {
                        is_split[other] = true;
                        steps.push((other, Step::Delete));
                    }
                    _ => {}
                }
            }
        }
        steps
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use rand::rngs::StdRng;
    use rand::seq::SliceRandom as _;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    /// The steps for rows that each have one key in each of two indexes.
    fn order(old: &[[u8; 2]], new: &[[u8; 2]]) -> Vec<(usize, Step)> {
        let mut moves = KeyMoves::default();
        for (old, new) in old.iter().zip(new) {
            for index in 0..2 {
                moves.note_freed(&[index as u8, old[index]]);
                moves.note_taken(&[index as u8, new[index]], false);
            }
            moves.end_change();
        }
        moves.take_order()
    }

    #[test]
    fn no_step_takes_a_key_that_is_in_use() {
        let mut random = StdRng::seed_from_u64(65);
        for _ in 0..2000 {
            let count = random.random_range(1..8);
            let mut rows = || {
                let [mut a, mut b] = [(); 2].map(|()| Vec::from_iter(0..8));
                [&mut a, &mut b].into_iter().for_each(|keys| keys.shuffle(&mut random));
                Vec::from_iter(a.into_iter().zip(b).take(count).map(<[u8; 2]>::from))
            };
            let (old, new) = (rows(), rows());
            let keys = |row: &[u8; 2]| [(0, row[0]), (1, row[1])];
            let mut used: HashSet<_> = old.iter().flat_map(keys).collect();
            for (row, step) in order(&old, &new) {
                assert!(step == Step::Insert || keys(&old[row]).iter().all(|key| used.remove(key)));
                assert!(step == Step::Delete || keys(&new[row]).into_iter().all(|key| used.insert(key)));
            }
            assert_eq!(used, new.iter().flat_map(keys).collect());
        }
    }

    #[test]
    fn a_shift_needs_no_split() {
        let steps = order(&[[1, 1], [2, 2], [3, 3]], &[[2, 1], [3, 2], [4, 3]]);
        assert_eq!(steps, [2, 1, 0].map(|row| (row, Step::Whole)));
    }
}
