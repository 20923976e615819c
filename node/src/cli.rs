//! The command line of `quorate`, from which the help and the manual pages are generated.

use clap::{Parser, Subcommand};

use crate::certificates::Certificate;
use crate::config::ConfigArgs;
use crate::{IS_QUICK_BUILD, demo};

/// The benchmarks recognize the quick build by this suffix.
const VERSION: &str =
    if IS_QUICK_BUILD { concat!(env!("CARGO_PKG_VERSION"), " (unoptimized)") } else { env!("CARGO_PKG_VERSION") };

const EXAMPLES: &str = "\
Examples:
  quorate demo
  quorate start --config /etc/quorate/quorate.toml
  quorate sql postgres://127.0.0.1:7500/demo

Use quorate-admin to create and manage grids and databases.";

/// A distributed SQL database that speaks the PostgreSQL protocol.
#[derive(Parser)]
#[command(name = "quorate", version = VERSION, arg_required_else_help = true, after_help = EXAMPLES)]
pub struct Arguments {
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

/// The commands of `quorate`.
#[derive(Subcommand)]
#[allow(missing_docs, reason = "the text of a flattened field would be the help of its command")]
pub enum Command {
    /// Run one instance of a grid
    Start {
        #[command(flatten)]
        config: ConfigArgs,
        /// Exit when standard input closes, so that the instance never outlives its parent process
        #[arg(long)]
        exit_with_parent: bool,
        /// For tests: crash when this point is reached
        #[arg(long, value_name = "NAME=exit", hide = true)]
        failpoint: Vec<String>,
    },
    /// Run and monitor the instances of this host, and restart those that fail
    Supervise(quorate_supervisor::SuperviseArgs),
    /// Check the configuration files of a grid, individually and against each other
    Check {
        /// The configuration file of each instance
        #[arg(value_name = "FILE", required = true)]
        files: Vec<std::path::PathBuf>,
    },
    /// Run a whole grid on this machine, with a sample database and a SQL prompt
    Demo(demo::DemoArgs),
    /// Write the certificates and a start script for each host of a secured grid
    Init(crate::init::InitArgs),
    /// Create a certificate authority and TLS certificates
    #[command(subcommand)]
    Cert(Certificate),
    /// Open a SQL prompt, or run statements
    Sql(quorate_shell::Args),
    /// Copy a PostgreSQL database into a grid
    Migrate(quorate_migrate::Args),
}
