//! Tests that apply has the same result on every replica and at every replay.

use super::*;
use crate::apply::Applier;
use crate::command::{ApplyResult, Command, LoggedCommand, Maintenance};
use crate::protocol::stamped::{stamp, unstamped_key};
use crate::protocol::{ChangePage, Hold, Outcome};
use crate::store::kv::{Batch, Family, KeyRange};
use crate::store::record::{LoggedWrite, PrepareRecord};
use crate::store::versions::{ReadAt, RowAt};
use crate::store::{OpenedStore, ReplicatedState, Store};

fn logged(at: u64, command: Command) -> Bytes {
    LoggedCommand { term: 1, at: Timestamp(at), command }.encode()
}

fn write(key: &str, value: Option<&str>) -> LoggedWrite {
    let value = value.map(|value| Bytes::copy_from_slice(value.as_bytes()));
    LoggedWrite { key: Bytes::copy_from_slice(key.as_bytes()), value }
}

fn record(at: u64, key: &str, value: &str, staged: u32) -> PrepareRecord {
    let writes = vec![write(key, Some(value))];
    PrepareRecord { at: Timestamp(at), participants: vec![1, 2], reads: Vec::new(), writes, staged }
}

/// A log with all basic commands, and several commands in each entry.
fn history() -> Vec<AppliedEntry> {
    let committed = |at| Outcome::Committed(Timestamp(at));
    let large = |batch| Command::Stage {
        txn: id(50),
        batch,
        writes: (0..200).map(|n| write(&format!("s{}", n * 2 + batch), Some("staged"))).collect(),
    };
    let mut last_record = record(160, "s7", "not staged", 2);
    last_record.writes.push(write("a", None));
    let commands = vec![
        vec![
            logged(
                10,
                Command::Commit {
                    txn: id(1),
                    writes: vec![write("a", Some("1")), write("b", Some("1"))],
                    replaced: None,
                },
            ),
            logged(11, Command::Commit { txn: id(2), writes: vec![write("a", Some("2"))], replaced: None }),
            logged(12, Command::Commit { txn: id(2), writes: vec![write("a", Some("again"))], replaced: None }),
        ],
        vec![logged(20, Command::Prepare { txn: id(3), record: record(20, "c", "3", 0) }), logged(21, large(0))],
        vec![
            logged(30, Command::Resolve { txn: id(3), outcome: committed(25) }),
            logged(31, Command::Prepare { txn: id(4), record: record(31, "d", "4", 0) }),
            logged(32, Command::Resolve { txn: id(4), outcome: Outcome::Aborted }),
            logged(33, Command::Refuse { txn: id(5) }),
            logged(34, Command::Prepare { txn: id(5), record: record(34, "e", "5", 0) }),
        ],
        vec![logged(
            100,
            Command::Maintenance(Maintenance {
                horizon: Timestamp(1000),
                gc_threshold: Timestamp(15),
                ..Maintenance::default()
            }),
        )],
        vec![
            logged(150, large(1)),
            logged(160, Command::Prepare { txn: id(50), record: last_record }),
            logged(161, Command::Commit { txn: id(6), writes: vec![write("b", None)], replaced: None }),
            logged(170, Command::Resolve { txn: id(50), outcome: committed(165) }),
            logged(180, Command::Commit { txn: id(7), writes: vec![write("s8", Some("after"))], replaced: None }),
        ],
        vec![logged(200, Command::Checkpoint { nonce: 7 })],
    ];
    let numbered = commands.into_iter().enumerate();
    numbered.map(|(n, commands)| AppliedEntry { index: n as u64 + 1, term: 1, commands }).collect()
}

fn time() -> Arc<TestTime> {
    Arc::new(TestTime { physical: AtomicU64::new(START_MS), monotonic: AtomicU64::new(0) })
}

fn state(index: u64) -> Bytes {
    Bytes::copy_from_slice(&index.to_be_bytes())
}

#[test]
fn replicas_agree_however_entries_are_batched() {
    let history = history();
    let mut seen = Vec::new();
    for calls in [1, 2, 6] {
        let element = open(1, &MemoryDisk::new(), &time(), &options());
        let mut replies = Vec::new();
        for chunk in history.chunks(history.len().div_ceil(calls)) {
            replies.extend(element.apply(chunk, state(chunk.last().unwrap().index)).unwrap());
        }
        seen.push((replies, element.checkpoint_rows_hash(7).unwrap()));
    }
    assert_eq!(seen[0], seen[1]);
    assert_eq!(seen[0], seen[2]);
    let (replies, hash) = &seen[0];
    let reply = |entry: usize, command: usize| ApplyResult::decode(replies[entry][command].clone()).unwrap();
    assert_eq!(reply(0, 2), ApplyResult::Ended(Outcome::Committed(Timestamp(11))), "executed once");
    assert_eq!(reply(2, 4), ApplyResult::Ended(Outcome::Aborted), "a late prepare is refused");
    assert_eq!(reply(4, 1), ApplyResult::Prepared(Timestamp(160)));
    assert_eq!(hash.rows, 401, "a and b are deleted, c and 400 staged keys are there");
    assert_eq!(hash.index, 5);
}

/// Old and new binaries in one grid apply the same log, so everything that they store must be identical, not only the
/// rows.
#[test]
fn apply_at_level_1_matches_released_binaries() {
    let element = open(1, &MemoryDisk::new(), &time(), &options());
    let mut digest = xxhash_rust::xxh3::Xxh3::new();
    for reply in element.apply(&history(), state(6)).unwrap().iter().flatten() {
        digest.update(reply);
    }
    for family in Family::ALL {
        let mut visit = |key: &[u8], value: &[u8]| {
            [family.name().as_bytes(), key, value].iter().for_each(|part| digest.update(part));
            Ok(std::ops::ControlFlow::Continue(()))
        };
        element.store.kv().scan(family, KeyRange::default(), &mut visit).unwrap();
    }
    assert_eq!(digest.digest(), 1_519_926_500_029_017_229, "what the binaries of commit 496a7fb write");
}

#[test]
fn a_replay_from_any_flush_ends_in_the_same_state() {
    let history = history();
    let whole = open(1, &MemoryDisk::new(), &time(), &options());
    whole.apply(&history, state(6)).unwrap();
    for flushed in 0..history.len() {
        let disk = MemoryDisk::new();
        let first = open(1, &disk, &time(), &options());
        first.apply(&history[..flushed], state(flushed as u64)).unwrap();
        assert_eq!(first.flush().unwrap(), Some(state(flushed as u64)));
        // The remaining entries are applied but not flushed, so the restart loses them.
        first.apply(&history[flushed..], state(6)).unwrap();
        let second = open(1, &disk, &time(), &options());
        assert_eq!(second.flushed_state(), Some(state(flushed as u64)));
        assert_eq!(second.applied(), flushed as u64);
        second.apply(&history[flushed..], state(6)).unwrap();
        assert_eq!(second.checkpoint_rows_hash(7), whole.checkpoint_rows_hash(7), "flushed after {flushed}");
    }
}

/// A store may be flushed in the middle of a large transaction's outcome. The log is then replayed over the partial
/// result.
#[test]
fn a_replay_completes_an_outcome_that_was_half_installed() {
    let history = history();
    let whole = open(1, &MemoryDisk::new(), &time(), &options());
    whole.apply(&history, state(6)).unwrap();
    let disk = MemoryDisk::new();
    let first = open(1, &disk, &time(), &options());
    first.apply(&history[..4], state(4)).unwrap();
    first.flush().unwrap();
    // Construct the halfway state: the commands before the outcome, and some of its rows.
    let half = AppliedEntry { commands: history[4].commands[..3].to_vec(), ..history[4].clone() };
    first.apply(&[half], state(5)).unwrap();
    {
        let mut replicated = first.replicated.lock();
        (replicated.applied, replicated.partial_commands) = (4, 3);
        let mut batch = crate::store::kv::Batch::default();
        batch.put_position(&replicated);
        batch.put_raft_state(state(4));
        let (prepare, commit, outcome) = (Timestamp(160), Timestamp(165), Timestamp(170));
        let head = crate::store::record::VersionHead { prepare, commit, outcome, txn: id(50), deleted: false };
        for key in ["s0", "s1", "s10"] {
            batch.put(crate::store::kv::Family::Rows, Bytes::from(key), head.encode(Some(b"staged")));
            batch.delete(crate::store::kv::Family::Staged, Bytes::from(key));
        }
        first.store.write(batch).unwrap();
    }
    first.store.kv().flush().unwrap();
    let second = open(1, &disk, &time(), &options());
    assert_eq!(second.flushed_state(), Some(state(4)));
    second.apply(&history[4..], state(6)).unwrap();
    assert_eq!(second.checkpoint_rows_hash(7), whole.checkpoint_rows_hash(7));
}

/// A reader may use any replica that has applied the log up to `covering_index`. That index must therefore include
/// every command whose effects are visible, even if the rest of the command's entry is not applied yet.
#[test]
fn covering_index_includes_a_partly_applied_entry() {
    let history = history();
    let highest = |index: u64| {
        history[index as usize - 1].commands.iter().map(|c| LoggedCommand::decode(c.clone()).unwrap().at).max().unwrap()
    };
    let element = open(1, &MemoryDisk::new(), &time(), &options());
    let (mut replicated, faults, mut halves) = (element.replicated.lock(), InjectedFaults::default(), 0);
    let applier = crate::apply::Applier::new(&element.store, &mut replicated, &faults);
    let mut publish = |replicated: &crate::store::ReplicatedState, _: Vec<crate::apply::Effect>| {
        halves += usize::from(replicated.partial_commands > 0);
        assert!(
            replicated.covering_index() > 0 && replicated.max_timestamp <= highest(replicated.covering_index()),
            "{replicated:?}"
        );
    };
    applier.run(&history, state(6), &mut publish).unwrap();
    assert!(halves > 0, "a large transaction is installed in the middle of an entry");
}

#[test]
fn non_increasing_timestamps_and_damaged_commands_are_fatal() {
    let element = open(1, &MemoryDisk::new(), &time(), &options());
    let commands = vec![
        logged(10, Command::Commit { txn: id(1), writes: vec![write("a", Some("1"))], replaced: None }),
        logged(10, Command::Commit { txn: id(2), writes: vec![write("a", Some("2"))], replaced: None }),
    ];
    let error = element.apply(&[AppliedEntry { index: 1, term: 1, commands }], Bytes::new()).unwrap_err();
    assert!(error.to_string().contains("log entry 1"), "{error}");
    let commands = vec![Bytes::from_static(b"\x01garbage")];
    let error = element.apply(&[AppliedEntry { index: 2, term: 1, commands }], Bytes::new()).unwrap_err();
    assert!(error.to_string().contains("log entry 2"), "{error}");
}

#[test]
fn a_stamped_row_may_arrive_by_a_move_before_its_transaction_is_resolved() {
    let provisional = unstamped_key(b"r");
    let mut key = provisional.clone();
    stamp(&mut key, Timestamp(25));
    let writes = |key: &Bytes| vec![LoggedWrite { key: key.clone(), value: Some(b("record")) }];
    let record = PrepareRecord { writes: writes(&provisional), ..record(20, "", "", 0) };
    let commands = vec![
        logged(20, Command::Prepare { txn: id(1), record }),
        logged(30, Command::Commit { txn: id(2), writes: writes(&key), replaced: None }),
        logged(40, Command::Resolve { txn: id(1), outcome: Outcome::Committed(Timestamp(25)) }),
    ];
    let OpenedStore { store, mut replicated, .. } = Store::open(&StoreLocation::Memory(MemoryDisk::new())).unwrap();
    let entries = [AppliedEntry { index: 1, term: 1, commands }];
    Applier::new(&store, &mut replicated, &InjectedFaults::default()).run(&entries, state(1), &mut |_, _| {}).unwrap();
    assert_eq!(store.newest(&key).unwrap().value, Some(b("record")));
}

#[test]
fn a_batch_that_is_lost_leaves_no_version_of_its_own_in_the_history() {
    let commit = |at: u64, value: &str| {
        let writes = vec![write("filler", Some(&"x".repeat(1000))), write("k", Some(value))];
        logged(at, Command::Commit { txn: id(at), writes, replaced: None })
    };
    let OpenedStore { store, mut replicated, .. } = Store::open(&StoreLocation::Memory(MemoryDisk::new())).unwrap();
    let apply = |replicated: &mut ReplicatedState, index, commands| {
        let entries = [AppliedEntry { index, term: 1, commands }];
        Applier::new(&store, replicated, &InjectedFaults::default()).run(&entries, state(index), &mut |_, _| {})
    };
    apply(&mut replicated, 1, vec![commit(10, "first")]).unwrap();
    // The malformed command keeps the batch from being written.
    apply(&mut replicated.clone(), 2, vec![commit(20, "lost"), commit(30, "lost too"), b("malformed")]).unwrap_err();
    apply(&mut replicated, 2, vec![commit(50, "next")]).unwrap();
    for snapshot in [15, 25, 45].map(Timestamp) {
        let row = store.row_at(ReadAt { snapshot, own_txn: None, is_global: false }, b"k").unwrap();
        assert_eq!(row, RowAt::Value(b("first")), "at {snapshot}");
    }
}

#[test]
fn the_journal_names_just_the_keys_that_changed_also_after_a_restart() {
    let commit = |at: u64, keys: std::ops::Range<u32>| {
        let writes = keys.map(|key| write(&format!("k{key:04}"), Some("value"))).collect();
        logged(at, Command::Commit { txn: id(at), writes, replaced: None })
    };
    let hold = |at, epochs: &[u64]| {
        let epochs = epochs.iter().copied().map(Timestamp).collect();
        logged(at, Command::HoldEpochs(1, Hold { epochs, until: Timestamp(u64::MAX), tracks_changes: false }))
    };
    let disk = MemoryDisk::new();
    let apply = |index, commands| {
        let OpenedStore { store, mut replicated, .. } = Store::open(&StoreLocation::Memory(disk.clone())).unwrap();
        let entries = [AppliedEntry { index, term: 1, commands }];
        Applier::new(&store, &mut replicated, &InjectedFaults::default())
            .run(&entries, state(index), &mut |_, _| {})
            .unwrap();
        store.flush(&replicated).unwrap();
    };
    let changed = |since, at| {
        let (store, mut found) = (Store::open(&StoreLocation::Memory(disk.clone())).unwrap().store, Vec::new());
        let mut next = Some(b("a"));
        while let Some(start) = next {
            let note = |keys: &[Bytes], resume| {
                found.extend(keys.iter().map(|key| str::from_utf8(&key[1..]).unwrap().parse::<u32>().unwrap()));
                Ok(ChangePage { changes: Vec::new(), resume })
            };
            let page = store.journaled_changes([Timestamp(since), Timestamp(at)], start..b("z"), note).unwrap()?;
            next = page.resume;
        }
        Some(found)
    };
    apply(1, vec![commit(10, 0..2000), hold(20, &[15]), commit(30, 7..8)]);
    apply(2, vec![commit(40, 500..900), commit(50, 100..600)]);
    assert_eq!(changed(15, 35), Some(vec![7]));
    assert_eq!(changed(35, 55), Some(Vec::from_iter(100..900)));
    assert_eq!(changed(5, 35), None);

    // Imitate an older binary, which writes the log position without the state of the journal of changed keys, and adds
    // no journal entries.
    let OpenedStore { store, replicated, .. } = Store::open(&StoreLocation::Memory(disk.clone())).unwrap();
    let mut batch = Batch::default();
    batch.put_position(&ReplicatedState { journal: None, ..replicated.clone() });
    store.write(batch).and_then(|()| store.flush(&replicated)).unwrap();
    apply(3, vec![commit(60, 1..2), hold(70, &[35]), commit(80, 2..3)]);
    assert_eq!((changed(35, 85), changed(65, 85)), (None, Some(vec![2])));

    apply(4, vec![hold(90, &[])]);
    let store = Store::open(&StoreLocation::Memory(disk.clone())).unwrap().store;
    let journal = KeyRange { start: Some(b"J"), end: Some(b"K"), reverse: false };
    store.kv().scan(Family::Meta, journal, &mut |key, _| panic!("{key:?} is left")).unwrap();
}

#[tokio::test]
async fn a_hash_that_is_cancelled_before_its_checkpoint_is_never_computed() {
    let set = TestSet::new();
    set.element.cancel_checkpoint_hash(1);
    assert_eq!(set.call(Operation::Checkpoint { nonce: 1 }).await, Ok(Reply::Checkpoint));
    assert_eq!(set.element.checkpoint_rows_hash(1), None);
    assert_eq!(set.hash(2).await.rows, 0);
}
