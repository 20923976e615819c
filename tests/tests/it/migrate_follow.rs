//! `quorate migrate --follow` moves a database that stays in use, and never loses a change silently.

pub(crate) mod breakpoints;
mod losses;
mod repairs;

use std::process::Stdio;

use anyhow::ensure;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::postgres::Postgres;
use quorate_tests::sql::Session;
use quorate_tests::wait::eventually;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use crate::migrate::{expect_run, migrate, session};

const SCHEMA: &str = r#"
    CREATE TABLE account (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, balance int, rank int UNIQUE, note text,
        twice int GENERATED ALWAYS AS (balance * 2) STORED);
    ALTER TABLE account ALTER note SET STORAGE EXTERNAL;
    CREATE TABLE "odd name" (account int REFERENCES account ON DELETE CASCADE, "k'ey" text,
        PRIMARY KEY (account, "k'ey"));
    CREATE TABLE queue (id int PRIMARY KEY, place int UNIQUE DEFERRABLE, pad text);
    INSERT INTO queue SELECT i, i, repeat('x', 1500) FROM generate_series(1, 1500) i;
    CREATE TABLE log (doc json, n numeric);
    CREATE TABLE event (id serial, day int, PRIMARY KEY (id, day)) PARTITION BY RANGE (day);
    CREATE TABLE early PARTITION OF event FOR VALUES FROM (0) TO (5);
    CREATE TABLE late PARTITION OF event DEFAULT;
    CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS
        'BEGIN INSERT INTO public.log VALUES (''{}'', NEW.id); RETURN NEW; END';
    CREATE TRIGGER audit AFTER INSERT ON account FOR EACH ROW EXECUTE FUNCTION audit();
    INSERT INTO account (balance, rank, note) SELECT 100, i, repeat(md5(i::text), 200) FROM generate_series(1, 20) i;
    CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM account"#;

/// Unchanged large values, changed keys, swapped unique values, cascades, moves between partitions and equal rows.
const CHANGES: [&str; 7] = [
    // Larger than a batch.
    "UPDATE queue SET place = place + 1",
    r#"INSERT INTO "odd name" SELECT i, E'a\t\\''\n' || i FROM generate_series(1, 5) i"#,
    r#"UPDATE "odd name" SET "k'ey" = 'b' WHERE account < 3; DELETE FROM account WHERE id = 4"#,
    "UPDATE account SET rank = -1 WHERE id = 1; UPDATE account SET rank = 1, note = 'short' WHERE id = 2; \
     UPDATE account SET rank = 2 WHERE id = 1; UPDATE account SET id = DEFAULT WHERE id = 9",
    "INSERT INTO event (day) VALUES (1), (2); TRUNCATE event; INSERT INTO event (day) VALUES (3), (4), (7)",
    "UPDATE event SET day = 8 WHERE day = 3; INSERT INTO log VALUES (NULL, 1.0), (NULL, 1.0), (NULL, 1.00)",
    "DELETE FROM log WHERE ctid = (SELECT max(ctid) FROM log WHERE n::text = '1.0'); UPDATE log SET n = 0 WHERE n = 7",
];

const LEFTOVERS: &str = "SELECT (SELECT count(*) FROM pg_replication_slots) + (SELECT count(*) FROM pg_publication)";

async fn servers() -> (Postgres, Grid) {
    let options = Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() };
    tokio::join!(Postgres::start_with(&["wal_level=logical"]), Grid::start_with(options))
}

/// Starts a follower, and returns once it applies changes.
async fn follow(source: &Postgres, grid: &Grid) -> Child {
    start(migrate(source, grid).arg("--follow"), "Applying the source's changes").await
}

/// Starts a run, and returns once it has printed `wanted`.
async fn start(command: &mut Command, wanted: &str) -> Child {
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let (mut lines, mut text) = (BufReader::new(child.stdout.take().unwrap()).lines(), String::new());
    while !text.contains(wanted) {
        let line = tokio::time::timeout(4 * SETTLE, lines.next_line()).await.unwrap().unwrap();
        text += &line.unwrap_or_else(|| panic!("the follower has ended:\n{text}"));
    }
    child
}

async fn following(grid: &Grid) -> Session {
    let name = grid.session(1).value("SELECT datname FROM pg_database WHERE datname LIKE 'moved_following_%'").await;
    session(grid, &name.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn no_commit_is_lost_through_a_kill_and_a_cutover_under_load() {
    let (source, grid) = servers().await;
    let mut demo = source.gateways().only(0);
    demo.batch(SCHEMA).await.unwrap();
    expect_run(migrate(&source, &grid).arg("--cutover"), 1, &["start one with --follow"]).await;
    expect_run(migrate(&source, &grid).arg("--follow"), 3, &["ALTER TABLE public.log REPLICA IDENTITY FULL"]).await;
    assert_eq!(demo.number(LEFTOVERS).await.unwrap(), 0);
    demo.batch("ALTER TABLE log REPLICA IDENTITY FULL").await.unwrap();

    let mut writer = source.gateways().only(0);
    let load = tokio::spawn(async move {
        let transfer = "UPDATE account SET balance = balance - 1 WHERE id = 11; \
            UPDATE account SET balance = balance + 1 WHERE id = 12; INSERT INTO log VALUES ('[]', -1)";
        let mut acknowledged = 0;
        while writer.batch(transfer).await.is_ok() {
            acknowledged += 1;
            writer.batch("SELECT pg_sleep(0.01)").await.ok();
        }
        acknowledged
    });
    let mut first = follow(&source, &grid).await;
    for change in &CHANGES[..3] {
        demo.batch(change).await.unwrap();
    }
    first.kill().await.unwrap();
    for change in &CHANGES[3..] {
        demo.batch(change).await.unwrap();
    }
    let mut second = follow(&source, &grid).await;
    demo.batch("INSERT INTO account (balance) VALUES (0), (0)").await.unwrap();
    expect_run(migrate(&source, &grid).arg("--cutover"), 0, &["checksums match", "Database moved is ready"]).await;
    assert!(tokio::time::timeout(SETTLE, second.wait()).await.unwrap().unwrap().success());

    let (mut old, mut new) = (source.gateways().only(0), session(&grid, "moved"));
    for table in ["account", "\"odd name\"", "queue", "log", "event"] {
        let query = format!("SELECT t::text FROM {table} t ORDER BY 1");
        assert_eq!(new.rows(&query).await.unwrap(), old.rows(&query).await.unwrap(), "{table}");
    }
    assert!(new.number("SELECT count(*) FROM log WHERE n = -1").await.unwrap() >= load.await.unwrap());
    assert_eq!(new.number("TABLE total").await.unwrap(), 21);
    assert_eq!(new.number("INSERT INTO account DEFAULT VALUES RETURNING id").await.unwrap(), 24);
    assert_eq!(new.number("SELECT count(*) FROM pg_namespace WHERE nspname ~ 'quorate'").await.unwrap(), 0);
    assert_eq!(old.refused("DELETE FROM log").await, "25006");
    assert_eq!(old.number(LEFTOVERS).await.unwrap(), 0);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_difference_stops_the_migration_and_leaves_the_source_open() {
    let (source, grid) = servers().await;
    let mut demo = source.gateways().only(0);
    demo.batch("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2)").await.unwrap();
    follow(&source, &grid).await.kill().await.unwrap();
    let run = async |option, code, part| {
        expect_run(migrate(&source, &grid).arg(option), code, &[part]).await;
    };
    let mut copy = following(&grid).await;

    assert_eq!(copy.refused("UPDATE t SET n = 0").await, "25006");
    copy.batch("SET default_transaction_read_only = off").await.unwrap();
    copy.batch("UPDATE t SET n = 0 WHERE id = 2").await.unwrap();
    run("--cutover", 1, "in the row (id)=(2), the column n is 2 in the source").await;
    copy.batch("DELETE FROM t WHERE id = 2").await.unwrap();
    demo.batch("UPDATE t SET n = 3 WHERE id = 2").await.unwrap();
    run("--follow", 1, "the row (2) was changed in the source, but the copy lacks it").await;
    copy.batch("INSERT INTO t VALUES (2, 2)").await.unwrap();

    demo.batch("CREATE INDEX t_n ON t (n)").await.unwrap();
    run("--cutover", 1, "the copy lacks the source's change to the definition of INDEX public.t_n").await;
    demo.batch("DROP INDEX t_n; SELECT lo_create(1)").await.unwrap();
    run("--cutover", 1, "the source now has large objects").await;
    demo.batch("SELECT lo_unlink(1)").await.unwrap();
    // Like a pool, this client comes back, and would keep the copy from being renamed.
    let pool = tokio::spawn(async move {
        loop {
            copy.batch("SELECT pg_sleep(0.1)").await.ok();
        }
    });
    run("--cutover", 1, "The source has not been closed").await;
    pool.abort();
    demo.batch("ALTER TABLE t ADD more int; UPDATE t SET more = 1").await.unwrap();
    run("--follow", 1, "the table public.t was altered").await;
    run("--follow", 1, "retains WAL on the source").await;
    let skip = "SELECT pg_replication_slot_advance(slot_name, pg_current_wal_lsn()) FROM pg_replication_slots";
    eventually("the slot is free", SETTLE, async || Ok(source.gateways().only(0).batch(skip).await?)).await;
    run("--follow", 1, "no longer has the changes that the copy lacks").await;

    run("--abort", 0, "The migration is aborted").await;
    assert_eq!(demo.number(LEFTOVERS).await.unwrap(), 0);
    eventually("the copy is gone", SETTLE, async || {
        ensure!(grid.session(1).number("SELECT count(*) FROM pg_database WHERE datname ~ 'moved'").await? == 0);
        Ok(())
    })
    .await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn no_commit_is_lost_in_a_cutback_under_load() {
    const APPLYING: &str = "Applying the grid's changes";
    let (source, grid) = servers().await;
    let mut old = source.gateways().only(0);
    old.batch(&format!("{SCHEMA}; ALTER TABLE log REPLICA IDENTITY FULL")).await.unwrap();
    expect_run(migrate(&source, &grid).arg("--reverse"), 1, &["has not been cut over"]).await;
    follow(&source, &grid).await.kill().await.unwrap();
    old.batch(CHANGES[0]).await.unwrap();
    let mut first = start(migrate(&source, &grid).args(["--cutover", "--reverse"]), APPLYING).await;

    let (mut new, mut writer) = (session(&grid, "moved"), session(&grid, "moved"));
    let load = tokio::spawn(async move {
        let mut acknowledged = 0;
        while writer.batch("INSERT INTO log VALUES ('[]', -1)").await.is_ok() {
            acknowledged += 1;
            writer.batch("SELECT pg_sleep(0.01)").await.ok();
        }
        acknowledged
    });
    for change in &CHANGES[..4] {
        new.batch(change).await.unwrap();
    }
    first.kill().await.unwrap();
    for change in [CHANGES[4], CHANGES[5], "UPDATE account SET rank = 23 - rank WHERE id IN (11, 12)"] {
        new.batch(change).await.unwrap();
    }
    let mut second = start(migrate(&source, &grid).arg("--reverse"), APPLYING).await;
    new.batch("INSERT INTO account (balance) VALUES (0), (0)").await.unwrap();
    expect_run(migrate(&source, &grid).arg("--cutback"), 0, &["checksums match", "PostgreSQL's database is open"])
        .await;
    assert!(tokio::time::timeout(SETTLE, second.wait()).await.unwrap().unwrap().success());

    let (mut old, mut new) = (source.gateways().only(0), session(&grid, "moved"));
    for table in ["account", "\"odd name\"", "queue", "log", "event"] {
        let query = format!("SELECT t::text FROM {table} t ORDER BY 1");
        assert_eq!(old.rows(&query).await.unwrap(), new.rows(&query).await.unwrap(), "{table}");
    }
    assert!(old.number("SELECT count(*) FROM log WHERE n = -1").await.unwrap() >= load.await.unwrap());
    assert_eq!(old.number("TABLE total").await.unwrap(), 21);
    assert!(old.number("INSERT INTO account DEFAULT VALUES RETURNING id").await.unwrap() >= 24);
    assert_eq!(old.number("SELECT count(*) FROM pg_namespace WHERE nspname ~ 'quorate'").await.unwrap(), 0);
    assert_eq!(new.refused("DELETE FROM log").await, "25006");
    assert_eq!(new.number(LEFTOVERS).await.unwrap() + old.number(LEFTOVERS).await.unwrap(), 0);
    expect_run(migrate(&source, &grid).arg("--cutback"), 1, &["there is no way back"]).await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_cutback_compares_casts_and_mappings_and_leaves_no_large_object_behind() {
    const CAST: &str = "CREATE CAST (text AS mood) WITH INOUT AS ASSIGNMENT";
    const MAPPING: &str = "ALTER TEXT SEARCH CONFIGURATION words ALTER MAPPING FOR asciiword WITH plain";
    let (source, grid) = servers().await;
    let mut old = source.gateways().only(0);
    old.batch(
        "CREATE TABLE t (id int PRIMARY KEY); CREATE TYPE mood AS ENUM ('ok');
         CREATE TYPE span AS RANGE (subtype = text);
         CREATE TEXT SEARCH DICTIONARY plain (TEMPLATE = simple);
         CREATE TEXT SEARCH CONFIGURATION words (COPY = english)",
    )
    .await
    .unwrap();
    follow(&source, &grid).await.kill().await.unwrap();
    let forward =
        "CREATE CAST (varchar AS mood) WITH INOUT; ALTER TEXT SEARCH CONFIGURATION words DROP MAPPING FOR url";
    old.batch(forward).await.unwrap();
    let mut copy = following(&grid).await;
    copy.batch("SET default_transaction_read_only = off").await.unwrap();
    copy.batch(forward).await.unwrap();
    drop(copy);
    let mut reverse = start(migrate(&source, &grid).args(["--cutover", "--reverse"]), "Applying the grid's").await;
    reverse.kill().await.unwrap();

    let (mut old, mut new) = (source.gateways().only(0), session(&grid, "moved"));
    new.batch(&format!("{CAST}; {MAPPING}; SELECT lo_create(1)")).await.unwrap();
    let changes = ["definition of CAST (text AS public.mood)", "definition of TEXT SEARCH CONFIGURATION public.words"];
    expect_run(migrate(&source, &grid).arg("--cutback"), 1, &changes).await;
    old.batch("SET default_transaction_read_only = off").await.unwrap();
    old.batch(&format!("{CAST}; {MAPPING}")).await.unwrap();
    drop(old);
    expect_run(migrate(&source, &grid).arg("--cutback"), 1, &["the grid has large objects"]).await;
    let accepting = ["--cutback", "--accept-difference", "LARGE OBJECTS"];
    expect_run(migrate(&source, &grid).args(accepting), 0, &["PostgreSQL's database is open"]).await;
    grid.finish().await;
}
