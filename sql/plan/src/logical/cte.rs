//! Materialized CTEs, which are planned and run once for all their references.
//!
//! An uncorrelated one belongs to the statement. Its references are leaves, so no walk over a plan enters its query.
//! One that reads an outer row or a work table is *local*: it belongs to a [`Node::With`], and runs once for each run
//! of that node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::expression::Expr;
use super::query::{BoundQuery, BoundSource};
use super::relational::Node;
use super::routine_call::{Callee, Calls};
use crate::response::Column;
use crate::types::Type;

/// A materialized CTE of the statement, with its query.
#[derive(Clone, Debug)]
pub struct MaterializedCte {
    pub header: Arc<CteHeader>,
    pub plan: BoundQuery,
}

/// Identifies a materialized CTE within its statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CteId {
    /// An index into the CTEs of the statement.
    Statement(usize),
    /// The CTE belongs to a [`Node::With`] around the reference.
    Local(usize),
}

/// The facts that a CTE shares with its references.
#[derive(Debug)]
pub struct CteHeader {
    pub id: CteId,
    pub(crate) name: String,
    pub(crate) columns: Arc<[Column]>,
    pub(crate) is_sorted: bool,
    pub(crate) has_calls: bool,
    pub(crate) has_effects: bool,
    /// By column: whether any reference reads it.
    is_read: Vec<AtomicBool>,
}

/// A reference to a materialized CTE.
#[derive(Clone, Debug)]
pub struct CteScan {
    pub header: Arc<CteHeader>,
    columns: Vec<usize>,
    /// Computing a row may have side effects, so none may be read ahead. Only a physical plan sets this: rewrites may
    /// treat every reference as repeatable.
    pub(crate) is_lazy: bool,
}

/// A CTE of a [`Node::With`].
#[derive(Clone, Debug)]
pub struct LocalCte {
    /// Its references are the [`Node::WorkTable`] leaves with this id.
    pub(crate) id: usize,
    pub(crate) name: String,
    pub(crate) query: Node,
}

impl CteHeader {
    pub(crate) fn new(
        id: CteId,
        name: &str,
        columns: Arc<[Column]>,
        query: &dyn Calls,
        is_sorted: bool,
    ) -> Arc<CteHeader> {
        Arc::new(CteHeader {
            id,
            name: name.to_owned(),
            is_sorted,
            has_calls: query.has_calls(),
            has_effects: query.has_effects(),
            is_read: columns.iter().map(|_| AtomicBool::new(false)).collect(),
            columns,
        })
    }

    pub(crate) fn is_read(&self, column: usize) -> bool {
        self.is_read[column].load(Ordering::Relaxed)
    }
}

impl Calls for CteScan {
    fn any_call(&self, test: fn(&Callee) -> bool) -> bool {
        let has_effects = self.header.has_effects;
        self.header.has_calls
            && test(&Callee::Subquery { init_plans: Vec::new(), has_effects, has_side_effects: false })
    }
}

impl CteScan {
    /// A reference that reads no columns yet.
    pub(crate) fn of(header: Arc<CteHeader>) -> CteScan {
        CteScan { header, columns: Vec::new(), is_lazy: false }
    }

    /// The ordinals of the columns that it reads. The one after the CTE's last stands for the number of the row.
    pub fn columns(&self) -> &[usize] {
        &self.columns
    }

    /// Adds columns to those that it reads.
    pub(crate) fn read(&mut self, columns: impl IntoIterator<Item = usize>) {
        for column in columns {
            if let Some(is_read) = self.header.is_read.get(column) {
                is_read.store(true, Ordering::Relaxed);
            }
            self.columns.push(column);
        }
    }

    /// The source of rows with these columns.
    pub(crate) fn into_source(mut self, columns: impl IntoIterator<Item = usize>) -> BoundSource {
        self.read(columns);
        BoundSource::Cte(self)
    }

    /// The names and types of the columns that it reads.
    pub(crate) fn described(&self) -> impl Iterator<Item = (&str, &Type)> {
        let columns = self.columns.iter().map(|column| self.header.columns.get(*column));
        columns.map(|column| column.map_or(("ordinality", &Type::Int64), |it| (it.name.as_str(), &it.ty)))
    }
}

impl LocalCte {
    /// A reference to it. A subquery around the reference must count as correlated, so the reference computes a column
    /// from one of the CTE's outer values. The optimizer drops that column.
    pub(crate) fn reference(&self) -> Node {
        let types = self.query.types();
        let output = Vec::from_iter((0..).map(Expr::Column).zip(types.iter().cloned()));
        let rows = Node::WorkTable { id: self.id, types };
        let Some((levels, ordinal)) = self.query.references().pop() else { return rows };
        let outer = Expr::IsNull { operand: Box::new(Expr::Outer { levels, ordinal }), negated: false };
        let wider = output.iter().cloned().chain([(outer, Type::Bool)]).collect();
        Node::Project { input: Box::new(Node::Project { input: Box::new(rows), output: wider }), output }
    }
}

impl Node {
    /// Whether it needs no outer row, and no work table or local CTE from outside.
    pub(crate) fn is_self_contained(&self) -> bool {
        !self.has_outer_references() && !self.reads_work_table()
    }
}
