//! `quorate-torture` finds no anomaly in Quorate, detects each disabled rule, and finds the known anomalies of
//! PostgreSQL's isolation levels. The tool's manual is `docs/operating/torture.md`.
//!
//! Rules that show only after several changes of leader are left to `make torture`.

use std::process::Command;

use quorate_tests::instance::program;
use quorate_tests::postgres::Postgres;
use serde_json::json;

/// An anomaly needs a race, so a run is repeated until one appears, at most this many times.
const RUNS_MAX: u32 = 15;

/// The exit code, and all output with the verdict first.
fn torture(arguments: &[&str]) -> (i32, String) {
    let output = Command::new(program("quorate-torture")).args(arguments).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// The directory of a run stays unless it ends with one of the `expected` codes.
fn run(line: &str, more: &[&str], expected: &[i32]) -> String {
    let mut folder = tempfile::Builder::new().prefix("quorate-torture-").tempdir().unwrap();
    let (code, report) = torture(
        &[&["run", "--out", folder.path().to_str().unwrap()], &line.split(' ').collect::<Vec<_>>()[..], more].concat(),
    );
    folder.disable_cleanup(!expected.contains(&code));
    assert!(expected.contains(&code), "exit code {code}: {report}");
    report
}

/// Runs until each of `wanted` was reported, and returns all verdicts.
fn run_until_found(line: &str, wanted: &[&str]) -> String {
    let mut report = String::new();
    for _ in 0..RUNS_MAX {
        report += &run(line, &[], &[0, 1]);
        if wanted.iter().all(|anomaly| report.contains(anomaly)) {
            return report;
        }
    }
    panic!("not all of {wanted:?} in {report}");
}

#[test]
fn histories_stay_serializable_while_instances_are_killed() {
    let workloads = "--workloads list-append,bank --clients 3";
    let report = run(&format!("--time 15s --fault-time 2s --seed 1 --faults kill,kill-all {workloads}"), &[], &[0]);
    assert!(report.starts_with("No anomaly found") && !report.contains(" 0 faults"), "{report}");
}

#[test]
fn histories_stay_serializable_while_bits_flip_in_the_stores() {
    let workloads = "--workloads list-append,bank --clients 3";
    let report = run(&format!("--time 25s --fault-time 2s --seed 1 --faults bit-rot {workloads}"), &[], &[0]);
    assert!(report.starts_with("No anomaly found") && !report.contains(" 0 faults"), "{report}");
}

#[test]
#[ignore = "needs libfaketime"]
fn no_anomaly_is_found_in_quorate() {
    let report = run(
        "--time 44s --fault-time 2s --seed 1 \
         --faults power-cut,clock+partition,sync-error,freeze,large-loss,slow+flap,replace,drain",
        &[],
        &[0],
    );
    assert!(report.starts_with("No anomaly found") && !report.contains(" 0 faults"), "{report}");
}

#[test]
fn no_anomaly_is_found_at_read_committed() {
    let report = run("--model read-committed --time 3s --faults none", &[], &[0]);
    assert!(report.starts_with("No anomaly found") && report.contains("Model: read committed"), "{report}");
}

#[test]
#[ignore = "needs libfaketime"]
fn the_leader_lease_gives_no_stale_read_when_the_date_jumps() {
    let faults = "--time 10s --fault-time 2s --seed 1 --faults clock+partition,freeze";
    let report = run(&format!("--model read-committed --leader-lease --workloads long-fork,bank {faults}"), &[], &[0]);
    assert!(report.starts_with("No anomaly found") && !report.contains(" 0 faults"), "{report}");
}

#[test]
fn foreign_keys_queues_and_migrations_need_no_retry_at_read_committed() {
    let mut folder = tempfile::Builder::new().prefix("quorate-torture-").disable_cleanup(true).tempdir().unwrap();
    let line = "run --model read-committed --time 3s --faults none --workloads parent-lock,queue --out";
    let (code, report) =
        torture(&[&line.split(' ').collect::<Vec<_>>()[..], &[folder.path().to_str().unwrap()]].concat());
    assert_eq!(code, 0, "{report}");
    // A leader that changes loses its locks, which may cost a retry.
    let chronicle: serde_json::Value =
        serde_json::from_slice(&std::fs::read(folder.path().join("run.json")).unwrap()).unwrap();
    let leaders = chronicle["leaders"].as_array().unwrap();
    for workload in ["parent-lock", "queue"].into_iter().filter(|_| leaders.len() <= 1) {
        let history = std::fs::read_to_string(folder.path().join(format!("{workload}.jsonl"))).unwrap();
        assert_eq!(history.lines().find(|line| line.contains(r#""state":"40"#)), None);
    }
    folder.disable_cleanup(false);
}

fn assert_detects(rule: &str, line: &str, anomaly: &str) {
    run_until_found(&format!("--failpoint rule.{rule}=break {line}"), &[anomaly]);
}

#[test]
fn a_stored_run_is_rechecked_and_its_report_escapes_html() {
    let folder = tempfile::tempdir().unwrap();
    let (directory, markup) = (folder.path().to_str().unwrap(), "</pre><script>");
    let episode = json!({"name": markup, "detail": markup, "begin": 0, "end": 1_000_000});
    let read = json!({"f": "read", "value": [1]});
    let line = json!({"what": read, "request": read, "begin": 1, "end": 2, "outcome": "ok", "client": 0, "gateway": 1, "statements": [markup],
        "state": markup, "error": markup});
    let chronicle = json!({"command": markup, "workloads": [["bank", line.to_string().len()]], "faults": [markup.repeat(2)],
        "gateways": 1, "end": 9, "episodes": [episode], "leaders": [], "troubles": [markup]});
    std::fs::write(folder.path().join("run.json"), chronicle.to_string()).unwrap();
    std::fs::write(folder.path().join("bank.jsonl"), line.to_string()).unwrap();
    let (code, report) = torture(&["check", directory]);
    assert!(code == 1 && report.starts_with("Anomalies found: strange-error, wrong-total"), "{report}");
    let page = std::fs::read_to_string(folder.path().join("report.html")).unwrap();
    assert!(page.contains("&#60;script") && !page.contains("<script"), "{page}");
    assert!(report.contains("Not tried"), "{report}");

    std::fs::write(folder.path().join("bank.jsonl"), "").unwrap();
    assert!(torture(&["check", directory]).1.contains("is not as the run left it"));

    std::fs::write(folder.path().join("bank.jsonl"), format!("{line}\n{{")).unwrap();
    for (arguments, cause) in [
        (&["check", directory][..], "line 2 of"),
        (&["run", "--out", directory], "is not empty"),
        (&["run", "--faults", "kill+flood"], "there is no fault \"flood\""),
        (&["run", "--faults", "upgrade"], "only with --old-quorate"),
        (&["run", "--fault", "own", "true", "true"], "--gateway"),
    ] {
        let (code, report) = torture(arguments);
        assert!(code == 2 && report.contains(cause), "{arguments:?}: {report}");
    }
}

mod long {
    use super::*;

    #[test]
    #[ignore = "slow: make test-long runs it"]
    fn weaker_levels_let_a_redistribution_pass_a_stream_of_migrations() {
        let faults = "--time 4s --fault-time 2s --seed 1 --faults redistribute";
        let report = run(&format!("--model read-committed --clients 4 --workloads parent-lock {faults}"), &[], &[0]);
        assert!(report.starts_with("No anomaly found") && !report.contains(" 0 faults"), "{report}");
    }

    #[test]
    #[ignore = "slow: make test-long runs it"]
    fn weaker_levels_hold_at_home_and_while_tables_move() {
        for placement in ["auto", "moving"] {
            let faults =
                "--time 20s --fault-time 2s --seed 1 --faults kill,partition --workloads bank,list-append,unique";
            let report = run(&format!("--model read-committed --placement {placement} {faults}"), &[], &[0]);
            assert!(
                report.starts_with("No anomaly found") && report.contains(": moved") == (placement == "moving"),
                "{report}"
            );
        }
    }

    #[test]
    #[ignore = "slow: make test-long runs it"]
    fn replicas_slots_and_increments_miss_no_bulk_work() {
        let faults = "kill,kill-all,power-cut,redistribute+kill,redistribute+power-cut";
        let line = format!("--workloads bulk --backups --time 60s --seed 1 --faults {faults}");
        // A run may end just after a new full backup.
        let restores_increments = |_| {
            let report = run(&line, &[], &[0]);
            let (_, rest) = report.split_once("full backup and its ").unwrap();
            rest.split(' ').next().unwrap().parse::<u32>().unwrap() >= 10
        };
        assert!((0..RUNS_MAX).any(restores_increments));
    }

    #[test]
    #[ignore = "slow: make test-long runs it"]
    fn weaker_levels_hold_while_rows_and_management_move() {
        for (model, faults) in
            [("read-committed", "redistribute+kill-manager"), ("repeatable-read", "switch-manager+freeze")]
        {
            let workloads = "list-append,rw-register,bank,queue,join";
            let line =
                format!("--model {model} --time 2s --fault-time 2s --seed 1 --faults {faults} --workloads {workloads}");
            let report = run(&line, &[], &[0]);
            assert!(report.starts_with("No anomaly found") && !report.contains(" 0 faults"), "{report}");
        }
    }

    #[test]
    #[ignore = "slow: make test-long runs it"]
    fn reads_that_use_the_snapshots_of_another_level_are_found() {
        let line = |model, level| {
            format!("--model {model} --isolation {level} --time 3s --faults none --workloads list-append,rw-register")
        };
        run_until_found(
            &line("repeatable-read", "read-committed"),
            &["G-single in list-append", "lost-update in rw-register"],
        );
        run_until_found(&line("read-committed", "repeatable-read"), &["G-monotonic-realtime in list-append"]);
    }

    #[test]
    #[ignore = "slow: make test-long runs it"]
    fn reads_that_are_not_validated_are_found() {
        assert_detects("read_validation", "--time 2s --faults none --workloads write-skew", "G2-item in write-skew");
    }

    #[test]
    #[ignore = "slow: make test-long runs it"]
    fn read_locks_that_a_prepare_forgets_are_found() {
        assert_detects(
            "read_locks",
            "--time 3s --faults none --workloads write-skew --clients 30",
            "G2-item in write-skew",
        );
    }

    #[test]
    #[ignore = "slow: make test-long runs it"]
    fn a_commit_that_a_participant_refused_is_found() {
        assert_detects("all_prepare", "--time 2s --faults none --workloads bank --clients 10", "wrong-total in bank");
        assert_detects(
            "all_prepare",
            "--time 2s --faults none --workloads join --clients 10",
            "fractured-read in join",
        );
    }

    #[test]
    #[ignore = "slow: make test-long runs it"]
    fn a_retry_that_does_not_read_again_is_found() {
        assert_detects("read_again", "--time 2s --faults none --workloads rw-register", "lost-update in rw-register");
    }

    #[test]
    #[ignore = "slow: make test-long runs it"]
    fn an_acknowledgement_before_the_fsync_is_found() {
        assert_detects("fsync", "--time 2s --fault-time 2s --faults power-cut --workloads set", "lost in set");
    }

    #[tokio::test]
    #[ignore = "slow: make test-long runs it"]
    async fn postgresql_shows_the_known_anomalies_of_its_isolation_levels() {
        // Room for the records of all transactions of a run: PostgreSQL lets write skew through once it has to sum them
        // up (docs/internals/testing.md).
        let room =
            ["max_prepared_transactions=20000", "max_pred_locks_per_transaction=24", "max_locks_per_transaction=10"];
        let postgres = Postgres::start_with(&room).await;
        let at = |level| {
            format!(
                "--gateway postgresql://quorate@127.0.0.1:{}/demo --time 3s --isolation {level}",
                postgres.gateways().ports[0]
            )
        };
        run_until_found(
            &at("read-committed"),
            &["G-single in list-append", "lost-update in rw-register", "wrong-total in bank", "duplicate in queue"],
        );
        // Not `schema`: a table that PostgreSQL rewrites looks empty to older snapshots, at every level.
        let workloads = "--workloads register,list-append,rw-register,long-fork,write-skew,bank,set,queue,unique,foreign-key,audit,join";
        let report = run_until_found(
            &format!("{} {workloads}", at("repeatable-read")),
            &["G2-item in list-append", "G2-item in write-skew"],
        );
        let mut found = report
            .lines()
            .filter_map(|line| line.strip_prefix("Anomalies found: ")?.split(" (").next())
            .flat_map(|names| names.split(", "));
        assert!(found.all(|name| name.starts_with("G2-item")), "{report}");

        for level in ["read-committed", "repeatable-read"] {
            run(&format!("{} --model {level} {workloads}", at(level)), &[], &[0]);
        }

        let own = ["--fault", "own", "echo struck $VICTIM >&2", "echo healed $VICTIM >&2"];
        let report = run(&format!("{} {workloads} --fault-time 1s", at("serializable")), &own, &[0]);
        let victims = |done| report.lines().filter_map(|line| line.strip_prefix(done)).collect::<Vec<_>>();
        assert!(!victims("struck ").is_empty() && victims("struck ") == victims("healed "), "{report}");

        let own = ["--fault", "own", "kill -HUP $PPID", "echo healed >&2"];
        let report = run(&format!("{} --workloads set", at("serializable").replace("3s", "1h")), &own, &[0]);
        assert!(report.contains("\nhealed\n"), "a hang-up ends a run in order: {report}");
    }
}
