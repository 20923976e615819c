//! Adapts a [`StateMachine`] to openraft's traits for applying entries and handling snapshots.
//!
//! Entries are applied exactly once and in order, and a leader's state machine learns that it leads before any proposer
//! of that term gets a reply.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::codec::{self, AppliedState, EncodedVote};
use crate::fatal::AbortOnPanic;
use crate::leadership::Leadership;
use crate::snapshot::OutgoingSnapshots;
use crate::state_machine::{CommittedEntry, StateMachine, StateMachineError};
use crate::types::{RaftLogId, Replies, StoredMembership, Types};

/// The limit on the bytes of commands in one call of [`StateMachine::apply`].
const APPLY_BYTES_MAX: usize = 4 << 20;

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
        let (applied, membership) = decode(machine.raft_state().map_err(log_machine_error)?)?;
        Ok(Self { machine, leadership, outgoing, applied, membership, durable: DurableState::default(), _token: token })
    }

    // `bench/instructions` finds this function by its name.
    fn apply_some(&mut self, pending: &mut Vec<EntryResponder<Types>>) -> Result<(), io::Error> {
        let _abort_on_panic = AbortOnPanic("a state machine panicked");
        let mut entries = Vec::with_capacity(pending.len());
        let mut responders = Vec::with_capacity(pending.len());
        for (entry, responder) in pending.drain(..) {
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
        let replies = self.machine.apply(&entries, state).map_err(log_machine_error)?;
        assert_eq!(replies.len(), entries.len(), "the machine answers every entry");
        if let Some(last) = entries.last() {
            self.leadership.record_applied(last.index, last.term, self.machine.as_ref());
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
    decode(machine.flush().map_err(log_machine_error)?)
}

fn local_snapshot(state: (Option<RaftLogId>, StoredMembership)) -> SnapshotOf<Types, SnapshotData> {
    let (last_log_id, last_membership) = state;
    Snapshot { meta: SnapshotMetaOf::<Types> { last_log_id, last_membership }, snapshot: SnapshotData::Local }
}

impl RaftSnapshotBuilder<Types> for Adapter {
    type SnapshotData = SnapshotData;

    /// Reports the durable state, so that openraft may purge the log up to it. `Group::flush_and_purge` has already
    /// flushed the state machine.
    async fn build_snapshot(&mut self) -> Result<SnapshotOf<Types, SnapshotData>, io::Error> {
        let durable = self.durable.lock().clone();
        let durable = match durable {
            Some(durable) => durable,
            None => {
                let machine = self.machine.clone();
                quorate_platform::spawn_blocking(move || flush(machine.as_ref())).await??
            }
        };
        Ok(local_snapshot(durable))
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
        let mut pending = Vec::new();
        let mut bytes = 0;
        while let Some(item) = entries.next().await {
            let item = item?;
            // Applying the first entry of a term triggers `became_leader`, which must precede any command of that term.
            // So a blank or membership entry ends its batch.
            let first_of_term = !matches!(item.0.payload, EntryPayload::Normal(_));
            bytes += codec::entry_size(&item.0);
            pending.push(item);
            if first_of_term || bytes >= APPLY_BYTES_MAX {
                self.apply_some(&mut pending)?;
                bytes = 0;
            }
        }
        if !pending.is_empty() {
            self.apply_some(&mut pending)?;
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
        let install = move || {
            let installed = if machine.is_witness() { Ok(()) } else { machine.install(&directory) };
            // A damaged snapshot makes a witness of its receiver.
            if machine.is_witness() {
                machine.apply(&[], position).and_then(|_| machine.flush()).map(drop)
            } else {
                installed
            }
        };
        quorate_platform::spawn_blocking(install).await?.map_err(log_machine_error)?;
        let (applied, membership) = decode(self.machine.raft_state().map_err(log_machine_error)?)?;
        if applied < meta.last_log_id {
            return Err(io::Error::other("the copy is older than its leader said"));
        }
        self.applied = applied;
        self.membership = membership;
        if let Some(last) = &self.applied {
            self.leadership.record_applied(last.index, 0, self.machine.as_ref());
        }
        Ok(())
    }

    /// Returns a lower bound on the last log id of any snapshot that this element will send. This needs no flush.
    async fn get_current_snapshot(&mut self) -> Result<Option<SnapshotOf<Types, SnapshotData>>, io::Error> {
        if self.applied.is_none() {
            return Ok(None);
        }
        let applied = (self.applied, self.membership.clone());
        Ok(Some(local_snapshot(self.outgoing.oldest_state().filter(|(last, _)| *last < applied.0).unwrap_or(applied))))
    }
}

pub(crate) fn decode(state: Option<Bytes>) -> Result<(Option<RaftLogId>, StoredMembership), io::Error> {
    match state {
        Some(bytes) => codec::from_bytes::<AppliedState>(&bytes, "applied state")?.into_parts(),
        None => Ok((None, StoredMembership::default())),
    }
}

fn log_machine_error(error: StateMachineError) -> io::Error {
    tracing::error!(%error, "a state machine failed");
    io::Error::other(error.0)
}

/// Describes a received snapshot for openraft to install.
pub(crate) fn received_snapshot(
    vote: &EncodedVote,
    directory: PathBuf,
    state: Bytes,
) -> Result<SnapshotOf<Types, SnapshotData>, io::Error> {
    let (last_log_id, last_membership) = decode(Some(state))?;
    if last_log_id.as_ref().is_some_and(|id| id.committed_leader_id().term > vote.term) {
        return Err(io::Error::other("the copy holds entries of a later term than its sender's"));
    }
    let meta = SnapshotMetaOf::<Types> { last_log_id, last_membership };
    Ok(Snapshot { meta, snapshot: SnapshotData::Received(directory) })
}
