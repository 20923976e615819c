//! Runs a correlated plan for a batch of outer rows.
//!
//! A *run* is one execution of the plan, for one outer row. All runs of a batch start together and read their first
//! rows with shared requests ([`Batcher`]). Most runs need no more than that. A run with many rows is left open, and
//! its consumer reads the rest when it reaches that outer row, so memory stays bounded.

use std::collections::HashMap;

use foldhash::fast::RandomState;

use super::Pulled;
use crate::error::Error;
use crate::exec::query::reader::{Batcher, RANGE_ROWS};
use crate::exec::query::{Frame, Reader, SelectStream};
use crate::exec::rows::{BATCH_ROWS, memory};
use crate::logical::expression::ExecParam;
use crate::physical::operator::CorrelatedPlan;
use crate::value::{Row, Value};

/// The number of outer rows in the first batch, if there is no LIMIT.
const FIRST_BATCH: usize = 128;
/// The batch size grows while the first rows of a batch's runs take fewer bytes than this, and shrinks otherwise.
const BATCH_BYTES: usize = 2 << 20;

/// The size of the next batch of outer rows. It starts at the LIMIT and doubles.
pub(super) struct BatchSize(usize);

impl BatchSize {
    pub(super) fn new(hint: Option<u64>) -> BatchSize {
        BatchSize(hint.map_or(FIRST_BATCH, |rows| rows.clamp(1, FIRST_BATCH as u64) as usize))
    }

    pub(super) fn get(&self, is_lazy: bool, demand: usize) -> usize {
        if is_lazy { self.0.min(demand).max(1) } else { self.0 }
    }

    /// Doubles or halves the size after a batch whose results took `bytes`.
    pub(super) fn adjust(&mut self, bytes: usize) {
        self.0 = if bytes < BATCH_BYTES { (self.0 * 2).min(BATCH_ROWS) } else { self.0.div_ceil(2) };
    }
}

/// One run of a correlated plan.
pub(super) struct Probe {
    pub rows: Vec<Row>,
    /// The open stream and its arguments; `None` once the run has ended or has returned as many rows as were wanted.
    rest: Option<(Box<SelectStream>, Vec<ExecParam>)>,
}

impl Probe {
    pub(super) fn is_complete(&self) -> bool {
        self.rest.is_none()
    }

    /// Starts a run for the outer `row`, and reads its first rows. The caller needs at most `wanted` rows.
    pub(super) async fn start(
        plan: &CorrelatedPlan,
        row: &[Value],
        wanted: Option<usize>,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
    ) -> Result<Probe, Error> {
        let arguments = frame
            .bind(plan.arguments.iter().map(|(number, ordinal)| (*number, ExecParam::Value(row[*ordinal].clone()))));
        let bound_frame = frame.with(&arguments);
        let mut stream = SelectStream::start(&plan.plan, &bound_frame, wanted.map(|wanted| wanted as u64))?;
        let mut rows: Vec<Row> = Vec::new();
        while rows.len() < wanted.unwrap_or(if plan.is_sequential { 1 } else { RANGE_ROWS as usize }) {
            let demand = wanted.map_or(usize::MAX, |wanted| wanted - rows.len());
            match stream.pull(&plan.plan, &bound_frame, reader, demand).await? {
                Some(batch) if rows.is_empty() => rows = batch,
                Some(batch) => rows.extend(batch),
                None => return Ok(Probe { rows, rest: None }),
            }
        }
        let is_complete = wanted.is_some() || stream.is_done();
        Ok(Probe { rows, rest: (!is_complete).then(|| (Box::new(stream), arguments)) })
    }

    /// Returns the run's next rows without adding them to `self.rows`.
    pub(super) async fn more(&mut self, plan: &CorrelatedPlan, frame: &Frame<'_>, reader: &mut Reader<'_>) -> Pulled {
        let Some((stream, arguments)) = &mut self.rest else { return Ok(None) };
        let rows = stream.pull(&plan.plan, &frame.with(arguments), reader, usize::MAX).await?;
        self.rest.take_if(|_| rows.is_none());
        Ok(rows)
    }
}

/// The runs of a correlated plan for a batch of outer rows.
pub(super) struct Probes {
    pub probes: Vec<Probe>,
    /// For each outer row, the index of its run in `probes`. Rows with equal arguments share a run if the plan allows.
    pub probe_indexes: Vec<usize>,
}

/// The values that `row` passes to `plan`.
pub(super) fn arguments_of(plan: &CorrelatedPlan, row: &[Value]) -> Row {
    plan.arguments.iter().map(|(_, ordinal)| row[*ordinal].clone()).collect()
}

impl Probes {
    pub(super) async fn start(
        plan: &CorrelatedPlan,
        rows: &[&[Value]],
        wanted: Option<usize>,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
    ) -> Result<Probes, Error> {
        let (mut distinct, mut index_by_arguments) = (Vec::new(), HashMap::with_hasher(RandomState::default()));
        let mut probe_indexes = Vec::with_capacity(rows.len());
        for row in rows {
            let is_shared = plan.is_repeatable && rows.len() > 1;
            let index = if is_shared {
                *index_by_arguments.entry(arguments_of(plan, row)).or_insert(distinct.len())
            } else {
                distinct.len()
            };
            distinct.extend((index == distinct.len()).then_some(*row));
            probe_indexes.push(index);
        }
        if let [row] = distinct[..] {
            return Ok(Probes { probes: vec![Probe::start(plan, row, wanted, frame, reader).await?], probe_indexes });
        }
        let batcher = &Batcher::default();
        let mut runs = Vec::with_capacity(distinct.len());
        for row in distinct {
            runs.push(Box::pin(
                async move { Probe::start(plan, row, wanted, frame, &mut Reader::Batched(batcher)).await },
            ));
        }
        Ok(Probes { probes: batcher.drive(futures::future::try_join_all(runs), frame, reader).await?, probe_indexes })
    }

    pub(super) fn bytes(&self) -> usize {
        self.probes.iter().map(|probe| memory(&probe.rows)).sum()
    }
}
