//! Planning the parts of a query that run repeatedly: subqueries in expressions, and the uncorrelated inputs of
//! correlated plans, which are read once and materialized.

mod correlated_joins;

use super::build::{HASH_BUILD, HASH_PROBE, PhysicalPlan, ROW};
use super::lower::Scopes;
use super::rel::{Columns, Id, Rel};
use super::rewrite::with_conditions;
use super::search::Requirements;
use super::{MATERIALIZE_BYTES_MAX, Optimizer, grow_stack};
use crate::catalog::Table;
use crate::error::Error;
use crate::functions::BinaryOp;
use crate::key;
use crate::logical::conditions::has_same_key_encoding;
use crate::logical::expression::Expr;
use crate::logical::relational::SubqueryKind;
use crate::logical::routine_call::Calls as _;
use crate::logical::statement::{BoundUpsert, Returning};
use crate::physical::estimate::Estimate;
use crate::physical::operator::{CorrelatedPlan, Materialize, Operator, Subplan, SubplanExpr, SubplanKind, Subplans};
use crate::physical::select::Source;
use crate::physical::statement::ReturningPlan;
use crate::types::Type;

/// Starting a correlated plan for one outer row.
pub(super) const RUN: f64 = 2.0;
/// A correlated plan is chosen for at least this many runs: repeating a scan is far worse than materializing it
/// needlessly.
const LOOPS_MIN: f64 = 10.0;
/// A correlated scan that costs no more than this per run is not worth replacing.
const CHEAP_RUN: f64 = 200.0;
/// A [`Materialize`] with a direct plan has its input twice, so nested ones double the plan at each level.
const DIRECT_DEPTH_MAX: usize = 4;

/// The rows over which expressions with subqueries are planned, and the totals of their subplans.
struct Outer<'l> {
    layout: &'l [Id],
    loops: Option<f64>,
    cost_per_row: f64,
    memory: f64,
}

impl Optimizer<'_, '_> {
    /// Filters by conditions that may contain subqueries.
    pub(super) fn add_conditions(
        &mut self,
        input: PhysicalPlan,
        conditions: &[Expr],
        required: &Requirements<'_>,
    ) -> Result<PhysicalPlan, Error> {
        let (early, late) = self.split_by_cost(conditions);
        let input = self.add_filter(input, &early);
        if late.is_empty() {
            return Ok(input);
        }
        let passes = self.new_column("(SubPlan condition)", &Type::Bool);
        let input = self.add_subplans(input, &[(passes, Expr::And(late))], required)?;
        Ok(self.add_filter(input, &[Expr::Column(passes)]))
    }

    /// Adds columns whose expressions contain subqueries.
    pub(super) fn add_subplans(
        &mut self,
        input: PhysicalPlan,
        values: &[(Id, Expr)],
        required: &Requirements<'_>,
    ) -> Result<PhysicalPlan, Error> {
        if values.is_empty() {
            return Ok(input);
        }
        let estimate = input.estimate();
        let loops = required.loops_for(required.goal.map_or(estimate.rows, |goal| goal.min(estimate.rows)));
        let mut outer = Outer { layout: &input.layout, loops, cost_per_row: 0.0, memory: 0.0 };
        let computed = values.iter().map(|(_, value)| self.computed(value, &mut outer)).collect::<Result<_, _>>()?;
        let estimate = Estimate { total: estimate.total + estimate.rows * outer.cost_per_row, ..estimate };
        let memory = input.memory + outer.memory;
        // Subplans run for a batch of rows, one value after the other. `currval` must still follow its row's `nextval`.
        let awaits_volatile = values.iter().any(|(_, value)| value.is_volatile() && value.must_await());
        let is_interleaved = awaits_volatile
            && values.iter().any(|(_, value)| self.has_subplan(value) || (value.is_volatile() && !value.must_await()));
        let is_sequential = is_interleaved || values.iter().any(|(_, value)| self.has_effects(value));
        let is_lazy = is_sequential
            || input.plan.is_volatile()
            || values.iter().any(|(_, value)| self.is_volatile(value) || value.must_await());
        let subplans = |input| Operator::Subplans(Subplans { input, values: computed, is_lazy, is_sequential });
        Ok(PhysicalPlan { memory, ..self.over(input, values.iter().map(|(id, _)| *id).collect(), estimate, subplans) })
    }

    /// Plans a condition for new rows, if it has correlated subqueries or calls.
    pub(super) fn check_subplans(&mut self, condition: &Expr, table: &Table) -> Result<Option<SubplanExpr>, Error> {
        if !condition.has_subquery() && !condition.must_await() {
            return Ok(None);
        }
        let layout: Vec<Id> = table.columns.iter().map(|it| self.new_column(&it.name, &it.ty)).collect();
        let lowered = self.lower_expression(condition, &layout, &mut Scopes::default())?;
        self.checks_read_target |=
            condition.has_subquery() && self.binder.dependencies.duplicate_tables.contains(&table.id);
        let mut outer = Outer { layout: &layout, loops: Some(1.0), cost_per_row: 0.0, memory: 0.0 };
        self.computed(&lowered, &mut outer).map(Some)
    }

    /// Plans the correlated subqueries of RETURNING.
    pub(super) fn returning(
        &mut self,
        bound: Option<Returning>,
        table: &Table,
    ) -> Result<Option<ReturningPlan>, Error> {
        let Some(Returning { output, versions_at, input, columns }) = bound else { return Ok(None) };
        let mut computed = Vec::new();
        if output.iter().any(Expr::has_subquery) {
            let layout: Vec<Id> = input.iter().map(|ty| self.new_column("", ty)).collect();
            let mut outer = Outer { layout: &layout, loops: Some(1.0), cost_per_row: 0.0, memory: 0.0 };
            let earlier = self.subqueries.len();
            for expr in &output {
                let lowered = self.lower_expression(expr, &layout, &mut Scopes::default())?;
                computed.push(self.computed(&lowered, &mut outer)?);
            }
            let mut read = self.subqueries[earlier..].iter().map(|subquery| &subquery.query.rel);
            self.checks_read_target |= read.any(|rel| rel.reads(table) || rel.reads_cte());
        }
        Ok(Some(ReturningPlan { output, computed, versions_at, columns }))
    }

    /// Plans the condition and each column of ON CONFLICT DO UPDATE, if any has a correlated subquery.
    pub(super) fn upsert_subplans(
        &mut self,
        upsert: &BoundUpsert,
        table: &Table,
        is_one_row: bool,
    ) -> Result<Vec<SubplanExpr>, Error> {
        let mut computed = Vec::new();
        let Some(new_row) = &upsert.new_row else { return Ok(computed) };
        if !new_row.iter().chain(&upsert.filter).any(Expr::has_subquery) {
            return Ok(computed);
        }
        let both = table.columns.iter().chain(&table.columns);
        let layout: Vec<Id> = both.map(|column| self.new_column(&column.name, &column.ty)).collect();
        let mut outer = Outer { layout: &layout, loops: Some(1.0), cost_per_row: 0.0, memory: 0.0 };
        let (always, earlier) = (Expr::boolean(true), self.subqueries.len());
        for expr in [upsert.filter.as_ref().unwrap_or(&always)].into_iter().chain(new_row) {
            let lowered = self.lower_expression(expr, &layout, &mut Scopes::default())?;
            computed.push(self.computed(&lowered, &mut outer)?);
        }
        // It would see the rows that the statement has already written.
        if !is_one_row && self.subqueries[earlier..].iter().any(|subquery| subquery.query.rel.reads(table)) {
            let feature = "a correlated subquery on the target table in ON CONFLICT DO UPDATE of several rows";
            return Err(Error::unsupported(feature, "Compute the value in the rows to insert, and use \"excluded\"."));
        }
        // A CTE is computed as it is read, which may be after the first write.
        self.checks_read_target |=
            !is_one_row && self.subqueries[earlier..].iter().any(|subquery| subquery.query.rel.reads_cte());
        Ok(computed)
    }

    fn computed(&mut self, expr: &Expr, outer: &mut Outer<'_>) -> Result<SubplanExpr, Error> {
        if !self.has_subplan(expr) {
            return Ok(SubplanExpr::Plain(self.bind(expr, outer.layout)));
        }
        let row = outer.layout;
        let mut all = |this: &mut Self, parts: &[Expr]| -> Result<Vec<SubplanExpr>, Error> {
            parts.iter().map(|part| grow_stack(|| this.computed(part, outer))).collect()
        };
        Ok(match expr {
            Expr::Column(_) => SubplanExpr::Subplan(Box::new(self.subplan(expr, outer)?)),
            Expr::And(parts) => SubplanExpr::And(all(self, parts)?),
            Expr::Or(parts) => SubplanExpr::Or(all(self, parts)?),
            Expr::Coalesce(parts) => SubplanExpr::Coalesce(all(self, parts)?),
            Expr::Case { branches, otherwise } => {
                let mut planned = Vec::with_capacity(branches.len());
                for (when, then) in branches {
                    planned.push((self.computed(when, outer)?, self.computed(then, outer)?));
                }
                SubplanExpr::Case { branches: planned, otherwise: Box::new(self.computed(otherwise, outer)?) }
            }
            Expr::CaseOf { operand, branches, otherwise }
                if !self.is_volatile(operand) && !self.has_subquery(operand) =>
            {
                let branches = branches.iter().map(|(comparison, then)| {
                    let operand = match &comparison.cast {
                        Some(cast) => Expr::Cast(Box::new((cast.clone(), (**operand).clone()))),
                        None => (**operand).clone(),
                    };
                    (Expr::Binary(Box::new((comparison.op.clone(), operand, comparison.value.clone()))), then.clone())
                });
                self.computed(&Expr::Case { branches: branches.collect(), otherwise: otherwise.clone() }, outer)?
            }
            Expr::CaseOf { operand, branches, otherwise } => {
                let input = Box::new(self.computed(operand, outer)?);
                let column = self.new_column("", &Type::Unknown);
                let layout = [row, &[column]].concat();
                let mut wider = Outer { layout: &layout, ..*outer };
                let case = Expr::CaseOf {
                    operand: Box::new(Expr::Column(column)),
                    branches: branches.clone(),
                    otherwise: otherwise.clone(),
                };
                let value = Box::new(self.computed(&case, &mut wider)?);
                (outer.cost_per_row, outer.memory) = (wider.cost_per_row, wider.memory);
                SubplanExpr::Let { input, value }
            }
            _ => {
                // The subqueries and the conditional forms around them become inputs, with columns of their own.
                let (mut expr, mut inputs, mut layout, mut is_root) = (expr.clone(), Vec::new(), row.to_vec(), true);
                expr.rewrite(&mut |part| {
                    let is_input = matches!(
                        part,
                        Expr::Column(_)
                            | Expr::And(_)
                            | Expr::Or(_)
                            | Expr::Coalesce(_)
                            | Expr::Case { .. }
                            | Expr::CaseOf { .. }
                    );
                    if std::mem::take(&mut is_root) || !is_input || !self.has_subquery(part) {
                        return None;
                    }
                    inputs.push(part.clone());
                    layout.push(self.new_column("", &Type::Unknown));
                    layout.last().copied().map(Expr::Column)
                });
                SubplanExpr::Over { inputs: all(self, &inputs)?, expr: self.bind(&expr, &layout) }
            }
        })
    }

    fn subplan(&mut self, column: &Expr, outer: &mut Outer<'_>) -> Result<Subplan, Error> {
        let subquery = self.subquery_in(column).ok_or_else(|| Error::internal("a column is no subquery"))?;
        let (kind, query) = (subquery.kind.clone(), subquery.query.clone());
        let free = self.free_columns(&query.rel);
        let goal = matches!(kind, SubqueryKind::Exists).then_some(1.0);
        let plan = self.plan_branch(&query, goal, outer.loops.filter(|_| !free.is_empty()))?;
        let runs_per_row = if free.is_empty() { 1.0 / outer.loops.unwrap_or(1.0) } else { 1.0 };
        outer.cost_per_row += (RUN + plan.estimate().cost_of(goal)) * runs_per_row;
        outer.memory += plan.memory + if matches!(kind, SubqueryKind::In(_)) { self.bytes(&plan) } else { 0.0 };
        let kind = match kind {
            SubqueryKind::Scalar => SubplanKind::Scalar,
            SubqueryKind::Exists => SubplanKind::Exists,
            SubqueryKind::Array(element) => SubplanKind::Array(element),
            SubqueryKind::In(members) => {
                let operands =
                    members.into_iter().map(|member| Ok((self.computed(&member.operand, outer)?, member.equal)));
                SubplanKind::In(operands.collect::<Result<_, Error>>()?)
            }
        };
        Ok(Subplan { id: self.next_id(), kind, query: self.correlated(plan, &query.rel, outer.layout) })
    }

    /// The plan of `rel` with its arguments from outer rows that have the columns of `layout`.
    pub(super) fn correlated(&mut self, plan: PhysicalPlan, rel: &Rel, layout: &[Id]) -> CorrelatedPlan {
        let free = self.free_columns(rel);
        let supplied: Vec<(usize, Id)> =
            layout.iter().copied().enumerate().filter(|(_, id)| free.contains(id)).collect();
        // Equal values of other types can be distinguished, as 1.0 and 1.00 can.
        let is_exact = |(_, id): &(usize, Id)| {
            let ty = &self.columns[*id].ty;
            key::is_exact(ty) && ty.element().is_none()
        };
        let is_repeatable = free.is_empty() || (supplied.iter().all(is_exact) && !self.rel_is_volatile(rel));
        let arguments = supplied.into_iter().map(|(ordinal, id)| (self.argument(id), ordinal)).collect();
        // A volatile policy does not make its table a volatile relation, so that joins can still look its rows up.
        let is_sequential = self.binder.may_call_routines()
            && (self.binder.dependencies.names.policies.is_applied || self.rel_is_volatile(rel))
            && plan.plan.has_effects();
        CorrelatedPlan { plan: plan.plan, arguments, is_repeatable, is_sequential }
    }

    /// `condition` as an equality that a hash table can serve: the side over `inner` columns, then the other one.
    pub(super) fn hash_key<'e>(&self, condition: &'e Expr, inner: &Columns) -> Option<(&'e Expr, &'e Expr)> {
        let Expr::Binary(binary) = condition else { return None };
        let (function, left, right) = &**binary;
        let is_plain = !self.has_subquery(condition) && !condition.is_volatile();
        if function.op != BinaryOp::Equal || !has_same_key_encoding(&function.left, &function.right) || !is_plain {
            return None;
        }
        [(left, right), (right, left)].into_iter().find(|(own, other)| {
            let used = self.uses([*own]);
            !used.is_empty() && used.is_subset(inner) && self.uses([*other]).is_disjoint(inner)
        })
    }

    /// The sides of each [`Self::hash_key`]: those over `inner` columns, bound to `layout`, and the correlated ones.
    fn bind_keys(&mut self, equalities: &[Expr], inner: &Columns, layout: &[Id]) -> (Vec<Expr>, Vec<Expr>) {
        let sides: Vec<_> = equalities.iter().filter_map(|condition| self.hash_key(condition, inner)).collect();
        sides.into_iter().map(|(key, value)| (self.bind(key, layout), self.bind(value, &[]))).unzip()
    }

    /// A relation that runs a volatile plan once, however often it is read.
    pub(super) fn run_once(&mut self, input: PhysicalPlan) -> Rel {
        let (estimate, columns) = (input.estimate(), input.layout);
        let once = Materialize {
            id: self.next_id(),
            input: input.plan,
            keys: Vec::new(),
            values: Vec::new(),
            direct: None,
            has_ambiguous_ties: false,
        };
        let plan = self.of_operator(Operator::Materialize(once), columns.clone(), estimate, 0.0).plan;
        Rel::Leaf { plan: plan.into(), columns, is_volatile: false }
    }

    /// A plan that reads `rel` from memory in all runs but the first, if `rel` runs repeatedly, only its top conditions
    /// are correlated, and no index serves them.
    pub(super) fn materialized(
        &mut self,
        rel: &Rel,
        required: &Requirements<'_>,
    ) -> Result<Option<PhysicalPlan>, Error> {
        let Some(loops) = required.loops.filter(|_| required.order.is_empty()) else { return Ok(None) };
        let (input, conditions) = match rel {
            Rel::Filter { input, conditions } => (&**input, &conditions[..]),
            other => (other, &[][..]),
        };
        if matches!(input, Rel::Join { .. }) && !self.free_columns(input).is_empty() {
            return self.correlated_join(rel, required, loops);
        }
        let is_cheap = matches!(input, Rel::Leaf { plan, .. } if plan.estimates.result.total < RUN || matches!(plan.source, Source::Operator(_)));
        if is_cheap || !self.free_columns(input).is_empty() || self.rel_is_volatile(input) {
            return Ok(None);
        }
        // Subqueries in the conditions would be planned for both alternatives, at every level of nesting.
        if !self.has_search_budget() && conditions.iter().any(|condition| self.has_subquery(condition)) {
            return Ok(None);
        }
        let has_paths = matches!(input, Rel::Scan { .. }) || input.is_system_table();
        let direct = if has_paths { self.plan_operator(rel, required)? } else { None };
        if direct
            .as_ref()
            .is_some_and(|direct| direct.estimate().cost_of(required.goal) <= CHEAP_RUN && direct.is_indexed())
        {
            return Ok(direct);
        }
        let own = input.columns();
        let (mut constant, mut equalities, mut rest) = (Vec::new(), Vec::new(), Vec::new());
        for condition in conditions {
            let list = match self.hash_key(condition, &own) {
                _ if self.uses([condition]).is_subset(&own) && !self.is_volatile(condition) => &mut constant,
                Some(_) => &mut equalities,
                None => &mut rest,
            };
            list.push(condition.clone());
        }
        let keep = |this: &mut Self, constant: Vec<Expr>, rest: &[Expr]| {
            let columns = required.with_columns(this.uses(equalities.iter().chain(rest))).columns;
            let input = with_conditions(input.clone(), constant);
            this.plan_unordered(&input, &Requirements { columns, order: &[], goal: None, loops: None })
        };
        // If the runs together look up only a part of the rows, subplans run only for that part. An index does that
        // already. Calls move with the subplans, which may guard them.
        let (early, mut late) = self.split_by_cost(&constant);
        let (mut unchecked, depth_beside) = (None, std::mem::take(&mut self.materialize_depth));
        if late.iter().any(|condition| self.has_subplan(condition))
            && late.iter().all(|condition| !self.has_subplan(condition) || self.runs_subplans_per_row(condition))
            && !direct.as_ref().is_some_and(PhysicalPlan::is_indexed)
            && equalities.iter().chain(&rest).all(|condition| self.cannot_fail(condition))
            && loops * self.selectivity(&equalities, &Vec::from_iter(own.iter().copied()), f64::MAX) < 1.0
        {
            late.extend(rest.iter().cloned());
            unchecked = Some(keep(self, early, &late)?).filter(|kept| self.bytes(kept) <= MATERIALIZE_BYTES_MAX);
        }
        let (kept, rest) = match unchecked {
            Some(kept) => (kept, late),
            None => (keep(self, constant, &rest)?, rest),
        };
        let depth = self.materialize_depth + 1;
        self.materialize_depth = depth.max(depth_beside);
        let matching = self.add_filter(kept.clone(), &equalities);
        let (once, rows) = (kept.estimate().total + kept.estimate().rows * HASH_BUILD, matching.estimate().rows);
        let each = HASH_PROBE + rows * ROW;
        let is_cheaper = |direct: &PhysicalPlan| {
            let runs = loops.max(LOOPS_MIN);
            let fits = self.bytes(&kept) <= MATERIALIZE_BYTES_MAX;
            direct.is_indexed() && (!fits || runs * direct.estimate().cost_of(required.goal) <= once + runs * each)
        };
        if direct.as_ref().is_some_and(is_cheaper) {
            return Ok(direct);
        }
        let (keys, values) = self.bind_keys(&equalities, &own, &kept.layout);
        let estimate = Estimate { rows, startup: once / loops, total: once / loops + each };
        let is_read_once = depth > DIRECT_DEPTH_MAX && self.bytes(&kept) <= MATERIALIZE_BYTES_MAX;
        let (memory, direct) = (kept.memory + self.bytes(&kept), (!is_read_once).then_some(matching.plan));
        let materialize = Materialize {
            id: self.next_id(),
            input: kept.plan,
            keys,
            values,
            direct,
            has_ambiguous_ties: input.has_ambiguous_ties(),
        };
        let output = self.of_operator(Operator::Materialize(materialize), kept.layout, estimate, memory);
        self.add_conditions(output, &rest, required).map(Some)
    }
}
