//! Which part of a query is done where its rows are read (see [`crate::pushdown_plan`]).
//!
//! The leading conditions of WHERE are pushed down, as many as can be. If that is all of them, the grouping is pushed
//! down too, provided that all of it can be. Conditions after the first one that cannot be pushed down stay at the
//! gateway with it, so that none is evaluated for a row that an earlier condition rejects. Only the columns that the
//! gateway refers to are sent to it. Key lookups and locking reads are not pushed down: there is little to gain, and a
//! lock applies to the row as it is when it is locked.

use super::access::{Access, Path};
use super::pushdown_expr::{self, ConstEvaluator, SessionInputs};
use super::select::{SelectPlan, Source};
use crate::corrections::{Correction, Semantics};
use crate::logical::conditions::is_row_independent;
use crate::logical::corrections::Analysis;
use crate::logical::corrections::regex::has_rust_pattern;
use crate::logical::expression::Expr;
use crate::logical::feature_level;
use crate::types::Type;

/// The bytes per row that a projection must save to justify a pushdown plan of its own.
const SAVED_BYTES_MIN: usize = 16;
/// The assumed width of a column of varying length.
const VARYING_WIDTH: usize = 16;

/// The work that replicas do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pushdown {
    /// The number of leading conditions that are pushed down.
    pub conditions: usize,
    /// Grouping and the beginning of the aggregates; then no rows come.
    pub groups: bool,
    /// Each page may return only its first rows by ORDER BY.
    pub top_n: bool,
    /// The ordinals of the returned columns, in order.
    pub projection: Vec<usize>,
}

/// The conjuncts of a filter.
pub fn conditions(filter: &Option<Expr>) -> &[Expr] {
    match filter {
        None => &[],
        Some(Expr::And(all)) => all,
        Some(one) => std::slice::from_ref(one),
    }
}

/// Whether replicas that implement only `replicas` compute `expr` over the rows of `access` as this gateway does.
pub fn replicas_agree(expr: &Expr, access: &Access, replicas: Semantics, eval_const: ConstEvaluator<'_>) -> bool {
    if replicas == Semantics::CURRENT {
        return true;
    }
    // The gateway evaluates the row-independent parts, and their values are more informative than their types.
    let mut expr = expr.clone();
    expr.rewrite(&mut |part| match part {
        Expr::Constant(_) => None,
        _ if is_row_independent(part) => eval_const(part).map(Expr::Constant),
        _ => None,
    });
    let columns = access.columns.iter().map(|column| &access.table.columns[*column].ty).collect();
    let mut may_be_refused = false;
    if !replicas.includes(Correction::RustPatterns) {
        expr.walk(&mut |part| may_be_refused |= has_rust_pattern(part).is_none());
    }
    !may_be_refused
        && Semantics::of_level(expr.feature_level()) <= replicas
        && Analysis { old: replicas, columns }.correction(&expr).is_none()
}

/// The session's state that a query sends to replicas with these semantics. Older ones have other rules for some zones.
pub fn session_inputs(replicas: Semantics) -> SessionInputs {
    if replicas.includes(Correction::TimeZoneRules) { SessionInputs::TimeZone } else { SessionInputs::Nothing }
}

/// The part of a query that is pushed down to replicas with the semantics `replicas`; `None` if there is none.
pub fn pushdown(plan: &SelectPlan, replicas: Semantics, eval_const: ConstEvaluator<'_>) -> Option<Pushdown> {
    let Source::Table(access) = &plan.source else { return None };
    let pushdown = possible_pushdown(plan, replicas, eval_const)?;
    let saves_rows = pushdown.groups || pushdown.conditions > 0 || (pushdown.top_n && access.path.is_full_scan());
    (saves_rows || is_worth_projecting(access, &pushdown.projection)).then_some(pushdown)
}

/// The same, even if it saves nothing by itself.
pub fn possible_pushdown(plan: &SelectPlan, replicas: Semantics, eval_const: ConstEvaluator<'_>) -> Option<Pushdown> {
    let Source::Table(access) = &plan.source else { return None };
    if access.lock.is_some() || access.with_key || !matches!(access.path, Path::Range(_)) {
        return None;
    }
    let agree = &mut |expr: &Expr| replicas_agree(expr, access, replicas, eval_const);
    let is_ordered = access.ordered || access.reverse;
    // An ordered scan puts its output in order by the keys of the rows, which groups lack.
    let pushdown = split_stages(plan, (access.columns.len(), !is_ordered), replicas, agree);
    Some(Pushdown { top_n: pushdown.top_n && !is_ordered, ..pushdown })
}

/// The stages of a plan that replicas can run over the rows of its source, which have `width` columns. `agree` says
/// whether they compute an expression as the gateway does.
pub(super) fn split_stages(
    plan: &SelectPlan,
    (width, may_group): (usize, bool),
    replicas: Semantics,
    mut agree: &mut dyn FnMut(&Expr) -> bool,
) -> Pushdown {
    let (all, session_inputs) = (conditions(&plan.filter), session_inputs(replicas));
    let pushed =
        all.iter().take_while(|part| pushdown_expr::can_push_down(part, session_inputs) && agree(part)).count();
    let mut used = vec![false; width];
    for condition in &all[pushed..] {
        mark_used(condition, &mut used);
    }
    let mut groups = false;
    match &plan.grouping {
        None => plan.output.iter().for_each(|expr| mark_used(expr, &mut used)),
        Some(grouping) => {
            groups = may_group
                && pushed == all.len()
                && grouping.sets.is_none()
                && grouping.groupings.is_empty()
                && grouping.keys.iter().all(|key| pushdown_expr::can_push_down(key, session_inputs) && agree(key))
                && grouping.aggregates.iter().all(|call| {
                    pushdown_expr::can_push_down_aggregate(call)
                        && Semantics::of_level(call.function.feature_level) <= replicas
                        && call.arguments.iter().chain(&call.filter).all(&mut agree)
                });
            if !groups {
                grouping.keys.iter().for_each(|expr| mark_used(expr, &mut used));
                for call in &grouping.aggregates {
                    let keys = call.order_by.iter().map(|(key, ..)| key);
                    call.arguments.iter().chain(&call.filter).chain(keys).for_each(|expr| mark_used(expr, &mut used));
                }
            }
        }
    }
    let projection = Vec::from_iter((0..used.len()).filter(|index| used[*index]));
    let top_n = replicas >= Semantics::of_level(feature_level::TOP_N_PUSHDOWN)
        && pushed == all.len()
        && (plan.grouping.is_none() && !plan.distinct && !plan.order_by.is_empty())
        && !projection.is_empty()
        && plan.limit.as_ref().is_some_and(is_row_independent)
        && plan.order_by.iter().all(|key| pushdown_expr::can_push_down(&plan.output[key.ordinal], session_inputs));
    Pushdown { conditions: pushed, groups, top_n, projection }
}

fn mark_used(expr: &Expr, used: &mut [bool]) {
    expr.walk(&mut |part| {
        if let Expr::Column(index) = part {
            used[*index] = true;
        }
    });
}

/// Whether rows with only these columns are small enough to justify a projection. Not for key ranges, which tend to be
/// short.
fn is_worth_projecting(access: &Access, projection: &[usize]) -> bool {
    let Path::Range(range) = &access.path else { return false };
    if !range.prefix.is_empty() {
        return false;
    }
    let kept: Vec<usize> = projection.iter().map(|index| access.stored_ordinals[*index]).collect();
    let left_out = access.codec.layout().enumerate().filter(|(ordinal, _)| !kept.contains(ordinal));
    left_out.map(|(_, (ty, _))| width(ty)).sum::<usize>() >= SAVED_BYTES_MIN
}

fn width(ty: &Type) -> usize {
    match ty {
        Type::Bool => 1,
        Type::Int16 => 2,
        Type::Int32 | Type::Float4 | Type::Date | Type::Oid | Type::Regclass | Type::Regtype => 4,
        Type::Int64 | Type::Float8 | Type::Time(_) | Type::Timestamp(_) | Type::TimestampTz(_) => 8,
        _ => VARYING_WIDTH,
    }
}
