//! Bootstraps a new group from one surviving element of an old group, using its state machine and the end of its log.
//!
//! The new group inherits only the state machine's contents. Its `raft_state` records the whole old log as applied in
//! term 0, with the survivor as the only voter. The new log begins after that index, so every member that joins
//! receives a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use openraft::EntryPayload;

use crate::codec::{self, AppliedState, EncodedLogId, EncodedMembership};
use crate::log::GroupLog;
use crate::machine;
use crate::state_machine::CommittedEntry;
use crate::types::{ElementId, InstanceId, Member};

/// The `raft_state` for the only member of a new group, which has applied the old group's entries up to `index`.
pub fn bootstrap_raft_state(index: u64, first_member: ElementId, instance: InstanceId) -> Bytes {
    let last = Some(EncodedLogId { term: 0, index });
    let membership = EncodedMembership {
        configs: vec![BTreeSet::from([first_member])],
        members: BTreeMap::from([(first_member, Member { instance })]),
    };
    codec::to_bytes(&AppliedState { last, membership_at: last, membership })
}

/// Reads the log entries that a state machine has not applied, in chunks. They may include uncommitted entries.
pub struct UnappliedEntries {
    log: GroupLog,
    next: u64,
}

impl UnappliedEntries {
    /// Starts after the last entry that `raft_state` records as applied.
    pub fn after(log: GroupLog, raft_state: Option<Bytes>) -> Result<Self, io::Error> {
        Ok(Self { log, next: machine::decode(raft_state)?.0.map_or(0, |id| id.index + 1) })
    }

    /// Returns the next entries, or an empty list at the end. Fails if they were purged.
    pub fn next_chunk(&mut self) -> Result<Vec<CommittedEntry>, io::Error> {
        let entries = self.log.read_chunk(self.next)?;
        if self.log.purged_index() >= Some(self.next) {
            return Err(io::Error::other(format!("the log does not reach back to entry {}", self.next)));
        }
        self.next += entries.len() as u64;
        let committed = entries.into_iter().map(|entry| CommittedEntry {
            index: entry.log_id.index,
            term: entry.log_id.committed_leader_id().term,
            commands: match entry.payload {
                EntryPayload::Normal(batch) => batch.commands,
                EntryPayload::Blank | EntryPayload::Membership(_) => Vec::new(),
            },
        });
        Ok(committed.collect())
    }
}
