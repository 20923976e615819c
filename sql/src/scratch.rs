//! The memory and the disk space that the large operators of all queries on an instance share.
//!
//! Temporary files have no name, so neither an error nor a crash can leave one behind.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use quorate_budget::Charge;

use crate::error::{Error, SqlState};

/// A file of at least this size is closed as blocking work, because closing it would delay other sessions.
const LARGE_FILE_BYTES: u64 = 16 << 20;

/// An instance's shared memory and temporary disk space. The default value has no disk: operators then keep their rows
/// in memory, within the session's limit. Each session has its own handle, which also counts that session's files.
#[derive(Debug, Default)]
pub struct Scratch {
    shared: Arc<Shared>,
    own_spilled: AtomicU64,
    /// One more than `temp_file_limit` in bytes; 0 without a limit.
    own_bound: AtomicU64,
}

#[derive(Debug, Default)]
struct Shared {
    directory: Option<PathBuf>,
    free_memory: AtomicUsize,
    spilled: AtomicU64,
    spill_limit: AtomicU64,
}

impl Scratch {
    /// `directory` must exist. Hash tables may borrow `shared_memory` bytes in total beyond their work memory.
    pub fn new(directory: PathBuf, shared_memory: usize) -> Arc<Scratch> {
        let shared = Shared {
            directory: Some(directory),
            free_memory: shared_memory.into(),
            spilled: 0.into(),
            spill_limit: u64::MAX.into(),
        };
        Arc::new(Scratch { shared: Arc::new(shared), ..Scratch::default() })
    }

    pub(crate) fn for_session(&self) -> Arc<Scratch> {
        Arc::new(Scratch { shared: self.shared.clone(), ..Scratch::default() })
    }

    /// Limits the files of this handle from now on. A statement that writes beyond the limit fails with 53400.
    pub(crate) fn limit_session(&self, bytes: Option<u64>) {
        self.own_bound.store(bytes.map_or(0, |bytes| bytes + 1), Relaxed);
    }

    /// Adds `length` bytes to the session's files and to the instance's, of whose limit it may use a `share`th.
    fn reserve(&self, length: u64, share: u64) -> Result<(), Error> {
        let add = |spilled: &AtomicU64, limit: u64| {
            spilled.try_update(Relaxed, Relaxed, |old| Some(old + length).filter(|new| *new <= limit)).is_ok()
        };
        let own_limit = self.own_bound.load(Relaxed).wrapping_sub(1);
        if !add(&self.own_spilled, own_limit) {
            let message = format!("temporary file size exceeds temp_file_limit ({}kB)", own_limit >> 10);
            return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message)
                .with_hint("Select fewer rows or columns, or have a superuser raise temp_file_limit."));
        }
        if !add(&self.shared.spilled, self.shared.spill_limit.load(Relaxed) / share) {
            self.own_spilled.fetch_sub(length, Relaxed);
            return Err(out_of_disk());
        }
        Ok(())
    }

    /// The size of all temporary files.
    pub fn spilled(&self) -> u64 {
        self.shared.spilled.load(Relaxed)
    }

    /// Limits the total size of temporary files from now on. A statement that writes beyond the limit fails with 53100.
    pub fn limit_spill(&self, bytes: u64) {
        self.shared.spill_limit.store(bytes, Relaxed);
    }

    /// The unused part of the spill limit, which is a lower bound of the free disk space.
    pub(crate) fn free_disk(&self) -> u64 {
        self.shared.spill_limit.load(Relaxed).saturating_sub(self.spilled())
    }

    pub(crate) fn has_disk(&self) -> bool {
        self.shared.directory.is_some()
    }

    pub(crate) fn create_file(self: &Arc<Self>, purpose: SpillPurpose) -> Result<SpillFile, Error> {
        let directory = self.shared.directory.as_ref().ok_or_else(out_of_disk)?;
        let file = tempfile::tempfile_in(directory).map_err(failed("create"))?;
        Ok(SpillFile { scratch: self.clone(), file: Some(file), length: 0.into(), purpose })
    }
}

/// A part of the shared memory, which is returned when dropped.
pub(crate) struct MemoryLoan {
    scratch: Arc<Scratch>,
    bytes: usize,
}

impl MemoryLoan {
    pub(crate) fn new(scratch: Arc<Scratch>) -> MemoryLoan {
        MemoryLoan { scratch, bytes: 0 }
    }

    /// Raises the loan to `bytes`, and returns whether that much was free.
    pub(crate) fn grow_to(&mut self, bytes: usize) -> bool {
        let more = bytes.saturating_sub(self.bytes);
        let is_free =
            self.scratch.shared.free_memory.try_update(Relaxed, Relaxed, |free| free.checked_sub(more)).is_ok();
        self.bytes += if is_free { more } else { 0 };
        is_free
    }
}

impl Drop for MemoryLoan {
    fn drop(&mut self) {
        self.scratch.shared.free_memory.fetch_add(self.bytes, Relaxed);
    }
}

/// The use of a temporary file, which decides its share of the disk budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SpillPurpose {
    /// A query, which fails if it cannot spill. It may use the whole budget.
    Query,
    /// A sort of records that will be stored. It may use only half the budget, so that disk space remains for storing
    /// those records and for queries.
    BulkLoad,
}

/// A temporary file, which is deleted when dropped. Its methods do blocking I/O.
pub(crate) struct SpillFile {
    scratch: Arc<Scratch>,
    /// `None` only during `drop`.
    file: Option<File>,
    /// The file's length, which is also the amount that it adds to [`Scratch::spilled`].
    length: AtomicU64,
    purpose: SpillPurpose,
}

impl SpillFile {
    fn file(&self) -> &File {
        self.file.as_ref().expect("only dropping closes the file")
    }

    pub(crate) fn length(&self) -> u64 {
        self.length.load(Relaxed)
    }

    /// Writes at the end, and returns the offset. After an error (53100, 53400, 58030), earlier bytes stay readable.
    pub(crate) fn append(&self, bytes: &[u8]) -> Result<u64, Error> {
        let share = if self.purpose == SpillPurpose::BulkLoad { 2 } else { 1 };
        let length = bytes.len() as u64;
        self.scratch.reserve(length, share)?;
        let offset = self.length.fetch_add(length, Relaxed);
        self.file().write_all_at(bytes, offset).map_err(failed("write"))?;
        Charge::current().add_spilled(length);
        Ok(offset)
    }

    /// Fills `buffer` with the bytes at `offset`.
    pub(crate) fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), Error> {
        self.file().read_exact_at(buffer, offset).map_err(failed("read"))
    }
}

impl Drop for SpillFile {
    fn drop(&mut self) {
        let file = self.file.take();
        if self.length() < LARGE_FILE_BYTES {
            drop(file);
        } else {
            quorate_budget::run_blocking(|| drop(file));
        }
        self.scratch.shared.spilled.fetch_sub(self.length(), Relaxed);
        self.scratch.own_spilled.fetch_sub(self.length(), Relaxed);
    }
}

impl quorate_spill::SpillSpace for Scratch {
    fn create_file(self: Arc<Self>) -> io::Result<Box<dyn quorate_spill::SpillFile>> {
        Ok(Box::new(Scratch::create_file(&self, SpillPurpose::Query).map_err(io::Error::other)?))
    }
}

impl quorate_spill::SpillFile for SpillFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        SpillFile::append(self, bytes).map(drop).map_err(io::Error::other)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        SpillFile::read_at(self, offset, buffer).map_err(io::Error::other)
    }
}

/// The SQL error for a failure of a [`quorate_spill::SpillMap`] whose files are in a [`Scratch`].
pub(crate) fn spill_map_error(error: io::Error) -> Error {
    error.downcast().unwrap_or_else(failed("read"))
}

fn out_of_disk() -> Error {
    Error::new(SqlState::DISK_FULL, "not enough disk space for the query's temporary files")
        .with_detail(
            "The temporary files of all queries on an instance are limited to spill_limit, and cannot grow \
             when free space is close to disk_reserve.",
        )
        .with_hint("Select fewer rows or columns, raise spill_limit, or free disk space in the data directory.")
}

fn failed(action: &str) -> impl FnOnce(io::Error) -> Error {
    move |error| match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => out_of_disk(),
        _ => Error::new(SqlState::IO_ERROR, format!("could not {action} a temporary file: {error}"))
            .with_hint("Check the disk of the data directory, and run the statement again."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_share_the_limit_and_return_their_space() {
        let directory = tempfile::tempdir().unwrap();
        let scratch = Scratch::new(directory.path().to_owned(), 0);
        scratch.limit_spill(10);
        let [query, load] = [SpillPurpose::Query, SpillPurpose::BulkLoad].map(|it| scratch.create_file(it).unwrap());
        assert_eq!((query.append(b"abc"), load.append(b"de")), (Ok(0), Ok(0)));
        assert_eq!(load.append(b"f").unwrap_err().code, SqlState::DISK_FULL, "a bulk load gets half");
        assert_eq!(query.append(b"ghijkl").unwrap_err().code, SqlState::DISK_FULL);
        drop(load);
        assert_eq!(query.append(b"ghijkl"), Ok(3));
        let mut bytes = [0; 3];
        query.read_at(2, &mut bytes).unwrap();
        assert_eq!((&bytes, scratch.spilled()), (b"cgh", 9));
        assert_eq!(directory.path().read_dir().unwrap().count(), 0, "a crash would leave nothing");
        drop(query);
        assert_eq!(scratch.spilled(), 0);
    }

    #[test]
    fn loans_share_the_memory_and_return_it() {
        let scratch = Scratch::new(PathBuf::new(), 10);
        let [mut first, mut second] = [(); 2].map(|()| MemoryLoan::new(scratch.clone()));
        assert!(first.grow_to(4) && first.grow_to(7) && !second.grow_to(4) && second.grow_to(3));
        drop(first);
        assert!(second.grow_to(10) && !second.grow_to(11));
    }
}
