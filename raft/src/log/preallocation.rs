//! Preallocates space at the end of RocksDB's write-ahead log, so that small writes go into existing blocks.
//!
//! An fsync of a file that has grown also writes its inode and block map, which makes it over 50 % slower. So this
//! module appends zeros ahead of RocksDB, which writes at its own offset. Both RocksDB and [`super::torn_write`] ignore
//! trailing zeros.
//!
//! Zeros are only ever appended, so they never overwrite data. A wrong estimate, an error, or appending to a file that
//! RocksDB no longer uses costs only speed.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use super::torn_write;

const PREALLOCATION_BYTES: usize = 256 << 10;

/// No space is preallocated for writes larger than this, because that would only write their bytes twice.
const SMALL_WRITE_BYTES: usize = 16 << 10;

/// An estimate of the preallocated bytes that remain.
#[derive(Default)]
pub(super) struct Preallocation(usize);

impl Preallocation {
    /// Preallocates more space if the next write of `bytes` needs it. Call it before each write.
    pub(super) fn reserve(&mut self, bytes: usize, is_synced: bool, directory: &Path) {
        let bytes = bytes + torn_write::HEADER_BYTES;
        if self.0 < bytes && bytes <= SMALL_WRITE_BYTES && is_synced {
            self.0 += PREALLOCATION_BYTES;
            if let Err(error) = append_zeros(directory) {
                tracing::debug!(%error, "could not preallocate space in the log");
            }
        }
        self.0 = self.0.saturating_sub(bytes);
    }
}

fn append_zeros(directory: &Path) -> io::Result<()> {
    let newest = torn_write::wal_files(directory)?.pop().ok_or(io::ErrorKind::NotFound)?;
    File::options().append(true).open(newest)?.write_all(&vec![0; PREALLOCATION_BYTES])
}
