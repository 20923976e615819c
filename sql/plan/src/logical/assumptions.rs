//! What the optimizer has assumed about the values of a statement's parameters.
//!
//! A plan keeps its parameters, even if it was chosen for particular values. Each step of the optimizer that depends on
//! a value records an [`Assumption`], and the plan serves all values for which its assumptions hold. A step that reads
//! [`values`] must therefore always call [`record`]. A *generic* plan is made without values. It records the same
//! assumptions, with what it has guessed, and returns the right rows even where they do not hold.
//!
//! The state belongs to the thread, because the optimizer never awaits.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use super::conditions::is_row_independent;
use super::expression::{Expr, Scope};
use crate::value::Value;

/// Estimates that differ by at most this factor lead to plans that are about equally good.
pub(crate) const TOLERANCE: f64 = 3.0;

/// Computes something from the parameters of an execution.
type Measure<T> = Box<dyn Fn(&Scope<'_>) -> T + Send + Sync>;

pub(crate) enum Assumption {
    /// A number of rows, which affects only the plan's speed. All numbers below `floor` count as equal.
    Estimate { assumed: f64, floor: f64, measure: Measure<f64> },
    /// A result that the plan relies on for its rows. `None` stands for an unknown one, on which nothing relies.
    Fact { assumed: Option<Value>, measure: Measure<Option<Value>> },
}

impl Assumption {
    /// Whether it holds for the parameters of `scope`. An estimate may be off by the factor `tolerance`.
    pub(crate) fn holds(&self, scope: &Scope<'_>, tolerance: f64) -> bool {
        match self {
            Assumption::Estimate { assumed, floor, measure } => {
                are_close(assumed.max(*floor), measure(scope).max(*floor), tolerance)
            }
            Assumption::Fact { assumed, measure } => measure(scope) == *assumed,
        }
    }
}

impl fmt::Debug for Assumption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Assumption::Estimate { assumed, .. } => f.debug_tuple("Estimate").field(assumed).finish(),
            Assumption::Fact { assumed, .. } => f.debug_tuple("Fact").field(assumed).finish(),
        }
    }
}

pub(crate) fn are_close(a: f64, b: f64, tolerance: f64) -> bool {
    a <= b * tolerance && b <= a * tolerance
}

/// The statement that is being optimized.
struct Planning {
    values: Option<Rc<[Value]>>,
    /// By subject, because the search asks the same question for many alternatives.
    assumptions: BTreeMap<String, Assumption>,
}

thread_local! {
    static PLANNING: RefCell<Option<Planning>> = const { RefCell::new(None) };
}

/// Restores the thread's earlier state, also after a panic.
struct Restore(Option<Planning>);

impl Drop for Restore {
    fn drop(&mut self) {
        PLANNING.set(self.0.take());
    }
}

/// Calls `optimize` for these values of the parameters, or for none, and returns what it has assumed.
pub(crate) fn collect<T>(values: Option<&[Value]>, optimize: impl FnOnce() -> T) -> (T, Vec<Assumption>) {
    let _restore =
        Restore(PLANNING.replace(Some(Planning { values: values.map(Rc::from), assumptions: BTreeMap::new() })));
    let result = optimize();
    (result, PLANNING.take().into_iter().flat_map(|planning| planning.assumptions.into_values()).collect())
}

/// The values for which the statement is being optimized; `None` for a generic plan, and outside the optimizer.
pub(crate) fn values() -> Option<Rc<[Value]>> {
    PLANNING.with_borrow(|planning| planning.as_ref()?.values.clone())
}

/// Adds an assumption to the plan. `subject` must identify all that it measures.
pub(crate) fn record(subject: String, assumption: impl FnOnce() -> Assumption) {
    PLANNING.with_borrow_mut(|planning| {
        if let Some(planning) = planning {
            planning.assumptions.entry(subject).or_insert_with(assumption);
        }
    });
}

/// Whether `operand` is a constant that passes `test`, or a parameter whose value the plan may assume to pass it.
/// `subject` must identify the test.
pub(crate) fn is_known_to_satisfy(
    operand: &Expr,
    subject: &str,
    test: impl Fn(&Value) -> bool + Send + Sync + 'static,
) -> bool {
    let number = match operand {
        Expr::Constant(value) => return test(value),
        Expr::Parameter(number) => *number,
        _ => return false,
    };
    let passes = move |values: &[Value]| values.get(number).is_some_and(&test);
    let assumed = values().is_some_and(|values| passes(&values));
    record(format!("{subject} {number}"), || Assumption::Fact {
        assumed: Some(Value::Bool(assumed)),
        measure: Box::new(move |scope| Some(Value::Bool(passes(scope.parameters)))),
    });
    assumed
}

impl Expr {
    /// Whether it contains a parameter outside its subqueries.
    pub(crate) fn has_parameters(&self) -> bool {
        let mut found = false;
        self.walk(&mut |part| found |= matches!(part, Expr::Parameter(_)));
        found
    }

    /// Whether it can be evaluated before the statement runs, given only the parameters.
    pub(crate) fn needs_only_parameters(&self) -> bool {
        let mut needs_more = false;
        self.walk(&mut |part| needs_more |= matches!(part, Expr::InitPlan(_) | Expr::Argument(_) | Expr::Call(..)));
        !needs_more && is_row_independent(self)
    }

    /// Replaces its parameters by constants, outside its subqueries.
    pub(crate) fn substitute(&mut self, values: &[Value]) {
        self.rewrite(&mut |part| match part {
            Expr::Parameter(n) => values.get(*n).cloned().map(Expr::Constant),
            _ => None,
        });
    }
}
