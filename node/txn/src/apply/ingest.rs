//! Applies sorted files, and the commit or abort of their transaction's [load](crate::store::loads) (rule 34, ingested
//! files).
//!
//! A file is durable at once, while the log position is not. Replaying is harmless: until then the file's entries
//! belong to no known load, and so are invisible. Reads resolve a load from the store, so a command that changes one
//! has its batch written before the next command is applied.

use std::ops::Range;

use bytes::Bytes;

use super::{Applier, FatalError, Publish};
use crate::clock::Timestamp;
use crate::command::ApplyResult;
use crate::protocol::{Outcome, Span, TxnId};
use crate::store::kv::Family;
use crate::store::loads::SortedFile;
use crate::store::record::{LoggedWrite, OutcomeKind, VersionHead};

impl Applier<'_> {
    /// Applies a staged batch that is a file.
    pub(super) fn stage_file(
        &mut self,
        txn: TxnId,
        batch: u32,
        file: &SortedFile,
        publish: Publish<'_>,
    ) -> Result<ApplyResult, FatalError> {
        if let Some(result) = self.result_unless_next_batch(txn, batch)? {
            return Ok(result);
        }
        self.ingest(file, publish)?;
        self.replicated.loads.add_file(&mut self.batch, txn, file.keys());
        self.changed_loads.get_or_insert_default();
        self.record_batch(txn, &file.first, &file.last);
        Ok(ApplyResult::Done)
    }

    /// Applies a transaction that consists of one file.
    pub(super) fn commit_file(
        &mut self,
        txn: TxnId,
        at: Timestamp,
        file: &SortedFile,
        publish: Publish<'_>,
    ) -> Result<ApplyResult, FatalError> {
        if let Some(recorded) = self.recorded_result(txn)? {
            return Ok(recorded);
        }
        self.ingest(file, publish)?;
        let (keys, outcome) = (file.keys(), Outcome::Committed(at));
        self.commit_load(vec![keys.clone()], VersionHead::single(at, txn, false));
        self.record_outcome(
            txn,
            (outcome, OutcomeKind::Local),
            at,
            Vec::new(),
            Some(Span::range(keys.start, keys.end)),
        );
        Ok(ApplyResult::Ended(outcome))
    }

    fn ingest(&mut self, file: &SortedFile, publish: Publish<'_>) -> Result<(), FatalError> {
        // Earlier changes must lie below the file.
        self.write_batch(publish)?;
        self.store.ingest(file, self.replicated)?;
        crate::failpoint::hit("element.after_ingest");
        Ok(())
    }

    fn commit_load(&mut self, ranges: Vec<Range<Bytes>>, head: VersionHead) {
        self.batch.put_committed_load(head);
        self.replicated.add_load_to_journal(&mut self.batch, &ranges, head);
        self.changed_loads.get_or_insert_default().extend(ranges);
    }

    /// Commits the transaction's load with `head`, or aborts it. Returns whether the transaction has staged only files,
    /// and so needs no backlog entry.
    pub(super) fn end_load(&mut self, txn: TxnId, head: Option<VersionHead>) -> bool {
        let Some(load) = self.replicated.loads.close(&mut self.batch, txn) else { return false };
        match head {
            Some(head) => self.commit_load(load.ranges, head),
            None => {
                self.replicated.loads.abort(&mut self.batch, txn, self.replicated.max_timestamp);
                self.changed_loads.get_or_insert_default();
            }
        }
        self.replicated.staged.get(&txn).is_some_and(|staged| staged.batches == load.files)
    }

    /// Takes keys that the transaction stages again out of its load. The commit would otherwise reveal both writes.
    pub(super) fn remove_from_load(&mut self, txn: TxnId, writes: &[LoggedWrite]) -> Result<(), FatalError> {
        if !self.replicated.loads.open.contains_key(&txn) || self.faults.keep_replaced_load_entries {
            return Ok(());
        }
        let keys = Vec::from_iter(writes.iter().map(|write| &write.key[..]));
        Ok(self.store.find_loaded(&keys, &mut |index, _, _| self.batch.delete(Family::Rows, keys[index]))?)
    }
}
