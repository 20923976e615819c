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
pub(crate) struct KeyChanges {
    /// Whether inserted keys are tracked too, because the statement may insert a key before another row frees it.
    pub tracks_inserts: bool,
    count: usize,
    /// For each key taken: the number of the change and the key's hash. Sorted by change.
    taken: Vec<(usize, u64)>,
    freed_by: HashMap<u64, usize>,
    /// The changes that alter a row's entry in an exclusion constraint. Such entries can conflict without having equal
    /// keys.
    exclusion_changes: Vec<usize>,
    /// The keys that the current change frees.
    freeing: Vec<u64>,
}

#[derive(Clone, Copy, PartialEq)]
enum Visit {
    Pending,
    /// The change waits for the changes that free its keys.
    Open,
    Done,
}

impl KeyChanges {
    /// Notes that the row which is being changed gets a unique key.
    pub(crate) fn note_taken(&mut self, key: &[u8], is_insert: bool) {
        if !is_insert || self.tracks_inserts {
            self.taken.push((self.count, xxh3_64(key)));
        }
    }

    /// Notes that the row which is being changed frees a unique key.
    pub(crate) fn note_freed(&mut self, key: &[u8]) {
        self.freeing.push(xxh3_64(key));
    }

    /// Notes that the row's entry in an exclusion constraint changes.
    pub(crate) fn note_exclusion(&mut self, is_insert: bool, is_delete: bool) {
        let matters = if is_insert { self.tracks_inserts } else { !is_delete || self.must_buffer() };
        if matters && self.exclusion_changes.last() != Some(&self.count) {
            self.exclusion_changes.push(self.count);
        }
    }

    /// Whether further changes must be buffered, because they may have to be reordered.
    pub(super) fn must_buffer(&self) -> bool {
        !self.taken.is_empty() || !self.exclusion_changes.is_empty()
    }

    /// Ends the current change, and returns whether it may have to be split.
    pub(super) fn end_change(&mut self) -> bool {
        if !self.must_buffer() {
            self.freeing.clear();
            return false;
        }
        let (number, frees) = (self.count, !self.freeing.is_empty());
        self.freed_by.extend(self.freeing.drain(..).map(|key| (key, number)));
        self.count += 1;
        frees || self.exclusion_changes.last() == Some(&number)
    }

    /// The steps in which to log the buffered changes, each with the number of its change. Resets the state.
    pub(super) fn take_order(&mut self) -> Vec<(usize, Step)> {
        let changes =
            std::mem::replace(self, KeyChanges { tracks_inserts: self.tracks_inserts, ..KeyChanges::default() });
        let (mut visits, mut is_split) = (vec![Visit::Pending; changes.count], vec![false; changes.count]);
        let mut steps = Vec::with_capacity(changes.count);
        for &change in changes.exclusion_changes.iter().filter(|_| changes.exclusion_changes.len() > 1) {
            is_split[change] = true;
            steps.push((change, Step::Delete));
        }
        // Pairs a change with the index of its first key in `taken`.
        let with_first_key = |change| (change, changes.taken.partition_point(|(taker, _)| *taker < change));
        let mut stack = Vec::new();
        for first in 0..changes.count {
            stack.extend((visits[first] == Visit::Pending).then(|| with_first_key(first)));
            while let Some((change, next)) = stack.pop() {
                visits[change] = Visit::Open;
                let Some((_, key)) = changes.taken.get(next).filter(|(taker, _)| *taker == change) else {
                    visits[change] = Visit::Done;
                    steps.push((change, if is_split[change] { Step::Insert } else { Step::Whole }));
                    continue;
                };
                stack.push((change, next + 1));
                match changes.freed_by.get(key).copied().filter(|other| *other != change && !is_split[*other]) {
                    Some(other) if visits[other] == Visit::Pending => stack.push(with_first_key(other)),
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
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    /// The steps for rows that each have one key in each of two indexes.
    fn order(old: &[[u8; 2]], new: &[[u8; 2]]) -> Vec<(usize, Step)> {
        let mut changes = KeyChanges::default();
        for (old, new) in old.iter().zip(new) {
            for index in 0..2 {
                changes.note_freed(&[index as u8, old[index]]);
                changes.note_taken(&[index as u8, new[index]], false);
            }
            changes.end_change();
        }
        changes.take_order()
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
