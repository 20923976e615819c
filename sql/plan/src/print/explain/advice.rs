//! Index suggestions: the index that would avoid a full scan.
//!
//! A scan gets at most one: of the indexes for its filter, its join keys and an ORDER BY with LIMIT above it, the one
//! that is expected to read the fewest rows.

use std::sync::Arc;

use super::describe::{Describer, Field, direction};
use super::grow_stack;
use super::node::PlanNode;
use crate::bind::row_security::visible_statistics;
use crate::catalog::{PUBLIC, Table};
use crate::functions::BinaryOp;
use crate::keywords::quote_ident;
use crate::logical::conditions::{key_bound, one_of};
use crate::logical::expression::Expr;
use crate::logical::query::SortKey;
use crate::optimize::selectivity::{Distribution, Estimator};
use crate::physical::access::Access;

/// An index is suggested if it is expected to read at most this fraction of the table.
const SELECTIVE: f64 = 0.1;

/// A table access of the statement.
pub(super) struct TableScan {
    pub table: Arc<Table>,
    is_full: bool,
    /// The columns that its filter compares with one value each, and the fraction of the rows that they leave.
    equal: (Vec<usize>, f64),
    suggestion: Option<Suggestion>,
}

struct Suggestion {
    /// Positions in the table, each with its direction.
    columns: Vec<(usize, &'static str)>,
    /// Of the table's rows, those that would be read.
    fraction: f64,
}

impl TableScan {
    fn suggest(&mut self, columns: impl IntoIterator<Item = (usize, &'static str)>, fraction: f64) {
        let mut distinct: Vec<(usize, &'static str)> = Vec::new();
        for column in columns {
            if distinct.iter().all(|(known, _)| *known != column.0) {
                distinct.push(column);
            }
        }
        let is_best = fraction <= SELECTIVE && self.suggestion.as_ref().is_none_or(|best| fraction < best.fraction);
        if self.is_full && is_best && !distinct.is_empty() && !self.has_index(&distinct) {
            self.suggestion = Some(Suggestion { columns: distinct, fraction });
        }
    }

    /// Whether an index begins with these columns, in any order.
    fn has_index(&self, columns: &[(usize, &str)]) -> bool {
        let is_wanted = |id: usize| columns.iter().any(|(position, _)| self.table.columns[*position].id == id);
        self.table.visible_indexes().any(|index| {
            let leading = index.keys.iter().take_while(|key| key.column().is_some_and(is_wanted)).count();
            index.predicate.is_none() && !index.is_inverted() && leading >= columns.len()
        })
    }

    fn statement(&self) -> Option<String> {
        let column =
            |(position, direction): &(usize, &str)| quote_ident(&self.table.columns[*position].name) + direction;
        let columns: Vec<String> = self.suggestion.as_ref()?.columns.iter().map(column).collect();
        let schema = &*self.table.schema.name;
        let qualifier = if schema == PUBLIC { String::new() } else { quote_ident(schema) + "." };
        Some(format!("CREATE INDEX ON {qualifier}{} ({})", quote_ident(&self.table.name), columns.join(", ")))
    }
}

fn ascending(columns: impl IntoIterator<Item = usize>) -> impl Iterator<Item = (usize, &'static str)> {
    columns.into_iter().map(|column| (column, ""))
}

/// The scan from which all of the columns at `ordinals` come, and their positions in its table.
fn common_origin(ordinals: impl IntoIterator<Item = usize>, row: &[Field]) -> Option<(usize, Vec<usize>)> {
    let origins: Vec<(usize, usize)> =
        ordinals.into_iter().map(|ordinal| row.get(ordinal)?.origin).collect::<Option<_>>()?;
    let scan = origins.first()?.0;
    origins.iter().all(|(other, _)| *other == scan).then(|| (scan, origins.iter().map(|(_, column)| *column).collect()))
}

impl Describer<'_> {
    /// Records a table access, considers an index for its filter, and returns its number.
    pub(super) fn register_scan(&mut self, access: &Access, filter: &[Expr]) -> usize {
        let (table, is_full) = (&access.table, access.path.is_full_scan());
        let mut scan = TableScan { table: table.clone(), is_full, equal: (Vec::new(), 1.0), suggestion: None };
        let statistics = visible_statistics(self.context, table);
        let column = |ordinal: usize| match access.columns.get(ordinal) {
            Some(position) => Distribution::of_column(table, *position, statistics.as_ref()),
            None => Distribution::default(),
        };
        let estimator = Estimator { context: self.context, column: &column };
        // The most selective column with a range or a list of values follows those with one value.
        let mut last: Option<(usize, f64)> = None;
        for (ordinal, position) in access.columns.iter().copied().enumerate().filter(|_| is_full) {
            let (key, ty) = (Expr::Column(ordinal), &table.columns[position].ty);
            let operator = |condition: &Expr| key_bound(condition, &key, ty).map(|(operator, _)| operator);
            let is_usable = |condition: &&Expr| {
                operator(condition).is_some_and(|operator| operator != BinaryOp::NotEqual)
                    || one_of(condition, &key, ty).is_some()
            };
            let usable: Vec<Expr> = filter.iter().filter(is_usable).cloned().collect();
            let fraction = estimator.all(&usable);
            if usable.iter().any(|condition| operator(condition) == Some(BinaryOp::Equal)) {
                scan.equal.0.push(position);
                scan.equal.1 *= fraction;
            } else if fraction < last.map_or(1.0, |(_, least)| least) {
                last = Some((position, fraction));
            }
        }
        let columns = scan.equal.0.clone().into_iter().chain(last.map(|(position, _)| position));
        scan.suggest(ascending(columns), scan.equal.1 * last.map_or(1.0, |(_, fraction)| fraction));
        self.scans.push(scan);
        self.scans.len() - 1
    }

    /// Considers an index in which `probes` rows would look up their matches by `keys`.
    pub(super) fn suggest_for_join(&mut self, keys: &[Expr], row: &[Field], probes: f64) {
        let ordinals =
            keys.iter().filter_map(|key| if let Expr::Column(ordinal) = key { Some(*ordinal) } else { None });
        let Some((scan, columns)) = common_origin(ordinals, row) else { return };
        let scan = &mut self.scans[scan];
        let statistics = self.context.table_statistics(&scan.table);
        let distinct =
            |position: &usize| Distribution::of_column(&scan.table, *position, statistics.as_ref()).distinct_values();
        let fraction = probes.max(1.0) / columns.iter().map(distinct).product::<f64>();
        scan.suggest(ascending(columns), fraction);
    }

    /// Considers an index for a sort of whose rows a LIMIT keeps `fraction`.
    pub(super) fn suggest_for_order(&mut self, keys: &[SortKey], row: &[Field], fraction: f64) {
        let Some((scan, columns)) = common_origin(keys.iter().map(|key| key.ordinal), row) else { return };
        let scan = &mut self.scans[scan];
        // An index can be read backwards.
        let flips = keys[0].descending;
        let directions = keys.iter().map(|key| direction(key.descending != flips, key.nulls_first != flips));
        let (equal, share) = scan.equal.clone();
        scan.suggest(ascending(equal).chain(columns.into_iter().zip(directions)), share * fraction);
    }

    pub(super) fn add_suggestions(&self, node: &mut PlanNode) {
        if let Some(statement) = node.scan.and_then(|scan| self.scans[scan].statement()) {
            node.detail("Suggested Index", statement);
        }
        for child in &mut node.children {
            grow_stack(|| self.add_suggestions(&mut child.node));
        }
    }
}
