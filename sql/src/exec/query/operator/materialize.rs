//! Materializes an uncorrelated input of a correlated plan, so that all runs of that plan (one per outer row) share it.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use super::disk_table::{DiskTable, Lookup};
use super::row_table::{RowTable, TableInput};
use super::{Output, Pulled};
use crate::error::Error;
use crate::exec::query::cte::StatementCtes;
use crate::exec::query::{Frame, Reader, SelectStream};
use crate::exec::spill::{Reservation, SpoolSpace};
use crate::logical::expression::Expr;
use crate::logical::fold::FoldedRows;
use crate::physical::operator::Materialize;
use crate::value::Value;

/// The intermediate results that one execution of a statement materializes.
#[derive(Default)]
pub struct Materialized {
    /// The materialized inputs, by the id of their operator.
    inputs: Mutex<HashMap<usize, Arc<futures::lock::Mutex<MaterializedInput>>>>,
    pub(crate) ctes: OnceLock<StatementCtes>,
    /// The last frame of each user-defined window aggregate, by the address of its fold in the plan.
    pub(crate) folds: Mutex<HashMap<usize, FoldedRows>>,
    pub(crate) space: OnceLock<Arc<SpoolSpace>>,
}

impl Materialized {
    pub(super) fn entry(&self, id: usize) -> Arc<futures::lock::Mutex<MaterializedInput>> {
        self.inputs.lock().entry(id).or_default().clone()
    }
}

#[derive(Default)]
pub(super) enum MaterializedInput {
    #[default]
    Unread,
    /// The first run has read the input directly. The rows are materialized only if a second run needs them.
    ReadOnce,
    Table {
        rows: Arc<RowTable>,
        _reservation: Reservation,
    },
    Spilled(Arc<DiskTable>),
    /// The rows of a [`Shared`](crate::physical::operator::Shared) plan did not fit in memory.
    TooLarge,
}

pub(crate) enum State {
    /// Holds the number of rows that are expected to be read.
    Unstarted(Option<u64>),
    Direct(Box<SelectStream>),
    /// Holds the table, the lookup key, and the position of the next row with that key.
    InMemory(Arc<RowTable>, Vec<Value>, Option<usize>),
    Spilled(Arc<DiskTable>, Lookup),
}

impl State {
    pub(super) async fn next(&mut self, plan: &Materialize, frame: &Frame<'_>, reader: &mut Reader<'_>) -> Pulled {
        if let State::Unstarted(hint) = *self {
            *self = State::start(plan, hint, frame, reader).await?;
        }
        match (self, &plan.direct) {
            (State::Direct(stream), Some(direct)) => stream.pull(direct, frame, reader, usize::MAX).await,
            (State::InMemory(table, key, next @ Some(_)), _) => {
                let mut output = Output::default();
                while let Some(index) = next.filter(|_| !output.is_full()) {
                    output.push(table.rows[index].clone());
                    *next = table.find_after(index, key);
                }
                output.finish().await
            }
            (State::Spilled(table, lookup), _) => table.next_rows(lookup),
            _ => Ok(None),
        }
    }

    async fn start(
        plan: &Materialize,
        hint: Option<u64>,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
    ) -> Result<State, Error> {
        let entry = frame.materialized.entry(plan.id);
        // Concurrent runs wait here for the one that reads the input.
        let mut entry = entry.lock().await;
        match (&*entry, &plan.direct) {
            (MaterializedInput::Unread, Some(direct)) if !plan.has_ambiguous_ties => {
                *entry = MaterializedInput::ReadOnce;
                return Ok(State::Direct(Box::new(SelectStream::start(direct, frame, hint)?)));
            }
            (MaterializedInput::Unread | MaterializedInput::ReadOnce, _) => {
                *entry = Box::pin(materialize_input(plan, frame, reader)).await?
            }
            _ => {}
        }
        let mut key = Vec::new();
        Expr::eval_all(&plan.values, &frame.scope(), &[], &mut key)?;
        match &*entry {
            MaterializedInput::Table { rows, .. } => {
                let first = rows.find(&key);
                Ok(State::InMemory(rows.clone(), key, first))
            }
            MaterializedInput::Spilled(table) => Ok(State::Spilled(table.clone(), table.find(key))),
            _ => Err(Error::internal("the rows of a materialization were not kept")),
        }
    }
}

async fn materialize_input(
    plan: &Materialize,
    frame: &Frame<'_>,
    reader: &mut Reader<'_>,
) -> Result<MaterializedInput, Error> {
    let mut stream = SelectStream::start(&plan.input, frame, None)?;
    let (mut input, mut reservation) = (TableInput::new(&plan.keys), Reservation::for_hash_table());
    if input.read(&mut stream, &plan.input, &mut reservation, frame, reader).await? {
        let rows = Arc::new(RowTable::new(input.rows, &plan.keys, &frame.scope())?);
        return Ok(MaterializedInput::Table { rows, _reservation: reservation });
    }
    Ok(MaterializedInput::Spilled(Arc::new(DiskTable::new(input.rows, stream, plan, frame, reader).await?)))
}
