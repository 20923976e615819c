//! Copies a query's conditions into its locking subquery, so that the subquery locks only rows that are wanted.
//!
//! A locking query is planned by itself, out of reach of the [rewrite rules](super::rewrite). The conditions also stay
//! in the outer query, where they are checked on the locked rows.

use crate::logical::conditions::{conjunction, conjuncts};
use crate::logical::expression::Expr;
use crate::logical::query::{BoundQuery, BoundSource};
use crate::logical::relational::Node;

/// The locking query `inner`, with those conditions of `filter` that use only its plain columns. `wanted` has the
/// result column of `inner` for each column of `filter`. `None` if there are no such conditions.
pub(super) fn with_outer_conditions(inner: &BoundQuery, wanted: &[usize], filter: &Option<Expr>) -> Option<BoundQuery> {
    if !inner.locks_rows() || inner.limit.is_some() || inner.offset.is_some() {
        return None;
    }
    let source_column = |column: usize| match inner.output.get(*wanted.get(column)?) {
        Some(Expr::Column(ordinal)) => Some(*ordinal),
        _ => None,
    };
    let mut conditions = conjuncts(filter.clone());
    conditions.retain(|condition| {
        !(condition.is_volatile() || condition.is_relational() || condition.must_await())
            && condition.is_leakproof()
            && condition.columns().into_iter().all(|column| source_column(column).is_some())
    });
    if conditions.is_empty() {
        return None;
    }
    for condition in &mut conditions {
        condition.map_columns(&mut |column| source_column(column).unwrap_or(column));
    }
    let mut inner = inner.clone();
    match &mut inner.source {
        BoundSource::Locked(locks) => {
            let (columns, input) = (locks.rows.columns.clone(), Box::new(locks.rows.clone().into_node()));
            locks.rows = BoundQuery::of_node(Node::Filter { input, conditions }, columns);
        }
        _ => inner.filter = conjunction(conjuncts(inner.filter.take()).into_iter().chain(conditions).collect()),
    }
    Some(inner)
}
