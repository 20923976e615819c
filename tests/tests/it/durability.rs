//! At durability 0, a power cut loses at most the commits after the last epoch, and never part of a transaction. Lesser
//! failures lose nothing.

use std::collections::BTreeSet;
use std::sync::Mutex;

use anyhow::ensure;
use futures::future::join_all;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::sql::Session;
use quorate_tests::wait::eventually;

use crate::distribution::assert_admin_refused;

async fn grid_at_durability_0(options: Options) -> Grid {
    let grid = Grid::start_with(Options { power_cuts: true, ..options }).await;
    let tables =
        "CREATE TABLE account (id int PRIMARY KEY, balance bigint); CREATE TABLE done (id bigserial PRIMARY KEY);
        INSERT INTO account SELECT generate_series(0, 99), 0";
    grid.session(1).batch(tables).await.unwrap();
    grid.admin().must("dbDurability demo 0").await;
    grid
}

/// Draws a number, transfers that amount between two accounts, and records it. `None` if that is not acknowledged.
async fn transfer(session: &mut Session, setting: &str) -> Option<i64> {
    let id = session.number("SELECT nextval('done_id_seq')").await.ok()?;
    let (from, to) = (id % 50, 50 + id * 7 % 50);
    let change = format!("CASE id WHEN {from} THEN -{id} ELSE {id} END WHERE id IN ({from}, {to})");
    let sql = format!("{setting} UPDATE account SET balance = balance + {change}; INSERT INTO done VALUES ({id})");
    session.batch(&sql).await.ok().map(|()| id)
}

/// The transfers that survived, each of which must be complete.
async fn committed_transfers(grid: &Grid) -> BTreeSet<i64> {
    let mut session = grid.session(1);
    let rows = session.rows("SELECT id FROM done").await.unwrap();
    let ids: BTreeSet<i64> = rows.iter().map(|row| row[0].as_ref().unwrap().parse().unwrap()).collect();
    let sums = ["id >= 50", "id < 50"].map(|half| format!("SELECT abs(sum(balance)) FROM account WHERE {half}"));
    for sum in sums {
        assert_eq!(session.number(&sum).await.unwrap(), ids.iter().sum::<i64>());
    }
    ids
}

async fn transfers(grid: &Grid, gateway: usize, count: usize) -> Vec<i64> {
    let (mut session, mut ids) = (grid.session(gateway), Vec::new());
    while ids.len() < count {
        ids.extend(transfer(&mut session, "").await);
    }
    ids
}

pub(super) async fn epoch_rollback(grid: &Grid) {
    eventually("it says what to type", SETTLE, async || {
        let status = grid.status().await?;
        ensure!(status.next_steps.iter().any(|step| step.contains("dbUnload demo -force")), "{status:?}");
        Ok(())
    })
    .await;
    grid.admin().must("dbUnload demo -force").await;
    grid.admin().must("dbLoad demo").await;
}

pub(super) async fn open(grid: &Grid) {
    for line in ["dbLoad demo --wait=28", "dbOpen demo -wait"] {
        eventually(line, 2 * SETTLE, async || grid.admin().run(&Vec::from_iter(line.split(' '))).await.done()).await;
    }
    grid.settled().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t72_t82_t89_t90_after_a_power_cut_under_load_the_database_is_as_at_an_epoch() {
    let mut grid = grid_at_durability_0(Options::default()).await;
    assert_admin_refused(&grid, "dbDistribute demo -replicaSets 4 -apply", "Error 63").await;
    // The transfers that must survive, and all transfers.
    let (safe, acknowledged) = (Mutex::new(BTreeSet::new()), Mutex::new(Vec::new()));
    let settings = ["", "", "", "SET LOCAL durable_commit = on;", "SET create_epoch_at_commit = on;"];
    let clients = settings.into_iter().zip(0..).map(|(setting, number)| (setting, grid.session(number % 3 + 1)));
    let clients = Vec::from_iter(clients).into_iter().map(async |(setting, mut session)| {
        // Explicit epochs would hide a failure of the periodic ones.
        while !setting.contains("create_epoch") || safe.lock().unwrap().is_empty() {
            let before = acknowledged.lock().unwrap().len();
            let Some(id) = transfer(&mut session, setting).await else { continue };
            acknowledged.lock().unwrap().push(id);
            if !setting.is_empty() {
                safe.lock().unwrap().extend(acknowledged.lock().unwrap()[..before].iter().copied().chain([id]));
            }
        }
    });
    let enough = eventually("commits go on", SETTLE, async || {
        let safe = safe.lock().unwrap().len();
        // The transfers beyond the safe ones are those of about one epoch, which are few on a busy machine.
        let all = acknowledged.lock().unwrap().len();
        ensure!(safe >= 200 && all >= safe + 20, "{safe} of {all} transfers are safe");
        Ok(())
    });
    tokio::select! {
        _ = join_all(clients) => unreachable!("some go on for ever"),
        () = async { enough.await; grid.cut_power(&[1, 2, 3]); } => {}
    }
    // One after the other: until the second instance is back, the third is still recorded as healthy.
    (1..=2).for_each(|number| grid.restart(number));
    epoch_rollback(&grid).await;
    // Going back is interrupted, too.
    eventually("it is decided", SETTLE, async || {
        ensure!(grid.status().await?.durability.unwrap().went_back.is_some());
        Ok(())
    })
    .await;
    grid.cut_power(&[1, 2]);
    (1..=3).for_each(|number| grid.restart(number));
    open(&grid).await;
    let (left, acknowledged) = (committed_transfers(&grid).await, acknowledged.into_inner().unwrap());
    println!("{} of {} acknowledged transfers are left", left.len(), acknowledged.len());
    assert!(left.is_superset(&safe.into_inner().unwrap()));
    let next = transfers(&grid, 2, 1).await[0];
    assert!(acknowledged.iter().all(|id| *id < next), "{next}");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t89_a_commit_that_creates_an_epoch_survives_an_immediate_power_cut() {
    let mut grid =
        grid_at_durability_0(Options { config: "epoch_interval = '8760h'".into(), ..Options::default() }).await;
    let notes = [1, 2, 3].map(|number| grid.instance(number).data().join("log/UNSYNCED"));
    eventually("no log is synced any more", SETTLE, async || {
        ensure!(notes.iter().all(|note| note.exists()));
        Ok(())
    })
    .await;
    let mut safe = BTreeSet::from_iter(transfers(&grid, 1, 10).await);
    let promoted = eventually("a commit creates an epoch", SETTLE, async || {
        let id = transfer(&mut grid.session(2), "SET create_epoch_at_commit = on;").await;
        id.ok_or_else(|| anyhow::anyhow!("it was not acknowledged"))
    });
    safe.insert(promoted.await);
    grid.cut_power(&[1, 2, 3]);
    (1..=3).for_each(|number| grid.restart(number));
    epoch_rollback(&grid).await;
    open(&grid).await;
    assert!(committed_transfers(&grid).await.is_superset(&safe));
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t80_kills_staggered_power_cuts_and_power_cuts_at_durability_1_lose_nothing() {
    let mut grid =
        grid_at_durability_0(Options { config: "epoch_interval = '8760h'".into(), ..Options::default() }).await;
    let mut acknowledged = BTreeSet::from_iter(transfers(&grid, 1, 30).await);
    (1..=3).for_each(|number| grid.kill(number));
    (1..=3).for_each(|number| grid.restart(number));
    grid.settled().await;
    acknowledged.extend(transfers(&grid, 2, 30).await);

    let note = |grid: &mut Grid, number| grid.instance(number).data().join("log/UNSYNCED");
    let notes = [1, 2, 3].map(|number| note(&mut grid, number));
    let until_relaxed = async |those: &[std::path::PathBuf], are: bool| {
        eventually("their durability changes", SETTLE, async || {
            ensure!(those.iter().all(|note| note.exists() == are));
            Ok(())
        })
        .await;
    };
    until_relaxed(&notes, true).await;
    grid.cut_power(&[3]);
    until_relaxed(&notes[..2], false).await;
    acknowledged.extend(transfers(&grid, 1, 30).await);
    grid.cut_power(&[1, 2]);
    (1..=3).for_each(|number| grid.restart(number));
    grid.settled().await;
    assert_eq!(committed_transfers(&grid).await, acknowledged);

    until_relaxed(&notes, true).await;
    acknowledged.extend(transfers(&grid, 3, 30).await);
    grid.admin().must("dbDurability demo 1").await;
    grid.cut_power(&[1, 2, 3]);
    (1..=3).for_each(|number| grid.restart(number));
    grid.settled().await;
    assert_eq!(committed_transfers(&grid).await, acknowledged);
    assert_eq!(grid.status().await.unwrap().durability.unwrap().went_back, None);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t85_t86_a_database_is_read_only_until_every_down_set_is_recovered_or_evicted() {
    let (config, managers) = ("replica_set_timeout = '3s'".into(), Some(1));
    let mut grid = grid_at_durability_0(Options { instances: 3, k: 1, managers, config, ..Options::default() }).await;
    let (mut session, mut block) = (grid.session(1), grid.session(1));
    session.batch("INSERT INTO done SELECT generate_series(1, 90)").await.unwrap();
    session.batch("CALL epoch_create()").await.unwrap();
    block.batch("BEGIN; UPDATE account SET balance = 1").await.unwrap();
    grid.cut_power(&[2, 3]);
    grid.lose(3);
    grid.restart(2);
    eventually("it is read-only", SETTLE, async || {
        ensure!(
            grid.session(1).batch("DELETE FROM done WHERE false").await.is_err_and(|is| is.code() == Some("25006"))
        );
        Ok(())
    })
    .await;
    assert_eq!(block.refused("COMMIT").await, "25006");
    epoch_rollback(&grid).await;
    eventually("it names what is left to do", SETTLE, async || {
        let status = grid.status().await?;
        ensure!(status.next_steps.iter().any(|step| step.contains("-evict localhost.instance3")), "{status:?}");
        ensure!(status.durability.unwrap().read_only);
        Ok(())
    })
    .await;
    grid.admin().must("dbDistribute demo -evict localhost.instance3 -apply -yes").await;
    open(&grid).await;
    let mut session = grid.session(2);
    assert!((30..90).contains(&session.number("SELECT count(*) FROM done").await.unwrap()));
    session.batch("INSERT INTO done VALUES (0)").await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_may_have_lost_commits_is_kept_and_rolled_back_only_on_confirmation() {
    let mut grid = grid_at_durability_0(Options { replica_sets: 2, ..Options::default() }).await;
    let safe = BTreeSet::from_iter(transfers(&grid, 1, 30).await);
    grid.session(1).batch("CALL epoch_create()").await.unwrap();
    // Management loses its majority with them, so it knows nothing of the third when the second is back.
    grid.cut_power(&[2, 3]);
    grid.lose(3);
    grid.restart(2);
    eventually("it names both ways", SETTLE, async || {
        let status = grid.status().await?;
        ensure!(
            status.elements.iter().filter(|is| is.message.contains("may have lost commits")).count() == 2,
            "{status:?}"
        );
        let [start, revive] = &status.next_steps[..] else { anyhow::bail!("{status:?}") };
        ensure!(
            start.contains("start instance localhost.instance3") && revive.ends_with("dbRevive demo"),
            "{status:?}"
        );
        Ok(())
    })
    .await;
    assert_admin_refused(&grid, "dbRevive demo", "All replica sets are rolled back").await;
    assert!(grid.admin().must("dbRevive demo -yes").await.contains("rolled back to epoch"));
    eventually("it takes changes", SETTLE, async || Ok(grid.session(1).batch("DELETE FROM done WHERE false").await?))
        .await;
    assert_eq!(committed_transfers(&grid).await, safe);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_may_have_lost_commits_is_revived_if_it_is_the_last_at_durability_1() {
    let options = Options { k: 2, replica_sets: 1, managers: Some(1), dedicated: true, ..Options::default() };
    let mut grid = Grid::start_with(Options { power_cuts: true, ..options }).await;
    grid.session(2).batch("CREATE TABLE t (n int); INSERT INTO t VALUES (7)").await.unwrap();
    grid.admin().must("dbDurability demo 0").await;
    grid.cut_power(&[2]);
    grid.admin().must("dbDurability demo 1").await;
    grid.lose(3);
    grid.restart(2);
    eventually("it is revived", SETTLE, async || grid.admin().run(&["dbRevive", "demo", "-yes"]).await.done()).await;
    assert_eq!(grid.session(2).number("SELECT n FROM t").await.unwrap(), 7);
}
