//! The values of `ctid` that one transaction has given out, and the values of `xmin` that transactions get.
//!
//! A key does not fit into a `tid`, so each row gets a number when its `ctid` is first computed. Numbers come from one
//! counter per process, which starts at random: the `ctid` of another transaction identifies no row.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use quorate_sql_types::extended::tid::Tid;
use quorate_sql_types::extended::xid::Xid;

use crate::value::Value;

const OFFSETS: u64 = u16::MAX as u64;
static NEXT: LazyLock<AtomicU64> = LazyLock::new(|| AtomicU64::new(rand::random::<u64>() >> 17));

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

/// Both directions between `tid` values and rows. A row is named by its table's storage id followed by its key.
#[derive(Default)]
pub struct RowIdentifiers {
    by_row: HashMap<Arc<[Value]>, Tid>,
    by_tid: HashMap<Tid, Arc<[Value]>>,
}

impl RowIdentifiers {
    /// The identifier of a row, which is assigned now if it has none.
    pub fn identify(&mut self, row: &[Value]) -> Tid {
        if let Some(tid) = self.by_row.get(row) {
            return *tid;
        }
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let tid = Tid { block: (number / OFFSETS) as u32, offset: (number % OFFSETS) as u16 + 1 };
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
