//! The access paths to a table's rows, with their costs.
//!
//! Costs are in rows of a table scan. A table counts as at least [`ROWS_MIN`] rows, so that a scan never looks cheaper
//! than a selective index: the table may have grown, and a scan conflicts with every writer.

use std::sync::Arc;

use super::Optimizer;
use super::build::ROUND_TRIP;
use super::implied::implied_conditions;
use super::key_path::choose_path;
use super::selectivity::{Distribution, Estimator, table_rows};
use crate::bind::row_security::visible_statistics;
use crate::catalog::{Role, Table};
use crate::logical::assumptions;
use crate::logical::conditions::{conjuncts, is_row_independent, same};
use crate::logical::expression::Expr;
use crate::logical::query::SortKey;
use crate::logical::target::BoundIndex;
use crate::physical::access::{Access, Path};
use crate::physical::estimate::{Estimate, value_count};
use crate::physical::index_path::IndexPath;
use crate::physical::pushdown_expr::{SessionInputs, can_push_down};
use crate::table_statistics::TableStatistics;

const ROWS_MIN: f64 = 1000.0;
/// Beyond this many rows, a scan reads all replica sets in parallel and its fixed costs no longer matter.
const LONG_SCAN_ROWS: f64 = 10_000.0;
/// A further row of a long scan that the replicas filter, and sending one that passes.
const FILTERED_ROW: f64 = 0.2;

pub(crate) const SHIPPED_ROW: f64 = 0.3;
/// A row that is fetched by its key.
const FETCH: f64 = 4.0;
/// A row that is read from an index entry or a key range, where replicas do not filter.
const UNFILTERED: f64 = 1.1;
/// Finding the beginning of a range.
const SEEK: f64 = 8.0;
/// A value that a skip scan finds: one request, and a seek for each class of range lengths.
const SKIP: f64 = ROUND_TRIP + 8.0 * SEEK;
/// An index scan that is expected to find up to this many entries is [short](crate::storage::Scan::short).
const SHORT_ROWS: f64 = 1000.0;

/// The required order of the rows.
#[derive(Clone, Copy, Default)]
pub(crate) struct Order<'a> {
    pub keys: &'a [SortKey],
    /// The expressions that the keys refer to.
    pub output: &'a [Expr],
    /// Only this many rows are expected to be read.
    pub goal: Option<f64>,
}

/// A candidate access path.
pub(crate) struct Candidate {
    path: Path,
    /// The conditions that remain to be checked; `None` for all.
    remaining: Option<Vec<Expr>>,
    /// The number of leading sort keys by which it can return the rows.
    pub ordered: usize,
    reverse: bool,
    /// Its rows are those that pass the whole filter.
    pub estimate: Estimate,
}

impl Candidate {
    /// Makes `access` use this path, and removes from `filter` the conditions that the path enforces.
    pub(crate) fn apply(self, access: &mut Access, filter: &mut Vec<Expr>) {
        access.path = self.path;
        let is_null_key = |operand: &Expr| {
            let Expr::Column(ordinal) = operand else { return false };
            access.columns.get(*ordinal).is_some_and(|position| access.table.key_columns().contains(position))
        };
        let one_time = filter.iter().filter_map(|condition| match condition {
            Expr::IsNull { operand, negated: false } if is_null_key(operand) => Some(Expr::boolean(false)),
            _ => is_row_independent(condition).then(|| condition.clone()),
        });
        access.one_time_filters = one_time.collect();
        (access.ordered, access.reverse) = (self.ordered > 0, self.ordered > 0 && self.reverse);
        if let Some(remaining) = self.remaining {
            *filter = remaining;
        }
    }
}

/// The statistics that a plan was chosen with.
#[derive(Clone, Debug)]
pub struct UsedStatistics {
    pub table: Arc<Table>,
    pub statistics: Option<Arc<TableStatistics>>,
}

impl Optimizer<'_, '_> {
    /// The statistics of a table. The plan is made again when they change materially.
    pub(crate) fn statistics(&mut self, table: &Arc<Table>) -> Option<Arc<TableStatistics>> {
        if let Some(used) = self.used_statistics.iter().find(|used| used.table.id == table.id) {
            return used.statistics.clone();
        }
        let statistics = visible_statistics(self.binder.context, table);
        self.used_statistics.push(UsedStatistics { table: table.clone(), statistics: statistics.clone() });
        statistics
    }

    /// Gives `access` the cheapest path, counting a sort for those that lack the order. `access.ordered` records
    /// whether the path has all of it.
    pub(crate) fn choose_access(&mut self, access: &mut Access, filter: &mut Vec<Expr>, order: Order<'_>) -> Estimate {
        let cost = |candidate: &Candidate| {
            let estimate = candidate.estimate;
            if candidate.ordered == order.keys.len() {
                estimate.cost_of(order.goal)
            } else {
                estimate.total + estimate.sort_cost(order.goal)
            }
        };
        *filter = self.simplify(std::mem::take(filter));
        let candidates = self.access_paths(access, filter, order);
        let best = candidates.into_iter().min_by(|a, b| cost(a).total_cmp(&cost(b)));
        let mut best = best.expect("the primary key or a scan is always a candidate");
        if best.ordered < order.keys.len() {
            best.ordered = 0;
        }
        let estimate = best.estimate;
        best.apply(access, filter);
        estimate
    }

    /// The paths to the rows of `access`, which has its columns, that pass `filter`. The first uses the primary key or
    /// scans the table.
    pub(crate) fn access_paths(&mut self, access: &Access, filter: &[Expr], order: Order<'_>) -> Vec<Candidate> {
        let table = &access.table;
        let implied = implied_conditions(filter);
        let mut remaining = [filter, &implied].concat();
        let path = choose_path(table, &access.columns, &mut remaining);
        remaining.retain(|condition| !implied.iter().any(|other| same(other, condition)));
        if let Path::Keys(values) = &path {
            // Nothing beats whole keys, so only the order of a join depends on the statistics of these plans.
            let keys: f64 = values.iter().map(value_count).product();
            let mut is_lookup = false;
            filter.iter().for_each(|it| it.walk(&mut |part| is_lookup |= matches!(part, Expr::Argument(_))));
            let statistics = if is_lookup && !remaining.is_empty() { self.statistics(table) } else { None };
            let column = |ordinal: usize| match access.columns.get(ordinal).filter(|_| statistics.is_some()) {
                Some(position) => Distribution::of_column(table, *position, statistics.as_ref()),
                None => Distribution::default(),
            };
            let estimator = Estimator { context: self.binder.context, column: &column };
            let estimate = Estimate { rows: keys * estimator.all(&remaining), startup: 0.0, total: keys * FETCH };
            let remaining = (!path.may_have_too_many_keys()).then_some(remaining);
            return vec![Candidate { path, remaining, ordered: 0, reverse: false, estimate }];
        }
        let statistics = self.statistics(table);
        // The position after the last column is the row's key.
        let column = |position: usize| match position < table.columns.len() {
            true => Distribution::of_column(table, position, statistics.as_ref()),
            false => Distribution::default(),
        };
        let estimator = Estimator { context: self.binder.context, column: &column };
        let (rows, charged) = (table_rows(statistics.as_ref()), table_rows(statistics.as_ref()).max(ROWS_MIN));
        let over_rows = |expr: &Expr| {
            let mut expr = expr.clone();
            expr.map_columns(&mut |ordinal| access.columns.get(ordinal).copied().unwrap_or(table.columns.len()));
            expr
        };
        // Of two bounds an index path takes the later one, which should be the written one.
        let conditions: Vec<Expr> = implied.iter().chain(filter).map(over_rows).collect();
        let sorted: Vec<_> = order.keys.iter().map(|key| (over_rows(&order.output[key.ordinal]), *key)).collect();
        let indexes = self.usable_indexes(table);

        let mut selectivity = estimator.all(&conditions[implied.len()..]);
        let (ordered, reverse) = path.key_order(table, &sorted);
        let cost = |total: f64| Estimate { rows: 0.0, startup: 0.0, total };
        let (passing, mut scanned, mut has_index) = (rows * selectivity, charged, false);
        let mut candidates =
            vec![Candidate { path, remaining: Some(remaining), ordered, reverse, estimate: cost(0.0) }];
        for bound in &indexes {
            let Some(mut path) = IndexPath::new(bound.clone(), &conditions, self.binder.context) else { continue };
            let (share, is_primary) = (path.selectivity(table, rows, &estimator), bound.index.is_row_index());
            selectivity = selectivity.min(share);
            if is_primary && !path.needs_spans() {
                let first = &mut candidates[0];
                scanned = share * charged;
                let stops =
                    first.ordered > 0 && order.goal.is_some() && first.remaining.as_ref().is_some_and(Vec::is_empty);
                if let Path::Range(range) = &mut first.path {
                    range.short = path.is_bounded() && (stops || (statistics.is_some() && share * rows <= SHORT_ROWS));
                }
                continue;
            }
            if let Some(path) = path.skipping(&conditions) {
                let share = path.selectivity(table, rows, &estimator);
                selectivity = selectivity.min(share);
                let keys = &path.bound.keys[..path.skipped];
                let values: f64 = keys.iter().map(|key| estimator.of(key).distinct_values()).product();
                let estimate = cost(values * SKIP + path.cost(share, rows, FETCH));
                let path = Path::Index(Arc::new(path));
                candidates.push(Candidate { path, remaining: None, ordered: 0, reverse: false, estimate });
            }
            has_index |= path.is_bounded() || !path.search.is_empty();
            path.covering =
                access.lock.is_none() && (is_primary || (!access.with_xmin && path.covers(table, &access.columns)));
            let (ordered, reverse) = path.order(table, &sorted);
            let is_sampled = statistics.is_some() || bound.index.statistics.is_some();
            let entries = bound.index.statistics.as_ref().map_or(rows, |known| known.entries as f64);
            let is_few = if is_sampled { share * entries <= SHORT_ROWS } else { !path.equal.is_empty() };
            path.short = !is_primary && path.search.is_empty() && (is_few || (ordered > 0 && order.goal.is_some()));
            let estimate = cost(path.cost(share, rows, if path.covering { UNFILTERED } else { FETCH }));
            candidates.push(Candidate {
                path: Path::Index(Arc::new(path)),
                remaining: None,
                ordered,
                reverse,
                estimate,
            });
        }
        // An unknown value may select far fewer rows than an average one does, so it keeps its index.
        let is_unknown = |condition: &Expr| {
            condition.needs_execution()
                && assumptions::values().is_none_or(|values| {
                    let mut known = condition.clone();
                    known.substitute(&values);
                    known.needs_execution()
                })
        };
        let is_cheap = scanned > LONG_SCAN_ROWS
            && (access.lock.is_none() && !access.with_key && order.goal.is_none() && ordered == 0)
            && !(has_index && filter.iter().any(is_unknown))
            && filter.first().is_none_or(|first| can_push_down(first, SessionInputs::Nothing));
        let further = if is_cheap { scanned - LONG_SCAN_ROWS } else { 0.0 };
        let each = FILTERED_ROW + SHIPPED_ROW * (passing / scanned.max(1.0)).min(1.0);
        candidates[0].estimate = cost(SEEK + scanned - further + further * each);
        for condition in &conditions {
            let Expr::Or(branches) = condition else { continue };
            let Some((paths, total)) = union(table, branches, &conditions, &indexes, rows, &estimator) else {
                continue;
            };
            let path = Path::Union(paths.into());
            candidates.push(Candidate { path, remaining: None, ordered: 0, reverse: false, estimate: cost(total) });
        }
        candidates.iter_mut().for_each(|candidate| candidate.estimate.rows = rows * selectivity);
        candidates
    }

    pub(super) fn usable_indexes(&self, table: &Table) -> Vec<BoundIndex> {
        let primary = table.row_index();
        let secondary = table
            .indexes
            .iter()
            .filter(|index| !index.building && index.role != Role::Anchor && index.has_current_collations());
        let secondary = secondary.filter(|index| !index.is_newer_than_snapshot);
        let secondary = secondary.filter(|index| !(self.avoids_global_indexes && index.is_global(table)));
        // The number of entries that a search reads would reveal which terms hidden rows have.
        let hides_rows = || crate::bind::row_security::hides_rows(self.binder.context, table);
        let secondary = secondary.filter(|index| !(index.is_inverted() && hides_rows()));
        let bound = primary.iter().chain(secondary).filter_map(|index| self.binder.bound_index(table, index).ok());
        bound.filter(|bound| bound.outdated_by(table).is_none()).collect()
    }
}

impl IndexPath {
    /// The cost of reading `selectivity` of a table's `rows` at `each` per row.
    fn cost(&self, share: f64, rows: f64, each: f64) -> f64 {
        let spans = self.span_count();
        if self.is_unique() { spans * (FETCH + each) } else { spans * SEEK + share * rows.max(ROWS_MIN) * each }
    }
}

/// The cheapest index path for each branch of an OR, and their cost; `None` if a branch has none.
fn union(
    table: &Table,
    branches: &[Expr],
    conditions: &[Expr],
    indexes: &[BoundIndex],
    rows: f64,
    estimator: &Estimator<'_>,
) -> Option<(Vec<IndexPath>, f64)> {
    let others: Vec<Expr> = conditions.iter().filter(|other| !matches!(other, Expr::Or(_))).cloned().collect();
    let (mut paths, mut total) = (Vec::with_capacity(branches.len()), 0.0);
    let mut pending: Vec<&Expr> = branches.iter().rev().collect();
    while let Some(branch) = pending.pop() {
        if let Expr::Or(nested) = branch {
            pending.extend(nested.iter().rev());
            continue;
        }
        let mut all = conjuncts(Some(branch.clone()));
        all.extend(others.iter().cloned());
        let costed = indexes.iter().filter_map(|bound| {
            let path = IndexPath::new(bound.clone(), &all, estimator.context).filter(IndexPath::is_bounded)?;
            Some((path.cost(path.selectivity(table, rows, estimator), rows, FETCH), path))
        });
        let (cost, mut path) = costed.min_by(|a, b| a.0.total_cmp(&b.0))?;
        total += cost;
        path.short = path.search.is_empty() && cost <= SHORT_ROWS * FETCH;
        paths.push(path);
    }
    Some((paths, total))
}
