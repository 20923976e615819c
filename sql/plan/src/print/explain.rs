//! EXPLAIN: a plan as a tree of nodes, rendered as text or JSON in the layouts that tools for PostgreSQL parse.
//!
//! ```text
//! plan (+ measurements) → nodes (describe, scans, operators) → index suggestions (advice) → text, json
//! ```

mod advice;
mod describe;
mod expressions;
mod json;
mod node;
mod operators;
mod replica_joins;
mod scans;
mod text;

use std::sync::Arc;

use crate::context::EvalContext;
use crate::parse::{ExplainFormat, ExplainOptions};
use crate::physical::measurements::Measurements;
use crate::plan::{Explanation, Plan};
use crate::response::Column;
use crate::types::Type;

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

/// Runs a recursive step with enough stack: trees are as deep as their queries.
fn grow_stack<T>(step: impl FnOnce() -> T) -> T {
    stacker::maybe_grow(256 << 10, 2 << 20, step)
}
