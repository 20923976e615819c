//! Reads the rows of identical plans only once per statement.

use std::sync::Arc;

use super::materialize::MaterializedInput;
use super::row_table::RowTable;
use super::{Output, Pulled};
use crate::exec::query::{Frame, Reader, SelectStream};
use crate::exec::rows::memory;
use crate::exec::spill::Reservation;
use crate::physical::operator::Shared;

pub(crate) enum State {
    Unstarted,
    /// The rows do not fit in memory, so each plan reads its own.
    Direct(Box<SelectStream>),
    /// Holds the shared rows, and the number of them returned so far.
    InMemory(Arc<RowTable>, usize),
}

impl State {
    pub(super) async fn next(&mut self, plan: &Shared, frame: &Frame<'_>, reader: &mut Reader<'_>) -> Pulled {
        match self {
            State::Unstarted => self.start(plan, frame, reader).await,
            State::Direct(stream) => stream.pull(&plan.input, frame, reader, usize::MAX).await,
            State::InMemory(table, returned) if *returned == table.rows.len() => Ok(None),
            State::InMemory(table, returned) => {
                let mut output = Output::default();
                while let Some(row) = table.rows.get(*returned).filter(|_| !output.is_full()) {
                    output.push(row.clone());
                    *returned += 1;
                }
                output.finish().await
            }
        }
    }

    /// Reads the input unless its rows are already materialized, and moves `self` out of the `Unstarted` state. If the
    /// rows do not fit in memory, returns those read so far.
    async fn start(&mut self, plan: &Shared, frame: &Frame<'_>, reader: &mut Reader<'_>) -> Pulled {
        let entry = frame.materialized.entry(plan.id);
        let mut entry = entry.lock().await;
        if let MaterializedInput::Table { rows, .. } = &*entry {
            *self = State::InMemory(rows.clone(), 0);
            return Ok(Some(Vec::new()));
        }
        let (mut stream, mut rows, mut held) = (SelectStream::start(&plan.input, frame, None)?, Vec::new(), 0);
        let mut reservation = Reservation::for_hash_table();
        while let Some(batch) = stream.pull(&plan.input, frame, reader, usize::MAX).await? {
            held += memory(&batch);
            rows.extend(batch);
            if matches!(*entry, MaterializedInput::TooLarge) || !reservation.fits(held, frame) {
                (*entry, *self) = (MaterializedInput::TooLarge, State::Direct(Box::new(stream)));
                return Ok(Some(rows));
            }
        }
        let table = Arc::new(RowTable::new(rows, &[], &frame.scope())?);
        (*entry, *self) =
            (MaterializedInput::Table { rows: table.clone(), _reservation: reservation }, State::InMemory(table, 0));
        Ok(Some(Vec::new()))
    }
}
