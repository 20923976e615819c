//! Management generations: a new one keeps what any instance knows, old managers can change nothing, and membership
//! changes survive kills.

use anyhow::ensure;
use quorate_proto::admin::MgmtStatusReply;
use quorate_tests::grid::{DATABASE, Grid, Options, SETTLE};
use quorate_tests::proxy::Link;
use quorate_tests::wait::eventually;

/// Waits until an instance sees these managers, all healthy, in this generation.
async fn await_managers(grid: &Grid, at: usize, generation: &str, by: &[usize]) {
    eventually(&format!("instance{at} is managed by {by:?} in era {generation}"), SETTLE, async || {
        let shown: MgmtStatusReply =
            serde_json::from_str(&grid.admin_at(at).run(&["--json", "mgmtStatus"]).await.done()?)?;
        let is_well = |number| {
            let row = shown.managers.iter().find(|row| row.instance == format!("instance{number}"));
            row.is_some_and(|row| row.message.is_empty() && row.role == row.replication_role && row.lag == 0)
        };
        ensure!(shown.era == generation && shown.managers.len() == by.len() && by.iter().all(is_well), "{shown:?}");
        Ok(())
    })
    .await;
}

async fn await_log(grid: &Grid, number: usize, text: &str) {
    eventually(&format!("instance{number} logs: {text}"), SETTLE, async || {
        ensure!(grid.log_text(number).contains(text), "not yet");
        Ok(())
    })
    .await;
}

/// Repeats a command until it succeeds, as an operator does while instances start.
async fn run_with_retries(grid: &Grid, at: usize, command: &[&str]) {
    eventually(command[0], SETTLE, async || grid.admin_at(at).run(command).await.done()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t135_a_stale_standby_undoes_nothing_and_the_old_majority_changes_nothing() {
    let mut grid =
        Grid::start_with(Options { instances: 6, managers: Some(3), dedicated: true, ..Options::default() }).await;
    let admin = grid.admin_at(4);
    admin.must("dbCreate destroyed --wait=25").await;
    let deleted = grid.add_until_up(&[1, 7]).await;
    admin.must("mgmtStandbyStart localhost.instance7").await;
    admin.must("mgmtActiveSwitch localhost.instance1").await;
    await_managers(&grid, 3, "0", &[1, 2, 3, deleted]).await;
    grid.kill(3);
    admin.must("mgmtStandbyStop localhost.instance7").await;
    admin.must("instanceDelete localhost.instance7 -apply -wait").await;
    grid.lose(deleted);
    let added = grid.add_until_up(&[1, 2, 8]).await;
    for line in ["dbUnload destroyed", "dbDestroy destroyed", "dbCreate created", "dbOpen created"] {
        admin.must(&format!("{line} --wait=25")).await;
    }
    let before = admin.display().await.unwrap();
    [1, 2].into_iter().for_each(|number| grid.kill(number));

    grid.restart(3);
    eventually("it is refused with what each knows", SETTLE, async || {
        let printed = grid.admin_at(3).run(&["mgmtActiveStart"]).await.err;
        ensure!(
            printed.starts_with("Error 40") && printed.contains("instance1 unknown") && printed.contains("instance8 "),
            "{printed}"
        );
        Ok(())
    })
    .await;
    grid.admin_at(3).must("mgmtActiveStart -force").await;
    let after = admin.display().await.unwrap();
    assert_eq!(after.databases, ["created", DATABASE]);
    assert_eq!(after.instances.iter().map(|instance| instance.number).collect::<Vec<_>>(), [1, 2, 3, 4, 5, 6, 8]);
    assert!(after.sequence > before.sequence, "{after:?}");
    await_managers(&grid, added, "1.3", &[3]).await;

    // The old majority is back while the new manager is not there.
    grid.kill(3);
    [1, 2].into_iter().for_each(|number| grid.restart(number));
    for old in [1, 2] {
        await_log(&grid, old, "no longer a management instance").await;
    }
    assert_eq!(grid.admin_at(1).run(&["dbClose", DATABASE]).await.code, 3);
    grid.restart(3);
    for old in [1, 2] {
        run_with_retries(&grid, old, &["mgmtStandbyStart"]).await;
    }
    await_managers(&grid, 1, "1.3", &[1, 2, 3]).await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_higher_generation_wins_after_a_network_partition() {
    let mut grid = Grid::start_with(Options { proxied: true, ..Options::default() }).await;
    grid.session(1).batch("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3)").await.unwrap();
    (1..=3).for_each(|number| grid.set_all_links(number, Link::Refused));
    for (side, database) in [(1, "lower"), (2, "higher")] {
        run_with_retries(&grid, side, &["mgmtActiveStart", "-force"]).await;
        grid.admin_at(side).must(&format!("dbCreate {database}")).await;
    }
    let files = grid.instance(1).data().join("elements/10001000001");
    eventually("the lower side has an element", SETTLE, async || Ok(files.metadata()?)).await;
    grid.network().heal();
    await_log(&grid, 1, "the grid does not know this element").await;
    assert!(files.exists(), "nobody has decided to destroy it");
    grid.admin_at(2).must("dbOpen higher --wait=25").await;
    await_managers(&grid, 1, "1.2", &[2]).await;
    assert_eq!(grid.admin_at(1).display().await.unwrap().databases, [DATABASE, "higher"]);
    grid.settled().await;
    assert_eq!(grid.session(3).number("SELECT count(*) FROM t").await.unwrap(), 3);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_majority_yields_and_an_instance_that_it_admitted_exits() {
    let mut grid = Grid::start_with(Options { proxied: true, ..Options::default() }).await;
    grid.admin_at(1).must("mgmtActiveSwitch").await;
    grid.admin().must("gridBalance -pause").await;
    await_managers(&grid, 3, "0", &[1, 2, 3]).await;
    grid.network().set_between(3, [1, 2, 4], Link::Refused);
    run_with_retries(&grid, 3, &["mgmtActiveStart", "-force"]).await;
    let unseen = grid.add_until_up(&[1, 2]).await;
    grid.admin_at(1).must("dbClose demo").await;
    grid.network().heal();
    assert!(!grid.instance(unseen).await_exit(SETTLE).await.success());
    await_log(&grid, unseen, "Start it with an empty data directory").await;
    grid.expect_error("Start it with an empty data directory");
    std::fs::remove_dir_all(grid.instance(unseen).data()).unwrap();
    grid.restart(unseen);
    await_managers(&grid, unseen, "1.3", &[3]).await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn manager_changes_complete_whichever_instance_is_killed() {
    let mut grid =
        Grid::start_with(Options { instances: 4, managers: Some(3), k: 1, replica_sets: 4, ..Options::default() })
            .await;
    let rounds: [(&str, &[usize]); 5] =
        [("Start", &[1]), ("Stop", &[1]), ("Start", &[4]), ("Stop", &[4]), ("Start", &[1, 2, 3, 4])];
    for (change, victims) in rounds {
        run_with_retries(&grid, 1, &["mgmtActiveSwitch"]).await;
        let (admin, command) = (grid.admin_at(1), format!("mgmtStandby{change}"));
        let request_count = async || admin.must("gridEvents --last 1000").await.matches("instance4 is to ").count();
        let before = request_count().await;
        let recorded = eventually("the wish is recorded", SETTLE, async || {
            ensure!(request_count().await > before, "not yet");
            Ok(())
        });
        let line = format!("{command} localhost.instance4");
        // The operator's tool is ended too.
        tokio::select! {
            _ = admin.must(&line) => {}
            () = recorded => {}
        }
        victims.iter().for_each(|victim| grid.kill(*victim));
        victims.iter().for_each(|victim| grid.restart(*victim));
        await_managers(&grid, 4, "0", if change == "Start" { &[1, 2, 3, 4] } else { &[1, 2, 3] }).await;
    }
    // An instance that was down finds a manager that is new to it, even without its stored desired state.
    run_with_retries(&grid, 4, &["mgmtActiveSwitch"]).await;
    grid.kill(1);
    std::fs::remove_file(grid.instance(1).data().join("orders")).unwrap();
    for initial_manager in 1..=3 {
        grid.admin_at(4).must(&format!("mgmtStandbyStop localhost.instance{initial_manager}")).await;
    }
    grid.restart(1);
    await_log(&grid, 1, "no longer a management instance").await;
    grid.finish().await;
}
