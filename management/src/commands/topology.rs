//! Commands that add and remove instances, and move elements.

use serde::{Deserialize, Serialize};

use crate::model::topology::Wishes;
use crate::model::{InstanceNumber, moves};

/// A change of the topology: the first five are an operator's, the others the active manager's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// This is the draft now.
    Draft(Wishes),
    /// These wishes are carried out, beside those under way; the draft is empty.
    Apply(Wishes),
    /// Holds all moves, or lets them go on and spreads the work.
    Pause(bool),
    /// Bytes a second.
    Limit(u64),
    /// Takes back all that can still be.
    Cancel,
    /// A move begins.
    Move(moves::Step),
    /// It is given up.
    Abandon(moves::MoveId),
    /// What the leader of a set says has become of its move.
    Moved(moves::Outcome),
    /// Nobody waits any more for a leaving instance to remove the files of destroyed databases.
    WriteOff(InstanceNumber),
    /// A leaving instance that holds nothing is released, and has departed if it is down.
    Release(InstanceNumber),
    /// The work is spread evenly.
    Balanced,
    /// All sets have the wanted k.
    Reshaped,
}
