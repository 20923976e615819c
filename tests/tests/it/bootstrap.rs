//! A grid forms itself from its configuration, once, and an instance that has lost its data rebuilds itself.

use anyhow::ensure;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::sql::{PASSWORD, retried};
use quorate_tests::wait::eventually;

use crate::probes::get;

/// Three secured instances that have just been started, and the addresses of their probes.
async fn starting(password_file: &std::path::Path) -> (Grid, Vec<String>) {
    std::fs::write(password_file, format!("{PASSWORD}\n")).unwrap();
    let config = format!(
        "grid = 'test'\nbootstrap_k = 3\nbootstrap_superuser = 'quorate'\nbootstrap_database = 'demo'\n\
         bootstrap_isolation = 'readCommitted'\nbootstrap_password_file = '{}'\nrebuild_if_empty = true",
        password_file.display()
    );
    let mut grid = Grid::start_processes(Options { tls: true, config, ..Options::default() }).await;
    let probes = Vec::from_iter((1..=3).map(|_| format!("127.0.0.1:{}", grid.port())));
    for (number, address) in (1..).zip(&probes) {
        grid.kill(number);
        grid.configure(number, "http_listen", address);
        grid.restart(number);
    }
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
async fn kills_at_each_step_give_one_secured_grid_and_later_starts_change_nothing() {
    let password = tempfile::NamedTempFile::new().unwrap();
    let (mut grid, probes) = starting(password.path()).await;
    for step in ["grid test created", "password authentication is required", "database demo defined"] {
        eventually(step, SETTLE, async || {
            ensure!(grid.admin().run(&["gridEvents"]).await.done()?.contains(step));
            Ok(())
        })
        .await;
        (1..=3).for_each(|number| grid.kill(number));
        (1..=3).for_each(|number| grid.restart(number));
    }
    ready(&probes[1]).await;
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
    let (mut grid, probes) = starting(password.path()).await;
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
