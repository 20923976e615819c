//! Tests of changes to the set of voters.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use quorate_raft::Member;

use crate::simulate;
use crate::support::{Grid, SET, element, eventually};

fn first_members(instances: u32) -> BTreeMap<u64, Member> {
    (1..=instances).map(|instance| (element(1, instance), Member { instance })).collect()
}

#[test]
fn no_voter_is_dropped_while_one_that_stays_lacks_a_commit() {
    simulate(async || {
        let mut grid = Grid::start(5).await;
        for instance in 1..=5 {
            grid.start_element(instance, SET, element(1, instance)).await;
        }
        grid.group(1, SET).initialize(first_members(5)).await.unwrap();
        grid.converged_commands(SET).await;
        grid.kill(3).await;
        grid.propose(SET, 1).await;
        grid.move_leader(SET, 1).await;
        assert!(!grid.group(1, SET).step_membership(&first_members(3), true).await.unwrap());
        assert!(grid.group(1, SET).is_target_voter(element(1, 5)));
        grid.restart(3, &[(SET, element(1, 3))]).await;
        eventually("three voters are left", async || {
            grid.group(grid.leader(SET).await.0, SET).step_membership(&first_members(3), true).await.ok()?.then_some(())
        })
        .await;
        grid.stop().await;
    });
}

#[test]
fn one_vote_confirms_a_leader_only_where_two_are_a_quorum() {
    simulate(async || {
        let mut grid = Grid::start(5).await;
        for instance in 1..=5 {
            grid.start_element(instance, SET, element(1, instance)).await;
        }
        grid.group(1, SET).initialize(first_members(5)).await.unwrap();
        grid.converged_commands(SET).await;
        let (leader, term) = grid.leader(SET).await;
        assert!(!grid.group(leader, SET).is_confirmed_by(term, element(1, leader % 5 + 1)), "two of five");
        eventually("three voters are left, and one other vote confirms the leader", async || {
            let (leader, term) = grid.leader(SET).await;
            let group = grid.group(leader, SET);
            (group.step_membership(&first_members(3), true).await.ok()?
                && group.is_confirmed_by(term, element(1, leader % 3 + 1)))
            .then_some(())?;
            assert!(!group.is_confirmed_by(term, element(1, leader)), "its own vote counts once");
            assert!(!group.is_confirmed_by(term, element(1, 5)), "a removed member has no vote");
            assert!(!group.is_confirmed_by(term - 1, element(1, leader % 3 + 1)), "that term is over");
            Some(())
        })
        .await;
        grid.stop().await;
    });
}

#[test]
fn the_last_voter_with_a_store_is_not_dropped() {
    simulate(async || {
        let grid = Grid::with_sets(1).await;
        grid.move_leader(SET, 3).await;
        let (leader, others) = (grid.group(3, SET), first_members(2));
        (1..=2).for_each(|instance| grid.machine(instance, SET).is_witness.store(true, Ordering::Relaxed));
        assert!(!leader.step_membership(&others, true).await.unwrap());
        assert!(leader.term().is_some() && leader.is_target_voter(element(1, 3)));
        grid.machine(2, SET).is_witness.store(false, Ordering::Relaxed);
        eventually("two voters are left", async || {
            grid.group(grid.leader(SET).await.0, SET).step_membership(&others, true).await.ok()?.then_some(())
        })
        .await;
        grid.stop().await;
    });
}
