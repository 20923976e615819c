//! Running plans against a transaction.
//!
//! [`Run`] is what one execution of a plan owns: the session's context, parameters, and what was worked out first. Streams keep their own
//! place and are pulled with the transaction handed in each time, so that a half-read result holds no borrow. Rows come
//! in batches. Operators that hold rows [spill] them beyond their work memory.

mod aggregate;
mod bitmap;
mod blocking;
mod change_capture;
mod children;
pub mod context;
pub mod copy;
mod create_as;
mod cte;
mod cursor_rows;
pub(crate) mod ddl;
pub(crate) mod ddl_scope;
pub(crate) mod deferred;
pub(crate) mod evaluate;
mod exclusion;
mod frame;
mod index_build;
mod index_reader;
mod input_spool;
mod integrity;
mod key_index;
pub(crate) mod locking;
mod merge;
mod old_rows;
mod operator;
pub(crate) mod orphans;
mod partition_writer;
mod parts;
mod profile;
mod pushdown;
mod reader;
mod referenced_partitions;
mod referential_actions;
pub(crate) mod repair;
pub(crate) mod roles;
pub(crate) mod routines;
mod row_limits;
mod row_writer;
mod select;
mod source;
pub(crate) mod spill;
pub(crate) mod statement;
mod statement_end;
mod table_owner;
mod tracing;
mod triggers;
mod upsert;
pub(crate) mod verify;
mod waits;
mod window;
mod write;

use std::sync::Arc;

pub use crate::cancel::check_interrupt;
pub use context::StatementContext;
pub use frame::Frame;
pub use index_build::Build;
pub use merge::merge;
pub use operator::Materialized;
pub use orphans::OrphanReport;
pub use parts::run_parts;
pub use profile::{Meter, Profile, explain_analyze};
pub use reader::{Batcher, Reader};
pub use row_limits::ROW_BYTES_MAX;
pub use select::SelectStream;
pub use statement_end::StatementEnd;
pub use verify::IndexReport;
pub use write::{Written, change, insert};

use self::spill::SpoolSpace;
use crate::error::{Error, SqlState};
use crate::logical::expression::{ExecParam, Scope};
use crate::physical::statement::{Body, PlannedInitPlan};
use crate::plan::Plan;
use crate::storage::{Database, Transaction};
use crate::value::{Array, Row, Value, row_memory};

/// Rows of one batch at most.
pub const BATCH_ROWS: usize = 1024;
/// A batch ends with the row that makes it this large.
const BATCH_BYTES: usize = 4 << 20;

/// One execution of a plan.
pub struct Run {
    /// The plan.
    pub plan: Arc<Plan>,
    /// The session and the statement.
    pub context: StatementContext,
    /// Values of the parameters, of the plan's types.
    pub parameters: Vec<Value>,
    /// What was worked out first.
    pub init_plan_results: Vec<ExecParam>,
    /// Bytes that each stage may hold.
    pub work_memory: usize,
    /// Whether it can be left to the commit to find keys that are taken: that is part of the statement, and is repeated if it loses.
    pub commits: bool,
    /// The CTEs, and the inputs of correlated plans, that are read once and kept.
    pub materialized: Materialized,
    /// Set by EXPLAIN ANALYZE.
    pub profile: Option<Profile>,
}

impl Run {
    /// An execution inside another statement, whose context it continues.
    fn within(plan: Arc<Plan>, context: StatementContext, parameters: Vec<Value>) -> Run {
        Run {
            plan,
            parameters,
            init_plan_results: Vec::new(),
            work_memory: context.session_state.work_memory,
            commits: false,
            materialized: Materialized::default(),
            profile: None,
            context,
        }
    }

    /// Hides from this execution whatever routines write from now on.
    pub(crate) fn ensure_read_point(&mut self, transaction: &mut dyn Transaction) {
        let nesting = &mut self.context.nesting;
        if nesting.read_point.is_none() && !nesting.has_no_tables {
            nesting.read_point = Some(self.context.session_state.routines.read_point(&self.plan, transaction));
        }
    }

    /// Whether it must go through [`run_parts`], which checks constraints only after its mark is dropped.
    fn has_parts(&self) -> bool {
        let Plan { shared_storage, effects, body, .. } = &*self.plan;
        shared_storage.is_some() || (effects.calls_routines && effects.writers > 0 && !matches!(body, Body::CopyIn(_)))
    }

    /// What expressions are evaluated with.
    pub fn scope(&self) -> Scope<'_> {
        Scope {
            context: &self.context,
            parameters: &self.parameters,
            init_plan_results: &self.init_plan_results,
            arguments: &[],
        }
    }

    /// The bytes that an operator may hold before it spills, unless it can borrow more.
    fn spill_threshold(&self) -> usize {
        self.context.settings.work_memory().map_or(self.work_memory, |bytes| bytes.min(self.work_memory))
    }

    fn spool_space(&self) -> &Arc<SpoolSpace> {
        let scratch = &self.context.session_state.scratch;
        self.materialized.space.get_or_init(|| SpoolSpace::new(scratch.clone(), self.spill_threshold()))
    }

    /// Limits an intermediate result that cannot spill.
    ///
    /// # Errors
    /// 53200.
    pub fn check_memory(&self, held: usize) -> Result<(), Error> {
        if held <= self.work_memory {
            return Ok(());
        }
        let detail = format!("The statement holds more than {} bytes of rows that cannot spill.", self.work_memory);
        Err(Error::new(SqlState::OUT_OF_MEMORY, "out of memory")
            .with_detail(detail)
            .with_hint("Select fewer rows or columns."))
    }

    /// Works out the prerequisites, in order. What is wrong with the data there is said by whatever reads the slot, if anything does.
    ///
    /// # Errors
    /// What reading reports; 53200; 57014.
    pub async fn run_init_plans(
        &mut self,
        database: &dyn Database,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let plan = self.plan.clone();
        for init_plan in &plan.init_plans {
            let slot = self.init_plan_result(init_plan, database, transaction).await?;
            self.init_plan_results.push(slot);
        }
        Ok(())
    }

    async fn init_plan_result(
        &self,
        init_plan: &PlannedInitPlan,
        database: &dyn Database,
        transaction: &mut dyn Transaction,
    ) -> Result<ExecParam, Error> {
        match self.run_init_plan(init_plan, database, transaction).await {
            result if matches!(init_plan, PlannedInitPlan::Timed(_)) => result,
            Err(error) if matches!(error.code.class(), "21" | "22") => Ok(ExecParam::Failed(error)),
            result => result,
        }
    }

    async fn run_init_plan(
        &self,
        init_plan: &PlannedInitPlan,
        database: &dyn Database,
        transaction: &mut dyn Transaction,
    ) -> Result<ExecParam, Error> {
        Ok(ExecParam::Value(match init_plan {
            PlannedInitPlan::Scalar(select) => {
                let mut rows = self.collect(select, transaction, 2).await?;
                if rows.len() > 1 {
                    let message = "more than one row returned by a subquery used as an expression";
                    return Err(Error::new(SqlState::CARDINALITY_VIOLATION, message));
                }
                rows.pop().and_then(|mut row| row.pop()).unwrap_or(Value::Null)
            }
            PlannedInitPlan::Timed(calling) => return evaluate::init_plan_result(calling, self, transaction).await,
            PlannedInitPlan::Unused => {
                let named =
                    self.context.nesting.relations.iter().find(|(slot, _)| *slot == self.init_plan_results.len());
                return Ok(named.map_or(ExecParam::Value(Value::Null), |(_, rows)| ExecParam::Rows(rows.clone())));
            }
            PlannedInitPlan::Part(_) => return Err(Error::internal("a data-modifying CTE was run as a subquery")),
            PlannedInitPlan::List(select, element) => {
                let rows = self.collect(select, transaction, usize::MAX).await?;
                let values = rows.into_iter().filter_map(|mut row| row.pop()).collect();
                Value::Array(Arc::new(Array::new(element.clone(), values)))
            }
            PlannedInitPlan::Exists(select) => Value::Bool(!self.collect(select, transaction, 1).await?.is_empty()),
            PlannedInitPlan::TxidCurrent => Value::Int64(transaction.txid_current().await?),
            PlannedInitPlan::TxidStatus(id) => match evaluate::values(&[id], &[], self, transaction).await?[0].as_i64()
            {
                Some(id) => Value::from(database.txid_status(id).await?),
                None => Value::Null,
            },
        }))
    }

    /// The first `most` rows of a query.
    async fn collect(
        &self,
        select: &crate::physical::select::SelectPlan,
        transaction: &mut dyn Transaction,
        most: usize,
    ) -> Result<Vec<Row>, Error> {
        let (frame, mut reader) = (Frame::new(self), Reader::Direct(transaction));
        let mut stream = SelectStream::start(select, &frame, (most < usize::MAX).then_some(most as u64))?;
        let mut rows = Vec::new();
        let mut held = 0;
        while rows.len() < most {
            let Some(batch) = stream.pull(select, &frame, &mut reader, most - rows.len()).await? else { break };
            held += memory(&batch);
            self.check_memory(held)?;
            rows.extend(batch);
        }
        rows.truncate(most);
        Ok(rows)
    }
}

/// About how many bytes rows hold.
pub fn memory(rows: &[Row]) -> usize {
    rows.iter().map(|row| row_memory(row)).sum()
}

/// Whether nothing tells two values apart. Equal ones may still differ, as 1.0 and 1.00 do, or a `citext` in its case.
fn is_identical(a: &Value, b: &Value) -> bool {
    use Value::{Bool, Bytes, Int16, Int32, Int64, Null, Text, Uuid};
    let is_exact = matches!(a, Null | Bool(_) | Int16(_) | Int32(_) | Int64(_) | Text(_) | Bytes(_) | Uuid(_));
    a == b && (is_exact || postcard::to_allocvec(a) == postcard::to_allocvec(b))
}
