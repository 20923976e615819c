//! Waits that involve more than the relation that a statement names.

use quorate_tests::grid::{Grid, Options};
use quorate_tests::sql::Session;

use crate::isolation_levels::await_lock_wait;

async fn must(session: &mut Session, sql: &str) {
    session.batch(sql).await.unwrap_or_else(|failure| panic!("{sql}: {failure}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_table_holds_off_writers_below_a_view_and_new_partitions() {
    let grid = Grid::start_with(Options::slow_elections()).await;
    let (mut holder, mut other) = (grid.session(1), grid.session(2));
    let schema = "CREATE TABLE t (id int PRIMARY KEY); CREATE VIEW v AS SELECT count(*) FROM t;
        CREATE TABLE p (id int) PARTITION BY LIST (id); CREATE TABLE p1 (id int); CREATE TABLE child (id int NOT NULL)";
    must(&mut holder, schema).await;
    must(&mut other, "SET default_transaction_isolation = 'read committed'").await;
    let process_id = other.number("SELECT pg_backend_pid()").await.unwrap();
    let cases = [
        ("v IN EXCLUSIVE MODE", "INSERT INTO t VALUES (1)"),
        ("p", "ALTER TABLE p ATTACH PARTITION p1 FOR VALUES IN (1)"),
        ("p IN EXCLUSIVE MODE", "CREATE TABLE p2 PARTITION OF p FOR VALUES IN (2)"),
        ("t IN SHARE UPDATE EXCLUSIVE MODE", "ALTER TABLE child INHERIT t"),
    ];
    for (lock, statement) in cases {
        must(&mut holder, &format!("BEGIN ISOLATION LEVEL READ COMMITTED; LOCK TABLE {lock}")).await;
        tokio::join!(must(&mut other, statement), async {
            await_lock_wait(&grid, process_id).await;
            must(&mut holder, "COMMIT").await;
        });
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deadlock_through_a_backfill_and_an_advisory_lock_is_detected() {
    const ROWS: i64 = 600;
    let grid = Grid::start_with(Options::slow_elections()).await;
    let (mut migration, mut other) = (grid.session(1), grid.session(2));
    must(&mut migration, "CREATE TABLE t (id int PRIMARY KEY, n int)").await;
    must(&mut migration, &format!("INSERT INTO t SELECT i, i - 1 FROM generate_series(1, {ROWS}) i")).await;
    let process_id = migration.number("SELECT pg_backend_pid() FROM pg_advisory_lock(1)").await.unwrap();
    // A serializable transaction holds no table lock, so the change can begin while it holds the row.
    must(&mut other, "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT FROM t WHERE id = 1 FOR UPDATE").await;
    // A backfill locks a row only if its conversion fails, to read it again.
    let (state, ()) = tokio::join!(migration.refused("ALTER TABLE t ALTER n TYPE text USING 1 / n"), async {
        await_lock_wait(&grid, process_id).await;
        let ended = other.batch("SELECT pg_advisory_xact_lock(1)").await;
        assert!(ended.as_ref().is_err_and(|failure| failure.code() == Some("40P01")), "{ended:?}");
        must(&mut other, "ROLLBACK").await;
    });
    assert_eq!(state, "22012");
    assert_eq!(other.number("SELECT count(*) FROM t WHERE n = id - 1").await.unwrap(), ROWS);
    grid.finish().await;
}
