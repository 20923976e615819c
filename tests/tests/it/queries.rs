//! Queries over several relations on a real grid: they see one snapshot and their transaction's own writes, can be
//! cancelled, and stay within their memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quorate_tests::check::bank::Bank;
use quorate_tests::grid::{Grid, Options};
use quorate_tests::sql::Failure;
use quorate_tests::wait::Stalls;

const ACCOUNTS: i64 = 40;
/// The initial balance of each account.
const OPENING_BALANCE: i64 = 1000;
/// The least number of changes that must commit while the queries run.
const LOAD: u64 = 50;

/// Whether to query again: until there are `least` results and enough concurrent changes, however fast the machine is.
///
/// # Panics
/// When that takes longer than a minute.
fn should_continue(since: Instant, answers: usize, least: usize, changed: u64) -> bool {
    let on = answers < least || changed < LOAD;
    assert!(!on || since.elapsed() < Duration::from_secs(60), "{answers} answers, {changed} changes");
    on
}

const MOVED: &str = "SELECT coalesce(sum(amount), 0) FROM transfer";

/// Counts a reader's serialization failure.
fn count_retryable_failure(failure: &Failure, lost: &mut usize) {
    assert!(failure.is_retryable(), "{failure}");
    *lost += 1;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_sees_one_snapshot_while_money_moves() {
    let grid = Grid::start().await;
    let gateways = grid.gateways();
    Bank::create(&gateways, ACCOUNTS).await.unwrap();
    let bank = Bank::start(&gateways, ACCOUNTS, 6, 0, 21);
    // The balances, and their values according to the history, from one statement.
    let query = "SELECT a.id, a.balance, coalesce(i.amount, 0) - coalesce(o.amount, 0) FROM account a \
         LEFT JOIN (SELECT target, sum(amount) AS amount FROM transfer GROUP BY target) i ON i.target = a.id \
         LEFT JOIN (SELECT source, sum(amount) AS amount FROM transfer GROUP BY source) o ON o.source = a.id";
    let (start, mut round) = (Instant::now(), 0);
    while should_continue(start, round, 15, bank.committed()) {
        // Rows that it reads change all the time, and it never fails for that.
        let rows = gateways.session(round).rows(query).await.unwrap();
        assert_eq!(rows.len(), ACCOUNTS as usize);
        for row in rows {
            let number = |at: usize| row[at].as_ref().unwrap().parse::<i64>().unwrap();
            assert_eq!(number(1), OPENING_BALANCE + number(2), "account {}", number(0));
        }
        round += 1;
    }
    bank.finish().await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_block_sees_one_snapshot_while_money_moves() {
    let grid = Grid::start().await;
    let gateways = grid.gateways();
    Bank::create(&gateways, ACCOUNTS).await.unwrap();
    let bank = Bank::start(&gateways, ACCOUNTS, 6, 0, 22);
    let (start, mut round, mut lost) = (Instant::now(), 0, 0);
    while should_continue(start, round - lost, 10, bank.committed()) {
        let seen = async {
            let mut session = gateways.session(round);
            session.batch("BEGIN READ ONLY").await?;
            let moved = session.number(MOVED).await?;
            let mut total = 0;
            for id in 1..=ACCOUNTS {
                total += session.number(&format!("SELECT balance FROM account WHERE id = {id}")).await?;
            }
            let (sum, again) =
                (session.number("SELECT sum(balance) FROM account").await?, session.number(MOVED).await?);
            // The next one begins after this one and sees at least as much.
            let later = gateways.session(round + 1).number(MOVED).await?;
            session.batch("COMMIT").await?;
            Ok((moved, total, sum, again, later))
        };
        match seen.await {
            Ok((moved, total, sum, again, later)) => {
                assert_eq!((total, sum, again), (ACCOUNTS * OPENING_BALANCE, total, moved));
                assert!(later >= moved, "{later} after {moved}");
            }
            // While a disk stalls, no global snapshot is available, and the reads are validated like any other
            // transaction's.
            Err(failure) => count_retryable_failure(&failure, &mut lost),
        }
        round += 1;
    }
    bank.finish().await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_too_large_to_be_held_back_streams_to_its_end_while_its_rows_change() {
    const ROWS: i64 = 6000;
    let grid = Grid::start().await;
    let gateways = grid.gateways();
    let mut session = gateways.session(0);
    session.batch("CREATE TABLE wide (id bigint PRIMARY KEY, v bigint NOT NULL, t text NOT NULL)").await.unwrap();
    let fill = format!("INSERT INTO wide SELECT i, 0, repeat('x', 1000) FROM generate_series(1, {ROWS}) AS g(i)");
    session.batch(&fill).await.unwrap();
    let (stop, changed) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..4 {
        let (mut session, stop, changed) = (gateways.session(writer as usize), stop.clone(), changed.clone());
        writers.spawn(async move {
            let mut moved = 0;
            while !stop.load(Ordering::Relaxed) {
                // Between rows of different replica sets, most of the time.
                let (from, to) = (moved * 7 % 1500 * 4 + writer + 1, moved * 11 % 1500 * 4 + writer + 1);
                let change = format!(
                    "BEGIN; UPDATE wide SET v = v - 1 WHERE id = {from}; UPDATE wide SET v = v + 1 WHERE id = {to}; COMMIT"
                );
                if session.batch(&change).await.is_ok() {
                    changed.fetch_add(1, Ordering::Relaxed);
                } else {
                    let _ = session.batch("ROLLBACK").await;
                }
                moved += 1;
            }
        });
    }
    let (start, mut round, mut lost) = (Instant::now(), 0, 0);
    while should_continue(start, round - lost, 4, changed.load(Ordering::Relaxed)) {
        match gateways.session(round).rows("SELECT v, t FROM wide").await {
            Ok(rows) => {
                assert_eq!(rows.len(), ROWS as usize);
                let sum: i64 = rows.iter().map(|row| row[0].as_ref().unwrap().parse::<i64>().unwrap()).sum();
                assert_eq!(sum, 0);
            }
            Err(failure) => count_retryable_failure(&failure, &mut lost),
        }
        round += 1;
    }
    stop.store(true, Ordering::Relaxed);
    writers.join_all().await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_sees_its_transactions_own_writes_and_is_refused_when_it_is_outdated() {
    let grid = Grid::start().await;
    let mut session = grid.session(1);
    session
        .batch(
            "CREATE TABLE a (id bigint PRIMARY KEY, v bigint); CREATE TABLE b (id bigint PRIMARY KEY, v bigint); \
             INSERT INTO a SELECT i, i FROM generate_series(1, 20) AS g(i); INSERT INTO b SELECT i, i FROM generate_series(1, 10) AS g(i)",
        )
        .await
        .unwrap();
    let count = "SELECT count(*) FROM a JOIN b ON a.id = b.id";
    session.batch("BEGIN; INSERT INTO b SELECT i, i FROM generate_series(11, 15) AS g(i)").await.unwrap();
    assert_eq!(session.number(count).await.unwrap(), 15);
    assert_eq!(grid.session(2).number(count).await.unwrap(), 10);
    // The query's reads are validated with the rest of its transaction.
    grid.session(3).batch("DELETE FROM a WHERE id = 1").await.unwrap();
    assert_eq!(session.refused("COMMIT").await, "40001");
    assert_eq!(grid.session(2).number(count).await.unwrap(), 9);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine"]
async fn endless_joins_end_in_time_and_block_no_other_session() {
    let grid = Grid::start().await;
    let mut other = grid.session(1);
    // A cross join, and joins with and without an equality. In the last case, the first few thousand rows have no
    // match.
    for pairs in ["true", "a.i < b.i", "a.i + b.i < 0", "a.i / a.i = b.i / 4097 AND a.i + b.i < 0"] {
        let endless = format!(
            "SELECT count(*) FROM generate_series(1, 1000000) AS a(i) JOIN generate_series(1, 1000000) AS b(i) ON {pairs}"
        );
        let mut joins = tokio::task::JoinSet::new();
        for _ in 0..std::thread::available_parallelism().unwrap().get() {
            let (mut session, endless) = (grid.session(1), endless.clone());
            joins.spawn(async move {
                session.batch("SET statement_timeout = '2s'").await.unwrap();
                let (stalls, start) = (Stalls::watch(), Instant::now());
                assert_eq!(session.refused(&endless).await, "57014");
                start.elapsed().saturating_sub(stalls.total())
            });
        }
        let (mut answers, mut took) = (0, Vec::new());
        while !joins.is_empty() {
            assert_eq!(other.number("SELECT 1").await.unwrap(), 1);
            answers += 1;
            while let Some(joined) = joins.try_join_next() {
                took.push(joined.unwrap());
            }
        }
        assert!(answers >= 10, "ON {pairs}: others got {answers} answers");
        assert!(took.iter().all(|took| *took < Duration::from_secs(5)), "ON {pairs}: they took {took:?}");
    }
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn operators_over_ten_times_their_work_memory_stay_within_the_memory_limit() {
        let config = "memory_limit = '128MiB'".to_owned();
        let mut grid =
            Grid::start_with(Options { config, instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
        let mut session = grid.session(1);
        // 200 MB, of which nine tenths have the same `hot`. The work memory is 16 MiB.
        let view = "CREATE VIEW v AS SELECT i, CASE WHEN i % 10 = 0 THEN i ELSE 1 END hot, lpad(i::text, 1000) t \
            FROM generate_series(1, 200000) i OFFSET 0";
        session.batch(view).await.unwrap();
        for (query, expected) in [
            ("SELECT ltrim(t)::int FROM v ORDER BY t DESC OFFSET 199999", 1),
            ("SELECT count(*) FROM v a JOIN v b USING (t)", 200_000),
            ("SELECT count(*) FROM v a FULL JOIN v b ON a.i = b.hot AND a.t <= b.t", 379_999),
            ("SELECT count(*) FROM (SELECT t FROM v GROUP BY t HAVING count(*) = 1) g", 200_000),
            ("SELECT max(n) FROM (SELECT count(DISTINCT t) n FROM v GROUP BY hot) g", 180_000),
            ("SELECT count(p) FROM (SELECT lag(t) OVER (PARTITION BY hot ORDER BY i) p FROM v) w", 179_999),
        ] {
            assert_eq!(session.number(query).await.unwrap(), expected, "{query}");
        }
        let peak = grid.instance(1).peak_memory();
        assert!(peak < 2 * (128 << 20), "the instance took {} MiB", peak >> 20);
        grid.finish().await;
    }
}
