//! Runs uncancellable work in the caller's task. Spawning a task would wake another thread, which costs more than a
//! small request.
//!
//! The owner must poll the future whenever it is woken, or drop it. Like a task, the work stops early only when the
//! runtime shuts down.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::FutureExt;
use futures::future::BoxFuture;

/// A future that continues as a task if it is dropped before completion.
pub(crate) struct RunToCompletion<T: Send + 'static>(Option<BoxFuture<'static, T>>);

impl<T: Send> RunToCompletion<T> {
    pub(crate) fn new(work: BoxFuture<'static, T>) -> Self {
        Self(Some(work))
    }
}

impl<T: Send> Future for RunToCompletion<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let result = ready!(self.0.as_mut().expect("a future is not polled after its end").poll_unpin(context));
        self.0 = None;
        Poll::Ready(result)
    }
}

impl<T: Send> Drop for RunToCompletion<T> {
    fn drop(&mut self) {
        if let Some(work) = self.0.take()
            && let Some(runtime) = quorate_budget::serving_runtime()
        {
            runtime.spawn(work);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_ready_future_completes_inline() {
        assert_eq!(RunToCompletion::new(async { 7 }.boxed()).now_or_never(), Some(7));
    }

    #[tokio::test]
    async fn a_dropped_future_continues_as_a_task() {
        let ((ask, asked), (response, answered)) = (oneshot::channel(), oneshot::channel());
        assert!(RunToCompletion::new(async { response.send(asked.await) }.boxed()).now_or_never().is_none());
        assert_eq!(ask.send(7), Ok(()));
        assert_eq!(answered.await, Ok(Ok(7)));
    }
}
