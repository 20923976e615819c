//! Read-ahead for long scans: tasks read the next pages of several replica sets, or of several parts of one
//! set's range, in parallel.
//!
//! A prefetched page is only a cached response. Its task reads at a copy of the snapshot, adds nothing to the read set,
//! and never moves the snapshot. The scan still reads each page through [`Transaction::read_batch`], which uses the
//! prefetched page if the request and the snapshot are still the same. `read_batch` also adds the page's span to the
//! read set, and applies the transaction's buffered writes.
//!
//! A task stops at any error or uncertain version and reports neither. If the scan reaches that page, it reads the page
//! itself and gets the same result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use quorate_budget::Charge;
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc};
use tokio::task::AbortHandle;

use super::fetch::FetchState;
use super::remote_scan::RemoteReplica;
use super::{Options, ReadView, ScanRange, SetReads, Transaction};
use crate::clock::Timestamp;
use crate::protocol::{LogIndex, ReadOp, ReadResponse, ReadResult, SetId};

/// The fractions of the memory limit that prefetched pages may use: in total, and for one scan.
const PROCESS_MEMORY_DIVISOR: usize = 16;
const SCAN_MEMORY_DIVISOR: usize = 64;
const SCAN_BYTES_MAX: usize = 64 << 20;
/// The memory that is reserved for a page until its size is known.
const PAGE_ESTIMATE: usize = 1 << 20;
/// Memory accounted for a page and for a row, in addition to keys and values.
const PAGE_OVERHEAD: usize = 512;
const ROW_OVERHEAD: usize = 96;
/// A task may be this many pages ahead at first, and as many more for each page that the scan has used. The work that
/// is wasted on an abandoned scan is therefore proportional to the useful work.
const PAGES_AHEAD: usize = 2;
/// Read-ahead pauses once misses exceed hits by this many, for example if the snapshot advances with every page.
const MISSES_MAX: usize = 4;
/// If a prefetched page takes this long, the scan reads it and all further pages itself.
const PAGE_TIMEOUT: Duration = Duration::from_secs(1);

static PROCESS_BYTES: AtomicUsize = AtomicUsize::new(0);

/// How much of a range is read ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadAheadExtent {
    /// The first page.
    Page,
    /// All pages of the range.
    Range,
}

/// The read-ahead of one scan. Dropping it stops the tasks and frees their pages.
#[derive(Default)]
pub struct ReadAhead {
    streams: Vec<Stream>,
    /// The remote replica to read each set from, if any. It is chosen once and kept here, since each task of an ordered
    /// scan reads only one page.
    replicas: BTreeMap<SetId, Option<Arc<RemoteReplica>>>,
    hits: usize,
    misses: usize,
    has_timed_out: bool,
}

impl ReadAhead {
    /// The number of ranges that have not been read to their ends. `None` if the scan need not wait for the range that
    /// ends at `end`, because some of its pages are ready.
    #[must_use]
    pub fn unfinished_ranges(&self, end: &Bytes) -> Option<usize> {
        let is_ready = |stream: &Stream| stream.pages.len() > 1 && stream.next.span().end.as_ref() == Some(end);
        let unfinished = self.streams.iter().filter(|stream| !stream.task.is_finished());
        (!self.streams.iter().any(is_ready)).then(|| unfinished.count())
    }

    /// Whether the process and the session have memory for speculative pages.
    pub fn has_memory() -> bool {
        PROCESS_BYTES.load(Relaxed) < quorate_budget::limit() / PROCESS_MEMORY_DIVISOR
            && quorate_budget::admit(PAGE_ESTIMATE).is_ok()
    }
}

/// The snapshot of a page. Together with the request, the snapshot determines the page's rows, and whether they need
/// validation.
#[derive(Clone, Copy, PartialEq, Eq)]
struct SnapshotKey {
    at: Timestamp,
    origin: Option<SetId>,
    is_global: bool,
    is_historical: bool,
}

/// Prefetches the pages of one range of a replica set.
struct Stream {
    set: SetId,
    snapshot: SnapshotKey,
    /// The request for the next page.
    next: ReadOp,
    extent: ReadAheadExtent,
    pages: mpsc::UnboundedReceiver<(Box<PrefetchedPage>, Reservation)>,
    buffer: Arc<Buffer>,
    task: AbortHandle,
}

impl Stream {
    /// Whether this stream reads ahead for these reads. If a forward scan is split into parts, each part's stream is
    /// recognized by its end key.
    fn serves(&self, reads: &SetReads) -> bool {
        let has_other_end = |range: &ScanRange| self.next.span().end.as_ref() != Some(&range.end);
        let is_other_part = !self.next.is_reverse() && reads.ranges.first().is_some_and(has_other_end);
        self.set == reads.set && !(is_other_part && self.extent == ReadAheadExtent::Range)
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The size of a stream's unused pages, and its limits.
struct Buffer {
    bytes: AtomicUsize,
    pages: AtomicUsize,
    bytes_max: usize,
    pages_max: AtomicUsize,
    changed: Notify,
}

impl Buffer {
    /// Waits until another page fits. `None` if the process or the session is short of memory.
    async fn reserve(self: &Arc<Self>) -> Option<Reservation> {
        while self.bytes.load(Relaxed) >= self.bytes_max || self.pages.load(Relaxed) >= self.pages_max.load(Relaxed) {
            self.changed.notified().await;
        }
        if !ReadAhead::has_memory() {
            return None;
        }
        self.pages.fetch_add(1, Relaxed);
        let mut reservation = Reservation { buffer: Arc::clone(self), bytes: 0 };
        reservation.resize(PAGE_ESTIMATE);
        Some(reservation)
    }
}

/// One page's share of its buffer and of [`PROCESS_BYTES`].
struct Reservation {
    buffer: Arc<Buffer>,
    bytes: usize,
}

impl Reservation {
    fn resize(&mut self, bytes: usize) {
        for total in [&self.buffer.bytes, &PROCESS_BYTES] {
            total.fetch_add(bytes, Relaxed);
            total.fetch_sub(self.bytes, Relaxed);
        }
        self.bytes = bytes;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
        self.buffer.pages.fetch_sub(1, Relaxed);
    }
}

/// A response, and the changes that reading it would have made to the transaction.
pub(super) struct PrefetchedPage {
    snapshot: SnapshotKey,
    read: ReadOp,
    result: ReadResult,
    index: Option<LogIndex>,
    has_unconfirmed_reads: bool,
    round_trips: u64,
}

impl PrefetchedPage {
    fn bytes(&self) -> usize {
        let rows = if let ReadResult::Page { rows, .. } = &self.result { rows.len() } else { 0 };
        PAGE_OVERHEAD + self.result.bytes() + rows * ROW_OVERHEAD
    }

    /// The request for the following page, unless the range is complete.
    fn next_request(&self) -> Option<ReadOp> {
        let (ReadResult::Page { resume, .. } | ReadResult::Output { resume, .. }) = &self.result else { return None };
        self.read.resumed_at(resume.clone()?)
    }
}

impl Transaction {
    /// Starts read-ahead for the first range of each entry of `batch`, unless it is already in progress. Pages are read
    /// at the snapshot of `view`, or at the transaction's if there is no view. Ranges that depend on staged writes or
    /// need locks are left to the scan.
    pub fn start_read_ahead(
        &mut self,
        mut view: Option<&mut ReadView>,
        ahead: &mut ReadAhead,
        batch: &[SetReads],
        extent: ReadAheadExtent,
    ) {
        let bytes_max = (quorate_budget::limit() / SCAN_MEMORY_DIVISOR).min(SCAN_BYTES_MAX) / batch.len().max(1);
        let (streams, mut has_missed) = (&mut ahead.streams, false);
        for reads in batch {
            let part_id = self.part(reads.set);
            let read = self.prefetchable_read(part_id, reads);
            let (reader, reader_part) = self.reader(view.as_deref_mut(), part_id);
            let wanted = reader.snapshot_key().zip(read);
            if let Some(position) = streams.iter().position(|stream| stream.serves(reads)) {
                let stream = &streams[position];
                if wanted.as_ref().is_some_and(|(snapshot, read)| stream.snapshot == *snapshot && stream.next == *read)
                {
                    continue;
                }
                streams.swap_remove(position);
                has_missed = true;
            }
            if let Some((snapshot, read)) = wanted
                && ahead.misses < ahead.hits + MISSES_MAX
                && !ahead.has_timed_out
                && ReadAhead::has_memory()
            {
                let buffer = Buffer {
                    bytes: AtomicUsize::new(0),
                    pages: AtomicUsize::new(0),
                    bytes_max: bytes_max.max(1),
                    pages_max: AtomicUsize::new(PAGES_AHEAD),
                    changed: Notify::new(),
                };
                // Only a scan of several sets gains parallelism from another instance's replica.
                let choose = || {
                    batch
                        .iter()
                        .any(|other| other.set != reads.set)
                        .then(|| reader.remote_replica(reader_part, &read))?
                        .map(Arc::new)
                };
                let replica = ahead.replicas.entry(reads.set).or_insert_with(choose).clone();
                streams.push(reader.start_stream(reader_part, snapshot, read, extent, Arc::new(buffer), replica));
            }
        }
        ahead.misses += usize::from(has_missed);
    }

    /// Waits for the next prefetched page of each set. The caller then passes the same batch to
    /// [`Transaction::read_batch`].
    pub async fn await_read_ahead(
        &mut self,
        mut view: Option<&mut ReadView>,
        ahead: &mut ReadAhead,
        batch: &[SetReads],
    ) {
        let deadline = tokio::time::Instant::now() + PAGE_TIMEOUT;
        let (mut has_hit, mut has_missed) = (false, false);
        for reads in batch {
            let Some(position) = ahead.streams.iter().position(|stream| stream.serves(reads)) else { continue };
            let mut stream = ahead.streams.swap_remove(position);
            let Ok(received) = tokio::time::timeout_at(deadline, stream.pages.recv()).await else {
                *ahead = ReadAhead { has_timed_out: true, ..ReadAhead::default() };
                return;
            };
            let Some((page, _)) = received else {
                has_missed = true;
                continue;
            };
            if let Some(next) = page.next_request().filter(|_| stream.extent == ReadAheadExtent::Range) {
                stream.next = next;
                ahead.streams.push(stream);
            }
            let part_id = self.part(reads.set);
            let (reader, reader_part) = self.reader(view.as_deref_mut(), part_id);
            reader.parts[reader_part].prefetched = Some(page);
            has_hit = true;
        }
        ahead.hits += usize::from(has_hit);
        ahead.misses += usize::from(has_missed);
        for stream in &ahead.streams {
            stream.buffer.pages_max.store(PAGES_AHEAD * (1 + ahead.hits), Relaxed);
            stream.buffer.changed.notify_one();
        }
    }

    /// The prefetched response to these reads, if it still applies, and the round trips that it took.
    pub(super) fn take_prefetched(&mut self, part_id: usize, reads: &[ReadOp]) -> Option<(ReadResult, u64)> {
        let page = self.parts[part_id].prefetched.take()?;
        let is_same = self.snapshot_key() == Some(page.snapshot) && reads == std::slice::from_ref(&page.read);
        let part = &mut self.parts[part_id];
        if !is_same || part.has_staged(reads) {
            return None;
        }
        (part.index, part.was_read) = (part.index.or(page.index), true);
        self.has_unconfirmed_reads |= page.has_unconfirmed_reads;
        Some((page.result, page.round_trips))
    }

    /// The snapshot to prefetch at. `None` if there is no snapshot yet, or if the next read may move it.
    fn snapshot_key(&self) -> Option<SnapshotKey> {
        let at = self.snapshot.filter(|_| !self.options.shared_locks && !self.has_local_snapshot)?;
        Some(SnapshotKey {
            at,
            origin: self.snapshot_origin,
            is_global: self.global_snapshot.is_some(),
            is_historical: self.is_historical,
        })
    }

    /// The request for the first range, if its response does not depend on this transaction.
    fn prefetchable_read(&self, part_id: usize, reads: &SetReads) -> Option<ReadOp> {
        let read = self.scan_op(part_id, reads.ranges.first().filter(|range| range.start < range.end)?);
        (!self.parts[part_id].has_staged(std::slice::from_ref(&read))).then_some(read)
    }

    fn start_stream(
        &mut self,
        part_id: usize,
        snapshot: SnapshotKey,
        read: ReadOp,
        extent: ReadAheadExtent,
        buffer: Arc<Buffer>,
        replica: Option<Arc<RemoteReplica>>,
    ) -> Stream {
        let set = self.parts[part_id].link.set;
        let options = Options { inherited_age: Some(self.age()), ..Options::default() };
        let mut reader = Transaction::new(Arc::clone(&self.shared), options);
        reader.set_snapshot(snapshot.at);
        (reader.snapshot_origin, reader.global_snapshot, reader.is_historical) =
            (self.snapshot_origin, self.global_snapshot.clone(), self.is_historical);
        reader.has_unconfirmed_reads = self.has_unconfirmed_reads;
        let reader_part = reader.part(set);
        reader.parts[reader_part].index = self.parts[part_id].index;

        let (sender, pages) = mpsc::unbounded_channel();
        let (mut next, task_buffer) = (Some(read.clone()), Arc::clone(&buffer));
        let task = async move {
            while let Some(read) = next
                && let Some(mut reservation) = task_buffer.reserve().await
                && let Some(page) = reader.prefetch(reader_part, snapshot, read, replica.as_deref()).await
            {
                reservation.resize(page.bytes());
                next = page.next_request().filter(|_| extent == ReadAheadExtent::Range);
                if sender.send((page, reservation)).is_err() {
                    return;
                }
                // Yield explicitly, because a read from an element on this instance never yields.
                tokio::task::yield_now().await;
            }
        };
        let runtime = self.shared.config.background.clone().unwrap_or_else(Handle::current);
        let task = runtime.spawn(quorate_budget::within_session_share(Charge::current().drive(task))).abort_handle();
        Stream { set, snapshot, next: read, extent, pages, buffer, task }
    }

    /// Makes one attempt to read a page, at the remote replica first if there is one.
    async fn prefetch(
        &mut self,
        part_id: usize,
        snapshot: SnapshotKey,
        read: ReadOp,
        replica: Option<&RemoteReplica>,
    ) -> Option<Box<PrefetchedPage>> {
        let (result, round_trips) = if let Some(replica) = replica
            && let Some(result) = self.read_remotely(part_id, replica, &read).await
        {
            (result, 1)
        } else {
            self.fetch_page(part_id, &read).await?
        };
        let (index, has_unconfirmed_reads) = (self.parts[part_id].index, self.has_unconfirmed_reads);
        Some(Box::new(PrefetchedPage { snapshot, read, result, index, has_unconfirmed_reads, round_trips }))
    }

    /// Returns a page and the round trips that it took, or `None` after any error.
    async fn fetch_page(&mut self, part_id: usize, read: &ReadOp) -> Option<(ReadResult, u64)> {
        let (wait_policy, mut state) = (self.wait_policy(PAGE_TIMEOUT), FetchState::default());
        let response = self.start_fetch(part_id, wait_policy, &mut state).read(std::slice::from_ref(read)).await;
        self.finish_fetch(part_id, state);
        let Ok(ReadResponse::Rows(mut results)) = response else { return None };
        let result = results.pop().filter(|result| !matches!(result, ReadResult::Output { result: Err(_), .. }))?;
        Some((result, state.requests))
    }
}
