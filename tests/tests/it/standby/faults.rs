//! A faulty backup file stops a standby until it is repaired. A failing location does not prevent a takeover.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use quorate_tests::s3::Behavior;

use super::*;
use crate::backups::await_job;
use crate::probes::metric;

/// The finished objects in a directory, oldest first.
pub(super) fn files(directory: &Path) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| !path.to_string_lossy().contains('#')).collect()
}

pub(super) async fn ship(primary: &Grid, statement: &str) {
    primary.session(1).batch(statement).await.unwrap();
    let time = now_ms();
    await_job(primary, "it is shipped", |job| job.last_good.is_some_and(|good| good.current_ms > time)).await;
}

/// The wait for a failing location may be longer than one command may run.
async fn promote_by_force(grid: &Grid) {
    let promote = async || grid.admin().run(&["dbPromote", "demo", "-force", "-yes", "-wait=10"]).await.done();
    eventually("the promotion ends", 2 * SETTLE, promote).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_missing_or_foreign_file_stops_the_standby_and_is_never_skipped() {
    let (primary, mut standby) = two_grids(one_instance(1), one_instance(1)).await;
    let folder = tempfile::tempdir().unwrap();
    let (location, manifests) = (folder.path().display().to_string(), folder.path().join("demo/backups"));
    primary.session(1).batch("CREATE TABLE t (n int)").await.unwrap();
    create_standby(&primary, &standby, &location).await;
    standby.kill(1);
    primary.admin().must("dbCreate other -replicaSets 1 -wait").await;
    primary.admin().must(&format!("dbBackup other -to {location}")).await;
    let foreign = fs::read(files(&folder.path().join("other/backups")).first().unwrap()).unwrap();
    ship(&primary, "INSERT INTO mark DEFAULT VALUES").await;
    let (old_manifests, old_chunks) = (files(&manifests), files(&folder.path().join("demo/chunks")));
    ship(&primary, "INSERT INTO t VALUES (1)").await;
    ship(&primary, "INSERT INTO t VALUES (2)").await;
    let manifest = files(&manifests).difference(&old_manifests).next().unwrap().clone();
    let chunks = &files(&folder.path().join("demo/chunks")) - &old_chunks;
    let chunks = Vec::from_iter(chunks.iter().map(|path| (path, fs::read(path).unwrap())));
    let sound_manifest = fs::read(&manifest).unwrap();
    let damaged = |sound: &[u8]| [&sound[..sound.len() - 1], &[!sound[sound.len() - 1]]].concat();

    for (path, sound) in &chunks {
        fs::write(path, damaged(sound)).unwrap();
    }
    fs::write(&manifest, damaged(&sound_manifest)).unwrap();
    let http = format!("127.0.0.1:{}", standby.port());
    standby.configure(1, "http_listen", &http);
    standby.restart(1);
    standby.settled().await;
    let assert_stopped = async |path: &Path, cause: &str| {
        let name = path.file_name().unwrap().to_str().unwrap();
        let is_stopped =
            |it: &Standby| it.state == "stopped" && it.message.contains(name) && it.message.contains(cause);
        await_standby(&standby, cause, is_stopped).await;
        assert_eq!(standby.session(1).number("SELECT count(*) FROM t").await.unwrap(), 0);
    };
    assert_stopped(&manifest, "is damaged").await;
    eventually("the earlier increments are applied", SETTLE, async || {
        ensure!(standby.session(1).number("SELECT count(*) FROM mark").await? == 1);
        Ok(())
    })
    .await;
    eventually("the operator is told", SETTLE, async || {
        ensure!(standby.admin().must("dbStatus demo").await.contains("Warning: the standby has stopped"));
        ensure!(metric(std::slice::from_ref(&http), "quorate_standby_stopped").await? == [1]);
        Ok(())
    })
    .await;
    assert!(crate::probes::get(&http, "/metrics").await.unwrap().1.contains("quorate_standby_lag_seconds{"));
    fs::remove_file(&manifest).unwrap();
    assert_stopped(&manifest, "is missing").await;
    fs::write(&manifest, foreign).unwrap();
    assert_stopped(&manifest, "is damaged").await;
    fs::write(&manifest, sound_manifest).unwrap();
    assert_stopped(Path::new("chunks"), "is damaged").await;
    for (path, sound) in &chunks {
        fs::write(path, sound).unwrap();
    }
    await_caught_up(&primary, &standby).await;
    await_standby(&standby, "it follows again", |it| it.state == "following" && it.message.is_empty()).await;
    assert_eq!(checksums(&standby).await, checksums(&primary).await);
    tokio::join!(primary.finish(), standby.finish());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_promotion_goes_on_without_the_location_and_is_recorded_when_that_returns() {
    let ((east, west), s3) = (two_grids(one_instance(1), one_instance(1)).await, S3::start().await);
    create_standby(&east, &west, &s3.location()).await;
    await_caught_up(&east, &west).await;
    let expected = checksums(&east).await;
    s3.set_behaviors(&[Behavior::Failing]);
    let output = west.admin().run(&["dbPromote", "demo", "-force", "-yes", "-wait=1"]).await;
    assert!(output.err.contains("The old primary accepts writes until"), "{output:?}");
    promote_by_force(&west).await;
    assert_eq!(checksums(&west).await, expected);
    west.session(1).batch("CREATE TABLE kept AS SELECT 1 AS n").await.unwrap();
    east.session(1).batch("INSERT INTO mark VALUES (77)").await.unwrap();

    s3.set_behaviors(&[Behavior::Good]);
    await_superseded(&east).await;
    let saved = east.folder().join("saved");
    east.admin().must(&format!("dbStandby demo -rejoin {}", saved.display())).await;
    let export = fs::read_to_string(files(&saved).first().unwrap().join("mark.csv")).unwrap();
    assert_eq!(export, "quorate_change,n\ninsert,77\n");
    await_caught_up(&west, &east).await;
    assert_eq!(checksums(&east).await, checksums(&west).await);
    tokio::join!(east.finish(), west.finish());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_promotion_does_not_wait_for_a_file_that_never_opens() {
    let ((mut east, mut west), folder) =
        (two_grids(one_instance(1), one_instance(1)).await, tempfile::tempdir().unwrap());
    create_standby(&east, &west, &folder.path().display().to_string()).await;
    await_caught_up(&east, &west).await;
    let (expected, chunks) = (checksums(&east).await, folder.path().join("demo/chunks"));
    west.kill(1);
    let old_chunks = files(&chunks);
    ship(&east, "INSERT INTO mark VALUES (-1)").await;
    east.kill(1);
    // Opening a pipe without a writer blocks, like a file on a server that is gone.
    for chunk in &files(&chunks) - &old_chunks {
        fs::remove_file(&chunk).unwrap();
        assert!(std::process::Command::new("mkfifo").arg(&chunk).status().unwrap().success());
    }
    west.restart(1);
    west.settled().await;
    promote_by_force(&west).await;
    assert_eq!(checksums(&west).await, expected);
    west.session(1).batch("INSERT INTO mark DEFAULT VALUES").await.unwrap();
    west.kill(1);
    west.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_demotion_that_cannot_ship_its_last_commits_can_be_undone() {
    let ((east, west), s3) = (two_grids(one_instance(1), one_instance(1)).await, S3::start().await);
    create_standby(&east, &west, &s3.location()).await;
    s3.set_behaviors(&[Behavior::Failing]);
    east.session(1).batch("INSERT INTO mark VALUES (-1)").await.unwrap();
    assert_ne!(east.admin().run(&["dbDemote", "demo", "-wait=2"]).await.code, 0);
    await_standby(&east, "it is being demoted", |standby| standby.state == "demoting").await;
    assert_admin_refused(&east, "dbPromote demo", "is being demoted").await;
    east.admin().must("dbPromote demo -force").await;
    east.session(1).batch("INSERT INTO mark VALUES (-2)").await.unwrap();

    s3.set_behaviors(&[Behavior::Good]);
    await_caught_up(&east, &west).await;
    assert_admin_refused(&west, "dbPromote demo", "the primary has not been demoted").await;
    await_caught_up(&east, &west).await;
    assert_eq!(checksums(&east).await, checksums(&west).await);
    tokio::join!(east.finish(), west.finish());
}
