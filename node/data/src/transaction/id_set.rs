//! A set of ids for the few tables of a transaction. It is a sorted vector, because a B-tree of one element costs each
//! statement several hundred instructions to fill, iterate and drop.

/// Ids in ascending order, without duplicates.
#[derive(Clone, Default, PartialEq)]
pub(super) struct IdSet(Vec<u32>);

impl IdSet {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn iter(&self) -> std::slice::Iter<'_, u32> {
        self.0.iter()
    }

    pub(super) fn contains(&self, id: u32) -> bool {
        self.0.binary_search(&id).is_ok()
    }

    pub(super) fn is_subset(&self, other: &IdSet) -> bool {
        self.iter().all(|id| other.contains(*id))
    }

    /// Returns whether the id is new.
    pub(super) fn insert(&mut self, id: u32) -> bool {
        let Err(at) = self.0.binary_search(&id) else { return false };
        self.0.insert(at, id);
        true
    }

    /// Returns whether the id was there.
    pub(super) fn remove(&mut self, id: u32) -> bool {
        self.0.binary_search(&id).map(|at| self.0.remove(at)).is_ok()
    }

    /// Moves all ids of `other` into this set.
    pub(super) fn append(&mut self, other: &mut IdSet) {
        if self.is_empty() {
            std::mem::swap(self, other);
        }
        while let Some(id) = other.0.pop() {
            self.insert(id);
        }
    }

    pub(super) fn retain(&mut self, keep: impl FnMut(&u32) -> bool) {
        self.0.retain(keep);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::IdSet;

    #[test]
    fn agrees_with_a_b_tree() {
        // Each pair of subsets of four ids, inserted out of order and with a duplicate.
        let sets = |bits: u32| {
            let (mut set, mut model) = (IdSet::default(), BTreeSet::new());
            for id in [2, 0, 3, 2, 1].into_iter().filter(|id| bits & (1 << id) != 0) {
                assert_eq!(set.insert(id), model.insert(id));
            }
            (set, model)
        };
        for bits in 0..256 {
            let ((mut left, mut left_model), (mut right, mut right_model)) = (sets(bits & 15), sets(bits >> 4));
            assert_eq!(left.is_subset(&right), left_model.is_subset(&right_model));
            left.append(&mut right);
            left_model.append(&mut right_model);
            assert!(right.is_empty());
            assert!(left.iter().eq(&left_model), "{bits:#b}");
        }
    }
}
