//! The order of a subquery's rows, made explicit for aggregates that depend on it, such as `string_agg`.
//!
//! The optimizer may turn a condition above the subquery into a join, which keeps no order. The aggregate therefore
//! sorts its input again, by the keys found here.

use super::expression::Expr;
use super::query::{BoundQuery, BoundSource, SortKey};
use super::relational::Node;
use crate::response::Column;
use crate::types::Type;

impl Node {
    /// The keys that order the node's rows; empty if they have no order. Keys that the node does not output are added
    /// after its columns.
    pub(crate) fn expose_sort_keys(&mut self) -> Vec<SortKey> {
        match self {
            Node::Sort { keys, .. } => keys.clone(),
            Node::Filter { input, .. } | Node::Limit { input, .. } => input.expose_sort_keys(),
            Node::Project { input, output } => {
                let keys = input.expose_sort_keys();
                let types = input.types();
                let mut projected = |ordinal: usize| {
                    let known =
                        output.iter().position(|(expr, _)| matches!(expr, Expr::Column(column) if *column == ordinal));
                    known.unwrap_or_else(|| {
                        output.push((Expr::Column(ordinal), types[ordinal].clone()));
                        output.len() - 1
                    })
                };
                keys.into_iter().map(|key| SortKey { ordinal: projected(key.ordinal), ..key }).collect()
            }
            Node::Rows(plan) if plan.is_streaming() && plan.is_sorted() => number_cte_rows(plan),
            _ => Vec::new(),
        }
    }

    fn is_sorted(&self) -> bool {
        match self {
            Node::Filter { input, .. } | Node::Limit { input, .. } | Node::Project { input, .. } => input.is_sorted(),
            Node::Rows(plan) => plan.is_sorted(),
            other => matches!(other, Node::Sort { .. }),
        }
    }
}

impl BoundQuery {
    /// Whether an ORDER BY decides the order of a bound query's rows.
    pub(crate) fn is_sorted(&self) -> bool {
        match &self.source {
            _ if !self.is_streaming() => !self.order_by.is_empty(),
            BoundSource::Relational(node) => node.is_sorted(),
            BoundSource::Subquery(inner, _) => inner.is_sorted(),
            BoundSource::Cte(scan) => scan.header.is_sorted,
            _ => false,
        }
    }
}

/// A materialized CTE does not keep its sort keys, but its scan can number the rows.
fn number_cte_rows(plan: &mut BoundQuery) -> Vec<SortKey> {
    let BoundSource::Cte(scan) = &mut plan.source else { return Vec::new() };
    let ordinal = plan.columns.len();
    plan.output.insert(ordinal, Expr::Column(scan.columns().len()));
    plan.columns = plan.columns.iter().cloned().chain([Column::plain("ordinality", Type::Int64)]).collect();
    scan.read([scan.header.columns.len()]);
    vec![SortKey::ascending(ordinal)]
}
