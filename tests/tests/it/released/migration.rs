//! This version finishes a live migration that release 0.4 has begun, and still notices what would be lost.

use quorate_tests::instance::program;
use quorate_tests::released::Released;

use super::RELEASE_LEVEL_4;
use crate::migrate_follow::breakpoints::{Migration, Side};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries and PostgreSQL"]
async fn a_cutover_that_the_release_began_is_completed() {
    let (released, mut migration) = (Released::unpack(RELEASE_LEVEL_4), Migration::new().await);
    migration.program = released.server();
    migration.copy().await;
    let following = migration.database_in_grid().await;
    migration.kill_cutover_at_rename().await;

    migration.program = program("quorate");
    migration.write(Side::Postgres, "INSERT INTO t VALUES (3, 3)").await;
    migration.run("--cutover", 1, &["the table public.t was written to"]).await;
    migration.grid.session(1).batch(&format!("ALTER DATABASE moved RENAME TO {following}")).await.unwrap();
    migration.run("--cutover", 0, &["Database moved is ready"]).await;
    assert_eq!(migration.values(Side::Grid).await, "1 2 3");
    migration.grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries and PostgreSQL"]
async fn a_copy_that_the_release_made_takes_a_schema_change() {
    let (released, mut migration) = (Released::unpack(RELEASE_LEVEL_4), Migration::new().await);
    migration.program = released.server();
    migration.copy().await;

    migration.program = program("quorate");
    let change = "ALTER TABLE t ADD more int; CREATE OR REPLACE FUNCTION fee() RETURNS int LANGUAGE sql AS 'SELECT 2'";
    migration.write(Side::Postgres, &format!("{change}; INSERT INTO t VALUES (3, 3, 3)")).await;
    migration.run("--cutover", 1, &["the copy lacks the source's change to the definition of ROUTINE"]).await;
    migration.write(Side::Grid, change).await;
    migration.run("--cutover", 0, &["Database moved is ready"]).await;
    assert_eq!(migration.values(Side::Grid).await, "1 2 3");
    migration.grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries and PostgreSQL"]
async fn a_cutback_that_the_release_prepared_is_completed() {
    let (released, mut migration) = (Released::unpack(RELEASE_LEVEL_4), Migration::new().await);
    let mut session = migration.session(Side::Postgres).await;
    for statement in include_str!("../../../formats/format3.sql").split_terminator(";\n") {
        // PostgreSQL's text search does not fold this letter in the C locale.
        session.batch(&statement.replace('Ä', "A")).await.unwrap();
    }
    for partition in ["audit_low", "audit_rest"] {
        session.batch(&format!("ALTER TABLE shop.{partition} REPLICA IDENTITY FULL")).await.unwrap();
    }
    drop(session);
    migration.program = released.server();
    migration.cut_over_with_reverse().await;

    migration.program = program("quorate");
    migration.write(Side::Grid, "INSERT INTO t VALUES (3, 3); REVOKE SELECT ON t FROM guest").await;
    migration.run("--cutback", 1, &["PostgreSQL lacks a change to the privileges of TABLE public.t"]).await;
    migration.write(Side::Postgres, "REVOKE SELECT ON t FROM guest").await;
    migration.write(Side::Grid, "DROP POLICY even ON shop.item").await;
    migration.run("--cutback", 0, &["POLICY even of TABLE shop.item", "PostgreSQL's database is open"]).await;
    assert_eq!(migration.values(Side::Postgres).await, "1 2 3");
    migration.grid.finish().await;
}
