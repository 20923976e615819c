//! Tests of the shared log: ordering, durability, crash recovery and the detection of corruption.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};

use bytes::Bytes;
use futures::StreamExt;
use openraft::EntryPayload;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use parking_lot::{Condvar, Mutex};
use rocksdb::DB;
use tempfile::TempDir;
use tokio::sync::oneshot;

use super::group::PURGE_STEP;
use super::store::entry_key;
use super::writer::{Operation, Priority};
use super::{GroupLog, LogOptions, LogStore};
use crate::codec::{encode_entry, log_id};
use crate::types::{Batch, GroupId, PROMISE_DURATION, RaftEntry, RaftVote, SHORT_PROMISE, Types};

const ONE: GroupId = GroupId { database: 1, set: 1 };

fn entry(term: u64, index: u64, bytes: usize) -> RaftEntry {
    let commands = vec![Bytes::from(index.to_be_bytes().to_vec()), Bytes::from(vec![term as u8; bytes])];
    RaftEntry { log_id: log_id(term, index), payload: EntryPayload::Normal(Batch { commands }) }
}

fn entries(term: u64, indexes: std::ops::Range<u64>) -> Vec<RaftEntry> {
    indexes.map(|index| entry(term, index, 100)).collect()
}

type Flushed = oneshot::Receiver<Result<(), std::io::Error>>;

/// Appends without waiting for the disk.
async fn submit(log: &mut GroupLog, entries: Vec<RaftEntry>) -> Flushed {
    let (done, flushed) = Types::oneshot();
    log.append(entries, IOFlushed::signal(done)).await.unwrap();
    log.store().check();
    flushed
}

pub(super) async fn append(log: &mut GroupLog, entries: Vec<RaftEntry>) {
    submit(log, entries).await.await.unwrap().unwrap();
}

async fn all(log: &mut GroupLog) -> Vec<RaftEntry> {
    log.store().check();
    log.try_get_log_entries(..).await.unwrap()
}

fn open(path: &Path) -> Arc<LogStore> {
    LogStore::open(path, LogOptions::default()).unwrap()
}

fn temporary() -> (TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    (directory, path)
}

/// Copies the log's files as a kill at this moment would leave them.
fn copy_crash_image(path: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for file in std::fs::read_dir(path).unwrap() {
        let file = file.unwrap();
        if file.file_name() != "LOCK" {
            std::fs::copy(file.path(), to.join(file.file_name())).unwrap();
        }
    }
}

/// While a test keeps this gate closed, the writer of a gated store blocks before its next write.
struct Gate {
    closed: Mutex<bool>,
    opened: Condvar,
    arrived: AtomicU64,
}

static GATE: Gate = Gate { closed: Mutex::new(false), opened: Condvar::new(), arrived: AtomicU64::new(0) };

/// Serializes the tests that use the gate.
static GATE_IN_USE: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

struct ClosedGate;

impl Drop for ClosedGate {
    fn drop(&mut self) {
        *GATE.closed.lock() = false;
        GATE.opened.notify_all();
    }
}

fn stop_at_gate() {
    GATE.arrived.fetch_add(1, Ordering::SeqCst);
    let mut closed = GATE.closed.lock();
    GATE.opened.wait_while(&mut closed, |closed| *closed);
}

fn gated(path: &Path) -> Arc<LogStore> {
    LogStore::open(path, LogOptions { before_sync: Some(stop_at_gate), ..LogOptions::default() }).unwrap()
}

/// Closes the gate and waits until the writer blocks at it, so that all later operations are queued together.
async fn close_gate(log: &mut GroupLog) -> (ClosedGate, Flushed) {
    let before = GATE.arrived.load(Ordering::SeqCst);
    *GATE.closed.lock() = true;
    let closed = ClosedGate;
    let flushed = submit(log, Vec::new()).await;
    while GATE.arrived.load(Ordering::SeqCst) == before {
        tokio::task::yield_now().await;
    }
    (closed, flushed)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_appends_of_several_groups_share_one_fsync() {
    let _gate_guard = GATE_IN_USE.lock().await;
    let (_guard, path) = temporary();
    let store = gated(&path);
    let mut logs: Vec<GroupLog> = (1..=8).map(|set| store.group(GroupId { database: 1, set }).unwrap()).collect();
    let (closed, first) = close_gate(&mut logs[0]).await;
    let before = store.syncs();
    let mut flushed = vec![first];
    for log in &mut logs {
        flushed.push(submit(log, entries(1, 0..3)).await);
        flushed.push(submit(log, entries(1, 3..5)).await);
    }
    drop(closed);
    for flushed in flushed {
        flushed.await.unwrap().unwrap();
    }
    assert_eq!(store.syncs() - before, 2, "one write was in progress, and the next took all the rest");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn callbacks_come_in_order_and_only_after_the_fsync() {
    let _gate_guard = GATE_IN_USE.lock().await;
    let (_guard, path) = temporary();
    let store = gated(&path);
    let mut log = store.group(ONE).unwrap();
    let (closed, _first) = close_gate(&mut log).await;
    let mut flushed = Vec::new();
    for index in 0..10 {
        flushed.push(submit(&mut log, entries(1, index..index + 1)).await);
    }
    assert!(flushed.iter_mut().all(|f| f.try_recv().is_err()), "no callback runs before the fsync");
    assert_eq!(all(&mut log).await, entries(1, 0..10), "entries are readable before they are on disk");
    drop(closed);
    flushed.pop().unwrap().await.unwrap().unwrap();
    assert!(flushed.iter_mut().all(|f| f.try_recv().is_ok()), "callbacks run in order");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_saved_vote_is_durable_with_all_earlier_writes() {
    let _gate_guard = GATE_IN_USE.lock().await;
    let (guard, path) = temporary();
    let store = gated(&path);
    let mut log = store.group(ONE).unwrap();
    let (closed, _first) = close_gate(&mut log).await;
    let mut flushed = submit(&mut log, entries(1, 0..3)).await;
    let mut voting = log.clone();
    let vote = RaftVote::new(7, 3);
    let saved = tokio::spawn(async move { voting.save_vote(&vote).await });
    while log.issued_vote().is_none() {
        tokio::task::yield_now().await;
    }
    assert!(!saved.is_finished(), "a vote waits for the fsync");
    drop(closed);
    saved.await.unwrap().unwrap();
    assert!(flushed.try_recv().is_ok());
    let image = guard.path().join("killed");
    copy_crash_image(&path, &image);
    let mut recovered = open(&image).group(ONE).unwrap();
    assert_eq!(recovered.read_vote().await.unwrap(), Some(vote));
    assert_eq!(all(&mut recovered).await, entries(1, 0..3));
}

#[tokio::test]
async fn flushed_writes_survive_a_kill() {
    let (guard, path) = temporary();
    let store = open(&path);
    let (mut log, mut other) = (store.group(ONE).unwrap(), store.group(GroupId::MANAGEMENT).unwrap());
    append(&mut log, entries(1, 0..50)).await;
    append(&mut other, entries(4, 0..5)).await;
    log.truncate_after(Some(log_id(1, 29))).await.unwrap();
    append(&mut log, entries(2, 30..40)).await;
    log.purge(log_id(1, 9)).await.unwrap();
    log.save_vote(&RaftVote::new_committed(2, 1)).await.unwrap();
    let image = guard.path().join("killed");
    copy_crash_image(&path, &image);

    let store = open(&image);
    let (mut log, mut other) = (store.group(ONE).unwrap(), store.group(GroupId::MANAGEMENT).unwrap());
    let state = log.get_log_state().await.unwrap();
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(log_id(1, 9)), Some(log_id(2, 39))));
    let expected: Vec<RaftEntry> = entries(1, 10..30).into_iter().chain(entries(2, 30..40)).collect();
    assert_eq!(all(&mut log).await, expected);
    assert_eq!(log.read_vote().await.unwrap(), Some(RaftVote::new_committed(2, 1)));
    assert_eq!(all(&mut other).await, entries(4, 0..5));
    assert_eq!(other.read_vote().await.unwrap(), None);
    append(&mut log, entries(2, 40..42)).await;
    assert_eq!(log.last_index(), Some(41));
}

fn last_wal(path: &Path) -> PathBuf {
    let files = std::fs::read_dir(path).unwrap().map(|f| f.unwrap().path());
    files.filter(|f| f.extension().is_some_and(|e| e == "log")).max().unwrap()
}

/// The contents of a WAL file without the preallocated zeros.
fn written(wal: &Path) -> Vec<u8> {
    let mut bytes = std::fs::read(wal).unwrap();
    bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1);
    bytes
}

#[tokio::test]
async fn small_writes_use_preallocated_space_and_a_torn_write_in_it_is_detected() {
    let (guard, path) = temporary();
    let store = open(&path);
    let (mut log, mut lengths) = (store.group(ONE).unwrap(), BTreeSet::new());
    let entries = Vec::from_iter((0..60).map(|index| entry(1, index, 10_000)));
    for entry in &entries {
        append(&mut log, vec![entry.clone()]).await;
        lengths.insert(std::fs::metadata(last_wal(&path)).unwrap().len());
    }
    assert!(lengths.len() <= 4, "{lengths:?}");
    let (whole, end) = (std::fs::read(last_wal(&path)).unwrap(), written(&last_wal(&path)).len());
    assert!(whole.len() > end + 4096);
    let recovered = async |name: &str, change: &dyn Fn(&mut [u8])| {
        let (copy, mut bytes) = (guard.path().join(name), whole.clone());
        copy_crash_image(&path, &copy);
        change(&mut bytes);
        std::fs::write(last_wal(&copy), bytes).unwrap();
        Some(all(&mut LogStore::open(&copy, LogOptions::default()).ok()?.group(ONE).unwrap()).await)
    };
    assert_eq!(recovered("whole", &|_| {}).await.as_deref(), Some(&entries[..]));
    let sector = (end - 1) / 512 * 512;
    assert_eq!(recovered("end", &|bytes| bytes[sector..].fill(0)).await.as_deref(), Some(&entries[..59]));
    assert_eq!(
        recovered("middle", &|bytes| bytes[sector - 512..sector].fill(0)).await.as_deref(),
        Some(&entries[..59])
    );
    assert_eq!(recovered("damaged", &|bytes| bytes[sector - 100] ^= 0x10).await, None);
}

#[tokio::test]
async fn a_vote_change_waits_for_lease_promises_even_across_a_restart() {
    let (_directory, path) = temporary();
    let store = LogStore::open(&path, LogOptions { leases: true, ..LogOptions::default() }).unwrap();
    let (mut log, until) = (store.group(ONE).unwrap(), tokio::time::Instant::now() + PROMISE_DURATION);
    log.save_vote(&RaftVote::new(1, 7)).await.unwrap();
    assert!(!log.promise_vote((8, 1), until) && log.promise_vote((7, 1), until));
    log.save_vote(&RaftVote::new(2, 8)).await.unwrap();
    assert!(tokio::time::Instant::now() >= until && !log.promise_vote((7, 1), until));
    drop((log, store));
    let began = std::time::Instant::now();
    drop(open(&path));
    assert!(began.elapsed() >= PROMISE_DURATION && !path.join("PROMISES").exists());
}

#[tokio::test]
async fn a_restarted_voter_keeps_a_short_promise_that_it_may_have_given() {
    let (_directory, path) = temporary();
    open(&path).group(ONE).unwrap().save_vote(&RaftVote::new(1, 7)).await.unwrap();
    let restarted = tokio::time::Instant::now();
    let mut log = open(&path).group(ONE).unwrap();
    assert!(log.vote_promised_until() >= Some(restarted + SHORT_PROMISE));
    log.save_vote(&RaftVote::new(2, 8)).await.unwrap();
    assert!(restarted.elapsed() >= SHORT_PROMISE);
}

#[tokio::test]
async fn a_torn_write_is_truncated_and_earlier_corruption_is_an_error() {
    let (guard, path) = temporary();
    let store = open(&path);
    let mut log = store.group(ONE).unwrap();
    for index in 0..20 {
        append(&mut log, entries(1, index..index + 1)).await;
    }
    let torn = guard.path().join("torn");
    copy_crash_image(&path, &torn);
    let wal = last_wal(&torn);
    let length = written(&wal).len() as u64;
    std::fs::OpenOptions::new().write(true).open(&wal).unwrap().set_len(length - 5).unwrap();
    let twice = guard.path().join("twice");
    copy_crash_image(&torn, &twice);
    let mut recovered = open(&torn).group(ONE).unwrap();
    assert_eq!(all(&mut recovered).await, entries(1, 0..19), "only the torn write is missing");

    // Simulate a second crash, during the next start. That start left a new WAL file with all or part of its first
    // record, which is an empty write.
    let number: u64 = last_wal(&twice).file_stem().unwrap().to_str().unwrap().parse().unwrap();
    let next = twice.join(format!("{:06}.log", number + 2));
    let write = [&[1][..], &21_u64.to_le_bytes(), &0_u32.to_le_bytes()].concat();
    let record = [&super::torn_write::checksum(&write).to_le_bytes()[..], &12_u16.to_le_bytes(), &write].concat();
    for bytes in [&record[..], &record[..10], &[]] {
        std::fs::write(&next, bytes).unwrap();
        assert!(super::torn_write::find_torn_write(&twice, false).unwrap().is_some());
    }
    std::fs::write(&next, &record).unwrap();
    let mut recovered = open(&twice).group(ONE).unwrap();
    assert_eq!(all(&mut recovered).await, entries(1, 0..19));
    append(&mut recovered, entries(1, 19..22)).await;
    drop(recovered);
    assert_eq!(all(&mut open(&twice).group(ONE).unwrap()).await, entries(1, 0..22));
    // If a later file contains real writes, the torn write counts as corruption.
    let (old, new) = (guard.path().join("old"), last_wal(&path));
    copy_crash_image(&path, &old);
    std::fs::OpenOptions::new().write(true).open(last_wal(&old)).unwrap().set_len(length - 5).unwrap();
    std::fs::copy(new, old.join(format!("{:06}.log", number + 2))).unwrap();
    assert!(LogStore::open(&old, LogOptions::default()).is_err());

    // The file has its full length, but part of the last write never reached the disk.
    append(&mut log, vec![entry(1, 20, 200_000)]).await;
    let whole = std::fs::read(last_wal(&path)).unwrap();
    let page = written(&last_wal(&path)).len() / 2 / 4096 * 4096;
    // Either one page in the middle is missing, or everything after the first block.
    for (name, missing) in [("page", page..page + 4096), ("rest", 32 << 10..whole.len())] {
        let holed = guard.path().join(name);
        copy_crash_image(&path, &holed);
        let mut bytes = whole.clone();
        bytes[missing].fill(0);
        std::fs::write(last_wal(&holed), bytes).unwrap();
        let store = open(&holed);
        let mut recovered = store.group(ONE).unwrap();
        assert_eq!(all(&mut recovered).await, entries(1, 0..20), "only the last write is missing");
        append(&mut recovered, entries(1, 20..22)).await;
        drop((recovered, store));
        assert_eq!(all(&mut open(&holed).group(ONE).unwrap()).await, entries(1, 0..22));
    }

    let damaged = guard.path().join("damaged");
    copy_crash_image(&path, &damaged);
    let wal = last_wal(&damaged);
    // Flip a bit in an earlier write, and then in the last write, which was acknowledged.
    for at in [1500, page] {
        let mut bytes = whole.clone();
        bytes[at] ^= 0x10;
        std::fs::write(&wal, bytes).unwrap();
        let error =
            LogStore::open(&damaged, LogOptions::default()).err().expect("the corruption is detected").to_string();
        assert!(error.contains(damaged.to_str().unwrap()), "{error}");
    }
}

#[tokio::test]
async fn corruption_that_resembles_the_end_of_the_log_is_an_error() {
    let (guard, path) = temporary();
    let store = open(&path);
    let mut log = store.group(ONE).unwrap();
    for index in 0..200 {
        append(&mut log, vec![entry(1, index, 400)]).await;
    }
    let whole = written(&last_wal(&path));
    assert!(whole.len() > 64 << 10, "there are several blocks");
    let second = 7 + usize::from(u16::from_le_bytes([whole[4], whole[5]]));
    let damaged = guard.path().join("damaged");
    copy_crash_image(&path, &damaged);
    let refused = |bytes: Vec<u8>| {
        std::fs::write(last_wal(&damaged), bytes).unwrap();
        LogStore::open(&damaged, LogOptions::default()).err().expect("the corruption is detected").to_string()
    };
    // A record's length points beyond the end of the file, although other records follow it.
    let mut bytes = whole[..20_000].to_vec();
    bytes[second + 5] = 0x7f;
    let error = refused(bytes);
    assert!(error.ends_with(&format!(".log: damaged at byte {second}")), "{error}");
    // The first page of a block is all zeros, as if it had never been written.
    let mut bytes = whole;
    bytes[..4096].fill(0);
    assert!(refused(bytes).ends_with(".log: damaged at byte 0"));
}

/// Modifies a closed log directly through RocksDB.
fn tamper(path: &Path, change: impl FnOnce(&DB)) {
    let db = DB::open_default(path).unwrap();
    change(&db);
    db.flush().unwrap();
}

#[tokio::test]
async fn the_error_for_a_corrupt_entry_names_it() {
    let (_guard, path) = temporary();
    append(&mut open(&path).group(ONE).unwrap(), entries(1, 0..9)).await;
    let damage = |db: &DB, index: u64| {
        let mut value = db.get(entry_key(ONE, index)).unwrap().unwrap();
        value[30] ^= 1;
        db.put(entry_key(ONE, index), value).unwrap();
    };
    tamper(&path, |db| damage(db, 3));
    let mut log = open(&path).group(ONE).unwrap();
    let error = log.try_get_log_entries(..).await.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::InvalidData);
    let named = format!("{}: log of database 1 replica set 1: entry 3: ", path.display());
    assert!(error.to_string().starts_with(&named), "{error}");
    assert_eq!(log.try_get_log_entries(4..).await.unwrap(), entries(1, 4..9), "the others are readable");
    drop(log);

    tamper(&path, |db| damage(db, 8));
    let error = open(&path).group(ONE).err().expect("the last entry is read when a group is opened").to_string();
    assert!(error.contains("entry 8: "), "{error}");
}

#[tokio::test]
async fn an_entry_of_a_later_version_is_not_reported_as_corruption() {
    let (_guard, path) = temporary();
    append(&mut open(&path).group(ONE).unwrap(), entries(1, 0..3)).await;
    tamper(&path, |db| {
        let mut value = db.get(entry_key(ONE, 2)).unwrap().unwrap();
        value[0] += 1;
        let body = value.len() - 4;
        let checksum = crc32fast::hash(&value[..body]).to_be_bytes();
        value[body..].copy_from_slice(&checksum);
        db.put(entry_key(ONE, 2), value).unwrap();
    });
    let error = open(&path).group(ONE).err().expect("the last entry is read when a group is opened");
    // The error kind must not be `InvalidData`, which would make the element rebuild itself from a snapshot.
    assert_eq!(error.kind(), std::io::ErrorKind::Unsupported);
    assert!(error.to_string().ends_with("entry 2: log entry has format version 2; this version reads 1"), "{error}");
}

#[tokio::test]
async fn an_entry_under_the_wrong_index_is_detected() {
    let (_guard, path) = temporary();
    append(&mut open(&path).group(ONE).unwrap(), entries(1, 0..9)).await;
    tamper(&path, |db| {
        let other = db.get(entry_key(ONE, 5)).unwrap().unwrap();
        db.put(entry_key(ONE, 4), other).unwrap();
    });
    let error = open(&path).group(ONE).unwrap().try_get_log_entries(..).await.unwrap_err().to_string();
    assert!(error.contains("entry 4: holds entry 5"), "{error}");
}

#[tokio::test]
#[should_panic(expected = "entry 2 is not on disk")]
async fn the_invariant_check_detects_a_lost_entry() {
    let (_guard, path) = temporary();
    let store = open(&path);
    append(&mut store.group(ONE).unwrap(), entries(1, 0..3)).await;
    let deletes = vec![entry_key(ONE, 2)];
    store.writer.submit(Priority::Fast, Operation { puts: Vec::new(), deletes, done: Box::new(drop) });
    store.writer.drain().unwrap();
    store.check();
}

#[tokio::test]
async fn a_hole_is_an_error() {
    let (_guard, path) = temporary();
    append(&mut open(&path).group(ONE).unwrap(), entries(1, 0..9)).await;
    tamper(&path, |db| db.delete(entry_key(ONE, 4)).unwrap());
    let mut log = open(&path).group(ONE).unwrap();
    let error = log.try_get_log_entries(2..7).await.unwrap_err().to_string();
    assert!(error.contains("entry 4: is missing"), "{error}");
    assert!(log.try_get_log_entries(4..7).await.is_err(), "at the beginning of a range too");
    drop(log);
    tamper(&path, |db| db.delete(entry_key(ONE, 0)).unwrap());
    let error = open(&path).group(ONE).err().expect("the first entry must be there").to_string();
    assert!(error.contains("entry 0: is missing"), "{error}");
}

#[tokio::test]
async fn leftovers_of_an_interrupted_purge_are_invisible_and_removed_at_open() {
    let (_guard, path) = temporary();
    {
        let store = open(&path);
        let mut log = store.group(ONE).unwrap();
        append(&mut log, entries(1, 0..20)).await;
        log.purge(log_id(1, 11)).await.unwrap();
    }
    let stored_indexes =
        |db: &DB| (0..20).filter(|i| db.get(entry_key(ONE, *i)).unwrap().is_some()).collect::<Vec<u64>>();
    tamper(&path, |db| {
        assert_eq!(stored_indexes(db), (12..20).collect::<Vec<u64>>(), "a purge deletes");
        for index in 3..12 {
            let mut encoded = bytes::BytesMut::new();
            encode_entry(&entry(1, index, 100), &mut encoded);
            db.put(entry_key(ONE, index), encoded).unwrap();
        }
    });
    {
        let store = open(&path);
        let mut log = store.group(ONE).unwrap();
        assert_eq!(all(&mut log).await, entries(1, 12..20));
        assert_eq!(log.purged_index(), Some(11));
    }
    tamper(&path, |db| assert_eq!(stored_indexes(db), (12..20).collect::<Vec<u64>>()));
}

#[tokio::test]
async fn an_append_does_not_wait_for_a_long_purge() {
    const STEPS: u64 = 20;
    const END: u64 = STEPS * PURGE_STEP;
    let (_guard, path) = temporary();
    {
        let store = open(&path);
        let mut log = store.group(ONE).unwrap();
        append(&mut log, (0..=END).map(|index| entry(1, index, 1)).collect()).await;
        // Block the writer until everything is queued, and again in the callback of the operation after the purge.
        let stop_writer = || {
            let ((reached, is_reached), (go, held)) = (mpsc::channel(), mpsc::channel::<()>());
            let done = Box::new(move |_| {
                reached.send(()).unwrap();
                held.recv().unwrap_err();
            });
            store.writer.submit(Priority::Fast, Operation { puts: Vec::new(), deletes: Vec::new(), done });
            (is_reached, go)
        };
        let (is_reached, go) = stop_writer();
        is_reached.recv().unwrap();
        let before = store.durable_write_count().unwrap();
        log.purge(log_id(1, END - 1)).await.unwrap();
        let (is_reached, go_on) = stop_writer();
        drop(go);
        is_reached.recv().unwrap();
        let written = store.durable_write_count().unwrap() - before;
        drop(go_on);
        assert_eq!(written, 1 + PURGE_STEP, "the purged log id and one step of deletes");
    }
    tamper(&path, |db| assert!((0..END).all(|index| db.get(entry_key(ONE, index)).unwrap().is_none())));
}

#[tokio::test]
async fn a_purge_may_reach_beyond_the_last_entry() {
    let (guard, path) = temporary();
    let store = open(&path);
    let mut log = store.group(ONE).unwrap();
    append(&mut log, entries(1, 0..5)).await;
    log.purge(log_id(3, 99)).await.unwrap();
    let state = log.get_log_state().await.unwrap();
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(log_id(3, 99)), Some(log_id(3, 99))));
    assert_eq!(all(&mut log).await, []);
    append(&mut log, entries(3, 100..103)).await;
    assert_eq!(all(&mut log).await, entries(3, 100..103));
    let image = guard.path().join("killed");
    copy_crash_image(&path, &image);
    assert_eq!(all(&mut open(&image).group(ONE).unwrap()).await, entries(3, 100..103));
}

#[tokio::test]
async fn a_replication_read_of_purged_entries_is_an_error() {
    let (_guard, path) = temporary();
    let store = open(&path);
    let mut log = store.group(ONE).unwrap();
    append(&mut log, entries(1, 0..20)).await;
    log.purge(log_id(1, 9)).await.unwrap();
    assert_eq!(log.limited_get_log_entries(9, 15).await.unwrap_err().kind(), std::io::ErrorKind::NotFound);
    assert_eq!(log.limited_get_log_entries(10, 15).await.unwrap(), entries(1, 10..15));
    assert_eq!(log.try_get_log_entries(5..15).await.unwrap(), entries(1, 10..15));
    log.truncate_after(Some(log_id(1, 14))).await.unwrap();
    assert_eq!(log.limited_get_log_entries(15, 20).await.unwrap(), [], "a deposed leader's stream may still ask");
}

#[tokio::test]
async fn reads_are_the_same_from_memory_and_disk() {
    let (_guard, path) = temporary();
    // Only some of the entries fit into the cache.
    let store = LogStore::open(&path, LogOptions { tail_bytes: 2000, ..LogOptions::default() }).unwrap();
    let mut log = store.group(ONE).unwrap();
    for start in (0..40).step_by(4) {
        append(&mut log, entries(1, start..start + 4)).await;
    }
    for start in 0..40 {
        for end in start..=40 {
            assert_eq!(log.try_get_log_entries(start..end).await.unwrap(), entries(1, start..end));
        }
    }
    let read: Vec<RaftEntry> = log.entries_stream(7..33).await.map(Result::unwrap).collect().await;
    assert_eq!(read, entries(1, 7..33));
    assert_eq!(log.try_get_log_entries(38..99).await.unwrap(), entries(1, 38..40));
}

#[tokio::test]
async fn long_ranges_are_read_in_chunks() {
    let (_guard, path) = temporary();
    let store = LogStore::open(&path, LogOptions { tail_bytes: 1 << 20, ..LogOptions::default() }).unwrap();
    let mut log = store.group(ONE).unwrap();
    let large: Vec<RaftEntry> = (0..50).map(|index| entry(1, index, 100_000)).collect();
    append(&mut log, large.clone()).await;
    let chunk = log.limited_get_log_entries(0, 50).await.unwrap();
    assert!((10..=11).contains(&chunk.len()), "about a megabyte, not {} entries", chunk.len());
    assert_eq!(chunk, large[..chunk.len()]);
    let read: Vec<RaftEntry> = log.entries_stream(0..50).await.map(Result::unwrap).collect().await;
    assert_eq!(read, large);
    let huge = entry(1, 50, 5 << 20);
    append(&mut log, vec![huge.clone()]).await;
    assert_eq!(log.limited_get_log_entries(50, 51).await.unwrap(), [huge], "one entry is always whole");
}

#[tokio::test]
async fn truncated_entries_do_not_come_back() {
    let (guard, path) = temporary();
    let store = LogStore::open(&path, LogOptions { tail_bytes: 500, ..LogOptions::default() }).unwrap();
    let mut log = store.group(ONE).unwrap();
    for round in 0..6u64 {
        // Do not wait for the flush, so that the truncation arrives while the append is in progress.
        let flushed = submit(&mut log, entries(2 * round + 1, 10 * round..10 * round + 20)).await;
        log.truncate_after(Some(log_id(2 * round + 1, 10 * round + 9))).await.unwrap();
        flushed.await.unwrap().unwrap();
        assert_eq!(log.last_index(), Some(10 * round + 9));
    }
    let expected: Vec<RaftEntry> =
        (0..6).flat_map(|round| entries(2 * round + 1, 10 * round..10 * round + 10)).collect();
    assert_eq!(all(&mut log).await, expected);
    let image = guard.path().join("killed");
    copy_crash_image(&path, &image);
    assert_eq!(all(&mut open(&image).group(ONE).unwrap()).await, expected);
    log.truncate_after(None).await.unwrap();
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, None);
    assert_eq!(all(&mut log).await, []);
}

#[tokio::test]
async fn a_removed_group_leaves_nothing_and_others_stay() {
    let (_guard, path) = temporary();
    let store = open(&path);
    let ids: BTreeSet<GroupId> = (1..=3).map(|set| GroupId { database: 2, set }).collect();
    for id in &ids {
        let mut log = store.group(*id).unwrap();
        append(&mut log, entries(5, 0..10)).await;
        log.save_vote(&RaftVote::new(5, 1)).await.unwrap();
    }
    let removed = GroupId { database: 2, set: 2 };
    // A write that is still queued must not be applied after the removal.
    let mut removed_log = store.group(removed).unwrap();
    drop(submit(&mut removed_log, entries(5, 10..500)).await);
    drop(removed_log);
    store.remove_group(removed).unwrap();
    for id in ids {
        let mut log = store.group(id).unwrap();
        let (count, vote) = if id == removed { (0, None) } else { (10, Some(RaftVote::new(5, 1))) };
        assert_eq!(all(&mut log).await, entries(5, 0..count));
        assert_eq!(log.read_vote().await.unwrap(), vote);
    }
    let mut log = store.group(removed).unwrap();
    append(&mut log, entries(1, 0..2)).await;
    drop((log, store));
    assert_eq!(all(&mut open(&path).group(removed).unwrap()).await, entries(1, 0..2));
}

#[tokio::test]
async fn an_unknown_log_format_is_refused_and_named() {
    let (_guard, path) = temporary();
    drop(open(&path));
    tamper(&path, |db| db.put("format", "quorate log 9").unwrap());
    let error = LogStore::open(&path, LogOptions::default()).err().expect("refused").to_string();
    assert!(error.contains("quorate log 9") && error.contains(path.to_str().unwrap()), "{error}");
}

#[tokio::test]
async fn the_cached_tail_does_not_pin_network_buffers() {
    let (_guard, path) = temporary();
    let store = open(&path);
    let mut log = store.group(ONE).unwrap();
    let buffer = Bytes::from(vec![7; 1 << 20]);
    let small = Batch { commands: vec![buffer.slice(5..25)] };
    append(&mut log, vec![RaftEntry { log_id: log_id(1, 0), payload: EntryPayload::Normal(small) }]).await;
    assert!(buffer.is_unique(), "the network's buffer is free again");
}

#[tokio::test]
async fn a_write_that_waits_for_the_disk_is_reported() {
    static DISK: std::sync::Barrier = std::sync::Barrier::new(2);
    let hang = || (0..2).for_each(|_| _ = DISK.wait());
    let folder = TempDir::new().unwrap();
    let store = LogStore::open(folder.path(), LogOptions { before_sync: Some(hang), ..LogOptions::default() }).unwrap();
    let flushed = submit(&mut store.group(ONE).unwrap(), entries(1, 0..1)).await;
    DISK.wait();
    let meanwhile = store.current_write_duration();
    DISK.wait();
    flushed.await.unwrap().unwrap();
    assert!(meanwhile.is_some() && store.current_write_duration().is_none());
}

/// Opens the log with the given boot id. Commands of term 1 may skip the fsync.
fn open_in_boot(path: &Path, boot: &str) -> Arc<LogStore> {
    let is_relaxable = |command: &Bytes| command.len() == 8 || command[0] == 1;
    LogStore::open(path, LogOptions { is_relaxable, boot: Some(boot.to_owned()), ..LogOptions::default() }).unwrap()
}

#[tokio::test]
async fn only_relaxable_entries_of_relaxed_groups_skip_the_fsync() {
    let (_directory, path) = temporary();
    let store = open_in_boot(&path, "first");
    let (mut log, mut other) = (store.group(ONE).unwrap(), store.group(GroupId::MANAGEMENT).unwrap());
    store.relax([ONE].into()).unwrap();
    let (mut before, mark) = (store.syncs(), store.durable_write_count());
    let mut syncs = || store.syncs() - std::mem::replace(&mut before, store.syncs());
    append(&mut log, entries(1, 0..3)).await;
    assert_eq!((syncs(), store.durable_write_count()), (0, mark));
    append(&mut other, entries(1, 0..1)).await;
    log.save_vote(&RaftVote::new(2, 1)).await.unwrap();
    append(&mut log, vec![RaftEntry { payload: EntryPayload::Blank, ..entry(1, 3, 1) }]).await;
    assert_eq!(syncs(), 3);
    store.relax(BTreeSet::new()).unwrap();
    append(&mut log, entries(1, 4..5)).await;
    assert_eq!(syncs(), 2);
    store.relax([ONE].into()).unwrap();
    append(&mut log, vec![entry(1, 5, 1), entry(2, 6, 1)]).await;
    assert_eq!(syncs(), 1);
}

#[tokio::test]
async fn a_relaxed_group_loses_only_unsynced_entries_and_only_after_a_reboot() {
    for (boot, is_unrelaxed, lost_page) in
        [("first", false, None), ("next", true, None), ("next", false, None), ("next", false, Some(2))]
    {
        let (_directory, path) = temporary();
        let store = open_in_boot(&path, "first");
        let mut log = store.group(ONE).unwrap();
        append(&mut log, entries(1, 0..10)).await;
        let mark = store.durable_write_count();
        store.relax([ONE].into()).unwrap();
        for index in 10..200 {
            append(&mut log, entries(1, index..index + 1)).await;
        }
        if is_unrelaxed {
            store.relax(BTreeSet::new()).unwrap();
        }
        drop((log, store));
        if let Some(page) = lost_page {
            let file = last_wal(&path);
            let mut bytes = std::fs::read(&file).unwrap();
            bytes[page * 4096..][..4096].fill(0);
            std::fs::write(file, bytes).unwrap();
        }
        drop(open_in_boot(&path, boot));
        let store = open_in_boot(&path, "third");
        assert_eq!(store.may_have_lost_writes(ONE).unwrap(), boot == "next" && !is_unrelaxed);
        assert!(!store.may_have_lost_writes(GroupId::MANAGEMENT).unwrap() && store.durable_write_count() >= mark);
        let kept = all(&mut store.group(ONE).unwrap()).await.len();
        assert!(if lost_page.is_some() { (10..100).contains(&kept) } else { kept == 200 }, "{kept}");
        store.remove_group(ONE).unwrap();
        assert!(!store.may_have_lost_writes(ONE).unwrap());
    }
}

#[tokio::test]
async fn corruption_is_not_mistaken_for_lost_unsynced_entries() {
    let (_directory, path) = temporary();
    let store = open_in_boot(&path, "first");
    store.relax([ONE].into()).unwrap();
    let mut log = store.group(GroupId::MANAGEMENT).unwrap();
    for index in 0..20 {
        append(&mut log, entries(1, index..index + 1)).await;
    }
    drop((log, store));
    let file = last_wal(&path);
    let mut bytes = std::fs::read(&file).unwrap();
    let within = bytes.windows(50).position(|run| run == [1; 50]).unwrap();
    bytes[within + 10] = 7;
    std::fs::write(file, bytes).unwrap();
    let refused = LogStore::open(&path, LogOptions::default()).err().unwrap();
    assert!(refused.to_string().contains("damaged at byte"), "{refused}");
}

#[tokio::test]
async fn the_commit_position_survives_a_restart_and_lags_by_little() {
    let (_directory, path) = temporary();
    let mut log = open(&path).group(ONE).unwrap();
    for index in 0..40 {
        append(&mut log, vec![entry(1, index, 100 << 10)]).await;
        log.save_committed(Some(log_id(1, index))).await.unwrap();
    }
    drop(log);
    let committed = open(&path).group(ONE).unwrap().read_committed().await.unwrap().expect("it was stored");
    assert!((28..40).contains(&committed.index), "{committed}");
}

#[tokio::test]
async fn the_log_reads_from_disk_after_its_cache_is_released() {
    let address = |read: &[RaftEntry]| match &read[0].payload {
        EntryPayload::Normal(batch) => batch.commands[1].as_ptr().addr(),
        _ => unreachable!("all entries have commands"),
    };
    let (_directory, path) = temporary();
    let mut log = open(&path).group(ONE).unwrap();
    append(&mut log, entries(1, 0..1)).await;
    let cached = all(&mut log).await;
    assert_eq!(address(&all(&mut log).await), address(&cached));
    log.release_cache();
    assert_ne!(address(&all(&mut log).await), address(&cached), "it is read from disk");
    append(&mut log, entries(1, 1..3)).await;
    assert_eq!(Vec::from_iter(all(&mut log).await.iter().map(|entry| entry.log_id.index)), [0, 1, 2]);
}

#[tokio::test]
async fn a_scrub_finds_damage_in_a_block_that_is_cached() {
    let directory = TempDir::new().unwrap();
    let open = || LogStore::open(directory.path(), LogOptions { tail_bytes: 0, ..LogOptions::default() }).unwrap();
    submit(&mut open().group(ONE).unwrap(), entries(1, 0..500)).await.await.unwrap().unwrap();
    // Opening the log turns its WAL into a table.
    let store = open();
    let scrub = || store.scrub(&mut || std::ops::ControlFlow::Continue(()));
    scrub().unwrap();
    assert_eq!(store.group(ONE).unwrap().try_get_log_entries(0..500).await.unwrap().len(), 500);
    let mut files = std::fs::read_dir(directory.path()).unwrap().map(|file| file.unwrap().path());
    let table = files.find(|file| file.extension().is_some_and(|extension| extension == "sst")).unwrap();
    let mut bytes = std::fs::read(&table).unwrap();
    bytes[10] ^= 1;
    std::fs::write(&table, bytes).unwrap();
    assert!(scrub().is_err());
    assert!(super::recorded_damage(directory.path()).is_some());
}
