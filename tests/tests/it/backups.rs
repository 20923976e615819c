//! A backup is a consistent snapshot of a running database, and can be restored into another grid despite failures.

mod bulk;
mod disasters;
mod names;
mod schedules;
mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use anyhow::ensure;
use futures::future::join_all;
use quorate_proto::admin::{BackupJob, DbBackupReply, GoodBackup};
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::s3::{Behavior, S3};
use quorate_tests::sql::Session;
use quorate_tests::wait::eventually;

use crate::distribution::{ALL_KINDS, assert_admin_refused, contents};
use crate::topology::fill;

/// Writes an encryption key, and returns its path.
fn write_key(folder: &std::path::Path, number: u8) -> String {
    let path = folder.join(format!("key{number}"));
    std::fs::write(&path, [number; 32]).unwrap();
    path.display().to_string()
}

async fn reply(grid: &Grid, line: &str) -> DbBackupReply {
    serde_json::from_str(&grid.admin().must(&format!("--json {line}")).await).unwrap()
}

pub(super) async fn take_backup(grid: &Grid, line: &str) -> GoodBackup {
    let reply = reply(grid, line).await;
    reply.jobs.iter().find(|job| job.run == reply.run).unwrap().last_good.unwrap()
}

/// Waits for something to hold of the newest job.
pub(super) async fn await_job(grid: &Grid, what: &str, holds: impl Fn(&BackupJob) -> bool) -> BackupJob {
    eventually(what, 2 * SETTLE, async || {
        let printed = grid.admin().run(&["--json", "dbBackup", "demo"]).await.done()?;
        let job = serde_json::from_str::<DbBackupReply>(&printed)?.jobs.pop();
        let job = job.ok_or_else(|| anyhow::anyhow!("no job has begun"))?;
        ensure!(holds(&job), "{job:?}");
        Ok(job)
    })
    .await
}

pub(super) async fn destroy(grid: &Grid) {
    for line in ["dbClose demo -wait", "dbUnload demo -force -wait", "dbDestroy demo -wait"] {
        grid.admin().must(line).await;
    }
}

pub(super) async fn open(grid: &Grid) {
    grid.admin().must("dbOpen demo -wait").await;
    grid.settled().await;
}

async fn kill_active_manager(grid: &mut Grid) {
    let instances = grid.admin().display().await.unwrap().instances;
    let active = instances.iter().find(|instance| instance.active).unwrap().number as usize;
    grid.kill(active);
    grid.restart(active);
}

async fn ids(session: &mut Session, from: &str) -> BTreeSet<u64> {
    let rows = session.rows(&format!("SELECT id FROM {from}")).await.unwrap();
    rows.iter().map(|row| row[0].as_ref().unwrap().parse().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_under_load_restores_to_its_epoch_in_a_grid_of_another_size() {
    let (grid, folder) = (Grid::start().await, tempfile::tempdir().unwrap());
    let (mut session, location) = (grid.session(1), folder.path().display());
    session.batch(ALL_KINDS).await.unwrap();
    for (table, rows) in [("branch", 4), ("teller", 40), ("account", 5000)] {
        let rows = format!("SELECT i, 0 FROM generate_series(0, {rows} - 1) AS g(i)");
        let sql = format!("CREATE TABLE {table} (id int PRIMARY KEY, balance bigint); INSERT INTO {table} {rows}");
        session.batch(&sql).await.unwrap();
    }
    session.batch("CREATE TABLE history (id bigint)").await.unwrap();
    // When each was begun, and acknowledged.
    let (acknowledged, ended) = (Mutex::new(BTreeMap::new()), AtomicBool::new(false));
    let client = async |mut id: u64| {
        let mut session = grid.session(id as usize % 3 + 1);
        while !ended.load(Ordering::Relaxed) {
            let rows = [("account", id * 7919 % 5000), ("teller", id * 7 % 40), ("branch", id * 7 % 40 / 10)];
            let updates =
                rows.map(|(table, row)| format!("UPDATE {table} SET balance = balance + {id} WHERE id = {row};"));
            let began = Instant::now();
            match session.batch(&format!("BEGIN; {} INSERT INTO history VALUES ({id}); COMMIT", updates.concat())).await
            {
                Ok(()) => {
                    acknowledged.lock().unwrap().insert(id, (began, Instant::now()));
                    id += 4;
                }
                Err(failure) if failure.is_retryable() => session.batch("ROLLBACK").await.unwrap(),
                Err(failure) => panic!("{failure}"),
            }
        }
    };
    let commits = async || {
        let wanted = acknowledged.lock().unwrap().len() + 100;
        eventually("commits go on", SETTLE, async || {
            ensure!(acknowledged.lock().unwrap().len() >= wanted);
            Ok(())
        })
        .await;
    };
    let operator = async {
        let mut backups = Vec::new();
        for change in [
            "CREATE TABLE passing (n int); INSERT INTO passing VALUES (1)",
            "DROP TABLE passing; DELETE FROM child WHERE id % 3 = 0; CREATE INDEX ON heap (n); UPDATE kind SET name = upper(name)",
            "TRUNCATE heap",
        ] {
            session.batch(change).await.unwrap();
            commits().await;
            let asked = Instant::now();
            let backup = take_backup(&grid, &format!("dbBackup demo -to {location} -incremental")).await;
            backups.push((backup, asked, Instant::now(), contents(&grid).await));
        }
        ended.store(true, Ordering::Relaxed);
        backups
    };
    let (_, mut backups) = tokio::join!(join_all((0..4).map(client)), operator);
    assert_eq!(Vec::from_iter(backups.iter().map(|(backup, ..)| backup.full)), [true, false, false]);
    let (named, asked, given, other_tables) = backups.remove(1);
    let at_epoch = ids(&mut session, &format!("history AS OF SYSTEM TIME {}", named.epoch)).await;
    grid.finish().await;

    let grid = Grid::start_with(Options { instances: 4, managers: Some(3), k: 1, ..Options::default() }).await;
    let restore = format!("dbRestore demo -from {location} -epoch {} -replicaSets 5", named.epoch);
    assert_admin_refused(&grid, &restore, "already exists").await;
    destroy(&grid).await;
    assert_admin_refused(&grid, &format!("dbRestore demo -from {location} -epoch 99999"), "Error 60").await;
    grid.admin().must(&restore).await;
    open(&grid).await;
    let mut session = grid.session(4);
    let restored = ids(&mut session, "history").await;
    assert_eq!(restored, at_epoch);
    for (id, (began, answered)) in acknowledged.into_inner().unwrap() {
        assert!(if restored.contains(&id) { began < given } else { answered > asked }, "transaction {id}");
    }
    for table in ["branch", "teller", "account"] {
        let sum = session.number(&format!("SELECT sum(balance) FROM {table}")).await.unwrap();
        assert_eq!(sum as u64, restored.iter().sum::<u64>(), "{table}");
    }
    assert_eq!(contents(&grid).await, other_tables);
    assert_eq!(session.refused("SELECT * FROM passing").await, "42P01");
    assert_eq!(session.refused("INSERT INTO parent (email) VALUES ('77@x')").await, "23505");
    // Neither the sequence nor the hidden row ids restart.
    assert!(session.number("INSERT INTO parent (email) VALUES ('new') RETURNING id").await.unwrap() > 300);
    for number in 1..=3 {
        grid.session(number).batch("INSERT INTO heap SELECT generate_series(1, 300)").await.unwrap();
    }
    assert_eq!(session.number("SELECT count(*) FROM heap").await.unwrap(), 1200);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_and_restores_can_be_controlled_and_survive_a_kill_of_the_active_manager() {
    let (mut grid, folder) = (Grid::start().await, tempfile::tempdir().unwrap());
    let location = folder.path().display();
    fill(&grid, "t", 24_000).await;
    let digest = "SELECT count(*), sum(length(v)), min(v), max(v) FROM t";
    let before = grid.session(1).rows(digest).await.unwrap();
    assert_admin_refused(&grid, &format!("dbBackup demo -to {location}/nowhere"), "nowhere does not exist").await;
    assert_admin_refused(&grid, &format!("dbBackup demo -to {location} -verify"), "Error 60").await;

    let slowly = format!("dbBackup demo -to {location} -bandwidth 1 -nowait");
    grid.admin().must(&slowly).await;
    await_job(&grid, "rows are written", |job| job.rows_done > 0).await;
    assert_admin_refused(&grid, &format!("dbBackup demo -to {location} -continuous"), "Error 57").await;
    grid.admin().must("dbBackup demo -cancel").await;
    assert_eq!(reply(&grid, &format!("dbRestore demo -from {location} -list")).await.stored, []);

    grid.admin().must(&slowly).await;
    let noted = folder.path().join("demo/pending");
    let began = await_job(&grid, "it has noted how far it is", |job| job.rows_done > 0 && noted.exists()).await;
    grid.admin().must("dbBackup demo -pause").await;
    kill_active_manager(&mut grid).await;
    grid.settled().await;
    grid.session(2).batch("DELETE FROM t WHERE id <= 100").await.unwrap();
    await_job(&grid, "it is paused still", |job| job.state == "paused").await;
    grid.admin().must("dbBackup demo -resume -bandwidth 0").await;
    let done = await_job(&grid, "it is done", |job| job.state == "done").await.last_good.unwrap();
    assert_eq!((done.epoch, done.rows), (began.epoch, 24_000));

    destroy(&grid).await;
    grid.admin().must(&format!("dbRestore demo -from {location} -replicaSets 2 -bandwidth 1 -nowait")).await;
    await_job(&grid, "rows are restored", |job| job.rows_done > 4000 && job.seconds_left.is_some()).await;
    assert_admin_refused(&grid, "dbOpen demo", "Error 58").await;
    kill_active_manager(&mut grid).await;
    await_job(&grid, "another manager has it", |job| job.rows_done > 0).await;
    grid.admin().must("dbBackup demo -bandwidth 0 -wait").await;
    open(&grid).await;
    assert_eq!(grid.session(1).rows(digest).await.unwrap(), before);

    for _ in 0..2 {
        grid.admin().must(&format!("dbBackup demo -to {location} -keep 1")).await;
    }
    let stored = reply(&grid, &format!("dbRestore demo -from {location} -list")).await.stored;
    assert_eq!(stored.len(), 2, "that of the database before, and the newest: {stored:?}");
    let all = reply(&grid, &format!("dbRestore -from {location} -list")).await.databases;
    let all = Vec::from_iter(all.iter().map(|backups| (&*backups.database, &backups.stored[..])));
    assert_eq!(all, [("demo", &stored[1..]), ("demo", &stored[..1])]);
    grid.admin().must(&format!("dbBackup demo -to {location} -verify")).await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_continuous_backup_switches_to_a_rotated_key() {
    let (grid, keys, folder) = (Grid::start().await, tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let ([key, new_key], location) = ([1, 2].map(|number| write_key(keys.path(), number)), folder.path().display());
    let mut session = grid.session(1);
    session.batch("CREATE TABLE t (id int PRIMARY KEY)").await.unwrap();
    grid.admin().must(&format!("dbBackup demo -to {location} -continuous -keyFile {key}")).await;
    let mut ship = async |id: u64| {
        session.batch(&format!("INSERT INTO t VALUES ({id})")).await.unwrap();
        let epoch = session.number("CALL epoch_create()").await.unwrap() as u64;
        let job = await_job(&grid, "it is shipped", |job| job.last_good.is_some_and(|good| good.epoch >= epoch)).await;
        job.last_good.unwrap().epoch
    };
    let before = ship(1).await;
    let old_key = format!("{key}.old.1");
    std::fs::copy(&key, &old_key).unwrap();
    std::fs::write(&key, "too short").unwrap();
    eventually("the status reports the unusable key", SETTLE, async || {
        ensure!(grid.admin().run(&["dbStatus", "demo"]).await.out.contains("still uses the earlier key"));
        Ok(())
    })
    .await;
    std::fs::rename(new_key, &key).unwrap();
    let restore = format!("dbRestore demo -from {location} -keyFile {key}");
    eventually("a second full backup is taken", SETTLE, async || {
        anyhow::ensure!(grid.admin().must(&format!("{restore} -list")).await.matches(" full").count() == 2);
        Ok(())
    })
    .await;
    ship(2).await;
    grid.admin().must(&format!("{restore} -epoch {before} -as earlier")).await;

    std::fs::remove_file(old_key).unwrap();
    grid.admin().must("dbBackup demo -cancel").await;
    assert_admin_refused(&grid, &format!("dbBackup demo -to {location} -verify -epoch {before} -keyFile {key}"), "key")
        .await;
    destroy(&grid).await;
    grid.admin().must(&restore).await;
    open(&grid).await;
    assert_eq!(ids(&mut grid.session(2), "t").await, BTreeSet::from([1, 2]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_continuous_backup_survives_s3_errors_delays_and_truncated_responses() {
    use Behavior::{CutOff, Denying, Failing, Good, Slow};
    let (grid, s3, folder) = (Grid::start().await, S3::start().await, tempfile::tempdir().unwrap());
    let [key, other_key] = [1, 2].map(|number| write_key(folder.path(), number));
    let (mut session, location) = (grid.session(1), s3.location());
    session.batch("CREATE TABLE secret (id int PRIMARY KEY, v text); INSERT INTO secret VALUES (0, '')").await.unwrap();
    s3.set_behaviors(&[Denying]);
    assert_admin_refused(&grid, &format!("dbBackup demo -to {location}"), "AccessDenied").await;
    s3.set_behaviors(&[Good]);
    grid.admin().must(&format!("dbBackup demo -to {location} -continuous -keyFile {key}")).await;

    let mut change = async |id: u64| {
        let sql = format!("INSERT INTO secret VALUES ({id}, 'hush'); DELETE FROM secret WHERE id = {id} - 2");
        session.batch(&sql).await.unwrap();
        session.number("CALL epoch_create()").await.unwrap() as u64
    };
    let shipped = async |epoch| await_job(&grid, "it is shipped", |job| job.last_good.unwrap().epoch >= epoch).await;
    assert_eq!(reply(&grid, &format!("dbBackup demo -to {location} -bandwidth 9")).await.jobs[0].bandwidth, 9);
    s3.set_behaviors(&[Failing]);
    let epoch = change(1).await;
    await_job(&grid, "it says what it waits for", |job| job.state == "waiting" && job.message.contains("503")).await;
    let badly = [[Failing, Good, Good], [CutOff, Good, Good], [Good, CutOff, Good], [Good, Slow, Good]].concat();
    s3.set_behaviors(&[badly, vec![Good; 3]].concat());
    shipped(epoch).await;
    let mut last = 1;
    while last < 4 || ![Slow, CutOff].into_iter().all(|service| s3.has_served(service)) {
        last += 1;
        shipped(change(last).await).await;
    }
    assert!(s3.objects().values().all(|object| !object.windows(6).any(|text| text == b"secret")));

    s3.set_behaviors(&[Good]);
    let shipped = await_job(&grid, "it runs", |_| true).await.last_good.unwrap().epoch;
    assert!(reply(&grid, "dbBackup demo -cancel").await.jobs[0].last_good.unwrap().epoch >= shipped);
    destroy(&grid).await;
    let restore = format!("dbRestore demo -from {location}");
    assert_admin_refused(&grid, &restore, "is encrypted").await;
    assert_admin_refused(&grid, &format!("{restore} -keyFile {other_key}"), "another key").await;
    s3.set_behaviors(&[Good, Good, Good, Failing, Good, Good, Good, Good, CutOff, Good, Good, Good, Good]);
    eventually("it is restored", SETTLE, async || {
        grid.admin().run(&["dbRestore", "demo", "-from", &location, "-keyFile", &key]).await.done()
    })
    .await;
    open(&grid).await;
    assert_eq!(ids(&mut grid.session(2), "secret").await, BTreeSet::from([last - 1, last]));

    s3.set_behaviors(&[Good]);
    let (name, chunk) = s3.objects().into_iter().find(|(name, _)| name.contains("/chunks/")).unwrap();
    s3.put(&name, chunk.slice(..chunk.len() - 1));
    assert_admin_refused(&grid, &format!("dbBackup demo -to {location} -verify -keyFile {key}"), "is damaged").await;
    assert!(grid.status().await.unwrap().warnings.iter().any(|warning| warning.contains("is damaged")));
    grid.finish().await;
}
