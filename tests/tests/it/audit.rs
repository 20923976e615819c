//! The audit log and the statement log: who did what, without passwords, and across a crash.

use anyhow::ensure;
use quorate_tests::grid::{Grid, SETTLE};
use quorate_tests::sql::PASSWORD;
use quorate_tests::wait::eventually;
use serde_json::{Value, json};

use super::access::connect;
use super::logins::grid_with_roles;

fn audit_text(grid: &mut Grid) -> String {
    std::fs::read_to_string(grid.instance(1).data().join("audit.log")).unwrap()
}

/// Whether the lines have entries with these fields, in this order.
fn has_entries(text: &str, expected: &Value) -> anyhow::Result<()> {
    let mut entries = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    for fields in expected.as_array().unwrap() {
        let matches = |entry: Value| fields.as_object().unwrap().iter().all(|(name, value)| entry[name] == *value);
        ensure!(entries.any(matches), "{fields} is missing in {text}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_refusals_and_changes_are_recorded_without_passwords() {
    let (mut grid, port) = grid_with_roles("").await;
    assert_eq!(connect(port, "ann", "hunter2").await.unwrap_err(), "28P01");
    assert_eq!(connect(port, "hunter2", "ann").await.unwrap_err(), "28P01");
    let (ann, mut root) = (connect(port, "ann", PASSWORD).await.unwrap(), grid.session(1));
    root.batch("CREATE TABLE t (id int PRIMARY KEY, \"a\nb\" text DEFAULT 'hunter2')").await.unwrap();
    ann.query("SELECT * FROM t WHERE id = 7", &[]).await.unwrap_err();
    ann.batch_execute("DROP TABLE t").await.unwrap_err();
    for sql in [
        "GRANT SELECT ON t TO ann",
        "BEGIN; ALTER TABLE t ADD c int; ROLLBACK",
        "BEGIN; ALTER TABLE t ADD d int; SAVEPOINT s; ALTER TABLE t ADD e int; ROLLBACK TO s; COMMIT",
        "DO $$ BEGIN EXECUTE $q$ALTER ROLE bob PASSWORD 'hunter2'$q$; END $$",
        "ALTER TABLE t OWNER TO bob; SET ROLE bob; TRUNCATE t; RESET ROLE",
        "CREATE DATABASE other",
    ] {
        root.batch(sql).await.unwrap();
    }
    assert_eq!(root.refused("CREATE TABLE undone (); CREATE ROLE kept; SELECT 1 / 0").await, "22012");
    root.batch("ALTER ROLE kept SET lock_timeout = '1s'; CREATE ROLE eve; GRANT CONNECT ON DATABASE other TO eve")
        .await
        .unwrap();
    let expected = json!([
        { "event": "login", "outcome": "denied", "user": "ann", "sqlstate": "28P01" },
        { "event": "login", "outcome": "denied", "user": null, "sqlstate": "28P01" },
        { "event": "login", "outcome": "accepted", "user": "ann", "database": "demo" },
        { "event": "ddl", "outcome": "asked", "command": "CREATE TABLE" },
        { "event": "ddl", "outcome": "accepted", "command": "CREATE TABLE", "pending": null },
        { "event": "statement", "outcome": "denied", "user": "ann", "detail": "permission denied for table t" },
        { "event": "ddl", "outcome": "denied", "user": "ann", "statement": "DROP TABLE t" },
        { "event": "grant", "outcome": "accepted", "statement": "GRANT SELECT ON t TO ann" },
        { "event": "ddl", "outcome": "accepted", "command": "ALTER TABLE", "pending": true },
        { "event": "transaction", "command": "ROLLBACK" },
        { "event": "transaction", "command": "ROLLBACK TO", "undone": 1 },
        { "event": "transaction", "command": "COMMIT" },
        { "event": "role", "outcome": "accepted", "statement": "ALTER ROLE bob PASSWORD $1" },
        { "event": "transaction", "command": "COMMIT" },
        { "outcome": "accepted", "user": "quorate", "role": "bob", "statement": "TRUNCATE t" },
        { "outcome": "asked", "statement": "CREATE DATABASE other" },
        { "event": "grid" },
        { "outcome": "accepted", "statement": "CREATE DATABASE other" },
        { "outcome": "accepted", "statement": "CREATE ROLE kept", "pending": null },
        { "event": "transaction", "command": "ROLLBACK" },
        { "outcome": "accepted", "statement": "CREATE ROLE eve", "pending": true },
        { "event": "transaction", "command": "COMMIT ROLES" },
        { "event": "grant", "outcome": "accepted", "pending": null },
    ]);
    let path = grid.instance(1).data().join("audit.log");
    eventually("all is recorded", SETTLE, async || has_entries(&std::fs::read_to_string(&path)?, &expected)).await;

    root.batch("DROP TABLE t").await.unwrap();
    grid.kill(1);
    let text = audit_text(&mut grid);
    let dropped = text.lines().rfind(|line| line.contains("DROP TABLE t")).unwrap();
    assert!(dropped.contains(r#""user":"quorate","client":"127.0.0.1:"#), "{dropped}");
    assert!(!text.contains("hunter2") && !text.contains(PASSWORD), "{text}");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_are_logged_as_json_where_the_grid_enforces_settings() {
    let (mut grid, port) = grid_with_roles("slow_statement = '0s'").await;
    grid.configure(1, "log_format", "json");
    super::logins::reload(&mut grid, r#""message":"the configuration was reloaded""#).await;
    grid.session(1).batch("CREATE TABLE t (v text); ALTER DATABASE demo SET log_statement = 'MOD'").await.unwrap();

    grid.admin().must("gridOptions -settings legacy").await;
    grid.session(1).batch("SET log_min_duration_statement = 0; DELETE FROM t WHERE false").await.unwrap();
    let ann = connect(port, "ann", PASSWORD).await.unwrap();
    ann.batch_execute("SET log_min_duration_statement = 'anything'; SET temp_file_limit = 1").await.unwrap();

    assert!(grid.admin().must("gridOptions -settings postgresql").await.contains("Settings: postgresql"));
    let ann = connect(port, "ann", PASSWORD).await.unwrap();
    let refused = ann.batch_execute("SET log_min_duration_statement = -1").await.unwrap_err();
    assert_eq!(refused.code().unwrap().code(), "42501");
    let mut root = grid.session(1);
    assert_eq!(root.refused("SET log_statement = 'anything'").await, "22023");
    for sql in [
        "SELECT v AS unlogged FROM t",
        "INSERT INTO t AS \"a\n\"\"b\" VALUES ('hunter2')",
        "ALTER ROLE ann PASSWORD 'hunter2'",
        "SET log_min_duration_statement = 20",
        "SELECT pg_sleep(0.05)",
    ] {
        root.batch(sql).await.unwrap();
    }
    assert_eq!(root.value("SHOW log_min_duration_statement").await.unwrap(), "20ms");
    let expected = json!([
        { "message": "statement", "user": "quorate", "statement": "INSERT INTO t AS \"a\n\"\"b\" VALUES ($1)" },
        { "message": "statement", "statement": "ALTER ROLE ann PASSWORD $1" },
        { "message": "slow statement", "level": "INFO", "statement": "SELECT pg_sleep($1)" },
    ]);
    eventually("all is logged", SETTLE, async || has_entries(&grid.log_text(1), &expected)).await;
    let log = grid.log_text(1);
    assert!(["hunter2", "unlogged", "DELETE"].iter().all(|text| !log.contains(text)), "{log}");
    grid.finish().await;
}
