//! Tests rules 29 (bulk backfill) and 30 (locks on scanned rows), and lock requests with many keys.

use super::*;
use crate::protocol::{Backfill, LockMode, LockRequest, LockScanned, RESPONSE_BYTES_MAX};

fn backfill(txn: u64, snapshot: Timestamp, version: &'static str, keys: &[&'static str]) -> Operation {
    let writes = Arc::new(keys.iter().map(|key| insert(key, "entry")).collect());
    Operation::Backfill(Box::new(Backfill { txn: id(txn), snapshot, guard: (b("table"), b(version)), writes }))
}

fn lock(txn: u64, keys: Vec<Bytes>) -> Operation {
    let (wait_policy, mode) = (wait_policy(Some(txn)), LockMode::Exclusive);
    Operation::LockRows(Box::new(LockRequest { wait_policy, keys, mode, skip_locked: false, at: None }))
}

fn key(number: usize) -> Bytes {
    format!("k{number:05}").into()
}

#[tokio::test]
async fn backfill_skips_keys_with_versions_intents_or_locks() {
    let set = TestSet::new();
    let snapshot = set.put(1, "table", "v1").await;
    let used = [("b deleted", None), ("c equal", Some("entry")), ("d other", Some("row"))];
    set.call(commit(1, 2, Timestamp::ZERO, &[], &used)).await.unwrap();
    set.call(prepare(1, 3, snapshot, &["e read"], &[("f prepared", None)])).await.unwrap();
    set.call(lock(4, vec![b("g locked")])).await.unwrap();
    let staged = Arc::new(writes(&[("h staged", None)]));
    set.call(Operation::Stage { term: 1, txn: id(5), batch: 0, writes: staged }).await.unwrap();
    let keys = ["a", "b deleted", "c equal", "d other", "e read", "f prepared", "g locked", "h staged", "i"];

    assert!(is_conflict(&set.call(backfill(6, snapshot, "v0", &keys)).await), "the table has changed");
    let (before, reply) = (set.proposed(), Ok(Reply::Backfilled { skipped: vec![1, 3, 4, 5, 6, 7] }));
    assert_eq!(set.get("a").await, None);
    assert_eq!(set.call(backfill(7, snapshot, "v1", &keys)).await, reply);
    assert!(set.proposed() > before);
    assert!(matches!(set.call(backfill(7, snapshot, "v1", &keys)).await, Ok(Reply::Committed(_))), "a duplicate");
    assert_eq!(set.call(backfill(8, snapshot, "v1", &keys)).await, reply, "a retry");
    for (key, value) in [("a", Some("entry")), ("b deleted", None), ("d other", Some("row")), ("i", Some("entry"))] {
        assert_eq!(set.get(key).await, value.map(b), "{key}");
    }
}

#[tokio::test]
async fn a_backfill_is_refused_once_deletions_after_its_snapshot_may_be_gone() {
    let set = TestSet::new();
    let snapshot = set.put(1, "table", "v1").await;
    let deleted = set.put(2, "other", "row").await;
    set.element.state.lock().gc_threshold = deleted;
    let refused = set
        .element
        .backfill(&Backfill {
            txn: id(3),
            snapshot,
            guard: (b("table"), b("v1")),
            writes: Arc::new(vec![insert("a", "entry")]),
        })
        .await;
    assert_eq!(refused, Err(Failure::Refused(Refusal::SnapshotTooOld)));
}

#[tokio::test]
async fn a_writer_waits_for_a_backfill_in_flight_and_a_backfill_leaves_out_its_keys() {
    let set = TestSet::new();
    let snapshot = set.put(1, "table", "v1").await;
    set.hold_proposals(true);
    let mut sent = Vec::new();
    for operation in [
        commit(1, 2, Timestamp::ZERO, &[], &[("a", None)]),
        backfill(3, snapshot, "v1", &["a", "b", "c"]),
        commit(1, 4, Timestamp::ZERO, &[], &[("b", None)]),
    ] {
        sent.push(set.send(operation));
        set.run_until_idle().await;
    }
    assert!(sent.iter().all(|response| !response.is_finished()));
    set.hold_proposals(false);
    set.run_until_idle().await;
    let mut replies = Vec::new();
    for response in sent {
        replies.push(response.await.unwrap().result.unwrap());
    }
    assert!(matches!(replies[2], Reply::Committed(_)));
    assert_eq!(replies[1], Reply::Backfilled { skipped: vec![0] });
    assert_eq!([set.get("a").await, set.get("b").await, set.get("c").await], [None, None, Some(b("entry"))]);
}

#[tokio::test]
async fn bulk_lock_matches_key_by_key_locking() {
    let set = TestSet::new();
    let value = |number: usize| (!number.is_multiple_of(3)).then(|| Bytes::from(vec![7; RESPONSE_BYTES_MAX / 40]));
    for (txn, first) in [(1, 0), (2, 30), (3, 60)] {
        let rows = (first..first + 30).map(|number| Write { key: key(number), value: value(number), insert: false });
        let (snapshot, writes) = (Timestamp::ZERO, rows.collect());
        set.call(Operation::Commit { term: 1, txn: id(txn), snapshot, reads: Vec::new(), writes }).await.unwrap();
    }
    set.call(lock(4, vec![key(50)])).await.unwrap();
    let waiting = set.send(lock(5, (0..100).map(key).collect()));
    set.run_until_idle().await;
    let holder = |number| set.element.lock_leader().unwrap().locks.holder(&key(number));
    assert_eq!([49, 50, 51].map(holder), [Some(id(5)), Some(id(4)), None]);
    set.call(Operation::Unlock { txn: id(4) }).await.unwrap();
    set.run_until_idle().await;
    let Ok(Reply::LockedRows { rows, .. }) = waiting.await.unwrap().result else { panic!("no rows") };
    assert!((60..=62).contains(&rows.len()) && holder(99) == Some(id(5)), "a response is bounded: {}", rows.len());
    for (number, row) in rows.into_iter().enumerate() {
        assert!(row == Some(set.element.store.newest(&key(number)).unwrap()), "row {number}");
    }
}

#[tokio::test]
async fn lock_scanned_detects_committed_and_pending_writes() {
    let set = TestSet::new();
    let since = set.put(1, "a1", "seen").await;
    let snapshot = set.put(2, "b2", "changed").await;
    // Take a snapshot now to extend the timestamp horizon. That needs a log entry, and proposals are held back below.
    set.snapshot().await;
    set.call(lock(3, vec![b("c2")])).await.unwrap();
    set.call(prepare(1, 4, snapshot, &[], &[("d2", None)])).await.unwrap();
    let staged = Arc::new(writes(&[("e2", None)]));
    set.call(Operation::Stage { term: 1, txn: id(5), batch: 0, writes: staged }).await.unwrap();
    set.hold_proposals(true);
    let in_flight = set.send(commit(1, 6, Timestamp::ZERO, &[], &[("f2", None)]));
    set.run_until_idle().await;
    for table in ["a", "b", "c", "d", "e", "f"] {
        let keys = [1, 2, 4].map(|row| Bytes::from(format!("{table}{row}"))).to_vec();
        let request = LockScanned { txn: id(7), age: 7, keys, since, snapshot };
        let reply = set.call(Operation::LockScanned(Box::new(request))).await;
        assert_eq!(reply, Ok(Reply::Unchanged(table == "a")), "{table}");
    }
    let holder = |key| set.element.lock_leader().unwrap().locks.holder(&b(key));
    assert_eq!(["a2", "a3", "c1", "c4"].map(holder), [Some(id(7)), None, Some(id(7)), None]);
    set.hold_proposals(false);
    set.run_until_idle().await;
    in_flight.await.unwrap().result.unwrap();
}
