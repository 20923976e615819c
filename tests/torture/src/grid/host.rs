//! A make-believe machine with one instance on it: a folder, a process, a disk and a clock.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use tokio::process::{Child, Command};

use super::disk::{self, Condition, Disk};

/// The settings that all hosts of a grid share.
#[derive(Clone, Debug)]
pub(super) struct LaunchOptions {
    pub(super) program: PathBuf,
    /// For `quorate start`.
    pub(super) arguments: Vec<String>,
    /// `LD_PRELOAD`.
    pub(super) libraries: OsString,
}

/// A host. Its process ends with it.
#[derive(Debug)]
pub struct Host {
    pub(super) launch_options: LaunchOptions,
    folder: PathBuf,
    process: Option<Child>,
    /// Something was done to it at which an instance is right to end.
    pub may_end: bool,
}

impl Host {
    /// The longest time for which libfaketime caches the clock offset.
    pub const CLOCK_LAG: Duration = Duration::from_secs(2);

    pub(super) fn new(folder: PathBuf, launch_options: LaunchOptions, config: &toml::Table) -> anyhow::Result<Host> {
        fs::create_dir(&folder)?;
        fs::write(folder.join("quorate.toml"), config.to_string())?;
        let host = Host { launch_options, folder, process: None, may_end: false };
        host.disk().set(Condition::Healthy)?;
        host.set_clock(0)?;
        Ok(host)
    }

    /// Starts the instance, and returns its process id.
    pub(super) fn start(&mut self) -> anyhow::Result<u32> {
        let log = File::options().create(true).append(true).open(self.log())?;
        let mut command = Command::new(&self.launch_options.program);
        command
            .args(["start", "--exit-with-parent", "--config"])
            .arg(self.folder.join("quorate.toml"))
            .args(&self.launch_options.arguments);
        command
            .env("LD_PRELOAD", &self.launch_options.libraries)
            .env(disk::VARIABLE, &self.folder)
            .current_dir(&self.folder);
        command.envs([
            ("FAKETIME_TIMESTAMP_FILE", "clock"),
            ("FAKETIME_CACHE_DURATION", "1"),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ]);
        // Ctrl-C must reach only this process, which still needs the instances for its final reads.
        command.process_group(0).kill_on_drop(true).stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log);
        let process = command.spawn().with_context(|| format!("start {}", self.launch_options.program.display()))?;
        self.process.insert(process).id().context("the instance ended at once")
    }

    /// A frozen one does.
    pub fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| matches!(process.try_wait(), Ok(None)))
    }

    /// Whether the instance has exited unexpectedly.
    pub(super) fn has_crashed(&mut self) -> bool {
        self.process.is_some() && !self.is_running() && !self.may_end
    }

    /// `kill -9`. Ends when the process is gone. One that had crashed before stays known for that.
    pub async fn kill(&mut self) -> anyhow::Result<()> {
        if self.is_running()
            && let Some(mut process) = self.process.take()
        {
            process.kill().await?;
        }
        Ok(())
    }

    /// Sends a signal by name, if it runs.
    pub async fn signal(&mut self, name: &str) -> anyhow::Result<()> {
        if let Some(id) = self.process.as_ref().and_then(Child::id) {
            Command::new("sh").arg("-c").arg(format!("kill -{name} {id}")).status().await?;
        }
        Ok(())
    }

    /// Its disk.
    pub fn disk(&self) -> Disk<'_> {
        Disk(&self.folder)
    }

    /// Sets its wall clock this many seconds ahead, which takes effect within [`Host::CLOCK_LAG`].
    pub fn set_clock(&self, ahead: i64) -> std::io::Result<()> {
        fs::write(self.folder.join("clock.new"), format!("{ahead:+}\n"))?;
        fs::rename(self.folder.join("clock.new"), self.folder.join("clock"))
    }

    /// Kills it and gives it an empty disk.
    pub async fn wipe(&mut self) -> anyhow::Result<()> {
        self.kill().await?;
        (self.process, self.may_end) = (None, false);
        for gone in [fs::remove_dir_all(self.folder.join("data")), fs::remove_file(self.folder.join("synced"))] {
            gone.or_else(|error| if error.kind() == std::io::ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
        }
        Ok(())
    }

    fn log(&self) -> PathBuf {
        self.folder.join("instance.log")
    }

    /// The log of all its instances.
    pub(super) fn log_text(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log()).unwrap_or_default()).into_owned()
    }
}

/// Where libfaketime is installed.
pub fn faketime() -> anyhow::Result<PathBuf> {
    let debian = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let places = [&debian, "/usr/lib64", "/usr/lib", "/usr/local/lib"]
        .map(|folder| Path::new(folder).join("faketime/libfaketimeMT.so.1"));
    places
        .into_iter()
        .find(|place| place.exists())
        .context("the fault `clock` needs libfaketime: install it, or name other --faults")
}
