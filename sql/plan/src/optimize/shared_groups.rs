//! Computing equal groupings of a table once, as a CTE or view that is referenced several times needs.
//!
//! The pass runs over finished plans, so each reference has already received its own predicates and access path. It
//! visits only plans that run once per statement, and these have no arguments.

use std::collections::BTreeMap;

use super::Optimizer;
use crate::logical::routine_call::Calls as _;
use crate::physical::estimate::Estimates;
use crate::physical::operator::{JoinSide, Operator, Shared};
use crate::physical::select::{SelectPlan, Source};
use crate::response::Column;

/// A cheaper scan is simply repeated.
const SCAN_COST_MIN: f64 = 5000.0;
/// A shared scan takes no key filter. That costs little if its groups have at least this many rows.
const ROWS_PER_GROUP_MIN: f64 = 10.0;

impl Optimizer<'_, '_> {
    /// Makes the equal groupings in the `queries` of one read-only statement share their result.
    pub(super) fn share_groups(&mut self, queries: Vec<&mut SelectPlan>) {
        let candidates = candidates(queries);
        if candidates.len() < 2 {
            return;
        }
        let mut by_definition: BTreeMap<String, Vec<&mut SelectPlan>> = BTreeMap::new();
        for plan in candidates {
            if let Some(definition) = definition(plan) {
                by_definition.entry(definition).or_default().push(plan);
            }
        }
        for plans in by_definition.into_values().filter(|plans| plans.len() > 1) {
            let id = self.next_id();
            plans.into_iter().for_each(|plan| self.share(plan, id));
        }
    }

    /// Moves the scan and the grouping of `plan` below a [`Shared`]. HAVING and the later stages stay.
    fn share(&mut self, plan: &mut SelectPlan, id: usize) {
        let Some(mut grouping) = plan.grouping.take() else { return };
        let types = grouping.types.iter().chain(grouping.aggregates.iter().map(|call| &call.function.result));
        let columns: Vec<Column> = types.map(|ty| Column::plain("?column?", ty.clone())).collect();
        let input = SelectPlan {
            filter: std::mem::replace(&mut plan.filter, grouping.having.take()),
            grouping: Some(grouping),
            estimates: plan.estimates,
            ..SelectPlan::of_source(std::mem::replace(&mut plan.source, Source::OneRow), columns.into())
        };
        plan.source = Source::Operator(Box::new(Operator::Shared(Shared { id, input })));
        plan.estimates = Estimates { id: self.next_id(), source: plan.estimates.result, ..plan.estimates };
    }
}

/// The plans that group a long scan and run once.
fn candidates(queries: Vec<&mut SelectPlan>) -> Vec<&mut SelectPlan> {
    // Each plan comes with whether a key filter may reach it.
    let mut pending: Vec<_> = queries.into_iter().map(|plan| (plan, false)).collect();
    let mut found = Vec::new();
    while let Some((plan, is_filtered)) = pending.pop() {
        if plan.grouping.is_some() && matches!(plan.source, Source::Table(_)) {
            let Estimates { source, result, .. } = plan.estimates;
            if source.total >= SCAN_COST_MIN && (!is_filtered || result.rows * ROWS_PER_GROUP_MIN <= source.rows) {
                found.push(plan);
            }
            continue;
        }
        match &mut plan.source {
            Source::Subquery(input, _) => pending.push((input, is_filtered)),
            Source::Operator(operator) => match &mut **operator {
                Operator::HashJoin(join) => {
                    pending.push((&mut join.outer, is_filtered || join.filtered == Some(JoinSide::Outer)));
                    pending.push((&mut join.inner, join.filtered == Some(JoinSide::Inner)));
                }
                Operator::NestedLoop(join) => pending.push((&mut join.outer, is_filtered)),
                Operator::Append(plans) => pending.extend(plans.iter_mut().map(|plan| (plan, false))),
                Operator::SetOperation(set) => pending.extend([(&mut set.left, false), (&mut set.right, false)]),
                Operator::Subplans(subplans) => pending.push((&mut subplans.input, false)),
                Operator::Window(window) => pending.push((&mut window.input, false)),
                Operator::Unique(unique) => pending.push((&mut unique.input, false)),
                _ => {}
            },
            _ => {}
        }
    }
    found
}

/// Everything that decides the groups of a plan before HAVING; `None` if two runs may differ.
fn definition(plan: &SelectPlan) -> Option<String> {
    let (Source::Table(access), Some(grouping)) = (&plan.source, &plan.grouping) else { return None };
    let has_columns = !grouping.keys.is_empty() || !grouping.aggregates.is_empty();
    if !has_columns || grouping.sets.is_some() || access.as_of.is_some() || plan.is_volatile() || plan.has_calls() {
        return None;
    }
    let scan = (access.table.id, &access.columns, &access.path, access.ordered, access.reverse);
    Some(format!("{:?}", (scan, &plan.filter, &grouping.keys, &grouping.types, &grouping.aggregates)))
}
