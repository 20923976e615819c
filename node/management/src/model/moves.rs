//! Membership changes of a replica set: new elements are created, the leader changes the voters, and old elements are
//! destroyed.
//!
//! The replica set's own log decides. The model only requests or abandons a move, and keeps all elements until the
//! leader reports the [`Outcome`]. Once the voters have begun to change, the move always completes, because the old
//! member may be dead.
//!
//! A leader acts only on desired state that management has confirmed during its term. Older state could undo an outcome
//! that the previous leader reported.

use serde::{Deserialize, Serialize};

use super::ids::{ElementNumber, InstanceNumber};

/// Where a member of a replica set lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberPlace {
    /// Raft node id.
    pub element: ElementNumber,
    /// Its instance.
    pub instance: InstanceNumber,
}

/// Identifies a move within its grid: the model's sequence when it began.
pub type MoveId = u64;

/// The move in progress in a replica set. It adds as many members as it removes, unless k changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The move's id.
    pub id: MoveId,
    /// The members that leave.
    pub from: Vec<ElementNumber>,
    /// The elements that join. They are not in the map until they vote.
    pub to: Vec<MemberPlace>,
    /// The move is to be rolled back.
    pub abandoned: bool,
}

/// The location and kind of an existing or planned member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberSpec {
    /// Its instance.
    pub instance: InstanceNumber,
    /// The member keeps no rows.
    pub witness: bool,
}

/// A move that is to begin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The members of the set, as the planner saw them.
    pub members: Vec<ElementNumber>,
    /// The members that leave.
    pub from: Vec<ElementNumber>,
    /// The members to add.
    pub to: Vec<MemberSpec>,
}

/// The outcome of a move, according to a committed membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The move.
    pub id: MoveId,
    /// True if the new members vote and the old ones have left. False if the move was rolled back.
    #[serde(rename = "arrived")]
    pub completed: bool,
}
