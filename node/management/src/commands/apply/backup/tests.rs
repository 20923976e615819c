//! Jobs, from the requests that begin them to what is said when they are overdue.

use super::*;
use crate::commands::command::Command;
use crate::model::backup::BackupLocation;
use crate::model::options::Locale;
use crate::testing::{self, THEN};

const HOUR: Millis = 3_600_000;

fn loaded() -> Model {
    Model { level: 2, ..testing::loaded(3, 3, None) }
}

fn wish(location: &str, work: JobKind) -> BackupRequest {
    let place = BackupLocation { location: location.into(), database: "demo".into(), key_file: None };
    BackupRequest::new(place, work)
}

fn change(model: &mut Model, name: &str, change: Change) -> Result<bool, u32> {
    let reply = model.apply(&Command::Backup { name: name.into(), change, at_ms: THEN });
    reply.map(|reply| matches!(reply, Reply::Changed { .. })).map_err(|refused| refused.number())
}

fn finish(model: &mut Model, name: &str, result: Result<Millis, &str>) {
    let run = model.database(name).unwrap().backups.jobs.iter().find(|job| job.is_open()).unwrap().run;
    let good = |current_ms| CompletedBackup { run, epoch: 1, current_ms, is_full: true, rows: 0, bytes: 0 };
    change(model, name, Change::Ended { run, result: result.map(good).map_err(str::to_owned) }).unwrap();
}

#[test]
fn a_location_has_one_writer_and_a_repeated_wish_follows_it() {
    let mut model = loaded();
    let mut start = |location, work| change(&mut model, "demo", Change::Start(wish(location, work)));
    assert_eq!([start("/a", JobKind::Continuous), start("/a", JobKind::Continuous)], [Ok(true), Ok(false)]);
    assert_eq!([start("/a", JobKind::Full), start("/b", JobKind::Full)], [Err(57), Ok(true)]);
    assert_eq!(
        [start("/a", JobKind::Verify("1".into())), start("/a", JobKind::Restore("1".into()))],
        [Ok(true), Err(6)]
    );
    assert_eq!(change(&mut testing::loaded(3, 3, None), "demo", Change::Start(wish("/a", JobKind::Full))), Err(32));
}

#[test]
fn a_database_is_of_no_use_until_its_restore_has_ended_well() {
    let (mut model, restore) = (loaded(), wish("/a", JobKind::Restore("1".into())));
    let create = || Change::Create {
        wish: restore.clone(),
        lineage: 4,
        replica_sets: Some(2),
        locale: Locale::default(),
        isolation: None,
        has_postgresql_locks: false,
        has_ordered_sequences: false,
        has_auto_placement: false,
    };
    assert_eq!([change(&mut model, "demo", create()), change(&mut model, "copy", create())], [Err(6), Ok(true)]);
    let open = |model: &mut Model| {
        model.apply(&Command::OpenDatabase { name: "copy".into(), at_ms: THEN }).map(drop).map_err(|why| why.number())
    };
    finish(&mut model, "copy", Err("it is damaged"));
    assert_eq!(
        change(&mut model, "copy", Change::Steer { location: Some("/a".into()), order: JobControl::Cancel }),
        Err(61)
    );
    assert_eq!(
        (open(&mut model), change(&mut model, "copy", Change::Start(wish("/b", JobKind::Full)))),
        (Err(58), Err(58))
    );
    assert_eq!(change(&mut model, "copy", Change::Start(wish("/a", JobKind::Restore("2".into())))), Err(6));
    assert_eq!(change(&mut model, "copy", Change::Start(restore.clone())), Ok(true));
    finish(&mut model, "copy", Ok(THEN));
    assert_eq!((open(&mut model), model.database("copy").unwrap().backups.lineage), (Ok(()), 5));
}

#[test]
fn what_is_too_old_or_has_failed_is_warned_of_until_it_is_forgotten() {
    let mut model = loaded();
    for (location, taken) in [("/once", THEN), ("/daily", THEN + 20 * HOUR)] {
        change(&mut model, "demo", Change::Start(wish(location, JobKind::Full))).unwrap();
        finish(&mut model, "demo", Ok(taken));
    }
    let warnings = |model: &Model, hours: Millis| model.databases[&1].backups.warnings(THEN + hours * HOUR);
    assert!(warnings(&model, 44).is_empty());
    assert_eq!(warnings(&model, 46), ["there has been no successful backup at /daily for 26 h"]);
    change(&mut model, "demo", Change::Start(wish("/daily", JobKind::Continuous))).unwrap();
    assert_eq!(warnings(&model, 21), ["there has been no successful backup at /daily for 60 min"]);
    finish(&mut model, "demo", Err("the key is gone"));
    assert_eq!(warnings(&model, 21), ["the last backup to /daily has failed: the key is gone"]);
    change(&mut model, "demo", Change::Steer { location: Some("/daily".into()), order: JobControl::Cancel }).unwrap();
    finish(&mut model, "demo", Err(""));
    assert!(warnings(&model, 21).is_empty());
}

#[test]
fn a_job_that_keeps_failing_is_a_warning_until_it_works_again() {
    let mut model = Model { level: 3, ..loaded() };
    change(&mut model, "demo", Change::Start(wish("/a", JobKind::Full))).unwrap();
    let run = model.databases[&1].backups.jobs[0].run;
    let mut warnings = |failure: Option<&str>| {
        change(&mut model, "demo", Change::Failing { run, failure: failure.map(str::to_owned) }).unwrap();
        model.databases[&1].backups.warnings(THEN)
    };
    assert_eq!(warnings(Some("no space")), ["the full job for /a keeps failing and retrying: no space"]);
    assert!(warnings(None).is_empty());
}

#[test]
fn a_continuous_job_takes_the_full_backup_that_is_requested_for_its_location() {
    let mut model = Model { level: 3, ..loaded() };
    let continuous = BackupRequest { keep_seconds: Some(60), ..wish("/a", JobKind::Continuous) };
    change(&mut model, "demo", Change::Start(continuous.clone())).unwrap();
    let run = model.databases[&1].backups.jobs[0].run;
    let mut other_key = wish("/a", JobKind::Full);
    other_key.place.key_file = Some("/key".into());
    assert_eq!(change(&mut model, "demo", Change::Start(other_key)), Err(57));
    assert_eq!(change(&mut model, "demo", Change::Start(wish("/a", JobKind::Full))), Ok(true));
    let [job] = &model.databases[&1].backups.jobs[..] else { panic!("a location has one writer") };
    assert!(job.run > run && job.begins_full && job.wish == continuous, "{job:?}");
}

#[test]
fn status_names_the_backup_when_a_replica_set_is_lost_and_its_restore_avoids_the_lost_instance() {
    let mut model = Model { level: 3, ..testing::loaded(3, 1, Some(3)) };
    let location = "s3://b/x?region=eu";
    change(&mut model, "demo", Change::Start(wish(location, JobKind::Full))).unwrap();
    finish(&mut model, "demo", Ok(THEN));
    let advice = |model: &Model| {
        let steps = crate::service::status::database_status(model, "demo", &Default::default()).unwrap().next_steps;
        steps.into_iter().find(|step| step.contains("dbRestore"))
    };
    assert_eq!(advice(&model), None);
    testing::instance_down(&mut model, 3);
    assert!(advice(&model).unwrap().ends_with("dbRestore demo -from 's3://b/x?region=eu' -as demo_restored"));

    let (wish, locale) = (wish(location, JobKind::Restore("1".into())), Locale::default());
    let create = Change::Create {
        wish,
        lineage: 0,
        replica_sets: Some(3),
        locale,
        isolation: None,
        has_postgresql_locks: false,
        has_ordered_sequences: false,
        has_auto_placement: false,
    };
    change(&mut model, "demo_restored", create).unwrap();
    assert!(!model.has_lost_set(model.database("demo_restored").unwrap()));
}

#[test]
fn a_later_database_is_backed_up_at_level_4_and_reported_below_it() {
    for level in [3, 4] {
        let (mut model, request) = (Model { level, ..loaded() }, wish("/a", JobKind::Continuous));
        let command = Command::GridBackup { location: "/a".into(), request: Some(request.clone()), at_ms: THEN };
        assert_eq!(model.apply(&Command::decode(&command.encode()).unwrap()).is_ok(), level == 4);
        change(&mut model, "demo", Change::Start(request)).unwrap();
        let create = Command::CreateDatabase {
            name: "late".into(),
            replica_sets: None,
            isolation: None,
            auto_placement: false,
            at_ms: THEN + 1,
        };
        model.apply(&create).unwrap();
        let late = model.database("late").unwrap();
        let counts = (late.backups.jobs.len(), model.backup_warnings(late).len());
        assert_eq!(counts, if level == 4 { (1, 0) } else { (0, 1) });
        assert_eq!(Model::decode(&model.encode()).unwrap(), model);
    }
}
