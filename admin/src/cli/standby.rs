//! The options of the commands for standby databases.

use std::path::PathBuf;

use clap::Args;

use super::{Transfer, address};

/// The options of `dbStandby`.
#[derive(Debug, Args)]
pub struct StandbyArgs {
    /// Name of the database, or NAME@ID as `dbRestore --list` shows it.
    pub database: String,
    /// Location of the primary's continuous backup.
    #[arg(long, value_name = "LOCATION", required_unless_present = "rejoin")]
    pub from: Option<String>,
    /// Number of replica sets, as in dbCreate. Default: as many as the primary has.
    #[arg(long = "replica-sets", value_name = "N")]
    pub replica_sets: Option<u32>,
    /// After a forced promotion: export the old primary's unshipped rows to this directory on this machine, revert
    /// them, and follow the new primary.
    #[arg(long, value_name = "DIRECTORY", conflicts_with_all = ["from", "replica_sets", "key_file", "bandwidth"])]
    pub rejoin: Option<PathBuf>,
    /// The options shared with dbRestore.
    #[command(flatten)]
    pub transfer: Transfer,
}

/// The options of `dbSwitchover`.
#[derive(Debug, Args)]
pub struct SwitchoverArgs {
    /// Name of the database in both grids.
    pub database: String,
    /// Peer addresses of the standby's grid.
    #[arg(long, required = true, value_name = "HOST:PORT[,…]", value_delimiter = ',', value_parser = address)]
    pub to: Vec<String>,
    /// Certificate directory for the standby's grid. Default: the same as --certificates.
    #[arg(long = "to-certificates", value_name = "DIRECTORY")]
    pub to_certificates: Option<PathBuf>,
    /// The time limit of each step.
    #[command(flatten)]
    pub limit: TimeLimit,
}

/// The options of `dbDemote`.
#[derive(Debug, Args)]
pub struct DemoteArgs {
    /// Name of the database.
    pub database: String,
    /// Location that the standby follows, if the database has several continuous backups.
    #[arg(long, value_name = "LOCATION")]
    pub to: Option<String>,
    /// The time limit.
    #[command(flatten)]
    pub limit: TimeLimit,
}

/// The options of `dbPromote`.
#[derive(Debug, Args)]
pub struct PromoteArgs {
    /// Name of the database.
    pub database: String,
    /// Promote although the primary has not been demoted. Commits that it has not shipped are lost.
    #[arg(long)]
    pub force: bool,
    /// Accept that loss without asking.
    #[arg(long, requires = "force")]
    pub yes: bool,
    /// The time limit.
    #[command(flatten)]
    pub limit: TimeLimit,
}

/// How long a change of roles is waited for.
#[derive(Clone, Copy, Debug, Args)]
pub struct TimeLimit {
    /// Wait for completion (the default), at most SECONDS if given and not 0.
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "0")]
    pub wait: Option<u64>,
}
