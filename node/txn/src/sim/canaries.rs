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
    let ignore_index = SimFaults { ignore_index: true, ..SimFaults::default() };
    let early_vouchers = SimFaults { early_vouchers: true, ..SimFaults::default() };
    let canary = |rule, seed, features, faults| Canary { rule, faults, features, seed };
    vec![
        canary("1: S is a safe time", 9, &[Straddle], element(|b| b.unsafe_snapshots = true)),
        canary("2: the clock moves past an outcome", 1, &[Slow], element(|b| b.skip_outcome_clock = true)),
        canary("3: uncertain versions", 4, &[Slow, Straddle], element(|b| b.ignore_uncertainty = true)),
        canary("3: a moved snapshot is validated", 3, &[Straddle], coordinator(|b| b.advance_unvalidated = true)),
        canary("3: a batch starts over in all sets", 133, &[Batches, Slow], coordinator(|b| b.keep_stale_batch = true)),
        canary("11: a batch is validated", 43, &[Batches, Follower], coordinator(|b| b.skip_validation = true)),
        canary(
            "4: the horizon binds the next leader",
            182,
            &[Slow, Deposed, Locks],
            element(|b| b.ignore_horizon = true),
        ),
        canary("5: a snapshot from elsewhere", 19, &[Slow], element(|b| b.ignore_foreign_snapshots = true)),
        canary(
            "5: entries in flight that concern the keys",
            2353,
            &[Follower, Locks],
            element(|b| b.ignore_in_flight_writes = true),
        ),
        canary("6: unknown is not failed", 8, &[Lossy, Deposed, Stall], coordinator(|b| b.unknown_as_failed = true)),
        canary("7: leadership is confirmed", 37, &[Deposed, Straddle], false_quorum_checks),
        canary("7: a vote is read when its request leaves", 737, &[Follower, Deposed, Straddle], early_vouchers),
        canary("7: the leader's index", 23, &[Follower], ignore_index),
        canary(
            "7: the index of the system's rows",
            650,
            &[Follower, Locks, PredicateReads],
            element(|b| b.zero_system_index = true),
        ),
        canary("8: at most once", 108, &[Duplicates, Slow], element(|b| b.execute_duplicates = true)),
        canary("8: the first prepare wins", 7, &[Duplicates, Slow], element(|b| b.replace_first_prepare = true)),
        canary(
            "9: what was validated in another term",
            904,
            &[Duplicates, Slow, Deposed],
            element(|b| b.skip_term_fencing = true),
        ),
        canary("10: forgetting", 93, &[Slow, Crash], coordinator(|b| b.early_watermark = true)),
        canary("11: unconfirmed reads are validated", 4, &[Slow], coordinator(|b| b.skip_validation = true)),
        canary("12: the garbage threshold", 160, &[Gc, Straddle], element(|b| b.ignore_gc_threshold = true)),
        canary(
            "17: nothing is stamped while frozen",
            2465,
            &[GlobalSnapshots, Straddle],
            element(|b| b.ignore_freeze = true),
        ),
        canary(
            "17: frozen all the time",
            405,
            &[GlobalSnapshots, Straddle, Slow],
            element(|b| b.ignore_lost_freeze = true),
        ),
        canary(
            "17: the highest timestamp is no global snapshot",
            160,
            &[GlobalSnapshots, Straddle],
            coordinator(|b| b.skip_freeze = true),
        ),
        canary(
            "17: a partial snapshot follows prepares",
            98,
            &[GlobalSnapshots, PartialSnapshots, Straddle, Slow],
            coordinator(|b| b.skip_participant_freeze = true),
        ),
        canary("20: what a pinned epoch sees is kept", 18, &[Epochs, Gc], element(|b| b.ignore_pins = true)),
        canary("20: all sets mark an epoch", 2, &[Epochs, Gc], coordinator(|b| b.mark_first_set_only = true)),
        canary(
            "20: outcomes below an epoch are awaited",
            1444,
            &[Epochs, Slow],
            element(|b| b.mark_before_outcomes = true),
        ),
        canary("21: marks are synced", 7, &[Epochs], SimFaults { unsynced_marks: true, ..SimFaults::default() }),
        canary("21: all sets go back", 33, &[Epochs], SimFaults { skip_epoch_rollback: true, ..SimFaults::default() }),
        canary(
            "22: a view is one moment",
            58,
            &[IsolationLevels, Slow],
            coordinator(|b| b.skip_view_validation = true),
        ),
        canary("22: a newer row is not changed", 2, &[IsolationLevels], coordinator(|b| b.lock_newer_rows = true)),
        canary(
            "22: what is locked is validated",
            2,
            &[IsolationLevels, Deposed],
            coordinator(|b| b.skip_locked_validation = true),
        ),
        canary(
            "22: also locks of a batch",
            29,
            &[IsolationLevels, Batches, Deposed],
            coordinator(|b| b.skip_locked_validation = true),
        ),
        canary(
            "22: also before the snapshot moves",
            37,
            &[IsolationLevels, Deposed],
            coordinator(|b| b.advance_unvalidated = true),
        ),
        canary(
            "24: what is committed is installed before it is written over",
            1,
            &[Staged],
            element(|b| b.ignore_backlog = true),
        ),
        canary(
            "25: a row that has met the condition counts",
            48,
            &[PredicateReads],
            element(|b| b.skip_predicate_history = true),
        ),
        canary(
            "25: intents are waited for",
            2460,
            &[PredicateReads, Slow],
            element(|b| b.skip_predicate_intents = true),
        ),
        canary(
            "25: a predicate read is validated",
            3,
            &[PredicateReads],
            coordinator(|b| b.advance_unvalidated = true),
        ),
        canary(
            "26: a read is validated when its key is staged",
            21,
            &[Staged],
            coordinator(|b| b.skip_staged_validation = true),
        ),
        canary(
            "27: a lease holder has all commits",
            35,
            &[Local],
            SimFaults { false_leases: true, ..SimFaults::default() },
        ),
        canary("27: without a lease it is validated", 6, &[Local], coordinator(|b| b.skip_validation = true)),
        canary(
            "28: an early release passes the new row on",
            59,
            &[IsolationLevels, Locks],
            element(|b| b.stale_early_release = true),
        ),
        canary(
            "30: a scanned row is unchanged",
            126,
            &[IsolationLevels, Batches],
            coordinator(|b| b.ignore_view_snapshot = true),
        ),
        canary("31: a lost guard is noticed", 1, &[Guards, Deposed], element(|b| b.ignore_lock_session = true)),
        canary("31: also after a transfer", 6, &[Guards, Transfers], element(|b| b.ignore_lock_session = true)),
        canary("31: an export is final", 283, &[Guards, Transfers, Deposed], element(|b| b.import_stale_locks = true)),
        canary(
            "32: prepared stamped rows are waited for",
            165,
            &[Epochs, Slow],
            element(|b| b.skip_stamped_wait = true),
        ),
        canary(
            "33: a lock dies with its leader",
            4,
            &[Mutexes, Deposed],
            coordinator(|b| b.ignore_explicit_locks = true),
        ),
        canary(
            "33: or with a silent gateway",
            1,
            &[Mutexes, SilentGateways],
            coordinator(|b| b.ignore_explicit_locks = true),
        ),
        canary(
            "33: or in a transfer",
            1,
            &[Mutexes, Transfers, NewIds],
            coordinator(|b| b.ignore_explicit_locks = true),
        ),
        canary(
            "33: a prepare keeps its locks",
            816,
            &[Mutexes, Deposed, Slow],
            element(|b| b.ignore_lost_locks = true),
        ),
        canary("13: deadlocks are found", 378, &[IsolationLevels], coordinator(|b| b.ignore_deadlocks = true)),
        canary("reads are validated", 5, &[], element(|b| b.skip_read_validation = true)),
        canary("reads are locked while prepared", 1, &[Slow], element(|b| b.skip_read_locks = true)),
        canary("13: intents are waited for", 100, &[Slow], element(|b| b.skip_intent_wait = true)),
        canary("a refusal is replicated", 8, &[Lossy, Slow, Crash], element(|b| b.unlogged_refusal = true)),
        canary("a retry reads again", 5, &[], coordinator(|b| b.retry_without_reading = true)),
        canary("all must prepare", 1, &[Slow], coordinator(|b| b.early_ack = true)),
    ]
}

impl Canary {
    /// The failure that this seed finds, if any.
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

/// Each canary tries its known seed first. Any code change can shift the seeds, so it then tries up to 3,000 others.
#[test]
fn every_disabled_rule_is_detected() {
    let mut missed = Vec::new();
    let wanted = std::env::var("QUORATE_CANARY").unwrap_or_default();
    for canary in canaries().into_iter().filter(|canary| canary.rule.starts_with(&wanted)) {
        let mut seeds = std::iter::once(canary.seed).chain(1..=3000);
        match seeds.find_map(|seed| Some((seed, canary.detects(seed, canary.features)?))) {
            Some((seed, why)) => println!("{}: seed {seed}: {why}", canary.rule),
            None => missed.push(canary.rule),
        }
    }
    assert!(missed.is_empty(), "not noticed: {missed:?}");
}
