//! [`GroupLog`], which implements openraft's log traits for one group on top of the shared store.
//!
//! The simulation checks Raft's safety properties against the trace events of this module and of the store.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use futures::Stream;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, LogState, OptionalSend};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::store::{LogStore, committed_key, entry_key, purged_key, vote_key};
use super::writer::{Operation, Priority};
use crate::codec::{self, EncodedLogId, EncodedVote};
use crate::types::{ElementId, GroupId, RaftEntry, RaftLogId, RaftVote, Types};

/// The limit on the bytes that one read for replication or applying returns. The last entry may exceed it.
const READ_BYTES_MAX: usize = 1 << 20;

/// An append also stores the commit index once per this many bytes of entries. That bounds the memory at startup:
/// openraft replays the log up to the stored index in small steps, but reads all later entries at once.
const COMMIT_INDEX_INTERVAL_BYTES: usize = 1 << 20;

/// The number of entries that one step of a purge deletes. An append waits for at most one step.
pub(super) const PURGE_STEP: u64 = 1024;

/// The state that all handles of one group's log share.
pub(super) struct GroupState {
    tail: Mutex<Tail>,
    /// Locked separately from the tail, because quorum checks read it constantly.
    vote: Mutex<Vote>,
}

struct Vote {
    issued: Option<EncodedVote>,
    /// A promise for a read lease: saving a vote for another candidate or term waits until this time.
    promised_until: Option<Instant>,
}

impl Vote {
    fn is_for(&self, (leader, term): (ElementId, u64)) -> bool {
        self.issued.is_some_and(|vote| (vote.leader, vote.term) == (leader, term))
    }
}

/// The bounds of a group's log, and a cache of its newest entries.
struct Tail {
    purged: Option<RaftLogId>,
    /// The index of the first entry. In an empty log, the index that the first entry will have.
    first: u64,
    last: Option<RaftLogId>,
    /// Consecutive entries that end at `last`, with their encoded sizes. Always includes every unflushed entry.
    entries: VecDeque<(RaftEntry, usize)>,
    bytes: usize,
    /// The index up to which entries are on disk.
    flushed: Option<u64>,
    committed: Option<RaftLogId>,
    /// The bytes appended since `committed` was last stored.
    bytes_since_commit_saved: usize,
}

impl Tail {
    fn first_cached(&self) -> Option<u64> {
        self.entries.front().map(|(e, _)| e.log_id.index)
    }

    /// Evicts flushed entries until the cache has at most `bytes_max` bytes.
    fn shrink(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max
            && let Some((entry, size)) = self.entries.front()
            && Some(entry.log_id.index) <= self.flushed
        {
            self.bytes -= size;
            self.entries.pop_front();
        }
    }

    /// Asserts the invariants that are cheap enough to check after every change. [`GroupState::check`] has the others.
    fn check(&self) {
        if let (Some((first, _)), Some(last)) = (self.entries.front(), &self.last) {
            assert_eq!(
                first.log_id.index + self.entries.len() as u64,
                last.index + 1,
                "the cached tail ends at the last entry, without holes"
            );
        }
        assert!(self.purged <= self.last, "nothing is purged beyond the last entry");
        assert!(self.purged.as_ref().is_none_or(|id| id.index < self.first), "purged entries are not in the log");
    }
}

impl GroupState {
    pub(super) fn purged_index(&self) -> Option<u64> {
        self.tail.lock().purged.as_ref().map(|id| id.index)
    }

    /// Asserts the invariants of one group's log. See [`LogStore::check`].
    pub(super) fn check(&self, store: &LogStore, id: GroupId) {
        // Purges and truncations update the tail before they delete. So while the tail is locked, no entry from
        // `tail.first` to `tail.last` is deleted.
        let tail = self.tail.lock();
        tail.check();
        let last = tail.last.as_ref().map(|last| last.index);
        assert!(tail.flushed <= last, "{id}: only entries in the log count as flushed");
        let first_unflushed = tail.flushed.map_or(0, |index| index + 1).max(tail.first);
        let first_cached = tail.first_cached().or(last.map(|index| index + 1));
        assert!(first_cached <= Some(first_unflushed), "{id}: every unflushed entry is cached");
        assert_eq!(tail.bytes, tail.entries.iter().map(|(_, size)| size).sum::<usize>(), "{id}: the cache's size");

        let cached = || tail.entries.iter().map(|(entry, _)| &entry.log_id);
        assert!(cached().is_sorted_by(|a, b| a.index + 1 == b.index), "{id}: the cached entries are consecutive");
        assert!(tail.purged.iter().chain(cached()).map(term_of).is_sorted(), "{id}: terms never decrease");
        if let (Some(vote), Some(newest)) = (self.vote.lock().issued, cached().next_back()) {
            assert!(term_of(newest) <= vote.term, "{id}: no appended entry has a later term than the vote");
        }

        // Read only the first and the last flushed entry, which bounds the cost. Every ordinary read detects holes
        // between them.
        let Some(flushed) = tail.flushed.filter(|flushed| *flushed >= tail.first) else { return };
        for index in [tail.first, flushed] {
            let stored = store.read(id, index, index + 1, 0);
            // A damaged file is no broken invariant.
            if stored.is_err() && store.is_damaged() {
                return;
            }
            let Ok([stored]) = stored.as_deref() else { panic!("{id}: entry {index} is not on disk: {stored:?}") };
            let cached = tail.entries.iter().find(|(entry, _)| entry.log_id.index == index);
            assert!(cached.is_none_or(|(entry, _)| entry == stored), "{id}: entry {index} differs from its cache");
        }
    }

    pub(super) fn new(
        promised_vote: Option<(EncodedVote, Instant)>,
        purged: Option<RaftLogId>,
        last: Option<RaftLogId>,
        committed: Option<RaftLogId>,
    ) -> Self {
        let last = last.max(purged);
        let flushed = last.as_ref().map(|id| id.index);
        let first = purged.as_ref().map_or(0, |id| id.index + 1);
        let tail = Tail {
            purged,
            first,
            last,
            entries: VecDeque::new(),
            bytes: 0,
            flushed,
            committed,
            bytes_since_commit_saved: 0,
        };
        let (issued, promised_until) = promised_vote.unzip();
        Self { tail: Mutex::new(tail), vote: Mutex::new(Vote { issued, promised_until }) }
    }
}

/// A handle to the log of one group. Clones share the same state.
#[derive(Clone)]
pub struct GroupLog {
    store: Arc<LogStore>,
    id: GroupId,
    state: Arc<GroupState>,
}

impl GroupLog {
    pub(super) fn new(store: Arc<LogStore>, id: GroupId, state: Arc<GroupState>) -> Self {
        Self { store, id, state }
    }

    #[cfg(test)]
    pub(super) fn store(&self) -> &LogStore {
        &self.store
    }

    /// The index of the last entry.
    pub fn last_index(&self) -> Option<u64> {
        self.state.tail.lock().last.as_ref().map(|id| id.index)
    }

    /// The term and index of the last entry. Of two logs of one group, the one with the greater pair is more up to
    /// date.
    pub fn last_id(&self) -> Option<(u64, u64)> {
        self.state.tail.lock().last.as_ref().map(|id| (id.committed_leader_id().term, id.index))
    }

    /// Reads a limited number of consecutive entries from `start`, skipping purged ones. Empty at the end of the log.
    pub(crate) fn read_chunk(&self, start: u64) -> Result<Vec<RaftEntry>, io::Error> {
        self.read(start, u64::MAX, READ_BYTES_MAX)
    }

    /// Frees the cached entries that are on disk.
    pub(crate) fn release_cache(&self) {
        let mut tail = self.state.tail.lock();
        tail.shrink(0);
        tail.entries.shrink_to_fit();
    }

    /// Index of the last entry that is on disk.
    pub(crate) fn flushed_index(&self) -> Option<u64> {
        self.state.tail.lock().flushed
    }

    /// The index of the last purged entry.
    pub fn purged_index(&self) -> Option<u64> {
        self.state.purged_index()
    }

    /// This element's latest vote, which may not be durable yet. It is never older than a vote that a peer has seen, so
    /// quorum checks can rely on it (see `read_index`).
    pub(crate) fn issued_vote(&self) -> Option<EncodedVote> {
        self.state.vote.lock().issued
    }

    /// Promises not to change the vote before `until`. Returns `false` unless the vote is for `leader_and_term`.
    pub(crate) fn promise_vote(&self, leader_and_term: (ElementId, u64), until: Instant) -> bool {
        let mut vote = self.state.vote.lock();
        let holds = vote.is_for(leader_and_term);
        if holds {
            vote.promised_until = vote.promised_until.max(Some(until));
        }
        holds
    }

    /// When the latest promise to keep the vote expires. This may be in the past.
    pub(crate) fn vote_promised_until(&self) -> Option<Instant> {
        self.state.vote.lock().promised_until
    }

    /// Submits a write, and waits until it is durable.
    async fn write(&self, puts: Vec<(Vec<u8>, Bytes)>, deletes: Vec<Vec<u8>>) -> Result<(), io::Error> {
        let (done, written) = oneshot::channel();
        let done = Box::new(move |result| drop(done.send(result)));
        self.store.writer.submit(Priority::Fast, Operation { puts, deletes, done });
        written.await.map_err(|_| io::Error::other("the log writer has ended"))?
    }

    /// Reads consecutive entries from `start..end`, up to about `bytes_max` bytes. Skips purged entries.
    fn read(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<RaftEntry>, io::Error> {
        let mut cached = Vec::new();
        let (start, disk_end) = {
            let tail = self.state.tail.lock();
            let end = end.min(tail.last.as_ref().map_or(0, |id| id.index + 1));
            let start = start.max(tail.first);
            if start >= end {
                return Ok(Vec::new());
            }
            let first = tail.first_cached().unwrap_or(end).clamp(start, end);
            let mut size = 0;
            if let Some(cached_first) = tail.first_cached().filter(|cached_first| *cached_first <= first) {
                for (entry, bytes) in tail.entries.range((first - cached_first) as usize..(end - cached_first) as usize)
                {
                    cached.push(entry.clone());
                    size += bytes;
                    if size >= bytes_max {
                        break;
                    }
                }
            }
            (start, first)
        };
        if start >= disk_end {
            return Ok(cached);
        }
        let mut entries = self.store.read(self.id, start, disk_end, bytes_max)?;
        let first_found = entries.first().map_or(disk_end, |e| e.log_id.index);
        if first_found != start && first_found > self.state.tail.lock().first {
            return Err(self.store.damaged(self.id, start, "is missing"));
        }
        let complete = entries.last().is_none_or(|e| e.log_id.index + 1 == disk_end);
        if complete && entries.iter().map(codec::entry_size).sum::<usize>() < bytes_max {
            entries.extend(cached);
        }
        Ok(entries)
    }
}

/// The range as `start..end`.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(&index) => index,
        Bound::Excluded(&index) => index + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&index) => index + 1,
        Bound::Excluded(&index) => index,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<Types> for GroupLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<RaftEntry>, io::Error> {
        let (start, end) = bounds(&range);
        // The replay at startup calls this in a loop, on a thread that the running groups need too.
        tokio::task::yield_now().await;
        self.read(start, end, usize::MAX)
    }

    /// Streams entries for applying. The default implementation calls `try_get_log_entries`, which would yield to the
    /// scheduler on every call.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = Result<RaftEntry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = bounds(&range);
        let chunks = (self.clone(), start, Vec::new().into_iter());
        futures::stream::unfold(chunks, move |(log, mut next_index, mut chunk)| async move {
            if let Some(entry) = chunk.next() {
                return Some((Ok(entry), (log, next_index, chunk)));
            }
            match log.read(next_index, end, READ_BYTES_MAX) {
                Ok(entries) => {
                    next_index = entries.last()?.log_id.index + 1;
                    chunk = entries.into_iter();
                    let entry = chunk.next()?;
                    Some((Ok(entry), (log, next_index, chunk)))
                }
                Err(error) => Some((Err(error), (log, end, chunk))),
            }
        })
    }

    /// Reads entries for replication. openraft never purges entries that a replication stream may read, so a gap at the
    /// start is an error. If the gap were skipped, the stream would mistake later entries for the requested ones.
    ///
    /// An empty result is not an error. openraft may truncate the log while a deposed leader's stream still reads it,
    /// and then discards the result. An error would stop a healthy member.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<RaftEntry>, io::Error> {
        let entries = self.read(start, end, READ_BYTES_MAX)?;
        if entries.first().is_some_and(|e| e.log_id.index != start) {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                format!("entry {start} of {} is not in the log", self.id),
            ));
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> Result<Option<RaftVote>, io::Error> {
        Ok(self.issued_vote().map(Into::into))
    }
}

fn term_of(id: &RaftLogId) -> u64 {
    id.committed_leader_id().term
}

impl RaftLogStorage<Types> for GroupLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let tail = self.state.tail.lock();
        Ok(LogState { last_purged_log_id: tail.purged, last_log_id: tail.last })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> Result<(), io::Error> {
        let encoded = EncodedVote::from(vote);
        // Publish the vote before it is durable or sent, so that no quorum check confirms the previous vote.
        let promised_until = {
            let mut vote = self.state.vote.lock();
            let changes = !vote.is_for((encoded.leader, encoded.term));
            vote.issued = Some(encoded);
            vote.promised_until.filter(|until| changes && Instant::now() < *until)
        };
        if let Some(until) = promised_until {
            tokio::time::sleep_until(until).await;
        }
        self.write(vec![(vote_key(self.id), codec::to_bytes(&encoded))], Vec::new()).await?;
        let EncodedVote { term, leader, committed } = encoded;
        tracing::trace!(group = self.id.as_u64(), term, leader, committed, "vote saved");
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> Result<(), io::Error> {
        if let Some(id) = &committed {
            tracing::trace!(group = self.id.as_u64(), index = id.index, term = term_of(id), "entry committed");
        }
        self.state.tail.lock().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<RaftLogId>, io::Error> {
        Ok(self.state.tail.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut puts = Vec::new();
        let mut cached = Vec::new();
        let (mut bytes, mut priority) = (0, Priority::Relaxable(self.id));
        for entry in entries {
            if !matches!(&entry.payload, EntryPayload::Normal(batch) if batch.commands.iter().all(self.store.options.is_relaxable))
            {
                priority = Priority::Fast;
            }
            let mut encoded = BytesMut::with_capacity(codec::entry_size(&entry));
            codec::encode_entry(&entry, &mut encoded);
            let encoded = encoded.freeze();
            bytes += encoded.len();
            cached.push((codec::rebase_on_encoded(entry, &encoded), encoded.len()));
            puts.push((entry_key(self.id, cached[cached.len() - 1].0.log_id.index), encoded));
        }
        self.store.appended_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        let last = cached.last().map(|(e, _)| e.log_id.index);
        {
            let mut tail = self.state.tail.lock();
            tail.bytes_since_commit_saved += bytes;
            // Written together with later entries, the commit index costs no extra fsync and is never ahead of the log.
            if let Some(committed) =
                tail.committed.filter(|_| tail.bytes_since_commit_saved >= COMMIT_INDEX_INTERVAL_BYTES)
            {
                puts.push((committed_key(self.id), codec::to_bytes(&EncodedLogId::from(&committed))));
                tail.bytes_since_commit_saved = 0;
            }
            for ((entry, size), (_, encoded)) in cached.into_iter().zip(&puts) {
                match &tail.last {
                    Some(last) => assert_eq!(entry.log_id.index, last.index + 1, "entries are appended without holes"),
                    None => tail.first = entry.log_id.index,
                }
                tracing::trace!(
                    group = self.id.as_u64(),
                    index = entry.log_id.index,
                    term = term_of(&entry.log_id),
                    previous_term = tail.last.as_ref().map_or(0, term_of),
                    checksum = u64::from(crc32c::crc32c(encoded)),
                    "entry appended"
                );
                tail.last = Some(entry.log_id);
                tail.bytes += size;
                tail.entries.push_back((entry, size));
            }
            tail.check();
        }
        let state = self.state.clone();
        let tail_bytes = self.store.options.tail_bytes;
        let done = Box::new(move |result: Result<(), io::Error>| {
            if result.is_ok() {
                let mut tail = state.tail.lock();
                // A truncation may have removed these entries meanwhile. No append can have replaced them yet, because
                // the truncation waits for its own write, which is queued after this one.
                tail.flushed = last.max(tail.flushed).min(tail.last.as_ref().map(|id| id.index));
                tail.shrink(tail_bytes);
            }
            callback.io_completed(result);
        });
        self.store.writer.submit(priority, Operation { puts, deletes: Vec::new(), done });
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<RaftLogId>) -> Result<(), io::Error> {
        let first_removed = last_log_id.as_ref().map_or(0, |id| id.index + 1);
        let deletes = {
            let mut tail = self.state.tail.lock();
            let Some(last) = tail.last.as_ref().map(|id| id.index) else { return Ok(()) };
            if first_removed > last {
                return Ok(());
            }
            assert!(tail.committed <= last_log_id, "a committed entry is never truncated");
            tracing::trace!(group = self.id.as_u64(), from = first_removed, to = last, "entries truncated");
            while tail.entries.back().is_some_and(|(e, _)| e.log_id.index >= first_removed) {
                let (_, size) = tail.entries.pop_back().expect("the cache is not empty");
                tail.bytes -= size;
            }
            tail.flushed = tail.flushed.min(last_log_id.as_ref().map(|id| id.index));
            tail.last = last_log_id;
            tail.check();
            // Delete from the end, so that an interrupted write leaves no hole.
            (first_removed..=last).rev().map(|index| entry_key(self.id, index)).collect()
        };
        self.write(Vec::new(), deletes).await
    }

    /// Does not wait for the disk, because that would block the Raft core. A crash may undo the purge or leave entries
    /// below the purged log id, and both are harmless.
    async fn purge(&mut self, log_id: RaftLogId) -> Result<(), io::Error> {
        let (mut from, end) = {
            let mut tail = self.state.tail.lock();
            if Some(&log_id) <= tail.purged.as_ref() {
                return Ok(());
            }
            let from = tail.first;
            let end = tail.last.as_ref().map_or(0, |last| last.index.min(log_id.index) + 1);
            while tail.entries.front().is_some_and(|(e, _)| e.log_id.index <= log_id.index) {
                let (_, size) = tail.entries.pop_front().expect("the cache is not empty");
                tail.bytes -= size;
            }
            tail.purged = Some(log_id);
            tail.first = log_id.index + 1;
            tail.last = tail.last.take().max(Some(log_id));
            tail.flushed = tail.flushed.max(Some(log_id.index));
            tail.check();
            (from, end)
        };
        let submit = |priority, puts, deletes| {
            self.store.writer.submit(priority, Operation { puts, deletes, done: Box::new(drop) });
        };
        // Write the purged log id first. Readers ignore entries up to it, even if a crash leaves some of them.
        submit(Priority::Fast, vec![(purged_key(self.id), codec::to_bytes(&EncodedLogId::from(&log_id)))], Vec::new());
        while from < end {
            let to = end.min(from + PURGE_STEP);
            submit(Priority::Slow, Vec::new(), (from..to).map(|index| entry_key(self.id, index)).collect());
            from = to;
        }
        Ok(())
    }
}
