//! The tree that both renderers print.

use std::time::Duration;

use super::json::Json;
use crate::physical::estimate::Estimate;
use crate::physical::measurements::Timing;

/// One step of a plan.
pub(super) struct PlanNode {
    /// The name of PostgreSQL's nearest node, for JSON.
    pub node_type: &'static str,
    pub title: String,
    /// The lines below the title.
    pub details: Vec<String>,
    /// The facts of the title and the details, for JSON.
    pub fields: Vec<(&'static str, Json)>,
    pub estimate: Estimate,
    /// Bytes per row.
    pub width: usize,
    /// `None` without ANALYZE.
    pub actual: Option<Actual>,
    /// The table access that it stands for, by its number in the statement.
    pub scan: Option<usize>,
    /// Whether the node finds its rows by a key that comes from an outer row.
    pub is_lookup: bool,
    pub children: Vec<Child>,
}

/// A node below another.
pub(super) struct Child {
    /// PostgreSQL's "Parent Relationship".
    pub relationship: &'static str,
    /// Of a SubPlan or an InitPlan.
    pub name: Option<String>,
    pub node: PlanNode,
}

/// Sums over all loops; no loops means that the node never ran.
#[derive(Clone, Copy, Default)]
pub(super) struct Actual {
    pub loops: u64,
    pub rows: u64,
    pub timing: Timing,
}

impl Actual {
    pub(super) fn rows_per_loop(&self) -> u64 {
        (self.rows + self.loops / 2) / self.loops.max(1)
    }

    /// Milliseconds per loop: until the first row, and in all.
    pub(super) fn times(&self) -> (f64, f64) {
        let total = milliseconds(self.timing.total) / self.loops.max(1) as f64;
        (self.timing.first_row.map_or(total, milliseconds).min(total), total)
    }
}

pub(super) fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

impl PlanNode {
    pub(super) fn new(node_type: &'static str, title: impl Into<String>) -> PlanNode {
        PlanNode {
            node_type,
            title: title.into(),
            details: Vec::new(),
            fields: Vec::new(),
            estimate: Estimate::default(),
            width: 0,
            actual: None,
            scan: None,
            is_lookup: false,
            children: Vec::new(),
        }
    }

    /// Adds a fact that only JSON needs, because the title already shows it.
    pub(super) fn with(mut self, key: &'static str, value: impl Into<Json>) -> PlanNode {
        self.fields.push((key, value.into()));
        self
    }

    /// Adds its inputs.
    pub(super) fn with_inputs(mut self, inputs: impl IntoIterator<Item = PlanNode>) -> PlanNode {
        for (ordinal, node) in inputs.into_iter().enumerate() {
            self.is_lookup |= ordinal == 0 && node.is_lookup;
            let relationship = match (self.node_type, ordinal) {
                ("Append", _) => "Member",
                (_, 0) => "Outer",
                _ => "Inner",
            };
            self.children.push(Child { relationship, name: None, node });
        }
        self
    }

    /// Adds the line `key: value`.
    pub(super) fn detail(&mut self, key: &'static str, value: impl Into<String>) {
        self.labelled(key, key, value);
    }

    /// Adds the line `label: value`, which JSON has under `key`.
    pub(super) fn labelled(&mut self, label: &str, key: &'static str, value: impl Into<String>) {
        let value = value.into();
        self.line(format!("{label}: {value}"), key, value);
    }

    /// Adds a line, for which JSON has `value` under `key`.
    pub(super) fn line(&mut self, line: impl Into<String>, key: &'static str, value: impl Into<Json>) {
        self.details.push(line.into());
        self.fields.push((key, value.into()));
    }

    /// As in PostgreSQL, never less than one.
    pub(super) fn estimated_rows(&self) -> u64 {
        (self.estimate.rows.round() as u64).max(1)
    }

    /// The startup cost and the total cost, both finite.
    pub(super) fn costs(&self) -> (f64, f64) {
        let total = self.estimate.total.min(f64::from(f32::MAX));
        (self.estimate.startup.min(total), total)
    }
}
