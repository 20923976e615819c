//! INTERSECT and EXCEPT: counts the rows of the right side, and matches those of the left side against the counts.
//!
//! Once the table of counts is full, rows that are not in it go to hash partitions, each of which is then processed
//! like the whole input. Equal rows therefore all meet in one table, those of the right side first.

use std::collections::HashMap;

use foldhash::fast::RandomState;

use super::Pulled;
use crate::error::Error;
use crate::exec::query::{Frame, Reader, SelectStream};
use crate::exec::spill::{Partitions, Reservation, Spool, SpoolReader};
use crate::physical::operator::SetOperation;
use crate::value::{Row, Value, row_memory};

/// The memory of an entry besides its row.
const ENTRY_BYTES: usize = 32;

pub(crate) struct State {
    left: SelectStream,
    input: Input,
    counts: Counts,
    /// The spilled partitions that are still to be processed, each with its partitioning depth.
    pending: Vec<(Spool, u32)>,
}

enum Input {
    Right,
    Left,
    /// A spilled partition. Each row has an extra last column, which is true if the row came from the left side.
    Partition(Box<SpoolReader>),
}

struct Counts {
    /// How often each row of the right side can still be matched. EXCEPT without ALL also records here the left rows
    /// that it has returned, so that it skips their duplicates.
    rows: HashMap<Row, u64, RandomState>,
    held: usize,
    reservation: Reservation,
    depth: u32,
    overflow: Option<Partitions>,
}

impl Counts {
    fn new(depth: u32) -> Counts {
        Counts { rows: HashMap::default(), held: 0, reservation: Reservation::for_hash_table(), depth, overflow: None }
    }

    /// Takes a row of either side, and returns it if it belongs to the result.
    fn add(
        &mut self,
        mut row: Row,
        is_left: bool,
        plan: &SetOperation,
        frame: &Frame<'_>,
    ) -> Result<Option<Row>, Error> {
        match (self.rows.get_mut(&row), &mut self.overflow) {
            (Some(count), _) if !is_left => *count += 1,
            (Some(0), _) => return Ok((!plan.intersect).then_some(row)),
            (Some(count), _) => {
                *count = if plan.all { *count - 1 } else { u64::from(!plan.intersect) };
                return Ok(plan.intersect.then_some(row));
            }
            (None, Some(partitions)) => {
                let number = partitions.number_of(&row);
                row.push(Value::Bool(is_left));
                partitions.push(number, row)?;
            }
            (None, None) if is_left && (plan.intersect || plan.all) => return Ok((!plan.intersect).then_some(row)),
            (None, None) => {
                let result = is_left.then(|| row.clone());
                self.held += row_memory(&row) + ENTRY_BYTES;
                self.rows.insert(row, 1);
                if !self.reservation.fits(self.held, frame) {
                    self.overflow = Some(Partitions::new(Partitions::count_for(self.held), self.depth, frame));
                }
                return Ok(result);
            }
        }
        Ok(None)
    }
}

impl State {
    pub(super) fn new(left: SelectStream) -> State {
        State { left, input: Input::Right, counts: Counts::new(0), pending: Vec::new() }
    }

    pub(super) async fn next(&mut self, plan: &SetOperation, frame: &Frame<'_>, reader: &mut Reader<'_>) -> Pulled {
        if matches!(self.input, Input::Right) {
            let mut right = SelectStream::start(&plan.right, frame, None)?;
            while let Some(rows) = right.pull(&plan.right, frame, reader, usize::MAX).await? {
                rows.into_iter().try_for_each(|row| self.counts.add(row, false, plan, frame).map(drop))?;
                quorate_budget::check()?;
            }
            self.input = Input::Left;
        }
        let (rows, is_tagged) = match &mut self.input {
            Input::Partition(partition) => {
                crate::cancel::yield_now().await;
                (partition.next_batch()?, true)
            }
            _ => (self.left.pull(&plan.left, frame, reader, usize::MAX).await?, false),
        };
        let Some(rows) = rows else {
            if let Some(partitions) = std::mem::replace(&mut self.counts, Counts::new(0)).overflow {
                partitions.finish_onto(&mut self.pending)?;
            }
            let Some((partition, depth)) = self.pending.pop() else { return Ok(None) };
            (self.input, self.counts) = (Input::Partition(Box::new(partition.into_reader())), Counts::new(depth));
            return Ok(Some(Vec::new()));
        };
        let mut result = Vec::new();
        for mut row in rows {
            let is_left = !is_tagged || matches!(row.pop(), Some(Value::Bool(true)));
            result.extend(self.counts.add(row, is_left, plan, frame)?);
        }
        quorate_budget::check()?;
        Ok(Some(result))
    }
}
