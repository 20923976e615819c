//! Recognizes the plans that gain little from knowing the values of their parameters.

use super::Plan;
use crate::logical::expression::{Expr, Scope};
use crate::physical::access::{Access, Path};
use crate::physical::operator::Operator;
use crate::physical::select::{SelectPlan, Source};
use crate::physical::statement::{Body, InsertSource};

/// Beyond this cost, planning is a small part of a statement's work.
const SHORT_COST_MAX: f64 = 1000.0;

fn is_by_key(access: &Access) -> bool {
    match &access.path {
        Path::Keys(_) => true,
        Path::Index(path) => path.is_unique(),
        Path::Range(_) | Path::Union(_) => false,
    }
}

fn is_by_equality(access: &Access) -> bool {
    match &access.path {
        Path::Keys(_) => true,
        Path::Index(path) => !path.equal.is_empty(),
        Path::Range(range) => !range.prefix.is_empty(),
        Path::Union(_) => false,
    }
}

/// Whether a query only joins tables, and reads each in a way that passes `test`.
fn reads_only(query: &SelectPlan, test: fn(&Access) -> bool) -> bool {
    let (mut next, mut pending) = (Some(query), Vec::new());
    while let Some(query) = next.take().or_else(|| pending.pop()) {
        match &query.source {
            Source::Table(access) if test(access) => {}
            Source::Subquery(input, _) => next = Some(&**input),
            Source::Locked(locked) => next = Some(&locked.rows),
            Source::Operator(operator) if matches!(**operator, Operator::NestedLoop(_) | Operator::HashJoin(_)) => {
                pending.extend(operator.inputs());
            }
            _ => return false,
        }
    }
    true
}

impl Plan {
    /// Whether it finds all its rows by unique keys, so that no values could lead to a much better plan.
    pub(crate) fn reads_only_by_key(&self) -> bool {
        // The optimizer reads statistics for every other access path.
        if self.statistics.is_empty() {
            return true;
        }
        let is_by_key = match &self.body {
            Body::Select(query) => reads_only(query, is_by_key),
            Body::Change(change) => match &change.source_query {
                Some(query) => reads_only(query, is_by_key),
                None => is_by_key(&change.access),
            },
            _ => false,
        };
        is_by_key && self.init_plans.is_empty() && self.ctes.is_empty()
    }

    /// Whether constants in place of its parameters would have the same checks and locks. Domains check parameters in
    /// advance, names of objects are looked up at other times, and constants exclude partitions from locking.
    pub fn may_stand_for_constants(&self) -> bool {
        self.parameter_domains.is_empty()
            && !self.shows_catalog
            && self.init_plans.is_empty()
            && self.ctes.is_empty()
            && !self.tables.iter().any(|table| table.is_partitioned())
    }

    /// Whether its plan for some values could be [short](Plan::is_short).
    pub fn may_be_short(&self) -> bool {
        match &self.body {
            Body::Select(query) => reads_only(query, |_| true),
            Body::Change(change) => change.source_query.is_none(),
            _ => self.is_short(),
        }
    }

    /// Whether it inserts given rows, or finds few rows and all of them by equalities.
    pub fn is_short(&self) -> bool {
        match &self.body {
            Body::Select(query) => query.estimates.result.total <= SHORT_COST_MAX && reads_only(query, is_by_equality),
            Body::Change(change) => {
                change.source_query.is_none()
                    && change.estimate.total <= SHORT_COST_MAX
                    && is_by_equality(&change.access)
            }
            Body::Insert(insert) => matches!(insert.source, InsertSource::Rows(_)),
            _ => false,
        }
    }

    /// For a [short](Plan::is_short) plan: whether the parameters that it stores fit the types of their columns. A
    /// literal that does not fit is an error even if no row is written.
    pub fn can_store(&self, scope: &Scope<'_>) -> bool {
        let mut all_fit = true;
        let mut check = |value: &Expr| {
            value.walk(&mut |part| {
                let converts_parameter = matches!(part, Expr::Cast(cast) if matches!(cast.1, Expr::Parameter(_)));
                all_fit &= !converts_parameter || part.eval(scope, &[]).is_ok();
            });
        };
        match &self.body {
            Body::Change(change) => change.new_row.iter().flatten().for_each(check),
            Body::Insert(insert) => {
                if let InsertSource::Rows(rows) = &insert.source {
                    rows.values.iter().for_each(&mut check);
                }
                insert.upsert.iter().flat_map(|upsert| upsert.new_row.iter().flatten()).for_each(check);
            }
            _ => {}
        }
        all_fit
    }
}
