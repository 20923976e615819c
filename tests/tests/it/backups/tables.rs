//! Single tables are restored into a database of their own, and the live database is not touched.

use quorate_tests::grid::{Grid, SETTLE};
use quorate_tests::sql::{Gateways, Session};
use quorate_tests::wait::eventually;

use super::{kill_active_manager, reply};
use crate::distribution::assert_admin_refused;

const SCHEMA: &str = "CREATE SCHEMA shop; CREATE TYPE mood AS ENUM ('calm', 'busy');
    CREATE TABLE customer (id int PRIMARY KEY); INSERT INTO customer SELECT generate_series(1, 50);
    CREATE TABLE blocked (customer int); INSERT INTO blocked VALUES (7);
    CREATE TABLE shop.\"Order\" (id serial, customer int NOT NULL REFERENCES customer, state mood, note text UNIQUE,
        PRIMARY KEY (customer, id)) DISTRIBUTE BY REFERENCE;
    CREATE POLICY allowed ON shop.\"Order\" AS RESTRICTIVE USING (customer NOT IN (SELECT customer FROM blocked));
    INSERT INTO shop.\"Order\" (customer, state, note) SELECT 1 + i % 50, 'busy', i FROM generate_series(1, 500) g(i);
    CREATE TABLE line (note text REFERENCES shop.\"Order\" (note)); INSERT INTO line VALUES ('1');
    CREATE VIEW all_lines AS TABLE line; CREATE MATERIALIZED VIEW totals AS SELECT count(*) FROM shop.\"Order\";
    CREATE TABLE event (day int, id serial) PARTITION BY LIST (day);
    CREATE TABLE monday PARTITION OF event FOR VALUES IN (1);
    CREATE TABLE tuesday PARTITION OF event FOR VALUES IN (2); INSERT INTO event VALUES (1), (2), (2);
    CREATE POLICY busy ON monday USING (day IN (SELECT day FROM event));
    CREATE TABLE bulk (id int PRIMARY KEY, v text);
    INSERT INTO bulk SELECT i, (SELECT string_agg(md5(i || '-' || j), '') FROM generate_series(1, 100) h(j))
        FROM generate_series(1, 2000) g(i)";

const RELATIONS: &str = "SELECT string_agg(relname, ' ' ORDER BY relname) FROM pg_class \
    WHERE relkind IN ('r', 'p', 'v', 'm') AND relnamespace::regnamespace::text IN ('public', 'shop')";

async fn open(grid: &Grid, database: &str) -> Session {
    grid.admin().must(&format!("dbOpen {database} -wait")).await;
    Gateways { database: database.to_owned(), ..grid.gateways() }.only(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_is_restored_with_what_it_needs_despite_a_kill_and_the_live_one_stays() {
    let mut grid = Grid::start().await;
    let place = grid.folder().join("backups").display().to_string();
    std::fs::create_dir(&place).unwrap();
    let mut live = grid.session(1);
    live.batch(SCHEMA).await.unwrap();
    grid.admin().must(&format!("dbBackup demo -to {place} -incremental")).await;
    live.batch("DELETE FROM shop.\"Order\" WHERE note::int > 400").await.unwrap();
    grid.admin().must(&format!("dbBackup demo -to {place} -incremental")).await;
    live.batch("DELETE FROM shop.\"Order\" WHERE note::int > 10").await.unwrap();

    let restore = format!("dbRestore demo -from {place}");
    assert_admin_refused(&grid, &format!("{restore} -table Order -as old"), "has no table \"Order\"").await;
    assert_admin_refused(&grid, &format!("{restore} -table all_lines -as old"), "has no table").await;
    assert_admin_refused(&grid, &format!("{restore} -table line -as demo"), "already exists").await;
    assert_eq!(grid.admin().run(&["dbRestore", "demo", "-from", &place, "-table", "line"]).await.code, 2);

    let order = format!("{restore} -table shop.Order -as old");
    // The limit makes the restore last for seconds, so the kill usually interrupts it. No check depends on that.
    let begun = reply(&grid, &format!("{order} -bandwidth 1 -nowait")).await;
    assert_eq!(begun.tables, ["blocked", "shop.Order"]);
    assert_admin_refused(&grid, &format!("{restore} -as old"), "already exists").await;
    kill_active_manager(&mut grid).await;
    eventually("the restore is complete", 2 * SETTLE, async || {
        let jobs = grid.admin().run(&["dbBackup", "old"]).await.done()?;
        anyhow::ensure!(jobs.contains(" done"), "{jobs}");
        Ok(())
    })
    .await;
    let mut old = open(&grid, "old").await;
    assert_eq!(old.value(RELATIONS).await.unwrap(), "Order blocked");
    assert_eq!(old.number("SELECT count(*) FROM shop.\"Order\" WHERE state = 'busy'").await.unwrap(), 400);
    assert_eq!(old.number("SELECT count(*) FROM pg_policies, blocked").await.unwrap(), 1);
    assert_eq!(old.refused("INSERT INTO shop.\"Order\" (customer, note) VALUES (99, '5')").await, "23505");
    assert!(old.number("INSERT INTO shop.\"Order\" (customer) VALUES (99) RETURNING id").await.unwrap() > 500);
    grid.admin().must("dbVerify old").await;
    assert_eq!(grid.session(1).number("SELECT count(*) FROM shop.\"Order\"").await.unwrap(), 10);

    for (database, table, relations, rows) in [
        ("whole", "public.event", "event monday tuesday", 3),
        ("part", "tuesday", "event tuesday", 2),
        ("with_policy", "monday", "event monday tuesday", 3),
    ] {
        let notes = reply(&grid, &format!("{restore} -table {table} -as {database} -replicaSets 1")).await.notes;
        assert_eq!(notes.concat().contains("Table event is partial"), database == "part", "{notes:?}");
        let mut session = open(&grid, database).await;
        assert_eq!(session.value(RELATIONS).await.unwrap(), relations);
        assert_eq!(session.number("SELECT count(*) FROM event").await.unwrap(), rows);
    }
    let details = grid.admin().must("--json dbStatus part -details").await;
    let details: serde_json::Value = serde_json::from_str(&details).unwrap();
    let bytes = details["details"][0]["elements"][0]["bytes"].as_u64().unwrap();
    assert!(bytes < 2 << 20, "the rows of bulk were written: {details}");
    grid.finish().await;
}
