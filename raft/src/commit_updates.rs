//! Decides when the leader sends its commit index to a follower.
//!
//! After every commit, openraft sends each follower a *commit update*: an append without entries. These are half of all
//! messages, and each wakes a thread at both ends. Most are not needed, because the next append or heartbeat carries
//! the same index. So an update is deferred until a reader on the follower's instance needs it (see
//! [`crate::Group::request_commit_update`]).
//!
//! If a follower has no readers, even appends carry a new commit index only occasionally. The follower then applies
//! many small entries in one batch, which is much cheaper.
//!
//! This affects only when a follower applies entries, never which ones. To Raft, a deferred update is a late or lost
//! message.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Context;

use futures::task::AtomicWaker;
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;

use crate::codec::entry_size;
use crate::types::{InstanceId, RaftLogId, Types};

/// A follower without readers gets a new commit index after this many entries or bytes. The limits keep its backlog
/// small, in case a reader appears.
const BATCHED_ENTRIES_MAX: u64 = 16;
const BATCHED_BYTES_MAX: usize = 32 << 10;
/// After a reader has used a follower, this many appends carry the current commit index.
const EAGER_APPENDS: u32 = 64;

/// The commit updates that the readers of one group have requested, by instance.
#[derive(Default)]
pub(crate) struct CommitUpdateRequests(Mutex<HashMap<InstanceId, Arc<CommitUpdateRequest>>>);

impl CommitUpdateRequests {
    pub(crate) fn for_instance(&self, instance: InstanceId) -> Arc<CommitUpdateRequest> {
        self.0.lock().entry(instance).or_default().clone()
    }
}

/// The index up to which one follower must receive commit updates without delay.
#[derive(Default)]
pub(crate) struct CommitUpdateRequest {
    index: AtomicU64,
    /// Whether a reader has used the follower since the last append.
    has_reader: AtomicBool,
    /// Wakes the append stream that holds a deferred update.
    stream_waker: AtomicWaker,
}

impl CommitUpdateRequest {
    pub(crate) fn note_reader(&self) {
        self.has_reader.store(true, Ordering::Relaxed);
    }

    pub(crate) fn raise(&self, index: u64) {
        self.note_reader();
        if self.index.fetch_max(index, Ordering::SeqCst) < index {
            self.stream_waker.wake();
        }
    }
}

/// Defers the commit updates in one stream of appends.
pub(crate) struct CommitUpdates {
    request: Arc<CommitUpdateRequest>,
    /// The last commit index sent. A stream's first request is never deferred, because a heartbeat or a probe is a
    /// stream of one request.
    sent_commit: Option<RaftLogId>,
    /// The size of the entries sent since `sent_commit` was sent.
    bytes: usize,
    deferred: Option<AppendEntriesRequest<Types>>,
    /// How many more appends must carry the current commit index. `None` means every append, because with read leases,
    /// readers use the follower without telling the leader.
    eager_appends_left: Option<u32>,
}

impl CommitUpdates {
    pub(crate) fn new(commit_request: Arc<CommitUpdateRequest>, has_leases: bool) -> Self {
        Self {
            request: commit_request,
            sent_commit: None,
            bytes: 0,
            deferred: None,
            eager_appends_left: (!has_leases).then_some(0),
        }
    }

    /// Returns the append to send now, if any. `request` supersedes an update that was deferred earlier.
    pub(crate) fn filter(&mut self, request: AppendEntriesRequest<Types>) -> Option<AppendEntriesRequest<Types>> {
        // Elections and membership changes wait until the followers have applied their entries, so never defer the
        // commit update for a blank or membership entry.
        if let Some(entry) = request.entries.iter().rfind(|entry| !matches!(entry.payload, EntryPayload::Normal(_))) {
            self.request.index.fetch_max(entry.log_id.index, Ordering::SeqCst);
        }
        if let Some(last) = request.entries.last()
            && self.defers_commit(&request)
        {
            // This append goes out with the old commit index. Create a deferred update for the new index, because
            // openraft sends no update if these entries are already committed.
            self.deferred =
                Some(AppendEntriesRequest { prev_log_id: Some(last.log_id), entries: Vec::new(), ..request });
            return Some(AppendEntriesRequest { leader_commit: self.sent_commit, ..request });
        }
        let is_deferred = request.entries.is_empty() && self.sent_commit.is_some();
        self.deferred = Some(request);
        if is_deferred { None } else { self.release() }
    }

    /// Counts an append, and returns whether it should be sent with the old commit index.
    fn defers_commit(&mut self, request: &AppendEntriesRequest<Types>) -> bool {
        let has_reader = self.request.has_reader.swap(false, Ordering::Relaxed);
        self.eager_appends_left =
            self.eager_appends_left.map(|left| if has_reader { EAGER_APPENDS } else { left.saturating_sub(1) });
        self.bytes += request.entries.iter().map(entry_size).sum::<usize>();
        let lags_little = self
            .sent_commit
            .zip(request.leader_commit)
            .is_some_and(|(sent, now)| now.index < sent.index + BATCHED_ENTRIES_MAX);
        self.eager_appends_left == Some(0) && lags_little && self.bytes < BATCHED_BYTES_MAX && !self.is_reader_waiting()
    }

    fn is_reader_waiting(&self) -> bool {
        self.sent_commit.is_none_or(|sent| sent.index < self.request.index.load(Ordering::SeqCst))
    }

    /// Returns the deferred update if a reader needs it. Otherwise the task is woken when a reader does.
    pub(crate) fn poll_needed(&mut self, context: &Context<'_>) -> Option<AppendEntriesRequest<Types>> {
        self.deferred.as_ref()?;
        self.request.stream_waker.register(context.waker());
        if self.is_reader_waiting() { self.release() } else { None }
    }

    /// Returns the deferred update, whether or not a reader needs it.
    pub(crate) fn release(&mut self) -> Option<AppendEntriesRequest<Types>> {
        let request = self.deferred.take()?;
        (self.sent_commit, self.bytes) = (request.leader_commit, 0);
        Some(request)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;
    use std::task::Waker;

    use openraft::vote::RaftLeaderIdExt;

    use super::*;
    use crate::types::{Batch, LeaderId, RaftEntry, RaftVote};

    /// Sends entries of `bytes` bytes, each after the previous one is committed. Returns the commit indexes that the
    /// follower receives.
    fn send(updates: &mut CommitUpdates, indexes: RangeInclusive<u64>, bytes: usize) -> Vec<u64> {
        let id = |index| RaftLogId::new(LeaderId::new_committed(1, 1), index);
        let requests = indexes.map(|index| AppendEntriesRequest::<Types> {
            vote: RaftVote::new_committed(1, 1),
            prev_log_id: Some(id(index - 1)),
            entries: vec![RaftEntry {
                log_id: id(index),
                payload: EntryPayload::Normal(Batch { commands: vec![vec![0; bytes].into()] }),
            }],
            leader_commit: Some(id(index - 1)),
        });
        let sent = requests.map(|request| updates.filter(request).expect("entries are never deferred"));
        let mut received: Vec<u64> = sent.filter_map(|request| Some(request.leader_commit?.index)).collect();
        received.dedup();
        received
    }

    #[test]
    fn commit_updates_are_batched_only_for_small_entries_without_leases() {
        assert_eq!(send(&mut CommitUpdates::new(Arc::default(), false), 1..=40, 100), [0, 16, 32]);
        assert_eq!(send(&mut CommitUpdates::new(Arc::default(), false), 1..=3, BATCHED_BYTES_MAX), [0, 1, 2]);
        assert_eq!(send(&mut CommitUpdates::new(Arc::default(), true), 1..=3, 100), [0, 1, 2]);
    }

    #[test]
    fn a_reader_releases_the_deferred_commit_update_and_pauses_batching() {
        let (commit_request, context) = (Arc::<CommitUpdateRequest>::default(), Context::from_waker(Waker::noop()));
        let mut updates = CommitUpdates::new(commit_request.clone(), false);
        assert_eq!(send(&mut updates, 1..=5, 100), [0]);
        assert!(updates.poll_needed(&context).is_none());
        commit_request.raise(3);
        let update = updates.poll_needed(&context).expect("a commit update");
        assert_eq!([update.prev_log_id, update.leader_commit].map(|id| id.map(|id| id.index)), [Some(5), Some(4)]);
        assert_eq!(send(&mut updates, 6..=90, 100), (5..=68).chain([84]).collect::<Vec<_>>());
    }
}
