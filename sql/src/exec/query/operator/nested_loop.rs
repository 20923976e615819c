//! The nested loop join. It implements lookup joins, whose inner plan uses an index, and LATERAL. A *run* is one
//! execution of the inner plan for one outer row.

use std::collections::VecDeque;

use super::correlated::{BatchSize, Probe, Probes};
use super::{Output, Pulled};
use crate::exec::query::{Frame, Reader, SelectStream};
use crate::physical::operator::{JoinType, NestedLoop};
use crate::value::{Row, Value};

pub(crate) struct State {
    pub(super) outer: SelectStream,
    size: BatchSize,
    /// The outer rows of the current batch, each with the index of its run.
    batch: VecDeque<(Row, usize)>,
    /// The inner plan's runs for the current batch; `None` for a run that had too many rows to keep.
    probes: Vec<Option<Probe>>,
    /// The outer row whose run is being read to its end, and the rows of that run that were read but not returned.
    open: Option<(Row, Probe, std::vec::IntoIter<Row>)>,
    /// Outer rows beyond the current batch.
    pending: std::vec::IntoIter<Row>,
}

fn joined(outer: &[Value], inner: &[Value]) -> Row {
    [outer, inner].concat()
}

impl State {
    pub(super) fn new(outer: SelectStream, hint: Option<u64>) -> State {
        let (batch, probes, pending) = (VecDeque::new(), Vec::new(), Vec::new().into_iter());
        State { outer, size: BatchSize::new(hint), batch, probes, open: None, pending }
    }

    pub(super) async fn next(
        &mut self,
        plan: &NestedLoop,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
        demand: usize,
    ) -> Pulled {
        let mut output = Output::default();
        if let Some((row, probe, ready)) = &mut self.open {
            if ready.len() == 0 {
                match probe.more(&plan.inner, frame, reader).await? {
                    Some(rows) => *ready = rows.into_iter(),
                    None => {
                        self.open = None;
                        return output.finish().await;
                    }
                }
            }
            while let Some(inner) = (!output.is_full()).then(|| ready.next()).flatten() {
                output.push(joined(row, &inner));
            }
            return output.finish().await;
        }
        if self.batch.is_empty() {
            let size = if plan.inner.is_sequential { 1 } else { self.size.get(plan.is_lazy, demand) };
            if self.pending.len() == 0 {
                let demand = if plan.is_lazy { size } else { usize::MAX };
                let Some(rows) = self.outer.pull(&plan.outer, frame, reader, demand).await? else { return Ok(None) };
                self.pending = rows.into_iter();
            }
            let rows: Vec<Row> = self.pending.by_ref().take(size).collect();
            let wanted = matches!(plan.join_type, JoinType::Semi | JoinType::Anti).then_some(1);
            let outer: Vec<&[Value]> = rows.iter().map(Vec::as_slice).collect();
            let probes = Probes::start(&plan.inner, &outer, wanted, frame, reader).await?;
            self.size.adjust(probes.bytes());
            self.batch = rows.into_iter().zip(probes.probe_indexes).collect();
            self.probes = probes.probes.into_iter().map(Some).collect();
        }
        while let Some((mut row, probe_index)) = (!output.is_full()).then(|| self.batch.pop_front()).flatten() {
            let Some(probe) = self.probes[probe_index].as_ref().filter(|probe| probe.is_complete()) else {
                let mut probe = match self.probes[probe_index].take() {
                    Some(probe) => probe,
                    None => Probe::start(&plan.inner, &row, None, frame, reader).await?,
                };
                let ready = std::mem::take(&mut probe.rows).into_iter();
                self.open = Some((row, probe, ready));
                break;
            };
            match (plan.join_type, &probe.rows[..]) {
                (JoinType::Semi, [_, ..]) | (JoinType::Anti, []) => output.push(row),
                (JoinType::Semi | JoinType::Anti, _) => {}
                (JoinType::Left, []) => {
                    row.resize(row.len() + plan.inner.plan.columns.len(), Value::Null);
                    output.push(row);
                }
                (_, matches) => matches.iter().for_each(|inner| output.push(joined(&row, inner))),
            }
        }
        output.finish().await
    }
}
