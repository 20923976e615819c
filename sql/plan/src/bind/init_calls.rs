//! Calls that run at most once per statement.
//!
//! An uncorrelated subquery that calls routines is lazy: it runs when its value is first needed. So is one that
//! contains or follows a built-in function with side effects, which keeps `currval` after `nextval`. The parts of a
//! condition that are the same for all rows run before the first row instead, so that access paths and pushdown can use
//! them.

use super::binder::Binder;
use super::name_scope::Clause;
use crate::logical::conditions::null;
use crate::logical::expression::Expr;
use crate::logical::init_plan::{BoundInitPlan, Timing};
use crate::logical::query::{BoundQuery, BoundSource};
use crate::logical::routine_call::{Callee, Calls as _, is_volatile};
use crate::response::Column;
use crate::types::Type;

/// The numbers of InitPlans and of routines before a subquery is bound.
#[derive(Clone, Copy)]
pub(crate) struct SubqueryStart(usize, usize);

fn is_row_independent(expr: &Expr) -> bool {
    let is_order_sensitive = |callee: &Callee| matches!(callee, Callee::Subquery { has_side_effects: true, .. });
    !expr.uses_columns() && !expr.is_volatile() && !expr.has_effects() && !expr.any_call(is_order_sensitive)
}

/// The state that decides which uncorrelated subqueries run only when their value is needed.
#[derive(Default)]
pub(crate) struct Laziness {
    /// Whether the statement changes no table, so that a subquery sees the same rows whenever it runs.
    pub(crate) is_read_only: bool,
    /// Whether a built-in function with side effects has been bound.
    pub(crate) has_side_effect_call: bool,
    /// The InitPlans that are lazy only because of such a function.
    side_effect_init_plans: Vec<usize>,
    /// Whether any subquery is lazy.
    pub(crate) has_lazy_subquery: bool,
}

impl Binder<'_> {
    pub(crate) fn subquery_start(&self) -> SubqueryStart {
        SubqueryStart(self.init_plans.len(), self.dependencies.routines.len())
    }

    /// The value of an uncorrelated subquery. If it is lazy, so are its own InitPlans.
    pub(crate) fn subquery_result(&mut self, init_plan: BoundInitPlan, start: SubqueryStart) -> Expr {
        let (SubqueryStart(first, routines), last) = (start, self.init_plans.len());
        let plan = init_plan.query().filter(|_| !self.dependencies.routines.is_empty());
        let has_calls = self.dependencies.routines.len() > routines || plan.is_some_and(BoundQuery::has_calls);
        let has_effects = self.dependencies.routines[routines..].iter().any(|it| is_volatile(it))
            || plan.is_some_and(BoundQuery::has_effects);
        // Without routines a statement takes no mark, so a subquery that ran late would see the statement's writes.
        let reads_nothing =
            first == last && init_plan.query().is_some_and(|it| matches!(it.source, BoundSource::OneRow));
        let may_run_late = self.laziness.is_read_only || reads_nothing;
        let has_side_effects =
            init_plan.query().is_some_and(BoundQuery::is_volatile) && self.laziness.has_side_effect_call;
        self.init_plans.push(init_plan);
        let is_lazy = has_calls || (self.laziness.has_side_effect_call && may_run_late);
        if !is_lazy {
            // This one runs before the first row, and it may depend on the side effects of those before it.
            self.run_side_effects_first();
            return Expr::InitPlan(last);
        }
        self.laziness.has_lazy_subquery = true;
        let init_plan_ids =
            Vec::from_iter((first..=last).filter(|init_plan_id| !self.init_plans[*init_plan_id].is_lazy()));
        for init_plan_id in &init_plan_ids {
            let own = std::mem::replace(&mut self.init_plans[*init_plan_id], BoundInitPlan::Unused);
            self.init_plans[*init_plan_id] = own.timed(Timing::Lazy);
        }
        self.laziness.side_effect_init_plans.extend(init_plan_ids.iter().filter(|_| !has_calls));
        Callee::Subquery { init_plans: init_plan_ids, has_effects, has_side_effects }.call_with(Vec::new())
    }

    fn run_side_effects_first(&mut self) {
        for init_plan_id in std::mem::take(&mut self.laziness.side_effect_init_plans) {
            if let BoundInitPlan::Timed(timed) = &mut self.init_plans[init_plan_id] {
                timed.timing = Timing::Required;
            }
        }
    }

    /// Moves an expression without columns before the first row, if it must be awaited.
    pub(crate) fn evaluated_first(&mut self, expr: Expr) -> Expr {
        if !expr.must_await() {
            return expr;
        }
        let timing = if expr.has_effects() { Timing::Required } else { Timing::Speculative };
        self.run_first(expr, timing)
    }

    /// Evaluates an expression without columns before the first row, and returns its value.
    pub(crate) fn run_first(&mut self, expr: Expr, timing: Timing) -> Expr {
        let columns = vec![Column::plain("?column?", Type::Unknown)];
        let plan = BoundQuery { output: vec![expr], ..BoundQuery::of_rows(BoundSource::OneRow, Vec::new(), columns) };
        self.init_plans.push(BoundInitPlan::Scalar(Box::new(plan)).timed(timing));
        Expr::InitPlan(self.init_plans.len() - 1)
    }

    /// Moves the row-independent calls of a condition before the first row. NULL must count as false for it.
    pub(crate) fn hoist_calls(&mut self, condition: &mut Expr) {
        if !self.dependencies.routines.is_empty() || self.laziness.has_lazy_subquery {
            self.hoist_within(condition, &[], true);
        }
    }

    /// The value of `condition` matters only if all `guards` hold. `is_conjunct`: every row must pass it.
    fn hoist_within(&mut self, condition: &mut Expr, guards: &[Expr], is_conjunct: bool) {
        if !condition.calls_routine() {
            return;
        }
        let (is_and, is_whole) = (matches!(condition, Expr::And(_)), is_row_independent(condition));
        if let (Expr::And(parts) | Expr::Or(parts), false) = (&mut *condition, is_whole) {
            let guard_of = |part: &Expr| {
                let guard = || Expr::IsTruth { operand: Box::new(part.clone()), truth: true, negated: !is_and };
                (is_row_independent(part) && !part.calls_routine()).then(guard)
            };
            let mut guards = Vec::from_iter(guards.iter().cloned().chain(parts.iter().filter_map(guard_of)));
            let row_conditions = parts.iter().filter(|part| part.uses_columns()).count();
            for part in parts.iter_mut().filter(|part| part.calls_routine()) {
                // Writes must wait for a row that passes the other conditions, unless an index needs the value.
                let waits_for_row = row_conditions > 1 && part.has_effects() && self.has_only_unindexed_columns(part);
                self.hoist_within(part, &guards, is_conjunct && is_and && !waits_for_row);
                guards.extend(guard_of(part));
            }
            return;
        }
        let (is_certain, is_outermost) = (is_conjunct && guards.is_empty(), self.outer.is_empty());
        let may_run_first =
            |callee: &Callee| matches!(callee, Callee::Subquery { has_effects, .. } if !has_effects || is_outermost);
        condition.rewrite(&mut |part| match part {
            _ if !part.calls_routine() => Some(part.clone()),
            Expr::Call(callee, _) if is_certain && may_run_first(callee) => self.eager_subquery(callee),
            _ if is_row_independent(part) => Some(self.evaluated_first(match guards {
                [] => part.clone(),
                _ => Expr::Case {
                    branches: vec![(Expr::And(guards.to_vec()), part.clone())],
                    otherwise: Box::new(null()),
                },
            })),
            // Their operands are evaluated only for some rows.
            Expr::Case { .. } | Expr::CaseOf { .. } | Expr::Coalesce(_) | Expr::And(_) | Expr::Or(_) => {
                Some(part.clone())
            }
            _ => None,
        });
    }

    /// Whether a condition of WHERE has columns, and it is certain that no access path can use them.
    fn has_only_unindexed_columns(&self, condition: &Expr) -> bool {
        let is_unindexed = |ordinal: &usize| {
            let Some(used) = self.level.used.get(*ordinal) else { return false };
            let table = self.catalog.table_by_id(self.level.relations[used.relation].table);
            let table = table.filter(|table| table.view.is_none() && table.is_outside_partitioning());
            let Some((table, column)) = table.and_then(|it| Some((it, it.columns.get(used.column)?))) else {
                return false;
            };
            let mut keys = table.indexes.iter().flat_map(|index| &index.keys);
            !table.key_columns().contains(&used.column)
                && keys.all(|key| key.column().is_some_and(|id| id != column.id))
        };
        let columns = condition.columns();
        self.level.scope.clause == Clause::Where && !columns.is_empty() && columns.iter().all(is_unindexed)
    }

    /// Makes a lazy subquery run before the first row, and returns its value.
    fn eager_subquery(&mut self, callee: &Callee) -> Option<Expr> {
        let Callee::Subquery { init_plans: init_plan_ids, has_effects, .. } = callee else { return None };
        for init_plan_id in init_plan_ids {
            let own = std::mem::replace(&mut self.init_plans[*init_plan_id], BoundInitPlan::Unused);
            self.init_plans[*init_plan_id] = match own {
                BoundInitPlan::Timed(timed) if timed.timing == Timing::Lazy => match timed.init_plan {
                    inner @ (BoundInitPlan::Timed(_) | BoundInitPlan::Unused) => inner,
                    inner if *has_effects => inner.timed(Timing::Required),
                    // It may still become a semi join.
                    inner @ BoundInitPlan::List(..) => inner,
                    inner => inner.timed(Timing::Speculative),
                },
                other => other,
            };
        }
        init_plan_ids.last().copied().map(Expr::InitPlan)
    }
}
