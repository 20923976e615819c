//! The stages of a query above its FROM, as a tree of relational operators.

use super::joins::FromTree;
use super::set_returning::{SrfCalls, project_sets};
use crate::bind::binder::Binder;
use crate::error::Error;
use crate::logical::conditions::conjuncts;
use crate::logical::expression::Expr;
use crate::logical::query::{BoundQuery, BoundSource, Grouping, SortKey};
use crate::logical::relational::{AggregateCall, Node, WindowCall};
use crate::response::Column;
use crate::types::Type;

/// The parts of a SELECT above its FROM.
pub(crate) struct Stages {
    pub(crate) filter: Vec<Expr>,
    pub(crate) grouping: Option<Grouping>,
    pub(crate) windows: Vec<WindowCall>,
    /// The set-returning calls of the grouping keys.
    pub(crate) key_srf_calls: SrfCalls,
    pub(crate) srf_calls: SrfCalls,
    pub(crate) having: Option<Expr>,
    pub(crate) output: Vec<Expr>,
    pub(crate) types: Vec<Type>,
    pub(crate) on: Option<Vec<usize>>,
    pub(crate) distinct: bool,
    pub(crate) order_by: Vec<SortKey>,
    pub(crate) limit: Option<Expr>,
    pub(crate) offset: Option<Expr>,
    pub(crate) ties: Vec<usize>,
}

impl AggregateCall {
    pub(crate) fn inherits_order(&self) -> bool {
        self.function.name.ends_with("_agg") && self.order_by.is_empty() && !self.distinct
    }
}

/// Gives aggregates that depend on an order, and have none of their own, that of a subquery in FROM.
fn inherit_order(input: &mut Node, aggregates: &mut [AggregateCall]) {
    if !aggregates.iter().any(AggregateCall::inherits_order) {
        return;
    }
    let keys = input.expose_sort_keys();
    let types = input.types();
    let key = |key: &SortKey| (Expr::Column(key.ordinal), types[key.ordinal].clone(), key.descending, key.nulls_first);
    for call in aggregates.iter_mut().filter(|call| call.inherits_order()) {
        call.order_by = keys.iter().map(key).collect();
    }
}

impl Binder<'_> {
    /// Puts the stages of a query above the tree of its FROM, in the order in which SQL has them.
    pub(crate) fn stages(
        &mut self,
        sources: Vec<BoundSource>,
        tree: Option<FromTree>,
        stages: Stages,
        visible: usize,
    ) -> Result<Node, Error> {
        let Stages {
            filter,
            mut grouping,
            mut windows,
            mut key_srf_calls,
            srf_calls: mut sets,
            having,
            mut output,
            types,
            on,
            distinct,
            order_by,
            limit,
            offset,
            ties,
        } = stages;
        let is_bare = sources.is_empty() && filter.is_empty() && grouping.is_none() && windows.is_empty();
        let (mut node, layout) = self.join_tree(sources, tree, filter)?;
        let mut ordinal = |column: usize| {
            layout.iter().position(|used| *used == column).expect("every column used comes out of FROM")
        };
        // Columns of FROM are in its layout from now on; expressions above a grouping refer to the grouping.
        match &mut grouping {
            Some(grouping) => {
                grouping.keys.iter_mut().for_each(|key| key.map_columns(&mut ordinal));
                key_srf_calls.values_mut().for_each(|(expr, _)| expr.map_columns(&mut ordinal));
                for call in &mut grouping.aggregates {
                    call.expressions(&mut |expr| expr.map_columns(&mut ordinal));
                }
            }
            None => {
                output.iter_mut().for_each(|expr| expr.map_columns(&mut ordinal));
                for call in &mut windows {
                    call.expressions(&mut |expr| expr.map_columns(&mut ordinal));
                }
                sets.values_mut().for_each(|(expr, _)| expr.map_columns(&mut ordinal));
            }
        }
        if let Some(Grouping { mut keys, types, sets, mut aggregates, groupings, .. }) = grouping {
            inherit_order(&mut node, &mut aggregates);
            node = project_sets(node, key_srf_calls, &mut keys);
            let keys = keys.into_iter().zip(types).collect();
            node = Node::Group { input: Box::new(node), keys, sets, aggregates, groupings };
            if let Some(having) = having {
                node = Node::Filter { input: Box::new(node), conditions: conjuncts(Some(having)) };
            }
        }
        if !windows.is_empty() {
            let width = node.types().len();
            node = Node::Window { input: Box::new(node), calls: windows };
            for expr in output.iter_mut().chain(sets.values_mut().map(|(expr, _)| expr)) {
                expr.rewrite(&mut |part| match part {
                    Expr::Window(n) => Some(Expr::Column(width + n)),
                    _ => None,
                });
            }
        }
        node = match Vec::from_iter(sets.values())[..] {
            // As in FROM, it comes row by row, without being held as a whole.
            [(expr @ Expr::Series(series), ty)] if is_bare && !expr.is_relational() => {
                for expr in &mut output {
                    expr.rewrite(&mut |part| matches!(part, Expr::Element(_)).then_some(Expr::Column(0)));
                }
                let columns = vec![Column::plain("?column?", ty.clone())];
                Node::Rows(Box::new(BoundQuery::of_rows(BoundSource::Series(series.clone()), Vec::new(), columns)))
            }
            _ => project_sets(node, sets, &mut output),
        };
        let shown: Vec<Type> = types.iter().take(visible).cloned().collect();
        let hidden = output.len() > visible;
        let mut order_by = order_by;
        node = match on {
            None => Node::Project { input: Box::new(node), output: output.into_iter().zip(types).collect() },
            Some(on) => {
                // The columns of DISTINCT ON come first, and the sort keys are counted after them.
                let width = on.len();
                let columns: Vec<(Expr, Type)> = output.into_iter().zip(types).collect();
                let first = on.iter().map(|ordinal| columns[*ordinal].clone()).collect::<Vec<_>>();
                let input = Node::Project { input: Box::new(node), output: first.into_iter().chain(columns).collect() };
                let keys = order_by.iter().map(|key| SortKey { ordinal: key.ordinal + width, ..*key }).collect();
                Node::Distinct { input: Box::new(input), on: Some((width, keys)) }
            }
        };
        if distinct {
            node = Node::Distinct { input: Box::new(node), on: None };
        }
        if !order_by.is_empty() {
            node = Node::Sort { input: Box::new(node), keys: std::mem::take(&mut order_by) };
        }
        if limit.is_some() || offset.is_some() {
            node = Node::Limit { input: Box::new(node), limit, offset, ties };
        }
        if hidden {
            let output = shown.into_iter().enumerate().map(|(n, ty)| (Expr::Column(n), ty)).collect();
            node = Node::Project { input: Box::new(node), output };
        }
        Ok(node)
    }
}
