//! The grammar of `dbBackup` and `dbRestore`.

use clap::Args;

use crate::zone::Zone;

/// Without options, `dbBackup` shows the backups and restores of a database, and how far they are.
#[derive(Debug, Args)]
pub struct BackupArgs {
    /// Name of the database.
    pub database: String,
    /// A directory that the management instances have, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH.
    #[arg(long, value_name = "LOCATION")]
    pub to: Option<String>,
    /// Only what has changed since the last one there, if that was taken in this way too.
    #[arg(long, group = "action", requires = "to")]
    pub incremental: bool,
    /// Go on with such ones, every second in which something changes, until -cancel.
    #[arg(long, group = "action", requires = "to")]
    pub continuous: bool,
    /// Take none: read the newest back, with all that it needs.
    #[arg(long, group = "action", requires = "to")]
    pub verify: bool,
    /// Read back that of this epoch instead.
    #[arg(long, value_name = "N", requires = "verify")]
    pub epoch: Option<u64>,
    /// Hold backups and restores where they are: those of the location, or all.
    #[arg(long, group = "action")]
    pub pause: bool,
    /// Let them go on.
    #[arg(long, group = "action")]
    pub resume: bool,
    /// End them. If none is under way for the location, forget it; its backups stay.
    #[arg(long, group = "action")]
    pub cancel: bool,
    /// Then delete all but the newest N full backups there, and those that build on them.
    #[arg(long, value_name = "N", requires = "to", conflicts_with_all = ["verify", "pause", "resume", "cancel"],
        value_parser = clap::value_parser!(u32).range(1..))]
    pub keep: Option<u32>,
    /// Likewise all but what it takes to restore the database as it was at any time of the last so many hours.
    #[arg(long = "keep-hours", value_name = "HOURS", requires = "to", conflicts_with_all = ["verify", "pause", "resume", "cancel"])]
    pub keep_hours: Option<u32>,
    /// dbStatus warns when the last good backup there is so many hours old; 0: never.
    #[arg(long = "warn-after", value_name = "HOURS", requires = "to", conflicts_with_all = ["verify", "pause", "resume", "cancel"])]
    pub warn_after: Option<u32>,
    /// What it has in common with dbRestore.
    #[command(flatten)]
    pub transfer: Transfer,
}

/// Makes a new database, loaded and not open yet.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// Name of the database that was backed up.
    pub database: String,
    /// As -to of dbBackup.
    #[arg(long, value_name = "LOCATION")]
    pub from: String,
    /// Name of the new database. Default: the same.
    #[arg(long = "as", value_name = "NAME")]
    pub new_name: Option<String>,
    /// The backup of this epoch. Default: the newest.
    #[arg(long, value_name = "N")]
    pub epoch: Option<u64>,
    /// The last backup at or before this time: '2026-12-24 14:03', in your zone unless it names an offset.
    #[arg(long, conflicts_with = "epoch", value_parser = |text: &str| Zone::of_operator().parse(text))]
    pub time: Option<i64>,
    /// Number of replica sets, as in dbCreate; it need not be what it was.
    #[arg(long = "replica-sets", value_name = "N")]
    pub replica_sets: Option<u32>,
    /// Only show which backups are there.
    #[arg(long, conflicts_with_all = ["new_name", "epoch", "time", "replica_sets"])]
    pub list: bool,
    /// What it has in common with dbBackup.
    #[command(flatten)]
    pub transfer: Transfer,
}

/// How backups are written or read, and how long that is waited for.
#[derive(Debug, Args)]
pub struct Transfer {
    /// A file of the management instances with at least 32 random bytes, by which backups are encrypted.
    #[arg(long = "key-file", value_name = "PATH")]
    pub key_file: Option<String>,
    /// The most MiB a second to or from the location; 0: no limit. Without a location, for what is under way.
    #[arg(long, value_name = "MIB")]
    pub bandwidth: Option<u32>,
    /// Wait until it is done, or for so many seconds; 0: no limit. This is the default.
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "0")]
    pub wait: Option<u64>,
    /// Return at once.
    #[arg(long, conflicts_with = "wait")]
    pub nowait: bool,
}

impl BackupArgs {
    /// The word of the protocol.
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
