//! What a leader does about replica sets that have ended, and for copies that may have to succeed theirs (rules 18 and 19).
//!
//! A prepared transaction that names an ended set is an *orphan*. The log's entry that says so *seals* it: from then on no such prepare is taken, and no
//! outcome from outside, so what each participant had at that point stays. Each settles the orphan alone, from the answers of all who are left; a
//! successor answers for the set that it was founded from. All come to the same outcome, since they go by the same answers or by each other's outcomes.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use quorate_levels::Feature;

use super::doubt::decide;
use super::read::check_reasonable;
use super::state::State;
use super::{AppliedEntry, ReplicaSet};
use crate::clock::Timestamp;
use crate::command::{Command, Logged};
use crate::protocol::{Failure, Operation, Outcome, Reply, SetId, TxnId, TxnStatus, heir};
use crate::store::StoreError;
use crate::store::kv::{Family, KeyRange};
use crate::store::record::{LoggedWrite, VersionHead};
use crate::traits::ReplicaLog;

/// What a copy would bring to a set that is founded from it.
#[derive(Clone, Debug, Default)]
pub struct Remains {
    /// The highest timestamp that it has.
    pub until: Timestamp,
    /// Its set may have forgotten what was committed up to here.
    pub released: Timestamp,
    /// The rows of the range that was asked for, as they are if all that it has prepared is committed.
    pub rows: BTreeMap<Bytes, Bytes>,
    range: Range<Bytes>,
    prepared: BTreeMap<TxnId, Timestamp>,
}

impl Remains {
    /// Counts in an entry of its log that it has not applied; they come in order.
    pub fn add(&mut self, entry: &AppliedEntry) {
        let commands = entry.commands.iter().filter_map(|command| Logged::decode(command.clone()).ok());
        for Logged { at, command, .. } in commands.filter(|logged| logged.term == entry.term) {
            self.until = self.until.max(at);
            match command {
                Command::Commit { writes, .. } => self.write(writes),
                Command::Prepare { txn, record } => {
                    self.prepared.entry(txn).or_insert(at);
                    self.write(record.writes);
                }
                Command::Resolve { txn, .. } | Command::Settle { txn, .. } => drop(self.prepared.remove(&txn)),
                _ => {}
            }
        }
    }

    fn write(&mut self, writes: Vec<LoggedWrite>) {
        for LoggedWrite { key, value } in writes.into_iter().filter(|write| self.range.contains(&write.key)) {
            match value {
                Some(value) => self.rows.insert(key, value),
                None => self.rows.remove(&key),
            };
        }
    }

    /// When the oldest transaction was prepared whose outcome it lacks.
    pub fn undecided(&self) -> Option<Timestamp> {
        self.prepared.values().min().copied()
    }
}

impl ReplicaSet {
    /// By what it has applied, with the rows of a small `range`.
    pub fn remains(&self, range: Range<Bytes>) -> Result<Remains, StoreError> {
        let mut remains = {
            let state = self.state.lock();
            let prepared = state.prepared.iter().map(|(txn, prepared)| (*txn, prepared.at)).collect();
            Remains { until: state.logged, released: state.released, rows: BTreeMap::new(), range, prepared }
        };
        let range = KeyRange { start: Some(&remains.range.start), end: Some(&remains.range.end), reverse: false };
        self.store.scan_newest(self.store.backlog().as_deref(), range, Timestamp::ZERO, &mut |key, version| {
            let (head, value) = VersionHead::split(version).ok_or_else(|| self.store.malformed(Family::Rows))?;
            if !head.deleted {
                remains.rows.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        for txn in remains.prepared.clone().into_keys() {
            remains.write(self.store.prepared(txn)?.map(|record| record.writes).unwrap_or_default());
        }
        Ok(remains)
    }

    /// Whether the log lacks successions that this instance knows; they are proposed then.
    pub(super) fn propose_view(&self, state: &mut State, log: &Arc<dyn ReplicaLog>, now: Duration) -> bool {
        let known = self.sets.get().map(|sets| sets.successions()).unwrap_or_default();
        if known.len() <= state.successions.len() {
            return false;
        }
        if state.level >= Feature::ReplicaSetLoss.level()
            && let Some(leader) = &mut state.leader
            && leader.succeeded.is_none_or(|at| now >= at + self.options.doubt_patience)
        {
            leader.succeeded = Some(now);
            let at = leader.assign(&self.clock, Timestamp::ZERO);
            // Its effect is awaited, not its reply; what is lost is due again.
            drop(leader.propose(log, at, Command::Succeed(known), None));
        }
        true
    }

    /// See [`Operation::InquireAfterLoss`].
    pub(super) fn inquire_after_loss(&self, txn: TxnId, view: usize) -> Result<Reply, Failure> {
        {
            let state = self.state.lock();
            if state.successions.len() < view {
                return Err(Failure::Unknown);
            }
            if let Some(prepared) = state.prepared.get(&txn) {
                return Ok(Reply::Status(TxnStatus::Prepared(prepared.at)));
            }
        }
        // Below the watermark too. A commit would be kept, and no prepare is taken any more: so what is not here is aborted.
        let outcome = self.store.outcome(txn).map_err(|error| self.fatal(error))?;
        Ok(Reply::Status(TxnStatus::Ended(outcome.unwrap_or(Outcome::Aborted))))
    }

    /// Settles an orphan, if all who are left answer.
    pub(super) async fn settle_orphan(&self, txn: TxnId, at: Timestamp, participants: &[SetId]) {
        let successions = self.state.lock().successions.clone();
        let view = successions.len();
        let others = participants.iter().map(|set| heir(&successions, *set)).filter(|heir| *heir != Some(self.set));
        let answers = join_all(others.map(async |heir| match heir {
            Some(set) => self.ask(set, Operation::InquireAfterLoss { txn, view }).await,
            // Nobody can say that it had prepared.
            None => Some(TxnStatus::Ended(Outcome::Aborted)),
        }));
        let answers = answers.await;
        // Who is silent may have been told of a commit.
        let all = answers.iter().all(Option::is_some) || self.options.breaks.all_heirs;
        let Some(outcome) = decide(at, &answers).filter(|outcome| all || *outcome != Outcome::Aborted) else { return };
        let proposal = {
            let (Ok(mut leader), Ok(log)) = (self.leading(), self.log()) else { return };
            let at =
                leader.assign(&self.clock, if let Outcome::Committed(at) = outcome { at } else { Timestamp::ZERO });
            leader.propose(log, at, Command::Settle { txn, view, outcome }, None)
        };
        if self.applied_reply(proposal).await.is_ok() {
            tracing::info!(set = self.set, ?txn, ?outcome, "settled a transaction that has lost a participant");
        }
    }

    /// See [`Operation::Undecided`].
    pub(super) async fn undecided(&self, view: usize) -> Result<Reply, Failure> {
        let (term, reply) = {
            let state = self.leading_state()?;
            let term = state.leader.as_ref().map(|leader| leader.term);
            let oldest = state.prepared.values().map(|prepared| prepared.at).min();
            let is_ready = state.successions.len() >= view && state.level >= Feature::ReplicaSetLoss.level();
            (term.filter(|_| is_ready).ok_or(Failure::Unknown)?, Reply::Undecided { oldest, logged: state.logged })
        };
        self.prove(term).await.map(|()| reply)
    }

    /// See [`Operation::Release`].
    pub(super) async fn release(&self, up_to: Timestamp) -> Result<Reply, Failure> {
        check_reasonable(up_to)?;
        let proposal = {
            let mut state = self.leading_state()?;
            let frees_any = state.level >= Feature::ReplicaSetLoss.level() && state.released < up_to.min(state.written);
            let Some(leader) = state.leader.as_mut().filter(|_| frees_any) else { return Ok(Reply::Done) };
            let at = leader.assign(&self.clock, Timestamp::ZERO);
            leader.propose(self.log()?, at, Command::Release { up_to }, None)
        };
        self.applied_reply(proposal).await.map(|_| Reply::Done)
    }
}
