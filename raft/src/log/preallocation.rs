//! Room at the end of the write-ahead log, so that small writes go into blocks that the file has already.
//!
//! An fsync of a file that has grown writes its inode and the map of blocks too, which takes over half as long again. So zeros are appended ahead of RocksDB, which writes
//! at its own offset and, like [`super::torn_write`], reads zeros at the end as nothing. They only ever go behind the end of the file: a wrong estimate, a file that RocksDB has
//! left, or an error costs speed and nothing else.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use super::torn_write;

const PREALLOCATION_BYTES: usize = 256 << 10;

/// A larger write would only be written twice.
const SMALL_WRITE_BYTES: usize = 16 << 10;

/// About how many bytes of zeros lie ahead.
#[derive(Default)]
pub(super) struct Preallocation(usize);

impl Preallocation {
    /// To be called before each write to the log in `directory`.
    pub(super) fn reserve(&mut self, bytes: usize, is_synced: bool, directory: &Path) {
        let bytes = bytes + torn_write::HEADER_BYTES;
        if self.0 < bytes && bytes <= SMALL_WRITE_BYTES && is_synced {
            self.0 += PREALLOCATION_BYTES;
            if let Err(error) = append_zeros(directory) {
                tracing::debug!(%error, "no room was made in the log");
            }
        }
        self.0 = self.0.saturating_sub(bytes);
    }
}

fn append_zeros(directory: &Path) -> io::Result<()> {
    let newest = torn_write::wal_files(directory)?.pop().ok_or(io::ErrorKind::NotFound)?;
    File::options().append(true).open(newest)?.write_all(&vec![0; PREALLOCATION_BYTES])
}
