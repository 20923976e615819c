//! A copy that does not run, when all sets go back to an epoch (rule 21): which ones it has, and its way back to one.

use super::ReplicaSet;
use crate::apply::{AppliedEntry, Applier, Fatal};
use crate::clock::Timestamp;
use crate::command::{Command, Logged};
use crate::protocol::Epoch;
use crate::store::ledger::Ledger;

/// The epochs that a copy can go back to.
#[derive(Debug)]
pub struct Marked {
    ledger: Ledger,
    garbage: Timestamp,
}

impl Marked {
    /// Counts in an entry of its log that it has not applied; they come in order.
    pub fn add(&mut self, entry: &AppliedEntry) {
        let commands = entry.commands.iter().filter(|command| !crate::is_relaxable(command));
        let commands = commands.filter_map(|command| Logged::decode(command.clone()).ok());
        for logged in commands.filter(|logged| logged.term == entry.term) {
            match logged.command {
                Command::Mark(epoch) => _ = self.ledger.mark(epoch, self.garbage),
                Command::Complete(epoch) => self.ledger.note_complete(&epoch, self.garbage),
                Command::Upkeep(upkeep) => self.garbage = self.garbage.max(upkeep.garbage),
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
    pub fn marked(&self) -> Marked {
        let state = self.state.lock();
        Marked { ledger: state.ledger.clone(), garbage: state.garbage }
    }

    /// Makes all rows what they were at one of its [`Marked::epochs`], and aborts what is unfinished. Reads the whole store. Only for an element that has
    /// never been attached to a log, and is closed next.
    pub fn go_back(&self, epoch: Timestamp) -> Result<(), Fatal> {
        let (mut replicated, now) = (self.replicated.lock(), self.now());
        let applier = Applier::new(&self.store, &mut replicated, &self.options.breaks);
        applier.go_back(epoch, &mut |replicated, effects| self.state.lock().publish(replicated, effects, now))
    }
}
