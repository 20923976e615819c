//! Scans that are pushed down to the replicas: results, errors, own writes, and the cancellation of a scan that finds
//! nothing.

use std::time::{Duration, Instant};

use anyhow::ensure;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::wait::{Stalls, eventually};

use super::probes::{listen, metric};

const ROWS: i64 = 30_000;

/// A grid with a table of many rows, of which `n` counts from 1, and `other`, an empty one.
async fn grid_with_rows() -> Grid {
    let grid = Grid::start().await;
    let mut session = grid.session(1);
    session
        .batch("CREATE TABLE t (id bigint PRIMARY KEY, n integer, v text); CREATE TABLE other (id bigint PRIMARY KEY)")
        .await
        .unwrap();
    let insert = format!("INSERT INTO t SELECT i, i, repeat('x', 100) || i FROM generate_series(1, {ROWS}) AS g(i)");
    session.batch(&insert).await.unwrap();
    grid
}

#[tokio::test(flavor = "multi_thread")]
async fn filters_grouping_and_limits_are_pushed_down() {
    let grid = grid_with_rows().await;
    let mut session = grid.session(1);
    let plan: Vec<String> = session
        .rows("EXPLAIN SELECT n % 2, count(*), max(n) FROM t WHERE v LIKE '%7' GROUP BY 1")
        .await
        .unwrap()
        .into_iter()
        .flatten()
        .flatten()
        .map(|line| line.trim().to_owned())
        .collect();
    assert!(plan.contains(&"Filter (at the replicas): (v ~~ '%7')".to_owned()), "{plan:?}");
    assert!(plan.contains(&"Partial aggregate (at the replicas)".to_owned()), "{plan:?}");
    let queries = [
        ("SELECT count(*) FROM t", ROWS.to_string()),
        ("SELECT sum(n) FROM t WHERE v LIKE '%7'", (0..ROWS / 10).map(|i| i * 10 + 7).sum::<i64>().to_string()),
        ("SELECT max(c) FROM (SELECT n % 100, count(*) AS c FROM t GROUP BY 1) x", (ROWS / 100).to_string()),
        ("SELECT count(*) FROM (SELECT n, avg(n) FROM t GROUP BY n) x", ROWS.to_string()),
        ("SELECT max(n) FROM (SELECT n FROM t ORDER BY id DESC) x", ROWS.to_string()),
        (
            "SELECT count(m) FROM (SELECT id, max(n) AS m FROM (SELECT * FROM t ORDER BY id) x GROUP BY id) y",
            ROWS.to_string(),
        ),
        (
            "SELECT string_agg(n::text, ' ' ORDER BY n) FROM (SELECT n FROM t WHERE n % 1000 = 1 ORDER BY id LIMIT 3) x",
            "1 1001 2001".to_owned(),
        ),
        (
            "SELECT min(n) FROM (SELECT n FROM t WHERE n % 1000 = 1 ORDER BY id DESC LIMIT 3) x",
            (ROWS - 2999).to_string(),
        ),
        (
            "SELECT count(*) FROM t a JOIN t b ON a.id = b.id + 1 WHERE a.n % 3 = 0 AND b.v LIKE '%9'",
            (ROWS / 30).to_string(),
        ),
    ];
    for (query, answer) in &queries {
        // Read at replicas, and at leaders by a transaction that writes.
        assert_eq!(session.value(query).await.unwrap(), *answer, "{query}");
        session.batch("BEGIN; INSERT INTO other VALUES (1)").await.unwrap();
        assert_eq!(session.value(query).await.unwrap(), *answer, "writing, {query}");
        session.batch("ROLLBACK; BEGIN; INSERT INTO t VALUES (0); DELETE FROM t WHERE id = 0").await.unwrap();
        assert_eq!(session.value(query).await.unwrap(), *answer, "with own writes, {query}");
        session.batch("ROLLBACK").await.unwrap();
    }
    session.batch("CREATE TABLE whole (id int PRIMARY KEY) DISTRIBUTE BY HOME (0)").await.unwrap();
    session.batch("BEGIN; INSERT INTO whole VALUES (1), (2)").await.unwrap();
    assert_eq!(session.number("SELECT sum(id) FROM (SELECT id FROM whole ORDER BY id DESC) x").await.unwrap(), 3);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_about_a_row_is_reported_unless_an_own_write_hides_the_row() {
    let grid = grid_with_rows().await;
    let mut session = grid.session(2);
    let filter = "SELECT count(*) FROM t WHERE 100000 / (n - 5000) > 1";
    let sum = "SELECT sum(100000 / (n - 5000)) FROM t";
    for query in [filter, sum] {
        assert_eq!(session.refused(query).await, "22012", "{query}");
        session.batch("BEGIN; INSERT INTO other VALUES (1)").await.unwrap();
        assert_eq!(session.refused(query).await, "22012", "{query}");
        session.batch("ROLLBACK; BEGIN; UPDATE t SET n = 1 WHERE id = 5000").await.unwrap();
        session.number(query).await.expect("the row is another one now");
        session.batch("ROLLBACK; BEGIN; DELETE FROM t WHERE id = 5000").await.unwrap();
        session.number(query).await.expect("the row is gone");
        session.batch("ROLLBACK").await.unwrap();
    }
    // The scan is in key order, and stops before that row.
    let first = "SELECT id FROM t WHERE 100000 / (n - 5000) <> 0 ORDER BY id LIMIT 1";
    assert_eq!(session.number(first).await.unwrap(), 1);
    // Neither with own writes nearby, whose page is gone through at the gateway, be it of many sets or of one.
    session.batch("CREATE TABLE one (id bigint PRIMARY KEY, n bigint) DUPLICATE").await.unwrap();
    session.batch("INSERT INTO one SELECT i, i FROM generate_series(1, 10) AS g(i)").await.unwrap();
    let of_one = "SELECT id FROM one WHERE 100 / (n - 5) <> 0 ORDER BY id LIMIT 1";
    for (query, write) in [(first, "INSERT INTO t VALUES (0, 5001, 'x')"), (of_one, "INSERT INTO one VALUES (99, 99)")]
    {
        session.batch(&format!("BEGIN; {write}")).await.unwrap();
        assert!(session.number(query).await.unwrap() < 2, "{query}");
        session.batch("ROLLBACK").await.unwrap();
    }
    let whole = "SELECT id FROM one WHERE 100 / (n - 5) <> 0 ORDER BY id";
    session.batch("BEGIN; INSERT INTO one VALUES (99, 99)").await.unwrap();
    assert_eq!(session.refused(whole).await, "22012", "whoever comes to the row is told");
    session.batch("ROLLBACK; BEGIN; UPDATE one SET n = 6 WHERE id = 5").await.unwrap();
    assert_eq!(session.rows(whole).await.unwrap().len(), 10);
    session.batch("ROLLBACK").await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pushed_down_scans_see_own_writes() {
    let grid = grid_with_rows().await;
    let mut session = grid.session(3);
    let count = "SELECT count(*) FROM t WHERE v LIKE 'mine%'";
    session
        .batch("BEGIN; INSERT INTO t VALUES (-1, -1, 'mine'); UPDATE t SET v = 'mine too' WHERE id = 100")
        .await
        .unwrap();
    assert_eq!(session.number(count).await.unwrap(), 2);
    assert_eq!(session.number("SELECT count(*) FROM t").await.unwrap(), ROWS + 1);
    assert_eq!(grid.session(1).number(count).await.unwrap(), 0);
    session.batch("COMMIT").await.unwrap();
    assert_eq!(grid.session(1).number(count).await.unwrap(), 2);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_concurrent_write_that_matches_a_pushed_down_filter_conflicts() {
    let grid = grid_with_rows().await;
    let (mut reader, mut writer) = (grid.session(1), grid.session(2));
    reader.batch("BEGIN; INSERT INTO other VALUES (1)").await.unwrap();
    assert_eq!(reader.number("SELECT count(*) FROM t WHERE v = 'new'").await.unwrap(), 0);
    writer.batch("UPDATE t SET v = 'new' WHERE id = 77").await.unwrap();
    assert_eq!(reader.refused("COMMIT").await, "40001");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine"]
async fn a_scan_that_finds_nothing_can_be_cancelled_and_lets_others_work() {
    let grid = grid_with_rows().await;
    let mut session = grid.session(1);
    // Half a minute in all.
    let slow = "SELECT count(*) FROM t WHERE length(replace(repeat(v, 2000), 'xx', 'y')) < 0";
    session.batch("SET statement_timeout = '500ms'").await.unwrap();
    let (stalls, start) = (Stalls::watch(), Instant::now());
    assert_eq!(session.refused(slow).await, "57014");
    let took = start.elapsed();
    assert!(took < Duration::from_secs(3) + stalls.total(), "it took {took:?}");
    session.batch("SET statement_timeout = 0").await.unwrap();
    let client = session.client().await.unwrap();
    let cancel = client.cancel_token();
    let mut other = grid.session(1);
    other.number("SELECT 1").await.unwrap();
    let meanwhile = async {
        let mut longest = Duration::ZERO;
        for id in 1..=20 {
            let start = Instant::now();
            other.number(&format!("SELECT n FROM t WHERE id = {id}")).await.unwrap();
            longest = longest.max(start.elapsed());
        }
        cancel.cancel_query(tokio_postgres::NoTls).await.unwrap();
        longest
    };
    let stalls = Stalls::watch();
    let (ended, longest) = tokio::join!(client.batch_execute(slow), meanwhile);
    let error = ended.expect_err("it is cancelled");
    assert_eq!(error.code().map(|code| code.code()), Some("57014"), "{error}");
    assert!(longest < Duration::from_secs(5) + stalls.total(), "a read by key took {longest:?}");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_ahead_changes_neither_the_order_of_rows_nor_a_cursor_nor_a_conflict() {
    let grid = grid_with_rows().await;
    let (mut session, mut other) = (grid.session(1), grid.session(2));
    let all = session.rows("SELECT n FROM t").await.unwrap();
    let numbers = Vec::from_iter(all.iter().map(|row| row[0].as_ref().unwrap().parse::<i64>().unwrap()));
    assert_eq!(numbers.len() as i64, ROWS);
    assert_eq!(numbers.chunk_by(|a, b| a < b).count(), 3, "one replica set after the other, each in key order");
    let ordered = session.rows("SELECT n FROM t ORDER BY id DESC").await.unwrap();
    assert!(ordered.iter().map(|row| row[0].clone().unwrap()).eq((1..=ROWS).rev().map(|n| n.to_string())));

    // The failing row is in the last set, which is read ahead long before the cursor reaches it. At READ
    // COMMITTED, a cursor reads all its rows at once.
    let last = numbers[numbers.len() - 1];
    for level in ["REPEATABLE READ", "SERIALIZABLE"] {
        let declare = format!("DECLARE c CURSOR FOR SELECT n FROM t WHERE 1 / (n - {last}) < 9");
        session.batch(&format!("BEGIN ISOLATION LEVEL {level}; {declare}")).await.unwrap();
        assert!(session.rows("FETCH 9000 FROM c").await.unwrap() == all[..9000], "{level}");
        session.batch("SAVEPOINT s; SELECT count(*) FROM t; ROLLBACK TO s").await.unwrap();
        assert!(session.rows("FETCH 15000 FROM c").await.unwrap() == all[9000..24_000], "{level}");
        assert_eq!(session.rows("FETCH ALL FROM c").await.err().unwrap().code(), Some("22012"));
        session.batch("ROLLBACK").await.unwrap();
    }

    session.batch("BEGIN ISOLATION LEVEL SERIALIZABLE").await.unwrap();
    assert_eq!(session.value("SELECT count(*) FROM t WHERE n > 0").await.unwrap(), ROWS.to_string());
    session.batch("INSERT INTO other VALUES (1)").await.unwrap();
    other.batch(&format!("DELETE FROM t WHERE id = {last}")).await.unwrap();
    assert_eq!(session.batch("COMMIT").await.err().unwrap().code(), Some("40001"));
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine"]
async fn one_aggregate_over_one_replica_set_uses_several_cores() {
    // A page ends after 10 ms, and the scan needs some dozens of them.
    const LARGE: u64 = if cfg!(debug_assertions) { 100_000 } else { 1_500_000 };
    // Only one of the two gateways has the rows.
    let mut grid = Grid::start_with(Options { instances: 2, k: 1, replica_sets: 1, ..Options::slow_elections() }).await;
    let addresses = listen(&mut grid).await;
    let table = format!(
        "CREATE TABLE t (id bigint PRIMARY KEY, n bigint); INSERT INTO t SELECT i, i FROM generate_series(1, {LARGE}) i"
    );
    grid.session(1).batch(&table).await.unwrap();
    let total = async |name| anyhow::Ok(metric(&addresses, name).await?.iter().sum::<u64>());
    let counts = async || {
        anyhow::Ok([total("quorate_pushdown_rows_total").await?, total("quorate_pushdown_parallel_rows_total").await?])
    };
    let has_several_cores = std::thread::available_parallelism().unwrap().get() > 1;
    // After the second statement, equal key ranges leave all other rows in the first part.
    for change in ["SELECT", "INSERT INTO t VALUES (9e18, 0)"] {
        grid.session(1).batch(change).await.unwrap();
        for gateway in [1, 2] {
            // A busy machine may starve the threads of low priority, and the scan then does without them.
            eventually(&format!("a parallel scan at gateway {gateway} after {change}"), SETTLE, async || {
                let before = counts().await?;
                let sum = grid.session(gateway).value("SELECT sum(n) FROM t WHERE md5(n::text) <> ''").await.unwrap();
                assert_eq!(sum, (LARGE * (LARGE + 1) / 2).to_string());
                let after = counts().await?;
                let [rows, parallel] = [0, 1].map(|at| after[at] - before[at]);
                ensure!((LARGE..LARGE * 5 / 4).contains(&rows), "{rows} rows were read");
                ensure!(!has_several_cores || 2 * parallel > rows, "{parallel} of {rows} rows were read in parallel");
                Ok(())
            })
            .await;
            // The first error in key order is reported, although later parts meet theirs earlier.
            let failing =
                format!("SELECT sum(1 / (n - {}) + (n * (n / {} * 99999))::int) FROM t", LARGE / 4, LARGE / 3);
            assert_eq!(grid.session(gateway).value(&failing).await.unwrap_err().code(), Some("22012"));
        }
    }
    grid.finish().await;
}
