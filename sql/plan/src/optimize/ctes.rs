//! Planning [materialized CTEs](crate::logical::cte) and their references.
//!
//! A CTE is planned before its references, which inherit its row estimate and column statistics. A reference costs only
//! the reading of the rows, because the query runs once whichever plan is chosen around it.

use super::Optimizer;
use super::build::{PhysicalPlan, ROW};
use super::lower::{Lowered, Scopes};
use super::rel::{Branch, Id, LogicalCte, Rel};
use super::search::Requirements;
use super::selectivity::Distribution;
use crate::error::Error;
use crate::logical::conditions::null;
use crate::logical::cte::{CteHeader, CteId, CteScan, LocalCte, MaterializedCte};
use crate::logical::expression::Expr;
use crate::logical::query::{BoundQuery, BoundSource};
use crate::logical::relational::Node;
use crate::physical::estimate::Estimate;
use crate::physical::operator::{Operator, With};
use crate::physical::select::{Cte, Source};
use crate::types::Type;

/// A chain of joins could square the estimate at each link.
const ROWS_MAX: f64 = 1e12;
/// The rows assumed for a query without an estimate.
const UNKNOWN_ROWS: f64 = 1000.0;
/// Locked rows, such as those taken from a queue, count as few. Their matches are then looked up, which conflicts with
/// fewer writers than a scan.
const LOCKED_ROWS_MAX: f64 = 10.0;

/// The facts about a CTE's physical plan that its references need.
pub(super) struct PlannedCte {
    scan: CteScan,
    rows: f64,
    /// The result columns of its query, if they are known.
    output: Vec<Id>,
}

fn scan_estimate(rows: f64) -> Estimate {
    Estimate { rows, startup: 0.0, total: rows * ROW }
}

/// The query of a CTE, with NULL in the columns that no reference reads.
fn pruned(query: Node, header: &CteHeader) -> BoundQuery {
    let (width, keeps_all) = (header.columns.len(), header.has_effects || query.is_volatile());
    let output =
        (0..width).map(|column| if keeps_all || header.is_read(column) { Expr::Column(column) } else { null() });
    if let Node::Rows(plan) = query {
        let whole = BoundQuery::of_source(BoundSource::Subquery(plan, (0..width).collect()), header.columns.clone());
        return BoundQuery { output: output.collect(), ..whole };
    }
    let output = output.zip(query.types()).collect();
    BoundQuery::of_node(Node::Project { input: Box::new(query), output }, header.columns.clone())
}

impl Optimizer<'_, '_> {
    /// Plans the CTEs of the statement. Each refers only to earlier ones.
    pub(super) fn statement_ctes(&mut self, ctes: Vec<MaterializedCte>) -> Result<Vec<Cte>, Error> {
        let mut planned = Vec::with_capacity(ctes.len());
        for MaterializedCte { header, plan: query } in ctes {
            let rows_max = if query.locks_rows() { LOCKED_ROWS_MAX } else { ROWS_MAX };
            let (plan, output) = self.search_query(&pruned(query.into_node(), &header), None)?;
            let cte = Cte { header, plan };
            self.record_cte(&cte, rows_max, output);
            planned.push(cte);
        }
        Ok(planned)
    }

    fn record_cte(&mut self, cte: &Cte, rows_max: f64, output: Vec<Id>) {
        let (mut scan, estimate) = (CteScan::of(cte.header.clone()), cte.plan.estimates.result);
        scan.is_lazy = cte.plan.is_volatile();
        let rows = if estimate.total > 0.0 { estimate.rows } else { UNKNOWN_ROWS };
        self.ctes.insert(cte.header.id, PlannedCte { scan, rows: rows.min(rows_max).max(1.0), output });
    }

    /// Completes a reference to a CTE of the statement, and returns its estimate.
    pub(super) fn cte_scan(&self, scan: &mut CteScan) -> Estimate {
        let planned = self.ctes.get(&scan.header.id);
        scan.is_lazy = planned.is_some_and(|cte| cte.scan.is_lazy);
        scan_estimate(planned.map_or(UNKNOWN_ROWS, |cte| cte.rows))
    }

    /// Gives the `columns` of a reference the statistics that they have in the CTE's query.
    pub(super) fn describe_cte_columns(&mut self, scan: &CteScan, columns: &[Id]) {
        let Some(cte) = self.ctes.get(&scan.header.id) else { return };
        for (id, ordinal) in columns.iter().zip(scan.columns()) {
            let origin = cte.output.get(*ordinal);
            self.columns[*id].distribution =
                origin.map_or_else(Distribution::default, |origin| self.distribution(*origin, cte.rows));
        }
    }

    pub(super) fn lower_with(
        &mut self,
        ctes: &[LocalCte],
        input: &Node,
        scopes: &mut Scopes,
    ) -> Result<Lowered, Error> {
        let (around, mut lowered) = (scopes.work_tables.len(), Vec::new());
        for cte in ctes {
            let (query, table) = (self.branch(&cte.query, scopes)?, self.new_column(&cte.name, &Type::Unknown));
            scopes.work_tables.push((cte.id, table));
            lowered.push(LogicalCte { table, query });
        }
        let Branch { rel, output } = self.branch(input, scopes)?;
        scopes.work_tables.truncate(around);
        Ok((Rel::With { ctes: lowered, input: Box::new(rel) }, output))
    }

    pub(super) fn plan_with(
        &mut self,
        ctes: &[LogicalCte],
        input: &Rel,
        required: &Requirements<'_>,
    ) -> Result<Option<PhysicalPlan>, Error> {
        let (mut planned, mut cost, mut memory) = (Vec::new(), 0.0, 0.0);
        for LogicalCte { table, query } in ctes {
            let own = self.plan_branch(query, None, required.loops)?;
            (cost, memory) = (cost + own.estimate().total, memory + own.memory);
            let (name, columns) = (&self.columns[*table].name, own.plan.columns.clone());
            let header = CteHeader::new(CteId::Local(*table), name, columns, &own.plan, false);
            let cte = Cte { header, plan: own.plan };
            self.record_cte(&cte, ROWS_MAX, query.output.clone());
            planned.push(cte);
        }
        let Some(input) = self.plan(input, required)? else { return Ok(None) };
        let (estimate, memory) =
            (Estimate { total: input.estimate().total + cost, ..input.estimate() }, memory + input.memory);
        let with = |input| Operator::With(With { ctes: planned, input });
        Ok(Some(PhysicalPlan { memory, ..self.over(input, Vec::new(), estimate, with) }))
    }

    /// The reference to a local CTE; `None` if `table` is the work table of a recursive query.
    pub(super) fn local_cte_scan(&mut self, table: Id, columns: &[Id]) -> Option<PhysicalPlan> {
        let cte = self.ctes.get(&CteId::Local(table))?;
        let (mut scan, estimate) = (cte.scan.clone(), scan_estimate(cte.rows));
        scan.read(0..columns.len());
        self.describe_cte_columns(&scan, columns);
        Some(self.of_source(Source::Cte(scan), columns.to_vec(), estimate, 0.0))
    }
}
