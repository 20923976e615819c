//! Keeps DataFusion's planning within the statement's time and memory, by checking between its rules.

use std::sync::Arc;

use datafusion::common::Result as EngineResult;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::{Optimizer, OptimizerConfig, OptimizerRule};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use quorate_sql::error::Error;
use quorate_sql::plan::limits::check_limits;

use crate::error::{from_engine, to_engine};

/// About the memory that planning takes for each operator.
const OPERATOR_BYTES: usize = 4 << 10;

type PhysicalRules = Vec<Arc<dyn PhysicalOptimizerRule + Send + Sync>>;

/// 53200 if the plan cannot be optimized. Decorrelation shares subtrees, which the first rule copies for each use.
pub fn admit(plan: &LogicalPlan) -> Result<(), Error> {
    let mut bytes = 0;
    let walked = plan.apply_with_subqueries(|_| {
        bytes += OPERATOR_BYTES;
        check_limits().and_then(|()| Ok(quorate_budget::admit(bytes)?)).map_err(to_engine)?;
        Ok(TreeNodeRecursion::Continue)
    });
    walked.map(drop).map_err(from_engine)
}

/// The default logical rules, each after a check.
pub fn logical_rules() -> Vec<Arc<dyn OptimizerRule + Send + Sync>> {
    Optimizer::new().rules.into_iter().flat_map(|rule| [Arc::new(CheckLimits) as _, rule]).collect()
}

/// The same rules, each after a check.
pub fn physical_rules(rules: PhysicalRules) -> PhysicalRules {
    rules.into_iter().flat_map(|rule| [Arc::new(CheckLimits) as _, rule]).collect()
}

#[derive(Debug)]
struct CheckLimits;

impl OptimizerRule for CheckLimits {
    fn name(&self) -> &'static str {
        "check_limits"
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> EngineResult<Transformed<LogicalPlan>> {
        check_limits().map(|()| Transformed::no(plan)).map_err(to_engine)
    }
}

impl PhysicalOptimizerRule for CheckLimits {
    fn name(&self) -> &'static str {
        "check_limits"
    }

    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> EngineResult<Arc<dyn ExecutionPlan>> {
        check_limits().map(|()| plan).map_err(to_engine)
    }

    fn schema_check(&self) -> bool {
        false
    }
}
