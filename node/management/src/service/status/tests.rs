//! Tests of the state words, counters and health summaries in each situation.

use super::*;
use crate::commands::Command;
use crate::model::lifecycle::Status;
use crate::service::live::{SILENT, Unreachable};
use crate::testing::{FIXED_TIME, a1_open, accept, all_report, grid, instance_down, loaded, replace, report};

/// A view in which all instances respond and the preferred elements lead.
fn live(model: &Model) -> LiveView {
    let sets = model
        .databases
        .values()
        .flat_map(|database| database.sets.iter().map(|set| ((database.number, set.id), set.preferred_leader)));
    LiveView { now_ms: FIXED_TIME, active: Some(1), leaders: sets.collect(), ..LiveView::default() }
}

fn observed(model: &Model) -> pb::DatabaseStatus {
    database_status(model, "demo", &live(model)).expect("it exists")
}

/// State words, counters (created, loaded, sets created, sets loaded, open), whether it is settled, health.
fn line(model: &Model) -> String {
    let status = observed(model);
    let count = status.counters.expect("always there");
    let of = count.elements;
    let sets = count.replica_sets;
    format!(
        "{},{},{} {}/{of} {}/{of} {}/{sets} {}/{sets} {}/{of} {} {}",
        status.create,
        status.load,
        status.open,
        count.elements_created,
        count.elements_loaded,
        count.replica_sets_created,
        count.replica_sets_loaded,
        count.elements_open,
        if status.settled { "settled" } else { "moving" },
        status.health,
    )
}

fn demo(command: fn(String) -> Command) -> Command {
    command("demo".to_owned())
}

#[test]
fn the_status_follows_each_step_of_the_database_lifecycle() {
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
    let mut lines = vec![line(&model)];
    let mut step = |model: &mut Model, status| {
        all_report(model, status);
        lines.push(line(model));
    };
    step(&mut model, Status::Creating);
    step(&mut model, Status::Loading);
    step(&mut model, Status::Loaded);
    accept(&mut model, demo(|name| Command::OpenDatabase { name, at_ms: FIXED_TIME }));
    step(&mut model, Status::Opening);
    step(&mut model, Status::Opened);
    accept(&mut model, demo(|name| Command::CloseDatabase { name, at_ms: FIXED_TIME }));
    step(&mut model, Status::Closing);
    step(&mut model, Status::Loaded);
    accept(&mut model, demo(|name| Command::UnloadDatabase { name, force: false, at_ms: FIXED_TIME }));
    step(&mut model, Status::Unloading);
    step(&mut model, Status::Unloaded);
    accept(&mut model, demo(|name| Command::DestroyDatabase { name, at_ms: FIXED_TIME }));
    step(&mut model, Status::Destroying);
    assert_eq!(
        lines.join("\n"),
        "\
creating,loading,closed 0/6 0/6 0/2 0/2 0/6 moving DatabaseRestarting
creating,loading,closed 0/6 0/6 0/2 0/2 0/6 moving DatabaseRestarting
created,loading,closed 6/6 0/6 2/2 0/2 0/6 moving DatabaseRestarting
created,loaded-complete,closed 6/6 6/6 2/2 2/2 0/6 settled Normal
created,loaded-complete,opening 6/6 6/6 2/2 2/2 0/6 moving DatabaseImpeded
created,loaded-complete,open 6/6 6/6 2/2 2/2 6/6 settled Normal
created,loaded-complete,closing 6/6 6/6 2/2 2/2 0/6 moving DatabaseImpeded
created,loaded-complete,closed 6/6 6/6 2/2 2/2 0/6 settled Normal
created,unloading,closed 6/6 0/6 2/2 0/2 0/6 moving DatabaseDown
created,unloaded,closed 6/6 0/6 2/2 0/2 0/6 settled DatabaseDown
destroying,unloaded,closed 0/6 0/6 0/2 0/2 0/6 moving DatabaseDown"
    );
}

#[test]
fn the_status_follows_successive_instance_failures() {
    // Two sets of three on six instances: set 1 on 1 to 3, set 2 on 4 to 6.
    let mut model = loaded(6, 3, None);
    accept(&mut model, demo(|name| Command::OpenDatabase { name, at_ms: FIXED_TIME }));
    all_report(&mut model, Status::Opened);
    let mut lines = vec![line(&model)];
    for instance in [4, 5, 6, 1, 2, 3] {
        instance_down(&mut model, instance);
        lines.push(line(&model));
    }
    assert_eq!(
        lines.join("\n"),
        "\
created,loaded-complete,open 6/6 6/6 2/2 2/2 6/6 settled Normal
created,loaded-functional,open 6/6 5/6 2/2 1/2 5/6 moving DatabaseImpeded
created,loaded-incomplete,open 6/6 4/6 2/2 1/2 4/6 moving DatabasePartial
created,loaded-incomplete,open 6/6 3/6 2/2 1/2 3/6 moving DatabasePartial
created,loaded-incomplete,open 6/6 2/6 2/2 0/2 2/6 moving DatabasePartial
created,loaded-incomplete,open 6/6 1/6 2/2 0/2 1/6 moving DatabaseDown
created,unloaded,opening 6/6 0/6 2/2 0/2 0/6 moving DatabaseDown"
    );
    accept(&mut model, Command::InstanceUp { instance: 4, incarnation: 2, start: None, at_ms: FIXED_TIME });
    assert_eq!(line(&model), "created,loading,opening 6/6 0/6 2/2 0/2 0/6 moving DatabaseRestarting");
}

#[test]
fn health_summaries_name_the_next_steps() {
    let mut model = loaded(6, 3, None);
    let verdict = |model: &Model| {
        let status = observed(model);
        format!("{} → {}", status.verdict, status.next_steps.join(" | "))
    };
    assert_eq!(verdict(&model), "healthy, not open → quorate-admin dbOpen demo");
    instance_down(&mut model, 4);
    assert_eq!(
        verdict(&model),
        "not open; 1 of 6 elements is not loaded → start instance host4.instance1 (on host4: its service or pod, or quorate start --config FILE) | quorate-admin dbOpen demo"
    );
    accept(&mut model, Command::InstanceUp { instance: 4, incarnation: 2, start: None, at_ms: FIXED_TIME });
    all_report(&mut model, Status::Loaded);
    accept(&mut model, demo(|name| Command::OpenDatabase { name, at_ms: FIXED_TIME }));
    report(&mut model, 1, &[(1, Status::OpenFailed, "port in use")]);
    assert_eq!(
        verdict(&model),
        "all data is available; some elements are not open yet → \
         fix the error that element 1 reports, then: quorate-admin dbOpen demo"
    );
    all_report(&mut model, Status::Opened);
    instance_down(&mut model, 4);
    assert_eq!(
        verdict(&model),
        "all data is available; 1 of 6 elements is not loaded → start instance host4.instance1 (on host4: its service or pod, or quorate start --config FILE)"
    );
    instance_down(&mut model, 5);
    assert_eq!(
        verdict(&model),
        "partly unavailable: no majority of elements in replica set 2 → \
         start instance host4.instance1 (on host4: its service or pod, or quorate start --config FILE) | start instance host5.instance1 (on host5: its service or pod, or quorate start --config FILE)"
    );
}

#[test]
fn an_operation_in_progress_is_named_in_the_status() {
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
    let told = |model: &Model| {
        let status = observed(model);
        (status.verdict, status.next_steps)
    };
    let only = |text: &str| (text.to_owned(), Vec::new());
    assert_eq!(told(&model), only("being created"));
    for instance in 1..=3 {
        report(&mut model, instance, &[(u64::from(instance), Status::Loaded, "")]);
    }
    assert_eq!(told(&model), only("being created"), "one set of two has a majority");
    all_report(&mut model, Status::Loaded);
    accept(&mut model, demo(|name| Command::UnloadDatabase { name, force: false, at_ms: FIXED_TIME }));
    all_report(&mut model, Status::Unloaded);
    accept(&mut model, demo(|name| Command::LoadDatabase { name, instance: None, at_ms: FIXED_TIME }));
    all_report(&mut model, Status::Loading);
    assert_eq!(told(&model), only("being loaded"));
    instance_down(&mut model, 1);
    assert_eq!(
        told(&model),
        (
            "no replica set has a majority of its elements loaded".to_owned(),
            vec![
                "start instance host1.instance1 (on host1: its service or pod, or quorate start --config FILE)"
                    .to_owned()
            ]
        ),
        "somebody is missing"
    );
}

#[test]
fn an_element_that_cannot_be_created_waits_for_its_instance() {
    let mut model = grid(3, 3);
    instance_down(&mut model, 3);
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
    accept(&mut model, demo(|name| Command::OpenDatabase { name, at_ms: FIXED_TIME }));
    for instance in 1..=2 {
        report(&mut model, instance, &[(u64::from(instance), Status::Opened, "")]);
    }
    let status = observed(&model);
    assert_eq!(status.verdict, "all data is available; 1 of 3 elements is not loaded");
    assert_eq!(
        status.next_steps,
        ["start instance host3.instance1 (on host3: its service or pod, or quorate start --config FILE)"]
    );
}

#[test]
fn an_element_that_cannot_be_destroyed_waits_for_its_instance() {
    let mut model = a1_open();
    accept(&mut model, demo(|name| Command::CloseDatabase { name, at_ms: FIXED_TIME }));
    all_report(&mut model, Status::Loaded);
    accept(&mut model, demo(|name| Command::UnloadDatabase { name, force: false, at_ms: FIXED_TIME }));
    all_report(&mut model, Status::Unloaded);
    accept(&mut model, demo(|name| Command::DestroyDatabase { name, at_ms: FIXED_TIME }));
    for (instance, elements) in [(1, [1, 4, 7]), (2, [2, 5, 8])] {
        report(&mut model, instance, &elements.map(|element| (element, Status::Destroyed, "")));
    }
    report(&mut model, 3, &[(3, Status::Destroying, "")]);
    instance_down(&mut model, 3);
    let status = observed(&model);
    assert_eq!(
        status.next_steps,
        ["start instance host3.instance1 (on host3: its service or pod, or quorate start --config FILE)"]
    );
    assert_eq!(status.elements[2].message, "its instance is not up");
}

#[test]
fn a_failure_shows_as_recovering_while_it_is_retried() {
    let mut model = a1_open();
    let recovering = |model: &Model| observed(model).elements[4].recovering;
    report(&mut model, 2, &[(5, Status::LoadFailed, "permission denied")]);
    assert!(!recovering(&model));
    accept(&mut model, demo(|name| Command::LoadDatabase { name, instance: None, at_ms: FIXED_TIME }));
    assert!(recovering(&model));
    // It failed again, for the same reason, and nothing was seen in between.
    report(&mut model, 2, &[(5, Status::LoadFailed, "permission denied")]);
    assert!(!recovering(&model));
    report(&mut model, 2, &[(5, Status::LoadFailed, "files lost or damaged: elements/5 is missing")]);
    assert!(recovering(&model), "a new element takes its place");
}

#[test]
fn lost_files_need_no_operator_action_while_a_majority_is_loaded() {
    let mut model = a1_open();
    report(&mut model, 2, &[(5, Status::LoadFailed, "files lost or damaged: elements/5 is missing")]);
    let status = observed(&model);
    assert_eq!(
        status.verdict,
        "all data is available; 1 of 9 elements is not loaded; element 5 will be replaced automatically"
    );
    assert!(status.next_steps.is_empty(), "{:?}", status.next_steps);
    replace(&mut model, 5);
    let status = observed(&model);
    assert_eq!(status.verdict, "all data is available; 1 of 9 elements is not loaded", "the old one does not count");
    let mut model = a1_open();
    report(&mut model, 2, &[(5, Status::LoadFailed, "files lost or damaged: elements/5 is missing")]);
    instance_down(&mut model, 3);
    let steps = observed(&model).next_steps;
    assert!(steps.iter().any(|step| step.starts_with("load a majority of replica set 2, ")), "{steps:?}");
}

#[test]
fn sessions_that_remain_after_closing_are_reported() {
    let model = loaded(3, 3, None);
    let mut view = live(&model);
    view.sessions.insert("demo".to_owned(), 2);
    let verdict = |view: &LiveView| database_status(&model, "demo", view).expect("it exists").verdict;
    assert_eq!(verdict(&view), "healthy, not open; 2 sessions are left");
    view.sessions.insert("demo".to_owned(), 1);
    assert_eq!(verdict(&view), "healthy, not open; 1 session is left");
}

#[test]
fn an_unreachable_instance_shows_as_down_at_once() {
    let model = a1_open();
    let mut view = live(&model);
    let reason = "connection refused".to_owned();
    view.unreachable.insert(2, Unreachable { reason, since_ms: FIXED_TIME + 700 });
    let status = database_status(&model, "demo", &view).expect("it exists");
    let element = &status.elements[4];
    assert_eq!(
        (element.status.as_str(), element.since_ms, element.message.as_str()),
        ("down", FIXED_TIME + 700, "connection refused")
    );
    assert_eq!(status.replica_sets[1].leader, 0, "nobody who does not answer leads");
    assert!(status.replica_sets[1].available);
    let instance = &grid_display(&model, &view).expect("a grid").instances[1];
    assert_eq!((instance.up, instance.since_ms), (false, FIXED_TIME + 700), "not the time when it came up");
    assert!(status.next_steps[0].starts_with("start instance host2.instance1 ("), "{:?}", status.next_steps);
    // Where its process is still there it cannot simply be started.
    view.unreachable.insert(2, Unreachable { reason: SILENT.to_owned(), since_ms: FIXED_TIME + 700 });
    let status = database_status(&model, "demo", &view).expect("it exists");
    let advice = "instance host2.instance1 does not answer: check its network; if its process hangs, kill and restart it (on host2: its service or pod, or quorate start --config FILE)";
    assert_eq!(status.next_steps, [advice]);
}

#[test]
fn progress_is_shown_unless_there_is_a_worse_problem() {
    let mut model = a1_open();
    instance_down(&mut model, 2);
    accept(&mut model, Command::InstanceUp { instance: 2, incarnation: 2, start: None, at_ms: FIXED_TIME });
    let mut view = live(&model);
    view.notes.insert(2, "catching up: 1200 entries to go".to_owned());
    let status = database_status(&model, "demo", &view).expect("it exists");
    assert_eq!(status.elements[1].message, "catching up: 1200 entries to go");
}

#[test]
fn a_rebuild_is_shown_until_it_is_complete() {
    let mut model = a1_open();
    report(&mut model, 2, &[(5, Status::LoadFailed, "damaged")]);
    replace(&mut model, 5);
    let row = |model: &Model, number| {
        let status = observed(model);
        let element = status.elements.iter().find(|element| element.number == number).expect("listed").clone();
        (element.status, element.replica_set)
    };
    assert_eq!(row(&model, 5), ("destroying".to_owned(), 0));
    assert_eq!(row(&model, 10), ("uncreated".to_owned(), 2));
    assert_eq!(line(&model), "creating,loaded-functional,open 8/10 8/10 2/3 2/3 8/10 moving DatabaseImpeded");
    report(&mut model, 2, &[(5, Status::Destroyed, ""), (10, Status::Opened, "")]);
    assert_eq!(line(&model), "created,loaded-complete,open 9/9 9/9 3/3 3/3 9/9 settled Normal");
}

#[test]
fn every_database_is_listed_by_name() {
    let mut model = loaded(3, 3, None);
    accept(
        &mut model,
        Command::CreateDatabase {
            name: "alpha".to_owned(),
            replica_sets: None,
            isolation: None,
            auto_placement: false,
            at_ms: FIXED_TIME,
        },
    );
    let names: Vec<String> =
        all_statuses(&model, &live(&model)).expect("a grid").into_iter().map(|status| status.name).collect();
    assert_eq!(names, ["alpha", "demo"]);
    assert_eq!(database_status(&model, "beta", &live(&model)), Err(Refused::NoDatabase("beta".to_owned())));
    assert_eq!(all_statuses(&Model::default(), &LiveView::default()), Err(Refused::NoGrid));
}

#[test]
fn a_database_is_not_healthy_while_a_disk_hangs() {
    let live = LiveView { hanging_disks: [2].into(), ..LiveView::default() };
    let status = database_status(&a1_open(), "demo", &live).unwrap();
    assert_eq!(status.health, "DatabaseImpeded");
    assert_eq!(
        status.verdict,
        "the disk of instance host2.instance1 is not responding: its elements cannot accept writes"
    );
    assert_eq!(status.next_steps, ["repair the disk of instance host2.instance1, or kill its process"]);
}

#[test]
fn a_slow_disk_is_a_warning_that_names_its_instance() {
    let live = LiveView { slow_disks: [2].into(), ..live(&a1_open()) };
    let warnings = grid_display(&a1_open(), &live).unwrap().warnings;
    assert!(warnings.iter().any(|text| text.starts_with("The disk of host2.instance1 takes over")), "{warnings:?}");
}

#[test]
fn poor_links_are_a_warning_that_names_their_instance() {
    let live = LiveView { poor_links: [2].into(), ..live(&a1_open()) };
    let warnings = grid_display(&a1_open(), &live).unwrap().warnings;
    assert!(warnings.iter().any(|text| text.starts_with("The connections of host2.instance1 to")), "{warnings:?}");
}

#[test]
fn an_eviction_is_not_advised_to_wait_for_a_set_that_must_be_revived() {
    let mut model = Model { level: quorate_levels::NEWEST_LEVEL, ..grid(4, 3) };
    let (name, replica_sets) = ("demo".to_owned(), Some(4));
    accept(
        &mut model,
        Command::CreateDatabase { name, replica_sets, isolation: None, auto_placement: false, at_ms: FIXED_TIME },
    );
    all_report(&mut model, Status::Loaded);
    let first = &model.databases.values().next().unwrap().sets[0];
    let hosts = Vec::from_iter(model.copies(first).map(|copy| copy.instance));
    hosts.into_iter().for_each(|instance| instance_down(&mut model, instance));
    let steps = observed(&model).next_steps;
    assert!(steps.iter().any(|step| step.ends_with(" -apply -nowait, then dbRevive demo")), "{steps:?}");
}

#[test]
fn a_single_manager_and_an_unfinished_upgrade_are_warnings() {
    let mut model = crate::testing::grid(3, 3);
    let mut live = LiveView { levels: [(1, 1), (2, 1)].into(), ..LiveView::default() };
    let shown = |model: &Model, live: &LiveView| grid_display(model, live).unwrap().warnings;
    model.instances.values_mut().for_each(|instance| instance.spec.management = true);
    assert!(shown(&model, &live).is_empty());
    model.instances.values_mut().for_each(|instance| instance.spec.management = instance.number == 1);
    live.levels.insert(3, 2);
    let [manager, upgrade] = &shown(&model, &live)[..] else { panic!("two warnings are expected") };
    assert!(manager.contains("mgmtStandbyStart") && upgrade.contains("gridUpgrade"));
    assert!(shown(&crate::testing::grid(1, 1), &LiveView::default()).is_empty(), "one instance has no alternative");
}

#[test]
fn damaged_copies_are_named_until_they_are_repaired_or_none_is_sound() {
    let mut model = Model { level: 5, ..a1_open() };
    let summary = |model: &Model| {
        let status = observed(model);
        format!("{} {} {}", status.health, status.settled, status.verdict)
    };
    report(&mut model, 2, &[(5, Status::Opened, "damaged: Corruption")]);
    report(&mut model, 3, &[(6, Status::Opened, "damaged: Corruption")]);
    let repairing = "DatabaseImpeded false element 5, 6 is damaged, and is repaired from a sound copy automatically";
    assert_eq!((summary(&model), observed(&model).next_steps), (repairing.to_owned(), Vec::new()));
    let beyond_repair = "false every copy of replica set 2 is damaged or lost, so it cannot be repaired";
    report(&mut model, 1, &[(4, Status::Opened, "partly unreadable: Corruption")]);
    assert_eq!(summary(&model), format!("DatabaseImpeded {beyond_repair}"));
    report(&mut model, 1, &[(4, Status::Opened, "damaged: Corruption")]);
    assert_eq!(summary(&model), format!("DatabasePartial {beyond_repair}"));
    assert!(observed(&model).next_steps[0].starts_with("no backup of this database is recorded"));
    (1..=3).for_each(|instance| report(&mut model, instance, &[(u64::from(instance) + 3, Status::Opened, "")]));
    assert_eq!(summary(&model), "Normal true healthy");
    assert!(model.events.back().unwrap().text.ends_with("is repaired"));
}

#[test]
fn a_sound_copy_is_beyond_reach_only_if_it_is_behind_the_logs_of_all_damaged_ones() {
    let mut model = Model { level: 5, ..a1_open() };
    report(&mut model, 2, &[(5, Status::Opened, "damaged: Corruption")]);
    report(&mut model, 3, &[(6, Status::Opened, "damaged: Corruption")]);
    let mut view = live(&model);
    for (instance, verdict) in [(2, "is repaired from a sound copy"), (3, "cannot be repaired")] {
        view.behind_logs.insert((4, instance));
        let status = database_status(&model, "demo", &view).expect("it exists");
        assert!(status.verdict.contains(verdict), "{}", status.verdict);
    }
}
