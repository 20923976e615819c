//! Tests of a store's caches, filters, compression and compactions.

use std::ops::ControlFlow;

use rocksdb::compaction_filter::Decision;
use rocksdb::perf::{PerfContext, PerfMetric};

use super::families::HISTORY_BUCKETS;
use super::*;
use crate::clock::Timestamp;
use crate::store::record;
use crate::store::thresholds::Thresholds;

const FLUSHES: u8 = 40;

/// A store with `FLUSHES` ascending keys, flushed after each one.
fn store_with_many_files(folder: &Path, family: Family) -> RocksKv {
    let memory = StoreMemory::default().with_open_files(64);
    let kv = RocksKv::open(&folder.join("store"), &memory, &Arc::default(), Some(&|_| Ok(()))).unwrap();
    for key in 0..FLUSHES {
        let mut batch = Batch::default();
        batch.put(family, vec![key], vec![key]);
        kv.write(&batch).unwrap();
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
        kv.write(&batch).unwrap();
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
        kv.write(&batch).unwrap();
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
        kv.write(&batch).unwrap();
        assert_eq!(kv.is_flush_due(), bytes > SMALL_FILTER_BYTES);
        kv.flush().unwrap();
        // RocksDB updates the reported size of the write buffer only with a write.
        let mut batch = Batch::default();
        batch.put(Family::Rows, [1], [1]);
        kv.write(&batch).unwrap();
        let property = rocksdb::properties::CUR_SIZE_ACTIVE_MEM_TABLE;
        kv.db.property_int_value_cf(kv.family(Family::Rows), property).unwrap().unwrap()
    };
    let (quiet, busy) = (buffer_after(1000), buffer_after(2 * SMALL_FILTER_BYTES));
    assert!(quiet < 200 << 10 && busy > 1 << 20 && !kv.is_flush_due(), "{quiet} and {busy} bytes");
}

#[test]
fn idle_store_has_small_write_buffers_and_shrinks_the_block_cache() {
    let (folder, memory) = (tempfile::tempdir().unwrap(), StoreMemory::new(4 << 20, 64 << 20));
    let open = |name| RocksKv::open(&folder.path().join(name), &memory, &Arc::default(), Some(&|_| Ok(()))).unwrap();
    let (kv, mut batch) = (open("first"), Batch::default());
    Family::ALL.into_iter().for_each(|family| batch.put(family, [1; 20], [1]));
    kv.write(&batch).unwrap();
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
        kv.write(&batch).unwrap();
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
    kv.write(&batch).unwrap();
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
