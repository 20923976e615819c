//! Offloads applies that may block, so that they do not stall the Raft runtime, which has few threads.
//!
//! Moving a thread's other tasks away costs about as much as a small apply. It is therefore done only for large
//! applies, and for a while after a large or slow one, when the store may be waiting for its disk. The first
//! unexpectedly slow apply does block its thread.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The size of commands, in bytes, from which an apply is large.
const LARGE: usize = 64 << 10;

/// The duration from which an apply is slow. CPU contention alone rarely reaches it.
const SLOW: Duration = Duration::from_millis(50);

/// How long every apply is offloaded after a large or slow one.
const OFFLOAD_PERIOD: Duration = Duration::from_secs(2);

/// The offloading state of one store.
#[derive(Default)]
pub(crate) struct Offload {
    until: Mutex<Option<Instant>>,
}

impl Offload {
    pub(crate) fn is_active(&self, now: Instant) -> bool {
        Some(now) < *self.until.lock()
    }

    /// Runs an apply of `bytes` bytes. The caller sets `long` if it expects the apply to block.
    pub(crate) fn run<T>(&self, bytes: usize, long: bool, apply: impl FnOnce() -> T) -> T {
        let (began, large) = (Instant::now(), bytes >= LARGE);
        let is_offloaded = long || large || self.is_active(began);
        let result = if is_offloaded { quorate_budget::run_blocking(apply) } else { apply() };
        let ended = Instant::now();
        if large || ended - began >= SLOW {
            *self.until.lock() = Some(ended + OFFLOAD_PERIOD);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Whether another task of the runtime runs within `timeout` while an apply waits for that.
    fn others_run(offload: &Offload, bytes: usize, timeout: Duration) -> bool {
        let (run, ran) = mpsc::channel();
        tokio::spawn(async move { run.send(()) });
        offload.run(bytes, false, || ran.recv_timeout(timeout).is_ok())
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_during_a_large_apply_and_after_a_slow_one() {
        let on_the_worker = tokio::spawn(async {
            let timeout = Duration::from_secs(30);
            assert!(others_run(&Offload::default(), LARGE, timeout));
            tokio::task::yield_now().await;
            let offload = Offload::default();
            assert!(!others_run(&offload, 100, SLOW), "a small one stays where it is");
            assert!(others_run(&offload, 100, timeout));
        });
        on_the_worker.await.expect("nothing panics");
    }
}
