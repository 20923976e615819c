//! Reads in several replica sets go out together, and remain serializable.

use std::time::{Duration, Instant};

use anyhow::ensure;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::proxy::Link;
use quorate_tests::wait::eventually;

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, parent int, n int); CREATE INDEX ON t (parent)";
const ROWS: &str = "INSERT INTO t SELECT g, g / 30 * 2, g FROM generate_series(0, 599) g";

#[tokio::test(flavor = "multi_thread")]
async fn a_phantom_in_an_index_range_conflicts_in_every_replica_set() {
    let grid = Grid::start().await;
    grid.await_leaders_spread().await;
    let (mut reader, mut other) = (grid.session(1), grid.session(2));
    reader.batch(TABLE).await.unwrap();
    reader.batch(ROWS).await.unwrap();
    for id in 1000..1012 {
        for (parent, code) in [(3, Some("40001")), (5, None)] {
            // Through the reader's gateway, whose next snapshot is then certain to include it.
            reader.batch("DELETE FROM t WHERE id >= 1000").await.unwrap();
            reader.batch("BEGIN ISOLATION LEVEL SERIALIZABLE").await.unwrap();
            assert_eq!(reader.rows("SELECT n FROM t WHERE parent = 3").await.unwrap().len(), 0);
            other.batch(&format!("INSERT INTO t VALUES ({id}, {parent}, 0)")).await.unwrap();
            let ended = reader.batch("INSERT INTO t VALUES (2000, 99, 0); COMMIT").await.err();
            assert_eq!(ended.as_ref().and_then(|failure| failure.code()), code, "row {id} of parent {parent}");
            other.batch(&format!("DELETE FROM t WHERE id = {id}")).await.unwrap();
            reader.batch("ROLLBACK; SELECT count(*) FROM t").await.unwrap();
        }
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_probe_and_its_rows_take_three_round_trips_however_many_replica_sets_there_are() {
    let grid = Grid::start_with(Options { proxied: true, replica_sets: 6, ..Options::default() }).await;
    grid.await_leaders_spread().await;
    let mut session = grid.session(1);
    session.batch(TABLE).await.unwrap();
    session.batch(ROWS).await.unwrap();
    let one_way = Duration::from_millis(40);
    grid.set_all_links(1, Link::Open(one_way));
    let keys = Vec::from_iter((60..90).map(|id| id.to_string())).join(", ");
    for level in ["serializable", "read committed"] {
        session.batch(&format!("SET default_transaction_isolation = '{level}'")).await.unwrap();
        for condition in ["parent = 4".to_owned(), format!("id IN ({keys})")] {
            let session = tokio::sync::Mutex::new(&mut session);
            eventually("the sets are asked in parallel", SETTLE, async || {
                let (mut session, began) = (session.lock().await, Instant::now());
                let rows = session.rows(&format!("SELECT n FROM t WHERE {condition}")).await?;
                assert_eq!(rows.len(), 30);
                ensure!(began.elapsed() < 4 * 2 * one_way, "{:?} for {condition} at {level}", began.elapsed());
                Ok(())
            })
            .await;
        }
    }
    grid.set_all_links(1, Link::Open(Duration::ZERO));
    grid.finish().await;
}
