//! Tracks whether an element is in use, so that an idle one can tick less often, and counts requests by gateway.
//!
//! A request is recorded before it is served, so an idle element wakes up before the request can depend on a timer.

use std::sync::atomic::{AtomicU8, Ordering};

use parking_lot::Mutex;
use quorate_txn::protocol::{EpochOperation, Operation, Sender};
use tokio::sync::Notify;

use super::affinity::Requests;

/// The number of ticks for which a request keeps the element active. They outlast the time for which a global read
/// snapshot blocks writers, which send no requests meanwhile.
const ACTIVE_TICKS: u8 = 4;

/// Heartbeats and epoch polls arrive all the time and depend on no timer, so they do not count as activity.
pub(crate) fn is_periodic(operation: &Operation) -> bool {
    match operation {
        Operation::Epochs(operation) => **operation == EpochOperation::Status,
        other => *other == Operation::Heartbeat,
    }
}

/// Recent activity: written by requests, polled by one task.
#[derive(Default)]
pub(crate) struct Activity {
    ticks_left: AtomicU8,
    woken: Notify,
    requests: Mutex<Requests>,
}

impl Activity {
    /// Records a request.
    pub(crate) fn note(&self, operation: &Operation) {
        if !is_periodic(operation) && self.ticks_left.swap(ACTIVE_TICKS, Ordering::AcqRel) == 0 {
            self.woken.notify_one();
        }
    }

    /// Counts a request for its sender.
    pub(crate) fn count(&self, sender: &Sender) {
        if let Sender::Gateway(status) = sender {
            *self.requests.lock().entry(status.gateway.instance()).or_default() += 1;
        }
    }

    /// Returns and resets the request counts.
    pub(crate) fn take_requests(&self) -> Requests {
        std::mem::take(&mut self.requests.lock())
    }

    /// Whether there was a recent request. Each call uses up one tick.
    pub(crate) fn consume_tick(&self) -> bool {
        self.ticks_left.try_update(Ordering::AcqRel, Ordering::Acquire, |left| left.checked_sub(1)).is_ok()
    }

    /// Completes when there is a recent request.
    pub(crate) async fn await_request(&self) {
        while self.ticks_left.load(Ordering::Acquire) == 0 {
            self.woken.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn an_idle_element_is_woken_by_a_request_but_not_by_a_heartbeat() {
        let (activity, request) = (Activity::default(), Operation::Freeze { first: true });
        activity.note(&request);
        assert!((0..ACTIVE_TICKS).all(|_| activity.consume_tick()) && !activity.consume_tick());
        let mut noted = pin!(activity.await_request());
        activity.note(&Operation::Heartbeat);
        assert!(poll!(&mut noted).is_pending());
        activity.note(&request);
        assert!(poll!(&mut noted).is_ready());
    }
}
