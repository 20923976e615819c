//! Who is in the management group: seats, and how operators give and take them.
//!
//! A seat is a level like the rest. A command marks it as joining or leaving; the active manager brings the voters of its Raft group there and
//! records that with [`Command::SeatsTaken`](crate::Command::SeatsTaken). An instance runs a member for as long as it has a seat of any kind, so
//! every voter has one. One seat changes at a time. An instance that comes back is a new member: it has forgotten its votes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::apply::INSTANCES_MAX;
use crate::command::{Refused, Reply};
use crate::era::{ERAS_LEVEL, ERAS_MAX};
use crate::model::{Instance, InstanceNumber, Millis, Model};
use crate::upgrade::require;

/// No manager is added to so many.
pub const MANAGERS_MAX: usize = 5;

/// The seats of a management group.
pub type Seats = BTreeMap<InstanceNumber, Seat>;

/// An instance's place in the management group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seat {
    /// Raft node id; never given twice in an era.
    pub member: u64,
    /// How far it is.
    pub stage: Stage,
}

/// How far a seat is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// It is to catch up, and then to vote.
    Joining,
    /// It votes.
    Voting,
    /// It may still vote, and is to go.
    Leaving,
}

impl Seat {
    /// That of an instance with which an era begins.
    #[must_use]
    pub fn of_founder(instance: InstanceNumber) -> Self {
        Self { member: u64::from(instance), stage: Stage::Voting }
    }
}

/// Why the management group is not changed. Instances are named as `host.instance`.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Objection {
    /// One more would only slow it.
    #[error("Cannot add a management instance: the grid already has {MANAGERS_MAX} or more")]
    TooMany,
    /// Another seat is changing.
    #[error("Instance {0} is still joining or leaving the management instances")]
    UnderWay(String),
    /// It could not do what is wanted of it.
    #[error("Instance {0} is down")]
    Down(String),
    /// Those that stay could decide nothing.
    #[error("Without {0} no majority of the management instances would be up")]
    Needed(String),
    /// Only standbys leave.
    #[error("Instance {0} is the active management instance")]
    Active(String),
    /// Only standbys become active.
    #[error("Instance {0} is not a standby management instance")]
    NoStandby(String),
    /// No era is begun while the old one lives; with the sign of its life.
    #[error("Management does not need recovery: {0}")]
    NotLost(String),
    /// No era is begun unawares; with what is at stake.
    #[error("Nothing was changed without -force. {0}")]
    Unforced(String),
    /// Numbers have no room for another era.
    #[error("Management has already been recovered by force {ERAS_MAX} times, which is the limit")]
    LastEra,
}

impl Objection {
    pub(crate) fn number(&self) -> u32 {
        match self {
            Self::TooMany => 33,
            Self::UnderWay(_) => 34,
            Self::Down(_) => 35,
            Self::Needed(_) => 36,
            Self::Active(_) => 37,
            Self::NoStandby(_) => 38,
            Self::NotLost(_) => 39,
            Self::Unforced(_) => 40,
            Self::LastEra => 41,
        }
    }

    pub(crate) fn hint(&self) -> String {
        match self {
            Self::TooMany => "Remove one first: quorate-admin mgmtStandbyStop INSTANCE".to_owned(),
            Self::UnderWay(name) => {
                format!("Wait for that to finish, or remove it: quorate-admin mgmtStandbyStop {name}")
            }
            Self::Down(_) => {
                "Start it, or choose another instance. List the instances: quorate-admin gridDisplay".to_owned()
            }
            Self::Needed(_) => {
                "First start or remove the management instances that are down: quorate-admin mgmtExamine".to_owned()
            }
            Self::Active(_) => {
                "Name a standby, or make another one active first: quorate-admin mgmtActiveSwitch INSTANCE".to_owned()
            }
            Self::NoStandby(name) => format!("Make it one: quorate-admin mgmtStandbyStart {name}"),
            Self::NotLost(_) => {
                "To move the active role, use mgmtActiveSwitch. See what is needed: quorate-admin mgmtExamine"
                    .to_owned()
            }
            Self::Unforced(_) => {
                "Start every instance that you can. If the majority is permanently lost, repeat the command with -force"
                    .to_owned()
            }
            Self::LastEra => "Bring the management instances back, or copy the rows into a new grid".to_owned(),
        }
    }
}

/// What is to be said against so many managers.
pub(crate) fn weakness(managers: usize) -> Option<&'static str> {
    match managers {
        1 => Some(
            "With one management instance, management is unavailable while it is down; three survive the loss of one",
        ),
        2 => Some(
            "With two management instances, management is unavailable while either is down; three survive the loss of \
             one",
        ),
        4 => Some("Four management instances survive the loss of only one, as three do; five survive the loss of two"),
        _ => None,
    }
}

impl Model {
    /// Who manages.
    #[must_use]
    pub fn seats(&self) -> Seats {
        let founders =
            || self.management().map(|instance| (instance.number, Seat::of_founder(instance.number))).collect();
        self.seats.clone().unwrap_or_else(founders)
    }

    pub(crate) fn manages(&self, instance: &Instance) -> bool {
        self.seats.as_ref().map_or(instance.spec.management, |seats| seats.contains_key(&instance.number))
    }

    pub(crate) fn add_manager(&mut self, number: InstanceNumber, at: Millis) -> Result<Reply, Refused> {
        let instance = self.instances.get(&number).ok_or(Refused::NoInstanceNumber(number))?;
        let (name, mut seats) = (instance.full_name(), self.seats());
        if !instance.up {
            return Err(Objection::Down(name).into());
        }
        if seats.get(&number).is_some_and(|seat| seat.stage != Stage::Leaving) {
            return Ok(self.already());
        }
        require("mgmtStandbyStart", ERAS_LEVEL, self.level)?;
        if self.is_leaving(number) {
            return Err(Refused::Impossible(format!("instance {name} is being deleted")));
        }
        self.at_rest(&seats)?;
        if seats.len() >= MANAGERS_MAX {
            return Err(Objection::TooMany.into());
        }
        // Above those of founders.
        seats.insert(number, Seat { member: u64::from(INSTANCES_MAX) + self.sequence, stage: Stage::Joining });
        Ok(self.reseat(seats, at, format!("instance {name} is to join the management instances")))
    }

    pub(crate) fn remove_manager(&mut self, number: InstanceNumber, at: Millis) -> Result<Reply, Refused> {
        let name = self.instances.get(&number).ok_or(Refused::NoInstanceNumber(number))?.full_name();
        let mut seats = self.seats();
        let Some(seat) = seats.remove(&number).filter(|seat| seat.stage != Stage::Leaving) else {
            return Ok(self.already());
        };
        require("mgmtStandbyStop", ERAS_LEVEL, self.level)?;
        self.at_rest(&seats)?;
        if seats.keys().filter(|other| self.instances[other].up).count() * 2 <= seats.len() {
            return Err(Objection::Needed(name).into());
        }
        seats.insert(number, Seat { stage: Stage::Leaving, ..seat });
        Ok(self.reseat(seats, at, format!("instance {name} is to leave the management instances")))
    }

    pub(crate) fn seats_taken(&mut self, wanted: &Seats, at: Millis) -> Reply {
        let mut seats = self.seats();
        if seats != *wanted || self.at_rest(&seats).is_ok() {
            return self.already();
        }
        seats.retain(|_, seat| std::mem::replace(&mut seat.stage, Stage::Voting) != Stage::Leaving);
        let names: Vec<String> = seats.keys().map(|number| self.instances[number].full_name()).collect();
        self.reseat(seats, at, format!("the grid is managed by {}", names.join(", ")))
    }

    fn at_rest(&self, seats: &Seats) -> Result<(), Objection> {
        let changing = seats.iter().find(|(_, seat)| seat.stage != Stage::Voting);
        changing.map_or(Ok(()), |(number, _)| Err(Objection::UnderWay(self.instances[number].full_name())))
    }

    fn reseat(&mut self, seats: Seats, at: Millis, text: String) -> Reply {
        self.seats = Some(seats);
        self.version += 1;
        self.changed(at, text)
    }
}

#[cfg(test)]
mod tests;
