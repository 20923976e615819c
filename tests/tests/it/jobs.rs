//! Bad settings of an object store, and panics, cost a job of the active manager and never the instance.

use quorate_tests::grid::{Grid, Options};
use quorate_tests::s3::S3;

use crate::backups::await_job;
use crate::distribution::{assert_admin_refused, await_map};

async fn single_instance(failpoints: &[&str]) -> Grid {
    let failpoints = failpoints.iter().map(|failpoint| (1, (*failpoint).to_owned())).collect();
    let grid =
        Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, failpoints, ..Options::default() }).await;
    grid.session(1).batch("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await.unwrap();
    grid
}

/// Restarts the instance with static S3 keys, and with `other` as the endpoint of its environment.
async fn restart_with_key(grid: &mut Grid, key: &str, other: &S3) {
    grid.kill(1);
    let mut command = grid.instance(1).command();
    command.env("AWS_ACCESS_KEY_ID", key).env("AWS_SECRET_ACCESS_KEY", "secret");
    command.env("AWS_ENDPOINT_URL_S3", other.endpoint());
    grid.instance(1).start_as(command);
    grid.settled().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_goes_to_the_endpoint_that_it_names_and_waits_while_its_key_is_malformed() {
    let (mut grid, named, other) = (single_instance(&[]).await, S3::start().await, S3::start().await);
    let location = named.signed_location();
    restart_with_key(&mut grid, "key", &other).await;
    assert_admin_refused(&grid, &format!("dbBackup demo -to {}", location.replace("http://", "")), "must be a URL")
        .await;
    grid.admin().must(&format!("dbBackup demo -to {location} -continuous")).await;
    assert!(!named.objects().is_empty() && other.objects().is_empty());

    // As `echo key | base64` makes a secret.
    restart_with_key(&mut grid, "key\n", &other).await;
    let says_why = "AWS_ACCESS_KEY_ID contains a line break";
    await_job(&grid, "it waits for a valid key", |job| job.state == "waiting" && job.message.contains(says_why)).await;
    assert_admin_refused(&grid, &format!("dbRestore demo -from {location} -list"), says_why).await;
    grid.session(1).batch("INSERT INTO t VALUES (2)").await.unwrap();
    let epoch = grid.session(1).number("CALL epoch_create()").await.unwrap() as u64;

    restart_with_key(&mut grid, "key", &other).await;
    await_job(&grid, "it catches up", |job| job.last_good.is_some_and(|good| good.epoch >= epoch)).await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_in_a_job_is_reported_and_the_instance_keeps_serving() {
    let mut grid = single_instance(&["job.backup=panic", "job.distribution=panic"]).await;
    let folder = tempfile::tempdir().unwrap();
    let backup = format!("dbBackup demo -to {}", folder.path().display());
    assert_admin_refused(&grid, &backup, "internal error: failpoint job.backup").await;
    grid.admin().must("dbDistribute demo -replicaSets 2 -apply -nowait").await;
    await_map(&grid, "it shows the panic", |reply| reply.state.contains("internal error: failpoint job.distribution"))
        .await;
    grid.session(1).batch("INSERT INTO t VALUES (2)").await.unwrap();

    grid.kill(1);
    grid.restart(1);
    await_map(&grid, "the distribution is finished", |reply| reply.goal == 0).await;
    grid.admin().must(&backup).await;
    assert_eq!(grid.session(1).number("SELECT count(*) FROM t").await.unwrap(), 2);
    grid.expect_error("panicked at");
    grid.finish().await;
}
