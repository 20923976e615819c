//! Materialized CTEs, which are planned and run once for all their references.
//!
//! An uncorrelated one belongs to the statement. Its references are leaves, so no walk over a plan enters its query.
//! One that reads an outer row or a work table is *local*: it belongs to a [`Node::With`], and runs once for each run of
//! that node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::binder::Binder;
use super::expression::Expr;
use super::joins::rows;
use super::relational::Node;
use super::routine_call::Calls as _;
use super::select::{SelectPlan, Source};
use crate::answer::Column;
use crate::types::Type;

/// A materialized CTE with its query.
#[derive(Clone, Debug)]
pub struct Cte {
    pub header: Arc<CteHeader>,
    pub plan: SelectPlan,
}

/// Identifies a materialized CTE within its statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CteId {
    /// An index into [`Plan::ctes`](super::Plan::ctes).
    Statement(usize),
    /// It belongs to a [`With`](super::operator::With) around the reference.
    Local(usize),
}

/// The facts that a CTE shares with its references.
#[derive(Debug)]
pub struct CteHeader {
    pub id: CteId,
    pub(super) name: String,
    pub(super) columns: Arc<[Column]>,
    pub(super) is_sorted: bool,
    pub(super) has_calls: bool,
    pub(super) has_effects: bool,
    /// By column: whether any reference reads it.
    is_read: Vec<AtomicBool>,
}

/// A reference to a materialized CTE.
#[derive(Clone, Debug)]
pub struct CteScan {
    pub header: Arc<CteHeader>,
    columns: Vec<usize>,
    /// Computing a row may have side effects, so none may be read ahead. Only a physical plan says so: rewrites may
    /// treat every reference as repeatable.
    pub(super) is_lazy: bool,
}

/// A CTE of a [`Node::With`].
#[derive(Clone, Debug)]
pub struct LocalCte {
    /// Its references are the [`Node::Work`] leaves with this id.
    pub(super) id: usize,
    pub(super) name: String,
    pub(super) query: Node,
}

impl Cte {
    pub(super) fn new(id: CteId, name: &str, columns: Arc<[Column]>, plan: SelectPlan) -> Cte {
        let header = CteHeader {
            id,
            name: name.to_owned(),
            is_sorted: plan.is_sorted(),
            has_calls: plan.has_calls(),
            has_effects: plan.has_effects(),
            is_read: columns.iter().map(|_| AtomicBool::new(false)).collect(),
            columns,
        };
        Cte { header: Arc::new(header), plan }
    }

    /// A reference that reads no columns yet.
    pub(super) fn scan(&self) -> CteScan {
        CteScan { header: self.header.clone(), columns: Vec::new(), is_lazy: false }
    }
}

impl CteHeader {
    pub(super) fn is_read(&self, column: usize) -> bool {
        self.is_read[column].load(Ordering::Relaxed)
    }
}

impl CteScan {
    /// The ordinals of the columns that it reads. The one after the CTE's last stands for the number of the row.
    pub fn columns(&self) -> &[usize] {
        &self.columns
    }

    /// Adds columns to those that it reads.
    pub(super) fn read(&mut self, columns: impl IntoIterator<Item = usize>) {
        for column in columns {
            if let Some(is_read) = self.header.is_read.get(column) {
                is_read.store(true, Ordering::Relaxed);
            }
            self.columns.push(column);
        }
    }

    /// The source of rows with these columns.
    pub(super) fn into_source(mut self, columns: impl IntoIterator<Item = usize>) -> Source {
        self.read(columns);
        Source::Cte(self)
    }

    /// The names and types of the columns that it reads.
    pub(super) fn described(&self) -> impl Iterator<Item = (&str, &Type)> {
        let columns = self.columns.iter().map(|column| self.header.columns.get(*column));
        columns.map(|column| column.map_or(("ordinality", &Type::Int64), |it| (it.name.as_str(), &it.ty)))
    }
}

impl Binder<'_> {
    /// Makes an uncorrelated query a CTE of the statement.
    pub(super) fn materialize(&mut self, name: &str, columns: Arc<[Column]>, plan: SelectPlan) -> CteScan {
        let cte = Cte::new(CteId::Statement(self.ctes.len()), name, columns, plan);
        let scan = cte.scan();
        self.ctes.push(cte);
        scan
    }
}

impl LocalCte {
    /// A reference to it. A subquery around the reference must count as correlated, so the reference computes a column
    /// from one of the CTE's outer values. The optimizer drops that column.
    pub(super) fn reference(&self) -> Node {
        let types = self.query.types();
        let output = Vec::from_iter((0..).map(Expr::Column).zip(types.iter().cloned()));
        let rows = Node::Work { id: self.id, types };
        let Some((levels, place)) = self.query.references().pop() else { return rows };
        let outer = Expr::IsNull { operand: Box::new(Expr::Outer { levels, place }), negated: false };
        let wider = output.iter().cloned().chain([(outer, Type::Bool)]).collect();
        Node::Project { input: Box::new(Node::Project { input: Box::new(rows), output: wider }), output }
    }
}

impl Node {
    /// Whether it needs no outer row, and no work table or local CTE from outside.
    pub(super) fn is_self_contained(&self) -> bool {
        !self.refers_outside() && !self.reads_work()
    }
}

impl SelectPlan {
    /// As [`Node::is_self_contained`].
    pub(super) fn is_self_contained(&self) -> bool {
        !matches!(&self.source, Source::Relational(node) if !node.is_self_contained())
    }

    /// The rows of a source that has these columns.
    pub(super) fn of_source(source: Source, columns: Arc<[Column]>) -> SelectPlan {
        let output = (0..columns.len()).map(Expr::Column).collect();
        SelectPlan { output, columns, ..rows(source, Vec::new(), Vec::new()) }
    }
}
