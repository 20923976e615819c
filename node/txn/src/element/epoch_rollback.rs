//! Rolls an offline replica back to an epoch (rule 21, recovery at durability 0), and lists the epochs that it can roll
//! back to.

use super::ReplicaSet;
use crate::apply::{AppliedEntry, Applier, FatalError};
use crate::clock::Timestamp;
use crate::command::{Command, LoggedCommand};
use crate::protocol::Epoch;
use crate::store::ledger::EpochLedger;

/// The epochs that a replica can roll back to.
#[derive(Debug)]
pub struct RollbackTargets {
    ledger: EpochLedger,
    gc_threshold: Timestamp,
}

impl RollbackTargets {
    /// Includes a log entry that the replica has not applied. Entries must be added in order.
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

    /// The epochs, ascending.
    #[must_use]
    pub fn epochs(&self) -> Vec<Epoch> {
        self.ledger.recent().cloned().collect()
    }
}

impl ReplicaSet {
    /// The epochs that this replica can roll back to, according to the applied log.
    pub fn rollback_targets(&self) -> RollbackTargets {
        let state = self.state.lock();
        RollbackTargets { ledger: state.ledger.clone(), gc_threshold: state.gc_threshold }
    }

    /// Restores all rows to one of the [`RollbackTargets::epochs`], and aborts unfinished transactions. Reads the whole
    /// store. The element must never have been attached to a log, and must be closed next.
    pub fn roll_back_to_epoch(&self, epoch: Timestamp) -> Result<(), FatalError> {
        let (mut replicated, now) = (self.replicated.lock(), self.now());
        let applier = Applier::new(&self.store, &mut replicated, &self.options.faults);
        applier
            .roll_back_to_epoch(epoch, &mut |replicated, effects| self.state.lock().publish(replicated, effects, now))
    }
}
