//! An element's store on disk. RocksDB's write-ahead log is off, because the Raft log replaces it. Flushes are atomic,
//! so all column families always recover to the same log position.
//!
//! A new store is created under another name and then renamed, so a directory holds either a whole store or none.
//! Errors name the affected file. Nothing is repaired here, because the element is rebuilt from its peers.

mod cursor;
mod ingest;
mod overhead;
mod reclaim;
mod row_cache;
mod scan;
mod sweep;

use std::ffi::{CStr, CString};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Weak, mpsc};

use bytes::Bytes;
use quorate_levels::Feature;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::compaction_filter::{CompactionFilter, Decision};
use rocksdb::compaction_filter_factory::{CompactionFilterContext, CompactionFilterFactory};
use rocksdb::perf::{PerfStatsLevel, set_perf_stats};
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, BottommostLevelCompaction, Cache, ColumnFamily, ColumnFamilyDescriptor,
    CompactOptions, DB, DBCompactionStyle, DBCompressionType, DBRawIterator, DataBlockIndexType, Env, FlushOptions,
    InfoLogger, LogLevel, MemtableFactory, Options, ReadOptions, SliceTransform, WriteBatch, WriteOptions,
};

use self::cursor::RocksCursor;
use self::overhead::{Overhead, Reservation};
use self::row_cache::{CachedRows, RowCache};
use self::sweep::Sweep;
use super::StoreError;
use super::kv::{
    Batch, Change, Completion, Cursor, EntryVisitor, Family, FileRows, FoundCallback, InitStore, KeyRange, Kv,
    ReclaimRequest, Visitor,
};
use super::record;
use super::thresholds::{DurableThresholds, Thresholds};

/// The row cache takes additional memory: the size of the block cache divided by this.
const ROW_CACHE_SHARE: usize = 4;
/// The size of index and filter partitions, in bytes.
const METADATA_BLOCK: usize = 4 << 10;

/// The smallest and the default target size of a compaction's output files.
const FILE_BYTES: (u64, u64) = (4 << 20, 64 << 20);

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

/// The `staged` family is compacted once it has this many level-0 files. RocksDB slows writes down at 20.
const STAGED_L0_FILES: i32 = 10;

/// Most lookups in these families are for absent keys: inserts, and unknown transactions. Their write buffers therefore
/// have Bloom filters, which take `FILTER_SHARE` of a full buffer.
const FILTERED_FAMILIES: [Family; 3] = [Family::Rows, Family::Outcomes, Family::Prepared];
const FILTER_SHARE: f64 = 0.025;
/// A write buffer's Bloom filter allocates all its memory at once. So filters are sized for only this many bytes of
/// writes, until the store receives more than that between two flushes.
const SMALL_FILTER_BYTES: usize = 1 << 20;

/// The disk space that is preallocated for a MANIFEST at a time. RocksDB's default would make up most of an empty
/// store's size.
const MANIFEST_STEP_BYTES: usize = 64 << 10;

/// RocksDB compacts a file with this share of tombstones into the next level.
const TOMBSTONE_SHARE: f64 = 0.4;

/// The number of hash buckets in the `history` family's write buffer: about one per eight versions when the buffer is
/// full. The buckets take memory even in an idle store.
const HISTORY_BUCKETS: usize = 16 << 10;

/// Write buffers grow by this many bytes. Blocks are small, since most buffers stay nearly empty.
const ARENA_BLOCK_BYTES: usize = 32 << 10;

/// Removes all cached blocks of a file when it is deleted. Otherwise a small, busy store fills the cache with them.
const UNCACHE_OPTION: &str = "uncache_aggressiveness=10000";

/// `get_many` uses an iterator from this many keys on. The iterator may step over this many unrequested entries, plus
/// [`WALK_SKIPS_PER_KEY`] for each requested key.
const WALK_KEYS_MIN: usize = 32;
const WALK_SKIPS_PER_KEY: usize = 4;

/// The caches that all stores of a process share, and each store's limits for write buffers and files.
#[derive(Clone)]
pub struct StoreMemory {
    cache: Cache,
    cache_bytes: usize,
    overhead: Arc<Overhead>,
    rows: Arc<RowCache>,
    write_buffer_bytes: usize,
    open_files: i32,
    file_bytes: u64,
}

impl StoreMemory {
    /// Default size of the block cache that all elements share, in bytes.
    pub const CACHE_BYTES: usize = 64 << 20;

    /// Default size of the write buffers of one element, in bytes.
    pub const WRITE_BUFFER_BYTES: usize = 16 << 20;

    /// Creates a shared block cache of `cache_bytes`, which includes index and filter blocks, and a row cache of a
    /// quarter of that. Each store gets write buffers of about `write_buffer_bytes`, and up to three times that if
    /// flushes fall behind.
    pub fn new(cache_bytes: usize, write_buffer_bytes: usize) -> Self {
        // In this cache, a hit takes no lock and reorders no list. The argument 0 makes the cache estimate the size of
        // entries itself.
        let cache = Cache::new_hyper_clock_cache(cache_bytes, 0);
        StoreMemory {
            overhead: Arc::new(Overhead::new(cache.clone(), cache_bytes)),
            cache,
            cache_bytes,
            rows: Arc::new(RowCache::new(cache_bytes / ROW_CACHE_SHARE)),
            write_buffer_bytes,
            open_files: 256,
            file_bytes: FILE_BYTES.1,
        }
    }

    /// The approximate memory of the open stores when they are idle. The block cache shrinks to compensate for this
    /// memory.
    pub fn overhead_bytes(&self) -> usize {
        self.overhead.bytes()
    }

    /// Sets how many files each store keeps open. The default is 256.
    #[must_use]
    pub fn with_open_files(self, limit: usize) -> Self {
        StoreMemory { open_files: i32::try_from(limit).unwrap_or(i32::MAX), ..self }
    }

    /// Lowers the target file size so that a compaction usually needs at most `bytes` of free disk space. A compaction
    /// writes about a dozen files before it removes any.
    #[must_use]
    pub fn with_compaction_space(self, bytes: u64) -> Self {
        StoreMemory { file_bytes: (bytes / 16).clamp(FILE_BYTES.0, FILE_BYTES.1), ..self }
    }
}

impl Default for StoreMemory {
    fn default() -> Self {
        Self::new(Self::CACHE_BYTES, Self::WRITE_BUFFER_BYTES)
    }
}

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

fn family_options(family: Family, memory: &StoreMemory, thresholds: &Arc<DurableThresholds>) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&memory.cache);
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    table.set_format_version(5);
    // Unpartitioned, the index and filter of a large file take megabytes, and a cache miss would read all of that.
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);
    table.set_metadata_block_size(METADATA_BLOCK);
    table.set_pin_top_level_index_and_filter(true);
    table.set_cache_index_and_filter_blocks_with_high_priority(true);
    if family != Family::History {
        table.set_bloom_filter(10.0, false);
        table.set_whole_key_filtering(true);
        table.set_data_block_index_type(DataBlockIndexType::BinaryAndHash);
    }
    let mut options = Options::default().get_options_from_string(UNCACHE_OPTION).expect("RocksDB knows this option");
    options.set_block_based_table_factory(&table);
    // Automatic compactions run on other threads, at times that a simulation's seed does not determine.
    options.set_disable_auto_compactions(quorate_platform::is_simulated());
    options.set_compression_type(DBCompressionType::Lz4);
    // When one family's write buffer is full, all families are flushed. To avoid early flushes, each family's buffer
    // may grow to the store's whole limit. The total size of the buffers is limited separately.
    options.set_write_buffer_size(memory.write_buffer_bytes);
    options.set_arena_block_size(ARENA_BLOCK_BYTES);
    options.set_max_write_buffer_number(5);
    options.set_target_file_size_base(memory.file_bytes);
    options.set_max_bytes_for_level_base(4 * memory.file_bytes);
    if FILTERED_FAMILIES.contains(&family) {
        let share = SMALL_FILTER_BYTES as f64 / memory.write_buffer_bytes.max(SMALL_FILTER_BYTES) as f64;
        options.set_memtable_prefix_bloom_ratio(FILTER_SHARE * share);
        options.set_memtable_whole_key_filtering(true);
    }
    if family == Family::History {
        // Every change writes here, and the rare reads need only one row's versions. So the buffer is hashed, and
        // sorted only when it is flushed.
        options.set_prefix_extractor(SliceTransform::create("quorate.history", record::prefix_of_history_key, None));
        options.set_memtable_factory(MemtableFactory::HashLinkList { bucket_count: HISTORY_BUCKETS });
    }
    if matches!(family, Family::Rows | Family::History) {
        // Above the lowest level, the compaction filter turns garbage into tombstones. `sweep` cannot see those, so
        // RocksDB must compact them by itself.
        options.add_compact_on_deletion_collector_factory(0, 0, TOMBSTONE_SHARE);
    }
    if family == Family::Staged {
        // Staged writes are deleted soon, so delay compaction until it can merge them with their tombstones in one
        // pass.
        options.set_level_zero_file_num_compaction_trigger(STAGED_L0_FILES);
    }
    if matches!(family, Family::Outcomes | Family::Prepared) {
        // Transaction ids ascend, so files rarely overlap, and leveled compaction would keep each of them with its
        // garbage.
        options.set_compaction_style(DBCompactionStyle::Universal);
    }
    if let Some(name) = filter_name(family) {
        options.set_compaction_filter_factory(GcFilterFactory { family, name, thresholds: thresholds.clone() });
    }
    options
}

fn filter_name(family: Family) -> Option<CString> {
    match family {
        Family::Rows | Family::History | Family::Outcomes => {
            Some(CString::new(format!("quorate.{}", family.name())).expect("names of families hold no zero byte"))
        }
        Family::Prepared | Family::Staged | Family::Meta => None,
    }
}

struct GcFilterFactory {
    family: Family,
    name: CString,
    thresholds: Arc<DurableThresholds>,
}

impl CompactionFilterFactory for GcFilterFactory {
    type Filter = GcFilter;

    fn create(&mut self, _context: CompactionFilterContext) -> GcFilter {
        GcFilter { family: self.family, name: self.name.clone(), thresholds: self.thresholds.get() }
    }

    fn name(&self) -> &CStr {
        &self.name
    }
}

struct GcFilter {
    family: Family,
    name: CString,
    thresholds: Arc<Thresholds>,
}

impl CompactionFilter for GcFilter {
    fn filter(&mut self, _level: u32, key: &[u8], value: &[u8]) -> Decision {
        if self.thresholds.is_garbage(self.family, key, value) { Decision::Remove } else { Decision::Keep }
    }

    fn name(&self) -> &CStr {
        &self.name
    }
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

    fn cursor(&self, family: Family) -> Box<dyn Cursor + '_> {
        Box::new(RocksCursor::new(self, family))
    }

    fn write(&self, batch: Batch) -> Result<(), StoreError> {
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
        self.row_cache.wrap_write(&batch, || self.db.write_opt(out, &self.write_options).map_err(|e| self.damaged(&e)))
    }

    fn build_file(&self, head: &[u8], rows: FileRows<'_, '_>) -> Result<Bytes, StoreError> {
        self.build_sorted_file(head, rows)
    }

    fn ingest(&self, file: &Bytes) -> Result<(), StoreError> {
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

    fn visit_snapshot(self: Arc<Self>, family: Family, mut visit: EntryVisitor, done: Completion) {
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
            iterator.seek_to_first();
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
mod tests {
    use std::ops::ControlFlow;

    use rocksdb::perf::{PerfContext, PerfMetric};

    use super::*;
    use crate::clock::Timestamp;

    const FLUSHES: u8 = 40;

    /// A store with `FLUSHES` ascending keys, flushed after each one.
    fn store_with_many_files(folder: &Path, family: Family) -> RocksKv {
        let memory = StoreMemory::default().with_open_files(64);
        let kv = RocksKv::open(&folder.join("store"), &memory, &Arc::default(), Some(&|_| Ok(()))).unwrap();
        for key in 0..FLUSHES {
            let mut batch = Batch::default();
            batch.put(family, vec![key], vec![key]);
            kv.write(batch).unwrap();
            kv.flush().unwrap();
        }
        kv.db.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
        kv
    }

    #[test]
    fn files_stay_open_below_the_open_file_limit() {
        let folder = tempfile::tempdir().unwrap();
        let kv = store_with_many_files(folder.path(), Family::Rows);
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut counters = PerfContext::default();
        let [cold, warm] = [(); 2].map(|()| {
            counters.reset();
            assert!((0..FLUSHES).all(|key| kv.get(Family::Rows, &[key], &mut |_| {}).unwrap()));
            counters.metric(PerfMetric::BlockReadCount)
        });
        assert!(cold >= FLUSHES.into() && warm == 0, "{cold} blocks were read, and then {warm}");
    }

    #[test]
    fn a_scan_updates_no_performance_counters() {
        let folder = tempfile::tempdir().unwrap();
        let kv = store_with_many_files(folder.path(), Family::Rows);
        let mut counters = PerfContext::default();
        counters.reset();
        let all = KeyRange { start: None, end: None, reverse: false };
        kv.scan(Family::Rows, all, &mut |_, _| Ok(std::ops::ControlFlow::Continue(()))).unwrap();
        assert_eq!(counters.metric(PerfMetric::UserKeyComparisonCount), 0);
    }

    #[test]
    fn older_versions_of_a_row_are_found_in_order_in_write_buffers_and_files() {
        let folder = tempfile::tempdir().unwrap();
        let kv = store_with_many_files(folder.path(), Family::Rows);
        // Rows share buckets, and the first row has so many versions that RocksDB converts its bucket from a list to a
        // skip list.
        let versions = |row: u32| if row == 0 { 1200 } else { 3 };
        let rows = 0..2 * HISTORY_BUCKETS as u32;
        let key = |row: u32, at| record::history_key(&row.to_be_bytes(), Timestamp(at));
        for round in 0..3 {
            kv.flush().unwrap();
            let mut batch = Batch::default();
            for row in rows.clone() {
                (round..versions(row)).step_by(3).for_each(|at| batch.put(Family::History, key(row, at), []));
            }
            kv.write(batch).unwrap();
        }
        for row in rows.step_by(97) {
            let (start, mut found) = (key(row, versions(row) - 1), Vec::new());
            let mut visit = |key: &[u8], _: &[u8]| {
                if !key.starts_with(record::prefix_of_history_key(&start)) {
                    return Ok(ControlFlow::Break(()));
                }
                found.push(key.to_vec());
                Ok(ControlFlow::Continue(()))
            };
            kv.scan(Family::History, KeyRange { start: Some(&start), ..KeyRange::default() }, &mut visit).unwrap();
            assert!(found.into_iter().eq((0..versions(row)).rev().map(|at| key(row, at))), "row {row}");
        }
    }

    #[test]
    fn get_many_agrees_with_get() {
        let (folder, random) = (tempfile::tempdir().unwrap(), crate::rng::Rng::new(5));
        let kv = store_with_many_files(folder.path(), Family::Staged);
        let random_keys = |limit: usize| {
            let (first, step) = (random.below(20_000), *random.pick(&[1, 1, 3, 50]));
            Vec::from_iter((first..).step_by(step).take(random.below(limit)).map(usize::to_be_bytes))
        };
        for round in 0..200 {
            let mut batch = Batch::default();
            random_keys(3000).iter().for_each(|key| batch.put(Family::Staged, key, key));
            random_keys(3000).iter().for_each(|key| batch.delete(Family::Staged, key));
            kv.write(batch).unwrap();
            let mut keys = random_keys(400);
            if round % 20 == 0 {
                kv.flush().unwrap();
                keys.reverse();
            }
            let (keys, mut found) = (Vec::from_iter(keys.iter().map(|key| &key[..])), Vec::new());
            kv.get_many(Family::Staged, &keys, &mut |at, value| found.push((at, value == keys[at]))).unwrap();
            let existing = (0..keys.len()).filter(|at| kv.get(Family::Staged, keys[*at], &mut |_| {}).unwrap());
            assert_eq!(found, Vec::from_iter(existing.map(|at| (at, true))));
        }
    }

    #[test]
    fn a_store_gets_the_memory_for_its_filters_only_when_it_is_busy() {
        let (folder, memory) = (tempfile::tempdir().unwrap(), StoreMemory::new(1 << 20, 64 << 20));
        let kv = RocksKv::open(&folder.path().join("store"), &memory, &Arc::default(), Some(&|_| Ok(()))).unwrap();
        let buffer_after = |bytes: usize| {
            let mut batch = Batch::default();
            batch.put(Family::Rows, [1], vec![0; bytes]);
            kv.write(batch).unwrap();
            assert_eq!(kv.is_flush_due(), bytes > SMALL_FILTER_BYTES);
            kv.flush().unwrap();
            // RocksDB updates the reported size of the write buffer only with a write.
            let mut batch = Batch::default();
            batch.put(Family::Rows, [1], [1]);
            kv.write(batch).unwrap();
            let property = rocksdb::properties::CUR_SIZE_ACTIVE_MEM_TABLE;
            kv.db.property_int_value_cf(kv.family(Family::Rows), property).unwrap().unwrap()
        };
        let (quiet, busy) = (buffer_after(1000), buffer_after(2 * SMALL_FILTER_BYTES));
        assert!(quiet < 200 << 10 && busy > 1 << 20 && !kv.is_flush_due(), "{quiet} and {busy} bytes");
    }

    #[test]
    fn idle_store_has_small_write_buffers_and_shrinks_the_block_cache() {
        let (folder, memory) = (tempfile::tempdir().unwrap(), StoreMemory::new(4 << 20, 64 << 20));
        let open =
            |name| RocksKv::open(&folder.path().join(name), &memory, &Arc::default(), Some(&|_| Ok(()))).unwrap();
        let (kv, mut batch) = (open("first"), Batch::default());
        Family::ALL.into_iter().for_each(|family| batch.put(family, [1; 20], [1]));
        kv.write(batch).unwrap();
        let of_family = |family, name| kv.db.property_int_value_cf(kv.family(family), name).unwrap().unwrap();
        let buffers = Family::ALL.map(|family| of_family(family, rocksdb::properties::CUR_SIZE_ACTIVE_MEM_TABLE));
        assert!(buffers.iter().sum::<u64>() < 300 << 10, "{buffers:?}");

        let kib = || {
            let cache = of_family(Family::Rows, rocksdb::properties::BLOCK_CACHE_CAPACITY);
            (memory.overhead_bytes() >> 10, cache >> 10)
        };
        assert_eq!(kib(), (1536, 2560));
        let second = open("second");
        assert_eq!(kib(), (3072, 2048), "half of the cache stays");
        drop(second);
        assert_eq!(kib(), (1536, 2560));
    }

    #[test]
    fn the_cache_keeps_no_block_of_a_deleted_file() {
        let folder = tempfile::tempdir().unwrap();
        let kv = store_with_many_files(folder.path(), Family::Rows);
        let keys = || (0..2000u32).map(u32::to_be_bytes);
        let cached = [(); 5].map(|()| {
            let mut batch = Batch::default();
            keys().for_each(|key| batch.put(Family::Staged, key, [7; 500]));
            kv.write(batch).unwrap();
            kv.flush().unwrap();
            kv.compact().unwrap();
            kv.db.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
            assert!(keys().all(|key| kv.db.get_cf(kv.family(Family::Staged), key).unwrap().is_some()));
            kv.memory.cache.get_usage()
        });
        assert!(cached[0] > 1_000_000 && cached[4] < 3 * cached[0], "{cached:?}");
    }

    #[test]
    fn a_large_store_shrinks_with_zstandard_only_from_its_feature_level_on() {
        let folder = tempfile::tempdir().unwrap();
        let (kv, mut batch) = (store_with_many_files(folder.path(), Family::Rows), Batch::default());
        for row in 0..20_000_u32 {
            let digits = xxhash_rust::xxh3::xxh3_128(&row.to_be_bytes()).to_string();
            batch.put(Family::Rows, row.to_be_bytes(), digits);
        }
        kv.write(batch).unwrap();
        let level = Feature::ZstandardStores.level();
        let [_, before, after] = [level - 1, level - 1, level].map(|level| {
            kv.thresholds.set(Thresholds { level, ..Thresholds::default() });
            kv.flush().unwrap();
            kv.compact().unwrap();
            kv.bytes_on_disk(Family::Rows)
        });
        assert!(after < before / 10 * 8, "{before} and then {after} bytes");
    }

    /// Each compaction waits in its filter until the other one has begun.
    #[test]
    fn two_stores_compact_at_once() {
        limit_compactions(2);
        let (folder, begun) = (tempfile::tempdir().unwrap(), Arc::new(AtomicUsize::new(0)));
        let compact = |name| {
            let (mut options, begun, met) = (Options::default(), begun.clone(), Arc::new(AtomicBool::new(false)));
            let (has_met, deadline) = (met.clone(), std::time::Instant::now() + std::time::Duration::from_secs(20));
            options.create_if_missing(true);
            options.set_compaction_filter("meet", move |_, _: &[u8], _: &[u8]| {
                begun.fetch_add(1, Ordering::SeqCst);
                while begun.load(Ordering::SeqCst) < 2 && std::time::Instant::now() < deadline {
                    std::thread::yield_now();
                }
                met.store(begun.load(Ordering::SeqCst) >= 2, Ordering::SeqCst);
                Decision::Remove
            });
            let db = DB::open(&options, folder.path().join(name)).unwrap();
            db.put(b"k", b"v").unwrap();
            db.compact_range(None::<&[u8]>, None::<&[u8]>);
            has_met.load(Ordering::SeqCst)
        };
        std::thread::scope(|scope| {
            let other = scope.spawn(|| compact("other"));
            assert!(compact("one") && other.join().unwrap());
        });
    }

    #[test]
    fn prepared_and_outcome_files_do_not_accumulate() {
        for family in [Family::Prepared, Family::Outcomes] {
            let folder = tempfile::tempdir().unwrap();
            let files = store_with_many_files(folder.path(), family).db.live_files().unwrap().len();
            assert!(files < 8, "{files} files of {family:?}");
        }
    }
}
