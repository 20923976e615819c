//! One gateway truncates and replaces tables while others keep writing with older plans. Each row must land in the
//! table that its transaction saw, and none may be lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use quorate_tests::grid::{Grid, SETTLE};
use quorate_tests::sql::{Failure, Session, with_retries};
use quorate_tests::wait::eventually;
use tokio::task::JoinSet;

/// The number of times that the table is replaced, and also truncated.
const ROUNDS: i64 = 12;

/// A writer's pause after each statement. It grows by this much with each conflict of the schema change.
const PAUSE: Duration = Duration::from_millis(20);

/// The table's definition in this round: the column order changes, and every other round adds a column. A default
/// records in each row under which definition it was written.
fn create(round: i64) -> String {
    let columns = match round % 4 {
        0 => format!("id bigint PRIMARY KEY, made bigint DEFAULT {round}"),
        1 => format!("made bigint DEFAULT {round}, more text DEFAULT 'more', id bigint PRIMARY KEY"),
        2 => format!("more text DEFAULT 'text', made bigint DEFAULT {round}, id bigint PRIMARY KEY"),
        _ => format!("id bigint PRIMARY KEY, more text, made bigint DEFAULT {round}"),
    };
    format!("CREATE TABLE t ({columns}) DISTRIBUTE BY HASH (id)")
}

/// Inserts rows with one prepared statement until it is stopped. Returns the number of acknowledged rows.
async fn writer(
    mut session: Session,
    first: i64,
    written: Arc<AtomicI64>,
    losses: Arc<AtomicI64>,
    stop: Arc<AtomicBool>,
) -> i64 {
    let client = session.client().await.unwrap();
    let insert = client.prepare("INSERT INTO t (id) VALUES ($1), ($2), ($3)").await.unwrap();
    let (mut id, mut rows) = (first, 0);
    while !stop.load(Ordering::Relaxed) {
        id += 3;
        match client.execute(&insert, &[&id, &(id + 1), &(id + 2)]).await {
            Ok(count) => {
                assert_eq!(count, 3);
                rows += 3;
                written.fetch_add(3, Ordering::Relaxed);
            }
            Err(error) => {
                let failure = Failure::of(&error, true);
                assert!(failure.is_retryable(), "a writer must not notice more than a conflict: {failure}");
            }
        }
        // A transaction that reads the whole table and then alters it conflicts with every concurrent write, so without
        // pauses it would never commit.
        tokio::time::sleep(PAUSE * (1 + losses.load(Ordering::Relaxed) as u32)).await;
    }
    rows
}

/// Rows found in the table, all of which must have been written in the form of this round.
async fn count(session: &mut Session, round: i64) -> Result<i64, Failure> {
    let rows = session.rows("SELECT count(*), min(made), max(made) FROM t").await?;
    let number = |at: usize| rows[0][at].as_ref().map(|text| text.parse::<i64>().unwrap());
    let (rows, first, last) = (number(0).unwrap(), number(1), number(2));
    assert!(
        rows == 0 || (first, last) == (Some(round), Some(round)),
        "round {round}: rows of rounds {first:?} to {last:?}"
    );
    Ok(rows)
}

/// Counts the rows and empties or replaces the table, all in one transaction.
async fn change(session: &mut Session, round: i64, ddl: &str) -> Result<i64, Failure> {
    session.batch("BEGIN").await?;
    let result = async {
        let rows = count(session, round).await?;
        session.batch(ddl).await?;
        session.batch("COMMIT").await?;
        Ok(rows)
    };
    let result = result.await;
    if result.is_err() {
        session.batch("ROLLBACK").await?;
    }
    result
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_that_touch_no_row_see_ddl_from_another_gateway() {
    let grid = Grid::start().await;
    let (mut changes, mut asks) = (grid.session(1), grid.session(2));
    for (change, statement, expected) in [
        ("ALTER TABLE t ALTER v DROP NOT NULL", "INSERT INTO t VALUES (1, NULL)", None),
        ("ALTER TABLE t ALTER v SET DEFAULT 7", "INSERT INTO t VALUES (1)", None),
        ("ALTER TABLE t DROP v", "SELECT v FROM t LIMIT 0", Some("42703")),
        ("ALTER TABLE t ADD w text", "BEGIN; SELECT * FROM t LIMIT 0; COMMIT", None),
        ("ALTER TABLE t ADD w text", "BEGIN READ ONLY; SELECT * FROM t LIMIT 0; SELECT w FROM t; COMMIT", None),
        ("CREATE TABLE u (id integer)", "BEGIN; SELECT * FROM t LIMIT 0; SELECT * FROM u; COMMIT", None),
        ("CREATE TABLE w (id integer)", "BEGIN; INSERT INTO t VALUES (1, 1); DROP TABLE w; COMMIT", None),
        ("DROP TABLE t", "SELECT * FROM t WHERE id = NULL", Some("42P01")),
        ("DROP TABLE t", "DELETE FROM t WHERE id > 2 AND id < 1", Some("42P01")),
        ("DROP TABLE t", "INSERT INTO t SELECT 1, 1 WHERE false", Some("42P01")),
        ("DROP TABLE t", "EXPLAIN SELECT * FROM t", Some("42P01")),
    ] {
        // The gateway that creates a table has its current definition.
        asks.batch("DROP TABLE IF EXISTS t").await.unwrap();
        asks.batch("CREATE TABLE t (id integer PRIMARY KEY, v integer NOT NULL)").await.unwrap();
        changes.batch(change).await.unwrap();
        let answer = asks.batch(statement).await;
        let refusal = answer.as_ref().err().map(|failure| failure.code().unwrap());
        assert_eq!(refusal, expected, "{change}; {statement}: {answer:?}");
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_with_a_column_that_the_plan_lacks_is_a_serialization_failure() {
    let grid = Grid::start().await;
    let (mut late, mut other) = (grid.session(1), grid.session(1));
    late.batch("CREATE TABLE t (id int PRIMARY KEY, v int); CREATE TABLE u (id int); INSERT INTO t VALUES (1, 0)")
        .await
        .unwrap();
    let locking = [
        "UPDATE t SET v = v + 1 WHERE id = 1",
        "INSERT INTO t VALUES (1, 0) ON CONFLICT (id) DO UPDATE SET v = t.v + 1",
        "SELECT v FROM t WHERE id = 1 FOR UPDATE",
        "DELETE FROM t WHERE id = 1 RETURNING v",
    ];
    for (number, statement) in locking.into_iter().enumerate() {
        late.batch("BEGIN; INSERT INTO u VALUES (1)").await.unwrap();
        other.batch(&format!("ALTER TABLE t ADD more{number} int")).await.unwrap();
        other.batch(&format!("UPDATE t SET more{number} = 1")).await.unwrap();
        assert_eq!(late.refused(statement).await, "40001", "{statement}");
        late.batch("ROLLBACK").await.unwrap();
    }
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn no_row_is_lost_while_its_table_is_emptied_and_replaced() {
        let grid = Grid::start().await;
        let mut session = grid.session(1);
        session.batch(&create(0)).await.unwrap();
        let (written, stop) = (Arc::<AtomicI64>::default(), Arc::<AtomicBool>::default());
        let losses = Arc::<AtomicI64>::default();
        let mut writers = JoinSet::new();
        for client in 0..4 {
            let session = grid.session(2 + client % 2);
            writers.spawn(writer(session, (client as i64) << 32, written.clone(), losses.clone(), stop.clone()));
        }
        let mut found = 0;
        for round in 0..ROUNDS {
            let target = written.load(Ordering::Relaxed) + 60;
            eventually("rows are written", SETTLE, async || {
                anyhow::ensure!(written.load(Ordering::Relaxed) >= target, "{}", written.load(Ordering::Relaxed));
                Ok(())
            })
            .await;
            for ddl in ["TRUNCATE t".to_owned(), format!("DROP TABLE t; {}", create(round + 1))] {
                // The count conflicts with the writers repeatedly, as any transaction with reads may. They slow down
                // until it commits.
                let start = std::time::Instant::now();
                found += loop {
                    match change(&mut session, round, &ddl).await {
                        Ok(rows) => break rows,
                        Err(failure) => assert!(failure.is_retryable() && start.elapsed() < SETTLE, "{failure}"),
                    }
                    losses.fetch_add(1, Ordering::Relaxed);
                };
                losses.store(0, Ordering::Relaxed);
            }
        }
        stop.store(true, Ordering::Relaxed);
        let acknowledged: i64 = writers.join_all().await.into_iter().sum();
        found += with_retries(SETTLE, async || count(&mut grid.session(3), ROUNDS).await).await.unwrap();
        assert_eq!(found, acknowledged, "rows found in all tables together, and rows acknowledged");
        grid.finish().await;
    }
}
