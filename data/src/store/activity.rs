//! Whether an element is in use, so that one which is not need not look at its timers all the time; and by whom.
//!
//! A request is noted before it is served: whoever has found none and then waits is woken before anything can begin to wait for a timer.

use std::sync::atomic::{AtomicU8, Ordering};

use parking_lot::Mutex;
use quorate_txn::protocol::{EpochOperation, Operation, Sender};
use tokio::sync::Notify;

use super::affinity::Requests;

/// For so many looks a request counts: together longer than a cut lets writers wait, who ask nothing more meanwhile.
const LOOKS: u8 = 4;

/// Signs of life, and the question whether an epoch is due, come all the time, and wait for nothing.
pub(crate) fn is_regular(operation: &Operation) -> bool {
    match operation {
        Operation::Epochs(operation) => **operation == EpochOperation::Look,
        other => *other == Operation::Heartbeat,
    }
}

/// Requests note themselves in it, and one task looks.
#[derive(Default)]
pub(crate) struct Activity {
    looks_left: AtomicU8,
    news: Notify,
    requests: Mutex<Requests>,
}

impl Activity {
    /// Takes note of a request.
    pub(crate) fn note(&self, operation: &Operation) {
        if !is_regular(operation) && self.looks_left.swap(LOOKS, Ordering::AcqRel) == 0 {
            self.news.notify_one();
        }
    }

    /// Counts a request for its sender.
    pub(crate) fn count(&self, sender: &Sender) {
        if let Sender::Gateway(status) = sender {
            *self.requests.lock().entry(status.gateway.instance()).or_default() += 1;
        }
    }

    /// Those that were counted since the last call.
    pub(crate) fn take_requests(&self) -> Requests {
        std::mem::take(&mut self.requests.lock())
    }

    /// Whether there was a request lately.
    pub(crate) fn look(&self) -> bool {
        self.looks_left.fetch_update(Ordering::AcqRel, Ordering::Acquire, |left| left.checked_sub(1)).is_ok()
    }

    /// Completes when a look would find one.
    pub(crate) async fn noted(&self) {
        while self.looks_left.load(Ordering::Acquire) == 0 {
            self.news.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn a_resting_element_is_woken_by_a_new_request_alone() {
        let (activity, request) = (Activity::default(), Operation::Freeze { first: true });
        activity.note(&request);
        assert!((0..LOOKS).all(|_| activity.look()) && !activity.look());
        let mut noted = pin!(activity.noted());
        activity.note(&Operation::Heartbeat);
        assert!(poll!(&mut noted).is_pending());
        activity.note(&request);
        assert!(poll!(&mut noted).is_ready());
    }
}
