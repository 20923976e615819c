//! Gives a UNION ALL an order by merging its sorted branches, so that a query which wants the first rows stops early.

use super::Optimizer;
use super::build::PhysicalPlan;
use super::rel::{Branch, Id, Key};
use super::search::{OrderKey, Requirements};
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::logical::query::SortKey;
use crate::physical::estimate::Estimate;
use crate::physical::operator::{MergeAppend, Operator};

impl Optimizer<'_, '_> {
    /// `None` if all rows will be read, or if every branch would have to be sorted.
    pub(super) fn plan_merge_append(
        &mut self,
        branches: &[Branch],
        columns: &[Id],
        required: &Requirements<'_>,
    ) -> Result<Option<PhysicalPlan>, Error> {
        let sorted_by = |key: &OrderKey| if let Expr::Column(id) = key.expr { Some(id) } else { None };
        let required = &required.with_columns(required.order.iter().filter_map(sorted_by));
        let kept = Vec::from_iter((0..columns.len()).filter(|at| required.columns.contains(&columns[*at])));
        let pick = |ids: &[Id]| Vec::from_iter(kept.iter().map(|at| ids[*at]));
        let layout = pick(columns);
        let order = Vec::from_iter(required.order.iter().map_while(|key| {
            let ordinal = layout.iter().position(|id| Some(*id) == sorted_by(key))?;
            Some(SortKey { ordinal, descending: key.descending, nulls_first: key.nulls_first })
        }));
        if order.is_empty() || required.goal.is_none() || !self.has_search_budget() {
            return Ok(None);
        }
        let (mut inputs, mut has_order) = (Vec::with_capacity(branches.len()), false);
        for Branch { rel, output } in branches {
            let output = pick(output);
            let key = |&SortKey { ordinal, descending, nulls_first }| {
                let column = output[ordinal];
                (
                    Key { column, descending, nulls_first },
                    OrderKey { expr: Expr::Column(column), descending, nulls_first },
                )
            };
            let (keys, own_order): (Vec<Key>, Vec<OrderKey>) = order.iter().map(key).unzip();
            let all = required.all_rows(output.iter().copied().collect());
            let ordered = self.plan(rel, &Requirements { order: &own_order, goal: required.goal, ..all.clone() })?;
            has_order |= ordered.is_some();
            let sorted = match ordered {
                Some(input) if input.ordered >= keys.len() => input,
                Some(input) => self.sort_incrementally(input, &own_order, &keys),
                None => {
                    let input = self.plan_unordered(rel, &all)?;
                    self.add_sort(input, &keys, None)
                }
            };
            inputs.push(self.arrange(sorted, &output));
        }
        if !has_order {
            return Ok(None);
        }
        let sum = |part: fn(Estimate) -> f64| inputs.iter().map(|input| part(input.estimate())).sum::<f64>();
        let estimate = Estimate { rows: sum(|it| it.rows), startup: sum(|it| it.startup), total: sum(|it| it.total) };
        let (ordered, memory) = (order.len(), inputs.iter().map(|input| input.memory).sum());
        let merge = MergeAppend { plans: inputs.into_iter().map(|input| input.plan).collect(), order };
        Ok(Some(PhysicalPlan { ordered, ..self.of_operator(Operator::MergeAppend(merge), layout, estimate, memory) }))
    }
}
