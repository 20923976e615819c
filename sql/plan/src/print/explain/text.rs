//! The text format, with PostgreSQL's indentation, arrows and parenthesized numbers.

use super::grow_stack;
use super::node::{PlanNode, milliseconds};
use crate::parse::ExplainOptions;
use crate::physical::measurements::Measurements;
use crate::plan::Explanation;

const ARROW: &str = "->  ";

pub(super) fn render(root: &PlanNode, explanation: &Explanation, measurements: Option<&Measurements>) -> Vec<String> {
    let mut lines = Vec::new();
    print(root, 0, "", explanation.options, &mut lines);
    lines.extend(measurements.map(|Measurements { reads, .. }| {
        let sets = reads.replica_sets.len();
        format!("Storage Reads: rows={} round trips={} replica sets={sets}", reads.rows, reads.round_trips)
    }));
    let spilled = measurements.map(|measured| measured.spilled).filter(|bytes| *bytes > 0);
    lines.extend(spilled.map(|bytes| format!("Spilled: {} kB", bytes.div_ceil(1024))));
    if explanation.options.summary {
        lines.push(format!("Planning Time: {:.3} ms", milliseconds(explanation.planning_time)));
        lines.extend(measurements.map(|measured| format!("Execution Time: {:.3} ms", milliseconds(measured.time))));
    }
    lines
}

fn print(node: &PlanNode, indent: usize, arrow: &str, options: ExplainOptions, lines: &mut Vec<String>) {
    let mut line = format!("{}{arrow}{}", " ".repeat(indent), node.title);
    if options.costs {
        let (startup, total) = node.costs();
        line += &format!("  (cost={startup:.2}..{total:.2} rows={} width={})", node.estimated_rows(), node.width);
    }
    match node.actual {
        None => {}
        Some(actual) if actual.loops == 0 => line += " (never executed)",
        Some(actual) => {
            let (first, total) = actual.times();
            let time = if options.timing { format!("time={first:.3}..{total:.3} ") } else { String::new() };
            line += &format!(" (actual {time}rows={} loops={})", actual.rows_per_loop(), actual.loops);
        }
    }
    lines.push(line);
    let indent = indent + arrow.len() + 2;
    let margin = " ".repeat(indent);
    lines.extend(node.details.iter().map(|detail| format!("{margin}{detail}")));
    for child in &node.children {
        lines.extend(child.name.iter().map(|name| format!("{margin}{name}")));
        let indent = if child.name.is_some() { indent + 2 } else { indent };
        grow_stack(|| print(&child.node, indent, ARROW, options, lines));
    }
}
