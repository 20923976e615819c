//! Tests of elections, leadership transfers and quorum checks.

use std::time::{Duration, Instant};

use futures::future::join_all;
use quorate_raft::peers::Class;
use quorate_raft::{GroupId, Member, RaftTimeouts};
use quorate_simulator::Host;

use crate::simulate;
use crate::support::{
    APPEND, Grid, Mode, QUORUM_CHECK, SET, TIMEOUT, TRANSFER, VOTE, command, element, eventually, until,
};

#[test]
fn an_isolated_deposed_leader_fails_the_quorum_check() {
    simulate(async || {
        for mode in [Mode::Frozen, Mode::Cut] {
            let grid = Grid::with_sets(1).await;
            grid.propose(SET, 1).await;
            let (old, term) = grid.leader(SET).await;
            let group = grid.group(old, SET);
            grid.isolate(old, mode);
            let isolated_proposal = group.propose(term, command(2, b""));
            let (new, new_term) = grid.leader_other_than(SET, Some(old)).await;
            assert!(new != old && new_term > term);
            assert_eq!(group.term(), Some(term), "the old leader still believes that it leads");
            assert!(!group.confirm_leadership(term).await, "its quorum check fails");
            assert!(grid.group(new, SET).confirm_leadership(new_term).await);
            let third = grid.group(6 - old - new, SET);
            assert_eq!(third.vote(), Some((element(1, new), new_term)), "the third voter has voted for the new leader");
            assert!(!grid.group(new, SET).confirm_leadership(term).await, "a quorum check for another term fails");
            // After the partition heals, the old leader's unacknowledged proposal is discarded.
            grid.isolate(old, Mode::Open);
            until("the old leader learns of the new one", || group.term().is_none()).await;
            let result = tokio::time::timeout(TIMEOUT, isolated_proposal).await.expect("the isolated proposal ends");
            assert!(result.is_err());
            let applied = grid.converged_commands(SET).await;
            assert!(!applied.contains(&2));
            assert_eq!(grid.machine(old, SET).leaderships(), [term, 0], "{mode:?}");
            grid.stop().await;
        }
    });
}

#[test]
fn an_exited_leader_is_replaced_before_the_election_timeout() {
    simulate(async || {
        // An ordinary election would begin only after twice this time.
        let election_timeout = Duration::from_secs(4);
        let slow_elections = RaftTimeouts {
            heartbeat: Duration::from_millis(60),
            election_min: election_timeout,
            election_max: election_timeout * 5 / 4,
        };
        let mut grid = Grid::with_sets_and_times(3, slow_elections).await;
        grid.connect_directly();
        let sets: Vec<GroupId> = (1..=3).map(|set| GroupId { database: 1, set }).collect();
        for set in &sets {
            grid.propose(*set, 1).await;
        }
        let (exited, _) = grid.leader(sets[0]).await;
        for set in &sets {
            grid.converged_commands(*set).await;
            for instance in 1..=3 {
                let group = grid.group(instance, *set);
                until("the element knows its leader", || group.leader_hint().is_some()).await;
            }
        }
        grid.kill(exited).await;
        let killed = Instant::now();
        for set in &sets {
            let (new_leader, _) = grid.leader_other_than(*set, Some(exited)).await;
            assert_ne!(new_leader, exited);
            grid.propose(*set, 2).await;
        }
        // Allow for a retry, in case both remaining voters campaigned at the same moment.
        assert!(killed.elapsed() < 2 * election_timeout, "it took {:?}", killed.elapsed());
        grid.stop().await;
    });
}

#[test]
fn a_follower_whose_connections_to_the_leader_are_refused_does_not_depose_it() {
    simulate(async || {
        let grid = Grid::with_sets(1).await;
        let term = grid.move_leader(SET, 1).await;
        grid.converged_commands(SET).await;
        grid.links[&(1, 2)].set(Mode::Cut);
        // This address refuses connections.
        grid.running(2).peers.set_address(1, "127.0.0.1:1");
        until("the follower believes that the leader has exited", || grid.running(2).peers.has_exited(1)).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(grid.leader(SET).await, (1, term));
        grid.stop().await;
    });
}

#[test]
fn a_leader_that_has_lost_its_quorum_does_not_keep_the_others_from_electing() {
    simulate(async || {
        let mut grid = Grid::start(5).await;
        for instance in 1..=5 {
            grid.start_element(instance, SET, element(1, instance)).await;
        }
        let members = (1..=5).map(|instance| (element(1, instance), Member { instance })).collect();
        grid.group(1, SET).initialize(members).await.unwrap();
        grid.propose(SET, 1).await;
        let (old, _) = grid.leader(SET).await;
        let others: Vec<u32> = (1..=5).filter(|instance| *instance != old).collect();
        // One follower is down, and one still reaches the leader. The other two are cut off from it, and need that
        // follower's vote.
        grid.kill(others[0]).await;
        for other in &others[2..] {
            grid.links[&(old, *other)].set(Mode::Cut);
            grid.links[&(*other, old)].set(Mode::Cut);
        }
        let cut = Instant::now();
        eventually("a command is applied", async || {
            let (leader, term) = grid.leader_other_than(SET, Some(old)).await;
            let applied = grid.group(leader, SET).propose(term, command(2, b""));
            tokio::time::timeout(Duration::from_secs(1), applied).await.ok()?.ok()
        })
        .await;
        assert!(cut.elapsed() < Duration::from_secs(15), "{:?} without a leader", cut.elapsed());
        grid.stop().await;
    });
}

/// Sets the mode of the links to an instance. Its outbound links are unaffected.
fn set_inbound_links(grid: &Grid, instance: u32, mode: Mode) {
    grid.links.iter().filter(|((_, to), _)| *to == instance).for_each(|(_, link)| link.set(mode));
}

#[test]
fn a_leader_without_inbound_connections_steps_down() {
    simulate(async || {
        let grid = Grid::with_sets(1).await;
        grid.propose(SET, 1).await;
        let (unreachable, _) = grid.leader(SET).await;
        set_inbound_links(&grid, unreachable, Mode::Cut);
        let (leader, term) = grid.leader_other_than(SET, Some(unreachable)).await;
        grid.group(leader, SET).propose(term, command(2, b"")).await.unwrap();
        set_inbound_links(&grid, unreachable, Mode::Open);
        assert_eq!(grid.converged_commands(SET).await[..2], [1, 2]);
        grid.stop().await;
    });
}

#[test]
fn a_leader_without_inbound_connections_stays_if_no_other_voter_is_electable() {
    simulate(async || {
        let mut grid = Grid::with_sets(1).await;
        grid.propose(SET, 1).await;
        let (unreachable, term) = grid.leader(SET).await;
        grid.kill(unreachable % 3 + 1).await;
        set_inbound_links(&grid, unreachable, Mode::Cut);
        let began = Instant::now();
        let (mut number, mut applied) = (1, 0);
        // Longer than an unreachable leader takes to step down.
        while began.elapsed() < Duration::from_secs(6) {
            number += 1;
            // Some proposals may fail: Raft briefly rejects them when the only other member responds slowly.
            applied += u64::from(grid.group(unreachable, SET).propose(term, command(number, b"")).await.is_ok());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert!(applied > number / 2, "{applied} of {number} commands were applied");
        assert_eq!(grid.group(unreachable, SET).term(), Some(term));
        grid.stop().await;
    });
}

#[test]
fn an_interrupted_leadership_transfer_ends_with_a_leader() {
    simulate(async || {
        // Lose the transfer request, the target's vote request, or its first append as leader.
        for lost in [TRANSFER, VOTE, APPEND] {
            let grid = Grid::with_sets(1).await;
            grid.propose(SET, 1).await;
            let (old, _) = grid.leader(SET).await;
            let target = old % 3 + 1;
            let links = || grid.links.iter().filter(|((from, to), _)| [*from, *to].contains(&target));
            let carries = |from: u32| if lost == TRANSFER { from == old } else { from == target };
            links().filter(|((from, _), _)| carries(*from)).for_each(|(_, link)| link.cut_at(lost, 1));
            // The transfer is refused until the target has responded to the leader.
            let transfer = async || grid.group(old, SET).transfer_leader(element(1, target)).await.ok();
            eventually("the transfer begins", transfer).await;
            until("the transfer is interrupted", || links().any(|((from, _), link)| carries(*from) && link.has_cut()))
                .await;
            grid.isolate(target, Mode::Cut);
            let cut = Instant::now();
            // The old leader remains leader until it is replaced, but accepts no more proposals.
            eventually("a command is applied", async || {
                let (leader, term) = grid.leader_other_than(SET, Some(target)).await;
                let applied = grid.group(leader, SET).propose(term, command(2, b""));
                tokio::time::timeout(Duration::from_secs(1), applied).await.ok()?.ok()
            })
            .await;
            assert!(cut.elapsed() < Duration::from_secs(10), "{:?} without a leader after {lost}", cut.elapsed());
            grid.isolate(target, Mode::Open);
            assert_eq!(grid.converged_commands(SET).await[..2], [1, 2]);
            grid.stop().await;
        }
    });
}

#[test]
fn concurrent_quorum_checks_share_messages() {
    simulate(async || {
        let grid = Grid::with_sets(3).await;
        let mut leaders = Vec::new();
        for set in 1..=3 {
            let id = GroupId { database: 1, set };
            grid.move_leader(id, 1).await;
            leaders.push(grid.group(1, id));
        }
        let queries = || grid.links.values().map(|l| l.requests(QUORUM_CHECK)).sum::<u64>();
        let before = queries();
        let checks = (0..3000).map(|n| {
            let group = leaders[n % 3].clone();
            let term = group.term().unwrap();
            tokio::spawn(async move { group.confirm_leadership(term).await })
        });
        let confirmed = join_all(checks.collect::<Vec<_>>()).await.into_iter().filter(|p| *p.as_ref().unwrap()).count();
        assert_eq!(confirmed, 3000);
        let sent = queries() - before;
        assert!((1..600).contains(&sent), "{sent} messages for 3000 quorum checks");
        grid.stop().await;
    });
}

#[test]
fn a_group_without_a_quorum_does_not_delay_other_groups_quorum_checks() {
    simulate(async || {
        let mut grid = Grid::start(4).await;
        let (healthy, halved) = (GroupId { database: 1, set: 1 }, GroupId { database: 1, set: 2 });
        for (id, instances) in [(healthy, [1, 2]), (halved, [1, 4])] {
            for instance in instances {
                grid.start_element(instance, id, element(id.set, instance)).await;
            }
            let members = instances.map(|i| (element(id.set, i), Member { instance: i }));
            grid.group(1, id).initialize(members.into()).await.unwrap();
            grid.move_leader(id, 1).await;
        }
        grid.isolate(4, Mode::Frozen);
        let (group, stuck) = (grid.group(1, healthy), grid.group(1, halved));
        let (term, stuck_term) = (group.term().unwrap(), stuck.term().unwrap());
        let failing: Vec<_> = (0..20)
            .map(|_| {
                let stuck = stuck.clone();
                tokio::spawn(async move {
                    let mut confirmed = 0;
                    for _ in 0..3 {
                        confirmed += u32::from(stuck.confirm_leadership(stuck_term).await);
                    }
                    confirmed
                })
            })
            .collect();
        let mut fast = 0;
        while !failing.iter().all(|f| f.is_finished()) {
            let began = std::time::Instant::now();
            assert!(group.confirm_leadership(term).await);
            fast += u32::from(began.elapsed() < Duration::from_millis(250));
        }
        assert!(fast > 20, "only {fast} quorum checks succeeded meanwhile");
        for confirmed in join_all(failing).await {
            assert_eq!(confirmed.unwrap(), 0);
        }
        grid.stop().await;
    });
}

#[test]
fn leadership_moves_on_request() {
    simulate(async || {
        let grid = Grid::with_sets(1).await;
        let mut number = 0;
        for round in 0..4 {
            let (old, term) = grid.leader(SET).await;
            let target = old % 3 + 1;
            assert!(grid.move_leader(SET, target).await > term);
            until("the old leader has stepped down", || grid.group(old, SET).term().is_none()).await;
            let known = || *grid.group(old, SET).watch_leader().borrow() == Some(element(1, target));
            until(&format!("round {round}: the old leader knows the new one"), known).await;
            for instance in 1..=3 {
                let hint = || grid.group(instance, SET).leader_hint() == Some((element(1, target), target));
                until("every member knows the new leader", hint).await;
            }
            number += 1;
            grid.propose(SET, number).await;
        }
        let applied = grid.converged_commands(SET).await;
        assert_eq!(applied[..4], [1, 2, 3, 4]);
        grid.stop().await;
    });
}

#[test]
fn a_leadership_transfer_to_an_ineligible_target_is_refused() {
    simulate(async || {
        let mut grid = Grid::with_sets(1).await;
        let (leader, term) = grid.leader(SET).await;
        let (away, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        let group = grid.group(leader, SET);
        let refused = async |to| group.transfer_leader(to).await.unwrap_err().to_string();
        assert!(refused(77).await.contains("is not a voter"));
        let follower = grid.group(other, SET).transfer_leader(element(1, away)).await.unwrap_err();
        assert!(follower.to_string().contains("does not lead"), "{follower}");
        group.transfer_leader(element(1, leader)).await.expect("a transfer to the leader itself succeeds");
        grid.kill(away).await;
        until("the killed instance is unreachable", || grid.running(leader).peers.unreachable(away) == Some(true))
            .await;
        assert!(refused(element(1, away)).await.contains("does not answer"));
        assert_eq!(grid.leader(SET).await, (leader, term), "the leader has not changed");
        grid.propose(SET, 1).await;
        drop(group);
        grid.stop().await;
    });
}

#[test]
fn leadership_is_not_transferred_to_a_draining_instance_that_responds_late() {
    simulate(async || {
        let grid = Grid::with_sets(1).await;
        grid.converged_commands(SET).await;
        (1..=3).for_each(|instance| grid.running(instance).raft.begin_drain());
        let transfer = async |from: u32| grid.group(from, SET).transfer_leader(element(1, from % 3 + 1)).await;
        let leader = eventually("the target reports that it is draining", async || {
            let (leader, _) = grid.leader(SET).await;
            transfer(leader).await.unwrap_err().to_string().contains("is stopping").then_some(leader)
        })
        .await;
        grid.links[&(leader, leader % 3 + 1)].set(Mode::Frozen);
        transfer(leader).await.unwrap_err();
        grid.stop().await;
    });
}

#[test]
fn a_restarted_leader_does_not_lead_in_its_old_term() {
    simulate(async || {
        // The first half of the test restarts a sole voter, which is always re-elected. The second half restarts the
        // leader of three voters. It may be re-elected too, so the test checks it immediately after the restart.
        let mut grid = Grid::start(1).await;
        grid.start_element(1, SET, 5).await.initialize([(5, Member { instance: 1 })].into()).await.unwrap();
        let mut last = 0;
        for round in 0..3 {
            let (_, term) = grid.leader(SET).await;
            assert!(term > last, "round {round}: term {term} after {last}");
            assert_eq!(grid.machine(1, SET).leaderships().first(), Some(&term), "no older term was reported");
            grid.propose(SET, round).await;
            last = term;
            grid.kill(1).await;
            grid.restart(1, &[(SET, 5)]).await;
            let group = grid.group(1, SET);
            assert!(group.term().is_none_or(|term| term > last));
            assert!(!group.confirm_leadership(last).await, "the old term ended with the restart");
            assert!(group.propose(last, command(100 + round, b"")).await.is_err());
        }
        let applied = grid.converged_commands(SET).await;
        assert_eq!(applied[..3], [0, 1, 2]);
        grid.stop().await;

        let mut grid = Grid::with_sets(1).await;
        let (leader, term) = grid.leader(SET).await;
        grid.kill(leader).await;
        grid.restart(leader, &[(SET, element(1, leader))]).await;
        let group = grid.group(leader, SET);
        assert!(!group.confirm_leadership(term).await);
        let (_, next) = grid.leader(SET).await;
        assert!(next > term);
        assert!(!grid.machine(leader, SET).leaderships().contains(&term));
        grid.stop().await;
    });
}

#[test]
fn the_state_machine_learns_of_leadership_before_it_applies_entries_of_that_term() {
    simulate(async || {
        let grid = Grid::with_sets(1).await;
        let (leader, term) = grid.leader(SET).await;
        assert_eq!(grid.machine(leader, SET).leaderships(), [term]);
        for instance in (1..=3).filter(|i| *i != leader) {
            assert!(grid.machine(instance, SET).leaderships().is_empty());
            assert_eq!(grid.group(instance, SET).term(), None);
            assert!(!grid.group(instance, SET).confirm_leadership(term).await, "a follower fails the quorum check");
        }
        let group = grid.group(leader, SET);
        group.shut_down().await;
        assert_eq!(grid.machine(leader, SET).leaderships(), [term, 0], "shutdown ends the leadership");
        assert!(!group.confirm_leadership(term).await);
        grid.stop().await;
    });
}

#[test]
fn a_reconnected_follower_does_not_depose_the_leader() {
    simulate(async || {
        let grid = Grid::with_sets(1).await;
        let (leader, term) = grid.leader(SET).await;
        let away = leader % 3 + 1;
        grid.isolate(away, Mode::Cut);
        grid.propose(SET, 1).await;
        // Wait for several election attempts. None of them may raise the term, which would depose the leader.
        let began = tokio::time::Instant::now();
        eventually("time passes", async || (began.elapsed() > Duration::from_secs(4)).then_some(())).await;
        grid.isolate(away, Mode::Open);
        until("the follower catches up", || grid.machine(away, SET).contains(1)).await;
        assert_eq!(grid.leader(SET).await, (leader, term));
        grid.stop().await;
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn bulk_traffic_does_not_depose_a_leader() {
    let grid = Grid::with_sets(1).await;
    let (leader, term) = grid.leader(SET).await;
    let began = std::time::Instant::now();
    let message = bytes::Bytes::from(vec![1; 32 << 20]);
    // There is no service 200, but the message is still transmitted.
    while began.elapsed() < Duration::from_secs(2) {
        let to = leader % 3 + 1;
        let response = grid.running(leader).peers.call(to, Class::Bulk, 200, message.clone()).await;
        let response = response.unwrap_err().to_string();
        assert!(response.contains("no service 200"), "{response}");
    }
    assert_eq!(grid.leader(SET).await, (leader, term));
    grid.stop().await;
}

#[test]
fn a_leader_accepts_proposals_although_every_fsync_outlasts_its_lease() {
    simulate(async || {
        let grid = Grid::with_sets(1).await;
        grid.propose(SET, 0).await;
        grid.converged_commands(SET).await;
        let (leader, term) = grid.leader(SET).await;
        Host::DRIVER.change(|host| host.disk_latency = 1200..=1200);
        let group = grid.group(leader, SET);
        let propose = async |number: u64| {
            tokio::time::sleep(Duration::from_millis(100 * number)).await;
            group.propose(term, command(number, b"")).await
        };
        let responses = join_all((1..=30).map(propose)).await;
        Host::DRIVER.change(|host| host.disk_latency = 0..=0);
        assert!(responses.iter().all(Result::is_ok), "{responses:?}");
        grid.stop().await;
    });
}

/// openraft sends a follower no further heartbeat while one is unanswered. Here a response is lost while the connection
/// stays open, so no connection error ends the wait.
#[test]
fn heartbeats_continue_after_a_lost_response() {
    simulate(async || {
        let grid = Grid::with_sets(1).await;
        grid.converged_commands(SET).await;
        let (leader, term) = grid.leader(SET).await;
        let link = &grid.links[&(leader, leader % 3 + 1)];
        let heartbeats = async || {
            let before = link.requests(APPEND);
            until("heartbeats are sent", || link.requests(APPEND) >= before + 4).await;
        };
        heartbeats().await;
        link.lose_next_response(APPEND);
        heartbeats().await;
        assert_eq!(grid.leader(SET).await, (leader, term));
        grid.stop().await;
    });
}
