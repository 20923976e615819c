//! Tests of new and lagging elements: snapshots, member replacement and log retention.

use std::collections::BTreeMap;

use futures::future::join_all;
use quorate_raft::{GroupId, Member};

use crate::simulate;
use crate::support::{Grid, Mode, SET, SNAPSHOT, command, element, eventually, until};

/// Applies `count` commands of `bytes` bytes each, with numbers from `first`.
async fn fill(grid: &Grid, id: GroupId, first: u64, count: u64, bytes: usize) {
    let (leader, term) = grid.leader(id).await;
    let group = grid.group(leader, id);
    let replies = (first..first + count).map(|n| group.propose(term, command(n, &vec![n as u8; bytes])));
    assert!(join_all(replies.collect::<Vec<_>>()).await.iter().all(Result::is_ok));
}

async fn purge(grid: &Grid, instance: u32, id: GroupId) {
    let group = grid.group(instance, id);
    let log = grid.running(instance).raft.log().group(id).unwrap();
    eventually("the log is purged", async || {
        group.flush_and_purge(0).await.unwrap();
        log.purged_index().is_some_and(|purged| purged + 3 >= group.last_index()).then_some(())
    })
    .await;
}

#[test]
fn a_leftover_checkpoint_does_not_cause_repeated_snapshots_for_another_member() {
    simulate(async || {
        let mut grid = Grid::with_sets(1).await;
        grid.move_leader(SET, 1).await;
        grid.kill(2).await;
        fill(&grid, SET, 1000, 200, 64 << 10).await;
        purge(&grid, 1, SET).await;
        purge(&grid, 3, SET).await;
        grid.links[&(1, 2)].cut_at(SNAPSHOT, 5);
        grid.restart(2, &[(SET, element(1, 2))]).await;
        until("the transfer has broken", || grid.links[&(1, 2)].has_cut()).await;
        grid.links[&(1, 2)].set(Mode::Cut);
        grid.move_leader(SET, 3).await;
        until("another leader has sent a snapshot", || grid.machine(2, SET).installs() == 1).await;
        grid.links[&(1, 2)].set(Mode::Open);
        grid.move_leader(SET, 1).await;

        grid.kill(3).await;
        fill(&grid, SET, 2000, 200, 10).await;
        purge(&grid, 1, SET).await;
        grid.restart(3, &[(SET, element(1, 3))]).await;
        until("the snapshot is installed", || grid.machine(3, SET).installs() > 0).await;
        assert_eq!((grid.converged_commands(SET).await.len(), grid.machine(3, SET).installs()), (401, 1));
        grid.stop().await;
    });
}

#[test]
fn a_stale_element_gets_a_snapshot_and_an_interrupted_transfer_resumes() {
    simulate(async || {
        let mut grid = Grid::with_sets(1).await;
        let (leader, _) = grid.leader(SET).await;
        let away = leader % 3 + 1;
        grid.propose(SET, 1).await;
        grid.kill(away).await;
        // About 12 MiB: 24 chunks of 512 KiB, plus a few for the smaller files.
        fill(&grid, SET, 1000, 200, 64 << 10).await;
        for instance in (1..=3).filter(|i| *i != away) {
            purge(&grid, instance, SET).await;
        }
        let (leader, _) = grid.leader(SET).await;
        let link = &grid.links[&(leader, away)];
        let before = link.requests(SNAPSHOT);
        // The readiness check and the snapshot offer precede the chunks, so a cut at message 16 falls about halfway
        // through the chunks.
        link.cut_at(SNAPSHOT, 16);
        grid.restart(away, &[(SET, element(1, away))]).await;
        let link = &grid.links[&(leader, away)];
        until("the connection was cut", || link.has_cut()).await;
        // The element has applied its whole log, but knows that it has not caught up.
        assert_ne!(grid.group(away, SET).entries_to_catch_up(), Some(0));
        // Apply more, so that the retained checkpoint is older than the leader's current state.
        fill(&grid, SET, 2000, 20, 10).await;
        let applied = grid.converged_commands(SET).await;
        assert_eq!(applied.len(), 222);
        let machine = grid.machine(away, SET);
        assert_eq!(machine.installs(), 1);
        assert!(machine.payload() == grid.machine(leader, SET).payload());
        let sent = link.requests(SNAPSHOT) - before;
        assert!((27..=39).contains(&sent), "{sent} messages: the transfer should resume where it was cut");
        let scratch = grid.host(away).directory.join(format!("element{}/scratch", element(1, away)));
        eventually("the received files are removed", async || {
            let left = |d: &str| std::fs::read_dir(scratch.join(d)).map_or(0, Iterator::count);
            (left("incoming") == 0).then_some(())
        })
        .await;
        let outgoing = grid.host(leader).directory.join(format!("element{}/scratch/outgoing", element(1, leader)));
        until("the checkpoint is gone", || std::fs::read_dir(&outgoing).map_or(0, Iterator::count) == 0).await;

        // The element is a full member again: it forms a quorum without the third one, and keeps its data across a
        // restart.
        let third = (1..=3).find(|i| *i != leader && *i != away).unwrap();
        grid.kill(third).await;
        grid.propose(SET, 3000).await;
        grid.kill(away).await;
        grid.restart(away, &[(SET, element(1, away))]).await;
        assert!(grid.machine(away, SET).commands().len() >= 201, "the snapshot was installed durably");
        let applied = grid.converged_commands(SET).await;
        assert!(applied.contains(&3000));
        grid.stop().await;
    });
}

#[test]
fn an_absent_member_pins_no_log_and_causes_no_checkpoints() {
    simulate(async || {
        let mut grid = Grid::with_sets(1).await;
        let (leader, _) = grid.leader(SET).await;
        let away = leader % 3 + 1;
        let staying: Vec<u32> = (1..=3).filter(|i| *i != away).collect();
        grid.propose(SET, 0).await;
        grid.kill(away).await;
        fill(&grid, SET, 100, 100, 10).await;
        for instance in &staying {
            purge(&grid, *instance, SET).await;
        }
        // Restart the host without its element.
        grid.restart(away, &[]).await;
        let (leader, _) = grid.leader(SET).await;
        let link = &grid.links[&(leader, away)];
        until("the leader has tried several times to send a snapshot", || link.requests(SNAPSHOT) > 5).await;
        assert_eq!(grid.machine(leader, SET).checkpoints(), 0, "an absent element needs no checkpoint");
        // Stop the host too. The other members continue, and purge their logs.
        grid.kill(away).await;
        for round in 2..6 {
            fill(&grid, SET, 100 * round, 100, 10).await;
            for instance in &staying {
                purge(&grid, *instance, SET).await;
            }
        }
        grid.restart(away, &[(SET, element(1, away))]).await;
        assert_eq!(grid.converged_commands(SET).await.len(), 502);
        assert_eq!(grid.machine(away, SET).installs(), 1);
        grid.stop().await;
    });
}

#[test]
fn a_snapshot_sent_during_proposals_misses_no_command() {
    simulate(async || {
        let mut grid = Grid::with_sets(1).await;
        let (leader, _) = grid.leader(SET).await;
        let away = leader % 3 + 1;
        grid.kill(away).await;
        fill(&grid, SET, 0, 100, 50_000).await;
        for round in 0..3 {
            for instance in (1..=3).filter(|i| *i != away) {
                purge(&grid, instance, SET).await;
            }
            let (leader, _) = grid.leader(SET).await;
            grid.links[&(leader, away)].cut_at(SNAPSHOT, 3);
            grid.restart(away, &[(SET, element(1, away))]).await;
            let mut number = 10_000 * (round + 1);
            let machine = grid.machine(away, SET);
            // Keep purging during the transfer, as a real instance does.
            while machine.installs() == 0 || number % 100 != 0 {
                grid.propose(SET, number).await;
                number += 1;
                if number % 20 == 0 {
                    for instance in (1..=3).filter(|i| *i != away) {
                        grid.group(instance, SET).flush_and_purge(5).await.unwrap();
                    }
                }
            }
            grid.converged_commands(SET).await;
            assert!(machine.payload() == grid.machine(leader, SET).payload());
            grid.kill(away).await;
            std::fs::remove_dir_all(grid.host(away).directory.join(format!("element{}/store", element(1, away)))).ok();
            // Remove the log with the store. The element must not keep voting with a log that its store no longer
            // matches.
            std::fs::remove_dir_all(grid.host(away).directory.join("log")).unwrap();
            fill(&grid, SET, 10_000 * (round + 1) + 5000, 30, 100).await;
        }
        grid.stop().await;
    });
}

#[test]
fn one_snapshot_is_enough_despite_concurrent_writes() {
    simulate(async || {
        let mut grid = Grid::with_sets(1).await;
        let (leader, _) = grid.leader(SET).await;
        let away = leader % 3 + 1;
        grid.kill(away).await;
        fill(&grid, SET, 0, 200, 64 << 10).await;
        let staying: Vec<u32> = (1..=3).filter(|i| *i != away).collect();
        for instance in &staying {
            purge(&grid, *instance, SET).await;
        }
        grid.restart(away, &[(SET, element(1, away))]).await;
        let machine = grid.machine(away, SET);
        let mut number = 1000;
        // Continue after the snapshot is installed, because the element needs the later entries until it has caught up.
        let mut left = 100;
        while left > 0 {
            grid.propose(SET, number).await;
            number += 1;
            left -= u64::from(machine.installs() > 0);
            if number % 5 == 0 {
                for instance in &staying {
                    grid.group(*instance, SET).flush_and_purge(0).await.unwrap();
                }
            }
        }
        grid.converged_commands(SET).await;
        assert_eq!(machine.installs(), 1);
        grid.stop().await;
    });
}

#[test]
fn a_new_element_replaces_one_that_is_gone() {
    simulate(async || {
        let mut grid = Grid::start(4).await;
        for instance in 1..=3 {
            grid.start_element(instance, SET, element(1, instance)).await;
        }
        let members: BTreeMap<_, _> = (1..=3).map(|i| (element(1, i), Member { instance: i })).collect();
        grid.group(1, SET).initialize(members.clone()).await.unwrap();
        grid.group(1, SET).initialize(members).await.expect("a second call is harmless");
        let (leader, _) = grid.leader(SET).await;
        let gone = leader % 3 + 1;
        fill(&grid, SET, 0, 300, 20_000).await;
        grid.kill(gone).await;
        for instance in (1..=3).filter(|i| *i != gone) {
            purge(&grid, instance, SET).await;
        }
        grid.start_element(4, SET, 99).await;
        let (leader, _) = grid.leader(SET).await;
        grid.group(leader, SET).replace_member(element(1, gone), 99, Member { instance: 4 }).await.unwrap();
        let members = grid.group(leader, SET).members();
        assert!(members.contains_key(&99) && !members.contains_key(&element(1, gone)), "{members:?}");
        assert_eq!(grid.machine(4, SET).installs(), 1);
        grid.converged_commands(SET).await;
        // The new element is a full voter: it counts for commits and quorum checks when another member is down, and it
        // can lead.
        let other = (1..=3).find(|i| *i != leader && *i != gone).unwrap();
        grid.kill(other).await;
        grid.propose(SET, 1000).await;
        let (leader, term) = grid.leader(SET).await;
        assert!(grid.group(leader, SET).confirm_leadership(term).await);
        grid.move_leader(SET, 4).await;
        grid.propose(SET, 1001).await;
        // The replaced element restarts, and does not disturb the group.
        let (leader, term) = grid.leader(SET).await;
        grid.restart(gone, &[(SET, element(1, gone))]).await;
        grid.propose(SET, 1002).await;
        assert_eq!(grid.leader(SET).await, (leader, term));
        grid.stop().await;
    });
}

#[test]
fn a_replacement_waits_until_the_new_element_has_caught_up() {
    simulate(async || {
        let mut grid = Grid::start(4).await;
        for instance in 1..=3 {
            grid.start_element(instance, SET, element(1, instance)).await;
        }
        let members = (1..=3).map(|i| (element(1, i), Member { instance: i }));
        grid.group(1, SET).initialize(members.collect()).await.unwrap();
        fill(&grid, SET, 0, 3000, 10).await;
        let (leader, _) = grid.leader(SET).await;
        purge(&grid, leader, SET).await;
        grid.start_element(4, SET, 99).await;
        grid.links[&(leader, 4)].set(Mode::Frozen);
        let group = grid.group(leader, SET);
        let old = element(1, leader % 3 + 1);
        let changing = tokio::spawn({
            let group = group.clone();
            async move { group.replace_member(old, 99, Member { instance: 4 }).await }
        });
        until("the new element is a learner", || group.members().contains_key(&99)).await;
        grid.propose(SET, 5000).await;
        assert!(!changing.is_finished(), "the new element has not caught up");
        grid.links[&(leader, 4)].set(Mode::Open);
        changing.await.unwrap().unwrap();
        assert!(grid.machine(4, SET).contains(2999));
        grid.stop().await;
    });
}

#[test]
fn a_new_element_that_is_lost_before_it_caught_up_is_replaced_too() {
    simulate(async || {
        let mut grid = Grid::start(5).await;
        for instance in 1..=3 {
            grid.start_element(instance, SET, element(1, instance)).await;
        }
        let members = (1..=3).map(|i| (element(1, i), Member { instance: i }));
        grid.group(1, SET).initialize(members.collect()).await.unwrap();
        fill(&grid, SET, 0, 100, 10).await;
        let (leader, _) = grid.leader(SET).await;
        let group = grid.group(leader, SET);
        let old = element(1, leader % 3 + 1);
        // Instance 4 runs no element, so this learner never catches up.
        let waiting = tokio::spawn({
            let group = group.clone();
            async move { group.replace_member(old, 98, Member { instance: 4 }).await }
        });
        until("the new element is a learner", || group.members().contains_key(&98)).await;
        waiting.abort();
        // The previous membership change must be committed first. Committing a later entry ensures that.
        grid.propose(SET, 5000).await;
        grid.start_element(5, SET, 99).await;
        group.replace_member(old, 99, Member { instance: 5 }).await.unwrap();
        // The abandoned learner is still a member, as it would be after a leader change during the replacement. Remove
        // it too.
        group.replace_member(98, 99, Member { instance: 5 }).await.unwrap();
        let left: Vec<_> = group.members().into_keys().collect();
        let mut expected: Vec<_> = (1..=3).map(|i| element(1, i)).filter(|id| *id != old).chain([99]).collect();
        expected.sort_unstable();
        assert_eq!(left, expected);
        assert!(grid.machine(5, SET).contains(99));
        grid.stop().await;
    });
}

#[test]
fn a_purge_keeps_unflushed_entries_and_the_requested_retention() {
    simulate(async || {
        let mut grid = Grid::with_sets(1).await;
        fill(&grid, SET, 0, 50, 10).await;
        let (leader, _) = grid.leader(SET).await;
        for number in 100..400 {
            grid.propose(SET, number).await;
        }
        let group = grid.group(leader, SET);
        let log = grid.running(leader).raft.log().group(SET).unwrap();
        assert_eq!(log.purged_index(), None, "nothing is purged automatically");
        let last = group.last_index();
        group.flush_and_purge(100).await.unwrap();
        until("the log is purged", || log.purged_index() == Some(last - 100)).await;
        group.flush_and_purge(100).await.expect("a repeated purge is harmless");
        group.flush_and_purge(10_000).await.expect("keeping more than the log has is harmless");
        assert_eq!(log.purged_index(), Some(last - 100));
        drop(log);
        drop(group);
        grid.kill(leader).await;
        grid.restart(leader, &[(SET, element(1, leader))]).await;
        let machine = grid.machine(leader, SET);
        assert_eq!(machine.commands().len(), 350, "the purged entries are in the store");
        grid.converged_commands(SET).await;
        grid.stop().await;
    });
}
