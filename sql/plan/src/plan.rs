//! A statement that is ready to run, and the conditions under which it may be reused.
//!
//! A plan is made once for a statement's text and run many times. It holds no values but constants, so prepared
//! statements, the simple protocol's cache and retries share it. It is valid while [`Plan::is_valid_for`] holds.
//! Where the values of its parameters matter, [`Plan::for_values`] chooses among several plans.

mod as_of_policies;
mod effects;
mod short;
mod variants;

use std::sync::Arc;
use std::time::Duration;

pub use variants::PlanFor;
pub(crate) use variants::Variants;

use crate::bind::expressions::domains::declared_types;
use crate::bind::names::NameLookups;
use crate::bind::privileges::RequiredPrivilege;
use crate::bind::state::ParameterDomains;
use crate::bind::variables::NestedPlan;
use crate::catalog::{Catalog, SearchPath, Sequence, Table};
use crate::context::{EvalContext, RoutineCall};
use crate::corrections::Semantics;
use crate::error::Error;
use crate::extended::json::Json;
use crate::logical::assumptions::Assumption;
use crate::logical::effects::Effects;
use crate::logical::expression::Expr;
use crate::optimize::access_paths::UsedStatistics;
use crate::parse::ExplainOptions;
use crate::physical::select::{Cte, SelectPlan};
use crate::physical::statement::{Body, PlannedInitPlan};
use crate::response::Column;
use crate::types::Type;
use crate::value::{Row, Value};

/// A statement ready to run.
#[derive(Debug)]
pub struct Plan {
    /// The statement itself.
    pub body: Body,
    /// EXPLAIN ANALYZE: the body runs, and the result is its plan with measurements.
    pub analyze: Option<Explanation>,
    /// The query of CREATE TABLE AS or SELECT INTO, whose body is a utility.
    pub table_query: Option<Box<SelectPlan>>,
    /// The procedure and the arguments of CALL, whose body is a utility.
    pub call: Option<(Arc<RoutineCall>, Vec<Expr>)>,
    /// Set for a statement inside a routine.
    pub nested: Option<Box<NestedPlan>>,
    /// The types of its parameters.
    pub parameters: Vec<Type>,
    pub(crate) parameter_domains: ParameterDomains,
    /// The columns of its result; `None` if it has none.
    pub columns: Option<Arc<[Column]>>,
    /// The InitPlans. Expressions refer to their results by index.
    pub init_plans: Vec<PlannedInitPlan>,
    /// Its uncorrelated materialized CTEs. Each runs when a reference first needs its rows.
    pub ctes: Vec<Cte>,
    /// Tables used.
    pub tables: Vec<Arc<Table>>,
    /// The ids of the tables that the statement and its CTEs name as targets.
    pub written_tables: Vec<u32>,
    /// The ids of the tables that locking clauses apply to.
    pub locked_tables: Vec<u32>,
    /// `tables` lacks the partitions that it inserts into. Its transaction is notified of each when a row reaches it.
    pub defers_partitions: bool,
    /// Sequences that it is known to use.
    pub sequences: Vec<Arc<Sequence>>,
    /// The name resolution that it relies on.
    pub names: NameLookups,
    /// The catalog's stamp with which it was made.
    pub stamp: u64,
    /// Whether its result shows the contents of the catalog, so that the catalog must be current.
    pub shows_catalog: bool,
    /// Its date and time literals follow the settings of each run, since it was not planned with fixed ones.
    pub reads_literals_at_run: bool,
    /// The statement reads `xmin`, so the rows that it finds and locks later come with their versions.
    pub reads_xmin: bool,
    /// Its effects besides its result.
    pub effects: Effects,
    /// Set if it has data-modifying CTEs, or checks new rows with subqueries on their own table: the storage ids under
    /// which its parts must not see each other's writes.
    pub shared_storage: Option<Vec<u32>>,
    /// The privileges that it requires.
    pub required_privileges: Vec<RequiredPrivilege>,
    /// The statistics that the optimizer chose it with.
    pub(crate) statistics: Vec<UsedStatistics>,
    /// What the optimizer has assumed about the values of its parameters.
    pub(crate) assumptions: Vec<Assumption>,
    /// For a generic plan: the plans for other values.
    pub(crate) variants: Variants,
}

impl Plan {
    /// The types of its parameters for later plans of the same statement.
    pub fn declared_parameters(&self) -> Vec<Option<Type>> {
        declared_types(self.parameters.iter().cloned().map(Some), &self.parameter_domains)
    }

    /// For each parameter, the domain that it was declared with.
    pub fn domains_of_parameters(&self) -> Vec<Option<u32>> {
        (0..self.parameters.len()).map(|at| self.parameter_domains.get(&at).copied()).collect()
    }

    /// Whether the plan is valid under `catalog` and `path`: its names mean the same objects, and those are unchanged.
    pub fn is_valid_for(&self, catalog: &Catalog, path: &SearchPath<'_>) -> bool {
        let is_unchanged = || {
            // Its effects include the triggers of the tables that referential actions change.
            let may_cascade = self.effects.writers > 0 && self.tables.iter().any(|it| !it.references.is_empty());
            !(may_cascade && catalog.has_routines())
                && self.sequences.iter().all(|used| catalog.sequence_by_id(used.id) == Some(used))
                && self.tables.iter().all(|used| catalog.table_by_id(used.id) == Some(used))
                && self.names.is_valid_for_catalog(catalog, path)
        };
        self.names.is_valid_for_session(path)
            && (self.stamp == catalog.stamp() || (!self.uses_catalog() && is_unchanged()))
    }

    /// Whether the optimizer would still choose it: its statistics have not changed materially.
    /// A plan that applies policies also needs `row_security` to be on, and one with patterns the same syntax.
    pub fn has_current_statistics(&self, context: &dyn EvalContext) -> bool {
        self.names.policies.is_allowed(context)
            && self
                .names
                .has_rust_regex
                .is_none_or(|is_rust| is_rust == crate::bind::expressions::regex_syntax::is_rust(context))
            && self.names.semantics.is_none_or(|was| was == Semantics::active())
            && self.statistics.iter().all(|UsedStatistics { table, statistics }| {
                context.table_statistics(table).map(|now| now.generation) == statistics.as_ref().map(|it| it.generation)
            })
    }

    /// The partitions that an INSERT would lock only when a row reaches them.
    pub fn deferred_partitions(&self) -> Option<&[Arc<Table>]> {
        let routing = self.body.bound_target()?.routing.as_ref().filter(|_| self.defers_partitions)?;
        Some(&routing.tree.leaves)
    }

    /// Whether the plan depends on the catalog as a whole.
    fn uses_catalog(&self) -> bool {
        self.shows_catalog || self.defers_partitions || matches!(self.body, Body::Utility(_))
    }

    /// The result of this EXPLAIN statement: each of its lines as a value of the column's type.
    ///
    /// # Errors
    /// 54001 for a plan that is too deep for a `json` value.
    pub fn explain_result(&self, lines: &[String]) -> Result<Vec<Row>, Error> {
        let is_json = self.columns.as_deref().is_some_and(|columns| columns[0].ty == Type::JSON);
        let value = |line: &str| if is_json { Json::new(line).map(Value::of) } else { Ok(Value::text(line)) };
        lines.iter().map(|line| Ok(vec![value(line)?])).collect()
    }

    /// Whether it needs the privileges of the owners of views, which a superuser cannot replace.
    pub fn uses_views(&self) -> bool {
        self.tables.iter().any(|table| table.view.is_some())
    }
}

/// The request to explain a plan.
#[derive(Clone, Copy, Debug)]
pub struct Explanation {
    pub options: ExplainOptions,
    /// Measured when the plan was made, which for a cached plan was in an earlier execution.
    pub(crate) planning_time: Duration,
}
