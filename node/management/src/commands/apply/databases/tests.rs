//! The life of a database that SQL creates, renames and drops, through the log's encoding.

use super::*;
use crate::commands::command::Command;
use crate::model::Outcome;
use crate::model::lifecycle::Status;
use crate::planning::desired_state::{Goal, directory, reconcile};
use crate::testing::{self, FIXED_TIME};

/// A grid at level 3 with the open database `demo`, number 1.
fn grid() -> Model {
    Model { level: Feature::SqlDatabases.level(), ..testing::a1_open() }
}

/// Applies a change as a follower does: from the log's bytes.
fn apply(model: &mut Model, change: Change) -> Result<Reply, Refused> {
    let bytes = Command::Databases { change, at_ms: FIXED_TIME }.encode();
    assert!(bytes.starts_with(br#"{"format":3,"#));
    let result = model.apply(&Command::decode(&bytes).expect("own bytes"));
    assert_eq!(Model::decode(&model.encode()).expect("own bytes"), *model);
    result
}

fn create(request: RequestId, name: &str, template: Option<DatabaseNumber>) -> Change {
    let definition = Definition { name: name.to_owned(), template, ..Definition::default() };
    Change::Create { request, definition, by: "ann".to_owned() }
}

fn rename(database: DatabaseNumber, name: &str) -> Change {
    Change::Rename { database, name: name.to_owned(), by: "ann".to_owned() }
}

fn visible(model: &Model) -> Vec<String> {
    directory(model, 1).into_iter().filter(|entry| !entry.is_hidden).map(|entry| entry.name).collect()
}

#[test]
fn a_database_is_hidden_until_it_is_complete_and_retries_change_nothing() {
    let mut model = grid();
    apply(&mut model, create(7, "shop", None)).expect("accepted");
    assert!(matches!(apply(&mut model, create(7, "shop", None)), Ok(Reply::Already { .. })));
    assert_eq!(apply(&mut model, create(8, "shop", None)), Err(Refused::DatabaseExists("shop".to_owned())));
    assert_eq!((model.creation_outcome(7), visible(&model)), (Outcome::Pending, vec!["demo".to_owned()]));
    model.apply(&Command::OpenDatabase { name: "shop".to_owned(), at_ms: FIXED_TIME }).expect_err("it is incomplete");

    assert_eq!(model.is_ready_to_fill(&model.databases[&2]), Ok(false));
    testing::report(&mut model, 1, &[(10, Status::Loaded, "")]);
    assert_eq!(model.is_ready_to_fill(&model.databases[&2]), Ok(false));
    testing::report(&mut model, 2, &[(11, Status::Loaded, "")]);
    assert_eq!(model.is_ready_to_fill(&model.databases[&2]), Ok(true));

    apply(&mut model, Change::Complete { request: 7 }).expect("accepted");
    apply(&mut model, Change::Abort { request: 7, reason: "too late".to_owned() }).expect("accepted");
    assert_eq!((model.creation_outcome(7), model.databases[&2].target), (Outcome::Created, Target::Open));
    assert_eq!(visible(&model), ["demo", "shop"]);
}

#[test]
fn a_copy_that_another_task_has_begun_is_aborted() {
    let mut model = grid();
    apply(&mut model, create(7, "copy", Some(1))).expect("accepted");
    assert_eq!((model.databases[&2].sets.len(), model.databases[&2].backups.lineage), (3, 1));
    for _ in 0..2 {
        apply(&mut model, Change::Claim { request: 7, worker: 1 }).expect("accepted");
        assert_eq!(model.creation_outcome(7), Outcome::Pending);
    }
    apply(&mut model, Change::Claim { request: 7, worker: 2 }).expect("accepted");
    apply(&mut model, Change::Complete { request: 7 }).expect("accepted");
    assert!(matches!(model.creation_outcome(7), Outcome::Failed(reason) if reason.contains("changed during")));
    assert_eq!(visible(&model), ["demo"]);
    apply(&mut model, create(8, "copy", Some(1))).expect("the name is free");
}

#[test]
fn dropping_an_open_database_frees_its_name_and_destroys_its_elements() {
    let mut model = grid();
    let drop_demo = || Change::Drop { database: 1, by: "ann".to_owned() };
    testing::instance_down(&mut model, 3);
    apply(&mut model, drop_demo()).expect("accepted");
    apply(&mut model, create(7, "demo", None)).expect("the name is free");
    assert!(matches!(apply(&mut model, drop_demo()), Ok(Reply::Already { .. })));
    testing::accept(&mut model, Command::InstanceUp { instance: 3, incarnation: 2, start: None, at_ms: FIXED_TIME });
    for instance in 1..=3 {
        for desired in reconcile(&model, instance).into_iter().filter(|desired| desired.database == 1) {
            assert_eq!(desired.goal, Goal::Destroyed);
            testing::report(&mut model, instance, &[(desired.element, Status::Destroyed, "")]);
        }
    }
    assert_eq!(Vec::from_iter(model.databases.keys().copied()), [2]);
}

#[test]
fn a_new_name_must_be_valid_and_free() {
    let mut model = grid();
    apply(&mut model, create(7, "shop", None)).expect("accepted");
    assert_eq!(apply(&mut model, rename(1, "shop")), Err(Refused::DatabaseExists("shop".to_owned())));
    assert!(matches!(apply(&mut model, rename(1, "a b")), Err(Refused::WrongName { .. })));
    apply(&mut model, rename(1, "live")).expect("accepted");
    assert_eq!(visible(&model), ["live"]);
}

#[test]
fn nothing_is_accepted_or_written_below_level_3() {
    let mut model = Model { level: 2, ..grid() };
    assert!(matches!(apply(&mut model, create(7, "shop", None)), Err(Refused::NeedsLevel { needed: 3, .. })));
    let desired_state =
        serde_json::to_string(&crate::planning::desired_state::desired_state_for(&model, 1)).expect("serializable");
    for field in ["options", "request", "creation", "is_hidden"] {
        assert!(!desired_state.contains(field), "{field}");
    }
}
