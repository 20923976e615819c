//! Marks the joins that run at the replicas. The nodes below such a join still show the optimizer's plan, which has the
//! same relations and conditions, and which runs if the replicas cannot.

use super::describe::Describer;
use super::node::PlanNode;
use crate::physical::join_pushdown::{JoinMethod, JoinPushdown, JoinedRelation, join_pushdown};
use crate::physical::select::{SelectPlan, Source};
use crate::settings::JoinPushdownMode;

impl Describer<'_> {
    /// The steps of the plan's source, if it is a join that runs at the replicas. With ANALYZE, that is what happened.
    pub(super) fn join_at_replicas<'p>(&mut self, plan: &'p SelectPlan) -> Option<JoinPushdown<'p>> {
        let has_run = self.actuals(plan.estimates.id).is_none_or(|actuals| actuals.is_joined_at_replicas);
        if !has_run || self.is_joined_at_replicas(plan) {
            return None;
        }
        let mode = JoinPushdownMode::of(&self.context.setting(JoinPushdownMode::SETTING).unwrap_or_default());
        let join = join_pushdown(plan, self.context.grid_semantics(), mode)?;
        self.joined_plans.extend(join.covered.iter().map(|plan| std::ptr::from_ref(*plan)));
        Some(join)
    }

    /// Whether the plan is a part of such a join, and so does not run by itself.
    pub(super) fn is_joined_at_replicas(&self, plan: &SelectPlan) -> bool {
        self.joined_plans.contains(&std::ptr::from_ref(plan))
    }
}

pub(super) fn add_join_details(node: &mut PlanNode, join: &JoinPushdown<'_>) {
    let step = |relation: &JoinedRelation<'_>| match &relation.method {
        JoinMethod::Lookup { table, .. } => format!("look up {}", table.access.table.name),
        JoinMethod::Broadcast { plan: SelectPlan { source: Source::Table(access), .. }, .. } => {
            format!("broadcast {}", access.table.name)
        }
        JoinMethod::Broadcast { .. } => "broadcast a subquery".to_owned(),
    };
    let scan = format!("scan {}", join.driver.access.table.name);
    let steps = Vec::from_iter([scan].into_iter().chain(join.relations().map(step)));
    node.line(format!("Join (at the replicas): {}", steps.join(", ")), "Replica Join", steps);
    if join.stages.groups {
        node.line("Partial aggregate (at the replicas)", "Replica Aggregate", true);
    }
    if join.stages.top_n {
        node.line("Top-N sort (at the replicas)", "Replica Top-N", true);
    }
}
