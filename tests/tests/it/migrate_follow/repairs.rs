//! A live migration that has passed its check finishes, whatever its keys, and after refused rows and schema changes.

use std::process::Stdio;

use quorate_tests::grid::SETTLE;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::breakpoints::{Migration, Side};
use crate::migrate::{expect_run, session};

const KEYS: &str = "CREATE EXTENSION ltree; CREATE EXTENSION citext; CREATE TYPE pair AS (a int, b text);
    CREATE TYPE mood AS ENUM ('sad'); CREATE DOMAIN code AS varchar(3);
    CREATE FUNCTION ok(n int) RETURNS bool IMMUTABLE LANGUAGE sql AS 'SELECT n > 0';
    CREATE FUNCTION ok2(n int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN ok(n); END';
    CREATE TABLE keyed (path ltree, name citext, pair pair, class regclass, mood mood, code code, fixed char(3),
        bits bit(2), list int[], v int CHECK (ok2(v)),
        PRIMARY KEY (path, name, pair, class, mood, code, fixed, bits, list));
    CREATE INDEX ON keyed (ok2(v));
    INSERT INTO keyed VALUES ('a.b', 'Ann', (1, 'x \"y'), 'keyed', 'sad', 'abc', 'ab', '10', '{1}', 1);
    CREATE TABLE whole (class regclass, v int); ALTER TABLE whole REPLICA IDENTITY FULL;
    INSERT INTO whole VALUES ('whole', 1); CREATE MATERIALIZED VIEW checked AS SELECT ok2(v) FROM whole;
    CREATE TABLE empty (id int PRIMARY KEY);
    CREATE DOMAIN amount AS int; CREATE TYPE price AS (net amount); CREATE TABLE old (id int PRIMARY KEY, price price);
    INSERT INTO old VALUES (1, ROW(-1)), (2, NULL); ALTER DOMAIN amount ADD CHECK (VALUE > 0) NOT VALID;
    CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
    CREATE TRIGGER pass BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION pass();
    ALTER TABLE t ENABLE ALWAYS TRIGGER pass";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn rows_with_any_key_follow_in_both_directions() {
    let migration = Migration::new().await;
    migration.write(Side::Postgres, KEYS).await;
    migration.write(Side::Postgres, "SELECT pg_create_logical_replication_slot('audit', 'pgoutput')").await;
    let (skip, slot) = ("TRIGGER public.t pass #2", "no changes from the new database: audit.");
    let findings = [
        "Following public.old\n  Reason: rows violate the NOT VALID constraint amount_check",
        "The way back for TRIGGER pass of public.t",
        slot,
        "would refuse: 2.",
    ];
    expect_run(migration.command("--follow --check --reverse").args(["--skip", skip]), 3, &findings).await;
    migration.write(Side::Postgres, "UPDATE old SET price = ROW(1) WHERE id = 1").await;
    let mut follower = super::start(migration.command("--follow").args(["--skip", skip]), "Applying").await;
    follower.kill().await.unwrap();

    let update = "UPDATE keyed SET v = v + 1; UPDATE whole SET v = v + 1";
    migration.write(Side::Postgres, update).await;
    let remedy = "ALTER TABLE public.t ENABLE TRIGGER pass";
    migration.run("--cutover --reverse", 1, &["the way back would fail", remedy]).await;
    migration.write(Side::Postgres, remedy).await;
    migration.write(Side::Grid, "ALTER TABLE empty ADD more int").await;
    migration.run("--cutover --reverse", 1, &["An update of public.empty cannot be applied"]).await;
    migration.write(Side::Grid, "ALTER TABLE empty DROP more").await;
    let _idle = migration.session(Side::Grid).await;
    migration.cut_over_with_reverse().await;

    session(&migration.grid, "moved").batch(update).await.unwrap();
    let added = "CREATE TABLE added (id serial PRIMARY KEY); CREATE MATERIALIZED VIEW ids AS TABLE added";
    migration.write(Side::Grid, &format!("{added}; INSERT INTO added DEFAULT VALUES")).await;
    let refusal = migration.run("--cutback", 1, &["PostgreSQL lacks a change", "SEQUENCE public.added_id_seq"]).await;
    assert!(!refusal.contains("no longer follow"), "{refusal}");
    migration.write(Side::Postgres, &format!("{added}; INSERT INTO added VALUES (7)")).await;
    migration.run("--cutback", 1, &["its rows would replace those in PostgreSQL"]).await;
    migration.write(Side::Postgres, "DELETE FROM added; DELETE FROM t").await;
    migration.run("--cutback --recopy t", 0, &["PostgreSQL's database is open"]).await;
    let all = "SELECT concat_ws(' ', keyed.v, whole.v, id, nextval('added_id_seq') > 1) FROM keyed, whole, ids";
    assert_eq!(migration.value(Side::Postgres, all).await, "3 3 1 t");
    assert_eq!(migration.values(Side::Postgres).await, "1 2");
    migration.grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_migration_goes_on_after_schema_changes_and_a_refused_row() {
    let migration = Migration::new().await;
    let schema = "CREATE TYPE mood AS ENUM ('sad'); CREATE TABLE note (id int PRIMARY KEY, body text, mood mood);
        CREATE TABLE tag (note int PRIMARY KEY REFERENCES note); CREATE TABLE gone (id int PRIMARY KEY);
        INSERT INTO note VALUES (1); INSERT INTO tag VALUES (1);
        CREATE TABLE event (day int PRIMARY KEY) PARTITION BY RANGE (day);
        CREATE TABLE early PARTITION OF event FOR VALUES FROM (0) TO (5)";
    migration.write(Side::Postgres, schema).await;
    let mut follower = migration.command("--follow").stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(follower.stdout.take().unwrap()).lines();
    let mut await_line = async |text: &str| {
        let read = async { while !lines.next_line().await.unwrap().expect(text).contains(text) {} };
        tokio::time::timeout(4 * SETTLE, read).await.expect(text);
    };
    await_line("Applying the source's changes").await;

    // The running follower reports these, and takes the new partition in once the copy has it.
    let changes = [
        "CREATE TABLE late PARTITION OF event FOR VALUES FROM (5) TO (9)",
        "CREATE INDEX ON t (v); GRANT SELECT ON note TO guest; COMMENT ON TABLE t IS 'values'; DROP TABLE gone",
        "CREATE MATERIALIZED VIEW days AS SELECT day FROM event",
    ];
    migration.write(Side::Postgres, &format!("INSERT INTO gone VALUES (1); {}", changes.join("; "))).await;
    migration.write(Side::Postgres, "INSERT INTO event VALUES (1), (6)").await;
    await_line("Warning: the copy lacks the source's change to the comment of TABLE public.t").await;
    for change in changes {
        migration.write(Side::Grid, change).await;
    }
    await_line("public.late: 1 row").await;
    follower.kill().await.unwrap();

    let (label, column) = ("ALTER TYPE mood ADD VALUE 'glad'", "ALTER TABLE t ADD token float8 DEFAULT random()");
    migration.write(Side::Postgres, label).await;
    migration.write(Side::Postgres, "INSERT INTO note VALUES (2, '', 'glad')").await;
    migration.run("--follow", 1, &["change to the definition of TYPE public.mood", "table public.note, row (2)"]).await;
    migration.write(Side::Grid, label).await;
    migration.write(Side::Postgres, "INSERT INTO note VALUES (3, repeat('x', 17 << 20))").await;
    migration.write(Side::Postgres, "DELETE FROM note WHERE id = 3; INSERT INTO event VALUES (7)").await;
    migration.run("--follow", 1, &["table public.note, row (3)", "add --recopy 'public.note'"]).await;
    migration.run("--follow --recopy nothing", 1, &["names no table of this migration"]).await;

    // A run that is killed in the middle of a table leaves it to the next one.
    let copying = migration.break_at("COPY public.note (").await;
    let mut killed = migration.command("--follow --recopy note").stdout(Stdio::null()).spawn().unwrap();
    let held = copying.await;
    killed.kill().await.unwrap();
    drop(held);
    migration.write(Side::Grid, column).await;
    let changes = "UPDATE t SET v = v + 1; CREATE STATISTICS pairs ON id, v FROM t; CREATE TABLE scratch (id int);
        REVOKE EXECUTE ON FUNCTION pg_sleep FROM PUBLIC";
    migration.write(Side::Postgres, &format!("{column}; {changes}")).await;
    let (mut cutover, mut accepted) = (migration.command("--cutover"), Vec::new());
    for name in [
        "definition of TABLE public.scratch",
        "definition of ACL pg_catalog.FUNCTION pg_sleep(double precision)",
        "definition of STATISTICS public.pairs",
    ] {
        expect_run(&mut cutover, 1, &[&format!("--accept-difference '{name}'")]).await;
        cutover.args(["--accept-difference", name]);
        accepted.push(name);
    }
    expect_run(&mut cutover, 0, &[&accepted[..], &["public.note: 2 rows", "Database moved is ready"]].concat()).await;
    for query in [
        "SELECT string_agg(t::text, ' ' ORDER BY id) FROM t",
        "SELECT string_agg(note::text, ' ' ORDER BY id) FROM note",
    ] {
        assert_eq!(migration.value(Side::Grid, query).await, migration.value(Side::Postgres, query).await);
    }
    assert_eq!(migration.value(Side::Grid, "SELECT string_agg(day::text, ' ' ORDER BY day) FROM days").await, "1 6 7");
    migration.grid.finish().await;
}
