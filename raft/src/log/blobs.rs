//! Keeps large entries in RocksDB's blob files, which no compaction rewrites.
//!
//! The groups' key ranges lie side by side, so each flushed table overlaps most of the log. Without blob files, every
//! compaction would copy the retained entries again, and a bulk load makes those as large as half of the stores.
//!
//! A flush writes at most one blob file. RocksDB deletes it once a compaction has dropped the last key that refers to
//! it. Entries are purged in the order of their age, so blob files get no garbage collection of their own. A group that
//! does not purge, such as an unloaded one, keeps the files that hold its entries.

use rocksdb::{DB, DBCompressionType, Options};

/// Smaller entries stay in the tables, where they are compressed together.
pub(super) const ENTRY_BYTES_MIN: usize = 64 << 10;

/// `options` with blob files, which are compressed with this acceleration of LZ4.
pub(super) fn enable(mut options: Options, lz4_acceleration: i32) -> Result<Options, rocksdb::Error> {
    options.set_enable_blob_files(true);
    options.set_min_blob_size(ENTRY_BYTES_MIN as u64);
    options.set_blob_compression_type(DBCompressionType::Lz4);
    options.get_options_from_string(format!("blob_compression_opts={{level=-{lz4_acceleration}}}"))
}

/// The size of the live blob files, including their purged entries.
pub(super) fn bytes_on_disk(db: &DB) -> u64 {
    db.property_int_value("rocksdb.live-blob-file-size").ok().flatten().unwrap_or(0)
}

/// The names of the live blob files. RocksDB's C interface has them only in the text that describes all files.
pub(super) fn file_names(db: &DB) -> Vec<String> {
    let description = db.property_value("rocksdb.sstables").ok().flatten().unwrap_or_default();
    let number = |line: &str| line.strip_prefix("blob_file_number: ")?.split(' ').next()?.parse::<u64>().ok();
    description.lines().filter_map(number).map(|number| format!("{number:06}.blob")).collect()
}

#[cfg(test)]
mod tests;
