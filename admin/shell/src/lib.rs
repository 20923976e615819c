//! `quorate sql`: the SQL prompt and script runner.
//!
//! The shell is an ordinary PostgreSQL client. Several hosts in the URL name several gateways of one database, and it
//! moves to the next one when a connection is lost.
//!
//! - [`wire`] speaks the protocol and keeps the transaction's state as the server reports it
//! - [`source`] reads scripts and data, and [`terminal`] is the line editor with completion
//! - [`splitter`] cuts lines into statements and backslash commands, with [`lexer`], [`variables`] and [`arguments`]
//! - [`describe`] holds the catalog queries
//! - [`output`] formats and routes results, and [`printable`] escapes terminal control characters in user data
//! - [`shell`] joins them, and runs statements and commands
//!
//! A statement error is printed, and ends a script with exit code 3. A lost connection ends a script with exit code 2,
//! and makes the prompt reconnect. Nothing is retried automatically: if the connection was lost during a statement, the
//! shell reports that its outcome is unknown.

use std::io::Write;
use std::path::PathBuf;

use futures::future::BoxFuture;

use self::output::{Output, Terminals};
use self::source::Source;

mod arguments;
mod conditionals;
mod copy_command;
mod describe;
mod encoding;
mod error;
mod lexer;
mod libpq;
mod output;
pub mod printable;
mod program;
mod shell;
pub mod source;
pub mod splitter;
mod terminal;
mod variables;
pub mod wire;

/// Shown by `\?`. Completion takes the names of the commands from it.
const HELP: &str = include_str!("help.txt");

/// Where the shell connects when no URL is given.
pub const DEFAULT_URL: &str = "postgres://127.0.0.1:7500/demo";

/// The run succeeded.
pub const EXIT_OK: i32 = 0;
/// A wrong URL, an unreadable file, no server to connect to, or results that could not be written.
pub const EXIT_FATAL: i32 = 1;
/// The connection was lost while a script ran.
pub const EXIT_CONNECTION: i32 = 2;
/// A statement of a script failed.
pub const EXIT_SCRIPT: i32 = 3;

/// Command line of `quorate sql`.
#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = "Exit codes: 0 success; 1 invalid URL, unreadable file or no connection; 2 usage error or connection \
         lost; 3 a statement failed."
)]
pub struct Args {
    /// Database URL: postgres://[USER@]HOST:PORT[,HOST:PORT…]/DATABASE. Hosts are tried in order. sslmode, sslrootcert
    /// and PGPASSWORD work as in psql
    #[allow(rustdoc::broken_intra_doc_links, reason = "the brackets are the help's")]
    #[arg(default_value = DEFAULT_URL)]
    pub url: String,
    /// Run SQL as one transaction and exit; may be repeated, and runs before any -f. COPY … FROM STDIN reads standard
    /// input
    #[arg(short = 'c', long = "command", value_name = "SQL")]
    pub commands: Vec<String>,
    /// Run a script and exit ("-" is standard input); may be repeated
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Continue after a statement fails. The exit code is still 3
    #[arg(long)]
    pub keep_going: bool,
    /// Run all of -c and -f in one transaction, which a failure rolls back
    #[arg(short = '1', long)]
    pub single_transaction: bool,
    /// Set a variable, which scripts use as :NAME, :'NAME' or :"NAME"; may be repeated
    #[arg(short = 'v', long = "set", alias = "variable", value_name = "NAME=VALUE")]
    pub variables: Vec<String>,
    /// Write results to a file
    #[arg(short = 'o', long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Print rows only, without headers and row counts
    #[arg(short = 't', long)]
    pub tuples_only: bool,
    /// Separate columns with "|" instead of aligning them
    #[arg(short = 'A', long)]
    pub no_align: bool,
    /// Separate unaligned columns with this text
    #[arg(short = 'F', long, value_name = "TEXT")]
    pub field_separator: Option<String>,
    /// Print results as CSV
    #[arg(long, conflicts_with = "no_align")]
    pub csv: bool,
    /// Print each row as a JSON object on one line
    #[arg(long, conflicts_with_all = ["no_align", "csv"])]
    pub json: bool,
    /// Print one value per line
    #[arg(short = 'x', long)]
    pub expanded: bool,
    /// Set an output option, as \pset does; may be repeated
    #[arg(short = 'P', long = "pset", value_name = "NAME=VALUE")]
    pub options: Vec<String>,
    /// Print no greeting and no command tags
    #[arg(short = 'q', long)]
    pub quiet: bool,
}

impl Default for Args {
    fn default() -> Args {
        Args {
            url: DEFAULT_URL.to_string(),
            commands: Vec::new(),
            files: Vec::new(),
            keep_going: false,
            single_transaction: false,
            variables: Vec::new(),
            output: None,
            tuples_only: false,
            no_align: false,
            field_separator: None,
            csv: false,
            json: false,
            expanded: false,
            options: Vec::new(),
            quiet: false,
        }
    }
}

/// Runs the shell on the terminal (or on standard input, if that is none) until it ends, and returns the exit code.
pub fn run(args: Args) -> BoxFuture<'static, i32> {
    let output = Output::new(Box::new(std::io::stdout()), Box::new(std::io::stderr()), Terminals::detect());
    Box::pin(shell::run(args, Source::new(tokio::io::stdin()), output))
}

/// [`run`] without a terminal: with another standard input, and with the results and the messages written elsewhere.
pub async fn run_with(
    args: Args,
    input: Source,
    results: Box<dyn Write + Send>,
    messages: Box<dyn Write + Send>,
) -> i32 {
    Box::pin(shell::run(args, input, Output::new(results, messages, Terminals::default()))).await
}
