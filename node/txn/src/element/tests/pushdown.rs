//! Tests scans with pushdown plans: their output, where pages end, and how an error affects the page.

use super::*;
use crate::traits::{PushdownEngine, PushdownRunner};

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

    fn finish(self: Box<Self>) -> Result<Bytes, Bytes> {
        Ok(self.keys.into())
    }
}

type PageOutput = (Result<Bytes, Bytes>, Option<Bytes>);

async fn scan_page(set: &TestSet, start: &'static str, end: &'static str, reverse: bool, rows_max: u32) -> PageOutput {
    let pushdown = Some(b("keep"));
    let read = ReadOp::Scan { start: b(start), end: b(end), reverse, rows_max, bytes_max: 1 << 20, pushdown };
    let operation =
        Operation::Read { at: None, quorum_check: false, wait_policy: wait_policy(None), reads: vec![read] };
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
    let reading =
        set.send(Operation::Read { at: Some(snapshot), quorum_check: false, wait_policy: wait_policy(None), reads });
    set.run_until_idle().await;
    assert!(!reading.is_finished(), "the row may be another one");
    set.call(Operation::Resolve { txn: id(9), outcome: crate::protocol::Outcome::Committed(prepared) }).await.unwrap();
    set.run_until_idle().await;
    assert!(reading.is_finished());
}
