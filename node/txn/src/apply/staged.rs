//! Applies staged writes, which a large transaction sends in batches before it commits. When the transaction ends, they
//! join the *backlog*. Later commands then *install* them as row versions, or drop them, in chunks (rule 24, staged
//! write visibility).
//!
//! Feature level 1 has no backlog. There the command that ends the transaction installs or drops all chunks. It
//! advances the applied log position only with the last chunk, so that a replay completes the work after a crash.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_levels::Feature;

use super::{Applier, Effect, FatalError, Publish};
use crate::command::ApplyResult;
use crate::protocol::{Span, TxnId, is_system_key, next_key};
use crate::store::backlog::BacklogEntry;
use crate::store::kv::{Family, KeyRange};
use crate::store::record::{self, LoggedWrite, StagedRecord, VersionHead};

/// A chunk ends at this many bytes of keys and values.
const CHUNK_BYTES: usize = 1 << 20;

/// The writes per chunk when one command processes all chunks.
pub(super) const CHUNK_WRITES: usize = 8192;

/// The most transactions in the backlog, since every read searches it. If it is full, one transaction's writes are
/// installed or dropped before another transaction joins.
pub(crate) const BACKLOG_MAX: usize = 32;

/// The fewest writes that are installed with an iterator. For fewer, point lookups are cheaper.
const SORTED_WRITES_MIN: usize = 64;

struct Version<'a> {
    key: Bytes,
    value: Option<&'a [u8]>,
    head: VersionHead,
}

impl Applier<'_> {
    pub(super) fn stage(
        &mut self,
        txn: TxnId,
        batch: u32,
        writes: Vec<LoggedWrite>,
    ) -> Result<ApplyResult, FatalError> {
        if let Some(result) = self.result_unless_next_batch(txn, batch)? {
            return Ok(result);
        }
        let keys = || writes.iter().map(|write| &write.key);
        let Some((first, last)) = keys().min().zip(keys().max()) else { return Ok(ApplyResult::Ignored) };
        self.install_before_staging(&writes)?;
        self.remove_from_load(txn, &writes)?;
        for LoggedWrite { key, value } in &writes {
            let entry = |out: &mut Vec<u8>| record::put_staged(out, txn, value.as_deref());
            self.batch.put_with(Family::Staged, |out| out.extend_from_slice(key), entry);
        }
        self.record_batch(txn, first, last);
        Ok(ApplyResult::Done)
    }

    /// The result of a batch that must not be applied: a duplicate, one after a gap, or one of an ended transaction.
    pub(super) fn result_unless_next_batch(&self, txn: TxnId, batch: u32) -> Result<Option<ApplyResult>, FatalError> {
        let batches = self.replicated.staged.get(&txn).map_or(0, |staged| staged.batches);
        let out_of_turn = if batch < batches { ApplyResult::Done } else { ApplyResult::Ignored };
        Ok(self.recorded_result(txn)?.or((batch != batches).then_some(out_of_turn)))
    }

    /// Counts the transaction's next batch, whose lowest and highest key are given.
    pub(super) fn record_batch(&mut self, txn: TxnId, first: &[u8], last: &[u8]) {
        let (first, last) = (Bytes::copy_from_slice(first), Bytes::copy_from_slice(last));
        let staged = match self.replicated.staged.get(&txn) {
            None => StagedRecord { batches: 1, first, last },
            Some(old) => StagedRecord {
                batches: old.batches + 1,
                first: first.min(old.first.clone()),
                last: last.max(old.last.clone()),
            },
        };
        self.batch.put_staged_record(txn, &staged);
        self.replicated.staged.insert(txn, staged);
        self.effects.push(Effect::Staged);
    }

    /// Makes all writes of a committed transaction visible. Returns the keys of its unstaged `writes`, and the span of
    /// its staged ones.
    pub(super) fn commit_writes(
        &mut self,
        writes: Vec<LoggedWrite>,
        head: VersionHead,
        publish: Publish<'_>,
    ) -> Result<(Vec<Bytes>, Option<Span>), FatalError> {
        let Some(mut backlog_entry) = self.begin_backlog_entry(head.txn, publish)? else {
            return Ok((self.install_all(writes, head)?, None));
        };
        backlog_entry.committed = Some([head.prepare, head.commit, head.outcome]);
        let span = Span::range(backlog_entry.start.clone(), backlog_entry.end.clone());
        let keys = self.install_all(writes, head)?;
        for key in keys.iter().filter(|key| span.contains(key)) {
            // A write sent with the commit or prepare replaces the transaction's staged write of the same key.
            if self.store.staged(key)?.is_some_and(|(owner, _)| owner == head.txn) {
                self.batch.delete(Family::Staged, key);
            }
        }
        if self.end_load(head.txn, Some(head)) {
            self.remove_staged_record(head.txn);
        } else {
            self.move_to_backlog(head.txn, backlog_entry)?;
        }
        Ok((keys, Some(span)))
    }

    pub(super) fn drop_staged(&mut self, txn: TxnId, publish: Publish<'_>) -> Result<(), FatalError> {
        let Some(backlog_entry) = self.begin_backlog_entry(txn, publish)? else { return Ok(()) };
        if self.end_load(txn, None) {
            self.remove_staged_record(txn);
            return Ok(());
        }
        if self.overlaps_other_staged(txn, &backlog_entry.start, &backlog_entry.end) {
            return self.move_to_backlog(txn, backlog_entry);
        }
        self.batch.delete_range(Family::Staged, backlog_entry.start, backlog_entry.end);
        self.remove_staged_record(txn);
        Ok(())
    }

    /// Returns the backlog entry for an ending transaction's staged writes, if it has any. After this call, those
    /// writes are all in the store, and the backlog has space for the entry.
    fn begin_backlog_entry(&mut self, txn: TxnId, publish: Publish<'_>) -> Result<Option<BacklogEntry>, FatalError> {
        let Some(StagedRecord { first, last, .. }) = self.replicated.staged.get(&txn).cloned() else {
            return Ok(None);
        };
        self.drain_backlog_to(BACKLOG_MAX - 1, publish)?;
        self.write_batch(publish)?;
        Ok(Some(BacklogEntry { start: first, end: next_key(&last), committed: None }))
    }

    /// Adds a transaction's staged writes to the backlog. At feature level 1, processes them at once instead.
    fn move_to_backlog(&mut self, txn: TxnId, mut backlog_entry: BacklogEntry) -> Result<(), FatalError> {
        if self.replicated.level >= Feature::DeferredInstall.level() {
            self.batch.put_backlog_entry(txn, Some(&backlog_entry));
            self.replicated.backlog.insert(txn, backlog_entry);
        } else {
            while backlog_entry.start < backlog_entry.end {
                // Leave the position unchanged: the command is incomplete, and a replay must process the remaining
                // writes.
                self.store.write(std::mem::take(&mut self.batch))?;
                self.rows.clear();
                self.process_chunk(txn, &mut backlog_entry, CHUNK_WRITES)?;
            }
        }
        self.remove_staged_record(txn);
        Ok(())
    }

    fn remove_staged_record(&mut self, txn: TxnId) {
        self.replicated.staged.remove(&txn);
        self.batch.delete_staged_record(txn);
        self.effects.push(Effect::Staged);
    }

    /// Processes one chunk of the transaction's backlog entry, if it has one.
    pub(super) fn install_chunk(
        &mut self,
        txn: TxnId,
        writes: usize,
        publish: Publish<'_>,
    ) -> Result<ApplyResult, FatalError> {
        let Some(mut backlog_entry) = self.replicated.backlog.get(&txn).cloned() else { return Ok(ApplyResult::Done) };
        self.write_batch(publish)?;
        self.process_chunk(txn, &mut backlog_entry, writes)?;
        let backlog_entry = (backlog_entry.start < backlog_entry.end).then_some(backlog_entry);
        self.batch.put_backlog_entry(txn, backlog_entry.as_ref());
        match backlog_entry {
            Some(backlog_entry) => self.replicated.backlog.insert(txn, backlog_entry),
            None => self.replicated.backlog.remove(&txn),
        };
        Ok(ApplyResult::Done)
    }

    /// Processes chunks until at most `limit` transactions are in the backlog. The last chunk stays in the unwritten
    /// batch.
    pub(super) fn drain_backlog_to(&mut self, limit: usize, publish: Publish<'_>) -> Result<(), FatalError> {
        while let Some(txn) = self.replicated.backlog.keys().nth_back(limit) {
            self.install_chunk(*txn, CHUNK_WRITES, publish)?;
        }
        Ok(())
    }

    /// Installs the key's version from the backlog, if there is one. Must be called before the key is written.
    pub(super) fn install_from_backlog(&mut self, key: &Bytes) -> Result<(), FatalError> {
        // The store does not show the unwritten batch, which may have installed the key already.
        if self.replicated.backlog.is_empty() || self.rows.contains_key(key) || self.faults.ignore_backlog {
            return Ok(());
        }
        let Some(version) = self.store.backlog_version(&self.replicated.backlog, key)? else { return Ok(()) };
        let (head, value) = VersionHead::split(&version).expect("it was encoded just now");
        self.batch.delete(Family::Staged, key);
        self.install(key, (!head.deleted).then_some(value), head)
    }

    /// Installs the backlog's versions of keys that are about to be staged again.
    fn install_before_staging(&mut self, writes: &[LoggedWrite]) -> Result<(), FatalError> {
        if self.replicated.backlog.is_empty() || self.faults.ignore_backlog {
            return Ok(());
        }
        let keys: Vec<&[u8]> = writes.iter().map(|write| &write.key[..]).collect();
        let uninstalled = self.store.backlog_versions(&self.replicated.backlog, &keys)?;
        // The store does not show the unwritten batch, which may have installed some keys already.
        let due =
            uninstalled.iter().filter(|(index, _)| !self.rows.contains_key(keys[*index])).map(|(index, version)| {
                let (head, value) = VersionHead::split(version).expect("it was encoded just now");
                Version { key: writes[*index].key.clone(), value: (!head.deleted).then_some(value), head }
            });
        self.install_many(&due.collect::<Vec<_>>())
    }

    /// Installs many ascending writes with one pass over the store. `false` if they have to be installed one by one.
    pub(super) fn install_sorted(&mut self, writes: &[LoggedWrite], head: VersionHead) -> Result<bool, FatalError> {
        if writes.len() < SORTED_WRITES_MIN || !writes.is_sorted_by(|a, b| a.key < b.key) {
            return Ok(false);
        }
        let (start, end) = (&writes[0].key, next_key(&writes[writes.len() - 1].key));
        if self.replicated.backlog.values().any(|backlog_entry| backlog_entry.overlaps(start, &end))
            || (!self.rows.is_empty() && writes.iter().any(|write| self.rows.contains_key(&write.key)))
        {
            return Ok(false);
        }
        let versions = writes.iter().map(|LoggedWrite { key, value }| Version {
            key: key.clone(),
            value: value.as_deref(),
            head: VersionHead { deleted: value.is_none(), ..head },
        });
        let versions: Vec<_> = versions.collect();
        // System rows, such as the progress of a restore, are too far from the other keys to share their iterator.
        let (system, rows) = versions.split_at(versions.partition_point(|version| is_system_key(&version.key)));
        self.install_many(system)?;
        self.install_many(rows).map(|()| true)
    }

    /// [`Applier::install`] for keys that this batch has not written.
    fn install_many(&mut self, versions: &[Version<'_>]) -> Result<(), FatalError> {
        let keys: Vec<&[u8]> = versions.iter().map(|version| &version.key[..]).collect();
        let (store, mut are_new, mut failed) = (self.store, vec![true; keys.len()], None);
        // A version that goes ahead is postponed, because the store must not be written during its own callback.
        let mut postponed = Vec::new();
        store.kv().get_many(Family::Rows, &keys, &mut |index, old| {
            if self.goes_ahead(keys[index], old) {
                are_new[index] = false;
                return postponed.push(&versions[index]);
            }
            match self.supersede(keys[index], old, versions[index].head) {
                Ok(is_new) => are_new[index] = is_new,
                Err(fatal) => failed = Some(fatal),
            }
        })?;
        self.rows.reserve(keys.len());
        for (version, _) in versions.iter().zip(are_new).filter(|(_, is_new)| *is_new) {
            self.put_version(&version.key, version.value, version.head);
        }
        failed.map_or(Ok(()), Err)?;
        postponed.into_iter().try_for_each(|version| self.install(&version.key, version.value, version.head))
    }

    /// Visits the next `limit` staged writes in the entry's range, installs or drops those of `txn`, and advances the
    /// entry's start.
    fn process_chunk(&mut self, txn: TxnId, backlog_entry: &mut BacklogEntry, limit: usize) -> Result<(), FatalError> {
        let (mut next, mut visited, mut bytes) = (backlog_entry.end.clone(), 0, 0);
        // The transaction's keys and values in one buffer, and their ranges in it.
        let (mut buffer, mut ranges) = (Vec::new(), Vec::new());
        let range = KeyRange { start: Some(&backlog_entry.start), end: Some(&backlog_entry.end), reverse: false };
        self.store.kv().scan(Family::Staged, range, &mut |key, entry| {
            if bytes >= CHUNK_BYTES || visited >= limit {
                next = Bytes::copy_from_slice(key);
                return Ok(ControlFlow::Break(()));
            }
            (visited, bytes) = (visited + 1, bytes + key.len() + entry.len());
            let (owner, value) = record::decode_staged(entry).map_err(|_| self.store.malformed(Family::Staged))?;
            if owner == txn {
                let mut put = |bytes: &[u8]| {
                    buffer.extend_from_slice(bytes);
                    buffer.len() - bytes.len()..buffer.len()
                };
                ranges.push((put(key), value.map(put)));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let buffer = Bytes::from(buffer);
        // Prefer a range deletion. Deleting single keys leaves one tombstone each, and the next transaction whose key
        // range covers them would have to scan them all while one command is applied.
        if ranges.len() < visited {
            ranges.iter().for_each(|(key, _)| self.batch.delete(Family::Staged, &buffer[key.clone()]));
        } else {
            self.batch.delete_range(Family::Staged, &backlog_entry.start, &next);
        }
        let versions = ranges.into_iter().filter_map(|(key, value)| {
            let head = backlog_entry.head(txn, value.is_none())?;
            Some(Version { key: buffer.slice(key), value: value.map(|value| &buffer[value]), head })
        });
        // Replaced versions that are too old to be read need not be kept. Readers already know the GC threshold,
        // because a batch was written and published after the threshold last rose.
        if backlog_entry.needs_no_history(self.replicated.ledger.readable_from(self.replicated.gc_threshold)) {
            versions.for_each(|Version { key, value, head }| self.put_version(&key, value, head));
        } else {
            self.install_many(&versions.collect::<Vec<_>>())?;
        }
        backlog_entry.start = next;
        self.effects.push(Effect::Installed(visited));
        if backlog_entry.committed.is_some() {
            crate::failpoint::hit("element.while_installing");
        }
        Ok(())
    }

    /// Whether staged writes of other transactions may lie in `[start, end)`.
    fn overlaps_other_staged(&self, txn: TxnId, start: &[u8], end: &[u8]) -> bool {
        let mut open = self.replicated.staged.iter().filter(|(other, _)| **other != txn);
        let mut ended = self.replicated.backlog.iter().filter(|(other, _)| **other != txn);
        open.any(|(_, staged)| staged.first < end && start <= staged.last)
            || ended.any(|(_, backlog_entry)| backlog_entry.overlaps(start, end))
    }
}
