//! Which way to a table's rows is the cheapest. Costs are shares of what a scan of the whole table takes.

use std::sync::Arc;

use super::access::{Access, Path, choose_path};
use super::binder::Binder;
use super::expression::Expr;
use super::index_path::{EQUAL, IndexPath, share_within};
use super::joins::rows;
use super::select::{Grouping, SelectPlan, SortKey, Source};
use crate::answer::Column;
use crate::catalog::Role;
use crate::value::Value;

/// What a row costs that is fetched by its key, where one of a scan costs 1.
const FETCH: f64 = 4.0;
/// And one that is read from an entry or a range of keys, where replicas do not filter.
const UNFILTERED: f64 = 1.1;
/// The share of its rows that a query with LIMIT is guessed to need if they come in its order.
const FIRST_ROWS: f64 = 0.01;
/// Up to so many rows are few.
const FEW: f64 = 1000.0;

/// The order in which rows are wanted.
#[derive(Clone, Copy, Default)]
pub(super) struct Order<'a> {
    pub keys: &'a [SortKey],
    pub output: &'a [Expr],
    /// Only the first are wanted.
    pub limited: bool,
}

impl Binder<'_> {
    /// Chooses the way for `access`, which has its columns, to the rows for which all of `filter` holds, and takes out of that what the way fulfils.
    /// `access.ordered` says whether it gives the order.
    pub(super) fn choose_access(&self, access: &mut Access, filter: &mut Vec<Expr>, order: Order<'_>) {
        let table = access.table.clone();
        let mut left = filter.clone();
        access.path = choose_path(&table, &access.columns, &mut left);
        access.give_order(order.keys, order.output);
        let by_index = if let Path::Range(range) = &access.path {
            let share =
                EQUAL.powi(range.prefix.len() as i32) * share_within(range.lower.is_some(), range.upper.is_some());
            let cost = share * if access.ordered && order.limited { FIRST_ROWS } else { 1.0 };
            self.cheapest_index(access, filter, order).filter(|(other, ..)| *other < cost)
        } else {
            None
        };
        match by_index {
            Some((_, path, backwards)) => {
                access.path = Path::Index(Arc::new(path));
                (access.ordered, access.reverse) = (backwards.is_some(), backwards == Some(true));
            }
            None => *filter = left,
        }
    }

    /// With its cost and [`IndexPath::direction`].
    fn cheapest_index(
        &self,
        access: &Access,
        filter: &[Expr],
        order: Order<'_>,
    ) -> Option<(f64, IndexPath, Option<bool>)> {
        let table = &access.table;
        let over_rows = |expr: &Expr| {
            let mut expr = expr.clone();
            expr.map_columns(&mut |place| access.columns[place]);
            expr
        };
        let conditions: Vec<Expr> = filter.iter().map(over_rows).collect();
        let sorted: Vec<_> = order.keys.iter().map(|key| (over_rows(&order.output[key.place]), *key)).collect();
        let of_rows = table.row_index();
        let usable = table.indexes.iter().filter(|index| !index.building && index.role != Role::Anchor);
        let paths = of_rows.iter().chain(usable).filter_map(|index| {
            let bound = self.bound_index(table, index).ok().filter(|bound| bound.outdated_by(table).is_none())?;
            let mut path = IndexPath::new(bound, &conditions)?;
            if index.is_of_rows() && !path.has_list() && path.pattern.is_none() {
                return None;
            }
            path.covering = access.lock.is_none() && (index.is_of_rows() || path.covers(table, &access.columns));
            let (share, backwards) = (path.share(table, self.context), path.direction(table, &sorted));
            let stops = backwards.is_some() && order.limited;
            let few = |entries: u64| share * entries as f64 <= FEW;
            path.short = !index.is_of_rows()
                && (stops || index.statistics.as_ref().map_or(!path.equal.is_empty(), |known| few(known.entries)));
            let each = if path.covering { UNFILTERED } else { FETCH };
            Some((share * each * if stops { FIRST_ROWS } else { 1.0 }, path, backwards))
        });
        paths.min_by(|a, b| a.0.total_cmp(&b.0))
    }

    /// For a lone `min` or `max`: the one row that decides it, if some way to the rows begins with that.
    pub(super) fn extreme_row(&self, access: &Access, filter: &[Expr], grouping: &Grouping) -> Option<Source> {
        let ([], [call]) = (&grouping.keys[..], &grouping.aggregates[..]) else { return None };
        let descending = call.function.name == "max";
        if !(descending || call.function.name == "min") || call.filter.is_some() {
            return None;
        }
        let (mut access, mut filter) = (access.clone(), filter.to_vec());
        let argument = call.arguments.first()?;
        if !matches!(argument, Expr::Column(place) if access.table.columns[access.columns[*place]].not_null) {
            filter.push(Expr::IsNull { operand: Box::new(argument.clone()), negated: true });
        }
        let keys = &[SortKey { place: 0, descending, nulls_first: false }];
        self.choose_access(&mut access, &mut filter, Order { keys, output: &call.arguments, limited: true });
        access.limit_reading(&filter);
        let shown = |column: &usize| {
            let column = &access.table.columns[*column];
            Column::plain(column.name.clone(), column.ty.clone())
        };
        let (columns, all) = (access.columns.iter().map(shown).collect(), (0..access.columns.len()).collect());
        let limit = Some(Expr::Constant(Value::Int64(1)));
        (access.ordered && access.limited).then(|| {
            Source::Subquery(
                Box::new(SelectPlan { limit, ..rows(Source::Table(Box::new(access)), filter, columns) }),
                all,
            )
        })
    }
}
