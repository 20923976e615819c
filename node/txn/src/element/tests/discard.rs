//! Tests that rows are discarded only when no readable timestamp needs them (rule 23, reclaiming dropped tables).

use quorate_levels::Feature;

use super::*;
use crate::protocol::{Epoch, EpochOperation, Hold};

impl TestSet {
    async fn with_epochs(options: Options) -> TestSet {
        let set = TestSet::with(1, &Arc::default(), options);
        set.element.raise_level(Feature::Epochs.level());
        set.advance_seconds(0).await;
        set
    }

    pub(super) async fn advance_seconds(&self, seconds: u64) {
        self.advance(seconds * 1000);
        self.run_until_idle().await;
    }

    pub(super) async fn epoch_operation(&self, operation: EpochOperation) {
        self.call(Operation::Epochs(operation.into())).await.unwrap();
    }

    pub(super) async fn epoch(&self, number: u64) -> Timestamp {
        self.advance_seconds(1).await;
        let epoch = Epoch { number, at: self.snapshot().await.0, time_ms: self.time.physical_ms(), sets: vec![1] };
        self.epoch_operation(EpochOperation::Mark(epoch.clone())).await;
        self.epoch_operation(EpochOperation::Complete(epoch.clone())).await;
        epoch.at
    }

    async fn discards(&self, since: Timestamp) -> bool {
        let (discarded, ()) = tokio::join!(self.element.discard(since, vec![b("b")..b("c")]), self.run_until_idle());
        discarded.unwrap()
    }

    fn read_at_epoch(&self, at: Timestamp) -> Option<Bytes> {
        let reads = [ReadOp::Get { key: b("b1") }];
        match crate::traits::LocalReads::read(&*self.element, at, true, &reads) {
            Some(crate::protocol::ReadResponse::Rows(results)) => match &results[..] {
                [ReadResult::Value(value)] => value.clone(),
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn rows_stay_while_a_snapshot_an_epoch_or_a_hold_may_need_them() {
    let mut set = TestSet::with_epochs(options()).await;
    for (txn, key) in (1..).zip(["a", "b1", "b2", "c"]) {
        set.put(txn, key, "row").await;
    }
    let before = set.epoch(1).await;
    let since = set.put(9, "catalog", "without b").await;
    assert!(!set.discards(since).await, "snapshots may be open");
    set.epoch(2).await;
    set.advance_seconds(60).await;
    assert!(!set.discards(since).await, "it is within the retention");
    set.advance_seconds(3600).await;
    assert!(!set.discards(since).await, "it is one of the last two epochs");
    let until = since.plus(Duration::from_secs(24 * 3600));
    let hold = |epochs| EpochOperation::Hold(7, Hold { epochs, until, tracks_changes: false });
    set.epoch_operation(hold(vec![before])).await;
    set.epoch(3).await;
    assert!(!set.discards(since).await, "a backup holds it");
    assert_eq!(set.read_at_epoch(before), Some(b("row")));

    set.advance_seconds(7200).await;
    set.advance_seconds(24 * 3600).await;
    assert!(set.discards(since).await && set.element.has_discarded());
    let hash = set.hash(1).await;
    assert_eq!((hash.rows, set.element.first_key(b"b").unwrap()), (3, Some(b("c"))));
    set.crash(2);
    assert_eq!(set.hash(2).await.hash, hash.hash, "a replay does the same");
}

#[tokio::test]
async fn an_early_discard_removes_rows_from_an_epoch() {
    let set = TestSet::with_epochs(with_faults(|faults| faults.discard_early = true)).await;
    set.put(1, "b1", "row").await;
    let before = set.epoch(1).await;
    assert!(set.discards(set.put(2, "catalog", "without b").await).await);
    assert_eq!(set.read_at_epoch(before), None);
}

#[tokio::test]
async fn low_disk_space_ends_epoch_retention() {
    let set = TestSet::with_epochs(options()).await;
    set.epoch(1).await;
    let since = set.put(1, "catalog", "without b").await;
    set.epoch(2).await;
    set.epoch(3).await;
    set.advance_seconds(20).await;
    assert!(!set.discards(since).await);
    set.element.set_low_on_disk(true);
    set.advance_seconds(20).await;
    assert!(set.discards(since).await);
}

#[tokio::test]
async fn incomplete_epoch_does_not_count_among_the_last_two() {
    let set = TestSet::with_epochs(options()).await;
    set.epoch(1).await;
    let since = set.put(1, "catalog", "without b").await;
    let abandoned = Epoch { number: 2, at: set.snapshot().await.0, time_ms: set.time.physical_ms(), sets: vec![1] };
    set.epoch_operation(EpochOperation::Mark(abandoned)).await;
    set.epoch(3).await;
    set.advance_seconds(7200).await;
    assert!(set.element.needs_newer_epochs(since) && !set.discards(since).await);
    set.epoch(4).await;
    assert!(!set.element.needs_newer_epochs(since) && set.discards(since).await);
}
