//! Sequences whose values increase across instances, and the database option that selects them.

use quorate_tests::grid::{Grid, Options};
use quorate_tests::sql::{Gateways, Session};

#[tokio::test(flavor = "multi_thread")]
async fn values_are_consecutive_across_instances_and_increase_across_leaders() {
    let mut grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    let mut sessions: Vec<Session> = (1..=3).map(|instance| grid.session(instance)).collect();
    sessions[0].batch("CREATE TABLE t (id bigserial PRIMARY KEY, n int)").await.unwrap();
    let mut last = 0;
    for round in 0..24 {
        let sources =
            [("VALUES (1)", 1), ("VALUES (1), (2), (3)", 3), ("SELECT generate_series(1, 7)", 7), ("SELECT 1", 1)];
        let (rows, count) = sources[round % 4];
        last += count;
        sessions[round % 3].batch(&format!("INSERT INTO t (n) {rows}")).await.unwrap();
        assert_eq!(sessions[round % 3].number("SELECT max(id) FROM t").await.unwrap(), last, "{rows}");
        assert_eq!(sessions[(round + 1) % 3].number("SELECT last_value FROM t_id_seq").await.unwrap(), last);
    }
    sessions[0].batch("INSERT INTO t VALUES (DEFAULT, 1), (-100, 2), (DEFAULT, 3)").await.unwrap();
    assert_eq!(sessions[1].number("SELECT nextval('t_id_seq')").await.unwrap(), last + 3);
    sessions[2].batch("SELECT setval('t_id_seq', 1000)").await.unwrap();
    assert_eq!(sessions[0].number("SELECT nextval('t_id_seq')").await.unwrap(), 1001);

    let mut last = 1001;
    let mut draw = async |session: &mut Session| {
        for _ in 0..5 {
            let value = session.number("SELECT nextval('t_id_seq')").await.unwrap();
            assert!(value > std::mem::replace(&mut last, value), "{value} is out of order");
        }
    };
    // The frozen leader keeps the rest of its block, and must not use it afterwards.
    let leader = grid.leader(1).await;
    draw(&mut sessions[leader - 1]).await;
    grid.instance(leader).signal("STOP");
    draw(&mut sessions[leader % 3]).await;
    grid.instance(leader).signal("CONT");
    for turn in 0..3 {
        draw(&mut sessions[(leader - 1 + turn) % 3]).await;
    }
    grid.settled().await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_and_restores_keep_the_option() {
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
    let option = async |database: &str| {
        let mut session = Gateways { database: database.to_owned(), ..grid.gateways() }.only(0);
        session.value("SHOW quorate.sequences").await.unwrap()
    };
    let mut session = grid.session(1);
    assert_eq!(session.refused("CREATE DATABASE fast SEQUENCES random").await, "22023");
    for sql in ["CREATE DATABASE fast SEQUENCES = per_instance", "CREATE DATABASE copy TEMPLATE fast"] {
        session.batch(sql).await.unwrap();
    }
    let backups = tempfile::tempdir().unwrap();
    for name in ["demo", "fast"] {
        grid.admin().must(&format!("dbBackup {name} -to {}", backups.path().display())).await;
        grid.admin().must(&format!("dbRestore {name} -from {} -as {name}2", backups.path().display())).await;
        grid.admin().must(&format!("dbOpen {name}2 -wait")).await;
    }
    session.batch("ALTER DATABASE fast SEQUENCES ordered").await.unwrap();
    for (database, expected) in [("demo", true), ("copy", false), ("demo2", true), ("fast2", false), ("fast", true)] {
        assert_eq!(option(database).await, if expected { "ordered" } else { "per_instance" }, "{database}");
    }
    grid.finish().await;
}
