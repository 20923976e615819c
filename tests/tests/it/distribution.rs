//! The number of replica sets changes while the database serves, even if instances are killed meanwhile.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::future::join_all;
use quorate_proto::admin::DbDistributeReply;
use quorate_tests::check::bank::Bank;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::wait::{Stalls, eventually};

use crate::topology::fill;

pub(super) async fn await_map(
    grid: &Grid,
    what: &str,
    holds: impl Fn(&DbDistributeReply) -> bool,
) -> DbDistributeReply {
    eventually(what, 2 * SETTLE, async || {
        let reply =
            serde_json::from_str(&grid.admin().run(&["--json", "dbDistribute", "demo", "-list"]).await.done()?)?;
        ensure!(holds(&reply), "{reply:?}");
        Ok(reply)
    })
    .await
}

pub(super) async fn assert_admin_refused(grid: &Grid, line: &str, expected_text: &str) {
    let ended = grid.admin().run(&line.split(' ').collect::<Vec<_>>()).await;
    assert!(ended.code == 1 && ended.err.contains(expected_text), "{line}: {}{}", ended.out, ended.err);
}

/// The rows that each set owns of a table, as an eviction would count them.
pub(super) async fn rows_per_set(grid: &Grid, table: &str) -> Vec<u64> {
    let (mut rows, entries) = (Vec::new(), await_map(grid, "it is at rest", |reply| reply.goal == 0).await.map);
    for set in entries.iter().map(|entry| entry.replica_set).filter(|set| *set > 0).collect::<BTreeSet<_>>() {
        let copies = entries.iter().filter(|entry| entry.replica_set == set);
        let hosts: String = copies.map(|entry| format!(" -evict {}.{}", entry.host, entry.instance)).collect();
        let printed = grid.admin().must(&format!("--json dbDistribute demo{hosts} -only {set} -dryRun")).await;
        let tables = serde_json::from_str::<DbDistributeReply>(&printed).unwrap().loss.unwrap().tables;
        rows.push(tables.iter().find(|counted| counted.table == table).unwrap().rows);
    }
    rows
}

/// Tables of every kind, with rows and entries in all sets.
pub(super) const ALL_KINDS: &str = "
    CREATE TABLE kind (id int PRIMARY KEY, name text UNIQUE) DUPLICATE;
    CREATE TABLE parent (id serial PRIMARY KEY, email text UNIQUE, kind int REFERENCES kind);
    CREATE TABLE child (id int, parent int REFERENCES parent, note text, PRIMARY KEY (id, parent)) DISTRIBUTE BY HASH (id);
    CREATE INDEX ON child (note);
    CREATE TABLE heap (n int);
    INSERT INTO kind SELECT i, 'kind ' || i FROM generate_series(0, 4) AS g(i);
    INSERT INTO parent SELECT i, CASE WHEN i % 10 > 0 THEN i || '@x' END, i % 5 FROM generate_series(1, 300) AS g(i);
    SELECT setval('parent_id_seq', 300);
    INSERT INTO child SELECT i + 1000, i, 'note ' || i % 7 FROM generate_series(1, 300) AS g(i);
    INSERT INTO heap SELECT generate_series(1, 300)";

/// The contents of those tables, read through the gateways in turn.
pub(super) async fn contents(grid: &Grid) -> Vec<Vec<Vec<Option<String>>>> {
    let mut answers = Vec::new();
    for (number, query) in (1..=3).cycle().zip([
        "SELECT count(*), sum(id), count(email) FROM parent",
        "SELECT id FROM parent ORDER BY id DESC LIMIT 3",
        "SELECT id FROM parent WHERE email = '77@x'",
        "SELECT count(*), sum(parent) FROM child WHERE note = 'note 3'",
        "SELECT name, count(*) FROM kind JOIN parent ON kind = kind.id JOIN child ON parent = parent.id GROUP BY 1 ORDER BY 1",
        "SELECT count(*), sum(n) FROM heap",
    ]) {
        answers.push(grid.session(number).rows(query).await.unwrap());
    }
    answers
}

#[tokio::test(flavor = "multi_thread")]
async fn t29_t30_t33_t34_t35_t37_a_distribution_moves_all_data_and_can_be_paused_and_cancelled() {
    let grid = Grid::start_with(Options { replica_sets: 2, ..Options::default() }).await;
    let (admin, mut session, mut block) = (grid.admin(), grid.session(1), grid.session(2));
    session.batch(ALL_KINDS).await.unwrap();
    fill(&grid, "t", 24_000).await;
    session.batch("CREATE TABLE price (amount numeric(10, 2) UNIQUE)").await.unwrap();
    let committed = session.number("SELECT txid_current()").await.unwrap();
    block.batch("BEGIN").await.unwrap();
    let aborted = block.number("SELECT txid_current()").await.unwrap();
    block.batch("ROLLBACK; BEGIN; INSERT INTO heap VALUES (0)").await.unwrap();
    let before = contents(&grid).await;
    assert!(admin.must("dbDistribute demo -resync").await.contains("No DbDistribute is currently in progress"));
    assert!(admin.must("dbDistribute demo -replicaSets 2 -apply").await.contains("already matches the request"));

    let copying = |reply: &DbDistributeReply| reply.rows_done > 0 && reply.seconds_left.is_some();
    admin.must("dbDistribute demo -bandwidth 1 -replicaSets 5 -apply -nowait").await;
    await_map(&grid, "rows are copied", copying).await;
    admin.must("dbDistribute demo -pause").await;
    assert_admin_refused(&grid, "dbDistribute demo -replicaSets 3 -apply", "Error 44").await;
    assert_admin_refused(&grid, "dbDistribute demo -reset", "Error 44").await;
    admin.must("dbDistribute demo -replicaSets 5 -apply -nowait").await;
    assert!(grid.status().await.unwrap().next_steps.iter().any(|step| step.ends_with("dbDistribute demo -resume")));
    assert_eq!(block.refused("COMMIT").await, "40001");
    assert_eq!(contents(&grid).await, before);
    assert_eq!(session.refused("INSERT INTO parent (email) VALUES ('77@x')").await, "23505");
    assert!(admin.must("dbDistribute demo -resync").await.contains("Distribution map Rolled Back"));
    assert_eq!(rows_per_set(&grid, "parent").await.iter().sum::<u64>(), 300);

    // The command that waits for the change reports that it was rolled back.
    let cancels = async {
        await_map(&grid, "rows are copied", copying).await;
        admin.must("dbDistribute demo -cancel").await
    };
    let (applied, _) = tokio::join!(admin.run(&["dbDistribute", "demo", "-replicaSets", "4", "-apply"]), cancels);
    assert!(applied.code == 1 && applied.out.contains("Rolled Back"), "{}{}", applied.out, applied.err);

    admin.must("dbDistribute demo -replicaSets 5 -apply -nowait").await;
    await_map(&grid, "rows are copied", copying).await;
    let (resync, ()) = tokio::join!(admin.must("dbDistribute demo -resync"), async {
        let changes = "CREATE INDEX ON heap (n); ALTER TABLE heap ALTER n TYPE bigint; CREATE TABLE late (id int, u int UNIQUE); \
            INSERT INTO late SELECT i, i FROM generate_series(1, 50) AS g(i); ALTER TABLE late ADD PRIMARY KEY (id); \
            ALTER TABLE price ALTER amount TYPE numeric; INSERT INTO price SELECT i + 0.001 FROM generate_series(1, 50) AS g(i)";
        session.batch(changes).await.unwrap();
    });
    assert!(resync.contains("Distribute is still in progress"), "{resync}");
    admin.must("dbDistribute demo -pause").await;
    admin.must("dbDistribute demo -resume -bandwidth 0 -wait").await;
    for sets in [5, 1, 3] {
        admin.must(&format!("dbDistribute demo -replicaSets {sets} -apply")).await;
        assert_eq!(contents(&grid).await, before, "{sets} sets");
        assert_eq!(grid.session(3).number("SELECT count(*) FROM late").await.unwrap(), 50);
        for (txid, status) in [(committed, "committed"), (aborted, "aborted")] {
            eventually(status, SETTLE, async || {
                ensure!(grid.session(3).value(&format!("SELECT txid_status({txid})")).await? == status);
                Ok(())
            })
            .await;
        }
        grid.verify().await;
        session.batch("DROP TABLE IF EXISTS t").await.unwrap();
    }
    assert!(grid.session(3).number("INSERT INTO parent (kind) VALUES (1) RETURNING id").await.unwrap() > 300);
    assert!(admin.must("dbVerify demo -orphans").await.contains("Every child row has its parent"));
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t31_t32_a_distribution_completes_whichever_instance_is_killed_under_load() {
    let mut grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    Bank::create(&grid.gateways(), 3000).await.unwrap();
    let bank = Bank::start(&grid.gateways(), 3000, 2, 1, 19);
    let steps = ["changing the map", "copying rows", "deleting rows", "beginning"];
    for (round, (sets, step)) in [3, 2, 4, 1].into_iter().zip(steps).enumerate() {
        let manager = round % 3 + 1;
        grid.admin().must(&format!("mgmtActiveSwitch localhost.instance{manager}")).await;
        let command = format!("dbDistribute demo -replicaSets {sets} -apply");
        grid.admin().must(&format!("{command} -nowait")).await;
        await_map(&grid, step, |reply| reply.state.starts_with(step) || reply.goal == 0).await;
        // In the last round everybody.
        let victims = if round == 3 { 1..=3 } else { manager..=manager };
        victims.clone().for_each(|number| grid.kill(number));
        victims.for_each(|number| grid.restart(number));
        eventually("-resync finds it done", SETTLE, async || {
            let printed = grid.admin().run(&["dbDistribute", "demo", "-resync"]).await.done()?;
            ensure!(printed.contains("Distribution map updated") || printed.contains("No DbDistribute"), "{printed}");
            Ok(())
        })
        .await;
        grid.admin().must(&command).await;
        grid.settled().await;
        assert_eq!(grid.status().await.unwrap().replica_sets.len(), sets);
        bank.progress(10).await;
    }
    bank.finish().await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_epoch_needs_the_set_that_is_being_filled_and_a_query_does_not() {
    let options = Options { instances: 2, managers: Some(1), k: 1, replica_sets: 2, ..Options::default() };
    let mut grid = Grid::start_with(options).await;
    fill(&grid, "t", 24_000).await;
    grid.add_until_up(&[1]).await;
    grid.admin().must("dbDistribute demo -bandwidth 1 -add localhost.instance3 -apply -nowait").await;
    await_map(&grid, "rows are copied", |reply| reply.state == "copying rows").await;
    grid.admin().must("dbDistribute demo -pause").await;
    let mut session = grid.session(1);
    let epoch = session.number("CALL epoch_create()").await.unwrap();

    // This instance may have assigned the last commit's timestamp.
    grid.kill(3);
    assert_eq!(session.refused("CALL epoch_create()").await, "58000");
    assert_eq!(session.number("SELECT count(*) FROM t").await.unwrap(), 24_000);

    grid.restart(3);
    grid.admin().must("dbDistribute demo -cancel").await;
    await_map(&grid, "it is taken back", |reply| reply.goal == 0).await;
    assert!(session.number("CALL epoch_create()").await.unwrap() > epoch);
    assert_eq!(session.number(&format!("SELECT count(*) FROM t AS OF SYSTEM TIME {epoch}")).await.unwrap(), 24_000);
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn t28_one_replica_set_becomes_six_under_load() {
        const ACCOUNTS: u64 = 30_000;
        let grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
        let mut session = grid.session(1);
        for (table, rows) in [("branch", 4), ("teller", 40), ("account", ACCOUNTS)] {
            let columns = "(id int PRIMARY KEY, balance bigint, filler char(84))";
            let rows = format!("SELECT i, 0, '' FROM generate_series(0, {rows} - 1) AS g(i)");
            session.batch(&format!("CREATE TABLE {table} {columns}; INSERT INTO {table} {rows}")).await.unwrap();
        }
        session.batch("CREATE TABLE history (id bigint, delta int)").await.unwrap();
        let (acknowledged, ended) = (Mutex::new(Vec::new()), AtomicBool::new(false));
        let client = async |number: u64| {
            let (mut session, mut id) = (grid.session(number as usize % 3 + 1), number);
            while !ended.load(Ordering::Relaxed) {
                let (account, teller, delta) = (id * 7919 % ACCOUNTS, id * 7 % 40, id % 101);
                let sql = format!(
                    "BEGIN; UPDATE account SET balance = balance + {delta} WHERE id = {account}; SELECT balance FROM account WHERE id = {account}; \
                     UPDATE teller SET balance = balance + {delta} WHERE id = {teller}; UPDATE branch SET balance = balance + {delta} WHERE id = {}; \
                     INSERT INTO history VALUES ({id}, {delta}); COMMIT",
                    teller / 10
                );
                match session.batch(&sql).await {
                    Ok(()) => {
                        acknowledged.lock().unwrap().push((Instant::now(), id));
                        id += 4;
                    }
                    Err(failure) if failure.code() == Some("40001") => session.batch("ROLLBACK").await.unwrap(),
                    Err(failure) => panic!("{failure}"),
                }
            }
        };
        let commits = async |more: usize| {
            let wanted = acknowledged.lock().unwrap().len() + more;
            eventually("commits go on", SETTLE, async || {
                ensure!(acknowledged.lock().unwrap().len() >= wanted);
                Ok(())
            })
            .await;
            acknowledged.lock().unwrap().len()
        };
        let operator = async {
            let (undisturbed, stalls) = (commits(1500).await, Stalls::watch());
            grid.admin().must("dbDistribute demo -replicaSets 6 -apply -nowait").await;
            await_map(&grid, "it is done", |reply| reply.goal == 0).await;
            commits(200).await;
            ended.store(true, Ordering::Relaxed);
            (undisturbed, stalls.total())
        };
        let (_, (undisturbed, stalled)) = tokio::join!(join_all((0..4).map(client)), operator);

        let acknowledged = acknowledged.into_inner().unwrap();
        let pause = |commits: &[(Instant, u64)]| commits.windows(2).map(|pair| pair[1].0 - pair[0].0).max().unwrap();
        let (before, meanwhile) = (pause(&acknowledged[..undisturbed]), pause(&acknowledged[undisturbed - 1..]));
        println!(
            "longest pause: {before:?} undisturbed, {meanwhile:?} in {} commits of the distribution",
            acknowledged.len() - undisturbed
        );
        assert!(meanwhile <= before + Duration::from_secs(1) + stalled, "{meanwhile:?}, and {before:?} before");
        let recorded = session.rows("SELECT id FROM history ORDER BY id").await.unwrap();
        let ids: BTreeSet<u64> = acknowledged.iter().map(|(_, id)| *id).collect();
        assert!(recorded.iter().map(|row| row[0].as_ref().unwrap().parse::<u64>().unwrap()).eq(ids.iter().copied()));
        for table in ["branch", "teller", "account"] {
            let sum = session.number(&format!("SELECT sum(balance) FROM {table}")).await.unwrap();
            assert_eq!(sum as u64, ids.iter().map(|id| id % 101).sum::<u64>(), "{table}");
        }
        let rows = rows_per_set(&grid, "account").await;
        assert!(rows.len() == 6 && rows.iter().all(|rows| rows.abs_diff(ACCOUNTS / 6) < ACCOUNTS / 60), "{rows:?}");
        assert_eq!(rows.iter().sum::<u64>(), ACCOUNTS);
        grid.finish().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn t36_t61_t62_instances_are_added_to_the_map_replaced_and_removed() {
        let options = Options { managers: Some(1), dedicated: true, k: 1, replica_sets: 2, ..Options::default() };
        let mut grid = Grid::start_with(options).await;
        grid.session(2).batch(ALL_KINDS).await.unwrap();
        let counts = async |grid: &Grid| {
            grid.session(2).number("SELECT count(*) FROM parent JOIN child ON parent = parent.id").await.unwrap()
        };
        let holders = async |grid: &Grid| {
            let entries = await_map(grid, "it is at rest", |reply| reply.goal == 0).await.map;
            let holders = entries.into_iter().filter(|entry| entry.slots > 0).map(|entry| entry.instance);
            Vec::from_iter(holders.collect::<BTreeSet<_>>()).join(" ")
        };
        grid.add_until_up(&[1]).await;
        assert_admin_refused(&grid, "dbDistribute demo -add localhost.instance2", "Error 46").await;
        grid.admin().must("dbDistribute demo -add localhost.instance4").await;
        assert!(grid.admin().must("dbDistribute demo -dryRun").await.contains("Nothing was changed"));
        grid.admin().must("dbDistribute demo -apply").await;
        assert_eq!((holders(&grid).await.as_str(), counts(&grid).await), ("instance2 instance3 instance4", 300));

        grid.admin().must("dbDistribute demo -remove localhost.instance3 -apply").await;
        grid.admin().must("dbDestroy demo -instance localhost.instance3 -wait").await;
        grid.admin()
            .must("dbDistribute demo -remove localhost.instance4 -replaceWith localhost.instance3 -apply")
            .await;
        assert_eq!((holders(&grid).await.as_str(), counts(&grid).await), ("instance2 instance3", 300));

        fill(&grid, "t", 24_000).await;
        grid.admin().must("dbDistribute demo -bandwidth 1 -add localhost.instance4 -apply -nowait").await;
        (2..=4).for_each(|number| grid.kill(number));
        eventually("nobody can be asked", SETTLE, async || {
            let printed = grid.admin().run(&["dbDistribute", "demo", "-resync"]).await;
            ensure!(printed.err.contains("Could not connect to data instance"), "{}{}", printed.out, printed.err);
            Ok(())
        })
        .await;
        grid.admin().must("dbDistribute demo -bandwidth 0").await;
        (2..=4).for_each(|number| grid.restart(number));
        assert_eq!((holders(&grid).await.as_str(), counts(&grid).await), ("instance2 instance3 instance4", 300));

        // A gateway that starts finds the map without the sets that the database was made with.
        (2..=4).for_each(|number| grid.kill(number));
        grid.restart(4);
        let left = eventually("the newest set answers", SETTLE, async || {
            let mut session = grid.session(4);
            session.batch("SET partial_results = on").await?;
            let rows = session.number("SELECT count(*) FROM parent").await?;
            ensure!(rows > 0, "it is still loading");
            Ok(rows)
        });
        assert!((50..150).contains(&left.await));
        grid.finish().await;
    }
}
