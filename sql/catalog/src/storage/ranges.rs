//! Reading many key ranges in one call, and counting what a transaction has read.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;

use super::{Placement, Scan, StoredRow, Transaction};
use crate::error::Error;

/// Key ranges to read in one call.
#[derive(Clone, Debug)]
pub struct RangeScan {
    /// Whole keys, start inclusive, end exclusive. The ranges may come in any order and may overlap.
    pub ranges: Vec<(Placement, Range<Bytes>)>,
    /// Read each range in descending order.
    pub reverse: bool,
    /// The number of rows wanted from each range; at least 1.
    pub rows_max: u32,
    /// As [`Scan::short`].
    pub short: bool,
    /// As [`Scan::client`].
    pub client: bool,
}

/// The first rows of one range, in key order and without gaps.
#[derive(Clone, Debug, Default)]
pub struct RangeRows {
    /// Possibly fewer than were asked for, or none, if the response grew too large; possibly more. The first range of
    /// a call always has a row or is complete.
    pub rows: Vec<StoredRow>,
    /// The range has no further rows.
    pub complete: bool,
}

/// The reads of a transaction so far.
#[derive(Clone, Debug, Default)]
pub struct ReadCounters {
    /// Rows and index entries read in storage, including those that a pushed-down filter dropped.
    pub rows: u64,
    /// The number of waits for replica sets. Requests sent together count once.
    pub round_trips: u64,
    /// The replica sets that were read, by the numbers that operators see.
    pub replica_sets: BTreeSet<u32>,
}

impl RangeScan {
    /// Reads the first page of each range in turn, for storage that has no batched form.
    pub async fn scan_sequentially(
        &self,
        transaction: &mut (impl Transaction + ?Sized),
    ) -> Result<Vec<RangeRows>, Error> {
        let mut results = Vec::with_capacity(self.ranges.len());
        for (placement, range) in &self.ranges {
            let scan = Scan {
                placement: *placement,
                range: range.clone(),
                ordered: true,
                reverse: self.reverse,
                limit: Some(self.rows_max.into()),
                pushdown: None,
                condition: None,
                joined: None,
                short: self.short,
                client: self.client,
            };
            let mut page = transaction.scan(&scan, None).await?;
            while page.rows.is_empty() && page.next.is_some() {
                page = transaction.scan(&scan, page.next).await?;
            }
            results.push(RangeRows { rows: page.rows, complete: page.next.is_none() });
        }
        Ok(results)
    }
}
