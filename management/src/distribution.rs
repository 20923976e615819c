//! Other replica sets for a database: more, fewer, and new ones for those that are lost for good.
//!
//! Operators write [`Marks`] and apply them, which makes a [`Goal`]: the set that each slot is to have. The map by which transactions go is stored
//! in the database itself; the active manager brings it to the goal and then says so ([`Change::Reached`]). Only then do sets without slots leave the
//! model. Whatever is wished meanwhile is another goal with a higher version, so nothing has to be undone and anybody can go on.
//!
//! `resize` makes the goals that keep all rows, `loss` those that give some up.

pub mod history;
mod loss;
mod resize;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use self::history::{HISTORY_LEVEL, History, Orphans};
use crate::command::{Refused, Reply};
use crate::durability::{self, Phase};
use crate::era::ERAS_LEVEL;
use crate::lifecycle::{Status, Target};
use crate::model::{Database, DatabaseNumber, ElementNumber, InstanceNumber, Millis, Model, ReplicaSet, SetId};
use crate::upgrade::require;

/// Instances that go, each perhaps with one that takes its place.
pub type Departures = BTreeMap<InstanceNumber, Option<InstanceNumber>>;

/// What operators want of a database's replica sets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Marks {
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
}

/// Sets that an operator has made go, in the words of the command. The same words may mean other sets afterwards, since those that are left move up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dismissal {
    /// As in [`Marks`].
    pub remove: Departures,
    /// As in [`Marks`].
    pub evict: Departures,
    /// The numbers that the sets had.
    pub only: BTreeSet<u32>,
}

impl Dismissal {
    /// Whether it says something, and nothing that `earlier` has not said: that may have been put together from several commands.
    pub(crate) fn repeats(&self, earlier: &Dismissal) -> bool {
        let within = |own: &Departures, all: &Departures| own.iter().all(|(old, new)| all.get(old) == Some(new));
        self.is_ambiguous()
            && within(&self.remove, &earlier.remove)
            && within(&self.evict, &earlier.evict)
            && self.only.is_subset(&earlier.only)
    }

    /// Whether it could do harm the second time. Instances that are removed with all they have lose nothing, however often.
    fn is_ambiguous(&self) -> bool {
        !self.evict.is_empty() || !self.only.is_empty()
    }
}

/// What the stored map of a database is being brought to.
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

/// What a goal is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// Another number of sets. The files of those that go are destroyed.
    Resize,
    /// Sets go that the operator has named. Their files stay until `dbDestroy -instance`.
    Remove,
    /// Back to the map from before.
    RollBack,
    /// The slots of lost sets get served again.
    Recover,
    /// The same for all sets, which have gone back to one epoch.
    GoBack,
}

/// A replica set that will never answer again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Succession {
    /// Which.
    pub set: SetId,
    /// The generation that was founded from one of its copies.
    pub successor: Option<SetId>,
}

/// How the last goal ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ending {
    /// What it was for.
    pub purpose: Purpose,
    /// What the operator has to know, a line each.
    pub notes: Vec<String>,
}

/// The part of a database's record that is about this.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Distribution {
    /// Not applied yet.
    pub marks: Marks,
    /// Applied since the last reset: a command that is repeated must not take further sets.
    pub dismissals: Vec<Dismissal>,
    /// What the goal was made of, if an operator's marks.
    pub applied: Option<Marks>,
    /// For each set that was founded from a copy, when the last thing happened that this knew of.
    pub survivors: BTreeMap<SetId, Millis>,
    /// Being carried out.
    pub goal: Option<Goal>,
    /// Only grows, and keeps its order: replica sets tell by its length who knows more.
    pub successions: Vec<Succession>,
    /// How many sets the database was made with, from the first goal on. They tell the map as long as none is stored.
    pub first_sets: Option<u32>,
    /// No rows are moved.
    pub paused: bool,
    /// The most bytes of rows a second; 0: any.
    pub bandwidth: u64,
    /// Of the goal before.
    pub ending: Option<Ending>,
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
        self.goal.as_ref().is_some_and(|goal| matches!(goal.purpose, Purpose::Recover | Purpose::GoBack))
    }
}

/// How far the active manager has come with a goal. Not recorded: its successor counts what is left.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// What goes on, or is waited for.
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

/// A change: the last one is the active manager's, the others an operator's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// These are the marks now.
    Mark(Marks),
    /// These are carried out, and no others are left.
    Apply(Marks),
    /// The sets of these copies are founded anew from them; each with the time of the last thing that it knows of.
    Revive(Vec<(ElementNumber, Millis)>),
    /// Holds the rows where they are, or lets them go on.
    Pause(bool),
    /// Bytes a second.
    Limit(u64),
    /// Back to the map from before the goal.
    Cancel,
    /// A check after a recovery has left this many child rows without parents.
    Orphans(u64),
    /// The stored map is that of the goal, and no transaction needs a set that it leaves out.
    Reached {
        /// Of the goal.
        version: u64,
        /// See [`Ending::notes`].
        notes: Vec<String>,
    },
}

/// Why replica sets cannot be changed so. Databases are named, instances as `host.instance`.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Objection {
    /// Another goal is being carried out.
    #[error("A distribution of database {0} is in progress")]
    Running(String),
    /// An eviction is applied alone.
    #[error("Database {0} has pending changes to its distribution map")]
    Pending(String),
    /// Database, and the instance that was to be added.
    #[error("Database {0} already has an element on {1} in its distribution map")]
    InMap(String, String),
    /// An instance, and the other instances of a set of it.
    #[error("{0} holds only one copy of a replica set; the others are on {1}")]
    PartOfSet(String, String),
    /// No set would be left that has the tables.
    #[error("Database {0} must keep at least one replica set")]
    LastSet(String),
    /// The instances do not make sets.
    #[error("Cannot place the replica sets: {0}")]
    NoPlace(String),
    /// Database, and a set that is needed.
    #[error("Replica set {1} of database {0} has no majority of its elements loaded")]
    Unavailable(String, u32),
    /// Reviving what can go on by itself.
    #[error("None of the selected replica sets of database {0} has lost its majority")]
    NothingLost(String),
    /// Database, set, and why.
    #[error("Replica set {1} of database {0} has no surviving copy: {2}")]
    NoSurvivor(String, u32, String),
    /// Database, and the number that was given.
    #[error("Database {0} has no replica set {1}")]
    NoSet(String, u32),
    /// What is given up stays so.
    #[error("The recovery of database {0} cannot be paused or rolled back")]
    Final(String),
    /// Database, and the instance.
    #[error("A replica set of database {0} is being rebuilt from the evicted copy on {1}")]
    Seed(String, String),
    /// The words of a command that was carried out may mean other sets by now.
    #[error("This change was already applied to database {0}, and is not repeated")]
    Repeated(String),
    /// Nobody can be asked for the stored map.
    #[error("Could not connect to data instance to retrieve partition table version")]
    NoDataInstance,
}

impl Objection {
    pub(crate) fn number(&self) -> u32 {
        match self {
            Self::Running(_) => 44,
            Self::Pending(_) => 45,
            Self::InMap(..) => 46,
            Self::PartOfSet(..) => 47,
            Self::LastSet(_) => 48,
            Self::NoPlace(_) => 49,
            Self::Unavailable(..) => 50,
            Self::NothingLost(_) => 51,
            Self::NoSurvivor(..) => 52,
            Self::NoSet(..) => 53,
            Self::Final(_) => 54,
            Self::Seed(..) => 55,
            Self::Repeated(_) => 56,
            // The specification words it without one.
            Self::NoDataInstance => 0,
        }
    }

    pub(crate) fn hint(&self) -> String {
        match self {
            Self::Running(name) => {
                format!("Wait for it, or roll it back: quorate-admin dbDistribute {name} -wait, or -cancel")
            }
            Self::Pending(name) => format!(
                "Apply or discard them first: quorate-admin dbDistribute {name} -apply, or \
                 -reset"
            ),
            Self::InMap(name, _) => {
                format!(
                    "For more replica sets on the same instances: quorate-admin dbDistribute {name} -replicaSets N -apply"
                )
            }
            Self::PartOfSet(..) => {
                "Name all of them in one command. To replace a single copy without data loss, use: -remove HOST \
                 -replaceWith HOST"
                    .to_owned()
            }
            Self::LastSet(name) => format!(
                "If a copy survives: quorate-admin dbRevive {name}. Otherwise save the remaining data directories and \
                 logs, then destroy and recreate the database"
            ),
            Self::NoPlace(_) => "List the instances: quorate-admin gridDisplay".to_owned(),
            Self::Unavailable(name, _) | Self::NothingLost(name) | Self::NoSet(name, _) | Self::Seed(name, _) => {
                format!("Check its status: quorate-admin dbStatus {name} -all")
            }
            Self::NoSurvivor(name, set, _) => format!(
                "Start an instance that has a copy, or accept the loss of its rows: quorate-admin dbDistribute {name} \
                 -evict HOST … -only {set} -apply"
            ),
            Self::Repeated(name) => format!(
                "Replica sets are renumbered when one is removed. If you mean the current sets, first run: \
                 quorate-admin dbDistribute {name} -reset"
            ),
            Self::Final(name) => format!("Check its progress: quorate-admin dbDistribute {name} -list"),
            Self::NoDataInstance => "Start the data instances; the distribution then continues \
                 automatically"
                .to_owned(),
        }
    }
}

impl Database {
    /// The number by which operators know a set.
    #[must_use]
    pub fn number_of(&self, set: SetId) -> Option<u32> {
        self.sets.iter().zip(1..).find(|(known, _)| known.id == set).map(|(_, number)| number)
    }

    /// The set that operators know by a number.
    pub(crate) fn numbered(&self, number: u32) -> Result<&ReplicaSet, Objection> {
        let set = self.sets.get((number as usize).wrapping_sub(1));
        set.ok_or_else(|| Objection::NoSet(self.name.clone(), number))
    }

    /// The sets that hold slots by the recorded map, in the operators' order.
    pub(crate) fn holders(&self) -> Vec<SetId> {
        let holders: BTreeSet<_> = self.map.slots.iter().collect();
        self.sets.iter().map(|set| set.id).filter(|set| holders.contains(set)).collect()
    }

    fn note_dismissal(&mut self, marks: &Marks) {
        let only = marks.only.iter().filter_map(|set| self.number_of(*set)).collect();
        let dismissal = Dismissal { remove: marks.remove.clone(), evict: marks.evict.clone(), only };
        self.distribution.dismissals.extend(Some(dismissal).filter(Dismissal::is_ambiguous));
    }

    fn aim_at(&mut self, slots: Vec<SetId>, purpose: Purpose, replace: BTreeMap<InstanceNumber, InstanceNumber>) {
        let version = self.distribution.goal.as_ref().map_or(self.map.version, |goal| goal.version) + 1;
        self.distribution.goal = Some(Goal { version, slots, replace, purpose });
        (self.distribution.paused, self.distribution.applied) = (false, None);
    }

    /// The goal is given up for another. If it was to remove sets, the repetition of its command is meant.
    fn take_back(&mut self) {
        if self.distribution.goal.as_ref().is_some_and(|goal| goal.purpose == Purpose::Remove)
            && self.distribution.applied.as_ref().is_some_and(|marks| !marks.only.is_empty())
        {
            let dismissals = &mut self.distribution.dismissals;
            dismissals.iter().rposition(|dismissal| dismissal.evict.is_empty()).map(|last| dismissals.remove(last));
        }
    }
}

impl Model {
    pub(crate) fn distribute(&mut self, name: &str, change: &Change, at: Millis) -> Result<Reply, Refused> {
        require("Changing the replica sets of a database", ERAS_LEVEL, self.level)?;
        let number = self.existing(name)?.number;
        // On a copy, so that a refusal half way changes nothing.
        let mut next = self.clone();
        next.sequence += 1;
        let text = next.change_distribution(number, change, at)?;
        next.sequence -= 1;
        if next == *self {
            return Ok(self.already());
        }
        *self = next;
        self.version += 1;
        Ok(self.changed(at, format!("database {name}: {text}")))
    }

    fn change_distribution(&mut self, number: DatabaseNumber, change: &Change, at: Millis) -> Result<String, Refused> {
        let database = self.database_mut(number);
        let (name, running) = (database.name.clone(), database.distribution.goal.is_some());
        let applies = matches!(change, Change::Apply(marks) if *marks != Marks::default());
        if applies || matches!(change, Change::Revive(_)) {
            if database.target < Target::Loaded {
                return Err(Refused::NotLoaded(name));
            }
            database.check_complete()?;
            let sets = u32::try_from(database.sets.len()).unwrap_or(u32::MAX);
            database.distribution.first_sets.get_or_insert(sets);
        }
        Ok(match change {
            Change::Mark(marks)
                if *marks == Marks::default() && (!running || database.distribution.is_recovering()) =>
            {
                (database.distribution.marks, database.distribution.dismissals) = Default::default();
                "pending changes to its distribution map are discarded".to_owned()
            }
            Change::Mark(marks) | Change::Apply(marks) if running && marks.evict.is_empty() => {
                return Err(Objection::Running(name).into());
            }
            Change::Mark(marks) => {
                self.evicted_by(number, marks)?;
                marks.add.iter().try_for_each(|instance| self.check_addition(number, *instance))?;
                marks.sets.map_or(Ok(()), resize::check_count)?;
                self.database_mut(number).distribution.marks = marks.clone();
                "pending changes to its distribution map are updated".to_owned()
            }
            Change::Apply(marks) => {
                if marks.evict.is_empty() && database.durability.phase != Phase::Synced {
                    return Err(durability::Objection::Relaxed(name).into());
                }
                database.distribution.marks = Marks::default();
                database.note_dismissal(marks);
                let text = match marks.evict.is_empty() {
                    true => self.resize(number, marks, at)?,
                    false => self.evict(number, marks, at)?,
                };
                let distribution = &mut self.database_mut(number).distribution;
                distribution.applied = distribution.goal.as_ref().map(|_| marks.clone());
                text
            }
            Change::Revive(seeds) => self.revive(number, seeds, at)?,
            Change::Pause(_) | Change::Cancel if database.distribution.is_recovering() => {
                return Err(Objection::Final(name).into());
            }
            Change::Pause(paused) => {
                database.distribution.paused = *paused && running;
                if *paused { "its distribution is paused" } else { "its distribution is resumed" }.to_owned()
            }
            Change::Limit(bandwidth) => {
                database.distribution.bandwidth = *bandwidth;
                format!("the bandwidth of its distributions is set to {} MiB/s", bandwidth >> 20)
            }
            Change::Cancel => {
                if database.distribution.goal.as_ref().is_some_and(|goal| goal.purpose != Purpose::RollBack) {
                    database.take_back();
                    database.aim_at(database.map.slots.clone(), Purpose::RollBack, BTreeMap::new());
                }
                "its distribution is rolled back".to_owned()
            }
            Change::Orphans(rows) => {
                let orphans = &mut database.distribution.history.orphans;
                *orphans = orphans.and((*rows > 0).then_some(Orphans::Found(*rows)));
                format!("its foreign keys were checked; child rows without a parent: {rows}")
            }
            Change::Reached { version, notes } => self.reach(number, *version, notes, at),
        })
    }

    pub(crate) fn database_mut(&mut self, number: DatabaseNumber) -> &mut Database {
        self.databases.get_mut(&number).expect("the caller found it")
    }

    fn reach(&mut self, number: DatabaseNumber, version: u64, notes: &[String], at: Millis) -> String {
        let is_replacing = self.replacements(&self.databases[&number]).next().is_some();
        let has_history = self.level >= HISTORY_LEVEL;
        let database = self.database_mut(number);
        let Some(goal) = database.distribution.goal.take_if(|goal| goal.version == version && !is_replacing) else {
            return String::new();
        };
        // They are about what a loss has torn.
        let notes = if goal.purpose == Purpose::GoBack { &[] } else { notes };
        (database.map.version, database.map.slots) = (version, goal.slots);
        database.distribution.ending = Some(Ending { purpose: goal.purpose, notes: notes.to_vec() });
        (database.distribution.paused, database.distribution.applied) = (false, None);
        database.distribution.survivors.clear();
        let holders = database.holders();
        let (staying, empty): (Vec<_>, Vec<_>) =
            std::mem::take(&mut database.sets).into_iter().partition(|set| holders.contains(&set.id));
        database.sets = staying;
        if has_history {
            let history = &mut database.distribution.history;
            history.drained.extend(empty.iter().map(|set| set.id));
            if goal.purpose == Purpose::Recover {
                history.orphans = Some(Orphans::Unchecked);
            }
        }
        let heir = database.sets[0].preferred_leader;
        for set in &empty {
            let elements = self.end_set(number, set, None);
            if goal.purpose == Purpose::Remove {
                self.evict_elements(&elements, at);
            } else {
                let out = self.elements.values_mut().filter(|element| elements.contains(&element.number));
                out.for_each(|element| element.replaced_by = Some(heir));
            }
        }
        for note in notes {
            self.note(at, note);
        }
        format!("its distribution map has version {version}, with replica sets 1 to {}", holders.len())
    }

    /// Records that a set, which has left the database's, will never answer again. Gives its elements.
    fn end_set(&mut self, number: DatabaseNumber, set: &ReplicaSet, successor: Option<SetId>) -> Vec<ElementNumber> {
        self.database_mut(number).distribution.successions.push(Succession { set: set.id, successor });
        let coming = set.moving.iter().flat_map(|moving| &moving.to).map(|to| to.element);
        set.members.iter().copied().chain(coming).collect()
    }

    fn evict_elements(&mut self, elements: &[ElementNumber], at: Millis) {
        for element in elements {
            let status = self.elements[element].status;
            let to =
                if status.is_loaded() || status == Status::Loading { Status::EvictedLoaded } else { Status::Evicted };
            self.set_status(*element, to, at, "").expect("whatever is in a replica set may be evicted");
        }
    }

    /// The sets, among the `only` ones, of which all copies are on instances that are `going`. Each of those has to have one.
    fn sets_on(
        &self,
        database: &Database,
        going: &BTreeSet<InstanceNumber>,
        only: &BTreeSet<SetId>,
    ) -> Result<Vec<SetId>, Refused> {
        let chosen = || database.sets.iter().filter(|set| only.is_empty() || only.contains(&set.id));
        let whole = |set: &&ReplicaSet| self.copies(set).all(|copy| going.contains(&copy.instance));
        for number in going {
            let name = self.instances.get(number).ok_or(Refused::NoInstanceNumber(*number))?.full_name();
            let mut own = chosen().filter(|set| self.copies(set).any(|copy| copy.instance == *number));
            let Some(first) = own.clone().next() else {
                return Err(Refused::NoElement { name: database.name.clone(), instance: name });
            };
            if !own.any(|set| whole(&set)) {
                let others = self.copies(first).filter(|copy| !going.contains(&copy.instance));
                let others: Vec<_> = others.map(|copy| self.instances[&copy.instance].full_name()).collect();
                return Err(Objection::PartOfSet(name, others.join(", ")).into());
            }
        }
        Ok(chosen().filter(whole).map(|set| set.id).collect())
    }
}

/// Gives each of `sets` equally many slots (±1), and takes as few as possible from where they are.
fn deal(slots: &[SetId], sets: &[SetId]) -> Vec<SetId> {
    let mut held: BTreeMap<SetId, usize> = sets.iter().map(|set| (*set, 0)).collect();
    slots.iter().for_each(|set| held.get_mut(set).into_iter().for_each(|count| *count += 1));
    let mut fullest_first = sets.to_vec();
    fullest_first.sort_by_key(|set| std::cmp::Reverse(held[set]));
    let (share, extra) = (slots.len() / sets.len(), slots.len() % sets.len());
    let mut room: BTreeMap<SetId, usize> =
        fullest_first.into_iter().enumerate().map(|(place, set)| (set, share + usize::from(place < extra))).collect();
    let mut stays = |set: &SetId| room.get_mut(set).filter(|room| **room > 0).map(|room| *room -= 1).map(|()| *set);
    let kept: Vec<Option<SetId>> = slots.iter().map(&mut stays).collect();
    let mut free = room.into_iter().flat_map(|(set, room)| std::iter::repeat_n(set, room));
    kept.into_iter().map(|set| set.or_else(|| free.next()).expect("there is as much room as there are slots")).collect()
}

#[cfg(test)]
mod tests;
