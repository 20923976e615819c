//! `gridBackup` and `gridRestore`. Both follow one job for each database, and continue with the others if one fails.

use quorate_proto::admin as pb;

use super::backup::request_timeout;
use super::distribution::refused;
use super::{REQUEST_TIMEOUT, Session, note, show};
use crate::cli::{GridBackupArgs, GridRestoreArgs, Transfer};
use crate::client::{Failure, Kind};
use crate::table::{self, number, text};
use crate::wait::{self, Goal};
use crate::{Exit, printable};

/// The error number with which an older release answers a request without a database.
const NO_DATABASE: u32 = 2;
/// The error number for a feature level that is too low.
const NEEDS_LEVEL: u32 = 32;

impl Session {
    pub(super) async fn grid_backup(&self, args: &GridBackupArgs) -> Result<Exit, Failure> {
        let actions = [
            (args.incremental, "incremental"),
            (args.continuous, "continuous"),
            (args.every.is_some(), "schedule"),
            (args.verify, "verify"),
            (args.cancel, "cancel"),
        ];
        let options = pb::DbBackupRequest {
            location: Some(args.to.clone()),
            action: actions.into_iter().find(|(given, _)| *given).map_or("full", |(_, word)| word).to_owned(),
            key_file: args.transfer.key_file.clone(),
            keep: args.keep,
            keep_seconds: args.keep_hours.map(|hours| u64::from(hours) * 3600),
            bandwidth: args.transfer.bandwidth,
            with_passwords: args.with_passwords,
            every_seconds: args.every.unwrap_or(0),
            offset_seconds: args.start.unwrap_or(0),
            ..Default::default()
        };
        if args.cancel {
            return self.cancel_grid_backup(&options, &args.transfer).await;
        }
        if args.every.is_some() {
            return self.schedule_backups(&options, &args.transfer).await;
        }
        // This comes before the list of databases, so that none is created between the two unnoticed.
        let covers_later = args.continuous && self.cover_later_databases(&options, &args.transfer).await?;
        let mut databases = self.existing_databases().await?;
        for standby in databases.extract_if(.., |database| database.standby.is_some()) {
            note(&format!("Database {} is left out, because it is a standby", printable::text(&standby.name)));
        }
        if databases.is_empty() && !covers_later {
            return Err(refused("The grid has no database to back up", String::new()));
        }
        let (mut replies, mut failed) = (Vec::new(), Vec::new());
        for database in databases {
            let request = pb::DbBackupRequest { database: database.name.clone(), ..options.clone() };
            let send = async |mut client: pb::AdminClient<_>| client.db_backup(request.clone()).await;
            let result = async {
                let began = self.grid.call(Kind::Change, request_timeout(&args.transfer), send).await?;
                // The request has only changed the bandwidth of a running job.
                if began.run == 0 {
                    return Err(refused("Another job is running for that location", String::new()));
                }
                let (ended, outcome) = self.follow_job(began, &args.transfer).await?;
                self.show_unless_json(&outcome);
                Ok(ended)
            };
            replies.extend(unless_refused(&database.name, result.await, &mut failed)?);
        }
        if !failed.is_empty() {
            return Err(refused(format!("The job failed for these databases: {}", failed.join(", ")), String::new()));
        }
        if !args.verify && !args.with_passwords && args.transfer.key_file.is_none() {
            note("These backups contain no passwords. To save them, use -keyFile or -withPasswords");
        }
        let end = match covers_later {
            true => "New databases are backed up too, until you run: quorate-admin gridBackup -to LOCATION -cancel\n",
            false => "",
        };
        self.print(&serde_json::json!({ "databases": replies, "covers_new_databases": covers_later }), || {
            end.to_owned()
        })?;
        Ok(Exit::Done)
    }

    async fn schedule_backups(&self, options: &pb::DbBackupRequest, transfer: &Transfer) -> Result<Exit, Failure> {
        let Some(reply) = self.request_for_grid(options, transfer).await? else {
            let hint = "quorate-admin gridUpgrade -finalize".to_owned();
            return Err(refused("A backup schedule needs feature level 5", hint));
        };
        if !options.with_passwords && options.key_file.is_none() {
            note("These backups contain no passwords. To save them, use -keyFile or -withPasswords");
        }
        self.print(&reply, || self.schedules(&reply))?;
        Ok(Exit::Done)
    }

    /// A line for each schedule.
    pub(super) fn schedules(&self, reply: &pb::DbBackupReply) -> String {
        let line = |schedule: &pb::BackupSchedule| {
            let units = [(3600, "h"), (60, "min")];
            let (size, unit) =
                units.into_iter().find(|(size, _)| schedule.every_seconds.is_multiple_of(*size)).unwrap_or((1, "s"));
            let kept = schedule.keep.map(|count| format!("the last {count}")).into_iter();
            let kept = Vec::from_iter(kept.chain(schedule.keep_seconds.map(|seconds| format!("{} h", seconds / 3600))));
            format!(
                "Every database is backed up to {} every {} {unit}, keeping {}. The next period begins at {}\n",
                printable::text(&schedule.location),
                schedule.every_seconds / size,
                if kept.is_empty() { "all".to_owned() } else { kept.join(" and ") },
                self.zone.ctime(schedule.next_ms),
            )
        };
        reply.schedules.iter().map(line).collect()
    }

    async fn existing_databases(&self) -> Result<Vec<pb::DatabaseStatus>, Failure> {
        let send = async |mut client: pb::AdminClient<_>| client.db_status(pb::DbStatusRequest::default()).await;
        let mut databases = self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, send).await?.databases;
        databases.retain(|database| database.wanted != "destroyed");
        Ok(databases)
    }

    /// Sends a request for the whole grid. `None` if the grid's release or feature level is too old for it.
    async fn request_for_grid(
        &self,
        options: &pb::DbBackupRequest,
        transfer: &Transfer,
    ) -> Result<Option<pb::DbBackupReply>, Failure> {
        let request = pb::DbBackupRequest { whole_grid: true, ..options.clone() };
        let send = async |mut client: pb::AdminClient<_>| client.db_backup(request.clone()).await;
        match self.grid.call(Kind::Change, request_timeout(transfer), send).await {
            Err(Failure::Refused(refusal)) if matches!(refusal.number, NO_DATABASE | NEEDS_LEVEL) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Returns whether the grid will back up the databases that are created from now on.
    async fn cover_later_databases(&self, options: &pb::DbBackupRequest, transfer: &Transfer) -> Result<bool, Failure> {
        let covers = self.request_for_grid(options, transfer).await?.is_some();
        if !covers {
            note(
                "Below feature level 4, databases that are created later are not backed up. Repeat this command after \
                 creating one, and after gridUpgrade -finalize",
            );
        }
        Ok(covers)
    }

    async fn cancel_grid_backup(&self, options: &pb::DbBackupRequest, transfer: &Transfer) -> Result<Exit, Failure> {
        let Some(reply) = self.request_for_grid(options, transfer).await? else {
            let hint = "Cancel each job: quorate-admin dbBackup NAME -to LOCATION -cancel".to_owned();
            return Err(refused("The management instances run a release without gridBackup -cancel", hint));
        };
        for database in self.existing_databases().await?.into_iter().filter(|_| !transfer.nowait) {
            let request = pb::DbBackupRequest { database: database.name, ..Default::default() };
            let send = async |mut client: pb::AdminClient<_>| client.db_backup(request.clone()).await;
            let jobs = self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, send).await?;
            self.await_jobs(jobs, |job| job.state == "cancelling", transfer).await?;
        }
        self.print(&reply, || match reply.already {
            true => "No continuous or scheduled backup to that location is running\n".to_owned(),
            false => "The continuous and scheduled backups to that location are cancelled\n".to_owned(),
        })?;
        Ok(Exit::Done)
    }

    pub(super) async fn grid_restore(&self, args: &GridRestoreArgs) -> Result<Exit, Failure> {
        let request = pb::GridRestoreRequest {
            location: args.from.clone(),
            key_file: args.transfer.key_file.clone(),
            time_ms: args.time,
            bandwidth: args.transfer.bandwidth,
            skip: args.skip.clone(),
            dry_run: args.dry_run,
            with_schedules: false,
        };
        let send = async |mut client: pb::AdminClient<_>| client.grid_restore(request.clone()).await;
        let mut reply = self.grid.call(Kind::Change, request_timeout(&args.transfer), send).await?;
        self.show_unless_json(&self.restore_plan(&reply));
        let when = if args.with_schedules { "after the restore" } else { "only with -withSchedules" };
        for schedule in &reply.schedules {
            self.show_unless_json(&format!("Note: The schedule of a backup to {schedule} is resumed {when}\n"));
        }
        let (mut failed, waits) = (Vec::new(), !args.dry_run && !args.transfer.nowait);
        for database in reply.databases.iter().filter(|_| waits) {
            unless_refused(&database.name, self.finish_restore(database, &args.transfer).await, &mut failed)?;
        }
        if !failed.is_empty() {
            let text = format!("These databases are not restored: {}", failed.join(", "));
            return Err(refused(text, "Fix the cause and repeat the command, which resumes the restore".to_owned()));
        }
        if !reply.missing.is_empty() {
            let text = format!("These databases of the lost grid have no backup here: {}", reply.missing.join(", "));
            return Err(refused(
                text,
                "Restore them from another location with dbRestore, or pass -skip NAME".to_owned(),
            ));
        }
        // An earlier backup would record the databases as closed, and a repetition would then not open them.
        if waits && args.with_schedules {
            let request = pb::GridRestoreRequest { with_schedules: true, ..request.clone() };
            let send = async |mut client: pb::AdminClient<_>| client.grid_restore(request.clone()).await;
            let repeated = self.grid.call(Kind::Change, request_timeout(&args.transfer), send).await?;
            reply.schedules_resumed = repeated.schedules_resumed;
            if !reply.schedules_resumed {
                note("The active management instance is too old for -withSchedules, and has resumed no schedule");
            }
        }
        let end = match (args.dry_run, waits) {
            (true, _) => "Nothing was changed\n",
            (false, false) => {
                "The restores continue in the background. To open the databases, repeat the command without -nowait\n"
            }
            (false, true) if reply.schedules_resumed => {
                "The grid is restored\nNext: start continuous backups again with quorate-admin gridBackup\n"
            }
            (false, true) => "The grid is restored\nNext: start backups again with quorate-admin gridBackup\n",
        };
        self.print(&reply, || end.to_owned())?;
        Ok(Exit::Done)
    }

    fn restore_plan(&self, reply: &pb::GridRestoreReply) -> String {
        let row = |database: &pb::RestoredDatabase| {
            vec![database.name.clone(), self.zone.event(database.time_ms), database.replica_sets.to_string()]
        };
        let columns = [text("Database"), text("Backup of"), number("Replica sets")];
        let mut screen = table::render(&columns, &Vec::from_iter(reply.databases.iter().map(row)));
        if reply.already {
            return screen + "These databases exist already. Their restores are resumed, and no roles are created\n";
        }
        screen +=
            &format!("Roles: {}\nPasswords required: {}\n", reply.roles, if reply.secured { "yes" } else { "no" });
        screen.extend(reply.notes.iter().map(|text| format!("Note: {text}\n")));
        screen
    }

    /// Waits for the restore of a database, and then gives it the state that it had in the lost grid.
    async fn finish_restore(&self, restored: &pb::RestoredDatabase, transfer: &Transfer) -> Result<(), Failure> {
        let (database, seconds) = (|| restored.name.clone(), transfer.wait.unwrap_or(0));
        let request = pb::DbBackupRequest { database: database(), ..Default::default() };
        let send = async |mut client: pb::AdminClient<_>| client.db_backup(request.clone()).await;
        let jobs = self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, send).await?;
        let run = jobs.jobs.iter().find(|job| job.work == "restore").map_or(0, |job| job.run);
        self.show_unless_json(&self.follow_job(pb::DbBackupReply { run, ..jobs }, transfer).await?.1);

        let request = pb::DbStatusRequest { database: Some(database()) };
        let send = async |mut client: pb::AdminClient<_>| client.db_status(request.clone()).await;
        let status = self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, send).await?;
        // An earlier run of the command has got this far.
        if status.databases.iter().any(|status| status.wanted == "open") {
            return Ok(());
        }
        if restored.durability == 0 {
            let request = pb::DbDurabilityRequest { database: database(), durability: 0 };
            let send = async |mut client: pb::AdminClient<_>| client.db_durability(request.clone()).await;
            self.grid.call(Kind::Change, REQUEST_TIMEOUT, send).await?;
        }
        if restored.open {
            let request = pb::DbOpenRequest { database: database() };
            let send = async |mut client: pb::AdminClient<_>| client.db_open(request.clone()).await;
            let opened = self.grid.call(Kind::Change, REQUEST_TIMEOUT, send).await?;
            wait::until_done(&self.grid, &opened, Goal::Open, seconds, super::note_progress).await?;
        } else {
            self.show_unless_json(&format!(
                "It was not open in the lost grid. To open it: quorate-admin dbOpen {}\n",
                database()
            ));
        }
        Ok(())
    }

    fn show_unless_json(&self, text: &str) {
        if !self.json {
            // The remaining databases matter even if the output is closed.
            drop(show(text));
        }
    }
}

/// Reports a refusal for one database and adds its name to `failed`. Other failures end the command.
fn unless_refused<T>(name: &str, result: Result<T, Failure>, failed: &mut Vec<String>) -> Result<Option<T>, Failure> {
    let Err(Failure::Refused(refusal)) = result else { return result.map(Some) };
    let name = printable::text(name).into_owned();
    note(&format!("Database {name}: {}", refusal.text));
    failed.push(name);
    Ok(None)
}
