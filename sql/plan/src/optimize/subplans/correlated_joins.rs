//! Running a correlated join once for all outer rows, instead of once for each.
//!
//! The correlated conditions move above the join, whose rows are then kept in a hash table by them. Conditions with
//! subplans move too, so that they run only for the rows that are looked up.

use super::CHEAP_RUN;
use crate::error::Error;
use crate::functions::BinaryOp;
use crate::logical::expression::Expr;
use crate::optimize::build::{HASH_BUILD, HASH_PROBE, PhysicalPlan, ROW};
use crate::optimize::rel::{Columns, Rel};
use crate::optimize::rewrite::with_conditions;
use crate::optimize::search::Requirements;
use crate::optimize::{MATERIALIZE_BYTES_MAX, Optimizer, grow_stack};
use crate::physical::estimate::Estimate;
use crate::physical::operator::{JoinType, Materialize, Operator};
use crate::value::Value;

impl Optimizer<'_, '_> {
    /// The cheaper of running the join `rel` for each of `loops` outer rows, and running it once.
    pub(super) fn correlated_join(
        &mut self,
        rel: &Rel,
        required: &Requirements<'_>,
        loops: f64,
    ) -> Result<Option<PhysicalPlan>, Error> {
        let Some(direct) = self.plan_operator(rel, required)? else { return Ok(None) };
        let cost = direct.estimate().cost_of(required.goal);
        if cost <= CHEAP_RUN || !self.has_search_budget() || self.rel_is_volatile(rel) {
            return Ok(Some(direct));
        }
        let kept = self.materialized_join(rel, required, loops, direct.memory.max(MATERIALIZE_BYTES_MAX))?;
        Ok(kept.filter(|kept| kept.estimate().cost_of(required.goal) < cost).or(Some(direct)))
    }

    /// `None` unless the join can be separated from its correlated conditions, one of those is an equality, and it is
    /// expected to hold at most `held_max` bytes.
    fn materialized_join(
        &mut self,
        rel: &Rel,
        required: &Requirements<'_>,
        loops: f64,
        held_max: f64,
    ) -> Result<Option<PhysicalPlan>, Error> {
        let (own, mut conditions) = (rel.columns(), Vec::new());
        let Some(input) = self.lift_conditions(rel, true, &own, &mut conditions) else { return Ok(None) };
        // Conditions without subqueries will be checked first, wherever they came from.
        if !conditions.iter().all(|it| self.has_subquery(it) || self.cannot_fail(it)) {
            return Ok(None);
        }
        let columns = required.with_columns(self.uses(&conditions)).columns;
        let (equalities, rest): (Vec<Expr>, Vec<Expr>) =
            conditions.into_iter().partition(|it| self.hash_key(it, &own).is_some());
        if equalities.is_empty() || !self.free_columns(&input).is_empty() {
            return Ok(None);
        }
        let whole = Requirements { columns, order: &[], goal: None, loops: None };
        let kept = self.plan_unordered(&input, &whole)?;
        let (all, memory) = (kept.estimate(), kept.memory + self.bytes(&kept));
        if memory > held_max {
            return Ok(None);
        }
        let matching = self.filter(input, equalities.clone());
        // It serves the first run.
        let each_run = Requirements { loops: Some(1.0), ..whole.with_columns(kept.layout.iter().copied()) };
        let Some(direct) = self.plan_operator(&matching, &each_run)? else { return Ok(None) };
        let direct = self.arrange(direct, &kept.layout);

        let rows = all.rows * self.selectivity(&equalities, &kept.layout, all.rows);
        let startup = (direct.estimate().total + all.total + all.rows * HASH_BUILD) / loops;
        let estimate = Estimate { rows, startup, total: startup + HASH_PROBE + rows * ROW };
        let (keys, values) = self.bind_keys(&equalities, &own, &kept.layout);
        let materialize = Materialize {
            id: self.next_id(),
            input: kept.plan,
            keys,
            values,
            direct: Some(direct.plan),
            has_ambiguous_ties: false,
        };
        let output = self.of_operator(Operator::Materialize(materialize), kept.layout, estimate, memory);
        self.add_conditions(output, &rest, required).map(Some)
    }

    /// `rel` without the conditions that go into `lifted`. None do unless `can_lift`. The remainder will meet more rows
    /// than before, so the result is `None` unless it has only scans, joins and conditions that cannot fail.
    fn lift_conditions(&self, rel: &Rel, can_lift: bool, own: &Columns, lifted: &mut Vec<Expr>) -> Option<Rel> {
        let split = |conditions: &[Expr], can_lift: bool, lifted: &mut Vec<Expr>| {
            let is_lifted = |it: &Expr| can_lift && (!self.uses([it]).is_subset(own) || self.runs_subplans_per_row(it));
            let (moved, staying): (Vec<Expr>, Vec<Expr>) = conditions.iter().cloned().partition(is_lifted);
            lifted.extend(moved);
            staying.iter().all(|it| self.cannot_fail(it)).then_some(staying)
        };
        match rel {
            Rel::Scan { policies, .. } => policies.iter().all(|it| self.cannot_fail(it)).then(|| rel.clone()),
            Rel::Filter { input, conditions } => {
                let input = grow_stack(|| self.lift_conditions(input, can_lift, own, lifted))?;
                Some(with_conditions(input, split(conditions, can_lift, lifted)?))
            }
            Rel::Join { left, right, join_type, on } if *join_type != JoinType::Full => {
                let can_lift_right = can_lift && *join_type == JoinType::Inner;
                let left = grow_stack(|| self.lift_conditions(left, can_lift, own, lifted))?;
                let right = grow_stack(|| self.lift_conditions(right, can_lift_right, own, lifted))?;
                let on = split(on, can_lift_right, lifted)?;
                Some(Rel::Join { left: Box::new(left), right: Box::new(right), join_type: *join_type, on })
            }
            _ => None,
        }
    }

    /// Whether no row can make it raise an error.
    pub(super) fn cannot_fail(&self, condition: &Expr) -> bool {
        let is_safe = match condition {
            // Only a misplaced escape character makes LIKE fail.
            Expr::Binary(binary) if matches!(binary.0.op, BinaryOp::Like | BinaryOp::NotLike) => {
                binary.1.is_leakproof()
                    && matches!(&binary.2, Expr::Constant(Value::Text(pattern)) if !pattern.contains('\\'))
            }
            _ => condition.is_leakproof(),
        };
        is_safe && !self.has_subquery(condition)
    }

    /// Whether it has subplans, and all of them are correlated. An uncorrelated one runs less often below the join.
    pub(super) fn runs_subplans_per_row(&self, condition: &Expr) -> bool {
        let mut are_correlated = true;
        condition.walk(&mut |part| {
            are_correlated &= self.subquery_in(part).is_none_or(|it| !self.free_columns(&it.query.rel).is_empty());
        });
        are_correlated && self.has_subplan(condition)
    }
}
