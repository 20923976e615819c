//! Room at the end of the write-ahead log, so that small writes go into blocks that the file has already.
//!
//! An fsync of a file that has grown writes its inode and the map of blocks too, which takes over half as long again. So zeros are appended ahead of RocksDB, which writes
//! at its own offset and, like [`super::tail`], reads zeros at the end as nothing. They only ever go behind the end of the file: a wrong estimate, a file that RocksDB has
//! left, or an error costs speed and nothing else.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use super::tail;

const ROOM: usize = 256 << 10;

/// A larger write would only be written twice.
const SMALL: usize = 16 << 10;

/// About how many bytes of zeros lie ahead.
#[derive(Default)]
pub(super) struct Room(usize);

impl Room {
    /// To be called before each write to the log in `directory`.
    pub(super) fn make_for(&mut self, bytes: usize, is_synced: bool, directory: &Path) {
        let bytes = bytes + tail::HEAD;
        if self.0 < bytes && bytes <= SMALL && is_synced {
            self.0 += ROOM;
            if let Err(error) = append_zeros(directory) {
                tracing::debug!(%error, "no room was made in the log");
            }
        }
        self.0 = self.0.saturating_sub(bytes);
    }
}

fn append_zeros(directory: &Path) -> io::Result<()> {
    let newest = tail::files(directory)?.pop().ok_or(io::ErrorKind::NotFound)?;
    File::options().append(true).open(newest)?.write_all(&vec![0; ROOM])
}
