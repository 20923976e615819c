//! Handles the loss of replica sets (rule 18, lost participants), and keeps outcomes for replicas that may revive a set
//! (rule 19, outcome retention for revived replicas).
//!
//! A prepared transaction is an *orphan* if one of its participant sets has ended (was removed or lost). Once a set has
//! logged the loss, it refuses to prepare an orphan, and accepts no outcome for one from a gateway or another set. The
//! orphan's state in that set therefore stays fixed. Each surviving participant asks all the others for their state,
//! and resolves the orphan from their responses. A replacement set responds for the set that it was bootstrapped from.
//! All survivors reach the same outcome, because they use the same responses or each other's outcomes.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use quorate_levels::Feature;

use super::doubt::decide;
use super::read::check_timestamp;
use super::state::State;
use super::{AppliedEntry, ReplicaSet};
use crate::clock::Timestamp;
use crate::command::{Command, LoggedCommand};
use crate::protocol::{Failure, Operation, Outcome, Reply, SetId, TxnId, TxnStatus, surviving_set};
use crate::store::StoreError;
use crate::store::kv::{Family, KeyRange};
use crate::store::record::{LoggedWrite, VersionHead};
use crate::traits::ReplicaLog;

/// The initial state of a set that would be bootstrapped from this surviving replica.
#[derive(Clone, Debug, Default)]
pub struct SurvivorState {
    /// The highest timestamp that the replica has.
    pub max_timestamp: Timestamp,
    /// The replica's set may have forgotten the outcomes of commits up to this timestamp.
    pub outcomes_released: Timestamp,
    /// The rows of the requested range, assuming that all the replica's prepared transactions commit.
    pub rows: BTreeMap<Bytes, Bytes>,
    range: Range<Bytes>,
    prepared: BTreeMap<TxnId, Timestamp>,
}

impl SurvivorState {
    /// Includes a log entry that the replica has not applied. Entries must be added in order.
    pub fn add(&mut self, entry: &AppliedEntry) {
        let commands = entry.commands.iter().filter_map(|command| LoggedCommand::decode(command.clone()).ok());
        for LoggedCommand { at, command, .. } in commands.filter(|logged| logged.term == entry.term) {
            self.max_timestamp = self.max_timestamp.max(at);
            match command {
                Command::Commit { writes, .. } => self.write(writes),
                Command::Prepare { txn, record } => {
                    self.prepared.entry(txn).or_insert(at);
                    self.write(record.writes);
                }
                Command::Resolve { txn, .. } | Command::ResolveOrphan { txn, .. } => drop(self.prepared.remove(&txn)),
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

    /// The oldest prepare timestamp of a transaction whose outcome the replica lacks.
    pub fn oldest_prepared(&self) -> Option<Timestamp> {
        self.prepared.values().min().copied()
    }
}

impl ReplicaSet {
    /// The state according to the applied log, with the rows of a small `range`.
    pub fn survivor_state(&self, range: Range<Bytes>) -> Result<SurvivorState, StoreError> {
        let mut survivor = {
            let state = self.state.lock();
            let prepared = state.prepared.iter().map(|(txn, prepared)| (*txn, prepared.at)).collect();
            SurvivorState {
                max_timestamp: state.max_timestamp,
                outcomes_released: state.outcomes_released,
                rows: BTreeMap::new(),
                range,
                prepared,
            }
        };
        let range = KeyRange { start: Some(&survivor.range.start), end: Some(&survivor.range.end), reverse: false };
        self.store.scan_newest(self.store.backlog().as_deref(), range, Timestamp::ZERO, &mut |key, version| {
            let (head, value) = VersionHead::split(version).ok_or_else(|| self.store.malformed(Family::Rows))?;
            if !head.deleted {
                survivor.rows.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        for txn in survivor.prepared.clone().into_keys() {
            survivor.write(self.store.prepared(txn)?.map(|record| record.writes).unwrap_or_default());
        }
        Ok(survivor)
    }

    /// Proposes the set replacements that this instance knows and the log lacks. Returns whether there are any.
    pub(super) fn propose_set_replacements(&self, state: &mut State, log: &Arc<dyn ReplicaLog>, now: Duration) -> bool {
        let known = self.router.get().map(|sets| sets.set_replacements()).unwrap_or_default();
        if known.len() <= state.set_replacements.len() {
            return false;
        }
        if state.level >= Feature::ReplicaSetLoss.level()
            && let Some(leader) = &mut state.leader
            && leader.replacements_proposed_at.is_none_or(|at| now >= at + self.options.in_doubt_timeout)
        {
            leader.replacements_proposed_at = Some(now);
            // If the proposal is lost, a later tick repeats it.
            drop(leader.propose_now(log, &self.clock, Command::ReplaceSets(known)));
        }
        true
    }

    /// See [`Operation::InquireAfterLoss`].
    pub(super) fn inquire_after_loss(&self, txn: TxnId, replacement_count: usize) -> Result<Reply, Failure> {
        {
            let state = self.state.lock();
            if state.set_replacements.len() < replacement_count {
                return Err(Failure::Unknown);
            }
            if let Some(prepared) = state.prepared.get(&txn) {
                return Ok(Reply::Status(TxnStatus::Prepared(prepared.at)));
            }
        }
        // Outcomes below the gateway's watermark are usually forgotten, but that of a multi-set commit would have been
        // kept. And this set no longer accepts the transaction's prepare. A transaction without a record has therefore
        // aborted.
        let outcome = self.store.outcome(txn).map_err(|error| self.fatal(error))?;
        Ok(Reply::Status(TxnStatus::Ended(outcome.unwrap_or(Outcome::Aborted))))
    }

    /// Resolves an orphan, if the survivors' responses suffice.
    pub(super) async fn resolve_orphan(&self, txn: TxnId, at: Timestamp, participants: &[SetId]) {
        let set_replacements = self.state.lock().set_replacements.clone();
        let replacement_count = set_replacements.len();
        let others = participants
            .iter()
            .map(|set| surviving_set(&set_replacements, *set))
            .filter(|replacement| *replacement != Some(self.set));
        let responses = join_all(others.map(async |replacement| match replacement {
            Some(set) => self.query_status(set, Operation::InquireAfterLoss { txn, replacement_count }).await,
            // The lost set has no replacement, so there is no evidence that it had prepared the transaction.
            None => Some(TxnStatus::Ended(Outcome::Aborted)),
        }));
        let responses = responses.await;
        // An abort needs all responses, because a silent survivor may have received a commit.
        let has_all = responses.iter().all(Option::is_some) || self.options.faults.resolve_orphans_early;
        let Some(outcome) = decide(at, &responses).filter(|outcome| has_all || *outcome != Outcome::Aborted) else {
            return;
        };
        let proposal = {
            let (Ok(mut leader), Ok(log)) = (self.lock_leader(), self.log()) else { return };
            let at = leader
                .assign_timestamp(&self.clock, if let Outcome::Committed(at) = outcome { at } else { Timestamp::ZERO });
            leader.propose(log, at, Command::ResolveOrphan { txn, replacement_count, outcome }, None)
        };
        if self.await_proposal(proposal).await.is_ok() {
            tracing::info!(set = self.set, ?txn, ?outcome, "settled a transaction that has lost a participant");
        }
    }

    /// See [`Operation::OldestPrepared`].
    pub(super) async fn oldest_prepared(&self, replacement_count: usize) -> Result<Reply, Failure> {
        let (term, reply) = {
            let state = self.lock_leader_state()?;
            let term = state.leader.as_ref().map(|leader| leader.term);
            let oldest = state.prepared.values().map(|prepared| prepared.at).min();
            let is_ready =
                state.set_replacements.len() >= replacement_count && state.level >= Feature::ReplicaSetLoss.level();
            (
                term.filter(|_| is_ready).ok_or(Failure::Unknown)?,
                Reply::OldestPrepared { oldest, max_timestamp: state.max_timestamp },
            )
        };
        self.check_quorum(term).await.map(|()| reply)
    }

    /// See [`Operation::ReleaseOutcomes`].
    pub(super) async fn release_outcomes(&self, up_to: Timestamp) -> Result<Reply, Failure> {
        check_timestamp(up_to)?;
        let proposal = {
            let mut state = self.lock_leader_state()?;
            let frees_any =
                state.level >= Feature::ReplicaSetLoss.level() && state.outcomes_released < up_to.min(state.last_write);
            let Some(leader) = state.leader.as_mut().filter(|_| frees_any) else { return Ok(Reply::Done) };
            leader.propose_now(self.log()?, &self.clock, Command::ReleaseOutcomes { up_to })
        };
        self.await_proposal(proposal).await.map(|_| Reply::Done)
    }
}
