//! Adds a sort wherever DataFusion's final validation would reject a plan for lacking one.
//!
//! DataFusion drops a sort whose keys it knows to be constant. A later rewrite can lose that knowledge, for example by
//! moving a projection into the filter that made them so. Plans that pass the validation are left as they are.

use std::sync::Arc;

use datafusion::common::Result as EngineResult;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::physical_expr::{LexOrdering, PhysicalSortExpr};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties as _};

/// The rule. It runs directly before the validation.
#[derive(Debug)]
pub struct AddRequiredSorts;

impl PhysicalOptimizerRule for AddRequiredSorts {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> EngineResult<Arc<dyn ExecutionPlan>> {
        plan.transform_up(sort_inputs).map(|changed| changed.data)
    }

    fn name(&self) -> &'static str {
        "add_required_sorts"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

fn sort_inputs(plan: Arc<dyn ExecutionPlan>) -> EngineResult<Transformed<Arc<dyn ExecutionPlan>>> {
    let mut inputs: Vec<_> = plan.children().into_iter().cloned().collect();
    let mut has_changed = false;
    for (input, required) in inputs.iter_mut().zip(plan.required_input_ordering()) {
        let Some(required) = required.map(|alternatives| alternatives.into_single()) else { continue };
        if input.equivalence_properties().ordering_satisfy_requirement(required.clone())? {
            continue;
        }
        // Ties keep the input's own order, on which the order of the query's result may depend.
        let own = input.output_ordering().into_iter().flat_map(|ordering| ordering.iter().cloned());
        let Some(keys) = LexOrdering::new(required.into_iter().map(PhysicalSortExpr::from).chain(own)) else {
            continue;
        };
        *input = Arc::new(SortExec::new(keys, input.clone()).with_preserve_partitioning(true));
        has_changed = true;
    }
    if !has_changed {
        return Ok(Transformed::no(plan));
    }
    replace_children_if_necessary(plan, inputs).map(Transformed::yes)
}
