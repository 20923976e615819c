//! Queries beyond one relation, as a tree of relational operators: joins, grouping sets, windows, set operations,
//! recursion, and subqueries that refer to an enclosing query.
//!
//! The leaves are plans of one relation ([`Node::Rows`]). The optimizer turns a tree into physical operators. A node's
//! rows have its input's columns by position; a join's have the left side's, then the right side's.
//!
//! A subquery inside an expression sees the row that the expression is evaluated for as its outer row: [`Expr::Outer`]
//! with `levels` 1 names a column of it. So code that renumbers an expression's columns has to renumber those in its
//! subqueries too, which [`Expr::map_columns`] does.

use std::collections::BTreeMap;

use super::conditions::same;
use super::cte::LocalCte;
use super::expression::Expr;
use super::query::{BoundQuery, SortKey};
use crate::cast::Cast;
use crate::functions::{AggregateSig, BinaryFn};
use crate::parse::FrameExclusion;
use crate::types::Type;

/// An operator with its inputs.
#[derive(Clone, Debug)]
pub enum Node {
    /// The rows of one relation, found and filtered by a compiled plan.
    Rows(Box<BoundQuery>),
    /// Rows for which a condition holds.
    Filter {
        /// Of these.
        input: Box<Node>,
        /// AND of all.
        conditions: Vec<Expr>,
    },
    /// Other columns.
    Project {
        /// The input.
        input: Box<Node>,
        /// Each column with its type.
        output: Vec<(Expr, Type)>,
    },
    /// Pairs of rows.
    Join {
        /// Outer joins keep its rows (LEFT, FULL).
        left: Box<Node>,
        /// Outer joins keep its rows (RIGHT, FULL).
        right: Box<Node>,
        /// Which unmatched rows are kept.
        kind: JoinKind,
        /// AND of all, over the columns of both sides; none for CROSS JOIN.
        on: Vec<Expr>,
    },
    /// LATERAL: pairs each left row with the rows that the right side returns for it. The right side sees the left row
    /// as its outer row.
    Lateral {
        /// Each of its rows is the outer row of the right side.
        left: Box<Node>,
        /// Runs for each row of the left side.
        right: Box<Node>,
        /// Inner or left.
        kind: JoinKind,
        /// AND of all, over the columns of both sides.
        on: Vec<Expr>,
    },
    /// Set-returning functions: repeats each row as often as the longest array has elements. The output has the input's
    /// columns, then an element of each array, or NULL past its end.
    ProjectSet {
        /// Of these.
        input: Box<Node>,
        /// The arrays, each with the type of its elements.
        arrays: Vec<(Expr, Type)>,
    },
    /// GROUP BY and aggregates. Its rows: keys, aggregates, results of GROUPING.
    Group {
        /// Of these.
        input: Box<Node>,
        /// All keys of all sets.
        keys: Vec<(Expr, Type)>,
        /// GROUPING SETS, each by the ordinals of its keys; the others are NULL in its rows. `None` for plain GROUP BY.
        sets: Option<Vec<Vec<usize>>>,
        /// The aggregates.
        aggregates: Vec<AggregateCall>,
        /// Calls of GROUPING, each with the ordinals of its keys; only with sets.
        groupings: Vec<Vec<usize>>,
    },
    /// Window functions. Its rows: the input's columns, then one a call.
    Window {
        /// Over these.
        input: Box<Node>,
        /// The calls.
        calls: Vec<WindowCall>,
    },
    /// Equal rows once; or the first of those whose first `on` columns are equal, in the order given.
    Distinct {
        /// Of these.
        input: Box<Node>,
        /// DISTINCT ON: the number of leading columns that are its keys. They are removed from the output.
        on: Option<(usize, Vec<SortKey>)>,
    },
    /// ORDER BY.
    Sort {
        /// Of these.
        input: Box<Node>,
        /// By these columns.
        keys: Vec<SortKey>,
    },
    /// LIMIT and OFFSET; without row and column references.
    Limit {
        /// Of these.
        input: Box<Node>,
        /// LIMIT.
        limit: Option<Expr>,
        /// OFFSET.
        offset: Option<Expr>,
        /// WITH TIES: the columns by which the input is sorted.
        ties: Vec<usize>,
    },
    /// UNION, INTERSECT, EXCEPT of inputs with the same types.
    Set {
        /// Which.
        kind: SetKind,
        /// ALL: equal rows count as often as they come.
        all: bool,
        /// The first input.
        left: Box<Node>,
        /// The second.
        right: Box<Node>,
    },
    /// WITH RECURSIVE: the first rows, then those that the step computes from each round's new rows, until there are
    /// none.
    Recursive {
        /// Names the work table.
        id: usize,
        /// The first rows.
        first: Box<Node>,
        /// Makes more of the [`Node::WorkTable`] with the same id.
        step: Box<Node>,
        /// UNION ALL: rows that were there before count again.
        all: bool,
    },
    /// A query with [local CTEs](super::cte).
    With {
        /// Each may read the earlier ones.
        ctes: Vec<LocalCte>,
        /// The query.
        input: Box<Node>,
    },
    /// The last round's new rows of a [`Node::Recursive`], or the rows of a CTE of a [`Node::With`].
    WorkTable {
        /// Whose.
        id: usize,
        /// Its columns.
        types: Vec<Type>,
    },
}

/// Which unmatched rows a join keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinKind {
    /// None.
    Inner,
    /// The left side's.
    Left,
    /// The right side's.
    Right,
    /// Both sides'.
    Full,
}

/// A set operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetKind {
    /// UNION
    Union,
    /// INTERSECT
    Intersect,
    /// EXCEPT
    Except,
}

/// A subquery in an expression that refers to the current row.
#[derive(Clone, Debug)]
pub struct Subquery {
    /// The way its rows become a value.
    pub kind: SubqueryKind,
    /// The query.
    pub plan: Node,
    /// The type of its column; boolean for all but scalar ones.
    pub ty: Type,
}

/// The way a subquery's rows become a value.
#[derive(Clone, Debug)]
pub enum SubqueryKind {
    /// The one value of the one row; NULL without a row, 21000 with several.
    Scalar,
    /// Whether there are any.
    Exists,
    /// Whether a row of values is among them, a value a column. Three-valued, as IN is.
    In(Vec<Member>),
    /// All rows as an array of this element type.
    Array(Type),
}

/// One value of what IN looks for, and how it is compared with its column.
#[derive(Clone, Debug)]
pub struct Member {
    /// The value to find, of the operator's left type.
    pub operand: Expr,
    /// The equality; its right type is that of `cast`'s result, or of the column.
    pub equal: BinaryFn,
    /// Applied to the column first.
    pub cast: Option<Cast>,
}

/// A window function.
#[derive(Clone, Debug)]
pub enum WindowFunction {
    /// An aggregate over the frame.
    Aggregate(AggregateSig),
    /// row_number()
    RowNumber,
    /// rank()
    Rank,
    /// dense_rank()
    DenseRank,
    /// percent_rank()
    PercentRank,
    /// cume_dist()
    CumeDist,
    /// ntile(n)
    Ntile,
    /// lag(value, offset, default)
    Lag,
    /// lead(value, offset, default)
    Lead,
    /// first_value(value)
    FirstValue,
    /// last_value(value)
    LastValue,
    /// nth_value(value, n)
    NthValue,
}

/// The rows of a partition that count for one of them.
#[derive(Clone, Debug)]
pub struct Frame {
    /// The unit of the bounds.
    pub unit: FrameUnit,
    /// The first row.
    pub start: FrameBound,
    /// The last row.
    pub end: FrameBound,
    /// The rows between the bounds that are excluded.
    pub exclusion: FrameExclusion,
}

/// The unit of a frame's bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameUnit {
    /// Rows.
    Rows,
    /// Values of the ORDER BY column.
    Range,
    /// Groups of rows that are equal in ORDER BY.
    Groups,
}

/// A bound of a frame.
#[derive(Clone, Debug)]
pub enum FrameBound {
    /// UNBOUNDED PRECEDING
    Start,
    /// n PRECEDING; may refer to outer rows, but not to columns.
    Preceding(Expr),
    /// CURRENT ROW
    Current,
    /// n FOLLOWING; may refer to outer rows, but not to columns.
    Following(Expr),
    /// UNBOUNDED FOLLOWING
    End,
}

impl Node {
    /// The types of its columns.
    pub fn types(&self) -> Vec<Type> {
        match self {
            Node::Rows(plan) => plan.columns.iter().map(|column| column.ty.clone()).collect(),
            Node::Filter { input, .. }
            | Node::Distinct { input, on: None }
            | Node::Sort { input, .. }
            | Node::With { input, .. }
            | Node::Limit { input, .. } => input.types(),
            Node::Distinct { input, on: Some((on, _)) } => input.types().split_off(*on),
            Node::Project { output, .. } => output.iter().map(|(_, ty)| ty.clone()).collect(),
            Node::Join { left, right, .. } | Node::Lateral { left, right, .. } => {
                let mut types = left.types();
                types.extend(right.types());
                types
            }
            Node::ProjectSet { input, arrays } => {
                let mut types = input.types();
                types.extend(arrays.iter().map(|(_, element)| element.clone()));
                types
            }
            Node::Group { keys, aggregates, groupings, .. } => {
                let mut types: Vec<Type> = keys.iter().map(|(_, ty)| ty.clone()).collect();
                types.extend(aggregates.iter().map(|call| call.function.result.clone()));
                types.extend(groupings.iter().map(|_| Type::Int32));
                types
            }
            Node::Window { input, calls } => {
                let mut types = input.types();
                types.extend(calls.iter().map(|call| call.ty.clone()));
                types
            }
            Node::Set { left, .. } => left.types(),
            Node::Recursive { first, .. } => first.types(),
            Node::WorkTable { types, .. } => types.clone(),
        }
    }

    /// Its inputs.
    pub fn inputs(&self) -> Vec<&Node> {
        match self {
            Node::Rows(_) | Node::WorkTable { .. } => Vec::new(),
            Node::Filter { input, .. }
            | Node::Project { input, .. }
            | Node::ProjectSet { input, .. }
            | Node::Group { input, .. }
            | Node::Window { input, .. }
            | Node::Distinct { input, .. }
            | Node::Sort { input, .. }
            | Node::Limit { input, .. } => vec![input],
            Node::Join { left, right, .. } | Node::Lateral { left, right, .. } | Node::Set { left, right, .. } => {
                vec![left, right]
            }
            Node::Recursive { first, step, .. } => vec![first, step],
            Node::With { ctes, input } => ctes.iter().map(|cte| &cte.query).chain([&**input]).collect(),
        }
    }

    /// Whether `test` holds for a subquery in the expressions of the operator itself.
    pub(crate) fn any_subquery(&self, test: &mut dyn FnMut(&Node) -> bool) -> bool {
        let mut found = false;
        for expr in self.own_expressions() {
            expr.walk(&mut |part| found = found || matches!(part, Expr::Subquery(it) if test(&it.plan)));
        }
        found
    }

    /// Moves the tree out, for a caller that puts another in its place.
    pub(crate) fn take(&mut self) -> Node {
        std::mem::replace(self, Node::WorkTable { id: usize::MAX, types: Vec::new() })
    }

    /// Its inputs.
    pub(crate) fn inputs_mut(&mut self) -> Vec<&mut Node> {
        match self {
            Node::Rows(_) | Node::WorkTable { .. } => Vec::new(),
            Node::Filter { input, .. }
            | Node::Project { input, .. }
            | Node::ProjectSet { input, .. }
            | Node::Group { input, .. }
            | Node::Window { input, .. }
            | Node::Distinct { input, .. }
            | Node::Sort { input, .. }
            | Node::Limit { input, .. } => vec![input],
            Node::Join { left, right, .. } | Node::Lateral { left, right, .. } | Node::Set { left, right, .. } => {
                vec![left, right]
            }
            Node::Recursive { first, step, .. } => vec![first, step],
            Node::With { ctes, input } => ctes.iter_mut().map(|cte| &mut cte.query).chain([&mut **input]).collect(),
        }
    }

    /// Calls `change` for the expressions of the operator itself.
    pub(crate) fn own_expressions_mut(&mut self, change: &mut dyn FnMut(&mut Expr)) {
        match self {
            Node::Filter { conditions, .. }
            | Node::Join { on: conditions, .. }
            | Node::Lateral { on: conditions, .. } => {
                conditions.iter_mut().for_each(change);
            }
            Node::Project { output, .. } | Node::ProjectSet { arrays: output, .. } => {
                output.iter_mut().for_each(|(expr, _)| change(expr));
            }
            Node::Group { keys, aggregates, .. } => {
                keys.iter_mut().for_each(|(expr, _)| change(expr));
                aggregates.iter_mut().for_each(|call| call.expressions(change));
            }
            Node::Window { calls, .. } => calls.iter_mut().for_each(|call| call.expressions(change)),
            Node::Limit { limit, offset, .. } => limit.iter_mut().chain(offset).for_each(change),
            _ => {}
        }
    }

    /// The expressions of the operator itself.
    pub(crate) fn own_expressions(&self) -> Vec<&Expr> {
        match self {
            Node::Rows(_)
            | Node::Distinct { .. }
            | Node::Sort { .. }
            | Node::Set { .. }
            | Node::Recursive { .. }
            | Node::With { .. }
            | Node::WorkTable { .. } => Vec::new(),
            Node::Filter { conditions, .. } => conditions.iter().collect(),
            Node::Project { output, .. } | Node::ProjectSet { arrays: output, .. } => {
                output.iter().map(|(expr, _)| expr).collect()
            }
            Node::Join { on, .. } | Node::Lateral { on, .. } => on.iter().collect(),
            Node::Group { keys, aggregates, .. } => {
                keys.iter().map(|(expr, _)| expr).chain(aggregates.iter().flat_map(AggregateCall::parts)).collect()
            }
            Node::Window { calls, .. } => calls.iter().flat_map(WindowCall::parts).collect(),
            Node::Limit { limit, offset, .. } => limit.iter().chain(offset).collect(),
        }
    }
}

impl SubqueryKind {
    /// The operands of IN; nothing for the other kinds.
    pub fn members(&self) -> &[Member] {
        match self {
            SubqueryKind::In(members) => members,
            _ => &[],
        }
    }

    /// The operands of IN; nothing for the other kinds.
    pub fn members_mut(&mut self) -> &mut [Member] {
        match self {
            SubqueryKind::In(members) => members,
            _ => &mut [],
        }
    }
}

impl AggregateCall {
    /// Whether it needs a tree of relational operators.
    pub(crate) fn is_relational(&self) -> bool {
        self.parts().any(Expr::is_relational)
    }

    /// Its expressions.
    pub fn parts(&self) -> impl Iterator<Item = &Expr> {
        self.arguments.iter().chain(&self.filter).chain(self.order_by.iter().map(|(expr, ..)| expr))
    }

    /// Calls `change` for its expressions.
    pub fn expressions(&mut self, change: &mut dyn FnMut(&mut Expr)) {
        self.arguments.iter_mut().for_each(&mut *change);
        self.filter.iter_mut().for_each(&mut *change);
        self.order_by.iter_mut().for_each(|(expr, ..)| change(expr));
    }
}

impl WindowCall {
    /// Its expressions.
    pub fn parts(&self) -> impl Iterator<Item = &Expr> {
        let by = self.partition_by.iter().map(|(expr, _)| expr).chain(self.order_by.iter().map(|(expr, ..)| expr));
        self.arguments.iter().chain(&self.filter).chain(by).chain(self.frame.offsets())
    }

    /// Calls `change` for its expressions.
    pub fn expressions(&mut self, change: &mut dyn FnMut(&mut Expr)) {
        self.arguments.iter_mut().for_each(&mut *change);
        self.filter.iter_mut().for_each(&mut *change);
        self.partition_by.iter_mut().for_each(|(expr, _)| change(expr));
        self.order_by.iter_mut().for_each(|(expr, ..)| change(expr));
        self.frame.offsets_mut().for_each(change);
    }

    /// Groups the indexes of calls that have the same PARTITION BY and ORDER BY. No group is empty.
    ///
    /// The groups are in the order in which PostgreSQL evaluates windows: keys written later come first, and a window
    /// comes before those whose keys are a prefix of its own.
    pub fn group_by_window(calls: &[WindowCall]) -> Vec<Vec<usize>> {
        let mut known: Vec<&Expr> = Vec::new();
        let mut number = |key| {
            known.iter().position(|other| same(other, key)).unwrap_or_else(|| {
                known.push(key);
                known.len() - 1
            })
        };
        let mut groups = BTreeMap::<_, Vec<usize>>::new();
        for (n, call) in calls.iter().enumerate() {
            let order_by = call.order_by.iter();
            let order_by: Vec<_> =
                order_by.map(|(key, _, descending, nulls)| (number(key), *descending, *nulls)).collect();
            let keys: Vec<_> =
                call.partition_by.iter().map(|(key, _)| (number(key), false, false)).chain(order_by).collect();
            groups.entry((keys, call.partition_by.len())).or_default().push(n);
        }
        groups.into_values().rev().collect()
    }
}

/// A call of an aggregate function.
#[derive(Clone, Debug)]
pub struct AggregateCall {
    /// The function.
    pub function: AggregateSig,
    /// Its arguments, converted.
    pub arguments: Vec<Expr>,
    /// Equal arguments count once.
    pub distinct: bool,
    /// FILTER.
    pub filter: Option<Expr>,
    /// ORDER BY inside the call: expression, type, descending, NULLs first.
    pub order_by: Vec<(Expr, Type, bool, bool)>,
}

/// A window function's call.
#[derive(Clone, Debug)]
pub struct WindowCall {
    /// The function.
    pub function: WindowFunction,
    /// Its arguments, converted.
    pub arguments: Vec<Expr>,
    /// FILTER, for aggregates.
    pub filter: Option<Expr>,
    /// PARTITION BY, with types.
    pub partition_by: Vec<(Expr, Type)>,
    /// ORDER BY: expression, type, descending, NULLs first.
    pub order_by: Vec<(Expr, Type, bool, bool)>,
    /// Which rows of the partition count.
    pub frame: Frame,
    /// The type of the result.
    pub ty: Type,
}

impl Frame {
    /// The frame from the start of the partition to the current row.
    pub fn up_to_current(unit: FrameUnit) -> Frame {
        Frame { unit, start: FrameBound::Start, end: FrameBound::Current, exclusion: FrameExclusion::NoOthers }
    }

    pub(crate) fn offsets(&self) -> impl Iterator<Item = &Expr> {
        self.start.offset().into_iter().chain(self.end.offset())
    }

    pub(crate) fn offsets_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        [&mut self.start, &mut self.end].into_iter().filter_map(|bound| match bound {
            FrameBound::Preceding(offset) | FrameBound::Following(offset) => Some(offset),
            _ => None,
        })
    }
}

impl FrameBound {
    /// The `n` of `n PRECEDING` or `n FOLLOWING`.
    pub fn offset(&self) -> Option<&Expr> {
        match self {
            FrameBound::Preceding(offset) | FrameBound::Following(offset) => Some(offset),
            _ => None,
        }
    }
}
