//! The order of a subquery's rows, made explicit for the operators that depend on it: `ARRAY(…)`, LIMIT and aggregates
//! such as `string_agg`.
//!
//! The relational engine keeps no order below a join or an aggregation, and it evaluates a correlated subquery as a
//! join. An operator that depends on the order of its input therefore sorts again, by the keys found here.

use super::expression::Expr;
use super::level::WindowCall;
use super::relational::{Frame, FrameUnit, Node, SetKind, WindowFunction};
use super::select::{SelectPlan, SortKey, Source};
use crate::answer::Column;
use crate::types::Type;
use crate::value::Value;

impl Node {
    /// The keys that order the node's rows; empty if they have no order. Keys that the node does not output are added
    /// after its columns.
    pub fn expose_sort_keys(&mut self) -> Vec<SortKey> {
        let is_correlated = self.refers_outside();
        expose(self, is_correlated)
    }

    fn is_sorted(&self) -> bool {
        match self {
            Node::Filter { input, .. } | Node::Limit { input, .. } | Node::Project { input, .. } => input.is_sorted(),
            Node::Rows(plan) => plan.is_sorted(),
            other => matches!(other, Node::Sort { .. }),
        }
    }
}

impl SelectPlan {
    /// Whether an ORDER BY decides the order of a bound query's rows.
    pub(super) fn is_sorted(&self) -> bool {
        match &self.source {
            _ if !self.streams() => !self.order_by.is_empty(),
            Source::Relational(node) => node.is_sorted(),
            Source::Subquery(inner, _) => inner.is_sorted(),
            Source::Cte(scan) => scan.header.is_sorted,
            _ => false,
        }
    }
}

/// In a correlated query the join with the outer rows also loses the order in which a leaf or a UNION ALL produces its
/// rows. That order has no keys, so they are created.
fn expose(node: &mut Node, is_correlated: bool) -> Vec<SortKey> {
    match node {
        Node::Sort { keys, .. } => keys.clone(),
        Node::Filter { input, .. } | Node::Limit { input, .. } => expose(input, is_correlated),
        Node::Project { input, output } => {
            let keys = expose(input, is_correlated);
            let types = input.types();
            let mut projected = |place: usize| {
                let known =
                    output.iter().position(|(expr, _)| matches!(expr, Expr::Column(column) if *column == place));
                known.unwrap_or_else(|| {
                    output.push((Expr::Column(place), types[place].clone()));
                    output.len() - 1
                })
            };
            keys.into_iter().map(|key| SortKey { place: projected(key.place), ..key }).collect()
        }
        Node::Rows(plan) if plan.streams() && plan.is_sorted() && matches!(plan.source, Source::Cte(_)) => {
            number_cte_rows(plan)
        }
        Node::Rows(plan) if is_correlated && is_ordered(plan) => sort_with(node, number_rows),
        Node::Set { kind: SetKind::Union, all: true, .. } if is_correlated => sort_with(node, number_branches),
        _ => Vec::new(),
    }
}

/// Replaces `node` with a sort of what `add_keys` makes of it. A later search for keys stops at that sort.
fn sort_with(node: &mut Node, add_keys: fn(Node) -> (Node, Vec<SortKey>)) -> Vec<SortKey> {
    let (input, keys) = add_keys(node.take());
    *node = Node::Sort { input: Box::new(input), keys: keys.clone() };
    keys
}

/// Whether a leaf produces its rows in an order that a query can rely on.
fn is_ordered(plan: &SelectPlan) -> bool {
    !plan.order_by.is_empty()
        || match &plan.source {
            Source::Table(access) => access.ordered,
            Source::Subquery(inner, _) => is_ordered(inner),
            Source::OneRow | Source::Virtual(..) => false,
            // Lists, series, arrays and materialized rows.
            _ => true,
        }
}

fn ascending(place: usize) -> SortKey {
    SortKey { place, descending: false, nulls_first: false }
}

/// A materialized CTE does not keep its sort keys, but its scan can number the rows.
fn number_cte_rows(plan: &mut SelectPlan) -> Vec<SortKey> {
    let Source::Cte(scan) = &mut plan.source else { return Vec::new() };
    let place = plan.columns.len();
    plan.output.insert(place, Expr::Column(scan.columns().len()));
    plan.columns = plan.columns.iter().cloned().chain([Column::plain("ordinality", Type::Int64)]).collect();
    scan.read([scan.header.columns.len()]);
    vec![ascending(place)]
}

fn number_rows(leaf: Node) -> (Node, Vec<SortKey>) {
    let call = WindowCall {
        function: WindowFunction::RowNumber,
        arguments: Vec::new(),
        filter: None,
        partition_by: Vec::new(),
        order_by: Vec::new(),
        frame: Frame::up_to_current(FrameUnit::Rows),
        ty: Type::Int64,
    };
    let keys = vec![ascending(leaf.types().len())];
    (Node::Window { input: Box::new(leaf), calls: vec![call] }, keys)
}

/// Orders a chain of UNION ALL by the number of the branch, then by the keys of each branch, which are NULL in the
/// rows of the other branches.
fn number_branches(mut union: Node) -> (Node, Vec<SortKey>) {
    let types = union.types();
    let width = types.len();
    let mut branches = Vec::new();
    collect_branches(&mut union, &mut branches);
    let mut keys = vec![ascending(width)];
    // For each further key: its branch, its column in that branch, and its type.
    let mut key_columns = Vec::new();
    for (number, branch) in (0..).zip(&mut branches) {
        for key in expose(branch, true) {
            keys.push(SortKey { place: width + keys.len(), ..key });
            key_columns.push((number, key.place, branch.types().swap_remove(key.place)));
        }
    }
    for (number, branch) in (0..).zip(branches) {
        let mut output: Vec<(Expr, Type)> = (0..width).map(Expr::Column).zip(types.iter().cloned()).collect();
        output.push((Expr::Constant(Value::Int32(number)), Type::Int32));
        output.extend(key_columns.iter().map(|(owner, place, ty)| {
            (if *owner == number { Expr::Column(*place) } else { Expr::Constant(Value::Null) }, ty.clone())
        }));
        *branch = Node::Project { input: Box::new(branch.clone()), output };
    }
    (union, keys)
}

fn collect_branches<'n>(node: &'n mut Node, branches: &mut Vec<&'n mut Node>) {
    if matches!(node, Node::Set { kind: SetKind::Union, all: true, .. }) {
        node.inputs_mut().into_iter().for_each(|input| collect_branches(input, branches));
    } else {
        branches.push(node);
    }
}
