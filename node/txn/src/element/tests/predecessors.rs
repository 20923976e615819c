//! Which writers wait for the outcome of a prepared transaction, and how long.

use tokio::task::JoinHandle;

use super::*;
use crate::protocol::Outcome;

/// Transaction 1 is prepared at the timestamp given back, with a key of each kind.
async fn prepared() -> (TestSet, Timestamp) {
    let set = TestSet::new();
    set.ask(stage(1, "staged")).await.unwrap();
    let (reads, writes) = (spans(&["read"]), writes(&[("written", Some("1"))]));
    let snapshot = set.snapshot().await.0;
    let prepare =
        Operation::Prepare { term: 1, txn: id(1), snapshot, reads, writes, staged: 1, participants: vec![1, 2] };
    let Ok(Reply::Prepared(at)) = set.ask(prepare).await else { panic!("nothing is in its way") };
    (set, at)
}

fn stage(txn: u64, key: &'static str) -> Operation {
    Operation::Stage { term: 1, txn: id(txn), batch: 0, writes: Arc::new(writes(&[(key, Some("v"))])) }
}

fn put(txn: u64, key: &'static str) -> Operation {
    prepare(1, txn, Timestamp::ZERO, &[], &[(key, Some("v"))])
}

async fn send_at(set: &TestSet, clock: Timestamp, operation: Operation) -> JoinHandle<Response> {
    let element = set.element.clone();
    let answer = tokio::spawn(async move { element.serve(Request::new(gateway(1, 1, 0), clock, operation)).await });
    set.settle().await;
    answer
}

async fn answered(set: &TestSet, answer: JoinHandle<Response>) -> Result<Reply, Failure> {
    set.settle().await;
    assert!(answer.is_finished(), "it waits");
    answer.await.unwrap().result
}

#[tokio::test]
async fn a_later_writer_waits_for_the_outcome() {
    for writer in [put(2, "read"), put(2, "written"), put(2, "staged"), stage(2, "written"), stage(2, "staged")] {
        let (set, at) = prepared().await;
        let answer = send_at(&set, at.next(), writer.clone()).await;
        assert!(!answer.is_finished(), "{writer:?}");
        set.ask(Operation::Resolve { txn: id(1), outcome: Outcome::Committed(at) }).await.unwrap();
        assert!(answered(&set, answer).await.is_ok(), "{writer:?}");
    }
}

#[tokio::test]
async fn a_batch_waits_for_no_reader() {
    let (set, at) = prepared().await;
    assert_eq!(answered(&set, send_at(&set, at.next(), stage(2, "read")).await).await, Ok(Reply::Done));
}

#[tokio::test]
async fn nobody_waits_who_may_be_waited_for_or_has_read_what_is_overwritten() {
    let (set, at) = prepared().await;
    let outdated = commit(1, 3, at.prev(), &["written"], &[("written", None)]);
    for (clock, writer) in [(at.prev(), put(2, "read")), (at.next(), outdated)] {
        assert!(is_conflict(&answered(&set, send_at(&set, clock, writer).await).await));
    }
}

#[tokio::test]
async fn only_an_outcome_that_is_on_its_way_is_waited_for_longer_and_whatever_the_clocks_say() {
    let (set, at) = prepared().await;
    let in_vain = send_at(&set, at.next(), put(2, "read")).await;
    set.advance(250);
    assert!(is_conflict(&answered(&set, in_vain).await));

    let early = send_at(&set, at.next(), put(3, "read")).await;
    set.hold(true);
    send_at(&set, at, Operation::Resolve { txn: id(1), outcome: Outcome::Committed(at) }).await;
    let behind = send_at(&set, Timestamp::ZERO, put(4, "written")).await;
    set.advance(400);
    set.settle().await;
    set.hold(false);
    assert!(answered(&set, early).await.is_ok() && answered(&set, behind).await.is_ok());
}
