//! Runs many seeds. Each gets a process of its own, because statics and a panic outlive a simulation.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::Parser;
use futures::StreamExt as _;
use tokio::signal::unix::{SignalKind, signal};

use crate::observer::RARE_PATHS;
use crate::plan::{Overrides, Plan};
use crate::run::Summary;

/// Computing takes no simulated time, so only a real deadline ends a busy loop.
const REAL_TIME_MAX: Duration = Duration::from_mins(5);

/// The least time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// A shorter sweep may miss a rare path by chance.
const SEEDS_FOR_COVERAGE: u64 = 300;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The first seed
    #[arg(long, value_name = "SEED", default_value_t = 1)]
    first: u64,
    /// Number of seeds. From 300 on, the sweep fails if no seed reaches one of the listed rare paths
    #[arg(long, value_name = "N", default_value_t = 1000)]
    seeds: u64,
    /// Seeds to run at once [default: the number of cores]
    #[arg(long, value_name = "N")]
    jobs: Option<std::num::NonZeroUsize>,
    /// Stop at the first seed that fails
    #[arg(long)]
    fail_fast: bool,
    /// Options of `run` that replace the choices of every seed
    #[arg(last = true, value_name = "OPTION")]
    overrides: Vec<String>,
}

#[derive(Parser)]
#[command(name = "quorate-simulate sweep --", no_binary_name = true)]
struct OverrideArguments {
    #[command(flatten)]
    overrides: Overrides,
}

/// The summary of a seed that passes, or the output of one that fails. The directory of the latter is kept.
async fn run_seed(seed: u64, overrides: &[String]) -> anyhow::Result<Result<Summary, String>> {
    let directory = tempfile::Builder::new().prefix("quorate-simulate-").tempdir()?;
    let mut command = tokio::process::Command::new(std::env::current_exe()?);
    command.arg("run").arg(seed.to_string()).arg("--out").arg(directory.path()).args(overrides);
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let problem = match tokio::time::timeout(REAL_TIME_MAX, output).await {
        Err(_) => format!("run {seed}\nFAILED: no result within {REAL_TIME_MAX:?}; see {}", directory.path().display()),
        Ok(output) => match output.context("start a run")? {
            output if output.status.success() => {
                return Ok(Ok(serde_json::from_slice(&std::fs::read(directory.path().join(Summary::FILE))?)?));
            }
            output if output.stdout.windows(6).any(|word| word == b"FAILED") => {
                String::from_utf8_lossy(&output.stdout).into_owned()
            }
            output => {
                let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
                format!("{text}FAILED: {}", output.status)
            }
        },
    };
    drop(directory.keep());
    Ok(Err(problem))
}

/// Returns whether all seeds have passed.
pub(crate) fn run(options: &Options) -> anyhow::Result<bool> {
    Plan::new(options.first, &OverrideArguments::parse_from(&options.overrides).overrides)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(sweep(options))
}

async fn sweep(options: &Options) -> anyhow::Result<bool> {
    let (began, jobs) = (Instant::now(), options.jobs.map_or_else(std::thread::available_parallelism, Ok)?.get());
    let seeds = futures::stream::iter(options.first..options.first.saturating_add(options.seeds));
    let mut runs = seeds.map(async |seed| (seed, run_seed(seed, &options.overrides).await)).buffer_unordered(jobs);
    let (mut passed, mut failed, mut simulated) = (0, Vec::new(), Duration::ZERO);
    let mut seeds_by_path: BTreeMap<String, u64> = RARE_PATHS.iter().map(|path| ((*path).to_owned(), 0)).collect();
    let (mut interrupted, mut reported) = (signal(SignalKind::interrupt())?, began);
    let mut terminated = signal(SignalKind::terminate())?;
    let is_stopped = loop {
        // A terminal's Ctrl-C also ends the runs, which must not count as failures.
        let (seed, result) = tokio::select! {
            biased;
            _ = interrupted.recv() => break true,
            _ = terminated.recv() => break true,
            next = runs.next() => match next {
                Some(next) => next,
                None => break false,
            },
        };
        match result? {
            Ok(summary) => {
                (passed, simulated) = (passed + 1, simulated + summary.simulated);
                summary.rare_paths.into_keys().for_each(|path| *seeds_by_path.entry(path).or_default() += 1);
            }
            Err(output) => {
                println!("{}\n", output.trim_end());
                failed.push(seed);
                if options.fail_fast {
                    break false;
                }
            }
        }
        if reported.elapsed() >= PROGRESS_INTERVAL {
            reported = Instant::now();
            eprintln!("{} of {} seeds are done, {} failed", passed + failed.len(), options.seeds, failed.len());
        }
    };
    println!("Seeds that reached each rare path:");
    seeds_by_path.iter().for_each(|(path, seeds)| println!("{seeds:6}  {path}"));
    let (simulated, real) = (simulated.as_secs_f64(), began.elapsed().as_secs_f64());
    let speed = simulated / real / jobs as f64;
    println!("{passed} seeds passed in {real:.0} s: {simulated:.0} simulated seconds, {speed:.1} per second and job");
    if !failed.is_empty() {
        failed.sort_unstable();
        println!("{} seeds failed: {failed:?}. Repeat one with: quorate-simulate run SEED", failed.len());
        return Ok(false);
    }
    if is_stopped {
        println!("Stopped after {passed} of {} seeds", options.seeds);
        return Ok(false);
    }
    let must_cover = options.seeds >= SEEDS_FOR_COVERAGE && options.overrides.is_empty();
    let missed = Vec::from_iter(seeds_by_path.iter().filter(|(_, seeds)| must_cover && **seeds == 0));
    missed.iter().for_each(|(path, _)| println!("FAILED: no seed has reached the path {path:?}"));
    Ok(missed.is_empty())
}
