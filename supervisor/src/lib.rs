//! `quorate supervise`: runs the instances of a host, probes them, and starts again what has failed.
//!
//! [`judge`] decides, from what it is shown and nothing else; [`sight`] looks at one instance, and [`ward`] acts for it; [`service`] takes operators.
//!
//! Instances do not depend on their supervisor. When it is killed they go on, and the next one adopts them; when it is asked to end it stops them, and the
//! next one starts them. It moves no leader: that is done by consensus, whether or not anything is restarted.

pub mod operator;
pub mod presence;
pub mod systemd;

mod policy;

mod probe;

mod instance;

mod service;

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use futures::future::{LocalBoxFuture, join_all};
use quorate_config::{Config, ConfigArgs};
use quorate_files::{Made, about};
use quorate_management::Millis;
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use instance::Ward;
use presence::now_ms;
use probe::load;

/// A supervisor that has crashed more often than this within so many milliseconds raises an alarm.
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

/// What a supervisor leaves to the next.
#[derive(Default, Serialize, Deserialize)]
struct Lives {
    /// It has not ended in order.
    is_running: bool,
    /// When each of the last ones found that so.
    crashes: Vec<Millis>,
}

impl Lives {
    /// Whether there were too many crashes.
    fn begin(&mut self, now: Millis) -> bool {
        self.crashes.retain(|at| (now - at).abs() < CRASHES_MAX.1);
        self.crashes.extend(std::mem::replace(&mut self.is_running, true).then_some(now));
        self.crashes.len() > CRASHES_MAX.0
    }
}

/// Supervises until SIGTERM or SIGINT; all its instances have ended then.
///
/// # Errors
/// That no configuration is right, that they do not go together, or that another supervisor runs. Nothing is started then.
pub fn run(args: SuperviseArgs) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(supervise(args))
}

/// What a file that is wrong says of its instance, if that is enough to supervise it by the rules of `good`. It is not started before it is mended.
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
    // One wrong file must not leave the other instances of the host alone.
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
    let mut lives: Lives = presence::read(&path).map_err(about("read", &path))?.unwrap_or_default();
    let is_ailing = lives.begin(now_ms());
    presence::write(&path, &lives)?;

    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let (mut wards, mut handles, stop) = (Vec::new(), Vec::new(), CancellationToken::new());
    for (config, file) in configs {
        let (ward, handle) = Ward::new(program.clone(), file, config, &args.state).await?;
        wards.push(ward);
        handles.push(handle);
    }
    if is_ailing {
        alarms.push(format!("its supervisor has crashed {} times within two minutes", lives.crashes.len()));
    }
    wards.iter_mut().take(1).for_each(|ward| alarms.iter().for_each(|why| ward.alarm(why)));
    tracing::info!(address, instances = wards.len(), "supervising");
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
        _ = join_all(wards.into_iter().map(|ward| ward.run(stop.clone()))) => {}
        served = service::serve(listener, handles) => return served.context("serve operators"),
        () = ended => {}
    }
    presence::write(&path, &Lives::default())
}

fn lock(state: &Path) -> anyhow::Result<File> {
    Made::directory(state)?;
    let path = state.join("LOCK");
    let file = File::options().create(true).truncate(false).write(true).open(&path).map_err(about("open", &path))?;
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
        let mut lives = Lives::default();
        let alarms = [0, 1, 2, 3, 4, 5, 126].map(|second| lives.begin(second * 1000));
        assert_eq!(alarms, [false, false, false, false, false, true, false]);
    }
}
