//! Hides the orderings, constants and equal columns that DataFusion would derive wrongly above a join or a union.
//!
//! - Columns that are constant or equal below the nullable side of an outer join need not be so above it.
//! - A join keeps the order of its leading side. Among rows with equal keys there, the other side's order is lost.
//! - A sort that is pushed into a union's inputs leaves out the columns that are constant or equal in each. The union's
//!   own order is then not recognized, and the plan fails DataFusion's validation.
//!
//! The affected columns pass through a function that is opaque to the optimizer, so no sort is dropped or pushed down.

use std::ops::Range;
use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Result as EngineResult, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, JoinType, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec, SortMergeJoinExec};
use datafusion::physical_plan::projection::{ProjectionExec, ProjectionExpr};
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties as _};

/// The rule. It runs after the sides of joins are chosen, and before `EnsureRequirements` places the sorts.
#[derive(Debug)]
pub struct HideEquivalences;

impl PhysicalOptimizerRule for HideEquivalences {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, config: &ConfigOptions) -> EngineResult<Arc<dyn ExecutionPlan>> {
        let config = Arc::new(config.clone());
        let change = |plan: Arc<dyn ExecutionPlan>| match hidden_columns(&plan) {
            hidden if hidden.is_empty() => Ok(Transformed::no(plan)),
            hidden => hide(plan, &hidden, &config).map(Transformed::yes),
        };
        plan.transform_up(change).map(|changed| changed.data)
    }

    fn name(&self) -> &'static str {
        "hide_equivalences"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// The output columns of `plan` that must be opaque.
fn hidden_columns(plan: &Arc<dyn ExecutionPlan>) -> Range<usize> {
    let (inputs, width) = (plan.children(), plan.schema().fields().len());
    if plan.is::<UnionExec>() {
        return if inputs.into_iter().any(has_equivalences) { 0..width } else { 0..0 };
    }
    // Of the left side, and of the right one.
    let nullable = match join_type(plan) {
        Some(JoinType::Inner) => [false, false],
        Some(JoinType::Left) => [false, true],
        Some(JoinType::Right) => [true, false],
        Some(JoinType::Full) => [true, true],
        _ => return 0..0,
    };
    let ordered = inputs.iter().all(|side| has_order(side));
    let (leads, known) = (plan.maintains_input_order(), has_equivalences(plan));
    let [left, right] = [0, 1].map(|side| nullable[side] && (known || ordered) || ordered && leads[1 - side]);
    let left_width = inputs[0].schema().fields().len();
    (if left { 0 } else { left_width })..(if right { width } else { left_width })
}

/// Whether any columns are known to be constant or equal.
fn has_equivalences(plan: &Arc<dyn ExecutionPlan>) -> bool {
    !plan.properties().equivalence_properties().eq_group().is_empty()
}

fn hide(
    plan: Arc<dyn ExecutionPlan>,
    hidden: &Range<usize>,
    config: &Arc<ConfigOptions>,
) -> EngineResult<Arc<dyn ExecutionPlan>> {
    let schema = plan.schema();
    let output = schema.fields().iter().enumerate().map(|(n, field)| {
        let column: Arc<dyn PhysicalExpr> = Arc::new(Column::new(field.name(), n));
        let expr = if hidden.contains(&n) {
            let function = Arc::new(ScalarUDF::new_from_impl(Opaque::new()));
            let call = |arguments, field| {
                ScalarFunctionExpr::new("opaque", function.clone(), arguments, field, config.clone())
            };
            // Even a volatile function of constants counts as constant, but one without arguments does not.
            let nothing: Arc<dyn PhysicalExpr> = Arc::new(call(Vec::new(), field.clone()));
            Arc::new(call(vec![column, nothing], field.clone()))
        } else {
            column
        };
        ProjectionExpr { expr, alias: field.name().clone() }
    });
    Ok(Arc::new(ProjectionExec::try_new(output, plan)?))
}

fn join_type(plan: &Arc<dyn ExecutionPlan>) -> Option<JoinType> {
    if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
        debug_assert!(join.projection.is_none(), "joins get projections only later");
        return Some(*join.join_type());
    }
    if let Some(join) = plan.downcast_ref::<NestedLoopJoinExec>() {
        return Some(*join.join_type());
    }
    plan.downcast_ref::<SortMergeJoinExec>().map(SortMergeJoinExec::join_type)
}

/// Whether any operator of a plan produces or requires an order.
fn has_order(plan: &Arc<dyn ExecutionPlan>) -> bool {
    plan.is::<SortExec>()
        || plan.output_ordering().is_some()
        || plan.required_input_ordering().iter().any(Option::is_some)
        || plan.children().into_iter().any(has_order)
}

/// Returns its first argument.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Opaque {
    signature: Signature,
}

impl Opaque {
    fn new() -> Opaque {
        Opaque { signature: Signature::variadic_any(Volatility::Volatile) }
    }
}

impl ScalarUDFImpl for Opaque {
    fn name(&self) -> &'static str {
        "opaque"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, arguments: &[DataType]) -> EngineResult<DataType> {
        Ok(arguments.first().cloned().unwrap_or(DataType::Null))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        Ok(args.args.into_iter().next().unwrap_or(ColumnarValue::Scalar(ScalarValue::Null)))
    }
}
