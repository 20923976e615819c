//! Multi-range scans: routes each range to its replica sets, and drops rows that a set holds but does not serve.

use std::collections::BTreeSet;

use quorate_sql::error::Error;
use quorate_sql::storage::{RangeRows, RangeScan};
use quorate_txn::coordinator::RangeMerge;
use quorate_txn::protocol::SetId;

use super::rows;
use crate::transaction::SessionTransaction;

impl SessionTransaction {
    /// See [`quorate_sql::storage::Transaction::scan_ranges`].
    pub(in crate::transaction) async fn scan_many(&mut self, scan: &RangeScan) -> Result<Vec<RangeRows>, Error> {
        let in_view = scan.client && self.weak.is_some();
        if !in_view {
            self.relies_on_map().await?;
        }
        let mut ranges: Vec<(Vec<SetId>, _)> = Vec::with_capacity(scan.ranges.len());
        for (number, (placement, range)) in scan.ranges.iter().enumerate() {
            let sets = match ranges.last() {
                Some((sets, _)) if scan.ranges[number - 1].0 == *placement => sets.clone(),
                _ => self.sets(*placement).await?,
            };
            ranges.push((sets, range.clone()));
        }
        if !in_view && self.weak.is_some() {
            let sets: BTreeSet<SetId> = ranges.iter().flat_map(|(sets, _)| sets).copied().collect();
            self.catch_up(&Vec::from_iter(sets)).await?;
        }
        let mut merge = RangeMerge::new(ranges, scan.reverse, scan.rows_max);
        while let Some(batch) = merge.next_batch() {
            // Only the first read of a transaction or view can take a global snapshot.
            let is_long = batch.len() > 1 && !scan.short;
            if in_view {
                self.take_view_snapshot(is_long).await?;
            } else {
                self.take_global_snapshot(is_long).await?;
            }
            let mut results = self.read_batch(batch, in_view).await?;
            for (position, results) in results.iter_mut().enumerate() {
                let (set, numbers) = merge.requested(position);
                for (page, number) in results.pages.iter_mut().zip(numbers) {
                    if !page.rows.is_empty() && self.filters_slots(set, scan.ranges[*number].0) {
                        page.rows = self.filter_owned_rows(set, std::mem::take(&mut page.rows))?;
                    }
                }
            }
            merge.add(results);
        }
        Ok(merge.finish().map(|range| RangeRows { rows: rows(range.rows), complete: range.complete }).collect())
    }
}
