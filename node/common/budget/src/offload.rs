//! Offloading of blocking work: a long computation hands its runtime's other tasks to another thread.
//!
//! A runtime has one thread per CPU, so a few long steps could block all sessions. Offloading can cost a thread start,
//! so it happens only once a step has proved to be long. It has no effect outside a multi-threaded runtime.
//!
//! An offloaded step keeps its thread's priority, because an unprivileged thread cannot raise that again. So the step
//! yields the CPU often. Otherwise a short statement could wait for a scheduler tick at every wake-up.

use std::cell::Cell;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use tokio::runtime::{Handle, RuntimeFlavor};

use crate::account::record_slice_longer_than;
use crate::thread::coarse_time;

/// A step is offloaded after this long, and again at this interval.
const LONG_STEP: Duration = Duration::from_millis(20);

/// How long another thread is given to take over. If it is late, the next attempt comes after [`LONG_STEP`].
const OFFLOAD_WAIT_MAX: Duration = Duration::from_millis(1);

/// The least time that an offloaded step computes between two yields.
const YIELD_INTERVAL_MIN: Duration = Duration::from_micros(100);

thread_local! {
    static LAST_CHECK: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// Set while the thread runs an offloaded step of a session.
    static YIELDS: Cell<Option<Yields>> = const { Cell::new(None) };
}

#[derive(Clone, Copy)]
struct Yields {
    next_at: Instant,
    /// How long other threads have had the CPU, since the last [`start_yielding`].
    time_away: Duration,
}

/// Makes the thread yield the CPU regularly. Returns how long it has been away since the last call in this step.
pub(crate) fn start_yielding() -> Duration {
    let yields = YIELDS.get().unwrap_or(Yields { next_at: Instant::now(), time_away: Duration::ZERO });
    YIELDS.set(Some(Yields { time_away: Duration::ZERO, ..yields }));
    yields.time_away
}

pub(crate) fn stop_yielding() {
    YIELDS.set(None);
}

fn yield_if_due() {
    let Some(Yields { next_at, time_away }) = YIELDS.get() else { return };
    let before = Instant::now();
    if before >= next_at {
        std::thread::yield_now();
        let away = before.elapsed();
        // Beside a thread that never yields, the step keeps a quarter of the CPU, as a demoted thread does.
        let next_at = before + away + YIELD_INTERVAL_MIN.max(away / 3);
        YIELDS.set(Some(Yields { next_at, time_away: time_away + away }));
    }
}

fn runtime() -> Option<Handle> {
    Handle::try_current().ok().filter(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

/// Must be called often by an account's work that cannot yield. Takes a few nanoseconds unless the step is long, in
/// which case it also records the time so far, and may pause for other sessions' [shares](crate::CpuShares).
pub fn offload_if_long() {
    yield_if_due();
    let now = coarse_time();
    if LAST_CHECK.replace(now) != now
        && record_slice_longer_than(LONG_STEP)
        && let Some(runtime) = runtime()
    {
        // A thread gets its tasks back after `block_in_place` only if no other has taken them by then.
        tokio::task::block_in_place(|| {
            let (run, ran) = mpsc::channel();
            runtime.spawn(async move { run.send(()) });
            let _is_taken_over = ran.recv_timeout(OFFLOAD_WAIT_MAX);
            crate::serving::throttle_long_step();
        });
    }
}

/// Runs work that may take long and cannot call [`offload_if_long`].
pub fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    if runtime().is_some() { tokio::task::block_in_place(work) } else { work() }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Instant;

    use super::*;
    use crate::Account;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_long_step_lets_other_tasks_run_and_records_its_cpu_time() {
        let (account, is_seen) = (Account::open(), Arc::<AtomicBool>::default());
        let charge = account.charge();
        let step = charge.drive(async move {
            let (began, sees) = (Instant::now(), is_seen.clone());
            tokio::spawn(async move { sees.store(charge.usage().cpu_time >= LONG_STEP, Ordering::Relaxed) });
            while !is_seen.load(Ordering::Relaxed) {
                assert!(began.elapsed() < Duration::from_secs(20), "the other task is held up");
                offload_if_long();
            }
        });
        tokio::spawn(step).await.expect("the step ends");
    }
}
