//! The grammar of the command line, and with it every help text.

mod backup;
mod distribution;
mod export;
mod model;
mod supervision;

pub use backup::{BackupArgs, RestoreArgs, Transfer};
use clap::{Args, Parser, Subcommand};
pub use distribution::{DistributeArgs, Manner};
pub use export::{ExportArgs, ImportArgs, Tables};
pub use model::{InstallationArgs, ModelCommand, VersionArgs};
use quorate_proto::DEFAULT_PEER_PORT;
pub use supervision::ExecArgs;

use crate::style::Colour;

/// Names the variable that is used when `--at` is not given.
pub const AT_VARIABLE: &str = "QUORATE_AT";

const AFTER_HELP: &str = "\
Command and option names are accepted in any case, options with one dash or two: dbStatus demo -replicaset.
Commands that change something record the wanted state and return; -wait follows them until it is reached.

First steps:
  quorate-admin gridCreate grid1 -k 3     make a grid of the running instances, three copies of every row
  quorate-admin dbCreate demo -wait       create a database on all of them, and load it
  quorate-admin dbOpen demo -wait         let clients in
  quorate-admin dbStatus demo -all        see how it is, at any time

Exit codes: 0 done, 1 refused or failed, 2 wrong usage, 3 unreachable, 4 timed out waiting.";

/// Administers a Quorate grid.
///
/// Speaks to any instance of the grid, which passes commands on to the active management instance.
#[derive(Debug, Parser)]
#[command(name = "quorate-admin", version, after_help = AFTER_HELP, max_term_width = 100, arg_required_else_help = true)]
pub struct Cli {
    /// Instances to ask, in this order, until one answers: HOST:PORT of their peer addresses.
    ///
    /// Default: the variable QUORATE_AT, else the first instance's default port on this machine.
    #[arg(long, global = true, value_name = "HOST:PORT[,…]", value_delimiter = ',', default_values_t = default_at(),
        value_parser = address)]
    pub at: Vec<String>,
    /// For grids with TLS: a directory as quorate cert operator makes it; with ca.crt alone, --user counts.
    #[arg(long, global = true, value_name = "DIRECTORY", env = "QUORATE_CERTIFICATES")]
    pub certificates: Option<std::path::PathBuf>,
    /// The role for dbExport and dbImport, and for all commands without a certificate. Its password is taken from PGPASSWORD.
    #[arg(long, global = true, value_name = "ROLE", env = "PGUSER", default_value = "quorate")]
    pub user: String,
    /// Print answers as JSON.
    #[arg(long, global = true)]
    pub json: bool,
    /// For commands that only show: show it again every so many seconds (2 if left out), until interrupted.
    #[arg(long, global = true, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "2",
        value_parser = clap::value_parser!(u64).range(1..))]
    pub watch: Option<u64>,
    /// When to use colour.
    #[arg(long, global = true, value_name = "WHEN", default_value = "auto")]
    pub color: Colour,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// `HOST:PORT`, or what is wrong with it.
fn address(text: &str) -> Result<String, String> {
    let Some((host, port)) = text.rsplit_once(':') else { return Err("the port is missing: HOST:PORT".to_owned()) };
    if host.is_empty() || host.contains('/') {
        return Err("the host is missing: HOST:PORT".to_owned());
    }
    match port.parse::<u16>() {
        Ok(1..) => Ok(text.to_owned()),
        Ok(0) | Err(_) => Err("the port is a number from 1 to 65535".to_owned()),
    }
}

fn default_at() -> Vec<String> {
    match std::env::var(AT_VARIABLE) {
        Ok(value) if !value.is_empty() => value.split(',').map(str::to_owned).collect(),
        _ => vec![format!("127.0.0.1:{DEFAULT_PEER_PORT}")],
    }
}

/// What to do.
#[derive(Debug, Subcommand)]
#[command(rename_all = "camelCase")]
pub enum Command {
    /// Make the grid, once, out of the instances that wait for it.
    GridCreate {
        /// Name of the grid.
        name: String,
        /// Copies of every row: 1, 2 (and a witness), 3 or 5.
        #[arg(short, long, default_value_t = 3)]
        k: u32,
    },
    /// Have sessions of SQL prove their roles from now on, and give a superuser a password. Sessions that were believed are ended.
    GridSecure {
        /// The role; it is made if it is not there.
        #[arg(long, value_name = "NAME", default_value = "postgres")]
        superuser: String,
        /// Its first line is the password. Default: one is drawn, and printed once.
        #[arg(long, value_name = "FILE")]
        password_file: Option<std::path::PathBuf>,
    },
    /// Have all instances refuse a certificate, for good.
    GridRevoke {
        /// Its key, as quorate cert show and the audit log name it.
        key: String,
    },
    /// Show the grid and its instances.
    GridDisplay,
    /// Show what happened in the grid, the newest last: changes, and every transition of an element with its cause.
    GridEvents {
        /// How many of the newest; 1000 are kept.
        #[arg(long, value_name = "N", default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=1000))]
        last: u32,
    },
    /// Show how far an upgrade has come: which feature levels the programs of the instances know.
    GridUpgrade {
        /// Finalise it, once every instance runs the newer program: older programs cannot take part any more.
        #[arg(long)]
        finalize: bool,
    },
    /// Show what each management instance says of itself: role, term, position, lag. Needs no majority.
    MgmtStatus,
    /// Say how the management instances are, and which commands repair them. Needs no majority.
    MgmtExamine,
    /// Make a standby the active management instance.
    MgmtActiveSwitch {
        /// HOST[.INSTANCE]. Default: the instance at the first address of --at.
        instance: Option<String>,
    },
    /// Make a running instance a standby management instance.
    MgmtStandbyStart {
        /// HOST[.INSTANCE]. Default: the instance at the first address of --at.
        instance: Option<String>,
    },
    /// Take a standby, running or lost, out of the management instances. Its process and its elements go on.
    MgmtStandbyStop {
        /// HOST[.INSTANCE]. Default: the instance at the first address of --at; if that is the active one, its only standby.
        instance: Option<String>,
    },
    /// When the majority of the management instances is lost for good: make the instance at the first address of --at the only one.
    MgmtActiveStart {
        /// Do it, although what only the lost instances knew is undone. Without it the command says what is at stake.
        #[arg(long)]
        force: bool,
    },
    /// Write into the model that an instance is to come. Once that is applied, nothing moves until it has been started.
    InstanceCreate {
        /// Its host.
        #[arg(value_name = "HOST", required_unless_present = "host", conflicts_with = "host")]
        on: Option<String>,
        /// The same.
        #[arg(long)]
        host: Option<String>,
        /// Its data directory.
        #[arg(long, value_name = "DIRECTORY")]
        location: Option<String>,
        /// The installation that it is run from. Default: the only one of its host.
        #[arg(long, value_name = "NAME")]
        installation: Option<String>,
        /// Its name there. Default: instance1.
        #[arg(long, value_name = "NAME")]
        instance: Option<String>,
        /// Whether it holds data, or only manages.
        #[arg(long = "type", value_name = "TYPE", default_value = "data", value_parser = ["data", "management"])]
        kind: String,
        /// Whether and how it is carried out.
        #[command(flatten)]
        apply: ApplyArgs,
    },
    /// Write into the model that an instance, running or lost, is to go. Its elements move to others first.
    InstanceDelete {
        /// HOST[.INSTANCE].
        instance: String,
        /// Whether and how it is carried out.
        #[command(flatten)]
        apply: ApplyArgs,
    },
    /// Both at once: a new instance is to take the place of one that is running or lost.
    InstanceReplace {
        /// HOST[.INSTANCE].
        old: String,
        /// Host of the new one. Default: the same.
        #[arg(long)]
        host: Option<String>,
        /// Name of the new one. Default: the same.
        #[arg(long, value_name = "NAME")]
        instance: Option<String>,
        /// Whether and how it is carried out.
        #[command(flatten)]
        apply: ApplyArgs,
    },
    /// Write into the model that the grid is to keep another number of copies.
    GridModify {
        /// Copies of every row: 1, 2 (and a witness), 3 or 5.
        #[arg(short, long)]
        k: u32,
        /// Whether and how it is carried out.
        #[command(flatten)]
        apply: ApplyArgs,
    },
    /// The commands for hosts, installations and versions.
    #[command(flatten)]
    Model(ModelCommand),
    /// Carry out what was written into the model.
    ModelApply {
        /// Show what would be done, and change nothing.
        #[arg(long = "dry-run", conflicts_with = "wait")]
        dry_run: bool,
        /// Forget it instead.
        #[arg(long, conflicts_with_all = ["dry_run", "wait"])]
        discard: bool,
        /// Whether to wait.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Show how elements are spread over the instances and what moves; start, pause, limit or cancel that.
    GridBalance {
        /// Spread them evenly, and go on with what was paused.
        #[arg(long, group = "steering")]
        start: bool,
        /// Hold all moves until -start.
        #[arg(long, group = "steering", conflicts_with = "wait")]
        pause: bool,
        /// Give up the move under way and all that was applied and is not done.
        #[arg(long, group = "steering")]
        cancel: bool,
        /// The most MiB a second for moves, from now on; 0: no limit.
        #[arg(long, value_name = "MIB")]
        bandwidth: Option<u32>,
        /// Whether to wait.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// End the process of an instance, unless a replica set or management would lose its majority.
    InstanceStop {
        /// HOST[.INSTANCE].
        instance: String,
        /// First hand over what it leads and let its sessions finish their transactions, as SIGTERM does.
        #[arg(long)]
        drain: bool,
        /// Although a majority is lost.
        #[arg(long)]
        force: bool,
        /// Whether to wait.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Have supervisors start, stop or restart instances, or say how these are. Needs no majority, and spares none.
    InstanceExec(ExecArgs),
    /// Show each change of a leader, the newest last: why, from whom to whom, and how long its steps took. Needs no majority.
    FailoverLog {
        /// How many of the newest; each instance keeps 1000.
        #[arg(long, value_name = "N", default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..))]
        last: u32,
    },
    /// List all that is wrong in the configuration files of all instances, as they are now. Needs no majority.
    ConfigCheck,
    /// Have an instance lead replica sets of a database from now on, if it is fit for that.
    DbSwitch {
        /// Name of the database.
        database: String,
        /// HOST[.INSTANCE].
        instance: String,
        /// Only the replica set with this number; may be repeated. Default: all of which it has a copy.
        #[arg(long, value_name = "N")]
        only: Vec<u32>,
        /// Wait until it leads for so many seconds at most; 0: no limit.
        #[arg(long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "0", default_value = "60")]
        wait: u64,
    },
    /// Show the version of this program, and where it is installed.
    Version,
    /// Create a database on all data instances, and load it.
    DbCreate {
        /// Name of the database.
        database: String,
        /// Number of replica sets. Default: data instances / k; one for each if they make no equal groups.
        #[arg(long = "replica-sets", value_name = "N")]
        replica_sets: Option<u32>,
        /// The level that its sessions begin with. Default: serializable; most applications are written for readCommitted.
        #[arg(long, value_name = "LEVEL", conflicts_with = "instance", value_parser = ["serializable", "repeatableRead", "readCommitted"])]
        isolation: Option<String>,
        /// Repeat the creation that failed, on this instance only: HOST[.INSTANCE].
        #[arg(long, value_name = "INSTANCE", conflicts_with = "replica_sets")]
        instance: Option<String>,
        /// Whether to wait.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Load a database into memory; repeat what failed to load.
    DbLoad {
        /// Name of the database.
        database: String,
        /// Of what failed, repeat only what is on this instance: HOST[.INSTANCE].
        #[arg(long, value_name = "INSTANCE")]
        instance: Option<String>,
        /// Whether to wait.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Set when the commits of a running database are synced.
    DbDurability {
        /// Name of the database.
        database: String,
        /// 1: before they are acknowledged. 0: by the next epoch; a power cut on most copies of a replica set loses what came later.
        #[arg(value_parser = clap::value_parser!(u32).range(0..=1))]
        durability: u32,
        /// Wait until it holds for so many seconds at most; 0: no limit.
        #[arg(long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "0", default_value = "0")]
        wait: u64,
    },
    /// Let clients into a loaded database; repeat what failed to open.
    DbOpen {
        /// Name of the database.
        database: String,
        /// Whether to wait.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Let no more clients in; the database stays in memory.
    DbClose {
        /// Name of the database.
        database: String,
        /// Whether to wait.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Take a closed database out of memory.
    DbUnload {
        /// Name of the database.
        database: String,
        /// Although it is open, closing or has sessions; they end.
        #[arg(long)]
        force: bool,
        /// Whether to wait.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// End the sessions of a database.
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
    /// Show how far the newest dbDisconnect has come.
    DbDisconnectStatus {
        /// Name of the database.
        database: String,
    },
    /// Destroy an unloaded database, with all its data, for ever.
    DbDestroy {
        /// Name of the database.
        database: String,
        /// Destroy only what is outside the distribution map on this instance: HOST[.INSTANCE].
        #[arg(long, value_name = "INSTANCE")]
        instance: Option<String>,
        /// Whether to wait.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Change the replica sets of a database: more, fewer, on other instances, or without those that are lost.
    DbDistribute(DistributeArgs),
    /// Found replica sets anew that have lost their majority for good, each from the best copy that is left.
    DbRevive {
        /// Name of the database.
        database: String,
        /// Only the replica set with this number; may be repeated.
        #[arg(long, value_name = "N")]
        only: Vec<u32>,
        /// Also from a copy that is further behind than outcome_retention.
        #[arg(long)]
        force: bool,
        /// Show what would be lost, and change nothing.
        #[arg(long = "dry-run")]
        dry_run: bool,
        /// How to go about it.
        #[command(flatten)]
        manner: Manner,
    },
    /// Back a running database up as it is at one moment; show, steer or verify its backups.
    DbBackup(BackupArgs),
    /// Make a new database from a backup, in any grid; dbBackup shows and steers that too.
    DbRestore(RestoreArgs),
    /// Write tables as CSV or Parquet files, for other tools.
    DbExport(ExportArgs),
    /// Add the rows of CSV or Parquet files to tables.
    DbImport(ImportArgs),
    /// List all databases, and whether they are loaded and open.
    DbList,
    /// Show the state of a database, or of all.
    DbStatus {
        /// Name of the database. Default: all of them.
        database: Option<String>,
        /// Which sections.
        #[command(flatten)]
        sections: SectionArgs,
    },
    /// List the open transactions of a database, oldest first.
    XactList {
        /// Name of the database.
        database: String,
    },
    /// Roll a transaction back by ending its session.
    XactRollback {
        /// Name of the database.
        database: String,
        /// The transaction, as xactList shows it: its TransID or TxID.
        transaction: String,
    },
    /// Compare all replicas of every replica set at one position of its log. A replica without a hash after 120 s is not compared.
    DbVerify {
        /// Name of the database.
        database: String,
        /// Instead, list the child rows whose parents were lost with a replica set.
        #[arg(long)]
        orphans: bool,
        /// And delete them, with what ON DELETE makes of their own children.
        #[arg(long, requires = "orphans")]
        delete: bool,
    },
}

impl Command {
    /// Whether it changes nothing and writes no file, so that it can be watched.
    #[must_use]
    pub fn only_shows(&self) -> bool {
        use ModelCommand::{HostList, InstallationList, InstanceList, ModelCompare, ModelList};

        match self {
            Self::GridUpgrade { finalize } => !finalize,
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
    /// Carry it out, with all else that is written there, as modelApply does.
    #[arg(long)]
    pub apply: bool,
    /// Show what -apply would do, and change nothing.
    #[arg(long = "dry-run", conflicts_with = "wait")]
    pub dry_run: bool,
    /// Return when it is carried out, or after so many seconds; 0: no limit.
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "0", requires = "apply")]
    pub wait: Option<u64>,
}

/// Whether a command waits for what it started.
#[derive(Clone, Copy, Debug, Args)]
pub struct WaitArgs {
    /// Return when the wanted state is reached, or after so many seconds; 0: no limit.
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "0")]
    pub wait: Option<u64>,
    /// Return at once. This is the default.
    #[arg(long, conflicts_with = "wait")]
    pub nowait: bool,
}

/// How `dbDisconnect` treats sessions; one has to be chosen.
#[derive(Clone, Copy, Debug, Args)]
#[group(required = true, multiple = false)]
pub struct ModeArgs {
    /// End each session when its open transaction ends; those without one stay.
    #[arg(long)]
    pub transactional: bool,
    /// Roll back what is open and end all sessions.
    #[arg(long)]
    pub immediate: bool,
    /// The same, cutting the connections without a word: for clients that do not react.
    #[arg(long)]
    pub abort: bool,
}

impl ModeArgs {
    /// The word of the protocol.
    #[must_use]
    pub fn word(self) -> &'static str {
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
    /// Counters of the database. This is the default.
    #[arg(long)]
    pub summary: bool,
    /// Every element with its status, the time of its last event, and a message.
    #[arg(long)]
    pub element: bool,
    /// The replica sets of the distribution map.
    #[arg(long)]
    pub replicaset: bool,
    /// The data space groups of the distribution map.
    #[arg(long)]
    pub dataspacegroup: bool,
    /// All four sections.
    #[arg(long)]
    pub all: bool,
    /// What each instance itself says of its elements: role, log position, transactions in doubt, size.
    #[arg(long)]
    pub details: bool,
    /// For each replica set, whether its elements can be loaded: before a dbLoad.
    #[arg(long = "load-readiness")]
    pub load_readiness: bool,
    /// The sessions on all instances.
    #[arg(long)]
    pub connections: bool,
    /// Which epochs can be read, and which each replica set has.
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
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn grammar_is_sound() {
        Cli::command().debug_assert();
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
