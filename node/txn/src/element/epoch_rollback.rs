//! A copy that does not run, when all sets go back to an epoch (rule 21): which ones it has, and its way back to one.

use super::ReplicaSet;
use crate::apply::{AppliedEntry, Applier, FatalError};
use crate::clock::Timestamp;
use crate::command::{Command, LoggedCommand};
use crate::protocol::Epoch;
use crate::store::ledger::EpochLedger;

/// The epochs that a copy can go back to.
#[derive(Debug)]
pub struct RollbackTargets {
    ledger: EpochLedger,
    gc_threshold: Timestamp,
}

impl RollbackTargets {
    /// Counts in an entry of its log that it has not applied; they come in order.
    pub fn add(&mut self, entry: &AppliedEntry) {
        let commands = entry.commands.iter().filter(|command| !crate::may_skip_fsync(command));
        let commands = commands.filter_map(|command| LoggedCommand::decode(command.clone()).ok());
        for logged in commands.filter(|logged| logged.term == entry.term) {
            match logged.command {
                Command::MarkEpoch(epoch) => _ = self.ledger.mark(epoch, self.gc_threshold),
                Command::CompleteEpoch(epoch) => self.ledger.record_complete(&epoch, self.gc_threshold),
                Command::Maintenance(maintenance) => {
                    self.gc_threshold = self.gc_threshold.max(maintenance.gc_threshold)
                }
                _ => {}
            }
        }
    }

    /// Ascending.
    #[must_use]
    pub fn epochs(&self) -> Vec<Epoch> {
        self.ledger.recent().cloned().collect()
    }
}

impl ReplicaSet {
    /// By what it has applied.
    pub fn rollback_targets(&self) -> RollbackTargets {
        let state = self.state.lock();
        RollbackTargets { ledger: state.ledger.clone(), gc_threshold: state.gc_threshold }
    }

    /// Makes all rows what they were at one of its [`RollbackTargets::epochs`], and aborts what is unfinished. Reads the whole store. Only for an element that has
    /// never been attached to a log, and is closed next.
    pub fn roll_back_to_epoch(&self, epoch: Timestamp) -> Result<(), FatalError> {
        let (mut replicated, now) = (self.replicated.lock(), self.now());
        let applier = Applier::new(&self.store, &mut replicated, &self.options.faults);
        applier
            .roll_back_to_epoch(epoch, &mut |replicated, effects| self.state.lock().publish(replicated, effects, now))
    }
}
