//! `quorate demo`: one command starts a working database, a killed instance is restarted, all instances end with the
//! demo, and the data is there at the next start.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use quorate_tests::instance::program;
use quorate_tests::ports::Ports;
use quorate_tests::sql::Gateways;
use quorate_tests::wait::eventually;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

/// A demo with what it printed until `ready`.
pub(super) struct Demo {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
    output_lines: Vec<String>,
}

fn command(folder: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(program("quorate"));
    command.arg("demo").arg("--data").arg(folder).arg("--no-shell").args(arguments);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    command
}

async fn demo(folder: &Path, arguments: &[&str]) -> Demo {
    ready(command(folder, arguments)).await
}

pub(super) async fn ready(mut command: Command) -> Demo {
    let mut process = command.spawn().unwrap();
    let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
    let mut printed = Vec::new();
    let ready = async {
        while let Some(line) = lines.next_line().await.unwrap() {
            if line == "ready" {
                return;
            }
            printed.push(line);
        }
        panic!("the demo ended before it was ready");
    };
    tokio::time::timeout(Duration::from_secs(90), ready).await.expect("the demo is ready in time");
    Demo { process, lines, output_lines: printed }
}

impl Demo {
    /// Process id in the line of this instance.
    fn pid(&self, instance: &str) -> String {
        let line = self
            .output_lines
            .iter()
            .find(|line| line.starts_with(&format!("{instance} pid ")))
            .unwrap_or_else(|| panic!("{:?}", self.output_lines));
        line.split(' ').nth(2).unwrap().to_owned()
    }

    /// Ctrl-C, and the end.
    pub(super) async fn interrupt(self) -> Vec<String> {
        self.stop_with("-INT").await
    }

    /// Sends a signal that stops the demo, and returns its last lines.
    async fn stop_with(mut self, signal: &str) -> Vec<String> {
        let pid = self.process.id().unwrap().to_string();
        assert!(std::process::Command::new("kill").args([signal, &pid]).status().unwrap().success());
        let mut rest = Vec::new();
        while let Some(line) = self.lines.next_line().await.unwrap() {
            rest.push(line);
        }
        let status =
            tokio::time::timeout(Duration::from_secs(30), self.process.wait()).await.expect("it ends").unwrap();
        assert!(status.success(), "{status}");
        rest
    }
}

fn is_running(pid: &str) -> bool {
    // The state follows the name, which is in parentheses. A zombie has ended, too.
    std::fs::read_to_string(format!("/proc/{pid}/stat"))
        .is_ok_and(|stat| stat.rsplit(") ").next().is_some_and(|rest| !rest.starts_with(['Z', 'X'])))
}

fn base_port(ports: &mut Ports) -> u16 {
    ports.take()
}

fn gateways(base_port: u16) -> Gateways {
    Gateways { ports: (base_port..base_port + 3).collect(), database: "demo".to_owned() }
}

async fn await_log(folder: &Path, text: &str) {
    eventually(text, Duration::from_secs(10), async || {
        let log = std::fs::read_to_string(folder.join("instance1/instance.log"))?;
        anyhow::ensure!(log.contains(text), "{log}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_demo_starts_with_sample_data_and_keeps_changes_across_a_restart() {
    let (folder, mut ports) = (tempfile::tempdir().unwrap(), Ports::reserve());
    let base = base_port(&mut ports);
    let first = demo(folder.path(), &["--base-port", &base.to_string()]).await;
    await_log(folder.path(), "MiB (the default for 3 instances that share the ").await;
    let mut session = gateways(base).session(1);
    assert_eq!(session.number("SELECT count(*) FROM customer").await.unwrap(), 8);
    session.batch("CREATE TABLE mine (id integer PRIMARY KEY); INSERT INTO mine VALUES (1), (2)").await.unwrap();
    let warns = first.output_lines.iter().any(|line| line.contains("unoptimized") && line.contains("make build"));
    assert_eq!(warns, cfg!(debug_assertions), "{:?}", first.output_lines);
    let url = first.output_lines.iter().find_map(|line| line.strip_prefix("for applications: ")).unwrap();
    let (application, connection) = tokio_postgres::connect(url, tokio_postgres::NoTls).await.unwrap();
    let level = tokio::select! {
        level = application.query_one("SHOW transaction_isolation", &[]) => level.unwrap(),
        ended = connection => panic!("{ended:?}"),
    };
    assert_eq!(level.get::<_, &str>(0), "read committed");
    let pids = [first.pid("instance1"), first.pid("instance2"), first.pid("instance3")];
    let printed = first.interrupt().await;
    assert!(printed.iter().any(|line| line.starts_with("stopped")), "{printed:?}");
    assert!(pids.iter().all(|pid| !is_running(pid)), "an instance outlived its demo");

    let second = demo(folder.path(), &[]).await;
    assert_eq!(gateways(base).session(2).number("SELECT count(*) FROM mine").await.unwrap(), 2);
    // As when its terminal is closed. The instances ignore this signal, so the demo has to stop them.
    let pids = [second.pid("instance1"), second.pid("instance2"), second.pid("instance3")];
    second.stop_with("-HUP").await;
    assert!(pids.iter().all(|pid| !is_running(pid)), "an instance outlived its terminal");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_instance_is_started_again_and_a_killed_demo_takes_its_instances_along() {
    let (folder, mut ports) = (tempfile::tempdir().unwrap(), Ports::reserve());
    let base = base_port(&mut ports);
    let mut running = demo(folder.path(), &["--base-port", &base.to_string()]).await;
    assert!(std::process::Command::new("kill").args(["-KILL", &running.pid("instance2")]).status().unwrap().success());
    assert_eq!(gateways(base).session(0).number("SELECT count(*) FROM customer").await.unwrap(), 8);
    eventually("instance2 answers again", Duration::from_secs(30), async || {
        Ok(gateways(base).only(1).number("SELECT count(*) FROM customer").await?)
    })
    .await;
    let others = [running.pid("instance1"), running.pid("instance3")];
    running.process.kill().await.unwrap();
    eventually("all instances end", Duration::from_secs(20), async || {
        anyhow::ensure!(others.iter().all(|pid| !is_running(pid)), "{others:?}");
        anyhow::ensure!(gateways(base).session(0).number("SELECT 1").await.is_err(), "a gateway still answers");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine"]
async fn s28_the_end_of_a_process_is_noticed_at_once() {
    let (folder, mut ports) = (tempfile::tempdir().unwrap(), Ports::reserve());
    let mut command = command(folder.path(), &["--base-port", &base_port(&mut ports).to_string()]);
    command.stderr(Stdio::piped());
    let mut running = ready(command).await;
    let mut stderr_lines = BufReader::new(running.process.stderr.take().unwrap()).lines();
    let mut pid = running.pid("instance3");
    let mut noticed = Vec::new();
    // Three times, since this machine may be busy with something else at any one of them.
    for _ in 0..3 {
        let start = Instant::now();
        assert!(std::process::Command::new("kill").args(["-KILL", &pid]).status().unwrap().success());
        let printed = tokio::time::timeout(Duration::from_secs(10), stderr_lines.next_line()).await;
        let printed = printed.expect("the restart is said").unwrap().unwrap();
        noticed.push(start.elapsed());
        pid = printed.split("started again as pid ").nth(1).unwrap_or_else(|| panic!("{printed}")).to_owned();
        assert!(printed.contains("instance3 ended") && is_running(&pid), "{printed}");
    }
    let shortest = noticed.iter().min().unwrap();
    assert!(*shortest < Duration::from_millis(200), "{noticed:?}");
    running.interrupt().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_instance_is_a_grid_and_two_are_refused() {
    let (folder, mut ports) = (tempfile::tempdir().unwrap(), Ports::reserve());
    let base = base_port(&mut ports).to_string();
    let output = command(folder.path(), &["--base-port", &base, "--instances", "2"])
        .stderr(Stdio::piped())
        .output()
        .await
        .unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("majority"), "{output:?}");
    let single = demo(folder.path(), &["--base-port", &base, "--instances", "1", "--memory-limit", "200MiB"]).await;
    await_log(folder.path(), "memory_limit is 200 MiB (configured); the block cache is 25 MiB").await;
    assert_eq!(gateways(base.parse().unwrap()).only(0).number("SELECT count(*) FROM purchase").await.unwrap(), 12);
    single.interrupt().await;
}

#[tokio::test]
async fn a_taken_port_is_named_with_its_flag() {
    let (folder, mut ports) = (tempfile::tempdir().unwrap(), Ports::reserve());
    let base = base_port(&mut ports);
    let _taken = std::net::TcpListener::bind(("127.0.0.1", base + 2)).unwrap();
    let output =
        command(folder.path(), &["--base-port", &base.to_string()]).stderr(Stdio::piped()).output().await.unwrap();
    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1));
    assert!(printed.contains(&format!("port {}", base + 2)) && printed.contains("--base-port"), "{printed}");
}
