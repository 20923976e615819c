//! Founding a group from what one element of another has: its machine, and the end of its log.
//!
//! The new group shares nothing with the old one but the machine's state. That state says that all of the old log was applied, in term 0, and
//! that the founder votes alone. So the new log begins behind it, and whoever joins gets a copy.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use openraft::EntryPayload;

use crate::codec::{self, AppliedState, EncodedLogId, EncodedMembership};
use crate::log::GroupLog;
use crate::machine::{self, CommittedEntry};
use crate::types::{ElementId, InstanceId, Member};

/// The `raft_state` of a machine that founds a group alone, having applied the entries of another up to `index`.
pub fn bootstrap_raft_state(index: u64, first_member: ElementId, instance: InstanceId) -> Bytes {
    let last = Some(EncodedLogId { term: 0, index });
    let membership = EncodedMembership {
        configs: vec![BTreeSet::from([first_member])],
        members: BTreeMap::from([(first_member, Member { instance })]),
    };
    codec::to_bytes(&AppliedState { last, membership_at: last, membership })
}

/// The entries of a log that a machine has not applied, a piece at a time. Nobody can tell any more which of them were committed.
pub struct UnappliedEntries {
    log: GroupLog,
    next: u64,
}

impl UnappliedEntries {
    /// Those behind a machine's `raft_state`.
    pub fn after(log: GroupLog, raft_state: Option<Bytes>) -> Result<Self, io::Error> {
        Ok(Self { log, next: machine::decode(raft_state)?.0.map_or(0, |id| id.index + 1) })
    }

    /// The next entries; none at the end. Fails if they were purged.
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
