//! `quorate`: starts an instance, a supervisor, a demo or the SQL prompt; creates certificates; checks configurations.

mod cpp_allocator;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::Parser as _;
use quorate_budget::CountingAllocator;
use quorate_node::cli::{Arguments, Command};
use quorate_node::config::{Config, ConfigError};
use quorate_node::logging::Log;
use quorate_node::{certificates, demo, instance, signals};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tracing_subscriber::EnvFilter;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// The default log filter. It silences openraft, whose errors are about its channels closing while a group stops. A
/// real fault of a replica ends the process with a message of its own.
const DEFAULT_LOG_FILTER: &str = "info,openraft=off";

/// How long the remaining tasks may take to finish their current step after the instance has stopped.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let log = match Log::start(std::io::stderr()) {
        Ok(log) => log,
        Err(error) => {
            drop(writeln!(std::io::stderr(), "quorate: start the thread that writes the log: {error}"));
            return ExitCode::FAILURE;
        }
    };
    let is_server = matches!(arguments.command, Command::Start { .. } | Command::Supervise(_));
    let logs = if is_server { filter_from_env(&log) } else { EnvFilter::new("warn") };
    let fatal = format!("{}=error", quorate_raft::FATAL).parse().expect("a target and a level are a filter");
    tracing_subscriber::fmt()
        .with_env_filter(logs.add_directive(fatal))
        .with_writer(log.clone())
        .log_internal_errors(false)
        .with_ansi(false)
        .init();
    report_panics(log.clone(), is_server);
    let code = run(arguments.command).unwrap_or_else(|error| {
        log.write_raw(&format!("quorate: {error:#}"));
        // Exit code 2, as for flags that clap refuses.
        let is_usage = error.is::<ConfigError>() || error.is::<demo::layout::UsageError>();
        if is_usage { ExitCode::from(2) } else { ExitCode::FAILURE }
    });
    log.flush();
    code
}

/// The filter from `QUORATE_LOG`.
fn filter_from_env(log: &Log) -> EnvFilter {
    let Ok(wanted) = std::env::var("QUORATE_LOG") else { return EnvFilter::new(DEFAULT_LOG_FILTER) };
    EnvFilter::try_new(quorate_node::log_filter::expand(&wanted)).unwrap_or_else(|error| {
        let why = format!("invalid value {wanted:?} for QUORATE_LOG ({error}); using the default log level");
        log.write_raw(&format!("quorate: {why}"));
        EnvFilter::new(DEFAULT_LOG_FILTER)
    })
}

/// Sends panic messages to the log, because the default hook blocks the panicking thread until its output is read. In a
/// server, a panic in apply or consensus leaves a replica that cannot be trusted, so the process exits and the
/// supervisor restarts it.
fn report_panics(log: Log, is_server: bool) {
    std::panic::set_hook(Box::new(move |panic| {
        let thread = std::thread::current();
        let name = thread.name().unwrap_or("<unnamed>");
        log.write_raw(&format!("thread '{name}' {panic}"));
        let trace = Backtrace::capture();
        if trace.status() == BacktraceStatus::Captured {
            log.write_raw(&format!("stack backtrace:\n{trace}"));
        }
        match name {
            "consensus" | "log-writer" if is_server => quorate_raft::fatal("a Raft thread panicked"),
            // The process is about to exit.
            "main" => log.flush(),
            _ => {}
        }
    }));
}

fn run(command: Command) -> anyhow::Result<ExitCode> {
    if !matches!(command, Command::Sql(_)) {
        quorate_files::keep_new_files_private();
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .thread_name(instance::SERVING_THREADS)
        .thread_stack_size(quorate_sql::parse::depth::THREAD_STACK)
        .enable_all()
        .build()
        .context("start the runtime")?;
    // Not for the demo, which stops its instances when its terminal is closed.
    if matches!(command, Command::Start { .. } | Command::Supervise(_)) {
        let _context = runtime.enter();
        signals::ignore(SignalKind::hangup(), "SIGHUP")?;
        signals::ignore(SignalKind::user_defined2(), "SIGUSR2")?;
        if matches!(command, Command::Supervise(_)) {
            signals::ignore(SignalKind::user_defined1(), "SIGUSR1")?;
        }
    }
    match command {
        Command::Start { config, exit_with_parent, failpoint } => {
            quorate_txn::failpoint::arm(&failpoint).map_err(anyhow::Error::msg)?;
            let config = Config::load(&config)?;
            // Transparent huge pages gain no measurable speed, and keep the gaps between idle stores resident. A kernel
            // that refuses has none.
            #[cfg(target_os = "linux")]
            let _ = nix::sys::prctl::set_thp_disable(true);
            let result = runtime.block_on(async {
                let stop = instance::Stop::default();
                // Install the handlers before starting anything that needs an orderly stop.
                tokio::spawn(watch_stop_signals(exit_with_parent, stop.clone())?);
                instance::run(config, stop).await
            });
            // Wait for the tasks: one that still uses a store while the process exits would crash it.
            runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
            result.map(|()| ExitCode::SUCCESS)
        }
        Command::Supervise(args) => {
            let result = runtime.block_on(quorate_supervisor::run(args));
            runtime.shutdown_background();
            result.map(|()| ExitCode::SUCCESS)
        }
        Command::Check { files } => {
            let result = runtime.block_on(quorate_node::config::check::files(&files));
            runtime.shutdown_background();
            writeln!(std::io::stdout(), "{}", result?)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Demo(args) => {
            let result = runtime.block_on(demo::run(args));
            runtime.shutdown_background();
            result.map(|()| ExitCode::SUCCESS)
        }
        Command::Cert(command) => {
            writeln!(std::io::stdout(), "{}", certificates::run(command)?)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Init(args) => {
            writeln!(std::io::stdout(), "{}", quorate_node::init::run(&args)?)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Migrate(args) => {
            let code = runtime.block_on(quorate_migrate::run(args));
            runtime.shutdown_background();
            Ok(ExitCode::from(code))
        }
        Command::Sql(args) => {
            let code = runtime.block_on(quorate_shell::run(args));
            runtime.shutdown_background();
            Ok(ExitCode::from(u8::try_from(code).unwrap_or(1)))
        }
    }
}

/// Installs the handlers that stop an instance. SIGTERM drains it first. A second SIGTERM, SIGINT or the end of the
/// parent stops it at once. SIGUSR1 is for the supervisor: it acts as SIGTERM, but the instance is restarted.
fn watch_stop_signals(exit_with_parent: bool, stop: instance::Stop) -> anyhow::Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate()).context("watch for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("watch for SIGINT")?;
    let mut supervisor = signal(SignalKind::user_defined1()).context("watch for SIGUSR1")?;
    let (lifeline, parent_gone) = oneshot::channel::<()>();
    if exit_with_parent {
        // With tokio's standard input, the runtime's shutdown would wait for the parent.
        let read = move || {
            drop(std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
            drop(lifeline);
        };
        std::thread::Builder::new().name("lifeline".into()).spawn(read).context("watch the parent")?;
    }
    Ok(async move {
        let terminated_twice = async {
            tokio::select! {
                _ = terminate.recv() => stop.mark_deliberate("SIGTERM"),
                _ = supervisor.recv() => {}
            }
            stop.drained.cancel();
            terminate.recv().await;
        };
        tokio::select! {
            () = terminated_twice => {}
            // A demo's children get the terminal's Ctrl-C as well as its parent; the parent decides when they end.
            _ = interrupt.recv(), if !exit_with_parent => stop.mark_deliberate("SIGINT"),
            _ = parent_gone, if exit_with_parent => {}
        }
        stop.now.cancel();
    })
}
