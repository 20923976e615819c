//! Statements whose rows get other keys, storage or leaders while they wait or their block is open.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use futures::SinkExt as _;
use quorate_tests::grid::{Grid, Options};
use quorate_tests::sql::Session;

use crate::isolation_levels::await_lock_wait;

const SCHEMA: &str = "ALTER DATABASE demo SET default_transaction_isolation = 'read committed';
    CREATE TABLE t (id int PRIMARY KEY, name text UNIQUE, n int); INSERT INTO t VALUES (1, 'x', 0), (2, 'y', 0)";

async fn start() -> Grid {
    let grid = Grid::start_with(Options { replica_sets: 1, ..Options::slow_elections() }).await;
    grid.admin().must("dbSwitch demo localhost.instance1").await;
    grid.session(1).batch(SCHEMA).await.unwrap();
    grid
}

/// Runs `meanwhile` once `update` waits for a lock, and returns the number of rows that `update` changes.
async fn update_after_wait(grid: &Grid, update: &str, meanwhile: impl Future<Output = ()>) -> u64 {
    let mut waiter = grid.session(2);
    let waiter_id = waiter.number("SELECT pg_backend_pid()").await.unwrap();
    let others = async {
        await_lock_wait(grid, waiter_id).await;
        meanwhile.await;
    };
    let client = waiter.client().await.unwrap();
    tokio::join!(client.execute(update, &[]), others).0.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_that_has_waited_finds_its_row_under_the_new_key() {
    const UPDATE: &str = "UPDATE t SET n = n + 1 WHERE name = 'x'";
    let grid = start().await;
    let mut mover = grid.session(1);

    mover.batch("BEGIN; UPDATE t SET id = 3 WHERE id = 1").await.unwrap();
    let switch = async {
        grid.admin().must("dbSwitch demo localhost.instance3").await;
        mover.batch("COMMIT").await.unwrap();
    };
    assert_eq!(update_after_wait(&grid, UPDATE, switch).await, 1, "after a leader move");

    mover.batch("INSERT INTO t SELECT i, NULL, 0 FROM generate_series(10, 4200) i").await.unwrap();
    mover.batch("BEGIN; UPDATE t SET id = -id").await.unwrap();
    let commit = async { mover.batch("COMMIT").await.unwrap() };
    assert_eq!(update_after_wait(&grid, UPDATE, commit).await, 1, "among many key changes");

    let children = "CREATE TABLE c (id int PRIMARY KEY, p int NOT NULL REFERENCES t, n int) DISTRIBUTE BY REFERENCE;
        INSERT INTO c VALUES (1, -3, 0), (2, -3, 0)";
    mover.batch(children).await.unwrap();
    mover.batch("BEGIN; UPDATE c SET n = 0 WHERE id = 1").await.unwrap();
    let serializable = async {
        let mut other = grid.session(3);
        other.batch("SET default_transaction_isolation = serializable").await.unwrap();
        other.batch("UPDATE c SET p = -2 WHERE id = 2").await.unwrap();
        mover.batch("COMMIT").await.unwrap();
    };
    let changed = update_after_wait(&grid, "UPDATE c SET n = n + 1 WHERE id IN (1, 2)", serializable).await;
    assert_eq!(changed, 2, "after a change without locks");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_wait_does_not_count_towards_the_timeout_of_a_leader_move() {
    const LONGER_THAN_TIMEOUT: Duration = Duration::from_millis(5500);
    let grid = start().await;
    let mut holder = grid.session(1);
    holder.batch("BEGIN; UPDATE t SET n = 1 WHERE id = 1").await.unwrap();
    let switches = async {
        for leader in [3, 2] {
            tokio::time::sleep(LONGER_THAN_TIMEOUT).await;
            grid.admin().must(&format!("dbSwitch demo localhost.instance{leader}")).await;
        }
        holder.batch("COMMIT").await.unwrap();
    };
    assert_eq!(update_after_wait(&grid, "UPDATE t SET n = n + 1 WHERE id = 1", switches).await, 1);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repeatable_read_locks_no_row_in_the_storage_that_its_table_has_left() {
    let grid = start().await;
    let (mut reader, mut other) = (grid.session(2), grid.session(3));
    for (distribution, lock) in
        [("HOME (0)", "SELECT n FROM t WHERE id = 1 FOR UPDATE"), ("HASH (id)", "DELETE FROM t")]
    {
        reader.batch("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT * FROM t").await.unwrap();
        other.batch(&format!("ALTER TABLE t DISTRIBUTE BY {distribution}")).await.unwrap();
        other.batch("UPDATE t SET n = n + 1 WHERE id = 1").await.unwrap();
        assert_eq!(reader.refused(lock).await, "40001", "{lock}");
        reader.batch("ROLLBACK").await.unwrap();
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeatable_read_writer_and_ddl_on_a_table_that_it_has_only_read_do_not_conflict() {
    let grid = start().await;
    let (mut writer, mut other) = (grid.session(2), grid.session(3));
    other.batch("CREATE TABLE summary (n int); SET lock_timeout = '10s'").await.unwrap();
    writer.batch("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE t").await.unwrap();
    other.batch("ALTER TABLE t DISTRIBUTE BY HOME (7)").await.unwrap();
    writer.batch("INSERT INTO summary VALUES (1)").await.unwrap();
    other.batch("CREATE INDEX ON t (n)").await.unwrap();
    assert_eq!(writer.number("SELECT count(*) FROM t").await.unwrap(), 2);
    writer.batch("COMMIT").await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_waits_for_the_deletion_of_its_key() {
    let grid = start().await;
    let (mut deleter, mut loader) = (grid.session(1), grid.session(2));
    let loader_id = loader.number("SELECT pg_backend_pid()").await.unwrap();
    deleter.batch("BEGIN; DELETE FROM t WHERE id = 1").await.unwrap();
    let copy = async {
        let rows = loader.client().await.unwrap().copy_in::<_, Bytes>("COPY t FROM STDIN").await.unwrap();
        let mut rows = std::pin::pin!(rows);
        rows.send(Bytes::from_static(b"1\tz\t0\n")).await.unwrap();
        rows.finish().await.unwrap()
    };
    let commit = async {
        await_lock_wait(&grid, loader_id).await;
        deleter.batch("COMMIT").await.unwrap();
    };
    assert_eq!(tokio::join!(copy, commit).0, 1);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ctid_finds_its_row_after_the_table_has_moved() {
    let grid = start().await;
    let (mut reader, mut other) = (grid.session(2), grid.session(3));
    // A smaller table would be rewritten, which gives its rows new ids.
    other
        .batch("CREATE TABLE keyless (n int); INSERT INTO keyless SELECT 0 FROM generate_series(0, 500)")
        .await
        .unwrap();
    // Like an automatic move, the statements below must not wait for the reader.
    reader.batch("SET quorate.table_locks = writers").await.unwrap();
    for table in ["t", "keyless"] {
        reader.batch("BEGIN").await.unwrap();
        let ctid = reader.value(&format!("SELECT ctid FROM {table} LIMIT 1")).await.unwrap();
        other.batch(&format!("ALTER TABLE {table} DISTRIBUTE BY HOME (7)")).await.unwrap();
        let update = format!("UPDATE {table} SET n = 9 WHERE ctid = '{ctid}'; COMMIT");
        reader.batch(&update).await.unwrap();
        assert_eq!(other.number(&format!("SELECT count(*) FROM {table} WHERE n = 9")).await.unwrap(), 1, "{table}");
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_beside_the_first_statement_of_a_read_only_block_fails_no_later_one() {
    const CHANGES: usize = 20;
    let grid = Grid::start_with(Options::slow_elections()).await;
    let (mut changer, is_done) = (grid.session(1), Cell::new(false));
    changer.batch(&format!("{SCHEMA}; CREATE TABLE first (id int PRIMARY KEY)")).await.unwrap();
    let changes = async {
        for number in 0..CHANGES {
            changer.batch(&format!("COMMENT ON TABLE t IS '{number}'")).await.unwrap();
            // Lets the first statement of a block succeed within its retries.
            changer.batch("SELECT pg_sleep(0.02)").await.unwrap();
        }
        is_done.set(true);
    };
    let failures = async |gateway: usize, level: &str| {
        let (mut reader, mut failures) = (grid.session(gateway), 0);
        while !is_done.get() {
            reader.batch(&format!("BEGIN ISOLATION LEVEL {level} READ ONLY")).await.unwrap();
            reader.batch("SELECT * FROM first").await.unwrap();
            failures += usize::from(reader.batch("SELECT * FROM t").await.is_err());
            reader.batch("ROLLBACK").await.unwrap();
        }
        failures
    };
    let ((), failed) = tokio::join!(changes, failures(2, "SERIALIZABLE"));
    // On a stalled machine, a block may get no global read snapshot.
    assert!(failed <= CHANGES / 5, "{failed} blocks have failed");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repeatable_read_avoids_its_new_index_only_while_that_differs_from_its_snapshot() {
    const EXPLAIN: &str = "EXPLAIN (FORMAT JSON) EXECUTE search";
    let grid = start().await;
    let (mut builder, mut other) = (grid.session(2), grid.session(3));
    other.batch("INSERT INTO t SELECT i, NULL, i FROM generate_series(10, 2000) i; ANALYZE t").await.unwrap();
    builder.batch("PREPARE search AS SELECT id FROM t WHERE n = 0").await.unwrap();
    for (change, is_usable) in [("name = 'z'", true), ("n = 5", false)] {
        builder.batch("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await.unwrap();
        other.batch(&format!("UPDATE t SET {change} WHERE id = 1")).await.unwrap();
        builder.batch("CREATE INDEX by_n ON t (n)").await.unwrap();
        assert_eq!(builder.rows("EXECUTE search").await.unwrap().len(), 2, "{change}");
        assert_eq!(builder.value(EXPLAIN).await.unwrap().contains("by_n"), is_usable, "{change}");
        builder.batch("COMMIT").await.unwrap();
        assert!(builder.value(EXPLAIN).await.unwrap().contains("by_n"), "{change}");
        builder.batch("DROP INDEX by_n").await.unwrap();
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn current_of_leaves_a_row_alone_that_a_large_transaction_has_put_in_place_of_its_own() {
    let config = "transaction_memory = '1MiB'".to_owned();
    let grid = Grid::start_with(Options { config, replica_sets: 1, ..Options::default() }).await;
    let (mut reader, mut other) = (grid.session(1), grid.session(2));
    other.batch(SCHEMA).await.unwrap();
    let declare = "BEGIN ISOLATION LEVEL READ COMMITTED; DECLARE c CURSOR FOR SELECT * FROM t WHERE id = 1; FETCH c";
    reader.batch(declare).await.unwrap();
    // The deletion is staged by the time that its key is used again.
    let replace = "CREATE TABLE filler (v text); DELETE FROM t;
        INSERT INTO filler SELECT repeat('x', 30000) FROM generate_series(1, 100); INSERT INTO t VALUES (1, 'new', 0)";
    other.batch(replace).await.unwrap();
    reader.batch("DELETE FROM t WHERE CURRENT OF c; COMMIT").await.unwrap();
    assert_eq!(other.value("SELECT name FROM t").await.unwrap(), "new");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn current_of_finds_its_row_after_the_table_has_moved() {
    const DECLARE: &str = "BEGIN; DECLARE c CURSOR FOR SELECT * FROM t ORDER BY id; FETCH c";
    const UPDATE: &str = "UPDATE t SET n = n + 1 WHERE CURRENT OF c";
    let grid = start().await;
    let (mut reader, mut other) = (grid.session(2), grid.session(3));
    reader.batch(DECLARE).await.unwrap();
    other.batch("UPDATE t SET n = 10").await.unwrap();
    other.batch("ALTER TABLE t DISTRIBUTE BY HOME (7)").await.unwrap();
    reader.batch(&format!("{UPDATE}; {UPDATE}; FETCH c; {UPDATE}; COMMIT")).await.unwrap();
    assert_eq!(other.value("SELECT array_agg(n ORDER BY id) FROM t").await.unwrap(), "{12,11}");

    const MOVE: &str = "ALTER TABLE t DISTRIBUTE BY HOME (8)";
    const REPLACE: &str = "DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (1, 'x', 12)";
    const SWAP: &str = "UPDATE t SET id = 3 - id";
    const MOVE_BACK: &str = "ALTER TABLE t DISTRIBUTE BY HOME (7)";
    for changes in [&[REPLACE, MOVE][..], &[MOVE_BACK, REPLACE], &[MOVE, SWAP, MOVE_BACK]] {
        reader.batch(DECLARE).await.unwrap();
        for change in changes {
            other.batch(change).await.unwrap();
        }
        assert_eq!(reader.refused(UPDATE).await, "24000", "{changes:?}");
        reader.batch("ROLLBACK").await.unwrap();
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repeatable_read_ignores_a_named_row_that_its_snapshot_lacks() {
    let grid = start().await;
    let (mut reader, mut other) = (grid.session(2), grid.session(3));
    other.batch("CREATE TABLE child (id int PRIMARY KEY REFERENCES t ON DELETE CASCADE)").await.unwrap();
    reader.batch("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE t").await.unwrap();
    other.batch("INSERT INTO t VALUES (3, 'z', 0); INSERT INTO child VALUES (2)").await.unwrap();
    assert_eq!(reader.value("UPDATE t SET n = 1 WHERE id IN (1, 3) RETURNING id").await.unwrap(), "1");
    assert!(reader.rows("DELETE FROM t WHERE id = 3 RETURNING id").await.unwrap().is_empty());
    other.batch("SELECT FROM t WHERE id = 3 FOR UPDATE NOWAIT").await.unwrap();
    assert_eq!(other.refused("SELECT FROM t WHERE id = 1 FOR UPDATE NOWAIT").await, "55P03");
    assert_eq!(reader.refused("DELETE FROM t WHERE id = 2").await, "40001", "a cascade must not miss a new child");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cursor_on_a_locking_join_rechecks_changed_rows_and_locks_only_the_fetched_ones() {
    const FREE_ROWS: &str = "SELECT count(*) FROM (SELECT FROM item FOR UPDATE SKIP LOCKED) free";
    let grid = start().await;
    let (mut reader, mut other) = (grid.session(2), grid.session(3));
    for partitions in ["", "PARTITION BY RANGE (id); CREATE TABLE all_items PARTITION OF item DEFAULT"] {
        let items = format!(
            "CREATE TABLE item (id int PRIMARY KEY, t int, n int) {partitions};
            INSERT INTO item SELECT generate_series(1, 6), 1, 0"
        );
        other.batch(&items).await.unwrap();
        let declare = "BEGIN; DECLARE c CURSOR FOR SELECT item.id || name || item.n + t.n FROM item
            JOIN t ON t.id = item.t WHERE item.n < 9 ORDER BY item.id FOR UPDATE OF item";
        reader.batch(declare).await.unwrap();
        assert_eq!(reader.value("FETCH c").await.unwrap(), "1x0");
        reader.batch("UPDATE item SET n = 1 WHERE CURRENT OF c; UPDATE t SET n = n WHERE id = 2").await.unwrap();
        assert_eq!(other.number(FREE_ROWS).await.unwrap(), 5);
        let changes = "UPDATE item SET n = 5 WHERE id = 2; UPDATE item SET n = 9 WHERE id = 3;
            UPDATE item SET t = 2 WHERE id = 4; DELETE FROM item WHERE id = 5";
        other.batch(changes).await.unwrap();
        let rest = Vec::from_iter(reader.rows("FETCH ALL c").await.unwrap().into_iter().flatten().flatten());
        assert_eq!(rest, ["2x5", "6x0"]);
        reader.batch("COMMIT; DROP TABLE item").await.unwrap();
    }
    reader.batch("CREATE TABLE unrelated (n int)").await.unwrap();
    reader.batch("BEGIN; DECLARE c CURSOR FOR SELECT FROM t FOR UPDATE").await.unwrap();
    reader.batch("DELETE FROM unrelated").await.unwrap();
    other.batch("SELECT FROM t FOR UPDATE NOWAIT").await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_insert_locks_its_first_10000_keys_and_reports_any_duplicate_itself() {
    const LOAD: &str = "INSERT INTO bulk SELECT generate_series(1, 10001)";
    let grid = start().await;
    let (mut loader, mut other) = (grid.session(1), grid.session(2));
    other.batch("CREATE TABLE bulk (id int PRIMARY KEY); SET lock_timeout = '100ms'").await.unwrap();
    loader.batch(&format!("BEGIN; {LOAD}")).await.unwrap();
    assert_eq!(other.refused("BEGIN; INSERT INTO bulk VALUES (10000)").await, "55P03");
    other.batch("ROLLBACK; BEGIN; INSERT INTO bulk VALUES (10001); ROLLBACK").await.unwrap();
    loader.batch("ROLLBACK; INSERT INTO bulk VALUES (10001)").await.unwrap();
    for level in ["READ COMMITTED", "SERIALIZABLE"] {
        assert_eq!(loader.refused(&format!("BEGIN ISOLATION LEVEL {level}; {LOAD}")).await, "23505", "{level}");
        loader.batch("ROLLBACK").await.unwrap();
    }
    for (before, error) in [("", Some("23505")), ("DELETE FROM bulk", None)] {
        loader.batch(&format!("BEGIN ISOLATION LEVEL SERIALIZABLE; {before}")).await.unwrap();
        let rows = loader.client().await.unwrap().copy_in::<_, Bytes>("COPY bulk FROM STDIN").await.unwrap();
        let mut rows = std::pin::pin!(rows);
        rows.send(Bytes::from_static(b"1\n10001\n")).await.unwrap();
        let failure = rows.finish().await.err();
        assert_eq!(failure.as_ref().and_then(|it| it.code()).map(|code| code.code()), error);
        loader.batch("COMMIT").await.unwrap();
    }
    grid.finish().await;
}

const LEDGER: &str = "CREATE TABLE account (id int PRIMARY KEY, balance int);
    INSERT INTO account SELECT generate_series(0, 599), 0;
    CREATE TABLE entry (id int PRIMARY KEY, account int REFERENCES account);
    CREATE FUNCTION book() RETURNS trigger LANGUAGE plpgsql AS
        'BEGIN UPDATE account SET balance = balance + 1 WHERE id = NEW.account; RETURN NEW; END';
    CREATE TRIGGER book AFTER INSERT ON entry FOR EACH ROW EXECUTE FUNCTION book();
    CREATE PROCEDURE pay(payee int) LANGUAGE plpgsql AS 'BEGIN FOR part IN 1..2 LOOP
        UPDATE account a SET balance = a.balance + 1 FROM account b WHERE a.id = payee AND b.id = a.id;
        COMMIT;
    END LOOP; END'";

/// Adds 5 to the balance of an account, by COPY, a procedure and two cursors. `entry` must be a new id.
async fn pay_in_all_ways(session: &mut Session, entry: i64, account: i64) {
    let rows = session.client().await.unwrap().copy_in::<_, Bytes>("COPY entry FROM STDIN").await.unwrap();
    let mut rows = std::pin::pin!(rows);
    rows.send(Bytes::from(format!("{entry}\t{account}\n"))).await.unwrap();
    rows.finish().await.unwrap();
    session.batch(&format!("CALL pay({account})")).await.unwrap();
    let change = "UPDATE account SET balance = balance + 1 WHERE";
    let locking = format!(
        "BEGIN; DECLARE c CURSOR FOR SELECT * FROM account WHERE id >= {account} ORDER BY id FOR UPDATE; FETCH c;
        {change} CURRENT OF c; FETCH c; COMMIT"
    );
    session.batch(&locking).await.unwrap();
    let plain =
        format!("BEGIN; DECLARE c CURSOR FOR TABLE account; FETCH c; {change} id = {account}; FETCH ALL c; COMMIT");
    session.batch(&plain).await.unwrap();
}

mod long {
    use super::*;

    /// Needs a quiet machine: a cursor gets no global snapshot if log writes take longer than a freeze lasts.
    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn copy_cursors_and_procedures_need_no_retry_while_tables_and_leaders_move() {
        let grid = Grid::start_with(Options::slow_elections()).await;
        let mut admin = grid.session(1);
        admin.batch(SCHEMA).await.unwrap();
        admin.batch(LEDGER).await.unwrap();
        let (rounds, has_ended) = (Cell::new(0), Cell::new(false));
        let client = async |gateway: usize| {
            let mut session = grid.session(gateway);
            while !has_ended.get() {
                let round = rounds.replace(rounds.get() + 1);
                pay_in_all_ways(&mut session, round, round % 2).await;
            }
        };
        let moves = async {
            for (leader, distribution) in [(2, "HOME (0)"), (3, "HASH (id)")] {
                for table in ["account", "entry"] {
                    admin.batch(&format!("ALTER TABLE {table} DISTRIBUTE BY {distribution}")).await.unwrap();
                }
                grid.admin().must(&format!("dbSwitch demo localhost.instance{leader}")).await;
            }
            has_ended.set(true);
        };
        tokio::join!(client(2), client(3), moves);
        assert_eq!(admin.number("SELECT sum(balance) FROM account").await.unwrap(), 5 * rounds.get());
        grid.finish().await;
    }
}
