//! Keeping the rows of an uncorrelated plan for all runs of a correlated one.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use super::row_table::RowTable;
use super::{Output, Pulled};
use crate::error::Error;
use crate::exec::cte::StatementCtes;
use crate::exec::reader::Reader;
use crate::exec::{Frame, SelectStream, memory};
use crate::plan::expression::Expr;
use crate::plan::operator::Materialize;
use crate::value::Value;

/// An input is given up at this many times `work_memory`. Reading it again for every row is the last resort.
const WORK_MEMORIES_MAX: usize = 4;

/// The rows that one execution keeps.
#[derive(Default)]
pub struct Materialized {
    /// By the id of their operator.
    inputs: Mutex<HashMap<usize, Arc<futures::lock::Mutex<Kept>>>>,
    pub(in crate::exec) ctes: OnceLock<StatementCtes>,
}

impl Materialized {
    pub(super) fn entry(&self, id: usize) -> Arc<futures::lock::Mutex<Kept>> {
        self.inputs.lock().unwrap_or_else(PoisonError::into_inner).entry(id).or_default().clone()
    }
}

#[derive(Default)]
pub(super) enum Kept {
    #[default]
    Unread,
    /// A single run does not need the rows to be kept.
    ReadOnce,
    Table(Arc<RowTable>),
    TooLarge,
}

pub(in crate::exec) enum State {
    /// With the number of rows that are expected to be read.
    Unstarted(Option<u64>),
    Direct(Box<SelectStream>),
    /// With the key, and the next row that has it.
    Kept(Arc<RowTable>, Vec<Value>, Option<usize>),
}

impl State {
    pub(super) async fn next(&mut self, plan: &Materialize, frame: &Frame<'_>, reader: &mut Reader<'_>) -> Pulled {
        if let State::Unstarted(hint) = *self {
            *self = match (table(plan, frame, reader).await?, &plan.direct) {
                (Some(table), _) => {
                    let mut key = Vec::new();
                    Expr::eval_all(&plan.values, &frame.scope(), &[], &mut key)?;
                    let first = table.find(&key);
                    State::Kept(table, key, first)
                }
                (None, Some(direct)) => State::Direct(Box::new(SelectStream::start(direct, frame, hint)?)),
                (None, None) => return Err(frame.too_much()),
            };
        }
        match (self, &plan.direct) {
            (State::Direct(stream), Some(direct)) => stream.pull(direct, frame, reader, usize::MAX).await,
            (State::Kept(table, key, next @ Some(_)), _) => {
                let mut output = Output::default();
                while let Some(place) = next.filter(|_| !output.is_full()) {
                    output.push(table.rows[place].clone());
                    *next = table.find_after(place, key);
                }
                output.finish().await
            }
            _ => Ok(None),
        }
    }
}

/// The kept rows; `None` if this run has to read from storage.
async fn table(plan: &Materialize, frame: &Frame<'_>, reader: &mut Reader<'_>) -> Result<Option<Arc<RowTable>>, Error> {
    let kept = frame.materialized.entry(plan.id);
    // Concurrent runs wait here for the one that reads the input.
    let mut kept = kept.lock().await;
    match &*kept {
        Kept::Table(table) => return Ok(Some(table.clone())),
        Kept::TooLarge => return Ok(None),
        Kept::Unread if plan.direct.is_some() && !plan.has_choice => {
            *kept = Kept::ReadOnce;
            return Ok(None);
        }
        Kept::Unread | Kept::ReadOnce => {}
    }
    let (mut stream, mut rows, mut held) = (SelectStream::start(&plan.input, frame, None)?, Vec::new(), 0);
    while let Some(batch) = stream.pull(&plan.input, frame, reader, usize::MAX).await? {
        held += memory(&batch);
        frame.admit(held)?;
        if held > WORK_MEMORIES_MAX * frame.work_memory && plan.direct.is_some() {
            *kept = Kept::TooLarge;
            return Ok(None);
        }
        rows.extend(batch);
    }
    let table = Arc::new(RowTable::new(rows, &plan.keys, &frame.scope())?);
    *kept = Kept::Table(table.clone());
    Ok(Some(table))
}
