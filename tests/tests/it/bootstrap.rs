//! A grid forms itself from its configuration, once, and an instance that has lost its data rebuilds itself.

use std::time::{Duration, Instant};

use anyhow::ensure;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::sql::{PASSWORD, retried};
use quorate_tests::wait::eventually;

use crate::probes::get;

/// Three secured instances that have just been started, and the addresses of their probes.
async fn starting(password_file: &std::path::Path, failpoints: &[String]) -> (Grid, Vec<String>) {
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

async fn ready(probe: &str) {
    eventually("it is ready", SETTLE, async || {
        let (code, why) = get(probe, "/ready").await?;
        ensure!(code == 200, "{why}");
        Ok(())
    })
    .await;
}

async fn is_logged(grid: &Grid, number: usize, text: &str) {
    eventually(text, SETTLE, async || grid.log_text(number).contains(text).then_some(()).ok_or(anyhow::anyhow!("no")))
        .await;
}

fn lose_data(grid: &mut Grid, number: usize) {
    grid.kill(number);
    std::fs::remove_dir_all(grid.instance(number).data()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn crashes_after_each_step_give_one_secured_grid_and_later_starts_change_nothing() {
    let password = tempfile::NamedTempFile::new().unwrap();
    let failpoints = ["bootstrap.after_step=exit".to_owned()];
    let (mut grid, probes) = starting(password.path(), &failpoints).await;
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
    let level = retried(SETTLE, || async { grid.session(2).value("SHOW transaction_isolation").await }).await;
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
        ready(probe).await;
    }
    assert_eq!(eventually("dbStatus", SETTLE, async || grid.status().await).await.open, "closed");
    grid.admin().must("dbOpen demo -wait").await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_instance_is_unready_until_it_is_rebuilt_and_two_never_make_a_new_grid() {
    let password = tempfile::NamedTempFile::new().unwrap();
    let (mut grid, probes) = starting(password.path(), &[]).await;
    ready(&probes[0]).await;
    grid.settled().await;
    retried(SETTLE, || async { grid.session(1).batch("CREATE TABLE t AS SELECT 7 AS n").await }).await.unwrap();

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
    ready(&probes[0]).await;
    // Being ready means that another instance can go.
    grid.kill(2);
    retried(SETTLE, || async { grid.session(1).batch("UPDATE t SET n = 8").await }).await.unwrap();

    lose_data(&mut grid, 1);
    lose_data(&mut grid, 2);
    (1..=2).for_each(|number| grid.restart(number));
    is_logged(&grid, 1, "instance3 at 127.0.0.1").await;
    assert!(grid.log_text(1).contains("already belongs to grid test"));
    for probe in &probes[..2] {
        let answer = |path| eventually(path, SETTLE, async move || get(probe, path).await);
        assert_eq!([answer("/live").await.0, answer("/serving").await.0], [200, 503]);
    }
}
