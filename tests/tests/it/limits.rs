//! Limits at their edges: what fits works, one more is refused with its SQLSTATE, and the instance goes on.

use std::time::{Duration, Instant};

use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::wait::{Stalls, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_over_the_limit_is_refused_until_another_closes() {
    let grid = Grid::start_with(Options { config: "max_connections = 5".to_owned(), ..Options::default() }).await;
    let place = async || {
        let mut session = grid.session(1);
        session.number("SELECT 1").await?;
        Ok(session)
    };
    let mut sessions = Vec::new();
    for _ in 0..5 {
        // The session that checked the grid's readiness may still be connected.
        sessions.push(eventually("there is a place", SETTLE, place).await);
    }
    let failure = grid.session(1).number("SELECT 1").await.unwrap_err();
    assert_eq!(failure.code(), Some("53300"), "{failure}");
    grid.session(2).number("SELECT 1").await.expect("other instances have places of their own");
    sessions[0].disconnect();
    eventually("the place is free", SETTLE, place).await;
    drop(sessions);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn temp_file_limit_bounds_the_temporary_files_of_one_session() {
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
    let sort = |rows| {
        format!("SELECT count(v) FROM (SELECT md5(g::text) v FROM generate_series(1, {rows}) g ORDER BY 1 OFFSET 1) s")
    };
    let (mut limited, mut other) = (grid.session(1), grid.session(1));
    limited.batch("SET quorate.work_memory = '64kB'; SET temp_file_limit = 1024").await.unwrap();
    other.batch("SET quorate.work_memory = '64kB'").await.unwrap();
    assert_eq!(limited.value("SHOW temp_file_limit").await.unwrap(), "1MB");
    assert_eq!(limited.refused(&sort(60_000)).await, "53400");
    assert_eq!(other.number(&sort(60_000)).await.unwrap(), 59_999);
    for _ in 0..10 {
        assert_eq!(limited.number(&sort(4000)).await.unwrap(), 3999, "deleted files no longer count");
    }
    limited.batch("RESET temp_file_limit").await.unwrap();
    limited.number(&sort(60_000)).await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_too_large_is_refused_and_a_large_one_kept() {
    let grid = Grid::start().await;
    let mut session = grid.session(1);
    session.batch("CREATE TABLE t (id bigint PRIMARY KEY, v text)").await.unwrap();
    // A row of 16 MiB with its key and its header is the largest.
    let insert = |id: i64, length: usize| format!("INSERT INTO t VALUES ({id}, '{}')", "x".repeat(length));
    let fits = (16 << 20) - 64;
    session.batch(&insert(1, fits)).await.unwrap();
    assert_eq!(session.number("SELECT length(v) FROM t WHERE id = 1").await.unwrap(), fits as i64);
    assert_eq!(session.refused(&insert(2, 16 << 20)).await, "54000", "a row");
    // A message above its limit ends the session while the client still writes it, so that the reason may not be read.
    let failure = session.batch(&insert(2, 64 << 20)).await.expect_err("the message is too large");
    assert!(failure.code().is_none_or(|code| code == "54000"), "{failure}");
    session.disconnect();
    assert_eq!(session.number("SELECT count(*) FROM t").await.unwrap(), 1);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_has_at_most_1600_columns_and_32_in_its_key() {
    let grid = Grid::start().await;
    let mut session = grid.session(1);
    let columns = |count: usize| (1..=count).map(|n| format!("c{n} integer")).collect::<Vec<_>>().join(", ");
    let names = |count: usize| (1..=count).map(|n| format!("c{n}")).collect::<Vec<_>>().join(", ");
    let table = |name: &str, count: usize, key: usize| {
        format!("CREATE TABLE {name} ({}, PRIMARY KEY ({})) DISTRIBUTE BY HASH (c1)", columns(count), names(key))
    };
    session.batch(&table("widest", 1600, 32)).await.unwrap();
    let numbers = (1..=1600).map(|n| n.to_string()).collect::<Vec<_>>().join(", ");
    session.batch(&format!("INSERT INTO widest VALUES ({numbers})")).await.unwrap();
    let key = (1..=32).map(|n| format!("c{n} = {n}")).collect::<Vec<_>>().join(" AND ");
    let mut other = grid.session(2);
    assert_eq!(other.number(&format!("SELECT c1 + c1600 FROM widest WHERE {key}")).await.unwrap(), 1601);
    assert_eq!(other.rows("SELECT * FROM widest").await.unwrap()[0].len(), 1600);
    assert_eq!(session.refused(&table("wider", 1601, 1)).await, "54011");
    assert_eq!(session.refused("ALTER TABLE widest ADD COLUMN c1601 integer").await, "54011");
    assert_eq!(session.refused(&table("longer", 40, 33)).await, "54011");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expression_has_at_most_1000_operators() {
    let grid = Grid::start().await;
    let mut session = grid.session(1);
    let chain = |operators: usize| format!("SELECT 1{}", " + 1".repeat(operators));
    assert_eq!(session.number(&chain(1000)).await.unwrap(), 1001);
    assert_eq!(session.refused(&chain(1001)).await, "54001");
    let nested = |depth: usize| format!("SELECT {}1{}", "abs(".repeat(depth), ")".repeat(depth));
    assert_eq!(session.number(&nested(140)).await.unwrap(), 1);
    assert_eq!(session.refused(&nested(200)).await, "54001");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_keeps_at_most_10000_statements_and_1000_portals() {
    let grid = Grid::start().await;
    let mut session = grid.session(1);
    let prepare = |from: usize, to: usize| {
        (from..=to).map(|n| format!("PREPARE p{n} AS SELECT {n}")).collect::<Vec<_>>().join("; ")
    };
    session.batch(&prepare(1, 10_000)).await.unwrap();
    assert_eq!(session.refused("PREPARE p10001 AS SELECT 1").await, "53400");
    assert_eq!(session.number("EXECUTE p10000").await.unwrap(), 10_000);
    session.batch("DEALLOCATE p1; PREPARE p10001 AS SELECT 10001").await.unwrap();
    assert_eq!(session.number("EXECUTE p10001").await.unwrap(), 10_001);
    session.batch("DEALLOCATE ALL").await.unwrap();
    let client = session.client().await.unwrap();
    let transaction = client.transaction().await.unwrap();
    let statement = transaction.prepare("SELECT i FROM generate_series(1, 3) AS g(i)").await.unwrap();
    let mut portals = Vec::new();
    for _ in 0..1000 {
        portals.push(transaction.bind(&statement, &[]).await.unwrap());
    }
    let error = transaction.bind(&statement, &[]).await.map(drop).unwrap_err();
    assert_eq!(error.code().map(tokio_postgres::error::SqlState::code), Some("53400"), "{error}");
    drop((portals, transaction));
    assert_eq!(session.number("SELECT 1").await.unwrap(), 1, "the session goes on");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_name_any_number_of_keys() {
    let grid = Grid::start().await;
    let mut session = grid.session(1);
    let table = "CREATE TABLE t (a int, b int, PRIMARY KEY (a, b)); INSERT INTO t VALUES (1, 1), (100001, 1)";
    session.batch(table).await.unwrap();
    let list = |count: u32| (1..=count).map(|n| n.to_string()).collect::<Vec<_>>().join(", ");
    let rows = |a: u32, b: u32| format!("FROM t WHERE a IN ({}) AND b IN ({})", list(a), list(b));
    assert_eq!(session.number(&format!("SELECT count(*) {}", rows(1000, 100))).await.unwrap(), 1);
    assert_eq!(session.number(&format!("SELECT count(*) {}", rows(5000, 5000))).await.unwrap(), 1);
    session.batch(&format!("DELETE {}", rows(100_001, 1))).await.unwrap();
    assert_eq!(session.number("SELECT count(*) FROM t").await.unwrap(), 0);
    session.batch("CREATE TABLE wide (a text, b int, PRIMARY KEY (a, b))").await.unwrap();
    let long_keys = format!("SELECT * FROM wide WHERE a = repeat('x', 1000000) AND b IN ({})", list(2000));
    assert_eq!(session.refused(&long_keys).await, "53200");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine"]
async fn a_statement_over_its_time_is_cancelled() {
    let grid = Grid::start().await;
    let mut session = grid.session(1);
    session.batch("SET statement_timeout = '200ms'").await.unwrap();
    for endless in [
        "SELECT count(*) FROM generate_series(1, 100000000000) AS g(i)",
        // Never waits for anything.
        "WITH RECURSIVE r(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM r) SELECT count(*) FROM r",
        "WITH RECURSIVE r(i) AS (SELECT 1 UNION ALL SELECT i FROM r) SELECT i FROM r WHERE i > 1",
    ] {
        let (stalls, start) = (Stalls::watch(), Instant::now());
        assert_eq!(session.refused(endless).await, "57014", "{endless}");
        let took = start.elapsed();
        assert!(took < Duration::from_secs(3) + stalls.total(), "{endless}: it took {took:?}");
    }
    assert_eq!(session.number("SELECT 1").await.unwrap(), 1);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_may_write_several_times_the_memory_of_its_instance() {
    let config = "memory_limit = '128MiB'\ntransaction_memory = '8MiB'".to_owned();
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, config, ..Options::default() }).await;
    let mut session = grid.session(1);
    session.batch("CREATE TABLE t (id bigint PRIMARY KEY, v text)").await.unwrap();
    let fill = "INSERT INTO t SELECT i, repeat('x', 4000) FROM generate_series(1, 120000) AS g(i)";
    session.batch(&format!("BEGIN; {fill}; ROLLBACK")).await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_above_its_memory_is_staged_and_stays_atomic() {
    let grid =
        Grid::start_with(Options { config: "transaction_memory = \"1MiB\"".to_owned(), ..Options::default() }).await;
    let mut session = grid.session(1);
    session.batch("CREATE TABLE t (id bigint PRIMARY KEY, v text)").await.unwrap();
    let fill =
        "INSERT INTO t SELECT i, 'a row of some length, so that it adds up' FROM generate_series(1, 50000) AS g(i)";
    session.batch(&format!("BEGIN; {fill}")).await.unwrap();
    assert_eq!(grid.session(2).number("SELECT count(*) FROM t").await.unwrap(), 0);
    session.batch("ROLLBACK").await.unwrap();
    assert_eq!(grid.session(2).number("SELECT count(*) FROM t").await.unwrap(), 0);
    session.batch(fill).await.unwrap();
    assert_eq!(grid.session(3).number("SELECT count(*) FROM t").await.unwrap(), 50_000);
    assert_eq!(session.refused(fill).await, "23505", "a duplicate within it is found and named");
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn many_large_rows_are_read_and_changed_in_one_statement_wherever_they_are() {
        // One copy, and all rows in one replica set: 75 MB are more than one message between instances holds.
        let grid = Grid::start_with(Options { k: 1, ..Options::default() }).await;
        let mut session = grid.session(1);
        session
            .batch(
                "CREATE TABLE t (shelf integer, id integer, seen integer NOT NULL, v text, PRIMARY KEY (shelf, id)) DISTRIBUTE BY HASH (shelf); \
                 INSERT INTO t SELECT 1, i, 0, repeat('x', 1000000) FROM generate_series(1, 75) AS g(i)",
            )
            .await
            .unwrap();
        let ids = (1..=75).map(|id| id.to_string()).collect::<Vec<_>>().join(", ");
        for number in 1..=3 {
            let mut session = grid.session(number);
            session.batch("UPDATE t SET seen = seen + 1").await.unwrap();
            let by_key = format!("SELECT sum(length(v)) FROM t WHERE shelf = 1 AND id IN ({ids})");
            assert_eq!(session.number(&by_key).await.unwrap(), 75_000_000);
        }
        assert_eq!(session.number("SELECT sum(seen) FROM t").await.unwrap(), 3 * 75);
        grid.finish().await;
    }
}
