//! The marker file `DAMAGED` in the log's directory, which records corruption for the next start.
//!
//! RocksDB opens a log without reading most of its blocks. Without the marker, an instance would start and then fail on
//! the same block again. The log itself ignores the marker.

use std::path::Path;

const FILE: &str = "DAMAGED";

/// The corruption that was found in the log in `directory`, by this process or an earlier one.
pub fn recorded_damage(directory: &Path) -> Option<String> {
    std::fs::read_to_string(directory.join(FILE)).ok().map(|cause| cause.trim().to_owned())
}

/// Whether an error of RocksDB means that a file's contents are damaged. RocksDB reports any system error while opening
/// a table as corruption too; of those, only EIO says anything about the file.
pub(super) fn is_corruption(error: &rocksdb::Error) -> bool {
    let text = error.to_string();
    match text.contains("IO error") {
        true => text.contains("Input/output error") && text.contains("pread"),
        false => error.kind() == rocksdb::ErrorKind::Corruption,
    }
}

pub(super) fn record(directory: &Path, cause: &dyn std::fmt::Display) {
    // Without the marker, the next reader of the block finds the damage again.
    if let Err(error) = quorate_files::replace_file(&directory.join(FILE), format!("{cause}\n").as_bytes()) {
        tracing::warn!(error = format!("{error:#}"), "cannot write the marker file for the damaged log");
    }
}
