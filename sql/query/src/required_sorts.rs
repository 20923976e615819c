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
        // The query's ORDER BY may rely on the input's declared order, and nothing checks that again. So that order
        // breaks ties, and gives the direction of keys that may have any, such as those of PARTITION BY.
        let own = || input.output_ordering().into_iter().flat_map(|ordering| ordering.iter());
        let keys = required.into_iter().map(|mut key| {
            key.options = key.options.or_else(|| own().find(|it| it.expr.eq(&key.expr)).map(|it| it.options));
            PhysicalSortExpr::from(key)
        });
        let Some(keys) = LexOrdering::new(keys.chain(own().cloned())) else { continue };
        *input = Arc::new(SortExec::new(keys, input.clone()).with_preserve_partitioning(true));
        has_changed = true;
    }
    if !has_changed {
        return Ok(Transformed::no(plan));
    }
    replace_children_if_necessary(plan, inputs).map(Transformed::yes)
}

#[cfg(test)]
mod tests {
    use datafusion::arrow::compute::SortOptions;
    use datafusion::arrow::datatypes::{DataType, Field, Schema};
    use datafusion::physical_expr::expressions::col;
    use datafusion::physical_expr::{LexRequirement, OrderingRequirements, PhysicalSortRequirement};
    use datafusion::physical_optimizer::output_requirements::OutputRequirementExec;
    use datafusion::physical_plan::Distribution;
    use datafusion::physical_plan::empty::EmptyExec;

    use super::*;

    #[test]
    fn an_added_sort_keeps_the_directions_and_further_keys_of_its_input() {
        let schema =
            Arc::new(Schema::new(["a", "b", "c"].map(|name| Field::new(name, DataType::Int32, true)).to_vec()));
        let column = |name| col(name, &schema).unwrap();
        let descending = |name| PhysicalSortExpr::new(column(name), SortOptions::new(true, true));
        let own = LexOrdering::new(["a", "b"].map(descending)).unwrap();
        let input = Arc::new(SortExec::new(own, Arc::new(EmptyExec::new(schema.clone()))));
        let required = LexRequirement::new(["c", "a"].map(|name| PhysicalSortRequirement::new(column(name), None)));
        let required = required.map(OrderingRequirements::new);
        let plan = Arc::new(OutputRequirementExec::new(input, required, Distribution::SinglePartition, None));

        let plan = sort_inputs(plan).unwrap().data;
        let added = plan.children()[0].downcast_ref::<SortExec>().unwrap().expr();
        assert_eq!(added.to_string(), "c@2 ASC NULLS LAST, a@0 DESC, b@1 DESC");
    }
}
