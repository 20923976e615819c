//! Combines the snapshot requests of all sessions. Each batcher has at most one message in flight, and the next one
//! serves all requests that arrived meanwhile. A request never joins a message that has already left, so its snapshot
//! includes every commit that was acknowledged before the request was made.
//!
//! A session that finds the batcher idle sends the message itself, without a task switch. The batcher's task
//! ([`SnapshotBatcher::serve`]) serves the others.

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::error::TxnError;
use super::link::SetLink;
use super::shared::CoordinatorState;
use crate::clock::Timestamp;
use crate::protocol::{LeaderCheck, LogIndex};

/// The arguments of [`Operation::Snapshot`](crate::protocol::Operation::Snapshot).
#[derive(Clone, Copy, Debug)]
pub(crate) struct SnapshotRequest {
    pub(crate) at: Option<Timestamp>,
    pub(crate) leader_check: LeaderCheck,
}

/// A safe snapshot, and the log index that a replica must have applied to read at it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SnapshotResponse {
    pub(crate) snapshot: Timestamp,
    pub(crate) index: LogIndex,
}

#[derive(Debug, Default)]
pub(crate) struct SnapshotBatcher {
    state: Mutex<State>,
    wake: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// A session is sending, or the batcher's task has been woken to send.
    busy: bool,
    waiting: Vec<Waiter>,
}

#[derive(Debug)]
struct Waiter {
    request: SnapshotRequest,
    sender: oneshot::Sender<Result<SnapshotResponse, TxnError>>,
}

/// The right to send. When dropped, even by cancellation, it passes to the batcher's task if requests are waiting.
struct SendPermit<'a>(&'a SnapshotBatcher);

impl Drop for SendPermit<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        if state.waiting.is_empty() {
            state.busy = false;
        } else {
            self.0.wake.notify_one();
        }
    }
}

impl SnapshotBatcher {
    pub(crate) async fn request(
        &self,
        shared: &CoordinatorState,
        link: &SetLink,
        request: SnapshotRequest,
    ) -> Result<SnapshotResponse, TxnError> {
        let reply = {
            let mut state = self.state.lock();
            if state.busy {
                let (reply, receiver) = oneshot::channel();
                state.waiting.push(Waiter { request, sender: reply });
                Some(receiver)
            } else {
                state.busy = true;
                None
            }
        };
        match reply {
            Some(reply) => {
                quorate_budget::Charge::current().add_requests(1);
                reply.await.unwrap_or(Err(TxnError::Cancelled))
            }
            None => {
                let _permit = SendPermit(self);
                // Box this future. Otherwise every calling future would contain and copy it.
                Box::pin(shared.snapshot(link, request)).await
            }
        }
    }

    /// Serves the requests that arrived while a message was in flight. Runs until it is aborted.
    pub(crate) async fn serve(&self, shared: &CoordinatorState, link: &SetLink) {
        loop {
            self.wake.notified().await;
            loop {
                let waiting = {
                    let mut state = self.state.lock();
                    assert!(state.busy, "the task was woken with the right to send");
                    if state.waiting.is_empty() {
                        state.busy = false;
                        break;
                    }
                    std::mem::take(&mut state.waiting)
                };
                // Request only the highest timestamp: once it is safe to read at, all lower ones are too.
                let at = waiting.iter().filter_map(|w| w.request.at).max();
                let leader_check =
                    waiting.iter().map(|w| w.request.leader_check).fold(LeaderCheck::Skip, LeaderCheck::stricter);
                let granted = shared.snapshot(link, SnapshotRequest { at, leader_check }).await;
                for waiter in waiting {
                    let own = |g: &SnapshotResponse| SnapshotResponse {
                        snapshot: waiter.request.at.unwrap_or(g.snapshot),
                        index: g.index,
                    };
                    // The session may have stopped waiting.
                    let _ = waiter.sender.send(granted.as_ref().map(own).map_err(Clone::clone));
                }
            }
        }
    }
}
