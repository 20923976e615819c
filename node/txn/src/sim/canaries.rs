//! A canary is a simulation run with one protocol rule disabled. The simulation must detect an anomaly in it, or else
//! it proves nothing about the rule.

use super::run;
use super::world::{Feature, SimFaults};

/// A disabled rule, the simulation features that expose its anomaly soonest, and a seed that has exposed it.
struct Canary {
    rule: &'static str,
    faults: SimFaults,
    features: &'static [Feature],
    seed: u64,
}

fn canaries() -> Vec<Canary> {
    use Feature::*;
    fn element(set: fn(&mut crate::element::InjectedFaults)) -> SimFaults {
        let mut faults = SimFaults::default();
        set(&mut faults.element);
        faults
    }
    fn coordinator(set: fn(&mut crate::coordinator::InjectedFaults)) -> SimFaults {
        let mut faults = SimFaults::default();
        set(&mut faults.coordinator);
        faults
    }
    let false_quorum_checks = SimFaults { false_quorum_checks: true, ..SimFaults::default() };
    let skip_index_wait = SimFaults { skip_index_wait: true, ..SimFaults::default() };
    let stale_votes = SimFaults { stale_votes: true, ..SimFaults::default() };
    let canary = |rule, seed, features, faults| Canary { rule, faults, features, seed };
    vec![
        canary("1: a snapshot is at a safe time", 9, &[CrossSetSkew], element(|f| f.unsafe_snapshots = true)),
        canary("2: the clock moves past an outcome", 1, &[Slow], element(|f| f.skip_outcome_clock = true)),
        canary("3: uncertain versions", 4, &[Slow, CrossSetSkew], element(|f| f.ignore_uncertainty = true)),
        canary("3: a moved snapshot is validated", 3, &[CrossSetSkew], coordinator(|f| f.advance_unvalidated = true)),
        canary("3: a batch starts over in all sets", 133, &[Batches, Slow], coordinator(|f| f.keep_stale_batch = true)),
        canary("11: a batch is validated", 43, &[Batches, Follower], coordinator(|f| f.skip_validation = true)),
        canary(
            "4: the horizon binds the next leader",
            182,
            &[Slow, Deposed, Locks],
            element(|f| f.ignore_horizon = true),
        ),
        canary("5: a foreign snapshot advances the clock", 19, &[Slow], element(|f| f.ignore_foreign_snapshots = true)),
        canary(
            "5: reads wait for writes in flight",
            2353,
            &[Follower, Locks],
            element(|f| f.ignore_in_flight_writes = true),
        ),
        canary("6: unknown is not failed", 8, &[Lossy, Deposed, Stall], coordinator(|f| f.unknown_as_failed = true)),
        canary("7: leadership is confirmed", 37, &[Deposed, CrossSetSkew], false_quorum_checks),
        canary("7: a vote is read when its request leaves", 737, &[Follower, Deposed, CrossSetSkew], stale_votes),
        canary("7: the leader's index", 23, &[Follower], skip_index_wait),
        canary(
            "7: followers have the system rows",
            650,
            &[Follower, Locks, PredicateReads],
            element(|f| f.zero_system_index = true),
        ),
        canary("8: at most once", 108, &[Duplicates, Slow], element(|f| f.execute_duplicates = true)),
        canary("8: the first prepare wins", 7, &[Duplicates, Slow], element(|f| f.replace_first_prepare = true)),
        canary(
            "9: requests are fenced by term",
            904,
            &[Duplicates, Slow, Deposed],
            element(|f| f.skip_term_fencing = true),
        ),
        canary("10: undelivered outcomes are kept", 93, &[Slow, Crash], coordinator(|f| f.early_watermark = true)),
        canary("11: unconfirmed reads are validated", 4, &[Slow], coordinator(|f| f.skip_validation = true)),
        canary("12: the garbage threshold", 160, &[Gc, CrossSetSkew], element(|f| f.ignore_gc_threshold = true)),
        canary(
            "17: nothing is stamped while frozen",
            2465,
            &[GlobalSnapshots, CrossSetSkew],
            element(|f| f.ignore_freeze = true),
        ),
        canary(
            "17: a lost freeze is detected",
            405,
            &[GlobalSnapshots, CrossSetSkew, Slow],
            element(|f| f.ignore_lost_freeze = true),
        ),
        canary(
            "17: the highest timestamp is no global snapshot",
            160,
            &[GlobalSnapshots, CrossSetSkew],
            coordinator(|f| f.skip_freeze = true),
        ),
        canary(
            "17: a partial snapshot follows prepares",
            98,
            &[GlobalSnapshots, PartialSnapshots, CrossSetSkew, Slow],
            coordinator(|f| f.skip_participant_freeze = true),
        ),
        canary("20: pinned versions are kept", 18, &[Epochs, Gc], element(|f| f.ignore_pins = true)),
        canary("20: all sets mark an epoch", 2, &[Epochs, Gc], coordinator(|f| f.mark_first_set_only = true)),
        canary(
            "20: outcomes below an epoch are awaited",
            1444,
            &[Epochs, Slow],
            element(|f| f.mark_before_outcomes = true),
        ),
        canary("21: marks are synced", 7, &[Epochs], SimFaults { unsynced_marks: true, ..SimFaults::default() }),
        canary("21: sets roll back", 33, &[Epochs], SimFaults { skip_epoch_rollback: true, ..SimFaults::default() }),
        canary(
            "22: a view is consistent",
            58,
            &[IsolationLevels, Slow],
            coordinator(|f| f.skip_view_validation = true),
        ),
        canary("22: a newer row is not changed", 2, &[IsolationLevels], coordinator(|f| f.lock_newer_rows = true)),
        canary(
            "22: locked rows are validated",
            2,
            &[IsolationLevels, Deposed],
            coordinator(|f| f.skip_locked_validation = true),
        ),
        canary(
            "22: rows locked in a batch are validated",
            29,
            &[IsolationLevels, Batches, Deposed],
            coordinator(|f| f.skip_locked_validation = true),
        ),
        canary(
            "22: locked rows are validated to advance",
            37,
            &[IsolationLevels, Deposed],
            coordinator(|f| f.advance_unvalidated = true),
        ),
        canary("24: a write installs the backlog first", 1, &[Staged], element(|f| f.ignore_backlog = true)),
        canary("34: a file replaces no version", 1, &[Staged], element(|f| f.ingest_over_versions = true)),
        canary("25: old versions are matched too", 48, &[PredicateReads], element(|f| f.skip_predicate_history = true)),
        canary(
            "25: intents are waited for",
            2460,
            &[PredicateReads, Slow],
            element(|f| f.skip_predicate_intents = true),
        ),
        canary(
            "25: a predicate read is validated",
            3,
            &[PredicateReads],
            coordinator(|f| f.advance_unvalidated = true),
        ),
        canary(
            "26: a read is validated when its key is staged",
            21,
            &[Staged],
            coordinator(|f| f.skip_staged_validation = true),
        ),
        canary(
            "27: a lease holder has all commits",
            35,
            &[Local],
            SimFaults { false_leases: true, ..SimFaults::default() },
        ),
        canary("27: reads without a lease are validated", 6, &[Local], coordinator(|f| f.skip_validation = true)),
        canary(
            "28: an early release passes the new row on",
            59,
            &[IsolationLevels, Locks],
            element(|f| f.stale_early_release = true),
        ),
        canary(
            "30: a scanned row is unchanged",
            126,
            &[IsolationLevels, Batches],
            coordinator(|f| f.ignore_view_snapshot = true),
        ),
        canary("31: a lost guard is noticed", 1, &[Guards, Deposed], element(|f| f.ignore_lock_session = true)),
        canary("31: a transfer can lose a guard", 6, &[Guards, Transfers], element(|f| f.ignore_lock_session = true)),
        canary("31: an export is final", 283, &[Guards, Transfers, Deposed], element(|f| f.import_stale_locks = true)),
        canary(
            "32: prepared stamped rows are waited for",
            165,
            &[Epochs, Slow],
            element(|f| f.skip_stamped_wait = true),
        ),
        canary(
            "33: a lock dies with its leader",
            4,
            &[Mutexes, Deposed],
            coordinator(|f| f.ignore_explicit_locks = true),
        ),
        canary(
            "33: a silent gateway loses its locks",
            1,
            &[Mutexes, SilentGateways],
            coordinator(|f| f.ignore_explicit_locks = true),
        ),
        canary(
            "33: a transfer can lose a lock",
            1,
            &[Mutexes, Transfers, NewIds],
            coordinator(|f| f.ignore_explicit_locks = true),
        ),
        canary(
            "33: a prepare keeps its locks",
            816,
            &[Mutexes, Deposed, Slow],
            element(|f| f.ignore_lost_locks = true),
        ),
        canary("13: deadlocks are found", 378, &[IsolationLevels], coordinator(|f| f.ignore_deadlocks = true)),
        canary("reads are validated", 5, &[], element(|f| f.skip_read_validation = true)),
        canary("reads are locked while prepared", 1, &[Slow], element(|f| f.skip_read_locks = true)),
        canary("13: intents are waited for", 100, &[Slow], element(|f| f.skip_intent_wait = true)),
        canary("a refusal is replicated", 8, &[Lossy, Slow, Crash], element(|f| f.unlogged_refusal = true)),
        canary("a retry reads again", 5, &[], coordinator(|f| f.retry_without_reading = true)),
        canary("all must prepare", 1, &[Slow], coordinator(|f| f.early_ack = true)),
    ]
}

impl Canary {
    /// Runs one seed, and returns the anomaly that was detected, if any.
    fn detects(&self, seed: u64, features: &[Feature]) -> Option<String> {
        // A disabled rule may also trip an assertion in the product, which counts as detected.
        let run = || run(seed, &self.faults, Some(features));
        match std::panic::catch_unwind(run) {
            Ok(Ok(_)) => None,
            Ok(Err((why, _))) => Some(why),
            Err(_) => Some("an invariant is broken".into()),
        }
    }
}

/// Each canary tries its known seed first. Any code change can shift the seeds, so it then tries up to 3,000 others,
/// or `QUORATE_RUNS`.
#[test]
fn every_disabled_rule_is_detected() {
    let mut missed = Vec::new();
    let wanted = std::env::var("QUORATE_CANARY").unwrap_or_default();
    let runs = std::env::var("QUORATE_RUNS").map_or(3000, |runs| runs.parse().expect("a number"));
    for canary in canaries().into_iter().filter(|canary| canary.rule.starts_with(&wanted)) {
        let mut seeds = std::iter::once(canary.seed).chain(1..=runs);
        match seeds.find_map(|seed| Some((seed, canary.detects(seed, canary.features)?))) {
            Some((seed, why)) => println!("{}: seed {seed}: {why}", canary.rule),
            None => missed.push(canary.rule),
        }
    }
    assert!(missed.is_empty(), "not noticed: {missed:?}");
}
