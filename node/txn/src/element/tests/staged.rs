//! Tests large transactions. Their writes are *staged*: sent to the replica set before the commit. Staged writes block
//! other writers at once, are invisible to other readers until prepared, and are removed when the transaction ends.

use super::*;
use crate::protocol::{LeaderCheck, Outcome};

fn stage(term: Term, txn: u64, batch: u32, writes: Vec<Write>) -> Operation {
    Operation::Stage { term, txn: id(txn), batch, writes: Arc::new(writes) }
}

fn prepare_staged(term: Term, txn: u64, staged: u32) -> Operation {
    Operation::Prepare {
        term,
        txn: id(txn),
        snapshot: Timestamp::ZERO,
        reads: Vec::new(),
        writes: Vec::new(),
        staged,
        participants: vec![1],
    }
}

fn commit_at(txn: u64, at: Timestamp) -> Operation {
    Operation::Resolve { txn: id(txn), outcome: Outcome::Committed(at) }
}

fn scan(at: Option<Timestamp>, own: Option<u64>, rows_max: u32, reverse: bool) -> Operation {
    let read = ReadOp::Scan { start: b("a"), end: b("z"), reverse, rows_max, bytes_max: 1 << 20, pushdown: None };
    Operation::Read { at, leader_check: LeaderCheck::Skip, wait_policy: wait_policy(own), reads: vec![read] }
}

async fn keys(set: &TestSet, operation: Operation) -> (Vec<Bytes>, Option<Bytes>) {
    match set.call(operation).await {
        Ok(Reply::Read { mut results, .. }) => match results.remove(0) {
            ReadResult::Page { rows, resume } => (rows.into_iter().map(|(key, _)| key).collect(), resume),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

fn prepared(result: Result<Reply, Failure>) -> Timestamp {
    match result {
        Ok(Reply::Prepared(at)) => at,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn staged_writes_become_visible_together_and_only_with_their_outcome() {
    let set = TestSet::new();
    set.put(1, "b", "old").await;
    set.put(2, "d", "old").await;
    set.call(stage(1, 3, 0, writes(&[("b", Some("new")), ("c", Some("new"))]))).await.unwrap();
    set.call(stage(1, 3, 1, writes(&[("d", None), ("c", Some("newer"))]))).await.unwrap();
    assert_eq!(set.get("b").await, Some(b("old")));
    assert_eq!(keys(&set, scan(None, None, 10, false)).await.0, [b("b"), b("d")]);
    // The staging transaction sees its own writes, page by page and in both directions.
    assert_eq!(keys(&set, scan(None, Some(3), 10, false)).await, (vec![b("b"), b("c")], None));
    let (first, resume) = keys(&set, scan(None, Some(3), 1, false)).await;
    assert_eq!((first, resume), (vec![b("b")], Some(b("b\0"))));
    assert_eq!(keys(&set, scan(None, Some(3), 10, true)).await.0, [b("c"), b("b")]);
    let at = prepared(set.call(prepare_staged(1, 3, 2)).await);
    let (snapshot, _) = set.snapshot().await;
    let reading = set.send(scan(Some(snapshot), None, 10, false));
    set.run_until_idle().await;
    assert!(!reading.is_finished(), "once prepared, they are intents");
    set.call(commit_at(3, at)).await.unwrap();
    assert_eq!(set.get("c").await, Some(b("newer")));
    assert_eq!(keys(&set, scan(None, None, 10, false)).await.0, [b("b"), b("c")]);
    assert_eq!(set.element.status().staged, 0);
    let mut left = 0;
    let all = crate::store::kv::KeyRange::default();
    set.element
        .store
        .kv()
        .scan(crate::store::kv::Family::Staged, all, &mut |_, _| {
            left += 1;
            Ok(std::ops::ControlFlow::Continue(()))
        })
        .unwrap();
    assert_eq!(left, 0);
}

#[tokio::test]
async fn waiters_on_a_staged_key_do_not_block_its_owner() {
    let set = TestSet::new();
    set.call(stage(1, 3, 0, writes(&[("b", Some("new"))]))).await.unwrap();
    let lock = |txn| Operation::Lock { wait_policy: wait_policy(Some(txn)), keys: vec![b("b")] };
    let spans = vec![Span::range(b("a"), b("c"))];
    let other = set.send(lock(4));
    let shared = set.send(Operation::LockShared { wait_policy: wait_policy(Some(5)), spans });
    set.run_until_idle().await;
    assert!(!other.is_finished() && !shared.is_finished());
    let Ok(Reply::Locked { rows, .. }) = set.call(lock(3)).await else { panic!("it is its own") };
    assert_eq!(rows[0].value, Some(b("new")));
    let at = prepared(set.call(prepare_staged(1, 3, 1)).await);
    set.call(commit_at(3, at)).await.unwrap();
    set.run_until_idle().await;
    assert!(other.await.unwrap().result.is_ok());
    set.call(Operation::Unlock { txn: id(4) }).await.unwrap();
    set.run_until_idle().await;
    assert!(shared.await.unwrap().result.is_ok());
}

#[tokio::test]
async fn waiting_for_open_staged_writes_ends_in_a_lock_timeout() {
    let set = TestSet::new();
    let lock = |txn, key| Operation::Lock { wait_policy: wait_policy(Some(txn)), keys: vec![b(key)] };
    set.call(lock(3, "locked")).await.unwrap();
    set.call(stage(1, 3, 0, writes(&[("inserted", Some("new")), ("locked", Some("new"))]))).await.unwrap();
    let waiting = ["inserted", "locked"].map(|key| (key, set.send(lock(4, key))));
    for _ in 0..=wait_policy(None).limit_ms / 400 {
        set.send(Operation::Heartbeat);
        set.run_until_idle().await;
        set.advance(400);
    }
    set.run_until_idle().await;
    for (key, waiting) in waiting {
        let refused = Refusal::LockTimeout { key: b(key), holder: Some(id(3)) };
        assert_eq!(waiting.await.unwrap().result, Err(Failure::Refused(refused)));
    }
}

#[tokio::test]
async fn lock_timeout_covers_all_waits_of_a_request() {
    let set = TestSet::new();
    let lock = |txn, keys: &[&'static str]| Operation::Lock {
        wait_policy: wait_policy(Some(txn)),
        keys: keys.iter().map(|key| b(key)).collect(),
    };
    set.call(lock(3, &["a"])).await.unwrap();
    set.call(lock(4, &["b"])).await.unwrap();
    let waiting = set.send(lock(5, &["a", "b"]));
    let mut waited = 0;
    while !waiting.is_finished() {
        set.send(Operation::Heartbeat);
        set.run_until_idle().await;
        set.advance(400);
        set.run_until_idle().await;
        waited += 400;
        if waited == 4000 {
            set.call(Operation::Unlock { txn: id(3) }).await.unwrap();
        }
    }
    let refused = Refusal::LockTimeout { key: b("b"), holder: Some(id(4)) };
    assert_eq!(waiting.await.unwrap().result, Err(Failure::Refused(refused)));
    assert!(waited < 6000, "{waited} ms, of 5000");
}

#[tokio::test]
async fn own_staged_writes_keep_key_order_across_pages() {
    let set = TestSet::new();
    set.put(1, "b", "old").await;
    set.put(2, "d", "old").await;
    set.call(stage(1, 3, 0, writes(&[("x", Some("new")), ("c", Some("new"))]))).await.unwrap();
    assert_eq!(keys(&set, scan(None, Some(3), 2, false)).await, (vec![b("b"), b("c")], Some(b("c\0"))));
    let all = keys(&set, scan(None, Some(3), 9, false)).await;
    assert_eq!(all, (vec![b("b"), b("c"), b("d"), b("x")], None));
    let (mut found, mut left) = (Vec::new(), true);
    let mut start = b("a");
    while left {
        let read = ReadOp::Scan { start, end: b("z"), reverse: false, rows_max: 1, bytes_max: 1 << 20, pushdown: None };
        let one = Operation::Read {
            at: None,
            leader_check: LeaderCheck::Skip,
            wait_policy: wait_policy(Some(3)),
            reads: vec![read],
        };
        let (page, resume) = keys(&set, one).await;
        found.extend(page);
        left = resume.is_some();
        start = resume.unwrap_or_default();
    }
    assert_eq!(found, all.0);
}

#[tokio::test]
async fn staged_keys_are_exclusive_and_late_readers_are_found_at_the_prepare() {
    let set = TestSet::new();
    set.put(1, "k", "old").await;
    let (snapshot, _) = set.snapshot().await;
    set.call(stage(1, 3, 0, writes(&[("k", Some("new")), ("x", Some("new"))]))).await.unwrap();
    assert!(is_conflict(&set.call(commit(1, 4, Timestamp::ZERO, &[], &[("k", Some("other"))])).await));
    assert!(is_conflict(&set.call(stage(1, 5, 0, writes(&[("k", Some("other"))]))).await));
    // Another transaction reads the key and prepares. That reader serializes first, so the staging transaction must not
    // get a lower timestamp.
    set.call(prepare(1, 6, snapshot, &["k"], &[("y", Some("v"))])).await.unwrap();
    let preparing = set.send(prepare_staged(1, 3, 1));
    set.run_until_idle().await;
    set.advance(1000);
    set.run_until_idle().await;
    assert!(is_conflict(&preparing.await.unwrap().result), "it waits for the reader's outcome, but not for ever");
    set.run_until_idle().await;
    assert_eq!(set.element.status().staged, 0, "a refused transaction leaves nothing");
    assert!(set.call(commit(1, 7, Timestamp::ZERO, &[], &[("x", Some("other"))])).await.is_ok());
}

#[tokio::test]
async fn large_prepare_waits_for_prepared_readers_and_refuses_new_ones() {
    let set = TestSet::new();
    set.put(1, "k", "old").await;
    let (snapshot, _) = set.snapshot().await;
    set.call(stage(1, 3, 0, writes(&[("k", Some("new")), ("m", Some("new"))]))).await.unwrap();
    let reader = prepared(set.call(prepare(1, 4, snapshot, &["k"], &[("y", Some("v"))])).await);
    let preparing = set.send(prepare_staged(1, 3, 1));
    set.run_until_idle().await;
    assert!(!preparing.is_finished());
    assert!(is_conflict(&set.call(prepare(1, 5, snapshot, &["k"], &[("z", Some("v"))])).await));
    assert!(set.call(commit(1, 6, snapshot, &["l"], &[("z", Some("v"))])).await.is_ok(), "it has read another row");
    set.call(commit_at(4, reader)).await.unwrap();
    assert!(prepared(preparing.await.unwrap().result) > reader);
}

#[tokio::test]
async fn validation_sees_prepared_staged_writes() {
    let set = TestSet::new();
    let (snapshot, _) = set.snapshot().await;
    set.call(stage(1, 3, 0, writes(&[("k", Some("new"))]))).await.unwrap();
    let validate =
        |spans| Operation::Validate { txn: None, snapshot, spans, advance_to: None, leader_check: LeaderCheck::Quorum };
    assert!(set.call(validate(spans(&["k"]))).await.is_ok());
    prepared(set.call(prepare_staged(1, 3, 1)).await);
    assert!(is_conflict(&set.call(validate(spans(&["k"]))).await));
    assert!(is_conflict(&set.call(validate(vec![Span::range(b("a"), b("z"))])).await));
    assert!(set.call(validate(spans(&["l"]))).await.is_ok());
}

#[tokio::test]
async fn inserts_are_checked_against_rows_and_against_the_transactions_own_batches() {
    let set = TestSet::new();
    set.put(1, "there", "v").await;
    let duplicate = |key| Err(Failure::Refused(Refusal::Duplicate { key: b(key) }));
    assert_eq!(set.call(stage(1, 2, 0, vec![insert("there", "v")])).await, duplicate("there"));
    set.call(stage(1, 3, 0, vec![insert("new", "1")])).await.unwrap();
    assert_eq!(set.call(stage(1, 3, 1, vec![insert("new", "2")])).await, duplicate("new"));
    set.run_until_idle().await;
    set.call(stage(1, 4, 0, writes(&[("there", None)]))).await.unwrap();
    set.call(stage(1, 4, 1, vec![insert("there", "again")])).await.unwrap();
    let at = prepared(set.call(prepare_staged(1, 4, 2)).await);
    set.call(commit_at(4, at)).await.unwrap();
    assert_eq!(set.get("there").await, Some(b("again")));
    assert_eq!(set.get("new").await, None);
}

#[tokio::test]
async fn a_prepare_that_misses_a_batch_is_refused_and_a_repeated_batch_does_nothing() {
    let set = TestSet::new();
    set.call(stage(1, 3, 0, writes(&[("k", Some("1"))]))).await.unwrap();
    set.call(stage(1, 3, 0, writes(&[("k", Some("2"))]))).await.unwrap();
    assert!(matches!(
        set.call(stage(1, 3, 2, writes(&[("m", Some("1"))]))).await,
        Err(Failure::Refused(Refusal::Aborted))
    ));
    set.run_until_idle().await;
    set.call(stage(1, 4, 0, writes(&[("k", Some("4"))]))).await.unwrap();
    assert!(matches!(set.call(prepare_staged(1, 4, 2)).await, Err(Failure::Refused(Refusal::Aborted))));
    set.run_until_idle().await;
    assert_eq!(set.element.status().staged, 0);
    assert_eq!(set.get("k").await, None);
}

#[tokio::test]
async fn staged_writes_outlive_leaders_and_crashes_and_end_with_their_gateway() {
    let mut set = TestSet::new();
    set.call(stage(1, 3, 0, writes(&[("k", Some("1"))]))).await.unwrap();
    set.element.flush().unwrap();
    set.call(stage(1, 3, 1, writes(&[("l", Some("1"))]))).await.unwrap();
    set.crash(2);
    set.call(stage(2, 3, 2, writes(&[("m", Some("1"))]))).await.unwrap();
    let at = prepared(set.call(prepare_staged(2, 3, 3)).await);
    set.call(commit_at(3, at)).await.unwrap();
    for key in ["k", "l", "m"] {
        assert_eq!(set.get(key).await, Some(b("1")));
    }
    set.call(stage(2, 4, 0, writes(&[("n", Some("1"))]))).await.unwrap();
    set.advance(4000);
    set.run_until_idle().await;
    assert_eq!(set.element.status().staged, 1);
    set.advance(2000);
    set.run_until_idle().await;
    assert_eq!(set.element.status().staged, 0, "the gateway was silent for too long");
    assert_eq!(set.status(4, false).await, TxnStatus::Ended(Outcome::Aborted));
}

#[tokio::test]
async fn unlock_drops_staged_writes() {
    let set = TestSet::new();
    set.call(stage(1, 3, 0, writes(&[("k", Some("1"))]))).await.unwrap();
    set.call(Operation::Unlock { txn: id(3) }).await.unwrap();
    assert_eq!(set.element.status().staged, 0);
    assert!(set.call(commit(1, 4, Timestamp::ZERO, &[], &[("k", Some("2"))])).await.is_ok());
}

/// The writes fill several chunks, and interleave with another transaction's staged writes.
#[tokio::test]
async fn many_staged_writes_are_installed_in_chunks_and_others_stay() {
    let set = TestSet::new();
    let batch = |from: u32, to: u32, odd: u32| -> Vec<Write> {
        let key = |n: u32| Bytes::from(format!("k{:06}", n * 2 + odd));
        (from..to).map(|n| Write { key: key(n), value: Some(Bytes::from(vec![b'v'; 50])), insert: true }).collect()
    };
    set.call(stage(1, 4, 0, batch(0, 5000, 1))).await.unwrap();
    for (number, from) in (0..20_000).step_by(5000).enumerate() {
        set.call(stage(1, 3, number as u32, batch(from, from + 5000, 0))).await.unwrap();
    }
    let at = prepared(set.call(prepare_staged(1, 3, 4)).await);
    set.call(commit_at(3, at)).await.unwrap();
    assert_eq!(set.hash(1).await.rows, 20_000);
    let at = prepared(set.call(prepare_staged(1, 4, 1)).await);
    set.call(commit_at(4, at)).await.unwrap();
    assert_eq!(set.hash(2).await.rows, 25_000);
}

/// A large transaction's rows move from the `staged` column family to `rows` chunk by chunk, but the in-memory state
/// records the commit only after the last chunk.
#[tokio::test]
async fn validation_detects_rows_that_are_being_installed() {
    let set = TestSet::new();
    set.put(1, "k", "old").await;
    let (snapshot, _) = set.snapshot().await;
    set.call(stage(1, 3, 0, writes(&[("k", Some("new"))]))).await.unwrap();
    let at = prepared(set.call(prepare_staged(1, 3, 1)).await);
    set.hold_proposals(true);
    let resolving = set.send(commit_at(3, at));
    set.run_until_idle().await;
    // Construct the state after the first chunk.
    let mut batch = crate::store::kv::Batch::default();
    let outcome = at.plus(Duration::from_millis(1));
    let head = crate::store::record::VersionHead { prepare: at, commit: at, outcome, txn: id(3), deleted: false };
    batch.put(crate::store::kv::Family::Rows, b("k"), head.encode(Some(b"new")));
    batch.delete(crate::store::kv::Family::Staged, b("k"));
    set.element.store.write(batch).unwrap();
    let validate = Operation::Validate {
        txn: None,
        snapshot,
        spans: spans(&["k"]),
        advance_to: None,
        leader_check: LeaderCheck::Quorum,
    };
    assert!(is_conflict(&set.call(validate).await), "it has been read before");
    assert!(is_conflict(&set.call(commit(1, 4, snapshot, &["k"], &[("other", Some("v"))])).await));
    set.hold_proposals(false);
    set.run_until_idle().await;
    resolving.await.unwrap().result.unwrap();
}

#[tokio::test]
async fn lock_holder_times_out_on_staged_writes_but_waits_for_prepared_ones() {
    let set = TestSet::new();
    set.put(1, "b", "old").await;
    set.call(stage(1, 3, 0, writes(&[("b", Some("new"))]))).await.unwrap();
    let mut waiting = wait_policy(Some(4));
    waiting.holds_locks = true;
    let lock = || Operation::Lock { wait_policy: waiting, keys: vec![b("b")] };
    let timed_out = set.send(lock());
    set.run_until_idle().await;
    set.advance(100);
    set.run_until_idle().await;
    let timeout = Refusal::LockTimeout { key: b("b"), holder: Some(id(3)) };
    assert_eq!(timed_out.await.unwrap().result, Err(Failure::Refused(timeout)));

    let locking = set.send(lock());
    set.run_until_idle().await;
    set.advance(50);
    let at = prepared(set.call(prepare_staged(1, 3, 1)).await);
    set.advance(300);
    set.run_until_idle().await;
    assert!(!locking.is_finished(), "the outcome is on its way");
    set.call(commit_at(3, at)).await.unwrap();
    assert!(matches!(locking.await.unwrap().result, Ok(Reply::Locked { rows, .. }) if rows[0].value == Some(b("new"))));
}
