//! Commands that add and remove instances, and move elements.

use serde::{Deserialize, Serialize};

use crate::model::topology::DesiredTopology;
use crate::model::{InstanceNumber, moves};

/// A change of the topology: the first five are an operator's, the others the active manager's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// This is the draft now.
    Draft(DesiredTopology),
    /// These requests are carried out, beside those in progress; the draft is empty.
    Apply(DesiredTopology),
    /// Holds all moves, or lets them go on and spreads the work.
    Pause(bool),
    /// Bytes a second.
    Limit(u64),
    /// Rolls back every change that is not final yet.
    Cancel,
    /// A move begins.
    Move(moves::Step),
    /// It is given up.
    Abandon(moves::MoveId),
    /// The leader of a set reports the outcome of its move.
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
