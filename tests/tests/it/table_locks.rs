//! DDL, LOCK TABLE and foreign keys beside READ COMMITTED blocks: sessions wait as in PostgreSQL, and none has to
//! retry.

use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use futures::SinkExt as _;
use futures::future::join_all;
use quorate_tests::grid::{Grid, Options};
use quorate_tests::proxy::Link;
use quorate_tests::sql::{Failure, Session};
use quorate_tests::wait::eventually;

use crate::isolation_levels::await_lock_wait;

const SCHEMA: &str = "ALTER DATABASE demo SET default_transaction_isolation = 'read committed';
    CREATE TYPE mood AS ENUM ('calm'); CREATE DOMAIN amount AS int;
    CREATE TABLE p (id int PRIMARY KEY, n int); INSERT INTO p SELECT generate_series(1, 9), 0;
    CREATE TABLE c (id serial PRIMARY KEY, p int REFERENCES p ON DELETE CASCADE, m mood, a amount)";

async fn start(options: Options, more: &str) -> Grid {
    let grid = Grid::start_with(options).await;
    grid.session(1).batch(&format!("{SCHEMA}; {more}")).await.unwrap();
    grid
}

/// A session and its process id.
async fn connect(grid: &Grid, instance: usize) -> (Session, i64) {
    let mut session = grid.session(instance);
    let process_id = session.number("SELECT pg_backend_pid()").await.unwrap();
    (session, process_id)
}

/// Runs `sql`, which must wait, and `meanwhile`, which must end that wait.
async fn after_wait(
    grid: &Grid,
    (session, process_id): &mut (Session, i64),
    sql: &str,
    meanwhile: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let mut statement = std::pin::pin!(session.batch(sql));
    tokio::select! {
        ended = &mut statement => panic!("{sql} did not wait: {ended:?}"),
        () = await_lock_wait(grid, *process_id) => {}
    }
    tokio::join!(statement, meanwhile).0
}

async fn must(session: &mut Session, sql: &str) {
    session.batch(sql).await.unwrap_or_else(|failure| panic!("{sql}: {failure}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn compatible_ddl_neither_waits_nor_fails_an_open_writer() {
    let function = "FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'";
    let more = format!(
        "CREATE {function}; CREATE TRIGGER keep BEFORE INSERT ON c FOR EACH ROW EXECUTE FUNCTION keep();
        CREATE TABLE log (n int) PARTITION BY LIST (n); CREATE TABLE log1 PARTITION OF log FOR VALUES IN (1);
        CREATE TABLE log3 (n int); GRANT INSERT ON log TO PUBLIC;
        ALTER TABLE c ADD CONSTRAINT positive CHECK (p > 0) NOT VALID"
    );
    let grid = start(Options::default(), &more).await;
    let (mut writer, mut admin) = (grid.session(1), grid.session(2));
    must(&mut admin, "CREATE ROLE ann").await;
    let writes = "INSERT INTO c (p, m) VALUES (1, 'calm'); INSERT INTO log VALUES (1); UPDATE p SET n = n + 1";
    let changes = [
        "GRANT SELECT ON c, p TO ann",
        "COMMENT ON TABLE c IS 'children'; ALTER TABLE p SET (fillfactor = 80)",
        "CREATE TABLE log2 PARTITION OF log FOR VALUES IN (2)",
        "ALTER TABLE log ATTACH PARTITION log3 FOR VALUES IN (3)",
        "ALTER TYPE mood ADD VALUE 'glad'",
        &format!("CREATE OR REPLACE {function}"),
        "BEGIN; ALTER TABLE c VALIDATE CONSTRAINT positive; COMMIT",
    ];
    for (round, change) in changes.iter().enumerate() {
        must(&mut writer, &format!("BEGIN; {writes}")).await;
        must(&mut admin, change).await;
        let next = if round % 2 == 0 { "SELECT 1" } else { writes };
        writer.batch(&format!("{next}; COMMIT")).await.unwrap_or_else(|failure| panic!("{change}: {failure}"));
    }
    assert_eq!(admin.number("SELECT count(*) FROM c").await.unwrap(), 10);

    let copy = writer.client().await.unwrap().copy_in::<_, Bytes>("COPY c (p) FROM STDIN").await.unwrap();
    let mut copy = std::pin::pin!(copy);
    copy.send(Bytes::from("2\n")).await.unwrap();
    must(&mut admin, "REVOKE SELECT ON c, p FROM ann").await;
    copy.send(Bytes::from("3\n")).await.unwrap();
    assert_eq!(copy.finish().await.unwrap(), 2);

    must(&mut writer, "BEGIN; SET LOCAL ROLE ann; INSERT INTO log VALUES (2); SAVEPOINT s").await;
    must(&mut admin, "REVOKE INSERT ON log FROM PUBLIC").await;
    assert_eq!(writer.refused("INSERT INTO log VALUES (2)").await, "42501");
    must(&mut writer, "ROLLBACK TO s; COMMIT").await;
    assert_eq!(admin.number("SELECT count(*) FROM log2").await.unwrap(), 1);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_ddl_waits_for_open_writers_and_new_writers_wait_for_it() {
    let grid = start(Options::default(), "").await;
    let (mut writer, mut admin, mut late) = (grid.session(1), connect(&grid, 2).await, connect(&grid, 3).await);
    for change in [
        "ALTER TABLE c ADD note text",
        "CREATE INDEX CONCURRENTLY ON c (p)",
        "CREATE TABLE d (c int REFERENCES c)",
        "ALTER TABLE p ALTER n TYPE bigint",
        "ALTER DOMAIN amount ADD CHECK (VALUE > 0)",
        "ALTER SEQUENCE c_id_seq RESTART 100",
        "BEGIN; LOCK c IN SHARE MODE; COMMIT",
    ] {
        must(&mut writer, "BEGIN; INSERT INTO c (p) VALUES (1)").await;
        let commit = must(&mut writer, "INSERT INTO c (p) VALUES (2); COMMIT");
        after_wait(&grid, &mut admin, change, commit).await.unwrap_or_else(|failure| panic!("{change}: {failure}"));
    }
    assert_eq!(writer.number("SELECT count(*) FROM c WHERE p IN (1, 2)").await.unwrap(), 14);

    must(&mut admin.0, "BEGIN; TRUNCATE c, d").await;
    must(&mut late.0, "BEGIN; UPDATE p SET n = 1 WHERE id = 5").await;
    after_wait(&grid, &mut late, "INSERT INTO c (p) VALUES (3)", must(&mut admin.0, "COMMIT")).await.unwrap();
    assert_eq!(writer.refused("SET lock_timeout = '20ms'; DROP TABLE c CASCADE").await, "55P03");
    let cancel = async {
        let locks = "SELECT string_agg(concat(mode, ' ', granted), ', ' ORDER BY mode) FROM pg_locks \
            WHERE locktype = 'relation' AND relation = 'c'::regclass";
        assert_eq!(writer.value(locks).await.unwrap(), "AccessExclusiveLock f, RowExclusiveLock t");
        must(&mut writer, "SELECT pg_cancel_backend(pid) FROM pg_locks WHERE NOT granted").await;
    };
    let cancelled = after_wait(&grid, &mut admin, "ALTER TABLE c DROP note", cancel).await;
    assert_eq!(cancelled.unwrap_err().code(), Some("57014"));
    must(&mut writer, "INSERT INTO c (p) VALUES (4)").await;
    must(&mut late.0, "COMMIT").await;
    assert_eq!(writer.number("SELECT sum(p) FROM c").await.unwrap(), 7);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exclusive_ddl_and_readers_wait_for_each_other() {
    let more = "CREATE TABLE log (n int) PARTITION BY LIST (n); CREATE TABLE log1 PARTITION OF log FOR VALUES IN (1);
        CREATE TABLE log2 PARTITION OF log FOR VALUES IN (2); INSERT INTO log VALUES (1), (2)";
    let grid = start(Options { instances: 2, managers: Some(1), k: 1, ..Options::default() }, more).await;
    let (mut reader, mut admin, mut late) = (grid.session(1), connect(&grid, 2).await, connect(&grid, 1).await);
    let read = "BEGIN; SELECT FROM p; SELECT FROM c; SELECT FROM log";
    for change in ["ALTER TABLE p ADD CHECK (n >= 0)", "TRUNCATE p CASCADE", "TRUNCATE log1", "BEGIN; LOCK c; COMMIT"] {
        must(&mut reader, read).await;
        // A reader that then writes bypasses the DDL that waits for it.
        let commit = must(&mut reader, "UPDATE p SET n = 1; DELETE FROM c; COMMIT");
        after_wait(&grid, &mut admin, change, commit).await.unwrap_or_else(|failure| panic!("{change}: {failure}"));
    }

    must(&mut reader, read).await;
    must(&mut admin.0, "CREATE INDEX ON c (p); ALTER TABLE c ADD FOREIGN KEY (a) REFERENCES p").await;
    must(&mut admin.0, "ALTER TABLE c DISTRIBUTE BY HASH").await;
    let mode = "SELECT mode FROM pg_locks WHERE relation = 'c'::regclass";
    assert_eq!(admin.0.value(mode).await.unwrap(), "AccessShareLock");
    assert_eq!(admin.0.refused("SET LOCAL lock_timeout = '20ms'; DROP TABLE c").await, "55P03");
    let detach = "ALTER TABLE log DETACH PARTITION log2 CONCURRENTLY";
    let commit = async {
        assert_eq!(late.0.number("SELECT count(*) FROM log").await.unwrap(), 0);
        must(&mut reader, "COMMIT").await;
    };
    after_wait(&grid, &mut admin, detach, commit).await.unwrap();

    let reload = "BEGIN; TRUNCATE log2; INSERT INTO log2 VALUES (7)";
    must(&mut admin.0, reload).await;
    for passes in ["SET LOCAL quorate.table_locks = writers", "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ"] {
        must(&mut reader, &format!("BEGIN; {passes}")).await;
        assert_eq!(reader.number("SELECT n FROM log2").await.unwrap(), 2);
        must(&mut reader, "COMMIT").await;
    }
    after_wait(&grid, &mut late, "SELECT 1 / (n - 2) FROM log2", must(&mut admin.0, "COMMIT")).await.unwrap();
    must(&mut reader, "SET quorate.table_locks = writers; BEGIN; SELECT FROM log2").await;
    must(&mut admin.0, "DROP TABLE log2").await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn share_mode_admits_for_update_but_no_write() {
    const LOCK_ROW: &str = "SELECT FROM shared WHERE id = 1 FOR UPDATE";
    let table = "CREATE TABLE shared (id int PRIMARY KEY, n int); INSERT INTO shared VALUES (1, 0), (2, 0)";
    let grid = start(Options::slow_elections(), table).await;
    let (mut sharer, mut locker) = (grid.session(1), connect(&grid, 2).await);
    must(&mut locker.0, &format!("BEGIN; {LOCK_ROW}")).await;
    must(&mut sharer, "BEGIN; LOCK shared IN SHARE MODE NOWAIT").await;
    grid.admin().must("dbSwitch demo localhost.instance3").await;
    must(&mut locker.0, "SELECT FROM shared FOR UPDATE NOWAIT").await;
    after_wait(&grid, &mut locker, "UPDATE shared SET n = 1; COMMIT", must(&mut sharer, "COMMIT")).await.unwrap();

    must(&mut sharer, "BEGIN; LOCK shared IN SHARE ROW EXCLUSIVE MODE").await;
    let serializable = "BEGIN ISOLATION LEVEL SERIALIZABLE; UPDATE shared SET n = 2 WHERE id = 1; COMMIT";
    after_wait(&grid, &mut locker, serializable, must(&mut sharer, "COMMIT")).await.unwrap();

    must(&mut sharer, "BEGIN; LOCK shared IN EXCLUSIVE MODE").await;
    after_wait(&grid, &mut locker, LOCK_ROW, must(&mut sharer, "COMMIT")).await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_routine_that_has_committed_waits_for_an_advisory_lock() {
    let grid = start(Options { instances: 1, managers: Some(1), k: 1, ..Options::default() }, "").await;
    let (mut holder, mut runner) = (grid.session(1), connect(&grid, 1).await);
    must(&mut holder, "SELECT pg_advisory_lock(1)").await;
    let with_timeout = "DO $$ BEGIN COMMIT; SET LOCAL lock_timeout = '20ms';
        BEGIN PERFORM pg_advisory_lock(1); EXCEPTION WHEN lock_not_available THEN INSERT INTO c (p) VALUES (1); END;
        END $$";
    must(&mut runner.0, with_timeout).await;
    let without_timeout = "DO $$ BEGIN INSERT INTO c (p) VALUES (2); COMMIT;
        PERFORM pg_advisory_xact_lock(1); INSERT INTO c (p) VALUES (4); END $$";
    after_wait(&grid, &mut runner, without_timeout, must(&mut holder, "SELECT pg_advisory_unlock(1)")).await.unwrap();
    assert_eq!(holder.number("SELECT sum(p) FROM c WHERE pg_try_advisory_lock(1)").await.unwrap(), 7);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_holder_of_an_advisory_lock_bypasses_ddl_that_waits_for_it() {
    let grid = start(Options { instances: 2, managers: Some(1), k: 1, ..Options::default() }, "").await;
    let (mut waiter, mut admin, mut holder) = (connect(&grid, 1).await, connect(&grid, 2).await, grid.session(2));
    must(&mut holder, "SELECT pg_advisory_lock(1)").await;
    must(&mut waiter.0, "BEGIN; UPDATE p SET n = 1 WHERE id = 1").await;
    let writers = async {
        let pass = must(&mut holder, "BEGIN; UPDATE p SET n = 2 WHERE id = 2; COMMIT; SELECT pg_advisory_unlock(1)");
        after_wait(&grid, &mut waiter, "SELECT pg_advisory_xact_lock(1); COMMIT", pass).await.unwrap();
    };
    after_wait(&grid, &mut admin, "ALTER TABLE p ADD a int", writers).await.unwrap();
    assert_eq!(holder.number("SELECT sum(n) FROM p").await.unwrap(), 3);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_that_only_locks_rows_bypasses_trigger_ddl_until_it_writes() {
    let more = "CREATE TABLE seen (op text); INSERT INTO c (p) VALUES (1), (2), (3);
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN INSERT INTO seen VALUES (TG_OP); RETURN NULL; END'";
    let grid = start(Options { instances: 2, managers: Some(1), k: 1, ..Options::default() }, more).await;
    let (mut locker, mut admin) = (connect(&grid, 1).await, connect(&grid, 2).await);
    let lock = "BEGIN; SELECT FROM c WHERE id = 1 FOR UPDATE";
    let trigger = |op| format!("CREATE TRIGGER on_{op} AFTER {op} ON c FOR EACH ROW EXECUTE FUNCTION note()");

    must(&mut locker.0, lock).await;
    must(&mut admin.0, &format!("{}; CREATE TABLE d (c int REFERENCES c)", trigger("insert"))).await;
    must(&mut admin.0, "CREATE INDEX ON c (p)").await;
    let commit = must(&mut locker.0, "UPDATE p SET n = 1 WHERE id = 9; COMMIT");
    after_wait(&grid, &mut admin, "ALTER TABLE c ADD note text", commit).await.unwrap();

    // The second write reaches the table through a cascade.
    for (op, write) in [("update", "UPDATE c SET a = 1 WHERE id = 1"), ("delete", "DELETE FROM p WHERE id = 2")] {
        must(&mut admin.0, &format!("BEGIN; {}", trigger(op))).await;
        must(&mut locker.0, lock).await;
        after_wait(&grid, &mut locker, write, must(&mut admin.0, "COMMIT")).await.unwrap();
        must(&mut locker.0, "COMMIT").await;
    }
    assert_eq!(admin.0.value("SELECT string_agg(op, ' ' ORDER BY op) FROM seen").await.unwrap(), "DELETE UPDATE");

    // Transactions that queue for LOCK TABLE do not hold up the first of them, and ANALYZE queues too.
    let (mut holder, mut analyzer) = (grid.session(1), connect(&grid, 1).await);
    must(&mut holder, "BEGIN; LOCK c IN ACCESS SHARE MODE; LOCK c IN SHARE MODE").await;
    must(&mut analyzer.0, "ANALYZE (SKIP_LOCKED) c").await;
    must(&mut locker.0, "BEGIN; SELECT 1").await;
    let analyze = async {
        let upgrade = must(&mut holder, "LOCK c; COMMIT");
        after_wait(&grid, &mut locker, "LOCK c; COMMIT", upgrade).await.unwrap();
    };
    after_wait(&grid, &mut analyzer, "ANALYZE c", analyze).await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deadlocks_are_broken_and_a_dead_gateway_blocks_no_session() {
    let mut grid = start(Options::default(), "CREATE TABLE q (id int)").await;
    let (mut first, mut admin, mut second) = (connect(&grid, 1).await, connect(&grid, 2).await, grid.session(3));

    // The second writer passes the ALTER, which waits for the first, which waits for the second.
    must(&mut first.0, "BEGIN; INSERT INTO q VALUES (1)").await;
    must(&mut second, "BEGIN; UPDATE p SET n = 1 WHERE id = 1").await;
    let writers = async {
        let pass = must(&mut second, "INSERT INTO q VALUES (2); COMMIT");
        after_wait(&grid, &mut first, "UPDATE p SET n = 2 WHERE id = 1; COMMIT", pass).await.unwrap();
    };
    after_wait(&grid, &mut admin, "ALTER TABLE q ADD a int", writers).await.unwrap();

    must(&mut admin.0, "BEGIN; ALTER TABLE q ADD b int").await;
    must(&mut second, "BEGIN; INSERT INTO c (p) VALUES (1)").await;
    let closing = must(&mut second, "INSERT INTO q VALUES (3); COMMIT");
    let victim = after_wait(&grid, &mut admin, "ALTER TABLE c ADD b int", closing).await;
    assert_eq!(victim.unwrap_err().code(), Some("40P01"));
    must(&mut admin.0, "ROLLBACK").await;

    must(&mut second, "BEGIN; TRUNCATE q; INSERT INTO c (p) VALUES (2)").await;
    let mut statements = std::pin::pin!(async {
        tokio::join!(must(&mut first.0, "INSERT INTO q VALUES (4)"), must(&mut admin.0, "ALTER TABLE c ADD b int"))
    });
    tokio::select! {
        _ = &mut statements => panic!("the statements did not wait"),
        () = async { await_lock_wait(&grid, first.1).await; await_lock_wait(&grid, admin.1).await } => {}
    }
    grid.kill(3);
    statements.await;
    grid.restart(3);
    grid.settled().await;
    assert_eq!(grid.session(1).number("SELECT sum(id) FROM q").await.unwrap(), 10);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn online_changes_wait_for_a_writer_without_stalling_others() {
    let options = Options { instances: 2, managers: Some(1), k: 1, replica_sets: 2, ..Options::default() };
    let mut grid = start(options, "").await;
    grid.add_until_up(&[1]).await;
    let (mut writer, mut other, mut admin) = (grid.session(1), grid.session(2), connect(&grid, 2).await);
    must(&mut writer, "BEGIN; INSERT INTO c (p) VALUES (1)").await;
    let writes = async {
        must(&mut other, "INSERT INTO c (p) VALUES (2)").await;
        must(&mut writer, "COMMIT").await;
    };
    after_wait(&grid, &mut admin, "CREATE INDEX ON c (p)", writes).await.unwrap();

    must(&mut other, "CREATE TABLE big (id int PRIMARY KEY); CREATE TABLE heir () INHERITS (big)").await;
    must(&mut other, "INSERT INTO big SELECT generate_series(1, 600)").await;
    must(&mut writer, "BEGIN; INSERT INTO big VALUES (601)").await;
    let writes = async {
        must(&mut other, "INSERT INTO big VALUES (602)").await;
        must(&mut writer, "COMMIT").await;
    };
    after_wait(&grid, &mut admin, "ALTER TABLE big DUPLICATE", writes).await.unwrap();
    assert_eq!(other.number("SELECT count(*) FROM big").await.unwrap(), 602);

    let (mut moving, mut rows) = (Box::pin(grid.admin().must("dbDistribute demo -add localhost.instance3 -apply")), 2);
    // Some block is open at every moment.
    let mut sessions = [writer, other];
    must(&mut sessions[0], "BEGIN; INSERT INTO c (p) VALUES (1)").await;
    while futures::poll!(&mut moving).is_pending() {
        let [open, next] = &mut sessions;
        tokio::join!(
            must(next, "BEGIN; INSERT INTO c (p) VALUES (1)"),
            must(open, "INSERT INTO c (p) VALUES (1); COMMIT")
        );
        sessions.swap(0, 1);
        rows += 2;
    }
    drop(moving);
    must(&mut sessions[0], "COMMIT").await;
    assert_eq!(grid.session(3).number("SELECT count(*) FROM c WHERE p > 0").await.unwrap(), rows + 1);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_commits_although_it_began_before_the_outcome_of_earlier_ddl_reached_its_replica_set() {
    let options =
        Options { instances: 4, managers: Some(1), k: 1, replica_sets: 2, proxied: true, ..Options::default() };
    let grid = start(options, "CREATE TABLE t (id int PRIMARY KEY) DISTRIBUTE BY HASH (id)").await;
    // Instance 4 has no element, so its commits validate catalog rows without reading them. It loads the catalog from
    // the replica set on instance 1.
    let mut writers = Vec::from_iter((0..8).map(|_| grid.session(4)));
    join_all(writers.iter_mut().map(|writer| must(writer, "SELECT 1"))).await;
    // DDL does not wait this long for instance 2, where its outcome is still under way when it returns.
    grid.network().set(1, 2, Link::Open(Duration::from_millis(800)));
    must(&mut grid.session(1), "ALTER TABLE t ADD note text").await;
    let write = async |(id, writer): (usize, &mut Session)| {
        must(writer, &format!("BEGIN; INSERT INTO t VALUES ({id})")).await;
        must(writer, "COMMIT").await;
    };
    join_all(writers.iter_mut().enumerate().map(write)).await;
    grid.network().set(1, 2, Link::Open(Duration::ZERO));
    assert_eq!(writers[0].number("SELECT count(*) FROM t").await.unwrap(), 8);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_index_build_neither_waits_for_a_writer_nor_fails_it() {
    const SLOW: &str = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 2000);
        CREATE FUNCTION slow(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql
            AS 'BEGIN FOR i IN 1..n * 100000 LOOP END LOOP; RETURN n; END'";
    let grid = start(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }, SLOW).await;
    let becomes = async |query: &str, expected: i64| {
        eventually(query, Duration::from_secs(60), || async {
            ensure!(grid.session(1).number(query).await? == expected);
            Ok(())
        })
        .await;
    };
    let (mut writer, (mut admin, process_id)) = (grid.session(1), connect(&grid, 1).await);
    let (code, ()) = tokio::join!(admin.refused("CREATE INDEX by_slow ON t (slow(id))"), async {
        becomes("SELECT count(*) FROM pg_stat_progress_create_index", 1).await;
        must(&mut writer, "BEGIN; INSERT INTO t VALUES (0)").await;
        must(&mut grid.session(1), &format!("SELECT pg_cancel_backend({process_id})")).await;
    });
    assert_eq!(code, "57014");
    must(&mut writer, "COMMIT").await;
    becomes("SELECT count(*) FROM pg_stat_progress_create_index", 0).await;
    becomes("SELECT count(*) FROM pg_class WHERE relname = 'by_slow'", 0).await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn upserts_in_one_order_and_table_locks_beside_inserts_do_not_deadlock() {
    let grid = start(Options::default(), "CREATE TABLE tag (id serial PRIMARY KEY, name int UNIQUE, n int)").await;
    let client = async |number: usize| {
        let mut session = grid.session(1 + number % 3);
        for round in 0..4 {
            let names = format!("SELECT {round} * 100 + {number} + i, 1 FROM generate_series(1, 10) i");
            let upsert = format!("INSERT INTO tag (name, n) {names} ON CONFLICT (name) DO UPDATE SET n = tag.n + 1");
            let insert = "INSERT INTO c (p) VALUES (1)";
            let first = if number < 2 { "LOCK c IN SHARE ROW EXCLUSIVE MODE" } else { "SELECT 1" };
            for sql in
                ["BEGIN", "SELECT 1", &upsert, "COMMIT", "BEGIN", "SELECT 1", first, insert, insert, insert, "COMMIT"]
            {
                must(&mut session, sql).await;
            }
        }
    };
    join_all((0..5).map(client)).await;
    let counts = "SELECT concat((SELECT sum(n) FROM tag), ' ', (SELECT count(*) FROM c))";
    assert_eq!(grid.session(1).value(counts).await.unwrap(), "200 60");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn parent_rows_stay_locked_beyond_the_key_share_limit_in_moves_and_at_deferred_checks() {
    // Long keys reach the limits of a replica set's key shares with few rows.
    let key = |number: &str| format!("repeat('k', 2000) || {number}");
    let more = format!(
        "CREATE TABLE wide (k text PRIMARY KEY); CREATE TABLE of_wide (k text REFERENCES wide ON DELETE CASCADE);
        INSERT INTO wide SELECT {} FROM generate_series(1, 1400) i;
        CREATE TABLE part (id int) PARTITION BY LIST (id); CREATE TABLE part1 PARTITION OF part FOR VALUES IN (1);
        CREATE TABLE part2 PARTITION OF part FOR VALUES IN (2); INSERT INTO part VALUES (1);
        CREATE TABLE late (id int PRIMARY KEY, p int REFERENCES p INITIALLY DEFERRED); INSERT INTO late VALUES (1, 9)",
        key("i")
    );
    let grid = start(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }, &more).await;
    let (mut holder, mut waiter) = (grid.session(1), connect(&grid, 1).await);
    for (checked, parent) in [(200, "1399"), (1300, "1400")] {
        let children = format!("INSERT INTO of_wide SELECT {} FROM generate_series(1, {checked}) i", key("i"));
        must(&mut holder, &format!("BEGIN; {children}; INSERT INTO of_wide VALUES ({})", key(parent))).await;
        let lock = format!("SELECT FROM wide WHERE k = {} FOR UPDATE", key(parent));
        after_wait(&grid, &mut waiter, &lock, must(&mut holder, "COMMIT")).await.unwrap();
    }

    must(&mut holder, "BEGIN; SELECT FROM part FOR KEY SHARE").await;
    after_wait(&grid, &mut waiter, "UPDATE part SET id = 2", must(&mut holder, "COMMIT")).await.unwrap();

    must(&mut holder, "BEGIN; DELETE FROM late").await;
    must(&mut waiter.0, "BEGIN; DELETE FROM p WHERE id = 9").await;
    after_wait(&grid, &mut waiter, "COMMIT", must(&mut holder, "COMMIT")).await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_insert_with_a_computed_key_and_the_ddl_of_its_partition_wait_for_each_other_and_for_no_other() {
    let more = "CREATE TABLE part (id int) PARTITION BY LIST (id);
        CREATE TABLE part1 PARTITION OF part FOR VALUES IN (1); CREATE TABLE part2 PARTITION OF part FOR VALUES IN (2)";
    let grid = start(Options::default(), more).await;
    let (mut writer, mut admin) = (connect(&grid, 1).await, connect(&grid, 2).await);
    for (begin, end) in [("", ""), ("BEGIN; SELECT 1;", "; COMMIT")] {
        must(&mut admin.0, "BEGIN; TRUNCATE part1").await;
        must(&mut writer.0, "INSERT INTO part VALUES ((SELECT 2))").await;
        let insert = format!("{begin} INSERT INTO part SELECT generate_series(2, 1, -1) {end}");
        after_wait(&grid, &mut writer, &insert, must(&mut admin.0, "COMMIT")).await.unwrap();
        assert_eq!(admin.0.number("SELECT count(*) FROM part1").await.unwrap(), 1);
    }
    assert_eq!(admin.0.number("SELECT count(*) FROM part2").await.unwrap(), 4);

    // Nothing is retried after a COMMIT in a procedure.
    must(&mut admin.0, "BEGIN; TRUNCATE part1").await;
    let batch = "DO $$ BEGIN INSERT INTO part2 VALUES (2); COMMIT; INSERT INTO part VALUES ((SELECT 1)); END $$";
    after_wait(&grid, &mut writer, batch, must(&mut admin.0, "COMMIT")).await.unwrap();
    assert_eq!(admin.0.number("SELECT count(*) FROM part1").await.unwrap(), 1);

    must(&mut writer.0, "BEGIN; INSERT INTO part VALUES ((SELECT 1))").await;
    must(&mut admin.0, "TRUNCATE part2").await;
    after_wait(&grid, &mut admin, "TRUNCATE part1", must(&mut writer.0, "COMMIT")).await.unwrap();
    assert_eq!(admin.0.number("SELECT count(*) FROM part").await.unwrap(), 0);
    grid.finish().await;
}
