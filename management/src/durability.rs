//! Durability 0: when replica sets may acknowledge what they have not synced, and how all go back to an epoch when a power cut has taken too much
//! (rule 21 in `docs/internals/transactions.md`).
//!
//! Sets are *relaxed* only in [`Phase::Relaxed`], which is entered by an epoch through the very sets that there are, and left before those change. So
//! there is always an epoch to go back to. A copy that was relaxed when its machine stopped is *forgetful*: it never runs again, and says what it has.
//!
//! Going back is decided by one command, for all sets, when a majority of the copies of each have stopped: nothing can be committed any more that
//! they have not told of.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::command::{Command, Refused, Reply};
use crate::era::ERAS_LEVEL;
use crate::lifecycle::{Status, Target};
use crate::model::{Database, DatabaseNumber, Element, ElementNumber, Millis, Model, ReplicaSet, SetId};
use crate::upgrade::require;

/// How commits of a database are acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// When they are synced: durability 1.
    #[default]
    Synced,
    /// The same as soon as instances have heard of it; what is wanted holds when all have, and an epoch was made.
    Changing,
    /// Before they are synced, in sets of which all elements are loaded.
    Relaxed,
    /// Not at all, until an epoch is made: the database may have to go back.
    ReadOnly,
    /// No copy runs; they say what they have.
    GoingBack,
}

/// An epoch, as a copy knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Epoch {
    /// Its number.
    pub number: u64,
    /// Its timestamp.
    pub at: u64,
    /// When it was made.
    pub time_ms: Millis,
    /// The sets that it goes through.
    pub sets: Vec<SetId>,
}

/// The part of a database's record that is about this.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Durability {
    /// The operator wants durability 0.
    pub is_zero: bool,
    /// How far that is.
    pub phase: Phase,
    /// The model's sequence when either changed, or the sets did. An epoch counts only if its maker knew this.
    pub since: u64,
    /// While it goes back: the copies that are missing are lost for good, as an operator has said.
    pub is_insisted: bool,
    /// Where the database has last gone back to.
    pub went_back: Option<Epoch>,
}

impl Durability {
    pub(crate) fn is_untouched(&self) -> bool {
        *self == Self::default()
    }

    /// Whether changes are refused.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        matches!(self.phase, Phase::ReadOnly | Phase::GoingBack)
    }
}

/// What a copy has that waits for seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recollection {
    /// It may lack what it has acknowledged.
    pub is_forgetful: bool,
    /// Term and index of the last entry of its log.
    pub last: (u64, u64),
    /// Those that it can go back to, ascending.
    pub epochs: Vec<Epoch>,
}

/// What came of a gateway's last attempt at an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// [`Durability::since`] when it began.
    pub since: u64,
    /// There is one.
    pub is_made: bool,
}

/// A change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// An operator wants this durability.
    Set(u32),
    /// Of one that was made, only when all instances that are up have heard of the phase.
    Attempted(Attempt),
    /// All sets go back, if enough copies have said what they have.
    GoBack,
    /// An operator has agreed to that, with the copies whose instances run.
    Insist,
}

/// Why that cannot be. Databases are named.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Objection {
    /// What was asked for.
    #[error("Durability must be 0 or 1, not {0}")]
    Unknown(u32),
    /// Rows are not moved between sets that may have to go back.
    #[error("The replica sets of database {0} cannot be changed at durability 0")]
    Relaxed(String),
}

impl Objection {
    pub(crate) fn number(&self) -> u32 {
        match self {
            Self::Unknown(_) => 62,
            Self::Relaxed(_) => 63,
        }
    }

    pub(crate) fn hint(&self) -> String {
        match self {
            Self::Unknown(_) => {
                "At durability 1, commits are synced before they are acknowledged; at 0, by the next epoch".to_owned()
            }
            Self::Relaxed(name) => format!("First: quorate-admin dbDurability {name} 1"),
        }
    }
}

impl Element {
    /// Whether it may lack what it has acknowledged.
    #[must_use]
    pub fn is_forgetful(&self) -> bool {
        self.recollection.as_ref().is_some_and(|has| has.is_forgetful)
    }
}

/// The copy from which each set is founded anew, and the epoch; without one they keep what they have.
type Plan = (Vec<ElementNumber>, Option<Epoch>);

impl Model {
    /// Whether the elements of a set may acknowledge what they have not synced. Those that are left when one fails do not, nor those of a set that is short of copies.
    pub(crate) fn is_relaxed(&self, database: &Database, set: &ReplicaSet) -> bool {
        database.durability.phase == Phase::Relaxed
            && database.target >= Target::Loaded
            && set.moving.is_none()
            && self.copies(set).count() >= self.k() as usize
            && self.members(set).all(|member| member.status.is_loaded())
    }

    pub(crate) fn has_lost_set(&self, database: &Database) -> bool {
        database.sets.iter().any(|set| self.has_lost_majority(set))
    }

    /// Whether forgetful copies leave a set without a majority of those that run, so that going back is the way to do without the others.
    pub(crate) fn can_go_back_to_epoch(&self, database: &Database) -> bool {
        let is_lost = |set| self.members(set).any(Element::is_forgetful) && self.has_lost_majority(set);
        let phase = database.durability.phase;
        phase == Phase::GoingBack || (phase != Phase::Synced && database.sets.iter().any(is_lost))
    }

    /// Whether the next load takes a database back: no instance that is started would give that set a majority.
    pub(crate) fn has_to_go_back(&self, database: &Database) -> bool {
        let is_beyond_help = |set: &ReplicaSet| {
            self.members(set).any(Element::is_forgetful)
                && self.members(set).filter(|member| member.can_vote()).count() * 2 <= set.members.len()
        };
        database.durability.phase != Phase::Synced && database.sets.iter().any(is_beyond_help)
    }

    /// Whether it would go back if an operator insisted, and will not otherwise.
    pub(crate) fn needs_insisting(&self, database: &Database) -> bool {
        match database.durability.phase {
            Phase::GoingBack => self.plan(database, false).is_none() && self.plan(database, true).is_some(),
            _ => self.can_go_back_to_epoch(database) && !self.has_to_go_back(database),
        }
    }

    /// The command that a gateway's attempt calls for. `heard` is the newest sequence that all instances act on that are up.
    #[must_use]
    pub fn news_of_epoch(&self, number: DatabaseNumber, attempt: Attempt, heard: u64, now: Millis) -> Option<Command> {
        let database = self.databases.get(&number).filter(|_| !attempt.is_made || heard >= attempt.since)?;
        let command =
            Command::Durability { name: database.name.clone(), change: Change::Attempted(attempt), at_ms: now };
        self.phase_after(database, attempt).map(|_| command)
    }

    fn phase_after(&self, database: &Database, attempt: Attempt) -> Option<Phase> {
        let Durability { is_zero, phase, since, .. } = database.durability;
        if attempt.since != since || database.target < Target::Loaded {
            return None;
        }
        match (phase, attempt.is_made, self.has_lost_set(database)) {
            (Phase::Changing | Phase::ReadOnly, true, false) if database.distribution.goal.is_none() => {
                Some(if is_zero { Phase::Relaxed } else { Phase::Synced })
            }
            (Phase::Changing | Phase::Relaxed, false, true) => Some(Phase::ReadOnly),
            _ => None,
        }
    }

    /// Takes databases back whose copies have said enough.
    pub(crate) fn going_back(&self, now: Millis) -> impl Iterator<Item = Command> {
        let ready =
            self.databases.values().filter(|database| self.plan(database, database.durability.is_insisted).is_some());
        ready.map(move |database| Command::Durability {
            name: database.name.clone(),
            change: Change::GoBack,
            at_ms: now,
        })
    }

    /// To be called within a change, before its sequence is taken.
    pub(crate) fn enter(&mut self, number: DatabaseNumber, phase: Phase) {
        let since = self.sequence + 1;
        let durability = &mut self.database_mut(number).durability;
        durability.is_insisted &= phase == Phase::GoingBack;
        (durability.phase, durability.since) = (phase, since);
    }

    pub(crate) fn change_durability(&mut self, name: &str, change: Change, at: Millis) -> Result<Reply, Refused> {
        require("Durability 0", ERAS_LEVEL, self.level)?;
        let database = self.existing(name)?;
        let (number, Durability { is_zero, phase, .. }) = (database.number, database.durability.clone());
        let text = match change {
            Change::Set(unknown @ 2..) => return Err(Objection::Unknown(unknown).into()),
            Change::Set(wanted) if is_zero == (wanted == 0) => return Ok(self.already()),
            Change::Set(wanted) => {
                if phase == Phase::Synced {
                    self.check_relaxable(database)?;
                }
                let next = if database.durability.is_read_only() { phase } else { Phase::Changing };
                self.enter(number, next);
                self.database_mut(number).durability.is_zero = wanted == 0;
                format!("its durability is changing to {wanted}")
            }
            Change::Attempted(attempt) => {
                let Some(next) = self.phase_after(database, attempt) else { return Ok(self.already()) };
                self.enter(number, next);
                match next {
                    Phase::ReadOnly => {
                        "an epoch failed because a replica set is down; the database is read-only".to_owned()
                    }
                    _ => format!(
                        "an epoch was created; the database is read-write at durability {}",
                        u32::from(!is_zero)
                    ),
                }
            }
            Change::Insist if !self.can_go_back_to_epoch(database) || database.target < Target::Loaded => {
                return Err(crate::distribution::Objection::NothingLost(name.to_owned()).into());
            }
            Change::Insist => {
                self.enter(number, Phase::GoingBack);
                self.database_mut(number).durability.is_insisted = true;
                "it is to be rolled back to an epoch without the missing copies".to_owned()
            }
            Change::GoBack => {
                let Some((seeds, epoch)) = self.plan(database, database.durability.is_insisted) else {
                    return Ok(self.already());
                };
                // On a copy, so that a refusal half way changes nothing.
                let mut next = self.clone();
                next.go_back(number, &seeds, epoch.as_ref(), at)?;
                next.enter(number, Phase::ReadOnly);
                next.database_mut(number).durability.went_back.clone_from(&epoch);
                next.version += 1;
                *self = next;
                epoch.map_or("its copies have no epoch in common, and are revived as they are".to_owned(), |epoch| {
                    format!("all replica sets are rolled back to epoch {}", epoch.number)
                })
            }
        };
        Ok(self.changed(at, format!("database {name}: {text}")))
    }

    fn check_relaxable(&self, database: &Database) -> Result<(), Refused> {
        use crate::distribution::Objection::{Running, Unavailable};
        let name = || database.name.clone();
        if database.target < Target::Loaded {
            return Err(Refused::NotLoaded(name()));
        }
        database.check_complete()?;
        if database.distribution.goal.is_some() {
            return Err(Running(name()).into());
        }
        let down = database.sets.iter().zip(1..).find(|(set, _)| !self.is_available(set));
        down.map_or(Ok(()), |(_, number)| Err(Unavailable(name(), number).into()))
    }

    /// The copy of a set with the highest last log id, which has all that a majority has synced. There is none before all that can have said what they
    /// have; and they have to be most, unless it is `insisted` on.
    fn seed<'m>(&'m self, set: &'m ReplicaSet, insisted: bool) -> Option<(&'m Element, &'m Recollection)> {
        let is_up = |copy: &Element| self.instances[&copy.instance].up && !copy.status.is_failed();
        let has = |copy: &'m Element| {
            copy.recollection.as_ref().filter(|_| copy.status == Status::WaitingForSeed).map(|has| (copy, has))
        };
        let told = Vec::from_iter(self.copies(set).filter_map(has).filter(|(_, has)| has.last.1 > 0));
        let is_enough = (insisted || told.len() * 2 > self.copies(set).count())
            && self.copies(set).all(|copy| has(copy).is_some() || !is_up(copy) || !copy.created);
        told.into_iter().max_by_key(|(copy, has)| (has.last, copy.number == set.preferred_leader)).filter(|_| is_enough)
    }

    fn plan(&self, database: &Database, insisted: bool) -> Option<Plan> {
        if database.durability.phase != Phase::GoingBack || database.target < Target::Loaded {
            return None;
        }
        let told = database.sets.iter().flat_map(|set| self.copies(set)).filter_map(|copy| copy.recollection.as_ref());
        let newest = told.filter_map(|has| has.epochs.last()).max_by_key(|epoch| epoch.number);
        // One that has taken the place of an evicted set since has nothing to take back.
        let is_new = |set: &ReplicaSet| {
            database.distribution.is_recovering()
                && !self.copies(set).any(|copy| copy.seed.is_some())
                && newest.is_some_and(|newest| !newest.sets.contains(&set.id))
        };
        let seeds = database.sets.iter().filter(|set| !is_new(set)).map(|set| self.seed(set, insisted));
        let seeds = seeds.collect::<Option<Vec<_>>>()?;
        let common =
            seeds.first()?.1.epochs.iter().rfind(|epoch| seeds.iter().all(|(_, has)| has.epochs.contains(epoch)));
        (common.is_some() || insisted).then(|| (seeds.iter().map(|(copy, _)| copy.number).collect(), common.cloned()))
    }
}

#[cfg(test)]
mod tests;
