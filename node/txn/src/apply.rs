//! Applies the commands of the log to an element's store, identically on every replica and at every replay.
//!
//! Nothing here reads a clock, draws a random number or depends on the order of a hash map. A call collects its changes
//! in one batch, which includes the new log position. If a command must read earlier changes from the store, the batch
//! is written early, with the position of the last complete command.
//!
//! A short command can delete gigabytes, so large replaced versions may reach `history` ahead of their batch. Such an
//! entry is always a copy of the version in `rows`. It is harmless even if the command is lost: readers look only for
//! older versions there.
//!
//! Any error is a [`FatalError`]: the replica can no longer be trusted, and must not apply or serve anything.

mod epoch_rollback;
mod ingest;
mod replaced;
mod staged;

use std::collections;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use quorate_levels::{Feature, NEWEST_LEVEL};

use crate::clock::Timestamp;
use crate::codec::DecodeError;
use crate::command::{ApplyResult, Command, LoggedCommand, Maintenance};
use crate::faults::InjectedFaults;
pub use crate::protocol::next_key;
use crate::protocol::stamped::{has_stamp, stamp};
use crate::protocol::{Epoch, LogIndex, Outcome, SetReplacement, Span, Term, TxnId, any_ended, is_system_key};
use crate::store::kv::{Batch, Family, PutHandle};
use crate::store::ledger::EpochRecord;
use crate::store::record::{self, LoggedWrite, OutcomeKind, PrepareRecord, StagedRecord, VersionHead};
use crate::store::{ReplicatedState, Store, StoreError};

pub(crate) use staged::BACKLOG_MAX;

type HashMap<K, V> = collections::HashMap<K, V, foldhash::fast::RandomState>;

/// A log entry, as delivered by the consensus layer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedEntry {
    /// Its position. Entries come in order and without gaps, except after a Raft snapshot was installed.
    pub index: LogIndex,
    /// The term in which it was proposed.
    pub term: Term,
    /// Its commands. Empty in the consensus layer's own entries.
    pub commands: Vec<Bytes>,
}

/// This replica can no longer be trusted.
#[derive(Debug, thiserror::Error)]
pub enum FatalError {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A command in the log cannot be decoded.
    #[error("the command {number} of log entry {index} is damaged or of another version")]
    Command {
        /// The entry.
        index: LogIndex,
        /// The command's position in the entry, from 0.
        number: usize,
    },
    /// A panic has left work half done.
    #[error("{0} panicked")]
    Panicked(&'static str),
    /// An invariant of the log does not hold.
    #[error("log entry {index} breaks an invariant: {what}")]
    Invariant {
        /// The entry.
        index: LogIndex,
        /// A description of the violation.
        what: String,
    },
}

/// A change that an applied command has made, which the in-memory indexes must follow.
#[derive(Debug)]
pub(crate) enum Effect {
    /// A command with this timestamp was applied, so earlier proposals of the same leader are no longer in flight.
    CommandApplied(Timestamp),
    Prepared {
        txn: TxnId,
        record: PrepareRecord,
        staged: Option<StagedRecord>,
    },
    /// A transaction has ended. For a commit, `at` is the outcome's timestamp, and `span` covers its staged writes. The
    /// keys are slices of a log entry or a record.
    Ended {
        txn: TxnId,
        outcome: Outcome,
        at: Timestamp,
        keys: Vec<Bytes>,
        span: Option<Span>,
    },
    /// Staged writes were added or removed.
    Staged,
    /// One of these has changed: the gateways' watermarks or incarnations, the set replacements, the timestamp up to
    /// which outcomes may be forgotten, or the feature level.
    Thresholds,
    LedgerChanged,
    /// This many writes of the backlog (staged writes whose transaction has ended) were installed or dropped.
    Installed(usize),
    /// The rows of these ranges are gone.
    Discarded(Vec<Range<Bytes>>),
    /// A checkpoint command requests a hash of the rows in their current state.
    Checkpoint {
        nonce: u64,
    },
}

impl Effect {
    /// Whether the command may have written a [system key](is_system_key), or created an intent on one.
    pub(crate) fn may_touch_system_rows(&self) -> bool {
        match self {
            Effect::Prepared { record, staged, .. } => {
                staged.is_some() || record.writes.iter().any(|write| is_system_key(&write.key))
            }
            Effect::Ended { keys, span, .. } => span.is_some() || keys.iter().any(|key| is_system_key(key)),
            _ => false,
        }
    }
}

/// Applies one sequence of log entries to the store.
pub(crate) struct Applier<'a> {
    store: &'a Store,
    replicated: &'a mut ReplicatedState,
    faults: &'a InjectedFaults,
    index: LogIndex,
    batch: Batch,
    // The changes in `batch`, which later commands cannot find in the store yet.
    rows: HashMap<Bytes, PutHandle>,
    outcomes: HashMap<TxnId, Outcome>,
    prepared: HashMap<TxnId, PrepareRecord>,
    /// Set if `batch` changes a load, with the key ranges of the loads that it commits.
    changed_loads: Option<Vec<Range<Bytes>>>,
    effects: Vec<Effect>,
    /// A reusable buffer for the version that a write replaces.
    old_version: Vec<u8>,
    checks_replaced: bool,
}

/// Once a batch has this size, large replaced versions are written to `history` ahead of it.
const HISTORY_AHEAD_BATCH_BYTES: usize = if cfg!(test) { 128 } else { 4 << 20 };
/// Smaller versions stay in the batch, because a write of their own would cost more than they do.
const HISTORY_AHEAD_VERSION_BYTES: usize = if cfg!(test) { 1 } else { 1 << 10 };

/// Called after each batch is written, with the new state and the batch's effects.
pub(crate) type Publish<'a> = &'a mut dyn FnMut(&ReplicatedState, Vec<Effect>);

impl<'a> Applier<'a> {
    pub(crate) fn new(store: &'a Store, replicated: &'a mut ReplicatedState, faults: &'a InjectedFaults) -> Self {
        let index = replicated.applied;
        Applier {
            store,
            replicated,
            faults,
            index,
            batch: Batch::preallocated(),
            rows: HashMap::default(),
            outcomes: HashMap::default(),
            prepared: HashMap::default(),
            changed_loads: None,
            effects: Vec::new(),
            old_version: Vec::new(),
            checks_replaced: false,
        }
    }

    /// Applies the entries, stores the raft state with the last batch, and returns the replies.
    pub(crate) fn run(
        mut self,
        entries: &[AppliedEntry],
        raft_state: Bytes,
        publish: Publish<'_>,
    ) -> Result<Vec<Vec<Bytes>>, FatalError> {
        let mut replies = Vec::with_capacity(entries.len());
        for entry in entries {
            self.index = entry.index;
            if entry.index > self.replicated.applied + 1 {
                (self.replicated.applied, self.replicated.partial_commands) = (entry.index - 1, 0);
            }
            let mut entry_replies = Vec::with_capacity(entry.commands.len());
            let skip = if entry.index <= self.replicated.applied {
                entry.commands.len()
            } else if entry.index == self.replicated.applied + 1 {
                self.replicated.partial_commands as usize
            } else {
                0
            };
            for (number, command) in entry.commands.iter().enumerate() {
                let applied = if number < skip {
                    ApplyResult::Ignored
                } else {
                    let applied = self.apply_command(entry.term, number, command, publish)?;
                    self.replicated.partial_commands = number as u32 + 1;
                    if self.changed_loads.is_some() {
                        self.write_batch(publish)?;
                    }
                    applied
                };
                entry_replies.push(applied.encode());
            }
            if entry.index > self.replicated.applied {
                self.replicated.applied = entry.index;
                self.replicated.partial_commands = 0;
            }
            replies.push(entry_replies);
        }
        self.batch.put_raft_state(raft_state);
        self.write_batch(publish)?;
        Ok(replies)
    }

    fn write_batch(&mut self, publish: Publish<'_>) -> Result<(), FatalError> {
        let mut batch = std::mem::take(&mut self.batch);
        batch.put_position(self.replicated);
        match self.changed_loads.take() {
            Some(committed) => self.store.write_with_loads(batch, &self.replicated.loads.open, &committed)?,
            None => self.store.write(batch)?,
        }
        self.store.set_backlog(&self.replicated.backlog);
        self.rows.clear();
        self.outcomes.clear();
        self.prepared.clear();
        publish(self.replicated, std::mem::take(&mut self.effects));
        Ok(())
    }

    fn apply_command(
        &mut self,
        entry_term: Term,
        number: usize,
        command: &Bytes,
        publish: Publish<'_>,
    ) -> Result<ApplyResult, FatalError> {
        let malformed = |_: DecodeError| FatalError::Command { index: self.index, number };
        let LoggedCommand { term, at, command } = LoggedCommand::decode(command.clone()).map_err(malformed)?;
        if term != entry_term && !self.faults.skip_term_fencing {
            return Ok(ApplyResult::Ignored);
        }
        if at <= self.replicated.max_timestamp && !self.faults.any() {
            return Err(
                self.invariant_violation(format!("its timestamp {at} is not above {}", self.replicated.max_timestamp))
            );
        }
        let applied = match command {
            Command::Commit { txn, writes, replaced } => self.commit(txn, at, writes, replaced)?,
            Command::Prepare { txn, record } => self.prepare(txn, record, publish)?,
            Command::Stage { txn, batch, writes } => self.stage(txn, batch, writes)?,
            Command::Ingest { txn, batch: Some(batch), file } => self.stage_file(txn, batch, &file, publish)?,
            Command::Ingest { txn, batch: None, file } => self.commit_file(txn, at, &file, publish)?,
            Command::Resolve { txn, outcome } => self.resolve(txn, outcome, None, at, publish)?,
            Command::ResolveOrphan { txn, replacement_count, outcome } => {
                self.resolve(txn, outcome, Some(replacement_count), at, publish)?
            }
            Command::Refuse { txn } => self.refuse(txn, at, publish)?,
            Command::Maintenance(maintenance) => self.apply_maintenance(&maintenance, at, publish)?,
            Command::Install { txn, writes } => self.install_chunk(txn, writes.max(1) as usize, publish)?,
            Command::Checkpoint { nonce } => {
                // The hash covers only installed rows.
                self.drain_backlog_to(0, publish)?;
                self.write_batch(publish)?;
                publish(self.replicated, vec![Effect::Checkpoint { nonce }]);
                ApplyResult::Done
            }
            Command::RaiseLevel { level } => self.raise_level(level)?,
            Command::ReplaceSets(set_replacements) => self.replace_sets(set_replacements),
            Command::ReleaseOutcomes { up_to } => self.release_outcomes(up_to),
            Command::MarkEpoch(epoch) => {
                let accepted = self.replicated.ledger.mark(epoch, self.replicated.gc_threshold);
                self.store_ledger(accepted)
            }
            Command::CompleteEpoch(epoch) => self.complete_epoch(epoch),
            Command::HoldEpochs(name, hold) => {
                let accepted = self.replicated.ledger.hold(name, hold, self.replicated.gc_threshold);
                self.store_ledger(accepted)
            }
            Command::Discard { since, ranges } => self.discard(since, ranges, publish)?,
        };
        // Raise `max_timestamp` only after the command. A batch that is written in the middle of a command must carry
        // the timestamp and the log position of the last complete command.
        self.replicated.max_timestamp = self.replicated.max_timestamp.max(at);
        self.effects.push(Effect::CommandApplied(at));
        Ok(applied)
    }

    /// The result of a command whose transaction is already prepared, ended, or forgotten (below its gateway's
    /// watermark), or whose gateway is dead. `None` for any other transaction.
    fn recorded_result(&self, txn: TxnId) -> Result<Option<ApplyResult>, FatalError> {
        if self.replicated.is_forgotten(txn) {
            return Ok(Some(ApplyResult::Forgotten));
        }
        if let Some(outcome) = self.outcome(txn)? {
            return Ok(Some(ApplyResult::Ended(outcome)));
        }
        if let Some(at) = self.replicated.prepared.get(&txn) {
            return Ok(Some(ApplyResult::Prepared(*at)));
        }
        // A dead gateway stays dead, so this abort needs no record.
        let fenced = self.replicated.is_gateway_dead(txn.gateway());
        Ok(fenced.then_some(ApplyResult::Ended(Outcome::Aborted)))
    }

    fn outcome(&self, txn: TxnId) -> Result<Option<Outcome>, StoreError> {
        match self.outcomes.get(&txn) {
            Some(outcome) => Ok(Some(*outcome)),
            None => self.store.outcome(txn),
        }
    }

    fn commit(
        &mut self,
        txn: TxnId,
        at: Timestamp,
        writes: Vec<LoggedWrite>,
        replaced: Option<Bytes>,
    ) -> Result<ApplyResult, FatalError> {
        if let Some(recorded) = self.recorded_result(txn)? {
            return Ok(recorded);
        }
        let head = VersionHead::single(at, txn, false);
        let keys = match replaced {
            Some(replaced) => self.install_over(writes, replaced, head)?,
            None => self.install_all(writes, head)?,
        };
        let outcome = Outcome::Committed(at);
        self.record_outcome(txn, (outcome, OutcomeKind::Local), at, keys, None);
        Ok(ApplyResult::Ended(outcome))
    }

    fn prepare(&mut self, txn: TxnId, record: PrepareRecord, publish: Publish<'_>) -> Result<ApplyResult, FatalError> {
        let replaces_first = self.faults.replace_first_prepare && self.replicated.prepared.contains_key(&txn);
        if let Some(recorded) = self.recorded_result(txn)?
            && !replaces_first
        {
            return Ok(recorded);
        }
        let staged = self.replicated.staged.get(&txn).cloned();
        if staged.as_ref().map_or(0, |staged| staged.batches) != record.staged || self.is_orphan(&record) {
            // A staged batch is missing, or a participating set was removed or lost, so the writes must not become
            // visible.
            self.drop_staged(txn, publish)?;
            self.record_outcome(txn, (Outcome::Aborted, OutcomeKind::Local), record.at, Vec::new(), None);
            return Ok(ApplyResult::Ended(Outcome::Aborted));
        }
        let at = record.at;
        let mut encoded = Vec::new();
        record.encode_to(&mut encoded);
        self.batch.put(Family::Prepared, record::txn_key(txn), encoded);
        self.replicated.prepared.insert(txn, at);
        self.prepared.insert(txn, record.clone());
        self.effects.push(Effect::Prepared { txn, record, staged });
        Ok(ApplyResult::Prepared(at))
    }

    fn is_orphan(&self, record: &PrepareRecord) -> bool {
        any_ended(&self.replicated.set_replacements, &record.participants) && !self.faults.ignore_orphans
    }

    /// Applies a transaction's outcome. `replacement_count` is set if a participating set was lost, and the surviving
    /// sets decided the outcome. It is the number of set replacements that they knew of then.
    fn resolve(
        &mut self,
        txn: TxnId,
        outcome: Outcome,
        replacement_count: Option<usize>,
        at: Timestamp,
        publish: Publish<'_>,
    ) -> Result<ApplyResult, FatalError> {
        if !self.replicated.prepared.contains_key(&txn) {
            return match outcome {
                Outcome::Aborted => self.refuse(txn, at, publish),
                // A commit requires a prepare in every set, so the transaction has ended or is forgotten.
                Outcome::Committed(_) => Ok(self.recorded_result(txn)?.unwrap_or(ApplyResult::Ignored)),
            };
        }
        let record = match self.prepared.get(&txn) {
            Some(record) => record.clone(),
            None => self
                .store
                .prepared(txn)?
                .ok_or_else(|| self.invariant_violation(format!("the record of {txn:?} is gone")))?,
        };
        let kind = match replacement_count {
            Some(replacement_count) if replacement_count == self.replicated.set_replacements.len() => {
                OutcomeKind::Orphan
            }
            // Leave the transaction prepared. The other surviving sets decide its outcome from the state that it had
            // here when this set learned that a participant was lost (rule 18, lost participants).
            _ if replacement_count.is_some() || self.is_orphan(&record) => return Ok(ApplyResult::Prepared(record.at)),
            _ if record.participants.len() > 1
                && self.replicated.level >= Feature::ReplicaSetLoss.level()
                && !self.faults.forget_outcomes_early =>
            {
                OutcomeKind::Distributed
            }
            _ => OutcomeKind::Local,
        };
        let mut keys = Vec::new();
        let mut span = None;
        let mut resolved = at;
        match outcome {
            Outcome::Aborted => {
                self.drop_staged(txn, publish)?;
                if matches!(kind, OutcomeKind::Orphan) {
                    self.replicated.last_orphan_abort = at;
                    self.batch.put_last_orphan_abort(at);
                    self.effects.push(Effect::Thresholds);
                }
            }
            Outcome::Committed(commit) => {
                if commit < record.at {
                    return Err(self.invariant_violation(format!(
                        "{txn:?} is prepared at {} and committed at {commit}",
                        record.at
                    )));
                }
                resolved = at.max(commit);
                let head = VersionHead { prepare: record.at, commit, outcome: resolved, txn, deleted: false };
                (keys, span) = self.commit_writes(record.writes, head, publish)?;
                if !self.faults.skip_outcome_clock {
                    self.replicated.max_timestamp = self.replicated.max_timestamp.max(resolved);
                }
            }
        }
        self.batch.delete(Family::Prepared, record::txn_key(txn));
        self.replicated.prepared.remove(&txn);
        self.prepared.remove(&txn);
        self.record_outcome(txn, (outcome, kind), resolved, keys, span);
        Ok(ApplyResult::Ended(outcome))
    }

    fn refuse(&mut self, txn: TxnId, at: Timestamp, publish: Publish<'_>) -> Result<ApplyResult, FatalError> {
        if let Some(recorded) = self.recorded_result(txn)? {
            return Ok(recorded);
        }
        self.drop_staged(txn, publish)?;
        self.record_outcome(txn, (Outcome::Aborted, OutcomeKind::Local), at, Vec::new(), None);
        Ok(ApplyResult::Ended(Outcome::Aborted))
    }

    fn record_outcome(
        &mut self,
        txn: TxnId,
        (outcome, kind): (Outcome, OutcomeKind),
        at: Timestamp,
        keys: Vec<Bytes>,
        span: Option<Span>,
    ) {
        self.batch.put(Family::Outcomes, record::txn_key(txn), record::encode_stored_outcome(outcome, kind));
        self.outcomes.insert(txn, outcome);
        self.effects.push(Effect::Ended { txn, outcome, at, keys, span });
    }

    fn apply_maintenance(
        &mut self,
        maintenance: &Maintenance,
        at: Timestamp,
        publish: Publish<'_>,
    ) -> Result<ApplyResult, FatalError> {
        if maintenance.gc_threshold > self.replicated.gc_threshold && self.replicated.ledger.last_marked() > 0 {
            self.expire_epochs(maintenance.gc_threshold, publish)?;
        }
        if maintenance.horizon > self.replicated.horizon || maintenance.gc_threshold > self.replicated.gc_threshold {
            self.replicated.horizon = self.replicated.horizon.max(maintenance.horizon);
            self.replicated.gc_threshold = self.replicated.gc_threshold.max(maintenance.gc_threshold);
            self.batch.put_thresholds(self.replicated);
        }
        for (gateway, below) in &maintenance.watermarks {
            let known = self.replicated.watermarks.entry(*gateway).or_insert(*below);
            *known = (*known).max(*below);
            let below = *known;
            self.batch.put_watermark(*gateway, below);
        }
        for gateway in &maintenance.incarnations {
            let known = self.replicated.incarnations.entry(gateway.instance()).or_insert(0);
            *known = (*known).max(gateway.incarnation());
            let incarnation = *known;
            self.batch.put_incarnation(gateway.instance(), incarnation);
        }
        if !maintenance.watermarks.is_empty() || !maintenance.incarnations.is_empty() {
            self.effects.push(Effect::Thresholds);
        }
        // Transactions that are finished, or whose gateway is dead, will never prepare their staged writes.
        let abandoned: Vec<TxnId> =
            self.replicated.staged.keys().copied().filter(|txn| self.is_abandoned(*txn)).collect();
        for txn in abandoned {
            self.drop_staged(txn, publish)?;
            self.effects.push(Effect::Ended { txn, outcome: Outcome::Aborted, at, keys: Vec::new(), span: None });
        }
        Ok(ApplyResult::Done)
    }

    /// Raises the feature level, which may change the meaning of later commands. The level is also the store's format
    /// version, so older binaries refuse the store.
    fn raise_level(&mut self, level: u32) -> Result<ApplyResult, FatalError> {
        if level > NEWEST_LEVEL {
            return Err(self.invariant_violation(format!("feature level {level} is for a newer program")));
        }
        if level > self.replicated.level {
            self.replicated.level = level;
            self.batch.put_format(level);
            self.effects.push(Effect::Thresholds);
        }
        Ok(ApplyResult::Done)
    }

    fn replace_sets(&mut self, set_replacements: Vec<SetReplacement>) -> ApplyResult {
        if set_replacements.len() > self.replicated.set_replacements.len() {
            self.batch.put_set_replacements(&set_replacements);
            self.replicated.set_replacements = set_replacements;
            self.effects.push(Effect::Thresholds);
        }
        ApplyResult::Done
    }

    fn release_outcomes(&mut self, up_to: Timestamp) -> ApplyResult {
        self.replicated.outcomes_released = self.replicated.outcomes_released.max(up_to);
        self.batch.put_outcomes_released(self.replicated.outcomes_released);
        self.effects.push(Effect::Thresholds);
        ApplyResult::Done
    }

    fn store_ledger(&mut self, changed: bool) -> ApplyResult {
        if !changed {
            return ApplyResult::Declined;
        }
        self.batch.put_ledger(&self.replicated.ledger);
        self.replicated.adjust_journal(&mut self.batch);
        if self.replicated.journal.is_none() {
            self.store.clear_journal_windows();
        }
        self.effects.push(Effect::LedgerChanged);
        ApplyResult::Done
    }

    fn complete_epoch(&mut self, epoch: Epoch) -> ApplyResult {
        self.replicated.ledger.record_complete(&epoch, self.replicated.gc_threshold);
        if epoch.at > self.replicated.gc_threshold {
            self.batch.put_epoch_record(&EpochRecord { epoch, superseded_bytes: self.replicated.superseded_bytes });
        }
        self.store_ledger(true)
    }

    /// Deletes the records of the epochs that the GC threshold is about to pass.
    fn expire_epochs(&mut self, gc_threshold: Timestamp, publish: Publish<'_>) -> Result<(), FatalError> {
        self.write_batch(publish)?;
        let mut newest = None;
        self.store.scan_epoch_records(gc_threshold, true, |listed| {
            newest = Some(listed.epoch);
            ControlFlow::Break(())
        })?;
        if newest.is_some() {
            self.batch.delete_epoch_records(gc_threshold);
        }
        self.replicated.ledger.advance_gc_threshold(gc_threshold, newest);
        self.store_ledger(true);
        Ok(())
    }

    fn discard(
        &mut self,
        since: Timestamp,
        ranges: Vec<Range<Bytes>>,
        publish: Publish<'_>,
    ) -> Result<ApplyResult, FatalError> {
        if self.replicated.ledger.readable_from(self.replicated.gc_threshold) < since && !self.faults.discard_early {
            return Ok(ApplyResult::Declined);
        }
        // Publish the GC threshold first, so that reads at old snapshots are refused before the rows disappear.
        self.write_batch(publish)?;
        for family in [Family::Rows, Family::Staged] {
            ranges.iter().for_each(|range| self.batch.delete_range(family, &range.start, &range.end));
        }
        self.effects.push(Effect::Discarded(ranges));
        // Write the deletion now, so that later commands do not find the rows.
        self.write_batch(publish)?;
        Ok(ApplyResult::Done)
    }

    fn is_abandoned(&self, txn: TxnId) -> bool {
        let is_finished = self.replicated.is_forgotten(txn) || self.replicated.is_gateway_dead(txn.gateway());
        is_finished && !self.replicated.prepared.contains_key(&txn)
    }

    /// Installs the writes of one transaction, and returns their keys.
    fn install_all(&mut self, mut writes: Vec<LoggedWrite>, head: VersionHead) -> Result<Vec<Bytes>, FatalError> {
        writes.iter_mut().for_each(|write| stamp(&mut write.key, head.commit));
        self.rows.reserve(writes.len());
        if !self.install_sorted(&writes, head)? {
            for LoggedWrite { key, value } in &writes {
                self.install_from_backlog(key)?;
                self.install(key, value.as_deref(), VersionHead { deleted: value.is_none(), ..head })?;
            }
        }
        Ok(writes.into_iter().map(|write| write.key).collect())
    }

    /// Writes a version, and moves the previous one to history.
    fn install(&mut self, key: &Bytes, value: Option<&[u8]>, head: VersionHead) -> Result<(), FatalError> {
        let mut keep = |version: &[u8]| version.clone_into(&mut self.old_version);
        let exists = match self.rows.get(key) {
            Some(put) => {
                keep(self.batch.value(*put));
                true
            }
            None => self.store.kv().get(Family::Rows, key, &mut keep)?,
        };
        let old = std::mem::take(&mut self.old_version);
        if !exists || self.supersede(key, &old, head)? {
            self.put_version(key, value, head);
        }
        self.old_version = old;
        Ok(())
    }

    /// Moves the old version of a key to history. Returns `false` if the new version is already installed.
    fn supersede(&mut self, key: &[u8], old: &[u8], head: VersionHead) -> Result<bool, FatalError> {
        let before = VersionHead::decode(old).ok_or_else(|| self.store.malformed(Family::Rows))?;
        if before.prepare >= head.prepare {
            // A stamped key contains its commit timestamp (see `stamp`), and no intent protects it. A slot move may
            // therefore have already copied the row here, from a set that resolved the transaction earlier.
            if (before.txn == head.txn && before.prepare == head.prepare) || has_stamp(key, head.commit) {
                return Ok(false);
            }
            if !self.faults.any() {
                let (key, new, old) = (key.escape_ascii(), head.prepare, before.prepare);
                return Err(
                    self.invariant_violation(format!("a version of \"{key}\" would be prepared at {new} after {old}"))
                );
            }
        }
        if !before.deleted && self.replicated.ledger.last_marked() > 0 {
            self.replicated.superseded_bytes += (key.len() + old.len()) as u64;
        }
        let mut ahead = self.goes_ahead(key, old).then(Batch::default);
        ahead.as_mut().unwrap_or(&mut self.batch).put_with(
            Family::History,
            |out| record::put_history_key(out, key, before.prepare),
            |out| record::put_history_value(out, head.commit, old),
        );
        if let Some(ahead) = ahead {
            self.store.write(ahead)?;
        }
        Ok(true)
    }

    /// Whether [`Applier::supersede`] would write this version to the store at once.
    fn goes_ahead(&self, key: &[u8], old: &[u8]) -> bool {
        old.len() >= HISTORY_AHEAD_VERSION_BYTES
            && self.batch.size() >= HISTORY_AHEAD_BATCH_BYTES
            && !self.rows.contains_key(key)
    }

    /// Overwrites the key's newest version, without saving the previous one.
    fn put_version(&mut self, key: &Bytes, value: Option<&[u8]>, head: VersionHead) {
        let put = self.batch.put_with(Family::Rows, |out| out.extend_from_slice(key), |out| head.encode_to(value, out));
        self.rows.insert(key.clone(), put);
        self.replicated.add_to_journal(&mut self.batch, key, head.commit);
    }

    fn invariant_violation(&self, what: String) -> FatalError {
        FatalError::Invariant { index: self.index, what }
    }
}
