//! Passes requests for steps of index builds, verifications and slot moves to the task that serves them.
//!
//! Steps use the CPU for long, so they must not run on the runtime that receives messages. They also need sessions,
//! which are a layer above this one.

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

/// A request with its tag, and the sender of its response.
pub(crate) type BulkStep = (Bytes, oneshot::Sender<Option<Bytes>>);

/// The queue of one database. A sender waits for each response, so the queue stays short.
pub(crate) struct BulkSteps {
    sender: mpsc::UnboundedSender<BulkStep>,
    receiver: Mutex<Option<mpsc::UnboundedReceiver<BulkStep>>>,
}

impl Default for BulkSteps {
    fn default() -> BulkSteps {
        let (sender, receiver) = mpsc::unbounded_channel();
        BulkSteps { sender, receiver: Mutex::new(Some(receiver)) }
    }
}

impl BulkSteps {
    /// The response to a request; `None` if the database is being closed.
    pub(crate) async fn serve(&self, request: Bytes) -> Option<Bytes> {
        let (respond, response) = oneshot::channel();
        self.sender.send((request, respond)).ok()?;
        response.await.ok()?
    }

    /// The requests, for the first caller.
    pub(crate) fn take_receiver(&self) -> Option<mpsc::UnboundedReceiver<BulkStep>> {
        self.receiver.lock().take()
    }
}
