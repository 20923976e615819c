//! Tests locks through the leader: the values that they return, silent gateways, and the ends of transactions.

use super::*;
use crate::protocol::{LeaderCheck, LockMode, LockOptions, LockRequest, Outcome};

const SYSTEM: &str = "\0\0\0table";

fn lock(txn: u64, keys: &[&'static str]) -> Operation {
    Operation::Lock { wait_policy: wait_policy(Some(txn)), keys: keys.iter().map(|key| b(key)).collect() }
}

#[tokio::test]
async fn a_lock_waits_for_its_holder_and_reads_the_newest_value() {
    let set = TestSet::new();
    let first = set.put(1, "k", "1").await;
    let locked = set.call(lock(2, &["k", "absent", "k"])).await;
    let Ok(Reply::Locked { snapshot, rows, .. }) = locked else { panic!("{locked:?}") };
    let values: Vec<_> = rows.iter().map(|row| (row.value.clone(), row.changed_at)).collect();
    assert_eq!(values, [(Some(b("1")), first), (None, Timestamp::ZERO), (Some(b("1")), first)]);
    assert!(snapshot >= first);
    let waiting = set.send(lock(3, &["k"]));
    set.run_until_idle().await;
    assert!(!waiting.is_finished());
    let committed = set.call(commit(1, 2, snapshot, &["k"], &[("k", Some("2"))])).await;
    let Ok(Reply::Committed(second)) = committed else { panic!("{committed:?}") };
    set.run_until_idle().await;
    let Ok(Reply::Locked { rows, .. }) = waiting.await.unwrap().result else { panic!() };
    assert_eq!((rows[0].value.clone(), rows[0].changed_at), (Some(b("2")), second));
}

#[tokio::test]
async fn next_leader_reports_waiters_for_a_prepared_transaction() {
    let mut set = TestSet::new();
    set.call(prepare(1, 1, Timestamp::ZERO, &[], &[("k", Some("v"))])).await.unwrap();
    set.crash(2);
    set.run_until_idle().await;
    set.advance(40);
    let waiting = set.send(lock(3, &["k"]));
    set.run_until_idle().await;
    assert!(!waiting.is_finished());
    let held_locks = set.element.held_locks().expect("it leads");
    assert_eq!(held_locks[&id(1)].prepared_for, Some(Duration::from_millis(40)));
    assert_eq!(held_locks[&id(3)].waits_for, [id(1)]);
    waiting.abort();
    drop(waiting.await);
    assert!(awaited_txns(&set).is_empty(), "the waiter is gone");
}

fn awaited_txns(set: &TestSet) -> Vec<TxnId> {
    let held_locks = set.element.held_locks().expect("it leads");
    held_locks.into_values().flat_map(|holding| holding.waits_for).collect()
}

#[tokio::test]
async fn locks_of_a_silent_gateway_are_dropped_but_not_those_of_prepared_transactions() {
    let set = TestSet::new();
    set.call(lock(1, &["a"])).await.unwrap();
    set.call(lock(2, &["b"])).await.unwrap();
    set.call(prepare(1, 2, Timestamp::ZERO, &[], &[("b", Some("v"))])).await.unwrap();
    let alive = gateway(2, 1, 0);
    let other = TxnId::new(GatewayId::new(2, 1), 1);
    let wait_policy = WaitPolicy { txn: Some(other), limit_ms: 60_000, ..wait_policy(None) };
    let wait = |key| Operation::Lock { wait_policy, keys: vec![b(key)] };
    let (a, c) = (set.send_from(alive, wait("a")), set.send_from(alive, wait("b")));
    set.run_until_idle().await;
    (0..5).for_each(|_| set.advance(590));
    set.send(Operation::Heartbeat);
    set.run_until_idle().await;
    (0..5).for_each(|_| set.advance(590));
    set.run_until_idle().await;
    assert!(!a.is_finished(), "a heartbeat keeps the locks");
    set.advance(100);
    set.run_until_idle().await;
    assert!(a.is_finished());
    assert!(!c.is_finished());
}

#[tokio::test]
async fn locks_of_a_gateway_whose_process_is_gone_are_dropped_after_half_a_second() {
    let set = TestSet::new();
    set.call(lock(1, &["a"])).await.unwrap();
    set.sets.dead_instances.lock().insert(1);
    set.advance(450);
    assert_eq!(set.element.status().locking, 1);
    set.advance(100);
    assert_eq!(set.element.status().locking, 0);
}

#[tokio::test]
async fn a_stalled_leader_waits_for_heartbeats_before_it_drops_locks() {
    let set = TestSet::new();
    set.call(lock(1, &["a"])).await.unwrap();
    set.advance(10_000);
    set.advance(450);
    assert_eq!(set.element.status().locking, 1);
    set.advance(100);
    assert_eq!(set.element.status().locking, 0);
}

#[tokio::test]
async fn a_newer_incarnation_ends_the_locks_of_the_older_at_once() {
    let set = TestSet::new();
    set.call(lock(1, &["a"])).await.unwrap();
    set.send_from(gateway(1, 2, 0), Operation::Heartbeat);
    set.run_until_idle().await;
    let other = WaitPolicy { txn: Some(TxnId::new(GatewayId::new(2, 1), 1)), ..wait_policy(None) };
    let waiting = set.send_from(gateway(2, 1, 0), Operation::Lock { wait_policy: other, keys: vec![b("a")] });
    set.run_until_idle().await;
    assert!(waiting.is_finished());
}

#[tokio::test]
async fn a_committing_transaction_keeps_its_locks_when_its_gateway_restarts() {
    for is_applied in [false, true] {
        let set = TestSet::new();
        set.call(lock(1, &["mutex"])).await.unwrap();
        set.hold_proposals(!is_applied);
        set.send(prepare(1, 1, Timestamp::ZERO, &[], &[("k", Some("v"))]));
        set.run_until_idle().await;
        set.send_from(gateway(1, 2, 0), Operation::Heartbeat);
        set.run_until_idle().await;
        assert!(holds(&set, 1, "mutex", LockMode::Exclusive), "is_applied: {is_applied}");
    }
}

fn lock_existing(txn: u64, keys: &[&'static str], mode: LockMode) -> Operation {
    let (wait_policy, keys) = (wait_policy(Some(txn)), keys.iter().map(|key| b(key)).collect());
    let request = LockRequest { wait_policy, keys, mode, skip_locked: false, at: None };
    Operation::LockKeys(Box::new((request, LockOptions { existing_only: true, ..LockOptions::default() })))
}

fn holds(set: &TestSet, txn: u64, key: &'static str, mode: LockMode) -> bool {
    set.element.lock_leader().unwrap().locks.holds(id(txn), &b(key), mode)
}

#[tokio::test]
async fn a_late_duplicate_keeps_the_lock_on_a_row_that_was_inserted_while_it_waited() {
    for mode in [LockMode::Exclusive, LockMode::Shared, LockMode::KeyShare] {
        let set = TestSet::new();
        set.put(1, "b", "v").await;
        set.call(lock_existing(2, &["b"], LockMode::Removal)).await.unwrap();
        let duplicate = set.send(lock_existing(3, &["a", "b"], mode));
        set.run_until_idle().await;
        set.put(4, "a", "v").await;
        set.call(lock_existing(3, &["a"], mode)).await.unwrap();
        assert!(!duplicate.is_finished());
        set.call(Operation::Unlock { txn: id(2) }).await.unwrap();
        duplicate.await.unwrap().result.unwrap();
        assert!(holds(&set, 3, "a", mode), "{mode:?}");
    }
}

#[tokio::test]
async fn lock_request_after_the_end_of_its_transaction_is_refused() {
    let set = TestSet::new();
    set.call(Operation::Unlock { txn: id(1) }).await.unwrap();
    assert_eq!(set.call(lock(1, &["k"])).await, Err(Failure::Refused(Refusal::Aborted)));
    set.send_from(gateway(1, 1, 5), Operation::Heartbeat);
    set.run_until_idle().await;
    assert_eq!(set.call(lock(4, &["k"])).await, Err(Failure::Refused(Refusal::Forgotten)));
    assert_eq!(set.element.status().locking, 0);
}

#[tokio::test]
async fn a_waiter_frees_a_late_lock_of_a_transaction_that_has_committed_under_an_earlier_leader() {
    let set = TestSet::new();
    set.put(2, "k", "v").await;
    set.start_term(2);
    set.call(lock(2, &["k"])).await.unwrap();
    let wait_policy = WaitPolicy { limit_ms: 10, ..wait_policy(Some(1)) };
    let waiting = set.send(Operation::Lock { wait_policy, keys: vec![b("k")] });
    set.run_until_idle().await;
    set.advance(20);
    drop(waiting.await);
    assert_eq!(set.element.status().locking, 0);
}

#[tokio::test]
async fn a_watermark_drops_older_locks() {
    let set = TestSet::new();
    set.call(lock(1, &["a"])).await.unwrap();
    set.call(lock(7, &["b"])).await.unwrap();
    set.send_from(gateway(1, 1, 5), Operation::Heartbeat);
    set.run_until_idle().await;
    assert_eq!(set.element.status().locking, 1);
}

#[tokio::test]
async fn shared_locks_refuse_writers_until_they_end() {
    let set = TestSet::new();
    let spans = vec![Span::range(b("a"), b("m"))];
    set.call(Operation::LockShared { wait_policy: wait_policy(Some(1)), spans }).await.unwrap();
    assert!(is_conflict(&set.call(commit(1, 2, Timestamp::ZERO, &[], &[("k", Some("v"))])).await));
    assert!(set.call(commit(1, 3, Timestamp::ZERO, &[], &[("z", Some("v"))])).await.is_ok());
    set.call(Operation::Unlock { txn: id(1) }).await.unwrap();
    assert!(set.call(commit(1, 4, Timestamp::ZERO, &[], &[("k", Some("v"))])).await.is_ok());
}

#[tokio::test]
async fn lock_waiter_gets_not_leader_when_leadership_is_lost() {
    let set = TestSet::new();
    set.call(lock(1, &["a"])).await.unwrap();
    let waiting = set.send(lock(2, &["a"]));
    set.run_until_idle().await;
    set.start_term(2);
    set.advance(10);
    set.run_until_idle().await;
    assert_eq!(waiting.await.unwrap().result, Err(Failure::NotLeader { hint: None }));
}

#[tokio::test]
async fn system_key_lock_waits_for_readers_and_refuses_new_ones() {
    let set = TestSet::new();
    let (snapshot, _) = set.snapshot().await;
    set.hold_proposals(true);
    let reader = set.send(commit(1, 1, snapshot, &[SYSTEM, "row"], &[("a", Some("1"))]));
    set.run_until_idle().await;
    let waiting = set.send(lock(2, &[SYSTEM, "row"]));
    set.run_until_idle().await;
    assert!(!waiting.is_finished());
    assert!(is_conflict(&set.call(prepare(1, 3, snapshot, &[SYSTEM], &[("b", Some("1"))])).await));
    set.hold_proposals(false);
    set.apply_proposals().await;
    assert!(reader.await.unwrap().result.is_ok() && waiting.await.unwrap().result.is_ok());
    set.call(commit(1, 4, snapshot, &["row"], &[("c", Some("1"))])).await.expect("other locks keep no reader back");
    set.call(commit(1, 2, snapshot, &[SYSTEM], &[(SYSTEM, Some("new"))])).await.expect("it has no conflict");
}

/// Returns a set in which transaction 1 has locked the system key and read "row". The prepare of transaction 2, which
/// writes "row", is in flight.
async fn holder_and_conflicting_prepare() -> (TestSet, Timestamp) {
    let set = TestSet::new();
    set.call(lock(1, &[SYSTEM])).await.unwrap();
    let (snapshot, _) = set.snapshot().await;
    set.hold_proposals(true);
    set.send(prepare(1, 2, snapshot, &[], &[("row", Some("2"))]));
    set.run_until_idle().await;
    set.hold_proposals(false);
    (set, snapshot)
}

#[tokio::test]
async fn system_key_holder_conflicts_only_with_prepares_that_commit() {
    for (validates, commits) in [(false, false), (false, true), (true, false), (true, true)] {
        let (set, snapshot) = holder_and_conflicting_prepare().await;
        let validate = Operation::Validate {
            txn: Some(id(1)),
            snapshot,
            spans: spans(&["row"]),
            advance_to: None,
            leader_check: LeaderCheck::Skip,
        };
        if validates {
            // Apply the prepare, since a plain validation ignores proposals in flight.
            set.run_until_idle().await;
        }
        let holder = set.send(if validates { validate } else { prepare(1, 1, snapshot, &["row"], &[(SYSTEM, None)]) });
        set.run_until_idle().await;
        assert!(!holder.is_finished());
        assert!(is_conflict(&set.call(prepare(1, 3, snapshot, &["row"], &[("b", None)])).await), "others never wait");
        let TxnStatus::Prepared(at) = set.status(2, false).await else { panic!("it is prepared") };
        let outcome = if commits { Outcome::Committed(at) } else { Outcome::Aborted };
        set.call(Operation::Resolve { txn: id(2), outcome }).await.unwrap();
        set.run_until_idle().await;
        let result = holder.await.unwrap().result;
        assert!(if commits { is_conflict(&result) } else { result.is_ok() }, "{result:?} after {outcome:?}");
    }
}

#[tokio::test]
async fn the_holder_of_a_system_key_waits_a_second_at_most() {
    let (set, snapshot) = holder_and_conflicting_prepare().await;
    let holder = set.send(prepare(1, 1, snapshot, &["row"], &[(SYSTEM, None)]));
    for _ in 0..4 {
        set.call(Operation::Heartbeat).await.unwrap();
        assert!(!holder.is_finished());
        set.advance(250);
    }
    set.run_until_idle().await;
    assert!(holder.is_finished() && is_conflict(&holder.await.unwrap().result));
}

#[tokio::test]
async fn system_key_holder_waits_for_a_reader_but_not_for_another_holder() {
    const VERSION: &str = "\0\0\0version";
    for is_holder in [false, true] {
        let set = TestSet::new();
        set.call(lock(1, &[SYSTEM])).await.unwrap();
        set.call(lock(2, &[if is_holder { "\0\0\0other" } else { "row" }])).await.unwrap();
        let (snapshot, _) = set.snapshot().await;
        set.call(prepare(1, 2, snapshot, &[VERSION], &[("row", None)])).await.unwrap();
        let holder = set.send(prepare(1, 1, snapshot, &[], &[(VERSION, None)]));
        set.run_until_idle().await;
        assert_eq!(holder.is_finished(), is_holder);
        set.call(Operation::Resolve { txn: id(2), outcome: Outcome::Aborted }).await.unwrap();
        set.run_until_idle().await;
        assert_eq!(is_conflict(&holder.await.unwrap().result), is_holder);
    }
}

#[tokio::test]
async fn key_staged_during_a_lock_wait_stays_with_its_transaction() {
    let set = TestSet::new();
    set.call(lock(1, &["a"])).await.unwrap();
    set.call(lock(2, &["b"])).await.unwrap();
    let waiting = set.send(lock(3, &["a", "b"]));
    set.run_until_idle().await;
    let stage =
        |batch| Operation::Stage { term: 1, txn: id(2), batch, writes: Arc::new(writes(&[("b", Some("large"))])) };
    set.call(stage(0)).await.unwrap();
    set.call(Operation::Unlock { txn: id(1) }).await.unwrap();
    set.run_until_idle().await;
    assert_eq!(set.call(stage(1)).await, Ok(Reply::Done));
    assert!(!waiting.is_finished());
    set.call(Operation::Unlock { txn: id(2) }).await.unwrap();
    assert!(matches!(waiting.await.unwrap().result, Ok(Reply::Locked { .. })));
}

#[tokio::test]
async fn fence_refuses_writers_until_its_commit_or_expiry() {
    let set = TestSet::new();
    let fence =
        |txn| Operation::Fence { wait_policy: wait_policy(Some(txn)), spans: vec![Span::range(b("a"), b("m"))] };
    let write = |txn, key| commit(1, txn, Timestamp::ZERO, &[], &[(key, Some("v"))]);
    for txn in [1, 2] {
        set.call(fence(txn)).await.unwrap();
    }
    assert!(is_conflict(&set.call(write(3, "b")).await));
    set.call(write(4, "x")).await.unwrap();
    set.call(write(1, "b")).await.expect("the older of two passes");
    set.call(write(2, "c")).await.unwrap();
    set.call(write(5, "b")).await.unwrap();
    set.call(fence(6)).await.unwrap();
    set.advance(500);
    set.element.tick();
    set.call(write(7, "b")).await.expect("its gateway has gone");
}

#[tokio::test]
async fn lock_response_reports_the_system_index() {
    let mut set = TestSet::new();
    let indexes = async |set: &TestSet| {
        let (wait_policy, keys) = (wait_policy(Some(99)), vec![b("own")]);
        let request = LockRequest { wait_policy, keys, mode: LockMode::Exclusive, skip_locked: false, at: None };
        match set.call(Operation::LockRows(Box::new(request))).await {
            Ok(Reply::LockedRows { index, system_index, .. }) => (index, system_index),
            other => panic!("{other:?}"),
        }
    };
    let (before, _) = indexes(&set).await;
    set.put(1, SYSTEM, "1").await;
    let (_, written) = indexes(&set).await;
    assert!(written > before);
    set.put(2, "k", "1").await;
    set.call(prepare(1, 3, Timestamp::ZERO, &[], &[("l", Some("1"))])).await.unwrap();
    let (index, unmoved) = indexes(&set).await;
    assert_eq!(unmoved, written, "other rows do not count");
    set.call(prepare(1, 4, Timestamp::ZERO, &[], &[(SYSTEM, Some("2"))])).await.unwrap();
    let (_, prepared) = indexes(&set).await;
    assert!(prepared > index, "an intent does");
    set.crash(2);
    set.run_until_idle().await;
    assert!(indexes(&set).await.1 >= prepared, "also for the next leader");
}

#[tokio::test]
async fn lock_drain_lets_holders_finish_and_redirects_new_requests() {
    let (set, time) = (TestSet::new(), Duration::from_millis(100));
    let is_redirected = async |txn| set.call(lock(txn, &["free"])).await == Err(Failure::NotLeader { hint: None });
    set.call(lock(3, &["a"])).await.unwrap();
    assert!(!set.element.drain_locks(time));
    assert!(is_redirected(4).await);
    for (txn, key) in [(2, "b"), (3, "c")] {
        set.call(lock(txn, &[key])).await.unwrap();
        assert!(!set.element.drain_locks(time));
        set.put(txn, key, "v").await;
    }
    assert!(set.element.drain_locks(time));
    assert!(is_redirected(1).await);
    set.advance(100);
    set.call(lock(4, &["free"])).await.expect("the drain has timed out");
}
