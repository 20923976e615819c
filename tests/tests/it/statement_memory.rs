//! No statement can exhaust an instance's memory, and each session's usage is visible in SQL.

use std::cell::Cell;
use std::pin::pin;
use std::time::{Duration, Instant};

use anyhow::ensure;
use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _, TryStreamExt as _};
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::sql::Session;
use quorate_tests::wait::eventually;
use tokio_postgres::Client;

/// The statements of `tests/greedy.sql`, each with its SQLSTATE.
fn greedy_statements() -> Vec<(&'static str, String)> {
    let expand = |part: &str| match part.split_once('×') {
        Some((times, text)) => text.repeat(times.parse().unwrap()),
        None => part.to_owned(),
    };
    let lines = include_str!("../../greedy.sql").lines().filter(|line| !line.starts_with("--"));
    lines.map(|line| (&line[..5], line[6..].split(['⟨', '⟩']).map(expand).collect())).collect()
}

/// A statement that exceeds its memory may spill, and then run out of disk space.
fn sqlstate_matches(given: &str, code: &str) -> bool {
    given == code || (given, code) == ("53100", "53200")
}

/// A prefix in brackets selects how the statement is sent.
async fn send(client: &Client, statement: &str) -> Result<(), tokio_postgres::Error> {
    let megabyte = "x".repeat(1 << 20);
    let (way, statement) =
        statement.strip_prefix('[').and_then(|rest| rest.split_once("] ")).unwrap_or(("", statement));
    match way {
        "" => client.batch_execute(statement).await,
        "copy out" => client.copy_out(statement).await?.try_for_each(async |_| Ok(())).await,
        "line without end" => {
            let (mut sink, piece) = (pin!(client.copy_in(statement).await?), Bytes::from(megabyte).slice(..1 << 16));
            for _ in 0..12_000 {
                sink.send(piece.clone()).await?;
            }
            sink.finish().await.map(drop)
        }
        "long parameter" => client.execute(statement, &[&megabyte.repeat(15)]).await.map(drop),
        "prepared without end" => {
            let mut kept = Vec::new();
            loop {
                kept.push(client.prepare(statement).await?);
            }
        }
        "cursors without end" => {
            client.batch_execute("BEGIN").await?;
            for number in 0_u64.. {
                client.execute(&format!("DECLARE c{number} CURSOR FOR {statement}"), &[&megabyte]).await?;
            }
            Ok(())
        }
        "slow reader" => {
            client.batch_execute("SET statement_timeout = 300").await?;
            let (mut rows, began) = (pin!(client.simple_query_raw(statement).await?), Instant::now());
            while rows.try_next().await?.is_some() {
                if began.elapsed() < Duration::from_secs(1) {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
            Ok(())
        }
        other => panic!("no way is called {other}"),
    }
}

async fn bind_without_end(client: &mut Client, statement: &str) -> Result<(), tokio_postgres::Error> {
    let (block, megabyte, mut kept) = (client.transaction().await?, "x".repeat(1 << 20), Vec::new());
    let statement = block.prepare(statement).await?;
    loop {
        kept.push(block.bind(&statement, &[&megabyte]).await?);
    }
}

/// Reads and writes a row without any error, until it is dropped.
async fn run_bystander(mut session: Session, rounds: &Cell<u64>) {
    loop {
        let round = rounds.get().to_string();
        session.batch(&format!("UPDATE greedy SET v = '{round}' WHERE id = 0")).await.unwrap();
        assert_eq!(session.value("SELECT v FROM greedy WHERE id = 0").await.unwrap(), round);
        rounds.set(rounds.get() + 1);
    }
}

async fn sqlstate_of(mut session: Session, statement: &str) -> String {
    let client = session.client().await.unwrap();
    let ended = match statement.strip_prefix("[portals without end] ") {
        Some(statement) => bind_without_end(client, statement).await,
        None => send(client, statement).await,
    };
    ended.map_or_else(
        |error| error.code().map_or_else(|| error.to_string(), |code| code.code().to_owned()),
        |()| "none".to_owned(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_very_long_values_list_fits_in_memory_and_behaves_like_a_short_one() {
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
    let mut session = grid.session(1);
    session.batch("CREATE TABLE t (id int PRIMARY KEY, a int DEFAULT 7, b text, c int)").await.unwrap();
    let insert = |rows: usize, rest: &str| {
        let rows = Vec::from_iter((1..=rows).map(|id| format!("({id}, 1, 'text', 0)")));
        format!("INSERT INTO t VALUES {}{rest}", rows.join(", "))
    };
    for rest in [", (0, 1 +, '', 0)", ", (0, 1)", ", (0, 'x', '', 0)", ", (0, a, '', 0)", ", ()", ", (0", ", 0", " ON"]
    {
        let mut refusals = Vec::new();
        for sql in [insert(2, rest), insert(10_000, rest)] {
            let error = session.client().await.unwrap().batch_execute(&sql).await.unwrap_err();
            let error = error.as_db_error().unwrap();
            let before_the_end = error.position().map(|position| match position {
                tokio_postgres::error::ErrorPosition::Original(at) => sql.len() as i64 - i64::from(*at),
                other => panic!("{other:?}"),
            });
            refusals.push((error.code().clone(), error.message().to_owned(), before_the_end));
        }
        assert_eq!(refusals[0], refusals[1], "{rest}");
    }
    assert_eq!(session.rows(&insert(5000, " LIMIT 2 RETURNING id")).await.unwrap().len(), 2);
    let rest = ", (0, DEFAULT, upper('x'), (SELECT 3)) ON CONFLICT (id) DO NOTHING RETURNING a || b || c";
    let rows = session.rows(&insert(5000, rest)).await.unwrap();
    assert_eq!((rows.len(), rows[4998][0].as_deref()), (4999, Some("7X3")));
    // Only a source that reads the table itself is held.
    let joined = "INSERT INTO t (id, b) SELECT -g - 1, repeat('x', 300) FROM generate_series(1, 80000) g JOIN generate_series(1, 80000) h ON g = h";
    session.batch(joined).await.unwrap();
    let doubled = "WITH w AS (SELECT id FROM t WHERE id > 0) INSERT INTO t (id) SELECT a.id + 5000 FROM w a JOIN generate_series(1, 9000) g ON g = a.id";
    session.batch(doubled).await.unwrap();
    assert_eq!(session.number("SELECT count(*) FROM t").await.unwrap(), 90_001);
    // Also where it is more than a stage may hold; and so with the rows that a join finds to change.
    session.batch("INSERT INTO t (id, b) SELECT id - 100000, b FROM t WHERE id < 0").await.unwrap();
    let backfill = "UPDATE t SET c = length(u.b) + t.a FROM t u WHERE t.id = u.id - 100000 AND u.id < 0";
    session.batch(backfill).await.unwrap();
    assert_eq!(session.number("SELECT count(*) FROM t WHERE c = 307").await.unwrap(), 80_000);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn long_lists_give_the_same_results_as_short_ones() {
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
    let mut session = grid.session(1);
    let table = "CREATE TABLE t (id smallint PRIMARY KEY, v varchar(3), c char(3), at timestamptz, n int)";
    let rows = "INSERT INTO t VALUES (1, 'a', 'a', '2024-01-01', 1), (2, 'b', 'b', '2024-01-02', NULL)";
    session.batch(&format!("{table}; {rows}")).await.unwrap();
    // `…` stands for the filler, once or very many times.
    for (query, filler) in [
        ("SELECT id FROM t WHERE id IN (0, …2, …0)", "70000, "),
        ("SELECT id, id NOT IN (0, …2, …NULL), n IN (0, …1.0, …0) FROM t", "70000, "),
        ("SELECT id FROM t WHERE v IN ('', …'a', …'') AND c IN ('', …'a ', …'')", "'abcd', "),
        ("SELECT id FROM t WHERE at IN (NULL, …'2024-01-02', …NULL)", "'2020-01-01', "),
        ("SELECT id FROM t WHERE id IN (0, …n, …(SELECT 2), …0)", "70000, "),
        ("SELECT id FROM t WHERE (id, v) IN ((0, ''), …(2, 'b'), …(0, ''))", "(1, 'z'), "),
        ("SELECT id FROM t WHERE id = ANY (ARRAY[0, …n, …0])", "70000, "),
        ("SELECT id, w FROM t JOIN (VALUES (0, ''), …(2.0, 'x'), …(0, '')) v (k, w) ON k = id", "(9, 'z'), "),
        ("WITH w AS (SELECT 5 k) SELECT max(k) FROM (VALUES (0), …((SELECT k FROM w)), …(0)) v (k) ", "(1 + 1), "),
    ] {
        let query = format!("SELECT * FROM ({query}) q ORDER BY 1");
        let short = session.rows(&query.replace('…', filler)).await.unwrap();
        let long = session.rows(&query.replace('…', &filler.repeat(10_000))).await.unwrap();
        assert!(!short.is_empty() && long == short, "{query}: {long:?}, not {short:?}");
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn any_gateway_shows_lock_waits_and_statement_resource_use() {
    let grid = Grid::start_with(Options { config: "slow_statement = '1ms'".to_owned(), ..Options::default() }).await;
    let (mut holder, mut waiter) = (grid.session(1), grid.session(2));
    holder.batch("CREATE TABLE t (id int PRIMARY KEY, n int)").await.unwrap();
    holder.batch("INSERT INTO t VALUES (1, 0), (2, 0)").await.unwrap();
    let says = async |query: &str, wanted: &str| {
        eventually(query, SETTLE, async || {
            let given = grid.session(3).rows(query).await?;
            ensure!(given == [[Some(wanted.to_owned())]], "{given:?}");
            Ok(())
        })
        .await;
    };
    holder.batch("BEGIN; UPDATE t SET n = 11111 WHERE id = 1").await.unwrap();
    let watch = async {
        let blocked = "SELECT b.state || ' holds up ' || a.query FROM pg_locks w JOIN pg_locks h USING (transactionid) \
            JOIN pg_stat_activity a ON a.pid = w.pid JOIN pg_stat_activity b ON b.pid = h.pid WHERE h.granted AND NOT w.granted AND a.wait_event_type = 'Lock'";
        says(blocked, "idle in transaction holds up UPDATE t SET n = 22222 WHERE id = 1").await;
        holder.batch("COMMIT").await.unwrap();
    };
    tokio::join!(watch, waiter.batch("UPDATE t SET n = 22222 WHERE id = 1")).1.unwrap();
    says(
        "SELECT calls || ' ' || rows FROM pg_stat_statements WHERE query = 'UPDATE t SET n = $1 WHERE id = $2'",
        "2 2",
    )
    .await;
    says("SELECT n_tup_ins FROM pg_stat_user_tables WHERE relname = 't'", "2").await;
    eventually("the slow statement is logged", SETTLE, async || {
        ensure!(
            grid.log_text(2)
                .lines()
                .any(|line| line.contains("slow statement") && line.contains("UPDATE t SET n = $1"))
        );
        Ok(())
    })
    .await;
    assert!(!grid.log_text(2).contains("n = 22222"));
    // A portal that is read in parts is one call.
    let reader = holder.client().await.unwrap().transaction().await.unwrap();
    let portal = reader.bind("SELECT id FROM t", &[]).await.unwrap();
    while !reader.query_portal(&portal, 1).await.unwrap().is_empty() {}
    reader.commit().await.unwrap();
    says("SELECT calls || ' ' || rows FROM pg_stat_statements WHERE query = 'SELECT id FROM t'", "1 2").await;
    grid.session(3).batch("SELECT pg_stat_statements_reset()").await.unwrap();
    says("SELECT count(*) FROM pg_stat_statements WHERE query LIKE 'UPDATE%'", "0").await;
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn greedy_statements_fail_alone_and_eight_at_once_within_the_stated_memory() {
        // `make soak` lets queries spill until the disk is full.
        let config = format!(
            "memory_limit = '256MiB'\n{}",
            std::env::var("QUORATE_SPILL").unwrap_or("spill_limit = '64MiB'".to_owned())
        );
        let mut grid =
            Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, config, ..Options::default() }).await;
        match grid.instance(1).command_in_file_system(1024) {
            Some(command) => {
                grid.kill(1);
                grid.instance(1).start_as(command);
                grid.settled().await;
            }
            None => eprintln!("on the usual disk: no file system can be mounted here"),
        }
        let mut modest = grid.session(1);
        modest
            .batch("CREATE TABLE greedy (id int PRIMARY KEY, v text); INSERT INTO greedy VALUES (0, 'here')")
            .await
            .unwrap();
        let (bound, gateways, rounds) = ((2 * 256 + 256) << 20, grid.gateways(), Cell::new(0));
        let greedy_clients = async {
            for (code, statement) in greedy_statements() {
                let (before, began) = (rounds.get(), Instant::now());
                let (given, peak) = (sqlstate_of(gateways.only(0), &statement).await, grid.instance(1).peak_memory());
                println!(
                    "{} MiB, {} rounds of another in {:?}: {statement:.60}",
                    peak >> 20,
                    rounds.get() - before,
                    began.elapsed()
                );
                assert!(
                    sqlstate_matches(&given, code) && peak < bound,
                    "{statement:.200}: {given}, {} MiB",
                    peak >> 20
                );
                assert!(rounds.get() > before || began.elapsed() < SETTLE / 10, "{statement:.200} has held up another");
            }
            let beside_others = async |(code, statement): (&str, String)| {
                let given = sqlstate_of(gateways.only(0), &statement).await;
                assert!(sqlstate_matches(&given, code) || given == "53200", "{statement:.200}: {given}");
            };
            futures::stream::iter(greedy_statements()).for_each_concurrent(8, beside_others).await;
        };
        tokio::select! {
            () = greedy_clients => assert!(rounds.get() > 100),
            () = run_bystander(gateways.only(0), &rounds) => {}
        }
        let peak = grid.instance(1).peak_memory();
        assert!(peak < bound, "{} MiB", peak >> 20);
        // A wide value does not make a query draw its numbers again.
        let drawing = "SELECT max(n) FROM (SELECT nextval('s') AS n, repeat('x', g / 2000 * 200000) AS v, g FROM generate_series(1, 2000) g) a \
            JOIN generate_series(1, 2000) h ON g = h WHERE length(v) <> h";
        modest.batch("CREATE SEQUENCE s").await.unwrap();
        assert_eq!(modest.number(drawing).await.unwrap(), 2000);
        // All memory is released.
        assert_eq!(modest.number("SELECT length(repeat('x', 15000000))").await.unwrap(), 15_000_000);
        grid.finish().await;
    }

    /// Release 496a7fb accepted these with default settings.
    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn lists_of_many_megabytes_fit_in_the_default_memory_limit() {
        let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
        let mut session = grid.session(1);
        let list = |count: i64, item: fn(i64) -> String| Vec::from_iter((0..count).map(item)).join(", ");
        session.batch("CREATE TABLE t (id int PRIMARY KEY, a int, b int, c int, d int DEFAULT 7)").await.unwrap();

        let rows = list(250_000, |id| format!("({id}, 1, {}, 0)", id % 100));
        session.batch(&format!("INSERT INTO t VALUES {rows}")).await.unwrap();
        assert_eq!(session.number("SELECT sum(a + d) FROM t").await.unwrap(), 250_000 * 8);

        let rows = list(400_000, |id| format!("({id}, 2, 0, 0)"));
        let sum = format!("SELECT sum(a) FROM (VALUES {rows}) v (id, a, b, c)");
        assert_eq!(session.number(&sum).await.unwrap(), 800_000);

        let even = list(1_500_000, |half| (2 * half).to_string());
        assert_eq!(session.number(&format!("SELECT cardinality(ARRAY[{even}])")).await.unwrap(), 1_500_000);
        assert_eq!(session.number(&format!("SELECT count(*) FROM t WHERE b IN ({even})")).await.unwrap(), 125_000);
        grid.finish().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ctes_transition_tables_and_deferred_triggers_take_more_rows_than_fit_in_memory() {
    let config = "memory_limit = '128MiB'".to_owned();
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, config, ..Options::default() }).await;
    let mut session = grid.session(1);
    let setup = "CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE archive (LIKE t INCLUDING ALL);
        INSERT INTO t SELECT i, repeat(md5(i::text), 200) FROM generate_series(1, 20000) i;
        CREATE TABLE seen (bytes bigint);
        CREATE FUNCTION see_table() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN INSERT INTO seen SELECT sum(octet_length(v)) FROM added; RETURN NULL; END';
        CREATE FUNCTION see_row() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN INSERT INTO seen VALUES (octet_length(OLD.v)); RETURN NULL; END';
        CREATE TRIGGER a AFTER INSERT ON archive REFERENCING NEW TABLE added EXECUTE FUNCTION see_table();
        CREATE CONSTRAINT TRIGGER b AFTER DELETE ON t INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION see_row()";
    session.batch(setup).await.unwrap();
    let bytes = session.number("SELECT sum(octet_length(v)) FROM t").await.unwrap();
    session.batch("WITH d AS (DELETE FROM t RETURNING *) INSERT INTO archive SELECT * FROM d").await.unwrap();
    assert_eq!(session.number("SELECT count(*) FROM t").await.unwrap(), 0);
    assert_eq!(session.number("SELECT sum(octet_length(v)) FROM archive").await.unwrap(), bytes);
    assert_eq!(session.number("SELECT sum(bytes) FROM seen").await.unwrap(), 2 * bytes);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_applies_the_deletion_of_more_bytes_than_fit_in_memory() {
    let config = "memory_limit = '128MiB'".to_owned();
    let mut grid =
        Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, config, ..Options::default() }).await;
    let addresses = crate::probes::listen(&mut grid).await;
    let mut session = grid.session(1);
    let table = "CREATE TABLE t (id int PRIMARY KEY, v text);
        INSERT INTO t SELECT i, repeat(md5(i::text), 4000) FROM generate_series(1, 1000) i";
    session.batch(table).await.unwrap();
    let epoch = session.number("CALL epoch_create()").await.unwrap();
    let mut peak = 0;
    let watch = async {
        loop {
            peak = peak.max(crate::probes::metric(&addresses, "quorate_memory_bytes").await.unwrap()[0]);
        }
    };
    tokio::select! {
        deleted = session.batch("DELETE FROM t") => deleted.unwrap(),
        () = watch => {}
    }
    assert!(peak < 96 << 20, "{} MiB", peak >> 20);
    let earlier = format!("SELECT sum(length(v)) FROM t AS OF SYSTEM TIME {epoch}");
    assert_eq!(session.number(&earlier).await.unwrap(), 128_000_000);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_take_more_wide_rows_than_fit_in_memory() {
    let config = "memory_limit = '128MiB'".to_owned();
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, config, ..Options::default() }).await;
    let mut session = grid.session(1);
    let functions = "CREATE FUNCTION archive_row() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN INSERT INTO archive VALUES (OLD.*); RETURN OLD; END';
        CREATE FUNCTION archive_table() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN INSERT INTO archive SELECT * FROM removed; RETURN NULL; END'";
    session.batch(functions).await.unwrap();
    // A thousand rows of 128 kB.
    let tables = "DROP TABLE IF EXISTS t, archive, parent; CREATE TABLE parent (id int PRIMARY KEY);
        CREATE TABLE t (id int PRIMARY KEY, n int, v text); CREATE TABLE archive (LIKE t INCLUDING ALL);
        INSERT INTO t SELECT i, 1, repeat(md5(i::text), 4000) FROM generate_series(1, 1000) i";
    let (by_row, by_table) = (
        "CREATE TRIGGER a BEFORE DELETE ON t FOR EACH ROW EXECUTE FUNCTION archive_row()",
        "CREATE TRIGGER a AFTER DELETE ON t REFERENCING OLD TABLE removed EXECUTE FUNCTION archive_table()",
    );
    let cascade =
        "INSERT INTO parent VALUES (1); ALTER TABLE t ADD FOREIGN KEY (n) REFERENCES parent ON DELETE SET NULL";
    let cte = "WITH u AS (UPDATE t SET n = 2 RETURNING *) INSERT INTO archive SELECT u.* FROM u JOIN t USING (id)";
    let keys =
        format!("UPDATE t SET n = 2 WHERE id IN ({})", Vec::from_iter((1..=1000).map(|id| id.to_string())).join(","));
    let upsert = "INSERT INTO t SELECT generate_series(1, 1000) ON CONFLICT (id) DO UPDATE SET n = 2";
    let merge = "MERGE INTO archive USING t ON archive.id = t.id WHEN NOT MATCHED THEN INSERT VALUES (t.id, t.n, t.v)";
    let mut failures = Vec::new();
    for (setup, change, changed) in [
        (by_row, "DELETE FROM t", "archive"),
        (by_table, "DELETE FROM t", "archive"),
        ("", cte, "archive"),
        ("", merge, "archive"),
        ("", &keys, "t WHERE n = 2"),
        ("", upsert, "t WHERE n = 2"),
        (cascade, "DELETE FROM parent", "t WHERE n IS NULL"),
        (&format!("CREATE INDEX ON t (n); {cascade}"), "DELETE FROM parent", "t WHERE n IS NULL"),
    ] {
        session.batch(tables).await.unwrap();
        session.batch("ANALYZE t").await.unwrap();
        session.batch(setup).await.unwrap();
        match session.batch(change).await {
            Ok(()) => assert_eq!(session.number(&format!("SELECT count(*) FROM {changed}")).await.unwrap(), 1000),
            Err(failure) => failures.push(format!("{setup}; {change:.100}: {failure}")),
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_routine_loops_over_more_rows_than_fit_in_memory() {
    let config = "memory_limit = '128MiB'".to_owned();
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, config, ..Options::default() }).await;
    let mut session = grid.session(1);
    let setup = "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE seen (n int PRIMARY KEY, id int, bytes int)";
    session.batch(setup).await.unwrap();
    let wide = "id, repeat('x', 50000) AS v";
    let (query, delete) = (format!("SELECT {wide} FROM t ORDER BY id"), format!("DELETE FROM t RETURNING {wide}"));
    let mut outcomes = Vec::new();
    for (statement, end) in [(&query, "COMMIT"), (&delete, "COMMIT"), (&delete, "NULL")] {
        session.batch("TRUNCATE t, seen; INSERT INTO t SELECT generate_series(1, 3000)").await.unwrap();
        let block = format!(
            "DO $$ DECLARE r record; n int = 0; BEGIN FOR r IN {statement} LOOP
                 n = n + 1;
                 INSERT INTO seen VALUES (n, r.id, length(r.v));
                 IF n % 500 = 0 THEN DELETE FROM t; {end}; END IF;
             END LOOP; END $$"
        );
        let failure = session.batch(&block).await.err().map(|it| format!("{it:?}"));
        let seen = session.number("SELECT count(*) FROM seen WHERE n = id AND bytes = 50000").await.unwrap();
        outcomes.push((failure, seen));
    }
    assert_eq!(outcomes, [(None, 3000), (None, 3000), (None, 3000)]);
    grid.finish().await;
}

async fn start_with_little_memory() -> Grid {
    let config = "memory_limit = '128MiB'".to_owned();
    Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, config, ..Options::default() }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_compares_with_more_subquery_rows_than_fit_in_memory() {
    let grid = start_with_little_memory().await;
    let mut session = grid.session(1);
    let table = "CREATE TABLE t (id int PRIMARY KEY, v text);
        INSERT INTO t SELECT i, md5(i::text) FROM generate_series(1, 3000) i";
    session.batch(table).await.unwrap();
    // 150 MB, with the values of every third row.
    let wide = "repeat(v, 200) NOT IN (SELECT repeat(md5((3 * i)::text), 200) FROM generate_series(1, 24000) i)";
    session.batch(&format!("DELETE FROM t WHERE {wide}")).await.unwrap();
    assert_eq!(session.number("SELECT count(*) FROM t WHERE id % 3 = 0").await.unwrap(), 1000);
    // The replicas could check this condition if the list were short.
    session.batch("DELETE FROM t WHERE id NOT IN (SELECT 2 * i FROM generate_series(1, 600000) i)").await.unwrap();
    assert_eq!(session.number("SELECT count(*) FROM t").await.unwrap(), 500);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_that_is_too_long_for_index_ranges_locks_only_the_matching_rows() {
    let grid = start_with_little_memory().await;
    let (mut holder, mut session) = (grid.session(1), grid.session(1));
    let table = "CREATE TABLE t (id int PRIMARY KEY, k int); CREATE INDEX ON t (k);
        INSERT INTO t SELECT i, i FROM generate_series(1, 3000) i; ANALYZE t";
    session.batch(table).await.unwrap();
    holder.batch("BEGIN; SELECT FROM t WHERE id = 1 FOR UPDATE").await.unwrap();
    session.batch("BEGIN ISOLATION LEVEL SERIALIZABLE").await.unwrap();
    // The first list stays in memory, and the second spills.
    for length in [100_001, 600_000] {
        let even = format!("SELECT id FROM t WHERE k IN (SELECT 2 * generate_series(1, {length})) FOR UPDATE NOWAIT");
        assert_eq!(session.rows(&even).await.unwrap().len(), 1500);
    }
    holder.batch("COMMIT").await.unwrap();
    session.batch("COMMIT").await.unwrap();
    grid.finish().await;
}

/// Each case writes less than `transaction_memory`, while a temporary table takes 40% of `memory_limit`.
#[tokio::test(flavor = "multi_thread")]
async fn savepoints_and_retries_are_given_up_before_their_writes_exhaust_the_memory() {
    let grid = start_with_little_memory().await;
    let insert =
        |rows: u32| format!("INSERT INTO t SELECT i, repeat(md5(i::text), 300) FROM generate_series(1, {rows}) i");
    let (small, large) = (insert(1500), insert(6200));
    let handled = |rest: &str| format!("DO $$ BEGIN {large}; {rest} EXCEPTION WHEN division_by_zero THEN NULL; END $$");
    let (mut outcomes, mut expected) = (Vec::new(), Vec::new());
    for (statements, code, rows) in [
        (format!("BEGIN ISOLATION LEVEL READ COMMITTED; {large}; COMMIT"), "none", 6200),
        (format!("BEGIN; SAVEPOINT s; {large}; COMMIT"), "none", 6200),
        (format!("BEGIN; SAVEPOINT s; {large}; ROLLBACK TO s; COMMIT"), "54000", 0),
        (
            format!(
                "BEGIN; SAVEPOINT s; {large}; SAVEPOINT later; DELETE FROM t WHERE id = 1; ROLLBACK TO later; COMMIT"
            ),
            "none",
            6200,
        ),
        (format!("BEGIN; SAVEPOINT s; {small}; ROLLBACK TO s; COMMIT"), "none", 0),
        (handled(""), "none", 6200),
        (handled("PERFORM 1 / 0;"), "54000", 0),
    ] {
        let mut session = grid.session(1);
        let tables = "DROP TABLE IF EXISTS t; CREATE TABLE t (id int PRIMARY KEY, v text);
            CREATE TEMP TABLE ballast AS SELECT repeat(md5(i::text), 300) FROM generate_series(1, 5600) i";
        session.batch(tables).await.unwrap();
        let failure = session.client().await.unwrap().batch_execute(&statements).await.err();
        session.batch("ROLLBACK; DROP TABLE ballast").await.unwrap();
        let given = failure.map_or("none".to_owned(), |error| error.code().unwrap().code().to_owned());
        outcomes.push((given, session.number("SELECT count(*) FROM t").await.unwrap()));
        expected.push((code.to_owned(), rows));
    }
    assert_eq!(outcomes, expected);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn key_changes_and_their_cascades_take_more_rows_than_fit_in_memory() {
    let grid = start_with_little_memory().await;
    let mut session = grid.session(1);
    let partitions = "CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1);
        CREATE TABLE t (n int REFERENCES parent ON UPDATE CASCADE, v text) PARTITION BY LIST (n);
        CREATE TABLE t1 PARTITION OF t FOR VALUES IN (1); CREATE TABLE t2 PARTITION OF t FOR VALUES IN (2);
        INSERT INTO t SELECT 1, repeat(md5(i::text), 400) FROM generate_series(1, 10000) i; ANALYZE t1";
    let references = "CREATE TABLE parent (id text PRIMARY KEY);
        INSERT INTO parent VALUES (repeat('a', 1500)), (repeat('b', 1500));
        CREATE TABLE t (id int PRIMARY KEY, v text REFERENCES parent);
        INSERT INTO t SELECT i, repeat('a', 1500) FROM generate_series(1, 80000) i";
    let mut outcomes = Vec::new();
    for (setup, change, changed) in [
        (partitions, "UPDATE parent SET id = 2", "t2"),
        (references, "UPDATE t SET id = -id, v = repeat('b', 1500 + 0 * id)", "t WHERE id < 0"),
    ] {
        session.batch("DROP TABLE IF EXISTS t, parent").await.unwrap();
        session.batch(setup).await.unwrap();
        let failure = session.batch(change).await.err().map(|it| it.to_string());
        outcomes.push((failure, session.number(&format!("SELECT count(*) FROM {changed}")).await.unwrap()));
    }
    assert_eq!(outcomes, [(None, 10_000), (None, 80_000)]);
    grid.finish().await;
}
