//! One supervised instance: observes it, carries out the policy's decisions, and handles operators' commands in
//! between.
//!
//! The configuration file is reread for each observation, so most keys take effect at once. A deliberate stop, and the
//! fact that the directory held data, are saved before anything depends on them. The restart count is not saved.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use nix::sys::signal::Signal;
use quorate_config::{Config, INSTANCES_VARIABLE, PeerTls};
use quorate_files::file_context;
use quorate_proto::supervisor::{Change, Supervised};
use serde::{Deserialize, Serialize};
use tokio::process::Command;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinSet, block_in_place};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::policy::{Action, Decision, Exit, Observation, Probe, RestartPolicy, State};
use super::probe;
use super::process::{POLL_INTERVAL, Running};
use crate::presence::now_ms;
use crate::presence::{self, Phase, ProbeResponse, Process, Stopped};

/// The number of state changes that are kept.
const CHANGES_KEPT: usize = 10;
/// An instance that got SIGTERM at most this long before its supervisor was not stopped on purpose: the machine is
/// shutting down.
const HOST_SHUTDOWN_WINDOW_MS: i64 = 2000;
const ALARM_COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// An operator's command.
pub(super) enum OperatorCommand {
    Start {
        force: bool,
    },
    Stop {
        by: String,
        force: bool,
    },
    /// Stops the process; the policy then starts it as usual.
    Restart {
        force: bool,
    },
}

/// A command and the channel for its result: the id of the process that it stopped, if any. The result is sent once the
/// status reflects the command.
type PendingCommand = (OperatorCommand, oneshot::Sender<anyhow::Result<Option<u32>>>);

/// `peer_tls` and `certificates` from the last valid configuration.
type TlsSettings = (PeerTls, Option<PathBuf>);

/// The handle through which the service reaches a supervised instance.
#[derive(Clone)]
pub(super) struct Handle {
    /// The configuration when the supervisor started.
    pub config: Config,
    pub status: watch::Receiver<(State, Supervised)>,
    pub commands: mpsc::Sender<PendingCommand>,
    pub tls: watch::Receiver<TlsSettings>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct SavedState {
    /// The data directory has held an instance.
    had_data: bool,
    /// A stop by an operator through this supervisor, and the process that it applied to.
    stopped: Option<(Stopped, Option<Process>)>,
}

/// A supervised instance.
pub(super) struct SupervisedInstance {
    program: PathBuf,
    /// How many instances share the machine's memory, this one included.
    on_host: usize,
    file: PathBuf,
    config: Config,
    /// The address at which the running process is probed.
    probe_address: SocketAddr,
    saved: (PathBuf, SavedState),
    running: Option<Running>,
    /// How the process ended, if it did since the last observation.
    ended: Option<Exit>,
    policy: RestartPolicy,
    status: watch::Sender<(State, Supervised)>,
    commands: mpsc::Receiver<PendingCommand>,
    tls: watch::Sender<TlsSettings>,
    alarms: JoinSet<()>,
}

impl SupervisedInstance {
    pub(super) async fn new(
        program: PathBuf,
        on_host: usize,
        file: PathBuf,
        config: Config,
        state: &Path,
    ) -> anyhow::Result<(SupervisedInstance, Handle)> {
        let http = config.http_listen.as_ref().context("a supervised instance has a port for probes")?;
        let probe_address = probe::resolve(http).await.with_context(|| format!("resolve {http} (http_listen)"))?;
        let path = state.join(format!("{}.json", config.instance));
        let saved = presence::read(&path).map_err(file_context("read", &path))?.unwrap_or_default();
        let ((status, watched), (sender, commands)) =
            (watch::channel((State::Unknown, Supervised::default())), mpsc::channel(16));
        let tls = watch::Sender::new((config.peer_tls, config.certificates.clone()));
        let handle = Handle { config: config.clone(), status: watched, commands: sender, tls: tls.subscribe() };
        let (saved, policy, alarms) = ((path, saved), RestartPolicy::default(), JoinSet::new());
        Ok((
            SupervisedInstance {
                program,
                on_host,
                file,
                config,
                probe_address,
                saved,
                running: None,
                ended: None,
                policy,
                status,
                commands,
                tls,
                alarms,
            },
            handle,
        ))
    }

    /// Returns after `stop`, when its process has ended.
    pub(super) async fn run(mut self, stop: CancellationToken) {
        let mut response = None;
        while !stop.is_cancelled() {
            let began = Instant::now();
            let state = self.evaluate().await;
            if let Some((response, outcome)) = response.take() {
                // The operator may have hung up.
                drop(oneshot::Sender::send(response, outcome));
            }
            let is_starting = state == State::Running(Phase::Starting);
            let pause = if self.ended.is_some() {
                Duration::ZERO
            } else if is_starting {
                POLL_INTERVAL
            } else {
                self.config.supervision.probe_interval
            };
            tokio::select! {
                () = tokio::time::sleep_until(began + pause) => {}
                Some(how) = ended(&mut self.running) => (self.running, self.ended) = (None, Some(how)),
                Some((command, to)) = self.commands.recv() => response = Some((to, self.execute(command).await)),
                () = stop.cancelled() => {}
            }
        }
        let asked = now_ms();
        self.plan_stop();
        self.stop_process(false).await;
        let data = &self.config.data;
        if let Ok((_, Some(Stopped { by, at_ms }))) = presence::of(data)
            && by == "SIGTERM"
            && asked - at_ms < HOST_SHUTDOWN_WINDOW_MS
            && let Err(error) = presence::resume(data)
        {
            tracing::warn!(instance = self.config.instance, %error, "the next supervisor will not start it");
        }
        self.alarms.join_all().await;
    }

    async fn evaluate(&mut self) -> State {
        let decision = match self.observe().await {
            Ok(observation) => self.policy.evaluate(observation, &self.config.supervision, Instant::now()),
            Err(error) => Decision {
                state: State::Unknown,
                reason: format!("the supervisor cannot check it: {error:#}"),
                action: Action::Nothing,
            },
        };
        if decision.action == Action::Start
            && let Err(error) = self.start()
        {
            self.publish_status(State::Unknown, format!("the supervisor cannot start it: {error:#}"));
            return State::Unknown;
        }
        self.publish_status(decision.state, decision.reason.clone());
        match decision.action {
            Action::Stop => drop(self.stop_process(false).await),
            Action::Alarm => self.alarm(&decision.reason),
            Action::Start | Action::Nothing => {}
        }
        decision.state
    }

    async fn observe(&mut self) -> anyhow::Result<Observation> {
        let mut probe = None;
        if let Some(pid) = self.running.as_ref().map(|running| running.pid) {
            self.status.send_modify(|(_, status)| status.probes += 1);
            tokio::select! {
                biased;
                Some(how) = ended(&mut self.running) => (self.running, self.ended) = (None, Some(how)),
                probed = probe::probe(self.probe_address, pid, self.config.supervision.probe_timeout) => probe = Some(probed),
            }
        }
        // A dying process fails probes before it can be reaped. Its exit is the cause to report.
        if !matches!(probe, Some(Probe::Responded(..)))
            && let Some(running) = self.running.as_mut().filter(|running| running.is_exiting())
            && let Ok(exit) = tokio::time::timeout(self.config.supervision.stop_timeout, running.ended()).await
        {
            (probe, self.running, self.ended) = (None, None, Some(exit));
        }
        // Read after the probe: an instance records a deliberate stop before it stops responding.
        let (holder, recorded) = block_in_place(|| presence::of(&self.config.data))?;
        let wrong = self.read_configuration().await;
        if self.running.is_none()
            && let Some(process) = holder
        {
            tracing::info!(
                instance = self.config.instance,
                pid = process.pid,
                "adopting a process that this supervisor has not started"
            );
            probe = Some(probe::probe(self.probe_address, process.pid, self.config.supervision.probe_timeout).await);
            self.running = Some(Running::adopted(process));
        }
        let mut now = self.saved.1.clone();
        now.had_data |= matches!(probe, Some(Probe::Responded(..)));
        // A different process means that the instance was started manually since.
        now.stopped.take_if(|(_, meant)| self.running.as_ref().is_some_and(|running| running.process != *meant));
        self.save(now)?;
        let stopped = self.saved.1.stopped.clone().map(|(stopped, _)| stopped).or(recorded);
        let is_healthy = matches!(probe, Some(Probe::Responded(ProbeResponse { fault: None, .. }, _)));
        let unmet_precondition =
            || block_in_place(|| probe::unmet_precondition(&self.config, self.saved.1.had_data, probe.is_some()));
        let unmet_precondition = if is_healthy || stopped.is_some() { None } else { wrong.or_else(unmet_precondition) };
        let stopped = stopped.map(|Stopped { by, at_ms }| {
            format!(
                "by {by} at {}",
                chrono::DateTime::from_timestamp_millis(at_ms).unwrap_or_default().format("%F %T UTC")
            )
        });
        Ok(Observation { probe, ended: self.ended.take(), stopped, unmet_precondition })
    }

    /// Applies the keys that may change now. Returns why the instance could not start with this file, if so.
    async fn read_configuration(&mut self) -> Option<String> {
        let (old, runs) = (&self.config, self.running.is_some());
        let read =
            block_in_place(|| probe::load(&self.file)).map_err(|error| format!("{:#}", anyhow::Error::from(error)));
        let read = read.and_then(|new| {
            let fixed = |config: &Config| {
                (config.host.clone(), config.instance.clone(), config.data.clone(), config.supervision.listen.clone())
            };
            match fixed(&new) == fixed(old) {
                true => Ok(new),
                false => Err("host, instance, data and supervisor_listen cannot change while the supervisor runs: \
                     restore them, or restart the supervisor"
                    .to_owned()),
            }
        });
        let mut refused = read.as_ref().err().map(|why| why.split_whitespace().collect::<Vec<_>>().join(" "));
        let wrong = refused.clone();
        if let Ok(mut new) = read {
            let stop = |config: &Config| (config.supervision.stop_timeout, config.supervision.soft_stop_pct);
            if runs && stop(&new) != stop(old) {
                refused = Some("stop_timeout and soft_stop_pct change only while the instance is stopped".to_owned());
                (new.supervision.stop_timeout, new.supervision.soft_stop_pct) = stop(old);
            }
            if let Some(http) = new.http_listen.as_ref().filter(|_| new.http_listen != old.http_listen) {
                match probe::resolve(http).await.ok().filter(|_| !runs) {
                    Some(address) => self.probe_address = address,
                    None => new.http_listen.clone_from(&old.http_listen),
                }
            }
            self.tls.send_replace((new.peer_tls, new.certificates.clone()));
            self.config = new;
        }
        self.status.send_modify(|(_, status)| status.refused = refused.into_iter().collect());
        wrong
    }

    fn save(&mut self, now: SavedState) -> anyhow::Result<()> {
        if now != self.saved.1 {
            block_in_place(|| presence::write(&self.saved.0, &now))?;
            self.saved.1 = now;
        }
        Ok(())
    }

    fn publish_status(&self, state: State, reason: String) {
        self.status.send_modify(|(known, status)| {
            status.process_id = self.running.as_ref().map_or(0, |running| running.pid);
            (status.restarts, status.restart_count) =
                (self.policy.restarts() as u32, self.config.supervision.restart_count);
            // A start keeps its reason.
            let is_same = |last: &Change| {
                last.reason == reason || (reason.is_empty() && state == State::Running(Phase::Starting))
            };
            if std::mem::replace(known, state) == state && status.changes.last().is_some_and(is_same) {
                return;
            }
            tracing::info!(
                instance = self.config.instance,
                state = state.as_str(),
                reason,
                pid = status.process_id,
                "supervised"
            );
            status.changes.drain(..status.changes.len().saturating_sub(CHANGES_KEPT - 1));
            status.changes.push(Change { at_ms: now_ms(), state: state.as_str().to_owned(), reason });
        });
    }

    fn start(&mut self) -> anyhow::Result<()> {
        let mut command = Command::new(&self.program);
        // A separate process group keeps a terminal's Ctrl-C from reaching it.
        command
            .arg("start")
            .arg("--config")
            .arg(&self.file)
            .env(INSTANCES_VARIABLE, self.on_host.to_string())
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null())
            .process_group(0);
        let child = command.spawn().map_err(file_context("run", &self.program))?;
        self.running = Some(Running::spawned(child).context("a child that was not waited for has an id")?);
        Ok(())
    }

    /// Lets the instance tell management that its coming stop is no failure, so that its elements wait for it.
    fn plan_stop(&self) {
        if let Some(process) = self.running.as_ref().and_then(|running| running.process.as_ref())
            && let Err(error) = block_in_place(|| presence::plan_stop(&self.config.data, process))
        {
            tracing::warn!(instance = self.config.instance, %error, "its stop may be taken for a failure");
        }
    }

    /// Drains and stops the process without recording a deliberate stop, and kills it after a timeout. Returns its id.
    async fn stop_process(&mut self, at_once: bool) -> Option<u32> {
        let (running, rules) = (self.running.as_mut()?, &self.config.supervision);
        let (pid, soft) = (running.pid, rules.soft_stop_timeout());
        running.signal(if at_once { Signal::SIGKILL } else { Signal::SIGUSR1 });
        let mut how = tokio::time::timeout(soft, running.ended()).await;
        if how.is_err() {
            tracing::warn!(
                instance = self.config.instance,
                pid,
                "it did not stop within {} ms, and is being killed",
                soft.as_millis()
            );
            running.signal(Signal::SIGKILL);
            how = tokio::time::timeout((rules.stop_timeout - soft).max(Duration::from_secs(1)), running.ended()).await;
        }
        // A process that hangs in the kernel still exists, and is observed again.
        (self.running, self.ended) = (None, Some(how.ok()?));
        Some(pid)
    }

    async fn execute(&mut self, command: OperatorCommand) -> anyhow::Result<Option<u32>> {
        if matches!(command, OperatorCommand::Restart { force: false }) && self.running.is_some() {
            let wrong = self.read_configuration().await;
            if let Some(why) = wrong
                .or_else(|| block_in_place(|| probe::unmet_precondition(&self.config, self.saved.1.had_data, true)))
            {
                anyhow::bail!(
                    "Instance {} is left running, since it could not be started again: {why}",
                    self.config.instance
                );
            }
        }
        let mut now = self.saved.1.clone();
        let ends_at_once = match command {
            OperatorCommand::Stop { by, force } => {
                now.stopped.get_or_insert((
                    Stopped { by, at_ms: now_ms() },
                    self.running.as_ref().and_then(|it| it.process.clone()),
                ));
                Some(force)
            }
            OperatorCommand::Start { force } | OperatorCommand::Restart { force } => {
                let is_stopping = self.status.borrow().0 == State::Running(Phase::Stopping);
                let is_restart = matches!(command, OperatorCommand::Restart { .. });
                (now.stopped, now.had_data) = (None, now.had_data && (is_restart || !force));
                (is_restart || is_stopping).then_some(force && is_restart)
            }
        };
        self.save(now)?;
        let mut ended = None;
        if let Some(at_once) = ends_at_once.filter(|_| self.running.is_some()) {
            self.publish_status(State::Running(Phase::Stopping), "on request".to_owned());
            if !at_once {
                self.plan_stop();
            }
            ended =
                Some(self.stop_process(at_once).await.context("its process has not ended, although it was killed")?);
        }
        if self.running.is_none() {
            (self.policy, self.ended) = (RestartPolicy::default(), None);
        }
        if self.saved.1.stopped.is_none() {
            block_in_place(|| presence::resume(&self.config.data))?;
        }
        Ok(ended)
    }

    /// Reports in the log, and through `alarm_command`, that an operator is needed.
    pub(super) fn alarm(&mut self, why: &str) {
        let instance = format!("{}.{}", self.config.host, self.config.instance);
        tracing::error!(instance, why, "alarm");
        let Some(line) = &self.config.supervision.alarm_command else { return };
        let mut command = Command::new("sh");
        command
            .args(["-c", line])
            .env("QUORATE_INSTANCE", &instance)
            .env("QUORATE_ALARM", why)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        while self.alarms.try_join_next().is_some() {}
        self.alarms.spawn(async move {
            match tokio::time::timeout(ALARM_COMMAND_TIMEOUT, command.status()).await {
                Ok(Ok(status)) if status.success() => {}
                outcome => tracing::error!(instance, ?outcome, "alarm_command has failed"),
            }
        });
    }
}

/// How the process has ended; `None` at once if there is none.
async fn ended(running: &mut Option<Running>) -> Option<Exit> {
    Some(running.as_mut()?.ended().await)
}
