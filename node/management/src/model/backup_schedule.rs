//! Schedules: a full backup of every database to a location, once in each period.
//!
//! Periods are aligned to UTC. A database is due while no job has been started for it in the current period, so a
//! backup that an outage has missed is taken once afterwards.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::backup::BackupRequest;
use super::ids::{DatabaseNumber, Millis};

/// The pause before a job that could not be started is tried again.
const RETRY_MS: Millis = 60_000;

/// The times and the options of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleDefinition {
    /// The job that each database gets, without its folder.
    pub request: BackupRequest,
    /// The length of a period in seconds.
    pub period: u32,
    /// Periods begin this many seconds after a multiple of their length, counted from 1970-01-01 UTC.
    pub offset: u32,
}

/// The last attempt to start a database's job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduledStart {
    /// Its time.
    pub at_ms: Millis,
    /// Why it failed.
    pub error: Option<String>,
}

/// The schedule of one location.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSchedule {
    /// The operator's request.
    pub definition: ScheduleDefinition,
    /// By database.
    pub starts: BTreeMap<DatabaseNumber, ScheduledStart>,
}

impl BackupSchedule {
    /// The end of the period that contains `time`.
    pub(crate) fn period_end(&self, time: Millis) -> Millis {
        let [period, offset] =
            [self.definition.period.max(1), self.definition.offset].map(|it| Millis::from(it) * 1000);
        time - (time - offset).rem_euclid(period) + period
    }

    pub(crate) fn is_due(&self, database: DatabaseNumber, now: Millis) -> bool {
        self.starts.get(&database).is_none_or(|last| {
            // Not `<`: a clock that was once far ahead must not suspend the backups.
            self.period_end(last.at_ms) != self.period_end(now)
                || (last.error.is_some() && now >= last.at_ms + RETRY_MS)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::backup::{BackupLocation, JobKind};

    #[test]
    fn a_database_is_due_once_in_each_period_and_again_after_an_error() {
        const HOUR: Millis = 3_600_000;
        let place = BackupLocation { location: "/a".into(), database: String::new(), key_file: None };
        let request = BackupRequest::new(place, JobKind::Full);
        let starts = [(1, None), (2, Some("unusable".to_owned()))]
            .map(|(database, error)| (database, ScheduledStart { at_ms: 27 * HOUR, error }));
        let definition = ScheduleDefinition { request, period: 86_400, offset: 7200 };
        let schedule = BackupSchedule { definition, starts: starts.into() };
        let due = |now| [1, 2, 3].map(|database| schedule.is_due(database, now));
        assert_eq!(due(27 * HOUR + 1), [false, false, true]);
        assert_eq!(due(50 * HOUR - 1), [false, true, true]);
        assert_eq!([due(50 * HOUR), due(25 * HOUR)], [[true; 3]; 2]);
    }
}
