//! The rows of an IN subquery, and the three-valued test of whether values are among them.
//!
//! Rows that do not fit in memory go to a [`DiskTable`]. If such rows cannot be hashed, they are spooled instead, and
//! read once for each batch of tested values.

use std::collections::{HashMap, HashSet};

use foldhash::fast::RandomState;

use super::correlated::Probe;
use super::disk_table::{DiskTable, DiskTableBuilder};
use crate::error::Error;
use crate::exec::query::{Frame, Reader};
use crate::exec::rows::memory;
use crate::exec::spill::{Reservation, Spool};
use crate::functions::{BinaryFn, logic};
use crate::logical::conditions::has_same_key_encoding;
use crate::physical::operator::{CorrelatedPlan, SubplanExpr};
use crate::value::{Row, Value};

/// A subquery result of up to this many rows is searched linearly instead of being hashed.
const UNHASHED_MAX: usize = 8;

/// Each operand with its equality operator.
type Operands = [(SubplanExpr, BinaryFn)];

pub(super) struct Members {
    resident: MemberSet,
    overflow: Option<Overflow>,
    /// The memory that all rows would take.
    pub bytes: usize,
    _reservation: Reservation,
}

struct Overflow {
    hashed: DiskTable,
    others: Spool,
}

fn can_hash(operands: &Operands) -> bool {
    operands.iter().all(|(_, equal)| has_same_key_encoding(&equal.left, &equal.right))
}

fn has_null(row: &[Value]) -> bool {
    row.iter().any(Value::is_null)
}

struct MemberSet {
    /// Rows without NULLs, if there are many and their types can be hashed.
    hashed: HashSet<Row, RandomState>,
    others: Vec<Row>,
    /// Whether the rows without NULLs are in `hashed`. If so, all `others` have a NULL, and are distinct.
    is_hashed: bool,
}

impl Members {
    /// Reads all rows of one execution of `query`.
    pub(super) async fn read(
        mut probe: Probe,
        query: &CorrelatedPlan,
        operands: &Operands,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
    ) -> Result<Members, Error> {
        let mut rows = std::mem::take(&mut probe.rows);
        let (mut bytes, mut reservation, mut overflow) = (memory(&rows), Reservation::for_hash_table(), None);
        while let Some(more) = probe.more(query, frame, reader).await? {
            bytes += memory(&more);
            if overflow.is_none() && reservation.fits(bytes, frame) {
                rows.extend(more);
            } else {
                let (hashed, others) = overflow.get_or_insert_with(|| {
                    (DiskTableBuilder::new(0, operands.len()), Spool::on_disk(frame.spool_space()))
                });
                for row in more {
                    if can_hash(operands) && !has_null(&row) {
                        hashed.push(Row::new(), &row, frame)?;
                    } else {
                        others.push(row)?;
                    }
                }
            }
            quorate_budget::check()?;
        }
        let overflow = match overflow {
            Some((hashed, others)) => Some(Overflow { hashed: hashed.finish(frame)?, others }),
            None => None,
        };
        Ok(Members { resident: MemberSet::new(rows, operands), overflow, bytes, _reservation: reservation })
    }

    /// For each index in `indexes`, evaluates IN for that element of `tuples` and stores the outcome in `results`.
    pub(super) fn evaluate_in(
        &self,
        tuples: &[Row],
        indexes: &[usize],
        results: &mut [Value],
        operands: &Operands,
        frame: &Frame<'_>,
    ) -> Result<(), Error> {
        if self.overflow.is_none() && self.resident.others.len() <= UNHASHED_MAX {
            return self.evaluate_each(tuples, indexes, results, operands, frame);
        }
        // Testing one tuple may read many rows, so each distinct tuple is tested only once.
        let mut first: HashMap<&Row, usize, RandomState> = HashMap::default();
        let distinct =
            indexes.iter().copied().filter(|index| *first.entry(&tuples[*index]).or_insert(*index) == *index);
        self.evaluate_each(tuples, &Vec::from_iter(distinct), results, operands, frame)?;
        for index in indexes {
            results[*index] = results[first[&tuples[*index]]].clone();
        }
        Ok(())
    }

    fn evaluate_each(
        &self,
        tuples: &[Row],
        indexes: &[usize],
        results: &mut [Value],
        operands: &Operands,
        frame: &Frame<'_>,
    ) -> Result<(), Error> {
        for index in indexes {
            results[*index] = self.resident.contains(&tuples[*index], operands, frame)?.into();
        }
        let Some(Overflow { hashed, others }) = &self.overflow else { return Ok(()) };
        for index in indexes {
            if results[*index] != Value::Bool(true) && hashed.contains(tuples[*index].clone())? {
                results[*index] = Value::Bool(true);
            }
        }
        let mut scan = |mut undecided: Vec<usize>, count: usize, read: &dyn Fn(usize) -> Result<Vec<Row>, Error>| {
            let mut position = 0;
            loop {
                // An unknown result cannot become true if the tuple has a NULL, or if every remaining row has one.
                undecided.retain(|index| match &results[*index] {
                    Value::Null => !can_hash(operands) && !has_null(&tuples[*index]),
                    result => *result != Value::Bool(true),
                });
                if undecided.is_empty() || position == count {
                    return Ok::<_, Error>(());
                }
                let rows = read(position)?;
                position += rows.len();
                let block = MemberSet::new(rows, operands);
                for index in &undecided {
                    let found = block.contains(&tuples[*index], operands, frame)?;
                    results[*index] = logic::or(results[*index].as_bool()?, found).into();
                }
                quorate_budget::check()?;
            }
        };
        let with_nulls = indexes.iter().copied().filter(|index| has_null(&tuples[*index])).collect();
        scan(with_nulls, hashed.len(), &|position| hashed.keys_from(position))?;
        scan(indexes.to_vec(), others.len(), &|position| Ok(others.read(position)?.into_owned()))
    }
}

impl MemberSet {
    fn new(mut rows: Vec<Row>, operands: &Operands) -> MemberSet {
        let is_hashed = rows.len() > UNHASHED_MAX && can_hash(operands);
        let hashed = rows.extract_if(.., |row| is_hashed && !has_null(row)).collect();
        if is_hashed {
            rows = HashSet::<Row, RandomState>::from_iter(rows).into_iter().collect();
        }
        MemberSet { hashed, others: rows, is_hashed }
    }

    fn contains(&self, values: &Row, operands: &Operands, frame: &Frame<'_>) -> Result<Option<bool>, Error> {
        if self.hashed.contains(values) {
            return Ok(Some(true));
        }
        let has_null = has_null(values);
        // If `values` has a NULL, or every row in `others` has one, no comparison can be true. The first unknown
        // comparison then decides the result.
        let can_match = !has_null && !self.is_hashed;
        let mut result = Some(false);
        for row in self.others.iter().chain(self.hashed.iter().take_while(|_| has_null)) {
            let mut equal = Some(true);
            for ((value, member), (_, operator)) in values.iter().zip(row).zip(operands) {
                equal = logic::and(equal, operator.call(&frame.context, value, member)?.as_bool()?);
            }
            result = logic::or(result, equal);
            if result == Some(true) || (!can_match && result.is_none()) {
                break;
            }
        }
        Ok(result)
    }
}
