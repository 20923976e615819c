//! Tests of read leases: an element that reports itself as current has every acknowledged write, despite partitions,
//! leader changes and membership changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use quorate_raft::{Group, Member};
use tokio::task::JoinSet;

use crate::simulate;
use crate::support::{Grid, Mode, SET, command, element, eventually, until};

/// Three elements, each with a reader that constantly checks the result of `is_current`.
struct LeaseGrid {
    grid: Grid,
    acknowledged: Arc<AtomicU64>,
    readers: JoinSet<()>,
}

impl LeaseGrid {
    async fn start() -> LeaseGrid {
        let grid = Grid::with_leases().await;
        let (acknowledged, mut readers) = (Arc::new(AtomicU64::new(1)), JoinSet::new());
        grid.propose(SET, 1).await;
        for instance in 1..=3 {
            let (group, machine, acknowledged) =
                (grid.group(instance, SET), grid.machine(instance, SET), acknowledged.clone());
            readers.spawn(async move {
                loop {
                    let before = acknowledged.load(SeqCst);
                    assert!(!group.is_current() || machine.contains(before), "{instance} lacks {before}");
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            });
        }
        LeaseGrid { grid, acknowledged, readers }
    }

    async fn until_current(&self, instance: u32) {
        until("the element has a lease", || self.grid.group(instance, SET).is_current()).await;
    }

    /// Commits a command without the instance `absent`, and asserts that this instance no longer reports itself as
    /// current.
    async fn write_without(&self, absent: u32) {
        let number = self.acknowledged.load(SeqCst) + 1;
        eventually("the command is committed", async || {
            let (leader, term) = self.grid.leader_other_than(SET, Some(absent)).await;
            self.grid.group(leader, SET).propose(term, command(number, b"")).await.ok()
        })
        .await;
        self.acknowledged.store(number, SeqCst);
        assert!(!self.grid.group(absent, SET).is_current(), "{number} was committed during its lease");
    }

    async fn stop(mut self) {
        self.readers.abort_all();
        while let Some(ended) = self.readers.join_next().await {
            assert!(ended.is_err_and(|error| error.is_cancelled()), "a reader has seen stale data");
        }
        self.grid.stop().await;
    }
}

#[test]
fn nothing_is_committed_without_a_holder_while_its_lease_lasts() {
    simulate(async || {
        let leased = LeaseGrid::start().await;
        for mode in [Mode::Frozen, Mode::Cut, Mode::Frozen] {
            let follower = leased.grid.leader(SET).await.0 % 3 + 1;
            leased.until_current(follower).await;
            leased.grid.isolate(follower, mode);
            leased.write_without(follower).await;
            leased.grid.isolate(follower, Mode::Open);
        }
        leased.stop().await;
    });
}

#[test]
fn no_new_leader_is_elected_while_a_lease_lasts() {
    simulate(async || {
        let leased = LeaseGrid::start().await;
        for _ in 0..3 {
            let leader = leased.grid.leader(SET).await.0;
            let (holder, new_leader) = (leader % 3 + 1, (leader + 1) % 3 + 1);
            leased.until_current(holder).await;
            // A leadership transfer starts an election without waiting for an election timeout.
            leased.grid.isolate(holder, Mode::Frozen);
            leased.grid.move_leader(SET, new_leader).await;
            leased.write_without(holder).await;
            leased.grid.isolate(holder, Mode::Open);
        }
        let leader = leased.grid.leader(SET).await.0;
        leased.until_current(leader).await;
        leased.grid.isolate(leader, Mode::Frozen);
        leased.write_without(leader).await;
        leased.stop().await;
    });
}

#[test]
fn a_leaders_lease_lasts_under_writes_and_ends_before_the_next_leader_serves() {
    simulate(async || check_leaders_lease(Grid::with_leases().await, Group::leads_by_lease).await);
}

#[test]
fn a_short_lease_does_so_too_and_needs_no_configuration() {
    simulate(async || check_leaders_lease(Grid::with_sets(1).await, Group::leads_by_short_lease).await);
}

#[test]
fn a_short_lease_ends_when_the_voters_change() {
    simulate(async || {
        let grid = Grid::with_sets(1).await;
        let term = grid.move_leader(SET, 1).await;
        let group = grid.group(1, SET);
        until("the element has a lease", || group.leads_by_short_lease(term)).await;
        let (began, alone) = (tokio::time::Instant::now(), BTreeMap::from([(element(1, 1), Member { instance: 1 })]));
        group.step_membership(&alone, true).await.unwrap();
        assert!(began.elapsed() < Duration::from_millis(50), "the lease would have expired anyway");
        assert!(!group.leads_by_short_lease(term));
        until("the element has a lease again", || group.leads_by_short_lease(term)).await;
        grid.stop().await;
    });
}

#[test]
fn a_thousand_reads_by_the_short_lease_send_under_a_hundred_requests() {
    const SHORT_LEASE: u8 = 12;
    simulate(async || {
        let grid = Grid::with_sets(1).await;
        let term = grid.move_leader(SET, 1).await;
        let group = grid.group(1, SET);
        until("the element has a lease", || group.leads_by_short_lease(term)).await;
        let requests = || grid.links.values().map(|link| link.requests(SHORT_LEASE)).sum::<u64>();
        let before = requests();
        for _ in 0..1000 {
            assert!(group.leads_by_short_lease(term));
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert!((1..100).contains(&(requests() - before)), "{} requests", requests() - before);
        // Without readers, the lease is not renewed.
        tokio::time::sleep(Duration::from_millis(100)).await;
        let before = requests();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(requests(), before);
        grid.stop().await;
    });
}

async fn check_leaders_lease(grid: Grid, leads: fn(&Group, u64) -> bool) {
    for round in 0..4 {
        let (leader, term) = grid.leader(SET).await;
        let (group, follower) = (grid.group(leader, SET), leader % 3 + 1);
        until("the element has a lease", || leads(&group, term)).await;
        for number in 1..50 {
            let (written, is_leased) = tokio::join!(group.propose(term, command(100 * round + number, b"")), async {
                tokio::task::yield_now().await;
                leads(&group, term)
            });
            assert!(written.is_ok() && is_leased);
        }
        assert!(!leads(&group, term + 1) && !leads(&grid.group(follower, SET), term));

        let has_new_leader = || (1..=3).any(|instance| grid.group(instance, SET).term() > Some(term));
        let reads = until("another element leads", || {
            let has_new_leader = has_new_leader();
            assert!(!(leads(&group, term) && has_new_leader));
            has_new_leader
        });
        if round % 2 == 0 {
            grid.isolate(leader, Mode::Cut);
            reads.await;
            grid.isolate(leader, Mode::Open);
        } else {
            tokio::join!(grid.move_leader(SET, follower), reads);
        }
    }
    grid.stop().await;
}

#[test]
fn a_removed_voter_is_not_current() {
    simulate(async || {
        let leased = LeaseGrid::start().await;
        leased.grid.move_leader(SET, 1).await;
        leased.until_current(2).await;
        let alone = BTreeMap::from([(element(1, 1), Member { instance: 1 })]);
        eventually("one voter is left", async || {
            leased.grid.group(1, SET).step_membership(&alone, true).await.ok()?.then_some(())
        })
        .await;
        leased.write_without(2).await;
        leased.until_current(1).await;
        leased.stop().await;
    });
}

#[test]
fn no_element_is_current_without_leases() {
    simulate(async || {
        let grid = Grid::with_sets(1).await;
        for number in 1..20 {
            grid.propose(SET, number).await;
            assert!((1..=3).all(|instance| !grid.group(instance, SET).is_current()));
            let (leader, term) = grid.leader(SET).await;
            assert!(!grid.group(leader, SET).leads_by_lease(term));
        }
        grid.stop().await;
    });
}
