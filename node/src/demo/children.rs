//! Runs the instances as child processes, restarts them when they die, and stops them with the demo.
//!
//! A child exits when its standard input closes (`--exit-with-parent`). The kernel closes it whenever this process
//! ends, even by `kill -9`, and closing it is also the way to stop a child. Each child has its own process group, so
//! that Ctrl-C in the terminal reaches the prompt and not the instances.

use std::collections::VecDeque;
use std::fmt;
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use quorate_files::file_context;
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::layout::{Instance, Layout};
use crate::config::INSTANCES_VARIABLE;

/// The maximum number of restarts of one instance within [`RESTART_WINDOW`].
const RESTARTS_MAX: usize = 5;
/// See [`RESTARTS_MAX`].
const RESTART_WINDOW: Duration = Duration::from_secs(300);
/// How long an instance may take to stop cleanly before it is ended by force.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// The number of bytes from the end of a log that an error shows.
const LOG_TAIL_BYTES: u64 = 1500;

/// An event of a child process.
#[derive(Debug)]
pub enum Event {
    /// The child exited unexpectedly, and was restarted.
    Restarted {
        /// Its name.
        instance: String,
        /// How it ended.
        ended: ExitStatus,
        /// Its new process id.
        pid: u32,
    },
    /// The child exited too often or could not be started, and stays down.
    GivenUp {
        /// Its name.
        instance: String,
        /// The reason.
        reason: String,
        /// Its log.
        log: PathBuf,
    },
}

impl fmt::Display for Event {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Event::Restarted { instance, ended, pid } => {
                write!(formatter, "{instance} ended ({ended}); started again as pid {pid}")
            }
            Event::GivenUp { instance, reason, log } => {
                let (log, tail) = (log.display(), tail(log));
                write!(
                    formatter,
                    "{instance} stays down until the demo is restarted: {reason}\nlast lines of {log}:\n{tail}"
                )
            }
        }
    }
}

/// All instances of the demo.
#[derive(Debug)]
pub struct Children {
    supervised: Vec<SupervisedChild>,
    stop: watch::Sender<bool>,
}

#[derive(Debug)]
struct SupervisedChild {
    number: u16,
    pid: watch::Receiver<Option<u32>>,
    task: JoinHandle<()>,
}

impl Children {
    /// Starts every instance of the layout.
    pub fn start(layout: &Layout) -> anyhow::Result<(Children, mpsc::UnboundedReceiver<Event>)> {
        let program = std::env::current_exe().context("cannot locate this program to start the instances")?;
        let (stop, stopped) = watch::channel(false);
        // Each child sends at most RESTARTS_MAX + 1 events in a window of minutes, so the channel stays small.
        let (events, received) = mpsc::unbounded_channel();
        let mut supervised = Vec::new();
        for instance in layout.instances() {
            let child = spawn(&program, &instance).with_context(|| format!("start {}", instance.name))?;
            let (pid_sender, pid) = watch::channel(child.id());
            let number = instance.number;
            let task =
                tokio::spawn(supervise(program.clone(), instance, child, pid_sender, stopped.clone(), events.clone()));
            supervised.push(SupervisedChild { number, pid, task });
        }
        Ok((Children { supervised, stop }, received))
    }

    /// Process id of an instance, when it runs.
    pub fn pid(&self, number: u16) -> Option<u32> {
        self.supervised.iter().find(|child| child.number == number).and_then(|child| *child.pid.borrow())
    }

    /// Stops all instances at the same time, and returns when they have ended.
    pub async fn stop(&mut self) {
        self.stop.send_replace(true);
        for child in self.supervised.drain(..) {
            // A supervisor that panicked has dropped its child, which ends it.
            let _ = child.task.await;
        }
    }
}

fn spawn(program: &Path, instance: &Instance) -> anyhow::Result<Child> {
    let log =
        File::options().create(true).append(true).open(&instance.log).map_err(file_context("open", &instance.log))?;
    Command::new(program)
        .arg("start")
        .arg("--config")
        .arg(&instance.config)
        .arg("--exit-with-parent")
        .env(INSTANCES_VARIABLE, instance.on_host.to_string())
        .stdin(Stdio::piped())
        .stdout(log.try_clone().context("share the log")?)
        .stderr(log)
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("run {}", program.display()))
}

/// Keeps one instance running until it is asked to stop or ends too often.
async fn supervise(
    program: PathBuf,
    instance: Instance,
    mut child: Child,
    pid: watch::Sender<Option<u32>>,
    mut stop: watch::Receiver<bool>,
    events: mpsc::UnboundedSender<Event>,
) {
    let mut restarts: VecDeque<Instant> = VecDeque::new();
    // Held apart from the child, because waiting for a child closes its standard input, which would stop it.
    let mut lifeline = child.stdin.take();
    let give_up = |reason: String| {
        // The receiver is gone only when the demo is ending.
        let _ = events.send(Event::GivenUp { instance: instance.name.clone(), reason, log: instance.log.clone() });
    };
    loop {
        let ended = tokio::select! {
            ended = child.wait() => Some(ended),
            // This also completes when the sender is gone, because the demo has then ended.
            () = async { drop(stop.wait_for(|stop| *stop).await) } => None,
        };
        let Some(ended) = ended else { return stop_child(child, lifeline).await };
        pid.send_replace(None);
        let ended = match ended {
            Ok(ended) => ended,
            Err(error) => return give_up(format!("cannot wait for its process: {error}")),
        };
        let now = Instant::now();
        while restarts.front().is_some_and(|at| now.duration_since(*at) > RESTART_WINDOW) {
            restarts.pop_front();
        }
        if restarts.len() == RESTARTS_MAX {
            return give_up(format!(
                "it ended ({ended}) and was already restarted {RESTARTS_MAX} times in {} s",
                RESTART_WINDOW.as_secs()
            ));
        }
        restarts.push_back(now);
        child = match spawn(&program, &instance) {
            Ok(child) => child,
            Err(error) => return give_up(format!("{error:#}")),
        };
        lifeline = child.stdin.take();
        pid.send_replace(child.id());
        let started = child.id().unwrap_or_default();
        let _ = events.send(Event::Restarted { instance: instance.name.clone(), ended, pid: started });
    }
}

/// Asks a child to stop, and ends it by force when it does not.
async fn stop_child(mut child: Child, lifeline: Option<ChildStdin>) {
    drop(lifeline);
    if tokio::time::timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
        // This fails only if the child has already exited.
        let _ = child.kill().await;
    }
}

/// The last lines of a log, for an error.
fn tail(log: &Path) -> String {
    let read = || {
        let mut file = File::open(log)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES)))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        Ok::<_, std::io::Error>(String::from_utf8_lossy(&bytes).trim_end().to_owned())
    };
    read().unwrap_or_else(|error| format!("(cannot be read: {error})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn instance(folder: &Path) -> Instance {
        Instance {
            number: 1,
            name: "instance1".to_owned(),
            sql_port: 0,
            peer_port: 0,
            config: folder.join("quorate.toml"),
            log: folder.join("instance.log"),
            on_host: 1,
        }
    }

    /// A script stands in for the server: `spawn` gives it `start --config … --exit-with-parent`.
    fn script(folder: &Path, body: &str) -> PathBuf {
        use std::os::unix::fs::PermissionsExt as _;
        let path = folder.join("server");
        std::fs::write(&path, format!("#!/bin/sh\n{body}\n")).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        path
    }

    async fn run(body: &str, folder: &Path) -> (mpsc::UnboundedReceiver<Event>, watch::Sender<bool>, JoinHandle<()>) {
        let (program, instance) = (script(folder, body), instance(folder));
        let (stop, stopped) = watch::channel(false);
        let (events, received) = mpsc::unbounded_channel();
        let child = spawn(&program, &instance).unwrap();
        let (pid, _) = watch::channel(child.id());
        (received, stop, tokio::spawn(supervise(program, instance, child, pid, stopped, events)))
    }

    #[tokio::test]
    async fn an_instance_that_keeps_dying_is_given_up_after_five_restarts_with_its_log() {
        let folder = tempfile::tempdir().unwrap();
        let (mut events, _stop, task) = run("echo broken configuration >&2; exit 7", folder.path()).await;
        for _ in 0..RESTARTS_MAX {
            assert!(matches!(events.recv().await, Some(Event::Restarted { .. })));
        }
        let last = events.recv().await.unwrap();
        assert!(matches!(last, Event::GivenUp { .. }));
        assert!(last.to_string().contains("broken configuration"), "{last}");
        task.await.unwrap();
    }

    #[tokio::test]
    async fn stopping_closes_the_standard_input_and_lets_the_child_end_cleanly() {
        let folder = tempfile::tempdir().unwrap();
        let (mut events, stop, task) = run("read line; echo stopped cleanly", folder.path()).await;
        stop.send_replace(true);
        task.await.unwrap();
        assert_eq!(std::fs::read_to_string(folder.path().join("instance.log")).unwrap(), "stopped cleanly\n");
        assert!(events.recv().await.is_none(), "an end that was asked for is no event");
    }
}
