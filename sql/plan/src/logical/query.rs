//! Bound queries.
//!
//! A query has one source, followed by fixed stages: filter, grouping, output, DISTINCT, ORDER BY and LIMIT. Sort keys
//! that are not result columns follow the visible ones in the output. A query that does not fit these stages is a tree
//! of [`Node`]s, whose leaves are such queries again.

use std::cmp::Ordering;
use std::sync::Arc;

use super::conditions::{conjunction, null};
use super::cte::CteScan;
use super::expression::Expr;
use super::relational::{AggregateCall, Node};
use super::series::SeriesPlan;
use crate::catalog::Table;
use crate::response::Column;
use crate::storage::{HistoricalSnapshot, RowLock};
use crate::types::Type;
use crate::value::Value;
use crate::virtual_tables::VirtualTable;

/// A query whose names and types are resolved.
#[derive(Clone, Debug)]
pub struct BoundQuery {
    pub source: BoundSource,
    /// WHERE.
    pub filter: Option<Expr>,
    pub grouping: Option<Grouping>,
    /// The visible columns, then the hidden sort keys.
    pub output: Vec<Expr>,
    /// The visible columns.
    pub columns: Arc<[Column]>,
    /// The types of the hidden sort keys.
    pub hidden: Vec<Type>,
    pub distinct: bool,
    pub order_by: Vec<SortKey>,
    pub limit: Option<Expr>,
    pub offset: Option<Expr>,
}

/// The rows that a query reads.
#[derive(Clone, Debug)]
pub enum BoundSource {
    /// One row without columns.
    OneRow,
    Values(Arc<Vec<Vec<Expr>>>),
    /// `generate_series`.
    Series(Box<SeriesPlan>),
    /// `unnest` of an array, with the type of its elements.
    Unnest(Box<Expr>, Type),
    Table(Box<BoundScan>),
    /// The rows that the InitPlan with this number returns.
    InitPlanRows(usize),
    /// A materialized CTE.
    Cte(CteScan),
    /// A system table, with the required columns.
    Virtual(VirtualTable, Vec<usize>),
    /// A subquery, with the required columns.
    Subquery(Box<BoundQuery>, Vec<usize>),
    Locked(Box<BoundLocks>),
    /// A tree of operators. The stages of the query are empty then.
    Relational(Box<Node>),
}

/// A stored table that a query reads.
#[derive(Clone, Debug)]
pub struct BoundScan {
    pub table: Arc<Table>,
    /// The positions in the table of the columns that expressions see.
    pub columns: Vec<usize>,
    /// The row's key follows the columns, as `bytea`. It identifies the rows of a table without a primary key.
    pub with_key: bool,
    pub lock: Option<RowLock>,
    /// The snapshot of AS OF SYSTEM TIME.
    pub as_of: Option<Arc<dyn HistoricalSnapshot>>,
    /// The conditions of row-level security, over whole rows.
    pub policies: Vec<Expr>,
}

/// FOR UPDATE over several relations: the rows of a query, with the stored rows that they came from.
#[derive(Clone, Debug)]
pub struct BoundLocks {
    pub rows: BoundQuery,
    pub tables: Vec<TableToLock>,
    pub recheck: Option<Recheck>,
}

/// Recomputes a row of a locking query for newer versions of its locked rows, like PostgreSQL's EvalPlanQual. The rows
/// of the other relations stay. All expressions and ordinals refer to the row with its hidden columns.
#[derive(Clone, Debug, Default)]
pub struct Recheck {
    /// The conditions that use a locked row.
    pub conditions: Vec<Expr>,
    /// The visible columns that use a locked row, with their ordinals.
    pub output: Vec<(usize, Expr)>,
    /// The locked columns that must be unchanged, because something uses them that cannot be evaluated again.
    pub fixed: Vec<usize>,
}

/// A table whose whole rows are part of those of a query.
#[derive(Clone, Debug)]
pub struct TableToLock {
    pub table: Arc<Table>,
    pub lock: RowLock,
    /// The ordinal of its first column. If the columns do not determine the row's key, that follows the last one.
    pub ordinal: usize,
}

impl BoundScan {
    /// All rows of a table, without columns.
    pub(crate) fn all_rows(table: Arc<Table>) -> BoundScan {
        BoundScan { table, columns: Vec::new(), with_key: false, lock: None, as_of: None, policies: Vec::new() }
    }

    /// The same rows with these columns. The position after the table's last column, which must come last, stands for
    /// the row's key.
    pub(crate) fn with_columns(self, mut columns: Vec<usize>) -> BoundScan {
        let with_key = columns.pop_if(|column| *column == self.table.columns.len()).is_some();
        BoundScan { columns, with_key, ..self }
    }

    /// Whether only a subplan operator can evaluate its policies.
    pub(crate) fn policies_need_subplans(&self) -> bool {
        self.policies.iter().any(|condition| condition.has_subquery() || condition.must_await())
    }

    /// Takes its policies out, as conditions over its own rows. The columns that only they use follow the others.
    pub(crate) fn take_policies(&mut self) -> Vec<Expr> {
        let mut policies = std::mem::take(&mut self.policies);
        for condition in &mut policies {
            condition.map_columns(&mut |position| {
                self.columns.iter().position(|column| *column == position).unwrap_or_else(|| {
                    self.columns.push(position);
                    self.columns.len() - 1
                })
            });
        }
        policies
    }
}

impl Grouping {
    /// Its keys, the arguments of its aggregates, and HAVING.
    pub(crate) fn expressions(&self) -> impl Iterator<Item = &Expr> {
        self.keys.iter().chain(self.aggregates.iter().flat_map(|call| call.parts())).chain(&self.having)
    }
}

impl BoundQuery {
    /// The rows of a source that has these columns.
    pub(crate) fn of_source(source: BoundSource, columns: Arc<[Column]>) -> BoundQuery {
        BoundQuery {
            source,
            filter: None,
            grouping: None,
            output: (0..columns.len()).map(Expr::Column).collect(),
            columns,
            hidden: Vec::new(),
            distinct: false,
            order_by: Vec::new(),
            limit: None,
            offset: None,
        }
    }

    /// The rows of a source that pass `filter`. Without `columns`, they get a constant one.
    pub(crate) fn of_rows(source: BoundSource, filter: Vec<Expr>, columns: Vec<Column>) -> BoundQuery {
        let mut query = BoundQuery { filter: conjunction(filter), ..BoundQuery::of_source(source, columns.into()) };
        if query.columns.is_empty() {
            (query.columns, query.output) = ([Column::plain("?column?", Type::Bool)].into(), vec![Expr::boolean(true)]);
        }
        query
    }

    /// A single row.
    pub(crate) fn one_row() -> BoundQuery {
        BoundQuery::of_rows(BoundSource::OneRow, Vec::new(), Vec::new())
    }

    /// Whether it has no grouping, DISTINCT or ORDER BY, which hold rows back.
    pub(crate) fn is_streaming(&self) -> bool {
        self.grouping.is_none() && !self.distinct && self.order_by.is_empty()
    }

    /// As [`Node::is_self_contained`].
    pub(crate) fn is_self_contained(&self) -> bool {
        !matches!(&self.source, BoundSource::Relational(node) if !node.is_self_contained())
    }

    /// The rows that an InitPlan returns.
    pub(crate) fn of_init_plan(init_plan_id: usize, columns: Arc<[Column]>) -> BoundQuery {
        BoundQuery::of_source(BoundSource::InitPlanRows(init_plan_id), columns)
    }

    /// The query as a tree if it has outer references; otherwise the unchanged query.
    pub(crate) fn correlated(self) -> Result<Node, Box<BoundQuery>> {
        match self.source {
            BoundSource::Relational(node) if node.has_outer_references() => Ok(*node),
            source => Err(Box::new(BoundQuery { source, ..self })),
        }
    }

    /// The query as a tree.
    pub(crate) fn into_node(self) -> Node {
        match self.source {
            // No further stage is above the tree.
            BoundSource::Relational(node) => *node,
            source => Node::Rows(Box::new(BoundQuery { source, ..self })),
        }
    }

    /// The query as a relation of FROM.
    pub(crate) fn into_source(self) -> BoundSource {
        match self.source {
            BoundSource::Relational(node) => BoundSource::Relational(node),
            source => BoundSource::Subquery(Box::new(BoundQuery { source, ..self }), Vec::new()),
        }
    }

    /// A tree as a query of its own.
    pub(crate) fn of_node(node: Node, columns: Arc<[Column]>) -> BoundQuery {
        BoundQuery::of_source(BoundSource::Relational(Box::new(node)), columns)
    }

    /// The query of an uncorrelated EXISTS, without the select list and the order where those decide nothing.
    pub(crate) fn for_existence(mut self) -> BoundQuery {
        // PostgreSQL evaluates the select list of some grouped, limited and other complex queries.
        let is_plain =
            self.grouping.is_none() && self.limit.is_none() && !matches!(self.source, BoundSource::Relational(_));
        if self.offset.is_some() || self.locks_rows() || (!is_plain && self.is_volatile()) {
            return self;
        }
        let columns = [Column::plain("?column?", Type::Bool)].into();
        if let BoundSource::Relational(node) = &mut self.source {
            let Node::Project { output, .. } = &mut **node else { return self };
            *output = vec![(Expr::boolean(true), Type::Bool)];
            return BoundQuery::of_node(node.take(), columns);
        }
        let (output, hidden, order_by) = (vec![Expr::boolean(true)], Vec::new(), Vec::new());
        BoundQuery { output, columns, hidden, distinct: false, order_by, ..self }
    }

    /// A query that gives no rows, whatever its expressions are: they need not be evaluated, nor be of a kind that can
    /// be.
    pub(crate) fn without_rows(columns: Arc<[Column]>) -> BoundQuery {
        let output = columns.iter().map(|_| null()).collect();
        BoundQuery { output, ..BoundQuery::of_source(BoundSource::Values(Arc::default()), columns) }
    }
}

/// GROUP BY and aggregates. The rows after it hold the keys, then the aggregates' results.
#[derive(Clone, Debug)]
pub struct Grouping {
    /// GROUP BY.
    pub keys: Vec<Expr>,
    /// The keys' types.
    pub types: Vec<Type>,
    /// GROUPING SETS: the ordinals of each set's keys.
    pub sets: Option<Vec<Vec<usize>>>,
    /// The aggregates.
    pub aggregates: Vec<AggregateCall>,
    /// Calls of GROUPING, each with the ordinals of its keys.
    pub groupings: Vec<Vec<usize>>,
    /// HAVING, over the grouped rows.
    pub having: Option<Expr>,
}

/// One key of ORDER BY.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortKey {
    /// The ordinal in the output.
    pub ordinal: usize,
    /// DESC.
    pub descending: bool,
    /// NULLS FIRST.
    pub nulls_first: bool,
}

impl SortKey {
    /// The order of two values of its column.
    #[inline]
    pub fn compare(&self, a: &Value, b: &Value) -> Ordering {
        compare_values(a, b, self.descending, self.nulls_first)
    }

    /// ASC NULLS LAST.
    pub fn ascending(ordinal: usize) -> SortKey {
        SortKey { ordinal, descending: false, nulls_first: false }
    }
}

/// The order of two values under DESC and NULLS FIRST.
#[inline]
pub fn compare_values(a: &Value, b: &Value, descending: bool, nulls_first: bool) -> Ordering {
    let null = if nulls_first { Ordering::Less } else { Ordering::Greater };
    match (a.is_null(), b.is_null()) {
        (true, true) => Ordering::Equal,
        (true, false) => null,
        (false, true) => null.reverse(),
        (false, false) if descending => b.cmp(a),
        (false, false) => a.cmp(b),
    }
}
