//! The grammar of the command line. Doc comments are the help texts; [`help`] adds groups and examples.

mod backup;
mod distribution;
mod export;
pub mod help;
mod model;
mod standby;
mod supervision;

pub use backup::{BackupArgs, DeleteArgs, GridBackupArgs, GridRestoreArgs, RestoreArgs, Transfer};
use clap::{Args, Parser, Subcommand};
pub use distribution::{ConfirmArgs, DistributeArgs};
pub use export::{ExportArgs, ImportArgs, Tables};
pub use model::{InstallationArgs, ModelCommand, VersionArgs};
use quorate_proto::DEFAULT_PEER_PORT;
pub use standby::{DemoteArgs, PromoteArgs, StandbyArgs, SwitchoverArgs};
pub use supervision::ExecArgs;

use crate::style::Colour;

/// Names the variable that is used when `--at` is not given.
pub const AT_VARIABLE: &str = "QUORATE_AT";

/// Administer a Quorate grid.
#[derive(Debug, Parser)]
#[command(name = "quorate-admin", version, arg_required_else_help = true)]
pub struct Cli {
    /// Peer addresses of the instances to contact. Default: QUORATE_AT, or else 127.0.0.1:7510.
    ///
    /// Any instance forwards commands to the active management instance. Addresses are tried in order; one that does
    /// not respond within 0.4 s is tried last.
    #[arg(long, global = true, value_name = "HOST:PORT[,…]", value_delimiter = ',', default_values_t = default_at(),
        value_parser = address, hide_default_value = true)]
    pub at: Vec<String>,
    /// Certificate directory for a grid with TLS, as created by `quorate cert operator`.
    ///
    /// If the directory contains only ca.crt, you authenticate with --user and PGPASSWORD instead.
    #[arg(long, global = true, value_name = "DIRECTORY", env = "QUORATE_CERTIFICATES")]
    pub certificates: Option<std::path::PathBuf>,
    /// Role for dbExport and dbImport, and for every command if you have no certificate. The password is read from
    /// PGPASSWORD.
    #[arg(long, global = true, value_name = "ROLE", env = "PGUSER", default_value = "quorate")]
    pub user: String,
    /// Print the result as one JSON document.
    ///
    /// Errors are printed as `{"error": {"number", "text", "hint", "exit_code"}}`, in addition to the message on
    /// standard error. Usage errors are text only. Without --json, control characters in the output are escaped.
    #[arg(long, global = true)]
    pub json: bool,
    /// Repeat a read-only command every SECONDS (default 2) until interrupted.
    #[arg(long, global = true, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "2",
        value_parser = clap::value_parser!(u64).range(1..))]
    pub watch: Option<u64>,
    /// When to color the output.
    #[arg(long, global = true, value_name = "WHEN", default_value = "auto")]
    pub color: Colour,
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

/// Validates `HOST:PORT`.
fn address(text: &str) -> Result<String, String> {
    let Some((host, port)) = text.rsplit_once(':') else { return Err("the port is missing: HOST:PORT".to_owned()) };
    if host.is_empty() || host.contains('/') {
        return Err("the host is missing: HOST:PORT".to_owned());
    }
    match port.parse::<u16>() {
        Ok(1..) => Ok(text.to_owned()),
        Ok(0) | Err(_) => Err("the port must be a number from 1 to 65535".to_owned()),
    }
}

fn default_at() -> Vec<String> {
    match std::env::var(AT_VARIABLE) {
        Ok(value) if !value.is_empty() => value.split(',').map(str::to_owned).collect(),
        _ => vec![format!("127.0.0.1:{DEFAULT_PEER_PORT}")],
    }
}

/// The commands of `quorate-admin`.
#[derive(Debug, Subcommand)]
#[command(rename_all = "camelCase")]
pub enum Command {
    /// Create a grid from the instances that are waiting for one.
    ///
    /// Run this once. Every instance in management_peers must be running, with the same list and a unique name (the
    /// keys host and instance). Otherwise nothing is created, and the error names the configuration to change.
    GridCreate {
        /// Name of the grid.
        name: String,
        /// Number of copies of every row: 1, 2 (plus a witness), 3 or 5.
        #[arg(short, long, default_value_t = 3)]
        k: u32,
    },
    /// Turn on password authentication and set a superuser's password.
    ///
    /// Sessions that were accepted without a password are terminated. Authentication cannot be turned off again. Run
    /// the command again to reset a lost superuser password.
    GridSecure {
        /// Name of the superuser role. It is created if it does not exist.
        #[arg(long, value_name = "NAME", default_value = "postgres")]
        superuser: String,
        /// Read the password from the first line of this file. Default: generate one and print it once.
        #[arg(long, value_name = "FILE")]
        password_file: Option<std::path::PathBuf>,
    },
    /// Revoke a certificate permanently on all instances.
    GridRevoke {
        /// Key fingerprint of the certificate, as printed by `quorate cert show` and in the audit log.
        key: String,
    },
    /// Show or change the options of the grid.
    ///
    /// A new grid has them on. An upgraded grid has them off, and can change them once its upgrade is finalized.
    GridOptions {
        /// With postgresql, log_statement, log_min_duration_statement and temp_file_limit take effect, and ALTER ROLE
        /// ... SET applies to all databases. With legacy, they are ignored, and it applies to the current database.
        #[arg(long, value_name = "MODE", value_parser = ["postgresql", "legacy"])]
        settings: Option<String>,
        /// Rebuild the elements of an instance on other hosts once it has been down for this many seconds; 0 for never.
        #[arg(long = "rebuild-after", value_name = "SECONDS")]
        rebuild_after: Option<u32>,
    },
    /// Show the grid and the status of its instances.
    ///
    /// Also shows which instances manage the grid. "Model version" counts every change of the grid's state; it is
    /// unrelated to the versions that modelList shows.
    GridDisplay,
    /// Show the grid's event log, oldest first.
    ///
    /// Events are operators' commands, instances going up or down, and every status change of an element with its
    /// cause.
    GridEvents {
        /// Show the last N events. The grid keeps 1000.
        #[arg(long, value_name = "N", default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=1000))]
        last: u32,
    },
    /// Print diagnostics for a bug report, as one JSON document.
    ///
    /// It has the status of management, instances, databases and elements, with events, failovers and the findings of
    /// configCheck. It has names and addresses, but no rows, statements or secrets. A part that is unavailable is
    /// replaced by its error.
    GridDiagnose,
    /// Show the progress of a rolling upgrade, or finalize it.
    ///
    /// Lists the feature level that each instance's binary supports, and what remains to be done.
    GridUpgrade {
        /// Finalize the upgrade once every instance runs the new version. Older versions are refused afterwards.
        #[arg(long)]
        finalize: bool,
        /// Also set the placement of new databases. A new grid has auto, and an upgraded one keeps hash until then.
        #[arg(long, value_name = "MODE", requires = "finalize", value_parser = ["hash", "auto"])]
        placement: Option<String>,
    },
    /// Show role, term, log position and lag of each management instance.
    ///
    /// Works without a majority of the management instances. Exits with 3 if none is active.
    MgmtStatus,
    /// Diagnose the management instances and print the commands that repair them.
    ///
    /// Works without a majority of the management instances. Exits with 3 if none is active.
    MgmtExamine,
    /// Make a standby the active management instance.
    MgmtActiveSwitch {
        /// HOST[.INSTANCE]. Default: the instance at the first address of --at.
        instance: Option<String>,
    },
    /// Make a running instance a standby management instance.
    ///
    /// The standby votes once it has caught up. You can add standbys up to a total of five management instances.
    MgmtStandbyStart {
        /// HOST[.INSTANCE]. Default: the instance at the first address of --at.
        instance: Option<String>,
    },
    /// Remove a standby, running or lost, from the management instances.
    ///
    /// Its process and its elements keep running.
    MgmtStandbyStop {
        /// HOST[.INSTANCE]. Default: the instance at the first address of --at, or its only standby if it is active.
        instance: Option<String>,
    },
    /// Recover management after its majority is permanently lost.
    ///
    /// Makes the instance at the first address of --at the only management instance. Without --force, the command only
    /// shows what would be lost. Do not use it during a network partition.
    MgmtActiveStart {
        /// Proceed, discarding any changes that only the lost instances knew about.
        #[arg(long)]
        force: bool,
    },
    /// Add a planned instance to the model.
    ///
    /// This starts no process. Once the change is applied, no elements move until you have started the instance.
    InstanceCreate {
        /// Host of the instance.
        #[arg(value_name = "HOST", required_unless_present = "host", conflicts_with = "host")]
        on: Option<String>,
        /// Host of the instance, as an alternative to the HOST argument.
        #[arg(long)]
        host: Option<String>,
        /// Data directory of the instance.
        #[arg(long, value_name = "DIRECTORY")]
        location: Option<String>,
        /// Installation that the instance runs from. Default: the host's only installation.
        #[arg(long, value_name = "NAME")]
        installation: Option<String>,
        /// Name of the instance on its host. Default: instance1.
        #[arg(long, value_name = "NAME")]
        instance: Option<String>,
        /// Whether the instance stores data or only manages the grid.
        #[arg(long = "type", value_name = "TYPE", default_value = "data", value_parser = ["data", "management"])]
        kind: String,
        /// Whether and how it is carried out.
        #[command(flatten)]
        apply: ApplyArgs,
    },
    /// Remove an instance, running or lost, from the grid.
    ///
    /// Changes the draft model. When it is applied, the instance's elements move to other instances first.
    InstanceDelete {
        /// The instance to remove: HOST[.INSTANCE].
        instance: String,
        /// Whether and how it is carried out.
        #[command(flatten)]
        apply: ApplyArgs,
    },
    /// Replace an instance, running or lost, with a new one.
    ///
    /// Combines instanceDelete and instanceCreate. After applying the change, start the new instance with an empty data
    /// directory.
    InstanceReplace {
        /// The instance to replace: HOST[.INSTANCE].
        old: String,
        /// Host of the new instance. Default: the old instance's host.
        #[arg(long)]
        host: Option<String>,
        /// Name of the new instance. Default: the old instance's name.
        #[arg(long, value_name = "NAME")]
        instance: Option<String>,
        /// Whether and how it is carried out.
        #[command(flatten)]
        apply: ApplyArgs,
    },
    /// Change the number of copies of every row.
    ///
    /// Changes the draft model. When it is applied, all databases are converted online; they must be loaded.
    GridModify {
        /// Number of copies of every row: 1, 2 (plus a witness), 3 or 5.
        #[arg(short, long)]
        k: u32,
        /// Whether and how it is carried out.
        #[command(flatten)]
        apply: ApplyArgs,
    },
    /// The commands for hosts, installations and versions.
    #[command(flatten)]
    Model(ModelCommand),
    /// Apply the draft model to the grid.
    ///
    /// Commands such as instanceCreate and gridModify edit a draft that all operators share. This command applies the
    /// whole draft. It installs nothing and starts no process.
    ModelApply {
        /// Show the planned steps without changing anything.
        #[arg(long = "dry-run", conflicts_with = "wait")]
        dry_run: bool,
        /// Discard the draft instead of applying it.
        #[arg(long, conflicts_with_all = ["dry_run", "wait"])]
        discard: bool,
        /// Whether to wait.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Show or control the rebalancing of elements across instances.
    ///
    /// Without options, shows the current move, the elements and preferred leaders of each instance, and the planned
    /// steps.
    GridBalance {
        /// Rebalance the elements, and resume paused moves.
        #[arg(long, group = "steering")]
        start: bool,
        /// Pause all moves until --start.
        #[arg(long, group = "steering", conflicts_with = "wait")]
        pause: bool,
        /// Cancel the current move and all applied changes that have not finished.
        #[arg(long, group = "steering")]
        cancel: bool,
        /// Limit moves to this many MiB per second from now on; 0 means no limit.
        #[arg(long, value_name = "MIB")]
        bandwidth: Option<u32>,
        /// Whether to wait.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Stop an instance.
    ///
    /// Refused if a replica set or the management instances would lose their majority.
    InstanceStop {
        /// The instance to stop: HOST[.INSTANCE].
        instance: String,
        /// First transfer its leaderships and let open transactions finish, as SIGTERM does.
        #[arg(long)]
        drain: bool,
        /// Stop it even if that costs a majority.
        #[arg(long)]
        force: bool,
        /// Whether to wait.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Start, stop, restart or inspect instances through their supervisors.
    ///
    /// Works without a majority of the management instances. Unlike instanceStop, it does not check that a majority
    /// stays up. A stopped instance stays stopped until you start it. A restart returns when the instance is as ready
    /// as before.
    InstanceExec(ExecArgs),
    /// Show leader changes with their causes and timings, oldest first.
    ///
    /// Works without a majority of the management instances.
    FailoverLog {
        /// Show the last N leader changes. Each instance keeps 1000.
        #[arg(long, value_name = "N", default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..))]
        last: u32,
    },
    /// Check the current configuration files of all instances.
    ///
    /// Works without a majority of the management instances.
    ConfigCheck,
    /// Move the leadership of a database's replica sets to an instance.
    ///
    /// The instance stays their leader until the grid is next rebalanced. Refused if it is down, leaving, not loaded or
    /// lagging, or if its disk is hanging or nearly full.
    DbSwitch {
        /// Name of the database.
        database: String,
        /// The new leader: HOST[.INSTANCE].
        instance: String,
        /// Move only replica set N; may be repeated. Default: all sets with a copy on the instance.
        #[arg(long, value_name = "N")]
        only: Vec<u32>,
        /// Wait at most SECONDS for the transfer; 0 means no limit.
        #[arg(long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "0", default_value = "60")]
        wait: u64,
    },
    /// Show the version and location of this program.
    Version,
    /// Create a database on all data instances and load it.
    ///
    /// Clients can connect after dbOpen.
    DbCreate {
        /// Name of the database.
        database: String,
        /// Number of replica sets (partitions). Default: the number of data instances divided by k, or one per data
        /// instance if the data space groups differ in size.
        #[arg(long = "replica-sets", value_name = "N")]
        replica_sets: Option<u32>,
        /// Default isolation level of its sessions. Default: serializable. Most applications expect readCommitted.
        #[arg(long, value_name = "LEVEL", conflicts_with = "instance", value_parser = ["serializable", "repeatableRead", "readCommitted"])]
        isolation: Option<String>,
        /// Where new tables start: hash spreads their rows, and auto keeps them in one replica set.
        /// Default: hash with --replica-sets, and otherwise the grid's default.
        #[arg(long, value_name = "MODE", conflicts_with = "instance", value_parser = ["hash", "auto"])]
        placement: Option<String>,
        /// Retry a failed creation on this instance only: HOST[.INSTANCE].
        #[arg(long, value_name = "INSTANCE", conflicts_with = "replica_sets")]
        instance: Option<String>,
        /// Whether to wait.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Load a database on all its instances.
    ///
    /// Run it again to retry elements that failed to load.
    DbLoad {
        /// Name of the database.
        database: String,
        /// Retry failed elements on this instance only: HOST[.INSTANCE].
        #[arg(long, value_name = "INSTANCE")]
        instance: Option<String>,
        /// Whether to wait.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Choose whether commits are synced to disk before they are acknowledged.
    ///
    /// At durability 0, a power failure on most copies of a replica set loses the commits since the last epoch.
    DbDurability {
        /// Name of the database.
        database: String,
        /// 1: sync before acknowledging a commit. 0: sync by the next epoch.
        #[arg(value_parser = clap::value_parser!(u32).range(0..=1))]
        durability: u32,
        /// Wait at most SECONDS for the change to take effect; 0 means no limit.
        #[arg(long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "0", default_value = "0")]
        wait: u64,
    },
    /// Allow clients to connect to a loaded database.
    ///
    /// Run it again to retry elements that failed to open.
    DbOpen {
        /// Name of the database.
        database: String,
        /// Whether to wait.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Refuse new connections to a database.
    ///
    /// Existing sessions continue, and the database stays loaded.
    DbClose {
        /// Name of the database.
        database: String,
        /// Whether to wait.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Unload a closed database from memory.
    ///
    /// Refused while the database is open, is closing or has sessions.
    DbUnload {
        /// Name of the database.
        database: String,
        /// Close the database and terminate its sessions (SQLSTATE 57P01) first.
        #[arg(long)]
        force: bool,
        /// Whether to wait.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Terminate the sessions of a database.
    ///
    /// Close the database first, or new sessions can connect. Choose exactly one of the three modes.
    DbDisconnect {
        /// Name of the database.
        database: String,
        /// How.
        #[command(flatten)]
        mode: ModeArgs,
        /// Whether to wait.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Show the progress of the last dbDisconnect on each instance.
    DbDisconnectStatus {
        /// Name of the database.
        database: String,
    },
    /// Permanently delete an unloaded database and all its data.
    ///
    /// From feature level 2, the name can be reused as soon as only instances that are down still have files of the
    /// database. Those leftovers are then listed as DATABASE~N.
    DbDestroy {
        /// Name of the database.
        database: String,
        /// Keep the database, and delete only its evicted or replaced elements on this instance: HOST[.INSTANCE].
        #[arg(long, value_name = "INSTANCE")]
        instance: Option<String>,
        /// Whether to wait.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Add, remove, move or evict the replica sets of a database.
    ///
    /// The database stays online. Changes are pending until --apply, which waits for completion unless you pass
    /// --nowait.
    DbDistribute(DistributeArgs),
    /// Rebuild replica sets that have permanently lost their majority.
    ///
    /// Each set is rebuilt from its best surviving copy, so recent commits can be lost. The command shows what would be
    /// lost, asks for confirmation, and waits for completion unless you pass --nowait. Make sure that the lost machines
    /// are off.
    DbRevive {
        /// Name of the database.
        database: String,
        /// Revive only replica set N; may be repeated.
        #[arg(long, value_name = "N")]
        only: Vec<u32>,
        /// Accept a copy that lags by more than outcome_retention.
        #[arg(long)]
        force: bool,
        /// Show what would be lost without changing anything.
        #[arg(long = "dry-run")]
        dry_run: bool,
        /// How to go about it.
        #[command(flatten)]
        manner: ConfirmArgs,
    },
    /// Back up a running database, or show, control or verify its backups.
    ///
    /// A backup is a consistent snapshot, and is full unless you choose otherwise. Without options, the command shows
    /// the progress of the database's backups and restores. Directories, key files and credentials are those of the
    /// management instances.
    DbBackup(BackupArgs),
    /// Create a new database from a backup.
    ///
    /// The backup may come from another grid. The new database is loaded but not open. Use dbBackup to watch, pause or
    /// cancel a restore.
    DbRestore(RestoreArgs),
    /// Delete backups of a database.
    ///
    /// Also deletes backups that retention keeps: the last one before an eviction, revival or rollback, and those of
    /// an earlier database with the same name.
    DbBackupDelete(DeleteArgs),
    /// Back up all databases to one location.
    ///
    /// Runs dbBackup for each database in turn, and fails if one of them fails. Only a continuous backup includes
    /// databases that are created later.
    GridBackup(GridBackupArgs),
    /// Restore all databases, roles and revocations of a lost grid into a new grid.
    ///
    /// The new grid must have no databases. It is secured if the lost grid was. Databases that were open are opened
    /// when their restore is complete. Repeat the command to resume it.
    GridRestore(GridRestoreArgs),
    /// Create a read-only standby of a database in another grid.
    ///
    /// It is restored from the primary's continuous backup, opened, and then applies each new increment. Repeat the
    /// command to resume it.
    DbStandby(StandbyArgs),
    /// Swap the roles of a primary and its standby, without losing a commit.
    ///
    /// Runs dbDemote in this grid and dbPromote in the other. Repeat the command to resume it.
    DbSwitchover(SwitchoverArgs),
    /// Stop the writes of a primary, ship its last commits, and make it a standby.
    ///
    /// Its sessions are terminated. Run dbPromote in the standby's grid next, or in this one to undo it.
    DbDemote(DemoteArgs),
    /// Make a standby the primary.
    ///
    /// It continues the backups at the location that it has followed. Without --force, its primary must have been
    /// demoted.
    DbPromote(PromoteArgs),
    /// Export tables as CSV or Parquet files.
    ///
    /// Writes one file per table on this machine, all from the same snapshot.
    DbExport(ExportArgs),
    /// Import CSV or Parquet files into existing tables.
    ///
    /// Runs in one transaction: either all rows are added or none.
    DbImport(ImportArgs),
    /// List the databases and whether they are loaded and open.
    DbList,
    /// Show the health and status of one database or of all.
    ///
    /// The first line is the verdict, and lines that start with "Next:" say what to do. With --json, one document holds
    /// all requested sections: `databases`, plus `details` and `connections` (one entry per database) if requested.
    /// Scripts can check the fields `wanted` and `settled`.
    DbStatus {
        /// Name of the database. Default: all databases.
        database: Option<String>,
        /// Which sections.
        #[command(flatten)]
        sections: SectionArgs,
    },
    /// List the open transactions of a database, oldest first.
    ///
    /// Shows each transaction's session, age and TxID (the number that errors and txid_current() report), the replica
    /// sets where it holds locks or rows, and which transactions it waits for and blocks. A transaction is "in doubt"
    /// if it has been prepared for a second or more and has no known session. It has no age and is resolved
    /// automatically.
    XactList {
        /// Name of the database.
        database: String,
    },
    /// Roll back a transaction by terminating its session.
    ///
    /// A transaction that is already committing is not rolled back.
    XactRollback {
        /// Name of the database.
        database: String,
        /// TransID or TxID of the transaction, as shown by xactList.
        transaction: String,
    },
    /// Propose table distributions from a database's recent transactions.
    ///
    /// Prints ALTER TABLE statements, each with its reason and the predicted cost. It changes nothing.
    DbAdvise {
        /// Name of the database.
        database: String,
        /// Advise for this number of replica sets. Default: the number that the database has.
        #[arg(long = "replica-sets", value_name = "N", value_parser = clap::value_parser!(u32).range(1..=4096))]
        replica_sets: Option<u32>,
    },
    /// Check that all replicas are identical and that indexes match their tables.
    ///
    /// Hashes every copy of a loaded database at the same log position in each replica set. A copy whose instance is
    /// down, or whose hash stalls for 120 s, is reported as not compared. If all copies are identical, each index
    /// is compared with its table; REINDEX repairs one that differs. Exits with 1 on a difference or an uncompared
    /// copy.
    DbVerify {
        /// Name of the database.
        database: String,
        /// Instead, list child rows whose parent rows were lost with a replica set.
        #[arg(long)]
        orphans: bool,
        /// Also delete the orphaned rows, applying ON DELETE actions to their own children.
        #[arg(long, requires = "orphans")]
        delete: bool,
        /// Continue an interrupted run: skip the rows whose copies the last dbVerify has found identical.
        #[arg(long, conflicts_with = "orphans")]
        resume: bool,
    },
}

impl Command {
    /// Whether it changes nothing and writes no file, so that it can be watched.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        use ModelCommand::{HostList, InstallationList, InstanceList, ModelCompare, ModelList};

        match self {
            Self::GridUpgrade { finalize, .. } => !finalize,
            Self::GridOptions { settings, rebuild_after } => settings.is_none() && rebuild_after.is_none(),
            Self::GridBalance { start, pause, cancel, bandwidth, .. } => {
                !(*start || *pause || *cancel || bandwidth.is_some())
            }
            Self::InstanceExec(args) => args.action == "status",
            Self::Model(command) => {
                matches!(command, HostList(_) | InstallationList(_) | InstanceList(_) | ModelList | ModelCompare { .. })
            }
            _ => matches!(
                self,
                Self::GridDisplay
                    | Self::GridEvents { .. }
                    | Self::MgmtStatus
                    | Self::MgmtExamine
                    | Self::FailoverLog { .. }
                    | Self::DbDisconnectStatus { .. }
                    | Self::DbAdvise { .. }
                    | Self::DbList
                    | Self::DbStatus { .. }
                    | Self::XactList { .. }
            ),
        }
    }
}

/// Whether a change of the model is carried out at once.
#[derive(Clone, Copy, Debug, Args)]
pub struct ApplyArgs {
    /// Apply the whole draft model now, as modelApply does.
    #[arg(long)]
    pub apply: bool,
    /// Show what --apply would do without changing anything.
    #[arg(long = "dry-run", conflicts_with = "wait")]
    pub dry_run: bool,
    /// With --apply: wait for completion, at most SECONDS if given and not 0.
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "0", requires = "apply")]
    pub wait: Option<u64>,
}

/// Whether a command waits for what it started.
#[derive(Clone, Copy, Debug, Args)]
pub struct WaitArgs {
    /// Wait for completion, at most SECONDS if given and not 0.
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "0")]
    pub wait: Option<u64>,
    /// Return immediately (the default).
    #[arg(long, conflicts_with = "wait")]
    pub nowait: bool,
}

/// How `dbDisconnect` treats sessions; one has to be chosen.
#[derive(Clone, Copy, Debug, Args)]
#[group(required = true, multiple = false)]
pub struct ModeArgs {
    /// Terminate each session when its open transaction ends. Idle sessions stay.
    #[arg(long)]
    pub transactional: bool,
    /// Roll back open transactions and terminate all sessions with SQLSTATE 57P01.
    #[arg(long)]
    pub immediate: bool,
    /// Like --immediate, but drop the connections without sending an error. For unresponsive clients.
    #[arg(long)]
    pub abort: bool,
}

impl ModeArgs {
    /// The value in the gRPC request.
    #[must_use]
    pub fn protocol_value(self) -> &'static str {
        match self {
            Self { transactional: true, .. } => "transactional",
            Self { abort: true, .. } => "abort",
            Self { .. } => "immediate",
        }
    }
}

/// Sections of `dbStatus`.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct SectionArgs {
    /// Show the database's state and element counts (the default).
    #[arg(long)]
    pub summary: bool,
    /// Show each element with its status, the time of its last event and a message.
    #[arg(long)]
    pub element: bool,
    /// Show the elements by replica set.
    #[arg(long)]
    pub replicaset: bool,
    /// Show the elements by data space group.
    #[arg(long)]
    pub dataspacegroup: bool,
    /// Show the four sections above.
    #[arg(long)]
    pub all: bool,
    /// Show each element's Raft role, log position, in-doubt transactions and size.
    #[arg(long)]
    pub details: bool,
    /// Show whether each replica set can be loaded. Useful before dbLoad.
    #[arg(long = "load-readiness")]
    pub load_readiness: bool,
    /// Show the sessions on all instances.
    #[arg(long)]
    pub connections: bool,
    /// Show the range of readable epochs and the latest epoch of each replica set.
    #[arg(long)]
    pub epochs: bool,
}

impl SectionArgs {
    /// Whether a part of the recorded status is among them.
    #[must_use]
    pub fn shows_status(self) -> bool {
        self.summary || self.element || self.replicaset || self.dataspacegroup
    }

    /// With `-all` and the default spelt out.
    #[must_use]
    pub fn resolved(self) -> Self {
        let none = !(self.shows_status()
            || self.all
            || self.details
            || self.load_readiness
            || self.connections
            || self.epochs);
        Self {
            summary: self.summary || self.all || none,
            element: self.element || self.all,
            replicaset: self.replicaset || self.all,
            dataspacegroup: self.dataspacegroup || self.all,
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clap_definition_is_valid() {
        help::command().debug_assert();
    }

    #[test]
    fn sections_default_to_the_summary() {
        let parse = |line: &str| match Cli::try_parse_from(line.split(' ')).expect("parses").command {
            Command::DbStatus { sections, .. } => sections.resolved(),
            other => panic!("{other:?}"),
        };
        assert!(parse("a dbStatus demo").summary);
        let element = parse("a dbStatus demo --element");
        assert!(element.element && !element.summary);
        let all = parse("a dbStatus --all");
        assert!(all.summary && all.element && all.replicaset && all.dataspacegroup);
    }
}
