//! Starts the jobs of backup schedules, in the same way as an operator's `dbBackup`.
//!
//! A job is started before that is recorded, so a change of the active manager may repeat a backup but never skips one.

use quorate_proto::admin as pb;

use super::admin::AdminService;
use super::port::PortError;
use crate::commands::Command;
use crate::commands::backup::ScheduleChange;
use crate::model::backup::{BackupRequest, Job};
use crate::model::backup_schedule::{BackupSchedule, ScheduleDefinition};
use crate::model::lifecycle::Target;
use crate::model::{Database, Millis, Model};

/// How much later than its period a backup may be complete before `dbStatus` warns, in seconds.
const GRACE: u64 = 3600;

pub(super) fn definition(args: &pb::DbBackupRequest, request: BackupRequest) -> Result<ScheduleDefinition, PortError> {
    let period = args.every_seconds;
    let offset = args.offset_seconds.checked_rem(period);
    let offset = offset.ok_or_else(|| PortError::Failed("a schedule needs a period".to_owned()))?;
    Ok(ScheduleDefinition { request, period, offset })
}

pub(super) fn describe_schedules(model: &Model, now: Millis) -> Vec<pb::BackupSchedule> {
    let describe = |(location, schedule): (&String, &BackupSchedule)| pb::BackupSchedule {
        location: location.clone(),
        every_seconds: schedule.definition.period,
        next_ms: schedule.period_end(now),
        keep: schedule.definition.request.keep,
        keep_seconds: schedule.definition.request.keep_seconds,
    };
    model.backup_schedules.iter().map(describe).collect()
}

/// The request for one database's job.
fn arguments(definition: &ScheduleDefinition, database: &Database) -> pb::DbBackupRequest {
    let BackupRequest { location, keep, keep_seconds, bandwidth, with_passwords, .. } = definition.request.clone();
    // With a bandwidth, the request would only change that of a continuous job.
    let is_continuous = database.backups.writer(&location.location).is_some_and(Job::is_continuous);
    pb::DbBackupRequest {
        database: database.name.clone(),
        action: "full".to_owned(),
        location: Some(location.location),
        key_file: location.key_file,
        keep,
        keep_seconds,
        bandwidth: u32::try_from(bandwidth >> 20).ok().filter(|mib| *mib > 0 && !is_continuous),
        warn_after_seconds: Some(u64::from(definition.period) + GRACE),
        with_passwords,
        ..Default::default()
    }
}

/// Whether a job has a backup to finish. Another start would give a continuous job a new run, and abort its first one.
fn is_busy(job: &Job) -> bool {
    job.is_open() && (!job.is_continuous() || job.last_good.as_ref().is_none_or(|good| good.run != job.run))
}

impl AdminService {
    pub(super) fn schedule_command(&self, location: &str, change: ScheduleChange) -> Command {
        Command::BackupSchedule { location: location.to_owned(), change, at_ms: self.port.now_ms() }
    }

    /// Starts the scheduled backups that are due in `model`. Only for the active manager.
    ///
    /// # Errors
    /// If management is unavailable. The next round tries again.
    pub async fn start_scheduled_backups(&self, model: &Model) -> Result<(), PortError> {
        let is_ready = |database: &&Database| {
            let is_primary = database.backups.incomplete().is_none() && database.backups.standby.is_none();
            database.target >= Target::Loaded && !database.is_hidden() && is_primary
        };
        for (location, schedule) in &model.backup_schedules {
            for database in model.databases.values().filter(is_ready) {
                let is_busy = database.backups.writer(location).is_some_and(is_busy);
                if is_busy || !schedule.is_due(database.number, self.port.now_ms()) {
                    continue;
                }
                // An earlier start may have taken long, and the schedule may have been changed since.
                let newest = self.port.read().await?;
                if newest.backup_schedules.get(location).is_none_or(|now| now.definition != schedule.definition) {
                    break;
                }
                let error = match self.start(&newest, &arguments(&schedule.definition, database)).await {
                    Ok(_) => None,
                    Err(PortError::Refused(refused)) => Some(refused.to_string()),
                    Err(error) => return Err(error),
                };
                let started = ScheduleChange::Started { database: database.number, error };
                self.port.propose(self.schedule_command(location, started)).await??;
            }
        }
        Ok(())
    }
}
