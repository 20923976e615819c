//! Decides whether a CTE is inlined or [materialized](crate::logical::cte).
//!
//! The rules are PostgreSQL's, with two exceptions that change no result. A recursive or volatile CTE with one
//! reference is inlined where that is safe, and long chains of inlined CTEs are cut.

use std::sync::Arc;

use sqlparser::ast::{self, CteAsMaterialized, SetExpr};

use crate::bind::binder::Binder;
use crate::bind::state::{CteBinding, InlinedCopies};
use crate::logical::cte::{CteHeader, CteId, CteScan, LocalCte, MaterializedCte};
use crate::logical::query::{BoundQuery, BoundSource};
use crate::logical::relational::Node;
use crate::parse::{Statement, fold};
use crate::response::Column;

/// A chain of inlined CTEs is cut where it nests more operators than this. Plans are copied and dropped recursively.
const INLINED_DEPTH_MAX: usize = 80;

/// The query or statement that a WITH clause precedes.
#[derive(Clone, Copy)]
pub(crate) enum WithOwner<'q> {
    Query(&'q ast::Query),
    Change(&'q Statement),
    /// Only the names and types of the CTEs are needed.
    None,
}

/// A read-only CTE whose query is bound.
pub(super) struct BoundCte<'q> {
    pub syntax: &'q ast::Cte,
    pub columns: Vec<Column>,
    pub plan: BoundQuery,
    pub is_recursive: bool,
    /// Without its references to itself.
    pub references: usize,
    /// The binder's copies before the query was bound.
    pub earlier: InlinedCopies,
}

impl Binder<'_> {
    pub(super) fn inline_or_materialize(&mut self, cte: BoundCte<'_>, owner: WithOwner<'_>) -> CteBinding {
        let (name, position) = (fold(&cte.syntax.alias.name), self.position_of(&cte.syntax.alias.name));
        let (mut local, mut copied_bytes) = (None, 0);
        let source = if !self.is_materialized(&cte, &name, owner) {
            copied_bytes = self.inlined.bytes - cte.earlier.bytes;
            cte.plan.into_source()
        } else if cte.plan.is_self_contained() {
            BoundSource::Cte(self.materialize(&name, cte.columns.as_slice().into(), cte.plan))
        } else {
            self.work_table_count += 1;
            let own = LocalCte { id: self.work_table_count, name: name.clone(), query: cte.plan.into_node() };
            BoundSource::Relational(Box::new(local.insert(own).reference()))
        };
        CteBinding { position, local, copied_bytes, ..self.named_rows(name, cte.columns, source) }
    }

    fn is_materialized(&self, cte: &BoundCte<'_>, name: &str, owner: WithOwner<'_>) -> bool {
        if self.inlined.count > cte.earlier.count && cte.plan.is_deeper_than(INLINED_DEPTH_MAX) {
            return true;
        }
        match (cte.references, &cte.syntax.materialized) {
            (0, _) => false,
            (_, Some(CteAsMaterialized::Materialized)) | (2.., None) => true,
            (1, _) => {
                // The optimizer runs a volatile relation in FROM once for each run of the query.
                let runs_with_query = || self.outer.is_empty() || !cte.plan.is_self_contained();
                cte.plan.is_volatile() && !(is_in_from(owner, name) && runs_with_query())
            }
            _ => cte.is_recursive || cte.plan.is_volatile(),
        }
    }

    /// The indexes of the materialized CTEs so far that may lock rows, and can run before the main statement.
    pub(crate) fn locking_ctes(&self) -> Vec<usize> {
        // A subquery that calls routines runs its InitPlans only when it is reached, and its CTEs may need them.
        let can_run = |id: CteId| {
            (self.dependencies.routines.is_empty() && !self.laziness.has_lazy_subquery)
                || self
                    .visible_ctes
                    .iter()
                    .any(|cte| matches!(&cte.source, BoundSource::Cte(scan) if scan.header.id == id))
        };
        let may_lock = |index: &usize| self.effects.locks && self.ctes[*index].plan.is_volatile();
        (0..self.ctes.len()).filter(may_lock).filter(|index| can_run(CteId::Statement(*index))).collect()
    }

    /// Ends the scope of all CTEs but the first `visible`. Returns their query with the local ones attached.
    pub(crate) fn end_with(&mut self, visible: usize, query: BoundQuery) -> BoundQuery {
        let ctes = Vec::from_iter(self.visible_ctes.drain(visible..).filter_map(|cte| cte.local));
        if ctes.is_empty() {
            return query;
        }
        let columns = query.columns.clone();
        BoundQuery::of_node(Node::With { ctes, input: Box::new(query.into_node()) }, columns)
    }

    /// Makes an uncorrelated query a CTE of the statement.
    pub(crate) fn materialize(&mut self, name: &str, columns: Arc<[Column]>, plan: BoundQuery) -> CteScan {
        let header = CteHeader::new(CteId::Statement(self.ctes.len()), name, columns, &plan, plan.is_sorted());
        self.ctes.push(MaterializedCte { header: header.clone(), plan });
        CteScan::of(header)
    }
}

/// Whether the FROM clause of the query itself names the relation.
fn is_in_from(owner: WithOwner<'_>, name: &str) -> bool {
    let WithOwner::Query(query) = owner else { return false };
    let SetExpr::Select(select) = &*query.body else { return false };
    let mut factors =
        select.from.iter().flat_map(|item| item.joins.iter().map(|join| &join.relation).chain([&item.relation]));
    factors.any(|factor| {
        let ast::TableFactor::Table { name: written, .. } = factor else { return false };
        matches!(&written.0[..], [ast::ObjectNamePart::Identifier(ident)] if fold(ident) == name)
    })
}
