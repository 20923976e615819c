//! Locks that are handed on while their holder's outcome is in flight, and what becomes of the next holder if it never arrives (rule 28).

use tokio::task::JoinHandle;

use super::*;
use crate::command::Command;
use crate::protocol::{LockMode, LockRequest, Outcome, Succession, UNSETTLED};

fn lock(txn: u64, keys: &[&'static str]) -> Operation {
    let keys = keys.iter().copied().map(b).collect();
    Operation::LockRows(Box::new(LockRequest {
        patience: patience(Some(txn)),
        keys,
        mode: LockMode::Exclusive,
        skip: false,
        at: None,
    }))
}

fn validate(snapshot: Timestamp) -> Operation {
    Operation::Validate { txn: Some(id(2)), snapshot, spans: spans(&["a"]), raise_to: None, proof: true }
}

fn update(term: Term, snapshot: Timestamp) -> Operation {
    commit(term, 2, snapshot, &["a"], &[("a", Some("2"))])
}

/// Transaction 1 has locked `a`, `b` and `c`, and is prepared to write the first two; with the message that tells its commit. The log is held.
/// Before the prepare, transaction 2 has asked for `wanted`.
async fn prepared(wanted: &[&'static str]) -> (TestSet, Operation, JoinHandle<Response>) {
    let set = TestSet::new();
    log(&set, Command::Raise { level: 2 }).await;
    set.ask(lock(1, &["a", "b", "c"])).await.unwrap();
    let waiting = set.send(lock(2, wanted));
    set.settle().await;
    set.advance(1);
    let prepare = prepare(1, 1, set.snapshot().await.0, &["a"], &[("a", Some("1")), ("b", None)]);
    let Ok(Reply::Prepared(at)) = set.ask(prepare).await else { panic!("nothing is in its way") };
    set.hold(true);
    (set, Operation::Resolve { txn: id(1), outcome: Outcome::Committed(at) }, waiting)
}

/// Then transaction 2 has got `a` and its new value, at the snapshot given back.
async fn handed_on() -> (TestSet, Operation, Timestamp) {
    let (set, resolve, waiting) = prepared(&["a"]).await;
    assert!(!waiting.is_finished());
    set.send(resolve.clone());
    set.settle().await;
    assert!(waiting.is_finished(), "the lock waits for the log");
    let answer = waiting.await.unwrap().result;
    let Ok(Reply::LockedRows { snapshot, index: UNSETTLED, rows, .. }) = answer else { panic!("{answer:?}") };
    assert_eq!(rows[0].as_ref().map(|row| (row.value.clone(), row.changed)), Some((Some(b("1")), snapshot)));
    (set, resolve, snapshot)
}

async fn log(set: &TestSet, command: Command) {
    {
        let mut leader = set.element.leading().unwrap();
        let at = leader.assign(set.element.clock(), Timestamp::ZERO);
        drop(leader.propose(set.element.log().unwrap(), at, command, None));
    }
    set.settle().await;
}

#[tokio::test]
async fn the_next_holder_is_validated_behind_the_outcome_even_if_a_slow_log_puts_it_in_doubt() {
    let (set, _, snapshot) = handed_on().await;
    let asked = [validate(snapshot), prepare(1, 2, snapshot, &["a"], &[("a", Some("2"))])].map(|one| set.send(one));
    set.settle().await;
    set.advance(2000);
    let inquiry = set.send(Operation::Inquire { txn: id(2), refuse: true });
    set.settle().await;
    assert!(asked.iter().all(|answer| !answer.is_finished()));
    set.hold(false);
    set.settle().await;
    for answer in asked {
        answer.await.unwrap().result.unwrap();
    }
    assert!(matches!(inquiry.await.unwrap().result, Ok(Reply::Status(TxnStatus::Prepared(_)))));
}

#[tokio::test]
async fn it_is_refused_if_the_outcome_is_lost_and_logged_later() {
    for term in [1, 2] {
        let (set, resolve, snapshot) = handed_on().await;
        if term == 1 {
            set.lose_held()
        } else {
            set.lead(term)
        }
        set.hold(false);
        assert!(is_conflict(&set.ask(validate(snapshot)).await));
        set.ask(resolve).await.unwrap();
        assert!(is_conflict(&set.ask(update(term, snapshot)).await));
    }
}

#[tokio::test]
async fn it_is_refused_if_the_loss_of_a_participant_aborts_what_it_has_read() {
    let (mut set, _, snapshot) = handed_on().await;
    set.lead(2);
    set.hold(false);
    log(&set, Command::Succeed(vec![Succession { set: 2, successor: None }])).await;
    log(&set, Command::Settle { txn: id(1), view: 1, outcome: Outcome::Aborted }).await;
    assert_eq!(set.get("a").await, None);
    assert!(is_conflict(&set.ask(validate(snapshot)).await));

    set.element.flush().unwrap();
    set.crash(3);
    assert!(is_conflict(&set.ask(update(3, snapshot)).await));
    set.ask(commit(3, 3, set.snapshot().await.0, &["a"], &[("a", Some("3"))])).await.unwrap();
}

#[tokio::test]
async fn nothing_is_read_early_beyond_the_horizon() {
    let (set, resolve, waiting) = prepared(&["a"]).await;
    set.time.physical.fetch_add(60_000, Ordering::Relaxed);
    set.send(resolve);
    set.settle().await;
    assert!(!waiting.is_finished());
}

#[tokio::test]
async fn several_keys_and_one_that_was_only_locked_wait_for_the_log_as_for_a_lock() {
    for keys in [&["a", "b"][..], &["c"]] {
        let (set, resolve, waiting) = prepared(keys).await;
        set.send(resolve);
        set.settle().await;
        set.advance(5000);
        assert!(
            matches!(waiting.await.unwrap().result, Err(Failure::Refused(Refusal::LockTimeout { .. }))),
            "{keys:?}"
        );
    }
}

#[tokio::test]
async fn who_has_read_below_the_outcome_is_refused_without_waiting() {
    let (set, _, snapshot) = handed_on().await;
    assert!(is_conflict(&set.ask(update(1, snapshot.prev())).await));
}

#[tokio::test]
async fn a_client_does_not_lose_against_its_own_last_commit_when_the_leader_changes() {
    let (set, resolve, _) = prepared(&["d"]).await;
    let waiting = set.send(lock(2, &["a"]));
    set.send(resolve.clone());
    set.settle().await;
    assert!(!waiting.is_finished(), "it has read what the next leader stamps anew");
    set.lead(2);
    set.hold(false);
    set.ask(resolve).await.unwrap();
    let Ok(Reply::LockedRows { snapshot, .. }) = set.ask(lock(2, &["a"])).await else { panic!("it is free") };
    set.ask(update(2, snapshot)).await.unwrap();
}

#[tokio::test]
async fn who_skips_locked_rows_waits_only_a_moment_for_a_prepared_writer_whose_lock_is_gone() {
    for (handed_on, ends) in [(true, true), (true, false), (false, true), (false, false)] {
        let (set, resolve, _) = prepared(&["d"]).await;
        if handed_on {
            set.send(resolve.clone());
        } else {
            set.lead(2);
            set.hold(false);
        }
        set.settle().await;
        let Operation::LockRows(request) = lock(3, &["a", "e"]) else { unreachable!() };
        let skipping = set.send(Operation::LockRows(Box::new(LockRequest { skip: true, ..*request })));
        set.settle().await;
        assert!(!skipping.is_finished(), "the writer may have been acknowledged");
        if ends {
            set.hold(false);
            set.ask(resolve).await.unwrap();
        } else {
            set.advance(1001);
        }
        set.settle().await;
        assert!(skipping.is_finished(), "{handed_on}, {ends}");
        let answer = skipping.await.unwrap().result;
        let Ok(Reply::LockedRows { rows, .. }) = answer else { panic!("{answer:?}") };
        let values: Vec<_> = rows.into_iter().map(|row| row.map(|row| row.value)).collect();
        assert_eq!(values, [ends.then(|| Some(b("1"))), Some(None)], "{handed_on}");
    }
}

#[tokio::test]
async fn who_skips_locked_rows_waits_for_a_backfill_but_not_behind_another_client() {
    let set = TestSet::new();
    let patience = Patience { age: crate::protocol::BACKGROUND_AGE, ..patience(Some(1)) };
    set.ask(Operation::Lock { patience, keys: vec![b("a")] }).await.unwrap();
    let skip = |txn| {
        let Operation::LockRows(request) = lock(txn, &["a"]) else { unreachable!() };
        Operation::LockRows(Box::new(LockRequest { skip: true, ..*request }))
    };
    let has_row = |reply| matches!(reply, Reply::LockedRows { rows, .. } if rows[0].is_some());
    let first = set.send(skip(2));
    set.settle().await;
    assert!(!first.is_finished());
    assert!(!has_row(set.ask(skip(3)).await.unwrap()));
    set.ask(Operation::Unlock { txn: id(1) }).await.unwrap();
    assert!(has_row(first.await.unwrap().result.unwrap()));
}
