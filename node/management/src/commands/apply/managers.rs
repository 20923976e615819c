//! Adds and removes management instances, one at a time.

use quorate_levels::Feature;

use crate::commands::command::Reply;
use crate::commands::managers::ManagerError;
use crate::commands::refusal::Refused;
use crate::commands::validation::require_level;
use crate::model::managers::{MANAGERS_MAX, Membership, Memberships, Stage};
use crate::model::{INSTANCES_MAX, InstanceNumber, Millis, Model};

impl Model {
    pub(crate) fn add_manager(&mut self, number: InstanceNumber, at: Millis) -> Result<Reply, Refused> {
        let instance = self.instances.get(&number).ok_or(Refused::NoInstanceNumber(number))?;
        let (name, mut memberships) = (instance.full_name(), self.memberships());
        if !instance.up {
            return Err(ManagerError::Down(name).into());
        }
        if memberships.get(&number).is_some_and(|membership| membership.stage != Stage::Leaving) {
            return Ok(self.unchanged());
        }
        require_level("mgmtStandbyStart", Feature::ManagementGenerations.level(), self.level)?;
        if self.is_leaving(number) {
            return Err(Refused::Impossible(format!("instance {name} is being deleted")));
        }
        self.check_no_membership_change(&memberships)?;
        if memberships.len() >= MANAGERS_MAX {
            return Err(ManagerError::TooMany.into());
        }
        // Above the member ids of the initial members.
        memberships
            .insert(number, Membership { member: u64::from(INSTANCES_MAX) + self.sequence, stage: Stage::Joining });
        Ok(self.set_memberships(memberships, at, format!("instance {name} is to join the management instances")))
    }

    pub(crate) fn remove_manager(&mut self, number: InstanceNumber, at: Millis) -> Result<Reply, Refused> {
        let name = self.instances.get(&number).ok_or(Refused::NoInstanceNumber(number))?.full_name();
        let mut memberships = self.memberships();
        let Some(membership) = memberships.remove(&number).filter(|membership| membership.stage != Stage::Leaving)
        else {
            return Ok(self.unchanged());
        };
        require_level("mgmtStandbyStop", Feature::ManagementGenerations.level(), self.level)?;
        self.check_no_membership_change(&memberships)?;
        if memberships.keys().filter(|other| self.instances[other].up).count() * 2 <= memberships.len() {
            return Err(ManagerError::Needed(name).into());
        }
        memberships.insert(number, Membership { stage: Stage::Leaving, ..membership });
        Ok(self.set_memberships(memberships, at, format!("instance {name} is to leave the management instances")))
    }

    pub(crate) fn confirm_memberships(&mut self, wanted: &Memberships, at: Millis) -> Reply {
        let mut memberships = self.memberships();
        if memberships != *wanted || self.check_no_membership_change(&memberships).is_ok() {
            return self.unchanged();
        }
        memberships.retain(|_, membership| std::mem::replace(&mut membership.stage, Stage::Voting) != Stage::Leaving);
        let names: Vec<String> = memberships.keys().map(|number| self.instances[number].full_name()).collect();
        self.set_memberships(memberships, at, format!("the grid is managed by {}", names.join(", ")))
    }

    fn check_no_membership_change(&self, memberships: &Memberships) -> Result<(), ManagerError> {
        let changing = memberships.iter().find(|(_, membership)| membership.stage != Stage::Voting);
        changing.map_or(Ok(()), |(number, _)| Err(ManagerError::InProgress(self.instances[number].full_name())))
    }

    fn set_memberships(&mut self, memberships: Memberships, at: Millis, text: String) -> Reply {
        self.memberships = Some(memberships);
        self.version += 1;
        self.changed(at, text)
    }
}

#[cfg(test)]
mod tests;
