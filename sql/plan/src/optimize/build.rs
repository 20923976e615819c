//! Building physical plans. A filter, projection, grouping, sort or limit joins the stages of the plan below it where
//! their fixed order allows that, so a query over one table stays one plan that replicas can take part of.

use std::sync::Arc;

use super::Optimizer;
use super::rel::{Columns, Id, Key, LogicalGrouping};
use super::selectivity::{Distribution, Estimator};
use super::system_tables::lookup_of;
use crate::logical::conditions::{conjunction, conjuncts};
use crate::logical::expression::Expr;
use crate::logical::query::{Grouping, SortKey};
use crate::physical::estimate::{Estimate, Estimates, elements};
use crate::physical::operator::Operator;
use crate::physical::select::{SelectPlan, Source};
use crate::response::Column;

/// Costs, in rows of a table scan: passing a row through a stage, adding it to a hash table, looking it up in one.
pub(super) const ROW: f64 = 0.05;
pub(super) const HASH_BUILD: f64 = 0.5;
pub(super) const HASH_PROBE: f64 = 0.2;
/// A request to storage, which the runs of a correlated plan share.
pub(super) const ROUND_TRIP: f64 = 50.0;

/// A physical plan with the ids of its result columns.
#[derive(Clone)]
pub(super) struct PhysicalPlan {
    pub plan: SelectPlan,
    pub layout: Vec<Id>,
    /// The number of leading keys of the requested order by which its rows are sorted.
    pub ordered: usize,
    /// The bytes that its operators are expected to hold.
    pub memory: f64,
}

impl PhysicalPlan {
    pub(super) fn estimate(&self) -> Estimate {
        self.plan.estimates.result
    }

    pub(super) fn ordinal_of(&self, id: Id) -> Option<usize> {
        self.layout.iter().position(|column| *column == id)
    }

    /// The ordinals of columns that were required of it.
    pub(super) fn ordinals_of(&self, ids: impl IntoIterator<Item = Id>) -> Vec<usize> {
        ids.into_iter()
            .map(|id| self.ordinal_of(id).expect("a plan returns the columns that were asked of it"))
            .collect()
    }

    /// Whether it reads a table by a key or an index, perhaps below subplans.
    pub(super) fn is_indexed(&self) -> bool {
        let mut plan = &self.plan;
        loop {
            plan = match &plan.source {
                Source::Table(access) => return !access.path.is_full_scan(),
                Source::Virtual(..) => return lookup_of(plan).is_some_and(|lookup| lookup.is_selective_per_row()),
                Source::Operator(operator) => match &**operator {
                    Operator::Subplans(subplans) => &subplans.input,
                    Operator::Partitions(scan) => &scan.plans[0],
                    _ => return false,
                },
                _ => return false,
            };
        }
    }

    fn has_limit(&self) -> bool {
        self.plan.limit.is_some() || self.plan.offset.is_some()
    }

    fn has_volatile_output(&self) -> bool {
        self.plan.output.iter().any(Expr::is_volatile)
    }

    /// Whether the output expressions of `columns` can be copied into other stages at no cost.
    fn is_plain_in(&self, columns: &Columns) -> bool {
        self.layout.iter().zip(&self.plan.output).all(|(id, expr)| {
            !columns.contains(id) || matches!(expr, Expr::Column(_) | Expr::Constant(_) | Expr::Argument(_))
        })
    }
}

/// The estimate of a source that is not a table.
pub(super) fn source_estimate(source: &Source) -> Estimate {
    let constant = |expr: &Expr| if let Expr::Constant(value) = expr { value.as_i64().map(|n| n as f64) } else { None };
    let (rows, each) = match source {
        Source::OneRow => (1.0, ROW),
        Source::Values(rows) => (rows.len() as f64, ROW),
        Source::Series(series) => match (constant(&series.start), constant(&series.stop), constant(&series.step)) {
            (Some(start), Some(stop), Some(step)) if step != 0.0 => (((stop - start) / step + 1.0).max(0.0), ROW),
            _ => (100.0, ROW),
        },
        Source::Unnest(array, _) => (elements(array).max(10.0), ROW),
        _ => (10.0, ROW),
    };
    Estimate { rows, startup: 0.0, total: rows * each }
}

impl Optimizer<'_, '_> {
    pub(super) fn result_columns(&self, ids: &[Id]) -> Arc<[Column]> {
        let described = |(ordinal, id): (usize, &Id)| match &self.columns[*id] {
            column if column.name.is_empty() => Column::plain(format!("#{}", ordinal + 1), column.ty.clone()),
            column => Column::plain(column.name.clone(), column.ty.clone()),
        };
        ids.iter().enumerate().map(described).collect()
    }

    /// The memory that the rows of a plan would take.
    pub(super) fn bytes(&self, plan: &PhysicalPlan) -> f64 {
        let width = |id: &Id| 24.0 + self.columns[*id].distribution.statistics().map_or(8.0, |column| column.width);
        plan.estimate().rows.max(1.0) * (64.0 + plan.layout.iter().map(width).sum::<f64>())
    }

    /// A plan that returns the rows of `source` as they are.
    pub(super) fn of_source(
        &mut self,
        source: Source,
        layout: Vec<Id>,
        estimate: Estimate,
        memory: f64,
    ) -> PhysicalPlan {
        let estimates = Estimates { id: self.next_id(), source: estimate, result: estimate };
        let plan = SelectPlan { estimates, ..SelectPlan::of_source(source, self.result_columns(&layout)) };
        PhysicalPlan { plan, layout, ordered: 0, memory }
    }

    pub(super) fn of_operator(
        &mut self,
        operator: Operator,
        layout: Vec<Id>,
        estimate: Estimate,
        memory: f64,
    ) -> PhysicalPlan {
        self.of_source(Source::Operator(Box::new(operator)), layout, estimate, memory)
    }

    /// The same rows from a plan whose stages are all free.
    pub(super) fn wrap(&mut self, input: PhysicalPlan) -> PhysicalPlan {
        let estimate = input.estimate();
        let source = Source::Subquery(Box::new(input.plan), (0..input.layout.len()).collect());
        PhysicalPlan { ordered: input.ordered, ..self.of_source(source, input.layout, estimate, input.memory) }
    }

    fn wrap_unless(&mut self, input: PhysicalPlan, can_fuse: bool) -> PhysicalPlan {
        if can_fuse { input } else { self.wrap(input) }
    }

    /// The number of the argument that carries a free column.
    pub(super) fn argument(&mut self, id: Id) -> usize {
        self.arguments.iter().position(|known| *known == id).unwrap_or_else(|| {
            self.arguments.push(id);
            self.arguments.len() - 1
        })
    }

    /// An expression over rows with the columns of `layout`. Other columns are arguments.
    pub(super) fn bind(&mut self, expr: &Expr, layout: &[Id]) -> Expr {
        self.bind_with(expr, &|id| layout.iter().position(|column| *column == id).map(Expr::Column))
    }

    /// An expression over the rows that the output stage of `input` reads.
    fn fused(&mut self, expr: &Expr, input: &PhysicalPlan) -> Expr {
        self.bind_with(expr, &|id| input.ordinal_of(id).map(|ordinal| input.plan.output[ordinal].clone()))
    }

    fn bind_with(&mut self, expr: &Expr, local: &dyn Fn(Id) -> Option<Expr>) -> Expr {
        let mut expr = expr.clone();
        expr.rewrite(&mut |part| match part {
            Expr::Column(id) => Some(local(*id).unwrap_or_else(|| Expr::Argument(self.argument(*id)))),
            _ => None,
        });
        expr
    }

    /// The distribution of a column among `rows` rows.
    pub(super) fn distribution(&self, id: Id, rows: f64) -> Distribution {
        let mut distribution = self.columns[id].distribution.clone();
        distribution.distinct = Some(distribution.distinct_values().min(rows));
        distribution
    }

    /// The fraction of `rows` rows with the columns of `layout` that pass `conditions`, which have no subqueries.
    pub(super) fn selectivity(&mut self, conditions: &[Expr], layout: &[Id], rows: f64) -> f64 {
        let bound: Vec<Expr> = conditions.iter().map(|condition| self.bind(condition, layout)).collect();
        Estimator { context: self.binder.context, column: &|ordinal| self.distribution(layout[ordinal], rows) }
            .all(&bound)
    }

    /// Filters by conditions without subqueries.
    pub(super) fn add_filter(&mut self, input: PhysicalPlan, conditions: &[Expr]) -> PhysicalPlan {
        if conditions.is_empty() {
            return input;
        }
        let Estimate { rows, startup, total } = input.estimate();
        let rows_left = rows * self.selectivity(conditions, &input.layout, rows);
        let can_fuse = !input.plan.distinct && input.plan.order_by.is_empty() && !input.has_limit();
        let can_fuse = can_fuse && !input.has_volatile_output() && input.is_plain_in(&self.uses(conditions));
        let mut output = self.wrap_unless(input, can_fuse);
        let conditions: Vec<Expr> = conditions.iter().map(|condition| self.fused(condition, &output)).collect();
        let plan = &mut output.plan;
        plan.estimates.result = Estimate { rows: rows_left, startup, total: total + rows * ROW };
        let filter = match &mut plan.grouping {
            Some(grouping) => &mut grouping.having,
            None => {
                plan.estimates.source = plan.estimates.result;
                &mut plan.filter
            }
        };
        *filter = conjunction(conjuncts(filter.take()).into_iter().chain(conditions).collect());
        output
    }

    /// Adds columns that have no subqueries.
    pub(super) fn add_columns(&mut self, input: PhysicalPlan, values: &[(Id, Expr)]) -> PhysicalPlan {
        if values.is_empty() {
            return input;
        }
        let can_fuse = !input.plan.distinct && input.plan.order_by.is_empty() && !input.has_limit();
        let can_fuse = can_fuse && input.is_plain_in(&self.uses(values.iter().map(|(_, value)| value)));
        let mut output = self.wrap_unless(input, can_fuse);
        for (id, value) in values {
            let value = self.fused(value, &output);
            output.plan.output.push(value);
            output.layout.push(*id);
        }
        output.plan.columns = self.result_columns(&output.layout);
        output
    }

    pub(super) fn add_grouping(&mut self, input: PhysicalPlan, grouping: &LogicalGrouping) -> PhysicalPlan {
        let estimate = input.estimate();
        let distinct = |(_, key): &(Id, Expr)| {
            self.uses([key]).iter().map(|id| self.distribution(*id, estimate.rows).distinct_values()).product::<f64>()
        };
        let groups = grouping.keys.iter().map(distinct).product::<f64>();
        let groups = if grouping.keys.is_empty() { 1.0 } else { groups.min(estimate.rows) };
        let estimate = estimate.blocking(estimate.rows * HASH_PROBE + groups * HASH_BUILD, groups);
        let can_fuse = input.plan.is_streaming() && !input.has_limit() && !input.has_volatile_output();
        let layout = grouping.columns();
        if grouping.is_distinct() {
            let input = self.arrange(input, &layout);
            let can_fuse = input.plan.order_by.is_empty() && !input.has_limit();
            let mut output = self.wrap_unless(input, can_fuse);
            (output.plan.distinct, output.plan.estimates.result) = (true, estimate);
            return output;
        }
        let arguments = grouping.aggregates.iter().flat_map(|(_, call)| call.parts());
        let used = self.uses(grouping.keys.iter().map(|(_, key)| key).chain(arguments));
        let can_fuse = can_fuse && input.is_plain_in(&used);
        let mut output = self.wrap_unless(input, can_fuse);
        let mut aggregates: Vec<_> = grouping.aggregates.iter().map(|(_, call)| call.clone()).collect();
        for call in &mut aggregates {
            call.expressions(&mut |expr| *expr = self.fused(expr, &output));
        }
        output.plan.grouping = Some(Grouping {
            keys: grouping.keys.iter().map(|(_, key)| self.fused(key, &output)).collect(),
            types: grouping.keys.iter().map(|(id, _)| self.columns[*id].ty.clone()).collect(),
            sets: grouping.sets.clone(),
            aggregates,
            groupings: grouping.groupings.iter().map(|(_, keys)| keys.clone()).collect(),
            having: None,
        });
        output.plan.output = (0..layout.len()).map(Expr::Column).collect();
        (output.plan.columns, output.plan.estimates.result) = (self.result_columns(&layout), estimate);
        output.layout = layout;
        output
    }

    /// Sorts, expecting only the first `goal` rows to be read.
    pub(super) fn add_sort(&mut self, input: PhysicalPlan, keys: &[Key], goal: Option<f64>) -> PhysicalPlan {
        let can_fuse = input.plan.order_by.is_empty() && !input.has_limit();
        let mut output = self.wrap_unless(input, can_fuse);
        let ordinals = output.ordinals_of(keys.iter().map(|key| key.column));
        let key = |(key, ordinal): (&Key, usize)| SortKey {
            ordinal,
            descending: key.descending,
            nulls_first: key.nulls_first,
        };
        output.plan.order_by = keys.iter().zip(ordinals).map(key).collect();
        let estimate = output.estimate();
        output.plan.estimates.result = estimate.blocking(estimate.sort_cost(goal), estimate.rows);
        output
    }

    /// `goal` is the number of rows that the limit and the offset are expected to read.
    pub(super) fn add_limit(
        &mut self,
        input: PhysicalPlan,
        limit: Option<Expr>,
        offset: Option<Expr>,
        goal: Option<f64>,
    ) -> PhysicalPlan {
        let can_fuse = !input.has_limit();
        let mut output = self.wrap_unless(input, can_fuse);
        let estimate = output.estimate();
        let rows = goal.map_or(estimate.rows, |goal| goal.min(estimate.rows));
        output.plan.estimates.result = Estimate { rows, total: estimate.cost_of(goal), ..estimate };
        (output.plan.limit, output.plan.offset) = (limit, offset);
        output
    }

    /// Drops the columns that are not `wanted`, except volatile ones, which must still be evaluated.
    pub(super) fn prune(&mut self, input: PhysicalPlan, wanted: &Columns) -> PhysicalPlan {
        let is_kept = |(id, expr): &(&Id, &Expr)| wanted.contains(id) || expr.is_volatile() || input.plan.distinct;
        let kept: Vec<Id> = input.layout.iter().zip(&input.plan.output).filter(is_kept).map(|(id, _)| *id).collect();
        self.arrange(input, &kept)
    }

    /// Returns exactly the columns of `layout`, which may have duplicates.
    pub(super) fn arrange(&mut self, input: PhysicalPlan, layout: &[Id]) -> PhysicalPlan {
        if input.layout == layout {
            return input;
        }
        let survives = |(id, expr): (&Id, &Expr)| {
            let count = layout.iter().filter(|wanted| *wanted == id).count();
            (count == 1 || !expr.is_volatile()) && (count > 0 || !input.plan.distinct)
        };
        let can_fuse = input.layout.iter().zip(&input.plan.output).all(survives);
        let mut output = self.wrap_unless(input, can_fuse);
        let mut ordinals = output.ordinals_of(layout.iter().copied());
        let plan = &mut output.plan;
        let types: Vec<_> = plan.columns.iter().map(|column| &column.ty).chain(&plan.hidden).cloned().collect();
        for key in &mut plan.order_by {
            key.ordinal = ordinals.iter().position(|ordinal| *ordinal == key.ordinal).unwrap_or_else(|| {
                ordinals.push(key.ordinal);
                ordinals.len() - 1
            });
        }
        plan.output = ordinals.iter().map(|ordinal| plan.output[*ordinal].clone()).collect();
        plan.hidden = ordinals[layout.len()..].iter().map(|ordinal| types[*ordinal].clone()).collect();
        plan.columns = self.result_columns(layout);
        output.layout = layout.to_vec();
        output
    }
}
