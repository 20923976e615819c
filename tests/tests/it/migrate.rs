//! `quorate migrate` keeps the answers of its source, and survives a short outage of the grid.

use anyhow::ensure;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::instance::program;
use quorate_tests::postgres::Postgres;
use quorate_tests::sql::{Gateways, Session};
use quorate_tests::wait::eventually;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

fn migrate(source: &Postgres, grid: &Grid) -> Command {
    let url = |gateways: Gateways, name| format!("postgres://quorate@127.0.0.1:{}/{name}", gateways.ports[0]);
    let mut command = Command::new(program("quorate"));
    command.args(["migrate", "--from", &url(source.gateways(), "demo"), &url(grid.gateways(), "moved")]);
    command.kill_on_drop(true);
    command
}

fn session(grid: &Grid, database: &str) -> Session {
    Gateways { database: database.to_owned(), ..grid.gateways() }.only(0)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn settings_and_views_move_and_the_differences_are_reported() {
    let settings = [
        "datestyle=iso,dmy",
        "default_text_search_config=german",
        "statement_timeout=5min",
        "transform_null_equals=on",
    ];
    let source = Postgres::start_with(&settings).await;
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
    grid.session(1).batch("CREATE ROLE app LOGIN").await.unwrap();
    let schema = "CREATE ROLE app LOGIN; ALTER ROLE app SET client_encoding = SJIS;
        ALTER ROLE app SET search_path = \"My, shop\", public; ALTER ROLE ALL SET app.region = 'north';
        CREATE DOMAIN code AS text; CREATE TABLE k (id code PRIMARY KEY, n text); INSERT INTO k VALUES ('a', 'Häuser');
        CREATE VIEW v AS SELECT id, n, count(*) FROM k GROUP BY id;
        CREATE MATERIALIZED VIEW stems AS SELECT to_tsvector(n) FROM k;
        CREATE TABLE audit (id int); ALTER TABLE audit OWNER TO app; REVOKE UPDATE, DELETE ON audit FROM app";
    source.gateways().only(0).batch(schema).await.unwrap();

    let output = migrate(&source, &grid).output().await.unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    for warning in [
        "SETTING transform_null_equals is on",
        "SETTING client_encoding OF ROLE app is not copied",
        "table public.audit: its owner app lacks DELETE, UPDATE in",
        "Warnings: 3.",
    ] {
        assert!(report.contains(warning), "{report}");
    }
    let (mut old, mut new) = (source.gateways().only(0), session(&grid, "moved"));
    for query in [
        "SELECT '03/04/2025'::date, plainto_tsquery('Häuser'), current_setting('app.region')",
        "SHOW statement_timeout",
        "SELECT item FROM pg_db_role_setting, unnest(setconfig) item WHERE setrole <> 0 AND item LIKE 'search%'",
        "TABLE v",
        "TABLE stems",
    ] {
        assert_eq!(new.rows(query).await.unwrap(), old.rows(query).await.unwrap(), "{query}");
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_index_build_that_an_outage_interrupts_is_awaited() {
    let source = Postgres::start().await;
    let config = "replica_set_timeout = \"2s\"".to_owned();
    let mut grid = Grid::start_with(Options { replica_sets: 1, config, ..Options::default() }).await;
    // One row keeps the build busy for long enough to interrupt it.
    let schema = "CREATE FUNCTION slow(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql
            AS 'BEGIN IF n = 1 AND current_database() <> ''demo'' THEN PERFORM pg_sleep(3); END IF; RETURN n; END';
        CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 2000);
        CREATE INDEX t_slow ON t (slow(id))";
    source.gateways().only(0).batch(schema).await.unwrap();
    let mut child = migrate(&source, &grid).stdout(std::process::Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut await_line = async |text: &str| {
        let read = async { while !lines.next_line().await.unwrap().expect(text).contains(text) {} };
        tokio::time::timeout(2 * SETTLE, read).await.expect(text);
    };
    await_line("INDEX public.t_slow").await;
    let staging = grid.session(1).value("SELECT datname FROM pg_database WHERE datname LIKE 'moved%'").await.unwrap();
    eventually("the build has begun", SETTLE, async || {
        ensure!(session(&grid, &staging).number("SELECT count(*) FROM pg_stat_progress_create_index").await? == 1);
        Ok(())
    })
    .await;
    (2..=3).for_each(|number| grid.instance(number).signal("STOP"));
    await_line("Retrying: the outcome of the schema change").await;
    (2..=3).for_each(|number| grid.instance(number).signal("CONT"));
    await_line("is ready").await;
    assert!(child.wait().await.unwrap().success());
    let is_valid = "SELECT indisvalid FROM pg_index WHERE indexrelid = 't_slow'::regclass";
    assert_eq!(session(&grid, "moved").value(is_valid).await.unwrap(), "t");
    grid.finish().await;
}
