//! A grid of each released version is upgraded instance by instance under load, and can go back until it is finalized.
//!
//! Every test here needs the released binaries (`QUORATE_RELEASED`). The tests in `formats` need none.

mod bootstrap;
mod corrections;
mod explicit_locks;
mod migration;
mod sequences;

use std::path::Path;

use quorate_proto::admin::GridUpgradeReply;
use quorate_tests::check::bank::Bank;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::released::Released;
use quorate_tests::sql::Gateways;
use quorate_tests::wait::eventually;

use crate::distribution::{ALL_KINDS, contents};
use crate::formats::{NEWEST_LEVEL, write_format_4};
use crate::topology::replace_first_while_second_is_down;

/// The first release; it knows no feature levels.
const RELEASE_LEVEL_1: &str = "496a7fb";
/// The release of feature level 2.
const RELEASE_LEVEL_2: &str = "83fbcf3";
/// The release of feature level 3.
const RELEASE_LEVEL_3: &str = "848f68a";
/// The release of feature level 4.
const RELEASE_LEVEL_4: &str = "1ce2ff3";
const ACCOUNTS: i64 = 60;
const QUERIES_3: &str = include_str!("../../formats/queries3.sql");
const QUERIES_4: &str = include_str!("../../formats/queries4.sql");
/// Statements whose result a released version could not read, with their error before the upgrade is finalized.
const NEEDS_LEVEL_3: [(&str, &str); 16] = [
    ("CREATE TABLE documents (doc jsonb)", "0A000"),
    ("CREATE TYPE mood AS ENUM ('glad')", "0A000"),
    ("ALTER TABLE plain ADD wide numeric(50)", "0A000"),
    ("ALTER TABLE plain ADD word text COLLATE \"de-x-icu\"", "0A000"),
    ("ALTER TABLE plain ADD CHECK (a @> '{}')", "0A000"),
    ("CREATE INDEX ON plain (a)", "0A000"),
    ("INSERT INTO plain (n) VALUES (1e50 + 1)", "0A000"),
    ("INSERT INTO plain (a) VALUES ('{{1},{2}}')", "0A000"),
    ("INSERT INTO plain (v) VALUES (repeat('x', 2000000))", "54000"),
    ("CREATE VIEW plain_view AS SELECT n FROM plain", "0A000"),
    ("CREATE MATERIALIZED VIEW plain_count AS SELECT count(*) FROM plain", "0A000"),
    ("CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'", "0A000"),
    ("CREATE PROCEDURE clear() LANGUAGE sql AS 'DELETE FROM plain'", "0A000"),
    ("CREATE TRIGGER keep BEFORE INSERT ON plain FOR EACH ROW EXECUTE FUNCTION keep()", "0A000"),
    ("CREATE POLICY positive ON plain USING (n > 0)", "0A000"),
    ("ALTER TABLE plain ENABLE ROW LEVEL SECURITY", "0A000"),
];

/// Stops an instance as an operator would, and starts it with another binary.
async fn restart_with_binary(grid: &mut Grid, number: usize, program: Option<&Path>) {
    let up_since = async |grid: &Grid| {
        let (known, name) = (grid.admin().display().await?.instances, format!("instance{number}"));
        anyhow::Ok(known.iter().find(|it| it.name == name && it.up).map(|it| it.since_ms))
    };
    let before = eventually("the grid is shown", SETTLE, async || up_since(grid).await).await;
    let instance = grid.instance(number);
    instance.signal("TERM");
    assert!(instance.await_exit(SETTLE).await.success(), "instance{number} stops cleanly");
    instance.set_program(program);
    grid.restart(number);
    // No other manager can record a sole manager's stop, so its elements keep their old status until its first report.
    eventually("the new start is recorded", SETTLE, async || {
        anyhow::ensure!(up_since(grid).await?.is_some_and(|since| Some(since) != before));
        Ok(())
    })
    .await;
    grid.settled().await;
    grid.await_leaders_spread().await;
}

/// Writes every kind of log entry that clients can cause, for both versions to apply: schema changes, large
/// transactions in batches, rollbacks and deletions.
async fn write_all_kinds(grid: &Grid, gateway: usize, table: &str) {
    let mut session = grid.session(gateway);
    session.batch(&format!("CREATE TABLE {table} (id bigint PRIMARY KEY, v text)")).await.unwrap();
    let fill = format!("INSERT INTO {table} SELECT i, repeat('x', 900) || i FROM generate_series(1, 6000) AS g(i)");
    session.batch(&fill).await.unwrap();
    session.batch(&format!("BEGIN; UPDATE {table} SET v = 'gone'; ROLLBACK")).await.unwrap();
    session.batch(&format!("DELETE FROM {table} WHERE id % 3 = 0")).await.unwrap();
    session.batch(&format!("ALTER TABLE {table} ADD COLUMN w int DEFAULT 7")).await.unwrap();
    assert_eq!(session.number(&format!("SELECT sum(w) FROM {table}")).await.unwrap(), 28_000);
}

async fn upgrade_status(grid: &Grid) -> anyhow::Result<GridUpgradeReply> {
    Ok(serde_json::from_str(&grid.admin().run(&["--json", "gridUpgrade"]).await.done()?)?)
}

/// Waits until all instances are known to run this build, while the grid is still at `level`.
async fn await_finalizable(grid: &Grid, level: u32) {
    eventually("the upgrade can be finalized", SETTLE, async || {
        let status = upgrade_status(grid).await?;
        anyhow::ensure!((status.level, status.next_level) == (level, NEWEST_LEVEL), "{status:?}");
        Ok(())
    })
    .await;
}

/// The active manager may be of either version, and one of the first has no such command.
async fn assert_not_finalizable(grid: &Grid, level: u32) {
    let refused = grid.admin().run(&["gridUpgrade", "-finalize"]).await;
    assert_eq!(refused.code, 1, "{refused:?}");
    assert!(refused.err.contains("older") || refused.err.contains(&format!("feature level {level}")), "{refused:?}");
}

/// Finalizes the upgrade, and waits until every instance has recorded the new level.
async fn finalize(grid: &mut Grid) {
    let identities = [1, 2, 3].map(|number| grid.instance(number).data().join("identity"));
    eventually("the upgrade is finalized", SETTLE, async || {
        grid.admin().run(&["gridUpgrade", "-finalize"]).await.done()?;
        for path in &identities {
            let identity: serde_json::Value = serde_json::from_slice(&std::fs::read(path)?)?;
            anyhow::ensure!(identity["format"] == NEWEST_LEVEL, "{identity}");
        }
        Ok(())
    })
    .await;
}

/// A released version refuses the finalized data directory of instance 3 by its format. The instance stays stopped.
async fn assert_third_refuses(grid: &mut Grid, old: &Path) {
    let instance = grid.instance(3);
    instance.signal("TERM");
    assert!(instance.await_exit(SETTLE).await.success());
    instance.set_program(Some(old));
    grid.restart(3);
    let (ended, log) = (grid.instance(3).await_exit(SETTLE).await, grid.log_text(3));
    assert!(!ended.success() && log.contains(&format!("has format {NEWEST_LEVEL}")), "{log}");
}

/// Uses the features of level 2 through one gateway. `name` makes the objects unique.
async fn use_level_2(grid: &Grid, gateway: usize, name: &str, backups: &Path) {
    let mut session = grid.session(gateway);
    for statement in [
        format!("CREATE TABLE {name} (id serial PRIMARY KEY, parent int REFERENCES parent, n int CHECK (n > 0))"),
        format!("INSERT INTO {name} (parent, n) SELECT i, i FROM generate_series(1, 50) AS g(i)"),
        format!("CREATE UNIQUE INDEX ON {name} (n)"),
        format!("CREATE ROLE {name}"),
        format!("GRANT SELECT ON {name} TO {name}"),
        format!("BEGIN ISOLATION LEVEL READ COMMITTED; SELECT id FROM {name} FOR UPDATE SKIP LOCKED; COMMIT"),
        "SELECT pg_advisory_xact_lock(1)".to_owned(),
        "NOTIFY upgraded".to_owned(),
    ] {
        session.batch(&statement).await.unwrap_or_else(|failure| panic!("{statement}: {failure}"));
    }
    assert_eq!(session.refused(&format!("INSERT INTO {name} (n) VALUES (7)")).await, "23505");
    grid.admin().must(&format!("dbBackup demo -to {} -incremental", backups.display())).await;
}

/// Runs the queries of a fixture through every gateway, and checks that the versions agree.
async fn assert_gateways_agree(grid: &Grid, queries: &str) {
    let mut sessions = [1, 2, 3].map(|gateway| grid.session(gateway));
    for query in queries.lines() {
        let mut answers = Vec::new();
        for session in &mut sessions {
            answers.push(session.rows(query).await.unwrap_or_else(|failure| panic!("{query}: {failure}")));
        }
        assert!(!answers[0].is_empty() && answers.iter().all(|rows| *rows == answers[0]), "{query}: {answers:?}");
    }
    grid.verify().await;
}

/// Writes through one gateway, and reads that change from a replication slot through another.
async fn assert_change_is_streamed(grid: &Grid, writer: usize, reader: usize, note: &str) {
    grid.session(writer).batch(&format!("UPDATE hotel.guest SET note = '{note}' WHERE id = 5")).await.unwrap();
    let changes =
        format!("SELECT count(*) FROM pg_logical_slot_get_changes('fixture', NULL, NULL) WHERE data ~ '{note}'");
    assert_eq!(grid.session(reader).number(&changes).await.unwrap(), 1, "{note}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn a_grid_at_level_4_keeps_its_features_while_it_is_upgraded_under_load_and_back() {
    let (released, backups) = (Released::unpack(RELEASE_LEVEL_4), tempfile::tempdir().unwrap());
    let (old, backups) = (released.server(), backups.path());
    let config = "leaders_follow_load = false".to_owned();
    let mut grid = Grid::start_with(Options { program: Some(old.clone()), config, ..Options::default() }).await;
    grid.session(1).batch(ALL_KINDS).await.unwrap();
    let (before, gateways) = (contents(&grid).await, grid.gateways());
    Bank::create(&gateways, ACCOUNTS).await.unwrap();
    let bank = Bank::start_retrying(&gateways, ACCOUNTS, 2, 1, 18);

    // This version writes the definitions, and the released one uses them.
    restart_with_binary(&mut grid, 1, None).await;
    let mut session = grid.session(1);
    for statement in include_str!("../../formats/format4.sql").split_terminator(";\n") {
        session.batch(statement).await.unwrap_or_else(|failure| panic!("{statement}: {failure}"));
    }
    drop(session);
    write_format_4(&mut grid.session(2)).await;
    assert_change_is_streamed(&grid, 1, 2, "to the release").await;
    assert_change_is_streamed(&grid, 2, 1, "from the release").await;
    use_level_2(&grid, 1, "mixed", backups).await;
    assert_gateways_agree(&grid, QUERIES_4).await;
    for number in [2, 3] {
        restart_with_binary(&mut grid, number, None).await;
    }
    await_finalizable(&grid, 4).await;
    use_level_2(&grid, 2, "upgraded", backups).await;
    assert_eq!(grid.admin().with_program(&released.admin()).status("demo").await.unwrap().open, "open");

    // The released version reads what this one wrote, as a gateway, a leader and the active manager.
    restart_with_binary(&mut grid, 3, Some(&old)).await;
    assert_not_finalizable(&grid, 4).await;
    grid.admin().must("mgmtActiveSwitch localhost.instance3").await;
    use_level_2(&grid, 3, "back", backups).await;
    assert_change_is_streamed(&grid, 2, 3, "after the downgrade").await;
    grid.admin().must(&format!("dbBackup demo -to {} -verify", backups.display())).await;
    bank.progress(50).await;

    restart_with_binary(&mut grid, 3, None).await;
    finalize(&mut grid).await;
    assert_third_refuses(&mut grid, &old).await;
    grid.instance(3).set_program(None);
    grid.restart(3);
    grid.settled().await;
    grid.await_leaders_spread().await;
    assert_change_is_streamed(&grid, 3, 1, "after finalizing").await;
    assert_gateways_agree(&grid, QUERIES_4).await;
    assert_eq!(contents(&grid).await, before);
    bank.finish().await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn a_grid_at_level_3_keeps_its_features_while_it_is_upgraded_under_load_and_back() {
    let (released, backups) = (Released::unpack(RELEASE_LEVEL_3), tempfile::tempdir().unwrap());
    let (old, backups) = (released.server(), backups.path());
    let config = "leaders_follow_load = false".to_owned();
    let mut grid = Grid::start_with(Options { program: Some(old.clone()), config, ..Options::default() }).await;
    grid.session(1).batch(ALL_KINDS).await.unwrap();
    let (before, gateways) = (contents(&grid).await, grid.gateways());
    Bank::create(&gateways, ACCOUNTS).await.unwrap();
    let bank = Bank::start_retrying(&gateways, ACCOUNTS, 2, 1, 17);

    // This version writes the definitions, and the released one uses them.
    restart_with_binary(&mut grid, 1, None).await;
    let mut session = grid.session(1);
    for statement in include_str!("../../formats/format3.sql").split_terminator(";\n") {
        session.batch(statement).await.unwrap_or_else(|failure| panic!("{statement}: {failure}"));
    }
    assert_eq!(session.refused("ALTER DATABASE demo SEQUENCES ordered").await, "0A000");
    for sql in ["ALTER DATABASE demo PLACEMENT auto", "ALTER TABLE account DUPLICATE"] {
        assert_eq!(session.refused(sql).await, "0A000", "{sql}");
    }
    drop(session);
    grid.session(2).batch("CALL shop.sell(3)").await.unwrap();
    use_level_2(&grid, 1, "mixed", backups).await;
    assert_gateways_agree(&grid, QUERIES_3).await;
    for number in [2, 3] {
        restart_with_binary(&mut grid, number, None).await;
    }
    await_finalizable(&grid, 3).await;
    use_level_2(&grid, 2, "upgraded", backups).await;
    assert_eq!(grid.admin().with_program(&released.admin()).status("demo").await.unwrap().open, "open");

    restart_with_binary(&mut grid, 3, Some(&old)).await;
    assert_not_finalizable(&grid, 3).await;
    grid.admin().must("mgmtActiveSwitch localhost.instance3").await;
    use_level_2(&grid, 3, "back", backups).await;
    grid.admin().must(&format!("dbBackup demo -to {} -verify", backups.display())).await;
    bank.progress(50).await;

    restart_with_binary(&mut grid, 3, None).await;
    finalize(&mut grid).await;
    assert_third_refuses(&mut grid, &old).await;
    grid.instance(3).set_program(None);
    grid.restart(3);
    grid.settled().await;
    grid.await_leaders_spread().await;
    assert_gateways_agree(&grid, QUERIES_3).await;
    assert_eq!(contents(&grid).await, before);
    bank.finish().await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn a_grid_is_upgraded_under_load_and_back() {
    let released = Released::unpack(RELEASE_LEVEL_1);
    let old = released.server();
    // Small enough that the larger transactions are staged in batches.
    let config = "transaction_memory = \"1MiB\"".to_owned();
    let mut grid = Grid::start_with(Options { program: Some(old.clone()), config, ..Options::default() }).await;
    let gateways = grid.gateways();
    Bank::create(&gateways, ACCOUNTS).await.unwrap();
    let bank = Bank::start_retrying(&gateways, ACCOUNTS, 4, 1, 15);
    bank.progress(100).await;

    // Restarts may gather the clients at one gateway. An instance gets the key after its last run of the old version.
    let keep_spread = |grid: &mut Grid, number| grid.configure(number, "leaders_follow_load", "off");
    keep_spread(&mut grid, 1);

    // Both versions apply the same log, so every comparison of replicas checks that they agree.
    for number in 1..=3 {
        restart_with_binary(&mut grid, number, None).await;
        write_all_kinds(&grid, number % 3 + 1, &format!("kinds{number}")).await;
        bank.progress(100).await;
        grid.verify().await;
    }
    await_finalizable(&grid, 1).await;

    for new in ["CREATE INDEX ON kinds1 (w)", "CREATE SEQUENCE s", "ALTER TABLE kinds1 ADD CHECK (w > 0)"] {
        let refusal = grid.session(1).batch(new).await.unwrap_err();
        assert!(refusal.to_string().contains("needs feature level 2"), "{new}: {refusal}");
    }

    // The downgrade, on the same data.
    for number in [2, 3] {
        restart_with_binary(&mut grid, number, Some(&old)).await;
        bank.progress(100).await;
    }
    write_all_kinds(&grid, 2, "back").await;
    grid.verify().await;
    assert_not_finalizable(&grid, 1).await;

    keep_spread(&mut grid, 2);
    for number in [2, 3] {
        restart_with_binary(&mut grid, number, None).await;
    }
    finalize(&mut grid).await;
    bank.progress(100).await;
    assert_third_refuses(&mut grid, &old).await;
    keep_spread(&mut grid, 3);
    grid.instance(3).set_program(None);
    grid.restart(3);
    grid.settled().await;
    grid.await_leaders_spread().await;
    write_all_kinds(&grid, 3, "after").await;
    // The released version wrote this table.
    let mut session = grid.session(3);
    session.batch("CREATE UNIQUE INDEX ON kinds1 (right(v, 5), w)").await.unwrap();
    session.batch("ALTER TABLE back ADD FOREIGN KEY (id) REFERENCES kinds1").await.unwrap();
    assert_eq!(session.refused("INSERT INTO kinds1 VALUES (0, 'x1000')").await, "23505");
    assert_eq!(session.refused("DELETE FROM kinds1 WHERE right(v, 5) = 'x1000'").await, "23503");
    bank.finish().await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn operators_tools_of_both_versions_understand_both_grids() {
    let released = Released::unpack(RELEASE_LEVEL_1);
    let mut grid = Grid::start_with(Options { program: Some(released.server()), ..Options::default() }).await;
    for number in 1..=3 {
        for (name, tool) in [("today's", grid.admin()), ("the released", &grid.admin().with_program(&released.admin()))]
        {
            eventually(&format!("{name} tool shows a healthy grid"), SETTLE, async || {
                let health = tool.status("demo").await?.health;
                anyhow::ensure!(health == "Normal", "{health}");
                Ok(())
            })
            .await;
        }
        restart_with_binary(&mut grid, number, None).await;
        // Managers of both kinds are looked at, and none is given a command that would end an older one.
        eventually("mgmtExamine finds all well", SETTLE, async || {
            let shown = grid.admin().run(&["mgmtExamine"]).await.done()?;
            anyhow::ensure!(
                shown.contains("No action required") && shown.matches("runs an older").count() == 3 - number,
                "{shown}"
            );
            Ok(())
        })
        .await;
        assert_eq!(grid.admin().run(&["mgmtStandbyStop", "localhost.instance1"]).await.code, 1);
    }
    grid.admin().must("mgmtActiveSwitch localhost.instance2").await;
    let refused = grid.admin().run(&["mgmtStandbyStop", "localhost.instance1"]).await;
    assert!(refused.err.starts_with("Error 32: mgmtStandbyStop needs feature level 2"), "{refused:?}");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn an_instance_that_missed_the_end_of_the_upgrade_finds_the_grid_by_its_configuration() {
    let released = Released::unpack(RELEASE_LEVEL_1);
    let program = Some(released.server());
    let mut grid = Grid::start_with(Options {
        instances: 2,
        managers: Some(1),
        k: 1,
        replica_sets: 1,
        program,
        ..Options::default()
    })
    .await;
    for number in [2, 1] {
        restart_with_binary(&mut grid, number, None).await;
    }
    grid.kill(2);
    eventually("it is finalised", SETTLE, async || grid.admin().run(&["gridUpgrade", "-finalize"]).await.done()).await;
    replace_first_while_second_is_down(grid).await;
}

/// That version would ignore the home in a table's descriptor, and look for the rows in other replica sets.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn a_grid_at_level_3_refuses_a_restored_table_that_has_a_home() {
    let (released, backups) = (Released::unpack(RELEASE_LEVEL_3), tempfile::tempdir().unwrap());
    let (options, location) = (Options { instances: 1, k: 1, ..Options::default() }, backups.path().display());
    let new = Grid::start_with(options.clone()).await;
    new.session(1).batch("ALTER DATABASE demo PLACEMENT auto").await.unwrap();
    let table = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 100)";
    new.session(1).batch(table).await.unwrap();
    new.admin().must(&format!("dbBackup demo -to {location}")).await;
    new.finish().await;

    let old = Grid::start_with(Options { program: Some(released.server()), ..options }).await;
    old.admin().must(&format!("dbRestore demo -from {location} -as restored")).await;
    old.admin().must("dbOpen restored -wait").await;
    let mut session = Gateways { database: "restored".to_owned(), ..old.gateways() }.only(0);
    for sql in ["SELECT count(*) FROM t", "SELECT FROM t WHERE id = 7", "INSERT INTO t VALUES (7)"] {
        let refusal = session.batch(sql).await.unwrap_err();
        assert!(refusal.to_string().contains("unknown format"), "{sql}: {refusal}");
    }
    old.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs the released binaries"]
    async fn a_grid_at_level_2_keeps_its_features_while_it_is_upgraded_under_load_and_back() {
        let (released, backups) = (Released::unpack(RELEASE_LEVEL_2), tempfile::tempdir().unwrap());
        let (old, backups) = (released.server(), backups.path());
        let config = "transaction_memory = \"1MiB\"\nleaders_follow_load = false".to_owned();
        let mut grid = Grid::start_with(Options { program: Some(old.clone()), config, ..Options::default() }).await;
        grid.session(1).batch(ALL_KINDS).await.unwrap();
        let (before, gateways) = (contents(&grid).await, grid.gateways());
        Bank::create(&gateways, ACCOUNTS).await.unwrap();
        let bank = Bank::start_retrying(&gateways, ACCOUNTS, 2, 1, 16);

        restart_with_binary(&mut grid, 1, None).await;
        write_all_kinds(&grid, 1, "kinds").await;
        use_level_2(&grid, 1, "mixed", backups).await;
        grid.session(1).batch("CREATE TABLE plain (n numeric, a int[], v text)").await.unwrap();
        for (statement, code) in NEEDS_LEVEL_3 {
            assert_eq!(grid.session(1).refused(statement).await, code, "{statement}");
        }
        // The gateway evaluates these itself, since the other replicas could not.
        let new_filter = "SELECT count(*) FROM kinds WHERE to_jsonb(w) = '7' AND id < 1e50 AND ARRAY[w] && '{7}'";
        assert_eq!(grid.session(1).number(new_filter).await.unwrap(), 4000);
        grid.verify().await;
        for number in [2, 3] {
            restart_with_binary(&mut grid, number, None).await;
        }
        await_finalizable(&grid, 2).await;
        use_level_2(&grid, 2, "upgraded", backups).await;
        bank.progress(50).await;
        assert_eq!(grid.admin().with_program(&released.admin()).status("demo").await.unwrap().open, "open");

        // The released version reads what this one wrote, as a gateway, a leader and the active manager.
        restart_with_binary(&mut grid, 3, Some(&old)).await;
        assert_not_finalizable(&grid, 2).await;
        grid.admin().must("mgmtActiveSwitch localhost.instance3").await;
        assert_eq!(grid.session(3).number("SELECT n FROM upgraded WHERE n = 7").await.unwrap(), 7);
        use_level_2(&grid, 3, "back", backups).await;
        grid.admin().must(&format!("dbBackup demo -to {} -verify", backups.display())).await;
        grid.verify().await;

        restart_with_binary(&mut grid, 3, None).await;
        finalize(&mut grid).await;
        bank.progress(50).await;
        assert_third_refuses(&mut grid, &old).await;
        grid.instance(3).set_program(None);
        grid.restart(3);
        grid.settled().await;
        grid.await_leaders_spread().await;
        use_level_2(&grid, 3, "finalized", backups).await;
        for (statement, _) in NEEDS_LEVEL_3 {
            grid.session(1).batch(statement).await.unwrap_or_else(|failure| panic!("{statement}: {failure}"));
        }
        assert_eq!(contents(&grid).await, before);
        bank.finish().await.unwrap();
        grid.finish().await;
    }
}
