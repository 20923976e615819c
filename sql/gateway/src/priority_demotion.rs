//! Lowers the priority of long statements, so that they do not delay short ones.
//!
//! Once a query has used a few milliseconds of CPU time, its session moves to low-priority threads until the query
//! ends. That keeps the shared threads free, and lets the operating system preempt the long query at any point. Other
//! statements move later, because other transactions may be waiting for their locks. For the same reason, a
//! session moves back while it commits or rolls back (see [`quorate_budget::NormalPriority`]).
//!
//! Demoted sessions take turns by database (see [`quorate_budget::CpuShares`]).

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use quorate_budget::{Account, Charge, Serving, Turns};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

/// A query is long once it has used this much CPU time.
const LONG_QUERY_CPU_TIME: Duration = Duration::from_millis(3);

/// The same for a statement that may write or lock.
const LONG_CHANGE_CPU_TIME: Duration = Duration::from_millis(30);

/// The kind of statement that a session is running, and whether it is demoted.
#[derive(Default)]
pub(crate) struct QueryPriority {
    is_running: AtomicBool,
    only_reads: AtomicBool,
    is_demoted: AtomicBool,
}

impl QueryPriority {
    /// Marks the start or resumption of a statement.
    pub(crate) fn begin_statement(&self, only_reads: bool) {
        self.only_reads.store(only_reads, Ordering::Relaxed);
        self.is_running.store(true, Ordering::Relaxed);
    }

    /// Returns only once the session is back on the shared threads.
    pub(crate) async fn end_statement(&self) {
        self.is_running.store(false, Ordering::Relaxed);
        while self.is_demoted.load(Ordering::Relaxed) {
            tokio::task::yield_now().await;
        }
    }

    fn is_long(&self, account: Charge) -> bool {
        let limit = if self.only_reads.load(Ordering::Relaxed) { LONG_QUERY_CPU_TIME } else { LONG_CHANGE_CPU_TIME };
        self.is_running.load(Ordering::Relaxed) && account.measured_cpu_time() >= limit
    }
}

/// Polls `work` to completion, or returns it if it is pending while `moves` is true.
async fn run_until<F: Future<Output = ()>>(
    mut work: Pin<Box<F>>,
    (account, serving): (Charge, Arc<Serving>),
    mut turns: Option<Turns>,
    moves: impl Fn() -> bool,
) -> Option<Pin<Box<F>>> {
    let moved = std::future::poll_fn(|context| {
        match serving.poll_step(turns.as_mut(), context, |context| account.run(|| work.as_mut().poll(context))) {
            Poll::Ready(()) => Poll::Ready(false),
            Poll::Pending if moves() => Poll::Ready(true),
            Poll::Pending => Poll::Pending,
        }
    });
    moved.await.then_some(work)
}

/// Runs a session with its own resource account, moving it to the `background` runtime during long statements.
pub(crate) async fn run(
    session: impl Future<Output = ()> + Send + 'static,
    priority: Arc<QueryPriority>,
    background: Option<Handle>,
) {
    let opened = Account::open();
    let serving = Serving::new(Handle::current());
    let (account, mut session) = (opened.charge(), Box::pin(serving.clone().scope(session)));
    let is_low = || background.is_some() && priority.is_long(account) && !serving.needs_normal_priority();
    while let Some(long) = run_until(session, (account, serving.clone()), None, is_low).await
        && let Some(background) = &background
    {
        priority.is_demoted.store(true, Ordering::Relaxed);
        serving.set_demoted(true);
        let (watched, home) = (priority.clone(), serving.clone());
        let moved = background.spawn(run_until(long, (account, serving.clone()), serving.turns(), move || {
            // Otherwise a woken thread may wait for the next scheduler tick despite its higher priority.
            std::thread::yield_now();
            !watched.is_long(account) || home.needs_normal_priority()
        }));
        match AbortOnDropHandle::new(moved).await {
            Ok(Some(back)) => session = back,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Ok(None) | Err(_) => return,
        }
        priority.is_demoted.store(false, Ordering::Relaxed);
        serving.set_demoted(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_long_statement_is_demoted_and_only_until_it_ends() {
        let background = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().expect("a runtime");
        let (priority, home) = (Arc::<QueryPriority>::default(), std::thread::current().id());
        let is_home = move || std::thread::current().id() == home;
        let compute = async |time| {
            Charge::current().begin_statement();
            while Charge::current().measured_cpu_time() < time {
                std::hint::black_box((0..10_000u64).map(std::hint::black_box).sum::<u64>());
                tokio::task::yield_now().await;
            }
        };
        let own = priority.clone();
        let session = async move {
            for (only_reads, time, stays) in [
                (true, LONG_QUERY_CPU_TIME, false),
                (false, LONG_QUERY_CPU_TIME, true),
                (false, LONG_CHANGE_CPU_TIME, false),
            ] {
                own.begin_statement(only_reads);
                compute(time).await;
                assert_eq!(is_home(), stays, "{only_reads} {time:?}");
                let spawned = quorate_budget::spawn_serving(async move { is_home() });
                assert!(spawned.await.unwrap());
                let committing = quorate_budget::NormalPriority::acquire().await;
                tokio::task::yield_now().await;
                assert!(is_home());
                committing.release().await;
                assert_eq!(is_home(), stays);
                own.end_statement().await;
                assert!(is_home());
            }
        };
        run(session, priority, Some(background.handle().clone())).await;
        background.shutdown_background();
    }
}
