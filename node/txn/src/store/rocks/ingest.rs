//! Builds and ingests sorted files of rows, which bypass the write buffers.
//!
//! RocksDB reads and writes such files only by name, so each passes through a temporary file in the store's directory.
//! A crash may leave one behind, and the next open removes it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use rocksdb::{IngestExternalFileOptions, SstFileWriter};

use super::{RocksKv, family_options, ignore_not_found, io_error};
use crate::store::StoreError;
use crate::store::kv::{Family, FileRows};

const EXTENSION: &str = "ingest";

/// A path whose file, if any, is removed on drop.
struct TemporaryFile(PathBuf);

impl TemporaryFile {
    fn new(directory: &Path) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        TemporaryFile(directory.join(format!("{}.{EXTENSION}", NEXT.fetch_add(1, Ordering::Relaxed))))
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        // After a failure, the next open removes the file.
        drop(fs::remove_file(&self.0));
    }
}

/// A leftover may be a second link to a live file, so its name must not be written to again.
pub(super) fn remove_temporary_files(directory: &Path) -> Result<(), StoreError> {
    for entry in fs::read_dir(directory).map_err(io_error(directory))? {
        let path = entry.map_err(io_error(directory))?.path();
        if path.extension().is_some_and(|extension| extension == EXTENSION) {
            ignore_not_found(fs::remove_file(&path)).map_err(io_error(&path))?;
        }
    }
    Ok(())
}

impl RocksKv {
    pub(super) fn build_sorted_file(&self, head: &[u8], rows: FileRows<'_, '_>) -> Result<Bytes, StoreError> {
        let (file, options) =
            (TemporaryFile::new(&self.path), family_options(Family::Rows, &self.memory, &self.thresholds));
        let (mut writer, mut version) = (SstFileWriter::create(&options), head.to_vec());
        writer.open(&file.0).map_err(|error| self.damaged(&error))?;
        for (key, value) in rows {
            version.truncate(head.len());
            version.extend_from_slice(value);
            writer.put(key, &version).map_err(|error| self.damaged(&error))?;
        }
        writer.finish().map_err(|error| self.damaged(&error))?;
        fs::read(&file.0).map(Bytes::from).map_err(io_error(&file.0))
    }

    pub(super) fn ingest_sorted_file(&self, bytes: &[u8]) -> Result<(), StoreError> {
        let (file, mut options) = (TemporaryFile::new(&self.path), IngestExternalFileOptions::default());
        fs::write(&file.0, bytes).map_err(io_error(&file.0))?;
        options.set_move_files(true);
        self.row_cache.wrap_ingest(|| {
            let ingested = self.db.ingest_external_file_cf_opts(self.family(Family::Rows), &options, vec![&file.0]);
            ingested.map_err(|error| self.damaged(&error))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::protocol::TxnId;
    use crate::store::kv::{Batch, Kv};
    use crate::store::{StoreMemory, record};

    fn open(path: &Path) -> RocksKv {
        RocksKv::open(path, &StoreMemory::default(), &Arc::default(), Some(&|_| Ok(()))).unwrap()
    }

    fn ingest(kv: &RocksKv, key: &[u8], value: &[u8]) {
        let file = kv.build_file(&record::indirect_head(TxnId(1)), &mut [(key, value)].into_iter()).unwrap();
        kv.ingest(key..&crate::protocol::next_key(key), &file).unwrap();
    }

    fn value(kv: &RocksKv, key: &[u8]) -> Option<Vec<u8>> {
        let mut value = None;
        kv.get(Family::Rows, key, &mut |found| value = record::split_indirect(found).map(|it| it.1.to_vec())).unwrap();
        value
    }

    #[test]
    fn a_file_replaces_a_cached_row() {
        let folder = tempfile::tempdir().unwrap();
        let kv = open(&folder.path().join("store"));
        for wanted in [b"first", b"other"] {
            ingest(&kv, b"k", wanted);
            assert_eq!(value(&kv, b"k").unwrap(), wanted);
        }
    }

    /// A copy of the directory is what a crash would leave.
    #[test]
    fn a_file_is_durable_together_with_the_earlier_writes_in_its_range() {
        let folder = tempfile::tempdir().unwrap();
        let (path, copy) = (folder.path().join("store"), folder.path().join("copy"));
        let (kv, mut batch) = (open(&path), Batch::default());
        batch.delete(Family::Rows, b"k");
        batch.put(Family::Meta, b"position", b"1");
        kv.write(&batch).unwrap();
        ingest(&kv, b"k", b"loaded");
        kv.db.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
        fs::create_dir(&copy).unwrap();
        for entry in fs::read_dir(&path).unwrap().map(Result::unwrap) {
            assert!(entry.path().extension().is_none_or(|extension| extension != EXTENSION));
            fs::copy(entry.path(), copy.join(entry.file_name())).unwrap();
        }
        fs::write(copy.join("0.ingest"), "half a file").unwrap();
        let kv = open(&copy);
        assert_eq!(value(&kv, b"k").unwrap(), b"loaded");
        assert!(kv.get(Family::Meta, b"position", &mut |_| {}).unwrap() && !copy.join("0.ingest").exists());
    }
}
