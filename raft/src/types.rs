//! The type configuration for openraft, and the ids and limits that the whole crate shares.
//!
//! openraft's own types are never written to disk or sent: `codec` converts them. Leader ids follow standard Raft, with
//! one leader per term, because a transaction's proposal is bound to a term.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use openraft::impls::{LogId, leader_id_std};
use openraft::vote::RaftLeaderId;
use serde::{Deserialize, Serialize};

/// The number of an instance in its grid, starting at 1.
pub type InstanceId = u32;

/// The number of an element, which is its Raft node id. It is never reused within a grid.
pub type ElementId = u64;

/// A member counts as up to date if it lags by at most this many entries.
pub(crate) const UP_TO_DATE_LAG_MAX: u64 = 64;

/// How long a voter promises to keep its vote unchanged, in support of a read lease.
pub(crate) const PROMISE_DURATION: Duration = Duration::from_millis(400);
/// The same for a leader's short lease. It delays the election after a leader's death by up to this time.
pub(crate) const SHORT_PROMISE: Duration = Duration::from_millis(100);

/// One Raft group. `database` 0 is the management group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GroupId {
    /// Number of the database in the grid, from 1; 0 for management.
    pub database: u32,
    /// The low 20 bits are the replica set's number in the database, starting at 1. The high bits are its generation,
    /// which distinguishes a replacement from the lost group with the same number.
    pub set: u32,
}

impl GroupId {
    /// A grid's first management group. Later generations have a different `set`.
    pub const MANAGEMENT: GroupId = GroupId { database: 0, set: 0 };

    /// The group id as one number with the same ordering.
    pub fn as_u64(self) -> u64 {
        (u64::from(self.database) << 32) | u64::from(self.set)
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self { database: 0, .. } => f.write_str("management"),
            Self { database, set } if set >> 20 == 0 => write!(f, "database {database} replica set {set}"),
            Self { database, set } => {
                write!(f, "database {database} replica set {} generation {}", set & ((1 << 20) - 1), set >> 20)
            }
        }
    }
}

/// The location of a group's member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The instance that hosts the element.
    pub instance: InstanceId,
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "instance {}", self.instance)
    }
}

/// The number of durable writes in an instance's log, as reported by one incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogMark {
    pub(crate) incarnation: u32,
    pub(crate) written: u64,
}

/// The payload of one Raft entry: commands that were queued together, and share one round trip, one fsync and one
/// apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The commands, in the order in which they were proposed.
    pub commands: Vec<Bytes>,
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands", self.commands.len())
    }
}

/// The state machine's replies to a [`Batch`], one for each command. Empty for entries without commands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replies(pub Vec<Bytes>);

impl fmt::Display for Replies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} replies", self.0.len())
    }
}

openraft::declare_raft_types!(
    /// The type configuration for openraft.
    pub Types:
        D = Batch,
        R = Replies,
        NodeId = ElementId,
        Node = Member,
        Term = u64,
        LeaderId = leader_id_std::LeaderId<u64, ElementId>,
);

pub(crate) type LeaderId = leader_id_std::LeaderId<u64, ElementId>;
pub(crate) type CommittedLeader = <LeaderId as RaftLeaderId>::Committed;
pub(crate) type RaftLogId = LogId<CommittedLeader>;
pub(crate) type RaftVote = openraft::type_config::alias::VoteOf<Types>;
pub(crate) type RaftEntry = openraft::type_config::alias::EntryOf<Types>;
pub(crate) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<Types>;
