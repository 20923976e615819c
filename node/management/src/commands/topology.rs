//! Commands that add and remove instances, and move elements.

use serde::{Deserialize, Serialize};

use crate::model::topology::DesiredTopology;
use crate::model::{InstanceNumber, moves};

/// A change of the topology: the first five are an operator's, the others the active manager's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Replaces the draft.
    Draft(DesiredTopology),
    /// Applies these requests in addition to those in progress, and clears the draft.
    Apply(DesiredTopology),
    /// Pauses all moves, or resumes them and starts balancing.
    Pause(bool),
    /// Limits the bandwidth, in bytes per second.
    Limit(u64),
    /// Rolls back every change that is not final yet.
    Cancel,
    /// A move begins.
    Move(moves::Step),
    /// A move begins that replaces an element of a dead instance.
    Rebuild(moves::Step),
    /// An instance is being stopped on purpose, so its elements are not rebuilt until it has started again.
    Stopping {
        /// The instance.
        instance: InstanceNumber,
        /// The start that ends.
        incarnation: u64,
    },
    /// Abandons a move.
    Abandon(moves::MoveId),
    /// The leader of a set reports the outcome of its move.
    Moved(moves::Outcome),
    /// Stops waiting for a leaving instance to remove the files of destroyed databases.
    WriteOff(InstanceNumber),
    /// A leaving instance that holds nothing is released, and has departed if it is down.
    Release(InstanceNumber),
    /// Balancing has finished.
    Balanced,
    /// All sets have the desired k.
    Reshaped,
}
