//! Tests of large entries: they are written once, freed after a purge, and as well guarded as the tables.

use std::collections::BTreeSet;
use std::fs;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use tempfile::TempDir;

use super::ENTRY_BYTES_MIN;
use crate::codec::log_id;
use crate::log::tests::append;
use crate::log::{LogOptions, LogStore, recorded_damage};
use crate::types::{Batch, GroupId, RaftEntry};

const GROUPS: [GroupId; 2] = [GroupId { database: 1, set: 1 }, GroupId { database: 1, set: 2 }];
/// Of each group. They fill enough write buffers for several compactions.
const ENTRIES: u64 = 100;

fn open(path: &Path) -> std::io::Result<Arc<LogStore>> {
    LogStore::open(path, LogOptions { write_buffer: 4 * ENTRY_BYTES_MIN, tail_bytes: 0, ..LogOptions::default() })
}

/// An entry that does not compress.
fn large_entry(index: u64) -> RaftEntry {
    let word = |position: usize| BuildHasherDefault::<DefaultHasher>::new().hash_one((index, position)).to_be_bytes();
    let command = Vec::from_iter((0..ENTRY_BYTES_MIN / 8).flat_map(word));
    RaftEntry {
        log_id: log_id(1, index),
        payload: EntryPayload::Normal(Batch { commands: vec![Bytes::from(command)] }),
    }
}

/// A closed log whose entries are all flushed.
async fn filled_log() -> TempDir {
    let directory = TempDir::new().unwrap();
    let store = open(directory.path()).unwrap();
    for index in 0..ENTRIES {
        for group in GROUPS {
            append(&mut store.group(group).unwrap(), vec![large_entry(index)]).await;
        }
    }
    store.reclaim(&|_| false);
    directory
}

fn files(directory: &TempDir, extension: &str) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|it| it == extension)).collect()
}

fn bytes(files: &BTreeSet<PathBuf>) -> u64 {
    files.iter().map(|file| file.metadata().map_or(0, |it| it.len())).sum()
}

#[tokio::test]
async fn a_compaction_frees_purged_large_entries_and_copies_no_others() {
    let directory = filled_log().await;
    let written = files(&directory, "blob");
    let written_bytes = bytes(&written);
    assert!(bytes(&files(&directory, "sst")) * 100 < written_bytes);

    let (store, purged) = (open(directory.path()).unwrap(), ENTRIES * 3 / 4);
    for group in GROUPS {
        store.group(group).unwrap().purge(log_id(1, purged - 1)).await.unwrap();
    }
    store.writer.drain().unwrap();
    store.reclaim(&|needed| needed * 100 < written_bytes);
    for group in GROUPS {
        let read = store.group(group).unwrap().try_get_log_entries(..).await.unwrap();
        assert!(read == Vec::from_iter((purged..ENTRIES).map(large_entry)));
    }
    drop(store);
    let kept = files(&directory, "blob");
    assert!(kept.is_subset(&written) && bytes(&kept) < written_bytes / 3, "{} of {written_bytes}", bytes(&kept));
}

#[tokio::test]
async fn a_scrub_finds_damage_in_a_large_entry() {
    let directory = filled_log().await;
    let file = files(&directory, "blob").pop_first().unwrap();
    let mut contents = fs::read(&file).unwrap();
    contents[ENTRY_BYTES_MIN / 2] ^= 1;
    fs::write(&file, contents).unwrap();
    assert!(open(directory.path()).unwrap().scrub(&mut || ControlFlow::Continue(())).is_err());
    assert!(recorded_damage(directory.path()).is_some());
}

#[tokio::test]
async fn a_log_that_has_lost_a_blob_file_does_not_open() {
    let directory = filled_log().await;
    let file = files(&directory, "blob").pop_first().unwrap();
    fs::remove_file(&file).unwrap();
    let error = open(directory.path()).err().unwrap().to_string();
    assert!(error.contains(file.to_str().unwrap()), "{error}");
}
