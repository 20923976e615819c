//! What an instance and its supervisor know of each other: the answer to a probe, and two files in the data directory.
//!
//! `process` names the process that holds the directory, so that a supervisor adopts one that it has not started. `stopped` is there from the moment at
//! which somebody stops the instance on purpose until its next start; a crash leaves none. An instance without a supervisor writes neither.

use std::path::Path;

use quorate_files::{about, replace_file};
use quorate_management::Millis;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const PROCESS: &str = "process";
const STOPPED: &str = "stopped";
/// All that this may leave in a data directory.
pub const FILES: [&str; 4] = [PROCESS, "process.new", STOPPED, "stopped.new"];

/// How far an instance is, in its own words.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// It opens its log.
    Starting,
    /// It belongs to no grid yet.
    Waiting,
    /// An element has to catch up, or knows no leader.
    Loading,
    /// It is ready, and has no open database.
    Loaded,
    /// It is ready, and takes sessions.
    Opened,
    /// It drains.
    Stopping,
}

/// The answer at `/state`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probed {
    /// Its process.
    pub pid: u32,
    /// How far it is.
    pub state: Phase,
    /// Why it is not ready.
    pub reason: Option<String>,
    /// Why a store could not be read.
    pub fault: Option<String>,
}

/// One process, among all that its machine ever runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// As the system names it.
    pub pid: u32,
    /// In ticks since the machine's start, and which start that was.
    began: u64,
    boot: Option<String>,
}

impl Process {
    /// The one that has this id now, unless it has ended.
    ///
    /// # Errors
    /// If that cannot be told.
    pub fn find(pid: u32) -> std::io::Result<Option<Process>> {
        let stat = match std::fs::read_to_string(format!("/proc/{pid}/stat")) {
            Err(error)
                if error.kind() == std::io::ErrorKind::NotFound
                    || error.raw_os_error() == Some(nix::errno::Errno::ESRCH as i32) =>
            {
                return Ok(None);
            }
            stat => stat?,
        };
        // Behind its name, which may hold anything: the state, as the 18th field the number of threads, as the 20th its beginning.
        let fields: Vec<&str> = stat.rsplit(") ").next().unwrap_or_default().split(' ').collect();
        // While any thread is left, so are its locks and ports.
        let is_over =
            matches!(fields[..], ["Z" | "X", ..]) && fields.get(17).is_none_or(|threads| ["0", "1"].contains(threads));
        let began = fields.get(19).and_then(|ticks| ticks.parse().ok()).filter(|_| !is_over);
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
        Ok(began.map(|began| Process { pid, began, boot: Some(boot.trim().to_owned()) }))
    }

    /// Whether it still runs; so it does as long as that cannot be told.
    pub fn runs(&self) -> bool {
        Process::find(self.pid).map_or(true, |now| now.as_ref() == Some(self))
    }
}

/// A stop on purpose.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stopped {
    /// Who or what.
    pub by: String,
    /// When.
    pub at_ms: Millis,
}

/// A file of JSON; `None` if it is not there, or not understood.
///
/// # Errors
/// If it cannot be read.
pub fn read<T: DeserializeOwned>(path: &Path) -> std::io::Result<Option<T>> {
    match std::fs::read(path) {
        Err(error)
            if matches!(
                error.kind(),
                std::io::ErrorKind::NotFound | std::io::ErrorKind::NotADirectory | std::io::ErrorKind::PermissionDenied
            ) =>
        {
            Ok(None)
        }
        bytes => Ok(serde_json::from_slice(&bytes?).ok()),
    }
}

/// Replaces a file by JSON, durably.
///
/// # Errors
/// If it cannot be written.
pub fn write(path: &Path, value: &impl Serialize) -> anyhow::Result<()> {
    replace_file(path, &serde_json::to_vec(value)?)
}

/// The process that holds a data directory, and whether the instance was stopped on purpose.
///
/// # Errors
/// If that cannot be told.
pub fn of(data: &Path) -> std::io::Result<(Option<Process>, Option<Stopped>)> {
    Ok((read(&data.join(PROCESS))?.filter(Process::runs), read(&data.join(STOPPED))?))
}

/// This process holds the directory.
pub fn announce(data: &Path) -> anyhow::Result<()> {
    resume(data)?;
    write(&data.join(PROCESS), &Process::find(std::process::id())?)
}

/// The instance is to stay stopped.
pub fn record_stop(data: &Path, by: &str) -> anyhow::Result<()> {
    write(&data.join(STOPPED), &Stopped { by: by.to_owned(), at_ms: now_ms() })
}

/// It is to run again.
///
/// # Errors
/// If that cannot be noted.
pub fn resume(data: &Path) -> anyhow::Result<()> {
    let path = data.join(STOPPED);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(about("remove", &path)(error)),
        _ => Ok(()),
    }
}

/// Milliseconds since the Unix epoch.
pub(crate) fn now_ms() -> Millis {
    chrono::Utc::now().timestamp_millis()
}
