//! The rows of a query under way, and the way from its leaves to the transaction.
//!
//! The engine's operators pull their leaves from wherever they run; the transaction is at hand only while the session pulls the query. So a leaf asks for
//! its next rows through a channel, and [`Rows::next`] answers between two steps of the engine.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::record_batch::{RecordBatch, RecordBatchOptions};
use datafusion::common::DataFusionError;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use futures::StreamExt as _;
use parking_lot::Mutex;
use quorate_budget::Charge;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::exec::relational::RowSource;
use quorate_sql::exec::{Frame, Reader, SelectStream};
use quorate_sql::plan::select::SelectPlan;
use quorate_sql::types::Type;
use quorate_sql::value::Row;
use tokio::sync::{mpsc, oneshot};

use crate::States;
use crate::column::{ColumnBuilder, ColumnReader};
use crate::error::{from_engine, to_engine};
use crate::expression::Shared;
use crate::width::Width;

/// A leaf that wants more rows.
pub struct Request {
    /// Which reading of a leaf; a leaf may be read several times, also at once.
    scan: u64,
    leaf: usize,
    /// How many batches are wanted.
    batches: usize,
    schema: SchemaRef,
    types: Arc<[Type]>,
    reply: oneshot::Sender<Answer>,
}

/// The next rows of a leaf.
struct Answer {
    batches: Vec<RecordBatch>,
    /// Whether there are no more, and why. An error belongs behind the rows before it: a LIMIT may need no more than these.
    end: Option<Result<(), Error>>,
}

/// Batches of one answer, at most. To ask may be to wake another thread, and takes a good part of the time that a join needs for a batch.
const BATCHES: usize = 4;

/// A leaf, as the engine sees it.
pub struct Leaf {
    number: usize,
    schema: SchemaRef,
    types: Arc<[Type]>,
    requests: mpsc::UnboundedSender<Request>,
    scans: Arc<AtomicU64>,
}

impl Leaf {
    /// The leaf with this number, which asks through `requests`.
    pub fn new(
        number: usize,
        schema: SchemaRef,
        types: Vec<Type>,
        requests: mpsc::UnboundedSender<Request>,
        scans: Arc<AtomicU64>,
    ) -> Leaf {
        Leaf { number, schema, types: types.into(), requests, scans }
    }
}

impl fmt::Debug for Leaf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leaf").field("number", &self.number).finish_non_exhaustive()
    }
}

impl PartitionStream for Leaf {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let scan = self.scans.fetch_add(1, Ordering::Relaxed);
        let reading = Reading {
            scan,
            leaf: self.number,
            requests: self.requests.clone(),
            schema: self.schema.clone(),
            types: self.types.clone(),
            ready: Vec::new().into_iter(),
            end: None,
            wanted: 1,
        };
        let batches = futures::stream::try_unfold(reading, |mut reading| async move {
            Ok(reading.next().await?.map(|batch| (batch, reading)))
        });
        Box::pin(RecordBatchStreamAdapter::new(self.schema.clone(), batches))
    }
}

/// One reading of a leaf, on the side of the engine.
struct Reading {
    scan: u64,
    leaf: usize,
    requests: mpsc::UnboundedSender<Request>,
    schema: SchemaRef,
    types: Arc<[Type]>,
    /// Batches of the last answer.
    ready: std::vec::IntoIter<RecordBatch>,
    end: Option<Result<(), Error>>,
    /// Batches to ask for next. The first answers are short, since a LIMIT may need no more.
    wanted: usize,
}

impl Reading {
    async fn next(&mut self) -> Result<Option<RecordBatch>, DataFusionError> {
        loop {
            if let Some(batch) = self.ready.next() {
                return Ok(Some(batch));
            }
            if let Some(end) = self.end.take() {
                return end.map(|()| None).map_err(to_engine);
            }
            let (reply, replied) = oneshot::channel();
            let gone = || DataFusionError::Execution("the query has ended".to_owned());
            let (schema, types) = (self.schema.clone(), self.types.clone());
            let request = Request { scan: self.scan, leaf: self.leaf, batches: self.wanted, schema, types, reply };
            self.requests.send(request).map_err(|_| gone())?;
            let answer = replied.await.map_err(|_| gone())?;
            (self.ready, self.end) = (answer.batches.into_iter(), answer.end);
            self.wanted = (self.wanted * 2).min(BATCHES);
        }
    }
}

fn batch(rows: &[Row], types: &[Type], schema: SchemaRef, width: &Width) -> Result<RecordBatch, Error> {
    let mut columns = Vec::with_capacity(types.len());
    for (n, ty) in types.iter().enumerate() {
        let mut column = ColumnBuilder::new(ty, rows.len());
        for row in rows {
            width.admit(&row[n])?;
            column.push(&row[n])?;
        }
        columns.push(column.finish());
    }
    let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
    RecordBatch::try_new_with_options(schema, columns, &options).map_err(|error| Error::internal(error.to_string()))
}

/// One attempt of a query.
struct Begun {
    plan: Arc<dyn ExecutionPlan>,
    /// Of its batches.
    rows: usize,
    steps: u64,
    /// Bytes on disk that its session's account has been told of.
    spilled: usize,
    account: Charge,
}

impl Begun {
    /// Between two looks at the disk, which go through the whole plan.
    const STEPS: u64 = 64;

    fn charge_for_disk(&mut self) {
        fn spilled(plan: &Arc<dyn ExecutionPlan>) -> usize {
            let own = plan.metrics().and_then(|metrics| metrics.spilled_bytes()).unwrap_or(0);
            own + plan.children().into_iter().map(spilled).sum::<usize>()
        }
        let now = spilled(&self.plan);
        self.account.add_spilled(now.saturating_sub(std::mem::replace(&mut self.spilled, now)) as u64);
    }
}

impl Drop for Begun {
    fn drop(&mut self) {
        self.charge_for_disk();
    }
}

/// A query under way.
pub struct Rows {
    states: States,
    plan: LogicalPlan,
    begun: Option<Begun>,
    /// Whether it sorts for its joins.
    frugal: bool,
    /// Never locked: there to make what may only be moved between threads something that may also be seen from them.
    stream: Mutex<Option<SendableRecordBatchStream>>,
    types: Vec<Type>,
    shared: Arc<Shared>,
    leaves: Vec<SelectPlan>,
    requests: mpsc::UnboundedReceiver<Request>,
    /// Readings under way.
    scans: HashMap<u64, SelectStream>,
}

impl Rows {
    /// A query at its beginning: its plan, the types of its columns, what its expressions share, and its leaves.
    pub fn new(
        states: States,
        plan: LogicalPlan,
        types: Vec<Type>,
        shared: Arc<Shared>,
        leaves: Vec<SelectPlan>,
        requests: mpsc::UnboundedReceiver<Request>,
    ) -> Rows {
        let stream = Mutex::new(None);
        let scans = HashMap::new();
        Rows { states, plan, begun: None, frugal: false, stream, types, shared, leaves, requests, scans }
    }

    async fn begin(&mut self) -> Result<(), Error> {
        let mut state = if self.frugal { self.states.frugal.clone() } else { self.states.quick.clone() };
        let rows = self.shared.width.rows();
        if rows < crate::BATCH_ROWS {
            let config = Arc::make_mut(&mut state).config_mut();
            *config = config.clone().with_batch_size(rows);
        }
        let plan = state.create_physical_plan(&self.plan).await.map_err(from_engine)?;
        let stream = datafusion::physical_plan::execute_stream(plan.clone(), state.task_ctx());
        *self.stream.get_mut() = Some(stream.map_err(from_engine)?);
        self.begun = Some(Begun { plan, rows, steps: 0, spilled: 0, account: Charge::current() });
        Ok(())
    }

    /// Begins anew with smaller batches or with joins that sort, if memory did not suffice and nobody has seen a row. Whether it does.
    fn again(&mut self, error: &Error) -> bool {
        let is_narrower = self.begun.as_ref().is_some_and(|begun| self.shared.width.rows() < begun.rows);
        if (self.frugal && !is_narrower) || self.shared.width.is_settled() || error.code != SqlState::OUT_OF_MEMORY {
            return false;
        }
        *self.stream.get_mut() = None;
        // Nobody waits for what the former attempt has asked for.
        while self.requests.try_recv().is_ok() {}
        self.scans.clear();
        (self.begun, self.frugal) = (None, self.frugal || !is_narrower);
        true
    }

    async fn serve(&mut self, request: Request, run: &Frame<'_>, reader: &mut Reader<'_>) {
        let mut answer = Answer { batches: Vec::with_capacity(request.batches), end: None };
        if let Err(error) = self.read(&request, &mut answer, run, reader).await {
            answer.end = Some(Err(error));
        }
        // Nobody waits any more if a LIMIT above is satisfied.
        drop(request.reply.send(answer));
    }

    async fn read(
        &mut self,
        request: &Request,
        answer: &mut Answer,
        run: &Frame<'_>,
        reader: &mut Reader<'_>,
    ) -> Result<(), Error> {
        let leaf = &self.leaves[request.leaf];
        let mut stream = match self.scans.remove(&request.scan) {
            Some(stream) => stream,
            None => SelectStream::start(leaf, run, None)?,
        };
        while answer.batches.len() < request.batches {
            let Some(rows) = stream.pull(leaf, run, reader, usize::MAX).await? else {
                answer.end = Some(Ok(()));
                return Ok(());
            };
            // Here the rows are freed by the thread that made them.
            let width = &self.shared.width;
            for rows in rows.chunks(if width.rows() < crate::BATCH_ROWS { width.rows() } else { usize::MAX }) {
                answer.batches.push(batch(rows, &request.types, request.schema.clone(), width)?);
            }
        }
        self.scans.insert(request.scan, stream);
        Ok(())
    }

    fn rows(&self, batch: &RecordBatch) -> Result<Vec<Row>, Error> {
        let columns = batch
            .columns()
            .iter()
            .zip(&self.types)
            .map(|(array, ty)| ColumnReader::new(array.clone(), ty))
            .collect::<Result<Vec<_>, _>>()?;
        let row = |row| {
            quorate_budget::check()?;
            columns.iter().map(|column| column.value(row)).collect()
        };
        (0..batch.num_rows()).map(row).collect()
    }
}

impl Drop for Rows {
    fn drop(&mut self) {
        self.shared.ended.store(true, Ordering::Relaxed);
    }
}

#[async_trait]
impl RowSource for Rows {
    async fn next(&mut self, run: &Frame<'_>, reader: &mut Reader<'_>) -> Result<Option<Vec<Row>>, Error> {
        match &mut self.begun {
            None => self.begin().await?,
            Some(begun) => {
                begun.steps += 1;
                if begun.steps.is_multiple_of(Begun::STEPS) {
                    begun.charge_for_disk();
                }
            }
        }
        let Some(stream) = self.stream.get_mut() else { return Ok(None) };
        enum Step {
            Rows(Option<Result<RecordBatch, DataFusionError>>),
            Wanted(Request),
        }
        let step = tokio::select! {
            biased;
            Some(request) = self.requests.recv() => Step::Wanted(request),
            batch = stream.next() => Step::Rows(batch),
        };
        match step {
            Step::Wanted(request) => {
                self.serve(request, run, reader).await;
                Ok(Some(Vec::new()))
            }
            Step::Rows(Some(Ok(batch))) => {
                if batch.num_rows() > 0 {
                    self.shared.width.settle();
                }
                Ok(Some(self.rows(&batch)?))
            }
            Step::Rows(Some(Err(error))) => {
                let error = from_engine(error);
                if self.again(&error) { Ok(Some(Vec::new())) } else { Err(error) }
            }
            Step::Rows(None) => {
                *self.stream.get_mut() = None;
                self.begun.iter_mut().for_each(Begun::charge_for_disk);
                Ok(None)
            }
        }
    }
}
