//! Runs openraft's storage test suite against this crate's log and state machine adapter.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _};
use openraft::entry::RaftEntry as _;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::{OptionalSend, StorageError};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio_util::task::TaskTracker;

use crate::codec;
use crate::leadership::Leadership;
use crate::log::{GroupLog, LogOptions, LogStore};
use crate::machine::{Adapter, SnapshotData};
use crate::snapshot::OutgoingSnapshots;
use crate::state_machine::{CommittedEntry, StateMachine, StateMachineError};
use crate::types::{GroupId, RaftEntry, RaftLogId, StoredMembership, Types};

/// A state machine that stores only its `raft_state`.
#[derive(Default)]
struct EmptyMachine {
    state: Mutex<Option<Bytes>>,
}

impl StateMachine for EmptyMachine {
    fn raft_state(&self) -> Result<Option<Bytes>, StateMachineError> {
        Ok(self.state.lock().clone())
    }

    fn apply(&self, entries: &[CommittedEntry], raft_state: Bytes) -> Result<Vec<Vec<Bytes>>, StateMachineError> {
        *self.state.lock() = Some(raft_state);
        Ok(entries.iter().map(|e| vec![Bytes::new(); e.commands.len()]).collect())
    }

    fn flush(&self) -> Result<Option<Bytes>, StateMachineError> {
        self.raft_state()
    }

    fn checkpoint(&self, directory: &Path) -> Result<Bytes, StateMachineError> {
        let state = self.state.lock().clone().ok_or_else(|| StateMachineError("nothing to copy".into()))?;
        let write = std::fs::create_dir(directory).and_then(|()| std::fs::write(directory.join("state"), &state));
        write.map(|()| state).map_err(|e| StateMachineError(e.to_string()))
    }

    fn install(&self, directory: &Path) -> Result<(), StateMachineError> {
        let state = std::fs::read(directory.join("state")).map_err(|e| StateMachineError(e.to_string()))?;
        *self.state.lock() = Some(state.into());
        Ok(())
    }

    fn became_leader(&self, _term: u64) {}

    fn lost_leadership(&self) {}
}

/// Wraps the adapter, and copies each snapshot's files as the network layer would.
#[derive(Clone)]
struct SnapshotCopyingAdapter {
    adapter: Adapter,
    machine: Arc<EmptyMachine>,
    directory: PathBuf,
}

impl SnapshotCopyingAdapter {
    fn copy_snapshot(
        &self,
        snapshot: SnapshotOf<Types, SnapshotData>,
    ) -> Result<SnapshotOf<Types, SnapshotData>, io::Error> {
        let directory = self.directory.join(uuid::Uuid::new_v4().to_string());
        self.machine.checkpoint(&directory).map_err(|e| io::Error::other(e.0))?;
        Ok(SnapshotOf::<Types, SnapshotData> { meta: snapshot.meta, snapshot: SnapshotData::Received(directory) })
    }
}

impl RaftSnapshotBuilder<Types> for SnapshotCopyingAdapter {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<Types, SnapshotData>, io::Error> {
        let snapshot = self.adapter.build_snapshot().await?;
        if snapshot.meta.last_log_id.is_none() {
            return Ok(snapshot);
        }
        self.copy_snapshot(snapshot)
    }
}

impl RaftStateMachine<Types> for SnapshotCopyingAdapter {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<RaftLogId>, StoredMembership), io::Error> {
        self.adapter.applied_state().await
    }

    /// The suite skips indexes, which Raft never does and the adapter refuses. Blank entries fill the gaps.
    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let (mut filled, mut last) = (Vec::new(), self.adapter.applied_state().await?.0);
        while let Some((entry, responder)) = entries.try_next().await? {
            if let Some(last) = last.replace(entry.log_id) {
                let blank = |index| RaftEntry::new_blank(codec::log_id(last.committed_leader_id().term, index));
                filled.extend((last.index + 1..entry.log_id.index).map(|index| Ok((blank(index), None))));
            }
            filled.push(Ok((entry, responder)));
        }
        self.adapter.apply(futures::stream::iter(filled)).await
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<Types>, data: SnapshotData) -> Result<(), io::Error> {
        self.adapter.install_snapshot(meta, data).await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<SnapshotOf<Types, SnapshotData>>, io::Error> {
        let snapshot = self.adapter.get_current_snapshot().await?;
        snapshot.map(|s| self.copy_snapshot(s)).transpose()
    }
}

struct Builder;

impl StoreBuilder<Types, GroupLog, SnapshotCopyingAdapter, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, GroupLog, SnapshotCopyingAdapter), StorageError<Types>> {
        let directory = tempfile::tempdir().unwrap();
        let store = LogStore::open(&directory.path().join("log"), LogOptions::default()).unwrap();
        let log = store.group(GroupId { database: 1, set: 1 }).unwrap();
        let machine = Arc::new(EmptyMachine::default());
        let leadership = Arc::new(Leadership::new(0, log.clone(), 0));
        let token = TaskTracker::new().token();
        let adapter =
            Adapter::open(machine.clone(), leadership, Arc::new(OutgoingSnapshots::default()), token).unwrap();
        let copying = SnapshotCopyingAdapter { adapter, machine, directory: directory.path().to_owned() };
        Ok((directory, log, copying))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn passes_openrafts_suite() {
    Suite::test_all(Builder).await.unwrap();
}
