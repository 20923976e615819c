//! The route by which the keys of a hash join reach a scan below it, as a
//! [`KeyFilter`](crate::pushdown_plan::KeyFilter).
//!
//! A filter may go wherever dropping the rows with one value in a column removes only result rows that have this value.

use super::access::Path;
use super::operator::{JoinType, Operator};
use super::select::{SelectPlan, Source};
use crate::logical::expression::Expr;
use crate::types::Type;

/// A cheaper scan gains less from a filter than the filter costs.
const SCAN_COST_MIN: f64 = 5000.0;

/// Where a result column of a plan comes from.
pub enum Origin<'p> {
    /// The column at this ordinal of the plan's own scan.
    Scan(usize),
    /// The result column at this ordinal of the plan's first input.
    Input(&'p SelectPlan, usize),
}

/// The ordinal of the column whose value `expr` has.
pub fn column_of(expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Column(ordinal) => Some(*ordinal),
        Expr::Cast(cast) if matches!((&cast.0.from, &cast.0.to), (Type::Varchar(_), Type::Text)) => column_of(&cast.1),
        _ => None,
    }
}

/// The column of the plan's source that a filter on the result column at `ordinal` may be applied to.
pub fn source_ordinal(plan: &SelectPlan, ordinal: usize) -> Option<usize> {
    if plan.limit.is_some() || plan.offset.is_some() {
        return None;
    }
    let ordinal = column_of(plan.output.get(ordinal)?)?;
    let Some(grouping) = &plan.grouping else { return Some(ordinal) };
    column_of(grouping.keys.get(ordinal).filter(|_| grouping.sets.is_none())?)
}

/// One step of the route from the result column at `ordinal`; `None` if a filter cannot go further.
pub fn origin(plan: &SelectPlan, ordinal: usize) -> Option<Origin<'_>> {
    let ordinal = source_ordinal(plan, ordinal)?;
    let input = match &plan.source {
        Source::Table(access) => {
            let is_scan = matches!(access.path, Path::Range(_)) && access.lock.is_none() && !access.with_key;
            return (is_scan && plan.estimates.source.total >= SCAN_COST_MIN).then_some(Origin::Scan(ordinal));
        }
        Source::Subquery(input, wanted) => return Some(Origin::Input(input, *wanted.get(ordinal)?)),
        Source::Operator(operator) => match &**operator {
            Operator::HashJoin(join) if !matches!(join.join_type, JoinType::Right | JoinType::Full) => &join.outer,
            Operator::NestedLoop(join) => &join.outer,
            _ => return None,
        },
        _ => return None,
    };
    (ordinal < input.columns.len()).then_some(Origin::Input(input, ordinal))
}

/// Whether a filter on the result column at `ordinal` reaches a scan that is worth filtering.
pub(crate) fn reaches_scan(top: &SelectPlan, mut ordinal: usize) -> bool {
    let mut plan = top;
    loop {
        match origin(plan, ordinal) {
            None => return false,
            // Volatile functions must be called for the same rows as without a filter.
            Some(Origin::Scan(_)) => return !top.is_volatile(),
            Some(Origin::Input(input, at)) => (plan, ordinal) = (input, at),
        }
    }
}
