//! Apply: what each command of the log does to an element's store. The same on every replica and at every replay.
//!
//! Nothing here looks at a clock, draws a random number or depends on the order of a hash map. A call collects its changes in one
//! batch, which carries the new position in the log. Commands that have to find in the store what came before them cut the batch:
//! that is written with the position of the last whole command.
//!
//! Any error is [`Fatal`]: the replica can no longer be trusted, and its process must end.

mod going_back;
mod staged;

use std::collections;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use quorate_levels::{Feature, NEWEST_LEVEL};

use crate::clock::Timestamp;
use crate::codec::Malformed;
use crate::command::{Applied, Command, Logged, Upkeep};
use crate::element::Breaks;
use crate::protocol::stamped::{has_stamp, stamp};
use crate::protocol::{Epoch, LogIndex, Outcome, Span, Succession, Term, TxnId, any_ended, is_system_key};
use crate::store::kv::{Batch, Family, Put};
use crate::store::ledger::Listed;
use crate::store::record::{self, Decided, LoggedWrite, PrepareRecord, StagedRecord, VersionHead};
use crate::store::{Replicated, Store, StoreError};

type HashMap<K, V> = collections::HashMap<K, V, foldhash::fast::RandomState>;

/// An entry of the log, as the consensus layer hands it over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedEntry {
    /// Its position; entries come in order without gaps, except across an installed snapshot.
    pub index: LogIndex,
    /// The term in which it was proposed.
    pub term: Term,
    /// The commands in it; none in entries of the consensus layer's own.
    pub commands: Vec<Bytes>,
}

/// This replica can no longer be trusted: its process must end.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A command in the log cannot be decoded.
    #[error("the command {number} of log entry {index} is damaged or of another version")]
    Command {
        /// The entry.
        index: LogIndex,
        /// Which of its commands, from 0.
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
        /// What is wrong.
        what: String,
    },
}

/// What an applied command changed, for the indexes in memory.
#[derive(Debug)]
pub(crate) enum Effect {
    /// A command stamped with this was applied; earlier proposals of the same leader are settled.
    Logged(Timestamp),
    Prepared {
        txn: TxnId,
        record: PrepareRecord,
        staged: Option<StagedRecord>,
    },
    /// A transaction ended. When it was committed, `at` is its outcome's timestamp; `span` holds its staged writes.
    /// The keys are slices of an entry or a record.
    Ended {
        txn: TxnId,
        outcome: Outcome,
        at: Timestamp,
        keys: Vec<Bytes>,
        span: Option<Span>,
    },
    /// Staged writes came or went.
    Staged,
    /// Watermarks, incarnations of gateways, the view, the release of outcomes or the feature level were raised.
    Thresholds,
    /// The ledger of epochs has changed.
    Ledger,
    /// A chunk of the backlog with so many writes was worked off.
    Installed(usize),
    /// The rows of these ranges are gone.
    Discarded(Vec<Range<Bytes>>),
    /// Rows are to be hashed as they are now.
    Checkpoint {
        nonce: u64,
    },
}

impl Effect {
    /// Whether it may have written a [system key](is_system_key), or made an intent on one.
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

/// Applies one call's entries.
pub(crate) struct Applier<'a> {
    store: &'a Store,
    replicated: &'a mut Replicated,
    breaks: &'a Breaks,
    index: LogIndex,
    batch: Batch,
    // What this batch writes, for the commands after it.
    rows: HashMap<Bytes, Put>,
    outcomes: HashMap<TxnId, Outcome>,
    prepared: HashMap<TxnId, PrepareRecord>,
    effects: Vec<Effect>,
    /// Room for the version that a write replaces.
    old: Vec<u8>,
}

/// Called whenever a batch was written: with what holds from now on.
pub(crate) type Publish<'a> = &'a mut dyn FnMut(&Replicated, Vec<Effect>);

impl<'a> Applier<'a> {
    pub(crate) fn new(store: &'a Store, replicated: &'a mut Replicated, breaks: &'a Breaks) -> Self {
        let index = replicated.applied;
        Applier {
            store,
            replicated,
            breaks,
            index,
            batch: Batch::roomy(),
            rows: HashMap::default(),
            outcomes: HashMap::default(),
            prepared: HashMap::default(),
            effects: Vec::new(),
            old: Vec::new(),
        }
    }

    /// Applies the entries, stores the raft state with the last batch, and returns the replies.
    pub(crate) fn run(
        mut self,
        entries: &[AppliedEntry],
        raft_state: Bytes,
        publish: Publish<'_>,
    ) -> Result<Vec<Vec<Bytes>>, Fatal> {
        let mut replies = Vec::with_capacity(entries.len());
        for entry in entries {
            self.index = entry.index;
            if entry.index > self.replicated.applied + 1 {
                (self.replicated.applied, self.replicated.partial) = (entry.index - 1, 0);
            }
            let mut entry_replies = Vec::with_capacity(entry.commands.len());
            let skip = if entry.index <= self.replicated.applied {
                entry.commands.len()
            } else if entry.index == self.replicated.applied + 1 {
                self.replicated.partial as usize
            } else {
                0
            };
            for (number, command) in entry.commands.iter().enumerate() {
                let applied = if number < skip {
                    Applied::Ignored
                } else {
                    let applied = self.command(entry.term, number, command, publish)?;
                    self.replicated.partial = number as u32 + 1;
                    applied
                };
                entry_replies.push(applied.encode());
            }
            if entry.index > self.replicated.applied {
                self.replicated.applied = entry.index;
                self.replicated.partial = 0;
            }
            replies.push(entry_replies);
        }
        self.batch.put_raft_state(raft_state);
        self.cut(publish)?;
        Ok(replies)
    }

    /// Writes what was collected so far, and makes it known.
    fn cut(&mut self, publish: Publish<'_>) -> Result<(), Fatal> {
        let mut batch = std::mem::take(&mut self.batch);
        batch.put_position(self.replicated);
        self.store.write(batch)?;
        self.store.set_backlog(&self.replicated.backlog);
        self.rows.clear();
        self.outcomes.clear();
        self.prepared.clear();
        publish(self.replicated, std::mem::take(&mut self.effects));
        Ok(())
    }

    fn command(
        &mut self,
        entry_term: Term,
        number: usize,
        command: &Bytes,
        publish: Publish<'_>,
    ) -> Result<Applied, Fatal> {
        let malformed = |_: Malformed| Fatal::Command { index: self.index, number };
        let Logged { term, at, command } = Logged::decode(command.clone()).map_err(malformed)?;
        if term != entry_term && !self.breaks.validated_term {
            return Ok(Applied::Ignored);
        }
        if at <= self.replicated.logged && !self.breaks.any() {
            return Err(self.invariant(format!("its timestamp {at} is not above {}", self.replicated.logged)));
        }
        let applied = match command {
            Command::Commit { txn, writes } => self.commit(txn, at, writes)?,
            Command::Prepare { txn, record } => self.prepare(txn, record, publish)?,
            Command::Stage { txn, batch, writes } => self.stage(txn, batch, writes)?,
            Command::Resolve { txn, outcome } => self.resolve(txn, outcome, None, at, publish)?,
            Command::Settle { txn, view, outcome } => self.resolve(txn, outcome, Some(view), at, publish)?,
            Command::Refuse { txn } => self.refuse(txn, at, publish)?,
            Command::Upkeep(upkeep) => self.upkeep(&upkeep, at, publish)?,
            Command::Install { txn, writes } => self.install_chunk(txn, writes.max(1) as usize, publish)?,
            Command::Checkpoint { nonce } => {
                // Only what is installed is hashed.
                self.shorten_backlog(0, publish)?;
                self.cut(publish)?;
                publish(self.replicated, vec![Effect::Checkpoint { nonce }]);
                Applied::Done
            }
            Command::Raise { level } => self.raise(level)?,
            Command::Succeed(successions) => self.succeed(successions),
            Command::Release { up_to } => self.release(up_to),
            Command::Mark(epoch) => {
                let accepted = self.replicated.ledger.mark(epoch, self.replicated.garbage);
                self.keep_ledger(accepted)
            }
            Command::Complete(epoch) => self.complete(epoch),
            Command::Hold(name, hold) => {
                let accepted = self.replicated.ledger.hold(name, hold, self.replicated.garbage);
                self.keep_ledger(accepted)
            }
            Command::Discard { since, ranges } => self.discard(since, ranges, publish)?,
        };
        // Only now: a batch cut in between carries the timestamp of the last whole command, as it carries its position.
        self.replicated.logged = self.replicated.logged.max(at);
        self.effects.push(Effect::Logged(at));
        Ok(applied)
    }

    /// What is already settled about a transaction that wants to write.
    fn settled(&self, txn: TxnId) -> Result<Option<Applied>, Fatal> {
        if self.replicated.is_forgotten(txn) {
            return Ok(Some(Applied::Forgotten));
        }
        if let Some(outcome) = self.outcome(txn)? {
            return Ok(Some(Applied::Ended(outcome)));
        }
        if let Some(at) = self.replicated.prepared.get(&txn) {
            return Ok(Some(Applied::Prepared(*at)));
        }
        // The fence is for good, so nothing needs to be recorded.
        let fenced = self.replicated.has_ended(txn.gateway());
        Ok(fenced.then_some(Applied::Ended(Outcome::Aborted)))
    }

    fn outcome(&self, txn: TxnId) -> Result<Option<Outcome>, StoreError> {
        match self.outcomes.get(&txn) {
            Some(outcome) => Ok(Some(*outcome)),
            None => self.store.outcome(txn),
        }
    }

    fn commit(&mut self, txn: TxnId, at: Timestamp, writes: Vec<LoggedWrite>) -> Result<Applied, Fatal> {
        if let Some(settled) = self.settled(txn)? {
            return Ok(settled);
        }
        let keys = self.install_all(writes, VersionHead::single(at, txn, false))?;
        let outcome = Outcome::Committed(at);
        self.end(txn, (outcome, Decided::Alone), at, keys, None);
        Ok(Applied::Ended(outcome))
    }

    fn prepare(&mut self, txn: TxnId, record: PrepareRecord, publish: Publish<'_>) -> Result<Applied, Fatal> {
        let again = self.breaks.first_prepare && self.replicated.prepared.contains_key(&txn);
        if let Some(settled) = self.settled(txn)?
            && !again
        {
            return Ok(settled);
        }
        let staged = self.replicated.staged.get(&txn).cloned();
        if staged.as_ref().map_or(0, |staged| staged.batches) != record.staged || self.is_orphan(&record) {
            // Some batch never arrived, or a participant has ended: what is there cannot become visible.
            self.drop_staged(txn, publish)?;
            self.end(txn, (Outcome::Aborted, Decided::Alone), record.at, Vec::new(), None);
            return Ok(Applied::Ended(Outcome::Aborted));
        }
        let at = record.at;
        let mut encoded = Vec::new();
        record.encode_to(&mut encoded);
        self.batch.put(Family::Prepared, record::txn_key(txn), encoded);
        self.replicated.prepared.insert(txn, at);
        self.prepared.insert(txn, record.clone());
        self.effects.push(Effect::Prepared { txn, record, staged });
        Ok(Applied::Prepared(at))
    }

    fn is_orphan(&self, record: &PrepareRecord) -> bool {
        any_ended(&self.replicated.successions, &record.participants) && !self.breaks.seal
    }

    /// `view`: it was found out without a participant that has ended, by who knew of so many.
    fn resolve(
        &mut self,
        txn: TxnId,
        outcome: Outcome,
        view: Option<usize>,
        at: Timestamp,
        publish: Publish<'_>,
    ) -> Result<Applied, Fatal> {
        if !self.replicated.prepared.contains_key(&txn) {
            return match outcome {
                Outcome::Aborted => self.refuse(txn, at, publish),
                // Only what is prepared everywhere is committed: the record must be here, unless it is forgotten.
                Outcome::Committed(_) => Ok(self.settled(txn)?.unwrap_or(Applied::Ignored)),
            };
        }
        let record = match self.prepared.get(&txn) {
            Some(record) => record.clone(),
            None => {
                self.store.prepared(txn)?.ok_or_else(|| self.invariant(format!("the record of {txn:?} is gone")))?
            }
        };
        let decided = match view {
            Some(view) if view == self.replicated.successions.len() => Decided::AfterLoss,
            // Others rely on what this set had when it learnt of the loss (rule 18).
            _ if view.is_some() || self.is_orphan(&record) => return Ok(Applied::Prepared(record.at)),
            _ if record.participants.len() > 1
                && self.replicated.level >= Feature::ReplicaSetLoss.level()
                && !self.breaks.keep =>
            {
                Decided::Together
            }
            _ => Decided::Alone,
        };
        let mut keys = Vec::new();
        let mut span = None;
        let mut resolved = at;
        match outcome {
            Outcome::Aborted => {
                self.drop_staged(txn, publish)?;
                if matches!(decided, Decided::AfterLoss) {
                    self.replicated.revoked = at;
                    self.batch.put_revoked(at);
                    self.effects.push(Effect::Thresholds);
                }
            }
            Outcome::Committed(commit) => {
                if commit < record.at {
                    return Err(
                        self.invariant(format!("{txn:?} is prepared at {} and committed at {commit}", record.at))
                    );
                }
                resolved = at.max(commit);
                let head = VersionHead { prepare: record.at, commit, outcome: resolved, txn, deleted: false };
                (keys, span) = self.commit_writes(record.writes, head, publish)?;
                if !self.breaks.outcome_clock {
                    self.replicated.logged = self.replicated.logged.max(resolved);
                }
            }
        }
        self.batch.delete(Family::Prepared, record::txn_key(txn));
        self.replicated.prepared.remove(&txn);
        self.prepared.remove(&txn);
        self.end(txn, (outcome, decided), resolved, keys, span);
        Ok(Applied::Ended(outcome))
    }

    fn refuse(&mut self, txn: TxnId, at: Timestamp, publish: Publish<'_>) -> Result<Applied, Fatal> {
        if let Some(settled) = self.settled(txn)? {
            return Ok(settled);
        }
        self.drop_staged(txn, publish)?;
        self.end(txn, (Outcome::Aborted, Decided::Alone), at, Vec::new(), None);
        Ok(Applied::Ended(Outcome::Aborted))
    }

    fn end(
        &mut self,
        txn: TxnId,
        (outcome, decided): (Outcome, Decided),
        at: Timestamp,
        keys: Vec<Bytes>,
        span: Option<Span>,
    ) {
        self.batch.put(Family::Outcomes, record::txn_key(txn), record::encode_decision(outcome, decided));
        self.outcomes.insert(txn, outcome);
        self.effects.push(Effect::Ended { txn, outcome, at, keys, span });
    }

    fn upkeep(&mut self, upkeep: &Upkeep, at: Timestamp, publish: Publish<'_>) -> Result<Applied, Fatal> {
        if upkeep.garbage > self.replicated.garbage && self.replicated.ledger.marked() > 0 {
            self.pass_epochs(upkeep.garbage, publish)?;
        }
        if upkeep.horizon > self.replicated.horizon || upkeep.garbage > self.replicated.garbage {
            self.replicated.horizon = self.replicated.horizon.max(upkeep.horizon);
            self.replicated.garbage = self.replicated.garbage.max(upkeep.garbage);
            self.batch.put_thresholds(self.replicated);
        }
        for (gateway, below) in &upkeep.finished_below {
            let known = self.replicated.finished_below.entry(*gateway).or_insert(*below);
            *known = (*known).max(*below);
            let below = *known;
            self.batch.put_finished_below(*gateway, below);
        }
        for gateway in &upkeep.started {
            let known = self.replicated.started.entry(gateway.instance()).or_insert(0);
            *known = (*known).max(gateway.incarnation());
            let incarnation = *known;
            self.batch.put_started(gateway.instance(), incarnation);
        }
        if !upkeep.finished_below.is_empty() || !upkeep.started.is_empty() {
            self.effects.push(Effect::Thresholds);
        }
        // Nobody will prepare what an ended or finished transaction has staged.
        let abandoned: Vec<TxnId> =
            self.replicated.staged.keys().copied().filter(|txn| self.is_abandoned(*txn)).collect();
        for txn in abandoned {
            self.drop_staged(txn, publish)?;
            self.effects.push(Effect::Ended { txn, outcome: Outcome::Aborted, at, keys: Vec::new(), span: None });
        }
        Ok(Applied::Done)
    }

    /// From here on the log may mean what it did not mean before; the store says so, too, so that no older program takes it for its own.
    fn raise(&mut self, level: u32) -> Result<Applied, Fatal> {
        if level > NEWEST_LEVEL {
            return Err(self.invariant(format!("feature level {level} is for a newer program")));
        }
        if level > self.replicated.level {
            self.replicated.level = level;
            self.batch.put_format(level);
            self.effects.push(Effect::Thresholds);
        }
        Ok(Applied::Done)
    }

    fn succeed(&mut self, successions: Vec<Succession>) -> Applied {
        if successions.len() > self.replicated.successions.len() {
            self.batch.put_successions(&successions);
            self.replicated.successions = successions;
            self.effects.push(Effect::Thresholds);
        }
        Applied::Done
    }

    fn release(&mut self, up_to: Timestamp) -> Applied {
        self.replicated.released = self.replicated.released.max(up_to);
        self.batch.put_released(self.replicated.released);
        self.effects.push(Effect::Thresholds);
        Applied::Done
    }

    fn keep_ledger(&mut self, changed: bool) -> Applied {
        if !changed {
            return Applied::Declined;
        }
        self.batch.put_ledger(&self.replicated.ledger);
        self.replicated.adjust_journal(&mut self.batch);
        self.effects.push(Effect::Ledger);
        Applied::Done
    }

    fn complete(&mut self, epoch: Epoch) -> Applied {
        self.replicated.ledger.note_complete(&epoch, self.replicated.garbage);
        if epoch.at > self.replicated.garbage {
            self.batch.put_listed(&Listed { epoch, superseded: self.replicated.superseded });
        }
        self.keep_ledger(true)
    }

    /// Takes the epochs off the list that the garbage threshold is about to pass.
    fn pass_epochs(&mut self, garbage: Timestamp, publish: Publish<'_>) -> Result<(), Fatal> {
        self.cut(publish)?;
        let mut newest = None;
        self.store.listed(garbage, true, |listed| {
            newest = Some(listed.epoch);
            ControlFlow::Break(())
        })?;
        if newest.is_some() {
            self.batch.delete_listed(garbage);
        }
        self.replicated.ledger.collect(garbage, newest);
        self.keep_ledger(true);
        Ok(())
    }

    fn discard(&mut self, since: Timestamp, ranges: Vec<Range<Bytes>>, publish: Publish<'_>) -> Result<Applied, Fatal> {
        if self.replicated.ledger.readable_from(self.replicated.garbage) < since && !self.breaks.discard {
            return Ok(Applied::Declined);
        }
        // Readers must know that they are too late before the rows are gone.
        self.cut(publish)?;
        for family in [Family::Rows, Family::Staged] {
            ranges.iter().for_each(|range| self.batch.delete_range(family, &range.start, &range.end));
        }
        self.effects.push(Effect::Discarded(ranges));
        // And later commands must not find them.
        self.cut(publish)?;
        Ok(Applied::Done)
    }

    fn is_abandoned(&self, txn: TxnId) -> bool {
        let over = self.replicated.is_forgotten(txn) || self.replicated.has_ended(txn.gateway());
        over && !self.replicated.prepared.contains_key(&txn)
    }

    /// Installs the writes of one transaction, and gives their keys.
    fn install_all(&mut self, mut writes: Vec<LoggedWrite>, head: VersionHead) -> Result<Vec<Bytes>, Fatal> {
        writes.iter_mut().for_each(|write| stamp(&mut write.key, head.commit));
        self.rows.reserve(writes.len());
        if !self.install_sorted(&writes, head)? {
            for LoggedWrite { key, value } in &writes {
                self.install_uninstalled(key)?;
                self.install(key, value.as_deref(), VersionHead { deleted: value.is_none(), ..head })?;
            }
        }
        Ok(writes.into_iter().map(|write| write.key).collect())
    }

    /// Writes a version and moves the one before it to history.
    fn install(&mut self, key: &Bytes, value: Option<&[u8]>, head: VersionHead) -> Result<(), Fatal> {
        let mut keep = |version: &[u8]| version.clone_into(&mut self.old);
        let exists = match self.rows.get(key) {
            Some(put) => {
                keep(self.batch.value(*put));
                true
            }
            None => self.store.kv().get(Family::Rows, key, &mut keep)?,
        };
        let old = std::mem::take(&mut self.old);
        if !exists || self.supersede(key, &old, head)? {
            self.put_version(key, value, head);
        }
        self.old = old;
        Ok(())
    }

    /// Puts the old version of a key into history. `false` if the new one is there already.
    fn supersede(&mut self, key: &[u8], old: &[u8], head: VersionHead) -> Result<bool, Fatal> {
        let before = VersionHead::decode(old).ok_or_else(|| self.store.malformed(Family::Rows))?;
        if before.prepare >= head.prepare {
            // An intent does not guard a stamped key, so a move can bring the row from a set that resolved it earlier.
            if (before.txn == head.txn && before.prepare == head.prepare) || has_stamp(key, head.commit) {
                return Ok(false);
            }
            if !self.breaks.any() {
                let (key, new, old) = (key.escape_ascii(), head.prepare, before.prepare);
                return Err(self.invariant(format!("a version of \"{key}\" would be prepared at {new} after {old}")));
            }
        }
        if !before.deleted && self.replicated.ledger.marked() > 0 {
            self.replicated.superseded += (key.len() + old.len()) as u64;
        }
        self.batch.put_with(
            Family::History,
            |out| record::put_history_key(out, key, before.prepare),
            |out| record::put_history_value(out, head.commit, old),
        );
        Ok(true)
    }

    /// Writes a version over the one before it.
    fn put_version(&mut self, key: &Bytes, value: Option<&[u8]>, head: VersionHead) {
        let put = self.batch.put_with(Family::Rows, |out| out.extend_from_slice(key), |out| head.encode_to(value, out));
        self.rows.insert(key.clone(), put);
        self.replicated.add_to_journal(&mut self.batch, key, head.commit);
    }

    fn invariant(&self, what: String) -> Fatal {
        Fatal::Invariant { index: self.index, what }
    }
}

/// The first key after a key.
#[must_use]
pub fn next_key(key: &[u8]) -> Bytes {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next.into()
}
