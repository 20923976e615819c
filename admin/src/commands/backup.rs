//! The backup commands and their output. Waiting only polls: the grid continues without this tool.

use std::time::Duration;

use quorate_proto::admin as pb;

use super::distribution::refused;
use super::{Session, note, note_progress};
use crate::cli::{BackupArgs, DeleteArgs, RestoreArgs, Transfer};
use crate::client::{Failure, Kind};
use crate::table::{self, number, text};
use crate::wait::{JobWatch, is_about_database};
use crate::zone::Zone;
use crate::{Exit, printable};

/// The time limit of a request that lists a location, unless `-wait` allows more.
const LIST_TIMEOUT: Duration = Duration::from_secs(600);
/// The time limit of `dbBackupDelete`.
const DELETE_TIMEOUT: Duration = Duration::from_secs(3600);

pub(super) fn request_timeout(transfer: &Transfer) -> Duration {
    LIST_TIMEOUT.max(Duration::from_secs(transfer.wait.unwrap_or(0).min(u32::MAX.into())))
}

impl Session {
    pub(super) async fn db_backup(&self, args: &BackupArgs) -> Result<Exit, Failure> {
        let request = pb::DbBackupRequest {
            database: args.database.clone(),
            location: args.to.clone(),
            action: args.action().to_owned(),
            key_file: args.transfer.key_file.clone(),
            keep: args.keep,
            keep_seconds: args.keep_hours.map(|hours| u64::from(hours) * 3600),
            bandwidth: args.transfer.bandwidth,
            warn_after_seconds: args.warn_after.map(|hours| u64::from(hours) * 3600),
            epoch: args.epoch,
            with_passwords: args.with_passwords,
            ..Default::default()
        };
        let send = async |mut client: pb::AdminClient<_>| client.db_backup(request.clone()).await;
        let (kind, limit) = if request.action.is_empty() {
            (Kind::ReadOnly, super::REQUEST_TIMEOUT)
        } else {
            (Kind::Change, request_timeout(&args.transfer))
        };
        let mut reply = self.grid.call(kind, limit, send).await?;
        if reply.run != 0 {
            return self.wait_and_report_job(reply, &args.transfer).await;
        }
        if !args.transfer.nowait && (args.cancel || args.transfer.wait.is_some()) {
            let is_awaited =
                |job: &pb::BackupJob| if args.cancel { job.state == "cancelling" } else { is_in_progress(job) };
            reply = self.await_jobs(reply, is_awaited, &args.transfer).await?;
        }
        self.print(&reply, || jobs(&reply, self.zone) + &self.schedules(&reply))?;
        Ok(Exit::Done)
    }

    pub(super) async fn db_restore(&self, args: &RestoreArgs) -> Result<Exit, Failure> {
        let request = pb::DbRestoreRequest {
            database: args.database.clone().unwrap_or_default(),
            location: args.from.clone(),
            new_name: args.new_name.clone(),
            key_file: args.transfer.key_file.clone(),
            epoch: args.epoch,
            time_ms: args.time,
            replica_sets: args.replica_sets,
            bandwidth: args.transfer.bandwidth,
            list: args.list,
            tables: args.tables.clone(),
        };
        let send = async |mut client: pb::AdminClient<_>| client.db_restore(request.clone()).await;
        let reply = self
            .grid
            .call(if args.list { Kind::ReadOnly } else { Kind::Change }, request_timeout(&args.transfer), send)
            .await?;
        if args.list {
            reply.notes.iter().for_each(|text| note(&printable::text(text)));
            self.print(&reply, || match (&args.database, &reply.databases[..]) {
                (Some(_), []) => stored(&reply, self.zone),
                (Some(_), [only]) => heading(only) + &stored(&reply, self.zone),
                (_, databases) => stored_by_database(databases, self.zone),
            })?;
            return Ok(Exit::Done);
        }
        match (&args.tables[..], &reply.tables[..]) {
            ([], _) => {}
            (_, []) => return Err(self.cancel_whole_restore(&reply).await),
            (_, tables) => note(&printable::text(&format!("Restoring these tables: {}", tables.join(", ")))),
        }
        self.wait_and_report_job(reply, &args.transfer).await
    }

    /// Cancels the restore of all tables with which an older release has answered `-table`. Returns the failure.
    async fn cancel_whole_restore(&self, began: &pb::DbBackupReply) -> Failure {
        let (text, database) = ("The active management instance is too old for -table", began.database.clone());
        // That job belongs to another command.
        if began.already {
            return refused(text, "Upgrade the grid, or leave out -table".to_owned());
        }
        let hint =
            format!("Unload and destroy the new database {database}. Then upgrade the grid, or leave out -table");
        let request = pb::DbBackupRequest { database, action: "cancel".to_owned(), ..Default::default() };
        let send = async |mut client: pb::AdminClient<_>| client.db_backup(request.clone()).await;
        let state = match self.grid.call(Kind::Change, super::REQUEST_TIMEOUT, send).await {
            Ok(_) => "is cancelled",
            Err(_) => "could not be cancelled",
        };
        refused(format!("{text}. It began to restore all tables, and that job {state}"), hint)
    }

    pub(super) async fn db_backup_delete(&self, args: &DeleteArgs) -> Result<Exit, Failure> {
        let request = pb::DbBackupDeleteRequest {
            database: args.database.clone(),
            location: args.from.clone(),
            before_ms: args.before,
            all: args.all,
            dry_run: args.dry_run,
            key_file: args.key_file.clone(),
        };
        let send = async |mut client: pb::AdminClient<_>| client.db_backup_delete(request.clone()).await;
        let reply = self.grid.call(Kind::Change, DELETE_TIMEOUT, send).await?;
        reply.notes.iter().for_each(|text| note(&printable::text(text)));
        self.print(&reply, || match (reply.stored.len(), args.dry_run) {
            (0, _) => "No backup matches; nothing was deleted\n".to_owned(),
            (_, true) => format!("{}These backups would be deleted. Nothing was changed\n", stored(&reply, self.zone)),
            (count, false) => format!("{}Backups deleted: {count}\n", stored(&reply, self.zone)),
        })?;
        Ok(Exit::Done)
    }

    /// Waits for a started job to end, and reports its result.
    async fn wait_and_report_job(&self, began: pb::DbBackupReply, transfer: &Transfer) -> Result<Exit, Failure> {
        let (ended, outcome) = self.follow_job(began, transfer).await?;
        let is_restored =
            ended.jobs.iter().any(|job| job.run == ended.run && job.work == "restore" && job.state == "done");
        let next = if is_restored { format!("Next: quorate-admin dbOpen {}\n", ended.database) } else { String::new() };
        self.print(&ended, || outcome + &next)?;
        Ok(Exit::Done)
    }

    /// Waits for the job of a reply, unless `-nowait` is given. Returns the last reply, and the outcome as text.
    pub(super) async fn follow_job(
        &self,
        began: pb::DbBackupReply,
        transfer: &Transfer,
    ) -> Result<(pb::DbBackupReply, String), Failure> {
        let (name, run, already) = (printable::text(&began.database).into_owned(), began.run, began.already);
        let (look, notes) = (format!("quorate-admin dbBackup {name}"), began.notes.clone());
        if already {
            note("This job is already running, and keeps its original options");
        }
        notes.iter().for_each(|text| note(&printable::text(text)));
        if transfer.nowait {
            return Ok((began, format!("The job continues in the background. Check its progress: {look}\n")));
        }
        let tables = began.tables.clone();
        let ended = self.await_jobs(began, |job| job.run == run && is_in_progress(job), transfer).await?;
        let ended = pb::DbBackupReply { run, already, notes, tables, ..ended };
        let Some(job) = ended.jobs.iter().find(|job| job.run == run) else {
            return Err(refused("The job was replaced by another one", format!("Check that job: {look}")));
        };
        let hint = match job.work.as_str() {
            "restore" => format!("See the next steps: quorate-admin dbStatus {name}"),
            "verify" => "Take a full backup, then verify that".to_owned(),
            _ => String::new(),
        };
        let good = match (job.state.as_str(), &job.last_good) {
            ("failed", _) => return Err(refused(format!("The job failed: {}", job.message), hint)),
            ("cancelled", _) | (_, None) => return Err(refused("The job was cancelled", hint)),
            (_, Some(good)) => good,
        };
        let epoch = format!("epoch {} of {}", good.epoch, self.zone.event(good.current_ms));
        let (kind, location) = (if good.full { "full" } else { "incremental" }, &job.location);
        let outcome = match job.work.as_str() {
            "restore" => format!("Database {name} is restored to {epoch}\n"),
            "verify" => format!("The backup of {epoch} can be restored\n"),
            work => {
                let more = if work == "continuous" {
                    format!("Continuous backup runs until you cancel it: {look} -to LOCATION -cancel\n")
                } else {
                    String::new()
                };
                format!(
                    "Database {name} is backed up to {location}: {epoch}, {kind}, {} rows, {}\n{more}",
                    good.rows,
                    size(good.bytes)
                )
            }
        };
        Ok((ended, outcome))
    }

    pub(super) async fn await_jobs(
        &self,
        now: pb::DbBackupReply,
        is_awaited: impl Fn(&pb::BackupJob) -> bool,
        transfer: &Transfer,
    ) -> Result<pb::DbBackupReply, Failure> {
        let request = pb::DbBackupRequest { database: now.database.clone(), ..Default::default() };
        let look = async |mut client: pb::AdminClient<_>| client.db_backup(request.clone()).await;
        let hint = format!(
            "The job continues in the background. Check its progress: quorate-admin dbBackup {}",
            printable::text(&now.database)
        );
        let watch = JobWatch { seconds: transfer.wait.unwrap_or(0), hint: &hint, is_fatal: is_about_database };
        let ask = async |_: &_| self.grid.call(Kind::ReadOnly, super::REQUEST_TIMEOUT, look).await;
        watch.follow(now, note_progress, ask, |now| now.jobs.iter().find(|job| is_awaited(job)).map(progress)).await
    }
}

/// The wait for a continuous job ends with its first backup.
fn is_in_progress(job: &pb::BackupJob) -> bool {
    let has_one = job.work == "continuous" && job.last_good.as_ref().is_some_and(|good| good.run == job.run);
    !has_one && !["done", "cancelled", "failed"].contains(&job.state.as_str())
}

fn size(bytes: u64) -> String {
    if bytes < 10 << 20 { format!("{} KiB", bytes.div_ceil(1 << 10)) } else { format!("{} MiB", bytes >> 20) }
}

fn progress(job: &pb::BackupJob) -> String {
    let mut summary = job.state.clone();
    if job.epoch != 0 {
        let all = job.rows.map(|rows| format!(" of {rows}")).unwrap_or_default();
        summary += &format!(", epoch {}: {}{all} rows, {}", job.epoch, job.rows_done, size(job.bytes_done));
    }
    if let Some(seconds) = job.seconds_left {
        summary += &format!(", about {seconds} s left");
    }
    if job.bandwidth != 0 && is_in_progress(job) {
        summary += &format!(", {} MiB/s at most", job.bandwidth);
    }
    if job.message.is_empty() { summary } else { format!("{summary}: {}", job.message) }
}

fn jobs(reply: &pb::DbBackupReply, zone: Zone) -> String {
    if reply.jobs.is_empty() {
        return format!(
            "No backup of database {0} is known. Take one: quorate-admin dbBackup {0} -to LOCATION\n",
            reply.database
        );
    }
    let row = |job: &pb::BackupJob| {
        let (epoch, time) =
            job.last_good.map(|good| (good.epoch.to_string(), zone.event(good.current_ms))).unwrap_or_default();
        let location = match job.folder.is_empty() || job.folder == reply.database {
            true => job.location.clone(),
            false => format!("{} (folder {})", job.location, job.folder),
        };
        vec![location, job.work.clone(), epoch, time, progress(job)]
    };
    let columns = [text("Location"), text("Job"), number("Last good epoch"), text("As of"), text("State")];
    table::render(&columns, &reply.jobs.iter().map(row).collect::<Vec<_>>())
}

fn heading(pb::DatabaseBackups { database, id, folders, .. }: &pb::DatabaseBackups) -> String {
    let mut line = if id.is_empty() { database.clone() } else { format!("{database}@{id}") };
    if folders.iter().any(|folder| folder != database) {
        line += &format!(", in folder {}", folders.join(" and "));
    }
    format!("Database {}\n", printable::text(&line))
}

fn stored_by_database(databases: &[pb::DatabaseBackups], zone: Zone) -> String {
    if databases.is_empty() {
        return "There is no backup at that location\n".to_owned();
    }
    let section = |backups: &pb::DatabaseBackups| heading(backups) + &backup_table(&backups.stored, zone);
    databases.iter().map(section).collect::<Vec<_>>().join("\n")
}

fn stored(reply: &pb::DbBackupReply, zone: Zone) -> String {
    if reply.stored.is_empty() {
        return format!("There is no backup of database {} at that location\n", reply.database);
    }
    backup_table(&reply.stored, zone)
}

/// A table of backups. Long runs of incremental backups are shortened to their first and last ones.
fn backup_table(backups: &[pb::StoredBackup], zone: Zone) -> String {
    const SHOWN: usize = 10;
    let row = |backup: &pb::StoredBackup| {
        let kind = if backup.full { "full" } else { "incremental" };
        // With milliseconds, so that `-time` selects exactly this backup.
        let time = zone.exact(backup.time_ms);
        vec![backup.epoch.to_string(), time, kind.to_owned()]
    };
    let mut rows = Vec::new();
    for chain in backups.chunk_by(|_, next| !next.full) {
        let (first, rest) = chain.split_at(chain.len().min(SHOWN));
        let (hidden, last) = rest.split_at(rest.len().saturating_sub(SHOWN));
        rows.extend(first.iter().map(row));
        rows.extend(
            (!hidden.is_empty())
                .then(|| vec![String::new(), String::new(), format!("{} more; -json lists all", hidden.len())]),
        );
        rows.extend(last.iter().map(row));
    }
    table::render(&[number("Epoch"), text("Time"), text("Kind")], &rows)
}

/// Compares a restore with the revival or eviction that the operator is about to confirm.
pub(super) fn advice(backup: &pb::BackupAdvice, zone: Zone) -> String {
    format!(
        "If you continue, you lose what is listed above and keep all other commits.\n\
         A restore of the backup at {} instead loses every commit after {}, in all tables.\n  \
         You can also continue, restore it beside this database, and copy the lost rows back:\n  {}\n  \
         If you continue, retention keeps that backup until you delete it with dbBackupDelete.\n",
        backup.location,
        zone.event(backup.time_ms),
        backup.command
    )
}

/// `dbStatus -epochs`.
pub(super) fn epochs(reply: &pb::DbEpochsReply, zone: Zone) -> String {
    let shown = |epoch: pb::Epoch| format!("{} of {}", epoch.number, zone.event(epoch.time_ms));
    let range = match (reply.oldest, reply.newest) {
        (Some(oldest), Some(newest)) => {
            format!("Newest epoch: {}\nOldest readable epoch: {}", shown(newest), shown(oldest))
        }
        _ => "No epoch can be read".to_owned(),
    };
    let row = |set: &pb::SetEpochs| {
        let [marked, complete] =
            [set.marked, set.complete].map(|epoch| if epoch == 0 { String::new() } else { epoch.to_string() });
        vec![set.number.to_string(), marked, complete, set.message.clone()]
    };
    let columns = [number("RS"), number("On disk"), number("Complete"), text("Message")];
    let sets = table::render(&columns, &reply.replica_sets.iter().map(row).collect::<Vec<_>>());
    format!("Database {} epochs\n\n{range}\n\n{sets}", reply.database)
}
