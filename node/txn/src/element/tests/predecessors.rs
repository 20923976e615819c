//! Tests which writers wait for the outcome of a prepared transaction, and for how long.

use tokio::task::JoinHandle;

use super::*;
use crate::protocol::Outcome;

/// Prepares transaction 1 with a staged, a read and a written key, and returns the set and the prepare timestamp.
async fn prepared() -> (TestSet, Timestamp) {
    let set = TestSet::new();
    set.call(stage(1, "staged")).await.unwrap();
    let (reads, writes) = (spans(&["read"]), writes(&[("written", Some("1"))]));
    let snapshot = set.snapshot().await.0;
    let prepare =
        Operation::Prepare { term: 1, txn: id(1), snapshot, reads, writes, staged: 1, participants: vec![1, 2] };
    let Ok(Reply::Prepared(at)) = set.call(prepare).await else { panic!("it has no conflict") };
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
    let response = tokio::spawn(async move { element.serve(Request::new(gateway(1, 1, 0), clock, operation)).await });
    set.run_until_idle().await;
    response
}

async fn await_response(set: &TestSet, response: JoinHandle<Response>) -> Result<Reply, Failure> {
    set.run_until_idle().await;
    assert!(response.is_finished(), "it waits");
    response.await.unwrap().result
}

#[tokio::test]
async fn a_later_writer_waits_for_the_outcome() {
    for writer in [put(2, "read"), put(2, "written"), put(2, "staged"), stage(2, "written"), stage(2, "staged")] {
        let (set, at) = prepared().await;
        let response = send_at(&set, at.next(), writer.clone()).await;
        assert!(!response.is_finished(), "{writer:?}");
        set.call(Operation::Resolve { txn: id(1), outcome: Outcome::Committed(at) }).await.unwrap();
        assert!(await_response(&set, response).await.is_ok(), "{writer:?}");
    }
}

#[tokio::test]
async fn a_staged_batch_does_not_wait_for_prepared_readers() {
    let (set, at) = prepared().await;
    assert_eq!(await_response(&set, send_at(&set, at.next(), stage(2, "read")).await).await, Ok(Reply::Done));
}

#[tokio::test]
async fn earlier_writer_or_stale_reader_is_refused_without_waiting() {
    let (set, at) = prepared().await;
    let outdated = commit(1, 3, at.prev(), &["written"], &[("written", None)]);
    for (clock, writer) in [(at.prev(), put(2, "read")), (at.next(), outdated)] {
        assert!(is_conflict(&await_response(&set, send_at(&set, clock, writer).await).await));
    }
}

#[tokio::test]
async fn proposed_outcome_is_awaited_longer_regardless_of_clocks() {
    let (set, at) = prepared().await;
    let timed_out = send_at(&set, at.next(), put(2, "read")).await;
    set.advance(250);
    assert!(is_conflict(&await_response(&set, timed_out).await));

    let early = send_at(&set, at.next(), put(3, "read")).await;
    set.hold_proposals(true);
    send_at(&set, at, Operation::Resolve { txn: id(1), outcome: Outcome::Committed(at) }).await;
    let behind = send_at(&set, Timestamp::ZERO, put(4, "written")).await;
    set.advance(400);
    set.run_until_idle().await;
    set.hold_proposals(false);
    assert!(await_response(&set, early).await.is_ok() && await_response(&set, behind).await.is_ok());
}
