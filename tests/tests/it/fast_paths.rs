//! Statements that start at their gateway's own replica, with a lease or without their lock, see and preserve all other
//! transactions' changes (rule 27).

use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::future::join_all;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::proxy::Link;
use quorate_tests::sql::Session;
use quorate_tests::wait::eventually;

const TABLE: &str =
    "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT g, 0 FROM generate_series(1, 20) g";
const READ: &str = "SELECT n FROM t WHERE id = 1";

#[tokio::test(flavor = "multi_thread")]
async fn lease_reads_are_served_locally_and_are_never_stale() {
    let config = "read_lease = true\nreplica_set_timeout = '1s'".to_owned();
    let grid = Grid::start_with(Options { proxied: true, replica_sets: 1, config, ..Options::default() }).await;
    let leader = grid.leader(1).await;
    let follower = leader % 3 + 1;
    let (mut writer, mut reader) = (grid.session(leader), grid.session(follower));
    writer.batch(TABLE).await.unwrap();
    for round in 1..=100 {
        writer.batch("UPDATE t SET n = n + 1 WHERE id = 1").await.unwrap();
        for _ in 0..10 {
            assert_eq!(reader.number(READ).await.unwrap(), round);
        }
    }
    eventually("a read is answered by an instance that is cut off", SETTLE, async || {
        grid.set_all_links(follower, Link::Open(Duration::ZERO));
        let mut reader = grid.session(follower);
        for _ in 0..100 {
            reader.number(READ).await?;
        }
        grid.set_all_links(follower, Link::Refused);
        for _ in 0..10 {
            ensure!(reader.number(READ).await? == 100);
        }
        Ok(())
    })
    .await;
    writer.batch("UPDATE t SET n = -1 WHERE id = 1").await.unwrap();
    assert_eq!(reader.refused(READ).await, "58000");
    grid.set_all_links(follower, Link::Open(Duration::ZERO));
    grid.settled().await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_lease_serves_blocks_without_a_quorum_check_until_it_expires() {
    let config = "read_lease = true\nreplica_set_timeout = '1s'".to_owned();
    let grid = Grid::start_with(Options { proxied: true, replica_sets: 1, config, ..Options::default() }).await;
    grid.session(1).batch(TABLE).await.unwrap();
    let block = format!("BEGIN ISOLATION LEVEL READ COMMITTED; {READ}; SELECT sum(n) FROM t WHERE id < 9; COMMIT");
    let (leader, mut session) = eventually("a leader that is cut off serves a block", SETTLE, async || {
        (1..=3).for_each(|instance| grid.set_all_links(instance, Link::Open(Duration::ZERO)));
        let leader = grid.leader(1).await;
        let mut session = grid.session(leader);
        for _ in 0..50 {
            session.batch("UPDATE t SET n = n + 1 WHERE id = 1").await?;
            session.batch(&block).await?;
        }
        grid.set_all_links(leader, Link::Refused);
        session.batch(&block).await?;
        Ok((leader, session))
    })
    .await;
    eventually("a successor commits", SETTLE, async || {
        Ok(grid.session(leader % 3 + 1).batch("UPDATE t SET n = -1").await?)
    })
    .await;
    // A new session could get 57P03, once the instance has noticed that it is cut off.
    assert_eq!(session.refused(&block).await, "58000");
    grid.set_all_links(leader, Link::Open(Duration::ZERO));
    grid.settled().await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_lease_serves_only_plain_reads_below_serializable_and_only_until_it_expires() {
    let config = "replica_set_timeout = '1s'".to_owned();
    let grid = Grid::start_with(Options { proxied: true, replica_sets: 1, config, ..Options::default() }).await;
    grid.session(1).batch(TABLE).await.unwrap();
    grid.session(1).batch("ALTER DATABASE demo SET quorate.leader_lease = on").await.unwrap();
    let block = |level: &str, sql: &str| format!("BEGIN ISOLATION LEVEL {level}; {sql}; COMMIT");
    let read = block("READ COMMITTED", READ);
    for refused in [
        block("SERIALIZABLE", READ),
        block("READ COMMITTED", &format!("SET LOCAL quorate.leader_lease = off; {READ}")),
        block("READ COMMITTED", &format!("{READ} FOR UPDATE")),
    ] {
        let (leader, mut session) = eventually("a leader that is cut off serves a read", SETTLE, async || {
            (1..=3).for_each(|instance| grid.set_all_links(instance, Link::Open(Duration::ZERO)));
            let leader = grid.leader(1).await;
            let mut session = grid.session(leader);
            for _ in 0..50 {
                session.batch(&read).await?;
            }
            grid.set_all_links(leader, Link::Refused);
            for _ in 0..3 {
                session.batch(&read).await?;
            }
            Ok((leader, session))
        })
        .await;
        assert!(session.batch(&refused).await.is_err(), "{refused}");
        eventually("a successor commits", SETTLE, async || {
            Ok(grid.session(leader % 3 + 1).batch("UPDATE t SET n = n + 1").await?)
        })
        .await;
        assert_eq!(session.refused(&format!("ROLLBACK; {read}")).await, "58000");
        grid.set_all_links(leader, Link::Open(Duration::ZERO));
        grid.settled().await;
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_of_single_rows_through_all_gateways_lose_nothing_and_wait_for_locks() {
    let grid = Grid::start().await;
    let mut holder = grid.session(1);
    holder.batch(TABLE).await.unwrap();
    // Alone at first, so that each finds its own copy behind; then all at once.
    let count = async |gateway: usize| {
        let mut session = grid.session(gateway);
        for step in 0..200 {
            let id = step / 10 + 1;
            let upsert = format!("INSERT INTO t VALUES ({id}, 1) ON CONFLICT (id) DO UPDATE SET n = t.n + 1");
            let update = format!("UPDATE t SET n = n + 1 WHERE id = {id}");
            session.batch(if step % 2 == 0 { &upsert } else { &update }).await.unwrap();
        }
    };
    for gateway in 1..=3 {
        count(gateway).await;
    }
    join_all((1..=3).map(count)).await;
    assert_eq!(holder.value("SELECT min(n) || ' ' || max(n) FROM t").await.unwrap(), "60 60");
    let mut waiter = grid.session(2);
    holder.batch("BEGIN; UPDATE t SET n = 0 WHERE id = 1").await.unwrap();
    waiter.batch("SET lock_timeout = '30s'").await.unwrap();
    for id in 100..200 {
        // A row that was just inserted is found, and a locked one is waited for.
        grid.session(3).batch(&format!("INSERT INTO t VALUES ({id}, 0)")).await.unwrap();
        assert_eq!(waiter.rows(&format!("DELETE FROM t WHERE id = {id} RETURNING n")).await.unwrap().len(), 1);
    }
    waiter.batch("SET lock_timeout = 20").await.unwrap();
    assert_eq!(waiter.refused("UPDATE t SET n = 1 WHERE id = 1").await, "55P03");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_one_row_takes_one_round_trip_to_its_leader_and_a_block_two() {
    let grid = Grid::start_with(Options { proxied: true, replica_sets: 1, ..Options::default() }).await;
    let follower = grid.leader(1).await % 3 + 1;
    let mut session = grid.session(follower);
    session.batch(TABLE).await.unwrap();
    // The leader commits with the third instance, so that only the gateway's own messages are slow.
    let one_way = Duration::from_millis(75);
    grid.set_all_links(follower, Link::Open(one_way));
    let session = tokio::sync::Mutex::new(session);
    for (before, after, trips) in [("", "", 1), ("BEGIN;", "; COMMIT", 2)] {
        eventually("it takes no further round trip", SETTLE, async || {
            let (mut session, mut least) = (session.lock().await, Duration::MAX);
            for id in 1..=5 {
                let began = Instant::now();
                session.batch(&format!("{before} UPDATE t SET n = n + 1 WHERE id = {id} {after}")).await?;
                least = least.min(began.elapsed());
            }
            ensure!(least.as_millis() / (2 * one_way).as_millis() == trips, "{least:?} for {trips}");
            Ok(())
        })
        .await;
    }
    grid.set_all_links(follower, Link::Open(Duration::ZERO));
    grid.finish().await;
}

/// Autocommit statements skip locks, and blocks try all sets at once. Neither may make the other fail or deadlock.
#[tokio::test(flavor = "multi_thread")]
async fn optimistic_statements_and_parallel_locks_fail_no_read_committed_transaction() {
    const ROUNDS: i64 = 25;
    let grid = Grid::start_with(Options { replica_sets: 6, ..Options::default() }).await;
    let schema = "CREATE TABLE p (id int PRIMARY KEY, name int UNIQUE, n int); \
        CREATE TABLE c (id int PRIMARY KEY, p int REFERENCES p ON DELETE CASCADE); CREATE INDEX ON c (p); \
        INSERT INTO p SELECT g, g, 0 FROM generate_series(1, 200) g; \
        INSERT INTO c SELECT g, 101 + g / 3 FROM generate_series(0, 299) g";
    grid.session(1).batch(schema).await.unwrap();
    let client = async |gateway: usize| {
        let mut session = grid.session(gateway);
        session.batch("SET default_transaction_isolation = 'read committed'").await.unwrap();
        for round in 0..ROUNDS {
            let (id, parent) = (round % 8 + 1, 101 + 4 * round);
            for statement in [
                format!("INSERT INTO p VALUES (0, {id}, 0) ON CONFLICT (name) DO UPDATE SET n = p.n + 1"),
                format!("UPDATE p SET n = n + 1 WHERE id = {id}"),
                format!("DELETE FROM p WHERE id = {parent}"),
                format!("DELETE FROM p WHERE id IN ({parent} + 1, {parent} + 2, {parent} + 3)"),
                "BEGIN".to_owned(),
                "SELECT FROM p WHERE id IN (1, 2, 3, 4, 5, 6, 7, 8) FOR UPDATE".to_owned(),
                format!("UPDATE p SET n = n + 1 WHERE id = {id}"),
                "COMMIT".to_owned(),
            ] {
                session.batch(&statement).await.unwrap();
            }
        }
    };
    join_all((1..=3).map(client)).await;
    let mut session = grid.session(1);
    assert_eq!(session.number("SELECT sum(n) FROM p").await.unwrap(), 3 * 3 * ROUNDS);
    assert_eq!(session.number("SELECT count(*) FROM c").await.unwrap(), 0);
    grid.finish().await;
}

/// A READ COMMITTED session, and its process id.
async fn read_committed(grid: &Grid, gateway: usize) -> (Session, i64) {
    let mut session = grid.session(gateway);
    session.batch("SET default_transaction_isolation = 'read committed'").await.unwrap();
    let process_id = session.number("SELECT pg_backend_pid()").await.unwrap();
    (session, process_id)
}

async fn await_blocked_by(grid: &Grid, waiter: i64, holder: i64) {
    eventually("the session waits for the holder", SETTLE, async || {
        let blockers = grid.session(1).value(&format!("SELECT pg_blocking_pids({waiter})")).await?;
        ensure!(blockers == format!("{{{holder}}}"), "it waits for {blockers}");
        Ok(())
    })
    .await;
}

/// Rule 22: a retry after a lock wait would take a new view, and delete a row that came to match during the wait.
#[tokio::test(flavor = "multi_thread")]
async fn an_autocommit_statement_keeps_its_read_view_once_it_has_waited() {
    // For each set, one gateway has no element, and so cannot skip the lock of its first row.
    let grid = Grid::start_with(Options { instances: 4, ..Options::default() }).await;
    let ((mut first, first_id), (mut second, second_id)) =
        (read_committed(&grid, 1).await, read_committed(&grid, 2).await);
    let schema = "CREATE TABLE p (id int PRIMARY KEY, flag bool); \
        CREATE TABLE c (id int PRIMARY KEY, p int REFERENCES p ON DELETE CASCADE, n int); CREATE INDEX ON c (p)";
    first.batch(schema).await.unwrap();
    for gateway in 1..=4 {
        let (mut waiter, waiter_id) = read_committed(&grid, gateway).await;

        // After the wait for its only row, it needs another held lock.
        first.batch("TRUNCATE p, c; INSERT INTO p VALUES (1, true); INSERT INTO c VALUES (1, 1, 0)").await.unwrap();
        first.batch("BEGIN; SELECT FROM p WHERE id = 1 FOR UPDATE").await.unwrap();
        second.batch("BEGIN; SELECT FROM c WHERE id = 1 FOR UPDATE").await.unwrap();
        let (deleted, ()) = tokio::join!(waiter.rows("DELETE FROM p WHERE flag RETURNING id"), async {
            await_blocked_by(&grid, waiter_id, first_id).await;
            first.batch("INSERT INTO p VALUES (3, true); COMMIT").await.unwrap();
            await_blocked_by(&grid, waiter_id, second_id).await;
            second.batch("COMMIT").await.unwrap();
        });
        assert_eq!(deleted.unwrap().len(), 1, "through instance {gateway}");

        // After the wait, it must find children that the holder has added.
        first.batch("TRUNCATE p, c; INSERT INTO p VALUES (1, true), (2, true)").await.unwrap();
        first.batch("BEGIN; SELECT FROM p WHERE id = 2 FOR UPDATE").await.unwrap();
        let (deleted, ()) = tokio::join!(waiter.rows("DELETE FROM p WHERE flag RETURNING id"), async {
            await_blocked_by(&grid, waiter_id, first_id).await;
            let children = "INSERT INTO c SELECT g, 2, 0 FROM generate_series(1, 20) g";
            first.batch(&format!("{children}; INSERT INTO p VALUES (3, true); COMMIT")).await.unwrap();
        });
        assert_eq!(deleted.unwrap().len(), 2, "through instance {gateway}");
        assert_eq!(waiter.number("SELECT count(*) FROM c").await.unwrap(), 0);
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_with_a_stale_read_view_is_retried_without_waiting_for_its_rows() {
    let grid = Grid::start().await;
    let ((mut gate, gate_id), (mut waiter, waiter_id)) =
        (read_committed(&grid, 1).await, read_committed(&grid, 2).await);
    let mut holder = grid.session(3);
    holder.batch(&format!("{TABLE}; UPDATE t SET n = 11 WHERE id = 1")).await.unwrap();
    holder.batch("BEGIN; SELECT FROM t WHERE id = 11 FOR UPDATE").await.unwrap();
    gate.batch("SELECT pg_advisory_lock(1)").await.unwrap();
    waiter.batch("BEGIN; SET LOCAL statement_timeout = '20s'").await.unwrap();
    // The advisory lock stops the statement between its reads in several sets and their validation.
    let update = "UPDATE t SET n = -1 WHERE id = (SELECT max(n) FROM t \
        WHERE id IN (1, 2, 3, 4, 5, 6, 7, 8) AND pg_advisory_xact_lock(1) IS NOT NULL) RETURNING id";
    let (updated, ()) = tokio::join!(waiter.number(update), async {
        await_blocked_by(&grid, waiter_id, gate_id).await;
        gate.batch("UPDATE t SET n = 12 WHERE id = 1").await.unwrap();
        gate.batch("SELECT pg_advisory_unlock(1)").await.unwrap();
    });
    assert_eq!(updated.unwrap(), 12);
    waiter.batch("COMMIT").await.unwrap();
    holder.batch("COMMIT").await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cascade_that_locks_first_takes_no_more_round_trips_at_read_committed() {
    let grid = Grid::start().await;
    let mut session = grid.session(1);
    let schema = "CREATE TABLE p (id int PRIMARY KEY, name int UNIQUE); \
        CREATE TABLE c (id int PRIMARY KEY, p int REFERENCES p ON DELETE CASCADE); CREATE INDEX ON c (p); \
        INSERT INTO p SELECT g, g FROM generate_series(0, 39) g; \
        INSERT INTO c SELECT g, g / 5 FROM generate_series(0, 199) g";
    session.batch(schema).await.unwrap();
    let mut least = [u64::MAX; 2];
    for round in 0..20 {
        let level = ["serializable", "read committed"][round % 2];
        session.batch(&format!("SET default_transaction_isolation = '{level}'")).await.unwrap();
        // Only a statement that names one row skips its lock.
        let explain = format!("EXPLAIN (ANALYZE, FORMAT JSON) DELETE FROM p WHERE id IN ({round}, {})", round + 20);
        let plan: serde_json::Value = serde_json::from_str(&session.value(&explain).await.unwrap()).unwrap();
        least[round % 2] = least[round % 2].min(plan[0]["Round Trips"].as_u64().unwrap());
    }
    assert_eq!(least, [3, 3], "lock the parents, find the children, lock them");
    assert_eq!(session.number("SELECT count(*) FROM c").await.unwrap(), 0);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_condition_on_free_rows_that_are_named_by_key_costs_no_round_trip() {
    let grid = Grid::start().await;
    let (mut session, _) = read_committed(&grid, 1).await;
    session.batch(TABLE).await.unwrap();
    for keys in ["1", "1, 2, 3, 4, 5, 6, 7, 8"] {
        let mut least = [u64::MAX; 2];
        for round in 0..6 {
            let condition = ["", "AND n >= 0"][round % 2];
            let explain = format!("EXPLAIN (ANALYZE, FORMAT JSON) UPDATE t SET n = 1 WHERE id IN ({keys}) {condition}");
            session.batch("BEGIN").await.unwrap();
            let plan: serde_json::Value = serde_json::from_str(&session.value(&explain).await.unwrap()).unwrap();
            least[round % 2] = least[round % 2].min(plan[0]["Round Trips"].as_u64().unwrap());
            session.batch("ROLLBACK").await.unwrap();
        }
        assert_eq!(least[1], least[0], "keys {keys}");
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn conditional_autocommit_updates_of_a_hot_row_all_succeed_below_serializable() {
    const CLIENTS: usize = 12;
    const ROUNDS: usize = 10;
    let grid = Grid::start().await;
    grid.session(1).batch(TABLE).await.unwrap();
    let client = async |number: usize| {
        let (mut session, level) = (grid.session(number % 3 + 1), ["repeatable read", "read committed"][number % 2]);
        session.batch(&format!("SET default_transaction_isolation = '{level}'")).await.unwrap();
        for _ in 0..ROUNDS {
            session.batch("UPDATE t SET n = n + 1 WHERE id = 1 AND n >= 0").await.unwrap();
        }
    };
    join_all((0..CLIENTS).map(client)).await;
    assert_eq!(grid.session(1).number(READ).await.unwrap(), (CLIENTS * ROUNDS) as i64);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_insert_locks_its_key_and_checks_its_parents_in_one_request() {
    let grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    let (mut session, inserter) = read_committed(&grid, grid.leader(1).await % 3 + 1).await;
    let schema = "CREATE TABLE p (id int PRIMARY KEY); CREATE TABLE q (id int PRIMARY KEY); \
        CREATE TABLE c (id int PRIMARY KEY, name text UNIQUE, p int REFERENCES p, q int REFERENCES q); \
        INSERT INTO p VALUES (1), (2); INSERT INTO q VALUES (1); INSERT INTO c VALUES (0, 'first', 1, 1)";
    session.batch(schema).await.unwrap();
    for rows in ["(1, 'a', 1, NULL)", "(1, 'a', 1, 1)", "(1, 'a', 1, 1), (2, 'b', 2, 1), (3, 'c', 1, 1)"] {
        let mut least = u64::MAX;
        for _ in 0..5 {
            session.batch("BEGIN").await.unwrap();
            let plan = session.value(&format!("EXPLAIN (ANALYZE, FORMAT JSON) INSERT INTO c VALUES {rows}")).await;
            let plan: serde_json::Value = serde_json::from_str(&plan.unwrap()).unwrap();
            least = least.min(plan[0]["Round Trips"].as_u64().unwrap());
            session.batch("ROLLBACK").await.unwrap();
        }
        assert_eq!(least, 1, "{rows}");
    }
    for (row, code) in [("(0, 'a', 9, 9)", "23505"), ("(1, 'a', 9, 1)", "23503"), ("(1, 'a', 1, 9)", "23503")] {
        assert_eq!(session.refused(&format!("BEGIN; INSERT INTO c VALUES {row}")).await, code, "{row}");
        session.batch("ROLLBACK").await.unwrap();
    }

    // The parent is held until the end of the transaction, and not during a wait for the key.
    let (mut other, holder) = read_committed(&grid, 1).await;
    session.batch("BEGIN; INSERT INTO c VALUES (1, 'a', 2, 1)").await.unwrap();
    assert_eq!(other.refused("SELECT FROM p WHERE id = 2 FOR UPDATE NOWAIT").await, "55P03");
    session.batch("ROLLBACK").await.unwrap();
    other.batch("BEGIN; INSERT INTO c VALUES (1, 'other', 1, 1)").await.unwrap();
    let removal = async {
        await_blocked_by(&grid, inserter, holder).await;
        other.batch("DELETE FROM c WHERE id = 1; DELETE FROM p WHERE id = 2; COMMIT").await.unwrap();
    };
    let (code, ()) = tokio::join!(session.refused("BEGIN; INSERT INTO c VALUES (1, 'a', 2, 1)"), removal);
    assert_eq!(code, "23503");
    grid.finish().await;
}
