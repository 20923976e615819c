//! Tests that scans that skip gaps (ranges of mostly tombstones) find the same rows as plain scans, and visit few
//! entries.

use std::cell::Cell;
use std::sync::Arc;

use super::*;
use crate::protocol::TxnId;
use crate::rng::Rng;
use crate::store::kv::{MemoryDisk, MemoryKv};

struct Table {
    kv: MemoryKv,
    gaps: Gaps,
    milliseconds: Cell<u64>,
}

impl Table {
    fn new() -> Table {
        let kv = MemoryKv::open(&MemoryDisk::new(), &Arc::default());
        Table { kv, gaps: Gaps::default(), milliseconds: Cell::new(0) }
    }

    fn ago(&self, milliseconds: u64) -> Timestamp {
        Timestamp(self.milliseconds.get().saturating_sub(milliseconds) << 16)
    }

    fn write(&self, rows: Range<usize>, deleted: bool) {
        self.milliseconds.update(|now| now + 10);
        let version = VersionHead::single(self.ago(0), TxnId(1), deleted).encode((!deleted).then_some(b"row"));
        let mut batch = Batch::default();
        rows.for_each(|row| batch.put(Family::Rows, row.to_be_bytes(), &version));
        self.gaps.wrap_write(batch, &[], |batch| self.kv.write(&batch)).unwrap();
    }

    /// Returns the first `limit` keys that are not deleted as of `at`, and the number of entries visited.
    fn scan(
        &self,
        gaps: &Gaps,
        rows: Range<usize>,
        reverse: bool,
        at: Timestamp,
        limit: usize,
    ) -> (Vec<Vec<u8>>, usize) {
        let (start, end, mut keys, mut visited) = (rows.start.to_be_bytes(), rows.end.to_be_bytes(), Vec::new(), 0);
        let range = KeyRange { start: Some(&start), end: Some(&end), reverse };
        let mut visit = |key: &[u8], version: &[u8]| {
            visited += 1;
            keys.extend(deleted_at(version).is_none_or(|since| since > at).then(|| key.to_vec()));
            Ok(if keys.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        };
        gaps.scan(&self.kv, range, at, &mut visit).unwrap();
        (keys, visited)
    }
}

#[test]
fn scan_of_a_queue_head_skips_its_tombstones() {
    const JOBS: usize = 20_000;
    for reverse in [false, true] {
        let table = Table::new();
        table.write(0..JOBS, false);
        for done in 0..JOBS {
            let (head, visited) = table.scan(&table.gaps, 0..JOBS, reverse, table.ago(0), 1);
            let job = if reverse { JOBS - 1 - done } else { done };
            assert!(head == [job.to_be_bytes()] && visited <= DELETIONS_MIN + 1, "{visited} entries for job {done}");
            let (_, visited) = table.scan(&table.gaps, 0..JOBS, reverse, table.ago(100), 1);
            assert!(visited <= 2 * DELETIONS_MIN, "{visited} entries at a snapshot that is a little older");
            table.write(job..job + 1, true);
        }
        assert!(table.gaps.index.lock().gaps.len() < 5);
    }
}

#[test]
fn inserts_among_tombstones_do_not_lengthen_scans() {
    const KEY_SPACE: usize = 10_000_000;
    for reverse in [false, true] {
        let (random, table, mut costs) = (Rng::new(7), Table::new(), Vec::new());
        for _ in 0..200 {
            (0..50).map(|_| random.below(KEY_SPACE)).for_each(|job| table.write(job..job + 1, false));
            let (jobs, visited) = table.scan(&table.gaps, 0..KEY_SPACE, reverse, table.ago(0), usize::MAX);
            assert!(jobs.len() >= 49 && jobs.len() <= 50, "{}", jobs.len());
            costs.push(visited);
            for job in jobs.into_iter().map(|key| usize::from_be_bytes(key.try_into().unwrap())) {
                table.write(job..job + 1, true);
            }
        }
        assert!(costs[100..].iter().all(|visited| *visited < 300), "{costs:?}");
        assert!(table.gaps.index.lock().gaps.len() < 10);
    }
}

#[test]
fn a_gap_that_fills_with_rows_is_forgotten() {
    let table = Table::new();
    table.write(0..500, true);
    table.scan(&table.gaps, 0..500, false, table.ago(0), 1);
    assert_eq!(table.gaps.index.lock().gaps.len(), 1);
    table.write(0..100, false);
    let index = table.gaps.index.lock();
    assert_eq!((index.gaps.len(), index.exception_bytes), (0, 0));
}

#[test]
fn scan_skips_only_tombstones_visible_at_its_snapshot() {
    let (random, table, mut skipped) = (Rng::new(3), Table::new(), 0);
    let rows = |limit| {
        let start = random.below(2000);
        start..start + random.within(1, limit)
    };
    for _ in 0..3000 {
        match random.below(10) {
            0 => table.write(rows(600), true),
            1..4 => table.write(rows(2), random.chance(30)),
            _ => {}
        }
        let (rows, reverse, at) = (rows(1000), random.chance(50), table.ago(*random.pick(&[0, 0, 30, 2000])));
        let limit = *random.pick(&[1, 3, usize::MAX]);
        let (plain, all) = table.scan(&Gaps::default(), rows.clone(), reverse, at, limit);
        let (found, visited) = table.scan(&table.gaps, rows, reverse, at, limit);
        assert_eq!(found, plain);
        skipped += all - visited;
        let index = table.gaps.index.lock();
        assert_eq!(index.exception_bytes, index.gaps.values().map(|gap| gap.exceptions.bytes).sum::<usize>());
    }
    assert!(skipped > 100_000, "{skipped}");
}

#[test]
fn row_written_during_gap_verification_is_found() {
    let table = Table::new();
    table.write(0..500, true);
    let mut batch = Batch::default();
    batch.put(Family::Rows, 7usize.to_be_bytes(), VersionHead::single(table.ago(0), TxnId(2), false).encode(Some(b"")));
    table.gaps.wrap_write(batch, &[], |batch| {
        assert_eq!(table.scan(&table.gaps, 0..500, false, table.ago(0), 1).0.len(), 0);
        table.kv.write(&batch).unwrap();
    });
    assert_eq!(table.scan(&table.gaps, 0..500, false, table.ago(0), 1).0, [7usize.to_be_bytes()]);

    let keys = Bytes::copy_from_slice(&8usize.to_be_bytes())..Bytes::copy_from_slice(&500usize.to_be_bytes());
    table.gaps.index.lock().reserve(&keys).unwrap();
    table.write(100..101, false);
    assert!(table.gaps.index.lock().gaps.is_empty(), "the reservation is void");
}
