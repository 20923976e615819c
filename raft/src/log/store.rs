//! [`LogStore`], which opens the shared log, defines its keys and reads from it.
//!
//! A key consists of the group (8 bytes), a kind (1) and, for entries, the index (8). All are big-endian, so a group's
//! entries form one key range. The kinds are:
//!
//! - 1: the vote
//! - 2: the last purged log id
//! - 3: an entry
//! - 4: a flag that acknowledged entries may have been lost
//! - 5: a committed log id
//!
//! Two keys belong to no group: `format` holds the format version, and `marks` holds the log marks of other instances
//! (their counts of durable writes, see `peers::log_marks`).

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use rocksdb::{
    BlockBasedOptions, Cache, DB, DBCompressionType, DBRecoveryMode, Direction, ErrorKind, IteratorMode, LogLevel,
    Options, Range, ReadOptions, WriteBatch, WriteOptions,
};

use super::group::{GroupLog, GroupState};
use super::writer::{Operation, Priority, Writer};
use super::{blobs, damage, files, lease_marker, torn_write, unsynced};
use crate::codec::{self, EncodedLogId, EncodedVote};
use crate::types::{GroupId, RaftEntry, RaftLogId};

const FORMAT: &[u8] = b"quorate log 1";
const FORMAT_KEY: &[u8] = b"format";
const MARKS_KEY: &[u8] = b"marks";

const KIND_VOTE: u8 = 1;
const KIND_PURGED: u8 = 2;
const KIND_ENTRY: u8 = 3;
const KIND_LOST_WRITES: u8 = 4;
const KIND_COMMITTED: u8 = 5;

/// The limit on open files. Old entries are read only for lagging members.
const OPEN_FILES: i32 = 128;

const CACHE_BYTES: usize = 8 << 20;

/// Makes LZ4 look for few matches. Most bytes of a busy log are sorted files, which are compressed already, and entries
/// are purged soon.
const LZ4_ACCELERATION: i32 = 24;
/// RocksDB's default, which LZ4 ignores.
const DEFAULT_WINDOW_BITS: i32 = -14;

/// Compactions for the sake of blob files start at least this many times their duration apart.
const BLOB_RECLAIM_SPACING: u32 = 10;

/// Flushes and compactions start writeback after this many bytes, so that a commit never waits behind a whole file.
const WRITEBACK_BYTES: u64 = 1 << 20;

/// Options for a synced write. Every write is synced unless some groups are *relaxed*, that is, may acknowledge entries
/// before the fsync (see [`LogStore::relax`]). Without such groups, a power loss can tear only the last write (see
/// [`torn_write`]).
pub(super) fn synced() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.set_sync(true);
    options
}

/// How to open the log.
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// Memory of RocksDB's write buffers, in bytes.
    pub write_buffer: usize,
    /// How much of each group's tail is kept in memory for replication, in bytes.
    pub tail_bytes: usize,
    /// Called on the writer's thread before each write, for failpoints and measurements.
    pub before_sync: Option<fn()>,
    /// Acknowledges writes without an fsync, to verify that tests detect the resulting loss. Always false in
    /// production.
    pub skips_sync: bool,
    /// Whether a command of a relaxed group may be acknowledged before it is synced.
    pub is_relaxable: fn(&Bytes) -> bool,
    /// The [`quorate_platform::boot_id`]. Without one, no group is ever relaxed.
    pub boot: Option<String>,
    /// Whether the elements of this log hold and grant read leases ([`Group::is_current`](crate::Group::is_current)).
    pub leases: bool,
    /// Aborts the process instead of acknowledging a write to a removed file. Always true in production. Tests may
    /// remove their directories while the log is open.
    pub checks_files: bool,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            write_buffer: 16 << 20,
            tail_bytes: 4 << 20,
            before_sync: None,
            skips_sync: false,
            is_relaxable: |_| false,
            boot: None,
            leases: false,
            checks_files: false,
        }
    }
}

/// The log of all groups of one instance.
pub struct LogStore {
    db: Arc<DB>,
    cache: Mutex<Cache>,
    pub(super) writer: Writer,
    pub(super) options: LogOptions,
    path: PathBuf,
    groups: Mutex<HashMap<GroupId, Arc<GroupState>>>,
    /// The relaxed groups. `relax` holds this lock for the whole of a change.
    relaxed: Mutex<BTreeSet<GroupId>>,
    pub(super) appended_bytes: AtomicU64,
    /// When the log was locked, by which time the previous process had stopped making promises.
    opened_at: tokio::time::Instant,
    /// The time from which blob files may cause another [`LogStore::reclaim`].
    blobs_count_from: Mutex<tokio::time::Instant>,
}

impl LogStore {
    /// Opens or creates the log in `path`. If the log is corrupt or has another format, the error names the file.
    pub fn open(path: &Path, options: LogOptions) -> Result<Arc<Self>, io::Error> {
        // Evict the blocks of deleted files at once. Otherwise they stay in the cache until it is full.
        let db_options = Options::default().get_options_from_string("uncache_aggressiveness=10000");
        let db_options = db_options.and_then(|options| blobs::enable(options, LZ4_ACCELERATION));
        let mut db_options = db_options.map_err(|e| db_error(path, "configure the log", e))?;
        db_options.create_if_missing(true);
        db_options.set_write_buffer_size(options.write_buffer);
        db_options.set_max_write_buffer_number(3);
        db_options.set_max_total_wal_size(4 * options.write_buffer as u64);
        db_options.set_level_zero_file_num_compaction_trigger(10);
        db_options.set_compression_type(DBCompressionType::Lz4);
        db_options.set_compression_options(DEFAULT_WINDOW_BITS, -LZ4_ACCELERATION, 0, 0);
        db_options.set_max_background_jobs(2);
        db_options.set_disable_auto_compactions(quorate_platform::is_simulated());
        db_options.set_bytes_per_sync(WRITEBACK_BYTES);
        db_options.set_keep_log_file_num(2);
        db_options.set_max_log_file_size(1 << 20);
        db_options.set_log_level(LogLevel::Warn);
        db_options.set_stats_dump_period_sec(0);
        db_options.set_max_manifest_file_size(32 << 20);
        db_options.set_max_open_files(OPEN_FILES);
        // Use one shard for the cache of open files. With several, a file whose shard is full would be reopened for
        // each read.
        db_options.set_table_cache_num_shard_bits(0);
        // `find_torn_write` below validates the end of the log. WAL files must therefore not be recycled, because the
        // end of a recycled file looks like corruption.
        db_options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
        let (mut table, cache) = (BlockBasedOptions::default(), Cache::new_lru_cache(CACHE_BYTES));
        table.set_block_cache(&cache);
        table.set_cache_index_and_filter_blocks(true);
        db_options.set_block_based_table_factory(&table);
        let unsynced_groups = unsynced::groups_with_lost_writes(path, options.boot.as_deref())?;
        let mut torn = torn_write::find_torn_write(path, !unsynced_groups.is_empty()).inspect_err(|error| {
            if error.kind() == io::ErrorKind::InvalidData {
                damage::record(path, error);
            }
        })?;
        // After a reboot with relaxed groups, cut off the torn write before opening, because RocksDB would skip the
        // gap. That is safe without RocksDB's directory lock: any process that had opened the log since the reboot
        // would have removed the `unsynced` marker file, which lists the relaxed groups.
        torn.take_if(|_| !unsynced_groups.is_empty()).map_or(Ok(()), torn_write::TornWrite::truncate)?;
        let db = match (DB::open(&db_options, path), torn) {
            // RocksDB got the directory's lock, so it is now certain that no other process writes to the log.
            (Err(error), Some(torn)) if error.kind() == ErrorKind::Corruption => {
                tracing::warn!(path = %path.display(), %error, "discarded an incomplete write at the end of the log; it was never acknowledged");
                torn.truncate()?;
                DB::open(&db_options, path)
            }
            (opened, _) => opened,
        };
        let db = db.map_err(|e| db_error(path, "open the log", e))?;
        // RocksDB looks for its tables when it opens, but not for its blob files.
        if let Some(file) = files::missing_file(&db) {
            return Err(io::Error::other(format!("{}: open the log: {} is missing", path.display(), file.display())));
        }
        match db.get(FORMAT_KEY).map_err(|e| db_error(path, "read the log's format", e))? {
            Some(found) if found == FORMAT => {}
            Some(found) => {
                return Err(io::Error::other(format!(
                    "{}: log of format {:?}; this version reads {:?}",
                    path.display(),
                    String::from_utf8_lossy(&found),
                    String::from_utf8_lossy(FORMAT)
                )));
            }
            None => {
                db.put_opt(FORMAT_KEY, FORMAT, &synced()).map_err(|e| db_error(path, "write the log's format", e))?
            }
        }
        for group in unsynced_groups {
            tracing::warn!(%group, "the machine stopped at durability 0: this copy may have lost acknowledged commits");
            record_lost_writes(&db, group).map_err(|e| db_error(path, "record possibly lost writes", e))?;
        }
        // Opening the database has synced all recovered writes.
        unsynced::write_marker(path, "", &BTreeSet::new())?;
        let opened_at = tokio::time::Instant::now();
        lease_marker::await_previous_promises(path, options.leases)?;
        let db = Arc::new(db);
        let writer = Writer::start(db.clone(), &options)?;
        Ok(Arc::new(Self {
            db,
            cache: Mutex::new(cache),
            writer,
            options,
            path: path.to_owned(),
            groups: Mutex::new(HashMap::new()),
            relaxed: Mutex::default(),
            appended_bytes: AtomicU64::new(0),
            opened_at,
            blobs_count_from: Mutex::new(opened_at),
        }))
    }

    /// The log of one group, created empty on first use. Clones of it share one state.
    pub fn group(self: &Arc<Self>, id: GroupId) -> Result<GroupLog, io::Error> {
        let mut groups = self.groups.lock();
        let state = match groups.get(&id) {
            Some(state) => state.clone(),
            None => {
                let state = Arc::new(self.load(id)?);
                groups.insert(id, state.clone());
                state
            }
        };
        Ok(GroupLog::new(self.clone(), id, state))
    }

    /// Durably removes all data of a destroyed group, whose element must be stopped. Blocks for the duration of a
    /// write.
    pub fn remove_group(&self, id: GroupId) -> Result<(), io::Error> {
        self.groups.lock().remove(&id);
        tracing::trace!(group = id.as_u64(), "group removed");
        // Drain the writer's queue first. A write after the removal would leave data that the group's next element
        // would load.
        self.writer.drain()?;
        let start = id.as_u64().to_be_bytes().to_vec();
        let mut read = ReadOptions::default();
        if let Some(next) = id.as_u64().checked_add(1) {
            read.set_iterate_upper_bound(next.to_be_bytes().to_vec());
        }
        let mut batch = WriteBatch::default();
        for item in self.db.iterator_opt(IteratorMode::From(&start, Direction::Forward), read) {
            let (key, _) = item.map_err(|e| db_error(&self.path, "scan the log", e))?;
            if key.len() > start.len() {
                batch.delete(key);
            }
        }
        self.db.write_opt(batch, &synced()).map_err(|e| db_error(&self.path, "remove a group from the log", e))
    }

    /// Compacts the log to free the disk space of purged entries. `has_disk_space` returns whether the compaction may
    /// write the given number of bytes. Blocks for as long as it takes to read the log.
    pub fn reclaim(&self, has_disk_space: &dyn Fn(u64) -> bool) {
        // The next write reports any disk error.
        let Ok(files) = self.db.flush().and_then(|()| self.db.live_files()) else { return };
        let kept: Vec<_> = (self.groups.lock().iter())
            .map(|(id, state)| {
                (entry_key(*id, state.purged_index().map_or(0, |purged| purged + 1)), entry_key(*id, u64::MAX))
            })
            .collect();
        let kept: Vec<_> = kept.iter().map(|(first, last)| Range::new(first, last)).collect();
        let live_bytes: u64 = self.db.get_approximate_sizes(&kept).iter().sum();
        let table_bytes: u64 = files.iter().map(|file| file.size as u64).sum();
        // Compact only if that frees at least a quarter. `live_bytes` omits the groups that are not loaded, which
        // overestimates the gain, so also require that some file has tombstones. The gain in blob files is known only
        // afterwards, so those justify a compaction only now and then.
        let began = tokio::time::Instant::now();
        let blob_bytes = if began >= *self.blobs_count_from.lock() { blobs::bytes_on_disk(&self.db) } else { 0 };
        let total_bytes = table_bytes + blob_bytes;
        let is_due = live_bytes <= total_bytes - total_bytes / 4 && files.iter().any(|file| file.num_deletions > 0);
        if is_due && has_disk_space(live_bytes) {
            self.db.compact_range(None::<&[u8]>, None::<&[u8]>);
            *self.blobs_count_from.lock() = began + began.elapsed() * BLOB_RECLAIM_SPACING;
        }
    }

    /// Reads the whole log, until `step` breaks. Corruption is [recorded](damage::recorded_damage). Blocks.
    pub fn scrub(&self, step: &mut dyn FnMut() -> ControlFlow<()>) -> Result<(), io::Error> {
        // A cached block would hide damage in its file. One that is cached again meanwhile has just been verified.
        {
            let mut cache = self.cache.lock();
            cache.set_capacity(0);
            cache.set_capacity(CACHE_BYTES);
        }
        let mut read = ReadOptions::default();
        read.fill_cache(false);
        let mut entries = self.db.raw_iterator_opt(read);
        entries.seek_to_first();
        while entries.valid() && step().is_continue() {
            entries.next();
        }
        entries.status().map_err(|e| db_error(&self.path, "read the log", e))
    }

    /// Sets the *relaxed* groups, whose entries may be acknowledged before they are synced. When this returns, all
    /// other groups have synced everything that they acknowledged. A change blocks for a few writes.
    pub fn relax(&self, groups: BTreeSet<GroupId>) -> Result<(), io::Error> {
        let mut relaxed = self.relaxed.lock();
        let Some(boot) = self.options.boot.as_deref().filter(|_| *relaxed != groups) else { return Ok(()) };
        if !relaxed.is_subset(&groups) {
            self.writer.relax(&*relaxed & &groups);
            self.writer.drain()?;
        }
        unsynced::write_marker(&self.path, boot, &groups)?;
        self.writer.relax(groups.clone());
        *relaxed = groups;
        Ok(())
    }

    /// Whether the group was relaxed when the machine crashed or rebooted. Its element must then never vote or
    /// acknowledge again. [`LogStore::remove_group`] clears the flag.
    pub fn may_have_lost_writes(&self, id: GroupId) -> Result<bool, io::Error> {
        Ok(self.db.get(key(id, KIND_LOST_WRITES)).map_err(|e| db_error(&self.path, "read the log", e))?.is_some())
    }

    /// The number of durable puts and deletes since the log was created. `None` if the log skips fsyncs.
    pub(crate) fn durable_write_count(&self) -> Option<u64> {
        (!self.options.skips_sync).then(|| self.writer.synced_sequence_number())
    }

    pub(crate) fn load_log_marks(&self) -> Result<Option<Vec<u8>>, io::Error> {
        self.db.get(MARKS_KEY).map_err(|e| db_error(&self.path, "read the log", e))
    }

    /// Stores the log marks of other instances (their counts of durable writes, see `peers::log_marks`) with the next
    /// synced write, so that they need no fsync of their own.
    pub(crate) fn save_log_marks(&self, marks: Bytes) {
        self.writer.piggyback_put(MARKS_KEY, marks);
    }

    /// Starts an empty synced write, unless a write is in progress. The empty write stores pending log marks, and makes
    /// a hung disk visible in [`LogStore::current_write_duration`].
    pub fn probe(&self) {
        if self.current_write_duration().is_none() {
            self.writer
                .submit(Priority::Fast, Operation { puts: Vec::new(), deletes: Vec::new(), done: Box::new(drop) });
        }
    }

    /// Aborts the process if a file that the next start needs is gone. The WAL is checked with every write instead.
    pub fn check_files(&self) {
        if let Some(file) = files::missing_file(&self.db) {
            crate::fatal(&files::LostFiles::File(file).to_string());
        }
    }

    /// Checks the invariants of every loaded group, for tests and simulations. Safe to call while the groups run.
    ///
    /// The entries must be consecutive, with terms that never decrease and do not exceed the vote's. Unflushed entries
    /// must be cached. The first and the last flushed entry must be on disk, and equal to their cached copies.
    ///
    /// # Panics
    ///
    /// If an invariant is violated.
    pub fn check(&self) {
        self.groups.lock().iter().for_each(|(id, state)| state.check(self, *id));
    }

    pub(super) fn is_damaged(&self) -> bool {
        damage::recorded_damage(&self.path).is_some()
    }

    pub(crate) fn has_leases(&self) -> bool {
        self.options.leases
    }

    /// The number of synced writes since the log was opened.
    pub fn syncs(&self) -> u64 {
        self.writer.syncs()
    }

    /// How long the write in progress has waited for the disk.
    pub fn current_write_duration(&self) -> Option<std::time::Duration> {
        self.writer.current_write_duration()
    }

    /// Whether every synced write of the last few seconds was slow.
    pub fn is_disk_slow(&self) -> bool {
        self.writer.is_disk_slow()
    }

    /// Bytes appended to the log of all groups since it was opened.
    pub fn appended_bytes(&self) -> u64 {
        self.appended_bytes.load(Ordering::Relaxed)
    }

    fn load(&self, id: GroupId) -> Result<GroupState, io::Error> {
        let fail = |e| db_error(&self.path, "read the log", e);
        let named = |e: io::Error| io::Error::new(e.kind(), format!("{}: log of {id}: {e}", self.path.display()));
        let vote = match self.db.get(key(id, KIND_VOTE)).map_err(fail)? {
            Some(bytes) => Some(codec::from_bytes::<EncodedVote>(&bytes, "vote").map_err(named)?),
            None => None,
        };
        let (term, leader, committed) = vote.map_or((0, 0, false), |vote| (vote.term, vote.leader, vote.committed));
        tracing::trace!(group = id.as_u64(), term, leader, committed, "vote loaded");
        let purged: Option<RaftLogId> = match self.db.get(key(id, KIND_PURGED)).map_err(fail)? {
            Some(bytes) => Some(codec::from_bytes::<EncodedLogId>(&bytes, "purged log id").map_err(named)?.into()),
            None => None,
        };
        let first = purged.as_ref().map_or(0, |id| id.index + 1);
        self.remove_purged(id, first)?;
        let mut read = ReadOptions::default();
        read.set_iterate_lower_bound(entry_key(id, first));
        read.set_iterate_upper_bound(key(id, KIND_ENTRY + 1));
        let last = match self.db.iterator_opt(IteratorMode::End, read).next() {
            Some(item) => {
                let (key, value) = item.map_err(fail)?;
                Some(self.decode(id, index_of(&key), value)?)
            }
            None => None,
        };
        // An interrupted purge can leave purged entries behind, but never a hole after them.
        if last.is_some() && self.db.get(entry_key(id, first)).map_err(fail)?.is_none() {
            return Err(self.damaged(id, first, "is missing"));
        }
        let committed: Option<RaftLogId> = match self.db.get(committed_key(id)).map_err(fail)? {
            Some(bytes) => Some(codec::from_bytes::<EncodedLogId>(&bytes, "committed log id").map_err(named)?.into()),
            None => None,
        };
        // An unsynced log may have lost the committed entry. The commit index is then ignored.
        let last = last.map(|entry| entry.log_id);
        // Promises for short leases are not stored, so one may be open for any vote.
        let vote = vote.map(|vote| (vote, self.opened_at + crate::types::SHORT_PROMISE));
        Ok(GroupState::new(vote, purged, last, committed.filter(|committed| Some(*committed) <= last)))
    }

    /// Deletes the entries below `first` that an interrupted purge has left.
    fn remove_purged(&self, id: GroupId, first: u64) -> Result<(), io::Error> {
        let mut read = ReadOptions::default();
        read.set_iterate_upper_bound(entry_key(id, first));
        let mut batch = WriteBatch::default();
        for item in self.db.iterator_opt(IteratorMode::From(&entry_key(id, 0), Direction::Forward), read) {
            let (key, _) = item.map_err(|e| db_error(&self.path, "read the log", e))?;
            batch.delete(key);
        }
        if batch.is_empty() {
            return Ok(());
        }
        self.db.write_opt(batch, &synced()).map_err(|e| db_error(&self.path, "remove purged entries", e))
    }

    /// Reads consecutive entries from `start..end`. Leading entries may be missing after a concurrent purge. Any later
    /// hole is an error.
    pub(super) fn read(
        &self,
        id: GroupId,
        start: u64,
        end: u64,
        bytes_max: usize,
    ) -> Result<Vec<RaftEntry>, io::Error> {
        let mut read = ReadOptions::default();
        read.set_iterate_upper_bound(entry_key(id, end));
        let from = entry_key(id, start);
        let mut entries: Vec<RaftEntry> = Vec::new();
        let mut size = 0;
        for item in self.db.iterator_opt(IteratorMode::From(&from, Direction::Forward), read) {
            let (key, value) = item.map_err(|e| db_error(&self.path, "read the log", e))?;
            let index = index_of(&key);
            if let Some(previous) = entries.last()
                && index != previous.log_id.index + 1
            {
                return Err(self.damaged(id, previous.log_id.index + 1, "is missing"));
            }
            size += value.len();
            entries.push(self.decode(id, index, value)?);
            if size >= bytes_max {
                break;
            }
        }
        Ok(entries)
    }

    fn decode(&self, id: GroupId, index: u64, value: Box<[u8]>) -> Result<RaftEntry, io::Error> {
        let entry = codec::decode_entry(Bytes::from(value))
            .map_err(|e| self.unreadable(e.kind(), id, index, &e.to_string()))?;
        if entry.log_id.index != index {
            return Err(self.damaged(id, index, &format!("holds entry {}", entry.log_id.index)));
        }
        Ok(entry)
    }

    pub(super) fn damaged(&self, id: GroupId, index: u64, what: &str) -> io::Error {
        self.unreadable(io::ErrorKind::InvalidData, id, index, what)
    }

    fn unreadable(&self, kind: io::ErrorKind, id: GroupId, index: u64, what: &str) -> io::Error {
        io::Error::new(kind, format!("{}: log of {id}: entry {index}: {what}", self.path.display()))
    }
}

/// Flags a group as having possibly lost writes, and truncates its log at the first hole. A hole arises if one WAL file
/// lost its end while the next one reached the disk.
fn record_lost_writes(db: &DB, id: GroupId) -> Result<(), rocksdb::Error> {
    let (mut batch, mut read) = (WriteBatch::default(), ReadOptions::default());
    read.set_iterate_upper_bound(key(id, KIND_ENTRY + 1));
    let purged =
        db.get(purged_key(id))?.and_then(|bytes| codec::from_bytes::<EncodedLogId>(&bytes, "purged log id").ok());
    let mut next = purged.map_or(0, |id| id.index + 1);
    let mut entries = db.raw_iterator_opt(read);
    entries.seek(entry_key(id, next));
    while let Some(key) = entries.key() {
        if index_of(key) == next {
            next += 1;
        } else {
            batch.delete(key);
        }
        entries.next();
    }
    entries.status()?;
    batch.put(key(id, KIND_LOST_WRITES), []);
    db.write_opt(batch, &synced())
}

pub(super) fn vote_key(id: GroupId) -> Vec<u8> {
    key(id, KIND_VOTE)
}

pub(super) fn purged_key(id: GroupId) -> Vec<u8> {
    key(id, KIND_PURGED)
}

pub(super) fn committed_key(id: GroupId) -> Vec<u8> {
    key(id, KIND_COMMITTED)
}

fn key(id: GroupId, kind: u8) -> Vec<u8> {
    let mut key = id.as_u64().to_be_bytes().to_vec();
    key.push(kind);
    key
}

pub(super) fn entry_key(id: GroupId, index: u64) -> Vec<u8> {
    let mut key = key(id, KIND_ENTRY);
    key.extend_from_slice(&index.to_be_bytes());
    key
}

fn index_of(key: &[u8]) -> u64 {
    key.last_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

fn db_error(path: &Path, what: &str, error: rocksdb::Error) -> io::Error {
    let text = format!("{}: {what}: {error}", path.display());
    if damage::is_corruption(&error) {
        damage::record(path, &text);
    }
    io::Error::other(text)
}
