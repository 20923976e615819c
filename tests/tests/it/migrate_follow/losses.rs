//! A cutover or cutback reports success only if no row or privilege stays behind.

use super::LEFTOVERS;
use super::breakpoints::{APPLIED, CLOSING, Migration, RENAMING, Side};
use crate::migrate::expect_run;

const READY: &str = "Database moved is ready";
const OPEN: &str = "PostgreSQL's database is open. Point";
const WRITTEN: &str = "the table public.t was written to after its database had been closed";
const SLOTS: &str = "SELECT count(*) FROM pg_replication_slots";

/// A cutover or a cutback.
struct Direction {
    option: &'static str,
    source: Side,
    target: Side,
    /// The statement that opens the target.
    opening: &'static str,
    success: &'static str,
}

const CUTOVER: Direction =
    Direction { option: "--cutover", source: Side::Postgres, target: Side::Grid, opening: RENAMING, success: READY };
const CUTBACK: Direction = Direction {
    option: "--cutback",
    source: Side::Grid,
    target: Side::Postgres,
    opening: "DROP SCHEMA IF EXISTS quorate_migrate",
    success: OPEN,
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_killed_cutover_is_not_completed_after_the_source_was_reopened() {
    let migration = Migration::new().await;
    migration.copy().await;
    let following = migration.database_in_grid().await;
    migration.kill_cutover_at_rename().await;
    let reopening = "ALTER DATABASE demo CONNECTION LIMIT -1; ALTER DATABASE demo RESET default_transaction_read_only";
    migration.write(Side::Postgres, reopening).await;
    migration.run("--cutover", 1, &["has been reopened"]).await;
    migration.write(Side::Postgres, "INSERT INTO t VALUES (3, 3)").await;
    let remedy = format!("ALTER DATABASE \"moved\" RENAME TO \"{following}\"");
    migration.run("--cutover", 1, &[WRITTEN, &remedy]).await;

    migration.grid.session(1).batch(&remedy).await.unwrap();
    migration.run("--cutover", 0, &["first check that the grid has no database \"moved\"", READY]).await;
    assert_eq!(migration.values(Side::Grid).await, "1 2 3");
    migration.grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_killed_cutover_is_completed_only_with_unchanged_privileges() {
    let migration = Migration::new().await;
    migration.copy().await;
    migration.kill_cutover_at_rename().await;
    migration.write(Side::Postgres, "REVOKE SELECT ON t FROM guest").await;
    migration.run("--cutover", 1, &["the schema or privileges were changed"]).await;
    migration.write(Side::Postgres, "GRANT SELECT ON t TO guest").await;
    migration.run("--cutover", 0, &[READY]).await;
    assert_eq!(migration.value(Side::Postgres, LEFTOVERS).await, "0");
    migration.grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_cutback_stops_at_schema_changes_that_postgresql_lacks() {
    let migration = Migration::new().await;
    let objects = "CREATE VIEW small AS SELECT id FROM t WHERE v < 2; CREATE POLICY odd ON t USING (id % 2 = 1);
        ALTER TABLE t ADD CONSTRAINT positive CHECK (v > 0)";
    migration.write(Side::Postgres, objects).await;
    migration.cut_over_with_reverse().await;
    let fee = |fee| format!("CREATE OR REPLACE FUNCTION fee() RETURNS int LANGUAGE sql AS 'SELECT {fee}'");
    let view = |limit| format!("CREATE OR REPLACE VIEW small AS SELECT id FROM t WHERE v < {limit}");
    for (change, undo, object) in [
        ("CREATE UNIQUE INDEX once ON t (v)", "DROP INDEX once", "definition of INDEX public.once"),
        (&fee(2), &fee(1), "definition of ROUTINE public.fee()"),
        ("REVOKE SELECT ON t FROM guest", "GRANT SELECT ON t TO guest", "privileges of TABLE public.t"),
        ("ALTER TABLE t ENABLE ROW LEVEL SECURITY", "ALTER TABLE t DISABLE ROW LEVEL SECURITY", "TABLE public.t"),
        ("ALTER POLICY odd ON t USING (false)", "ALTER POLICY odd ON t USING (id % 2 = 1)", "POLICY odd"),
        (&view(1), &view(2), "VIEW public.small"),
        ("COMMENT ON COLUMN t.v IS 'a value'", "COMMENT ON COLUMN t.v IS NULL", "comment of TABLE public.t"),
        ("ALTER VIEW small SET (security_barrier)", "ALTER VIEW small RESET (security_barrier)", "options of VIEW"),
        ("ALTER VIEW small OWNER TO guest", "ALTER VIEW small OWNER TO quorate", "owner of VIEW public.small"),
        ("ALTER TABLE t DROP CONSTRAINT positive", "ALTER TABLE t ADD CONSTRAINT positive CHECK (v > 0)", "positive"),
        ("GRANT UPDATE (v) ON t TO guest", "REVOKE UPDATE (v) ON t FROM guest", "privileges of TABLE public.t"),
        ("REVOKE CONNECT ON DATABASE moved FROM PUBLIC", "GRANT CONNECT ON DATABASE moved TO PUBLIC", "the database"),
    ] {
        migration.write(Side::Grid, change).await;
        migration.run("--cutback", 1, &["PostgreSQL lacks a change", object]).await;
        migration.write(Side::Grid, undo).await;
    }

    for side in [Side::Grid, Side::Postgres] {
        migration.write(side, "REVOKE SELECT ON t FROM guest; CREATE UNIQUE INDEX once ON t (v)").await;
    }
    // PostgreSQL has no use for a distribution, and roles may differ on purpose.
    migration.write(Side::Grid, "ALTER TABLE t DUPLICATE").await;
    migration.write(Side::Grid, "ALTER ROLE guest LOGIN").await;
    migration.run("--cutback", 0, &["guest has LOGIN only in the grid", OPEN]).await;
    migration.grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_cutback_warns_of_a_view_that_was_replaced_on_both_servers() {
    let migration = Migration::new().await;
    // PostgreSQL prints a cast after the string in this row, and the grid does not.
    let view =
        |name, limit| format!("CREATE OR REPLACE VIEW {name} AS SELECT id FROM t WHERE (v::text, id) < ('{limit}', 0)");
    migration.write(Side::Postgres, &view("small", 1)).await;
    migration.cut_over_with_reverse().await;
    let changes = format!("{}; {}", view("small", 2), view("added", 3));
    migration.write(Side::Grid, &changes).await;
    migration.run("--cutback", 1, &["PostgreSQL lacks a change", "definition of VIEW public.added"]).await;
    migration.write(Side::Postgres, &view("added", 3)).await;
    migration.run("--cutback", 1, &["PostgreSQL lacks a change to the printed definition of VIEW public."]).await;
    // These change the view in PostgreSQL too, but cannot be the grid's change.
    let (comment, option) = ("COMMENT ON VIEW small IS 'few rows'", "ALTER VIEW small SET (security_barrier = true)");
    migration.write(Side::Postgres, &format!("{comment}; {option}")).await;
    migration.run("--cutback", 1, &["PostgreSQL lacks a change to the printed definition of VIEW public.small"]).await;
    migration.write(Side::Postgres, &changes).await;
    let names = "the printed definition of VIEW public.added; the printed definition of VIEW public.small";
    migration.run("--cutback", 0, &["Warning: these have changed on both servers", names, OPEN]).await;
    migration.grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_cutback_without_a_recorded_schema_accepts_only_the_named_differences() {
    const SKIPPED: &str = "privileges of TABLE public.t";
    let migration = Migration::new().await;
    let mut cutover = migration.command("--follow --cutover --reverse");
    cutover.args(["--skip", "ACL public.TABLE t #1"]);
    super::start(&mut cutover, "Applying the grid's changes").await.kill().await.unwrap();
    // This leaves the record that release 0.4 writes.
    migration.write(Side::Postgres, "DELETE FROM quorate_migrate.fact WHERE kind IN ('schema', 'target schema')").await;
    migration.run("--cutback", 1, &["as after --skip", &format!("add --accept-difference '{SKIPPED}'")]).await;

    let run_accepting = async |option, code, parts: &[&str]| {
        expect_run(migration.command(option).args(["--accept-difference", SKIPPED]), code, parts).await;
    };
    run_accepting("--reverse", 2, &["--accept-difference"]).await;
    migration.write(Side::Grid, "REVOKE EXECUTE ON FUNCTION fee FROM PUBLIC").await;
    run_accepting("--cutback", 1, &["add --accept-difference 'privileges of ROUTINE public.fee()'"]).await;
    migration.write(Side::Postgres, "REVOKE EXECUTE ON FUNCTION fee FROM PUBLIC").await;
    run_accepting("--cutback", 0, &["Warning: these differences are accepted", SKIPPED, OPEN]).await;
    assert_eq!(
        migration.value(Side::Postgres, "SELECT has_table_privilege('guest', 't', 'SELECT')::text").await,
        "true"
    );
    migration.grid.finish().await;
}

/// Makes changes that the stream does not carry, after the comparison and just before the source is closed.
async fn change_after_the_comparison(migration: Migration, direction: Direction) {
    let Direction { option, source, target, success, .. } = direction;
    let publication = migration.value(source, "SELECT pubname FROM pg_publication").await;
    let [leave, rejoin] = ["DROP", "ADD"].map(|action| format!("ALTER PUBLICATION {publication} {action} TABLE t"));
    let publish = |actions| format!("ALTER PUBLICATION {publication} SET (publish = '{actions}')");
    let (no_deletes, all) = (publish("insert, update, truncate"), publish("insert, update, delete, truncate"));
    let replace_column = ["ALTER TABLE t DROP v, ADD v int DEFAULT 5", "ALTER TABLE t ALTER v DROP DEFAULT"];
    let altered = "changes to the table public.t may be missing";
    for (changes, error, repair) in [
        (&["ALTER TABLE t ALTER v TYPE int USING v * 100"][..], "was rewritten", (target, "UPDATE t SET v = v * 100")),
        (&replace_column, "was rewritten", (target, "UPDATE t SET v = 5")),
        (&["REVOKE SELECT ON t FROM guest"], "privileges of TABLE public.t", (source, "GRANT SELECT ON t TO guest")),
        (&[&leave, "UPDATE t SET v = 6", &rejoin], altered, (target, "UPDATE t SET v = 6")),
        (&[&no_deletes], altered, (source, &all)),
    ] {
        let change = async {
            for change in changes {
                migration.write(source, change).await;
            }
        };
        migration.run_with((&[CLOSING], change), option, 1, &[error, "is open again"]).await;
        migration.write(repair.0, repair.1).await;
    }
    migration.write(source, &leave).await;
    assert!(!migration.run(option, 1, &[altered]).await.contains("Closing"));
    migration.write(source, &rejoin).await;

    let harmless = async {
        for sql in ["TRUNCATE t", "INSERT INTO t VALUES (7, 7)", "VACUUM FULL t", "ANALYZE t", "CREATE TEMP TABLE x ()"]
        {
            migration.write(source, sql).await;
        }
    };
    migration.run_with((&[CLOSING], harmless), option, 0, &[success]).await;
    assert_eq!(migration.values(target).await, "7");
    migration.grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_cutover_notices_changes_outside_the_stream_after_its_comparison() {
    let migration = Migration::new().await;
    migration.copy().await;
    change_after_the_comparison(migration, CUTOVER).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_cutback_notices_changes_outside_the_stream_after_its_comparison() {
    let migration = Migration::new().await;
    migration.cut_over_with_reverse().await;
    change_after_the_comparison(migration, CUTBACK).await;
}

/// A superuser writes to the closed source, first before the target opens and then after that. `abort` gives up.
async fn write_as_a_superuser(migration: Migration, direction: Direction, abort: &str) {
    let Direction { option, source, target, opening, success } = direction;
    let _application = migration.session(source).await;
    let commit = migration.write(source, "INSERT INTO t VALUES (3, 3)");
    let warning = "Warning: other programs are connected as a superuser: quorate";
    migration.run_with((&[CLOSING, APPLIED], commit), option, 1, &[warning, WRITTEN, "is open again"]).await;

    let leave_open = async {
        let mut session = migration.session(source).await;
        session.batch("BEGIN; INSERT INTO t VALUES (9, 9)").await.unwrap();
        session
    };
    migration.run_with((&[CLOSING, APPLIED], leave_open), option, 1, &[WRITTEN, "is open again"]).await;

    let commit = migration.write(source, "INSERT INTO t VALUES (4, 4)");
    let output = migration.run_with((&[CLOSING, opening], commit), option, 1, &[WRITTEN, "may lack changes"]).await;
    assert!(!output.contains(success), "{output}");
    assert_eq!(migration.value(source, SLOTS).await, "1");
    let output = migration.run(abort, 0, &[]).await;
    assert!(!output.contains(success), "{output}");
    assert_eq!(migration.value(source, LEFTOVERS).await, "0");
    assert_eq!([migration.values(source).await, migration.values(target).await], ["1 2 3 4", "1 2 3"]);
    migration.grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_cutover_fails_if_a_superuser_writes_to_the_closed_source() {
    let migration = Migration::new().await;
    migration.copy().await;
    write_as_a_superuser(migration, CUTOVER, "--abort").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_cutback_fails_if_a_superuser_writes_to_the_closed_grid() {
    let migration = Migration::new().await;
    migration.cut_over_with_reverse().await;
    write_as_a_superuser(migration, CUTBACK, "--reverse --abort").await;
}

/// Such a role cannot connect to the closed source, so every check has to use the sessions that it already has.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_owner_who_is_no_superuser_cuts_over() {
    let mut migration = Migration::new().await;
    migration.role = "guest";
    let ownership = "ALTER ROLE guest LOGIN REPLICATION; GRANT pg_signal_backend TO guest;
        ALTER DATABASE demo OWNER TO guest; ALTER TABLE t OWNER TO guest";
    migration.write(Side::Postgres, ownership).await;
    migration.run("--follow --cutover", 0, &[READY]).await;
    assert_eq!(migration.values(Side::Grid).await, "1 2");
    migration.grid.finish().await;
}
