//! Tests early lock release (rule 28), including how the next lock holder fails if the previous holder's outcome is
//! lost before it reaches the log.

use tokio::task::JoinHandle;

use quorate_levels::Feature;

use super::*;
use crate::command::Command;
use crate::protocol::{LeaderCheck, LockMode, LockRequest, NO_INDEX, Outcome, SetReplacement};

fn lock(txn: u64, keys: &[&'static str]) -> Operation {
    let keys = keys.iter().copied().map(b).collect();
    Operation::LockRows(Box::new(LockRequest {
        wait_policy: wait_policy(Some(txn)),
        keys,
        mode: LockMode::Exclusive,
        skip_locked: false,
        at: None,
    }))
}

fn validate(snapshot: Timestamp) -> Operation {
    Operation::Validate {
        txn: Some(id(2)),
        snapshot,
        spans: spans(&["a"]),
        advance_to: None,
        leader_check: LeaderCheck::Quorum,
    }
}

fn update(term: Term, snapshot: Timestamp) -> Operation {
    commit(term, 2, snapshot, &["a"], &[("a", Some("2"))])
}

/// Transaction 1 has locked `a`, `b` and `c`, and is prepared to write the first two. Transaction 2 requested `wanted`
/// before that prepare. New proposals are held back from the log. Returns the set, the request that commits transaction
/// 1, and the pending lock request of transaction 2.
async fn prepared(wanted: &[&'static str]) -> (TestSet, Operation, JoinHandle<Response>) {
    let set = TestSet::new();
    log(&set, Command::RaiseLevel { level: Feature::UnsettledReads.level() }).await;
    set.call(lock(1, &["a", "b", "c"])).await.unwrap();
    let waiting = set.send(lock(2, wanted));
    set.run_until_idle().await;
    set.advance(1);
    let prepare = prepare(1, 1, set.snapshot().await.0, &["a"], &[("a", Some("1")), ("b", None)]);
    let Ok(Reply::Prepared(at)) = set.call(prepare).await else { panic!("it has no conflict") };
    set.hold_proposals(true);
    (set, Operation::Resolve { txn: id(1), outcome: Outcome::Committed(at) }, waiting)
}

/// Continues [`prepared`] until transaction 2 has locked `a` and read transaction 1's value for it. The returned
/// timestamp is the snapshot of that read.
async fn released_early() -> (TestSet, Operation, Timestamp) {
    let (set, resolve, waiting) = prepared(&["a"]).await;
    assert!(!waiting.is_finished());
    set.send(resolve.clone());
    set.run_until_idle().await;
    assert!(waiting.is_finished(), "the lock waits for the log");
    let response = waiting.await.unwrap().result;
    let Ok(Reply::LockedRows { snapshot, index: NO_INDEX, rows, .. }) = response else { panic!("{response:?}") };
    assert_eq!(rows[0].as_ref().map(|row| (row.value.clone(), row.changed_at)), Some((Some(b("1")), snapshot)));
    (set, resolve, snapshot)
}

async fn log(set: &TestSet, command: Command) {
    {
        let mut leader = set.element.lock_leader().unwrap();
        let at = leader.assign_timestamp(set.element.clock(), Timestamp::ZERO);
        drop(leader.propose(set.element.log().unwrap(), at, command, None));
    }
    set.run_until_idle().await;
}

#[tokio::test]
async fn next_holder_validates_after_the_outcome_even_if_in_doubt() {
    let (set, _, snapshot) = released_early().await;
    let requests = [validate(snapshot), prepare(1, 2, snapshot, &["a"], &[("a", Some("2"))])].map(|one| set.send(one));
    set.run_until_idle().await;
    set.advance(2000);
    let inquiry = set.send(Operation::Inquire { txn: id(2), refuse: true });
    set.run_until_idle().await;
    assert!(requests.iter().all(|response| !response.is_finished()));
    set.hold_proposals(false);
    set.run_until_idle().await;
    for response in requests {
        response.await.unwrap().result.unwrap();
    }
    assert!(matches!(inquiry.await.unwrap().result, Ok(Reply::Status(TxnStatus::Prepared(_)))));
}

#[tokio::test]
async fn next_holder_is_refused_if_the_outcome_is_lost_and_logged_later() {
    for term in [1, 2] {
        let (set, resolve, snapshot) = released_early().await;
        if term == 1 {
            set.lose_proposals()
        } else {
            set.start_term(term)
        }
        set.hold_proposals(false);
        assert!(is_conflict(&set.call(validate(snapshot)).await));
        set.call(resolve).await.unwrap();
        assert!(is_conflict(&set.call(update(term, snapshot)).await));
    }
}

#[tokio::test]
async fn next_holder_is_refused_if_the_previous_one_aborts_as_an_orphan() {
    let (mut set, _, snapshot) = released_early().await;
    set.start_term(2);
    set.hold_proposals(false);
    log(&set, Command::ReplaceSets(vec![SetReplacement { set: 2, replacement: None }])).await;
    log(&set, Command::ResolveOrphan { txn: id(1), replacement_count: 1, outcome: Outcome::Aborted }).await;
    assert_eq!(set.get("a").await, None);
    assert!(is_conflict(&set.call(validate(snapshot)).await));

    set.element.flush().unwrap();
    set.crash(3);
    assert!(is_conflict(&set.call(update(3, snapshot)).await));
    set.call(commit(3, 3, set.snapshot().await.0, &["a"], &[("a", Some("3"))])).await.unwrap();
}

#[tokio::test]
async fn early_release_does_not_read_beyond_the_horizon() {
    let (set, resolve, waiting) = prepared(&["a"]).await;
    set.time.physical.fetch_add(60_000, Ordering::Relaxed);
    set.send(resolve);
    set.run_until_idle().await;
    assert!(!waiting.is_finished());
}

#[tokio::test]
async fn multi_key_and_unwritten_key_requests_wait_for_the_outcome() {
    for keys in [&["a", "b"][..], &["c"]] {
        let (set, resolve, waiting) = prepared(keys).await;
        set.send(resolve);
        set.run_until_idle().await;
        set.advance(5000);
        assert!(
            matches!(waiting.await.unwrap().result, Err(Failure::Refused(Refusal::LockTimeout { .. }))),
            "{keys:?}"
        );
    }
}

#[tokio::test]
async fn reader_below_the_outcome_is_refused_without_waiting() {
    let (set, _, snapshot) = released_early().await;
    assert!(is_conflict(&set.call(update(1, snapshot.prev())).await));
}

#[tokio::test]
async fn client_does_not_conflict_with_its_last_commit_after_a_leader_change() {
    let (set, resolve, _) = prepared(&["d"]).await;
    let waiting = set.send(lock(2, &["a"]));
    set.send(resolve.clone());
    set.run_until_idle().await;
    assert!(!waiting.is_finished(), "it has read what the next leader stamps anew");
    set.start_term(2);
    set.hold_proposals(false);
    set.call(resolve).await.unwrap();
    let Ok(Reply::LockedRows { snapshot, .. }) = set.call(lock(2, &["a"])).await else { panic!("it is free") };
    set.call(update(2, snapshot)).await.unwrap();
}

#[tokio::test]
async fn skip_locked_waits_briefly_for_a_prepared_writer_without_its_lock() {
    for (is_released, ends) in [(true, true), (true, false), (false, true), (false, false)] {
        let (set, resolve, _) = prepared(&["d"]).await;
        if is_released {
            set.send(resolve.clone());
        } else {
            set.start_term(2);
            set.hold_proposals(false);
        }
        set.run_until_idle().await;
        let Operation::LockRows(request) = lock(3, &["a", "e"]) else { unreachable!() };
        let skipping = set.send(Operation::LockRows(Box::new(LockRequest { skip_locked: true, ..*request })));
        set.run_until_idle().await;
        assert!(!skipping.is_finished(), "the writer may have been acknowledged");
        if ends {
            set.hold_proposals(false);
            set.call(resolve).await.unwrap();
        } else {
            set.advance(1001);
        }
        set.run_until_idle().await;
        assert!(skipping.is_finished(), "{is_released}, {ends}");
        let response = skipping.await.unwrap().result;
        let Ok(Reply::LockedRows { rows, .. }) = response else { panic!("{response:?}") };
        let values: Vec<_> = rows.into_iter().map(|row| row.map(|row| row.value)).collect();
        assert_eq!(values, [ends.then(|| Some(b("1"))), Some(None)], "{is_released}");
    }
}

#[tokio::test]
async fn skip_locked_waits_for_a_backfill() {
    let set = TestSet::new();
    let wait_policy = WaitPolicy { age: crate::protocol::BACKGROUND_AGE, ..wait_policy(Some(1)) };
    set.call(Operation::Lock { wait_policy, keys: vec![b("a")] }).await.unwrap();
    let skip = |txn| {
        let Operation::LockRows(request) = lock(txn, &["a"]) else { unreachable!() };
        Operation::LockRows(Box::new(LockRequest { skip_locked: true, ..*request }))
    };
    let has_row = |reply| matches!(reply, Reply::LockedRows { rows, .. } if rows[0].is_some());
    let first = set.send(skip(2));
    set.run_until_idle().await;
    assert!(!first.is_finished());
    assert!(!has_row(set.call(skip(3)).await.unwrap()));
    set.call(Operation::Unlock { txn: id(1) }).await.unwrap();
    assert!(has_row(first.await.unwrap().result.unwrap()));
}
