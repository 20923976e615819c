//! Runs [materialized CTEs](crate::logical::cte).
//!
//! Each reference to a CTE has its own position in the CTE's spool. The reference that reaches the end of the spool
//! pulls the next batch from the CTE's query, so a CTE runs only as far as it is read.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::lock::Mutex;

use super::{Frame, Reader, Run, SelectStream};
use crate::cancel::{check_interrupt, yield_now};
use crate::error::Error;
use crate::exec::rows::BATCH_ROWS;
use crate::exec::spill::{Spool, SpoolSpace};
use crate::logical::cte::{CteId, CteScan};
use crate::physical::operator::With;
use crate::physical::select::Cte;
use crate::storage::Transaction;
use crate::value::{Row, Value};

/// One run of a CTE.
struct CteRun {
    spool: Spool,
    progress: Progress,
}

enum Progress {
    Unstarted,
    Suspended(Box<SelectStream>),
    /// A batch is being computed, or was when the statement was interrupted.
    Running,
    Done,
    /// The CTE's query has failed. A reference to the CTE gets the error only if it reads past the spooled rows.
    Failed(Error),
}

/// A request by one reference to a CTE for the row at `position`.
#[derive(Clone, Copy)]
pub(crate) struct CteRequest {
    position: usize,
    /// As for [`SelectStream::start`].
    hint: Option<u64>,
    /// As for [`SelectStream::pull`].
    demand: usize,
}

fn new_runs(ctes: &[Cte], space: &Arc<SpoolSpace>) -> Vec<Mutex<CteRun>> {
    let run = |_| Mutex::new(CteRun { spool: Spool::new(space), progress: Progress::Unstarted });
    ctes.iter().map(run).collect()
}

impl CteRun {
    fn can_serve(&self, request: CteRequest) -> bool {
        request.position < self.spool.len() || matches!(self.progress, Progress::Done | Progress::Failed(_))
    }

    async fn advance(&mut self, cte: &Cte, request: CteRequest, frame: &Frame<'_>, reader: &mut Reader<'_>) {
        if self.can_serve(request) {
            return;
        }
        let pulled = async {
            check_interrupt()?;
            let mut stream = match std::mem::replace(&mut self.progress, Progress::Running) {
                Progress::Unstarted => Box::new(SelectStream::start(&cte.plan, frame, request.hint)?),
                Progress::Suspended(stream) => stream,
                _ => return Err(Error::internal("a CTE was read after it had been interrupted")),
            };
            let Some(rows) = stream.pull(&cte.plan, frame, reader, request.demand).await? else {
                return Ok(Progress::Done);
            };
            self.spool.extend(rows)?;
            Ok(if stream.is_done() { Progress::Done } else { Progress::Suspended(stream) })
        };
        self.progress = pulled.await.unwrap_or_else(Progress::Failed);
    }
}

pub(crate) struct StatementCtes {
    runs: Vec<Mutex<CteRun>>,
}

impl Run {
    fn statement_ctes(&self) -> &StatementCtes {
        self.materialized.ctes.get_or_init(|| StatementCtes { runs: new_runs(&self.plan.ctes, self.spool_space()) })
    }
}

/// Serves [`Reader::advance_cte`]. The query is uncorrelated, so it has a frame of its own.
pub(crate) async fn advance(
    index: usize,
    request: CteRequest,
    run: &Run,
    reader: &mut Reader<'_>,
) -> Result<(), Error> {
    let mut cte_run = run.statement_ctes().runs[index].lock().await;
    cte_run.advance(&run.plan.ctes[index], request, &Frame::new(run), reader).await;
    Ok(())
}

/// Runs one of the statement's CTEs to its end.
pub(crate) async fn complete(index: usize, run: &Run, transaction: &mut dyn Transaction) -> Result<(), Error> {
    let request = CteRequest { position: usize::MAX, hint: None, demand: usize::MAX };
    loop {
        advance(index, request, run, &mut Reader::Direct(transaction)).await?;
        match &run.statement_ctes().runs[index].lock().await.progress {
            Progress::Done => return Ok(()),
            Progress::Failed(error) => return Err(error.clone()),
            _ => {}
        }
    }
}

pub(crate) struct WithState {
    runs: Vec<Mutex<CteRun>>,
    input: SelectStream,
}

/// The CTEs of a [`With`] while its input is pulled.
pub(crate) struct LocalCtes<'a> {
    ctes: &'a [Cte],
    runs: &'a [Mutex<CteRun>],
    outer: Frame<'a>,
}

impl LocalCtes<'_> {
    fn frame(&self) -> Frame<'_> {
        let mut frame = self.outer;
        frame.ctes = Some(self);
        frame
    }
}

impl WithState {
    pub(crate) fn new(plan: &With, input: SelectStream, run: &Run) -> WithState {
        WithState { runs: new_runs(&plan.ctes, run.spool_space()), input }
    }

    pub(crate) async fn next(
        &mut self,
        plan: &With,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
        demand: usize,
    ) -> Result<Option<Vec<Row>>, Error> {
        let scope = LocalCtes { ctes: &plan.ctes, runs: &self.runs, outer: *frame };
        self.input.pull(&plan.input, &scope.frame(), reader, demand).await
    }
}

/// Computes the CTE's next batch unless its spool can already serve the request, and returns the CTE's run.
async fn advance_for_request<'a>(
    id: CteId,
    request: CteRequest,
    frame: &'a Frame<'a>,
    reader: &mut Reader<'_>,
) -> Result<&'a Mutex<CteRun>, Error> {
    if let CteId::Statement(index) = id {
        let run = &frame.statement_ctes().runs[index];
        if !run.lock().await.can_serve(request) {
            reader.advance_cte(index, request, frame).await?;
        }
        return Ok(run);
    }
    let (scope, index) = std::iter::successors(frame.ctes, |scope| scope.outer.ctes)
        .find_map(|scope| Some((scope, scope.ctes.iter().position(|cte| cte.header.id == id)?)))
        .ok_or_else(|| Error::internal("a CTE was read outside its query"))?;
    scope.runs[index].lock().await.advance(&scope.ctes[index], request, &scope.frame(), reader).await;
    Ok(&scope.runs[index])
}

/// The state of one reference to a CTE.
pub(crate) struct CteReader {
    position: usize,
    hint: Option<u64>,
    is_done: bool,
}

impl CteReader {
    pub(crate) fn new(hint: Option<u64>) -> CteReader {
        CteReader { position: 0, hint, is_done: false }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.is_done
    }

    pub(crate) fn next<'a, 'r: 'a>(
        &'a mut self,
        scan: &'a CteScan,
        frame: &'a Frame<'a>,
        reader: &'a mut Reader<'r>,
        demand: usize,
    ) -> BoxFuture<'a, Result<Option<Vec<Row>>, Error>> {
        async move {
            let request = CteRequest { position: self.position, hint: self.hint, demand };
            let run = advance_for_request(scan.header.id, request, frame, reader).await?;
            let rows = self.read(scan, &*run.lock().await)?;
            if self.position / BATCH_ROWS > request.position / BATCH_ROWS {
                yield_now().await;
            }
            Ok((!rows.is_empty()).then_some(rows))
        }
        .boxed()
    }

    fn read(&mut self, scan: &CteScan, run: &CteRun) -> Result<Vec<Row>, Error> {
        check_interrupt()?;
        let rows = run.spool.read(self.position)?;
        if let ([], Progress::Failed(error)) = (&*rows, &run.progress) {
            return Err(error.clone());
        }
        let numbered = rows.iter().zip(self.position as i64..);
        self.position += rows.len();
        self.is_done = self.position == run.spool.len() && matches!(run.progress, Progress::Done);
        let value = |row: &Row, number, column: usize| row.get(column).cloned().unwrap_or(Value::Int64(number));
        Ok(numbered
            .map(|(row, number)| scan.columns().iter().map(|column| value(row, number, *column)).collect())
            .collect())
    }
}
