//! The search for the cheapest physical plan of a logical operator.
//!
//! The search is top-down. Each operator passes to its input the columns it needs, how many rows it expects to read,
//! and which order would help, so ORDER BY and LIMIT reach the index that can serve them.

use super::access_paths::Order;
use super::build::{HASH_BUILD, HASH_PROBE, PhysicalPlan, ROUND_TRIP, ROW};
use super::rel::{Branch, Columns, Id, Key, LogicalGrouping, Rel, ids};
use super::rewrite::{is_table, substitute_small};
use super::{Optimizer, grow_stack, limit_goal};
use crate::error::Error;
use crate::logical::barrier::is_barrier;
use crate::logical::conditions::conjunction;
use crate::logical::expression::Expr;
use crate::logical::limits::{admit_copy, check_limits, session_memory};
use crate::logical::query::SortKey;
use crate::logical::relational::SetKind;
use crate::physical::access::{Access, Path};
use crate::physical::estimate::Estimate;
use crate::physical::operator::{self, Operator};
use crate::physical::select::{SelectPlan, Source};

/// After this many operators have been planned, each further one is planned in only one way. Nested queries would
/// otherwise take exponential time.
const SEARCH_BUDGET: usize = 10_000;
/// Guesses for which there are no statistics.
const ITERATIONS: f64 = 10.0;
const WORK_TABLE_ROWS: f64 = 10.0;
const ELEMENTS: f64 = 10.0;
const ROWS_PER_GROUP: f64 = 5.0;
/// From this many groups on, grouping in the order of a key is faster than one hash table, and needs no memory.
const MANY_GROUPS: f64 = 30_000.0;
/// Reading in that order may cost this many times as much.
const ORDERED_COST_MAX: f64 = 2.5;
/// The most rows that one key value may have. Larger groups would spill, which costs more than the order saves.
const CHUNK_ROWS_MAX: f64 = 50_000.0;

/// A sort key over column ids.
#[derive(Clone)]
pub(super) struct OrderKey {
    pub expr: Expr,
    pub descending: bool,
    pub nulls_first: bool,
}

/// The requirements of an operator on its input.
#[derive(Clone)]
pub(super) struct Requirements<'o> {
    /// May include columns that the input does not have.
    pub columns: Columns,
    /// The input must return its rows in this order without sorting them. With a `goal`, a prefix of it is enough.
    pub order: &'o [OrderKey],
    /// The number of rows that are expected to be read, if not all.
    pub goal: Option<f64>,
    /// The expected number of runs, if the plan is correlated or in a recursive step.
    pub loops: Option<f64>,
}

impl<'o> Requirements<'o> {
    /// The same, with more columns.
    pub(super) fn with_columns(&self, columns: impl IntoIterator<Item = Id>) -> Requirements<'o> {
        let mut required = self.clone();
        required.columns.extend(columns);
        required
    }

    /// All rows, in any order, with these columns.
    pub(super) fn all_rows(&self, columns: Columns) -> Requirements<'static> {
        Requirements { columns, order: &[], goal: None, loops: self.loops }
    }

    /// The runs of a plan that runs once for each of `rows` rows in each run of this one.
    pub(super) fn loops_for(&self, rows: f64) -> Option<f64> {
        Some((self.loops.unwrap_or(1.0) * rows).max(1.0))
    }

    fn is_satisfied_by(&self, ordered: usize) -> bool {
        ordered == self.order.len() || (ordered > 0 && self.goal.is_some())
    }
}

type Planned = Result<Option<PhysicalPlan>, Error>;

impl Optimizer<'_, '_> {
    pub(super) fn has_search_budget(&self) -> bool {
        self.operators_planned < SEARCH_BUDGET
    }

    pub(super) fn plan_unordered(&mut self, rel: &Rel, required: &Requirements<'_>) -> Result<PhysicalPlan, Error> {
        let required = Requirements { order: &[], ..required.clone() };
        self.plan(rel, &required)?.ok_or_else(|| Error::internal("a query has no plan"))
    }

    /// The cheapest plan that meets `required`; `None` if none has its order.
    pub(super) fn plan(&mut self, rel: &Rel, required: &Requirements<'_>) -> Planned {
        self.operators_planned += 1;
        check_limits()?;
        let before = session_memory();
        let planned = grow_stack(|| match self.materialized(rel, required)? {
            Some(materialized) => Ok(Some(materialized)),
            None => self.plan_operator(rel, required),
        })?;
        admit_copy(session_memory().saturating_sub(before))?;
        let planned = planned.map(|plan| PhysicalPlan { ordered: plan.ordered.min(required.order.len()), ..plan });
        Ok(planned
            .filter(|plan| required.is_satisfied_by(plan.ordered))
            .map(|plan| self.prune(plan, &required.columns)))
    }

    /// The longest prefix of `order` that depends on none but `columns`.
    pub(super) fn order_within<'o>(&self, order: &'o [OrderKey], columns: &Columns) -> &'o [OrderKey] {
        &order[..order.iter().take_while(|key| self.uses([&key.expr]).is_subset(columns)).count()]
    }

    pub(super) fn plan_operator(&mut self, rel: &Rel, required: &Requirements<'_>) -> Planned {
        let inner = required.with_columns(self.uses(rel.expressions()));
        match rel {
            Rel::Scan { access, columns, policies } if policies.is_empty() => {
                self.plan_table(access, columns, &[], required)
            }
            Rel::Scan { .. } => self.plan_filter(rel, rel, &[], required),
            Rel::Join { .. } => self.plan_join(rel, required),
            Rel::Filter { input, conditions } => self.plan_filter(rel, input, conditions, required),
            Rel::Map { input, values } => self.plan_map(input, values, required),
            Rel::Group { input, grouping } => self.plan_group(input, grouping, required),
            Rel::With { ctes, input } => self.plan_with(ctes, input, required),
            Rel::Sort { input, keys } => self.plan_sort(input, keys, required),
            Rel::Limit { input, limit, offset, .. }
                if !required.order.is_empty() && !is_sorted(input) && !is_barrier(limit.as_ref(), offset.as_ref()) =>
            {
                Ok(None)
            }
            Rel::Limit { input, limit, offset, ties } => {
                let goal =
                    limit_goal(limit.as_ref(), offset.as_ref(), required.goal).map(|it| it + self.tied_rows(ties));
                let below = Requirements { goal, ..required.with_columns(ties.iter().copied()) };
                let input = if limit.is_some() { self.plan_limited(input, &below) } else { self.plan(input, &below) };
                let Some(input) = input? else { return Ok(None) };
                let own_goal = limit_goal(limit.as_ref(), offset.as_ref(), None);
                let [limit, offset] = [limit, offset].map(|count| count.as_ref().map(|count| self.bind(count, &[])));
                let Some(limit) = limit.clone().filter(|_| !ties.is_empty()) else {
                    return Ok(Some(self.add_limit(input, limit, offset, own_goal)));
                };
                let rows = input.estimate().rows.min(own_goal.unwrap_or(f64::MAX));
                let estimate = Estimate { rows, total: input.estimate().cost_of(own_goal), ..input.estimate() };
                let keys = input.ordinals_of(ties.iter().copied());
                Ok(Some(self.over(input, Vec::new(), estimate, |input| {
                    Operator::LimitWithTies(operator::LimitWithTies { input, keys, limit, offset })
                })))
            }
            Rel::Unique { input, on } => {
                let goal = required.goal.map(|goal| goal * ROWS_PER_GROUP);
                let Some(input) =
                    self.plan(input, &Requirements { goal, ..required.with_columns(on.iter().copied()) })?
                else {
                    return Ok(None);
                };
                let estimate = Estimate { rows: input.estimate().rows / 2.0, ..input.estimate() };
                let keys = input.ordinals_of(on.iter().copied());
                Ok(Some(
                    self.over(input, Vec::new(), estimate, |input| Operator::Unique(operator::Unique { input, keys })),
                ))
            }
            Rel::ProjectSet { input, arrays } => {
                let order = self.order_within(required.order, &input.columns());
                let Some(input) = self.plan(input, &Requirements { order, ..inner })? else { return Ok(None) };
                let rows = input.estimate().rows * ELEMENTS;
                let estimate = Estimate { rows, total: input.estimate().total + rows * ROW, ..input.estimate() };
                let bound = arrays.iter().map(|(_, array)| self.bind(array, &input.layout)).collect();
                let expand = |input| Operator::ProjectSet(operator::ProjectSet { input, arrays: bound });
                Ok(Some(self.over(input, ids(arrays).collect(), estimate, expand)))
            }
            Rel::Set { kind: SetKind::Union, branches, columns, .. }
                if !required.order.is_empty() && !self.rel_is_volatile(rel) =>
            {
                self.plan_merge_append(branches, columns, required)
            }
            _ if !required.order.is_empty() => Ok(None),
            Rel::Leaf { plan, columns, is_volatile } => {
                let leaf = PhysicalPlan { plan: (**plan).clone(), layout: columns.clone(), ordered: 0, memory: 0.0 };
                Ok(Some(if *is_volatile { self.wrap(leaf) } else { leaf }))
            }
            Rel::Window { input, calls } => {
                let input = self.plan_unordered(input, &required.all_rows(inner.columns))?;
                let (estimate, memory) = (input.estimate(), self.bytes(&input));
                let estimate = estimate.blocking(estimate.sort_cost(None) * calls.len() as f64, estimate.rows);
                let mut bound: Vec<_> = calls.iter().map(|(_, call)| call.clone()).collect();
                for call in &mut bound {
                    call.expressions(&mut |expr| *expr = self.bind(expr, &input.layout));
                }
                let window = |input| Operator::Window(operator::Window { input, calls: bound });
                let output = self.over(input, ids(calls).collect(), estimate, window);
                Ok(Some(PhysicalPlan { memory: output.memory + memory, ..output }))
            }
            Rel::Set { kind, all, branches, columns } => {
                self.plan_set(*kind, *all, branches, columns, required).map(Some)
            }
            Rel::Recursive { first, step, all, table, columns } => {
                let first = self.plan_branch(first, None, required.loops)?;
                let step = self.plan_branch(step, None, required.loops_for(ITERATIONS))?;
                let estimate = Estimate {
                    rows: first.estimate().rows + ITERATIONS * step.estimate().rows,
                    total: first.estimate().total + ITERATIONS * (step.estimate().total + ROUND_TRIP),
                    ..first.estimate()
                };
                let (memory, work_table) = (first.memory + step.memory, self.argument(*table));
                let recursive = operator::Recursive { first: first.plan, step: step.plan, work_table, all: *all };
                Ok(Some(self.of_operator(Operator::Recursive(recursive), columns.clone(), estimate, memory)))
            }
            Rel::WorkTable { table, columns } => {
                let cte = self.local_cte_scan(*table, columns);
                Ok(Some(cte.unwrap_or_else(|| self.work_table(*table, columns.clone(), WORK_TABLE_ROWS))))
            }
        }
    }

    /// An operator that keeps the order and the columns of its one input, and adds the columns `added`.
    pub(super) fn over(
        &mut self,
        input: PhysicalPlan,
        added: Vec<Id>,
        estimate: Estimate,
        operator: impl FnOnce(SelectPlan) -> Operator,
    ) -> PhysicalPlan {
        let PhysicalPlan { plan, mut layout, ordered, memory } = input;
        layout.extend(added);
        PhysicalPlan { ordered, ..self.of_operator(operator(plan), layout, estimate, memory) }
    }

    fn work_table(&mut self, table: Id, columns: Vec<Id>, rows: f64) -> PhysicalPlan {
        let operator = Operator::WorkTable(self.argument(table));
        self.of_operator(operator, columns, Estimate { rows, startup: 0.0, total: rows * ROW }, 0.0)
    }

    /// A plan that returns exactly the output of `branch`.
    pub(super) fn plan_branch(
        &mut self,
        branch: &Branch,
        goal: Option<f64>,
        loops: Option<f64>,
    ) -> Result<PhysicalPlan, Error> {
        let required = Requirements { columns: branch.output.iter().copied().collect(), order: &[], goal, loops };
        let plan = self.plan_unordered(&branch.rel, &required)?;
        Ok(self.arrange(plan, &branch.output))
    }

    /// `conditions` have no subqueries. Any with a call only guides the choice of an index, and is not checked.
    pub(super) fn plan_scan(
        &mut self,
        access: &Access,
        columns: &[Id],
        conditions: &[Expr],
        required: &Requirements<'_>,
    ) -> Option<PhysicalPlan> {
        let order = self.order_within(required.order, &columns.iter().copied().collect());
        let used = &required.columns | &self.uses(conditions.iter().chain(order.iter().map(|key| &key.expr)));
        let positions = access.columns.iter().copied().chain([access.table.columns.len()]);
        let (layout, positions): (Vec<Id>, Vec<usize>) =
            columns.iter().copied().zip(positions).filter(|(id, _)| used.contains(id)).unzip();
        let mut access = access.clone().with_columns(positions);
        access.with_xmin = access.with_key && self.binder.reads_xmin;
        let mut filter: Vec<Expr> = conditions.iter().map(|condition| self.bind(condition, &layout)).collect();
        let output: Vec<Expr> = order.iter().map(|key| self.bind(&key.expr, &layout)).collect();
        let key = |(ordinal, key): (usize, &OrderKey)| SortKey {
            ordinal,
            descending: key.descending,
            nulls_first: key.nulls_first,
        };
        let keys: Vec<SortKey> = order.iter().enumerate().map(key).collect();

        let mut candidates =
            self.access_paths(&access, &filter, Order { keys: &keys, output: &output, goal: required.goal });
        candidates.retain(|candidate| required.is_satisfied_by(candidate.ordered));
        let cost = |estimate: Estimate, ordered: usize| {
            estimate.cost_of(self.goal_of_prefix(required, ordered, estimate.rows))
        };
        let best = candidates
            .into_iter()
            .min_by(|a, b| cost(a.estimate, a.ordered).total_cmp(&cost(b.estimate, b.ordered)))?;
        let (ordered, mut estimate) = (best.ordered, best.estimate);
        best.apply(&mut access, &mut filter);
        if required.goal.is_some() {
            access.apply_limit(&filter);
        }
        filter.retain(|condition| !condition.must_await());
        let fetches =
            matches!(&access.path, Path::Index(path) if !path.covering) || matches!(access.path, Path::Union(_));
        let waits = ROUND_TRIP * if fetches { 2.0 } else { 1.0 } / required.loops.unwrap_or(1.0);
        (estimate.startup, estimate.total) = (estimate.startup + waits, estimate.total + waits);
        let mut scan = self.of_source(Source::Table(Box::new(access)), layout, estimate, 0.0);
        scan.plan.filter = conjunction(filter);
        Some(PhysicalPlan { ordered, ..scan })
    }

    /// The rows to read for `required` from an input of `rows` rows that is sorted by only `ordered` keys: the last run
    /// of rows with equal keys must be read to its end.
    fn goal_of_prefix(&self, required: &Requirements<'_>, ordered: usize, rows: f64) -> Option<f64> {
        if ordered == required.order.len() {
            return required.goal;
        }
        required.goal.map(|goal| goal + self.run_length(&required.order[..ordered], rows))
    }

    /// The expected number of rows that are equal in the columns `ties`; none without such columns or statistics.
    fn tied_rows(&self, ties: &[Id]) -> f64 {
        let distributions = || ties.iter().map(|id| &self.columns[*id].distribution);
        let rows = distributions().filter_map(|column| column.table_rows()).fold(0.0, f64::max);
        rows / distributions().map(|column| column.distinct_values()).product::<f64>()
    }

    fn run_length(&self, keys: &[OrderKey], rows: f64) -> f64 {
        let columns = self.uses(keys.iter().map(|key| &key.expr));
        rows / columns.iter().map(|id| self.columns[*id].distribution.distinct_values()).product::<f64>()
    }

    fn plan_filter(&mut self, rel: &Rel, input: &Rel, conditions: &[Expr], required: &Requirements<'_>) -> Planned {
        let (early, late) = self.split_by_cost(conditions);
        let inner = required.with_columns(self.uses(&late));
        let planned = match input {
            Rel::Join { .. } => return self.plan_join(rel, required),
            Rel::Scan { access, columns, policies } if policies.iter().any(|it| self.has_subquery(it)) => {
                return self.plan_policy_subplans(access, columns, policies, conditions, required);
            }
            Rel::Scan { access, columns, policies } => {
                // An index on a call of an immutable routine can serve these.
                let indexable = late.iter().filter(|it| !self.has_subplan(it) && it.must_await() && !it.is_volatile());
                let conditions: Vec<Expr> = policies.iter().chain(&early).chain(indexable).cloned().collect();
                self.plan_table(access, columns, &conditions, &inner)?
            }
            // Not through `plan`, which could materialize the table before a lookup sees the conditions.
            _ if input.is_system_table() => self.plan_operator(input, &inner)?.map(|leaf| {
                let filtered = self.add_filter(leaf, &early);
                self.with_system_estimate(filtered)
            }),
            _ => {
                // HAVING often drops nearly all groups, so it is no reason to look for the first ones.
                let is_having = matches!(input, Rel::Group { .. }) && required.order.is_empty();
                let inner = Requirements {
                    goal: required.goal.filter(|_| !is_having).map(|goal| goal * 2.0),
                    ..inner.with_columns(self.uses(&early))
                };
                self.plan(input, &inner)?.map(|input| self.add_filter(input, &early))
            }
        };
        planned.map(|input| self.add_conditions(input, &late, required)).transpose()
    }

    /// The conditions to check before any subquery runs, and the rest.
    pub(super) fn split_by_cost(&self, conditions: &[Expr]) -> (Vec<Expr>, Vec<Expr>) {
        let has_subqueries = conditions.iter().any(|condition| self.has_subquery(condition));
        let is_late = |condition: &Expr| has_subqueries && (self.has_subquery(condition) || condition.is_volatile());
        conditions.iter().cloned().partition(|condition| !is_late(condition))
    }

    fn plan_map(&mut self, input: &Rel, values: &[(Id, Expr)], required: &Requirements<'_>) -> Planned {
        let has_effects = values.iter().any(|(_, it)| self.has_effects(it) || (it.is_volatile() && it.must_await()));
        // Routines and volatile functions may observe each other, as `currval` does `nextval`, so they keep their
        // order.
        let is_ordered = |value: &Expr| has_effects && self.is_volatile(value);
        let is_needed =
            |(id, value): &&(Id, Expr)| required.columns.contains(id) || value.is_volatile() || is_ordered(value);
        let (computed, plain): (Vec<_>, Vec<_>) = values
            .iter()
            .filter(is_needed)
            .cloned()
            .partition(|(_, value)| self.has_subquery(value) || is_ordered(value));
        let order = required
            .order
            .iter()
            .map_while(|key| Some(OrderKey { expr: substitute_small(&key.expr, values)?, ..*key }));
        let order: Vec<_> = order.take_while(|key| !self.has_subquery(&key.expr) && !key.expr.is_volatile()).collect();
        if !required.is_satisfied_by(order.len()) {
            return Ok(None);
        }
        let used = self.uses(computed.iter().chain(&plain).map(|(_, value)| value));
        let Some(input) = self.plan(input, &Requirements { order: &order, ..required.with_columns(used) })? else {
            return Ok(None);
        };
        let input = self.add_subplans(input, &computed, required)?;
        Ok(Some(self.add_columns(input, &plain)))
    }

    fn plan_group(&mut self, input: &Rel, grouping: &LogicalGrouping, required: &Requirements<'_>) -> Planned {
        let mut grouping = grouping.clone();
        grouping.aggregates.retain(|(id, call)| required.columns.contains(id) || call.parts().any(Expr::is_volatile));
        let arguments = grouping.aggregates.iter().flat_map(|(_, call)| call.parts());
        let whole = required.all_rows(self.uses(grouping.keys.iter().map(|(_, key)| key).chain(arguments)));
        if !required.order.is_empty() {
            let is_key = |key: &&OrderKey| matches!(key.expr, Expr::Column(id) if whole.columns.contains(&id));
            let order = &required.order[..required.order.iter().take_while(is_key).count()];
            if order.is_empty() || required.goal.is_none() || grouping.sets.is_some() {
                return Ok(None);
            }
            let goal = required.goal.map(|goal| goal * ROWS_PER_GROUP);
            let Some(input) = self.plan(input, &Requirements { order, goal, ..whole })? else { return Ok(None) };
            return Ok(Some(self.in_segments(input, order, |this, chunk| this.add_grouping(chunk, &grouping))));
        }
        // DISTINCT stops reading once it has the rows that a LIMIT wants, so a scan should start with a short page.
        let stops_early = grouping.is_distinct() && is_table(input);
        let goal = required.goal.filter(|_| stops_early).map(|goal| goal * ROWS_PER_GROUP);
        let all = self.plan_unordered(input, &Requirements { goal, ..whole.clone() })?;
        let extremes = self.plan_min_max(input, &grouping, &whole)?;
        let best = extremes.filter(|extremes| extremes.estimate().total <= all.estimate().total).unwrap_or(all);
        let unordered = best.estimate();
        let hashed = self.add_grouping(best, &grouping);
        if let Some(goal) = required.goal.filter(|_| !stops_early)
            && let Some(first) = self.plan_first_groups(input, &grouping, &whole, goal)?
            && first.estimate().cost_of(Some(goal)) < hashed.estimate().total
        {
            return Ok(Some(first));
        }
        if hashed.estimate().rows < MANY_GROUPS {
            return Ok(Some(hashed));
        }
        Ok(Some(self.plan_ordered_group(input, &grouping, &whole, unordered)?.unwrap_or(hashed)))
    }

    /// Plans the input of a LIMIT. A DISTINCT directly below it stops reading once it has enough rows, so it gains
    /// nothing from sorted rows, which a union may have to read whole.
    fn plan_limited(&mut self, rel: &Rel, required: &Requirements<'_>) -> Planned {
        match rel {
            Rel::Group { input, grouping }
                if grouping.is_distinct()
                    && required.order.is_empty()
                    && !is_table(input)
                    && (self.has_only_scans(input) || self.is_short_join(input, grouping, required.goal)) =>
            {
                let goal = required.goal.map(|goal| goal * ROWS_PER_GROUP);
                let rows = Requirements { goal, ..required.all_rows(ids(&grouping.keys).collect()) };
                let rows = self.plan_unordered(input, &rows)?;
                let distinct = self.add_grouping(rows, grouping);
                Ok(Some(self.prune(distinct, &required.columns)))
            }
            _ => self.plan(rel, required),
        }
    }

    /// Whether `rel` is a join whose first rows are expected to have `goal` distinct keys. If they do not, the lookups
    /// that suit the first rows run for all rows.
    fn is_short_join(&self, rel: &Rel, distinct: &LogicalGrouping, goal: Option<f64>) -> bool {
        let most_common = |id: Id| {
            let column = &self.columns[id].distribution;
            if column.statistics().is_some() {
                column.largest_fraction().max(1.0 / column.distinct_values())
            } else {
                1.0
            }
        };
        let repeats = ids(&distinct.keys).map(most_common).fold(1.0, f64::min);
        let mut below = rel;
        while let Rel::Filter { input, .. } | Rel::Map { input, .. } = below {
            below = input;
        }
        matches!(below, Rel::Join { .. })
            && goal.is_some_and(|goal| (goal - 1.0) * repeats <= 0.5)
            && !self.rel_is_volatile(rel)
    }

    /// Whether `rel` is a table, or passes on the rows of tables through unions and plain expressions.
    fn has_only_scans(&self, rel: &Rel) -> bool {
        let is_plain = || !rel.expressions().into_iter().any(|expr| self.has_subquery(expr) || expr.is_volatile());
        grow_stack(|| match rel {
            _ if is_table(rel) => true,
            Rel::Filter { input, .. } | Rel::Map { input, .. } => is_plain() && self.has_only_scans(input),
            Rel::Set { kind: SetKind::Union, branches, .. } => branches.iter().all(|it| self.has_only_scans(&it.rel)),
            _ => false,
        })
    }

    /// Groups `input` in the order of its most selective key, so that the first `goal` groups need only a part of it.
    fn plan_first_groups(
        &mut self,
        input: &Rel,
        grouping: &LogicalGrouping,
        whole: &Requirements<'_>,
        goal: f64,
    ) -> Planned {
        let is_possible = grouping.sets.is_none() && whole.loops.is_none() && self.has_search_budget();
        let values = |id: &Id| self.columns[*id].distribution.distinct_values();
        let columns = grouping.keys.iter().filter(|(id, key)| matches!(key, Expr::Column(column) if column == id));
        let best = columns.map(|(id, _)| *id).max_by(|a, b| values(a).total_cmp(&values(b)));
        let Some(id) = best.filter(|_| is_possible && !self.rel_is_volatile(input)) else { return Ok(None) };
        let order = &[OrderKey { expr: Expr::Column(id), descending: false, nulls_first: false }];
        let sorted = self.plan(input, &Requirements { order, goal: Some(goal * ROWS_PER_GROUP), ..whole.clone() })?;
        Ok(sorted.map(|sorted| self.in_segments(sorted, order, |this, chunk| this.add_grouping(chunk, grouping))))
    }

    /// Groups `input` in chunks, if reading it in the order of a key with many values costs little more.
    fn plan_ordered_group(
        &mut self,
        input: &Rel,
        grouping: &LogicalGrouping,
        whole: &Requirements<'_>,
        unordered: Estimate,
    ) -> Planned {
        if grouping.sets.is_some() || !self.has_search_budget() || self.rel_is_volatile(input) {
            return Ok(None);
        }
        for (_, key) in &grouping.keys {
            let Expr::Column(id) = key else { continue };
            let values = &self.columns[*id].distribution;
            if values.distinct_values() < MANY_GROUPS || values.largest_fraction() * unordered.rows > CHUNK_ROWS_MAX {
                continue;
            }
            let order = &[OrderKey { expr: key.clone(), descending: false, nulls_first: false }];
            let sorted = self.plan(input, &Requirements { order, ..whole.clone() })?;
            if let Some(sorted) = sorted.filter(|sorted| sorted.estimate().total <= unordered.total * ORDERED_COST_MAX)
            {
                return Ok(Some(self.in_segments(sorted, order, |this, chunk| this.add_grouping(chunk, grouping))));
            }
        }
        Ok(None)
    }

    /// If all aggregates are min or max: the rows of `input` that hold their results, each read first in its order.
    fn plan_min_max(&mut self, input: &Rel, grouping: &LogicalGrouping, whole: &Requirements<'_>) -> Planned {
        if !grouping.keys.is_empty() || grouping.sets.is_some() || !self.has_search_budget() {
            return Ok(None);
        }
        // Each aggregate gets its own plan of the input.
        if grouping.aggregates.len() > 1 && (input.has_ambiguous_ties() || self.rel_is_volatile(input)) {
            return Ok(None);
        }
        let layout: Vec<Id> = whole.columns.intersection(&input.columns()).copied().collect();
        let mut firsts = Vec::new();
        for (_, call) in &grouping.aggregates {
            let Some((candidates, key)) = self.min_max_input(input, call) else { return Ok(None) };
            let one = Some(Expr::Constant(crate::value::Value::Int64(1)));
            let first = if let (Rel::Set { kind: SetKind::Union, .. }, Expr::Column(column)) = (&candidates, &key.expr)
            {
                // A union has no order, but each of its branches gets the sort and the limit.
                let key = Key { column: *column, descending: key.descending, nulls_first: key.nulls_first };
                let first = self.limit(self.sort(candidates, vec![key]), one, None, Vec::new());
                self.plan_unordered(&first, whole)?
            } else {
                let required = Requirements { order: &[key], goal: Some(1.0), ..whole.clone() };
                let Some(sorted) = self.plan(&candidates, &required)? else { return Ok(None) };
                self.add_limit(sorted, one, None, Some(1.0))
            };
            firsts.push(self.arrange(first, &layout));
        }
        if firsts.len() <= 1 {
            return Ok(firsts.pop());
        }
        let total = firsts.iter().map(|first| first.estimate().total).sum();
        let estimate = Estimate { rows: firsts.len() as f64, total, ..firsts[0].estimate() };
        let memory = firsts.iter().map(|first| first.memory).sum();
        let append = Operator::Append(firsts.into_iter().map(|first| first.plan).collect());
        Ok(Some(self.of_operator(append, layout, estimate, memory)))
    }

    /// Applies `stage` to chunks of `input`, which is sorted by a prefix of `order`. All keys are columns.
    fn in_segments(
        &mut self,
        input: PhysicalPlan,
        order: &[OrderKey],
        stage: impl FnOnce(&mut Self, PhysicalPlan) -> PhysicalPlan,
    ) -> PhysicalPlan {
        let (order, before) = (&order[..input.ordered], input.estimate());
        let table = self.new_column("(chunk)", &crate::types::Type::Unknown);
        let chunk = self.work_table(table, input.layout.clone(), before.rows);
        let body = stage(self, chunk);
        let run = self.run_length(order, before.rows).min(before.rows);
        let total = before.total + body.estimate().total;
        let startup = Estimate { total, ..before }.cost_of(Some(run));
        let estimate = Estimate { rows: body.estimate().rows, startup, total };
        let keys = input.ordinals_of(self.uses(order.iter().map(|key| &key.expr)));
        let memory = input.memory + self.bytes(&input) * (run / before.rows.max(1.0)).clamp(1e-9, 1.0);
        let segments =
            operator::Segments { input: input.plan, keys, work_table: self.argument(table), body: body.plan };
        PhysicalPlan {
            ordered: order.len(),
            ..self.of_operator(Operator::Segments(segments), body.layout, estimate, memory)
        }
    }

    /// Completes the sort of `input`, which is sorted by a prefix of `order`. `keys` are the same as `order`.
    pub(super) fn sort_incrementally(&mut self, input: PhysicalPlan, order: &[OrderKey], keys: &[Key]) -> PhysicalPlan {
        self.in_segments(input, order, |this, chunk| this.add_sort(chunk, keys, Some(2.0)))
    }

    fn plan_sort(&mut self, input: &Rel, keys: &[Key], required: &Requirements<'_>) -> Planned {
        let matches = |(wanted, key): &(&OrderKey, &Key)| {
            matches!(wanted.expr, Expr::Column(id) if id == key.column)
                && (wanted.descending, wanted.nulls_first) == (key.descending, key.nulls_first)
        };
        let ordered = required.order.iter().zip(keys).take_while(matches).count();
        if !required.is_satisfied_by(ordered) {
            return Ok(None);
        }
        let columns = required.with_columns(keys.iter().map(|key| key.column)).columns;
        let unsorted = self.plan_unordered(input, &required.all_rows(columns.clone()))?;
        let mut best = self.add_sort(unsorted, keys, required.goal);
        let key = |key: &Key| OrderKey {
            expr: Expr::Column(key.column),
            descending: key.descending,
            nulls_first: key.nulls_first,
        };
        let order: Vec<OrderKey> = keys.iter().map(key).collect();
        if self.has_search_budget()
            && let Some(mut sorted) = self.plan(input, &Requirements { columns, order: &order, ..required.clone() })?
        {
            if sorted.ordered < keys.len() {
                sorted = self.sort_incrementally(sorted, &order, keys);
            }
            if sorted.estimate().cost_of(required.goal) <= best.estimate().total {
                best = sorted;
            }
        }
        Ok(Some(PhysicalPlan { ordered, ..best }))
    }

    fn plan_set(
        &mut self,
        kind: SetKind,
        all: bool,
        branches: &[Branch],
        columns: &[Id],
        required: &Requirements<'_>,
    ) -> Result<PhysicalPlan, Error> {
        let is_union = kind == SetKind::Union;
        let ordinals: Vec<usize> =
            (0..columns.len()).filter(|at| !is_union || required.columns.contains(&columns[*at])).collect();
        let pick = |ids: &[Id]| -> Vec<Id> { ordinals.iter().map(|ordinal| ids[*ordinal]).collect() };
        let mut inputs = Vec::with_capacity(branches.len());
        for branch in branches {
            let output = pick(&branch.output);
            let own = Requirements {
                goal: required.goal.filter(|_| is_union),
                ..required.all_rows(output.iter().copied().collect())
            };
            let input = self.plan_unordered(&branch.rel, &own)?;
            inputs.push(self.arrange(input, &output));
        }
        let sum = |part: fn(&PhysicalPlan) -> f64| inputs.iter().map(part).sum::<f64>();
        let (rows, total, memory) = (sum(|it| it.estimate().rows), sum(|it| it.estimate().total), sum(|it| it.memory));
        let (first, bytes) = (inputs[0].estimate(), inputs.iter().map(|input| self.bytes(input)).sum::<f64>());
        let plans: Vec<_> = inputs.into_iter().map(|input| input.plan).collect();
        if is_union {
            return Ok(self.of_operator(
                Operator::Append(plans),
                pick(columns),
                Estimate { rows, total, ..first },
                memory,
            ));
        }
        let Ok([left, right]) = <[_; 2]>::try_from(plans) else {
            return Err(Error::internal("a set operation does not have two inputs"));
        };
        let estimate = Estimate { total, ..first }.blocking(rows * (HASH_BUILD + HASH_PROBE), first.rows / 2.0);
        let operation = operator::SetOperation { left, right, intersect: kind == SetKind::Intersect, all };
        Ok(self.of_operator(Operator::SetOperation(operation), pick(columns), estimate, memory + bytes))
    }
}

/// Whether the order of its rows is defined.
fn is_sorted(rel: &Rel) -> bool {
    match rel {
        Rel::Map { input, .. } | Rel::Filter { input, .. } | Rel::Limit { input, .. } => is_sorted(input),
        other => matches!(other, Rel::Sort { .. }),
    }
}
