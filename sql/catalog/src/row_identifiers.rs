//! The values of `ctid` that one transaction has given out, and the values of `xmin` that transactions get.
//!
//! A key does not fit into a `tid`, so each row gets a number when its `ctid` is first computed. Numbers come from one
//! counter per process, which starts at random: the `ctid` of another transaction identifies no row.
//!
//! Clients pack a `ctid` into signed integers and split scans by its block, so values stay within PostgreSQL's ranges.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use quorate_sql_types::extended::tid::Tid;
use quorate_sql_types::extended::xid::Xid;

use crate::value::Value;

/// The most rows in a page of PostgreSQL (`MaxHeapTuplesPerPage`).
const OFFSETS: u64 = 291;
/// Blocks are positive as signed integers. They lie above any table's `relpages`, so a client that divides a scan into
/// ranges of blocks finds all rows in the last range, although each of its connections numbers them differently.
const BLOCKS: Range<u64> = 1 << 30..1 << 31;
/// No row has a lower `ctid`.
pub const FIRST_TID: Tid = Tid { block: BLOCKS.start as u32, offset: 1 };
static NEXT: LazyLock<AtomicU64> = LazyLock::new(|| AtomicU64::new(rand::random::<u64>() >> 1));

/// The `tid` for a number of the counter. The values repeat after about 3 × 10¹¹ numbers.
fn tid_of(number: u64) -> Tid {
    let block = BLOCKS.start + number / OFFSETS % (BLOCKS.end - BLOCKS.start);
    Tid { block: block as u32, offset: (number % OFFSETS) as u16 + 1 }
}

/// A row version for one transaction. Versions have no order. Two transactions get the same one only by chance, or 2³²
/// transactions apart.
pub fn next_xmin() -> u32 {
    static NEXT_XMIN: LazyLock<AtomicU32> = LazyLock::new(|| AtomicU32::new(rand::random()));
    // With a step of its own, one process does not repeat a run of another's versions.
    static STEP: LazyLock<u32> = LazyLock::new(|| rand::random::<u32>() | 1);
    loop {
        let xmin = NEXT_XMIN.fetch_add(*STEP, Ordering::Relaxed);
        if xmin > Xid::FROZEN.0 {
            return xmin;
        }
    }
}

/// Both directions between `tid` values and rows. A row is named by a value for its table, followed by its key.
#[derive(Default)]
pub struct RowIdentifiers {
    by_row: HashMap<Arc<[Value]>, Tid>,
    by_tid: HashMap<Tid, Arc<[Value]>>,
}

impl RowIdentifiers {
    /// The identifier of a row, which is assigned now if it has none.
    pub fn identify(&mut self, row: &[Value]) -> Tid {
        self.identify_from(&NEXT, row)
    }

    fn identify_from(&mut self, counter: &AtomicU64, row: &[Value]) -> Tid {
        if let Some(tid) = self.by_row.get(row) {
            return *tid;
        }
        // Other transactions may have taken the counter through all values since this one began.
        let tid = loop {
            let tid = tid_of(counter.fetch_add(1, Ordering::Relaxed));
            if !self.by_tid.contains_key(&tid) {
                break tid;
            }
        };
        let row: Arc<[Value]> = row.into();
        self.by_tid.insert(tid, row.clone());
        self.by_row.insert(row, tid);
        tid
    }

    /// Forgets all identifiers and frees their memory.
    pub fn clear(&mut self) {
        if !self.by_tid.is_empty() {
            *self = RowIdentifiers::default();
        }
    }

    /// The row that has this identifier.
    pub fn row(&self, tid: Tid) -> Option<&[Value]> {
        self.by_tid.get(&tid).map(|row| &row[..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_stay_in_range_and_distinct_when_the_counter_wraps() {
        let period = (BLOCKS.end - BLOCKS.start) * OFFSETS;
        let (counter, mut identifiers) = (AtomicU64::new(period - 500), RowIdentifiers::default());
        let mut given = Vec::new();
        for key in 0..2000 {
            if key == 1000 {
                counter.fetch_add(period - 1000, Ordering::Relaxed);
            }
            given.push(identifiers.identify_from(&counter, &[Value::Int64(key)]));
        }
        for (key, tid) in (0..).zip(given) {
            assert!((1..=291).contains(&tid.offset) && i32::try_from(tid.block).is_ok(), "{tid:?}");
            assert_eq!(identifiers.row(tid), Some(&[Value::Int64(key)][..]));
        }
    }
}
