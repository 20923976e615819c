//! Who is in the management group: seats, and how operators give and take them.
//!
//! A seat is a level like the rest. A command marks it as joining or leaving; the active manager brings the voters of its Raft group there and
//! records that with [`Command::SeatsTaken`](crate::Command::SeatsTaken). An instance runs a member for as long as it has a seat of any kind, so
//! every voter has one. One seat changes at a time. An instance that comes back is a new member: it has forgotten its votes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::ids::InstanceNumber;

/// No manager is added to so many.
pub const MANAGERS_MAX: usize = 5;

/// The seats of a management group.
pub type Seats = BTreeMap<InstanceNumber, Seat>;

/// An instance's place in the management group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seat {
    /// Raft node id; never given twice in an era.
    pub member: u64,
    /// How far it is.
    pub stage: Stage,
}

/// How far a seat is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// It is to catch up, and then to vote.
    Joining,
    /// It votes.
    Voting,
    /// It may still vote, and is to go.
    Leaving,
}

impl Seat {
    /// That of an instance with which an era begins.
    #[must_use]
    pub fn of_founder(instance: InstanceNumber) -> Self {
        Self { member: u64::from(instance), stage: Stage::Voting }
    }
}

/// What is to be said against so many managers.
pub(crate) fn weakness(managers: usize) -> Option<&'static str> {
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
