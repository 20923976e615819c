//! Scheduled backups run without an operator, survive a change of the active manager, and expire.

use std::path::Path;

use anyhow::ensure;
use quorate_tests::grid::{Grid, SETTLE};
use quorate_tests::sql::Gateways;
use quorate_tests::wait::eventually;

use super::{await_job, reply, write_key};

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_covers_later_databases_survives_a_failover_and_keeps_the_newest() {
    let mut grid = Grid::start().await;
    let place = grid.folder().join("backups").display().to_string();
    std::fs::create_dir(&place).unwrap();
    for wrong in ["-every 24", "-every 0h", "-every 1h -start 25:00", "-every 1h -continuous", "-start 02:00"] {
        let arguments = Vec::from_iter(["gridBackup", "-to", &place].into_iter().chain(wrong.split(' ')));
        assert_eq!(grid.admin().run(&arguments).await.code, 2, "{wrong}");
    }
    let said = grid.admin().must(&format!("gridBackup -to {place} -every 2s -keep 2")).await;
    assert!(said.contains("every 2 s, keeping the last 2"), "{said}");
    assert!(grid.admin().must("dbBackup demo").await.contains("every 2 s"));
    grid.session(1).batch("CREATE DATABASE later").await.unwrap();

    let active = grid.admin().display().await.unwrap().instances.iter().position(|it| it.active).unwrap() + 1;
    grid.kill(active);
    grid.restart(active);
    grid.settled().await;
    grid.session(1).batch("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (7)").await.unwrap();
    let mut run = 0;
    for _ in 0..3 {
        let is_newer = |job: &quorate_proto::admin::BackupJob| job.last_good.is_some_and(|good| good.run > run);
        run = await_job(&grid, "another backup is complete", is_newer).await.last_good.unwrap().run;
    }
    grid.admin().must(&format!("gridBackup -to {place} -cancel")).await;
    assert_eq!(reply(&grid, "dbBackup demo").await.schedules, []);
    eventually("the last job has ended", SETTLE, async || {
        ensure!(reply(&grid, "dbBackup demo").await.jobs.iter().all(|job| job.state == "done"));
        Ok(())
    })
    .await;
    assert_eq!(reply(&grid, &format!("dbRestore demo -from {place} -list")).await.stored.len(), 2);
    assert!(!reply(&grid, &format!("dbRestore later -from {place} -list")).await.stored.is_empty());
    grid.admin().must(&format!("dbRestore demo -from {place} -as again")).await;
    grid.admin().must("dbOpen again -wait").await;
    let mut restored = Gateways { database: "again".to_owned(), ..grid.gateways() }.only(0);
    assert_eq!(restored.number("SELECT id FROM t").await.unwrap(), 7);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_script_of_the_helm_chart_starts_scheduled_and_continuous_backups_and_can_be_repeated() {
    let grid = Grid::start().await;
    let (place, key) = (grid.folder().join("backups").display().to_string(), write_key(grid.folder(), 1));
    std::fs::create_dir(&place).unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging/helm/quorate/files/backup.sh");
    let fixed = [("LOCATION", &*place), ("EVERY", "24h"), ("START", "02:00")];
    for (key_file, hours, keep) in [("", "0", 7), (&*key, "24", 3), (&*key, "24", 3)] {
        let variables = [("KEY_FILE", key_file), ("CONTINUOUS_HOURS", hours), ("KEEP", &keep.to_string())];
        grid.admin().run_script(&script, &[fixed, variables].concat()).await;
        let schedules = reply(&grid, "dbBackup demo").await.schedules;
        assert_eq!(Vec::from_iter(schedules.iter().map(|it| (it.every_seconds, it.keep))), [(86_400, Some(keep))]);
        let kind = if hours == "0" { "full" } else { "continuous" };
        // A job inherits the last good backup of the one that it replaces.
        await_job(&grid, "a backup is complete", |job| {
            job.work == kind && job.last_good.is_some_and(|good| good.run == job.run)
        })
        .await;
    }
    // The chart's CronJob.
    grid.admin().must(&format!("gridBackup -to {place} -keyFile {key} -verify")).await;
    grid.finish().await;
}
