//! Optimistic locking with `xmin`: of all the writers that have read one version of a row, one succeeds.

use std::collections::BTreeSet;

use futures::future::join_all;
use quorate_tests::grid::Grid;

const ATTEMPTS: usize = 40;

#[tokio::test(flavor = "multi_thread")]
async fn one_writer_replaces_each_version_even_if_no_value_changes() {
    let grid = Grid::start().await;
    grid.session(1).batch("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0)").await.unwrap();
    let writer = async |gateway: usize| {
        let (mut session, mut replaced) = (grid.session(gateway), Vec::new());
        session.batch("SET default_transaction_isolation = 'read committed'").await.unwrap();
        for _ in 0..ATTEMPTS {
            let seen = session.value("SELECT xmin FROM t WHERE id = 1").await.unwrap();
            let update = format!("UPDATE t SET v = v WHERE id = 1 AND xmin = '{seen}' RETURNING xmin");
            session.batch("BEGIN").await.unwrap();
            let written = session.rows(&update).await.unwrap().concat().into_iter().flatten().next();
            session.batch("COMMIT").await.unwrap();
            replaced.extend(written.map(|written| (seen, written)));
        }
        replaced
    };
    let (old, new): (Vec<_>, BTreeSet<_>) = join_all([1, 2, 3].map(writer)).await.concat().into_iter().unzip();
    assert!(old.len() >= ATTEMPTS, "an attempt fails only because another has succeeded, but {} did", old.len());
    assert_eq!(BTreeSet::from_iter(&old).len(), old.len(), "a version was replaced twice");

    let last = grid.session(2).value("SELECT xmin FROM t").await.unwrap();
    assert!(new.contains(&last), "RETURNING shows the version that is stored");
    grid.session(1).batch("ALTER TABLE t ALTER v TYPE bigint").await.unwrap();
    assert_ne!(grid.session(3).value("SELECT xmin FROM t").await.unwrap(), "2", "a rewritten row has a version");
    grid.finish().await;
}
