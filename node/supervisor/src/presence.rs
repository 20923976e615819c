//! The protocol between an instance and its supervisor: the probe response, and three files in the data directory.
//!
//! `process` identifies the process that holds the directory, so that a supervisor can adopt it. `stopped` exists from
//! a deliberate stop until the next start; a crash leaves none. An unsupervised instance writes neither. The supervisor
//! writes `planned` before it stops an instance that has not failed.

use std::path::Path;

use quorate_files::{file_context, replace_file};
use quorate_management::Millis;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const PROCESS: &str = "process";
const STOPPED: &str = "stopped";
const PLANNED: &str = "planned";
/// All files that this module may leave in a data directory.
pub const FILES: [&str; 6] = [PROCESS, "process.new", STOPPED, "stopped.new", PLANNED, "planned.new"];

/// The lifecycle phase that an instance reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// Opening its log.
    Starting,
    /// Not yet a member of a grid.
    Waiting,
    /// An element has to catch up, or knows no leader.
    Loading,
    /// Ready, without an open database.
    Loaded,
    /// Ready and accepting sessions.
    Opened,
    /// Draining.
    Stopping,
}

/// The response at `/state`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeResponse {
    /// The process id.
    pub pid: u32,
    /// The lifecycle phase.
    pub state: Phase,
    /// Why it is not ready.
    pub reason: Option<String>,
    /// Why a store could not be read.
    pub fault: Option<String>,
}

/// Identifies a process uniquely, even across id reuse and reboots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// The process id.
    pub pid: u32,
    /// The start time in ticks since boot. `boot` is the boot id.
    began: u64,
    boot: Option<String>,
}

impl Process {
    /// The live process with this id, if any.
    ///
    /// # Errors
    /// If that cannot be determined.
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
        // After the name, which may contain anything: the state, the thread count (18th field) and the start time
        // (20th).
        let fields: Vec<&str> = stat.rsplit(") ").next().unwrap_or_default().split(' ').collect();
        // Locks and ports are held until the last thread has exited.
        let is_over =
            matches!(fields[..], ["Z" | "X", ..]) && fields.get(17).is_none_or(|threads| ["0", "1"].contains(threads));
        let began = fields.get(19).and_then(|ticks| ticks.parse().ok()).filter(|_| !is_over);
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
        Ok(began.map(|began| Process { pid, began, boot: Some(boot.trim().to_owned()) }))
    }

    /// Whether the process is still running. Errors count as running.
    pub fn is_running(&self) -> bool {
        Process::find(self.pid).map_or(true, |now| now.as_ref() == Some(self))
    }
}

/// A deliberate stop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stopped {
    /// The operator or signal that caused it.
    pub by: String,
    /// Its time.
    pub at_ms: Millis,
}

/// Reads a JSON file; `None` if it is missing, inaccessible or malformed.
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

/// Durably replaces a file with JSON.
///
/// # Errors
/// If it cannot be written.
pub fn write(path: &Path, value: &impl Serialize) -> anyhow::Result<()> {
    replace_file(path, &serde_json::to_vec(value)?)
}

/// The process that holds a data directory, and whether the instance was stopped on purpose.
///
/// # Errors
/// If that cannot be determined.
pub fn of(data: &Path) -> std::io::Result<(Option<Process>, Option<Stopped>)> {
    Ok((read(&data.join(PROCESS))?.filter(Process::is_running), read(&data.join(STOPPED))?))
}

/// Records that this process holds the directory.
pub fn announce(data: &Path) -> anyhow::Result<()> {
    resume(data)?;
    write(&data.join(PROCESS), &Process::find(std::process::id())?)
}

/// Records a deliberate stop.
pub fn record_stop(data: &Path, by: &str) -> anyhow::Result<()> {
    write(&data.join(STOPPED), &Stopped { by: by.to_owned(), at_ms: now_ms() })
}

/// Records that the supervisor is about to stop `process` although it has not failed.
pub(crate) fn plan_stop(data: &Path, process: &Process) -> anyhow::Result<()> {
    write(&data.join(PLANNED), process)
}

/// Whether the supervisor has planned the stop of this process. A failing disk may hold no record, so it is the planned
/// stops that are recorded.
pub fn is_stop_planned(data: &Path) -> bool {
    let planned = read::<Process>(&data.join(PLANNED)).ok().flatten();
    planned.is_some() && planned == Process::find(std::process::id()).ok().flatten()
}

/// Clears the record of a deliberate stop.
///
/// # Errors
/// If the record cannot be removed.
pub fn resume(data: &Path) -> anyhow::Result<()> {
    let path = data.join(STOPPED);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(file_context("remove", &path)(error)),
        _ => Ok(()),
    }
}

/// Milliseconds since the Unix epoch.
pub(crate) fn now_ms() -> Millis {
    chrono::Utc::now().timestamp_millis()
}
