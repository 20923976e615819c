//! `quorate supervise`: runs the instances of a host, probes them, and restarts those that fail.
//!
//! [`policy`] decides from observations alone, [`probe`] observes an instance, [`instance`] acts on its process, and
//! [`service`] serves operators. Instances use [`presence`], [`systemd`] and [`operator`] too. The modules are declared
//! in layers, the lowest first.
//!
//! Instances do not depend on their supervisor. If it is killed they keep running, and the next one adopts them. If it
//! is asked to stop it stops them, and the next one starts them. It moves no leaders: Raft does that, with or without a
//! restart.

pub mod operator;
pub mod presence;
pub mod systemd;

mod policy;

mod probe;
mod process;

mod instance;

mod service;

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use futures::future::{LocalBoxFuture, join_all};
use quorate_config::{Config, ConfigArgs};
use quorate_files::{CreatedDirectories, file_context};
use quorate_management::Millis;
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use instance::SupervisedInstance;
use presence::now_ms;
use probe::load;

/// A supervisor raises an alarm if it has crashed more than this many times within this many milliseconds.
const CRASHES_MAX: (usize, Millis) = (4, 120_000);

/// Command line of `quorate supervise`.
#[derive(Clone, Debug, clap::Args)]
pub struct SuperviseArgs {
    /// The configuration file of each instance. All must have the same supervisor_listen
    #[arg(value_name = "FILE", required = true)]
    pub files: Vec<PathBuf>,
    /// Directory for the supervisor's own state. Use a disk that is always mounted
    #[arg(long, value_name = "DIRECTORY", default_value = "/var/lib/quorate/supervisor")]
    pub state: PathBuf,
}

/// The supervisor's own crash history, kept across its restarts.
#[derive(Default, Serialize, Deserialize)]
struct CrashHistory {
    /// Set while a supervisor runs, so it remains set after a crash.
    is_running: bool,
    /// When each recent crash was detected.
    crashes: Vec<Millis>,
}

impl CrashHistory {
    /// Records a start. Returns whether there were too many crashes.
    fn begin(&mut self, now: Millis) -> bool {
        self.crashes.retain(|at| (now - at).abs() < CRASHES_MAX.1);
        self.crashes.extend(std::mem::replace(&mut self.is_running, true).then_some(now));
        self.crashes.len() > CRASHES_MAX.0
    }
}

/// Supervises until SIGTERM or SIGINT; all its instances have ended then.
///
/// # Errors
/// Fails before starting anything if no configuration is valid, if they conflict, or if another supervisor is running.
pub fn run(args: SuperviseArgs) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(supervise(args))
}

/// The readable part of an invalid configuration, if it suffices to supervise the instance with the settings of `good`.
/// The instance is not started until the file is fixed.
fn salvage(file: &Path, good: &Config) -> Option<Config> {
    let (config, wrong) =
        Config::read(&Config::keys(&ConfigArgs { config: Some(file.to_owned()), flags: Vec::new() }).ok()?);
    let is_known = wrong.iter().all(|(key, _)| !["host", "instance", "data", "http_listen"].contains(&key.as_str()));
    (is_known && config.http_listen.is_some()).then(|| Config {
        supervision: good.supervision.clone(),
        peer_tls: good.peer_tls,
        certificates: good.certificates.clone(),
        ..config
    })
}

async fn supervise(args: SuperviseArgs) -> anyhow::Result<()> {
    let first = match args.files.iter().find_map(|file| load(file).ok()) {
        Some(good) => good,
        None => load(args.files.first().context("no configuration file was given")?)?,
    };
    // One invalid file must not leave the host's other instances unsupervised.
    let (mut configs, mut alarms) = (Vec::<(Config, PathBuf)>::new(), Vec::new());
    for file in args.files {
        let config = match load(&file).or_else(|error| salvage(&file, &first).ok_or(error)) {
            Ok(config) => config,
            Err(error) => {
                alarms.push(format!("its supervisor is skipping another instance: {:#}", anyhow::Error::from(error)));
                continue;
            }
        };
        let name = file.display();
        ensure!(
            config.supervision.listen == first.supervision.listen,
            "{name}: supervisor_listen has to be the same in all files of one supervisor"
        );
        let is_same = |(other, _): &(Config, _)| other.instance == config.instance || other.data == config.data;
        ensure!(!configs.iter().any(is_same), "{name}: another file has the same instance name or data directory");
        configs.push((config, file));
    }
    let address = first.supervision.listen.as_ref().map(ToString::to_string).unwrap_or_default();
    let listener = tokio::net::TcpListener::bind(&address).await;
    let listener = listener.with_context(|| {
        format!("cannot listen on {address} (supervisor_listen); is a supervisor already running here?")
    })?;
    let _lock = lock(&args.state)?;
    let (path, program) = (args.state.join("lives"), std::env::current_exe().context("cannot locate this program")?);
    let mut history: CrashHistory = presence::read(&path).map_err(file_context("read", &path))?.unwrap_or_default();
    let is_crash_looping = history.begin(now_ms());
    presence::write(&path, &history)?;

    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let (mut instances, mut handles, stop) = (Vec::new(), Vec::new(), CancellationToken::new());
    let on_host = configs.len();
    for (config, file) in configs {
        let (supervised, handle) = SupervisedInstance::new(program.clone(), on_host, file, config, &args.state).await?;
        instances.push(supervised);
        handles.push(handle);
    }
    if is_crash_looping {
        alarms.push(format!("its supervisor has crashed {} times within two minutes", history.crashes.len()));
    }
    instances.iter_mut().take(1).for_each(|supervised| alarms.iter().for_each(|why| supervised.alarm(why)));
    tracing::info!(address, instances = instances.len(), "supervising");
    systemd::notify("READY=1");
    let ended = async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        systemd::notify("STOPPING=1");
        stop.cancel();
        std::future::pending().await
    };
    tokio::select! {
        _ = join_all(instances.into_iter().map(|supervised| supervised.run(stop.clone()))) => {}
        served = service::serve(listener, handles) => return served.context("serve operators"),
        () = ended => {}
    }
    presence::write(&path, &CrashHistory::default())
}

fn lock(state: &Path) -> anyhow::Result<File> {
    CreatedDirectories::directory(state)?;
    let path = state.join("LOCK");
    let file =
        File::options().create(true).truncate(false).write(true).open(&path).map_err(file_context("open", &path))?;
    if let Err(error) = file.try_lock() {
        bail!("{} is in use by another supervisor ({error}); run only one per host", state.display());
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn s11_the_fifth_crash_of_a_supervisor_within_two_minutes_is_an_alarm() {
        let mut history = CrashHistory::default();
        let alarms = [0, 1, 2, 3, 4, 5, 126].map(|second| history.begin(second * 1000));
        assert_eq!(alarms, [false, false, false, false, false, true, false]);
    }
}
