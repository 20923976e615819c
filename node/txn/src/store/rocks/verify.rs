//! Verifies the checksums of a store's files.
//!
//! A running store would serve cached blocks without reading them, and never reads its manifest. So the files are those
//! of a checkpoint, which is opened read-only with a cache of its own.

use std::ops::ControlFlow;
use std::path::Path;

use rocksdb::{
    BlockBasedOptions, BlockBasedTablePinningTier, Cache, ColumnFamilyDescriptor, DB, InfoLogger, LogLevel, Options,
    ReadOptions,
};

use super::damaged;
use crate::store::StoreError;
use crate::store::kv::Family;

const CACHE_BYTES: usize = 1 << 20;
/// RocksDB's minimum, because each open file keeps its index and filter in memory.
const OPEN_FILES: i32 = 20;
const READ_AHEAD_BYTES: usize = 256 << 10;

/// Reads all entries of the store in `directory`, which must not be in use. Calls `step` after each, and returns
/// whether that let it finish. Blocks.
pub fn verify_files(directory: &Path, step: &mut dyn FnMut() -> ControlFlow<()>) -> Result<bool, StoreError> {
    let fail = |error| damaged(directory, &error);
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&Cache::new_lru_cache(CACHE_BYTES));
    // An iterator reads no filter. With a filter policy and pinning, opening a file reads all its partitions.
    table.set_bloom_filter(10.0, false);
    table.set_partition_pinning_tier(BlockBasedTablePinningTier::All);
    let mut options = Options::default();
    options.set_block_based_table_factory(&table);
    options.set_max_open_files(OPEN_FILES);
    options.set_max_file_opening_threads(1);
    options.set_stats_dump_period_sec(0);
    options.set_info_logger(InfoLogger::new_callback_logger(LogLevel::Fatal, |_, _| {}));
    let families = Family::ALL.map(|family| ColumnFamilyDescriptor::new(family.name(), options.clone()));
    let db = DB::open_cf_descriptors_read_only(&options, directory, families, false).map_err(fail)?;
    for family in Family::ALL {
        // The read must fill the cache, or the files that it opens skip their filters.
        let mut read = ReadOptions::default();
        read.set_total_order_seek(true);
        read.set_readahead_size(READ_AHEAD_BYTES);
        let mut entries = db.raw_iterator_cf_opt(db.cf_handle(family.name()).expect("all families were opened"), read);
        entries.seek_to_first();
        while entries.valid() {
            if step().is_break() {
                return Ok(false);
            }
            entries.next();
        }
        entries.status().map_err(fail)?;
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::store::StoreMemory;
    use crate::store::kv::{Batch, Kv as _};
    use crate::store::rocks::RocksKv;

    #[test]
    fn a_flipped_byte_is_found_in_any_family_although_its_block_is_cached() {
        let folder = tempfile::tempdir().unwrap();
        let (store, copy) = (folder.path().join("store"), folder.path().join("copy"));
        let kv = RocksKv::open(&store, &StoreMemory::default(), &Arc::default(), Some(&|_| Ok(()))).unwrap();
        let (mut batch, key) = (Batch::default(), |n: u64| xxhash_rust::xxh3::xxh3_128(&n.to_be_bytes()).to_be_bytes());
        for family in Family::ALL {
            (0..3000).for_each(|n| batch.put(family, key(n), key(!n)));
        }
        kv.write(&batch).unwrap();
        // RocksDB reads less of a file that it opens below level 0.
        kv.db.compact_range_cf(kv.family(Family::Meta), None::<&[u8]>, None::<&[u8]>);
        kv.checkpoint(&copy).unwrap();
        assert!((0..3000).all(|n| kv.get(Family::Rows, &key(n), &mut |_| {}).unwrap()));
        let verify = || verify_files(&copy, &mut || ControlFlow::Continue(()));
        assert!(verify().unwrap());
        assert!(!verify_files(&copy, &mut || ControlFlow::Break(())).unwrap());
        let files = std::fs::read_dir(&copy).unwrap().map(|file| file.unwrap().path());
        let tables = Vec::from_iter(files.filter(|file| file.extension().is_some_and(|it| it == "sst")));
        assert_eq!(tables.len(), Family::ALL.len());
        let mut missed = Vec::new();
        for table in tables {
            let sound = std::fs::read(&table).unwrap();
            // The last parts hold the filters and the indexes.
            for percent in [0, 30, 60, 90, 95, 96, 97, 98, 99] {
                let mut bytes = sound.clone();
                bytes[sound.len() * percent / 100] ^= 1;
                std::fs::write(&table, bytes).unwrap();
                missed.extend((!verify().is_err_and(|error| error.is_corruption())).then(|| (table.clone(), percent)));
            }
            std::fs::write(&table, sound).unwrap();
        }
        assert_eq!(missed, []);
    }
}
