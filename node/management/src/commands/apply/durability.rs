//! Changes the durability phase of a database, and rolls it back to an epoch.

use quorate_levels::Feature;

use crate::commands::command::Reply;
use crate::commands::durability::{Change, DurabilityError};
use crate::commands::refusal::Refused;
use crate::commands::validation::require_level;
use crate::model::durability::{Durability, Phase};
use crate::model::lifecycle::Target;
use crate::model::{Database, DatabaseNumber, Millis, Model};

impl Model {
    /// Must be called within a change, before the sequence is incremented.
    pub(crate) fn enter_phase(&mut self, number: DatabaseNumber, phase: Phase) {
        let since = self.sequence + 1;
        let durability = &mut self.database_mut(number).durability;
        durability.is_forced &= phase == Phase::RollingBack;
        (durability.phase, durability.since) = (phase, since);
    }

    pub(crate) fn change_durability(&mut self, name: &str, change: Change, at: Millis) -> Result<Reply, Refused> {
        require_level("Durability 0", Feature::Epochs.level(), self.level)?;
        let database = self.existing_database(name)?;
        let (number, Durability { is_zero, phase, .. }) = (database.number, database.durability.clone());
        let text = match change {
            Change::Set(unknown @ 2..) => return Err(DurabilityError::Unknown(unknown).into()),
            Change::Set(wanted) if is_zero == (wanted == 0) => return Ok(self.unchanged()),
            Change::Set(wanted) => {
                if phase == Phase::Synced {
                    self.check_relaxable(database)?;
                }
                let next = if database.durability.is_read_only() { phase } else { Phase::Changing };
                self.enter_phase(number, next);
                self.database_mut(number).durability.is_zero = wanted == 0;
                format!("its durability is changing to {wanted}")
            }
            Change::Attempted(attempt) => {
                let Some(next) = self.phase_after(database, attempt) else { return Ok(self.unchanged()) };
                self.enter_phase(number, next);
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
            Change::ForceRollback if !self.can_roll_back_to_epoch(database) || database.target < Target::Loaded => {
                return Err(crate::commands::distribution::DistributionError::NothingLost(name.to_owned()).into());
            }
            Change::ForceRollback => {
                self.enter_phase(number, Phase::RollingBack);
                self.database_mut(number).durability.is_forced = true;
                "it is to be rolled back to an epoch without the missing copies".to_owned()
            }
            Change::EpochRollback => {
                let Some((seeds, epoch)) = self.epoch_rollback_plan(database, database.durability.is_forced) else {
                    return Ok(self.unchanged());
                };
                // Work on a copy, so that a refusal halfway changes nothing.
                let mut next = self.clone();
                next.rebootstrap_sets(number, &seeds, epoch.as_ref(), at)?;
                next.enter_phase(number, Phase::ReadOnly);
                next.database_mut(number).durability.last_rollback.clone_from(&epoch);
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
        use crate::commands::distribution::DistributionError::{Running, Unavailable};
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
}

#[cfg(test)]
mod tests;
