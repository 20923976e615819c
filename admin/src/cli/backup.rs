//! The grammar of the commands for backups and restores.

use clap::Args;

use crate::zone::Zone;

/// Without options, `dbBackup` shows the backups and restores of a database, and how far they are.
#[derive(Debug, Args)]
pub struct BackupArgs {
    /// Name of the database.
    pub database: String,
    /// Backup location: a directory on the management instances, s3://BUCKET/PATH, gs://BUCKET/PATH or
    /// az://CONTAINER/PATH.
    #[arg(long, value_name = "LOCATION")]
    pub to: Option<String>,
    /// Back up only the changes since the last backup at the location. The first such backup is full.
    #[arg(long, group = "action", requires = "to")]
    pub incremental: bool,
    /// Take an incremental backup every second in which data changes, until --cancel.
    #[arg(long, group = "action", requires = "to")]
    pub continuous: bool,
    /// Instead of taking a backup, read back everything that restoring the latest one needs.
    #[arg(long, group = "action", requires = "to")]
    pub verify: bool,
    /// With --verify: check the backup of this epoch instead.
    #[arg(long, value_name = "N", requires = "verify")]
    pub epoch: Option<u64>,
    /// Pause the backups and restores for the location, or all of them without --to.
    #[arg(long, group = "action")]
    pub pause: bool,
    /// Resume paused backups and restores.
    #[arg(long, group = "action")]
    pub resume: bool,
    /// Cancel running backups and restores. If the location has none, stop tracking it; its backups are kept.
    #[arg(long, group = "action")]
    pub cancel: bool,
    /// Afterwards delete older backups, keeping the latest N full backups and their incrementals.
    #[arg(long, value_name = "N", requires = "to", conflicts_with_all = ["verify", "pause", "resume", "cancel"],
        value_parser = clap::value_parser!(u32).range(1..))]
    pub keep: Option<u32>,
    /// Afterwards delete older backups, keeping those needed to restore to any time in the last HOURS.
    #[arg(long = "keep-hours", value_name = "HOURS", requires = "to", conflicts_with_all = ["verify", "pause", "resume", "cancel"])]
    pub keep_hours: Option<u32>,
    /// Make dbStatus warn when the location's last successful backup is older than HOURS; 0 means never.
    #[arg(long = "warn-after", value_name = "HOURS", requires = "to", conflicts_with_all = ["verify", "pause", "resume", "cancel"])]
    pub warn_after: Option<u32>,
    /// Save the password verifiers of roles even without --key-file. Encrypted backups always contain them.
    #[arg(long = "with-passwords", requires = "to", conflicts_with_all = ["verify", "pause", "resume", "cancel"])]
    pub with_passwords: bool,
    /// The options shared with dbRestore.
    #[command(flatten)]
    pub transfer: Transfer,
}

/// Makes a new database, loaded and not open yet.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// Name of the database that was backed up, or NAME@ID as `--list` shows it. Omit it to list all databases.
    #[arg(required_unless_present = "list")]
    pub database: Option<String>,
    /// Backup location, as given to `dbBackup --to`.
    #[arg(long, value_name = "LOCATION")]
    pub from: String,
    /// Name of the new database. Default: the original name.
    #[arg(long = "as", value_name = "NAME")]
    pub new_name: Option<String>,
    /// Restore only this table into the new database, as TABLE or SCHEMA.TABLE; may be repeated.
    #[arg(long = "table", value_name = "NAME", requires = "new_name")]
    pub tables: Vec<String>,
    /// Restore the backup of this epoch. Default: the latest backup.
    #[arg(long, value_name = "N")]
    pub epoch: Option<u64>,
    /// Restore the last backup at or before this time, such as '2026-12-24 14:03'. Local time unless it has a UTC
    /// offset.
    #[arg(long, conflicts_with = "epoch", value_parser = |text: &str| Zone::of_operator().parse(text))]
    pub time: Option<i64>,
    /// Number of replica sets, as in dbCreate. Default: as many as the database had at the time of the backup.
    #[arg(long = "replica-sets", value_name = "N")]
    pub replica_sets: Option<u32>,
    /// List the backups at the location instead of restoring.
    #[arg(long, conflicts_with_all = ["new_name", "epoch", "time", "replica_sets"])]
    pub list: bool,
    /// The options shared with dbBackup.
    #[command(flatten)]
    pub transfer: Transfer,
}

/// The options of `dbBackupDelete`.
#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// Name of the database that was backed up, or NAME@ID as `dbRestore --list` shows it. It need not exist any more.
    pub database: String,
    /// Backup location, as given to `dbBackup --to`.
    #[arg(long, value_name = "LOCATION")]
    pub from: String,
    /// Delete the backups before this time, except those that later ones build on. The latest backup is kept.
    #[arg(long, value_name = "TIME", required_unless_present = "all", conflicts_with = "all",
        value_parser = |text: &str| Zone::of_operator().parse(text))]
    pub before: Option<i64>,
    /// Delete all backups of the database at the location.
    #[arg(long)]
    pub all: bool,
    /// Encryption key, with which the backups of renamed databases are told apart.
    #[arg(long = "key-file", value_name = "PATH")]
    pub key_file: Option<String>,
    /// List the backups that would be deleted, and delete nothing.
    #[arg(long = "dry-run")]
    pub dry_run: bool,
}

/// A period in seconds.
fn period(text: &str) -> Result<u32, String> {
    let (number, unit) = text.split_at(text.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(text.len()));
    let units = [("s", 1), ("min", 60), ("h", 3600), ("d", 86_400)];
    let seconds = units
        .into_iter()
        .find(|(name, _)| *name == unit)
        .and_then(|(_, factor)| number.parse::<u32>().ok()?.checked_mul(factor));
    seconds
        .filter(|seconds| *seconds > 0)
        .ok_or_else(|| "give a number above 0 with s, min, h or d, such as 24h".to_owned())
}

/// A time of day in seconds.
fn time_of_day(text: &str) -> Result<u32, String> {
    let time = chrono::NaiveTime::parse_from_str(text, "%H:%M").map_err(|_| "give a time such as 02:30".to_owned())?;
    Ok(chrono::Timelike::num_seconds_from_midnight(&time))
}

/// The options of `gridBackup`.
#[derive(Debug, Args)]
pub struct GridBackupArgs {
    /// Backup location, as in dbBackup.
    #[arg(long, value_name = "LOCATION")]
    pub to: String,
    /// Back up only the changes since each database's last backup at the location.
    #[arg(long, group = "action")]
    pub incremental: bool,
    /// Start a continuous backup of each database, including those that are created later.
    #[arg(long, group = "action")]
    pub continuous: bool,
    /// Schedule a full backup of every database once in each TIME, such as 24h or 30min. The first one begins now.
    #[arg(long, value_name = "TIME", group = "action", value_parser = period)]
    pub every: Option<u32>,
    /// With --every: a time of day in UTC at which a backup begins. Default: 00:00.
    #[arg(long, value_name = "HH:MM", requires = "every", value_parser = time_of_day)]
    pub start: Option<u32>,
    /// End the continuous and scheduled backups to the location, also for later databases. Stored backups are kept.
    #[arg(long, group = "action", conflicts_with_all = ["keep", "keep_hours", "with_passwords"])]
    pub cancel: bool,
    /// Instead of taking backups, read back the latest one of each database.
    #[arg(long, group = "action", conflicts_with_all = ["keep", "keep_hours", "with_passwords"])]
    pub verify: bool,
    /// Afterwards delete older backups, keeping the latest N full backups and their incrementals.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub keep: Option<u32>,
    /// Afterwards delete older backups, keeping those needed to restore to any time in the last HOURS.
    #[arg(long = "keep-hours", value_name = "HOURS")]
    pub keep_hours: Option<u32>,
    /// Save the password verifiers of roles even without --key-file. Encrypted backups always contain them.
    #[arg(long = "with-passwords")]
    pub with_passwords: bool,
    /// The options that it shares with dbBackup.
    #[command(flatten)]
    pub transfer: Transfer,
}

/// The options of `gridRestore`.
#[derive(Debug, Args)]
pub struct GridRestoreArgs {
    /// Backup location, as given to `gridBackup --to` or `dbBackup --to`.
    #[arg(long, value_name = "LOCATION")]
    pub from: String,
    /// Restore each database's last backup at or before this time. Roles and revocations are always the latest.
    #[arg(long, value_parser = |text: &str| Zone::of_operator().parse(text))]
    pub time: Option<i64>,
    /// Leave out the backups of this database; may be repeated.
    #[arg(long, value_name = "NAME")]
    pub skip: Vec<String>,
    /// Also resume the backup schedules of the lost grid. Leave it out if that grid still runs.
    #[arg(long = "with-schedules", conflicts_with = "nowait")]
    pub with_schedules: bool,
    /// Show what would be restored, and change nothing. Works in any grid.
    #[arg(long = "dry-run")]
    pub dry_run: bool,
    /// The options that it shares with dbRestore.
    #[command(flatten)]
    pub transfer: Transfer,
}

/// How backups are written or read, and how long that is waited for.
#[derive(Debug, Args)]
pub struct Transfer {
    /// Encryption key: a file on the management instances with at least 32 random bytes.
    #[arg(long = "key-file", value_name = "PATH")]
    pub key_file: Option<String>,
    /// Limit the transfer to this many MiB per second; 0 means no limit. Without a location, applies to running jobs.
    #[arg(long, value_name = "MIB")]
    pub bandwidth: Option<u32>,
    /// Wait for completion (the default), at most SECONDS if given and not 0.
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "0")]
    pub wait: Option<u64>,
    /// Return immediately.
    #[arg(long, conflicts_with = "wait")]
    pub nowait: bool,
}

impl BackupArgs {
    /// The value in the gRPC request.
    #[must_use]
    pub fn action(&self) -> &'static str {
        let actions = [
            (self.incremental, "incremental"),
            (self.continuous, "continuous"),
            (self.verify, "verify"),
            (self.pause, "pause"),
            (self.resume, "resume"),
            (self.cancel, "cancel"),
            (self.to.is_some(), "full"),
        ];
        actions.into_iter().find(|(given, _)| *given).map_or("", |(_, word)| word)
    }
}
