//! Tests of instance liveness and reports: which are recorded and which are refused.

use super::*;
use crate::commands::command::Command;
use crate::planning::reports::InstanceReport;
use crate::testing::{FIXED_TIME, a1_open, accept, all_report, grid, instance_down, loaded, report, try_report};

fn up(instance: InstanceNumber, incarnation: u64) -> Command {
    Command::InstanceUp { instance, incarnation, start: None, at_ms: FIXED_TIME }
}

fn down(instance: InstanceNumber, incarnation: u64) -> Command {
    Command::InstanceDown { instance, incarnation, message: "connection refused".to_owned(), at_ms: FIXED_TIME }
}

fn statuses(model: &Model, instance: InstanceNumber) -> Vec<Status> {
    model.elements.values().filter(|element| element.instance == instance).map(|element| element.status).collect()
}

fn instance_report(instance: InstanceNumber, incarnation: u64, elements: &[(ElementNumber, Status)]) -> InstanceReport {
    let elements = elements
        .iter()
        .map(|(element, status)| ElementReport {
            recovery_state: None,
            element: *element,
            status: *status,
            message: String::new(),
            failed_at: None,
        })
        .collect();
    InstanceReport { instance, incarnation, start: None, elements, is_low_on_disk: false }
}

#[test]
fn a_full_disk_is_tolerated_while_a_majority_of_running_copies_has_space() {
    let mut model = a1_open();
    let tolerated =
        |model: &Model| crate::planning::desired_state::directory(model, 1)[0].sets[0].tolerated_full_disks.clone();
    model.instances.get_mut(&2).unwrap().is_low_on_disk = true;
    model.level = 2;
    assert!(tolerated(&model).is_empty(), "older gateways would still refuse");
    model.level = 3;
    assert_eq!(tolerated(&model), [2]);
    model.instances.get_mut(&3).unwrap().is_low_on_disk = true;
    assert!(tolerated(&model).is_empty());
    accept(&mut model, down(3, 1));
    assert!(tolerated(&model).is_empty());
}

#[test]
fn a_set_is_low_on_disk_while_a_running_member_reports_it() {
    let mut model = a1_open();
    let short = InstanceReport { is_low_on_disk: true, ..instance_report(2, 1, &[]) };
    let named = |model: &Model| crate::planning::desired_state::directory(model, 1)[0].sets[0].low_on_disk.clone();
    model.level = 1;
    assert_eq!(model.commands_for_report(&short, FIXED_TIME), [], "released programs would not understand it");
    model.level = 2;
    for goes_down in [false, true] {
        for command in model.commands_for_report(&short, FIXED_TIME) {
            accept(&mut model, command);
        }
        assert_eq!(
            (named(&model), model.commands_for_report(&short, FIXED_TIME)),
            (Some(model.instances[&2].full_name()), vec![])
        );
        assert!(crate::planning::desired_state::reconcile(&model, 1).iter().all(|desired| desired.is_low_on_disk));
        for command in if goes_down {
            vec![down(2, 1)]
        } else {
            model.commands_for_report(&instance_report(2, 1, &[]), FIXED_TIME)
        } {
            accept(&mut model, command);
        }
        assert_eq!(named(&model), None);
    }
}

#[test]
fn a_dead_instance_takes_its_elements_down_and_brings_them_back_loading() {
    let mut model = a1_open();
    instance_down(&mut model, 2);
    assert_eq!(statuses(&model, 2), [Status::Down; 3]);
    assert_eq!(statuses(&model, 1), [Status::Opened; 3]);
    assert_eq!(model.elements[&2].message, "connection refused");
    assert!(matches!(accept(&mut model, down(2, 1)), Reply::Already { .. }), "it is down already");
    accept(&mut model, up(2, 2));
    assert_eq!(statuses(&model, 2), [Status::Loading; 3]);
    report(&mut model, 2, &[(2, Status::Opened, ""), (5, Status::WaitingForSeed, ""), (8, Status::LoadFailed, "why")]);
    assert_eq!(model.elements[&8].message, "why");
}

#[test]
fn elements_of_an_unloaded_database_come_back_unloaded() {
    let mut model = loaded(3, 3, None);
    accept(&mut model, Command::UnloadDatabase { name: "demo".to_owned(), force: false, at_ms: FIXED_TIME });
    report(&mut model, 1, &[(1, Status::Unloaded, "")]);
    instance_down(&mut model, 1);
    accept(&mut model, up(1, 2));
    assert_eq!(statuses(&model, 1), [Status::Unloaded]);
}

#[test]
fn an_uncreated_element_is_created_when_its_instance_returns() {
    let mut model = grid(3, 3);
    accept(
        &mut model,
        Command::CreateDatabase {
            name: "demo".to_owned(),
            replica_sets: Some(2),
            isolation: None,
            auto_placement: false,
            at_ms: FIXED_TIME,
        },
    );
    report(&mut model, 1, &[(1, Status::Creating, "")]);
    instance_down(&mut model, 1);
    assert_eq!(statuses(&model, 1), [Status::Down, Status::Uncreated]);
    accept(&mut model, up(1, 2));
    assert_eq!(statuses(&model, 1), [Status::Creating, Status::Uncreated]);
    assert!(!model.elements[&1].created);
}

#[test]
fn an_undetected_restart_is_recorded() {
    let mut model = a1_open();
    accept(&mut model, up(3, 2));
    assert_eq!(statuses(&model, 3), [Status::Loading; 3]);
    let texts: Vec<&str> = model.events.iter().rev().take(7).map(|event| event.text.as_str()).collect();
    assert!(
        texts.contains(&"database demo, element 9 on host3.instance1: opened → down: the instance was restarted"),
        "{texts:?}"
    );
}

#[test]
fn an_element_loaded_from_a_stale_desired_state_is_unloaded() {
    let mut model = a1_open();
    accept(&mut model, Command::CloseDatabase { name: "demo".to_owned(), at_ms: FIXED_TIME });
    all_report(&mut model, Status::Loaded);
    accept(&mut model, Command::UnloadDatabase { name: "demo".to_owned(), force: false, at_ms: FIXED_TIME });
    instance_down(&mut model, 3);
    accept(&mut model, up(3, 2));
    assert_eq!(statuses(&model, 3), [Status::Unloaded; 3]);
    // The instance still has the desired state from before it stopped.
    for status in [Status::Loading, Status::Unloaded] {
        let reports = [(3, status), (6, status), (9, status)];
        for command in model.commands_for_report(&instance_report(3, 2, &reports), 9) {
            accept(&mut model, command);
        }
        assert_eq!(statuses(&model, 3), [status; 3]);
    }
}

#[test]
fn an_instance_that_restarts_during_a_destroy_may_report_earlier_statuses() {
    for recorded in [Status::Destroying, Status::DestroyFailed, Status::Destroyed] {
        let mut model = loaded(3, 3, Some(1));
        accept(&mut model, Command::UnloadDatabase { name: "demo".to_owned(), force: false, at_ms: FIXED_TIME });
        all_report(&mut model, Status::Unloaded);
        accept(&mut model, Command::DestroyDatabase { name: "demo".to_owned(), at_ms: FIXED_TIME });
        report(&mut model, 1, &[(1, recorded, "")]);
        accept(&mut model, up(1, 2));
        for first in [Status::Uncreated, Status::Unloaded] {
            report(&mut model, 1, &[(1, first, "")]);
            assert_eq!(statuses(&model, 1), [recorded]);
        }
        report(&mut model, 1, &[(1, Status::Destroying, "")]);
        report(&mut model, 1, &[(1, Status::Destroyed, "")]);
        let refused = try_report(&mut model, 1, &[(1, Status::Loaded, "")]);
        assert_eq!(refused, [(1, Status::Destroyed, Status::Loaded)], "what is destroyed does not come back");
    }
}

#[test]
fn reports_of_an_old_incarnation_are_refused() {
    let mut model = a1_open();
    accept(&mut model, up(3, 5));
    let before = model.clone();
    assert!(matches!(accept(&mut model, down(3, 4)), Reply::Already { .. }), "an older start ended, not this one");
    assert_eq!(model.apply(&up(3, 4)), Err(Refused::OldIncarnation { instance: 3, known: 5, given: 4 }));
    let old = Command::ReportElements { instance: 3, incarnation: 4, elements: Vec::new(), at_ms: FIXED_TIME };
    assert_eq!(model.apply(&old), Err(Refused::OldIncarnation { instance: 3, known: 5, given: 4 }));
    assert_eq!(model, before);
}

#[test]
fn invalid_transitions_in_a_report_are_refused_individually() {
    let mut model = a1_open();
    let refused = try_report(
        &mut model,
        1,
        &[
            (1, Status::Destroyed, "nobody asked for it"),
            (4, Status::Uncreated, ""),
            (5, Status::Unloaded, "an element of another instance"),
            (7, Status::Unloaded, "a software error"),
        ],
    );
    assert_eq!(
        refused,
        [
            (1, Status::Opened, Status::Destroyed),
            (4, Status::Opened, Status::Uncreated),
            (5, Status::Opened, Status::Unloaded)
        ]
    );
    assert_eq!(statuses(&model, 1), [Status::Opened, Status::Opened, Status::Unloaded]);
}

#[test]
fn every_status_transition_is_an_event() {
    let mut model = grid(1, 1);
    accept(
        &mut model,
        Command::CreateDatabase {
            name: "demo".to_owned(),
            replica_sets: None,
            isolation: None,
            auto_placement: false,
            at_ms: FIXED_TIME,
        },
    );
    report(&mut model, 1, &[(1, Status::Loaded, "ready")]);
    let events: Vec<&str> = model.events.iter().rev().take(3).map(|event| event.text.as_str()).collect();
    assert_eq!(
        events,
        ["loading → loaded: ready", "creating → loading", "uncreated → creating"]
            .map(|step| format!("database demo, element 1 on host1.instance1: {step}"))
    );
}

#[test]
fn only_changes_in_a_report_become_commands() {
    let mut model = a1_open();
    let opened = [(2, Status::Opened), (5, Status::Opened), (8, Status::Opened)];
    assert_eq!(model.commands_for_report(&instance_report(2, 1, &opened), 9), []);
    assert_eq!(model.commands_for_report(&instance_report(9, 1, &opened), 9), [], "a stranger");
    assert_eq!(
        model.commands_for_report(&instance_report(2, 2, &opened[..0]), 9),
        [Command::InstanceUp { instance: 2, incarnation: 2, start: None, at_ms: 9 }]
    );
    let unloaded = model.commands_for_report(&instance_report(2, 1, &[(2, Status::Opened), (5, Status::Unloaded)]), 9);
    assert!(matches!(&unloaded[..], [Command::ReportElements { elements, .. }] if elements.len() == 1), "{unloaded:?}");
    // The instance is up again, and has not begun to load yet.
    instance_down(&mut model, 2);
    accept(&mut model, up(2, 2));
    assert_eq!(model.commands_for_report(&instance_report(2, 2, &[(2, Status::Unloaded)]), 9), []);
}

#[test]
fn commands_derived_from_a_report_are_accepted() {
    // No report from an instance may stop the state machine.
    let mut model = a1_open();
    for status in Status::ALL {
        for element in [2, 5] {
            for command in model.commands_for_report(&instance_report(2, 1, &[(element, status)]), FIXED_TIME) {
                accept(&mut model, command);
                model.check();
            }
        }
    }
}

#[test]
fn a_new_failure_message_counts_as_a_change() {
    let mut model = a1_open();
    report(&mut model, 2, &[(2, Status::LoadFailed, "first")]);
    report(&mut model, 2, &[(2, Status::LoadFailed, "second")]);
    assert_eq!(model.elements[&2].message, "second");
}

#[test]
fn an_uncreated_element_need_not_be_created_to_be_unloaded() {
    let mut model = grid(3, 3);
    accept(
        &mut model,
        Command::CreateDatabase {
            name: "demo".to_owned(),
            replica_sets: Some(1),
            isolation: None,
            auto_placement: false,
            at_ms: FIXED_TIME,
        },
    );
    // One element was not started, one was started but is missing when its instance returns, and one was loaded.
    report(&mut model, 2, &[(2, Status::Creating, "")]);
    report(&mut model, 3, &[(3, Status::Loaded, "")]);
    instance_down(&mut model, 2);
    accept(&mut model, Command::UnloadDatabase { name: "demo".to_owned(), force: false, at_ms: FIXED_TIME });
    accept(&mut model, up(2, 2));
    let commands = model.commands_for_report(&instance_report(2, 2, &[(2, Status::Uncreated)]), FIXED_TIME);
    for command in commands {
        accept(&mut model, command);
    }
    report(&mut model, 3, &[(3, Status::Unloaded, "")]);
    assert_eq!(statuses(&model, 2), [Status::Uncreated]);
    assert!(
        model.elements.values().all(|element| element.status.has_reached(Target::Unloaded)),
        "{:?}",
        model.elements
    );
    // Loading creates the missing elements.
    accept(&mut model, Command::LoadDatabase { name: "demo".to_owned(), instance: None, at_ms: FIXED_TIME });
    report(&mut model, 1, &[(1, Status::Loaded, "")]);
    report(&mut model, 2, &[(2, Status::Loaded, "")]);
}
