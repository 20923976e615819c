//! Databases that share a grid: their sessions are visible to each other, and limits hold in all of them.

use anyhow::ensure;
use quorate_tests::grid::{Grid, SETTLE};
use quorate_tests::sql::{Gateways, Session};
use quorate_tests::wait::eventually;

fn session_in(grid: &Grid, database: &str, instance: usize) -> Session {
    Gateways { database: database.to_owned(), ..grid.gateways() }.only(instance - 1)
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_of_other_databases_can_be_seen_and_cancelled() {
    let grid = Grid::start().await;
    grid.session(1).batch("CREATE ROLE ann").await.unwrap();
    for (busy, watching) in [("demo", "postgres"), ("postgres", "demo"), ("postgres", "postgres")] {
        let (mut sleeper, mut watcher) = (session_in(&grid, busy, 2), session_in(&grid, watching, 1));
        // The idle sleeper of the previous round may not have ended yet.
        let found = format!(
            "FROM pg_stat_activity WHERE datname = '{busy}' AND query = 'SELECT pg_sleep(600)' AND state = 'active'"
        );
        let cancel = async {
            let pid = eventually("the statement is seen", SETTLE, async || {
                let mut session = session_in(&grid, watching, 1);
                let pid = session.number(&format!("SELECT coalesce(max(pid), 0) {found}")).await?;
                ensure!(pid > 0);
                Ok(pid)
            })
            .await;
            let joined = format!("SELECT d.datname FROM pg_database d WHERE d.oid = (SELECT datid {found})");
            assert_eq!(watcher.value(&joined).await.unwrap(), busy);
            watcher.batch("SET ROLE ann").await.unwrap();
            let shown = format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {pid} AND query LIKE '%sleep%'");
            assert_eq!(watcher.number(&shown).await.unwrap(), 0, "its text is hidden");
            assert_eq!(watcher.refused(&format!("SELECT pg_cancel_backend({pid})")).await, "42501");
            watcher.batch("RESET ROLE").await.unwrap();
            assert_eq!(watcher.value(&format!("SELECT pg_cancel_backend({pid})")).await.unwrap(), "t");
        };
        assert_eq!(tokio::join!(sleeper.refused("SELECT pg_sleep(600)"), cancel).0, "57014");
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_settings_of_a_role_hold_in_all_databases_unless_the_grid_keeps_the_old_scope() {
    let (grid, _) = super::logins::grid_with_roles("").await;
    let timeouts = async || {
        let mut all = Vec::new();
        for database in ["demo", "postgres"] {
            all.push(session_in(&grid, database, 1).value("SHOW lock_timeout").await.unwrap());
        }
        all
    };
    for (database, sql, expected) in [
        ("demo", "ALTER DATABASE demo SET lock_timeout = '1s'", ["1s", "0"]),
        ("postgres", "ALTER ROLE quorate SET lock_timeout = '2s'", ["2s", "2s"]),
        ("demo", "BEGIN; ALTER ROLE CURRENT_USER RESET ALL; ROLLBACK", ["2s", "2s"]),
        ("demo", "ALTER ROLE quorate IN DATABASE demo SET lock_timeout = '3s'", ["3s", "2s"]),
        ("demo", "DO $$ BEGIN ALTER ROLE quorate RESET lock_timeout; END $$", ["3s", "0"]),
    ] {
        session_in(&grid, database, 1).batch(sql).await.unwrap();
        assert_eq!(timeouts().await, expected, "{sql}");
    }
    let mut session = grid.session(1);
    session
        .batch("ALTER ROLE ann SET temp_file_limit = '1GB'; ALTER ROLE ann SET app.x = 1; SET ROLE ann")
        .await
        .unwrap();
    assert_eq!(session.refused("ALTER ROLE ann RESET temp_file_limit").await, "42501");
    assert_eq!(session.refused("ALTER ROLE bob SET app.x = 1").await, "42501");
    assert_eq!(session.refused(&format!("ALTER ROLE ann SET app.x = '{}'", "x".repeat(20_000))).await, "54000");
    session.batch("ALTER ROLE ann RESET ALL; RESET ROLE").await.unwrap();
    let stored = "SELECT rolconfig::text FROM pg_roles JOIN pg_db_role_setting ON setrole = oid AND setdatabase = 0";
    assert_eq!(session.value(stored).await.unwrap(), "{temp_file_limit=1GB}");

    grid.admin().must("gridOptions -settings legacy").await;
    session.batch("ALTER ROLE quorate SET lock_timeout = '4s'").await.unwrap();
    assert_eq!(timeouts().await, ["4s", "0"]);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_memory_quota_covers_the_sessions_of_one_database_together() {
    let (grid, _) = super::logins::grid_with_roles("").await;
    let mut root = grid.session(1);
    root.batch("ALTER DATABASE demo OWNER TO ann; ALTER DATABASE demo SET quorate.memory_quota = '64MB'")
        .await
        .unwrap();
    root.batch("SET ROLE ann").await.unwrap();
    assert_eq!(root.refused("ALTER DATABASE demo RESET quorate.memory_quota").await, "42501");
    let sized = |mib: u32| format!("SELECT length(repeat('x', ({mib} << 20) + pg_backend_pid() % 1))");
    let (mut first, mut second) = (grid.session(1), grid.session(1));
    first.batch("SET quorate.memory_quota = -1").await.unwrap();
    assert_eq!(first.refused(&sized(80)).await, "53200");
    session_in(&grid, "postgres", 1).number(&sized(80)).await.expect("another database has no quota");
    second.number(&sized(12)).await.unwrap();

    let hold = "DO $$ DECLARE a text[]; BEGIN FOR i IN 1..40 LOOP a[i] := repeat('x', 1 << 20); END LOOP; \
        PERFORM pg_sleep(600); END $$";
    let compete = async {
        let holding = "FROM pg_stat_activity WHERE query LIKE 'DO%' AND memory_bytes > 40 << 20";
        eventually("the first session holds its memory", SETTLE, async || {
            ensure!(grid.session(1).number(&format!("SELECT count(*) {holding}")).await? == 1);
            Ok(())
        })
        .await;
        assert_eq!(second.refused(&sized(12)).await, "53200");
        grid.session(1).batch(&format!("SELECT pg_cancel_backend(pid) {holding}")).await.unwrap();
    };
    assert_eq!(tokio::join!(first.refused(hold), compete).0, "57014");
    second.number(&sized(12)).await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_quota_stops_the_growth_of_one_database_until_it_shrinks_or_the_quota_rises() {
    let grid = Grid::start().await;
    let (mut root, mut writer) = (grid.session(1), grid.session(2));
    let schema = "CREATE TABLE big (id int PRIMARY KEY, v text) DISTRIBUTE BY HASH (id); CREATE TABLE small (n int); \
        CREATE VIEW v AS TABLE big; CREATE TABLE parent (n int) PARTITION BY LIST (n); CREATE ROLE ann";
    writer.batch(schema).await.unwrap();
    root.batch("CREATE DATABASE other").await.unwrap();
    root.batch("ALTER DATABASE demo OWNER TO ann; ALTER DATABASE demo SET quorate.disk_quota = '2MB'").await.unwrap();
    let await_inserts = async |session: &mut Session, are_accepted: bool| {
        let session = tokio::sync::Mutex::new(session);
        // A gateway pauses for 30 times as long as its last measurement took.
        eventually("the quota is reviewed", 3 * SETTLE, async || {
            let refusal = session
                .lock()
                .await
                .batch("INSERT INTO small VALUES (1)")
                .await
                .err()
                .map(|error| format!("{error:?}"));
            ensure!(refusal.is_none() == are_accepted && refusal.iter().all(|it| it.contains("quota")), "{refusal:?}");
            Ok(())
        })
        .await;
    };
    writer.batch("INSERT INTO big SELECT i, repeat('x', 1000) FROM generate_series(1, 4000) g(i)").await.unwrap();
    await_inserts(&mut writer, false).await;
    await_inserts(&mut root, false).await;
    writer.batch("SET quorate.disk_quota = -1").await.unwrap();
    for growing in ["UPDATE big SET v = v || v WHERE id = 1", "CREATE INDEX ON big (v)", "CREATE TABLE c AS TABLE big"]
    {
        assert_eq!(writer.refused(growing).await, "53100", "{growing}");
    }
    session_in(&grid, "other", 2).batch("CREATE TABLE t AS SELECT 1 AS n").await.unwrap();
    writer.batch("SET ROLE ann").await.unwrap();
    assert_eq!(writer.refused("ALTER DATABASE demo RESET quorate.disk_quota").await, "42501");
    writer.batch("RESET ROLE").await.unwrap();

    root.batch("ALTER DATABASE demo SET quorate.disk_quota = '1GB'").await.unwrap();
    await_inserts(&mut writer, true).await;
    root.batch("ALTER DATABASE demo SET quorate.disk_quota = '2MB'").await.unwrap();
    await_inserts(&mut writer, false).await;
    root.batch("DELETE FROM big WHERE id > 500").await.unwrap();
    await_inserts(&mut writer, true).await;
    grid.finish().await;
}
