//! The isolation levels under load and under kills: what each excludes, and how rarely it fails.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::sql::{Failure, Session};
use quorate_tests::wait::eventually;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};

const ROWS: i64 = 20;

async fn with_rows(options: Options) -> Grid {
    let grid = Grid::start_with(options).await;
    let schema = format!(
        "CREATE TABLE item (id int PRIMARY KEY, n bigint NOT NULL); INSERT INTO item SELECT i, 0 FROM generate_series(1, {ROWS}) i;
         CREATE TABLE note (id serial PRIMARY KEY, n bigint); ALTER DATABASE demo SET default_transaction_isolation = 'read committed'"
    );
    grid.session(1).batch(&schema).await.unwrap();
    grid
}

/// One statement at a time, as an application sends them.
async fn run_block(session: &mut Session, statements: &[String]) -> Result<(), Failure> {
    session.batch("BEGIN").await?;
    for statement in statements {
        if let Err(failure) = session.batch(statement).await {
            drop(session.batch("ROLLBACK").await);
            return Err(failure);
        }
    }
    session.batch("COMMIT").await
}

/// Waits until the session with this process id waits for a lock.
pub(super) async fn await_lock_wait(grid: &Grid, process_id: i64) {
    eventually("the session waits", SETTLE, async || {
        let blockers = grid.gateways().session(0).value(&format!("SELECT pg_blocking_pids({process_id})")).await?;
        anyhow::ensure!(blockers != "{}", "it does not");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn typical_transactions_fail_at_read_committed_only_on_deadlock() {
    let grid = with_rows(Options::default()).await;
    let kinds: [&[&str]; 6] = [
        &["UPDATE item SET n = n + 1 WHERE id = $a"],
        &["SELECT n FROM item WHERE id = $a", "INSERT INTO note (n) VALUES (1)"],
        &["SELECT n FROM item WHERE id = $a FOR UPDATE", "UPDATE item SET n = n + 1 WHERE id = $a"],
        &["UPDATE item SET n = n + 1 WHERE id = $a", "UPDATE item SET n = n + 1 WHERE id = $b"],
        &["SELECT n FROM item WHERE id = $a", "UPDATE item SET n = n + 1 WHERE id = $b"],
        &["SELECT count(*) FROM note", "INSERT INTO note (n) VALUES (1)"],
    ];
    let mut added = 0;
    for kind in kinds {
        let updates = kind.iter().filter(|statement| statement.starts_with("UPDATE")).count() as i64;
        let client = async |number: usize| {
            let (mut session, mut rng) = (grid.gateways().session(number), StdRng::seed_from_u64(number as u64));
            let mut committed = 0;
            for _ in 0..30 {
                let [a, b] = [(); 2].map(|()| rng.random_range(1..=ROWS).to_string());
                let statements: Vec<String> =
                    kind.iter().map(|text| text.replace("$a", &a).replace("$b", &b)).collect();
                match run_block(&mut session, &statements).await {
                    Ok(()) => committed += 1,
                    Err(failure) => assert!(updates == 2 && failure.code() == Some("40P01"), "{kind:?}: {failure}"),
                }
            }
            committed
        };
        let committed: i64 = join_all((0..8).map(client)).await.into_iter().sum();
        println!("{kind:?}: {} of 240 failed", 240 - committed);
        assert!(committed > 220, "{kind:?}: {committed}");
        added += committed * updates;
    }
    assert_eq!(grid.session(2).number("SELECT sum(n) FROM item").await.unwrap(), added);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_holders_can_wait_and_only_a_deadlock_cycle_is_broken() {
    let grid = with_rows(Options { config: "deadlock_timeout = '1ms'".to_owned(), ..Options::default() }).await;
    for (level, deadlock) in [("SERIALIZABLE", "40001"), ("READ COMMITTED", "40P01")] {
        let (mut older, mut younger) = (grid.session(1), grid.session(2));
        let update = |id: i64| format!("UPDATE item SET n = n + 1 WHERE id = {id}");
        let ids = [
            older.number("SELECT pg_backend_pid()").await.unwrap(),
            younger.number("SELECT pg_backend_pid()").await.unwrap(),
        ];
        // Rows of all replica sets.
        for other in 2..=8 {
            older.batch(&format!("BEGIN ISOLATION LEVEL {level}; {}", update(1))).await.unwrap();
            younger.batch(&format!("BEGIN ISOLATION LEVEL {level}; {}", update(other))).await.unwrap();
            let (first, second) = (update(1), update(other));
            let closing = async {
                await_lock_wait(&grid, ids[1]).await;
                // Longer than a leader takes to end a wait.
                let stays = async {
                    while grid.session(3).value(&format!("SELECT pg_blocking_pids({})", ids[1])).await.unwrap() != "{}"
                    {
                    }
                };
                assert!(
                    tokio::time::timeout(Duration::from_millis(120), stays).await.is_err(),
                    "the younger has given up"
                );
                older.batch(&second).await
            };
            let (waited, closed) = tokio::join!(younger.batch(&first), closing);
            let failure = waited.and(closed).unwrap_err();
            assert_eq!(failure.code(), Some(deadlock), "{failure}");
            assert!(failure.to_string().contains("deadlock detected"), "{failure}");
            older.batch("COMMIT").await.unwrap();
            younger.batch("COMMIT").await.unwrap();
        }
    }
    assert_eq!(
        grid.session(3).number("SELECT sum(n) FROM item").await.unwrap(),
        2 * 7 * 2,
        "one of each two has committed"
    );

    let (mut holder, mut waiter) = (grid.session(1), grid.session(2));
    holder.batch("BEGIN; UPDATE item SET n = 0 WHERE id = 5").await.unwrap();
    let id = holder.value("SELECT txid_current()").await.unwrap();
    waiter.batch("SET lock_timeout = '20ms'").await.unwrap();
    let error = waiter.client().await.unwrap().batch_execute("DELETE FROM item WHERE id = 5").await.unwrap_err();
    let error = error.as_db_error().unwrap();
    let detail = format!("It waited for table \"item\" (id)=(5), held by transaction {id}.");
    assert_eq!((error.code().code(), error.detail()), ("55P03", Some(&detail[..])));
    holder.batch("ROLLBACK").await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_whose_lock_died_with_its_leader_is_not_overwritten() {
    let mut grid = with_rows(Options { replica_sets: 1, ..Options::default() }).await;
    let leader = grid.leader(1).await;
    let (mut first, mut second) = (grid.session(leader % 3 + 1), grid.session((leader + 1) % 3 + 1));
    first.batch("BEGIN; UPDATE item SET n = n + 1 WHERE id = 1").await.unwrap();
    grid.kill(leader);
    second.batch("UPDATE item SET n = n + 10 WHERE id IN (1, 2)").await.unwrap();
    assert_eq!(first.refused("UPDATE item SET n = n + 1 WHERE id = 2; COMMIT").await, "40001");
    assert_eq!(second.number("SELECT sum(n) FROM item").await.unwrap(), 20);
    grid.restart(leader);
    grid.settled().await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_views_include_the_staged_writes_of_their_transaction() {
    let grid = with_rows(Options { config: "transaction_memory = '1MiB'".to_owned(), ..Options::default() }).await;
    for (level, sees) in [("READ COMMITTED", 1), ("REPEATABLE READ", 0)] {
        let (mut session, mut other) = (grid.session(1), grid.session(2));
        session
            .batch(&format!(
                "BEGIN ISOLATION LEVEL {level}; INSERT INTO item SELECT i, 1 FROM generate_series(100, 20099) i"
            ))
            .await
            .unwrap();
        other.batch("UPDATE item SET n = 1 WHERE id = 1").await.unwrap();
        session.batch("UPDATE item SET n = 2 WHERE id BETWEEN 100 AND 109").await.unwrap();
        assert_eq!(session.number("SELECT sum(n) FROM item").await.unwrap(), 20_010 + sees, "{level}");
        session.batch("COMMIT; DELETE FROM item WHERE id >= 100; UPDATE item SET n = 0").await.unwrap();
    }
    grid.finish().await;
}

/// Transfers at both weaker levels, and readers who expect the sum to stay zero.
#[derive(Default)]
struct Transfers {
    stop: AtomicBool,
    done: AtomicI64,
    violation: std::sync::Mutex<Option<&'static str>>,
}

impl Transfers {
    fn expect(&self, holds: bool, otherwise: &'static str) {
        if !holds {
            self.violation.lock().unwrap().get_or_insert(otherwise);
        }
    }

    async fn step(&self, session: &mut Session, number: usize, rng: &mut StdRng) -> Result<(), Failure> {
        let a = rng.random_range(1..5);
        let b = rng.random_range(a + 1..=5);
        match number % 3 {
            0 => {
                session.batch(&format!("BEGIN; UPDATE item SET n = n - 1 WHERE id = {a}")).await?;
                session.batch(&format!("UPDATE item SET n = n + 1 WHERE id = {b}; COMMIT")).await?;
            }
            // Only at this level may a client compute the new values itself.
            1 => {
                session.batch("BEGIN ISOLATION LEVEL REPEATABLE READ").await?;
                let mut seen = Vec::new();
                for id in 1..=5 {
                    seen.push(session.number(&format!("SELECT n FROM item WHERE id = {id}")).await?);
                }
                self.expect(seen.iter().sum::<i64>() == 0, "a block has seen two moments");
                let (from, to) = (seen[a - 1] - 1, seen[b - 1] + 1);
                session
                    .batch(&format!(
                        "UPDATE item SET n = {from} WHERE id = {a}; UPDATE item SET n = {to} WHERE id = {b}; COMMIT"
                    ))
                    .await?;
            }
            _ => {
                session.batch("BEGIN").await?;
                for rows in ["id IN (1, 2, 3, 4, 5)", "true"] {
                    let sum = session.number(&format!("SELECT sum(n) FROM item WHERE {rows}")).await?;
                    self.expect(sum == 0, "a statement has seen two moments");
                }
                return session.batch("COMMIT").await;
            }
        }
        self.done.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    fn start(grid: &Grid) -> (Arc<Transfers>, Vec<tokio::task::JoinHandle<()>>) {
        let transfers = Arc::new(Transfers::default());
        let client = |number: usize| {
            let (transfers, mut session) = (transfers.clone(), grid.gateways().session(number / 3));
            tokio::spawn(async move {
                let mut rng = StdRng::seed_from_u64(number as u64);
                while !transfers.stop.load(Ordering::Relaxed) {
                    if transfers.step(&mut session, number, &mut rng).await.is_err() {
                        drop(session.batch("ROLLBACK").await);
                    }
                }
            })
        };
        let clients = (0..9).map(client).collect();
        (transfers, clients)
    }

    async fn progress(&self, more: i64) {
        let goal = self.done.load(Ordering::Relaxed) + more;
        eventually("transfers go on", SETTLE, async || {
            anyhow::ensure!(self.done.load(Ordering::Relaxed) >= goal, "too few");
            Ok(())
        })
        .await;
    }

    /// Returns the clients' failures.
    async fn finish(&self, clients: Vec<tokio::task::JoinHandle<()>>, grid: &Grid) -> Option<&'static str> {
        self.stop.store(true, Ordering::Relaxed);
        join_all(clients).await.into_iter().for_each(Result::unwrap);
        let sum = grid.session(1).number("SELECT sum(n) FROM item").await.unwrap();
        self.expect(sum == 0, "an update was lost");
        *self.violation.lock().unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_update_is_lost_and_no_snapshot_torn_under_load_and_kills() {
    let mut grid = with_rows(Options::default()).await;
    let (transfers, clients) = Transfers::start(&grid);
    for number in 1..=3 {
        transfers.progress(60).await;
        grid.kill(number);
        transfers.progress(60).await;
        grid.restart(number);
        grid.settled().await;
    }
    assert_eq!(transfers.finish(clients, &grid).await, None);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_transfer_check_detects_an_injected_lost_update() {
    let failpoints = (1..=3).map(|number| (number, "rule.newer=break".to_owned())).collect();
    let grid = with_rows(Options { failpoints, ..Options::default() }).await;
    let (transfers, clients) = Transfers::start(&grid);
    eventually("it is noticed", SETTLE, async || {
        transfers.violation.lock().unwrap().ok_or_else(|| anyhow::anyhow!("not yet"))
    })
    .await;
    transfers.finish(clients, &grid).await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_hands_out_each_job_once_under_load_and_kills() {
    const JOBS: i64 = 600;
    const WAYS: [&str; 2] = [
        "UPDATE job SET worker = $w WHERE id = (SELECT id FROM job WHERE worker IS NULL ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id",
        "WITH next AS (SELECT id FROM job WHERE worker IS NULL ORDER BY due LIMIT 2 FOR UPDATE SKIP LOCKED)
         UPDATE job SET worker = $w FROM next WHERE job.id = next.id RETURNING job.id",
    ];
    let mut grid = with_rows(Options::default()).await;
    let schema = format!(
        "CREATE TABLE job (id int PRIMARY KEY, due int, worker int); CREATE INDEX ON job (due) WHERE worker IS NULL;
         INSERT INTO job SELECT i, i FROM generate_series(1, {JOBS}) i"
    );
    grid.session(1).batch(&schema).await.unwrap();
    let taken = Arc::new(AtomicI64::new(0));
    let worker = |number: usize| {
        let (mut session, taken) = (grid.gateways().session(number), taken.clone());
        tokio::spawn(async move {
            let (take, mut own) = (WAYS[number % 2].replace("$w", &number.to_string()), Vec::new());
            loop {
                match session.rows(&take).await {
                    Ok(rows) if rows.is_empty() => {
                        if matches!(session.number("SELECT count(*) FROM job WHERE worker IS NULL").await, Ok(0)) {
                            return own;
                        }
                    }
                    Ok(rows) => {
                        taken.fetch_add(rows.len() as i64, Ordering::Relaxed);
                        own.extend(rows.into_iter().map(|row| (row[0].clone().unwrap(), number.to_string())));
                    }
                    Err(failure) => {
                        assert!(matches!(failure.code(), None | Some("40001" | "58000" | "57P03")), "{failure}")
                    }
                }
            }
        })
    };
    let workers: Vec<_> = (0..8).map(worker).collect();
    for number in 1..=2 {
        eventually("jobs are taken", SETTLE, async || {
            anyhow::ensure!(taken.load(Ordering::Relaxed) >= 100 * number as i64, "too few");
            Ok(())
        })
        .await;
        grid.kill(number);
        grid.restart(number);
        grid.settled().await;
    }
    let outcomes: Vec<(String, String)> = join_all(workers).await.into_iter().flat_map(Result::unwrap).collect();
    let rows = grid.session(3).rows("SELECT id, worker FROM job").await.unwrap();
    let mut stored: BTreeMap<_, _> =
        rows.into_iter().map(|row| (row[0].clone().unwrap(), row[1].clone().unwrap())).collect();
    for (job, worker) in outcomes {
        assert_eq!(stored.remove(&job), Some(worker), "job {job} was handed out twice");
    }
    assert!(stored.len() <= 2 * 8 * 2, "only answers that were under way are lost: {stored:?}");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_does_not_reuse_storage_ids_of_its_failed_ddl_that_others_have_taken() {
    let grid = with_rows(Options::default()).await;
    let (mut block, mut other) = (grid.session(1), grid.session(1));
    block.batch("BEGIN; SAVEPOINT before").await.unwrap();
    assert_eq!(block.refused("CREATE TABLE wrong (a int, a int)").await, "42701");
    block.batch("ROLLBACK TO before").await.unwrap();
    for table in ["a", "b", "c"] {
        other
            .batch(&format!("CREATE TABLE {table} (n int PRIMARY KEY); INSERT INTO {table} VALUES (1)"))
            .await
            .unwrap();
    }
    block.batch("CREATE TABLE own (n int PRIMARY KEY); COMMIT").await.unwrap();
    other.batch("CREATE TABLE later (n int PRIMARY KEY)").await.unwrap();
    for (table, rows) in [("a", 1), ("b", 1), ("c", 1), ("own", 0), ("later", 0)] {
        assert_eq!(other.number(&format!("SELECT count(*) FROM {table}")).await.unwrap(), rows, "{table}");
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locking_cursor_outlasts_more_writes_than_transaction_memory_holds() {
    let grid =
        Grid::start_with(Options { config: "transaction_memory = '1MiB'".to_owned(), ..Options::default() }).await;
    let mut session = grid.session(1);
    let rows = "CREATE TABLE wide (id int PRIMARY KEY, v text); INSERT INTO wide SELECT generate_series(1, 100)";
    session.batch(rows).await.unwrap();
    let declare =
        "BEGIN ISOLATION LEVEL READ COMMITTED; DECLARE c CURSOR FOR SELECT id FROM wide ORDER BY id FOR UPDATE";
    session.batch(declare).await.unwrap();
    for id in 1..=100 {
        assert_eq!(session.number("FETCH c").await.unwrap(), id);
        session.batch("UPDATE wide SET v = repeat('x', 30000) WHERE CURRENT OF c").await.unwrap();
    }
    session.batch("COMMIT").await.unwrap();
    assert_eq!(session.number("SELECT count(v) FROM wide").await.unwrap(), 100);

    session.batch(declare).await.unwrap();
    assert_eq!(session.number("FETCH c").await.unwrap(), 1);
    session.batch("UPDATE wide SET v = repeat('y', 30000) WHERE id > 2").await.unwrap();
    assert_eq!(session.number("FETCH c").await.unwrap(), 2, "after one statement that writes more");
    session.batch("COMMIT").await.unwrap();
    grid.finish().await;
}
