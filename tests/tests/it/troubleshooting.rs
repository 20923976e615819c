//! The remedies in `docs/operating/troubleshooting.md` work. [`TESTS_BY_FAILURE`] names the test of each failure; tests
//! that belong nowhere else are here.

use std::fs;
use std::process::Command;

use quorate_tests::grid::{DATABASE, Grid, Options, SETTLE};
use quorate_tests::instance::Instance;
use quorate_tests::ports::Ports;
use quorate_torture::grid::disk::Condition;

use crate::lifecycle::{await_status, count};
use crate::topology::{await_topology, fill, load_of, replace_in_place};
use crate::witnesses::await_verdict;

/// For each row of the manual's failure tables, in order: words from the row, and the end of its test's name. `None`
/// marks a failure that needs no remedy.
const TESTS_BY_FAILURE: &[(&str, Option<&str>)] = &[
    ("is killed", Some("each_instance_killed_once_under_transfers")),
    ("network is cut", Some("heals_without_an_operator")),
    ("a majority of no replica set", Some("sends_clients_and_operators_to_the_others")),
    ("loses large packets", Some("receives_no_large_packets_gives_up_its_leaderships")),
    // The simulated tests in `raft/tests/grid/impaired_hosts.rs` show this one.
    ("One host is slow", None),
    ("short of CPU time", Some("cause_no_election_and_a_warning")),
    ("serves nothing", Some("a_leader_that_serves_no_requests_exits")),
    ("cannot reach each other", Some("two_disconnected_instances_serve_through_the_third")),
    ("majority of a replica set", Some("a_lost_replica_set_makes_only_its_own_rows_unavailable")),
    ("a copy is left", Some("and_the_third_is_revived")),
    ("no copy is left", Some("and_their_set_is_evicted")),
    ("Management has no majority", Some("the_recommended_commands_repair_the_loss_of_most_or_all_managers")),
    ("during `dbDistribute`", Some("a_distribution_completes_whichever_instance_is_killed_under_load")),
    ("All instances", Some("killed_at_once_lose_nothing_acknowledged")),
    ("during COMMIT", Some("how_a_commit_ended_whose_gateway_died")),
    ("a commit's participants", None),
    ("files of an element", Some("is_replaced_without_an_operator")),
    ("damaged block", Some("two_damaged_followers_are_named_by_verify_and_repaired")),
    ("log (`log/`)", Some("an_instance_with_a_damaged_log_or_identity_is_replaced")),
    ("`identity`", Some("an_instance_with_a_damaged_log_or_identity_is_replaced")),
    ("whole data directory", Some("an_instance_that_lost_its_directory_is_repaired_by_the_advised_command")),
    ("All management instances", Some("who_restores_it_or_starts_afresh")),
    ("cannot be read", Some("an_unreadable_element_loads_once_it_is_readable")),
    ("configured name", Some("a_start_with_a_wrong_host_or_a_duplicate_directory_is_refused")),
    ("runs twice", Some("a_start_with_a_wrong_host_or_a_duplicate_directory_is_refused")),
    ("before its last start", Some("an_instance_exits_on_a_directory_copy_older_than_its_last_start")),
    ("while it last ran", Some("a_disk_rolled_back_within_one_start_does_not_vote")),
    ("only an old copy", Some("the_only_copy_resumes_from_an_old_snapshot_on_request")),
    ("could create a second grid", Some("creates_no_second_grid_and_can_be_rebuilt")),
    ("has created a second grid", Some("refuses_addresses_of_two_grids_of_one_name")),
    ("too old for the grid", Some("is_upgraded_under_load_and_back")),
    ("disk hangs", Some("a_disk_that_hung_or_was_full_serves_again")),
    ("nearly full", Some("a_small_disk_cannot_be_filled_by_clients_and_its_space_is_reclaimed")),
    ("completely full", Some("a_disk_that_hung_or_was_full_serves_again")),
    ("Clocks jump", None),
    ("reader of the log", Some("a_blocked_or_closed_log_reader_does_not_stop_an_instance")),
];

#[test]
fn every_failure_of_the_manual_has_its_test() {
    let manual = fs::read_to_string("../docs/operating/troubleshooting.md").unwrap();
    let rows: Vec<_> = manual
        .split("\n| What fails")
        .skip(1)
        .flat_map(|table| table.lines().skip(2).map_while(|row| row.split('|').nth(1)))
        .collect();
    assert_eq!(rows.len(), TESTS_BY_FAILURE.len(), "{rows:#?}");
    let tests: String =
        fs::read_dir("tests/it").unwrap().filter_map(|file| fs::read_to_string(file.unwrap().path()).ok()).collect();
    for (row, (failure, test)) in rows.iter().zip(TESTS_BY_FAILURE) {
        assert!(
            row.contains(failure) && test.is_none_or(|test| tests.contains(&format!("{test}() {{"))),
            "{row}: {test:?}"
        );
    }
}

/// One set with rows, whose third instance is down. All three bootstrap the grid, so elements have the numbers of their
/// instances.
async fn grid_with_third_down() -> Grid {
    let mut grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    fill(&grid, "t", 10).await;
    grid.kill(3);
    grid
}

async fn assert_start_refused(grid: &mut Grid, flags: &[&str], expected_text: &str) {
    let (before, mut command) = (grid.log_text(3).len(), grid.instance(3).command());
    command.args(flags);
    grid.instance(3).start_as(command);
    assert_eq!(grid.instance(3).await_exit(SETTLE).await.code(), Some(1));
    assert!(grid.log_text(3)[before..].contains(expected_text), "it does not say {expected_text}");
}

/// The third instance has the rows, and is good for a majority.
async fn assert_recovered(mut grid: Grid) {
    grid.settled().await;
    grid.kill(2);
    assert_eq!(grid.session(3).rows("UPDATE t SET v = '' RETURNING id").await.unwrap().len(), 10);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_with_a_damaged_log_or_identity_is_replaced() {
    let mut grid = grid_with_third_down().await;
    let data = grid.instance(3).data();
    fs::write(data.join("log/CURRENT"), "damaged").unwrap();
    assert_start_refused(&mut grid, &[], "open the log: Corruption").await;
    assert_start_refused(&mut grid, &[], "instanceReplace").await;
    fs::remove_dir_all(data.join("log")).unwrap();
    assert_start_refused(&mut grid, &[], "instanceReplace").await;
    fs::write(data.join("identity"), "damaged").unwrap();
    assert_start_refused(&mut grid, &[], "identity").await;
    replace_in_place(&mut grid, 3).await;
    assert_recovered(grid).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t24_t63_an_unreadable_element_loads_once_it_is_readable() {
    let mut grid = grid_with_third_down().await;
    grid.expect_error("load failed");
    // Root may read any file, but cannot follow a link to itself.
    let [identity, store] = ["identity", "elements/3/CURRENT"].map(|name| {
        let file = grid.instance(3).data().join(name);
        fs::rename(&file, file.with_extension("aside")).unwrap();
        std::os::unix::fs::symlink(&file, &file).unwrap();
        file
    });
    assert_start_refused(&mut grid, &[], "identity").await;
    fs::rename(identity.with_extension("aside"), identity).unwrap();
    grid.restart(3);
    let failed = await_status(&grid, DATABASE, "loading fails", |status| count(status, "load failed") == 1).await;
    assert!(failed.elements[2].message.contains("elements/3/CURRENT"), "{failed:?}");
    fs::rename(store.with_extension("aside"), store).unwrap();
    grid.admin().must(failed.next_steps[0].split_once("quorate-admin ").unwrap().1).await;
    let whole = await_status(&grid, DATABASE, "all are open", |status| count(status, "opened") == 3).await;
    assert_eq!((whole.load.as_str(), whole.elements[2].number), ("loaded-complete", 3));
    assert_recovered(grid).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t47_a_failed_element_destruction_is_retried_on_request() {
    let mut grid = grid_with_third_down().await;
    grid.expect_error("load failed");
    grid.expect_error("destroy failed");
    let files = grid.instance(3).data().join("elements/3");
    fs::remove_file(files.join("CURRENT")).unwrap();
    grid.restart_with(3, &["element.destroy=fail".to_owned()]);
    await_status(&grid, DATABASE, "destroying fails", |status| count(status, "destroy failed") == 1).await;
    assert!(files.exists());
    grid.admin().must("dbDestroy demo -instance localhost.instance3").await;
    grid.settled().await;
    assert!(!files.exists());
    assert_recovered(grid).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_with_a_wrong_host_or_a_duplicate_directory_is_refused() {
    let mut grid = grid_with_third_down().await;
    assert_start_refused(&mut grid, &["--host", "other"], "host: is other, was localhost").await;
    let (data, mut ports) = (grid.instance(3).data(), Ports::reserve());
    let config = fs::read_to_string(data.with_file_name("quorate.toml")).unwrap();
    let mut duplicate = Instance::new(3, ports.take(), ports.take(), data.with_file_name("twin"), &config);
    assert!(Command::new("cp").arg("-a").args([data, duplicate.data()]).status().unwrap().success());
    grid.restart(3);
    grid.settled().await;
    let mut command = duplicate.command();
    command.arg("--data").arg(duplicate.data());
    for (key, port) in [
        ("sql-listen", duplicate.sql_port),
        ("peer-listen", duplicate.peer_port),
        ("sql-address", grid.instance(3).sql_port),
    ] {
        command.arg(format!("--{key}=127.0.0.1:{port}"));
    }
    duplicate.start_as(command);
    duplicate.await_exit(SETTLE).await;
    assert!(duplicate.log_text().contains("remove this one"), "{}", duplicate.log_text());
    assert_recovered(grid).await;
}

/// Starts instance 3 on a disk that can be given faults.
pub(super) async fn start_with_faulty_disk(grid: &mut Grid) {
    grid.instance(3).tracks_syncs = true;
    grid.restart(3);
    grid.settled().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_hung_or_was_full_serves_again() {
    let mut grid = grid_with_third_down().await;
    start_with_faulty_disk(&mut grid).await;

    grid.admin_at(1).must("mgmtActiveSwitch").await;
    grid.instance(3).disk().set(Condition::Hangs).unwrap();
    // A new desired state, which the instance cannot store.
    grid.admin().must("gridBalance -bandwidth 100").await;
    fill(&grid, "u", 1).await;
    await_verdict(&grid, "the disk of instance localhost.instance3 is not responding").await;
    grid.instance(3).disk().set(Condition::Healthy).unwrap();
    grid.settled().await;

    grid.expect_error("No space left");
    grid.instance(3).disk().set(Condition::Full).unwrap();
    fill(&grid, "v", 1).await;
    assert!(!grid.instance(3).await_exit(SETTLE).await.success() && grid.log_text(3).contains("No space left"));
    grid.restart(3);
    assert_recovered(grid).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_copy_resumes_from_an_old_snapshot_on_request() {
    let mut grid = Grid::start_with(Options { k: 1, ..Options::default() }).await;
    fill(&grid, "t", 30).await;
    // A reader waits until the outcome is in every set.
    assert_eq!(grid.session(1).number("SELECT count(*) FROM t").await.unwrap(), 30);
    grid.kill(3);
    let data = grid.instance(3).data();
    let old = data.with_file_name("old");
    assert!(Command::new("cp").arg("-a").args([&data, &old]).status().unwrap().success());
    grid.restart(3);
    grid.settled().await;
    let later = "SELECT count(*) FROM t WHERE v = 'later'";
    grid.session(1).batch("UPDATE t SET v = 'later'").await.unwrap();
    assert_eq!(grid.session(1).number(later).await.unwrap(), 30);
    grid.admin().must("mgmtActiveSwitch localhost.instance1").await;
    grid.kill(3);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(old, data).unwrap();

    // It exits forcibly if its peers are slow to report their state.
    grid.expect_error("keep this one");
    grid.restart(3);
    assert!(!grid.instance(3).await_exit(SETTLE).await.success() && grid.log_text(3).contains("keep this one"));
    assert_start_refused(&mut grid, &["--old-copy"], "mgmtStandbyStop localhost.instance3").await;
    await_topology(&grid, "it is missed", |reply| load_of(reply, 3).status == "down").await;
    grid.admin().must("mgmtStandbyStop localhost.instance3").await;
    let mut command = grid.instance(3).command();
    command.arg("--old-copy");
    grid.instance(3).start_as(command);
    grid.settled().await;
    for number in 1..=3 {
        grid.kill(number);
        grid.restart(number);
        grid.settled().await;
    }
    assert!((1..30).contains(&grid.session(1).number(later).await.unwrap()), "only its own rows are as they were");
    grid.admin().must("mgmtStandbyStart localhost.instance3").await;
    assert_eq!(grid.session(1).rows("UPDATE t SET v = '' RETURNING id").await.unwrap().len(), 30);
    grid.finish().await;
}
