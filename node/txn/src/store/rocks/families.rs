//! The RocksDB options of each column family, and the compaction filter that drops its garbage.

use std::ffi::{CStr, CString};
use std::sync::Arc;

use rocksdb::compaction_filter::{CompactionFilter, Decision};
use rocksdb::compaction_filter_factory::{CompactionFilterContext, CompactionFilterFactory};
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, DBCompactionStyle, DBCompressionType, DataBlockIndexType, MemtableFactory,
    Options, SliceTransform,
};

use super::StoreMemory;
use crate::store::kv::Family;
use crate::store::record;
use crate::store::thresholds::{DurableThresholds, Thresholds};

/// The size of index and filter partitions, in bytes.
const METADATA_BLOCK: usize = 4 << 10;

/// The `staged` family is compacted once it has this many level-0 files. RocksDB slows writes down at 20.
const STAGED_L0_FILES: i32 = 10;

/// Most lookups in these families are for absent keys: inserts, and unknown transactions. Their write buffers therefore
/// have Bloom filters, which take `FILTER_SHARE` of a full buffer.
pub(super) const FILTERED_FAMILIES: [Family; 3] = [Family::Rows, Family::Outcomes, Family::Prepared];
pub(super) const FILTER_SHARE: f64 = 0.025;
/// A write buffer's Bloom filter allocates all its memory at once. So filters are sized for only this many bytes of
/// writes, until the store receives more than that between two flushes.
pub(super) const SMALL_FILTER_BYTES: usize = 1 << 20;

/// RocksDB compacts a file with this share of tombstones into the next level.
const TOMBSTONE_SHARE: f64 = 0.4;

/// The number of hash buckets in the `history` family's write buffer: about one per eight versions when the buffer is
/// full. The buckets take memory even in an idle store.
pub(super) const HISTORY_BUCKETS: usize = 16 << 10;

/// Write buffers grow by this many bytes. Blocks are small, since most buffers stay nearly empty.
const ARENA_BLOCK_BYTES: usize = 32 << 10;

/// Removes all cached blocks of a file when it is deleted. Otherwise a small, busy store fills the cache with them.
const UNCACHE_OPTION: &str = "uncache_aggressiveness=10000";

pub(super) fn family_options(family: Family, memory: &StoreMemory, thresholds: &Arc<DurableThresholds>) -> Options {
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
