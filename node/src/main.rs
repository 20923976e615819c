//! `quorate`: starts an instance, a supervisor, a demo or the SQL prompt; creates certificates; checks configurations.

mod cpp_allocator;
mod cpp_checksum;
mod opaque_allocator;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::Parser as _;
use quorate_node::cli::{Arguments, Command};
use quorate_node::config::{Config, ConfigArgs, ConfigError};
use quorate_node::logging::Log;
use quorate_node::{certificates, demo, instance, signals};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, reload};

use crate::opaque_allocator::OpaqueAllocator;

#[global_allocator]
static ALLOCATOR: OpaqueAllocator = OpaqueAllocator;

/// How long the remaining tasks may take to finish their current step after the instance has stopped.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

fn main() -> ExitCode {
    quorate_budget::return_memory_promptly();
    let arguments = Arguments::parse();
    let log = match Log::start(std::io::stderr()) {
        Ok(log) => log,
        Err(error) => {
            drop(writeln!(std::io::stderr(), "quorate: start the thread that writes the log: {error}"));
            return ExitCode::FAILURE;
        }
    };
    let is_server = matches!(arguments.command, Command::Start { .. } | Command::Supervise(_));
    let wanted = if is_server { filter_from_env(&log) } else { Some("warn".to_owned()) };
    let (filter, filter_handle) = reload::Layer::new(log_filter(wanted.as_deref(), "info"));
    let lines = tracing_subscriber::fmt::layer().log_internal_errors(false).with_ansi(false);
    tracing_subscriber::registry().with(filter).with(lines.event_format(log.clone()).with_writer(log.clone())).init();
    let configured = log.clone();
    let configure_log = Box::new(move |config: &Config| {
        configured.set_format(config.log_format);
        // This fails only without a subscriber, and the global one is never dropped.
        drop(filter_handle.reload(log_filter(wanted.as_deref(), &config.log_level)));
    });
    report_panics(log.clone(), is_server);
    let code = run(arguments.command, configure_log).unwrap_or_else(|error| {
        log.write_raw(&format!("quorate: {error:#}"));
        if error.is::<instance::Restart>() {
            log.flush();
            log.write_raw(&format!("quorate: cannot start again: {}", restart()));
        }
        // Exit code 2, as for flags that clap refuses.
        let is_usage = error.is::<ConfigError>()
            || error.is::<quorate_gateway::LoginRulesError>()
            || error.is::<demo::layout::UsageError>();
        if is_usage { ExitCode::from(2) } else { ExitCode::FAILURE }
    });
    log.flush();
    code
}

/// Replaces this process with a new run of the same command. Returns only if that fails.
fn restart() -> std::io::Error {
    use std::os::unix::process::CommandExt as _;
    match std::env::current_exe() {
        Ok(program) => std::process::Command::new(program).args(std::env::args_os().skip(1)).exec(),
        Err(error) => error,
    }
}

/// The filter from `QUORATE_LOG`, if that is set and valid.
fn filter_from_env(log: &Log) -> Option<String> {
    let wanted = std::env::var("QUORATE_LOG").ok()?;
    let expanded = quorate_node::log_filter::expand(&wanted);
    if let Err(error) = EnvFilter::try_new(&expanded) {
        let why = format!("invalid value {wanted:?} for QUORATE_LOG ({error}); using the default log level");
        log.write_raw(&format!("quorate: {why}"));
        return None;
    }
    Some(expanded)
}

/// The `wanted` filter, or else one for `level`. That silences openraft, whose errors are about its channels closing
/// while a group stops. A real fault of a replica ends the process with a message of its own.
fn log_filter(wanted: Option<&str>, level: &str) -> EnvFilter {
    let fatal = format!("{}=error", quorate_raft::FATAL).parse().expect("a target and a level are a filter");
    EnvFilter::new(wanted.unwrap_or(&format!("{level},openraft=off"))).add_directive(fatal)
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

fn run(command: Command, configure_log: instance::ConfigureLog) -> anyhow::Result<ExitCode> {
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
        signals::ignore(SignalKind::user_defined2(), "SIGUSR2")?;
        if matches!(command, Command::Supervise(_)) {
            signals::ignore(SignalKind::hangup(), "SIGHUP")?;
            signals::ignore(SignalKind::user_defined1(), "SIGUSR1")?;
        }
    }
    match command {
        Command::Start { config, exit_with_parent, failpoint } => {
            quorate_txn::failpoint::arm(&failpoint).map_err(anyhow::Error::msg)?;
            let hangups = runtime.block_on(async { signal(SignalKind::hangup()) }).context("watch for SIGHUP")?;
            let keys = Config::keys(&config)?;
            let config = Config::from_keys(&keys, &config)?;
            configure_log(&config);
            // Transparent huge pages gain no measurable speed, and keep the gaps between idle stores resident. A kernel
            // that refuses has none.
            #[cfg(target_os = "linux")]
            let _ = nix::sys::prctl::set_thp_disable(true);
            let result = runtime.block_on(async {
                let stop = instance::Stop::default();
                // Install the handlers before starting anything that needs an orderly stop.
                tokio::spawn(watch_stop_signals(exit_with_parent, stop.clone())?);
                instance::run_reloadable(config, stop, instance::Reloads { hangups, keys, configure_log }).await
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
            let report = result?;
            for file in files {
                instance::load_login_rules(&Config::load(&ConfigArgs { config: Some(file), flags: Vec::new() })?)?;
            }
            writeln!(std::io::stdout(), "{report}")?;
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
                _ = terminate.recv() => {
                    stop.mark_deliberate("SIGTERM");
                    tracing::info!("received SIGTERM");
                }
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
