//! The [`StateMachine`] trait that elements implement, and its adapter for openraft.
//!
//! Commands and replies are opaque bytes. So is `raft_state`, which records the last applied entry and the membership
//! at that point. A state machine stores `raft_state` in the same batch as the effects of the entries, so that a crash
//! keeps both or neither. The Raft log serves as the state machine's write-ahead log.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::AbortOnPanic;
use crate::codec::{self, AppliedState};
use crate::leadership::Leadership;
use crate::snapshot::OutgoingSnapshots;
use crate::types::{RaftLogId, Replies, StoredMembership, Types};

/// The limit on the bytes of commands in one call of [`StateMachine::apply`].
const APPLY_BYTES_MAX: usize = 4 << 20;

/// A committed entry.
#[derive(Clone, Debug)]
pub struct CommittedEntry {
    /// The entry's position in the log.
    pub index: u64,
    /// The term in which the entry was proposed.
    pub term: u64,
    /// The entry's commands. Empty for Raft's own blank and membership entries.
    pub commands: Vec<Bytes>,
}

/// A failure after which the state machine cannot be trusted. The process aborts, unless the state machine [is
/// abandoned](StateMachine::is_abandoned).
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct StateMachineError(pub String);

/// A replicated, deterministic state machine with its own durable store.
pub trait StateMachine: Send + Sync + 'static {
    /// The `raft_state` of the last batch that the store holds; `None` for an empty store.
    fn raft_state(&self) -> Result<Option<Bytes>, StateMachineError>;
    /// Applies committed entries in order, and stores `raft_state` in the same batch. Returns one list of replies for
    /// each entry, with one reply for each command. It must be deterministic, so it may use neither clocks nor
    /// randomness.
    fn apply(&self, entries: &[CommittedEntry], raft_state: Bytes) -> Result<Vec<Vec<Bytes>>, StateMachineError>;
    /// Makes everything applied durable and returns the `raft_state` that is durable now.
    fn flush(&self) -> Result<Option<Bytes>, StateMachineError>;
    /// Writes a snapshot of the store into the new directory `directory`, and returns the snapshot's `raft_state`.
    fn checkpoint(&self, directory: &Path) -> Result<Bytes, StateMachineError>;
    /// Durably replaces the store with the snapshot in `directory`. May move or delete that directory.
    fn install(&self, directory: &Path) -> Result<(), StateMachineError>;
    /// Called when this element leads in `term`. It has applied every entry of earlier terms, and no command of this
    /// term yet.
    fn became_leader(&self, term: u64);
    /// Called when this element has, or may have, lost its leadership.
    fn lost_leadership(&self);
    /// Called before a leadership transfer. Returns any unreplicated state that the next leader should have.
    fn export_leader_state(&self) -> BoxFuture<'static, Option<Bytes>> {
        Box::pin(std::future::ready(None))
    }
    /// Receives the result of the leader's [`StateMachine::export_leader_state`]. The transfer may still fail.
    fn import_leader_state(&self, state: &[u8]) {
        let _ = state;
    }
    /// Whether this is a witness, which stores only `raft_state`. A witness is given no commands, and neither creates
    /// nor installs snapshots.
    fn is_witness(&self) -> bool {
        false
    }
    /// Whether the state machine has failed without harming the rest of the process. Its owner then shuts down only
    /// this group.
    fn is_abandoned(&self) -> bool {
        false
    }
    /// Whether followers may apply entries up to a heartbeat late. Their readers must then call
    /// [`crate::Group::request_commit_update`].
    fn may_lag(&self) -> bool {
        false
    }
}

/// openraft's handle for a snapshot. The files of a snapshot are created only when a follower needs them.
#[derive(Clone)]
pub enum SnapshotData {
    /// The current contents of the local store.
    Local,
    /// The directory of a snapshot received from the leader.
    Received(PathBuf),
}

/// The last log id that a state machine has flushed, and the membership at that point.
pub(crate) type DurableState = Arc<Mutex<Option<(Option<RaftLogId>, StoredMembership)>>>;

/// Implements openraft's state machine traits for a [`StateMachine`].
#[derive(Clone)]
pub(crate) struct Adapter {
    machine: Arc<dyn StateMachine>,
    leadership: Arc<Leadership>,
    outgoing: Arc<OutgoingSnapshots>,
    applied: Option<RaftLogId>,
    membership: StoredMembership,
    pub durable: DurableState,
    /// Makes the element's shutdown wait until applying has stopped.
    _token: TaskTrackerToken,
}

impl Adapter {
    pub(crate) fn open(
        machine: Arc<dyn StateMachine>,
        leadership: Arc<Leadership>,
        outgoing: Arc<OutgoingSnapshots>,
        token: TaskTrackerToken,
    ) -> Result<Self, io::Error> {
        let (applied, membership) = decode(machine.raft_state().map_err(failed)?)?;
        Ok(Self { machine, leadership, outgoing, applied, membership, durable: DurableState::default(), _token: token })
    }

    fn apply_some(&mut self, some: &mut Vec<EntryResponder<Types>>) -> Result<(), io::Error> {
        let _watch = AbortOnPanic("a state machine panicked");
        let mut entries = Vec::with_capacity(some.len());
        let mut responders = Vec::with_capacity(some.len());
        for (entry, responder) in some.drain(..) {
            let term = entry.log_id.committed_leader_id().term;
            let index = entry.log_id.index;
            assert!(self.applied.is_none_or(|last| last.index + 1 == index), "entries are applied once and in order");
            let commands = match entry.payload {
                EntryPayload::Normal(batch) if !self.machine.is_witness() => batch.commands,
                EntryPayload::Normal(_) | EntryPayload::Blank => Vec::new(),
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    Vec::new()
                }
            };
            self.applied = Some(entry.log_id);
            entries.push(CommittedEntry { index, term, commands });
            responders.push(responder);
        }
        let state = codec::to_bytes(&AppliedState::new(self.applied.as_ref(), &self.membership));
        let replies = self.machine.apply(&entries, state).map_err(failed)?;
        assert_eq!(replies.len(), entries.len(), "the machine answers every entry");
        if let Some(last) = entries.last() {
            self.leadership.applied(last.index, last.term, self.machine.as_ref());
        }
        for (responder, replies) in responders.into_iter().zip(replies) {
            if let Some(responder) = responder {
                responder.send(Replies(replies));
            }
        }
        Ok(())
    }
}

/// Flushes the state machine, and returns its durable state. Blocks.
pub(crate) fn flush(machine: &dyn StateMachine) -> Result<(Option<RaftLogId>, StoredMembership), io::Error> {
    decode(machine.flush().map_err(failed)?)
}

fn local(state: (Option<RaftLogId>, StoredMembership)) -> SnapshotOf<Types, SnapshotData> {
    let (last_log_id, last_membership) = state;
    Snapshot { meta: SnapshotMetaOf::<Types> { last_log_id, last_membership }, snapshot: SnapshotData::Local }
}

impl RaftSnapshotBuilder<Types> for Adapter {
    type SnapshotData = SnapshotData;

    /// Reports the durable state, so that openraft may purge the log up to it. The caller that triggers this has
    /// already flushed.
    async fn build_snapshot(&mut self) -> Result<SnapshotOf<Types, SnapshotData>, io::Error> {
        let durable = self.durable.lock().clone();
        let durable = match durable {
            Some(durable) => durable,
            None => {
                let machine = self.machine.clone();
                quorate_platform::spawn_blocking(move || flush(machine.as_ref())).await??
            }
        };
        Ok(local(durable))
    }
}

impl RaftStateMachine<Types> for Adapter {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<RaftLogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let mut some = Vec::new();
        let mut bytes = 0;
        while let Some(item) = entries.next().await {
            let item = item?;
            // Applying the first entry of a term signals that the leader is ready, so later entries need a separate
            // call.
            let first_of_term = !matches!(item.0.payload, EntryPayload::Normal(_));
            bytes += codec::entry_size(&item.0);
            some.push(item);
            if first_of_term || bytes >= APPLY_BYTES_MAX {
                self.apply_some(&mut some)?;
                bytes = 0;
            }
        }
        if !some.is_empty() {
            self.apply_some(&mut some)?;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        let SnapshotData::Received(directory) = snapshot else {
            // openraft passes `Local` only at a restart, when the store already has that state.
            return Ok(());
        };
        let machine = self.machine.clone();
        let position = codec::to_bytes(&AppliedState::new(meta.last_log_id.as_ref(), &meta.last_membership));
        let install = move || match machine.is_witness() {
            true => machine.apply(&[], position).and_then(|_| machine.flush()).map(drop),
            false => machine.install(&directory),
        };
        quorate_platform::spawn_blocking(install).await?.map_err(failed)?;
        let (applied, membership) = decode(self.machine.raft_state().map_err(failed)?)?;
        if applied < meta.last_log_id {
            return Err(io::Error::other("the copy is older than its leader said"));
        }
        self.applied = applied;
        self.membership = membership;
        if let Some(last) = &self.applied {
            self.leadership.applied(last.index, 0, self.machine.as_ref());
        }
        Ok(())
    }

    /// Returns a lower bound on what a snapshot sent from here will contain. This needs no flush.
    async fn get_current_snapshot(&mut self) -> Result<Option<SnapshotOf<Types, SnapshotData>>, io::Error> {
        if self.applied.is_none() {
            return Ok(None);
        }
        let applied = (self.applied, self.membership.clone());
        Ok(Some(local(self.outgoing.oldest_state().filter(|(last, _)| *last < applied.0).unwrap_or(applied))))
    }
}

pub(crate) fn decode(state: Option<Bytes>) -> Result<(Option<RaftLogId>, StoredMembership), io::Error> {
    match state {
        Some(bytes) => codec::from_bytes::<AppliedState>(&bytes, "applied state")?.into_parts(),
        None => Ok((None, StoredMembership::default())),
    }
}

fn failed(error: StateMachineError) -> io::Error {
    tracing::error!(%error, "a state machine failed");
    io::Error::other(error.0)
}
