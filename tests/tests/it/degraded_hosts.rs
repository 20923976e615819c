//! One host is degraded, but not down. The clients of the others are served within five seconds, and the status names
//! that host.

use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::future::join_all;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::proxy::Link;
use quorate_tests::wait::{Stalls, eventually};
use quorate_torture::grid::disk::Condition;

use crate::probes::get;
use crate::troubleshooting::start_with_faulty_disk;
use crate::witnesses::await_verdict;

const PAUSE_MAX: Duration = Duration::from_secs(5);

/// A proxied grid with a table, and the HTTP address of instance 1, which manages it and leads a set.
async fn grid_with_victim() -> (Grid, String) {
    let mut grid = Grid::start_with(Options { proxied: true, ..Options::default() }).await;
    let address = format!("127.0.0.1:{}", grid.port());
    grid.reconfigure(1, "http_listen", &address).await;
    grid.session(1).batch("CREATE TABLE t (id bigint PRIMARY KEY, v text)").await.unwrap();
    grid.await_leaders_spread().await;
    eventually("instance1 manages", SETTLE, async || {
        grid.admin().run(&["mgmtActiveSwitch", "localhost.instance1"]).await;
        ensure!(grid.admin().display().await?.instances[0].active);
        Ok(())
    })
    .await;
    (grid, address)
}

async fn assert_served(grid: &Grid, first_id: usize) {
    assert_served_by(grid, [2, 3], first_id).await;
}

/// Inserts rows of 2 kB into all sets through two instances, without retries.
async fn assert_served_by(grid: &Grid, gateways: [usize; 2], first_id: usize) {
    let (stalls, began) = (Stalls::watch(), Instant::now());
    let client = async |gateway: usize| {
        let (mut session, mut last) = (grid.session(gateway), began);
        for id in (first_id + gateway * 100..).take(30) {
            session.batch(&format!("INSERT INTO t VALUES ({id}, repeat('x', 2000))")).await.unwrap();
            let pause = std::mem::replace(&mut last, Instant::now()).elapsed();
            assert!(pause < PAUSE_MAX + stalls.total(), "instance{gateway} stood still for {pause:?}");
        }
    };
    join_all(gateways.map(client)).await;
    assert!(began.elapsed() < 3 * PAUSE_MAX + stalls.total(), "it took {:?}", began.elapsed());
}

/// Waits for a current `dbStatus` that has this text, and blames no other instance.
async fn await_status_text(grid: &Grid, text: &str) {
    eventually(text, SETTLE, async || {
        let printed = grid.admin().run(&["dbStatus", "demo"]).await.done()?;
        ensure!(printed.contains(text) && !printed.contains("dbRevive"), "{printed}");
        ensure!(!printed.lines().any(|line| line.contains("Next:") && !line.contains("instance1")), "{printed}");
        Ok(())
    })
    .await;
}

async fn await_readiness(address: &str, code: u16) {
    eventually(&format!("/ready answers {code}"), SETTLE, async || {
        let answer = get(address, "/ready").await?;
        ensure!(answer.0 == code, "{answer:?}");
        Ok(())
    })
    .await;
}

async fn check_large_packet_loss(links: &[(usize, usize)], status: &str) {
    let (grid, address) = grid_with_victim().await;
    links.iter().for_each(|(from, to)| grid.network().set(*from, *to, Link::LosesLarge));
    assert_served(&grid, 0).await;
    await_status_text(&grid, status).await;
    if links.len() > 1 {
        await_readiness(&address, 503).await;
    } else {
        // It serves, but is not ready if one of its elements follows a leader across that link.
        assert_eq!(get(&address, "/serving").await.unwrap().0, 200);
    }
    assert_served(&grid, 1000).await;
    grid.network().heal();
    await_readiness(&address, 200).await;
    grid.settled().await;
    grid.await_leaders_spread().await;
    assert_eq!(grid.session(1).number("SELECT count(*) FROM t").await.unwrap(), 120);
    grid.finish().await;
}

const NAMES_HOST: &str = "check the MTU and the firewall of instance localhost.instance1";

#[tokio::test(flavor = "multi_thread")]
async fn a_host_that_receives_no_large_packets_gives_up_its_leaderships() {
    check_large_packet_loss(&[(2, 1), (3, 1)], NAMES_HOST).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_that_is_cut_off_sends_clients_and_operators_to_the_others() {
    let ((mut grid, address), victim) = (grid_with_victim().await, 1);
    grid.set_all_links(victim, Link::Silent);
    assert_served(&grid, 0).await;
    await_readiness(&address, 503).await;
    eventually("new sessions are refused", SETTLE, async || {
        let answer = grid.session(victim).batch("SELECT 1").await;
        ensure!(answer.as_ref().is_err_and(|failure| failure.code() == Some("57P03")), "{answer:?}");
        Ok(())
    })
    .await;
    let ports = [1, 2].map(|number| grid.instance(number).sql_port.to_string()).join(",");
    let mut psql = tokio::process::Command::new("psql");
    psql.args(["-XAt", "-h", "127.0.0.1,127.0.0.1", "-p", &ports, "-U", "quorate", "demo"]);
    let printed = psql.args(["-c", "SELECT count(*) FROM t"]).output().await.unwrap();
    assert_eq!(printed.stdout, b"60\n", "{}", String::from_utf8_lossy(&printed.stderr));

    // The operator's first address is the victim's.
    await_status_text(&grid, "all data is available").await;
    let alone = grid.admin_at(victim).run(&["dbStatus", "demo"]).await.out;
    assert!(alone.starts_with("STALE") && alone.contains("It may itself be cut off"), "{alone}");
    grid.network().heal();
    await_readiness(&address, 200).await;
    grid.finish().await;
}

/// Each stall is shorter than the timeout of a request, and longer than the pause between two requests.
#[tokio::test(flavor = "multi_thread")]
async fn no_session_keeps_waiting_for_the_table_lock_of_a_host_that_keeps_stalling() {
    let mut grid = Grid::start().await;
    let (mut reader, mut owner) = (grid.session(1), grid.session(3));
    reader.batch("CREATE TABLE t (id bigint PRIMARY KEY)").await.unwrap();
    owner.batch("BEGIN ISOLATION LEVEL READ COMMITTED; LOCK TABLE t").await.unwrap();
    let read = "BEGIN ISOLATION LEVEL READ COMMITTED; TABLE t; COMMIT";
    assert_eq!(grid.session(1).refused(&format!("SET lock_timeout = '2s'; {read}")).await, "55P03");
    let stalling = async {
        for (signal, ms) in [("STOP", 900), ("CONT", 20)].repeat(20) {
            grid.instance(3).signal(signal);
            tokio::time::sleep(Duration::from_millis(ms)).await;
        }
    };
    tokio::select! {
        result = reader.batch(read) => result.unwrap(),
        () = stalling => panic!("the reader still waits"),
    }
    grid.instance(3).signal("CONT");
    owner.disconnect();
    grid.finish().await;
}

/// As when the machine or the hypervisor pauses them all.
#[tokio::test(flavor = "multi_thread")]
async fn stalls_of_the_whole_grid_cause_no_election_and_a_warning() {
    let mut grid = Grid::start().await;
    let mut session = grid.session(1);
    session.batch("CREATE TABLE t (id bigint PRIMARY KEY)").await.unwrap();
    let elections = async |grid: &Grid| grid.admin().must("failoverLog").await.matches("silence").count();
    let before = elections(&grid).await;
    for round in 0..3 {
        for (signal, lasts) in [("STOP", 1500), ("CONT", 0)] {
            (1..=3).for_each(|number| grid.instance(number).signal(signal));
            tokio::time::sleep(Duration::from_millis(lasts)).await;
        }
        session.batch(&format!("INSERT INTO t SELECT 100 * {round} + generate_series(1, 30)")).await.unwrap();
    }
    await_status_text(&grid, "localhost.instance2 keeps stalling for longer than the election timeout").await;
    assert_eq!(elections(&grid).await, before);
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn large_packets_may_also_be_lost_outbound_or_on_one_link() {
        check_large_packet_loss(&[(1, 2), (1, 3)], NAMES_HOST).await;
        check_large_packet_loss(&[(1, 2), (1, 3), (2, 1), (3, 1)], NAMES_HOST).await;
        check_large_packet_loss(
            &[(2, 1)],
            "Large packets are lost between localhost.instance1 and localhost.instance2",
        )
        .await;
    }

    /// The healthy hosts are a majority of every replica set, so no commit has to wait for that disk, even in the sets
    /// that its host leads.
    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn a_host_whose_disk_is_slow_or_hangs_does_not_stop_the_others() {
        let mut grid = Grid::start().await;
        grid.kill(3);
        start_with_faulty_disk(&mut grid).await;
        grid.session(1).batch("CREATE TABLE t (id bigint PRIMARY KEY, v text)").await.unwrap();
        for (fault, first_id) in [(Condition::VerySlow, 0), (Condition::Hangs, 1000)] {
            grid.await_leaders_spread().await;
            grid.instance(3).disk().set(fault).unwrap();
            assert_served_by(&grid, [1, 2], first_id).await;
            if fault == Condition::Hangs {
                await_verdict(&grid, "the disk of instance localhost.instance3 is not responding").await;
            } else {
                // Long enough for several syncs, each of which outlasts the election timeout.
                tokio::time::sleep(Duration::from_secs(3)).await;
            }
            assert_served_by(&grid, [1, 2], first_id + 500).await;
            grid.instance(3).disk().set(Condition::Healthy).unwrap();
            grid.settled().await;
        }
        assert_eq!(grid.session(3).number("SELECT count(*) FROM t").await.unwrap(), 240);
        grid.finish().await;
    }
}
