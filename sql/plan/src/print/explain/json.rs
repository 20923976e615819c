//! The JSON format, with PostgreSQL's shape and key names.

use serde::{Serialize, Serializer};

use super::grow_stack;
use super::node::{Child, PlanNode, milliseconds};
use crate::parse::ExplainOptions;
use crate::physical::measurements::Measurements;
use crate::plan::Explanation;

/// A JSON value whose objects keep the order of their keys.
#[derive(Clone)]
pub(super) enum Json {
    Scalar(serde_json::Value),
    Array(Vec<Json>),
    Object(Vec<(&'static str, Json)>),
}

impl<T: Into<serde_json::Value>> From<T> for Json {
    fn from(value: T) -> Json {
        Json::Scalar(value.into())
    }
}

impl Serialize for Json {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        grow_stack(|| match self {
            Json::Scalar(value) => value.serialize(serializer),
            Json::Array(items) => serializer.collect_seq(items),
            Json::Object(fields) => serializer.collect_map(fields.iter().map(|(key, value)| (key, value))),
        })
    }
}

pub(super) fn render(root: &PlanNode, explanation: &Explanation, measurements: Option<&Measurements>) -> String {
    let mut fields = vec![("Plan", object(root, None, explanation.options))];
    if let Some(Measurements { reads, spilled, .. }) = measurements {
        fields.push(("Rows Read", reads.rows.into()));
        fields.push(("Round Trips", reads.round_trips.into()));
        fields.push(("Replica Sets", Vec::from_iter(reads.replica_sets.iter().copied()).into()));
        fields.extend((*spilled > 0).then(|| ("Spilled Bytes", (*spilled).into())));
    }
    if explanation.options.summary {
        fields.push(("Planning Time", rounded(milliseconds(explanation.planning_time), 3)));
        fields.extend(measurements.map(|measured| ("Execution Time", rounded(milliseconds(measured.time), 3))));
    }
    serde_json::to_string_pretty(&Json::Array(vec![Json::Object(fields)])).expect("all keys are strings")
}

fn object(node: &PlanNode, as_child: Option<&Child>, options: ExplainOptions) -> Json {
    let mut fields: Vec<(&'static str, Json)> = vec![("Node Type", node.node_type.into())];
    if let Some(child) = as_child {
        fields.push(("Parent Relationship", child.relationship.into()));
        fields.extend(child.name.as_deref().map(|name| ("Subplan Name", name.into())));
    }
    fields.push(("Description", node.title.as_str().into()));
    fields.push(("Executor", "rows".into()));
    if options.costs {
        let (startup, total) = node.costs();
        fields.extend([("Startup Cost", rounded(startup, 2)), ("Total Cost", rounded(total, 2))]);
        fields.extend([("Plan Rows", node.estimated_rows().into()), ("Plan Width", node.width.into())]);
    }
    if let Some(actual) = node.actual {
        if options.timing {
            let (first, total) = actual.times();
            fields.extend([("Actual Startup Time", rounded(first, 3)), ("Actual Total Time", rounded(total, 3))]);
        }
        fields.extend([("Actual Rows", actual.rows_per_loop().into()), ("Actual Loops", actual.loops.into())]);
    }
    fields.extend(node.fields.iter().cloned());
    if !node.children.is_empty() {
        let children = node.children.iter().map(|child| grow_stack(|| object(&child.node, Some(child), options)));
        fields.push(("Plans", Json::Array(children.collect())));
    }
    Json::Object(fields)
}

fn rounded(number: f64, decimals: i32) -> Json {
    let scale = 10f64.powi(decimals);
    ((number * scale).round() / scale).into()
}
