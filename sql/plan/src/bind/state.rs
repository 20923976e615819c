//! The types of the binder's working state. The module of each subject has the operations on them.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::privileges::CheckedAs;
use super::typed_expr::TypedExpr;
use crate::catalog::Table;
use crate::logical::cte::LocalCte;
use crate::logical::expression::Expr;
use crate::logical::query::BoundSource;
use crate::parse::ddl::TriggerEvent;
use crate::response::Column;
use crate::types::Type;

/// A CTE that a name refers to.
#[derive(Clone, Debug)]
pub(crate) struct CteBinding {
    pub(super) name: String,
    pub(super) columns: Vec<Column>,
    /// Each reference gets a copy.
    pub(super) source: BoundSource,
    /// The size of the other CTEs that are inlined in `source`.
    pub(super) copied_bytes: usize,
    /// The query of `source`, if it is a local CTE.
    pub(super) local: Option<LocalCte>,
    /// How many levels were around it where it was planned.
    pub(super) levels: usize,
    /// Of its name in the text.
    pub(super) position: Option<u32>,
    /// The InitPlan of a data-modifying statement. It has no columns if it lacks RETURNING.
    pub(super) part: Option<usize>,
}

/// The copies of inlined CTEs that a binder has made.
#[derive(Clone, Copy, Default)]
pub(crate) struct InlinedCopies {
    pub count: usize,
    pub bytes: usize,
}

/// The part of a binder's state that concerns views and other stored queries.
#[derive(Default)]
pub(crate) struct ViewState {
    /// The views that the statement writes or locks through.
    pub(super) written: Vec<Arc<WrittenView>>,
    /// The ids of the views, and of the tables whose policies are being expanded, the outermost first.
    pub(crate) open: Vec<u32>,
    pub(super) expansions: usize,
    /// No function is inlined.
    pub(crate) keeps_calls: bool,
}

/// A view, resolved down to its base table.
#[derive(Debug)]
pub(crate) struct WrittenView {
    /// From the view that the statement names down to the base table.
    pub(crate) layers: Vec<Layer>,
    pub(super) base: Arc<Table>,
    /// The view's columns, over the base table's row.
    pub(super) values: Vec<Expr>,
    /// `None` if the rows are only locked. Of several changes, one that makes new rows.
    pub(super) event: Option<TriggerEvent>,
}

/// A view, or the base table, on the way from a statement to the rows.
#[derive(Debug)]
pub(crate) struct Layer {
    pub(crate) table: Arc<Table>,
    pub(crate) role: CheckedAs,
    /// For each of its columns, the position in the base table if the column is updatable.
    pub(crate) positions: Vec<Option<usize>>,
    /// The columns that the view above reads.
    pub(super) read: Vec<usize>,
    /// The conjuncts of its WHERE clause, over the base table's row.
    pub(super) conditions: Vec<Expr>,
}

/// The untyped literals of a row constructor, in text that is to be stored. They are bound as text, and show their
/// meaning only when the row is converted.
pub(crate) struct RowLiterals {
    /// The position of the first one. With `ty`, it identifies the row.
    pub(super) at: u32,
    pub(super) ty: Type,
    /// Each with the ordinal of its field. A nested row counts as one.
    pub(super) literals: Vec<(usize, TypedExpr)>,
}

/// The columns by their ordinals.
pub(crate) type UntypedColumns = BTreeMap<usize, Untyped>;

/// The value of an untyped column.
pub(crate) enum Untyped {
    Literal(Box<TypedExpr>),
    /// With its index.
    Parameter(usize),
}

/// The ids of the domains that parameters were declared with, by the index of the parameter.
pub(crate) type ParameterDomains = BTreeMap<usize, u32>;
