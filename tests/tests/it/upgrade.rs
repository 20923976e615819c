//! A grid of released programs becomes one of today's, instance by instance, under load; until that is finalised there is a way back.

use std::path::Path;

use quorate_tests::check::bank::Bank;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::released::Released;
use quorate_tests::wait::eventually;

use crate::topology::second_returns_among_strangers;

/// The first release; it knows no feature levels.
const FIRST: &str = "496a7fb";
const ACCOUNTS: i64 = 60;

/// Ends an instance as an operator would, and starts it with another program.
async fn change_program(grid: &mut Grid, number: usize, program: Option<&Path>) {
    let up_since = async |grid: &Grid| {
        let (known, name) = (grid.admin().display().await?.instances, format!("instance{number}"));
        anyhow::Ok(known.iter().find(|it| it.name == name && it.up).map(|it| it.since_ms))
    };
    let before = eventually("the grid is shown", SETTLE, async || up_since(grid).await).await;
    let instance = grid.instance(number);
    instance.signal("TERM");
    assert!(instance.ended(SETTLE).await.success(), "instance{number} stops cleanly");
    instance.set_program(program);
    grid.restart(number);
    // A sole manager has nobody to record its stop: until its first report it shows its elements as they were.
    eventually("the new start is recorded", SETTLE, async || {
        anyhow::ensure!(up_since(grid).await?.is_some_and(|since| Some(since) != before));
        Ok(())
    })
    .await;
    grid.settled().await;
    grid.leaders_spread().await;
}

/// Everything that clients can bring into the log of a replica set, so that programs of both kinds apply it: schema changes, large transactions in batches,
/// transactions that are taken back, rows that are deleted.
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

#[tokio::test(flavor = "multi_thread")]
async fn a_grid_is_upgraded_under_load_and_back() {
    let Some(released) = Released::unpack(FIRST) else { return };
    let old = released.server();
    // So little that the larger transactions are sent ahead in batches.
    let config = "transaction_memory = \"1MiB\"".to_owned();
    let mut grid = Grid::start_with(Options { program: Some(old.clone()), config, ..Options::default() }).await;
    let gateways = grid.gateways();
    Bank::create(&gateways, ACCOUNTS).await.unwrap();
    let bank = Bank::start_persistent(&gateways, ACCOUNTS, 4, 1, 15);
    bank.progress(100).await;

    // Restarts may gather the clients at one gateway. An instance gets the key when it has run the old program for the last time.
    let keep_spread = |grid: &mut Grid, number| grid.configure(number, "leaders_follow_load", "off");
    keep_spread(&mut grid, 1);

    // One log, applied by both programs: every comparison of replicas checks that they do the same.
    for number in 1..=3 {
        change_program(&mut grid, number, None).await;
        write_all_kinds(&grid, number % 3 + 1, &format!("kinds{number}")).await;
        bank.progress(100).await;
        grid.verify().await;
    }
    eventually("the upgrade can be finalised", SETTLE, async || {
        let shown = grid.admin().run(&["gridUpgrade"]).await.done()?;
        anyhow::ensure!(shown.contains("feature level 1") && shown.contains("can be finalised"), "{shown}");
        Ok(())
    })
    .await;

    for new in ["CREATE INDEX ON kinds1 (w)", "CREATE SEQUENCE s", "ALTER TABLE kinds1 ADD CHECK (w > 0)"] {
        let refusal = grid.session(1).batch(new).await.unwrap_err();
        assert!(refusal.to_string().contains("needs feature level 2"), "{new}: {refusal}");
    }

    // The way back, which leads over the same data.
    for number in [2, 3] {
        change_program(&mut grid, number, Some(&old)).await;
        bank.progress(100).await;
    }
    write_all_kinds(&grid, 2, "back").await;
    grid.verify().await;
    let refused = grid.admin().run(&["gridUpgrade", "-finalize"]).await;
    assert_eq!(refused.code, 1, "{refused:?}");
    assert!(refused.err.contains("older program") || refused.err.contains("feature level 1"), "{refused:?}");

    keep_spread(&mut grid, 2);
    for number in [2, 3] {
        change_program(&mut grid, number, None).await;
    }
    eventually("the upgrade is finalised", SETTLE, async || {
        let shown = grid.admin().run(&["gridUpgrade", "-finalize"]).await.done()?;
        anyhow::ensure!(shown.contains("works at feature level 2"), "{shown}");
        Ok(())
    })
    .await;
    bank.progress(100).await;
    let identity = grid.instance(3).data().join("identity");
    eventually("instance3 knows the level", SETTLE, async || {
        anyhow::ensure!(std::fs::read_to_string(&identity)?.contains("\"format\": 2"), "not yet");
        Ok(())
    })
    .await;

    // An older program finds data that is not for it, says so, and leaves it as it is.
    let instance = grid.instance(3);
    instance.signal("TERM");
    assert!(instance.ended(SETTLE).await.success());
    instance.set_program(Some(&old));
    grid.restart(3);
    let ended = grid.instance(3).ended(SETTLE).await;
    assert!(
        !ended.success() && grid.log_text(3).contains("has format 2; this program reads 1"),
        "{}",
        grid.log_text(3)
    );
    keep_spread(&mut grid, 3);
    grid.instance(3).set_program(None);
    grid.restart(3);
    grid.settled().await;
    grid.leaders_spread().await;
    write_all_kinds(&grid, 3, "after").await;
    // The released program wrote this table.
    let mut session = grid.session(3);
    session.batch("CREATE UNIQUE INDEX ON kinds1 (right(v, 5), w)").await.unwrap();
    session.batch("ALTER TABLE back ADD FOREIGN KEY (id) REFERENCES kinds1").await.unwrap();
    assert_eq!(session.refused("INSERT INTO kinds1 VALUES (0, 'x1000')").await, "23505");
    assert_eq!(session.refused("DELETE FROM kinds1 WHERE right(v, 5) = 'x1000'").await, "23503");
    bank.finish().await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_tools_of_both_versions_understand_both_grids() {
    let Some(released) = Released::unpack(FIRST) else { return };
    let mut grid = Grid::start_with(Options { program: Some(released.server()), ..Options::default() }).await;
    for number in 1..=3 {
        for (name, tool) in [("today's", grid.admin()), ("the released", &grid.admin().using(&released.admin()))] {
            eventually(&format!("{name} tool shows a healthy grid"), SETTLE, async || {
                let health = tool.status("demo").await?.health;
                anyhow::ensure!(health == "Normal", "{health}");
                Ok(())
            })
            .await;
        }
        change_program(&mut grid, number, None).await;
        // Managers of both kinds are looked at, and none is given a command that would end an older one.
        eventually("mgmtExamine finds all well", SETTLE, async || {
            let shown = grid.admin().run(&["mgmtExamine"]).await.done()?;
            anyhow::ensure!(
                shown.contains("No action required") && shown.matches("older program").count() == 3 - number,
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
async fn an_instance_that_missed_the_end_of_the_upgrade_finds_the_grid_by_its_configuration() {
    let Some(released) = Released::unpack(FIRST) else { return };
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
        change_program(&mut grid, number, None).await;
    }
    grid.kill(2);
    eventually("it is finalised", SETTLE, async || grid.admin().run(&["gridUpgrade", "-finalize"]).await.done()).await;
    second_returns_among_strangers(grid).await;
}
