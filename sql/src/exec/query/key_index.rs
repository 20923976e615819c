//! The hash index of joins and groupings: finds the numbers of the entries that have a key.
//!
//! A large index does not fit in the CPU's caches, and one lookup is a chain of dependent cache misses.
//! [`KeyIndex::prefetch`] runs each step of the lookup for many keys in a tight loop, so that the CPU overlaps their
//! misses. Prefetching changes no result.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash as _, Hasher as _};
use std::hint::black_box;

use foldhash::fast::RandomState;

use crate::logical::expression::Expr;
use crate::physical::join_filter::column_of;
use crate::value::{Row, Value};

/// The number of rows in one prefetch. The data loaded for them must stay in the CPU's cache until it is used.
pub(super) const PREFETCH_ROWS: usize = 256;
/// An index with fewer entries is not prefetched, because it stays in the CPU's cache anyway.
const PREFETCH_ENTRIES_MIN: usize = 8192;
/// Ends a chain of entries whose keys have the same hash.
const END: usize = usize::MAX;

/// Keys of equal width, numbered from 0.
#[derive(Default)]
pub(crate) struct KeyIndex {
    width: usize,
    /// The keys of all entries, one after the other.
    keys: Vec<Value>,
    /// By the hash of a key: the first entry of its chain.
    first: HashMap<u64, usize, RandomState>,
    /// By entry: the next entry whose key has the same hash.
    next: Vec<usize>,
    hasher: RandomState,
}

impl KeyIndex {
    pub(crate) fn new(width: usize) -> KeyIndex {
        KeyIndex { width, ..KeyIndex::default() }
    }

    /// Builds an index of `entries` keys. Lookups find equal keys in input order, and never find a key with a NULL.
    pub(super) fn for_join(width: usize, entries: usize, keys: Vec<Value>) -> KeyIndex {
        assert_eq!(keys.len(), width * entries, "every entry has a whole key");
        let mut index = KeyIndex { keys, next: vec![END; entries], ..KeyIndex::new(width) };
        index.first.reserve(if width == 0 { 1 } else { entries });
        for entry in (0..entries).rev() {
            if !index.key(entry).iter().any(Value::is_null) {
                index.link(entry);
            }
        }
        index
    }

    /// Adds a key, and returns its number. Unlike in a join, NULL equals NULL.
    pub(crate) fn push(&mut self, key: &[Value]) -> usize {
        assert_eq!(key.len(), self.width, "all keys have the same width");
        let entry = self.len();
        self.keys.extend_from_slice(key);
        self.next.push(END);
        self.link(entry);
        entry
    }

    pub(crate) fn len(&self) -> usize {
        self.next.len()
    }

    pub(crate) fn key(&self, entry: usize) -> &[Value] {
        &self.keys[entry * self.width..][..self.width]
    }

    pub(super) fn into_keys(self) -> Vec<Value> {
        self.keys
    }

    /// The first entry that has `key`.
    pub(crate) fn find(&self, key: &[Value]) -> Option<usize> {
        self.matching(*self.first.get(&self.hash(key))?, key)
    }

    /// The next entry after `entry` that has `key`.
    pub(super) fn find_after(&self, entry: usize, key: &[Value]) -> Option<usize> {
        self.matching(self.next[entry], key)
    }

    /// Loads the index entries for `rows` into the CPU's cache, if `keys` are plain columns. Returns the entries that
    /// the lookups will probably find.
    pub(super) fn prefetch(&self, rows: &[Row], keys: &[Expr]) -> Vec<usize> {
        if self.len() < PREFETCH_ENTRIES_MIN || self.width == 0 {
            return Vec::new();
        }
        let Some(columns) = keys.iter().map(column_of).collect::<Option<Vec<usize>>>() else { return Vec::new() };
        let hashes: Vec<u64> =
            rows.iter().map(|row| self.hash(columns.iter().filter_map(|column| row.get(*column)))).collect();
        let entries: Vec<usize> = hashes.iter().filter_map(|hash| self.first.get(hash).copied()).collect();
        for entry in &entries {
            black_box((self.keys[entry * self.width].is_null(), self.next[*entry]));
        }
        entries
    }

    fn link(&mut self, entry: usize) {
        let hash = self.hash(self.key(entry));
        self.next[entry] = self.first.insert(hash, entry).unwrap_or(END);
    }

    fn hash<'a>(&self, key: impl IntoIterator<Item = &'a Value>) -> u64 {
        let mut hasher = self.hasher.build_hasher();
        key.into_iter().for_each(|value| value.hash(&mut hasher));
        hasher.finish()
    }

    fn matching(&self, mut entry: usize, key: &[Value]) -> Option<usize> {
        while entry != END {
            if self.key(entry) == key {
                return Some(entry);
            }
            entry = self.next[entry];
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(index: &KeyIndex, key: &[Value]) -> Vec<usize> {
        std::iter::successors(index.find(key), |entry| index.find_after(*entry, key)).collect()
    }

    #[test]
    fn a_join_finds_equal_keys_in_their_order_and_no_nulls() {
        let keys = [1, 2, 1, 0, 1].map(|key| if key == 0 { Value::Null } else { Value::Int32(key) });
        let index = KeyIndex::for_join(1, keys.len(), keys.into());
        assert_eq!(all(&index, &[Value::Int64(1)]), [0, 2, 4]);
        assert_eq!((index.find(&[Value::Null]), index.find(&[Value::Int32(3)])), (None, None));
        assert_eq!(all(&KeyIndex::for_join(0, 3, Vec::new()), &[]), [0, 1, 2], "an empty key matches every entry");
    }

    #[test]
    fn prefetching_names_the_entries_that_lookups_find() {
        let key = |number: usize| vec![Value::Null, Value::Int64(number as i64)];
        let mut index = KeyIndex::new(2);
        (0..PREFETCH_ENTRIES_MIN).for_each(|number| assert_eq!(index.push(&key(number)), number));
        assert_eq!(index.find(&key(7)), Some(7));
        let rows = [7, PREFETCH_ENTRIES_MIN, 3].map(|number| key(number).into_iter().rev().collect());
        assert_eq!(index.prefetch(&rows, &[Expr::Column(1), Expr::Column(0)]), [7, 3]);
    }
}
