//! Joins that let others run.
//!
//! A join goes through one batch of the side that it probes with in one go, and gives nothing back before it has met all that belongs to it on the side
//! that it holds: with a million rows there, and a condition that none fulfils, for seconds or minutes. Meanwhile neither a cancel request nor a timeout
//! would be seen, and a thread would be held up that all sessions share.
//!
//! So a query goes on in threads of the engine's own once one of its joins holds more than a batch of rows, or has taken long for one. Its session only
//! waits, and is there for cancel requests. What has been cancelled ends with the batch that it is at, or sooner
//! ([`Shared::ended`](crate::expression::Shared::ended)).

use std::fmt;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::Result as EngineResult;
use datafusion::common::config::ConfigOptions;
use datafusion::common::internal_err;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec, SortMergeJoinExec};
use datafusion::physical_plan::stream::{RecordBatchReceiverStream, RecordBatchStreamAdapter};
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, EmptyRecordBatchStream, ExecutionPlan, ExecutionPlanProperties as _, PlanProperties,
};
use futures::{Stream, StreamExt as _, stream};
use quorate_sql::session::CancelHandle;
use tokio::runtime::{self, Handle, Runtime};
use tokio::time::Instant;

use crate::BATCH_ROWS;

/// What a join may take for one batch, and a query without a pause. Waiting for a slow client counts, too: then it does not matter where the query runs.
const SLOW: Duration = Duration::from_millis(10);

/// Rows of the first portion that a join probes with. Each later one has [`STEP`] times as many, up to a batch.
const FIRST: usize = 16;

const STEP: usize = 4;

/// As many queries can be in the middle of a long batch without others having to wait. The system shares the processors out among them.
const THREADS: usize = 32;

/// The rule. It comes last: no other one needs to know of this.
#[derive(Debug, Default)]
pub struct PaceOfJoins {
    threads: Arc<Threads>,
}

impl PhysicalOptimizerRule for PaceOfJoins {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> EngineResult<Arc<dyn ExecutionPlan>> {
        let (long, mut joins, mut tasks) = (Arc::<AtomicBool>::default(), false, false);
        let change = |plan: Arc<dyn ExecutionPlan>| {
            tasks |= plan.output_partitioning().partition_count() > 1;
            let is_join = plan.is::<HashJoinExec>()
                || plan.is::<NestedLoopJoinExec>()
                || plan.is::<SortMergeJoinExec>()
                || plan.is::<CrossJoinExec>();
            if !is_join {
                return Ok(Transformed::no(plan));
            }
            joins = true;
            // The left side is held. Joins that sort hold neither, but are among several partitions.
            let sides = plan.children().into_iter().zip([Place::Held, Place::Probed]);
            let sides =
                sides.map(|(side, place)| paced(side.clone(), Pace::Watched { place, long: long.clone() })).collect();
            let join = replace_children_if_necessary(plan.clone(), sides)?;
            Ok(Transformed::yes(paced(join, Pace::Watched { place: Place::Joined, long: long.clone() })))
        };
        let plan = plan.transform_up(change)?.data;
        if !joins {
            return Ok(plan);
        }
        // Several partitions are worked out by tasks, which cannot be moved any more once they have started.
        long.store(tasks, Ordering::Relaxed);
        Ok(paced(plan, Pace::Query { long, threads: self.threads.clone() }))
    }

    fn name(&self) -> &'static str {
        "pace_of_joins"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// The rows of its input, in another rhythm or from another thread.
#[derive(Debug)]
struct Paced {
    input: Arc<dyn ExecutionPlan>,
    pace: Pace,
}

#[derive(Clone, Debug)]
enum Pace {
    /// What goes into a join or comes out of it. It says so when the join is `long`: [`watched`].
    Watched { place: Place, long: Arc<AtomicBool> },
    /// A whole query, which is moved to other threads once one of its joins is `long`.
    Query { long: Arc<AtomicBool>, threads: Arc<Threads> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Held,
    Probed,
    Joined,
}

fn paced(input: Arc<dyn ExecutionPlan>, pace: Pace) -> Arc<dyn ExecutionPlan> {
    Arc::new(Paced { input, pace })
}

impl DisplayAs for Paced {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Paced: {:?}", self.pace)
    }
}

impl ExecutionPlan for Paced {
    fn name(&self) -> &'static str {
        "Paced"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn maintains_input_order(&self) -> Vec<bool> {
        vec![true]
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> EngineResult<TreeNodeRecursion>,
    ) -> EngineResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> EngineResult<Arc<dyn ExecutionPlan>> {
        match children.pop() {
            Some(input) if children.is_empty() => Ok(paced(input, self.pace.clone())),
            _ => internal_err!("what is paced is one plan"),
        }
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> EngineResult<SendableRecordBatchStream> {
        let _entered = match &self.pace {
            Pace::Query { long, threads } if long.load(Ordering::Relaxed) => Some(threads.handle()?.enter()),
            _ => None,
        };
        let input = self.input.execute(partition, context)?;
        let schema = input.schema();
        Ok(match &self.pace {
            Pace::Watched { place, long } => {
                Box::pin(RecordBatchStreamAdapter::new(schema, watched(input, *place, long.clone())))
            }
            Pace::Query { long, threads } => {
                let (long, threads) = (long.clone(), threads.clone());
                let movable = Movable { rows: input, moved: false, long, threads, dropped: CancelHandle::default() };
                Box::pin(RecordBatchStreamAdapter::new(schema, movable))
            }
        })
    }
}

/// What is known of the rows at one place.
struct Watch<S> {
    input: S,
    rest: Option<RecordBatch>,
    /// Rows of the next portion, at most.
    portion: usize,
    rows: usize,
    /// When the last portion was handed on.
    handed: Option<Instant>,
    paused: Instant,
    long: Arc<AtomicBool>,
}

/// The rows of `input`. The join is `long` if it holds more than a batch of them, or if whoever gets them needs more than [`SLOW`] for a portion. Before it
/// goes on, its query can be moved or cancelled.
fn watched<S>(input: S, place: Place, long: Arc<AtomicBool>) -> impl Stream<Item = EngineResult<RecordBatch>>
where
    S: Stream<Item = EngineResult<RecordBatch>> + Unpin,
{
    let portion = if place == Place::Probed { FIRST } else { usize::MAX };
    let watch = Watch { input, rest: None, portion, rows: 0, handed: None, paused: Instant::now(), long };
    stream::try_unfold(watch, move |mut watch| async move {
        if watch.handed.is_some_and(|handed| handed.elapsed() > SLOW) {
            watch.long.store(true, Ordering::Relaxed);
        }
        if watch.paused.elapsed() > SLOW {
            tokio::task::yield_now().await;
            watch.paused = Instant::now();
        }
        let batch = match watch.rest.take() {
            Some(rest) => rest,
            None => match watch.input.next().await.transpose()? {
                Some(batch) => batch,
                None => return Ok(None),
            },
        };
        quorate_budget::check().map_err(|exhausted| crate::error::to_engine(exhausted.into()))?;
        watch.rows += batch.num_rows();
        if place == Place::Held && watch.rows > BATCH_ROWS && !watch.long.swap(true, Ordering::Relaxed) {
            tokio::task::yield_now().await;
        }
        let portion = batch.slice(0, batch.num_rows().min(watch.portion));
        if portion.num_rows() < batch.num_rows() {
            watch.rest = Some(batch.slice(portion.num_rows(), batch.num_rows() - portion.num_rows()));
        }
        if place == Place::Probed {
            watch.portion = (watch.portion * STEP).min(BATCH_ROWS);
        }
        watch.handed = Some(Instant::now());
        Ok(Some((portion, watch)))
    })
}

/// The rows of a query, worked out by whoever asks for them until a join is long.
struct Movable {
    rows: SendableRecordBatchStream,
    moved: bool,
    long: Arc<AtomicBool>,
    threads: Arc<Threads>,
    /// Ends a long step of the other threads.
    dropped: CancelHandle,
}

impl Drop for Movable {
    fn drop(&mut self) {
        self.dropped.cancel();
    }
}

impl Stream for Movable {
    type Item = EngineResult<RecordBatch>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if !self.moved && self.long.load(Ordering::Relaxed) {
                let nothing = Box::pin(EmptyRecordBatchStream::new(self.rows.schema()));
                let rows = std::mem::replace(&mut self.rows, nothing);
                self.rows = self.threads.run(rows, self.dropped.clone())?;
                self.moved = true;
            }
            let polled = self.rows.poll_next_unpin(context);
            if polled.is_ready() || self.moved || !self.long.load(Ordering::Relaxed) {
                return polled;
            }
        }
    }
}

/// The threads for queries with long joins, started for the first of them.
#[derive(Debug, Default)]
struct Threads(OnceLock<Runtime>);

impl Threads {
    fn handle(&self) -> EngineResult<&Handle> {
        if let Some(runtime) = self.0.get() {
            return Ok(runtime.handle());
        }
        let runtime = runtime::Builder::new_multi_thread()
            .worker_threads(THREADS)
            .thread_name("joins")
            .thread_stack_size(quorate_sql::parse::depth::THREAD_STACK)
            .on_thread_start(quorate_budget::lower_priority)
            .enable_all()
            .build()?;
        // Another query may have been quicker.
        if let Err(unneeded) = self.0.set(runtime) {
            unneeded.shutdown_background();
        }
        self.handle()
    }

    /// The same rows, worked out by these threads. To drop them ends the work.
    fn run(
        &self,
        mut rows: SendableRecordBatchStream,
        dropped: CancelHandle,
    ) -> EngineResult<SendableRecordBatchStream> {
        let mut receiver = RecordBatchReceiverStream::builder(rows.schema(), 1);
        let output = receiver.tx();
        let work = async move {
            while let Some(batch) = rows.next().await {
                let failed = batch.is_err();
                if failed {
                    // Its memory is free when the error is seen: the query may begin anew.
                    rows = Box::pin(EmptyRecordBatchStream::new(rows.schema()));
                }
                // As an item, an error cannot come before the rows before it.
                if output.send(batch).await.is_err() {
                    break;
                }
            }
            Ok(())
        };
        receiver.spawn_on(quorate_budget::Charge::current().drive(dropped.heed(work)), self.handle()?);
        Ok(receiver.build())
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use datafusion::arrow::array::{AsArray as _, Int64Array};
    use datafusion::arrow::datatypes::Int64Type;

    use super::*;

    /// Gives a join ten batches of 512 rows, for each portion of which it takes as long as this. Gives the sizes of the portions, and how many it had when its
    /// query could first be moved, if it could.
    async fn taken(place: Place, cost: Duration) -> (Vec<usize>, Option<usize>) {
        let batch = |n: i64| {
            let values = Int64Array::from_iter_values(n * 512..(n + 1) * 512);
            Ok(RecordBatch::try_from_iter([("n", Arc::new(values) as _)]).expect("one column"))
        };
        let long = Arc::<AtomicBool>::default();
        let mut rows = Box::pin(watched(stream::iter((0..10).map(batch)), place, long.clone()));
        let (mut sizes, mut seen, mut moved) = (Vec::new(), Vec::new(), None);
        loop {
            match futures::poll!(rows.next()) {
                Poll::Pending if long.load(Ordering::Relaxed) => moved = moved.or(Some(sizes.len())),
                Poll::Pending => {}
                Poll::Ready(None) => break,
                Poll::Ready(Some(portion)) => {
                    let portion = portion.expect("the input does not fail");
                    seen.extend_from_slice(portion.column(0).as_primitive::<Int64Type>().values());
                    sizes.push(portion.num_rows());
                    tokio::time::advance(cost).await;
                }
            }
        }
        assert_eq!(seen, (0..5120).collect::<Vec<_>>(), "all rows in their order");
        (sizes, moved)
    }

    #[tokio::test(start_paused = true)]
    async fn a_join_is_long_when_it_holds_many_rows_or_takes_long_for_a_few() {
        let (quick, slow) = (Duration::from_millis(1), Duration::from_millis(11));
        let (sizes, moved) = taken(Place::Probed, quick).await;
        assert_eq!((&sizes[..6], moved), (&[16, 64, 256, 176, 512, 512][..], None));
        assert_eq!(taken(Place::Probed, slow).await.1, Some(1));
        assert_eq!(taken(Place::Held, quick).await, (vec![512; 10], Some(2)));
        assert_eq!(taken(Place::Joined, quick).await, (vec![512; 10], None));
        assert_eq!(taken(Place::Joined, slow).await, (vec![512; 10], Some(1)));
    }
}
