//! The state of a database's redistribution: pending changes, the goal in progress, and ended replica sets.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::history::History;
use super::ids::{InstanceNumber, Millis, SetId};

/// Instances that go, each perhaps with one that takes its place.
pub type Departures = BTreeMap<InstanceNumber, Option<InstanceNumber>>;

/// Requested changes of a database's replica sets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PendingChanges {
    /// Every k of these make a new set.
    pub add: BTreeSet<InstanceNumber>,
    /// Their rows are kept.
    pub remove: Departures,
    /// Their rows are given up.
    pub evict: Departures,
    /// Of the sets on those instances only these go; none: all.
    pub only: BTreeSet<SetId>,
    /// So many sets, wherever there is room.
    pub sets: Option<u32>,
    /// The new replica sets of single slots.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub slots: BTreeMap<u32, SetId>,
}

/// Sets that an operator has made go, in the words of the command. The same words may mean other sets afterwards, since
/// those that are left move up.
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
    /// Whether it says something, and nothing that `earlier` has not said: that may have been put together from several
    /// commands.
    pub(crate) fn repeats(&self, earlier: &SetRemoval) -> bool {
        let within = |own: &Departures, all: &Departures| own.iter().all(|(old, new)| all.get(old) == Some(new));
        self.is_ambiguous()
            && within(&self.remove, &earlier.remove)
            && within(&self.evict, &earlier.evict)
            && self.only.is_subset(&earlier.only)
    }

    /// Whether it could do harm the second time. Instances that are removed with all they have lose nothing, however
    /// often.
    pub(crate) fn is_ambiguous(&self) -> bool {
        !self.evict.is_empty() || !self.only.is_empty()
    }
}

/// The target of a database's stored distribution map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Goal {
    /// The version that the map has then.
    pub version: u64,
    /// The set of each slot.
    pub slots: Vec<SetId>,
    /// Elements on the first instance move to the second.
    pub replace: BTreeMap<InstanceNumber, InstanceNumber>,
    /// Why.
    pub purpose: Purpose,
}

/// The purpose of a goal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// Another number of sets, or other owners for some slots. The files of the sets that go are destroyed.
    Resize,
    /// Sets go that the operator has named. Their files stay until `dbDestroy -instance`.
    Remove,
    /// Back to the map from before.
    RollBack,
    /// The slots of lost sets get served again.
    Recover,
    /// The same for all sets, which have gone back to one epoch.
    #[serde(rename = "go_back")]
    EpochRollback,
}

/// A replica set that will never answer again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetReplacement {
    /// Which.
    pub set: SetId,
    /// The generation that was founded from one of its copies.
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
    /// Applied since the last reset: a command that is repeated must not take further sets.
    #[serde(rename = "dismissals")]
    pub removals: Vec<SetRemoval>,
    /// The pending changes that the goal was made from, if any.
    pub applied: Option<PendingChanges>,
    /// For each set that was founded from a copy, when the last thing happened that this knew of.
    pub survivors: BTreeMap<SetId, Millis>,
    /// Being carried out.
    pub goal: Option<Goal>,
    /// Only grows, and keeps its order: replica sets tell by its length who knows more.
    #[serde(rename = "successions")]
    pub set_replacements: Vec<SetReplacement>,
    /// How many sets the database was made with, from the first goal on. They tell the map as long as none is stored.
    pub first_sets: Option<u32>,
    /// No rows are moved.
    pub paused: bool,
    /// The most bytes of rows a second; 0: any.
    pub bandwidth: u64,
    /// Of the goal before.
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
    /// model does not tell them from evicted ones.
    #[must_use]
    pub fn lost_sets(&self) -> Vec<SetId> {
        self.set_replacements.iter().map(|ended| ended.set).filter(|set| !self.history.drained.contains(set)).collect()
    }
}

/// How far the active manager has come with a goal. Not recorded: its successor counts what is left.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The current step, or the reason for waiting.
    pub state: String,
    /// Rows and entries of indexes that were moved.
    pub rows_done: u64,
    /// All that are to be.
    pub rows: u64,
    /// Their bytes.
    pub bytes_done: u64,
    /// Once that can be told.
    pub seconds_left: Option<u64>,
}
