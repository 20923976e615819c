//! Passes requests for steps of index builds to the task that serves them.
//!
//! Steps use the CPU for long, so they must not run on the runtime that receives messages. They also need sessions,
//! which are a layer above this one.

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

/// A request, and the sender of its response.
pub(crate) type BuildStep = (Bytes, oneshot::Sender<Option<Bytes>>);

/// The queue of one database. Each part of a build has at most one request in it.
pub(crate) struct BuildSteps {
    sender: mpsc::UnboundedSender<BuildStep>,
    receiver: Mutex<Option<mpsc::UnboundedReceiver<BuildStep>>>,
}

impl Default for BuildSteps {
    fn default() -> BuildSteps {
        let (sender, receiver) = mpsc::unbounded_channel();
        BuildSteps { sender, receiver: Mutex::new(Some(receiver)) }
    }
}

impl BuildSteps {
    /// The response to a request; `None` if the database is being closed.
    pub(crate) async fn serve(&self, request: Bytes) -> Option<Bytes> {
        let (respond, response) = oneshot::channel();
        self.sender.send((request, respond)).ok()?;
        response.await.ok()?
    }

    /// The requests, for the first caller.
    pub(crate) fn take_receiver(&self) -> Option<mpsc::UnboundedReceiver<BuildStep>> {
        self.receiver.lock().take()
    }
}
