//! Links that are cut, slow, or cut in one direction only. The majority keeps serving, the minority returns errors, and
//! both agree after healing.

use std::time::{Duration, Instant};

use quorate_tests::check::bank::Bank;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::proxy::Link;
use quorate_tests::wait::{Stalls, eventually};

fn proxied() -> Options {
    Options { proxied: true, ..Options::default() }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine"]
async fn t21_an_isolated_instance_neither_serves_nor_holds_the_others_up() {
    let grid = Grid::start_with(proxied()).await;
    grid.session(1)
        .batch("CREATE TABLE t (id bigint PRIMARY KEY, v bigint); INSERT INTO t VALUES (1, 0)")
        .await
        .unwrap();
    let isolated = grid.leader(1).await;
    let other = isolated % 3 + 1;
    for (round, link) in [(1, Link::Silent), (2, Link::Refused)] {
        // New sessions are soon refused there.
        let (mut reader, mut writer) = (grid.session(isolated), grid.session(isolated));
        for session in [&mut reader, &mut writer] {
            session.batch("SELECT 1").await.unwrap();
        }
        let stalls = Stalls::watch();
        grid.set_all_links(isolated, link);
        let start = Instant::now();
        eventually("the majority writes", Duration::from_secs(10), async || {
            // May be retried after an unknown outcome.
            Ok(grid.session(other).batch(&format!("UPDATE t SET v = {round} WHERE id = 1")).await?)
        })
        .await;
        let waited = start.elapsed();
        assert!(waited < Duration::from_secs(5) + stalls.total(), "the majority stood still for {waited:?}");
        // The isolated instance must neither return its stale value nor acknowledge a write.
        let both = async {
            tokio::join!(
                reader.number("SELECT v FROM t WHERE id = 1"),
                writer.batch("UPDATE t SET v = 1000 WHERE id = 1")
            )
        };
        let (stalls, start) = (Stalls::watch(), Instant::now());
        let (read, written) = tokio::time::timeout(SETTLE, both).await.expect("both are answered");
        let waited = start.elapsed();
        assert!(waited < Duration::from_secs(12) + stalls.total(), "without a majority it took {waited:?} to say so");
        let failure = read.unwrap_err();
        assert_eq!(failure.code(), Some("58000"), "{failure}");
        let failure = written.unwrap_err();
        // An unknown outcome has no code here. Its effect is checked below.
        assert!(failure.code().is_none_or(|code| code == "58000"), "{failure}");
        grid.network().heal();
        eventually("the instance serves again", SETTLE, async || {
            Ok(grid.session(isolated).number("SELECT v FROM t WHERE id = 1").await?)
        })
        .await;
        grid.settled().await;
        assert_eq!(grid.session(isolated).number("SELECT v FROM t WHERE id = 1").await.unwrap(), round);
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t19_all_connections_broken_at_once_are_made_again_without_a_restart() {
    let mut grid = Grid::start_with(proxied()).await;
    grid.session(1).batch("CREATE TABLE t (id bigint PRIMARY KEY)").await.unwrap();
    let mut sessions: Vec<_> = (1..=3).map(|number| grid.session(number)).collect();
    for session in &mut sessions {
        assert_eq!(session.number("SELECT count(*) FROM t").await.unwrap(), 0);
    }
    let all = grid.network().break_all(&[(1, 2), (2, 3), (3, 1)]);
    let broken = tokio::time::timeout(SETTLE, all).await.expect("all connections end");
    assert!(broken.iter().all(|connections| *connections > 0), "connections that were broken: {broken:?}");
    grid.network().heal();
    for (session, id) in sessions.iter_mut().zip(1..) {
        let insert = format!("INSERT INTO t VALUES ({id})");
        // The next operation succeeds, with only the retries that the gateway's errors call for.
        if let Err(failure) = session.batch(&insert).await {
            assert!(failure.is_retryable(), "{failure}");
            session.batch(&insert).await.expect("once is enough");
        }
    }
    assert_eq!(grid.session(2).number("SELECT count(*) FROM t").await.unwrap(), 3);
    for number in 1..=3 {
        assert!(grid.instance(number).is_running(), "instance{number} ended");
    }
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn balances_stay_correct_while_links_are_cut_in_one_direction_and_slowed() {
        let grid = Grid::start_with(proxied()).await;
        let gateways = grid.gateways();
        Bank::create(&gateways, 40).await.unwrap();
        let bank = Bank::start(&gateways, 40, 6, 2, 21);
        for (from, to) in [(1, 2), (2, 3), (3, 1)] {
            for link in [Link::Silent, Link::Open(Duration::from_millis(80))] {
                let before = bank.committed();
                grid.network().set(from, to, link);
                eventually("transfers under a broken link", SETTLE, async || {
                    anyhow::ensure!(
                        bank.committed() > before + 200,
                        "{} since the link {from} → {to} became {link:?}",
                        bank.committed() - before
                    );
                    Ok(())
                })
                .await;
                grid.network().heal();
            }
        }
        grid.settled().await;
        bank.finish().await.unwrap();
        grid.finish().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn two_disconnected_instances_serve_through_the_third() {
        let grid = Grid::start_with(proxied()).await;
        grid.session(1)
            .batch("CREATE TABLE t (id bigint PRIMARY KEY, v bigint); INSERT INTO t SELECT i, 0 FROM generate_series(1, 30) AS g(i)")
            .await
            .unwrap();
        for (from, to, link) in [(1, 2, Link::Silent), (3, 2, Link::Refused), (1, 3, Link::Silent)] {
            grid.await_leaders_spread().await;
            grid.network().set(from, to, link);
            let start = Instant::now();
            for number in 1..=3 {
                // The rows are in all three replica sets, whose leaders are on three instances.
                let change = "UPDATE t SET v = v + 1";
                let commits = async || Ok(grid.session(number).batch(change).await?);
                eventually("the gateway commits", Duration::from_secs(10), commits).await;
                let mut session = grid.session(number);
                let first = start.elapsed();
                let (mut slowest, stalls) = (Duration::ZERO, Stalls::watch());
                for _ in 0..50 {
                    let begun = Instant::now();
                    session.batch(change).await.unwrap();
                    slowest = slowest.max(begun.elapsed());
                }
                // To notice that an instance is silent takes 3 s; that happens once.
                assert!(
                    slowest < Duration::from_secs(2) + stalls.total(),
                    "instance{number}: {slowest:?} for a commit after the first, {first:?} after {from} → {to}"
                );
            }
            grid.network().heal();
            grid.settled().await;
        }
        assert_eq!(grid.session(1).number("SELECT count(DISTINCT v) FROM t").await.unwrap(), 1);
        grid.finish().await;
    }
}
