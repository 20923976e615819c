//! Splits the writes that a transaction stages in one set into batches.
//!
//! A batch is normally small, because the set commits nothing else while it applies one. New rows beyond those that the
//! transaction has already staged in their table form large batches instead, which the leader can ingest as sorted
//! files (rule 34, ingested files). So do *runs*: new rows that the caller knows to be adjacent. The leader decides
//! that by itself, so a wrong guess here costs only time.
//!
//! The other rows of a table with runs must not become a file. It would span the later runs, which would then land in
//! level 0, and have the store rewrite the table for every few of them.

use std::collections::BTreeSet;

use super::staged_ranges::StagedRanges;
use crate::coordinator::writes::OVERHEAD;
use crate::protocol::{FILE_BYTES_MAX, FILE_BYTES_MIN, FILE_WRITES_MAX, Write, table_prefix};

/// The leading bytes that the keys of a run share: their table's prefix, and two more.
pub type RunPrefix = [u8; 6];

fn run_prefix(write: &Write) -> Option<&RunPrefix> {
    write.key.first_chunk()
}

/// Whether the table of a write has runs.
fn has_runs(write: &Write, runs: &BTreeSet<RunPrefix>) -> bool {
    run_prefix(write)
        .is_some_and(|&[a, b, c, d, ..]| runs.range([a, b, c, d, 0, 0]..=[a, b, c, d, 255, 255]).next().is_some())
}

pub(super) fn size(write: &Write) -> usize {
    write.key.len() + write.value.as_ref().map_or(0, bytes::Bytes::len)
}

/// Splits writes into batches of at most `limit` bytes, or of one write. Each write counts `overhead` more.
pub(super) fn split(writes: impl IntoIterator<Item = Write>, limit: usize, overhead: usize) -> Vec<Vec<Write>> {
    let (mut batches, mut sum) = (Vec::<Vec<Write>>::new(), 0);
    for write in writes {
        let bytes = size(&write) + overhead;
        sum += bytes;
        match batches.last_mut().filter(|_| sum <= limit) {
            Some(batch) => batch.push(write),
            None => {
                batches.push(vec![write]);
                sum = bytes;
            }
        }
    }
    batches
}

/// Splits writes into the fewest batches that fit into files.
pub(super) fn split_for_files(writes: Vec<Write>) -> Vec<Vec<Write>> {
    if writes.iter().map(size).sum::<usize>() <= FILE_BYTES_MAX {
        vec![writes]
    } else {
        split(writes, FILE_BYTES_MAX, 0)
    }
}

/// Removes the batches that are meant for files from ascending writes.
pub(super) fn take_file_batches(
    writes: &mut Vec<Write>,
    staged: Option<&StagedRanges>,
    runs: &BTreeSet<RunPrefix>,
) -> Vec<Vec<Write>> {
    let fills_file = |rows: &[Write]| {
        rows.iter().all(|write| write.value.is_some()) && rows.iter().map(size).sum::<usize>() >= FILE_BYTES_MIN
    };
    let (mut groups, mut start) = (Vec::new(), 0);
    for table in writes.chunk_by(|a, b| table_prefix(&a.key) == table_prefix(&b.key)) {
        if !has_runs(&table[0], runs)
            && table.iter().all(|write| write.insert)
            && fills_file(table)
            && !staged.is_some_and(|staged| staged.overlaps_keys(&table[0].key, &table[table.len() - 1].key))
        {
            groups.push(start..start + table.len());
        } else if !runs.is_empty() {
            let mut start = start;
            for run in table.chunk_by(|a, b| run_prefix(a) == run_prefix(b)) {
                if run_prefix(&run[0]).is_some_and(|prefix| runs.contains(prefix)) && fills_file(run) {
                    groups.push(start..start + run.len());
                }
                start += run.len();
            }
        }
        start += table.len();
    }
    let mut batches = Vec::new();
    for group in groups.into_iter().rev() {
        // Batches of equal length, because a short last one might be too small for a file.
        let (count, mut group) = (group.len().div_ceil(FILE_WRITES_MAX), writes.drain(group));
        for left in (1..=count).rev() {
            let length = group.len().div_ceil(left);
            batches.extend(split_for_files(group.by_ref().take(length).collect()));
        }
    }
    batches
}

/// Splits ascending writes into ordinary batches, which take about `limit` bytes in a write buffer.
pub(super) fn ordinary_batches(writes: Vec<Write>, limit: usize, runs: &BTreeSet<RunPrefix>) -> Vec<Vec<Write>> {
    let keep_below_file = |batch: Vec<Write>| {
        let mut tables = batch.chunk_by(|a, b| table_prefix(&a.key) == table_prefix(&b.key));
        if tables.any(|table| has_runs(&table[0], runs)) { split(batch, FILE_BYTES_MIN - 1, 0) } else { vec![batch] }
    };
    split(writes, limit, OVERHEAD).into_iter().flat_map(keep_below_file).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(table: u8, keys: std::ops::Range<u32>, insert: bool) -> Vec<Write> {
        let key = |row: u32| [[0, 0, 1, table], row.to_be_bytes()].concat().into();
        keys.map(|row| Write { key: key(row), value: Some(vec![0; 1016].into()), insert }).collect()
    }

    #[test]
    fn only_many_new_rows_beside_the_staged_ones_are_meant_for_files() {
        let mut staged = StagedRanges::default();
        staged.add(&[rows(1, 0..10, true), rows(4, 300..301, true)].concat());
        let ordinary = [rows(2, 0..255, true), rows(3, 0..999, false), rows(4, 0..999, true)].concat();
        let mut writes = [rows(1, 10..266, true), ordinary.clone(), rows(5, 0..9000, true)].concat();
        let files = take_file_batches(&mut writes, Some(&staged), &BTreeSet::new());
        assert_eq!(files, [rows(5, 0..8192, true), rows(5, 8192..9000, true), rows(1, 10..266, true)]);
        assert_eq!(writes, ordinary);
        let narrow = |write| Write { value: Some(bytes::Bytes::new()), ..write };
        let mut many = Vec::from_iter(rows(6, 0..40_000, true).into_iter().map(narrow));
        assert_eq!(
            Vec::from_iter(take_file_batches(&mut many, None, &BTreeSet::new()).iter().map(Vec::len)),
            [20_000; 2]
        );
        let batches = ordinary_batches(writes, 100 * (1024 + OVERHEAD), &BTreeSet::new());
        assert!(batches.len() == 23 && batches.concat() == ordinary);
    }

    #[test]
    fn a_long_run_is_meant_for_a_file_among_staged_keys() {
        let in_slot = |slot: u32, count: u32| rows(1, slot << 16..(slot << 16) + count, false);
        let mut staged = StagedRanges::default();
        staged.add(&[in_slot(0, 1), in_slot(9, 1)].concat());
        let runs = BTreeSet::from([1, 2, 4].map(|slot| [0, 0, 1, 1, 0, slot]));
        let mut writes = [in_slot(1, 300), in_slot(2, 100), in_slot(3, 300), in_slot(4, 400)].concat();
        assert_eq!(take_file_batches(&mut writes, Some(&staged), &runs), [in_slot(4, 400), in_slot(1, 300)]);
        assert_eq!(writes, [in_slot(2, 100), in_slot(3, 300)].concat());
    }

    #[test]
    fn short_runs_make_no_file_together() {
        let mut writes = Vec::from_iter((0..6).flat_map(|slot| rows(1, slot << 16..(slot << 16) + 100, true)));
        let runs = BTreeSet::from([[0, 0, 1, 1, 0, 5]]);
        assert!(take_file_batches(&mut writes, None, &runs).is_empty());
        assert_eq!(Vec::from_iter(ordinary_batches(writes, 1 << 20, &runs).iter().map(Vec::len)), [255, 255, 90]);
    }
}
