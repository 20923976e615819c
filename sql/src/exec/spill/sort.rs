//! A stable sort of any number of rows: an external merge sort.
//!
//! Whenever memory is full, the rows are sorted and written as a run. A merge holds one block of each run, so runs are
//! merged into longer ones before there are too many. The last run stays in memory.

use std::cmp::Ordering;

use super::spool::BLOCK_BYTES;
use super::{Reservation, SpillContext, Spool, SpoolReader};
use crate::cancel::check_interrupt;
use crate::error::Error;
use crate::exec::rows::{BATCH_BYTES, BATCH_ROWS, memory};
use crate::logical::query::SortKey;
use crate::value::{Row, Value, row_memory};

/// With a LIMIT, surplus rows are dropped once the sorter holds this many rows, and at least twice the limit.
const SURPLUS_MIN: usize = 4096;
/// The limit on the runs that one merge reads.
const FAN_IN_MAX: usize = 256;
/// A merge may use this much memory, even if the sort had less for building its runs.
const MERGE_BYTES_MIN: usize = 512 << 10;
/// The fewest rows that are sorted with a [`prefix`]. Fewer rows fit in the CPU's cache, and sort as fast without
/// prefixes.
const PREFIX_ROWS_MIN: usize = 256;
/// A sort of at least this many rows runs as blocking work, so that it does not delay other sessions.
const LONG_SORT_ROWS: usize = 50_000;

/// Compares two rows by the ORDER BY `keys`.
pub(crate) fn compare_rows(a: &[Value], b: &[Value], keys: &[SortKey]) -> Ordering {
    keys.iter()
        .map(|key| key.compare(&a[key.ordinal], &b[key.ordinal]))
        .find(|order| order.is_ne())
        .unwrap_or(Ordering::Equal)
}

/// A number that orders the values of one column as `key` does, except that different values may get the same number.
fn prefix(value: &Value, key: &SortKey) -> Option<u64> {
    let signed = |number: i64| number.cast_unsigned() ^ (1 << 63);
    let leading = |bytes: &[u8]| {
        let (mut first, length) = ([0; 8], bytes.len().min(8));
        first[..length].copy_from_slice(&bytes[..length]);
        u64::from_be_bytes(first)
    };
    let float = |number: f64| match number {
        _ if number.is_nan() => u64::MAX,
        _ if number < 0.0 => !number.to_bits(),
        _ => number.to_bits() | (1 << 63),
    };
    let ascending = match value {
        Value::Null => return Some(if key.nulls_first { 0 } else { u64::MAX }),
        Value::Date(days) => signed(i64::from(*days)),
        Value::Time(micros) | Value::Timestamp(micros) | Value::TimestampTz(micros) => signed(*micros),
        Value::Float4(number) => float(f64::from(*number)),
        Value::Float8(number) => float(*number),
        Value::Text(text) => leading(text.as_bytes()),
        Value::Bytes(bytes) => leading(bytes),
        Value::Uuid(uuid) => leading(uuid.as_bytes()),
        other => signed(other.as_i64()?),
    };
    Some(if key.descending { !ascending } else { ascending })
}

/// Sorts in memory. Prefixes of the first key decide most comparisons without reading the rows.
pub(crate) fn sort_rows(rows: &mut Vec<Row>, keys: &[SortKey]) {
    let (Some(first), count) = (keys.first(), rows.len()) else { return };
    let mut sort = || {
        let prefixes = rows.iter().map(|row| prefix(&row[first.ordinal], first));
        let Some(prefixes) = (count >= PREFIX_ROWS_MIN).then(|| prefixes.collect::<Option<Vec<u64>>>()).flatten()
        else {
            return rows.sort_by(|a, b| compare_rows(a, b, keys));
        };
        let mut keyed: Vec<(u64, Row)> = prefixes.into_iter().zip(std::mem::take(rows)).collect();
        keyed.sort_by(|a, b| a.0.cmp(&b.0).then_with(|| compare_rows(&a.1, &b.1, keys)));
        *rows = keyed.into_iter().map(|(_, row)| row).collect();
    };
    if count < LONG_SORT_ROWS { sort() } else { quorate_budget::run_blocking(sort) }
}

pub(crate) struct Sorter {
    keys: Vec<SortKey>,
    /// Only this many of the first rows will be read.
    wanted: usize,
    rows: Vec<Row>,
    held: usize,
    widest_row: usize,
    reservation: Reservation,
    /// The spilled runs, oldest first, each with the number of merges that have formed it.
    runs: Vec<(Spool, u32)>,
}

impl Sorter {
    pub(crate) fn new(keys: Vec<SortKey>) -> Sorter {
        let (rows, runs, reservation) = (Vec::new(), Vec::new(), Reservation::for_sort(1));
        Sorter { keys, wanted: usize::MAX, rows, held: 0, widest_row: 0, reservation, runs }
    }

    /// Lets the sorter drop all but the first `wanted` rows.
    pub(crate) fn limited_to(self, wanted: usize) -> Sorter {
        Sorter { wanted, ..self }
    }

    /// Makes this sorter one of `parts` sorts that share an operator's work memory.
    pub(crate) fn sharing(self, parts: usize) -> Sorter {
        Sorter { reservation: Reservation::for_sort(parts), ..self }
    }

    pub(crate) fn push(&mut self, row: Row, context: &impl SpillContext) -> Result<(), Error> {
        let bytes = row_memory(&row);
        (self.held, self.widest_row) = (self.held + bytes, self.widest_row.max(bytes));
        self.rows.push(row);
        let fits = self.reservation.fits(self.held, context);
        if fits && self.rows.len() < self.wanted.saturating_mul(2).max(SURPLUS_MIN) {
            return Ok(());
        }
        let before = self.held;
        self.sort()?;
        if !fits && self.held > before / 2 { self.spill(before, context) } else { Ok(()) }
    }

    fn sort(&mut self) -> Result<(), Error> {
        sort_rows(&mut self.rows, &self.keys);
        if self.rows.len() > self.wanted {
            self.rows.truncate(self.wanted);
            self.held = memory(&self.rows);
        }
        if self.rows.len() < BATCH_ROWS { Ok(()) } else { check_interrupt() }
    }

    /// Writes the sorted rows as a run. `run_bytes` is the memory that the sort could use before it had to spill.
    fn spill(&mut self, run_bytes: usize, context: &impl SpillContext) -> Result<(), Error> {
        let mut run = Spool::on_disk(context.spool_space());
        std::mem::take(&mut self.rows).into_iter().try_for_each(|row| run.push(row))?;
        self.held = 0;
        self.runs.push((run.seal()?, 0));
        let fan_in = ((run_bytes / 2).max(MERGE_BYTES_MIN) / self.widest_row.max(BLOCK_BYTES)).clamp(2, FAN_IN_MAX);
        // Only neighbours are merged, which keeps the sort stable.
        while let Some(first) = self.runs.len().checked_sub(fan_in)
            && let level = self.runs[first].1
            && self.runs[first..].iter().all(|run| run.1 == level)
        {
            let mut merge = SortedRows::merging(self.runs.split_off(first), Vec::new(), self.keys.clone())?;
            let mut run = Spool::on_disk(context.spool_space());
            while run.len() < self.wanted
                && let Some(row) = merge.next_row()?
            {
                run.push(row)?;
            }
            self.runs.push((run.seal()?, level + 1));
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> Result<SortedRows, Error> {
        self.sort()?;
        if self.runs.is_empty() {
            return Ok(SortedRows::of(self.rows));
        }
        SortedRows::merging(self.runs, self.rows, self.keys)
    }
}

pub(crate) struct SortedRows(Source);

enum Source {
    Memory(std::vec::IntoIter<Row>),
    Merge(Merge),
}

struct Merge {
    keys: Vec<SortKey>,
    /// The runs that have rows left, ordered by their first rows. The least is last.
    #[expect(clippy::vec_box, reason = "an input moves for each row, and is large")]
    inputs: Vec<Box<Input>>,
}

struct Input {
    /// The run's number, 0 for the oldest. Among equal rows, the older run's comes first, so the sort is stable.
    run_number: usize,
    rows: std::vec::IntoIter<Row>,
    rest: Option<SpoolReader>,
}

impl Merge {
    /// Inserts a run at the position of its first row, unless it has ended.
    fn insert(&mut self, mut input: Box<Input>) -> Result<(), Error> {
        if let ([], Some(rest)) = (input.rows.as_slice(), &mut input.rest) {
            input.rows = rest.next_batch()?.unwrap_or_default().into_iter();
        }
        if let [row, ..] = input.rows.as_slice() {
            let order = |other: &Input| compare_rows(&other.rows.as_slice()[0], row, &self.keys);
            let index =
                self.inputs.partition_point(|other| order(other).then(other.run_number.cmp(&input.run_number)).is_gt());
            self.inputs.insert(index, input);
        }
        Ok(())
    }
}

impl SortedRows {
    /// Wraps rows that are already sorted.
    pub(crate) fn of(rows: Vec<Row>) -> SortedRows {
        SortedRows(Source::Memory(rows.into_iter()))
    }

    fn merging(runs: Vec<(Spool, u32)>, newest: Vec<Row>, keys: Vec<SortKey>) -> Result<SortedRows, Error> {
        let mut merge = Merge { keys, inputs: Vec::with_capacity(runs.len() + 1) };
        let runs = runs.into_iter().map(|(run, _)| (Vec::new(), Some(run.into_reader())));
        for (run_number, (rows, rest)) in runs.chain([(newest, None)]).enumerate() {
            merge.insert(Box::new(Input { run_number, rows: rows.into_iter(), rest }))?;
        }
        Ok(SortedRows(Source::Merge(merge)))
    }

    pub(crate) fn peek(&self) -> Option<&Row> {
        match &self.0 {
            Source::Memory(rows) => rows.as_slice().first(),
            Source::Merge(merge) => merge.inputs.last()?.rows.as_slice().first(),
        }
    }

    pub(crate) fn next_row(&mut self) -> Result<Option<Row>, Error> {
        match &mut self.0 {
            Source::Memory(rows) => Ok(rows.next()),
            Source::Merge(merge) => {
                let Some(mut least) = merge.inputs.pop() else { return Ok(None) };
                let row = least.rows.next();
                merge.insert(least).map(|()| row)
            }
        }
    }

    /// The next batch of rows, which is never empty; `None` at the end.
    pub(crate) fn next_batch(&mut self) -> Result<Option<Vec<Row>>, Error> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        if let Source::Memory(rows) = &mut self.0 {
            batch.extend(rows.take(BATCH_ROWS));
        }
        while batch.len() < BATCH_ROWS
            && bytes < BATCH_BYTES
            && let Some(row) = self.next_row()?
        {
            bytes += row_memory(&row);
            batch.push(row);
        }
        Ok((!batch.is_empty()).then_some(batch))
    }
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    #[test]
    fn prefixes_change_no_order() {
        let floats =
            [f64::NAN, -f64::NAN, f64::INFINITY, f64::NEG_INFINITY, 0.0, -0.0, 1.5, -1.5, -2.0, f64::MIN_POSITIVE];
        let columns: [Vec<Value>; 4] = [
            [i64::MIN, -1, 0, 1, i64::MAX].map(Value::Int64).into(),
            floats.map(Value::Float8).into(),
            ["", "a", "a\u{1}", "abcdefgh", "abcdefghi", "abcdefgha", "é"].map(Value::from).into(),
            [&[][..], &[0], &[0, 0], &[255; 8], &[255; 9]].map(Value::bytes).into(),
        ];
        for seed in 0..40 {
            let (mut random, mut values) = (StdRng::seed_from_u64(seed), columns[seed as usize % 4].clone());
            values.push(Value::Null);
            let keys = [SortKey { ordinal: 0, descending: random.random(), nulls_first: random.random() }];
            let mut rows =
                Vec::from_iter((0..300).map(|n| vec![values.choose(&mut random).unwrap().clone(), n.into()]));
            let mut expected = rows.clone();
            expected.sort_by(|a, b| compare_rows(a, b, &keys));
            sort_rows(&mut rows, &keys);
            assert_eq!(rows, expected, "seed {seed}");
        }
    }
}
