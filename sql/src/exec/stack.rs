//! Grows the stack for recursion whose depth the user controls: nested plans and nested routines.

use std::pin::Pin;
use std::task::{Context, Poll};

use crate::parse::depth::with_statement_stack;

/// Runs `step`, a call into a plan's input, and grows the stack first if needed. Plans nest as deeply as their queries.
pub(super) fn with_stack<T>(step: impl FnOnce() -> T) -> T {
    stacker::maybe_grow(256 << 10, 2 << 20, step)
}

/// Polls and drops the future of a plan's input with enough stack. Cancellation drops all nested futures at once.
pub(super) fn poll_with_stack<F: Future + Unpin>(input: F) -> impl Future<Output = F::Output> {
    WithStack(Some(input))
}

struct WithStack<F>(Option<F>);

impl<F: Future + Unpin> Future for WithStack<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let input = self.0.as_mut().expect("only dropping takes the future out");
        with_stack(|| Pin::new(input).poll(context))
    }
}

impl<F> Drop for WithStack<F> {
    fn drop(&mut self) {
        with_stack(|| self.0 = None);
    }
}

/// Polls and drops the future of a routine with enough stack for a whole statement. Polling and dropping both recurse
/// into nested routines.
pub(crate) fn on_growing_stack<F: Future + Unpin>(future: F) -> impl Future<Output = F::Output> {
    OnGrowingStack(Some(future))
}

struct OnGrowingStack<F>(Option<F>);

impl<F: Future + Unpin> Future for OnGrowingStack<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        with_statement_stack(|| {
            let polled = self.0.as_mut().map_or(Poll::Pending, |future| Pin::new(future).poll(context));
            if polled.is_ready() {
                self.0 = None;
            }
            polled
        })
    }
}

impl<F> Drop for OnGrowingStack<F> {
    fn drop(&mut self) {
        if let Some(future) = self.0.take() {
            with_statement_stack(|| drop(future));
        }
    }
}
