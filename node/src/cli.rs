//! The grammar of the command line of `quorate`, and with it the help and the manual pages.

use clap::{Parser, Subcommand};

use crate::certificates::Certificate;
use crate::config::ConfigArgs;
use crate::{demo, supervise};

/// A distributed SQL database: a grid of replicated storage nodes with an embedded SQL engine.
#[derive(Parser)]
#[command(name = "quorate", version, arg_required_else_help = true)]
pub struct Arguments {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// What to do.
#[derive(Subcommand)]
#[allow(missing_docs, reason = "the text of a flattened field would be the help of its command")]
pub enum Command {
    /// Run one instance of a grid
    Start {
        #[command(flatten)]
        config: ConfigArgs,
        /// End when standard input closes, so that the instance never outlives the process that started it
        #[arg(long)]
        exit_with_parent: bool,
        /// For tests: crash when this point is reached
        #[arg(long, value_name = "NAME=exit", hide = true)]
        failpoint: Vec<String>,
    },
    /// Run the instances of this host: probe them, and start again what has failed
    Supervise(supervise::SuperviseArgs),
    /// List all that is wrong in the configuration files of a grid, each by itself and together
    Check {
        /// One for each instance
        #[arg(value_name = "FILE", required = true)]
        files: Vec<std::path::PathBuf>,
    },
    /// Run a whole grid on this machine, with a sample database and a SQL prompt
    Demo(demo::DemoArgs),
    /// Make an authority and certificates, for TLS
    #[command(subcommand)]
    Cert(Certificate),
    /// Open a SQL prompt, or run statements
    Sql(quorate_shell::Args),
}
