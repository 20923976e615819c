//! Replica sets are lost permanently: the others keep serving, and the remaining data is consistent. `screens` tests
//! the operator's view.

use std::collections::BTreeSet;

use anyhow::ensure;
use quorate_tests::check::bank::Bank;
use quorate_tests::grid::{DATABASE, Grid, Options, SETTLE};
use quorate_tests::wait::eventually;

use crate::distribution::{ALL_KINDS, assert_admin_refused, await_map};
use crate::lifecycle::{await_status, count};

/// The command that `dbStatus` names for a loss, once it does.
pub(super) async fn last_resort_command(grid: &Grid) -> String {
    eventually("dbStatus names the last resort", SETTLE, async || {
        let steps = grid.status().await?.next_steps;
        let named = steps
            .iter()
            .find_map(|step| step.strip_prefix("if the missing copies are permanently lost: quorate-admin "));
        named.map(str::to_owned).ok_or_else(|| anyhow::anyhow!("{steps:?}"))
    })
    .await
}

async fn numbers(grid: &Grid, gateway: usize, query: &str) -> BTreeSet<i64> {
    let rows = grid.session(gateway).rows(query).await.unwrap();
    rows.iter().map(|row| row[0].as_ref().unwrap().parse().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn t43_t67_t91_t92_t98_t100_t101_the_others_serve_before_and_after_an_eviction() {
    let mut grid = Grid::start_with(Options { managers: Some(1), k: 1, ..Options::default() }).await;
    let mut session = grid.session(1);
    session.batch(ALL_KINDS).await.unwrap();
    grid.kill(3);
    let command = last_resort_command(&grid).await;
    assert_eq!(session.refused("SELECT count(*) FROM parent").await, "58000");

    let mut psql = tokio::process::Command::new(quorate_tests::instance::program("quorate"));
    psql.args(["sql", "-qAt", &format!("postgres://127.0.0.1:{}/demo", grid.instance(2).sql_port)]);
    let printed =
        psql.args(["-c", "SET partial_results = on", "-c", "SELECT count(*) FROM parent"]).output().await.unwrap();
    let set = command.split(' ').skip_while(|word| *word != "-only").nth(1).unwrap();
    let notice = format!("NOTICE:  the result is partial: replica set {set} is down\n");
    assert_eq!(String::from_utf8_lossy(&printed.stderr), notice);
    let parents = numbers(&grid, 1, "SET partial_results = on; SELECT id FROM parent").await;
    let children = numbers(&grid, 2, "SET partial_results = on; SELECT parent FROM child ORDER BY id").await;
    assert!(
        (150..250).contains(&parents.len())
            && String::from_utf8_lossy(&printed.stdout).trim() == parents.len().to_string()
    );
    session.batch("SET partial_results = on").await.unwrap();
    let by_email: Vec<String> = (1..=30).map(|id| format!("'{id}@x'")).collect();
    let found = session.rows(&format!("SELECT id FROM parent WHERE email IN ({})", by_email.join(", "))).await.unwrap();
    assert!((1..27).contains(&found.len()), "{found:?}");
    assert_eq!(session.number("SELECT count(*) FROM kind").await.unwrap(), 5);
    assert_eq!(session.refused("DELETE FROM heap").await, "58000", "only queries go on without a set");

    assert_admin_refused(&grid, &command, "Not confirmed").await;
    let kept = parents.first().unwrap();
    let reader = async {
        while grid.status().await.unwrap().health != "Normal" {
            assert_eq!(session.number(&format!("SELECT id FROM parent WHERE id = {kept}")).await.unwrap(), *kept);
        }
    };
    let confirmed = format!("{command} -yes");
    tokio::join!(grid.admin().must(&confirmed), reader);
    assert_eq!(numbers(&grid, 2, "SELECT id FROM parent").await, parents);
    grid.verify().await;
    let mut session = grid.session(2);
    for id in (1..=30).filter(|id| id % 10 > 0) {
        let inserted = session.batch(&format!("INSERT INTO parent (email) VALUES ('{id}@x')")).await;
        assert_eq!(inserted.is_ok(), !parents.contains(&id), "{id}: {inserted:?}");
    }
    assert_eq!(session.number("SELECT count(*) FROM parent WHERE kind IS NULL AND id <= 300").await.unwrap(), 0);

    let orphans = children.difference(&parents).count();
    let listed = grid.admin().run(&["dbVerify", "demo", "-orphans"]).await;
    assert!(listed.code == 1 && listed.out.contains(&format!(": {orphans} found without a parent")), "{}", listed.out);
    grid.admin().must("dbVerify demo -orphans -delete").await;
    assert_eq!(numbers(&grid, 1, "SELECT parent FROM child").await, &children & &parents);

    grid.restart(3);
    let freeing = await_status(&grid, DATABASE, "its files can go", |status| {
        status.next_steps.iter().any(|step| step.contains("dbDestroy"))
    })
    .await;
    let step = freeing.next_steps.iter().find(|step| step.contains("dbDestroy")).unwrap();
    grid.admin().must(&format!("{} -wait", step.split_once("quorate-admin ").unwrap().1)).await;
    grid.admin().must("dbDistribute demo -add localhost.instance3 -apply").await;
    assert_eq!(numbers(&grid, 3, "SELECT parent FROM child").await, &children & &parents);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t51_t94_t95_t99_a_set_that_works_is_evicted_and_replaced_on_request() {
    let failpoints = (1..=4).map(|number| (number, "element.close=hold".to_owned())).collect();
    let options = Options { instances: 4, managers: Some(1), k: 2, replica_sets: 2, failpoints, ..Options::default() };
    let mut grid = Grid::start_with(options).await;
    grid.session(1).batch(ALL_KINDS).await.unwrap();
    let entries = await_map(&grid, "it is shown", |_| true).await.map;
    let of = |set| entries.iter().filter(move |entry| entry.replica_set == set && entry.data_space_group > 0);
    let [going, staying] =
        [2, 1].map(|set| of(set).map(|entry| format!("localhost.{}", entry.instance)).collect::<Vec<_>>());
    assert_admin_refused(&grid, &format!("dbDistribute demo -evict {} -apply -yes", going[0]), "Error 47").await;
    let both =
        format!("-evict {} -replaceWith {} -evict {} -replaceWith {}", going[0], staying[0], going[1], staying[1]);
    grid.admin().must(&format!("dbDistribute demo {both} -only 2 -apply -yes -nowait")).await;
    await_status(&grid, DATABASE, "all are leaving memory", |status| count(status, "evicted (unloading)") == 3).await;
    (1..=4).for_each(|number| grid.kill(number));
    (1..=4).for_each(|number| grid.restart(number));
    await_map(&grid, "it is recovered", |reply| reply.goal == 0).await;
    await_status(&grid, DATABASE, "all have left memory", |status| count(status, "evicted") == 3).await;
    let events = grid.admin().must("gridEvents --last 200").await;
    let places = ["evicted (loaded)", "evicted (unloading)"].map(|status| events.find(status));
    assert!(places[0].is_some() && places[0] < places[1], "{events}");
    grid.settled().await;
    assert!((100..200).contains(&grid.session(3).number("SELECT count(*) FROM parent").await.unwrap()));
    assert_eq!(grid.status().await.unwrap().replica_sets.len(), 2);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t52_a_lagging_copy_waits_for_the_others_or_is_revived_despite_kills() {
    let options = Options { instances: 4, managers: Some(1), dedicated: true, replica_sets: 2, ..Options::default() };
    let mut grid = Grid::start_with(options).await;
    Bank::create(&grid.gateways(), 100).await.unwrap();
    grid.kill(2);
    grid.session(3).batch("CREATE TABLE later (id int); INSERT INTO later VALUES (1)").await.unwrap();
    (3..=4).for_each(|number| grid.kill(number));
    grid.restart(2);
    await_status(&grid, DATABASE, "the older copies wait", |status| count(status, "waiting for seed") == 2).await;
    (3..=4).for_each(|number| grid.restart(number));
    grid.settled().await;
    assert_eq!(grid.session(2).number("SELECT count(*) FROM later").await.unwrap(), 1);

    // In the middle of commits; and the survivor dies while the first set is founded from it.
    let bank = Bank::start(&grid.gateways(), 100, 4, 0, 52);
    bank.progress(100).await;
    (2..=4).for_each(|number| grid.kill(number));
    drop(bank);
    grid.restart_with(2, &["element.while_creating=exit".to_owned()]);
    let command = last_resort_command(&grid).await;
    eventually("it is accepted", SETTLE, async || {
        grid.admin().run(&["dbRevive", "demo", "-yes", "-nowait"]).await.done()
    })
    .await;
    grid.instance(2).await_exit(SETTLE).await;
    grid.kill(1);
    (1..=2).for_each(|number| grid.restart(number));
    eventually("its repetition follows it", SETTLE, async || {
        let ended = grid.admin().run(&["dbRevive", "demo", "-yes"]).await;
        ensure!(ended.code == 0 || ended.err.starts_with("Error 51"), "{command}: {}", ended.err);
        Ok(())
    })
    .await;
    await_map(&grid, "it is recovered", |reply| reply.goal == 0).await;
    let mut session = grid.session(2);
    assert_eq!(session.number("SELECT count(*) FROM account").await.unwrap(), 100);
    session.batch("UPDATE account SET balance = 0; ALTER TABLE later ADD note text").await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reviving_a_lagging_copy_damages_no_other_set_and_reports_the_missed_changes() {
    let options = Options { instances: 7, managers: Some(1), dedicated: true, replica_sets: 2, ..Options::default() };
    let mut grid = Grid::start_with(options).await;
    let entries = await_map(&grid, "it is shown", |_| true).await.map;
    let hosts = |set| -> Vec<usize> {
        let of_set = entries.iter().filter(|entry| entry.replica_set == set);
        of_set.map(|entry| entry.instance.trim_start_matches("instance").parse().unwrap()).collect()
    };
    let (first, second) = (hosts(1), hosts(2));
    let mut session = grid.session(first[0]);
    let tables = "CREATE TABLE kind (id int PRIMARY KEY) DUPLICATE; CREATE TABLE wide (id int PRIMARY KEY, v int); \
        CREATE TABLE sparse (id int PRIMARY KEY, v int); INSERT INTO sparse SELECT generate_series(1, 40)";
    session.batch(tables).await.unwrap();
    grid.verify().await;
    grid.kill(second[0]);
    grid.kill(first[1]);
    session.batch("ALTER TABLE wide ALTER v TYPE text").await.unwrap();
    session.batch("UPDATE sparse SET v = 1; ALTER TABLE sparse ALTER v SET NOT NULL").await.unwrap();
    session.batch("INSERT INTO kind SELECT generate_series(1, 10)").await.unwrap();
    assert_eq!(session.number("BEGIN READ ONLY; SELECT count(*) FROM kind").await.unwrap(), 10);
    [first[2], second[1], second[2]].into_iter().for_each(|number| grid.kill(number));
    grid.restart(second[0]);
    let printed = eventually("both sets are revived", SETTLE, async || {
        let planned = grid.admin().run(&["dbRevive", "demo", "-dryRun"]).await.done()?;
        ensure!(planned.matches("survives").count() == 2, "{planned}");
        Ok(planned + &grid.admin().run(&["dbRevive", "demo", "-yes"]).await.done()?)
    })
    .await;
    assert_eq!(printed.matches("also lacks").count(), 1, "{printed}");
    assert!(
        printed.contains("share of the rows of table \"wide\"")
            && printed.contains("NOT NULL of column \"v\" is violated"),
        "{printed}"
    );
    assert_eq!(grid.session(second[0]).number("SELECT count(*) FROM kind").await.unwrap(), 10);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loss_is_counted_by_the_stored_map_and_makes_no_commit_look_aborted() {
    let options = Options { instances: 2, managers: Some(1), k: 1, replica_sets: 1, ..Options::default() };
    let mut grid = Grid::start_with(options).await;
    let mut session = grid.session(1);
    session.batch("CREATE TABLE pay (id int PRIMARY KEY, txid bigint)").await.unwrap();
    for id in 0..40 {
        let tenant = format!(
            "CREATE TABLE ten{id} (id serial PRIMARY KEY); CREATE TABLE of{id} (id int PRIMARY KEY, ten int REFERENCES ten{id}); \
             INSERT INTO ten{id} VALUES (setval('ten{id}_id_seq', 50000 + {id})); INSERT INTO of{id} SELECT generate_series(1, 9), 50000 + {id}"
        );
        session.batch(&tenant).await.unwrap();
    }

    // The new set dies after the switch, and management knows nothing of that.
    grid.kill(1);
    grid.restart_with(1, &["distribution.reached=hold".to_owned()]);
    grid.settled().await;
    grid.admin().must("dbDistribute demo -add localhost.instance2 -apply -nowait").await;
    await_map(&grid, "the slots have moved", |reply| reply.state == "finishing").await;
    // Some of these are stored only in the new set.
    let mut session = grid.session(1);
    for id in 0..100 {
        session.batch(&format!("INSERT INTO pay VALUES ({id}, txid_current())")).await.unwrap();
    }
    let txids = numbers(&grid, 1, "SELECT txid FROM pay").await;
    (1..=2).for_each(|number| grid.kill(number));
    grid.restart(1);
    let command = last_resort_command(&grid).await;
    grid.admin().must("dbDistribute demo -cancel -nowait").await;
    eventually("the slots are counted", SETTLE, async || {
        let printed =
            grid.admin().run(&command.replace("-apply", "-dryRun").split(' ').collect::<Vec<_>>()).await.done()?;
        ensure!(printed.contains("(2048 of 4096 slots"), "{printed}");
        Ok(())
    })
    .await;
    grid.admin().must(&format!("{command} -yes")).await;

    let (mut session, mut answers) = (grid.session(1), BTreeSet::new());
    for txid in txids {
        answers.insert(session.value(&format!("SELECT coalesce(txid_status({txid}), 'unknown')")).await.unwrap());
    }
    assert_eq!(answers, ["committed", "unknown"].map(str::to_owned).into());
    for id in 0..40 {
        assert!(
            session.number(&format!("INSERT INTO ten{id} DEFAULT VALUES RETURNING id")).await.unwrap() > 50_000 + id
        );
    }
    let mut aborted = Vec::new();
    for _ in 0..10 {
        aborted.push(session.number("BEGIN; SELECT txid_current()").await.unwrap());
        session.batch("ROLLBACK").await.unwrap();
    }
    for txid in aborted {
        eventually("later ones are told", SETTLE, async || {
            ensure!(grid.session(1).value(&format!("SELECT txid_status({txid})")).await? == "aborted");
            Ok(())
        })
        .await;
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t105_a_set_that_lost_all_files_is_recreated_by_the_advised_command() {
    let mut grid =
        Grid::start_with(Options { instances: 2, managers: Some(1), k: 1, replica_sets: 2, ..Options::default() })
            .await;
    grid.session(1).batch(ALL_KINDS).await.unwrap();
    // Enough sequences that some have their counters in the lost set.
    for n in 0..24 {
        let invoices =
            format!("CREATE SEQUENCE s{n}; CREATE TABLE invoice{n} (code text DEFAULT 'I' || nextval('s{n}'))");
        grid.session(1).batch(&invoices).await.unwrap();
        grid.session(2).batch(&format!("INSERT INTO invoice{n} DEFAULT VALUES")).await.unwrap();
    }
    crate::sequence_losses::await_bounds(&grid, "dbDistribute demo -evict localhost.instance2").await;
    grid.kill(2);
    grid.expect_error("load failed");
    std::fs::remove_dir_all(grid.instance(2).data().join("elements/2")).unwrap();
    grid.restart(2);
    await_status(&grid, DATABASE, "loading fails", |status| count(status, "load failed") == 1).await;
    assert_admin_refused(&grid, "dbRevive demo -yes", "Error 52").await;
    let command = last_resort_command(&grid).await.replace(" -only", " -replaceWith localhost.instance2 -only");
    let printed = grid.admin().must(&format!("{command} -yes")).await;
    assert!(!printed.contains("setval"), "{printed}");
    for n in 0..24 {
        assert!(grid.session(2).number(&format!("SELECT nextval('s{n}')")).await.unwrap() > 1, "s{n} repeats");
    }
    assert_eq!(grid.session(2).number("SELECT count(*) FROM kind").await.unwrap(), 5);
    grid.session(2).batch("INSERT INTO parent (kind) SELECT 1 FROM generate_series(1, 50)").await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retried_removal_does_not_hit_a_renumbered_replica_set() {
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 7, ..Options::default() }).await;
    let sets = async || grid.status().await.unwrap().replica_sets.len();
    let [remove, evict] =
        ["remove", "evict"].map(|verb| format!("dbDistribute demo -{verb} localhost.instance1 -only 1 -apply -yes"));
    for (command, left) in [(&remove, 6), (&evict, 5)] {
        grid.admin().must(command).await;
        grid.admin().must(&format!("dbDistribute demo -replicaSets {left} -apply")).await;
        assert_admin_refused(&grid, command, "Error 56").await;
        assert_eq!(sets().await, left);
    }
    assert_admin_refused(&grid, &remove, "Error 56").await;
    grid.admin().must("dbDistribute demo -reset").await;
    grid.admin().must("dbDistribute demo -evict localhost.instance1 -only 2").await;
    grid.admin().must(&evict).await;
    assert_admin_refused(&grid, &evict, "Error 56").await;
    assert_eq!(sets().await, 3);

    // A command that waits for a removal reports it if an eviction rolls that removal back.
    crate::topology::fill(&grid, "t", 24_000).await;
    grid.admin().must("dbDistribute demo -reset -bandwidth 1").await;
    let evicts = async {
        await_map(&grid, "rows are copied", |reply| reply.state == "copying rows").await;
        grid.admin().must("dbDistribute demo -pause").await;
        grid.admin().must(&evict.replace("-only 1", "-only 3")).await
    };
    let words: Vec<&str> = remove.split(' ').collect();
    let (removal, _) = tokio::join!(grid.admin().run(&words), evicts);
    assert_eq!((removal.code, removal.out.as_str(), sets().await), (1, "Distribution map Rolled Back\n", 2));
    let freed = grid.admin().must("dbDestroy demo -instance localhost.instance1 -wait").await;
    assert!(!freed.contains("demo is destroyed"), "{freed}");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t26_a_cpu_starved_host_loses_no_element_under_load() {
    let mut grid = Grid::start().await;
    let mut gateways = grid.gateways();
    gateways.ports.truncate(2);
    Bank::create(&gateways, 500).await.unwrap();
    let bank = Bank::start(&gateways, 500, 2, 1, 26);
    // A hundredth of a processor.
    for (signal, lasts) in [("STOP", 990), ("CONT", 10)].repeat(5) {
        grid.instance(3).signal(signal);
        tokio::time::sleep(std::time::Duration::from_millis(lasts)).await;
    }
    bank.progress(20).await;
    let states = bank.finish().await.unwrap().states.lock().unwrap().clone();
    assert!(states.iter().all(|state| state == "40001"), "{states:?}");
    grid.settled().await;
    assert!(grid.status().await.unwrap().elements.iter().map(|element| element.number).eq(1..=9));
    grid.finish().await;
}
