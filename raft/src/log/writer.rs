//! The thread that writes the log. It takes all queued operations, writes them as one batch with one fsync, and then
//! runs their callbacks in order.
//!
//! Background work uses [`Priority::Slow`]. Each write includes at most one such operation, so commits never wait long
//! behind them.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use rocksdb::{DB, WriteBatch, WriteOptions};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::files::WalWatch;
use super::preallocation::Preallocation;
use super::store::{LogOptions, synced};
use crate::fatal::AbortOnPanic;
use crate::types::GroupId;

/// A batch takes no more operations once it has this size. That bounds how long the next batch has to wait.
const WRITE_BYTES_MAX: usize = 8 << 20;

/// Extra capacity for the headers of a typical batch, which would otherwise be reallocated as it grows.
const FRAMING_BYTES: usize = 128;

/// A synced write is slow if it takes this long, plus the time for its bytes at [`SLOW_BYTES_PER_MICROSECOND`].
const SLOW_WRITE: Duration = Duration::from_millis(100);
const SLOW_BYTES_PER_MICROSECOND: usize = 20;
/// The disk counts as slow after this many consecutive slow writes, if they also took this long in total.
const SLOW_DISK: (u32, Duration) = (3, Duration::from_secs(2));

/// Called once, after the fsync that covers the operation, with its result.
pub(super) type Callback = Box<dyn FnOnce(Result<(), io::Error>) + Send>;

/// Operations of the same priority are never reordered, and none overtakes an earlier `Fast` operation.
#[derive(Clone, Copy)]
pub(super) enum Priority {
    Fast,
    /// Like `Fast`, but skips the fsync if the group is *relaxed*: allowed to acknowledge unsynced entries.
    Relaxable(GroupId),
    Slow,
}

/// Puts and deletes that are written atomically.
pub(super) struct Operation {
    pub puts: Vec<(Vec<u8>, Bytes)>,
    pub deletes: Vec<Vec<u8>>,
    pub done: Callback,
}

impl Operation {
    fn size(&self) -> usize {
        self.puts.iter().map(|(k, v)| k.len() + v.len()).sum::<usize>()
            + self.deletes.iter().map(Vec::len).sum::<usize>()
    }
}

pub(super) struct Writer {
    /// `None` only while the writer is dropped.
    queue: Option<Sender<(Priority, Operation)>>,
    driver: Driver,
    progress: Arc<Progress>,
}

/// The thread or task that executes the writes.
enum Driver {
    Thread(Option<JoinHandle<()>>),
    /// Used in a simulation, which has only one thread.
    Task {
        batches: Arc<Mutex<BatchWriter>>,
        submitted: Arc<Notify>,
        _task: AbortOnDropHandle<()>,
    },
}

#[derive(Default)]
struct Progress {
    syncs: AtomicU64,
    /// RocksDB's sequence number after the last synced write.
    synced: AtomicU64,
    relaxed: Mutex<BTreeSet<GroupId>>,
    /// When the write in progress began.
    writing_since: Mutex<Option<Instant>>,
    /// The number and the total time of the slow synced writes since the last one that was not slow.
    slow_writes: Mutex<(u32, Duration)>,
    /// A key and value to add to the next synced write.
    piggybacked_put: Mutex<Option<(&'static [u8], Bytes)>>,
}

impl Writer {
    pub(super) fn start(db: Arc<DB>, options: &LogOptions) -> Result<Self, io::Error> {
        let LogOptions { before_sync, skips_sync, checks_files, .. } = *options;
        let wal = checks_files.then(|| WalWatch::new(db.path())).transpose()?;
        let (queue, operations) = channel();
        let progress = Arc::<Progress>::default();
        progress.synced.store(db.latest_sequence_number(), Ordering::Relaxed);
        let batches = BatchWriter {
            db,
            operations,
            slow: VecDeque::new(),
            batch: Vec::new(),
            needs_sync: false,
            synced: if skips_sync { WriteOptions::default() } else { synced() },
            unsynced: WriteOptions::default(),
            before_sync,
            wal,
            preallocation: Preallocation::default(),
            progress: progress.clone(),
        };
        let driver = if quorate_platform::is_simulated() {
            let (batches, submitted) = (Arc::new(Mutex::new(batches)), Arc::<Notify>::default());
            let task = AbortOnDropHandle::new(tokio::spawn(run_simulated(Arc::downgrade(&batches), submitted.clone())));
            Driver::Task { batches, submitted, _task: task }
        } else {
            Driver::Thread(Some(std::thread::Builder::new().name("log-writer".into()).spawn(|| run(batches))?))
        };
        Ok(Self { queue: Some(queue), driver, progress })
    }

    pub(super) fn syncs(&self) -> u64 {
        self.progress.syncs.load(Ordering::Relaxed)
    }

    pub(super) fn synced_sequence_number(&self) -> u64 {
        self.progress.synced.load(Ordering::Relaxed)
    }

    /// Sets the relaxed groups for all later writes.
    pub(super) fn relax(&self, groups: BTreeSet<GroupId>) {
        *self.progress.relaxed.lock() = groups;
    }

    pub(super) fn current_write_duration(&self) -> Option<Duration> {
        self.progress.writing_since.lock().map(|since| since.elapsed())
    }

    pub(super) fn is_disk_slow(&self) -> bool {
        let (count, time) = *self.progress.slow_writes.lock();
        count >= SLOW_DISK.0 && time >= SLOW_DISK.1
    }

    /// Adds a put to the next synced write, without triggering one. Replaces a put that is still pending.
    pub(super) fn piggyback_put(&self, key: &'static [u8], value: Bytes) {
        *self.progress.piggybacked_put.lock() = Some((key, value));
    }

    /// Queues an operation. If the writer has ended, the operation is refused through its callback.
    pub(super) fn submit(&self, priority: Priority, operation: Operation) {
        let refused = match &self.queue {
            Some(queue) => queue.send((priority, operation)).err().map(|e| e.0.1),
            None => Some(operation),
        };
        if let Some(operation) = refused {
            (operation.done)(Err(io::Error::other("the log is closed")));
        }
        if let Driver::Task { submitted, .. } = &self.driver {
            submitted.notify_one();
        }
    }

    /// Blocks until everything that was submitted is synced.
    pub(super) fn drain(&self) -> Result<(), io::Error> {
        let (done, written) = channel();
        let done = Box::new(move |result| drop(done.send(result)));
        self.submit(Priority::Slow, Operation { puts: Vec::new(), deletes: Vec::new(), done });
        if let Driver::Task { batches, .. } = &self.driver {
            batches.lock().write_all();
        }
        written.recv().map_err(|_| io::Error::other("the log writer has ended"))?
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.queue = None;
        match &mut self.driver {
            Driver::Thread(thread) => drop(thread.take().map(JoinHandle::join)),
            Driver::Task { batches, .. } => batches.lock().write_all(),
        }
    }
}

// `bench/instructions` finds this function by its name.
#[inline(never)]
fn run(mut batches: BatchWriter) {
    let _abort_on_panic = AbortOnPanic("the log writer panicked");
    while let Ok(first) = batches.operations.recv() {
        batches.collect(Some(first));
        batches.write();
        while !batches.slow.is_empty() && batches.collect(None) {
            batches.write();
        }
    }
}

async fn run_simulated(batches: Weak<Mutex<BatchWriter>>, submitted: Arc<Notify>) {
    loop {
        submitted.notified().await;
        while batches.upgrade().is_some_and(|batches| batches.lock().collect(None)) {
            quorate_platform::simulation::disk_delay().await;
            if let Some(batches) = batches.upgrade() {
                batches.lock().write();
            }
        }
    }
}

/// Groups the queued operations into batches, and writes them.
struct BatchWriter {
    db: Arc<DB>,
    operations: Receiver<(Priority, Operation)>,
    slow: VecDeque<Operation>,
    /// The operations of the next write.
    batch: Vec<Operation>,
    needs_sync: bool,
    synced: WriteOptions,
    unsynced: WriteOptions,
    before_sync: Option<fn()>,
    wal: Option<WalWatch>,
    preallocation: Preallocation,
    progress: Arc<Progress>,
}

impl BatchWriter {
    /// Forms the next batch, unless one is formed already. Returns whether there is one. Does not block.
    fn collect(&mut self, first: Option<(Priority, Operation)>) -> bool {
        if !self.batch.is_empty() {
            assert!(first.is_none(), "an operation is taken from the queue only between two batches");
            return true;
        }
        let (mut size, mut needs_sync) = (0, false);
        for (priority, operation) in first.into_iter().chain(self.operations.try_iter()) {
            needs_sync = needs_sync
                || !matches!(priority, Priority::Relaxable(group) if self.progress.relaxed.lock().contains(&group));
            match priority {
                Priority::Slow => self.slow.push_back(operation),
                Priority::Fast | Priority::Relaxable(_) => {
                    size += operation.size();
                    self.batch.push(operation);
                }
            }
            if size >= WRITE_BYTES_MAX {
                break;
            }
        }
        self.needs_sync = needs_sync || !self.slow.is_empty();
        self.batch.extend(self.slow.pop_front());
        if self.batch.is_empty() {
            return false;
        }
        *self.progress.writing_since.lock() = Some(Instant::now());
        true
    }

    fn write_all(&mut self) {
        while self.collect(None) {
            self.write();
        }
    }

    /// Writes the collected batch, and runs its callbacks.
    fn write(&mut self) {
        if self.batch.is_empty() {
            return;
        }
        let (size, needs_sync) = (self.batch.iter().map(Operation::size).sum::<usize>(), self.needs_sync);
        let mut batch = WriteBatch::with_capacity_bytes(size + FRAMING_BYTES);
        if let Some((key, value)) = self.progress.piggybacked_put.lock().take_if(|_| needs_sync) {
            batch.put(key, value);
        }
        for operation in &self.batch {
            for key in &operation.deletes {
                batch.delete(key);
            }
            for (key, value) in &operation.puts {
                batch.put(key, value);
            }
        }
        if let Some(hook) = self.before_sync {
            hook();
        }
        // Check the WAL file before the write too. If the file was truncated from outside, the write could extend it
        // past its old length and hide the gap.
        self.check_wal();
        let bytes = batch.size_in_bytes();
        self.preallocation.reserve(bytes, needs_sync, self.db.path());
        if let Err(error) = self.db.write_opt(batch, if needs_sync { &self.synced } else { &self.unsynced }) {
            // After a compaction has met a damaged block, RocksDB fails every write with that error.
            if super::damage::is_corruption(&error) {
                super::damage::record(self.db.path(), &error);
            }
            crate::fatal(&format!("could not write the log: {error}"));
        }
        self.check_wal();
        let time = self.progress.writing_since.lock().take().map(|since| since.elapsed()).unwrap_or_default();
        if needs_sync {
            let is_slow = time
                .checked_sub(SLOW_WRITE)
                .is_some_and(|more| more.as_micros() >= (bytes / SLOW_BYTES_PER_MICROSECOND) as u128);
            let mut slow = self.progress.slow_writes.lock();
            *slow = if is_slow { (slow.0.saturating_add(1), slow.1 + time) } else { Default::default() };
            self.progress.syncs.fetch_add(1, Ordering::Relaxed);
            self.progress.synced.store(self.db.latest_sequence_number(), Ordering::Relaxed);
        }
        for operation in self.batch.drain(..) {
            (operation.done)(Ok(()));
        }
    }

    fn check_wal(&mut self) {
        if let Some(lost) = self.wal.as_mut().and_then(WalWatch::check) {
            lost.abort_process(&self.db);
        }
    }
}
