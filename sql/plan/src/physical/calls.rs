//! Finds the calls of routines in physical plans.

use super::operator::{Operator, SubplanExpr, SubplanKind};
use super::select::{SelectPlan, Source};
use super::statement::{ChangePlan, InsertPlan, InsertSource, MergePlan, ReturningPlan, RowCheck};
use crate::logical::routine_call::{Callee, Calls, any};

impl Calls for SelectPlan {
    fn any_call(&self, test: fn(&Callee) -> bool) -> bool {
        any(self.expressions(), test)
            || match &self.source {
                Source::Subquery(plan, _) => any([&**plan], test),
                Source::Cte(scan) => scan.any_call(test),
                Source::Locked(locked) => locked.rows.any_call(test),
                Source::Operator(operator) => {
                    matches!(&**operator, Operator::Subplans(subplans) if any(&subplans.values, test))
                        || any(operator.inputs(), test)
                }
                _ => false,
            }
    }
}

impl Calls for SubplanExpr {
    fn any_call(&self, test: fn(&Callee) -> bool) -> bool {
        match self {
            SubplanExpr::Plain(expr) => expr.any_call(test),
            SubplanExpr::Subplan(subplan) => {
                matches!(&subplan.kind, SubplanKind::In(members) if any(members.iter().map(|(it, _)| it), test))
                    || subplan.query.plan.any_call(test)
            }
            SubplanExpr::Over { inputs, expr } => expr.any_call(test) || any(inputs, test),
            SubplanExpr::Let { input, value } => any([&**input, &**value], test),
            SubplanExpr::And(parts) | SubplanExpr::Or(parts) | SubplanExpr::Coalesce(parts) => any(parts, test),
            SubplanExpr::Case { branches, otherwise } => {
                any(branches.iter().flat_map(|(when, then)| [when, then]).chain([&**otherwise]), test)
            }
        }
    }
}

impl Calls for ReturningPlan {
    fn any_call(&self, test: fn(&Callee) -> bool) -> bool {
        any(&self.output, test)
    }
}

impl Calls for RowCheck {
    fn any_call(&self, test: fn(&Callee) -> bool) -> bool {
        self.condition.any_call(test)
    }
}

impl Calls for InsertPlan {
    fn any_call(&self, test: fn(&Callee) -> bool) -> bool {
        let of_source = match &self.source {
            InsertSource::Rows(rows) => any(rows.expressions(), test),
            InsertSource::Query(query, whole) => query.any_call(test) || any(whole, test),
        };
        let of_upsert = self.upsert.iter().flat_map(|upsert| upsert.new_row.iter().flatten().chain(&upsert.filter));
        of_source
            || any(of_upsert, test)
            || any(&self.returning, test)
            || any(&self.checks, test)
            || self.target.any_call(test)
    }
}

impl Calls for ChangePlan {
    fn any_call(&self, test: fn(&Callee) -> bool) -> bool {
        any(self.new_row.iter().flatten(), test) || self.any_call_outside_assignments(test)
    }
}

impl ChangePlan {
    /// As [`Calls::any_call`], without the new values of rows that are read directly from the table.
    pub fn any_call_outside_assignments(&self, test: fn(&Callee) -> bool) -> bool {
        any(self.source_query.as_deref(), test)
            || any(&self.returning, test)
            || any(&self.checks, test)
            || self.target.any_call(test)
    }
}

impl Calls for MergePlan {
    fn any_call(&self, test: fn(&Callee) -> bool) -> bool {
        self.rows.any_call(test) || any(&self.checks, test) || any(&self.returning, test) || self.target.any_call(test)
    }
}
