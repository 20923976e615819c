//! Scans of tables that are large for the block cache: where their pages are read, and how often.

use anyhow::ensure;
use quorate_tests::grid::{Grid, SETTLE};
use quorate_tests::sql::Session;
use quorate_tests::wait::eventually;

const ROWS: i64 = 60_000;
/// Taking a global read snapshot costs this many round trips.
const SNAPSHOT_ROUND_TRIPS: i64 = 3;

/// The rows that a query reads, and its round trips.
async fn reads(session: &mut Session, sql: &str) -> (i64, i64) {
    let plan = session.rows(&format!("EXPLAIN ANALYZE {sql}")).await.unwrap();
    let line = plan.iter().flatten().flatten().find(|line| line.starts_with("Storage Reads:")).unwrap();
    let numbers = Vec::from_iter(line.split([' ', '=']).filter_map(|word| word.parse().ok()));
    (numbers[0], numbers[1])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_ordered_scan_does_not_read_the_rest_of_longer_pages_again() {
    let grid = Grid::start().await;
    let mut session = grid.session(1);
    // The owners hold ranges of different lengths, so the pages of their replica sets end far apart.
    let setup = format!(
        "CREATE TABLE t (owner int, id bigint, PRIMARY KEY (owner, id)) DISTRIBUTE BY HASH (owner);
         INSERT INTO t SELECT i / 5000, i FROM generate_series(1, {ROWS} * 2) i"
    );
    session.batch(&setup).await.unwrap();
    for (order, ids) in [("owner, id", (1, 1)), ("owner DESC, id DESC", (ROWS * 2, -1))] {
        let sql = format!("SELECT id FROM t ORDER BY {order}");
        let rows = session.rows(&sql).await.unwrap();
        let expected = (0..ROWS * 2).map(|place| (ids.0 + place * ids.1).to_string());
        assert!(rows.iter().map(|row| row[0].clone().unwrap()).eq(expected), "{sql}");
        // Only the first page of each set is read twice.
        let (read, _) = reads(&mut session, &sql).await;
        assert!(read <= ROWS * 2 + 3 * 4096, "{sql} read {read} rows");
    }

    // A cursor that comes to a failing row has returned the rows before it.
    let declare = "DECLARE c CURSOR FOR SELECT id FROM t WHERE 1 / (id - 90000) < 9 ORDER BY owner, id";
    session.batch(&format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {declare}")).await.unwrap();
    let rows = session.rows("FETCH 85000 FROM c").await.unwrap();
    assert!(rows.iter().map(|row| row[0].clone().unwrap()).eq((1..=85_000).map(|id| id.to_string())));
    assert_eq!(session.rows("FETCH ALL FROM c").await.err().unwrap().code(), Some("22012"));
    session.batch("ROLLBACK").await.unwrap();
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_large_scan_uses_other_replicas_but_does_not_need_them() {
        let mut grid = Grid::start().await;
        let mut session = grid.session(1);
        session.batch("CREATE TABLE t (id bigint PRIMARY KEY, n bigint, noise bytea)").await.unwrap();
        // These rows do not compress, and overflow the write buffers.
        let noise = Vec::from_iter((0..16).map(|part| format!("sha512((i * 16 + {part})::text::bytea)"))).join(" || ");
        for first in (1..=ROWS).step_by(2000) {
            let insert = format!("INSERT INTO t SELECT i, i, {noise} FROM generate_series({first}, {first} + 1999) i");
            session.batch(&insert).await.unwrap();
        }
        let sum = "SELECT sum(n) FROM t";
        eventually("pages are read at other replicas", SETTLE, || async {
            let (rows, round_trips) = reads(&mut grid.session(1), sum).await;
            ensure!(rows == ROWS && round_trips > SNAPSHOT_ROUND_TRIPS + 2, "{rows} rows in {round_trips} round trips");
            Ok(())
        })
        .await;

        // Every replica must show the commit that was just acknowledged.
        let mut total = ROWS * (ROWS + 1) / 2;
        for gateway in [1, 2, 3, 1, 2, 3] {
            session.batch("UPDATE t SET n = n + 1 WHERE id BETWEEN 59000 AND 59029").await.unwrap();
            total += 30;
            assert_eq!(grid.session(gateway).number(sum).await.unwrap(), total);
        }
        assert_eq!(session.refused("SELECT sum(1 / (n - 50000)) FROM t").await, "22012");

        // The block keeps its global read snapshot, so its scans go on asking the instance that has failed.
        session.batch("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await.unwrap();
        assert_eq!(session.number(sum).await.unwrap(), total);
        grid.instance(3).signal("STOP");
        assert_eq!(session.number(sum).await.unwrap(), total);
        grid.kill(3);
        assert_eq!(session.number(sum).await.unwrap(), total);
        session.batch("COMMIT").await.unwrap();
        grid.restart(3);
        grid.finish().await;
    }
}
