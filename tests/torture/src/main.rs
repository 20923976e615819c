//! `quorate-torture`: its command line and its exit codes.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use clap::{Parser, ValueEnum as _};
use quorate_torture::check::Model;
use quorate_torture::nemesis::Fault;
use quorate_torture::report::Report;
use quorate_torture::run;
use quorate_torture::verdict::Verdict;

/// Tests a database for consistency anomalies while injecting faults.
#[derive(Parser)]
#[command(version, after_help = "Exit codes: 0 no anomaly found, 1 anomalies found, 2 the check could not be run.")]
enum Command {
    /// Start a grid (or use yours), run workloads under faults, heal it, and check the history
    #[command(after_help = faults())]
    Run(Box<run::Options>),
    /// Check the history of an earlier run again
    Check {
        /// The output directory of `run`
        directory: PathBuf,
        /// Check for the promises of this isolation level [default: the model of the run]
        #[arg(long, value_name = "LEVEL")]
        model: Option<Model>,
    },
}

fn faults() -> String {
    let line = |fault: &Fault| Some(format!("\n  {fault:14} {}", fault.to_possible_value()?.get_help()?));
    format!("Faults:{}", Fault::value_variants().iter().filter_map(line).collect::<String>())
}

fn main() -> ExitCode {
    run_command(Command::parse()).unwrap_or_else(|error| {
        eprintln!("quorate-torture: {error:#}");
        ExitCode::from(2)
    })
}

fn run_command(command: Command) -> anyhow::Result<ExitCode> {
    let options = match command {
        Command::Run(options) => options,
        Command::Check { directory, model } => return check_run(&directory, model),
    };
    // One thread, to leave the CPUs to the database.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let directory = runtime.block_on(run::run(&options))?;
    let checked = runtime.block_on(run::unless_signalled(runtime.spawn_blocking(move || check_run(&directory, None))));
    runtime.shutdown_background();
    checked??
}

fn check_run(directory: &Path, model: Option<Model>) -> anyhow::Result<ExitCode> {
    let (verdict, page) = (Verdict::of(directory, model)?, directory.join("report.html"));
    std::fs::write(&page, Report(&verdict).to_string()).with_context(|| format!("write {}", page.display()))?;
    // If the reader has closed the pipe, the exit code still carries the verdict.
    drop(writeln!(std::io::stdout(), "{verdict}\nReport: {}", page.display()));
    Ok(if verdict.is_good() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
