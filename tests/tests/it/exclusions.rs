//! EXCLUDE constraints under concurrent writers on all gateways: no double booking, also when an instance is killed.

use futures::future::join_all;
use quorate_tests::grid::{Grid, Options};
use quorate_tests::sql::{Failure, Session};

use crate::isolation_levels::await_lock_wait;

const SCHEMA: &str = "CREATE EXTENSION btree_gist;
    CREATE TABLE booking (id int PRIMARY KEY, room int, during int4range,
        EXCLUDE USING gist (room WITH =, during WITH &&))";
const DOUBLE_BOOKINGS: &str =
    "SELECT count(*) FROM booking a JOIN booking b ON a.room = b.room AND a.id < b.id AND a.during && b.during";
const LEVELS: [&str; 3] = ["read committed", "repeatable read", "serializable"];
const ATTEMPTS: usize = 40;

async fn start() -> Grid {
    let grid = Grid::start_with(Options::default()).await;
    grid.session(1).batch(SCHEMA).await.unwrap();
    grid
}

async fn connect(grid: &Grid, instance: usize, level: &str) -> Session {
    let mut session = grid.session(instance);
    session.batch(&format!("SET default_transaction_isolation = '{level}'")).await.unwrap();
    session
}

/// Books, moves and cancels. All clients want about the same times at the same moment.
async fn book(mut session: Session, client: usize, attempts: std::ops::Range<usize>) -> Vec<Failure> {
    let mut failures = Vec::new();
    for attempt in attempts {
        let (id, room, from) = (client * 1000 + attempt, attempt % 2, attempt * 3 + client);
        let change = match (attempt + client) % 5 {
            0 => format!("UPDATE booking SET during = '[{from},{})' WHERE id = {}", from + 4, id.saturating_sub(2)),
            1 => format!("DELETE FROM booking WHERE id = {}", id.saturating_sub(4)),
            _ => format!("INSERT INTO booking VALUES ({id}, {room}, '[{from},{})')", from + 4),
        };
        if let Err(failure) = session.batch(&format!("BEGIN; {change}; SELECT pg_sleep(0.005); COMMIT")).await {
            failures.push(failure);
            session.batch("ROLLBACK").await.ok();
        }
    }
    failures
}

async fn assert_no_double_booking(grid: &Grid) {
    let mut session = grid.session(1);
    assert_eq!(session.number(DOUBLE_BOOKINGS).await.unwrap(), 0);
    assert!(session.number("SELECT count(*) FROM booking").await.unwrap() > 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn read_committed_writers_wait_and_fail_only_on_a_real_conflict() {
    let grid = start().await;
    let (mut first, mut second) = (connect(&grid, 1, LEVELS[0]).await, connect(&grid, 2, LEVELS[0]).await);
    let waiter = second.number("SELECT pg_backend_pid()").await.unwrap();
    for (room, end, expected) in [(8, "COMMIT", Some("23P01")), (9, "ROLLBACK", None)] {
        first.batch(&format!("BEGIN; INSERT INTO booking VALUES (-{room}, {room}, '[1,5)')")).await.unwrap();
        let overlapping = format!("INSERT INTO booking VALUES (-{room}0, {room}, '[4,9)')");
        let (outcome, ()) = tokio::join!(second.batch(&overlapping), async {
            await_lock_wait(&grid, waiter).await;
            first.batch(end).await.unwrap();
        });
        assert_eq!(outcome.as_ref().err().and_then(Failure::code), expected, "{outcome:?}");
    }

    let sessions = join_all((0..6).map(|client| connect(&grid, 1 + client % 3, LEVELS[0]))).await;
    let clients = sessions.into_iter().enumerate().map(|(client, session)| book(session, client, 0..ATTEMPTS));
    let failures: Vec<Failure> = join_all(clients).await.into_iter().flatten().collect();
    assert!(!failures.is_empty() && failures.iter().all(|failure| failure.code() == Some("23P01")), "{failures:?}");
    assert_no_double_booking(&grid).await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_isolation_level_double_books_while_an_instance_dies() {
    let mut grid = start().await;
    let sessions = join_all((0..6).map(|client| connect(&grid, 1 + client % 2, LEVELS[client % 3]))).await;
    let mut watcher = grid.session(1);
    let clients = sessions.into_iter().enumerate().map(|(client, session)| book(session, client, 0..2 * ATTEMPTS));
    tokio::join!(join_all(clients), async {
        let deadline = tokio::time::Instant::now() + quorate_tests::grid::SETTLE;
        while watcher.number("SELECT count(*) FROM booking").await.unwrap() < 5 {
            assert!(tokio::time::Instant::now() < deadline, "nothing is booked");
        }
        grid.kill(3);
    });
    grid.restart(3);
    grid.settled().await;
    assert_no_double_booking(&grid).await;
    grid.finish().await;
}
