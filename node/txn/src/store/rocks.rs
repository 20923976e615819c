//! An element's store on disk. RocksDB's write-ahead log is off, because the Raft log replaces it. Flushes are atomic,
//! so all column families always recover to the same log position.
//!
//! A new store is created under another name and then renamed, so a directory holds either a whole store or none.
//! Errors name the affected file. Nothing is repaired here, because the element is rebuilt from its peers.

mod cursor;
mod families;
mod ingest;
mod memory;
mod overhead;
mod reclaim;
mod row_cache;
mod scan;
mod sweep;
mod verify;

use std::fs;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Weak, mpsc};

use bytes::Bytes;
use quorate_levels::Feature;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::perf::{PerfStatsLevel, set_perf_stats};
use rocksdb::{
    BlockBasedOptions, BottommostLevelCompaction, ColumnFamily, ColumnFamilyDescriptor, CompactOptions, DB,
    DBRawIterator, Env, FlushOptions, InfoLogger, LogLevel, Options, ReadOptions, WriteBatch, WriteOptions,
};

use self::cursor::RocksCursor;
use self::families::{FILTER_SHARE, FILTERED_FAMILIES, SMALL_FILTER_BYTES, family_options};
pub use self::memory::StoreMemory;
use self::overhead::Reservation;
use self::row_cache::CachedRows;
use self::sweep::Sweep;
pub use self::verify::verify_files;
use super::StoreError;
use super::kv::{
    Batch, BriefVisitor, Change, Completion, Cursor, EntryVisitor, Family, FileRows, FoundCallback, InitStore,
    KeyRange, Kv, ReclaimRequest, Visitor,
};
use super::thresholds::DurableThresholds;

/// The number of flush threads, which all stores of the process share. A flush mostly waits for the disk, once for each
/// column family. If a store's flush queued behind those of other stores, that store's writes would stall.
const FLUSH_THREADS: i32 = 4;

/// The most compactions of one store that run at once, and the cores for each.
const STORE_COMPACTIONS_MAX: usize = 4;
const CORES_PER_COMPACTION: usize = 2;

/// The size of a store's rows from which its lowest level is compressed with Zstandard. That saves about a third of the
/// space, but slows every read that misses the cache, and a small store has nearly all rows in its lowest level.
const ZSTANDARD_BYTES_MIN: u64 = if cfg!(test) { 256 << 10 } else { 1 << 30 };
const ZSTANDARD_OPTIONS: [(&str, &str); 2] =
    [("bottommost_compression", "kZSTD"), ("bottommost_compression_opts", "{level=1;enabled=true}")];

/// Flushes and compactions start writeback after this many bytes. If a whole file reached the disk only with its final
/// fsync, the Raft log's fsyncs would queue behind it, and so would all commits.
const WRITEBACK_BYTES: u64 = 1 << 20;

/// The disk space that is preallocated for a MANIFEST at a time. RocksDB's default would make up most of an empty
/// store's size.
const MANIFEST_STEP_BYTES: usize = 64 << 10;

/// `get_many` uses an iterator from this many keys on. The iterator may step over this many unrequested entries, plus
/// [`WALK_SKIPS_PER_KEY`] for each requested key.
const WALK_KEYS_MIN: usize = 32;
const WALK_SKIPS_PER_KEY: usize = 4;

fn compactions_by_cores() -> usize {
    std::thread::available_parallelism().map_or(1, |cores| cores.get() / CORES_PER_COMPACTION)
}

/// Sets how many compactions all stores of the process run at once: as many as its cores allow and `fitting` on the
/// disk, and at least one.
pub fn limit_compactions(fitting: usize) {
    static BY_CORES: LazyLock<usize> = LazyLock::new(compactions_by_cores);
    // Even on few cores, one long compaction must not stall the writes of all other stores.
    let threads = fitting.clamp(1, (*BY_CORES).max(2));
    if let Ok(mut env) = Env::new() {
        env.set_low_priority_background_threads(i32::try_from(threads).unwrap_or(1));
    }
}

pub(crate) struct RocksKv {
    db: DB,
    memory: StoreMemory,
    row_cache: CachedRows,
    /// Reused, since each lookup or write would otherwise allocate its own options.
    read_options: ReadOptions,
    write_options: WriteOptions,
    path: PathBuf,
    thresholds: Arc<DurableThresholds>,
    sweep: Sweep,
    bytes_since_flush: AtomicUsize,
    has_full_filters: AtomicBool,
    uses_zstandard: AtomicBool,
    _reservation: Reservation,
    /// A token that lives as long as the store's files are open. It is declared after `db`, and so dropped after it.
    open_files: Arc<()>,
}

impl RocksKv {
    /// Opens the store in a directory. With `create`, creates it if the directory is missing or empty.
    pub(crate) fn open(
        path: &Path,
        memory: &StoreMemory,
        thresholds: &Arc<DurableThresholds>,
        create: Option<InitStore<'_>>,
    ) -> Result<Self, StoreError> {
        let current = path.join("CURRENT");
        let exists = current.try_exists().map_err(io_error(&current))?;
        if !exists {
            let empty = match fs::read_dir(path) {
                Err(error) if error.kind() == ErrorKind::NotFound => true,
                entries => entries.map_err(io_error(path))?.next().is_none(),
            };
            let Some(init) = create else { return Err(StoreError::Missing(path.to_owned())) };
            if !empty {
                return Err(StoreError::Damaged {
                    path: current,
                    cause: "the file is missing in a directory that is not empty".to_owned(),
                });
            }
            Self::create(path, memory, thresholds, init)?;
        }
        Self::check_families(path)?;
        Self::open_existing(path, memory, thresholds, false)
    }

    fn create(
        path: &Path,
        memory: &StoreMemory,
        thresholds: &Arc<DurableThresholds>,
        init: InitStore<'_>,
    ) -> Result<(), StoreError> {
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(".new");
        let new = path.with_file_name(name);
        ignore_not_found(fs::remove_dir_all(&new)).map_err(io_error(&new))?;
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent).map_err(io_error(parent))?;
        }
        let kv = Self::open_existing(&new, memory, thresholds, true)?;
        init(&kv)?;
        kv.flush()?;
        drop(kv);
        ignore_not_found(fs::remove_dir(path)).map_err(io_error(path))?;
        fs::rename(&new, path).map_err(io_error(path))?;
        if let Some(parent) = path.parent() {
            fs::File::open(parent).and_then(|dir| dir.sync_all()).map_err(io_error(parent))?;
        }
        Ok(())
    }

    fn check_families(path: &Path) -> Result<(), StoreError> {
        let mut found = DB::list_cf(&Options::default(), path).map_err(|e| damaged(path, &e))?;
        let mut wanted: Vec<String> = Family::ALL.iter().map(|f| f.name().to_owned()).collect();
        wanted.push("default".to_owned());
        found.sort();
        wanted.sort();
        if found != wanted {
            return Err(StoreError::Foreign {
                path: path.to_owned(),
                cause: format!("it has the column families {}", found.join(", ")),
            });
        }
        Ok(())
    }

    fn open_existing(
        path: &Path,
        memory: &StoreMemory,
        thresholds: &Arc<DurableThresholds>,
        create: bool,
    ) -> Result<Self, StoreError> {
        let mut options = Options::default();
        options.create_if_missing(create);
        options.create_missing_column_families(create);
        options.set_atomic_flush(true);
        options.set_paranoid_checks(true);
        // Apply is the only writer, and hashed write buffers do not support concurrent writers.
        options.set_allow_concurrent_memtable_write(false);
        // A limit per store. Under a shared limit, the next store to write would be flushed, however little it holds.
        options.set_db_write_buffer_size(memory.write_buffer_bytes);
        // One of the jobs is the flush.
        options.set_max_background_jobs(1 + compactions_by_cores().clamp(1, STORE_COMPACTIONS_MAX) as i32);
        options.set_bytes_per_sync(WRITEBACK_BYTES);
        let mut threads = Env::new().map_err(|e| damaged(path, &e))?;
        threads.set_high_priority_background_threads(FLUSH_THREADS);
        options.set_env(&threads);
        options.set_max_open_files(memory.open_files);
        // By default, RocksDB starts 15 threads for each family to open its files. Each thread leaves a few long-lived
        // allocations, which keep memory pages from being freed.
        options.set_max_file_opening_threads(1);
        // Use one shard for the cache of open files. With RocksDB's default of 64, a few files fill a shard
        // permanently, and any further file in that shard is reopened for each lookup.
        options.set_table_cache_num_shard_bits(0);
        options.set_info_logger(logger(path));
        options.set_stats_dump_period_sec(0);
        options.set_max_manifest_file_size(32 << 20);
        options.set_manifest_preallocation_size(MANIFEST_STEP_BYTES);
        // The default family stays empty, but would otherwise get a block cache of its own.
        let (mut unused, mut table) = (Options::default(), BlockBasedOptions::default());
        table.set_block_cache(&memory.cache);
        unused.set_block_based_table_factory(&table);
        let mut families = vec![ColumnFamilyDescriptor::new("default", unused)];
        families.extend(Family::ALL.map(|family| {
            let options = family_options(family, memory, thresholds);
            ColumnFamilyDescriptor::new(family.name(), options)
        }));
        let db = DB::open_cf_descriptors(&options, path, families).map_err(|e| damaged(path, &e))?;
        ingest::remove_temporary_files(path)?;
        let (row_cache, read_options, mut write_options) =
            (CachedRows::new(&memory.rows), ReadOptions::default(), WriteOptions::default());
        write_options.disable_wal(true);
        Ok(RocksKv {
            db,
            memory: memory.clone(),
            row_cache,
            read_options,
            write_options,
            path: path.to_owned(),
            thresholds: thresholds.clone(),
            sweep: Sweep::default(),
            bytes_since_flush: AtomicUsize::new(0),
            has_full_filters: AtomicBool::new(false),
            uses_zstandard: AtomicBool::new(false),
            _reservation: memory.overhead.reserve(),
            open_files: Arc::default(),
        })
    }

    fn family(&self, family: Family) -> &ColumnFamily {
        self.db.cf_handle(family.name()).expect("all column families are opened with the store")
    }

    /// Opens an iterator, and switches off the calling thread's performance counters. RocksDB enables them by default,
    /// and updates several for each entry.
    fn iterator(&self, family: Family, options: ReadOptions) -> DBRawIterator<'_> {
        set_perf_stats(PerfStatsLevel::Disable);
        self.db.raw_iterator_cf_opt(self.family(family), options)
    }

    /// Finds ascending keys with an iterator, as long as that is faster than point lookups. Returns how many keys it
    /// has covered.
    fn walk(&self, family: Family, keys: &[&[u8]], found: FoundCallback<'_>) -> usize {
        let [first, .., last] = keys else { return 0 };
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(crate::protocol::next_key(last));
        options.set_max_skippable_internal_keys((WALK_SKIPS_PER_KEY * keys.len()) as u64);
        let mut iterator = self.iterator(family, options);
        let (mut done, mut steps) = (0, 0);
        iterator.seek(first);
        while let Some((key, value)) = iterator.item() {
            done += keys[done..].iter().take_while(|wanted| **wanted < key).count();
            if keys.get(done) == Some(&key) {
                found(done, value);
                done += 1;
            }
            steps += 1;
            if steps > WALK_KEYS_MIN + WALK_SKIPS_PER_KEY * done {
                return done;
            }
            iterator.next();
        }
        // After an error, the caller looks up the remaining keys one by one. Those lookups report the error again,
        // unless the iterator had only reached its limit of skipped tombstones.
        if iterator.status().is_ok() { keys.len() } else { done }
    }

    /// Switches to Zstandard once the store is large, and its durable feature level keeps older binaries away.
    fn choose_compression(&self) {
        if !self.uses_zstandard.load(Ordering::Relaxed)
            && self.thresholds.get().level >= Feature::ZstandardStores.level()
            && self.bytes_on_disk(Family::Rows) >= ZSTANDARD_BYTES_MIN
        {
            // After a failure, the next flush tries again.
            let is_set = self.db.set_options_cf(self.family(Family::Rows), &ZSTANDARD_OPTIONS).is_ok();
            self.uses_zstandard.store(is_set, Ordering::Relaxed);
        }
    }

    fn damaged(&self, error: &rocksdb::Error) -> StoreError {
        damaged(&self.path, error)
    }
}

/// Sends RocksDB's warnings to the instance's log. RocksDB's own `LOG` file would cost each store a file descriptor and
/// 250 kB of memory.
fn logger(path: &Path) -> InfoLogger {
    let path = path.to_owned();
    InfoLogger::new_callback_logger(LogLevel::Warn, move |level, text| match level {
        // Every ingested file causes these, and they need no action.
        LogLevel::Warn if text.contains("Tail prefetch size") || text.contains("without unique ID") => {}
        LogLevel::Warn => tracing::info!(store = %path.display(), text, "RocksDB reports a warning"),
        LogLevel::Error | LogLevel::Fatal => tracing::warn!(store = %path.display(), text, "RocksDB reports an error"),
        // The dump of all options bypasses the logger's level.
        LogLevel::Debug | LogLevel::Info | LogLevel::Header => {}
    })
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    let path = path.to_owned();
    move |error| StoreError::Damaged { path, cause: error.to_string() }
}

fn ignore_not_found(removed: io::Result<()>) -> io::Result<()> {
    removed.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

fn damaged(path: &Path, error: &rocksdb::Error) -> StoreError {
    StoreError::Damaged { path: path.to_owned(), cause: error.to_string() }
}

impl Kv for RocksKv {
    fn open_files(&self) -> Weak<()> {
        Arc::downgrade(&self.open_files)
    }

    fn get(&self, family: Family, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, StoreError> {
        self.row_cache.get(family, key, found, || {
            self.db.get_pinned_cf_opt(self.family(family), key, &self.read_options).map_err(|e| self.damaged(&e))
        })
    }

    fn get_many(&self, family: Family, keys: &[&[u8]], found: FoundCallback<'_>) -> Result<(), StoreError> {
        let may_walk = keys.len() >= WALK_KEYS_MIN && keys.is_sorted_by(|a, b| a < b);
        let done = if may_walk { self.walk(family, keys, found) } else { 0 };
        (done..keys.len()).try_for_each(|at| self.get(family, keys[at], &mut |value| found(at, value)).map(drop))
    }

    fn scan(&self, family: Family, range: KeyRange<'_>, visit: Visitor<'_>) -> Result<(), StoreError> {
        self.scan_range(family, range, true, visit)
    }

    fn scan_rows_briefly(&self, range: KeyRange<'_>, visit: BriefVisitor<'_>) -> bool {
        self.scan_until_tombstones(range, visit)
    }

    fn cursor(&self, family: Family) -> Box<dyn Cursor + '_> {
        Box::new(RocksCursor::new(self, family))
    }

    fn write(&self, batch: &Batch) -> Result<(), StoreError> {
        let changes = batch.changes();
        self.bytes_since_flush.fetch_add(batch.size(), Ordering::Relaxed);
        let mut out = WriteBatch::with_capacity_bytes(batch.size() + 16 * changes.len() + 16);
        // Cache the handles, because each lookup searches by name.
        let mut families = [None; Family::ALL.len()];
        for (change, family, key, rest) in changes {
            let family = *families[family as usize].get_or_insert_with(|| self.family(family));
            match change {
                Change::Put => out.put_cf(family, key, rest),
                Change::Delete => out.delete_cf(family, key),
                Change::DeleteRange => out.delete_range_cf(family, key, rest),
            }
        }
        self.row_cache.wrap_write(batch, || self.db.write_opt(out, &self.write_options).map_err(|e| self.damaged(&e)))
    }

    fn build_file(&self, head: &[u8], rows: FileRows<'_, '_>) -> Result<Bytes, StoreError> {
        self.build_sorted_file(head, rows)
    }

    fn ingest(&self, _keys: Range<&[u8]>, file: &Bytes) -> Result<(), StoreError> {
        self.ingest_sorted_file(file)
    }

    fn flush(&self) -> Result<(), StoreError> {
        self.choose_compression();
        // The new filter size applies to the write buffers that this flush creates.
        if self.is_flush_due() {
            self.has_full_filters.store(true, Ordering::Relaxed);
            let share = FILTER_SHARE.to_string();
            for family in FILTERED_FAMILIES {
                // Ignore errors: small filters are only slower, and the flush reports a disk error.
                drop(self.db.set_options_cf(self.family(family), &[("memtable_prefix_bloom_size_ratio", &share)]));
            }
        }
        self.bytes_since_flush.store(0, Ordering::Relaxed);
        let mut options = FlushOptions::default();
        options.set_wait(true);
        let families = Family::ALL.map(|family| self.family(family));
        self.db.flush_cfs_opt(&families, &options).map_err(|e| self.damaged(&e))
    }

    fn is_flush_due(&self) -> bool {
        !self.has_full_filters.load(Ordering::Relaxed)
            && self.bytes_since_flush.load(Ordering::Relaxed) > SMALL_FILTER_BYTES
    }

    fn compact(&self) -> Result<(), StoreError> {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        for family in Family::ALL {
            self.db.compact_range_cf_opt(self.family(family), None::<&[u8]>, None::<&[u8]>, &options);
        }
        Ok(())
    }

    fn reclaim(&self, request: ReclaimRequest<'_>) -> Result<(), StoreError> {
        self.compact_in_steps(request)
    }

    fn sweep(&self, may_write: &dyn Fn(u64) -> bool) -> Result<bool, StoreError> {
        self.sweep_once(may_write)
    }

    fn dead_bytes(&self) -> u64 {
        self.sweep.dead_bytes.load(Ordering::Relaxed)
    }

    fn bytes_on_disk(&self, family: Family) -> u64 {
        let bytes = self.db.property_int_value_cf(self.family(family), rocksdb::properties::LIVE_SST_FILES_SIZE);
        bytes.ok().flatten().unwrap_or(0)
    }

    fn row_bytes_in(&self, start: &[u8], end: &[u8]) -> u64 {
        self.db.get_approximate_sizes_cf(self.family(Family::Rows), &[rocksdb::Range::new(start, end)]).iter().sum()
    }

    fn cache_share(&self, start: &[u8], end: &[u8]) -> f64 {
        self.row_bytes_in(start, end) as f64 / self.memory.cache_bytes.max(1) as f64
    }

    fn checkpoint(&self, target: &Path) -> Result<(), StoreError> {
        // A checkpoint copies only files. Without a write-ahead log, the write buffers must be flushed first.
        self.flush()?;
        let checkpoint = Checkpoint::new(&self.db).map_err(|e| self.damaged(&e))?;
        checkpoint.create_checkpoint(target).map_err(|error| {
            // A checkpoint links the store's files into the target. Only the kind of error shows whether the store or
            // the target is at fault.
            let is_missing = error.to_string().contains("No such file") && target.parent().is_some_and(Path::exists);
            let is_store_at_fault = error.kind() == rocksdb::ErrorKind::Corruption || is_missing;
            damaged(if is_store_at_fault { &self.path } else { target }, &error)
        })
    }

    fn visit_snapshot(self: Arc<Self>, family: Family, start: Bytes, mut visit: EntryVisitor, done: Completion) {
        // The snapshot borrows the store, so the new thread must create the snapshot itself. The caller waits until it
        // exists.
        let (taken, wait) = mpsc::channel();
        quorate_platform::spawn_thread(move || {
            let snapshot = self.db.snapshot();
            // The receiver waits below.
            let _ = taken.send(());
            let mut options = ReadOptions::default();
            options.fill_cache(false);
            options.set_readahead_size(256 << 10);
            let mut iterator = snapshot.raw_iterator_cf_opt(self.family(family), options);
            iterator.seek(start);
            while let Some((key, value)) = iterator.item() {
                if visit(key, value).is_break() {
                    break;
                }
                iterator.next();
            }
            done(iterator.status().map_err(|e| self.damaged(&e)));
        });
        wait.recv().expect("the thread answers before it does anything that can fail");
    }
}

#[cfg(test)]
mod tests;
