//! Tests of management memberships: each rule alone, and all of them together in random runs.

use std::collections::BTreeSet;

use super::*;
use crate::commands::command::Command;
use crate::model::InstanceSpec;
use crate::testing::{self, FIXED_TIME, accept};

fn grid() -> Model {
    Model { level: 2, ..testing::grid(7, 3) }
}

fn add(instance: InstanceNumber) -> Command {
    Command::AddManager { instance, at_ms: FIXED_TIME }
}

fn remove(instance: InstanceNumber) -> Command {
    Command::RemoveManager { instance, at_ms: FIXED_TIME }
}

fn confirm(memberships: Memberships) -> Command {
    Command::ConfirmMemberships { memberships, at_ms: FIXED_TIME }
}

#[test]
fn t116_managers_are_added_one_at_a_time_up_to_five() {
    let mut model = grid();
    for instance in [4, 5] {
        accept(&mut model, add(instance));
        assert!(matches!(accept(&mut model, add(instance)), Reply::Already { .. }));
        for other in [add(6), remove(1)] {
            assert_eq!(model.apply(&other), Err(ManagerError::InProgress(format!("host{instance}.instance1")).into()));
        }
        model.apply(&confirm(model.memberships())).unwrap();
    }
    assert_eq!(model.apply(&add(6)), Err(ManagerError::TooMany.into()));
}

#[test]
fn a_membership_change_that_would_lose_the_majority_is_refused() {
    let mut model = grid();
    [3, 4].into_iter().for_each(|instance| testing::instance_down(&mut model, instance));
    assert_eq!(model.apply(&add(4)), Err(ManagerError::Down("host4.instance1".into()).into()));
    assert_eq!(model.apply(&remove(2)), Err(ManagerError::Needed("host2.instance1".into()).into()));
    accept(&mut model, remove(3));
}

#[test]
fn a_configured_role_does_not_make_a_joining_instance_a_manager() {
    let mut model = grid();
    let spec = InstanceSpec { management: true, ..testing::spec(8) };
    accept(&mut model, Command::RegisterInstance { spec, at_ms: FIXED_TIME });
    assert_eq!(model.memberships(), grid().memberships());
}

#[test]
fn memberships_are_fixed_until_the_upgrade_is_finalized() {
    let mut model = testing::grid(4, 3);
    assert_eq!([add(4), remove(3)].map(|command| model.apply(&command).unwrap_err().number()), [32, 32]);
}

/// Operators add and remove memberships while instances die and return, and the active manager dies between changing
/// the voters and recording that, or records it late and twice.
#[test]
fn every_voter_has_a_membership_despite_interruptions() {
    let members = |memberships: &Memberships, stages: &[Stage]| -> BTreeSet<u64> {
        memberships
            .values()
            .filter(|membership| stages.contains(&membership.stage))
            .map(|membership| membership.member)
            .collect()
    };
    for seed in 1..=300_u64 {
        let mut below = testing::seeded_rng(seed);
        let mut model = grid();
        let mut voters = members(&model.memberships(), &[Stage::Voting]);
        let (mut reached, mut recorded_voters, mut gone) = (vec![model.memberships()], voters.clone(), BTreeSet::new());
        for _ in 0..200 {
            let instance = below(7) as InstanceNumber + 1;
            let command = match below(8) {
                0 => add(instance),
                1 => remove(instance),
                2 => Command::InstanceDown { instance, incarnation: 1, message: String::new(), at_ms: FIXED_TIME },
                3 | 4 => Command::InstanceUp { instance, incarnation: 1, start: None, at_ms: FIXED_TIME },
                5 => {
                    voters = members(&model.memberships(), &[Stage::Joining, Stage::Voting]);
                    reached.insert(0, model.memberships());
                    continue;
                }
                _ => confirm(reached[below(reached.len().min(3))].clone()),
            };
            let before = model.clone();
            assert!(model.apply(&command).is_ok() || model == before, "seed {seed}: a refusal changes nothing");
            let now = members(&model.memberships(), &[Stage::Joining, Stage::Voting, Stage::Leaving]);
            let voting = members(&model.memberships(), &[Stage::Voting]);
            assert!(!voting.is_empty() && voting.is_subset(&voters) && voters.is_subset(&now), "seed {seed}");
            assert!(now.len() <= MANAGERS_MAX.min(voting.len() + 1), "seed {seed}: one at a time");
            assert!(now.is_disjoint(&gone), "seed {seed}: who forgot its votes is another member");
            gone.extend(&recorded_voters - &now);
            recorded_voters = now;
        }
        model.apply(&confirm(model.memberships())).unwrap();
        assert_eq!(
            model.check_no_membership_change(&model.memberships()),
            Ok(()),
            "seed {seed}: one undisturbed round ends any change"
        );
    }
}
