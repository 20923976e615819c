//! Two copies and a witness: any one of the three may fail, and the witness has what a copy has missed, but no rows.

use anyhow::ensure;
use quorate_tests::check::bank::Bank;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::wait::eventually;

use crate::topology::{await_copying, await_deleted_exit, await_element_counts, fill};

pub(super) async fn await_verdict(grid: &Grid, text: &str) {
    eventually(text, SETTLE, async || {
        let verdict = grid.status().await?.verdict;
        ensure!(verdict.contains(text), "{verdict}");
        Ok(())
    })
    .await;
}

async fn rows(grid: &Grid, table: &str) -> i64 {
    let count = format!("SELECT count(*) FROM {table}");
    eventually("the set serves", SETTLE, async || Ok(grid.session(1).number(&count).await?)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_witness_keeps_what_a_copy_lacks_up_to_its_limit_and_is_replaced_without_rows() {
    let config = "log_retention = '16MiB'\nlog_retention_time = '1s'".to_owned();
    let mut grid = Grid::start_with(Options {
        k: 2,
        replica_sets: 1,
        managers: Some(1),
        dedicated: true,
        config,
        ..Options::default()
    })
    .await;
    let purges = |grid: &Grid| grid.log_text(2).matches("the log was purged").count();
    grid.kill(3);
    fill(&grid, "few", 100).await;
    let before = purges(&grid);
    eventually("the time of retention is over", SETTLE, async || {
        grid.session(1).batch("UPDATE few SET v = v WHERE id = 1").await?;
        ensure!(purges(&grid) >= before + 3, "not yet");
        Ok(())
    })
    .await;
    assert!(!grid.status().await.unwrap().verdict.contains("no longer"));
    grid.kill(2);
    grid.restart(3);
    assert_eq!(rows(&grid, "few").await, 100);

    // Far more than is retained, in commits that a busy machine finishes in time.
    for part in 1..=10 {
        fill(&grid, &format!("more{part}"), 4000).await;
    }
    await_verdict(&grid, "replica set 1 no longer tolerates the loss of localhost.instance3").await;
    grid.kill(3);
    grid.restart(2);
    await_verdict(&grid, "majority").await;
    let refused = grid.session(1).refused("SELECT count(*) FROM few").await;
    assert!(["58000", "57P03"].contains(&&*refused), "nothing old is served: {refused}");
    grid.restart(3);
    assert_eq!(rows(&grid, "more10").await, 4000);
    grid.settled().await;

    grid.admin().must("instanceReplace localhost.instance1 -instance instance4 -apply").await;
    grid.add(&[1, 4]).await;
    assert_eq!(await_element_counts(&grid).await, [1; 3]);
    await_deleted_exit(&mut grid, 1).await;
    let details: serde_json::Value =
        serde_json::from_str(&grid.admin().must("--json dbStatus demo -details").await).unwrap();
    let witness = &details["details"][0]["elements"][2];
    assert!(witness["role"] == "witness" && witness["bytes"].as_u64().unwrap() < 1 << 20, "{details}");
    grid.kill(2);
    assert_eq!(grid.session(4).number("SELECT count(*) FROM few").await.unwrap(), 100);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_of_k_that_bring_and_drop_a_witness_survive_kills() {
    let mut grid =
        Grid::start_with(Options { instances: 4, managers: Some(1), k: 1, replica_sets: 1, ..Options::default() })
            .await;
    fill(&grid, "t", 6000).await;
    // First the new witness fails, and then the departing one, with the leader and manager.
    for (k, others) in [(2, None), (3, Some(1))] {
        let mut elements = grid.status().await.unwrap().elements;
        grid.admin().must("gridBalance -bandwidth 1").await;
        grid.admin().must(&format!("gridModify -k {k} -apply")).await;
        await_copying(&grid).await;
        grid.session(1).batch(&format!("DELETE FROM t WHERE id = {k}")).await.unwrap();
        elements.extend(grid.status().await.unwrap().elements);
        let witness = &elements.iter().rfind(|element| element.witness).unwrap().instance;
        for victim in others.into_iter().chain([witness["instance".len()..].parse().unwrap()]) {
            grid.kill(victim);
            grid.restart(victim);
        }
        eventually("the limit is lifted", SETTLE, async || {
            grid.admin().run(&["gridBalance", "-bandwidth", "0"]).await.done()
        })
        .await;
        assert_eq!(await_element_counts(&grid).await.iter().sum::<u64>(), 3);
        grid.settled().await;
    }
    assert_eq!(rows(&grid, "t").await, 5998);
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn no_order_of_kills_and_restarts_loses_a_commit_under_load() {
        let mut grid = Grid::start_with(Options { k: 2, replica_sets: 1, ..Options::default() }).await;
        let kinds: Vec<bool> = grid.status().await.unwrap().elements.iter().map(|element| element.witness).collect();
        assert_eq!(kinds, [false, false, true]);
        Bank::create(&grid.gateways(), 500).await.unwrap();
        let bank = Bank::start(&grid.gateways(), 500, 4, 1, 2);
        grid.kill(1);
        // For every ordered pair: the instance that missed commits returns while one that has them is down.
        for (back, killed) in [(1, 2), (2, 1), (1, 3), (3, 2), (2, 3), (3, 1)] {
            bank.progress(100).await;
            grid.kill(killed);
            grid.restart(back);
        }
        bank.progress(100).await;
        // And the other way round.
        grid.kill(2);
        grid.restart(2);
        bank.progress(100).await;
        grid.restart(1);
        grid.settled().await;
        bank.finish().await.unwrap();
        grid.finish().await;
    }
}
