//! Interrupts a statement: on a cancel request or `statement_timeout` (both 57014), or when it runs out of memory.
//!
//! The running statement's future is polled inside [`interruptible`], which checks the cancel flag and the deadline at
//! each wake-up, without allocating. Expressions cannot yield, so they call [`check_interrupt`]. A commit is never
//! interrupted, because its outcome would be unknown.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use futures::future::{BoxFuture, Either, select};
use futures::task::AtomicWaker;
use parking_lot::Mutex;

use crate::error::{Error, SqlState};

/// Time, as the session's host provides it: this crate has no runtime and no timers of its own.
pub trait Timer: Send + Sync {
    /// Completes after `duration` by a monotonic clock.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;

    /// The wall clock, for `now()` and similar functions. Only user-visible results depend on it.
    fn now(&self) -> DateTime<Utc> {
        Utc::now()
    }
}

/// A sleep function is a timer with the system's wall clock.
impl<F: Fn(Duration) -> BoxFuture<'static, ()> + Send + Sync> Timer for F {
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self(duration)
    }
}

/// The result of `work`, or `None` if it takes longer than `limit`.
pub async fn with_timeout<F: Future>(timer: &dyn Timer, limit: Duration, work: F) -> Option<F::Output> {
    match select(Box::pin(work), timer.sleep(limit)).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(_) => None,
    }
}

#[derive(Debug, Default)]
struct Shared {
    cancelled: AtomicBool,
    waker: AtomicWaker,
}

/// The state that a statement's expressions check while it is polled.
struct InterruptState {
    cancel: CancelHandle,
    deadline: Option<Instant>,
    /// [`check_interrupt`] has returned an error to an expression.
    was_interrupted: bool,
}

thread_local! {
    /// The statement that this thread is polling.
    static CURRENT_STATEMENT: RefCell<Option<InterruptState>> = const { RefCell::new(None) };
}

/// Ends a poll, also by a panic.
struct PollGuard;

impl PollGuard {
    fn begin(cancel: &CancelHandle, deadline: Option<Instant>) -> PollGuard {
        CURRENT_STATEMENT.set(Some(InterruptState { cancel: cancel.clone(), deadline, was_interrupted: false }));
        PollGuard
    }
}

impl Drop for PollGuard {
    fn drop(&mut self) {
        CURRENT_STATEMENT.set(None);
    }
}

/// Must be called before and during any long work that cannot yield. It also offloads other sessions to another thread.
///
/// # Errors
/// 57014 if the statement that this thread is polling must end. The statement then fails with that interrupt, however
/// the caller handles the error.
pub fn check_interrupt() -> Result<(), Error> {
    quorate_budget::offload_if_long();
    let is_due = CURRENT_STATEMENT.with_borrow_mut(|polled| {
        let Some(InterruptState { cancel, deadline, was_interrupted }) = polled else { return false };
        *was_interrupted |= cancel.is_cancelled() || deadline.is_some_and(|deadline| Instant::now() >= deadline);
        *was_interrupted
    });
    if is_due { Err(Error::new(SqlState::QUERY_CANCELED, "canceling statement")) } else { Ok(()) }
}

/// Cancels the statement that a session is running. Cheap to clone; usable from any thread.
#[derive(Clone, Debug, Default)]
pub struct CancelHandle(Arc<Shared>);

impl CancelHandle {
    /// Makes the running statement, if there is one, end with 57014. A session that runs nothing ignores it.
    pub fn cancel(&self) {
        self.0.cancelled.store(true, Ordering::SeqCst);
        self.0.waker.wake();
    }

    /// Whether a cancel request has come since the statement began.
    pub fn is_cancelled(&self) -> bool {
        self.0.cancelled.load(Ordering::Relaxed)
    }

    /// Does work in a task of its own, in which [`check_interrupt`] fails once this is cancelled.
    pub async fn run_cancellable<F: Future>(self, work: F) -> F::Output {
        let mut work = std::pin::pin!(work);
        std::future::poll_fn(|context| {
            let _poller = PollGuard::begin(&self, None);
            work.as_mut().poll(context)
        })
        .await
    }

    /// Forgets a request that came before a statement began.
    pub fn clear(&self) {
        self.0.cancelled.store(false, Ordering::SeqCst);
    }
}

/// Why a statement was interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interrupt {
    /// A cancel request.
    Cancelled,
    /// `statement_timeout`.
    StatementTimedOut,
    /// `transaction_timeout`.
    TransactionTimedOut,
    /// Its session holds more memory than it may.
    OutOfMemory(quorate_budget::Exhausted),
}

/// The moment at which a statement or a transaction has to end.
pub struct Deadline {
    at: Instant,
    /// The mutex is never locked; it makes streams that hold a deadline `Sync`.
    sleep: Mutex<BoxFuture<'static, ()>>,
}

impl Deadline {
    /// After `timeout` from now.
    pub fn new(timer: &dyn Timer, timeout: Duration) -> Deadline {
        Deadline { at: Instant::now() + timeout, sleep: Mutex::new(timer.sleep(timeout)) }
    }

    fn is_expired(&mut self, context: &mut Context<'_>) -> bool {
        self.sleep.get_mut().as_mut().poll(context).is_ready()
    }
}

/// Runs `work` until it is done, cancelled, or one of the deadlines completes: that of the statement, and that of the
/// transaction.
///
/// `work` is passed pinned, because it is kilobytes large and would otherwise be copied.
pub fn interruptible<F: Future>(
    cancel: &CancelHandle,
    mut statement: Option<&mut Deadline>,
    mut transaction: Option<&mut Deadline>,
    mut work: Pin<&mut F>,
) -> impl Future<Output = Result<F::Output, Interrupt>> {
    let deadlines = [(&statement, Interrupt::StatementTimedOut), (&transaction, Interrupt::TransactionTimedOut)];
    let first = deadlines.into_iter().filter_map(|(deadline, why)| Some((deadline.as_ref()?.at, why)));
    let (deadline, why) = first.min_by_key(|(at, _)| *at).unzip();
    std::future::poll_fn(move |context| {
        let _poller = PollGuard::begin(cancel, deadline);
        let polled = work.as_mut().poll(context);
        if CURRENT_STATEMENT.with_borrow(|polled| polled.as_ref().is_some_and(|polled| polled.was_interrupted)) {
            return Poll::Ready(Err(why.filter(|_| !cancel.is_cancelled()).unwrap_or(Interrupt::Cancelled)));
        }
        if let Poll::Ready(output) = polled {
            return Poll::Ready(Ok(output));
        }
        // Register before checking, or a request between the two would be lost.
        cancel.0.waker.register(context.waker());
        if cancel.is_cancelled() {
            return Poll::Ready(Err(Interrupt::Cancelled));
        }
        if statement.as_mut().is_some_and(|deadline| deadline.is_expired(context)) {
            return Poll::Ready(Err(Interrupt::StatementTimedOut));
        }
        if transaction.as_mut().is_some_and(|deadline| deadline.is_expired(context)) {
            return Poll::Ready(Err(Interrupt::TransactionTimedOut));
        }
        match quorate_budget::admit(0) {
            Ok(()) => Poll::Pending,
            Err(exhausted) => Poll::Ready(Err(Interrupt::OutOfMemory(exhausted))),
        }
    })
}

/// Yields to other tasks and to interrupts, for loops that never wait otherwise.
pub async fn yield_now() {
    let mut yielded = false;
    std::future::poll_fn(move |context| {
        if yielded {
            return Poll::Ready(());
        }
        yielded = true;
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
