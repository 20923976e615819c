//! Detects that files of the open log were removed or replaced.
//!
//! Writes and fsyncs to an unlinked file succeed, so RocksDB notices nothing, and acknowledged entries would vanish
//! with the process. The writer therefore checks the write-ahead log (WAL) before and after each write, and only then
//! acknowledges the write ([`WalWatch`]). A check is one `stat`. The other files are checked periodically
//! ([`missing_file`]).
//!
//! Only "no such file" counts as removed. Any other error, such as a lack of file descriptors, proves nothing.

use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rocksdb::DB;

use super::{blobs, torn_write};

/// A file or directory of the log that the instance would not find after a restart.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum LostFiles {
    #[error("the log directory {0} was removed, moved or replaced while the instance was running")]
    Directory(PathBuf),
    #[error("the log file {0} was removed, truncated or replaced while the instance was running")]
    File(PathBuf),
}

impl LostFiles {
    /// Aborts the process. If the directory is intact, a flush first saves the entries that were only in the lost WAL.
    pub(super) fn abort_process(&self, db: &DB) -> ! {
        if matches!(self, Self::File(_))
            && let Err(error) = db.flush()
        {
            tracing::warn!(%error, "could not flush the log");
        }
        crate::fatal(&format!("{self}, so commits can no longer be made durable here"))
    }
}

/// Device and inode.
type FileId = (u64, u64);

fn file_id(metadata: &Metadata) -> FileId {
    (metadata.dev(), metadata.ino())
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

/// `None` if there is no such file.
fn stat(path: &Path) -> io::Result<Option<Metadata>> {
    match fs::metadata(path) {
        Err(error) if is_absent(&error) => Ok(None),
        metadata => metadata.map(Some),
    }
}

/// Checks that the newest WAL file of a log is still in place.
pub(super) struct WalWatch {
    directory: PathBuf,
    directory_id: FileId,
    wal: PathBuf,
    wal_id: FileId,
    wal_length: u64,
}

impl WalWatch {
    /// The log in `directory` must already be open.
    pub(super) fn new(directory: &Path) -> io::Result<Self> {
        let wal = torn_write::wal_files(directory)?.pop().unwrap_or_else(|| directory.join("*.log"));
        let stat = |path: &Path| fs::metadata(path).map_err(|error| torn_write::with_path(path, &error));
        let (directory_id, metadata) = (file_id(&stat(directory)?), stat(&wal)?);
        Ok(Self {
            directory: directory.to_owned(),
            directory_id,
            wal_id: file_id(&metadata),
            wal_length: metadata.len(),
            wal,
        })
    }

    /// Returns the lost files, or `None` if the last write is in a file that the instance will find after a restart.
    pub(super) fn check(&mut self) -> Option<LostFiles> {
        self.try_check().unwrap_or_else(|error| {
            tracing::debug!(%error, "could not check the files of the log");
            None
        })
    }

    fn try_check(&mut self) -> io::Result<Option<LostFiles>> {
        let is_intact = |now: &Metadata| file_id(now) == self.wal_id && now.len() >= self.wal_length;
        if let Some(metadata) = stat(&self.wal)?.filter(is_intact) {
            self.wal_length = metadata.len();
            return Ok(None);
        }
        if stat(&self.directory)?.is_none_or(|now| file_id(&now) != self.directory_id) {
            return Ok(Some(LostFiles::Directory(self.directory.clone())));
        }
        // RocksDB trims or deletes a WAL file only after it has started the next one, which has a higher number.
        let number = torn_write::wal_number;
        let Some(newer) =
            torn_write::wal_files(&self.directory)?.pop().filter(|newest| number(newest) > number(&self.wal))
        else {
            return Ok(Some(LostFiles::File(self.wal.clone())));
        };
        // A flush may have replaced this file too. The next check then finds the newer one.
        if let Some(metadata) = stat(&newer)? {
            (self.wal, self.wal_id, self.wal_length) = (newer, file_id(&metadata), metadata.len());
        }
        Ok(None)
    }
}

/// Returns a missing file that a restart would need, if there is one. Does not check the WAL.
pub(super) fn missing_file(db: &DB) -> Option<PathBuf> {
    let is_gone = |path: &PathBuf| matches!(stat(path), Ok(None));
    let needed = || {
        let current = db.path().join("CURRENT");
        let manifest = fs::read_to_string(&current).ok().map(|name| name.trim_end().to_owned());
        let tables = db.live_files().unwrap_or_default().into_iter().map(|file| file.name);
        let names = manifest.into_iter().chain(tables).chain(blobs::file_names(db));
        let named = names.map(|name| db.path().join(name.trim_start_matches('/')));
        [current].into_iter().chain(named).collect::<Vec<_>>()
    };
    // A compaction may have deleted the file since it was listed; then it is no longer listed.
    needed().into_iter().filter(is_gone).find(|path| needed().contains(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    struct OpenLog {
        db: DB,
        watch: WalWatch,
        path: PathBuf,
        _folder: tempfile::TempDir,
    }

    fn open() -> OpenLog {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        let db = DB::open_default(&path).unwrap();
        let mut watch = WalWatch::new(&path).unwrap();
        db.put("key", "value").unwrap();
        assert_eq!(watch.check(), None);
        OpenLog { db, watch, path, _folder: folder }
    }

    #[test]
    fn new_wal_files_and_compactions_are_not_reported_as_lost_files() {
        let mut log = open();
        let first = log.watch.wal.clone();
        fs::write(log.path.join("left-here-by-an-operator.log"), "").unwrap();
        for round in 0..6 {
            log.db.put("key", [round]).unwrap();
            log.db.flush().unwrap();
            assert_eq!((log.watch.check(), missing_file(&log.db)), (None, None));
        }
        assert_ne!(log.watch.wal, first);
    }

    #[test]
    fn a_removed_truncated_or_replaced_wal_file_is_detected() {
        let replace = |wal: &Path| {
            fs::copy(wal, wal.with_extension("copy"))?;
            fs::rename(wal.with_extension("copy"), wal)
        };
        let faults: [fn(&Path) -> io::Result<()>; 3] = [|wal| fs::remove_file(wal), |wal| fs::write(wal, ""), replace];
        for fault in faults {
            let mut log = open();
            let wal = log.watch.wal.clone();
            fault(&wal).unwrap();
            assert_eq!(log.watch.check(), Some(LostFiles::File(wal)));
        }
    }

    #[test]
    fn a_removed_or_replaced_directory_is_detected() {
        let mut log = open();
        let lost = Some(LostFiles::Directory(log.path.clone()));
        fs::rename(&log.path, log.path.with_file_name("aside")).unwrap();
        assert_eq!(log.watch.check(), lost);
        fs::create_dir(&log.path).unwrap();
        fs::write(log.path.join("999999.log"), "").unwrap();
        assert_eq!(log.watch.check(), lost, "a newer WAL file in a replaced directory does not count");
    }

    #[test]
    fn a_missing_current_manifest_or_sst_file_is_detected() {
        for part in ["CURRENT", "MANIFEST-", ".sst"] {
            let log = open();
            log.db.flush().unwrap();
            let entries = fs::read_dir(&log.path).unwrap().map(Result::unwrap);
            let files = entries.filter(|entry| entry.file_name().to_string_lossy().contains(part));
            let file = files.map(|entry| entry.path()).max().unwrap();
            fs::remove_file(&file).unwrap();
            assert_eq!(missing_file(&log.db), Some(file));
        }
    }
}
