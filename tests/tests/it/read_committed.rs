//! At READ COMMITTED, cursors keep the locks of their rows, and statements that cannot run again report no conflicts.

use bytes::Bytes;
use futures::SinkExt as _;
use quorate_tests::grid::{Grid, Options};
use quorate_tests::sql::Session;

use crate::isolation_levels::await_lock_wait;

const SCHEMA: &str = "ALTER DATABASE demo SET default_transaction_isolation = 'read committed';
    CREATE TABLE t (id int PRIMARY KEY, n int) DISTRIBUTE BY HASH (id); INSERT INTO t SELECT generate_series(1, 5), 0;
    CREATE TABLE log (n int)";
/// It finds its rows by a join, so it conflicts with a transaction that it has waited for.
const INCREMENT: &str = "UPDATE t SET n = n + 1 FROM generate_series(1, 2) i WHERE id = i";

async fn start() -> Grid {
    let grid = Grid::start_with(Options::slow_elections()).await;
    must(&mut grid.session(1), SCHEMA).await;
    grid
}

async fn must(session: &mut Session, sql: &str) {
    session.batch(sql).await.unwrap_or_else(|failure| panic!("{sql}: {failure}"));
}

async fn free_rows(session: &mut Session) -> String {
    let free = "SELECT ARRAY(SELECT id FROM t ORDER BY id FOR UPDATE SKIP LOCKED)";
    session.value(free).await.unwrap()
}

async fn copy_two_rows(session: &mut Session) -> u64 {
    let copy = session.client().await.unwrap().copy_in::<_, Bytes>("COPY input FROM STDIN").await.unwrap();
    let mut copy = std::pin::pin!(copy);
    copy.send(Bytes::from("1\n2\n")).await.unwrap();
    copy.finish().await.unwrap()
}

/// Runs `work` while another session holds `blocker` open, and commits that as soon as `session` waits.
async fn behind(grid: &Grid, blocker: &str, session: &mut Session, work: impl AsyncFnOnce(&mut Session)) {
    let (mut holder, process_id) = (grid.session(2), session.number("SELECT pg_backend_pid()").await.unwrap());
    must(&mut holder, &format!("BEGIN; {blocker}")).await;
    tokio::join!(work(session), async {
        await_lock_wait(grid, process_id).await;
        must(&mut holder, "COMMIT").await;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_to_a_savepoint_keeps_the_locks_of_rows_that_a_cursor_has_yet_to_return() {
    let grid = start().await;
    let (mut session, mut other) = (grid.session(1), grid.session(2));
    must(&mut session, "BEGIN; DECLARE k CURSOR FOR SELECT * FROM t WHERE id < 4 ORDER BY id FOR UPDATE").await;
    // DDL makes the cursor read and lock its remaining rows.
    must(&mut session, "FETCH k; SAVEPOINT outermost; SAVEPOINT s; COMMENT ON TABLE log IS 'x'; ROLLBACK TO s").await;
    assert_eq!(free_rows(&mut other).await, "{4,5}");
    must(&mut session, "UPDATE t SET n = 1 WHERE id = 4; ROLLBACK TO s").await;
    assert_eq!(free_rows(&mut other).await, "{4,5}", "later locks are released, and those of the cursor are not");
    must(&mut session, "ROLLBACK TO outermost; FETCH k; UPDATE t SET n = 7 WHERE CURRENT OF k").await;
    assert_eq!(free_rows(&mut other).await, "{4,5}");
    must(&mut session, "COMMIT").await;
    let totals = "SELECT ARRAY[(SELECT sum(n) FROM t), (SELECT count(*) FROM log)]";
    assert_eq!(other.value(totals).await.unwrap(), "{7,0}");

    must(&mut session, "BEGIN; SAVEPOINT s; DECLARE k CURSOR FOR SELECT * FROM t FOR UPDATE").await;
    must(&mut session, "COMMENT ON TABLE log IS 'x'; ROLLBACK TO s").await;
    assert_eq!(free_rows(&mut other).await, "{1,2,3,4,5}", "a cursor that is closed keeps no locks");
    must(&mut session, "COMMIT").await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_after_a_commit_and_in_triggers_of_copy_are_retried_by_themselves() {
    let grid = start().await;
    let (mut session, blocker) = (grid.session(1), "UPDATE t SET n = n + 100 WHERE id = 2");
    let totals = "SELECT ARRAY[(SELECT sum(n) FROM t), (SELECT count(*) FROM log)]";
    let body = format!("BEGIN INSERT INTO log VALUES (1); {INCREMENT}; RETURN NEW; END");
    must(&mut session, &format!("CREATE FUNCTION bump() RETURNS trigger LANGUAGE plpgsql AS '{body}'")).await;
    must(&mut session, "CREATE TABLE input (n int)").await;

    let batch = format!("INSERT INTO log VALUES (1); {INCREMENT}");
    let procedure = format!("DO 'BEGIN INSERT INTO log VALUES (1); COMMIT; {batch}; COMMIT; END'");
    behind(&grid, blocker, &mut session, async |session| must(session, &procedure).await).await;
    assert_eq!(session.value(totals).await.unwrap(), "{102,2}");

    let triggers = [
        "TRIGGER bump BEFORE INSERT ON input",
        "TRIGGER bump AFTER INSERT ON input",
        "CONSTRAINT TRIGGER bump AFTER INSERT ON input INITIALLY DEFERRED",
    ];
    for trigger in triggers {
        must(&mut session, "DROP TRIGGER IF EXISTS bump ON input; UPDATE t SET n = 0; DELETE FROM log").await;
        must(&mut session, &format!("CREATE {trigger} FOR EACH ROW EXECUTE FUNCTION bump()")).await;
        behind(&grid, blocker, &mut session, async |session| assert_eq!(copy_two_rows(session).await, 2)).await;
        assert_eq!(session.value(totals).await.unwrap(), "{104,2}", "{trigger}");
        let procedure = "DO 'BEGIN COMMIT; INSERT INTO input VALUES (1); END'";
        behind(&grid, blocker, &mut session, async |session| must(session, procedure).await).await;
        assert_eq!(session.value(totals).await.unwrap(), "{206,3}", "{trigger}");
    }

    must(&mut session, "DROP TRIGGER bump ON input; DELETE FROM log").await;
    must(&mut session, "CREATE TRIGGER bump AFTER INSERT ON input FOR EACH ROW EXECUTE FUNCTION bump()").await;
    let ddl = "ALTER TABLE log ADD m int DEFAULT 5; CREATE INDEX ON log (n)";
    behind(&grid, ddl, &mut session, async |session| assert_eq!(copy_two_rows(session).await, 2)).await;
    assert_eq!(session.number("SELECT sum(m) FROM log WHERE n = 1").await.unwrap(), 10);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_procedure_reads_consistent_rows_of_several_replica_sets_beside_a_writer() {
    let grid = start().await;
    let procedure = "DO $$ BEGIN FOR i IN 1..40 LOOP COMMIT;
        ASSERT (SELECT sum(n) FROM t WHERE id IN (1, 2, 3, 4, 5)) = 0; END LOOP; END $$";
    let (mut reader, mut writer, is_done) = (grid.session(1), grid.session(2), std::cell::Cell::new(false));
    let read = async {
        must(&mut reader, procedure).await;
        is_done.set(true);
    };
    tokio::join!(read, async {
        while !is_done.get() {
            must(&mut writer, "UPDATE t SET n = n + id - 3").await;
        }
    });
    grid.finish().await;
}
