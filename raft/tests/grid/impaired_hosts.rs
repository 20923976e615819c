//! Tests that a host with a failing network or disk gives up its leaderships, also when faults are combined.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join;
use quorate_raft::peers::Class;
use tokio::time::{sleep, timeout};

use crate::simulate;
use crate::support::{Grid, Mode, SET, command, element, until};

/// Clients must be served within 5 s, and need some of that time to retry.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(4);
const LARGE: [u8; 4000] = [0; 4000];

/// A grid whose leader is on host 1.
async fn grid() -> (Grid, u64) {
    let grid = Grid::with_sets(1).await;
    let term = grid.move_leader(SET, 1).await;
    grid.converged_commands(SET).await;
    (grid, term)
}

fn set_both_ways(grid: &Grid, (one, other): (u32, u32), mode: Mode) {
    [(one, other), (other, one)].iter().for_each(|link| grid.links[link].set(mode));
}

/// Opens the bulk connections between all hosts, as SQL traffic would.
async fn connect_bulk(grid: &Grid) {
    for (from, to) in grid.links.keys() {
        grid.running(*from).peers.call(*to, Class::Bulk, 200, Bytes::new()).await.unwrap_err();
    }
}

/// Gives host 1 a large entry to replicate. Asserts that host 1 soon detects that it is impaired (loses large packets),
/// and that another host leads.
async fn assert_transfers_leadership(grid: &Grid, term: u64) {
    let _stalled = grid.group(1, SET).propose(term, command(1, &LARGE));
    let impaired = until("host 1 is impaired", || grid.running(1).peers.is_impaired());
    timeout(TRANSFER_TIMEOUT, join(impaired, grid.leader_other_than(SET, Some(1)))).await.expect("another host leads");
}

#[test]
fn a_leader_with_one_lossy_and_one_silent_peer_steps_down() {
    simulate(async || {
        let (grid, term) = grid().await;
        grid.isolate(1, Mode::Frozen);
        grid.links[&(1, 2)].set(Mode::LargePacketLoss);
        grid.links[&(2, 1)].set(Mode::Open);
        assert_transfers_leadership(&grid, term).await;
        assert!(!grid.running(2).peers.is_impaired());
        grid.stop().await;
    });
}

#[test]
fn connection_resets_do_not_hide_large_packet_loss() {
    simulate(async || {
        let (grid, term) = grid().await;
        let set = |mode| [2, 3].into_iter().for_each(|peer| grid.links[&(1, peer)].set(mode));
        // Reset the connections before a ping can detect that they have stalled.
        let resets = async {
            loop {
                sleep(Duration::from_millis(400)).await;
                set(Mode::Cut);
                sleep(Duration::from_millis(1)).await;
                set(Mode::LargePacketLoss);
            }
        };
        set(Mode::LargePacketLoss);
        tokio::select! {
            () = assert_transfers_leadership(&grid, term) => {}
            () = resets => {}
        }
        grid.stop().await;
    });
}

#[test]
fn a_leading_witness_waits_for_the_healthy_replica_to_catch_up() {
    simulate(async || {
        for (impaired, healthy) in [(2, 3), (3, 2)] {
            let (grid, term) = grid().await;
            let witness = grid.group(1, SET);
            grid.running(impaired).raft.set_unhealthy(true);
            grid.links[&(1, healthy)].set(Mode::Frozen);
            witness.propose(term, command(1, b"")).await.unwrap();
            // Become a witness only now, because a witness does not reply to commands.
            grid.machine(1, SET).is_witness.store(true, Ordering::Relaxed);
            let thaw = async {
                sleep(Duration::from_millis(50)).await;
                grid.links[&(1, healthy)].set(Mode::Open);
            };
            assert!(join(witness.step_down(), thaw).await.0);
            assert_eq!(*witness.watch_leader().borrow(), Some(element(1, healthy)));
            grid.stop().await;
        }
    });
}

#[test]
fn a_leader_with_a_degraded_disk_steps_down_only_when_commits_need_that_disk() {
    simulate(async || {
        let (grid, term) = grid().await;
        grid.running(1).raft.set_unhealthy(true);
        sleep(TRANSFER_TIMEOUT).await;
        assert_eq!(grid.leader(SET).await, (1, term));
        set_both_ways(&grid, (1, 3), Mode::Cut);
        assert_eq!(timeout(TRANSFER_TIMEOUT, grid.leader_other_than(SET, Some(1))).await.unwrap(), (2, term + 1));
        grid.stop().await;
    });
}

#[test]
fn a_leader_with_a_degraded_disk_stays_if_the_next_leader_would_need_that_disk() {
    simulate(async || {
        let (grid, term) = grid().await;
        grid.running(1).raft.set_unhealthy(true);
        grid.isolate(3, Mode::Cut);
        sleep(2 * TRANSFER_TIMEOUT).await;
        assert_eq!(grid.leader(SET).await, (1, term));
        grid.stop().await;
    });
}

#[test]
fn an_impaired_leader_that_reaches_only_the_witness_transfers_leadership_to_it() {
    simulate(async || {
        let (grid, term) = grid().await;
        connect_bulk(&grid).await;
        grid.group(1, SET).set_witnesses(&[element(1, 2)]);
        set_both_ways(&grid, (1, 3), Mode::Frozen);
        set_both_ways(&grid, (1, 2), Mode::LargePacketLoss);
        // Stall only the bulk connection. The log has no large entry, so heartbeats continue.
        let _stalled = grid.running(1).peers.send(2, Class::Bulk, 200, Bytes::from_static(&LARGE));
        assert_eq!(timeout(TRANSFER_TIMEOUT, grid.leader_other_than(SET, Some(1))).await.unwrap(), (2, term + 1));
        grid.stop().await;
    });
}

#[test]
fn a_leader_with_flapping_links_steps_down() {
    for links in [[(1, 2), (1, 3)], [(2, 1), (3, 1)]] {
        simulate(async move || {
            let (grid, term) = grid().await;
            connect_bulk(&grid).await;
            for (from, to) in links {
                assert_eq!(grid.leader(SET).await, (1, term));
                grid.links[&(from, to)].set(Mode::Frozen);
                until("the link is dropped", || grid.running(from).peers.unreachable(to) == Some(true)).await;
                grid.links[&(from, to)].set(Mode::Open);
                until("the link is back", || grid.running(from).peers.unreachable(to) == Some(false)).await;
            }
            timeout(TRANSFER_TIMEOUT, grid.leader_other_than(SET, Some(1))).await.expect("another host leads");
            grid.stop().await;
        });
    }
}

#[test]
fn a_degraded_disk_causes_no_transfer_while_all_members_are_reachable() {
    simulate(async || {
        let (grid, term) = grid().await;
        let (leader, nowhere) = (grid.running(1), &grid.links[&(3, 2)]);
        nowhere.set(Mode::Cut);
        leader.peers.set_address(4, &nowhere.address);
        leader.peers.call(4, Class::Bulk, 200, Bytes::new()).await.unwrap_err();
        assert_eq!(leader.peers.unreachable(4), Some(true));
        nowhere.set(Mode::Open);
        leader.raft.set_unhealthy(true);
        sleep(2 * TRANSFER_TIMEOUT).await;
        assert_eq!(grid.leader(SET).await, (1, term));
        grid.stop().await;
    });
}

#[test]
fn repeated_leadership_transfers_back_off() {
    simulate(async || {
        let (grid, term) = grid().await;
        connect_bulk(&grid).await;
        set_both_ways(&grid, (1, 3), Mode::Cut);
        // Host 2 keeps returning the leadership. While marked unhealthy, host 2 may transfer to any voter, even an
        // unhealthy one, as a witness may.
        let hand_back = async {
            loop {
                until("host 2 leads", || grid.group(2, SET).term().is_some()).await;
                grid.running(2).raft.set_unhealthy(true);
                drop(grid.group(2, SET).transfer_leader(element(1, 1)).await);
                grid.running(2).raft.set_unhealthy(false);
                sleep(Duration::from_millis(20)).await;
            }
        };
        grid.running(1).raft.set_unhealthy(true);
        drop(timeout(Duration::from_secs(20), hand_back).await);
        let transfers = grid.leader(SET).await.1 - term;
        assert!((4..=16).contains(&transfers), "{transfers} transfers");
        grid.stop().await;
    });
}

#[test]
fn a_slow_leader_steps_down_unless_all_hosts_are_slow() {
    simulate(async || {
        let (grid, term) = grid().await;
        for (from, to) in grid.links.keys() {
            grid.running(*from).peers.call(*to, Class::Consensus, 200, Bytes::new()).await.unwrap_err();
        }
        grid.links.values().for_each(|link| link.set(Mode::Slow));
        sleep(2 * TRANSFER_TIMEOUT).await;
        assert_eq!(grid.leader(SET).await, (1, term));
        // Planned transfers still work.
        grid.group(1, SET).transfer_leader(element(1, 2)).await.unwrap();
        assert_eq!(grid.leader_other_than(SET, Some(1)).await.0, 2);
        set_both_ways(&grid, (1, 3), Mode::Open);
        let (new_leader, _) = grid.leader_other_than(SET, Some(2)).await;
        assert!(grid.running(2).raft.has_poor_links() && !grid.running(new_leader).raft.has_poor_links());
        grid.stop().await;
    });
}

#[test]
fn a_slow_leader_steps_down_under_write_load() {
    simulate(async || {
        let (grid, term) = grid().await;
        [2, 3].into_iter().for_each(|peer| grid.links[&(1, peer)].set(Mode::Slow));
        let writes = async {
            let mut number = 0;
            while grid.group(1, SET).propose(term, command(number, &vec![0; 40 << 10])).await.is_ok() {
                number += 1;
            }
        };
        timeout(2 * TRANSFER_TIMEOUT, writes).await.expect("the leader steps down");
        grid.leader_other_than(SET, Some(1)).await;
        grid.stop().await;
    });
}
