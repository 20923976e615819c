//! Queries on the backups of the whole grid: which databases use a folder, and which are not covered.

use quorate_levels::Feature;

use crate::model::backup::{BackupLocation, Job};
use crate::model::database::Database;
use crate::model::state::Model;

impl Model {
    /// The databases that are backed up to a location, each with its latest job there.
    pub(crate) fn backup_writers<'m>(&'m self, location: &str) -> impl Iterator<Item = (&'m Database, &'m Job)> {
        let visible = self.databases.values().filter(|database| !database.is_hidden());
        visible.filter_map(move |database| Some((database, database.backups.writer(location)?)))
    }

    /// Whether a job reserves its folder for its database.
    pub(crate) fn reserves_folder(&self, job: &Job) -> bool {
        job.is_open() || self.level >= Feature::StableBackupFolders.level()
    }

    /// The jobs with which other databases reserve a folder.
    pub(crate) fn conflicting_writers<'m>(
        &'m self,
        database: &Database,
        place: &BackupLocation,
    ) -> impl Iterator<Item = (&'m Database, &'m Job)> {
        self.backup_writers(&place.location).filter(move |(other, job)| {
            other.number != database.number && job.request.location.is_same_folder(place) && self.reserves_folder(job)
        })
    }

    /// Warnings about the grid backups that leave a database out, and about folders that it shares.
    pub(crate) fn backup_warnings(&self, database: &Database) -> Vec<String> {
        if database.is_hidden() || database.backups.incomplete().is_some() || database.backups.standby.is_some() {
            return Vec::new();
        }
        let is_settled = |job: &Job| job.is_continuous() || job.request.warn_after == Some(0);
        let recorded = self.grid_backups.values().map(|request| &request.location);
        let missed = recorded
            .filter(|place| !database.backups.writer(&place.location).is_some_and(is_settled))
            .chain(self.unrecorded_grid_backup(database));
        let mut warnings = Vec::from_iter(missed.map(|place| {
            format!(
                "the continuous backup to {} leaves this database out; to include it, run quorate-admin gridBackup -to \
                 {} -continuous with your retention options",
                place.location,
                place.arguments()
            )
        }));
        for (location, schedule) in &self.backup_schedules {
            let error = schedule.starts.get(&database.number).and_then(|start| start.error.as_ref());
            warnings.extend(error.map(|error| format!("the scheduled backup to {location} cannot start: {error}")));
        }
        for place in database.backups.jobs.iter().filter(|job| job.is_continuous()).map(|job| &job.request.location) {
            warnings
                .extend(self.conflicting_writers(database, place).find(|(_, job)| job.is_open()).map(|(other, _)| {
                format!(
                    "database {} is backed up to the same folder of {}; cancel one of the two jobs and start it again",
                    other.name, place.location
                )
            }));
        }
        warnings
    }

    /// A continuous backup that began before a database without backups was created, and covers all databases of that
    /// time. A grid backup that was started below feature level 4 leaves no other trace.
    fn unrecorded_grid_backup(&self, database: &Database) -> Option<&BackupLocation> {
        if !self.grid_backups.is_empty() || database.backups.jobs.iter().any(|job| job.request.kind.writes()) {
            return None;
        }
        let visible = || self.databases.values().filter(|database| !database.is_hidden());
        let covers_all = |job: &&Job| {
            let mut earlier = visible().filter(|other| other.created_ms <= job.since_ms);
            earlier.all(|other| other.backups.writer(&job.request.location.location).is_some_and(Job::is_continuous))
        };
        let mut jobs = visible().flat_map(|other| &other.backups.jobs).filter(|job| job.is_continuous());
        jobs.find(covers_all).map(|job| &job.request.location)
    }
}
