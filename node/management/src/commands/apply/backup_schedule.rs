//! Creates and ends the schedules of grid backups, and records their progress.

use quorate_levels::Feature;

use crate::commands::backup::{BackupError, ScheduleChange};
use crate::commands::command::Reply;
use crate::commands::refusal::Refused;
use crate::commands::validation::require_level;
use crate::model::backup_schedule::{BackupSchedule, ScheduleDefinition, ScheduledStart};
use crate::model::{Millis, Model};

/// The most locations with a schedule. It leaves space for a database's other jobs.
const SCHEDULES_MAX: usize = 4;

impl Model {
    pub(super) fn change_schedule(
        &mut self,
        location: &str,
        change: &ScheduleChange,
        at: Millis,
    ) -> Result<Reply, Refused> {
        require_level("A backup schedule", Feature::BackupSchedules.level(), self.level)?;
        match change {
            ScheduleChange::Set(definition) => self.set_schedule(location, definition, at),
            ScheduleChange::Remove => Ok(match self.backup_schedules.remove(location) {
                Some(_) => self.changed(at, format!("the scheduled backups to {location} have ended")),
                None => self.unchanged(),
            }),
            ScheduleChange::Started { database, error } => {
                let Some(schedule) = self.backup_schedules.get_mut(location) else { return Ok(self.unchanged()) };
                let last = schedule.starts.insert(*database, ScheduledStart { at_ms: at, error: error.clone() });
                schedule.starts.retain(|number, _| self.databases.contains_key(number));
                // A job that starts has its own event, and a repeated error would push others out of the history.
                let is_news = last.is_none_or(|last| last.error.is_none());
                if let Some((error, database)) = error.as_ref().filter(|_| is_news).zip(self.databases.get(database)) {
                    let text =
                        format!("database {}: the scheduled backup to {location} cannot start: {error}", database.name);
                    return Ok(self.changed(at, text));
                }
                self.sequence += 1;
                Ok(Reply::Changed { sequence: self.sequence })
            }
        }
    }

    fn set_schedule(&mut self, location: &str, definition: &ScheduleDefinition, at: Millis) -> Result<Reply, Refused> {
        let old = self.backup_schedules.get(location);
        if old.is_some_and(|old| old.definition == *definition) {
            return Ok(self.unchanged());
        }
        if old.is_none() && self.backup_schedules.len() >= SCHEDULES_MAX {
            return Err(BackupError::TooManyGridBackups(SCHEDULES_MAX).into());
        }
        // A forgotten key must not leave later backups unencrypted.
        let jobs = self.backup_writers(location).map(|(_, job)| &job.request);
        let is_encrypted = jobs.chain(old.map(|old| &old.definition.request)).any(|it| it.location.key_file.is_some());
        if is_encrypted && definition.request.location.key_file.is_none() {
            return Err(BackupError::Unusable(format!("the backups at {location} are encrypted; pass -keyFile")).into());
        }
        let starts = old.map(|old| old.starts.clone()).unwrap_or_default();
        self.backup_schedules.insert(location.to_owned(), BackupSchedule { definition: definition.clone(), starts });
        Ok(self.changed(at, format!("all databases are backed up to {location} every {} s", definition.period)))
    }
}
