//! A scan conflicts only with changes to rows that match its predicate, so a large one can commit beside busy writers.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::wait::eventually;

#[tokio::test(flavor = "multi_thread")]
async fn only_rows_that_match_or_matched_the_predicate_conflict() {
    let grid = Grid::start().await;
    grid.await_leaders_spread().await;
    let (mut reader, mut other) = (grid.session(1), grid.session(2));
    other
        .batch("CREATE TABLE t (id int PRIMARY KEY, made int); CREATE TABLE archive (id int PRIMARY KEY)")
        .await
        .unwrap();
    let (delete, copy) =
        ("DELETE FROM t WHERE made < 10", "INSERT INTO archive SELECT id FROM t WHERE 100 / made > 10");
    for (predicate_read, change, code) in [
        (delete, "INSERT INTO t VALUES (3, 30)", None),
        (delete, "UPDATE t SET made = 21 WHERE id = 2", None),
        (delete, "DELETE FROM t WHERE id = 2", None),
        (delete, "INSERT INTO t VALUES (3, 3)", Some("40001")),
        (delete, "UPDATE t SET made = 2 WHERE id = 2", Some("40001")),
        (copy, "INSERT INTO t VALUES (3, 30), (4, NULL)", None),
        (copy, "UPDATE t SET made = 11 WHERE id = 1", Some("40001")),
        (copy, "DELETE FROM t WHERE id = 1", Some("40001")),
        // The search would have failed over it.
        (copy, "INSERT INTO t VALUES (3, 0)", Some("40001")),
        // Nothing is written.
        ("DELETE FROM t WHERE made < 0", "INSERT INTO t VALUES (3, 3)", None),
        ("DELETE FROM t WHERE made < 0", "INSERT INTO t VALUES (3, -3)", Some("40001")),
    ] {
        // One statement at a time, because a block may conflict with a commit that another gateway has just made.
        for setup in ["DELETE FROM t", "DELETE FROM archive", "INSERT INTO t VALUES (1, 1), (2, 20)"] {
            reader.batch(setup).await.unwrap();
        }
        reader.batch(&format!("BEGIN; {predicate_read}")).await.unwrap();
        other.batch(change).await.unwrap();
        let ended = reader.batch("COMMIT").await.err();
        assert_eq!(ended.as_ref().and_then(|failure| failure.code()), code, "{predicate_read} beside {change}");
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_predicate_is_evaluated_in_the_time_zone_of_its_session() {
    let grid = Grid::start().await;
    grid.await_leaders_spread().await;
    let (mut reader, mut other) = (grid.session(1), grid.session(2));
    other.batch("CREATE TABLE t (id int PRIMARY KEY, made timestamptz)").await.unwrap();
    for condition in [
        "made::date < '2024-03-01'",
        "date(made) < '2024-03-01'",
        "made < date '2024-03-01'",
        "made + interval '1 month' < '2024-03-30'",
        "date_trunc('month', made) < '2024-02-15'",
        "extract(month FROM made) < 3",
        "to_char(made, 'YYYY-MM') < '2024-03'",
    ] {
        // It is March there, and February in Greenwich.
        for (zone, code) in [("'Asia/Tokyo'", None), ("9", None), ("'UTC'", Some("40001"))] {
            reader.batch("DELETE FROM t").await.unwrap();
            reader.batch("INSERT INTO t VALUES (1, '2024-01-15')").await.unwrap();
            reader.batch(&format!("SET TIME ZONE {zone}")).await.unwrap();
            reader.batch(&format!("BEGIN; DELETE FROM t WHERE {condition}")).await.unwrap();
            other.batch("INSERT INTO t VALUES (2, '2024-02-29 20:00+00')").await.unwrap();
            let ended = reader.batch("COMMIT").await.err();
            assert_eq!(ended.as_ref().and_then(|failure| failure.code()), code, "{condition} in {zone}");
        }
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_changes_complete_while_others_write_between_their_rows() {
    const ROWS: i64 = 60_000;
    // A stall of the machine at the wrong moment may cause one retry.
    const ATTEMPTS: usize = 3;
    let options = Options { config: "transaction_memory = '8MiB'".to_owned(), replica_sets: 2, ..Options::default() };
    let grid = Grid::start_with(options).await;
    grid.await_leaders_spread().await;
    let mut large = grid.session(1);
    let tables =
        "CREATE TABLE t (id bigint PRIMARY KEY, made int, n int); CREATE TABLE archive (id bigint PRIMARY KEY)";
    large.batch(tables).await.unwrap();
    large.batch(&format!("INSERT INTO t SELECT g * 1000, 1, 0 FROM generate_series(1, {ROWS}) g")).await.unwrap();
    let (is_over, inserted) = (AtomicBool::new(false), AtomicU64::new(0));
    let neighbour = async |gateway: usize| {
        let (mut session, mut longest) = (grid.session(gateway), Duration::ZERO);
        while !is_over.load(Ordering::Relaxed) {
            let (id, began) =
                (inserted.fetch_add(1, Ordering::Relaxed) * 7919 % (ROWS as u64 * 500) * 2 + 1, Instant::now());
            // In one set and in both; and a short reader of a row that the large one writes.
            let statements = [
                format!("INSERT INTO t VALUES ({id}, 50, 0)"),
                format!("UPDATE t SET n = 1 WHERE id = {id}; INSERT INTO archive VALUES ({id})"),
                format!("SELECT n FROM t WHERE id = {id} / 1000 * 1000"),
            ];
            for statement in statements {
                while let Err(failure) = session.batch(&statement).await {
                    assert_eq!(failure.code(), Some("40001"), "{statement}: {failure}");
                }
            }
            longest = longest.max(began.elapsed());
        }
        longest
    };
    let changes = async {
        for change in [
            "UPDATE t SET n = n + 1 WHERE made < 10",
            "BEGIN; UPDATE t SET n = n + 1 WHERE made < 10; COMMIT",
            "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE t SET n = n + 1 WHERE made < 10; COMMIT",
            "BEGIN; INSERT INTO archive SELECT id FROM t WHERE made < 10 AND n = 3; DELETE FROM t WHERE made < 10; COMMIT",
        ] {
            let (before, mut failures) = (inserted.load(Ordering::Relaxed), Vec::new());
            while let Err(failure) = large.batch(change).await {
                failures.push(failure);
                assert!(failures.len() < ATTEMPTS, "{change}: {failures:?}");
                large.batch("ROLLBACK").await.unwrap();
            }
            assert!(inserted.load(Ordering::Relaxed) > before + 2, "others have stood still beside {change}");
        }
        is_over.store(true, Ordering::Relaxed);
    };
    let ((), one, other) = tokio::join!(changes, neighbour(2), neighbour(3));
    println!("the neighbours' longest round took {:?}", one.max(other));
    assert_eq!(large.number("SELECT count(*) FROM archive WHERE id % 2 = 0").await.unwrap(), ROWS);
    assert_eq!(large.number("SELECT count(*) FROM t").await.unwrap() as u64, inserted.into_inner());
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_change_waits_for_a_locked_row_however_late_it_reaches_it() {
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
    let (mut holder, mut large) = (grid.session(1), grid.session(1));
    let table =
        "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT g, 0 FROM generate_series(1, 30000) g";
    holder.batch(table).await.unwrap();
    holder.batch("BEGIN; SELECT FROM t WHERE id = 29000 FOR UPDATE").await.unwrap();
    let release = async {
        eventually("it waits", SETTLE, async || {
            ensure!(grid.session(1).number("SELECT count(*) FROM pg_locks WHERE NOT granted").await? == 1);
            Ok(())
        })
        .await;
        holder.batch("UPDATE t SET n = 5 WHERE id = 29000; COMMIT").await.unwrap();
    };
    tokio::join!(release, large.batch("UPDATE t SET n = n + 1")).1.unwrap();
    assert_eq!(large.number("SELECT sum(n) FROM t").await.unwrap(), 30_005);

    // While it waits, rows that it has yet to lock are changed, deleted and moved out of its condition.
    holder.batch("BEGIN ISOLATION LEVEL READ COMMITTED; SELECT FROM t WHERE id = 10000 FOR UPDATE").await.unwrap();
    let release = async {
        eventually("it waits", SETTLE, async || {
            ensure!(grid.session(1).number("SELECT count(*) FROM pg_locks WHERE NOT granted").await? == 1);
            Ok(())
        })
        .await;
        let mut other = grid.session(1);
        assert_eq!(other.refused("SELECT FROM t WHERE id = 5000 FOR UPDATE NOWAIT").await, "55P03");
        other.batch("SELECT FROM t WHERE id = 5001 FOR UPDATE NOWAIT").await.unwrap();
        let changes = "UPDATE t SET n = 7 WHERE id = 15000; DELETE FROM t WHERE id = 20000; \
                       UPDATE t SET n = 0 WHERE id = 25000; COMMIT";
        holder.batch(changes).await.unwrap();
    };
    let change = "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE t SET n = n + 10 WHERE id % 2 = 0 AND n > 0; COMMIT";
    tokio::join!(release, large.batch(change)).1.unwrap();
    assert_eq!(large.number("SELECT sum(n) FROM t").await.unwrap(), 30_005 + 6 - 2 + 10 * 14_998);

    // Unchanged rows are not read a second time, except those of the first pages, which the replica filters. They have
    // fewer than 1,024 + 4,096 rows.
    large.batch("BEGIN ISOLATION LEVEL READ COMMITTED").await.unwrap();
    let plan = large.value("EXPLAIN (ANALYZE, FORMAT JSON) DELETE FROM t WHERE n > 0").await.unwrap();
    let rows_read = serde_json::from_str::<serde_json::Value>(&plan).unwrap()[0]["Rows Read"].as_u64().unwrap();
    assert!((29_999..29_999 + 1024 + 4096).contains(&rows_read), "{plan}");
    assert_eq!(large.number("SELECT count(*) FROM t").await.unwrap(), 1);
    large.batch("ROLLBACK").await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_does_not_conflict_with_the_predicate_reads_of_its_previous_transaction() {
    let grid = Grid::start_with(Options { replica_sets: 3, ..Options::default() }).await;
    grid.await_leaders_spread().await;
    let mut session = grid.session(1);
    session.batch("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (0, 0)").await.unwrap();
    for id in 1..=20 {
        for change in ["INSERT INTO t VALUES (?, 1)", "UPDATE t SET n = 2 WHERE id = ?", "DELETE FROM t WHERE id >= ?"]
        {
            session.batch("UPDATE t SET n = 0 WHERE n = 0").await.unwrap();
            session.batch(&format!("BEGIN; {}; COMMIT", change.replace('?', &id.to_string()))).await.unwrap();
        }
    }
    // Nor does it conflict with rows that its own aborted attempts have prepared or staged.
    for rows in [10, 10, 10, 300_000] {
        assert_eq!(
            session.refused(&format!("INSERT INTO t SELECT -g, 3 FROM generate_series(-{rows}, 0) g")).await,
            "23505"
        );
        session
            .batch(&format!("BEGIN; INSERT INTO t SELECT {rows} - g, 4 FROM generate_series(0, 9) g; COMMIT"))
            .await
            .unwrap();
        session.batch("DELETE FROM t WHERE n = 4").await.unwrap();
    }
    assert_eq!(session.value("SELECT count(*) FROM t").await.unwrap(), "1");
    grid.finish().await;
}
