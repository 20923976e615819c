//! Lowers the priority of long queries, so that they do not delay short ones.
//!
//! Once a query has used a few milliseconds of CPU time, its session moves to low-priority threads until the query
//! ends. That keeps the shared threads free, and lets the operating system preempt the long query at any point.
//! Statements that write are never demoted, because other transactions may be waiting for their locks.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use quorate_budget::{Account, Charge};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

/// A query is long once it has used this much CPU time.
const LONG_QUERY_CPU_TIME: Duration = Duration::from_millis(3);

/// Whether a session is running a read-only query, and whether it is demoted.
#[derive(Default)]
pub(crate) struct QueryPriority {
    only_reads: AtomicBool,
    is_demoted: AtomicBool,
}

impl QueryPriority {
    /// Marks the start or resumption of a query.
    pub(crate) fn begin_query(&self) {
        self.only_reads.store(true, Ordering::Relaxed);
    }

    /// Returns only once the session is back on the shared threads, because it may next spawn tasks or hold locks.
    pub(crate) async fn end_query(&self) {
        self.only_reads.store(false, Ordering::Relaxed);
        while self.is_demoted.load(Ordering::Relaxed) {
            tokio::task::yield_now().await;
        }
    }

    fn is_long(&self, account: Charge) -> bool {
        self.only_reads.load(Ordering::Relaxed) && account.measured_cpu_time() >= LONG_QUERY_CPU_TIME
    }
}

/// Polls `work` to completion, or returns it if it is pending while `moves` is true.
async fn run_until<F: Future<Output = ()>>(
    mut work: Pin<Box<F>>,
    account: Charge,
    moves: impl Fn() -> bool,
) -> Option<Pin<Box<F>>> {
    let moved = std::future::poll_fn(|context| match account.run(|| work.as_mut().poll(context)) {
        Poll::Ready(()) => Poll::Ready(false),
        Poll::Pending if moves() => Poll::Ready(true),
        Poll::Pending => Poll::Pending,
    });
    moved.await.then_some(work)
}

/// Runs a session with its own resource account, moving it to the `background` runtime during long queries.
pub(crate) async fn run(
    session: impl Future<Output = ()> + Send + 'static,
    priority: Arc<QueryPriority>,
    background: Option<Handle>,
) {
    let opened = Account::open();
    let (account, mut session) = (opened.charge(), Box::pin(session));
    while let Some(long) = run_until(session, account, || background.is_some() && priority.is_long(account)).await
        && let Some(background) = &background
    {
        priority.is_demoted.store(true, Ordering::Relaxed);
        let watched = priority.clone();
        let moved = background.spawn(run_until(long, account, move || {
            // Otherwise a woken thread may wait for the next scheduler tick despite its higher priority.
            std::thread::yield_now();
            !watched.is_long(account)
        }));
        match AbortOnDropHandle::new(moved).await {
            Ok(Some(back)) => session = back,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Ok(None) | Err(_) => return,
        }
        priority.is_demoted.store(false, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_long_query_is_demoted_and_only_until_it_ends() {
        let background = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().expect("a runtime");
        let (priority, home) = (Arc::<QueryPriority>::default(), std::thread::current().id());
        let is_home = move || std::thread::current().id() == home;
        let compute = async || {
            Charge::current().begin_statement();
            while Charge::current().measured_cpu_time() < LONG_QUERY_CPU_TIME {
                std::hint::black_box((0..10_000u64).map(std::hint::black_box).sum::<u64>());
                tokio::task::yield_now().await;
            }
        };
        let own = priority.clone();
        let session = async move {
            compute().await;
            assert!(is_home(), "a change stays");
            own.begin_query();
            compute().await;
            assert!(!is_home());
            own.end_query().await;
            assert!(is_home());
        };
        run(session, priority, Some(background.handle().clone())).await;
        background.shutdown_background();
    }
}
