//! Keeps an apply that may take long from holding up consensus, which has few threads or one.
//!
//! Handing a thread's other tasks to another costs about as much as a small apply, so it is done only for large ones, and for a while after one that
//! was large or slow: the store may then have to wait for its disk. The first apply that a disk holds up unannounced does hold up its thread.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// From so many bytes of commands on an apply is large.
const LARGE: usize = 64 << 10;

/// An apply that takes so long is slow; a busy machine alone hardly makes it so.
const SLOW: Duration = Duration::from_millis(50);

/// For so long afterwards every apply may be.
const LASTS: Duration = Duration::from_secs(2);

/// Of one store.
#[derive(Default)]
pub(crate) struct Strain {
    until: Mutex<Option<Instant>>,
}

impl Strain {
    pub(crate) fn lasts_at(&self, now: Instant) -> bool {
        Some(now) < *self.until.lock()
    }

    /// Runs an apply of so many bytes, of which the caller may know that it is `long`.
    pub(crate) fn run<T>(&self, bytes: usize, long: bool, apply: impl FnOnce() -> T) -> T {
        let (began, large) = (Instant::now(), bytes >= LARGE);
        let aside = long || large || self.lasts_at(began);
        let result = if aside { tokio::task::block_in_place(apply) } else { apply() };
        let ended = Instant::now();
        if large || ended - began >= SLOW {
            *self.until.lock() = Some(ended + LASTS);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Whether another task of the runtime runs within `patience` while an apply waits for that.
    fn others_run(strain: &Strain, bytes: usize, patience: Duration) -> bool {
        let (run, ran) = mpsc::channel();
        tokio::spawn(async move { run.send(()) });
        strain.run(bytes, false, || ran.recv_timeout(patience).is_ok())
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn the_only_thread_goes_on_beside_a_large_apply_and_after_a_slow_one() {
        let on_the_worker = tokio::spawn(async {
            let patience = Duration::from_secs(30);
            assert!(others_run(&Strain::default(), LARGE, patience));
            tokio::task::yield_now().await;
            let strain = Strain::default();
            assert!(!others_run(&strain, 100, SLOW), "a small one stays where it is");
            assert!(others_run(&strain, 100, patience));
        });
        on_the_worker.await.expect("nothing panics");
    }
}
