//! Data directories that are copied and put back, or removed under a running instance.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::wait::eventually;

use crate::topology::replace_in_place;

async fn stop(grid: &mut Grid, number: usize) {
    grid.instance(number).signal("TERM");
    let status = grid.instance(number).await_exit(Duration::from_secs(20)).await;
    assert!(status.success(), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_exits_on_a_directory_copy_older_than_its_last_start() {
    let mut grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    let data = grid.instance(3).data();
    let (old, newest) = (data.with_file_name("old"), data.with_file_name("newest"));
    stop(&mut grid, 3).await;
    assert!(Command::new("cp").arg("-a").args([&data, &old]).status().unwrap().success());
    grid.restart(3);
    grid.settled().await;
    let rows = "CREATE TABLE t (id bigint PRIMARY KEY); INSERT INTO t SELECT i FROM generate_series(1, 1000) AS g(i)";
    grid.session(3).batch(rows).await.unwrap();
    stop(&mut grid, 3).await;

    std::fs::rename(&data, &newest).unwrap();
    std::fs::rename(&old, &data).unwrap();
    grid.expect_error("has been started on another copy of its data directory");
    for start in 1..=2 {
        grid.restart(3);
        let status = grid.instance(3).await_exit(Duration::from_secs(10)).await;
        // It exits forcibly if its peers were slow to report their state.
        assert!(!status.success(), "start {start} of the old copy");
        assert_eq!(grid.log_text(3).matches("Start the instance on the newest copy of the directory").count(), start);
    }
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&newest, &data).unwrap();
    grid.restart(3);
    grid.settled().await;
    assert_eq!(grid.session(3).number("SELECT count(*) FROM t").await.unwrap(), 1000);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn s07_instances_move_to_other_names_and_addresses_with_data_and_role() {
    // With two managers, neither can record anything until it finds the other.
    let mut grid = Grid::start_with(Options { managers: Some(2), ..Options::default() }).await;
    grid.session(1).batch("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3)").await.unwrap();
    for number in 1..=3 {
        stop(&mut grid, number).await;
        grid.relocate(number, "elsewhere");
        grid.restart(number);
        assert!(!grid.instance(number).await_exit(Duration::from_secs(20)).await.success());
        assert!(grid.log_text(number).contains("--moved"));
        let mut command = grid.instance(number).command();
        command.arg("--moved");
        grid.instance(number).start_as(command);
        grid.await_all_joined().await;
        grid.settled().await;
    }
    let shown = grid.admin().display().await.unwrap().instances;
    let shown: Vec<_> = shown.iter().map(|known| (known.number, known.host.as_str(), known.management)).collect();
    assert_eq!(shown, [(1, "elsewhere", true), (2, "elsewhere", true), (3, "elsewhere", false)]);
    assert_eq!(grid.session(3).number("SELECT count(*) FROM t").await.unwrap(), 3);
    // A new instance finds the managers at their current addresses, and the next start needs no flag.
    grid.add(&[3]).await;
    grid.kill(1);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_rolled_back_within_one_start_does_not_vote() {
    let mut grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    grid.expect_error("has run on after this copy was made");
    let data = grid.instance(3).data();
    let old = data.with_file_name("old");
    grid.instance(3).signal("STOP");
    eventually("it stands still and is copied", SETTLE, async || {
        anyhow::ensure!(Command::new("cp").arg("-aT").args([&data, &old]).status()?.success(), "a file went");
        Ok(())
    })
    .await;
    grid.instance(3).signal("CONT");
    grid.kill(2);
    grid.session(1).batch("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await.unwrap();
    grid.kill(3);
    let set_back = || {
        std::fs::remove_dir_all(&data).unwrap();
        assert!(Command::new("cp").arg("-a").args([&old, &data]).status().unwrap().success());
    };
    set_back();
    grid.restart(3);
    assert!(!grid.instance(3).await_exit(SETTLE).await.success());

    // The other instances remember it across their own restarts, and report it to one that started alone.
    grid.restart(2);
    eventually("they write", SETTLE, async || Ok(grid.session(2).batch("UPDATE t SET id = 1").await?)).await;
    stop(&mut grid, 1).await;
    grid.kill(2);
    set_back();
    grid.restart(3);
    eventually("it runs", SETTLE, async || Ok(grid.session(3).batch("").await?)).await;
    grid.restart(1);
    assert!(!grid.instance(3).await_exit(SETTLE).await.success());
    assert_eq!(grid.log_text(3).matches("has run on after this copy was made").count(), 2);

    grid.restart(2);
    replace_in_place(&mut grid, 3).await;
    assert_eq!(grid.session(3).number("SELECT count(*) FROM t").await.unwrap(), 1);
    grid.finish().await;
}

/// One instance, whose own log alone decides about a commit, with one row in `t`.
async fn single_instance() -> Grid {
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
    grid.session(1).batch("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await.unwrap();
    grid
}

/// Waits until an instance has failed, and checks that one of its last lines has this text.
async fn await_failure(grid: &mut Grid, number: usize, text: &str) {
    let (status, log) = (grid.instance(number).await_exit(SETTLE).await, grid.log_text(number));
    assert!(!status.success() && log.lines().rev().take(5).any(|line| line.contains(text)), "{status}: {log}");
}

fn remove_wal_files(log: &Path) {
    let files = std::fs::read_dir(log).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|file| file.extension() == Some("log".as_ref())).for_each(|file| std::fs::remove_file(file).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn no_commit_is_acknowledged_into_a_removed_log() {
    let mut grid = single_instance().await;
    let log = grid.instance(1).data().join("log");
    remove_wal_files(&log);
    grid.session(1).batch("INSERT INTO t VALUES (2)").await.unwrap_err();
    await_failure(&mut grid, 1, "was removed").await;
    // The instance saved what only those files held.
    grid.restart(1);
    grid.settled().await;
    assert_eq!(grid.session(1).number("SELECT id FROM t WHERE id = 1").await.unwrap(), 1);

    std::fs::rename(&log, log.with_file_name("aside")).unwrap();
    grid.session(1).batch("INSERT INTO t VALUES (3)").await.unwrap_err();
    await_failure(&mut grid, 1, "was removed").await;
    grid.restart(1);
    await_failure(&mut grid, 1, "put them back").await;
    std::fs::rename(log.with_file_name("aside"), &log).unwrap();
    grid.expect_error("was removed");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_instance_ends_when_its_identity_or_a_file_of_its_log_is_removed() {
    let mut grid = single_instance().await;
    grid.expect_error("was removed");
    for name in ["identity", "log/CURRENT"] {
        let (file, aside) = (grid.instance(1).data().join(name), grid.folder().join("aside"));
        std::fs::rename(&file, &aside).unwrap();
        await_failure(&mut grid, 1, &format!("{name} was removed")).await;
        grid.restart(1);
        await_failure(&mut grid, 1, "instanceReplace").await;
        std::fs::rename(&aside, &file).unwrap();
        grid.restart(1);
        grid.settled().await;
    }
    assert_eq!(grid.session(1).number("SELECT count(*) FROM t").await.unwrap(), 1);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_whose_directory_is_removed_ends_and_is_replaced() {
    let mut grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    grid.session(1).batch("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await.unwrap();
    let data = grid.instance(3).data();
    eventually("the directory is removed", SETTLE, async || Ok(std::fs::remove_dir_all(&data)?)).await;
    assert!(!grid.instance(3).await_exit(SETTLE).await.success());
    // Whether the instance got to write this before it ended is a matter of timing.
    std::fs::create_dir_all(&data).unwrap();
    std::fs::write(data.join("failovers"), "").unwrap();
    grid.restart(3);
    await_failure(&mut grid, 3, "instanceReplace").await;
    replace_in_place(&mut grid, 3).await;
    assert_eq!(grid.session(3).number("SELECT count(*) FROM t").await.unwrap(), 1);
}
