//! A duplicate key is reported as PostgreSQL reports it, wherever it is detected: in the statement, in the gateway's
//! buffer, or at a leader when rows are staged or committed.

use quorate_tests::grid::{Grid, Options};
use quorate_tests::postgres::Postgres;
use quorate_tests::sql::Session;

const TABLE: &str = "CREATE TABLE t (\"Id\" integer, code char(3) DEFAULT 'a', v text, PRIMARY KEY (\"Id\", code))";

/// More than the gateway buffers.
const MANY: &str = "INSERT INTO t SELECT i, 'a', repeat('x', 1000) FROM generate_series(3, 4000) AS g(i)";

/// Constraint, table and detail of the 23505 that statements end with.
async fn duplicate(session: &mut Session, statements: &str) -> [Option<String>; 3] {
    let client = session.client().await.unwrap();
    // A serialization conflict is not a result, so the statement is retried.
    for _ in 0..20 {
        let error = client.batch_execute(statements).await.expect_err(statements);
        let error = error.as_db_error().unwrap();
        if error.code().code() != "40001" {
            assert_eq!(error.code().code(), "23505", "{statements}: {error}");
            return [error.constraint(), error.table(), error.detail()].map(|field| field.map(str::to_owned));
        }
    }
    panic!("{statements} always loses");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_duplicate_key_error_is_the_same_wherever_it_is_detected() {
    let grid =
        Grid::start_with(Options { config: "transaction_memory = \"1MiB\"".to_owned(), ..Options::default() }).await;
    let postgres = Postgres::start().await;
    let (mut ours, mut theirs) = (grid.session(1), postgres.gateways().session(0));
    for session in [&mut ours, &mut theirs] {
        session.batch(TABLE).await.unwrap();
        session.batch("INSERT INTO t VALUES (1), (2)").await.unwrap();
    }
    for statements in [
        "INSERT INTO t VALUES (1)",
        "INSERT INTO t VALUES (1); SELECT 1",
        "INSERT INTO t VALUES (3), (3)",
        "UPDATE t SET \"Id\" = 2",
        "UPDATE t SET \"Id\" = 3",
        "ALTER TABLE t RENAME TO u; INSERT INTO u VALUES (1)",
        &format!("DROP TABLE t; {TABLE}; {MANY}; INSERT INTO t VALUES (3)"),
        // Old rows are deleted, and that is sent ahead, before their keys are taken by others.
        &format!("TRUNCATE t; {MANY}; UPDATE t SET \"Id\" = \"Id\" - 1; INSERT INTO t VALUES (4000), (3999)"),
    ] {
        assert_eq!(duplicate(&mut ours, statements).await, duplicate(&mut theirs, statements).await, "{statements}");
    }
    let rewrite = format!(
        "DROP TABLE t; CREATE TABLE t (id integer, code text, v text); {MANY}; INSERT INTO t VALUES (3); ALTER TABLE t ADD PRIMARY KEY (id)"
    );
    let expected = ["t_pkey", "t", "Key (id)=(3) is duplicated."].map(|field| Some(field.to_owned()));
    assert_eq!(duplicate(&mut ours, &rewrite).await, expected);
    grid.finish().await;
}
