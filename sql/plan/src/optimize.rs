//! The optimizer: from bound statements to physical plans.
//!
//! ```text
//! bound query → algebra (lower) → rules (rewrite) → cheapest physical plan (search, join_order, subplans)
//! ```
//!
//! A query over one table usually needs only an access path and skips the algebra. Statistics influence only the choice
//! between plans that return the same rows.

pub(crate) mod access_paths;
pub(crate) mod parameter_conditions;
pub(crate) mod selectivity;
pub(crate) mod statements;

mod build;
mod calls;
mod composite_keys;
mod ctes;
mod equal_values;
mod implied;
mod index_selectivity;
mod instants;
mod join_graph;
mod join_order;
mod key_path;
mod late_values;
mod locking_subqueries;
mod lower;
mod merge_append;
mod partitions;
mod policies;
mod rel;
mod rewrite;
mod search;
mod shared_groups;
mod simplify;
mod subplans;
mod system_tables;
mod unused;
mod window_limits;

use std::collections::{HashMap, HashSet};

use access_paths::{Order, UsedStatistics};
use build::{HASH_BUILD, ROW, source_estimate};
use rel::{Branch, ColumnInfo, Id, LogicalSubquery};

use crate::bind::binder::Binder;
use crate::error::Error;
use crate::logical::assumptions::{self, Assumption};
use crate::logical::conditions::{conjunction, conjuncts};
use crate::logical::cte::CteId;
use crate::logical::expression::Expr;
use crate::logical::query::{BoundQuery, BoundSource, TableToLock};
use crate::physical::access::Access;
use crate::physical::estimate::{Estimate, Estimates};
use crate::physical::select::{LockedRows, LockedTable, SelectPlan, Source};
use crate::value::Value;

/// An input that is expected to take more memory is not materialized where there is a good alternative.
const MATERIALIZE_BYTES_MAX: f64 = 8e6;
/// The value assumed for a LIMIT or an OFFSET that is not known.
const UNKNOWN_LIMIT: f64 = 50.0;

/// Plans the queries of one statement.
pub(crate) struct Optimizer<'b, 'a> {
    /// For the catalog and the session, and to bind the expressions of indexes and partition keys.
    binder: &'b Binder<'a>,
    /// By column id.
    columns: Vec<ColumnInfo>,
    subqueries: Vec<LogicalSubquery>,
    ctes: HashMap<CteId, ctes::PlannedCte>,
    /// The column of each argument.
    arguments: Vec<usize>,
    /// The last number given to a plan, a subplan or a materialization.
    last_id: usize,
    /// The alternatives costed so far.
    operators_planned: usize,
    /// The deepest nesting of `Materialize` operators in the input that is being planned for one.
    materialize_depth: usize,
    /// See [`PlanInputs::avoids_global_indexes`](crate::planner::PlanInputs::avoids_global_indexes).
    pub(crate) avoids_global_indexes: bool,
    /// The ids of the leaf partitions that a scan was planned for.
    pub(crate) scanned_partitions: HashSet<u32>,
    /// The statistics that the plan was chosen with.
    pub(crate) used_statistics: Vec<UsedStatistics>,
    /// The check of a new row, or RETURNING, has a correlated subquery that may read the table which is written.
    pub(crate) checks_read_target: bool,
}

impl<'b, 'a> Optimizer<'b, 'a> {
    pub(crate) fn new(binder: &'b Binder<'a>) -> Optimizer<'b, 'a> {
        let (columns, subqueries, arguments) = (Vec::new(), Vec::new(), Vec::new());
        Optimizer {
            avoids_global_indexes: false,
            binder,
            columns,
            subqueries,
            arguments,
            ctes: HashMap::new(),
            last_id: 0,
            operators_planned: 0,
            materialize_depth: 0,
            scanned_partitions: HashSet::new(),
            used_statistics: Vec::new(),
            checks_read_target: false,
        }
    }

    /// Optimizes an uncorrelated query of which `goal` rows are expected to be read.
    fn query(&mut self, query: BoundQuery, goal: Option<f64>) -> Result<SelectPlan, Error> {
        let locks = matches!(&query.source, BoundSource::Table(scan) if scan.lock.is_some());
        if is_simple(&query) && (locks || !self.stages_must_await(&query)) {
            return self.simple_query(query, goal);
        }
        Ok(self.search_query(&query, goal)?.0)
    }

    /// The cheapest plan of a query, and its result columns.
    fn search_query(&mut self, query: &BoundQuery, goal: Option<f64>) -> Result<(SelectPlan, Vec<Id>), Error> {
        let (rel, output) = self.lower_query(query, &mut lower::Scopes::default())?;
        let mut branch = Branch { rel, output };
        self.remove_unused(&mut branch);
        let physical = self.plan_branch(&branch, goal, None)?;
        Ok((SelectPlan { columns: query.columns.clone(), ..physical.plan }, physical.layout))
    }

    /// Chooses the access path of a query whose stages stay as they are.
    fn simple_query(&mut self, mut query: BoundQuery, goal: Option<f64>) -> Result<SelectPlan, Error> {
        if calls::project_after_lock(&mut query) {
            return Ok(self.search_query(&query, goal)?.0);
        }
        if self.stages_must_await(&query)
            || matches!(&query.source, BoundSource::Table(it) if it.policies_need_subplans())
        {
            calls::lock_after_calls(&mut query);
        }
        let BoundQuery { mut source, mut filter, grouping, output, columns, hidden, distinct, order_by, limit, offset } =
            query;
        let goal = limit_goal(limit.as_ref(), offset.as_ref(), goal);
        if let BoundSource::Table(scan) = &mut source {
            filter = conjunction(scan.take_policies().into_iter().chain(conjuncts(filter)).collect());
        }
        let (source, estimates) = (self.simple_source(source, goal)?, Estimates::default());
        let mut plan = SelectPlan {
            source,
            filter,
            grouping,
            output,
            columns,
            hidden,
            distinct,
            order_by,
            limit,
            offset,
            estimates,
        };
        let source = self.complete_source(&mut plan, goal);
        let mut result = match &plan.grouping {
            Some(grouping) if grouping.keys.is_empty() => source.blocking(source.rows * ROW, 1.0),
            Some(_) => source.blocking(source.rows * HASH_BUILD, source.rows.min(200.0)),
            None if plan.is_streaming() => source,
            None => source.blocking(source.sort_cost(goal), source.rows),
        };
        if plan.limit.is_some() {
            result = Estimate { rows: result.rows.min(goal.unwrap_or(0.0)), total: result.cost_of(goal), ..result };
        }
        plan.estimates = Estimates { id: self.next_id(), source, result };
        Ok(plan)
    }

    /// The physical form of a source that needs no search. A table starts with a full scan.
    fn simple_source(&mut self, source: BoundSource, goal: Option<f64>) -> Result<Source, Error> {
        Ok(match source {
            BoundSource::OneRow => Source::OneRow,
            BoundSource::Values(rows) => Source::Values(rows),
            BoundSource::Series(series) => Source::Series(series),
            BoundSource::Unnest(array, element) => Source::Unnest(array, element),
            BoundSource::Table(scan) => Source::Table(Box::new(Access::of_scan(*scan))),
            BoundSource::InitPlanRows(init_plan_id) => Source::InitPlanRows(init_plan_id),
            BoundSource::Cte(scan) => Source::Cte(scan),
            BoundSource::Virtual(table, wanted) => Source::Virtual(table, wanted),
            BoundSource::Locked(locks) => {
                let table = |TableToLock { table, lock, ordinal }| LockedTable {
                    access: Access::whole_rows(table),
                    lock,
                    ordinal,
                };
                let (rows, tables) = (self.query(locks.rows, goal)?, locks.tables.into_iter().map(table).collect());
                Source::Locked(Box::new(LockedRows { rows, tables, recheck: locks.recheck, with_keys: false }))
            }
            BoundSource::Subquery(..) | BoundSource::Relational(_) => {
                return Err(Error::internal("a query over another query was planned without a search"));
            }
        })
    }

    /// Estimates the source of a simple query. A table gets its access path, which may take over the filter and the
    /// order.
    fn complete_source(&mut self, plan: &mut SelectPlan, goal: Option<f64>) -> Estimate {
        let is_plain = plan.grouping.is_none() && !plan.distinct;
        match &mut plan.source {
            Source::Table(access) => {
                let mut filter = conjuncts(plan.filter.take());
                let keys = if is_plain { &plan.order_by[..] } else { &[] };
                let order = Order { keys, output: &plan.output, goal: goal.filter(|_| is_plain) };
                let estimate = self.choose_access(access, &mut filter, order);
                if access.ordered {
                    plan.order_by.clear();
                    plan.output.truncate(plan.columns.len());
                    plan.hidden.clear();
                }
                if goal.is_some() && is_plain && plan.order_by.is_empty() {
                    access.apply_limit(&filter);
                }
                plan.filter = conjunction(filter);
                estimate
            }
            Source::Locked(locked) => locked.rows.estimates.result,
            Source::Virtual(table, wanted) => self.system_estimate(*table, wanted, plan.filter.as_ref()),
            Source::Cte(scan) => self.cte_scan(scan),
            other => source_estimate(other),
        }
    }

    fn next_id(&mut self) -> usize {
        self.last_id += 1;
        self.last_id
    }
}

/// Whether a query has no better plan than its own stages over the best access path.
fn is_simple(plan: &BoundQuery) -> bool {
    let postpones_output = || !plan.is_streaming() && !plan.distinct && plan.output.iter().any(Expr::is_volatile);
    match &plan.source {
        BoundSource::Subquery(..) | BoundSource::Relational(_) => false,
        BoundSource::Locked(_) => true,
        BoundSource::Table(access) if access.table.is_partitioned() => false,
        BoundSource::Table(access) if access.lock.is_some() => true,
        // The columns that policies add would move the row's key.
        BoundSource::Table(access)
            if access.policies_need_subplans() || (access.with_key && !access.policies.is_empty()) =>
        {
            false
        }
        BoundSource::Table(_) => {
            let may_stop_early = plan.limit.is_some() && !plan.is_streaming();
            let is_extreme = plan.grouping.as_ref().is_some_and(|grouping| {
                grouping.keys.is_empty() && grouping.aggregates.iter().any(rewrite::is_min_max)
            });
            !(may_stop_early || is_extreme || postpones_output())
        }
        _ => !postpones_output(),
    }
}

/// The number of rows that a LIMIT and OFFSET read from their input, if `goal` of their own rows are read.
fn limit_goal(limit: Option<&Expr>, offset: Option<&Expr>, goal: Option<f64>) -> Option<f64> {
    if !limit.into_iter().chain(offset).any(Expr::has_parameters) {
        return goal_for_values(limit, offset, goal, &[]);
    }
    let values = assumptions::values();
    let values = values.as_deref().unwrap_or_default();
    assumptions::record(format!("limit {limit:?} offset {offset:?}"), || {
        let (limit, offset) = (limit.cloned(), offset.cloned());
        let rows = move |values: &[Value]| {
            goal_for_values(limit.as_ref(), offset.as_ref(), None, values).unwrap_or(f64::INFINITY)
        };
        let assumed = rows(values);
        Assumption::Estimate { assumed, floor: 1.0, measure: Box::new(move |scope| rows(scope.parameters)) }
    });
    goal_for_values(limit, offset, goal, values)
}

/// As [`limit_goal`], for these values of the parameters. A generic plan has none.
fn goal_for_values(limit: Option<&Expr>, offset: Option<&Expr>, goal: Option<f64>, values: &[Value]) -> Option<f64> {
    let count = |expr| row_count(expr, values);
    let rows = limit.and_then(count).into_iter().chain(goal).reduce(f64::min)?;
    Some(rows + offset.and_then(count).unwrap_or(0.0))
}

/// The expected value of a LIMIT or an OFFSET; `None` for NULL.
fn row_count(expr: &Expr, values: &[Value]) -> Option<f64> {
    let value = match expr {
        Expr::Constant(value) => value,
        Expr::Parameter(n) if *n < values.len() => &values[*n],
        Expr::Cast(cast) if cast.0.from.is_integer() => return row_count(&cast.1, values),
        _ => return Some(UNKNOWN_LIMIT),
    };
    value.as_i64().map(|count| count.max(0) as f64)
}

/// Runs a recursive step with enough stack: plans are as deep as their queries.
fn grow_stack<T>(step: impl FnOnce() -> T) -> T {
    stacker::maybe_grow(256 << 10, 2 << 20, step)
}
