//! The one thread that writes the log: takes all that waits, writes it as one batch with one fsync, then reports in order.
//!
//! What nobody is in a hurry for goes by the [`Lane::Slow`], one operation a write, so that commits never wait behind much of it.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use rocksdb::{DB, WriteBatch, WriteOptions};

use super::files::WalWatch;
use super::room::Room;
use super::store::{LogOptions, synced};
use crate::EndOnPanic;
use crate::types::GroupId;

/// Most bytes in one write, so that nobody waits behind an endless batch.
const WRITE_BYTES_MAX: usize = 8 << 20;

/// Called once, after the fsync that covers the operation, with its result.
pub(super) type Done = Box<dyn FnOnce(Result<(), io::Error>) + Send>;

/// Operations of one lane are never reordered, and none is written before a fast one that was submitted earlier.
#[derive(Clone, Copy)]
pub(super) enum Lane {
    Fast,
    /// Fast, and done without an fsync if the group is relaxed.
    Relaxable(GroupId),
    Slow,
}

/// One step for the writer.
pub(super) struct Operation {
    pub puts: Vec<(Vec<u8>, Bytes)>,
    pub deletes: Vec<Vec<u8>>,
    pub done: Done,
}

impl Operation {
    fn size(&self) -> usize {
        self.puts.iter().map(|(k, v)| k.len() + v.len()).sum::<usize>()
            + self.deletes.iter().map(Vec::len).sum::<usize>()
    }
}

pub(super) struct Writer {
    queue: Mutex<Option<Sender<(Lane, Operation)>>>,
    thread: Mutex<Option<JoinHandle<()>>>,
    progress: Arc<Progress>,
}

#[derive(Default)]
struct Progress {
    syncs: AtomicU64,
    /// RocksDB's sequence number after the last of those.
    synced: AtomicU64,
    relaxed: Mutex<BTreeSet<GroupId>>,
    /// When the write began that is under way.
    writing_since: Mutex<Option<Instant>>,
    /// A key and its value that wait for the next write.
    rider: Mutex<Option<(&'static [u8], Bytes)>>,
}

impl Writer {
    pub(super) fn start(db: Arc<DB>, options: &LogOptions) -> Result<Self, io::Error> {
        let LogOptions { before_sync, skips_sync, checks_files, .. } = *options;
        let wal = checks_files.then(|| WalWatch::new(db.path())).transpose()?;
        let (queue, operations) = channel();
        let progress = Arc::<Progress>::default();
        progress.synced.store(db.latest_sequence_number(), Ordering::Relaxed);
        let shared = progress.clone();
        let thread = std::thread::Builder::new().name("log-writer".into()).spawn(move || {
            let _watch = EndOnPanic("the log writer panicked");
            let options = if skips_sync { WriteOptions::default() } else { synced() };
            run(&db, &options, &operations, before_sync, wal, &shared);
        })?;
        Ok(Self { queue: Mutex::new(Some(queue)), thread: Mutex::new(Some(thread)), progress })
    }

    pub(super) fn syncs(&self) -> u64 {
        self.progress.syncs.load(Ordering::Relaxed)
    }

    pub(super) fn synced(&self) -> u64 {
        self.progress.synced.load(Ordering::Relaxed)
    }

    /// Holds for all writes that begin from now on.
    pub(super) fn relax(&self, groups: BTreeSet<GroupId>) {
        *self.progress.relaxed.lock() = groups;
    }

    pub(super) fn writing_for(&self) -> Option<Duration> {
        self.progress.writing_since.lock().map(|since| since.elapsed())
    }

    /// Has a key put with the next write that is synced, whenever that is, in place of one that still waits.
    pub(super) fn add_to_next(&self, key: &'static [u8], value: Bytes) {
        *self.progress.rider.lock() = Some((key, value));
    }

    /// Queues an operation. After the store was closed the operation is refused through its callback.
    pub(super) fn submit(&self, lane: Lane, operation: Operation) {
        let queue = self.queue.lock();
        let refused = match queue.as_ref() {
            Some(queue) => queue.send((lane, operation)).err().map(|e| e.0.1),
            None => Some(operation),
        };
        drop(queue);
        if let Some(operation) = refused {
            (operation.done)(Err(io::Error::other("the log is closed")));
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        *self.queue.lock() = None;
        if let Some(thread) = self.thread.lock().take() {
            drop(thread.join());
        }
    }
}

// `bench/instructions` counts it by its name.
#[inline(never)]
fn run(
    db: &DB,
    options: &WriteOptions,
    operations: &Receiver<(Lane, Operation)>,
    before_sync: Option<fn()>,
    mut wal: Option<WalWatch>,
    progress: &Progress,
) {
    let (mut slow, unsynced, mut room) = (VecDeque::new(), WriteOptions::default(), Room::default());
    loop {
        let first = if slow.is_empty() {
            let Ok(first) = operations.recv() else { return };
            Some(first)
        } else {
            None
        };
        let (mut waiting, mut size, mut syncs) = (Vec::new(), 0, false);
        for (lane, operation) in first.into_iter().chain(operations.try_iter()) {
            syncs = syncs || !matches!(lane, Lane::Relaxable(group) if progress.relaxed.lock().contains(&group));
            match lane {
                Lane::Slow => slow.push_back(operation),
                Lane::Fast | Lane::Relaxable(_) => {
                    size += operation.size();
                    waiting.push(operation);
                }
            }
            if size >= WRITE_BYTES_MAX {
                break;
            }
        }
        syncs |= !slow.is_empty();
        waiting.extend(slow.pop_front());
        let mut batch = WriteBatch::default();
        if let Some((key, value)) = progress.rider.lock().take_if(|_| syncs) {
            batch.put(key, value);
        }
        for operation in &waiting {
            for key in &operation.deletes {
                batch.delete(key);
            }
            for (key, value) in &operation.puts {
                batch.put(key, value);
            }
        }
        *progress.writing_since.lock() = Some(Instant::now());
        if let Some(hook) = before_sync {
            hook();
        }
        // Also before the write, which could extend a truncated file past its old length and so hide the gap.
        if let Some(lost) = wal.as_mut().and_then(WalWatch::check) {
            lost.end_process(db);
        }
        room.make_for(batch.size_in_bytes(), syncs, db.path());
        if let Err(error) = db.write_opt(batch, if syncs { options } else { &unsynced }) {
            crate::fatal(&format!("could not write the log: {error}"));
        }
        if let Some(lost) = wal.as_mut().and_then(WalWatch::check) {
            lost.end_process(db);
        }
        *progress.writing_since.lock() = None;
        if syncs {
            progress.syncs.fetch_add(1, Ordering::Relaxed);
            progress.synced.store(db.latest_sequence_number(), Ordering::Relaxed);
        }
        for operation in waiting {
            (operation.done)(Ok(()));
        }
    }
}
