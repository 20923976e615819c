//! Materialized CTEs spill to disk and scale to long chains, and planning ends with its statement.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use quorate_sql::error::SqlState;
use quorate_sql::memory::MemoryDatabase;
use quorate_sql::scratch::Scratch;
use quorate_sql::session::{Session, Timer};

use super::reports::answer;
use super::rows_read::analyze;
use super::{run, session_with_memory};

/// Deadlines pass by the clock, and wake nobody.
struct Clock;

impl Timer for Clock {
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        let end = Instant::now() + duration;
        Box::pin(std::future::poll_fn(move |_| match Instant::now() >= end {
            true => std::task::Poll::Ready(()),
            false => std::task::Poll::Pending,
        }))
    }
}

fn with_little_memory(test: impl AsyncFnOnce(&mut Session, &Scratch)) {
    let scratch = super::scratch();
    let mut session = session_with_memory(MemoryDatabase::default(), scratch.clone(), Arc::new(Clock), 256 << 10);
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(test(&mut session, &scratch));
}

async fn number(session: &mut Session, sql: &str) -> i64 {
    run(session, sql).await.unwrap()[0][0].as_i64().unwrap()
}

/// CTEs from `first` on. In `link`, `@` stands for the previous one.
fn chain(first: &str, link: &str, length: usize) -> String {
    let links = (1..=length).map(|n| format!(", c{n} AS {}", link.replace('@', &format!("c{}", n - 1))));
    format!("WITH c0 AS ({first}){} SELECT a FROM c{length}", String::from_iter(links))
}

/// About eight times the work memory.
const LARGE: &str = "SELECT i, repeat(md5(random()::text), 10) pad FROM generate_series(1, 5000) i";
const SELF_JOIN: &str = "(SELECT x.a FROM @ x JOIN @ y USING (a))";

#[test]
fn the_references_of_a_cte_beyond_work_memory_see_the_same_rows() {
    with_little_memory(async |session, scratch| {
        run(session, &format!("CREATE TABLE big AS {LARGE}")).await.unwrap();
        for body in [LARGE, "SELECT a.* FROM big a JOIN big b USING (i, pad) ORDER BY pad"] {
            let sql = format!("WITH c AS ({body}) SELECT sum(i) FROM c x JOIN c y USING (i, pad)");
            assert_eq!(number(session, &sql).await, 12_502_500, "{sql}");
        }
        let correlated = format!(
            "SELECT sum((WITH c AS ({LARGE} WHERE i > n) SELECT count(*) FROM c x JOIN c y USING (i, pad)))::int \
             FROM generate_series(1, 2) n"
        );
        assert_eq!(number(session, &correlated).await, 9997);
        assert_eq!(scratch.spilled(), 0);
    });
}

#[test]
fn the_file_of_a_cte_ends_with_its_statement() {
    with_little_memory(async |session, scratch| {
        let endless = format!("WITH c AS ({}) TABLE c UNION ALL TABLE c", LARGE.replace("5000", "2000000000"));
        run(session, &format!("BEGIN; DECLARE k CURSOR FOR {endless}; MOVE 3000 IN k")).await.unwrap();
        assert!(scratch.spilled() > 0);
        run(session, "ROLLBACK; SET statement_timeout = 200").await.unwrap();
        assert_eq!(scratch.spilled(), 0);

        let sql = format!("SELECT max(pad) FROM ({endless}) q");
        assert_eq!((answer(session, &sql).await, scratch.spilled()), (Err(SqlState::QUERY_CANCELED), 0));
        run(session, "RESET statement_timeout").await.unwrap();
        scratch.limit_spill(1 << 20);
        assert_eq!((answer(session, &sql).await, scratch.spilled()), (Err(SqlState::DISK_FULL), 0));
    });
}

#[test]
fn a_cte_reads_its_table_once_and_keeps_its_estimate() {
    with_little_memory(async |session, _| {
        run(session, &format!("CREATE TABLE big AS {LARGE}; ALTER TABLE big ADD PRIMARY KEY (i)")).await.unwrap();
        run(session, "ANALYZE big").await.unwrap();
        let sql = |how| format!("WITH c AS {how} (TABLE big) SELECT FROM c x, c y WHERE x.i = 1 AND y.i = 2");
        assert_eq!(analyze(session, &sql("")).await.0, 5000);
        assert_eq!(analyze(session, &sql("NOT MATERIALIZED")).await.0, 2);
        let (read, plan) = analyze(
            session,
            "WITH c AS MATERIALIZED (TABLE big) SELECT b.pad FROM big b JOIN c ON b.i = c.i + 1 AND c.i < 3",
        )
        .await;
        assert_eq!(read, 5002, "{plan}");
        let (_, plan) = analyze(session, "WITH c AS MATERIALIZED (TABLE big) TABLE c").await;
        assert!(plan.lines().next().unwrap().contains("rows=5000 width"), "{plan}");
    });
}

#[test]
fn long_chains_of_ctes_run_and_can_be_cancelled() {
    with_little_memory(async |session, _| {
        run(session, "SET statement_timeout = '2min'").await.unwrap();
        for (link, length) in [(SELF_JOIN, 60), ("(SELECT a FROM @)", 2000), ("MATERIALIZED (TABLE @)", 2000)] {
            assert_eq!(number(session, &chain("SELECT 7 a", link, length)).await, 7);
            let correlated = format!("SELECT ({}) FROM (VALUES (7)) v (n)", chain("SELECT n a", link, length));
            assert_eq!(number(session, &correlated).await, 7);
        }
        let nested = "(SELECT (SELECT a FROM @ WHERE a = n) a FROM (VALUES (7)) v (n))";
        assert_eq!(number(session, &chain("SELECT 7 a", nested, 60)).await, 7);
        let endless = chain("SELECT count(*) a FROM generate_series(1, 1e15::int8)", "MATERIALIZED (TABLE @)", 5000);
        run(session, &format!("PREPARE p AS {endless}; SET statement_timeout = 300")).await.unwrap();
        assert_eq!(answer(session, "EXECUTE p").await, Err(SqlState::QUERY_CANCELED));
    });
}

#[test]
fn planning_ends_at_the_statement_timeout() {
    with_little_memory(async |session, _| {
        run(session, "SET statement_timeout = 50").await.unwrap();
        let inlined = chain("SELECT 1 a", &format!("NOT MATERIALIZED {SELF_JOIN}"), 25);
        let between = format!("SELECT {}true{}", "(".repeat(40), " BETWEEN false AND true)".repeat(40));
        for sql in [inlined, between] {
            assert_eq!(answer(session, &sql).await, Err(SqlState::QUERY_CANCELED));
            assert_eq!(session.prepare(&sql, &[]).await.unwrap_err().code, SqlState::QUERY_CANCELED);
        }
    });
}
