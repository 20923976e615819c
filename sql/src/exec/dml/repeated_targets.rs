//! Finds the rows of a join that name the same target row as an earlier one, for UPDATE … FROM, DELETE … USING and
//! MERGE.
//!
//! The first keys are kept in memory, so that most statements learn of a repetition at once. Further keys are sorted
//! externally, and their repetitions are known only when the join has ended. Those then take one bit per row. A
//! statement that changes each row as it finds it cannot wait for that, and looks up every key on disk instead.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use quorate_spill::{SpillMap, SpillSpace};

use crate::cancel::check_interrupt;
use crate::error::Error;
use crate::exec::query::{Frame, Run};
use crate::exec::spill::Sorter;
use crate::logical::query::SortKey;
use crate::scratch::spill_map_error;
use crate::value::Value;

/// The memory of a key in the set, besides its bytes.
const KEY_OVERHEAD: usize = 80;

pub(super) struct TargetKeys {
    first: HashSet<Bytes>,
    /// The bytes that `first` may still take.
    bytes_left: usize,
    /// The keys that have left `first`. Only for a statement that works row by row, which never uses `later`.
    spilled: Option<SpillMap>,
    /// Each later key with its row's position among the accepted rows.
    later: Option<Box<Sorter>>,
    accepted: usize,
}

/// The positions of the accepted rows that have turned out to be repetitions.
#[derive(Default)]
pub(super) struct LateRepetitions(Vec<u64>);

impl TargetKeys {
    pub(super) fn new(run: &Run, is_row_by_row: bool) -> TargetKeys {
        let (bytes_left, spilled) = (run.spill_threshold(), is_row_by_row.then(SpillMap::default));
        TargetKeys { first: HashSet::new(), bytes_left, spilled, later: None, accepted: 0 }
    }

    /// Accepts the next row, unless its key is already known to be a repetition.
    pub(super) fn accept(&mut self, key: &Bytes, run: &Run) -> Result<bool, Error> {
        if self.first.contains(key) {
            return Ok(false);
        }
        if let Some(spilled) = &mut self.spilled {
            if spilled.get(key).map_err(spill_map_error)?.is_some() {
                return Ok(false);
            }
            if self.bytes_left == 0 {
                self.bytes_left = spill(&mut self.first, spilled, run)?;
            }
        }
        if self.bytes_left > 0 {
            self.bytes_left = self.bytes_left.saturating_sub(key.len() + KEY_OVERHEAD);
            self.first.insert(key.clone());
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

/// Moves keys to disk if there is one, and returns the bytes that the next keys may take in memory.
fn spill(keys: &mut HashSet<Bytes>, spilled: &mut SpillMap, run: &Run) -> Result<usize, Error> {
    let scratch = &run.context.session_state.scratch;
    if !scratch.has_disk() {
        return Ok(usize::MAX);
    }
    let space: Arc<dyn SpillSpace> = scratch.clone();
    quorate_budget::run_blocking(|| {
        let mut entries = Vec::from_iter(keys.drain().map(|key| (key, b"")));
        entries.sort_unstable();
        spilled.extend(&space, &entries).map_err(spill_map_error)
    })?;
    Ok(run.spill_threshold().max(1))
}

impl LateRepetitions {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, position: usize) -> bool {
        self.0.get(position / 64).is_some_and(|bits| bits & (1 << (position % 64)) != 0)
    }
}
