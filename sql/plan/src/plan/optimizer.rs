//! The optimizer: from bound queries to physical plans.
//!
//! ```text
//! bound query → logical plan (lower) → rules (rewrite) → cheapest physical plan (search, join_order, subplans)
//! ```
//!
//! A query over one table usually needs only an access path and skips the logical plan. Statistics influence only
//! the choice between plans that return the same rows.

mod calls;
mod composite_keys;
mod ctes;
mod join_graph;
mod join_order;
mod logical;
mod lower;
mod partitions;
mod physical;
mod policies;
mod rewrite;
mod search;
mod shared_groups;
mod subplans;
mod system_tables;

use std::collections::{HashMap, HashSet};

use logical::{ColumnInfo, Id, LogicalSubquery};

use super::Body;
use super::access::conjuncts;
use super::binder::{Binder, Prerequisite};
use super::choice::Order;
use super::cte::CteId;
use super::estimate::{Estimate, Estimates};
use super::expression::Expr;
use super::select::{SelectPlan, Source, conjunction};
use super::write::InsertSource;
use crate::error::Error;

/// An input that is expected to take more memory is not materialized where there is a good alternative.
const HELD_BYTES_MAX: f64 = 8e6;
/// The values assumed for a LIMIT and an OFFSET that are parameters.
const UNKNOWN_LIMIT: f64 = 50.0;

/// Plans the queries of one statement.
pub(super) struct Optimizer<'b, 'a> {
    binder: &'b mut Binder<'a>,
    /// By column id.
    columns: Vec<ColumnInfo>,
    subqueries: Vec<LogicalSubquery>,
    ctes: HashMap<CteId, ctes::PlannedCte>,
    /// The column behind each argument.
    arguments: Vec<usize>,
    /// The last number given to a plan, a subplan or a materialization.
    last_id: usize,
    /// The alternatives costed so far.
    effort: usize,
    /// The deepest nesting of `Materialize` operators in the input that is being planned for one.
    materialize_depth: usize,
    /// The ids of the leaf partitions that a scan was planned for.
    pub(super) scanned_partitions: HashSet<u32>,
}

impl<'b, 'a> Optimizer<'b, 'a> {
    pub(super) fn new(binder: &'b mut Binder<'a>) -> Optimizer<'b, 'a> {
        let (columns, subqueries, arguments) = (Vec::new(), Vec::new(), Vec::new());
        Optimizer {
            binder,
            columns,
            subqueries,
            arguments,
            ctes: HashMap::new(),
            last_id: 0,
            effort: 0,
            materialize_depth: 0,
            scanned_partitions: HashSet::new(),
        }
    }

    /// Replaces every bound query of a statement with its physical plan.
    pub(super) fn statement(&mut self, body: &mut Body) -> Result<(), Error> {
        self.statement_ctes()?;
        let mut prerequisites = std::mem::take(&mut self.binder.prerequisites);
        for mut prerequisite in &mut prerequisites {
            while let Prerequisite::Calling(calling) = prerequisite {
                prerequisite = &mut calling.prerequisite;
            }
            match prerequisite {
                Prerequisite::Exists(plan) => self.query(plan, Some(1.0))?,
                Prerequisite::Scalar(plan) | Prerequisite::List(plan, _) => {
                    self.query(plan, None)?;
                }
                Prerequisite::Part(part) => self.body(&mut part.body)?,
                Prerequisite::Unused
                | Prerequisite::Calling(_)
                | Prerequisite::TxidCurrent
                | Prerequisite::TxidStatus(_) => {}
            }
        }
        self.binder.prerequisites = prerequisites;
        self.body(body)?;
        if let (Body::Select(plan), false) = (body, self.binder.has_parts()) {
            let mut prerequisites = std::mem::take(&mut self.binder.prerequisites);
            let init_plans = prerequisites.iter_mut().filter_map(|prerequisite| match prerequisite {
                Prerequisite::Scalar(plan) | Prerequisite::List(plan, _) | Prerequisite::Exists(plan) => {
                    Some(&mut **plan)
                }
                _ => None,
            });
            let mut ctes = std::mem::take(&mut self.binder.ctes);
            self.share_groups(init_plans.chain(ctes.iter_mut().map(|cte| &mut cte.plan)).chain([plan]).collect());
            (self.binder.prerequisites, self.binder.ctes) = (prerequisites, ctes);
        }
        Ok(())
    }

    fn body(&mut self, body: &mut Body) -> Result<(), Error> {
        match body {
            Body::Insert(insert) => self.row_checks(&mut insert.checks, &insert.target.table)?,
            Body::Change(change) => self.row_checks(&mut change.checks, &change.target.table)?,
            Body::Merge(merge) => self.row_checks(&mut merge.checks, &merge.target.table)?,
            _ => {}
        }
        match body {
            Body::Select(plan) => self.query(plan, None),
            Body::CopyOut(plan, _) => self.query(plan, None),
            Body::Insert(insert) => {
                if let Some(upsert) = &mut insert.upsert {
                    let is_one_row = matches!(&insert.source, InsertSource::Rows(rows) if rows.count() == 1);
                    self.upsert(upsert, &insert.target.table, is_one_row)?;
                    insert.leaf_upserts.iter_mut().for_each(|leaf| leaf.computed.clone_from(&upsert.computed));
                }
                match &mut insert.source {
                    InsertSource::Query(plan, _) => self.query(plan, None),
                    InsertSource::Rows(_) => Ok(()),
                }
            }
            Body::Change(change) => change.found_by.as_mut().map_or(Ok(()), |plan| self.query(plan, None)),
            Body::Merge(merge) => self.query(&mut merge.rows, None),
            Body::CopyIn(_) | Body::Explain(_) | Body::Utility(_) => Ok(()),
        }
    }

    /// Optimizes an uncorrelated query of which `goal` rows are expected to be read.
    fn query(&mut self, plan: &mut SelectPlan, goal: Option<f64>) -> Result<(), Error> {
        let locks = matches!(&plan.source, Source::Table(access) if access.lock.is_some());
        if is_simple(plan) && (locks || !self.stages_call(plan)) {
            return self.simple_query(plan, goal);
        }
        self.searched_query(plan, goal).map(drop)
    }

    /// Replaces a bound query with its cheapest plan, and returns the result columns.
    fn searched_query(&mut self, plan: &mut SelectPlan, goal: Option<f64>) -> Result<Vec<Id>, Error> {
        let (rel, output) = self.lower_query(plan, &mut lower::Scopes::default())?;
        let physical = self.plan_branch(&logical::Branch { rel, output }, goal, None)?;
        *plan = SelectPlan { columns: plan.columns.clone(), ..physical.plan };
        Ok(physical.layout)
    }

    /// Chooses the access path of a query whose stages stay as they are.
    fn simple_query(&mut self, plan: &mut SelectPlan, goal: Option<f64>) -> Result<(), Error> {
        if calls::project_after_lock(plan) {
            return self.searched_query(plan, goal).map(drop);
        }
        if self.stages_call(plan) || matches!(&plan.source, Source::Table(access) if access.policies_need_subplans()) {
            calls::lock_after_calls(plan);
        }
        let goal = limit_goal(plan.limit.as_ref(), plan.offset.as_ref(), goal);
        let is_plain = plan.grouping.is_none() && !plan.distinct;
        let source = match &mut plan.source {
            Source::Table(access) => {
                let mut filter = conjuncts(plan.filter.take());
                filter.splice(0..0, access.take_policies());
                let keys = if is_plain { &plan.order_by[..] } else { &[] };
                let order = Order { keys, output: &plan.output, goal: goal.filter(|_| is_plain) };
                let estimate = self.binder.choose_access(access, &mut filter, order);
                if access.ordered {
                    plan.order_by.clear();
                    plan.output.truncate(plan.columns.len());
                    plan.hidden.clear();
                }
                if goal.is_some() && is_plain && plan.order_by.is_empty() {
                    access.limit_reading(&filter);
                }
                plan.filter = conjunction(filter);
                estimate
            }
            Source::Locked(locked) => {
                self.query(&mut locked.rows, goal)?;
                locked.rows.estimates.result
            }
            Source::Virtual(table, wanted) => self.system_estimate(*table, wanted, plan.filter.as_ref()),
            Source::Cte(scan) => self.cte_scan(scan),
            other => physical::source_estimate(other),
        };
        let mut result = match &plan.grouping {
            Some(grouping) if grouping.keys.is_empty() => source.blocking(source.rows * physical::ROW, 1.0),
            Some(_) => source.blocking(source.rows * physical::HASH_BUILD, source.rows.min(200.0)),
            None if plan.streams() => source,
            None => source.blocking(source.sort_cost(goal), source.rows),
        };
        if plan.limit.is_some() {
            result = Estimate { rows: result.rows.min(goal.unwrap_or(0.0)), total: result.cost_of(goal), ..result };
        }
        plan.estimates = Estimates { id: self.next_id(), source, result };
        Ok(())
    }

    fn next_id(&mut self) -> usize {
        self.last_id += 1;
        self.last_id
    }
}

/// Whether a query has no better plan than its own stages over the best access path.
fn is_simple(plan: &SelectPlan) -> bool {
    let postpones_output = || !plan.streams() && !plan.distinct && plan.output.iter().any(Expr::is_volatile);
    match &plan.source {
        Source::Subquery(..) | Source::Relational(_) => false,
        Source::Locked(_) | Source::Operator(_) => true,
        Source::Table(access) if access.table.is_partitioned() => false,
        Source::Table(access) if access.lock.is_some() => true,
        // The columns that policies add would move the row's key.
        Source::Table(access)
            if access.policies_need_subplans() || (access.with_key && !access.policies.is_empty()) =>
        {
            false
        }
        Source::Table(_) => {
            let may_stop_early = plan.limit.is_some() && !plan.streams();
            let is_extreme = plan.grouping.as_ref().is_some_and(|grouping| {
                grouping.keys.is_empty() && grouping.aggregates.iter().any(rewrite::is_extreme)
            });
            !(may_stop_early || is_extreme || postpones_output())
        }
        _ => !postpones_output(),
    }
}

/// The number of rows that a LIMIT and OFFSET read from their input, if `goal` of their own rows are read.
fn limit_goal(limit: Option<&Expr>, offset: Option<&Expr>, goal: Option<f64>) -> Option<f64> {
    let count = |expr: &Expr| match expr {
        Expr::Constant(value) => value.as_i64().map(|count| count.max(0) as f64),
        _ => Some(UNKNOWN_LIMIT),
    };
    let rows = limit.and_then(count).into_iter().chain(goal).reduce(f64::min)?;
    Some(rows + offset.and_then(count).unwrap_or(0.0))
}

/// Runs a recursive step with enough stack: plans are as deep as their queries.
fn deeper<T>(step: impl FnOnce() -> T) -> T {
    stacker::maybe_grow(256 << 10, 2 << 20, step)
}
