//! The estimated rows and costs of a plan.

use crate::logical::conditions::KeyValues;
use crate::logical::expression::Expr;
use crate::value::Value;

/// The number of values in a list or array.
pub(crate) fn value_count(values: &KeyValues) -> f64 {
    match values {
        KeyValues::Array(array) => elements(array),
        _ => values.expressions().len() as f64,
    }
}

/// The elements of an array whose value is not known yet.
const ELEMENTS: f64 = 3.0;

/// The expected size and cost of a plan. One unit of cost is one row of a table scan.
#[derive(Clone, Copy, Debug, Default)]
pub struct Estimate {
    pub rows: f64,
    /// The cost until the first row.
    pub startup: f64,
    /// The cost of all rows.
    pub total: f64,
}

/// The estimates of a `SelectPlan`, for EXPLAIN.
#[derive(Clone, Copy, Debug, Default)]
pub struct Estimates {
    /// Identifies the plan within its statement; 0 if the optimizer has not seen it.
    pub id: usize,
    /// After the source and the filter.
    pub source: Estimate,
    /// After all stages.
    pub result: Estimate,
}

impl Estimate {
    /// The cost of the first `goal` rows, or of all.
    pub(crate) fn cost_of(&self, goal: Option<f64>) -> f64 {
        let fraction = goal.map_or(1.0, |goal| (goal / self.rows.max(f64::MIN_POSITIVE)).min(1.0));
        self.startup + (self.total - self.startup) * fraction
    }

    /// After an operator that reads all rows, at `cost`, before it returns any of its `rows`.
    pub(crate) fn blocking(&self, cost: f64, rows: f64) -> Estimate {
        Estimate { rows, startup: self.total + cost, total: self.total + cost }
    }

    /// The cost of sorting its rows, of which only the first `goal` are kept.
    pub(crate) fn sort_cost(&self, goal: Option<f64>) -> f64 {
        0.03 * self.rows * goal.unwrap_or(self.rows).min(self.rows).max(2.0).log2()
    }
}

pub(crate) fn elements(array: &Expr) -> f64 {
    match array {
        Expr::Constant(Value::Array(array)) => array.values().len() as f64,
        Expr::Array(_, elements) => elements.len() as f64,
        Expr::Cast(cast) => elements(&cast.1),
        _ => ELEMENTS,
    }
}
