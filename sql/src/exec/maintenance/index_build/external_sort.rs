//! Sorts more rows or index entries than fit into memory: spills full runs to one temporary file, and merges them.
//!
//! Stores load ascending keys much faster than scattered ones: one iterator replaces a lookup per key, and the
//! resulting files do not overlap. Sorting serves only that speed, so spilling may fail without harm. The sort then
//! reports that it is full, and the caller writes the records sorted so far and begins another pass.
//!
//! The sorter that queries use, [`Sorter`](crate::exec::spill::Sorter), is unsuitable here. It loses rows when a spill
//! fails, sorts a whole run without yielding, and allocates each row separately.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use quorate_budget::run_blocking;

use super::sorted_run::{CHUNK_BYTES, CHUNK_RECORDS, SortedRun, run_bytes};
use crate::error::Error;
use crate::exec::context::StatementContext;
use crate::logical::target::Record;
use crate::scratch::{Scratch, SpillFile, SpillPurpose};
use crate::storage::Placement;

/// The merge reads each run in blocks of this size.
const BLOCK_BYTES: usize = 32 << 10;
/// A spilled record begins with the lengths of its key and value, its placement, and its `exclusive` flag.
const HEADER_BYTES: usize = 12;

/// After the last record is taken, the sort is empty and can be used for another pass.
pub(crate) struct ExternalSort {
    scratch: Arc<Scratch>,
    run_bytes: usize,
    runs_max: usize,
    pass: Pass,
}

#[derive(Default)]
struct Pass {
    /// The newest run, which is merged from memory.
    run: SortedRun,
    /// The chunk taken from `run` that could not be spilled or is being merged. It sorts before the rest of `run`.
    taken: std::vec::IntoIter<Record>,
    file: Option<SpillFile>,
    spilled: Vec<SpilledRun>,
    state: State,
    longest_record: usize,
    /// The next record of each run that has one.
    heads: BinaryHeap<Reverse<Head>>,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum State {
    #[default]
    Filling,
    /// The last of the spilled runs is incomplete.
    Spilling,
    Full,
    Merging,
}

struct SpilledRun {
    /// The position in the file of the records not yet returned.
    unread: Range<u64>,
    /// The first bytes of `unread`, already read from the file.
    block: Bytes,
}

struct Head {
    record: Record,
    /// An index into `spilled`, or `spilled.len()` for the run in memory.
    run: usize,
}

impl Ord for Head {
    fn cmp(&self, other: &Head) -> std::cmp::Ordering {
        self.record.key.cmp(&other.record.key)
    }
}

impl PartialOrd for Head {
    fn partial_cmp(&self, other: &Head) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Head {
    fn eq(&self, other: &Head) -> bool {
        self.record.key == other.record.key
    }
}

impl Eq for Head {}

impl ExternalSort {
    /// A sort whose passes have at most `runs_max` runs. With one, it spills nothing.
    pub(crate) fn new(context: &StatementContext, runs_max: usize) -> ExternalSort {
        let scratch = context.session_state.scratch.clone();
        ExternalSort { scratch, run_bytes: run_bytes(), runs_max, pass: Pass::default() }
    }

    /// Adds a record. All records of a pass must be added before the first is taken.
    pub(crate) fn push(&mut self, placement: Placement, key: &[u8], value: &[u8], exclusive: bool) {
        debug_assert!(self.pass.state == State::Filling);
        self.pass.longest_record = self.pass.longest_record.max(HEADER_BYTES + key.len() + value.len());
        self.pass.run.push(placement, key, value, exclusive);
    }

    /// Spills one chunk if the run in memory is full. Call it again until it returns false.
    pub(crate) fn spill_chunk(&mut self) -> bool {
        let pass = &mut self.pass;
        if pass.state == State::Filling && pass.run.is_full(self.run_bytes) {
            // The merge holds a block of every run in memory, which limits the number of runs.
            let mergeable = self.run_bytes / 2 / pass.longest_record.max(BLOCK_BYTES);
            if pass.spilled.len() + 1 < self.runs_max.min(mergeable) {
                let end = pass.spilled.last().map_or(0, |run| run.unread.end);
                pass.spilled.push(SpilledRun { unread: end..end, block: Bytes::new() });
                pass.state = State::Spilling;
            } else {
                pass.state = State::Full;
            }
        }
        if pass.state == State::Spilling {
            match pass.run.next_chunk() {
                None => pass.state = State::Filling,
                Some(chunk) if pass.append(&self.scratch, &chunk).is_ok() => {}
                Some(chunk) => (pass.taken, pass.state) = (chunk.into_iter(), State::Full),
            }
        }
        pass.state == State::Spilling
    }

    /// Whether [`Self::spill_chunk`] could not free memory, so that all records must be taken before more are added.
    pub(crate) fn is_full(&self) -> bool {
        self.pass.state == State::Full
    }

    /// The next records in key order, or `None` at the end. Fails if the temporary file cannot be read.
    pub(crate) fn next_chunk(&mut self) -> Result<Option<Vec<Record>>, Error> {
        let chunk =
            if self.pass.spilled.is_empty() { self.pass.run.next_chunk() } else { run_blocking(|| self.pass.merge())? };
        if chunk.is_none() {
            self.pass = Pass::default();
        }
        Ok(chunk)
    }
}

impl Pass {
    fn append(&mut self, scratch: &Arc<Scratch>, records: &[Record]) -> Result<(), Error> {
        let mut bytes = Vec::with_capacity(records.iter().map(encoded_length).sum());
        records.iter().for_each(|record| encode(record, &mut bytes));
        run_blocking(|| match &mut self.file {
            Some(file) => file.append(&bytes),
            None => self.file.insert(scratch.create_file(SpillPurpose::BulkLoad)?).append(&bytes),
        })?;
        if let Some(run) = self.spilled.last_mut() {
            run.unread.end += bytes.len() as u64;
        }
        Ok(())
    }

    fn merge(&mut self) -> Result<Option<Vec<Record>>, Error> {
        let Pass { run: newest, taken, file, spilled, state, heads, .. } = self;
        let runs = 0..=spilled.len();
        let mut next_of = |run: usize| match (spilled.get_mut(run), file.as_ref()) {
            (Some(run), Some(file)) => run.next(file),
            (Some(_), None) => Ok(None),
            (None, _) => Ok(taken.next().or_else(|| {
                *taken = newest.next_chunk()?.into_iter();
                taken.next()
            })),
        };
        if std::mem::replace(state, State::Merging) != State::Merging {
            for run in runs {
                heads.extend(next_of(run)?.map(|record| Reverse(Head { record, run })));
            }
        }
        let (mut chunk, mut bytes) = (Vec::new(), 0);
        while chunk.len() < CHUNK_RECORDS && bytes < CHUNK_BYTES {
            let Some(mut least) = heads.peek_mut() else { break };
            bytes += encoded_length(&least.0.record);
            chunk.push(match next_of(least.0.run)? {
                Some(next) => std::mem::replace(&mut least.0.record, next),
                None => PeekMut::pop(least).0.record,
            });
        }
        Ok(Some(chunk).filter(|chunk| !chunk.is_empty()))
    }
}

impl SpilledRun {
    fn next(&mut self, file: &SpillFile) -> Result<Option<Record>, Error> {
        if self.unread.is_empty() {
            return Ok(None);
        }
        loop {
            let length = next_length(&self.block);
            if length <= self.block.len() {
                self.unread.start += length as u64;
                return Ok(Some(decode(self.block.split_to(length))));
            }
            let left = usize::try_from(self.unread.end - self.unread.start).unwrap_or(usize::MAX);
            if length > left {
                return Err(Error::internal("a temporary file of a sort is damaged"));
            }
            let mut block = vec![0; length.max(BLOCK_BYTES).min(left)];
            file.read_at(self.unread.start, &mut block)?;
            self.block = block.into();
        }
    }
}

fn encoded_length(record: &Record) -> usize {
    HEADER_BYTES + record.key.len() + record.value.len()
}

fn encode(Record { placement, key, value, exclusive }: &Record, out: &mut Vec<u8>) {
    let (kind, slot) = match placement {
        Placement::Slot(slot) => (0, *slot),
        Placement::AllSlots => (1, 0),
        Placement::Duplicate => (2, 0),
    };
    // `SortedRun::push` has checked that the lengths fit in 32 bits.
    out.put_u32_le(key.len() as u32);
    out.put_u32_le(value.len() as u32);
    out.put_u16_le(slot);
    out.put_slice(&[kind, u8::from(*exclusive)]);
    out.put_slice(key);
    out.put_slice(value);
}

/// The length of the record that `block` begins with, or of its header if that is incomplete.
fn next_length(mut block: &[u8]) -> usize {
    if block.len() < HEADER_BYTES {
        return HEADER_BYTES;
    }
    HEADER_BYTES + block.get_u32_le() as usize + block.get_u32_le() as usize
}

fn decode(mut record: Bytes) -> Record {
    let (key_length, _value_length, slot) = (record.get_u32_le(), record.get_u32_le(), record.get_u16_le());
    let placement = match record.get_u8() {
        0 => Placement::Slot(slot),
        1 => Placement::AllSlots,
        _ => Placement::Duplicate,
    };
    let exclusive = record.get_u8() != 0;
    Record { placement, key: record.split_to(key_length as usize), value: record, exclusive }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng};

    use super::*;

    const RUN_BYTES: usize = 4 << 20;

    /// A disk on which a sort may write `capacity` bytes.
    fn disk(capacity: usize) -> Arc<Scratch> {
        let scratch = Scratch::new(std::env::temp_dir(), 0);
        scratch.limit_spill((capacity as u64).saturating_mul(2));
        scratch
    }

    /// About six runs of scattered records, of which a few have the same key, no value, or the `longest` value.
    fn records(longest: usize) -> Vec<Record> {
        let mut random = StdRng::seed_from_u64(1);
        let record = |position: usize| {
            let number = random.random_range(0..200_000_u32);
            let placements = [Placement::Slot(number as u16), Placement::AllSlots, Placement::Duplicate];
            let length = if position.is_multiple_of(10_000) { longest } else { number as usize % 1000 };
            Record {
                placement: placements[number as usize % 3],
                key: [[0, 0, 4, 0], number.to_be_bytes()].concat().into(),
                value: vec![number as u8; length].into(),
                exclusive: number.is_multiple_of(2),
            }
        };
        (0..40_000).map(record).collect()
    }

    /// Sorts the records as a build does, checks that each pass returns its records in order, and counts the passes.
    fn passes(scratch: Arc<Scratch>, runs_max: usize, records: &[Record]) -> usize {
        let mut sort = ExternalSort { scratch, run_bytes: RUN_BYTES, runs_max, pass: Pass::default() };
        let (mut passes, mut first) = (0, 0);
        for (position, record) in records.iter().enumerate() {
            sort.push(record.placement, &record.key, &record.value, record.exclusive);
            while sort.spill_chunk() {}
            if sort.is_full() || position + 1 == records.len() {
                let mut expected = records[std::mem::replace(&mut first, position + 1)..=position].to_vec();
                let chunks = Vec::from_iter(std::iter::from_fn(|| sort.next_chunk().unwrap()));
                assert!(chunks.iter().all(|it| it[1..].iter().map(encoded_length).sum::<usize>() < 2 * CHUNK_BYTES));
                let mut sorted = chunks.concat();
                assert!(sorted.is_sorted_by_key(|record| &record.key), "pass {passes}");
                for records in [&mut expected, &mut sorted] {
                    records.sort_by_key(|record| (record.key.clone(), record.value.len()));
                }
                assert!(sorted == expected, "pass {passes}");
                passes += 1;
            }
        }
        passes
    }

    #[test]
    fn many_runs_leave_in_one_ascending_pass_and_are_spilled_at_most_once() {
        let records = records(3 * BLOCK_BYTES);
        assert_eq!(passes(disk(0), usize::MAX, &records[..1000]), 1, "one run stays in memory");
        let disk = disk(records.iter().map(encoded_length).sum());
        assert_eq!(passes(disk.clone(), usize::MAX, &records), 1);
        assert_eq!(disk.spilled(), 0);
    }

    #[test]
    fn a_full_disk_or_a_limit_on_runs_costs_more_passes_and_loses_nothing() {
        let short = records(0);
        let runs = passes(Arc::default(), usize::MAX, &short);
        assert!(runs >= 6, "{runs} runs");
        assert_eq!(passes(disk(usize::MAX), 1, &short), runs);
        assert_eq!(passes(disk(usize::MAX), 2, &short), runs.div_ceil(2));
        // The disk fills up in the first chunk of a run, in the second, and in a later run.
        assert_eq!(passes(disk(100), usize::MAX, &short), runs);
        assert_eq!(passes(disk(CHUNK_BYTES), usize::MAX, &short), runs);
        assert_eq!(passes(disk(5 * RUN_BYTES / 2), usize::MAX, &short), runs.div_ceil(3));
        assert!(passes(disk(usize::MAX), usize::MAX, &records(RUN_BYTES / 4)) > 1, "the merge's memory is bounded");
    }
}
