//! The simulation is deterministic, finds each safeguard that is left out, and finds nothing in the grid as it is.

#![allow(clippy::unwrap_used, reason = "in a test a panic is the report")]

use std::process::Command;

/// The exit code and the output of `quorate-simulate`. The files of a failed run are removed: its seed repeats it.
fn simulate(line: &str) -> (Option<i32>, String) {
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-simulate"));
    let output = command.args(line.split_whitespace()).env("TMPDIR", directory.path()).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// The first `seeds` seeds pass with these options.
fn assert_seeds_pass(seeds: u32, options: &str) {
    let (code, output) = simulate(&format!("sweep --jobs 1 --seeds {seeds} -- {options}"));
    assert!(code == Some(0) && output.contains(&format!("\n{seeds} seeds passed")), "{output}");
}

#[test]
fn a_seed_gives_the_same_trace_in_two_processes_and_another_seed_does_not() {
    let trace = |seed: u32| {
        let faults = "power-cut+slow-disk,redistribute+large-loss --fault-time 2s --disaster restore";
        let (code, output) = simulate(&format!("run {seed} --hosts 3 --workloads join,schema --faults {faults}"));
        assert_eq!(code, Some(0), "{output}");
        output.split_once(", trace ").unwrap().1[..16].to_owned()
    };
    let first = trace(1);
    assert_eq!(first, trace(1));
    assert_ne!(first, trace(2));
}

#[test]
fn random_grids_stay_correct_and_recover() {
    assert_seeds_pass(8, "");
}

#[test]
fn single_rows_stay_linearizable_under_pauses_and_kills_with_and_without_leases() {
    for lease in ["off", "on"] {
        let faults = "--faults freeze,kill,partition+drift --fault-time 2s --disaster none";
        assert_seeds_pass(
            1,
            &format!("--hosts 3 -k 3 --model serializable --workloads register --set read_lease={lease} {faults}"),
        );
    }
}

#[test]
fn functions_and_triggers_take_effect_exactly_once_under_kills_and_partitions() {
    assert_seeds_pass(2, "--hosts 3 --workloads audit --faults kill,partition --fault-time 1s --disaster none");
}

#[test]
fn a_host_with_a_slow_or_hung_disk_is_named_and_does_not_stop_the_others() {
    assert_seeds_pass(
        1,
        "--hosts 3 -k 3 --workloads set --faults slow-disk,hung-disk --fault-time 10s --disaster none",
    );
}

#[test]
fn flipped_bits_in_one_or_two_stores_are_repaired_under_load() {
    for seed in 1..=2 {
        let faults = "--faults bit-rot,bit-rot+kill --fault-time 8s";
        let (code, output) = simulate(&format!("run {seed} --hosts 3 -k 3 --workloads bank --disaster none {faults}"));
        assert!(code == Some(0) && output.contains("repaired so far") && !output.contains("so far: 0"), "{output}");
    }
}

#[test]
fn an_instance_with_a_flipped_bit_in_its_log_rebuilds_itself_under_load() {
    for seed in 1..=2 {
        let faults = "--faults log-rot --fault-time 8s";
        let (code, output) = simulate(&format!("run {seed} --hosts 3 -k 3 --workloads bank --disaster none {faults}"));
        assert!(code == Some(0) && output.contains("repaired so far: 1"), "{output}");
    }
}

#[test]
fn the_status_and_the_dry_runs_predict_what_random_losses_take() {
    assert_seeds_pass(6, "--workloads set --clients 1 --faults none --fault-time 0s --disaster random-loss");
}

#[test]
fn a_host_with_two_faults_at_once_does_not_stop_the_others() {
    for (seed, faults) in [
        // Its leaders' commits need its own disk, or only the witness is in reach.
        (1, "hung-disk+bridge --hosts 3 -k 3"),
        (1, "hung-disk+bridge --hosts 3 -k 2"),
        (1097, "slow-disk+bridge"),
        (1145, "hung-disk+large-loss"),
        // As the active manager, it records a sound copy as down.
        (1182, "low-disk+bridge"),
        // Its DDL holds a table lock.
        (1299, "large-loss+bridge --hosts 3 -k 3 --placement moving"),
    ] {
        let options = "--workloads set --clients 1 --disaster none --fault-time 7s";
        let (code, output) = simulate(&format!("run {seed} {options} --faults {faults}"));
        assert_eq!(code, Some(0), "{output}");
    }
}

#[test]
fn a_report_that_arrives_out_of_order_is_no_error() {
    let faults = "redistribute+split,redistribute+partition+large-loss --fault-time 1500ms --disaster none";
    let (code, output) = simulate(&format!("run 594 --faults {faults}"));
    assert_eq!(code, Some(0), "{output}");
}

#[test]
fn the_advice_recovers_from_one_replica_set_without_copies_beside_another_without_a_majority() {
    assert_seeds_pass(
        1,
        "--hosts 4 -k 3 --replica-sets 4 --workloads set --faults none --fault-time 0s --disaster lost-set",
    );
}

#[test]
fn an_upgrade_is_finalized_under_load_while_a_host_is_cut_off() {
    assert_seeds_pass(
        1,
        "--hosts 3 --workloads bank,schema --faults finalize+partition,kill --fault-time 2s --disaster none",
    );
}

#[test]
fn wrong_options_are_refused_with_their_remedy() {
    for (line, remedy) in [
        ("run 1 --faults kill+flood", "use kill, power-cut"),
        ("sweep -- --faults add+drain", "put a comma between"),
        ("run 1 --set read_lease", "KEY=VALUE"),
        ("run 1 --set heartbeat=soon", "heartbeat"),
    ] {
        let (code, output) = simulate(line);
        assert!(code == Some(2) && output.contains(remedy), "{line}: {output}");
    }
}

/// Disables a safeguard, and requires that one of the first seeds reports `problem`.
fn assert_detects(rule: &str, problem: &str, options: &str) {
    assert_detects_at("serializable", rule, problem, options);
}

fn assert_detects_at(model: &str, rule: &str, problem: &str, options: &str) {
    let grid = format!("--hosts 3 -k 3 --model {model} --placement hash --disaster none");
    let (code, output) =
        simulate(&format!("sweep --jobs 1 --seeds 40 --fail-fast -- --failpoint rule.{rule}=break {grid} {options}"));
    assert!(code == Some(1) && output.contains(problem), "{output}");
}

#[test]
fn reads_that_are_not_validated_are_found() {
    assert_detects(
        "read_validation",
        "G2-item",
        "--replica-sets 3 --faults none --fault-time 2s --workloads write-skew",
    );
}

#[test]
fn read_locks_that_a_prepare_forgets_are_found() {
    assert_detects(
        "read_locks",
        "G2-item",
        "--replica-sets 3 --faults none --fault-time 3s --workloads write-skew --clients 20",
    );
}

#[test]
fn a_commit_that_a_participant_refused_is_found() {
    assert_detects(
        "all_prepare",
        "wrong-total",
        "--replica-sets 3 --faults none --fault-time 2s --workloads bank --clients 10",
    );
}

#[test]
fn a_retry_that_does_not_read_again_is_found() {
    assert_detects(
        "read_again",
        "G2-item",
        "--replica-sets 3 --faults none --fault-time 2s --workloads rw-register --clients 9",
    );
}

#[test]
fn a_commit_that_has_lost_an_explicit_lock_is_found() {
    let options = "--replica-sets 2 --faults kill,freeze --fault-time 4s --workloads mutex --clients 6";
    assert_detects_at("read-committed", "explicit_locks", "lost-update", options);
    assert_seeds_pass(1, &format!("--hosts 3 -k 3 --model read-committed --placement hash --disaster none {options}"));
}

#[test]
fn an_acknowledgement_before_the_fsync_is_found() {
    assert_detects("fsync", "a vote was lost", "--faults power-cut-all --fault-time 1s --workloads set");
}

#[test]
fn a_leader_that_skips_the_read_index_check_is_found() {
    let faults = "--faults partition,partition --fault-time 5s";
    assert_detects("proof", "-realtime", &format!("--replica-sets 1 {faults} --workloads long-fork --clients 9"));
}

/// One host after the other is cut off while its clock stands still.
const STOPPED_CLOCKS: &str = "--hosts 3 -k 3 --replica-sets 1 --placement hash --set read_lease=off --disaster none \
    --faults partition+clock-stop,partition+clock-stop,partition+clock-stop --fault-time 4s";

#[test]
fn the_leader_lease_gives_stale_reads_on_a_stopped_clock_only_below_serializable() {
    let options =
        |model, lease| format!("{STOPPED_CLOCKS} --workloads long-fork --model {model} --leader-lease {lease}");
    let stale_seed = (1..=10).find(|seed| {
        let (code, output) = simulate(&format!("run {seed} {}", options("read-committed", "on")));
        assert!(code == Some(0) || output.contains("-realtime"), "{output}");
        code == Some(1)
    });
    let seed = stale_seed.expect("the fault never outlasted a lease");
    for (model, lease) in [("serializable", "on"), ("read-committed", "off")] {
        let (code, output) = simulate(&format!("run {seed} {}", options(model, lease)));
        assert_eq!(code, Some(0), "{output}");
    }
}

#[test]
fn the_leader_lease_loses_no_update_and_breaks_no_constraint_on_a_stopped_clock() {
    for options in ["read-committed --workloads mutex,foreign-key", "repeatable-read --workloads bank,unique"] {
        assert_seeds_pass(2, &format!("{STOPPED_CLOCKS} --leader-lease on --model {options}"));
    }
}

#[test]
fn a_new_leader_that_ignores_the_horizon_is_found() {
    let faults = "--faults clock+partition,clock+partition --fault-time 3s";
    assert_detects("horizon", "G2-item", &format!("--replica-sets 1 {faults} --workloads write-skew --clients 20"));
}
