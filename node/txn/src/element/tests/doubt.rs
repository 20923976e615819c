//! Tests how participants resolve transactions in doubt without their gateway, and across leader changes and crashes.

use super::*;
use crate::protocol::Outcome;

struct Pair {
    a: TestSet,
    b: TestSet,
}

impl Pair {
    fn new() -> Self {
        let sets = Arc::default();
        Pair { a: TestSet::with(1, &sets, options()), b: TestSet::with(2, &sets, options()) }
    }

    async fn run_until_idle(&self) {
        for _ in 0..10 {
            self.a.run_until_idle().await;
            self.b.run_until_idle().await;
        }
    }

    async fn wait(&self, ms: u64) {
        for _ in 0..ms / 50 {
            self.a.advance(50);
            self.b.advance(50);
            self.run_until_idle().await;
        }
    }
}

async fn prepare_at(set: &TestSet, key: &'static str) -> Timestamp {
    match set.call(prepare(1, 1, Timestamp::ZERO, &[], &[(key, Some("v"))])).await {
        Ok(Reply::Prepared(at)) => at,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn prepared_participants_commit_at_the_highest_prepare_timestamp() {
    let pair = Pair::new();
    let at = prepare_at(&pair.a, "a").await;
    pair.b.advance(300);
    let highest = at.max(prepare_at(&pair.b, "b").await);
    pair.wait(400).await;
    assert!(matches!(pair.a.status(1, false).await, TxnStatus::Prepared(_)), "the timeout is 500 ms");
    pair.wait(600).await;
    for (set, key) in [(&pair.a, "a"), (&pair.b, "b")] {
        assert_eq!(set.status(1, false).await, TxnStatus::Ended(Outcome::Committed(highest)));
        assert_eq!(set.get(key).await, Some(b("v")));
    }
}

#[tokio::test]
async fn all_participants_abort_if_one_has_not_prepared() {
    let pair = Pair::new();
    prepare_at(&pair.a, "a").await;
    pair.wait(1000).await;
    for set in [&pair.a, &pair.b] {
        assert_eq!(set.status(1, false).await, TxnStatus::Ended(Outcome::Aborted));
    }
    let late = pair.b.call(prepare(1, 1, Timestamp::ZERO, &[], &[("b", Some("v"))])).await;
    assert_eq!(late, Err(Failure::Refused(Refusal::Aborted)), "the late prepare is rejected");
    assert_eq!(pair.a.get("a").await, None);
}

#[tokio::test]
async fn short_in_doubt_timeout_does_not_abort_a_slow_prepare() {
    for delay in [400, 600] {
        let (sets, options) = (Arc::default(), Options { in_doubt_timeout: Duration::from_millis(20), ..options() });
        let pair = Pair { a: TestSet::with(1, &sets, options.clone()), b: TestSet::with(2, &sets, options) };
        prepare_at(&pair.a, "a").await;
        pair.wait(delay).await;
        let late = pair.b.call(prepare(1, 1, Timestamp::ZERO, &[], &[("b", Some("v"))])).await;
        assert_eq!(late.is_ok(), delay < 500, "{late:?}");
        pair.wait(50).await;
        assert_eq!(pair.a.get("a").await, late.ok().map(|_| b("v")));
    }
}

#[tokio::test]
async fn all_participants_commit_if_one_has_committed() {
    let pair = Pair::new();
    prepare_at(&pair.a, "a").await;
    let highest = prepare_at(&pair.b, "b").await;
    let outcome = Outcome::Committed(highest);
    pair.b.call(Operation::Resolve { txn: id(1), outcome }).await.unwrap();
    pair.wait(1000).await;
    assert_eq!(pair.a.status(1, false).await, TxnStatus::Ended(outcome));
}

#[tokio::test]
async fn all_participants_abort_if_one_has_aborted() {
    let pair = Pair::new();
    prepare_at(&pair.a, "a").await;
    pair.b.call(Operation::Resolve { txn: id(1), outcome: Outcome::Aborted }).await.unwrap();
    pair.wait(1000).await;
    assert_eq!(pair.a.status(1, false).await, TxnStatus::Ended(Outcome::Aborted));
}

#[tokio::test]
async fn an_unreachable_participant_is_named_and_asked_again() {
    let pair = Pair::new();
    let at = prepare_at(&pair.a, "a").await;
    let highest = at.max(prepare_at(&pair.b, "b").await);
    pair.a.sets.down.lock().insert(2);
    pair.a.advance(600);
    pair.a.run_until_idle().await;
    assert_eq!(pair.a.element.status().unreachable, [2]);
    assert!(matches!(pair.a.status(1, false).await, TxnStatus::Prepared(_)));
    pair.a.sets.down.lock().clear();
    pair.wait(1500).await;
    assert_eq!(pair.a.status(1, false).await, TxnStatus::Ended(Outcome::Committed(highest)));
    assert!(pair.a.element.status().unreachable.is_empty());
}

#[tokio::test]
async fn prepare_records_outlive_leaders_and_crashes_with_the_spans_they_hold() {
    let mut pair = Pair::new();
    pair.a.put(9, "r", "old").await;
    let (snapshot, _) = pair.a.snapshot().await;
    pair.a.call(prepare(1, 1, snapshot, &["r"], &[("a", Some("v"))])).await.unwrap();
    let highest = prepare_at(&pair.b, "b").await;
    pair.a.element.flush().unwrap();
    pair.a.crash(2);
    assert!(is_conflict(&pair.a.call(commit(2, 5, Timestamp::ZERO, &[], &[("r", Some("x"))])).await));
    assert!(is_conflict(&pair.a.call(commit(2, 6, Timestamp::ZERO, &[], &[("a", Some("x"))])).await));
    pair.wait(1000).await;
    assert!(matches!(pair.a.status(1, false).await, TxnStatus::Ended(Outcome::Committed(at)) if at >= highest));
    assert_eq!(pair.a.get("a").await, Some(b("v")));
    assert!(pair.a.call(commit(2, 7, Timestamp::ZERO, &[], &[("r", Some("x"))])).await.is_ok());
}

#[tokio::test]
async fn a_second_outcome_changes_nothing() {
    let pair = Pair::new();
    let at = prepare_at(&pair.a, "a").await;
    let outcome = Outcome::Committed(at);
    let resolved = Ok(Reply::Resolved(outcome));
    assert_eq!(pair.a.call(Operation::Resolve { txn: id(1), outcome }).await, resolved);
    assert_eq!(pair.a.call(Operation::Resolve { txn: id(1), outcome }).await, resolved);
    assert_eq!(pair.a.call(Operation::Resolve { txn: id(1), outcome: Outcome::Aborted }).await, resolved);
}

/// The gateway has aborted the transaction before a late copy of its prepare arrives.
#[tokio::test]
async fn a_prepare_that_comes_after_the_end_of_its_transaction_is_aborted() {
    let pair = Pair::new();
    pair.b.call(Operation::Resolve { txn: id(1), outcome: Outcome::Aborted }).await.unwrap();
    pair.b.send_from(gateway(1, 1, 2), Operation::Heartbeat);
    pair.wait(1500).await;
    assert_eq!(pair.b.status(1, false).await, TxnStatus::Forgotten);
    prepare_at(&pair.a, "a").await;
    pair.wait(1000).await;
    assert_eq!(pair.a.status(1, false).await, TxnStatus::Ended(Outcome::Aborted));
    assert_eq!(pair.a.get("a").await, None);
}

#[tokio::test]
async fn closing_an_element_ends_all_waits() {
    let pair = Pair::new();
    prepare_at(&pair.a, "a").await;
    let (snapshot, index) = pair.a.snapshot().await;
    let reads = [ReadOp::Get { key: b("a") }];
    let wait_policy = WaitPolicy { txn: None, age: 0, holds_locks: false, limit_ms: 60_000 };
    let behind_an_intent = pair.a.element.read_at(snapshot, index, &wait_policy, &reads);
    let ahead_of_the_log = pair.a.element.read_at(snapshot, index + 100, &wait_policy, &reads);
    let close = async { pair.a.element.close().unwrap() };
    let (one, other, ()) = tokio::join!(behind_an_intent, ahead_of_the_log, close);
    let gone = Err(Failure::NotLeader { hint: None });
    assert_eq!((one, other), (gone.clone(), gone.clone()));
    assert_eq!(pair.a.element.read_at(snapshot, index + 100, &wait_policy, &reads).await, gone, "nor begins to");
}
