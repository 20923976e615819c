//! Membership of the management group.
//!
//! A command marks one membership at a time as joining or leaving. The active manager then changes the Raft voters, and
//! records that with another command. An instance runs a Raft member as long as it has a membership in any stage. An
//! instance that rejoins is a new member, because it has lost its votes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::ids::InstanceNumber;

/// The limit on managers.
pub const MANAGERS_MAX: usize = 5;

/// The members of a management group, by instance.
pub type Memberships = BTreeMap<InstanceNumber, Membership>;

/// An instance's membership in the management group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The Raft node id; never reused within a generation.
    pub member: u64,
    /// The stage.
    pub stage: Stage,
}

/// The stage of a membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The member is catching up, and will then vote.
    Joining,
    /// The member votes.
    Voting,
    /// The member is being removed, and may still vote.
    Leaving,
}

impl Membership {
    /// The membership of an instance with which a generation begins.
    #[must_use]
    pub fn initial(instance: InstanceNumber) -> Self {
        Self { member: u64::from(instance), stage: Stage::Voting }
    }
}

/// A warning if this number of managers tolerates too few failures.
pub(crate) fn manager_count_warning(managers: usize) -> Option<&'static str> {
    match managers {
        1 => Some(
            "With one management instance, management is unavailable while it is down; three survive the loss of one",
        ),
        2 => Some(
            "With two management instances, management is unavailable while either is down; three survive the loss of \
             one",
        ),
        4 => Some("Four management instances survive the loss of only one, as three do; five survive the loss of two"),
        _ => None,
    }
}
