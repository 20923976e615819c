//! Calls in expressions that need the transaction, and finding them in plans.
//!
//! The optimizer moves every [`Expr::Call`] of a query into a [`Subplans`](super::operator::Subplans) operator, and
//! writers evaluate theirs asynchronously. A call has *effects* if it may run a VOLATILE routine: such calls run one
//! row at a time. Built-in functions that wait, such as `nextval`, are placed like calls, but have no effects.

use std::sync::Arc;

pub use super::domains::{DomainCheck, DomainCondition};
use super::expression::{Expr, Scope};
use super::merge::MergePlan;
use super::operator::{Computed, Operator, SubplanKind};
use super::relational::Node;
use super::select::{SelectPlan, Source};
use super::write::{ChangePlan, InsertPlan, InsertSource, Returning};
use crate::catalog::Routine;
pub use crate::context::RoutineCall;
use crate::error::Error;
use crate::functions::{Validator as _, Volatility};
use crate::parse::ddl::RoutineVolatility;
use crate::value::{Array, Row, Value};

/// The target of an [`Expr::Call`].
#[derive(Clone, Debug)]
pub enum Callee {
    /// A function. A set-returning one gives its rows as an array.
    Routine(RoutineCall),
    /// Returns its argument if that satisfies domain constraints which call routines.
    Domain(DomainCheck),
    /// An uncorrelated subquery that calls routines or has side effects. It runs when its value is first needed.
    Subquery {
        /// The lazy slots to fill, in order. The last has the value. Empty where it stands for the calls in a
        /// materialized CTE.
        slots: Vec<usize>,
        /// Whether it may run a VOLATILE routine.
        has_effects: bool,
        /// Whether it may call a built-in function with side effects.
        has_side_effects: bool,
    },
}

pub(super) fn is_volatile(routine: &Routine) -> bool {
    routine.volatility == RoutineVolatility::Volatile
}

/// The value of a call from the rows that the routine returned.
pub fn call_result(call: &RoutineCall, mut values: Vec<Value>) -> Value {
    if call.routine.returns_set {
        Array::new(call.result_type.clone(), values).into()
    } else {
        values.pop().unwrap_or(Value::Null)
    }
}

impl Callee {
    pub(super) fn over(self, arguments: Vec<Expr>) -> Expr {
        Expr::Call(Arc::new(self), arguments)
    }

    /// How often it may give another result for the same arguments.
    pub fn volatility(&self) -> Volatility {
        match self {
            Callee::Routine(call) => match call.routine.volatility {
                RoutineVolatility::Immutable => Volatility::Immutable,
                RoutineVolatility::Stable => Volatility::Stable,
                RoutineVolatility::Volatile => Volatility::Volatile,
            },
            Callee::Domain(check) => check.volatility(),
            Callee::Subquery { .. } => Volatility::Stable,
        }
    }

    fn has_effects(&self) -> bool {
        matches!(self, Callee::Subquery { has_effects: true, .. }) || self.volatility() == Volatility::Volatile
    }

    /// Calls it where there is no transaction. A routine that reads a table fails.
    #[inline(never)]
    pub(super) fn call_without_tables(
        &self,
        scope: &Scope<'_>,
        arguments: &[Expr],
        row: &[Value],
    ) -> Result<Value, Error> {
        let mut arguments = arguments.iter().map(|argument| argument.eval(scope, row)).collect::<Result<Row, _>>()?;
        match self {
            Callee::Routine(call) => Ok(call_result(call, scope.context.call_routine(call, arguments)?)),
            Callee::Domain(check) => {
                let value = arguments.swap_remove(0);
                check.validate(scope.context, &value).map(|()| value)
            }
            Callee::Subquery { .. } => Err(Error::unsupported(
                "a subquery that calls a user-defined function in this clause",
                "Compute the value in a subquery in FROM.",
            )),
        }
    }
}

/// A part of a plan that may contain calls.
pub trait Calls {
    /// Whether `test` holds for any call in it, at any depth.
    fn any_call(&self, test: fn(&Callee) -> bool) -> bool;

    /// Whether it contains a call.
    fn has_calls(&self) -> bool {
        self.any_call(|_| true)
    }

    /// Whether it may run a VOLATILE routine.
    fn has_effects(&self) -> bool {
        self.any_call(Callee::has_effects)
    }
}

fn any<'a, T: Calls + 'a>(parts: impl IntoIterator<Item = &'a T>, test: fn(&Callee) -> bool) -> bool {
    stacker::maybe_grow(256 << 10, 2 << 20, || parts.into_iter().any(|part| part.any_call(test)))
}

impl Expr {
    /// Whether it contains a call outside its subqueries.
    pub fn calls_routine(&self) -> bool {
        let mut found = false;
        self.walk(&mut |part| found |= matches!(part, Expr::Call(..)));
        found
    }

    /// Whether the executor has to await it: outside its subqueries, it contains a call or a function that may wait.
    pub fn must_await(&self) -> bool {
        let mut found = false;
        self.walk(&mut |part| found |= part.is_awaited());
        found
    }

    /// The same for this node alone.
    pub fn is_awaited(&self) -> bool {
        match self {
            Expr::Function(function, _) => function.waits,
            other => matches!(other, Expr::Call(..)),
        }
    }
}

impl Calls for Expr {
    fn any_call(&self, test: fn(&Callee) -> bool) -> bool {
        let mut found = false;
        self.walk(&mut |part| match part {
            Expr::Call(callee, _) => found |= test(callee),
            Expr::Subquery(subquery) => found |= subquery.plan.any_call(test),
            _ => {}
        });
        found
    }
}

impl Calls for Node {
    fn any_call(&self, test: fn(&Callee) -> bool) -> bool {
        match self {
            Node::Rows(plan) => plan.any_call(test),
            _ => any(self.own_expressions(), test) || any(self.inputs(), test),
        }
    }
}

impl SelectPlan {
    /// The expressions of its stages and of a function that is its source.
    pub(super) fn stage_expressions(&self) -> impl Iterator<Item = &Expr> {
        let source = match &self.source {
            Source::Series(series) => vec![&series.start, &series.stop, &series.step],
            Source::Unnest(array, _) => vec![&**array],
            _ => Vec::new(),
        };
        let grouped = self.grouping.iter().flat_map(|grouping| {
            grouping.keys.iter().chain(grouping.aggregates.iter().flat_map(|call| call.parts())).chain(&grouping.having)
        });
        source.into_iter().chain(&self.filter).chain(grouped).chain(&self.output)
    }
}

impl Calls for SelectPlan {
    fn any_call(&self, test: fn(&Callee) -> bool) -> bool {
        any(self.stage_expressions(), test)
            || match &self.source {
                Source::Table(access) => any(&access.policies, test),
                Source::Values(rows) => any(rows.iter().flatten(), test),
                Source::Subquery(plan, _) => any([&**plan], test),
                Source::Cte(scan) => {
                    scan.header.has_calls
                        && test(&Callee::Subquery {
                            slots: Vec::new(),
                            has_effects: scan.header.has_effects,
                            has_side_effects: false,
                        })
                }
                Source::Locked(locked) => locked.rows.any_call(test),
                Source::Relational(node) => node.any_call(test),
                Source::Operator(operator) => {
                    matches!(&**operator, Operator::Subplans(subplans) if any(&subplans.values, test))
                        || any(operator.inputs(), test)
                }
                _ => false,
            }
    }
}

impl Calls for Computed {
    fn any_call(&self, test: fn(&Callee) -> bool) -> bool {
        match self {
            Computed::Plain(expr) => expr.any_call(test),
            Computed::Subplan(subplan) => {
                matches!(&subplan.kind, SubplanKind::In(members) if any(members.iter().map(|(it, _)| it), test))
                    || subplan.query.plan.any_call(test)
            }
            Computed::Over { inputs, expr } => expr.any_call(test) || any(inputs, test),
            Computed::Let { input, value } => any([&**input, &**value], test),
            Computed::And(parts) | Computed::Or(parts) | Computed::Coalesce(parts) => any(parts, test),
            Computed::Case { branches, otherwise } => {
                any(branches.iter().flat_map(|(when, then)| [when, then]).chain([&**otherwise]), test)
            }
        }
    }
}

impl Calls for Returning {
    fn any_call(&self, test: fn(&Callee) -> bool) -> bool {
        any(&self.output, test)
    }
}

impl Calls for super::views::RowCheck {
    fn any_call(&self, test: fn(&Callee) -> bool) -> bool {
        self.condition.any_call(test)
    }
}

impl Calls for super::target::Target {
    /// Only the checks count. Indexes and generated columns are evaluated without a transaction.
    fn any_call(&self, test: fn(&Callee) -> bool) -> bool {
        self.must_await && any(self.checks.iter().chain(self.domain_checks.iter().map(|(_, it)| it)), test)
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
        any(self.new_row.iter().flatten(), test) || self.any_call_beside_assignments(test)
    }
}

impl ChangePlan {
    /// As [`Calls::any_call`], without the new values of rows that are read directly from the table.
    pub fn any_call_beside_assignments(&self, test: fn(&Callee) -> bool) -> bool {
        any(self.found_by.as_deref(), test)
            || any(&self.returning, test)
            || any(&self.checks, test)
            || self.target.any_call(test)
    }
}

impl Calls for MergePlan {
    fn any_call(&self, test: fn(&Callee) -> bool) -> bool {
        self.rows.any_call(test) || any(&self.checks, test) || self.target.any_call(test)
    }
}
