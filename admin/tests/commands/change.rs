//! Tests of commands that change something: refusals, retries, and waiting for completion.

use quorate_management::commands::Command;
use quorate_management::model::lifecycle::Status;

use crate::support::{Grid, THEN, lock, start};

#[test]
fn commands_are_refused_before_grid_create() {
    let grid = Grid::uncreated();
    for line in ["dbStatus", "dbCreate database1", "dbLoad database1", "gridDisplay"] {
        let ended = grid.run(line);
        assert_eq!(ended.code, 1);
        assert_eq!(
            ended.err,
            "Error 1: No grid exists yet\n  Instances with bootstrap_k form one as soon as all their management_peers \
             run. Otherwise create one: quorate-admin gridCreate NAME -k 3\n"
        );
    }
}

#[test]
fn grid_create_takes_effect_once() {
    let grid = Grid::uncreated();
    assert_eq!(grid.run("gridCreate grid1 -k 4").err.lines().next(), Some("Error 4: k must be 1, 2, 3 or 5, not 4"));
    let made = grid.run("GRIDCREATE grid1 -k 3");
    assert_eq!((made.code, made.err.as_str()), (0, ""));
    assert_eq!(
        made.out,
        "\
Grid grid1 created with k = 3 (GUID 00000000-0000-0000-0000-000000000007)

Host  Instance  DS Management Status Date/Time of Event  SQL           Admin         Message
----- --------- -- ---------- ------ ------------------- ------------- ------------- -------
host1 instance1  1 active     up     2018-02-22 07:37:25 10.0.0.1:7500 10.0.0.1:7510
host2 instance1  2 standby    up     2018-02-22 07:37:25 10.0.0.2:7500 10.0.0.2:7510
host3 instance1  3 standby    up     2018-02-22 07:37:25 10.0.0.3:7500 10.0.0.3:7510

Next: quorate-admin dbCreate NAME
"
    );
    let again = grid.run("gridCreate grid2");
    assert_eq!((again.code, again.err.as_str()), (1, "Error 3: Grid grid1 already exists\n"));
    let shown = grid.run("gridDisplay").out;
    let first = "Grid grid1: all instances are up\n\nGrid name:     grid1\nGrid GUID:     00000000-";
    assert!(shown.starts_with(first), "{shown}");
}

#[test]
fn grid_create_advises_adding_instances_when_k_exceeds_them() {
    let made = Grid::uncreated().run("gridCreate grid1 -k 5");
    assert_eq!(made.code, 0);
    let next = "Next: start 2 more instances with roles = [\"data\"] and \
                management_peers = [\"10.0.0.1:7510\", \"10.0.0.2:7510\", \"10.0.0.3:7510\"], \
                because each copy of a row needs its own instance; then quorate-admin dbCreate NAME";
    assert_eq!(made.out.lines().last(), Some(next));
}

#[test]
fn refusals_have_numbers_and_advice() {
    let grid = Grid::created();
    let message = |line: &str| {
        let ended = grid.run(line);
        assert_eq!((ended.code, ended.out.as_str()), (1, ""), "{line}: {ended:?}");
        ended.err
    };
    for line in ["dbStatus database1", "dbLoad database1", "dbOpen database1", "dbVerify database1"] {
        assert_eq!(
            message(line),
            "Error 2: Database database1 does not exist\n  \
             Database names are case-sensitive. List them: quorate-admin dbList\n"
        );
    }
    assert_eq!(
        message("dbCreate database1 -replica-sets 0"),
        "Error 7: Database database1 cannot be placed: the number of replica sets must be from 1 to 1024, not 0\n"
    );
    assert_eq!(grid.run("dbCreate database1").code, 0);
    assert!(message("dbCreate database1").starts_with("Error 6: Database database1 already exists\n"));
    grid.group.all_report(Status::Loaded);
    let again = grid.run("dbLoad database1");
    assert_eq!((again.code, again.out.as_str()), (0, "Database database1 is already loaded, or being loaded\n"));
    assert_eq!(grid.run("dbOpen database1").out, "Database database1 open started\n");
    assert_eq!(message("dbOpen database1"), "Error 12: Database database1 is already open\n");
    assert!(message("dbCreate database1 -instance host9").starts_with("Error 8: Instance host9 does not exist\n"));
    assert!(message("dbCreate database1 -instance host1").starts_with("Error 10: "));
}

#[test]
fn a_failed_creation_is_retried_on_one_instance() {
    let grid = Grid::created();
    assert_eq!(grid.run("dbCreate database1").code, 0);
    grid.group.report(3, 3, Status::CreateFailed, "create directory: permission denied");
    let out = grid.run("dbStatus database1 -element").out;
    assert!(
        out.contains("host3 instance1    3 create failed 2018-02-22 07:37:25 create directory: permission denied\n"),
        "{out}"
    );
    let repeated = grid.run("dbCreate database1 -instance host3");
    assert_eq!((repeated.code, repeated.out.as_str()), (0, "Database database1 creation started\n"));
    assert_eq!(lock(&grid.group.model).elements[&3].attempt, 2);
}

#[test]
fn wait_ends_when_the_goal_is_reached() {
    let grid = Grid::created();
    *lock(&grid.group.script) = vec![Status::Loaded, Status::Loading];
    let ended = grid.run("dbCreate database1 -wait 20");
    assert_eq!(ended.code, 0, "{ended:?}");
    assert_eq!(ended.out, "Database database1 creation started\nDatabase database1 is loaded\n");
    assert_eq!(ended.err, "  0 of 3 elements loaded (3 loading)\n");
}

#[test]
fn wait_continues_after_stdout_is_closed() {
    let grid = Grid::created();
    *lock(&grid.group.script) = vec![Status::Loaded, Status::Loading];
    let mut child = start(&format!("--at {} dbCreate database1 -wait 20", grid.at));
    drop((child.stdout.take(), child.stderr.take()));
    assert_eq!(child.wait().unwrap().code(), Some(0));
    assert!(lock(&grid.group.script).is_empty(), "it looked until the database was loaded");
}

#[test]
fn wait_ends_when_a_step_fails() {
    let grid = Grid::created();
    assert_eq!(grid.run("dbCreate database1").code, 0);
    grid.group.all_report(Status::Loaded);
    *lock(&grid.group.script) = vec![Status::OpenFailed, Status::Opening];
    let ended = grid.run("dbOpen database1 -wait");
    assert_eq!(ended.code, 1, "{ended:?}");
    assert!(ended.err.contains("Error : Element 1 on host1.instance1 is open failed"), "{ended:?}");
    // An earlier failure does not end the next attempt.
    *lock(&grid.group.script) = vec![Status::Opened, Status::OpenFailed];
    assert_eq!(grid.run("dbOpen database1 -wait").code, 0);
}

#[test]
fn wait_fails_at_once_on_a_failure_that_the_command_does_not_retry() {
    let grid = Grid::created();
    assert_eq!(grid.run("dbCreate database1").code, 0);
    grid.group.all_report(Status::Loaded);
    grid.group.report(3, 3, Status::LoadFailed, "permission denied");
    let ended = grid.run("dbOpen database1 -wait");
    assert_eq!(ended.code, 1, "{ended:?}");
    assert!(ended.err.contains("Error : Element 3 on host3.instance1 is load failed: permission denied"), "{ended:?}");
    assert!(ended.err.contains("then: quorate-admin dbLoad database1"), "{ended:?}");
    // It does not block closing or unloading the database.
    *lock(&grid.group.script) = vec![Status::Loaded];
    assert_eq!(grid.run("dbClose database1 -wait").code, 0);
}

#[test]
fn a_database_is_open_once_every_instance_has_its_desired_state() {
    let grid = Grid::created();
    assert_eq!(grid.run("dbCreate database1").code, 0);
    grid.group.all_report(Status::Loaded);
    *lock(&grid.group.received_sequence) = Some(lock(&grid.group.model).sequence);
    *lock(&grid.group.script) = vec![Status::Opened];
    assert_eq!(grid.run("dbOpen database1 -wait 1").code, 4, "one of them may still refuse clients");
    *lock(&grid.group.received_sequence) = None;
    *lock(&grid.group.script) = vec![Status::Loaded];
    assert_eq!(grid.run("dbClose database1 -wait 1").code, 0);
}

#[test]
fn wait_ends_at_its_timeout() {
    let grid = Grid::created();
    let ended = grid.run("dbCreate database1 -wait 1");
    assert_eq!(ended.code, 4, "{ended:?}");
    assert!(ended.err.contains("Error : Timed out after 1 s: 0 of 3 elements loaded (3 uncreated)\n"), "{ended:?}");
    assert!(ended.err.ends_with("Check its progress: quorate-admin dbStatus database1 -all\n"), "{ended:?}");
    grid.group.all_report(Status::Loaded);
    grid.group.lose(3);
    let ended = grid.run("dbOpen database1 -wait 1");
    assert_eq!(ended.code, 4, "{ended:?}");
    assert!(ended.err.contains("\n  Next: start instance host3.instance1 (on host3: its service or pod, or quorate start --config FILE)\n  The change continues in the background. "), "{ended:?}");
}

#[test]
fn a_database_goes_down_step_by_step() {
    let grid = Grid::open();
    let refused = |line: &str| grid.run(line).err;
    assert_eq!(
        refused("dbUnload database1"),
        "Error 15: Database database1 is open\n  Close it first: quorate-admin dbClose database1\n"
    );
    *lock(&grid.group.script) = vec![Status::Loaded, Status::Closing, Status::Opened];
    let closed = grid.run("dbClose database1 -wait 20");
    assert_eq!(closed.out, "Database database1 close started\nDatabase database1 is closed\n", "{closed:?}");
    assert_eq!(refused("dbClose database1"), "Error 14: Database database1 is already closed\n");
    assert_eq!(grid.run("dbList").out, "Database  Loaded Opened\n--------- ------ ------\ndatabase1 Y      N\n");

    *lock(&grid.group.sessions) = 3;
    assert_eq!(
        refused("dbUnload database1"),
        "Error 25: Database database1 has 3 sessions\n  \
         Wait for the sessions to end, or terminate them: quorate-admin dbDisconnect database1 -immediate -wait\n"
    );
    *lock(&grid.group.script) = vec![Status::Unloaded, Status::Unloading, Status::Loaded];
    let unloaded = grid.run("dbUnload database1 -force -wait 20");
    assert_eq!(unloaded.out, "Database database1 unload started\nDatabase database1 is unloaded\n", "{unloaded:?}");

    *lock(&grid.group.script) = vec![Status::Destroyed, Status::Destroying, Status::Unloaded];
    let destroyed = grid.run("dbDestroy database1 -wait 20");
    assert_eq!(destroyed.out, "Database database1 destroy started\nDatabase database1 is destroyed\n", "{destroyed:?}");
    assert!(refused("dbStatus database1").starts_with("Error 2: Database database1 does not exist\n"));
}

#[test]
fn a_disconnect_is_followed_until_every_instance_has_acted() {
    let grid = Grid::open();
    assert!(grid.run("dbDisconnectStatus database1").out.ends_with("\n\nNo disconnect has been requested\n"));
    let usage = grid.run("dbDisconnect database1");
    assert_eq!(usage.code, 2, "a mode has to be chosen: {usage:?}");
    let started = grid.run("dbDisconnect database1 -transactional");
    assert_eq!((started.code, started.out.as_str()), (0, "Database database1 disconnect started\n"));
    let timed_out = grid.run("dbDisconnect database1 -immediate -wait 1");
    assert_eq!(timed_out.code, 4, "{timed_out:?}");
    let waiting = "Timed out after 1 s: still waiting for host1.instance1, host2.instance1, host3.instance1\n";
    assert!(timed_out.err.contains(waiting), "{timed_out:?}");
    assert!(timed_out.err.contains("quorate-admin dbDisconnectStatus database1; "), "{timed_out:?}");
    let request_number = lock(&grid.group.model).databases[&1].disconnect.as_ref().expect("it was asked for").number;
    for (instance, sessions) in [(1, 2), (3, 0)] {
        let command = Command::Disconnected {
            instance,
            incarnation: 1,
            database: 1,
            request: request_number,
            sessions,
            at_ms: THEN,
        };
        grid.group.apply(&command).expect("it is pending there");
    }
    assert_eq!(
        grid.run("dbDisconnectStatus database1").out,
        "\
Database database1 disconnect status as of Thu Feb 22 07:37:28 PST 2018

Disconnecting: immediate, since 2018-02-22 07:37:28

Host  Instance  Status        Date/Time of Event  Ended Message
----- --------- ------------- ------------------- ----- -------
host1 instance1 Disconnected  2018-02-22 07:37:25     2
host2 instance1 Disconnecting
host3 instance1 Disconnected  2018-02-22 07:37:25     0
"
    );
    let command = Command::Disconnected {
        instance: 2,
        incarnation: 1,
        database: 1,
        request: request_number,
        sessions: 1,
        at_ms: THEN,
    };
    grid.group.apply(&command).expect("it is pending there");
    assert!(grid.run("dbDisconnectStatus database1").out.contains("\nComplete: immediate, since"));
}

#[test]
fn an_element_in_the_map_is_not_destroyed_alone() {
    let grid = Grid::open();
    let refused = grid.run("dbDestroy database1 -instance host2");
    assert_eq!(
        (refused.code, refused.err.lines().next()),
        (1, Some("Error 26: Database database1 needs element 2 on host2.instance1: it is in the distribution map"))
    );
    grid.group.report(2, 5, Status::LoadFailed, "files lost or damaged: gone");
    let replace = Command::ReplaceElement { element: 5, message: "gone".to_owned(), at_ms: THEN };
    grid.group.apply(&replace).expect("it is beyond repair");
    grid.group.report(2, 5, Status::DestroyFailed, "permission denied");
    let started = grid.run("dbDestroy database1 -instance host2.instance1");
    assert_eq!(started.out, "Database database1 instance host2.instance1 destroy started\n", "{}", started.err);
}

#[test]
fn a_failure_is_a_json_document_unless_there_is_one_already() {
    let grid = Grid::open();
    let document = |out: &str| serde_json::from_str::<serde_json::Value>(out).expect("one document");
    let refused = grid.run("--json dbOpen database1");
    let error =
        serde_json::json!({ "number": 12, "text": "Database database1 is already open", "hint": "", "exit_code": 1 });
    assert_eq!(document(&refused.out)["error"], error);
    assert_eq!(refused.err, "Error 12: Database database1 is already open\n");
    let late = grid.run("--json dbClose database1 -wait 1");
    assert_eq!((late.code, document(&late.out)["database"].as_str()), (4, Some("database1")));
}

#[test]
fn db_revive_counts_a_loss_that_is_observed_but_not_yet_recorded() {
    let grid = Grid::open();
    lock(&grid.group.model).level = 2;
    [2, 3].into_iter().for_each(|instance| grid.group.lose(instance));
    let revived = grid.run("dbRevive database1 -yes -nowait");
    assert!(revived.out.contains("Replica set 3 revived from host1.instance1"), "{revived:?}");
}
