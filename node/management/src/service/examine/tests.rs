//! Situations that real processes do not stay in for long enough to be examined.

use super::*;
use crate::model::generation::{Generation, Position};
use crate::service::peer_poll::{ManagementState, MemberState};

/// One letter an instance: `A`ctive, `S`tandby, `J`oining, a manager that is `D`own or runs an `O`lder binary, `-`
/// none.
fn poll(letters: &str) -> PeerPoll {
    let numbered = || (1..).zip(letters.chars());
    let voter_sets =
        vec![numbered().filter(|(_, letter)| "ASDO".contains(*letter)).map(|(number, _)| number).collect()];
    let instances = numbered().map(|(number, letter)| {
        let (leads, is_manager) = (letter == 'A', letter != '-');
        let applied = 10 - u64::from(number);
        let member = MemberState {
            is_leader: leads,
            has_quorum: leads,
            applied,
            voter_sets: voter_sets.clone(),
            ..Default::default()
        };
        PolledInstance {
            number,
            name: format!("h{number}.i"),
            address: format!("h{number}:1"),
            membership: is_manager.then_some(if letter == 'J' { Stage::Joining } else { Stage::Voting }),
            has_management_role: is_manager,
            leaving: false,
            response: match letter {
                'D' => PollResponse::Unreachable,
                'O' => PollResponse::Alive,
                _ => PollResponse::State(ManagementState {
                    is_manager,
                    member: is_manager.then_some(member),
                    ..Default::default()
                }),
            },
        }
    });
    PeerPoll { position: Position::default(), level: 2, instances: instances.collect() }
}

fn state_of(poll: &mut PeerPoll, number: usize) -> &mut ManagementState {
    let PollResponse::State(state) = &mut poll.instances[number - 1].response else { panic!("{number} says nothing") };
    state
}

fn commands(poll: &PeerPoll) -> Vec<String> {
    examine(poll, 0)
        .commands
        .iter()
        .filter_map(|line| line.strip_prefix("quorate-admin --at "))
        .map(str::to_owned)
        .collect()
}

#[test]
fn t124_a_manager_whose_roles_differ_is_added_again() {
    let mut without_member = poll("ASS-");
    state_of(&mut without_member, 3).member = None;
    for poll in [without_member, poll("ASJ-")] {
        assert_eq!(examine(&poll, 0).headline, ["Recorded roles of h3.i differ"]);
        assert_eq!(commands(&poll), ["h1:1 mgmtStandbyStop h3.i", "h1:1 mgmtStandbyStart h3.i"]);
    }
}

#[test]
fn force_is_not_advised_while_a_majority_may_exist() {
    let mut out_of_sight = poll("SDD-");
    state_of(&mut out_of_sight, 4).reports_to = Some(2);
    for poll in [poll("SSD"), poll("SOD"), out_of_sight] {
        assert_eq!(examine(&poll, 0).headline[0], "Management instances are up but not replicating");
        assert_eq!(commands(&poll), ["h1:1 mgmtExamine"]);
    }
}

#[test]
fn the_votes_in_the_log_say_whether_the_majority_is_lost() {
    let mut changing = poll("SDJ");
    for number in [1, 3] {
        state_of(&mut changing, number).member.as_mut().unwrap().voter_sets = vec![[1, 2].into(), [1, 2, 3].into()];
    }
    assert_eq!(changing.evidence_of_majority(), None, "two of three answer, but only one of the two that voted before");
}

#[test]
fn a_manager_of_an_old_generation_is_not_active() {
    let mut poll = poll("ADD");
    poll.position.generation = Generation { number: 1, bootstrapped_by: 2 };
    assert!(!examine(&poll, 0).managed);
}

#[test]
fn standbys_go_to_other_hosts_and_make_no_even_number() {
    assert_eq!(commands(&poll("SDD-")), ["h1:1 mgmtActiveStart -force"]);
    let mut crowded = poll("ASD--");
    crowded.instances[3].name = "h1.other".into();
    assert_eq!(commands(&crowded), ["h1:1 mgmtStandbyStop h3.i", "h1:1 mgmtStandbyStart h5.i"]);
    assert!(commands(&PeerPoll { level: 1, ..crowded }).is_empty(), "they would be refused");
}

#[test]
fn the_active_manager_is_listed_first_and_lag_is_relative_to_the_newest() {
    let rows = examine(&poll("SAS"), 0).managers;
    assert_eq!(
        rows.iter().map(|row| (row.host.as_str(), row.lag)).collect::<Vec<_>>(),
        [("h2", 1), ("h1", 0), ("h3", 2)]
    );
}

#[test]
fn an_instance_that_is_being_deleted_is_given_no_role() {
    for letters in ["AS-", "ASD-", "DD---", "DD-S"] {
        let mut poll = poll(letters);
        let last = poll.instances.last_mut().unwrap();
        (last.leaving, last.has_management_role) = (true, true);
        let advice = commands(&poll).join("; ");
        assert!(!advice.contains(&format!("h{}", letters.len())), "{letters}: {advice}");
    }
}
