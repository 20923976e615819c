//! Keys, indexes and sequences on real instances: under races, kills, and changes of the schema. Every test ends with
//! `dbVerify`, which compares all indexes with their tables.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::sql::{Failure, Session};
use quorate_tests::wait::eventually;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;

use super::probes::get;

/// Clients at all gateways that run statements without a pause.
struct Load {
    clients: JoinSet<(Vec<String>, Vec<Failure>)>,
    succeeded: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
}

impl Load {
    fn start(grid: &Grid, clients: usize, statement: fn(&mut StdRng) -> String) -> Load {
        let mut load = Load { clients: JoinSet::new(), succeeded: Arc::default(), stop: Arc::default() };
        for number in 0..clients {
            let (mut session, succeeded, stop) =
                (grid.gateways().session(number % grid.size()), load.succeeded.clone(), load.stop.clone());
            load.clients.spawn(async move {
                let (mut rng, mut values, mut failures) =
                    (StdRng::seed_from_u64(number as u64), Vec::new(), Vec::new());
                while !stop.load(Ordering::Relaxed) {
                    match session.rows(&statement(&mut rng)).await {
                        Ok(rows) => {
                            values.extend(rows.into_iter().flatten().flatten());
                            succeeded.fetch_add(1, Ordering::Relaxed);
                        }
                        Err(failure) => failures.push(failure),
                    }
                }
                (values, failures)
            });
        }
        load
    }

    async fn progress(&self, statements: u64) {
        let goal = self.succeeded.load(Ordering::Relaxed) + statements;
        eventually("the clients get on", SETTLE, async || {
            anyhow::ensure!(self.succeeded.load(Ordering::Relaxed) >= goal, "not yet");
            Ok(())
        })
        .await;
    }

    /// The returned values, which must all differ, and the failures.
    async fn finish(self) -> (HashSet<String>, Vec<Failure>) {
        self.stop.store(true, Ordering::Relaxed);
        let (mut seen, mut all) = (HashSet::new(), Vec::new());
        for (values, failures) in self.clients.join_all().await {
            values.into_iter().for_each(|value| assert!(seen.insert(value.clone()), "{value} came twice"));
            all.extend(failures);
        }
        (seen, all)
    }
}

async fn await_true(grid: &Grid, gateway: usize, limit: Duration, query: &str) {
    eventually(query, limit, async || {
        anyhow::ensure!(grid.session(gateway).value(query).await? == "t", "not yet");
        Ok(())
    })
    .await;
}

async fn sessions_with(grid: &Grid, schema: &str) -> [Session; 3] {
    let mut sessions = [1, 2, 3].map(|number| grid.session(number));
    sessions[0].batch(schema).await.unwrap();
    sessions
}

const FAMILY: &str = "CREATE TABLE parent (id int PRIMARY KEY, visits int DEFAULT 0); INSERT INTO parent SELECT generate_series(0, 9);
    CREATE TABLE child (id bigserial PRIMARY KEY, seat int UNIQUE, parent int REFERENCES parent ON DELETE CASCADE); CREATE INDEX ON child (parent)";

#[tokio::test(flavor = "multi_thread")]
async fn races_and_kills_leave_no_duplicate_key_orphan_or_repeated_sequence_value() {
    let mut grid = Grid::start().await;
    sessions_with(&grid, FAMILY).await;
    let load = Load::start(&grid, 9, |rng| {
        let (parent, seat) = (rng.random_range(0..10), rng.random_range(0..40));
        let child = format!("INSERT INTO child (seat, parent) VALUES ({seat}, {parent})");
        match rng.random_range(0..8) {
            0 => format!("DELETE FROM parent WHERE id = {parent}"),
            1 | 2 => format!("INSERT INTO parent VALUES ({parent}) ON CONFLICT DO NOTHING"),
            3 => format!("{child} ON CONFLICT (seat) DO UPDATE SET parent = excluded.parent"),
            4 => "SELECT nextval('child_id_seq') FROM generate_series(1, 20)".to_owned(),
            _ => format!("{child} RETURNING id"),
        }
    });
    for number in 1..=3 {
        load.progress(300).await;
        grid.kill(number);
        load.progress(100).await;
        grid.restart(number);
        grid.settled().await;
        let wrong = "SELECT count(*) - count(DISTINCT seat) + count(*) FILTER (WHERE p.id IS NULL) FROM child LEFT JOIN parent p ON p.id = parent";
        assert_eq!(grid.session(number % 3 + 1).number(wrong).await.unwrap(), 0);
    }
    let (_, failures) = load.finish().await;
    let codes: HashSet<&str> = failures.iter().filter_map(Failure::code).collect();
    assert!(
        codes.contains("23505") && codes.contains("23503") && !codes.iter().any(|code| code.starts_with("XX")),
        "{codes:?}"
    );
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn upserts_children_and_updates_of_their_parent_do_not_fail_each_other() {
    let grid = Grid::start().await;
    let [mut a, mut b, mut c] = sessions_with(&grid, FAMILY).await;
    for session in [&mut a, &mut b] {
        session.batch("BEGIN; INSERT INTO child (parent) VALUES (1)").await.unwrap();
    }
    c.batch("UPDATE parent SET visits = 1 WHERE id = 1").await.unwrap();
    a.batch("COMMIT").await.unwrap();
    c.batch("DELETE FROM parent WHERE id = 1").await.unwrap();
    assert_eq!(b.refused("COMMIT").await, "40001", "it would be an orphan");

    a.batch("CREATE TABLE tally (id serial PRIMARY KEY, word int UNIQUE, n int DEFAULT 1)").await.unwrap();
    let load = Load::start(&grid, 12, |rng| {
        let word = rng.random_range(0..3);
        format!(
            "INSERT INTO tally (word) VALUES ({word}) ON CONFLICT (word) DO UPDATE SET n = tally.n + 1 RETURNING n * 3 + word"
        )
    });
    load.progress(500).await;
    let (counted, failures) = load.finish().await;
    assert!(failures.is_empty(), "{failures:?}");
    assert_eq!(a.number("SELECT sum(n) FROM tally").await.unwrap(), counted.len() as i64);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn setval_and_restart_take_effect_at_every_gateway_at_once() {
    let grid = Grid::start().await;
    let [mut a, mut b, _] =
        sessions_with(&grid, "CREATE TABLE t (id bigint GENERATED ALWAYS AS IDENTITY (CACHE 1000))").await;
    let load = Load::start(&grid, 6, |_| "INSERT INTO t DEFAULT VALUES RETURNING id".to_owned());
    let mut floor = 0;
    for set in ["SELECT setval('t_id_seq', N)", "ALTER TABLE t ALTER id RESTART N"] {
        for draw in ["INSERT INTO t DEFAULT VALUES RETURNING id", "SELECT nextval('t_id_seq')"] {
            load.progress(50).await;
            floor += 1 << 32;
            a.batch(&set.replace('N', &floor.to_string())).await.unwrap();
            assert!(b.number(draw).await.unwrap() >= floor, "{draw} after {set}");
        }
    }
    let (_, failures) = load.finish().await;
    assert!(failures.is_empty(), "{failures:?}");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_on_a_busy_table_completes_while_its_writers_wait() {
    let grid = Grid::start().await;
    let [mut admin, ..] = sessions_with(
        &grid,
        "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT generate_series(0, 1999), 0",
    )
    .await;
    let load = Load::start(&grid, 32, |rng| {
        let id = rng.random_range(0..1000) * 2;
        format!("UPDATE t SET n = n + 1 WHERE id IN ({id}, {id} + 1) RETURNING n * 2000 + id")
    });
    for change in [
        "ALTER TABLE t ADD note text",
        "BEGIN; ALTER TABLE t ADD filled int; UPDATE t SET filled = 1; COMMIT",
        "ALTER TABLE t ADD CHECK (n >= 0), ALTER n SET NOT NULL",
        "BEGIN; CREATE INDEX ON t (n); ALTER TABLE t RENAME note TO remark; COMMIT",
        "CREATE TABLE u (t int REFERENCES t)",
        "ALTER TABLE t ALTER n TYPE bigint",
        "CREATE UNIQUE INDEX ON t ((id + 1))",
    ] {
        load.progress(100).await;

        tokio::time::timeout(2 * SETTLE, admin.batch(change)).await.expect(change).expect(change);
    }
    let (updated, failures) = load.finish().await;
    assert!(failures.is_empty(), "{failures:?}");
    assert_eq!(admin.number("SELECT sum(n) FROM t").await.unwrap(), updated.len() as i64);

    admin.batch("UPDATE t SET n = 0 WHERE id > 0").await.unwrap();
    admin.batch("BEGIN; UPDATE t SET n = 0 WHERE id = 0").await.unwrap();
    grid.session(2).batch("ANALYZE").await.unwrap();
    admin.batch("COMMIT").await.expect("new statistics fail nobody");
    eventually("the statistics reach another gateway", SETTLE, async || {
        let plan = grid.session(3).rows("EXPLAIN (COSTS OFF) SELECT * FROM t WHERE n = 0").await?;
        anyhow::ensure!(plan[0][0].as_deref() == Some("Scan on t"), "{plan:?}");
        Ok(())
    })
    .await;
    grid.finish().await;
}

/// The Raft log entries of all replica sets so far.
async fn log_entries(address: &str) -> u64 {
    let metrics = get(address, "/metrics").await.unwrap().1;
    let applied = metrics.lines().filter(|line| line.starts_with("quorate_element_applied_index{database=\"demo\""));
    applied.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_indexes_are_built_in_bulk_and_beside_writers() {
    let mut grid = Grid::start().await;
    let address = format!("127.0.0.1:{}", grid.port());
    grid.reconfigure(1, "http_listen", &address).await;
    grid.settled().await;
    let rows = "CREATE TABLE t (id int, n int, u int, tags int[], v text);
        INSERT INTO t SELECT i, i * 7919 % 40009, i, ARRAY[i % 7, i % 11 + 7] FROM generate_series(1, 40000) i";
    let [mut session, ..] = sessions_with(&grid, rows).await;
    for (wrong, code) in [("(NULL)", "23502"), ("(40000)", "23505")] {
        let added = format!("INSERT INTO t VALUES {wrong}; ALTER TABLE t ADD PRIMARY KEY (id)");
        assert_eq!(session.refused(&added).await, code);
    }
    session.batch("UPDATE t SET v = repeat('x', 100000) WHERE id = 7").await.unwrap();
    session.batch("ALTER TABLE t ADD PRIMARY KEY (id)").await.unwrap();
    assert_eq!(session.number("SELECT length(v) + n FROM t WHERE id = 7").await.unwrap(), 100_000 + 7 * 7919 % 40009);
    assert_eq!(session.refused("CREATE UNIQUE INDEX ON t ((id % 39999))").await, "23505");
    assert_eq!(session.refused("CREATE INDEX ON t ((1 / (id - 30000)))").await, "22012");

    // Under row locks this takes 80 transactions, each with a prepare and an outcome in three sets.
    let before = log_entries(&address).await;
    session.batch("CREATE UNIQUE INDEX ON t (u, id)").await.unwrap();
    let entries = log_entries(&address).await - before;
    assert!((12..240).contains(&entries), "{entries} log entries");

    let load = Load::start(&grid, 3, |rng| {
        let id = rng.random_range(8..40_000);
        match rng.random_range(0..4) {
            0 => format!("DELETE FROM t WHERE id = {id}"),
            1 => format!("INSERT INTO t VALUES ({id}, 0, {id}, '{{3}}') ON CONFLICT (id) DO NOTHING"),
            _ => format!("UPDATE t SET n = n + 1, u = -u, tags = ARRAY[n] WHERE id = {id}"),
        }
    });
    for index in ["INDEX ON t (n)", "UNIQUE INDEX ON t (u) INCLUDE (n)", "INDEX ON t USING gin (tags) WHERE u > 0"] {
        load.progress(30).await;
        session.batch(&format!("CREATE {index}")).await.unwrap();
    }
    let (_, failures) = load.finish().await;
    assert!(failures.iter().all(Failure::is_retryable), "{failures:?}");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn indexes_that_exceed_memory_are_merged_from_disk_or_built_in_several_passes() {
    // A run takes 12.8 MiB, and each index has 25. The disk suffices for one build at a time. Several sets would each
    // build a part that fits into one run.
    let config = "memory_limit = '128MiB'\nspill_limit = '52MiB'".to_owned();
    let grid = Grid::start_with(Options { config, replica_sets: 1, ..Options::default() }).await;
    let rows = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT i, i FROM generate_series(1, 24000) i";
    let [mut first, ..] = sessions_with(&grid, rows).await;
    let mut second = grid.session(1);
    let index = "CREATE INDEX ON t (repeat(md5(n::text), 32))";
    first.batch(&format!("BEGIN; {index}; COMMIT")).await.unwrap();
    let spilled = "SELECT sum(temp_blks_written) * 8192 FROM pg_stat_statements";
    let in_block = first.number(spilled).await.unwrap();
    assert!((10 << 20..26 << 20).contains(&in_block), "{in_block} bytes");

    let load = Load::start(&grid, 1, |rng| format!("UPDATE t SET n = -n WHERE id = {}", rng.random_range(1..24_000)));
    load.progress(10).await;
    // Each changes the table's catalog row while the other loads its entries.
    let named = ["a", "b"].map(|name| index.replace("ON", &format!("{name} ON")));
    let (a, b) = tokio::join!(first.batch(&named[0]), second.batch(&named[1]));
    assert!(a.is_ok() && b.is_ok(), "{a:?} {b:?}");
    let (_, failures) = load.finish().await;
    assert!(failures.iter().all(Failure::is_retryable), "{failures:?}");
    let online = first.number(spilled).await.unwrap() - in_block;
    assert!(online > 10 << 20, "{online} bytes");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_delete_in_a_block_waits_for_locks_and_holds_its_rows() {
    let options = Options { config: "transaction_memory = '1MiB'".to_owned(), ..Options::default() };
    let grid = Grid::start_with(options).await;
    let rows = "CREATE TABLE t (id int PRIMARY KEY, n int); CREATE INDEX ON t (n);
        INSERT INTO t SELECT i, i FROM generate_series(1, 15000) i";
    let [mut deleter, mut holder, mut other] = sessions_with(&grid, rows).await;
    other.batch("SET lock_timeout = 50").await.unwrap();
    for (level, end) in [("SERIALIZABLE", "ROLLBACK"), ("REPEATABLE READ", "ROLLBACK"), ("READ COMMITTED", "COMMIT")] {
        holder.batch("BEGIN; UPDATE t SET n = 0 WHERE id = 14000").await.unwrap();
        let delete = format!("BEGIN ISOLATION LEVEL {level}; DELETE FROM t WHERE n + 0 > 0");
        let release = async {
            eventually("the DELETE locks its first rows", SETTLE, async || {
                let free = "SELECT count(*) FROM (SELECT FROM t WHERE id <= 30 FOR UPDATE SKIP LOCKED) s";
                anyhow::ensure!(grid.session(3).number(free).await? < 30, "not yet");
                Ok(())
            })
            .await;
            holder.batch(end).await.unwrap();
        };
        let (deleted, ()) = tokio::join!(deleter.batch(&delete), release);
        assert!(deleted.is_ok(), "{level}: {deleted:?}");
        for id in [1, 15_000] {
            assert_eq!(other.refused(&format!("UPDATE t SET n = 1 WHERE id = {id}")).await, "55P03", "{level}");
        }
        assert_eq!(deleter.number("SELECT count(*) FROM t").await.unwrap(), i64::from(end == "COMMIT"), "{level}");
        deleter.batch(end).await.unwrap();
    }
    assert_eq!(other.number("SELECT sum(id) FROM t").await.unwrap(), 14_000);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_statement_assigns_sequence_values_to_very_many_child_rows() {
    // With one set, the counter is in the same set as everything that the statement reads.
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
    let mut session = grid.session(1);
    let tables =
        "CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child (id serial PRIMARY KEY, p int REFERENCES parent)";
    session.batch(tables).await.unwrap();
    session.batch("INSERT INTO parent SELECT generate_series(1, 100000)").await.unwrap();
    session.batch("INSERT INTO child (p) SELECT id FROM parent").await.unwrap();
    assert_eq!(session.number("SELECT count(*) FROM child").await.unwrap(), 100_000);
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn an_index_over_a_million_rows_is_built_under_load_though_its_instance_is_killed() {
        let mut grid = Grid::start().await;
        let [mut doomed, mut other, _] = sessions_with(&grid, "CREATE TABLE t (id int PRIMARY KEY, n int)").await;
        for tenth in 0..10 {
            other
                .batch(&format!("INSERT INTO t SELECT i, i FROM generate_series({tenth}00000, {tenth}99999) i"))
                .await
                .unwrap();
        }
        other.batch("SET statement_timeout = 200").await.unwrap();
        assert_eq!(other.refused("CREATE INDEX by_n ON t (n)").await, "57014");
        other.batch("RESET statement_timeout").await.unwrap();
        assert_eq!(
            other.refused("CREATE UNIQUE INDEX by_n ON t ((n % 5000))").await,
            "23505",
            "and the first was taken back"
        );

        let load =
            Load::start(&grid, 2, |rng| format!("UPDATE t SET n = -n WHERE id = {}", rng.random_range(0..1_000_000)));
        let killing = async {
            await_true(
                &grid,
                2,
                SETTLE,
                "SELECT count(*) = 1 FROM pg_stat_progress_create_index WHERE tuples_done > 0",
            )
            .await;
            grid.kill(1);
        };
        let (cut_off, ()) = tokio::join!(doomed.batch("CREATE INDEX by_n ON t (n)"), killing);
        assert!(matches!(cut_off, Err(Failure::Unknown(_))), "{cut_off:?}");
        grid.restart(1);
        await_true(&grid, 2, 10 * SETTLE, "SELECT indisvalid FROM pg_index WHERE indexrelid = 'by_n'::regclass").await;
        load.finish().await;
        let plan = format!("{:?}", other.rows("EXPLAIN SELECT id FROM t WHERE n IN (7, -7)").await);
        assert!(plan.contains("Index only scan on t using by_n"), "{plan}");
        grid.finish().await;
    }
}
