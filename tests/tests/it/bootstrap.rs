//! A grid forms itself from its configuration, once, and an instance that has lost its data rebuilds itself.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::ensure;
use quorate_tests::admin::Admin;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::sql::{PASSWORD, with_retries};
use quorate_tests::wait::eventually;

use crate::probes::get;

/// Three secured instances that have just been started, and the addresses of their probes.
async fn start_bootstrapping(password_file: &Path, failpoints: &[String]) -> (Grid, Vec<String>) {
    std::fs::write(password_file, format!("{PASSWORD}\n")).unwrap();
    let mut grid = Grid::start_processes(Options { tls: true, ..Options::default() }).await;
    let probes = Vec::from_iter((1..=3).map(|_| format!("127.0.0.1:{}", grid.port())));
    for (number, address) in (1..).zip(&probes) {
        grid.kill(number);
        for (key, value) in [
            ("http_listen", address.as_str()),
            ("grid", "test"),
            ("bootstrap_k", "3"),
            ("bootstrap_superuser", "quorate"),
            ("bootstrap_password_file", password_file.to_str().unwrap()),
            ("bootstrap_database", "demo"),
            ("bootstrap_isolation", "readCommitted"),
            ("rebuild_if_empty", "true"),
        ] {
            grid.configure(number, key, value);
        }
    }
    (1..=3).for_each(|number| grid.restart_with(number, failpoints));
    (grid, probes)
}

async fn await_ready(probe: &str) {
    eventually("it is ready", SETTLE, async || {
        let (code, why) = get(probe, "/ready").await?;
        ensure!(code == 200, "{why}");
        Ok(())
    })
    .await;
}

async fn await_log(grid: &Grid, number: usize, text: &str) {
    eventually(text, SETTLE, async || grid.log_text(number).contains(text).then_some(()).ok_or(anyhow::anyhow!("no")))
        .await;
}

pub(crate) fn lose_data(grid: &mut Grid, number: usize) {
    grid.kill(number);
    std::fs::remove_dir_all(grid.instance(number).data()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn crashes_after_each_step_give_one_secured_grid_and_later_starts_change_nothing() {
    let password = tempfile::NamedTempFile::new().unwrap();
    let failpoints = ["bootstrap.after_step=exit".to_owned()];
    let (mut grid, probes) = start_bootstrapping(password.path(), &failpoints).await;
    let (deadline, mut crashes) = (Instant::now() + 2 * SETTLE, 0);
    while !get(&probes[1], "/ready").await.is_ok_and(|(code, _)| code == 200) {
        assert!(Instant::now() < deadline, "not ready after {crashes} crashes");
        for number in 1..=3 {
            if !grid.instance(number).is_running() {
                crashes += 1;
                grid.restart_with(number, &failpoints);
            }
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // A step whose outcome its instance does not learn is no crash.
    assert!((1..=3).contains(&crashes), "{crashes} crashes");
    let level = with_retries(SETTLE, || async { grid.session(2).value("SHOW transaction_isolation").await }).await;
    assert_eq!(level.unwrap(), "read committed");
    let stranger = format!("host=127.0.0.1 port={} dbname=demo user=quorate password=x", grid.instance(2).sql_port);
    let refusal = tokio_postgres::connect(&stranger, tokio_postgres::NoTls).await.err().unwrap();
    assert_eq!(refusal.code().unwrap().code(), "28P01");
    grid.settled().await;

    grid.admin().must("dbClose demo -wait").await;
    std::fs::write(password.path(), "another\n").unwrap();
    (1..=3).for_each(|number| grid.kill(number));
    (1..=3).for_each(|number| grid.restart(number));
    for probe in &probes {
        await_ready(probe).await;
    }
    assert_eq!(eventually("dbStatus", SETTLE, async || grid.status().await).await.open, "closed");
    grid.admin().must("dbOpen demo -wait").await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_instance_is_unready_until_it_is_rebuilt_and_two_never_make_a_new_grid() {
    let password = tempfile::NamedTempFile::new().unwrap();
    let (mut grid, probes) = start_bootstrapping(password.path(), &[]).await;
    await_ready(&probes[0]).await;
    grid.settled().await;
    with_retries(SETTLE, || async { grid.session(1).batch("CREATE TABLE t AS SELECT 7 AS n").await }).await.unwrap();

    grid.admin().must("gridBalance -pause").await;
    lose_data(&mut grid, 1);
    grid.restart(1);
    eventually("it waits for its copies, and serves meanwhile", SETTLE, async || {
        let why = get(&probes[0], "/ready").await?.1;
        ensure!(why.contains("being rebuilt") && get(&probes[0], "/serving").await?.0 == 200, "{why}");
        Ok(())
    })
    .await;
    grid.admin().must("gridBalance -start").await;
    await_ready(&probes[0]).await;
    // Being ready means that another instance can go.
    grid.kill(2);
    with_retries(SETTLE, || async { grid.session(1).batch("UPDATE t SET n = 8").await }).await.unwrap();

    lose_data(&mut grid, 1);
    lose_data(&mut grid, 2);
    (1..=2).for_each(|number| grid.restart(number));
    await_log(&grid, 1, "instance3 at 127.0.0.1").await;
    assert!(grid.log_text(1).contains("already belongs to grid test"));
    for probe in &probes[..2] {
        let answer = |path| eventually(path, SETTLE, async move || get(probe, path).await);
        assert_eq!([answer("/live").await.0, answer("/serving").await.0], [200, 503]);
    }
}

fn marker_path(grid: &mut Grid, number: usize) -> PathBuf {
    grid.instance(number).data().with_file_name("bootstrapped").join("quorate.test")
}

pub(crate) async fn await_marker(grid: &mut Grid, number: usize, managers: usize) {
    let path = marker_path(grid, number);
    eventually("the mark is written", SETTLE, async || {
        ensure!(std::fs::read_to_string(&path)?.matches("127.0.0.1").count() == managers);
        Ok(())
    })
    .await;
}

/// Waits until the bootstrap of instance 1 has decided, and expects that it has met this obstacle.
pub(crate) async fn assert_creates_no_grid(grid: &Grid, reason: &str) {
    let shown = eventually("the bootstrap decides", SETTLE, async || {
        let is_blocked = grid.log_text(1).contains(reason);
        let shown = grid.admin_at(1).run(&["gridDisplay"]).await;
        ensure!(is_blocked || shown.code == 0, "{shown:?}");
        Ok(shown)
    })
    .await;
    assert!(shown.code == 1 && shown.err.contains("its data directory is empty"), "{shown:?}");
}

/// A grid that one instance has formed by itself.
pub(crate) async fn bootstrap_single_instance(program: Option<PathBuf>) -> Grid {
    let config = "grid = 'test'\nbootstrap_k = 1\nbootstrap_database = 'demo'".to_owned();
    let grid = Grid::start_processes(Options { instances: 1, config, program, ..Options::default() }).await;
    grid.settled().await;
    grid
}

#[tokio::test(flavor = "multi_thread")]
async fn the_emptied_first_host_of_a_grown_grid_creates_no_second_grid_and_can_be_rebuilt() {
    let mut grid = bootstrap_single_instance(None).await;
    with_retries(SETTLE, || async { grid.session(1).batch("CREATE TABLE t AS SELECT 7 AS n").await }).await.unwrap();
    grid.add_until_up(&[1, 2]).await;
    grid.add_until_up(&[1, 2, 3]).await;
    for command in
        ["gridModify -k 3 -apply -wait", "mgmtStandbyStart localhost.instance2", "mgmtStandbyStart localhost.instance3"]
    {
        let words = Vec::from_iter(command.split(' '));
        eventually(command, SETTLE, async || grid.admin().run(&words).await.done()).await;
    }
    for command in ["configCheck", "dbStatus"] {
        eventually(&format!("{command} warns"), SETTLE, async || {
            let shown = grid.admin().run(&[command]).await.done()?;
            ensure!(
                shown.contains("instance1 could create a second grid") && shown.matches("second grid").count() == 1,
                "{shown}"
            );
            Ok(())
        })
        .await;
    }
    await_marker(&mut grid, 1, 3).await;

    // While the others are down, the mark alone holds it back.
    (2..=3).for_each(|number| grid.kill(number));
    lose_data(&mut grid, 1);
    grid.restart(1);
    assert_creates_no_grid(&grid, "is not created again").await;

    // Without the mark, their connections do.
    let path = marker_path(&mut grid, 1);
    let content = std::fs::read(&path).unwrap();
    std::fs::write(&path, "").unwrap();
    (2..=3).for_each(|number| grid.restart(number));
    let others = grid.admin_at(2);
    eventually("the others manage", SETTLE, async || others.display().await).await;
    std::fs::remove_file(&path).unwrap();
    assert_creates_no_grid(&grid, "expects a member at this address").await;

    grid.kill(1);
    std::fs::write(&path, content).unwrap();
    grid.configure(1, "rebuild_if_empty", "true");
    grid.restart(1);
    let row = with_retries(SETTLE, || async { grid.session(1).number("SELECT n FROM t").await }).await;
    assert_eq!(row.unwrap(), 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grid_that_lost_all_disks_waits_for_an_operator_who_restores_it_or_starts_afresh() {
    let password = tempfile::NamedTempFile::new().unwrap();
    let (mut grid, probes) = start_bootstrapping(password.path(), &[]).await;
    await_ready(&probes[0]).await;
    with_retries(SETTLE, || async { grid.session(1).batch("CREATE TABLE t AS SELECT 7 AS n").await }).await.unwrap();
    let backups = tempfile::tempdir().unwrap();
    let backups = backups.path().display();
    grid.admin().must(&format!("gridBackup -to {backups}")).await;

    (1..=3).for_each(|number| lose_data(&mut grid, number));
    // The first host was reinstalled, so only the others remember the grid.
    drop(std::fs::remove_file(marker_path(&mut grid, 1)));
    (1..=3).for_each(|number| grid.restart(number));
    eventually("the bootstrap decides", SETTLE, async || {
        ensure!(grid.log_text(1).contains("is not created again") || grid.admin().display().await.is_ok());
        Ok(())
    })
    .await;
    let shown = grid.admin().run(&["dbStatus"]).await;
    assert!(shown.code == 1 && shown.err.contains("its data directory is empty"), "{shown:?}");

    grid.admin().must("gridCreate test -k 3").await;
    for probe in &probes {
        await_ready(probe).await;
    }
    grid.admin().must(&format!("gridRestore -from {backups}")).await;
    assert_eq!(with_retries(SETTLE, || async { grid.session(1).number("SELECT n FROM t").await }).await.unwrap(), 7);

    (1..=3).for_each(|number| lose_data(&mut grid, number));
    (1..=3).for_each(|number| std::fs::remove_file(marker_path(&mut grid, number)).unwrap());
    (1..=3).for_each(|number| grid.restart(number));
    await_ready(&probes[0]).await;
    with_retries(SETTLE, || async { grid.session(1).batch("CREATE TABLE t (n int)").await }).await.unwrap();
}

pub(crate) async fn assert_admin_refuses_both(one: &mut Grid, other: &mut Grid) {
    let both = Admin::new([one.instance(1).peer_port, other.instance(1).peer_port]);
    // An address that answers slowly is not compared.
    let refused = eventually("the addresses are refused", SETTLE, async || {
        let ended = both.run(&["dbStatus"]).await;
        ensure!(ended.code == 1, "{ended:?}");
        Ok(ended)
    })
    .await;
    assert!(refused.err.starts_with("Error 84") && refused.out.is_empty(), "{refused:?}");
    for grid in [&*one, &*other] {
        assert!(refused.err.contains(&grid.admin().display().await.unwrap().uuid), "{refused:?}");
    }
    other.kill(1);
    both.must("dbStatus").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_admin_tool_refuses_addresses_of_two_grids_of_one_name() {
    let (mut one, mut other) = tokio::join!(bootstrap_single_instance(None), bootstrap_single_instance(None));
    assert_admin_refuses_both(&mut one, &mut other).await;
}
