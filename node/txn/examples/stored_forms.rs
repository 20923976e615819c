//! Compares the CPU time of two layouts for row versions in plain RocksDB, including flushes and compactions. The first
//! is the store's: the newest version under the row's key, and older ones in another family. The second has one key for
//! each version, so an update could be applied without reading the old version.
//!
//! `cargo run --release --example stored_forms`

use std::error::Error;
use std::hint::black_box;

use rocksdb::{
    BlockBasedOptions, Cache, DB, DBCompressionType, Options, ReadOptions, SliceTransform, WriteBatch, WriteOptions,
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

const ROWS: u64 = 500_000;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

fn row_of(key: &[u8]) -> &[u8] {
    &key[..key.len().min(8)]
}

fn version_key(row: u64, at: u64) -> Vec<u8> {
    [row.to_be_bytes(), (!at).to_be_bytes()].concat()
}

fn any_row(draw: u64) -> u64 {
    xxh3_64(&draw.to_be_bytes()) % ROWS
}

/// Microseconds of CPU time for each of [`ROWS`] steps.
fn cost(db: &DB, work: impl FnOnce() -> Outcome) -> Outcome<f64> {
    let ticks = || -> Outcome<f64> {
        let stat = std::fs::read_to_string("/proc/self/stat")?;
        stat.split_whitespace().skip(13).take(2).map(|ticks| Ok(ticks.parse::<f64>()?)).sum()
    };
    let before = ticks()?;
    work()?;
    db.wait_for_compact(&rocksdb::WaitForCompactOptions::default())?;
    Ok((ticks()? - before) * 10_000.0 / ROWS as f64)
}

fn measure(key_a_version: bool) -> Outcome<[f64; 3]> {
    let (folder, mut table, mut older) = (tempfile::tempdir()?, BlockBasedOptions::default(), Options::default());
    table.set_block_cache(&Cache::new_hyper_clock_cache(64 << 20, 0));
    table.set_bloom_filter(10.0, false);
    table.set_whole_key_filtering(!key_a_version);
    older.create_if_missing(true);
    older.create_missing_column_families(true);
    older.set_block_based_table_factory(&table);
    older.set_compression_type(DBCompressionType::Lz4);
    older.set_write_buffer_size(if key_a_version { 16 << 20 } else { 8 << 20 });
    older.set_memtable_prefix_bloom_ratio(0.025);
    let mut newest = older.clone();
    newest.set_memtable_whole_key_filtering(true);
    older.set_prefix_extractor(SliceTransform::create("row", row_of, None));
    let db = DB::open_cf_with_opts(&older, folder.path(), [("newest", newest), ("versions", older.clone())])?;
    let (newest, versions) = db.cf_handle("newest").zip(db.cf_handle("versions")).ok_or("a family is missing")?;
    let mut unlogged = WriteOptions::default();
    unlogged.disable_wal(true);
    let write = |row: u64, at: u64| -> Outcome {
        let (mut batch, value) = (WriteBatch::default(), xxh3_128(&at.to_be_bytes()).to_be_bytes().repeat(6));
        if key_a_version {
            batch.put_cf(versions, version_key(row, at), value);
        } else {
            if let Some(old) = db.get_pinned_cf(newest, row.to_be_bytes())? {
                batch.put_cf(versions, version_key(row, at), old);
            }
            batch.put_cf(newest, row.to_be_bytes(), value);
        }
        Ok(db.write_opt(batch, &unlogged)?)
    };
    let read = |row: u64| -> Outcome {
        if key_a_version {
            let mut options = ReadOptions::default();
            options.set_prefix_same_as_start(true);
            let mut iterator = db.raw_iterator_cf_opt(versions, options);
            iterator.seek(row.to_be_bytes());
            black_box(iterator.value().ok_or("a row is missing")?);
        } else {
            black_box(db.get_pinned_cf(newest, row.to_be_bytes())?.ok_or("a row is missing")?);
        }
        Ok(())
    };
    let scan = || -> Outcome {
        let mut options = ReadOptions::default();
        options.set_total_order_seek(true);
        let mut iterator = db.raw_iterator_cf_opt(if key_a_version { versions } else { newest }, options);
        iterator.seek_to_first();
        while black_box(iterator.item()).is_some() {
            iterator.next();
        }
        Ok(iterator.status()?)
    };
    cost(&db, || (0..ROWS).try_for_each(|row| write(row, row)))?;
    Ok([
        cost(&db, || (ROWS..2 * ROWS).try_for_each(|at| write(any_row(at), at)))?,
        cost(&db, || (0..ROWS).try_for_each(|draw| read(any_row(draw))))?,
        cost(&db, || (0..10).try_for_each(|_| scan()))? / 10.0,
    ])
}

fn main() -> Outcome {
    for key_a_version in [false, true, false, true, false, true] {
        let [update, read, scan] = measure(key_a_version)?;
        let form = if key_a_version { "a key for each version" } else { "newest and older apart" };
        println!("{form}: {update:.1} µs to apply an update, {read:.1} to read a row, {scan:.2} to scan one");
    }
    Ok(())
}
