//! One execution of a plan: its context, parameters and shared intermediate results.

use std::sync::Arc;

use super::operator::Materialized;
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::profile::Profile;
use crate::exec::spill::SpoolSpace;
use crate::logical::expression::{ExecParam, Scope};
use crate::physical::statement::Body;
use crate::plan::Plan;
use crate::storage::Transaction;
use crate::value::Value;

/// One execution of a plan.
pub struct Run {
    /// The plan.
    pub plan: Arc<Plan>,
    /// The session and the statement.
    pub context: StatementContext,
    /// Values of the parameters, of the plan's types.
    pub parameters: Vec<Value>,
    /// The results of the plan's init plans, in order.
    pub init_plan_results: Vec<ExecParam>,
    /// The memory limit of each stage, in bytes.
    pub work_memory: usize,
    /// Whether the statement includes its commit, and is retried if that fails. Duplicate keys can then be left for the
    /// commit to find.
    pub commits: bool,
    /// The CTEs, and the inputs of correlated plans, that are read once and kept.
    pub materialized: Materialized,
    /// Set by EXPLAIN ANALYZE.
    pub profile: Option<Profile>,
}

impl Run {
    /// Creates an execution that is nested in another statement and uses its `context`.
    pub(crate) fn within(plan: Arc<Plan>, context: StatementContext, parameters: Vec<Value>) -> Run {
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

    /// Sets the execution's read point, if it has none yet. A read point marks the transaction's own writes so far, so
    /// that this execution does not see what routines write later.
    pub(crate) fn ensure_read_point(&mut self, transaction: &mut dyn Transaction) {
        let nesting = &mut self.context.nesting;
        if nesting.read_point.is_none() && !nesting.has_no_tables {
            nesting.read_point = Some(self.context.session_state.routines.read_point(&self.plan, transaction));
        }
    }

    /// Whether the plan must go through [`run_parts`](crate::exec::dml::parts::run_parts). That function hides the
    /// statement's own writes while its parts (the main statement and any data-modifying CTEs) run, and makes them
    /// visible before it checks constraints.
    pub(crate) fn has_parts(&self) -> bool {
        let Plan { shared_storage, effects, body, .. } = &*self.plan;
        shared_storage.is_some() || (effects.calls_routines && effects.writers > 0 && !matches!(body, Body::CopyIn(_)))
    }

    /// The scope in which the plan's expressions are evaluated.
    pub fn scope(&self) -> Scope<'_> {
        Scope {
            context: &self.context,
            parameters: &self.parameters,
            init_plan_results: &self.init_plan_results,
            arguments: &[],
        }
    }

    /// The bytes that an operator may hold before it spills, unless it can borrow more.
    pub(crate) fn spill_threshold(&self) -> usize {
        self.context.settings.work_memory().map_or(self.work_memory, |bytes| bytes.min(self.work_memory))
    }

    /// The most bytes of an intermediate result that need not spill.
    pub(crate) fn work_memory(&self) -> usize {
        self.work_memory
    }

    pub(crate) fn spool_space(&self) -> &Arc<SpoolSpace> {
        let scratch = &self.context.session_state.scratch;
        self.materialized.space.get_or_init(|| SpoolSpace::new(scratch.clone(), self.spill_threshold()))
    }

    /// Limits an intermediate result that cannot spill.
    ///
    /// # Errors
    /// 53200 (out of memory) if `held` exceeds the work memory.
    pub fn check_memory(&self, held: usize) -> Result<(), Error> {
        if held <= self.work_memory {
            return Ok(());
        }
        let detail = format!("The statement holds more than {} bytes of rows that cannot spill.", self.work_memory);
        Err(Error::new(SqlState::OUT_OF_MEMORY, "out of memory")
            .with_detail(detail)
            .with_hint("Select fewer rows or columns."))
    }
}
