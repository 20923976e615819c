//! How the members of a set change: new elements are made, the set's leader changes the voters in one step, and those that lost their vote are destroyed.
//!
//! The set's own log decides. The model only asks for a move, or for giving it up, and keeps all elements until the leader has said which of them
//! vote ([`Outcome`]). Once the voters have begun to change, a move is finished whatever is wished: who goes may be dead, and could never get its vote back.
//!
//! A leader acts only on orders that management has confirmed since it leads. Older ones could undo what the leader before it has reported.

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

/// The move that is under way in a replica set. As many come as go, unless k changes.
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
pub struct Post {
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
    /// Those of them that go.
    pub from: Vec<ElementNumber>,
    /// What comes.
    pub to: Vec<Post>,
}

/// What became of a move, by a committed membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The move.
    pub id: MoveId,
    /// Those that were to come vote, and those that were to go are no members; else the other way round.
    pub arrived: bool,
}
