//! Adds and removes management instances, one at a time.

use quorate_levels::Feature;

use crate::commands::command::Reply;
use crate::commands::managers::ManagerError;
use crate::commands::refusal::Refused;
use crate::commands::validation::require;
use crate::model::managers::{MANAGERS_MAX, Membership, Memberships, Stage};
use crate::model::{INSTANCES_MAX, InstanceNumber, Millis, Model};

impl Model {
    pub(crate) fn add_manager(&mut self, number: InstanceNumber, at: Millis) -> Result<Reply, Refused> {
        let instance = self.instances.get(&number).ok_or(Refused::NoInstanceNumber(number))?;
        let (name, mut seats) = (instance.full_name(), self.seats());
        if !instance.up {
            return Err(ManagerError::Down(name).into());
        }
        if seats.get(&number).is_some_and(|seat| seat.stage != Stage::Leaving) {
            return Ok(self.already());
        }
        require("mgmtStandbyStart", Feature::ManagementGenerations.level(), self.level)?;
        if self.is_leaving(number) {
            return Err(Refused::Impossible(format!("instance {name} is being deleted")));
        }
        self.check_no_membership_change(&seats)?;
        if seats.len() >= MANAGERS_MAX {
            return Err(ManagerError::TooMany.into());
        }
        // Above those of founders.
        seats.insert(number, Membership { member: u64::from(INSTANCES_MAX) + self.sequence, stage: Stage::Joining });
        Ok(self.reseat(seats, at, format!("instance {name} is to join the management instances")))
    }

    pub(crate) fn remove_manager(&mut self, number: InstanceNumber, at: Millis) -> Result<Reply, Refused> {
        let name = self.instances.get(&number).ok_or(Refused::NoInstanceNumber(number))?.full_name();
        let mut seats = self.seats();
        let Some(seat) = seats.remove(&number).filter(|seat| seat.stage != Stage::Leaving) else {
            return Ok(self.already());
        };
        require("mgmtStandbyStop", Feature::ManagementGenerations.level(), self.level)?;
        self.check_no_membership_change(&seats)?;
        if seats.keys().filter(|other| self.instances[other].up).count() * 2 <= seats.len() {
            return Err(ManagerError::Needed(name).into());
        }
        seats.insert(number, Membership { stage: Stage::Leaving, ..seat });
        Ok(self.reseat(seats, at, format!("instance {name} is to leave the management instances")))
    }

    pub(crate) fn seats_taken(&mut self, wanted: &Memberships, at: Millis) -> Reply {
        let mut seats = self.seats();
        if seats != *wanted || self.check_no_membership_change(&seats).is_ok() {
            return self.already();
        }
        seats.retain(|_, seat| std::mem::replace(&mut seat.stage, Stage::Voting) != Stage::Leaving);
        let names: Vec<String> = seats.keys().map(|number| self.instances[number].full_name()).collect();
        self.reseat(seats, at, format!("the grid is managed by {}", names.join(", ")))
    }

    fn check_no_membership_change(&self, seats: &Memberships) -> Result<(), ManagerError> {
        let changing = seats.iter().find(|(_, seat)| seat.stage != Stage::Voting);
        changing.map_or(Ok(()), |(number, _)| Err(ManagerError::UnderWay(self.instances[number].full_name())))
    }

    fn reseat(&mut self, seats: Memberships, at: Millis, text: String) -> Reply {
        self.seats = Some(seats);
        self.version += 1;
        self.changed(at, text)
    }
}

#[cfg(test)]
mod tests;
