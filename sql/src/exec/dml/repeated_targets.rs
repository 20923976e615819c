//! Finds the rows of a join that name the same target row as an earlier one, for UPDATE … FROM, DELETE … USING and
//! MERGE.
//!
//! The first keys are kept in memory, so that most statements learn of a repetition at once. Further keys are sorted
//! externally, and their repetitions are known only when the join has ended. Those then take one bit per row. A
//! statement that changes each row as it finds it cannot wait for that, and looks up every key on disk instead.

use bytes::Bytes;

use super::key_set::KeySet;
use crate::cancel::check_interrupt;
use crate::error::Error;
use crate::exec::query::{Frame, Run};
use crate::exec::spill::Sorter;
use crate::logical::query::SortKey;
use crate::value::Value;

pub(super) struct TargetKeys {
    /// The first keys, or all keys of a statement that works row by row.
    first: KeySet,
    is_row_by_row: bool,
    /// Each later key with its row's position among the accepted rows.
    later: Option<Box<Sorter>>,
    accepted: usize,
}

/// The positions of the accepted rows that have turned out to be repetitions.
#[derive(Default)]
pub(super) struct LateRepetitions(Vec<u64>);

impl TargetKeys {
    pub(super) fn new(is_row_by_row: bool) -> TargetKeys {
        TargetKeys { first: KeySet::default(), is_row_by_row, later: None, accepted: 0 }
    }

    /// Accepts the next row, unless its key is already known to be a repetition.
    pub(super) fn accept(&mut self, key: &Bytes, run: &Run) -> Result<bool, Error> {
        if self.first.contains(key)? {
            return Ok(false);
        }
        if self.is_row_by_row || !self.first.is_full(run) {
            self.first.insert(key, run)?;
        } else {
            let by_key = || Box::new(Sorter::new(vec![SortKey { ordinal: 0, descending: false, nulls_first: false }]));
            let row = vec![Value::Bytes(key[..].into()), Value::Int64(self.accepted as i64)];
            self.later.get_or_insert_with(by_key).push(row, &Frame::new(run))?;
        }
        self.accepted += 1;
        Ok(true)
    }

    pub(super) fn finish(self) -> Result<LateRepetitions, Error> {
        let (mut repetitions, Some(later)) = (LateRepetitions::default(), self.later) else {
            return Ok(LateRepetitions::default());
        };
        // The sort is stable, so the first row with each key comes first.
        let (mut sorted, mut last) = (later.finish()?, Value::Null);
        while let Some(mut row) = sorted.next_row()? {
            check_interrupt()?;
            let (position, key) = (row[1].as_i64().unwrap_or_default() as usize, row.swap_remove(0));
            if key == last {
                repetitions.0.resize(self.accepted.div_ceil(64), 0);
                repetitions.0[position / 64] |= 1 << (position % 64);
            }
            last = key;
        }
        Ok(repetitions)
    }
}

impl LateRepetitions {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, position: usize) -> bool {
        self.0.get(position / 64).is_some_and(|bits| bits & (1 << (position % 64)) != 0)
    }
}
