//! Large objects on a grid: concurrent transactions at several gateways, and their way through backups and slot moves.

use futures::future::join_all;
use quorate_tests::grid::{Grid, SETTLE};
use quorate_tests::wait::eventually;

use crate::backups::{destroy, open, take_backup};

const READ_COMMITTED: &str = "SET default_transaction_isolation = 'read committed'";

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_transactions_neither_lose_nor_mix_the_bytes_of_large_objects() {
    let grid = Grid::start().await;
    // All three find that the tables are missing, and then write different bytes of one page.
    let writers = (1..=3).map(async |number| {
        let mut session = grid.session(number);
        session.batch(READ_COMMITTED).await.unwrap();
        session.batch(&format!("SELECT lo_create({number})")).await.unwrap();
        session
    });
    let mut sessions = join_all(writers).await;
    let writes = sessions.iter_mut().zip(0..).map(async |(session, first)| {
        for at in (first..30).step_by(3) {
            session.batch(&format!("SELECT lo_put(1, {at}, 'x')")).await.unwrap();
        }
    });
    join_all(writes).await;
    let [reader, writer, _] = &mut sessions[..] else { unreachable!() };
    assert_eq!(reader.value("SELECT encode(lo_get(1), 'escape')").await.unwrap(), "x".repeat(30));

    // A reader's descriptor fails after a change, unless its transaction has a snapshot.
    for (isolation, new) in [("READ COMMITTED", "a"), ("REPEATABLE READ", "b")] {
        reader.batch(&format!("BEGIN ISOLATION LEVEL {isolation}; SELECT lo_open(1, 262144)")).await.unwrap();
        writer.batch(&format!("SELECT lo_put(1, 0, '{new}')")).await.unwrap();
        let read = reader.value("SELECT encode(loread(0, 2), 'escape')").await;
        match new {
            "a" => assert_eq!(read.unwrap_err().code(), Some("40001")),
            _ => assert_eq!(read.unwrap(), "ax"),
        }
        reader.batch("ROLLBACK").await.unwrap();
    }

    // lo_get finds an object that is deleted while its statement runs.
    writer.batch("CREATE TABLE file AS SELECT lo_from_bytea(4, 'old') AS content").await.unwrap();
    reader.batch("BEGIN; DECLARE files CURSOR FOR SELECT encode(lo_get(content), 'escape') FROM file").await.unwrap();
    writer.batch("DELETE FROM file RETURNING lo_unlink(content)").await.unwrap();
    assert_eq!(reader.value("FETCH files").await.unwrap(), "old");
    reader.batch("COMMIT").await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_objects_survive_a_restore_into_other_replica_sets_and_are_not_published() {
    const CONTENT: &str = "SELECT string_agg(concat_ws(' ', oid, md5(lo_get(oid)), lomowner::regrole, lomacl, \
        obj_description(oid, 'pg_largeobject')), ',' ORDER BY oid) FROM pg_largeobject_metadata";
    let (grid, folder) = (Grid::start().await, tempfile::tempdir().unwrap());
    let (mut session, location) = (grid.session(1), folder.path().display());
    let setup = "CREATE PUBLICATION everything FOR ALL TABLES; CREATE ROLE ann;
        SELECT lo_from_bytea(n, convert_to(repeat(n::text, 3000), 'UTF8')) FROM generate_series(1, 20) n;
        ALTER LARGE OBJECT 1 OWNER TO ann; GRANT SELECT ON LARGE OBJECT 2 TO PUBLIC; COMMENT ON LARGE OBJECT 3 IS 'c'";
    session.batch(setup).await.unwrap();
    assert_eq!(session.number("SELECT count(*) FROM pg_publication_tables").await.unwrap(), 0);
    let before = session.value(CONTENT).await.unwrap();
    let mut ann = grid.session(2);
    ann.batch("SET ROLE ann").await.unwrap();
    eventually("an epoch has the objects", SETTLE, async || {
        let mut past = grid.session(2);
        past.batch("BEGIN AS OF SYSTEM TIME '-1s'").await?;
        Ok(past.batch("SELECT lo_get(1)").await?)
    })
    .await;
    ann.batch("BEGIN AS OF SYSTEM TIME '-1s'").await.unwrap();
    assert_eq!(ann.refused("SELECT lo_get(1)").await, "42501");
    ann.disconnect();
    session.batch("ANALYZE").await.unwrap();
    session.batch("REINDEX DATABASE demo").await.unwrap();

    take_backup(&grid, &format!("dbBackup demo -to {location}")).await;
    destroy(&grid).await;
    grid.admin().must(&format!("dbRestore demo -from {location} -replicaSets 2")).await;
    open(&grid).await;
    assert_eq!(grid.session(2).value(CONTENT).await.unwrap(), before);
    grid.admin().must("dbDistribute demo -replicaSets 3 -apply -wait").await;
    assert_eq!(grid.session(3).value(CONTENT).await.unwrap(), before);

    let mut elsewhere = grid.session(1);
    elsewhere.batch("CREATE DATABASE other").await.unwrap();
    assert_eq!(crate::migrate::session(&grid, "other").refused("DROP ROLE ann").await, "2BP01");
    grid.finish().await;
}
