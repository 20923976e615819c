//! `dbBackup` and `dbRestore`: from an operator's words to jobs, and from those to what the operator is shown.
//!
//! A location is tried before anything is recorded, so that what is wrong with it is the answer to the command.

use quorate_proto::admin as pb;

use super::{AdminService, Port, PortError};
use crate::backup::{Change, Good, Job, Objection, Order, Place, Progress, State, Wish, Work};
use crate::command::{Command, Refused, Reply};
use crate::databases::Locale;
use crate::era::ERAS_LEVEL;
use crate::model::{Database, Millis, Model};
use crate::upgrade::require;

/// The longest location, or name of a key file, in bytes.
const LOCATION_BYTES_MAX: usize = 2048;

/// What the service needs for epochs and backups. Errors are for operators.
pub trait BackupPort {
    /// The epochs of a database that is loaded.
    fn epochs(&self, database: &Database) -> impl Future<Output = Result<pb::DbEpochsReply, String>> + Send;

    /// Finds out whether backups can be written to a place.
    fn probe(&self, place: &Place) -> impl Future<Output = Result<(), String>> + Send;

    /// The backups at a place, the oldest first.
    fn stored(&self, place: &Place) -> impl Future<Output = Result<Vec<pb::StoredBackup>, String>> + Send;

    /// Reads what a backup says of itself, and gives the lineage and the locale of its database.
    fn origin(&self, place: &Place, backup: &str) -> impl Future<Output = Result<(u16, Locale), String>> + Send;

    /// How far this instance has come with a job.
    fn job_progress(&self, run: u64) -> Option<Progress>;
}

fn unusable(why: String) -> Refused {
    Objection::Unusable(why).into()
}

fn place(location: &str, database: &str, key_file: Option<&String>) -> Result<Place, Refused> {
    crate::apply::check_name("Database", database)?;
    if [location].into_iter().chain(key_file.map(String::as_str)).any(|text| text.len() > LOCATION_BYTES_MAX) {
        return Err(unusable(format!(
            "a location or key file path must not be longer than {LOCATION_BYTES_MAX} bytes"
        )));
    }
    Ok(Place { location: spelt(location).to_owned(), database: database.to_owned(), key_file: key_file.cloned() })
}

/// So that two spellings are one location.
fn spelt(location: &str) -> &str {
    Some(location.trim_end_matches('/')).filter(|trimmed| !trimmed.is_empty()).unwrap_or(location)
}

fn per_second(mib: Option<u32>) -> u64 {
    u64::from(mib.unwrap_or(0)) << 20
}

impl<P: Port> AdminService<P> {
    pub(super) async fn backup(&self, asked: &pb::DbBackupRequest) -> Result<pb::DbBackupReply, PortError> {
        let (name, model) = (&asked.database, self.port.read().await?);
        model.existing(name)?;
        let order = match asked.action.as_str() {
            "" => None,
            "pause" => Some(Order::Pause),
            "resume" => Some(Order::Resume),
            "cancel" => Some(Order::Cancel),
            _ => return self.start(&model, asked).await,
        };
        for order in asked.bandwidth.map(|mib| Order::Limit(per_second(Some(mib)))).into_iter().chain(order) {
            let location = asked.location.as_deref().map(|location| spelt(location).to_owned());
            self.record(name, Change::Steer { location, order }).await?;
        }
        self.jobs(name, None).await
    }

    async fn start(&self, model: &Model, asked: &pb::DbBackupRequest) -> Result<pb::DbBackupReply, PortError> {
        require("A backup", ERAS_LEVEL, model.level)?;
        let name = &asked.database;
        let place = place(asked.location.as_deref().unwrap_or_default(), name, asked.key_file.as_ref())?;
        let is_there = |job: &&Job| job.is_open() && job.wish.place.location == place.location;
        let under_way = model.existing(name)?.backups.jobs.iter().find(is_there);
        if let Some((job, mib)) = under_way.zip(asked.bandwidth) {
            let (location, order) = (Some(place.location.clone()), Order::Limit(per_second(Some(mib))));
            self.record(name, Change::Steer { location, order }).await?;
            // Nothing but the location and the limit was named.
            if asked.action == "full" && job.wish.work != Work::Full {
                return self.jobs(name, None).await;
            }
        }
        let work = match asked.action.as_str() {
            "full" => Work::Full,
            "incremental" => Work::Incremental,
            "continuous" => Work::Continuous,
            "verify" => Work::Verify(self.choose(&place, asked.epoch, None).await?.0),
            other => return Err(PortError::Failed(format!("unknown dbBackup action {other:?}"))),
        };
        if work.writes() {
            self.port.probe(&place).await.map_err(unusable)?;
        }
        let (keep, bandwidth) = (asked.keep.map(|keep| keep.max(1)), per_second(asked.bandwidth));
        let wish = Wish {
            place,
            work,
            keep,
            keep_seconds: asked.keep_seconds,
            bandwidth,
            warn_after: asked.warn_after_seconds,
        };
        let already = self.record(name, Change::Start(wish.clone())).await?;
        Ok(pb::DbBackupReply { already, ..self.jobs(name, Some(&wish)).await? })
    }

    pub(super) async fn restore(&self, asked: &pb::DbRestoreRequest) -> Result<pb::DbBackupReply, PortError> {
        let model = self.port.read().await?;
        let place = place(&asked.location, &asked.database, asked.key_file.as_ref())?;
        if asked.list {
            let stored = self.port.stored(&place).await.map_err(unusable)?;
            return Ok(pb::DbBackupReply { database: asked.database.clone(), stored, ..Default::default() });
        }
        require("A restore", ERAS_LEVEL, model.level)?;
        let name = asked.new_name.as_ref().unwrap_or(&asked.database);
        let begun = model.database(name).and_then(|database| database.backups.incomplete());
        // A repetition goes on with the backup that was the newest then.
        let (work, (lineage, locale)) = match begun.filter(|_| asked.epoch.is_none() && asked.time_ms.is_none()) {
            Some(job) => (job.wish.work.clone(), Default::default()),
            None => self
                .choose(&place, asked.epoch, asked.time_ms)
                .await
                .map(|(backup, origin)| (Work::Restore(backup), origin))?,
        };
        let wish = Wish {
            place,
            work,
            keep: None,
            keep_seconds: None,
            bandwidth: per_second(asked.bandwidth),
            warn_after: None,
        };
        let change = match begun {
            Some(_) => Change::Start(wish.clone()),
            None => Change::Create { wish: wish.clone(), lineage, replica_sets: asked.replica_sets, locale },
        };
        let already = self.record(name, change).await?;
        Ok(pb::DbBackupReply { already, ..self.jobs(name, Some(&wish)).await? })
    }

    /// Name and origin of the backup of an epoch, of the last one at or before a time, or of the newest.
    async fn choose(
        &self,
        place: &Place,
        epoch: Option<u64>,
        time: Option<Millis>,
    ) -> Result<(String, (u16, Locale)), Refused> {
        let stored = self.port.stored(place).await.map_err(unusable)?;
        let fits = |backup: &pb::StoredBackup| {
            epoch.is_none_or(|epoch| backup.epoch == epoch) && time.is_none_or(|time| backup.time_ms <= time)
        };
        if let Some(epoch) = epoch.filter(|_| stored.iter().filter(|backup| fits(backup)).count() > 1) {
            return Err(unusable(format!(
                "backups of several databases with this name have an epoch {epoch}; choose the backup with -time"
            )));
        }
        let Some(chosen) = stored.into_iter().rfind(fits) else {
            let which =
                epoch.map(|epoch| format!(" for epoch {epoch}")).or(time.map(|_| " from before that time".to_owned()));
            return Err(Objection::NoBackup(place.database.clone(), which.unwrap_or_default()).into());
        };
        let origin = self.port.origin(place, &chosen.name).await.map_err(unusable)?;
        Ok((chosen.name, origin))
    }

    /// Whether it was so already.
    async fn record(&self, name: &str, change: Change) -> Result<bool, PortError> {
        let command = Command::Backup { name: name.to_owned(), change, at_ms: self.port.now_ms() };
        // An older program, which may manage beside this one, must not find it in the log.
        Model::clone(&*self.port.read().await?).apply(&command)?;
        Ok(matches!(self.port.propose(command).await??, Reply::Already { .. }))
    }

    /// The jobs of a database, and which of them is for `wish`.
    async fn jobs(&self, name: &str, wish: Option<&Wish>) -> Result<pb::DbBackupReply, PortError> {
        let model = self.port.read().await?;
        let database = model.existing(name)?;
        let jobs = &database.backups.jobs;
        Ok(pb::DbBackupReply {
            database: name.to_owned(),
            run: jobs.iter().find(|job| wish.is_some_and(|wish| job.is_like(wish))).map_or(0, |job| job.run),
            jobs: jobs
                .iter()
                .map(|job| shown(database, job, self.port.job_progress(job.run).unwrap_or_default()))
                .collect(),
            ..Default::default()
        })
    }
}

fn shown(database: &Database, job: &Job, progress: Progress) -> pb::BackupJob {
    let (state, message) = match &job.state {
        State::Running if database.target < crate::Target::Loaded => {
            ("waiting", "the database is not loaded".to_owned())
        }
        State::Running if !progress.waiting.is_empty() => ("waiting", progress.waiting),
        State::Running => ("running", String::new()),
        State::Paused => ("paused", String::new()),
        State::Cancelling | State::Forgetting => ("cancelling", String::new()),
        State::Done => ("done", String::new()),
        State::Cancelled => ("cancelled", String::new()),
        State::Failed(why) => ("failed", why.clone()),
    };
    let good = |Good { run, epoch, current_ms, is_full, rows, bytes }| pb::GoodBackup {
        run,
        epoch,
        current_ms,
        full: is_full,
        rows,
        bytes,
    };
    pb::BackupJob {
        run: job.run,
        location: job.wish.place.location.clone(),
        work: job.wish.work.word().to_owned(),
        state: state.to_owned(),
        message,
        epoch: progress.epoch,
        rows_done: progress.rows_done,
        rows: progress.rows,
        bytes_done: progress.bytes_done,
        bandwidth: job.wish.bandwidth >> 20,
        last_good: progress.last_good.or_else(|| job.last_good.clone()).map(good),
    }
}
