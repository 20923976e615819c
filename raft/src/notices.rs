//! When a follower is told that entries are committed.
//!
//! openraft follows every commit with an append without entries to each follower: half of all its messages, each of which wakes a thread at both
//! ends. Nobody waits for most of them, and the next append or heartbeat says the same. So a notice is kept back until a reader beside the follower
//! needs it ([`crate::Group::tell_committed`]).
//!
//! This decides only when a follower applies, never what: to Raft, a notice that is kept back is a message that is late or lost.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Context;

use futures::task::AtomicWaker;
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;

use crate::types::{InstanceId, Types};

/// What the readers of one group wait for, by instance.
#[derive(Default)]
pub(crate) struct Demands(Mutex<HashMap<InstanceId, Arc<Demand>>>);

impl Demands {
    pub(crate) fn of(&self, instance: InstanceId) -> Arc<Demand> {
        self.0.lock().entry(instance).or_default().clone()
    }
}

/// Up to which entry one follower has to hear of commits without delay.
#[derive(Default)]
pub(crate) struct Demand {
    index: AtomicU64,
    /// Of the stream that keeps a notice back.
    sender: AtomicWaker,
}

impl Demand {
    pub(crate) fn raise(&self, index: u64) {
        if self.index.fetch_max(index, Ordering::SeqCst) < index {
            self.sender.wake();
        }
    }
}

/// Stands in one stream of appends.
pub(crate) struct Notices {
    demand: Arc<Demand>,
    /// The commit that was sent last. Before the first, nothing is kept back: heartbeats and probes are streams of one request.
    told: Option<u64>,
    kept: Option<AppendEntriesRequest<Types>>,
}

impl Notices {
    pub(crate) fn new(demand: Arc<Demand>) -> Self {
        Self { demand, told: None, kept: None }
    }

    /// The request, if it is to be sent now. It says all that an earlier notice did.
    pub(crate) fn admit(&mut self, request: AppendEntriesRequest<Types>) -> Option<AppendEntriesRequest<Types>> {
        // Elections and changes of membership wait until followers have applied their entries.
        if let Some(entry) = request.entries.iter().rfind(|entry| !matches!(entry.payload, EntryPayload::Normal(_))) {
            self.demand.index.fetch_max(entry.log_id.index, Ordering::SeqCst);
        }
        let waits = request.entries.is_empty() && self.told.is_some();
        self.kept = Some(request);
        if waits { None } else { self.release() }
    }

    /// The notice that was kept back, if it is needed by now; else the task is woken when it is.
    pub(crate) fn needed(&mut self, context: &Context<'_>) -> Option<AppendEntriesRequest<Types>> {
        self.kept.as_ref()?;
        self.demand.sender.register(context.waker());
        if self.told < Some(self.demand.index.load(Ordering::SeqCst)) { self.release() } else { None }
    }

    /// The notice that was kept back, needed or not.
    pub(crate) fn release(&mut self) -> Option<AppendEntriesRequest<Types>> {
        let request = self.kept.take()?;
        self.told = request.leader_commit.as_ref().map(|id| id.index);
        Some(request)
    }
}
