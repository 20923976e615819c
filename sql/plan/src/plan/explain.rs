//! EXPLAIN: a plan as a tree of nodes, rendered as text or JSON in the layouts that tools for PostgreSQL parse.
//!
//! ```text
//! plan (+ measurements) → nodes (describe, scans, operators) → index suggestions (advice) → text, json
//! ```

mod advice;
mod describe;
mod expressions;
mod json;
mod measurements;
mod node;
mod operators;
mod scans;
mod text;

use std::sync::Arc;
use std::time::Duration;

pub use measurements::{CHANGE_SCAN, Measurements, PlanActuals, Stage, Timing};

use super::effects::Effects;
use super::{Body, Plan};
use crate::answer::Column;
use crate::context::EvalContext;
use crate::error::Error;
use crate::extended::json::Json;
use crate::parse::{ExplainFormat, ExplainOptions};
use crate::types::Type;
use crate::value::{Row, Value};

/// The request to explain a plan.
#[derive(Clone, Copy, Debug)]
pub struct Explanation {
    pub options: ExplainOptions,
    /// Measured when the plan was made, which for a cached plan was in an earlier execution.
    planning_time: Duration,
}

/// The result columns of EXPLAIN.
pub fn columns(options: ExplainOptions) -> Arc<[Column]> {
    Arc::from([Column::plain(
        "QUERY PLAN",
        if options.format == ExplainFormat::Json { Type::JSON } else { Type::Text },
    )])
}

impl Explanation {
    /// The rows of EXPLAIN: one per line of text, or one with the whole JSON document.
    pub fn rows(&self, plan: &Plan, measurements: Option<&Measurements>, context: &dyn EvalContext) -> Vec<String> {
        let root = describe::statement(plan, self.options.verbose, measurements, context);
        match self.options.format {
            ExplainFormat::Text => text::render(&root, self, measurements),
            ExplainFormat::Json => vec![json::render(&root, self, measurements)],
        }
    }
}

impl Plan {
    /// The result of this EXPLAIN statement: each of its lines as a value of the column's type.
    ///
    /// # Errors
    /// 54001 for a plan that is too deep for a `json` value.
    pub fn explain_result(&self, lines: &[String]) -> Result<Vec<Row>, Error> {
        let is_json = self.columns.as_deref().is_some_and(|columns| columns[0].ty == Type::JSON);
        let value = |line: &str| if is_json { Json::new(line).map(Value::of) } else { Ok(Value::text(line)) };
        lines.iter().map(|line| Ok(vec![value(line)?])).collect()
    }

    /// The plan of EXPLAIN for this plan. With ANALYZE it keeps its body, so it is authorized, retried and committed as
    /// the statement itself is.
    pub(super) fn explained(self, options: ExplainOptions, planning_time: Duration, context: &dyn EvalContext) -> Plan {
        let (explanation, columns) = (Explanation { options, planning_time }, Some(columns(options)));
        if options.analyze {
            return Plan { columns, analyze: Some(explanation), ..self };
        }
        Plan {
            body: Body::Explain(explanation.rows(&self, None, context)),
            columns,
            prerequisites: Vec::new(),
            ctes: Vec::new(),
            sequences: Vec::new(),
            effects: Effects::of_explain(),
            shared_storage: None,
            ..self
        }
    }
}

/// Runs a recursive step with enough stack: trees are as deep as their queries.
fn deeper<T>(step: impl FnOnce() -> T) -> T {
    stacker::maybe_grow(256 << 10, 2 << 20, step)
}
