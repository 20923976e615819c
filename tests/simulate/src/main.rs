//! `quorate-simulate`: runs a whole grid, its clients and its operator in one thread, from one seed.
//! `docs/internals/simulation.md` is its manual.
//!
//! A [`sweep`] starts one process for each seed. The seed gives a [`plan`], and a [`run`] carries it out:
//!
//! - [`grid`] starts the instances, and [`operator`] gives `quorate-admin` commands
//! - [`faults`] and [`operations`] disturb the grid while the workloads of `quorate-torture` run
//! - [`disasters`] then lose data on purpose, and the [`ledger`] checks that no more is lost than is declared
//! - [`random_loss`] is the disaster that compares a [`forecast`] with what an [`inventory`] has really lost
//! - [`liveness`] checks that clients are served, and [`raft_checks`] that Raft's invariants hold
//! - [`observer`] writes the log, and counts the rare paths that were reached

mod disasters;
mod faults;
mod forecast;
mod grid;
mod inventory;
mod ledger;
mod liveness;
mod observer;
mod operations;
mod operator;
mod plan;
mod raft_checks;
mod random_loss;
mod run;
mod sweep;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

/// Runs a whole grid in deterministic simulation. Exits with 1 if it finds a problem, and with 2 if it cannot start
#[derive(Debug, Parser)]
#[command(version)]
enum Command {
    /// Run one seed
    Run {
        /// The seed
        seed: u64,
        /// A new or empty directory for the log and the histories [default: a temporary one, kept after a failure]
        #[arg(long, value_name = "DIR")]
        out: Option<PathBuf>,
        /// Also log these targets, such as quorate_raft=debug
        #[arg(long, value_name = "FILTER")]
        log: Option<String>,
        #[command(flatten)]
        overrides: plan::Overrides,
    },
    /// Run many seeds, each in a process of its own
    Sweep(sweep::Options),
}

fn main() -> ExitCode {
    let result = match Command::parse() {
        Command::Run { seed, out, log, overrides } => run::run(seed, &overrides, out, log.as_deref()),
        Command::Sweep(options) => sweep::run(&options),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("quorate-simulate: {error:#}");
            ExitCode::from(2)
        }
    }
}
