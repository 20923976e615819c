//! Which joins run where their rows are, and in which steps.
//!
//! One table *drives* such a join: the replicas scan it a page at a time, and pass each row through the other
//! relations. A table whose matches are in the same replica set is looked up by its primary key. Any other relation
//! must be small, and is *broadcast*: the gateway computes its rows and sends them with the plan.
//!
//! A page ends only between two driving rows, so the work for one of them must be bounded. A lookup therefore finds at
//! most one row, except in a semi or anti join, which returns none of them.
//!
//! The steps are derived from the optimizer's plan when it runs. That plan stays the fallback, and gives the same rows.

mod flatten;
mod order;

use flatten::FlatJoin;

use super::access::{Access, Path};
use super::operator::{JoinType, Operator};
use super::pushdown::{Pushdown, conditions, split_stages};
use super::pushdown_expr::{SessionInputs, can_push_down};
use super::select::{SelectPlan, Source};
use crate::corrections::Semantics;
use crate::logical::expression::Expr;
use crate::logical::feature_level;
use crate::settings::JoinPushdownMode;

/// A cheaper scan drives no join: the gateway needs few round trips for it, and its lookups conflict with fewer
/// writers.
const SCAN_COST_MIN: f64 = 5000.0;
/// The most rows that are broadcast from one relation. Each page builds their hash table again.
pub const BROADCAST_ROWS_MAX: usize = 4096;

/// A join that runs at the replicas. Its *combined row* has the columns of the driving table's access, and then those
/// of each joined relation.
pub struct JoinPushdown<'p> {
    pub driver: JoinedTable<'p>,
    pub steps: Vec<JoinStep<'p>>,
    /// The width of the combined row.
    pub width: usize,
    /// The columns of the plan's source, as expressions over the combined row.
    pub columns: Vec<Expr>,
    /// The stages of the plan that the replicas run after the join, in terms of the source's columns.
    pub stages: Pushdown,
    /// The plans below that do not run by themselves.
    pub covered: Vec<&'p SelectPlan>,
    /// For each ordinal of the combined row, the first one that is equal to it in every result.
    pub first_equal: Vec<usize>,
}

/// A table that the replicas read for a join.
#[derive(Clone, Copy, Debug)]
pub struct JoinedTable<'p> {
    pub access: &'p Access,
    /// The conditions that need no other relation, over the columns of `access`.
    pub filter: &'p [Expr],
}

/// One step for each driving row. Its expressions and ordinals refer to the combined row.
#[derive(Debug)]
pub enum JoinStep<'p> {
    Join(JoinedRelation<'p>),
    Filter(Expr),
    /// Passes the rows in which two columns are equal.
    Equal(usize, usize),
}

#[derive(Debug)]
pub struct JoinedRelation<'p> {
    /// Never right or full.
    pub join_type: JoinType,
    pub method: JoinMethod<'p>,
    /// The ordinal of its first column.
    pub offset: usize,
    /// The values to look up.
    pub keys: Vec<Expr>,
    /// Further pairs of columns that are equal in a match.
    pub equal: Vec<(usize, usize)>,
    /// The rest of the join condition.
    pub on: Vec<Expr>,
}

#[derive(Debug)]
pub enum JoinMethod<'p> {
    /// By the leading columns of the primary key.
    Lookup {
        table: JoinedTable<'p>,
        /// The ordinals in its access of the columns that later steps need.
        projection: Vec<usize>,
        /// Whether the access path is a range that holds for all driving rows. Otherwise it is the lookup itself.
        has_own_range: bool,
    },
    /// Through a hash table of the plan's rows, by its columns at these ordinals.
    Broadcast { plan: &'p SelectPlan, key_ordinals: Vec<usize> },
}

impl JoinPushdown<'_> {
    pub fn relations(&self) -> impl Iterator<Item = &JoinedRelation<'_>> {
        self.steps.iter().filter_map(|step| if let JoinStep::Join(relation) = step { Some(relation) } else { None })
    }

    /// An expression over the source's columns, as one over the combined row.
    pub fn over_combined_row(&self, expr: &Expr) -> Expr {
        substituted(expr, &self.columns)
    }
}

fn substituted(expr: &Expr, columns: &[Expr]) -> Expr {
    let mut expr = expr.clone();
    expr.rewrite(&mut |part| if let Expr::Column(ordinal) = part { Some(columns[*ordinal].clone()) } else { None });
    expr
}

fn is_pushable(expr: &Expr) -> bool {
    can_push_down(expr, SessionInputs::TimeZone)
}

/// A quick test that [`join_pushdown`] implies.
pub fn may_push_down_join(plan: &SelectPlan, mode: JoinPushdownMode) -> bool {
    let is_join = match &plan.source {
        Source::Operator(operator) => matches!(**operator, Operator::HashJoin(_) | Operator::NestedLoop(_)),
        Source::Subquery(..) => plan.grouping.is_some(),
        _ => false,
    };
    is_join
        && match mode {
            JoinPushdownMode::Auto => plan.estimates.source.total >= SCAN_COST_MIN,
            JoinPushdownMode::Off => false,
            JoinPushdownMode::Always => true,
        }
}

/// The steps with which replicas that have the semantics `replicas` compute the source of an uncorrelated plan.
pub fn join_pushdown(plan: &SelectPlan, replicas: Semantics, mode: JoinPushdownMode) -> Option<JoinPushdown<'_>> {
    let is_supported = replicas >= Semantics::of_level(feature_level::JOIN_PUSHDOWN) && replicas == Semantics::CURRENT;
    if !is_supported || !may_push_down_join(plan, mode) {
        return None;
    }
    let is_forced = mode == JoinPushdownMode::Always;
    let mut join = order::choose(&FlatJoin::of(plan, is_forced)?, is_forced)?;
    let is_pushed = &mut |expr: &Expr| is_pushable(&substituted(expr, &join.columns));
    join.stages = split_stages(plan, (join.columns.len(), true), replicas, is_pushed);
    let Pushdown { groups, projection, .. } = &join.stages;
    let has_plain_columns = projection.iter().all(|ordinal| matches!(join.columns[*ordinal], Expr::Column(_)));
    // Aggregates are encoded without the time zone.
    let arguments = plan.grouping.iter().flat_map(|grouping| &grouping.aggregates).flat_map(|call| call.parts());
    let needs_zone = |argument: &Expr| !can_push_down(&join.over_combined_row(argument), SessionInputs::Nothing);
    let has_lookup = join.relations().any(|relation| matches!(relation.method, JoinMethod::Lookup { .. }));
    let is_useful = match plan.source {
        _ if *groups => !arguments.into_iter().any(needs_zone),
        // The subquery can push down its own join.
        Source::Subquery(..) => false,
        // Joined rows are wider than the driving ones, and a key filter drops as many.
        _ => has_plain_columns && (has_lookup || join.stages.top_n || is_forced),
    };
    is_useful.then_some(join)
}

impl<'p> JoinedTable<'p> {
    /// The table of a plan that only filters its rows and selects columns, with the ordinals of these columns.
    fn of_scan(plan: &'p SelectPlan) -> Option<(JoinedTable<'p>, Vec<usize>)> {
        let (access, filter) = (plain_access(plan)?, conditions(&plan.filter));
        let ordinal = |expr: &Expr| if let Expr::Column(ordinal) = expr { Some(*ordinal) } else { None };
        let ordinals = plan.output[..plan.columns.len()].iter().map(ordinal).collect::<Option<_>>()?;
        let is_range = matches!(access.path, Path::Range(_));
        (is_range && filter.iter().all(is_pushable)).then_some((JoinedTable { access, filter }, ordinals))
    }
}

/// The access of a plan that passes on the current rows of a table as they come.
fn plain_access(plan: &SelectPlan) -> Option<&Access> {
    let Source::Table(access) = &plan.source else { return None };
    (passes_rows_on(plan) && access.lock.is_none() && !access.with_key && access.as_of.is_none()).then_some(access)
}

/// Whether a plan has no stages but a filter and its output, which may be evaluated at any time.
fn passes_rows_on(plan: &SelectPlan) -> bool {
    plan.is_streaming()
        && (plan.limit.is_none() && plan.offset.is_none())
        && !plan.filter.iter().chain(&plan.output).any(|expr| expr.is_volatile() || expr.must_await())
}
