//! Copies the rows of moving slots from their owners to their targets (rule 16, online resharding).
//!
//! Once the map names a target, every write also goes there, and a deletion leaves a version too. A key without a
//! version at the target therefore still has the scanned value, and is loaded without a lock (rule 29, bulk backfill).
//! The other rows are read again under locks. The owners are scanned together, so that each target receives its keys in
//! one ascending order, and its sorted files do not overlap. For the same reason, a large extent is divided among the
//! instances by key range. Counting its rows yields those ranges.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{try_join, try_join_all};
use tokio::time::Instant;

use super::mover::{Mover, StoredCatalog};
use super::rows::{RowToCopy, background_options, may_retry, total_bytes};
use super::scan::{KeyRange, MergedScanner, PAGE_BYTES, PAGE_ROWS, ScannedRow};
use super::steps::{Limit, StepResult, Work};
use super::{Map, Phase, SlotOf};
use crate::clock::Timestamp;
use crate::coordinator::{Options, TxnError};
use crate::protocol::{SetId, Write};

/// The memory of a batch, for each of its targets and in total. One batch is collected while another is written.
const BATCH_BYTES_PER_TARGET: usize = 6 << 20;
const BATCH_BYTES_MAX: usize = 48 << 20;
/// The memory that a row of a batch takes beyond its key and value.
const ROW_OVERHEAD: usize = 128;
/// The longest that a throttled move collects rows. A low bandwidth thus gives small batches, and not bursts. Otherwise
/// there is no such limit: on a busy host, batches would become too small for sorted files, and make it busier still.
const BATCH_TIME_MAX: Duration = Duration::from_millis(500);
/// A key range that one instance copies has about this many rows of one owner.
const RANGE_ROWS: u64 = if cfg!(test) { 4 << 10 } else { 64 << 10 };

/// Scanned rows on the way to their targets.
#[derive(Default)]
struct Batch {
    /// The ascending writes of each target.
    writes: BTreeMap<SetId, Vec<Write>>,
    /// The oldest snapshot in which one of the rows was found.
    snapshot: Option<Timestamp>,
    bytes: usize,
}

impl Batch {
    fn is_full(&self) -> bool {
        self.bytes >= (BATCH_BYTES_PER_TARGET * self.writes.len().max(1)).min(BATCH_BYTES_MAX)
    }
}

/// The set that a row must be copied to, if any. A set may have leftover rows of slots that it does not own.
fn target_of(map: &Map, slot_of: &SlotOf, row: &ScannedRow) -> Result<Option<SetId>, TxnError> {
    let slot = slot_of(&row.key, &row.value)?;
    Ok(map.target(slot).filter(|_| map.owner(slot) == row.set))
}

/// The length of the longest prefix that may be locked at once.
fn page_length(rows: &[RowToCopy]) -> usize {
    let mut bytes = 0;
    let begins_in_page = |row: &&RowToCopy| {
        let start = bytes;
        bytes += row.bytes();
        start < PAGE_BYTES as usize
    };
    rows.iter().take(PAGE_ROWS as usize).take_while(begins_in_page).count()
}

impl Mover<'_> {
    /// Copies the rows of all moving slots. Unless `targets_are_new`, an earlier mover may have copied some.
    pub(super) async fn copy(&self, stored: &StoredCatalog, targets_are_new: bool) -> Result<(), TxnError> {
        let extents = self.schema.extents(&stored.catalog)?;
        let (counted, mut plan) = (AtomicU64::new(0), Vec::new());
        self.observer.enter_phase(Phase::Counting(0));
        for extent in &extents {
            let Some(slot_of) = &extent.slot_of else { continue };
            plan.push((slot_of, self.count(stored, slot_of, extent.range(), &counted).await?));
        }
        self.observer.enter_phase(Phase::Copying);
        for (slot_of, ranges) in plan {
            match &ranges[..] {
                [range] => drop(self.copy_range(stored, slot_of, targets_are_new, range, Limit::NONE).await?),
                _ => self.run_everywhere(stored, slot_of, Work::Copy { targets_are_new }, ranges).await?,
            }
        }
        Ok(())
    }

    /// Adds the moving rows of an extent to `counted`. Returns the ranges into which the extent is divided.
    async fn count(
        &self,
        stored: &StoredCatalog,
        slot_of: &SlotOf,
        extent: KeyRange,
        counted: &AtomicU64,
    ) -> Result<Vec<KeyRange>, TxnError> {
        let report =
            |rows| self.observer.enter_phase(Phase::Counting(counted.fetch_add(rows, Ordering::Relaxed) + rows));
        let sources = Vec::from_iter(stored.map.sources());
        let first = self.count_range(stored, slot_of, &sources, (&extent, 0), Limit::SMALL_EXTENT).await?;
        report(first.rows);
        let Some(rest) = first.rest else { return Ok(vec![extent]) };
        let count_in = async |set: SetId| {
            let (mut remaining, mut bounds, mut scanned) = (Some(rest.clone()), Vec::new(), 0);
            while let Some(range) = remaining {
                let result = self.run_near(set, stored, slot_of, Work::Count(set, scanned), range).await?;
                report(result.rows);
                bounds.extend(result.bounds);
                scanned += result.scanned;
                remaining = result.rest;
            }
            Ok::<_, TxnError>(bounds)
        };
        let mut counts = Vec::new();
        for set in sources {
            counts.push(count_in(set));
        }
        let longest = try_join_all(counts).await?.into_iter().max_by_key(Vec::len).unwrap_or_default();
        let bounds: Vec<Bytes> = [vec![extent.0], longest, vec![extent.1]].concat();
        Ok(bounds.windows(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect())
    }

    pub(super) async fn count_range(
        &self,
        stored: &StoredCatalog,
        slot_of: &SlotOf,
        sets: &[SetId],
        (range, scanned_before): (&KeyRange, u64),
        limit: Limit,
    ) -> Result<StepResult, TxnError> {
        let (mut scanner, mut result) = (MergedScanner::new(self, sets, range), StepResult::default());
        while !limit.is_reached(&result)
            && let Some(rows) = scanner.next().await?
        {
            for row in rows {
                result.rows += u64::from(target_of(&stored.map, slot_of, &row)?.is_some());
                result.scanned += 1;
                result.bounds.extend(
                    (scanned_before + result.scanned)
                        .is_multiple_of(RANGE_ROWS)
                        .then(|| Bytes::copy_from_slice(&row.key)),
                );
            }
        }
        Ok(result.ended_at(scanner.position(), range))
    }

    pub(super) async fn copy_range(
        &self,
        stored: &StoredCatalog,
        slot_of: &SlotOf,
        targets_are_new: bool,
        range: &KeyRange,
        limit: Limit,
    ) -> Result<StepResult, TxnError> {
        let mut scanner = MergedScanner::new(self, &Vec::from_iter(stored.map.sources()), range);
        let (mut result, mut collected) = (StepResult::default(), Some(Batch::default()));
        while let Some(batch) = collected {
            let next = self.collect(&stored.map, slot_of, &mut scanner, (targets_are_new, limit), &mut result);
            ((), collected) = try_join(self.write_batch(stored, slot_of, batch), next).await?;
        }
        Ok(result.ended_at(scanner.position(), range))
    }

    /// The next batch, or `None` at the end of the scan or at the limit.
    async fn collect(
        &self,
        map: &Map,
        slot_of: &SlotOf,
        scanner: &mut MergedScanner<'_>,
        (targets_are_new, limit): (bool, Limit),
        result: &mut StepResult,
    ) -> Result<Option<Batch>, TxnError> {
        let (mut batch, began) = (Batch::default(), Instant::now());
        while !batch.is_full() && !(began.elapsed() >= BATCH_TIME_MAX && self.observer.is_throttling()) {
            let Some(scanned) = (if limit.is_reached(result) { None } else { scanner.next().await? }) else {
                return Ok((!batch.writes.is_empty()).then_some(batch));
            };
            result.scanned += scanned.len() as u64;
            let mut rows = Vec::new();
            for row in scanned {
                let Some(to) = target_of(map, slot_of, &row)? else { continue };
                batch.snapshot = Some(batch.snapshot.map_or(row.snapshot, |oldest| oldest.min(row.snapshot)));
                rows.push(RowToCopy { key: row.key, scanned_value: Some(row.value), to });
            }
            let count = rows.len() as u64;
            if !targets_are_new {
                let mut outdated = Vec::new();
                while !rows.is_empty() {
                    let page = Vec::from_iter(rows.drain(..page_length(&rows)));
                    outdated.extend(self.filter_outdated(page).await?);
                }
                rows = outdated;
            }
            let bytes = total_bytes(&rows);
            (result.rows, result.bytes) = (result.rows + count, result.bytes + bytes);
            self.observer.throttle(count, bytes).await;
            for row in rows {
                batch.bytes += row.bytes() + ROW_OVERHEAD;
                let write = Write { key: row.key, value: row.scanned_value, insert: true };
                batch.writes.entry(row.to).or_default().push(write);
            }
        }
        Ok(Some(batch))
    }

    async fn write_batch(&self, stored: &StoredCatalog, slot_of: &SlotOf, batch: Batch) -> Result<(), TxnError> {
        let mut by_owner = BTreeMap::<SetId, Vec<RowToCopy>>::new();
        for Write { key, value, .. } in self.backfill(stored, batch).await? {
            let slot = slot_of(&key, &value.clone().unwrap_or_default())?;
            let row = stored.map.target(slot).map(|to| RowToCopy { key, scanned_value: value, to });
            by_owner.entry(stored.map.owner(slot)).or_default().extend(row);
        }
        for (owner, mut rows) in by_owner {
            rows.sort_by(|a, b| a.key.cmp(&b.key));
            let mut rest = &rows[..];
            while !rest.is_empty() {
                let page;
                (page, rest) = rest.split_at(page_length(rest));
                self.copy_rows(stored, owner, page).await?;
            }
        }
        Ok(())
    }

    /// Loads what needs no lock, provided that each target still has the stored map. Returns the other writes.
    async fn backfill(&self, stored: &StoredCatalog, batch: Batch) -> Result<Vec<Write>, TxnError> {
        let key = self.schema.map_key();
        if let (Some(snapshot), Some(map), true) =
            (batch.snapshot, stored.catalog.get(&key), self.schema.can_backfill())
        {
            let txn = self.coordinator.begin(Options { sends_files: true, ..background_options() });
            match txn.backfill_from(snapshot, (key, map.clone()), batch.writes.clone()).await {
                // The snapshot may be too old. If the map has changed instead, the copy under locks reports that.
                Err(error) if may_retry(self.schema, &error) => {}
                left_out => return left_out,
            }
        }
        Ok(batch.writes.into_values().flatten().collect())
    }
}
