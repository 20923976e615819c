//! Backups follow databases that SQL creates, renames and drops.

use quorate_tests::grid::{Grid, Options};
use quorate_tests::sql::{Gateways, Session};

use super::{destroy, reply, write_key};
use crate::distribution::assert_admin_refused;

async fn small_grid() -> Grid {
    Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await
}

fn session(grid: &Grid, database: &str) -> Session {
    Gateways { database: database.to_owned(), ..grid.gateways() }.only(0)
}

async fn administer(grid: &Grid, statements: &[&str]) {
    for sql in statements {
        session(grid, "postgres").batch(sql).await.unwrap();
    }
}

/// Creates a database whose one row tells it from the others.
async fn create(grid: &Grid, name: &str, mark: &str) {
    administer(grid, &[&format!("CREATE DATABASE {name}")]).await;
    session(grid, name).batch(&format!("CREATE TABLE mark AS SELECT '{mark}'::text")).await.unwrap();
}

/// The mark of the database that `dbRestore` selects.
async fn restored_marker(grid: &Grid, arguments: &str) -> String {
    grid.admin().must(&format!("dbRestore {arguments} -as back")).await;
    grid.admin().must("dbOpen back -wait").await;
    let mark = session(grid, "back").value("TABLE mark").await.unwrap();
    administer(grid, &["DROP DATABASE back WITH (FORCE)"]).await;
    mark
}

#[tokio::test(flavor = "multi_thread")]
async fn a_continuous_grid_backup_follows_swapped_and_new_databases() {
    let (mut grid, folder) = (small_grid().await, tempfile::tempdir().unwrap());
    let location = folder.path().display();
    create(&grid, "live", "blue").await;
    create(&grid, "stage", "green").await;
    grid.admin().must(&format!("gridBackup -to {location} -continuous -keepHours 24")).await;
    administer(&grid, &["ALTER DATABASE live RENAME TO old", "ALTER DATABASE stage RENAME TO live"]).await;
    assert_eq!(restored_marker(&grid, &format!("live -from {location}")).await, "green");

    administer(&grid, &["CREATE DATABASE stage TEMPLATE old"]).await;
    assert_eq!(reply(&grid, "dbBackup stage -wait").await.jobs[0].work, "continuous");
    grid.admin().must(&format!("gridBackup -to {location} -verify")).await;
    assert!(reply(&grid, "dbBackup live").await.jobs.iter().all(|job| job.folder == "stage"));
    assert!(!grid.admin().must("dbStatus").await.contains("leaves this database out"));
    grid.admin().must("dbBackup stage -cancel").await;
    assert!(grid.admin().must("dbStatus stage").await.contains("leaves this database out"));
    grid.admin().must(&format!("gridBackup -to {location} -cancel")).await;
    assert!(grid.admin().status("stage").await.unwrap().warnings.is_empty());
    grid.kill(1);

    let grid = small_grid().await;
    assert_eq!(restored_marker(&grid, &format!("live -from {location}")).await, "green");
    destroy(&grid).await;
    grid.admin().must(&format!("gridRestore -from {location} -skip old")).await;
    for (name, mark) in [("live", "green"), ("stage", "blue")] {
        assert_eq!(session(&grid, name).value("TABLE mark").await.unwrap(), mark);
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn databases_that_had_one_name_are_told_apart() {
    let (grid, folder) = (small_grid().await, tempfile::tempdir().unwrap());
    let [from, to] = ["-from", "-to"].map(|option| format!("{option} {}", folder.path().display()));
    let list = async |name: &str| reply(&grid, &format!("dbRestore {name} {from} -list")).await;
    create(&grid, "app", "first").await;
    grid.admin().must(&format!("dbBackup app {to}")).await;
    administer(&grid, &["DROP DATABASE app WITH (FORCE)"]).await;
    create(&grid, "app", "second").await;
    assert_admin_refused(&grid, &format!("dbBackup app {to} -verify"), "Error 60").await;
    grid.admin().must(&format!("dbBackup app {to}")).await;
    let first = format!("app@{}", list("app").await.databases[1].id);
    assert_eq!(restored_marker(&grid, &format!("app {from}")).await, "second");
    assert_eq!(restored_marker(&grid, &format!("{first} {from}")).await, "first");

    // Deletion and retention keep to one database, although the two share a folder.
    administer(&grid, &["ALTER DATABASE app RENAME TO archive"]).await;
    grid.admin().must(&format!("dbBackup archive {to} -keep 1")).await;
    create(&grid, "app", "third").await;
    grid.admin().must(&format!("dbBackup app {to} -keep 1")).await;
    assert_eq!(list("app").await.databases.len(), 2);
    assert_eq!(restored_marker(&grid, &format!("app {from}")).await, "third");
    assert_eq!(reply(&grid, &format!("dbBackupDelete {first} {from} -all")).await.stored.len(), 1);
    assert_eq!(list("archive").await.stored.len(), 1);

    grid.admin().must(&format!("dbBackupDelete app {from} -all")).await;
    for command in [format!("dbRestore app {from} -as back"), format!("dbBackupDelete app {from} -all")] {
        assert_admin_refused(&grid, &command, "renamed database: archive@").await;
    }
    let mistyped = format!("dbBackupDelete demo@{} {from} -all", list("archive").await.databases[0].id);
    assert_admin_refused(&grid, &mistyped, "belongs to archive@").await;
    grid.admin().must(&format!("dbBackup demo {to}")).await;
    administer(&grid, &["DROP DATABASE demo WITH (FORCE)", "ALTER DATABASE archive RENAME TO demo"]).await;
    assert_admin_refused(&grid, &format!("dbBackupDelete demo {from} -all"), "is ambiguous").await;
    assert_eq!(restored_marker(&grid, &format!("demo {from}")).await, "second");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_spares_encrypted_backups_that_may_be_another_databases() {
    let (grid, folder) = (small_grid().await, tempfile::tempdir().unwrap());
    let [from, to] = ["-from", "-to"].map(|option| format!("{option} {}", folder.path().display()));
    let keys = tempfile::tempdir().unwrap();
    let [first_key, second_key] = [1, 2].map(|number| format!("-keyFile {}", write_key(keys.path(), number)));
    create(&grid, "app", "first").await;
    grid.admin().must(&format!("dbBackup app {to} {first_key}")).await;
    administer(&grid, &["DROP DATABASE app WITH (FORCE)"]).await;
    create(&grid, "app", "second").await;
    grid.admin().must(&format!("dbBackup app {to} {second_key}")).await;
    assert_eq!(reply(&grid, &format!("dbBackupDelete app {from} -all -dryRun")).await.stored.len(), 2);

    let second = reply(&grid, &format!("dbRestore app {from} -list {second_key}")).await.databases.remove(0).id;
    let by_id = format!("dbBackupDelete app@{second} {from} -all -dryRun {second_key}");
    assert_eq!(reply(&grid, &by_id).await.stored.len(), 1);

    administer(&grid, &["ALTER DATABASE app RENAME TO archive"]).await;
    assert_admin_refused(&grid, &format!("dbBackupDelete archive {from} -all"), "may belong to another database").await;
    assert_eq!(reply(&grid, &format!("dbBackupDelete archive {from} -all {second_key}")).await.stored.len(), 1);
    assert_eq!(restored_marker(&grid, &format!("app {from} {first_key}")).await, "first");
    grid.finish().await;
}
