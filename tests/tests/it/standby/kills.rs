//! Each command can be repeated after the command and its instance were killed at any step.

use super::*;

/// Lets the only instance of a grid die at each failpoint in turn while `command` is retried.
async fn kill_at<F: Future<Output = anyhow::Result<String>>>(
    grid: &mut Grid,
    points: &[&str],
    command: &impl Fn() -> F,
) {
    grid.kill(1);
    for point in points {
        grid.restart_with(1, &[format!("{point}=exit")]);
        tokio::select! {
            _ = grid.instance(1).await_exit(2 * SETTLE) => {}
            _ = eventually("the command ends", 2 * SETTLE, command) => panic!("there is no step {point}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_copy_resumes_and_retention_keeps_its_backups() {
    let ((primary, mut standby), folder) =
        (two_grids(one_instance(1), one_instance(1)).await, tempfile::tempdir().unwrap());
    let (location, admin) = (folder.path().display().to_string(), standby.admin().clone());
    primary.session(1).batch("CREATE TABLE t (n int PRIMARY KEY, note text)").await.unwrap();
    primary.session(1).batch("INSERT INTO t SELECT n, md5(n::text) FROM generate_series(1, 20000) n").await.unwrap();
    primary.admin().must(&format!("dbBackup demo -to {location} -continuous -keep 1")).await;
    let create = async || admin.run(&["dbStandby", "demo", "-from", &location, "-wait=10"]).await.done();
    kill_at(&mut standby, &["element.while_creating", "element.after_ingest", "standby.copied"], &create).await;

    for n in 1..=2 {
        primary.session(1).batch(&format!("DELETE FROM t WHERE n = {n}")).await.unwrap();
        take_backup(&primary, &format!("dbBackup demo -to {location}")).await;
    }
    standby.restart(1);
    eventually("the command ends", SETTLE, &create).await;
    await_caught_up(&primary, &standby).await;
    assert_eq!(checksums(&standby).await, checksums(&primary).await);
    tokio::join!(primary.finish(), standby.finish());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switchover_resumes() {
    let ((mut east, mut west), folder) =
        (two_grids(one_instance(1), one_instance(1)).await, tempfile::tempdir().unwrap());
    create_standby(&east, &west, &folder.path().display().to_string()).await;
    east.session(1).batch("CREATE TABLE t AS SELECT generate_series(1, 100) AS n").await.unwrap();
    let (expected, admin, to) = (checksums(&east).await, east.admin().clone(), address(&mut west));
    let switch = async || admin.run(&["dbSwitchover", "demo", "-to", &to, "-wait=10"]).await.done();
    kill_at(&mut east, &["standby.fenced", "standby.shipped", "standby.demoted"], &switch).await;
    east.restart(1);
    kill_at(&mut west, &["standby.claimed", "standby.promoted"], &switch).await;
    west.restart(1);
    eventually("the switchover ends", SETTLE, &switch).await;
    west.settled().await;
    assert_eq!(checksums(&west).await, expected);
    await_caught_up(&west, &east).await;

    west.admin().must("dbDemote demo").await;
    assert_eq!(west.session(1).refused("DELETE FROM t").await, "25006");
    west.admin().must("dbPromote demo").await;
    await_caught_up(&west, &east).await;
    tokio::join!(east.finish(), west.finish());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_promotion_resumes_and_retention_lets_the_old_primary_rejoin() {
    let ((mut east, mut west), folder) =
        (two_grids(one_instance(1), one_instance(1)).await, tempfile::tempdir().unwrap());
    let (location, admin) = (folder.path().display().to_string(), west.admin().clone());
    east.admin().must(&format!("dbBackup demo -to {location} -continuous -keep 1")).await;
    west.admin().must(&format!("dbStandby demo -from {location}")).await;
    await_caught_up(&east, &west).await;
    let expected = checksums(&east).await;
    east.admin().must("dbBackup demo -pause").await;
    let last = east.session(1).number("SELECT max(nextval('mark_n_seq')) FROM generate_series(1, 500)").await.unwrap();
    east.kill(1);
    let promote = async || admin.run(&["dbPromote", "demo", "-force", "-yes", "-wait=10"]).await.done();
    kill_at(&mut west, &["standby.claimed", "standby.promoted"], &promote).await;
    west.restart(1);
    assert!(eventually("the promotion ends", SETTLE, &promote).await.contains("with the commits up to "));
    west.settled().await;
    assert_eq!(checksums(&west).await, expected);

    west.admin().must("dbDemote demo").await;
    west.admin().must("dbPromote demo").await;
    for _ in 0..2 {
        assert!(west.session(1).number("INSERT INTO mark DEFAULT VALUES RETURNING n").await.unwrap() > last);
        take_backup(&west, &format!("dbBackup demo -to {location}")).await;
    }
    east.restart(1);
    await_superseded(&east).await;
    east.admin().must(&format!("dbStandby demo -rejoin {}", east.folder().join("saved").display())).await;
    await_caught_up(&west, &east).await;
    assert_eq!(checksums(&east).await, checksums(&west).await);
    tokio::join!(east.finish(), west.finish());
}
