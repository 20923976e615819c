//! Tests of durability 0 in the model: when sets skip syncs, and which epoch they roll back to.

use super::*;
use crate::commands::command::{Command, ElementReport};
use crate::model::durability::{Attempt, Epoch, RecoveryState};
use crate::model::lifecycle::Status;
use crate::model::{ElementNumber, ID_BITS, InstanceNumber, ReplicaSet};
use crate::planning::desired_state::reconcile;
use crate::planning::repair::due;
use crate::testing::{self, FIXED_TIME, accept, all_report, instance_down};

fn change(model: &mut Model, change: Change) -> Result<Phase, u32> {
    let command = Command::Durability { name: "demo".to_owned(), change, at_ms: FIXED_TIME };
    model.apply(&command).map(|_| phase(model)).map_err(|refused| refused.number())
}

fn phase(model: &Model) -> Phase {
    model.databases[&1].durability.phase
}

fn attempt(model: &mut Model, is_made: bool) -> Phase {
    let since = model.databases[&1].durability.since;
    change(model, Change::Attempted(Attempt { since, succeeded: is_made })).unwrap()
}

/// Three instances with the elements 1 to 3 of set 1, and 4 to 6 of set 2.
fn relaxed() -> Model {
    let mut model = testing::loaded(3, 3, Some(2));
    model.level = Feature::Epochs.level();
    assert_eq!(change(&mut model, Change::Set(0)), Ok(Phase::Changing));
    assert_eq!((relaxed_on(&model, 1), attempt(&mut model, true), relaxed_on(&model, 1)), (0, Phase::Relaxed, 2));
    model
}

fn relaxed_on(model: &Model, instance: InstanceNumber) -> usize {
    reconcile(model, instance).iter().filter(|desired| desired.is_relaxed).count()
}

fn report_waiting_for_seed(
    model: &mut Model,
    element: ElementNumber,
    may_have_lost_writes: bool,
    last: u64,
    epochs: &[u64],
) {
    let epoch = |number: &u64| Epoch { number: *number, at: number * 10, time_ms: FIXED_TIME, sets: vec![1, 2] };
    let recovery_state =
        Some(RecoveryState { may_have_lost_writes, last: (1, last), epochs: epochs.iter().map(epoch).collect() });
    let report = ElementReport {
        element,
        status: Status::WaitingForSeed,
        message: String::new(),
        failed_at: None,
        recovery_state,
    };
    let instance = model.elements[&element].instance;
    let reply =
        accept(model, Command::ReportElements { instance, incarnation: 1, elements: vec![report], at_ms: FIXED_TIME });
    assert_eq!(reply, Reply::Reported { refused: Vec::new() });
}

fn reload(model: &mut Model) {
    accept(model, Command::UnloadDatabase { name: "demo".to_owned(), force: true, at_ms: FIXED_TIME });
    accept(model, Command::LoadDatabase { name: "demo".to_owned(), instance: None, at_ms: FIXED_TIME });
}

fn repair(model: &mut Model) {
    due(model, FIXED_TIME, |_| true).into_iter().for_each(|command| drop(accept(model, command)));
}

/// The seed of each set, and the timestamp that it rolls back to.
fn seeds(model: &Model) -> Vec<(Option<ElementNumber>, Option<u64>)> {
    let first = |set: &ReplicaSet| &model.elements[&set.members[0]];
    model.databases[&1].sets.iter().map(first).map(|element| (element.seed, element.rollback_to)).collect()
}

#[test]
fn t84_an_epoch_that_misses_a_set_makes_the_database_read_only_until_a_later_epoch() {
    let mut model = relaxed();
    instance_down(&mut model, 3);
    assert_eq!((relaxed_on(&model, 1), attempt(&mut model, false)), (0, Phase::Relaxed));
    let earlier = Attempt { since: model.databases[&1].durability.since, succeeded: true };
    instance_down(&mut model, 2);
    assert_eq!(attempt(&mut model, false), Phase::ReadOnly);
    assert_eq!(change(&mut model, Change::Set(1)), Ok(Phase::ReadOnly));
    accept(&mut model, Command::InstanceUp { instance: 2, incarnation: 2, start: None, at_ms: FIXED_TIME });
    assert_eq!(change(&mut model, Change::Attempted(earlier)), Ok(Phase::ReadOnly));
    let since = model.databases[&1].durability.since;
    assert_eq!(model.command_for_epoch(1, Attempt { since, succeeded: true }, since - 1, FIXED_TIME), None);
    assert_eq!(attempt(&mut model, true), Phase::Synced);
}

#[test]
fn a_minority_with_lost_writes_is_replaced_without_a_rollback() {
    let mut model = relaxed();
    report_waiting_for_seed(&mut model, 2, true, 50, &[3]);
    reload(&mut model);
    assert_eq!(due(&model, FIXED_TIME, |instance| instance != 3), [], "that may have lost its power too");
    repair(&mut model);
    assert_eq!((phase(&model), model.elements[&2].replaced_by), (Phase::Relaxed, Some(7)));
    report_waiting_for_seed(&mut model, 3, true, 50, &[3]);
    assert!(model.needs_epoch_rollback(&model.databases[&1]), "the new one has no vote yet");
}

#[test]
fn all_sets_roll_back_to_their_newest_common_epoch_once_all_copies_have_reported() {
    let mut model = relaxed();
    report_waiting_for_seed(&mut model, 1, true, 50, &[2, 3]);
    report_waiting_for_seed(&mut model, 2, true, 70, &[3, 4]);
    repair(&mut model);
    assert_eq!(phase(&model), Phase::Relaxed, "only an operator gives commits up");
    reload(&mut model);
    assert!(reconcile(&model, 3).iter().all(|desired| desired.is_halted));
    for (element, last, epochs) in [(3, 60, &[3][..]), (4, 90, &[3, 4]), (5, 80, &[3]), (6, 95, &[3, 4, 5])] {
        repair(&mut model);
        assert_eq!(phase(&model), Phase::RollingBack);
        report_waiting_for_seed(&mut model, element, false, last, epochs);
    }
    repair(&mut model);
    assert_eq!(seeds(&model), [(Some(2), Some(40)), (Some(6), Some(40))]);
    assert_eq!(model.databases[&1].slot_owners(), [1 << ID_BITS | 1, 1 << ID_BITS | 2]);
    assert_eq!(attempt(&mut model, true), Phase::ReadOnly, "its map is not that of the new sets yet");
}

#[test]
fn a_rollback_from_a_minority_of_copies_must_be_forced() {
    let mut model = relaxed();
    assert_eq!(change(&mut model, Change::ForceRollback), Err(51));
    report_waiting_for_seed(&mut model, 1, true, 50, &[2, 3]);
    (2..=3).for_each(|instance| instance_down(&mut model, instance));
    reload(&mut model);
    assert_eq!(phase(&model), Phase::Relaxed, "the others may have everything");
    assert_eq!(change(&mut model, Change::ForceRollback), Ok(Phase::RollingBack));
    repair(&mut model);
    assert_eq!(phase(&model), Phase::RollingBack, "a copy that runs has not spoken");
    report_waiting_for_seed(&mut model, 4, true, 50, &[1, 2]);
    repair(&mut model);
    assert_eq!(seeds(&model), [(Some(1), Some(20)), (Some(4), Some(20))]);
}

#[test]
fn rows_are_not_moved_at_durability_0() {
    use crate::commands::distribution::Change::Apply;
    use crate::model::distribution::PendingChanges;
    let mut model = relaxed();
    let change_sets = Apply(PendingChanges { sets: Some(3), ..PendingChanges::default() });
    let resize = Command::Distribute { name: "demo".to_owned(), change: change_sets, at_ms: FIXED_TIME };
    assert_eq!(model.apply(&resize).map_err(|refused| refused.number()), Err(63));
    assert_eq!(
        (change(&mut model, Change::Set(2)), change(&mut model, Change::Set(1))),
        (Err(62), Ok(Phase::Changing))
    );
    attempt(&mut model, true);
    accept(&mut model, resize);
    all_report(&mut model, Status::Loaded);
    assert_eq!(change(&mut model, Change::Set(0)), Err(44));
}

#[test]
fn a_set_with_a_damaged_copy_syncs_its_writes() {
    let mut model = Model { level: 5, ..relaxed() };
    testing::report(&mut model, 2, &[(5, Status::Loaded, "damaged: Corruption")]);
    assert_eq!(relaxed_on(&model, 1), 1);
}
