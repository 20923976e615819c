//! `kill -9` under load: no acknowledged transaction is lost, none is partly applied, sessions on the other instances
//! pause only briefly, and the grid repairs itself.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quorate_tests::check::acknowledged::Acknowledged;
use quorate_tests::check::bank::Bank;
use quorate_tests::grid::{Grid, SETTLE};
use quorate_tests::sql::{Failure, Gateways, Session};
use quorate_tests::wait::{Stalls, eventually};
use quorate_torture::history::Outcome;
use tokio::task::JoinSet;

const ACCOUNTS: i64 = 60;
/// Failover, by the promise.
const STALL_MAX: Duration = Duration::from_secs(2);

#[tokio::test(flavor = "multi_thread")]
async fn t40_each_instance_killed_once_under_transfers() {
    let mut grid = Grid::start().await;
    let gateways = grid.gateways();
    Bank::create(&gateways, ACCOUNTS).await.unwrap();
    // Each transfer is retried until it commits, a bounded number of times.
    let bank = Bank::start_retrying(&gateways, ACCOUNTS, 6, 2, 11);
    bank.progress(200).await;
    for number in 1..=3 {
        grid.kill(number);
        bank.progress(200).await;
        let status = grid.status().await.unwrap();
        let element = status.elements.iter().find(|element| element.instance == format!("instance{number}")).unwrap();
        assert_eq!(element.status, "down", "{element:?}");
        grid.restart(number);
        grid.settled().await;
        bank.progress(200).await;
    }
    let counts = bank.finish().await.unwrap();
    assert!(counts.totals.load(Ordering::Relaxed) > 0, "the readers never read anything");
    grid.await_leaders_spread().await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t71_t104_all_instances_killed_at_once_lose_nothing_acknowledged() {
    let mut grid = Grid::start().await;
    let gateways = grid.gateways();
    Bank::create(&gateways, ACCOUNTS).await.unwrap();
    let bank = Bank::start(&gateways, ACCOUNTS, 8, 1, 12);
    for _ in 0..2 {
        bank.progress(300).await;
        for number in 1..=3 {
            grid.kill(number);
        }
        for number in 1..=3 {
            grid.restart(number);
        }
        grid.settled().await;
    }
    bank.progress(100).await;
    bank.finish().await.unwrap();
    grid.finish().await;
}

/// Inserts rows with unique ids as fast as possible. Records them, and the longest time between two successes.
async fn run_inserts(
    mut session: Session,
    first: i64,
    noted: Arc<Acknowledged>,
    stop: Arc<AtomicBool>,
    stall: Arc<AtomicU64>,
) {
    let (mut id, mut last) = (first, Instant::now());
    while !stop.load(Ordering::Relaxed) {
        let outcome = match session.batch(&format!("INSERT INTO entry VALUES ({id})")).await {
            Ok(()) => {
                stall.fetch_max(last.elapsed().as_millis() as u64, Ordering::Relaxed);
                last = Instant::now();
                Outcome::Ok
            }
            // The client retries the same row, so that it cannot skip a set that refuses.
            Err(Failure::Refused(..)) => {
                tokio::time::sleep(Duration::from_millis(5)).await;
                continue;
            }
            Err(Failure::Unknown(_)) => Outcome::Unknown,
        };
        noted.record(id, outcome);
        id += 1;
    }
    stall.fetch_max(last.elapsed().as_millis() as u64, Ordering::Relaxed);
}

/// Reads rows by key, as fast as it can, and notes how often it succeeded and the longest time between two successes.
async fn run_reads(
    mut session: Session,
    keys: i64,
    done: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    stall: Arc<AtomicU64>,
) {
    let (mut key, mut last) = (1, Instant::now());
    while !stop.load(Ordering::Relaxed) {
        match session.number(&format!("SELECT v FROM settled WHERE id = {key}")).await {
            Ok(v) => {
                assert_eq!(v, key * 10, "the value of row {key}");
                stall.fetch_max(last.elapsed().as_millis() as u64, Ordering::Relaxed);
                last = Instant::now();
                done.fetch_add(1, Ordering::Relaxed);
                key = key % keys + 1;
            }
            // The client retries the same row, so that it cannot skip a set that does not respond.
            Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    }
    stall.fetch_max(last.elapsed().as_millis() as u64, Ordering::Relaxed);
}

async fn ids(gateways: &Gateways) -> BTreeSet<i64> {
    let rows = gateways.session(0).rows("SELECT id FROM entry").await.unwrap();
    rows.into_iter().map(|row| row[0].as_ref().unwrap().parse().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine"]
async fn t39_d05_a_lost_leader_stalls_sessions_elsewhere_for_less_than_two_seconds() {
    let mut grid = Grid::start().await;
    let gateways = grid.gateways();
    let mut session = gateways.session(0);
    session.batch("CREATE TABLE entry (id bigint PRIMARY KEY) DISTRIBUTE BY HASH (id)").await.unwrap();
    session.batch("CREATE TABLE settled (id bigint PRIMARY KEY, v bigint) DISTRIBUTE BY HASH (id)").await.unwrap();
    session
        .batch(&format!("INSERT INTO settled SELECT i, i * 10 FROM generate_series(1, {ACCOUNTS}) AS g(i)"))
        .await
        .unwrap();
    for set in 1..=3 {
        let victim = grid.leader(set).await;
        let (noted, stop, stall) =
            (Arc::<Acknowledged>::default(), Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let (read, read_stall) = (Arc::<AtomicU64>::default(), Arc::<AtomicU64>::default());
        let stalls = Stalls::watch();
        let mut clients = JoinSet::new();
        for survivor in (1..=3).filter(|number| *number != victim) {
            let session = grid.session(survivor);
            clients.spawn(run_reads(session, ACCOUNTS, read.clone(), stop.clone(), read_stall.clone()));
        }
        for client in 0..6_usize {
            // Sessions on the surviving instances only: they must not even need to reconnect.
            let survivor = (1..=3).filter(|number| *number != victim).nth(client % 2).unwrap();
            let first = (i64::from(set) << 40) | (client as i64) << 32;
            clients.spawn(run_inserts(grid.session(survivor), first, noted.clone(), stop.clone(), stall.clone()));
        }
        let reached = async |count: usize| {
            eventually(&format!("{count} acknowledged inserts"), SETTLE, async || {
                anyhow::ensure!(noted.count(Outcome::Ok) >= count, "{}", noted.count(Outcome::Ok));
                Ok(())
            })
            .await;
        };
        reached(300).await;
        grid.kill(victim);
        let read_before = read.load(Ordering::Relaxed);
        reached(noted.count(Outcome::Ok) + 600).await;
        // Several times round, so that rows of the set that lost its leader are among them.
        eventually("the rows are read again and again", SETTLE, async || {
            let count = read.load(Ordering::Relaxed) - read_before;
            anyhow::ensure!(count >= 4 * ACCOUNTS as u64, "{count} reads");
            Ok(())
        })
        .await;
        stop.store(true, Ordering::Relaxed);
        clients.join_all().await;
        let limit = STALL_MAX + stalls.total();
        let longest = Duration::from_millis(stall.load(Ordering::Relaxed));
        assert!(longest < limit, "a session stalled for {longest:?} after the leader of set {set} was killed");
        let longest = Duration::from_millis(read_stall.load(Ordering::Relaxed));
        assert!(longest < limit, "a reader stalled for {longest:?} after the leader of set {set} was killed");
        grid.restart(victim);
        grid.settled().await;
        let found = ids(&gateways).await.into_iter().filter(|id| id >> 40 == i64::from(set)).collect();
        noted.check(&found).unwrap();
    }
    grid.await_leaders_spread().await;
    grid.finish().await;
}
