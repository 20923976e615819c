//! DDL transactions that overlap, at different gateways.

use std::time::Duration;

use quorate_tests::grid::{Grid, Options};
use quorate_tests::sql::Session;
use tokio::task::JoinSet;

const LEVELS: [&str; 3] = ["SERIALIZABLE", "REPEATABLE READ", "READ COMMITTED"];

/// A migration that touches only objects whose names contain `name`.
fn migration(name: &str) -> Vec<String> {
    [
        "CREATE SCHEMA @",
        "CREATE TABLE @.parent (id serial PRIMARY KEY, code int UNIQUE)",
        "INSERT INTO @.parent (code) VALUES (1), (2)",
        "CREATE TABLE child_@ (id int PRIMARY KEY, parent int REFERENCES @.parent)",
        "SAVEPOINT s",
        "DROP TABLE child_@",
        "ROLLBACK TO s",
        "TRUNCATE old_@",
        "INSERT INTO old_@ VALUES (7)",
        "ALTER TABLE old_@ ADD w int DEFAULT 3",
        "CREATE INDEX ON old_@ (w)",
        "INSERT INTO child_@ SELECT v, 1 FROM old_@",
        "COMMIT",
    ]
    .map(|sql| sql.replace('@', name))
    .into()
}

async fn assert_ids_are_unique(session: &mut Session) {
    let repeated = "SELECT count(*) - count(DISTINCT oid) FROM pg_class";
    assert_eq!(session.number(repeated).await.unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_on_unrelated_objects_all_commit() {
    let grid = Grid::start().await;
    let mut sessions: Vec<Session> = (1..=3).map(|instance| grid.session(instance)).collect();
    for (round, level) in LEVELS.into_iter().enumerate() {
        let names: Vec<String> = (0..sessions.len()).map(|client| format!("m{round}{client}")).collect();
        for (session, name) in sessions.iter_mut().zip(&names) {
            let setup = format!("CREATE TABLE old_{name} (v int PRIMARY KEY); INSERT INTO old_{name} VALUES (1), (2)");
            session.batch(&setup).await.unwrap();
            session.batch(&format!("BEGIN ISOLATION LEVEL {level}")).await.unwrap();
        }
        for step in 0..migration("").len() {
            for (session, name) in sessions.iter_mut().zip(&names) {
                let sql = &migration(name)[step];
                session.batch(sql).await.unwrap_or_else(|failure| panic!("{level}: {sql}: {failure}"));
            }
            // So that the open blocks have to move to a newer catalog.
            grid.session(1 + step % 3).batch(&format!("CREATE TABLE other{round}_{step} (v int)")).await.unwrap();
        }
        for session in &mut sessions {
            for name in &names {
                let sql = format!("SELECT sum(v + w) FROM old_{name} JOIN child_{name} ON id = v WHERE w = 3");
                assert_eq!(session.number(&sql).await.unwrap(), 10, "{level}: {sql}");
            }
        }
    }
    assert_ids_are_unique(&mut sessions[0]).await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_that_commit_at_the_same_moment_need_no_retry() {
    let grid = Grid::start_with(Options::slow_elections()).await;
    let mut clients = JoinSet::new();
    for client in 0..6 {
        let mut session = grid.session(1 + client % 3);
        clients.spawn(async move {
            for round in 0..8 {
                let (level, t) = (LEVELS[(client + round) % 3], format!("t{client}_{round}"));
                for sql in [
                    format!("BEGIN ISOLATION LEVEL {level}"),
                    format!("CREATE TABLE {t} (id int PRIMARY KEY, v int UNIQUE)"),
                    format!("INSERT INTO {t} VALUES (1, 1), (2, 2), (3, 3)"),
                    "COMMIT".to_owned(),
                    format!("BEGIN ISOLATION LEVEL {level}"),
                    format!("TRUNCATE {t}"),
                    format!("INSERT INTO {t} VALUES (4, 4)"),
                    "COMMIT".to_owned(),
                ] {
                    session.batch(&sql).await.unwrap_or_else(|failure| panic!("{t}, {level}: {sql}: {failure}"));
                }
            }
        });
    }
    clients.join_all().await;
    for instance in 1..=3 {
        let mut session = grid.session(instance);
        for (client, round) in (0..6).flat_map(|client| (0..8).map(move |round| (client, round))) {
            assert_eq!(session.number(&format!("SELECT sum(v) FROM t{client}_{round}")).await.unwrap(), 4);
        }
        assert_ids_are_unique(&mut session).await;
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_on_the_same_object_waits_and_acts_on_the_result() {
    let grid = Grid::start().await;
    let (mut first, mut second) = (grid.session(1), grid.session(2));
    let columns = "SELECT count(*) FROM information_schema.columns WHERE table_schema = 's'";
    // The outcomes are PostgreSQL's, except that it reports a name that was taken during the wait as 23505.
    for (held, waiting, error, columns_left) in [
        ("CREATE TABLE s.n (a int)", "CREATE TABLE IF NOT EXISTS s.n (a int, b int)", None, 2),
        ("CREATE INDEX n ON s.t (id)", "CREATE TABLE s.n (a int)", Some("42P07"), 1),
        ("ALTER TABLE s.t ADD a int", "ALTER TABLE s.t ADD b int", None, 3),
        ("ALTER TABLE s.t ADD a int", "ALTER TABLE s.t DROP a", None, 1),
        ("DROP TABLE s.t", "ALTER TABLE s.t ADD b int", Some("42P01"), 0),
        ("ALTER TABLE s.t ADD a int", "DROP TABLE s.t", None, 0),
        ("DROP TABLE s.t", "CREATE TABLE s.c (p int REFERENCES s.t)", Some("42P01"), 0),
        ("CREATE TABLE s.c (p int REFERENCES s.t)", "DROP TABLE s.t", Some("2BP01"), 2),
        ("DROP SCHEMA s CASCADE", "CREATE TABLE s.n (a int)", Some("3F000"), 0),
        ("CREATE TABLE s.n (a int)", "DROP SCHEMA s CASCADE", None, 0),
        ("TRUNCATE s.t; INSERT INTO s.t VALUES (1)", "TRUNCATE s.t", None, 1),
    ] {
        let setup = "DROP SCHEMA IF EXISTS s CASCADE; CREATE SCHEMA s; CREATE TABLE s.t (id int PRIMARY KEY)";
        first.batch(setup).await.unwrap();
        first.batch(&format!("BEGIN ISOLATION LEVEL READ COMMITTED; {held}")).await.unwrap();
        // After earlier DDL, so that the block as a whole cannot be retried.
        second.batch("BEGIN ISOLATION LEVEL READ COMMITTED; CREATE TABLE own (a int); SAVEPOINT s").await.unwrap();
        let result = {
            let mut statement = std::pin::pin!(second.batch(waiting));
            let early = tokio::time::timeout(Duration::from_millis(300), &mut statement).await;
            assert!(early.is_err(), "{waiting} did not wait for {held}: {early:?}");
            first.batch("COMMIT").await.unwrap();
            statement.await
        };
        assert_eq!(result.as_ref().err().and_then(|failure| failure.code()), error, "{held} / {waiting}: {result:?}");
        second.batch(if error.is_some() { "ROLLBACK TO s; COMMIT" } else { "COMMIT" }).await.unwrap();
        assert_eq!(first.number(columns).await.unwrap(), columns_left, "{held} / {waiting}");
        first.batch("DROP TABLE own").await.unwrap();
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_that_has_placed_rows_by_an_old_map_does_not_commit() {
    let options = Options { instances: 2, managers: Some(1), k: 1, replica_sets: 2, ..Options::default() };
    let mut grid = Grid::start_with(options).await;
    grid.add_until_up(&[1]).await;
    let create = |name: &str| {
        format!("CREATE TABLE {name} (id int PRIMARY KEY); INSERT INTO {name} SELECT generate_series(1, 50)")
    };
    let (mut block, mut other) = (grid.session(1), grid.session(2));
    block.batch(&format!("BEGIN ISOLATION LEVEL SERIALIZABLE; {}", create("a"))).await.unwrap();
    other.batch(&create("b")).await.unwrap();
    grid.admin().must("dbDistribute demo -add localhost.instance3 -apply").await;
    assert_eq!(block.refused("COMMIT").await, "40001");

    // The first two gateways have reserved ids under the old map.
    for (instance, name) in [(1, "a"), (2, "c"), (3, "d")] {
        grid.session(instance).batch(&create(name)).await.unwrap();
    }
    for name in ["a", "b", "c", "d"] {
        assert_eq!(other.number(&format!("SELECT count(*) FROM {name}")).await.unwrap(), 50, "{name}");
    }
    assert_ids_are_unique(&mut other).await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn create_table_as_reads_a_table_that_another_gateway_has_just_replaced() {
    let grid = Grid::start().await;
    let (mut copier, mut other) = (grid.session(1), grid.session(2));
    copier.batch("CREATE TABLE log (n int); CREATE TABLE source (n bigint)").await.unwrap();
    for round in 1..=10 {
        copier.batch("BEGIN ISOLATION LEVEL READ COMMITTED; INSERT INTO log VALUES (1)").await.unwrap();
        other.batch(&format!("TRUNCATE source; INSERT INTO source VALUES ({round})")).await.unwrap();
        copier.batch(&format!("CREATE TABLE copy{round} AS SELECT * FROM source; COMMIT")).await.unwrap();
        assert_eq!(copier.number(&format!("SELECT n FROM copy{round}")).await.unwrap(), round);
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_insert_of_constants_relies_only_on_the_partitions_of_its_rows() {
    let grid = Grid::start_with(Options { instances: 1, k: 1, ..Options::default() }).await;
    let (mut admin, mut writer) = (grid.session(1), grid.session(1));
    let schema = "CREATE TABLE p (id bigint, n int) PARTITION BY LIST (id);
        CREATE TABLE one PARTITION OF p FOR VALUES IN (1); CREATE TABLE two PARTITION OF p FOR VALUES IN (2);
        CREATE TABLE rest PARTITION OF p DEFAULT";
    admin.batch(schema).await.unwrap();
    writer.batch("BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO p VALUES (1, 0), (3, 0)").await.unwrap();
    admin.batch("SET lock_timeout = '10s'; TRUNCATE two").await.unwrap();
    writer.batch("COMMIT").await.unwrap();
    assert_eq!(admin.number("SELECT one.id + rest.id FROM one, rest").await.unwrap(), 4);
    grid.finish().await;
}
