//! Rows in memory that can be found by the values of key expressions.

use std::collections::HashMap;
use std::hash::BuildHasher as _;

use foldhash::fast::RandomState;

use crate::cancel::check_interrupt;
use crate::error::Error;
use crate::plan::expression::{Expr, Scope};
use crate::value::{Row, Value};

/// A hash table that keeps its rows in their order. A key with a NULL matches nothing; an empty key matches every row.
pub(in crate::exec) struct RowTable {
    pub rows: Vec<Row>,
    /// The keys of all rows, one after the other.
    keys: Vec<Value>,
    /// By the hash of a key: the first row that has it.
    first: HashMap<u64, usize, RandomState>,
    /// By row: the next row whose key has the same hash.
    next: Vec<Option<usize>>,
    hasher: RandomState,
}

impl RowTable {
    pub(super) fn new(rows: Vec<Row>, exprs: &[Expr], scope: &Scope<'_>) -> Result<RowTable, Error> {
        let mut keys = Vec::with_capacity(rows.len() * exprs.len());
        for row in &rows {
            exprs.iter().try_for_each(|expr| expr.eval(scope, row).map(|value| keys.push(value)))?;
        }
        check_interrupt()?;
        let hasher = RandomState::default();
        let mut first =
            HashMap::with_capacity_and_hasher(if exprs.is_empty() { 1 } else { rows.len() }, hasher.clone());
        let mut next = vec![None; rows.len()];
        for place in (0..rows.len()).rev() {
            let key = &keys[place * exprs.len()..][..exprs.len()];
            if !key.iter().any(Value::is_null) {
                next[place] = first.insert(hasher.hash_one(key), place);
            }
        }
        Ok(RowTable { rows, keys, first, next, hasher })
    }

    /// The values of one part of the key, for all rows.
    pub(super) fn key(&self, number: usize) -> impl Iterator<Item = &Value> {
        self.keys.iter().skip(number).step_by((self.keys.len() / self.rows.len().max(1)).max(1))
    }

    /// The first row that has `key`.
    pub(super) fn find(&self, key: &[Value]) -> Option<usize> {
        self.matching(self.first.get(&self.hasher.hash_one(key)).copied(), key)
    }

    /// The next row after `place` that has `key`.
    pub(super) fn find_after(&self, place: usize, key: &[Value]) -> Option<usize> {
        self.matching(self.next[place], key)
    }

    fn matching(&self, from: Option<usize>, key: &[Value]) -> Option<usize> {
        std::iter::successors(from, |place| self.next[*place])
            .find(|place| self.keys[place * key.len()..][..key.len()] == *key)
    }
}
