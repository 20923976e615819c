//! Seats: the rules one by one, and all of them together in random runs.

use std::collections::BTreeSet;

use super::*;
use crate::commands::command::Command;
use crate::model::InstanceSpec;
use crate::testing::{self, THEN, accept};

fn grid() -> Model {
    Model { level: 2, ..testing::grid(7, 3) }
}

fn add(instance: InstanceNumber) -> Command {
    Command::AddManager { instance, at_ms: THEN }
}

fn remove(instance: InstanceNumber) -> Command {
    Command::RemoveManager { instance, at_ms: THEN }
}

fn taken(seats: Memberships) -> Command {
    Command::SeatsTaken { seats, at_ms: THEN }
}

#[test]
fn t116_managers_are_added_one_at_a_time_up_to_five() {
    let mut model = grid();
    for instance in [4, 5] {
        accept(&mut model, add(instance));
        assert!(matches!(accept(&mut model, add(instance)), Reply::Already { .. }));
        for other in [add(6), remove(1)] {
            assert_eq!(model.apply(&other), Err(ManagerError::UnderWay(format!("host{instance}.instance1")).into()));
        }
        model.apply(&taken(model.seats())).unwrap();
    }
    assert_eq!(model.apply(&add(6)), Err(ManagerError::TooMany.into()));
}

#[test]
fn no_change_costs_the_majority() {
    let mut model = grid();
    [3, 4].into_iter().for_each(|instance| testing::instance_down(&mut model, instance));
    assert_eq!(model.apply(&add(4)), Err(ManagerError::Down("host4.instance1".into()).into()));
    assert_eq!(model.apply(&remove(2)), Err(ManagerError::Needed("host2.instance1".into()).into()));
    accept(&mut model, remove(3));
}

#[test]
fn a_role_in_the_configuration_gives_a_latecomer_no_seat() {
    let mut model = grid();
    let spec = InstanceSpec { management: true, ..testing::spec(8) };
    accept(&mut model, Command::RegisterInstance { spec, at_ms: THEN });
    assert_eq!(model.seats(), grid().seats());
}

#[test]
fn seats_stay_until_the_upgrade_is_finalised() {
    let mut model = testing::grid(4, 3);
    assert_eq!([add(4), remove(3)].map(|command| model.apply(&command).unwrap_err().number()), [32, 32]);
}

/// Operators give and take memberships while instances die and return, and the active manager dies between changing the
/// voters and recording that, or records it late and twice.
#[test]
fn every_voter_has_a_seat_whatever_is_interrupted() {
    let members = |seats: &Memberships, stages: &[Stage]| -> BTreeSet<u64> {
        seats.values().filter(|seat| stages.contains(&seat.stage)).map(|seat| seat.member).collect()
    };
    for seed in 1..=300_u64 {
        let mut below = testing::dice(seed);
        let mut model = grid();
        let mut voters = members(&model.seats(), &[Stage::Voting]);
        let (mut reached, mut seated, mut gone) = (vec![model.seats()], voters.clone(), BTreeSet::new());
        for _ in 0..200 {
            let instance = below(7) as InstanceNumber + 1;
            let command = match below(8) {
                0 => add(instance),
                1 => remove(instance),
                2 => Command::InstanceDown { instance, incarnation: 1, message: String::new(), at_ms: THEN },
                3 | 4 => Command::InstanceUp { instance, incarnation: 1, start: None, at_ms: THEN },
                5 => {
                    voters = members(&model.seats(), &[Stage::Joining, Stage::Voting]);
                    reached.insert(0, model.seats());
                    continue;
                }
                _ => taken(reached[below(reached.len().min(3))].clone()),
            };
            let before = model.clone();
            assert!(model.apply(&command).is_ok() || model == before, "seed {seed}: a refusal changes nothing");
            let now = members(&model.seats(), &[Stage::Joining, Stage::Voting, Stage::Leaving]);
            let voting = members(&model.seats(), &[Stage::Voting]);
            assert!(!voting.is_empty() && voting.is_subset(&voters) && voters.is_subset(&now), "seed {seed}");
            assert!(now.len() <= MANAGERS_MAX.min(voting.len() + 1), "seed {seed}: one at a time");
            assert!(now.is_disjoint(&gone), "seed {seed}: who forgot its votes is another member");
            gone.extend(&seated - &now);
            seated = now;
        }
        model.apply(&taken(model.seats())).unwrap();
        assert_eq!(
            model.check_no_membership_change(&model.seats()),
            Ok(()),
            "seed {seed}: one undisturbed round ends any change"
        );
    }
}
