//! Tests of backup jobs, from the initial request to the warnings for overdue backups.

use super::*;
use crate::commands::command::Command;
use crate::model::backup::BackupLocation;
use crate::model::options::Locale;
use crate::testing::{self, FIXED_TIME};

const HOUR: Millis = 3_600_000;

fn loaded() -> Model {
    Model { level: 2, ..testing::loaded(3, 3, None) }
}

fn backup_request(location: &str, work: JobKind) -> BackupRequest {
    let place = BackupLocation { location: location.into(), database: "demo".into(), key_file: None };
    BackupRequest::new(place, work)
}

fn change(model: &mut Model, name: &str, change: Change) -> Result<bool, u32> {
    let reply = model.apply(&Command::Backup { name: name.into(), change, at_ms: FIXED_TIME });
    reply.map(|reply| matches!(reply, Reply::Changed { .. })).map_err(|refused| refused.number())
}

fn finish(model: &mut Model, name: &str, result: Result<Millis, &str>) {
    let run = model.database(name).unwrap().backups.jobs.iter().find(|job| job.is_open()).unwrap().run;
    let good = |current_ms| CompletedBackup { run, epoch: 1, current_ms, is_full: true, rows: 0, bytes: 0 };
    change(model, name, Change::Ended { run, result: result.map(good).map_err(str::to_owned) }).unwrap();
}

#[test]
fn a_location_has_one_writer_and_a_repeated_request_joins_its_job() {
    let mut model = loaded();
    let mut start = |location, work| change(&mut model, "demo", Change::Start(backup_request(location, work)));
    assert_eq!([start("/a", JobKind::Continuous), start("/a", JobKind::Continuous)], [Ok(true), Ok(false)]);
    assert_eq!([start("/a", JobKind::Full), start("/b", JobKind::Full)], [Err(57), Ok(true)]);
    assert_eq!(
        [start("/a", JobKind::Verify("1".into())), start("/a", JobKind::Restore("1".into()))],
        [Ok(true), Err(6)]
    );
    assert_eq!(
        change(&mut testing::loaded(3, 3, None), "demo", Change::Start(backup_request("/a", JobKind::Full))),
        Err(32)
    );
}

#[test]
fn a_database_is_unusable_until_its_restore_succeeds() {
    let (mut model, restore) = (loaded(), backup_request("/a", JobKind::Restore("1".into())));
    let create = || Change::Create {
        request: restore.clone(),
        lineage: 4,
        replica_sets: Some(2),
        locale: Locale::default(),
        isolation: None,
        has_postgresql_locks: false,
        has_ordered_sequences: false,
        has_auto_placement: false,
        spreads_by_size: false,
        slots: None,
    };
    assert_eq!([change(&mut model, "demo", create()), change(&mut model, "copy", create())], [Err(6), Ok(true)]);
    let open = |model: &mut Model| {
        model
            .apply(&Command::OpenDatabase { name: "copy".into(), at_ms: FIXED_TIME })
            .map(drop)
            .map_err(|why| why.number())
    };
    finish(&mut model, "copy", Err("it is damaged"));
    assert_eq!(
        change(&mut model, "copy", Change::Control { location: Some("/a".into()), control: JobControl::Cancel }),
        Err(61)
    );
    assert_eq!(
        (open(&mut model), change(&mut model, "copy", Change::Start(backup_request("/b", JobKind::Full)))),
        (Err(58), Err(58))
    );
    assert_eq!(change(&mut model, "copy", Change::Start(backup_request("/a", JobKind::Restore("2".into())))), Err(6));
    assert_eq!(change(&mut model, "copy", Change::Start(restore.clone())), Ok(true));
    finish(&mut model, "copy", Ok(FIXED_TIME));
    assert_eq!((open(&mut model), model.database("copy").unwrap().backups.lineage), (Ok(()), 5));
}

#[test]
fn an_overdue_or_failed_backup_warns_until_its_job_is_removed() {
    let mut model = loaded();
    for (location, taken) in [("/once", FIXED_TIME), ("/daily", FIXED_TIME + 20 * HOUR)] {
        change(&mut model, "demo", Change::Start(backup_request(location, JobKind::Full))).unwrap();
        finish(&mut model, "demo", Ok(taken));
    }
    let warnings = |model: &Model, hours: Millis| model.databases[&1].backups.warnings(FIXED_TIME + hours * HOUR);
    assert!(warnings(&model, 44).is_empty());
    assert_eq!(warnings(&model, 46), ["there has been no successful backup at /daily for 26 h"]);
    change(&mut model, "demo", Change::Start(backup_request("/daily", JobKind::Continuous))).unwrap();
    assert_eq!(warnings(&model, 21), ["there has been no successful backup at /daily for 60 min"]);
    finish(&mut model, "demo", Err("the key is gone"));
    assert_eq!(warnings(&model, 21), ["the last backup to /daily has failed: the key is gone"]);
    change(&mut model, "demo", Change::Control { location: Some("/daily".into()), control: JobControl::Cancel })
        .unwrap();
    finish(&mut model, "demo", Err(""));
    assert!(warnings(&model, 21).is_empty());
}

#[test]
fn a_job_that_keeps_failing_is_a_warning_until_it_works_again() {
    let mut model = Model { level: 3, ..loaded() };
    change(&mut model, "demo", Change::Start(backup_request("/a", JobKind::Full))).unwrap();
    let run = model.databases[&1].backups.jobs[0].run;
    let mut warnings = |failure: Option<&str>| {
        change(&mut model, "demo", Change::Failing { run, failure: failure.map(str::to_owned) }).unwrap();
        model.databases[&1].backups.warnings(FIXED_TIME)
    };
    assert_eq!(warnings(Some("no space")), ["the full job for /a keeps failing and retrying: no space"]);
    assert!(warnings(None).is_empty());
}

#[test]
fn a_continuous_job_takes_the_full_backup_that_is_requested_for_its_location() {
    let mut model = Model { level: 3, ..loaded() };
    let continuous = BackupRequest { keep_seconds: Some(60), ..backup_request("/a", JobKind::Continuous) };
    change(&mut model, "demo", Change::Start(continuous.clone())).unwrap();
    let run = model.databases[&1].backups.jobs[0].run;
    let mut other_key = backup_request("/a", JobKind::Full);
    other_key.location.key_file = Some("/key".into());
    assert_eq!(change(&mut model, "demo", Change::Start(other_key)), Err(57));
    assert_eq!(change(&mut model, "demo", Change::Start(backup_request("/a", JobKind::Full))), Ok(true));
    let [job] = &model.databases[&1].backups.jobs[..] else { panic!("a location has one writer") };
    assert!(job.run > run && job.begins_full && job.request == continuous, "{job:?}");
}

#[test]
fn status_names_the_backup_when_a_replica_set_is_lost_and_its_restore_avoids_the_lost_instance() {
    let mut model = Model { level: 3, ..testing::loaded(3, 1, Some(3)) };
    let location = "s3://b/x?region=eu";
    change(&mut model, "demo", Change::Start(backup_request(location, JobKind::Full))).unwrap();
    finish(&mut model, "demo", Ok(FIXED_TIME));
    let advice = |model: &Model| {
        let steps = crate::service::status::database_status(model, "demo", &Default::default()).unwrap().next_steps;
        steps.into_iter().find(|step| step.contains("dbRestore"))
    };
    assert_eq!(advice(&model), None);
    testing::instance_down(&mut model, 3);
    assert!(advice(&model).unwrap().ends_with("dbRestore demo -from 's3://b/x?region=eu' -as demo_restored"));

    let (request, locale) = (backup_request(location, JobKind::Restore("1".into())), Locale::default());
    let create = Change::Create {
        request,
        lineage: 0,
        replica_sets: Some(3),
        locale,
        isolation: None,
        has_postgresql_locks: false,
        has_ordered_sequences: false,
        has_auto_placement: false,
        spreads_by_size: false,
        slots: None,
    };
    change(&mut model, "demo_restored", create).unwrap();
    assert!(!model.has_lost_set(model.database("demo_restored").unwrap()));
}

#[test]
fn a_later_database_is_backed_up_at_level_4_and_reported_below_it() {
    for level in [3, 4] {
        let (mut model, request) = (Model { level, ..loaded() }, backup_request("/a", JobKind::Continuous));
        let command = Command::GridBackup { location: "/a".into(), request: Some(request.clone()), at_ms: FIXED_TIME };
        assert_eq!(model.apply(&Command::decode(&command.encode()).unwrap()).is_ok(), level == 4);
        change(&mut model, "demo", Change::Start(request)).unwrap();
        let create = Command::CreateDatabase {
            name: "late".into(),
            replica_sets: None,
            isolation: None,
            auto_placement: false,
            at_ms: FIXED_TIME + 1,
        };
        model.apply(&create).unwrap();
        let late = model.database("late").unwrap();
        let counts = (late.backups.jobs.len(), model.backup_warnings(late).len());
        assert_eq!(counts, if level == 4 { (1, 0) } else { (0, 1) });
        assert_eq!(Model::decode(&model.encode()).unwrap(), model);
    }
}
