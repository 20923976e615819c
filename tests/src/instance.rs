//! One instance: a `quorate start` process with its configuration file, its data and its log.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use quorate_torture::grid::disk::Disk;

/// The default log filter, plus Raft's debug messages about logs and snapshots.
const LOG_FILTER: &str = "info,openraft=off,quorate_raft=debug";

/// The path of a binary of this build, beside the tests' own.
///
/// # Panics
/// When it has not been built.
pub fn program(name: &str) -> PathBuf {
    let own = std::env::current_exe().expect("a running program has a path");
    // target/PROFILE/build/quorate-tests/0123456789abcdef/out/it-0123456789abcdef
    let build = own.ancestors().find(|folder| folder.ends_with("build"));
    let folder = build.and_then(Path::parent).expect("cargo puts tests below the build folder of their profile");
    let program = folder.join(name);
    assert!(
        program.exists(),
        "{} is missing: run `make test`, or `cargo build --workspace --bins` in this profile first",
        program.display()
    );
    program
}

/// An instance, running or not.
#[derive(Debug)]
pub struct Instance {
    /// From 1.
    pub number: usize,
    /// Port for SQL clients.
    pub sql_port: u16,
    /// Port on which it listens for operators and the other instances.
    pub peer_port: u16,
    folder: PathBuf,
    program: PathBuf,
    child: Option<Child>,
    /// From the next start on, its fsyncs are recorded for power cuts, and its disk can be given faults.
    pub tracks_syncs: bool,
}

/// Whether a thread of the process is running, or is asleep and can be woken.
fn has_active_thread(pid: u32) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let mut statuses = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("status")).ok());
    statuses.any(|status| status.contains("State:\tR") || status.contains("State:\tS"))
}

impl Instance {
    /// An instance with this configuration, not yet started.
    pub fn new(number: usize, sql_port: u16, peer_port: u16, folder: PathBuf, config: &str) -> Instance {
        std::fs::create_dir_all(&folder).expect("the temporary directory can be written");
        std::fs::write(folder.join("quorate.toml"), config).expect("the temporary directory can be written");
        Instance { number, sql_port, peer_port, folder, program: program("quorate"), child: None, tracks_syncs: false }
    }

    /// `instance1` and so on.
    pub fn name(&self) -> String {
        format!("instance{}", self.number)
    }

    /// Its data directory.
    pub fn data(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// Its disk, which obeys only a process that was started with [`Instance::tracks_syncs`].
    pub fn disk(&self) -> Disk<'_> {
        Disk::of(&self.folder)
    }

    /// Whether management has recorded its latest start, according to its stored desired state.
    pub fn start_is_recorded(&self) -> anyhow::Result<bool> {
        let read = |name| -> anyhow::Result<serde_json::Value> {
            Ok(serde_json::from_slice(&std::fs::read(self.data().join(name))?)?)
        };
        let (identity, desired_state) = (read("identity")?, read("orders")?);
        let mut instances = desired_state["instances"].as_array().into_iter().flatten();
        let recorded = instances.find(|known| known["number"] == identity["grid"]["instance"]);
        Ok(recorded.is_some_and(|known| known["incarnation"] == identity["incarnation"]))
    }

    /// Sets the binary for the next start. `None`: this build's `quorate`.
    pub fn set_program(&mut self, other: Option<&Path>) {
        self.program = other.map_or_else(|| program("quorate"), Path::to_owned);
    }

    /// Starts the process, with failpoints in the form `name=action`, and gives its process id.
    ///
    /// # Panics
    /// When it runs already.
    pub fn start(&mut self, failpoints: &[String]) -> u32 {
        let mut command = self.command();
        for failpoint in failpoints {
            command.arg("--failpoint").arg(failpoint);
        }
        self.start_as(command)
    }

    /// The command that [`Instance::start`] runs, for tests that modify it.
    pub fn command(&self) -> Command {
        self.complete(Command::new(&self.program))
    }

    /// Like [`Instance::command`], with a hard limit of `most` open files, and a soft limit of half that.
    pub fn command_with_files(&self, most: u32) -> Command {
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &format!("ulimit -Sn {} && ulimit -Hn {most} && exec \"$0\" \"$@\"", most / 2)])
            .arg(&self.program);
        self.complete(shell)
    }

    /// Like [`Instance::command`], with a copy of the data directory in a file system of `mib` MiB, which lives as long
    /// as the process. `None` if none can be mounted.
    pub fn command_in_file_system(&self, mib: u32) -> Option<Command> {
        let shell = |then: &str| {
            let mut shell = Command::new("unshare");
            let script = format!("cd \"$DATA\" && mount -t tmpfs -o size={mib}m tmpfs \"$DATA\" && {then}");
            shell.args(["--map-root-user", "--mount", "sh", "-c", &script]).env("DATA", self.data());
            shell
        };
        shell("true").status().ok().filter(ExitStatus::success)?;
        // The shell is still in the directory that the mount has hidden.
        let mut shell = shell("cp -a . \"$DATA\" && exec \"$0\" \"$@\"");
        shell.arg(&self.program);
        Some(self.complete(shell))
    }

    fn complete(&self, mut command: Command) -> Command {
        let log =
            File::options().create(true).append(true).open(self.log()).expect("the temporary directory can be written");
        // It ends with the test process, even if that is killed: its standard input closes then.
        command.arg("start").arg("--config").arg(self.folder.join("quorate.toml")).arg("--exit-with-parent");
        command.env("QUORATE_LOG", LOG_FILTER);
        if self.tracks_syncs {
            self.disk().attach(&mut command).expect("the temporary directory can be written");
        }
        command.stdin(Stdio::piped()).stdout(log.try_clone().expect("a file handle can be copied")).stderr(log);
        command
    }

    /// Starts the process with a changed [`Instance::command`], and gives its process id.
    ///
    /// # Panics
    /// When it runs already.
    pub fn start_as(&mut self, mut command: Command) -> u32 {
        assert!(!self.is_running(), "{} runs already", self.name());
        let child = command.spawn().expect("the program can be run");
        self.child.insert(child).id()
    }

    /// The other end of the pipe into which a process that was started so writes its log.
    pub fn take_log_pipe(&mut self) -> Option<ChildStderr> {
        self.child.as_mut()?.stderr.take()
    }

    /// Whether the process runs (a paused one does).
    pub fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// The exit status, if the process has ended.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.as_mut().and_then(|child| child.try_wait().ok().flatten())
    }

    /// `kill -9`. Returns when the process is gone.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // Both calls fail only if the process has already ended.
            child.kill().ok();
            child.wait().ok();
        }
    }

    /// Truncates its files to their last fsync, or to some later point. The process must be dead.
    ///
    /// # Panics
    /// Unless [`Instance::tracks_syncs`].
    pub fn lose_unsynced(&self) {
        let mut rng = rand::make_rng();
        self.disk().lose_unsynced(&mut rng).expect("its fsyncs were noted");
    }

    /// Closes its standard input, as the end of its parent would: it stops cleanly and at once.
    pub fn close_stdin(&mut self) {
        drop(self.child.as_mut().and_then(|child| child.stdin.take()));
    }

    /// Sends a signal by name, such as `TERM`, `STOP` or `CONT`. After `STOP`, waits until the process has stopped.
    pub fn signal(&self, name: &str) {
        let pid = self.child.as_ref().expect("only a started instance gets signals").id();
        let sent = Command::new("kill").arg(format!("-{name}")).arg(pid.to_string()).status().expect("kill is there");
        assert!(sent.success(), "signal {name} to {} (pid {pid})", self.name());
        // The threads stop only once the one that got the signal has run. Until then, the others still answer.
        let deadline = Instant::now() + Duration::from_secs(10);
        while name == "STOP" && has_active_thread(pid) {
            assert!(Instant::now() < deadline, "{} (pid {pid}) did not stop", self.name());
            #[allow(clippy::disallowed_methods, reason = "polls a condition with a deadline")]
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// The most memory that the process has had resident since its start, in bytes.
    ///
    /// # Panics
    /// When it does not run.
    pub fn peak_memory(&self) -> u64 {
        let pid = self.child.as_ref().expect("only a started instance has memory").id();
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("a running process has a status");
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("the status tells the peak");
        let kilobytes: u64 = peak.trim().trim_end_matches(" kB").parse().expect("a number of kilobytes");
        kilobytes << 10
    }

    /// The CPU time of the process, to a hundredth of a second.
    ///
    /// # Panics
    /// When it does not run.
    pub fn cpu_time(&self) -> Duration {
        let pid = self.child.as_ref().expect("only a started instance takes any").id();
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("a running process has statistics");
        let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
        fields.skip(11).take(2).map(|ticks| Duration::from_millis(10) * ticks.parse().expect("a number of ticks")).sum()
    }

    /// Waits until the process has ended by itself, and returns its exit status.
    ///
    /// # Panics
    /// When it still runs after `limit`.
    pub async fn await_exit(&mut self, limit: Duration) -> ExitStatus {
        let start = Instant::now();
        loop {
            if let Some(status) = self.exit_status() {
                return status;
            }
            assert!(start.elapsed() < limit, "{} still runs after {limit:?}", self.name());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Its whole log since the test began.
    pub fn log_text(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.log()).unwrap_or_default()).into_owned()
    }

    fn log(&self) -> PathBuf {
        self.folder.join("instance.log")
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        self.kill();
    }
}
