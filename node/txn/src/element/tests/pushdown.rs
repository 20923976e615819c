//! Tests scans with pushdown plans: their output, where pages end, and how an error affects the page.

use std::ops::ControlFlow;

use super::*;
use crate::protocol::{JoinRead, LeaderCheck, Outcome};
use crate::traits::{JoinedRows, PushdownEngine, PushdownRunner};

/// A plan that outputs the rows' keys. It skips a row with the value `-`, fails on `!`, and ends the page after `.`.
struct KeyFilterEngine;

struct KeyFilter {
    keys: Vec<u8>,
}

impl PushdownEngine for KeyFilterEngine {
    fn begin(&self, pushdown: &[u8]) -> Result<Box<dyn PushdownRunner>, Bytes> {
        if pushdown == b"keep" { Ok(Box::new(KeyFilter { keys: Vec::new() })) } else { Err(b("no program")) }
    }
}

impl PushdownRunner for KeyFilter {
    fn push_row(&mut self, key: &[u8], value: &[u8]) -> Result<bool, Bytes> {
        match value {
            b"!" => Err(b("wrong")),
            b"-" => Ok(false),
            other => {
                self.keys.extend_from_slice(key);
                Ok(other == b".")
            }
        }
    }

    /// Outputs the values of the rows whose keys begin with this row's value.
    fn push_driving_row(&mut self, _: &[u8], value: &[u8], joined: &mut dyn JoinedRows) -> Result<bool, Bytes> {
        let is_read = joined.look_up(0, value, &mut |found| {
            self.keys.extend_from_slice(found);
            ControlFlow::Continue(())
        });
        if is_read { Ok(false) } else { Err(b("unread")) }
    }

    fn finish(self: Box<Self>) -> Result<Bytes, Bytes> {
        Ok(self.keys.into())
    }
}

type PageOutput = (Result<Bytes, Bytes>, Option<Bytes>);

async fn scan_page(set: &TestSet, start: &'static str, end: &'static str, reverse: bool, rows_max: u32) -> PageOutput {
    let pushdown = Some(b("keep"));
    let read = ReadOp::Scan { start: b(start), end: b(end), reverse, rows_max, bytes_max: 1 << 20, pushdown };
    let operation = Operation::Read {
        at: None,
        leader_check: LeaderCheck::Skip,
        wait_policy: wait_policy(None),
        reads: vec![read],
    };
    match set.call(operation).await {
        Ok(Reply::Read { mut results, .. }) => match results.remove(0) {
            ReadResult::Output { result, resume, .. } => (result, resume),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

async fn set_with_rows(rows: &[(&'static str, &'static str)]) -> TestSet {
    let set = TestSet::with(1, &Arc::default(), Options { pushdown: Arc::new(KeyFilterEngine), ..options() });
    for (n, (key, value)) in (1..).zip(rows.iter()) {
        set.put(n, key, value).await;
    }
    set
}

#[tokio::test]
async fn pushdown_without_output_still_pages_to_the_end() {
    let set = set_with_rows(&[("a", "-"), ("b", "-"), ("c", "-"), ("d", "x")]).await;
    assert_eq!(scan_page(&set, "a", "z", false, 2).await, (Ok(b("")), Some(b("b\0"))));
    assert_eq!(scan_page(&set, "b\0", "z", false, 2).await, (Ok(b("d")), Some(b("d\0"))));
    assert_eq!(scan_page(&set, "d\0", "z", false, 2).await, (Ok(b("")), None));
    assert_eq!(scan_page(&set, "a", "z", true, 3).await, (Ok(b("d")), Some(b("b"))));
}

#[tokio::test]
async fn pushdown_can_end_its_page_early() {
    let set = set_with_rows(&[("a", "x"), ("b", "."), ("c", "x")]).await;
    assert_eq!(scan_page(&set, "a", "z", false, 10).await, (Ok(b("ab")), Some(b("b\0"))));
}

#[tokio::test]
async fn row_error_is_reported_only_when_the_scan_reaches_the_row() {
    let set = set_with_rows(&[("a", "x"), ("b", "!"), ("c", "x")]).await;
    assert_eq!(scan_page(&set, "a", "z", false, 10).await, (Ok(b("a")), Some(b("b"))));
    assert_eq!(scan_page(&set, "b", "z", false, 10).await, (Err(b("wrong")), Some(b("b\0"))));
    assert_eq!(scan_page(&set, "a", "z", true, 10).await, (Ok(b("c")), Some(b("b\0"))));
    assert_eq!(scan_page(&set, "a", "b\0", true, 10).await, (Err(b("wrong")), Some(b("b"))));
}

#[tokio::test]
async fn failed_pushdown_still_waits_for_intents() {
    let set = set_with_rows(&[("b", "!")]).await;
    let prepared = match set.call(prepare(1, 9, Timestamp::ZERO, &[], &[("b", Some("x"))])).await {
        Ok(Reply::Prepared(at)) => at,
        other => panic!("{other:?}"),
    };
    let (snapshot, _) = set.snapshot().await;
    assert!(snapshot >= prepared);
    let pushdown = Some(b("keep"));
    let read = ReadOp::Scan { start: b("a"), end: b("z"), reverse: false, rows_max: 9, bytes_max: 1 << 20, pushdown };
    let reads = vec![read];
    let reading = set.send(Operation::Read {
        at: Some(snapshot),
        leader_check: LeaderCheck::Skip,
        wait_policy: wait_policy(None),
        reads,
    });
    set.run_until_idle().await;
    assert!(!reading.is_finished(), "the row may be another one");
    set.call(Operation::Resolve { txn: id(9), outcome: Outcome::Committed(prepared) }).await.unwrap();
    set.run_until_idle().await;
    assert!(reading.is_finished());
}

/// Joins the rows below `m` with those of `[m1, m4)`.
fn join_at(at: Option<Timestamp>) -> Operation {
    let (plan, joined) = (b("keep"), vec![(b("m1"), b("m4"))]);
    let join = JoinRead { start: b("a"), end: b("m"), rows_max: 9, bytes_max: 1 << 20, plan, joined };
    Operation::Read {
        at,
        leader_check: LeaderCheck::Skip,
        wait_policy: wait_policy(None),
        reads: vec![ReadOp::Join(Box::new(join))],
    }
}

fn output_of(reply: Result<Reply, Failure>) -> Bytes {
    match reply {
        Ok(Reply::Read { mut results, .. }) => match results.remove(0) {
            ReadResult::Output { result: Ok(output), .. } => output,
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_join_looks_up_rows_within_its_range_and_at_its_snapshot() {
    let rows =
        [("a", "m2"), ("b", "m1"), ("c", "m4"), ("m1", "x"), ("m2", "y"), ("m2z", "z"), ("m3", "-"), ("m4", "-")];
    let set = set_with_rows(&rows).await;
    let (snapshot, _) = set.snapshot().await;
    set.put(20, "m1", "X").await;
    set.put(21, "m1a", "!").await;
    assert_eq!(output_of(set.call(join_at(Some(snapshot))).await), "yzx");
    assert_eq!(output_of(set.call(join_at(None)).await), "yzX!");
}

#[tokio::test]
async fn a_join_waits_for_an_intent_on_a_joined_row_whose_version_is_then_uncertain() {
    let set = set_with_rows(&[("a", "m1"), ("m1", "x")]).await;
    let prepared = match set.call(prepare(1, 9, Timestamp::ZERO, &[], &[("m1", Some("y"))])).await {
        Ok(Reply::Prepared(at)) => at,
        other => panic!("{other:?}"),
    };
    let (snapshot, _) = set.snapshot().await;
    let reading = set.send(join_at(Some(snapshot)));
    set.run_until_idle().await;
    assert!(!reading.is_finished());
    set.call(Operation::Resolve { txn: id(9), outcome: Outcome::Committed(prepared) }).await.unwrap();
    assert!(matches!(set.call(join_at(Some(snapshot))).await, Ok(Reply::Uncertain(_))));
    assert_eq!(output_of(set.call(join_at(None)).await), "y");
}
