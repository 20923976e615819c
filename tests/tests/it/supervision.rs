//! `quorate supervise` and `instanceExec`: a failed instance is restarted, one that was stopped on purpose is not, and
//! neither is one that cannot start.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::future::join_all;
use quorate_proto::supervisor::Supervised;
use quorate_tests::check::bank::Bank;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::instance::program;
use quorate_tests::supervisor::{Supervisor, signal};
use quorate_tests::wait::eventually;
use quorate_tls::Kind;

fn reason(status: &Supervised) -> &str {
    &status.changes.last().unwrap().reason
}

fn history_contains(status: &Supervised, state: &str, why: &str) -> bool {
    status.changes.iter().any(|change| change.state == state && change.reason.contains(why))
}

/// A grid of one instance, which has these keys beside those of its supervisor.
async fn single(config: &str) -> (Grid, Supervisor) {
    let options = Options { instances: 1, k: 1, replica_sets: 1, config: config.to_owned(), ..Options::default() };
    let mut grid = Grid::start_with(options).await;
    grid.session(1).batch("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (7)").await.unwrap();
    let supervisor = Supervisor::take_over(&mut grid, 1).await;
    (grid, supervisor)
}

async fn finish(grid: Grid, supervisors: impl IntoIterator<Item = Supervisor>) {
    let end = async |mut supervisor: Supervisor| assert!(supervisor.end("TERM").await.success());
    join_all(supervisors.into_iter().map(end)).await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t45_t46_s01_s02_s03_s04_s16_s20_s25_s26_on_every_host_a_crash_is_repaired_and_a_stop_is_kept() {
    let mut grid = Grid::start().await;
    let mut all = Vec::new();
    for number in 1..=3 {
        all.push(Supervisor::take_over(&mut grid, number).await);
    }
    grid.settled().await;
    Bank::create(&grid.gateways(), 30).await.unwrap();
    let bank = Bank::start_retrying(&grid.gateways(), 30, 3, 1, 5);
    for (number, supervisor) in (1..).zip(&all) {
        let first = supervisor.until("opened").await;
        assert!(signal(first.process_id, "KILL"));
        let second = supervisor.until_restarted(&first).await;
        assert!(second.restarts == 1 && history_contains(&second, "starting", "signal: 9"), "{second:?}");
        bank.progress(20).await;

        let (name, port) = (&supervisor.instance, grid.instance(number).peer_port);
        let screen = |pid, what| {
            format!(
                "Overall return code: 0\nCommands executed on:\n  {name} rc 0\nReturn code from {name}: 0\nOutput from {name}:\n\
                 Instance instance{number} (PID: {pid}, port: {port}) {what}\n"
            )
        };
        let stopped = grid.admin().must(&format!("instanceExec -only {name} stop")).await;
        assert_eq!(stopped, screen(second.process_id, "stopped."));
        bank.progress(20).await;
        assert_eq!(supervisor.until("stopped").await.process_id, 0);
        let started = grid.admin().must(&format!("instanceExec -only {name} start")).await;
        assert_eq!(started, screen(supervisor.until("opened").await.process_id, "startup OK."));
    }
    bank.finish().await.unwrap();

    // All stop at once, and start in any order: the first waits for the others.
    grid.admin().must("instanceExec stop").await;
    let unknown = grid.admin().run(&["instanceExec", "start"]).await;
    assert!(unknown.code == 3 && unknown.err.contains("instanceExec -supervisor"), "{unknown:?}");
    all[2].exec("start").await.done().unwrap();
    all[2].until("loading").await;
    grid.admin().must(&format!("instanceExec -supervisor {} start", all[0].address)).await;
    grid.settled().await;

    // One that fails makes the whole command fail, and the others are served all the same.
    all[1].end("KILL").await;
    let partly = grid.admin().run(&["instanceExec", "status"]).await;
    let codes = "Overall return code: 1\nCommands executed on:\n  localhost.instance1 rc 0\n  localhost.instance2 rc 1\n  localhost.instance3 rc 0\n";
    assert!(partly.code == 1 && partly.out.starts_with(codes) && partly.out.contains("does not answer"), "{partly:?}");
    all[1].start();
    all[1].until("opened").await;
    finish(grid, all).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn s08_s13_s21_s22_s23_s34_an_intended_stop_is_distinguished_from_a_crash_however_the_process_started() {
    let (mut grid, mut supervisor) = single("").await;
    let first = supervisor.until("opened").await;
    let state: serde_json::Value =
        serde_json::from_str(&super::probes::get(&supervisor.http, "/state").await.unwrap().1).unwrap();
    assert_eq!((&state["state"], &state["pid"]), (&"opened".into(), &first.process_id.into()));

    let second = supervisor.command().output().unwrap();
    let printed = String::from_utf8_lossy(&second.stderr);
    assert!(!second.status.success() && printed.contains("is a supervisor already running here?"), "{printed}");
    assert!(printed.contains("Address already in use"), "{printed}");
    grid.restart(1);
    assert!(!grid.instance(1).await_exit(SETTLE).await.success());

    supervisor.end("KILL").await;
    assert_eq!(grid.session(1).number("SELECT id FROM t").await.unwrap(), 7);
    supervisor.start();
    assert_eq!(supervisor.until("opened").await.process_id, first.process_id);

    assert!(signal(first.process_id, "TERM"));
    let stopped = supervisor.until("stopped").await;
    assert!(reason(&stopped).starts_with("deliberately, by ") && stopped.restarts == 0, "{stopped:?}");
    supervisor.end("KILL").await;
    supervisor.start();
    assert_eq!(reason(&supervisor.until("stopped").await), reason(&stopped));

    grid.restart(1);
    let by_hand = supervisor.until("opened").await;
    grid.kill(1);
    assert_eq!(supervisor.until_restarted(&by_hand).await.restarts, 1);
    // As when the machine shuts down.
    let last = supervisor.until("opened").await;
    assert!(signal(supervisor.pid(), "STOP") && signal(last.process_id, "TERM") && signal(supervisor.pid(), "TERM"));
    assert!(supervisor.end("CONT").await.success());
    supervisor.start();
    let next = supervisor.until_restarted(&last).await;
    assert!(signal(next.process_id, "KILL"));
    supervisor.until_restarted(&next).await;

    grid.admin().must("instanceStop localhost.instance1 -force").await;
    supervisor.until("stopped").await;
    let screen = supervisor.exec("status").await.done().unwrap();
    let lines: Vec<_> = screen.lines().skip(5).collect();
    assert!(lines[0].starts_with("stopped since 2") && lines[0].contains(": deliberately, by "), "{screen}");
    assert!(lines[1].starts_with("  No process, 1 of 5 restarts used"), "{screen}");
    assert!(lines[2..].iter().any(|line| line.contains(" starting: again: its process has ended")), "{screen}");
    finish(grid, [supervisor]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn s12_an_instance_that_hangs_is_killed_and_one_that_keeps_failing_is_an_alarm() {
    let (mut grid, supervisor) = single("stop_timeout = '10s'\nsoft_stop_pct = 10\nrestart_count = 1").await;
    let alarm = grid.folder().join("alarm");
    grid.configure(1, "alarm_command", &format!("echo \"$QUORATE_INSTANCE: $QUORATE_ALARM\" >'{}'", alarm.display()));
    let (first, frozen) = (supervisor.until("opened").await, Instant::now());
    assert!(signal(first.process_id, "STOP"));
    let second = supervisor.until_restarted(&first).await;
    assert!(history_contains(&second, "stopping", "has not answered a probe within 5000 ms"), "{second:?}");
    assert!(supervisor.log_text().contains("it did not stop within 1000 ms, and is being killed"));
    assert!(frozen.elapsed() > Duration::from_millis(5900));

    assert!(signal(second.process_id, "KILL"));
    supervisor.until("failed").await;
    eventually("the alarm is raised", SETTLE, async || {
        let printed = std::fs::read_to_string(&alarm)?;
        ensure!(
            printed.starts_with("localhost.instance1: ") && printed.contains("after 1 restarts within 300 s"),
            "{printed}"
        );
        Ok(())
    })
    .await;
    supervisor.exec("start").await.done().unwrap();
    grid.settled().await;
    assert_eq!(grid.session(1).number("SELECT id FROM t").await.unwrap(), 7);
    finish(grid, [supervisor]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn s11_a_supervisor_that_keeps_crashing_keeps_its_instance_and_raises_an_alarm() {
    let (mut grid, mut supervisor) = single("").await;
    let alarms = grid.folder().join("alarms");
    grid.configure(1, "alarm_command", &format!("echo \"$QUORATE_ALARM\" >>'{}'", alarms.display()));
    let process = supervisor.until("opened").await.process_id;
    // The unit allows the first start and five restarts.
    let unit = include_str!("../../../packaging/quorate-supervisor.service");
    assert!(unit.contains("\nRestart=on-failure\n") && unit.contains("\nStartLimitBurst=6\n"));
    for _ in 0..5 {
        supervisor.end("KILL").await;
        supervisor.start();
        assert_eq!(supervisor.until("opened").await.process_id, process);
    }
    eventually("the fifth crash raises the only alarm", SETTLE, async || {
        let printed = std::fs::read_to_string(&alarms)?;
        ensure!(printed == "its supervisor has crashed 5 times within two minutes\n", "{printed}");
        Ok(())
    })
    .await;
    grid.expect_error("has crashed 5 times");
    finish(grid, [supervisor]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn s05_s15_s33_nothing_is_restarted_that_cannot_run_or_was_not_seen_to_fail() {
    let (mut grid, supervisor) = single("").await;
    let (data, aside) = (grid.instance(1).data(), grid.folder().join("unmounted"));
    let refused = async |why: &str| {
        let ended = supervisor.exec("start").await;
        assert!(ended.code == 1 && ended.out.contains("is blocked: ") && ended.out.contains(why), "{ended:?}");
    };
    supervisor.exec("stop").await.done().unwrap();
    std::fs::rename(&data, &aside).unwrap();
    refused("mount its disk, or create the directory").await;
    assert!(!data.exists());
    std::fs::create_dir(&data).unwrap();
    refused("is empty: mount its disk").await;
    let file = data.with_file_name("quorate.toml");
    let keys = std::fs::read(&file).unwrap();
    // Naming certificates would otherwise require TLS, and the supervisor would turn this test's commands away.
    grid.configure(1, "peer_tls", "off");
    grid.configure(1, "certificates", "/nowhere");
    // This fails unless the directory has stayed empty.
    std::fs::rename(&aside, &data).unwrap();
    refused("certificates: ").await;
    std::fs::write(&file, &keys).unwrap();
    let first = supervisor.until("opened").await;
    assert_eq!(first.restarts, 0);

    // A restart ends nothing that could not start again.
    grid.configure(1, "memory_limt", "1GiB");
    let kept = supervisor.exec("restart").await;
    assert!(kept.code == 1 && kept.out.contains("is left running") && kept.out.contains("memory_limt"), "{kept:?}");
    std::fs::write(&file, keys).unwrap();

    let limit_files = |most: u32| {
        let limited = Command::new("prlimit")
            .arg(format!("--pid={}", supervisor.pid()))
            .arg(format!("--nofile={most}:"))
            .status();
        assert!(limited.unwrap().success());
    };
    limit_files(0);
    eventually("it knows that it cannot see", SETTLE, async || {
        ensure!(supervisor.log_text().contains("state=\"unknown\""));
        Ok(())
    })
    .await;
    limit_files(512);
    let later = supervisor.until("opened").await;
    assert!(
        history_contains(&later, "unknown", "Too many open files") && later.process_id == first.process_id,
        "{later:?}"
    );
    finish(grid, [supervisor]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn d04_probes_come_at_an_interval_that_can_be_changed_meanwhile() {
    let (mut grid, supervisor) = single("").await;
    // A busy machine only makes them rarer.
    let time_of = async |probes: u64| {
        let (began, before) = (Instant::now(), supervisor.status().await.unwrap().probes);
        supervisor.until_change("probed", |status, _| status.probes > before + probes).await;
        began.elapsed()
    };
    assert!(time_of(10).await >= Duration::from_millis(800));
    grid.configure(1, "probe_interval", "1s");
    grid.configure(1, "stop_timeout", "70s");
    let warned = supervisor.until_change("warned of", |status, _| !status.refused.is_empty()).await;
    assert_eq!(warned.refused, ["stop_timeout and soft_stop_pct change only while the instance is stopped"]);
    assert!(time_of(2).await >= Duration::from_millis(1600));
    finish(grid, [supervisor]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_supervisor_requires_certificates_once_its_instance_is_configured_with_them() {
    let (mut grid, supervisor) = single("").await;
    let (own, ann, vera) = (
        grid.issue_certificates(Kind::Instance, "instance1"),
        grid.issue_certificates(Kind::Operator, "ann"),
        grid.issue_certificates(Kind::Viewer, "vera"),
    );
    grid.configure(1, "certificates", own.to_str().unwrap());
    let exec = async |who: Option<&Path>, action| {
        grid.admin().with_certificates(who).run(&["instanceExec", "-supervisor", &supervisor.address, action]).await
    };
    eventually("strangers are refused", SETTLE, async || {
        let ended = exec(None, "status").await;
        ensure!(ended.code != 0 && ended.err.contains("certificate"), "{ended:?}");
        Ok(())
    })
    .await;
    exec(Some(&vera), "status").await.done().unwrap();
    assert!(exec(Some(&vera), "stop").await.out.contains("This command is not permitted for "));
    exec(Some(&ann), "restart").await.done().unwrap();
    grid.set_operator_certificates(Some(ann));
    finish(grid, [supervisor]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_whose_supervisor_is_killed_midway_can_be_retried() {
    let (grid, mut supervisor) = single("").await;
    for (action, state) in [("restart", "opened"), ("stop", "stopped")] {
        // So that the command has to wait for it.
        let before = supervisor.until("opened").await;
        assert!(signal(before.process_id, "STOP"));
        let kill = async {
            supervisor.until("stopping").await;
            assert!(signal(supervisor.pid(), "KILL"));
        };
        let (broken, ()) = tokio::join!(supervisor.exec(action), kill);
        assert!(broken.code == 1 && broken.out.contains("the command may be repeated"), "{broken:?}");
        supervisor.end("KILL").await;
        assert!(signal(before.process_id, "CONT"));
        supervisor.start();
        supervisor.until_change("looked at", |_, _| true).await;
        supervisor.exec(action).await.done().unwrap();
        assert_ne!(supervisor.until(state).await.process_id, before.process_id);
    }
    supervisor.exec("start").await.done().unwrap();
    grid.settled().await;
    assert_eq!(grid.session(1).number("SELECT id FROM t").await.unwrap(), 7);
    finish(grid, [supervisor]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_file_blocks_its_own_instance_and_no_other() {
    let (grid, mut supervisor) = single("").await;
    let (typo, garbage, first) =
        (grid.folder().join("typo.toml"), grid.folder().join("garbage.toml"), supervisor.until("opened").await);
    std::fs::write(
        &typo,
        "host = 'localhost'\ninstance = 'other'\ndata = '/nowhere'\nhttp_listen = '127.0.0.1:1'\nmemory_limt = 1",
    )
    .unwrap();
    std::fs::write(&garbage, "?").unwrap();
    supervisor.end("KILL").await;
    supervisor.extra_configs = vec![garbage, typo];
    supervisor.start();
    assert_eq!(supervisor.until("opened").await.process_id, first.process_id);
    eventually("both are told of", SETTLE, async || {
        let log = supervisor.log_text();
        let has = |words: [&str; 2]| log.lines().any(|line| words.iter().all(|word| line.contains(word)));
        ensure!(has(["state=\"blocked\"", "memory_limt"]) && has(["alarm", "garbage.toml"]));
        Ok(())
    })
    .await;
    finish(grid, [supervisor]).await;
}

#[test]
fn d01_each_of_two_installations_says_where_it_is() {
    let built = program("quorate-admin");
    let folder = tempfile::tempdir_in(built.parent().unwrap()).unwrap();
    for name in ["old", "new"] {
        let installed = folder.path().canonicalize().unwrap().join(name);
        std::fs::hard_link(&built, &installed).unwrap();
        let printed = String::from_utf8(Command::new(&installed).arg("version").output().unwrap().stdout).unwrap();
        assert_eq!(printed, format!("quorate-admin {} at {}\n", env!("CARGO_PKG_VERSION"), installed.display()));
    }
}

#[test]
fn d13_the_manual_has_every_component_key_and_state_of_supervision() {
    let manual = include_str!("../../../docs/operating/supervision.md");
    let table = manual.split_once("| Component | Watched by | Failure | Response | Settings |\n").unwrap().1;
    for component in ["Leader of a replica set, or active management instance", "Element", "Instance", "Supervisor"] {
        let row = table.lines().find(|row| row.starts_with(&format!("| {component}"))).expect(component);
        let cells: Vec<&str> = row.split('|').map(str::trim).filter(|cell| !cell.is_empty()).collect();
        assert_eq!(cells.len(), 5, "{row}");
        for setting in cells[4].split('`').skip(1).step_by(2) {
            assert!(quorate_config::KEYS.iter().any(|key| key.name == setting), "{setting}");
        }
    }
    let keys = quorate_config::KEYS.iter().skip_while(|key| key.name != "supervisor_listen");
    for key in keys {
        let row = format!("| `{}` | {} |", key.name, key.default.unwrap_or("–"));
        assert!(manual.contains(&row), "{row}");
    }
    let contract = include_str!("../../../admin/proto/proto/supervisor.proto");
    for state in contract.lines().find(|line| line.contains("// starting, ")).unwrap()["  // ".len()..].split(", ") {
        assert!(manual.contains(&format!("`{state}`")), "{state}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn signals_for_reloading_end_neither_an_instance_nor_its_supervisor() {
    let (grid, supervisor) = single("").await;
    let before = supervisor.status().await.unwrap().process_id;
    let instance = quorate_supervisor::presence::of(&grid.folder().join("instance1/data")).unwrap().0.unwrap().pid;
    assert!(signal(instance, "HUP"));
    let sent = [(instance, "USR2")].into_iter().chain(["HUP", "USR1", "USR2"].map(|name| (supervisor.pid(), name)));
    for (count, (pid, name)) in (1..).zip(sent) {
        assert!(signal(pid, name));
        eventually(&format!("SIG{name} is logged"), SETTLE, async || {
            ensure!(supervisor.log_text().matches("and ignored it").count() == count);
            Ok(())
        })
        .await;
    }
    assert_eq!(supervisor.status().await.unwrap().process_id, before);
    assert_eq!(grid.session(1).number("SELECT id FROM t").await.unwrap(), 7);
    finish(grid, [supervisor]).await;
}
