//! One instance in a supervisor's care: looks at it, does what the judge says, and takes the commands of operators in between.
//!
//! Its configuration file is read for each look, so most keys count at once. What a stop on purpose, and a disk that was there, leave to remember is on
//! disk before anything relies on it; the restarts are forgotten with the supervisor.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_config::{Config, PeerTls};
use quorate_files::about;
use quorate_proto::supervisor::{Change, Supervised};
use serde::{Deserialize, Serialize};
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinSet, block_in_place};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::policy::{Action, Judge, Probe, Sight, State, Verdict};
use super::probe;
use crate::presence::now_ms;
use crate::presence::{self, Phase, Probed, Process, Stopped};

/// Changes of its state that are kept.
const CHANGES_KEPT: usize = 10;
/// Between two looks whether a process has ended that is no child, and between two probes of one that starts.
const LOOK: Duration = Duration::from_millis(50);
/// An instance that got SIGTERM so shortly before its supervisor was not stopped on purpose: the machine is shutting down.
const TOGETHER_MS: i64 = 2000;
const ALARM_COMMAND_MAX: Duration = Duration::from_secs(60);

/// What an operator wants.
pub(super) enum Wish {
    Start {
        force: bool,
    },
    Stop {
        by: String,
        force: bool,
    },
    /// It is ended, and started as ever.
    Restart {
        force: bool,
    },
}

/// A wish, and where to say which process it has ended, if any, once the status shows its first effect.
type Order = (Wish, oneshot::Sender<anyhow::Result<Option<u32>>>);

/// `peer_tls` and `certificates`, as of the last configuration that was right.
type Guard = (PeerTls, Option<PathBuf>);

/// How others reach a ward.
#[derive(Clone)]
pub(super) struct Handle {
    /// As it was at first.
    pub config: Config,
    pub status: watch::Receiver<(State, Supervised)>,
    pub orders: mpsc::Sender<Order>,
    pub guard: watch::Receiver<Guard>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Remembered {
    /// Its directory was that of an instance.
    had_data: bool,
    /// By an operator through this supervisor, with the process that was meant.
    stopped: Option<(Stopped, Option<Process>)>,
}

struct Running {
    pid: u32,
    /// `None` while that cannot be told.
    process: Option<Process>,
    /// `None` if it was adopted.
    child: Option<Child>,
}

impl Running {
    /// Waits for its end, and says how that was.
    async fn ended(&mut self) -> String {
        if let Some(child) = &mut self.child {
            return child
                .wait()
                .await
                .map_or_else(|error| error.to_string(), |status| format!("its process has ended with {status}"));
        }
        while self.process.as_ref().is_some_and(Process::runs) {
            tokio::time::sleep(LOOK).await;
        }
        "its process has ended".to_owned()
    }

    fn signal(&self, signal: Signal) {
        // The id of a child stays its own until it is waited for.
        if self.child.is_some() || self.process.as_ref().is_some_and(Process::runs) {
            let _gone_already = kill(Pid::from_raw(self.pid.cast_signed()), signal);
        }
    }
}

/// See the module's text.
pub(super) struct Ward {
    program: PathBuf,
    file: PathBuf,
    config: Config,
    /// Where the process that runs is probed.
    probed_at: SocketAddr,
    remembered: (PathBuf, Remembered),
    running: Option<Running>,
    /// How its process has ended since the last look.
    ended: Option<String>,
    judge: Judge,
    status: watch::Sender<(State, Supervised)>,
    orders: mpsc::Receiver<Order>,
    guard: watch::Sender<Guard>,
    alarms: JoinSet<()>,
}

impl Ward {
    pub(super) async fn new(
        program: PathBuf,
        file: PathBuf,
        config: Config,
        state: &Path,
    ) -> anyhow::Result<(Ward, Handle)> {
        let http = config.http_listen.as_ref().context("a supervised instance has a port for probes")?;
        let probed_at = probe::resolve(http).await.with_context(|| format!("resolve {http} (http_listen)"))?;
        let path = state.join(format!("{}.json", config.instance));
        let remembered = presence::read(&path).map_err(about("read", &path))?.unwrap_or_default();
        let ((status, watched), (ordering, orders)) =
            (watch::channel((State::Unknown, Supervised::default())), mpsc::channel(16));
        let guard = watch::Sender::new((config.peer_tls, config.certificates.clone()));
        let handle = Handle { config: config.clone(), status: watched, orders: ordering, guard: guard.subscribe() };
        let (remembered, judge, alarms) = ((path, remembered), Judge::default(), JoinSet::new());
        Ok((
            Ward {
                program,
                file,
                config,
                probed_at,
                remembered,
                running: None,
                ended: None,
                judge,
                status,
                orders,
                guard,
                alarms,
            },
            handle,
        ))
    }

    /// Returns after `stop`, when its process has ended.
    pub(super) async fn run(mut self, stop: CancellationToken) {
        let mut answer = None;
        while !stop.is_cancelled() {
            let began = Instant::now();
            let state = self.look().await;
            if let Some((answer, outcome)) = answer.take() {
                // The operator may have hung up.
                drop(oneshot::Sender::send(answer, outcome));
            }
            let is_passing = state == State::Running(Phase::Starting);
            let pause = if self.ended.is_some() {
                Duration::ZERO
            } else if is_passing {
                LOOK
            } else {
                self.config.supervision.probe_interval
            };
            tokio::select! {
                () = tokio::time::sleep_until(began + pause) => {}
                Some(how) = ended(&mut self.running) => (self.running, self.ended) = (None, Some(how)),
                Some((wish, to)) = self.orders.recv() => answer = Some((to, self.fulfil(wish).await)),
                () = stop.cancelled() => {}
            }
        }
        let asked = now_ms();
        self.end(false).await;
        let data = &self.config.data;
        if let Ok((_, Some(Stopped { by, at_ms }))) = presence::of(data)
            && by == "SIGTERM"
            && asked - at_ms < TOGETHER_MS
            && let Err(error) = presence::resume(data)
        {
            tracing::warn!(instance = self.config.instance, %error, "the next supervisor will not start it");
        }
        self.alarms.join_all().await;
    }

    async fn look(&mut self) -> State {
        let verdict = match self.see().await {
            Ok(sight) => self.judge.look(sight, &self.config.supervision, Instant::now()),
            Err(error) => Verdict {
                state: State::Unknown,
                reason: format!("the supervisor cannot check it: {error:#}"),
                action: Action::Nothing,
            },
        };
        if verdict.action == Action::Start
            && let Err(error) = self.start()
        {
            self.show(State::Unknown, format!("the supervisor cannot start it: {error:#}"));
            return State::Unknown;
        }
        self.show(verdict.state, verdict.reason.clone());
        match verdict.action {
            Action::End => drop(self.end(false).await),
            Action::Alarm => self.alarm(&verdict.reason),
            Action::Start | Action::Nothing => {}
        }
        verdict.state
    }

    async fn see(&mut self) -> anyhow::Result<Sight> {
        let mut probe = None;
        if let Some(pid) = self.running.as_ref().map(|running| running.pid) {
            self.status.send_modify(|(_, status)| status.probes += 1);
            tokio::select! {
                biased;
                Some(how) = ended(&mut self.running) => (self.running, self.ended) = (None, Some(how)),
                probed = probe::probe(self.probed_at, pid, self.config.supervision.probe_timeout) => probe = Some(probed),
            }
        }
        // After the probe: who is stopped on purpose says so before it stops to answer.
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
            probe = Some(probe::probe(self.probed_at, process.pid, self.config.supervision.probe_timeout).await);
            self.running = Some(Running { pid: process.pid, process: Some(process), child: None });
        }
        let mut now = self.remembered.1.clone();
        now.had_data |= matches!(probe, Some(Probe::Answered(..)));
        // Somebody has started it by hand since.
        now.stopped.take_if(|(_, meant)| self.running.as_ref().is_some_and(|running| running.process != *meant));
        self.remember(now)?;
        let stopped = self.remembered.1.stopped.clone().map(|(stopped, _)| stopped).or(recorded);
        let is_well = matches!(probe, Some(Probe::Answered(Probed { fault: None, .. }, _)));
        let lacking = || block_in_place(|| probe::lacking(&self.config, self.remembered.1.had_data, probe.is_some()));
        let lacking = if is_well || stopped.is_some() { None } else { wrong.or_else(lacking) };
        let stopped = stopped.map(|Stopped { by, at_ms }| {
            format!(
                "by {by} at {}",
                chrono::DateTime::from_timestamp_millis(at_ms).unwrap_or_default().format("%F %T UTC")
            )
        });
        Ok(Sight { probe, ended: self.ended.take(), stopped, lacking })
    }

    /// Takes from the file what may change now. Says why the instance could not be started with it.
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
                    Some(address) => self.probed_at = address,
                    None => new.http_listen.clone_from(&old.http_listen),
                }
            }
            self.guard.send_replace((new.peer_tls, new.certificates.clone()));
            self.config = new;
        }
        self.status.send_modify(|(_, status)| status.refused = refused.into_iter().collect());
        wrong
    }

    fn remember(&mut self, now: Remembered) -> anyhow::Result<()> {
        if now != self.remembered.1 {
            block_in_place(|| presence::write(&self.remembered.0, &now))?;
            self.remembered.1 = now;
        }
        Ok(())
    }

    fn show(&self, state: State, reason: String) {
        self.status.send_modify(|(known, status)| {
            status.process_id = self.running.as_ref().map_or(0, |running| running.pid);
            (status.restarts, status.restart_count) =
                (self.judge.restarts() as u32, self.config.supervision.restart_count);
            // A start keeps its reason.
            let is_same = |last: &Change| {
                last.reason == reason || (reason.is_empty() && state == State::Running(Phase::Starting))
            };
            if std::mem::replace(known, state) == state && status.changes.last().is_some_and(is_same) {
                return;
            }
            tracing::info!(
                instance = self.config.instance,
                state = state.word(),
                reason,
                pid = status.process_id,
                "supervised"
            );
            status.changes.drain(..status.changes.len().saturating_sub(CHANGES_KEPT - 1));
            status.changes.push(Change { at_ms: now_ms(), state: state.word().to_owned(), reason });
        });
    }

    fn start(&mut self) -> anyhow::Result<()> {
        let mut command = Command::new(&self.program);
        // In a group of its own, which a terminal's Ctrl-C does not reach.
        command
            .arg("start")
            .arg("--config")
            .arg(&self.file)
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null())
            .process_group(0);
        let child = command.spawn().map_err(about("run", &self.program))?;
        let pid = child.id().context("a child that was not waited for has an id")?;
        self.running = Some(Running { pid, process: Process::find(pid).ok().flatten(), child: Some(child) });
        Ok(())
    }

    /// Has the process drain and end without recording a stop, and kills it if that takes too long. Gives its id.
    async fn end(&mut self, at_once: bool) -> Option<u32> {
        let (running, rules) = (self.running.as_mut()?, &self.config.supervision);
        let (pid, soft) = (running.pid, rules.soft_stop());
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
        // One that hangs in the kernel is still there, and is looked at again.
        (self.running, self.ended) = (None, Some(how.ok()?));
        Some(pid)
    }

    async fn fulfil(&mut self, wish: Wish) -> anyhow::Result<Option<u32>> {
        if matches!(wish, Wish::Restart { force: false }) && self.running.is_some() {
            let wrong = self.read_configuration().await;
            if let Some(why) =
                wrong.or_else(|| block_in_place(|| probe::lacking(&self.config, self.remembered.1.had_data, true)))
            {
                anyhow::bail!(
                    "Instance {} is left running, since it could not be started again: {why}",
                    self.config.instance
                );
            }
        }
        let mut now = self.remembered.1.clone();
        let ends_at_once = match wish {
            Wish::Stop { by, force } => {
                now.stopped.get_or_insert((
                    Stopped { by, at_ms: now_ms() },
                    self.running.as_ref().and_then(|it| it.process.clone()),
                ));
                Some(force)
            }
            Wish::Start { force } | Wish::Restart { force } => {
                let is_stopping = self.status.borrow().0 == State::Running(Phase::Stopping);
                let is_restart = matches!(wish, Wish::Restart { .. });
                (now.stopped, now.had_data) = (None, now.had_data && (is_restart || !force));
                (is_restart || is_stopping).then_some(force && is_restart)
            }
        };
        self.remember(now)?;
        let mut ended = None;
        if let Some(at_once) = ends_at_once.filter(|_| self.running.is_some()) {
            self.show(State::Running(Phase::Stopping), "on request".to_owned());
            ended = Some(self.end(at_once).await.context("its process has not ended, although it was killed")?);
        }
        if self.running.is_none() {
            (self.judge, self.ended) = (Judge::default(), None);
        }
        if self.remembered.1.stopped.is_none() {
            block_in_place(|| presence::resume(&self.config.data))?;
        }
        Ok(ended)
    }

    /// Says in the log, and by `alarm_command`, that an operator is needed.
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
            match tokio::time::timeout(ALARM_COMMAND_MAX, command.status()).await {
                Ok(Ok(status)) if status.success() => {}
                outcome => tracing::error!(instance, ?outcome, "alarm_command has failed"),
            }
        });
    }
}

/// How the process has ended; `None` at once if there is none.
async fn ended(running: &mut Option<Running>) -> Option<String> {
    Some(running.as_mut()?.ended().await)
}
