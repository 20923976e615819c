//! The state of a database's redistribution: pending changes, the goal in progress, and ended replica sets.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::history::History;
use super::ids::{InstanceNumber, Millis, SetId};

/// The instances to remove, each with an optional replacement.
pub type Departures = BTreeMap<InstanceNumber, Option<InstanceNumber>>;

/// Requested changes of a database's replica sets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PendingChanges {
    /// Instances to add. Every k of them form a new set.
    pub add: BTreeSet<InstanceNumber>,
    /// Instances to remove. Their rows are kept.
    pub remove: Departures,
    /// Instances to evict. Their rows are lost.
    pub evict: Departures,
    /// Restricts the removal to these sets on those instances; empty means all.
    pub only: BTreeSet<SetId>,
    /// The desired number of sets, placed automatically.
    pub sets: Option<u32>,
    /// The new replica sets of single slots.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub slots: BTreeMap<u32, SetId>,
}

/// The arguments of a command that removed sets. The same arguments may refer to other sets afterwards, because the
/// remaining sets are renumbered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetRemoval {
    /// As in [`PendingChanges`].
    pub remove: Departures,
    /// As in [`PendingChanges`].
    pub evict: Departures,
    /// The numbers that the sets had.
    pub only: BTreeSet<u32>,
}

impl SetRemoval {
    /// Whether this removal is non-empty and contained in `earlier`, which may combine several commands.
    pub(crate) fn repeats(&self, earlier: &SetRemoval) -> bool {
        let within = |own: &Departures, all: &Departures| own.iter().all(|(old, new)| all.get(old) == Some(new));
        self.is_ambiguous()
            && within(&self.remove, &earlier.remove)
            && within(&self.evict, &earlier.evict)
            && self.only.is_subset(&earlier.only)
    }

    /// Whether repeating it could do harm. Removing instances with all their sets loses no rows, however often it is
    /// repeated.
    pub(crate) fn is_ambiguous(&self) -> bool {
        !self.evict.is_empty() || !self.only.is_empty()
    }
}

/// The target of a database's stored distribution map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Goal {
    /// The version of the map once the goal is reached.
    pub version: u64,
    /// The set of each slot.
    pub slots: Vec<SetId>,
    /// Elements on the first instance move to the second.
    pub replace: BTreeMap<InstanceNumber, InstanceNumber>,
    /// The reason for the goal.
    pub purpose: Purpose,
}

/// The purpose of a goal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// Changes the number of sets or the owners of some slots. The files of removed sets are destroyed.
    Resize,
    /// Removes sets that the operator has named. Their files stay until `dbDestroy -instance`.
    Remove,
    /// Returns to the previous map.
    RollBack,
    /// Makes the slots of lost sets available again.
    Recover,
    /// The same for all sets, after they have rolled back to one epoch.
    #[serde(rename = "go_back")]
    EpochRollback,
}

/// A replica set that has ended permanently, and its replacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetReplacement {
    /// The ended set.
    pub set: SetId,
    /// The next generation, if one was bootstrapped from one of its copies.
    #[serde(rename = "successor")]
    pub replacement: Option<SetId>,
}

/// How the last goal ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GoalOutcome {
    /// Its purpose.
    pub purpose: Purpose,
    /// Notes for the operator, one line each.
    pub notes: Vec<String>,
}

/// The state that each database records for this module.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Distribution {
    /// Not applied yet.
    #[serde(rename = "marks")]
    pub pending: PendingChanges,
    /// The removals applied since the last reset, so that a repeated command does not remove further sets.
    #[serde(rename = "dismissals")]
    pub removals: Vec<SetRemoval>,
    /// The pending changes that the goal was made from, if any.
    pub applied: Option<PendingChanges>,
    /// For each set that was bootstrapped from a copy, the time of that copy's last known change.
    pub survivors: BTreeMap<SetId, Millis>,
    /// The goal in progress.
    pub goal: Option<Goal>,
    /// Append-only, so that replica sets can compare lengths to find the newer list.
    #[serde(rename = "successions")]
    pub set_replacements: Vec<SetReplacement>,
    /// The database's initial number of sets, recorded with the first goal. It determines the map until one is stored.
    pub first_sets: Option<u32>,
    /// The first map of a restored database, if it groups the slots as its backup does. The sorted rows of each set of
    /// the backup then go to one set, where their files do not overlap.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_slots: Option<Vec<SetId>>,
    /// No rows are moved.
    pub paused: bool,
    /// The limit on moved rows, in bytes per second; 0 is unlimited.
    pub bandwidth: u64,
    /// The outcome of the previous goal.
    #[serde(rename = "ending")]
    pub last_outcome: Option<GoalOutcome>,
    /// Its losses of rows.
    #[serde(skip_serializing_if = "History::is_empty")]
    pub history: History,
}

impl Distribution {
    pub(crate) fn is_untouched(&self) -> bool {
        *self == Self::default()
    }

    /// Whether slots of lost sets are still to be served again.
    #[must_use]
    pub fn is_recovering(&self) -> bool {
        self.goal.as_ref().is_some_and(|goal| matches!(goal.purpose, Purpose::Recover | Purpose::EpochRollback))
    }

    /// The replica sets that may have lost rows. Those that were removed below feature level 3 count too, since the
    /// model does not distinguish them from evicted ones.
    #[must_use]
    pub fn lost_sets(&self) -> Vec<SetId> {
        self.set_replacements.iter().map(|ended| ended.set).filter(|set| !self.history.drained.contains(set)).collect()
    }
}

/// The active manager's progress on a goal. Not replicated: the next active manager counts the remaining rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The current step, or the reason for waiting.
    pub state: String,
    /// The rows and index entries moved so far.
    pub rows_done: u64,
    /// The total to move.
    pub rows: u64,
    /// The bytes moved so far.
    pub bytes_done: u64,
    /// The estimated remaining time, once it is known.
    pub seconds_left: Option<u64>,
}
