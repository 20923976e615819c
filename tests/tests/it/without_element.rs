//! In a large grid, a gateway has no element of most replica sets. Its statements must not pay more than they have to.

use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::wait::eventually;

use crate::distribution::await_map;

#[tokio::test(flavor = "multi_thread")]
async fn commits_need_no_catalog_read_and_copies_are_read_nearby() {
    let options = Options { instances: 2, managers: Some(1), k: 1, replica_sets: 2, ..Options::default() };
    let grid = Grid::start_with(options).await;
    let (mut admin, gateway) = (grid.session(grid.leader(1).await), grid.leader(2).await);
    let schema = "CREATE TABLE t (id int PRIMARY KEY, n int) DISTRIBUTE BY HOME (0); INSERT INTO t VALUES (1, 0);
        CREATE TABLE copied (id int PRIMARY KEY) DUPLICATE; INSERT INTO copied VALUES (1)";
    admin.batch(schema).await.unwrap();

    // The first attempt reads the catalog's version, and so does any after background work on system rows.
    let update = "UPDATE t SET n = n + 1 WHERE id = 1";
    for level in ["serializable", "read committed"] {
        for (sql, statement, expected) in [(update, "UPDATE t%", 2), (&format!("BEGIN; {update}; COMMIT"), "COMMIT", 1)]
        {
            eventually("only the lock and the commit are requested", SETTLE, async || {
                let mut session = grid.session(gateway);
                session.batch(&format!("SET default_transaction_isolation = '{level}'")).await?;
                session.batch("SELECT pg_stat_statements_reset()").await?;
                session.batch(sql).await?;
                let counted = format!("SELECT requests FROM pg_stat_statements WHERE query LIKE '{statement}'");
                let requests = session.number(&counted).await?;
                anyhow::ensure!(requests == expected, "{level}, {sql}: {requests} requests");
                Ok(())
            })
            .await;
        }
    }
    let mut session = grid.session(gateway);
    session.batch("SET default_transaction_isolation = 'read committed'").await.unwrap();
    admin.batch("UPDATE t SET n = 0; CREATE INDEX ON t (n); ALTER TABLE t ADD CHECK (n <= 1)").await.unwrap();
    session.batch(update).await.unwrap();
    assert_eq!(session.refused(update).await, "23514");

    session.batch("BEGIN; UPDATE t SET n = 0 WHERE id = 1").await.unwrap();
    for (from, set) in [("copied", 2), ("copied JOIN t USING (id)", 1)] {
        let plan = session.value(&format!("EXPLAIN (ANALYZE, FORMAT JSON) SELECT * FROM {from}")).await.unwrap();
        let plan: serde_json::Value = serde_json::from_str(&plan).unwrap();
        assert_eq!(plan[0]["Replica Sets"], serde_json::json!([set]), "{from}");
    }
    session.batch("INSERT INTO copied VALUES (2)").await.unwrap();
    assert_eq!(session.number("SELECT count(*) FROM copied").await.unwrap(), 2);
    session.batch("COMMIT").await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_replicas_filter_the_rows_of_an_update_or_delete() {
    let options = Options { instances: 2, managers: Some(1), k: 1, replica_sets: 2, ..Options::default() };
    let grid = Grid::start_with(Options { proxied: true, ..options }).await;
    let gateway = grid.leader(2).await;
    // The table has 30 MB.
    let schema = "CREATE TABLE t (id int PRIMARY KEY, n int, at timestamptz, filler text) DISTRIBUTE BY HOME (0);
        INSERT INTO t SELECT i, i, '2020-01-01 20:00Z', repeat('x', 10000) FROM generate_series(1, 3000) i";
    grid.session(grid.leader(1).await).batch(schema).await.unwrap();

    for level in ["serializable", "repeatable read", "read committed"] {
        for (change, rows) in [
            ("UPDATE t SET n = 0 WHERE n % 1000 = 0 AND extract(day FROM at) = 2", 3),
            ("DELETE FROM t WHERE n % 1000 = 0 AND id + random() < 2500", 2),
            ("DELETE FROM t WHERE id IN (SELECT n FROM t WHERE n % 1000 = 0)", 3),
        ] {
            // Each instance also samples the new table once, in the background.
            eventually("only the matching rows travel", SETTLE, async || {
                let mut session = grid.session(gateway);
                session.batch(&format!("BEGIN ISOLATION LEVEL {level}; SET TIME ZONE 'Asia/Tokyo'")).await?;
                let before = grid.network().bytes_sent();
                session.batch(change).await?;
                let bytes = grid.network().bytes_sent() - before;
                assert_eq!(session.number("SELECT 3000 - count(*) FROM t WHERE n > 0").await?, rows, "{level}");
                session.batch("ROLLBACK").await?;
                anyhow::ensure!((10_000..1_000_000).contains(&bytes), "{level}, {change}: {bytes} bytes");
                Ok(())
            })
            .await;
        }
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_scan_is_pushed_down_between_the_rows_of_its_own_transaction() {
    let options = Options { instances: 2, managers: Some(1), k: 1, replica_sets: 2, ..Options::default() };
    let grid = Grid::start_with(Options { proxied: true, ..options }).await;
    let table = "CREATE TABLE t (id int PRIMARY KEY, n int, v text) DISTRIBUTE BY HOME (0); \
        INSERT INTO t SELECT 2 * i, 1, repeat('x', 5000) FROM generate_series(1, 6000) i";
    grid.session(grid.leader(1).await).batch(table).await.unwrap();
    let changes = "BEGIN; INSERT INTO t VALUES (6001, 7, ''), (12001, 7, ''); DELETE FROM t WHERE id = 9000; \
        UPDATE t SET n = 7 WHERE id = 9002";
    let list =
        |order| format!("SELECT string_agg(id::text, ' ') FROM (SELECT id FROM t WHERE n = 7 ORDER BY id {order}) s");
    let queries = [
        ("SELECT sum(n)::text FROM t".to_owned(), "6019"),
        (list("ASC"), "6001 9002 12001"),
        (list("DESC"), "12001 9002 6001"),
    ];
    let gateway = grid.leader(2).await;
    for (query, wanted) in queries {
        // Statistics are sampled in the background.
        eventually("the scan sends a few pages of the 30 MB", SETTLE, async || {
            let mut session = grid.session(gateway);
            session.batch(changes).await?;
            let before = grid.network().bytes_sent();
            assert_eq!(session.value(&query).await?, wanted, "{query}");
            let bytes = grid.network().bytes_sent() - before;
            session.batch("ROLLBACK").await?;
            anyhow::ensure!((10_000..6_000_000).contains(&bytes), "{query}: {bytes} bytes");
            Ok(())
        })
        .await;
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_is_pushed_down_to_a_set_that_receives_slots() {
    let options = Options { instances: 3, managers: Some(1), k: 1, replica_sets: 2, ..Options::default() };
    let grid = Grid::start_with(Options { proxied: true, ..options }).await;
    let leaders = [grid.leader(1).await, grid.leader(2).await];
    let gateway = (1..=3).find(|number| !leaders.contains(number)).unwrap();
    let mut session = grid.session(gateway);
    let tables = [
        ("whole_key", ", PRIMARY KEY (id)) DISTRIBUTE BY HASH (id)"),
        ("key_part", ", PRIMARY KEY (id, part)) DISTRIBUTE BY HASH (part)"),
        ("no_key", ")"),
        ("first_home", ") DISTRIBUTE BY HOME (0)"),
        ("last_home", ") DISTRIBUTE BY HOME (4095)"),
    ];
    for (table, rest) in tables {
        let create = format!("CREATE TABLE {table} (id int, part numeric, at timestamptz, n int, filler text{rest}");
        let values = "i, i % 100 + 0.5, timestamptz '2020-01-01 20:00Z' + i % 2 * interval '1 day', 0";
        let insert = format!("INSERT INTO {table} SELECT {values}, repeat('x', 4000) FROM generate_series(1, 1000) i");
        session.batch(&format!("{create}; {insert}")).await.unwrap();
    }
    grid.admin().must("dbDistribute demo -bandwidth 1 -replicaSets 1 -apply -nowait").await;
    await_map(&grid, "rows are copied", |reply| reply.state == "copying rows").await;
    grid.admin().must("dbDistribute demo -pause").await;
    session.batch("SET default_transaction_isolation = 'read committed'").await.unwrap();
    for (table, _) in tables {
        // Changed rows are in both sets.
        session.batch(&format!("UPDATE {table} SET n = n + 1")).await.unwrap();
        let days = format!("SELECT extract(day FROM at) AS day, sum(n) FROM {table} GROUP BY 1");
        let query = format!("SELECT string_agg(day || ' ' || sum, ', ' ORDER BY day) FROM ({days}) days");
        // Statistics are sampled in the background.
        eventually("only the groups travel", SETTLE, async || {
            let mut session = grid.session(gateway);
            session.batch("SET TIME ZONE 'Asia/Tokyo'").await?;
            let before = grid.network().bytes_sent();
            assert_eq!(session.value(&query).await?, "2 500, 3 500", "{table}");
            let bytes = grid.network().bytes_sent() - before;
            anyhow::ensure!(bytes < 100_000, "{table}: {bytes} bytes");
            Ok(())
        })
        .await;
    }
    await_map(&grid, "the move is still paused", |reply| reply.goal > 0).await;
    grid.admin().must("dbDistribute demo -resume -bandwidth 0 -wait").await;
    grid.finish().await;
}
