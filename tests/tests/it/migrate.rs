//! `quorate migrate` reports all incompatibilities, preserves the source's query results, and survives an outage or a
//! kill.

use anyhow::ensure;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::instance::program;
use quorate_tests::postgres::Postgres;
use quorate_tests::sql::{Gateways, Session};
use quorate_tests::wait::eventually;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

pub(crate) fn migrate(source: &Postgres, grid: &Grid) -> Command {
    migrate_from(source, "demo", grid)
}

fn migrate_from(source: &Postgres, database: &str, grid: &Grid) -> Command {
    let url = |gateways: Gateways, name| format!("postgres://quorate@127.0.0.1:{}/{name}", gateways.ports[0]);
    let mut command = Command::new(program("quorate"));
    command.args(["migrate", "--from", &url(source.gateways(), database), &url(grid.gateways(), "moved")]);
    command.kill_on_drop(true);
    command
}

/// Runs the command, checks its exit code and that it prints each of `parts`, and returns all that it printed.
pub(crate) async fn expect_run(command: &mut Command, code: i32, parts: &[&str]) -> String {
    let output = tokio::time::timeout(4 * SETTLE, command.output()).await.unwrap().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing from\n{text}");
    }
    text
}

pub(crate) fn session(grid: &Grid, database: &str) -> Session {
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
        "set quorate.leader_lease = on with ALTER DATABASE. A leader that is cut off while its clock stops",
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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn one_check_names_every_refused_object_and_row() {
    let source = Postgres::start().await;
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
    let mut demo = source.gateways().only(0);
    demo.batch("CREATE DATABASE shop TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'en'").await.unwrap();
    let schema = "CREATE TABLE doc (id serial PRIMARY KEY, body box, n int, raw text CHECK (isopen(raw::path)));
        CREATE INDEX doc_n ON doc (n); CREATE RULE keep AS ON DELETE TO doc DO INSTEAD NOTHING;
        CREATE TABLE pair (id int PRIMARY KEY, a text, b text, CONSTRAINT ordered CHECK (a < b));
        INSERT INTO pair VALUES (1, 'a', 'b'), (2, 'ann', 'Bob');
        ALTER TABLE pair ADD old text; ALTER TABLE pair DROP old;
        CREATE TABLE word (w text) PARTITION BY RANGE (w);
        CREATE TABLE late PARTITION OF word FOR VALUES FROM ('m') TO (MAXVALUE); INSERT INTO word VALUES ('Zoe');
        CREATE TABLE wide (id int PRIMARY KEY, note text, tag text); CREATE INDEX wide_tag ON wide (tag);
        INSERT INTO wide VALUES (1, repeat('x', 17 << 20), ''), (2, '', repeat('x', 9000)), (3, '', repeat('x', 3000));
        CREATE FUNCTION lacking() RETURNS void LANGUAGE plpgsql AS $$
            BEGIN PERFORM table_to_xmlschema('pair', true, true, ''), lower('a') FROM pair; END $$";
    Gateways { database: "shop".to_owned(), ..source.gateways() }.only(0).batch(schema).await.unwrap();
    let expected = [
        "In:     body box",
        "In:     CONSTRAINT doc_raw_check",
        "because of this: SEQUENCE OWNED BY public.doc_id_seq",
        "because of this: INDEX public.doc_n",
        "\nRULE public.doc keep\n",
        "the constraint ordered holds in the source's collation",
        "(23514)\n  Rows:   (id)=(2)\n",
        "the partition bound holds in the source's collation",
        "over a limit: a row of \"wide\"",
        "(54000)\n  Rows:   (id)=(1)\n",
        "over a limit: a key in index \"wide_tag\"",
        "(54000)\n  Rows:   (id)=(2)\n",
        "lacking() can be created, but uses the function table_to_xmlschema, which",
        "Objects that Quorate would refuse: 6.",
    ];
    expect_run(migrate_from(&source, "shop", &grid).args(["--check", "--byte-order"]), 3, &expected).await;
    let in_its_collation =
        expect_run(migrate_from(&source, "shop", &grid).arg("--check"), 3, &["would refuse: 4."]).await;
    assert!(!in_its_collation.contains("collation"), "{in_its_collation}");

    // The grid lacks this locale, which ignores punctuation. Bytes are in the same order as there.
    let create = "CREATE DATABASE other TEMPLATE template0 ENCODING LATIN1
        LOCALE_PROVIDER icu ICU_LOCALE 'en-u-ka-shifted'";
    demo.batch(create).await.unwrap();
    let schema = "CREATE TABLE pair (id int PRIMARY KEY, a text, b text, CHECK (a < b));
        INSERT INTO pair VALUES (1, 'a-b', 'a_b'), (2, 'a', 'B');
        CREATE SCHEMA app; SET search_path = app; CREATE FUNCTION ok() RETURNS bool LANGUAGE sql AS 'SELECT true';
        CREATE FUNCTION ok2() RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN ok(); END';
        CREATE TABLE checked (id int PRIMARY KEY CHECK (ok2())); INSERT INTO checked VALUES (1)";
    Gateways { database: "other".to_owned(), ..source.gateways() }.only(0).batch(schema).await.unwrap();
    let expected = [
        "(23514)\n  Rows:   (id)=(1)\n",
        "Rows of app.checked\n  Reason: a routine that runs for each row fails",
        "Warning: PostgreSQL's database has the encoding LATIN1",
    ];
    expect_run(migrate_from(&source, "other", &grid).args(["--check", "--reverse"]), 3, &expected).await;

    let schema = "CREATE FUNCTION differing(n int) RETURNS bool IMMUTABLE LANGUAGE plpgsql
            AS 'BEGIN RETURN n = 7 AND current_database() <> ''demo''; END';
        CREATE TABLE t (id int PRIMARY KEY, flag bool GENERATED ALWAYS AS (differing(id)) STORED);
        INSERT INTO t SELECT generate_series(1, 20)";
    demo.batch(schema).await.unwrap();
    let difference = "in the row (id)=(7), the column flag is f in the source, but t in the target";
    expect_run(migrate(&source, &grid).arg("--keep-incomplete"), 1, &[difference]).await;
    expect_run(migrate(&source, &grid).arg("--accept-recomputed"), 0, &["20 rows (20 from the earlier run)"]).await;
    assert_eq!(session(&grid, "moved").value("SELECT id FROM t WHERE flag").await.unwrap(), "7");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_resumed_run_keeps_only_rows_that_the_source_still_has() {
    let source = Postgres::start().await;
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
    // Roles in the grid make the second batch of `big` hang, and the last step of the schema fail.
    let schema = "CREATE FUNCTION gate(n int) RETURNS bool LANGUAGE plpgsql AS $$ BEGIN
            IF n = 220 AND to_regrole('hang') IS NOT NULL THEN PERFORM pg_sleep(600); END IF;
            IF n = 0 AND to_regrole('fail') IS NOT NULL THEN RAISE 'the gate is closed'; END IF;
            RETURN true; END $$;
        CREATE TABLE big (id int PRIMARY KEY CHECK (gate(id)), filler text);
        INSERT INTO big SELECT generate_series(1, 220), repeat('x', 20000);
        CREATE TABLE same (id int REFERENCES big, n int UNIQUE) PARTITION BY LIST (n);
        CREATE TABLE rest PARTITION OF same DEFAULT; CREATE INDEX ON same (id); INSERT INTO same VALUES (1, 0);
        CREATE TABLE changing (n int); CREATE INDEX ON changing (n); INSERT INTO changing VALUES (1), (2);
        CREATE MATERIALIZED VIEW passed AS SELECT gate(n) FROM same;
        ALTER DATABASE demo SET default_transaction_read_only = on";
    let (mut old, mut admin) = (source.gateways().only(0), grid.session(1));
    old.batch(schema).await.unwrap();
    admin.batch("CREATE ROLE hang").await.unwrap();
    admin.batch("CREATE ROLE fail").await.unwrap();

    let mut child = migrate(&source, &grid).stdout(std::process::Stdio::null()).spawn().unwrap();
    let find_staging = "SELECT coalesce(string_agg(datname, ' '), 'none') FROM pg_database WHERE datname LIKE 'moved%'";
    eventually("the small tables are copied while the large one hangs", 2 * SETTLE, async || {
        let mut staging = session(&grid, &grid.session(1).value(find_staging).await?);
        let counts = "SELECT (SELECT count(*) FROM big) + (SELECT count(*) FROM same) + count(*) FROM changing";
        ensure!(staging.number(counts).await? == 210 + 1 + 2);
        Ok(())
    })
    .await;
    child.kill().await.unwrap();
    let end_sessions = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
        WHERE application_name = 'quorate migrate' AND state = 'active'";
    session(&grid, &admin.value(find_staging).await.unwrap()).batch(end_sessions).await.unwrap();
    admin.batch("DROP ROLE hang").await.unwrap();

    old.batch("UPDATE changing SET n = 3 WHERE n = 2").await.unwrap();
    let failure = "MATERIALIZED VIEW DATA public.passed: target: the gate is closed";
    let resumed =
        ["220 rows (210 from", "rest: 1 row (1 from", "changing: the rows of the earlier run differ", failure];
    expect_run(migrate(&source, &grid).arg("--keep-incomplete"), 1, &resumed).await;
    expect_run(migrate(&source, &grid).arg("--keep-incomplete"), 1, &["220 rows (220 from", failure]).await;

    admin.batch("DROP ROLE fail").await.unwrap();
    old.batch("INSERT INTO changing VALUES (4)").await.unwrap();
    expect_run(&mut migrate(&source, &grid), 0, &["the copy starts over", "Tables: 3. Rows: 224."]).await;
    assert_eq!(admin.value(find_staging).await.unwrap(), "moved");
    for query in [
        "SELECT n FROM changing ORDER BY n",
        "SELECT indexdef FROM pg_indexes WHERE schemaname = 'public' ORDER BY indexname",
        "SELECT nspname FROM pg_namespace WHERE nspname !~ '^pg_' ORDER BY 1",
    ] {
        assert_eq!(session(&grid, "moved").rows(query).await.unwrap(), old.rows(query).await.unwrap(), "{query}");
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn large_tables_are_hashed_before_they_are_loaded() {
    let source = Postgres::start().await;
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 2, ..Options::default() }).await;
    grid.admin().must("gridUpgrade -finalize -placement auto").await;
    let schema = "CREATE TABLE orders (id int PRIMARY KEY, note text); CREATE TABLE small (id int PRIMARY KEY);
        CREATE TABLE items (line int, \"Order\" int REFERENCES orders, note text, PRIMARY KEY (line, \"Order\"));
        CREATE TABLE parts (n int, item int, of int, note text, PRIMARY KEY (n, item, of),
            FOREIGN KEY (item, of) REFERENCES items);
        CREATE TABLE log (note text);
        INSERT INTO orders SELECT i, lpad('', 100) FROM generate_series(1, 10000) i;
        INSERT INTO items SELECT 1, id, note FROM orders; INSERT INTO log SELECT note FROM orders;
        INSERT INTO parts SELECT 1, 1, id, note FROM orders; ANALYZE";
    source.gateways().only(0).batch(schema).await.unwrap();
    expect_run(migrate(&source, &grid).args(["--spread-size", "1"]), 0, &["Rows: 40000"]).await;
    let placed = "SELECT string_agg(tablename || ' ' || distribution, '; ' ORDER BY tablename) FROM quorate_tables";
    let wanted = "items HASH (Order); log ROW; orders HASH (id); parts HASH (of); small HOME";
    assert_eq!(session(&grid, "moved").value(placed).await.unwrap(), wanted);
    grid.finish().await;
}
