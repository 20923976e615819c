//! Canaries: the simulation with one rule left out must notice it, else it proves nothing about that rule.

use super::run;
use super::world::{Broken, Feature};

/// A rule left out, the disturbances under which its absence shows soonest, and a seed that has shown it.
struct Canary {
    rule: &'static str,
    broken: Broken,
    features: &'static [Feature],
    seed: u64,
}

fn canaries() -> Vec<Canary> {
    use Feature::*;
    fn element(set: fn(&mut crate::element::Breaks)) -> Broken {
        let mut broken = Broken::default();
        set(&mut broken.element);
        broken
    }
    fn coordinator(set: fn(&mut crate::coordinator::Breaks)) -> Broken {
        let mut broken = Broken::default();
        set(&mut broken.coordinator);
        broken
    }
    let false_proofs = Broken { false_proofs: true, ..Broken::default() };
    let ignore_index = Broken { ignore_index: true, ..Broken::default() };
    let early_vouchers = Broken { early_vouchers: true, ..Broken::default() };
    let canary = |rule, seed, features, broken| Canary { rule, broken, features, seed };
    vec![
        canary("1: S is a safe time", 9, &[Straddle], element(|b| b.safe_time = true)),
        canary("2: the clock moves past an outcome", 1, &[Slow], element(|b| b.outcome_clock = true)),
        canary("3: uncertain versions", 4, &[Slow, Straddle], element(|b| b.uncertain = true)),
        canary("3: a moved snapshot is validated", 3, &[Straddle], coordinator(|b| b.raise = true)),
        canary("3: a batch starts over in all sets", 133, &[Batches, Slow], coordinator(|b| b.batch = true)),
        canary("11: a batch is validated", 43, &[Batches, Follower], coordinator(|b| b.validation = true)),
        canary("4: the horizon binds the successor", 182, &[Slow, Deposed, Locks], element(|b| b.horizon = true)),
        canary("5: a snapshot from elsewhere", 19, &[Slow], element(|b| b.foreign_snapshot = true)),
        canary("5: entries in flight that concern the keys", 2353, &[Follower, Locks], element(|b| b.at_rest = true)),
        canary("6: unknown is not failed", 8, &[Lossy, Deposed, Stall], coordinator(|b| b.unknown = true)),
        canary("7: proof of leadership", 37, &[Deposed, Straddle], false_proofs),
        canary("7: a vote is read when its request leaves", 737, &[Follower, Deposed, Straddle], early_vouchers),
        canary("7: the leader's index", 23, &[Follower], ignore_index),
        canary(
            "7: the index of the system's rows",
            650,
            &[Follower, Locks, Searches],
            element(|b| b.system_index = true),
        ),
        canary("8: at most once", 108, &[Twice, Slow], element(|b| b.at_most_once = true)),
        canary("8: the first prepare wins", 7, &[Twice, Slow], element(|b| b.first_prepare = true)),
        canary(
            "9: what was validated in another term",
            904,
            &[Twice, Slow, Deposed],
            element(|b| b.validated_term = true),
        ),
        canary("10: forgetting", 93, &[Slow, Crash], coordinator(|b| b.forget = true)),
        canary("11: unproven reads are validated", 4, &[Slow], coordinator(|b| b.validation = true)),
        canary("12: the garbage threshold", 160, &[Garbage, Straddle], element(|b| b.garbage = true)),
        canary("17: nothing is stamped while frozen", 2465, &[Cuts, Straddle], element(|b| b.freeze = true)),
        canary("17: frozen all the time", 405, &[Cuts, Straddle, Slow], element(|b| b.thawed = true)),
        canary("17: the highest timestamp is no cut", 160, &[Cuts, Straddle], coordinator(|b| b.cut = true)),
        canary(
            "17: a partial cut follows prepares",
            98,
            &[Cuts, PartialCuts, Straddle, Slow],
            coordinator(|b| b.partial_cut = true),
        ),
        canary("20: what a pinned epoch sees is kept", 18, &[Epochs, Garbage], element(|b| b.pins = true)),
        canary("20: all sets mark an epoch", 2, &[Epochs, Garbage], coordinator(|b| b.mark = true)),
        canary("20: outcomes below an epoch are awaited", 1444, &[Epochs, Slow], element(|b| b.undecided = true)),
        canary("21: marks are synced", 7, &[Epochs], Broken { unsynced_marks: true, ..Broken::default() }),
        canary("21: all sets go back", 33, &[Epochs], Broken { stays: true, ..Broken::default() }),
        canary("22: a view is one moment", 58, &[Levels, Slow], coordinator(|b| b.view = true)),
        canary("22: a newer row is not changed", 2, &[Levels], coordinator(|b| b.newer = true)),
        canary("22: what is locked is validated", 2, &[Levels, Deposed], coordinator(|b| b.locked = true)),
        canary("22: also locks of a batch", 29, &[Levels, Batches, Deposed], coordinator(|b| b.locked = true)),
        canary("22: also before the snapshot moves", 37, &[Levels, Deposed], coordinator(|b| b.raise = true)),
        canary(
            "24: what is committed is installed before it is written over",
            1,
            &[Staged],
            element(|b| b.backlog = true),
        ),
        canary("25: a row that has met the condition counts", 48, &[Searches], element(|b| b.search_history = true)),
        canary("25: intents are waited for", 2460, &[Searches, Slow], element(|b| b.search_intents = true)),
        canary("25: a search is rechecked", 3, &[Searches], coordinator(|b| b.raise = true)),
        canary("26: a read is validated when its key is staged", 21, &[Staged], coordinator(|b| b.staged_reads = true)),
        canary(
            "27: a holder has all that is committed",
            35,
            &[Local],
            Broken { false_leases: true, ..Broken::default() },
        ),
        canary("27: without a lease it is validated", 6, &[Local], coordinator(|b| b.validation = true)),
        canary("28: a lock is handed on with its row", 59, &[Levels, Locks], element(|b| b.decided = true)),
        canary("30: a scanned row is unchanged", 126, &[Levels, Batches], coordinator(|b| b.scanned = true)),
        canary("31: a lost guard is noticed", 1, &[Parents, Deposed], element(|b| b.tenure = true)),
        canary("31: also after a transfer", 6, &[Parents, Transfers], element(|b| b.tenure = true)),
        canary("31: an export is final", 283, &[Parents, Transfers, Deposed], element(|b| b.stale_locks = true)),
        canary("32: prepared stamped rows are waited for", 165, &[Epochs, Slow], element(|b| b.stamps = true)),
        canary("33: a lock dies with its leader", 4, &[Mutexes, Deposed], coordinator(|b| b.explicit_locks = true)),
        canary("33: or with a silent gateway", 1, &[Mutexes, Silence], coordinator(|b| b.explicit_locks = true)),
        canary("33: or in a transfer", 1, &[Mutexes, Transfers, NewIds], coordinator(|b| b.explicit_locks = true)),
        canary(
            "33: a prepare keeps its locks",
            816,
            &[Mutexes, Deposed, Slow],
            element(|b| b.lockless_prepares = true),
        ),
        canary("13: deadlocks are found", 378, &[Levels], coordinator(|b| b.deadlocks = true)),
        canary("reads are validated", 5, &[], element(|b| b.read_validation = true)),
        canary("reads are locked while prepared", 1, &[Slow], element(|b| b.read_locks = true)),
        canary("13: intents are waited for", 100, &[Slow], element(|b| b.wait_intents = true)),
        canary("a refusal is replicated", 8, &[Lossy, Slow, Crash], element(|b| b.refusal = true)),
        canary("a repetition reads again", 5, &[], coordinator(|b| b.read_again = true)),
        canary("all must prepare", 1, &[Slow], coordinator(|b| b.early_ack = true)),
    ]
}

impl Canary {
    /// What is noticed at a seed.
    fn notices(&self, seed: u64, features: &[Feature]) -> Option<String> {
        // Without a rule an invariant of the product may break: noticed as well.
        let run = || run(seed, &self.broken, Some(features));
        match std::panic::catch_unwind(run) {
            Ok(Ok(_)) => None,
            Ok(Err((why, _))) => Some(why),
            Err(_) => Some("an invariant is broken".into()),
        }
    }
}

/// Each is noticed at the seed that once showed it, or, since any change of the code moves the seeds, within so many others.
#[test]
fn every_rule_left_out_is_noticed() {
    let mut missed = Vec::new();
    let wanted = std::env::var("QUORATE_CANARY").unwrap_or_default();
    for canary in canaries().into_iter().filter(|canary| canary.rule.starts_with(&wanted)) {
        let mut seeds = std::iter::once(canary.seed).chain(1..=3000);
        match seeds.find_map(|seed| Some((seed, canary.notices(seed, canary.features)?))) {
            Some((seed, why)) => println!("{}: seed {seed}: {why}", canary.rule),
            None => missed.push(canary.rule),
        }
    }
    assert!(missed.is_empty(), "not noticed: {missed:?}");
}
