//! The physical plan of a query.
//!
//! Its stages are always the same: source, filter, grouping, output, DISTINCT, ORDER BY and LIMIT. Those that a query
//! does not have cost nothing. Sort keys that are not result columns follow the visible ones, and are removed at the
//! end.

use std::sync::Arc;

use super::access::Access;
use super::estimate::Estimates;
use super::operator::{Operator, PartitionScan};
use crate::logical::cte::{CteHeader, CteScan};
use crate::logical::expression::Expr;
use crate::logical::query::{Grouping, Recheck, SortKey};
use crate::logical::series::SeriesPlan;
use crate::response::Column;
use crate::storage::RowLock;
use crate::types::Type;
use crate::virtual_tables::VirtualTable;

/// A materialized CTE with its plan.
#[derive(Clone, Debug)]
pub struct Cte {
    pub header: Arc<CteHeader>,
    pub plan: SelectPlan,
}

impl SelectPlan {
    /// The rows of a source that has these columns.
    pub(crate) fn of_source(source: Source, columns: Arc<[Column]>) -> SelectPlan {
        SelectPlan {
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
            estimates: Estimates::default(),
        }
    }

    /// Its expressions, without those of the plans below it and of LIMIT.
    pub(super) fn expressions(&self) -> impl Iterator<Item = &Expr> {
        let (of_function, rows) = match &self.source {
            Source::Series(series) => (vec![&series.start, &series.stop, &series.step], &[][..]),
            Source::Unnest(array, _) => (vec![&**array], &[][..]),
            Source::Values(rows) => (Vec::new(), &rows[..]),
            _ => (Vec::new(), &[][..]),
        };
        let grouped = self.grouping.iter().flat_map(Grouping::expressions);
        of_function.into_iter().chain(rows.iter().flatten()).chain(&self.filter).chain(grouped).chain(&self.output)
    }

    /// Whether its rows may be different each time, or it locks them.
    pub fn is_volatile(&self) -> bool {
        let of_source = match &self.source {
            Source::Table(access) => access.lock.is_some(),
            Source::Locked(_) => true,
            Source::Cte(scan) => scan.is_lazy,
            Source::Subquery(plan, _) => plan.is_volatile(),
            Source::Operator(operator) => operator.is_volatile(),
            _ => false,
        };
        of_source || self.expressions().chain(&self.limit).chain(&self.offset).any(Expr::is_volatile)
    }

    /// For a cursor: adds the keys of the stored rows as last columns, of type `bytea`. They are those of the rows that
    /// the query itself locks, or else those of its only table if it has one row for each.
    pub fn add_row_keys(&mut self) {
        let is_simple = self.grouping.is_none() && !self.distinct;
        let keys = match &mut self.source {
            Source::Table(access) if is_simple && access.as_of.is_none() => vec![access.row_key()],
            Source::Locked(locked) => {
                locked.with_keys = true;
                let first = locked.rows.columns.len();
                (first..first + locked.tables.len()).map(Expr::Column).collect()
            }
            _ => return,
        };
        let visible = self.columns.len();
        self.order_by.iter_mut().filter(|key| key.ordinal >= visible).for_each(|key| key.ordinal += keys.len());
        let columns = keys.iter().map(|_| Column::plain("?column?", Type::Bytea));
        self.columns = self.columns.iter().cloned().chain(columns).collect();
        self.output.splice(visible..visible, keys);
    }

    /// Whether rows come out as the source gives them: no sorting, grouping or DISTINCT, which hold rows back.
    pub fn is_streaming(&self) -> bool {
        self.grouping.is_none() && !self.distinct && self.order_by.is_empty()
    }

    /// Whether it stops reading once DISTINCT has found the rows for its LIMIT.
    pub fn stops_after_distinct_rows(&self) -> bool {
        self.distinct && self.limit.is_some() && self.grouping.is_none() && self.order_by.is_empty()
    }

    /// Whether its source only passes on the rows of tables and their matches, so that reading more than expected costs
    /// only more pages.
    pub fn has_only_scans(&self) -> bool {
        let is_scan = |plan: &SelectPlan| plan.is_streaming() && plan.has_only_scans();
        match &self.source {
            Source::Table(access) => access.lock.is_none(),
            Source::Subquery(plan, _) => is_scan(plan),
            Source::Operator(operator) => match &**operator {
                Operator::Append(plans) | Operator::Partitions(PartitionScan { plans, .. }) => {
                    plans.iter().all(is_scan)
                }
                Operator::NestedLoop(join) => !join.is_lazy && is_scan(&join.outer),
                _ => false,
            },
            _ => false,
        }
    }
}

/// The rows of a query, once the stored rows that they came from are locked.
#[derive(Clone, Debug)]
pub struct LockedRows {
    /// The query.
    pub rows: SelectPlan,
    /// The tables to lock for each of its rows.
    pub tables: Vec<LockedTable>,
    /// `None` if no row can be recomputed.
    pub recheck: Option<Recheck>,
    /// Each row is followed by the key of each table's row, as `bytea`.
    pub with_keys: bool,
}

/// A table whose whole rows are part of those of a query.
#[derive(Clone, Debug)]
pub struct LockedTable {
    /// Reads them by their keys.
    pub access: Access,
    /// The lock mode.
    pub lock: RowLock,
    /// The ordinal of their first column. If the table's columns do not determine it, the row's key follows the last
    /// one.
    pub ordinal: usize,
}

/// The physical plan of a query: a source, followed by fixed stages.
#[derive(Clone, Debug)]
pub struct SelectPlan {
    /// The source of the rows.
    pub source: Source,
    /// The part of WHERE that the source does not enforce.
    pub filter: Option<Expr>,
    /// GROUP BY and aggregates.
    pub grouping: Option<Grouping>,
    /// The visible columns, then hidden sort keys.
    pub output: Vec<Expr>,
    /// The visible columns.
    pub columns: Arc<[Column]>,
    /// The types of the hidden sort keys.
    pub hidden: Vec<Type>,
    /// Equal rows are given once.
    pub distinct: bool,
    /// The sort keys; empty if the source gives the order.
    pub order_by: Vec<SortKey>,
    /// LIMIT.
    pub limit: Option<Expr>,
    /// OFFSET.
    pub offset: Option<Expr>,
    pub estimates: Estimates,
}

/// The source of the rows.
#[derive(Clone, Debug)]
pub enum Source {
    /// One row without columns.
    OneRow,
    /// VALUES.
    Values(Arc<Vec<Vec<Expr>>>),
    /// generate_series().
    Series(Box<SeriesPlan>),
    /// unnest(array), with the type of the elements.
    Unnest(Box<Expr>, Type),
    /// A stored table.
    Table(Box<Access>),
    /// The rows that the InitPlan with this number returns.
    InitPlanRows(usize),
    /// A materialized CTE.
    Cte(CteScan),
    /// A system table, with the required columns.
    Virtual(VirtualTable, Vec<usize>),
    /// A subquery, with the required columns.
    Subquery(Box<SelectPlan>, Vec<usize>),
    /// The rows of a query over several relations with FOR UPDATE.
    Locked(Box<LockedRows>),
    /// A physical operator.
    Operator(Box<Operator>),
}
