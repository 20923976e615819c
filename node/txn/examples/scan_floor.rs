//! Measures the minimum cost of a table scan: the CPU time per row of a bare RocksDB iterator, over rows like those of
//! TPC-H's `lineitem` in the memtable, in compressed files and in the block cache. Point reads show the price of larger
//! blocks.
//!
//! `cargo run --release --example scan_floor`

use std::error::Error;
use std::hint::black_box;

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DB, DBCompressionType, DataBlockIndexType, Options, ReadOptions,
    WriteOptions,
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

const ROWS: u64 = 200_000;
const SCANS: u64 = 5;
const POINT_READS: u64 = 50_000;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

fn key(row: u64) -> Vec<u8> {
    [&[0, 0, 1, 7][..], &(row / 4).to_be_bytes(), &(row as u32 % 4).to_be_bytes()].concat()
}

/// 150 bytes, which compress to about half.
fn value(row: u64) -> Vec<u8> {
    let random = |part: u64| xxh3_128(&(4 * row + part).to_be_bytes()).to_be_bytes();
    [&[7; 50][..], &random(0), &random(1), &random(2), &[b'x'; 36], &random(3)].concat()
}

/// Nanoseconds of this thread's CPU time for each of `count` steps.
fn cost(count: u64, work: impl FnOnce() -> Outcome) -> Outcome<u64> {
    let nanoseconds = || -> Outcome<u64> {
        // The kernel updates the figure when it schedules.
        std::thread::yield_now();
        let statistics = std::fs::read_to_string("/proc/thread-self/schedstat")?;
        Ok(statistics.split_whitespace().next().ok_or("schedstat is empty")?.parse()?)
    };
    let before = nanoseconds()?;
    work()?;
    Ok((nanoseconds()? - before) / count)
}

fn scan(db: &DB, fills_cache: bool) -> Outcome<u64> {
    cost(SCANS * ROWS, || {
        for _ in 0..SCANS {
            let mut options = ReadOptions::default();
            options.fill_cache(fills_cache);
            options.set_iterate_upper_bound(key(ROWS));
            let mut iterator = db.raw_iterator_opt(options);
            iterator.seek(key(0));
            while let Some((_, value)) = iterator.item() {
                black_box(value.first().copied());
                iterator.next();
            }
            iterator.status()?;
        }
        Ok(())
    })
}

fn point_reads(db: &DB, fills_cache: bool) -> Outcome<u64> {
    let mut options = ReadOptions::default();
    options.fill_cache(fills_cache);
    cost(POINT_READS, || {
        for draw in 0..POINT_READS {
            let row = xxh3_64(&draw.to_be_bytes()) % ROWS;
            black_box(db.get_pinned_opt(key(row), &options)?.ok_or("a row is missing")?);
        }
        Ok(())
    })
}

fn measure(block_bytes: usize) -> Outcome {
    let (folder, mut table, mut options) = (tempfile::tempdir()?, BlockBasedOptions::default(), Options::default());
    table.set_block_cache(&Cache::new_hyper_clock_cache(256 << 20, 0));
    table.set_block_size(block_bytes);
    table.set_format_version(5);
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_data_block_index_type(DataBlockIndexType::BinaryAndHash);
    options.create_if_missing(true);
    options.set_block_based_table_factory(&table);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_write_buffer_size(256 << 20);
    let (db, mut unlogged) = (DB::open(&options, folder.path())?, WriteOptions::default());
    unlogged.disable_wal(true);
    (0..ROWS).try_for_each(|row| db.put_opt(key(row), value(row), &unlogged))?;
    let memtable = scan(&db, true)?;
    db.flush()?;
    let (files, read_from_files) = (scan(&db, false)?, point_reads(&db, false)?);
    scan(&db, true)?;
    let (cached, read_from_cache) = (scan(&db, true)?, point_reads(&db, true)?);
    println!(
        "blocks of {} KiB, ns per row: scan {memtable} in the memtable, {files} from files, {cached} cached; point \
         read {read_from_files} from files, {read_from_cache} cached",
        block_bytes >> 10
    );
    Ok(())
}

fn main() -> Outcome {
    [4 << 10, 8 << 10, 16 << 10].into_iter().try_for_each(measure)
}
