//! A `quorate supervise` process over one instance of a grid under test.
//!
//! Where a file can be mounted over another, it runs with a name service that never responds. Its instance outlives it
//! by design, so dropping a [`Supervisor`] kills the instance too.

use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::{Context as _, ensure};
use quorate_proto::supervisor::{Change, Supervised};

use crate::admin::{Admin, CommandOutput};
use crate::grid::{Grid, SETTLE};
use crate::instance::program;
use crate::wait::eventually;

/// See the module's text.
#[derive(Debug)]
pub struct Supervisor {
    /// Its `supervisor_listen`.
    pub address: String,
    /// The `http_listen` of its instance.
    pub http: String,
    /// `HOST.INSTANCE`.
    pub instance: String,
    /// Configurations that it is given besides, from its next start on.
    pub extra_configs: Vec<PathBuf>,
    /// The instance's folder.
    folder: PathBuf,
    admin: Admin,
    child: Option<Child>,
}

/// Sends a signal by name, and returns whether the process existed.
pub fn signal(pid: u32, name: &str) -> bool {
    Command::new("kill").args([format!("-{name}"), pid.to_string()]).status().expect("kill is there").success()
}

impl Supervisor {
    /// Ends an instance, and has a new supervisor run it, with a probe every 100 ms.
    pub async fn take_over(grid: &mut Grid, number: usize) -> Supervisor {
        let [address, http] = [(); 2].map(|()| format!("127.0.0.1:{}", grid.port()));
        grid.kill(number);
        for (key, value) in [("http_listen", &*http), ("supervisor_listen", &address), ("probe_interval", "100ms")] {
            grid.configure(number, key, value);
        }
        let (instance, folder) =
            (format!("localhost.instance{number}"), grid.folder().join(format!("instance{number}")));
        let mut supervisor = Supervisor {
            address,
            http,
            instance,
            extra_configs: Vec::new(),
            folder,
            admin: grid.admin().clone(),
            child: None,
        };
        supervisor.start();
        supervisor.until("opened").await;
        supervisor
    }

    /// The command that [`Supervisor::start`] runs.
    pub fn command(&self) -> Command {
        let without_dns = |then: &str| {
            let mut shell = Command::new("unshare");
            // Opening a pipe that has no writer blocks forever.
            let script = format!("{{ [ -p hosts ] || mkfifo hosts; }} && mount --bind hosts /etc/hosts && {then}");
            shell.args(["--map-root-user", "--mount", "sh", "-c", &script]).current_dir(&self.folder);
            shell
        };
        let mut command = Command::new(program("quorate"));
        if without_dns("true").output().is_ok_and(|tried| tried.status.success()) {
            command = without_dns("exec \"$0\" \"$@\"");
            command.arg(program("quorate"));
        }
        command
            .arg("supervise")
            .arg(self.folder.join("quorate.toml"))
            .arg("--state")
            .arg(self.folder.join("supervisor"));
        command.args(&self.extra_configs).stdin(Stdio::null());
        command
    }

    /// Starts one that does not run.
    pub fn start(&mut self) {
        let log =
            File::options().create(true).append(true).open(self.log()).expect("the temporary directory can be written");
        self.child = Some(self.command().stdout(Stdio::null()).stderr(log).spawn().expect("the program can be run"));
    }

    /// The supervisor's own process id.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("it runs").id()
    }

    /// Sends it a signal by name, and waits for its end.
    pub async fn end(&mut self, name: &str) -> ExitStatus {
        assert!(signal(self.pid(), name));
        let mut child = self.child.take().expect("it runs");
        tokio::task::spawn_blocking(move || child.wait())
            .await
            .expect("waiting does not panic")
            .expect("it is our child")
    }

    fn log(&self) -> PathBuf {
        self.folder.join("supervisor.log")
    }

    /// The log of the supervisor and its instance.
    pub fn log_text(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.log()).unwrap_or_default()).into_owned()
    }

    /// `instanceExec` for its instance, without asking the grid.
    pub async fn exec(&self, line: &str) -> CommandOutput {
        let line = format!("instanceExec -supervisor {} -only {} {line}", self.address, self.instance);
        self.admin.run(&line.split(' ').collect::<Vec<_>>()).await
    }

    /// The status that the supervisor reports for its instance.
    pub async fn status(&self) -> anyhow::Result<Supervised> {
        let mut all: serde_json::Value = serde_json::from_str(&self.exec("status --json").await.done()?)?;
        Ok(serde_json::from_value(all["instances"][0]["status"].take())?)
    }

    /// Waits until the last change of its instance is as wanted.
    pub async fn until_change(&self, what: &str, is: impl Fn(&Supervised, &Change) -> bool) -> Supervised {
        eventually(&format!("{} is {what}", self.instance), SETTLE, async || {
            let status = self.status().await?;
            ensure!(is(&status, status.changes.last().context("it has not looked yet")?), "{status:?}");
            Ok(status)
        })
        .await
    }

    /// Waits for a state.
    pub async fn until(&self, state: &str) -> Supervised {
        self.until_change(state, |_, now| now.state == state).await
    }

    /// Waits until the instance serves in another process than `old`.
    pub async fn until_restarted(&self, old: &Supervised) -> Supervised {
        self.until_change("restarted", |status, now| status.process_id != old.process_id && now.state == "opened").await
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // Both calls fail only if the process has already ended.
            child.kill().ok();
            child.wait().ok();
        }
        if let Ok((Some(process), _)) = quorate_supervisor::presence::of(&self.folder.join("data")) {
            signal(process.pid, "KILL");
        }
        if std::thread::panicking() {
            let log = self.log_text();
            eprintln!("---- the supervisor of {}", self.instance);
            log.lines().filter(|line| line.contains("supervise")).for_each(|line| eprintln!("{line}"));
        }
    }
}
