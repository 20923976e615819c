//! A transaction that has taken a lock by a locking clause or LOCK TABLE commits only if the lock has lasted.

use std::cell::Cell;
use std::time::{Duration, Instant};

use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::sql::Session;
use quorate_tests::wait::Stalls;

use crate::isolation_levels::await_lock_wait;

pub(super) const SCHEMA: &str = "ALTER DATABASE demo SET default_transaction_isolation = 'read committed';
    CREATE TABLE m (id int PRIMARY KEY); INSERT INTO m SELECT generate_series(0, 99);
    CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT generate_series(0, 99), 0";

/// Instance 1 leads all replica sets.
async fn start(replica_sets: u32) -> Grid {
    let grid = Grid::start_with(Options { replica_sets, ..Options::slow_elections() }).await;
    grid.admin().must("dbSwitch demo localhost.instance1").await;
    grid.session(1).batch(SCHEMA).await.unwrap();
    grid
}

async fn must(session: &mut Session, sql: &str) {
    session.batch(sql).await.unwrap_or_else(|failure| panic!("{sql}: {failure}"));
}

async fn must_have_lost_its_lock(session: &mut Session, sql: &str) {
    let ended = session.batch("COMMIT").await;
    let is_right =
        ended.as_ref().is_err_and(|it| it.code() == Some("40001") && it.to_string().contains("may have lost a row"));
    assert!(is_right, "{sql}: {ended:?}");
}

/// Opens a block for each kind of explicit lock. Isolation levels take turns, and so do no write, a write of one row,
/// and a write to all replica sets.
pub(super) async fn open_holders(grid: &Grid, gateway: usize) -> Vec<(Session, String)> {
    let rows = ["UPDATE", "NO KEY UPDATE", "SHARE", "KEY SHARE", "UPDATE SKIP LOCKED", "UPDATE NOWAIT"];
    let rows = rows.map(|mode| format!("SELECT FROM m WHERE id = $ FOR {mode}"));
    let tables = ["ACCESS SHARE", "ROW EXCLUSIVE", "SHARE", "ACCESS EXCLUSIVE"];
    let tables = tables.map(|mode| format!("LOCK TABLE g$ IN {mode} MODE"));
    let levels = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
    let writes = ["", "UPDATE t SET n = 1 WHERE id = $", "INSERT INTO t SELECT $ * 100 + generate_series(100, 109), 1"];
    let (mut blocks, mut admin) = (Vec::new(), grid.session(gateway));
    for (kind, lock) in rows.iter().chain(&tables).enumerate() {
        for (turn, level) in levels.iter().enumerate() {
            let (number, write) = (blocks.len().to_string(), writes[(kind + turn) % writes.len()]);
            if lock.starts_with("LOCK") {
                must(&mut admin, &format!("CREATE TABLE IF NOT EXISTS g{number} (id int PRIMARY KEY)")).await;
            }
            blocks.push(format!("BEGIN ISOLATION LEVEL {level}; {lock}; {write}").replace('$', &number));
        }
    }
    let mut holders = Vec::new();
    for sql in blocks {
        let mut session = grid.session(gateway);
        must(&mut session, &sql).await;
        holders.push((session, sql));
    }
    holders
}

pub(super) async fn all_must_have_lost_their_locks(holders: Vec<(Session, String)>) {
    for (mut session, sql) in holders {
        must_have_lost_its_lock(&mut session, &sql).await;
    }
}

pub(super) async fn all_must_commit(holders: Vec<(Session, String)>) {
    for (mut session, sql) in holders {
        session.batch("COMMIT").await.unwrap_or_else(|failure| panic!("{sql}: {failure}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_explicit_lock_that_dies_with_its_leader_fails_the_commit() {
    let mut grid = start(2).await;
    must(&mut grid.session(2), "CREATE TABLE released (id int)").await;
    let mut holders = open_holders(&grid, 2).await;
    // The lock is known from the UPDATE, so the locking clause could do without a request.
    let again = "BEGIN; UPDATE t SET n = 1 WHERE id = 98; SELECT FROM t WHERE id = 98 FOR NO KEY UPDATE";
    let (mut relocker, mut released) = (grid.session(2), grid.session(2));
    must(&mut relocker, again).await;
    holders.push((relocker, again.to_owned()));
    must(&mut released, "BEGIN; UPDATE t SET n = 7 WHERE id = 99; SAVEPOINT s").await;
    must(&mut released, "SELECT FROM m WHERE id = 99 FOR UPDATE; LOCK TABLE released; ROLLBACK TO s").await;

    grid.kill(1);
    all_must_have_lost_their_locks(holders).await;
    must(&mut released, "COMMIT").await;
    assert_eq!(released.number("SELECT sum(n) FROM t").await.unwrap(), 7);
    grid.restart(1);
    grid.settled().await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_move_fails_only_the_holder_whose_locks_are_too_large_to_move() {
    let grid = start(1).await;
    let mut large = grid.session(2);
    must(&mut large, "CREATE TABLE wide (k text PRIMARY KEY)").await;
    must(&mut large, "INSERT INTO wide SELECT i || repeat('k', 2000) FROM generate_series(1, 4400) i").await;
    let holders = open_holders(&grid, 2).await;
    let lock_9_mib = "BEGIN; SELECT count(*) FROM (SELECT FROM wide FOR UPDATE) locked";
    must(&mut large, lock_9_mib).await;
    grid.admin().must("dbSwitch demo localhost.instance3").await;
    all_must_commit(holders).await;
    must_have_lost_its_lock(&mut large, lock_9_mib).await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_stall_keeps_a_lock_and_a_long_one_fails_its_holder() {
    const STALL: Duration = Duration::from_millis(1500);
    const LOCK: &str = "BEGIN; SELECT FROM m WHERE id = 1 FOR UPDATE";
    let mut grid = start(1).await;
    let (mut stalled, mut other) = (grid.session(2), grid.session(3));
    let other_id = other.number("SELECT pg_backend_pid()").await.unwrap();
    let overtake = format!("{LOCK}; UPDATE t SET n = n + 10 WHERE id = 1; COMMIT");

    must(&mut stalled, LOCK).await;
    let stall = async {
        await_lock_wait(&grid, other_id).await;
        let stalls = Stalls::watch();
        grid.instance(2).signal("STOP");
        tokio::time::sleep(STALL).await;
        grid.instance(2).signal("CONT");
        (stalled.batch("UPDATE t SET n = 1 WHERE id = 1; COMMIT").await, stalls.total())
    };
    let ((), (ended, machine_stalls)) = tokio::join!(must(&mut other, &overtake), stall);
    // An overloaded machine may have made it a long stall.
    assert!(ended.is_ok() || machine_stalls > Duration::from_secs(1), "{ended:?}");
    let counted = if ended.is_ok() { 11 } else { 10 };
    assert_eq!(other.number("SELECT n FROM t WHERE id = 1").await.unwrap(), counted);

    must(&mut stalled, &format!("ROLLBACK; {LOCK}")).await;
    grid.instance(2).signal("STOP");
    let overtaken = tokio::time::timeout(SETTLE, other.batch(&overtake)).await;
    grid.instance(2).signal("CONT");
    overtaken.expect("the locks of a silent gateway are dropped").unwrap();
    must(&mut stalled, "UPDATE t SET n = 1 WHERE id = 1").await;
    must_have_lost_its_lock(&mut stalled, LOCK).await;
    assert_eq!(other.number("SELECT n FROM t WHERE id = 1").await.unwrap(), counted + 10);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_locks_of_a_killed_gateway_expire_sooner_than_those_of_a_stalled_one() {
    const LIMIT: Duration = Duration::from_millis(2500);
    const ROUNDS_MAX: usize = 5;
    let mut grid = start(1).await;
    let (lock, mut waiter) = ("SELECT FROM m WHERE id = 1 FOR UPDATE", grid.session(3));
    // One quick round is proof enough, and a busy machine may slow some down.
    for _ in 0..ROUNDS_MAX {
        let mut holder = grid.session(2);
        must(&mut holder, &format!("BEGIN; {lock}")).await;
        let killed = Instant::now();
        grid.kill(2);
        must(&mut waiter, lock).await;
        let was_quick = killed.elapsed() < LIMIT;
        grid.restart(2);
        grid.settled().await;
        if was_quick {
            return grid.finish().await;
        }
    }
    panic!("the locks always outlasted their gateway by {LIMIT:?}");
}

/// The stalls are too short for the leader to drop the owner's locks, and only the block keeps FOR SHARE out.
#[tokio::test(flavor = "multi_thread")]
async fn bypassing_the_table_lock_of_a_slow_host_fails_its_owner() {
    let mut grid = start(1).await;
    let (mut owner, mut waiter) = (grid.session(2), grid.session(3));
    let lock = "BEGIN; LOCK TABLE m; UPDATE t SET n = 1 WHERE id = 1";
    must(&mut owner, lock).await;
    let stalling = async {
        for (signal, ms) in [("STOP", 900), ("CONT", 100)].repeat(60) {
            grid.instance(2).signal(signal);
            tokio::time::sleep(Duration::from_millis(ms)).await;
        }
    };
    tokio::select! {
        () = must(&mut waiter, "BEGIN; SELECT FROM m WHERE id = 1 FOR SHARE") => {}
        () = stalling => panic!("the waiter still waits"),
    }
    grid.instance(2).signal("CONT");
    must_have_lost_its_lock(&mut owner, lock).await;
    must(&mut waiter, "COMMIT").await;
    grid.finish().await;
}

/// No lock at a leader makes the two conflict, and a gateway that does not respond for two seconds is skipped.
#[tokio::test(flavor = "multi_thread")]
async fn lock_table_bypasses_for_share_on_a_stalled_host_only_once_that_cannot_commit() {
    let mut grid = start(1).await;
    let (mut sharer, mut owner) = (grid.session(2), grid.session(3));
    let share = "BEGIN; SELECT FROM m WHERE id = 1 FOR SHARE";
    must(&mut sharer, share).await;
    grid.instance(2).signal("STOP");
    let locked = tokio::time::timeout(SETTLE, owner.batch("BEGIN; LOCK TABLE m")).await;
    grid.instance(2).signal("CONT");
    locked.expect("a silent gateway is skipped").unwrap();
    must_have_lost_its_lock(&mut sharer, share).await;
    must(&mut owner, "COMMIT").await;
    grid.finish().await;
}

/// Each stall outlasts a request to the gateway, but is too short for the leader to drop its locks.
#[tokio::test(flavor = "multi_thread")]
async fn lock_table_does_not_pass_for_share_on_a_host_that_stalls_twice() {
    let mut grid = start(1).await;
    let (mut sharer, mut owner) = (grid.session(2), grid.session(3));
    must(&mut sharer, "BEGIN; SELECT FROM m WHERE id = 1 FOR SHARE").await;
    let has_locked = Cell::new(false);
    grid.instance(2).signal("STOP");
    let locking = async {
        must(&mut owner, "BEGIN; LOCK TABLE m").await;
        has_locked.set(true);
    };
    let stalling = async {
        for (ms, signal) in [(2200, "CONT"), (1100, "STOP"), (2450, "CONT")] {
            tokio::time::sleep(Duration::from_millis(ms)).await;
            grid.instance(2).signal(signal);
        }
        let was_passed = has_locked.get();
        let ended = sharer.batch("COMMIT").await;
        assert!(!was_passed || ended.is_err(), "two transactions held conflicting locks, and both commit");
    };
    tokio::join!(locking, stalling);
    must(&mut owner, "COMMIT").await;
    grid.finish().await;
}

/// Of the tables in slot 0, some have their gates in the replica set that is down. Of those with homes all over the
/// slots, some have both their rows and their gates there.
#[tokio::test(flavor = "multi_thread")]
async fn readers_bypass_the_ddl_of_a_silent_host_whose_replica_set_is_down() {
    let options = Options { instances: 4, managers: Some(1), dedicated: true, k: 1, ..Options::default() };
    let mut grid = Grid::start_with(options).await;
    let (home, other) = (grid.leader(1).await, grid.leader(3).await);
    must(&mut grid.session(home), "ALTER DATABASE demo PLACEMENT auto").await;
    let (mut reader, mut owner) = (grid.session(home), grid.session(other));
    let tables = Vec::from_iter((0..52).map(|number| format!("t{number}")));
    for (number, table) in tables.iter().enumerate() {
        let slot = number.saturating_sub(11) * 101;
        must(&mut reader, &format!("CREATE TABLE {table} (id int) DISTRIBUTE BY HOME ({slot})")).await;
    }
    must(&mut reader, "INSERT INTO t0 VALUES (1)").await;
    must(&mut owner, &format!("BEGIN ISOLATION LEVEL READ COMMITTED; TRUNCATE {}", tables.join(", "))).await;
    grid.instance(other).signal("STOP");
    must(&mut reader, "BEGIN ISOLATION LEVEL READ COMMITTED").await;
    let counted = tokio::time::timeout(SETTLE, reader.number("SELECT count(*) FROM t0")).await;
    grid.instance(other).signal("CONT");
    assert_eq!(counted.expect("the abandoned block is dropped").unwrap(), 1);
    must(&mut reader, "COMMIT").await;
    grid.finish().await;
}
