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

/// Tells a move from all others of its grid: the sequence of the model at its beginning.
pub type MoveId = u64;

/// The move that is in progress in a replica set. As many come as go, unless k changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// Which.
    pub id: MoveId,
    /// The members that go.
    pub from: Vec<ElementNumber>,
    /// The elements that come; not in the map until they vote.
    pub to: Vec<MemberPlace>,
    /// It is to be given up.
    pub abandoned: bool,
}

/// Where a member is, or is to be made, and of which kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberSpec {
    /// Its instance.
    pub instance: InstanceNumber,
    /// It keeps no rows.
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
