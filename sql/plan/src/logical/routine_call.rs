//! Calls in expressions that need the transaction, and finding them in plans.
//!
//! The optimizer moves every [`Expr::Call`] of a query into a `Subplans` operator, and
//! writers evaluate theirs asynchronously. A call has *effects* if it may run a VOLATILE routine: such calls run one
//! row at a time. Built-in functions that wait, such as `nextval`, are placed like calls, but have no effects.

use std::sync::Arc;

use super::domains::DomainCheck;
use super::expression::{Expr, Scope};
use super::fold::Fold;
use super::query::{BoundQuery, BoundSource, Grouping};
use super::relational::Node;
use super::target::Target;
use crate::catalog::Routine;
use crate::context::RoutineCall;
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
    /// A user-defined aggregate. Its argument is the array of a group's argument rows.
    Aggregate(Box<Fold>),
    /// An uncorrelated subquery that calls routines or has side effects. It runs when its value is first needed.
    Subquery {
        /// The lazy InitPlans to run, in order. The last has the value. Empty where it stands for the calls in a
        /// materialized CTE.
        init_plans: Vec<usize>,
        /// Whether it may run a VOLATILE routine.
        has_effects: bool,
        /// Whether it may call a built-in function with side effects.
        has_side_effects: bool,
    },
}

pub(crate) fn is_volatile(routine: &Routine) -> bool {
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
    pub(crate) fn call_with(self, arguments: Vec<Expr>) -> Expr {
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
            Callee::Aggregate(fold)
                if [&fold.step, &fold.finish].iter().any(|it| it.is_volatile() || it.has_effects()) =>
            {
                Volatility::Volatile
            }
            Callee::Aggregate(_) => Volatility::Stable,
            Callee::Subquery { .. } => Volatility::Stable,
        }
    }

    fn has_effects(&self) -> bool {
        matches!(self, Callee::Subquery { has_effects: true, .. }) || self.volatility() == Volatility::Volatile
    }

    /// Calls it where there is no transaction. A routine that reads a table fails.
    #[inline(never)]
    pub(crate) fn call_without_tables(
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
            Callee::Aggregate(fold) => fold.eval(scope, &arguments[0]),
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

pub(crate) fn any<'a, T: Calls + 'a>(parts: impl IntoIterator<Item = &'a T>, test: fn(&Callee) -> bool) -> bool {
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
            Expr::Function(function, _) => function.may_wait,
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

impl BoundQuery {
    /// The expressions of its stages and of a function that is its source.
    pub(crate) fn stage_expressions(&self) -> impl Iterator<Item = &Expr> {
        let source = match &self.source {
            BoundSource::Series(series) => vec![&series.start, &series.stop, &series.step],
            BoundSource::Unnest(array, _) => vec![&**array],
            _ => Vec::new(),
        };
        let grouped = self.grouping.iter().flat_map(Grouping::expressions);
        source.into_iter().chain(&self.filter).chain(grouped).chain(&self.output)
    }
}

impl Calls for BoundQuery {
    fn any_call(&self, test: fn(&Callee) -> bool) -> bool {
        any(self.stage_expressions(), test)
            || match &self.source {
                BoundSource::Table(access) => any(&access.policies, test),
                BoundSource::Values(rows) => any(rows.iter().flatten(), test),
                BoundSource::Subquery(plan, _) => any([&**plan], test),
                BoundSource::Cte(scan) => scan.any_call(test),
                BoundSource::Locked(locked) => locked.rows.any_call(test),
                BoundSource::Relational(node) => node.any_call(test),
                _ => false,
            }
    }
}

impl Calls for Target {
    /// Only the checks count. Indexes and generated columns are evaluated without a transaction.
    fn any_call(&self, test: fn(&Callee) -> bool) -> bool {
        self.must_await && any(self.checks.iter().chain(self.domain_checks.iter().map(|(_, it)| it)), test)
    }
}
