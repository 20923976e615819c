//! TPC-H at scale 0.1, 866,602 rows: each of its 22 queries gives the rows that PostgreSQL gives, in PostgreSQL's text.
//!
//! The tables and queries are in `tests/tpch`. Results are compared in row order, as far as ORDER BY determines it.

use std::fmt::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::SinkExt as _;
use quorate_tests::grid::Grid;
use quorate_tests::postgres::Postgres;
use quorate_tests::sql::{Failure, Session};
use quorate_tests::tpch::{TABLES, generate};

/// The queries whose sort keys (sums, prices or dates) can tie, with the ordinals of those keys. Their rows are
/// compared in any order, and their keys in order. All other queries have one row, or sort by something unique: all
/// grouping keys, a primary key, or a supplier's name, which is derived from its key.
const TIES: &[(u32, &[usize])] = &[(3, &[1, 2]), (5, &[1]), (10, &[2]), (11, &[1]), (18, &[4, 3])];

/// Values as text; NULL is `None`.
type Row = Vec<Option<String>>;

fn file(name: &str) -> String {
    std::fs::read_to_string(Path::new("tpch").join(name)).unwrap()
}

async fn load(session: &mut Session, table: &str, data: &[Bytes]) {
    let client = session.client().await.unwrap();
    // The gateway cannot retry, because it no longer has the data.
    for last in [false, true] {
        let copy = client.copy_in(&format!("COPY {table} FROM STDIN WITH (DELIMITER '|')")).await.unwrap();
        let mut copy = std::pin::pin!(copy);
        for chunk in data {
            copy.send(chunk.clone()).await.unwrap();
        }
        match copy.finish().await {
            Ok(_) => return,
            Err(error) => assert!(!last && Failure::of(&error, true).is_retryable(), "COPY {table}: {error:?}"),
        }
    }
}

/// The result and its latency.
async fn timed_query(session: &mut Session, query: &str) -> (Result<Vec<Row>, Failure>, Duration) {
    let start = Instant::now();
    let answer = session.rows(query).await;
    (answer, start.elapsed())
}

/// A result in comparable form: the sort keys in their order, if only these are determined, and the rows.
fn normalize(query: u32, mut rows: Vec<Row>) -> (Vec<Row>, Vec<Row>) {
    let Some((_, keys)) = TIES.iter().find(|(tied, _)| *tied == query) else { return (Vec::new(), rows) };
    let order = rows.iter().map(|row| keys.iter().map(|key| row[*key].clone()).collect()).collect();
    rows.sort();
    (order, rows)
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn tpch_query_results_match_postgresql() {
        let grid = Grid::start().await;
        let postgres = Postgres::start().await;
        let (mut ours, mut theirs) = (grid.session(1), postgres.gateways().session(0));
        for statement in file("schema.sql").split(';').filter(|statement| !statement.trim().is_empty()) {
            ours.batch(statement).await.unwrap();
            theirs.batch(statement).await.unwrap();
        }
        let start = Instant::now();
        for table in TABLES {
            let data = generate(table);
            let (begin, _) = (Instant::now(), load(&mut ours, table, &data).await);
            println!("load {table}: {:?}", begin.elapsed());
            load(&mut theirs, table, &data).await;
        }
        // Two queries would take it minutes otherwise.
        theirs.batch("CREATE INDEX ON lineitem (l_partkey)").await.unwrap();
        theirs.batch("ANALYZE").await.unwrap();
        println!("load, both: {:?}", start.elapsed());
        let (mut report, mut total) = (String::new(), Duration::ZERO);
        for number in 1..=22 {
            let query = file(&format!("q{number:02}.sql"));
            let ((here, took), (there, took_there)) =
                (timed_query(&mut ours, &query).await, timed_query(&mut theirs, &query).await);
            println!("q{number:02}: {took:?}, PostgreSQL {took_there:?}");
            total += took;
            let there = normalize(number, there.unwrap());
            match here.map(|rows| normalize(number, rows)) {
                Ok(here) if here == there => {}
                Ok((keys, rows)) => {
                    let first = keys.iter().zip(&there.0).chain(rows.iter().zip(&there.1)).find(|(a, b)| a != b);
                    writeln!(report, "q{number:02}: {} rows, PostgreSQL {}: {first:?}", rows.len(), there.1.len())
                        .unwrap();
                }
                Err(failure) => writeln!(report, "q{number:02}: {failure}").unwrap(),
            }
            assert!(!there.1.is_empty(), "q{number:02} asks for nothing");
        }
        println!("all queries: {total:?}");
        assert!(report.is_empty(), "{report}");
        grid.finish().await;
    }
}
