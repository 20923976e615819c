//! From statements to plans.
//!
//! A plan is made once for a statement's text and run many times: names are resolved to positions, types and conversions are settled,
//! and the way to the rows is chosen ([`access`]). It holds no values but constants, so that prepared statements, the simple
//! protocol's cache and retries share it. A plan is good as long as the tables it used are the same ([`Plan::fits`]).

pub mod access;
pub mod binder;
pub mod cte;
pub mod effects;
pub mod estimate;
pub mod explain;
pub mod expression;
pub mod from;
pub mod index_path;
pub mod init_calls;
pub mod inverted;
pub mod join_filter;
pub mod level;
pub mod limits;
pub mod locking;
pub mod merge;
pub mod name_scope;
pub mod names;
pub mod needs;
pub mod operator;
pub mod partitions;
pub mod parts;
pub mod past;
pub mod portable;
pub mod pushdown;
pub mod relational;
pub mod routine_call;
pub mod routine_result;
pub mod select;
pub mod series;
pub mod sql_routine;
pub mod system_lookup;
pub mod target;
pub mod triggers;
pub mod upsert;
pub mod values;
pub mod variables;
pub mod views;
pub mod write;

mod aggregates;
mod arrays;
mod assignment;
mod calls;
mod chains;
mod choice;
pub mod collation;
mod conjunct_order;
mod copy;
mod corrections;
mod create_as;
mod definitions;
mod deparse;
mod domains;
mod feature_level;
mod grouping;
mod implication;
mod joins;
mod literals;
mod operators;
mod optimizer;
mod outer;
mod output;
mod records;
mod recursion;
mod regex_syntax;
mod routine_lookup;
mod row_order;
mod row_security;
mod search_cycle;
mod sequences;
mod similar;
mod stages;
mod system_columns;
mod table_functions;
mod text_results;
mod untyped;
mod user_types;
mod volatile;
mod windows;
mod with;

use std::sync::Arc;
use std::time::Instant;

use binder::{Binder, Prerequisite};
use choice::UsedStatistics;
use effects::Effects;
use expression::Expr;
use merge::MergePlan;
use optimizer::Optimizer;
use routine_call::RoutineCall;
use select::SelectPlan;
use variables::{NestedPlan, RoutineScope};
use write::{ChangePlan, CopyInPlan, InsertPlan};

use crate::answer::Column;
use crate::catalog::{Catalog, SearchPath, Sequence, Table};
use crate::context::EvalContext;
use crate::corrections::Correction;
use crate::error::Error;
use crate::parse::privileges::Privileges;
use crate::parse::{Parsed, Statement, TableLock};
use crate::storage::Past;
use crate::types::Type;

/// A statement ready to run.
#[derive(Debug)]
pub struct Plan {
    /// What to do.
    pub body: Body,
    /// EXPLAIN ANALYZE: the body runs, and the result is its plan with measurements.
    pub analyze: Option<explain::Explanation>,
    /// The query of CREATE TABLE AS or SELECT INTO, whose body is a utility.
    pub table_query: Option<Box<SelectPlan>>,
    /// The procedure and the arguments of CALL, whose body is a utility.
    pub call: Option<(Arc<RoutineCall>, Vec<Expr>)>,
    /// Set for a statement inside a routine.
    pub nested: Option<Box<NestedPlan>>,
    /// The types of its parameters.
    pub parameters: Vec<Type>,
    parameter_domains: domains::ParameterDomains,
    /// The columns of its result; `None` if it has none.
    pub columns: Option<Arc<[Column]>>,
    /// To be worked out before the body, in order.
    pub prerequisites: Vec<Prerequisite>,
    /// Its uncorrelated materialized CTEs. Each runs when a reference first needs its rows.
    pub ctes: Vec<cte::Cte>,
    /// Tables used.
    pub tables: Vec<Arc<Table>>,
    /// Sequences that it is known to draw from.
    pub sequences: Vec<Arc<Sequence>>,
    /// The name resolution that it relies on.
    pub names: names::NameLookups,
    /// The catalog's stamp with which it was made.
    pub stamp: u64,
    /// Whether its answer shows what is in the catalog, so that an outdated one will not do.
    pub shows_catalog: bool,
    /// Its effects besides its result.
    pub effects: Effects,
    /// Set if it has data-modifying CTEs, or checks new rows with subqueries on their own table: the storage ids under
    /// which its parts must not see each other's writes.
    pub shared_storage: Option<Vec<u32>>,
    /// The privileges that it takes.
    pub needs: Vec<needs::Need>,
    /// The statistics that the optimizer chose it with.
    statistics: Vec<UsedStatistics>,
}

/// What a plan does.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "each plan lives in an Arc of its own, and most are queries")]
pub enum Body {
    /// A query.
    Select(SelectPlan),
    /// INSERT.
    Insert(Box<InsertPlan>),
    /// UPDATE or DELETE.
    Change(Box<ChangePlan>),
    /// MERGE.
    Merge(Box<MergePlan>),
    /// COPY FROM STDIN.
    CopyIn(Box<CopyInPlan>),
    /// COPY TO STDOUT.
    CopyOut(Box<SelectPlan>, crate::format::copy::CopyOptions),
    /// EXPLAIN without ANALYZE: its rows.
    Explain(Vec<String>),
    /// Nothing to plan: the session or the catalog does it.
    Utility(Arc<Statement>),
}

impl Body {
    /// The columns of its result; `None` if it has none.
    pub fn columns(&self) -> Option<Arc<[Column]>> {
        match self {
            Body::Select(select) => Some(select.columns.clone()),
            Body::Insert(insert) => insert.returning.as_ref().map(|returning| returning.columns.clone()),
            Body::Change(change) => change.returning.as_ref().map(|returning| returning.columns.clone()),
            Body::Merge(_) | Body::CopyIn(_) | Body::CopyOut(..) | Body::Explain(_) => None,
            Body::Utility(statement) => utility_columns(statement),
        }
    }

    /// The table whose rows it changes.
    pub fn target(&self) -> Option<&Arc<Table>> {
        match self {
            Body::Insert(insert) => Some(&insert.target.table),
            Body::Change(change) => Some(&change.target.table),
            Body::Merge(merge) => Some(&merge.target.table),
            Body::CopyIn(copy) => Some(&copy.target.table),
            Body::Select(_) | Body::CopyOut(..) | Body::Explain(_) | Body::Utility(_) => None,
        }
    }

    /// The name of a command that changes rows; otherwise SELECT.
    pub fn command(&self) -> &'static str {
        match self {
            Body::Insert(_) => "INSERT",
            Body::Change(change) if change.is_update() => "UPDATE",
            Body::Change(_) => "DELETE",
            Body::Merge(_) => "MERGE",
            Body::CopyIn(_) => "COPY FROM",
            Body::Select(_) | Body::CopyOut(..) | Body::Explain(_) | Body::Utility(_) => "SELECT",
        }
    }
}

impl Plan {
    /// Plans a statement. `pasts` has one for each of its clauses AS OF SYSTEM TIME; without, it is only good for describing the statement.
    ///
    /// # Errors
    /// Whatever is wrong with its names, types and clauses, with positions.
    pub fn new(
        parsed: &Parsed,
        catalog: &Arc<Catalog>,
        context: &dyn EvalContext,
        parameters: &[Option<Type>],
        pasts: &[Arc<dyn Past>],
    ) -> Result<Plan, Error> {
        text_results::or_with_text_results(|| Plan::build(parsed, catalog, context, parameters, pasts, None))
    }

    /// Plans a statement inside a routine. Its parameters are the variables that it uses.
    ///
    /// # Errors
    /// As [`Plan::new`]; 42P13 and 42601 if its rows do not fit the result type.
    pub fn in_routine(
        parsed: &Parsed,
        catalog: &Arc<Catalog>,
        context: &dyn EvalContext,
        scope: RoutineScope<'_>,
    ) -> Result<Plan, Error> {
        text_results::or_with_text_results(|| Plan::build(parsed, catalog, context, &[], &[], Some(scope)))
    }

    fn build(
        parsed: &Parsed,
        catalog: &Arc<Catalog>,
        context: &dyn EvalContext,
        parameters: &[Option<Type>],
        pasts: &[Arc<dyn Past>],
        scope: Option<RoutineScope<'_>>,
    ) -> Result<Plan, Error> {
        if let Statement::Explain(explain) = &*parsed.statement {
            let (inner, began) = (Parsed::inner(explain.statement.clone(), parsed.positions.clone()), Instant::now());
            let scope = scope.map(|scope| RoutineScope { result: None, ..scope });
            let plan = Plan::build(&inner, catalog, context, parameters, pasts, scope)?;
            return Ok(plan.explained(explain.options, began.elapsed(), context));
        }
        let mut binder = Binder::new(catalog, context, &parsed.positions, parameters);
        binder.pasts = pasts;
        binder.only_reads = matches!(&*parsed.statement, Statement::Query(_)) && !parsed.statement.may_change();
        binder.variables = scope.map(|scope| scope.variables);
        binder.views.pinned = scope.and_then(|scope| scope.variables.pinned_names().cloned());
        binder.resolve_parameter_types()?;
        for clause in parsed.positions.as_of() {
            binder.moment(&clause.moment)?;
        }
        let mut statement = &*parsed.statement;
        if let Statement::With(with, change) = statement {
            if with.recursive && matches!(**change, Statement::Merge(_)) {
                return Err(Error::syntax("WITH RECURSIVE is not supported for MERGE statement"));
            }
            binder.is_top_level = true;
            binder.bind_with(with, with::WithOwner::Change(change))?;
            statement = change;
        }
        let mut body = match statement {
            Statement::Query(query) => Body::Select(binder.top_query(query)?),
            Statement::Copy(copy) => copy::plan(&mut binder, copy)?,
            Statement::SetConstraints { names, .. } => {
                binder.shows_catalog = !names.is_empty();
                Body::Utility(parsed.statement.clone())
            }
            Statement::Lock(lock) => {
                let changes = Privileges::UPDATE | Privileges::DELETE | Privileges::TRUNCATE;
                let privileges = match lock.mode {
                    TableLock::AccessShare => Privileges::SELECT,
                    TableLock::RowExclusive => changes | Privileges::INSERT,
                    _ => changes,
                };
                for name in &lock.tables {
                    let table = binder.table(name)?;
                    binder.need(&table, privileges, needs::On::Table);
                }
                Body::Utility(parsed.statement.clone())
            }
            other => binder.row_change(other)?.unwrap_or_else(|| Body::Utility(parsed.statement.clone())),
        };
        let mut table_query = create_as::bind(&mut binder, statement)?;
        let call = if let Statement::Call(call) = statement { Some(binder.bind_call_statement(call)?) } else { None };
        if binder.has_retyped_parameters {
            let declared = domains::declared_types(binder.parameters, &binder.parameter_domains);
            return Plan::build(parsed, catalog, context, &declared, pasts, scope);
        }
        let mut optimizer = Optimizer::new(&mut binder);
        optimizer.statement(table_query.as_mut().unwrap_or(&mut body))?;
        let scanned_partitions = optimizer.scanned_partitions;
        let table_query = create_as::finish(&mut binder, statement, table_query);
        let columns = call.as_ref().map_or_else(|| body.columns(), |(call, _)| call_columns(call));
        let nested = scope.map(|scope| binder.nested_plan(&body, scope).map(Box::new)).transpose()?;
        binder.use_partitions(&body, &scanned_partitions);
        let effects = Effects::of(&body, &binder);
        Ok(Plan {
            body,
            analyze: None,
            table_query,
            call,
            nested,
            effects,
            shared_storage: (binder.has_parts() || binder.views.checks_read_target).then(|| binder.shared_storage()),
            parameters: binder.parameter_types()?,
            parameter_domains: std::mem::take(&mut binder.parameter_domains),
            columns,
            prerequisites: std::mem::take(&mut binder.prerequisites),
            ctes: std::mem::take(&mut binder.ctes),
            tables: std::mem::take(&mut binder.tables),
            sequences: std::mem::take(&mut binder.sequences),
            names: std::mem::take(&mut binder.names),
            stamp: catalog.stamp(),
            shows_catalog: binder.shows_catalog,
            needs: std::mem::take(&mut binder.needs),
            statistics: std::mem::take(&mut binder.used_statistics),
        })
    }

    /// The types of its parameters for later plans of the same statement.
    pub fn declared_parameters(&self) -> Vec<Option<Type>> {
        domains::declared_types(self.parameters.iter().cloned().map(Some), &self.parameter_domains)
    }

    /// Whether the plan holds under `catalog` and `path`: its names mean the same objects, and those are unchanged.
    pub fn fits(&self, catalog: &Catalog, path: &SearchPath<'_>) -> bool {
        let is_unchanged = || {
            // Its effects include the triggers of the tables that referential actions change.
            let may_cascade = self.effects.writers > 0 && self.tables.iter().any(|it| !it.references.is_empty());
            !(may_cascade && catalog.has_routines())
                && self.sequences.iter().all(|used| catalog.sequence_by_id(used.id) == Some(used))
                && self.tables.iter().all(|used| catalog.table_by_id(used.id) == Some(used))
                && self.names.fit_catalog(catalog, path)
        };
        self.names.fit_session(path) && (self.stamp == catalog.stamp() || (!self.uses_catalog() && is_unchanged()))
    }

    /// Whether the optimizer would still choose it: its statistics have not changed materially.
    /// A plan that applies policies also needs `row_security` to be on, and one with patterns the same syntax.
    pub fn is_current(&self, context: &dyn EvalContext) -> bool {
        self.names.policies.is_allowed(context)
            && self.names.has_rust_regex.is_none_or(|is_rust| is_rust == regex_syntax::is_rust(context))
            && self.names.has_corrected_substr.is_none_or(|was| was == Correction::SubstrPositions.is_active())
            && self.statistics.iter().all(|UsedStatistics { table, statistics }| {
                context.table_statistics(table).map(|now| now.generation) == statistics.as_ref().map(|it| it.generation)
            })
    }

    /// Whether the plan depends on the catalog as a whole.
    fn uses_catalog(&self) -> bool {
        self.shows_catalog || matches!(self.body, Body::Utility(_))
    }
}

/// The columns of the utilities that answer with rows. EXECUTE is replaced before it gets here.
pub fn utility_columns(statement: &Statement) -> Option<Arc<[Column]>> {
    match statement {
        Statement::CreateEpoch => Some(Arc::from([Column::plain("epoch", Type::Int64)])),
        Statement::Show(Some(name)) => {
            Some(Arc::from([Column::plain(crate::settings::display_name(name), Type::Text)]))
        }
        Statement::Show(None) => {
            let names = ["name", "setting", "description"];
            Some(names.iter().map(|name| Column::plain(*name, Type::Text)).collect())
        }
        _ => None,
    }
}

/// The row that CALL returns, if the procedure has output parameters.
fn call_columns(call: &RoutineCall) -> Option<Arc<[Column]>> {
    let columns = call.columns.iter().map(|(name, ty)| Column::plain(name, ty.clone()));
    call.routine.outputs().next().map(|_| columns.collect())
}
