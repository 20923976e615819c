//! A set of row keys that moves to disk whenever its newest keys have used up the work memory.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use quorate_spill::{SpillMap, SpillSpace};

use crate::error::Error;
use crate::exec::query::Run;
use crate::scratch::spill_map_error;

/// The memory of a key in the set, besides its bytes.
const KEY_OVERHEAD: usize = 80;

#[derive(Default)]
pub(super) struct KeySet {
    newest: HashSet<Bytes>,
    newest_bytes: usize,
    spilled: SpillMap,
    /// The greatest spilled key. It spares the disk reads for keys that arrive in ascending order.
    spilled_max: Bytes,
}

impl KeySet {
    pub(super) fn contains(&self, key: &[u8]) -> Result<bool, Error> {
        let may_be_spilled = key <= &self.spilled_max[..];
        Ok(self.newest.contains(key) || (may_be_spilled && self.spilled.get(key).map_err(spill_map_error)?.is_some()))
    }

    /// Whether the next insertion spills.
    pub(super) fn is_full(&self, run: &Run) -> bool {
        self.newest_bytes >= run.spill_threshold()
    }

    pub(super) fn insert(&mut self, key: &[u8], run: &Run) -> Result<(), Error> {
        let scratch = &run.context.session_state.scratch;
        if self.is_full(run) && scratch.has_disk() {
            let space: Arc<dyn SpillSpace> = scratch.clone();
            quorate_budget::run_blocking(|| {
                let mut entries = Vec::from_iter(self.newest.drain().map(|key| (key, b"")));
                entries.sort_unstable();
                if let Some((last, _)) = entries.last().filter(|(last, _)| *last > self.spilled_max) {
                    self.spilled_max = last.clone();
                }
                self.spilled.extend(&space, &entries).map_err(spill_map_error)
            })?;
            self.newest_bytes = 0;
        }
        self.newest_bytes += key.len() + KEY_OVERHEAD;
        // A scanned key shares the memory of its whole page.
        self.newest.insert(Bytes::copy_from_slice(key));
        Ok(())
    }
}
