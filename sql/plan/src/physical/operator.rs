//! The operators that combine or reshape the rows of whole plans: joins, subplans, set operations.
//!
//! An operator is the [source](super::select::Source::Operator) of a [`SelectPlan`], whose stages filter, group, sort
//! and limit its rows. Only the optimizer creates operators. A correlated plan reads the values of the outer row as
//! [`Expr::Argument`]; argument numbers are unique within a statement.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::select::{Cte, SelectPlan};
use crate::catalog::Table;
use crate::functions::BinaryFn;
use crate::logical::expression::Expr;
use crate::logical::partitions::pruning::Pruning;
use crate::logical::query::SortKey;
use crate::logical::relational::WindowCall;

/// An operator with its inputs.
#[derive(Clone, Debug)]
pub enum Operator {
    NestedLoop(NestedLoop),
    HashJoin(HashJoin),
    Subplans(Subplans),
    Materialize(Materialize),
    Shared(Shared),
    With(With),
    /// The rows of each plan in turn.
    Append(Vec<SelectPlan>),
    MergeAppend(MergeAppend),
    Partitions(PartitionScan),
    SetOperation(SetOperation),
    Recursive(Recursive),
    /// The rows that a [`Recursive`] or [`Segments`] around it has put into the work table with this number.
    WorkTable(usize),
    ProjectSet(ProjectSet),
    Window(Window),
    Unique(Unique),
    Segments(Segments),
    LimitWithTies(LimitWithTies),
}

/// The rows that a join returns. Semi and anti joins return only the columns of the outer side. The order of the
/// variants is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinType {
    Inner,
    /// Also the outer rows without a match.
    Left,
    /// Also the inner rows without a match.
    Right,
    Full,
    /// Each outer row that has a match, once.
    Semi,
    /// Each outer row that has no match.
    Anti,
}

impl JoinType {
    /// Whether it returns the inner rows that have no match.
    pub fn keeps_inner(self) -> bool {
        matches!(self, JoinType::Right | JoinType::Full)
    }

    /// Whether it returns the outer rows that have no match.
    pub fn keeps_outer(self) -> bool {
        matches!(self, JoinType::Left | JoinType::Full | JoinType::Anti)
    }
}

/// A plan that runs once per outer row. The runs for a batch of outer rows share their requests to storage.
#[derive(Clone, Debug)]
pub struct CorrelatedPlan {
    pub plan: SelectPlan,
    /// Each argument with the column of the outer row that supplies it.
    pub arguments: Vec<(usize, usize)>,
    /// Outer rows with equal arguments may share one result.
    pub is_repeatable: bool,
    /// The plan may call a VOLATILE routine, so it runs for one outer row at a time.
    pub is_sequential: bool,
}

/// A lookup join or LATERAL. The join condition is part of the inner plan. It keeps the order of the outer rows.
#[derive(Clone, Debug)]
pub struct NestedLoop {
    pub outer: SelectPlan,
    pub inner: CorrelatedPlan,
    /// Never right or full.
    pub join_type: JoinType,
    /// One side has side effects, so no outer row is read before it is needed.
    pub is_lazy: bool,
}

/// A join through a hash table of its inner side. Its rows are the outer columns, then the inner ones.
#[derive(Clone, Debug)]
pub struct HashJoin {
    pub outer: SelectPlan,
    pub inner: SelectPlan,
    pub outer_keys: Vec<Expr>,
    pub inner_keys: Vec<Expr>,
    /// The rest of the join condition, over the columns of both sides.
    pub condition: Option<Expr>,
    pub join_type: JoinType,
    /// The side whose scan is [filtered](super::join_filter) by the keys of the other side, which is read first.
    pub filtered: Option<JoinSide>,
    /// The inner side is read before the first outer row, and the join ends if it has no rows.
    pub builds_first: bool,
    /// The plan relies on the order of the outer rows, so the join must keep it even if it spills.
    pub keeps_order: bool,
}

/// An input of a hash join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinSide {
    Outer,
    Inner,
}

/// Appends the values of expressions that contain subqueries or routine calls to each row.
#[derive(Clone, Debug)]
pub struct Subplans {
    pub input: SelectPlan,
    pub values: Vec<SubplanExpr>,
    /// As [`NestedLoop::is_lazy`].
    pub is_lazy: bool,
    /// The operator may call a VOLATILE routine, so it finishes each row before it reads the next.
    pub is_sequential: bool,
}

/// An expression that may read storage. The conditional forms run a subplan only for the rows that reach it.
#[derive(Clone, Debug)]
pub enum SubplanExpr {
    /// An expression without subqueries. It may call routines.
    Plain(Expr),
    Subplan(Box<Subplan>),
    /// An expression over the row followed by the values of `inputs`.
    Over {
        inputs: Vec<SubplanExpr>,
        expr: Expr,
    },
    /// A value over the row followed by the value of `input`.
    Let {
        input: Box<SubplanExpr>,
        value: Box<SubplanExpr>,
    },
    And(Vec<SubplanExpr>),
    Or(Vec<SubplanExpr>),
    Coalesce(Vec<SubplanExpr>),
    Case {
        branches: Vec<(SubplanExpr, SubplanExpr)>,
        otherwise: Box<SubplanExpr>,
    },
}

/// A subquery in an expression.
#[derive(Clone, Debug)]
pub struct Subplan {
    /// Unique within the statement.
    pub id: usize,
    pub kind: SubplanKind,
    pub query: CorrelatedPlan,
}

/// How the rows of a subquery become one value.
#[derive(Clone, Debug)]
pub enum SubplanKind {
    /// NULL without a row, 21000 with several.
    Scalar,
    Exists,
    /// An array with this element type.
    Array(crate::types::Type),
    /// Three-valued IN: an operand and its equality operator for each column.
    In(Vec<(SubplanExpr, BinaryFn)>),
}

/// Reads an uncorrelated input once per statement, for a correlated plan that would otherwise read it once per row.
#[derive(Clone, Debug)]
pub struct Materialize {
    /// Unique within the statement.
    pub id: usize,
    pub input: SelectPlan,
    /// Only rows whose `keys` equal `values` are returned.
    pub keys: Vec<Expr>,
    pub values: Vec<Expr>,
    /// The same rows read from storage, for the first run. `None` if the input is volatile or deeply nested.
    pub direct: Option<SelectPlan>,
    /// The input has a choice among ties, so the first run uses the materialized rows too.
    pub has_ambiguous_ties: bool,
}

/// One of several plans of a statement that have the same rows. The first to run keeps them for the others, if they fit
/// in work memory.
#[derive(Clone, Debug)]
pub struct Shared {
    /// The same for all of these plans, and different from every [`Materialize::id`].
    pub id: usize,
    pub input: SelectPlan,
}

/// A query with [local CTEs](crate::logical::cte), which start again with each of its runs.
#[derive(Clone, Debug)]
pub struct With {
    pub ctes: Vec<Cte>,
    pub input: SelectPlan,
}

/// UNION ALL of inputs that are sorted by `order`, in that order.
#[derive(Clone, Debug)]
pub struct MergeAppend {
    pub plans: Vec<SelectPlan>,
    pub order: Vec<SortKey>,
}

/// The rows of several leaves of a partitioned table.
#[derive(Clone, Debug)]
pub struct PartitionScan {
    pub table: Arc<Table>,
    /// At least two.
    pub plans: Vec<SelectPlan>,
    /// For each plan, the index of its leaf in the partition tree. Sorted.
    pub leaves: Vec<usize>,
    /// Chooses among the leaves when the scan starts.
    pub pruning: Arc<Pruning>,
    /// The order in which each plan returns its rows, and by which they are merged. Empty if they are appended.
    pub order: Vec<SortKey>,
}

/// INTERSECT or EXCEPT.
#[derive(Clone, Debug)]
pub struct SetOperation {
    pub left: SelectPlan,
    pub right: SelectPlan,
    pub intersect: bool,
    pub all: bool,
}

/// WITH RECURSIVE.
#[derive(Clone, Debug)]
pub struct Recursive {
    pub first: SelectPlan,
    pub step: SelectPlan,
    /// The work table in which the step finds the rows of the previous iteration.
    pub work_table: usize,
    pub all: bool,
}

/// Set-returning functions, as [`Node::ProjectSet`](crate::logical::relational::Node::ProjectSet).
#[derive(Clone, Debug)]
pub struct ProjectSet {
    pub input: SelectPlan,
    pub arrays: Vec<Expr>,
}

/// Appends the results of window functions to each row.
#[derive(Clone, Debug)]
pub struct Window {
    pub input: SelectPlan,
    pub calls: Vec<WindowCall>,
}

/// DISTINCT ON over sorted rows: the first of each run of rows that are equal in `keys`.
#[derive(Clone, Debug)]
pub struct Unique {
    pub input: SelectPlan,
    pub keys: Vec<usize>,
}

/// Incremental sorting or grouping. The input is sorted by `keys`, and `body` runs over one chunk after another. Rows
/// that are equal in `keys` are never split between chunks, so a LIMIT above stops the input early.
#[derive(Clone, Debug)]
pub struct Segments {
    pub input: SelectPlan,
    pub keys: Vec<usize>,
    /// The work table in which `body` finds the chunk.
    pub work_table: usize,
    pub body: SelectPlan,
}

/// FETCH FIRST … WITH TIES over rows that are sorted by `keys`.
#[derive(Clone, Debug)]
pub struct LimitWithTies {
    pub input: SelectPlan,
    pub keys: Vec<usize>,
    pub limit: Expr,
    pub offset: Option<Expr>,
}

impl Operator {
    /// Its input plans, without those of subqueries in expressions.
    pub fn inputs(&self) -> Vec<&SelectPlan> {
        match self {
            Operator::NestedLoop(join) => vec![&join.outer, &join.inner.plan],
            Operator::HashJoin(join) => vec![&join.outer, &join.inner],
            Operator::Append(plans)
            | Operator::MergeAppend(MergeAppend { plans, .. })
            | Operator::Partitions(PartitionScan { plans, .. }) => plans.iter().collect(),
            Operator::SetOperation(operation) => vec![&operation.left, &operation.right],
            Operator::Recursive(recursive) => vec![&recursive.first, &recursive.step],
            Operator::Segments(segments) => vec![&segments.input, &segments.body],
            Operator::With(with) => with.ctes.iter().map(|cte| &cte.plan).chain([&with.input]).collect(),
            Operator::WorkTable(_) => Vec::new(),
            Operator::Subplans(Subplans { input, .. })
            | Operator::Materialize(Materialize { input, .. })
            | Operator::Shared(Shared { input, .. })
            | Operator::ProjectSet(ProjectSet { input, .. })
            | Operator::Window(Window { input, .. })
            | Operator::Unique(Unique { input, .. })
            | Operator::LimitWithTies(LimitWithTies { input, .. }) => vec![input],
        }
    }

    pub(crate) fn is_volatile(&self) -> bool {
        match self {
            Operator::NestedLoop(NestedLoop { is_lazy, .. }) | Operator::Subplans(Subplans { is_lazy, .. }) => *is_lazy,
            Operator::ProjectSet(expand) if expand.arrays.iter().any(Expr::is_volatile) => true,
            _ => self.inputs().into_iter().any(SelectPlan::is_volatile),
        }
    }
}
