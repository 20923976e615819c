//! A deterministic simulation of the transaction layer, for tests. It runs the real stores, leaders and coordinators on
//! one thread, over simulated logs, network and clocks. Raft and SQL are not part of it; `tests/simulate` covers those.
//!
//! `QUORATE_SEED` runs one seed and prints its history, and `QUORATE_SCRIPT` runs one script. `QUORATE_RUNS` sets how
//! many seeds run, and `QUORATE_FIRST` the first of them. `UPDATE_GOLDENFILES=1` rewrites the scripts' expected output.
//!
//! | Modules | Purpose |
//! |---|---|
//! | `history` | The checkers |
//! | `log`, `network`, `world` | The simulated environment and its faults |
//! | `workload`, `batches`, `isolation`, `guards`, `mutexes` | Clients |
//! | `epochs`, `power_cuts` | Epochs, and the rollback to one |
//! | `canaries` | Shows that each disabled rule is detected |
//! | `script`, `step` | Scripted schedules |
//! | `moves` | Adding, removing and losing sets |
//! | `round_trips` | The cost of statements |

mod batches;
mod canaries;
mod epochs;
mod guards;
mod history;
mod isolation;
mod log;
mod moves;
mod mutexes;
mod network;
mod power_cuts;
mod round_trips;
mod script;
mod step;
mod workload;
mod world;

use world::{Feature, SimFaults, World};

static TRACE: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);

/// Prints one line of the trace, if a single seed or script runs.
fn trace(line: impl FnOnce() -> String) {
    if TRACE.load(std::sync::atomic::Ordering::Relaxed) {
        eprintln!("{}", line());
    }
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime without I/O can always be built")
}

/// Runs one seed. Returns the numbers of committed, refused and unknown transactions, or the failure and the history.
fn run(seed: u64, faults: &SimFaults, features: Option<&[Feature]>) -> Result<[usize; 3], (String, String)> {
    let runtime = runtime();
    runtime.block_on(async {
        let world = World::new(seed, faults.clone(), features);
        let result = world.run().await;
        result.map(|()| world.tally()).map_err(|why| (why, world.failure_report()))
    })
}

fn env_number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().expect("a number"))
}

#[test]
fn random_grids_are_strictly_serializable() {
    if let Some(seed) = env_number("QUORATE_SEED") {
        TRACE.store(true, std::sync::atomic::Ordering::Relaxed);
        let result = run(seed, &SimFaults::default(), None);
        assert!(result.is_ok(), "seed {seed}: {}\n{}", result.clone().unwrap_err().0, result.unwrap_err().1);
        return;
    }
    let first = env_number("QUORATE_FIRST").unwrap_or(1);
    let mut sum = [0; 3];
    for seed in first..first + env_number("QUORATE_RUNS").unwrap_or(500) {
        match run(seed, &SimFaults::default(), None) {
            Ok(tally) => sum.iter_mut().zip(tally).for_each(|(sum, n)| *sum += n),
            Err((why, report)) => panic!("QUORATE_SEED={seed}: {why}\n{report}"),
        }
    }
    let [committed, refused, unknown] = sum;
    println!("committed {committed}, refused {refused}, unknown {unknown}");
    assert!(committed > refused + unknown, "a simulation in which little happens proves little");
}

/// In this run, a leader grants a `LockMode::Guard` lock, and a deposed earlier leader grants the next lock.
#[test]
fn a_lock_from_a_deposed_leader_is_requested_again() {
    assert_eq!(run(6744, &SimFaults::default(), None).map(drop), Ok(()));
}

/// In these runs, a gateway restarts while a transaction of its earlier process is prepared (1190), or has its commit
/// in flight (11252).
#[test]
fn a_committing_transaction_keeps_its_locks_when_its_gateway_restarts() {
    for seed in [1190, 4633, 10357, 11252] {
        assert_eq!(run(seed, &SimFaults::default(), None).map(drop), Ok(()), "seed {seed}");
    }
}

/// In this run no leader lasts long enough to resolve a transaction in doubt, until the faults are turned off.
#[test]
fn a_wait_for_a_transaction_in_doubt_ends_under_a_stable_leader() {
    runtime().block_on(async {
        let world = World::new(12265, SimFaults::default(), None);
        assert_eq!(world.run().await, Ok(()), "{}", world.failure_report());
        let healed_early = world.healed_early.load(std::sync::atomic::Ordering::Relaxed);
        assert!(healed_early, "this seed no longer keeps a transaction in doubt: find another");
    });
}

#[test]
fn a_seed_leads_to_the_same_history_every_time() {
    let report = |seed| {
        runtime().block_on(async {
            let world = World::new(seed, SimFaults::default(), None);
            let result = world.run().await;
            format!("{result:?}\n{}", world.failure_report())
        })
    };
    for seed in 1..20 {
        assert_eq!(report(seed), report(seed), "seed {seed}");
    }
}
