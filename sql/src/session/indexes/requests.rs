//! The messages with which a session has other gateways work on a divided index build or verification. They exist from
//! feature level 5 on.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::pass::Role;
use crate::cancel::Timer;
use crate::exec::Build;
use crate::exec::maintenance::index_build::{EntryBatch, TablePart};
use crate::exec::maintenance::verify::{DigestScan, DigestStep};
use crate::storage::Gateways;

/// Well below the time after which a worker drops an idle pass.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    Step {
        /// Identifies the pass.
        id: u64,
        /// Counts its requests. A repeated one must not be served, because the rows in its first response may be lost.
        number: u64,
        /// Only in the first request.
        spec: Option<PassSpec>,
    },
    /// Gives entries to the loader with this id.
    Deliver(u64, EntryBatch),
    /// Keeps the pass with this id from being dropped as idle.
    KeepAlive(u64),
    /// Continues a scan of a verification, at an epoch.
    Digest(u64, DigestScan),
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PassSpec {
    /// Its position is that of the part.
    pub build: Build,
    pub part: TablePart,
    pub role: Role,
    pub runs_max: usize,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Response {
    /// As a [`super::pass::PassStep`], with the slot of each row.
    Worked {
        rows_to_lock: Vec<(u16, Bytes)>,
        rows_done: u64,
        end: Option<Option<Bytes>>,
    },
    /// The pass cannot begin, or has been dropped.
    Unavailable,
    Failed(Vec<u8>),
    Delivered {
        is_full: bool,
    },
    Digested(DigestStep),
    Done,
}

impl Request {
    pub(super) async fn send(self, gateways: &dyn Gateways, gateway: u32) -> Option<Response> {
        postcard::from_bytes(&gateways.request_index_step(gateway, &postcard::to_vec(&self).ok()?).await?).ok()
    }
}

/// A pass at some gateway.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct PassAddress {
    pub gateway: u32,
    id: u64,
}

impl PassAddress {
    /// Returns whether the loader is full. `None` if the entries may not have arrived.
    pub(super) async fn deliver(&self, batch: EntryBatch, gateways: &dyn Gateways) -> Option<bool> {
        match Request::Deliver(self.id, batch).send(gateways, self.gateway).await? {
            Response::Delivered { is_full } => Some(is_full),
            _ => None,
        }
    }
}

/// The session's handle to a pass.
pub(super) struct RemotePass {
    pub address: Arc<PassAddress>,
    requests: u64,
    spec: Option<PassSpec>,
}

impl RemotePass {
    pub(super) async fn step(&mut self, gateways: &dyn Gateways) -> Option<Response> {
        let request = Request::Step { id: self.address.id, number: self.requests, spec: self.spec.take() };
        self.requests += 1;
        request.send(gateways, self.address.gateway).await
    }
}

/// The passes whose handles a session still has.
#[derive(Default)]
pub(super) struct LivePasses(Mutex<Vec<Weak<PassAddress>>>);

impl LivePasses {
    /// A new pass, which begins with its first step.
    pub(super) fn add(&self, gateway: u32, spec: PassSpec) -> RemotePass {
        let address = Arc::new(PassAddress { gateway, id: rand::random() });
        self.0.lock().push(Arc::downgrade(&address));
        RemotePass { address, requests: 0, spec: Some(spec) }
    }

    /// Keeps the passes alive while they get no other request, as when the session waits for a row lock.
    pub(super) async fn keep_alive(&self, gateways: &dyn Gateways, timer: &dyn Timer) -> ! {
        loop {
            timer.sleep(KEEP_ALIVE_INTERVAL).await;
            let mut requests = Vec::new();
            self.0.lock().retain(|pass| {
                let Some(pass) = pass.upgrade() else { return false };
                requests.push(Request::KeepAlive(pass.id).send(gateways, pass.gateway));
                true
            });
            // A gateway that hangs must not delay the next requests to the others.
            futures::future::select(join_all(requests), timer.sleep(KEEP_ALIVE_INTERVAL)).await;
        }
    }
}
