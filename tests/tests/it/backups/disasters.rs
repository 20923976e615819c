//! The manual's recovery procedures that involve backups: an eviction, two lost hosts, and a lost grid.

use std::path::Path;

use anyhow::{Context as _, ensure};
use quorate_proto::admin::{DbBackupReply, GridRestoreReply, GridRevokeReply};
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::sql::{Gateways, Session};
use quorate_tests::wait::eventually;
use tokio_postgres::NoTls;

use super::{await_job, destroy, reply, take_backup};
use crate::access::secured_grid;
use crate::distribution::assert_admin_refused;
use crate::lost_replica_sets::last_resort_command;

const FAMILY: &str = "CREATE TABLE parent (id int PRIMARY KEY); \
    CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES parent); \
    INSERT INTO parent SELECT generate_series(1, 90); INSERT INTO child SELECT i + 1000, i FROM generate_series(1, 90) i";

fn session(grid: &Grid, database: &str) -> Session {
    Gateways { database: database.to_owned(), ..grid.gateways() }.only(0)
}

/// Waits until the database's warnings satisfy a condition.
async fn await_warnings(grid: &Grid, what: &str, holds: impl Fn(&str) -> bool) {
    eventually(what, SETTLE, async || {
        let warnings = grid.status().await?.warnings.join("\n");
        ensure!(holds(&warnings), "{warnings}");
        Ok(())
    })
    .await;
}

/// Waits until the continuous backup has everything that is committed.
async fn await_shipping(grid: &Grid) {
    let epoch = grid.session(1).number("CALL epoch_create()").await.unwrap() as u64;
    eventually("it is shipped", 2 * SETTLE, async || {
        let printed = grid.admin().run(&["--json", "dbBackup", "demo"]).await.done()?;
        // A scheduled backup may be the newest job.
        let jobs = serde_json::from_str::<DbBackupReply>(&printed)?.jobs;
        let mut shipped = jobs.iter().filter(|job| job.work == "continuous").filter_map(|job| job.last_good);
        ensure!(shipped.any(|good| good.epoch >= epoch), "{jobs:?}");
        Ok(())
    })
    .await;
}

fn files(folder: &Path) -> Vec<std::path::PathBuf> {
    let mut files = Vec::from_iter(std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()));
    files.sort();
    files
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_before_an_eviction_is_advised_and_kept_until_it_is_deleted() {
    let mut grid = Grid::start_with(Options { managers: Some(1), k: 1, ..Options::default() }).await;
    let folder = tempfile::tempdir().unwrap();
    let location = folder.path().display();
    grid.admin().must(&format!("dbBackup demo -to {location} -continuous -keep 1")).await;
    grid.session(1).batch(FAMILY).await.unwrap();
    await_shipping(&grid).await;
    grid.lose(3);

    let restore = format!("dbRestore demo -from {location} -as demo_restored");
    let evict = eventually("dbStatus names the eviction and the backup", SETTLE, async || {
        let steps = grid.status().await?.next_steps;
        ensure!(steps.iter().any(|step| step.ends_with(&restore)), "{steps:?}");
        ensure!(grid.admin().display().await?.instances.iter().any(|it| it.name == "instance3" && !it.up));
        let evict = steps.iter().find_map(|step| step.find("dbDistribute").map(|start| step[start..].to_owned()));
        evict.context("no eviction is named")
    })
    .await;
    assert_admin_refused(&grid, &evict, &restore).await;
    grid.admin().must(&format!("{evict} -yes")).await;
    await_shipping(&grid).await;
    await_warnings(&grid, "orphans are suspected", |text| text.contains("dbVerify demo -orphans")).await;
    assert_admin_refused(&grid, "dbVerify demo -orphans", "child rows without parents").await;
    await_warnings(&grid, "orphans are counted", |text| text.contains("child rows have no parent")).await;
    grid.admin().must("dbVerify demo -orphans -delete").await;
    await_warnings(&grid, "no warning is left", str::is_empty).await;

    // Retention deletes the chain after the eviction when it is superseded, and not the one before it.
    let list = format!("dbRestore demo -from {location} -list");
    let superseded = reply(&grid, &list).await.stored.into_iter().rfind(|backup| backup.full).unwrap();
    grid.admin().must(&format!("dbBackup demo -to {location}")).await;
    let stored = eventually("retention has run", SETTLE, async || {
        let stored = reply(&grid, &list).await.stored;
        ensure!(!stored.contains(&superseded), "{stored:?}");
        Ok(stored)
    })
    .await;
    let kept = Vec::from_iter(stored.into_iter().filter(|backup| backup.epoch < superseded.epoch));
    grid.admin().must(&format!("{restore} -epoch {}", kept.last().unwrap().epoch)).await;
    grid.admin().must("dbOpen demo_restored -wait").await;
    assert_eq!(session(&grid, "demo_restored").number("SELECT count(*) FROM parent").await.unwrap(), 90);
    assert_eq!(grid.admin().status("demo_restored").await.unwrap().replica_sets.len(), 3);

    let delete = format!("dbBackupDelete demo -from {location}");
    assert_admin_refused(&grid, &format!("{delete} -all"), "Error 57").await;
    assert_eq!(reply(&grid, &format!("{delete} -before 2200-01-01T00:00")).await.stored, kept);
    grid.admin().must(&format!("dbBackup demo -to {location} -verify")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_is_advised_only_if_a_table_has_rows_in_the_lost_replica_set() {
    let options = Options { instances: 4, managers: Some(1), dedicated: true, k: 1, ..Options::default() };
    let mut grid = Grid::start_with(options).await;
    let (home, second, third) = (grid.leader(1).await, grid.leader(2).await, grid.leader(3).await);
    grid.session(home).batch("ALTER DATABASE demo PLACEMENT auto").await.unwrap();
    let mut at_home = grid.session(home);
    at_home.batch("CREATE TABLE invoice (id serial PRIMARY KEY); INSERT INTO invoice DEFAULT VALUES").await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    grid.admin().must(&format!("dbBackup demo -to {}", folder.path().display())).await;
    grid.lose(third);
    at_home.batch("INSERT INTO invoice SELECT FROM generate_series(1, 100)").await.unwrap();

    let evict = last_resort_command(&grid).await;
    let asked = grid.admin().run(&Vec::from_iter(evict.split(' '))).await;
    assert!(asked.err.contains("No table has rows there") && !asked.err.contains("dbRestore"), "{asked:?}");
    eventually("dbStatus advises no restore", SETTLE, async || {
        let screen = grid.admin().run(&["dbStatus", "demo"]).await.done()?;
        ensure!(screen.contains("no table has rows in replica set 3") && !screen.contains("dbRestore"), "{screen}");
        Ok(())
    })
    .await;
    grid.admin().must(&format!("{evict} -yes")).await;
    assert_eq!(at_home.number("SELECT count(*) FROM invoice").await.unwrap(), 101);

    at_home.batch("CREATE TABLE visit (id int PRIMARY KEY) DISTRIBUTE BY HASH (id)").await.unwrap();
    grid.session(second).batch("SELECT count(*) FROM visit").await.unwrap();
    grid.lose(home);
    await_warnings(&grid, "the tables are named", |text| {
        text.starts_with("tables that are unavailable: invoice\ntables that are partly unavailable: visit")
    })
    .await;
    let evict = last_resort_command(&grid).await;
    let asked = grid.admin().run(&Vec::from_iter(evict.split(' '))).await;
    for screen in [asked.err, grid.admin().must("dbStatus demo").await] {
        assert!(screen.contains("instead loses every commit") && screen.contains("dbRestore demo"), "{screen}");
    }
}

/// "Restore a lost grid" in `docs/operating/restore.md`.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_grid_is_restored_from_its_backups_alone() {
    const STOLEN: &str = "5f2b8c0e7a914d63b1c4e9f07a3d6258";
    let options = Options { instances: 1, k: 1, replica_sets: 2, tls: true, ..Options::default() };
    let (mut grid, folder) = (secured_grid(options.clone()).await, tempfile::tempdir().unwrap());
    let (location, key) = (folder.path().display(), folder.path().join("key"));
    std::fs::write(&key, [7; 32]).unwrap();
    let key = format!("-keyFile {}", key.display());
    grid.admin().must("dbCreate shop -replicaSets 3 -isolation readCommitted -wait").await;
    grid.admin().must("dbOpen shop -wait").await;
    let setup = "CREATE ROLE ann LOGIN PASSWORD 'first'";
    grid.session(1).batch(setup).await.unwrap();
    session(&grid, "shop").batch(&format!("{FAMILY}; GRANT SELECT ON parent TO ann")).await.unwrap();
    grid.admin().must("dbDurability shop 0").await;
    grid.admin().must("gridOptions -settings legacy -rebuildAfter 77").await;
    let weekly = tempfile::tempdir().unwrap();
    grid.admin().must(&format!("gridBackup -to {} -every 7d -keep 3", weekly.path().display())).await;
    grid.admin().must(&format!("gridBackup -to {location} -continuous {key}")).await;
    grid.session(1).batch("ALTER ROLE ann PASSWORD 'second'").await.unwrap();
    grid.admin().must(&format!("gridRevoke {STOLEN}")).await;
    await_shipping(&grid).await;
    grid.kill(1);

    let mut grid = Grid::start_with(options).await;
    let restore = format!("gridRestore -from {location} {key}");
    assert_admin_refused(&grid, &format!("gridRestore -from {location}"), "is encrypted").await;
    assert_admin_refused(&grid, &restore, "Error 65").await;
    destroy(&grid).await;
    let single = format!("dbRestore demo -from {location} {key}");
    let ended = grid.admin().run(&Vec::from_iter(single.split(' '))).await;
    assert!(ended.code == 0 && ended.err.contains("do not exist here: \"ann\", \"quorate\""), "{ended:?}");
    for line in ["dbUnload demo -force -wait", "dbDestroy demo -wait"] {
        grid.admin().must(line).await;
    }
    let said = grid.admin().must(&restore).await;
    assert!(said.contains("The grid is restored") && said.contains("only with -withSchedules"), "{said}");
    let options = grid.admin().must("gridOptions").await;
    assert!(options.contains("legacy") && options.contains("after 77 s"), "{options}");
    assert_eq!(super::reply(&grid, "dbBackup shop").await.schedules, []);
    let hasty = format!("{restore} -withSchedules -nowait");
    assert_eq!(grid.admin().run(&Vec::from_iter(hasty.split(' '))).await.code, 2);
    let said = grid.admin().must(&format!("{restore} -withSchedules")).await;
    assert!(said.contains("every 604800 s is resumed after the restore"), "{said}");
    let schedules = super::reply(&grid, "dbBackup shop").await.schedules;
    assert_eq!(Vec::from_iter(schedules.iter().map(|it| (it.every_seconds, it.keep))), [(7 * 86_400, Some(3))]);

    let port = grid.instance(1).sql_port;
    let connect = async |password: &str| {
        let settings = format!("host=127.0.0.1 port={port} dbname=shop user=ann password={password}");
        let (client, connection) = tokio_postgres::connect(&settings, NoTls).await?;
        tokio::spawn(connection);
        Ok::<_, tokio_postgres::Error>(client)
    };
    assert_eq!(connect("first").await.unwrap_err().code().unwrap().code(), "28P01");
    let query = "SELECT count(*), current_setting('transaction_isolation') FROM parent";
    let row = connect("second").await.unwrap().query_one(query, &[]).await.unwrap();
    assert_eq!((row.get(0), row.get(1)), (90_i64, "read committed"));
    let shop = grid.admin().status("shop").await.unwrap();
    assert_eq!((shop.replica_sets.len(), shop.durability.unwrap().wanted), (3, 0));
    let revoked = grid.admin().must(&format!("--json gridRevoke {}", "0".repeat(32))).await;
    assert!(serde_json::from_str::<GridRevokeReply>(&revoked).unwrap().refused.iter().any(|key| key == STOLEN));

    // A repetition brings no role back.
    session(&grid, "shop").batch("REVOKE ALL ON parent FROM ann").await.unwrap();
    grid.session(1).batch("DROP ROLE ann").await.unwrap();
    let again: GridRestoreReply = serde_json::from_str(&grid.admin().must(&format!("--json {restore}")).await).unwrap();
    assert!(again.already && connect("second").await.is_err());
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn a_damaged_chain_is_replaced_and_a_failing_backup_is_a_warning() {
        let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
        let folder = tempfile::tempdir().unwrap();
        let (location, away) = (folder.path().join("backups"), folder.path().join("away"));
        std::fs::create_dir(&location).unwrap();
        let backup = format!("dbBackup demo -to {}", location.display());
        let (incremental, verify) = (format!("{backup} -incremental"), format!("{backup} -verify"));
        grid.session(1).batch(FAMILY).await.unwrap();
        assert!(take_backup(&grid, &incremental).await.full);

        // Only reading finds damage that leaves the size of a chunk unchanged.
        for chunk in files(&location.join("demo/chunks")) {
            std::fs::write(&chunk, vec![0; chunk.metadata().unwrap().len() as usize]).unwrap();
        }
        assert_admin_refused(&grid, &verify, "is damaged").await;
        assert!(take_backup(&grid, &incremental).await.full && !take_backup(&grid, &incremental).await.full);
        grid.admin().must(&verify).await;

        grid.admin().must(&format!("{backup} -continuous")).await;
        std::fs::rename(&location, &away).unwrap();
        grid.session(1).batch("DELETE FROM child").await.unwrap();
        await_warnings(&grid, "the failure is shown", |text| {
            text.contains("keeps failing") && text.contains("not exist")
        })
        .await;
        std::fs::rename(&away, &location).unwrap();
        await_warnings(&grid, "the warning ends", str::is_empty).await;

        grid.admin().must("dbBackup demo -cancel").await;
        grid.admin().must(&format!("dbBackupDelete demo -from {} -all", location.display())).await;
        assert!(["backups", "chunks", "grid"].iter().all(|part| files(&location.join("demo").join(part)).is_empty()));
        assert_eq!(reply(&grid, "dbBackup demo -wait").await.jobs, []);
        grid.finish().await;
    }

    /// "Two of three hosts are lost" in `docs/operating/recovery.md`.
    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn two_lost_hosts_are_rebuilt_by_the_runbook() {
        let mut grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
        let folder = tempfile::tempdir().unwrap();
        let (location, admin) = (folder.path().display(), grid.admin_at(1));
        // The survivor falls behind the continuous backup.
        grid.session(1).batch(FAMILY).await.unwrap();
        assert!(grid.admin().verify("demo").await.unwrap().identical);
        // The model records a full backup before the command returns.
        admin.must(&format!("dbBackup demo -to {location}")).await;
        admin.must(&format!("dbBackup demo -to {location} -continuous")).await;
        eventually("all managers know of the backup", SETTLE, async || {
            let events = admin.run(&["--json", "dbStatus", "demo"]).await.done()?;
            let status = &serde_json::from_str::<quorate_proto::admin::DbStatusReply>(&events)?.databases[0];
            ensure!(status.heard_sequence >= status.sequence);
            Ok(())
        })
        .await;
        grid.kill(1);
        eventually("a later commit is backed up", SETTLE, async || {
            grid.session(2).batch("INSERT INTO parent VALUES (91) ON CONFLICT DO NOTHING").await?;
            Ok(())
        })
        .await;
        let epoch = grid.session(2).number("CALL epoch_create()").await.unwrap() as u64;
        await_job(&grid, "it is shipped", |job| job.last_good.is_some_and(|good| good.epoch >= epoch)).await;
        for number in [2, 3] {
            grid.kill(number);
        }
        for number in [2, 3] {
            std::fs::remove_dir_all(grid.instance(number).data()).unwrap();
        }
        grid.restart(1);

        let until_done = async |line: &str| {
            eventually(line, SETTLE, async || admin.run(&Vec::from_iter(line.split(' '))).await.done()).await
        };
        until_done("mgmtActiveStart -force").await;
        let restore = format!("dbRestore demo -from {location} -as demo_restored");
        assert!(until_done("dbRevive demo -dryRun").await.contains(&restore));
        admin.must("dbBackup demo -pause").await;
        admin.must("dbRevive demo -yes").await;
        assert_admin_refused(&grid, &restore, "these instances are down").await;
        assert!(admin.must("gridDisplay").await.contains("Warning: The grid has only one management instance"));
        for line in ["instanceReplace localhost.instance2", "instanceReplace localhost.instance3", "modelApply"] {
            admin.must(line).await;
        }
        (2..=3).for_each(|number| grid.restart(number));
        admin.must("modelApply -wait").await;
        for number in 2..=3 {
            until_done(&format!("mgmtStandbyStart localhost.instance{number}")).await;
        }
        admin.must("dbVerify demo -orphans").await;
        admin.must(&restore).await;
        admin.must("dbOpen demo_restored -wait").await;
        for (database, rows) in [("demo", 90), ("demo_restored", 91)] {
            assert_eq!(session(&grid, database).number("SELECT count(*) FROM parent").await.unwrap(), rows);
        }
        admin.must("dbBackup demo -resume").await;
        await_shipping(&grid).await;
        await_warnings(&grid, "no warning is left", str::is_empty).await;
        assert!(!admin.must("dbStatus demo").await.contains("Warning"));
        grid.finish().await;
    }
}
