//! One run, from its options to the directory with its history.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clap::ValueEnum as _;
use clap::builder::PossibleValuesParser;
use futures::future::{join_all, join4, select_all};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio_postgres::Config;
use tokio_postgres::error::SqlState;
use tokio_util::sync::CancellationToken;

use crate::backups::Backups;
use crate::check::Model;
use crate::client::{Failure, Protocol};
use crate::grid::operator::Operator;
use crate::grid::{self, Grid};
use crate::history::{Clock, RunMetadata};
use crate::nemesis::{Fault, Faults, Nemesis};
use crate::placement::Placement;
use crate::progress::print_progress;
use crate::workload::{self, Kind, RunContext};

/// The interval at which leaders are polled.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(400);

/// The options of a run.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Workloads to run concurrently [default: all but bulk]
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', value_parser = PossibleValuesParser::new(workload::ALL.iter().map(|kind| kind.name)))]
    workloads: Vec<String>,
    /// Faults to inject in turn, or "none". Join names with + to inject them together [default: all]
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    faults: Vec<Faults>,
    /// How long to inject faults, such as 90s or 10m. The grid is then healed, read once more and checked. Ctrl-C ends
    /// this phase early
    #[arg(long, default_value = "3m", value_parser = duration)]
    time: Duration,
    /// Mean duration of a fault
    #[arg(long, value_name = "TIME", default_value = "4s", value_parser = duration)]
    fault_time: Duration,
    /// Busy clients per workload; the same number of slow clients is added [default: one per gateway, at least 3; up to
    /// 9 with few workloads]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=200))]
    clients: Option<u16>,
    /// Random seed for the faults and the clients' operations [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// Check the histories for the promises of this isolation level
    #[arg(long, value_name = "LEVEL", default_value = "serializable")]
    model: Model,
    /// Isolation level of the sessions [default: the level of --model]
    #[arg(long, value_name = "LEVEL", value_parser = ["serializable", "repeatable-read", "read-committed"])]
    isolation: Option<String>,
    /// Set quorate.leader_lease in all sessions
    #[arg(long)]
    leader_lease: bool,
    /// Ways to send statements; the clients are spread over them
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', default_value = "simple,prepared,pipelined")]
    protocols: Vec<Protocol>,
    /// Where the rows of the workloads' tables lie
    #[arg(long, value_name = "MODE", default_value = "hash", conflicts_with_all = ["gateway", "old_quorate"])]
    placement: Placement,
    /// Run a continuous backup, restore it at the end, and compare the tables
    #[arg(long, conflicts_with_all = ["gateway", "old_quorate"])]
    backups: bool,
    /// A new or empty directory for histories, the report and instance data [default: torture-SEED, numbered if it
    /// exists]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    #[command(flatten)]
    grid: grid::Options,
    /// postgresql://USER@HOST:PORT/DATABASE, once per gateway. Tables named torture_* are overwritten
    #[arg(long, value_name = "URL", conflicts_with_all = ["local", "faults"], help_heading = "An existing grid, or PostgreSQL")]
    gateway: Vec<Config>,
    /// A custom fault: shell commands that inject and heal it. Both get the same seeded number in $VICTIM
    #[arg(long, num_args = 3, value_names = ["NAME", "STRIKE", "HEAL"], requires = "gateway", conflicts_with_all = ["local", "faults"],
        help_heading = "An existing grid, or PostgreSQL")]
    fault: Vec<String>,
}

fn duration(text: &str) -> anyhow::Result<Duration> {
    let time = humantime::parse_duration(text)?;
    ensure!((Duration::from_millis(100)..=Duration::from_hours(24)).contains(&time), "give a time from 100ms to 24h");
    Ok(time)
}

impl Options {
    /// A grid that an older version bootstraps stays at that version's feature level.
    fn is_old(&self) -> bool {
        self.grid.old_quorate.is_some()
    }

    fn workloads(&self) -> anyhow::Result<Vec<&'static Kind>> {
        let fits = |kind: &Kind| !(kind.needs_indexes && self.is_old());
        let wanted = |kind: &&Kind| {
            if self.workloads.is_empty() {
                fits(kind) && !kind.is_heavy
            } else {
                self.workloads.iter().any(|name| name == kind.name)
            }
        };
        let kinds: Vec<&Kind> = workload::ALL.iter().filter(wanted).collect();
        match kinds.iter().find(|kind| !fits(kind)) {
            Some(kind) => bail!("the workload {} needs indexes: run it without --old-quorate", kind.name),
            None => Ok(kinds),
        }
    }

    fn faults(&self) -> anyhow::Result<Vec<Faults>> {
        let fits = |fault: &Fault| if self.is_old() { !fault.needs_level_2() } else { *fault != Fault::Upgrade };
        if let Some(fault) = self.faults.iter().flat_map(Faults::iter).find(|fault| !fits(fault)) {
            bail!("the fault {fault} works only {} --old-quorate", if self.is_old() { "without" } else { "with" });
        }
        Ok(match &self.faults[..] {
            [] => Fault::value_variants().iter().copied().filter(fits).map(Faults::from).collect(),
            named => named.iter().filter(|faults| faults.iter().next().is_some()).cloned().collect(),
        })
    }

    fn make_directory(&self, seed: u64) -> anyhow::Result<PathBuf> {
        let mut names = (1..).map(|count| {
            PathBuf::from(if count == 1 { format!("torture-{seed}") } else { format!("torture-{seed}.{count}") })
        });
        let directory =
            self.out.clone().or_else(|| names.find(|name| !name.exists())).context("name a directory by --out")?;
        std::fs::create_dir_all(&directory).with_context(|| format!("make {}", directory.display()))?;
        ensure!(
            directory.read_dir()?.next().is_none(),
            "{} is not empty: remove it, or name another by --out",
            directory.display()
        );
        Ok(directory)
    }
}

/// The shell command that repeats a run. Reports get shared, so addresses, which may hold passwords, are left out.
fn command(mut arguments: impl Iterator<Item = String>, seed: u64) -> String {
    let mut words = vec!["quorate-torture".to_owned()];
    while let Some(word) = arguments.next() {
        let option = word.split('=').next().unwrap_or_default();
        if ["--out", "--seed", "--gateway"].contains(&option) {
            words.extend((option == "--gateway").then(|| "--gateway URL".to_owned()));
            if option == word {
                arguments.next();
            }
        } else if !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_+=,./".contains(c)) {
            words.push(word);
        } else {
            words.push(format!("'{}'", word.replace('\'', r"'\''")));
        }
    }
    format!("{} --seed {seed}", words.join(" "))
}

/// Performs a run, and returns its directory. Fails only if it cannot start, or cannot be recorded.
pub async fn run(options: &Options) -> anyhow::Result<PathBuf> {
    let (kinds, faults) = (options.workloads()?, options.faults()?);
    let seed = options.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let directory = options.make_directory(seed)?;
    let mut grid = match options.gateway[..] {
        [] => {
            let has = |fault| faults.iter().any(|faults| faults.has(fault));
            Some(Grid::start(&options.grid, &directory, has(Fault::Clock), has(Fault::BitRot)).await?)
        }
        _ => None,
    };
    let gateways = grid.as_ref().map_or_else(|| watch::channel(options.gateway.clone()).1, Grid::gateways);
    let count = gateways.borrow().len();
    let context = RunContext {
        gateways,
        settings: crate::client::Client::settings(
            &options.isolation.as_deref().unwrap_or(options.model.level()).replace('-', " "),
            options.leader_lease,
        ),
        model: options.model,
        protocols: options.protocols.clone(),
        has_indexes: !options.is_old(),
        clients: options.clients.map_or(count.max(9 / kinds.len()).max(3), usize::from),
        seed,
        directory,
        stop: CancellationToken::new(),
    };
    for number in 0..count {
        context
            .connect(number, Protocol::Simple, false, &mut StdRng::seed_from_u64(seed))
            .await
            .with_context(|| format!("connect to gateway {}", number + 1))?;
    }
    options.placement.prepare(&context).await.context("set the database's placement")?;
    let (mut prepared, mut clients) = (Vec::new(), Vec::new());
    for kind in kinds {
        match (kind.prepare)(&context).await {
            Err(error) if kind.is_optional && options.workloads.is_empty() && is_unsupported(&error) => {
                print_progress(format_args!("Skipping the workload {}: {}", kind.name, error.root_cause()));
            }
            result => {
                clients.push(result.with_context(|| format!("prepare {}", kind.name))?);
                prepared.push(kind);
            }
        }
    }
    let mut backups = None;
    if let Some(grid) = &grid {
        if options.backups {
            backups = Some(Backups::start(grid, &context.directory).await.context("start the continuous backup")?);
        }
        // Without its tables a grid could not show which commits it has lost.
        grid.write_back().await?;
    }
    let mut metadata = RunMetadata {
        command: command(std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()), seed),
        model: options.model,
        faults: match grid {
            Some(_) => faults.iter().map(Faults::to_string).collect(),
            None => options.fault.iter().step_by(3).cloned().collect(),
        },
        gateways: count.min(context.clients),
        ..RunMetadata::default()
    };
    print_progress(format_args!("{}", metadata.command));

    let (clock, operator) = (Clock::default(), grid.as_ref().map(|grid| grid.operator.clone()));
    let nemesis = Nemesis {
        seed,
        length: options.fault_time,
        clock,
        stop: context.stop.child_token(),
        interrupted: CancellationToken::new(),
    };
    let run_faults = async {
        let fault_result = match &mut grid {
            Some(grid) => nemesis.run(grid, &faults, &mut metadata.episodes).await,
            None => nemesis.run(&mut (), options.fault.as_chunks::<3>().0, &mut metadata.episodes).await,
        };
        metadata.end = clock.now();
        context.stop.cancel();
        fault_result
    };
    let watching = context.stop.run_until_cancelled(watch_leaders(operator, clock, &mut metadata.leaders));
    let moving = context.stop.run_until_cancelled(options.placement.keep_moving(&context));
    let working = join_all(clients.into_iter().map(|clients| clients(clock)));
    let (mut whole, worked, ..) = tokio::select! {
        results = join4(run_faults, working, watching, moving) => results,
        error = stop_after(options.time, &nemesis) => return error,
    };
    if let (Ok(()), Some(grid), Some(backups)) = (&whole, &mut grid, &backups) {
        whole = unless_signalled(backups.check(grid)).await.flatten();
    }
    if let (Ok(()), Some(grid)) = (&whole, &mut grid) {
        whole = unless_signalled(grid.verify()).await.flatten();
    }
    for kind in prepared {
        metadata
            .workloads
            .push((kind.name.to_owned(), workload::history_file(&context.directory, kind.name).metadata()?.len()));
    }
    metadata.problems =
        [whole].into_iter().chain(worked).filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    std::fs::write(context.directory.join(RunMetadata::FILE), serde_json::to_vec_pretty(&metadata)?)
        .context("write down the run")?;
    Ok(context.directory.clone())
}

/// Whether the server refused a statement because it lacks the feature.
fn is_unsupported(error: &anyhow::Error) -> bool {
    // PostgreSQL refuses a slot with 55000 unless it has wal_level = logical.
    let states =
        [SqlState::FEATURE_NOT_SUPPORTED, SqlState::UNDEFINED_FUNCTION, SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE];
    error
        .downcast_ref::<Failure>()
        .and_then(|failure| failure.state.as_ref())
        .is_some_and(|state| states.contains(state))
}

/// Ends at the next Ctrl-C, SIGTERM or hang-up.
async fn signalled() -> std::io::Result<()> {
    let mut signals =
        [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?];
    select_all(signals.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    Ok(())
}

/// Fails at a signal. Once those were listened to, they no longer end the process by themselves.
pub async fn unless_signalled<T>(work: impl Future<Output = T>) -> anyhow::Result<T> {
    tokio::select! {
        done = work => Ok(done),
        _ = signalled() => bail!("interrupted"),
    }
}

/// Says when it is enough: after `time`, or at a signal. Returns only at a Ctrl-C after that signal.
async fn stop_after<T>(time: Duration, nemesis: &Nemesis) -> anyhow::Result<T> {
    let is_over = tokio::time::timeout(time, signalled()).await.is_err();
    nemesis.stop.cancel();
    if is_over {
        signalled().await?;
    }
    nemesis.interrupted.cancel();
    print_progress(format_args!("Healing, and reading once more. Ctrl-C again leaves everything as it is."));
    tokio::signal::ctrl_c().await?;
    bail!("interrupted: nothing was judged, and a fault may not be healed")
}

async fn watch_leaders(operator: Option<Operator>, clock: Clock, seen: &mut Vec<(u64, Vec<Option<usize>>)>) {
    let Some(operator) = operator else { return };
    loop {
        let sets = tokio::time::timeout(LEADER_POLL_INTERVAL * 3, operator.replica_set_members())
            .await
            .ok()
            .and_then(Result::ok)
            .unwrap_or_default();
        let leaders: Vec<_> =
            sets.iter().map(|holders| holders.iter().find_map(|(number, leads)| leads.then_some(*number))).collect();
        if seen.last().is_none_or(|(_, known)| *known != leaders) {
            seen.push((clock.now(), leaders));
        }
        tokio::time::sleep(LEADER_POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_that_repeats_a_run_is_quoted_and_has_no_password() {
        let words = [
            "run",
            "--gateway",
            "password=a",
            "--gateway=password=b",
            "--seed=1",
            "--out",
            "here",
            "--fault",
            "x",
            "echo '$A'",
            "",
        ];
        assert_eq!(
            command(words.into_iter().map(String::from), 7),
            r"quorate-torture run --gateway URL --gateway URL --fault x 'echo '\''$A'\''' '' --seed 7"
        );
    }
}
