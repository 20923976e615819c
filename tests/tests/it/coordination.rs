//! Coordination between sessions on different gateways: advisory locks, notifications, signals and initial settings.

use std::time::Duration;

use futures::future::join_all;
use quorate_tests::grid::{Grid, SETTLE};
use quorate_tests::sql::{Gateways, Session};
use quorate_tests::wait::eventually;
use tokio::sync::mpsc;
use tokio_postgres::{AsyncMessage, Client, NoTls};

use super::isolation_levels::await_lock_wait;

async fn process_id(session: &mut Session) -> i64 {
    session.number("SELECT pg_backend_pid()").await.unwrap()
}

/// A connection, and the notifications that it gets, as `channel payload`.
async fn connect(grid: &Grid, number: usize, more: &str) -> (Client, mpsc::UnboundedReceiver<String>) {
    let address = format!("host=127.0.0.1 port={} user=ann dbname=demo {more}", grid.gateways().ports[number - 1]);
    let (client, mut connection) = tokio_postgres::connect(&address, NoTls).await.unwrap();
    let (sender, notifications) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Some(Ok(message)) = std::future::poll_fn(|context| connection.poll_message(context)).await {
            if let AsyncMessage::Notification(sent) = message {
                drop(sender.send(format!("{} {}", sent.channel(), sent.payload())));
            }
        }
    });
    (client, notifications)
}

async fn next(notifications: &mut mpsc::UnboundedReceiver<String>) -> String {
    tokio::time::timeout(SETTLE, notifications.recv()).await.expect("a notification comes").expect("the session lives")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_advisory_lock_outlasts_leaders_and_ends_with_its_gateway() {
    let mut grid = Grid::start().await;
    let mut holder = grid.session(1);
    // In every replica set.
    holder.batch("SELECT pg_advisory_lock(i) FROM generate_series(1, 12) i").await.unwrap();
    let free = "SELECT count(*) FILTER (WHERE pg_try_advisory_xact_lock(i)) FROM generate_series(1, 12) i";
    for (killed, asker) in [(2, 3), (3, 2)] {
        grid.kill(killed);
        let count = eventually("it is answered", SETTLE, async || Ok(grid.session(asker).number(free).await?)).await;
        assert_eq!(count, 0);
        grid.restart(killed);
        grid.settled().await;
    }
    let mut waiter = grid.session(2);
    let id = process_id(&mut waiter).await;
    let waiting = tokio::spawn(async move { waiter.batch("SELECT pg_advisory_lock(1)").await.map(|()| waiter) });
    await_lock_wait(&grid, id).await;
    grid.kill(1);
    let waiter = tokio::time::timeout(SETTLE, waiting).await.unwrap().unwrap().unwrap();
    grid.restart(1);
    grid.settled().await;
    // Until instance 3 has reconnected, it cannot query the restarted instance, and leaves the locks to their holder.
    eventually("the other locks are free", SETTLE, async || {
        anyhow::ensure!(grid.session(3).number(free).await? == 11, "they are not");
        Ok(())
    })
    .await;
    drop(waiter);
    grid.session(1).batch("SET lock_timeout = '30s'; SELECT pg_advisory_lock(1)").await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_committed_under_a_lost_advisory_lock() {
    let mut grid = Grid::start().await;
    let mut holder = grid.session(1);
    holder.batch("CREATE TABLE done (who text); SELECT pg_advisory_lock(7)").await.unwrap();
    grid.instance(1).signal("STOP");
    let taken = async || {
        let mut taker = grid.session(2);
        anyhow::ensure!(taker.value("SELECT pg_try_advisory_lock(7)").await? == "t", "it is not");
        Ok(taker)
    };
    let mut taker = eventually("the lock is free", SETTLE, taken).await;
    grid.instance(1).signal("CONT");
    grid.settled().await;
    let failure = holder.batch("INSERT INTO done VALUES ('the first holder')").await.unwrap_err();
    assert!(failure.to_string().contains("an advisory lock was lost"), "{failure}");
    assert_eq!(taker.number("SELECT count(*) FROM done").await.unwrap(), 0);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn advisory_locks_exclude_time_out_and_take_part_in_deadlocks() {
    let grid = Grid::start().await;
    grid.session(1)
        .batch("CREATE TABLE counter (id int PRIMARY KEY, n int); INSERT INTO counter VALUES (1, 0)")
        .await
        .unwrap();
    let count = async |number: usize| {
        let mut session = grid.gateways().session(number);
        for _ in 0..15 {
            session.batch("BEGIN ISOLATION LEVEL READ COMMITTED; SELECT pg_advisory_xact_lock(1)").await.unwrap();
            let n = session.number("SELECT n FROM counter").await.unwrap();
            session.batch(&format!("UPDATE counter SET n = {}; COMMIT", n + 1)).await.unwrap();
        }
    };
    join_all((0..6).map(count)).await;
    let (mut first, mut second) = (grid.session(1), grid.session(2));
    assert_eq!(first.number("SELECT n FROM counter").await.unwrap(), 90);

    first.batch("BEGIN ISOLATION LEVEL READ COMMITTED; SELECT pg_advisory_xact_lock(1)").await.unwrap();
    assert_eq!(second.refused("SET lock_timeout = '20ms'; SELECT pg_advisory_lock(1)").await, "55P03");
    second.batch("BEGIN; UPDATE counter SET n = 0").await.unwrap();
    let (for_row, for_lock) =
        tokio::join!(first.batch("UPDATE counter SET n = 1; COMMIT"), second.refused("SELECT pg_advisory_lock(1)"));
    assert_eq!((for_row.ok(), &for_lock[..]), (Some(()), "40P01"));
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn committed_notifications_arrive_in_the_same_order_at_every_gateway() {
    let mut grid = Grid::start().await;
    let (own, mut own_notifications) = connect(&grid, 2, "").await;
    let (other, mut other_notifications) = connect(&grid, 3, "").await;
    own.batch_execute("CREATE TABLE sent (n int PRIMARY KEY); LISTEN a; LISTEN \"B\"; NOTIFY a, 'first'")
        .await
        .unwrap();
    assert_eq!(own_notifications.try_recv().unwrap(), "a first", "it comes before the answer is complete");
    other.batch_execute("BEGIN; LISTEN unheard; ROLLBACK; LISTEN a").await.unwrap();
    let mut sender = grid.session(1);
    sender.batch("BEGIN; NOTIFY a, 'rolled back'; ROLLBACK; NOTIFY unheard; NOTIFY b").await.unwrap();
    other.batch_execute("BEGIN").await.unwrap();
    sender.batch("BEGIN; NOTIFY a, 'once'; SAVEPOINT s; NOTIFY a, 'taken back'; ROLLBACK TO s; SELECT pg_notify('a', 'once'), pg_notify('B', NULL); COMMIT").await.unwrap();
    assert_eq!([next(&mut own_notifications).await, next(&mut own_notifications).await], ["a once", "B "]);
    other.batch_execute("SELECT 1").await.unwrap();
    assert!(other_notifications.try_recv().is_err(), "not within a transaction");
    other.batch_execute("COMMIT").await.unwrap();
    assert_eq!(next(&mut other_notifications).await, "a once");

    let gateways = grid.gateways();
    let send = async |number: usize| {
        let mut session = gateways.session(number);
        for n in (0..120).filter(|n| n % 3 == number) {
            drop(session.batch(&format!("INSERT INTO sent VALUES ({n}) RETURNING pg_notify('a', n::text)")).await);
        }
    };
    let mut order = Vec::new();
    let kill = async {
        for _ in 0..30 {
            order.push(next(&mut own_notifications).await);
        }
        grid.kill(1);
    };
    tokio::join!(join_all((0..3).map(send)), kill);
    grid.restart(1);
    grid.settled().await;
    let committed = grid.session(2).rows("SELECT 'a ' || n FROM sent ORDER BY 1").await.unwrap();
    grid.session(2).batch("NOTIFY a, 'last'").await.unwrap();
    while order.last().unwrap() != "a last" {
        order.push(next(&mut own_notifications).await);
    }
    for expected in &order {
        assert_eq!(next(&mut other_notifications).await, *expected);
    }
    order.pop();
    order.sort();
    assert_eq!(order, committed.into_iter().map(|row| row[0].clone().unwrap()).collect::<Vec<_>>());

    own.batch_execute("UNLISTEN a; NOTIFY a; NOTIFY \"B\", 'only'").await.unwrap();
    assert_eq!(next(&mut own_notifications).await, "B only");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_of_other_gateways_are_cancelled_and_terminated() {
    let grid = Grid::start().await;
    let (mut holder, mut waiter, mut operator) = (grid.session(1), grid.session(2), grid.session(3));
    let ids = [process_id(&mut holder).await, process_id(&mut waiter).await];
    holder
        .batch("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1); COMMIT; BEGIN; DELETE FROM t")
        .await
        .unwrap();
    for (signal, id, ends) in [("cancel", ids[1], Some("57014")), ("terminate", ids[0], None)] {
        let signalling = async {
            await_lock_wait(&grid, ids[1]).await;
            assert_eq!(
                operator.value(&format!("SELECT pg_blocking_pids({})", ids[1])).await.unwrap(),
                format!("{{{}}}", ids[0])
            );
            operator.value(&format!("SELECT pg_{signal}_backend({id})")).await.unwrap()
        };
        let (waited, signalled) = tokio::join!(waiter.batch("UPDATE t SET id = 2"), signalling);
        assert_eq!((waited.err().as_ref().and_then(|failure| failure.code()), &signalled[..]), (ends, "t"));
    }
    assert_eq!(operator.number("SELECT id FROM t").await.unwrap(), 2);
    assert_eq!(operator.value("SELECT pg_terminate_backend(999)").await.unwrap(), "f");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_isolation_level_is_set_per_database_role_or_connection() {
    let grid = Grid::start().await;
    let level = async |number, more| -> String {
        connect(&grid, number, more).await.0.query_one("SHOW transaction_isolation", &[]).await.unwrap().get(0)
    };
    let everywhere = async |expected: &str| {
        // Sooner than a gateway reads them again by itself.
        eventually("all gateways know", Duration::from_secs(4), async || {
            for number in 1..=3 {
                anyhow::ensure!(level(number, "").await == expected, "not gateway {number}");
            }
            Ok(())
        })
        .await;
    };
    let mut session = grid.session(1);
    session
        .batch("BEGIN; ALTER DATABASE demo SET default_transaction_isolation = 'repeatable read'; ROLLBACK")
        .await
        .unwrap();
    everywhere("serializable").await;
    session.batch("ALTER DATABASE demo SET default_transaction_isolation TO 'read committed'").await.unwrap();
    everywhere("read committed").await;
    session.batch("ALTER ROLE ann SET default_transaction_isolation = 'repeatable read'").await.unwrap();
    everywhere("repeatable read").await;
    assert_eq!(level(2, "options='-c default_transaction_isolation=serializable'").await, "serializable");
    assert_eq!(grid.session(3).value("SHOW transaction_isolation").await.unwrap(), "read committed");
    session.batch("ALTER ROLE ann RESET ALL; ALTER DATABASE demo RESET default_transaction_isolation").await.unwrap();
    everywhere("serializable").await;

    grid.admin().must("dbCreate app -isolation readCommitted -wait").await;
    grid.admin().must("dbOpen app -wait").await;
    let gateways = Gateways { database: "app".to_owned(), ..grid.gateways() };
    assert_eq!(gateways.session(1).value("SHOW transaction_isolation").await.unwrap(), "read committed");
    grid.finish().await;
}
