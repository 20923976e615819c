//! Offloading of blocking work: a long computation hands its runtime's other tasks to another thread.
//!
//! A runtime has one thread per CPU, so a few long steps could block all sessions. Offloading can cost a thread start,
//! so it happens only once a step has proved to be long. It has no effect outside a multi-threaded runtime.

use std::cell::Cell;
use std::sync::mpsc;
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};

use crate::account::record_slice_longer_than;
use crate::thread::coarse_time;

/// A step is offloaded after this long, and again at this interval.
const LONG_STEP: Duration = Duration::from_millis(20);

/// How long another thread is given to take over. If it is late, the next attempt comes after [`LONG_STEP`].
const OFFLOAD_WAIT_MAX: Duration = Duration::from_millis(1);

thread_local! {
    static LAST_CHECK: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

fn runtime() -> Option<Handle> {
    Handle::try_current().ok().filter(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

/// Must be called often by an account's work that cannot yield. Takes a few nanoseconds unless the step is long, in
/// which case it also records the time so far, and may pause for other sessions' [shares](crate::CpuShares).
pub fn offload_if_long() {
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
            crate::serving::pause_if_over_share();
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
