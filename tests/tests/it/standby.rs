//! A standby database in another grid always shows a state that its primary had, and can take over from it.

mod access;
mod faults;
mod kills;
mod long;
mod roles;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use quorate_proto::admin::Standby;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::s3::S3;
use quorate_tests::wait::eventually;

use crate::backups::{destroy, take_backup};
use crate::distribution::{ALL_KINDS, assert_admin_refused};

fn one_instance(replica_sets: u32) -> Options {
    Options { instances: 1, k: 1, replica_sets, ..Options::slow_elections() }
}

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap()
}

fn address(grid: &mut Grid) -> String {
    format!("127.0.0.1:{}", grid.instance(1).peer_port)
}

/// A grid with a database, and one without.
async fn two_grids(first: Options, second: Options) -> (Grid, Grid) {
    let (primary, other) = tokio::join!(Grid::start_with(first), Grid::start_with(second));
    destroy(&other).await;
    primary.session(1).batch("CREATE TABLE mark (n serial PRIMARY KEY)").await.unwrap();
    (primary, other)
}

async fn create_standby(primary: &Grid, standby: &Grid, location: &str) {
    primary.admin().must(&format!("dbBackup demo -to {location} -continuous")).await;
    standby.admin().must(&format!("dbStandby demo -from {location} -replicaSets 3")).await;
}

async fn await_standby(grid: &Grid, what: &str, holds: impl Fn(&Standby) -> bool) -> Standby {
    eventually(what, SETTLE, async || {
        let standby = grid.status().await?.standby.context("it is the primary")?;
        ensure!(holds(&standby), "{standby:?}");
        Ok(standby)
    })
    .await
}

async fn await_superseded(grid: &Grid) {
    await_standby(grid, "the old primary has noticed", |standby| standby.state == "superseded").await;
    eventually("it refuses writes", SETTLE, async || {
        let result = grid.session(1).batch("DELETE FROM mark WHERE n < 0").await;
        ensure!(result.as_ref().is_err_and(|failure| failure.code() == Some("25006")), "{result:?}");
        Ok(())
    })
    .await;
}

/// Waits until the standby has all commits before the call.
async fn await_caught_up(primary: &Grid, standby: &Grid) {
    let insert = async || Ok(primary.session(1).number("INSERT INTO mark DEFAULT VALUES RETURNING n").await?);
    let mark = eventually("the primary accepts a write", SETTLE, insert).await;
    eventually("the standby has caught up", SETTLE, async || {
        let found = standby.session(1).number(&format!("SELECT count(*) FROM mark WHERE n = {mark}")).await?;
        ensure!(found == 1, "{:?}", standby.status().await?.standby);
        Ok(())
    })
    .await;
}

/// A checksum of each table.
async fn checksums(grid: &Grid) -> Vec<(String, String)> {
    let (mut session, mut sums) = (grid.session(grid.size()), Vec::new());
    for row in session.rows("SELECT tablename FROM pg_tables WHERE schemaname = 'public' ORDER BY 1").await.unwrap() {
        let table = row[0].clone().unwrap();
        let sum = format!("SELECT md5(coalesce(string_agg(t::text, ' ' ORDER BY t::text), '')) FROM {table} t");
        sums.push((table, session.value(&sum).await.unwrap()));
    }
    sums
}

/// Under load, a distribution may take longer than one command may run.
async fn distribute(grid: &Grid, sets: u32) {
    grid.admin().must(&format!("dbDistribute demo -replicaSets {sets} -apply -nowait")).await;
    let has_ended = async || grid.admin().run(&["dbDistribute", "demo", "-wait=10"]).await.done();
    eventually("the distribution ends", 4 * SETTLE, has_ended).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_read_is_consistent_through_ddl_table_moves_a_redistribution_and_a_full_backup() {
    let two_instances = Options { instances: 2, managers: Some(1), ..one_instance(1) };
    let ((primary, standby), folder) = (two_grids(one_instance(2), two_instances).await, tempfile::tempdir().unwrap());
    let (mut session, location) = (primary.session(1), folder.path().display().to_string());
    session.batch(ALL_KINDS).await.unwrap();
    session.batch("CREATE TABLE account (id int, bank int, balance bigint, PRIMARY KEY (id, bank))").await.unwrap();
    session.batch("INSERT INTO account SELECT i, i % 7, 100 FROM generate_series(0, 199) AS g(i)").await.unwrap();
    create_standby(&primary, &standby, &location).await;

    let has_ended = AtomicBool::new(false);
    let transfers = async {
        let mut session = primary.session(1);
        for n in (0..).take_while(|_| !has_ended.load(Ordering::Relaxed)) {
            let change = |id, by| format!("UPDATE account SET balance = balance + {by} WHERE id = {};", id % 200);
            if let Err(failure) = session.batch(&(change(n * 7, n) + &change(n * 13 + 1, -n))).await {
                assert!(failure.is_retryable(), "{failure}");
            }
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    let reads = async {
        let (mut sessions, mut states) = ([standby.session(1), standby.session(2)], std::collections::BTreeSet::new());
        for n in (0..).take_while(|_| !has_ended.load(Ordering::Relaxed)) {
            match sessions[n % 2].rows("SELECT count(*), sum(balance), sum(balance * id) FROM account").await {
                Ok(rows) => {
                    assert_eq!(rows[0][..2], [Some("200".to_owned()), Some("20000".to_owned())]);
                    states.insert(rows[0][2].clone());
                }
                Err(failure) => assert!(failure.is_retryable(), "{failure}"),
            }
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        states.len()
    };
    let operator = async {
        for changes in [
            &["ALTER TABLE account ADD note text DEFAULT 'n'", "CREATE INDEX ON account (bank)", "TRUNCATE heap"][..],
            &["ALTER TABLE account DISTRIBUTE BY HASH (bank)", "DROP TABLE child", "CREATE ROLE clerk LOGIN"],
            &["ALTER TABLE heap DUPLICATE", "INSERT INTO heap VALUES (1)", "CREATE TABLE later AS TABLE kind"],
        ] {
            for change in changes {
                eventually(change, SETTLE, async || Ok(primary.session(1).batch(change).await?)).await;
            }
            await_caught_up(&primary, &standby).await;
        }
        distribute(&primary, 3).await;
        await_caught_up(&primary, &standby).await;
        take_backup(&primary, &format!("dbBackup demo -to {location}")).await;
        distribute(&standby, 2).await;
        await_caught_up(&primary, &standby).await;
        has_ended.store(true, Ordering::Relaxed);
    };
    let ((), states, ()) = tokio::join!(transfers, reads, operator);
    assert!(states > 1, "the reads have seen no transfer");
    await_caught_up(&primary, &standby).await;
    let expected = checksums(&primary).await;
    assert_eq!(checksums(&standby).await, expected);

    let mut reader = standby.session(2);
    assert_eq!(reader.value("SELECT pg_is_in_recovery()").await.unwrap(), "t");
    assert_eq!(session.value("SELECT pg_is_in_recovery()").await.unwrap(), "f");
    for write in ["DELETE FROM account", "CREATE TABLE own (n int)", "SELECT nextval('mark_n_seq')", "TRUNCATE heap"] {
        assert_eq!(reader.refused(write).await, "25006", "{write}");
    }
    assert_eq!(reader.refused("SET transaction_read_only = off").await, "0A000");
    eventually("the role arrives", SETTLE, async || {
        ensure!(standby.session(1).number("SELECT count(*) FROM pg_roles WHERE rolname = 'clerk'").await? == 1);
        Ok(())
    })
    .await;
    assert!(standby.admin().must("dbStatus demo").await.contains(&format!("Standby of {location}: following, ")));
    assert_admin_refused(&standby, "dbPromote demo", "the primary has not been demoted").await;
    assert_admin_refused(&standby, "dbPromote demo -force", "Not confirmed").await;
    assert_admin_refused(&standby, &format!("dbBackup demo -to {location}"), "standby").await;

    // The full backup that ran beside the increments is the base of a restore.
    let listed = primary.admin().must(&format!("dbRestore demo -from {location} -list")).await;
    assert_eq!(listed.lines().filter(|line| line.trim_end().ends_with(" full")).count(), 2, "{listed}");
    destroy(&standby).await;
    standby.admin().must(&format!("dbRestore demo -from {location}")).await;
    crate::backups::open(&standby).await;
    assert_eq!(checksums(&standby).await, expected);
    tokio::join!(primary.finish(), standby.finish());
}

/// Runs the page's blocks of commands in their order.
async fn follow_the_manual(location: &str) {
    let (mut east, mut west) = two_grids(one_instance(1), one_instance(1)).await;
    let (at_east, at_west, folder) = (address(&mut east), address(&mut west), tempfile::tempdir().unwrap());
    let page = include_str!("../../../docs/operating/standby.md");
    let mut blocks = page.split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap());
    let mut run_next = async || {
        let (script, commands) = (folder.path().join("script"), blocks.next().unwrap().replace(" app", " demo"));
        std::fs::write(&script, format!("set -e\ncd {}\n{commands}", folder.path().display())).unwrap();
        east.admin().run_script(&script, &[("EAST", &at_east), ("WEST", &at_west), ("LOCATION", location)]).await;
    };
    run_next().await;
    await_caught_up(&east, &west).await;
    run_next().await;
    await_caught_up(&west, &east).await;
    run_next().await;
    await_superseded(&west).await;
    run_next().await;
    await_caught_up(&east, &west).await;
    assert_eq!(blocks.next(), None);
    assert_eq!(checksums(&east).await, checksums(&west).await);
    tokio::join!(east.finish(), west.finish());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_manual_work_with_a_directory() {
    let folder = tempfile::tempdir().unwrap();
    follow_the_manual(&folder.path().display().to_string()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_manual_work_with_s3() {
    let s3 = S3::start().await;
    follow_the_manual(&s3.location()).await;
}
