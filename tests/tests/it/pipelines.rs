//! Pipelined statements lock their rows together, and still wait, fail and release locks as if each ran alone.
//!
//! The tests run on one thread, so that the driver writes all statements of a pipeline at once.

use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::future::join_all;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::proxy::Link;
use quorate_tests::sql::Session;
use quorate_tests::wait::eventually;
use tokio_postgres::Statement;

const TABLES: &str = "CREATE TABLE t (id int PRIMARY KEY, name int UNIQUE, n int); \
    INSERT INTO t SELECT g, g, 0 FROM generate_series(1, 20) g; \
    CREATE TABLE log (id int PRIMARY KEY, note text); CREATE INDEX ON log (note)";
const UPDATE: &str = "UPDATE t SET n = n + 1 WHERE id = $1";
const INSERT: &str = "INSERT INTO log VALUES ($1, 'note')";
const DELETE: &str = "DELETE FROM log WHERE id = $1";

async fn prepare(session: &mut Session, sql: &str) -> Statement {
    session.client().await.unwrap().prepare(sql).await.unwrap()
}

/// Returns each statement's row count or SQLSTATE, separated by spaces.
async fn pipeline(session: &mut Session, statements: &[(&Statement, i32)]) -> String {
    let client = &*session.client().await.unwrap();
    let results = statements.iter().map(|(statement, id)| async move {
        match client.execute(*statement, &[id]).await {
            Ok(count) => count.to_string(),
            Err(error) => error.code().unwrap().code().to_owned(),
        }
    });
    join_all(results).await.join(" ")
}

#[tokio::test]
async fn a_pipeline_of_changes_by_key_takes_one_round_trip() {
    let grid = Grid::start_with(Options { proxied: true, replica_sets: 1, ..Options::default() }).await;
    let follower = grid.leader(1).await % 3 + 1;
    let mut session = grid.session(follower);
    session.batch(TABLES).await.unwrap();
    let one_way = Duration::from_millis(75);
    grid.set_all_links(follower, Link::Open(one_way));
    let session = tokio::sync::Mutex::new(session);
    for (level, texts) in [("READ COMMITTED", &[UPDATE, INSERT, UPDATE, DELETE][..]), ("SERIALIZABLE", &[UPDATE])] {
        eventually("the pipeline takes one round trip", SETTLE, async || {
            let (mut session, mut prepared) = (session.lock().await, Vec::new());
            for text in texts {
                prepared.push(prepare(&mut session, text).await);
            }
            let statements = Vec::from_iter((1..=10).flat_map(|id| prepared.iter().map(move |it| (it, id))));
            session.batch(&format!("BEGIN ISOLATION LEVEL {level}")).await?;
            let began = Instant::now();
            let counts = pipeline(&mut session, &statements).await;
            let took = began.elapsed();
            assert_eq!(counts, vec!["1"; statements.len()].join(" "));
            session.batch("ROLLBACK").await?;
            ensure!(took.as_millis() / (2 * one_way).as_millis() == 1, "{took:?} at {level}");
            Ok(())
        })
        .await;
    }
    grid.set_all_links(follower, Link::Open(Duration::ZERO));
    grid.finish().await;
}

#[tokio::test]
async fn a_pipeline_holds_no_row_of_a_statement_that_has_not_run() {
    const FREE_ROWS: &str =
        "SELECT string_agg(id::text, ' ' ORDER BY id) FROM (SELECT id FROM t WHERE id <= 6 FOR UPDATE SKIP LOCKED) f";
    let grid = Grid::start().await;
    let (mut holder, mut session, mut observer) = (grid.session(1), grid.session(2), grid.session(3));
    session.batch(&format!("{TABLES}; INSERT INTO log VALUES (1, 'taken')")).await.unwrap();
    for session in [&mut holder, &mut session, &mut observer] {
        session.batch("SET default_transaction_isolation = 'read committed'").await.unwrap();
    }
    let process_id = session.number("SELECT pg_backend_pid()").await.unwrap();
    let (update, insert) = (prepare(&mut session, UPDATE).await, prepare(&mut session, INSERT).await);
    let rename = prepare(&mut session, "UPDATE t SET name = 100 WHERE id = $1").await;

    // The third statement waits for its row, or for a unique key.
    for (held, third) in [
        ("UPDATE t SET n = 10 WHERE id = 3", &update),
        ("INSERT INTO t VALUES (0, 100); DELETE FROM t WHERE id = 0", &rename),
    ] {
        holder.batch(&format!("BEGIN; {held}")).await.unwrap();
        session.batch("BEGIN").await.unwrap();
        let statements = Vec::from_iter((1..=6).map(|id| (if id == 3 { third } else { &update }, id)));
        let (counts, ()) = tokio::join!(pipeline(&mut session, &statements), async {
            eventually("the pipeline waits", SETTLE, async || {
                let blockers = format!("SELECT cardinality(pg_blocking_pids({process_id}))");
                ensure!(grid.session(1).number(&blockers).await? == 1);
                Ok(())
            })
            .await;
            assert_eq!(observer.value(FREE_ROWS).await.unwrap(), "4 5 6");
            holder.batch("COMMIT").await.unwrap();
        });
        assert_eq!(counts, "1 1 1 1 1 1");
        session.batch("COMMIT").await.unwrap();
    }
    let values = "SELECT string_agg(n::text, ' ' ORDER BY id) FROM t WHERE id <= 6";
    assert_eq!(observer.value(values).await.unwrap(), "2 2 11 2 2 2");

    for begin in ["BEGIN", "BEGIN; SAVEPOINT s"] {
        session.batch(begin).await.unwrap();
        let counts = pipeline(&mut session, &[(&update, 1), (&insert, 1), (&update, 2)]).await;
        assert_eq!(counts, "1 23505 25P02");
        assert_eq!(observer.value(FREE_ROWS).await.unwrap(), "1 2 3 4 5 6", "{begin}");
        session.batch("ROLLBACK").await.unwrap();
    }
    grid.finish().await;
}
