//! The logical plan.
//!
//! Columns have ids that are unique within the statement, and [`Expr::Column`] holds such an id here. An operator that
//! passes a column through keeps its id, so moving a condition or reordering joins renumbers nothing. A correlated
//! reference is simply a *free* column: one that no operator of the subtree produces. A subquery in an expression is a
//! column too, defined by a [`LogicalSubquery`].

use std::collections::BTreeSet;
use std::rc::Rc;

use super::selectivity::Distribution;
use super::{Optimizer, grow_stack};
use crate::logical::expression::Expr;
use crate::logical::relational::{AggregateCall, SetKind, SubqueryKind, WindowCall};
use crate::logical::volatile::skips_rows;
use crate::physical::access::Access;
use crate::physical::operator::JoinType;
use crate::physical::select::{SelectPlan, Source};
use crate::types::Type;

pub(super) type Id = usize;

pub(super) type Columns = BTreeSet<Id>;

pub(super) struct ColumnInfo {
    pub name: String,
    pub ty: Type,
    pub distribution: Distribution,
    /// Whether the column is a NOT NULL column of a table. An outer join may still make it NULL.
    pub not_null: bool,
    /// For a column of a table: the first column of its scan.
    pub scan: Option<Id>,
    /// The subquery whose value it is.
    pub subquery: Option<usize>,
}

pub(super) struct LogicalSubquery {
    /// The members of IN are over column ids, and their casts are part of `query`.
    pub kind: SubqueryKind,
    pub query: Rc<Branch>,
    /// The free columns of the query and the columns of the operands of IN.
    pub uses: Columns,
    pub is_volatile: bool,
    /// Whether the subquery may run a VOLATILE routine.
    pub has_effects: bool,
}

/// A relation with its result columns in order.
#[derive(Clone)]
pub(super) struct Branch {
    pub rel: Rel,
    pub output: Vec<Id>,
}

/// A local CTE. The column `table` stands for its rows, and is free in its references.
#[derive(Clone)]
pub(super) struct LogicalCte {
    pub table: Id,
    pub query: Branch,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Key {
    pub column: Id,
    pub descending: bool,
    pub nulls_first: bool,
}

#[derive(Clone)]
pub(super) enum Rel {
    /// A table. The columns are those of `access`, followed by the row's key if it requires that.
    Scan {
        access: Rc<Access>,
        columns: Vec<Id>,
        /// The conditions of row-level security. No rule moves them, or moves another condition below them.
        policies: Vec<Expr>,
    },
    /// A finished plan: VALUES, a function, a system table, or a query that locks rows.
    Leaf {
        plan: Rc<SelectPlan>,
        columns: Vec<Id>,
        is_volatile: bool,
    },
    Filter {
        input: Box<Rel>,
        conditions: Vec<Expr>,
    },
    /// Adds columns, which depend only on the input.
    Map {
        input: Box<Rel>,
        values: Vec<(Id, Expr)>,
    },
    /// Never a right join. Columns of `left` may be free in `right`.
    Join {
        left: Box<Rel>,
        right: Box<Rel>,
        join_type: JoinType,
        on: Vec<Expr>,
    },
    ProjectSet {
        input: Box<Rel>,
        arrays: Vec<(Id, Expr)>,
    },
    Group {
        input: Box<Rel>,
        grouping: Box<LogicalGrouping>,
    },
    Window {
        input: Box<Rel>,
        calls: Vec<(Id, WindowCall)>,
    },
    /// The first of each run of rows that are equal in `on`; the input is sorted accordingly.
    Unique {
        input: Box<Rel>,
        on: Vec<Id>,
    },
    Sort {
        input: Box<Rel>,
        keys: Vec<Key>,
    },
    /// `ties` has the sort keys for WITH TIES, and is empty otherwise.
    Limit {
        input: Box<Rel>,
        limit: Option<Expr>,
        offset: Option<Expr>,
        ties: Vec<Id>,
    },
    /// UNION is always ALL and has any number of branches; the others have two.
    Set {
        kind: SetKind,
        all: bool,
        branches: Vec<Branch>,
        columns: Vec<Id>,
    },
    /// `table` is a column that stands for the work table: it is free in the step.
    Recursive {
        first: Box<Branch>,
        step: Box<Branch>,
        all: bool,
        table: Id,
        columns: Vec<Id>,
    },
    With {
        ctes: Vec<LogicalCte>,
        input: Box<Rel>,
    },
    /// A work table or a local CTE.
    WorkTable {
        table: Id,
        columns: Vec<Id>,
    },
}

#[derive(Clone, Default)]
pub(super) struct LogicalGrouping {
    /// Without grouping sets, a key that is a column of the input keeps its id.
    pub keys: Vec<(Id, Expr)>,
    pub aggregates: Vec<(Id, AggregateCall)>,
    pub sets: Option<Vec<Vec<usize>>>,
    pub groupings: Vec<(Id, Vec<usize>)>,
}

impl LogicalGrouping {
    pub(super) fn columns(&self) -> Vec<Id> {
        ids(&self.keys).chain(ids(&self.aggregates)).chain(ids(&self.groupings)).collect()
    }

    /// Whether it only removes duplicates of its input's columns.
    pub(super) fn is_distinct(&self) -> bool {
        let is_plain = |(id, key): &(Id, Expr)| matches!(key, Expr::Column(column) if column == id);
        !self.keys.is_empty()
            && self.aggregates.is_empty()
            && self.groupings.is_empty()
            && self.keys.iter().all(is_plain)
    }
}

pub(super) fn ids<T>(items: &[(Id, T)]) -> impl Iterator<Item = Id> {
    items.iter().map(|(id, _)| *id)
}

impl Rel {
    /// One row for each distinct combination of `columns`.
    pub(super) fn distinct(self, columns: &[Id]) -> Rel {
        let mut seen = Columns::new();
        let keys = columns.iter().filter(|id| seen.insert(**id)).map(|id| (*id, Expr::Column(*id))).collect();
        Rel::Group { input: Box::new(self), grouping: Box::new(LogicalGrouping { keys, ..Default::default() }) }
    }

    pub(super) fn map(self, values: Vec<(Id, Expr)>) -> Rel {
        if values.is_empty() { self } else { Rel::Map { input: Box::new(self), values } }
    }

    pub(super) fn is_system_table(&self) -> bool {
        matches!(self, Rel::Leaf { plan, .. } if matches!(plan.source, Source::Virtual(..)))
    }

    fn inputs(&self) -> Vec<&Rel> {
        match self {
            Rel::Scan { .. } | Rel::Leaf { .. } | Rel::WorkTable { .. } => Vec::new(),
            Rel::Filter { input, .. }
            | Rel::Map { input, .. }
            | Rel::ProjectSet { input, .. }
            | Rel::Group { input, .. }
            | Rel::Window { input, .. }
            | Rel::Unique { input, .. }
            | Rel::Sort { input, .. }
            | Rel::Limit { input, .. } => vec![input],
            Rel::Join { left, right, .. } => vec![left, right],
            Rel::Set { branches, .. } => branches.iter().map(|branch| &branch.rel).collect(),
            Rel::Recursive { first, step, .. } => vec![&first.rel, &step.rel],
            Rel::With { ctes, input } => ctes.iter().map(|cte| &cte.query.rel).chain([&**input]).collect(),
        }
    }

    /// Calls `visit` for every operator of the tree.
    fn walk<'r>(&'r self, visit: &mut dyn FnMut(&'r Rel)) {
        let mut pending = vec![self];
        while let Some(rel) = pending.pop() {
            visit(rel);
            pending.extend(rel.inputs());
        }
    }

    pub(super) fn reads(&self, table: &crate::catalog::Table) -> bool {
        let mut found = false;
        let in_tree = |table: &crate::catalog::Table| !table.is_outside_partitioning();
        let may_share_rows = |other| in_tree(other) && in_tree(table);
        self.walk(&mut |rel| {
            found |=
                matches!(rel, Rel::Scan { access, .. } if access.table.id == table.id || may_share_rows(&access.table));
        });
        found
    }

    pub(super) fn reads_cte(&self) -> bool {
        let mut found = false;
        self.walk(&mut |rel| found |= matches!(rel, Rel::Leaf { plan, .. } if matches!(plan.source, Source::Cte(_))));
        found
    }

    /// Whether two plans or two runs of it may choose differently among ties.
    pub(super) fn has_ambiguous_ties(&self) -> bool {
        let mut found = false;
        self.walk(&mut |rel| match rel {
            Rel::Limit { limit, offset, .. } => found |= skips_rows(limit.as_ref(), offset.as_ref()),
            other => found |= matches!(other, Rel::Unique { .. } | Rel::Window { .. }),
        });
        found
    }

    /// The expressions of the operator itself.
    pub(super) fn expressions(&self) -> Vec<&Expr> {
        match self {
            Rel::Filter { conditions, .. } | Rel::Join { on: conditions, .. } => conditions.iter().collect(),
            Rel::Map { values, .. } | Rel::ProjectSet { arrays: values, .. } => {
                values.iter().map(|(_, it)| it).collect()
            }
            Rel::Group { grouping, .. } => {
                let arguments = grouping.aggregates.iter().flat_map(|(_, call)| call.parts());
                grouping.keys.iter().map(|(_, key)| key).chain(arguments).collect()
            }
            Rel::Window { calls, .. } => calls.iter().flat_map(|(_, call)| call.parts()).collect(),
            Rel::Limit { limit, offset, .. } => limit.iter().chain(offset).collect(),
            _ => Vec::new(),
        }
    }

    /// The columns that the operator itself adds.
    fn own_columns(&self) -> Vec<Id> {
        match self {
            Rel::Scan { columns, .. }
            | Rel::Leaf { columns, .. }
            | Rel::Set { columns, .. }
            | Rel::WorkTable { columns, .. } => columns.clone(),
            Rel::Recursive { table, columns, .. } => columns.iter().chain([table]).copied().collect(),
            Rel::Map { values, .. } | Rel::ProjectSet { arrays: values, .. } => ids(values).collect(),
            Rel::With { ctes, .. } => ctes.iter().map(|cte| cte.table).collect(),
            Rel::Group { grouping, .. } => grouping.columns(),
            Rel::Window { calls, .. } => ids(calls).collect(),
            _ => Vec::new(),
        }
    }

    /// All columns produced anywhere in the tree. Expressions above it refer only to those that it returns.
    pub(super) fn columns(&self) -> Columns {
        let mut columns = Columns::new();
        self.walk(&mut |rel| columns.extend(rel.own_columns()));
        columns
    }
}

impl Optimizer<'_, '_> {
    pub(super) fn new_column(&mut self, name: &str, ty: &Type) -> Id {
        let distribution = Distribution::default();
        self.columns.push(ColumnInfo {
            name: name.to_owned(),
            ty: ty.clone(),
            distribution,
            not_null: false,
            scan: None,
            subquery: None,
        });
        self.columns.len() - 1
    }

    pub(super) fn subquery_in(&self, expr: &Expr) -> Option<&LogicalSubquery> {
        let Expr::Column(id) = expr else { return None };
        self.columns[*id].subquery.map(|index| &self.subqueries[index])
    }

    /// Whether only a subplan operator can evaluate it: it has a subquery or must be awaited.
    pub(super) fn has_subquery(&self, expr: &Expr) -> bool {
        let mut found = false;
        expr.walk(&mut |part| found |= part.is_awaited() || self.subquery_in(part).is_some());
        found
    }

    /// Whether it has a subquery that is planned as a part of this query.
    pub(super) fn has_subplan(&self, expr: &Expr) -> bool {
        let mut found = false;
        expr.walk(&mut |part| found |= self.subquery_in(part).is_some());
        found
    }

    pub(super) fn is_volatile(&self, expr: &Expr) -> bool {
        let mut found = expr.is_volatile();
        expr.walk(&mut |part| found |= self.subquery_in(part).is_some_and(|subquery| subquery.is_volatile));
        found
    }

    /// The columns that expressions read, through their subqueries too.
    pub(super) fn uses<'e>(&self, exprs: impl IntoIterator<Item = &'e Expr>) -> Columns {
        let mut columns = Columns::new();
        for expr in exprs {
            grow_stack(|| {
                expr.walk(&mut |part| match (self.subquery_in(part), part) {
                    (Some(subquery), _) => columns.extend(&subquery.uses),
                    (None, Expr::Column(id)) => columns.extend([*id]),
                    _ => {}
                });
            });
        }
        columns
    }

    pub(super) fn free_columns(&self, rel: &Rel) -> Columns {
        let mut used = Columns::new();
        rel.walk(&mut |rel| match rel {
            Rel::WorkTable { table, .. } => used.extend([*table]),
            _ => used.extend(self.uses(rel.expressions())),
        });
        &used - &rel.columns()
    }

    /// Whether it is volatile in more than the conditions of its filters. As in PostgreSQL, those are checked only
    /// until a query has its rows.
    pub(super) fn has_volatile_values(&self, rel: &Rel) -> bool {
        let mut found = false;
        rel.walk(&mut |rel| match rel {
            Rel::Filter { .. } => {}
            Rel::Leaf { is_volatile, .. } => found |= is_volatile,
            _ => found |= rel.expressions().into_iter().any(|expr| self.is_volatile(expr)),
        });
        found
    }

    /// Whether reading it twice may return different rows or repeat a side effect.
    pub(super) fn rel_is_volatile(&self, rel: &Rel) -> bool {
        let mut found = false;
        rel.walk(&mut |rel| {
            found |= matches!(rel, Rel::Leaf { is_volatile: true, .. })
                || rel.expressions().into_iter().any(|expr| self.is_volatile(expr));
        });
        found
    }
}
