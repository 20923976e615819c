//! Runs the stages for one statement: binding, optimization, and for EXPLAIN printing.

pub mod sql_routine;

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::bind::binder::Binder;
use crate::bind::expressions::domains::declared_types;
use crate::bind::expressions::text_results::or_with_text_results;
use crate::bind::statement::BoundCommand;
use crate::bind::variables::RoutineScope;
use crate::catalog::Catalog;
use crate::context::{EvalContext, RoutineCall};
use crate::error::Error;
use crate::format::FormatSettings;
use crate::logical::assumptions;
use crate::logical::effects::Effects;
use crate::logical::init_plan::InitPlan;
use crate::logical::statement::BoundStatement;
use crate::optimize::Optimizer;
use crate::optimize::parameter_conditions::ParameterConditions;
use crate::optimize::statements::PlannedStatement;
use crate::parse::{ExplainOptions, Parsed, Statement};
use crate::physical::statement::Body;
use crate::plan::{Explanation, Plan, PlanFor, Variants};
use crate::response::Column;
use crate::storage::HistoricalSnapshot;
use crate::types::Type;

/// The inputs for planning a statement, besides its text, the catalog and the session.
#[derive(Clone, Copy, Default)]
pub struct PlanInputs<'a> {
    /// The types that the client declared for the parameters.
    pub parameters: &'a [Option<Type>],
    /// An entry for each AS OF SYSTEM TIME clause. Without them, the plan can only describe the statement.
    pub as_of_snapshots: &'a [Arc<dyn HistoricalSnapshot>],
    /// The settings with which date and time literals are read. Without them, the session reads those at each run.
    pub literal_format: Option<&'a FormatSettings>,
    /// Set for a statement inside a routine.
    pub scope: Option<RoutineScope<'a>>,
    pub values: PlanFor<'a>,
    /// Indexes whose entries are not stored with their rows must not be read.
    pub avoids_global_indexes: bool,
}

fn build(
    parsed: &Parsed,
    catalog: &Arc<Catalog>,
    context: &dyn EvalContext,
    inputs: PlanInputs<'_>,
) -> Result<Plan, Error> {
    let PlanInputs { parameters, as_of_snapshots, literal_format, scope, values, .. } = inputs;
    if let Statement::Explain(explain) = &*parsed.statement {
        let (inner, began) = (Parsed::inner(explain.statement.clone(), parsed.positions.clone()), Instant::now());
        let scope = scope.map(|scope| RoutineScope { result: None, ..scope });
        let plan = build(&inner, catalog, context, PlanInputs { scope, ..inputs })?;
        return Ok(plan.explained(explain.options, began.elapsed(), context));
    }
    let bind = |reads_xmin| {
        let mut binder = Binder::new(catalog, context, &parsed.positions, parameters);
        (binder.as_of_snapshots, binder.literal_format, binder.reads_xmin) =
            (as_of_snapshots, literal_format, reads_xmin);
        binder.mode.variables = scope.map(|scope| scope.variables);
        binder.mode.pinned = scope.and_then(|scope| scope.variables.pinned_names().cloned());
        binder.views.keeps_calls = scope.is_some_and(|scope| scope.variables.is_only_checked());
        binder.command(parsed).map(|command| (binder, command))
    };
    let (mut binder, mut command) = bind(false)?;
    // The row keys that were bound before the first `xmin` have to be taken out of row addresses.
    if binder.reads_xmin {
        (binder, command) = bind(true)?;
    }
    if binder.has_retyped_parameters {
        let declared = declared_types(binder.parameters, &binder.parameter_domains);
        return build(parsed, catalog, context, PlanInputs { parameters: &declared, ..inputs });
    }
    let nested = scope.map(|scope| binder.nested_plan(&command.statement, scope).map(Box::new)).transpose()?;
    let mut plan = Plan { nested, ..optimized(binder, command, inputs)? };
    if matches!(values, PlanFor::AnyValues) && plan.reads_only_by_key() {
        plan.assumptions.clear();
    }
    Ok(plan)
}

/// Optimizes a bound statement, and keeps what the binder has recorded about it.
fn optimized(mut binder: Binder<'_>, command: BoundCommand, inputs: PlanInputs<'_>) -> Result<Plan, Error> {
    let PlanInputs { values, avoids_global_indexes, .. } = inputs;
    let BoundCommand { statement, table_query, call } = command;
    let (mut statement, utility) = match (table_query, statement) {
        (Some(query), BoundStatement::Utility(utility)) => (BoundStatement::Select(query), Some(utility)),
        (_, statement) => (statement, None),
    };
    let (mut init_plans, mut ctes) = (std::mem::take(&mut binder.init_plans), std::mem::take(&mut binder.ctes));
    let mut optimizer = Optimizer::new(&binder);
    optimizer.avoids_global_indexes = avoids_global_indexes;
    let (values, constants) = match values {
        PlanFor::AnyValues => (None, None),
        PlanFor::ValuesLike(values) => (Some(values), None),
        PlanFor::OnlyValues(values) => (Some(values), Some(values)),
    };
    if values.is_some_and(|values| values.len() < binder.parameters.len()) {
        return Err(Error::internal("a statement was planned for fewer values than it has parameters"));
    }
    let (planned, assumptions) = assumptions::collect(values, || {
        if !binder.parameters.is_empty() {
            let pass = ParameterConditions { context: binder.context, constants };
            pass.apply(&mut statement, &mut init_plans, &mut ctes);
        }
        optimizer.statement(statement, init_plans, ctes)
    });
    let PlannedStatement { body, init_plans, ctes } = planned?;
    let Optimizer { scanned_partitions: mut used_partitions, used_statistics, checks_read_target, .. } = optimizer;
    let (body, table_query) = match (utility, body) {
        (Some(utility), Body::Select(query)) => (Body::Utility(utility), Some(Box::new(query))),
        (_, body) => (body, None),
    };
    let parts = init_plans.iter().filter_map(|it| if let InitPlan::Part(part) = it { Some(&part.body) } else { None });
    let bodies = Vec::from_iter(parts.chain([&body]));
    let (effects, shares_storage) = (Effects::of(&body, &bodies, &binder), bodies.len() > 1 || checks_read_target);
    let defers_partitions = !shares_storage && may_defer_partitions(&body, effects);
    let written = bodies.iter().filter(|body| !defers_partitions && !writes_only_scanned_partitions(body));
    let written = written.filter_map(|body| body.bound_target()?.routing.as_ref());
    used_partitions.extend(written.flat_map(|routing| &routing.tree.leaves).map(|leaf| leaf.id));
    binder.use_partitions(&used_partitions, matches!(body, Body::Utility(_)));
    Ok(Plan {
        effects,
        written_tables: bodies.iter().filter_map(|body| Some(body.target()?.id)).collect(),
        locked_tables: std::mem::take(&mut binder.dependencies.locked_tables),
        defers_partitions,
        shared_storage: shares_storage.then(|| binder.shared_storage()),
        columns: call.as_ref().map_or_else(|| body.columns(), |(call, _)| call_columns(call)),
        parameters: binder.parameter_types()?,
        body,
        analyze: None,
        table_query,
        call,
        nested: None,
        parameter_domains: binder.parameter_domains,
        init_plans,
        ctes,
        tables: binder.dependencies.tables,
        sequences: binder.sequences,
        names: binder.dependencies.names,
        stamp: binder.catalog.stamp(),
        shows_catalog: binder.dependencies.shows_catalog,
        reads_literals_at_run: binder.literal_format.is_none(),
        reads_xmin: binder.reads_xmin,
        required_privileges: binder.dependencies.required_privileges,
        statistics: used_statistics,
        assumptions,
        variants: Variants::default(),
    })
}

/// Whether it is an INSERT whose partitions are known only when it runs. An upsert reads them too, so it must know
/// them beforehand to hide the writes of its routines from itself.
fn may_defer_partitions(body: &Body, effects: Effects) -> bool {
    let Body::Insert(insert) = body else { return false };
    insert.target.routing.as_ref().is_some_and(|routing| !routing.is_pruned)
        && !(insert.upsert.is_some() && effects.calls_routines)
}

/// Whether it is an UPDATE or DELETE that changes rows only in the partitions where its query finds them.
fn writes_only_scanned_partitions(body: &Body) -> bool {
    let Body::Change(change) = body else { return false };
    change.source_query.is_some()
        && change.target.routing.as_ref().is_some_and(|it| !it.tree.nodes.is_empty() && !it.may_move_rows())
}

impl Plan {
    /// Plans a statement.
    ///
    /// # Errors
    /// Any error in its names, types and clauses, with its position.
    pub fn new(
        parsed: &Parsed,
        catalog: &Arc<Catalog>,
        context: &dyn EvalContext,
        inputs: PlanInputs<'_>,
    ) -> Result<Plan, Error> {
        or_with_text_results(|| build(parsed, catalog, context, inputs))
    }

    /// The generic plan of a statement inside a routine. Its parameters are the variables that it uses.
    ///
    /// # Errors
    /// As [`Plan::new`]; 42P13 and 42601 if its rows do not fit the result type.
    pub fn in_routine(
        parsed: &Parsed,
        catalog: &Arc<Catalog>,
        context: &dyn EvalContext,
        scope: RoutineScope<'_>,
    ) -> Result<Plan, Error> {
        Plan::new(parsed, catalog, context, PlanInputs { scope: Some(scope), ..PlanInputs::default() })
    }

    /// The plan of EXPLAIN for this plan. With ANALYZE it keeps its body, so it is authorized, retried and committed as
    /// the statement itself is.
    pub(crate) fn explained(self, options: ExplainOptions, planning_time: Duration, context: &dyn EvalContext) -> Plan {
        let (explanation, columns) =
            (Explanation { options, planning_time }, Some(crate::print::explain::columns(options)));
        if options.analyze {
            return Plan { columns, analyze: Some(explanation), ..self };
        }
        Plan {
            body: Body::Explain(explanation.rows(&self, None, context)),
            columns,
            init_plans: Vec::new(),
            ctes: Vec::new(),
            sequences: Vec::new(),
            effects: Effects::of_explain(),
            written_tables: Vec::new(),
            locked_tables: Vec::new(),
            shared_storage: None,
            ..self
        }
    }
}

/// The row that CALL returns, if the procedure has output parameters.
fn call_columns(call: &RoutineCall) -> Option<Arc<[Column]>> {
    let columns = call.columns.iter().map(|(name, ty)| Column::plain(name, ty.clone()));
    call.routine.outputs().next().map(|_| columns.collect())
}
