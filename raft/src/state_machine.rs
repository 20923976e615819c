//! The [`StateMachine`] trait, which the elements of a group implement.
//!
//! Commands and replies are opaque bytes. So is `raft_state`, which records the last applied entry and the membership
//! at that point. A state machine stores `raft_state` in the same batch as the effects of the entries, so that a crash
//! keeps both or neither. The Raft log serves as the state machine's write-ahead log.

use std::path::Path;

use bytes::Bytes;
use futures::future::BoxFuture;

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

/// A failure after which the state machine cannot be trusted, so the process aborts. A state machine whose store is
/// merely damaged continues as a [witness](StateMachine::is_witness) instead.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct StateMachineError(pub String);

/// A replicated, deterministic state machine with its own durable store.
pub trait StateMachine: Send + Sync + 'static {
    /// The `raft_state` of the last batch that the store holds; `None` for an empty store.
    fn raft_state(&self) -> Result<Option<Bytes>, StateMachineError>;
    /// Applies committed entries in order, and stores `raft_state` in the same batch. Returns one list of replies for
    /// each entry, with one reply for each command, or with none from a witness. It must not use clocks or randomness.
    fn apply(&self, entries: &[CommittedEntry], raft_state: Bytes) -> Result<Vec<Vec<Bytes>>, StateMachineError>;
    /// Makes everything applied durable and returns the `raft_state` that is durable now.
    fn flush(&self) -> Result<Option<Bytes>, StateMachineError>;
    /// Writes a snapshot of the store into the new directory `directory`, and returns the snapshot's `raft_state`.
    fn checkpoint(&self, directory: &Path) -> Result<Bytes, StateMachineError>;
    /// Reads all files of a snapshot that this state machine has written, and fails if one is damaged. Blocks.
    fn verify_checkpoint(&self, directory: &Path) -> Result<(), StateMachineError> {
        let _ = directory;
        Ok(())
    }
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
    /// nor installs snapshots. A state machine may become a witness during any call, but never ceases to be one.
    fn is_witness(&self) -> bool {
        false
    }
    /// Whether followers may apply entries up to one heartbeat interval late. Code that reads from a follower must then
    /// call [`crate::Group::request_commit_update`].
    fn may_lag(&self) -> bool {
        false
    }
}
