//! The rows that one replica set contributes to a page of a scan. The cost is independent of the table's size.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::{Versions, version_at};
use crate::pushdown_plan::JoinedRows;
use crate::storage::{JoinedRange, Scan, ScanCursor};

/// The keys that remain to be read in `set`; `None` if there are none. A cursor names the last row returned.
pub(super) fn remaining(scan: &Scan, set: usize, from: Option<&ScanCursor>) -> Option<Range<Bytes>> {
    let mut range = scan.range.clone();
    if let Some(ScanCursor(cursor)) = from {
        let (last_set, key) = (usize::from(cursor[0]), cursor.slice(1..));
        if scan.reverse {
            range.end = range.end.min(key);
        } else if scan.ordered || set == last_set {
            range.start = range.start.max([&key[..], &[0]].concat().into());
        } else if set < last_set {
            return None;
        }
    }
    (range.start < range.end).then_some(range)
}

/// The first rows of `range` in the direction of the scan, with the transaction's `own` writes applied, in key order.
/// Returns up to one row more than a page holds, so that the caller can tell whether another page follows.
pub(super) fn first_rows<'w>(
    stored: &BTreeMap<Bytes, Versions>,
    own: impl Iterator<Item = (&'w Bytes, &'w Option<Bytes>)>,
    range: Range<Bytes>,
    snapshot: u64,
    reverse: bool,
    page_rows: usize,
) -> Vec<(Bytes, Bytes)> {
    let own: Vec<_> = own.filter(|(key, _)| range.contains(*key)).collect();
    let count = page_rows + 1 + own.iter().filter(|(_, value)| value.is_none()).count();
    let visible =
        stored.range(range).filter_map(|(key, versions)| Some((key.clone(), version_at(versions, snapshot)?)));
    let mut rows: BTreeMap<Bytes, Bytes> =
        if reverse { visible.rev().take(count).collect() } else { visible.take(count).collect() };
    for (key, value) in own {
        match value {
            Some(value) => rows.insert(key.clone(), value.clone()),
            None => rows.remove(key),
        };
    }
    let skipped = if reverse { rows.len().saturating_sub(page_rows + 1) } else { 0 };
    rows.into_iter().skip(skipped).take(page_rows + 1).collect()
}

/// The rows that a join can look up in one replica set.
pub(super) struct Lookups<'a> {
    pub stored: &'a BTreeMap<Bytes, Versions>,
    pub snapshot: u64,
    pub joined: &'a [JoinedRange],
    /// The number of rows visited.
    pub rows: u64,
}

impl JoinedRows for Lookups<'_> {
    fn look_up(&mut self, range: usize, prefix: &[u8], visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>) -> bool {
        let keys = self.stored.range(crate::key::prefix_range(Bytes::copy_from_slice(prefix)));
        let keys = keys.filter(|(key, _)| self.joined[range].range.contains(*key));
        for row in keys.filter_map(|(_, versions)| version_at(versions, self.snapshot)) {
            self.rows += 1;
            if visit(&row).is_break() {
                break;
            }
        }
        true
    }
}
