//! A set of row numbers, stored as one bit per row.

#[derive(Default)]
pub(crate) struct Bitmap(Vec<u64>);

impl Bitmap {
    /// Returns whether the number is new.
    pub(crate) fn insert(&mut self, number: usize) -> bool {
        let is_new = !self.contains(number);
        if self.0.len() <= number / 64 {
            self.0.resize(number / 64 + 1, 0);
        }
        self.0[number / 64] |= 1 << (number % 64);
        is_new
    }

    pub(crate) fn contains(&self, number: usize) -> bool {
        self.0.get(number / 64).is_some_and(|word| word & (1 << (number % 64)) != 0)
    }

    /// The smallest number in the set that is at least `from`.
    pub(super) fn first_from(&self, from: usize) -> Option<usize> {
        let mut mask = u64::MAX << (from % 64);
        self.0.iter().enumerate().skip(from / 64).find_map(|(index, word)| {
            let bits = word & std::mem::replace(&mut mask, u64::MAX);
            (bits != 0).then(|| index * 64 + bits.trailing_zeros() as usize)
        })
    }
}
